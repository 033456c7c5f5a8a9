//! The records that a producer has given up, for `flush`, `close` and the log. The application may never await their
//! acknowledgements.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use highwater_protocol::ids::{PartitionId, TopicName};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::ack::{BatchState, Told};
use super::batch::Batch;
use crate::error::{SendError, Undelivered};
use crate::outages::Reminder;

/// The memory of a lost batch besides its records, rounded up.
const ENTRY_BYTES: usize = 512;

/// The list is tidied when it has doubled, and grown by this much in addition.
const SLACK_BYTES: usize = 64 << 10;

/// A batch that was given up.
#[derive(Debug)]
struct Lost {
    undelivered: Undelivered,
    /// The number of the batch in its partition.
    number: u64,
    /// The index of its first record, which is not 0 in the later parts of a batch.
    first: u32,
    /// Exists as long as an acknowledgement can still tell of the loss.
    state: Weak<BatchState>,
    told: Arc<Told>,
}

impl Lost {
    fn is_told(&self) -> bool {
        let end = self.first + self.undelivered.records;
        self.told.covers(self.first..end)
    }

    fn bytes(&self) -> usize {
        self.undelivered.batch.len() + ENTRY_BYTES
    }

    fn place(&self) -> (&TopicName, PartitionId, u64, u32) {
        let batch = &self.undelivered;
        (&batch.topic, batch.partition, self.number, self.first)
    }
}

#[derive(Debug, Default)]
struct Ledger {
    /// Batches that failed before `close`, unless the application is known to have seen their errors.
    earlier: Vec<Lost>,
    earlier_bytes: usize,
    tidy_at_bytes: usize,
    /// For each partition, the sum of those that did not fit into `earlier`.
    counted: BTreeMap<(TopicName, PartitionId), Lost>,
    /// Batches that failed since `close` began. They all come from the buffer, which limits their size.
    awaited: Vec<Lost>,
    is_closing: bool,
    is_reported: bool,
}

impl Ledger {
    /// Forgets what the application has seen, and the records of the batches beyond `bytes_max`. Such a batch keeps an entry
    /// of its own only while the application holds one of its acknowledgements.
    fn tidy(&mut self, bytes_max: usize) {
        self.earlier_bytes = 0;
        for mut lost in std::mem::take(&mut self.earlier) {
            // Read first: without acknowledgements, what was told is final.
            let is_held = lost.state.strong_count() > 0;
            if lost.is_told() {
                continue;
            }
            if self.earlier_bytes + lost.bytes() > bytes_max {
                lost.undelivered.batch = Bytes::new();
                if !is_held {
                    self.count(lost);
                    continue;
                }
            }
            self.earlier_bytes += lost.bytes();
            self.earlier.push(lost);
        }
        self.tidy_at_bytes = 2 * self.earlier_bytes + SLACK_BYTES;
    }

    fn count(&mut self, lost: Lost) {
        let batch = &lost.undelivered;
        match self.counted.entry((batch.topic.clone(), batch.partition)) {
            Entry::Vacant(place) => {
                place.insert(lost);
            }
            Entry::Occupied(place) => {
                let sum = &mut place.into_mut().undelivered;
                sum.records = sum.records.saturating_add(batch.records);
                sum.may_have_committed |= batch.may_have_committed;
            }
        }
    }
}

/// What `flush` and `close` have to report.
#[derive(Debug, Default)]
pub(super) struct Losses {
    /// The memory for batches that fail before `close`. `None` for a transactional producer, whose commit reports them.
    bytes_max: Option<usize>,
    ledger: Mutex<Ledger>,
}

impl Losses {
    pub(super) fn new(bytes_max: Option<usize>) -> Self {
        let ledger = Mutex::default();
        Self { bytes_max, ledger }
    }

    /// Notes a batch that is given up. This happens under the lock of its partition, so `close` finds every batch either there
    /// or here.
    pub(super) fn add(&self, batch: &Batch, error: &SendError) {
        let state = &batch.ticket.state;
        let lost = |bytes| Lost {
            undelivered: Undelivered {
                topic: state.topic().clone(),
                partition: state.partition(),
                records: batch.records,
                may_have_committed: error.may_have_committed(),
                batch: bytes,
            },
            number: batch.number,
            first: batch.ticket.first,
            state: Arc::downgrade(state),
            told: Arc::clone(state.told()),
        };
        let mut ledger = self.ledger.lock();
        if ledger.is_closing {
            ledger.awaited.push(lost(batch.bytes.clone()));
        } else if let Some(bytes_max) = self.bytes_max {
            // The batch may be a small part of the memory that it keeps alive.
            let lost = lost(Bytes::copy_from_slice(&batch.bytes));
            ledger.earlier_bytes += lost.bytes();
            ledger.earlier.push(lost);
            if ledger.earlier_bytes > ledger.tidy_at_bytes {
                ledger.tidy(bytes_max);
            }
        }
    }

    /// From now on every loss counts, also if the application sees its error. Returns `false` if an earlier `close` has
    /// reported everything.
    pub(super) fn begin_closing(&self) -> bool {
        let mut ledger = self.ledger.lock();
        ledger.is_closing = true;
        !ledger.is_reported
    }

    /// [`Self::list`] for `close`. The batches stay here for other calls of it that are waiting.
    pub(super) fn report(&self) -> Vec<Undelivered> {
        self.ledger.lock().is_reported = true;
        self.list()
    }

    /// The lost batches, those of one partition in order.
    pub(super) fn list(&self) -> Vec<Undelivered> {
        let ledger = self.ledger.lock();
        let untold = ledger.earlier.iter().filter(|lost| !lost.is_told());
        let earlier = untold.chain(ledger.counted.values());
        let mut all: Vec<&Lost> = earlier.chain(&ledger.awaited).collect();
        all.sort_by(|a, b| a.place().cmp(&b.place()));
        all.iter().map(|lost| lost.undelivered.clone()).collect()
    }
}

/// Logs the first loss at once, and later ones in sums.
#[derive(Debug, Default)]
pub(super) struct LossLog(Mutex<Unlogged>);

#[derive(Debug, Default)]
struct Unlogged {
    records: u64,
    /// The latest error. It is there exactly if there are records.
    cause: Option<SendError>,
    reminder: Reminder,
}

impl LossLog {
    pub(super) fn note(&self, records: u64, cause: &SendError) {
        let mut unlogged = self.0.lock();
        unlogged.records += records;
        unlogged.cause = Some(cause.clone());
    }

    /// Logs what was noted, unless the last line is too recent. Then it returns when to try again.
    pub(super) fn write_if_due(&self) -> Option<Instant> {
        let quiet_until = {
            let unlogged = self.0.lock();
            if unlogged.records == 0 {
                return None;
            }
            unlogged.reminder.quiet_until(Instant::now())
        };
        if quiet_until.is_none() {
            self.write();
        }
        quiet_until
    }

    /// Logs what was noted.
    pub(super) fn write(&self) {
        let mut unlogged = self.0.lock();
        let Some(error) = unlogged.cause.take() else {
            return;
        };
        let records = std::mem::take(&mut unlogged.records);
        unlogged.reminder.on_logged(Instant::now());
        drop(unlogged);
        warn!(records, %error, "records were not delivered");
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compression::Compression;
    use highwater_protocol::ids::Timestamp;
    use highwater_transport::Holds;

    use super::*;
    use crate::producer::RecordSlices;
    use crate::producer::batch::OpenBatch;

    fn lose_record(losses: &Losses, number: u64) {
        let builder = BatchBuilder::with_chunk_bytes(Compression::None, None, 1024);
        let (topic, mark) = (TopicName::new("t").unwrap(), Holds::default().mark());
        let mut batch = OpenBatch::new(builder, topic, PartitionId::new(0), mark);
        batch.push(&RecordSlices::from("x"), Timestamp::from_millis(1), 0);
        losses.add(&batch.close(number, None, false), &SendError::Closed);
    }

    #[test]
    fn close_counts_every_lost_record_however_little_memory_there_is_for_them() {
        for bytes_max in [0, 10_000, 1 << 20] {
            let losses = Losses::new(Some(bytes_max));
            for number in 0..300 {
                lose_record(&losses, number);
            }
            assert!(losses.begin_closing());
            lose_record(&losses, 300);
            let records: u32 = losses.report().iter().map(|lost| lost.records).sum();
            assert_eq!(records, 301, "{bytes_max}");
        }
    }
}
