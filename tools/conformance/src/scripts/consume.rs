//! Scripts for readers.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use highwater_protocol::record_batch::{
    BATCH_HEADER_BYTES, LOG_OVERHEAD, ProducerStamp, batch_crc, set_transactional, stamp,
};
use highwater_protocol::transaction_record::TransactionResult;

use crate::evaluation::Findings;
use crate::log::NOW;
use crate::script::Script;
use crate::stage::Stage;
use crate::transactions::marker;

/// The last value that the client reads.
pub(crate) const END: &str = "end";
/// Report of a client whose read failed.
pub(crate) const ERROR: &str = "error";

const EPOCH: LeaderEpoch = LeaderEpoch::new(1);

/// Time for which the client waits at the end of the log before something happens.
const WAIT: Duration = Duration::from_millis(300);

/// A batch as a producer writes it, with offsets.
pub(super) fn batch(base: u64, values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None, None);
    for value in values {
        builder.push(NOW, None, Some(value.as_bytes()), &[]);
    }
    let mut batch = BytesMut::from(&builder.build()[..]);
    stamp(&mut batch, Offset::new(base), EPOCH);
    batch.freeze()
}

/// A batch as compaction leaves it, or as brokers write it for internal use: `offsets` offsets from
/// `base` on, only some of which have a record.
fn rest_of_batch(base: u64, offsets: i32, records: &[(i8, &str)], is_control: bool) -> Bytes {
    let mut batch = BytesMut::from(&batch(base, &["x"])[..BATCH_HEADER_BYTES]);
    for (delta, value) in records {
        // Short enough for varints of one byte, which contain twice a non-negative number.
        let value_length = value.len() as u8 * 2;
        let behind = value.len() as u8 + 6;
        batch.put_slice(&[behind * 2, 0, 0, *delta as u8 * 2, 1, value_length]);
        batch.put_slice(value.as_bytes());
        batch.put_u8(0);
    }
    let length = (batch.len() - LOG_OVERHEAD) as u32;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    let attributes: u16 = if is_control { 1 << 5 } else { 0 };
    batch[21..23].copy_from_slice(&attributes.to_be_bytes());
    batch[23..27].copy_from_slice(&(offsets - 1).to_be_bytes());
    batch[57..61].copy_from_slice(&(records.len() as u32).to_be_bytes());
    let crc = batch_crc(&batch);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch.freeze()
}

/// Offsets are missing, some batches are empty, and one is not for applications.
#[derive(Debug, Default)]
pub(crate) struct Gaps;

impl Script for Gaps {
    fn prepare(&mut self, stage: &mut Stage) {
        let log = &mut stage.numbers.log;
        log.put(batch(0, &["0", "1", "2", "3", "4"]));
        log.put(rest_of_batch(5, 5, &[(1, "6"), (3, "8")], false));
        log.put(rest_of_batch(10, 5, &[], false));
        log.put(rest_of_batch(15, 1, &[(0, "control")], true));
        log.put(batch(16, &["16", "17", END]));
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_reading(stage, &["2", "3", "4", "6", "8", "16", "17", END]);
    }
}

/// The checksum of one batch is wrong.
#[derive(Debug, Default)]
pub(crate) struct Damaged;

impl Script for Damaged {
    fn prepare(&mut self, stage: &mut Stage) {
        let log = &mut stage.numbers.log;
        log.put(batch(0, &["0", "1", "2", "3", "4"]));
        let mut damaged = BytesMut::from(&batch(5, &["5", "6"])[..]);
        // In the value of the last record, before its number of headers.
        let at = damaged.len() - 2;
        damaged[at] = b'9';
        log.put(damaged.freeze());
        log.put(batch(7, &["7", END]));
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_reading(stage, &["2", "3", "4", ERROR]);
    }
}

/// A client that waits for records.
#[derive(Debug, Default)]
struct AtEnd {
    since: Option<Duration>,
}

impl AtEnd {
    /// Whether it has waited for a while at this offset, or behind it.
    fn has_waited(&mut self, stage: &Stage, end: Offset) -> bool {
        let mut fetched = stage.journal.fetched.iter();
        if self.since.is_none() && fetched.any(|fetch| fetch.offset >= end) {
            self.since = Some(stage.journal.elapsed());
        }
        stage.has_passed(WAIT, self.since)
    }
}

/// The topic is deleted and created again while the client waits for records.
#[derive(Debug, Default)]
pub(crate) struct RecreatedWhileRead {
    at_end: AtEnd,
}

impl Script for RecreatedWhileRead {
    fn prepare(&mut self, stage: &mut Stage) {
        stage.numbers.log.put(batch(0, &["0", "1", "2", "3", "4"]));
    }

    fn advance(&mut self, stage: &mut Stage) {
        if stage.deleted.is_empty() && self.at_end.has_waited(stage, Offset::new(5)) {
            stage.recreate();
            let log = &mut stage.numbers.log;
            log.put(batch(0, &["n0", "n1", "n2", "n3", "n4", "n5", "n6", END]));
        }
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_reading(stage, &["2", "3", "4", ERROR]);
        let mut fetched = stage.journal.fetched.iter();
        if fetched.any(|fetch| fetch.topic_id == stage.numbers.id && fetch.offset > Offset::ZERO) {
            findings.fault("it went on in the new topic at its position in the old one, which means nothing there");
        }
    }
}

/// A record in a transaction.
fn in_transaction(base: u64, producer: u64, epoch: u16, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None, None);
    builder.set_producer(Some(ProducerStamp {
        id: ProducerId::new(producer),
        epoch: ProducerEpoch::new(epoch),
        base_sequence: Some(Sequence::ZERO),
    }));
    builder.push(NOW, None, Some(value.as_bytes()), &[]);
    let mut batch = builder.build().to_vec();
    set_transactional(&mut batch);
    stamp(&mut batch, Offset::new(base), EPOCH);
    batch.into()
}

/// Transactions of three producers, which commit and abort. One is still open when the client comes to it.
#[derive(Debug, Default)]
pub(crate) struct AbortedRecords {
    at_end: AtEnd,
    is_ended: bool,
}

impl AbortedRecords {
    /// The first record of the open transaction.
    const OPEN: Offset = Offset::new(11);
}

impl Script for AbortedRecords {
    fn prepare(&mut self, stage: &mut Stage) {
        use TransactionResult::{Abort, Commit};
        let log = &mut stage.numbers.log;
        log.put(batch(0, &["0"]));
        log.put(in_transaction(1, 1, 0, "aborted"));
        log.put(in_transaction(2, 1, 0, "aborted"));
        log.put(in_transaction(3, 2, 0, "3"));
        log.put_marker(&marker(1, 1, Abort), EPOCH);
        log.put(in_transaction(5, 1, 1, "5"));
        log.put_marker(&marker(2, 1, Commit), EPOCH);
        log.put_marker(&marker(1, 2, Commit), EPOCH);
        log.put(in_transaction(8, 1, 2, "aborted"));
        log.put_marker(&marker(1, 3, Abort), EPOCH);
        log.put(batch(10, &["10"]));
        log.put(in_transaction(11, 3, 0, "aborted"));
    }

    fn advance(&mut self, stage: &mut Stage) {
        if !self.is_ended && self.at_end.has_waited(stage, Self::OPEN) {
            self.is_ended = true;
            let log = &mut stage.numbers.log;
            log.put_marker(&marker(3, 1, TransactionResult::Abort), EPOCH);
            log.put(batch(13, &[END]));
        }
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_reading(stage, &["3", "5", "10", END]);
    }
}
