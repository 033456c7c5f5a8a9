//! Balancing: gives every node its share of each topic's replicas and leaders, and of the bytes.

use std::collections::BTreeSet;

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::MoveReason;

use crate::controller::replica_capacity::has_capacity;
use crate::metadata::image::ClusterImage;
use crate::placement::balance_board::Board;
use crate::placement::candidates;
use crate::placement::node_loads::NodeLoads;
use crate::placement::reassignment::{LeaderTarget, ReplicaTarget, moves_in_flight, partitions_of};
use crate::placement::replica_sizes::{Coming, ReplicaSizes};

/// Most moves in one wave that only change the order of replicas. They copy nothing.
pub const REORDERS_PER_WAVE_MAX: usize = 1000;

/// Moves that balance the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BalancePlan {
    /// At most one move per partition. Those that copy data come first.
    pub moves: Vec<BalanceMove>,
}

/// A move of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BalanceMove {
    /// The replicas of the partition when the plan was made.
    pub from: Vec<NodeId>,
    /// The replicas after the move. The same ones in another order mean another preferred leader.
    pub target: ReplicaTarget,
}

impl BalanceMove {
    /// Whether the move copies data to a new replica.
    #[must_use]
    pub fn copies(&self) -> bool {
        self.target
            .replicas
            .iter()
            .any(|node| !self.from.contains(node))
    }
}

/// Plans moves that spread replicas and preferred leaders evenly over the brokers that are active and not being
/// drained: first those of each topic, and then the totals, as [`crate::placement`] does for new topics. Afterwards, no
/// further move that the rule about racks allows would make them more even. Replicas also leave
/// a rack that holds at least two more replicas of the partition than another rack that could take one. Between equal
/// brokers, the one with more bytes gives, and the one with fewer takes. Brokers that have reported their disks also swap large
/// replicas for small ones, until their bytes are about in proportion to their disks.
///
/// Partitions stay as they are if they are being moved, have no leader, or have a replica on a broker that is inactive
/// or being drained. No disk is filled beyond `disk_percent_max`.
#[must_use]
pub fn plan_balance(image: &ClusterImage, loads: &NodeLoads, disk_percent_max: u32) -> BalancePlan {
    let mut board = Board::of(image, loads, disk_percent_max);
    board.balance();
    let mut moves: Vec<BalanceMove> = board
        .changes()
        .map(|change| BalanceMove {
            from: change.from,
            target: ReplicaTarget {
                topic: change.topic.name.clone(),
                topic_id: change.topic.id,
                partition: change.partition,
                replicas: change.to,
                reason: MoveReason::Balance,
            },
        })
        .collect();
    moves.sort_by_key(|one| !one.copies());
    BalancePlan { moves }
}

/// The part of a plan to carry out now. If all fields are empty, the plan is done.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BalanceWave {
    /// Moves to begin.
    pub begin: Vec<ReplicaTarget>,
    /// Moves that wait for their turn.
    pub waiting: usize,
    /// Moves of the plan that are under way.
    pub under_way: usize,
}

/// The next moves of a plan. Including all other moves, at most `moves_max` partitions are copied at a time.
///
/// A move is dropped if its partition has other replicas by now, has no leader or no longer exists, or if a broker can
/// no longer take the new replica. Another plan can be made then.
#[must_use]
pub fn next_wave(plan: &BalancePlan, image: &ClusterImage, moves_max: usize) -> BalanceWave {
    let mut turns = moves_max.saturating_sub(moves_in_flight(image));
    let mut reorders = REORDERS_PER_WAVE_MAX;
    let open: BTreeSet<NodeId> = candidates(image).into_iter().collect();
    let mut wave = BalanceWave::default();
    for one in &plan.moves {
        let target = &one.target;
        let Some(now) = image.partition_of(target.topic_id, target.partition) else {
            continue;
        };
        if now.is_moving() {
            wave.under_way += usize::from(now.target() == target.replicas);
            continue;
        }
        let can_go = |node: &NodeId| now.replicas.contains(node) || open.contains(node);
        if now.replicas == target.replicas
            || now.leader.is_none()
            || !is_same_set(&now.replicas, &one.from)
            || !target.replicas.iter().all(can_go)
        {
            continue;
        }
        let left = if one.copies() {
            &mut turns
        } else {
            &mut reorders
        };
        if *left == 0 {
            wave.waiting += 1;
        } else {
            *left -= 1;
            wave.begin.push(target.clone());
        }
    }
    wave
}

/// Divides moves into those for which the disks and the memory have capacity now, and the others. A plan may be hours old.
pub(crate) fn split_by_space(
    targets: Vec<ReplicaTarget>,
    image: &ClusterImage,
    loads: &NodeLoads,
    disk_percent_max: u32,
) -> (Vec<ReplicaTarget>, Vec<ReplicaTarget>) {
    let sizes = ReplicaSizes::of(image, loads);
    let mut coming = Coming::of(image, loads, &sizes);
    targets.into_iter().partition(|target| {
        let now = image.partition_of(target.topic_id, target.partition);
        let Some((topic, now)) = image.topic_by_id(target.topic_id).zip(now) else {
            return false;
        };
        let size = sizes.of_partition(topic, target.partition, now);
        for node in &target.replicas {
            if !now.replicas.contains(node) {
                if !has_capacity(image, *node)
                    || !coming.leaves_space(*node, size, disk_percent_max)
                {
                    return false;
                }
                coming.add(*node, size);
            }
        }
        true
    })
}

fn is_same_set(a: &[NodeId], b: &[NodeId]) -> bool {
    a.len() == b.len() && a.iter().all(|node| b.contains(node))
}

/// Leaderships to return to preferred leaders that are in sync, active, not being drained, and `is_settled`: active for
/// a while. At most `leaders_max`. Partitions that are being moved are skipped.
#[must_use]
pub fn preferred_leaders(
    image: &ClusterImage,
    is_settled: impl Fn(NodeId) -> bool,
    leaders_max: usize,
) -> Vec<LeaderTarget> {
    let open: BTreeSet<NodeId> = candidates(image)
        .into_iter()
        .filter(|node| is_settled(*node))
        .collect();
    partitions_of(image)
        .filter_map(|(topic, partition, now)| {
            let to = *now.replicas.first()?;
            let from = now.leader?;
            let can_lead =
                from != to && now.isr.contains(&to) && open.contains(&to) && !now.is_moving();
            can_lead.then(|| LeaderTarget {
                topic: topic.name.clone(),
                topic_id: topic.id,
                partition,
                from: Some(from),
                to,
            })
        })
        .take(leaders_max)
        .collect()
}
