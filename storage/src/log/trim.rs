//! Removing records: from the front of a log (trimming) and from its end (truncation).
//!
//! Bytes that a reader may have mapped are never rewritten or truncated. Whole segments are unlinked, which leaves
//! their maps intact. A segment that is truncated in the middle keeps its file: its seal records the shorter length,
//! and appends continue in a new segment.
//!
//! Expired segments are never reused, although overwriting them is cheaper than getting fresh pages: producers choose
//! the old bytes, so recovery could take them for a batch.
//!
//! A trim makes the new log start durable in both slots of the checkpoint before it unlinks anything, so the log start never
//! moves back. It leaves most of the unlinking to the background (`trimmed`).
//!
//! A truncation first syncs the log, fences its entries in the journal, and allocates the space for all files that it will write.
//! So a full disk leaves the log unchanged. It unlinks all its segments before it returns, because new segments may get the same
//! names, and recovery would take a leftover for a part of the log.
//!
//! `retention` trims what has expired, `restart` empties a log, and `data_dir::set_aside` says when a damaged log that was set
//! aside loses its records.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use highwater_protocol::ids::Offset;

use crate::compaction::reclaim;
use crate::data_dir::layout::{self, SegmentFileKind};
use crate::engine::background::FlushReason;
use crate::engine::stats::count;
use crate::error::{IoError, ReadError, StorageError};
use crate::io::disk::Disk;
use crate::io::shortage::{outlast, outlast_in_log};
use crate::io::shrink::Deleted;
use crate::io::small_file;
use crate::journal::fence;
use crate::log::aborted_index;
use crate::log::checkpoint::{self, RecoveryPoint};
use crate::log::flush::CHECKPOINT_INTERVAL_MS;
use crate::log::known_damage;
use crate::log::transactions::{AbortedTransaction, SavedTransactions};
use crate::log::trimmed;
use crate::log::{IndexWritten, Log, SyncState, Writer};
use crate::mutant::{Mutant, mutate};
use crate::producer::tracking::Derived;
use crate::producer::tracking::earlier;
use crate::producer::tracking::snapshots;
use crate::segment::seal::Seal;
use crate::segment::time_index::IndexBuilder;
use crate::segment::{Segment, SegmentIndex, SegmentState, Walk, newest_ms};

impl Log {
    /// Deletes records before `to`, which is at most the log end: they become unreadable, and segments without other
    /// records are removed. Returns the log start, which never moves back. Durable when this returns. If there are many
    /// such segments, most of their files are removed in the background.
    ///
    /// The caller ensures that `to` is not past the high watermark.
    ///
    /// # Errors
    /// `to` is past the log end; the log is offline; the disk is full or failing.
    pub fn trim_prefix(&self, to: Offset) -> Result<Offset, StorageError> {
        let producers = earlier::producers_for_start(self, to)?;
        let mut sync = self.lock_sync();
        self.check_online().map_err(StorageError::Offline)?;
        let (start, end) = (self.log_start(), self.end());
        if to > end {
            return Err(StorageError::out_of_range(to, start, end));
        }
        if to > start {
            self.trim_locked(&mut sync, to, producers)?;
        }
        Ok(self.log_start())
    }

    pub(super) fn trim_locked(
        &self,
        sync: &mut SyncState,
        to: Offset,
        producers: Option<Derived>,
    ) -> Result<(), StorageError> {
        if to > self.trimmable_end() {
            // The log start must not pass the log end that recovery would find after a crash.
            match self.sync_locked(sync, FlushReason::Checkpoint) {
                // The records are synced; the rest is written when there is space.
                Err(error) if error.is_transient() && to <= self.trimmable_end() => {}
                outcome => drop(outcome?),
            }
        }
        self.save_epochs_before_trim(sync)?;
        snapshots::save_before_trim(self, sync, to)?;
        earlier::save_start_producers(self, sync, producers)?;
        let old_start = self.offsets.advance_start(to);
        let point = sync.checkpoint.recovery_point;
        // Written to both slots: the log start must not move back even if one of them is damaged.
        let written = self.write_checkpoint(sync, point);
        if let Err(error) = written.and_then(|()| self.write_checkpoint(sync, point)) {
            // The new log start may not be durable, so it is reverted.
            self.offsets.revert_start(old_start);
            return Err(error);
        }
        // The file need not follow: a start drops the epochs before the log start, too.
        self.epochs.write().truncate_prefix(to);
        let removed = {
            let mut writer = self.writer.lock();
            if to == self.end() {
                // The last segment has no records left either, so its space is freed.
                drop(writer.active.take());
                if let Some(prepared) = writer.prepared.take() {
                    // If this fails, recovery removes the file with other leftovers.
                    let _ = self.shared.disk().remove_file(&prepared.path);
                }
            }
            let removed = self.remove_from_list(&mut writer, |segment| segment.end() <= to);
            // The next append begins a segment with the name of the empty one, so remove that file first.
            if let Some(last) = removed.last().filter(|last| last.base == to) {
                self.remove_files(last);
            }
            removed
        };
        let before_start = removed.partition_point(|segment| segment.base < to);
        trimmed::remove(self, sync, &removed[..before_start]);
        if let Some(last) = removed.last() {
            // No seal will take these entries over.
            self.transactions.on_sealed(Offset::ZERO..last.end());
            snapshots::remove_trimmed(self);
            earlier::save_start_producers(self, sync, None)?;
        }
        if reclaim::large_trimmed_segment(self).is_some() {
            count(&self.shared.counters.trims_to_reclaim);
        }
        if removed.iter().any(|segment| segment.base == point.segment) {
            // The segment with the recovery point was removed.
            match self.move_recovery_point(sync) {
                // The next sync writes the checkpoint.
                Err(error) if error.is_transient() => sync.checkpoint_dirty = true,
                outcome => outcome?,
            }
        }
        if !removed.is_empty() && self.writer.lock().epochs_dirty {
            // The disk may have been full before.
            match self.write_epochs(sync) {
                // Even a log without records writes them then.
                Err(error) if error.is_transient() => {
                    sync.is_checkpoint_urgent = true;
                    self.arm_timer(CHECKPOINT_INTERVAL_MS);
                }
                outcome => outcome?,
            }
        }
        self.check_between_appends();
        Ok(())
    }

    /// How far a trim may move log start and recovery point: recovery takes everything before them for synced.
    fn trimmable_end(&self) -> Offset {
        mutate!(self.offsets.synced(), TrimByDurableEnd => self.durable_end())
    }

    /// Updates the epoch file before trimming, because it is the only record of the deleted batches' epochs. Trimming
    /// must work on a full disk, so a file that lacks an epoch and cannot be updated is removed.
    fn save_epochs_before_trim(&self, sync: &mut SyncState) -> Result<(), StorageError> {
        mutate!(TrimBeforeEpochs => return Ok(()));
        let writer = self.writer.lock();
        if !(writer.epochs_dirty || writer.has_unused_epoch) {
            return Ok(());
        }
        drop(writer);
        match self.write_epochs(sync) {
            Err(StorageError::Io(error)) if error.is_disk_full() => {
                let disk = self.shared.disk();
                remove_if_there(disk, &self.dir.join(layout::LEADER_EPOCHS))
                    .and_then(|()| disk.sync_names(&self.dir))
                    .map_err(|error| self.failed(error))
            }
            written => written,
        }
    }

    fn move_recovery_point(&self, sync: &mut SyncState) -> Result<(), StorageError> {
        let writer = self.writer.lock();
        let (point, has_new_epochs) = (self.present_point(&writer), writer.epochs_dirty);
        drop(writer);
        if point.offset > self.trimmable_end() {
            return Ok(());
        }
        if has_new_epochs && point.position > 0 {
            // Recovery reads the epochs before the recovery point from their file.
            self.write_epochs(sync)?;
        }
        self.write_checkpoint(sync, point)
    }

    /// Removes segments from the list; readers that hold the old list keep using it.
    fn remove_from_list(
        &self,
        writer: &mut Writer,
        gone: impl Fn(&Segment) -> bool,
    ) -> Vec<Arc<Segment>> {
        let active = writer.active.as_ref().map(|active| active.segment.base);
        let goes = |segment: &Arc<Segment>| Some(segment.base) != active && gone(segment);
        let removed = self.segments.remove(goes);
        writer.names_dirty |= !removed.is_empty();
        for segment in &removed {
            segment.leave();
        }
        removed
    }

    pub(crate) fn remove_files(&self, segment: &Arc<Segment>) {
        self.unlink(segment);
        count(&self.shared.counters.segments_deleted);
    }

    /// Unlinks the files of a segment that has left the log. The next startup removes any that remain.
    pub(crate) fn unlink(&self, segment: &Arc<Segment>) {
        let deleted = Deleted::of(&self.shared, segment);
        // The batches first: a truncated segment without its seal would expose the truncated records again.
        for kind in SegmentFileKind::ALL {
            let path = segment.path(kind);
            if let Err(error) = self.shared.disk().remove_file(&path)
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!(path = %path.display(), %error, "cannot remove; the next start tries again");
            }
        }
        segment.detach_tail();
        if let Some(deleted) = deleted {
            self.shared.shrink.push(deleted);
        }
    }

    /// Truncates the log at `to`, for a follower whose records differ from its leader's from there on. Truncates at the
    /// start of the batch that contains `to`, and returns the new log end. Durable when this returns.
    ///
    /// # Errors
    /// `to`, or the start of the batch that contains it, is before the log start, or compaction has removed records
    /// because of newer ones that would be truncated: nothing was changed, and only [`Log::restart_at`] helps. The disk has no space for the files that a truncation writes: nothing was changed.
    /// The log is offline, or goes offline because the operation failed half-way.
    pub fn truncate_suffix(&self, to: Offset) -> Result<Offset, StorageError> {
        let mut sync = self.lock_sync();
        self.check_online().map_err(StorageError::Offline)?;
        let (start, end) = (self.log_start(), self.end());
        let out_of_range = StorageError::out_of_range(to, start, end);
        if to < start {
            return Err(out_of_range);
        }
        if to >= end {
            // Removes an epoch that begins at the log end and has no records.
            return self.truncate_epochs(&mut sync, to).map(|()| end);
        }
        // A seal states that all bytes of the segment are durable, and truncation writes a seal.
        self.sync_locked(&mut sync, FlushReason::Checkpoint)?;
        let cut = self.find_cut(to).map_err(|error| self.cannot_read(error))?;
        // Compaction has removed records because of newer ones that would be truncated.
        let cut_min = self.compaction.cleaned.lock().cut_min();
        let loses_both = cut.end < cut_min;
        if cut.end < start || loses_both {
            return Err(out_of_range);
        }
        let producers = snapshots::producers_before(self, cut.end);
        let producers = producers.map_err(|error| self.cannot_read(error))?;
        let _data = mutate!(
            fence::leave_journal(self, &mut sync)?,
            TruncationNotFenced => self.leave_journal_unfenced()?
        );
        let has_written_epochs = self.prepare_cut(&mut sync, &cut)?;
        self.offsets.count_truncation();
        let mut writer = self.writer.lock();
        if self.end() != end {
            // An append ran at the same time. The caller is responsible for both, so this is a bug there, but harmless.
            tracing::warn!(log = %self.dir.display(), "appended while truncating");
        }
        // From here on the log is shorter in memory, whatever happens to the files.
        writer.active = None;
        let new_end = cut.end;
        {
            // Log end and epochs change atomically: see `Log::position`.
            let mut epochs = self.epochs.write();
            self.offsets.set_end(new_end);
            epochs.truncate_suffix(new_end);
            writer.latest_epoch = epochs.latest();
            writer.epochs_dirty &= !has_written_epochs;
            writer.has_unused_epoch = false;
        }
        self.offsets.limit_to_end();
        writer.producers.on_truncated(new_end);
        if let Some(rebuilt) = producers {
            let transactions = rebuilt.transactions.map(|transactions| SavedTransactions {
                aborted: self.unsealed_aborted(&cut),
                ..transactions
            });
            let tracking = &mut writer.producers;
            tracking.replace(rebuilt.producers, rebuilt.scanned_bytes);
            self.transactions.replace(&tracking.state, transactions);
        }
        let removed = self.remove_from_list(&mut writer, |segment| segment.base >= new_end);
        if let Some(kept) = &cut.kept {
            kept.segment.cut(SegmentState {
                end_offset: new_end,
                log_bytes: kept.log_bytes,
                max_timestamp_ms: kept.max_timestamp_ms,
                first_append: kept.segment.first_append(),
                last_epoch: kept.last_epoch,
                synced_bytes: kept.log_bytes,
                index: SegmentIndex::Memory(kept.index.clone()),
            });
        }
        drop(writer);
        match self.truncate_files(&mut sync, &cut, &removed) {
            Err(StorageError::Io(error)) => return Err(self.failed_half_way(error)),
            outcome => outcome?,
        }
        self.check_between_appends();
        Ok(new_end)
    }

    /// Does the part of a truncation that needs disk space. If there is none, the log is unchanged. Returns whether the
    /// epochs of the truncated log had to be written.
    fn prepare_cut(&self, sync: &mut SyncState, cut: &Cut) -> Result<bool, StorageError> {
        let disk = self.shared.disk();
        let files = cut.files_to_write();
        let reserve = |(path, bytes): &(PathBuf, usize)| small_file::reserve(disk, path, *bytes);
        let prepared = match files.iter().try_for_each(reserve) {
            Ok(()) => self.write_ahead_of_cut(sync, cut),
            Err(error) => Err(self.failed(error)),
        };
        if prepared.is_err() {
            for (path, _) in &files {
                small_file::release(disk, path);
            }
        }
        prepared
    }

    /// Lowers the recovery point first: after a crash, recovery then reads the epochs of batches that are not truncated
    /// yet from the batches themselves.
    fn write_ahead_of_cut(&self, sync: &mut SyncState, cut: &Cut) -> Result<bool, StorageError> {
        let path = self.dir.join(layout::CHECKPOINT);
        let lowered = cut.recovery_point(self.log_start());
        if lowered.offset < sync.checkpoint.recovery_point.offset {
            sync.checkpoint.sequence += 1;
            sync.checkpoint.recovery_point = lowered;
            sync.checkpoint.high_watermark = self.high_watermark_checkpoint().min(cut.end);
            sync.checkpoint_dirty = true;
            checkpoint::write_both(self.shared.disk(), &path, &mut sync.checkpoint)
                .map_err(|error| self.failed(error))?;
        }
        let mut epochs = self.epochs.read().clone();
        if !epochs.truncate_suffix(cut.end) {
            return Ok(false);
        }
        // If the truncation does not follow, the next sync writes the old epochs again.
        self.writer.lock().epochs_dirty = true;
        let path = self.dir.join(layout::LEADER_EPOCHS);
        let written = epochs.write(self.shared.disk(), &path);
        written.map(|()| true).map_err(|error| self.failed(error))
    }

    /// The durable part of a truncation. Recovery can handle the files after each step: the newest segments are removed
    /// first, then the truncated segment gets its new seal.
    fn truncate_files(
        &self,
        sync: &mut SyncState,
        cut: &Cut,
        removed: &[Arc<Segment>],
    ) -> Result<(), StorageError> {
        // Before any append: these snapshots would not include its records.
        outlast(|| snapshots::remove_truncated(self, sync, cut.end))?;
        for segment in removed.iter().rev() {
            self.remove_files(segment);
        }
        // The next segment may reuse the name of a removed one, and has no index files yet.
        sync.index_written = IndexWritten::default();
        let disk = self.shared.disk();
        outlast(|| disk.sync_names(&self.dir))?;
        if let Some(kept) = &cut.kept {
            outlast_in_log(|| self.seal_segment(&kept.segment))?;
            if kept.segment.release_map() {
                // No reader uses the truncated bytes, so their space can be freed now.
                let path = kept.segment.path(SegmentFileKind::Log);
                let file = outlast(|| disk.open_to_write(&path))?;
                file.set_len(kept.log_bytes)
                    .map_err(IoError::on("cut", &path))?;
            }
        }
        Ok(())
    }

    fn truncate_epochs(&self, sync: &mut SyncState, end: Offset) -> Result<(), StorageError> {
        let is_outdated = {
            let mut writer = self.writer.lock();
            let mut epochs = self.epochs.write();
            let changed = epochs.truncate_suffix(end);
            writer.latest_epoch = epochs.latest();
            changed && !std::mem::take(&mut writer.has_unused_epoch)
        };
        if is_outdated && !(self.segments.is_empty() && self.log_start() == Offset::ZERO) {
            self.write_epochs(sync)?;
        }
        Ok(())
    }

    pub(crate) fn cannot_read(&self, error: ReadError) -> StorageError {
        match error {
            ReadError::Io(error) => StorageError::Io(error),
            ReadError::Offline(reason) => StorageError::Offline(reason),
            ReadError::Damaged(damage) => known_damage::on_damage(self, damage),
            ReadError::OutOfRange {
                requested,
                start,
                end,
            } => StorageError::out_of_range(requested, start, end),
        }
    }

    /// The aborted transactions of segments that have no seal once the log is truncated.
    fn unsealed_aborted(&self, cut: &Cut) -> Vec<AbortedTransaction> {
        let kept = cut.kept.as_ref();
        let end = kept.map_or(cut.end, |kept| kept.segment.base);
        let mut aborted = self.transactions.aborted(Offset::ZERO..end);
        aborted.extend(kept.into_iter().flat_map(|kept| &kept.aborted));
        aborted
    }

    /// Finds the exact position of the truncation, and describes the segment that contains it.
    fn find_cut(&self, to: Offset) -> Result<Cut, ReadError> {
        let list = self.segments.list();
        let Some(segment) = list.iter().rev().find(|segment| segment.base <= to) else {
            return Ok(Cut {
                end: to,
                kept: None,
            });
        };
        let interval = self.writer.lock().options.index_interval_bytes;
        let map = self.map_of(segment)?;
        let mut kept = Kept {
            segment: Arc::clone(segment),
            log_bytes: 0,
            max_timestamp_ms: None,
            last_epoch: None,
            index: IndexBuilder::default(),
            aborted: aborted_index::aborted_of(self, segment)?.to_vec(),
        };
        let mut end = segment.base;
        let mut walk = Walk::new(segment, &map, 0, segment.log_bytes());
        while let Some(place) = walk.next()? {
            if place.header.next_offset() > to {
                break;
            }
            kept.index
                .on_batch(interval, segment.entry(&place), kept.max_timestamp_ms);
            kept.max_timestamp_ms = kept.max_timestamp_ms.max(newest_ms(&place.header));
            kept.last_epoch = place.header.leader_epoch;
            kept.log_bytes = place.end_position();
            end = place.header.next_offset();
        }
        kept.aborted.retain(|one| one.marker < end);
        let kept = (kept.log_bytes > 0).then_some(kept);
        Ok(Cut { end, kept })
    }
}

/// The position of a truncation.
struct Cut {
    end: Offset,
    /// The segment that is truncated in the middle.
    kept: Option<Kept>,
}

struct Kept {
    segment: Arc<Segment>,
    log_bytes: u64,
    max_timestamp_ms: Option<i64>,
    last_epoch: Option<highwater_protocol::ids::LeaderEpoch>,
    index: IndexBuilder,
    aborted: Vec<AbortedTransaction>,
}

impl Cut {
    /// The files that describe the truncated segment, and their sizes.
    fn files_to_write(&self) -> Vec<(PathBuf, usize)> {
        let Some(kept) = &self.kept else {
            return Vec::new();
        };
        let aborted_bytes = kept.aborted.len() * AbortedTransaction::BYTES;
        let file = |kind, bytes| (kept.segment.path(kind), bytes);
        let mut files = vec![
            file(SegmentFileKind::Index, kept.index.offsets.len()),
            file(SegmentFileKind::TimeIndex, kept.index.times.len()),
            file(SegmentFileKind::Seal, Seal::BYTES_MAX),
        ];
        if aborted_bytes > 0 {
            files.push(file(SegmentFileKind::Aborted, aborted_bytes));
        }
        files
    }

    /// Where recovery must begin to scan until the truncation is complete: the start of the truncated segment, so that
    /// recovery need not trust any position inside it.
    fn recovery_point(&self, log_start: Offset) -> RecoveryPoint {
        match &self.kept {
            Some(kept) => RecoveryPoint {
                segment: kept.segment.base,
                ..RecoveryPoint::at_start(kept.segment.base.max(log_start))
            },
            None => RecoveryPoint::at_start(self.end.max(log_start)),
        }
    }
}

/// Removes a file if it exists.
pub(crate) fn remove_if_there(disk: &dyn Disk, path: &std::path::Path) -> Result<(), IoError> {
    match disk.remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(IoError::on("remove", path)(error))
        }
        _ => Ok(()),
    }
}
