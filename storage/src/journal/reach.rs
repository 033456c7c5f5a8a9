//! Checks, after a replay, that a log reaches as far as its last entry in the journal.
//!
//! No entry follows a hole, so everything before that entry was durable. Recovery would take an invalid batch there for a torn
//! tail, and by then the journal is gone.

use std::io::ErrorKind;
use std::path::Path;

use highwater_protocol::ids::Offset;

use crate::data_dir::checkpoints::SharedCheckpoint;
use crate::data_dir::layout::{self, SegmentFileKind, SegmentName, segment_path};
use crate::error::{DamageKind, IoError, is_transient};
use crate::io::disk::Disk;
use crate::log::checkpoint::{self, RecoveryPoint};
use crate::log::epoch_checkpoint::EpochCache;
use crate::segment::scan::{ScanStart, scan};
use crate::segment::seal::Seal;

/// Whether the batches that recovery will read in `dir` are valid up to `end`. Damage to those that it does not read is not
/// taken for a torn tail anyway.
pub(super) fn reaches(
    disk: &dyn Disk,
    dir: &Path,
    shared: Option<&SharedCheckpoint>,
    end: Offset,
) -> Result<bool, IoError> {
    let mut names = match disk.segments_in(dir) {
        // Deleted or set aside.
        Err(error) if error.source.kind() == ErrorKind::NotFound => return Ok(true),
        names => names?,
    };
    names.sort_unstable();
    let own = checkpoint::read(disk, &dir.join(layout::CHECKPOINT))?;
    if own.is_none() && is_being_created(disk, dir, &names)? {
        return Ok(true);
    }
    let shared = shared.filter(|shared| shared.continues(own.as_ref()));
    let checkpoint = shared.map(|shared| shared.checkpoint).or(own);
    let point = checkpoint.unwrap_or_default().recovery_point;
    if point.offset >= end {
        return Ok(true);
    }
    let (mut reached, mut unsealed) = (point.offset, Vec::new());
    for name in names.into_iter().rev() {
        let seal = Seal::read(disk, &segment_path(dir, name, SegmentFileKind::Seal))?;
        if let Some(seal) = seal.filter(|seal| seal.name() == name) {
            reached = reached.max(seal.end_offset);
            break;
        }
        // A compacted segment without a seal is an unfinished copy of others.
        if name.generation == 0 {
            unsealed.push(name);
            if name.base <= point.offset {
                break;
            }
        }
    }
    let mut epoch = None;
    while let Some(name) = unsealed.pop() {
        if reached >= end || name.base > reached {
            break;
        }
        let path = segment_path(dir, name, SegmentFileKind::Log);
        let file = disk.open_to_read(&path)?;
        let file_bytes = file.size().map_err(IoError::on("stat", &path))?;
        let mut start = ScanStart {
            epoch,
            end_offset: Some(unsealed.last().map_or(end, |next| next.base.min(end))),
            ..ScanStart::of_segment(name.base, file_bytes)
        };
        if point.segment == name.base && point.position > 0 {
            resume_at(disk, dir, shared, &point, &mut start)?;
        }
        let scanned = scan(&*file, start, |_, header| epoch = header.leader_epoch);
        reached = reached.max(scanned.offset);
        if let Some(DamageKind::Unreadable(error)) = scanned.stopped_by
            && is_transient(&error)
        {
            return Err(IoError::on("read", &path)(error));
        }
    }
    Ok(reached >= end)
}

/// Whether the directory has no bytes of any batch. A crash may leave the successor of a deleted log like this, without the
/// fence that voids the entries.
fn is_being_created(disk: &dyn Disk, dir: &Path, names: &[SegmentName]) -> Result<bool, IoError> {
    let [only] = names else {
        return Ok(names.is_empty());
    };
    let path = segment_path(dir, *only, SegmentFileKind::Log);
    let bytes = disk.file_bytes(&path).map_err(IoError::on("stat", &path))?;
    Ok(bytes == 0)
}

/// Lets a scan begin where that of recovery does.
fn resume_at(
    disk: &dyn Disk,
    dir: &Path,
    shared: Option<&SharedCheckpoint>,
    point: &RecoveryPoint,
    start: &mut ScanStart,
) -> Result<(), IoError> {
    let epochs = match shared.and_then(|shared| shared.epochs.clone()) {
        None => EpochCache::read(disk, &dir.join(layout::LEADER_EPOCHS))?,
        shared => shared,
    };
    start.position = point.position;
    start.offset = point.offset;
    start.epoch = epochs.and_then(|epochs| epochs.epoch_before(point.offset));
    Ok(())
}
