//! The search for moves that balance a cluster.
//!
//! The rule is that of [`crate::placement`]: racks come first, then the shares of each topic, and then the totals. Every step
//! reduces one of these measures, and raises none before it:
//!
//! 1. the crowding of racks;
//! 2. the sum of the squares of the nodes' replica counts in each topic, and then that of their totals;
//! 3. the same two sums for preferred leaders;
//! 4. the sum of the squares of the nodes' bytes.
//!
//! So the search ends, and another search finds nothing more to improve.

mod chains;
mod swaps;
mod trades;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use highwater_protocol::ids::{NodeId, PartitionId};
use highwater_protocol::limits::REPLICAS_PER_BROKER_MAX;

use crate::metadata::image::{ClusterImage, TopicImage};
use crate::placement::failure_domains::FailureDomains;
use crate::placement::node_loads::NodeLoads;
use crate::placement::reassignment::partitions_of;
use crate::placement::replica_sizes::{Coming, ReplicaSizes};

/// All nodes and partitions, as indices. A node is `open` if its broker is active and not being drained. Only
/// partitions whose replicas are all on open nodes can change.
pub(crate) struct Board<'a> {
    topics: Vec<Topic<'a>>,
    nodes: Vec<Node>,
    /// The partitions that can change, topic by topic.
    partitions: Vec<Partition>,
    /// For each node, its partitions that can change.
    held: Vec<BTreeSet<usize>>,
    /// Number of swaps that have evened out bytes.
    swaps: usize,
    /// How often the search has examined a partition.
    #[cfg(test)]
    looks: std::cell::Cell<usize>,
}

/// What a node has of a partition, and can pass to another node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Replica,
    Leader,
}

/// A number for each [`Role`].
type Counts = [u32; 2];

struct Topic<'a> {
    image: &'a TopicImage,
    /// Its place in [`Board::partitions`].
    span: Range<usize>,
    /// What each node has of it, including the partitions that cannot change.
    counts: Vec<Counts>,
}

struct Node {
    id: NodeId,
    domain: usize,
    open: bool,
    counts: Counts,
    /// Most replicas that it may hold.
    replicas_max: u32,
    bytes: u64,
    /// Size of its disk in bytes; `None` if the sizes of its replicas are not known.
    capacity: Option<u64>,
    /// Bytes that its disk may still take.
    space: u64,
}

struct Partition {
    topic: usize,
    partition: PartitionId,
    size: u64,
    before: Vec<usize>,
    replicas: Vec<usize>,
}

/// The new replicas of a partition.
pub(crate) struct Change<'a> {
    pub(crate) topic: &'a TopicImage,
    pub(crate) partition: PartitionId,
    pub(crate) from: Vec<NodeId>,
    pub(crate) to: Vec<NodeId>,
}

impl<'a> Board<'a> {
    pub(crate) fn of(image: &'a ClusterImage, loads: &NodeLoads, disk_percent_max: u32) -> Self {
        let domains = FailureDomains::of(image);
        let sizes = ReplicaSizes::of(image, loads);
        let coming = Coming::of(image, loads, &sizes);
        let nodes: Vec<Node> = image
            .brokers()
            .map(|(id, broker)| {
                let load = loads.get(&id).cloned().unwrap_or_default();
                let capacity = load.disk.as_ref().map(|disk| disk.total_bytes.max(1));
                let coming = coming.at(id);
                let in_memory = image.broker_settings().replicas_max(id);
                let in_memory = in_memory.and_then(|most| u32::try_from(most).ok());
                Node {
                    id,
                    domain: domains.domain(id).unwrap_or_default(),
                    open: broker.takes_replicas(),
                    counts: [0; 2],
                    replicas_max: in_memory.unwrap_or(u32::MAX).min(REPLICAS_PER_BROKER_MAX),
                    // Known sizes are added up below, because a report may be older than the last move.
                    bytes: if capacity.is_some() {
                        0
                    } else {
                        load.log_bytes.saturating_add(coming)
                    },
                    capacity,
                    space: load
                        .space(disk_percent_max)
                        .saturating_sub(coming)
                        .min(load.space_until_relief.unwrap_or(u64::MAX)),
                }
            })
            .collect();
        let topics = image.topics().map(|topic| Topic {
            image: topic.as_ref(),
            span: 0..0,
            counts: vec![[0; 2]; nodes.len()],
        });
        let mut board = Self {
            topics: topics.collect(),
            held: vec![BTreeSet::new(); nodes.len()],
            swaps: 0,
            #[cfg(test)]
            looks: std::cell::Cell::new(0),
            partitions: Vec::new(),
            nodes,
        };
        let mut topic = 0;
        for (owner, partition, now) in partitions_of(image) {
            while board.topics[topic].image.id != owner.id {
                topic += 1;
            }
            let size = sizes.of_partition(owner, partition, now);
            let replicas: Vec<Option<usize>> = now
                .target()
                .into_iter()
                .map(|node| board.index(node))
                .collect();
            for (position, node) in replicas.iter().enumerate() {
                if let Some(node) = *node {
                    let holder = &mut board.nodes[node];
                    if holder.capacity.is_some() {
                        holder.bytes = holder.bytes.saturating_add(size);
                    }
                    board.count_in(Role::Replica, topic, node);
                    if position == 0 {
                        board.count_in(Role::Leader, topic, node);
                    }
                }
            }
            let open: Option<Vec<usize>> = replicas
                .into_iter()
                .map(|node| node.filter(|node| board.nodes[*node].open))
                .collect();
            if let Some(replicas) = open
                && now.leader.is_some()
                && !now.is_moving()
            {
                board.add(Partition {
                    topic,
                    partition,
                    size,
                    before: replicas.clone(),
                    replicas,
                });
            }
        }
        board
    }

    fn index(&self, node: NodeId) -> Option<usize> {
        self.nodes.binary_search_by_key(&node, |node| node.id).ok()
    }

    fn add(&mut self, partition: Partition) {
        let index = self.partitions.len();
        for node in &partition.replicas {
            self.held[*node].insert(index);
        }
        let span = &mut self.topics[partition.topic].span;
        *span = index - span.len()..index + 1;
        self.partitions.push(partition);
    }

    fn count_in(&mut self, role: Role, topic: usize, node: usize) {
        self.topics[topic].counts[node][role as usize] += 1;
        self.nodes[node].counts[role as usize] += 1;
    }

    fn recount(&mut self, role: Role, topic: usize, from: usize, to: usize) {
        self.topics[topic].counts[from][role as usize] -= 1;
        self.nodes[from].counts[role as usize] -= 1;
        self.count_in(role, topic, to);
    }

    /// What a node has of one topic, or with `None` of all.
    fn count(&self, role: Role, topic: Option<usize>, node: usize) -> u32 {
        let total = self.nodes[node].counts;
        topic.map_or(total, |topic| self.topics[topic].counts[node])[role as usize]
    }

    /// Whether `from` can pass one to `to` without making these counts less even.
    fn has_more(&self, role: Role, topic: Option<usize>, from: usize, to: usize) -> bool {
        self.count(role, topic, from) > self.count(role, topic, to)
    }

    fn leads(&self, partition: usize, node: usize) -> bool {
        self.partitions[partition].replicas[0] == node
    }

    /// Moves replicas and leaderships until no move is an improvement.
    pub(crate) fn balance(&mut self) {
        self.uncrowd_racks();
        loop {
            self.even(Role::Replica);
            self.even(Role::Leader);
            if !self.trade_leaders() && !self.even_bytes() {
                break;
            }
        }
    }

    /// The partitions whose replicas, or their order, have changed.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Change<'a>> + '_ {
        let ids = |nodes: &[usize]| nodes.iter().map(|node| self.nodes[*node].id).collect();
        self.partitions
            .iter()
            .filter(|partition| partition.replicas != partition.before)
            .map(move |partition| Change {
                topic: self.topics[partition.topic].image,
                partition: partition.partition,
                from: ids(&partition.before),
                to: ids(&partition.replicas),
            })
    }

    fn inside(&self, partition: usize, domain: usize) -> usize {
        self.partitions[partition]
            .replicas
            .iter()
            .filter(|node| self.nodes[**node].domain == domain)
            .count()
    }

    /// A disk that is already too full takes no partition, however small.
    fn has_capacity(&self, node: usize, size: u64) -> bool {
        let space = self.nodes[node].space;
        space > 0 && space >= size
    }

    /// Whether the node can take a replica of the partition, regardless of racks.
    fn can_take(&self, partition: usize, to: usize) -> bool {
        let held = &self.partitions[partition];
        self.nodes[to].open
            && self.count(Role::Replica, None, to) < self.nodes[to].replicas_max
            && !held.replicas.contains(&to)
            && (held.before.contains(&to) || self.has_capacity(to, held.size))
    }

    /// Whether a replica can move from one node to the other without crowding racks more than before.
    fn can_go(&self, partition: usize, from: usize, to: usize) -> bool {
        let [from_domain, to_domain] = [self.nodes[from].domain, self.nodes[to].domain];
        self.can_take(partition, to)
            && (from_domain == to_domain
                || self.inside(partition, to_domain) < self.inside(partition, from_domain))
    }

    /// Replaces `from` with `to` in the partition's replicas.
    fn shift(&mut self, partition: usize, from: usize, to: usize) {
        let moved = &mut self.partitions[partition];
        let Some(position) = moved.replicas.iter().position(|node| *node == from) else {
            return;
        };
        moved.replicas[position] = to;
        let (topic, size) = (moved.topic, moved.size);
        if !moved.before.contains(&to) {
            self.nodes[to].space = self.nodes[to].space.saturating_sub(size);
        }
        if !moved.before.contains(&from) {
            self.nodes[from].space = self.nodes[from].space.saturating_add(size);
        }
        self.nodes[from].bytes = self.nodes[from].bytes.saturating_sub(size);
        self.nodes[to].bytes = self.nodes[to].bytes.saturating_add(size);
        self.recount(Role::Replica, topic, from, to);
        if position == 0 {
            self.recount(Role::Leader, topic, from, to);
        }
        self.held[from].remove(&partition);
        self.held[to].insert(partition);
    }

    /// Whether `from`, which has a replica of the partition, can pass the role to `to`.
    fn can_pass(&self, role: Role, partition: usize, from: usize, to: usize) -> bool {
        #[cfg(test)]
        self.looks.set(self.looks.get() + 1);
        match role {
            Role::Replica => self.can_go(partition, from, to),
            Role::Leader => {
                self.leads(partition, from)
                    && self.partitions[partition].replicas[1..].contains(&to)
            }
        }
    }

    /// Passes the role from one node to the other. Passing it back restores the order of the replicas.
    fn pass(&mut self, role: Role, partition: usize, from: usize, to: usize) {
        if role == Role::Replica {
            self.shift(partition, from, to);
            return;
        }
        let led = &mut self.partitions[partition];
        if let Some(position) = led.replicas.iter().position(|node| *node == to) {
            led.replicas.swap(0, position);
            let topic = led.topic;
            self.recount(Role::Leader, topic, from, to);
        }
    }

    /// Moves replicas out of racks that hold at least two more replicas of a partition than another rack that could
    /// take one.
    fn uncrowd_racks(&mut self) {
        for partition in 0..self.partitions.len() {
            while let Some((from, to)) = self.uncrowding(partition) {
                self.shift(partition, from, to);
            }
        }
    }

    fn uncrowding(&self, partition: usize) -> Option<(usize, usize)> {
        let crowd = |node: usize| self.inside(partition, self.nodes[node].domain);
        let topic = Some(self.partitions[partition].topic);
        let load = |node: usize| self.load(Role::Replica, topic, node);
        let from = self.partitions[partition]
            .replicas
            .iter()
            .copied()
            .max_by_key(|node| (crowd(*node), load(*node), Reverse(*node)))?;
        let to = (0..self.nodes.len())
            .filter(|to| self.can_take(partition, *to))
            .min_by_key(|to| (crowd(*to), load(*to), *to))?;
        (crowd(from) >= crowd(to) + 2).then_some((from, to))
    }

    fn open_nodes(&self) -> Vec<usize> {
        let nodes = 0..self.nodes.len();
        nodes.filter(|node| self.nodes[*node].open).collect()
    }

    /// Of two nodes, the one with the higher load gives, and the other one takes.
    fn load(&self, role: Role, topic: Option<usize>, node: usize) -> (u32, u32, u64) {
        let total = self.count(role, None, node);
        (self.count(role, topic, node), total, self.nodes[node].bytes)
    }

    /// Open nodes, those with the highest load first.
    fn by_load(&self, role: Role, topic: Option<usize>) -> Vec<usize> {
        let mut nodes = self.open_nodes();
        nodes.sort_by_key(|node| (Reverse(self.load(role, topic, *node)), *node));
        nodes
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{TopicId, TopicName};
    use highwater_protocol::metadata_record::MetadataRecord;

    use super::*;
    use crate::controller::test_cluster::{TestCluster, node, nodes};
    use crate::metadata::image::PartitionImage;
    use crate::placement::node_loads::NodeLoad;

    /// The partitions that the search examines, if all replicas are on the first three of five brokers. The disk of the fifth
    /// has no space, so nothing can move between most pairs of brokers.
    fn looks(topics: u32, partitions: u32) -> usize {
        let mut image = TestCluster::of(5).image;
        for number in 1..=topics {
            let id = TopicId::from_bytes(u128::from(number).to_be_bytes());
            let created = MetadataRecord::TopicCreated {
                id,
                name: TopicName::new(format!("t{number}").as_str()).unwrap(),
                partitions,
                replicas: 3,
                isr_min: 1,
                configs: Vec::new(),
            };
            image.apply(&created).unwrap();
            for index in 0..partitions {
                let placed = PartitionImage {
                    leader: Some(node(1)),
                    replicas: nodes(&[1, 2, 3]),
                    isr: nodes(&[1, 2, 3]),
                    partition_epoch: 1,
                    ..PartitionImage::default()
                };
                let record = placed.record(id, PartitionId::new(index));
                image.apply(&record).unwrap();
            }
        }
        let roomy = NodeLoad {
            disk_free_bytes: 1 << 40,
            disk_total_bytes: 1 << 40,
            ..NodeLoad::default()
        };
        let loads: NodeLoads = (1..=4).map(|id| (node(id), roomy.clone())).collect();
        let mut board = Board::of(&image, &loads, 85);
        board.balance();
        let share = topics * partitions / 4;
        let counts: Vec<Counts> = board.nodes.iter().map(|node| node.counts).collect();
        assert_eq!(counts[..4], [[3 * share, share]; 4]);
        board.looks.get()
    }

    #[test]
    fn ten_times_the_topics_or_partitions_cost_at_most_twenty_times_the_search() {
        assert!(looks(4000, 1) <= 20 * looks(400, 1));
        assert!(looks(1, 4000) <= 20 * looks(1, 400));
    }
}
