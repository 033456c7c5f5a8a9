//! The producer's view of a topic's partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use highwater_protocol::ids::{PartitionId, TopicName};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::core::ProducerCore;
use super::partitioner::Partitioner;
use super::queue::PartitionQueue;
use super::sequences::Numbering;
use crate::error::SendError;
use crate::metadata::Metadata;
use crate::retry::random_fraction;

/// One partition.
#[derive(Debug)]
pub(super) struct Partition {
    pub(super) topic: TopicName,
    pub(super) id: PartitionId,
    pub(super) queue: Mutex<PartitionQueue>,
    /// Notified when the partition returns buffer space.
    pub(super) capacity: Notify,
    /// Batches wait for the resolution of a failure. Records without a key avoid this partition.
    pub(super) unwell: AtomicBool,
}

/// One topic.
#[derive(Debug)]
pub(super) struct ProducerTopic {
    pub(super) name: TopicName,
    /// Those that have had a record. A producer may use only one of many thousands.
    partitions: RwLock<BTreeMap<PartitionId, Arc<Partition>>>,
    /// The current number of partitions, which can be smaller after the topic was created again. Removed partitions stay until
    /// their records are resolved, but get no new ones.
    count: AtomicU32,
    /// The generation of the client's metadata that `count` was last compared with.
    generation: AtomicU64,
    /// The current partition for records without a key, modulo the count.
    sticky: AtomicU32,
}

impl ProducerTopic {
    pub(super) fn new(name: TopicName, count: u32) -> Self {
        // Producers that send only a few records must not all begin with the same partition.
        let sticky = (random_fraction() * f64::from(count)) as u32;
        Self {
            name,
            partitions: RwLock::default(),
            count: AtomicU32::new(count),
            generation: AtomicU64::new(0),
            sticky: AtomicU32::new(sticky),
        }
    }

    /// Takes over the number of partitions from the client's metadata, whichever of its handles has asked for that.
    #[inline]
    pub(super) fn keep_up_with(&self, metadata: &Metadata) {
        if self.generation.load(Ordering::Acquire) != metadata.generation() {
            self.catch_up_with(metadata);
        }
    }

    #[cold]
    fn catch_up_with(&self, metadata: &Metadata) {
        // Under the lock, an older count cannot replace a newer one.
        let _locked = self.partitions.write();
        let generation = metadata.generation();
        if let Some(known) = metadata.topic(self.name.as_str()) {
            self.count.store(known.partition_count(), Ordering::Release);
        }
        self.generation.store(generation, Ordering::Release);
    }

    /// The partitions that have had a record.
    pub(super) fn partitions(&self) -> Vec<Arc<Partition>> {
        self.partitions.read().values().cloned().collect()
    }

    pub(super) fn count(&self) -> u32 {
        self.count.load(Ordering::Acquire)
    }

    /// Chooses the partition of a record.
    pub(super) fn choose(
        &self,
        requested: Option<PartitionId>,
        key: Option<&[u8]>,
        core: &ProducerCore,
    ) -> Result<Arc<Partition>, SendError> {
        let count = self.count();
        let id = self.pick(requested, key, count, &*core.partitioner);
        if id.get() >= count {
            return Err(SendError::UnknownPartition {
                topic: self.name.clone(),
                partition: id,
                partitions: count,
            });
        }
        let found = self.partitions.read().get(&id).cloned();
        found.map_or_else(|| self.add(id, core), Ok)
    }

    /// Makes the queue of a partition for its first record.
    #[cold]
    fn add(&self, id: PartitionId, core: &ProducerCore) -> Result<Arc<Partition>, SendError> {
        let (topic, numbering) = (self.name.clone(), core.options.numbering);
        let mut partitions = self.partitions.write();
        // Under the lock, so that the end of a transaction finds every queue that was made for it.
        if numbering == Numbering::Transactional && core.identity.current(None).is_none() {
            return Err(SendError::TransactionOver {
                topic,
                partition: id,
                cause: None,
            });
        }
        let partition = partitions.entry(id).or_insert_with(|| {
            let queue = PartitionQueue::new(topic.clone(), id, numbering, Arc::clone(&core.losses));
            Arc::new(Partition {
                topic,
                id,
                queue: Mutex::new(queue),
                capacity: Notify::new(),
                unwell: AtomicBool::new(false),
            })
        });
        Ok(Arc::clone(partition))
    }

    /// The number of the partition for a record.
    #[inline]
    pub(super) fn pick(
        &self,
        requested: Option<PartitionId>,
        key: Option<&[u8]>,
        count: u32,
        partitioner: &dyn Partitioner,
    ) -> PartitionId {
        let picked = match requested {
            Some(id) => Some(id),
            None if count <= 1 => None,
            None => partitioner.pick(&self.name, key, count),
        };
        picked
            .unwrap_or_else(|| PartitionId::new(self.sticky.load(Ordering::Relaxed) % count.max(1)))
    }

    /// A batch of this partition is complete, or the partition is blocked. Records without a key
    /// continue with another partition.
    pub(super) fn move_on(&self, from: PartitionId) {
        let count = self.count();
        if count < 2 || self.sticky.load(Ordering::Relaxed) % count != from.get() {
            return;
        }
        let partitions = self.partitions.read();
        let well = |id: &u32| {
            let partition = partitions.get(&PartitionId::new(*id));
            partition.is_none_or(|partition| !partition.unwell.load(Ordering::Relaxed))
        };
        let mut others = (1..count).map(|step| (from.get() + step) % count);
        let next = others.find(well).unwrap_or((from.get() + 1) % count);
        self.sticky.store(next, Ordering::Relaxed);
    }
}
