//! Truncation is atomic for readers, even if the disk has no space for it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::*;
use crate::data_dir::layout;
use crate::error::{IoError, OfflineReason};
use crate::io::disk::Disk;
use crate::{LogHealth, Position};

/// Appends two batches of one epoch, then two of the next. Returns the position after each.
fn two_epochs(harness: &mut Harness) -> [Position; 2] {
    [(); 2].map(|()| {
        harness.model.epoch += 1;
        harness.append(2, 1, 100).unwrap();
        harness.log().position()
    })
}

/// A follower that combined the old log end with the new epoch would claim to have the records of an epoch up to an
/// offset where only an obsolete epoch had any.
#[test]
fn truncation_changes_log_end_and_epoch_atomically_for_readers() {
    let mut harness = Harness::new();
    for round in 0..200 {
        let [kept, cut] = two_epochs(&mut harness);
        let log = Arc::clone(harness.log());
        let is_over = AtomicBool::new(false);
        let restarts = round % 2 == 1;
        let mut after = kept;
        if restarts {
            (after.start, after.latest_epoch) = (kept.end, None);
        }
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    let seen = log.position();
                    let is_whole = seen == cut || seen == after;
                    assert!(is_whole, "{seen:?} is neither {cut:?} nor {after:?}");
                }
            });
            if restarts {
                harness.restart_at(kept.end.get()).unwrap();
            } else {
                harness.truncate(kept.end.get()).unwrap();
            }
            is_over.store(true, Ordering::Relaxed);
            reader.join().unwrap();
        });
    }
}

/// The follower of a new leader meets a full disk when it truncates records that were never committed. It lacks no
/// records, and continues when there is space.
#[test]
fn a_truncation_that_fails_on_a_full_disk_leaves_the_log_unchanged() {
    let mut harness = Harness::new();
    let [kept, cut] = two_epochs(&mut harness);
    harness.flush().unwrap();
    harness.leave_free(0);
    for _ in 0..3 {
        let refused = harness.truncate(kept.end.get()).unwrap_err();
        assert!(refused.is_transient(), "{refused}");
        assert_eq!(harness.log().position(), cut);
        assert!(!matches!(harness.log().health(), LogHealth::Offline(_)));
        harness.check("nothing was cut");
    }
    harness.model.durable = harness.model.end();
    for seed in 0..20 {
        harness.crash(&mut Dice::new(seed));
        harness.disk.set_capacity(None);
        harness.recover("after a cut that failed");
        harness.leave_free(0);
        assert!(harness.truncate(kept.end.get()).is_err());
    }
    harness.disk.set_capacity(None);
    harness.truncate(kept.end.get()).unwrap();
    harness.check("cut");
    harness.append_flushed(1, 1, 10);
    harness.crash_and_recover(100, "later");
}

/// A replaced leader truncates records of its last epoch, but keeps the first ones. The epoch file does not change
/// then, and the seal is the first file that needs space.
#[test]
fn a_truncation_that_lacks_disk_space_fails_and_leaves_the_log_unchanged() {
    let mut harness = Harness::new();
    harness.model.epoch += 1;
    harness.append(2, 1, 100).unwrap();
    let kept = harness.log().position();
    harness.append_flushed(2, 1, 100);
    let used = harness.disk.used_bytes();
    // From no space at all to space for some of the files.
    for free in 0..400 {
        harness.disk.set_capacity(Some(used + free));
        match harness.truncate(kept.end.get()) {
            Err(refused) => {
                assert!(refused.is_transient(), "{free} bytes free: {refused}");
                let used_now = harness.disk.used_bytes();
                assert_eq!(used_now, used, "reserved space is released");
                harness.check("nothing was cut");
            }
            Ok(()) => {
                assert!(free > 0, "the seal needs space");
                harness.check("cut");
                return;
            }
        }
    }
    panic!("400 bytes are enough for the seal and its indexes");
}

/// The next start would assume that the disk lost acknowledged records.
#[test]
fn a_disk_full_error_does_not_mark_the_data_directory_as_failed() {
    let died = |kind: std::io::ErrorKind| {
        let harness = Harness::new();
        let log = harness.log();
        let error = IoError::on("write", log.dir())(kind.into());
        log.go_offline(OfflineReason::Io(error));
        let note = log.dir().parent().unwrap().join(layout::DIR_DIED);
        harness.disk.file_bytes(&note).is_ok()
    };
    assert!(!died(std::io::ErrorKind::StorageFull));
    assert!(died(std::io::ErrorKind::Other));
}

/// A trim to the log end removes an empty segment, and a concurrent append begins one of the same name. The trim must
/// not remove the new file.
#[test]
fn deleting_all_records_of_a_log_does_not_lose_a_concurrent_append() {
    let mut harness = Harness::new();
    harness.append(1, 1, 100).unwrap();
    harness.log().roll().unwrap();
    let log = Arc::clone(harness.log());
    let (done, appended) = std::sync::mpsc::channel();
    harness.disk.before_removal(move || {
        let append = move || done.send(append_to(&log, &batch(1, 1, 0, 0)));
        let appending = std::thread::spawn(append);
        // The trim may block the append until the file is removed.
        let deadline = Instant::now() + Duration::from_millis(100);
        while !appending.is_finished() && Instant::now() < deadline {
            std::thread::yield_now();
        }
    });
    harness.trim(1).unwrap();
    appended.recv().unwrap().unwrap();
    let report = harness.restart();
    assert_eq!(report.end.get(), 2);
}

/// The reader would get SIGBUS.
#[test]
fn log_truncation_does_not_shrink_a_segment_file_that_a_reader_still_has_memory_mapped() {
    for is_held in [false, true] {
        let mut harness = Harness::with_flushed(4, 1, 100);
        // A segment keeps its map while it is being written.
        harness.reboot(1);
        let log = Arc::clone(harness.log());
        let slice = log.read(Offset::ZERO, log.end(), 1 << 20).unwrap();
        let read_bytes = slice.records.len() as u64;
        let held = is_held.then_some(slice);
        let segment = Arc::clone(&log.segments.list()[0]);
        segment.unmap();
        harness.truncate(1).unwrap();
        let path = segment.path(SegmentFileKind::Log);
        let file_bytes = harness.disk.file_bytes(&path).unwrap();
        assert_eq!(file_bytes >= read_bytes, is_held);
        drop(held);
    }
}

/// The first append after a start replaces the map of the last segment.
#[test]
fn log_truncation_does_not_shrink_a_segment_file_that_a_reader_mapped_before_the_first_append() {
    let mut harness = Harness::with_flushed(2, 1, 100);
    harness.reboot(1);
    let log = Arc::clone(harness.log());
    let held = log.read(Offset::ZERO, log.end(), 1 << 20).unwrap();
    harness.append(1, 1, 100).unwrap();
    assert_eq!(log.segment_count(), 1);
    harness.truncate(1).unwrap();
    let path = log.segments.list()[0].path(SegmentFileKind::Log);
    assert!(harness.disk.file_bytes(&path).unwrap() >= held.records.len() as u64);
}

#[test]
fn a_read_that_the_first_append_after_a_start_overtakes_ends_with_its_map() {
    let mut harness = Harness::with_flushed(2, 1, 100);
    harness.reboot(1);
    let log = Arc::clone(harness.log());
    let segment = Arc::clone(&log.segments.list()[0]);
    let map = log.map_of(&segment).unwrap();
    harness.append(1, 1, 100).unwrap();
    assert_eq!(segment.end(), Offset::new(3));
    let is_found = |offset: u64| {
        let found = log.find_batch(&segment, &map, Offset::new(offset), segment.log_bytes());
        found.unwrap().is_some()
    };
    assert_eq!([1, 2].map(is_found), [true, false]);
}
