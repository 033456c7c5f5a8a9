//! The schedule of a scrubbing round, and what scrubbing finds on a decaying disk.

use std::path::Path;

use highwater_protocol::ids::LeaderEpoch;
use proptest::prelude::*;

use super::ScrubNext::{Scrub, WaitUntil};
use super::*;
use crate::data_dir::set_aside;
use crate::io::sim_disk::SimDisk;
use crate::log::cold_read;
use crate::log::known_damage;
use crate::log::suspicion;
use crate::recovery::scrub;
use crate::testing::{self, create, first_segment, meta, ms, one_record, open_only_log};
use crate::{LogHealth, OfflineReason, ReadError};

fn sealed(partition: u32, base: u64, bytes: u64) -> SealedSegment {
    SealedSegment {
        key: SegmentKey {
            topic_id: TopicId::from_bytes([1; 16]),
            partition: PartitionId::new(partition),
            base: Offset::new(base),
        },
        bytes,
    }
}

#[test]
fn scrubbing_is_paced_over_the_interval_in_proportion_to_segment_size() {
    let segments = [sealed(0, 0, 100), sealed(0, 9, 300), sealed(2, 0, 600)];
    let mut round = ScrubRound::begin(ms(5000));
    let mut next = |now| round.next(&segments, ms(now), 1000);
    assert_eq!(next(5000), Scrub(segments[0]));
    assert_eq!(next(5000), Scrub(segments[0]), "not done yet");
    round.on_done(segments[0].key);
    let mut next = |now| round.next(&segments, ms(now), 1000);
    assert_eq!(next(5001), WaitUntil(ms(5100)));
    assert_eq!(next(5100), Scrub(segments[1]));
    round.on_done(segments[1].key);
    assert_eq!(round.next(&segments, ms(5200), 1000), WaitUntil(ms(5400)));
    // Overdue segments are due at once. The next round begins when the interval is over.
    assert_eq!(round.next(&segments, ms(5900), 1000), Scrub(segments[2]));
    round.on_done(segments[2].key);
    assert_eq!(round.next(&segments, ms(5950), 1000), WaitUntil(ms(6000)));
    assert_eq!(round.next(&segments, ms(6000), 1000), Scrub(segments[0]));
    // A clock that was set back does not stop scrubbing for years.
    let mut ahead = ScrubRound::begin(ms(i64::MAX));
    assert_eq!(ahead.next(&segments, ms(7), 1000), Scrub(segments[0]));
    let next = ahead.next(&[], ms(7), 1000);
    assert_eq!(next, WaitUntil(ms(1007)), "nothing is there");
}

proptest! {
    #![proptest_config(testing::seeded())]

    /// If every segment is scrubbed as soon as it is due, each is scrubbed once per interval, in order.
    #[test]
    fn every_segment_is_scrubbed_once_in_an_interval(
        sizes in prop::collection::vec(1u64..1_000_000, 1..20),
        interval in 1i64..1_000_000,
        restart_at in 0usize..20,
    ) {
        let segment = |(n, bytes): (usize, u64)| sealed(n as u32 / 3, n as u64, bytes);
        let segments: Vec<_> = sizes.into_iter().enumerate().map(segment).collect();
        let (mut now, mut round) = (50, ScrubRound::begin(ms(50)));
        let mut done = Vec::new();
        while done.len() < segments.len() * 2 {
            match round.next(&segments, ms(now), interval) {
                Scrub(segment) => {
                    done.push(segment);
                    round.on_done(segment.key);
                    if done.len() == segments.len() {
                        prop_assert!(now < 50 + interval);
                    }
                }
                WaitUntil(then) => {
                    prop_assert!(then.millis() > now, "waiting ends");
                    now = then.millis();
                }
            }
            if done.len() == restart_at {
                round = ScrubRound::decode(&round.encode()).unwrap();
            }
        }
        prop_assert!(now >= 50 + interval && now < 50 + interval * 2);
        prop_assert_eq!(&done[..segments.len()], &segments[..]);
        prop_assert_eq!(&done[segments.len()..], &segments[..]);
    }
}

/// A log with three sealed segments and an active one. Another replica has a copy.
fn old_log() -> (SimDisk, Arc<Engine>, Arc<Log>) {
    let disk = SimDisk::new();
    let engine = testing::start(&disk);
    let log = create(&engine, meta());
    known_damage::set_has_other_copy(&log, true);
    for n in 0..4u8 {
        for m in 0..5 {
            let batch = one_record(m, None, Some(&[n; 400]));
            log.append(&batch, LeaderEpoch::new(3), ms(m)).unwrap();
        }
        if n < 3 {
            log.roll().unwrap();
        }
    }
    engine.run_pending();
    (disk, engine, log)
}

/// Scrubs a segment to its end, and returns the number of bytes read.
fn scrub(log: &Log, base: Offset) -> (u64, ScrubStep) {
    let mut scrub = scrub::begin(log, base).unwrap().unwrap();
    let mut read = 0;
    loop {
        match scrub.step(300).unwrap() {
            ScrubStep::Read { bytes } => read += bytes,
            ScrubStep::Healthy { bytes } => return (read + bytes, ScrubStep::Healthy { bytes }),
            other => return (read, other),
        }
    }
}

fn damage_of(step: &ScrubStep) -> &crate::Damage {
    match step {
        ScrubStep::Damaged(StorageError::Offline(reason)) => match &**reason {
            OfflineReason::Damaged(damage) => damage,
            other => panic!("{other}"),
        },
        other => panic!("{other:?}"),
    }
}

#[test]
fn scrubbing_reads_healthy_segments_fully_and_reports_no_corruption() {
    let (_, engine, log) = old_log();
    let segments = scrub::all_sealed_segments(&engine);
    assert_eq!(segments.len(), 3, "the growing one is not among them");
    for segment in &segments {
        let (read, end) = scrub(&log, segment.key.base);
        assert!(matches!(end, ScrubStep::Healthy { .. }), "{end:?}");
        assert_eq!(read, segment.bytes);
    }
    assert!(matches!(log.health(), LogHealth::Online));
    assert!(scrub::begin(&log, log.end()).unwrap().is_none());
}

#[test]
fn scrubbing_reports_a_flipped_bit_with_its_batch_position_and_offset() {
    let (disk, engine, log) = old_log();
    let second = scrub::all_sealed_segments(&engine)[1];
    let path = layout::segment_path(log.dir(), second.key.base, SegmentFileKind::Log);
    let batch = usize::try_from(second.bytes / 5).unwrap();
    disk.corrupt(&path, batch * 2 + 100, 0x04).unwrap();
    let end = scrub(&log, second.key.base).1;
    let damage = damage_of(&end);
    assert!(matches!(damage.kind, DamageKind::Batch(_)), "{damage}");
    assert_eq!(damage.position, batch as u64 * 2);
    assert_eq!(damage.offset.get(), second.key.base.get() + 2);
    assert!(matches!(log.health(), LogHealth::Offline(_)));
    assert!(
        scrub::all_sealed_segments(&engine).is_empty(),
        "nothing more to find"
    );
    assert!(!engine.has_failed(), "the disk answered");
    let size = disk.content(&path).unwrap().len() as u64;
    assert_eq!(size, second.bytes, "nothing is cut");
}

/// The broker is restarted before the replica is rebuilt. Recovery does not read sealed segments, so without a record
/// of the damage, the damaged log would be used again.
#[test]
fn a_log_found_corrupt_by_scrubbing_is_suspect_after_a_restart() {
    for is_closed in [false, true] {
        let (disk, engine, log) = old_log();
        disk.corrupt(&first_segment(log.dir()), 700, 0x04).unwrap();
        let end = scrub(&log, Offset::ZERO).1;
        let found = damage_of(&end).to_string();
        if is_closed {
            engine.close().unwrap();
        }
        drop((log, engine));
        let start = || {
            disk.restart();
            let engine = testing::start(&disk);
            let opened = open_only_log(&engine);
            (engine, opened)
        };
        for _ in 0..2 {
            let (_engine, opened) = start();
            let log = opened.unwrap().0;
            assert!(suspicion::is_suspect(&log) && suspicion::is_incomplete(&log));
        }
        // The metadata log is opened alone.
        disk.restart();
        let options = crate::LogOptions::default();
        let alone = testing::start(&disk).open_log(&meta(), &options).unwrap();
        let error = alone.result.unwrap_err().to_string();
        assert!(error.contains(&found), "{error}");
        // The log that takes its place is not affected.
        let (engine, _) = start();
        set_aside::set_aside_log(&engine, &meta()).unwrap();
        create(&engine, meta());
        drop(engine);
        assert!(!suspicion::is_suspect(&start().1.unwrap().0));
    }
}

/// An only copy in whose second batch the scrubber has found a flipped bit.
fn scrubbed_only_copy() -> (SimDisk, Arc<Engine>, Arc<Log>) {
    let (disk, engine, log) = old_log();
    let path = first_segment(log.dir());
    engine.close().unwrap();
    drop((log, engine));
    disk.corrupt(&path, 700, 0x04).unwrap();
    disk.restart();
    let engine = testing::start(&disk);
    let (log, _) = open_only_log(&engine).unwrap();
    let end = scrub(&log, Offset::ZERO).1;
    assert!(matches!(end, ScrubStep::Damaged(_)), "{end:?}");
    assert_eq!(known_damage::damaged_segments(&log), 1);
    (disk, engine, log)
}

#[test]
fn an_only_copy_that_scrubbing_finds_corrupt_refuses_only_the_damaged_batch() {
    let (disk, engine, log) = scrubbed_only_copy();
    let read = |from| {
        let slice = log.read(Offset::new(from), log.end(), 1 << 20)?;
        cold_read::bring_in(&log, &slice).map(|()| slice.next.get())
    };
    assert_eq!(read(0).unwrap(), 1);
    assert!(matches!(read(1), Err(ReadError::Damaged(_))));
    assert_eq!(read(2).unwrap(), 5);
    let batch = one_record(9, None, Some(b"new"));
    log.append(&batch, LeaderEpoch::new(3), ms(9)).unwrap();
    engine.close().unwrap();
    drop((log, engine));
    disk.restart();
    open_only_log(&testing::start(&disk)).unwrap();
}

#[test]
fn a_damaged_only_copy_goes_offline_when_there_is_another_copy_unless_the_damage_was_trimmed() {
    let (_disk, _engine, log) = scrubbed_only_copy();
    log.trim_prefix(Offset::new(5)).unwrap();
    assert_eq!(known_damage::damaged_segments(&log), 0);
    known_damage::set_has_other_copy(&log, true);
    assert!(matches!(log.health(), LogHealth::Online));

    let (disk, engine, log) = scrubbed_only_copy();
    known_damage::set_has_other_copy(&log, true);
    assert!(matches!(log.health(), LogHealth::Offline(_)));
    drop((log, engine));
    disk.restart();
    let engine = testing::start(&disk);
    assert!(suspicion::is_suspect(&open_only_log(&engine).unwrap().0));
}

/// The leader epoch of a batch is not covered by the batch's own checksum, but by the seal.
#[test]
fn scrubbing_detects_a_corrupt_leader_epoch() {
    let (disk, _engine, log) = old_log();
    disk.corrupt(&first_segment(log.dir()), 15, 0x01).unwrap();
    let end = scrub(&log, Offset::ZERO).1;
    let damage = damage_of(&end);
    let by_seal = matches!(damage.kind, DamageKind::SealChecksum { .. });
    let by_epoch = matches!(damage.kind, DamageKind::EpochWentBack { .. });
    assert!(by_seal || by_epoch, "{damage}");
}

#[test]
fn a_segment_deleted_during_scrubbing_is_not_reported_as_corrupt() {
    let (disk, _engine, log) = old_log();
    let path = layout::segment_path(log.dir(), Offset::new(5), SegmentFileKind::Log);
    // Even if the bytes that were read are wrong.
    let mut scrub = scrub::begin(&log, Offset::new(5)).unwrap().unwrap();
    scrub.step(300).unwrap();
    disk.corrupt(&path, 700, 0x10).unwrap();
    log.restart_at(Offset::new(1000)).unwrap();
    let end = loop {
        match scrub.step(300).unwrap() {
            ScrubStep::Read { .. } => {}
            other => break other,
        }
    };
    assert!(matches!(end, ScrubStep::Gone), "{end:?}");
    assert!(matches!(log.health(), LogHealth::Online));
}

#[test]
fn scrubbing_takes_the_log_offline_if_a_segment_file_is_missing() {
    let (disk, _engine, log) = old_log();
    disk.lose_file(&first_segment(log.dir()));
    assert!(scrub::begin(&log, Offset::ZERO).unwrap().is_none());
    assert!(matches!(log.health(), LogHealth::Offline(_)));
}

#[test]
fn scrub_progress_survives_a_restart() {
    let (disk, engine, log) = old_log();
    let mut round = scrub::saved_round(&engine, ms(70));
    assert_eq!(round, ScrubRound::begin(ms(70)));
    scrub::save_round(&engine, &round).unwrap();
    assert_eq!(scrub::saved_round(&engine, ms(99)), round);
    round.on_done(scrub::all_sealed_segments(&engine)[1].key);
    scrub::save_round(&engine, &round).unwrap();
    drop((log, engine));
    disk.restart();
    let engine = testing::start(&disk);
    assert_eq!(scrub::saved_round(&engine, ms(99)), round);
    disk.corrupt(Path::new("/data/scrub"), 14, 1).unwrap();
    assert_eq!(
        scrub::saved_round(&engine, ms(99)),
        ScrubRound::begin(ms(99))
    );
}
