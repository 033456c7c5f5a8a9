//! Recovery: opens the files of a log, or refuses to if they are damaged.
//!
//! Sealed segments and everything before the recovery point were synced, so they are not read. From the recovery point
//! on, every batch is verified. The position of the first invalid batch decides what happens:
//!
//! - At or after the recovery point it is a torn tail, which was never acknowledged as durable. The log is truncated
//!   there, even if valid batches follow.
//! - Before the recovery point, durable bytes were lost: [`Damage`]. Nothing is truncated, deleted or repaired; the log
//!   stays closed and its files stay as they are.
//!
//! A log that opens although other files prove that it has lost something is marked: see `proofs`.
//!
//! Compaction may have been interrupted: then some offsets are covered by two generations of segments. `generations`
//! chooses between them before anything else is decided.
//!
//! Recovered batches after the recovery point are synced: in a `synced` log before it can be used, and otherwise in the
//! background. A log that cannot be opened does not prevent others from opening.
//!
//! Recovery misses two kinds of damage. Damage in what it does not read is found later, by reads, by `verify` or by `scrub`. A
//! changed leader epoch after the recovery point goes unnoticed unless the epochs then decrease, because the checksum of a batch
//! does not cover that field.
//!
//! Recovery is idempotent: if it is interrupted at any step, the next attempt comes to the same result.

mod generations;
mod one_segment;
mod proofs;
pub(crate) mod repair;
pub mod scrub;
pub(crate) mod verify;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::record_batch::BatchError;

use crate::compaction::Cleaned;
use crate::data_dir::checkpoints::SharedCheckpoint;
use crate::data_dir::identity::ClosedLog;
use crate::data_dir::layout::{
    self, SegmentFileKind, SegmentName, parse_segment_name, segment_path,
};
use crate::data_dir::session;
use crate::engine::background::Shared;
use crate::engine::key;
use crate::engine::options::LogOptions;
use crate::engine::preallocation::KeptZeros;
use crate::error::{Damage, DamageKind, IoError, OpenError, ReadError};
use crate::io::disk::Disk;
use crate::io::small_file;
use crate::log::aborted_index::keep_unsealed;
use crate::log::checkpoint::{self, Checkpoint, RecoveryPoint};
use crate::log::epoch_checkpoint::EpochCache;
use crate::log::partition_meta::PartitionMeta;
use crate::log::suspicion::Marks;
use crate::log::trim::remove_if_there;
use crate::log::{IndexWritten, Log, LogParts, restart};
use crate::producer::tracking::{Rebuilt, fitting, rebuild};
use crate::segment::scan::{ScanStart, scan};
use crate::segment::seal::Seal;
use crate::segment::{Segment, offset_index};

/// What recovery found in a log and did to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RecoveryReport {
    /// The log was closed in order and has not changed since.
    pub clean: bool,
    /// A sync failed in the previous engine session, so the page cache was not trusted.
    pub was_poisoned: bool,
    /// Number of segments.
    pub segments: usize,
    /// Bytes of batches that were read and verified.
    pub scanned_bytes: u64,
    /// Bytes that were truncated after the last valid batch: a torn tail.
    pub cut_bytes: u64,
    /// Valid batches after the first invalid one that were truncated with it. They were never durable; many of them
    /// indicate a disk that loses writes.
    pub cut_valid_batches: u64,
    /// More was truncated than one unfinished batch at the very end, which is the most that the death of a process
    /// leaves.
    pub cut_beyond_one_batch: bool,
    /// Whole segments that were removed after the first invalid batch.
    pub removed_segments: usize,
    /// Whether index entries had to be rebuilt.
    pub index_rebuilt: bool,
    /// Log end.
    pub end: Offset,
    /// Bytes of batches whose headers were read to rebuild the producer state: those after its newest snapshot.
    pub producer_scanned_bytes: u64,
}

/// What all recoveries of one start share.
pub(crate) struct Recovery<'a> {
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) dir: &'a Path,
    pub(crate) meta: PartitionMeta,
    pub(crate) options: LogOptions,
    /// The log as the previous engine session closed it.
    pub(crate) closed: Option<ClosedLog>,
    /// The log as it must be found: as the last incarnation closed it, or else the previous engine session.
    pub(crate) expected: Option<ClosedLog>,
    /// Called with the number of bytes that were scanned.
    pub(crate) on_scanned: &'a (dyn Fn(u64) + Sync),
}

/// A segment file in the directory.
struct Found {
    name: SegmentName,
    file_bytes: u64,
    seal: Option<Seal>,
    /// A file that the seal describes is missing.
    lacks_file: bool,
}

impl Found {
    /// Whether this is the empty file that a log is created with.
    fn is_unused(&self) -> bool {
        self.name == Offset::ZERO.into() && self.file_bytes == 0 && self.seal.is_none()
    }
}

/// The contents of a log's directory.
#[derive(Default)]
struct Listed {
    /// In offset order.
    found: Vec<Found>,
    was_poisoned: bool,
    /// Offsets of the producer snapshots, in order.
    producers: Vec<Offset>,
    has_cleaned: bool,
    marks: Marks,
}

/// The contents of the small files.
struct Known {
    checkpoint: Checkpoint,
    /// Everything before this point was synced, according to the checkpoint or a seal.
    point: RecoveryPoint,
    /// `None`: the file is lost, and the epochs must be read from the batches.
    epochs: Option<EpochCache>,
    /// Where the checkpoint is from, unless it is the log's own.
    shared: Option<SharedCheckpoint>,
    /// Offsets of the producer snapshots.
    producers: Vec<Offset>,
}

/// The state of a recovery in progress.
#[derive(Default)]
struct Progress {
    segments: Vec<Arc<Segment>>,
    epochs: EpochCache,
    expected: Offset,
    epoch: Option<LeaderEpoch>,
    report: RecoveryReport,
    index_written: IndexWritten,
    /// The log was truncated: the remaining segments are not part of it.
    cut: bool,
    /// Segments that were begun and never written.
    unwritten: Vec<SegmentName>,
    marks: Marks,
    /// Why the log start or the epochs may be wrong.
    suspicion: Option<&'static str>,
    /// A segment, and a position in it at which a verified batch ends.
    verified_end: Option<(Offset, u64)>,
    kept_zeros: Option<KeptZeros>,
}

impl Progress {
    /// Copies the epochs that began in a part of the log from the epoch file.
    fn take_epochs(&mut self, known: &EpochCache, from: Offset, to: Offset) {
        for (epoch, start) in known.entries() {
            if *start >= from && *start < to {
                self.epochs.assign(*epoch, *start);
            }
        }
    }
}

impl Recovery<'_> {
    fn disk(&self) -> &dyn Disk {
        self.shared.disk()
    }

    fn path(&self, name: impl Into<SegmentName>, kind: SegmentFileKind) -> std::path::PathBuf {
        segment_path(self.dir, name, kind)
    }

    /// Recovers and opens the log.
    pub(crate) fn run(self) -> Result<(Arc<Log>, RecoveryReport), OpenError> {
        let disk = self.disk();
        restart::finish_interrupted(disk, self.dir)?;
        let listed = self.find_segments()?;
        let was_poisoned = listed.was_poisoned;
        let path = self.dir.join(layout::CHECKPOINT);
        let mut checkpoint = checkpoint::read(disk, &path)?;
        let shared = self
            .shared
            .checkpoints
            .find(&key(&self.meta), checkpoint.as_ref());
        if let Some(shared) = &shared {
            checkpoint = Some(shared.checkpoint);
        } else if was_poisoned && let Some(known) = &mut checkpoint {
            // It may be in the page cache alone. Segments before a log start are removed for good, so a power loss must not
            // bring an earlier one back.
            known.sequence += 1;
            checkpoint::write_both(disk, &path, known)?;
        }
        let trimmed_to = checkpoint.map_or(Offset::ZERO, |known| known.log_start);
        let mut found = self.choose_generations(listed.found, trimmed_to)?;
        if was_poisoned {
            // The log's own mark is removed once the log has been synced.
            self.note_doubt("a sync had failed");
            self.distrust_cache(&found)?;
        }
        let epochs = match shared.as_ref().and_then(|shared| shared.epochs.clone()) {
            None => EpochCache::read(disk, &self.dir.join(layout::LEADER_EPOCHS))?,
            shared => shared,
        };
        let log_start = match (&checkpoint, found.first()) {
            (Some(checkpoint), _) => checkpoint.log_start,
            (None, first) => first.map_or(Offset::ZERO, |first| first.name.base),
        };
        let suspicion = self.doubt_start(log_start).filter(|_| checkpoint.is_none());
        let checkpoint = checkpoint.unwrap_or(Checkpoint {
            log_start,
            recovery_point: RecoveryPoint::at_start(log_start),
            ..Checkpoint::default()
        });
        let point = self.durable_point(&checkpoint, &found);
        if point.offset == Offset::ZERO && matches!(&found[..], [only] if only.is_unused()) {
            // The first append replaces the file. Removing it would cost every idle log a sync.
            found.clear();
        }
        self.remove_trimmed(&mut found, log_start)?;
        if let Some(first) = found.first().filter(|first| first.name.base > log_start) {
            return Err(self.missing(log_start, first.name.base, point.offset));
        }
        let epochs = epochs.or_else(|| found.is_empty().then(EpochCache::default));
        let known = Known {
            checkpoint,
            point,
            epochs,
            shared,
            producers: listed.producers,
        };
        let mut progress = Progress {
            expected: found.first().map_or(log_start, |first| first.name.base),
            marks: listed.marks,
            suspicion,
            ..Progress::default()
        };
        progress.report.was_poisoned = was_poisoned;
        if let Some(epochs) = &known.epochs {
            progress.take_epochs(epochs, Offset::ZERO, progress.expected);
        }
        self.take_segments(&found, &known, &mut progress)?;
        if progress.expected < point.offset || progress.expected < log_start {
            let at = progress.expected;
            return Err(self.missing(at, at, point.offset.max(log_start)));
        }
        let cleaned = if listed.has_cleaned {
            Cleaned::read(disk, self.dir)?
        } else {
            Cleaned::default()
        };
        self.finish(known, progress, cleaned)
    }

    /// Lists the directory and removes leftovers of interrupted operations.
    fn find_segments(&self) -> Result<Listed, OpenError> {
        let disk = self.disk();
        let mut listed = Listed::default();
        let mut kinds: BTreeMap<SegmentName, Vec<SegmentFileKind>> = BTreeMap::new();
        for file in disk.names_in(self.dir)? {
            listed.was_poisoned |= file == layout::POISONED;
            listed.has_cleaned |= file == layout::CLEANED;
            let is_damaged = file == layout::DAMAGED;
            listed.marks.is_incomplete |= is_damaged || file == layout::INCOMPLETE;
            listed.marks.is_suspect |= is_damaged || file == layout::SUSPECT;
            if layout::is_leftover(&file) {
                remove_if_there(disk, &self.dir.join(&file))?;
            } else if let Some((name, kind)) = parse_segment_name(&file) {
                kinds.entry(name).or_default().push(kind);
            } else if let Some(offset) = layout::parse_producer_snapshot_name(&file) {
                listed.producers.push(offset);
            }
        }
        listed.producers.sort_unstable();
        for (name, kinds) in kinds {
            if !kinds.contains(&SegmentFileKind::Log) {
                // Left over from a removed segment.
                for kind in kinds {
                    remove_if_there(disk, &self.path(name, kind))?;
                }
                continue;
            }
            let path = self.path(name, SegmentFileKind::Log);
            let file_bytes = disk.file_bytes(&path).map_err(IoError::on("stat", &path))?;
            let seal = if kinds.contains(&SegmentFileKind::Seal) {
                Seal::read(disk, &self.path(name, SegmentFileKind::Seal))?
                    .filter(|seal| seal.name() == name)
            } else {
                None
            };
            let lacks = |kind, bytes: u32| bytes > 0 && !kinds.contains(&kind);
            let lacks_file = seal.is_some_and(|seal| {
                lacks(SegmentFileKind::Index, seal.index_bytes)
                    || lacks(SegmentFileKind::TimeIndex, seal.time_index_bytes)
                    || lacks(SegmentFileKind::Aborted, seal.aborted_bytes)
            });
            listed.found.push(Found {
                name,
                file_bytes,
                seal,
                lacks_file,
            });
        }
        Ok(listed)
    }

    /// After a failed sync the page cache may contain bytes that the disk does not have.
    fn distrust_cache(&self, found: &[Found]) -> Result<(), OpenError> {
        for segment in found.iter().filter(|segment| segment.seal.is_none()) {
            let path = self.path(segment.name, SegmentFileKind::Log);
            let file = self.disk().open_to_write(&path)?;
            file.drop_cache()
                .map_err(IoError::on("drop the cache of", &path))?;
        }
        Ok(())
    }

    /// The point before which everything was synced, according to the checkpoint or the newest seal.
    fn durable_point(&self, checkpoint: &Checkpoint, found: &[Found]) -> RecoveryPoint {
        let seals = found.iter().filter_map(|segment| segment.seal);
        match seals.map(|seal| seal.end_offset).max() {
            Some(end) if end > checkpoint.recovery_point.offset => RecoveryPoint::at_start(end),
            _ => checkpoint.recovery_point,
        }
    }

    /// Removes segments before the log start whose removal was interrupted.
    fn remove_trimmed(&self, found: &mut Vec<Found>, log_start: Offset) -> Result<(), OpenError> {
        let begun = found.partition_point(|segment| segment.name.base <= log_start);
        for trimmed in found.drain(..begun.saturating_sub(1)) {
            self.remove_segment(trimmed.name)?;
        }
        Ok(())
    }

    fn remove_segment(&self, name: SegmentName) -> Result<(), OpenError> {
        // The batches first, as in an uninterrupted removal.
        for kind in SegmentFileKind::ALL {
            remove_if_there(self.disk(), &self.path(name, kind))?;
        }
        Ok(())
    }

    /// Recovers the segments in order, as long as they are contiguous.
    fn take_segments(
        &self,
        found: &[Found],
        known: &Known,
        progress: &mut Progress,
    ) -> Result<(), OpenError> {
        let point = &known.point;
        for (n, segment) in found.iter().enumerate() {
            if segment.name.base != progress.expected || progress.cut {
                if progress.expected < point.offset {
                    return Err(self.missing(progress.expected, segment.name.base, point.offset));
                }
                self.remove_rest(&found[n..], progress)?;
                break;
            }
            let next_base = found.get(n + 1).map(|next| next.name.base);
            match segment.seal {
                Some(seal) if next_base.is_none_or(|next| next == seal.end_offset) => {
                    self.take_sealed(segment, seal, known, progress)?;
                }
                _ => self.take_unsealed(segment, next_base, known, progress)?,
            }
        }
        // Last, or an interruption could leave a log that starts with one of the later segments.
        for name in &progress.unwritten {
            self.remove_segment(*name)?;
            // Otherwise the name may reappear and hide records that are appended to the previous segment.
            self.disk().sync_names(self.dir)?;
        }
        Ok(())
    }

    /// Records evidence against a clean end of the last incarnation for later starts, before recovery removes that
    /// evidence.
    fn note_doubt(&self, what: &str) {
        let doubt = format!("{what} in the log at {}", self.dir.display());
        session::note(self.disk(), small_file::parent(self.dir), &doubt);
    }

    /// Newest first, so that an interruption leaves no gap in the log.
    fn remove_rest(&self, rest: &[Found], progress: &mut Progress) -> Result<(), OpenError> {
        if !rest.is_empty() {
            self.note_doubt("there were segments after the end of the valid batches");
        }
        for segment in rest.iter().rev() {
            tracing::warn!(
                path = %self.path(segment.name, SegmentFileKind::Log).display(),
                bytes = segment.file_bytes,
                "removing a segment after the end of the valid log; it had not been synced"
            );
            progress.report.cut_bytes += segment.file_bytes;
            progress.report.removed_segments += 1;
            progress.report.cut_beyond_one_batch = true;
            self.remove_segment(segment.name)?;
        }
        self.disk().sync_names(self.dir)?;
        Ok(())
    }

    fn missing(&self, expected: Offset, at: Offset, recovery_point: Offset) -> OpenError {
        OpenError::Damaged(Damage {
            file: self.path(at, SegmentFileKind::Log),
            position: 0,
            offset: expected,
            recovery_point,
            kind: DamageKind::SegmentMissing { expected },
        })
    }

    /// Assembles the log and makes durable what must be.
    fn finish(
        &self,
        known: Known,
        mut progress: Progress,
        cleaned: Cleaned,
    ) -> Result<(Arc<Log>, RecoveryReport), OpenError> {
        let (mut checkpoint, point) = (known.checkpoint, known.point);
        let last = progress.segments.last();
        let found = ClosedLog::new(checkpoint.log_start, progress.expected, last);
        self.mark(&found, &mut progress)?;
        let unconfirmed = known.epochs.as_ref().and_then(|file| {
            proofs::first_unconfirmed(&progress.epochs, file, checkpoint.log_start)
        });
        let known_epochs = known.epochs.unwrap_or_default();
        let (segments, end) = (progress.segments, progress.expected);
        let (mut epochs, mut report) = (progress.epochs, progress.report);
        // An epoch that begins at the log end and has no records is known only from its file.
        for (epoch, start) in known_epochs.entries() {
            if *start == end && epochs.latest().is_none_or(|latest| latest < *epoch) {
                epochs.assign(*epoch, *start);
            }
        }
        epochs.truncate_prefix(checkpoint.log_start);
        checkpoint.recovery_point = point;
        checkpoint.high_watermark = checkpoint
            .high_watermark
            .min(end)
            .min(unconfirmed.unwrap_or(end));
        let producers = self.producers(&known.producers, &segments, end)?;
        report.producer_scanned_bytes = producers.scanned_bytes;
        report.segments = segments.len();
        report.end = end;
        let is_verified =
            progress.verified_end == Some((found.last_segment, found.last_segment_bytes));
        let last_batch_is_good =
            self.closed.is_none() || is_verified || self.check_last_batch(&segments)?;
        report.clean = last_batch_is_good && self.closed == Some(found);
        // A log start that was read only from the page cache must not move back later. And records found after the
        // recovery point must not count as durable before the file names are.
        let epochs_dirty = epochs != known_epochs;
        let dirty = epochs_dirty
            || end > point.offset
            || report.cut_bytes > 0
            || report.removed_segments > 0
            || (!report.clean && checkpoint.log_start > Offset::ZERO);
        // Files that only lag behind can wait. An epoch whose records were lost must not return behind other records.
        let has_lost_epochs = !epochs.entries().starts_with(known_epochs.entries());
        let is_checkpoint_urgent =
            has_lost_epochs || (dirty && checkpoint.log_start > Offset::ZERO);
        let shared = known.shared.as_ref();
        let parts = LogParts {
            options: self.options.clone(),
            segments,
            epochs,
            checkpoint,
            is_checkpoint_shared: shared.is_some(),
            end,
            index_written: progress.index_written,
            dirty,
            epochs_dirty: epochs_dirty || shared.is_some_and(|shared| shared.epochs.is_some()),
            is_checkpoint_urgent,
            has_first_file: false,
            producers,
            cleaned,
        };
        let log = Log::new(self.shared, self.meta.clone(), self.dir, parts);
        log.writer.lock().kept_zeros = progress.kept_zeros;
        log.suspect_marks.set(progress.marks);
        log.check();
        Ok((log, report))
    }

    /// Rebuilds the producer state at the log end, and removes snapshots that do not fit the log.
    fn producers(
        &self,
        saved: &[Offset],
        segments: &[Arc<Segment>],
        end: Offset,
    ) -> Result<Rebuilt, OpenError> {
        let fitting = fitting(saved, segments, end);
        for offset in saved.iter().filter(|offset| !fitting.contains(offset)) {
            let path = layout::producer_snapshot_path(self.dir, *offset);
            remove_if_there(self.disk(), &path)?;
        }
        if saved.last().is_some_and(|newest| *newest > end) {
            // Left by an interrupted truncation. The snapshot must not reappear when other batches have taken those
            // offsets.
            self.disk().sync_names(self.dir)?;
        }
        let rebuilt = rebuild(self.disk(), self.dir, segments, fitting, end);
        let rebuilt = rebuilt.and_then(|mut rebuilt| {
            keep_unsealed(self.disk(), self.dir, segments, fitting, &mut rebuilt)?;
            Ok(rebuilt)
        });
        rebuilt.map_err(|error| match error {
            ReadError::Damaged(damage) => damage.into(),
            ReadError::Io(error) => error.into(),
            other => IoError::other("read", self.dir, &other).into(),
        })
    }

    /// A log that was closed in order must end with a valid batch. With only a wrong checksum it opens as it would after a kill:
    /// the check in the background finds the damage again, and an only copy stays online.
    fn check_last_batch(&self, segments: &[Arc<Segment>]) -> Result<bool, OpenError> {
        let Some(last) = segments.last().filter(|last| !last.is_sealed()) else {
            return Ok(true);
        };
        let path = last.path(SegmentFileKind::Log);
        let file = self.disk().open_to_read(&path)?;
        let log_bytes = last.log_bytes();
        let Some((offsets, _)) = last.index_since(0, 0) else {
            return Ok(true);
        };
        let floor = offset_index::floor_of_position(&offsets, u32::MAX);
        let start = ScanStart {
            position: u64::from(floor.position),
            offset: Offset::new(last.base.get() + u64::from(floor.relative_offset)),
            epoch: None,
            end_offset: None,
            end_position: log_bytes,
        };
        let end = scan(&*file, start, |_, _| {});
        if end.position == log_bytes && end.stopped_by.is_none() {
            return Ok(true);
        }
        if matches!(
            end.stopped_by,
            Some(DamageKind::Batch(BatchError::Crc { .. }))
        ) {
            return Ok(false);
        }
        Err(end.damage(path, log_bytes, last.end()).into())
    }
}
