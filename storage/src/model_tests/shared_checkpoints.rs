//! The file in which logs share their checkpoints: what it saves, crashes around it, and damage to it.

use super::deferred::{crash_at_every_operation, create, numbered, start, write_one};
use super::*;
use crate::data_dir::checkpoints::SharedCheckpoint;
use crate::data_dir::{layout, set_aside};
use crate::log::checkpoint::{self, Checkpoint, RecoveryPoint};
use crate::segment::time_index::IndexBuilder;

fn shared_path() -> PathBuf {
    Path::new("/data").join(layout::CHECKPOINTS)
}

/// A log with batches of two epochs, of which only two shared checkpoints tell.
fn with_shared() -> Harness {
    let mut harness = Harness::new();
    harness.share_checkpoints();
    for _ in 0..2 {
        harness.assign_next_epoch().unwrap();
        harness.append(2, 1, 200).unwrap();
        harness.fire_timer();
    }
    assert!(harness.log().sync.lock().is_checkpoint_shared);
    harness
}

#[test]
fn the_timers_of_many_logs_share_one_sync_for_their_checkpoints() {
    let disk = SimDisk::new();
    let engine = start(&disk);
    engine.allow_shared_checkpoints();
    create(&engine, &numbered(50)).unwrap();
    let files = disk.files().len();
    // The first write also makes the name of the file durable.
    for shared_syncs in [2, 1] {
        engine.logs().iter().for_each(|log| write_one(log).unwrap());
        let before = disk.syncs();
        for log in engine.logs() {
            log.run_flush(FlushReason::Timer);
        }
        engine.run_pending();
        assert_eq!(disk.syncs() - before, shared_syncs);
        // Each log has only reserved the space of its own checkpoint.
        assert_eq!(disk.files().len(), files + 50 + 1);
    }
}

#[test]
fn recovery_reads_nothing_before_a_shared_checkpoint_also_at_the_next_starts() {
    for batches in [0, 20] {
        let mut harness = with_shared();
        for _ in 0..batches {
            harness.append(1, 1, 100).unwrap();
            harness.fire_timer();
        }
        for _ in 0..3 {
            let report = harness.kill_and_recover("after a kill");
            assert_eq!((report.scanned_bytes, report.index_rebuilt), (0, false));
            harness.engine().run_pending();
        }
    }
}

#[test]
fn a_crash_at_any_step_after_a_shared_checkpoint_loses_nothing() {
    let steps: [fn(&mut Harness) -> Outcome; 7] = [
        |harness| Ok(harness.truncate(3)?),
        |harness| Ok(harness.trim(3)?),
        |harness| Ok(harness.trim(6)?),
        |harness| Ok(harness.restart_at(2)?),
        |harness| Ok(harness.log().roll()?),
        |harness| Ok(harness.flush()?),
        |harness| {
            harness.assign_next_epoch()?;
            harness.log().keep_epoch();
            harness.fire_timer();
            Ok(harness.truncate(6)?)
        },
    ];
    for step in steps {
        crash_at_every_operation(|harness| {
            harness.share_checkpoints();
            let grow = |harness: &mut Harness| -> Outcome {
                harness.assign_next_epoch()?;
                harness.append(2, 1, 200)?;
                harness.fire_timer();
                Ok(harness.sync()?)
            };
            (0..3).try_for_each(|_| grow(harness))?;
            step(harness)?;
            (0..2).try_for_each(|_| grow(harness))?;
            Ok(harness.engine().close()?)
        });
    }
}

#[test]
fn an_orderly_close_leaves_each_log_complete_in_its_own_directory() {
    let mut harness = with_shared();
    harness.kill_and_recover("after a kill");
    harness.engine().close().unwrap();
    assert!(harness.disk.content(&shared_path()).is_err());
    let report = harness.kill_and_recover("after the close");
    assert!(report.clean && report.scanned_bytes == 0, "{report:?}");
}

#[test]
fn no_damage_to_the_shared_file_loses_a_record() {
    let length = with_shared().disk.content(&shared_path()).unwrap().len();
    let damages: [fn(&SimDisk, usize); 3] = [
        |disk, at| disk.corrupt(&shared_path(), at, 0x10).unwrap(),
        |disk, at| disk.plant(&shared_path(), &disk.content(&shared_path()).unwrap()[..at]),
        |disk, at| disk.plant(&shared_path(), &vec![0; at]),
    ];
    for (damage, at) in damages
        .iter()
        .flat_map(|one| (0..length).map(move |at| (one, at)))
    {
        let mut harness = with_shared();
        harness.kill();
        damage(&harness.disk, at);
        harness.recover(&format!("damage at {at}"));
        assert_eq!(harness.log().end().get(), 4);
        assert!(!suspicion::is_suspect(harness.log()));
    }
    let mut harness = with_shared();
    harness.disk.lose_file(&shared_path());
    assert!(harness.kill_and_recover("without the file").scanned_bytes > 0);
}

#[test]
fn a_damaged_byte_costs_the_checkpoint_of_one_log_only() {
    let disk = SimDisk::new();
    let engine = start(&disk);
    engine.allow_shared_checkpoints();
    create(&engine, &numbered(5)).unwrap();
    for log in engine.logs() {
        write_one(&log).unwrap();
        log.run_flush(FlushReason::Timer);
    }
    engine.run_pending();
    let whole = disk.content(&shared_path()).unwrap();
    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        assert_eq!(checkpoints::parse(&damaged).0.len(), 4, "{at}");
    }
}

#[test]
fn a_shared_checkpoint_proves_lost_records_until_the_log_is_set_aside_with_it() {
    let mut harness = with_shared();
    harness.kill();
    harness.disk.plant(&first_segment(&dir()), &[]);
    for _ in 0..2 {
        harness.kill();
        assert!(matches!(harness.open(), Err(OpenError::Damaged(_))));
        harness.engine().run_pending();
    }
    let kept = set_aside::set_aside_log(harness.engine(), &meta()).unwrap();
    let own = checkpoint::read(&harness.disk, &kept.join(layout::CHECKPOINT)).unwrap();
    assert_eq!(own.unwrap().recovery_point.offset.get(), 4);
    let epochs = EpochCache::read(&harness.disk, &kept.join(layout::LEADER_EPOCHS)).unwrap();
    assert_eq!(epochs.unwrap().entries().len(), 2);
}

#[test]
fn a_new_log_does_not_inherit_the_checkpoint_of_its_predecessor() {
    let removals: [fn(&mut Harness); 3] = [
        |harness| harness.engine().delete_log(&meta()).unwrap(),
        |harness| drop(set_aside::set_aside_log(harness.engine(), &meta()).unwrap()),
        |harness| {
            harness.restart();
            harness.engine().delete_log(&meta()).unwrap();
        },
    ];
    for (remove, seed) in removals
        .iter()
        .flat_map(|one| (0..8).map(move |seed| (one, seed)))
    {
        let mut harness = with_shared();
        remove(&mut harness);
        harness.engine().create_log(meta(), options()).unwrap();
        assert_eq!(harness.reboot(seed).end, Offset::ZERO);
    }
}

#[test]
fn the_shared_file_stays_bounded_and_outlasts_a_full_disk() {
    let mut harness = with_shared();
    let mut largest = 0;
    for _ in 0..6000 {
        harness.fire_timer();
        largest = largest.max(harness.disk.content(&shared_path()).unwrap().len());
    }
    let last = harness.disk.content(&shared_path()).unwrap().len();
    assert!(last < largest && largest < 2 << 20, "{last}, {largest}");

    harness.disk.lose_file(&shared_path());
    harness.leave_free(0);
    harness.append(1, 1, 10).unwrap();
    harness.fire_timer();
    assert!(harness.log().health.is_online() && !harness.engine().has_failed());
    harness.disk.set_capacity(None);
    harness.fire_timer();
    assert_eq!(harness.kill_and_recover("with space").scanned_bytes, 0);
}

#[test]
fn a_log_with_only_a_shared_checkpoint_is_trimmed_and_closed_on_a_full_disk() {
    let mut harness = with_shared();
    harness.leave_free(0);
    harness.trim(4).unwrap();
    harness.kill_and_recover("after a trim");
    assert_eq!(harness.log().latest_epoch(), Some(harness.epoch()));

    let mut harness = with_shared();
    harness.leave_free(0);
    harness.disk.refuse_files("leader-epochs");
    harness.engine().close().unwrap();
    let report = harness.kill_and_recover("after a close");
    assert!(report.clean && report.scanned_bytes == 0, "{report:?}");
}

/// The fixture has a checkpoint of partition 1 that is withdrawn again, and two of partition 2.
#[test]
fn version_1_of_the_shared_file_is_read_and_written_as_in_its_fixture() {
    let fixture = include_bytes!("../../tests/fixtures/checkpoints-1");
    let mut epochs = EpochCache::default();
    epochs.assign(LeaderEpoch::new(3), Offset::new(5));
    let expected = SharedCheckpoint {
        checkpoint: Checkpoint {
            sequence: 2,
            log_start: Offset::new(5),
            high_watermark: Offset::new(8),
            recovery_point: RecoveryPoint {
                position: 4711,
                offset: Offset::new(9),
                max_timestamp_ms: Some(1000),
                index_entries: 1,
                ..RecoveryPoint::at_start(Offset::new(5))
            },
            index_crc: 77,
            time_index_crc: 0,
        },
        epochs: Some(epochs),
        index: Some(IndexBuilder {
            offsets: vec![2, 0, 0, 0, 4, 16, 0, 0],
            times: Vec::new(),
        }),
    };
    let log = crate::engine::key(&testing::partition(2));
    assert!(fixture.ends_with(&checkpoints::encode(&log, Some(&expected))));
    assert_eq!(checkpoints::parse(fixture), ([(log, expected)].into(), 0));
}
