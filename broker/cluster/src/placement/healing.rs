//! Rebuilds replicas on other nodes: those of nodes that are lost or were removed, and those of nodes that
//! are being drained.
//!
//! A target has only the new replicas; the old one stays in the partition until the new one is in sync. A
//! damaged log on a node that is up is not healed here: the node rebuilds it in place.

use std::collections::BTreeSet;

use highwater_protocol::ids::{NodeId, PartitionId, TopicId};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{AbsentNode, MoveReason};

use crate::controller::replica_capacity::can_take_over;
use crate::metadata::image::{BrokerImage, ClusterImage, PartitionImage, TopicImage};
use crate::placement::node_loads::NodeLoads;
use crate::placement::outage::outage;
use crate::placement::reassignment::{
    LeaderTarget, MovesBegun, ReplicaTarget, moves_in_flight, origin_of, partitions_of,
};
use crate::placement::replica_sizes::{Coming, ReplicaSizes};
use crate::placement::{Spread, candidates, drain};

/// Most leaderships that one plan moves.
pub const LEADERS_PER_PLAN_MAX: usize = 1000;

/// What to rebuild, and how fast.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealingSettings {
    /// How long a node must be absent before it counts as lost, in ms; `None`: it never does.
    pub after_ms: Option<u64>,
    /// Most partitions that are rebuilt or moved at a time.
    pub moves_max: usize,
    /// No replica is placed on a disk that is, or would become, fuller than this.
    pub disk_percent_max: u32,
}

/// The steps to take now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealingPlan {
    /// Moves to begin, for the reasons `Heal` and `Drain`. One may replace a move under way that cannot
    /// complete, because one of its nodes is gone.
    pub begin: Vec<ReplicaTarget>,
    /// Moves to cancel, because the replicas that they would replace are back.
    pub cancel: BTreeSet<(TopicId, PartitionId)>,
    /// Leaderships to move away from nodes that are being drained.
    pub leaders: Vec<LeaderTarget>,
    /// Partitions that need a move which is not in `begin`: healing is paused, other moves come first, their
    /// leadership must move first, they have no leader, or no node can take them.
    pub waiting: usize,
    /// Why no move begins although some partition needs one.
    pub paused: Option<String>,
    /// Absent nodes, each with the time until it counts as lost.
    pub absent: Vec<AbsentNode>,
}

/// Decides which replicas to rebuild or move at `now_ms`. `held` is the reason if nothing may be moved at
/// present: safe mode, or no quorum. With `are_all_complete` the caller knows that no partition lacks or loses a replica, so
/// the partitions are visited only if replicas must leave a node.
#[must_use]
pub fn plan_healing(
    image: &ClusterImage,
    loads: &NodeLoads,
    begun: &MovesBegun,
    settings: &HealingSettings,
    now_ms: u64,
    held: Option<&str>,
    are_all_complete: bool,
) -> HealingPlan {
    let lost = lost_nodes(image, loads, settings, now_ms);
    let stays = |node: NodeId| must_leave(image, &lost, node).is_none();
    let has_no_needs = are_all_complete && image.holders().all(stays);
    let mut plan = HealingPlan {
        absent: absent_nodes(image, loads, settings, now_ms),
        ..HealingPlan::default()
    };
    if let Some(reason) = held {
        if !has_no_needs {
            plan.waiting = count_needs(image, &lost);
        }
        plan.paused = Some(reason.to_owned());
        return plan;
    }
    plan.cancel = no_longer_needed(image, begun, &lost);
    if has_no_needs {
        return plan;
    }
    if let Some(reason) = outage(image, &lost) {
        plan.waiting = count_needs(image, &lost);
        plan.paused = (plan.waiting > 0).then_some(reason);
        return plan;
    }
    let mut needs = Vec::new();
    for (topic, partition, now) in partitions_of(image) {
        let Some(need) = Need::of(image, &lost, topic, partition, now) else {
            continue;
        };
        if plan.cancel.contains(&(topic.id, partition)) {
            continue;
        }
        if now.leader.is_none() {
            plan.waiting += 1;
            continue;
        }
        if let Some(target) = need.leader_target(image) {
            if plan.leaders.len() < LEADERS_PER_PLAN_MAX {
                plan.leaders.push(target);
            }
            if need.reason == MoveReason::Drain {
                plan.waiting += 1;
                continue;
            }
        }
        needs.push(need);
    }
    if !needs.is_empty() {
        // Partitions with the fewest copies above the minimum come first.
        needs.sort_by_key(Need::urgency);
        begin_moves(image, loads, settings, &needs, &mut plan);
    }
    plan
}

/// Whether the partition has all its replicas, and no move takes one away.
pub(crate) fn is_complete(topic: &TopicImage, partition: &PartitionImage) -> bool {
    partition.removing.is_empty() && partition.replicas.len() >= usize::from(topic.replicas)
}

/// Number of partitions that need a move.
fn count_needs(image: &ClusterImage, lost: &BTreeSet<NodeId>) -> usize {
    partitions_of(image)
        .filter_map(|(topic, partition, now)| Need::of(image, lost, topic, partition, now))
        .count()
}

/// Number of replicas that the node still has.
#[must_use]
pub fn replicas_left(image: &ClusterImage, node: NodeId) -> u32 {
    u32::try_from(image.held_by(node).replicas).unwrap_or(u32::MAX)
}

/// Nodes that have been absent for too long. A node that is being drained is emptied anyway and does not
/// count.
fn lost_nodes(
    image: &ClusterImage,
    loads: &NodeLoads,
    settings: &HealingSettings,
    now_ms: u64,
) -> BTreeSet<NodeId> {
    let Some(after_ms) = settings.after_ms else {
        return BTreeSet::new();
    };
    image
        .brokers()
        .filter(|(id, broker)| {
            let absent_ms = loads.get(id).and_then(|load| load.absent_ms(now_ms));
            broker.registration.is_some()
                && broker.fenced
                && !broker.draining
                && absent_ms.is_some_and(|absent_ms| absent_ms >= after_ms)
        })
        .map(|(id, _)| id)
        .collect()
}

fn absent_nodes(
    image: &ClusterImage,
    loads: &NodeLoads,
    settings: &HealingSettings,
    now_ms: u64,
) -> Vec<AbsentNode> {
    image
        .brokers()
        .filter(|(_, broker)| broker.registration.is_some() && broker.fenced)
        .filter_map(|(node_id, _)| {
            let absent_ms = loads.get(&node_id)?.absent_ms(now_ms)?;
            Some(AbsentNode {
                node_id,
                replicas: replicas_left(image, node_id),
                heals_in_ms: settings
                    .after_ms
                    .map(|after_ms| after_ms.saturating_sub(absent_ms)),
            })
        })
        .collect()
}

/// Moves that healing began and that are no longer needed: all old replicas are back, no new one is in sync,
/// and without the move the partition needs no healing.
fn no_longer_needed(
    image: &ClusterImage,
    begun: &MovesBegun,
    lost: &BTreeSet<NodeId>,
) -> BTreeSet<(TopicId, PartitionId)> {
    begun
        .iter()
        .filter(|(_, reason)| **reason == MoveReason::Heal)
        .filter(|((topic, partition), _)| {
            image.partition_of(*topic, *partition).is_some_and(|now| {
                !now.removing.is_empty()
                    && !now.adding.is_empty()
                    && now.removing.iter().all(|node| can_hold(image, *node))
                    && !now.adding.iter().any(|node| now.isr.contains(node))
                    && !origin_of(now).any(|node| must_leave(image, lost, node).is_some())
            })
        })
        .map(|(key, _)| *key)
        .collect()
}

/// Whether the node can keep a replica permanently.
fn can_hold(image: &ClusterImage, node: NodeId) -> bool {
    image.broker(node).is_some_and(BrokerImage::takes_replicas)
}

/// Why a replica must leave the node; `None` if it may stay. An operator who removes a node by force accepts
/// that its replicas are lost.
fn must_leave(image: &ClusterImage, lost: &BTreeSet<NodeId>, node: NodeId) -> Option<MoveReason> {
    match image.broker(node) {
        None => Some(MoveReason::Heal),
        Some(broker) if broker.draining => Some(MoveReason::Drain),
        Some(_) => lost.contains(&node).then_some(MoveReason::Heal),
    }
}

/// A partition that must leave some nodes, or has too few replicas.
struct Need<'a> {
    topic: &'a TopicImage,
    partition: PartitionId,
    now: &'a PartitionImage,
    /// The target as it is now, including the nodes to leave.
    target: Vec<NodeId>,
    /// The nodes to leave.
    leaving: Vec<NodeId>,
    /// How many replicas are missing to reach the replication factor of the topic.
    missing: usize,
    reason: MoveReason,
}

impl<'a> Need<'a> {
    fn of(
        image: &ClusterImage,
        lost: &BTreeSet<NodeId>,
        topic: &'a TopicImage,
        partition: PartitionId,
        now: &'a PartitionImage,
    ) -> Option<Self> {
        // A tick may ask this of every partition, so the usual case allocates nothing.
        let stays = |node: &NodeId| must_leave(image, lost, *node).is_none();
        if is_complete(topic, now) && now.replicas.iter().all(stays) {
            return None;
        }
        let target = now.target();
        let missing = usize::from(topic.replicas).saturating_sub(target.len());
        let mut reason = if missing > 0 {
            MoveReason::Heal
        } else {
            MoveReason::Drain
        };
        let mut leaving = Vec::new();
        for node in &target {
            if let Some(why) = must_leave(image, lost, *node) {
                leaving.push(*node);
                if why == MoveReason::Heal {
                    reason = why;
                }
            }
        }
        (missing > 0 || !leaving.is_empty()).then_some(Self {
            topic,
            partition,
            now,
            target,
            leaving,
            missing,
            reason,
        })
    }

    fn urgency(&self) -> (bool, i64) {
        let spare = self.now.isr.len() as i64 - i64::from(self.topic.isr_min);
        (self.reason == MoveReason::Drain, spare)
    }

    /// A replica that can lead in place of a leader on a node that is being drained.
    fn leader_target(&self, image: &ClusterImage) -> Option<LeaderTarget> {
        let from = self.now.leader?;
        if !image.broker(from)?.draining {
            return None;
        }
        let can_lead = |node: &NodeId| self.now.isr.contains(node) && can_hold(image, *node);
        let to = self.target.iter().copied().find(can_lead)?;
        Some(LeaderTarget {
            topic: self.topic.name.clone(),
            topic_id: self.topic.id,
            partition: self.partition,
            from: Some(from),
            to,
        })
    }
}

/// Why no other node was found for a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum NoPlace {
    /// All nodes that could take the partition have a replica already.
    Nodes,
    /// Some nodes could take it if they had more memory.
    Memory,
    /// Some nodes may be able to take it, but their disks are not known.
    Reports,
    /// Some nodes could take it if their disks had space.
    Disks,
}

struct Search<'a> {
    image: &'a ClusterImage,
    loads: &'a NodeLoads,
    settings: &'a HealingSettings,
    spread: Spread,
    sizes: ReplicaSizes,
    /// Bytes that planned moves and those under way will still bring to each node.
    coming: Coming<'a>,
}

fn begin_moves(
    image: &ClusterImage,
    loads: &NodeLoads,
    settings: &HealingSettings,
    needs: &[Need<'_>],
    plan: &mut HealingPlan,
) {
    let sizes = ReplicaSizes::of(image, loads);
    let mut search = Search {
        image,
        loads,
        settings,
        spread: Spread::of(image, loads, &candidates(image)),
        coming: Coming::of(image, loads, &sizes),
        sizes,
    };
    let in_flight = moves_in_flight(image);
    let mut turns = settings.moves_max.saturating_sub(in_flight);
    let mut blocked = Vec::new();
    for need in needs {
        // A changed move does not count against the limit: it is in flight already.
        let takes_turn = need.now.adding.is_empty();
        if takes_turn && turns == 0 {
            plan.waiting += 1;
            continue;
        }
        match search.replacement(need) {
            Ok(replicas) => {
                turns -= usize::from(takes_turn);
                plan.begin.push(ReplicaTarget {
                    topic: need.topic.name.clone(),
                    topic_id: need.topic.id,
                    partition: need.partition,
                    replicas,
                    reason: need.reason,
                });
            }
            Err(no_place) => {
                plan.waiting += 1;
                blocked.push(no_place);
            }
        }
    }
    if plan.begin.is_empty() && in_flight == 0 {
        let (need, them) = match blocked.len() {
            1 => ("1 partition has to move".to_owned(), "it"),
            many => (format!("{many} partitions have to move"), "them"),
        };
        plan.paused = blocked.into_iter().max().map(|worst| match worst {
            NoPlace::Nodes => {
                let reason = format!("{need}, and every broker that is up holds {them} already");
                match drain::obstacle(image) {
                    Some(obstacle) => format!("{reason}; {obstacle}"),
                    None => reason,
                }
            }
            NoPlace::Memory => format!(
                "{need}, and the brokers that could take {them} lack the memory for more replicas"
            ),
            NoPlace::Reports => {
                format!("{need}, and a broker that could take {them} has not reported its disk yet")
            }
            NoPlace::Disks => format!(
                "{need}, and the disks of the brokers that could take {them} are too full \
                 (heal.disk.max.percent = {}, or storage.min.free.bytes)",
                settings.disk_percent_max
            ),
        });
    }
}

impl Search<'_> {
    /// The partition's replicas after replacing those on nodes to leave and adding the missing ones; fewer if
    /// there are not enough other nodes.
    fn replacement(&mut self, need: &Need<'_>) -> Result<Vec<NodeId>, NoPlace> {
        let size = self
            .sizes
            .of_partition(need.topic, need.partition, need.now);
        let mut replicas = need.target.clone();
        let mut no_place = NoPlace::Nodes;
        let mut found = 0;
        for position in 0..need.target.len() + need.missing {
            let replaces = need.target.get(position);
            if replaces.is_some_and(|node| !need.leaving.contains(node)) {
                continue;
            }
            // A replica that will leave does not count for its rack.
            let others: Vec<NodeId> = replicas
                .iter()
                .copied()
                .filter(|node| !need.leaving.contains(node))
                .collect();
            let Some(node) = self
                .still_held(need, &others)
                .or_else(|| self.other_node(need, &others, size, &mut no_place))
            else {
                break;
            };
            match replicas.get_mut(position) {
                Some(replaced) => *replaced = node,
                None => replicas.push(node),
            }
            found += 1;
            self.spread.take(node);
            if position == 0 {
                self.spread.take_lead(node);
            }
            if !need.now.replicas.contains(&node) {
                self.coming.add(node, size);
            }
        }
        if found > 0 {
            Ok(replicas)
        } else {
            Err(no_place)
        }
    }

    /// A node that a move under way would remove and that is in sync: it can simply stay.
    fn still_held(&self, need: &Need<'_>, others: &[NodeId]) -> Option<NodeId> {
        need.now.removing.iter().copied().find(|node| {
            !others.contains(node) && need.now.isr.contains(node) && can_hold(self.image, *node)
        })
    }

    fn other_node(
        &self,
        need: &Need<'_>,
        others: &[NodeId],
        size: u64,
        no_place: &mut NoPlace,
    ) -> Option<NodeId> {
        let fits = |node: NodeId| {
            need.now.replicas.contains(&node)
                || is_internal(need.topic.name.as_str())
                || can_take_over(self.image, node)
        };
        let found = self.spread.choose(others, |node| {
            let is_held = need.now.replicas.contains(&node);
            let more = if is_held { 0 } else { size };
            let percent_max = self.settings.disk_percent_max;
            fits(node) && self.coming.leaves_space(node, more, percent_max)
        });
        if found.is_none() && self.spread.choose(others, |_| true).is_some() {
            let is_unknown = |node: NodeId| {
                let load = self.loads.get(&node);
                load.is_none_or(|load| load.disk_total_bytes == 0)
            };
            *no_place = if self.spread.choose(others, fits).is_none() {
                NoPlace::Memory
            } else if self.spread.choose(others, is_unknown).is_some() {
                NoPlace::Reports
            } else {
                NoPlace::Disks
            };
        }
        found
    }
}
