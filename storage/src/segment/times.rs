//! The age of a segment, for retention and compaction.
//!
//! Usually it is that of its newest timestamp, which the batches and the seal have. But a record may arrive long after its
//! timestamp or have none, and compaction removes records whose offsets must stay valid for consumers. For those the segment has
//! a time by a broker's clock, the *floor*, in its file `.time`. A follower takes the floor of its leader, so that a copy is as
//! old as its original.
//!
//! The later of the newest timestamp and the floor counts. A batch is *late* if it reaches the leader more than a minute after
//! its newest timestamp, or more than a hundredth of `retention.ms` if that is less. Its arrival is then the floor, so a replay,
//! a restore or an import stays for `retention.ms`, and a segment of timely records needs no floor.
//!
//! The file is written when the segment first needs one, before a start could skip the batch that shows the need. After
//! that each retention check brings it up to date. A start that finds it out of date counts from the first check: a time
//! that is not known is never taken for an early one.
//!
//! A segment that has lost the file would look like one that needs none. So its seal, or the checkpoint until then, has a copy of
//! the floor. Releases before 0.5.0 wrote no copy, so the batch headers of a segment with neither are read once, before it is
//! deleted for its age or copied: see [`check_floor`].

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::record_batch::{BatchHeader, TimestampType};
use parking_lot::Mutex;

use super::{BatchPlace, NO_TIMESTAMP, Segment, Walk, newest_ms};
use crate::data_dir::layout::SegmentFileKind;
use crate::engine::options::LogOptions;
use crate::error::{IoError, ReadError, StorageError};
use crate::io::disk::Disk;
use crate::io::small_file::{self, Fields, Kind, SmallFileError};
use crate::log::read_damage::is_damage;
use crate::log::sealed_sum::SealedFold;
use crate::log::trim::remove_if_there;
use crate::log::{Log, SyncState};
use crate::mutant::{Mutant, mutate};

const KIND: Kind = *b"HWtm";
const VERSION: u16 = 1;
/// Some time before this process first looked at the segment. Until then, nothing is later.
const UNKNOWN: i64 = i64::MAX;
/// The most by which a timestamp may be off the time of its arrival and still stand for it, in ms.
const LATE_MS_MAX: i64 = 60_000;
/// A replica that catches up divides `retention.ms` into this many segments, of at least [`COPY_SPAN_MS_MIN`].
const COPY_SPANS: i64 = 8;
const COPY_SPAN_MS_MIN: i64 = 1000;

/// The content of a file `.time`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SavedTime {
    /// The floor holds as long as the segment ends here.
    pub(crate) end: Offset,
    pub(crate) floor_ms: i64,
}

impl SavedTime {
    pub(crate) fn encode(self) -> Vec<u8> {
        let payload = [self.end.get().to_le_bytes(), self.floor_ms.to_le_bytes()];
        small_file::wrap(KIND, VERSION, payload.as_flattened())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let mut fields = Fields::new(small_file::unwrap(KIND, VERSION, bytes)?);
        let (end, floor_ms) = (fields.offset()?, fields.i64()?);
        fields.finish()?;
        Ok(Self { end, floor_ms })
    }

    /// The envelope that follows that of a seal or a checkpoint at `end`. There is none without a floor.
    pub(crate) fn encode_copy(end: Offset, floor_ms: Option<i64>) -> Vec<u8> {
        floor_ms.map_or_else(Vec::new, |floor_ms| Self { end, floor_ms }.encode())
    }

    /// The floor in such an envelope. A slot of the checkpoint is overwritten in place, so it may have one of an earlier `end`.
    pub(crate) fn decode_copy(end: Offset, bytes: &[u8]) -> Option<i64> {
        let copy = Self::decode(bytes).ok()?;
        (copy.end == end).then_some(copy.floor_ms)
    }

    /// The caller syncs the directory.
    pub(crate) fn write(self, disk: &dyn Disk, path: &Path) -> Result<(), IoError> {
        small_file::replace_unsynced_name(disk, path, &self.encode())
    }
}

/// Whether the header of a batch does not tell the time of all its records: the first or all of them have no timestamp, or
/// the producer has not filled in the newest one.
#[must_use]
pub fn is_untimed(header: &BatchHeader) -> bool {
    let (first, newest) = (header.base_timestamp, header.max_timestamp);
    let is_from_producer = header.timestamp_type == TimestampType::Create && !header.is_control;
    let is_incomplete = first.millis() < 0 || (newest < first && header.has_every_offset());
    header.record_count > 0 && (newest.millis() < 0 || (is_from_producer && is_incomplete))
}

/// A batch that arrives more than this many ms after its newest timestamp gets a floor. Without the allowance, every segment
/// would need a file.
fn late_ms(retention_ms: Option<i64>) -> i64 {
    retention_ms.map_or(LATE_MS_MAX, |kept| LATE_MS_MAX.min(kept / 100))
}

/// Where appended batches come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// They arrive now, and get their offsets here.
    Producer,
    /// They are a copy, with the floor that the leader has told.
    Leader(Option<Timestamp>),
}

/// See the module.
#[derive(Debug)]
pub(super) struct Times {
    last_append: AtomicI64,
    floor: AtomicI64,
    /// The time of the first batch in the leader's log, if this process has copied it from there.
    first_copied: AtomicI64,
    /// The last batch has no records. Those that a leader has removed from other batches count as no newer than the next
    /// record.
    ends_empty: AtomicBool,
    /// The start found no file, and nobody has looked whether the batches need one.
    is_unchecked: AtomicBool,
    /// The floor stands only for batches that a start has found behind the checkpoint, and that may have been late.
    is_guessed: AtomicBool,
    /// Changed under the lock of syncs.
    saved: Mutex<Option<SavedTime>>,
}

impl Default for Times {
    fn default() -> Self {
        Self {
            last_append: AtomicI64::new(UNKNOWN),
            floor: AtomicI64::new(NO_TIMESTAMP),
            first_copied: AtomicI64::new(UNKNOWN),
            ends_empty: AtomicBool::new(false),
            is_unchecked: AtomicBool::new(false),
            is_guessed: AtomicBool::new(false),
            saved: Mutex::new(None),
        }
    }
}

/// The first segments of a log whose times need no further work.
#[derive(Debug, Default)]
pub(crate) struct KnownTimes {
    /// Those that were dated, with the latest of their first appends.
    dated: SealedFold<Option<Timestamp>>,
    /// Those that cannot lack a floor.
    checked: SealedFold<()>,
    /// Those whose files are up to date.
    saved: SealedFold<()>,
}

impl Segment {
    /// Notes the time of an append, before its batches are published.
    pub(crate) fn note_append(
        &self,
        batches: &[BatchPlace],
        origin: Origin,
        retention_ms: Option<i64>,
        now: Timestamp,
    ) {
        let (times, now, order) = (&self.times, now.millis(), Ordering::Relaxed);
        if self.log_bytes() == 0 {
            self.first_append.store(now, order);
        }
        times.last_append.store(now, order);
        let timely_from = Timestamp::from_millis(now.saturating_sub(late_ms(retention_ms)));
        let needs_floor = |place: &BatchPlace| {
            let newest = place.header.newest_timestamp();
            is_untimed(&place.header)
                || (origin == Origin::Producer && newest.is_some_and(|time| time < timely_from))
        };
        let told = match origin {
            Origin::Producer => None,
            Origin::Leader(floor) => mutate!(floor, CopyForgetsArrival => None),
        };
        let arrival = || {
            let is_needed = mutate!(batches.iter().any(needs_floor), ArrivalIgnored => false);
            is_needed.then_some(now)
        };
        let new = told.map(Timestamp::millis).or_else(arrival);
        if origin != Origin::Producer && self.log_bytes() == 0 {
            let newest = batches.first().and_then(|first| newest_ms(&first.header));
            let time = newest.max(new).unwrap_or(UNKNOWN);
            times.first_copied.store(time, order);
        }
        // These batches have arrived after the others, so their time replaces one that is not known.
        let is_guessed = times.is_guessed.load(order);
        if is_guessed || new.is_some() {
            let old = times.floor.load(order);
            let old = (!is_guessed && old != UNKNOWN).then_some(old);
            times
                .floor
                .store(old.max(new).unwrap_or(NO_TIMESTAMP), order);
            times.is_guessed.store(false, order);
        }
        let last = batches.last().filter(|_| told.is_none());
        let ends_empty = last.is_some_and(|last| last.header.record_count == 0);
        times.ends_empty.store(ends_empty, order);
    }

    /// Reads the floor at a start. `copy`: that in the seal or the checkpoint. `needs_floor`: recovery has read batches that need
    /// one.
    pub(crate) fn load_time(
        &self,
        disk: &dyn Disk,
        copy: Option<SavedTime>,
        needs_floor: bool,
    ) -> Result<(), IoError> {
        let bytes = small_file::read_all(disk, &self.path(SegmentFileKind::Time))?;
        let saved = bytes.map(|bytes| SavedTime::decode(&bytes).unwrap_or(self.open_time()));
        let has_timestamps = self.max_timestamp_ms().is_some_and(|newest| newest >= 0);
        let current = saved.filter(|saved| saved.end == self.end());
        let floor = match current.or(copy).or(saved) {
            Some(found) if found.end == self.end() => found.floor_ms,
            None if has_timestamps && !needs_floor => NO_TIMESTAMP,
            _ => UNKNOWN,
        };
        self.times.floor.store(floor, Ordering::Relaxed);
        self.times
            .is_unchecked
            .store(saved.is_none(), Ordering::Relaxed);
        *self.times.saved.lock() = saved;
        Ok(())
    }

    /// Recovery has read batches behind the checkpoint. Their headers do not show whether they were late, and the crash may have
    /// come before the file.
    pub(crate) fn guess_floor(&self) {
        mutate!(CrashForgetsArrival => return);
        if self.times.floor.load(Ordering::Relaxed) == NO_TIMESTAMP {
            self.times.floor.store(UNKNOWN, Ordering::Relaxed);
            self.times.is_guessed.store(true, Ordering::Relaxed);
        }
    }

    /// Sets the times of a segment that compaction wrote.
    pub(crate) fn inherit_times(&self, saved: Option<SavedTime>, last_append_ms: i64) {
        let times = &self.times;
        let floor = saved.map_or(NO_TIMESTAMP, |saved| saved.floor_ms);
        times.floor.store(floor, Ordering::Relaxed);
        times.last_append.store(last_append_ms, Ordering::Relaxed);
        *times.saved.lock() = saved;
    }

    /// What was appended at an unknown time counts as appended now.
    fn date(&self, now: Timestamp) {
        #[cfg(test)]
        crate::testing::count_look();
        let (now, order) = (now.millis(), Ordering::Relaxed);
        for time in [&self.times.last_append, &self.times.floor] {
            // Fails if the time is known.
            let _ = time.compare_exchange(UNKNOWN, now, order, order);
        }
        // After a start this is a producer's timestamp.
        self.first_append.fetch_min(now, order);
    }

    /// Whether [`Self::time_ms`] may be too early until [`check_floor`] has run. A floor from an append since the start is
    /// later than any that was lost.
    fn may_lack_floor(&self) -> bool {
        #[cfg(test)]
        crate::testing::count_look();
        self.times.is_unchecked.load(Ordering::Acquire)
            && self.times.floor.load(Ordering::Relaxed) == NO_TIMESTAMP
    }

    /// When the first record reached the partition. In a new replica, that is long before its append.
    pub(crate) fn first_arrival(&self) -> Option<Timestamp> {
        let copied = Timestamp::from_millis(self.times.first_copied.load(Ordering::Relaxed));
        self.first_append().map(|first| first.min(copied))
    }

    /// Whether these batches belong in a later segment. A replica that catches up gets the records of days at once, and in one
    /// segment the oldest would stay for as long as the newest.
    pub(crate) fn is_too_old_for(
        &self,
        batches: &[BatchPlace],
        origin: Origin,
        options: &LogOptions,
    ) -> bool {
        let (Origin::Leader(floor), Some(kept_ms)) = (origin, options.retention_ms) else {
            return false;
        };
        let span_ms = options.segment_ms.min(kept_ms / COPY_SPANS);
        let first = self.times.first_copied.load(Ordering::Relaxed);
        let until = Some(first.saturating_add(span_ms.max(COPY_SPAN_MS_MIN)));
        let was_behind = self.first_append().map(Timestamp::millis) > until;
        let newest = batches.last().and_then(|last| newest_ms(&last.header));
        was_behind && newest.max(floor.map(Timestamp::millis)) > until
    }

    /// No record was appended after this time.
    pub(crate) fn last_append_ms(&self) -> i64 {
        self.times.last_append.load(Ordering::Relaxed)
    }

    fn floor_ms(&self) -> i64 {
        let floor = self.times.floor.load(Ordering::Relaxed);
        if self.times.ends_empty.load(Ordering::Relaxed) {
            floor.max(self.last_append_ms())
        } else {
            floor
        }
    }

    /// The floor, for a copy of some of the batches.
    pub(crate) fn floor(&self) -> Option<Timestamp> {
        let floor = self.floor_ms();
        (floor != NO_TIMESTAMP).then_some(Timestamp::from_millis(floor))
    }

    /// Whether the floor stems from a clock that was ahead. If `now` is before the timestamps too, it is more likely to be wrong
    /// itself.
    fn has_future_floor(&self, now: Timestamp) -> bool {
        let floor = self.times.floor.load(Ordering::Relaxed);
        floor > now.millis().saturating_add(LATE_MS_MAX)
            && self.max_timestamp_ms() <= Some(now.millis())
    }

    /// The time from which retention counts.
    pub(crate) fn time_ms(&self) -> i64 {
        let newest = self.max_timestamp_ms().unwrap_or(NO_TIMESTAMP);
        newest.max(self.floor_ms())
    }

    /// Like [`Self::time_ms`], but a timestamp in the future counts as the time of its append.
    pub(crate) fn written_ms(&self) -> i64 {
        self.time_ms().min(self.last_append_ms())
    }

    /// A file that only says that the segment has a floor: no segment ends at its base offset.
    const fn open_time(&self) -> SavedTime {
        SavedTime {
            end: self.base,
            floor_ms: UNKNOWN,
        }
    }

    /// Whether the floor is known, and the file has it or none is needed.
    fn is_time_saved(&self) -> bool {
        let (end, floor_ms) = (self.end(), self.floor_ms());
        let saved = *self.times.saved.lock();
        saved.map_or(floor_ms == NO_TIMESTAMP, |saved| {
            floor_ms != UNKNOWN && saved == SavedTime { end, floor_ms }
        })
    }

    /// What must be written to the file, if anything. A floor is saved only for durable batches: after a crash, later ones
    /// could take the same offsets.
    fn unsaved_time(&self, durable_end: Offset, is_check: bool) -> Option<SavedTime> {
        // The end first: an append sets the floor before it.
        let (end, floor_ms) = (self.end(), self.floor_ms());
        let saved = *self.times.saved.lock();
        let now = SavedTime { end, floor_ms };
        let is_final = end <= durable_end && floor_ms != UNKNOWN;
        match saved {
            None if floor_ms == NO_TIMESTAMP => None,
            None if is_final => Some(now),
            None => Some(self.open_time()),
            Some(saved) => (is_check && is_final && saved != now).then_some(now),
        }
    }
}

/// The segments, of which none has an unknown time any more.
pub(crate) fn dated_segments(log: &Log, now: Timestamp) -> Arc<Vec<Arc<Segment>>> {
    let list = log.segments.list();
    // After the clock was set back, first appends may be in the future again.
    let holds = |latest: Option<Timestamp>| latest <= Some(now);
    let (_, rest) = log.known_times.dated.fold(&list, holds, |latest, one| {
        one.date(now);
        Some(latest.max(one.first_append()))
    });
    for segment in rest {
        segment.date(now);
    }
    list
}

/// Lets floors in the future count from now, once one of them holds retention back. Timely records look late to a clock that
/// is ahead, and would otherwise stay for as long as it was wrong.
///
/// Every floor is in the future of a clock that is behind. So a time that may not delete yet does not move floors either.
pub(crate) fn correct_floors(log: &Log, list: &[Arc<Segment>], now: ExpiryTime) {
    let age_ms_max = now.age_ms(Timestamp::from_millis(i64::MIN));
    let kept_ms = log.options().retention_ms;
    let may_delete = kept_ms.is_some_and(|kept| age_ms_max > Some(kept));
    let is_wrong = |segment: &&Arc<Segment>| segment.has_future_floor(now.stamp());
    if !may_delete || list.first().filter(is_wrong).is_none() {
        return;
    }
    for segment in list.iter().filter(is_wrong) {
        let floor = &segment.times.floor;
        floor.store(now.stamp().millis(), Ordering::Relaxed);
    }
    log.known_times.saved.forget();
    log.compaction.forget_ages();
}

/// Gives a [dated](dated_segments) segment its floor back if it has lost its file. The new floor is the latest time
/// at which a record can have been appended. Reads the headers at most once, and only of a segment from before the start.
pub(crate) fn check_floor(log: &Log, segment: &Arc<Segment>) -> Result<(), StorageError> {
    let (times, order) = (&segment.times, Ordering::Relaxed);
    if !segment.may_lack_floor() {
        return Ok(());
    }
    let needs_floor = match has_untimed_batch(log, segment) {
        Ok(found) => found,
        Err(_) if segment.is_gone() => false,
        Err(ReadError::Io(error)) if !is_damage(&error) => return Err(error.into()),
        // Damage hides the batches behind it, and must not stop retention for good.
        Err(_) => true,
    };
    if needs_floor {
        let path = segment.path(SegmentFileKind::Log);
        tracing::warn!(path = %path.display(), "the age of a segment is not known; its retention counts anew");
        times.floor.fetch_max(segment.last_append_ms(), order);
        log.known_times.saved.forget();
        log.compaction.forget_ages();
    }
    times.is_unchecked.store(false, Ordering::Release);
    Ok(())
}

/// The offset up to which `retention::segments_from` gives reliable ages from now on. A later segment may have lost the file
/// with its time, and look too old until [`check_ages_in`] has covered it. Opens no file.
#[must_use]
pub fn ages_checked_until(log: &Log, from: Offset) -> Offset {
    let list = log.segments.list();
    let checked = &log.known_times.checked;
    let rest = checked.skip(&list, |segment| !segment.may_lack_floor());
    let mut later = rest.iter().filter(|segment| segment.end() > from);
    let unchecked = later.find(|segment| segment.may_lack_floor());
    unchecked.map_or(Offset::MAX, |segment| segment.base)
}

/// Makes the ages of the segments with these offsets reliable. May wait for the disk.
///
/// # Errors
/// A segment cannot be read at the moment.
pub fn check_ages_in(
    log: &Log,
    offsets: Range<Offset>,
    now: Timestamp,
) -> Result<(), StorageError> {
    dated_segments(log, now)
        .iter()
        .filter(|segment| segment.end() > offsets.start && segment.base < offsets.end)
        .try_for_each(|segment| check_floor(log, segment))
}

fn has_untimed_batch(log: &Log, segment: &Arc<Segment>) -> Result<bool, ReadError> {
    let map = log.map_of(segment)?;
    let mut batches = Walk::new(segment, &map, 0, segment.log_bytes());
    while let Some(place) = batches.next()? {
        if is_untimed(&place.header) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Writes the files that unsealed segments lack, before a checkpoint or a seal lets a start skip their batches.
pub(crate) fn save_new_times(log: &Log, sync: &mut SyncState) -> Result<(), StorageError> {
    let list = log.segments.list();
    let mut unsealed = list.iter().rev().take_while(|segment| !segment.is_sealed());
    unsealed.try_for_each(|segment| save_time(log, sync, segment, false))
}

/// Brings the files of all segments up to date.
pub(crate) fn save_times(log: &Log) -> Result<(), StorageError> {
    let list = log.segments.list();
    for segment in log.known_times.saved.skip(&list, Segment::is_time_saved) {
        if segment.unsaved_time(log.durable_end(), true).is_some() {
            save_time(log, &mut log.lock_sync(), segment, true)?;
        }
    }
    Ok(())
}

/// Nothing fails for lack of space: the next check tries again.
fn save_time(
    log: &Log,
    _sync: &mut SyncState,
    segment: &Segment,
    is_check: bool,
) -> Result<(), StorageError> {
    let unsaved = segment.unsaved_time(log.durable_end(), is_check);
    let Some(time) = unsaved.filter(|_| !segment.is_gone()) else {
        return Ok(());
    };
    log.check_online().map_err(StorageError::Offline)?;
    let path = segment.path(SegmentFileKind::Time);
    let disk = log.shared.disk();
    // A file that is no longer needed would have to follow the segment's end.
    let kept = (time.floor_ms != NO_TIMESTAMP).then_some(time);
    let done = match kept {
        Some(time) => small_file::replace(disk, &path, &time.encode()),
        None => remove_if_there(disk, &path),
    };
    match done {
        Ok(()) => *segment.times.saved.lock() = kept,
        Err(error) if error.is_transient() => {
            tracing::debug!(%error, "cannot save the time of a segment");
        }
        Err(error) => return Err(log.failed(error)),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_that_stores_the_age_of_a_segment_encodes_to_the_expected_bytes() {
        let saved = SavedTime {
            end: Offset::new(7),
            floor_ms: 0x0102,
        };
        let payload = [7, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0];
        let bytes = small_file::wrap(*b"HWtm", 1, &payload);
        assert_eq!(saved.encode(), bytes);
        assert_eq!(SavedTime::decode(&bytes), Ok(saved));
    }
}
