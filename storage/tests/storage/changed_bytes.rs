//! Bytes that change in the file of an open log, after this process has written them.

use std::fs::File;
use std::os::unix::fs::FileExt;

use highwater_storage::data_dir::layout::{SegmentFileKind, segment_path};
use highwater_storage::log::cold_read;
use highwater_storage::log::known_damage;
use highwater_storage::{Log, LogHealth, LogOptions, ReadError};

use crate::support::{at, batch, epoch, meta, ms, open};

/// Appends ten batches of ten records, and returns the bytes of one.
fn fill(log: &Log) -> u64 {
    let batch = batch(10, 3000, 1, 0);
    for _ in 0..10 {
        log.append(&batch, epoch(1), ms(1)).unwrap();
    }
    log.flush().unwrap();
    batch.len() as u64
}

fn first_file(log: &Log) -> File {
    let path = segment_path(log.dir(), at(0), SegmentFileKind::Log);
    File::options().read(true).write(true).open(path).unwrap()
}

fn flip(file: &File, position: u64) {
    let mut byte = [0];
    file.read_exact_at(&mut byte, position).unwrap();
    file.write_all_at(&[byte[0] ^ 32], position).unwrap();
}

fn consume(log: &Log, bytes_max: usize) -> Result<(), ReadError> {
    let mut from = at(0);
    while from < log.end() {
        let slice = log.read(from, log.end(), bytes_max)?;
        cold_read::bring_in(log, &slice)?;
        from = slice.next;
    }
    Ok(())
}

#[test]
fn reading_a_cached_batch_with_a_corrupt_base_offset_takes_the_log_offline() {
    for changed in 0..10 {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        let log = engine.create_log(meta(0), LogOptions::default()).unwrap();
        let bytes = fill(&log);
        known_damage::set_has_other_copy(&log, true);
        flip(&first_file(&log), changed * bytes + 7);
        assert!(consume(&log, 1 << 20).is_err(), "batch {changed}");
        assert!(matches!(log.health(), LogHealth::Offline(_)));
    }
}

#[test]
fn an_unreplicated_log_still_serves_the_batches_that_precede_a_corrupt_batch() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let log = engine.create_log(meta(0), LogOptions::default()).unwrap();
    let bytes = fill(&log);
    flip(&first_file(&log), 2 * bytes + 7);
    assert!(matches!(consume(&log, 1 << 20), Err(ReadError::Damaged(_))));
    assert_eq!(log.read(at(0), log.end(), 1 << 20).unwrap().next, at(20));
}
