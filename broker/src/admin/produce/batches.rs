//! Sorts the records of a request into batches for their partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::metadata::image::TopicImage;
use highwater_config::TimestampPolicy;
use highwater_protocol::batch_builder::{BatchBuilder, HeaderPair};
use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, Timestamp};
use highwater_protocol::partitioner::partition_for_key;
use highwater_protocol::record::records_ref;
use highwater_protocol::record_batch;
use highwater_replica::api_error::ApiError;
use highwater_schemas::rest::Failure;

use super::codes;
use super::delivery::{Failed, Outcome};
use crate::shared::Shared;

/// Memory for the place of a record, and for its entry in the response.
const RECORD_BYTES: usize = 192;
/// Memory for the result of a partition, whose message is also in the response.
const PARTITION_BYTES: usize = 256 + 2 * codes::MESSAGE_BYTES_MAX;

pub(super) struct NewRecord<'a> {
    pub(super) partition: Option<i64>,
    pub(super) timestamp: Timestamp,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: &'a [HeaderPair<'a>],
}

/// Where a record goes, and what has become of it.
pub(super) struct RecordSlot {
    pub(super) partition: PartitionId,
    pub(super) outcome: Outcome,
}

/// The records of a request, ready to be sent.
pub(super) struct Batches {
    pub(super) partitions: BTreeMap<PartitionId, Load>,
    /// In the order of the request.
    pub(super) places: Vec<RecordSlot>,
}

impl Batches {
    /// Bytes that the request holds until it is answered. Forwarding makes a copy of the batches, and so does an error.
    pub(super) fn memory(&self) -> usize {
        let partitions = self.partitions.values();
        let of_partitions = partitions.map(|load| 2 * load.records.len() + PARTITION_BYTES);
        of_partitions.sum::<usize>() + self.places.len() * RECORD_BYTES
    }
}

/// The batches for one partition.
pub(super) struct Load {
    pub(super) records: Bytes,
    /// The positions of the records in the request.
    pub(super) positions: Vec<usize>,
}

impl Load {
    /// Takes out the records with these ascending indexes, and returns their positions.
    pub(super) fn remove(&mut self, indexes: &[u32]) -> Vec<usize> {
        let (mut kept, mut removed) = (Vec::with_capacity(self.records.len()), Vec::new());
        let mut builder = BatchBuilder::new(Compression::None, None);
        let mut positions = std::mem::take(&mut self.positions).into_iter().zip(0_u32..);
        for (_, batch) in record_batch::Batches::new(&self.records).map_while(Result::ok) {
            let records = records_ref(batch).into_iter().flatten();
            for (record, (position, index)) in records.map_while(Result::ok).zip(&mut positions) {
                if indexes.binary_search(&index).is_ok() {
                    removed.push(position);
                } else {
                    let headers: Vec<HeaderPair<'_>> = record.headers.iter().collect();
                    builder.push(record.timestamp, record.key, record.value, &headers);
                    self.positions.push(position);
                }
            }
            kept.extend_from_slice(&builder.build());
        }
        self.records = kept.into();
        removed
    }
}

/// The records for one partition so far.
struct Filling {
    full_batches: Vec<u8>,
    builder: BatchBuilder,
    positions: Vec<usize>,
}

impl Filling {
    fn finish(mut self) -> Load {
        let mut records = self.builder.build();
        if !self.full_batches.is_empty() {
            self.full_batches.extend_from_slice(&records);
            records = self.full_batches.into();
        }
        let positions = self.positions;
        Load { records, positions }
    }
}

pub(super) struct Batcher {
    /// The timestamp of records that bring none.
    pub(super) now: Timestamp,
    /// Whether the leader leaves the timestamps as they are.
    pub(super) keeps_timestamps: bool,
    partition_count: u32,
    /// All records without a key go to one partition, so that they keep their order and share a batch.
    for_keyless: PartitionId,
    batch_bytes_max: usize,
    body_bytes: usize,
    partitions: BTreeMap<PartitionId, Filling>,
    places: Vec<RecordSlot>,
    /// The outcome of a record until its leader has written or refused it.
    unwritten: Failed,
    /// The first error with each code. Later ones share its message.
    errors: Vec<Arc<ApiError>>,
}

impl Batcher {
    /// `turn` differs from request to request.
    pub(super) fn new(shared: &Shared, topic: &TopicImage, turn: u32, body_bytes: usize) -> Self {
        let config = shared.replicas.topic_settings().in_force(&topic.configs);
        let of_frame = shared.config.network.batch_bytes_max();
        // Cannot truncate: at most PARTITIONS_PER_TOPIC_MAX.
        let partition_count = topic.partitions.len() as u32;
        // Hashed, because requests that alternate between topics would otherwise skip partitions.
        let drawn = partition_for_key(&turn.to_le_bytes(), partition_count);
        let with_leader = (drawn.get()..partition_count)
            .chain(0..drawn.get())
            .map(PartitionId::new)
            .find(|id| topic.partition(*id).is_some_and(|one| one.leader.is_some()));
        let late = "not written, because the time ran out while refused records were taken out";
        Self {
            now: shared.clock.stamp(),
            keeps_timestamps: config.timestamp == TimestampPolicy::Create,
            partition_count,
            for_keyless: with_leader.unwrap_or(drawn),
            batch_bytes_max: config.max_message_bytes.min(of_frame) as usize,
            body_bytes,
            partitions: BTreeMap::new(),
            places: Vec::new(),
            unwritten: Failed {
                error: Arc::new(ApiError::new(ErrorCode::Busy, late)),
                is_at_fault: false,
            },
            errors: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, record: &NewRecord<'_>) -> Result<(), Failure> {
        let NewRecord {
            timestamp,
            key,
            value,
            headers,
            ..
        } = *record;
        let even_share = self.body_bytes / self.partition_count as usize;
        let (partition, expected_bytes) = match (record.partition, key) {
            (Some(number), _) => (self.existing(number)?, even_share),
            (None, Some(key)) => (partition_for_key(key, self.partition_count), even_share),
            (None, None) => (self.for_keyless, self.body_bytes),
        };
        let limit = self.batch_bytes_max;
        let filling = self.partitions.entry(partition).or_insert_with(|| Filling {
            full_batches: Vec::new(),
            builder: BatchBuilder::with_chunk_bytes(
                Compression::None,
                None,
                expected_bytes.min(limit),
            ),
            positions: Vec::new(),
        });
        let builder = &mut filling.builder;
        if builder.len_with(timestamp, key, value, headers) > limit {
            filling.full_batches.extend_from_slice(&builder.build());
            let alone = builder.len_with(timestamp, key, value, headers);
            if alone > limit {
                let message = format!(
                    "record {} takes {alone} bytes, but the topic allows {limit} (max.message.bytes)",
                    self.places.len()
                );
                return Err(Failure::new(codes::TOO_LARGE, message));
            }
        }
        builder.push(timestamp, key, value, headers);
        filling.positions.push(self.places.len());
        let outcome = Err(self.unwritten.clone());
        self.places.push(RecordSlot { partition, outcome });
        Ok(())
    }

    /// Passes over a record that an earlier request has stored.
    pub(super) fn skip_stored(&mut self, partition: PartitionId, offset: Offset) {
        let outcome = Ok(offset);
        self.places.push(RecordSlot { partition, outcome });
    }

    /// Leaves out the record for which [`Self::push`] has just failed.
    pub(super) fn leave_out(&mut self, failure: &Failure) {
        let new = codes::as_error(failure);
        let known = self.errors.iter().position(|one| one.code == new.code);
        let at = known.unwrap_or(self.errors.len());
        if known.is_none() {
            self.errors.push(Arc::new(new));
        }
        self.places.push(RecordSlot {
            partition: self.for_keyless,
            outcome: Err(Failed {
                error: Arc::clone(&self.errors[at]),
                is_at_fault: true,
            }),
        });
    }

    fn existing(&self, number: i64) -> Result<PartitionId, Failure> {
        match u32::try_from(number) {
            Ok(number) if number < self.partition_count => Ok(PartitionId::new(number)),
            _ => {
                let message = format!(
                    "record {} is for partition {number}, but the topic has the partitions 0 to {}",
                    self.places.len(),
                    self.partition_count - 1
                );
                Err(Failure::new(codes::PARTITION_NOT_FOUND, message))
            }
        }
    }

    pub(super) fn finish(self) -> Batches {
        let partitions = self.partitions.into_iter();
        Batches {
            partitions: partitions
                .filter(|(_, filling)| !filling.positions.is_empty())
                .map(|(id, filling)| (id, filling.finish()))
                .collect(),
            places: self.places,
        }
    }
}
