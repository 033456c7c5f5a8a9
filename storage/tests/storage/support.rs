//! What several tests of the storage crate need.

use std::path::Path;
use std::sync::Arc;

use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName};
use highwater_protocol::record_batch::Batches;
use highwater_storage::{Engine, EngineOptions, Log, LogOptions, PartitionMeta};

/// An engine with the default options.
pub(crate) fn open(dir: &Path) -> Arc<Engine> {
    Engine::open(dir, EngineOptions::default()).unwrap()
}

/// The same with its only log.
pub(crate) fn reopen(dir: &Path, options: &LogOptions) -> (Arc<Engine>, Arc<Log>) {
    let engine = open(dir);
    let mut opened = engine.open_logs(&|_| Some(options.clone()), &|_| {});
    assert_eq!(opened.len(), 1);
    let (log, _) = opened.pop().unwrap().result.unwrap();
    (engine, log)
}

/// A batch of `records` records of about `bytes` bytes each, all at one time.
pub(crate) fn batch(records: usize, bytes: usize, timestamp_ms: i64, tag: u64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None, None);
    for n in 0..records {
        let mut value = format!("{tag}/{n}/").into_bytes();
        value.resize(bytes.max(value.len()), b'.');
        builder.push(ms(timestamp_ms), None, Some(&value), &[]);
    }
    builder.build().to_vec()
}

/// A partition.
pub(crate) fn meta(partition: u32) -> PartitionMeta {
    PartitionMeta {
        topic_id: TopicId::from_bytes([7; 16]),
        topic: TopicName::new("topic").unwrap(),
        partition: PartitionId::new(partition),
    }
}

/// An offset.
pub(crate) fn at(offset: u64) -> Offset {
    Offset::new(offset)
}

/// An epoch.
pub(crate) fn epoch(epoch: u32) -> LeaderEpoch {
    LeaderEpoch::new(epoch)
}

/// A time.
pub(crate) fn ms(millis: i64) -> Timestamp {
    Timestamp::from_millis(millis)
}

/// Base and next offset of each batch in the bytes.
pub(crate) fn ranges(bytes: &[u8]) -> Vec<(u64, u64)> {
    let headers = Batches::new(bytes).map(|batch| batch.unwrap().0);
    let ranges = headers.map(|header| (header.base_offset.get(), header.next_offset().get()));
    ranges.collect()
}
