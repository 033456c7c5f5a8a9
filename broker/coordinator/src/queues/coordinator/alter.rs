//! Creates, changes and deletes queues.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::TopicName;
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{
    AlterQueueRequest, AlterQueueResponse, ConfigChange, ConfigEntry, QueueAction, QueueDefinition,
    QueueKind, QueuePosition, RedrivePosition,
};
use highwater_protocol::queue_record::{QueuePageKey, QueueRecord, QueueTopic, QueueValue};
use highwater_protocol::queue_settings::{UNFINISHED_MAX, check_key};

use super::{
    Effects, PARTITION_BYTES, PARTITIONS_MAX, Queue, Queues, handled, is_remnant, not_found,
    queue_weight, state, too_many_partitions, weight,
};
use crate::queues::{Time, page, rejection};
use crate::shard::ShardError;

/// Most topics of a queue.
pub const TOPICS_MAX: usize = 1000;

/// More than a leader ever stores for one partition.
const RUNS_BYTES_MAX: usize = 4 << 20;

const DELAY: &str = "delay";

impl Queues {
    pub(super) fn alter(
        &mut self,
        request: AlterQueueRequest,
        effects: &mut Effects<'_>,
    ) -> Result<AlterQueueResponse, ShardError> {
        let (name, cluster) = (&request.queue, effects.at.cluster);
        let mut value = self.value_for(&request, effects.is_group)?;
        handled::check(&request.handled, value.definition.kind, cluster)?;
        let none = Queue::default();
        let queue = self.queues.get(name).unwrap_or(&none);
        if request.needs_no_members && !queue.members.is_empty() {
            return Err(rejection(
                ErrorCode::GroupNotEmpty,
                "the queue has workers: stop them first",
            ));
        }
        let is_deleted = request.action == QueueAction::Delete;
        let removed: BTreeSet<_> = request.remove_topics.iter().collect();
        for at in queue.partitions.keys() {
            if is_deleted
                || cluster
                    .topic_by_id(at.topic_id)
                    .is_some_and(|topic| removed.contains(&topic.name))
            {
                effects.write(QueueRecord::Partition(name.clone(), *at, None));
            }
        }
        let has_handled = !queue.handled.is_empty();
        if is_deleted {
            effects
                .records
                .extend(queue.member_tombstones(name, |_| true));
        } else {
            value.topics.retain(|topic| !removed.contains(&topic.name));
            add_topics(&mut value, &request, cluster)?;
            configure(&mut value, &request.settings, queue, cluster)?;
            if !self.exists(name) || request.settings.iter().any(|one| one.key == DELAY) {
                give_default_delay(&mut value.definition);
            }
            value.definition.is_paused = request.is_paused.unwrap_or(value.definition.is_paused);
            note_redriven(&mut value, &request.redriven, cluster)?;
            let handled_pages =
                queue.note_handled(name, &request.redriven, &request.handled, effects)?;
            let known = request
                .positions
                .iter()
                .filter(|position| queue.partitions.contains_key(&position.at))
                .count();
            if queue.partitions.len() + request.positions.len() - known > PARTITIONS_MAX
                || known > PARTITIONS_MAX
            {
                return Err(too_many_partitions());
            }
            let freed = queue.value.as_ref().map_or(0, queue_weight)
                + known * PARTITION_BYTES
                + queue.handled.len() * handled::PAGE_WEIGHT;
            let mut needed = queue_weight(&value) + handled_pages * handled::PAGE_WEIGHT;
            for position in request.positions {
                let first = effects.records.len();
                self.reset(name, &value, position, effects)?;
                needed += effects.records[first..].iter().map(weight).sum::<usize>();
                self.check_capacity(needed.saturating_sub(freed))?;
            }
            self.check_capacity(needed.saturating_sub(freed))?;
        }
        let definition = value.definition.clone();
        if is_deleted {
            value.definition = QueueDefinition::new(QueueKind::Reserved);
            value.topics.clear();
        }
        let is_kept = !is_remnant(&value) || has_handled || !value.redriven.is_empty();
        effects.write(QueueRecord::Queue(request.queue, is_kept.then_some(value)));
        if request.validate_only {
            effects.records.clear();
        }
        Ok(AlterQueueResponse {
            definition,
            stores_handled: true,
        })
    }

    /// The queue that a request changes, of the kind that it has afterwards.
    fn value_for(
        &self,
        request: &AlterQueueRequest,
        is_group: bool,
    ) -> Result<QueueValue, ShardError> {
        let stored = self.value(&request.queue).cloned();
        let kind = match request.action {
            QueueAction::Create if self.exists(&request.queue) => {
                return Err(rejection(ErrorCode::QueueExists, "the queue exists"));
            }
            action if action == QueueAction::Delete || self.exists(&request.queue) => {
                return stored.filter(|it| !is_remnant(it)).ok_or_else(not_found);
            }
            QueueAction::Reserve if request.add_topics.is_empty() => QueueKind::Reserved,
            QueueAction::Change | QueueAction::Delete | QueueAction::Reserve => {
                return Err(not_found());
            }
            _ if is_group => {
                return Err(rejection(
                    ErrorCode::InconsistentGroupProtocol,
                    "a consumer group has this name",
                ));
            }
            QueueAction::Create => QueueKind::Created,
            QueueAction::Share => QueueKind::Shared,
        };
        let (reserved, redriven) = stored
            .map_or((QueueDefinition::new(kind), Vec::new()), |value| {
                (value.definition, value.redriven)
            });
        Ok(QueueValue {
            definition: QueueDefinition { kind, ..reserved },
            topics: Vec::new(),
            redriven,
        })
    }

    /// Begins a new generation of a partition, which fences its leader and its leases.
    fn reset(
        &mut self,
        name: &str,
        queue: &QueueValue,
        position: QueuePosition,
        effects: &mut Effects<'_>,
    ) -> Result<(), ShardError> {
        state::find_topic(queue, position.at, effects.at.cluster)?;
        let generation = self.next_token(effects.at);
        let mut value = state::starting_at(position.next, generation);
        if let Some(before) = self
            .queues
            .get(name)
            .and_then(|queue| queue.partitions.get(&position.at))
        {
            value.leader_epoch = before.leader_epoch;
            (value.progress.dead_total, value.progress.expired_total) =
                (before.progress.dead_total, before.progress.expired_total);
        }
        let time = Time {
            now: effects.at.now,
            expiry: effects.at.expiry,
        };
        let is_sorted = position.pages.is_sorted_by(|a, b| a.number < b.number);
        let bytes: usize = position.pages.iter().map(|page| page.runs.len()).sum();
        for stored in position.pages {
            let decoded = page::decode(stored.number, &stored.runs, time, |_, _| {
                value.progress.unfinished += 1;
            });
            // A copy brings no failures along.
            let runs = page::without_failures(&stored.runs);
            if !is_sorted
                || bytes > RUNS_BYTES_MAX
                || runs.is_empty()
                || decoded.is_none()
                || value.progress.unfinished > UNFINISHED_MAX
            {
                return Err(rejection(
                    ErrorCode::InvalidRequest,
                    "the pages of unfinished records are malformed",
                ));
            }
            let key = QueuePageKey {
                generation,
                number: stored.number,
            };
            effects.write(QueueRecord::Page(key, Some(Bytes::copy_from_slice(&runs))));
        }
        effects.write(QueueRecord::Partition(
            name.to_owned(),
            position.at,
            Some(value),
        ));
        Ok(())
    }
}

fn add_topics(
    value: &mut QueueValue,
    request: &AlterQueueRequest,
    cluster: &ClusterImage,
) -> Result<(), ShardError> {
    if value.definition.kind == QueueKind::Shared {
        // Its members add them again if they come back.
        value.topics.retain(|topic| {
            !cluster.was_deleted(topic.topic_id) || cluster.topic(topic.name.as_str()).is_some()
        });
    }
    for name in &request.add_topics {
        let Err(index) = value.topics.binary_search_by(|topic| topic.name.cmp(name)) else {
            continue;
        };
        let Some(topic) = cluster.topic(name.as_str()) else {
            return Err(rejection(
                ErrorCode::UnknownTopicOrPartition,
                format!("there is no topic {name}"),
            ));
        };
        if (request.action, value.definition.kind) == (QueueAction::Share, QueueKind::Created) {
            return Err(rejection(
                ErrorCode::InvalidRequest,
                format!("the queue does not read topic {name}"),
            ));
        }
        if is_internal(name.as_str()) {
            return Err(rejection(
                ErrorCode::InvalidTopic,
                format!("topic {name} is internal"),
            ));
        }
        if value.topics.len() == TOPICS_MAX {
            return Err(rejection(
                ErrorCode::InvalidRequest,
                format!("a queue can read at most {TOPICS_MAX} topics"),
            ));
        }
        value.topics.insert(
            index,
            QueueTopic {
                name: name.clone(),
                topic_id: topic.id,
                partitions: topic.partitions.len() as u32,
            },
        );
    }
    let counts = value.topics.iter().map(|topic| topic.partitions as usize);
    match counts.sum() {
        ..=PARTITIONS_MAX => Ok(()),
        _ => Err(too_many_partitions()),
    }
}

fn configure(
    value: &mut QueueValue,
    changes: &[ConfigChange],
    queue: &Queue,
    cluster: &ClusterImage,
) -> Result<(), ShardError> {
    let before = value.definition.parse()?;
    let entries = &mut value.definition.settings;
    for ConfigChange { key, value } in changes.iter().cloned() {
        check_key(&key)?;
        entries.retain(|entry| entry.key != key);
        entries.extend(value.map(|value| ConfigEntry { key, value }));
    }
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    let after = value.definition.parse()?;
    let invalid = |message: String| Err(rejection(ErrorCode::InvalidConfig, message));
    if after.is_ordered != before.is_ordered
        && queue
            .partitions
            .values()
            .any(|one| one.progress.unfinished > 0)
    {
        return invalid("order cannot change while records are unfinished: let the workers finish them, or reset the queue".to_owned());
    }
    let Some(name) = &after.dead_letters else {
        return Ok(());
    };
    let flaw = if value.topic(name).is_some() {
        "the queue would read it"
    } else if is_internal(name.as_str()) {
        "it is internal"
    } else if after.dead_letters != before.dead_letters && is_compacted(name, cluster) {
        "it is compacted"
    } else {
        return Ok(());
    };
    invalid(format!(
        "topic {name} cannot take the queue's dead letters: {flaw}"
    ))
}

/// Lets a queue that names no `delay` wait for the times that producers ask for. The value is stored, because a definition
/// without one means `none` to every release.
fn give_default_delay(definition: &mut QueueDefinition) {
    let entries = &mut definition.settings;
    if definition.kind != QueueKind::Reserved
        && let Err(index) = entries.binary_search_by(|one| one.key.as_str().cmp(DELAY))
    {
        let (key, value) = (DELAY.to_owned(), "header".to_owned());
        entries.insert(index, ConfigEntry { key, value });
    }
}

pub(super) fn is_compacted(topic: &TopicName, cluster: &ClusterImage) -> bool {
    let topic = cluster.topic(topic.as_str());
    let policy = topic.and_then(|topic| topic.configs.get("cleanup.policy"));
    policy.is_some_and(|policy| policy.contains("compact"))
}

fn note_redriven(
    value: &mut QueueValue,
    positions: &[RedrivePosition],
    cluster: &ClusterImage,
) -> Result<(), ShardError> {
    let all = value
        .redriven
        .iter()
        .chain(positions)
        .filter(|one| !cluster.was_deleted(one.at.topic_id));
    let all: BTreeMap<_, _> = all.map(|one| (one.at, one.clone())).collect();
    if all.len() > PARTITIONS_MAX {
        return Err(too_many_partitions());
    }
    value.redriven = all.into_values().collect();
    Ok(())
}
