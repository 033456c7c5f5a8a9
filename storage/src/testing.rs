//! Engines, partitions and batches for the tests of this crate.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, PartitionId, Timestamp, TopicId, TopicName};
use proptest::test_runner::{Config, RngSeed};

use crate::data_dir::layout::{SegmentFileKind, segment_path};
use crate::io::sim_disk::SimDisk;
use crate::{Background, Engine, EngineOptions, Log, LogOptions, OpenResult, PartitionMeta};

pub(crate) const TOPIC: TopicId = TopicId::from_bytes([1; 16]);

/// The longest time for which a test waits for another thread.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Waits for a condition, and fails after the deadline.
#[track_caller]
pub(crate) fn until(what: &str, is_so: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < DEADLINE, "{what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

thread_local! {
    static LOOKS: Cell<usize> = const { Cell::new(0) };
}

/// Counts that this thread looks at a segment or at a producer.
pub(crate) fn count_look() {
    LOOKS.set(LOOKS.get() + 1);
}

/// How often some work [looks](count_look) at segments and producers.
pub(crate) fn looks_of(work: impl FnOnce()) -> usize {
    LOOKS.set(0);
    work();
    LOOKS.get()
}

/// Gives a property test the same cases in every run. `PROPTEST_RNG_SEED` chooses others.
pub(crate) fn seeded() -> Config {
    Config {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    }
}

pub(crate) fn partition(number: u32) -> PartitionMeta {
    PartitionMeta {
        topic_id: TOPIC,
        topic: TopicName::new("model").unwrap(),
        partition: PartitionId::new(number),
    }
}

/// The partition of a test that has only one.
pub(crate) fn meta() -> PartitionMeta {
    partition(0)
}

/// The time of expiry of a clock that is right.
pub(crate) fn exactly(millis: i64) -> ExpiryTime {
    ExpiryTime::exact(ms(millis))
}

pub(crate) fn ms(millis: i64) -> Timestamp {
    Timestamp::from_millis(millis)
}

/// An uncompressed batch of one record.
pub(crate) fn one_record(millis: i64, key: Option<&[u8]>, value: Option<&[u8]>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None, None);
    builder.push(ms(millis), key, value, &[]);
    builder.build().to_vec()
}

fn manual() -> EngineOptions {
    EngineOptions {
        background: Background::Manual,
        ..EngineOptions::default()
    }
}

/// The options of an engine without threads on a simulated disk.
pub(crate) fn simulated(disk: &SimDisk) -> EngineOptions {
    EngineOptions {
        disk: Arc::new(disk.clone()),
        ..manual()
    }
}

/// Starts an engine without threads in `/data`. Its logs are not opened.
pub(crate) fn start(disk: &SimDisk) -> Arc<Engine> {
    Engine::open(Path::new("/data"), simulated(disk)).unwrap()
}

/// The same in a real directory.
pub(crate) fn start_in(dir: &Path) -> Arc<Engine> {
    Engine::open(dir, manual()).unwrap()
}

/// Creates a log with the default options.
pub(crate) fn create(engine: &Engine, meta: PartitionMeta) -> Arc<Log> {
    engine.create_log(meta, LogOptions::default()).unwrap()
}

/// Opens the only log of a directory, with the default options.
pub(crate) fn open_only_log(engine: &Engine) -> OpenResult {
    let mut opened = engine.open_logs(&|_| Some(LogOptions::default()), &|_| {});
    opened.pop().unwrap().result
}

/// The batches of the first segment in the directory of a log.
pub(crate) fn first_segment(dir: &Path) -> PathBuf {
    segment_path(dir, Offset::ZERO, SegmentFileKind::Log)
}

impl SimDisk {
    /// Makes all operations after so many more fail.
    pub(crate) fn lose_power_after(&self, operations: u64) {
        self.lose_power_at(self.operations() + operations);
    }
}
