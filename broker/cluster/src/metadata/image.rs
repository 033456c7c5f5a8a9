//! The state of the cluster that results from the metadata log.
//!
//! The state changes only in [`ClusterImage::apply`], whether a record was just decided, is replayed at a
//! start, or comes from a snapshot. Applying a record twice gives the same image, so a replay over a snapshot
//! that already contains the record is harmless; so is any part of a snapshot of the image. Epochs ensure
//! that: records of an earlier incarnation of a broker, of a removed node or of an earlier state of a
//! partition are ignored.
//!
//! Successive images share the topics and partitions that they have in common. So neither a change nor the search for it
//! visits the others.

mod brokers;
mod deleted_topics;
mod error;
mod shared_map;
mod shared_vec;
#[cfg(test)]
mod tests;
mod topics;
mod totals;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_protocol::ids::{
    ClusterId, LeaderEpoch, MetadataVersion, NodeId, PartitionId, ProducerId, TopicId, TopicName,
};
use highwater_protocol::internal_topics::InternalTopic;
use highwater_protocol::messages::{ConfigEntry, TierPointer};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::{RENAMED_TOPICS, SCHEMAS};

use self::brokers::has_clients;
pub use self::brokers::{BrokerImage, Registration};
use self::deleted_topics::DeletedTopics;
pub use self::error::ApplyError;
use self::shared_map::SharedMap;
pub use self::shared_vec::{Iter, SharedVec};
use self::topics::Topics;
pub(crate) use self::totals::Held;
use crate::metadata::broker_settings::BrokerSettings;
use crate::metadata::security::SecurityImage;
use crate::metadata::throttles::Throttles;

/// The cluster's state. Cheap to clone, because clones share the topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterImage {
    cluster_id: Option<ClusterId>,
    metadata_version: MetadataVersion,
    topics: Topics,
    brokers: BTreeMap<NodeId, BrokerImage>,
    /// Ids of removed nodes, which are never assigned again.
    removed: BTreeSet<NodeId>,
    producer_id_next: ProducerId,
    schema_id_next: u32,
    deleted: DeletedTopics,
    /// The topics whose replication factor follows the number of brokers.
    growing: SharedMap<TopicId, ()>,
    security: SecurityImage,
    throttles: Throttles,
    broker_settings: BrokerSettings,
    tier_purges: SharedMap<TopicId, ()>,
}

impl Default for ClusterImage {
    fn default() -> Self {
        Self {
            cluster_id: None,
            metadata_version: MetadataVersion::FIRST,
            topics: Topics::default(),
            brokers: BTreeMap::new(),
            removed: BTreeSet::new(),
            producer_id_next: ProducerId::ZERO,
            schema_id_next: 1,
            deleted: DeletedTopics::default(),
            growing: SharedMap::default(),
            security: SecurityImage::default(),
            throttles: Throttles::default(),
            broker_settings: BrokerSettings::default(),
            tier_purges: SharedMap::default(),
        }
    }
}

/// A topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    /// The topic id, which is never reused.
    pub id: TopicId,
    /// The name. No two topics have the same name at the same time.
    pub name: TopicName,
    /// Number of replicas of each partition.
    pub replicas: u16,
    /// `min.insync.replicas`: with fewer in-sync replicas nothing commits.
    pub isr_min: u16,
    /// Settings that differ from the brokers' defaults.
    pub configs: BTreeMap<String, String>,
    /// Whether the topic's durability holds for all its records. False from the moment at which the topic
    /// becomes `synced` until every replica has on disk what it acknowledged from memory before.
    pub is_settled: bool,
    /// The partitions, in order.
    pub partitions: SharedVec<PartitionImage>,
}

/// A partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PartitionImage {
    /// Grows with every change of the partition.
    pub partition_epoch: u32,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// Grows with every change of the leader, and whenever earlier progress of the replicas must no longer
    /// count.
    pub leader_epoch: LeaderEpoch,
    /// The leader came from an unclean election and no replica has joined the ISR since. Followers may
    /// have committed records that it lacks.
    pub recovering: bool,
    /// All replicas, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// Eligible leader replicas: not in sync, but complete (KIP-966).
    pub elr: Vec<NodeId>,
    /// Members of the ELR whose disks have not been checked against a leader since they may have lost records.
    pub unproven: Vec<NodeId>,
    /// Replicas that were eligible before their brokers may have lost data.
    pub last_known_elr: Vec<NodeId>,
    /// Replicas that a move adds; among `replicas`.
    pub adding: Vec<NodeId>,
    /// Replicas that a move removes; among `replicas`.
    pub removing: Vec<NodeId>,
    /// What the store has. It changes without a new partition epoch.
    pub tier: Option<Arc<TierPointer>>,
}

impl ClusterImage {
    /// The cluster, once it exists.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// The version of the metadata in force, which decides which records may be written.
    #[must_use]
    pub fn metadata_version(&self) -> MetadataVersion {
        self.metadata_version
    }

    /// Who is known, and who may do what.
    #[must_use]
    pub fn security(&self) -> &SecurityImage {
        &self.security
    }

    /// The limits on the copying of replicas that moves add.
    #[must_use]
    pub fn throttles(&self) -> &Throttles {
        &self.throttles
    }

    /// The values that the brokers have of the settings that they compare.
    #[must_use]
    pub fn broker_settings(&self) -> &BrokerSettings {
        &self.broker_settings
    }

    /// The deleted topics of which the store may still have objects.
    pub fn tier_purges(&self) -> impl Iterator<Item = TopicId> + '_ {
        self.tier_purges.iter().map(|entry| entry.0)
    }

    /// Whether the objects of a deleted topic are still to be removed from the store.
    #[must_use]
    pub fn has_tier_purge(&self, id: TopicId) -> bool {
        self.tier_purges.get(&id).is_some()
    }

    /// The first producer id that has not been allocated.
    #[must_use]
    pub fn producer_id_next(&self) -> ProducerId {
        self.producer_id_next
    }

    /// The lowest id for schemas that is not reserved.
    #[must_use]
    pub fn schema_id_next(&self) -> u32 {
        self.schema_id_next
    }

    /// The topics that were deleted since an earlier image, including those that it does not have yet.
    pub fn deleted_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = TopicId> {
        self.deleted.since(&before.deleted)
    }

    /// Whether the topic with this id was deleted. Only the last deletions are known.
    #[must_use]
    pub fn was_deleted(&self, id: TopicId) -> bool {
        self.deleted.contains(id)
    }

    /// Whether a node of this id was removed.
    #[must_use]
    pub fn was_removed(&self, id: NodeId) -> bool {
        self.removed.contains(&id)
    }

    /// The number of nodes that were removed.
    #[must_use]
    pub fn removed_count(&self) -> usize {
        self.removed.len()
    }

    /// A node id that was never assigned: the one after the highest.
    #[must_use]
    pub fn node_id_next(&self) -> NodeId {
        let is_used = |id: &NodeId| self.brokers.contains_key(id) || self.removed.contains(id);
        let highest = self.brokers.keys().chain(&self.removed).max();
        let after = highest.map_or(Some(1), |id| id.get().checked_add(1));
        // If an operator assigned the largest possible id, the first free one is taken.
        let first_free = || (1..=u32::MAX).map(NodeId::new).find(|id| !is_used(id));
        after
            .map(NodeId::new)
            .or_else(first_free)
            .unwrap_or_default()
    }

    /// The topic of this name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.by_name.get(name)
    }

    /// The topic with this id.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topic(self.topics.names.get(&id)?.as_str())
    }

    /// All topics by name.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = &Arc<TopicImage>> {
        self.topics.by_name.iter().map(|entry| &entry.1)
    }

    /// Whether the replication factor of a topic follows the number of brokers.
    #[must_use]
    pub fn grows(&self, id: TopicId) -> bool {
        self.growing.get(&id).is_some()
    }

    /// The topics that [grow](Self::grows).
    pub(crate) fn growing_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        let ids = self.growing.iter();
        ids.filter_map(|entry| self.topic_by_id(entry.0))
    }

    /// The topics that are new or may have changed since another image, by name.
    pub fn topics_changed_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        let (own, other) = (&self.topics.by_name, &before.topics.by_name);
        // Both lists are sorted by name, so no topic has to be searched for.
        let mut olds = other.unshared(own).peekable();
        let changed = own.unshared(other).filter(move |new| {
            while let Some(old) = olds.next_if(|old| old.0 <= new.0) {
                if Arc::ptr_eq(&old.1, &new.1) {
                    return false;
                }
            }
            true
        });
        changed.map(|entry| &entry.1)
    }

    /// Whether one image stems from the other, and no topic has changed in between.
    pub(crate) fn shares_topics(&self, other: &Self) -> bool {
        self.topics.by_name.is_shared_with(&other.topics.by_name)
    }

    /// Whether the topics, the brokers and the version are certainly those of another image. Visits no topic.
    pub(crate) fn shares_topics_and_brokers(&self, other: &Self) -> bool {
        self.shares_topics(other)
            && self.brokers == other.brokers
            && self.broker_settings == other.broker_settings
            && self.metadata_version == other.metadata_version
    }

    /// The number of partitions that have eligible replicas and an empty ISR.
    pub(crate) fn undecided_count(&self) -> usize {
        self.topics.totals.undecided as usize
    }

    /// The number of partitions to which a move adds replicas.
    pub(crate) fn copying_count(&self) -> usize {
        self.topics.totals.copying as usize
    }

    /// The replicas on a node.
    pub(crate) fn held_by(&self, node: NodeId) -> Held {
        let held = self.topics.totals.held.get(&node);
        held.copied().unwrap_or_default()
    }

    /// The nodes that have replicas. They may have been removed from the cluster.
    pub(crate) fn holders(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.topics.totals.held.keys().copied()
    }

    /// A hash of the ids of all topics and their numbers of partitions. It may differ between builds, so it must not be
    /// stored.
    pub fn sizes_hash(&self) -> u64 {
        self.topics.totals.sizes_hash
    }

    /// The partitions of all topics.
    pub(crate) fn all_partitions(&self) -> impl Iterator<Item = &PartitionImage> {
        self.topics().flat_map(|topic| &topic.partitions)
    }

    /// A partition of the topic with this id.
    pub(crate) fn partition_of(&self, id: TopicId, index: PartitionId) -> Option<&PartitionImage> {
        self.topic_by_id(id)?.partition(index)
    }

    /// All nodes by id, registered or not.
    pub fn brokers(&self) -> impl ExactSizeIterator<Item = (NodeId, &BrokerImage)> {
        self.brokers.iter().map(|(id, broker)| (*id, broker))
    }

    /// A node of the cluster.
    #[must_use]
    pub fn broker(&self, id: NodeId) -> Option<&BrokerImage> {
        self.brokers.get(&id)
    }

    /// Number of partitions of all topics.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.topics().map(|topic| topic.partitions.len()).sum()
    }

    /// Applies one record. After an error the image is unchanged.
    ///
    /// # Errors
    /// [`ApplyError`] if the record contradicts the records before it.
    pub fn apply(&mut self, record: &MetadataRecord) -> Result<(), ApplyError> {
        match record {
            MetadataRecord::TopicCreated {
                id,
                name,
                partitions,
                replicas,
                isr_min,
                configs,
            } => self
                .topics
                .create(*id, name, *partitions, *replicas, *isr_min, configs)?,
            MetadataRecord::TopicDeleted { id } => {
                self.topics.delete(*id);
                self.deleted.note(*id);
                self.growing.remove(id);
            }
            MetadataRecord::PartitionsAdded { id, total } => {
                self.topics.add_partitions(*id, *total)?;
            }
            MetadataRecord::TopicConfigChanged {
                id,
                isr_min,
                changes,
            } => {
                let topic = self.topics.settings_mut(*id)?;
                topic.isr_min = *isr_min;
                for change in changes {
                    match &change.value {
                        Some(value) => topic.configs.insert(change.key.clone(), value.clone()),
                        None => topic.configs.remove(&change.key),
                    };
                }
            }
            MetadataRecord::BrokerRegistered {
                node_id,
                broker_epoch,
                directory,
                incarnation,
                start,
                listeners,
                rack,
                version,
                metadata_versions,
            } => {
                if self.removed.contains(node_id) {
                    return Ok(());
                }
                has_clients(*node_id, listeners)?;
                let old = self.brokers.get(node_id);
                // The flags belong to the incarnation: a repeated registration does not change them.
                if old.is_some_and(|old| old.epoch() >= Some(*broker_epoch)) {
                    return Ok(());
                }
                let draining = old.is_some_and(|old| old.draining);
                let last_active = old.and_then(|old| old.last_active);
                let broker = BrokerImage {
                    registration: Some(Registration {
                        epoch: *broker_epoch,
                        incarnation: *incarnation,
                        start: *start,
                        rack: rack.clone(),
                        version: version.clone(),
                    }),
                    directory: *directory,
                    metadata_versions: metadata_versions.clone(),
                    listeners: listeners.clone(),
                    fenced: true,
                    shutting_down: false,
                    draining,
                    last_active,
                };
                self.brokers.insert(*node_id, broker);
            }
            MetadataRecord::PartitionChanged { .. } => self.topics.change_partition(record)?,
            MetadataRecord::ClusterCreated { cluster_id } => self.cluster_id = Some(*cluster_id),
            MetadataRecord::NodeJoined {
                node_id,
                directory,
                listeners,
                metadata_versions,
            } => {
                if self.removed.contains(node_id) {
                    return Ok(());
                }
                has_clients(*node_id, listeners)?;
                self.brokers.entry(*node_id).or_insert_with(|| BrokerImage {
                    registration: None,
                    directory: *directory,
                    metadata_versions: metadata_versions.clone(),
                    listeners: listeners.clone(),
                    fenced: true,
                    shutting_down: false,
                    draining: false,
                    last_active: None,
                });
            }
            MetadataRecord::NewcomerRemoved { node_id, directory } => {
                let is_newcomer = self.brokers.get(node_id).is_some_and(|broker| {
                    broker.registration.is_none() && broker.directory == *directory
                });
                if is_newcomer {
                    self.brokers.remove(node_id);
                }
            }
            MetadataRecord::NodeRemoved { node_id } => {
                self.brokers.remove(node_id);
                self.removed.insert(*node_id);
                self.throttles.forget(*node_id);
                self.broker_settings.forget(*node_id);
            }
            MetadataRecord::BrokerChanged {
                node_id,
                broker_epoch,
                fenced,
                shutting_down,
                draining,
                last_active,
            } => {
                if self.removed.contains(node_id) {
                    return Ok(());
                }
                let node = self
                    .brokers
                    .get_mut(node_id)
                    .ok_or(ApplyError::UnknownNode { node_id: *node_id })?;
                if node.epoch() > Some(*broker_epoch) {
                    return Ok(());
                }
                node.fenced = *fenced;
                node.shutting_down = *shutting_down;
                node.draining = *draining;
                let active_now = (!fenced).then_some(*broker_epoch);
                node.last_active = node.last_active.max(*last_active).max(active_now);
            }
            MetadataRecord::ProducerIdsAllocated { next } => {
                self.producer_id_next = self.producer_id_next.max(*next);
            }
            MetadataRecord::SchemaIdsAllocated { next } => {
                self.schema_id_next = self.schema_id_next.max(*next);
            }
            MetadataRecord::TopicSettled { id, settled } => {
                self.topics.settings_mut(*id)?.is_settled = *settled;
            }
            MetadataRecord::TopicReplicasChanged {
                id,
                replicas,
                isr_min,
            } => {
                let topic = self.topics.settings_mut(*id)?;
                (topic.replicas, topic.isr_min) = (*replicas, *isr_min);
            }
            MetadataRecord::TopicGrowthChanged { id, grows } => {
                if *grows && self.topic_by_id(*id).is_some() {
                    self.growing.insert(*id, ());
                } else {
                    self.growing.remove(id);
                }
            }
            MetadataRecord::UserChanged { .. }
            | MetadataRecord::UserDeleted { .. }
            | MetadataRecord::CertificatesEnded { .. }
            | MetadataRecord::TokenChanged { .. }
            | MetadataRecord::LoginSecretChosen { .. } => {
                self.security.apply_identity(record);
            }
            MetadataRecord::AclAdded { acl } => self.security.acls.insert(acl),
            MetadataRecord::AclRemoved { acl } => self.security.acls.remove(acl),
            MetadataRecord::QuotaChanged { quota } => {
                Arc::make_mut(&mut self.security.quotas).set(quota);
            }
            MetadataRecord::StorageQuotaReached { prefix, reached } => {
                Arc::make_mut(&mut self.security.quotas).set_full(prefix, *reached);
            }
            MetadataRecord::ThrottleChanged { throttle } => {
                if throttle.node_id.is_none_or(|id| !self.was_removed(id)) {
                    self.throttles.set(throttle);
                }
            }
            MetadataRecord::TierChanged {
                topic_id,
                partition,
                pointer,
            } => self.topics.change_tier(*topic_id, *partition, pointer)?,
            MetadataRecord::TierPurged { topic_id, is_done } => {
                if *is_done {
                    self.tier_purges.remove(topic_id);
                } else {
                    self.tier_purges.insert(*topic_id, ());
                }
            }
            MetadataRecord::MetadataVersionRaised { version } => {
                for kind in InternalTopic::ALL {
                    if self.metadata_version < kind.since() && *version >= RENAMED_TOPICS {
                        self.topics.vacate(kind.name());
                    }
                }
                self.metadata_version = self.metadata_version.max(*version);
            }
            MetadataRecord::BrokerSettingsChanged { node_id, settings } => {
                if !self.was_removed(*node_id) {
                    self.broker_settings.set(*node_id, settings);
                }
            }
        }
        Ok(())
    }

    /// Records that rebuild this image from nothing. The metadata version comes first: a build that does not
    /// know it must notice before it reads records that it cannot understand.
    #[must_use]
    pub fn snapshot(&self) -> Vec<MetadataRecord> {
        let version = MetadataRecord::MetadataVersionRaised {
            version: self.metadata_version,
        };
        let cluster = self
            .cluster_id
            .map(|cluster_id| MetadataRecord::ClusterCreated { cluster_id });
        let ids = MetadataRecord::ProducerIdsAllocated {
            next: self.producer_id_next,
        };
        let next = self.schema_id_next;
        let schema_ids = (self.metadata_version >= SCHEMAS)
            .then_some(MetadataRecord::SchemaIdsAllocated { next });
        let removed = self
            .removed
            .iter()
            .map(|node_id| MetadataRecord::NodeRemoved { node_id: *node_id });
        let brokers = self.brokers().flat_map(|(id, broker)| broker.records(id));
        let topics = self.topics().flat_map(|topic| {
            let created = MetadataRecord::TopicCreated {
                id: topic.id,
                name: topic.name.clone(),
                // Cannot truncate: no record makes more than PARTITIONS_PER_TOPIC_MAX.
                partitions: topic.partitions.len() as u32,
                replicas: topic.replicas,
                isr_min: topic.isr_min,
                configs: topic
                    .configs
                    .iter()
                    .map(|(key, value)| ConfigEntry {
                        key: key.clone(),
                        value: value.clone(),
                    })
                    .collect(),
            };
            let settled = MetadataRecord::TopicSettled {
                id: topic.id,
                settled: topic.is_settled,
            };
            let grows = MetadataRecord::TopicGrowthChanged {
                id: topic.id,
                grows: true,
            };
            [created, settled]
                .into_iter()
                .chain(self.grows(topic.id).then_some(grows))
                .chain(topic.partition_records())
        });
        let deleted = self
            .deleted
            .in_order()
            .map(|id| MetadataRecord::TopicDeleted { id });
        let purges = self
            .tier_purges()
            .map(|topic_id| MetadataRecord::TierPurged {
                topic_id,
                is_done: false,
            });
        std::iter::once(version)
            .chain(cluster)
            .chain(std::iter::once(ids))
            .chain(deleted)
            .chain(purges)
            .chain(schema_ids)
            .chain(removed)
            .chain(brokers)
            .chain(self.broker_settings.records())
            .chain(self.throttles.records())
            .chain(topics)
            .chain(self.security.identities().records())
            .chain(self.security.acls.records())
            .chain(self.security.quotas.records())
            .collect()
    }
}

impl TopicImage {
    /// A partition of the topic.
    #[must_use]
    pub fn partition(&self, partition: PartitionId) -> Option<&PartitionImage> {
        self.partitions.get(partition.get() as usize)
    }

    /// The partitions, each with its number.
    pub(crate) fn numbered(&self) -> impl Iterator<Item = (PartitionId, &PartitionImage)> {
        (0u32..).map(PartitionId::new).zip(&self.partitions)
    }

    /// The partitions that are new or have changed since an earlier state of the topic, each with its number.
    pub fn changed_since<'a>(
        &'a self,
        before: Option<&'a Self>,
    ) -> impl Iterator<Item = (PartitionId, &'a PartitionImage)> {
        let before = before.map(|topic| &topic.partitions);
        let changed = self.partitions.changed_since(before);
        // Cannot truncate: no record makes more than PARTITIONS_PER_TOPIC_MAX.
        changed.map(|(index, partition)| (PartitionId::new(index as u32), partition))
    }

    fn partition_records(&self) -> impl Iterator<Item = MetadataRecord> + '_ {
        self.numbered().flat_map(|(index, partition)| {
            let tier = partition
                .tier
                .as_deref()
                .map(|pointer| MetadataRecord::TierChanged {
                    topic_id: self.id,
                    partition: index,
                    pointer: pointer.clone(),
                });
            std::iter::once(partition.record(self.id, index)).chain(tier)
        })
    }
}

impl PartitionImage {
    /// Whether replicas of the partition are being moved.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The replicas that the partition has after the move under way, if there is one.
    #[must_use]
    pub fn target(&self) -> Vec<NodeId> {
        let stays = |node: &&NodeId| !self.removing.contains(node);
        self.replicas.iter().filter(stays).copied().collect()
    }

    /// The record that brings the partition into this state. It lists an unproven replica in both the ELR and the last known
    /// ELR, which otherwise exclude each other.
    #[must_use]
    pub fn record(&self, topic_id: TopicId, partition: PartitionId) -> MetadataRecord {
        MetadataRecord::PartitionChanged {
            topic_id,
            partition,
            partition_epoch: self.partition_epoch,
            leader: self.leader,
            leader_epoch: self.leader_epoch,
            recovering: self.recovering,
            replicas: self.replicas.clone(),
            isr: self.isr.clone(),
            elr: self.elr.clone(),
            last_known_elr: [&self.last_known_elr[..], &self.unproven].concat(),
            adding: self.adding.clone(),
            removing: self.removing.clone(),
        }
    }
}
