//! Damaged bytes and lost files: damage to durable data is reported, never truncated.

use super::*;

/// A log with several segments, the last of them unsealed and with an unsynced tail.
fn mixed_log() -> Harness {
    let mut harness = Harness::new();
    for _ in 0..12 {
        harness.append(3, 2, 400).unwrap();
    }
    harness.flush().unwrap();
    harness.engine().run_pending();
    harness.append_flushed(2, 2, 400);
    harness.append(3, 2, 400).unwrap();
    harness
}

#[test]
fn recovery_reports_corruption_below_the_recovery_point_instead_of_truncating() {
    // The last segment is not sealed and its checkpoint is lost, so it is scanned from its start; the seals of the
    // previous segments prove what was durable.
    let mut harness = mixed_log();
    let segments = harness.log().segments.list();
    assert!(segments.len() > 2 && segments[0].is_sealed());
    let (first, last) = (&segments[0], segments.last().unwrap());
    let path = first.path(SegmentFileKind::Log);
    let seal = first.path(SegmentFileKind::Seal);
    let middle = usize::try_from(first.log_bytes() / 2).unwrap();
    let before = harness.disk.content(&path).unwrap();
    let last_path = last.path(SegmentFileKind::Log);
    drop(segments);
    harness.kill();
    harness.disk.lose_file(&seal);
    harness.disk.corrupt(&path, middle, 0x40).unwrap();
    let error = harness.open().unwrap_err();
    let OpenError::Damaged(damage) = error else {
        panic!("{error}")
    };
    let is_gap = matches!(damage.kind, DamageKind::OffsetGap { .. });
    let is_invalid = matches!(damage.kind, DamageKind::Batch(_));
    assert!(is_invalid || is_gap, "{damage}");
    assert!(damage.offset < damage.recovery_point);
    // The files are unchanged.
    harness.kill();
    let after = harness.disk.content(&path).unwrap();
    assert_eq!(after.len(), before.len());
    assert!(harness.disk.content(&last_path).is_ok());
    // The log opens again when the medium returns the original bytes.
    harness.disk.corrupt(&path, middle, 0x40).unwrap();
    harness.recover("repaired");
}

#[test]
fn opening_a_log_with_a_missing_segment_fails_with_a_corruption_error() {
    for which in 0..2 {
        let mut harness = mixed_log();
        let path = harness.log().segments.list()[which].path(SegmentFileKind::Log);
        harness.kill();
        harness.disk.lose_file(&path);
        let error = harness.open().unwrap_err();
        assert!(matches!(error, OpenError::Damaged(_)), "{error}");
    }
}

/// Whether a position of the last segment, which ends at `end`, contains the epoch of a batch. Kafka's format excludes
/// the epoch from the batch checksum, so only a seal detects another value.
fn in_epoch_field(model: &Model, end: u64, position: u64) -> bool {
    let mut batch_end = end;
    for written in model.batches.iter().rev() {
        let start = batch_end.saturating_sub(written.bytes.len() as u64);
        if position >= start {
            return (12..16).contains(&(position - start));
        }
        batch_end = start;
    }
    false
}

#[test]
fn recovery_truncates_a_torn_tail_and_keeps_synced_records() {
    for seed in 0..60 {
        let mut harness = mixed_log();
        let durable = harness.log().durable_end().get();
        let segments = harness.log().segments.list();
        let last = segments.last().unwrap();
        let path = last.path(SegmentFileKind::Log);
        let end = last.log_bytes();
        let synced = last.synced_bytes.load(std::sync::atomic::Ordering::Relaxed);
        drop(segments);
        let mut dice = Dice::new(seed);
        harness.kill();
        let position = synced + dice.below(end - synced);
        if in_epoch_field(&harness.model, end, position) {
            continue;
        }
        let position = usize::try_from(position).unwrap();
        harness.disk.corrupt(&path, position, 0x10).unwrap();
        let report = harness.open().unwrap();
        assert!(report.cut_bytes > 0 || harness.log().end().get() == harness.model.end());
        harness.check_recovered(&format!("seed {seed}"));
        assert!(harness.log().end().get() >= durable);
    }
}

/// A valid batch of an earlier epoch after one of a later epoch is not a record of this log, and its checksum does not
/// cover the epoch. If it were accepted, the later epochs would be dropped, by which followers find where their logs
/// diverge from this one.
#[test]
fn recovery_refuses_a_batch_whose_leader_epoch_goes_backwards() {
    for synced in [false, true] {
        let mut harness = Harness::new();
        harness.model.epoch = 2;
        harness.append(1, 2, 100).unwrap();
        harness.model.epoch = 3;
        harness.append(2, 2, 100).unwrap();
        let (end, epoch) = (harness.log().end(), harness.log().latest_epoch());
        if synced {
            harness.flush().unwrap();
        }
        let path = first_segment(&dir());
        harness.kill();
        let last = harness.model.batches.pop().unwrap();
        let batches = harness.model.batches.iter();
        let before: usize = batches.map(|one| one.bytes.len()).sum();
        harness.disk.corrupt(&path, before + 15, 3 ^ 1).unwrap();
        if synced {
            // Without these files, recovery also reads the data before the recovery point.
            let epochs = dir().join(crate::data_dir::layout::LEADER_EPOCHS);
            harness.disk.lose_file(&epochs);
            let OpenError::Damaged(damage) = harness.open().unwrap_err() else {
                panic!("damage")
            };
            let went_back = matches!(damage.kind, DamageKind::EpochWentBack { .. });
            assert!(went_back, "{damage}");
            assert_eq!(damage.offset.get(), last.base);
        } else {
            let report = harness.open().unwrap();
            assert_eq!(report.cut_valid_batches, 1, "{report:?}");
            assert!(harness.log().end() < end);
            assert_eq!(harness.log().latest_epoch(), epoch);
            harness.check_recovered("an epoch went back");
        }
    }
}

proptest! {
    #![proptest_config(crate::testing::seeded())]

    /// One flipped byte anywhere: the log opens with everything that was synced, or is refused. Damage to a file that
    /// is a cache or a hint changes nothing.
    #[test]
    fn one_corrupt_byte_never_makes_recovery_truncate_synced_records(file in any::<u32>(), place in any::<u32>(), flip in 1u8..) {
        let mut harness = mixed_log();
        harness.kill();
        let name = corrupt_any_file(&harness.disk, file, place, flip);
        match harness.open() {
            Err(OpenError::PartitionMeta { .. }) => prop_assert_eq!(name, "partition.toml"),
            Err(OpenError::Damaged(_)) => prop_assert!(name.ends_with(".log"), "{}", name),
            Err(other) => prop_assert!(false, "{}: {}", name, other),
            Ok(_) if name.ends_with(".log") => {
                let end = harness.log().end().get();
                prop_assert!(end >= harness.model.durable && end <= harness.model.end());
            }
            Ok(_) => {
                let end = harness.model.end();
                harness.check_recovered(&name);
                prop_assert_eq!(harness.model.end(), end, "{}", name);
            }
        }
    }
}
