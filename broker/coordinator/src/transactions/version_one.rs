//! The first version of the protocol, for Kafka's clients before KIP-890.
//!
//! | state | `End`, epoch e |
//! |---|---|
//! | Ongoing | e = epoch → Prepare, with the *same* epoch |
//! | Prepare, Complete | e = epoch and the same result: the same response |
//! | Ongoing, begun with version 2 | e = epoch: epoch + 1 → Prepare, as in version 2 |
//! | Prepare, Complete, of version 2 | also e = epoch − 1 and the same result: success |
//! | otherwise | refused |
//!
//! Flink writes a transaction with version 2, and commits it with another producer that has not learnt of that version. An
//! identity of version 2 belongs to one transaction, so the request cannot mean another one. Without an open transaction
//! the epoch never rises: the producer could not learn of it.
//!
//! The producer cannot learn of another epoch, so after a timeout it is fenced. Otherwise, all other requests have the
//! rules of version 2.
//!
//! The producer keeps its epoch and its sequence numbers over many transactions, so a request that arrives very late can
//! concern the wrong one: an `End` of one transaction ends the next one, and a batch opens a transaction that nobody
//! ends. These flaws are part of the protocol, and the reason for version 2; `connections.rs` recognizes a late `End` by
//! its connection. A timeout or another producer raises the epoch, as in version 2.
//!
//! # A commit by another producer
//!
//! Flink stores a producer's identity in its checkpoint, and may commit again after each restore of that checkpoint. The repetition
//! succeeds if the transaction had that result. Otherwise, as after a timeout, it gets `PRODUCER_FENCED`. If Java's producer then
//! sends `InitProducerId` with the stored identity, it gets the epoch that the commit has begun. The epoch does not rise again, so
//! the commit can still be repeated.
//!
//! The opposite case works too: an `End` of version 2 ends a transaction of version 1 with the next epoch.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::transaction_record::{
    Transaction, TransactionResult, TransactionState, TransactionVersion,
};

use super::request::{Identity, ProducerRequest, Reply};
use super::rules::{
    self, Circumstances, Outcome, decided, identity, is_foreign, last_identity, next_identity,
    rejection,
};
use crate::shard::ShardError;

const FENCED: &str = "the transaction was aborted after its timeout, or another producer was started with this transactional id";

/// Whether a transaction of version 2 had this identity, and has this result.
fn is_repeated_end(
    transaction: &Transaction,
    requested: Identity,
    result: TransactionResult,
) -> bool {
    transaction.version == TransactionVersion::Two
        && last_identity(transaction) == Some(requested)
        && transaction.state.result() == Some(result)
}

/// Checks the sender of a request of version 1. Other requests pass.
///
/// # Errors
/// `TransactionNotFound` for a foreign producer id, and `ProducerFenced` for another epoch: Kafka Streams recovers from
/// fencing, but shuts down on an abortable error.
pub(super) fn check_sender(
    transaction: &Transaction,
    request: &ProducerRequest,
) -> Result<(), ShardError> {
    let requested = match request {
        ProducerRequest::End {
            identity, result, ..
        } if is_repeated_end(transaction, *identity, *result) => return Ok(()),
        ProducerRequest::Add {
            identity,
            version: TransactionVersion::One,
            ..
        }
        | ProducerRequest::End {
            identity,
            version: TransactionVersion::One,
            ..
        }
        | ProducerRequest::Verify { identity, .. } => *identity,
        _ => return Ok(()),
    };
    if is_foreign(transaction, requested.producer_id) {
        return rejection(
            ErrorCode::TransactionNotFound,
            "the transactional id has another producer id",
        );
    }
    let is_in_force = requested == identity(transaction) || requested == next_identity(transaction);
    if !is_in_force {
        return rejection(ErrorCode::ProducerFenced, FENCED);
    }
    Ok(())
}

/// Answers an `End` of version 1, whichever version the transaction began with.
pub(super) fn end(
    transaction: &mut Transaction,
    requested: Identity,
    result: TransactionResult,
    at: &mut Circumstances<'_>,
) -> Outcome {
    if is_repeated_end(transaction, requested, result) {
        return Ok(Some(Reply::Identity(next_identity(transaction))));
    }
    if requested != identity(transaction) {
        return rejection(ErrorCode::ProducerFenced, FENCED);
    }
    let is_open = transaction.state == TransactionState::Ongoing;
    let is_resumed = is_open && transaction.version == TransactionVersion::Two;
    if is_resumed {
        return rules::end(transaction, requested, result, at);
    }
    if is_open {
        decided(transaction, result, at);
    } else if transaction.state.result() != Some(result) {
        return rejection(
            ErrorCode::InvalidTransactionState,
            "the producer has no open transaction, or it has ended otherwise",
        );
    }
    Ok(Some(Reply::Identity(requested)))
}
