//! Shared code of the micro-benchmarks: batches like those of producers, and a log for them.
//!
//! `cargo bench -p highwater-benches` runs all of them, and `--bench append` those of one file. They measure single
//! steps; `highwater bench` measures the whole system.
#![forbid(unsafe_code)]

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{PartitionId, Timestamp, TopicId, TopicName};
use highwater_storage::{Durability, Engine, EngineOptions, Log, LogOptions, PartitionMeta};

/// Sizes of the measured values: small events and larger ones.
pub const VALUE_BYTES: [usize; 2] = [100, 1024];

/// Size of a full batch in bytes.
pub const BATCH_BYTES: usize = 1 << 20;

/// Timestamp of the records. Only differences are stored, so the value does not matter.
pub const TIME: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// A value of this length, neither constant nor random.
#[must_use]
pub fn value(length: usize) -> Vec<u8> {
    let text = b"the quick brown fox jumps over the lazy dog 0123456789 ";
    text.iter().copied().cycle().take(length).collect()
}

/// A batch of about `batch_bytes` with values of `value_bytes`.
#[must_use]
pub fn batch(compression: Compression, value_bytes: usize, batch_bytes: usize) -> Bytes {
    let value = value(value_bytes);
    let mut builder = BatchBuilder::new(compression, None);
    while builder.is_empty() || builder.len_bytes() + value_bytes < batch_bytes {
        builder.push(TIME, None, Some(&value), &[]);
    }
    builder.build()
}

/// An engine in `directory`, and an empty log that is not synced.
#[must_use]
pub fn empty_log(directory: &Path) -> (Arc<Engine>, Arc<Log>) {
    let engine = Engine::open(directory, EngineOptions::default()).expect("an engine");
    let meta = PartitionMeta {
        topic_id: TopicId::random(),
        topic: TopicName::new("bench").expect("a valid name"),
        partition: PartitionId::new(0),
    };
    let options = LogOptions {
        durability: Durability::Replicated,
        ..LogOptions::default()
    };
    let log = engine.create_log(meta, options).expect("a log");
    (engine, log)
}
