//! The number of syncs of each step that thousands of logs take at the same moment.

use super::deferred::{create, numbered, start, write_one};
use super::*;
use crate::testing::until;

fn syncs_of<T>(disk: &SimDisk, step: impl FnOnce() -> T) -> u64 {
    let before = disk.syncs();
    step();
    disk.syncs() - before
}

#[test]
fn bulk_log_creation_syncs_only_the_directory_of_each_log_and_bulk_deletion_syncs_once() {
    let disk = SimDisk::new();
    let (engine, metas) = (start(&disk), numbered(100));
    let created = syncs_of(&disk, || create(&engine, &metas[..50]).unwrap());
    assert_eq!(created, 2 * 50 + 3, "while an older build may come back");
    engine.allow_shared_checkpoints();
    let created = syncs_of(&disk, || create(&engine, &metas[50..]).unwrap());
    assert_eq!(created, 50 + 3);
    let deleted = syncs_of(&disk, || {
        let deleted = engine.delete_logs(&metas).unwrap();
        assert!(deleted.iter().all(Result::is_ok));
        engine.run_pending();
    });
    assert_eq!(deleted, 1);
}

#[test]
fn starting_a_leader_epoch_adds_no_fsync_to_the_first_write() {
    let disk = SimDisk::new();
    let engine = start(&disk);
    let log = engine.create_log(meta(), options()).unwrap();
    for epoch in [1, 2] {
        let assign = || log.assign_epoch(LeaderEpoch::new(epoch)).unwrap();
        assert_eq!(syncs_of(&disk, assign), 0);
        assert_eq!(syncs_of(&disk, || write_one(&log).unwrap()), 1);
        // The work of the timer: the epochs, the directory, the checkpoint.
        assert_eq!(syncs_of(&disk, || log.flush().unwrap()), 3);
    }
}

#[test]
fn the_periodic_flush_checkpoints_the_recovery_point_only_once_the_log_is_idle() {
    let disk = SimDisk::new();
    let engine = start(&disk);
    let quick = LogOptions {
        flush_interval_ms: 100,
        ..options()
    };
    let log = engine.create_log(meta(), quick).unwrap();
    let batch = crate::testing::one_record(1, None, None);
    let append = || {
        log.append(&batch, LeaderEpoch::ZERO, crate::testing::ms(2))
            .unwrap()
    };
    append();
    log.flush().unwrap();
    append();
    let timers = [(); 3].map(|()| syncs_of(&disk, || log.run_flush(FlushReason::Timer)));
    assert_eq!(timers, [1, 1, 0]);
    assert_eq!(log.sync.lock().checkpoint.recovery_point.offset, log.end());
}

#[test]
fn an_epoch_without_records_begins_and_ends_without_a_sync() {
    let mut harness = Harness::with_flushed(1, 2, 100);
    let before = harness.disk.syncs();
    for _ in 0..2 {
        harness.assign_next_epoch().unwrap();
        harness.log().run_flush(FlushReason::Timer);
    }
    let log = harness.log();
    log.truncate_suffix(log.end()).unwrap();
    log.flush().unwrap();
    assert_eq!(harness.disk.syncs(), before);
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch::new(1)));
}

#[test]
fn the_removal_of_an_epoch_that_its_file_has_is_durable_at_once() {
    for is_replaced in [false, true] {
        let mut harness = Harness::with_flushed(1, 2, 100);
        harness.assign_next_epoch().unwrap();
        let log = Arc::clone(harness.log());
        log.write_epochs(&mut log.sync.lock()).unwrap();
        if is_replaced {
            harness.assign_next_epoch().unwrap();
        }
        log.truncate_suffix(log.end()).unwrap();
        let path = dir().join(crate::data_dir::layout::LEADER_EPOCHS);
        let file = EpochCache::read(&harness.disk, &path).unwrap().unwrap();
        assert_eq!(file.latest(), Some(LeaderEpoch::new(1)), "{is_replaced}");
    }
}

#[test]
fn the_flush_interval_is_measured_from_the_start_of_the_last_sync() {
    use std::time::{Duration, Instant};

    let disk = SimDisk::new();
    let engine = start(&disk);
    let quick = LogOptions {
        flush_interval_ms: 100,
        ..options()
    };
    let log = engine.create_log(meta(), quick).unwrap();
    let batch = crate::testing::one_record(1, None, None);
    log.append(&batch, LeaderEpoch::ZERO, crate::testing::ms(2))
        .unwrap();
    // In the future, so that no pause of this test makes the timer due.
    let began = Instant::now() + Duration::from_hours(1);
    log.sync.lock().synced_at = Some(began);
    // A timer that fires early on its grid is not set again for the rest.
    let rest = [30, 60, 101].map(|ms| log.rest_of_timer(began + Duration::from_millis(ms)));
    assert_eq!(rest, [Some(Duration::from_millis(70)), None, None]);
    assert_eq!(syncs_of(&disk, || log.run_flush(FlushReason::Timer)), 0);
    log.run_flush(FlushReason::Requested);
    assert_eq!(log.durable_end(), log.end());
}

#[test]
fn background_flushing_eventually_advances_the_recovery_point_to_the_log_end() {
    let dir = tempfile::tempdir().unwrap();
    let engine = crate::Engine::open(dir.path(), crate::EngineOptions::default()).unwrap();
    let quick = LogOptions {
        flush_interval_ms: 1,
        ..options()
    };
    let log = engine.create_log(meta(), quick).unwrap();
    let batch = crate::testing::one_record(1, None, None);
    for _ in 0..2 {
        log.append(&batch, LeaderEpoch::ZERO, crate::testing::ms(2))
            .unwrap();
        let point = || log.sync.lock().checkpoint.recovery_point.offset;
        until("the checkpoint is written", || point() == log.end());
    }
}

#[test]
fn lowering_the_flush_interval_reschedules_a_pending_flush_timer() {
    let dir = tempfile::tempdir().unwrap();
    let engine = crate::Engine::open(dir.path(), crate::EngineOptions::default()).unwrap();
    let delayed = |flush_interval_ms| LogOptions {
        durability: crate::Durability::Replicated,
        flush_interval_ms,
        ..LogOptions::default()
    };
    let log = engine.create_log(meta(), delayed(3_600_000)).unwrap();
    let batch = crate::testing::one_record(1, None, None);
    let append = || log.append(&batch, LeaderEpoch::ZERO, crate::testing::ms(2));
    append().unwrap();
    log.set_options(delayed(200));
    log.flush().unwrap();
    assert!(log.sync.lock().synced_at.is_some());
    append().unwrap();
    until("the timer has synced", || log.durable_end() == log.end());
}

#[test]
fn startup_after_a_kill_syncs_only_logs_with_records_past_their_checkpoint() {
    let start_after = |use_log: &dyn Fn(&Log)| {
        let disk = SimDisk::new();
        let engine = start(&disk);
        create(&engine, &numbered(10)).unwrap();
        engine.logs().iter().for_each(|log| use_log(log));
        drop(engine);
        disk.restart();
        syncs_of(&disk, || start(&disk))
    };
    let without_logs = {
        let disk = SimDisk::new();
        drop(start(&disk));
        syncs_of(&disk, || start(&disk))
    };
    assert_eq!(start_after(&|_| {}), without_logs);
    let written = |log: &Log| write_one(log).unwrap();
    assert_eq!(start_after(&written), without_logs + 2 * 10);
    let with_checkpoint = |log: &Log| {
        written(log);
        log.flush().unwrap();
    };
    assert_eq!(start_after(&with_checkpoint), without_logs);
}

#[test]
fn with_a_journal_small_appends_to_all_logs_share_one_sync() {
    let disk = SimDisk::new();
    let engine = start(&disk);
    engine.allow_compaction().unwrap();
    let commit = |logs: &[Arc<Log>], bytes: usize| {
        let syncs = syncs_of(&disk, || {
            for log in logs {
                append_to(log, &batch(1, bytes, 1, 1)).unwrap();
                log.request_durable();
            }
            engine.run_pending();
        });
        assert!(logs.iter().all(|log| log.durable_end() == log.end()));
        syncs
    };
    let keep = || engine.keep_journal(Some(256 << 10)).unwrap();
    let metas = numbered(110);
    create(&engine, &metas[..100]).unwrap();
    assert_eq!(commit(&engine.logs(), 1), 100);
    keep();
    assert_eq!(commit(&engine.logs(), 1), 1);
    let created = syncs_of(&disk, || create(&engine, &metas[100..]).unwrap());
    assert_eq!(created, 2 * 10 + 3);

    // The first append allocates the space of the others. The second is larger than an entry.
    let large = [testing::create(&engine, testing::partition(200))];
    let before = engine.stats().journal_bytes;
    for (bytes, journal_bytes) in [(100_000, 0), (70_000, 0), (1000, 4096)] {
        commit(&large, bytes);
        assert_eq!(engine.stats().journal_bytes - before, journal_bytes);
    }

    // One empty block says that nothing is left to replay.
    for log in engine.logs() {
        log.sync().unwrap();
    }
    assert_eq!(syncs_of(&disk, keep), 1);
    let before = disk.operations();
    keep();
    assert_eq!(disk.operations(), before);
}
