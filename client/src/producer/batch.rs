//! Open and completed batches, and the builders that encode them.

use std::ops::Range;

use bytes::Bytes;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{PartitionId, Timestamp, TopicName};
use highwater_protocol::limits::FRAME_BYTES_MAX_LIMIT;
use highwater_protocol::record::{BatchRecords, RecordLimits};
use highwater_protocol::record_batch::{BATCH_HEADER_BYTES, ProducerStamp};
use highwater_transport::HoldMark;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::ack::Ticket;
use super::record::RecordSlices;
use super::sequences::stamp_after;
use crate::error::SendError;

/// A batch that accepts further records.
#[derive(Debug)]
pub(super) struct OpenBatch {
    pub(super) builder: BatchBuilder,
    pub(super) ticket: Ticket,
    /// Bytes of its records that count towards the buffer limit.
    pub(super) charged: usize,
    pub(super) opened_at: Instant,
    /// The same moment among the holds of quotas.
    pub(super) mark: HoldMark,
}

impl OpenBatch {
    pub(super) fn new(
        builder: BatchBuilder,
        topic: TopicName,
        partition: PartitionId,
        mark: HoldMark,
    ) -> Self {
        Self {
            builder,
            ticket: Ticket::new(topic, partition),
            charged: 0,
            opened_at: Instant::now(),
            mark,
        }
    }

    /// Whether a record of up to `bytes` fits. An empty batch accepts any record.
    #[inline]
    pub(super) fn has_capacity(&self, bytes: usize, limits: &BatchLimits) -> bool {
        self.builder.is_empty()
            || (self.builder.len_bytes() + bytes <= limits.bytes
                && self.builder.count() < limits.records)
    }

    /// Appends a record, and returns its index in the batch.
    #[inline]
    pub(super) fn push(
        &mut self,
        record: &RecordSlices<'_>,
        timestamp: Timestamp,
        charge: usize,
    ) -> u32 {
        self.charged += charge;
        self.builder
            .push(timestamp, record.key, record.value, record.headers)
            .relative_offset
    }

    /// Completes the batch: compresses it and computes the checksum.
    pub(super) fn close(
        mut self,
        number: u64,
        stamp: Option<ProducerStamp>,
        is_transactional: bool,
    ) -> Batch {
        let (records, plain_bytes) = (self.builder.count(), self.builder.len_bytes());
        self.builder.set_producer(stamp);
        self.builder.set_transactional(is_transactional);
        let bytes = self.builder.build();
        Batch {
            number,
            records,
            stamp,
            numbered: false,
            first: false,
            bytes,
            plain_bytes,
            is_too_large: false,
            at_fault: Vec::new(),
            is_part: false,
            builder: self.builder,
            ticket: self.ticket,
            charged: self.charged,
            opened_at: self.opened_at,
            mark: self.mark,
            attempts: 0,
            may_be_appended: false,
            in_doubt: false,
            last_error: None,
        }
    }
}

/// A completed batch.
#[derive(Debug)]
pub(super) struct Batch {
    /// Its number among the batches of its partition. The parts of a batch have the same.
    pub(super) number: u64,
    pub(super) records: u32,
    /// The producer id, epoch and sequence in its bytes.
    pub(super) stamp: Option<ProducerStamp>,
    /// Whether it was sent with this stamp, which is then permanent.
    pub(super) numbered: bool,
    /// Whether all earlier batches were resolved when it was last sent.
    pub(super) first: bool,
    pub(super) bytes: Bytes,
    /// Its size before compression.
    pub(super) plain_bytes: usize,
    /// Whether it has several records and was refused for its size.
    pub(super) is_too_large: bool,
    /// The ascending indexes of the records for which it was refused, until they are taken out.
    pub(super) at_fault: Vec<u32>,
    /// Whether it is a part of a batch that was split.
    pub(super) is_part: bool,
    /// The builder of the bytes, which reuses their memory.
    pub(super) builder: BatchBuilder,
    pub(super) ticket: Ticket,
    pub(super) charged: usize,
    pub(super) opened_at: Instant,
    /// The same moment among the holds of quotas.
    pub(super) mark: HoldMark,
    pub(super) attempts: u32,
    /// Whether one of the attempts may have been appended.
    pub(super) may_be_appended: bool,
    /// Whether the last attempt may have been appended.
    pub(super) in_doubt: bool,
    pub(super) last_error: Option<SendError>,
}

impl Batch {
    /// Encodes its records again, in batches with the same sequence numbers. `cuts` are the ascending indexes of the records
    /// with which the second and the later parts begin.
    #[cold]
    pub(super) fn split(self, cuts: &[u32], builders: &Builders) -> Vec<Self> {
        const OWN: &str = "a batch that this producer has encoded can be decoded";
        let limits = RecordLimits {
            decompressed_bytes_max: FRAME_BYTES_MAX_LIMIT as usize,
        };
        let whole = BatchRecords::open(self.bytes, limits).expect(OWN);
        let mut records = whole.iter();
        builders.give_back(self.builder, self.charged);
        let mut part = |ticket: Ticket, indexes: Range<u32>, charged: usize| {
            let stamp = self.stamp.map(|stamp| stamp_after(stamp, indexes.start));
            let mut builder = builders.take(charged > SMALL_BATCH_BYTES);
            for record in records.by_ref().take(indexes.len()) {
                let record = record.expect(OWN);
                let headers: Vec<_> = record.headers.iter().collect();
                builder.push(record.timestamp, record.key, record.value, &headers);
            }
            let open = OpenBatch {
                builder,
                ticket,
                charged,
                opened_at: self.opened_at,
                mark: self.mark,
            };
            Self {
                numbered: self.numbered,
                is_part: true,
                // Errors of the whole batch must not lengthen later pauses.
                attempts: self.attempts.min(1),
                may_be_appended: self.may_be_appended,
                in_doubt: self.in_doubt,
                last_error: self.last_error.clone(),
                ..open.close(self.number, stamp, whole.header().is_transactional)
            }
        };
        let per_record = self.charged / self.records as usize;
        let (mut ticket, mut start, mut parts) = (self.ticket, 0, Vec::new());
        for &cut in cuts {
            let rest = ticket.split_off(cut - start);
            let own = std::mem::replace(&mut ticket, rest);
            parts.push(part(own, start..cut, per_record * (cut - start) as usize));
            start = cut;
        }
        let charged = self.charged - per_record * start as usize;
        parts.push(part(ticket, start..self.records, charged));
        parts
    }
}

/// The limits of a batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct BatchLimits {
    pub(super) bytes: usize,
    pub(super) records: u32,
}

/// Builders of completed batches, for reuse: their memory is mapped and in the caches.
///
/// There are two kinds, so that a partition with an occasional small record does not use the memory
/// of a full batch.
#[derive(Debug)]
pub(super) struct Builders {
    compression: Compression,
    level: Option<i32>,
    batch_bytes: usize,
    /// Maximum number of unused builders of each kind.
    kept_max: usize,
    small: Mutex<Vec<BatchBuilder>>,
    large: Mutex<Vec<BatchBuilder>>,
}

/// Size of the memory chunks that small batches share.
const SMALL_CHUNK_BYTES: usize = 16 << 10;
/// Maximum size of a small batch.
pub(super) const SMALL_BATCH_BYTES: usize = 8 << 10;

impl Builders {
    pub(super) fn new(
        compression: Compression,
        level: Option<i32>,
        batch_bytes: usize,
        kept_max: usize,
    ) -> Self {
        Self {
            compression,
            level,
            batch_bytes: batch_bytes + BATCH_HEADER_BYTES,
            kept_max,
            small: Mutex::default(),
            large: Mutex::default(),
        }
    }

    pub(super) fn take(&self, large: bool) -> BatchBuilder {
        let (pool, chunk_bytes) = if large {
            (&self.large, self.batch_bytes)
        } else {
            (&self.small, SMALL_CHUNK_BYTES.min(self.batch_bytes))
        };
        // The builder that was returned last is most likely in the caches.
        pool.lock().pop().unwrap_or_else(|| {
            BatchBuilder::with_chunk_bytes(self.compression, self.level, chunk_bytes)
        })
    }

    /// Returns a builder after its batch was dropped.
    pub(super) fn give_back(&self, builder: BatchBuilder, batch_bytes: usize) {
        let large = batch_bytes > SMALL_BATCH_BYTES;
        let mut pool = if large { &self.large } else { &self.small }.lock();
        if pool.len() < self.kept_max {
            pool.push(builder);
        }
    }
}
