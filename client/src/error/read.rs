//! Why a reader cannot go on.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, TopicName, TopicNameError};
use highwater_protocol::messages::TopicPartition;
use highwater_protocol::record::RecordError;
use highwater_protocol::record_batch::BatchError;
use thiserror::Error;

use super::RequestError;

/// Why a reader could not be built or cannot go on. After a retriable one, calling again goes on
/// where it stopped; after another one, `seek` does.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The topic's name breaks the rules.
    #[error(transparent)]
    InvalidTopic(#[from] TopicNameError),
    /// There is no such topic, or it was deleted, perhaps created again: its offsets mean nothing now.
    #[error("topic {topic} does not exist{}", if *was_there { " any more" } else { "" })]
    UnknownTopic {
        /// Its name.
        topic: TopicName,
        /// Whether it was there when the reader was built.
        was_there: bool,
    },
    /// The topic has no such partition.
    #[error(
        "topic {topic} has no partition {partition}; it has {partitions} partitions, from 0 on"
    )]
    UnknownPartition {
        /// The topic.
        topic: TopicName,
        /// The partition asked for.
        partition: PartitionId,
        /// Number of partitions.
        partitions: u32,
    },
    /// The reader does not read the partition.
    #[error("this reader does not read {partition}")]
    NotRead {
        /// The partition.
        partition: TopicPartition,
    },
    /// The position is outside of the log, and the reader was not told where to go on instead.
    #[error("{topic}/{partition}: offset {requested} is outside of {start} to {end}")]
    OffsetOutOfRange {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: PartitionId,
        /// The position.
        requested: Offset,
        /// First offset that is there.
        start: Offset,
        /// First offset that is not there yet.
        end: Offset,
    },
    /// The log has lost records that were read, and has others at their offsets. So the position would skip records.
    #[error(
        "{topic}/{partition}: the log has lost records before offset {position} that were read, and has other records there"
    )]
    #[non_exhaustive]
    LogRewritten {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: PartitionId,
        /// The position; `seek` to an earlier one to go on.
        position: Offset,
    },
    /// The records that were given to [`ReadBatch::of`](crate::ReadBatch::of) make no batch.
    #[error("cannot build the batch: {reason}")]
    #[non_exhaustive]
    InvalidBatch {
        /// The reason.
        reason: String,
    },
    /// A batch does not have the checksum that it was stored with, or contradicts itself.
    #[error("{topic}/{partition}: the batch at offset {offset} is damaged: {source}")]
    CorruptBatch {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: PartitionId,
        /// Where; `seek` past it to go on.
        offset: Offset,
        /// The reason.
        source: BatchError,
    },
    /// The inside of an intact batch cannot be read, or would unfold to more than the limit.
    #[error("{topic}/{partition}: the batch at offset {offset} cannot be read: {source}")]
    UnreadableBatch {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: PartitionId,
        /// Where; `seek` past it to go on.
        offset: Offset,
        /// The reason.
        source: Arc<RecordError>,
    },
    /// The broker refuses to read the partition.
    #[error("{topic}/{partition}: {message} ({code})")]
    Refused {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: PartitionId,
        /// The reason.
        code: ErrorCode,
        /// The error message.
        message: String,
    },
    /// The request failed.
    #[error("cannot read topic {topic}: {source}")]
    Request {
        /// The topic.
        topic: TopicName,
        /// The reason.
        source: RequestError,
    },
    /// Retries did not help within the reader's retry timeout.
    #[error("cannot read topic {topic} since {} ms: {last}", after.as_millis())]
    Stalled {
        /// The topic.
        topic: TopicName,
        /// The retry timeout.
        after: Duration,
        /// The error of the last attempt.
        last: Box<ReadError>,
    },
}

impl ReadError {
    pub(crate) fn request(topic: &TopicName, source: RequestError) -> Self {
        let topic = topic.clone();
        Self::Request { topic, source }
    }

    /// Whether calling again can succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Refused { code, .. } => code.is_retriable(),
            Self::Request { source, .. } => source.is_retriable(),
            Self::Stalled { .. } => true,
            Self::InvalidTopic(_)
            | Self::UnknownTopic { .. }
            | Self::UnknownPartition { .. }
            | Self::NotRead { .. }
            | Self::OffsetOutOfRange { .. }
            | Self::LogRewritten { .. }
            | Self::InvalidBatch { .. }
            | Self::CorruptBatch { .. }
            | Self::UnreadableBatch { .. } => false,
        }
    }

    /// Never: reading changes nothing.
    #[must_use]
    pub const fn may_have_committed(&self) -> bool {
        false
    }

    /// A stable error name for scripts and metrics; the broker's error code if the broker refused.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::InvalidTopic(_) => "InvalidTopic",
            Self::UnknownTopic { .. } => "UnknownTopic",
            Self::UnknownPartition { .. } => "UnknownPartition",
            Self::NotRead { .. } => "NotRead",
            Self::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange.name(),
            Self::LogRewritten { .. } => "LogRewritten",
            Self::InvalidBatch { .. } => "InvalidBatch",
            Self::CorruptBatch { .. } => ErrorCode::CorruptBatch.name(),
            Self::UnreadableBatch { .. } => "UnreadableBatch",
            Self::Refused { code, .. } => code.name(),
            Self::Request { source, .. } => source.code(),
            Self::Stalled { .. } => "ReadStalled",
        }
    }

    /// The broker's error code, if the broker refused.
    #[must_use]
    pub fn broker_code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            Self::OffsetOutOfRange { .. } => Some(ErrorCode::OffsetOutOfRange),
            Self::Request { source, .. } => source.broker_code(),
            Self::Stalled { last, .. } => last.broker_code(),
            _ => None,
        }
    }
}
