//! The copies of compacted logs.

use std::time::Duration;

use highwater_config::CleanupPolicy;
use highwater_storage::CompactionStep;
use highwater_storage::compaction::cleaned;

use super::*;

fn compacted(it: Fixture, batches: usize) -> Fixture {
    it.configure(|config| {
        config.cleanup_policy = CleanupPolicy::Compact;
        config.tombstone_retention = Duration::ZERO;
    });
    it.append(batches);
    it
}

/// Compacts until the tombstones are gone.
fn compact(it: &Fixture) {
    let (log, now) = (it.replica.log(), it.host.stamp());
    log.roll().unwrap();
    it.replica.engine.run_pending();
    for _ in 0..2 {
        if let Some(mut pass) = it
            .partition()
            .begin_compaction(it.host.expiry(), 1 << 20)
            .unwrap()
        {
            while let CompactionStep::Working { .. } = pass.step(1 << 20, now).unwrap() {}
        }
        cleaned::settle(log, cleaned::clean_end(log));
    }
    assert_eq!(cleaned::settled_end(log), log.end());
}

#[test]
fn a_compacted_log_is_uploaded_again_if_the_remote_copy_may_lack_a_tombstone() {
    let it = compacted(Fixture::new(), 200);
    it.upload();
    let first = it.piece(0);
    it.append(5);
    it.upload();
    assert_eq!((it.piece(0), it.end()), (first, 205));
    it.write("00000003", None);
    it.append(1);
    compact(&it);
    it.upload();
    it.assert_stores_log();
    assert_eq!(it.pointer().round, 3, "in one round");
    it.assert_swept();
    it.evict();
    assert_eq!(it.local_start(), 0);
}

#[test]
fn records_removed_by_compaction_are_eventually_removed_from_the_object_store_too() {
    for (repeats, wait) in [(2, 24 * HOUR), (60, HOUR)] {
        let it = compacted(Fixture::new(), 10);
        (0..repeats).for_each(|_| it.write("same", Some(b"value")));
        it.upload();
        compact(&it);
        it.wait(wait);
        it.wait(HOUR);
        it.assert_stores_log();
        it.wait(48 * HOUR);
        it.wait(HOUR);
        assert_eq!(it.pointer().round, 2);
    }
}

#[test]
fn a_compacted_log_is_not_uploaded_to_remote_storage_while_it_is_being_restored() {
    let lost = compacted(Fixture::new(), 20);
    lost.upload();
    let it = lost.successor();
    it.replica.lead(2, &[1], 1);
    let it = compacted(it, 25);
    it.configure(|config| config.restore_id = Some(1));
    it.host.set_pointer(&lost.pointer());
    it.wait(2 * HOUR);
    assert_eq!(it.pointer(), lost.pointer());
    it.configure(|config| config.restore_id = None);
    it.upload();
    it.assert_stores_log();
}

#[test]
fn a_new_leader_overwrites_the_remote_copy_of_a_compacted_log_unless_tiering_is_paused() {
    let lost = compacted(Fixture::new(), 20);
    lost.upload();
    let it = lost.successor();
    it.replica.lead(2, &[1], 1);
    let it = compacted(it, 5);
    it.configure(|config| config.tiered = Tiered::Paused);
    it.host.set_pointer(&lost.pointer());
    it.assert_swept();
    assert_eq!(it.pointer(), lost.pointer());
    it.configure(|config| config.tiered = Tiered::On);
    it.upload();
    it.assert_stores_log();
}

#[test]
fn a_compacted_log_is_uploaded_again_if_its_remote_objects_are_lost() {
    let mut it = compacted(Fixture::new(), 30);
    it.upload();
    it.lose(&it.piece(1));
    assert_eq!(
        it.check(false, TierAction::Repair),
        [(TierFaultKind::Missing, true)]
    );
    it.assert_stores_log();
    it.lose(&it.head());
    it.restart();
    it.assert_swept();
    it.assert_stores_log();
}
