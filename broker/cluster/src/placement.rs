//! Chooses the brokers for the replicas of a partition.
//!
//! The replicas of a partition are spread over failure domains as evenly as the brokers allow: no rack gets two of them
//! while another rack has none and could take one. Within that rule, every broker gets its share, first of the topic
//! and then of all partitions. Between equal brokers, the one with fewer bytes is chosen.
//!
//! A placement outlasts the restart during which it is made. So a broker that is away gets replicas of new partitions where
//! they would otherwise have fewer replicas, or fewer racks.
//!
//! Such a replica is neither in sync nor eligible until it has caught up. If fewer than `min.insync.replicas` would be active, the
//! racks are crowded instead. If that does not help, and most replicas of a partition would be away, the request gets `Busy`,
//! which clients retry.

pub mod balance;
pub(crate) mod balance_board;
pub mod disk_relief;
pub(crate) mod drain;
pub(crate) mod failure_domains;
pub mod healing;
pub(crate) mod leader_spread;
pub mod node_loads;
pub(crate) mod outage;
pub mod reassignment;
pub(crate) mod replica_sizes;
pub(crate) mod surplus;

use std::collections::BTreeMap;

use highwater_protocol::ids::NodeId;
use highwater_protocol::limits::{PARTITIONS_PER_TOPIC_MAX, REPLICAS_PER_BROKER_MAX};

use self::failure_domains::FailureDomains;
use self::leader_spread::{LeaderCounts, even_out};
use self::node_loads::NodeLoads;
use crate::metadata::image::{BrokerImage, ClusterImage};

/// The brokers that may take new replicas: active, and not being drained.
#[must_use]
pub fn candidates(image: &ClusterImage) -> Vec<NodeId> {
    image
        .brokers()
        .filter(|(_, broker)| broker.takes_replicas())
        .map(|(id, _)| id)
        .collect()
}

/// The [`candidates`], and the brokers that will be candidates again when they return.
#[must_use]
pub fn lasting_brokers(image: &ClusterImage) -> Vec<NodeId> {
    let lasting = image.brokers().filter(|(_, broker)| broker.is_lasting());
    lasting.map(|(id, _)| id).collect()
}

/// Those of `nodes` that are active, in their order.
pub(crate) fn active_among(image: &ClusterImage, nodes: &[NodeId]) -> Vec<NodeId> {
    let is_active = |node: &NodeId| image.broker(*node).is_some_and(BrokerImage::is_active);
    nodes.iter().copied().filter(is_active).collect()
}

/// Places new partitions on the [`lasting_brokers`]. Racks are crowded only if the partitions could not take writes otherwise,
/// because fewer than `isr_min` of their replicas would be active.
pub(crate) fn place_new(
    image: &ClusterImage,
    count: usize,
    replicas: u16,
    isr_min: u16,
) -> Option<Vec<Vec<NodeId>>> {
    let loads = NodeLoads::new();
    let placed = place(image, &loads, &lasting_brokers(image), count, replicas)?;
    let takes_writes = |set: &Vec<NodeId>| active_among(image, set).len() >= usize::from(isr_min);
    if placed.iter().all(takes_writes) {
        return Some(placed);
    }
    place(image, &loads, &candidates(image), count, replicas).or(Some(placed))
}

/// Places the replicas of `count` new partitions of one topic on `candidates`, the preferred leader first.
///
/// Leaders are spread like replicas, and so are the replicas that take over when a leader fails. Candidates that are
/// not in the cluster are ignored. `loads` only decides between equal brokers, and may be empty. Returns `None` if
/// `replicas` is 0 or exceeds the number of candidates.
#[must_use]
pub fn place(
    image: &ClusterImage,
    loads: &NodeLoads,
    candidates: &[NodeId],
    count: usize,
    replicas: u16,
) -> Option<Vec<Vec<NodeId>>> {
    let mut spread = Spread::of(image, loads, candidates);
    let replicas = usize::from(replicas);
    if replicas == 0 || replicas > spread.holdings.len() {
        return None;
    }
    let mut sets = Vec::with_capacity(count);
    for _ in 0..count {
        let mut set = Vec::with_capacity(replicas);
        for _ in 0..replicas {
            let node = spread.choose(&set, |_| true)?;
            spread.take_of_topic(node, &set);
            set.push(node);
        }
        let first = spread.choose_leader(&set)?;
        spread.take_lead_of_topic(first, &set);
        sets.push((first, set));
    }
    Some(spread.order(sets))
}

/// Places new partitions on the brokers whose disks are not `filling`.
///
/// Returns `None` if they are to be placed as usual: no disk is filling, or most are, so that a few brokers would get all the load;
/// the other brokers cannot hold the replicas; or racks would be more crowded.
#[must_use]
pub fn place_beside_filling(
    image: &ClusterImage,
    filling: &[NodeId],
    count: usize,
    replicas: u16,
) -> Option<Vec<Vec<NodeId>>> {
    let all = candidates(image);
    let mut others = all.clone();
    others.retain(|node| !filling.contains(node));
    let avoided = all.len() - others.len();
    if avoided == 0 || avoided > others.len() || count > PARTITIONS_PER_TOPIC_MAX as usize {
        return None;
    }
    let (loads, domains) = (NodeLoads::new(), FailureDomains::of(image));
    let crowding = |set: &[NodeId]| -> usize {
        let used = set.iter().filter_map(|node| domains.domain(*node));
        used.map(|domain| domains.inside(domain, set)).sum()
    };
    let usual = place(image, &loads, &lasting_brokers(image), 1, replicas)?.pop()?;
    let placed = place(image, &loads, &others, count, replicas)?;
    let is_spread = placed.iter().all(|set| crowding(set) <= crowding(&usual));
    let fits = others.iter().all(|node| {
        let new = placed.iter().filter(|set| set.contains(node)).count();
        image.held_by(*node).replicas as usize + new <= REPLICAS_PER_BROKER_MAX as usize
    });
    (is_spread && fits).then_some(placed)
}

/// The replicas and leaderships of each candidate, including those that a plan has given it so far.
#[derive(Debug, Clone)]
pub(crate) struct Spread {
    domains: FailureDomains,
    holdings: BTreeMap<NodeId, Holding>,
    /// The totals of the candidates in each domain, by the number of the domain.
    in_domain: Vec<DomainHolding>,
    /// For each pair of candidates, how many partitions of the topic that is being placed have replicas on both.
    together: Vec<u32>,
    /// For each pair of candidates, how many of these partitions the first one leads and the second one follows.
    led_beside: Vec<u32>,
}

/// The replicas and leaderships of a node: all, and those of the topic that is being placed.
#[derive(Debug, Clone, Copy, Default)]
struct Holding {
    /// Position among the candidates, in the order of their ids.
    rank: usize,
    domain: usize,
    is_away: bool,
    replicas: u64,
    topic_replicas: u64,
    leaders: u64,
    topic_leaders: u64,
    bytes: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct DomainHolding {
    nodes: u64,
    replicas: u64,
    topic_replicas: u64,
}

impl DomainHolding {
    /// Average number of replicas per node, in units of 2^-20.
    fn per_node(&self, replicas: u64) -> u64 {
        (replicas << 20) / self.nodes.max(1)
    }
}

impl Spread {
    /// The holdings of the candidates after all moves under way.
    pub(crate) fn of(image: &ClusterImage, loads: &NodeLoads, candidates: &[NodeId]) -> Self {
        let domains = FailureDomains::of(image);
        let mut in_domain = vec![DomainHolding::default(); domains.count()];
        let mut holdings = BTreeMap::new();
        for node in candidates {
            let Some(domain) = domains.domain(*node) else {
                continue;
            };
            let held = image.held_by(*node);
            let holding = Holding {
                domain,
                is_away: !image.broker(*node).is_some_and(BrokerImage::is_active),
                replicas: held.staying,
                leaders: held.preferred,
                bytes: loads.get(node).map_or(0, |load| load.log_bytes),
                ..Holding::default()
            };
            if holdings.insert(*node, holding).is_none() {
                in_domain[domain].nodes += 1;
                in_domain[domain].replicas += held.staying;
            }
        }
        for (rank, holding) in holdings.values_mut().enumerate() {
            holding.rank = rank;
        }
        Self {
            domains,
            together: vec![0; holdings.len() * holdings.len()],
            led_beside: vec![0; holdings.len() * holdings.len()],
            holdings,
            in_domain,
        }
    }

    /// Chooses the candidate for another replica of a partition, among those that `fits` accepts. `others` are the
    /// partition's replicas so far.
    pub(crate) fn choose(
        &self,
        others: &[NodeId],
        fits: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        self.holdings
            .iter()
            .filter(|(node, _)| !others.contains(node) && fits(**node))
            .min_by_key(|(node, holding)| {
                let domain = &self.in_domain[holding.domain];
                (
                    self.domains.inside(holding.domain, others),
                    holding.is_away,
                    domain.per_node(domain.topic_replicas),
                    domain.per_node(domain.replicas),
                    (holding.topic_replicas, holding.replicas),
                    // The first replica is the likely leader, so it goes to a node that leads few partitions, and the
                    // others go to nodes that lead many.
                    if others.is_empty() {
                        holding.leaders
                    } else {
                        u64::MAX - holding.leaders
                    },
                    // Avoid placing replicas on the same nodes together every time, so that many nodes share the load
                    // of one that fails.
                    self.pairs(&self.together, holding, others),
                    holding.bytes,
                    **node,
                )
            })
            .map(|(node, _)| *node)
    }

    fn choose_leader(&self, set: &[NodeId]) -> Option<NodeId> {
        set.iter()
            .filter_map(|node| Some((*node, self.holdings.get(node)?)))
            .min_by_key(|(node, holding)| {
                (
                    (holding.topic_leaders, holding.leaders),
                    self.pairs(&self.led_beside, holding, set),
                    holding.bytes,
                    *node,
                )
            })
            .map(|(node, _)| node)
    }

    /// Counts a replica that the plan gives to the node.
    pub(crate) fn take(&mut self, node: NodeId) {
        if let Some(holding) = self.holdings.get_mut(&node) {
            holding.replicas += 1;
            self.in_domain[holding.domain].replicas += 1;
        }
    }

    /// Counts a preferred leadership that the plan gives to the node.
    pub(crate) fn take_lead(&mut self, node: NodeId) {
        if let Some(holding) = self.holdings.get_mut(&node) {
            holding.leaders += 1;
        }
    }

    fn take_of_topic(&mut self, node: NodeId, others: &[NodeId]) {
        self.take(node);
        let width = self.holdings.len();
        let ranks: Vec<usize> = self.ranks(others).collect();
        if let Some(holding) = self.holdings.get_mut(&node) {
            holding.topic_replicas += 1;
            self.in_domain[holding.domain].topic_replicas += 1;
            for other in ranks {
                self.together[holding.rank * width + other] += 1;
                self.together[other * width + holding.rank] += 1;
            }
        }
    }

    fn ranks<'a>(&'a self, nodes: &'a [NodeId]) -> impl Iterator<Item = usize> + 'a {
        nodes
            .iter()
            .filter_map(|node| self.holdings.get(node))
            .map(|holding| holding.rank)
    }

    /// Sum of the table's entries for the node and each of the others.
    fn pairs(&self, table: &[u32], holding: &Holding, others: &[NodeId]) -> u32 {
        self.ranks(others)
            .map(|other| table[holding.rank * self.holdings.len() + other])
            .sum()
    }

    fn take_lead_of_topic(&mut self, node: NodeId, set: &[NodeId]) {
        self.take_lead(node);
        let width = self.holdings.len();
        let ranks: Vec<usize> = self.ranks(set).collect();
        if let Some(holding) = self.holdings.get_mut(&node) {
            holding.topic_leaders += 1;
            for other in ranks {
                self.led_beside[holding.rank * width + other] += 1;
            }
        }
    }

    /// Evens out the leaders, and puts the leader of each partition first.
    fn order(&self, sets: Vec<(NodeId, Vec<NodeId>)>) -> Vec<Vec<NodeId>> {
        let nodes: Vec<NodeId> = self.holdings.keys().copied().collect();
        // Every node of a set is a candidate, so the search finds it.
        let index = |node: &NodeId| nodes.binary_search(node).unwrap_or_default();
        let mut counts: Vec<LeaderCounts> = self
            .holdings
            .values()
            .map(|holding| [holding.topic_leaders, holding.leaders])
            .collect();
        let members: Vec<Vec<usize>> = sets
            .iter()
            .map(|(_, set)| set.iter().map(index).collect())
            .collect();
        let mut firsts: Vec<usize> = sets.iter().map(|(first, _)| index(first)).collect();
        even_out(&mut counts, &members, &mut firsts);

        // Vary the second replica among the partitions of a leader, also to share the load if that leader fails.
        let mut next_in_line = vec![0u32; nodes.len() * nodes.len()];
        sets.into_iter()
            .zip(firsts)
            .map(|((_, mut set), first)| {
                let place = |node: &NodeId| first * nodes.len() + index(node);
                set.retain(|node| *node != nodes[first]);
                set.sort_by_key(|node| (next_in_line[place(node)], *node));
                if let Some(next) = set.first() {
                    next_in_line[place(next)] += 1;
                }
                set.insert(0, nodes[first]);
                set
            })
            .collect()
    }
}
