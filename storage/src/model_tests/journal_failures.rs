//! The journal with failing syncs, a full disk and damaged files.
//!
//! - J4 a full, failed or absent journal delays no request beyond a direct sync: `Machine::write` checks it

use highwater_protocol::ids::BrokerEpoch;

use super::machine::{Machine, PAGE, journal_path};
use super::*;
use crate::data_dir::layout;
use crate::data_dir::set_aside;

const LIFE: BrokerEpoch = BrokerEpoch::new(7);

// ---- failing syncs ----

#[test]
fn partition_logs_stay_online_after_an_fsync_of_the_write_ahead_journal_fails() {
    let mut machine = Machine::new(2);
    machine.disk.fail_sync_after(0);
    machine.write(&[0, 1], 200).unwrap();
    let stats = machine.engine().stats();
    assert!(!stats.journal_is_running && machine.engine().has_failed());
    assert_eq!((stats.journal_commits, stats.sync_failures), (1, 1));
    let ring = machine.disk.content(&journal_path()).unwrap();
    assert!(!machine.uses_journal(0));
    assert!(machine.disk.content(&journal_path()).unwrap() == ring);
    machine.survives(4, "stopped");
    // It is ended, and no other one begins on this disk.
    for _ in 0..2 {
        machine.keep_journal(true).unwrap();
        assert!(!machine.has_journal());
    }
    machine.survives(1, "ended");
}

/// The page cache has the block, so the start after a kill finds it.
#[test]
fn truncated_records_do_not_reappear_on_restart_after_a_failed_journal_fsync() {
    let mut machine = Machine::new(2);
    machine.disk.fail_sync_after(0);
    machine.write(&[0], 200).unwrap();
    machine.logs[0].truncate(0).unwrap();
    machine.refill(0).unwrap();
    machine.survives(2, "truncated");
}

/// The records are only in the journal then, although the page cache has them too.
#[test]
fn the_journal_keeps_the_records_of_a_log_whose_sync_has_failed() {
    let mut machine = Machine::new(2);
    machine.disk.fail_sync_after(0);
    machine.logs[0].flush().unwrap_err();
    // Enough for ten laps.
    for _ in 0..10 * RING_BYTES / PAGE as u64 {
        machine.write(&[1], 20).unwrap();
        machine.keep_journal(true).unwrap();
    }
    let stats = machine.engine().stats();
    assert!(stats.journal_overflows > 0, "{stats:?}");
    assert!(stats.journal_bytes <= RING_BYTES, "{stats:?}");
    assert!(machine.survives(2, "the journal is full") > 0);

    set_aside::set_aside_log(machine.engine(), &meta()).unwrap();
    assert!(machine.uses_journal(1));
}

#[test]
fn shutdown_keeps_the_journal_only_if_a_log_cannot_be_synced() {
    for has_failed_sync in [false, true] {
        let mut machine = Machine::new(2);
        if has_failed_sync {
            machine.disk.fail_sync_after(0);
            machine.logs[0].flush().unwrap_err();
        } else {
            machine.log(0).go_offline(OfflineReason::Interrupted);
        }
        machine.engine().close().unwrap();
        assert_eq!(machine.has_journal(), has_failed_sync);
        machine.survives(8, "closed");
    }
}

#[test]
fn one_offline_log_does_not_stop_other_logs_from_writing_to_the_shared_journal() {
    let mut machine = Machine::new(2);
    machine.log(0).go_offline(OfflineReason::Interrupted);
    for _ in 0..20 {
        machine.write(&[1], 20).unwrap();
    }
    assert!(machine.engine().stats().journal_bytes > 2 * RING_BYTES);
    machine.survives(8, "after two laps");
}

#[test]
fn journal_entries_of_a_deleted_log_are_kept_until_the_deletion_is_durable() {
    let mut machine = Machine::new(2);
    machine.logs[1].flush().unwrap();
    machine.disk.set_out_of_descriptors(true);
    machine.replace(0, Engine::delete_log).unwrap_err();
    machine.disk.set_out_of_descriptors(false);
    machine.write(&[1], 20).unwrap();
    assert!(machine.survives(40, "the directory may come back") > 0);
    for _ in 0..20 {
        machine.write(&[1], 20).unwrap();
    }
    assert!(machine.engine().stats().journal_bytes > 2 * RING_BYTES);
}

/// After an error it is unknown whether `data-dir` names the journal. A second attempt must not replace its file then.
#[test]
fn journal_creation_can_be_retried_safely_after_failing_at_any_step() {
    for step in 0.. {
        let mut machine = Machine::without_journal(1);
        machine.keep_journal(false).unwrap();
        machine.disk.lose_power_after(step);
        let is_whole = machine.keep_journal(true).is_ok();
        machine.disk.lose_power_after(3);
        let _ = machine.keep_journal(true);
        machine.survives(1, &format!("step {step}"));
        machine.disk.lose_power_at(u64::MAX);
        for _ in 0..2 {
            machine.keep_journal(true).unwrap();
        }
        assert!(machine.uses_journal(0), "step {step}");
        if is_whole {
            return;
        }
    }
}

// ---- replay fails ----

/// Three logs after a start whose replay has failed for the first.
fn with_refused_log() -> Machine {
    let mut machine = Machine::new(3).after(None);
    machine.start();
    machine.disk.fail_sync_after(0);
    let opened = machine.engine().open_logs(&|_| Some(options()), &|_| {});
    assert!(matches!(opened[0].result, Err(OpenError::Io(_))));
    assert!(machine.has_journal() && machine.engine().has_failed());
    for n in 1..3 {
        machine.check_opened(n, "beside a refused log");
    }
    machine
}

#[test]
fn keeping_the_journal_to_recover_one_log_does_not_undo_later_changes_to_other_logs() {
    let mut machine = with_refused_log();
    machine.logs[1].truncate(0).unwrap();
    machine.refill(1).unwrap();
    machine.replace(2, Engine::delete_log).unwrap();
    machine.refill(2).unwrap();
    machine.keep_journal(true).unwrap();
    assert!(machine.survives(2, "running") > 0);
    machine.engine().close().unwrap();
    assert!(machine.survives(1, "closed") > 0);
}

#[test]
fn the_write_ahead_journal_is_deleted_once_the_log_that_failed_to_replay_is_recreated() {
    let mut machine = with_refused_log();
    machine.replace(0, Engine::delete_log).unwrap();
    machine.refill(0).unwrap();
    assert!(machine.has_journal());
    machine.survives(1, "replaced");
    machine.keep_journal(true).unwrap();
    assert!(!machine.has_journal());
}

#[test]
fn startup_keeps_the_journal_and_opens_no_log_when_out_of_file_descriptors() {
    let mut machine = Machine::new(2).after(Some(1));
    machine.start();
    machine.disk.set_out_of_descriptors(true);
    let opened = machine.engine().open_logs(&|_| Some(options()), &|_| {});
    assert!(opened.len() == 1 && opened[0].meta.is_none() && opened[0].result.is_err());
    assert!(machine.engine().logs().is_empty());
    machine.disk.set_out_of_descriptors(false);
    assert!(machine.has_journal());
    machine.survives(1, "the next start");
}

// ---- a full disk ----

#[test]
fn no_journal_is_created_if_the_disk_lacks_space_for_it() {
    for spare in (0..40_000).step_by(4000) {
        let mut machine = Machine::without_journal(1);
        machine.keep_journal(false).unwrap();
        machine.logs[0].leave_free(spare);
        let kept = machine.engine().keep_journal(Some(u64::MAX));
        assert!(kept.err().is_none_or(|error| error.is_disk_full()));
        assert!(!machine.engine().has_failed(), "spare {spare}");
        let has_file = machine.disk.content(&journal_path()).is_ok();
        assert_eq!(has_file, spare >= RING_BYTES);
        assert_eq!(machine.uses_journal(0), has_file);
        machine.disk.set_capacity(None);
        machine.survives(2, &format!("spare {spare}"));
    }
}

#[test]
fn truncation_fails_cleanly_if_a_full_disk_prevents_invalidating_journal_entries() {
    let mut machine = Machine::new(2);
    machine.disk.refuse_files(layout::JOURNAL_FENCE);
    let log = Arc::clone(machine.log(0));
    assert!(log.restart_at(Offset::ZERO).unwrap_err().is_disk_full());
    let truncated = log.truncate_suffix(Offset::ZERO);
    assert!(truncated.unwrap_err().is_disk_full());
    assert!(machine.uses_journal(0));
    machine.survives(4, "unchanged");
    let replaced = machine.replace(0, Engine::delete_log);
    assert!(replaced.unwrap_err().is_disk_full());
    machine.survives(4, "deleted");
}

// ---- damage ----

/// Page 1 has a block that is not needed any more. Pages 2 to 4 have the offsets 2 to 4 of both logs.
fn with_four_blocks() -> Machine {
    let mut machine = Machine::new(2);
    machine.engine().begin_life(LIFE).unwrap();
    for harness in &mut machine.logs {
        harness.flush().unwrap();
    }
    for _ in 0..3 {
        machine.write(&[0, 1], 200).unwrap();
    }
    machine
}

/// Recovers logs that may have lost their records from `lost_from` on. Returns the broker epoch that the start reports.
fn recover_damaged(machine: &mut Machine, lost_from: u64, context: &str) -> Option<BrokerEpoch> {
    for harness in &mut machine.logs {
        harness.model.durable = harness.model.durable.min(lost_from);
    }
    machine.recover(context);
    // Damage to the journal concerns all logs, not only those in which it has left a hole.
    machine.engine().reports_incomplete_logs();
    machine.engine().session_evidence().last_broker_epoch
}

#[test]
fn startup_reports_a_corrupt_journal_block_needed_for_replay_and_continues() {
    let mut machine = with_four_blocks();
    // Each field of the header, the header of an entry, and a batch.
    for byte in [0, 4, 8, 24, 32, 40, 48, 52, 60, 150] {
        // Damage to the newest block looks like a torn write.
        for (page, lost_from, is_damage) in
            [(1, 5, false), (2, 2, true), (3, 3, true), (4, 4, false)]
        {
            let context = format!("byte {byte} of page {page}");
            let at = page * PAGE + byte;
            let mut next = machine.after(Some(at as u64));
            next.disk.corrupt(&journal_path(), at, 0x10).unwrap();
            let reported = recover_damaged(&mut next, lost_from, &context);
            assert_eq!(reported, (!is_damage).then_some(LIFE), "{context}");
            let stats = next.engine().stats();
            assert_eq!(stats.journal_was_damaged, is_damage, "{context}");
        }
    }
}

#[test]
fn a_journal_that_is_missing_truncated_or_has_the_wrong_id_is_reported_as_corrupt() {
    let mut machine = with_four_blocks();
    let path = journal_path();
    let own = machine.disk.content(&path).unwrap();
    let foreign = with_four_blocks().disk.content(&path).unwrap();
    let files = [
        None,
        Some(&own[..0]),
        Some(&own[..5 * PAGE]),
        Some(&foreign[..]),
    ];
    for (seed, file) in (0..).zip(files) {
        for has_record in [true, false] {
            let context = format!("file {seed}, {has_record}");
            let mut next = machine.after(Some(seed));
            match file {
                Some(content) => next.disk.plant(&path, content),
                None => next.disk.lose_file(&path),
            }
            if !has_record {
                let record = path.with_file_name(layout::BROKER_EPOCH);
                next.disk.lose_file(&record);
            }
            assert_eq!(recover_damaged(&mut next, 2, &context), None, "{context}");
            assert!(next.engine().stats().journal_was_damaged, "{context}");
        }
    }
}

#[test]
fn journal_replay_skips_a_log_if_the_file_that_records_its_truncation_is_corrupt() {
    let mut machine = with_four_blocks();
    machine.logs[0].truncate(0).unwrap();
    machine.refill(0).unwrap();
    let mut next = machine.after(Some(1));
    let fence = dir().join(layout::JOURNAL_FENCE);
    next.disk.corrupt(&fence, 20, 1).unwrap();
    next.logs[0].model.durable = 1;
    assert_eq!(recover_damaged(&mut next, 5, "a damaged fence"), None);
}

#[test]
fn recovery_still_detects_journal_corruption_after_a_crash_during_startup() {
    let mut machine = with_four_blocks();
    for step in 0.. {
        let mut next = machine.after(Some(step));
        next.disk.corrupt(&journal_path(), 3 * PAGE, 1).unwrap();
        let is_whole = next.start_and_lose_power(step);
        let context = format!("step {step}");
        assert_eq!(recover_damaged(&mut next, 3, &context), None, "{context}");
        if is_whole {
            return;
        }
    }
}

#[test]
fn a_corrupt_write_ahead_journal_does_not_erase_the_saved_broker_epoch_on_every_restart() {
    let mut machine = with_four_blocks();
    machine.disk.corrupt(&journal_path(), 3 * PAGE, 1).unwrap();
    let record = journal_path().with_file_name(layout::BROKER_EPOCH);
    for (is_refused, keeps_record) in [(true, false), (true, true), (false, false)] {
        machine = machine.after(None);
        machine.start();
        if is_refused {
            machine.disk.fail_sync_after(0);
        }
        machine.engine().replay_journal().unwrap();
        assert_eq!(machine.has_journal(), is_refused);
        assert_eq!(machine.disk.content(&record).is_ok(), keeps_record);
        machine.engine().open_logs(&|_| Some(options()), &|_| {});
        machine.engine().begin_life(LIFE).unwrap();
    }
}

/// Replay then begins at the tail of the block before.
#[test]
fn truncated_records_do_not_reappear_after_a_crash_that_corrupts_the_last_journal_write() {
    let mut machine = Machine::new(2);
    for harness in &mut machine.logs {
        harness.flush().unwrap();
    }
    machine.write(&[1], 200).unwrap();
    machine.logs[1].flush().unwrap();
    machine.logs[0].truncate(0).unwrap();
    machine.write(&[0], 1500).unwrap();
    assert_eq!(machine.engine().stats().journal_commits, 2);
    machine.disk.corrupt(&journal_path(), 2 * PAGE, 1).unwrap();
    machine.survives(1, "without the newest block");
}

#[test]
fn a_segment_that_lost_fsynced_data_is_reported_as_corrupt_despite_journal_replay() {
    let mut machine = Machine::new(1);
    machine.logs[0].flush().unwrap();
    let mut next = machine.after(None);
    let path = first_segment(&dir());
    let content = next.disk.content(&path).unwrap();
    next.disk.plant(&path, &content[..100]);
    next.start();
    let opened = testing::open_only_log(next.engine());
    assert!(matches!(opened, Err(OpenError::Damaged(_))), "{opened:?}");
}
