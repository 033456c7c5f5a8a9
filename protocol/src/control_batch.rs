//! Control batches: what brokers write into the log of a partition about the log itself. Consumers get their offsets,
//! but not their records.
//!
//! A marker ends a transaction in a partition. It is a batch with one record, byte for byte that of Kafka: key `i16`
//! version 0, `i16` 0 for abort or 1 for commit; value `i16` version 0, `i32` coordinator epoch.

use thiserror::Error;

use crate::batch_builder::BatchBuilder;
use crate::compression::Compression;
use crate::ids::{LeaderEpoch, ProducerEpoch, ProducerId, Timestamp};
use crate::record::{RecordError, RecordLimits, UnpackedBatch};
use crate::record_batch::{ProducerStamp, set_control};
use crate::transaction_record::TransactionResult;

/// Bytes of a marker's batch.
pub const MARKER_BYTES: usize = 78;

const VERSION: i16 = 0;
const ABORT: i16 = 0;
const COMMIT: i16 = 1;

/// The end of a transaction in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// The producer whose transaction ends.
    pub producer: ProducerId,
    /// The epoch in which it ends.
    pub epoch: ProducerEpoch,
    /// Committed or aborted.
    pub result: TransactionResult,
    /// The epoch of the transaction coordinator. A marker of an earlier coordinator is outdated.
    pub coordinator_epoch: LeaderEpoch,
}

/// What a control batch says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    /// A transaction has ended.
    Marker(Marker),
    /// A kind that this build does not know. Kafka's own quorum has some, which no partition contains.
    Other {
        /// Its number.
        kind: i16,
    },
}

/// Why a control batch cannot be read.
#[derive(Debug, Error)]
pub enum ControlError {
    /// Its record cannot be read.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// Its record is none of a control batch.
    #[error("the control batch is malformed: its {field} is invalid")]
    Malformed {
        /// The part.
        field: &'static str,
    },
}

impl Marker {
    /// The batch, with base offset 0 and no leader epoch.
    ///
    /// # Panics
    /// When the coordinator epoch exceeds 2^31 - 1; no leader epoch does.
    #[must_use]
    pub fn to_batch(&self, timestamp: Timestamp) -> Vec<u8> {
        let kind = match self.result {
            TransactionResult::Abort => ABORT,
            TransactionResult::Commit => COMMIT,
        };
        let epoch = i32::try_from(self.coordinator_epoch.get()).expect("epochs have 31 bits");
        let key = [VERSION.to_be_bytes(), kind.to_be_bytes()].concat();
        let value = [&VERSION.to_be_bytes()[..], &epoch.to_be_bytes()].concat();
        let mut builder = BatchBuilder::new(Compression::None, None);
        builder.set_producer(Some(ProducerStamp {
            id: self.producer,
            epoch: self.epoch,
            base_sequence: None,
        }));
        builder.push(timestamp, Some(&key), Some(&value), &[]);
        let mut batch = builder.build().to_vec();
        set_control(&mut batch);
        debug_assert_eq!(batch.len(), MARKER_BYTES);
        batch
    }
}

impl Control {
    /// Reads a control batch whose checksum was verified.
    ///
    /// # Errors
    /// [`ControlError`]
    pub fn parse(batch: &[u8]) -> Result<Self, ControlError> {
        let malformed = |field| ControlError::Malformed { field };
        let opened = UnpackedBatch::open(batch, RecordLimits::default())?;
        let header = opened.header();
        let mut records = opened.iter();
        let record = records.next().ok_or(malformed("record"))??;
        if !header.is_control || records.next().is_some() {
            return Err(malformed("number of records"));
        }
        let key = record.key.ok_or(malformed("key"))?;
        // Later versions may add fields behind these.
        let kind = key.get(2..4).ok_or(malformed("key"))?;
        let result = match i16::from_be_bytes([kind[0], kind[1]]) {
            ABORT => TransactionResult::Abort,
            COMMIT => TransactionResult::Commit,
            kind => return Ok(Self::Other { kind }),
        };
        let producer = header.producer.ok_or(malformed("producer"))?;
        let value = record.value.and_then(|value| value.get(2..6));
        let value = value.ok_or(malformed("value"))?;
        let epoch = i32::from_be_bytes([value[0], value[1], value[2], value[3]]);
        let epoch = u32::try_from(epoch).map_err(|_| malformed("coordinator epoch"))?;
        Ok(Self::Marker(Marker {
            producer: producer.id,
            epoch: producer.epoch,
            result,
            coordinator_epoch: LeaderEpoch::new(epoch),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_batch::{verify_batch, verify_producer_batch};

    #[test]
    fn a_transaction_marker_round_trips_but_is_refused_from_a_producer() {
        for result in [TransactionResult::Abort, TransactionResult::Commit] {
            let marker = Marker {
                producer: ProducerId::new(4000),
                epoch: ProducerEpoch::new(3),
                result,
                coordinator_epoch: LeaderEpoch::new(17),
            };
            let batch = marker.to_batch(Timestamp::from_millis(1_700_000_000_000));
            assert_eq!(batch.len(), MARKER_BYTES);
            let header = verify_batch(&batch).unwrap();
            assert!(header.is_control && header.is_transactional);
            assert_eq!(header.producer.unwrap().base_sequence, None);
            assert_eq!(Control::parse(&batch).unwrap(), Control::Marker(marker));
            assert!(verify_producer_batch(&batch, u32::MAX).is_err());
        }
    }

    #[test]
    fn an_unknown_control_record_type_parses_but_a_malformed_marker_fails() {
        let control = |key: &[u8], value: Option<&[u8]>, stamped: bool| {
            let mut builder = BatchBuilder::new(Compression::None, None);
            builder.set_producer(stamped.then_some(ProducerStamp {
                id: ProducerId::new(1),
                epoch: ProducerEpoch::ZERO,
                base_sequence: None,
            }));
            builder.push(Timestamp::from_millis(0), Some(key), value, &[]);
            let mut batch = builder.build().to_vec();
            set_control(&mut batch);
            Control::parse(&batch)
        };
        let epoch: &[u8] = &[0, 0, 0, 0, 0, 1];
        let other = control(&[0, 0, 0, 2], None, false);
        assert_eq!(other.unwrap(), Control::Other { kind: 2 });
        assert!(control(&[0, 0, 0, 1], Some(epoch), true).is_ok());
        assert!(control(&[0, 0, 0, 1], Some(epoch), false).is_err());
        assert!(control(&[0, 0, 0, 1], Some(&epoch[1..]), true).is_err());
        assert!(control(&[0, 0, 0, 1], Some(&[0, 0, 255, 0, 0, 0]), true).is_err());
        assert!(control(&[0, 0, 0], Some(epoch), true).is_err());
    }
}
