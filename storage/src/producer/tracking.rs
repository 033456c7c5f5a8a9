//! Keeps the producer state in step with the log: appends update it, snapshots save it, recovery and truncation rebuild
//! it.
//!
//! The state is copied under the writer lock: at a roll, before a close, every 64 MiB and after many new producers.
//! The copy is written by the sync that makes the preceding batches durable, before the checkpoint. So recovery reads only
//! the headers after the newest snapshot.

use std::time::{Duration, Instant};

use highwater_protocol::control_batch::Marker;
use highwater_protocol::ids::{LeaderEpoch, Offset, ProducerId, Sequence, Timestamp};
use highwater_protocol::record_batch::{BatchHeader, Batches, ProducerStamp};
use highwater_protocol::transaction_record::TransactionVersion;

use crate::data_dir::inodes::is_exempt;
use crate::data_dir::layout;
use crate::engine::background::FlushReason;
use crate::error::{AppendError, IoError, ReadError, StorageError};
use crate::log::append::Appended;
use crate::log::checkpoint::RecoveryPoint;
use crate::log::transactions::SavedTransactions;
use crate::log::trim::remove_if_there;
use crate::log::{Log, SyncState, Writer};
use crate::producer::guards::{Guard, Guards};
use crate::producer::snapshot::{self as producer_snapshot, ProducerSnapshot};
use crate::producer::state::{
    EndedTransaction, MarkerVerdict, OPEN_TRANSACTIONS_MAX, Producer, Producers, SequenceError,
    UnitVerdict,
};
use crate::segment::{BatchPlace, Origin};

mod earlier;
mod rebuild;

pub use earlier::ProducersAt;
pub(crate) use earlier::{Derived, Earlier};
use rebuild::saved_state;
pub(crate) use rebuild::{Headers, Rebuilt, fitting, rebuild};

/// Minimal interval between snapshots that are due because of what was appended since the last one.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// A snapshot is due after this many new producers. A rebuild revives all producers after the last snapshot as active ones, and
/// 64 MiB of tiny batches can have so many that new ones would have to wait.
const SNAPSHOT_PRODUCERS: usize = 5000;
/// Without producers, fewer bytes than this are read again instead of saved: closing ten thousand small logs must not
/// write ten thousand files.
const NOT_WORTH_A_FILE_BYTES: u64 = 64 << 10;
/// Finding old snapshots reads the names of all files of the log. So a log may have one more snapshot for so many segments, and
/// removes them together.
pub(crate) const SEGMENTS_PER_EXTRA_SNAPSHOT: usize = 256;
/// Copies that may wait for a sync; beyond that, the oldest are dropped. So a log holds its producers in memory at most
/// twice. If the disk is full, recovery has to read more.
pub(crate) const PENDING_MAX: usize = 1;
/// The producer state at the log end, and the copies that are not saved yet.
#[derive(Debug, Default)]
pub(crate) struct ProducerTracking {
    pub(crate) state: Producers,
    /// To be written once the preceding batches are durable; oldest first.
    pub(crate) pending: Vec<ProducerSnapshot>,
    /// Bytes of batches since the last copy.
    pub(crate) unsaved_bytes: u64,
    /// Producers that are about to begin a transaction.
    pub(crate) guards: Guards,
}

/// The result of appending batches that may have sequence numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdempotentAppend {
    /// The batches were appended.
    Appended(Appended),
    /// The batches were in the log already; nothing was appended.
    Duplicate {
        /// Offset of the first record, `None` if no longer known.
        base_offset: Option<Offset>,
        /// All records are before this offset.
        end_offset: Offset,
    },
}

impl IdempotentAppend {
    /// Offset of the first record, `None` if no longer known.
    #[must_use]
    pub const fn base_offset(&self) -> Option<Offset> {
        match self {
            Self::Appended(appended) => Some(appended.base_offset),
            Self::Duplicate { base_offset, .. } => *base_offset,
        }
    }

    /// All records are before this offset.
    #[must_use]
    pub const fn end_offset(&self) -> Offset {
        match self {
            Self::Appended(appended) => appended.end_offset,
            Self::Duplicate { end_offset, .. } => *end_offset,
        }
    }

    /// Whether the batches were in the log already.
    #[must_use]
    pub const fn is_duplicate(&self) -> bool {
        matches!(self, Self::Duplicate { .. })
    }
}

/// The permission to begin a transaction in a partition: the coordinator has added the partition since the guard was
/// taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permission {
    /// The guard from [`AppendError::Unverified`].
    pub guard: Guard,
    /// The producer's protocol. With version 2, sequence numbers begin at 0 with every transaction.
    pub version: TransactionVersion,
}

impl ProducerTracking {
    /// Whether a producer may begin a transaction with a batch.
    fn may_begin(
        &mut self,
        stamp: &ProducerStamp,
        permission: Option<Permission>,
    ) -> Result<(), AppendError> {
        let open = self.state.open_transactions().len();
        let has_room = self.state.get(stamp.id).is_some() || self.state.may_open_transaction();
        if open >= OPEN_TRANSACTIONS_MAX || !has_room {
            return Err(AppendError::TooManyTransactions { open });
        }
        let permission = permission
            .filter(|permission| self.guards.holds(stamp.id, stamp.epoch, permission.guard))
            // The marker of its last transaction is still to come.
            .filter(|_| !self.state.has_transaction(stamp.id));
        let Some(permission) = permission else {
            return Err(AppendError::Unverified {
                producer: stamp.id,
                guard: self.guards.take(stamp.id, stamp.epoch),
            });
        };
        let first = stamp.base_sequence.unwrap_or_default();
        if permission.version == TransactionVersion::Two && first != Sequence::ZERO {
            return Err(AppendError::Sequence(SequenceError::OutOfOrder {
                producer: stamp.id,
                expected: Sequence::ZERO,
                found: first,
            }));
        }
        Ok(())
    }

    fn is_worth_saving(&self) -> bool {
        self.unsaved_bytes >= NOT_WORTH_A_FILE_BYTES
            || (self.unsaved_bytes > 0 && !self.state.is_empty())
    }

    /// Copies the state, which must be that at `point`.
    fn copy(&mut self, point: &RecoveryPoint, transactions: Option<SavedTransactions>) {
        self.unsaved_bytes = 0;
        self.state.unsaved = 0;
        self.pending.push(ProducerSnapshot {
            offset: point.offset,
            segment: point.segment,
            position: point.position,
            producers: self.state.clone(),
            transactions,
        });
        self.bound();
    }

    fn bound(&mut self) {
        let surplus = self.pending.len().saturating_sub(PENDING_MAX);
        self.pending.drain(..surplus);
    }

    /// Updates the state after an append; `markers` has the markers among the batches, with their offsets. Returns the
    /// transactions that they end.
    pub(crate) fn on_appended(
        &mut self,
        batches: &[BatchPlace],
        markers: &[(Offset, Marker)],
        bytes: u64,
        now: Timestamp,
    ) -> Vec<EndedTransaction> {
        self.unsaved_bytes += bytes;
        let mut markers = markers.iter().peekable();
        let mut ended = Vec::new();
        for place in batches {
            let offset = place.header.base_offset;
            if let Some((_, marker)) = markers.next_if(|(at, _)| *at == offset) {
                ended.extend(self.state.end_transaction(marker, offset, Some(now)));
            } else if place.header.producer.is_some() {
                self.state.record(&place.header, Some(now));
            }
        }
        ended
    }

    /// Returns copies that could not be saved, for the next sync.
    pub(crate) fn give_back(&mut self, mut unsaved: Vec<ProducerSnapshot>) {
        unsaved.append(&mut self.pending);
        self.pending = unsaved;
        self.bound();
    }

    /// Replaces the state after the log was restarted.
    pub(crate) fn on_restarted(&mut self, producers: Producers) {
        self.state.replace(producers);
        self.pending.clear();
        self.guards.clear();
        self.unsaved_bytes = 0;
    }

    /// The log ends here now.
    pub(crate) fn on_truncated(&mut self, end: Offset) {
        self.pending.retain(|snapshot| snapshot.offset <= end);
        self.guards.clear();
    }

    /// Replaces the state after a truncation.
    pub(crate) fn replace(&mut self, rebuilt: Producers, scanned_bytes: u64) {
        self.state.replace(rebuilt);
        self.unsaved_bytes = scanned_bytes;
    }
}

impl Log {
    /// Appends as the leader, like [`Log::append`], unless the sequence numbers show that the batches are in the log
    /// already or that batches before them are missing. Check and append are atomic.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append_idempotent(
        &self,
        batches: &[u8],
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<IdempotentAppend, AppendError> {
        self.append_in_transaction(batches, epoch, now, None)
    }

    /// Like [`Log::append_idempotent`], for batches of a transaction. The first one in the partition needs a permission.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended. With [`AppendError::Unverified`] the coordinator must add the partition to
    /// the transaction; then the guard is the permission for another attempt.
    pub fn append_in_transaction(
        &self,
        batches: &[u8],
        epoch: LeaderEpoch,
        now: Timestamp,
        permission: Option<Permission>,
    ) -> Result<IdempotentAppend, AppendError> {
        let mut writer = self.writer.lock();
        let writer = &mut *writer;
        let end_offset = self.place(writer, batches, epoch)?;
        let has_producer = |place: &BatchPlace| place.header.producer.is_some();
        if writer.places.iter().any(has_producer) {
            // The state of an offline log may not match its batches.
            self.check_online()
                .map_err(|reason| AppendError::Offline { reason })?;
            let headers = writer.places.iter().map(|place| &place.header);
            let state = &mut writer.producers.state;
            let verdict = state.check_all(headers.clone())?;
            if !is_exempt(self.meta()) && !state.admits(headers, now) {
                let known = state.len();
                return Err(AppendError::TooManyProducers { known });
            }
            match verdict {
                UnitVerdict::Append => {}
                UnitVerdict::Begins(stamp) => writer.producers.may_begin(&stamp, permission)?,
                UnitVerdict::Duplicate {
                    first_offset,
                    last_offset,
                } => {
                    let known = first_offset.zip(last_offset);
                    let end_offset = known.and_then(|(_, last)| last.checked_add(1));
                    return Ok(IdempotentAppend::Duplicate {
                        base_offset: known.map(|(first, _)| first),
                        end_offset: end_offset.unwrap_or(self.end()),
                    });
                }
            }
        }
        self.append_placed(writer, batches, end_offset, Origin::Producer, now)
            .map(IdempotentAppend::Appended)
    }

    /// Ends a producer's transaction in this partition as the leader, unless the marker is in the log already. The marker gets
    /// the timestamp `decided`.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append_marker(
        &self,
        marker: &Marker,
        version: TransactionVersion,
        epoch: LeaderEpoch,
        decided: Timestamp,
        now: Timestamp,
    ) -> Result<IdempotentAppend, AppendError> {
        let batch = marker.to_batch(decided);
        let mut writer = self.writer.lock();
        let writer = &mut *writer;
        self.check_online()
            .map_err(|reason| AppendError::Offline { reason })?;
        let verdict = writer.producers.state.check_marker(marker, version)?;
        let guards = &mut writer.producers.guards;
        guards.on_marker(marker.producer, marker.epoch, version);
        if let MarkerVerdict::Duplicate { end_offset } = verdict {
            return Ok(IdempotentAppend::Duplicate {
                base_offset: None,
                end_offset,
            });
        }
        let end_offset = self.place(writer, &batch, epoch)?;
        self.append_placed(writer, &batch, end_offset, Origin::Producer, now)
            .map(IdempotentAppend::Appended)
    }

    /// Copies the state, which must be that at `point`, for the next sync.
    fn copy_producers(&self, writer: &mut Writer, point: &RecoveryPoint) {
        let first_unsealed = || {
            let list = self.segments.list();
            let first = writer.skip_sealed(&list).first();
            first.map_or(point.offset, |first| first.base)
        };
        let transactions = self.transactions.save(first_unsealed);
        writer.producers.copy(point, transactions);
    }

    /// Called when a segment is finished and the next one begins at `base`, the log end.
    pub(crate) fn copy_producers_on_roll(&self, writer: &mut Writer, base: Offset) {
        if writer.producers.is_worth_saving() {
            self.copy_producers(writer, &RecoveryPoint::at_start(base));
        }
    }

    /// Takes the copies that a sync up to `point`, the log end, must save.
    pub(crate) fn take_producer_copies(
        &self,
        writer: &mut Writer,
        sync: &SyncState,
        point: &RecoveryPoint,
    ) -> Vec<ProducerSnapshot> {
        if self.producer_snapshot_is_due(sync, &writer.producers) {
            self.copy_producers(writer, point);
        }
        std::mem::take(&mut writer.producers.pending)
    }

    fn producer_snapshot_is_due(&self, sync: &SyncState, tracking: &ProducerTracking) -> bool {
        let is_old = |at: Instant| at.elapsed() >= SNAPSHOT_INTERVAL;
        let bytes = self.shared.options.producer_snapshot_bytes.max(1);
        (tracking.unsaved_bytes >= bytes || tracking.state.unsaved >= SNAPSHOT_PRODUCERS)
            && (!self.shared.has_threads() || sync.last_producer_snapshot.is_none_or(is_old))
    }

    /// Whether the log has earlier batches of the same producer and epoch, so that it notices a gap before this one.
    #[must_use]
    pub fn notices_gap_before(&self, batch: &[u8]) -> bool {
        BatchHeader::parse(batch).is_ok_and(|header| {
            let writer = self.writer.lock();
            let state = &writer.producers.state;
            let known = header.producer.and_then(|stamp| state.get(stamp.id));
            known.is_some_and(|known| known.orders(&header))
        })
    }

    /// Whether the log recognizes these batches, by their sequence numbers and their records, as ones that it has appended.
    #[must_use]
    pub fn has_appended(&self, batches: &[u8]) -> bool {
        let batches = Batches::new(batches).map_while(Result::ok);
        let headers: Vec<BatchHeader> = batches.map(|(header, _)| header).collect();
        let verdict = self.writer.lock().producers.state.check_all(headers.iter());
        matches!(verdict, Ok(UnitVerdict::Duplicate { last_offset, .. }) if last_offset.is_some())
    }

    /// What the log remembers of a producer.
    #[must_use]
    pub fn producer(&self, id: ProducerId) -> Option<Producer> {
        self.writer.lock().producers.state.get(id).copied()
    }

    /// The number of idempotent producers that the log remembers.
    #[must_use]
    pub fn producer_count(&self) -> usize {
        self.writer.lock().producers.state.len()
    }

    /// Copies the state before the log is closed, for the sync that follows.
    pub(crate) fn copy_producers_to_close(&self) {
        let mut writer = self.writer.lock();
        if writer.producers.is_worth_saving() {
            let point = self.present_point(&writer);
            self.copy_producers(&mut writer, &point);
        }
    }

    /// Writes the copies whose batches are durable. If the disk is full, they wait for the next sync: only the duration
    /// of recovery depends on them.
    pub(crate) fn write_producer_snapshots(
        &self,
        sync: &mut SyncState,
        mut snapshots: Vec<ProducerSnapshot>,
    ) -> Result<(), StorageError> {
        self.save_start_producers(sync, None)?;
        while let Some(snapshot) = snapshots.first() {
            match self.write_newest_producers(sync, snapshot) {
                Ok(()) => {}
                Err(error) if error.is_transient() => {
                    tracing::warn!(log = %self.dir.display(), %error, "cannot save the producers; the next sync tries again");
                    self.writer.lock().producers.give_back(snapshots);
                    return Ok(());
                }
                Err(error) => return Err(self.failed(error)),
            }
            sync.producer_snapshot = sync.producer_snapshot.max(Some(snapshot.offset));
            sync.last_producer_snapshot = Some(Instant::now());
            snapshots.remove(0);
        }
        Ok(())
    }

    /// Writes a snapshot, and removes older ones that are no longer needed.
    fn write_newest_producers(
        &self,
        sync: &mut SyncState,
        snapshot: &ProducerSnapshot,
    ) -> Result<(), IoError> {
        let disk = self.shared.disk();
        snapshot.write(disk, &self.dir)?;
        if let Some(left) = sync.snapshots_before_removal.checked_sub(1) {
            sync.snapshots_before_removal = left;
            return Ok(());
        }
        sync.snapshots_before_removal = self.segment_count() / SEGMENTS_PER_EXTRA_SNAPSHOT;
        let mut saved = producer_snapshot::list(disk, &self.dir)?;
        saved.retain(|at| *at <= snapshot.offset);
        let is_kept = self.kept_snapshots(&saved);
        saved.truncate(saved.len().saturating_sub(producer_snapshot::KEPT));
        for at in saved.into_iter().filter(|at| !is_kept(*at)) {
            remove_if_there(disk, &layout::producer_snapshot_path(&self.dir, at))?;
        }
        Ok(())
    }

    /// Called before the segments before `to` are removed. From then on, a producer whose batches are all in those
    /// segments is known only from snapshots, so there must be a snapshot that is not older than the remaining
    /// segments.
    pub(crate) fn save_producers_before_trim(
        &self,
        sync: &mut SyncState,
        to: Offset,
    ) -> Result<(), StorageError> {
        let stays = self.first_base_past(to);
        let first = self.segments.first().map(|first| first.base);
        if first.is_none_or(|first| first >= stays) {
            return Ok(());
        }
        {
            let mut writer = self.writer.lock();
            let saved = sync.producer_snapshot.is_some_and(|saved| saved >= stays);
            if writer.producers.state.is_empty() || saved {
                return Ok(());
            }
            let point = self.present_point(&writer);
            self.copy_producers(&mut writer, &point);
        }
        match self.sync_locked(sync, FlushReason::Checkpoint) {
            // Trimming frees space, so it must not need any.
            Err(StorageError::Io(error)) if error.is_disk_full() => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// Base offset of the first segment with records at or after an offset; the log end if there is none.
    fn first_base_past(&self, to: Offset) -> Offset {
        let list = self.segments.list();
        let first = list.iter().find(|segment| segment.end() > to);
        first.map_or(self.end(), |segment| segment.base)
    }

    /// Removes snapshots that are older than the remaining segments: the batches that they lack are gone.
    pub(crate) fn remove_trimmed_producers(&self) {
        let stays = self.first_base_past(self.log_start());
        self.earlier
            .unsaved
            .lock()
            .take_if(|one| one.offset < stays);
        let removed = producer_snapshot::remove(self.shared.disk(), &self.dir, |at| at < stays);
        if let Err(error) = removed {
            tracing::warn!(log = %self.dir.display(), %error, "cannot remove old producer snapshots; the next start tries again");
        }
    }

    /// Rebuilds the producer state for a log that ends at `end`. `None`: there are no producers before or after the
    /// truncation.
    pub(crate) fn producers_before(&self, end: Offset) -> Result<Option<Rebuilt>, ReadError> {
        if !self.may_have_producers() {
            return Ok(None);
        }
        let disk = self.shared.disk();
        let saved = producer_snapshot::list(disk, &self.dir)?;
        rebuild(disk, &self.dir, &self.segments.list(), &saved, end).map(Some)
    }

    /// The part of that state that need not be read from the log, and the point in the log after which the rest follows.
    pub(crate) fn newest_producers(
        &self,
        end: Offset,
    ) -> Result<Option<(Rebuilt, RecoveryPoint)>, ReadError> {
        if !self.may_have_producers() {
            return Ok(None);
        }
        let disk = self.shared.disk();
        let saved = producer_snapshot::list(disk, &self.dir)?;
        saved_state(disk, &self.dir, &self.segments.list(), &saved, end).map(Some)
    }

    fn may_have_producers(&self) -> bool {
        // A truncation can bring back a transaction that ended so long ago that its producer is forgotten.
        !self.writer.lock().producers.state.is_empty() || self.transactions.is_used()
    }

    /// Removes snapshots taken after `end`. The caller syncs the directory.
    pub(crate) fn remove_truncated_producers(
        &self,
        sync: &mut SyncState,
        end: Offset,
    ) -> Result<(), IoError> {
        let disk = self.shared.disk();
        self.earlier.unsaved.lock().take_if(|one| one.offset > end);
        producer_snapshot::remove(disk, &self.dir, |at| at > end)?;
        sync.producer_snapshot = producer_snapshot::list(disk, &self.dir)?.pop();
        Ok(())
    }
}
