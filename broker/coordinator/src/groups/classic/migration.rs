//! A running group changes its protocol: it is upgraded when the first member of KIP-848 joins, and downgraded after the last
//! one has left. Each is a single decision, so a later coordinator finds the group wholly in one protocol.
//!
//! As in Kafka, a group that uses KIP-848 is called a *consumer group* here. `mixed` serves its classic members during the change.
//!
//! # Upgrade
//!
//! The generation becomes the group epoch. Each classic member owns its last assignment, and also any partition that it reported
//! when it joined and that the leader assigned to nobody.
//!
//! The join gets `InconsistentGroupProtocol`, and the classic group goes on undisturbed, if the coordinator cannot take over the
//! leader's work:
//!
//! - The members are not consumers.
//! - A subscription or an assignment is malformed, or a partition is assigned twice.
//! - The group is too large to be converted in one decision.
//! - The members' assignor sends data of its own, as that of Kafka Streams does. Sticky assignors are exempt.
//!
//! While a member has a partition that the coordinator does not know, the join gets `CoordinatorLoading`. That lasts until the
//! metadata has caught up or, if the topic was deleted, until the next rebalance.
//!
//! # Downgrade
//!
//! When only classic members are left and each has reached its target, the group epoch becomes the generation. That generation has
//! no leader, so this coordinator or any later one makes the members join again, and their own assignor takes over.

use std::collections::BTreeSet;

use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::{MemberValue, OwnedPartition, TopicPartition};
use highwater_protocol::ids::GroupEpoch;
use highwater_protocol::messages::{GroupEngine, GroupState};

use super::consumer_protocol::{self, PROTOCOL_TYPE, Subscription};
use super::rebalance::choose;
use super::{is_classic, rebalance_in_progress};
use crate::groups::GroupReply;
use crate::groups::draft::Draft;
use crate::groups::effects::{Effects, GroupId, rejection};
use crate::groups::hand_over::by_topic;
use crate::groups::limits::{
    ASSIGNMENTS_BYTES_MAX, LARGEST_STEP_BYTES, PARTITIONS_MAX, member_bytes,
};
use crate::groups::live::LiveGroup;
use crate::groups::rebalances::RebalanceReason;
use crate::groups::stored::{StoredGroup, owned_by};
use crate::shard::ShardError;

fn not_upgradable(reason: &str) -> ShardError {
    let message = format!("the group cannot leave the classic protocol while it runs: {reason}");
    rejection(ErrorCode::InconsistentGroupProtocol, message)
}

/// Classic members name their topics. A partition that this broker's metadata lacks would drop out of an assignment or a
/// report, and be free for others once the metadata arrives.
fn check_known(has_unknown: bool) -> Result<(), ShardError> {
    if !has_unknown {
        return Ok(());
    }
    let message = "a classic member has a partition that the coordinator does not know: the coordinator's metadata is outdated, or the group has not rebalanced since the topic was deleted";
    Err(rejection(ErrorCode::CoordinatorLoading, message))
}

/// Checks that this broker knows the partitions of a member of a consumer group, or that they were deleted.
pub(super) fn check_partitions(
    member: &MemberValue,
    cluster: &ClusterImage,
) -> Result<(), ShardError> {
    let is_unknown = |at: TopicPartition| match cluster.topic_by_id(at.topic_id) {
        Some(topic) => at.partition.get() as usize >= topic.partitions.len(),
        None => !cluster.was_deleted(at.topic_id),
    };
    check_known(owned_by(member).any(|owned| is_unknown(owned.at)))
}

/// Drafts a classic group as a consumer group whose epoch is the generation, and in which a new assignment is due.
///
/// # Errors
/// `InconsistentGroupProtocol` if the coordinator cannot do the work of the group's leader; `Busy` if it has no capacity;
/// `CoordinatorLoading` if it does not know a partition of a member.
pub(in crate::groups) fn upgrade(
    draft: &mut Draft<'_>,
    stored: &StoredGroup,
    live: &LiveGroup,
    effects: &Effects<'_>,
) -> Result<(), ShardError> {
    let rebalance = live.rebalance.as_ref();
    let protocol_type = rebalance.map_or(&draft.value.protocol_type, |next| &next.protocol_type);
    if protocol_type != PROTOCOL_TYPE {
        return Err(not_upgradable("its members are not consumers"));
    }
    let mut taken = BTreeSet::new();
    let mut members = Vec::new();
    for (id, member) in stored.all_members() {
        if rebalance.is_some_and(|rebalance| rebalance.next.left().contains(id)) {
            draft.put_member(id, None);
            continue;
        }
        let (subscription, assigned) = read(member, &draft.value.assignor, effects.at.cluster)?;
        if !assigned.iter().all(|at| taken.insert(*at)) {
            return Err(not_upgradable("a partition is assigned to several members"));
        }
        members.push((id, member, subscription, assigned));
    }

    let epoch = draft.value.epoch;
    let owned = |at: TopicPartition| OwnedPartition { at, since: epoch };
    let mut bytes_before = 0;
    for (id, member, subscription, assigned) in members {
        // A cooperative member may still read what it owned when it joined, although the leader has assigned it to nobody.
        let revoking = subscription
            .owned
            .into_iter()
            .filter(|at| taken.insert(*at));
        let next = MemberValue {
            epoch,
            previous_epoch: epoch,
            topics: subscription.topics,
            rack: subscription.rack,
            assigned: assigned.iter().copied().map(owned).collect(),
            revoking: revoking.map(owned).collect(),
            assignment: Bytes::new(),
            ..member.clone()
        };
        bytes_before += member_bytes(id, member);
        draft.put_member(id, Some(next));
        draft.put_target(id, Some(assigned.into_iter().collect()));
    }
    if taken.len() > PARTITIONS_MAX || draft.bytes > LARGEST_STEP_BYTES {
        return Err(not_upgradable("it is too large"));
    }
    effects.check_capacity(draft.bytes.saturating_sub(bytes_before))?;
    draft.value.engine = GroupEngine::Consumer;
    draft.value.target_epoch = epoch;
    draft.raise_epoch(RebalanceReason::Join);
    Ok(())
}

/// The subscription and the last assignment of a member of a classic group.
fn read(
    member: &MemberValue,
    protocol: &str,
    cluster: &ClusterImage,
) -> Result<(Subscription, BTreeSet<TopicPartition>), ShardError> {
    let chosen = member.protocols.iter().find(|one| one.name == protocol);
    let subscription = chosen.and_then(|chosen| Subscription::read(&chosen.metadata, cluster));
    let assigned = match member.assignment.is_empty() {
        true => Some(BTreeSet::new()),
        false => consumer_protocol::assigned(&member.assignment, cluster),
    };
    // Sticky assignors only remember earlier assignments there. Others, such as that of Kafka Streams, need their data.
    if !protocol.ends_with("sticky")
        && consumer_protocol::has_user_data(&member.assignment, cluster)
    {
        return Err(not_upgradable("its assignor sends data of its own"));
    }
    let Some((subscription, assigned)) = subscription.zip(assigned) else {
        return Err(not_upgradable(
            "a subscription or an assignment is malformed",
        ));
    };
    check_known(
        subscription.owns_unknown
            || consumer_protocol::assigns_unknown(&member.assignment, cluster),
    )?;
    Ok((subscription, assigned))
}

/// Ends the classic rebalance of a group that is being upgraded. Members that wait for a response join again.
pub(in crate::groups) fn interrupt(
    stored: &StoredGroup,
    live: &mut LiveGroup,
    effects: &mut Effects<'_>,
) {
    let rebalance = live.rebalance.take();
    let joins = rebalance
        .into_iter()
        .flat_map(|mut it| it.next.take_all(stored));
    let mut waiting: Vec<_> = joins.map(|(_, ticket, _)| ticket).collect();
    for (id, member) in stored.all_members() {
        if let Some(session) = live.sessions.get_mut(id) {
            waiting.extend(session.held.take().map(|held| held.ticket));
            session.overdue_at = None;
            session.renew(Some(member), effects);
        }
    }
    for ticket in waiting {
        effects.respond(ticket, GroupReply::Refused(rebalance_in_progress()));
    }
    live.assigned = None;
}

/// Drafts a consumer group as a classic one, if it has only classic members and they have settled: a generation can express
/// neither different epochs nor revoked partitions. It has no leader, so its members join again. A group that is too large
/// for one decision remains a consumer group.
pub(in crate::groups) fn downgrade<'a>(
    group_id: &'a GroupId,
    stored: &'a StoredGroup,
    cluster: &ClusterImage,
) -> Option<Draft<'a>> {
    let members = || stored.all_members().map(|(_, member)| member);
    if !members().all(is_classic)
        || stored.state() != GroupState::Stable
        || members().any(|member| check_partitions(member, cluster).is_err())
    {
        return None;
    }
    let mut draft = Draft::new(group_id, stored);
    let mut assignments_bytes = 0;
    for (id, member) in stored.all_members() {
        let assigned = by_topic(member.assigned.iter().map(|owned| owned.at));
        let next = MemberValue {
            epoch: GroupEpoch::ZERO,
            previous_epoch: GroupEpoch::ZERO,
            topics: Vec::new(),
            rack: None,
            assigned: Vec::new(),
            revoking: Vec::new(),
            assignment: consumer_protocol::encode_assignment(&assigned, cluster),
            ..member.clone()
        };
        assignments_bytes += next.assignment.len();
        draft.put_member(id, Some(next));
        draft.put_target(id, None);
        if assignments_bytes > ASSIGNMENTS_BYTES_MAX || draft.bytes > LARGEST_STEP_BYTES {
            return None;
        }
    }
    draft.value.engine = GroupEngine::Classic;
    draft.value.assignor = choose(members());
    draft.value.topics_hash = 0;
    PROTOCOL_TYPE.clone_into(&mut draft.value.protocol_type);
    Some(draft)
}
