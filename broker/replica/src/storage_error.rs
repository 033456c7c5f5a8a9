//! Maps storage errors to error codes. The matches are exhaustive, so a new error needs a code.

use highwater_protocol::error_code::ErrorCode;
use highwater_storage::{AppendError, MarkerError, ReadError, SequenceError, StorageError};

use crate::api_error::ApiError;
use crate::partition::{Partition, PartitionAppendError};

impl PartitionAppendError {
    /// The code for the producer.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotEnoughReplicas { .. } => ErrorCode::NotEnoughReplicas,
            Self::NotLeader => ErrorCode::NotLeader,
            Self::EpochNotWritten(_) => ErrorCode::DiskFull,
            Self::Storage(error) => append_code(error),
        }
    }
}

fn append_code(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::DiskFull { .. } => ErrorCode::DiskFull,
        // Too few file descriptors, or too little memory, at the moment.
        AppendError::Io(error) if error.is_transient() => ErrorCode::Busy,
        // The disk has had no space yet to mark the directory for transactions.
        AppendError::FormatNotAllowed | AppendError::TooManyTransactions { .. } => ErrorCode::Busy,
        AppendError::TooManyProducers { .. } => ErrorCode::Busy,
        AppendError::Offline { .. } | AppendError::Io(_) => ErrorCode::PartitionOffline,
        AppendError::Batch(_) | AppendError::EpochMissing => ErrorCode::CorruptBatch,
        AppendError::Empty => ErrorCode::InvalidBatch,
        AppendError::TooLarge { .. } => ErrorCode::BatchTooLarge,
        AppendError::EpochWentBack { .. } => ErrorCode::FencedLeaderEpoch,
        AppendError::Sequence(
            SequenceError::OutOfOrder { .. } | SequenceError::NumbersTaken { .. },
        ) => ErrorCode::OutOfOrderSequence,
        AppendError::Sequence(SequenceError::InvalidEpoch { .. }) => {
            ErrorCode::InvalidProducerEpoch
        }
        AppendError::Sequence(SequenceError::PartlyDuplicate) | AppendError::Control(_) => {
            ErrorCode::InvalidBatch
        }
        AppendError::Sequence(SequenceError::InTransaction { .. })
        // Whoever appends asks the coordinator, and appends again.
        | AppendError::Unverified { .. }
        | AppendError::Marker(MarkerError::Outdated { .. }) => ErrorCode::InvalidTransactionState,
        AppendError::Marker(MarkerError::CoordinatorFenced { .. }) => ErrorCode::CoordinatorFenced,
        AppendError::NotContiguous { .. } | AppendError::OffsetsExhausted => ErrorCode::Internal,
    }
}

/// Why records of this partition cannot be read. Clients retry after damage: it has taken the log offline if another replica is
/// complete, and that one is about to lead.
pub fn read_error(partition: &Partition, error: &ReadError) -> ApiError {
    let code = match error {
        ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Offline(_) | ReadError::Io(_) | ReadError::Damaged(_) => {
            ErrorCode::PartitionOffline
        }
    };
    api_error(partition, code, error)
}

/// Why this partition's log cannot be changed.
pub fn storage_error(partition: &Partition, error: &StorageError) -> ApiError {
    let code = match error {
        StorageError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        StorageError::Io(io) if io.is_disk_full() => ErrorCode::DiskFull,
        StorageError::Io(_)
        | StorageError::Offline(_)
        | StorageError::NotFound { .. }
        | StorageError::AlreadyExists { .. } => ErrorCode::PartitionOffline,
        StorageError::EpochWentBack { .. } => ErrorCode::FencedLeaderEpoch,
    };
    api_error(partition, code, error)
}

fn api_error(partition: &Partition, code: ErrorCode, error: &dyn std::fmt::Display) -> ApiError {
    let message = format!(
        "topic {} partition {}: {error}",
        partition.topic(),
        partition.partition()
    );
    ApiError { code, message }
}
