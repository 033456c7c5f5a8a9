//! Random sequences of operations match the model.

use super::*;

#[derive(Debug, Clone)]
enum Op {
    /// So many batches of so many records of so many bytes.
    Append(usize, usize, usize),
    Transact(u64),
    Flush,
    Roll,
    Epoch,
    AssignEpoch,
    /// A sync that may leave the epochs and the checkpoint to a later one.
    Sync,
    /// Appends a batch with so many bytes, and requests that it becomes durable, by the journal if possible.
    Commit(usize),
    /// With or without permission to run.
    KeepJournal(bool),
    UseRounds(bool),
    ShareCheckpoints,
    Timer,
    Truncate(u64),
    Trim(u64),
    RestartAt(u64),
    RunPending,
    WriteBack(u64),
    Crash(u64),
    Restart,
    Close,
    FailSync(u64),
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        10 => (1usize..4, 1usize..5, 1usize..900)
            .prop_map(|(batches, records, bytes)| Op::Append(batches, records, bytes)),
        // Some are larger than a segment.
        2 => (1usize..4, 1usize..5, 1usize..5000)
            .prop_map(|(batches, records, bytes)| Op::Append(batches, records, bytes)),
        8 => any::<u64>().prop_map(Op::Transact),
        3 => Just(Op::Flush),
        4 => Just(Op::Sync),
        10 => (1usize..600).prop_map(Op::Commit),
        6 => prop::bool::weighted(0.85).prop_map(Op::KeepJournal),
        2 => any::<bool>().prop_map(Op::UseRounds),
        4 => Just(Op::ShareCheckpoints),
        6 => Just(Op::Timer),
        2 => Just(Op::Roll),
        1 => Just(Op::Epoch),
        1 => Just(Op::AssignEpoch),
        2 => (0u64..100).prop_map(Op::Truncate),
        2 => (0u64..100).prop_map(Op::Trim),
        1 => (0u64..200).prop_map(Op::RestartAt),
        4 => Just(Op::RunPending),
        2 => any::<u64>().prop_map(Op::WriteBack),
        3 => any::<u64>().prop_map(Op::Crash),
        1 => Just(Op::Restart),
        1 => Just(Op::Close),
        1 => (0u64..3).prop_map(Op::FailSync),
    ]
}

/// The log must be online unless a sync failed.
fn or_offline<E: std::fmt::Debug>(outcome: Result<(), E>, log: &Log) -> bool {
    match outcome {
        Ok(()) => true,
        Err(error) => {
            assert!(!log.health.is_online(), "{error:?}");
            false
        }
    }
}

fn run(ops: &[Op]) {
    let has_transactions = ops.iter().any(|op| matches!(op, Op::Transact(_)));
    let mut harness = match has_transactions {
        true => Harness::with_newest_format(),
        false => Harness::new(),
    };
    for (n, op) in ops.iter().enumerate() {
        let context = format!("op {n}: {op:?}");
        let mut online = true;
        let log = Arc::clone(harness.log());
        match op {
            Op::Append(batches, records, bytes) => {
                online = or_offline(harness.append(*batches, *records, *bytes), &log);
            }
            Op::Transact(choice) => online = or_offline(harness.transact(*choice), &log),
            Op::Flush => online = or_offline(harness.flush(), &log),
            Op::Sync => online = or_offline(harness.sync(), &log),
            Op::Commit(bytes) => {
                online = or_offline(harness.append(1, 1, *bytes), &log)
                    && or_offline(harness.commit(), &log);
            }
            // If a sync fails, the log goes on without a journal.
            Op::KeepJournal(may_run) => drop(keep_journal(harness.engine(), *may_run)),
            Op::UseRounds(uses) => harness.engine().use_rounds(*uses),
            Op::ShareCheckpoints => harness.share_checkpoints(),
            Op::Timer => harness.fire_timer(),
            Op::Roll => online = or_offline(log.roll(), &log),
            Op::Epoch => harness.model.epoch += 1,
            Op::AssignEpoch => online = or_offline(harness.assign_next_epoch(), &log),
            Op::Truncate(percent) => {
                let (start, end) = (harness.model.start, harness.model.end());
                let to = start + (end - start) * percent / 100;
                if harness.model.boundary(to) >= start {
                    online = or_offline(harness.truncate(to), &log);
                } else {
                    let refused = log.truncate_suffix(Offset::new(to)).unwrap_err();
                    online = log.health.is_online();
                    let below_start = matches!(refused, StorageError::OutOfRange { .. });
                    assert!(below_start || !online, "{context}: {refused}");
                }
            }
            Op::RestartAt(percent) => {
                let to = harness.model.end() * percent / 100 + percent / 10;
                online = or_offline(harness.restart_at(to), &log);
            }
            Op::Trim(percent) => {
                let (start, end) = (harness.model.start, harness.model.end());
                let to = start + (end - start) * percent / 99;
                online = or_offline(harness.trim(to.min(end)), &log);
            }
            Op::RunPending => {
                harness.engine().run_pending();
                online = log.health.is_online();
            }
            Op::WriteBack(seed) => harness.disk.write_back_some(&mut Dice::new(*seed)),
            Op::FailSync(after) => harness.disk.fail_sync_after(*after),
            Op::Crash(seed) => {
                drop(log);
                harness.note_durable();
                harness.crash_and_recover(*seed, &context);
                continue;
            }
            Op::Restart => {
                drop(log);
                let end = harness.model.end();
                harness.kill_and_recover(&context);
                let found = harness.model.end();
                assert_eq!(found, end, "{context}: a killed process loses nothing");
                continue;
            }
            Op::Close => {
                drop(log);
                let closed = harness.engine().close();
                let end = harness.model.end();
                harness.note_durable();
                let report = harness.kill_and_recover(&context);
                if closed.is_ok() && !report.was_poisoned {
                    assert_eq!(harness.model.end(), end, "{context}");
                    assert_eq!(harness.log().durable_end().get(), end, "{context}");
                    assert!(report.clean, "{context}: {report:?}");
                }
                continue;
            }
        }
        harness.note_durable();
        if online && log.health.is_online() {
            harness.check(&context);
        } else {
            // S5: after a failure nothing becomes durable, and nothing is appended.
            let durable = log.durable_end();
            let epoch = LeaderEpoch::new(1000);
            let refused = log.append(&batch(1, 1, 0, 0), epoch, ms(0)).unwrap_err();
            assert!(matches!(refused, AppendError::Offline { .. }));
            assert!(log.flush().is_err());
            assert_eq!(log.durable_end(), durable);
            drop(log);
            harness.kill_and_recover(&context);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        max_shrink_iters: 2000,
        ..crate::testing::seeded()
    })]

    #[test]
    fn any_sequence_of_log_operations_matches_the_model(ops in prop::collection::vec(op(), 1..94)) {
        run(&ops);
    }
}

/// If an empty segment that recovery has removed reappeared after a power loss, it would hide records appended to the
/// previous segment.
#[test]
fn an_empty_segment_removed_by_recovery_does_not_reappear_after_another_crash() {
    let append = Op::Append(1, 1, 1);
    for seed in 0..300 {
        run(&[
            append.clone(),
            Op::Roll,
            Op::Flush,
            Op::Crash(seed),
            append.clone(),
            Op::Roll,
            Op::Crash(seed * 31),
            Op::Crash(seed * 77),
            append.clone(),
            Op::Flush,
            Op::Crash(seed * 131),
        ]);
    }
}

/// An append that does not fit into an empty segment must not begin another one with the same file: closing the first
/// would truncate the records of the second.
#[test]
fn an_append_larger_than_the_segment_size_survives_a_roll_and_a_crash() {
    let append = |bytes| Op::Append(3, 2, bytes);
    run(&[
        append(100),
        Op::Roll,
        append(5000),
        Op::Flush,
        Op::Roll,
        Op::RunPending,
        Op::Crash(1),
        append(100),
        Op::Restart,
    ]);
}

/// A crash may bring back a trimmed segment. Recovery keeps it if it is the last one, and removes it after a roll.
#[test]
fn a_close_is_clean_after_a_crash_has_brought_back_a_trimmed_segment() {
    for seed in (0..100).chain([8_869_027_751_491_022_359]) {
        for before_close in [Op::Roll, Op::Flush] {
            run(&[
                Op::Append(1, 1, 230),
                Op::Commit(1),
                Op::Close,
                Op::Trim(99),
                Op::Crash(seed),
                before_close,
                Op::Close,
                Op::Commit(1),
                Op::Flush,
                Op::Crash(seed),
                Op::Close,
            ]);
        }
    }
}
