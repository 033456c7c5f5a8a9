//! Chooses the partition of a record.

use std::fmt::Debug;

use highwater_protocol::ids::{PartitionId, TopicName};
use highwater_protocol::partitioner::partition_for_key;

/// Chooses partitions for records that do not name one.
pub trait Partitioner: Debug + Send + Sync + 'static {
    /// The partition of a record with this key, in a topic with `partitions` partitions (at least
    /// one). With `None` the producer chooses: it uses one partition until a batch is complete, and
    /// then continues with the next available one. It begins with a random one.
    ///
    /// A record for a partition that does not exist is rejected with
    /// [`SendError::UnknownPartition`](crate::SendError::UnknownPartition). The method runs in the call that
    /// enqueues the record, so a panic reaches only that caller.
    fn pick(&self, topic: &TopicName, key: Option<&[u8]>, partitions: u32) -> Option<PartitionId>;
}

/// Partitions like Kafka's clients. Records with a key go to the partition of the key's murmur2
/// hash, so that they keep their partition in a migration. Records without a key go to the
/// partition whose batch is being filled.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyHashPartitioner;

impl Partitioner for KeyHashPartitioner {
    fn pick(&self, _: &TopicName, key: Option<&[u8]>, partitions: u32) -> Option<PartitionId> {
        key.map(|key| partition_for_key(key, partitions))
    }
}
