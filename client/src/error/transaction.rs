//! Why a transaction was not committed.

use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use thiserror::Error;

use super::{AdminError, ConsumeError, RequestError, SendError};

/// Why a transactional producer could not start, or a transaction was not committed.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// Another producer has started with this transactional id. This one cannot write any more.
    #[error("another producer has started with the transactional id {transactional_id}")]
    Fenced {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// Whether the last transaction may be committed: a response of the coordinator was lost before.
        may_have_committed: bool,
    },
    /// A record was not delivered. The transaction can only be aborted.
    #[error("transactional id {transactional_id}: a record was not delivered: {source}")]
    Undelivered {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// The error of the record.
        source: Box<SendError>,
    },
    /// Offsets of a consumer could not be made part of the transaction. It can only be aborted.
    #[error("transactional id {transactional_id}: offsets were not committed: {source}")]
    Offsets {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// The reason.
        source: Box<ConsumeError>,
    },
    /// Offsets of a group without members could not be made part of the transaction. It can only be aborted.
    #[error("transactional id {transactional_id}: offsets were not committed: {source}")]
    Positions {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// The reason.
        source: Box<AdminError>,
    },
    /// A future of `commit_offsets` was dropped, so the offsets may be part of the transaction or not. It was aborted.
    #[error(
        "transactional id {transactional_id}: aborted, because a commit of offsets was broken off"
    )]
    OffsetsInDoubt {
        /// The transactional id.
        transactional_id: Arc<str>,
    },
    /// The coordinator has aborted the transaction, because it was open for longer than its timeout, or because an
    /// administrator wanted that.
    #[error(
        "transactional id {transactional_id}: the coordinator has aborted the transaction: {source}"
    )]
    Expired {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// The response of a broker.
        source: RequestError,
    },
    /// The coordinator does not respond, so the result of the transaction is not known yet. The producer continues to ask;
    /// `settle` and `begin` wait for the result.
    #[error("transactional id {transactional_id}: the result is not known yet: {source}")]
    InDoubt {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// Why the last request failed.
        source: RequestError,
    },
    /// The coordinator refuses the producer, or could not be asked when it started.
    #[error("transactional id {transactional_id}: {source}")]
    Coordinator {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// The reason.
        source: RequestError,
    },
    /// The client's runtime was shut down before the result of the transaction was known, and the client has no
    /// [thread of its own](crate::ClientBuilder::own_thread) to go on with.
    #[error("transactional id {transactional_id}: the client's runtime was shut down")]
    Abandoned {
        /// The transactional id.
        transactional_id: Arc<str>,
    },
}

/// Whether a broker refuses requests of the transaction because it has ended already. Only the coordinator knows why: either
/// it has aborted the transaction, or another producer has started.
pub(crate) const fn has_ended(code: Option<ErrorCode>) -> bool {
    matches!(
        code,
        Some(
            ErrorCode::InvalidProducerEpoch
                | ErrorCode::ProducerFenced
                | ErrorCode::InvalidTransactionState
                | ErrorCode::TransactionAbortable
                | ErrorCode::TransactionNotFound
        )
    )
}

impl TransactionError {
    /// Whether another transaction with the same records can succeed. A consumer has to go back before, with
    /// [`Consumer::rewind`](crate::Consumer::rewind).
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Undelivered { source, .. } => {
                source.is_retriable() || has_ended(source.broker_code())
            }
            Self::Offsets { source, .. } => {
                source.is_retriable()
                    || has_ended(source.broker_code())
                    || matches!(**source, ConsumeError::Lost { .. })
            }
            Self::Positions { source, .. } => {
                source.is_retriable() || has_ended(source.broker_code())
            }
            Self::OffsetsInDoubt { .. } | Self::Expired { .. } | Self::InDoubt { .. } => true,
            Self::Coordinator { source, .. } => source.is_retriable(),
            Self::Fenced { .. } | Self::Abandoned { .. } => false,
        }
    }

    /// Whether the transaction may be committed nevertheless.
    #[must_use]
    pub fn may_have_committed(&self) -> bool {
        match self {
            Self::Fenced {
                may_have_committed, ..
            } => *may_have_committed,
            Self::InDoubt { .. } | Self::Abandoned { .. } => true,
            Self::Coordinator { source, .. } => source.may_have_committed(),
            Self::Undelivered { .. }
            | Self::Offsets { .. }
            | Self::Positions { .. }
            | Self::OffsetsInDoubt { .. }
            | Self::Expired { .. } => false,
        }
    }

    /// A stable error name for scripts and metrics; the broker's error code if the broker refused.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Fenced { .. } => ErrorCode::ProducerFenced.name(),
            Self::Undelivered { source, .. } => source.code(),
            Self::Offsets { source, .. } => source.code(),
            Self::Positions { source, .. } => source.code(),
            Self::OffsetsInDoubt { .. } => "OffsetsInDoubt",
            Self::Expired { .. } => "TransactionExpired",
            Self::InDoubt { .. } => "TransactionInDoubt",
            Self::Coordinator { source, .. } => source.code(),
            Self::Abandoned { .. } => "Abandoned",
        }
    }

    /// The broker's error code, if the broker refused.
    #[must_use]
    pub fn broker_code(&self) -> Option<ErrorCode> {
        match self {
            Self::Fenced { .. } => Some(ErrorCode::ProducerFenced),
            Self::Undelivered { source, .. } => source.broker_code(),
            Self::Offsets { source, .. } => source.broker_code(),
            Self::Positions { source, .. } => source.broker_code(),
            Self::Expired { source, .. }
            | Self::InDoubt { source, .. }
            | Self::Coordinator { source, .. } => source.broker_code(),
            Self::OffsetsInDoubt { .. } | Self::Abandoned { .. } => None,
        }
    }
}
