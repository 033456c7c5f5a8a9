//! Passes in unfavorable circumstances: what they read, and what they leave.

use super::compacted::{Keyed, RETENTION_MS};
use super::compaction::{first_batch_has_records, go_on};
use super::*;
use crate::CompactionStep;
use crate::compaction::cleaned;
use crate::log::known_damage;
use crate::producer::snapshot as producer_snapshot;

/// Most of what a step may read beyond its limit: a segment of these tests, and a batch.
const SURPLUS_BYTES: u64 = 6000;

/// Appends batches of which newer ones replace many records, and finishes their segment.
fn fill(keyed: &mut Keyed, batches: u64) {
    let batches: Vec<_> = (0..batches).map(|n| vec![n % 5, n % 3, 7]).collect();
    keyed.append_sealed(&batches);
}

/// Only the last producer snapshots are kept. If all of them are newer than the end of the pass, it reads the headers from
/// the start of the log on: that must not be one long step, which a shutdown waits for.
#[test]
fn compaction_reads_in_bounded_steps_even_when_it_must_rebuild_producer_state() {
    let mut keyed = Keyed::new();
    fill(&mut keyed, 600);
    let end = keyed.log().end();
    // Nothing behind the beginning of an open transaction is compacted.
    keyed.write(0, &[1]).unwrap();
    for _ in 0..5 {
        fill(&mut keyed, 50);
    }
    let saved = producer_snapshot::list(&keyed.harness.disk, &dir()).unwrap();
    assert!(saved[0] > end, "{saved:?}");

    let disk = keyed.harness.disk.clone();
    let before = disk.read_bytes();
    assert!(keyed.begin(1 << 20).unwrap());
    let (mut counted, mut is_over) = (0, false);
    while !is_over {
        let before = disk.read_bytes();
        let now = keyed.now();
        let step = keyed.pass.as_mut().unwrap().step(1000, now).unwrap();
        let read = disk.read_bytes() - before;
        assert!(read <= 1000 + SURPLUS_BYTES, "{read} bytes in a step");
        match step {
            CompactionStep::Working(report) => counted = report.read_bytes,
            CompactionStep::Done(report) => {
                assert!(report.records_removed > 1000, "{report:?}");
                is_over = true;
            }
            CompactionStep::Gone => panic!("nothing has changed"),
        }
    }
    let read = disk.read_bytes() - before;
    assert!(counted + SURPLUS_BYTES >= read, "{counted} of {read} bytes");
    keyed.pass = None;
    keyed.check("compacted");
}

/// The leader epoch is not covered by the checksum of its batch. A copy of a damaged one would have a valid seal.
#[test]
fn compaction_takes_a_replicated_log_offline_if_a_batch_has_a_corrupt_leader_epoch() {
    let mut keyed = Keyed::new();
    fill(&mut keyed, 30);
    keyed.compact().unwrap().unwrap();
    // Only these are read for their keys. The others are read to be copied.
    fill(&mut keyed, 30);
    let first = Arc::clone(&keyed.log().segments.list()[0]);
    assert!(first.end() <= cleaned::clean_end(keyed.log()));
    let path = first.path(SegmentFileKind::Log);
    keyed.harness.disk.corrupt(&path, 15, 2).unwrap();
    let error = keyed.compact().unwrap_err();
    let is_online = keyed.log().check_online().is_ok();
    assert!(is_online, "the only copy went offline: {error}");
    keyed.pass = None;
    // Without what the first pass has noted, the next one must find the damage itself.
    keyed.log().known_damage.forget(&first);
    known_damage::set_has_other_copy(keyed.log(), true);
    let error = keyed.compact().unwrap_err();
    let StorageError::Offline(reason) = &error else {
        panic!("{error}")
    };
    let OfflineReason::Damaged(damage) = &**reason else {
        panic!("{reason}")
    };
    let is_found = matches!(damage.kind, DamageKind::SealChecksum { .. });
    assert!(is_found && damage.file == path, "{damage}");
}

/// Retention may remove a segment that is about to be copied, before the pass has read anything of it.
#[test]
fn compaction_leaves_no_partial_file_if_its_source_segment_is_deleted_meanwhile() {
    let mut copies = 0;
    for interrupt_at in 0..60 {
        let mut keyed = Keyed::new();
        for producer in 0..3 {
            keyed.append(&[vec![1, 2], vec![2, 1]]).unwrap();
            keyed.write(producer, &[3]).unwrap();
            keyed.end(producer, false).unwrap();
            keyed.seal().unwrap();
        }
        keyed.append(&[vec![1]]).unwrap();
        // The lists of aborted transactions are not in memory.
        keyed.reopen(None, "opened again");
        let second = keyed.log().segments.list()[1].end();
        assert!(keyed.begin(1 << 20).unwrap());
        for _ in 0..interrupt_at {
            keyed.step(100).unwrap();
        }
        let unsealed = |keyed: &Keyed| {
            let files = keyed.harness.disk.files();
            let is_sealed = |path: &Path| files.contains(&path.with_extension("seal"));
            let is_copy = |path: &Path| path.to_string_lossy().ends_with("-1.log");
            let copies = files.iter().filter(|path| is_copy(path));
            copies.filter(|path| !is_sealed(path)).count()
        };
        copies += unsealed(&keyed);
        keyed.trim(second);
        while keyed.pass.is_some() {
            keyed.step(100).unwrap();
        }
        assert_eq!(unsealed(&keyed), 0, "trimmed at step {interrupt_at}");
        keyed.check("compacted");
    }
    assert!(copies > 1, "{copies}");
}

/// All records are deleted while a copy of them is written, and the power fails. The part of the copy that was synced is
/// valid, and zeros follow.
#[test]
fn recovery_removes_a_half_written_compacted_segment_below_the_log_start_offset() {
    let mut keyed = Keyed::new();
    fill(&mut keyed, 20);
    let first = first_segment(&dir());
    let mut copy = keyed.harness.disk.content(&first).unwrap();
    let synced = Batches::new(&copy).map_while(|batch| Some(batch.ok()?.1.len()));
    let synced = synced.take(3).sum();
    copy[synced..].fill(0);
    keyed.trim(keyed.log().end());
    keyed.harness.stop();
    let path = dir().join(format!("{:020}-1.log", 0));
    keyed.harness.disk.plant(&path, &copy);
    keyed.harness.disk.restart();
    keyed.recover("with an unfinished copy");
    keyed.append(&[vec![1]]).unwrap();
    keyed.flush().unwrap();
    keyed.reopen(None, "with a record");
    assert!(keyed.harness.disk.content(&path).is_err());
}

/// While a pass is under way, readers still get values that it has not reached yet.
#[test]
fn tombstone_retention_starts_when_the_compaction_pass_completes() {
    let mut keyed = Keyed::new();
    // The second record of the first batch deletes the first one.
    keyed.append(&[vec![5, 5, 7]]).unwrap();
    fill(&mut keyed, 30);
    assert!(keyed.begin(1 << 20).unwrap());
    keyed.step(1000).unwrap();
    keyed.truth.now += RETENTION_MS;
    while keyed.pass.is_some() {
        keyed.step(1000).unwrap();
    }
    keyed.settle();
    fill(&mut keyed, 30);
    keyed.compact().unwrap().unwrap();
    keyed.settle();
    keyed.check("the tombstone is there");
    assert!(first_batch_has_records(&keyed));
    go_on(&mut keyed, &[1, 2, 3]);
    assert!(!first_batch_has_records(&keyed));
}
