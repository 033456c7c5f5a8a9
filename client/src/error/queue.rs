//! Why a worker got no job, or its verdict failed.

use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::TopicPartition;
use thiserror::Error;

use super::RequestError;

/// Why a worker got no job, or its verdict failed.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum QueueError {
    /// A broker refused a request, or could not be asked.
    #[error("queue {queue}: {source}")]
    Request {
        /// The queue.
        queue: Arc<str>,
        /// The reason.
        source: RequestError,
    },
    /// The verdict came too late. The worker can go on with other jobs.
    #[error("the lease of {partition} at {offset} is lost: it has run out, or the queue was reset")]
    LeaseLost {
        /// The partition.
        partition: TopicPartition,
        /// The first record concerned.
        offset: Offset,
    },
    /// The verdict was not confirmed. If it does not count, the record is delivered again. The worker can go on.
    #[error("the outcome of the verdict on {partition} at {offset} is unknown: {source}")]
    OutcomeUnknown {
        /// The partition.
        partition: TopicPartition,
        /// The first record concerned.
        offset: Offset,
        /// The last failure.
        source: RequestError,
    },
    /// The worker has ended with the client's runtime, because the client has no
    /// [thread of its own](crate::ClientBuilder::own_thread). A verdict that was under way may count.
    #[error("queue {queue}: the runtime on which the client was connected has ended")]
    #[non_exhaustive]
    RuntimeEnded {
        /// The queue.
        queue: Arc<str>,
    },
}

impl QueueError {
    /// Whether calling again can succeed. A verdict cannot be given again.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Request { source, .. } if source.is_retriable())
    }

    /// Whether the verdict may count nevertheless.
    #[must_use]
    pub const fn may_have_committed(&self) -> bool {
        matches!(
            self,
            Self::OutcomeUnknown { .. } | Self::RuntimeEnded { .. }
        )
    }

    /// A stable error name for scripts and metrics; the broker's error code if the broker refused.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Request { source, .. } => source.code(),
            Self::LeaseLost { .. } => "LeaseLost",
            Self::OutcomeUnknown { .. } => "OutcomeUnknown",
            Self::RuntimeEnded { .. } => "RuntimeEnded",
        }
    }

    /// The broker's error code, if the broker refused.
    #[must_use]
    pub const fn broker_code(&self) -> Option<ErrorCode> {
        match self {
            Self::Request { source, .. } | Self::OutcomeUnknown { source, .. } => {
                source.broker_code()
            }
            Self::LeaseLost { .. } => Some(ErrorCode::LeaseLost),
            Self::RuntimeEnded { .. } => None,
        }
    }
}
