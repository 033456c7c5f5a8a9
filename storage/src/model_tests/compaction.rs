//! Scenarios in which a compacted log could lose or revive records.

use highwater_protocol::record_batch::set_producer;

use super::compacted::{Keyed, RETENTION_MS, Truth, eager};
use super::*;
use crate::CompactionStep;
use crate::compaction;
use crate::compaction::cleaned;
use crate::data_dir::layout;

/// Appends more records, finishes their segment and compacts the log. Tombstones that were compacted before expire.
pub(super) fn go_on(keyed: &mut Keyed, keys: &[u64]) {
    let batches: Vec<_> = keys.iter().map(|key| vec![*key]).collect();
    keyed.append_sealed(&batches);
    keyed.truth.now += RETENTION_MS;
    keyed.compact().unwrap().unwrap();
    keyed.settle();
    keyed.check("after a pass");
}

pub(super) fn first_batch_has_records(keyed: &Keyed) -> bool {
    let slice = keyed.log().read(Offset::ZERO, Offset::new(1), 1).unwrap();
    BatchHeader::parse(&slice.records).unwrap().record_count > 0
}

/// Offsets 1, 4, 7, … are tombstones: the first two records of these batches are a value and its deletion.
fn value_and_tombstone(key: u64) -> Vec<u64> {
    vec![key, key, 99]
}

/// The last batch of a pass stays. If it stayed whole, a value in it would survive its own tombstone.
#[test]
fn compaction_removes_a_value_whose_tombstone_is_in_the_same_batch() {
    let mut keyed = Keyed::new();
    keyed.append_sealed(&[vec![8, 8, 8], value_and_tombstone(5)]);
    let report = keyed.compact().unwrap().unwrap();
    assert_eq!((report.clean_end.get(), report.records_removed), (6, 3));
    keyed.settle();
    for round in 0..4 {
        go_on(&mut keyed, &[10 + round, 20 + round, 30 + round]);
    }
    assert!(keyed.truth.end > 10);
}

/// A tombstone goes only when every replica has compacted past it: another one may still have the value.
#[test]
fn a_tombstone_is_kept_until_all_replicas_have_compacted_past_it() {
    let mut keyed = Keyed::new();
    keyed.append(&[value_and_tombstone(5)]).unwrap();
    for round in 0..4 {
        keyed.append_sealed(&[vec![99, 98, 97]]);
        keyed.truth.now += RETENTION_MS;
        keyed.compact().unwrap();
        keyed.check("nobody else has compacted");
        assert!(first_batch_has_records(&keyed), "round {round}");
    }
    keyed.settle();
    go_on(&mut keyed, &[1, 2, 3]);
    assert!(first_batch_has_records(&keyed), "its time has only begun");
    go_on(&mut keyed, &[1, 2, 3]);
    assert!(!first_batch_has_records(&keyed));
}

#[track_caller]
fn assert_cut_is_refused(keyed: &Keyed, to: u64) {
    let refused = keyed.log().truncate_suffix(Offset::new(to)).unwrap_err();
    let is_out_of_range = matches!(refused, StorageError::OutOfRange { .. });
    assert!(is_out_of_range, "{refused}");
}

/// A replica dropped a value because of a newer one. If an unclean election cuts that off, the replica has neither.
#[test]
fn truncation_into_the_compacted_part_of_a_log_is_refused() {
    let mut keyed = Keyed::new();
    for _ in 0..5 {
        keyed.append(&[vec![1, 2, 3], vec![3, 2, 1]]).unwrap();
    }
    keyed.seal().unwrap();
    let report = keyed.compact().unwrap().unwrap();
    let clean_end = report.clean_end.get();
    keyed.append(&[vec![4]]).unwrap();
    for to in 0..clean_end {
        assert_cut_is_refused(&keyed, to);
        keyed.check("nothing was cut");
    }
    let end = keyed.log().truncate_suffix(report.clean_end).unwrap();
    assert_eq!(end, report.clean_end);
    keyed.truth.cut(end.get());
    keyed.check("cut");
}

/// The clean end of a log that is filled anew would justify the removal of tombstones whose values are still there.
#[test]
fn resetting_a_log_durably_resets_its_compaction_progress() {
    let mut keyed = Keyed::new();
    go_on(&mut keyed, &[1, 1, 1, 1, 2]);
    assert!(
        cleaned::clean_end(keyed.log()) > Offset::ZERO
            && cleaned::settled_end(keyed.log()) > Offset::ZERO
    );
    keyed.log().restart_at(Offset::ZERO).unwrap();
    keyed.truth = Truth::beginning_at(0);
    for restarted in [false, true] {
        if restarted {
            keyed.reopen(None, "restarted");
        }
        assert_eq!(cleaned::clean_end(keyed.log()), Offset::ZERO);
        assert_eq!(cleaned::settled_end(keyed.log()), Offset::ZERO);
    }
}

/// A replica that is being filled knows how far the others have compacted. That says nothing about records that it gets
/// from somebody else.
#[test]
fn a_replica_that_becomes_leader_does_not_treat_offsets_beyond_its_log_end_as_compacted() {
    let mut keyed = Keyed::new();
    keyed.append(&[vec![1], vec![2], vec![3]]).unwrap();
    keyed.flush().unwrap();
    cleaned::settle_at(keyed.log(), Offset::new(100)).unwrap();
    assert_cut_is_refused(&keyed, 2);
    keyed.reopen(None, "being filled");
    assert_eq!(cleaned::settled_end(keyed.log()), Offset::new(100));
    keyed.log().assign_epoch(LeaderEpoch::new(2)).unwrap();
    assert_eq!(cleaned::settled_end(keyed.log()), Offset::new(3));
    keyed.reopen(None, "leads");
    assert_eq!(cleaned::settled_end(keyed.log()), Offset::new(3));
}

/// Whatever happens to the segments between two steps of a pass stays as it is.
#[test]
fn compaction_does_not_restore_records_that_are_deleted_or_truncated_while_it_runs() {
    for interrupt_at in 0..60 {
        for what in 0..3 {
            let context = format!("{what} at step {interrupt_at}");
            let mut keyed = Keyed::new();
            for _ in 0..3 {
                let batches: Vec<_> = (0..12).map(|n| vec![n % 4, n % 3]).collect();
                keyed.append_sealed(&batches);
            }
            keyed.append(&[vec![1, 2, 3]]).unwrap();
            assert!(keyed.begin(1 << 20).unwrap());
            for step in 0.. {
                if step == interrupt_at {
                    let log = Arc::clone(keyed.log());
                    match what {
                        0 => keyed.trim(Offset::new(30)),
                        1 => {
                            // Once the pass relies on its last batch, only what follows it can go.
                            let cut = |to| log.truncate_suffix(Offset::new(to));
                            keyed.truth.cut(cut(70).or_else(|_| cut(72)).unwrap().get());
                        }
                        _ => {
                            log.restart_at(Offset::new(5)).unwrap();
                            keyed.truth = Truth::beginning_at(5);
                        }
                    }
                }
                let now = keyed.now();
                let pass = keyed.pass.as_mut().unwrap();
                if !matches!(pass.step(200, now).unwrap(), CompactionStep::Working { .. }) {
                    break;
                }
            }
            keyed.check(&context);
            keyed.reopen(None, &context);
        }
    }
}

/// Retention removes some of the segments that are being copied. What a kill leaves of the copy must not pass for a
/// segment that replaces the others.
#[test]
fn a_crash_loses_no_retained_records_if_retention_deleted_segments_during_compaction() {
    let mut unfinished = 0;
    for interrupt_at in 0..20 {
        for trim_to in [12, 20, 25, 33] {
            let context = format!("trimmed to {trim_to} at step {interrupt_at}");
            let mut keyed = Keyed::new();
            for segment in 0..3 {
                let batches: Vec<_> = (0..5).map(|n| vec![segment * 10 + n, 50 + n]).collect();
                keyed.append_sealed(&batches);
            }
            keyed.append(&[vec![1, 2, 3]]).unwrap();
            assert!(keyed.begin(1 << 20).unwrap());
            for _ in 0..interrupt_at {
                keyed.step(200).unwrap();
            }
            keyed.trim(Offset::new(trim_to));
            unfinished += u32::from(keyed.pass.is_some());
            for _ in 0..2 {
                keyed.reopen(None, &context);
            }
            keyed.compact().unwrap();
            keyed.check(&context);
        }
    }
    assert!(unfinished > 20, "{unfinished}");
}

/// Followers find where their logs diverge by the ends of leader epochs.
#[test]
fn compaction_preserves_leader_epoch_boundaries() {
    let mut keyed = Keyed::new();
    // More than the last batches of the producer, which stay between the fillers.
    for _ in 0..12 {
        keyed.append(&[vec![1, 2, 3], vec![3, 2, 1]]).unwrap();
        keyed.truth.epoch += 1;
    }
    go_on(&mut keyed, &[1, 2, 3, 4]);
}

/// A slow reader opens a file only after compaction has removed it.
#[test]
fn a_read_retries_with_the_new_segments_if_compaction_replaced_the_old_ones() {
    let mut keyed = Keyed::new();
    let batches: Vec<_> = (0..40).map(|n| vec![n % 4, n % 3]).collect();
    keyed.append_sealed(&batches);
    keyed.reopen(None, "nothing is mapped");
    let old = keyed.log().segments.list();
    let bound = Offset::new(20);
    let before = keyed.log().read(Offset::ZERO, bound, 100).unwrap();
    let bytes = before.records.to_vec();
    keyed.compact().unwrap().unwrap();
    assert_eq!(before.records, bytes, "what a reader holds does not change");
    let log = keyed.log();
    assert!(old.iter().all(|segment| segment.is_gone()));
    for segment in old.iter() {
        segment.unmap();
        assert!(log.map_of(segment).is_err());
    }
    let found = log.first_batch_listed(&old, Offset::ZERO, log.end());
    assert!(found.unwrap().is_continue(), "it looks at the new list");
    assert!(log.first_batch_from(Offset::ZERO, log.end()).is_ok());
    keyed.check("compacted");
    assert!(log.health.is_online());
}

/// Records that cannot be read may have a value of any key.
#[test]
fn compaction_keeps_tombstones_that_follow_an_unreadable_batch() {
    let mut keyed = Keyed::new();
    let mut unreadable = batch(3, 100, 1, 1);
    // The codec says zstd, the bytes are not.
    unreadable[22] |= 4;
    set_producer(&mut unreadable, None);
    verify_batch(&unreadable).unwrap();
    append_to(keyed.log(), &unreadable).unwrap();
    // Batches with a value and a tombstone; then keys that do not come again.
    let keyed_batch = |key: u64, value: Option<&[u8]>| {
        let mut builder = BatchBuilder::new(Compression::Lz4, None);
        builder.push(ms(0), Some(&key.to_le_bytes()), value, &[]);
        builder.build()
    };
    let value = Some(&b"v"[..]);
    for (key, value) in [(1, value), (1, None), (2, value), (3, value)] {
        append_to(keyed.log(), &keyed_batch(key, value)).unwrap();
    }
    let mut report = None;
    for round in 10..13 {
        keyed.seal().unwrap();
        keyed.truth.now += RETENTION_MS;
        report = keyed.compact().unwrap();
        keyed.settle();
        append_to(keyed.log(), &keyed_batch(round, None)).unwrap();
    }
    assert_eq!(report.unwrap().unreadable_batches, 1);
    let log = keyed.log();
    let count_at = |offset| {
        let slice = log.read(Offset::new(offset), log.end(), 1).unwrap();
        BatchHeader::parse(&slice.records).unwrap().record_count
    };
    let counts: Vec<_> = (0..7).map(count_at).collect();
    // The value of key 1 is gone, its tombstone is not.
    assert_eq!(counts, [3, 3, 3, 0, 1, 1, 1]);
}

#[test]
fn a_log_is_not_compacted_again_until_it_has_new_records() {
    fn is_due(keyed: &Keyed) -> bool {
        let log = keyed.log();
        compaction::dirt(log, ExpiryTime::exact(keyed.now()), log.durable_end())
            .unwrap()
            .is_due
    }
    let mut keyed = Keyed::new();
    keyed.append_sealed(&[vec![1, 2], vec![3, 4]]);
    keyed.compact().unwrap().unwrap();
    assert!(keyed.compact().unwrap().is_none());
    assert!(!is_due(&keyed));
    keyed.append_sealed(&[vec![5], vec![6]]);
    assert!(is_due(&keyed));
    keyed.compact().unwrap().unwrap();
    assert!(keyed.compact().unwrap().is_none());
    assert!(!is_due(&keyed));
    keyed.append_sealed(&[vec![7]]);
    assert!(is_due(&keyed));
}

/// More keys than fit into memory take more passes.
#[test]
fn compaction_takes_several_passes_if_the_keys_do_not_fit_in_memory() {
    let mut keyed = Keyed::new();
    for round in 0..2_u64 {
        for n in 0..500 {
            let keys = (0..4).map(|k| n * 4 + k).collect();
            keyed.append(&[keys]).unwrap();
        }
        keyed.append(&[vec![round]]).unwrap();
    }
    keyed.seal().unwrap();
    let mut passes = 0;
    while keyed.begin(0).unwrap() {
        while keyed.step(1 << 20).unwrap().is_none() {}
        passes += 1;
        if passes % 2 == 0 {
            keyed.check("after some passes");
        }
    }
    assert!(passes >= 4, "{passes}");
    keyed.check("compacted");
    assert_eq!(cleaned::clean_end(keyed.log()).get(), keyed.truth.end);
}

#[test]
fn a_full_disk_fails_compaction_with_a_transient_error_and_loses_no_records() {
    let mut keyed = Keyed::new();
    for round in 1..4 {
        let keys = |n: u64| vec![n % 7, n % 5, round * 100 + n];
        let batches: Vec<_> = (0..30).map(keys).collect();
        keyed.append_sealed(&batches);
    }
    let mut refused = 0;
    for free in (0..40_000).step_by(100) {
        keyed.harness.leave_free(free);
        let compacted = keyed.compact();
        keyed.pass = None;
        keyed.harness.disk.set_capacity(None);
        keyed.check("a part was compacted");
        match compacted {
            Ok(_) => break,
            Err(error) => assert!(error.is_transient(), "{free} bytes free: {error}"),
        }
        keyed.reopen(None, "and opened again");
        refused += 1;
    }
    assert!(refused > 1, "{refused}");
    keyed.compact().unwrap();
    keyed.check("compacted");
}

/// The seal of a compacted segment is lost. Its sources are gone, so the batches count.
#[test]
fn a_compacted_segment_is_recovered_without_its_metadata_file() {
    let mut keyed = Keyed::new();
    go_on(&mut keyed, &[1, 2, 1, 2, 1, 3]);
    go_on(&mut keyed, &[1, 2, 1, 2, 1, 3]);
    let seals = |keyed: &Keyed| -> Vec<_> {
        let list = keyed.log().segments.list();
        let compacted = list.iter().filter(|segment| segment.generation > 0);
        let seals = compacted.map(|segment| segment.path(SegmentFileKind::Seal));
        seals.collect()
    };
    assert!(!seals(&keyed).is_empty());
    for seal in seals(&keyed) {
        keyed.harness.kill();
        keyed.harness.disk.lose_file(&seal);
        keyed.recover("without a seal");
        keyed.harness.engine().run_pending();
    }
    go_on(&mut keyed, &[1, 2, 1, 2, 1, 3]);
    assert!(!seals(&keyed).is_empty());
}

/// Older builds must refuse the directory instead of taking healthy logs for damaged ones.
#[test]
fn compaction_starts_only_after_the_data_directory_format_is_upgraded() {
    let mut harness = Harness::new();
    let compact = |harness: &Harness| {
        let mut options = options();
        options.compaction = Some(eager(0));
        harness.log().set_options(options);
        let input = crate::CompactionInput {
            now: ExpiryTime::exact(ms(0)),
            stable_end: harness.log().durable_end(),
            high_watermark: harness.log().durable_end(),
            memory_bytes: 0,
        };
        compaction::begin(harness.log(), &input).unwrap().is_some()
    };
    harness.append(3, 2, 500).unwrap();
    harness.seal();
    let seal = harness.log().segments.list()[0].seal().unwrap();
    assert!(matches!(seal.log_checksum, crate::LogChecksum::Crc32(_)));
    assert!(!compact(&harness));
    let identity = Path::new("/data").join(layout::IDENTITY);
    let version = |harness: &Harness| harness.disk.content(&identity).unwrap()[4];
    assert_eq!(version(&harness), 1);
    for _ in 0..2 {
        harness.engine().allow_compaction().unwrap();
        assert_eq!(version(&harness), 2);
        harness.restart();
    }
    assert!(compact(&harness));
}

proptest! {
    #![proptest_config(crate::testing::seeded())]

    /// One flipped byte in any file of a compacted log: the log opens with all of its records, or is refused.
    #[test]
    fn a_compacted_log_recovers_from_a_corrupt_byte_in_any_auxiliary_file(
        file in any::<u32>(), place in any::<u32>(), flip in 1u8..,
    ) {
        let mut keyed = Keyed::new();
        for _ in 0..3 {
            go_on(&mut keyed, &[1, 2, 3, 1, 2, 3, 4]);
        }
        keyed.flush().unwrap();
        keyed.harness.kill();
        let name = corrupt_any_file(&keyed.harness.disk, file, place, flip);
        let is_log = name.ends_with(".log");
        match keyed.harness.open() {
            Err(OpenError::PartitionMeta { .. }) => prop_assert_eq!(name, "partition.toml"),
            Err(OpenError::Damaged(_)) => prop_assert!(is_log, "{}", name),
            Err(other) => prop_assert!(false, "{}: {}", name, other),
            // A seal hides the damage until a scrub or a reader finds it.
            Ok(_) if is_log => {}
            Ok(_) => {
                keyed.harness.kill();
                keyed.recover(&name);
            }
        }
    }
}

/// A shutdown waits for a step, so a step must not decompress gigabytes.
#[test]
fn decompressed_bytes_count_towards_the_byte_limit_of_a_compaction_step() {
    let mut keyed = Keyed::new();
    for key in 0..=10 {
        let mut builder = BatchBuilder::new(Compression::Zstd, None);
        builder.push(ms(0), Some(&[key]), Some(&vec![0; 100_000]), &[]);
        append_to(keyed.log(), &builder.build()).unwrap();
    }
    keyed.seal().unwrap();
    assert!(keyed.begin(1 << 20).unwrap());
    let steps = (0..100).position(|_| keyed.step(100_000).unwrap().is_some());
    assert!(steps >= Some(20), "{steps:?}");
}
