//! The coordinators of one kind on this broker: one shard for each partition of their topic that the broker leads.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use highwater_cluster::controller::internal_topics::internal_topic;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::{LeaderEpoch, PartitionId};
use highwater_protocol::internal_topics::{InternalTopic, partition_of_id};
use highwater_replica::api_error::ApiError;
use highwater_replica::dirty_keys::DirtyKeys;
use highwater_replica::partitions::Partitions;
use highwater_replica::progress::Watch;
use parking_lot::RwLock;

use crate::shard::Machine;
use crate::shard::host::{MayAppend, Shard, not_coordinator};

/// The shards of one kind of coordinators.
pub struct Shards<M: Machine> {
    kind: InternalTopic,
    settings: Arc<M::Settings>,
    may_append: MayAppend,
    shards: RwLock<BTreeMap<PartitionId, Hosted<M>>>,
    /// Partitions of shards whose high watermark or role has changed.
    progress: Arc<DirtyKeys>,
}

struct Hosted<M: Machine> {
    shard: Arc<Shard<M>>,
    /// Marks the partition in `progress`.
    _watch: Watch,
}

impl<M: Machine> Shards<M> {
    /// No shards yet.
    pub fn new(
        kind: impl Into<InternalTopic>,
        settings: M::Settings,
        may_append: MayAppend,
    ) -> Self {
        Self {
            kind: kind.into(),
            settings: Arc::new(settings),
            may_append,
            shards: RwLock::default(),
            progress: Arc::default(),
        }
    }

    /// Ends the shards whose leader epochs are over, and begins one for each new leadership. Returns the new ones, which
    /// must be loaded.
    pub fn follow_roles(
        &self,
        image: &ClusterImage,
        partitions: &Partitions,
    ) -> Vec<Arc<Shard<M>>> {
        let mut led = BTreeMap::new();
        if let Some(topic) = internal_topic(image, self.kind) {
            for (_, index) in topic.partitions.iter().zip(0u32..) {
                let index = PartitionId::new(index);
                if let Some(partition) = partitions.online_one((topic.id, index))
                    && let Some(epoch) = partition.leads_in()
                {
                    led.insert(index, (partition, epoch));
                }
            }
        }
        // Not under the lock of the map, which every request needs: a large decision holds the lock of its shard for long.
        let mut ended = self.all();
        ended.retain(|shard| shard.is_over());
        let mut begun = Vec::new();
        let mut over = Vec::new();
        let mut shards = self.shards.write();
        shards.retain(|index, Hosted { shard, .. }| {
            let is_led = led.get(index).is_some_and(|(partition, epoch)| {
                Arc::ptr_eq(partition, shard.partition()) && *epoch == shard.epoch()
            });
            let stays = is_led && !ended.iter().any(|one| Arc::ptr_eq(one, shard));
            if !stays {
                over.push(Arc::clone(shard));
            }
            stays
        });
        for (index, (partition, epoch)) in led {
            shards.entry(index).or_insert_with(|| {
                let (settings, may_append) =
                    (Arc::clone(&self.settings), Arc::clone(&self.may_append));
                let watch = partition.mark_progress(&self.progress);
                let shard = Arc::new(Shard::new(partition, epoch, settings, may_append));
                begun.push(Arc::clone(&shard));
                Hosted {
                    shard,
                    _watch: watch,
                }
            });
        }
        drop(shards);
        for shard in over {
            shard.end();
        }
        begun
    }

    /// The coordinator of a group id or a transactional id.
    ///
    /// # Errors
    /// `NotCoordinator` if this broker is not the coordinator.
    pub fn of_id(&self, id: &str, image: &ClusterImage) -> Result<Arc<Shard<M>>, ApiError> {
        let topic = internal_topic(image, self.kind).ok_or_else(not_coordinator)?;
        // Cannot truncate: at most PARTITIONS_PER_TOPIC_MAX.
        self.get(partition_of_id(id, topic.partitions.len() as u32))
    }

    /// The coordinator whose log is this partition.
    ///
    /// # Errors
    /// `NotCoordinator` if this broker is not the coordinator.
    pub fn get(&self, index: PartitionId) -> Result<Arc<Shard<M>>, ApiError> {
        let shards = self.shards.read();
        let shard = shards.get(&index).map(|hosted| Arc::clone(&hosted.shard));
        shard.ok_or_else(not_coordinator)
    }

    /// As [`Self::get`], but only in this leader epoch, if one is named.
    ///
    /// # Errors
    /// `NotCoordinator` if this broker is not the coordinator, or in another epoch.
    pub fn in_epoch(
        &self,
        index: PartitionId,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Arc<Shard<M>>, ApiError> {
        let shard = self.get(index)?;
        match epoch {
            Some(epoch) if epoch != shard.epoch() => Err(not_coordinator()),
            _ => Ok(shard),
        }
    }

    /// All shards on this broker.
    pub fn all(&self) -> Vec<Arc<Shard<M>>> {
        let shards = self.shards.read();
        let shards = shards.values().map(|hosted| Arc::clone(&hosted.shard));
        shards.collect()
    }

    /// Waits until a shard may have responses to deliver.
    pub async fn progressed(&self) {
        self.progress.marked().await;
    }

    /// Delivers the responses that were committed since the last call.
    pub fn deliver(&self) {
        for (_, index) in self.progress.take() {
            if let Ok(shard) = self.get(index) {
                shard.deliver();
            }
        }
    }
}

impl<M: Machine> fmt::Debug for Shards<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shards")
            .field("kind", &self.kind)
            .field("shards", &self.shards.read().len())
            .finish_non_exhaustive()
    }
}
