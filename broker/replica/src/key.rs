//! The key of a partition.

use highwater_protocol::ids::{PartitionId, TopicId};

/// Identifies a partition.
pub type Key = (TopicId, PartitionId);
