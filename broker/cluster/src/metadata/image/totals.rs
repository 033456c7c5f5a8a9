//! Sums over all topics. They are updated with each change, so that a decision need not visit all partitions.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use highwater_protocol::ids::NodeId;

use super::{PartitionImage, TopicImage};

/// The replicas on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Held {
    /// All of them.
    pub(crate) replicas: u64,
    /// Those that it has after all moves under way.
    pub(crate) staying: u64,
    /// Those that are the preferred leaders of their partitions after all moves under way.
    pub(crate) preferred: u64,
}

/// Adds a term to a sum, or takes it out again: [`ADD`] or [`SUBTRACT`].
pub(super) type Operation = fn(u64, u64) -> u64;

pub(super) const ADD: Operation = u64::wrapping_add;
pub(super) const SUBTRACT: Operation = u64::wrapping_sub;

/// The sums. They depend only on the present topics, and not on the changes that led to them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Totals {
    /// Has only nodes with replicas.
    pub(super) held: BTreeMap<NodeId, Held>,
    /// The sum of a hash of each topic's id and number of partitions.
    pub(super) sizes_hash: u64,
    /// The number of partitions that are [undecided](PartitionImage::is_undecided).
    pub(super) undecided: u64,
    /// The number of partitions to which a move adds replicas.
    pub(super) copying: u64,
}

impl PartitionImage {
    /// Whether the partition has eligible replicas and an empty ISR.
    pub(crate) fn is_undecided(&self) -> bool {
        self.isr.is_empty() && !self.elr.is_empty()
    }
}

impl Totals {
    /// Counts the topic's id and number of partitions.
    pub(super) fn count_size(&mut self, topic: &TopicImage, operation: Operation) {
        let mut hasher = DefaultHasher::new();
        (topic.id, topic.partitions.len()).hash(&mut hasher);
        self.sizes_hash = operation(self.sizes_hash, hasher.finish());
    }

    /// Counts the partition's replicas.
    pub(super) fn count_replicas(&mut self, partition: &PartitionImage, operation: Operation) {
        self.undecided = operation(self.undecided, u64::from(partition.is_undecided()));
        self.copying = operation(self.copying, u64::from(!partition.adding.is_empty()));
        let mut has_preferred = false;
        for node in &partition.replicas {
            let stays = !partition.removing.contains(node);
            let held = self.held.entry(*node).or_default();
            held.replicas = operation(held.replicas, 1);
            held.staying = operation(held.staying, u64::from(stays));
            held.preferred = operation(held.preferred, u64::from(stays && !has_preferred));
            has_preferred |= stays;
            if held.replicas == 0 {
                self.held.remove(node);
            }
        }
    }
}
