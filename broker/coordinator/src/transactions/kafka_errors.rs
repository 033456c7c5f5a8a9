//! Where Kafka's clients get another error than Highwater's own.
//!
//! The rules of version 2 tell a producer why its identity is not in force: after a timeout it gets an abortable error, and
//! a foreign producer id counts as fenced. Kafka says "fenced" for every other epoch, and has an error for a foreign id.
//! Applications depend on that: Kafka Streams recovers from fencing, but shuts down at an abortable error.
//!
//! A coordinator does not know which kind of client a partition's leader serves. So the broker of the client translates.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::transaction_record::TransactionVersion;

/// Whether [`of_write`] needs the response to a `Verify`, which changes nothing and checks the identity as Kafka does.
#[must_use]
pub fn needs_look_up(version: TransactionVersion, refused: ErrorCode) -> bool {
    version == TransactionVersion::Two
        && matches!(
            refused,
            ErrorCode::ProducerFenced
                | ErrorCode::TransactionAbortable
                | ErrorCode::InvalidTransactionState
        )
}

/// The error for records or offsets whose partition the coordinator has refused. `looked_up` is the error from the `Verify`,
/// if there was one.
#[must_use]
pub fn of_write(refused: ErrorCode, looked_up: Option<ErrorCode>) -> ErrorCode {
    match (refused, looked_up) {
        (_, Some(code @ (ErrorCode::ProducerFenced | ErrorCode::TransactionNotFound))) => code,
        // The reason is unknown, so the client asks again.
        (_, Some(code)) if code.is_retriable() => code,
        // The identity is in force, but its transaction lacks the partition.
        (ErrorCode::InvalidTransactionState, _) => ErrorCode::TransactionAbortable,
        _ => refused,
    }
}

/// The error for a refused `End`. `is_foreign`: see [`super::is_foreign`].
#[must_use]
pub fn of_end(refused: ErrorCode, is_foreign: bool) -> ErrorCode {
    match refused {
        ErrorCode::ProducerFenced if is_foreign => ErrorCode::TransactionNotFound,
        // A commit after the timeout (KAFKA-20785).
        ErrorCode::TransactionAbortable => ErrorCode::ProducerFenced,
        _ => refused,
    }
}
