//! Commits and syncs while other threads are in the middle of something.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;

use super::machine::Machine;
use super::*;
use crate::testing::{DEADLINE, until};
use crate::{Background, journal};

/// For how long a commit lets another thread try to overtake it.
pub(super) const PAUSE: Duration = Duration::from_millis(150);

/// Whether `change` completes on another thread while a commit pauses: before its sync, or in its callback.
fn overtakes_commit(in_callback: bool, change: fn(&mut Harness)) -> bool {
    let mut machine = Machine::new(1);
    machine.request(&[0], 200).unwrap();
    let (engine, log) = (Arc::clone(machine.engine()), Arc::clone(machine.log(0)));
    let (begin, begun) = mpsc::channel::<()>();
    let (end, ended) = mpsc::channel::<()>();
    let has_overtaken = Arc::new(AtomicBool::new(false));
    let verdict = Arc::clone(&has_overtaken);
    let pause = move || {
        begin.send(()).unwrap();
        verdict.store(ended.recv_timeout(PAUSE).is_ok(), Ordering::Relaxed);
    };
    if in_callback {
        let once = Mutex::new(Some(pause));
        log.on_durable(Box::new(move |_| {
            let pause = once.lock().take();
            if let Some(pause) = pause {
                pause();
            }
        }));
    } else {
        machine.disk.before_sync(pause);
    }
    let harness = &mut machine.logs[0];
    std::thread::scope(|scope| {
        scope.spawn(move || {
            begun.recv_timeout(DEADLINE).unwrap();
            change(harness);
            // Nobody listens after the pause.
            let _ = end.send(());
        });
        engine.run_pending();
    });
    assert!(log.durable_end() <= log.end(), "{log:?}");
    has_overtaken.load(Ordering::Relaxed)
}

/// Otherwise the commit would report an end that other records have taken since.
#[test]
fn truncating_resetting_or_deleting_a_log_waits_for_a_running_journal_commit() {
    let changes: [fn(&mut Harness); 3] = [
        |harness| harness.truncate(1).unwrap(),
        |harness| harness.restart_at(0).unwrap(),
        |harness| harness.engine().delete_log(&meta()).unwrap(),
    ];
    for (n, change) in changes.into_iter().enumerate() {
        for in_callback in [false, true] {
            let has_overtaken = overtakes_commit(in_callback, change);
            assert!(!has_overtaken, "change {n}, in the callback: {in_callback}");
        }
    }
}

/// A seal holds the lock `sync` from its first step to its last.
#[test]
fn a_flush_thread_does_not_block_on_a_log_whose_sync_lock_is_taken() {
    for reason in [FlushReason::Requested, FlushReason::Timer] {
        let mut harness = Harness::new();
        harness.append(1, 1, 200).unwrap();
        let log = Arc::clone(harness.log());
        std::thread::scope(|scope| {
            let _seal = log.sync.lock();
            let flusher = scope.spawn(|| log.run_flush(reason));
            until("the thread is free again", || flusher.is_finished());
        });
        harness.on_committed().unwrap();
        harness.crash_and_recover(1, "after a sync beside a seal");
    }
}

#[test]
fn a_slow_append_does_not_delay_the_commit_of_other_logs() {
    let mut machine = Machine::new(2);
    machine.request(&[0, 1], 200).unwrap();
    let (engine, slow) = (Arc::clone(machine.engine()), Arc::clone(machine.log(0)));
    std::thread::scope(|scope| {
        let _append = slow.writer.lock();
        let committer = scope.spawn(|| journal::commit(&engine.shared));
        until("the commit ends", || committer.is_finished());
    });
    machine.logs[1].on_committed().unwrap();
    engine.run_pending();
    machine.logs[0].on_committed().unwrap();
    machine.survives(4, "beside a slow append");
}

/// That sync does not release the pin, and no append follows that would arm the timer.
#[test]
fn a_log_that_gets_a_journal_entry_during_its_sync_is_synced_again() {
    let mut harness = Harness::stopped(SimDisk::new());
    let with_threads = EngineOptions {
        background: Background::Threads,
        ..engine_options(&harness.disk)
    };
    let engine = Engine::open(Path::new("/data"), with_threads).unwrap();
    let log = engine.create_log(meta(), options()).unwrap();
    harness.log = Some(Arc::clone(&log));
    harness.model.epoch = 1;
    harness.append_flushed(1, 1, 200);
    keep_journal(&engine, true).unwrap();
    let syncing = Arc::clone(&log);
    harness.disk.before_sync(move || {
        syncing.request_durable();
        until("a commit", || syncing.durable_end() == syncing.end());
    });
    harness.append(1, 1, 200).unwrap();
    until("the pin is released", || {
        let pinned_at = log.writer.lock().pinned_at;
        pinned_at.is_some_and(|at| log.has_synced_since(at))
    });
}

#[test]
fn a_log_flush_that_ran_out_of_file_descriptors_is_retried_before_the_next_scheduled_flush() {
    let disk = SimDisk::new();
    let with_threads = EngineOptions {
        background: Background::Threads,
        ..testing::simulated(&disk)
    };
    let engine = Engine::open(Path::new("/data"), with_threads).unwrap();
    let hourly = crate::LogOptions {
        durability: crate::Durability::Replicated,
        flush_interval_ms: 3_600_000,
        ..crate::LogOptions::default()
    };
    let log = engine.create_log(meta(), hourly).unwrap();
    let batch = testing::one_record(1, None, None);
    log.append(&batch, LeaderEpoch::new(1), testing::ms(2))
        .unwrap();
    // As after a roll: the sync must open the directory.
    log.writer.lock().names_dirty = true;
    disk.set_out_of_descriptors(true);
    log.sync().unwrap_err();
    disk.set_out_of_descriptors(false);
    until("the retry", || log.durable_end() == log.end());
}
