//! Appending batches to a log, without syncing it.

use std::sync::Arc;

use divan::Bencher;
use divan::counter::BytesCount;
use highwater_benches::{TIME, batch, empty_log};
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::LeaderEpoch;
use highwater_storage::{Engine, Log};
use tempfile::TempDir;

fn main() {
    divan::main();
}

/// The log is replaced by an empty one beyond this size, because the benchmark does not measure the
/// disk.
const LOG_BYTES_MAX: u64 = 512 << 20;

/// A log in its own directory.
struct Fresh {
    log: Arc<Log>,
    engine: Arc<Engine>,
    _directory: TempDir,
}

impl Fresh {
    fn new() -> Fresh {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (engine, log) = empty_log(directory.path());
        Fresh {
            log,
            engine,
            _directory: directory,
        }
    }
}

impl Drop for Fresh {
    fn drop(&mut self) {
        self.engine.close().expect("an engine that closes");
    }
}

/// One batch per append: a single record of 100 bytes, 16 KiB, 1 MiB.
#[divan::bench(args = [180, 16 << 10, 1 << 20])]
fn append(bencher: Bencher<'_, '_>, batch_bytes: usize) {
    let batch = batch(Compression::None, 100, batch_bytes);
    let mut fresh = Fresh::new();
    let bytes = BytesCount::new(batch.len());
    bencher.counter(bytes).bench_local(|| {
        if fresh.log.size_bytes() > LOG_BYTES_MAX {
            fresh = Fresh::new();
        }
        let appended = fresh.log.append(&batch, LeaderEpoch::new(0), TIME);
        appended.expect("space on the disk")
    });
}
