//! A partition on this broker: its log, and the decisions about it as leader or follower.
//!
//! Every method is synchronous, so no await can separate a check from the write that it guards. Waiting
//! happens in the broker's `service` and in the replica fetchers, on the results of these methods.
//!
//! There are two locks, taken in this order: `transition`, held while the role changes or the log is
//! truncated, which may wait for the disk; and `state`, held for every decision, which must never wait. The
//! log must not be flushed, trimmed or truncated under `state`, because it reports its durable end through
//! [`Partition::on_durable`].
//!
//! - `follow` how a follower handles the responses of its leader
//! - `holds` where the default retention stops
//! - `lead` what a leader does for producers, followers and the controller
//! - `follower_reads` what leader and follower do for consumers that read from the follower
//! - `rest` what a leader has missed while nothing changed
//! - `tier` its pointer into the tier, and eviction; `resume` how a follower skips what the tier has
//! - `traffic` counts of its appends
//! - `transactions` what it does for transactions, and how far they let readers of committed records read

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use highwater_cluster::replication::follower::PartitionFollower;
use highwater_cluster::replication::leader::{AckWhen, PartitionLeader, WrittenMeans};
use highwater_config::TopicConfig;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset, PartitionId, TopicId, TopicName};
use highwater_protocol::messages::EpochEnd;
use highwater_storage::compaction;
use highwater_storage::compaction::cleaned;
use highwater_storage::log::retention;
use highwater_storage::log::suspicion;
use highwater_storage::{
    Compaction, CompactionInput, Dirt, Durability, Log, LogHealth, LogOptions, OfflineReason,
    RetentionOutcome, StorageError,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::api_error::ApiError;
use crate::dirty_keys::DirtyKeys;
use crate::key::Key;
use crate::progress::{Progress, Reached, Watch};
use crate::volume::Volume;

#[cfg(test)]
mod compaction_tests;
#[cfg(test)]
mod duplicate_tests;
mod follow;
mod follower_reads;
mod holds;
mod lead;
mod rest;
mod resume;
#[cfg(test)]
mod tests;
mod tier;
#[cfg(test)]
pub(crate) mod tier_tests;
mod traffic;
mod transactions;
mod trim;

pub use follow::Followed;
pub use lead::{
    Acknowledgement, Appended, FollowerReadError, ForFollower, Lead, PartitionAppendError,
};
pub(crate) use rest::Skipped;
pub use traffic::Traffic;
pub use transactions::TransactionalWrite;

/// How long a commit of the journal waits for `state`, which an append holds while the disk blocks it.
const STATE_WAIT: Duration = Duration::from_millis(1);

/// A partition that this broker holds.
#[derive(Debug)]
pub struct Partition {
    topic: TopicName,
    topic_id: TopicId,
    partition: PartitionId,
    log: Arc<Log>,
    config: ArcSwap<TopicConfig>,
    tier: tier::Tier,
    readers: follower_reads::Readers,
    transition: Mutex<()>,
    state: Mutex<State>,
    /// The high watermark, published for readers; written under the state's lock.
    high_watermark: AtomicU64,
    /// The first offset that queues may need.
    held_from: AtomicU64,
    /// Requests that wait for the high watermark, the durable end or the role to change.
    progress: Progress,
    /// Followers that wait for the log to grow, or for a commit if they serve consumers.
    appended: Progress,
    /// Where leaders announce that they propose other in-sync replicas.
    proposals: Arc<DirtyKeys>,
    /// Where replicas announce that they have gone offline.
    failures: Arc<DirtyKeys>,
    /// The topic was deleted, or the replica moved to another broker: all holders must drop this partition.
    retired: AtomicBool,
    /// Why the log is quarantined: it must not be used, although it is not known to be damaged.
    quarantine: OnceLock<Arc<str>>,
}

#[derive(Debug)]
struct State {
    role: Role,
    /// The latest leader epoch that the metadata gave this replica.
    epoch: LeaderEpoch,
    /// A leader has led in every epoch from this one on, so its log still has all that it appended in them.
    led_since: LeaderEpoch,
    /// The role is idle only while the log notes the next epoch of the same leader.
    is_renewing: bool,
    /// The epochs of the last leadership that has ended, and its last high watermark.
    led_before: Option<(RangeInclusive<LeaderEpoch>, Offset)>,
    /// Why the leader epoch is not on disk yet: the disk has no space for it. No appends until it is written.
    unwritten_epoch: Option<Arc<str>>,
    /// Where a follower announces that its durable end has moved.
    reports: Option<Reports>,
    volume: Volume,
    traffic: Traffic,
    /// For each follower whose session has come to rest in this leadership.
    skipped_rounds: Vec<(NodeId, Arc<Skipped>)>,
}

impl State {
    fn give_up_role(&mut self, log: &Log) {
        // Early, but whoever reads the role waits for the lock that the caller holds.
        log.changes().note();
        self.skipped_rounds.clear();
        if let Role::Leader(leader) = std::mem::replace(&mut self.role, Role::Idle) {
            self.led_before = Some((self.led_since..=leader.epoch(), leader.high_watermark()));
        }
    }
}

#[derive(Debug)]
struct Reports {
    at_once: Arc<DirtyKeys>,
    with_next_fetch: Arc<DirtyKeys>,
}

#[derive(Debug)]
enum Role {
    /// Neither leader nor follower: the partition has no leader, or the log is not ready.
    Idle,
    Leader(Box<PartitionLeader>),
    Follower(PartitionFollower),
}

/// The parts of a partition that is opened.
#[derive(Debug)]
pub struct Opened {
    /// The name of its topic.
    pub topic: TopicName,
    /// The topic's settings in force.
    pub config: Arc<TopicConfig>,
    /// The open log.
    pub log: Arc<Log>,
    /// Where leaders announce that they propose other in-sync replicas.
    pub proposals: Arc<DirtyKeys>,
    /// Where replicas announce that they have gone offline.
    pub failures: Arc<DirtyKeys>,
}

/// The parameters for becoming follower.
#[derive(Debug, Clone, Copy)]
pub struct Follow {
    /// The broker that leads.
    pub leader: NodeId,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The leader came from an unclean election.
    pub is_unclean: bool,
}

impl Partition {
    /// Opens a partition. It has no role until the metadata gives it one.
    pub fn open(opened: Opened) -> Arc<Self> {
        let log = opened.log;
        let meta = log.meta();
        let (topic_id, partition) = (meta.topic_id, meta.partition);
        let failures = Arc::clone(&opened.failures);
        log.on_offline(move || failures.mark((topic_id, partition)));
        // A log may start late only because the disk has lost its first segments, which proves no commit.
        let known = if suspicion::is_suspect(&log) {
            Offset::ZERO
        } else {
            log.high_watermark_checkpoint().max(log.log_start())
        };
        Arc::new(Self {
            topic: opened.topic,
            topic_id,
            partition,
            log,
            config: ArcSwap::new(opened.config),
            tier: tier::Tier::default(),
            readers: follower_reads::Readers::default(),
            transition: Mutex::new(()),
            state: Mutex::new(State {
                role: Role::Idle,
                epoch: LeaderEpoch::ZERO,
                led_since: LeaderEpoch::ZERO,
                is_renewing: false,
                led_before: None,
                unwritten_epoch: None,
                reports: None,
                volume: Volume::default(),
                traffic: Traffic::default(),
                skipped_rounds: Vec::new(),
            }),
            high_watermark: AtomicU64::new(known.get()),
            held_from: AtomicU64::new(0),
            progress: Progress::default(),
            appended: Progress::default(),
            proposals: opened.proposals,
            failures: opened.failures,
            retired: AtomicBool::new(false),
            quarantine: OnceLock::new(),
        })
    }

    /// The name of the topic.
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// The id of the topic.
    pub fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// The number of the partition in its topic.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Topic id and partition number.
    pub fn key(&self) -> Key {
        (self.topic_id, self.partition)
    }

    /// The log.
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// The latest leader epoch that the metadata gave this replica.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.state.lock().epoch
    }

    /// The high watermark as far as this broker knows it: everything below is committed.
    pub fn high_watermark(&self) -> Offset {
        Offset::new(self.high_watermark.load(Ordering::Acquire))
    }

    /// The appends since this replica was opened.
    pub fn traffic(&self) -> Traffic {
        self.state.lock().traffic
    }

    // ---- roles ----

    /// Follows this leader in this epoch. An older epoch is ignored.
    pub fn become_follower(&self, follow: Follow) {
        let transition = self.transition.lock();
        let mut state = self.state.lock();
        if follow.epoch < state.epoch || self.is_retired() || self.quarantine.get().is_some() {
            return;
        }
        if let Role::Follower(follower) = &mut state.role
            && follower.epoch() == follow.epoch
            && follower.leader() == follow.leader
        {
            if follow.is_unclean {
                follower.on_unclean();
            }
            return;
        }
        state.epoch = follow.epoch;
        state.give_up_role(&self.log);
        state.volume.begin(self.log.size_bytes(), self.log.end());
        state.role = Role::Follower(PartitionFollower::new(
            follow.leader,
            follow.epoch,
            follow.is_unclean,
            self.high_watermark(),
        ));
        drop(state);
        drop(transition);
        self.progress.moved();
        self.appended.moved();
    }

    /// The partition has no leader in this epoch, or this broker must not lead it any more.
    pub fn become_idle(&self, epoch: LeaderEpoch) {
        self.end_role(epoch, |_| true);
    }

    /// Becomes idle in this epoch, unless there is a later one or the present role stays.
    fn end_role(&self, epoch: LeaderEpoch, ends: impl FnOnce(&Role) -> bool) {
        let transition = self.transition.lock();
        let mut state = self.state.lock();
        if epoch < state.epoch || !ends(&state.role) {
            return;
        }
        state.epoch = epoch;
        state.give_up_role(&self.log);
        drop(state);
        drop(transition);
        self.progress.moved();
        self.appended.moved();
    }

    /// Sets where this follower announces that more of its log is durable.
    pub fn report_to(&self, at_once: Arc<DirtyKeys>, with_next_fetch: Arc<DirtyKeys>) {
        self.state.lock().reports = Some(Reports {
            at_once,
            with_next_fetch,
        });
    }

    /// The log is durable up to `end`, or went offline.
    pub fn on_durable(&self, end: Offset) {
        let mut state = match self.state.try_lock_for(STATE_WAIT) {
            Some(state) => state,
            None if self.log.postpone_callbacks() => return,
            None => self.state.lock(),
        };
        let mut has_committed = false;
        let mut report_to = None;
        match &mut state.role {
            Role::Leader(leader) => {
                leader.on_durable(end);
                let high_watermark = leader.high_watermark();
                has_committed = self.publish_as(leader);
                state.volume.on_committed(high_watermark);
            }
            Role::Follower(_) => {
                if let Some(reports) = &state.reports {
                    // In a `replicated` topic no acknowledgement waits for it.
                    match self.config().durability {
                        highwater_config::Durability::Replicated => {
                            reports.with_next_fetch.mark(self.key());
                        }
                        _ => report_to = Some(Arc::clone(&reports.at_once)),
                    }
                }
            }
            Role::Idle => {}
        }
        let appended = state.volume.appended();
        drop(state);
        // The replica fetcher needs `state` as soon as it wakes up.
        if let Some(marks) = report_to {
            marks.mark(self.key());
        }
        match self.log.health() {
            LogHealth::Offline(_) => self.progress.moved(),
            LogHealth::Online | LogHealth::DiskFull if has_committed => self.grown_to(appended),
            LogHealth::Online | LogHealth::DiskFull => {
                self.progress.wake_acknowledgements(self.reached(appended));
            }
        }
    }

    // ---- both ----

    /// The topic's settings in force.
    pub fn config(&self) -> Guard<Arc<TopicConfig>> {
        self.config.load()
    }

    /// Applies the topic's settings to the log. The settings by which a leader commits come with
    /// [`Self::become_leader`], together with the in-sync replicas.
    ///
    /// Returns whether the topic becomes `synced`.
    pub fn configure(&self, config: Arc<TopicConfig>, options: LogOptions) -> bool {
        let is_synced = options.durability == Durability::Synced;
        let becomes_synced = is_synced && self.log.options().durability != Durability::Synced;
        self.log.set_options(options);
        self.config.store(config);
        self.note_change();
        becomes_synced
    }

    /// Whether producers and consumers may use the partition.
    ///
    /// # Errors
    /// An error with `code` while the topic is being restored.
    pub fn check_live(&self, code: ErrorCode) -> Result<(), ApiError> {
        let (state, command) = match self.config.load().restore_id {
            None => return Ok(()),
            Some(highwater_protocol::messages::RECOVERY_ID) => {
                ("recovered from the store", "tier recover")
            }
            Some(_) => ("restored from a backup", "backup restore"),
        };
        let topic = &self.topic;
        let message = format!(
            "topic {topic} is being {state}, and opens when `highwater {command}` is complete"
        );
        Err(ApiError { code, message })
    }

    /// Checks that the offsets of the partition are its own to assign.
    ///
    /// # Errors
    /// An error that no client retries, if the topic is a mirror.
    pub fn check_not_mirror(&self) -> Result<(), ApiError> {
        if self.config.load().mirror_id.is_none() {
            return Ok(());
        }
        let message = format!(
            "topic {} is a mirror, and is read-only until `highwater mirror promote`",
            self.topic
        );
        let code = ErrorCode::InvalidTopic;
        Err(ApiError { code, message })
    }

    /// How far the log was compacted; `None` if the topic is not compacted.
    pub fn clean_end(&self) -> Option<Offset> {
        let compacts = self.config().cleanup_policy.compacts();
        compacts.then(|| cleaned::clean_end(&self.log))
    }

    /// How much the log would gain from compaction; `None` if the topic is not compacted, or the log is offline.
    pub fn dirt(&self, now: ExpiryTime) -> Option<Dirt> {
        // A leader without followers gets no fetch that would move the settled end.
        if let Role::Leader(leader) = &self.state.lock().role
            && self.config().cleanup_policy.compacts()
        {
            self.settle(leader);
        }
        compaction::dirt(&self.log, now, self.last_stable())
    }

    /// Begins to compact the log, on leaders and followers; `None` if there is nothing to do. As with retention, nothing
    /// is removed while the partition has no leader.
    ///
    /// # Errors
    /// [`StorageError`]
    pub fn begin_compaction(
        &self,
        now: ExpiryTime,
        memory_bytes: usize,
    ) -> Result<Option<Compaction>, StorageError> {
        match &self.state.lock().role {
            Role::Idle => return Ok(None),
            Role::Leader(leader) => self.settle(leader),
            Role::Follower(_) => {}
        }
        compaction::begin(
            &self.log,
            &CompactionInput {
                now,
                stable_end: self.last_stable(),
                high_watermark: self.high_watermark(),
                memory_bytes,
            },
        )
    }

    /// A pass is complete: a follower reports its new clean end.
    pub fn on_compacted(&self) {
        let state = self.state.lock();
        if let (Role::Follower(_), Some(reports)) = (&state.role, &state.reports) {
            reports.at_once.mark(self.key());
        }
    }

    /// Deletes what is past its retention, on leaders and followers. While the partition has no leader nothing is
    /// deleted: after a recovery of the metadata quorum the settings may be outdated, on all replicas at once. If the
    /// partition uses the tier, its pointer says what is deleted.
    ///
    /// # Errors
    /// [`StorageError`]
    pub fn apply_retention(&self, now: ExpiryTime) -> Result<RetentionOutcome, StorageError> {
        if matches!(self.state.lock().role, Role::Idle) {
            return Ok(RetentionOutcome::default());
        }
        if self.uses_tier() {
            return self.age(now).map(|()| RetentionOutcome::default());
        }
        self.apply_retention_with_holds(now)
    }

    /// Like [`Self::apply_retention`] for `retention.bytes` alone.
    ///
    /// # Errors
    /// [`StorageError`]
    pub fn apply_size_retention(&self) -> Result<RetentionOutcome, StorageError> {
        if self.config().retention_bytes.is_none()
            || self.uses_tier()
            || matches!(self.state.lock().role, Role::Idle)
        {
            return Ok(RetentionOutcome::default());
        }
        retention::apply_size(&self.log, self.high_watermark())
    }

    /// Syncs everything that the log has at this moment. Returns `false` if that was impossible because the machine
    /// lacks a resource: call it again later. If the sync fails, the log goes offline and the controller is informed.
    #[must_use]
    pub fn make_durable(&self) -> bool {
        let end = self.log.end();
        if self.log.durable_end() >= end || self.offline_reason().is_some() {
            return true;
        }
        match self.log.flush() {
            Err(error) if error.is_transient() => self.log.durable_end() >= end,
            _ => true,
        }
    }

    /// The topic was deleted, or the replica moved to another broker: ends appends and wakes all waiters.
    pub fn retire(&self) {
        let transition = self.transition.lock();
        let mut state = self.state.lock();
        self.retired.store(true, Ordering::Release);
        state.give_up_role(&self.log);
        drop(state);
        drop(transition);
        self.progress.moved();
        self.appended.moved();
    }

    /// Whether [`Self::retire`] was called.
    pub fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }

    /// Quarantines the replica: its log must not be used any more, and all its data is kept. The replica is
    /// offline until it is rebuilt.
    pub fn quarantine(&self, reason: Arc<str>) {
        let mut state = self.state.lock();
        tracing::error!(
            topic = %self.topic, partition = %self.partition, %reason,
            "replica is quarantined; its data is kept"
        );
        let _ = self.quarantine.set(reason);
        self.failures.mark(self.key());
        state.give_up_role(&self.log);
        drop(state);
        self.progress.moved();
        self.appended.moved();
    }

    /// Whether the replica is offline.
    pub fn is_offline(&self) -> bool {
        self.quarantine.get().is_some() || matches!(self.log.health(), LogHealth::Offline(_))
    }

    /// Why the replica is offline; `None` if it is online.
    pub fn offline_reason(&self) -> Option<String> {
        if let Some(reason) = self.quarantine.get() {
            return Some(reason.to_string());
        }
        match self.log.health() {
            LogHealth::Offline(reason) => Some(reason.to_string()),
            LogHealth::Online | LogHealth::DiskFull => None,
        }
    }

    /// Whether the log is offline only because the storage engine was closed.
    pub fn is_closed(&self) -> bool {
        matches!(self.log.health(), LogHealth::Offline(reason) if matches!(*reason, OfflineReason::Closed))
    }

    /// Registers a waiter for the high watermark or the role.
    pub fn watch(&self, notify: &Arc<Notify>) -> Watch {
        self.progress.watch(notify)
    }

    /// Marks the partition in `marks` when an acknowledgement may be due, or may have failed.
    pub fn mark_acknowledgement(&self, marks: &Arc<DirtyKeys>, when: AckWhen) -> Watch {
        self.progress.mark_acknowledgement(marks, self.key(), when)
    }

    /// Marks the partition in `marks` whenever its high watermark or its role changes.
    pub fn mark_progress(&self, marks: &Arc<DirtyKeys>) -> Watch {
        self.progress.mark(marks, self.key())
    }

    /// Registers a waiter for growth of the log.
    pub fn watch_log_end(&self, notify: &Arc<Notify>) -> Watch {
        self.appended.watch(notify)
    }

    /// Marks the partition in `marks` whenever its log grows or its role changes.
    pub fn mark_log_end(&self, marks: &Arc<DirtyKeys>) -> Watch {
        self.appended.mark(marks, self.key())
    }

    /// More records may be readable: wakes the waiters for which they may be enough.
    fn grown(&self) {
        let appended = self.state.lock().volume.appended();
        self.grown_to(appended);
    }

    /// Like [`Self::grown`], with the total of appended bytes.
    fn grown_to(&self, appended_bytes: u64) {
        self.progress.grown(self.reached(appended_bytes));
    }

    fn reached(&self, appended_bytes: u64) -> Reached {
        Reached {
            appended_bytes,
            high_watermark: self.high_watermark(),
            durable_end: self.log.durable_end(),
        }
    }

    /// Lower bound of the readable bytes, in the count that [`Watch::sleep_until`] uses.
    pub fn readable_bytes(&self) -> u64 {
        self.state.lock().volume.readable()
    }

    /// Returns whether the high watermark has moved. The caller then wakes the waiters, once it holds no lock.
    fn publish(&self, high_watermark: Offset) -> bool {
        let now = high_watermark.get();
        let has_moved = self.high_watermark.swap(now, Ordering::AcqRel) != now;
        if has_moved {
            self.note_change();
            self.progress.mark_readers();
        }
        has_moved
    }

    fn epoch_end(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        self.log.end_offset_for(epoch).map(|found| EpochEnd {
            epoch: found.epoch,
            end: found.end_offset,
        })
    }
}

/// What counts as written on a replica, by the topic's durability.
pub fn written_means(durability: Durability) -> WrittenMeans {
    match durability {
        Durability::Synced => WrittenMeans::Durable,
        Durability::Replicated => WrittenMeans::Appended,
    }
}
