//! Moves of replicas. A move first only adds replicas. The old ones are removed by the change in which all
//! added replicas and enough replicas overall are in sync (`PartitionChange` completes the move).
//! A move never puts a replica into the ISR: the new ones catch up like any follower.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, PartitionId, TopicId};
use highwater_protocol::messages::{MoveReason, ReplicaMove, TopicResult};

use super::election::result;
use super::replica_capacity::Arrivals;
use super::replication_factor::TopicChange;
use super::{ControllerError, Decision, partition_of, topic, topic_by_id};
use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};
use crate::placement::reassignment::{Factor, check_target, origin_of};
use crate::replication::partition_change::{PartitionChange, Standings};

/// Starts a move of a partition to other replicas, the preferred leader first. It replaces a move that is
/// under way, on the conditions of [`cancel_move`]. The current target is no change. The reply is the
/// partition afterwards.
///
/// Whether the target is a good choice (racks, disks) is up to the planner.
///
/// # Errors
/// [`ControllerError::Reassignment`] if the target nodes cannot take the replicas;
/// [`ControllerError::MoveTarget`] if they are fewer than `min.insync.replicas`;
/// [`ControllerError::MoveIsNeeded`].
pub fn set_replicas(
    image: &ClusterImage,
    topic_id: TopicId,
    partition: PartitionId,
    target: &[NodeId],
) -> Result<Decision<PartitionImage>, ControllerError> {
    let topic = topic_by_id(image, topic_id)?;
    let now = partition_of(topic, partition)?;
    let (factor, isr_min) = (Factor::MayChange, topic.isr_min);
    let after = with_target(image, topic, partition, now, target, factor, isr_min)?;
    Ok(decision(topic, partition, now, after))
}

/// Cancels a move: the replicas that it added are dropped. Refused if they are needed, that is, if some of
/// them are in sync or eligible and fewer than `min.insync.replicas` would be in sync without them. The reply
/// is the partition afterwards.
///
/// # Errors
/// [`ControllerError::NoMove`], [`ControllerError::MoveIsNeeded`].
pub fn cancel_move(
    image: &ClusterImage,
    topic_id: TopicId,
    partition: PartitionId,
) -> Result<Decision<PartitionImage>, ControllerError> {
    let topic = topic_by_id(image, topic_id)?;
    let now = partition_of(topic, partition)?;
    let after = without_move(image, topic, partition, now)?;
    Ok(decision(topic, partition, now, after))
}

/// Decides about the moves that an operator requested. Each is accepted or refused on its own; the reply has
/// the results in order. A second move of the same partition is refused. A move to fewer replicas can lower the
/// topic's [replication factor](super::replication_factor); `isr_min_default` is as there.
///
/// Cancelling succeeds, with a message, where there is no move: the request may be repeated for a new controller.
#[must_use]
pub fn move_replicas(
    image: &ClusterImage,
    moves: &[ReplicaMove],
    isr_min_default: Option<u16>,
) -> Decision<Vec<TopicResult>> {
    let mut seen = BTreeSet::new();
    let mut changes = BTreeMap::new();
    let mut arrivals = Arrivals::default();
    let mut results = Vec::with_capacity(moves.len());
    for wanted in moves {
        let index = wanted.partition;
        let moved = topic(image, &wanted.topic).and_then(|topic| {
            let now = partition_of(topic, index)?;
            if !seen.insert((topic.id, index)) {
                return Err(ControllerError::MoveTarget {
                    target: numbers(wanted.replicas.as_deref().unwrap_or_default()),
                    reason: "the request moves the partition twice",
                });
            }
            let change = changes
                .entry(topic.id)
                .or_insert_with(|| TopicChange::of(topic, isr_min_default));
            match &wanted.replicas {
                Some(target) => {
                    arrivals.check_move(image, &wanted.topic, now, target)?;
                    change.move_to(image, index, now, target)?;
                    arrivals.count_move(now, target);
                    Ok(())
                }
                None => {
                    without_move(image, topic, index, now).map(|after| change.set(index, after))
                }
            }
        });
        let has_no_move = matches!(moved, Err(ControllerError::NoMove { .. }));
        let mut outcome = result(&wanted.topic, index, moved.err());
        if has_no_move {
            outcome.error = ErrorCode::None;
        }
        results.push(outcome);
    }
    let changes = changes.into_values();
    Decision {
        records: changes.flat_map(|one| one.into_records(image)).collect(),
        reply: results,
    }
}

fn decision(
    topic: &TopicImage,
    partition: PartitionId,
    now: &PartitionImage,
    after: Option<PartitionImage>,
) -> Decision<PartitionImage> {
    match after {
        Some(after) => Decision::one(after.record(topic.id, partition), after),
        None => Decision::nothing(now.clone()),
    }
}

/// `isr_min` is the topic's `min.insync.replicas` after the decision.
pub(super) fn with_target(
    image: &ClusterImage,
    topic: &TopicImage,
    index: PartitionId,
    now: &PartitionImage,
    target: &[NodeId],
    factor: Factor,
    isr_min: u16,
) -> Result<Option<PartitionImage>, ControllerError> {
    check_target(
        image,
        topic.name.as_str(),
        index,
        target,
        factor,
        MoveReason::Operator,
    )?;
    if target.len() < usize::from(isr_min) {
        return Err(ControllerError::MoveTarget {
            target: numbers(target),
            reason: "fewer replicas than min.insync.replicas could never commit anything",
        });
    }
    if now.target() == target {
        return Ok(None);
    }
    let old = before_move(topic, index, now, |added| target.contains(added))?;
    let adding: Vec<NodeId> = difference(target, &old);
    let removing = difference(&old, target);
    let replicas = [target, &removing].concat();
    let standings = Standings::of(image);
    Ok(PartitionChange::new(now, isr_min, &standings)
        .replicas(replicas, adding, removing)
        .build())
}

fn without_move(
    image: &ClusterImage,
    topic: &TopicImage,
    index: PartitionId,
    now: &PartitionImage,
) -> Result<Option<PartitionImage>, ControllerError> {
    if !now.is_moving() {
        return Err(ControllerError::NoMove {
            name: topic.name.clone(),
            partition: index,
        });
    }
    let old = before_move(topic, index, now, |_| false)?;
    let standings = Standings::of(image);
    Ok(PartitionChange::new(now, topic.isr_min, &standings)
        .replicas(old, Vec::new(), Vec::new())
        .build())
}

/// The replicas before the move that is under way. `stays` is true for added replicas that the new target
/// keeps.
fn before_move(
    topic: &TopicImage,
    partition: PartitionId,
    now: &PartitionImage,
    stays: impl Fn(&NodeId) -> bool,
) -> Result<Vec<NodeId>, ControllerError> {
    let dropped: Vec<NodeId> = now
        .adding
        .iter()
        .copied()
        .filter(|node| !stays(node))
        .collect();
    let without_dropped = PartitionImage {
        adding: dropped.clone(),
        ..now.clone()
    };
    if replicas_without_move(&without_dropped, topic.isr_min).is_none() {
        return Err(ControllerError::MoveIsNeeded {
            name: topic.name.clone(),
            partition,
            in_sync: difference(&now.isr, &dropped).len(),
            needed: topic.isr_min,
        });
    }
    Ok(origin_of(now).collect())
}

/// The replicas that a partition had before the move that is under way, if the move may be cancelled: either
/// none of the added replicas is in sync or eligible, or there are `isr_min` in-sync replicas without them.
pub(super) fn replicas_without_move(
    partition: &PartitionImage,
    isr_min: u16,
) -> Option<Vec<NodeId>> {
    let is_needed = partition.adding.iter().any(|node| {
        // Without a leader, a replica that may have lost some records may still be the best one.
        let may_be_best = partition.leader.is_none() && partition.last_known_elr.contains(node);
        partition.isr.contains(node) || partition.elr.contains(node) || may_be_best
    });
    let remain = difference(&partition.isr, &partition.adding).len();
    if is_needed && remain < usize::from(isr_min.max(1)) {
        return None;
    }
    Some(origin_of(partition).collect())
}

pub(super) fn difference(list: &[NodeId], gone: &[NodeId]) -> Vec<NodeId> {
    list.iter()
        .copied()
        .filter(|node| !gone.contains(node))
        .collect()
}

fn numbers(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.get()).collect()
}

#[cfg(test)]
#[path = "moves_tests.rs"]
mod tests;
