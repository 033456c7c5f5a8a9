//! Retention and compaction as a user sees them: which records can be read, and when.
//!
//! The model knows records, their times and the settings, and nothing of segments. After every check of the broker:
//!
//! - T1 the log start passes an offset only if its record has expired by its timestamp and by its arrival, or if
//!   `retention.bytes` are left after it. That holds also if compaction has removed the record
//! - T2 compaction removes only records that are older than `min.compaction.lag.ms` and replaced, or tombstones after
//!   `delete.retention.ms` whose values are gone; never the last record
//! - T3 a log whose records have all expired is empty, and an expired record waits only for those that were appended up to
//!   `retention.ms` after it. A move to a new replica makes no record younger
//! - T4 a log takes little more than twice `retention.bytes`
//! - T5 with `max.compaction.lag.ms`, replaced records and tombstones go in bounded time, whether or not more are written

use std::collections::BTreeSet;

use super::*;
use crate::compaction;
use crate::compaction::cleaned;
use crate::compaction::reclaim;
use crate::log::retention;
use crate::{Compaction, CompactionInput, CompactionOptions, CompactionStep};

/// Time between two checks.
pub(super) const TICK: i64 = 10;
/// What deadlines allow for the checks between cause and effect.
const SLACK: i64 = 3 * TICK;
/// What T4 allows for the least space that is worth a copy, and for the distance of index entries.
const SLACK_BYTES: u64 = 6000;
/// The timestamp of a record that has none.
pub(super) const NONE: i64 = -1;

/// A record as it was written. Its place in the list is its offset.
#[derive(Debug, Clone, Copy)]
struct Record {
    key: u8,
    is_tombstone: bool,
    timestamp: i64,
    appended: i64,
    /// Retention may not count from an earlier time.
    time: i64,
    /// The timestamps of its batch were too old to stand for its arrival.
    is_late: bool,
}

impl Record {
    /// Its time, unless that is in the future of its append.
    fn written(&self) -> i64 {
        self.time.min(self.appended)
    }

    /// Retention may not count from a later time.
    fn latest(&self) -> i64 {
        if self.timestamp < 0 || self.is_late {
            self.appended
        } else {
            self.timestamp
        }
    }
}

/// What a consumer gets.
#[derive(Debug)]
struct View {
    start: usize,
    batches: Vec<(BatchHeader, Vec<u8>)>,
    offsets: BTreeSet<usize>,
}

/// A log, the work of its broker, and what its users expect.
pub(super) struct World {
    pub(super) harness: Harness,
    pub(super) now: i64,
    settings: LogOptions,
    records: Vec<Record>,
    /// The last change of the settings, start or copy. Deadlines count from here at the earliest.
    changed: i64,
    /// The last time at which the broker could not know when records were appended.
    forgotten: i64,
    /// Nothing was appended since the last check.
    is_checked: bool,
    /// Nothing was appended since the last start.
    has_restarted: bool,
    context: String,
}

/// Settings that remove nothing.
pub(super) fn keep_all() -> LogOptions {
    LogOptions {
        segment_bytes: 1 << 20,
        retention_ms: None,
        ..options()
    }
}

fn fresh_log(settings: &LogOptions) -> Harness {
    let harness = Harness::with_newest_format();
    harness.log().set_options(settings.clone());
    harness
}

fn index(offset: Offset) -> usize {
    usize::try_from(offset.get()).unwrap()
}

impl World {
    pub(super) fn new(settings: LogOptions) -> Self {
        Self {
            harness: fresh_log(&settings),
            now: 1_000_000,
            settings,
            records: Vec::new(),
            changed: 0,
            forgotten: 0,
            is_checked: true,
            has_restarted: false,
            context: String::new(),
        }
    }

    pub(super) fn log(&self) -> &Arc<Log> {
        self.harness.log()
    }

    fn clock(&self) -> Timestamp {
        ms(self.now)
    }

    /// The offsets of the records that can be read.
    pub(super) fn readable(&self) -> Vec<usize> {
        self.view().offsets.into_iter().collect()
    }

    /// Appends a batch. Each record is its key, whether it has a value, and its timestamp.
    pub(super) fn append(&mut self, records: &[(u8, bool, i64)]) {
        let mut builder = BatchBuilder::new(Compression::None, None);
        let newest = records.iter().map(|record| record.2).max().unwrap();
        let allowed_ms = self.settings.retention_ms.map_or(60_000, |ms| ms / 100);
        let is_late = self.now - newest > allowed_ms;
        if std::mem::take(&mut self.has_restarted) && !is_late {
            // These timestamps stand for the arrivals that a crash has made unknown, too.
            for record in self.records.iter_mut().filter(|record| record.is_late) {
                record.time = record.time.min(newest.max(record.timestamp));
            }
        }
        for &(key, has_value, timestamp) in records {
            let value = [key; 100];
            let value = has_value.then_some(&value[..]);
            builder.push(ms(timestamp), Some(&[key]), value, &[]);
            let time = match timestamp {
                _ if is_late => self.now,
                0.. => timestamp,
                _ if records[0].2 < 0 => self.now,
                // The header of the batch does not show this record.
                _ => newest.min(self.now),
            };
            self.records.push(Record {
                key,
                is_tombstone: !has_value,
                timestamp,
                appended: self.now,
                time,
                is_late,
            });
        }
        let (log, epoch) = (self.log(), LeaderEpoch::new(1));
        log.append(&builder.build(), epoch, self.clock()).unwrap();
        log.sync().unwrap();
        self.is_checked = false;
    }

    pub(super) fn configure(&mut self, settings: LogOptions) {
        self.log().set_options(settings.clone());
        self.settings = settings;
        self.changed = self.now;
    }

    /// The process is killed; with dice, the disk loses power as well.
    pub(super) fn restart(&mut self, dice: Option<&mut Dice>) {
        match dice {
            Some(dice) => self.harness.crash(dice),
            None => self.harness.kill(),
        }
        self.harness.open().unwrap();
        self.configure(self.settings.clone());
        self.has_restarted = true;
        // New records may join a deleted segment that has come back, and whose time was not saved any more.
        let log = self.log();
        let has_come_back = log.log_start() == log.end() && log.size_bytes() > 0;
        if !self.is_checked || has_come_back {
            self.forgotten = i64::MAX;
        }
    }

    /// A new replica is filled from the log, and takes its place. A leader of release 0.4 tells no floors.
    pub(super) fn move_to_new_replica(&mut self, tells_floors: bool) {
        let (view, start) = (self.view(), self.log().log_start());
        let copy = fresh_log(&self.settings);
        let first = view.batches.first();
        let base = first.map_or(start, |(header, _)| header.base_offset);
        copy.log().restart_at(base).unwrap();
        for (header, bytes) in &view.batches {
            let from = header.base_offset.max(start);
            let slice = self.log().read(from, header.next_offset(), 1).unwrap();
            let floor = slice.floor.filter(|_| tells_floors);
            copy.log().append_copy(bytes, floor, self.clock()).unwrap();
            if floor.is_none() && header.record_count == 0 {
                self.forgotten = self.forgotten.max(self.now);
            }
            self.on_copied(header, &view);
        }
        copy.log().flush().unwrap();
        copy.log().trim_prefix(start).unwrap();
        self.harness = copy;
        self.changed = self.now;
        self.is_checked = false;
    }

    /// A new replica knows only the timestamps that are left: the others count as those of their batch, or of the next record.
    fn on_copied(&mut self, header: &BatchHeader, view: &View) {
        let offsets = index(header.base_offset)..index(header.next_offset());
        let known = match header.newest_timestamp() {
            Some(newest) if newest.millis() < 0 => return,
            Some(newest) => newest.millis(),
            None => {
                let next = view.offsets.range(offsets.end..).next().unwrap();
                let mut headers = view.batches.iter().map(|(header, _)| header);
                let next = headers.find(|header| index(header.next_offset()) > *next);
                let newest = next.unwrap().max_timestamp.millis();
                if newest < 0 { self.now } else { newest }
            }
        };
        for offset in offsets {
            let record = &mut self.records[offset];
            if record.timestamp < 0 || !view.offsets.contains(&offset) {
                record.time = record.time.min(known);
            }
        }
    }

    /// Time passes, with a check after each tick.
    pub(super) fn wait(&mut self, millis: i64) {
        for _ in 0..millis / TICK {
            self.now += TICK;
            self.check();
        }
    }

    /// What the broker does periodically, checked step by step.
    fn check(&mut self) {
        let before = self.view();
        let (log, now) = (Arc::clone(self.log()), self.clock());
        let engine = Arc::clone(self.harness.engine());
        let end = log.flush().unwrap();
        retention::apply(&log, ExpiryTime::exact(now), end).unwrap();
        finish(reclaim::begin(&log, now).unwrap(), now);
        compaction::roll_if_due(&log, now).unwrap();
        engine.run_pending();
        cleaned::settle(&log, cleaned::clean_end(&log));
        if compaction::dirt(&log, ExpiryTime::exact(now), end).is_some_and(|dirt| dirt.is_due) {
            let input = CompactionInput {
                now: ExpiryTime::exact(now),
                stable_end: end,
                high_watermark: end,
                memory_bytes: 1 << 20,
            };
            finish(compaction::begin(&log, &input).unwrap(), now);
        }
        self.is_checked = true;
        self.forgotten = self.forgotten.min(self.now);
        let after = self.view();
        self.check_start(&before, &after);
        self.check_removed(&before, &after);
        self.check_expiry(&after);
        self.check_deadlines(&after);
    }

    fn view(&self) -> View {
        let log = self.log();
        assert_eq!(index(log.end()), self.records.len(), "{}", self.context);
        let mut view = View {
            start: index(log.log_start()),
            batches: read_batches(log, 1 << 20, &self.context),
            offsets: BTreeSet::new(),
        };
        for record in view.batches.iter().flat_map(|(_, bytes)| records_of(bytes)) {
            let written = &self.records[index(record.offset)];
            assert_eq!(record.key.as_deref(), Some(&[written.key][..]));
            assert_eq!(record.value.is_none(), written.is_tombstone);
            assert_eq!(record.timestamp.millis(), written.timestamp);
            view.offsets.insert(index(record.offset));
        }
        view.offsets = view.offsets.split_off(&view.start);
        view
    }

    fn require(&self, holds: bool, rule: &str, offset: usize) {
        let (context, now, settings) = (&self.context, self.now, &self.settings);
        let record = self.records.get(offset);
        assert!(
            holds,
            "{rule}, {context} at {now}: offset {offset} is {record:?}; {settings:?}"
        );
    }

    /// T1
    fn check_start(&self, before: &View, after: &View) {
        for offset in before.start..after.start {
            let record = &self.records[offset];
            let time = if before.offsets.contains(&offset) {
                record.time
            } else {
                record.written()
            };
            let later = before.batches.iter();
            let later = later.filter(|(header, _)| index(header.base_offset) > offset);
            let left: u64 = later.map(|(header, _)| u64::from(header.batch_bytes)).sum();
            let settings = &self.settings;
            let may_go = settings.retention_ms.is_some_and(|ms| self.now - time > ms)
                || settings.retention_bytes.is_some_and(|bytes| left >= bytes);
            self.require(may_go, "T1", offset);
        }
    }

    /// The first record that replaces the one at an offset.
    fn successor(&self, offset: usize) -> Option<&Record> {
        let key = self.records[offset].key;
        let mut later = self.records[offset + 1..].iter();
        later.find(|record| record.key == key)
    }

    /// T2
    fn check_removed(&self, before: &View, after: &View) {
        let removed = before.offsets.difference(&after.offsets).copied();
        for offset in removed.filter(|offset| *offset >= after.start) {
            let record = &self.records[offset];
            let mut older = after.offsets.range(..offset);
            let has_value = older.any(|older| self.records[*older].key == record.key);
            let may_go = self.settings.compaction.is_some_and(|settings| {
                let has_expired = record.is_tombstone
                    && self.now - record.appended >= settings.tombstone_retention_ms
                    && offset + 1 < self.records.len();
                self.now - record.written() >= settings.lag_min_ms
                    && (self.successor(offset).is_some() || has_expired)
            });
            self.require(may_go && !has_value, "T2", offset);
        }
    }

    /// T3 and T4
    fn check_expiry(&self, view: &View) {
        if let Some(bytes) = self.settings.retention_bytes {
            let fits = self.log().size_bytes() <= 2 * bytes + SLACK_BYTES;
            self.require(fits, "T4", view.start);
        }
        let (Some(retention_ms), Some(&first)) = (self.settings.retention_ms, view.offsets.first())
        else {
            return;
        };
        let newest_until = |until: i64| {
            let records = self.records.iter().filter(|one| one.appended <= until);
            records.map(Record::latest).fold(self.forgotten, i64::max)
        };
        let is_kept = |time: i64| self.now - time <= retention_ms;
        self.require(is_kept(newest_until(self.now)), "T3, all", first);
        let until = self.records[first].appended.max(self.changed) + retention_ms + SLACK;
        self.require(is_kept(newest_until(until).max(until)), "T3", first);
    }

    /// T5
    fn check_deadlines(&self, view: &View) {
        let compaction = self.settings.compaction;
        let Some((settings, lag_max_ms)) = compaction.and_then(|c| Some((c, c.lag_max_ms?))) else {
            return;
        };
        let compacted = |record: &Record| {
            record.appended.max(self.changed) + lag_max_ms + settings.lag_min_ms + SLACK
        };
        for &offset in &view.offsets {
            let is_in_time = |newer: &Record| self.now <= compacted(newer);
            self.require(self.successor(offset).is_none_or(is_in_time), "T5", offset);
            if let Some(next) = self.records.get(offset + 1)
                && self.records[offset].is_tombstone
            {
                let wait_ms = 2 * settings.tombstone_retention_ms + lag_max_ms + SLACK;
                let is_in_time = self.now <= compacted(next) + wait_ms;
                self.require(is_in_time, "T5, tombstone", offset);
            }
        }
    }
}

/// Makes all steps of a pass.
pub(super) fn finish(pass: Option<Compaction>, now: Timestamp) {
    if let Some(mut pass) = pass {
        while let CompactionStep::Working(_) = pass.step(1 << 20, now).unwrap() {}
    }
}

fn pick<T: Copy>(dice: &mut Dice, choices: &[T]) -> T {
    choices[dice.below(choices.len() as u64) as usize]
}

fn any_settings(dice: &mut Dice) -> LogOptions {
    let (deletes, compacts) = pick(dice, &[(true, false), (false, true), (true, true)]);
    let compaction = CompactionOptions {
        lag_min_ms: pick(dice, &[0, 0, 40]),
        lag_max_ms: pick(dice, &[None, Some(10), Some(50)]),
        dirty_millionths_min: pick(dice, &[0, 500_000, 1_000_000]),
        tombstone_retention_ms: pick(dice, &[0, 60]),
    };
    let retention_ms = pick(dice, &[None, Some(30), Some(100), Some(250)]);
    let retention_bytes = pick(dice, &[None, None, None, None, Some(0), Some(2000)]);
    LogOptions {
        segment_bytes: pick(dice, &[4096, 1 << 20]),
        segment_ms: pick(dice, &[20, 1 << 40, 1 << 40]),
        retention_ms: retention_ms.filter(|_| deletes),
        retention_bytes: retention_bytes.filter(|_| deletes),
        compaction: compacts.then_some(compaction),
        ..options()
    }
}

/// Producers whose clocks are right or wrong, or who have none.
fn any_timestamp(dice: &mut Dice, now: i64, kinds: &[u64]) -> i64 {
    let distance = dice.below(150) as i64;
    match pick(dice, kinds) {
        0 => NONE,
        1 => -2 - distance,
        2 => now - distance,
        3 => distance,
        4 => now + distance,
        5 => now + (1 << 40),
        _ => now,
    }
}

fn run(seed: u64) {
    let dice = &mut Dice::new(seed);
    let mut world = World::new(any_settings(dice));
    let kinds = [(); 3].map(|()| dice.below(9));
    let keys = pick(dice, &[2, 8, 200]);
    for step in 0..60 {
        world.context = format!("seed {seed}, step {step}");
        match dice.below(40) {
            0 => world.configure(any_settings(dice)),
            1 => world.restart(None),
            2 => world.restart(Some(&mut *dice)),
            3 => world.move_to_new_replica(true),
            4 | 5 => assert_eq!(index(world.log().flush().unwrap()), world.records.len()),
            6 | 7 => world.wait(dice.below(400) as i64),
            8..=22 => world.wait(TICK),
            _ => {
                for _ in 0..pick(dice, &[1, 1, 1, 2, 12]) {
                    let records = (0..=dice.below(4)).map(|_| {
                        let timestamp = any_timestamp(dice, world.now, &kinds);
                        (dice.below(keys) as u8, !dice.one_in(4), timestamp)
                    });
                    let records: Vec<_> = records.collect();
                    world.append(&records);
                }
            }
        }
    }
    world.wait(500);
}

/// `HIGHWATER_TEST_SEEDS` sets the number of runs.
#[test]
#[ignore = "second tier"]
fn records_stay_readable_as_long_as_retention_and_compaction_settings_require() {
    let seeds = std::env::var("HIGHWATER_TEST_SEEDS");
    (0..seeds.map_or(200, |seeds| seeds.parse().unwrap())).for_each(run);
}
