//! Topics whose leaders are unevenly spread.
//!
//! Only what a single change of leader improves counts. Placement and balancing leave no such change, so they leave no such topic.

use std::collections::BTreeMap;

use highwater_client::{NodeId, PartitionDescription, TopicDescription};
use highwater_protocol::internal_topics::is_internal;

use crate::snapshot::ClusterSnapshot;

/// Smaller differences between the numbers of partitions that brokers lead matter only in a small topic.
pub(crate) const LEADERS_APART_MIN: usize = 10;

/// A broker leads far more of a topic than one that could take a partition over from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicSkew {
    /// The topic's name.
    pub topic: String,
    /// The broker that leads too many, and the number of these partitions.
    pub busy: (NodeId, usize),
    /// The broker that could take one over, and the number of partitions that it leads.
    pub idle: (NodeId, usize),
}

/// Who counts as the leader of a partition.
type Leader = fn(&PartitionDescription) -> Option<NodeId>;

impl TopicSkew {
    /// The first topic whose leaders are uneven. `serving` are the brokers that may lead.
    #[must_use]
    pub fn first(topics: &[TopicDescription], serving: &[NodeId]) -> Option<Self> {
        let mut topics = topics.iter();
        topics.find_map(|topic| Self::of(topic, serving, |partition| partition.leader))
    }

    /// All such topics. There are none while a broker is down, because balancing then ends with an error.
    pub(crate) fn all(snapshot: &ClusterSnapshot, leader: Leader) -> Vec<Self> {
        let brokers = snapshot.brokers().unwrap_or_default();
        if brokers.iter().any(|broker| broker.fenced) {
            return Vec::new();
        }
        let serving = brokers.iter().filter(|b| !b.draining && !b.shutting_down);
        let serving: Vec<NodeId> = serving.map(|broker| broker.node_id).collect();
        let topics = snapshot.topics.iter().flatten();
        let skews = topics.filter_map(|topic| Self::of(topic, &serving, leader));
        skews.collect()
    }

    fn of(topic: &TopicDescription, serving: &[NodeId], leader: Leader) -> Option<Self> {
        // Neither an election nor balancing could even out the other partitions.
        let is_settled = |partition: &PartitionDescription| {
            let can_lead = |node: &NodeId| serving.contains(node) && partition.isr.contains(node);
            !partition.is_moving() && partition.replicas.iter().all(can_lead)
        };
        // An internal topic may be created while a cluster has its first broker only.
        if is_internal(&topic.name) || !topic.partitions.iter().all(is_settled) {
            return None;
        }
        let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for partition in &topic.partitions {
            *counts.entry(leader(partition)?).or_default() += 1;
        }
        let with_count = |node: NodeId| (node, counts.get(&node).copied().unwrap_or(0));
        let apart_min = (topic.partitions.len() * 2 / 3 + 1).clamp(2, LEADERS_APART_MIN);
        let (busy, idle) = topic.partitions.iter().find_map(|partition| {
            let busy = with_count(leader(partition)?);
            let replicas = partition.replicas.iter().copied();
            let idle = replicas.map(with_count).min_by_key(|one| one.1)?;
            (busy.1 > 2 * idle.1 && busy.1 - idle.1 >= apart_min).then_some((busy, idle))
        })?;
        let topic = topic.name.clone();
        Some(Self { topic, busy, idle })
    }
}
