//! Transactions that another producer object ends, with a stored identity and the other version of the protocol.

use highwater_protocol::error_code::ErrorCode::{InvalidTransactionState, ProducerFenced};
use highwater_protocol::transaction_record::TransactionState;

use super::coordinator::Coordinator;
use super::{ABORT, COMMIT, ONE, TWO, after, first_of};

#[test]
fn end_txn_of_version_one_ends_a_transaction_of_version_two() {
    for (result, other) in [(COMMIT, ABORT), (ABORT, COMMIT)] {
        let (mut coordinator, stored) = Coordinator::with_transaction();
        let next = after(stored, 1);
        coordinator.fail_over();
        assert_eq!(coordinator.end(stored, ONE, result), Ok(next));
        let markers = coordinator.markers(true).remove(0);
        assert_eq!(
            (markers.identity, markers.version, markers.result),
            (next, TWO, result)
        );
        // The first round is before the markers are written, and the second one after.
        for _ in 0..2 {
            coordinator.fail_over();
            for version in [ONE, TWO] {
                assert_eq!(coordinator.end(stored, version, result), Ok(next));
            }
            assert_eq!(coordinator.end(stored, ONE, other), Err(ProducerFenced));
            coordinator.write_markers();
        }
    }
}

/// Java's producer initializes itself after the commit, if it has learnt of version 2 by then.
#[test]
fn a_resumed_commit_can_be_repeated_until_another_producer_starts() {
    let (mut coordinator, stored) = Coordinator::with_transaction();
    let next = after(stored, 1);
    for _ in 0..2 {
        assert_eq!(coordinator.end(stored, ONE, COMMIT), Ok(next));
        coordinator.write_markers();
        assert_eq!(coordinator.initialize(Some(stored)), next);
    }
    assert_eq!(coordinator.initialize(None), after(next, 1));
    assert_eq!(coordinator.end(stored, ONE, COMMIT), Err(ProducerFenced));
}

#[test]
fn end_txn_of_version_two_ends_a_transaction_of_version_one() {
    let (mut coordinator, stored) = Coordinator::with_producer();
    coordinator.add(stored, ONE, 0).unwrap();
    let next = after(stored, 1);
    for version in [TWO, TWO, ONE] {
        assert_eq!(coordinator.end(stored, version, COMMIT), Ok(next));
    }
    let markers = coordinator.markers(true).remove(0);
    assert_eq!(
        (markers.identity, markers.version, markers.result),
        (next, TWO, COMMIT)
    );
}

#[test]
fn a_transaction_keeps_its_version_when_the_other_one_adds_a_partition() {
    for (first, second, epochs) in [(ONE, TWO, 0), (TWO, ONE, 1)] {
        let (mut coordinator, producer) = Coordinator::with_producer();
        coordinator.add(producer, first, 0).unwrap();
        coordinator.add(producer, second, 1).unwrap();
        let ended = coordinator.end(producer, ONE, COMMIT);
        assert_eq!(ended, Ok(after(producer, epochs)));
        let markers = coordinator.markers(true).remove(0);
        assert_eq!((markers.version, markers.partitions.len()), (first, 2));
    }
}

#[test]
fn a_stored_identity_does_not_end_a_later_transaction() {
    let (mut coordinator, stored) = Coordinator::with_transaction();
    let next = coordinator.end(stored, ONE, COMMIT).unwrap();
    coordinator.write_markers();
    coordinator.add(next, TWO, 0).unwrap();
    for result in [COMMIT, ABORT] {
        assert_eq!(coordinator.end(stored, ONE, result), Err(ProducerFenced));
    }
    assert_eq!(coordinator.state(), TransactionState::Ongoing);
}

/// Flink restarts for ever at an abortable error.
#[test]
fn a_resumed_commit_after_the_timeout_is_fenced() {
    let (mut coordinator, stored) = Coordinator::with_transaction();
    coordinator.tick(0);
    coordinator.tick(60_000);
    assert_eq!(coordinator.end(stored, ONE, COMMIT), Err(ProducerFenced));
    coordinator.write_markers();
    assert_eq!(coordinator.end(stored, ONE, COMMIT), Err(ProducerFenced));
    assert_eq!(coordinator.state(), TransactionState::CompleteAbort);
}

#[test]
fn an_abort_of_version_one_without_a_transaction_keeps_the_epoch() {
    let (mut coordinator, first) = Coordinator::with_transaction();
    let second = coordinator.commit(first).unwrap();
    coordinator.write_markers();
    let before = coordinator.stored().clone();
    let aborted = coordinator.end(second, ONE, ABORT);
    assert_eq!(aborted, Err(InvalidTransactionState));
    assert_eq!(coordinator.stored(), &before);
}

#[test]
fn a_resumed_commit_in_the_last_epoch_changes_the_producer_id() {
    let (mut coordinator, mut stored) = Coordinator::with_producer();
    while stored.epoch < coordinator.settings.epoch_max {
        stored = coordinator.initialize(None);
    }
    coordinator.add(stored, TWO, 0).unwrap();
    let next = first_of(101);
    for _ in 0..2 {
        assert_eq!(coordinator.end(stored, ONE, COMMIT), Ok(next));
        coordinator.fail_over();
    }
    assert_eq!(coordinator.markers(true)[0].identity, after(stored, 1));
    coordinator.write_markers();
    assert_eq!(coordinator.end(stored, ONE, COMMIT), Ok(next));
    assert_eq!(coordinator.initialize(Some(stored)), next);
}
