//! Check, repair and give-up.

use highwater_protocol::messages::TierAction::{Check, GiveUp, Repair};
use highwater_protocol::messages::TierFaultKind::{Damaged, Gap, Missing};

use super::*;

#[test]
fn local_records_are_not_evicted_until_their_damaged_remote_objects_are_repaired() {
    let it = Fixture::uploaded(100);
    it.lose(&it.piece(1));
    it.host.damage(&it.piece(6), 480);
    assert_eq!(it.check(false, Check), [(Missing, false)]);
    assert_eq!(it.check(true, Check), [(Missing, false), (Damaged, false)]);
    it.evict();
    assert_eq!((it.problem(), it.local_start()), (TierProblem::Damaged, 0));
    assert_eq!(it.check(false, Repair), [(Missing, true), (Damaged, true)]);
    it.assert_swept();
    it.assert_stores_log();
    it.evict();
    assert_eq!((it.problem(), it.local_start()), (TierProblem::None, 100));
}

#[test]
fn records_lost_from_tiered_storage_are_skipped_only_after_the_operator_accepts_the_loss() {
    let it = Fixture::uploaded(60);
    it.replica.log().trim_prefix(Offset::new(25)).unwrap();
    it.lose(&it.piece(2));
    let (_, manifest, lost) = run(newest_manifest(&*it.host, key())).unwrap().unwrap();
    assert_eq!(lost, [manifest.entries[2]]);
    assert_eq!(it.check(false, Repair), [(Missing, false)]);
    assert_eq!(it.check(false, GiveUp), [(Missing, true)]);
    assert_eq!(it.check(true, Check), [(Gap, false)]);
    assert_eq!(it.stored().unwrap().len(), 5500, "the local half is kept");
}

#[test]
fn a_lost_manifest_is_rebuilt_from_memory_or_from_the_data_objects() {
    for (is_page, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut it = Fixture::uploaded(10);
        it.append(90);
        it.upload();
        let all = it.replica.bytes();
        it.evict();
        let page = names::name(key(), it.manifest().pages[0].object().unwrap());
        it.lose(&if is_page { page } else { it.head() });
        if restarts {
            it.restart();
            let names = it.names();
            it.wait(30 * HOUR);
            assert_eq!((it.problem(), it.names()), (TierProblem::Damaged, names));
            assert_eq!(it.check(true, Check), [(Missing, false)]);
            assert_eq!(it.check(false, Repair), [(Missing, true)]);
        } else {
            it.wait(24 * HOUR);
        }
        it.assert_swept();
        assert!(it.stored().unwrap() == all);
        assert_eq!(it.problem(), TierProblem::None);
    }
}

#[test]
fn repair_after_losing_the_newest_remote_manifest_keeps_the_records_in_other_objects() {
    for evicts in [false, true] {
        let mut it = Fixture::uploaded(60);
        it.append(5);
        it.assert_swept();
        if evicts {
            it.evict();
        }
        it.lose(&it.head());
        it.restart();
        assert_eq!(
            it.check(false, Repair),
            [(Missing, !evicts), (Gap, !evicts)]
        );
        it.check(false, GiveUp);
        it.append(1);
        it.assert_swept();
        assert_eq!(it.stored().unwrap().len(), if evicts { 6100 } else { 6600 });
    }
}

#[test]
fn corruption_found_by_a_read_is_reported_until_the_object_is_intact_again() {
    let it = Fixture::uploaded(30);
    it.host.damage(&it.piece(1), 90);
    it.tier_task.on_damage(&it.stored().unwrap_err());
    it.wait(HOUR);
    assert_eq!(it.problem(), TierProblem::Damaged);
    it.host.damage(&it.piece(1), 90);
    it.wait(5 * MINUTE);
    assert_eq!(it.problem(), TierProblem::None);
}

#[test]
fn a_corrupt_object_footer_is_repaired_without_losing_records() {
    let it = Fixture::uploaded(30);
    it.append(5);
    it.assert_swept();
    let (all, head, piece) = (it.replica.bytes(), it.head(), it.piece(1));
    it.evict();
    let last = |name: &String| it.host.world().objects[name].len() - 1;
    let cut = last(&piece);
    it.host
        .world()
        .objects
        .get_mut(&piece)
        .unwrap()
        .truncate(cut);
    it.host.damage(&head, last(&head));
    assert_eq!(it.check(true, GiveUp), [(Damaged, true)]);
    assert_eq!(it.check(true, Check), []);
    assert!(it.stored().unwrap() == all);
    let found = run(newest_manifest(&*it.host, key())).unwrap().unwrap();
    assert_eq!(found.0, it.pointer());
}
