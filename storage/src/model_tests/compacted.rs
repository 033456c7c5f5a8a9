//! A compacted log, checked record by record.
//!
//! - L1 a record is missing only if a newer one of its key was appended, if it is an expired tombstone, or if its
//!   transaction was aborted
//! - L2 read key by key, the log gives the same map as everything that was ever appended to it, except what was aborted
//! - L3 a deleted key never comes back
//! - L4 offsets have no gaps; leader epochs and the last batches of producers are those from before the pass

use std::collections::BTreeMap;

use super::compacted_transactions::Transactions;
use super::*;
use crate::compaction;
use crate::compaction::cleaned;
use crate::{Compaction, CompactionInput, CompactionOptions, CompactionReport, CompactionStep};

pub(super) const RETENTION_MS: i64 = 5;

/// A batch as it was appended.
#[derive(Debug, Clone, Copy)]
struct Sent {
    base: u64,
    next: u64,
    epoch: u32,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Truth {
    pub(super) start: u64,
    pub(super) end: u64,
    batches: Vec<Sent>,
    /// Key and value by offset; `None`: a tombstone.
    records: BTreeMap<u64, (u64, Option<u64>)>,
    durable: u64,
    pub(super) epoch: u32,
    pub(super) now: i64,
    /// Clean ends of all completed passes, and when.
    passes: Vec<(u64, i64)>,
    settled: u64,
    /// The next sequence number of the producer.
    pub(super) sequence: u32,
    pub(super) transactions: Transactions,
}

impl Truth {
    /// A log without records.
    pub(super) fn beginning_at(offset: u64) -> Self {
        Self {
            start: offset,
            end: offset,
            durable: offset,
            epoch: 1,
            ..Self::default()
        }
    }

    pub(super) fn cut(&mut self, end: u64) {
        self.records.split_off(&end);
        self.transactions.cut(end);
        self.batches.retain(|sent| sent.next <= end);
        self.end = end;
        self.durable = self.durable.min(end);
    }

    fn newest(&self, from: u64) -> BTreeMap<u64, (u64, Option<u64>)> {
        let records = self.records.range(from..);
        records
            .filter(|(offset, _)| self.transactions.outcome(**offset) == Some(true))
            .map(|(offset, (key, value))| (*key, (*offset, *value)))
            .collect()
    }

    /// Tombstones from here on must still be there.
    fn tombstones_end(&self) -> u64 {
        let passes = self.passes.iter();
        let old = passes.filter(|(_, at)| self.now - at >= RETENTION_MS);
        let old = old.map(|(clean_end, _)| *clean_end).max().unwrap_or(0);
        old.min(self.settled)
    }
}

pub(super) struct Keyed {
    pub(super) harness: Harness,
    pub(super) truth: Truth,
    pub(super) pass: Option<Compaction>,
}

/// Every record is due for compaction at once.
pub(super) fn eager(tombstone_retention_ms: i64) -> CompactionOptions {
    CompactionOptions {
        lag_min_ms: 0,
        lag_max_ms: None,
        dirty_millionths_min: 0,
        tombstone_retention_ms,
    }
}

fn keyed_options() -> LogOptions {
    LogOptions {
        segment_bytes: 4096,
        compaction: Some(eager(RETENTION_MS)),
        ..options()
    }
}

/// Every third record is a tombstone.
fn value_at(offset: u64) -> Option<u64> {
    (offset % 3 != 1).then_some(offset)
}

impl Keyed {
    pub(super) fn new() -> Self {
        let harness = Harness::with_newest_format();
        harness.log().set_options(keyed_options());
        Self {
            harness,
            truth: Truth::beginning_at(0),
            pass: None,
        }
    }

    /// The same log on a copy of the disk. It must not be open.
    fn copy(&self) -> Self {
        assert!(self.harness.engine.is_none());
        Self {
            harness: Harness::stopped(self.harness.disk.copy()),
            truth: self.truth.clone(),
            pass: None,
        }
    }

    pub(super) fn log(&self) -> &Arc<Log> {
        self.harness.log()
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch::new(self.truth.epoch)
    }

    pub(super) fn now(&self) -> Timestamp {
        ms(self.truth.now)
    }

    /// Appends batches with these keys, and seals their segment.
    #[track_caller]
    pub(super) fn append_sealed(&mut self, batches: &[Vec<u64>]) {
        self.append(batches).unwrap();
        self.seal().unwrap();
    }

    #[track_caller]
    pub(super) fn trim(&mut self, to: Offset) {
        self.log().trim_prefix(to).unwrap();
        self.truth.start = to.get();
    }

    /// Appends batches with these keys; every third record is a tombstone.
    pub(super) fn append(&mut self, batches: &[Vec<u64>]) -> Result<(), AppendError> {
        for keys in batches {
            let base = self.truth.end;
            let stamp = producer_stamp(7, 0, self.truth.sequence);
            let producer = base.is_multiple_of(2).then_some(stamp);
            let batch = self.batch(producer, keys);
            let (epoch, now) = (self.epoch(), self.now());
            let appended = self.log().append_idempotent(&batch, epoch, now)?;
            if producer.is_some() {
                self.truth.sequence += keys.len() as u32;
            }
            self.on_appended(keys, appended);
        }
        Ok(())
    }

    /// A batch with these keys for the end of the log.
    pub(super) fn batch(&self, producer: Option<ProducerStamp>, keys: &[u64]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None, None);
        builder.set_producer(producer);
        for (key, offset) in keys.iter().zip(self.truth.end..) {
            let bytes = value_at(offset).map(|value| value.to_le_bytes().repeat(12));
            builder.push(self.now(), Some(&key.to_le_bytes()), bytes.as_deref(), &[]);
        }
        builder.build().to_vec()
    }

    /// A batch was appended, with records of these keys or, without keys, with a marker.
    pub(super) fn on_appended(&mut self, keys: &[u64], appended: IdempotentAppend) {
        assert!(!appended.is_duplicate());
        let (base, epoch) = (self.truth.end, self.truth.epoch);
        let next = base + keys.len().max(1) as u64;
        assert_eq!(appended.end_offset().get(), next);
        let records = keys.iter().zip(base..);
        let records = records.map(|(key, offset)| (offset, (*key, value_at(offset))));
        self.truth.records.extend(records);
        self.truth.batches.push(Sent { base, next, epoch });
        self.truth.end = next;
    }

    pub(super) fn flush(&mut self) -> Result<(), StorageError> {
        let flushed = self.log().flush();
        self.note_durable();
        flushed.map(drop)
    }

    pub(super) fn note_durable(&mut self) {
        self.truth.durable = self.truth.durable.max(self.log().durable_end().get());
    }

    /// Finishes the active segment and seals it.
    pub(super) fn seal(&mut self) -> Result<(), StorageError> {
        self.log().roll()?;
        self.harness.engine().run_pending();
        self.note_durable();
        Ok(())
    }

    pub(super) fn begin(&mut self, memory_bytes: usize) -> Result<bool, StorageError> {
        self.pass = None;
        let high_watermark = self.log().durable_end();
        let input = CompactionInput {
            now: ExpiryTime::exact(self.now()),
            stable_end: self.log().last_stable(high_watermark),
            high_watermark,
            memory_bytes,
        };
        self.pass = compaction::begin(self.log(), &input)?;
        Ok(self.pass.is_some())
    }

    /// Makes a step of the present pass. Returns the report if the pass is complete.
    pub(super) fn step(
        &mut self,
        bytes_max: u64,
    ) -> Result<Option<CompactionReport>, StorageError> {
        let Some(pass) = &mut self.pass else {
            return Ok(None);
        };
        // A pass that is interrupted while it completes may have done so.
        let now = self.truth.now;
        self.truth.passes.push((u64::MAX, now));
        let step = pass.step(bytes_max, ms(now))?;
        self.truth.passes.pop();
        match step {
            CompactionStep::Working { .. } => Ok(None),
            CompactionStep::Gone => {
                self.pass = None;
                Ok(None)
            }
            CompactionStep::Done(report) => {
                self.pass = None;
                self.truth.passes.push((report.clean_end.get(), now));
                Ok(Some(report))
            }
        }
    }

    /// A whole pass; `None` if there was nothing to do.
    pub(super) fn compact(&mut self) -> Result<Option<CompactionReport>, StorageError> {
        if !self.begin(1 << 20)? {
            return Ok(None);
        }
        loop {
            if let Some(report) = self.step(1000)? {
                return Ok(Some(report));
            }
        }
    }

    /// All replicas have compacted as far as this one.
    pub(super) fn settle(&mut self) {
        let clean_end = cleaned::clean_end(self.log());
        cleaned::settle(self.log(), clean_end);
        self.truth.settled = self.truth.settled.max(clean_end.get());
    }

    /// The process ends; then the disk loses power, or not.
    pub(super) fn reopen(&mut self, dice: Option<&mut Dice>, context: &str) {
        self.note_durable();
        // A process that ends like this removes no unfinished copy.
        self.harness.disk.lose_power_after(0);
        self.harness.stop();
        self.pass = None;
        let is_kill = dice.is_none();
        match dice {
            Some(dice) => self.harness.disk.crash(dice),
            None => self.harness.disk.restart(),
        }
        let report = self.recover(context);
        // A start would take it for the evidence of a power loss.
        assert!(!(is_kill && report.cut_beyond_one_batch), "{context}");
    }

    pub(super) fn recover(&mut self, context: &str) -> RecoveryReport {
        let report = self.harness.open().expect(context);
        self.harness.log().set_options(keyed_options());
        let end = self.log().end().get();
        assert!(end >= self.truth.durable, "{context}: S1 {report:?}");
        assert!(end <= self.truth.end, "{context}");
        if end < self.truth.end {
            self.truth.cut(end);
            // Sequence numbers go on after the last batch that is left.
            self.truth.sequence = self.harness.next_of(7).1;
        }
        self.note_durable();
        self.check(context);
        report
    }

    /// L1 to L4.
    pub(super) fn check(&self, context: &str) {
        let (log, truth) = (self.log(), &self.truth);
        assert_eq!(log.end().get(), truth.end, "{context}");
        assert_eq!(log.log_start().get(), truth.start, "{context}");
        let mut found = BTreeMap::new();
        let mut producers = Producers::default();
        for (header, bytes) in read_batches(log, 3000, context) {
            self.check_place(&header, context);
            if header.is_control {
                producers.end_transaction(&marker_in(&bytes), header.base_offset, None);
                continue;
            }
            producers.record(&header, None);
            for record in records_of(&bytes) {
                let key = u64::from_le_bytes(record.key.unwrap()[..].try_into().unwrap());
                let number =
                    |value: bytes::Bytes| u64::from_le_bytes(value[..8].try_into().unwrap());
                found.insert(record.offset.get(), (key, record.value.map(number)));
            }
        }
        found = found.split_off(&truth.start);
        let newest = truth.newest(truth.start);
        for (offset, (key, value)) in truth.records.range(truth.start..) {
            let may_go = match truth.transactions.outcome(*offset) {
                None => false,
                Some(false) => true,
                Some(true) => {
                    newest[key].0 > *offset || (value.is_none() && *offset < truth.tombstones_end())
                }
            };
            match found.get(offset) {
                Some(found) => assert_eq!(found, &(*key, *value), "{context}: {offset}"),
                None => assert!(may_go, "{context}: L1 {offset} is missing"),
            }
        }
        self.check_readers(&found, context);
        self.check_open(&producers, context);
        let live = |records: BTreeMap<u64, (u64, Option<u64>)>| {
            let mut map = BTreeMap::new();
            let counts = |offset: &u64| truth.transactions.outcome(*offset) == Some(true);
            for (offset, (key, value)) in records.into_iter().filter(|(at, _)| counts(at)) {
                map.insert(key, value.map(|value| (offset, value)));
            }
            map.retain(|_, value| value.is_some());
            map
        };
        let appended = truth.records.clone().split_off(&truth.start);
        assert_eq!(live(found), live(appended), "{context}: L2, L3");
        self.check_last_batches(&producers, context);
        self.harness.check_indexes(context);
    }

    /// L4: a batch takes the place of whole batches of its epoch.
    fn check_place(&self, header: &BatchHeader, context: &str) {
        let (base, next) = (header.base_offset.get(), header.next_offset().get());
        let batches = self.truth.batches.iter();
        let covered = batches.filter(|sent| sent.next > base && sent.base < next);
        let covered: Vec<_> = covered.collect();
        let (first, last) = (covered.first().unwrap(), covered.last().unwrap());
        assert_eq!((first.base, last.next), (base, next), "{context}: L4");
        let epoch = header.leader_epoch.unwrap().get();
        let has_one_epoch = covered.iter().all(|sent| sent.epoch == epoch);
        assert!(has_one_epoch, "{context}: L4 {header:?} covers {covered:?}");
    }

    /// L4: a replica that is rebuilt from this log recognizes the same retries.
    fn check_last_batches(&self, rebuilt: &Producers, context: &str) {
        let state = self.harness.state();
        let places = |producers: &Producers| -> Vec<_> {
            let known = producers.get(ProducerId::new(7));
            let batches = known.map_or(&[][..], |known| known.batches());
            let place = |batch: &crate::producer::state::KnownBatch| {
                let offset = batch.first_offset.get();
                (batch.first_sequence, batch.last_sequence, offset)
            };
            let in_log = |place: &(_, _, u64)| place.2 >= self.truth.start;
            batches.iter().map(place).filter(in_log).collect()
        };
        let (known, rebuilt) = (places(&state), places(rebuilt));
        let has_them = rebuilt.ends_with(&known);
        assert!(has_them, "{context}: L4 {known:?} {rebuilt:?}");
    }
}

#[derive(Debug, Clone)]
enum Op {
    Append(Vec<Vec<u64>>),
    /// A producer writes to its transaction.
    Write(u64, Vec<u64>),
    /// A producer commits its transaction, or aborts it.
    End(u64, bool),
    Flush,
    Seal,
    Epoch,
    Wait(i64),
    Settle,
    /// Begins a pass with capacity for a few keys or many.
    Begin(bool),
    Step(u64),
    Trim(u64),
    Truncate(u64),
    RestartAt(u64),
    WriteBack(u64),
    Crash(u64),
    Restart,
    Close,
}

fn op() -> impl Strategy<Value = Op> {
    let keys = prop::collection::vec(0..12_u64, 1..6);
    let batches = prop::collection::vec(keys, 1..12);
    prop_oneof![
        10 => batches.prop_map(Op::Append),
        8 => (0..3_u64, prop::collection::vec(0..12_u64, 1..6))
            .prop_map(|(producer, keys)| Op::Write(producer, keys)),
        10 => (0..3_u64, any::<bool>()).prop_map(|(producer, commits)| Op::End(producer, commits)),
        2 => Just(Op::Flush),
        8 => Just(Op::Seal),
        2 => Just(Op::Epoch),
        4 => (0..8_i64).prop_map(Op::Wait),
        4 => Just(Op::Settle),
        8 => any::<bool>().prop_map(Op::Begin),
        16 => prop_oneof![0..3000_u64, Just(1 << 20)].prop_map(Op::Step),
        2 => (0..100_u64).prop_map(Op::Trim),
        2 => (0..100_u64).prop_map(Op::Truncate),
        1 => (0..100_u64).prop_map(Op::RestartAt),
        1 => any::<u64>().prop_map(Op::WriteBack),
        3 => any::<u64>().prop_map(Op::Crash),
        1 => Just(Op::Restart),
        1 => Just(Op::Close),
    ]
}

fn run(ops: &[Op]) {
    let mut keyed = Keyed::new();
    for (n, op) in ops.iter().enumerate() {
        let context = format!("op {n}: {op:?}");
        match op {
            Op::Append(batches) => keyed.append(batches).unwrap(),
            Op::Write(producer, keys) => keyed.write(*producer, keys).unwrap(),
            Op::End(producer, commits) => keyed.end(*producer, *commits).unwrap(),
            Op::Flush => keyed.flush().unwrap(),
            Op::Seal => keyed.seal().unwrap(),
            Op::Epoch => keyed.truth.epoch += 1,
            Op::Wait(millis) => keyed.truth.now += millis,
            Op::Settle => keyed.settle(),
            Op::Begin(is_small) => _ = keyed.begin(if *is_small { 0 } else { 1 << 20 }).unwrap(),
            Op::Step(bytes) => _ = keyed.step(*bytes).unwrap(),
            Op::Trim(percent) => {
                let (start, end) = (keyed.truth.start, keyed.truth.end);
                let to = start + (end - start) * percent / 99;
                keyed.trim(Offset::new(to.min(end)));
                keyed.note_durable();
            }
            Op::Truncate(percent) => {
                let (start, end) = (keyed.truth.start, keyed.truth.end);
                let to = start + (end - start) * percent / 100;
                let clean_end = cleaned::clean_end(keyed.log()).get();
                match keyed.log().truncate_suffix(Offset::new(to)) {
                    Ok(new_end) => {
                        let is_allowed = new_end.get() >= clean_end || new_end.get() == end;
                        assert!(is_allowed, "{context}");
                        keyed.truth.cut(new_end.get());
                        keyed.truth.sequence = keyed.harness.next_of(7).1;
                    }
                    Err(StorageError::OutOfRange { .. }) => {}
                    Err(error) => panic!("{context}: {error}"),
                }
            }
            Op::RestartAt(percent) => {
                let to = keyed.truth.end * percent / 50;
                keyed.log().restart_at(Offset::new(to)).unwrap();
                keyed.truth = Truth {
                    epoch: keyed.truth.epoch,
                    now: keyed.truth.now,
                    ..Truth::beginning_at(to)
                };
                assert_eq!(cleaned::clean_end(keyed.log()).get(), to, "{context}");
            }
            Op::WriteBack(seed) => keyed.harness.disk.write_back_some(&mut Dice::new(*seed)),
            Op::Crash(seed) => keyed.reopen(Some(&mut Dice::new(*seed)), &context),
            Op::Restart => keyed.reopen(None, &context),
            Op::Close => {
                keyed.harness.engine().close().unwrap();
                keyed.truth.durable = keyed.truth.end;
                keyed.reopen(None, &context);
            }
        }
        keyed.note_durable();
        keyed.check(&context);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        max_shrink_iters: 4000,
        ..crate::testing::seeded()
    })]

    #[test]
    #[ignore = "second tier"]
    fn a_compacted_log_keeps_the_newest_record_of_each_key_under_random_operations(
        ops in prop::collection::vec(op(), 1..80),
    ) {
        run(&ops);
    }
}

/// Several segments with many replaced records, tombstones that have expired, and a pass that is due.
fn prepared() -> Keyed {
    let mut keyed = Keyed::new();
    for round in 0..4_u64 {
        let batches: Vec<_> = (0..24).map(|n| vec![n % 5, round, n % 3]).collect();
        keyed.append(&batches).unwrap();
        keyed.write(round % 3, &[round, 3]).unwrap();
        keyed.end(round % 3, round == 1).unwrap();
        keyed.truth.epoch += 1;
        keyed.seal().unwrap();
        if round == 1 {
            keyed.compact().unwrap().unwrap();
            keyed.settle();
            keyed.truth.now += RETENTION_MS;
        }
    }
    keyed.append(&[vec![1, 2, 3]]).unwrap();
    keyed.check("prepared");
    keyed
}

#[test]
#[ignore = "second tier"]
fn the_log_recovers_from_a_crash_at_any_step_of_compaction() {
    let mut keyed = prepared();
    let first = keyed.harness.disk.operations();
    let report = keyed.compact().unwrap().unwrap();
    assert!(report.records_removed > 50, "{report:?}");
    let last = keyed.harness.disk.operations();
    assert!(last - first > 40, "{} operations", last - first);
    for at in first..last {
        for seed in 0..2 {
            let context = format!("crash at operation {at} of {first}..{last}, seed {seed}");
            let mut keyed = prepared();
            keyed.harness.disk.lose_power_at(at);
            assert!(keyed.compact().is_err(), "{context}");
            let mut dice = Dice::new(seed * 1_000_003 + at);
            keyed.reopen(Some(&mut dice), &context);
            let bytes = keyed.log().size_bytes();
            keyed.reopen(None, &context);
            assert_eq!(keyed.log().size_bytes(), bytes, "{context}");
            // The next pass finishes the work.
            keyed.compact().unwrap();
            keyed.check(&context);
        }
    }
}

#[test]
#[ignore = "second tier"]
fn the_log_survives_a_second_crash_while_recovering_from_interrupted_compaction() {
    let mut keyed = prepared();
    let first = keyed.harness.disk.operations();
    keyed.compact().unwrap().unwrap();
    let last = keyed.harness.disk.operations();
    for at in (first..last).step_by(11) {
        let mut keyed = prepared();
        keyed.harness.disk.lose_power_at(at);
        assert!(keyed.compact().is_err(), "crash at {at}");
        keyed.note_durable();
        keyed.harness.stop();
        keyed.pass = None;
        for step in 0.. {
            let context = format!("crash at {at}, again at step {step} of the recovery");
            let mut keyed = keyed.copy();
            let mut dice = Dice::new(at * 31 + step);
            keyed.harness.disk.crash(&mut dice);
            keyed.harness.disk.lose_power_after(step);
            if keyed.harness.open().is_ok() {
                break;
            }
            keyed.harness.stop();
            keyed.harness.disk.crash(&mut dice);
            keyed.recover(&context);
        }
    }
}
