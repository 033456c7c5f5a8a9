//! The file `cleaned`: how far a log was compacted, and when.
//!
//! Below the *clean end*, no record is left that a newer record below the clean end replaces. A tombstone must outlive
//! the records that it deletes, on every replica and for every consumer. So it goes when it has been below the *settled
//! end* for `delete.retention.ms`: below it, no replica has replaced records any more.
//!
//! A lost file costs one pass over the whole log.
//!
//! The settled end is the lowest clean end of all replicas. Followers report their clean end with each fetch, and the leader
//! responds with the settled end. They go on doing so when the topic is no longer compacted, because the removed tombstones are
//! still missing. Each replica counts the time of a tombstone from when it sees the settled end pass it.
//!
//! # When a follower may continue its log
//!
//! A leader's log may lack tombstones below its settled end, *S*. A follower that has a deleted value, and whose log ends before
//! the tombstone, would keep that value for ever. So each log stores a settled end of its own, *s*, which promises two things:
//! the log lacks tombstones only below *s*, and it has no record that a newer one below *s* replaces. With *e* for the follower's
//! log end:
//!
//! | case | the follower |
//! |---|---|
//! | *e* ≥ *S* and *e* ≥ *s* | continues: it has the tombstones that the leader lacks, or has removed them with their values |
//! | *s* = *S* | continues: its records were compacted as far as those that it will get |
//! | *s* < *S* and *e* < *S*, without records | stores *S* as its settled end, and continues |
//! | *s* < *S* and *e* < *S*, with records | empties its log, and copies the leader's from the beginning |
//! | *S* < *s* and *e* < *s* | stores the larger of *e* and *S*: this leader may have values whose tombstones another has removed |
//!
//! These rules never empty a replica that has every committed record. All replicas have compacted up to *S*, so everything below
//! it is committed, and such a replica ends at *S* or later. The settled end is durable before any record that depends on it, so
//! a replica that is being filled goes on after a start. One that is elected uncleanly lowers *s* to its log end before it
//! appends, because no replica has compacted the records that will go there.
//!
//! # Truncation and unclean elections
//!
//! A truncation must not remove a record because of which a pass has removed an older one, or the log would have neither. So
//! before a pass removes anything, it durably stores the *evidence end*, the offset after all such records and their transaction
//! markers. Only an unclean election calls for a truncation below it, and the replica is then rebuilt instead.
//!
//! After an unclean election, only the keys that were written since are sure to have their newest value, or to stay deleted. Any
//! other key may have an older value or none, and replicas can differ in it until it is written again. The elected replica may
//! also lack the last batches of a producer, and then does not recognize its retries. Offsets never have gaps.

use std::ops::Range;
use std::path::Path;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, Timestamp};

use crate::data_dir::layout;
use crate::error::{IoError, StorageError};
use crate::io::disk::Disk;
use crate::io::small_file::{self, Fields, Kind, SmallFileError, require};
use crate::log::Log;
use crate::mutant::{Mutant, mutate};

const KIND: Kind = *b"HWcl";
const VERSION: u16 = 1;
/// Passes whose time is kept. Beyond that, tombstones are kept longer than necessary, by the distance of two passes.
const PASSES_MAX: usize = 64;

/// A completed pass. Once all replicas have compacted as far, its time is that at which this one has noticed it.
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
    /// The passes up to here have the time at which they were settled.
    dated: Offset,
    /// See [`Self::settled_at`]. Not in the file.
    settled_at: Option<Timestamp>,
    /// The file lacks some of those times.
    is_unsaved: bool,
    /// The end of the records because of which older ones were removed. It is ahead of the clean end while a pass is
    /// under way.
    evidence_end: Offset,
    /// No tombstone before this offset waits for its removal. Not in the file: after a start, a pass finds out.
    pub(super) first_tombstone: Offset,
}

impl Cleaned {
    /// The clean end.
    pub(crate) fn clean_end(&self) -> Offset {
        let last = self.passes.last();
        last.map_or(Offset::ZERO, |last| last.clean_end)
    }

    /// When the last pass was completed. After a start, it may be the time at which it was settled.
    pub(crate) fn last_pass(&self) -> Option<Timestamp> {
        let last = self.passes.last()?;
        let completed = self.settled_at.filter(|_| last.clean_end <= self.dated);
        completed.or(Some(last.at))
    }

    /// When a pass was last completed or settled.
    pub(super) fn last_change(&self) -> Option<Timestamp> {
        self.passes.iter().map(|pass| pass.at).max()
    }

    /// A pass is about to remove records because of newer ones before `end`. From now on the log must not be truncated
    /// below it, or it would have neither.
    pub(crate) fn rely_on(&mut self, end: Offset) {
        self.evidence_end = self.evidence_end.max(end);
    }

    /// The lowest offset to which the log may be truncated: before it are the newer records because of which this
    /// replica has removed older ones, or those from which it got its records.
    pub(crate) fn cut_min(&self) -> Offset {
        self.evidence_end.max(self.settled)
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

    /// Begins the time of the tombstones that have got below the settled end. Until now, a reader may have got their values from
    /// another replica.
    pub(super) fn date_settled(&mut self, now: Timestamp) {
        let clean_end = self.settled.min(self.clean_end());
        if clean_end <= self.dated {
            return;
        }
        let (from, to) = (self.count_up_to(self.dated), self.count_up_to(clean_end));
        let completed = self.passes[from..to].last().map(|pass| pass.at);
        self.passes.drain(from..to);
        self.passes.insert(from, Pass { clean_end, at: now });
        self.settled_at = completed.or(self.settled_at);
        (self.dated, self.is_unsaved) = (clean_end, true);
        self.thin();
    }

    /// The number of passes that end at an offset or before it.
    fn count_up_to(&self, end: Offset) -> usize {
        self.passes.partition_point(|pass| pass.clean_end <= end)
    }

    /// Tombstones before this offset may go.
    pub(crate) fn tombstones_end(&self, now: ExpiryTime, retention_ms: i64) -> Offset {
        let end = mutate!(self.dated.min(self.settled), TombstonesNotSettled => Offset::MAX);
        let kept_long_enough = |pass: &&Pass| now.age_ms(pass.at) >= Some(retention_ms);
        let settled = &self.passes[..self.count_up_to(end)];
        let expired = settled.iter().rfind(kept_long_enough);
        expired.map_or(Offset::ZERO, |pass| pass.clean_end)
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
        self.last_change().is_some_and(is_quiet) && self.first_tombstone.max(range.start) < end
    }

    /// The time of the last pass up to whose end all replicas have compacted. What it has removed because of newer records, no
    /// replica has any more, and none that is added later gets it. `None`: no pass was settled since the start.
    pub(crate) const fn settled_at(&self) -> Option<Timestamp> {
        self.settled_at
    }

    /// Records a completed pass.
    pub(crate) fn on_pass(&mut self, clean_end: Offset, now: Timestamp, retention_ms: i64) {
        if clean_end <= self.clean_end() {
            return;
        }
        // Of the settled passes that are old enough, the last one says it all.
        let is_old = |pass: &Pass| now.millis().saturating_sub(pass.at.millis()) >= retention_ms;
        let settled = &self.passes[..self.count_up_to(self.dated)];
        if let Some(last_old) = settled.iter().rposition(is_old) {
            self.passes.drain(..last_old);
        }
        self.passes.push(Pass { clean_end, at: now });
        self.thin();
    }

    /// Keeps the number of passes within its limit, after one was added.
    fn thin(&mut self) {
        if self.passes.len() <= PASSES_MAX {
            return;
        }
        // Without a pass, its tombstones count from the time of the next. So one goes whose neighbours are close.
        let gap = |n: &usize| {
            let (before, after) = (self.passes[n - 1].at, self.passes[n + 1].at);
            after.millis().saturating_sub(before.millis())
        };
        // The times of settled passes cannot be compared with those of the others.
        let settled = self.count_up_to(self.dated);
        let inner = (1..self.passes.len() - 1).filter(|n| *n != settled && n + 1 != settled);
        let least = inner.min_by_key(gap);
        self.passes.remove(least.unwrap_or(0));
    }

    /// Encodes the file.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut payload = self.settled.get().to_le_bytes().to_vec();
        payload.extend_from_slice(&self.evidence_end.get().to_le_bytes());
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
            evidence_end: fields.offset()?,
            ..Self::default()
        };
        for _ in 0..fields.u32()? {
            let clean_end = fields.offset()?;
            let at = Timestamp::from_millis(fields.i64()?);
            require(clean_end > cleaned.clean_end())?;
            cleaned.passes.push(Pass { clean_end, at });
            if clean_end <= cleaned.settled {
                cleaned.dated = clean_end;
            }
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

/// The clean end: below it, no record is left that a newer one below it replaces.
#[must_use]
pub fn clean_end(log: &Log) -> Offset {
    // There is nothing before the log start.
    log.compaction
        .cleaned
        .lock()
        .clean_end()
        .max(log.log_start())
}

/// Compaction has relied on the records below this offset. So they were committed, even if a crash has set the high
/// watermark back.
#[must_use]
pub fn relied_end(log: &Log) -> Offset {
    log.compaction.cleaned.lock().cut_min()
}

/// The settled end: below it, no replica has records any more that a newer one below it replaces.
#[must_use]
pub fn settled_end(log: &Log) -> Offset {
    log.compaction.cleaned.lock().settled()
}

/// Moves the settled end forward. It is durable before a pass removes any tombstone because of it.
pub fn settle(log: &Log, to: Offset) {
    if log.compaction.cleaned.lock().settle(to) {
        log.changes().note();
    }
}

/// Sets the settled end, durably, also to a lower offset: for a log that will get records from a replica that has
/// compacted less than this settled end says, or more. Nothing may be appended meanwhile.
///
/// # Errors
/// The log is offline; the disk is full or failing.
pub fn settle_at(log: &Log, to: Offset) -> Result<(), StorageError> {
    let _sync = log.lock_sync();
    log.check_online().map_err(StorageError::Offline)?;
    write_settled(log, to)
}

/// A new leader will append its own records at the log end. A settled end beyond it was about the records of an
/// earlier leader, which are lost.
pub(crate) fn settle_within_log(log: &Log) -> Result<(), StorageError> {
    let end = log.end();
    if settled_end(log) > end {
        write_settled(log, end)?;
    }
    Ok(())
}

/// The caller holds the lock of syncs.
fn write_settled(log: &Log, to: Offset) -> Result<(), StorageError> {
    let mut cleaned = log.compaction.cleaned.lock().clone();
    if cleaned.settled != to {
        cleaned.settled = to;
        cleaned.write(log)?;
        log.compaction.cleaned.lock().settled = to;
    }
    Ok(())
}

/// Replaces the file `cleaned`. The caller holds the lock of syncs.
pub(super) fn write_cleaned(log: &Log, cleaned: Cleaned) -> Result<(), StorageError> {
    cleaned.write(log)?;
    let mut current = log.compaction.cleaned.lock();
    let settled = current.settled();
    *current = cleaned;
    current.is_unsaved = false;
    // It may have moved in the meantime.
    current.settle(settled);
    Ok(())
}

/// Stores the times at which passes were settled, so that a start does not begin them anew. Nothing fails for lack of space:
/// the next check tries again.
pub(crate) fn save_settled(log: &Log, now: Timestamp) -> Result<(), StorageError> {
    if !log.compaction.cleaned.lock().is_unsaved {
        return Ok(());
    }
    let _sync = log.lock_sync();
    log.check_online().map_err(StorageError::Offline)?;
    let mut cleaned = log.compaction.cleaned.lock().clone();
    cleaned.date_settled(now);
    match write_cleaned(log, cleaned) {
        Err(error) if error.is_transient() => Ok(()),
        written => written,
    }
}

/// When the last pass was completed; `None`: never, or too long ago to be known.
#[must_use]
pub fn last_compacted(log: &Log) -> Option<Timestamp> {
    log.compaction.cleaned.lock().last_pass()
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
        cleaned.date_settled(ms(5000));
        cleaned.settle(Offset::new(200));
        cleaned.date_settled(ms(7000));
        assert_eq!(cleaned.last_pass(), Some(ms(1000)));
        for cleaned in [Cleaned::decode(&cleaned.encode()).unwrap(), cleaned] {
            let end_after = |millis| cleaned.tombstones_end(exactly(DAY + millis), DAY).get();
            assert_eq!([4999, 5000, 6999, 7000].map(end_after), [0, 150, 150, 200]);
            let suspended = ExpiryTime::suspended(ms(2 * DAY));
            assert_eq!(cleaned.tombstones_end(suspended, DAY).get(), 0);
        }
    }

    #[test]
    fn a_log_tracks_when_it_last_compacted_a_range_that_all_replicas_have_also_compacted() {
        let mut cleaned = Cleaned::default();
        assert_eq!(cleaned.settled_at(), None);
        for n in 1..=20 {
            cleaned.on_pass(Offset::new(n * 100), ms(n as i64), 0);
            // The others are two passes behind.
            cleaned.settle(Offset::new((n * 100).saturating_sub(150)));
            cleaned.date_settled(ms(n as i64));
            let settled = (n > 2).then(|| ms(n as i64 - 2));
            assert_eq!(cleaned.settled_at(), settled, "pass {n}");
        }
    }

    /// K-8522: the time of a tombstone must not begin anew with every pass.
    #[test]
    fn frequent_compaction_passes_extend_tombstone_retention_by_at_most_a_tenth() {
        // The others are this many passes behind.
        for lag in [0, 3, 100] {
            let mut cleaned = Cleaned::default();
            let every = DAY / 1000;
            for n in 1..=5000 {
                let now = ms(n * every);
                cleaned.on_pass(Offset::new(n as u64), now, DAY);
                cleaned.settle(Offset::new((n - lag).max(0) as u64));
                cleaned.date_settled(now);
                assert!(cleaned.passes.len() <= PASSES_MAX);
                let end = cleaned.tombstones_end(ExpiryTime::exact(now), DAY).get() as i64;
                let due = n - lag - 1000;
                assert!(end <= due.max(0), "pass {n}: {end} is too early");
                assert!(end >= due - 100, "pass {n}: {end} is too late");
            }
        }
    }
}
