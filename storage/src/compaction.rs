//! Key compaction: of each key, the newest record stays.
//!
//! A pass over a log ([`Compaction`]) has three phases. First it reads the part of the log that no pass has compacted yet,
//! and notes the newest offset of each key (`key_map`). Then it finds the batches by which retries are recognized
//! (`known_batches`). Last it copies all finished segments from the start of the log without the records that a newer one
//! replaces (`fate`), and puts each copy in place of its sources (`swap`).
//!
//! ```text
//! log start              clean end           end of the pass    log end
//!     │ compacted before     │ keys are noted here │ active         │
//!     ├──────────────────────┴─────────────────────┼────────────────┤
//!     │ records are removed here                   │ stays as it is │
//! ```
//!
//! Offsets have no gaps: a batch keeps its first and last offset, whatever it loses, and an empty batch, a *filler*,
//! covers the offsets of batches that are gone. The last record of a pass stays, so that no reader waits at the end of the
//! log for a record that is not there.
//!
//! Every replica compacts its own log. `cleaned` explains why no deleted key comes back, and when a follower may continue its
//! log. `outcomes` has the rules for transactions.
//!
//! Every pass reads the whole log, and ends early when its memory for keys is full. So beyond that memory, ten times the new keys
//! mean ten times the passes over ten times the bytes.
//!
//! Nothing here waits or has a pace: the caller makes the steps.

use crate::log::aborted_index;
use crate::log::known_damage;
use crate::log::retention;
use crate::log::sealed_sum::SealedFold;
use crate::segment::times;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, Timestamp};

use crate::data_dir::identity::COMPACTION_FORMAT;
use crate::engine::options::CompactionOptions;
use crate::error::StorageError;
use crate::log::Log;
use crate::log::read::segment_of;
use crate::mutant::{Mutant, mutate};
use crate::producer::snapshot as producer_snapshot;
use crate::segment::Segment;

mod batch_reader;
pub mod cleaned;
mod copy;
mod fate;
mod key_map;
mod known_batches;
mod new_segment;
mod outcomes;
mod range;
pub mod reclaim;
mod swap;

pub(crate) use cleaned::Cleaned;
pub use range::Dirt;
use range::Tally;
use reclaim::Remnants;

use batch_reader::{BatchReader, ReadBatch, Trouble};
use copy::Copying;
use fate::{Counts, Rules};
use key_map::{ENTRY_BYTES, GROUP_KEYS, KeyMap};
use known_batches::KnownBatches;
use outcomes::Outcomes;
use range::SegmentInfo;
use swap::Source;

/// The parameters of a pass.
#[derive(Debug, Clone, Copy)]
pub struct CompactionInput {
    /// The time now.
    pub now: ExpiryTime,
    /// Everything before this offset is committed and belongs to no open transaction.
    pub stable_end: Offset,
    /// Everything before this offset is committed, also the markers of the transactions before `stable_end`.
    pub high_watermark: Offset,
    /// Memory for the keys, in bytes.
    pub memory_bytes: usize,
}

/// The result of one step of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompactionStep {
    /// There is more to do. The report has what was done so far.
    Working(CompactionReport),
    /// The pass is complete.
    Done(CompactionReport),
    /// The log was truncated, restarted or taken offline: there is no result.
    Gone,
}

/// What a pass did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionReport {
    /// The new clean end.
    pub clean_end: Offset,
    /// Records that were removed.
    pub records_removed: u64,
    /// Records without a key. Compaction keeps them.
    pub records_without_key: u64,
    /// Batches whose records cannot be read, or are too many. Compaction keeps them, and all tombstones behind them.
    pub unreadable_batches: u64,
    /// Bytes that were read.
    pub read_bytes: u64,
    /// Bytes that were written.
    pub written_bytes: u64,
    /// The used part of the memory for keys, in percent. With 100 the pass ended early, because it was full.
    pub map_used_percent: u8,
}

/// A pass in progress.
#[derive(Debug)]
pub struct Compaction {
    log: Arc<Log>,
    tombstone_retention_ms: i64,
    /// The log's count of truncations and restarts when the pass began.
    truncations: u64,
    /// The tombstones before this offset had expired when the pass began.
    tombstones_end: Offset,
    /// The markers of all transactions with records before the end of the pass are before this offset.
    markers_known_to: Offset,
    rules: Rules,
    phase: Phase,
    report: CompactionReport,
}

#[derive(Debug)]
enum Phase {
    /// Notes the keys of the batches from an offset on.
    Noting(Offset, Option<Box<BatchReader>>),
    /// Finds the batches by which retries are recognized.
    Finding(Box<KnownBatches>),
    /// Copies the segments from an offset on.
    Copying(Offset, Option<Box<Copying>>),
}

/// Why a step ends early.
enum Stop {
    Gone,
    Failed(StorageError),
}

impl From<StorageError> for Stop {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}

/// What a log remembers about its compaction.
pub(crate) struct CompactionState {
    /// How far the log was compacted. Changed under the lock `sync`; held only for a moment.
    pub(crate) cleaned: Mutex<Cleaned>,
    /// The segments that may be compacted.
    tally: SealedFold<Tally>,
    remnants: Remnants,
}

impl CompactionState {
    pub(crate) fn new(cleaned: Cleaned) -> Self {
        Self {
            cleaned: Mutex::new(cleaned),
            tally: SealedFold::default(),
            remnants: Remnants::default(),
        }
    }

    /// Must be called after the time of a sealed segment has changed.
    pub(crate) fn forget_ages(&self) {
        self.tally.forget();
    }
}

/// How much the log would gain from compaction; `None` if it is not compacted or offline. Reads no file.
#[must_use]
pub fn dirt(log: &Log, now: ExpiryTime, stable_end: Offset) -> Option<Dirt> {
    let options = log.options().compaction?;
    log.check_online().ok()?;
    let (list, clean_end) = (
        times::dated_segments(log, now.stamp()),
        cleaned::clean_end(log),
    );
    let (eligible, _) = eligible(log, &list, &options, now, stable_end, clean_end);
    let since = dirty_since_ms(&list, clean_end);
    log.compaction.cleaned.lock().date_settled(now.stamp());
    let mut dirt = eligible.dirt(&options, now.stamp(), since);
    dirt.is_due |= has_only_tombstones_to_remove(log, eligible.end, &options, now);
    Some(dirt)
}

/// Before this time, [`dirt`] and [`roll_if_due`] find no more than at `now` unless the log, its options or
/// `stable_end` change.
#[must_use]
pub fn deadline(log: &Log, now: ExpiryTime, stable_end: Offset) -> Timestamp {
    let never = Timestamp::from_millis(i64::MAX);
    let Some(options) = log.options().compaction else {
        return never;
    };
    let (list, clean_end) = (
        times::dated_segments(log, now.stamp()),
        cleaned::clean_end(log),
    );
    let (_, next) = eligible(log, &list, &options, now, stable_end, clean_end);
    let active_since = list.last().and_then(|last| last.first_append());
    let last_change = log.compaction.cleaned.lock().last_change();
    let waits = [
        next.map(|next| (next.written_ms, options.lag_min_ms)),
        dirty_since_ms(&list, clean_end).zip(options.lag_max_ms),
        active_since.map(Timestamp::millis).zip(options.lag_max_ms),
        last_change.map(|at| (at.millis(), options.tombstone_retention_ms)),
    ];
    let deadlines = waits
        .into_iter()
        .flatten()
        .filter(|&(since, wait)| now.age_ms(Timestamp::from_millis(since)) < Some(wait))
        .map(|(since, wait)| since.saturating_add(wait));
    deadlines.min().map_or(never, Timestamp::from_millis)
}

/// The part of `bytes_max` that the keys of the next pass can use: enough for a different key in each new record.
#[must_use]
pub fn memory_bytes(log: &Log, bytes_max: usize) -> usize {
    let keys = log.end().records_since(cleaned::clean_end(log));
    KeyMap::entries_for(keys, bytes_max) * ENTRY_BYTES
}

/// The [dated](crate::segment::times::dated_segments) segments that may be compacted, and the first one that may not.
fn eligible(
    log: &Log,
    list: &Arc<Vec<Arc<Segment>>>,
    options: &CompactionOptions,
    now: ExpiryTime,
    stable_end: Offset,
    clean_end: Offset,
) -> (Tally, Option<SegmentInfo>) {
    let add = |tally: Tally, segment: &Segment| {
        let info = SegmentInfo::of(segment);
        let may_go = info.may_go(options, now, stable_end);
        may_go.then(|| tally.with(&info, clean_end))
    };
    let holds = |tally: Tally| tally.holds(options, now, stable_end, clean_end);
    let (mut tally, rest) = log.compaction.tally.fold(list, holds, add);
    for segment in rest {
        let Some(more) = add(tally, segment) else {
            return (tally, Some(SegmentInfo::of(segment)));
        };
        tally = more;
    }
    (tally, None)
}

/// Whether tombstones have expired in a log without new records, which no other pass would remove.
fn has_only_tombstones_to_remove(
    log: &Log,
    eligible_end: Offset,
    options: &CompactionOptions,
    now: ExpiryTime,
) -> bool {
    if eligible_end > cleaned::clean_end(log) {
        return false;
    }
    let range = log.log_start()..eligible_end;
    let cleaned = log.compaction.cleaned.lock();
    mutate!(
        cleaned.has_expired_tombstones(range, now, options.tombstone_retention_ms),
        TombstonesAwaitRecords => false
    )
}

/// Finishes the active segment if its first record has been there for `max.compaction.lag.ms`, so that the next pass
/// can compact it.
///
/// # Errors
/// The log is offline; the disk is full or failing.
pub fn roll_if_due(log: &Log, now: Timestamp) -> Result<(), StorageError> {
    let options = log.options().compaction;
    let Some(lag_max_ms) = options.and_then(|options| options.lag_max_ms) else {
        return Ok(());
    };
    retention::roll_if_older(log, Segment::first_append, lag_max_ms, now)
}

/// Begins a pass; `None` if there is nothing to compact. One pass at a time may work on a log.
///
/// # Errors
/// The log is offline; the disk is full or failing.
pub fn begin(log: &Log, input: &CompactionInput) -> Result<Option<Compaction>, StorageError> {
    let (Some(owner), Some(options)) = (log.me.upgrade(), log.options().compaction) else {
        return Ok(None);
    };
    log.check_online().map_err(StorageError::Offline)?;
    if log.shared.format() < COMPACTION_FORMAT {
        return Ok(None);
    }
    let truncations = log.offsets.truncations();
    let list = times::dated_segments(log, input.now.stamp());
    let (eligible, _) = eligible(
        log,
        &list,
        &options,
        input.now,
        input.stable_end,
        cleaned::clean_end(log),
    );
    let end = eligible.end;
    if end == Offset::ZERO {
        return Ok(None);
    }
    let retention_ms = options.tombstone_retention_ms;
    log.compaction
        .cleaned
        .lock()
        .date_settled(input.now.stamp());
    // A removed tombstone is gone for good. What justifies that becomes durable before anything is removed.
    let tombstones_end = log
        .compaction
        .cleaned
        .lock()
        .tombstones_end(input.now, retention_ms);
    let from = cleaned::clean_end(log);
    if from >= end && !has_only_tombstones_to_remove(log, end, &options, input.now) {
        return Ok(None);
    }
    let keys = end.records_since(from);
    let (markers_end, markers_known_to) = if log.transactions.is_used() {
        (markers_end(log)?, input.high_watermark)
    } else {
        (Offset::ZERO, Offset::ZERO)
    };
    let horizons_end = log.compaction.cleaned.lock().settled_at();
    Ok(Some(Compaction {
        log: owner,
        tombstone_retention_ms: retention_ms,
        truncations,
        tombstones_end,
        markers_known_to,
        rules: Rules {
            is_reclaim: false,
            keys: KeyMap::new(from, keys, input.memory_bytes),
            end,
            last_record: Offset::new(end.get() - 1),
            tombstones_end,
            known_batches: HashSet::new(),
            outcomes: Outcomes::new(input.now, retention_ms, (markers_end, horizons_end)),
            counts: Counts::default(),
            unfolded_bytes: 0,
        },
        phase: Phase::Noting(from, None),
        report: CompactionReport::default(),
    }))
}

/// Markers from here on must stay, although their transactions have no batches: another replica may lack them, or a
/// producer snapshot may be older, from which a start would rebuild the state.
fn markers_end(log: &Log) -> Result<Offset, StorageError> {
    let saved = producer_snapshot::list(log.shared.disk(), &log.dir)?;
    let oldest = saved.first().copied().unwrap_or(Offset::MAX);
    Ok(cleaned::settled_end(log).min(oldest))
}

impl Compaction {
    /// Reads, decompresses and writes about `bytes_max` bytes. Blocks while the disk works. `now` is the time; that of the last step is
    /// when the pass was completed.
    ///
    /// # Errors
    /// The disk is full or failing, or the machine lacks some resource. The log has what was compacted so far; the pass
    /// is over.
    pub fn step(&mut self, bytes_max: u64, now: Timestamp) -> Result<CompactionStep, StorageError> {
        match self.work(bytes_max, now) {
            Ok(true) => Ok(CompactionStep::Done(self.report)),
            Ok(false) => Ok(CompactionStep::Working(self.report)),
            Err(Stop::Gone) => Ok(CompactionStep::Gone),
            Err(Stop::Failed(error)) => Err(error),
        }
    }

    /// The log that is being compacted.
    #[must_use]
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// Returns whether the pass is complete.
    fn work(&mut self, bytes_max: u64, now: Timestamp) -> Result<bool, Stop> {
        let is_same = self.log.offsets.truncations() == self.truncations;
        if self.log.check_online().is_err() || !is_same {
            return Err(Stop::Gone);
        }
        match &mut self.phase {
            Phase::Noting(..) => {
                if self.note_keys(bytes_max)? {
                    let found = KnownBatches::begin(&self.log, self.rules.end);
                    match found.map_err(|error| self.log.cannot_read(error))? {
                        Some(known) => self.phase = Phase::Finding(Box::new(known)),
                        None => self.begin_copying(HashSet::new(), now)?,
                    }
                }
                Ok(false)
            }
            Phase::Finding(known) => {
                let is_complete = known.read(&self.log, self.rules.end, bytes_max);
                self.report.read_bytes += known.take_bytes();
                if is_complete.map_err(|error| self.log.cannot_read(error))? {
                    let batches = known.offsets();
                    self.begin_copying(batches, now)?;
                }
                Ok(false)
            }
            Phase::Copying(..) => {
                if !self.copy(bytes_max)? {
                    return Ok(false);
                }
                if !self.rules.is_reclaim {
                    self.complete(now)?;
                }
                Ok(true)
            }
        }
    }

    /// `known_batches` are the batches by which retries are recognized.
    fn begin_copying(
        &mut self,
        known_batches: HashSet<Offset>,
        now: Timestamp,
    ) -> Result<(), Stop> {
        self.rules.known_batches = known_batches;
        // Without its marker, a record below the evidence end could still be aborted.
        let end = self.rules.end.max(self.markers_known_to);
        self.note(now, |cleaned| cleaned.rely_on(end))?;
        self.phase = Phase::Copying(Offset::ZERO, None);
        Ok(())
    }

    /// Damage ends the pass, and takes the log offline if there is another copy.
    fn stop(&self, Source { segment, seal }: &Source, trouble: Trouble) -> Stop {
        match trouble {
            Trouble::Io(error) => Stop::Failed(StorageError::Io(error)),
            Trouble::Damaged(damage) => {
                match known_damage::on_damaged_segment(&self.log, segment, seal, damage) {
                    Some(error) => Stop::Failed(error),
                    None => Stop::Gone,
                }
            }
        }
    }

    /// Finds out which transactions of a segment were aborted. Their markers may be in later segments.
    fn begin_segment(&mut self, segment: &Segment) -> Result<(), Stop> {
        let aborted = aborted_index::aborted_transactions(&self.log, segment.base..segment.end());
        let aborted = aborted.map_err(|error| self.log.cannot_read(error))?;
        self.rules.outcomes.begin_segment(aborted);
        Ok(())
    }

    /// Opens the sealed segment that contains an offset, at its batch; `None` if it was replaced since.
    fn open_at(&self, at: Offset) -> Result<Option<BatchReader>, Stop> {
        let list = self.log.segments.list();
        let Some(source) = segment_of(&list, at).and_then(Source::of) else {
            return Err(Stop::Gone);
        };
        let segment = &source.segment;
        let open = || -> Result<BatchReader, StorageError> {
            let cannot_read = |error| self.log.cannot_read(error);
            let map = self.log.map_of(segment).map_err(cannot_read)?;
            let found = self.log.find_batch(segment, &map, at, segment.log_bytes());
            let found = found.map_err(cannot_read)?;
            let start = found.map_or((0, segment.base), |batch| {
                (batch.position, batch.header.base_offset)
            });
            Ok(BatchReader::open(&self.log.shared, &source, start)?)
        };
        match open() {
            Ok(reader) => Ok(Some(reader)),
            Err(_) if segment.is_gone() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Notes the newest offset of each key from the clean end on. Returns whether that is complete.
    fn note_keys(&mut self, bytes_max: u64) -> Result<bool, Stop> {
        let Phase::Noting(mut at, mut reader) =
            std::mem::replace(&mut self.phase, Phase::Noting(Offset::ZERO, None))
        else {
            return Ok(true);
        };
        let mut bytes = 0;
        while bytes < bytes_max {
            at = at.max(self.log.log_start());
            if at >= self.rules.end {
                return Ok(true);
            }
            let Some(open) = &mut reader else {
                reader = self.open_at(at)?.map(Box::new);
                if let Some(open) = &reader {
                    self.begin_segment(&open.source.segment)?;
                }
                continue;
            };
            let next = match open.next() {
                Ok(next) => next.map(|batch| note_batch(&mut self.rules, &batch, at)),
                Err(trouble) => return Err(self.stop(&open.source, trouble)),
            };
            let read = open.take_bytes();
            self.report.read_bytes += read;
            bytes += read + std::mem::take(&mut self.rules.unfolded_bytes);
            match next {
                Some(end) => at = end,
                None => reader = None,
            }
        }
        self.phase = Phase::Noting(at, reader);
        Ok(false)
    }

    /// Records the pass. Until now, readers may have got records that it has removed: the time of the tombstones begins
    /// no earlier.
    fn complete(&mut self, now: Timestamp) -> Result<(), Stop> {
        let counts = self.rules.counts;
        self.report.clean_end = self.rules.end;
        self.report.records_removed = counts.removed;
        self.report.records_without_key = counts.without_key;
        self.report.unreadable_batches = counts.unreadable_batches;
        self.report.map_used_percent = self.rules.keys.used_percent();
        let clean_end = self.rules.end;
        // Those that stay because of an unreadable batch are no reason for another pass.
        let first_tombstone = counts.first_tombstone.unwrap_or(clean_end);
        let first_tombstone = first_tombstone.max(self.tombstones_end).min(clean_end);
        let retention_ms = self.tombstone_retention_ms;
        self.note(now, |cleaned| {
            cleaned.on_pass(clean_end, now, retention_ms);
            cleaned.first_tombstone = first_tombstone;
        })
    }

    /// Changes the file `cleaned`, unless the log was truncated or restarted since the pass began.
    fn note(&self, now: Timestamp, change: impl FnOnce(&mut Cleaned)) -> Result<(), Stop> {
        let _sync = self.log.lock_sync();
        if self.log.offsets.truncations() != self.truncations {
            return Err(Stop::Gone);
        }
        let mut cleaned = self.log.compaction.cleaned.lock().clone();
        change(&mut cleaned);
        // A start takes the passes below the file's settled end for dated.
        cleaned.date_settled(now);
        Ok(cleaned::write_cleaned(&self.log, cleaned)?)
    }
}

impl Drop for Compaction {
    /// Removes an unfinished copy.
    fn drop(&mut self) {
        if let Phase::Copying(_, Some(copying)) = &mut self.phase {
            copying.discard(&self.log);
        }
    }
}

/// When the first segment with records from the clean end on was begun.
fn dirty_since_ms(list: &[Arc<Segment>], clean_end: Offset) -> Option<i64> {
    let dirty = list.get(list.partition_point(|one| one.end() <= clean_end))?;
    Some(SegmentInfo::of(dirty).begun_ms())
}

/// Notes the keys of a batch that begins at or after `at`. Returns where to continue. If the map is full, the pass ends
/// before the batch.
fn note_batch(rules: &mut Rules, batch: &ReadBatch<'_>, at: Offset) -> Offset {
    let header = &batch.header;
    let next = header.next_offset();
    mutate!(LastBatchClean => if next > rules.last_record {
        return next;
    });
    if header.base_offset >= rules.end || !rules.has_keys(header) {
        return next;
    }
    let Some(unpacked) = rules.open(header, batch.bytes) else {
        return next;
    };
    let count = header.record_count as usize;
    let has_capacity = rules.keys.has_capacity(count);
    if !rules.keys.reaches(next) || !(has_capacity || rules.keys.is_empty()) {
        rules.keys.turn_away(count);
        rules.end = header.base_offset;
        return rules.end;
    }
    if !has_capacity {
        rules.keys.grow_for(count);
    }
    let mut group = Vec::with_capacity(GROUP_KEYS);
    let mut records = unpacked.iter().map_while(Result::ok).peekable();
    while records.peek().is_some() {
        group.extend(records.by_ref().take(GROUP_KEYS).filter_map(|record| {
            let key = record.key.filter(|_| record.offset >= at)?;
            Some((rules.keys.place(key), record.offset))
        }));
        rules.keys.load(group.iter().map(|(key, _)| *key));
        for (key, offset) in group.drain(..) {
            rules.keys.put(key, offset);
        }
    }
    next
}
