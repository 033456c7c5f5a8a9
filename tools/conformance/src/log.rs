//! The log of one partition in memory, with the broker's own rules for batches and producers.

use bytes::{Bytes, BytesMut};
use highwater_protocol::control_batch::{Control, Marker};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::limits::BATCH_BYTES_MAX_DEFAULT;
use highwater_protocol::messages::{AbortedBatches, Isolation};
use highwater_protocol::record::{BatchRecords, RecordLimits};
use highwater_protocol::record_batch::{
    BatchHeader, Batches, ProducerStamp, stamp, verify_producer_batch,
};
use highwater_protocol::transaction_record::TransactionResult;
use highwater_storage::SequenceError;
use highwater_storage::producer::state::{BatchesCheck, EndedTransaction, Producers};

/// The time of what the brokers write.
pub(super) const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// Reason why a request, or a part of it, is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// For programs.
    pub code: ErrorCode,
    /// For people.
    pub message: String,
}

impl Refused {
    /// A reason with this code.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message }
    }
}

/// The batches of a partition.
#[derive(Debug, Default)]
pub struct Log {
    /// Whole batches with the offsets after them.
    pub batches: Vec<(Offset, Bytes)>,
    /// The first offset that may be read.
    pub start: Offset,
    end: Offset,
    /// Holds the high watermark back.
    pub visible: Option<Offset>,
    /// What the log knows of its producers.
    pub producers: Producers,
    /// The transactions that were aborted.
    aborted: Vec<EndedTransaction>,
}

impl Log {
    /// The end for readers: the high watermark.
    pub fn end(&self) -> Offset {
        self.visible.unwrap_or(self.end).min(self.end)
    }

    /// The end for readers of committed records.
    pub fn stable(&self) -> Offset {
        let first = self.producers.open_transactions().next();
        first.map_or(self.end(), |(first, _)| first.min(self.end()))
    }

    /// Appends a batch without the rules for producers. Its offset must be the end of the log.
    pub(super) fn put(&mut self, batch: Bytes) {
        if let Some(Ok((header, _))) = Batches::new(&batch).next() {
            self.push(&header, batch);
        }
    }

    /// Writes the end of a transaction.
    pub fn put_marker(&mut self, marker: &Marker, epoch: LeaderEpoch) {
        let mut batch = marker.to_batch(NOW);
        stamp(&mut batch, self.end, epoch);
        self.put(batch.into());
    }

    fn push(&mut self, header: &BatchHeader, batch: Bytes) {
        if let Some(marker) = marker_in(header, &batch) {
            let at = header.base_offset;
            let ended = self.producers.end_transaction(&marker, at, None);
            let is_aborted = |ended: &EndedTransaction| ended.result == TransactionResult::Abort;
            self.aborted.extend(ended.filter(is_aborted));
        } else {
            self.producers.record(header, None);
        }
        self.end = header.next_offset();
        self.batches.push((self.end, batch));
    }

    /// The producer whose transaction would begin here with these batches.
    pub fn begins(&self, records: &Bytes) -> Option<ProducerStamp> {
        match self.check(records, LeaderEpoch::ZERO) {
            Ok((BatchesCheck::Begins(producer), _)) => Some(producer),
            _ => None,
        }
    }

    /// Appends the batches of one produce request, or finds them in the log. Returns their first
    /// offset if it is still known.
    pub fn append(
        &mut self,
        records: &Bytes,
        epoch: LeaderEpoch,
    ) -> Result<Option<Offset>, Refused> {
        let (check, stamped) = self.check(records, epoch)?;
        if let BatchesCheck::Duplicate { first_offset, .. } = check {
            return Ok(first_offset);
        }
        let first = self.end;
        for (header, bytes) in stamped {
            self.push(&header, bytes);
        }
        Ok(Some(first))
    }

    /// Verifies the batches of a produce request. Also returns them as they would be appended.
    fn check(&self, records: &Bytes, epoch: LeaderEpoch) -> Result<Checked, Refused> {
        let mut next = self.end;
        let mut stamped = Vec::new();
        for batch in Batches::new(records) {
            let (_, bytes) = batch.map_err(|e| Refused::new(e.code(), e.to_string()))?;
            let mut header = verify_producer_batch(bytes, BATCH_BYTES_MAX_DEFAULT)
                .map_err(|error| Refused::new(error.code(), error.to_string()))?;
            let mut bytes = BytesMut::from(bytes);
            stamp(&mut bytes, next, epoch);
            header.base_offset = next;
            next = header.next_offset();
            stamped.push((header, bytes.freeze()));
        }
        if stamped.is_empty() {
            return Err(Refused::new(ErrorCode::InvalidBatch, "no records"));
        }
        let headers = stamped.iter().map(|(header, _)| header);
        let check = self.producers.check_all(headers).map_err(|error| {
            let code = match error {
                SequenceError::InvalidEpoch { .. } => ErrorCode::InvalidProducerEpoch,
                SequenceError::InTransaction { .. } => ErrorCode::InvalidTransactionState,
                _ => ErrorCode::OutOfOrderSequence,
            };
            Refused::new(code, error.to_string())
        })?;
        Ok((check, stamped))
    }

    /// Whole batches, starting with the one that contains the offset; at least one, if there is
    /// one. Also the aborted transactions among them, for readers of committed records.
    pub(super) fn read(
        &self,
        from: Offset,
        isolation: Isolation,
        bytes_max: usize,
    ) -> (Bytes, Vec<AbortedBatches>) {
        let end = match isolation {
            Isolation::ReadUncommitted => self.end(),
            Isolation::ReadCommitted => self.stable(),
        };
        let mut records = BytesMut::new();
        let mut read_to = from;
        for (next, batch) in self.batches.iter().filter(|(next, _)| *next > from) {
            let is_full = !records.is_empty() && records.len() + batch.len() > bytes_max;
            if *next > end || is_full {
                break;
            }
            records.extend_from_slice(batch);
            read_to = *next;
        }
        let among = |ended: &&EndedTransaction| {
            isolation == Isolation::ReadCommitted && ended.first < read_to && ended.marker >= from
        };
        let aborted = self.aborted.iter().filter(among);
        let aborted = aborted.map(|ended| AbortedBatches {
            producer_id: ended.producer,
            first_offset: ended.first,
        });
        (records.freeze(), aborted.collect())
    }

    /// The values of all committed records as text, in order.
    pub(super) fn values(&self) -> Vec<String> {
        let batches = self.batches.iter().map(|(_, batch)| batch);
        let committed = batches.filter(|batch| self.is_committed(batch));
        committed.flat_map(values_of).collect()
    }

    /// Whether a batch has records for readers of committed records.
    fn is_committed(&self, batch: &Bytes) -> bool {
        let Ok(header) = BatchHeader::parse(batch) else {
            return false;
        };
        let Some(producer) = header.producer.filter(|_| header.is_transactional) else {
            return !header.is_control;
        };
        let at = header.base_offset;
        let is_aborted = self.aborted.iter().any(|ended| {
            ended.producer == producer.id && (ended.first..ended.marker).contains(&at)
        });
        let mut open = self.producers.open_transactions();
        let is_open = open.any(|(first, id)| id == producer.id && first <= at);
        !header.is_control && !is_aborted && !is_open
    }
}

/// The result of checking batches, and the batches with their offsets.
type Checked = (BatchesCheck, Vec<(BatchHeader, Bytes)>);

fn marker_in(header: &BatchHeader, batch: &[u8]) -> Option<Marker> {
    match header.is_control.then(|| Control::parse(batch)) {
        Some(Ok(Control::Marker(marker))) => Some(marker),
        _ => None,
    }
}

/// The values of a batch as text, without invalid records.
pub(super) fn values_of(batch: &Bytes) -> Vec<String> {
    let Ok(records) = BatchRecords::open(batch.clone(), RecordLimits::default()) else {
        return Vec::new();
    };
    let values = records.iter().flatten().map(|record| {
        let value = record.value.unwrap_or_default();
        String::from_utf8_lossy(value).into_owned()
    });
    values.collect()
}

#[cfg(test)]
mod tests {
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compression::Compression;

    use super::*;

    #[test]
    fn the_mock_log_has_the_same_batch_size_limit_as_a_real_broker() {
        let append = |bytes: usize| {
            let mut batch = BatchBuilder::new(Compression::None, None);
            batch.push(NOW, None, Some(&vec![b'x'; bytes]), &[]);
            Log::default().append(&batch.build(), LeaderEpoch::ZERO)
        };
        assert!(append(3 << 19).is_ok());
        let refused = append(2 << 20).unwrap_err();
        assert_eq!(refused.code, ErrorCode::BatchTooLarge);
    }
}
