//! What was written to a topic and read from it, and the checks that the two agree.
//!
//! The topic is new and has one producer. So the sequence number of each record equals its offset, and a batch that was
//! lost, repeated or moved breaks that equality.

use std::collections::VecDeque;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use highwater_kafka::messages::produce::PartitionProduceResponse;
use highwater_protocol::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_protocol::record_batch::{BatchError, ProducerStamp, verify_batch};
use parking_lot::Mutex;

use super::connection::check;
use super::workloads::Shape;
use crate::payload::Payload;

#[derive(Debug)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) shape: Shape,
    pub(super) payload: Payload,
    /// Whether the brokers may delete acknowledged records.
    pub(super) has_retention: bool,
    producer: (ProducerId, ProducerEpoch),
    partitions: Mutex<Vec<Partition>>,
}

/// Offsets in a partition.
#[derive(Debug, Default, Clone)]
pub(super) struct Partition {
    /// The log start, as the leader last reported it.
    pub(super) start: u64,
    /// The reader's position.
    pub(super) read: u64,
    /// The number of records that retention deleted before they were read.
    pub(super) missed: u64,
    pub(super) acknowledged: u64,
    /// The offset of the next new batch.
    pub(super) next: u64,
    /// The batches from `acknowledged` to `next`, each with the time at which it was due.
    pub(super) pending: VecDeque<(Bytes, Instant)>,
}

impl Topic {
    pub(super) fn new(
        name: &str,
        shape: Shape,
        has_retention: bool,
        producer: (ProducerId, ProducerEpoch),
    ) -> Topic {
        Topic {
            name: name.to_owned(),
            shape,
            payload: Payload::new(shape.value_bytes as usize),
            has_retention,
            producer,
            partitions: Mutex::new(vec![Partition::default(); shape.partitions]),
        }
    }

    /// Reads or changes a partition under a lock that all partitions share.
    pub(super) fn with<T>(&self, index: usize, work: impl FnOnce(&mut Partition) -> T) -> T {
        work(&mut self.partitions.lock()[index])
    }

    pub(super) fn sum(&self, figure: impl Fn(&Partition) -> u64) -> u64 {
        self.partitions.lock().iter().map(figure).sum()
    }

    /// The number of records that the brokers hold, with those on their way.
    pub(super) fn held(&self) -> u64 {
        self.sum(|partition| partition.next.saturating_sub(partition.start))
    }

    /// Checks the number of a partition in a response.
    pub(super) fn index(&self, number: i32) -> Result<usize> {
        let index = usize::try_from(number).ok();
        let index = index.filter(|index| *index < self.shape.partitions);
        index.with_context(|| format!("the response names the unknown partition {number}"))
    }

    /// The producer's fields in the batch at this offset.
    pub(super) fn stamp(&self, offset: u64) -> ProducerStamp {
        ProducerStamp {
            id: self.producer.0,
            epoch: self.producer.1,
            base_sequence: Some(Sequence::new((offset % (1 << 31)) as u32)),
        }
    }

    /// Applies the response to the oldest pending batch of a partition. Returns when that batch was due.
    pub(super) fn acknowledge(&self, response: &PartitionProduceResponse) -> Result<Instant> {
        check(response.error_code, response.error_message.as_deref())?;
        self.with(self.index(response.index)?, |partition| {
            let (expected, offset) = (partition.acknowledged, response.base_offset);
            ensure!(
                offset == expected as i64,
                "the batch for offset {expected} was acknowledged at offset {offset}"
            );
            let oldest = partition.pending.pop_front();
            let (_, due) = oldest.context("a batch was acknowledged that was not sent")?;
            partition.acknowledged += self.shape.batch_records;
            partition.start = u64::try_from(response.log_start_offset).unwrap_or(partition.start);
            Ok(due)
        })
    }

    /// Checks the batches that were fetched from `position`. Returns the offset after them.
    pub(super) fn verify(&self, mut records: &[u8], mut position: u64) -> Result<u64> {
        loop {
            let header = match verify_batch(records) {
                // A response may end with a part of a batch.
                Err(BatchError::TooShort { .. }) => return Ok(position),
                other => other.with_context(|| format!("offset {position} is damaged"))?,
            };
            let (base, next) = (header.base_offset.get(), header.next_offset().get());
            ensure!(
                (base..next).contains(&position),
                "offset {position} is missing: the next batch begins at {base}"
            );
            ensure!(
                header.producer == Some(self.stamp(base))
                    && u64::from(header.record_count) == self.shape.batch_records,
                "offset {base} has another batch than the one that was sent"
            );
            position = next;
            records = &records[header.batch_bytes as usize..];
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compression::Compression;
    use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
    use highwater_protocol::record_batch::stamp;

    use super::*;
    use crate::suite::workloads::LARGE;

    fn topic() -> Topic {
        let shape = Shape {
            batch_records: 1,
            ..LARGE
        };
        Topic::new("t", shape, false, (ProducerId::new(7), ProducerEpoch::ZERO))
    }

    /// The batch that was sent for one offset, as it is stored at another.
    fn stored(topic: &Topic, sent_for: u64, stored_at: u64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None, None);
        builder.set_producer(Some(topic.stamp(sent_for)));
        builder.push(Timestamp::from_millis(1), None, Some(&[7; 90]), &[]);
        let mut batch = builder.build().to_vec();
        stamp(&mut batch, Offset::new(stored_at), LeaderEpoch::ZERO);
        batch
    }

    #[test]
    fn verify_detects_missing_duplicated_and_corrupt_batches() {
        let topic = topic();
        let (first, second) = (stored(&topic, 0, 0), stored(&topic, 1, 1));
        let after_first = |batch: &[u8]| {
            let verified = topic.verify(&[first.as_slice(), batch].concat(), 0);
            verified.map_or_else(|error| error.to_string(), |end| format!("ends at {end}"))
        };
        assert_eq!(after_first(&second), "ends at 2");
        assert_eq!(after_first(&second[..100]), "ends at 1");
        assert!(after_first(&stored(&topic, 2, 2)).contains("offset 1 is missing"));
        assert!(after_first(&stored(&topic, 0, 1)).contains("offset 1 has another batch"));
        let mut damaged = second;
        damaged[100] ^= 1;
        assert_eq!(after_first(&damaged), "offset 1 is damaged");
    }

    #[test]
    fn a_produce_response_with_an_unexpected_base_offset_is_an_error() {
        let (topic, due) = (topic(), Instant::now());
        topic.with(0, |partition| {
            partition.pending.push_back((Bytes::new(), due));
        });
        let at = |base_offset| PartitionProduceResponse {
            base_offset,
            ..PartitionProduceResponse::default()
        };
        assert!(topic.acknowledge(&at(1)).is_err());
        assert_eq!(topic.acknowledge(&at(0)).unwrap(), due);
        assert_eq!(topic.sum(|partition| partition.acknowledged), 1);
        assert!(topic.acknowledge(&at(1)).is_err(), "nothing is pending");
    }
}
