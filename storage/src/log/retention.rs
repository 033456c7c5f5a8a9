//! Retention: [`plan`] selects the segments that have expired, as a pure function, and [`apply`] deletes them.
//!
//! Every replica applies retention to its own log. It deletes segments from the oldest on, while the time of the segment
//! (`segment::times`) is more than `retention.ms` ago, or the rest of the log still has `retention.bytes`. It never deletes past
//! the high watermark. A check keeps no deadline, so a new setting or a jump of the time counts in the next one.
//!
//! The active segment expires like any other, and deleting it needs no free space. A log that has become empty still knows its
//! producers, its open transactions and its last leader epoch.
//!
//! As in Kafka, a timestamp in the future keeps its segment and all later ones, until it has expired, `retention.bytes` applies,
//! or the log is trimmed. `message.timestamp.after.max.ms` limits how far ahead a timestamp may be.
//!
//! # Parts of a segment
//!
//! In a slow partition, a large segment could keep records far beyond the retention settings. These rules prevent that:
//!
//! - The broker finishes the active segment after an eighth of `retention.ms`, so a record stays about an eighth too long at
//!   most. With `compact,delete` it can stay for twice `retention.ms`, because compaction merges segments that span up to that
//!   time.
//! - When a log reaches twice `retention.bytes`, retention moves the log start into the first segment. The compactor then copies
//!   the rest of that segment, if that frees at least half of the log (`compaction::reclaim`).
//! - Trimmed records must leave the disk even if that frees next to nothing. So the same copy follows a trim into a segment,
//!   after one check of retention, and one more for each 8 MiB of the segment. It keeps the batch that contains the log start
//!   whole. There is no such copy in a tiered log, or if retention is about to remove the segment.

use std::sync::Arc;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, Timestamp};

use crate::compaction::cleaned;
use crate::compaction::reclaim;
use crate::error::{ReadError, StorageError};
use crate::log::Log;
use crate::mutant::{Mutant, mutate};
use crate::segment::Segment;
use crate::segment::offset_index;
use crate::segment::times;

/// The properties of a segment that matter for retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Base offset.
    pub base: Offset,
    /// End, exclusive.
    pub end: Offset,
    /// Bytes of the batches.
    pub bytes: u64,
    /// The time from which retention counts: the newest timestamp, or the arrival of a batch that was late or had none.
    /// Records that compaction has removed count as well. `None`: not known.
    pub max_timestamp_ms: Option<i64>,
}

impl SegmentInfo {
    pub(crate) fn of(segment: &Segment) -> Self {
        Self {
            base: segment.base,
            // Read first: an append publishes it last, so the time covers all records before it.
            end: segment.end(),
            bytes: segment.log_bytes(),
            max_timestamp_ms: Some(segment.time_ms()),
        }
    }

    /// A timestamp in the future counts as the time of its append.
    fn of_written(segment: &Segment) -> Self {
        // The end is read first, so that the time covers all records before it.
        let mut info = Self::of(segment);
        info.max_timestamp_ms = Some(segment.written_ms());
        info
    }
}

/// The segments with records from an offset on. The first is cut there, so its size is an estimate. Opens no file.
/// Before records are deleted for these ages, see `times::ages_checked_until`.
#[must_use]
pub fn segments_from(log: &Log, from: Offset) -> Vec<SegmentInfo> {
    let list = log.segments.list();
    let first = list.partition_point(|segment| segment.end() <= from);
    let cut = list[first..].iter().map(|segment| SegmentInfo {
        base: segment.base.max(from),
        bytes: segment.bytes_from(from),
        ..SegmentInfo::of(segment)
    });
    cut.collect()
}

/// The bytes of [`segments_from`].
#[must_use]
pub fn bytes_from(log: &Log, from: Offset) -> u64 {
    let list = log.segments.list();
    let first = list.partition_point(|segment| segment.end() <= from);
    list[first..].iter().map(|one| one.bytes_from(from)).sum()
}

/// Whether [`plan`] may select some of [`segments_from`]. Only the oldest one decides that, so periodic work asks this
/// before it lists them all.
#[must_use]
pub fn may_expire_from(
    log: &Log,
    from: Offset,
    policy: &Policy,
    now: ExpiryTime,
    high_watermark: Offset,
) -> bool {
    let oldest = oldest_from(log, from, policy, SegmentInfo::of);
    oldest.is_some_and(|(oldest, rest)| policy.may_select(&oldest, rest, now, high_watermark))
}

/// The first segment with records from an offset on, and the bytes of the later ones if the policy has a use for them.
fn oldest_from(
    log: &Log,
    from: Offset,
    policy: &Policy,
    describe: fn(&Segment) -> SegmentInfo,
) -> Option<(SegmentInfo, u64)> {
    let list = log.segments.list();
    let first = list.partition_point(|segment| segment.end() <= from);
    let oldest = describe(list.get(first)?);
    let rest = policy.retention_bytes.map_or(0, |_| {
        let before: u64 = list[..first].iter().map(|one| one.log_bytes()).sum();
        log.segments
            .log_bytes(&list)
            .saturating_sub(before + oldest.bytes)
    });
    Some((oldest, rest))
}

/// The end of the segments before `bound` that exceed a local retention. Their records are not deleted, so a timestamp in
/// the future does not hold them back, nor does a time that is suspended.
#[must_use]
pub fn evictable(log: &Log, policy: &Policy, now: ExpiryTime, bound: Offset) -> Option<Offset> {
    let list = times::dated_segments(log, now.stamp());
    let now = ExpiryTime::exact(now.due());
    let (oldest, rest) = oldest_from(log, Offset::ZERO, policy, SegmentInfo::of_written)?;
    if !policy.may_select(&oldest, rest, now, bound) {
        return None;
    }
    let infos = list.iter().map(|one| SegmentInfo::of_written(one));
    plan(&infos.collect::<Vec<_>>(), policy, now, bound).filter(|to| *to > log.log_start())
}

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

/// Retention limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Policy {
    /// Segments whose newest record is older than this may be deleted.
    pub retention_ms: Option<i64>,
    /// Segments may be deleted as long as the rest is at least this large.
    pub retention_bytes: Option<u64>,
}

impl Policy {
    /// Whether [`plan`] may select anything of segments that begin with `oldest`, if the others have at most `rest_bytes`.
    #[must_use]
    pub fn may_select(
        &self,
        oldest: &SegmentInfo,
        rest_bytes: u64,
        now: ExpiryTime,
        high_watermark: Offset,
    ) -> bool {
        // The plan passes over an empty segment.
        oldest.bytes == 0
            || (oldest.end <= high_watermark && self.is_exceeded(oldest, rest_bytes, now))
    }

    fn is_exceeded(&self, oldest: &SegmentInfo, rest_bytes: u64, now: ExpiryTime) -> bool {
        let times = self.retention_ms.zip(oldest.max_timestamp_ms);
        let too_old = times
            .is_some_and(|(keep, newest)| now.age_ms(Timestamp::from_millis(newest)) > Some(keep));
        too_old || self.retention_bytes.is_some_and(|keep| rest_bytes >= keep)
    }
}

/// The offset up to which to trim, if any. The oldest segments go first and without gap, also the last one, but never
/// one that extends past the high watermark.
#[must_use]
pub fn plan(
    segments: &[SegmentInfo],
    policy: &Policy,
    now: ExpiryTime,
    high_watermark: Offset,
) -> Option<Offset> {
    let mut left: u64 = segments.iter().map(|segment| segment.bytes).sum();
    let mut to = None;
    let deletable = mutate!(
        segments,
        LastSegmentStays => &segments[..segments.len().saturating_sub(1)]
    );
    for segment in deletable.iter().filter(|segment| segment.bytes > 0) {
        let rest = left.saturating_sub(segment.bytes);
        if segment.end > high_watermark || !policy.is_exceeded(segment, rest, now) {
            break;
        }
        left -= segment.bytes;
        to = Some(segment.end);
    }
    to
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
pub fn apply(
    log: &Log,
    now: ExpiryTime,
    high_watermark: Offset,
) -> Result<RetentionOutcome, StorageError> {
    log.check_online().map_err(StorageError::Offline)?;
    log.writer.lock().producers.state.forget_idle(now);
    finish_trim(log)?;
    let options = log.options();
    let policy = Policy {
        retention_ms: options.retention_ms,
        retention_bytes: options.retention_bytes,
    };
    let list = times::dated_segments(log, now.stamp());
    times::correct_floors(log, &list, now);
    let mut outcome = if may_expire_from(log, Offset::ZERO, &policy, now, high_watermark) {
        check_ages(log, &list, &policy, now, high_watermark)?;
        delete_by(log, &list, &policy, now, high_watermark)?
    } else {
        nothing_deleted(log)
    };
    if let Some(keep) = options.retention_bytes {
        let start = start_for_size(log, keep);
        if let Some(to) = start.map_err(|error| log.cannot_read(error))? {
            outcome.log_start = log.trim_prefix(to.min(high_watermark))?;
        }
    }
    roll_for_retention(log, now.stamp(), policy.retention_ms)?;
    Ok(outcome)
}

/// All of [`apply`] but the deletion, for a log that its owner trims after `retention_ms`.
///
/// # Errors
/// The log is offline; the disk is full or failing.
pub fn age(log: &Log, now: ExpiryTime, retention_ms: Option<i64>) -> Result<(), StorageError> {
    log.check_online().map_err(StorageError::Offline)?;
    log.writer.lock().producers.state.forget_idle(now);
    finish_trim(log)?;
    let policy = Policy {
        retention_ms,
        retention_bytes: None,
    };
    let list = times::dated_segments(log, now.stamp());
    times::correct_floors(log, &list, now);
    let unchecked = times::ages_checked_until(log, Offset::ZERO);
    if may_expire_from(log, unchecked, &policy, now, Offset::MAX) {
        check_ages(log, &list, &policy, now, Offset::MAX)?;
    }
    roll_for_retention(log, now.stamp(), retention_ms)
}

/// [Checks the floors](crate::segment::times::check_floor) of the segments that `policy` would delete only for their age.
fn check_ages(
    log: &Log,
    list: &[Arc<Segment>],
    policy: &Policy,
    now: ExpiryTime,
    high_watermark: Offset,
) -> Result<(), StorageError> {
    let infos: Vec<_> = list.iter().map(|one| SegmentInfo::of(one)).collect();
    let Some(to) = plan(&infos, policy, now, high_watermark) else {
        return Ok(());
    };
    let by_size = Policy {
        retention_ms: None,
        ..*policy
    };
    let from = plan(&infos, &by_size, now, high_watermark).unwrap_or(Offset::ZERO);
    list.iter()
        .filter(|segment| (from..to).contains(&segment.base))
        .try_for_each(|segment| times::check_floor(log, segment))
}

fn roll_for_retention(
    log: &Log,
    now: Timestamp,
    retention_ms: Option<i64>,
) -> Result<(), StorageError> {
    let retention_ms = retention_ms.unwrap_or(i64::MAX);
    let age_max_ms = log.options().segment_ms.min(retention_ms);
    if has_unsealed_segments(log) {
        // After a full disk, a quiet log has no roll that would try again.
        log.queue_seal();
    }
    if let Err(error) = roll_if_older(log, Segment::first_arrival, age_max_ms, now) {
        if !error.is_transient() {
            return Err(error);
        }
        tracing::warn!(log = %log.dir.display(), %error, "cannot finish a segment of old records; the next retention tries again");
    }
    cleaned::save_settled(log, now)?;
    times::save_times(log)
}

/// A crash during the trim of a whole log may bring its last segment back. Recovery keeps that one for further appends.
fn finish_trim(log: &Log) -> Result<(), StorageError> {
    let is_left = || {
        let list = log.segments.list();
        let first = list.first().filter(|first| first.log_bytes() > 0);
        first.is_some_and(|first| first.end() <= log.log_start())
    };
    if mutate!(is_left(), TrimmedSegmentStays => false) {
        let mut sync = log.lock_sync();
        log.check_online().map_err(StorageError::Offline)?;
        log.trim_locked(&mut sync, log.log_start(), None)?;
    }
    Ok(())
}

/// An offset within the first segment from which on the log has at least `keep` bytes, if it has twice as many now.
/// `reclaim::begin` then frees the space.
///
/// # Errors
/// The index of the segment cannot be read.
pub fn start_for_size(log: &Log, keep: u64) -> Result<Option<Offset>, ReadError> {
    let list = log.segments.list();
    let excess = log.segments.log_bytes(&list).saturating_sub(keep);
    let is_due = reclaim::is_worth_a_copy(log, excess);
    let Some(first) = list.first().filter(|_| is_due) else {
        return Ok(None);
    };
    let position = u32::try_from(excess).unwrap_or(u32::MAX);
    let entry = first.with_index(log.shared.disk(), &log.map_of(first)?, |offsets, _| {
        offset_index::floor_of_position(offsets, position)
    })?;
    let to = Offset::new(first.base.get() + u64::from(entry.relative_offset));
    Ok(reclaim::is_worth_a_copy(log, entry.position.into()).then_some(to))
}

/// Whether a finished segment waits for its seal.
fn has_unsealed_segments(log: &Log) -> bool {
    let list = log.segments.list();
    let last_finished = list.iter().rev().nth(1);
    last_finished.is_some_and(|segment| !segment.is_sealed())
}

/// Finishes the active segment if it has `begun` at least `age_ms` ago.
pub(crate) fn roll_if_older(
    log: &Log,
    begun: fn(&Segment) -> Option<Timestamp>,
    age_ms: i64,
    now: Timestamp,
) -> Result<(), StorageError> {
    let list = times::dated_segments(log, now);
    let is_active = |last: &&Arc<Segment>| last.log_bytes() > 0 && !last.is_sealed();
    let active = list.last().filter(is_active);
    let first = active.and_then(|active| begun(active));
    let is_due = first.is_some_and(|first| now.millis().saturating_sub(first.millis()) >= age_ms);
    if is_due { log.roll() } else { Ok(()) }
}

/// Like [`apply`] for the size alone, which needs no clock.
///
/// # Errors
/// The log is offline; the disk is full or failing.
pub fn apply_size(log: &Log, high_watermark: Offset) -> Result<RetentionOutcome, StorageError> {
    log.check_online().map_err(StorageError::Offline)?;
    let policy = Policy {
        retention_ms: None,
        retention_bytes: log.writer.lock().options.retention_bytes,
    };
    let never = ExpiryTime::suspended(Timestamp::default());
    if !may_expire_from(log, Offset::ZERO, &policy, never, high_watermark) {
        return Ok(nothing_deleted(log));
    }
    delete_by(log, &log.segments.list(), &policy, never, high_watermark)
}

fn nothing_deleted(log: &Log) -> RetentionOutcome {
    RetentionOutcome {
        log_start: log.log_start(),
        ..Default::default()
    }
}

fn delete_by(
    log: &Log,
    list: &[Arc<Segment>],
    policy: &Policy,
    now: ExpiryTime,
    high_watermark: Offset,
) -> Result<RetentionOutcome, StorageError> {
    let infos: Vec<_> = list.iter().map(|one| SegmentInfo::of(one)).collect();
    let to = plan(&infos, policy, now, high_watermark);
    let before = log.size_bytes();
    let mut outcome = nothing_deleted(log);
    if let Some(to) = to.filter(|to| *to > outcome.log_start) {
        outcome.log_start = log.trim_prefix(to)?;
        // An empty last segment does not count.
        let is_deleted = |info: &&SegmentInfo| info.base < to && info.end <= to;
        outcome.segments = infos.iter().filter(is_deleted).count();
        outcome.bytes = before.saturating_sub(log.size_bytes());
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn segments(list: &[(u64, i64)]) -> Vec<SegmentInfo> {
        let infos = (0_u64..)
            .zip(list)
            .map(|(n, &(bytes, newest))| SegmentInfo {
                base: Offset::new(n * 10),
                end: Offset::new(n * 10 + 10),
                bytes,
                max_timestamp_ms: Some(newest),
            });
        infos.collect()
    }

    const KEEP_ALL: Policy = Policy {
        retention_ms: None,
        retention_bytes: None,
    };

    fn at(policy: Policy, list: &[(u64, i64)], now: i64, high_watermark: u64) -> Option<u64> {
        let now = ExpiryTime::exact(Timestamp::from_millis(now));
        plan(&segments(list), &policy, now, Offset::new(high_watermark)).map(Offset::get)
    }

    #[test]
    fn only_size_retention_applies_while_time_retention_is_suspended() {
        let all = segments(&[(100, 0); 3]);
        let now = ExpiryTime::suspended(Timestamp::from_millis(1_000_000));
        let policy = Policy {
            retention_ms: Some(1),
            retention_bytes: Some(200),
        };
        assert_eq!(plan(&all, &policy, now, Offset::MAX), Some(Offset::new(10)));
    }

    #[test]
    fn retention_deletes_by_time_and_size_but_not_past_the_high_watermark() {
        let list = [(100, 10), (100, 30), (100, 20), (100, 40)];
        let by_time = Policy {
            retention_ms: Some(50),
            ..KEEP_ALL
        };
        assert_eq!(at(KEEP_ALL, &list, 1000, 40), None);
        let timed = |now, high_watermark| at(by_time, &list, now, high_watermark);
        assert_eq!(timed(60, 40), None);
        assert_eq!(timed(61, 40), Some(10));
        assert_eq!(timed(75, 40), Some(10), "the second holds newer records");
        assert_eq!(timed(1000, 40), Some(40), "the last one too");
        assert_eq!(timed(1000, 25), Some(20), "the high watermark holds");
        let of_size = |bytes| Policy {
            retention_bytes: Some(bytes),
            ..KEEP_ALL
        };
        let start = at(of_size(250), &list, 0, 40);
        assert_eq!(start, Some(10), "what is left is at least the size");
        let by_size = of_size(0);
        assert_eq!(at(by_size, &list, 0, 40), Some(40));
        assert_eq!(at(by_size, &list, 0, 39), Some(30));
        assert_eq!(at(by_size, &[], 0, 40), None);
        assert_eq!(at(by_size, &[(0, 1)], 0, 40), None);
    }

    proptest! {
        #![proptest_config(crate::testing::seeded())]

        #[test]
        fn retention_stops_at_a_segment_boundary_within_the_log_and_the_high_watermark(
            list in prop::collection::vec((0u64..1000, 0i64..1000), 0..12),
            now in 0i64..3000,
            high_watermark in 0u64..150,
            retention_ms in prop::option::of(0i64..2000),
            retention_bytes in prop::option::of(0u64..5000),
        ) {
            let policy = Policy { retention_ms, retention_bytes };
            if let Some(to) = at(policy, &list, now, high_watermark) {
                prop_assert!(to <= high_watermark);
                prop_assert!(to <= list.len() as u64 * 10);
                prop_assert!(to > 0 && to % 10 == 0);
            }
        }
    }
}
