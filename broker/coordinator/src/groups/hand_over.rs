//! The exchange of partitions between the members of a group (KIP-848).
//!
//! A new assignment is only a target. Each member goes towards it at its own pace: it first gives up what it shall not own
//! any more, and then gets what nobody owns. So a partition has one owner at most at any time.
//!
//! A member keeps its epoch until it owns nothing outside its target. If it keeps revoked partitions for longer than its rebalance
//! timeout, those become free. Unlike in Kafka, the member is not removed: it may not have received the revocation, and still reads
//! its other partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_protocol::group_record::{OwnedPartition, TopicPartition};
use highwater_protocol::messages::{GroupHeartbeatResponse, PartitionsOfTopic};

use super::GroupReply;
use super::draft::Draft;
use super::effects::{Effects, MemberId};
use super::live::{LiveGroup, Session};
use super::mutant::{Mutant, mutate};

/// A member that does not wait for changes sends heartbeats at this interval, in ms, or more often if its session is short.
const HEARTBEAT_INTERVAL_MS_MAX: u32 = 5_000;

/// Brings a member as close to its target as possible. Returns whether its assignment or its epoch has changed.
///
/// This happens only in a decision that answers the member. Otherwise the member could miss two epochs, and would be taken
/// for one that has lost its membership.
///
/// `owned` is what the member has just reported, if it has: whatever it does not own need not be revoked.
pub(super) fn advance(
    draft: &mut Draft<'_>,
    id: &MemberId,
    owned: Option<&[TopicPartition]>,
) -> bool {
    let Some(member) = draft.member(id) else {
        return false;
    };
    let epoch = draft.value.target_epoch;
    let target = draft.target(id);
    let has_arrived = member.epoch == epoch && member.assigned.len() == target.len();
    if has_arrived || !member.revoking.is_empty() {
        return false;
    }

    let may_keep = |owned: &&OwnedPartition| target.binary_search(&owned.at).is_ok();
    let mut assigned: Vec<OwnedPartition> =
        member.assigned.iter().filter(may_keep).cloned().collect();
    let has_reported = |at| owned.is_none_or(|owned| owned.binary_search(&at).is_ok());
    let revoking: Vec<OwnedPartition> = member
        .assigned
        .iter()
        .filter(|owned| !may_keep(owned) && has_reported(owned.at))
        .cloned()
        .collect();

    let mut next = member.clone();
    if revoking.is_empty() {
        let is_free = |at: TopicPartition| draft.owner(at).is_none();
        let added = target.iter().filter(|at| is_free(**at));
        let added = added.map(|at| OwnedPartition {
            at: *at,
            since: epoch,
        });
        assigned.extend(added);
        assigned.sort_by_key(|owned| owned.at);
        if next.epoch == epoch && next.assigned == assigned {
            return false;
        }
        if next.epoch != epoch {
            next.previous_epoch = next.epoch;
            next.epoch = epoch;
        }
    }
    next.assigned = assigned;
    next.revoking = revoking;
    draft.put_member(id, Some(next));
    true
}

/// Takes a member's report into account: revoked partitions that it does not own any more are free. Only a report that
/// has just arrived counts. A request that waits for its response is older than the assignment that came meanwhile.
pub(super) fn release(draft: &mut Draft<'_>, id: &MemberId, owned: &[TopicPartition]) {
    let Some(member) = draft.member(id) else {
        return;
    };
    let is_kept = |revoked: &OwnedPartition| owned.binary_search(&revoked.at).is_ok();
    if member.revoking.iter().all(is_kept) {
        return;
    }
    let mut next = member.clone();
    next.revoking.retain(is_kept);
    draft.put_member(id, Some(next));
}

/// Brings all members that wait for a response closer to their targets, and answers those whose assignment has changed.
pub(super) fn advance_waiting(
    draft: &mut Draft<'_>,
    live: &mut LiveGroup,
    effects: &mut Effects<'_>,
) {
    for (id, session) in &mut live.sessions {
        advance_if_waiting(draft, id, session, effects);
        if session.held.is_some() {
            note_awaited(draft, id, &mut live.awaited);
        }
    }
}

/// Gives the partitions that a draft frees to the members that wait for them.
pub(super) fn pass_on_freed(
    draft: &mut Draft<'_>,
    live: &mut LiveGroup,
    effects: &mut Effects<'_>,
) {
    let takers = draft.freed().filter_map(|at| live.awaited.remove(&at));
    for id in takers.collect::<BTreeSet<_>>() {
        if let Some(session) = live.sessions.get_mut(&id) {
            advance_if_waiting(draft, &id, session, effects);
        }
    }
}

/// Notes which partitions of a waiting member's target others still own, for [`pass_on_freed`].
pub(super) fn note_awaited(
    draft: &Draft<'_>,
    id: &MemberId,
    awaited: &mut BTreeMap<TopicPartition, MemberId>,
) {
    let target = draft.target(id);
    if draft
        .member(id)
        .is_some_and(|member| member.assigned.len() < target.len())
    {
        let missing = target.iter().filter(|at| draft.owner(**at) != Some(id));
        awaited.extend(missing.map(|at| (*at, Arc::clone(id))));
    }
}

fn advance_if_waiting(
    draft: &mut Draft<'_>,
    id: &MemberId,
    session: &mut Session,
    effects: &mut Effects<'_>,
) {
    if mutate!(session.held.is_none(), AdvancedUnheard => false) {
        return;
    }
    mutate!(HeldReportReleases => release(draft, id, &[]));
    if effects.is_full(draft.bytes) {
        effects.wake_at(effects.at.now);
    } else if advance(draft, id, None)
        && let Some(held) = session.held.take()
    {
        effects.respond(held.ticket, respond(draft, id, true));
        session.watch_revocation(draft.member(id), effects);
    }
}

/// The response to a heartbeat, with the assignment if the member has to hear of it.
pub(super) fn respond(draft: &Draft<'_>, id: &str, tell_assignment: bool) -> GroupReply {
    let Some(member) = draft.member(id) else {
        return super::heartbeat::left();
    };
    let interval = HEARTBEAT_INTERVAL_MS_MAX.min(member.session_timeout_ms / 3);
    let assigned = member.assigned.iter().map(|owned| owned.at);
    GroupReply::Heartbeat(GroupHeartbeatResponse {
        member_epoch: member.epoch,
        heartbeat_interval_ms: interval,
        assignment: tell_assignment.then(|| by_topic(assigned)),
    })
}

/// Sorted partitions, as messages have them.
pub(super) fn by_topic(partitions: impl Iterator<Item = TopicPartition>) -> Vec<PartitionsOfTopic> {
    let mut topics = Vec::<PartitionsOfTopic>::new();
    for at in partitions {
        match topics
            .last_mut()
            .filter(|last| last.topic_id == at.topic_id)
        {
            Some(last) => last.partitions.push(at.partition),
            None => topics.push(PartitionsOfTopic {
                topic_id: at.topic_id,
                partitions: vec![at.partition],
            }),
        }
    }
    topics
}

/// The partitions of a topic in a message, in its order.
pub(super) fn partitions_of(topic: &PartitionsOfTopic) -> impl Iterator<Item = TopicPartition> {
    let topic_id = topic.topic_id;
    let partitions = topic.partitions.iter();
    partitions.map(move |partition| TopicPartition {
        topic_id,
        partition: *partition,
    })
}

/// Partitions of a message, sorted and without duplicates.
pub(super) fn flat(topics: &[PartitionsOfTopic]) -> Vec<TopicPartition> {
    let mut partitions: Vec<_> = topics.iter().flat_map(partitions_of).collect();
    partitions.sort();
    partitions.dedup();
    partitions
}
