//! The producer state of a log, compared with its batches.

use super::*;
use crate::producer::snapshot::ProducerSnapshot;
use crate::producer::state::SequenceError;
use crate::producer::tracking as producer_tracking;

/// The producer state after these batches.
pub(super) fn replay<'a>(batches: impl IntoIterator<Item = &'a Written>) -> Producers {
    let mut producers = Producers::default();
    for written in batches {
        let header = BatchHeader::parse(&written.bytes).unwrap();
        if header.is_control {
            producers.end_transaction(&marker_in(&written.bytes), header.base_offset, None);
        } else {
            producers.record(&header, None);
        }
    }
    producers
}

/// Three of four batches have a producer, which continues its sequence or sometimes begins a new epoch.
pub(super) fn stamp_of(tag: u64, producers: &Producers) -> Option<ProducerStamp> {
    if tag.is_multiple_of(4) {
        return None;
    }
    let id = ProducerId::new(tag % 3);
    let known = producers.get(id);
    let epoch = known.map_or(0, |known| known.epoch().get());
    let last = known.and_then(|known| known.batches().last());
    let next = last.map_or(Sequence::new(i32::MAX as u32 - 3), |last| {
        Sequence::new((last.last_sequence.get() + 1) % (1 << 31))
    });
    let begins_anew = known.is_some() && tag.is_multiple_of(19);
    Some(ProducerStamp {
        id,
        epoch: ProducerEpoch::new(epoch + u16::from(begins_anew)),
        base_sequence: Some(if begins_anew { Sequence::ZERO } else { next }),
    })
}

/// Whether `less` has the same state as `more`, except for batches before all those that it has.
fn is_part_of(less: &Producers, more: &Producers, context: &str) {
    for (id, part) in less.sorted() {
        let whole = more.get(id).unwrap_or_else(|| panic!("{context}: S9 {id}"));
        assert_eq!(part.epoch(), whole.epoch(), "{context}: S9 {id}");
        assert_eq!(part.last_offset, whole.last_offset, "{context}: S9 {id}");
        let is_suffix = whole.batches().ends_with(part.batches());
        assert!(is_suffix, "{context}: S9 {id}: {part:?} {whole:?}");
        assert!(part.accepted <= whole.accepted, "{context}: S9 {id}");
    }
}

impl Harness {
    /// S9: the state includes at least the batches in the log, and nothing that does not follow from batches that were
    /// ever in it.
    pub(super) fn check_producers(&self, context: &str) {
        let log = self.log();
        let found = self.state();
        let segments = log.segments.list();
        let first = segments.first().map_or(log.end(), |first| first.base).get();
        let is_there = |written: &&Written| written.base >= first;
        let least = replay(self.model.batches.iter().filter(is_there));
        let most = replay(&self.model.batches);
        is_part_of(&least, &found, context);
        is_part_of(&found, &most, context);
    }

    pub(super) fn state(&self) -> Producers {
        self.log().writer.lock().producers.state.clone()
    }

    fn snapshots(&self) -> Vec<PathBuf> {
        let mut files = self.disk.files();
        files.retain(|path| path.extension().is_some_and(|end| end == "producers"));
        files.sort();
        files
    }

    /// Appends one batch as the producer sent it, and returns the result.
    fn send(&self, one: &[u8]) -> AppendResult {
        self.log().append_idempotent(one, self.epoch(), ms(0))
    }
}

/// A log after rounds of batches, each round synced and followed by the work of the background.
fn filled(rounds: usize, batches: usize, bytes: usize) -> Harness {
    let mut harness = Harness::new();
    for _ in 0..rounds {
        harness.append_flushed(batches, 2, bytes);
        harness.engine().run_pending();
    }
    harness
}

fn last_of_a_producer(harness: &Harness) -> Vec<u8> {
    let mut batches = harness.model.batches.iter().rev();
    let has_one = |written: &&Written| {
        let header = BatchHeader::parse(&written.bytes).unwrap();
        header.producer.is_some()
    };
    batches.find(has_one).unwrap().bytes.clone()
}

/// Ten thousand small batches would have to be read again; only those after the newest snapshot are.
#[test]
fn startup_scans_only_the_batches_after_the_newest_producer_snapshot() {
    let mut harness = filled(40, 2, 400);
    let size = harness.log().size_bytes();
    let state = harness.state();
    let report = harness.restart();
    assert!(size > 60_000, "{size}");
    assert!(report.producer_scanned_bytes < 7000, "{report:?}");
    assert_eq!(harness.state(), state);
    // After an orderly close nothing is read.
    harness.append(1, 2, 400).unwrap();
    let state = harness.state();
    harness.engine().close().unwrap();
    assert_eq!(harness.restart().producer_scanned_bytes, 0);
    assert_eq!(harness.state(), state);
}

#[test]
fn producer_state_is_rebuilt_from_the_log_if_snapshots_are_corrupt_or_missing() {
    let mut harness = filled(12, 3, 500);
    let state = harness.state();
    let mut scanned = 0;
    while let Some(newest) = harness.snapshots().pop() {
        harness.kill();
        if scanned % 2 == 0 {
            harness.disk.corrupt(&newest, 20, 1).unwrap();
        } else {
            harness.disk.lose_file(&newest);
        }
        let report = harness.open().unwrap();
        assert!(report.producer_scanned_bytes > scanned, "{report:?}");
        scanned = report.producer_scanned_bytes;
        assert_eq!(harness.state(), state);
        harness.kill();
        harness.disk.lose_file(&newest);
        harness.open().unwrap();
    }
    assert_eq!(scanned, harness.log().size_bytes(), "the whole log at last");
}

/// Producers of deleted batches are remembered: a retry is acknowledged, not appended.
#[test]
fn producer_state_is_kept_after_all_batches_of_the_producer_are_deleted() {
    for close in [false, true] {
        let mut harness = filled(12, 3, 500);
        let state = harness.state();
        assert_eq!(state.len(), 3);
        let end = harness.model.end();
        harness.trim(end).unwrap();
        assert_eq!(harness.log().segment_count(), 0);
        assert_eq!(harness.state(), state);
        if close {
            harness.engine().close().unwrap();
        }
        harness.crash_and_recover(7, "after the crash");
        assert_eq!(harness.state(), state);
        let last = last_of_a_producer(&harness);
        let outcome = harness.send(&last).unwrap();
        assert!(outcome.is_duplicate(), "{outcome:?}");
        harness.append(3, 2, 500).unwrap();
        harness.check("goes on");
    }
}

#[test]
fn truncation_rolls_back_the_producer_state() {
    for whole in [false, true] {
        let mut harness = filled(9, 3, 500);
        let cut = if whole { 0 } else { harness.model.end() - 7 };
        let later = last_of_a_producer(&harness);
        harness.truncate(cut).unwrap();
        assert_eq!(harness.state(), replay(&harness.model.batches));
        let end = harness.log().end();
        for path in harness.snapshots() {
            let name = path.file_name().unwrap().to_str().unwrap();
            assert!(crate::data_dir::layout::parse_producer_snapshot_name(name).unwrap() <= end);
        }
        // Truncated batches can be appended again, if their sequence numbers follow.
        let header = BatchHeader::parse(&later).unwrap();
        let verdict = harness.state().check(&header);
        let appended = harness.send(&later);
        match verdict {
            crate::producer::state::SequenceCheck::Append => {
                assert!(!appended.unwrap().is_duplicate());
            }
            _ => assert!(matches!(appended, Err(AppendError::Sequence(_)))),
        }
    }
}

/// Check and append are atomic: all batches of a call are appended or none.
#[test]
fn a_duplicate_batch_is_not_appended_and_a_sequence_gap_is_refused() {
    let mut harness = Harness::new();
    harness.append(8, 2, 100).unwrap();
    let end = harness.log().end();
    for written in &harness.model.batches {
        let header = BatchHeader::parse(&written.bytes).unwrap();
        if header.producer.is_some() {
            let duplicate = IdempotentAppend::Duplicate {
                base_offset: Some(Offset::new(written.base)),
                end_offset: Offset::new(written.next),
            };
            assert_eq!(harness.send(&written.bytes).unwrap(), duplicate);
        }
    }
    let stamped = |sequence| {
        let stamp = producer_stamp(1, 0, sequence % (1 << 31));
        batch_of(Some(stamp), 2, 10, 1, 1)
    };
    let known = *harness.state().get(ProducerId::new(1)).unwrap();
    let next = known.batches().last().unwrap().last_sequence.get() + 1;
    let rejection = |batches: &[u8]| match harness.send(batches) {
        Err(AppendError::Sequence(error)) => error,
        other => panic!("{other:?}"),
    };
    let refused = rejection(&stamped(next + 1));
    assert!(matches!(refused, SequenceError::OutOfOrder { .. }));
    // New batches together with a duplicate, or with one out of order: none is appended.
    let mixed = [stamped(next), stamped(next)].concat();
    assert_eq!(rejection(&mixed), SequenceError::PartlyDuplicate);
    let gap = [stamped(next), stamped(next + 3)].concat();
    assert!(harness.send(&gap).is_err());
    assert_eq!(harness.log().end(), end);
    harness.check("nothing was appended");
    let both = [stamped(next), stamped(next + 2)].concat();
    assert!(!harness.send(&both).unwrap().is_duplicate());
    assert!(harness.send(&both).unwrap().is_duplicate());
    assert_eq!(harness.log().end().get(), end.get() + 4);
}

/// A follower has the same producer state as its leader.
#[test]
fn a_follower_builds_the_same_producer_state_as_its_leader() {
    let mut leader = Harness::new();
    leader.append(3, 3, 200).unwrap();
    leader.append(4, 2, 200).unwrap();
    let follower = Harness::new();
    for written in &leader.model.batches {
        let log = follower.log();
        log.append_replicated(&written.bytes, ms(5)).unwrap();
    }
    assert_eq!(follower.state(), leader.state());
    assert_eq!(follower.log().producer_count(), 3);
}

/// Snapshots do not require space: on a full disk syncs succeed nevertheless, and the number of waiting copies is
/// bounded.
#[test]
fn producer_snapshots_wait_in_a_bounded_queue_while_the_disk_is_full() {
    let mut harness = Harness::with_flushed(3, 2, 500);
    for _ in 0..30 {
        harness.append(3, 2, 500).unwrap();
        harness.leave_free(10);
        // Index entries may not fit either; the appended data is durable nevertheless.
        if let Err(error) = harness.log().flush() {
            assert!(error.is_disk_full(), "{error}");
        }
        assert_eq!(harness.log().durable_end(), harness.log().end());
        let pending = harness.log().writer.lock().producers.pending.len();
        assert!(pending <= producer_tracking::PENDING_MAX);
        harness.disk.set_capacity(None);
    }
    assert!(!harness.log().writer.lock().producers.pending.is_empty());
    harness.flush().unwrap();
    assert!(harness.log().writer.lock().producers.pending.is_empty());
    assert!(!harness.snapshots().is_empty());
    let state = harness.state();
    harness.reboot(3);
    assert_eq!(harness.state(), state);
}

/// An interrupted truncation leaves a snapshot that is newer than the log. If it were still there when other batches
/// have its offsets, a start would trust it.
#[test]
fn recovery_durably_deletes_a_producer_snapshot_beyond_the_log_end() {
    for seed in 0..20 {
        let mut harness = Harness::with_flushed(3, 2, 500);
        let end = harness.log().end();
        harness.kill();
        let ahead = ProducerSnapshot {
            offset: end.next(),
            segment: Offset::ZERO,
            position: 0,
            producers: Producers::default(),
            transactions: None,
        };
        ahead.write(&harness.disk, &dir()).unwrap();
        let path = crate::data_dir::layout::producer_snapshot_path(&dir(), ahead.offset);
        assert!(harness.snapshots().contains(&path));
        harness.recover("with a snapshot ahead");
        harness.append(1, 2, 100).unwrap();
        harness.crash(&mut Dice::new(seed));
        assert!(!harness.snapshots().contains(&path), "seed {seed}");
        harness.recover("later");
    }
}
