//! Applies a change of the cluster's metadata to this broker: creates and removes logs, and changes the roles
//! of replicas.
//!
//! Data is deleted only if the metadata explicitly says so: the topic was deleted, or other brokers hold the
//! partition now. Data that the metadata does not mention is kept, because lost metadata must not take the
//! records with it.
//!
//! A log that should exist but does not is created if it has never existed here, or if no other broker relies on
//! this replica having it. Otherwise the partition is offline: an empty log would look like one that has every
//! committed record. A log has never existed if the topic was created while this broker was down, or if the broker
//! ended before it could create the log.
//!
//! Metadata from before the current incarnation of the broker was registered is out of date: this broker may
//! have been given more replicas since, or lost some. Until it has seen its own registration it leads nothing
//! (in an epoch that an earlier incarnation led, it could append other records at the same offsets), removes
//! nothing, and rebuilds nothing.
//!
//! A full disk is not damage, nor is a shortage of file descriptors. Such a replica has lost nothing, and if it went offline, disks
//! that fill up together would leave no replica. So whatever needs disk space waits, and is retried.

mod rebuild;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use highwater_cluster::controller::quorum_recovery::EPOCHS_SKIPPED;
use highwater_cluster::metadata::image::{BrokerImage, ClusterImage, PartitionImage, TopicImage};
use highwater_cluster::metadata::image_changes::{
    LocalChange, LocalRole, led_elsewhere, local_changes,
};
use highwater_cluster::moment::Moment;
use highwater_cluster::replication::leader::PartitionView;
use highwater_protocol::ids::{IncarnationId, NodeId, PartitionId};
use highwater_protocol::metadata_version::SHARED_CHECKPOINTS;
use highwater_storage::data_dir::layout::{SegmentFileKind, parse_segment_name};
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::data_dir::set_aside;
use highwater_storage::engine::parallel;
use highwater_storage::log::known_damage;
use highwater_storage::log::suspicion;
use highwater_storage::{Engine, Log, LogOptions, PartitionMeta, StorageError, name_topic};
use parking_lot::Mutex;
use tracing::{error, info, warn};

use crate::agreed_settings::AgreedSettings;
use crate::following::{Following, Standing};
use crate::key::Key;
use crate::partition::{Follow, Lead, Opened, Partition, written_means};
use crate::partitions::{Hosted, Partitions};
use crate::suspect_logs::accept_suspect;
use crate::topic_settings::{InForce, Settings};

/// Why the only replica of a partition is offline without its directory.
const MISSING: &str = "its directory is missing, or has no valid partition.toml; put it back and restart the broker, or delete the \
    topic. An empty file will do as partition.toml";
/// The same if the store has records, which a deletion of the topic would destroy.
const MISSING_TIERED: &str = "its directory is missing, or has no valid partition.toml; put it back and restart the broker, or continue \
    with the stored records: `highwater partition elect TOPIC/N --unclean --accept-data-loss`, or for a compacted topic \
    `highwater tier recover --topic TOPIC --as NEW`";
/// The same if the partition has other replicas.
const MISSING_WITH_OTHERS: &str = "its directory is missing, or has no valid partition.toml; it is copied again by itself as soon \
    as another replica leads";

/// Reads the clock. Changing thousands of roles takes seconds, so a single time for all of them would be
/// stale.
pub type Now<'a> = &'a (dyn Fn() -> Moment + Sync);

/// A partition directory that was found at the start.
#[derive(Debug)]
pub struct OpenedPartition {
    /// Identity of the partition.
    pub meta: PartitionMeta,
    /// The log, or a readable reason why it is offline.
    pub log: Result<Arc<Log>, Arc<str>>,
}

/// The parts of the broker that reconciliation works with.
#[derive(Debug)]
pub struct ReconcileDeps {
    /// Id of this broker.
    pub node: NodeId,
    /// The current incarnation of this broker.
    pub incarnation: IncarnationId,
    /// The storage engine with the logs of this broker.
    pub engine: Arc<Engine>,
    /// The replicas of this broker, where requests find them.
    pub partitions: Arc<Partitions>,
    /// The followed partitions, which the fetchers read.
    pub following: Arc<Following>,
    /// The defaults of topics, and the length of a session.
    pub settings: Arc<AgreedSettings>,
    /// `replica.lag.time.max`
    pub lag_time_max: Duration,
    /// Number of threads that change roles when many partitions change at once. They mostly wait for the
    /// disk.
    pub threads: usize,
    /// This broker is new to the quorum, so its replicas may be newer than the metadata.
    pub is_newcomer: bool,
}

/// Brings the replicas of this broker into line with the metadata. Must have one caller at a time.
#[derive(Debug)]
pub struct Reconcile {
    deps: ReconcileDeps,
    /// Directories that were found at the start but belong to no replica of this broker. Kept until it is
    /// certain that they can be removed.
    strays: Mutex<Vec<PartitionMeta>>,
    /// Partitions for which something could not be written for lack of space, or not created for lack of file
    /// descriptors. No later image would mention them again, so they are retried from here.
    unfinished: Mutex<BTreeSet<Key>>,
    /// Partitions of topics that became `synced` whose logs could not be synced yet.
    unsynced: Mutex<BTreeSet<Key>>,
    /// The latest image for which leaderships were given up. It may be later than the image whose roles are
    /// being taken.
    latest: ArcSwap<ClusterImage>,
    /// The last attempt to allow new formats failed.
    lacks_formats: AtomicBool,
}

impl Reconcile {
    /// Has no replicas before [`Self::start`].
    pub fn new(deps: ReconcileDeps) -> Self {
        Self {
            deps,
            strays: Mutex::new(Vec::new()),
            unfinished: Mutex::default(),
            unsynced: Mutex::default(),
            latest: ArcSwap::default(),
            lacks_formats: AtomicBool::new(false),
        }
    }

    /// The followed partitions, for the fetchers.
    pub fn following(&self) -> &Arc<Following> {
        &self.deps.following
    }

    /// Takes over the logs that were opened at the start.
    pub fn start(&self, image: &ClusterImage, opened: Vec<OpenedPartition>, now: Now<'_>) {
        self.name_topics(image, &opened);
        let mut opened: BTreeMap<_, _> = opened
            .into_iter()
            .map(|opened| ((opened.meta.topic_id, opened.meta.partition), opened))
            .collect();
        self.allow_formats();
        self.follow_version(image);
        let mut in_force = InForce::new(self.deps.settings.topics_at(image));
        let changes = local_changes(&ClusterImage::default(), image, self.deps.node);
        let wanted = changes.into_iter().filter_map(|change| match change {
            LocalChange::Hold {
                topic, partition, ..
            } => Some((topic, partition)),
            LocalChange::Delete { .. } | LocalChange::Release { .. } => None,
        });
        let wanted: Vec<_> = wanted.collect();
        let missing = wanted.iter().filter(|(topic, partition)| {
            !opened.contains_key(&(topic.id, *partition))
                && self.may_begin_empty(image, topic, *partition)
        });
        let missing = missing.map(|(topic, partition)| {
            let options = in_force.of(topic).log_options.clone();
            (partition_meta(topic, *partition), options)
        });
        for log in self.create_together(missing.collect()) {
            let meta = log.meta().clone();
            let key = (meta.topic_id, meta.partition);
            opened.insert(key, OpenedPartition { meta, log: Ok(log) });
        }
        let mut held = Vec::new();
        for (topic, partition) in wanted {
            let key = (topic.id, partition);
            held.push(key);
            let settings = in_force.of(&topic);
            let hosted = match opened.remove(&key).map(|opened| opened.log) {
                Some(Ok(log)) => self.host(&topic, &settings, log),
                Some(Err(reason)) => Hosted::Offline(reason),
                None => self.host_without_log(image, &topic, &settings, partition),
            };
            self.deps.partitions.insert(key, hosted);
            self.take_role(image, &topic, &settings, partition, now);
        }
        let strays = opened.into_values().map(|stray| stray.meta);
        *self.strays.lock() = strays.collect();
        // Includes the logs that are missing, which may have had records.
        let engine = &self.deps.engine;
        engine.begin_known_logs(held);
        engine.forget_deleted_topics(|topic| image.was_deleted(topic));
        self.remove_strays(image);
    }

    /// Corrects each `partition.toml` that a loss of power has left incomplete, or whose topic was renamed.
    fn name_topics(&self, image: &ClusterImage, opened: &[OpenedPartition]) {
        parallel::for_each(
            self.deps.threads,
            opened,
            |OpenedPartition { meta, log }| {
                if let (Some(topic), Ok(log)) = (image.topic_by_id(meta.topic_id), log)
                    && let Err(error) = name_topic(log, &topic.name)
                {
                    warn!(topic = %topic.name, partition = %meta.partition, %error, "partition.toml does not name its topic; the next start tries again");
                }
            },
        );
    }

    /// Formats that came after the first release may be written from now on. Before the disk has space for that, transactions
    /// are refused and nothing is compacted.
    fn allow_formats(&self) {
        self.deps.engine.allow_known_log_slots();
        let allowed = self.deps.engine.allow_compaction();
        self.lacks_formats
            .store(allowed.is_err(), Ordering::Relaxed);
        if let Err(error) = allowed {
            warn!(%error, "the data directory cannot be marked for new formats; trying again");
        }
    }

    /// Allows the formats that the cluster has decided on.
    fn follow_version(&self, image: &ClusterImage) {
        if image.metadata_version() >= SHARED_CHECKPOINTS {
            self.deps.engine.allow_shared_checkpoints();
        }
    }

    /// Whether the image has the registration of the current incarnation of this broker.
    fn has_own_registration(&self, image: &ClusterImage) -> bool {
        image
            .broker(self.deps.node)
            .and_then(|own| own.registration.as_ref())
            .is_some_and(|registration| registration.incarnation == self.deps.incarnation)
    }

    /// Applies the changes between two images. `publish` is called after new replicas are added and before
    /// old ones are removed. So a request that sees the new image finds its partitions, and a request that
    /// finds a partition gone sees that the topic is gone.
    pub fn apply(
        &self,
        before: &ClusterImage,
        after: &ClusterImage,
        now: Now<'_>,
        publish: impl FnOnce(),
    ) {
        self.follow_version(after);
        let changes = local_changes(before, after, self.deps.node);
        let mut in_force = InForce::new(self.deps.settings.topics_at(after));
        self.create_new(before, &changes, &mut in_force);
        let (mut held, mut gone) = (Vec::new(), Vec::new());
        for change in changes {
            match change {
                LocalChange::Hold {
                    topic,
                    partition,
                    is_new,
                } => held.push((in_force.of(&topic), topic, partition, is_new)),
                LocalChange::Delete { topic, partition }
                | LocalChange::Release { topic, partition } => {
                    gone.push(partition_meta(&topic, partition));
                }
            }
        }
        // A change of roles waits for a sync or a truncation of its log that is in progress. The other partitions
        // must not wait for that too.
        parallel::for_each(
            self.deps.threads,
            &held,
            |(settings, topic, partition, is_new)| {
                self.hold(after, topic, settings, *partition, *is_new, now);
            },
        );
        publish();
        self.remove(&gone);
        self.remove_strays(after);
    }

    /// Gives up the partitions that other brokers lead in the image `after`, or that are deleted, even while [`Self::apply`] is
    /// busy with an earlier image: thousands of new logs wait for the disk, and the lease must not wait for
    /// them. `before` is the image of the last call.
    pub fn give_up_leaderships(&self, before: &ClusterImage, after: &Arc<ClusterImage>) {
        // Store the image first: `take_role` checks it after taking a role, which covers partitions whose
        // logs are still being created.
        self.latest.store(Arc::clone(after));
        for (topic, partition, epoch) in led_elsewhere(before, after, self.deps.node) {
            if let Some(held) = self.deps.partitions.online_one((topic, partition)) {
                held.stop_leading(epoch);
            }
        }
        // Another broker may have led a deleted topic, in an image that this one has skipped.
        for topic in after.deleted_since(before) {
            for held in self.deps.partitions.online_of(topic) {
                held.stop_leading(held.leader_epoch());
            }
        }
    }

    /// Whether [`Self::finish`] has anything to retry.
    pub fn has_unfinished(&self) -> bool {
        !self.unfinished.lock().is_empty()
            || self.has_unsynced()
            || self.lacks_formats.load(Ordering::Relaxed)
    }

    /// Whether any log of a topic that became `synced` is not on disk yet. The controller considers such a topic
    /// settled once all brokers report its metadata as applied, so this broker must not report it earlier.
    pub fn has_unsynced(&self) -> bool {
        !self.unsynced.lock().is_empty()
    }

    /// Retries the changes of earlier images that failed because the machine lacked a resource. Must be called
    /// regularly.
    pub fn finish(&self, image: &ClusterImage, now: Now<'_>) {
        if self.lacks_formats.load(Ordering::Relaxed) {
            self.allow_formats();
        }
        self.unsynced.lock().retain(|key| {
            let held = self.deps.partitions.online_one(*key);
            held.is_some_and(|held| !held.make_durable())
        });
        let unfinished = std::mem::take(&mut *self.unfinished.lock());
        let mut in_force = InForce::new(self.deps.settings.topics_at(image));
        for key in unfinished {
            match self.deps.partitions.get(key) {
                Some(Hosted::Online(held)) => {
                    // The restart of its log at the end of the tier may have failed.
                    if held.tier().is_some()
                        && held.leads_in().is_none()
                        && let Some(topic) = image.topic_by_id(key.0)
                    {
                        self.take_role(image, topic, &in_force.of(topic), key.1, now);
                    }
                    held.write_epoch();
                    if held.lacks_epoch() {
                        self.unfinished.lock().insert(key);
                    }
                }
                Some(Hosted::Waiting(_)) => {
                    if let Some(topic) = image.topic_by_id(key.0) {
                        let settings = in_force.of(topic);
                        let hosted = self.host_new(topic, &settings, key.1);
                        self.deps.partitions.insert(key, hosted);
                        self.take_role(image, topic, &settings, key.1, now);
                    }
                }
                Some(Hosted::Offline(_)) | None => {}
            }
        }
    }

    // ---- holding ----

    fn hold(
        &self,
        image: &ClusterImage,
        topic: &TopicImage,
        settings: &Settings,
        partition: PartitionId,
        is_new: bool,
        now: Now<'_>,
    ) {
        let key = (topic.id, partition);
        if is_new && self.deps.partitions.get(key).is_none() {
            let hosted = match self.deps.engine.log(&partition_meta(topic, partition)) {
                Some(log) => self.host(topic, settings, log),
                None => self.host_new(topic, settings, partition),
            };
            self.deps.partitions.insert(key, hosted);
        }
        self.take_role(image, topic, settings, partition, now);
    }

    /// Applies the metadata of a partition: the topic's settings, and the role of this broker in the current
    /// leader epoch.
    fn take_role(
        &self,
        image: &ClusterImage,
        topic: &TopicImage,
        settings: &Settings,
        index: PartitionId,
        now: Now<'_>,
    ) {
        let key = (topic.id, index);
        let held = self.deps.partitions.online_one(key);
        let (Some(held), Some(partition)) = (held, topic.partition(index)) else {
            self.deps.following.unfollow(key);
            return;
        };
        let becomes_synced =
            held.configure(Arc::clone(&settings.config), settings.log_options.clone());
        held.set_tier(partition.tier.clone());
        let node = self.deps.node;
        let mut complete = partition.isr.iter().chain(&partition.elr);
        // A copy on a broker that is down cannot take over. Roles are taken again when that broker returns.
        let is_active = |other| image.broker(other).is_some_and(BrokerImage::is_active);
        let has_other_copy = complete.any(|other| *other != node && is_active(*other));
        // A suspect log stays online until its leader has answered.
        let may_go_offline = has_other_copy && !suspicion::is_suspect(held.log());
        known_damage::set_has_other_copy(held.log(), may_go_offline);
        match LocalRole::of(partition, self.deps.node) {
            Some(LocalRole::Lead) if self.has_own_registration(image) => {
                accept_suspect(&held);
                self.deps.following.unfollow(key);
                let session = self.deps.settings.at(image).config.cluster.session_timeout;
                let lead = Lead {
                    node: self.deps.node,
                    epoch: partition.leader_epoch,
                    view: PartitionView::of(
                        topic,
                        partition,
                        image,
                        written_means(settings.log_options.durability),
                    ),
                    lag_ms_max: u64::try_from(self.deps.lag_time_max.as_millis())
                        .unwrap_or(u64::MAX),
                    session_ms: u64::try_from(session.as_millis()).unwrap_or(u64::MAX),
                };
                if held.is_displaced_by_tier(&lead) {
                    self.replace_log(image, topic, index, now);
                    return;
                }
                match held.become_leader(lead, now()) {
                    Ok(()) => self.deps.partitions.share_conditions(&held, now()),
                    Err(error) if error.is_transient() => {
                        warn!(topic = %topic.name, partition = %index, %error, "the partition cannot be led yet");
                        self.unfinished.lock().insert(key);
                    }
                    Err(error) => held.quarantine(Arc::from(error.to_string())),
                }
                if held.lacks_epoch() {
                    self.unfinished.lock().insert(key);
                }
                let latest = self.latest.load();
                if latest.was_deleted(key.0) {
                    held.become_idle(partition.leader_epoch);
                } else if let Some(latest) = partition_at(&latest, key)
                    && latest.leader != Some(self.deps.node)
                    && latest.leader_epoch > partition.leader_epoch
                {
                    held.become_idle(latest.leader_epoch);
                }
            }
            Some(LocalRole::Follow(leader)) => {
                held.become_follower(Follow {
                    leader,
                    epoch: partition.leader_epoch,
                    is_unclean: partition.recovering,
                });
                let standing = Standing::of(partition, topic.isr_min, self.deps.node);
                self.deps
                    .following
                    .follow(leader, Arc::clone(&held), standing);
            }
            Some(LocalRole::Lead | LocalRole::Wait) | None => {
                self.deps.following.unfollow(key);
                held.become_idle(partition.leader_epoch);
            }
        }
        // Sync only now, in the new leader epoch: a leader that commits from memory can no longer send records. The
        // topic may have been `replicated` in an image that this broker skipped, so a change of its settings is not the
        // only sign.
        if (becomes_synced || !topic.is_settled) && !held.make_durable() {
            self.unsynced.lock().insert(key);
        }
    }

    fn host(&self, topic: &TopicImage, settings: &Settings, log: Arc<Log>) -> Hosted {
        Hosted::Online(Partition::open(Opened {
            topic: topic.name.clone(),
            config: Arc::clone(&settings.config),
            log,
            proposals: Arc::clone(self.deps.partitions.proposals()),
            failures: Arc::clone(self.deps.partitions.failures()),
        }))
    }

    /// Creates an empty log.
    fn host_new(&self, topic: &TopicImage, settings: &Settings, partition: PartitionId) -> Hosted {
        let meta = partition_meta(topic, partition);
        let options = settings.log_options.clone();
        let engine = &self.deps.engine;
        let made = match engine.create_log(meta.clone(), options.clone()) {
            // Left by an attempt that failed because the machine lacked a resource.
            Err(StorageError::AlreadyExists { path }) if has_no_records(&path) => engine
                .delete_log(&meta)
                .and_then(|()| engine.create_log(meta, options)),
            made => made,
        };
        match made {
            Ok(log) => self.host(topic, settings, log),
            Err(error) if error.is_transient() => {
                // Thousands may wait, and each is tried every second.
                let before = self.deps.partitions.get((topic.id, partition));
                if !matches!(before, Some(Hosted::Waiting(_))) {
                    warn!(topic = %topic.name, %partition, %error, "the log of a new partition cannot be made yet");
                }
                self.unfinished.lock().insert((topic.id, partition));
                Hosted::Waiting(error.to_string().into())
            }
            Err(error) => {
                error!(topic = %topic.name, %partition, %error, "partition is offline");
                Hosted::Offline(error.to_string().into())
            }
        }
    }

    /// Whether a log that was not found at the start may be created. A replica whose log has never existed has reported
    /// and acknowledged nothing, so an empty log is complete as far as this replica is required.
    fn may_begin_empty(
        &self,
        image: &ClusterImage,
        topic: &TopicImage,
        partition: PartitionId,
    ) -> bool {
        let is_required = topic
            .partition(partition)
            .is_none_or(|partition| is_required(partition, self.deps.node));
        let is_new = self.deps.engine.never_had_log(topic.id, partition);
        self.has_own_registration(image) && (is_new || !is_required)
    }

    /// For a partition whose log was not found at the start.
    fn host_without_log(
        &self,
        image: &ClusterImage,
        topic: &TopicImage,
        settings: &Settings,
        partition: PartitionId,
    ) -> Hosted {
        if self.may_begin_empty(image, topic, partition) {
            return self.host_new(topic, settings, partition);
        }
        let has_others = topic
            .partition(partition)
            .is_some_and(|one| one.replicas.iter().any(|node| *node != self.deps.node));
        let reason = if has_others {
            MISSING_WITH_OTHERS
        } else if topic.is_tiered() {
            MISSING_TIERED
        } else {
            MISSING
        };
        error!(topic = %topic.name, %partition, "partition is offline: {reason}");
        Hosted::Offline(reason.into())
    }

    /// Creates the logs of all partitions that are new on this broker at once, which costs little more than
    /// creating one.
    ///
    /// A log that exists already belongs to a partition with the same number whose metadata was lost. It is set aside,
    /// because all replicas of a new partition must begin empty.
    fn create_new(&self, before: &ClusterImage, changes: &[LocalChange], in_force: &mut InForce) {
        let mut wanted = Vec::new();
        for change in changes {
            let LocalChange::Hold {
                topic,
                partition,
                is_new: true,
            } = change
            else {
                continue;
            };
            let meta = partition_meta(topic, *partition);
            if self.deps.partitions.get((topic.id, *partition)).is_some() {
                continue;
            }
            if self.deps.engine.log(&meta).is_some() {
                // The old image is from before the registration, so this broker may have held the partition all along.
                if !self.has_own_registration(before) {
                    continue;
                }
                match set_aside::set_aside_log(&self.deps.engine, &meta) {
                    Ok(kept) => warn!(
                        topic = %topic.name, %partition, kept = %kept.display(),
                        "the log of an earlier partition with this number was set aside"
                    ),
                    Err(error) => {
                        error!(topic = %topic.name, %partition, %error, "the log of an earlier partition with this number cannot be set aside");
                        continue;
                    }
                }
            }
            wanted.push((meta, in_force.of(topic).log_options.clone()));
        }
        self.create_together(wanted);
    }

    /// Creates all of these logs, or none. Then each is tried again by itself, and a failure there gives the reason why
    /// the partition is offline.
    fn create_together(&self, wanted: Vec<(PartitionMeta, LogOptions)>) -> Vec<Arc<Log>> {
        if wanted.is_empty() {
            return Vec::new();
        }
        self.deps
            .engine
            .create_logs(wanted)
            .unwrap_or_else(|error| {
                warn!(%error, "logs of new partitions could not be made together");
                Vec::new()
            })
    }

    // ---- letting go ----

    /// Removes partitions and their data. An offline partition has only data.
    fn remove(&self, gone: &[PartitionMeta]) {
        for meta in gone {
            let key = (meta.topic_id, meta.partition);
            self.deps.following.unfollow(key);
            if let Some(Hosted::Online(gone)) = self.deps.partitions.remove(key) {
                gone.retire();
            }
        }
        self.delete_logs(gone);
    }

    fn delete_logs(&self, gone: &[PartitionMeta]) {
        let deleted = self.deps.engine.delete_logs(gone).unwrap_or_else(|error| {
            warn!(partitions = gone.len(), %error, "data of deleted partitions stays on disk; the next start removes it");
            Vec::new()
        });
        for (meta, deleted) in gone.iter().zip(deleted) {
            match deleted {
                Ok(()) | Err(StorageError::NotFound { .. }) => {}
                Err(error) => warn!(
                    topic = %meta.topic, partition = %meta.partition, %error,
                    "data of a deleted partition stays on disk; the next start removes it"
                ),
            }
        }
    }

    /// Removes the directories of partitions that this broker does not hold, if no data can be lost by that.
    /// The others are kept, but not served.
    fn remove_strays(&self, image: &ClusterImage) {
        if !self.has_own_registration(image) {
            return;
        }
        let mut strays = std::mem::take(&mut *self.strays.lock());
        strays.retain(|stray| {
            let held = self.deps.partitions.get((stray.topic_id, stray.partition));
            held.is_none() && self.give_up_stray(image, stray)
        });
        self.delete_logs(&strays);
    }

    /// Returns whether the directory is to be deleted. Otherwise it stays, or was set aside.
    fn give_up_stray(&self, image: &ClusterImage, meta: &PartitionMeta) -> bool {
        let placed = partition_at(image, (meta.topic_id, meta.partition));
        let moved_away = placed.is_some_and(|one| !one.replicas.contains(&self.deps.node));
        // A partition that came back from the tier lacks the records that were not uploaded, and this directory may have them.
        let was_recovered = placed.is_some_and(|one| one.leader_epoch.get() >= EPOCHS_SKIPPED);
        let is_empty = || has_no_records(&self.deps.engine.dir().join(meta.dir_name()));
        let reason = if image.was_deleted(meta.topic_id) {
            "its topic was deleted"
        } else if moved_away {
            "other brokers hold it now"
        } else if is_empty() {
            "its creation was cut off"
        } else {
            warn!(
                topic = %meta.topic, id = %meta.topic_id, partition = %meta.partition,
                "partition on disk belongs to no topic; it is kept and not served"
            );
            return false;
        };
        if self.deps.is_newcomer || was_recovered {
            let kept = set_aside::set_aside_log(&self.deps.engine, meta);
            warn!(topic = %meta.topic, id = %meta.topic_id, partition = %meta.partition, reason, ?kept, "leftover directory is kept and not used: the metadata may be older than it");
            return false;
        }
        info!(topic = %meta.topic, id = %meta.topic_id, partition = %meta.partition, reason, "leftover directory removed");
        true
    }
}

fn partition_at(image: &ClusterImage, key: Key) -> Option<&PartitionImage> {
    image.topic_by_id(key.0)?.partition(key.1)
}

/// Whether the log of this replica is required: the metadata has it as complete, or, while the partition has
/// no leader, as one that may have to decide which records were committed.
fn is_required(partition: &PartitionImage, node: NodeId) -> bool {
    partition.leader == Some(node)
        || partition.isr.contains(&node)
        || partition.elr.contains(&node)
        || (partition.leader.is_none() && partition.last_known_elr.contains(&node))
}

fn partition_meta(topic: &TopicImage, partition: PartitionId) -> PartitionMeta {
    PartitionMeta {
        topic_id: topic.id,
        topic: topic.name.clone(),
        partition,
    }
}

/// Whether a partition directory has no segments but empty files. A directory that cannot be read may have some.
fn has_no_records(dir: &Path) -> bool {
    std::fs::read_dir(reach(dir)).is_ok_and(|mut entries| {
        entries.all(|entry| {
            entry.is_ok_and(|entry| {
                let file = entry.file_name().to_str().and_then(parse_segment_name);
                file.is_none_or(|(_, kind)| kind != SegmentFileKind::Log)
                    || entry.metadata().is_ok_and(|file| file.len() == 0)
            })
        })
    })
}

#[cfg(test)]
#[path = "reconcile_tests.rs"]
mod tests;
