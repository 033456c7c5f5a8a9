//! The search for moves that balance a cluster.
//!
//! Every step reduces, in this order of priority: the crowding of racks, the sum of the squares of the nodes' replica
//! counts, that of their leader counts, and that of their bytes. So the search ends, and another search finds nothing more
//! to improve.

mod swaps;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use highwater_protocol::ids::{NodeId, PartitionId};

use crate::cluster_image::{ClusterImage, TopicImage};
use crate::failure_domains::FailureDomains;
use crate::leader_spread::{LeaderCounts, even_out, path_to};
use crate::node_loads::NodeLoads;
use crate::reassignment::partitions_of;
use crate::replica_sizes::{Coming, ReplicaSizes};

/// All nodes and partitions, as indices. A node is `open` if its broker is active and not being drained. Only
/// partitions whose replicas are all on open nodes can change.
pub(crate) struct Board<'a> {
    topics: Vec<&'a TopicImage>,
    nodes: Vec<Node>,
    partitions: Vec<Partition>,
    /// For each node, its partitions that can change, by topic.
    held: Vec<BTreeMap<usize, BTreeSet<usize>>>,
    /// For each topic, the number of its replicas on each node.
    of_topic: Vec<Vec<u32>>,
    /// Pairs (from, to) of nodes between which no partition can move, as a search has found.
    closed: Vec<bool>,
    /// For each pair of nodes, the partition at which the next search starts. Those before it have moved already or
    /// could not, so they are tried last.
    searched: Vec<usize>,
    /// Number of swaps that have evened out bytes.
    swaps: usize,
}

/// Once a partition is found that can move, the search examines at most this many for one that also suits the leader
/// counts.
const PREFERENCE_SEARCH_MAX: usize = 64;

struct Node {
    id: NodeId,
    domain: usize,
    open: bool,
    replicas: u64,
    leaders: u64,
    bytes: u64,
    /// Size of its disk in bytes; `None` if the sizes of its replicas are not known.
    capacity: Option<u64>,
    /// Bytes that its disk may still take.
    room: u64,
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
                Node {
                    id,
                    domain: domains.domain(id).unwrap_or_default(),
                    open: broker.takes_replicas(),
                    replicas: 0,
                    leaders: 0,
                    // Known sizes are added up below, because a report may be older than the last move.
                    bytes: if capacity.is_some() {
                        0
                    } else {
                        load.log_bytes.saturating_add(coming)
                    },
                    capacity,
                    room: load
                        .room(disk_percent_max)
                        .saturating_sub(coming)
                        .min(load.room_until_relief.unwrap_or(u64::MAX)),
                }
            })
            .collect();
        let mut board = Self {
            topics: image.topics().map(AsRef::as_ref).collect(),
            held: vec![BTreeMap::new(); nodes.len()],
            of_topic: vec![vec![0; nodes.len()]; image.topics().len()],
            closed: vec![false; nodes.len() * nodes.len()],
            searched: vec![0; nodes.len() * nodes.len()],
            swaps: 0,
            partitions: Vec::new(),
            nodes,
        };
        let mut topic = 0;
        for (owner, partition, now) in partitions_of(image) {
            while board.topics[topic].id != owner.id {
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
                    holder.replicas += 1;
                    holder.leaders += u64::from(position == 0);
                    if holder.capacity.is_some() {
                        holder.bytes = holder.bytes.saturating_add(size);
                    }
                    board.of_topic[topic][node] += 1;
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
            self.hold(*node, partition.topic, index);
        }
        self.partitions.push(partition);
    }

    fn hold(&mut self, node: usize, topic: usize, partition: usize) {
        self.held[node].entry(topic).or_default().insert(partition);
    }

    /// Moves replicas and leaderships until no move is an improvement.
    pub(crate) fn balance(&mut self) {
        self.uncrowd_racks();
        loop {
            self.even_replicas();
            self.even_leaders();
            if !self.trade_leaders() && !self.even_bytes() {
                break;
            }
        }
        debug_assert!(self.closed_ways_are_closed());
    }

    /// Checks that no partition can move between nodes that are marked as closed.
    fn closed_ways_are_closed(&self) -> bool {
        let nodes = self.nodes.len();
        let goes = |from: usize, to: usize| {
            let mut held = self.held[from].values().flatten();
            held.any(|partition| self.can_go(*partition, from, to))
        };
        (0..nodes * nodes).all(|way| !self.closed[way] || !goes(way / nodes, way % nodes))
    }

    /// The partitions whose replicas, or their order, have changed.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Change<'a>> + '_ {
        let ids = |nodes: &[usize]| nodes.iter().map(|node| self.nodes[*node].id).collect();
        self.partitions
            .iter()
            .filter(|partition| partition.replicas != partition.before)
            .map(move |partition| Change {
                topic: self.topics[partition.topic],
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
    fn has_room(&self, node: usize, size: u64) -> bool {
        let room = self.nodes[node].room;
        room > 0 && room >= size
    }

    /// Whether the node can take a replica of the partition, regardless of racks.
    fn can_take(&self, partition: usize, to: usize) -> bool {
        let held = &self.partitions[partition];
        self.nodes[to].open
            && !held.replicas.contains(&to)
            && (held.before.contains(&to) || self.has_room(to, held.size))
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
            self.nodes[to].room = self.nodes[to].room.saturating_sub(size);
        }
        if !moved.before.contains(&from) {
            self.nodes[from].room = self.nodes[from].room.saturating_add(size);
            for other in 0..self.nodes.len() {
                self.set_closed(other, from, false);
            }
        }
        let led = u64::from(position == 0);
        let giver = &mut self.nodes[from];
        giver.replicas -= 1;
        giver.leaders -= led;
        giver.bytes = giver.bytes.saturating_sub(size);
        let taker = &mut self.nodes[to];
        taker.replicas += 1;
        taker.leaders += led;
        taker.bytes = taker.bytes.saturating_add(size);
        self.of_topic[topic][from] -= 1;
        self.of_topic[topic][to] += 1;
        if let Some(held) = self.held[from].get_mut(&topic) {
            held.remove(&partition);
            if held.is_empty() {
                self.held[from].remove(&topic);
            }
        }
        self.hold(to, topic, partition);
        self.reopen(partition);
    }

    /// Reopens the pairs of nodes between which this partition can move now. For all other partitions nothing has
    /// changed.
    fn reopen(&mut self, partition: usize) {
        for from in self.partitions[partition].replicas.clone() {
            for to in 0..self.nodes.len() {
                if self.is_closed(from, to) && self.can_go(partition, from, to) {
                    self.set_closed(from, to, false);
                }
            }
        }
    }

    fn is_closed(&self, from: usize, to: usize) -> bool {
        self.closed[from * self.nodes.len() + to]
    }

    fn set_closed(&mut self, from: usize, to: usize, closed: bool) {
        let nodes = self.nodes.len();
        self.closed[from * nodes + to] = closed;
    }

    /// Chooses the partition to move from one node to the other. The topic that is spread most unevenly between the two
    /// comes first. If `from` has more leaderships than `to`, a partition that it leads is preferred, otherwise one
    /// that it follows.
    fn find(&mut self, from: usize, to: usize) -> Option<usize> {
        if from == to || !self.nodes[to].open || self.is_closed(from, to) {
            return None;
        }
        let with_lead = self.nodes[from].leaders > self.nodes[to].leaders;
        let excess = |topic: usize| {
            let held = &self.of_topic[topic];
            i64::from(held[from]) - i64::from(held[to])
        };
        let mut last = None;
        // Do not sort: nearly always, the first topic has a partition that can move.
        while let Some(next) = self.held[from]
            .keys()
            .map(|topic| (excess(*topic), Reverse(*topic)))
            .filter(|next| last.is_none_or(|last| *next < last))
            .max()
        {
            last = Some(next);
            if let Some(partition) = self.find_of_topic(next.1.0, from, to, with_lead) {
                let nodes = self.nodes.len();
                self.searched[from * nodes + to] = partition;
                return Some(partition);
            }
        }
        self.set_closed(from, to, true);
        None
    }

    fn find_of_topic(
        &self,
        topic: usize,
        from: usize,
        to: usize,
        with_lead: bool,
    ) -> Option<usize> {
        let held = self.held[from].get(&topic)?;
        let start = self.searched[from * self.nodes.len() + to];
        let mut fallback = None;
        let mut looked_at = 0;
        for partition in held.range(start..).chain(held.range(..start)).copied() {
            if self.can_go(partition, from, to) {
                if (self.partitions[partition].replicas[0] == from) == with_lead {
                    return Some(partition);
                }
                fallback = fallback.or(Some(partition));
            }
            looked_at += usize::from(fallback.is_some());
            if looked_at > PREFERENCE_SEARCH_MAX {
                break;
            }
        }
        fallback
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
        let load = |node: usize| (self.nodes[node].replicas, self.nodes[node].bytes);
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

    /// Open nodes, those with the most replicas first.
    fn by_load(&self) -> Vec<usize> {
        let mut nodes = self.open_nodes();
        nodes.sort_by_key(|node| {
            let held = &self.nodes[*node];
            (Reverse((held.replicas, held.bytes)), *node)
        });
        nodes
    }

    fn even_replicas(&mut self) {
        let mut failed = BTreeSet::new();
        loop {
            let nodes = self.by_load();
            if self.shift_directly(&nodes) {
                continue;
            }
            // Where racks forbid a direct move, a chain of moves over other nodes may be possible.
            let path = nodes
                .iter()
                .filter(|giver| !failed.contains(*giver))
                .find_map(|giver| self.path(*giver));
            match path {
                None => return,
                Some(path) if self.shift_along(&path) => failed.clear(),
                Some(path) => {
                    failed.insert(path[0]);
                }
            }
        }
    }

    fn shift_directly(&mut self, nodes: &[usize]) -> bool {
        for from in nodes {
            for to in nodes.iter().rev() {
                if self.nodes[*from].replicas < self.nodes[*to].replicas + 2 {
                    break;
                }
                if let Some(partition) = self.find(*from, *to) {
                    self.shift(partition, *from, *to);
                    return true;
                }
            }
        }
        false
    }

    /// The shortest path from a node to one with at least two replicas fewer.
    fn path(&mut self, giver: usize) -> Option<Vec<usize>> {
        let fewer = self.nodes[giver].replicas.checked_sub(2)?;
        let mut before: BTreeMap<usize, usize> = BTreeMap::from([(giver, giver)]);
        let mut queue = VecDeque::from([giver]);
        while let Some(node) = queue.pop_front() {
            if self.nodes[node].replicas <= fewer {
                return Some(path_to(node, &before));
            }
            for next in 0..self.nodes.len() {
                if !before.contains_key(&next) && self.find(node, next).is_some() {
                    before.insert(next, node);
                    queue.push_back(next);
                }
            }
        }
        None
    }

    /// Moves one replica along each step of the path. If a step fails, all are undone: an earlier step can take what a
    /// later one needs.
    fn shift_along(&mut self, path: &[usize]) -> bool {
        let mut done = Vec::new();
        for step in path.windows(2) {
            let [from, to] = [step[0], step[1]];
            let Some(partition) = self.find(from, to) else {
                for (partition, from, to) in done.into_iter().rev() {
                    self.shift(partition, to, from);
                }
                return false;
            };
            self.shift(partition, from, to);
            done.push((partition, from, to));
        }
        true
    }

    /// Changes the order of replicas to even out the leaders.
    fn even_leaders(&mut self) {
        let mut counts: Vec<LeaderCounts> =
            self.nodes.iter().map(|node| [node.leaders; 2]).collect();
        let sets: Vec<Vec<usize>> = self
            .partitions
            .iter()
            .map(|partition| partition.replicas.clone())
            .collect();
        let mut firsts: Vec<usize> = sets.iter().map(|set| set[0]).collect();
        even_out(&mut counts, &sets, &mut firsts);
        for (node, count) in self.nodes.iter_mut().zip(counts) {
            node.leaders = count[0];
        }
        for (partition, first) in self.partitions.iter_mut().zip(firsts) {
            if let Some(position) = partition.replicas.iter().position(|node| *node == first) {
                partition.replicas[..=position].rotate_right(1);
            }
        }
    }

    /// For leaders that no order of replicas evens out: nodes with too many leaderships hand over partitions that they
    /// lead, if necessary in exchange for partitions that they then follow.
    fn trade_leaders(&mut self) -> bool {
        let mut traded = false;
        while let Some(trade) = self.leader_trade() {
            for (partition, from, to) in trade {
                self.shift(partition, from, to);
            }
            traded = true;
        }
        traded
    }

    fn leader_trade(&self) -> Option<Vec<(usize, usize, usize)>> {
        let mut nodes = self.open_nodes();
        nodes.sort_by_key(|node| (Reverse(self.nodes[*node].leaders), *node));
        for from in &nodes {
            for to in nodes.iter().rev() {
                if self.nodes[*from].leaders < self.nodes[*to].leaders + 2 {
                    break;
                }
                let goes = |partition: &usize, from: usize, to: usize, is_led: bool| {
                    (self.partitions[*partition].replicas[0] == from) == is_led
                        && self.can_go(*partition, from, to)
                };
                let held = |node: usize| self.held[node].values().flatten().copied();
                let Some(given) = held(*from).find(|one| goes(one, *from, *to, true)) else {
                    continue;
                };
                if self.nodes[*from].replicas > self.nodes[*to].replicas {
                    return Some(vec![(given, *from, *to)]);
                }
                if let Some(taken) = held(*to).find(|one| goes(one, *to, *from, false)) {
                    return Some(vec![(given, *from, *to), (taken, *to, *from)]);
                }
            }
        }
        None
    }
}
