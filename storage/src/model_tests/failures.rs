//! Failing syncs and full disks.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::log::retention;

#[test]
fn a_failed_sync_takes_the_log_offline_and_a_restart_discards_unsynced_records() {
    failed_sync(|disk| disk.fail_sync_after(0));
}

/// The note about a failed sync must get its name even if it cannot be synced.
#[test]
fn a_restart_discards_unsynced_records_after_all_syncs_on_the_disk_failed() {
    failed_sync(SimDisk::fail_all_syncs);
}

fn failed_sync(fail: fn(&SimDisk)) {
    let mut harness = Harness::with_flushed(3, 2, 300);
    let durable = harness.log().durable_end();
    harness.append(3, 2, 300).unwrap();
    fail(&harness.disk);
    let told = Arc::new(AtomicUsize::new(0));
    let hear = Arc::clone(&told);
    harness.log().on_durable(Box::new(move |log| {
        assert!(!log.health.is_online());
        hear.fetch_add(1, Ordering::Relaxed);
    }));
    let flushed = harness.log().flush();
    assert!(matches!(flushed, Err(StorageError::Offline(_))));
    assert!(told.load(Ordering::Relaxed) > 0, "waiters are told");
    // A second sync would succeed and prove nothing, so there is none.
    let before = harness.disk.operations();
    assert!(harness.log().flush().is_err());
    harness.engine().run_pending();
    assert_eq!(harness.disk.operations(), before);
    assert_eq!(harness.log().durable_end(), durable);
    let reason = harness.log().health.offline_reason().unwrap();
    assert!(matches!(**reason, OfflineReason::SyncFailed(_)));
    // The next process does not trust the page cache, which still has the lost bytes.
    let report = harness.restart();
    assert!(report.was_poisoned);
    assert_eq!(harness.log().end(), durable);
    harness.check_recovered("after a failed sync");
    harness.append_flushed(1, 1, 10);
    assert!(!harness.reboot(1).was_poisoned);
    harness.check_recovered("and later");
}

#[test]
fn a_full_disk_refuses_appends_but_reads_and_flushes_still_work() {
    let mut harness = Harness::with_flushed(3, 2, 300);
    harness.leave_free(20_000);
    let mut refused = 0;
    for _ in 0..200 {
        match harness.append(1, 2, 800) {
            Ok(()) => harness.check("filling"),
            Err(error) => {
                assert!(matches!(error, AppendError::DiskFull { .. }), "{error}");
                assert!(error.is_retriable());
                refused += 1;
                assert!(matches!(harness.log().health(), crate::LogHealth::DiskFull));
                harness.check("full");
                // Appended data can still be made durable.
                harness.flush().unwrap();
            }
        }
        harness.engine().run_pending();
    }
    assert!(refused > 50);
    // Retention frees space, or the operator does.
    harness.disk.set_capacity(None);
    harness.append(5, 2, 800).unwrap();
    assert!(matches!(harness.log().health(), crate::LogHealth::Online));
    harness.flush().unwrap();
    harness.engine().run_pending();
    harness.check("space again");
    harness.crash_and_recover(5, "after a full disk");
    assert_eq!(harness.log().end().get(), harness.model.end());
}

#[test]
fn running_out_of_disk_space_at_any_point_loses_no_synced_records() {
    for spare in (0..60_000).step_by(1500) {
        let mut harness = Harness::with_flushed(3, 2, 300);
        harness.leave_free(spare);
        for n in 0..40 {
            let _ = harness.append(1, 2, 700);
            if n % 5 == 4 {
                let _ = harness.flush();
                harness.engine().run_pending();
            }
            if n == 30 && harness.log().trim_prefix(Offset::new(20)).is_ok() {
                harness.model.start = 20;
            }
            assert!(harness.log().health.is_online(), "spare {spare}, {n}");
            harness.note_durable();
        }
        harness.check("full");
        harness.crash(&mut Dice::new(spare));
        harness.disk.set_capacity(None);
        harness.recover(&format!("spare {spare}"));
        harness.append_flushed(3, 2, 700);
    }
}

/// A truncation to the start of a segment removes it, and the next append begins another one with that name. The next
/// sync must not continue the index files of the old one.
#[test]
fn a_segment_removed_by_truncation_can_be_recreated_at_the_same_base_offset() {
    let mut harness = Harness::with_flushed(6, 2, 300);
    harness.truncate(0).unwrap();
    assert_eq!(harness.log().segment_count(), 0);
    harness.append_flushed(12, 2, 300);
    harness.check("begun again");
    harness.crash_and_recover(1, "after a crash");
    assert_eq!(harness.log().end().get(), 24);
}

/// The disk has space for the records of a new epoch, but not for the epoch file. If a trim moved the recovery point
/// past the start of the epoch, the next start would assign its records to the previous one.
#[test]
fn leader_epochs_survive_a_crash_after_records_are_deleted_on_a_full_disk() {
    let mut harness = Harness::with_flushed(3, 2, 300);
    harness.log().roll().unwrap();
    harness.append(1, 2, 300).unwrap();
    harness.model.epoch += 1;
    harness.append(2, 2, 300).unwrap();
    harness.disk.refuse_files("leader-epochs");
    assert!(harness.flush().unwrap_err().is_disk_full());
    assert_eq!(harness.log().durable_end(), harness.log().end());
    harness.trim(6).unwrap();
    harness.check("trimmed");
    // After a kill, index and checkpoint are unchanged.
    harness.kill_and_recover("after a kill");
    assert_eq!(harness.model.end(), 12);
}

/// Without a file for the next segment, the old one cannot be finished. That is when the disk needs retention most.
#[test]
fn retention_frees_disk_space_even_if_no_new_file_can_be_created() {
    let mut harness = Harness::new();
    harness.append(30, 2, 700).unwrap();
    harness.append(10, 2, 700).unwrap();
    harness.append_flushed(1, 2, 700);
    let now = ms(i64::MAX);
    harness.log().set_options(LogOptions {
        retention_ms: Some(1),
        ..options()
    });
    let used = harness.disk.used_bytes();
    harness.disk.set_capacity(Some(used));
    harness.disk.refuse_files("");
    let last = harness.log().end();
    let outcome = retention::apply(harness.log(), ExpiryTime::exact(now), harness.log().end());
    assert_eq!(outcome.unwrap().log_start, last);
    assert!(harness.disk.used_bytes() < used);
    harness.model.start = last.get();
    harness.check("after retention");
    harness.crash_and_recover(1, "after a crash");
}

/// After a failed sync of the checkpoint, only the page cache knows the log start. It must be durable before the
/// segments below it go.
#[test]
fn a_log_start_offset_recovered_after_a_failed_sync_survives_a_power_loss() {
    for syncs in 0..4 {
        for seed in 0..20 {
            let context = format!("after {syncs} syncs, seed {seed}");
            let mut harness = Harness::with_flushed(12, 2, 700);
            harness.disk.fail_sync_after(syncs);
            // It may fail or not.
            let _ = harness.log().trim_prefix(Offset::new(19));
            harness.kill();
            harness.open().expect(&context);
            let start = harness.log().log_start();
            harness.crash(&mut Dice::new(seed));
            harness.open().expect(&context);
            assert!(harness.log().log_start() >= start, "{context}");
        }
    }
}
