//! Why a consumer cannot go on, or could not commit.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, TopicNameError};
use highwater_protocol::messages::TopicPartition;
use thiserror::Error;

use super::{ReadError, RequestError};

/// Why a consumer could not be built, cannot go on, or could not commit.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum ConsumeError {
    /// The name of a topic breaks the rules.
    #[error(transparent)]
    InvalidTopic(#[from] TopicNameError),
    /// The consumer subscribes to nothing.
    #[error("the consumer of group {group} has nothing to read: name topics, or give a pattern")]
    NothingToRead {
        /// The group.
        group: Arc<str>,
    },
    /// Reading failed. After a retriable error, calling again goes on; after another one, `seek` does.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The coordinator refused a request of the group, or could not be asked.
    #[error("group {group}: {source}")]
    Coordinator {
        /// The group.
        group: Arc<str>,
        /// The reason.
        source: RequestError,
    },
    /// The group has no committed offset for a partition, and the consumer was not told where to start then.
    #[error(
        "group {group} has no committed offset for {partition}: say where to start without one, or seek"
    )]
    NoCommittedOffset {
        /// The group.
        group: Arc<str>,
        /// The partition; `seek` sets its position.
        partition: TopicPartition,
    },
    /// The partition was lost to another member before the commit, so nothing was committed for it. Its records since the
    /// last commit are handled again. The consumer can go on with its other partitions.
    #[error(
        "group {group}: {partition} belongs to another member by now, which handles the uncommitted records again"
    )]
    Lost {
        /// The group.
        group: Arc<str>,
        /// The partition.
        partition: TopicPartition,
    },
    /// The consumer does not own the partition.
    #[error("group {group}: {partition} is not assigned to this consumer")]
    NotAssigned {
        /// The group.
        group: Arc<str>,
        /// The partition.
        partition: TopicPartition,
    },
    /// The consumer commits by itself, so its offsets cannot be a part of a transaction.
    #[error("the consumer of group {group} commits by itself: transactions need `Commit::Manual`")]
    CommitsByItself {
        /// The group.
        group: Arc<str>,
    },
    /// The consumer was closed before all offsets were committed. The records since the last commit are handled again.
    #[error(
        "group {group}: offsets of {partitions} partitions were not committed before the consumer was closed"
    )]
    ClosedUncommitted {
        /// The group.
        group: Arc<str>,
        /// The number of partitions.
        partitions: usize,
    },
    /// A record was dropped without a mark. The group's offset stays before it until
    /// [`rewind`](crate::Consumer::rewind) or [`seek`](crate::Consumer::seek) sets a new position.
    #[error(
        "group {group}: the record of {partition} at {offset} was dropped without a mark, so nothing after it is committed: mark each record, or rewind"
    )]
    #[non_exhaustive]
    Unmarked {
        /// The group.
        group: Arc<str>,
        /// The partition.
        partition: TopicPartition,
        /// The first such record.
        offset: Offset,
    },
    /// The consumer commits whole batches before it hands them out, so it cannot hand out single records.
    #[error(
        "the consumer of group {group} has `Commit::BeforeHandling`, which works only with `next_batch`"
    )]
    #[non_exhaustive]
    CommitsBatches {
        /// The group.
        group: Arc<str>,
    },
    /// The handler of a concurrent consumer has returned an error, or has panicked.
    #[error("{partition}: the handler of the record at {offset} has failed: {source}")]
    #[non_exhaustive]
    HandlerFailed {
        /// The partition.
        partition: TopicPartition,
        /// The record, which the group handles again.
        offset: Offset,
        /// The handler's error, or tokio's `JoinError` after a panic.
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// The handler of a concurrent consumer was cancelled, because it took longer than the rebalance timeout.
    #[error("{partition}: the handler of the record at {offset} has not ended within the rebalance timeout of {} ms", after.as_millis())]
    #[non_exhaustive]
    HandlerTimedOut {
        /// The partition.
        partition: TopicPartition,
        /// The record, which the group handles again.
        offset: Offset,
        /// The rebalance timeout.
        after: Duration,
    },
    /// A concurrent consumer has cancelled handlers at the end of its drain timeout. Their records are handled again.
    #[error(
        "group {group}: {records} handlers had not ended within the drain timeout, and were cancelled"
    )]
    #[non_exhaustive]
    ClosedUnfinished {
        /// The group.
        group: Arc<str>,
        /// The number of handlers.
        records: usize,
    },
}

impl ConsumeError {
    /// Whether calling again can succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Read(source) => source.is_retriable(),
            Self::Coordinator { source, .. } => source.is_retriable(),
            Self::InvalidTopic(_)
            | Self::NothingToRead { .. }
            | Self::NoCommittedOffset { .. }
            | Self::Lost { .. }
            | Self::NotAssigned { .. }
            | Self::CommitsByItself { .. }
            | Self::ClosedUncommitted { .. }
            | Self::Unmarked { .. }
            | Self::CommitsBatches { .. }
            | Self::HandlerFailed { .. }
            | Self::HandlerTimedOut { .. }
            | Self::ClosedUnfinished { .. } => false,
        }
    }

    /// Whether offsets may have been committed nevertheless.
    #[must_use]
    pub fn may_have_committed(&self) -> bool {
        match self {
            Self::Coordinator { source, .. } => source.may_have_committed(),
            Self::ClosedUncommitted { .. } => true,
            _ => false,
        }
    }

    /// A stable error name for scripts and metrics; the broker's error code if the broker refused.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::InvalidTopic(_) => "InvalidTopic",
            Self::NothingToRead { .. } => "NothingToRead",
            Self::Read(source) => source.code(),
            Self::Coordinator { source, .. } => source.code(),
            Self::NoCommittedOffset { .. } => "NoCommittedOffset",
            Self::Lost { .. } => "PartitionLost",
            Self::NotAssigned { .. } => "NotAssigned",
            Self::CommitsByItself { .. } => "CommitsByItself",
            Self::ClosedUncommitted { .. } => "ClosedUncommitted",
            Self::Unmarked { .. } => "Unmarked",
            Self::CommitsBatches { .. } => "CommitsBatches",
            Self::HandlerFailed { .. } => "HandlerFailed",
            Self::HandlerTimedOut { .. } => "HandlerTimedOut",
            Self::ClosedUnfinished { .. } => "ClosedUnfinished",
        }
    }

    /// The broker's error code, if the broker refused.
    #[must_use]
    pub fn broker_code(&self) -> Option<ErrorCode> {
        match self {
            Self::Read(source) => source.broker_code(),
            Self::Coordinator { source, .. } => source.broker_code(),
            _ => None,
        }
    }
}
