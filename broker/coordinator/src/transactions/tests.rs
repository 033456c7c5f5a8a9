//! Single rules of the coordinator, as a producer or an operator notices them.

use coordinator::{Coordinator, about};
use highwater_protocol::error_code::ErrorCode::{
    self, CoordinatorUnavailable, InvalidTransactionState, ProducerFenced, TransactionAbortable,
    TransactionNotFound,
};
use highwater_protocol::ids::{LeaderEpoch, PartitionId, ProducerEpoch, ProducerId, Timestamp};
use highwater_protocol::limits::LONG_ID_BYTES_MAX;
use highwater_protocol::transaction_record::{
    Transaction, TransactionResult, TransactionState, TransactionVersion,
};
use requests::{add, end, initialize, topic, verify};

use super::idle::IDLE_MS_MIN;
use super::{IDS_MAX, Identity, ProducerRequest, Reply, Request, Transactions};
use crate::shard::{Expired, Machine, Ticket};

mod connections;
mod coordinator;
mod kafka_table;
mod partitions;
pub(super) mod requests;
mod resumed;

const ABORT: TransactionResult = TransactionResult::Abort;
const COMMIT: TransactionResult = TransactionResult::Commit;
const ONE: TransactionVersion = TransactionVersion::One;
const TWO: TransactionVersion = TransactionVersion::Two;
const DAY: u64 = 24 * 3600 * 1000;

fn code(reply: Option<Reply>) -> ErrorCode {
    match reply {
        Some(Reply::Refused(error)) => error.code,
        other => panic!("{other:?}"),
    }
}

/// The first request of a new producer.
fn start(timeout_ms: u32) -> ProducerRequest {
    initialize(timeout_ms, None)
}

/// A producer id in its first epoch.
fn first_of(producer_id: u64) -> Identity {
    Identity {
        producer_id: ProducerId::new(producer_id),
        epoch: ProducerEpoch::ZERO,
    }
}

fn after(identity: Identity, epochs: u16) -> Identity {
    let epoch = ProducerEpoch::new(identity.epoch.get() + epochs);
    Identity { epoch, ..identity }
}

#[test]
fn every_transaction_has_an_epoch_of_its_own() {
    let (mut coordinator, first) = Coordinator::with_producer();
    assert_eq!(coordinator.add(first, TWO, 0), Ok(()));
    let second = after(first, 1);
    assert_eq!(coordinator.commit(first), Ok(second));
    assert_eq!(coordinator.commit(first), Ok(second), "a repetition");
    assert_eq!(coordinator.abort(first), Err(InvalidTransactionState));
    assert_eq!(coordinator.add(first, TWO, 1), Err(InvalidTransactionState));
    coordinator.write_markers();
    assert_eq!(coordinator.state(), TransactionState::CompleteCommit);
    assert_eq!(coordinator.commit(first), Ok(second), "a repetition");
    assert_eq!(coordinator.add(second, TWO, 0), Ok(()));
    assert_eq!(coordinator.commit(first), Err(ProducerFenced));
    assert_eq!(coordinator.state(), TransactionState::Ongoing);
}

/// A request that adds a partition may arrive after the abort. With the old epoch it would open a transaction that no
/// producer ends.
#[test]
fn an_abort_without_an_open_transaction_bumps_the_producer_epoch() {
    let (mut coordinator, first) = Coordinator::with_producer();
    let second = after(first, 1);
    assert_eq!(coordinator.abort(first), Ok(second));
    assert_eq!(coordinator.add(first, TWO, 0), Err(TransactionAbortable));
    assert_eq!(coordinator.add(second, TWO, 0), Ok(()));
}

#[test]
fn a_new_transaction_waits_until_the_markers_of_the_previous_one_are_written() {
    let (mut coordinator, first) = Coordinator::with_transaction();
    coordinator.commit(first).unwrap();
    let second = after(first, 1);
    let add = coordinator.send("t", add(second, TWO, 1, 2));
    let end = coordinator.send("t", end(second, TWO, ABORT));
    assert!(coordinator.replies.is_empty(), "held");
    coordinator.write_markers();
    assert_eq!(coordinator.reply_to(add), Some(Reply::Done));
    assert_eq!(
        coordinator.reply_to(end),
        Some(Reply::Identity(after(first, 2)))
    );
    assert_eq!(coordinator.state(), TransactionState::PrepareAbort);
    let markers = coordinator.markers(false);
    assert_eq!(markers.len(), 1);
    assert_eq!(markers[0].partitions, [(topic(1), PartitionId::new(2))]);
    assert_eq!(
        (markers[0].identity, markers[0].result),
        (after(first, 2), ABORT)
    );
    assert_eq!(markers[0].coordinator_epoch, LeaderEpoch::new(5));
}

#[test]
fn init_producer_id_aborts_the_open_transaction_and_fences_the_old_producer() {
    let (mut coordinator, old) = Coordinator::with_transaction();
    let ticket = coordinator.send("t", start(1));
    assert_eq!(
        coordinator.reply_to(ticket),
        None,
        "held until the transaction has ended"
    );
    assert_eq!(coordinator.stored().producer_epoch, after(old, 1).epoch);
    coordinator.write_markers();
    let new = after(old, 2);
    assert_eq!(coordinator.reply_to(ticket), Some(Reply::Identity(new)));
    for result in [COMMIT, ABORT] {
        assert_eq!(coordinator.end(old, TWO, result), Err(ProducerFenced));
    }
    assert_eq!(coordinator.add(old, TWO, 0), Err(ProducerFenced));
}

#[test]
fn an_end_txn_retry_from_a_replaced_producer_gets_producer_fenced() {
    let (mut coordinator, old) = Coordinator::with_transaction();
    coordinator.commit(old).unwrap();
    coordinator.write_markers();
    let new = coordinator.initialize(None);
    assert_eq!(new, after(old, 2));
    // A repetition would return the identity of the new producer.
    assert_eq!(coordinator.abort(after(old, 1)), Err(ProducerFenced));
    assert_eq!(coordinator.commit(old), Err(ProducerFenced));
}

#[test]
fn a_producer_can_abort_and_continue_after_a_transaction_timeout() {
    let (mut coordinator, producer) = Coordinator::with_transaction();
    coordinator.tick(0);
    coordinator.tick(59_999);
    assert_eq!(coordinator.state(), TransactionState::Ongoing);
    coordinator.tick(1);
    assert_eq!(coordinator.state(), TransactionState::PrepareAbort);
    assert_eq!(coordinator.commit(producer), Err(TransactionAbortable));
    assert_eq!(coordinator.add(producer, TWO, 1), Err(TransactionAbortable));
    let next = after(producer, 1);
    assert_eq!(coordinator.abort(producer), Ok(next));
    coordinator.write_markers();
    assert_eq!(coordinator.add(next, TWO, 1), Ok(()));
}

#[test]
fn an_open_transaction_keeps_its_remaining_timeout_after_a_coordinator_failover() {
    let (mut coordinator, _) = Coordinator::with_transaction();
    coordinator.now_ms += 40_000;
    coordinator.fail_over();
    coordinator.tick(19_999);
    assert_eq!(coordinator.state(), TransactionState::Ongoing);
    // The producer could not reach a coordinator for a while: it has at least some seconds.
    coordinator.now_ms += DAY;
    coordinator.fail_over();
    coordinator.tick(4_999);
    assert_eq!(coordinator.state(), TransactionState::Ongoing);
    coordinator.tick(1);
    assert_eq!(coordinator.state(), TransactionState::PrepareAbort);
}

#[test]
fn an_abort_by_fencing_or_timeout_is_retried_after_a_refused_append() {
    let (mut coordinator, producer) = Coordinator::with_transaction();
    coordinator.tick(0);
    // A fence that is refused has changed nothing (KAFKA-9666), and its request is still held.
    let request = || start(60_000);
    let ticket = Ticket(1_000);
    for _ in 0..100 {
        let request = about("t", request());
        let decision = coordinator.with_at(|machine, at| machine.decide(ticket, request, at));
        assert_eq!(decision.records.len(), 1);
        coordinator.with_at(|machine, at| machine.refused(&[], at));
        coordinator.machine.forget(ticket);
    }
    assert_eq!(coordinator.stored().producer_epoch, producer.epoch);
    let held = coordinator.send("t", request());
    coordinator.write_markers();
    assert_eq!(
        coordinator.reply_to(held),
        Some(Reply::Identity(after(producer, 2)))
    );
    // So is a timeout.
    coordinator.add(after(producer, 2), TWO, 0).unwrap();
    coordinator.tick(0);
    coordinator.now_ms += 60_000;
    for _ in 0..3 {
        let decision = coordinator.with_at(Transactions::tick);
        assert_eq!(decision.records.len(), 1);
        coordinator.with_at(|machine, at| machine.refused(&[], at));
    }
    coordinator.tick(0);
    assert_eq!(coordinator.state(), TransactionState::PrepareAbort);
}

#[test]
fn markers_are_sent_once_when_a_commit_is_retried_after_a_refused_append() {
    let (mut coordinator, producer) = Coordinator::with_transaction();
    let poll = coordinator.ask(Request::Markers { again: false });
    let request = || about("t", end(producer, TWO, COMMIT));
    let decision = coordinator.with_at(|machine, at| machine.decide(Ticket(1_000), request(), at));
    let answered: Vec<_> = decision.replies.iter().map(|(ticket, _)| *ticket).collect();
    assert_eq!(answered, [Ticket(1_000), poll]);
    coordinator.with_at(|machine, at| machine.refused(&answered, at));
    assert!(coordinator.markers(false).is_empty());
    coordinator.ask(request());
    let markers: Vec<_> = coordinator
        .replies
        .iter()
        .filter(|(_, reply)| matches!(reply, Reply::Markers(all) if !all.is_empty()))
        .collect();
    assert_eq!(markers.len(), 1, "once");
}

#[test]
fn a_producer_gets_another_id_when_its_epochs_are_used_up() {
    let (mut coordinator, mut producer) = Coordinator::with_producer();
    let first = producer;
    for _ in 0..3 {
        coordinator.add(producer, TWO, 0).unwrap();
        coordinator.commit(producer).unwrap();
        coordinator.write_markers();
        producer = after(producer, 1);
    }
    assert_eq!(producer.epoch, ProducerEpoch::new(3), "the last one");
    coordinator.add(producer, TWO, 0).unwrap();
    let next = first_of(101);
    assert_eq!(coordinator.commit(producer), Ok(next));
    // The new id is in the log before the producer uses it (KAFKA-20310).
    coordinator.fail_over();
    assert_eq!(coordinator.commit(producer), Ok(next));
    let markers = coordinator.markers(true);
    assert_eq!(markers[0].identity, after(first, 4));
    coordinator.write_markers();
    assert_eq!(coordinator.commit(producer), Ok(next), "a repetition");
    assert_eq!(coordinator.add(next, TWO, 0), Ok(()));

    // Without a fresh id, the transaction stays as it is.
    let mut coordinator = Coordinator::new();
    coordinator.fresh_ids = 100..101;
    let mut producer = coordinator.initialize(None);
    while producer.epoch < ProducerEpoch::new(3) {
        producer = coordinator.initialize(None);
    }
    coordinator.add(producer, TWO, 0).unwrap();
    assert_eq!(coordinator.commit(producer), Err(CoordinatorUnavailable));
    coordinator.tick(0);
    coordinator.tick(60_000);
    assert_eq!(coordinator.state(), TransactionState::Ongoing);
    coordinator.fresh_ids = 500..501;
    coordinator.tick(0);
    assert_eq!(coordinator.state(), TransactionState::PrepareAbort);
}

#[test]
fn init_producer_id_bumps_the_epoch_unless_a_newer_producer_has_fenced_the_caller() {
    let (mut coordinator, first) = Coordinator::with_producer();
    let second = coordinator.initialize(Some(first));
    assert_eq!(second, after(first, 1));
    assert_eq!(coordinator.initialize(Some(first)), second, "a repetition");
    let other = coordinator.initialize(None);
    for present in [first, second] {
        let request = initialize(1, Some(present));
        assert_eq!(code(coordinator.request(request)), ProducerFenced);
    }
    assert_eq!(coordinator.initialize(Some(other)), after(other, 1));
}

#[test]
fn a_commit_in_transaction_protocol_v1_does_not_bump_the_producer_epoch() {
    let (mut coordinator, producer) = Coordinator::with_producer();
    assert_eq!(
        coordinator.end(producer, ONE, ABORT),
        Err(InvalidTransactionState)
    );
    for _ in 0..3 {
        coordinator.add(producer, ONE, 0).unwrap();
        let verify = |number| verify(producer, number);
        assert_eq!(coordinator.request(verify(0)), Some(Reply::Done));
        assert_eq!(
            code(coordinator.request(verify(1))),
            InvalidTransactionState
        );
        assert_eq!(coordinator.end(producer, ONE, COMMIT), Ok(producer));
        assert_eq!(coordinator.end(producer, ONE, COMMIT), Ok(producer));
        assert_eq!(
            coordinator.end(producer, ONE, ABORT),
            Err(InvalidTransactionState)
        );
        let markers = coordinator.markers(true);
        assert_eq!((markers[0].identity, markers[0].version), (producer, ONE));
        coordinator.write_markers();
        assert_eq!(coordinator.end(producer, ONE, COMMIT), Ok(producer));
    }
    // The client cannot learn of another epoch, so a timeout ends it.
    coordinator.add(producer, ONE, 0).unwrap();
    coordinator.tick(0);
    coordinator.tick(60_000);
    assert_eq!(coordinator.markers(true)[0].identity, after(producer, 1));
    assert_eq!(coordinator.end(producer, ONE, ABORT), Err(ProducerFenced));
}

#[test]
fn a_timeout_fences_the_producer_in_transaction_protocol_v1() {
    let (mut coordinator, producer) = Coordinator::with_producer();
    coordinator.add(producer, ONE, 0).unwrap();
    coordinator.tick(0);
    coordinator.tick(60_000);
    let assert_fenced = |coordinator: &mut Coordinator, state: TransactionState| {
        assert_eq!(coordinator.add(producer, ONE, 1), Err(ProducerFenced));
        let verified = coordinator.request(verify(producer, 0));
        assert_eq!(code(verified), ProducerFenced);
        assert_eq!(coordinator.end(producer, ONE, COMMIT), Err(ProducerFenced));
        assert_eq!(coordinator.state(), state);
    };
    assert_fenced(&mut coordinator, TransactionState::PrepareAbort);
    coordinator.write_markers();
    assert_fenced(&mut coordinator, TransactionState::CompleteAbort);
}

#[test]
fn transaction_protocol_v1_has_distinct_errors_for_wrong_producer_id_and_stale_epoch() {
    let (mut coordinator, replaced) = Coordinator::with_producer();
    let producer = coordinator.initialize(None);
    coordinator.add(producer, ONE, 0).unwrap();
    let foreign = Identity {
        producer_id: ProducerId::new(producer.producer_id.get() + 1000),
        ..producer
    };
    for (sender, expected) in [(foreign, TransactionNotFound), (replaced, ProducerFenced)] {
        assert_eq!(coordinator.add(sender, ONE, 1), Err(expected));
        assert_eq!(code(coordinator.request(verify(sender, 0))), expected);
        assert_eq!(coordinator.end(sender, ONE, COMMIT), Err(expected));
    }
    assert_eq!(coordinator.state(), TransactionState::Ongoing);
}

#[test]
fn invalid_transaction_requests_are_refused_with_their_error_codes() {
    let mut coordinator = Coordinator::new();
    for id in [String::new(), "x".repeat(LONG_ID_BYTES_MAX + 1)] {
        let ticket = coordinator.send(&id, start(1));
        assert_eq!(
            code(coordinator.reply_to(ticket)),
            ErrorCode::InvalidRequest
        );
    }
    for timeout_ms in [0, 15 * 60 * 1000 + 1] {
        assert_eq!(
            code(coordinator.request(start(timeout_ms))),
            ErrorCode::InvalidTransactionTimeout
        );
    }
    let stranger = first_of(1);
    assert_eq!(coordinator.abort(stranger), Err(TransactionNotFound));
    assert!(
        coordinator.machine.map.is_empty(),
        "strangers need no memory"
    );
    let producer = coordinator.initialize(None);
    assert_eq!(coordinator.abort(stranger), Err(ProducerFenced));
    assert_eq!(coordinator.commit(producer), Err(InvalidTransactionState));
    let none = ProducerRequest::Add {
        identity: producer,
        version: TWO,
        partitions: Vec::new(),
    };
    assert_eq!(code(coordinator.request(none)), ErrorCode::InvalidRequest);
}

#[test]
fn requests_waiting_for_a_transaction_to_end_are_limited_and_can_be_cancelled() {
    let (mut coordinator, producer) = Coordinator::with_transaction();
    coordinator.commit(producer).unwrap();
    let request = || start(1);
    let held: Vec<_> = (0..16).map(|_| coordinator.send("t", request())).collect();
    assert!(coordinator.replies.is_empty());
    assert_eq!(
        code(coordinator.request(request())),
        ErrorCode::ConcurrentTransactions
    );
    for ticket in &held[1..] {
        coordinator.machine.forget(*ticket);
    }
    coordinator.write_markers();
    assert_eq!(
        coordinator.reply_to(held[0]),
        Some(Reply::Identity(after(producer, 2)))
    );
}

#[test]
fn unused_transactional_ids_expire_and_open_ones_do_not() {
    let mut coordinator = Coordinator::new();
    for number in 0..250 {
        coordinator.send(&format!("unused-{number}"), start(1));
    }
    let producer = coordinator.initialize(None);
    coordinator.add(producer, TWO, 0).unwrap();
    coordinator.commit(producer).unwrap();
    coordinator.tick(0);
    coordinator.now_ms += 7 * DAY - 1;
    for _ in 0..4 {
        coordinator.tick(0);
    }
    assert_eq!(coordinator.machine.map.len(), 251);
    coordinator.now_ms += 1;
    for _ in 0..4 {
        coordinator.tick(0);
    }
    assert_eq!(
        coordinator.machine.map.len(),
        1,
        "the markers of one are still due"
    );
    let unknown = after(producer, 1);
    coordinator.write_markers();
    assert_eq!(coordinator.add(unknown, TWO, 0), Ok(()));
}

#[test]
fn a_jump_of_the_wall_clock_does_not_remove_transactional_ids_at_once() {
    let mut coordinator = Coordinator::new();
    coordinator.initialize(None);
    coordinator.tick(0);
    coordinator.now_ms += DAY;
    coordinator.tick(0);
    coordinator.wall_skew_ms = 30 * DAY;
    for _ in 0..9 {
        coordinator.tick(60_000);
    }
    assert!(coordinator.machine.state("t").is_some());
    // Nobody has corrected it.
    coordinator.tick(2 * 60_000);
    assert!(coordinator.machine.state("t").is_some());
    coordinator.tick(6 * DAY);
    assert!(coordinator.machine.state("t").is_none());
}

#[test]
fn time_without_a_coordinator_does_not_expire_transactional_ids() {
    let mut coordinator = Coordinator::new();
    coordinator.initialize(None);
    coordinator.now_ms += 21 * DAY;
    coordinator.fail_over();
    for _ in 0..2 {
        coordinator.tick(0);
        coordinator.tick(3 * DAY);
        assert!(coordinator.machine.state("t").is_some());
        coordinator.now_ms += 21 * DAY;
        coordinator.with_at(Transactions::resumed);
    }
    coordinator.tick(0);
    coordinator.now_ms += DAY;
    let decision = coordinator.with_at(Transactions::tick);
    assert_eq!(decision.records.len(), 1);
    assert_eq!(decision.expired, [Expired::TransactionalId("t".to_owned())]);
}

/// Clients that invent ids must not lock out all others until these ids expire.
#[test]
fn at_the_transactional_id_limit_ids_that_never_had_a_transaction_are_evicted_first() {
    let (mut coordinator, producer) = Coordinator::with_transaction();
    coordinator.commit(producer).unwrap();
    coordinator.write_markers();
    let used = coordinator.stored().clone();
    let fill = |coordinator: &mut Coordinator, state: TransactionState| {
        for number in 1..IDS_MAX {
            let later = if number == 1 { 1 } else { 2 };
            let changed = Timestamp::from_millis(used.changed.millis() + later);
            let transaction = Transaction {
                changed,
                state,
                ..used.clone()
            };
            coordinator.store(&format!("invented-{number}"), Some(transaction));
        }
    };
    let initialize = |coordinator: &mut Coordinator, id: &str| {
        let ticket = coordinator.send(id, start(1));
        coordinator.reply_to(ticket)
    };

    fill(&mut coordinator, TransactionState::Empty);
    coordinator.now_ms += IDLE_MS_MIN as u64;
    assert_eq!(code(initialize(&mut coordinator, "new")), ErrorCode::Busy);
    coordinator.now_ms += 1;
    let started = initialize(&mut coordinator, "new");
    assert!(matches!(started, Some(Reply::Identity(_))), "{started:?}");
    assert!(coordinator.machine.state("invented-1").is_none());
    assert!(coordinator.machine.state("t").is_some(), "it was used");
    assert_eq!(coordinator.machine.map.len(), IDS_MAX);

    // Ids with transactions give way in the order of their last use.
    fill(&mut coordinator, TransactionState::CompleteCommit);
    coordinator.store("new", None);
    assert_eq!(coordinator.machine.map.len(), IDS_MAX);
    for (id, displaced) in [("new", "t"), ("newer", "invented-1")] {
        let started = initialize(&mut coordinator, id);
        assert!(matches!(started, Some(Reply::Identity(_))), "{started:?}");
        assert!(coordinator.machine.state(displaced).is_none());
    }
    let refused = initialize(&mut coordinator, "newest");
    assert_eq!(code(refused), ErrorCode::Busy);
}

/// Flink takes a new id for every checkpoint, and may have no record for it until the next one.
#[test]
fn a_full_coordinator_does_not_evict_a_just_reinitialized_transactional_id() {
    let (mut coordinator, producer) = Coordinator::with_transaction();
    coordinator.commit(producer).unwrap();
    coordinator.write_markers();
    let used = coordinator.stored().clone();
    for number in 1..IDS_MAX {
        coordinator.store(&format!("used-{number}"), Some(used.clone()));
    }
    coordinator.now_ms += 1;
    let waiting = coordinator.initialize(None);

    coordinator.now_ms += 11_000;
    let ticket = coordinator.send("other", start(1));
    assert_eq!(code(coordinator.reply_to(ticket)), ErrorCode::Busy);
    coordinator.now_ms += DAY;
    let ticket = coordinator.send("other", start(1));
    let started = coordinator.reply_to(ticket);
    assert!(matches!(started, Some(Reply::Identity(_))), "{started:?}");
    assert_eq!(coordinator.add(waiting, TWO, 0), Ok(()));
}

#[test]
fn long_transactional_ids_need_no_more_memory_than_short_ones() {
    let mut coordinator = Coordinator::new();
    let initialize = |coordinator: &mut Coordinator, id: &str| {
        let ticket = coordinator.send(id, start(1));
        coordinator.reply_to(ticket)
    };
    let long = |number: usize| format!("{number:05}{}", "x".repeat(LONG_ID_BYTES_MAX - 5));
    let refused = initialize(&mut coordinator, &"x".repeat(LONG_ID_BYTES_MAX + 1));
    assert_eq!(code(refused), ErrorCode::InvalidRequest);
    let capacity = IDS_MAX / LONG_ID_BYTES_MAX.div_ceil(255);
    for number in 0..capacity {
        let started = initialize(&mut coordinator, &long(number));
        assert!(matches!(started, Some(Reply::Identity(_))), "{started:?}");
    }
    let refused = initialize(&mut coordinator, &long(capacity));
    assert_eq!(code(refused), ErrorCode::Busy);

    // A long id displaces another long one, but not a short one.
    coordinator.now_ms += IDLE_MS_MIN as u64;
    initialize(&mut coordinator, &long(capacity));
    assert!(coordinator.machine.state(&long(capacity)).is_some());
    assert_eq!(coordinator.machine.map.len(), capacity);
    initialize(&mut coordinator, "short");
    coordinator.now_ms += 1;
    for number in 1..=capacity {
        initialize(&mut coordinator, &long(number));
    }
    coordinator.now_ms += IDLE_MS_MIN as u64;
    let refused = initialize(&mut coordinator, &long(capacity + 1));
    assert_eq!(code(refused), ErrorCode::Busy);
}

#[test]
fn transactions_are_listed_page_by_page() {
    let mut coordinator = Coordinator::new();
    for id in ["a", "b", "c"] {
        coordinator.send(id, start(60_000));
    }
    let identity = first_of(101);
    coordinator.send("b", add(identity, TWO, 0, 0));
    let mut listed = |after: Option<&str>, open_since, limit| {
        let after = after.map(str::to_owned);
        let ticket = coordinator.ask(Request::List {
            after,
            producer_id: None,
            open_since,
            limit,
        });
        let Some(Reply::Listed(listed)) = coordinator.reply_to(ticket) else {
            panic!()
        };
        listed
            .into_iter()
            .map(|one| one.transactional_id)
            .collect::<Vec<_>>()
    };
    assert_eq!(listed(None, None, 2), ["a", "b"]);
    assert_eq!(listed(Some("b"), None, 2), ["c"]);
    assert_eq!(
        listed(None, Some(Timestamp::from_millis(DAY as i64)), 9),
        ["b"]
    );
    assert!(listed(None, Some(Timestamp::from_millis(DAY as i64 - 1)), 9).is_empty());
    let ticket = coordinator.ask(Request::Describe(vec!["b".to_owned(), "x".to_owned()]));
    let Some(Reply::Described(described)) = coordinator.reply_to(ticket) else {
        panic!()
    };
    assert_eq!(
        described[0].1.as_ref().map(Transaction::partition_count),
        Some(1)
    );
    assert_eq!(described[1], ("x".to_owned(), None));
}

/// The sender of markers may still wait for a response to what it sent before the pause.
#[test]
fn pending_transaction_markers_keep_their_ids_unless_the_coordinator_fails_over() {
    let mut coordinator = Coordinator::new();
    coordinator.fail_over();
    let identity = coordinator.initialize(None);
    coordinator.add(identity, TWO, 0).unwrap();
    coordinator.commit(identity).unwrap();
    let before = coordinator.markers(true);
    coordinator.with_at(Transactions::resumed);
    assert_eq!(coordinator.markers(true), before);
    coordinator.fail_over();
    assert_ne!(coordinator.markers(true)[0].number, before[0].number);
}
