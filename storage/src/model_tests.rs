//! Tests of the engine against a model, on a disk that loses power.
//!
//! Invariants checked here (`docs/internals/INVARIANTS-STORAGE.md` has the list):
//! - S1 after a crash the log is a prefix of what was written, ends at a batch boundary, and includes everything before
//!   the durable end
//! - S2 recovery gives the same result if it is interrupted at any of its steps and repeated
//! - S3 indexes and epochs equal those rebuilt from the batches
//! - S4 the durable end is never past what survives
//! - S8 the log start never moves back
//! - S9 the producer state matches the log
//! - X4, X9 so do the last stable offset and the aborted transactions
//! - J1 to J5 the same with a journal, which never delays a request

mod any_run;
mod compacted;
mod compacted_transactions;
mod compaction;
mod crash_points;
mod cuts;
mod damage;
mod damaged_reads;
mod deferred;
mod expiry;
mod failures;
mod idle_work;
mod journal_crashes;
mod journal_erasure;
mod journal_failures;
mod journal_overlap;
mod journal_races;
mod lifetimes;
mod machine;
mod paced_work;
mod passes;
mod producers;
mod remnants;
mod resumes;
mod rounds;
mod shared_checkpoints;
mod space_ahead;
mod sync_counts;
mod tail_reads;
mod transactions;
mod wide_batches;
mod wrong_disk;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::control_batch::{Control, Marker};
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp,
};
use highwater_protocol::record::{Record, RecordIter};
use highwater_protocol::record_batch::{BatchHeader, Batches, ProducerStamp, stamp, verify_batch};
use proptest::prelude::*;

use crate::data_dir::checkpoints;
use crate::data_dir::layout::SegmentFileKind;
use crate::engine::background::FlushReason;
use crate::error::{DamageKind, OpenError};
use crate::io::sim_disk::{Dice, SimDisk};
use crate::log::cold_read;
use crate::log::epoch_checkpoint::EpochCache;
use crate::log::suspicion;
use crate::producer::state::Producers;
use crate::testing::{self, first_segment, meta, ms};
use crate::{
    AppendError, Appended, Durability, Engine, EngineOptions, IdempotentAppend, Log, LogOptions,
    OfflineReason, PartitionMeta, RecoveryReport, StorageError,
};

const INTERVAL: u32 = 300;
/// The smallest journal: eight pages, of which a block takes one or two.
const RING_BYTES: u64 = 32 << 10;

type AppendResult = Result<IdempotentAppend, AppendError>;
type Outcome = Result<(), Box<dyn std::error::Error>>;

fn dir() -> PathBuf {
    Path::new("/data").join(meta().dir_name())
}

fn options() -> LogOptions {
    LogOptions {
        segment_bytes: 12 << 10,
        index_interval_bytes: INTERVAL,
        durability: Durability::Synced,
        ..LogOptions::default()
    }
}

fn engine_options(disk: &SimDisk) -> EngineOptions {
    EngineOptions {
        allocation_bytes_min: 4096,
        allocation_bytes_max: 8192,
        producer_snapshot_bytes: 5000,
        mapped_segments_max: 2,
        journal_bytes: RING_BYTES,
        ..testing::simulated(disk)
    }
}

/// Begins or tidies the journal; without `may_run`, stops or ends it.
fn keep_journal(engine: &Engine, may_run: bool) -> Outcome {
    engine.allow_compaction()?;
    engine.replay_journal()?;
    Ok(engine.keep_journal(may_run.then_some(u64::MAX))?)
}

fn batch(records: usize, bytes: usize, timestamp: i64, tag: u64) -> Vec<u8> {
    batch_of(None, records, bytes, timestamp, tag)
}

fn batch_of(
    producer: Option<ProducerStamp>,
    records: usize,
    bytes: usize,
    timestamp: i64,
    tag: u64,
) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None, None);
    builder.set_producer(producer);
    for n in 0..records {
        let mut value = format!("{tag}:{n}:").into_bytes();
        value.resize(bytes.max(value.len()), u8::try_from(tag % 250).unwrap());
        builder.push(ms(timestamp), None, Some(&value), &[]);
    }
    builder.build().to_vec()
}

fn producer_stamp(id: u64, epoch: u16, sequence: u32) -> ProducerStamp {
    ProducerStamp {
        id: ProducerId::new(id),
        epoch: ProducerEpoch::new(epoch),
        base_sequence: Some(Sequence::new(sequence)),
    }
}

/// Appends batches in the first epoch, at time 0.
fn append_to(log: &Log, batches: &[u8]) -> Result<Appended, AppendError> {
    log.append(batches, LeaderEpoch::new(1), ms(0))
}

/// All batches of a log, read in slices of about `bytes_max`.
fn read_batches(log: &Log, bytes_max: usize, context: &str) -> Vec<(BatchHeader, Vec<u8>)> {
    let mut from = log.log_start();
    let mut found = Vec::new();
    while from < log.end() {
        let slice = log.read(from, log.end(), bytes_max).unwrap();
        cold_read::bring_in(log, &slice).unwrap();
        for item in Batches::new(&slice.records) {
            let (header, bytes) = item.unwrap();
            verify_batch(bytes).unwrap();
            found.push((header, bytes.to_vec()));
        }
        assert!(slice.next > from, "{context}: a read goes on");
        from = slice.next;
    }
    found
}

fn records_of(batch: &[u8]) -> Vec<Record> {
    let records = RecordIter::new(bytes::Bytes::copy_from_slice(batch), Default::default());
    records.unwrap().map(Result::unwrap).collect()
}

/// The marker in a control batch.
fn marker_in(batch: &[u8]) -> Marker {
    match Control::parse(batch).unwrap() {
        Control::Marker(marker) => marker,
        Control::Other { .. } => panic!("only markers are written"),
    }
}

/// Flips bits in one of the log's files that are not empty. Returns the name of that file.
fn corrupt_any_file(disk: &SimDisk, file: u32, place: u32, flip: u8) -> String {
    let mut files = disk.files();
    files.retain(|path| path.starts_with(dir()) && !disk.content(path).unwrap().is_empty());
    let path = &files[file as usize % files.len()];
    let length = disk.content(path).unwrap().len();
    disk.corrupt(path, place as usize % length, flip).unwrap();
    path.file_name().unwrap().to_str().unwrap().to_owned()
}

/// A batch as it must be in the log.
#[derive(Debug, Clone, PartialEq)]
struct Written {
    base: u64,
    next: u64,
    bytes: Vec<u8>,
    epoch: u32,
}

#[derive(Debug, Clone, Default)]
struct Model {
    start: u64,
    batches: Vec<Written>,
    /// The log end if there is no batch.
    empty_end: u64,
    /// Everything before this must survive.
    durable: u64,
    epoch: u32,
    tag: u64,
    /// An interrupted restart, which must have happened completely or not at all.
    restarting: Option<u64>,
}

impl Model {
    fn end(&self) -> u64 {
        self.batches.last().map_or(self.empty_end, |last| last.next)
    }

    fn cut(&mut self, end: u64) {
        if let Some(first) = self.batches.first() {
            self.empty_end = first.base;
        }
        self.batches.retain(|written| written.next <= end);
        self.durable = self.durable.min(self.end());
    }

    fn restart_at(&mut self, to: u64) {
        self.batches.clear();
        self.start = to;
        self.empty_end = to;
        self.durable = to;
    }

    /// The last batch boundary at or before an offset.
    fn boundary(&self, to: u64) -> u64 {
        let floor = self.batches.iter().rfind(|written| written.next <= to);
        let first = self.batches.first().map_or(self.empty_end, |one| one.base);
        floor.map_or(first, |written| written.next)
    }
}

/// A log on a simulated disk, and its model.
#[derive(Default)]
struct Harness {
    disk: SimDisk,
    engine: Option<Arc<Engine>>,
    log: Option<Arc<Log>>,
    model: Model,
    /// [`Harness::commit`] follows every append of plain batches.
    commits_appends: bool,
    /// See [`Harness::share_checkpoints`].
    shares_checkpoints: bool,
}

impl Harness {
    fn new() -> Self {
        let mut harness = Self::stopped(SimDisk::new());
        harness.model.epoch = 1;
        harness.start_engine().unwrap();
        harness.log = Some(harness.engine().create_log(meta(), options()).unwrap());
        harness
    }

    /// A log with these batches, all of them durable.
    fn with_flushed(batches: usize, records: usize, bytes: usize) -> Self {
        let mut harness = Self::new();
        harness.append_flushed(batches, records, bytes);
        harness
    }

    fn stopped(disk: SimDisk) -> Self {
        Self {
            disk,
            ..Self::default()
        }
    }

    fn start_engine(&mut self) -> Result<(), OpenError> {
        let options = engine_options(&self.disk);
        self.engine = Some(Engine::open(Path::new("/data"), options)?);
        if self.shares_checkpoints {
            self.engine().allow_shared_checkpoints();
        }
        Ok(())
    }

    /// Allows shared checkpoints in this and every later session.
    fn share_checkpoints(&mut self) {
        self.shares_checkpoints = true;
        self.engine().allow_shared_checkpoints();
    }

    /// Does the work of the log's timer, and of the thread that writes the shared checkpoints.
    fn fire_timer(&mut self) {
        self.log().run_flush(FlushReason::Timer);
        checkpoints::write(&self.engine().shared);
        self.note_durable();
    }

    fn engine(&self) -> &Arc<Engine> {
        self.engine.as_ref().expect("the engine runs")
    }

    fn log(&self) -> &Arc<Log> {
        self.log.as_ref().expect("the log is open")
    }

    fn stop(&mut self) {
        self.log = None;
        self.engine = None;
    }

    fn open(&mut self) -> Result<RecoveryReport, OpenError> {
        self.start_engine()?;
        let mut opened = self.engine().open_logs(&|_| Some(options()), &|_| {});
        let (log, report) = opened.pop().expect("the directory is there").result?;
        self.log = Some(log);
        Ok(report)
    }

    /// Opens the log, and checks it against the model.
    #[track_caller]
    fn recover(&mut self, context: &str) -> RecoveryReport {
        let report = self.open().expect(context);
        assert!(
            !suspicion::is_incomplete(self.log()),
            "{context}: a false alarm"
        );
        self.check_recovered(context);
        report
    }

    /// Loses power, then opens and checks the log.
    #[track_caller]
    fn crash_and_recover(&mut self, seed: u64, context: &str) -> RecoveryReport {
        self.crash(&mut Dice::new(seed));
        self.recover(context)
    }

    /// Kills the process, then opens and checks the log.
    #[track_caller]
    fn kill_and_recover(&mut self, context: &str) -> RecoveryReport {
        self.kill();
        self.recover(context)
    }

    /// The numbers of the disk operations of a step.
    fn operations_of(&mut self, step: &dyn Fn(&mut Self)) -> Range<u64> {
        let first = self.disk.operations();
        step(self);
        first..self.disk.operations()
    }

    /// The process ends, and the page cache stays.
    fn kill(&mut self) {
        self.stop();
        self.disk.restart();
    }

    /// Kills the process and opens the log.
    #[track_caller]
    fn restart(&mut self) -> RecoveryReport {
        self.kill();
        self.open().unwrap()
    }

    /// Loses power and opens the log.
    #[track_caller]
    fn reboot(&mut self, seed: u64) -> RecoveryReport {
        self.crash(&mut Dice::new(seed));
        self.open().unwrap()
    }

    /// Finishes the active segment and seals it.
    fn seal(&self) {
        self.log().roll().unwrap();
        self.engine().run_pending();
    }

    /// Fills the disk except for these bytes.
    fn leave_free(&self, bytes: u64) {
        self.disk.set_capacity(Some(self.disk.used_bytes() + bytes));
    }

    fn note_durable(&mut self) {
        self.model.durable = self.model.durable.max(self.log().durable_end().get());
    }

    fn crash(&mut self, dice: &mut Dice) {
        self.stop();
        self.disk.crash(dice);
    }

    fn append(&mut self, batches: usize, records: usize, bytes: usize) -> Result<(), AppendError> {
        let mut input = Vec::new();
        let mut written = Vec::new();
        let mut next = self.model.end();
        let mut producers = producers::replay(&self.model.batches);
        for _ in 0..batches {
            self.model.tag += 1;
            let tag = self.model.tag;
            let timestamp = i64::try_from(tag).unwrap();
            let producer = producers::stamp_of(tag, &producers);
            let one = batch_of(producer, records, bytes, timestamp, tag);
            input.extend_from_slice(&one);
            let one = self.written(one, next);
            next += records as u64;
            assert_eq!(one.next, next);
            producers.record(&BatchHeader::parse(&one.bytes).unwrap(), None);
            written.push(one);
        }
        self.append_written(&input, written)
    }

    #[track_caller]
    fn append_flushed(&mut self, batches: usize, records: usize, bytes: usize) {
        self.append(batches, records, bytes).unwrap();
        self.flush().unwrap();
    }

    /// The epoch in which the next batch is appended.
    fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch::new(self.model.epoch)
    }

    /// Begins the next epoch without a record.
    fn assign_next_epoch(&mut self) -> Result<(), StorageError> {
        self.model.epoch += 1;
        self.log().assign_epoch(self.epoch())
    }

    /// A batch as it must be in the log if it is appended at `base`.
    fn written(&self, mut bytes: Vec<u8>, base: u64) -> Written {
        let epoch = self.model.epoch;
        stamp(&mut bytes, Offset::new(base), LeaderEpoch::new(epoch));
        let next = BatchHeader::parse(&bytes).unwrap().next_offset().get();
        Written {
            base,
            next,
            bytes,
            epoch,
        }
    }

    fn now(&self) -> Timestamp {
        ms(i64::try_from(self.model.tag).unwrap())
    }

    /// Appends batches; `written` has them as they must be in the log.
    fn append_written(&mut self, input: &[u8], written: Vec<Written>) -> Result<(), AppendError> {
        let next = written.last().map_or(self.model.end(), |last| last.next);
        let epoch = self.epoch();
        let appended = match self.log().append_idempotent(input, epoch, self.now())? {
            IdempotentAppend::Appended(appended) => appended,
            duplicate => panic!("{duplicate:?}"),
        };
        assert_eq!(appended.base_offset.get(), self.model.end());
        assert_eq!(appended.end_offset.get(), next);
        self.model.batches.extend(written);
        if self.commits_appends {
            // After a failure the log is offline, so the next step fails.
            let _ = self.commit();
        }
        Ok(())
    }

    /// Makes the log durable as a broker does. No timer fires, so what the journal takes stays only there.
    fn commit(&mut self) -> Result<(), StorageError> {
        self.log().request_durable();
        self.engine().run_pending();
        self.on_committed()
    }

    /// J4: a request is complete once the background has no work left.
    fn on_committed(&mut self) -> Result<(), StorageError> {
        self.note_durable();
        let log = self.log();
        log.check_online().map_err(StorageError::Offline)?;
        assert_eq!(log.durable_end(), log.end(), "J4");
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StorageError> {
        let outcome = self.log().flush();
        self.on_synced(outcome)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        let outcome = self.log().sync();
        self.on_synced(outcome)
    }

    fn on_synced(&mut self, outcome: Result<Offset, StorageError>) -> Result<(), StorageError> {
        // Holds after a failure too: the durable end is true.
        self.note_durable();
        let end = outcome?;
        assert_eq!(end.get(), self.model.end());
        Ok(())
    }

    fn truncate(&mut self, to: u64) -> Result<(), StorageError> {
        let expected = self.model.boundary(to);
        // Holds after a failure too.
        self.model.durable = self.model.durable.min(expected);
        let end = self.log().truncate_suffix(Offset::new(to))?;
        assert_eq!(end.get(), expected);
        self.model.cut(expected);
        Ok(())
    }

    fn trim(&mut self, to: u64) -> Result<(), StorageError> {
        let start = self.log().trim_prefix(Offset::new(to))?;
        self.model.start = self.model.start.max(to);
        assert_eq!(start.get(), self.model.start);
        self.check_synced("after a trim");
        Ok(())
    }

    fn restart_at(&mut self, to: u64) -> Result<(), StorageError> {
        self.model.restarting = Some(to);
        self.log().restart_at(Offset::new(to))?;
        self.model.restarting = None;
        self.model.restart_at(to);
        let log = self.log();
        assert_eq!(log.durable_end().get(), to);
        assert_eq!(log.high_watermark_checkpoint().get(), to);
        assert_eq!(log.latest_epoch(), None);
        Ok(())
    }

    /// Checks that the log is a prefix of the model, then truncates the model to the log.
    fn check_recovered(&mut self, context: &str) {
        let log = Arc::clone(self.log());
        let end = log.end().get();
        let start = log.log_start().get();
        if let Some(to) = self.model.restarting.take()
            && start == to
            && end == to
        {
            assert_eq!(log.latest_epoch(), None, "{context}");
            self.model.restart_at(to);
        }
        let (durable, oldest) = (self.model.durable, self.model.start);
        assert!(end >= durable, "{context}: S1 {end} >= {durable}");
        let is_within = end <= self.model.end();
        assert!(is_within, "{context}: nothing that was cut comes back");
        assert!(start >= oldest, "{context}: S8 {start} >= {oldest}");
        self.model.start = start;
        let batches = self.model.batches.iter();
        let written: Vec<_> = batches.map(|one| (one.base, one.next)).collect();
        self.model.cut(end);
        let kept = self.model.end();
        assert_eq!(end, kept, "{context}: S1 batch boundaries of {written:?}");
        self.note_durable();
        self.check(context);
    }

    /// Compares everything that the log reports with the model.
    fn check(&self, context: &str) {
        let log = self.log();
        let model = &self.model;
        assert_eq!(log.log_start().get(), model.start, "{context}");
        assert_eq!(log.end().get(), model.end(), "{context}");
        assert!(log.durable_end() <= log.end());
        let expected = expected_batches(model);
        let found = read_batches(log, 3000, context);
        assert_eq!(found.len(), expected.len(), "{context}");
        for ((header, bytes), expected) in found.iter().zip(&expected) {
            let base = header.base_offset.get();
            assert_eq!(base, expected.base, "{context}");
            assert!(*bytes == expected.bytes, "{context}: bytes at {base}");
        }
        self.check_synced(context);
        self.check_derived(context);
        self.check_producers(context);
        self.check_transactions(context);
    }

    /// J3: what recovery does not read is synced in the segments.
    fn check_synced(&self, context: &str) {
        let log = self.log();
        let point = log.sync.lock().checkpoint.recovery_point.offset;
        let segments = log.segments.list();
        let sealed = segments.iter().filter(|segment| segment.is_sealed());
        let ends = sealed.map(|segment| segment.end());
        for trusted in ends.chain([point, log.log_start()]) {
            assert!(trusted <= log.offsets.synced(), "{context}: J3 {trusted}");
        }
    }

    /// S3: compares indexes with rebuilt ones.
    fn check_indexes(&self, context: &str) {
        let log = self.log();
        for segment in log.segments.list().iter() {
            let map = log.map_of(segment).unwrap();
            let bytes = segment.log_bytes();
            let rebuilt = segment.rebuild_index(&map, bytes, INTERVAL).unwrap();
            let (offsets, times) = (rebuilt.offsets, rebuilt.times);
            let copy = |offsets: &[u8], times: &[u8]| (offsets.to_vec(), times.to_vec());
            let found = segment.with_index(log.shared.disk(), &map, copy).unwrap();
            assert_eq!(found.0, offsets, "{context}: S3 offsets {segment:?}");
            assert_eq!(found.1, times, "{context}: S3 times {segment:?}");
            let batches = Batches::new(map.bytes(0..usize::try_from(bytes).unwrap()));
            let times = batches.filter_map(|item| item.unwrap().0.newest_timestamp());
            let newest = segment.max_timestamp_ms().map(ms);
            assert_eq!(newest, times.max(), "{context}: newest timestamp");
        }
    }

    /// S3: compares indexes and epochs with rebuilt ones.
    fn check_derived(&self, context: &str) {
        self.check_indexes(context);
        let log = self.log();
        let mut naive = EpochCache::default();
        for written in expected_batches(&self.model) {
            naive.assign(LeaderEpoch::new(written.epoch), Offset::new(written.base));
        }
        naive.truncate_prefix(Offset::new(self.model.start));
        for epoch in 0..=self.model.epoch {
            let epoch = LeaderEpoch::new(epoch);
            if naive.latest().is_some_and(|latest| epoch <= latest) {
                let found = log.end_offset_for(epoch);
                let expected = naive.end_offset_for(epoch, log.end());
                assert_eq!(found, expected, "{context}: S3 epoch {epoch}");
            }
        }
    }
}

/// The readable part of the model.
fn expected_batches(model: &Model) -> Vec<&Written> {
    let is_readable = |written: &&Written| written.next > model.start;
    model.batches.iter().filter(is_readable).collect()
}
