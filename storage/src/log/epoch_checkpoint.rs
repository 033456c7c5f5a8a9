//! The offset at which each leader epoch began.
//!
//! Each batch carries its epoch, so the file only saves reading the log. It is on disk before the recovery point passes
//! the start of an epoch, unless a shared checkpoint carries the epochs. Those after the recovery point are rebuilt from the batches.
//!
//! So a new epoch needs no sync. The file must be durable only before something lets recovery skip batches: a new recovery point,
//! a seal, a truncation or a trim. On a full disk a trim removes the file instead, because an outdated one would name a wrong
//! epoch for a log that has no batches left.
//!
//! # Epochs without records
//!
//! An epoch in which nothing was appended is in no batch, so a crash can lose it. That is safe: the replica then looks like one
//! of its own followers, which do not know the epoch either, and no broker leads in the same epoch again after it has restarted.
//!
//! Only an unclean election depends on such an epoch. Without it, the election may prefer a shorter log whose epoch is later than
//! that of the former leader's last record. So the next checkpoint writes it if its leader begins with uncommitted records, or
//! was elected uncleanly (`Log::keep_epoch`). Other empty epochs are not written, because removing a written epoch costs syncs. A
//! former leader removes those of all its idle partitions within one fetch, for which the commits of its other partitions wait.

use std::path::Path;

use highwater_protocol::ids::{LeaderEpoch, Offset};

use crate::error::IoError;
use crate::io::disk::Disk;
use crate::io::small_file::{self, Fields, Kind, SmallFileError, require};

const KIND: Kind = *b"HWep";
const VERSION: u16 = 1;

/// An epoch and the offset at which it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    /// The requested epoch, or the latest earlier one that the log has.
    pub epoch: LeaderEpoch,
    /// First offset after the epoch.
    pub end_offset: Offset,
}

/// Epochs of a log in order, each with its first offset. Both are strictly increasing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EpochCache {
    entries: Vec<(LeaderEpoch, Offset)>,
}

impl EpochCache {
    /// The latest epoch.
    #[must_use]
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|(epoch, _)| *epoch)
    }

    /// All entries in order.
    #[must_use]
    pub fn entries(&self) -> &[(LeaderEpoch, Offset)] {
        &self.entries
    }

    /// The epoch of the record at `offset`; the latest one beyond the log. `None` before the first epoch.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let begun = self.entries.partition_point(|(_, from)| *from <= offset);
        self.entries[..begun].last().map(|(epoch, _)| *epoch)
    }

    /// The epoch of the last record before `offset`.
    pub(crate) fn epoch_before(&self, offset: Offset) -> Option<LeaderEpoch> {
        let before = self.entries.iter().rfind(|(_, from)| *from < offset);
        before.map(|(epoch, _)| *epoch)
    }

    /// Whether [`EpochCache::assign`] would change nothing.
    #[must_use]
    pub fn knows(&self, epoch: LeaderEpoch, start: Offset) -> bool {
        let last = self.entries.last();
        last.is_some_and(|(last, from)| *last == epoch && *from <= start)
    }

    /// Begins an epoch at `start`. Entries that contradict this are dropped. Returns whether anything changed.
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        if self.knows(epoch, start) {
            return false;
        }
        self.entries
            .retain(|(other, from)| *other < epoch && *from < start);
        self.entries.push((epoch, start));
        true
    }

    /// Adapts the epochs to a log that was truncated to `end`: epochs that begin there or later are dropped, even one
    /// that has no records yet. Returns whether anything changed.
    pub fn truncate_suffix(&mut self, end: Offset) -> bool {
        let before = self.entries.len();
        self.entries.retain(|(_, from)| *from < end);
        self.entries.len() != before
    }

    /// Adapts the epochs to a log that was trimmed to `start`: the epoch of the first record begins there, earlier ones
    /// are dropped. Returns whether anything changed.
    pub fn truncate_prefix(&mut self, start: Offset) -> bool {
        let Some(first_kept) = self.entries.iter().rposition(|(_, from)| *from <= start) else {
            return false;
        };
        let changed = first_kept > 0 || self.entries[0].1 < start;
        self.entries.drain(..first_kept);
        self.entries[0].1 = start;
        changed
    }

    /// The end of `epoch` in a log that ends at `log_end`. A follower compares it with its own log to find the point of
    /// divergence. `None` if the log does not know.
    #[must_use]
    pub fn end_offset_for(&self, epoch: LeaderEpoch, log_end: Offset) -> Option<EpochEnd> {
        if self.latest()? == epoch {
            let end_offset = log_end;
            return Some(EpochEnd { epoch, end_offset });
        }
        let higher = self.entries.partition_point(|(other, _)| *other <= epoch);
        let (_, end_offset) = *self.entries.get(higher)?;
        let floor = self.entries[..higher].last();
        let epoch = floor.map_or(epoch, |(floor, _)| *floor);
        Some(EpochEnd { epoch, end_offset })
    }

    /// Encodes the file.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut payload = Vec::with_capacity(4 + self.entries.len() * 12);
        let count = u32::try_from(self.entries.len()).expect("epochs fit 32 bits");
        payload.extend_from_slice(&count.to_le_bytes());
        for (epoch, start) in &self.entries {
            payload.extend_from_slice(&epoch.get().to_le_bytes());
            payload.extend_from_slice(&start.get().to_le_bytes());
        }
        small_file::wrap(KIND, VERSION, &payload)
    }

    /// Decodes the file.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let payload = small_file::unwrap(KIND, VERSION, bytes)?;
        let mut fields = Fields::new(payload);
        let count = fields.u32()? as usize;
        // Checked against the available bytes before memory is reserved.
        require(payload.len() == 4 + count.saturating_mul(12))?;
        let mut entries: Vec<(LeaderEpoch, Offset)> = Vec::with_capacity(count);
        for _ in 0..count {
            let entry = (LeaderEpoch::new(fields.u32()?), fields.offset()?);
            let previous = entries.last();
            require(previous.is_none_or(|last| last.0 < entry.0 && last.1 < entry.1))?;
            entries.push(entry);
        }
        Ok(Self { entries })
    }

    /// Reads the file of a log. `None`: it is missing or cannot be trusted.
    pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Option<Self>, IoError> {
        small_file::read_or_warn(disk, path, Self::decode, &|error| {
            tracing::warn!(path = %path.display(), %error, "leader epochs are unreadable; rebuilding");
        })
    }

    /// Replaces the file of a log, durably.
    pub(crate) fn write(&self, disk: &dyn Disk, path: &Path) -> Result<(), IoError> {
        small_file::replace(disk, path, &self.encode())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn cache(entries: &[(u32, u64)]) -> EpochCache {
        let mut cache = EpochCache::default();
        for (epoch, start) in entries {
            cache.assign(LeaderEpoch::new(*epoch), Offset::new(*start));
        }
        cache
    }

    fn end(epoch: u32, offset: u64) -> Option<EpochEnd> {
        Some(EpochEnd {
            epoch: LeaderEpoch::new(epoch),
            end_offset: Offset::new(offset),
        })
    }

    #[test]
    fn a_leader_epoch_ends_at_the_start_of_the_next_epoch_or_at_the_log_end() {
        let cache = cache(&[(2, 0), (4, 10), (7, 25)]);
        let ask = |epoch| cache.end_offset_for(LeaderEpoch::new(epoch), Offset::new(40));
        assert_eq!(ask(7), end(7, 40), "the latest ends at the end");
        assert_eq!(ask(8), None, "no higher entry");
        assert_eq!(ask(1), end(1, 0), "no entry at or below");
        assert_eq!(ask(2), end(2, 10));
        assert_eq!(ask(3), end(2, 10), "the floor");
        assert_eq!(ask(6), end(4, 25));
        let unknown = EpochCache::default().end_offset_for(LeaderEpoch::new(0), Offset::new(1));
        assert_eq!(unknown, None);
    }

    #[test]
    fn assigning_an_epoch_removes_conflicting_entries() {
        let mut epochs = cache(&[(1, 0), (3, 10), (5, 20)]);
        let has_changed = epochs.assign(LeaderEpoch::new(5), Offset::new(22));
        assert!(!has_changed, "known");
        assert!(epochs.assign(LeaderEpoch::new(4), Offset::new(15)));
        assert_eq!(epochs, cache(&[(1, 0), (3, 10), (4, 15)]));
        assert!(epochs.assign(LeaderEpoch::new(9), Offset::new(10)));
        assert_eq!(epochs, cache(&[(1, 0), (9, 10)]));
    }

    #[test]
    fn truncation_removes_a_leader_epoch_that_starts_at_the_new_log_end() {
        let mut epochs = cache(&[(1, 0), (3, 10), (5, 20)]);
        assert!(epochs.truncate_suffix(Offset::new(20)));
        assert_eq!(epochs, cache(&[(1, 0), (3, 10)]));
        assert!(!epochs.truncate_suffix(Offset::new(11)));
        assert!(epochs.truncate_prefix(Offset::new(12)));
        assert_eq!(epochs.entries(), [(LeaderEpoch::new(3), Offset::new(12))]);
        assert!(!epochs.truncate_prefix(Offset::new(12)));
    }

    #[derive(Debug, Clone)]
    enum Step {
        Assign(u32, u64),
        Suffix(u64),
        Prefix(u64),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (0u32..20, 0u64..50).prop_map(|(epoch, start)| Step::Assign(epoch, start)),
            1 => (0u64..50).prop_map(Step::Suffix),
            1 => (0u64..50).prop_map(Step::Prefix),
        ]
    }

    proptest! {
        #![proptest_config(crate::testing::seeded())]

        #[test]
        fn epoch_entries_stay_strictly_increasing_and_round_trip_through_encoding(steps in prop::collection::vec(step(), 0..40)) {
            let mut cache = EpochCache::default();
            for step in steps {
                match step {
                    Step::Assign(epoch, start) => {
                        let (epoch, start) = (LeaderEpoch::new(epoch), Offset::new(start));
                        cache.assign(epoch, start);
                        prop_assert!(cache.knows(epoch, start));
                    }
                    Step::Suffix(end) => {
                        cache.truncate_suffix(Offset::new(end));
                        prop_assert!(cache.entries.iter().all(|(_, from)| from.get() < end));
                    }
                    Step::Prefix(start) => {
                        let before = cache.latest();
                        cache.truncate_prefix(Offset::new(start));
                        prop_assert_eq!(cache.latest(), before);
                    }
                }
                for pair in cache.entries.windows(2) {
                    prop_assert!(pair[0].0 < pair[1].0 && pair[0].1 < pair[1].1);
                }
                prop_assert_eq!(EpochCache::decode(&cache.encode()), Ok(cache.clone()));
            }
        }
    }
}
