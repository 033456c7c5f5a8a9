//! The sizes of replicas, as far as the controller can estimate them.

use std::collections::BTreeMap;

use highwater_protocol::ids::{NodeId, PartitionId, TopicId};

use crate::cluster_image::{ClusterImage, PartitionImage, TopicImage};
use crate::node_loads::NodeLoads;
use crate::reassignment::partitions_of;

/// A new replica of a tiered partition copies only what the store lacks: a few pieces, while uploads keep up. What it
/// receives later, it can evict when its disk runs low.
const TAIL_BYTES_MAX: u64 = 256 << 20;

/// A partition is as large as the largest of its replicas that a broker has reported: a new replica is still growing. Any
/// other partition has the average size of the unreported replicas on its leader.
#[derive(Debug, Clone)]
pub(crate) struct ReplicaSizes {
    average: BTreeMap<NodeId, u64>,
    reported: BTreeMap<(TopicId, PartitionId), u64>,
}

impl ReplicaSizes {
    pub(crate) fn of(image: &ClusterImage, loads: &NodeLoads) -> Self {
        let mut replicas: BTreeMap<NodeId, u64> = BTreeMap::new();
        for partition in image.all_partitions() {
            for node in &partition.replicas {
                *replicas.entry(*node).or_default() += 1;
            }
        }
        let mut average = BTreeMap::new();
        let mut reported: BTreeMap<(TopicId, PartitionId), u64> = BTreeMap::new();
        for (node, load) in loads {
            let Some(disk) = &load.disk else {
                let count = replicas.get(node).copied().unwrap_or(1);
                average.insert(*node, load.log_bytes / count);
                continue;
            };
            average.insert(*node, disk.other_replica_bytes);
            for replica in &disk.replicas {
                let largest = reported
                    .entry((replica.topic_id, replica.partition))
                    .or_default();
                *largest = replica.bytes.max(*largest);
            }
        }
        Self { average, reported }
    }

    /// Estimated size of a new replica of the partition, in bytes.
    pub(crate) fn of_partition(
        &self,
        topic: &TopicImage,
        index: PartitionId,
        partition: &PartitionImage,
    ) -> u64 {
        if let Some(bytes) = self.reported.get(&(topic.id, index)) {
            return *bytes;
        }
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
        let mut coming: BTreeMap<NodeId, u64> = BTreeMap::new();
        for (topic, index, partition) in partitions_of(image) {
            for node in &partition.adding {
                if !partition.isr.contains(node) {
                    let bytes = coming.entry(*node).or_default();
                    *bytes = bytes.saturating_add(self.of_partition(topic, index, partition));
                }
            }
        }
        coming
    }
}
