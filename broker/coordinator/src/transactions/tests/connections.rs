//! Requests of version 1 that arrive late, on a connection that their producer has given up.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::transaction_record::{TransactionResult, TransactionState};

use super::coordinator::Coordinator;
use super::{ABORT, COMMIT, ONE, after, code, requests};
use crate::transactions::{Identity, OUTDATED_CONNECTION, ProducerRequest, Reply, Request};

fn send(coordinator: &mut Coordinator, connection: u64, request: ProducerRequest) -> Option<Reply> {
    let ticket = coordinator.ask(Request::OnConnection {
        transactional_id: "t".to_owned(),
        connection,
        request,
    });
    coordinator.reply_to(ticket)
}

fn add(identity: Identity) -> ProducerRequest {
    requests::add(identity, ONE, 0, 0)
}

fn end(identity: Identity, result: TransactionResult) -> ProducerRequest {
    requests::end(identity, ONE, result)
}

/// A first attempt of a commit that arrives during the next transaction must not commit half of it (KAFKA-17754).
#[test]
fn a_late_end_txn_on_an_old_connection_does_not_end_the_next_transaction() {
    let (mut coordinator, producer) = Coordinator::with_producer();
    let ended = Some(Reply::Identity(producer));
    assert_eq!(send(&mut coordinator, 1, add(producer)), Some(Reply::Done));
    assert_eq!(send(&mut coordinator, 2, end(producer, COMMIT)), ended);
    coordinator.write_markers();
    let late = send(&mut coordinator, 1, add(producer));
    assert_eq!(code(late), OUTDATED_CONNECTION);
    assert_eq!(coordinator.state(), TransactionState::CompleteCommit);

    assert_eq!(send(&mut coordinator, 2, add(producer)), Some(Reply::Done));
    for _ in 0..2 {
        let late = send(&mut coordinator, 1, end(producer, COMMIT));
        assert_eq!(code(late), OUTDATED_CONNECTION);
    }
    assert_eq!(send(&mut coordinator, 2, end(producer, ABORT)), ended);
}

#[test]
fn after_coordinator_failover_a_possibly_stale_end_txn_request_gets_a_retriable_error() {
    let (mut coordinator, producer) = Coordinator::with_producer();
    send(&mut coordinator, 9, add(producer));
    coordinator.fail_over();
    // Nobody reads the response on the first connection.
    let late = send(&mut coordinator, 1, end(producer, COMMIT));
    assert_eq!(code(late), ErrorCode::CoordinatorLoading);
    send(&mut coordinator, 2, add(producer));
    assert_eq!(coordinator.state(), TransactionState::Ongoing);

    coordinator.fail_over();
    let first = send(&mut coordinator, 1, end(producer, ABORT));
    assert_eq!(code(first), ErrorCode::CoordinatorLoading);
    let again = send(&mut coordinator, 1, end(producer, ABORT));
    assert_eq!(again, Some(Reply::Identity(producer)));
}

/// Its identity belongs to no other transaction, so the request cannot be late.
#[test]
fn end_txn_is_accepted_on_any_connection_with_transaction_version_2() {
    let (mut coordinator, producer) = Coordinator::with_transaction();
    coordinator.fail_over();
    let ended = Some(Reply::Identity(after(producer, 1)));
    assert_eq!(send(&mut coordinator, 2, end(producer, COMMIT)), ended);
    assert_eq!(send(&mut coordinator, 1, end(producer, COMMIT)), ended);
}

#[test]
fn a_new_producer_can_commit_on_an_older_connection_than_the_fenced_producer_used() {
    let (mut coordinator, replaced) = Coordinator::with_producer();
    send(&mut coordinator, 5, add(replaced));
    send(&mut coordinator, 5, end(replaced, COMMIT));
    coordinator.write_markers();
    let producer = coordinator.initialize(None);
    assert_eq!(send(&mut coordinator, 1, add(producer)), Some(Reply::Done));
    let fenced = send(&mut coordinator, 6, end(replaced, COMMIT));
    assert_eq!(code(fenced), ErrorCode::ProducerFenced);
    let ended = send(&mut coordinator, 1, end(producer, COMMIT));
    assert_eq!(ended, Some(Reply::Identity(producer)));
}
