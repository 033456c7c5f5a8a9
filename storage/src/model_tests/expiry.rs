//! Scenarios in which retention or compaction could remove too much or too little. The rules of `lifetimes` evaluate each check.

use super::compacted::Keyed;
use super::lifetimes::{NONE, TICK, World, finish, keep_all};
use super::*;
use crate::CompactionOptions;
use crate::compaction;
use crate::compaction::reclaim;
use crate::log::retention;
use crate::segment::times;

const RETENTION_MS: i64 = 200;
const LONG_AGO: i64 = 5;
const FAR_AHEAD: i64 = 1 << 50;

fn deleting() -> LogOptions {
    LogOptions {
        retention_ms: Some(RETENTION_MS),
        ..keep_all()
    }
}

fn compacting(lag_min_ms: i64, mut settings: LogOptions) -> LogOptions {
    settings.compaction = Some(CompactionOptions {
        lag_min_ms,
        lag_max_ms: Some(lag_min_ms + TICK),
        dirty_millionths_min: 1_000_000,
        tombstone_retention_ms: 50,
    });
    settings
}

#[test]
fn retention_uses_the_append_time_for_a_record_without_a_timestamp() {
    for restarts in [false, true] {
        let mut world = World::new(deleting());
        world.append(&[(1, true, LONG_AGO)]);
        world.append(&[(2, true, NONE)]);
        if restarts {
            world.log().flush().unwrap();
            world.restart(Some(&mut Dice::new(1)));
        }
        world.wait(RETENTION_MS);
        assert_eq!(world.readable(), [0, 1]);
        world.wait(2 * TICK);
        assert!(world.readable().is_empty());
    }
}

#[test]
fn a_copy_expires_when_its_original_does() {
    for timestamp in [LONG_AGO, NONE] {
        let mut world = World::new(deleting());
        world.append(&[(1, true, timestamp)]);
        world.wait(RETENTION_MS / 2);
        world.move_to_new_replica(true);
        world.wait(TICK);
        world.restart(None);
        world.wait(RETENTION_MS / 2 - TICK);
        assert_eq!(world.readable(), [0]);
        world.wait(TICK);
        assert!(world.readable().is_empty());
    }
}

#[test]
fn a_late_record_outlasts_crashes_before_its_first_checkpoint() {
    for seed in 0..5 {
        let mut world = World::new(deleting());
        world.append(&[(1, true, world.now)]);
        world.wait(RETENTION_MS / 2);
        world.append(&[(2, true, LONG_AGO)]);
        world.restart(Some(&mut Dice::new(seed)));
        world.log().flush().unwrap();
        world.restart(None);
        world.wait(RETENTION_MS);
        assert_eq!(world.readable(), [0, 1]);
        world.wait(2 * TICK);
        assert!(world.readable().is_empty());
    }
}

#[test]
fn a_segment_of_timely_records_needs_no_file_for_its_time_also_after_a_crash() {
    let mut world = World::new(deleting());
    let path = crate::data_dir::layout::segment_path(&dir(), Offset::ZERO, SegmentFileKind::Time);
    for key in 0..2 {
        world.append(&[(key, true, world.now - 1)]);
        world.wait(TICK);
        assert!(world.harness.disk.content(&path).is_err());
        world.append(&[(key, true, world.now)]);
        world.restart(None);
        world.wait(TICK);
    }
}

#[test]
fn a_clock_that_was_ahead_does_not_keep_the_records_that_arrived_meanwhile() {
    let mut world = World::new(deleting());
    let right = std::mem::replace(&mut world.now, FAR_AHEAD);
    world.append(&[(1, true, right)]);
    let log = world.log();
    let start_after = |now| retention::apply(log, now, log.end()).unwrap().log_start;
    // Neither a time in doubt nor one before the timestamps moves the arrival back.
    start_after(ExpiryTime::suspended(ms(right)));
    start_after(ExpiryTime::exact(ms(right)).with_ages_up_to(RETENTION_MS));
    start_after(ExpiryTime::exact(ms(LONG_AGO)));
    for (passed_ms, start) in [
        (1000, 0),
        (1000 + RETENTION_MS, 0),
        (1001 + RETENTION_MS, 1),
    ] {
        let now = ExpiryTime::exact(ms(right + passed_ms));
        assert_eq!(start_after(now).get(), start, "{passed_ms}");
    }
}

fn file_of_first_segment(world: &World, kind: SegmentFileKind) -> std::path::PathBuf {
    world.log().segments.list()[0].path(kind)
}

fn seal(world: &World) {
    world.log().roll().unwrap();
    world.harness.engine().run_pending();
}

fn restart_without_time_file(world: &mut World) {
    let path = file_of_first_segment(world, SegmentFileKind::Time);
    world.harness.engine().close().unwrap();
    assert!(world.harness.disk.content(&path).is_ok());
    world.harness.disk.lose_file(&path);
    world.restart(None);
}

#[test]
fn late_records_expire_on_time_if_the_file_with_their_arrival_is_lost() {
    for (is_sealed, is_compacted) in [(false, false), (true, false), (true, true)] {
        let mut world = World::new(if is_compacted {
            compacting(0, deleting())
        } else {
            deleting()
        });
        world.append(&[(1, true, LONG_AGO), (1, true, LONG_AGO)]);
        if is_sealed {
            seal(&world);
        }
        world.wait(RETENTION_MS / 2);
        assert_eq!(world.log().segments.list()[0].generation > 0, is_compacted);
        restart_without_time_file(&mut world);
        world.wait(RETENTION_MS / 2);
        assert_eq!(world.readable().last(), Some(&1));
        let path = file_of_first_segment(&world, SegmentFileKind::Time);
        assert!(world.harness.disk.content(&path).is_ok());
        world.wait(TICK);
        assert!(world.readable().is_empty());
    }
}

/// A segment with a record without a timestamp has lost its time, and its seal has no copy, like those of release 0.4.
fn without_any_floor() -> World {
    let mut world = World::new(deleting());
    world.append(&[(1, true, LONG_AGO)]);
    world.append(&[(2, true, NONE)]);
    seal(&world);
    let mut old = world.log().segments.list()[0].seal().unwrap();
    old.floor_ms = None;
    let path = file_of_first_segment(&world, SegmentFileKind::Seal);
    old.write(&world.harness.disk, &path).unwrap();
    restart_without_time_file(&mut world);
    world
}

#[test]
fn retention_does_not_delete_a_segment_early_if_the_file_with_its_append_time_is_lost() {
    let mut world = without_any_floor();
    world.wait(RETENTION_MS);
    assert_eq!(world.readable(), [0, 1]);
    let path = file_of_first_segment(&world, SegmentFileKind::Time);
    assert!(world.harness.disk.content(&path).is_ok());
    world.wait(2 * TICK);
    assert!(world.readable().is_empty());
}

#[test]
fn the_max_timestamp_of_a_segment_is_recomputed_if_its_timestamp_file_is_lost() {
    let world = without_any_floor();
    let (log, from) = (world.log(), Offset::ZERO);
    let age = || retention::segments_from(log, from)[0].max_timestamp_ms;
    assert!(age() > Some(LONG_AGO) || times::ages_checked_until(log, from) == from);
    times::check_ages_in(log, from..log.end(), ms(world.now)).unwrap();
    assert_eq!(times::ages_checked_until(log, from), Offset::MAX);
    assert_eq!(age(), Some(world.now));
}

#[test]
fn restarts_do_not_extend_the_retention_of_records_without_timestamps() {
    let mut world = World::new(deleting());
    for key in 0..2 {
        world.append(&[(key, true, NONE)]);
        world.wait(TICK);
    }
    for _ in 0..4 {
        world.restart(None);
        world.wait(RETENTION_MS / 4);
    }
    assert!(world.readable().is_empty());
}

#[test]
fn compacting_away_the_oldest_records_does_not_advance_the_log_start_offset() {
    for moves in [None, Some(false), Some(true)] {
        let mut settings = compacting(0, deleting());
        settings.segment_bytes = 4096;
        let mut world = World::new(settings);
        world.append(&[(1, true, world.now)]);
        // Too large to share a segment with the first record.
        world.append(&[(1, true, world.now); 100]);
        let keys: Vec<_> = (1..100).map(|key| (key, true, world.now)).collect();
        world.append(&keys);
        world.wait(2 * TICK);
        assert_eq!(world.readable()[0], 101);
        if let Some(tells_floors) = moves {
            world.move_to_new_replica(tells_floors);
        }
        world.wait(TICK);
        world.restart(None);
        world.wait(RETENTION_MS - 3 * TICK);
        assert_eq!(world.log().log_start(), Offset::ZERO);
    }
}

/// The records that are left are old, and those that were removed are not.
#[test]
fn compacting_away_its_newest_records_does_not_make_a_segment_expire_earlier() {
    let mut world = World::new(compacting(0, deleting()));
    world.append(&[(1, true, LONG_AGO), (2, true, world.now)]);
    world.wait(TICK);
    let keys: Vec<_> = (2..100).map(|key| (key, true, world.now)).collect();
    world.append(&keys);
    world.wait(RETENTION_MS / 2);
    assert_eq!(world.readable()[..2], [0, 2]);
}

#[test]
fn an_idle_log_expires_completely_and_keeps_its_end_offset_and_epoch() {
    let mut world = World::new(keep_all());
    world.append(&[(1, true, world.now), (2, true, world.now)]);
    world.wait(2 * RETENTION_MS);
    world.configure(deleting());
    world.wait(TICK);
    assert_eq!(world.log().size_bytes(), 0);
    world.restart(Some(&mut Dice::new(1)));
    assert_eq!(world.log().latest_epoch(), Some(LeaderEpoch::new(1)));
    world.append(&[(3, true, world.now)]);
    assert_eq!(world.readable(), [2]);
}

#[test]
fn an_expired_segment_that_reappears_after_a_crash_is_deleted_again() {
    let mut came_back = false;
    for seed in 0..20 {
        let mut world = World::new(deleting());
        world.append(&[(1, true, world.now)]);
        world.now += RETENTION_MS;
        world.wait(TICK);
        world.restart(Some(&mut Dice::new(seed)));
        came_back |= world.log().size_bytes() > 0;
        world.wait(TICK);
        assert_eq!(world.log().size_bytes(), 0, "seed {seed}");
    }
    assert!(came_back);
}

#[test]
fn occasional_appends_do_not_keep_old_records_from_expiring() {
    for settings in [deleting(), compacting(0, deleting())] {
        let mut world = World::new(settings);
        // Each round has about as many bytes as all earlier ones, so that compaction would merge them.
        let mut keys = 0..=u8::MAX;
        for count in [1, 1, 2, 4, 8, 16, 32] {
            for key in keys.by_ref().take(count) {
                world.append(&[(key, true, world.now)]);
            }
            world.wait(RETENTION_MS / 2);
        }
        assert!(world.readable()[0] > 0);
    }
}

#[test]
fn a_new_replica_finishes_its_segment_when_the_old_one_would_have() {
    let mut world = World::new(deleting());
    world.append(&[(1, true, world.now)]);
    world.wait(RETENTION_MS - TICK);
    world.move_to_new_replica(true);
    for _ in 0..RETENTION_MS / TICK + 2 {
        world.append(&[(1, true, world.now)]);
        world.wait(TICK);
    }
    assert_eq!(world.readable()[0], 2);
}

#[test]
fn a_new_replica_does_not_keep_old_records_for_as_long_as_newer_ones() {
    const KEPT_MS: i64 = 80_000;
    for is_late in [false, true] {
        let mut world = World::new(LogOptions {
            retention_ms: Some(KEPT_MS),
            segment_ms: KEPT_MS / 4,
            ..keep_all()
        });
        for key in 0..2 {
            let timestamp = if is_late { LONG_AGO } else { world.now };
            world.append(&[(key, true, timestamp)]);
            world.now += KEPT_MS / 2 - TICK;
            world.wait(TICK);
        }
        world.move_to_new_replica(true);
        world.wait(TICK);
        assert_eq!(world.readable(), [1]);
    }
}

#[test]
fn compaction_applies_tombstones_from_the_last_batch_of_the_log() {
    let mut world = World::new(compacting(0, keep_all()));
    world.append(&[(1, true, world.now), (1, false, world.now)]);
    world.wait(2 * TICK);
    assert_eq!(world.readable(), [1]);
    world.append(&[(2, true, world.now)]);
    world.wait(2 * TICK);
    world.append(&[(2, false, world.now)]);
    world.wait(1000);
    assert_eq!(world.readable(), [3], "only the last record stays");
}

#[test]
fn compaction_removes_expired_tombstones_from_an_idle_log() {
    let mut world = World::new(compacting(0, keep_all()));
    world.append(&[(1, false, world.now), (2, false, world.now)]);
    world.wait(50);
    assert_eq!(world.readable(), [0, 1]);
    world.wait(2 * TICK);
    assert_eq!(world.readable(), [1]);
    let dirt = compaction::dirt(world.log(), ExpiryTime::exact(ms(FAR_AHEAD)), Offset::MAX);
    assert!(!dirt.unwrap().is_due);
}

#[test]
fn restarts_do_not_extend_the_retention_of_tombstones() {
    let mut world = World::new(compacting(0, keep_all()));
    world.append(&[(1, false, world.now), (2, false, world.now)]);
    for _ in 0..3 {
        world.wait(3 * TICK);
        world.restart(None);
    }
    assert_eq!(world.readable(), [1]);
}

#[test]
fn compaction_lag_uses_the_append_time_for_missing_or_far_future_timestamps() {
    for timestamp in [NONE, FAR_AHEAD] {
        for restarts in [false, true] {
            let mut world = World::new(compacting(100, keep_all()));
            world.append(&[(1, true, timestamp), (1, true, timestamp)]);
            if restarts {
                world.restart(None);
            }
            world.wait(90);
            assert_eq!(world.readable(), [0, 1]);
            world.wait(200);
            assert_eq!(world.readable(), [1]);
        }
    }
}

#[test]
fn lowering_retention_bytes_frees_space_within_one_large_segment() {
    let mut world = World::new(keep_all());
    for key in 0..200 {
        world.append(&[(key, true, world.now); 4]);
    }
    let used = world.harness.disk.used_bytes();
    world.configure(LogOptions {
        retention_bytes: Some(5000),
        ..keep_all()
    });
    world.wait(TICK);
    assert!(world.harness.disk.used_bytes() < used / 4);
    let readable = world.readable();
    world.restart(Some(&mut Dice::new(1)));
    assert_eq!(world.readable(), readable);
}

/// A log of one segment, trimmed past the only batch of a producer, and that batch.
fn trimmed_past_a_producer() -> (World, Vec<u8>) {
    let world = World::new(keep_all());
    let (log, now) = (world.log(), ms(1));
    let first = batch_of(Some(producer_stamp(7, 0, 0)), 1, 100, 1, 0);
    log.append(&first, LeaderEpoch::new(1), now).unwrap();
    for epoch in 1..=4 {
        let batch = batch(1, if epoch < 4 { 1300 } else { 10 }, 1, 1);
        log.append(&batch, LeaderEpoch::new(epoch), now).unwrap();
    }
    log.trim_prefix(Offset::new(4)).unwrap();
    (world, first)
}

fn is_recognized(world: &World, retry: &[u8]) -> bool {
    let (epoch, now) = (LeaderEpoch::new(4), ms(1));
    let appended = world.log().append_idempotent(retry, epoch, now);
    appended.unwrap().is_duplicate()
}

#[test]
fn producer_state_survives_the_rewrite_of_a_partly_deleted_segment() {
    let (mut world, retry) = trimmed_past_a_producer();
    // No snapshot has the producer, and no roll will take one.
    world.log().roll().unwrap();
    world.harness.engine().run_pending();
    for offset in crate::producer::snapshot::list(&world.harness.disk, &dir()).unwrap() {
        let path = crate::data_dir::layout::producer_snapshot_path(&dir(), offset);
        world.harness.disk.lose_file(&path);
    }
    world.restart(None);
    let now = ms(1);
    finish(reclaim::begin(world.log(), now).unwrap(), now);
    assert!(world.log().size_bytes() < 300);
    assert!(reclaim::reclaimable(world.log()).is_none());
    world.restart(None);
    assert!(is_recognized(&world, &retry));
}

#[test]
fn the_log_recovers_from_a_crash_at_any_step_of_rewriting_a_partly_deleted_segment() {
    let now = ms(1);
    let reclaim = |world: &World| -> Result<(), StorageError> {
        let mut pass = reclaim::begin(world.log(), now)?.unwrap();
        while let crate::CompactionStep::Working(_) = pass.step(1000, now)? {}
        Ok(())
    };
    let (whole, _) = trimmed_past_a_producer();
    let first = whole.harness.disk.operations();
    reclaim(&whole).unwrap();
    for at in first..whole.harness.disk.operations() {
        let (mut world, retry) = trimmed_past_a_producer();
        world.harness.disk.lose_power_at(at);
        // The removal of the old files may fail unnoticed.
        let _ = reclaim(&world);
        world.restart(Some(&mut Dice::new(at)));
        finish(reclaim::begin(world.log(), now).unwrap(), now);
        let log = world.log();
        assert!(log.size_bytes() < 300, "crash at {at}");
        assert_eq!((log.log_start().get(), log.end().get()), (4, 5));
        let slice = log.read(log.log_start(), log.end(), 1000).unwrap();
        assert_eq!(verify_batch(&slice.records).unwrap().record_count, 1);
        assert_eq!(log.latest_epoch(), Some(LeaderEpoch::new(4)));
        assert!(is_recognized(&world, &retry), "crash at {at}");
    }
}

#[test]
fn a_transaction_stays_open_after_retention_deletes_all_records() {
    for commits in [false, true] {
        let mut keyed = Keyed::new();
        keyed.write(0, &[1, 2]).unwrap();
        keyed.flush().unwrap();
        keyed.log().set_options(deleting());
        let (later, end) = (ms(1000), keyed.log().end());
        let outcome = retention::apply(keyed.log(), ExpiryTime::exact(later), end).unwrap();
        assert_eq!(outcome.log_start, end);
        keyed.truth.start = end.get();
        keyed.reopen(Some(&mut Dice::new(1)), "expired");
        assert_eq!(keyed.log().open_transactions(9).len(), 1);
        keyed.write(0, &[3]).unwrap();
        keyed.end(0, commits).unwrap();
        keyed.flush().unwrap();
        keyed.check("ended");
        assert_eq!(keyed.log().last_stable(keyed.log().end()).get(), 4);
    }
}

/// A marker has no key, and an aborted record must replace nothing, also in the last batch.
#[test]
fn compaction_lets_the_last_transaction_in_the_log_overwrite_a_key_only_if_it_committed() {
    for (commits, is_marker_last) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut keyed = Keyed::new();
        keyed.append(&[vec![1]]).unwrap();
        keyed.write(0, &[1]).unwrap();
        if !is_marker_last {
            keyed.seal().unwrap();
        }
        keyed.end(0, commits).unwrap();
        if is_marker_last {
            keyed.seal().unwrap();
        }
        keyed.flush().unwrap();
        let removed = keyed.compact().unwrap().unwrap().records_removed;
        assert_eq!(removed, u64::from(commits || is_marker_last));
        keyed.check("compacted");
    }
}
