//! Syncs and reads that need permits for the disk: the kind of work that they count as, and their failures.

use rustix::fs::{Advice, fadvise};

use super::*;
use crate::log::cold_read;
use crate::recovery::scrub;
use crate::{ReadSlice, ScrubStep, Work};

/// More than two pieces of the scheduler.
const LARGE_BYTES: usize = 600_000;

/// The kinds of work that have used the disk in a step, with their bytes.
fn work_in(engine: &Engine, step: impl FnOnce()) -> Vec<(Work, u64)> {
    let before = engine.disk_stats();
    step();
    let after = engine.disk_stats();
    let used = Work::ALL.map(|work| (work, after.of(work).bytes - before.of(work).bytes));
    used.into_iter().filter(|(_, bytes)| *bytes > 0).collect()
}

/// Returns the size of the batch.
fn append(log: &Log, value_bytes: usize) -> u64 {
    let batch = batch(1, value_bytes, 1, 1);
    append_to(log, &batch).unwrap();
    batch.len() as u64
}

#[test]
fn a_sync_counts_as_a_commit_only_if_somebody_waits_for_it() {
    let engine = testing::start(&SimDisk::new());
    let log = testing::create(&engine, meta());
    let check = |work: Work| {
        let bytes = append(&log, LARGE_BYTES);
        if work == Work::Commit {
            log.request_flush();
        }
        assert_eq!(work_in(&engine, || log.write_back_now()), [(work, bytes)]);
        assert_eq!(log.durable_end(), log.end());
    };
    check(Work::WriteBack);
    log.set_catching_up(true);
    check(Work::CatchUp);
    check(Work::Commit);
}

/// The sync that follows would succeed, although the piece is not on the disk.
#[test]
fn a_write_back_takes_the_log_offline_if_the_disk_refuses_one_of_its_pieces() {
    let disk = SimDisk::new();
    let engine = testing::start(&disk);
    let log = testing::create(&engine, meta());
    append(&log, 100);
    let durable = log.flush().unwrap();
    append(&log, LARGE_BYTES);
    disk.fail_sync_after(0);
    log.write_back_now();
    assert_eq!(log.durable_end(), durable);
    let reason = log.health.offline_reason().unwrap();
    assert!(matches!(**reason, OfflineReason::SyncFailed(_)));
    drop((log, engine));
    disk.restart();
    let engine = testing::start(&disk);
    let (log, report) = testing::open_only_log(&engine).unwrap();
    assert!(report.was_poisoned);
    assert_eq!(log.end(), durable);
}

/// A log on the real file system, with a sealed segment of about 3 MB.
fn with_sealed_segment(engine: &Engine) -> Arc<Log> {
    let log = testing::create(engine, meta());
    for _ in 0..100 {
        append(&log, 30_000);
    }
    log.roll().unwrap();
    engine.run_pending();
    log
}

#[test]
fn scrubbing_counts_each_byte_of_a_segment_under_its_own_kind_of_work() {
    let dir = tempfile::tempdir().unwrap();
    let engine = testing::start_in(dir.path());
    let log = with_sealed_segment(&engine);
    let used = work_in(&engine, || {
        let mut scrub = scrub::begin(&log, Offset::ZERO).unwrap().unwrap();
        while matches!(scrub.step(1 << 20).unwrap(), ScrubStep::Read { .. }) {}
    });
    assert_eq!(used, [(Work::Scrub, scrub::sealed_segments(&log)[0].bytes)]);
}

#[test]
fn a_read_from_the_disk_counts_under_the_kind_of_work_of_its_reader() {
    let dir = tempfile::tempdir().unwrap();
    let engine = testing::start_in(dir.path());
    let log = with_sealed_segment(&engine);
    // As if its bytes had been evicted before the read.
    let slice = ReadSlice {
        resident: false,
        ..log.read(Offset::ZERO, log.end(), 1 << 20).unwrap()
    };
    let map = &slice.source.as_ref().unwrap().map;
    let file = std::fs::File::open(first_segment(log.dir())).unwrap();
    for work in [Work::History, Work::CatchUp, Work::Upload, Work::UrgentRead] {
        map.unmap_pages(0..map.length());
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        if map.is_resident(0..1) {
            // Some file systems, such as tmpfs, keep their pages.
            return;
        }
        let used = work_in(&engine, || {
            cold_read::bring_in_for(&log, work, &slice).unwrap();
        });
        assert!(used.len() == 1 && used[0].0 == work, "{work:?}: {used:?}");
        let covers_slice = used[0].1 >= slice.records.len() as u64;
        assert!(covers_slice, "{work:?}: {used:?}");
    }
}
