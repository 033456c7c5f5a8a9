//! Opens batches whose records must be read, and limits the work that one request can cause.
//!
//! A kilobyte can decompress to many megabytes. So the decompressed bytes of a request are limited in proportion to its size.
//! A network thread serves no other connection meanwhile, so it decompresses only a little, and leaves the rest to a thread
//! that may block.

use std::ops::RangeInclusive;

use highwater_protocol::compression::{Compression, CompressionError};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::limits::DECOMPRESSED_BYTES_MAX_DEFAULT;
use highwater_protocol::record::{RecordError, RecordLimits, UnpackedBatch, unfold_producer_batch};
use highwater_protocol::record_batch::BatchHeader;
use highwater_replica::api_error::ApiError;

use super::ProduceError;
use crate::resources::memory::Memory;

/// A batch may decompress to this many times `max.message.bytes`, and the batches of a request together to this many
/// times `max.message.bytes` and their own size.
const RATIO_MAX: usize = 16;

/// From this `max.message.bytes` on, a batch may decompress to as much as readers can open.
pub(super) const MESSAGE_BYTES_FOR_ANY_BATCH: u32 =
    (DECOMPRESSED_BYTES_MAX_DEFAULT / RATIO_MAX) as u32;

/// What a network thread decompresses for one request.
const ON_NETWORK_THREAD_BYTES_MAX: usize = 1 << 20;

/// A network thread does not begin with a batch that would exceed its limit at this ratio.
const RATIO_USUAL: usize = 4;

/// A batch, and the span of its timestamps if it was compressed.
pub(super) type Opened<'a> = (UnpackedBatch<'a>, Option<RangeInclusive<Timestamp>>);

/// The work for one produce request.
#[derive(Debug, Clone)]
pub(super) struct Decompression {
    /// Record bytes of the request.
    received: usize,
    /// Decompressed bytes so far.
    bytes: usize,
    /// Decompressed bytes of the partitions before the current one.
    of_others: usize,
    /// Bytes that the network thread may still decompress.
    capacity: usize,
    /// What the broker's memory allows for one batch.
    piece_bytes_max: usize,
}

impl Decompression {
    /// For a request whose batches have this size.
    pub(super) const fn of_bytes(received: usize, memory: &Memory) -> Self {
        Self {
            received,
            bytes: 0,
            of_others: 0,
            capacity: ON_NETWORK_THREAD_BYTES_MAX,
            piece_bytes_max: memory.piece_bytes_max,
        }
    }

    /// The batches that follow are those of the next partition.
    pub(super) fn begin_partition(&mut self) {
        self.of_others = self.bytes;
    }

    /// The bytes that the network thread has decompressed, at most.
    pub(super) fn on_network_thread(&self) -> usize {
        ON_NETWORK_THREAD_BYTES_MAX - self.capacity
    }

    /// The limits of one batch, and of the request.
    fn limits(&self, message_bytes_max: u32) -> (usize, usize) {
        let message_bytes_max = message_bytes_max as usize;
        // That is never more than compaction and readers can open.
        let of_batch = self.piece_bytes_max.min(message_bytes_max * RATIO_MAX);
        (of_batch, (message_bytes_max + self.received) * RATIO_MAX)
    }

    /// [`Self::open`] for a network thread. After `None`, another thread has to open all batches of the partition, and the
    /// compressed ones of the following partitions. That thread also finds out whether the batch is large or damaged.
    pub(super) fn open_if_small<'a>(
        &mut self,
        header: &BatchHeader,
        batch: &'a [u8],
        message_bytes_max: u32,
    ) -> Option<Opened<'a>> {
        let (of_batch, of_request) = self.limits(message_bytes_max);
        let left = of_request.saturating_sub(self.bytes);
        let limits = RecordLimits {
            decompressed_bytes_max: self.capacity.min(of_batch).min(left),
        };
        if (header.compression == Compression::None || batch.len() <= self.capacity / RATIO_USUAL)
            && let Ok(opened) = unfold_producer_batch(batch, limits)
        {
            self.bytes += opened.0.unfolded_bytes();
            self.capacity -= opened.0.unfolded_bytes();
            return Some(opened);
        }
        (self.bytes, self.capacity) = (self.of_others, 0);
        None
    }

    /// Opens a batch. Its records are valid, also if they are compressed.
    ///
    /// # Errors
    /// `CorruptBatch`; `BatchTooLarge` if the batch exceeds its limit, or those of this partition that of the request; `Busy`
    /// if they do so only together with those of other partitions. Then the client makes progress when it sends them again,
    /// because the others are done.
    pub(super) fn open<'a>(
        &mut self,
        header: &BatchHeader,
        batch: &'a [u8],
        message_bytes_max: u32,
    ) -> Result<Opened<'a>, ProduceError> {
        let (of_batch, of_request) = self.limits(message_bytes_max);
        let left = of_request.saturating_sub(self.bytes);
        let decompressed_bytes_max = of_batch.min(left);
        let limits = RecordLimits {
            decompressed_bytes_max,
        };
        let too_much = || ApiError {
            code: match self.of_others {
                0 => ErrorCode::BatchTooLarge,
                _ => ErrorCode::Busy,
            },
            message: format!(
                "the batches of the request decompress to more than {of_request} bytes; \
                 send fewer in one request"
            ),
        };
        if left == 0 && header.compression != Compression::None {
            return Err(too_much().into());
        }
        let error = match unfold_producer_batch(batch, limits) {
            Ok(opened) => {
                self.bytes += opened.0.unfolded_bytes();
                return Ok(opened);
            }
            Err(error) => error,
        };
        // It is not known how much was decompressed before the error.
        self.bytes += decompressed_bytes_max;
        Err(match error {
            // A codec may also fail because of the smaller limit.
            RecordError::Compression(_) if left < of_batch => too_much().into(),
            RecordError::Compression(error @ CompressionError::TooLarge { .. }) => {
                let message = match of_batch {
                    DECOMPRESSED_BYTES_MAX_DEFAULT => format!("{error} (the limit of any batch)"),
                    limit if limit == self.piece_bytes_max => {
                        format!(
                            "{error} (an eighth of this broker's memory; send smaller batches, or give it more)"
                        )
                    }
                    _ => format!("{error} ({RATIO_MAX} times max.message.bytes of the topic)"),
                };
                let code = ErrorCode::BatchTooLarge;
                ApiError { code, message }.into()
            }
            other => ProduceError::of_batch(other, true),
        })
    }
}

#[cfg(test)]
mod tests {
    use highwater_config::BrokerConfig;

    use super::*;

    #[test]
    fn a_batch_may_decompress_to_at_most_an_eighth_of_the_memory() {
        let limit_with = |bytes| {
            let memory = Memory::of(bytes, &BrokerConfig::default());
            Decompression::of_bytes(0, &memory)
                .limits(MESSAGE_BYTES_FOR_ANY_BATCH)
                .0
        };
        assert_eq!(limit_with(256 << 20), 32 << 20);
        assert_eq!(limit_with(8 << 30), DECOMPRESSED_BYTES_MAX_DEFAULT);
    }
}
