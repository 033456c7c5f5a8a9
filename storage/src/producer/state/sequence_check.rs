//! The results of checking the batches of producers.

use highwater_protocol::ids::{Offset, ProducerEpoch, ProducerId, Sequence};
use highwater_protocol::record_batch::{BatchHeader, ProducerStamp};
use thiserror::Error;

/// The result of checking a batch from a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SequenceCheck {
    /// Append the batch.
    Append,
    /// Append the batch if the partition is part of the producer's transaction, which begins here.
    Begins,
    /// The producer has an open transaction, and the batch is not part of one.
    InTransaction,
    /// The batch is in the log already.
    Duplicate {
        /// Offset of the first record.
        first_offset: Offset,
        /// Offset of the last record.
        last_offset: Offset,
    },
    /// The sequence numbers were accepted before those of the producer's last batches; with which records is not known.
    DuplicateUnknownOffset,
    /// A batch with the same sequence numbers and other records is in the log.
    NumbersTaken {
        /// The first sequence number of the batch.
        first: Sequence,
    },
    /// Batches before this one are missing.
    OutOfOrder {
        /// The expected sequence number.
        expected: Sequence,
        /// The first sequence number of the batch.
        found: Sequence,
    },
    /// The producer has a later epoch already.
    InvalidEpoch {
        /// The later epoch.
        current: ProducerEpoch,
    },
}

/// The result of checking batches of which either all or none are appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchesCheck {
    /// Append the batches.
    Append,
    /// Append the batches if the partition is part of the producer's transaction, which begins here.
    Begins(ProducerStamp),
    /// The batches are in the log already.
    Duplicate {
        /// Offset of the first record, if still known.
        first_offset: Option<Offset>,
        /// Offset of the last record, if still known.
        last_offset: Option<Offset>,
    },
}

/// Why the batches of an idempotent producer are rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SequenceError {
    /// Batches before this one are missing.
    #[error("sequence number {found} of producer {producer} does not follow: {expected} is next")]
    OutOfOrder {
        /// The producer id.
        producer: ProducerId,
        /// The expected sequence number.
        expected: Sequence,
        /// The first sequence number of the batch.
        found: Sequence,
    },
    /// A batch with the same sequence numbers and other records is in the log: another client uses the producer id.
    #[error("sequence number {first} of producer {producer} was used for other records")]
    NumbersTaken {
        /// The producer id.
        producer: ProducerId,
        /// The first sequence number of the batch.
        first: Sequence,
    },
    /// The producer has a later epoch already.
    #[error("producer {producer} has epoch {current} by now, the batch has {found}")]
    InvalidEpoch {
        /// The producer id.
        producer: ProducerId,
        /// The later epoch.
        current: ProducerEpoch,
        /// The epoch of the batch.
        found: ProducerEpoch,
    },
    /// The producer has an open transaction, and the batch is not part of one.
    #[error("producer {producer} has an open transaction, and the batch is not part of it")]
    InTransaction {
        /// The producer id.
        producer: ProducerId,
    },
    /// Some batches of one append are in the log already, and others are not.
    #[error("some of the batches were appended before and some were not; send one batch at a time")]
    PartlyDuplicate,
}

/// Converts the result for a single batch.
pub(super) fn one(
    header: &BatchHeader,
    check: SequenceCheck,
) -> Result<BatchesCheck, SequenceError> {
    let stamp = header.producer.as_ref();
    let producer = stamp.map_or(ProducerId::ZERO, |stamp| stamp.id);
    match check {
        SequenceCheck::Append => Ok(BatchesCheck::Append),
        SequenceCheck::Begins => {
            Ok(stamp.map_or(BatchesCheck::Append, |stamp| BatchesCheck::Begins(*stamp)))
        }
        SequenceCheck::InTransaction => Err(SequenceError::InTransaction { producer }),
        SequenceCheck::Duplicate {
            first_offset,
            last_offset,
        } => Ok(BatchesCheck::Duplicate {
            first_offset: Some(first_offset),
            last_offset: Some(last_offset),
        }),
        SequenceCheck::DuplicateUnknownOffset => Ok(BatchesCheck::Duplicate {
            first_offset: None,
            last_offset: None,
        }),
        SequenceCheck::OutOfOrder { expected, found } => Err(SequenceError::OutOfOrder {
            producer,
            expected,
            found,
        }),
        SequenceCheck::NumbersTaken { first } => {
            Err(SequenceError::NumbersTaken { producer, first })
        }
        SequenceCheck::InvalidEpoch { current } => Err(SequenceError::InvalidEpoch {
            producer,
            current,
            found: stamp.map_or(ProducerEpoch::ZERO, |stamp| stamp.epoch),
        }),
    }
}
