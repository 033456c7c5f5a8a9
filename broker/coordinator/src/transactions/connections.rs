//! Recognizes late requests of version 1 by their connection (KAFKA-17754).
//!
//! A producer repeats a request only after it has given up the connection, and then uses a later one. The first attempt may
//! still arrive, and has the same identity as the requests of the next transaction.
//!
//! | the last connection of the producer at this coordinator is | the request |
//! |---|---|
//! | this one, or an earlier one | counts |
//! | a later one | is refused, and the broker closes its connection |
//! | unknown, and the request would end a transaction of version 1 | is refused once: only a producer that reads the response asks again |
//!
//! This covers `EndTxn`, `AddPartitionsToTxn` and `AddOffsetsToTxn`. A new coordinator knows no connections, which is the third
//! case. Nobody repeats a late request, because its client has given that connection up and never reads the error.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::transaction_record::{Transaction, TransactionState, TransactionVersion};

use super::request::{Identity, ProducerRequest};
use super::rules::{identity, rejection};
use crate::shard::ShardError;

/// The code of the error after which a connection must be closed. A producer that still uses it opens a new one.
pub const OUTDATED_CONNECTION: ErrorCode = ErrorCode::PreconditionFailed;

/// The last connection that the producer of a transactional id has used. It is not stored: its number has a meaning only in
/// this process.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LastConnection(Option<(Identity, u64)>);

impl LastConnection {
    /// Records the connection of a request, unless it is outdated.
    ///
    /// # Errors
    /// The request may be late, and must not be decided.
    pub(super) fn admit(
        &mut self,
        transaction: &Transaction,
        connection: u64,
        request: &ProducerRequest,
    ) -> Result<(), ShardError> {
        let (requested, is_end) = match request {
            ProducerRequest::Add { identity, .. } => (*identity, false),
            ProducerRequest::End { identity, .. } => (*identity, true),
            _ => return Ok(()),
        };
        // The rules refuse it.
        if requested != identity(transaction) {
            return Ok(());
        }
        let last = self.0.filter(|(of, _)| *of == requested);
        let is_outdated = last.is_some_and(|(_, last)| connection < last);
        if is_outdated {
            return rejection(
                OUTDATED_CONNECTION,
                "the producer has used a later connection",
            );
        }
        self.0 = Some((requested, connection));
        let would_end = is_end
            && transaction.state == TransactionState::Ongoing
            && transaction.version == TransactionVersion::One;
        if would_end && last.is_none() {
            return rejection(
                ErrorCode::CoordinatorLoading,
                "the transaction began at another coordinator: send the request again",
            );
        }
        Ok(())
    }
}
