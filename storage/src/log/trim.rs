//! Removing records: from the front of a log (trimming, retention) and from its end (truncation).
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
//! `retention` selects what expires, `restart` empties a log, and `data_dir::set_aside` says when a damaged log that was set
//! aside loses its records.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, Timestamp};

use crate::data_dir::layout::{self, SegmentFileKind};
use crate::engine::background::FlushReason;
use crate::engine::stats::count;
use crate::error::{IoError, ReadError, StorageError};
use crate::io::disk::Disk;
use crate::io::shortage::{outlast, outlast_in_log};
use crate::io::shrink::Deleted;
use crate::io::small_file;
use crate::log::checkpoint::{self, RecoveryPoint};
use crate::log::retention::{self, SegmentInfo};
use crate::log::transactions::{AbortedTransaction, SavedTransactions};
use crate::log::{IndexWritten, Log, SyncState, Writer};
use crate::mutant::{Mutant, mutate};
use crate::producer::tracking::Derived;
use crate::segment::seal::Seal;
use crate::segment::time_index::IndexBuilder;
use crate::segment::{Segment, SegmentIndex, SegmentState, Walk, newest_ms, offset_index};

/// The result of applying retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RetentionOutcome {
    /// Segments deleted.
    pub segments: usize,
    /// Bytes of the batches in the deleted segments.
    pub bytes: u64,
    /// Log start afterwards.
    pub log_start: Offset,
}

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
        let producers = self.producers_for_start(to)?;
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

    fn trim_locked(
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
                answer => drop(answer?),
            }
        }
        self.save_epochs_before_trim(sync)?;
        self.save_producers_before_trim(sync, to)?;
        self.save_start_producers(sync, producers)?;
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
        self.remove_trimmed(sync, &removed[..before_start]);
        if let Some(last) = removed.last() {
            // No seal will take these entries over.
            self.transactions.on_sealed(Offset::ZERO..last.end());
            self.remove_trimmed_producers();
            self.save_start_producers(sync, None)?;
        }
        if self.large_trimmed_segment().is_some() {
            count(&self.shared.counters.trims_to_reclaim);
        }
        if removed.iter().any(|segment| segment.base == point.segment) {
            // The segment with the recovery point was removed.
            match self.move_recovery_point(sync) {
                // The next sync writes the checkpoint.
                Err(error) if error.is_transient() => sync.checkpoint_dirty = true,
                answer => answer?,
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
        let producers = self.producers_before(cut.end);
        let producers = producers.map_err(|error| self.cannot_read(error))?;
        let _data = mutate!(
            self.leave_journal(&mut sync)?,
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
            answer => answer?,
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
        outlast(|| self.remove_truncated_producers(sync, cut.end))?;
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
            ReadError::Damaged(damage) => self.on_damage(damage),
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
            aborted: self.aborted_of(segment)?.to_vec(),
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

    /// Deletes segments that exceed the retention time or size, also the active one, but never records at or past
    /// `high_watermark`. That needs no free space. A log that is still twice as large as it should be is trimmed within its
    /// first segment.
    ///
    /// Then finishes the active segment if it is older than `segment_ms` or the retention time: otherwise a trickle of new
    /// records would keep the old ones from expiring.
    ///
    /// # Errors
    /// The log is offline; the disk is full or failing.
    pub fn apply_retention(
        &self,
        now: ExpiryTime,
        high_watermark: Offset,
    ) -> Result<RetentionOutcome, StorageError> {
        self.check_online().map_err(StorageError::Offline)?;
        self.writer.lock().producers.state.forget_idle(now);
        self.finish_trim()?;
        let options = self.options();
        let policy = retention::Policy {
            retention_ms: options.retention_ms,
            retention_bytes: options.retention_bytes,
        };
        let list = self.dated_segments(now.stamp());
        self.correct_floors(&list, now);
        let mut outcome = if self.may_expire_from(Offset::ZERO, &policy, now, high_watermark) {
            self.check_ages(&list, &policy, now, high_watermark)?;
            self.delete_by(&list, &policy, now, high_watermark)?
        } else {
            self.nothing_deleted()
        };
        if let Some(keep) = options.retention_bytes {
            let start = self.start_for_size(keep);
            if let Some(to) = start.map_err(|error| self.cannot_read(error))? {
                outcome.log_start = self.trim_prefix(to.min(high_watermark))?;
            }
        }
        self.roll_for_retention(now.stamp(), policy.retention_ms)?;
        Ok(outcome)
    }

    /// All of [`Log::apply_retention`] but the deletion, for a log that its owner trims after `retention_ms`.
    ///
    /// # Errors
    /// The log is offline; the disk is full or failing.
    pub fn age(&self, now: ExpiryTime, retention_ms: Option<i64>) -> Result<(), StorageError> {
        self.check_online().map_err(StorageError::Offline)?;
        self.writer.lock().producers.state.forget_idle(now);
        self.finish_trim()?;
        let policy = retention::Policy {
            retention_ms,
            retention_bytes: None,
        };
        let list = self.dated_segments(now.stamp());
        self.correct_floors(&list, now);
        let unchecked = self.ages_checked_until(Offset::ZERO);
        if self.may_expire_from(unchecked, &policy, now, Offset::MAX) {
            self.check_ages(&list, &policy, now, Offset::MAX)?;
        }
        self.roll_for_retention(now.stamp(), retention_ms)
    }

    /// [Checks the floors](Self::check_floor) of the segments that `policy` would delete only for their age.
    fn check_ages(
        &self,
        list: &[Arc<Segment>],
        policy: &retention::Policy,
        now: ExpiryTime,
        high_watermark: Offset,
    ) -> Result<(), StorageError> {
        let infos: Vec<_> = list.iter().map(|one| SegmentInfo::of(one)).collect();
        let Some(to) = retention::plan(&infos, policy, now, high_watermark) else {
            return Ok(());
        };
        let by_size = retention::Policy {
            retention_ms: None,
            ..*policy
        };
        let from = retention::plan(&infos, &by_size, now, high_watermark).unwrap_or(Offset::ZERO);
        list.iter()
            .filter(|segment| (from..to).contains(&segment.base))
            .try_for_each(|segment| self.check_floor(segment))
    }

    fn roll_for_retention(
        &self,
        now: Timestamp,
        retention_ms: Option<i64>,
    ) -> Result<(), StorageError> {
        let retention_ms = retention_ms.unwrap_or(i64::MAX);
        let age_max_ms = self.options().segment_ms.min(retention_ms);
        if self.has_unsealed_segments() {
            // After a full disk, a quiet log has no roll that would try again.
            self.queue_seal();
        }
        if let Err(error) = self.roll_if_older(Segment::first_arrival, age_max_ms, now) {
            if !error.is_transient() {
                return Err(error);
            }
            tracing::warn!(log = %self.dir.display(), %error, "cannot finish a segment of old records; the next retention tries again");
        }
        self.save_settled(now)?;
        self.save_times()
    }

    /// A crash during the trim of a whole log may bring its last segment back. Recovery keeps that one for further appends.
    fn finish_trim(&self) -> Result<(), StorageError> {
        let is_left = || {
            let list = self.segments.list();
            let first = list.first().filter(|first| first.log_bytes() > 0);
            first.is_some_and(|first| first.end() <= self.log_start())
        };
        if mutate!(is_left(), TrimmedSegmentStays => false) {
            let mut sync = self.lock_sync();
            self.check_online().map_err(StorageError::Offline)?;
            self.trim_locked(&mut sync, self.log_start(), None)?;
        }
        Ok(())
    }

    /// An offset within the first segment from which on the log has at least `keep` bytes, if it has twice as many now.
    /// [`Self::begin_reclaim`] then frees the space.
    ///
    /// # Errors
    /// The index of the segment cannot be read.
    pub fn start_for_size(&self, keep: u64) -> Result<Option<Offset>, ReadError> {
        let list = self.segments.list();
        let excess = self.segments.log_bytes(&list).saturating_sub(keep);
        let is_due = self.is_worth_a_copy(excess);
        let Some(first) = list.first().filter(|_| is_due) else {
            return Ok(None);
        };
        let position = u32::try_from(excess).unwrap_or(u32::MAX);
        let entry = first.with_index(self.shared.disk(), &self.map_of(first)?, |offsets, _| {
            offset_index::floor_of_position(offsets, position)
        })?;
        let to = Offset::new(first.base.get() + u64::from(entry.relative_offset));
        Ok(self.is_worth_a_copy(entry.position.into()).then_some(to))
    }

    /// Whether a finished segment waits for its seal.
    fn has_unsealed_segments(&self) -> bool {
        let list = self.segments.list();
        let last_finished = list.iter().rev().nth(1);
        last_finished.is_some_and(|segment| !segment.is_sealed())
    }

    /// Finishes the active segment if it has `begun` at least `age_ms` ago.
    pub(crate) fn roll_if_older(
        &self,
        begun: fn(&Segment) -> Option<Timestamp>,
        age_ms: i64,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        let list = self.dated_segments(now);
        let is_active = |last: &&Arc<Segment>| last.log_bytes() > 0 && !last.is_sealed();
        let active = list.last().filter(is_active);
        let first = active.and_then(|active| begun(active));
        let is_due =
            first.is_some_and(|first| now.millis().saturating_sub(first.millis()) >= age_ms);
        if is_due { self.roll() } else { Ok(()) }
    }

    /// Like [`Log::apply_retention`] for the size alone, which needs no clock.
    ///
    /// # Errors
    /// The log is offline; the disk is full or failing.
    pub fn apply_size_retention(
        &self,
        high_watermark: Offset,
    ) -> Result<RetentionOutcome, StorageError> {
        self.check_online().map_err(StorageError::Offline)?;
        let policy = retention::Policy {
            retention_ms: None,
            retention_bytes: self.writer.lock().options.retention_bytes,
        };
        let never = ExpiryTime::suspended(Timestamp::default());
        if !self.may_expire_from(Offset::ZERO, &policy, never, high_watermark) {
            return Ok(self.nothing_deleted());
        }
        self.delete_by(&self.segments.list(), &policy, never, high_watermark)
    }

    fn nothing_deleted(&self) -> RetentionOutcome {
        RetentionOutcome {
            log_start: self.log_start(),
            ..Default::default()
        }
    }

    fn delete_by(
        &self,
        list: &[Arc<Segment>],
        policy: &retention::Policy,
        now: ExpiryTime,
        high_watermark: Offset,
    ) -> Result<RetentionOutcome, StorageError> {
        let infos: Vec<_> = list.iter().map(|one| SegmentInfo::of(one)).collect();
        let to = retention::plan(&infos, policy, now, high_watermark);
        let before = self.size_bytes();
        let mut outcome = self.nothing_deleted();
        if let Some(to) = to.filter(|to| *to > outcome.log_start) {
            outcome.log_start = self.trim_prefix(to)?;
            // An empty last segment does not count.
            let is_deleted = |info: &&SegmentInfo| info.base < to && info.end <= to;
            outcome.segments = infos.iter().filter(is_deleted).count();
            outcome.bytes = before.saturating_sub(self.size_bytes());
        }
        Ok(outcome)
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
