//! Records that contradict the image.

use highwater_protocol::ids::{NodeId, PartitionId, TopicId, TopicName};
use thiserror::Error;

/// Why a record does not fit the image: the metadata log is damaged or from a newer version.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ApplyError {
    /// A record about a topic that was never created.
    #[error("metadata record about unknown topic {id}")]
    UnknownTopic {
        /// The topic's id.
        id: TopicId,
    },
    /// A record about a partition that the topic does not have.
    #[error("metadata record about unknown partition {partition} of topic {topic}")]
    UnknownPartition {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: PartitionId,
    },
    /// A record about a node that never joined, or was removed.
    #[error("metadata record about unknown node {node_id}")]
    UnknownNode {
        /// The node.
        node_id: NodeId,
    },
    /// A broker that clients cannot connect to.
    #[error("metadata record about node {node_id} without a listener for clients")]
    NoListener {
        /// The node.
        node_id: NodeId,
    },
    /// Two existing topics with the same name.
    #[error("metadata record creates topic {name} a second time under another id")]
    NameTaken {
        /// The name.
        name: TopicName,
    },
    /// Fewer partitions than before, or more than there may be.
    #[error("metadata record gives topic {topic} {total} partitions; it has {now}")]
    Partitions {
        /// The topic.
        topic: TopicName,
        /// Current number of partitions.
        now: usize,
        /// Number of partitions in the record.
        total: u32,
    },
}
