//! The sizes of replicas, as far as the controller can estimate them.

use std::collections::BTreeMap;

use highwater_protocol::ids::{NodeId, PartitionId, TopicId};

use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};
use crate::placement::node_loads::NodeLoads;
use crate::placement::reassignment::partitions_of;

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
}

/// The bytes that replicas will still bring to the disk of each node. It is better to place too little on a disk than too
/// much, so only what a report lists counts as there.
#[derive(Debug)]
pub(crate) struct Coming<'a> {
    loads: &'a NodeLoads,
    bytes: BTreeMap<NodeId, u64>,
}

impl<'a> Coming<'a> {
    pub(crate) fn of(image: &ClusterImage, loads: &'a NodeLoads, sizes: &ReplicaSizes) -> Self {
        let mut lacking: BTreeMap<(NodeId, TopicId, PartitionId), u64> = BTreeMap::new();
        for (topic, index, partition) in partitions_of(image) {
            for node in &partition.replicas {
                let Some(load) = loads.get(node) else {
                    continue;
                };
                // An old replica may be filling a new disk, which only a report can tell.
                let is_catching_up = !partition.isr.contains(node)
                    && (partition.adding.contains(node) || load.disk.is_some());
                if is_catching_up || load.arrivals.contains(&(topic.id, index)) {
                    let size = sizes.of_partition(topic, index, partition);
                    lacking.insert((*node, topic.id, index), size);
                }
            }
        }
        for (node, load) in loads {
            for one in load.disk.iter().flat_map(|report| &report.replicas) {
                if let Some(bytes) = lacking.get_mut(&(*node, one.topic_id, one.partition)) {
                    *bytes = bytes.saturating_sub(one.bytes);
                }
            }
        }
        let mut coming = Self {
            loads,
            bytes: BTreeMap::new(),
        };
        for ((node, _, _), bytes) in lacking {
            coming.add(node, bytes);
        }
        coming
    }

    /// Counts the bytes for all brokers that share the node's file system.
    pub(crate) fn add(&mut self, node: NodeId, bytes: u64) {
        let loads = self.loads;
        let own = loads.get(&node).and_then(|load| load.disk.as_ref());
        for (other, load) in loads {
            let both = own.zip(load.disk.as_ref());
            if *other == node || both.is_some_and(|(a, b)| a.file_system == b.file_system) {
                let sum = self.bytes.entry(*other).or_default();
                *sum = sum.saturating_add(bytes);
            }
        }
    }

    pub(crate) fn at(&self, node: NodeId) -> u64 {
        self.bytes.get(&node).copied().unwrap_or(0)
    }

    /// Whether the node's disk has space for `more` bytes beside those that are coming.
    pub(crate) fn leaves_space(&self, node: NodeId, more: u64, percent_max: u32) -> bool {
        let more = self.at(node).saturating_add(more);
        let load = self.loads.get(&node);
        load.is_some_and(|load| load.has_capacity(more, percent_max))
    }
}
