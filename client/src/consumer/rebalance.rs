//! What an application hears when its partitions change.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::ids::Offset;
use highwater_protocol::messages::TopicPartition;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::commits::Mark;
use super::group::Group;
use crate::reader::{Key, ReadBatch};

/// A change of the partitions that a consumer owns: see [`ConsumerBuilder::on_rebalance`](crate::ConsumerBuilder::on_rebalance).
///
/// For every assigned partition, exactly one `Revoking` or `Lost` follows, unless the consumer is dropped.
#[derive(Debug)]
#[non_exhaustive]
pub enum Rebalance {
    /// These partitions are new. Their records come after the function has returned.
    Assigned(AssignedPartitions),
    /// Other members get these partitions when the function has returned, and what was handled is committed.
    Revoking(RevokedPartitions),
    /// These partitions belong to other members already: the consumer was cut off from the coordinator, or has not come
    /// back in time. Offsets can no longer be committed.
    Lost(Vec<TopicPartition>),
}

/// New partitions.
#[derive(Debug)]
pub struct AssignedPartitions {
    pub(super) partitions: Vec<TopicPartition>,
    pub(super) keys: Vec<Key>,
    /// Positions that the application has set.
    pub(super) starts: Arc<Mutex<BTreeMap<Key, Offset>>>,
}

impl AssignedPartitions {
    /// The partitions.
    #[must_use]
    pub fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }

    /// Starts at an offset instead of the committed one, for applications that keep offsets together with their results.
    /// Has no effect for partitions that are not among the new ones.
    pub fn start_at(&self, partition: &TopicPartition, offset: Offset) {
        let mut named = self.partitions.iter().zip(&self.keys);
        if let Some((_, key)) = named.find(|(name, _)| *name == partition) {
            self.starts.lock().insert(*key, offset);
        }
    }
}

/// Partitions that the consumer has to give up.
pub struct RevokedPartitions {
    pub(super) partitions: Vec<TopicPartition>,
    pub(super) until: Instant,
    pub(super) group: Arc<Group>,
}

impl fmt::Debug for RevokedPartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RevokedPartitions")
            .field("partitions", &self.partitions)
            .field("time_left", &self.time_left())
            .finish_non_exhaustive()
    }
}

impl RevokedPartitions {
    /// The partitions.
    #[must_use]
    pub fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }

    /// After this time the consumer loses all its partitions, and nothing can be committed any more.
    #[must_use]
    pub fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// Says that a batch was handled, for applications that collect records and write them now. It is committed when the
    /// function has returned. Returns whether the partition is still owned.
    pub fn mark(&self, batch: &ReadBatch) -> bool {
        self.group.mark(batch.key(), Mark::after(batch))
    }
}

/// The future of a change.
pub(super) type Told = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The application's function.
pub(super) type OnRebalance = Box<dyn FnMut(Rebalance) -> Told + Send>;
