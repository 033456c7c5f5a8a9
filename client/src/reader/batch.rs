//! The batches and records that a reader returns.

use std::fmt::Debug;
use std::ops::Deref;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::ids::{NodeId, Offset, PartitionId, Timestamp, TopicName};
use highwater_protocol::record::{BatchRecords, Record, RecordIter, RecordRef, RecordRefs};
use highwater_protocol::record_batch::BatchHeader;

use super::source::Server;
use super::state::Key;
use crate::error::ReadError;

/// Lives as long as a batch or one of its clones, so that a consumer knows when the application is done with it.
pub(crate) type Hold = dyn Debug + Send + Sync + RefUnwindSafe;

/// A batch as received.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) topic: TopicName,
    pub(super) key: Key,
    pub(super) ownership_epoch: u64,
    pub(super) era: u64,
    pub(super) header: BatchHeader,
    pub(super) bytes: Bytes,
    /// Records before this offset were not requested.
    pub(super) from: Offset,
    /// Records from this offset on were not requested.
    pub(super) until: Option<Offset>,
    pub(super) high_watermark: Offset,
    pub(super) server: Server,
    /// Whether its offsets count, but its records are not for the application.
    pub(super) is_hidden: bool,
}

/// A record batch of one partition. Its records are slices of the receive buffer.
#[derive(Debug, Clone)]
pub struct ReadBatch {
    topic: TopicName,
    key: Key,
    ownership_epoch: u64,
    era: u64,
    records: BatchRecords,
    raw: Bytes,
    from: Offset,
    until: Option<Offset>,
    high_watermark: Offset,
    server: Server,
    _hold: Option<Arc<Hold>>,
}

impl ReadBatch {
    pub(super) fn new(frame: Frame, records: BatchRecords) -> Self {
        Self {
            topic: frame.topic,
            key: frame.key,
            ownership_epoch: frame.ownership_epoch,
            era: frame.era,
            records,
            raw: frame.bytes,
            from: frame.from,
            until: frame.until,
            high_watermark: frame.high_watermark,
            server: frame.server,
            _hold: None,
        }
    }

    /// The topic.
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// The partition.
    #[must_use]
    pub fn partition(&self) -> PartitionId {
        self.key.1
    }

    /// The batch's header.
    #[must_use]
    pub fn header(&self) -> &BatchHeader {
        self.records.header()
    }

    /// Offset of the batch's first record, which can be before the requested one.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        self.header().base_offset
    }

    /// The offset after the batch, or the end that was set for the reader.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        let next = self.header().next_offset();
        self.until.map_or(next, |until| next.min(until))
    }

    /// The largest timestamp of the records.
    #[must_use]
    pub fn max_timestamp(&self) -> Timestamp {
        self.header().max_timestamp
    }

    /// The high watermark when the batch was fetched.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The broker that sent the batch.
    #[must_use]
    pub fn broker(&self) -> NodeId {
        self.server.node
    }

    /// Whether a follower in the reader's [rack](crate::ReaderBuilder::rack) sent the batch, and not the leader.
    #[must_use]
    pub fn is_from_follower(&self) -> bool {
        self.server.is_follower
    }

    /// The batch as stored, including its header.
    #[must_use]
    pub fn raw(&self) -> &Bytes {
        &self.raw
    }

    /// Size of all records of the batch after decompression: the memory that the batch keeps.
    #[must_use]
    pub fn unpacked_bytes(&self) -> usize {
        self.records.data().len()
    }

    /// The requested records, borrowed. This is the fastest way: a few ns each.
    #[must_use]
    pub fn records(&self) -> Records<'_> {
        Records {
            batch: self,
            rest: self.records.iter(),
            done: false,
        }
    }

    /// The requested records, as slices that outlive the batch and keep its memory.
    ///
    /// # Errors
    /// [`ReadError::UnreadableBatch`] if one of them is damaged.
    pub fn to_records(&self) -> Result<Vec<Record>, ReadError> {
        let data = self.records.data();
        self.records().map(|r| Ok(r?.to_owned_in(data))).collect()
    }

    /// The records before an offset. A consumer commits that part if it stops inside of the batch.
    #[must_use]
    pub fn up_to(&self, end: Offset) -> Self {
        let end = self.until.map_or(end, |until| until.min(end));
        Self {
            until: Some(end.max(self.from)),
            ..self.clone()
        }
    }

    pub(crate) const fn key(&self) -> Key {
        self.key
    }

    /// The ownership of the partition by a consumer in which the batch was fetched.
    pub(crate) const fn ownership_epoch(&self) -> u64 {
        self.ownership_epoch
    }

    /// Grows whenever the partition starts over, for example at a seek. Within an era, offsets only grow.
    pub(crate) const fn era(&self) -> u64 {
        self.era
    }

    pub(crate) fn holding(self, hold: Arc<Hold>) -> Self {
        let _hold = Some(hold);
        Self { _hold, ..self }
    }

    pub(super) fn starting_at(self, from: Offset) -> Self {
        Self { from, ..self }
    }

    pub(crate) fn from(&self) -> Offset {
        self.from
    }

    pub(super) fn until(&self) -> Option<Offset> {
        self.until
    }

    /// All records, also those that were not requested.
    pub(super) fn all_records(&self) -> RecordIter {
        self.records.clone().into_iter()
    }
}

impl<'a> IntoIterator for &'a ReadBatch {
    type Item = Result<RecordRef<'a>, ReadError>;
    type IntoIter = Records<'a>;
    fn into_iter(self) -> Records<'a> {
        self.records()
    }
}

/// Iterates over the requested records of a [`ReadBatch`].
#[derive(Debug, Clone)]
pub struct Records<'a> {
    batch: &'a ReadBatch,
    rest: RecordRefs<'a>,
    done: bool,
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<RecordRef<'a>, ReadError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        for record in self.rest.by_ref() {
            match record {
                Ok(record) if record.offset < self.batch.from => {}
                Ok(record) if self.batch.until.is_some_and(|until| record.offset >= until) => break,
                Ok(record) => return Some(Ok(record)),
                Err(source) => {
                    self.done = true;
                    return Some(Err(ReadError::UnreadableBatch {
                        topic: self.batch.topic.clone(),
                        partition: self.batch.partition(),
                        offset: self.batch.base_offset(),
                        source: Arc::new(source),
                    }));
                }
            }
        }
        self.done = true;
        None
    }
}

impl std::iter::FusedIterator for Records<'_> {}

/// A record with its topic and partition. It dereferences to the [`Record`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadRecord {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: PartitionId,
    /// The record: its bytes are slices of the receive buffer.
    pub record: Record,
}

impl Deref for ReadRecord {
    type Target = Record;
    fn deref(&self) -> &Record {
        &self.record
    }
}
