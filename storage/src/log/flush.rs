//! Making a log durable: group commit, checkpoints, seals.
//!
//! The *durable end* is the end of the records that survive a power loss. With `durability = synced`, acknowledgements wait for
//! it. With `replicated` they do not, and the log is synced in the background. The durable end advances when the journal has a
//! copy of the bytes (`journal`), or by a *direct sync* of the log's own files, which this module makes. Only a direct sync
//! advances the *synced end*, which the recovery point, the seals and the log start never pass.
//!
//! One sync serves all requests that arrived before it read the log end; appends continue meanwhile. Order in which
//! data becomes durable:
//!
//! 1. file names in the directory, 2. the bytes, oldest segment first, 3. the durable end advances and waiters are
//!    notified, 4. producer snapshots, 5. leader epochs, 6. index entries (written, not synced: they are verified
//!    when read), 7. the checkpoint with the new recovery point.
//!
//! Steps 5 to 7 are in `checkpointing`, and only shorten the next recovery. A sync that somebody waits for usually leaves them to the timer, because
//! other logs wait for the thread. Steps 1 to 3 need only the lock `data`, so no request waits for a seal or a trim.
//!
//! **A failed sync is never retried.** The kernel has marked the pages clean, so a second sync would succeed and prove
//! nothing. The log goes offline, and a note tells the next startup not to trust the page cache.
//!
//! Thousands of logs can be created, get their first record, or change their leader at the same moment. So each of these steps
//! waits for as few syncs as it can (`engine::creation`, `log::epoch_checkpoint`).

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::record_batch::{BATCH_HEADER_BYTES, append_batch_crc};

use crate::data_dir::identity::COMPACTION_FORMAT;
use crate::data_dir::layout;
use crate::data_dir::layout::SegmentFileKind::{self, Index, TimeIndex};
use crate::engine::background::FlushReason;
use crate::engine::stats::count;
use crate::error::{IoError, OfflineReason, ReadError, StorageError};
use crate::io::disk::Disk;
use crate::io::scheduler::Measure;
use crate::io::small_file;
use crate::log::aborted_index;
use crate::log::aborted_index::write_aborted;
use crate::log::checkpoint::RecoveryPoint;
use crate::log::{DataState, Log, SyncState};
use crate::mutant::{Mutant, mutate};
use crate::producer::snapshot::ProducerSnapshot;
use crate::producer::tracking::snapshots;
use crate::segment::seal::{LogChecksum, Seal};
use crate::segment::tail::{Tail, to_usize};
use crate::segment::{Segment, SegmentIndex, Walk};

/// Any sync writes the checkpoint if it has been out of date for this long.
pub(crate) const CHECKPOINT_INTERVAL_MS: u64 = 1000;
/// Delay before retrying a sync that lacked file descriptors or memory, or a checkpoint that found its lock taken.
const RETRY_MS: u64 = 100;
/// Bytes per step when the checksum of a seal is computed.
const SEAL_STEP: usize = 1 << 20;

/// What a sync must cover.
struct Dirty {
    point: RecoveryPoint,
    names: bool,
    epochs: bool,
    segments: Vec<(Arc<Segment>, u64)>,
    producers: Vec<ProducerSnapshot>,
    /// See [`crate::log::Writer::syncs_begun`].
    number: u64,
    /// The active segment, if the sync covers its [space](Tail::synced_space).
    space: Option<Arc<Tail>>,
}

/// What follows a sync of the batches.
#[derive(Clone, Copy)]
enum Next<'a> {
    /// Producer snapshots and, if it is due, the checkpoint.
    Checkpoint(&'a SyncState),
    /// A fence, so the journal must not take the log again.
    Fence,
    Nothing,
}

impl Log {
    /// Makes all appended records durable and returns their end.
    ///
    /// # Errors
    /// The log is offline, or goes offline because the sync failed.
    pub fn flush(&self) -> Result<Offset, StorageError> {
        self.sync_now(FlushReason::Checkpoint)
    }

    /// Like [`Log::flush`], but does not write a checkpoint at every call: for callers that sync after each append. The
    /// checkpoint follows soon enough that recovery after a crash scans little.
    ///
    /// # Errors
    /// As [`Log::flush`].
    pub fn sync(&self) -> Result<Offset, StorageError> {
        self.sync_now(FlushReason::Requested)
    }

    fn sync_now(&self, reason: FlushReason) -> Result<Offset, StorageError> {
        let mut sync = self.lock_sync();
        self.sync_locked(&mut sync, reason)
    }

    /// Syncs; the caller holds the lock. Waiters are notified as soon as the bytes are on disk, so a slow or failing
    /// checkpoint does not delay acknowledgements.
    pub(crate) fn sync_locked(
        &self,
        sync: &mut SyncState,
        reason: FlushReason,
    ) -> Result<Offset, StorageError> {
        let began = self.shared.has_threads().then(Instant::now);
        // A write-back that began while the lock `sync` was taken may have `data`.
        let waiter = (!reason.is_paced()).then(|| self.await_syncs());
        let dirty = self.sync_bytes(&mut self.data.lock(), Next::Checkpoint(sync), reason)?;
        drop(waiter);
        let pause = began.zip(sync.synced_at).map(|(now, last)| now - last);
        sync.synced_at = began;
        let point = dirty.point;
        if !dirty.segments.is_empty() || point != sync.checkpoint.recovery_point {
            sync.checkpoint_dirty = true;
        }
        self.check_between_appends();
        snapshots::write(self, sync, dirty.producers)?;
        let needs_own = reason == FlushReason::Checkpoint;
        sync.checkpoint_dirty |= needs_own && sync.is_checkpoint_shared;
        if !sync.checkpoint_dirty && !dirty.epochs {
            return Ok(point.offset);
        }
        let timer_ms = self.sync_limits(&self.writer.lock()).checkpoint_ms;
        let is_wanted = match reason {
            FlushReason::Requested => false,
            // A slow log would otherwise be synced once more, only for its checkpoint.
            FlushReason::WriteBack => pause >= Some(Duration::from_millis(CHECKPOINT_INTERVAL_MS)),
            // With a short timer, a checkpoint would double the cost of each sync of a busy log.
            FlushReason::Timer => dirty.segments.is_empty() || timer_ms >= CHECKPOINT_INTERVAL_MS,
            FlushReason::Checkpoint => true,
        };
        if !is_wanted && !self.checkpoint_is_due(sync, &point) {
            sync.deferred_since.get_or_insert_with(Instant::now);
            self.arm_timer(timer_ms);
            return Ok(point.offset);
        }
        if needs_own || !self.share_checkpoint(sync, point)? {
            self.write_own_files(sync, point, dirty.epochs)?;
        }
        sync.deferred_since = None;
        Ok(point.offset)
    }

    /// Background task: a sync that does not wait for the lock `sync`. Otherwise a seal could occupy all flush threads.
    pub(crate) fn run_flush(&self, reason: FlushReason) {
        if reason == FlushReason::Timer
            && let Some(rest) = self.rest_of_timer(Instant::now())
        {
            return self.set_timer(rest, reason);
        }
        let _waiter = (!reason.is_paced()).then(|| self.await_syncs());
        // The log counts as queued until its sync in progress has ended. Otherwise each further append would queue it again,
        // and one busy log could keep all threads waiting for this lock.
        drop(self.data.lock());
        // Cleared before the log end is read: a request that arrives during the sync needs another sync.
        // This sync also sees the postponed callbacks of every request that found the flag set.
        match reason {
            FlushReason::Requested => self.jobs.flush.take(),
            FlushReason::Timer => self.jobs.timer.take(),
            FlushReason::WriteBack => self.jobs.write_back.take(),
            FlushReason::Checkpoint => false,
        };
        let synced = match self.sync.try_lock() {
            Some(mut sync) => self.sync_locked(&mut sync, reason).map(drop),
            None => self
                .sync_bytes(&mut self.data.lock(), Next::Nothing, reason)
                .map(|_| self.arm_timer(RETRY_MS)),
        };
        // A failure that takes the log offline is logged where it occurs.
        if synced.is_err() && !self.health.is_online() {
            self.note_io_failure();
            self.notify_durable();
            self.write_back(&mut self.data.lock());
        }
    }

    /// Syncs the batches, and keeps the log out of the journal.
    pub(crate) fn sync_before_fence(&self, data: &mut DataState) -> Result<(), StorageError> {
        self.sync_bytes(data, Next::Fence, FlushReason::Requested)
            .map(drop)
    }

    /// Makes names and batches durable. The callbacks run under `data`, so none of them outlasts a truncation.
    fn sync_bytes(
        &self,
        data: &mut DataState,
        next: Next<'_>,
        reason: FlushReason,
    ) -> Result<Dirty, StorageError> {
        let dirty = self.take_dirty(next)?;
        match self.sync_data(dirty.names, &dirty.segments, reason) {
            Ok(()) => {}
            Err(error) if error.is_shortage() => {
                // The sync did not fail, it was never started.
                let mut writer = self.writer.lock();
                writer.names_dirty |= dirty.names;
                writer.producers.give_back(dirty.producers);
                drop(writer);
                self.request_flush_after(RETRY_MS);
                return Err(StorageError::Io(error));
            }
            Err(error) => return Err(self.sync_failed(data, error)),
        }
        for (segment, to) in &dirty.segments {
            segment.synced_bytes.fetch_max(*to, Ordering::AcqRel);
        }
        let has_moved = self.offsets.advance_synced(dirty.point.offset);
        if let Some(tail) = &dirty.space {
            tail.on_space_synced();
        }
        self.syncs_done.store(dirty.number, Ordering::Release);
        if self.jobs.callbacks.take() || has_moved {
            self.notify_durable();
        }
        Ok(dirty)
    }

    pub(super) fn sync_failed(&self, data: &mut DataState, error: IoError) -> StorageError {
        data.has_failed_sync = true;
        count(&self.shared.counters.sync_failures);
        if !data.has_left_dir {
            self.leave_note(&error);
        }
        StorageError::Offline(self.go_offline(OfflineReason::SyncFailed(error)))
    }

    /// For an offline log: syncs what only the journal has, which frees its space there. Uses no file name, and leaves the
    /// durable end alone.
    pub(crate) fn write_back(&self, data: &mut DataState) {
        let mut writer = self.writer.lock();
        let is_pinned = writer
            .pinned_at
            .is_some_and(|at| !self.has_synced_since(at));
        if !is_pinned || data.has_failed_sync {
            return;
        }
        writer.syncs_begun += 1;
        let (number, mut segments) = (writer.syncs_begun, self.unsynced_segments());
        drop(writer);
        segments.retain(|(segment, _)| segment.tail().is_some());
        match self.sync_data(false, &segments, FlushReason::Requested) {
            Ok(()) => self.syncs_done.store(number, Ordering::Release),
            Err(error) => {
                // `go_offline` records only the first reason.
                tracing::error!(%error, "cannot sync a log that is offline");
                self.shared
                    .note_failure(small_file::parent(&self.dir), &error);
                self.sync_failed(data, error);
            }
        }
    }

    /// Whether a sync has succeeded that began after this many others.
    pub(crate) fn has_synced_since(&self, syncs_begun: u64) -> bool {
        self.syncs_done.load(Ordering::Acquire) > syncs_begun
    }

    /// Takes a consistent view of what must be synced.
    fn take_dirty(&self, next: Next<'_>) -> Result<Dirty, StorageError> {
        let mut writer = self.writer.lock();
        // Checked under the lock: an append that fails half-way takes the log offline before it releases the lock.
        self.check_online().map_err(StorageError::Offline)?;
        writer.syncs_begun += 1;
        writer.unrequested_bytes = 0;
        mutate!(
            PinReleasedAtSyncBegin => self.syncs_done.store(writer.syncs_begun, Ordering::Release)
        );
        let point = self.present_point(&writer);
        // Under the lock, so that they end at the point: the journal skips synced bytes, and would not report their end.
        let segments = self.unsynced_segments();
        // Only a sync of the file itself covers its space.
        let last = segments.last().map(|(segment, _)| segment.base);
        let space = writer.active.as_ref();
        let space = space
            .filter(|active| Some(active.segment.base) == last && !matches!(next, Next::Fence))
            .map(|active| Arc::clone(&active.tail))
            .inspect(|tail| tail.before_space_sync());
        let (mut producers, mut epochs) = (Vec::new(), false);
        if let Next::Checkpoint(sync) = next {
            producers = snapshots::take_copies(self, &mut writer, sync, &point);
            // Epochs of a log without records distinguish nothing, so they are not synced: closing ten thousand idle logs
            // must not cost ten thousand syncs. But a file that names lost epochs must be replaced.
            epochs = writer.epochs_dirty && (self.segment_count() > 0 || sync.is_checkpoint_urgent);
        }
        Ok(Dirty {
            point,
            names: std::mem::take(&mut writer.names_dirty),
            epochs,
            segments,
            producers,
            number: writer.syncs_begun,
            space,
        })
    }

    /// The segments that have unsynced bytes, oldest first, each with its length.
    fn unsynced_segments(&self) -> Vec<(Arc<Segment>, u64)> {
        let mut segments = Vec::new();
        for segment in self.segments.list().iter().rev() {
            let to = segment.log_bytes();
            if segment.synced_bytes.load(Ordering::Acquire) < to {
                segments.push((Arc::clone(segment), to));
            } else if segment.tail().is_none() {
                break;
            }
        }
        segments.reverse();
        segments
    }

    fn sync_data(
        &self,
        names: bool,
        segments: &[(Arc<Segment>, u64)],
        reason: FlushReason,
    ) -> Result<(), IoError> {
        let disk = self.shared.disk();
        if mutate!(names, DirectoryNotSynced => false) {
            disk.sync_names(&self.dir)?;
        }
        for (segment, to) in segments {
            let from = segment.synced_bytes.load(Ordering::Acquire);
            let path = segment.path(SegmentFileKind::Log);
            let tail = segment.tail();
            let left = match &tail {
                Some(tail) => self.write_out(tail, from..*to, reason),
                None => Ok(*to - from),
            };
            let left = left.map_err(IoError::on("sync", &path))?;
            let permit = self.permit(reason, Measure::Sync, left);
            let began = Instant::now();
            let synced = match tail {
                Some(tail) => tail.sync(to_usize(from)..to_usize(*to)),
                // Recovered, and not written since.
                None => disk.open_to_write(&path)?.sync_data(),
            };
            drop(permit);
            synced.map_err(IoError::on("sync", &path))?;
            self.shared.counters.on_sync(*to - from, began.elapsed());
        }
        Ok(())
    }

    pub(super) fn leave_note(&self, error: &IoError) {
        let text = format!("{error}\ndurable end: {}\n", self.durable_end());
        poison(self.shared.disk(), &self.dir, &text);
    }

    /// After a full disk, the operation may be retried. After any other failure the state on disk is unknown, and the
    /// log goes offline.
    pub(crate) fn failed(&self, error: IoError) -> StorageError {
        if error.is_transient() {
            return StorageError::Io(error);
        }
        self.failed_half_way(error)
    }

    /// Takes the log offline after a failure that cannot be retried, whatever its cause.
    pub(crate) fn failed_half_way(&self, error: IoError) -> StorageError {
        StorageError::Offline(self.go_offline(OfflineReason::Io(error)))
    }

    // ---- seals ----

    /// Background task: seals the finished segments, oldest first. Stops when the disk is full; the next roll retries.
    pub(crate) fn seal_finished(&self) {
        self.jobs.seal.take();
        // The sync of the seal would write all that is left at once.
        if self.shared.has_threads() {
            self.write_back_now();
        }
        let mut sync = self.lock_sync();
        match self.seal_locked(&mut sync) {
            // A log that is deleted or has failed has no next roll, and a failure has its own line.
            Ok(()) | Err(StorageError::Offline(_)) => {}
            Err(error) => {
                tracing::warn!(log = %self.dir.display(), %error, "cannot seal; the next roll tries again");
            }
        }
    }

    pub(crate) fn seal_locked(&self, sync: &mut SyncState) -> Result<(), StorageError> {
        self.check_online().map_err(StorageError::Offline)?;
        let finished: Vec<_> = {
            let mut writer = self.writer.lock();
            let active = writer.active.as_ref().map(|active| active.segment.base);
            let list = self.segments.list();
            let last = list.last().map(|last| last.base);
            let rest = writer.skip_sealed(&list);
            rest.iter()
                .filter(|segment| !segment.is_sealed())
                // The last segment may be resumed, unless it was truncated or compacted.
                .filter(|segment| Some(segment.base) != active.or(last) || segment.generation > 0)
                .map(Arc::clone)
                .collect()
        };
        if finished.is_empty() {
            return Ok(());
        }
        self.sync_locked(sync, FlushReason::Checkpoint)?;
        for segment in finished {
            self.seal_segment(&segment)?;
        }
        Ok(())
    }

    /// Writes the indexes and the seal of a segment whose bytes are durable.
    pub(crate) fn seal_segment(&self, segment: &Arc<Segment>) -> Result<(), StorageError> {
        let log_bytes = segment.log_bytes();
        debug_assert!(segment.synced_bytes.load(Ordering::Acquire) >= log_bytes);
        let path = segment.path(SegmentFileKind::Log);
        if let Some(tail) = segment.tail() {
            tail.close(&path, log_bytes)?;
        }
        let log_checksum = self.log_checksum(segment, log_bytes)?;
        let Some((offsets, times)) = segment.index_since(0, 0) else {
            return Ok(());
        };
        let disk = self.shared.disk();
        // Replaced, not rewritten: a reader may have mapped the old index file.
        small_file::replace_unsynced_name(disk, &segment.path(Index), &offsets)?;
        small_file::replace_unsynced_name(disk, &segment.path(TimeIndex), &times)?;
        let aborted = aborted_index::aborted_of(self, segment);
        let aborted = aborted.map_err(|error| self.cannot_read(error))?;
        let path = segment.path(SegmentFileKind::Aborted);
        let (aborted_bytes, aborted_crc) = write_aborted(disk, &path, &aborted)?;
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("an index is small");
        let seal = Seal {
            base_offset: segment.base,
            end_offset: segment.end(),
            generation: segment.generation,
            log_bytes,
            max_timestamp_ms: segment.max_timestamp_ms(),
            first_append_ms: segment.first_append().map(Timestamp::millis),
            floor_ms: segment.floor().map(Timestamp::millis),
            last_epoch: LeaderEpoch::new(segment.last_epoch.load(Ordering::Relaxed)),
            log_checksum,
            index_interval_bytes: self.writer.lock().options.index_interval_bytes,
            index_bytes: length(&offsets),
            index_crc: crc32fast::hash(&offsets),
            time_index_bytes: length(&times),
            time_index_crc: crc32fast::hash(&times),
            aborted_bytes,
            aborted_crc,
        };
        seal.write(disk, &segment.path(SegmentFileKind::Seal))?;
        segment.set_index(SegmentIndex::Sealed(seal, None));
        self.transactions.on_sealed(segment.base..segment.end());
        segment.detach_tail();
        self.shared.maps.on_mapped(segment);
        count(&self.shared.counters.segments_sealed);
        Ok(())
    }

    /// Computes the checksum of the batches of a segment.
    fn log_checksum(
        &self,
        segment: &Arc<Segment>,
        log_bytes: u64,
    ) -> Result<LogChecksum, StorageError> {
        let path = segment.path(SegmentFileKind::Log);
        let failed = |error| match error {
            ReadError::Io(error) => StorageError::Io(error),
            other => StorageError::Io(IoError::other("read", &path, &other)),
        };
        let map = self.map_of(segment).map_err(failed)?;
        if self.shared.format() >= COMPACTION_FORMAT {
            // The leader has verified the checksums of the batches. So they are joined, and only headers are read.
            let mut crc = 0;
            let mut walk = Walk::new(segment, &map, 0, log_bytes);
            while let Some(place) = walk.next().map_err(failed)? {
                let from = to_usize(place.position);
                let header = map.bytes(from..from + BATCH_HEADER_BYTES);
                crc = append_batch_crc(crc, &place.header, header);
            }
            return Ok(LogChecksum::Crc32c(crc));
        }
        let mut crc = crc32fast::Hasher::new();
        let end = to_usize(log_bytes);
        for at in (0..end).step_by(SEAL_STEP) {
            let range = at..end.min(at + SEAL_STEP);
            map.populate_read(range.clone())
                .map_err(IoError::on("read", &path))?;
            crc.update(map.bytes(range));
        }
        Ok(LogChecksum::Crc32(crc.finalize()))
    }
}

/// Tells the next startup not to trust the page cache of the log in `dir`.
pub(crate) fn poison(disk: &dyn Disk, dir: &Path, text: &str) {
    if let Err(error) = small_file::leave_note(disk, &dir.join(layout::POISONED), text) {
        tracing::error!(%error, "cannot leave a note about the failed sync");
    }
}
