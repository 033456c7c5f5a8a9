//! Chooses the replicas that stay when a topic's replication factor is lowered.
//!
//! Replicas that may lack committed records go first, then those on brokers that are silent, down or being drained,
//! then those in the rack that has the most. Among the rest the preferred leader stays, and the broker with the most
//! replicas gives.

use std::collections::BTreeMap;

use highwater_protocol::ids::NodeId;

use crate::metadata::image::{BrokerImage, ClusterImage, PartitionImage, TopicImage};
use crate::placement::failure_domains::FailureDomains;

/// The replicas of each broker, without those that were given up so far.
#[derive(Debug)]
pub(crate) struct Surplus<'a> {
    image: &'a ClusterImage,
    silent: &'a [NodeId],
    domains: FailureDomains,
    /// Those of the topic, and all.
    held: BTreeMap<NodeId, (usize, usize)>,
}

impl<'a> Surplus<'a> {
    pub(crate) fn of(image: &'a ClusterImage, topic: &TopicImage, silent: &'a [NodeId]) -> Self {
        let mut held = BTreeMap::<NodeId, (usize, usize)>::new();
        for other in image.topics() {
            for node in other.partitions.iter().flat_map(|one| &one.replicas) {
                let (of_topic, all) = held.entry(*node).or_default();
                *of_topic += usize::from(other.id == topic.id);
                *all += 1;
            }
        }
        Self {
            image,
            silent,
            domains: FailureDomains::of(image),
            held,
        }
    }

    /// At most `count` of the partition's replicas, in their order. Those that a move adds or removes are candidates too.
    pub(crate) fn keep(&mut self, partition: &PartitionImage, count: usize) -> Vec<NodeId> {
        let image = self.image;
        let is_open = |node: NodeId| image.broker(node).is_some_and(BrokerImage::takes_replicas);
        let mut kept = partition.replicas.clone();
        // No target may have a new replica on a broker that cannot take one.
        kept.retain(|node| is_open(*node) || !partition.adding.contains(node));
        while kept.len() > count {
            let dispensable = kept.iter().copied().max_by_key(|node| {
                let domain = self.domains.domain(*node);
                (
                    !partition.isr.contains(node),
                    !partition.elr.contains(node),
                    !partition.last_known_elr.contains(node),
                    self.silent.contains(node),
                    !is_open(*node),
                    domain.map(|domain| self.domains.inside(domain, &kept)),
                    partition.replicas.first() != Some(node),
                    self.held.get(node).copied(),
                )
            });
            let Some(node) = dispensable else { break };
            kept.retain(|other| *other != node);
            if let Some((of_topic, all)) = self.held.get_mut(&node) {
                *of_topic -= 1;
                *all -= 1;
            }
        }
        kept
    }
}
