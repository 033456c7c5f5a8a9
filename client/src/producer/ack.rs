//! Acknowledgements: one shared state per batch, and the futures that wait for it.

use std::fmt;
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker, ready};

use highwater_protocol::ids::{Offset, PartitionId, Timestamp, TopicName};
use parking_lot::Mutex;

use crate::error::SendError;

/// A record was delivered according to the producer's acknowledgement level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ack {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: PartitionId,
    /// Its offset. `None` with `Acks::None`, which has no response, and if the broker has the
    /// record from an earlier attempt but no longer knows its offset.
    pub offset: Option<Offset>,
    /// Its timestamp.
    pub timestamp: Timestamp,
}

/// `orders/2 at 17`, or `orders/2` if the offset is not known.
impl fmt::Display for Ack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)?;
        self.offset
            .map_or(Ok(()), |offset| write!(f, " at {offset}"))
    }
}

/// The outcome of a batch: the offset of its first record, if it is known.
pub(super) type Outcome = Result<Option<Offset>, SendError>;

/// The outcome of the records from `first` up to the next part. A batch has several parts if it was split.
#[derive(Debug)]
struct Part {
    first: u32,
    outcome: Outcome,
    /// The index of the record for which the broker has refused the part.
    culprit: Option<u32>,
}

impl Part {
    /// The offset of one of its records.
    fn offset_of(&self, index: u32) -> Option<Offset> {
        let base = (*self.outcome.as_ref().ok()?)?;
        base.checked_add((index - self.first).into())
    }
}

/// For each record of a batch, whether the application has got an error for it.
#[derive(Debug, Default)]
pub(super) struct Told(Mutex<Vec<bool>>);

impl Told {
    #[cold]
    fn add(&self, records: Range<u32>) {
        let (start, end) = (records.start as usize, records.end as usize);
        let mut told = self.0.lock();
        if told.len() < end {
            told.resize(end, false);
        }
        told[start..end].fill(true);
    }

    pub(super) fn covers(&self, records: Range<u32>) -> bool {
        let told = self.0.lock();
        let of_records = told.get(records.start as usize..records.end as usize);
        of_records.is_some_and(|told| !told.contains(&false))
    }
}

/// State that all acknowledgements of a batch share.
#[derive(Debug)]
pub(super) struct BatchState {
    topic: TopicName,
    partition: PartitionId,
    /// All parts in order, once each has its outcome.
    parts: OnceLock<Vec<Part>>,
    unresolved: Mutex<Unresolved>,
    /// Created at the first error.
    told: OnceLock<Arc<Told>>,
}

#[derive(Debug, Default)]
struct Unresolved {
    waiters: Vec<Option<Waker>>,
    /// The parts that have their outcome. In the end there is one more than there were halvings.
    parts: Vec<Part>,
    halvings: usize,
}

impl BatchState {
    pub(super) fn topic(&self) -> &TopicName {
        &self.topic
    }

    pub(super) fn partition(&self) -> PartitionId {
        self.partition
    }

    pub(super) fn told(&self) -> &Arc<Told> {
        self.told.get_or_init(Arc::default)
    }

    fn resolve(&self, part: Part) {
        let mut unresolved = self.unresolved.lock();
        unresolved.parts.push(part);
        if unresolved.parts.len() <= unresolved.halvings {
            return;
        }
        let mut all = std::mem::take(&mut *unresolved);
        all.parts.sort_unstable_by_key(|part| part.first);
        // Set under the lock, under which tasks check it again before they register.
        let _ = self.parts.set(all.parts);
        drop(unresolved);
        all.waiters.into_iter().flatten().for_each(Waker::wake);
    }

    /// The parts from that of this record on. There are none before the batch is resolved.
    #[inline]
    fn parts_from(&self, index: u32) -> &[Part] {
        let parts: &[Part] = self.parts.get().map(Vec::as_slice).unwrap_or_default();
        let after = parts.partition_point(|part| part.first <= index);
        &parts[after.saturating_sub(1)..]
    }

    /// Divides records by the parts that they are in.
    fn runs(&self, records: Range<u32>) -> impl Iterator<Item = (Range<u32>, &Part)> {
        let parts = self.parts_from(records.start);
        let ends = parts.iter().skip(1).map(|next| next.first);
        let bounded = parts.iter().zip(ends.chain([u32::MAX]));
        let runs = bounded.map(move |(part, end)| {
            let run = part.first.max(records.start)..end.min(records.end);
            (run, part)
        });
        runs.take_while(|(run, _)| run.start < run.end)
    }

    fn poll(&self, slot: &mut Option<usize>, cx: &Context<'_>) -> Poll<()> {
        if self.parts.get().is_some() {
            return Poll::Ready(());
        }
        let mut unresolved = self.unresolved.lock();
        if self.parts.get().is_some() {
            return Poll::Ready(());
        }
        let waiters = &mut unresolved.waiters;
        match *slot {
            Some(index) => match &mut waiters[index] {
                Some(waker) => waker.clone_from(cx.waker()),
                empty => *empty = Some(cx.waker().clone()),
            },
            None => {
                *slot = Some(waiters.len());
                waiters.push(Some(cx.waker().clone()));
            }
        }
        Poll::Pending
    }

    fn forget(&self, slot: Option<usize>) {
        if let Some(index) = slot
            && let Some(waker) = self.unresolved.lock().waiters.get_mut(index)
        {
            *waker = None;
        }
    }
}

/// Sets the outcome of a batch or of a part of it, at the latest when it is dropped, so that no acknowledgement waits forever.
#[derive(Debug)]
pub(super) struct Ticket {
    pub(super) state: Arc<BatchState>,
    /// The index of its first record in the whole batch.
    pub(super) first: u32,
    /// Whether the batch was ever passed to the network.
    pub(super) sent: bool,
    culprit: Option<u32>,
    is_resolved: bool,
}

impl Ticket {
    pub(super) fn new(topic: TopicName, partition: PartitionId) -> Self {
        let state = BatchState {
            topic,
            partition,
            parts: OnceLock::new(),
            unresolved: Mutex::default(),
            told: OnceLock::new(),
        };
        Self {
            state: Arc::new(state),
            first: 0,
            sent: false,
            culprit: None,
            is_resolved: false,
        }
    }

    /// Keeps so many records, and returns a ticket for the rest.
    pub(super) fn split_off(&mut self, records: u32) -> Self {
        self.state.unresolved.lock().halvings += 1;
        self.culprit = None;
        Self {
            state: Arc::clone(&self.state),
            first: self.first + records,
            sent: self.sent,
            culprit: None,
            is_resolved: false,
        }
    }

    /// Notes the record for which the broker refuses what was sent.
    pub(super) fn blame(&mut self, index: u32) {
        self.culprit.get_or_insert(self.first.saturating_add(index));
    }

    /// Sets the outcome. Only the first call counts.
    pub(super) fn resolve(&mut self, outcome: Outcome) {
        if !std::mem::replace(&mut self.is_resolved, true) {
            self.state.resolve(Part {
                first: self.first,
                outcome,
                culprit: self.culprit,
            });
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if !self.is_resolved {
            let error = SendError::Abandoned {
                topic: self.state.topic.clone(),
                partition: self.state.partition,
                may_have_committed: self.sent,
            };
            self.resolve(Err(error));
        }
    }
}

/// Waits for a batch. Removes its waker when it is dropped.
#[derive(Debug)]
struct Wait {
    state: Arc<BatchState>,
    slot: Option<usize>,
}

impl Wait {
    fn new(state: Arc<BatchState>) -> Self {
        Self { state, slot: None }
    }

    fn poll(&mut self, cx: &Context<'_>) -> Poll<()> {
        ready!(self.state.poll(&mut self.slot, cx));
        self.slot = None;
        Poll::Ready(())
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.state.forget(self.slot);
    }
}

/// Waits until the outcome of a batch is known.
pub(super) async fn resolved(state: Arc<BatchState>) {
    let mut wait = Wait::new(state);
    std::future::poll_fn(|cx| wait.poll(cx)).await;
}

/// The pending acknowledgement of one record.
///
/// # Cancel safety
/// Dropping it does not affect the delivery of the record. If that fails,
/// [`Producer::close`](crate::Producer::close) reports it. It may be polled again after it was ready.
#[derive(Debug)]
#[must_use = "await it to learn whether the record was delivered"]
pub struct PendingAck {
    wait: Wait,
    index: u32,
    timestamp: Timestamp,
}

impl PendingAck {
    pub(super) fn new(state: Arc<BatchState>, index: u32, timestamp: Timestamp) -> Self {
        Self {
            wait: Wait::new(state),
            index,
            timestamp,
        }
    }
}

impl Future for PendingAck {
    type Output = Result<Ack, SendError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let (index, timestamp) = (this.index, this.timestamp);
        ready!(this.wait.poll(cx));
        let state = &this.wait.state;
        let part = &state.parts_from(index)[0];
        if let Err(error) = &part.outcome {
            state.told().add(index..index + 1);
            return Poll::Ready(Err(error.clone()));
        }
        Poll::Ready(Ok(Ack {
            topic: state.topic.clone(),
            partition: state.partition,
            offset: part.offset_of(index),
            timestamp,
        }))
    }
}

/// Many records were delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchAck {
    /// The topic.
    pub topic: TopicName,
    /// The offsets of the records, in the order in which they were passed.
    pub ranges: Vec<AckRange>,
}

/// Records with consecutive offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AckRange {
    /// The partition.
    pub partition: PartitionId,
    /// Offset of the first record; `None` as in [`Ack::offset`].
    pub first_offset: Option<Offset>,
    /// Number of records.
    pub records: u32,
}

impl BatchAck {
    /// Total number of records.
    #[must_use]
    pub fn records(&self) -> u64 {
        records_in(&self.ranges)
    }
}

fn records_in(ranges: &[AckRange]) -> u64 {
    ranges.iter().map(|range| u64::from(range.records)).sum()
}

/// The outcomes of many records.
#[derive(Debug, Clone, Default)]
pub struct Settled {
    /// Records that were delivered.
    pub acknowledged: u64,
    /// Records that were not delivered.
    pub failed: u64,
    /// The error of the first record that was not delivered.
    pub first_error: Option<SendError>,
}

/// The records of one call in one batch.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) state: Arc<BatchState>,
    pub(super) first_index: u32,
    pub(super) records: u32,
}

impl Segment {
    fn indexes(&self) -> Range<u32> {
        self.first_index..self.first_index + self.records
    }
}

/// The pending acknowledgement of many records. Resolves when all are acknowledged, or with the
/// first error. That error stands for all of the records, so [`Producer::close`](crate::Producer::close)
/// does not report their earlier failures again.
///
/// # Cancel safety
/// Dropping it does not affect the delivery of the records. It must not be polled again after it
/// was ready.
#[derive(Debug)]
#[must_use = "await it to learn whether the records were delivered"]
pub struct PendingBatch {
    topic: TopicName,
    segments: std::vec::IntoIter<Segment>,
    records: u64,
    /// Waits for the first of the segments.
    waiting: Option<Wait>,
    ranges: Vec<AckRange>,
}

impl PendingBatch {
    pub(super) fn new(topic: TopicName, segments: Vec<Segment>) -> Self {
        Self {
            topic,
            records: segments.iter().map(|s| u64::from(s.records)).sum(),
            ranges: Vec::with_capacity(segments.len()),
            segments: segments.into_iter(),
            waiting: None,
        }
    }

    /// Number of records.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Waits for the first of these records that a broker names as the reason for refusing its batch. Returns its position
    /// among them, counted from 0, and the error. Call it before polling this future.
    ///
    /// # Cancel safety
    /// Dropping the future does not affect the delivery of the records.
    pub async fn first_rejected(&self) -> Option<(u64, SendError)> {
        let mut position = 0;
        for segment in self.segments.as_slice() {
            resolved(Arc::clone(&segment.state)).await;
            for (run, part) in segment.state.runs(segment.indexes()) {
                if let Err(error) = &part.outcome
                    && let Some(culprit) = part.culprit.filter(|culprit| run.contains(culprit))
                {
                    let index = culprit - segment.first_index;
                    return Some((position + u64::from(index), error.clone()));
                }
            }
            position += u64::from(segment.records);
        }
        None
    }

    /// Waits for all records, even after an error, and counts the outcomes.
    ///
    /// # Cancel safety
    /// Dropping the future does not affect the delivery of the records.
    pub async fn settle(self) -> Settled {
        let mut settled = Settled {
            acknowledged: records_in(&self.ranges),
            ..Settled::default()
        };
        for segment in self.segments.as_slice() {
            resolved(Arc::clone(&segment.state)).await;
            for (run, part) in segment.state.runs(segment.indexes()) {
                let records = u64::from(run.end - run.start);
                if let Err(error) = &part.outcome {
                    settled.failed += records;
                    settled.first_error.get_or_insert_with(|| error.clone());
                } else {
                    settled.acknowledged += records;
                }
            }
        }
        if settled.failed > 0 {
            self.note_as_told();
        }
        settled
    }

    /// The application gets an error for the records that are not known to be acknowledged.
    fn note_as_told(&self) {
        for segment in self.segments.as_slice() {
            segment.state.told().add(segment.indexes());
        }
    }
}

impl Future for PendingBatch {
    type Output = Result<BatchAck, SendError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        while let Some(segment) = this.segments.as_slice().first() {
            let state = &segment.state;
            let begin = || Wait::new(Arc::clone(state));
            ready!(this.waiting.get_or_insert_with(begin).poll(cx));
            this.waiting = None;
            let before = this.ranges.len();
            for (run, part) in state.runs(segment.indexes()) {
                if let Err(error) = &part.outcome {
                    // `settle` counts the whole segment.
                    this.ranges.truncate(before);
                    this.note_as_told();
                    return Poll::Ready(Err(error.clone()));
                }
                this.ranges.push(AckRange {
                    partition: state.partition,
                    first_offset: part.offset_of(run.start),
                    records: run.end - run.start,
                });
            }
            this.segments.next();
        }
        let (topic, ranges) = (this.topic.clone(), std::mem::take(&mut this.ranges));
        Poll::Ready(Ok(BatchAck { topic, ranges }))
    }
}
