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
fn a_leader_with_stale_remote_log_metadata_refreshes_it_from_the_object_store() {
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
fn a_conflict_between_local_and_remote_log_halts_tiering_until_an_operator_resolves_it() {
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
fn an_uncommitted_upload_of_a_former_leader_does_not_block_the_new_leaders_uploads() {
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
fn records_deleted_locally_before_upload_are_reported_as_a_gap_in_the_remote_log() {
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
fn purging_remote_data_spares_unknown_objects_and_the_object_store_of_another_cluster() {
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
