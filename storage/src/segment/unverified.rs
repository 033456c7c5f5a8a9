//! The bytes of a segment that this process has neither written nor verified since they last came from the disk.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;

/// The most ranges of a segment. Beyond that, bytes in the middle of a range are verified at each read.
const RANGES_MAX: usize = 4096;
/// The most ranges of a segment that is not mapped.
const UNMAPPED_RANGES_MAX: usize = 16;
/// The most damaged places to remember of a segment. Beyond that, the one that was found first is forgotten.
const DAMAGED_MAX: usize = 16;

/// Positions in the file of a segment.
#[derive(Debug)]
pub(crate) struct Unverified {
    /// The end of the last range, so that most reads need no lock.
    end: AtomicU64,
    /// Sorted, disjoint and not empty.
    ranges: RwLock<Vec<Range<u64>>>,
    /// The positions at which reads have met damage, in the order in which they did.
    damaged_at: RwLock<Vec<u64>>,
    /// Whether there is any, so that reads of a sound segment need no lock.
    is_damaged: AtomicBool,
}

impl Unverified {
    /// All of the first `bytes`.
    pub(crate) fn new(bytes: u64) -> Self {
        Self {
            end: AtomicU64::new(bytes),
            ranges: RwLock::new((bytes > 0).then_some(0..bytes).into_iter().collect()),
            damaged_at: RwLock::default(),
            is_damaged: AtomicBool::new(false),
        }
    }

    /// Whether some of these bytes are not verified.
    pub(crate) fn overlaps(&self, range: &Range<u64>) -> bool {
        if range.start >= self.end.load(Ordering::Acquire) {
            return false;
        }
        let ranges = self.ranges.read();
        let first = ranges.partition_point(|one| one.end <= range.start);
        ranges.get(first).is_some_and(|one| one.start < range.end)
    }

    /// Notes that these bytes must be verified again.
    pub(crate) fn insert(&self, mut range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let mut ranges = self.ranges.write();
        let first = ranges.partition_point(|one| one.end < range.start);
        let end = ranges.partition_point(|one| one.start <= range.end);
        if first < end {
            range = range.start.min(ranges[first].start)..range.end.max(ranges[end - 1].end);
        }
        self.end.fetch_max(range.end, Ordering::AcqRel);
        ranges.splice(first..end, std::iter::once(range));
    }

    /// Notes that these bytes are verified.
    pub(crate) fn remove(&self, range: &Range<u64>) {
        let mut ranges = self.ranges.write();
        let first = ranges.partition_point(|one| one.end <= range.start);
        let end = ranges.partition_point(|one| one.start < range.end);
        if range.is_empty() || first >= end {
            return;
        }
        let (before, after) = (
            ranges[first].start..range.start,
            range.end..ranges[end - 1].end,
        );
        let is_split = !before.is_empty() && !after.is_empty() && end - first == 1;
        if is_split && ranges.len() >= RANGES_MAX {
            return;
        }
        let rest = [before, after].into_iter().filter(|one| !one.is_empty());
        ranges.splice(first..end, rest);
        let end = ranges.last().map_or(0, |last| last.end);
        self.end.store(end, Ordering::Release);
    }

    /// Frees the memory of many ranges. The bytes between them count as unverified again.
    pub(super) fn shrink(&self) {
        let mut ranges = self.ranges.write();
        let count = ranges.len();
        if count > UNMAPPED_RANGES_MAX {
            ranges[0].end = ranges[count - 1].end;
            ranges.truncate(1);
        }
        ranges.shrink_to_fit();
    }

    /// Notes where a read has met damage. Returns whether that is news.
    pub(crate) fn on_damage(&self, position: u64) -> bool {
        let mut known = self.damaged_at.write();
        if known.contains(&position) {
            return false;
        }
        if known.len() == DAMAGED_MAX {
            known.remove(0);
        }
        known.push(position);
        self.is_damaged.store(true, Ordering::Release);
        true
    }

    /// Where a read from `position` must end, so that known damage does not keep it from the batches before.
    pub(crate) fn sound_until(&self, position: u64) -> u64 {
        if !self.is_damaged.load(Ordering::Acquire) {
            return u64::MAX;
        }
        let known = self.damaged_at.read();
        let ahead = known.iter().copied().filter(|at| *at > position);
        ahead.min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(crate::testing::seeded())]

        #[test]
        fn the_set_of_unverified_byte_ranges_matches_a_model_after_random_inserts_and_removals(
            changes in prop::collection::vec((any::<bool>(), 0u64..60, 0u64..12), 0..12),
        ) {
            let unverified = Unverified::new(0);
            for &(is_loaded, at, bytes) in &changes {
                match is_loaded {
                    true => unverified.insert(at..at + bytes),
                    false => unverified.remove(&(at..at + bytes)),
                }
            }
            for at in 0..75u64 {
                let last = changes.iter().rfind(|one| (one.1..one.1 + one.2).contains(&at));
                prop_assert_eq!(unverified.overlaps(&(at..at + 1)), last.is_some_and(|one| one.0));
            }
        }

        #[test]
        fn a_segment_byte_stays_unverified_until_a_verified_range_covers_it(
            removed in prop::collection::vec((0u64..60, 0u64..12), 0..12),
        ) {
            let unverified = Unverified::new(50);
            let removed: Vec<_> = removed.into_iter().map(|(at, bytes)| at..at + bytes).collect();
            for range in &removed {
                unverified.remove(range);
            }
            let is_left = |at: u64| at < 50 && !removed.iter().any(|range| range.contains(&at));
            for at in 0..60u64 {
                let expected = is_left(at) || is_left(at + 1);
                prop_assert_eq!(unverified.overlaps(&(at..at + 2)), expected);
            }
        }
    }

    #[test]
    fn a_segment_is_readable_only_up_to_the_next_known_corruption() {
        let unverified = Unverified::new(1000);
        assert!(unverified.on_damage(300) && unverified.on_damage(100));
        assert!(!unverified.on_damage(300));
        let ends = [0, 100, 200, 300].map(|at| unverified.sound_until(at));
        assert_eq!(ends, [100, 300, 300, u64::MAX]);
        for at in 400..500 {
            assert!(unverified.on_damage(at));
        }
        assert_eq!(unverified.damaged_at.read().len(), DAMAGED_MAX);
        assert_eq!(unverified.sound_until(498), 499);
    }

    #[test]
    fn tracking_the_unverified_bytes_of_a_segment_takes_bounded_memory() {
        let unverified = Unverified::new(100_000);
        for at in (1..100_000).step_by(2) {
            unverified.remove(&(at..at + 1));
        }
        assert_eq!(unverified.ranges.read().len(), RANGES_MAX);
        assert!(unverified.overlaps(&(99_998..99_999)));
        unverified.shrink();
        assert!(unverified.ranges.read().capacity() <= UNMAPPED_RANGES_MAX);
        let mut never_verified = (0..100_000).step_by(2);
        assert!(never_verified.all(|at| unverified.overlaps(&(at..at + 1))));
    }
}
