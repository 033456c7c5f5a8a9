//! Compares a recovered log with what else is known of it, and marks it if the disk must have been wrong. See
//! `log/suspicion.rs`.

use highwater_protocol::ids::{LeaderEpoch, Offset};

use super::{Progress, Recovery};
use crate::data_dir::identity::ClosedLog;
use crate::error::IoError;
use crate::io::disk::DiskFile;
use crate::log::checkpoint::RecoveryPoint;
use crate::log::epoch_checkpoint::EpochCache;
use crate::segment::offset_index;
use crate::segment::scan::{ScanStart, scan};
use crate::segment::time_index::IndexBuilder;

impl Recovery<'_> {
    /// Why a log that has no checkpoint cannot be believed to start at its first segment. Every trim writes a checkpoint
    /// before it removes a segment, so older segments may be lost.
    pub(super) fn doubt_start(&self, first: Offset) -> Option<&'static str> {
        let proven = self
            .expected
            .map_or(Offset::ZERO, |closed| closed.log_start);
        let is_doubted = first > proven;
        is_doubted.then_some("its checkpoint is lost, and nothing else proves where it starts")
    }

    /// Marks the log, which was `found` like this, before anything replaces the files that contradict each other.
    pub(super) fn mark(&self, found: &ClosedLog, progress: &mut Progress) -> Result<(), IoError> {
        let (disk, marks) = (self.disk(), &mut progress.marks);
        if let Some(why) = progress.suspicion {
            return marks.add_suspect(disk, self.dir, why);
        }
        let Some(closed) = self.expected.filter(|closed| contradicts(closed, found)) else {
            return Ok(());
        };
        let why = format!(
            "it has the offsets {}..{} and {} bytes in its last segment, but had {}..{} and {} bytes when it was closed",
            found.log_start,
            found.end,
            found.last_segment_bytes,
            closed.log_start,
            closed.end,
            closed.last_segment_bytes
        );
        if found.log_start > closed.log_start {
            marks.add_suspect(disk, self.dir, &why)
        } else {
            marks.add_incomplete(disk, self.dir, &why)
        }
    }
}

/// Another last segment alone is no contradiction: a crash may bring back one that was trimmed.
fn contradicts(closed: &ClosedLog, found: &ClosedLog) -> bool {
    let is_same_segment = found.last_segment == closed.last_segment;
    found.end != closed.end
        || found.log_start != closed.log_start
        || (is_same_segment && found.last_segment_bytes != closed.last_segment_bytes)
}

/// The epoch of the last batch before the recovery point, if all batches from the last entry of `index` to that point are
/// valid. `index` is that of the batches before the point.
pub(super) fn verified_epoch(
    file: &dyn DiskFile,
    index: &IndexBuilder,
    point: &RecoveryPoint,
) -> Option<LeaderEpoch> {
    let floor = offset_index::floor_of_position(&index.offsets, u32::MAX);
    let start = ScanStart {
        position: u64::from(floor.position),
        offset: Offset::new(point.segment.get() + u64::from(floor.relative_offset)),
        ..ScanStart::of_segment(point.segment, point.position)
    };
    let mut last = None;
    let end = scan(file, start, |_, header| last = header.leader_epoch);
    last.filter(|_| end.position == point.position)
}

/// The first offset whose batch has another epoch than the epoch file says. No checksum covers the epoch of a batch, so from
/// there on the log may differ from what was committed.
pub(super) fn first_unconfirmed(
    found: &EpochCache,
    file: &EpochCache,
    log_start: Offset,
) -> Option<Offset> {
    let starts = found.entries().iter().chain(file.entries());
    let starts = starts.map(|(_, start)| log_start.max(*start));
    let differing = starts.filter(|start| found.epoch_at(*start) != file.epoch_at(*start));
    differing.min()
}
