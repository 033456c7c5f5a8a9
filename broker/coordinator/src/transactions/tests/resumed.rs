//! Transactions that another producer object ends, with a stored identity and the other version of the protocol.

use highwater_protocol::error_code::ErrorCode::{InvalidTransactionState, ProducerFenced};
use highwater_protocol::transaction_record::TransactionState;

use super::coordinator::Coordinator;
use super::{ABORT, COMMIT, ONE, TWO, after, first_of};

#[test]
fn a_transaction_begun_with_protocol_v2_can_be_ended_with_protocol_v1() {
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
fn an_end_txn_commit_with_a_saved_producer_epoch_can_be_retried_until_the_producer_is_fenced() {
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
fn a_transaction_begun_with_protocol_v1_can_be_ended_with_protocol_v2() {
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
fn the_protocol_version_of_a_transaction_is_fixed_when_its_first_partition_is_added() {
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
fn end_txn_with_the_producer_epoch_of_an_earlier_transaction_is_fenced() {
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
fn committing_a_timed_out_transaction_with_a_saved_producer_id_returns_producer_fenced() {
    let (mut coordinator, stored) = Coordinator::with_transaction();
    coordinator.tick(0);
    coordinator.tick(60_000);
    assert_eq!(coordinator.end(stored, ONE, COMMIT), Err(ProducerFenced));
    coordinator.write_markers();
    assert_eq!(coordinator.end(stored, ONE, COMMIT), Err(ProducerFenced));
    assert_eq!(coordinator.state(), TransactionState::CompleteAbort);
}

#[test]
fn with_transaction_version_1_an_abort_without_an_open_transaction_is_refused() {
    let (mut coordinator, first) = Coordinator::with_transaction();
    let second = coordinator.commit(first).unwrap();
    coordinator.write_markers();
    let before = coordinator.stored().clone();
    let aborted = coordinator.end(second, ONE, ABORT);
    assert_eq!(aborted, Err(InvalidTransactionState));
    assert_eq!(coordinator.stored(), &before);
}

#[test]
fn a_v1_commit_of_a_v2_transaction_at_the_maximum_epoch_assigns_a_new_producer_id() {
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
