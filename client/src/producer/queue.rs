//! The records of one partition, from the call to the acknowledgement. A state machine without I/O,
//! clock or locks.
//!
//! ```text
//! open -> ready -> in flight -> done
//!           ^          |
//!           +- returned (after a failure that a retry may resolve)
//! ```
//!
//! **Order.** Batches are sent in the order in which they were filled, several at a time, all on
//! one connection. The broker appends the batches of a connection in order. When a batch fails, no
//! later one is sent until everything in flight is resolved. Then the failed batches are sent
//! again, in order.
//!
//! An idempotent producer numbers its batches ([`super::sequences`]). The broker appends a batch
//! only after its predecessor, and only once, however often and on which connection it arrives. So
//! a batch with an unknown outcome is sent again, and so are batches that were rejected because of
//! a missing predecessor. Only one batch is in flight until the broker has acknowledged one on the
//! current connection, because a broker that does not know the producer accepts any number, even
//! after it has rejected the batch before. A new leader can be such a broker if the old one
//! acknowledged alone (`acks=leader`).
//!
//! Without sequence numbers, a batch is not retried if a later one was appended, or may have been,
//! because the order would change. It fails with `Overtaken`. With one request in flight this
//! cannot happen. One case remains: if a rejection is lost together with the connection, it looks
//! like an append, and the retry may follow a later batch.

mod halving;
mod outcomes;
mod transaction;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, ProducerId, Timestamp, TopicId, TopicName};
use highwater_transport::{HoldMark, Holds};
use tokio::time::Instant;

use self::halving::SizeLimit;
use super::ack::{BatchState, Outcome, Segment};
use super::batch::{Batch, BatchLimits, Builders, OpenBatch, SMALL_BATCH_BYTES};
use super::losses::Losses;
use super::record::RecordSlices;
use super::sequences::{Identity, Numbering, Sequences};
use crate::error::SendError;
use crate::retry::Backoff;

/// Settings that are the same for all partitions of a producer.
#[derive(Debug)]
pub(super) struct QueueOptions {
    pub(super) limits: BatchLimits,
    pub(super) linger: Duration,
    pub(super) delivery_timeout: Duration,
    /// The time that does not count towards it.
    pub(super) holds: Arc<Holds>,
    /// How batches are numbered, so that the broker appends each only once.
    pub(super) numbering: Numbering,
    /// Whether an acknowledged batch is on all in-sync replicas.
    pub(super) acks_all: bool,
    /// Whether to retry batches that may have been appended already.
    pub(super) retry_in_doubt: bool,
    pub(super) backoff: Backoff,
}

impl QueueOptions {
    /// When a batch that was opened at this moment is given up.
    fn deadline(&self, opened_at: Instant, mark: HoldMark) -> Instant {
        opened_at + self.delivery_timeout + self.holds.since(mark)
    }
}

/// Whether a partition has something to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Readiness {
    /// Now.
    Now,
    /// The open batch, at this time.
    At(Instant),
    /// After another event: a response, or another record.
    Later,
    /// After a failure is resolved.
    Blocked,
}

/// The result of an attempt to send a batch.
#[derive(Debug)]
pub(super) enum Attempt {
    /// The broker has appended the batch.
    Appended(Option<Offset>),
    /// The attempt failed, and a retry may succeed. It used metadata of this generation; if a
    /// generation is given, newer metadata is needed.
    Returned {
        error: SendError,
        needs_newer: Option<u64>,
    },
    /// The batch was rejected because its predecessor is missing.
    OutOfOrder(SendError),
    /// The batch was rejected because another producer uses its producer id.
    Fenced(SendError),
    /// The batch is larger than its topic or a request allows.
    TooLarge(SendError),
    /// The batch was refused because of the records with these indexes.
    AtFault(SendError, Vec<u32>),
    /// The batch failed permanently.
    Failed(SendError),
}

/// A completed batch and its outcome. It is reported outside of the partition's lock.
pub(super) type Finished = (Batch, Outcome);

/// A batch to send.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) number: u64,
    pub(super) bytes: Bytes,
    pub(super) deadline: Instant,
    pub(super) is_retry: bool,
}

/// The position of an appended record.
#[derive(Debug)]
pub(super) struct Placed {
    pub(super) index: u32,
    /// The record began a new batch because the open one was full.
    pub(super) closed_one: bool,
}

/// The position of several appended records.
#[derive(Debug)]
pub(super) struct Run {
    /// Nothing, if none was appended.
    pub(super) segment: Option<Segment>,
    /// The next record does not fit into the batch, which is closed.
    pub(super) full: bool,
}

#[derive(Debug)]
pub(super) struct PartitionQueue {
    topic: TopicName,
    partition: PartitionId,
    open: Option<OpenBatch>,
    ready: VecDeque<Batch>,
    in_flight: VecDeque<Batch>,
    returned: Vec<Batch>,
    next_number: u64,
    /// The last batch that was appended, or that may have been and is not retried.
    appended: Option<u64>,
    /// The sequence numbers, if batches are numbered.
    sequences: Option<Sequences>,
    /// The topic id to which batches were sent.
    sent_to: Option<TopicId>,
    /// The connection of the batches in flight.
    connection: u64,
    hold_until: Option<Instant>,
    needs_newer: Option<u64>,
    last_sent: Option<Instant>,
    /// The last batches were large, so the next is given a large buffer.
    large: bool,
    size_limit: SizeLimit,
    /// Bytes that count towards the buffer limit.
    charged: usize,
    losses: Arc<Losses>,
    /// Whether the partition is in the list of a broker queue.
    pub(super) scheduled: bool,
    /// Whether it is in the list of partitions that wait for their linger time.
    pub(super) lingering: bool,
    /// Whether it is in the list of partitions with an unresolved failure.
    pub(super) troubled: bool,
}

impl PartitionQueue {
    pub(super) fn new(
        topic: TopicName,
        partition: PartitionId,
        numbering: Numbering,
        losses: Arc<Losses>,
    ) -> Self {
        Self {
            sequences: numbering.sequences(),
            topic,
            partition,
            open: None,
            ready: VecDeque::new(),
            in_flight: VecDeque::new(),
            returned: Vec::new(),
            next_number: 0,
            appended: None,
            sent_to: None,
            connection: 0,
            hold_until: None,
            needs_newer: None,
            last_sent: None,
            large: false,
            size_limit: SizeLimit::NONE,
            charged: 0,
            losses,
            scheduled: false,
            lingering: false,
            troubled: false,
        }
    }

    /// Bytes that the partition holds of the producer's buffer.
    pub(super) fn charged(&self) -> usize {
        self.charged
    }

    /// Appends a record to the open batch, or to a new one when that is full.
    #[inline]
    pub(super) fn push(
        &mut self,
        record: &RecordSlices<'_>,
        timestamp: Timestamp,
        charge: usize,
        options: &QueueOptions,
        builders: &Builders,
    ) -> Placed {
        let limits = self.limits(options);
        let is_full = |open: &OpenBatch| !open.has_capacity(charge, &limits);
        let closed_one = self.open.as_ref().is_some_and(is_full);
        if closed_one {
            self.close_open();
        }
        let open = match &mut self.open {
            Some(open) => open,
            None => self.open_batch(options, builders),
        };
        let index = open.push(record, timestamp, charge);
        self.charged += charge;
        Placed { index, closed_one }
    }

    /// Appends records to the open batch as long as they fit into it and into `capacity`, and belong to
    /// this partition according to `stays`. `next` is the first record that was not appended, and
    /// `rest` are those after it.
    ///
    /// `capacity` must be enough for the first record, because an open batch is never empty.
    #[inline]
    pub(super) fn push_run<'r>(
        &mut self,
        next: &mut Option<RecordSlices<'r>>,
        rest: &mut impl Iterator<Item = RecordSlices<'r>>,
        capacity: &mut usize,
        time: Timestamp,
        (options, builders): (&QueueOptions, &Builders),
        mut stays: impl FnMut(&RecordSlices<'r>) -> bool,
    ) -> Run {
        let limits = self.limits(options);
        let open = match &mut self.open {
            Some(open) => open,
            None => self.open_batch(options, builders),
        };
        let first_index = open.builder.count();
        let capacity_before = *capacity;
        let mut left = capacity_before;
        let mut full = false;
        let mut at_hand = next.take();
        while let Some(record) = &at_hand {
            let charge = record.charge();
            // The first record belongs here, because the caller chose the partition for it.
            if charge > left || (left < capacity_before && !stays(record)) {
                break;
            }
            if !open.has_capacity(charge, &limits) {
                full = true;
                break;
            }
            let timestamp = record.timestamp.unwrap_or(time);
            open.builder
                .push(timestamp, record.key, record.value, record.headers);
            left -= charge;
            at_hand = rest.next();
        }
        *next = at_hand;
        *capacity = left;
        let charged = capacity_before - left;
        open.charged += charged;
        let records = open.builder.count() - first_index;
        let segment = (records > 0).then(|| Segment {
            state: Arc::clone(&open.ticket.state),
            first_index,
            records,
        });
        self.charged += charged;
        if full {
            self.close_open();
        }
        Run { segment, full }
    }

    #[cold]
    fn open_batch(&mut self, options: &QueueOptions, builders: &Builders) -> &mut OpenBatch {
        let (builder, topic) = (builders.take(self.large), self.topic.clone());
        let open = OpenBatch::new(builder, topic, self.partition, options.holds.mark());
        self.open.insert(open)
    }

    /// The batch with the last record.
    pub(super) fn open_state(&self) -> Option<&Arc<BatchState>> {
        self.open.as_ref().map(|open| &open.ticket.state)
    }

    fn close_open(&mut self) {
        if let Some(open) = self.open.take() {
            let sequences = self.sequences.as_ref();
            let stamp = sequences.and_then(|sequences| sequences.plan(self.ready.back()));
            let part = sequences.and_then(Sequences::part);
            let batch = open.close(self.next_number, stamp, part.is_some());
            self.next_number += 1;
            self.large = batch.charged > SMALL_BATCH_BYTES;
            self.ready.push_back(batch);
        }
    }

    /// Whether there is something to send. `hurry`: a flush is in progress, so the linger time is
    /// ignored.
    pub(super) fn readiness(&self, options: &QueueOptions, hurry: bool) -> Readiness {
        if self.scheduled || self.troubled || !self.returned.is_empty() {
            // The task that has the partition in a list checks it again. For returned batches the
            // responses to those in flight decide.
            return Readiness::Later;
        }
        if self.hold_until.is_some() {
            return Readiness::Blocked;
        }
        if !self.in_flight.is_empty() && (self.next_goes_alone() || self.must_wait_for_responses())
        {
            return Readiness::Later;
        }
        if !self.ready.is_empty() {
            return Readiness::Now;
        }
        let Some(open) = &self.open else {
            return Readiness::Later;
        };
        if open.builder.count() >= options.limits.records {
            return Readiness::Now;
        }
        let linger = options.linger;
        if linger.is_zero() || hurry {
            // Collect records while a response is outstanding: this costs no additional time.
            return match self.in_flight.is_empty() {
                true => Readiness::Now,
                false => Readiness::Later,
            };
        }
        let due = match self.last_sent {
            // After a pause there is no reason to wait.
            None => return Readiness::Now,
            Some(sent) if self.in_flight.is_empty() => sent.min(open.opened_at) + linger,
            Some(_) => open.opened_at + linger,
        };
        if due <= Instant::now() {
            Readiness::Now
        } else {
            Readiness::At(due)
        }
    }

    /// Whether the next batch must wait until those in flight are resolved, because of the
    /// sequence.
    fn must_wait_for_responses(&self) -> bool {
        let (Some(sequences), Some(oldest)) = (&self.sequences, self.in_flight.front()) else {
            return false;
        };
        let next = self.ready.front();
        let goes_again = next.is_some_and(|batch| batch.numbered);
        if sequences.are_broken() && !goes_again {
            return true;
        }
        // Resolved batches in between count, too. With more batches after the oldest one, the
        // broker could no longer recognize it when it is sent again.
        let number = next.map_or(self.next_number, |batch| batch.number);
        number - oldest.number >= sequences.in_flight_max()
    }

    /// Whether nothing can be sent because there is no producer id.
    pub(super) fn lacks_identity(&self) -> bool {
        let sequences = self.sequences.as_ref();
        sequences.is_some_and(Sequences::lack_identity)
    }

    /// The producer id that this partition can no longer use.
    pub(super) fn used_up_identity(&self) -> Option<ProducerId> {
        self.sequences.as_ref()?.used_up()
    }

    /// Sets the producer id and epoch for the following batches.
    pub(super) fn adopt(&mut self, identity: Identity) {
        if let Some(sequences) = &mut self.sequences {
            sequences.adopt(identity);
        }
    }

    /// Switches to the topic that has this name now, unless requests to the previous one are
    /// unanswered. A topic that was deleted and created again has another id and does not know this
    /// producer. Batches that may be stored in the old topic are given up, so that they are not
    /// stored in both.
    pub(super) fn follow(&mut self, topic_id: TopicId) -> Vec<Finished> {
        let mut finished = Vec::new();
        if !self.in_flight.is_empty() {
            return finished;
        }
        let before = self.sent_to.replace(topic_id);
        if before.is_none_or(|before| before == topic_id) {
            return finished;
        }
        self.size_limit = SizeLimit::NONE;
        for mut batch in std::mem::take(&mut self.ready) {
            if !batch.may_be_appended {
                batch.numbered = false;
                self.ready.push_back(batch);
                continue;
            }
            let error = SendError::Refused {
                topic: self.topic.clone(),
                partition: self.partition,
                code: ErrorCode::UnknownTopicId,
                message: "the topic was deleted and created again with another id".to_owned(),
            };
            self.finish(batch, Err(error), &mut finished);
        }
        if let Some(sequences) = &mut self.sequences {
            sequences.begin();
        }
        finished
    }

    /// Prepares the number of the next batch; `false` if that is not possible yet.
    fn prepare_numbers(&mut self) -> bool {
        let Some(sequences) = &mut self.sequences else {
            return true;
        };
        if !self.in_flight.is_empty() {
            return true;
        }
        let goes_again = self.ready.front().is_some_and(|batch| batch.numbered);
        if sequences.are_broken() && !goes_again {
            // All numbered batches are resolved, and those that left the gap were given up.
            sequences.restart();
        }
        !sequences.lack_identity()
    }

    /// The next batch to send to this topic on the connection, if it may be sent. Call
    /// [`Self::follow`] first.
    pub(super) fn take(
        &mut self,
        connection: u64,
        topic_id: TopicId,
        options: &QueueOptions,
        hurry: bool,
    ) -> Option<Sent> {
        if self.readiness(options, hurry) != Readiness::Now {
            return None;
        }
        if !self.in_flight.is_empty() && self.connection != connection {
            // Only a single connection keeps the order, so wait for the responses or the end of the
            // old one.
            return None;
        }
        if self.sent_to.is_some_and(|sent_to| sent_to != topic_id) {
            // Wait for the responses about the old topic.
            return None;
        }
        if !self.prepare_numbers() {
            return None;
        }
        if self.ready.is_empty() {
            self.close_open();
        }
        let mut batch = self.ready.pop_front()?;
        if let Some(sequences) = &mut self.sequences {
            sequences.number(&mut batch);
        }
        batch.first = self.in_flight.is_empty();
        if self.connection != connection
            && let Some(sequences) = &mut self.sequences
        {
            sequences.doubt_proof();
        }
        self.connection = connection;
        self.last_sent = Some(Instant::now());
        batch.attempts += 1;
        batch.ticket.sent = true;
        let sent = Sent {
            number: batch.number,
            bytes: batch.bytes.clone(),
            deadline: options.deadline(batch.opened_at, batch.mark),
            is_retry: batch.attempts > 1,
        };
        self.in_flight.push_back(batch);
        Some(sent)
    }

    /// The generation that the metadata must exceed before the next attempt.
    pub(super) fn needs_newer(&self) -> Option<u64> {
        self.needs_newer
    }

    /// The end of the current pause.
    pub(super) fn hold_until(&self) -> Option<Instant> {
        self.hold_until
    }

    /// Whether an error that another leader would cure is followed by a pause that ends after `time`.
    pub(super) fn waits_for_leader_beyond(&self, time: Instant) -> bool {
        self.needs_newer.is_some() && self.hold_until.is_some_and(|until| until > time)
    }

    /// The partition has another leader, which the pause was not meant for.
    pub(super) fn end_pause(&mut self, now: Instant) {
        self.hold_until = self.hold_until.map(|until| until.min(now));
    }

    /// Allows batches to be sent again.
    pub(super) fn release(&mut self) {
        self.hold_until = None;
        self.needs_newer = None;
    }

    /// Whether there are records that are not in flight.
    pub(super) fn has_waiting(&self) -> bool {
        self.open.is_some() || !self.ready.is_empty() || !self.returned.is_empty()
    }

    /// The deadline of the oldest batch that is not in flight.
    pub(super) fn next_deadline(&self, options: &QueueOptions) -> Option<Instant> {
        let closed = self.ready.iter().chain(&self.returned);
        let open = self.open.as_ref().map(|open| (open.opened_at, open.mark));
        let all = closed
            .map(|batch| (batch.opened_at, batch.mark))
            .chain(open);
        let (opened_at, mark) = all.min_by_key(|(opened_at, _)| *opened_at)?;
        Some(options.deadline(opened_at, mark))
    }

    /// The deadline of the oldest batch in flight.
    pub(super) fn deadline_in_flight(&self, options: &QueueOptions) -> Option<Instant> {
        let oldest = self.in_flight.front()?;
        Some(options.deadline(oldest.opened_at, oldest.mark))
    }

    /// All unresolved batches, for callers that wait for them.
    pub(super) fn unresolved(&self) -> Vec<Arc<BatchState>> {
        let sent = self.in_flight.iter().chain(&self.returned);
        let closed = sent.chain(&self.ready);
        let states = closed.map(|batch| Arc::clone(&batch.ticket.state));
        states.chain(self.open_state().cloned()).collect()
    }
}

#[cfg(test)]
#[path = "queue_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "idempotence_tests.rs"]
mod idempotence_tests;
