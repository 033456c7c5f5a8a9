//! Why the batches for a partition are not acknowledged.

use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::record::RecordError;
use highwater_protocol::record_batch::BatchError;
use highwater_replica::api_error::ApiError;
use highwater_replica::partition::Partition;

use crate::service::acknowledgement::AckError;

/// The most records that the errors of one request name.
pub(super) const REJECTED_MAX: usize = 1000;

/// The error of one partition of a produce request.
#[derive(Debug, Clone)]
pub(crate) enum ProduceError {
    /// The caller may not write to the topic, or it does not exist. All of its partitions share the message.
    Topic(Arc<ApiError>),
    TransactionalIdNotAuthorized(Arc<ApiError>),
    TransactionWithoutAcksAll,
    /// An earlier batch of the producer was refused, and has to be sent first (`gaps.rs`).
    AfterGap,
    /// A batch cannot be read, or is too large.
    Malformed {
        error: ApiError,
        fault: Malformed,
    },
    /// The records with these indexes break a rule of their topic.
    InvalidRecords {
        error: ApiError,
        indexes: Vec<u32>,
    },
    /// The log has these sequence numbers, but no longer knows their offsets.
    ForgottenDuplicate {
        log_start: Offset,
    },
    /// The batches are in the log, and may or may not stay there.
    Unacknowledged(AckError),
    /// Any other cause, which the code names.
    Other(ApiError),
}

/// What is wrong with a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Malformed {
    /// Its size, its checksum or its framing, which may have been damaged on the way.
    Envelope,
    /// Its producer has written it wrongly, so a repetition cannot succeed.
    Content,
    /// Its records are numbered wrongly. `is_compressed` says whether that showed only after decompression.
    OffsetDeltas { is_compressed: bool },
}

impl From<ApiError> for ProduceError {
    fn from(error: ApiError) -> Self {
        Self::Other(error)
    }
}

impl ProduceError {
    pub(crate) fn code(&self) -> ErrorCode {
        match self {
            Self::Topic(error) | Self::TransactionalIdNotAuthorized(error) => error.code,
            Self::Malformed { error, .. }
            | Self::InvalidRecords { error, .. }
            | Self::Other(error) => error.code,
            Self::TransactionWithoutAcksAll => ErrorCode::InvalidRequest,
            Self::AfterGap => ErrorCode::OutOfOrderSequence,
            Self::ForgottenDuplicate { .. } => ErrorCode::DuplicateSequence,
            Self::Unacknowledged(error) => error.code(),
        }
    }

    /// The reason, for people.
    pub(crate) fn message(&self) -> &str {
        match self {
            Self::Topic(error) | Self::TransactionalIdNotAuthorized(error) => &error.message,
            Self::Malformed { error, .. }
            | Self::InvalidRecords { error, .. }
            | Self::Other(error) => &error.message,
            Self::TransactionWithoutAcksAll => "transactions need acks=all",
            Self::AfterGap => "an earlier batch of the producer was refused",
            Self::ForgottenDuplicate { .. } => {
                "the sequence numbers were already used, but the broker no longer knows for which records"
            }
            Self::Unacknowledged(error) => error.message(),
        }
    }

    pub(crate) fn to_api_error(&self) -> ApiError {
        ApiError::new(self.code(), self.message())
    }

    /// The indexes of the records that have caused the error, if it names any.
    pub(crate) fn invalid_records(&self) -> &[u32] {
        match self {
            Self::InvalidRecords { indexes, .. } => indexes,
            _ => &[],
        }
    }

    /// Whether the batches may be in the log all the same, so that a repetition could store them twice.
    pub(crate) fn may_have_appended(&self) -> bool {
        matches!(self, Self::Unacknowledged(_)) || self.code().may_have_committed()
    }

    /// The same error, with the name of the topic in its message.
    pub(super) fn in_topic(mut self, partition: &Partition) -> Self {
        if let Self::Malformed { error, .. } | Self::Other(error) = &mut self {
            error.message = format!("topic {}: {}", partition.topic(), error.message);
        }
        self
    }

    /// For a batch that is too large or malformed. `is_compressed` says whether that showed only after decompression.
    #[cold]
    pub(super) fn of_batch(error: RecordError, is_compressed: bool) -> Self {
        let fault = Malformed::of(&error, is_compressed);
        let error = BatchError::of_records(error);
        let limit = match error.code() {
            ErrorCode::BatchTooLarge => {
                " (max.message.bytes of the topic; network.frame.bytes.max less 64KiB)"
            }
            _ => "",
        };
        let error = ApiError::new(error.code(), format!("{error}{limit}"));
        Self::Malformed { error, fault }
    }
}

impl Malformed {
    fn of(error: &RecordError, is_compressed: bool) -> Self {
        match error {
            RecordError::Malformed {
                field: "offset delta",
                ..
            } => Self::OffsetDeltas { is_compressed },
            RecordError::Batch(BatchError::Negative {
                field: "producer epoch",
                ..
            }) => Self::Envelope,
            RecordError::Batch(
                BatchError::Counts { .. }
                | BatchError::RecordCount { .. }
                | BatchError::Negative { .. }
                | BatchError::OffsetOverflow { .. }
                | BatchError::Magic { magic: 0 | 1 },
            ) => Self::Content,
            RecordError::Batch(_) => Self::Envelope,
            _ => Self::Content,
        }
    }
}
