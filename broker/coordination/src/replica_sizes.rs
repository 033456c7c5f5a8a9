//! The sizes of replicas, as far as the controller can estimate them.

use std::collections::BTreeMap;

use highwater_protocol::ids::NodeId;

use crate::cluster_image::{ClusterImage, PartitionImage, TopicImage};
use crate::node_loads::NodeLoads;
use crate::reassignment::partitions_of;

/// A new replica of a tiered partition copies only what the store lacks: a few pieces, while uploads keep up. What it
/// receives later, it can evict when its disk runs low.
const TAIL_BYTES_MAX: u64 = 256 << 20;

/// Estimates the size of a replica as the average size of all replicas on the leader of its partition.
#[derive(Debug, Clone)]
pub(crate) struct ReplicaSizes {
    average: BTreeMap<NodeId, u64>,
}

impl ReplicaSizes {
    pub(crate) fn of(image: &ClusterImage, loads: &NodeLoads) -> Self {
        let mut replicas: BTreeMap<NodeId, u64> = BTreeMap::new();
        for partition in image.all_partitions() {
            for node in &partition.replicas {
                *replicas.entry(*node).or_default() += 1;
            }
        }
        let average = replicas
            .into_iter()
            .filter_map(|(node, count)| Some((node, loads.get(&node)?.log_bytes / count.max(1))))
            .collect();
        Self { average }
    }

    /// Estimated size of a new replica of the partition, in bytes.
    pub(crate) fn of_partition(&self, topic: &TopicImage, partition: &PartitionImage) -> u64 {
        let resumes = partition
            .tier
            .as_ref()
            .is_some_and(|tier| tier.has_records())
            && topic
                .configs
                .get("tiered")
                .is_some_and(|value| value == "on");
        partition
            .leader
            .and_then(|leader| self.average.get(&leader))
            .copied()
            .unwrap_or(0)
            .min(if resumes { TAIL_BYTES_MAX } else { u64::MAX })
    }

    /// Bytes that moves under way bring to each node. The part that has already arrived is counted again: it is better
    /// to place too little on a disk than too much.
    pub(crate) fn coming(&self, image: &ClusterImage) -> BTreeMap<NodeId, u64> {
        let mut coming = BTreeMap::new();
        for (topic, _, partition) in partitions_of(image) {
            for node in &partition.adding {
                if !partition.isr.contains(node) {
                    *coming.entry(*node).or_default() += self.of_partition(topic, partition);
                }
            }
        }
        coming
    }
}
