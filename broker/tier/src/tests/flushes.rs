//! Uploads on request.

use highwater_config::CleanupPolicy;
use highwater_protocol::transaction_record::TransactionResult;
use highwater_replica::test_replica::{
    begin_transaction, end_transaction, guard_for, transactional,
};

use super::*;

/// Asks for a flush, lets the tier task work without time passing, and returns what still stands in the way.
fn obstacle(it: &Fixture, end: u64) -> Option<String> {
    let end = Some(Offset::new(end));
    it.tier_task.flush(end).unwrap();
    it.work(Conditions::default());
    it.tier_task.flush(end).unwrap().obstacle
}

#[test]
fn a_flush_uploads_at_once_and_later_records_wait_as_usual() {
    for policy in [CleanupPolicy::Delete, CleanupPolicy::Compact] {
        let it = Fixture::new();
        it.configure(|config| config.cleanup_policy = policy);
        assert_eq!(obstacle(&it, 0), None);
        it.append(2);
        assert_eq!(it.tier_task.flush(None).unwrap().end, Some(Offset::new(2)));
        assert_eq!(obstacle(&it, 2), None);
        it.assert_stores_log();
        it.append(1);
        assert_eq!((obstacle(&it, 2), it.end()), (None, 2));
    }
}

#[test]
fn a_flush_waits_for_an_open_transaction_and_names_it() {
    let it = Fixture::new();
    it.append(2);
    let batch = transactional(9, 0, 1);
    begin_transaction(it.partition(), &batch, guard_for(it.partition(), &batch)).unwrap();
    it.append(1);
    assert!(obstacle(&it, 4).unwrap().contains("open transaction"));
    assert_eq!(it.end(), 2);
    end_transaction(it.partition(), 9, 1, TransactionResult::Abort);
    assert_eq!(obstacle(&it, 4), None);
}

#[test]
fn a_new_leader_does_not_call_records_flushed_whose_object_is_missing() {
    let mut it = Fixture::uploaded(40);
    it.lose(&it.piece(0));
    it.restart();
    assert!(it.tier_task.flush(None).unwrap().obstacle.is_some());
    assert!(obstacle(&it, 40).is_some());
}

#[test]
fn a_flush_fails_if_an_unclean_election_has_cut_its_records_off() {
    let it = Fixture::uploaded(2);
    let error = it.tier_task.flush(Some(Offset::new(3))).unwrap_err();
    assert!(error.message.contains("has lost records"));
}
