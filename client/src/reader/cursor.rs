//! Hands out the records of a batch one by one.

use std::sync::Arc;

use highwater_protocol::ids::Offset;
use highwater_protocol::record::RecordIter;

use super::batch::{ReadBatch, ReadRecord};
use super::state::Key;
use crate::error::ReadError;

/// A batch of which some records may have been handed out.
#[derive(Debug)]
pub(crate) struct Cursor {
    batch: ReadBatch,
    records: RecordIter,
    /// The offset at which it continues.
    position: Offset,
}

impl Cursor {
    pub(crate) fn new(batch: ReadBatch) -> Self {
        Self {
            records: batch.all_records(),
            position: batch.from(),
            batch,
        }
    }

    pub(crate) const fn batch(&self) -> &ReadBatch {
        &self.batch
    }

    pub(crate) const fn key(&self) -> Key {
        self.batch.key()
    }

    pub(crate) const fn position(&self) -> Offset {
        self.position
    }

    /// Whether it has not reached the end of the batch.
    pub(crate) fn has_more(&self) -> bool {
        self.position < self.batch.next_offset()
    }

    /// The next record. After an error, the partition has to start over at the position.
    pub(crate) fn next(&mut self) -> Result<Option<ReadRecord>, ReadError> {
        let batch = &self.batch;
        for record in self.records.by_ref() {
            let record = record.map_err(|source| ReadError::UnreadableBatch {
                topic: batch.topic().clone(),
                partition: batch.partition(),
                offset: batch.base_offset(),
                source: Arc::new(source),
            })?;
            if record.offset < self.position {
                continue;
            }
            if batch.until().is_some_and(|until| record.offset >= until) {
                break;
            }
            self.position = record.offset.next();
            return Ok(Some(ReadRecord {
                topic: batch.topic().clone(),
                partition: batch.partition(),
                record,
            }));
        }
        Ok(None)
    }

    /// The records that were not handed out, if there are any.
    pub(crate) fn into_rest(self) -> Option<ReadBatch> {
        let rest = self.batch.starting_at(self.position);
        let has_records = rest.records().next().is_some();
        has_records.then_some(rest)
    }
}
