//! Pointers that are older than the store, gaps, and the end of a topic's objects.

use bytes::Bytes;
use highwater_protocol::messages::TierPointer;

use super::*;
use crate::purge;

/// A leader after some more rounds, and the pointer of its first one.
fn ahead(rounds: usize) -> (Fixture, TierPointer) {
    let it = Fixture::uploaded(10);
    let old = it.pointer();
    for _ in 0..rounds {
        it.append(10);
        it.upload();
    }
    (it, old)
}

#[test]
fn a_stale_pointer_is_replaced_if_the_log_agrees() {
    for (rounds, evicts) in [(1, true), (3, true), (3, false)] {
        let (mut it, old) = ahead(rounds);
        if evicts {
            it.evict();
        }
        let newest = it.pointer();
        it.host.set_pointer(&old);
        it.restart();
        it.assert_swept();
        assert_eq!(it.pointer(), newest);
    }
}

#[test]
fn a_log_that_conflicts_with_the_store_changes_nothing_until_the_operator_decides() {
    for (rounds, batches) in [(1, 10), (3, 10), (3, 50)] {
        let (lost, old) = ahead(rounds);
        let (it, names) = (lost.successor(), lost.names());
        // The same epoch, and other records.
        it.append(batches);
        it.host.set_pointer(&old);
        it.configure(|config| config.retention_ms = Some(MINUTE));
        it.wait(30 * HOUR);
        assert_eq!(
            (it.problem(), it.pointer(), it.names()),
            (TierProblem::Conflict, old, names)
        );
        assert_eq!(
            it.check(false, TierAction::GiveUp),
            [(TierFaultKind::Conflict, false)]
        );
        assert_eq!(
            it.check(false, TierAction::UseStore),
            [(TierFaultKind::Conflict, true)]
        );
        assert_eq!(it.pointer(), lost.pointer());
    }
}

#[test]
fn the_failed_attempt_of_a_former_leader_is_no_conflict() {
    let former = Fixture::new();
    former.append(30);
    former.replica.log().trim_prefix(Offset::new(5)).unwrap();
    former.host.world().holds_commits = true;
    former.work(Conditions::default());
    former.host.world().holds_commits = false;
    let it = former.successor();
    it.replica.lead(2, &[1], 1);
    it.append(10);
    it.replica.log().trim_prefix(Offset::new(5)).unwrap();
    it.assert_swept();
    it.assert_stores_log();
}

#[test]
fn records_that_were_trimmed_before_their_upload_become_a_gap() {
    let it = Fixture::uploaded(10);
    it.append(5);
    it.replica.log().trim_prefix(Offset::new(15)).unwrap();
    it.work(Conditions::default());
    assert_eq!(
        (it.end(), it.pointer().last_epoch, it.problem()),
        (15, None, TierProblem::Gap)
    );
    it.append(5);
    it.upload();
    assert_eq!(it.stored().unwrap().len(), 1500);
    it.trim(15);
    assert_eq!(it.problem(), TierProblem::None);
}

#[test]
fn only_the_owner_empties_the_store_and_unknown_names_stay() {
    for is_deleted in [false, true] {
        let it = Fixture::uploaded(60);
        let unknown = format!("{}.old", it.head());
        it.host
            .world()
            .objects
            .insert(unknown.clone(), Bytes::new());
        assert_eq!(
            it.check(true, TierAction::Check),
            [(TierFaultKind::Unknown, false)]
        );
        it.configure(|config| config.tiered = Tiered::Off);
        it.host.set_pointer(&TierPointer {
            round: it.pointer().round + 1,
            ..TierPointer::default()
        });
        for (is_foreign, left) in [(true, it.names()), (false, [unknown].into())] {
            it.host.world().is_foreign = is_foreign;
            if is_deleted {
                assert_eq!(run(purge(&*it.host, key().0)).is_err(), is_foreign);
            } else {
                it.wait(HOUR);
            }
            assert_eq!(it.names(), left);
        }
    }
}
