//! Moves replicas off disks that are filling.
//!
//! A disk above the threshold gives replicas away until it is [`MARGIN_PERCENT`] below it. A disk takes a replica only if it
//! then is still below the threshold, and by that margin emptier than the giver was. So no replica goes back and forth, and
//! nothing moves while all disks fill together.
//!
//! A report may be older than the last move. It lists the replicas that it has measured, so the difference to the metadata
//! shows which bytes are still to come, and which are about to be freed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::{NodeId, PartitionId, TopicId};
use highwater_protocol::messages::MoveReason;

use crate::controller::replica_capacity::has_capacity;
use crate::metadata::image::{BrokerImage, ClusterImage, PartitionImage, TopicImage};
use crate::placement::failure_domains::FailureDomains;
use crate::placement::healing::HealingSettings;
use crate::placement::node_loads::NodeLoads;
use crate::placement::reassignment::{ReplicaTarget, moves_in_flight, partitions_of};
use crate::placement::replica_sizes::ReplicaSizes;

/// The distance between the two thresholds, in percent of a disk.
pub const MARGIN_PERCENT: u32 = 5;

/// Levels of disks are in millionths.
const WHOLE: u64 = 1_000_000;
const PERCENT: u64 = WHOLE / 100;
const MARGIN: u64 = MARGIN_PERCENT as u64 * PERCENT;

/// The steps to take now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReliefPlan {
    /// Moves to begin.
    pub begin: Vec<ReplicaTarget>,
    /// Brokers whose disks stay above the threshold, because no other disk can take any of their replicas.
    pub stuck: BTreeSet<NodeId>,
}

/// A file system, which several brokers may share.
#[derive(Debug, Default)]
struct Disk {
    nodes: Vec<NodeId>,
    /// The bytes that it can hold before a broker refuses writes; at least 1.
    capacity: u64,
    /// The bytes that it holds, without those that can be evicted.
    used: u64,
    /// The bytes that its replicas have yet to copy.
    coming: u64,
    /// The bytes that moves will free. No replica may count on that space, because a move needs both copies until it ends.
    leaving: u64,
}

impl Disk {
    fn level_of(&self, bytes: u64) -> u64 {
        let level = u128::from(bytes) * u128::from(WHOLE) / u128::from(self.capacity);
        u64::try_from(level).unwrap_or(u64::MAX)
    }

    fn bytes_at(&self, level: u64) -> u64 {
        // Cannot truncate: at most `capacity`.
        (u128::from(self.capacity) * u128::from(level.min(WHOLE)) / u128::from(WHOLE)) as u64
    }

    fn staying(&self) -> u64 {
        self.used.saturating_sub(self.leaving)
    }

    /// Its level when the moves away from it have ended.
    fn level(&self) -> u64 {
        self.level_of(self.staying())
    }

    fn peak(&self) -> u64 {
        self.used.saturating_add(self.coming)
    }

    fn space_until(&self, level: u64) -> u64 {
        self.bytes_at(level).saturating_sub(self.peak())
    }
}

/// A replica that may move.
#[derive(Clone, Copy)]
struct Replica<'a> {
    topic: &'a TopicImage,
    index: PartitionId,
    partition: &'a PartitionImage,
    node: NodeId,
    freed_bytes: u64,
    copied_bytes: u64,
}

/// The disks of the brokers that have reported them.
#[derive(Debug)]
pub struct Disks<'a> {
    image: &'a ClusterImage,
    loads: &'a NodeLoads,
    threshold: u64,
    sizes: ReplicaSizes,
    domains: FailureDomains,
    disks: Vec<Disk>,
    /// For each broker, the position of its disk in `disks`.
    positions: BTreeMap<NodeId, usize>,
}

/// Whether any disk may be fuller than `percent`. Unlike [`Disks::of`], this does not look at the partitions.
pub(crate) fn may_be_filling(loads: &NodeLoads, percent: u32) -> bool {
    let threshold = u64::from(percent) * PERCENT;
    measured(loads).iter().any(|disk| disk.level() > threshold)
}

/// The file systems as they were reported. None if there is only one, on which no move frees anything.
fn measured(loads: &NodeLoads) -> Vec<Disk> {
    let mut named: BTreeMap<&str, (Disk, u64)> = BTreeMap::new();
    for (node, load) in loads {
        let Some(report) = &load.disk else { continue };
        let (disk, evictable) = named.entry(report.file_system.as_str()).or_default();
        let capacity = report.total_bytes.saturating_sub(report.free_bytes_min);
        if disk.nodes.is_empty() || capacity < disk.capacity {
            disk.capacity = capacity.max(1);
        }
        disk.nodes.push(*node);
        disk.used = disk
            .used
            .max(report.total_bytes.saturating_sub(report.free_bytes));
        *evictable = evictable.saturating_add(report.evictable_bytes);
    }
    if named.len() < 2 {
        return Vec::new();
    }
    let disks = named.into_values().map(|(disk, evictable)| Disk {
        used: disk.used.saturating_sub(evictable),
        ..disk
    });
    disks.collect()
}

impl<'a> Disks<'a> {
    /// The disks, with a threshold of `percent`.
    #[must_use]
    pub fn of(image: &'a ClusterImage, loads: &'a NodeLoads, percent: u32) -> Self {
        let disks = measured(loads);
        let mut positions = BTreeMap::new();
        for (at, disk) in disks.iter().enumerate() {
            positions.extend(disk.nodes.iter().map(|node| (*node, at)));
        }
        let mut all = Self {
            image,
            loads,
            threshold: u64::from(percent) * PERCENT,
            sizes: ReplicaSizes::of(image, loads),
            domains: FailureDomains::of(image),
            disks,
            positions,
        };
        all.count_moves();
        all
    }

    /// Compares the reports with the metadata.
    fn count_moves(&mut self) {
        let (image, loads) = (self.image, self.loads);
        let mut listed: BTreeMap<(TopicId, PartitionId, NodeId), u64> = BTreeMap::new();
        for (node, load) in loads {
            for one in load.disk.iter().flat_map(|report| &report.replicas) {
                listed.insert((one.topic_id, one.partition, *node), one.bytes);
            }
        }
        for (topic, index, partition) in partitions_of(image) {
            let size = self.sizes.of_partition(topic, index, partition);
            for node in &partition.replicas {
                if partition.removing.contains(node) && self.can_end(partition) {
                    continue;
                }
                let settled = loads
                    .get(node)
                    .filter(|load| !load.arrivals.contains(&(topic.id, index)));
                let unlisted = || Some(settled?.disk.as_ref()?.other_replica_bytes);
                let has = listed.remove(&(topic.id, index, *node)).or_else(unlisted);
                if let Some(disk) = self.disk_mut(*node) {
                    disk.coming = disk
                        .coming
                        .saturating_add(size.saturating_sub(has.unwrap_or(0)));
                }
            }
        }
        for ((_, _, node), bytes) in listed {
            if let Some(disk) = self.disk_mut(node) {
                disk.leaving = disk.leaving.saturating_add(bytes);
            }
        }
    }

    fn disk(&self, node: NodeId) -> Option<&Disk> {
        self.disks.get(*self.positions.get(&node)?)
    }

    fn disk_mut(&mut self, node: NodeId) -> Option<&mut Disk> {
        self.disks.get_mut(*self.positions.get(&node)?)
    }

    fn takes_replicas(&self, node: NodeId) -> bool {
        self.image
            .broker(node)
            .is_some_and(BrokerImage::takes_replicas)
    }

    /// Whether the new replicas of a move can catch up: their brokers are active, and not full.
    pub(crate) fn can_end(&self, partition: &PartitionImage) -> bool {
        partition.adding.iter().all(|node| {
            let has_capacity = self
                .disk(*node)
                .is_none_or(|disk| disk.used < disk.capacity);
            partition.isr.contains(node) || (has_capacity && self.takes_replicas(*node))
        })
    }

    /// Whether a partition is moving in a way that [`Self::plan_relief`] may have planned.
    pub(crate) fn is_relief(&self, partition: &PartitionImage) -> bool {
        let ([from], [_]) = (&partition.removing[..], &partition.adding[..]) else {
            return false;
        };
        let is_above = |disk: &Disk| disk.level_of(disk.used) > self.threshold;
        self.takes_replicas(*from) && self.disk(*from).is_some_and(is_above)
    }

    /// The bytes that a broker can take until its disk reaches the threshold, if that is known.
    pub(crate) fn space(&self, node: NodeId) -> Option<u64> {
        Some(self.disk(node)?.space_until(self.threshold))
    }

    /// The brokers whose disks will be above the threshold even when the moves under way have ended.
    #[must_use]
    pub fn filling(&self) -> BTreeSet<NodeId> {
        let above = self
            .disks
            .iter()
            .filter(|disk| disk.level() > self.threshold);
        above.flat_map(|disk| &disk.nodes).copied().collect()
    }

    /// Plans moves off the disks of these brokers, the fullest disk first, at the pace of healing.
    #[must_use]
    pub fn plan_relief(
        mut self,
        filling: &BTreeSet<NodeId>,
        settings: &HealingSettings,
    ) -> ReliefPlan {
        let turns = settings
            .moves_max
            .saturating_sub(moves_in_flight(self.image));
        let goal = self.threshold.saturating_sub(MARGIN);
        let mut givers: Vec<usize> = (0..self.disks.len()).collect();
        givers.retain(|at| {
            self.disks[*at]
                .nodes
                .iter()
                .any(|node| filling.contains(node))
        });
        let mut plan = ReliefPlan::default();
        while let Some(at) = givers
            .iter()
            .copied()
            .max_by_key(|at| self.disks[*at].level())
        {
            let giver = &self.disks[at];
            let excess = giver.staying().saturating_sub(giver.bytes_at(goal));
            if excess == 0 {
                break;
            }
            let best = self.best_move(giver, excess, &plan, settings.disk_percent_max);
            if best.is_none() && giver.leaving == 0 {
                plan.stuck.extend(giver.nodes.iter().copied());
            }
            match best.filter(|_| plan.begin.len() < turns) {
                Some((replica, to)) => plan.begin.push(self.shift(replica, to)),
                None => givers.retain(|other| *other != at),
            }
        }
        plan
    }

    /// The smallest replica that frees `excess` bytes, or else the largest; and the emptiest broker that can take it.
    fn best_move(
        &self,
        giver: &Disk,
        excess: u64,
        plan: &ReliefPlan,
        disk_percent_max: u32,
    ) -> Option<(Replica<'a>, NodeId)> {
        let level_max = giver.level().saturating_sub(MARGIN).min(self.threshold);
        let mut takers: Vec<(u64, NodeId, u64)> = Vec::new();
        for (node, load) in self.loads {
            let Some(disk) = self.disk(*node) else {
                continue;
            };
            let allowed = load.space(disk_percent_max).saturating_sub(disk.coming);
            // The giver's own disk has no space below its own level.
            let space = disk.space_until(level_max).min(allowed);
            if space > 0 && self.takes_replicas(*node) && has_capacity(self.image, *node) {
                takers.push((disk.level_of(disk.peak()), *node, space));
            }
        }
        if takers.is_empty() {
            return None;
        }
        takers.sort_unstable();
        let planned: BTreeSet<(TopicId, PartitionId)> = plan
            .begin
            .iter()
            .map(|one| (one.topic_id, one.partition))
            .collect();
        let mut replicas: Vec<Replica<'a>> = giver
            .nodes
            .iter()
            .flat_map(|node| self.movable(*node))
            .collect();
        replicas.retain(|one| !planned.contains(&(one.topic.id, one.index)));
        replicas.sort_by_key(|one| (Reverse(one.freed_bytes.min(excess)), one.copied_bytes));
        replicas.into_iter().find_map(|replica| {
            let (_, to, _) = takers.iter().find(|(_, to, space)| {
                *space >= replica.copied_bytes && self.can_go(replica, *to)
            })?;
            Some((replica, *to))
        })
    }

    /// The reported replicas of a broker, except those of partitions that move, or that healing may have to move.
    fn movable(&self, node: NodeId) -> Vec<Replica<'a>> {
        let image = self.image;
        let report = self.loads.get(&node).and_then(|load| load.disk.as_ref());
        let listed = report.into_iter().flat_map(|report| &report.replicas);
        let movable = listed.filter_map(|one| {
            let topic: &'a TopicImage = image.topic_by_id(one.topic_id)?.as_ref();
            let partition = topic.partition(one.partition)?;
            let may_move = one.bytes > 0
                && partition.leader.is_some()
                && !partition.is_moving()
                && partition.replicas.contains(&node)
                && partition
                    .replicas
                    .iter()
                    .all(|holder| self.takes_replicas(*holder));
            may_move.then(|| Replica {
                topic,
                index: one.partition,
                partition,
                node,
                freed_bytes: one.bytes,
                copied_bytes: self.sizes.of_partition(topic, one.partition, partition),
            })
        });
        movable.collect()
    }

    /// Whether the replica can move to a broker without crowding racks more than before.
    fn can_go(&self, replica: Replica<'_>, to: NodeId) -> bool {
        let holders = &replica.partition.replicas;
        let domains = self
            .domains
            .domain(replica.node)
            .zip(self.domains.domain(to));
        let inside = |domain: usize| self.domains.inside(domain, holders);
        !holders.contains(&to)
            && domains.is_some_and(|(old, new)| old == new || inside(new) < inside(old))
    }

    fn shift(&mut self, replica: Replica<'_>, to: NodeId) -> ReplicaTarget {
        if let Some(giver) = self.disk_mut(replica.node) {
            giver.leaving = giver.leaving.saturating_add(replica.freed_bytes);
        }
        if let Some(taker) = self.disk_mut(to) {
            taker.coming = taker.coming.saturating_add(replica.copied_bytes);
        }
        let replace = |node: &NodeId| if *node == replica.node { to } else { *node };
        ReplicaTarget {
            topic: replica.topic.name.clone(),
            topic_id: replica.topic.id,
            partition: replica.index,
            replicas: replica.partition.replicas.iter().map(replace).collect(),
            reason: MoveReason::Balance,
        }
    }
}
