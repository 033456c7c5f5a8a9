//! Frees the space of deleted records in the first segment, whatever the policy of the log.
//!
//! A trim or `retention.bytes` may leave the log start in the middle of a segment that is most of the log. Then a pass
//! copies the rest of that segment, with fillers in place of the batches before the log start.
//!
//! Where that would free too little, the pass follows a trim all the same, only later: deleted values must leave the disk.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, Timestamp};

use super::fate::{Counts, Rules};
use super::key_map::KeyMap;
use super::outcomes::Outcomes;
use super::{Compaction, CompactionReport, Dirt, Phase};
use crate::data_dir::identity::COMPACTION_FORMAT;
use crate::engine::background::FlushReason;
use crate::engine::stats::count;
use crate::error::{ReadError, StorageError};
use crate::io::map::Map;
use crate::log::Log;
use crate::producer::snapshot as producer_snapshot;
use crate::producer::tracking::snapshots;
use crate::segment::times;
use crate::segment::{BatchPlace, Segment, Walk};

/// A segment that is copied only to erase trimmed records waits one [review](review_trimmed) for each so many of its bytes.
/// That limits what a log which is trimmed all the time writes in addition.
const BYTES_PER_REVIEW: u64 = 8 << 20;

/// The trimmed records in the first segment of a log.
#[derive(Debug, Default)]
pub(crate) struct Remnants {
    /// The number of reviews that have found them.
    reviews: AtomicU64,
    /// A log start before which there are none, so that an idle log is not read again.
    none_before: AtomicU64,
}

impl Remnants {
    fn are_due(&self, segment: &Segment) -> bool {
        self.reviews.load(Ordering::Relaxed) > segment.log_bytes() / BYTES_PER_REVIEW
    }
}

/// The bytes that [`begin`] would copy; `None` if there is nothing to gain.
#[must_use]
pub fn reclaimable(log: &Log) -> Option<Dirt> {
    let (segment, kept) = first_kept_batch(log)?;
    let bytes = segment.log_bytes() - kept.position;
    Some(Dirt {
        dirty_bytes: bytes,
        bytes,
        is_due: true,
        is_overdue: false,
    })
}

/// Lets the records that a trim has left in the first segment become [reclaimable](reclaimable), however few they are.
/// Call this with each check of retention. May wait for the disk.
pub fn review_trimmed(log: &Log, now: Timestamp) {
    let (remnants, start) = (&log.compaction.remnants, log.log_start().get());
    let first = trimmed_segment(log).filter(|first| {
        remnants.none_before.load(Ordering::Relaxed) != start && !may_be_expiring(log, first, now)
    });
    let Some(first) = first else {
        remnants.reviews.store(0, Ordering::Relaxed);
        return;
    };
    count(&remnants.reviews);
    if !remnants.are_due(&first) {
        return;
    }
    if first_kept_batch(log).is_some() {
        count(&log.shared.counters.trims_to_reclaim);
        log.changes().note();
    } else {
        remnants.none_before.store(start, Ordering::Relaxed);
        remnants.reviews.store(0, Ordering::Relaxed);
    }
}

/// Whether retention or the tier may have moved the log start into this segment, and will remove the rest of it. That is usual
/// on a follower, whose segments begin elsewhere than those of its leader.
fn may_be_expiring(log: &Log, first: &Segment, now: Timestamp) -> bool {
    let options = log.options();
    let age_ms = first
        .first_append()
        .map(|at| now.millis().saturating_sub(at.millis()));
    options.is_tiered
        || options
            .retention_ms
            .is_some_and(|keep| age_ms >= Some(keep))
        || options
            .retention_bytes
            .is_some_and(|keep| log.size_bytes() >= keep)
}

/// The batch at the log start, if the batches before it are worth a copy of its segment, or are due to be erased.
fn first_kept_batch(log: &Log) -> Option<(Arc<Segment>, BatchPlace)> {
    let first = trimmed_segment(log)?;
    let is_due = log.compaction.remnants.are_due(&first);
    if !(is_due || is_worth_a_copy(log, first.log_bytes()))
        || log.shared.format() < COMPACTION_FORMAT
        || log.check_online().is_err()
    {
        return None;
    }
    // Readers and the scrubber report a segment that cannot be read.
    let map = log.map_of(&first).ok()?;
    let kept = log.find_batch(&first, &map, log.log_start(), first.log_bytes());
    let kept = kept.ok()??;
    let is_wanted = is_worth_a_copy(log, kept.position)
        || (is_due && has_records_before(&first, &map, kept.position).ok()?);
    is_wanted.then_some((first, kept))
}

/// The first segment, if the log starts within it. Reads no file.
fn trimmed_segment(log: &Log) -> Option<Arc<Segment>> {
    // The compactor asks this of every log, so one that was never trimmed answers without a lock.
    if log.log_start() == Offset::ZERO {
        return None;
    }
    let first = log.segments.first()?;
    (first.base < log.log_start()).then_some(first)
}

/// The same, if it is large enough for a copy.
pub(crate) fn large_trimmed_segment(log: &Log) -> Option<Arc<Segment>> {
    trimmed_segment(log).filter(|first| is_worth_a_copy(log, first.log_bytes()))
}

/// Whether to copy the rest of a segment to free so many bytes: they are at least half of the log. So a log of several
/// segments is never copied, and no copy writes more than it frees.
#[must_use]
pub fn is_worth_a_copy(log: &Log, freed_bytes: u64) -> bool {
    let left = log.size_bytes().saturating_sub(freed_bytes);
    freed_bytes >= left.max(log.shared.options.allocation_bytes_min)
}

/// Begins a pass that frees the space before the log start; `None` if there is nothing to gain. One pass at a time may
/// work on a log, of this kind or the other.
///
/// # Errors
/// The log is offline; the disk is full or failing.
pub fn begin(log: &Log, now: Timestamp) -> Result<Option<Compaction>, StorageError> {
    // Under this lock the log start is not one that a failing trim takes back.
    let mut sync = log.lock_sync();
    let (Some(owner), Some((segment, kept))) = (log.me.upgrade(), first_kept_batch(log)) else {
        return Ok(None);
    };
    log.compaction.remnants.reviews.store(0, Ordering::Relaxed);
    let end = kept.header.base_offset;
    if log.segment_count() == 1 {
        log.roll()?;
    }
    // After a kill, the log start may be in the page cache alone.
    log.sync_locked(&mut sync, FlushReason::Checkpoint)?;
    log.seal_locked(&mut sync)?;
    // As before segments are deleted: no start may rebuild the producers from batches that are gone.
    snapshots::save_before_trim(log, &mut sync, segment.end())?;
    producer_snapshot::remove(log.shared.disk(), &log.dir, |at| at < end)?;
    times::dated_segments(log, now);
    Ok(Some(Compaction {
        log: owner,
        tombstone_retention_ms: 0,
        truncations: log.offsets.truncations(),
        tombstones_end: Offset::ZERO,
        markers_known_to: Offset::ZERO,
        rules: Rules {
            is_reclaim: true,
            keys: KeyMap::new(end, 0, 0),
            end,
            last_record: Offset::MAX,
            tombstones_end: Offset::ZERO,
            known_batches: HashSet::new(),
            outcomes: Outcomes::new(ExpiryTime::suspended(now), 0, (Offset::ZERO, None)),
            counts: Counts::default(),
            unfolded_bytes: 0,
        },
        phase: Phase::Copying(Offset::ZERO, None),
        report: CompactionReport::default(),
    }))
}

/// Whether a segment has more than the fillers of an earlier copy before a position.
fn has_records_before(segment: &Segment, map: &Map, position: u64) -> Result<bool, ReadError> {
    let mut walk = Walk::new(segment, map, 0, position);
    while let Some(place) = walk.next()? {
        if place.header.record_count > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}
