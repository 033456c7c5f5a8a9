//! Runs with a journal that end at each of their operations, and in which each sync fails.
//!
//! - J1 every byte before the durable end is in a synced segment, or in an entry that the next start replays
//! - J2 replay writes only bytes that the log has at that position
//!
//! Most runs change log 0. Log 1 then keeps the tail at the first block, so that all old entries are within reach of replay.

use highwater_protocol::ids::StartNumber;

use super::compacted::Keyed;
use super::machine::{Machine, PAGE, Removal, journal_path};
use super::*;
use crate::data_dir::set_aside;
use crate::journal::block::{ENTRY_HEADER_BYTES, HEADER_BYTES, Header};
use crate::{EngineStats, journal};

/// Loses power at each operation of `run` and after it, then lets each of its syncs fail. Most is at stake just before a sync:
/// there the process is also killed, and the power is lost with so many seeds. Returns the counters of the whole run.
pub(super) fn interrupt_everywhere(
    prepare: impl Fn() -> Machine,
    seeds: u64,
    run: impl Fn(&mut Machine) -> Outcome,
) -> EngineStats {
    let mut whole = prepare();
    let (first, syncs_before) = (whole.disk.operations(), whole.disk.syncs());
    run(&mut whole).unwrap();
    let (mut restored_bytes, mut later_syncs) = (0, u64::MAX);
    for at in (first..=whole.disk.operations()).rev() {
        let mut machine = prepare();
        machine.disk.lose_power_at(at);
        // It fails unless only its cleanup was left.
        let _ = run(&mut machine);
        let context = format!("end at operation {at}");
        restored_bytes += if machine.disk.syncs() < later_syncs {
            machine.survives(seeds, &context)
        } else {
            machine.after(Some(0)).recover_whole(&context)
        };
        later_syncs = machine.disk.syncs();
    }
    assert!(restored_bytes > 0, "no start has needed the journal");
    for failing in 0..whole.disk.syncs() - syncs_before {
        let mut machine = prepare();
        machine.disk.fail_sync_after(failing);
        // It goes on unless one of its logs goes offline.
        let _ = run(&mut machine);
        machine.survives(1, &format!("sync {failing} fails"));
    }
    whole.engine().stats()
}

/// Logs on a file system that promises no more than POSIX.
pub(super) fn on_posix(logs: usize) -> Machine {
    let machine = Machine::new(logs);
    machine.disk.sync_directories_separately();
    machine
}

#[test]
fn a_crash_while_enabling_or_disabling_the_journal_loses_no_acknowledged_records() {
    let prepare = || Machine::without_journal(2);
    let stats = interrupt_everywhere(prepare, 4, |machine| {
        machine.keep_journal(true)?;
        machine.write(&[0, 1], 200)?;
        machine.keep_journal(false)?;
        machine.engine().run_pending();
        machine.keep_journal(false)?;
        machine.keep_journal(true)?;
        machine.write(&[0, 1], 200)?;
        machine.logs[0].flush()?;
        machine.write(&[0], 200)?;
        machine.logs[1].flush()?;
        machine.keep_journal(true)?;
        Ok(machine.engine().close()?)
    });
    assert_eq!(stats.journal_commits, 3);
}

#[test]
fn acknowledged_records_survive_a_crash_at_any_step_of_three_journal_wraparounds() {
    let prepare = || on_posix(3);
    let stats = interrupt_everywhere(prepare, 2, |machine| {
        (0..27).try_for_each(|round| machine.write(&[round % 3], 200))
    });
    assert!(stats.journal_bytes >= 3 * RING_BYTES, "{stats:?}");
}

#[test]
fn a_block_that_wraps_around_the_journal_end_is_replayed_fully_or_not_at_all() {
    let prepare = || {
        let mut machine = Machine::new(1);
        for page in 2..7 {
            if page == 4 {
                machine.logs[0].flush().unwrap();
            }
            machine.write(&[0], 200).unwrap();
        }
        machine
    };
    let stats = interrupt_everywhere(prepare, 16, |machine| machine.write(&[0], 5000));
    // After the first block of the file, six of one page and one of two.
    assert_eq!(stats.journal_commits, 7);
    assert_eq!(stats.journal_bytes, RING_BYTES);
}

/// If the block that moves the tail is torn, replay begins at the old one.
#[test]
fn a_crash_while_the_journal_wraps_around_loses_no_durable_records() {
    let prepare = || {
        let mut machine = Machine::new(1);
        for _ in 2..8 {
            // Without the sync that the old pin asks for.
            machine.commit_only(&[0], 200).unwrap();
        }
        machine.logs[0].flush().unwrap();
        machine
    };
    let stats = interrupt_everywhere(prepare, 48, |machine| machine.write(&[0], 5000));
    assert_eq!((stats.journal_commits, stats.journal_overflows), (8, 0));
    assert_eq!(stats.journal_bytes, 10 * PAGE as u64, "one block is empty");
}

#[test]
fn records_synced_through_the_journal_survive_a_crash_at_any_step_of_a_mixed_workload() {
    let prepare = || on_posix(2);
    interrupt_everywhere(prepare, 4, |machine| {
        // Nobody waits for this one.
        machine.logs[0].append(1, 1, 5000)?;
        machine.commit_only(&[0], 200)?;
        machine.commit_only(&[0, 1], 200)?;
        // Beyond the allocation.
        machine.write(&[0], 3000)?;
        machine.write(&[1], 200)?;
        // Too large for an entry, and for the segment.
        machine.logs[0].append(1, 1, 9000)?;
        machine.write(&[0], 100)?;
        machine.logs[1].assign_next_epoch()?;
        machine.logs[1].begin_transaction(10)?;
        machine.write(&[0, 1], 100)?;
        machine.logs[1].abort(10)?;
        machine.write(&[1], 100)?;
        machine.log(1).roll()?;
        machine.refill(1)
    });
}

#[test]
fn journal_replay_does_not_restore_truncated_records() {
    let prepare = || on_posix(2);
    let stats = interrupt_everywhere(prepare, 4, |machine| {
        machine.write(&[0], 200)?;
        // Within the first segment, then at the base of the second.
        machine.logs[0].truncate(2)?;
        machine.write(&[0], 200)?;
        machine.write(&[0], 200)?;
        machine.logs[0].truncate(2)?;
        machine.refill(0)
    });
    assert_eq!(stats.journal_fences, 2);
}

#[test]
fn emptying_a_log_that_has_journal_entries_is_crash_safe() {
    let prepare = || on_posix(2);
    let stats = interrupt_everywhere(prepare, 8, |machine| {
        machine.logs[0].restart_at(0)?;
        machine.refill(0)
    });
    assert_eq!(stats.journal_fences, 1);
}

#[test]
fn deleting_records_that_are_durable_only_in_the_write_ahead_journal_is_crash_safe() {
    let prepare = || on_posix(2);
    let stats = interrupt_everywhere(prepare, 2, |machine| {
        machine.write(&[0], 200)?;
        machine.logs[0].trim(2)?;
        machine.write(&[0], 200)?;
        machine.logs[0].trim(4)?;
        machine.refill(0)
    });
    assert_eq!(stats.journal_fences, 0);
}

#[test]
fn journal_entries_of_a_removed_log_are_not_replayed_into_a_recreated_log() {
    let set_aside: Removal = |engine, meta| set_aside::set_aside_log(engine, meta).map(drop);
    let removals: [Removal; 2] = [Engine::delete_log, set_aside];
    for remove in removals {
        let prepare = || Machine::new(2);
        let stats = interrupt_everywhere(prepare, 4, |machine| {
            machine.replace(0, remove)?;
            machine.refill(0)
        });
        assert_eq!(stats.journal_fences, 1);
    }
}

#[test]
fn a_log_directory_that_is_moved_aside_keeps_its_acknowledged_records_after_a_crash() {
    let machine = Machine::new(1);
    let kept = set_aside::set_aside_log(machine.engine(), &meta()).unwrap();
    let batches = machine.logs[0].model.batches.iter();
    let bytes: Vec<u8> = batches.flat_map(|one| one.bytes.clone()).collect();
    for seed in 0..16 {
        let disk = machine.disk.copy();
        disk.crash(&mut Dice::new(seed));
        let found = disk.content(&first_segment(&kept)).unwrap();
        assert!(found.starts_with(&bytes), "seed {seed}");
    }
}

#[test]
fn the_log_recovers_after_compaction_removes_a_segment_that_has_journal_entries() {
    let write = |keyed: &mut Keyed| -> Outcome {
        keyed.append(&[vec![1, 2, 3]])?;
        Ok(keyed.harness.commit()?)
    };
    let run = |keyed: &mut Keyed| -> Outcome {
        keyed.seal()?;
        keyed.compact()?;
        write(keyed)?;
        write(keyed)
    };
    for step in 0.. {
        let mut keyed = Keyed::new();
        keep_journal(keyed.harness.engine(), true).unwrap();
        for _ in 0..3 {
            write(&mut keyed).unwrap();
        }
        keyed.harness.disk.lose_power_after(step);
        let is_whole = run(&mut keyed).is_ok();
        let stats = keyed.harness.engine().stats();
        keyed.reopen(Some(&mut Dice::new(step)), &format!("step {step}"));
        if is_whole {
            assert!(stats.journal_commits == 3 && stats.segments_compacted > 0);
            return;
        }
    }
}

#[test]
fn logs_recover_from_a_crash_at_any_step_of_journal_replay() {
    let mut machine = Machine::new(2);
    machine.logs[0].truncate(0).unwrap();
    machine.refill(0).unwrap();
    for step in 0.. {
        let mut is_whole = true;
        for crashes in 1..=2 {
            let mut next = machine.after(Some(2 * step + crashes));
            next.disk.sync_directories_separately();
            is_whole &= next.start_and_lose_power(step);
            if crashes == 2 {
                next.start_and_lose_power(step * 7 % 60);
            }
            next.recover_whole(&format!("step {step}, {crashes} crashes"));
        }
        if is_whole {
            return;
        }
    }
}

#[test]
fn replay_ignores_a_forged_journal_block_header_inside_a_record_value() {
    let mut machine = Machine::new(1);
    // The next block takes pages 2 and 3. This header would make the second the newest block, with nothing to replay.
    let position = RING_BYTES + 3 * PAGE as u64;
    let imitation = Header {
        id: [0; 16],
        position,
        tail: position,
        synced_to: position,
        ring_bytes: RING_BYTES,
        entries_bytes: 0,
        entries_crc: crc32fast::hash(&[]),
    };
    let mut value = vec![0; 5000];
    // The count of the record's headers follows the value.
    let value_at = testing::one_record(9, None, Some(&value)).len() - 1 - value.len();
    let at = PAGE - HEADER_BYTES - ENTRY_HEADER_BYTES - value_at;
    value[at..at + HEADER_BYTES].copy_from_slice(&imitation.encode());
    let batch = testing::one_record(9, None, Some(&value));
    let harness = &mut machine.logs[0];
    let written = harness.written(batch.clone(), 2);
    harness.append_written(&batch, vec![written]).unwrap();
    // Without the write-back that follows an allocation.
    harness.log().request_durable();
    journal::commit(&harness.engine().shared);
    harness.on_committed().unwrap();
    let ring = machine.disk.content(&journal_path()).unwrap();
    assert_eq!(Header::decode(&ring[3 * PAGE..]), Ok(imitation));
    assert!(machine.survives(16, "an imitated header") > 0);
}

#[test]
fn journaled_records_survive_a_crash_after_the_count_of_broker_starts_is_raised() {
    let raise = |machine: &Machine| {
        let raised = machine.engine().take_start_after(StartNumber::new(9));
        raised.unwrap();
    };
    let mut machine = Machine::new(2);
    raise(&machine);
    assert!(machine.survives(8, "while it runs") > 0);
    let mut next = machine.after(Some(1));
    next.recover_whole("the next start");
    raise(&next);
    next.survives(1, "after its end");
}

#[test]
fn shutdown_keeps_a_journal_that_has_not_been_replayed_yet() {
    let mut machine = Machine::new(2);
    let mut restored_bytes = 0;
    for seed in 0..8 {
        let mut next = machine.after(Some(seed));
        next.start();
        next.engine().keep_journal(None).unwrap();
        next.engine().close().unwrap();
        restored_bytes += next.survives(0, &format!("seed {seed}"));
    }
    assert!(restored_bytes > 0);
}
