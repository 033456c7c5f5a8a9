//! Crashes at each operation of a run, and of the recovery after it.

use super::*;

/// A run that includes every kind of operation. Stops at the first failure.
fn scripted(harness: &mut Harness) -> bool {
    let mut go = || -> Result<(), Box<dyn std::error::Error>> {
        harness.append(2, 3, 200)?;
        harness.flush()?;
        harness.append(3, 2, 700)?;
        harness.append(4, 3, 900)?;
        harness.log().roll()?;
        harness.engine().run_pending();
        harness.note_durable();
        harness.append(2, 3, 300)?;
        harness.engine().allow_compaction()?;
        harness.begin_transaction(10)?;
        harness.begin_transaction(11)?;
        harness.assign_next_epoch()?;
        harness.append(2, 1, 300)?;
        harness.abort(10)?;
        harness.flush()?;
        harness.append(3, 1, 500)?;
        harness.begin_transaction(10)?;
        harness.abort(11)?;
        let end = harness.model.end();
        harness.truncate(end - 5)?;
        harness.model.epoch += 1;
        harness.append(2, 3, 400)?;
        harness.abort(11)?;
        harness.flush()?;
        harness.trim(harness.model.batches[7].base)?;
        harness.begin_transaction(11)?;
        harness.append(3, 2, 1500)?;
        harness.abort(11)?;
        harness.engine().run_pending();
        harness.note_durable();
        harness.truncate(harness.model.start + 4)?;
        harness.append(1, 2, 100)?;
        harness.restart_at(harness.model.end() + 7)?;
        harness.append(3, 2, 900)?;
        harness.flush()?;
        harness.restart_at(harness.model.start - 5)?;
        harness.append(2, 2, 200)?;
        harness.engine().close()?;
        harness.model.durable = harness.model.end();
        Ok(())
    };
    let whole = go().is_ok();
    if harness.log.is_some() {
        harness.note_durable();
    }
    whole
}

#[test]
fn the_log_recovers_from_a_crash_at_any_disk_operation() {
    crash_at_every_operation(Harness::new, 4);
}

#[test]
fn a_journaled_log_recovers_from_a_crash_at_any_disk_operation() {
    let prepare = || {
        let mut harness = Harness::new();
        keep_journal(harness.engine(), true).unwrap();
        harness.commits_appends = true;
        harness
    };
    let mut whole = prepare();
    assert!(scripted(&mut whole));
    let stats = whole.engine().stats();
    let is_used = stats.journal_commits > 0 && stats.journal_fences > 0;
    assert!(is_used, "{stats:?}");
    crash_at_every_operation(prepare, 1);
}

fn crash_at_every_operation(prepare: fn() -> Harness, seeds: u64) {
    let operations = prepare().operations_of(&|harness| assert!(scripted(harness)));
    assert!(operations.end - operations.start > 100, "{operations:?}");
    for at in operations {
        for seed in 0..seeds {
            let mut harness = prepare();
            harness.disk.lose_power_at(at);
            assert!(!scripted(&mut harness));
            let context = format!("crash at operation {at}, seed {seed}");
            let report = harness.crash_and_recover(seed * 1_000_003 + at, &context);
            // S2: a second recovery gives the same result and truncates nothing.
            let end = harness.model.end();
            let again = harness.restart();
            assert_eq!(again.end.get(), end, "{context}: {report:?} {again:?}");
            assert_eq!(again.cut_bytes, 0, "{context}");
            harness.check_recovered(&context);
            // The log is usable.
            harness.model.epoch += 5;
            harness.append_flushed(2, 2, 300);
            harness.check(&context);
        }
    }
}

#[test]
#[ignore = "second tier"]
fn the_log_survives_a_second_crash_at_any_step_of_recovery() {
    let operations = Harness::new().operations_of(&|harness| assert!(scripted(harness)));
    for at in operations.step_by(7) {
        for step in 0.. {
            let mut harness = Harness::new();
            harness.disk.lose_power_at(at);
            scripted(&mut harness);
            let mut dice = Dice::new(at * 31 + step);
            harness.crash(&mut dice);
            harness.disk.lose_power_after(step);
            if harness.open().is_ok() {
                break;
            }
            harness.crash(&mut dice);
            let context = format!("crash at {at}, again at step {step} of the recovery");
            harness.recover(&context);
        }
    }
}

/// A truncation inside a sealed segment removes the later of its two epochs. A start that finds the old seal with the
/// new epochs must not take records of the later epoch for records of the earlier one.
#[test]
fn leader_epochs_stay_correct_after_a_crash_while_truncating_a_rolled_segment() {
    let prepare = || {
        let mut harness = Harness::new();
        harness.append(3, 2, 200).unwrap();
        harness.model.epoch += 1;
        harness.append(3, 2, 200).unwrap();
        harness.seal();
        harness.append_flushed(2, 1, 200);
        harness
    };
    let cut = |harness: &mut Harness| harness.truncate(4);
    let operations = prepare().operations_of(&|harness| cut(harness).unwrap());
    assert!(operations.end - operations.start > 10, "{operations:?}");
    for at in operations.clone() {
        for seed in 0..8 {
            let mut harness = prepare();
            harness.disk.lose_power_at(at);
            assert!(cut(&mut harness).is_err());
            let context = format!("crash at operation {at} of {operations:?}, seed {seed}");
            harness.crash_and_recover(seed * 1_000_003 + at, &context);
        }
    }
}

/// A segment that gets no space must not leave its name in the directory. A power loss could bring the name back, and
/// the log would end there, before acknowledged records.
#[test]
fn a_crash_after_a_failed_segment_roll_on_a_full_disk_loses_no_synced_records() {
    let prepare = || {
        let harness = Harness::with_flushed(2, 2, 1000);
        harness.leave_free(0);
        harness
    };
    let run = |harness: &mut Harness| {
        harness.append(3, 2, 5000).unwrap_err();
        // The previous segment has space for this.
        harness.append(1, 1, 100).unwrap();
        let _ = harness.flush();
    };
    let mut harness = prepare();
    let operations = harness.operations_of(&run);
    assert_eq!(harness.log().durable_end().get(), 5);
    for at in operations.start..=operations.end {
        for seed in 0..8 {
            let mut harness = prepare();
            harness.disk.lose_power_at(at);
            run(&mut harness);
            harness.model.durable = harness.log().durable_end().get();
            harness.crash(&mut Dice::new(seed * 1_000_003 + at));
            harness.disk.set_capacity(None);
            let context = format!("crash at operation {at} of {operations:?}, seed {seed}");
            harness.recover(&context);
        }
    }
}
