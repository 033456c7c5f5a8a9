//! Damage that a start does not read: no reader gets it, and files that follow from the batches are written again.

use super::*;
use crate::data_dir::layout::{self, segment_path};
use crate::log::cold_read;
use crate::log::known_damage;
use crate::log::read_damage;
use crate::log::suspicion;
use crate::recovery::scrub;
use crate::{LogHealth, ReadError};

/// A sealed segment of eight records and a last one of two, after an orderly close. Their timestamps count from 1. Also
/// returns the bytes of a batch.
fn closed() -> (Harness, usize) {
    let mut harness = Harness::new();
    for number in 0..10 {
        if number == 8 {
            harness.seal();
        }
        harness.append(1, 1, 300).unwrap();
    }
    harness.engine().close().unwrap();
    harness.kill();
    let bytes = harness.model.batches[0].bytes.len();
    (harness, bytes)
}

/// Reads like a consumer until the first error. Returns the bytes that it got.
fn consume(log: &Log, bytes_max: usize) -> (Vec<u8>, Option<ReadError>) {
    let (mut from, mut bytes) = (log.log_start(), Vec::new());
    while from < log.end() {
        let slice = log.read(from, log.end(), bytes_max);
        match slice.and_then(|slice| cold_read::bring_in(log, &slice).map(|()| slice)) {
            Ok(slice) => {
                bytes.extend_from_slice(&slice.records);
                from = slice.next;
            }
            Err(error) => return (bytes, Some(error)),
        }
    }
    (bytes, None)
}

fn is_offline(log: &Log) -> bool {
    matches!(log.health(), LogHealth::Offline(_))
}

#[test]
fn a_bit_flip_takes_a_replicated_log_offline_before_corrupt_data_is_served() {
    let (whole, bytes) = closed();
    let path = first_segment(&dir());
    let content = whole.disk.content(&path).unwrap();
    // Each byte of the header and a record, in the first, a middle and the last batch of the segment.
    let places = [0, 3, 7].map(|batch| (0..62).chain([200]).map(move |at| batch * bytes + at));
    for at in places.into_iter().flatten() {
        for (flip, bytes_max) in [(0x01, 1), (0x80, 1 << 20)] {
            let mut harness = Harness::stopped(whole.disk.copy());
            harness.disk.corrupt(&path, at, flip).unwrap();
            harness.open().unwrap();
            known_damage::set_has_other_copy(harness.log(), true);
            let (served, error) = consume(harness.log(), bytes_max);
            let context = format!("{flip} at {at}: {error:?}");
            assert!(content.starts_with(&served), "{context}");
            assert!(matches!(error, Some(ReadError::Offline(_))), "{context}");
            harness.kill();
            harness.open().unwrap();
            assert!(suspicion::is_suspect(harness.log()), "{context}");
        }
    }
}

#[test]
fn a_log_without_other_replicas_stays_online_and_refuses_only_the_corrupt_batch() {
    let (mut harness, bytes) = closed();
    let path = first_segment(&dir());
    harness.disk.corrupt(&path, 3 * bytes + 200, 1).unwrap();
    harness.open().unwrap();
    let log = harness.log();
    assert!(consume(log, 1 << 20).1.is_some());
    let (served, error) = consume(log, 1 << 20);
    assert_eq!(served.len(), 3 * bytes, "a retry ends before the damage");
    assert!(matches!(error, Some(ReadError::Damaged(_))), "{error:?}");
    let behind = log.read(Offset::new(4), log.end(), 1 << 20).unwrap();
    cold_read::bring_in(log, &behind).unwrap();
    assert_eq!(behind.next.get(), 8);
    assert!(!is_offline(log));

    known_damage::set_has_other_copy(log, true);
    assert!(is_offline(log));
}

#[test]
fn an_only_copy_opens_with_a_flipped_bit_in_its_last_batch_after_an_orderly_close() {
    let (mut harness, bytes) = closed();
    let path = segment_path(&dir(), Offset::new(8), SegmentFileKind::Log);
    harness.disk.corrupt(&path, bytes + 200, 1).unwrap();
    assert!(!harness.open().unwrap().clean);
    harness.engine().run_pending();
    assert_eq!(known_damage::damaged_segments(harness.log()), 1);
    harness.append_flushed(1, 1, 100);
    let log = harness.log();
    assert_eq!(consume(log, 1 << 20).0.len(), 9 * bytes);
    let later = log.read(Offset::new(10), log.end(), 1).unwrap();
    cold_read::bring_in(log, &later).unwrap();
    assert_eq!(later.next.get(), 11);
}

#[test]
fn bytes_from_disk_are_verified_once_and_fresh_appends_need_no_verification() {
    let (mut harness, _) = closed();
    harness.open().unwrap();
    harness.append_flushed(1, 1, 100);
    let log = harness.log();
    let read = |from| log.read(Offset::new(from), log.end(), 1).unwrap();
    assert!(read(10).resident);
    for from in [2, 9] {
        let slice = read(from);
        assert!(!slice.resident && !log.is_resident(&slice));
        cold_read::bring_in(log, &slice).unwrap();
        assert!(read(from).resident && log.is_resident(&slice));
    }
    assert!(!read(3).resident);
}

#[test]
fn a_lookup_that_meets_a_corrupt_batch_header_fails_and_takes_the_log_offline() {
    type LookUp = fn(&Log) -> Result<(), ReadError>;
    let by_time: LookUp = |log| log.offset_at_time(ms(4), log.end()).map(drop);
    let by_offset: LookUp = |log| log.first_batch_from(Offset::new(3), log.end()).map(drop);
    let skipping: LookUp = |log| log.read(Offset::new(3), log.end(), 1).map(drop);
    // The lowest bytes of the newest timestamp and of the number of records.
    for (at, look_up) in [(42, by_time), (60, by_offset), (60, skipping)] {
        let (mut harness, bytes) = closed();
        let path = first_segment(&dir());
        harness.disk.corrupt(&path, 3 * bytes + at, 1).unwrap();
        harness.open().unwrap();
        known_damage::set_has_other_copy(harness.log(), true);
        assert!(look_up(harness.log()).is_err(), "byte {at}");
        assert!(is_offline(harness.log()), "byte {at}");
    }
}

#[test]
fn a_missing_segment_takes_the_log_offline_but_running_out_of_descriptors_does_not() {
    let (mut harness, _) = closed();
    harness.open().unwrap();
    let log = harness.log();
    known_damage::set_has_other_copy(log, true);
    harness.disk.set_out_of_descriptors(true);
    assert!(consume(log, 1).1.is_some_and(|error| error.is_transient()));
    assert!(!is_offline(log));
    harness.disk.set_out_of_descriptors(false);
    harness.disk.lose_file(&first_segment(&dir()));
    assert!(consume(log, 1).1.is_some() && is_offline(log));
}

#[test]
fn a_transient_read_error_does_not_take_the_log_offline() {
    let (mut harness, _) = closed();
    harness.open().unwrap();
    let log = harness.log();
    known_damage::set_has_other_copy(log, true);
    let segment = Arc::clone(&log.segments.list()[0]);
    for code in [libc::ETIMEDOUT, libc::EINTR, libc::EAGAIN, libc::ENOMEM] {
        let error = || std::io::Error::from_raw_os_error(code);
        read_damage::on_failed_read(log, segment.read_failed(error()).into());
        let kind = DamageKind::Unreadable(error());
        read_damage::on_failed_read(log, segment.damage(0, Offset::ZERO, kind).into());
        assert!(!is_offline(log), "{}", error());
    }
    let error = std::io::Error::from_raw_os_error(libc::EIO);
    read_damage::on_failed_read(log, segment.read_failed(error).into());
    assert!(is_offline(log));
}

#[test]
fn a_truncation_during_a_read_is_not_mistaken_for_corruption() {
    let (mut harness, _) = closed();
    harness.open().unwrap();
    let log = Arc::clone(harness.log());
    known_damage::set_has_other_copy(&log, true);
    let slice = log.read(Offset::ZERO, log.end(), 1 << 20).unwrap();
    harness.truncate(4).unwrap();
    harness.assign_next_epoch().unwrap();
    harness.append_flushed(6, 1, 100);
    cold_read::bring_in(&log, &slice).unwrap();
    assert!(!is_offline(&log));
}

#[test]
fn corrupt_or_missing_index_and_segment_metadata_files_are_rebuilt() {
    use SegmentFileKind::{Index, Seal};
    let (whole, _) = closed();
    for kind in [Index, Seal] {
        for is_lost in [false, true] {
            let mut harness = Harness::stopped(whole.disk.copy());
            let path = segment_path(&dir(), Offset::ZERO, kind);
            let before = harness.disk.content(&path).unwrap();
            assert!(before.len() > 5, "{kind:?}");
            if is_lost {
                harness.disk.lose_file(&path);
            } else {
                harness.disk.corrupt(&path, 5, 1).unwrap();
            }
            harness.open().unwrap();
            // Only a read or the scrubber finds damage within an index.
            if kind == Index && !is_lost {
                assert!(consume(harness.log(), 1).1.is_none());
            }
            harness.engine().run_pending();
            harness.crash(&mut Dice::new(1));
            let after = harness.disk.content(&path).unwrap();
            if kind == Seal {
                // The time of the first append is not in the batches.
                let checksum = |bytes: &[u8]| crate::Seal::decode(bytes).unwrap().log_checksum;
                assert_eq!(checksum(&after), checksum(&before));
            } else {
                assert_eq!(after, before, "lost: {is_lost}");
            }
        }
    }
}

#[test]
fn scrubbing_triggers_the_repair_of_a_corrupt_index() {
    let (mut harness, _) = closed();
    let path = segment_path(&dir(), Offset::ZERO, SegmentFileKind::Index);
    let before = harness.disk.content(&path).unwrap();
    harness.disk.corrupt(&path, 5, 1).unwrap();
    harness.open().unwrap();
    assert!(scrub::begin(harness.log(), Offset::ZERO).unwrap().is_some());
    harness.engine().run_pending();
    assert_eq!(harness.disk.content(&path).unwrap(), before);
}

#[test]
fn startup_rebuilds_a_missing_index_of_the_active_segment() {
    let mut harness = Harness::with_flushed(8, 1, 300);
    let path = segment_path(&dir(), Offset::ZERO, SegmentFileKind::Index);
    let before = harness.disk.content(&path).unwrap();
    let checkpoint = dir().join(layout::CHECKPOINT);
    let point = harness.disk.content(&checkpoint).unwrap();
    harness.disk.lose_file(&path);
    assert!(harness.kill_and_recover("without an index").index_rebuilt);
    assert_eq!(harness.disk.content(&path).unwrap(), before);
    assert_eq!(harness.disk.content(&checkpoint).unwrap(), point);
    assert!(!harness.kill_and_recover("with an index").index_rebuilt);
}
