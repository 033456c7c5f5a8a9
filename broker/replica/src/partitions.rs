//! The partitions of this broker, by topic id and partition number.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::{Arc, OnceLock, Weak};

use highwater_cluster::liveness::health::FollowerConditions;
use highwater_cluster::moment::Moment;
use highwater_cluster::replication::leader::is_suspension;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch, Offset, PartitionId, TopicId};
use highwater_protocol::messages::{
    EpochSpan, LogHistory, PartitionsOfTopic, ReplicaLog, ReplicaLogsRequest, ReplicaLogsResponse,
    ReplicaToRebuild,
};
use highwater_storage::{Changes, Engine, Log};
use parking_lot::{Mutex, RwLock};

use crate::api_error::ApiError;
use crate::by_topic;
use crate::dirty_keys::DirtyKeys;
use crate::key::Key;
use crate::partition::{Partition, Skipped};

mod map;

use map::PartitionMap;

/// The controller learns this many of a log's leader epochs. Eligible replicas differ only in their last ones.
const REPORTED_EPOCHS_MAX: usize = 16;

/// A partition on this broker.
#[derive(Debug, Clone)]
pub enum Hosted {
    /// The log is open, and the replica may lead or follow.
    Online(Arc<Partition>),
    /// The log could not be opened: it is damaged, or the disk failed. The reason is for people.
    Offline(Arc<str>),
    /// The partition is new, and its log cannot be created for now: the disk is full, or there are no file
    /// descriptors left. Nothing is lost, so the controller must not take it for a damaged replica.
    Waiting(Arc<str>),
}

impl Hosted {
    fn is_offline(&self) -> bool {
        match self {
            Self::Online(partition) => partition.offline_reason().is_some(),
            Self::Offline(_) => true,
            Self::Waiting(_) => false,
        }
    }
}

/// All partitions of this broker.
#[derive(Debug, Default)]
pub struct Partitions {
    hosted: PartitionMap<Hosted>,
    /// Partitions led by this broker that have a new proposal for the in-sync replicas.
    proposals: Arc<DirtyKeys>,
    /// Partitions that were added or have gone offline since `unusable` was last updated.
    failures: Arc<DirtyKeys>,
    /// Partitions that were offline or waiting at the last update. Every heartbeat needs them, and must not visit
    /// thousands of healthy ones. Locked before `hosted`.
    unusable: Mutex<BTreeSet<Key>>,
    /// Replicas that cannot be used, each with the leader epoch in which that was noticed: the last one in
    /// which the old log may have reported.
    unused: RwLock<BTreeMap<Key, LeaderEpoch>>,
    /// When replicas were last rebuilt, and how long to wait before the next attempt if they fail again.
    rebuilds: RwLock<BTreeMap<Key, Rebuild>>,
    /// How well this broker works with the others, for the partitions that it begins to lead.
    conditions: Mutex<FollowerConditions>,
    /// The changes of the logs and the replicas. Until they are known, no scan is skipped.
    changes: OnceLock<Arc<Changes>>,
    /// The count of changes at the last tick, and its time.
    ticked: Mutex<(Option<u64>, Moment)>,
    skipped_tick: Skipped,
    /// The count of changes at the last checkpoint of the high watermarks.
    checkpointed: Mutex<Option<u64>>,
}

/// The last rebuild of a replica.
#[derive(Debug, Clone, Copy)]
struct Rebuild {
    at: Moment,
    /// Pause before the replica may be rebuilt again.
    pause_ms: u64,
}

/// Pause before a rebuilt replica that failed again is rebuilt once more; it doubles with each attempt. Every
/// attempt costs a leader epoch, and the clients of the partition have to look for its leader again.
const REBUILD_PAUSE_MS: u64 = 10_000;
const REBUILD_PAUSE_MAX_MS: u64 = 10 * 60_000;

impl Partitions {
    /// Whether no replica and no log has changed since the last call with this `seen`, which begins as `None`. Call it before a
    /// scan, so that a change during the scan counts for the next one.
    pub fn is_unchanged(&self, seen: &mut Option<u64>) -> bool {
        let count = self.changes.get().map(|changes| changes.count());
        std::mem::replace(seen, count) == count && count.is_some()
    }

    pub(crate) fn note_change(&self) {
        if let Some(changes) = self.changes.get() {
            changes.note();
        }
    }

    /// Time has passed: the leaders check which followers lag. Must be called several times within `lag_ms_max`. It costs
    /// nothing while all of them are at rest, because any other notes a change at each tick.
    pub fn on_isr_tick(&self, now: Moment, lag_ms_max: u64) {
        let mut ticked = self.ticked.lock();
        let gap_ms = now.millis_since(std::mem::replace(&mut ticked.1, now));
        // Leaders at rest must learn of a suspension, too.
        if self.is_unchanged(&mut ticked.0) && !is_suspension(gap_ms, lag_ms_max) {
            self.skipped_tick.set(now);
            return;
        }
        for partition in self.online() {
            partition.on_isr_tick(self.skipped_tick(), now);
        }
    }

    /// The time of the last tick that visited no partition.
    pub(crate) fn skipped_tick(&self) -> Moment {
        self.skipped_tick.get()
    }

    /// Checkpoints every high watermark that has changed, as a lower bound for the next start.
    pub fn checkpoint_high_watermarks(&self) {
        // Locked throughout, so that a shutdown does not skip what another thread has only begun.
        let mut seen = self.checkpointed.lock();
        if self.is_unchanged(&mut seen) {
            return;
        }
        for partition in self.online() {
            let (log, high_watermark) = (partition.log(), partition.high_watermark());
            if log.high_watermark_checkpoint() != high_watermark {
                log.checkpoint_high_watermark(high_watermark);
            }
        }
    }

    /// Tells all leaders how well the links and disks of their followers work. Must be called in every round of probes. It
    /// costs nothing while no broker is in trouble.
    pub fn on_conditions(&self, conditions: &FollowerConditions, now: Moment) {
        let before = std::mem::replace(&mut *self.conditions.lock(), conditions.clone());
        if before.troubled.is_empty() && conditions.troubled.is_empty() {
            return;
        }
        for partition in self.online() {
            partition.on_conditions(conditions, now);
        }
    }

    /// Tells a partition that has just begun to lead what [`Self::on_conditions`] has last told the others.
    pub(crate) fn share_conditions(&self, partition: &Partition, now: Moment) {
        // Locked throughout, so that it cannot overwrite what a later round tells the partition.
        let conditions = self.conditions.lock();
        if !conditions.troubled.is_empty() {
            partition.on_conditions(&conditions, now);
        }
    }

    /// Notifies partitions when more of their log is durable, or when it went offline. Also follows the engine's changes.
    pub fn notify_on_progress(self: &Arc<Self>, engine: &Engine) {
        let _ = self.changes.set(Arc::clone(engine.changes()));
        // Weak: the engine must not keep the partitions, which hold its logs, alive.
        let partitions = Arc::downgrade(self);
        engine.on_durable(Box::new(move |log: &Log| {
            let partitions = Weak::upgrade(&partitions);
            let key = (log.meta().topic_id, log.meta().partition);
            // A log that was deleted or set aside may still report, and its end says nothing about its successor.
            if let Some(partition) = partitions.and_then(|partitions| partitions.online_one(key))
                && std::ptr::eq(Arc::as_ptr(partition.log()), log)
            {
                partition.on_durable(log.durable_end());
            }
        }));
    }

    /// Adds a partition, or replaces the one under this key.
    pub fn insert(&self, key: Key, hosted: Hosted) {
        self.hosted.insert(key, hosted);
        self.note_change();
        // Its log may have gone offline before it could be found here.
        self.failures.mark(key);
    }

    /// Removes a partition.
    pub fn remove(&self, key: Key) -> Option<Hosted> {
        self.hosted.remove(key).inspect(|_| self.note_change())
    }

    /// The partition under this key. Takes no lock.
    pub fn get(&self, key: Key) -> Option<Hosted> {
        self.hosted.get(key)
    }

    /// The partition if its log is open, whatever its role.
    pub fn online_one(&self, key: Key) -> Option<Arc<Partition>> {
        match self.get(key) {
            Some(Hosted::Online(partition)) => Some(partition),
            Some(Hosted::Offline(_) | Hosted::Waiting(_)) | None => None,
        }
    }

    /// Where leaders announce that they propose other in-sync replicas.
    pub fn proposals(&self) -> &Arc<DirtyKeys> {
        &self.proposals
    }

    /// Where replicas announce that they have gone offline.
    pub fn failures(&self) -> &Arc<DirtyKeys> {
        &self.failures
    }

    /// The partitions that are offline or waiting, sorted, as far as `is_wanted` accepts them.
    fn unusable(&self, is_wanted: impl Fn(&Hosted) -> bool) -> Vec<Key> {
        let mut unusable = self.unusable.lock();
        unusable.extend(self.failures.take());
        let hosted = self.hosted.sorted();
        let mut wanted = Vec::new();
        unusable.retain(|key| {
            let found = hosted.get(key);
            let found = found.filter(|one| one.is_offline() || matches!(one, Hosted::Waiting(_)));
            if found.is_some_and(&is_wanted) {
                wanted.push(*key);
            }
            found.is_some()
        });
        wanted
    }

    /// All replicas that cannot be used: the log could not be opened, is missing, went offline, or was
    /// quarantined. Sorted.
    pub fn offline(&self) -> Vec<PartitionsOfTopic> {
        by_topic::partitions(self.unusable(Hosted::is_offline))
    }

    /// Records the replicas that cannot be used. `epoch_of` returns the leader epoch of a partition in the
    /// metadata that was last applied here; `None` if the metadata does not have the partition.
    pub fn note_unused(&self, epoch_of: impl Fn(Key) -> Option<LeaderEpoch>) {
        let offline = self.unusable(Hosted::is_offline);
        let mut unused = self.unused.write();
        let before = std::mem::take(&mut *unused);
        for key in offline {
            let epoch = before.get(&key).copied().or_else(|| epoch_of(key));
            unused.extend(epoch.map(|epoch| (key, epoch)));
        }
    }

    /// The replicas that [`Self::note_unused`] recorded.
    pub fn unused(&self) -> BTreeMap<Key, LeaderEpoch> {
        self.unused.read().clone()
    }

    /// The replica was recreated empty, so its reports now describe the new log. Until that succeeds it reports
    /// nothing, so no newer leader epoch is needed.
    pub fn rebuilt(&self, key: Key, now: Moment) {
        self.unused.write().remove(&key);
        let mut rebuilds = self.rebuilds.write();
        // A replica that worked for this long has probably failed for another reason than before.
        rebuilds.retain(|_, last| now.millis_since(last.at) < 2 * REBUILD_PAUSE_MAX_MS);
        let pause_ms = rebuilds.get(&key).map_or(REBUILD_PAUSE_MS, |last| {
            (2 * last.pause_ms).min(REBUILD_PAUSE_MAX_MS)
        });
        rebuilds.insert(key, Rebuild { at: now, pause_ms });
    }

    /// Whether the pause since the last rebuild of this replica is over.
    pub fn may_rebuild(&self, key: Key, now: Moment) -> bool {
        let rebuilds = self.rebuilds.read();
        rebuilds
            .get(&key)
            .is_none_or(|last| now.millis_since(last.at) >= last.pause_ms)
    }

    /// The replicas that this broker can rebuild in a later leader epoch than these, for the controller.
    pub fn to_rebuild(&self, now: Moment) -> Vec<ReplicaToRebuild> {
        let unused = self.unused.read();
        let due = unused
            .iter()
            .filter(|(key, _)| self.may_rebuild(**key, now));
        let replicas = due.map(|(key, leader_epoch)| ReplicaToRebuild {
            topic_id: key.0,
            partition: key.1,
            leader_epoch: *leader_epoch,
        });
        replicas.collect()
    }

    /// Positions of logs, which the controller compares before it elects a replica that is not in sync.
    pub fn replica_logs(
        &self,
        request: &ReplicaLogsRequest,
        broker_epoch: BrokerEpoch,
    ) -> ReplicaLogsResponse {
        let requested = request.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|partition| (topic.topic_id, *partition))
        });
        let (logs, histories) = requested.map(|key| self.replica_log(key)).unzip();
        ReplicaLogsResponse {
            broker_epoch,
            logs,
            histories,
        }
    }

    fn replica_log(&self, key: Key) -> (ReplicaLog, LogHistory) {
        let mut log = ReplicaLog {
            topic_id: key.0,
            partition: key.1,
            error: ErrorCode::PartitionOffline,
            last_epoch: None,
            end: Offset::ZERO,
            high_watermark: Offset::ZERO,
        };
        let found = self.online_one(key);
        let Some(partition) = found.filter(|partition| partition.offline_reason().is_none()) else {
            let (start, epochs) = (Offset::ZERO, Vec::new());
            return (log, LogHistory { start, epochs });
        };
        let (position, epochs) = partition.log().history(REPORTED_EPOCHS_MAX);
        log.error = ErrorCode::None;
        log.last_epoch = position.latest_epoch;
        log.end = position.end;
        log.high_watermark = partition.high_watermark();
        let epochs = epochs.into_iter().map(|one| EpochSpan {
            epoch: one.epoch,
            end: one.end_offset,
        });
        let (start, epochs) = (position.start, epochs.collect());
        (log, LogHistory { start, epochs })
    }

    /// All partitions whose logs are open, sorted.
    pub fn online(&self) -> Vec<Arc<Partition>> {
        self.online_in(..)
    }

    /// The partitions of one topic whose logs are open, sorted.
    pub fn online_of(&self, topic: TopicId) -> Vec<Arc<Partition>> {
        self.online_in((topic, PartitionId::ZERO)..=(topic, PartitionId::new(u32::MAX)))
    }

    fn online_in(&self, keys: impl RangeBounds<Key>) -> Vec<Arc<Partition>> {
        let hosted = self.hosted.sorted();
        let online = hosted.range(keys).filter_map(|(_, hosted)| match hosted {
            Hosted::Online(partition) => Some(Arc::clone(partition)),
            Hosted::Offline(_) | Hosted::Waiting(_) => None,
        });
        online.collect()
    }

    /// Number of replicas whose storage has failed or is damaged.
    pub fn failed_count(&self) -> usize {
        self.unusable(Hosted::is_offline).len()
    }

    /// Number of new replicas whose logs cannot be created yet.
    pub fn waiting_count(&self) -> usize {
        self.unusable(|one| matches!(one, Hosted::Waiting(_))).len()
    }

    /// Whether any replica is offline.
    pub fn has_offline(&self) -> bool {
        !self.offline().is_empty()
    }

    /// Number of replicas that cannot be used: those of [`Self::offline`], and new ones whose logs cannot be
    /// created yet.
    pub fn offline_count(&self) -> usize {
        self.unusable(|_| true).len()
    }
}

/// This broker does not lead the partition, or may not answer for it any more.
pub fn not_leader(partition: &Partition) -> ApiError {
    ApiError {
        code: ErrorCode::NotLeader,
        message: format!(
            "this broker does not lead partition {} of topic {}",
            partition.partition(),
            partition.topic()
        ),
    }
}

#[cfg(test)]
mod tests {
    use highwater_storage::Durability;

    use super::*;
    use crate::test_replica::{Replica, key};

    #[test]
    fn a_failed_replica_is_listed_as_offline_immediately() {
        let failures: [fn(&Replica); 2] = [
            |replica| replica.partition.quarantine("for the test".into()),
            |replica| replica.engine.delete_log(replica.log().meta()).unwrap(),
        ];
        for fail in failures {
            let replica = Replica::new(1, Durability::Replicated);
            let partitions = &replica.partitions;
            assert_eq!(partitions.offline(), []);
            fail(&replica);
            for _ in 0..2 {
                assert_eq!(partitions.offline(), by_topic::partitions([key()]));
            }
            let failed = partitions.remove(key()).unwrap();
            assert_eq!(partitions.offline_count(), 0);
            partitions.insert(key(), failed);
            assert!(partitions.has_offline());
            partitions.insert(key(), Hosted::Waiting("the disk is full".into()));
            assert_eq!(
                (partitions.has_offline(), partitions.offline_count()),
                (false, 1)
            );
        }
    }
}
