//! Restarts a log at another offset: for a follower whose leader no longer has, or never had, anything that the
//! follower's log could continue from.
//!
//! ```text
//! 1. write `restart` with offset and producers, durably  from here on the old log is gone
//! 2. remove all segments, the leader epochs, the clean end and what is known of producers
//! 3. write the snapshot of those producers, if any, and the checkpoint, both slots
//! 4. remove `restart`, durably                           from here on the log takes appends
//! ```
//!
//! A start that finds `restart` repeats steps 2 to 4. So a crash leaves either the old log whole or the new one empty,
//! never a log that begins after the end of its own records.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_protocol::ids::Offset;

use crate::compaction::Cleaned;
use crate::data_dir::layout::{self, parse_producer_snapshot_name, parse_segment_name};
use crate::error::{Damage, DamageKind, IoError, OpenError, StorageError};
use crate::io::disk::Disk;
use crate::io::shortage::outlast;
use crate::io::small_file::{self, Fields, Kind, SmallFileError};
use crate::journal::fence;
use crate::log::checkpoint::{self, Checkpoint};
use crate::log::epoch_checkpoint::EpochCache;
use crate::log::trim::remove_if_there;
use crate::log::{IndexWritten, Log};
use crate::mutant::{Mutant, mutate};
use crate::producer::tracking::ProducersAt;

const KIND: Kind = *b"HWrs";
/// Version 1 has the offset alone. Version 2 has a producer snapshot instead, and is written only if there are producers.
const VERSION: u16 = 2;

/// Encodes a `restart` file.
pub(crate) fn encode(start: &ProducersAt) -> Vec<u8> {
    if mutate!(start.is_none(), RestartLacksProducers => true) {
        return small_file::wrap(KIND, 1, &start.offset().get().to_le_bytes());
    }
    small_file::wrap(KIND, VERSION, &start.encode())
}

/// Decodes a `restart` file.
pub(crate) fn decode(bytes: &[u8]) -> Result<ProducersAt, SmallFileError> {
    let (version, payload) = small_file::unwrap_versioned(KIND, VERSION, bytes)?;
    if version == VERSION {
        return ProducersAt::decode(payload);
    }
    let mut fields = Fields::new(payload);
    let offset = fields.offset()?;
    fields.finish()?;
    Ok(ProducersAt::none(offset))
}

/// Does steps 2 to 4. Returns the checkpoint that was written.
fn carry_out(
    disk: &dyn Disk,
    dir: &Path,
    start: &ProducersAt,
    sequence: u64,
) -> Result<Checkpoint, IoError> {
    let mut files = outlast(|| disk.names_in(dir))?;
    files.retain(|name| {
        parse_segment_name(name).is_some() || parse_producer_snapshot_name(name).is_some()
    });
    files.sort();
    for name in files {
        remove_if_there(disk, &dir.join(name))?;
    }
    remove_if_there(disk, &dir.join(layout::LEADER_EPOCHS))?;
    remove_if_there(disk, &dir.join(layout::CLEANED))?;
    if !start.is_none() {
        outlast(|| start.0.write(disk, dir))?;
    }
    let mut checkpoint = Checkpoint::of_empty_log(start.offset(), sequence);
    // This also syncs the directory, so removed files stay removed.
    outlast(|| checkpoint::write_both(disk, &dir.join(layout::CHECKPOINT), &mut checkpoint))?;
    remove_if_there(disk, &dir.join(layout::RESTART))?;
    outlast(|| disk.sync_names(dir))?;
    Ok(checkpoint)
}

/// Finishes a restart that a crash interrupted, before the log is opened.
pub(crate) fn finish_interrupted(disk: &dyn Disk, dir: &Path) -> Result<(), OpenError> {
    let path = dir.join(layout::RESTART);
    let Some(bytes) = small_file::read_all(disk, &path)? else {
        return Ok(());
    };
    let start = decode(&bytes).map_err(|error| Damage {
        file: path.clone(),
        position: 0,
        offset: Offset::ZERO,
        recovery_point: Offset::ZERO,
        kind: DamageKind::SmallFile(error),
    })?;
    let before = checkpoint::read(disk, &dir.join(layout::CHECKPOINT))?;
    tracing::info!(log = %dir.display(), offset = %start.offset(), "finishing an interrupted restart of the log");
    carry_out(disk, dir, &start, before.map_or(1, |old| old.sequence + 1))?;
    Ok(())
}

impl Log {
    /// Deletes all records and restarts the empty log at any `offset`: log start, log end, durable end and high
    /// watermark become `offset`, and there are no leader epochs. Durable when this returns; a crash before that leaves
    /// the old log or the new one. Readers keep what they have.
    ///
    /// For a follower that cannot continue its log, and for a log that is replaced by a snapshot. The next batch must
    /// begin exactly at `offset`. A leader whose log starts in the middle of a batch sends the whole batch: restart at
    /// the batch's base offset then, append the batch, and trim to the leader's log start.
    ///
    /// The caller ensures that there are no concurrent appends.
    ///
    /// # Errors
    /// The log is offline, or goes offline because the operation failed half-way; the disk is full.
    pub fn restart_at(&self, offset: Offset) -> Result<(), StorageError> {
        self.resume_at(&ProducersAt::none(offset))
    }

    /// Like [`Log::restart_at`], for a log that continues records which it does not hold. The new log has their producers and
    /// open transactions, also after a crash.
    ///
    /// # Errors
    /// Those of [`Log::restart_at`].
    pub fn resume_at(&self, start: &ProducersAt) -> Result<(), StorageError> {
        let offset = start.offset();
        if offset > Offset::MAX {
            let (start, end) = (self.log_start(), self.end());
            return Err(StorageError::out_of_range(offset, start, end));
        }
        let mut sync = self.lock_sync();
        self.check_online().map_err(StorageError::Offline)?;
        let data = mutate!(
            fence::leave_journal(self, &mut sync)?,
            RestartNotFenced => self.leave_journal_unfenced()?
        );
        let disk = self.shared.disk();
        let note = self.dir.join(layout::RESTART);
        let bytes = encode(start);
        let snapshot =
            (!start.is_none()).then(|| layout::producer_snapshot_path(&self.dir, offset));
        if let Some(path) = &snapshot {
            // Once the old log is gone, a full disk would take the new one offline.
            small_file::reserve(disk, path, bytes.len()).map_err(|error| self.failed(error))?;
        }
        if let Err(error) = small_file::replace(disk, &note, &bytes) {
            if error.is_transient() && remove_if_there(disk, &note).is_ok() {
                if let Some(path) = &snapshot {
                    small_file::release(disk, path);
                }
                return Err(StorageError::Io(error));
            }
            // The next start may or may not find the `restart` file.
            return Err(self.failed_half_way(error));
        }
        self.offsets.count_truncation();
        *self.compaction.cleaned.lock() = Cleaned::default();
        let before = self.durable_end();
        let removed = self.begin_anew(start);
        for segment in removed.iter() {
            segment.leave();
            segment.detach_tail();
        }
        // Their files are removed with all others now, and the new log may use their names.
        let trimmed = sync.trimmed.forget();
        let sequence = sync.checkpoint.sequence + 1;
        let checkpoint = carry_out(disk, &self.dir, start, sequence);
        sync.checkpoint = checkpoint.map_err(|error| self.failed_half_way(error))?;
        self.on_own_checkpoint(&mut sync);
        sync.index_written = IndexWritten::default();
        sync.producer_snapshot = snapshot.map(|_| offset);
        *self.earlier.unsaved.lock() = None;
        let deleted = &self.shared.counters.segments_deleted;
        deleted.fetch_add((trimmed + removed.len()) as u64, Ordering::Relaxed);
        self.check_between_appends();
        drop((data, sync));
        if offset > before {
            self.notify_durable();
        }
        Ok(())
    }

    /// Restarts the log in memory. Returns the segments that are no longer part of the log.
    fn begin_anew(&self, start: &ProducersAt) -> Arc<Vec<Arc<crate::segment::Segment>>> {
        let mut writer = self.writer.lock();
        writer.active = None;
        writer.names_dirty = false;
        writer.has_first_file = false;
        writer.epochs_dirty = false;
        writer.has_unused_epoch = false;
        writer.latest_epoch = None;
        writer.unrequested_bytes = 0;
        writer.producers.on_restarted(start.0.producers.clone());
        self.transactions
            .replace(&writer.producers.state, start.0.transactions.clone());
        let removed = self.segments.take();
        let mut epochs = self.epochs.write();
        *epochs = EpochCache::default();
        self.offsets.restart_at(start.offset());
        removed
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::LeaderEpoch;
    use highwater_protocol::record_batch::stamp;

    use super::*;
    use crate::AppendError;
    use crate::testing::{create, ms, one_record, open_only_log, partition, start_in};

    fn replicated(base: u64, epoch: u32) -> Vec<u8> {
        let mut batch = one_record(5, None, Some(b"value"));
        stamp(&mut batch, Offset::new(base), LeaderEpoch::new(epoch));
        batch
    }

    #[test]
    fn resetting_a_log_to_a_new_start_offset_discards_its_records_and_leader_epochs() {
        let dir = tempfile::tempdir().unwrap();
        let begun = start_in(dir.path());
        let log = create(&begun, partition(3));
        for base in 0..3 {
            log.append_replicated(&replicated(base, 5), ms(9)).unwrap();
        }
        let kept = log.read(Offset::ZERO, log.end(), 10_000).unwrap();
        log.restart_at(Offset::new(1000)).unwrap();
        assert_eq!(kept.records.len(), replicated(0, 5).len() * 3, "readers");
        let refused = log.append_replicated(&replicated(3, 5), ms(9)).unwrap_err();
        let has_gap = matches!(refused, AppendError::NotContiguous { .. });
        assert!(has_gap, "{refused}");
        // An earlier epoch than before: no records are left that it could contradict.
        log.append_replicated(&replicated(1000, 2), ms(9)).unwrap();
        assert_eq!(log.latest_epoch(), Some(LeaderEpoch::new(2)));
        begun.close().unwrap();
        drop((log, begun));

        let again = start_in(dir.path());
        let (log, report) = open_only_log(&again).unwrap();
        assert!(report.clean);
        assert_eq!((log.log_start().get(), log.end().get()), (1000, 1001));
        assert_eq!(log.latest_epoch(), Some(LeaderEpoch::new(2)));
        log.restart_at(Offset::ZERO).unwrap();
        assert_eq!((log.log_start().get(), log.end().get()), (0, 0));
        log.append_replicated(&replicated(0, 1), ms(9)).unwrap();
        assert!(log.restart_at(Offset::new(u64::MAX)).is_err());
        assert_eq!(log.end().get(), 1);
    }

    /// An unreadable `restart` file shows that the old log is gone, but not the new offset.
    #[test]
    fn a_log_with_a_corrupt_restart_file_fails_to_open() {
        let dir = tempfile::tempdir().unwrap();
        let begun = start_in(dir.path());
        let log = create(&begun, partition(3));
        let mut note = encode(&ProducersAt::none(Offset::new(3)));
        note[14] ^= 1;
        std::fs::write(log.dir().join(layout::RESTART), note).unwrap();
        drop((log, begun));
        let again = start_in(dir.path());
        let error = open_only_log(&again).unwrap_err();
        assert!(matches!(error, OpenError::Damaged(_)), "{error}");
    }
}
