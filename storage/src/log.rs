//! The log of one partition: the state that its operations share.
//!
//! Three locks, taken in this order: `sync` (checkpoints, seals, trimming: may be held for long), `data` (one sync of the
//! batches at a time) and `writer` (appends: never waits for the disk as long as the background threads keep ahead).
//! Readers take none of them. The journal's `flights` and `ring` come between `data` and `writer`.
//!
//! A log is made of parts with one job each. [`offsets`] and [`segments`] state their invariants, which `check` asserts in debug
//! builds.
//!
//! The methods of [`Log`] append, read, sync, trim and truncate. Any other work on a log, such as retention, compaction or the
//! handling of damage, is a function of the module that has that job.

pub mod aborted_index;
pub(crate) mod append;
pub mod checkpoint;
mod checkpointing;
pub mod cold_read;
pub(crate) mod epoch_checkpoint;
pub(crate) mod flush;
pub(crate) mod header_checks;
pub(crate) mod health;
mod jobs;
pub mod known_damage;
mod offsets;
pub(crate) mod partition_meta;
pub(crate) mod read;
pub mod read_damage;
pub(crate) mod restart;
pub mod retention;
pub(crate) mod rounds;
pub(crate) mod sealed_sum;
pub(crate) mod segments;
pub(crate) mod space;
pub mod suspicion;
pub(crate) mod transactions;
pub(crate) mod trim;
pub(crate) mod trimmed;
pub(crate) mod write_back;

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};

use highwater_protocol::control_batch::{Control, ControlError, Marker};
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::record_batch::BatchHeader;
use parking_lot::{Mutex, RwLock};

use self::aborted_index::AbortedPlaces;
use self::checkpoint::{Checkpoint, RecoveryPoint};
use self::epoch_checkpoint::{EpochCache, EpochEnd};
use self::health::{Health, LogHealth};
use self::jobs::Jobs;
use self::known_damage::KnownDamage;
use self::offsets::Offsets;
use self::partition_meta::PartitionMeta;
use self::segments::{Segments, index_of};
use self::suspicion::SuspectMarks;
use self::transactions::Transactions;
use self::trimmed::Trimmed;
use crate::compaction::cleaned;
use crate::compaction::{Cleaned, CompactionState};
use crate::engine::background::{DurableCallback, Shared};
use crate::engine::changes::Changes;
use crate::engine::options::LogOptions;
use crate::engine::preallocation::KeptZeros;
use crate::error::{DamageKind, OfflineReason, ReadError, StorageError};
use crate::io::map::MapWriter;
use crate::io::pages::BLOCK_BYTES;
use crate::io::small_file;
use crate::producer::tracking::{Earlier, ProducerTracking, Rebuilt};
use crate::segment::tail::{Prepared, Tail};
use crate::segment::time_index::IndexBuilder;
use crate::segment::{BatchPlace, KnownTimes, Segment};

/// The extent of a log at one moment; see [`Log::position`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// Log start.
    pub start: Offset,
    /// Log end.
    pub end: Offset,
    /// The latest leader epoch; `None` if the log has none.
    pub latest_epoch: Option<LeaderEpoch>,
}

/// The active segment, which receives appends.
#[derive(Debug)]
pub(crate) struct Active {
    pub(crate) segment: Arc<Segment>,
    pub(crate) tail: Arc<Tail>,
    pub(crate) writer: MapWriter,
    pub(crate) position: u64,
}

/// State for appends; one appender at a time.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    pub(crate) options: LogOptions,
    pub(crate) active: Option<Active>,
    pub(crate) prepared: Option<Prepared>,
    /// Only until a segment becomes active.
    pub(crate) kept_zeros: Option<KeptZeros>,
    /// Names in the directory have changed since its last sync.
    pub(crate) names_dirty: bool,
    /// The empty file of the first segment is unused, and its name is durable.
    pub(crate) has_first_file: bool,
    pub(crate) epochs_dirty: bool,
    /// The latest epoch has no records, and the file of the epochs has none that begins at the log end. Such an epoch is no
    /// reason to write the file, and neither is its removal.
    pub(crate) has_unused_epoch: bool,
    pub(crate) latest_epoch: Option<LeaderEpoch>,
    pub(crate) unrequested_bytes: u64,
    /// The number of the newest sync that has read the log end.
    pub(crate) syncs_begun: u64,
    /// `syncs_begun` when the log got its newest pin in the journal.
    pub(crate) pinned_at: Option<u64>,
    /// Reused, so that an append does not allocate memory.
    pub(crate) places: Vec<BatchPlace>,
    /// The markers among them, with their offsets.
    pub(crate) markers: Vec<(Offset, Marker)>,
    pub(crate) producers: ProducerTracking,
    /// A segment before which all are sealed, and its base. That holds for as long as it is listed: only a truncation takes a
    /// seal away, and it removes all later segments.
    pub(crate) sealed_before: (Offset, Weak<Segment>),
}

impl Writer {
    /// The segments from the first unsealed one on. Does not look at the sealed ones again, of which there may be very many.
    pub(crate) fn skip_sealed<'a>(&mut self, list: &'a [Arc<Segment>]) -> &'a [Arc<Segment>] {
        let (base, known) = &self.sealed_before;
        let start = index_of(list, *base, known.as_ptr()).unwrap_or(0);
        let sealed = list[start..].iter().take_while(|one| one.is_sealed());
        let (before, rest) = list.split_at(start + sealed.count());
        if let Some(segment) = rest.first().or(before.last()) {
            self.sealed_before = (segment.base, Arc::downgrade(segment));
        }
        rest
    }

    /// An append begins.
    pub(crate) fn begin_input(&mut self) {
        self.places.clear();
        self.markers.clear();
    }

    /// Reads a control batch of the append.
    pub(crate) fn note_marker(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), ControlError> {
        if header.is_control
            && let Control::Marker(marker) = Control::parse(batch)?
        {
            self.markers.push((header.base_offset, marker));
        }
        Ok(())
    }
}

/// State for syncs of the batches.
#[derive(Debug, Default)]
pub(crate) struct DataState {
    /// No further sync proves anything. The reason for being offline may be an earlier one.
    pub(crate) has_failed_sync: bool,
    /// The log was deleted or set aside, so its path may be another log's.
    pub(crate) has_left_dir: bool,
}

/// State for checkpoints.
#[derive(Debug, Default)]
pub(crate) struct SyncState {
    pub(crate) checkpoint: Checkpoint,
    /// The checkpoint is out of date, or is neither in its file nor shared.
    pub(crate) checkpoint_dirty: bool,
    /// The checkpoint is shared, and the log's own file has an older one.
    pub(crate) is_checkpoint_shared: bool,
    /// This session has allocated both slots of the log's own file.
    pub(crate) is_checkpoint_reserved: bool,
    /// The sequence number that the log's own file is known to have. A shared checkpoint continues only that one.
    pub(crate) own_sequence: u64,
    /// When a sync first left the checkpoint or the epochs to a later one.
    pub(crate) deferred_since: Option<std::time::Instant>,
    /// When the last successful sync began. A run that can be replayed has no clock.
    pub(crate) synced_at: Option<std::time::Instant>,
    /// The name of the checkpoint file is known to be durable.
    pub(crate) is_checkpoint_named: bool,
    /// The files would mislead the next recovery, so the next sync must write the epochs and the checkpoint.
    pub(crate) is_checkpoint_urgent: bool,
    pub(crate) index_written: IndexWritten,
    /// Offset of the newest producer snapshot.
    pub(crate) producer_snapshot: Option<Offset>,
    pub(crate) last_producer_snapshot: Option<std::time::Instant>,
    /// So many more snapshots are written without removing older ones.
    pub(crate) snapshots_before_removal: usize,
    pub(crate) trimmed: Trimmed,
}

/// How much of the last segment's index is written to its files.
#[derive(Debug, Clone, Default)]
pub(crate) struct IndexWritten {
    /// Base offset of the segment.
    pub(crate) segment: Offset,
    /// Length and checksum of the offset index file.
    pub(crate) offsets: (usize, crc32fast::Hasher),
    /// Length and checksum of the time index file.
    pub(crate) times: (usize, crc32fast::Hasher),
}

impl IndexWritten {
    /// State for files that contain exactly these entries.
    pub(crate) fn of(segment: Offset, index: &IndexBuilder) -> Self {
        let summed = |bytes: &[u8]| {
            let mut crc = crc32fast::Hasher::new();
            crc.update(bytes);
            (bytes.len(), crc)
        };
        Self {
            segment,
            offsets: summed(&index.offsets),
            times: summed(&index.times),
        }
    }
}

/// The log of one partition.
pub struct Log {
    pub(crate) me: Weak<Self>,
    pub(crate) shared: Arc<Shared>,
    meta: PartitionMeta,
    pub(crate) dir: Arc<Path>,
    pub(crate) offsets: Offsets,
    pub(crate) segments: Segments,
    pub(crate) epochs: RwLock<EpochCache>,
    pub(crate) health: Health,
    pub(crate) jobs: Jobs,
    pub(crate) writer: Mutex<Writer>,
    pub(crate) sync: Mutex<SyncState>,
    pub(crate) data: Mutex<DataState>,
    /// The number of the newest sync that has succeeded; see [`Writer::syncs_begun`].
    syncs_done: AtomicU64,
    pub(crate) known_times: KnownTimes,
    pub(crate) transactions: Transactions,
    aborted_places: Mutex<AbortedPlaces>,
    pub(crate) earlier: Earlier,
    pub(crate) compaction: CompactionState,
    pub(crate) suspect_marks: SuspectMarks,
    pub(crate) known_damage: KnownDamage,
    on_durable: OnceLock<DurableCallback>,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log")
            .field("dir", &self.dir)
            .field("start", &self.log_start())
            .field("durable_end", &self.durable_end())
            .field("end", &self.end())
            .finish_non_exhaustive()
    }
}

/// The initial state of a log; by default that of an empty one.
#[derive(Debug, Default)]
pub(crate) struct LogParts {
    pub(crate) options: LogOptions,
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) epochs: EpochCache,
    pub(crate) checkpoint: Checkpoint,
    /// See [`SyncState::is_checkpoint_shared`].
    pub(crate) is_checkpoint_shared: bool,
    pub(crate) end: Offset,
    pub(crate) index_written: IndexWritten,
    /// The checkpoint file differs from the state in memory, or file names may not be durable.
    pub(crate) dirty: bool,
    /// The epoch file differs from the state in memory.
    pub(crate) epochs_dirty: bool,
    /// See [`SyncState::is_checkpoint_urgent`].
    pub(crate) is_checkpoint_urgent: bool,
    /// See [`Writer::has_first_file`].
    pub(crate) has_first_file: bool,
    pub(crate) producers: Rebuilt,
    pub(crate) cleaned: Cleaned,
}

impl Log {
    /// The disk space of a log beside its segments: its directory, its name, its epochs and the two slots of its checkpoint.
    pub const OWN_DISK_BYTES: u64 = 5 * BLOCK_BYTES;

    pub(crate) fn new(
        shared: &Arc<Shared>,
        meta: PartitionMeta,
        dir: &Path,
        parts: LogParts,
    ) -> Arc<Self> {
        let transactions = Transactions::default();
        transactions.replace(&parts.producers.producers, parts.producers.transactions);
        let log = Arc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            shared: Arc::clone(shared),
            meta,
            dir: Arc::from(dir),
            offsets: Offsets::new(&parts.checkpoint, parts.end),
            segments: Segments::new(parts.segments),
            health: Health::default(),
            jobs: Jobs::default(),
            syncs_done: AtomicU64::new(0),
            known_times: KnownTimes::default(),
            aborted_places: Mutex::default(),
            writer: Mutex::new(Writer {
                options: parts.options,
                names_dirty: parts.dirty,
                has_first_file: parts.has_first_file,
                epochs_dirty: parts.epochs_dirty,
                latest_epoch: parts.epochs.latest(),
                producers: ProducerTracking {
                    state: parts.producers.producers.paid_from(&shared.producers),
                    unsaved_bytes: parts.producers.scanned_bytes,
                    ..ProducerTracking::default()
                },
                ..Writer::default()
            }),
            epochs: RwLock::new(parts.epochs),
            sync: Mutex::new(SyncState {
                checkpoint: parts.checkpoint,
                checkpoint_dirty: parts.dirty,
                is_checkpoint_shared: parts.is_checkpoint_shared,
                own_sequence: parts.checkpoint.sequence,
                is_checkpoint_urgent: parts.is_checkpoint_urgent,
                index_written: parts.index_written,
                producer_snapshot: parts.producers.snapshot,
                ..SyncState::default()
            }),
            data: Mutex::default(),
            transactions,
            earlier: Earlier::default(),
            compaction: CompactionState::new(parts.cleaned),
            suspect_marks: SuspectMarks::default(),
            known_damage: KnownDamage::default(),
            on_durable: OnceLock::new(),
        });
        shared.allowance.register(&log);
        log
    }

    // ---- properties ----

    /// The partition.
    #[must_use]
    pub const fn meta(&self) -> &PartitionMeta {
        &self.meta
    }

    /// The directory of the log.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Log start: the first offset.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.offsets.start()
    }

    /// Log end: the offset of the next record.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.offsets.end()
    }

    /// Durable end: everything before it survives a power loss.
    #[must_use]
    pub fn durable_end(&self) -> Offset {
        self.offsets.durable()
    }

    /// Bytes of all batches.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.segments.log_bytes(&self.segments.list())
    }

    /// The disk space that a copy of the log needs, in whole blocks and without space ahead. Asks no file for its size.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        Self::OWN_DISK_BYTES + self.segments.disk_bytes()
    }

    /// The number of segments.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Whether the log is usable.
    #[must_use]
    pub fn health(&self) -> LogHealth {
        self.health.get()
    }

    /// The changes of all logs of this log's engine.
    #[must_use]
    pub fn changes(&self) -> &Changes {
        &self.shared.changes
    }

    /// Changes the options, starting with the next append.
    pub fn set_options(&self, options: LogOptions) {
        let mut writer = self.writer.lock();
        let before = self.sync_limits(&writer).after_ms;
        writer.options = options;
        let after_ms = self.sync_limits(&writer).after_ms;
        // Appends would rely on the timer that runs with the longer delay.
        if after_ms < before && self.jobs.timer.take() {
            self.arm_timer(after_ms);
        }
    }

    /// The current options.
    #[must_use]
    pub fn options(&self) -> LogOptions {
        self.writer.lock().options.clone()
    }

    /// Stores a high watermark for the next start. It is written with the next checkpoint; an older value is a valid
    /// lower bound.
    pub fn checkpoint_high_watermark(&self, high_watermark: Offset) {
        // Without readers, the transactions that have ended would fill the memory.
        self.transactions.last_stable(high_watermark);
        self.offsets.set_high_watermark(high_watermark);
    }

    /// The stored high watermark, never past the log end.
    #[must_use]
    pub fn high_watermark_checkpoint(&self) -> Offset {
        self.offsets.high_watermark()
    }

    /// The last stable offset for a high watermark: the records before it are committed and belong to no open
    /// transaction.
    #[must_use]
    pub fn last_stable(&self, high_watermark: Offset) -> Offset {
        if self.transactions.is_unstable() {
            // The next snapshot lacks the transactions that end before it. With a lower high watermark after a restart they
            // would count as stable too early, and a new follower would take their markers for lost.
            self.offsets.advance_high_watermark(high_watermark);
        }
        let stable = self.transactions.last_stable(high_watermark);
        // An open transaction may be older than the log start.
        stable.max(self.log_start().min(high_watermark))
    }

    /// Sets the callback that is called after the durable end has advanced and after the log has gone offline, on the
    /// thread that did it. It must not block, and must not flush, trim or truncate the log. Only the first callback is
    /// used.
    pub fn on_durable(&self, callback: DurableCallback) {
        let _ = self.on_durable.set(callback);
    }

    /// Sets the callback that is called at the moment at which the log goes offline. Unlike [`Log::on_durable`] it does not
    /// wait for a flush thread, which a failing disk may block. It runs under the log's locks, so it must not use the
    /// log. Only the first callback is used.
    pub fn on_offline(&self, callback: impl Fn() + Send + Sync + 'static) {
        self.health.on_offline(Box::new(callback));
    }

    pub(crate) fn notify_durable(&self) {
        if let Some(callback) = self.on_durable.get() {
            callback(self);
        }
        if let Some(callback) = self.shared.on_durable.get() {
            callback(self);
        }
    }

    /// Takes the log offline and notifies the waiters; the first reason is kept.
    pub(crate) fn go_offline(&self, reason: OfflineReason) -> Arc<OfflineReason> {
        let (reason, is_first) = self.set_offline(reason);
        self.note_io_failure();
        if is_first {
            self.notify_durable();
        }
        reason
    }

    /// Records for the next start that the disk failed, if that is why the log is offline.
    pub(crate) fn note_io_failure(&self) {
        let Some(reason) = self.health.offline_reason() else {
            return;
        };
        let failed = match &**reason {
            OfflineReason::SyncFailed(_) => true,
            // A full disk or a lack of file descriptors loses nothing that was durable.
            OfflineReason::Io(error) => !error.is_transient(),
            OfflineReason::Damaged(damage) => matches!(damage.kind, DamageKind::Unreadable(_)),
            OfflineReason::DamagedBefore(_) | OfflineReason::Interrupted => false,
            OfflineReason::Deleted | OfflineReason::SetAside | OfflineReason::Closed => false,
        };
        if failed {
            self.shared
                .note_failure(small_file::parent(&self.dir), reason);
        }
    }

    /// Takes the log offline. Returns whether it was online before.
    pub(crate) fn set_offline(&self, reason: OfflineReason) -> (Arc<OfflineReason>, bool) {
        let (reason, is_first) = self.health.set_offline(reason);
        if is_first {
            self.changes().note();
            self.health.notify_offline();
            match &*reason {
                OfflineReason::Deleted | OfflineReason::SetAside | OfflineReason::Closed => {}
                reason => tracing::error!(log = %self.dir.display(), %reason, "log goes offline"),
            }
        }
        (reason, is_first)
    }

    pub(crate) fn check_online(&self) -> Result<(), Arc<OfflineReason>> {
        let reason = self.health.offline_reason();
        reason.map_or(Ok(()), |reason| Err(Arc::clone(reason)))
    }

    /// Like [`Log::check`], for callers that do not hold the writer lock: an append violates the invariants for a
    /// moment while it publishes its parts.
    pub(crate) fn check_between_appends(&self) {
        if cfg!(debug_assertions) {
            let _writer = self.writer.lock();
            self.check();
        }
    }

    /// Checks the invariants of the parts. The caller holds the writer lock.
    pub(crate) fn check(&self) {
        if cfg!(debug_assertions) {
            self.offsets.check();
            self.segments.check(self.end());
        }
    }

    // ---- epochs ----

    /// Log start, log end and latest epoch of one moment. Read separately, they could be from before and after a
    /// truncation, and claim records of an epoch up to an offset where only an obsolete epoch had any.
    #[must_use]
    pub fn position(&self) -> Position {
        // A truncation changes log end and epochs under this lock.
        let epochs = self.epochs.read();
        Position {
            start: self.log_start(),
            end: self.end(),
            latest_epoch: epochs.latest(),
        }
    }

    /// The [position](Self::position), and from the same moment the ends of the latest `count` epochs that have records, the
    /// oldest first.
    #[must_use]
    pub fn history(&self, count: usize) -> (Position, Vec<EpochEnd>) {
        let epochs = self.epochs.read();
        let position = Position {
            start: self.log_start(),
            end: self.end(),
            latest_epoch: epochs.latest(),
        };
        let mut ends = Vec::new();
        let mut end_offset = position.end;
        for &(epoch, from) in epochs.entries().iter().rev() {
            if ends.len() == count || end_offset <= position.start {
                break;
            }
            if from < end_offset {
                ends.push(EpochEnd { epoch, end_offset });
                end_offset = from;
            }
        }
        ends.reverse();
        (position, ends)
    }

    /// The latest leader epoch.
    #[must_use]
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.read().latest()
    }

    /// The leader epoch of an offset; see [`EpochCache::epoch_at`].
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.read().epoch_at(offset)
    }

    /// The end of an epoch in this log; see [`EpochCache::end_offset_for`].
    #[must_use]
    pub fn end_offset_for(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        let epochs = self.epochs.read();
        epochs.end_offset_for(epoch, self.end())
    }

    /// Begins the epoch of a new leader at the log end. The epoch is durable with its first record, whose batch names it.
    /// Until then a start may not find it, unless [`Self::keep_epoch`] is called. Only a compacted log that was still being
    /// filled has something to write now.
    ///
    /// # Errors
    /// The epoch is older than the latest; the log is offline; the disk is full or failing.
    pub fn assign_epoch(&self, epoch: LeaderEpoch) -> Result<(), StorageError> {
        let _sync = self.lock_sync();
        self.check_online().map_err(StorageError::Offline)?;
        {
            let mut writer = self.writer.lock();
            if let Some(latest) = writer.latest_epoch.filter(|latest| epoch < *latest) {
                let found = epoch;
                return Err(StorageError::EpochWentBack { latest, found });
            }
            let (mut epochs, end) = (self.epochs.write(), self.end());
            let last = epochs.entries().last();
            let replaces_one = last.is_some_and(|(_, start)| *start >= end);
            if epochs.assign(epoch, end) {
                writer.has_unused_epoch |= !replaces_one;
                writer.epochs_dirty |= !writer.has_unused_epoch;
            }
            drop(epochs);
            writer.latest_epoch = Some(epoch);
            // Another leader may have ended transactions in the meantime.
            writer.producers.guards.clear();
            // In a log without records there is nothing about which two replicas could disagree.
            if writer.epochs_dirty && !self.segments.is_empty() {
                self.arm_timer(writer.options.timer_ms());
            }
        }
        cleaned::settle_within_log(self)
    }

    /// Has the next checkpoint write the latest epoch, even if that has no records.
    pub fn keep_epoch(&self) {
        let mut writer = self.writer.lock();
        if std::mem::take(&mut writer.has_unused_epoch) {
            writer.epochs_dirty = true;
            if !self.segments.is_empty() {
                self.arm_timer(writer.options.timer_ms());
            }
        }
    }

    /// The recovery point that a sync of everything up to now establishes. The segment publishes offset and position
    /// together. An offset with the position of another moment would hide records from recovery, or make it look for
    /// records where there are none.
    pub(crate) fn present_point(&self, _writer: &Writer) -> RecoveryPoint {
        match self.segments.last() {
            Some(last) if !last.is_sealed() => {
                let (index_entries, time_entries) = last.index_counts();
                RecoveryPoint {
                    offset: last.end(),
                    segment: last.base,
                    position: last.log_bytes(),
                    max_timestamp_ms: last.max_timestamp_ms(),
                    floor_ms: last.floor().map(Timestamp::millis),
                    index_entries,
                    time_entries,
                }
            }
            _ => RecoveryPoint::at_start(self.end()),
        }
    }
}

impl From<Arc<OfflineReason>> for ReadError {
    fn from(reason: Arc<OfflineReason>) -> Self {
        Self::Offline(reason)
    }
}
