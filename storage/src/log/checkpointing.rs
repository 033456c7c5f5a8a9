//! Moves the recovery point after a sync: in the file that all logs share (`data_dir::checkpoints`), or in the log's own files.
//!
//! Invariant: whichever checkpoint recovery finds, it also finds the epochs before its recovery point. [`super::Writer::epochs_dirty`]
//! speaks only of the log's own file, so a shared checkpoint carries the epochs while that is set.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::data_dir::checkpoints::SharedCheckpoint;
use crate::data_dir::layout::SegmentFileKind::{Index, TimeIndex};
use crate::data_dir::{inodes, layout};
use crate::engine::key;
use crate::error::{IoError, StorageError};
use crate::io::disk::Disk;
use crate::log::checkpoint::{self, RecoveryPoint};
use crate::log::flush::CHECKPOINT_INTERVAL_MS;
use crate::log::{IndexWritten, Log, SyncState};
use crate::mutant::{Mutant, mutate};
use crate::segment::time_index::{self, IndexBuilder};
use crate::segment::{Segment, offset_index, times};

/// Any sync writes the checkpoint if recovery would have to scan this many bytes. The log's own file follows at the same steps.
const CHECKPOINT_BYTES: u64 = 64 << 20;
/// A shared checkpoint carries at most so many epochs. With more, the log writes its own files.
const SHARED_EPOCHS_MAX: usize = 16;
/// It also carries an index of at most so many entries, so that a small segment needs no files for them.
const SHARED_INDEX_ENTRIES_MAX: u32 = if cfg!(test) { 4 } else { 64 };

impl Log {
    pub(super) fn checkpoint_is_due(&self, sync: &SyncState, point: &RecoveryPoint) -> bool {
        let last = &sync.checkpoint.recovery_point;
        sync.is_checkpoint_urgent
            || point.segment != last.segment
            || point.position.saturating_sub(last.position) >= CHECKPOINT_BYTES
            || sync.deferred_since.is_some_and(|since| {
                // A run that can be replayed has no clock, and defers every other checkpoint.
                !self.shared.has_threads()
                    || since.elapsed() >= Duration::from_millis(CHECKPOINT_INTERVAL_MS)
            })
    }

    /// Writes the epochs. Their sync of the directory also covers the name of a checkpoint that is about to be written.
    fn write_epochs_before_checkpoint(&self, sync: &mut SyncState) -> Result<(), StorageError> {
        let shares_sync = sync.checkpoint_dirty && !sync.is_checkpoint_named;
        if shares_sync {
            checkpoint::open(self.shared.disk(), &self.dir.join(layout::CHECKPOINT))
                .map_err(|error| self.failed(error))?;
        }
        self.write_epochs(sync)?;
        sync.is_checkpoint_named |= shares_sync;
        Ok(())
    }

    /// Makes the epochs durable. Must happen before the recovery point passes the start of an epoch.
    pub(crate) fn write_epochs(&self, _sync: &mut SyncState) -> Result<(), StorageError> {
        let epochs = {
            let mut writer = self.writer.lock();
            writer.epochs_dirty = false;
            writer.has_unused_epoch = false;
            self.epochs.read().clone()
        };
        let path = self.dir.join(layout::LEADER_EPOCHS);
        let outcome = epochs.write(self.shared.disk(), &path);
        if outcome.is_err() {
            self.writer.lock().epochs_dirty = true;
        }
        outcome.map_err(|error| self.failed(error))
    }

    /// Leaves the checkpoint to the shared file. Returns `false` if the log must write its own.
    pub(super) fn share_checkpoint(
        &self,
        sync: &mut SyncState,
        point: RecoveryPoint,
    ) -> Result<bool, StorageError> {
        if !self.may_share(sync, &point) {
            return Ok(false);
        }
        let writer = self.writer.lock();
        let mut epochs = writer.epochs_dirty.then(|| self.epochs.read().clone());
        if let Some(epochs) = &mut epochs {
            // An epoch without records can be removed again, which happens only in the log's own file.
            let keeps_empty = epochs.truncate_suffix(point.offset) && !writer.has_unused_epoch;
            if keeps_empty || epochs.entries().len() > SHARED_EPOCHS_MAX {
                return Ok(false);
            }
        }
        drop(writer);
        if sync.own_sequence < 2 && !sync.is_checkpoint_reserved {
            checkpoint::reserve(self.shared.disk(), &self.dir.join(layout::CHECKPOINT))
                .map_err(|error| self.checkpoint_failed(error))?;
            sync.is_checkpoint_reserved = true;
        }
        times::save_new_times(self, sync)?;
        let index = (point.index_entries <= SHARED_INDEX_ENTRIES_MAX)
            .then(|| self.index_entries(&point, 0, 0).unwrap_or_default());
        let crcs = match &index {
            Some(index) => [&index.offsets, &index.times].map(|bytes| crc32fast::hash(bytes)),
            None => self
                .write_index_entries(sync, &point)
                .map_err(|error| self.checkpoint_failed(error))?,
        };
        [sync.checkpoint.index_crc, sync.checkpoint.time_index_crc] = crcs;
        sync.checkpoint.recovery_point = point;
        sync.checkpoint.high_watermark = self.high_watermark_checkpoint();
        (sync.checkpoint_dirty, sync.is_checkpoint_shared) = (false, true);
        let shared = SharedCheckpoint {
            checkpoint: sync.checkpoint,
            epochs: mutate!(epochs, SharedCheckpointLacksEpochs => None),
            index,
        };
        self.shared.checkpoints.share(key(self.meta()), shared);
        Ok(true)
    }

    fn may_share(&self, sync: &SyncState, point: &RecoveryPoint) -> bool {
        let step = |point: &RecoveryPoint| (point.segment, point.position / CHECKPOINT_BYTES);
        self.shared.checkpoints.is_allowed()
            && !inodes::is_metadata(self.meta())
            && !sync.is_checkpoint_urgent
            && sync.checkpoint.sequence == sync.own_sequence
            && step(point) == step(&sync.checkpoint.recovery_point)
            && point.offset >= self.log_start()
    }

    /// Writes the epochs, if they are new, and then the checkpoint.
    pub(super) fn write_own_files(
        &self,
        sync: &mut SyncState,
        point: RecoveryPoint,
        has_new_epochs: bool,
    ) -> Result<(), StorageError> {
        // The epochs of a shared checkpoint would hide the new file.
        sync.checkpoint_dirty |= sync.is_checkpoint_shared;
        if mutate!(has_new_epochs, CheckpointBeforeEpochs => false) {
            self.write_epochs_before_checkpoint(sync)?;
        }
        if sync.checkpoint_dirty {
            times::save_new_times(self, sync)?;
            self.write_checkpoint(sync, point)?;
        }
        Ok(())
    }

    /// Writes index entries up to the recovery point, then the log's own checkpoint.
    pub(crate) fn write_checkpoint(
        &self,
        sync: &mut SyncState,
        point: RecoveryPoint,
    ) -> Result<(), StorageError> {
        let written = self.write_checkpoint_file(sync, point);
        written.map_err(|error| self.checkpoint_failed(error))
    }

    fn checkpoint_failed(&self, error: IoError) -> StorageError {
        if !error.is_transient() {
            self.leave_note(&error);
        }
        self.failed(error)
    }

    fn write_checkpoint_file(
        &self,
        sync: &mut SyncState,
        mut point: RecoveryPoint,
    ) -> Result<(), IoError> {
        if point.offset < self.log_start() {
            point = RecoveryPoint::at_start(self.log_start());
        }
        if point != sync.checkpoint.recovery_point {
            let crcs = self.write_index_entries(sync, &point)?;
            [sync.checkpoint.index_crc, sync.checkpoint.time_index_crc] = crcs;
            sync.checkpoint.recovery_point = point;
        } else if sync.is_checkpoint_shared {
            // A trim must work on a full disk, and recovery can rebuild an index.
            let _ = self.write_index_entries(sync, &point);
        }
        let path = self.dir.join(layout::CHECKPOINT);
        sync.checkpoint.sequence += 1;
        sync.checkpoint.log_start = self.log_start();
        sync.checkpoint.high_watermark = self.high_watermark_checkpoint();
        checkpoint::write(self.shared.disk(), &path, &sync.checkpoint)?;
        if !sync.is_checkpoint_named {
            self.shared.disk().sync_names(&self.dir)?;
        }
        sync.is_checkpoint_urgent = false;
        self.on_own_checkpoint(sync);
        Ok(())
    }

    /// The log's own file has the checkpoint, durably.
    pub(super) fn on_own_checkpoint(&self, sync: &mut SyncState) {
        sync.checkpoint_dirty = false;
        sync.is_checkpoint_named = true;
        sync.own_sequence = sync.checkpoint.sequence;
        if std::mem::take(&mut sync.is_checkpoint_shared) {
            self.shared.checkpoints.withdraw(&key(self.meta()));
        }
    }

    /// The last segment, if the recovery point is after its start.
    fn segment_with(&self, point: &RecoveryPoint) -> Option<Arc<Segment>> {
        let last = self.segments.last();
        last.filter(|last| last.base == point.segment && point.position > 0)
    }

    /// The index entries before the recovery point, without so many bytes at the start of each index.
    fn index_entries(
        &self,
        point: &RecoveryPoint,
        offset_bytes: usize,
        time_bytes: usize,
    ) -> Option<IndexBuilder> {
        let segment = self.segment_with(point)?;
        let (mut offsets, mut times) = segment.index_since(offset_bytes, time_bytes)?;
        // Appends continue meanwhile; their entries belong to a later recovery point.
        let counted = point.index_entries as usize * offset_index::ENTRY_BYTES;
        offsets.truncate(counted.saturating_sub(offset_bytes));
        let counted = point.time_entries as usize * time_index::ENTRY_BYTES;
        times.truncate(counted.saturating_sub(time_bytes));
        Some(IndexBuilder { offsets, times })
    }

    /// Appends the new index entries of the last segment to its index files, up to the recovery point. Returns the
    /// checksums of the entries before the point.
    fn write_index_entries(
        &self,
        sync: &mut SyncState,
        point: &RecoveryPoint,
    ) -> Result<[u32; 2], IoError> {
        let Some(segment) = self.segment_with(point) else {
            return Ok([0; 2]);
        };
        if sync.index_written.segment != segment.base {
            sync.index_written = IndexWritten::of(segment.base, &IndexBuilder::default());
        }
        let IndexWritten { offsets, times, .. } = &mut sync.index_written;
        let Some(new) = self.index_entries(point, offsets.0, times.0) else {
            return Ok([0; 2]);
        };
        let disk = self.shared.disk();
        Ok([
            extend_index(disk, &segment.path(Index), offsets, &new.offsets)?,
            extend_index(disk, &segment.path(TimeIndex), times, &new.times)?,
        ])
    }
}

/// Appends entries to an index file that has this length and checksum. Returns its new checksum.
fn extend_index(
    disk: &dyn Disk,
    path: &Path,
    (length, crc): &mut (usize, crc32fast::Hasher),
    entries: &[u8],
) -> Result<u32, IoError> {
    if !entries.is_empty() {
        // Overwrites index files that an earlier segment of the same name left.
        let file = match *length {
            0 => disk.create(path),
            _ => disk.open(path),
        };
        file.and_then(|file| file.write_all_at(entries, *length as u64))
            .map_err(IoError::on("write", path))?;
        *length += entries.len();
        crc.update(entries);
    }
    Ok(crc.clone().finalize())
}
