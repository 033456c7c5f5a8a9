//! The loads of the nodes, as reported in their heartbeats. They are never written to the metadata log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_protocol::ids::{NodeId, PartitionId, TopicId};
use highwater_protocol::messages::DiskReport;

/// The logs of a broker allocate at most this fraction of its writable space ahead (`storage/src/engine/preallocation.rs`).
const AHEAD_PART: u64 = 16;

/// The load of a node. Times are ms of the controller's monotonic clock.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeLoad {
    /// Bytes of its record data.
    pub log_bytes: u64,
    /// Free bytes of its disk.
    pub disk_free_bytes: u64,
    /// Size of its disk in bytes; 0 if unknown, and then no replica is moved there.
    pub disk_total_bytes: u64,
    /// Time since its last heartbeat, in ms; `None` if there was none since this controller became active.
    pub silent_ms: Option<u64>,
    /// Since when it has been both fenced and silent, in ms; `None` if it is not. For a node that was already fenced
    /// when this controller became active, the time of that activation.
    pub absent_since_ms: Option<u64>,
    /// What is on its disk; `None` without a recent report.
    pub disk: Option<Arc<DiskReport>>,
    /// Bytes that balancing may bring to it before replicas would move away again; `None`: they would not.
    pub space_until_relief: Option<u64>,
    /// The partitions that are moving to it, or have arrived so recently that its free bytes may not show them.
    pub arrivals: BTreeSet<(TopicId, PartitionId)>,
}

/// The nodes whose loads are known.
pub type NodeLoads = BTreeMap<NodeId, NodeLoad>;

impl NodeLoad {
    /// Bytes that replicas can bring until `percent_max` of the disk is used, or the broker refuses writes.
    #[must_use]
    pub fn space(&self, percent_max: u32) -> u64 {
        let used = self.disk_total_bytes.saturating_sub(self.disk_free_bytes);
        let allowed = u128::from(self.disk_total_bytes) * u128::from(percent_max.min(100)) / 100;
        // Cannot truncate: at most `disk_total_bytes`.
        let space = (allowed as u64).saturating_sub(used);
        let Some(report) = &self.disk else {
            return space;
        };
        let writable = self.disk_free_bytes.saturating_sub(report.free_bytes_min);
        space.min(writable).saturating_sub(writable / AHEAD_PART)
    }

    /// Whether at most `percent_max` of the disk is used with `more` bytes on it.
    #[must_use]
    pub fn has_capacity(&self, more: u64, percent_max: u32) -> bool {
        let space = self.space(percent_max);
        space > 0 && space >= more
    }

    /// For how long the node has been absent, in ms; `None` if it is not.
    #[must_use]
    pub fn absent_ms(&self, now_ms: u64) -> Option<u64> {
        self.absent_since_ms
            .map(|since| now_ms.saturating_sub(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_room_is_false_above_the_disk_usage_limit_or_if_the_disk_size_is_unknown() {
        let load = NodeLoad {
            disk_free_bytes: 50,
            disk_total_bytes: 100,
            ..NodeLoad::default()
        };
        assert!(load.has_capacity(35, 85));
        assert!(!load.has_capacity(36, 85));
        assert!(!load.has_capacity(u64::MAX, 85));
        assert!(!NodeLoad::default().has_capacity(0, 100));
    }
}
