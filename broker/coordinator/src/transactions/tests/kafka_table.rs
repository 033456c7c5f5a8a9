//! Every state against every request of Kafka's clients. The expected responses are the table of the reference, which also has
//! Kafka's responses and the reasons for the differences.

use std::collections::BTreeSet;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::ProducerEpoch;
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};

use super::coordinator::Coordinator;
use super::requests::{add, end, initialize, verify};
use super::{ABORT, COMMIT, ONE, TWO, after, first_of, start};
use crate::transactions::{Identity, ProducerRequest, Reply, is_foreign, kafka_errors};

const PAGE: &str = include_str!("../../../../../docs/reference/KAFKA-TRANSACTIONS.md");

const STATES: [&str; 22] = [
    "unknown",
    "started",
    "renewed",
    "replaced",
    "open 1",
    "committing 1",
    "committed 1",
    "aborting 1",
    "aborted 1",
    "timing out 1",
    "timed out 1",
    "open 2",
    "committing 2",
    "committed 2",
    "aborting 2",
    "aborted 2",
    "timing out 2",
    "timed out 2",
    "committing resumed",
    "committed resumed",
    "committing last",
    "committed last",
];
const IDENTITIES: [&str; 4] = ["older", "own", "next", "foreign"];

#[derive(Debug, Clone, Copy)]
enum Column {
    Init,
    Add,
    /// The number is that of the topic. A transaction has topic 0.
    Write(TransactionVersion, u8),
    End(TransactionVersion, TransactionResult),
}

const COLUMNS: [Column; 9] = [
    Column::Init,
    Column::Add,
    Column::Write(ONE, 0),
    Column::Write(ONE, 1),
    Column::Write(TWO, 1),
    Column::End(ONE, COMMIT),
    Column::End(ONE, ABORT),
    Column::End(TWO, COMMIT),
    Column::End(TWO, ABORT),
];

/// A coordinator that requests have brought into a state, and the identity with which the producer has started.
fn reach(state: &str) -> (Coordinator, Identity) {
    let (step, kind) = state.rsplit_once(' ').unwrap_or((state, ""));
    let (mut coordinator, mut own) = Coordinator::with_producer();
    let epoch = match kind {
        "last" => coordinator.settings.epoch_max,
        _ => ProducerEpoch::new(1),
    };
    while own.epoch < epoch {
        own = coordinator.initialize(None);
    }
    let (written, ended) = match kind {
        "1" => (ONE, ONE),
        "resumed" => (TWO, ONE),
        _ => (TWO, TWO),
    };
    if !kind.is_empty() {
        coordinator.add(own, written, 0).unwrap();
    }
    match step {
        "unknown" => coordinator.store("t", None),
        "started" | "open" => {}
        "renewed" | "replaced" => {
            coordinator.initialize((step == "renewed").then_some(own));
        }
        "committing" | "committed" => {
            coordinator.end(own, ended, COMMIT).unwrap();
        }
        "aborting" | "aborted" => {
            coordinator.end(own, ended, ABORT).unwrap();
        }
        "timing out" | "timed out" => {
            coordinator.tick(0);
            coordinator.tick(60_000);
        }
        _ => panic!("{state} is no state"),
    }
    if matches!(step, "committed" | "aborted" | "timed out") {
        coordinator.write_markers();
    }
    (coordinator, own)
}

fn identity_named(name: &str, own: Identity, epoch_max: ProducerEpoch) -> Identity {
    match name {
        "older" => after(first_of(own.producer_id.get()), own.epoch.get() - 1),
        "own" => own,
        "next" if own.epoch == epoch_max => first_of(own.producer_id.get() + 1),
        "next" => after(own, 1),
        _ => after(first_of(7), own.epoch.get()),
    }
}

/// The code that refuses a request, which must then have changed nothing. A request that is held counts as one to be repeated.
fn rejection_of(coordinator: &mut Coordinator, request: ProducerRequest) -> Option<ErrorCode> {
    let before = coordinator.machine.state("t").cloned();
    match coordinator.request(request) {
        None => Some(ErrorCode::ConcurrentTransactions),
        Some(Reply::Refused(error)) => {
            assert_eq!(coordinator.machine.state("t"), before.as_ref());
            Some(error.code)
        }
        Some(_) => None,
    }
}

/// The error of a Kafka client, with the steps that its broker takes.
fn error_of(
    coordinator: &mut Coordinator,
    requested: Identity,
    column: Column,
) -> Option<ErrorCode> {
    match column {
        Column::Init => rejection_of(coordinator, initialize(60_000, Some(requested))),
        Column::Add => rejection_of(coordinator, add(requested, ONE, 1, 0)),
        Column::Write(version, number) => {
            let request = match version {
                TransactionVersion::One => verify(requested, number),
                TransactionVersion::Two => add(requested, TWO, number, 0),
            };
            let refused = rejection_of(coordinator, request)?;
            let looked_up = match kafka_errors::needs_look_up(version, refused) {
                true => rejection_of(coordinator, verify(requested, number)),
                false => None,
            };
            Some(kafka_errors::of_write(refused, looked_up))
        }
        Column::End(version, result) => {
            let Some(refused) = rejection_of(coordinator, end(requested, version, result)) else {
                assert_eq!(coordinator.state().result(), Some(result), "it was told so");
                return None;
            };
            let state = coordinator.machine.state("t");
            let has_foreign_id = state.is_some_and(|now| is_foreign(now, requested.producer_id));
            Some(kafka_errors::of_end(refused, has_foreign_id))
        }
    }
}

/// Kafka's number of an error, in the newest version of the request.
fn number_of(error: Option<ErrorCode>, column: Column) -> &'static str {
    match error {
        None => "0",
        Some(ErrorCode::ProducerFenced) if matches!(column, Column::Write(..)) => "47",
        Some(ErrorCode::InvalidTransactionState) => "48",
        Some(ErrorCode::TransactionNotFound) => "49",
        Some(ErrorCode::ConcurrentTransactions) => "51",
        Some(ErrorCode::ProducerFenced) => "90",
        Some(ErrorCode::TransactionAbortable) => "120",
        Some(other) => panic!("the table does not know {other:?}"),
    }
}

/// The cells that follow these first ones in a row of the page.
fn row(first: &str) -> Vec<&'static str> {
    let first = format!("| {first} | ");
    let rest = PAGE
        .lines()
        .find_map(|line| line.strip_prefix(first.as_str()));
    let rest = rest.unwrap_or_else(|| panic!("the page has no row that begins with {first}"));
    rest.trim_end_matches(" |").split(" | ").collect()
}

#[test]
fn the_coordinator_returns_the_documented_error_code_for_each_state_and_request() {
    let (mut wrong, mut reasons) = (Vec::new(), BTreeSet::new());
    for state in STATES {
        for name in IDENTITIES {
            let cells = row(&format!("{state} | {name}"));
            assert_eq!(cells.len(), COLUMNS.len(), "{state}, {name}");
            for (cell, column) in cells.into_iter().zip(COLUMNS) {
                let mut expected = cell;
                if let Some((_, ours)) = cell.split_once(" → ") {
                    let (number, reason) = ours.split_once("** ").unwrap();
                    expected = number;
                    reasons.insert(reason);
                }
                let (mut coordinator, own) = reach(state);
                let requested = identity_named(name, own, coordinator.settings.epoch_max);
                let found = number_of(error_of(&mut coordinator, requested, column), column);
                if found != expected {
                    wrong.push(format!("{state}, {name}, {column:?}: {found}, not {cell}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    for reason in reasons {
        assert_eq!(
            row(reason).len(),
            2,
            "{reason} must say what differs, and why"
        );
    }
}

#[test]
fn init_producer_id_gets_concurrent_transactions_only_if_a_transaction_is_unfinished() {
    for state in STATES {
        let (mut coordinator, _) = reach(state);
        let waits = state.starts_with("open") || state.contains("ing ");
        let expected = waits.then_some(ErrorCode::ConcurrentTransactions);
        assert_eq!(
            rejection_of(&mut coordinator, start(1)),
            expected,
            "{state}"
        );
    }
}
