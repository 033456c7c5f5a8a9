//! Why the batches of a partition are refused.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::record::RecordError;
use highwater_protocol::record_batch::BatchError;
use highwater_replica::partition::Partition;
use highwater_replica::refusal::Refusal;

/// The refusal of the batches for a partition.
pub(in crate::api) struct Rejection {
    pub(super) refusal: Refusal,
    /// The records that caused it.
    pub(super) records: Vec<u32>,
    /// The error whose translation Kafka's clients get, if that is another one.
    pub(super) for_kafka: Option<ErrorCode>,
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Self {
        Self::of_records(refusal, Vec::new())
    }
}

impl Rejection {
    pub(super) fn of_records(refusal: Refusal, records: Vec<u32>) -> Self {
        Self {
            refusal,
            records,
            for_kafka: None,
        }
    }

    pub(super) fn in_topic(mut self, partition: &Partition) -> Self {
        self.refusal.message = format!("topic {}: {}", partition.topic(), self.refusal.message);
        self
    }

    /// For a batch that is too large or malformed. `was_decompressed` says whether that showed only then.
    #[cold]
    pub(in crate::api) fn of_batch(error: RecordError, was_decompressed: bool) -> Self {
        let for_kafka = for_kafka(&error, was_decompressed);
        let error = BatchError::of_records(error);
        let code = error.code();
        let limit = match code {
            ErrorCode::BatchTooLarge => {
                " (max.message.bytes of the topic; network.frame.bytes.max less 64KiB)"
            }
            _ => "",
        };
        let message = format!("{error}{limit}");
        Self {
            for_kafka,
            ..Refusal { code, message }.into()
        }
    }
}

/// Kafka's clients repeat a batch after `CorruptBatch` until their time is over, and all later batches wait. So a batch that
/// was written wrongly gets the final error that Kafka gives it. Kafka has none for two faults, because it stores them.
fn for_kafka(error: &RecordError, was_decompressed: bool) -> Option<ErrorCode> {
    match error {
        RecordError::Malformed {
            field: "offset delta",
            ..
        } => was_decompressed.then_some(ErrorCode::Internal),
        RecordError::Batch(BatchError::Negative {
            field: "producer epoch",
            ..
        }) => None,
        RecordError::Batch(
            BatchError::Counts { .. }
            | BatchError::RecordCount { .. }
            | BatchError::Negative { .. }
            | BatchError::OffsetOverflow { .. }
            | BatchError::Magic { magic: 0 | 1 },
        ) => Some(ErrorCode::InvalidBatch),
        RecordError::Batch(_) => None,
        _ => Some(ErrorCode::InvalidBatch),
    }
}
