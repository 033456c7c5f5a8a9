//! Writes the files of a sealed segment again that follow from its batches: indexes, aborted transactions and the seal.
//!
//! Readers do not wait for this: they rebuild in memory what they need.
//!
//! The engine survives the loss, the damage or an older version of each file that follows from the batches:
//!
//! | file | what happens |
//! |---|---|
//! | indexes and `.aborted` of a sealed segment | A start, a read or the scrubber finds the fault, and it is written again. |
//! | the indexes of the last segment | A start verifies the whole segment, and writes them again. |
//! | `.seal` | A start or the scrubber finds the fault, and it is written again. |
//! | `checkpoint` | A start reads more of the log. It may also mark the log (`log::suspicion`). |
//! | `checkpoints` | A start reads more of the logs whose entries are lost. |
//! | `leader-epochs` | A start reads the epochs from the batches. An older version of the file makes the log suspect. |
//! | `.producers` | A start uses an older snapshot, and the batch headers after it. |

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::data_dir::layout::SegmentFileKind::{self, Aborted, Index, TimeIndex};
use crate::engine::background::Maintenance;
use crate::error::{IoError, ReadError};
use crate::io::small_file;
use crate::log::Log;
use crate::log::aborted_index;
use crate::log::aborted_index::{fits_seal, write_aborted};
use crate::log::read_damage;
use crate::segment::offset_index::IndexEntry;
use crate::segment::scan::{ScanStart, scan};
use crate::segment::seal::Seal;
use crate::segment::time_index::IndexBuilder;
use crate::segment::{Segment, SegmentIndex, newest_ms};

fn begins_with(content: &[u8], bytes: u32, crc: u32) -> bool {
    let start = content.get(..bytes as usize);
    start.is_some_and(|start| crc32fast::hash(start) == crc)
}

/// Queues a repair if a file of the segment was found damaged or missing.
pub(crate) fn queue_if_needed(log: &Log, segment: &Arc<Segment>) {
    let needs_repair = &segment.needs_repair;
    if needs_repair.load(Ordering::Relaxed) && needs_repair.swap(false, Ordering::Relaxed) {
        queue(log, segment);
    }
}

/// Queues a check of the segment's files, and the repair of those that need one.
pub(crate) fn queue(log: &Log, segment: &Arc<Segment>) {
    if let Some(owner) = log.me.upgrade() {
        let job = Maintenance::Repair(owner, Arc::clone(segment));
        log.shared.maintain.push(job);
    }
}

/// Background task: see [`queue`].
pub(crate) fn run(log: &Log, segment: &Arc<Segment>) {
    let Some(seal) = segment.seal() else { return };
    let is_current = || log.segments.contains_sealed(segment, &seal) && log.check_online().is_ok();
    if is_current()
        && let Err(error) = repair_sealed(log, segment, &seal)
        && is_current()
    {
        let path = segment.path(SegmentFileKind::Log);
        tracing::warn!(path = %path.display(), %error, "cannot repair the files of a segment; the scrubber tries again");
    }
}

fn repair_sealed(log: &Log, segment: &Arc<Segment>, seal: &Seal) -> Result<(), ReadError> {
    let disk = log.shared.disk();
    let content = |kind| match small_file::read_all(disk, &segment.path(kind)) {
        Err(error) if error.is_transient() => Err(error),
        read => Ok(read.ok().flatten().unwrap_or_default()),
    };
    let has_index = begins_with(&content(Index)?, seal.index_bytes, seal.index_crc)
        && begins_with(
            &content(TimeIndex)?,
            seal.time_index_bytes,
            seal.time_index_crc,
        );
    let has_aborted = seal.aborted_bytes == 0 || fits_seal(&content(Aborted)?, seal);
    let stored = Seal::decode(&content(SegmentFileKind::Seal)?);
    if has_index && has_aborted && stored.is_ok_and(|stored| stored.encode() == seal.encode()) {
        return Ok(());
    }
    // The batches are read without the lock, for which checkpoints and new leaders wait.
    let index = (!has_index).then(|| index_of_batches(log, segment, seal));
    let aborted = (!has_aborted).then(|| aborted_index::aborted_of(log, segment));
    let _sync = log.lock_sync();
    if !log.segments.contains_sealed(segment, seal) || log.check_online().is_err() {
        return Ok(());
    }
    let evaluated = |error| read_damage::on_failed_read(log, error);
    let mut repaired = *seal;
    if let Some(index) = index.transpose().map_err(evaluated)? {
        // The entries differ from the lost ones if their interval was changed while the segment grew.
        let write = |kind, bytes: &[u8]| -> Result<(u32, u32), IoError> {
            small_file::replace_unsynced_name(disk, &segment.path(kind), bytes)?;
            let length = u32::try_from(bytes.len()).expect("an index is small");
            Ok((length, crc32fast::hash(bytes)))
        };
        (repaired.index_bytes, repaired.index_crc) = write(Index, &index.offsets)?;
        (repaired.time_index_bytes, repaired.time_index_crc) = write(TimeIndex, &index.times)?;
    }
    if let Some(aborted) = aborted.transpose().map_err(evaluated)? {
        let path = segment.path(Aborted);
        (repaired.aborted_bytes, repaired.aborted_crc) = write_aborted(disk, &path, &aborted)?;
    }
    repaired.write(disk, &segment.path(SegmentFileKind::Seal))?;
    segment.set_index(SegmentIndex::Sealed(repaired, None));
    let path = segment.path(SegmentFileKind::Log);
    tracing::warn!(path = %path.display(), "damaged or missing files of a segment were written again from its batches");
    Ok(())
}

/// Verifies the batches too, or the seal would confirm an index of damaged ones.
fn index_of_batches(log: &Log, segment: &Segment, seal: &Seal) -> Result<IndexBuilder, ReadError> {
    let path = segment.path(SegmentFileKind::Log);
    let file = log.shared.disk().open_to_read(&path)?;
    let (mut index, mut newest) = (IndexBuilder::default(), None);
    let end = scan(&*file, ScanStart::of_sealed(seal), |position, header| {
        let entry = IndexEntry::of(segment.base, header.base_offset, position);
        index.on_batch(seal.index_interval_bytes, entry, newest);
        newest = newest.max(newest_ms(header));
    });
    if end.position < seal.log_bytes {
        return Err(end.damage(path, seal.log_bytes, seal.end_offset).into());
    }
    Ok(index)
}
