//! Replaces segments by their compacted successor.
//!
//! The copy is the next *generation* of the first segment that it replaces, and has the generation in its file names. So a name
//! never stands for other bytes than it did before. The copy is synced, then sealed, and only then are the old files unlinked.
//! After a crash, the seal decides which generation counts (`recovery::generations`).
//!
//! A reader that has an old segment mapped keeps using that map. One that finds an old file unlinked looks at the new list of
//! segments.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::data_dir::layout::SegmentFileKind;
use crate::error::StorageError;
use crate::io::shortage::outlast;
use crate::log::Log;
use crate::log::append::Unfinished;
use crate::log::trim::remove_if_there;
use crate::segment::seal::Seal;
use crate::segment::{SavedTime, Segment, SegmentState};

/// A segment as it was when its copy began.
#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) segment: Arc<Segment>,
    pub(super) seal: Seal,
}

impl Source {
    /// `None`: the segment is not sealed.
    pub(super) fn of(segment: &Arc<Segment>) -> Option<Self> {
        let seal = segment.seal()?;
        let segment = Arc::clone(segment);
        Some(Self { segment, seal })
    }
}

/// Replaces segments by the one that `seal` describes, whose files are durable. Returns `false` if one of them was
/// truncated, trimmed or replaced since: then nothing was changed.
///
/// The seal is the commit point: a start that finds it removes the segments that it covers, and one that does not
/// removes the copy. The lock of syncs is held from the comparison to the end, because a trim or a truncation in
/// between would be undone by the seal.
pub(super) fn replace_segments(
    log: &Log,
    sources: &[Source],
    seal: &Seal,
    time: Option<SavedTime>,
) -> Result<bool, StorageError> {
    let _sync = log.lock_sync();
    log.check_online().map_err(StorageError::Offline)?;
    let is_listed = |source: &Source| log.segments.contains_sealed(&source.segment, &source.seal);
    if !sources.iter().all(is_listed) {
        return Ok(false);
    }
    let state = SegmentState::sealed(seal);
    let segment = Segment::new(Arc::clone(&log.dir), seal.name(), state);
    // This process has written it, from batches that it had verified.
    segment.unverified.remove(&(0..seal.log_bytes));
    let appends = sources.iter().map(|source| source.segment.last_append_ms());
    segment.inherit_times(time, appends.max().unwrap_or(i64::MAX));
    commit_seal(log, &segment, seal)?;
    let unfinished = Unfinished { log };
    {
        // Appends add segments at the end meanwhile.
        let _writer = log.writer.lock();
        log.segments
            .replace(seal.base_offset..seal.end_offset, segment);
    }
    for source in sources {
        source.segment.leave();
    }
    std::mem::forget(unfinished);
    for source in sources {
        log.unlink(&source.segment);
    }
    let compacted = &log.shared.counters.segments_compacted;
    compacted.fetch_add(sources.len() as u64, Ordering::Relaxed);
    log.check_between_appends();
    Ok(true)
}

fn commit_seal(log: &Log, segment: &Segment, seal: &Seal) -> Result<(), StorageError> {
    let disk = log.shared.disk();
    let path = segment.path(SegmentFileKind::Seal);
    let Err(error) = seal.write(disk, &path) else {
        return Ok(());
    };
    // The seal may be there all the same. If the log went on with the old segments, the next start would undo
    // whatever happens to them from now on.
    let undone = remove_if_there(disk, &path).and_then(|()| outlast(|| disk.sync_names(&log.dir)));
    match undone {
        Ok(()) => Err(log.failed(error)),
        Err(_) => Err(log.failed_half_way(error)),
    }
}
