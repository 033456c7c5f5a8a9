//! The assignment of a group: when a new one is due, and what the assignors need to know for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::moment::Moment;
use highwater_protocol::group_record::{MemberValue, TopicPartition};
use highwater_protocol::messages::GroupEngine;

use super::assignor::{Reader, Selected, Situation, range, uniform};
use super::draft::Draft;
use super::effects::{Effects, MemberId, no_capacity};
use super::limits::ASSIGNED_BYTES;
use super::live::LiveGroup;
use super::sight::Sight;
use super::subscription::{RANGE, Subscriptions, Topic, UNIFORM};
use crate::shard::ShardError;

/// After an assignment of this many steps, the group waits for 1 ms. So it uses a tenth of the coordinator's time at most, even
/// if its members change all the time.
const STEPS_PER_MS: u64 = 1_000;

/// When a new assignment has to be computed; `None` if the present one is up to date.
pub(super) fn due(draft: &Draft<'_>, live: &LiveGroup, effects: &Effects<'_>) -> Option<Moment> {
    let value = &draft.value;
    let is_due = value.engine == GroupEngine::Consumer
        && value.epoch > value.target_epoch
        && draft.has_members();
    is_due.then(|| live.assign_from.max(effects.at.now))
}

/// The topics of the members that are subscribed to now. New partitions for which the shard has no capacity are left out, until a
/// later look at the topics finds some.
pub(super) fn subscriptions<'a>(
    draft: &Draft<'_>,
    live: &mut LiveGroup,
    effects: &Effects<'a>,
) -> Subscriptions<'a> {
    let members = draft.members().map(|(id, member)| {
        if effects.settings.enforces_permissions {
            (
                member,
                Sight::of(member, live.users.get(id), draft.target(id)),
            )
        } else {
            (member, Sight::All)
        }
    });
    let mut subscriptions = Subscriptions::resolve(
        members,
        effects.at.cluster,
        effects.topics_hash,
        &mut live.matches,
    );
    if subscriptions.hash() != draft.value.topics_hash {
        let last = live.assigned.get_or_insert_with(|| draft.last_assigned());
        let present = draft.members().map(|(id, _)| draft.target(id).len());
        let max = present.sum::<usize>() + effects.capacity() / ASSIGNED_BYTES;
        subscriptions.limit_growth(last, max);
    }
    subscriptions
}

/// Whether the topics have changed since the last assignment, or a member may no longer see one that its pattern gave it.
pub(super) fn is_outdated(draft: &Draft<'_>, live: &mut LiveGroup, effects: &Effects<'_>) -> bool {
    let subscriptions = subscriptions(draft, live, effects);
    // The targets of a group whose assignment is due belong to earlier subscriptions.
    let is_checked =
        effects.settings.enforces_permissions && draft.value.epoch == draft.value.target_epoch;
    let has_hidden = || {
        draft.members().enumerate().any(|(place, (id, member))| {
            let is_hidden = |at: &TopicPartition| !subscriptions.selects(place, at.topic_id);
            member.pattern.is_some() && draft.target(id).iter().any(is_hidden)
        })
    };
    subscriptions.hash() != draft.value.topics_hash || (is_checked && has_hidden())
}

/// Checks that the first member of a group would get partitions, if there are any for it.
///
/// # Errors
/// `Busy` if the shard has no capacity for them.
pub(super) fn check_capacity(
    draft: &Draft<'_>,
    live: &mut LiveGroup,
    effects: &Effects<'_>,
) -> Result<(), ShardError> {
    let subscriptions = subscriptions(draft, live, effects);
    match subscriptions.without_capacity {
        Some(_) if subscriptions.partition_count() == 0 => {
            Err(no_capacity(effects.settings.bytes_max))
        }
        _ => Ok(()),
    }
}

/// Computes a new target for every member.
pub(super) fn assign(draft: &mut Draft<'_>, live: &mut LiveGroup, effects: &mut Effects<'_>) {
    let subscriptions = subscriptions(draft, live, effects);
    let steps = subscriptions.steps();
    effects.assigned += steps;
    let selected = subscriptions.selected.iter().copied();
    let mut members: Vec<(&MemberId, &MemberValue, Selected)> = draft
        .members()
        .zip(selected)
        .map(|((id, member), selected)| (id, member, selected))
        .collect();
    // Static members keep their place when they return under another member id.
    members.sort_by_key(|(id, member, _)| (member.instance_id.as_deref().unwrap_or(id), *id));

    let racks = Racks::of(members.iter().map(|(_, member, _)| *member));
    let readers = members.iter().map(|(id, member, selected)| Reader {
        selected: *selected,
        present: draft.target(id),
        rack: racks.bit(member.rack.as_deref()),
    });
    let topics = subscriptions.topics.iter();
    let situation = Situation {
        topics: topics.map(|topic| (topic.id, topic.size)).collect(),
        selections: &subscriptions.selections,
        members: readers.collect(),
        racks: racks.of_partitions(&subscriptions, effects.at.cluster),
    };
    let assignor = preferred(members.iter().map(|(_, member, _)| *member));
    let targets = match assignor {
        RANGE => range(&situation),
        _ => uniform(&situation),
    };

    let ids: Vec<MemberId> = members
        .into_iter()
        .map(|(id, _, _)| Arc::clone(id))
        .collect();
    for (id, target) in ids.iter().zip(targets) {
        let has_changed = |present: &[TopicPartition]| present != target;
        if has_changed(draft.target(id)) {
            draft.put_target(id, Some(target));
        }
    }
    draft.value.target_epoch = draft.value.epoch;
    assignor.clone_into(&mut draft.value.assignor);
    draft.value.topics_hash = subscriptions.hash();
    live.assigned = Some(subscriptions.sizes().collect());
    let pause = effects.settings.assignment_interval_ms;
    live.assign_from = effects.after(pause.max(steps as u64 / STEPS_PER_MS));
}

/// The assignor that most members prefer; among equals the first by name.
fn preferred<'a>(members: impl Iterator<Item = &'a MemberValue>) -> &'static str {
    let mut votes = [(UNIFORM, 0), (RANGE, 0)];
    for name in members.filter_map(|member| member.assignor.as_deref()) {
        for (_, count) in votes.iter_mut().filter(|(assignor, _)| *assignor == name) {
            *count += 1;
        }
    }
    if votes[1].1 > votes[0].1 {
        RANGE
    } else {
        UNIFORM
    }
}

/// The racks of the members, each with a bit. Only the first 64 count.
#[derive(Debug)]
struct Racks<'a>(BTreeMap<&'a str, u64>);

impl<'a> Racks<'a> {
    fn of(members: impl Iterator<Item = &'a MemberValue>) -> Self {
        let mut racks = BTreeMap::new();
        for rack in members.filter_map(|member| member.rack.as_deref()) {
            let next = racks.len();
            if next < 64 {
                racks.entry(rack).or_insert(1 << next);
            }
        }
        Self(racks)
    }

    fn bit(&self, rack: Option<&str>) -> u64 {
        rack.and_then(|rack| self.0.get(rack))
            .copied()
            .unwrap_or_default()
    }

    /// For each partition the racks with a replica; empty if no member has told its rack.
    fn of_partitions(&self, topics: &Subscriptions<'_>, cluster: &ClusterImage) -> Vec<u64> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let brokers: BTreeMap<_, _> = cluster
            .brokers()
            .map(|(id, broker)| (id, self.bit(broker.rack())))
            .collect();
        let partitions = topics.topics.iter().flat_map(Topic::assigned);
        partitions
            .map(|partition| {
                let racks = partition.replicas.iter().filter_map(|id| brokers.get(id));
                racks.fold(0, |all, rack| all | rack)
            })
            .collect()
    }
}
