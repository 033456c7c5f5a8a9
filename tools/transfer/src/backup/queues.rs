//! Queues, in both directions. `tier recover` and `mirror` restore them in the same way.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_client::{
    Admin, AdminError, ErrorCode, Offset, PartitionId, PartitionName, TopicDescription, TopicName,
};
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::TopicId;
use highwater_protocol::messages::{
    self as m, AlterQueueRequest, QueueAction, QueueDefinition, QueueKind,
};
use highwater_protocol::queue_settings::check_key;
use highwater_tier::queues::{SavedQueue, have_same_order};
use serde::{Deserialize, Serialize};

use super::handled::Handled;
use super::{groups, manifest, patiently};
use crate::exit::Failure;
use crate::output::{count, note};
use crate::pattern::Pattern;

/// Most bytes of unfinished records, so that the manifest stays within its limit.
const PAGE_BYTES_MAX: usize = 128 << 20;

/// Positions without pages in one request.
pub(crate) const POSITIONS_AT_ONCE: usize = 500;

/// A queue with its topics by name, because a restore gives them new ids.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Queue {
    pub(super) name: String,
    #[serde(with = "Kind")]
    pub(super) kind: QueueKind,
    pub(super) settings: BTreeMap<String, String>,
    pub(super) paused: bool,
    /// By topic and partition.
    pub(super) topics: BTreeMap<String, BTreeMap<u32, Position>>,
    /// The first dead letter that was not redriven, by topic and partition.
    redriven: BTreeMap<String, BTreeMap<u32, u64>>,
    /// The later letters that were redriven or discarded, by topic and partition.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    handled: BTreeMap<String, BTreeMap<u32, Handled>>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "QueueKind", rename_all = "lowercase")]
enum Kind {
    Reserved,
    Shared,
    Created,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) first_unfinished: u64,
    next: u64,
    /// In base64, by number.
    pages: BTreeMap<u64, String>,
}

/// The topics that are being restored, with the ends of their partitions, by their former names.
pub(crate) type Locked<'a> = BTreeMap<&'a str, (&'a TopicDescription, Vec<u64>)>;

/// The queues that fit the pattern, with their state in these topics. Unless `takes_all`, only those that have any.
pub(super) async fn back_up(
    admin: &Admin,
    topics: &[TopicDescription],
    takes_all: bool,
    pattern: &Pattern,
    retry_timeout: Duration,
) -> Result<Vec<Queue>, AdminError> {
    let list = async || {
        let listed = admin.list_all_queues().await?;
        groups::check_loaded(listed.loading).map(|()| listed.queues)
    };
    let names: BTreeMap<_, _> = topics
        .iter()
        .map(|one| (one.topic_id, one.name.as_str()))
        .collect();
    let (mut queues, mut bytes_left) = (Vec::new(), PAGE_BYTES_MAX);
    let mut listed = patiently(retry_timeout, list).await?;
    listed.retain(|one| pattern.fits(&one.queue));
    for one in listed {
        queues.extend(Queue::read(admin, &one.queue, &names, &mut bytes_left).await?);
    }
    if bytes_left == 0 {
        note(
            "queues have too many unfinished records: after a restore, some will repeat the records that follow those",
        );
    }
    queues.retain(|queue| takes_all || names.values().any(|name| queue.uses(name)));
    Ok(queues)
}

impl Queue {
    /// Reads the part of a queue that is in these topics; `None` if it was deleted. Pages are kept until `bytes_left` is used up.
    pub(crate) async fn read(
        admin: &Admin,
        name: &str,
        names: &BTreeMap<TopicId, &str>,
        bytes_left: &mut usize,
    ) -> Result<Option<Self>, AdminError> {
        // Before the unfinished records, so that a redrive in between is repeated, not lost.
        let handled = match admin.handled_letters(name).await {
            Err(error) if error.broker_code() == Some(ErrorCode::GroupNotFound) => return Ok(None),
            handled => handled?,
        };
        let is_wanted = |id| names.contains_key(&id);
        let describe = |request| admin.queue_state(request);
        let saved = SavedQueue::read(
            name.to_owned(),
            is_wanted,
            bytes_left,
            describe,
            AdminError::broker_code,
        );
        let queue = saved.await?.map(|saved| Self::of(&saved, names));
        Ok(queue.map(|queue| queue.with_handled(&handled, names)))
    }

    /// Adds the pages that mark a letter at or after the redrive position. The others would only raise the format of a backup.
    pub(crate) fn with_handled(
        mut self,
        pages: &[m::HandledLetters],
        names: &BTreeMap<TopicId, &str>,
    ) -> Self {
        for page in pages {
            let Some(&name) = names.get(&page.at.topic_id) else {
                continue;
            };
            let partition = page.at.partition.get();
            let next = self.redriven.get(name).and_then(|all| all.get(&partition));
            let next = next.copied().unwrap_or_default();
            let ahead = page.offsets().filter(|offset| offset.get() >= next);
            for page in m::HandledLetters::of(page.at, ahead) {
                let topic = self.handled.entry(name.to_owned()).or_default();
                topic.entry(partition).or_default().insert(&page);
            }
        }
        self
    }

    /// The part of a queue that is in these topics.
    pub(crate) fn of(saved: &SavedQueue, names: &BTreeMap<TopicId, &str>) -> Self {
        let settings = saved.definition.settings.iter().cloned();
        let topics = saved
            .topics
            .iter()
            .filter(|topic| names.values().any(|name| *name == topic.as_str()));
        let mut queue = Self {
            name: saved.name.clone(),
            kind: saved.definition.kind,
            settings: settings.map(|one| (one.key, one.value)).collect(),
            paused: saved.definition.is_paused,
            topics: topics
                .map(|name| (name.to_string(), BTreeMap::new()))
                .collect(),
            redriven: BTreeMap::new(),
            handled: BTreeMap::new(),
        };
        for one in &saved.positions {
            if let Some(&name) = names.get(&one.at.topic_id)
                && let Some(topic) = queue.topics.get_mut(name)
            {
                let encode =
                    |page: &m::QueuePage| (page.number, BASE64_STANDARD.encode(&page.runs));
                let position = Position {
                    first_unfinished: one.first_unfinished.get(),
                    next: one.next.get(),
                    pages: one.pages.iter().map(encode).collect(),
                };
                topic.insert(one.at.partition.get(), position);
            }
        }
        for one in &saved.redriven {
            if let Some(&name) = names.get(&one.at.topic_id) {
                let topic = queue.redriven.entry(name.to_owned()).or_default();
                topic.insert(one.at.partition.get(), one.next.get());
            }
        }
        queue
    }

    /// A queue that delivers every record from these offsets on.
    pub(crate) fn starting_at(
        name: &str,
        definition: &QueueDefinition,
        starts: &BTreeMap<PartitionName, u64>,
    ) -> Self {
        let mut topics = BTreeMap::<String, BTreeMap<u32, Position>>::new();
        for (at, &next) in starts {
            let position = Position {
                first_unfinished: next,
                next,
                pages: BTreeMap::new(),
            };
            let topic = topics.entry(at.topic.clone()).or_default();
            topic.insert(at.partition.get(), position);
        }
        let settings = definition.settings.iter().cloned();
        Self {
            name: name.to_owned(),
            kind: definition.kind,
            settings: settings.map(|one| (one.key, one.value)).collect(),
            paused: definition.is_paused,
            topics,
            redriven: BTreeMap::new(),
            handled: BTreeMap::new(),
        }
    }

    /// Whether it reads a topic, or has redriven or discarded letters of it.
    pub(crate) fn uses(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
            || self.redriven.contains_key(topic)
            || self.handled.contains_key(topic)
    }

    /// Its redrive position and its handled letters in a partition of this dead-letter topic.
    pub(super) fn handled_in(
        &self,
        topic: &str,
        at: TopicPartition,
    ) -> (u64, Vec<m::HandledLetters>) {
        let partition = at.partition.get();
        let next = self.redriven.get(topic).and_then(|all| all.get(&partition));
        let pages = self.handled.get(topic).and_then(|all| all.get(&partition));
        let pages = pages.map(|pages| pages.before(at, u64::MAX));
        (next.copied().unwrap_or_default(), pages.unwrap_or_default())
    }

    pub(super) fn has_handled_letters(&self) -> bool {
        !self.handled.is_empty()
    }

    /// Drops its position in a partition, so that storing the queue leaves that partition as it is.
    pub(crate) fn leave_out(&mut self, at: &PartitionName) {
        if let Some(positions) = self.topics.get_mut(&at.topic) {
            positions.remove(&at.partition.get());
        }
    }

    pub(crate) fn definition(&self) -> QueueDefinition {
        let settings = self.settings.clone().into_iter();
        QueueDefinition {
            kind: self.kind,
            settings: settings
                .map(|(key, value)| m::ConfigEntry { key, value })
                .collect(),
            is_paused: self.paused,
        }
    }

    /// Checks a queue of a manifest. The coordinator checks the content of pages.
    pub(super) fn check(&self, topics: &[manifest::Topic]) -> anyhow::Result<()> {
        self.settings.keys().try_for_each(|key| check_key(key))?;
        self.definition().parse()?;
        for (name, positions) in &self.topics {
            anyhow::ensure!(
                topics.iter().any(|one| one.name == *name),
                "the backup lacks its topic {name:?}"
            );
            let mut pages = positions.values().flat_map(|one| one.pages.values());
            anyhow::ensure!(
                pages.all(|page| BASE64_STANDARD.decode(page).is_ok()),
                "a page is not base64"
            );
        }
        let mut handled = self.handled.values().flat_map(BTreeMap::values);
        handled.try_for_each(Handled::check)
    }

    /// Restores the queue's state in locked topics, and returns warnings. Nothing is leased there, so workers may be running,
    /// and a repetition loses no progress.
    pub(crate) async fn restore(
        &self,
        admin: &Admin,
        locked: &Locked<'_>,
        retry_timeout: Duration,
    ) -> Result<Vec<String>, Failure> {
        let name = &self.name;
        let remarks = match self.store(admin, locked, retry_timeout).await {
            // Such as a dead-letter topic that became compacted. Repeating the command would not help.
            Err(error) if error.broker_code() == Some(ErrorCode::InvalidConfig) => {
                vec![format!("is not restored ({error})")]
            }
            stored => stored?,
        };
        let warnings = remarks.iter().map(|text| format!("queue {name:?} {text}"));
        Ok(warnings.collect())
    }

    /// Defines the queue, and sets its positions. Returns what it could not set, as the ends of sentences that begin with the queue.
    pub(crate) async fn store(
        &self,
        admin: &Admin,
        locked: &Locked<'_>,
        retry_timeout: Duration,
    ) -> Result<Vec<String>, AdminError> {
        let in_force = patiently(retry_timeout, || self.define(admin, locked)).await?;
        let (saved, mut positions) = (self.definition(), Vec::new());
        let keeps_pages = have_same_order(&saved, &in_force);
        for (at, end, one) in place(&self.topics, locked) {
            let pages = one.pages.iter().filter(|_| keeps_pages);
            let pages = pages.map(|(&number, text)| m::QueuePage {
                number,
                runs: BASE64_STANDARD.decode(text).unwrap_or_default().into(),
            });
            let next = if keeps_pages {
                one.next
            } else {
                one.first_unfinished
            };
            // The leader drops what the pages have from `next` on.
            let (next, pages) = (Offset::new(next.min(end)), pages.collect());
            positions.push(m::QueuePosition { at, next, pages });
        }
        let runs = positions.chunk_by(|a, b| a.pages.is_empty() && b.pages.is_empty());
        for some in runs.flat_map(|run| run.chunks(POSITIONS_AT_ONCE)) {
            let mut request = AlterQueueRequest::new(&self.name, QueueAction::Change);
            request.positions = some.to_vec();
            patiently(retry_timeout, || admin.alter_queue(request.clone())).await?;
        }
        let mut remarks = Vec::from_iter(self.store_handled(admin, locked, retry_timeout).await?);
        if in_force.values().ne(saved.values()) {
            remarks.push("exists with other settings, and keeps them".to_owned());
        }
        Ok(remarks)
    }

    /// A cluster that cannot store handled letters still gets the queue, because no job is lost without them.
    async fn store_handled(
        &self,
        admin: &Admin,
        locked: &Locked<'_>,
        retry_timeout: Duration,
    ) -> Result<Option<String>, AdminError> {
        let placed = place(&self.handled, locked).into_iter();
        let pages = Vec::from_iter(placed.flat_map(|(at, end, one)| one.before(at, end)));
        if pages.is_empty() {
            return Ok(None);
        }
        let store = || admin.store_handled_letters(&self.name, pages.clone());
        match patiently(retry_timeout, store).await {
            Err(error) if error.broker_code() == Some(ErrorCode::Unsupported) => {
                let letters = pages.iter().map(|page| page.offsets().count() as u64);
                let letters = count(letters.sum(), "redriven or discarded letter");
                Ok(Some(format!(
                    "has {letters} pending again, which its next redrive would take: {error}"
                )))
            }
            stored => stored.map(|()| None),
        }
    }

    /// Creates the queue, or adds the topics to it. Returns the definition in force.
    async fn define(
        &self,
        admin: &Admin,
        locked: &Locked<'_>,
    ) -> Result<QueueDefinition, AdminError> {
        let existing = existing(admin, &self.name).await?;
        let action = match self.kind {
            _ if existing.is_some() => QueueAction::Change,
            QueueKind::Reserved => QueueAction::Reserve,
            QueueKind::Shared => QueueAction::Share,
            QueueKind::Created => QueueAction::Create,
        };
        let mut request = AlterQueueRequest::new(&self.name, action);
        if existing.as_ref().is_none_or(|it| is_blank(&self.name, it)) {
            let mut settings = self.settings.clone();
            // The coordinator would give a new queue another delay.
            if self.kind != QueueKind::Reserved && !settings.contains_key("delay") {
                settings.insert("delay".to_owned(), "none".to_owned());
            }
            if action == QueueAction::Change {
                // It stays a share group, so it needs the defaults of the saved kind as settings.
                let (saved, blank) = (self.definition(), QueueDefinition::new(QueueKind::Shared));
                let differing = saved.values().zip(blank.values()).filter(|(a, b)| a != b);
                settings
                    .extend(differing.map(|((key, value), _)| (key.to_owned(), value.to_owned())));
            }
            let changes = settings.into_iter().map(|(key, value)| m::ConfigChange {
                key,
                value: Some(value),
            });
            (request.settings, request.is_paused) = (changes.collect(), Some(self.paused));
        }
        let new_name = |name: &String| TopicName::new(&locked.get(name.as_str())?.0.name).ok();
        request.add_topics = self.topics.keys().filter_map(new_name).collect();
        for (at, end, next) in place(&self.redriven, locked) {
            let next = Offset::new(end.min(*next));
            request.redriven.push(m::RedrivePosition { at, next });
        }
        admin.alter_queue(request).await
    }
}

/// Whether a queue is as a share consumer that is already running has created it. Such a queue takes the saved settings.
pub(crate) fn is_blank(name: &str, queue: &m::DescribeQueueResponse) -> bool {
    let mut definition = queue.definition.clone();
    let given = highwater_protocol::queue_settings::share_group_dead_letters(name);
    let given = [("dead.letters", given.as_str()), ("delay", "header")];
    definition
        .settings
        .retain(|one| !given.contains(&(one.key.as_str(), one.value.as_str())));
    definition == QueueDefinition::new(QueueKind::Shared) && queue.partitions.is_empty()
}

/// The cluster's queue of this name, unless that has only settings.
pub(crate) async fn existing(
    admin: &Admin,
    name: &str,
) -> Result<Option<m::DescribeQueueResponse>, AdminError> {
    let (queue, pages_of) = (name.to_owned(), Vec::new());
    let request = m::DescribeQueueRequest {
        queue,
        pages_of,
        with_handled: false,
    };
    match admin.queue_state(request).await {
        Err(error) if error.broker_code() == Some(ErrorCode::GroupNotFound) => Ok(None),
        found => Ok(Some(found?).filter(|it| it.definition.kind != QueueKind::Reserved)),
    }
}

/// The values that belong to restored partitions, each with its new partition and the end of that.
fn place<'a, T>(
    saved: &'a BTreeMap<String, BTreeMap<u32, T>>,
    locked: &Locked<'_>,
) -> Vec<(TopicPartition, u64, &'a T)> {
    let placed = saved.iter().flat_map(|(name, values)| {
        values.iter().filter_map(move |(&number, value)| {
            let (topic, ends) = locked.get(name.as_str())?;
            let at = TopicPartition {
                topic_id: topic.topic_id,
                partition: PartitionId::new(number),
            };
            Some((at, *ends.get(number as usize)?, value))
        })
    });
    placed.collect()
}
