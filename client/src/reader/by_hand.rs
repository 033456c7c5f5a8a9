//! Batches and records that an application builds for its unit tests.

use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{NodeId, Offset, PartitionId, TopicId, TopicName};
use highwater_protocol::limits::BATCH_BYTES_MAX_LIMIT;
use highwater_protocol::record::{BatchRecords, Record, RecordLimits};

use super::batch::{Frame, ReadBatch, ReadRecord};
use super::source::Server;
use crate::error::ReadError;
use crate::moment::now;
use crate::producer::ProducerRecord;

impl ReadBatch {
    /// A batch as a reader would return it, for tests. Its records have the offsets from `offset` on, and the first one names
    /// the topic and the partition, by default 0. No consumer owns it.
    ///
    /// ```
    /// use highwater_client::{ProducerRecord, ReadBatch};
    ///
    /// let batch = ReadBatch::of(7, &["tea", "milk"].map(|value| ProducerRecord::new("orders", value)))?;
    /// assert_eq!(batch.to_records()?[1].text(), Some("milk"));
    /// assert_eq!(batch.next_offset().get(), 9);
    /// # Ok::<(), highwater_client::ReadError>(())
    /// ```
    ///
    /// # Errors
    /// [`ReadError::InvalidTopic`], or [`ReadError::InvalidBatch`] if there is no record or they do not fit into one batch.
    pub fn of(offset: u64, records: &[ProducerRecord]) -> Result<Self, ReadError> {
        let invalid = |reason: String| ReadError::InvalidBatch { reason };
        let first = records
            .first()
            .ok_or_else(|| invalid("it has no record".to_owned()))?;
        let topic = TopicName::new(&first.topic)?;
        let mut builder = BatchBuilder::new(Compression::None, None);
        for record in records {
            let timestamp = record.timestamp.unwrap_or_else(now);
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            let headers = record.header_pairs();
            if builder.len_with(timestamp, key, value, &headers) > BATCH_BYTES_MAX_LIMIT as usize {
                return Err(invalid(format!(
                    "it is larger than {BATCH_BYTES_MAX_LIMIT} bytes"
                )));
            }
            let _ = builder.push(timestamp, key, value, &headers);
        }
        let mut bytes = builder.build().to_vec();
        // A batch begins with its offset, which the checksum does not cover.
        bytes[..size_of::<u64>()].copy_from_slice(&offset.to_be_bytes());
        let bytes = bytes::Bytes::from(bytes);
        let opened = BatchRecords::open(bytes.clone(), RecordLimits::default());
        let opened = opened.map_err(|error| invalid(error.to_string()))?;
        let header = *opened.header();
        let frame = Frame {
            topic,
            key: (
                TopicId::from_bytes([0; 16]),
                first.partition.unwrap_or(PartitionId::new(0)),
            ),
            ownership_epoch: 0,
            era: 0,
            header,
            bytes,
            from: Offset::new(offset),
            until: None,
            high_watermark: header.next_offset(),
            server: Server {
                node: NodeId::new(1),
                is_follower: false,
            },
            is_hidden: false,
        };
        Ok(Self::new(frame, opened))
    }
}

impl ReadRecord {
    /// A record with its topic and partition.
    #[must_use]
    pub const fn new(topic: TopicName, partition: PartitionId, record: Record) -> Self {
        Self {
            topic,
            partition,
            record,
        }
    }

    /// A record as a reader would return it from this offset, for tests.
    ///
    /// ```
    /// use highwater_client::{ProducerRecord, ReadRecord};
    ///
    /// let record = ReadRecord::of(7, &ProducerRecord::new("orders", "tea").key("ada"))?;
    /// assert_eq!((record.offset.get(), record.text()), (7, Some("tea")));
    /// # Ok::<(), highwater_client::ReadError>(())
    /// ```
    ///
    /// # Errors
    /// Those of [`ReadBatch::of`].
    pub fn of(offset: u64, record: &ProducerRecord) -> Result<Self, ReadError> {
        let batch = ReadBatch::of(offset, std::slice::from_ref(record))?;
        let record = batch.to_records()?.remove(0);
        Ok(Self::new(batch.topic().clone(), batch.partition(), record))
    }
}
