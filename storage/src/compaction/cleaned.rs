//! The file `cleaned`: how far a log was compacted, and when.
//!
//! Below the *clean end*, no record is left that a newer record below the clean end replaces. A tombstone must outlive
//! the records that it deletes, on every replica and for every consumer. So it goes when it has been below the clean end
//! for `delete.retention.ms`, and lies below the *settled end*: below it, no replica has replaced records any more.
//!
//! A lost file costs one pass over the whole log.

use std::ops::Range;
use std::path::Path;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, Timestamp};

use crate::disk::Disk;
use crate::error::{IoError, StorageError};
use crate::layout;
use crate::log::Log;
use crate::mutant::{Mutant, mutate};
use crate::small_file::{self, Fields, Kind, SmallFileError, require};

const KIND: Kind = *b"HWcl";
const VERSION: u16 = 1;
/// Passes whose time is kept. Beyond that, tombstones are kept longer than necessary, by the distance of two passes.
const PASSES_MAX: usize = 64;

/// A completed pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Pass {
    clean_end: Offset,
    at: Timestamp,
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Cleaned {
    /// Clean ends grow strictly.
    passes: Vec<Pass>,
    settled: Offset,
    /// The end of the records because of which older ones were removed. It is ahead of the clean end while a pass is
    /// under way.
    witness_end: Offset,
    /// No tombstone before this offset waits for its removal. Not in the file: after a start, a pass finds out.
    pub(super) first_tombstone: Offset,
}

impl Cleaned {
    /// The clean end.
    pub(crate) fn clean_end(&self) -> Offset {
        let last = self.passes.last();
        last.map_or(Offset::ZERO, |last| last.clean_end)
    }

    /// When the last pass was completed.
    pub(crate) fn last_pass(&self) -> Option<Timestamp> {
        self.passes.last().map(|last| last.at)
    }

    /// A pass is about to remove records because of newer ones before `end`. From now on the log must not be truncated
    /// below it, or it would have neither.
    pub(crate) fn rely_on(&mut self, end: Offset) {
        self.witness_end = self.witness_end.max(end);
    }

    /// The lowest offset to which the log may be truncated: before it are the newer records because of which this
    /// replica has removed older ones, or those from which it got its records.
    pub(crate) fn cut_min(&self) -> Offset {
        self.witness_end.max(self.settled)
    }

    /// The settled end.
    pub(crate) const fn settled(&self) -> Offset {
        self.settled
    }

    /// Moves the settled end forward. Returns whether it moved.
    pub(crate) fn settle(&mut self, to: Offset) -> bool {
        let moves = to > self.settled;
        self.settled = self.settled.max(to);
        moves
    }

    /// Tombstones before this offset may go.
    pub(crate) fn tombstones_end(&self, now: ExpiryTime, retention_ms: i64) -> Offset {
        let kept_long_enough = |pass: &&Pass| now.age_ms(pass.at) >= Some(retention_ms);
        let expired = self.passes.iter().rev().find(kept_long_enough);
        let expired = expired.map_or(Offset::ZERO, |pass| pass.clean_end);
        mutate!(expired.min(self.settled), TombstonesNotSettled => expired)
    }

    /// Whether a pass may find tombstones in a range that can go. Not before those of the last pass have had their time, so
    /// that one pass removes them all.
    pub(super) fn has_expired_tombstones(
        &self,
        range: Range<Offset>,
        now: ExpiryTime,
        retention_ms: i64,
    ) -> bool {
        let is_quiet = |last: Timestamp| now.age_ms(last) >= Some(retention_ms);
        let end = self.tombstones_end(now, retention_ms).min(range.end);
        self.last_pass().is_some_and(is_quiet) && self.first_tombstone.max(range.start) < end
    }

    /// The time of the last pass up to whose end all replicas have compacted. What it has removed because of newer records, no
    /// replica has any more, and none that is added later gets it. `None`: there was no such pass.
    pub(crate) fn settled_at(&self) -> Option<Timestamp> {
        let settled = self.last_settled().map(|at| &self.passes[at]);
        settled.map(|pass| pass.at)
    }

    fn last_settled(&self) -> Option<usize> {
        let is_settled = |pass: &Pass| pass.clean_end <= self.settled;
        self.passes.iter().rposition(is_settled)
    }

    /// Records a completed pass.
    pub(crate) fn on_pass(&mut self, clean_end: Offset, now: Timestamp, retention_ms: i64) {
        if clean_end <= self.clean_end() {
            return;
        }
        // Of the passes that are old enough, the last one says it all, and so does the last settled one.
        let is_old = |pass: &Pass| now.millis().saturating_sub(pass.at.millis()) >= retention_ms;
        if let Some(last_old) = self.passes.iter().rposition(is_old) {
            let settled = self.last_settled().unwrap_or(0);
            self.passes.drain(..last_old.min(settled));
        }
        self.passes.push(Pass { clean_end, at: now });
        while self.passes.len() > PASSES_MAX {
            // Without a pass, its tombstones count from the time of the next. So one goes whose neighbours are close.
            let gap = |n: &usize| {
                let (before, after) = (self.passes[n - 1].at, self.passes[n + 1].at);
                after.millis().saturating_sub(before.millis())
            };
            let least = (1..self.passes.len() - 1).min_by_key(gap);
            self.passes.remove(least.unwrap_or(0));
        }
    }

    /// Encodes the file.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut payload = self.settled.get().to_le_bytes().to_vec();
        payload.extend_from_slice(&self.witness_end.get().to_le_bytes());
        payload.extend_from_slice(&(self.passes.len() as u32).to_le_bytes());
        for pass in &self.passes {
            payload.extend_from_slice(&pass.clean_end.get().to_le_bytes());
            payload.extend_from_slice(&pass.at.millis().to_le_bytes());
        }
        small_file::wrap(KIND, VERSION, &payload)
    }

    /// Decodes the file.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let mut fields = Fields::new(small_file::unwrap(KIND, VERSION, bytes)?);
        let mut cleaned = Self {
            settled: fields.offset()?,
            witness_end: fields.offset()?,
            ..Self::default()
        };
        for _ in 0..fields.u32()? {
            let clean_end = fields.offset()?;
            let at = Timestamp::from_millis(fields.i64()?);
            require(clean_end > cleaned.clean_end())?;
            cleaned.passes.push(Pass { clean_end, at });
        }
        fields.finish()?;
        require(cleaned.passes.len() <= PASSES_MAX)?;
        Ok(cleaned)
    }

    /// Reads the file of a log.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, IoError> {
        let path = dir.join(layout::CLEANED);
        let cleaned = small_file::read_or_warn(disk, &path, Self::decode, &|error| {
            tracing::warn!(path = %path.display(), %error, "unreadable; the whole log is compacted again");
        });
        Ok(cleaned?.unwrap_or_default())
    }

    /// Replaces the file of a log, durably.
    fn write(&self, log: &Log) -> Result<(), StorageError> {
        let path = log.dir.join(layout::CLEANED);
        small_file::replace(log.shared.disk(), &path, &self.encode())
            .map_err(|error| log.failed(error))
    }
}

impl Log {
    /// The clean end: below it, no record is left that a newer one below it replaces.
    #[must_use]
    pub fn clean_end(&self) -> Offset {
        // There is nothing before the log start.
        self.cleaned.lock().clean_end().max(self.log_start())
    }

    /// The settled end: below it, no replica has records any more that a newer one below it replaces.
    #[must_use]
    pub fn settled_end(&self) -> Offset {
        self.cleaned.lock().settled()
    }

    /// Moves the settled end forward. It is durable before a pass removes any tombstone because of it.
    pub fn settle(&self, to: Offset) {
        if self.cleaned.lock().settle(to) {
            self.changes().note();
        }
    }

    /// Sets the settled end, durably, also to a lower offset: for a log that will get records from a replica that has
    /// compacted less than this settled end says, or more. Nothing may be appended meanwhile.
    ///
    /// # Errors
    /// The log is offline; the disk is full or failing.
    pub fn settle_at(&self, to: Offset) -> Result<(), StorageError> {
        let _sync = self.lock_sync();
        self.check_online().map_err(StorageError::Offline)?;
        self.write_settled(to)
    }

    /// A new leader will append its own records at the log end. A settled end beyond it was about the records of an
    /// earlier leader, which are lost.
    pub(crate) fn settle_within_log(&self) -> Result<(), StorageError> {
        let end = self.end();
        if mutate!(self.settled_end() > end, SettledBeyondEnd => false) {
            self.write_settled(end)?;
        }
        Ok(())
    }

    /// The caller holds the lock of syncs.
    fn write_settled(&self, to: Offset) -> Result<(), StorageError> {
        let mut cleaned = self.cleaned.lock().clone();
        if cleaned.settled != to {
            cleaned.settled = to;
            cleaned.write(self)?;
            self.cleaned.lock().settled = to;
        }
        Ok(())
    }

    /// Replaces the file `cleaned`. The caller holds the lock of syncs.
    pub(super) fn write_cleaned(&self, cleaned: Cleaned) -> Result<(), StorageError> {
        cleaned.write(self)?;
        let mut current = self.cleaned.lock();
        let settled = current.settled();
        *current = cleaned;
        // It may have moved in the meantime.
        current.settle(settled);
        Ok(())
    }

    /// When the last pass was completed; `None`: never, or too long ago to be known.
    #[must_use]
    pub fn last_compacted(&self) -> Option<Timestamp> {
        self.cleaned.lock().last_pass()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{exactly, ms};

    const DAY: i64 = 24 * 3600 * 1000;

    #[test]
    fn tombstones_stay_until_their_retention_ends_and_all_replicas_have_compacted() {
        let mut cleaned = Cleaned::default();
        cleaned.on_pass(Offset::new(100), ms(0), DAY);
        cleaned.on_pass(Offset::new(200), ms(1000), DAY);
        assert_eq!(cleaned.clean_end().get(), 200);
        assert_eq!(
            cleaned.tombstones_end(exactly(DAY), DAY).get(),
            0,
            "not settled"
        );
        assert!(cleaned.settle(Offset::new(150)));
        assert!(!cleaned.settle(Offset::new(120)), "never back");
        assert_eq!(cleaned.tombstones_end(exactly(DAY - 1), DAY).get(), 0);
        assert_eq!(cleaned.tombstones_end(exactly(DAY), DAY).get(), 100);
        assert_eq!(cleaned.tombstones_end(exactly(DAY + 1000), DAY).get(), 150);
        let suspended = ExpiryTime::suspended(ms(2 * DAY));
        assert_eq!(cleaned.tombstones_end(suspended, DAY).get(), 0);
        assert_eq!(Cleaned::decode(&cleaned.encode()), Ok(cleaned));
    }

    #[test]
    fn a_log_tracks_when_it_last_compacted_a_range_that_all_replicas_have_also_compacted() {
        let mut cleaned = Cleaned::default();
        assert_eq!(cleaned.settled_at(), None);
        for n in 1..=20 {
            cleaned.on_pass(Offset::new(n * 100), ms(n as i64), 0);
            // The others are two passes behind.
            cleaned.settle(Offset::new((n * 100).saturating_sub(150)));
            let settled = (n > 2).then(|| ms(n as i64 - 2));
            assert_eq!(cleaned.settled_at(), settled, "pass {n}");
        }
    }

    /// K-8522: the time of a tombstone must not begin anew with every pass.
    #[test]
    fn frequent_compaction_passes_extend_tombstone_retention_by_at_most_a_tenth() {
        let mut cleaned = Cleaned::default();
        cleaned.settle(Offset::MAX);
        let every = DAY / 1000;
        for n in 1..=5000 {
            let now = ms(n * every);
            cleaned.on_pass(Offset::new(n as u64), now, DAY);
            assert!(cleaned.passes.len() <= PASSES_MAX);
            let end = cleaned.tombstones_end(ExpiryTime::exact(now), DAY).get() as i64;
            assert!(end <= (n - 1000).max(0), "pass {n}: {end} is too early");
            assert!(end >= n - 1000 - 100, "pass {n}: {end} is too late");
        }
        assert_eq!(Cleaned::decode(&cleaned.encode()), Ok(cleaned));
    }
}
