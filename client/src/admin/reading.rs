//! Reads the records of jobs and dead letters for administrative calls.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::Isolation;
use highwater_protocol::record::Record;

use super::Admin;
use super::queues::refused;
use crate::error::{AdminError, ReadError};
use crate::reader::{OutOfRange, Reader, ReaderBuilder, Start, Until};

/// Most bytes of a key or a value in a listing.
const SHOWN_BYTES_MAX: usize = 1 << 10;

/// A reader of those of the offsets that the log still has, committed or not.
pub(super) fn reader_of(
    admin: &Admin,
    topic: &str,
    partition: PartitionId,
    offsets: Range<Offset>,
) -> ReaderBuilder {
    ReaderBuilder::new(Arc::clone(admin.core()), topic.to_owned())
        .partitions([partition])
        .start(Start::Offset(offsets.start))
        .until(Until::Offset(offsets.end))
        .isolation(Isolation::ReadUncommitted)
        .on_out_of_range(OutOfRange::Beginning)
}

pub(super) async fn open(topic: &str, reader: ReaderBuilder) -> Result<Reader, AdminError> {
    let built = reader.build().await;
    built.map_err(|error| failed(topic, error.broker_code(), &error))
}

/// The next record. A batch that cannot be read gives `InvalidBatch`.
pub(super) async fn next_record(
    queue: &str,
    reader: &mut Reader,
) -> Result<Option<Record>, AdminError> {
    match reader.next().await {
        Ok(read) => Ok(read.map(|read| read.record)),
        Err(error @ ReadError::UnreadableBatch { .. }) => {
            Err(refused(queue, ErrorCode::InvalidBatch, &error))
        }
        Err(error) => Err(failed(queue, error.broker_code(), &error)),
    }
}

/// The start of a key or a value. It is a copy, because a slice would keep the whole receive buffer.
pub(super) fn start_of(bytes: &[u8]) -> Bytes {
    let mut start = &bytes[..bytes.len().min(SHOWN_BYTES_MAX)];
    // Text that is cut inside a character would be shown as binary data.
    if start.len() < bytes.len()
        && let Err(error) = str::from_utf8(start)
        && error.error_len().is_none()
    {
        start = &start[..error.valid_up_to()];
    }
    Bytes::copy_from_slice(start)
}

/// Names the missing permission if a topic may not be described or read. A refused look-up has no message of its own.
pub(super) fn naming_right(queue: &str, topic: &str, error: AdminError) -> AdminError {
    if error.broker_code() != Some(ErrorCode::NotAuthorized) {
        return error;
    }
    let message = format!("you need the right Read on topic {topic}");
    refused(queue, ErrorCode::NotAuthorized, &message)
}

pub(super) fn failed(subject: &str, code: Option<ErrorCode>, error: &dyn ToString) -> AdminError {
    AdminError::refused(
        subject,
        code.unwrap_or(ErrorCode::Internal),
        Some(error.to_string()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_between_characters_and_other_bytes_at_the_limit() {
        for (before, kept) in [(1020, 1024), (1021, 1021), (1023, 1023), (1024, 1024)] {
            let text = "x".repeat(before) + "\u{1f30a}x";
            assert_eq!(start_of(text.as_bytes()), text.as_bytes()[..kept]);
        }
        assert_eq!(start_of(&[0xf0; 2000]).len(), 1024);
        assert_eq!(start_of(b"x\xf0").len(), 2);
    }
}
