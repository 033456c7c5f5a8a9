//! Rounds of direct syncs, in place of the journal and beside it.

use std::sync::mpsc;

use super::journal_crashes::{interrupt_everywhere, on_posix};
use super::machine::Machine;
use super::*;
use crate::Background;
use crate::testing::{DEADLINE, until};

/// The bytes of a value for which a round is worthwhile, and of one for which it is not.
const MEDIUM: usize = 1000;
const SMALL: usize = 100;

#[test]
fn a_round_takes_medium_appends_and_leaves_small_ones_to_the_journal() {
    let mut machine = Machine::new(3);
    let mut commits_of = |uses_rounds: bool, bytes: usize| {
        machine.engine().use_rounds(uses_rounds);
        let before = machine.engine().stats().journal_commits;
        machine.write(&[0, 1, 2], bytes).unwrap();
        machine.engine().stats().journal_commits - before
    };
    assert_eq!(commits_of(true, MEDIUM), 0);
    assert_eq!(commits_of(true, SMALL), 1);
    assert_eq!(commits_of(false, MEDIUM), 1);
}

#[test]
fn logs_with_a_backlog_in_the_journal_join_the_rounds_one_after_the_other() {
    let engine = testing::start(&SimDisk::new());
    engine.allow_compaction().unwrap();
    engine.replay_journal().unwrap();
    let logs = [0, 1].map(|number| testing::create(&engine, testing::partition(number)));
    let commits_of = |bytes: usize| {
        let before = engine.stats().journal_commits;
        for log in &logs {
            append_to(log, &batch(1, bytes, 1, 1)).unwrap();
            log.request_durable();
        }
        engine.run_pending();
        assert!(logs.iter().all(|log| log.durable_end() == log.end()));
        engine.stats().journal_commits - before
    };
    // These allocate space, and show that a journal is needed.
    for bytes in [500_000, SMALL, SMALL, SMALL, SMALL] {
        commits_of(bytes);
    }
    engine.keep_journal(Some(256 << 10)).unwrap();
    assert_eq!([20_000; 2].map(commits_of), [1, 1]);
    engine.use_rounds(true);
    assert_eq!([20_000; 2].map(commits_of), [1, 0]);
}

#[test]
fn a_file_that_hangs_in_a_round_stops_no_other_log() {
    let disk = SimDisk::new();
    let with_threads = EngineOptions {
        background: Background::Threads,
        ..testing::simulated(&disk)
    };
    let engine = Engine::open(Path::new("/data"), with_threads).unwrap();
    // No timer syncs these logs.
    let hourly = crate::LogOptions {
        durability: crate::Durability::Replicated,
        flush_interval_ms: 3_600_000,
        ..crate::LogOptions::default()
    };
    let [in_round, hanging, queued] = [0, 1, 2].map(|number| {
        let log = engine.create_log(testing::partition(number), hourly.clone());
        let log = log.unwrap();
        append_to(&log, &batch(1, SMALL, 1, 1)).unwrap();
        log.sync().unwrap();
        append_to(&log, &batch(1, MEDIUM, 1, 1)).unwrap();
        log
    });
    let is_durable = |log: &Log| log.durable_end() == log.end();
    let (arrive, arrived) = mpsc::channel::<()>();
    let (go_on, may_go_on) = mpsc::channel::<()>();
    disk.before_sync(move || {
        arrive.send(()).unwrap();
        let _ = may_go_on.recv_timeout(2 * DEADLINE);
    });
    let rounds = &engine.shared.rounds;
    rounds.request_together(&[&in_round, &hanging]);
    arrived.recv_timeout(DEADLINE).unwrap();
    rounds.request(&queued, 0);

    until("the others", || {
        is_durable(&in_round) && is_durable(&queued)
    });
    assert!(rounds.is_stalled() && !is_durable(&hanging));
    go_on.send(()).unwrap();
    until("the end", || is_durable(&hanging) && !rounds.is_stalled());
}

#[test]
fn a_crash_or_a_failed_write_at_any_step_of_a_round_loses_no_durable_record() {
    interrupt_everywhere(
        || on_posix(3),
        4,
        |machine| {
            machine.engine().use_rounds(true);
            machine.write(&[0, 1, 2], MEDIUM)?;
            // The journal and a round have a request of the same log.
            machine.request(&[0, 1], SMALL)?;
            machine.write(&[1, 2], MEDIUM)?;
            // Beyond the allocation, and then in the next segment.
            for _ in 0..3 {
                machine.write(&[0, 2], 4 * MEDIUM)?;
            }
            // The route changes while a request waits.
            machine.request(&[1], MEDIUM)?;
            machine.engine().use_rounds(false);
            machine.write(&[0, 1], SMALL)
        },
    );
}
