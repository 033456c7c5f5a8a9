//! Moves of replicas: their targets, whether these are possible, and their progress.
//!
//! During a move, a partition has its old and its new replicas. The target is `replicas` without `removing`,
//! and the origin is `replicas` without `adding`. No replica is removed before all added ones are in sync.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, PartitionId, TopicId, TopicName};
use highwater_protocol::messages::MoveReason;
use thiserror::Error;

use crate::metadata::image::{BrokerImage, ClusterImage, PartitionImage, TopicImage};

/// The replicas that a partition is to have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaTarget {
    /// The topic.
    pub topic: TopicName,
    /// The topic id, so that a later topic of the same name is not affected.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The target, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The reason for the move.
    pub reason: MoveReason,
}

/// The leader that a partition is to have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderTarget {
    /// The topic.
    pub topic: TopicName,
    /// Its id.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The current leader.
    pub from: Option<NodeId>,
    /// The new leader: in sync and active when this was decided.
    pub to: NodeId,
}

/// How many replicas a partition may have after a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Factor {
    /// The topic's stored replication factor, or more: that of an internal topic cannot be lowered.
    MayGrow,
    /// Any number.
    MayChange,
}

/// Why the target of a move is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReassignmentError {
    /// There is no such topic.
    #[error("there is no topic {topic:?}")]
    UnknownTopic {
        /// The name asked for.
        topic: String,
    },
    /// The topic has no such partition.
    #[error("topic {topic} has no partition {partition}")]
    UnknownPartition {
        /// The topic.
        topic: TopicName,
        /// The partition asked for.
        partition: PartitionId,
    },
    /// A partition needs at least one replica.
    #[error("a partition needs at least one replica")]
    NoReplicas,
    /// A node is in the list twice.
    #[error("node {node} is named twice")]
    Repeated {
        /// The node.
        node: NodeId,
    },
    /// The cluster does not have the node.
    #[error("there is no node {node} in this cluster")]
    UnknownNode {
        /// The node.
        node: NodeId,
    },
    /// The node has joined, and may never come to serve.
    #[error("node {node} has never been active: it cannot take a replica yet")]
    Inactive {
        /// The node.
        node: NodeId,
    },
    /// A node that is being drained takes no replicas.
    #[error("node {node} is being drained: it takes no replicas")]
    Draining {
        /// The node.
        node: NodeId,
    },
    /// Fewer replicas than the topic wants.
    #[error("partitions of topic {topic} have {factor} replicas, not {wanted}")]
    Factor {
        /// The topic.
        topic: TopicName,
        /// The topic's replication factor.
        factor: u16,
        /// How many nodes were named.
        wanted: usize,
    },
}

impl ReassignmentError {
    /// The error code for the client.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::UnknownTopic { .. } | Self::UnknownPartition { .. } => {
                ErrorCode::UnknownTopicOrPartition
            }
            Self::NoReplicas | Self::Factor { .. } => ErrorCode::InvalidReplicationFactor,
            Self::Repeated { .. } => ErrorCode::InvalidRequest,
            Self::UnknownNode { .. } => ErrorCode::UnknownNode,
            Self::Inactive { .. } | Self::Draining { .. } => ErrorCode::PreconditionFailed,
        }
    }
}

/// Checks the target of a move. Existing replicas may be on nodes that are being drained or removed; new ones may not. A
/// move to a node that is down waits for it. The current replicas are a valid target and need no move. A move that is under way is replaced.
///
/// # Errors
/// [`ReassignmentError`] says why the target is refused.
pub fn check_target(
    image: &ClusterImage,
    topic: &str,
    partition: PartitionId,
    replicas: &[NodeId],
    factor: Factor,
    reason: MoveReason,
) -> Result<ReplicaTarget, ReassignmentError> {
    let Some(found) = image.topic(topic) else {
        return Err(ReassignmentError::UnknownTopic {
            topic: topic.to_owned(),
        });
    };
    let Some(now) = found.partition(partition) else {
        return Err(ReassignmentError::UnknownPartition {
            topic: found.name.clone(),
            partition,
        });
    };
    if replicas.is_empty() {
        return Err(ReassignmentError::NoReplicas);
    }
    let held: Vec<NodeId> = origin_of(now).collect();
    for (position, node) in replicas.iter().enumerate() {
        let node = *node;
        if replicas[..position].contains(&node) {
            return Err(ReassignmentError::Repeated { node });
        }
        if !held.contains(&node) {
            check_takes_replicas(image, node)?;
        }
    }
    let wanted = replicas.len();
    if wanted < usize::from(found.replicas) && factor == Factor::MayGrow {
        return Err(ReassignmentError::Factor {
            topic: found.name.clone(),
            factor: found.replicas,
            wanted,
        });
    }
    Ok(ReplicaTarget {
        topic: found.name.clone(),
        topic_id: found.id,
        partition,
        replicas: replicas.to_vec(),
        reason,
    })
}

/// Checks that new replicas can be built on a node, now or when it returns.
pub(crate) fn check_takes_replicas(
    image: &ClusterImage,
    node: NodeId,
) -> Result<(), ReassignmentError> {
    match image.broker(node) {
        None => Err(ReassignmentError::UnknownNode { node }),
        Some(broker) if broker.last_active.is_none() => Err(ReassignmentError::Inactive { node }),
        Some(broker) if broker.draining => Err(ReassignmentError::Draining { node }),
        Some(_) => Ok(()),
    }
}

/// The replicas that the partition had before the move under way, if any.
pub fn origin_of(partition: &PartitionImage) -> impl Iterator<Item = NodeId> + '_ {
    partition
        .replicas
        .iter()
        .copied()
        .filter(|node| !partition.adding.contains(node))
}

impl TopicImage {
    /// The number of replicas that every partition is to have at least: the stored number, or more if moves have given
    /// more to all partitions.
    #[must_use]
    pub fn replication_factor(&self) -> u16 {
        let mut fewest = None;
        for partition in &self.partitions {
            let lasting = u16::try_from(partition.lasting_replicas()).unwrap_or(u16::MAX);
            if lasting <= self.replicas {
                return self.replicas;
            }
            fewest = Some(lasting.min(fewest.unwrap_or(u16::MAX)));
        }
        fewest.unwrap_or(self.replicas)
    }

    /// Whether the partition has fewer replicas than the replication factor, without those that a move is adding.
    #[must_use]
    pub fn lacks_replicas(&self, partition: &PartitionImage) -> bool {
        origin_of(partition).count() < usize::from(self.replicas)
    }
}

impl PartitionImage {
    /// The number of replicas that the partition has at least, whether the move under way completes or is cancelled.
    pub(crate) fn lasting_replicas(&self) -> usize {
        let passing = self.adding.len().max(self.removing.len());
        self.replicas.len().saturating_sub(passing)
    }

    /// Whether the partition has this number of replicas before and after the move under way.
    pub(crate) fn has_exactly(&self, count: usize) -> bool {
        self.adding.len() == self.removing.len() && self.lasting_replicas() == count
    }
}

/// The reasons for the moves under way. Only the controller that began a move knows its reason.
pub type MovesBegun = BTreeMap<(TopicId, PartitionId), MoveReason>;

/// Forgets the moves that have ended.
pub fn forget_ended(begun: &mut MovesBegun, image: &ClusterImage) {
    begun.retain(|(topic, partition), _| {
        image
            .partition_of(*topic, *partition)
            .is_some_and(PartitionImage::is_moving)
    });
}

/// The progress of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveProgress {
    /// The topic.
    pub topic: TopicName,
    /// Its id.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// Replicas before.
    pub from: Vec<NodeId>,
    /// Replicas afterwards.
    pub to: Vec<NodeId>,
    /// New replicas that are not in sync yet, which the move waits for.
    pub catching_up: Vec<NodeId>,
    /// Replicas that are removed when the move completes.
    pub removing: Vec<NodeId>,
    /// The reason for the move, or the most likely one.
    pub reason: MoveReason,
}

/// The moves that are under way, by topic and partition.
#[must_use]
pub fn under_way(image: &ClusterImage, begun: &MovesBegun) -> Vec<MoveProgress> {
    let held = LazyCell::new(|| replicas_before_moves(image));
    partitions_of(image)
        .filter(|(_, _, now)| now.is_moving())
        .map(|(topic, partition, now)| MoveProgress {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partition,
            from: origin_of(now).collect(),
            to: now.target(),
            catching_up: now
                .adding
                .iter()
                .copied()
                .filter(|node| !now.isr.contains(node))
                .collect(),
            removing: now.removing.clone(),
            reason: begun
                .get(&(topic.id, partition))
                .copied()
                .unwrap_or_else(|| likely_reason(image, now, &held)),
        })
        .collect()
}

/// How many partitions are being copied to new replicas.
#[must_use]
pub fn moves_in_flight(image: &ClusterImage) -> usize {
    image.copying_count()
}

/// All partitions by topic and number.
pub(crate) fn partitions_of(
    image: &ClusterImage,
) -> impl Iterator<Item = (&TopicImage, PartitionId, &PartitionImage)> {
    image.topics().flat_map(|topic| {
        let numbered = topic.numbered();
        numbered.map(move |(index, now)| (topic.as_ref(), index, now))
    })
}

/// How many replicas each broker has, without those that moves are adding.
fn replicas_before_moves(image: &ClusterImage) -> BTreeMap<NodeId, usize> {
    let mut held = BTreeMap::new();
    for node in partitions_of(image).flat_map(|(_, _, now)| origin_of(now)) {
        *held.entry(node).or_default() += 1;
    }
    held
}

/// Whether a move exchanges replicas so that the brokers' numbers of replicas come closer to each other.
fn evens_out(partition: &PartitionImage, held: &BTreeMap<NodeId, usize>) -> bool {
    let sum = |nodes: &[NodeId]| {
        nodes
            .iter()
            .filter_map(|node| held.get(node))
            .sum::<usize>()
    };
    partition.adding.len() == partition.removing.len()
        && sum(&partition.removing) > sum(&partition.adding) + partition.adding.len()
}

/// The metadata has no reasons, so a controller evaluates the moves of its predecessor by their effect.
fn likely_reason(
    image: &ClusterImage,
    partition: &PartitionImage,
    held: &BTreeMap<NodeId, usize>,
) -> MoveReason {
    let all = |is: &dyn Fn(NodeId) -> bool| {
        !partition.removing.is_empty() && partition.removing.iter().all(|node| is(*node))
    };
    if all(&|node| image.broker(node).is_some_and(|broker| broker.draining)) {
        MoveReason::Drain
    } else if all(&|node| !image.broker(node).is_some_and(BrokerImage::is_active)) {
        MoveReason::Heal
    } else if evens_out(partition, held) {
        MoveReason::Balance
    } else {
        MoveReason::Operator
    }
}
