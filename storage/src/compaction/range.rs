//! Which part of a log a pass compacts, when it is due, and which segments it merges: pure functions.

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, Timestamp};

use crate::engine::options::CompactionOptions;
use crate::segment::Segment;

/// The properties of a segment that matter for compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentInfo {
    pub(super) base: Offset,
    pub(super) end: Offset,
    pub(super) bytes: u64,
    /// The time of the newest record; of its append if it has no timestamp, or one in the future.
    pub(super) written_ms: i64,
    /// The time from which retention counts.
    pub(super) time_ms: i64,
    pub(super) first_append_ms: Option<i64>,
    pub(super) is_sealed: bool,
}

impl SegmentInfo {
    pub(super) fn of(segment: &Segment) -> Self {
        Self {
            base: segment.base,
            end: segment.end(),
            bytes: segment.log_bytes(),
            written_ms: segment.written_ms(),
            time_ms: segment.time_ms(),
            first_append_ms: segment.first_append().map(Timestamp::millis),
            is_sealed: segment.is_sealed(),
        }
    }

    /// The time of the first append. If that is not known, the time of the newest record is a bound from above.
    pub(super) fn begun_ms(&self) -> i64 {
        self.first_append_ms.unwrap_or(self.written_ms)
    }

    /// Whether it is finished and has only committed records, none of which is too young. `stable_end` is the end of the
    /// committed records.
    pub(super) fn may_go(
        &self,
        options: &CompactionOptions,
        now: ExpiryTime,
        stable_end: Offset,
    ) -> bool {
        self.is_sealed && self.end <= stable_end && is_old_enough(self.written_ms, options, now)
    }

    /// The bytes from an offset on, if all records have the same size.
    fn bytes_from(&self, from: Offset) -> u64 {
        if from <= self.base {
            return self.bytes;
        }
        let part = u128::from(self.end.records_since(from)) * u128::from(self.bytes);
        let whole = u128::from(self.end.records_since(self.base)).max(1);
        u64::try_from(part.div_ceil(whole)).unwrap_or(self.bytes)
    }
}

/// How much a log would gain from compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Dirt {
    /// Bytes that no pass has compacted yet and that may be compacted now, about.
    pub dirty_bytes: u64,
    /// These bytes and those that were compacted.
    pub bytes: u64,
    /// Whether a pass should begin.
    pub is_due: bool,
    /// Whether the reason is that a record has waited for `max.compaction.lag.ms`.
    pub is_overdue: bool,
}

impl Dirt {
    /// The log with the highest urgency is compacted first: one that is overdue, then the one with the largest share of
    /// bytes that no pass has compacted.
    #[must_use]
    pub fn urgency(&self) -> (bool, u128) {
        let share = u128::from(self.dirty_bytes) * 1_000_000 / u128::from(self.bytes.max(1));
        (self.is_overdue, share)
    }
}

fn is_old_enough(written_ms: i64, options: &CompactionOptions, now: ExpiryTime) -> bool {
    options.lag_min_ms == 0
        || now.age_ms(Timestamp::from_millis(written_ms)) >= Some(options.lag_min_ms)
}

/// Sums over the first segments of a log, all of which [may be compacted](SegmentInfo::may_go).
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tally {
    /// The end of the last one; zero if there is none.
    pub(super) end: Offset,
    /// The latest of their times.
    written_ms: Option<i64>,
    bytes: u64,
    /// The bytes from `clean_end` on.
    dirty_bytes: u64,
    clean_end: Offset,
}

impl Tally {
    /// The same with the next segment. `clean_end` is where the next pass begins.
    pub(super) fn with(self, segment: &SegmentInfo, clean_end: Offset) -> Self {
        let dirty_bytes = if segment.end > clean_end {
            segment.bytes_from(clean_end)
        } else {
            0
        };
        Self {
            end: segment.end,
            written_ms: self.written_ms.max(Some(segment.written_ms)),
            bytes: self.bytes + segment.bytes,
            dirty_bytes: self.dirty_bytes + dirty_bytes,
            clean_end,
        }
    }

    /// Whether all its segments may still be compacted, and their bytes are still as dirty.
    pub(super) fn holds(
        self,
        options: &CompactionOptions,
        now: ExpiryTime,
        stable_end: Offset,
        clean_end: Offset,
    ) -> bool {
        let is_old = |newest| is_old_enough(newest, options, now);
        self.clean_end == clean_end && self.end <= stable_end && self.written_ms.is_none_or(is_old)
    }

    /// Measures a log. `dirty_since_ms` is when the first segment after the clean end was begun.
    pub(super) fn dirt(
        self,
        options: &CompactionOptions,
        now: Timestamp,
        dirty_since_ms: Option<i64>,
    ) -> Dirt {
        let (dirty_bytes, bytes) = (self.dirty_bytes, self.bytes);
        let wanted = u128::from(bytes) * u128::from(options.dirty_millionths_min);
        let is_dirty_enough = u128::from(dirty_bytes) * 1_000_000 >= wanted;
        let has_waited =
            |(lag_max, since): (i64, i64)| now.millis().saturating_sub(since) >= lag_max;
        let is_overdue = dirty_bytes > 0
            && options
                .lag_max_ms
                .zip(dirty_since_ms)
                .is_some_and(has_waited);
        Dirt {
            dirty_bytes,
            bytes,
            is_due: dirty_bytes > 0 && is_dirty_enough || is_overdue,
            is_overdue,
        }
    }
}

/// How many of the given adjacent segments to compact into one. They must fit into one, and none may have more than half
/// of all bytes: otherwise a large old segment would be written anew for each small one behind it.
///
/// A large segment further on does not keep the small ones before it apart. The newest one is often large until its first pass,
/// and each pass would then leave one more small segment.
///
/// Merged segments expire together. So they span no more than the retention time, or a segment that keeps being merged with
/// newer ones would never expire.
pub(super) fn merged(
    segments: &[SegmentInfo],
    segment_bytes: u64,
    retention_ms: Option<i64>,
) -> usize {
    const OFFSETS_MAX: u64 = 1 << 31;
    let Some(first) = segments.first() else {
        return 0;
    };
    let time_max_ms = retention_ms.map_or(i64::MAX, |span_ms| {
        first.begun_ms().saturating_add(span_ms).max(first.time_ms)
    });
    let (mut bytes, mut largest, mut count) = (0, 0, 1);
    for (index, segment) in segments.iter().enumerate() {
        let fits = bytes + segment.bytes <= segment_bytes
            && segment.time_ms <= time_max_ms
            && segment.end.records_since(first.base) <= OFFSETS_MAX;
        if !fits {
            break;
        }
        bytes += segment.bytes;
        largest = segment.bytes.max(largest);
        if largest <= bytes / 2 {
            count = index + 1;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: CompactionOptions = CompactionOptions {
        lag_min_ms: 0,
        lag_max_ms: None,
        dirty_millionths_min: 500_000,
        tombstone_retention_ms: 0,
    };

    /// Segments of ten records each, with these sizes. Segment n was written at the time n * 100.
    fn segments(sizes: &[u64]) -> Vec<SegmentInfo> {
        let infos = sizes.iter().zip(0_i64..).map(|(bytes, n)| SegmentInfo {
            base: Offset::new(n as u64 * 10),
            end: Offset::new(n as u64 * 10 + 10),
            bytes: *bytes,
            written_ms: n * 100 + 99,
            time_ms: n * 100 + 99,
            first_append_ms: Some(n * 100),
            is_sealed: true,
        });
        infos.collect()
    }

    #[test]
    fn a_segment_is_compactable_only_if_closed_committed_and_older_than_the_min_lag() {
        let mut all = segments(&[1; 5]);
        let now = ExpiryTime::exact(Timestamp::from_millis(499));
        let count = |all: &[SegmentInfo], options, stable_end| {
            let may_go = |one: &&SegmentInfo| one.may_go(&options, now, Offset::new(stable_end));
            all.iter().take_while(may_go).count()
        };
        assert_eq!(count(&all, OPTIONS, 50), 5);
        assert_eq!(count(&all, OPTIONS, 49), 4);
        let young = CompactionOptions {
            lag_min_ms: 200,
            ..OPTIONS
        };
        assert_eq!(count(&all, young, 50), 3);
        all[1].is_sealed = false;
        assert_eq!(count(&all, OPTIONS, 50), 1);
    }

    #[test]
    fn compaction_is_due_when_the_dirty_ratio_or_the_max_lag_is_reached() {
        let all = segments(&[300, 100, 100]);
        let now = Timestamp::from_millis(1000);
        let of = |options: CompactionOptions, clean_end: u64| {
            let clean_end = Offset::new(clean_end);
            let add = |tally: Tally, one: &SegmentInfo| tally.with(one, clean_end);
            let dirty = all.iter().find(|one| one.end > clean_end);
            let tally = all.iter().fold(Tally::default(), add);
            tally.dirt(&options, now, dirty.map(SegmentInfo::begun_ms))
        };
        let seen = of(OPTIONS, 10);
        assert_eq!((seen.dirty_bytes, seen.bytes), (200, 500));
        assert!(!seen.is_due);
        assert!(of(OPTIONS, 0).is_due);
        assert_eq!(of(OPTIONS, 5).dirty_bytes, 350);
        let lag = |lag_max| CompactionOptions {
            lag_max_ms: Some(lag_max),
            ..OPTIONS
        };
        assert!(of(lag(900), 10).is_due);
        assert!(!of(lag(901), 10).is_due);
        assert!(!of(lag(0), 30).is_due, "there is nothing to do");
        assert!(!Tally::default().dirt(&lag(0), now, Some(0)).is_due);
    }

    #[test]
    fn a_log_past_its_max_compaction_lag_has_priority_over_a_dirtier_log() {
        let of = |dirty_bytes, is_overdue| {
            let dirt = Dirt {
                dirty_bytes,
                bytes: 1000,
                is_due: true,
                is_overdue,
            };
            dirt.urgency()
        };
        assert!(of(900, false) > of(600, false));
        assert!(of(1, true) > of(900, false));
    }

    #[test]
    fn compaction_merges_small_segments_but_not_large_ones() {
        let of = |sizes: &[u64]| merged(&segments(sizes), 100, None);
        assert_eq!(of(&[10, 10, 10, 10]), 4);
        assert_eq!(of(&[40, 30, 30, 30]), 3);
        assert_eq!(of(&[80, 5, 5]), 1);
        assert_eq!(of(&[5, 5, 5, 80]), 3);
        assert_eq!(of(&[5, 5, 40, 40]), 4);
        assert_eq!(of(&[500, 5]), 1);
        assert_eq!(of(&[]), 0);
        let mut wide = segments(&[10, 10, 10]);
        wide[1].end = Offset::new(1 << 31);
        wide[2].base = wide[1].end;
        wide[2].end = Offset::new((1 << 31) + 1);
        let count = merged(&wide, 100, None);
        assert_eq!(count, 2, "offsets of a segment have 31 bits");
    }

    #[test]
    fn merged_segments_span_no_more_than_the_retention_time() {
        let of = |retention_ms| merged(&segments(&[10; 4]), 100, Some(retention_ms));
        assert_eq!([0, 198, 199, 299, 399].map(of), [1, 1, 2, 3, 4]);
    }
}
