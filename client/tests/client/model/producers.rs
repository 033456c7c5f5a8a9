//! The life of one producer: its settings, its calls and its end.

use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use highwater_client::{
    Ack, BatchAck, Client, Compression, PartitionId, PendingAck, PendingBatch, Producer,
    ProducerRecord, RecordSlices, SendError,
};
use highwater_protocol::random::Random;

use super::cluster::LATE_BY;
use super::plan::Through;
use super::receipts::{Closed, Fate, Id, Receipt, Receipts};
use super::timing::{CancelAfter, comes_true, pause};

const CALLS: usize = 14;
const KEYS: usize = 7;

/// Longer than any run that passes.
const LONG_MS: u64 = 600_000;

/// What becomes of a pending acknowledgement.
#[derive(Debug, Clone, Copy)]
enum Then {
    Await(CancelAfter),
    /// It is awaited after the end of the producer.
    Keep,
    Drop,
}

#[derive(Debug, Clone, Copy)]
enum Call {
    Send(CancelAfter),
    /// Sends new records until one is acknowledged.
    Insist,
    Enqueue(CancelAfter, Then),
    TryEnqueue(Then),
    EnqueueMany(usize, CancelAfter, Then),
    Flush(CancelAfter),
    PauseMillis(u64),
}

impl Call {
    fn random(random: &mut Random) -> Self {
        let wait_timeout = CancelAfter::random(random);
        let awaits = Then::Await(CancelAfter::random(random));
        let then = *random.one_of(&[awaits, Then::Keep, Then::Drop]);
        match random.below(12) {
            0..=1 => Self::Send(wait_timeout),
            2..=3 => Self::Enqueue(wait_timeout, then),
            4..=5 => Self::TryEnqueue(then),
            6..=8 => Self::EnqueueMany(1 + random.below(40), wait_timeout, then),
            9 => Self::Flush(wait_timeout),
            _ => Self::PauseMillis(*random.one_of(&[1, 10, 40])),
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Ending {
    /// If the first call is dropped, a second one follows.
    Close {
        within_ms: u64,
        first: CancelAfter,
    },
    Drop,
}

#[derive(Debug, Clone)]
pub struct Production {
    pub through: Through,
    linger_ms: u64,
    batch_records: u32,
    buffer_bytes: usize,
    delivery_timeout_ms: u64,
    max_in_flight: usize,
    retry_in_doubt: bool,
    compression: Compression,
    /// The number of partitions when it starts.
    partitions: u32,
    calls: Vec<Call>,
    ending: Ending,
    /// Chooses the records.
    seed: u64,
}

impl Production {
    pub fn random(random: &mut Random, partitions: u32) -> Self {
        let close = Ending::Close {
            within_ms: *random.one_of(&[0, 20, LONG_MS, LONG_MS]),
            first: CancelAfter::random(random),
        };
        Self {
            through: Through::random(random),
            linger_ms: *random.one_of(&[0, 0, 5]),
            batch_records: *random.one_of(&[1, 7, 1000]),
            buffer_bytes: *random.one_of(&[1 << 10, 8 << 10, 32 << 20]),
            delivery_timeout_ms: *random.one_of(&[20, 100, LONG_MS, LONG_MS]),
            max_in_flight: *random.one_of(&[1, 5]),
            retry_in_doubt: !random.one_in(5),
            compression: *random.one_of(&[Compression::None, Compression::Lz4]),
            partitions,
            calls: (0..CALLS).map(|_| Call::random(random)).collect(),
            ending: *random.one_of(&[close, close, close, Ending::Drop]),
            seed: random.bits(),
        }
    }

    /// It must succeed on a client that has seen all faults. It also sends enough batches for the late ones to be appended.
    pub fn last(random: &mut Random, partitions: u32) -> Self {
        Self {
            delivery_timeout_ms: LONG_MS,
            calls: vec![Call::Insist; 2 * LATE_BY],
            ..Self::random(random, partitions)
        }
    }

    pub async fn run(self, step: usize, client: Client) -> Receipts {
        let producer = client
            .producer()
            .linger(Duration::from_millis(self.linger_ms))
            .batch_records(self.batch_records)
            .buffer_bytes(self.buffer_bytes)
            .delivery_timeout(Duration::from_millis(self.delivery_timeout_ms))
            .max_in_flight(self.max_in_flight)
            .retry_in_doubt(self.retry_in_doubt)
            .compression(self.compression)
            .build();
        let mut writer = Writer {
            random: Random::new(self.seed),
            partitions: self.partitions,
            receipts: Receipts {
                step,
                ..Receipts::default()
            },
            kept: Vec::new(),
        };
        for call in self.calls {
            writer.call(&producer, call).await;
        }
        if let Ending::Close { within_ms, first } = self.ending {
            let within = Duration::from_millis(within_ms);
            writer.close(&producer, within, first).await;
        }
        drop(producer);
        writer.await_kept().await;
        writer.receipts
    }
}

/// An acknowledgement, with the numbers of its records.
enum Pending {
    One(usize, PendingAck),
    Many(Range<usize>, PendingBatch),
}

fn fate_of(outcome: &Result<Ack, SendError>) -> Fate {
    match outcome {
        Ok(ack) => Fate::Delivered(ack.offset.map(|offset| (ack.partition.get(), offset.get()))),
        Err(error) if error.may_have_committed() => Fate::Doubtful,
        Err(_) => Fate::Absent,
    }
}

/// Another thread may still be returning the space of the last batch.
async fn buffer_empties(producer: &Producer) {
    let is_empty = comes_true(|| producer.buffered_bytes() == 0).await;
    assert!(is_empty, "buffer space is lost");
}

/// Makes the calls, and notes what they say.
struct Writer {
    random: Random,
    partitions: u32,
    receipts: Receipts,
    kept: Vec<Pending>,
}

impl Writer {
    fn partition(&mut self) -> Option<u32> {
        let partition = self.random.below(self.partitions as usize) as u32;
        self.random.one_in(3).then_some(partition)
    }

    /// The key and the value of a new record. It counts as absent until a call says otherwise.
    fn contents(&mut self, partition: Option<u32>) -> (Option<String>, String) {
        let (step, number) = (self.receipts.step, self.receipts.records.len());
        let fate = Fate::Absent;
        self.receipts.records.push(Receipt { partition, fate });
        let key = format!("k{}", self.random.below(KEYS));
        // The largest is too much for some buffers and some brokers.
        let padding = if self.random.one_in(200) {
            2000
        } else {
            *self.random.one_of(&[0, 10, 150])
        };
        let has_key = !self.random.one_in(4);
        (has_key.then_some(key), Id { step, number }.value(padding))
    }

    fn record(&mut self) -> (usize, ProducerRecord) {
        let (number, partition) = (self.receipts.records.len(), self.partition());
        let (key, value) = self.contents(partition);
        let mut record = ProducerRecord::new("t", value);
        if let Some(key) = key {
            record = record.key(key);
        }
        if let Some(partition) = partition {
            record = record.partition(PartitionId::new(partition));
        }
        (number, record)
    }

    fn note(&mut self, numbers: Range<usize>, fate: Fate) {
        for receipt in &mut self.receipts.records[numbers] {
            receipt.fate = fate;
        }
    }

    async fn call(&mut self, producer: &Producer, call: Call) {
        match call {
            Call::Send(wait_timeout) => _ = self.send(producer, wait_timeout).await,
            Call::Insist => {
                while !self.send(producer, CancelAfter::Full).await {
                    pause(5).await;
                }
            }
            Call::Enqueue(wait_timeout, then) => {
                let (number, record) = self.record();
                if let Some(Ok(ack)) = wait_timeout.wait(producer.enqueue(record)).await {
                    self.on_taken(Pending::One(number, ack), then).await;
                }
            }
            Call::TryEnqueue(then) => {
                let (number, record) = self.record();
                if let Ok(ack) = producer.try_enqueue(record) {
                    self.on_taken(Pending::One(number, ack), then).await;
                }
            }
            Call::EnqueueMany(count, wait_timeout, then) => {
                if let Some(pending) = self.enqueue_many(producer, count, wait_timeout).await {
                    self.on_taken(pending, then).await;
                }
            }
            Call::Flush(wait_timeout) => {
                if wait_timeout.wait(producer.flush()).await.is_some() {
                    buffer_empties(producer).await;
                }
            }
            Call::PauseMillis(millis) => pause(millis).await,
        }
    }

    /// Returns whether the record was acknowledged.
    async fn send(&mut self, producer: &Producer, wait_timeout: CancelAfter) -> bool {
        let (number, record) = self.record();
        let outcome = wait_timeout.wait(producer.send(record)).await;
        self.receipts.records[number].fate = outcome.as_ref().map_or(Fate::Doubtful, fate_of);
        let is_acknowledged = matches!(outcome, Some(Ok(_)));
        if is_acknowledged {
            self.receipts.taken += 1;
        } else {
            self.receipts.perhaps_taken += 1;
        }
        is_acknowledged
    }

    async fn enqueue_many(
        &mut self,
        producer: &Producer,
        count: usize,
        wait_timeout: CancelAfter,
    ) -> Option<Pending> {
        let (first, partition) = (self.receipts.records.len(), self.partition());
        let contents: Vec<_> = (0..count).map(|_| self.contents(partition)).collect();
        let mut records = Vec::new();
        for (key, value) in &contents {
            let key = key.as_deref().map(str::as_bytes);
            records.push(RecordSlices::from((key, Some(value.as_bytes()))));
        }
        let partition = partition.map(PartitionId::new);
        // Without the box, the compiler would have to prove `Send` for all lifetimes of the slices.
        let enqueuing = producer.enqueue_many("t", partition, records).boxed();
        let batch = match wait_timeout.wait(enqueuing).await {
            Some(Ok(batch)) => {
                assert_eq!(batch.records(), count as u64);
                batch
            }
            Some(Err(partly)) => partly.enqueued?,
            None => {
                self.note(first..first + count, Fate::Doubtful);
                self.receipts.perhaps_taken += count as u64;
                return None;
            }
        };
        let numbers = first..first + batch.records() as usize;
        Some(Pending::Many(numbers, batch))
    }

    async fn on_taken(&mut self, pending: Pending, then: Then) {
        let numbers = match &pending {
            Pending::One(number, _) => *number..*number + 1,
            Pending::Many(numbers, _) => numbers.clone(),
        };
        self.receipts.taken += numbers.len() as u64;
        self.note(numbers, Fate::Unseen);
        match then {
            Then::Await(wait_timeout) => self.await_outcome(pending, wait_timeout).await,
            Then::Keep => self.kept.push(pending),
            Then::Drop => {}
        }
    }

    async fn await_outcome(&mut self, pending: Pending, wait_timeout: CancelAfter) {
        let settles = self.random.one_in(3);
        match pending {
            Pending::One(number, ack) => {
                if let Some(outcome) = wait_timeout.wait(ack).await {
                    self.receipts.records[number].fate = fate_of(&outcome);
                    self.receipts.failed += u64::from(outcome.is_err());
                }
            }
            Pending::Many(numbers, batch) if settles => {
                if let Some(settled) = wait_timeout.wait(batch.settle()).await {
                    assert_eq!(settled.acknowledged + settled.failed, numbers.len() as u64);
                    self.receipts.failed += settled.failed;
                    let fate = match settled.failed {
                        0 => Fate::Delivered(None),
                        _ => Fate::Doubtful,
                    };
                    self.note(numbers, fate);
                }
            }
            Pending::Many(numbers, batch) => match wait_timeout.wait(batch).await {
                Some(Ok(ack)) => self.note_ranges(numbers, &ack),
                // The error does not say which records it concerns.
                Some(Err(_)) => {
                    self.receipts.failed += 1;
                    self.note(numbers, Fate::Doubtful);
                }
                None => {}
            },
        }
    }

    fn note_ranges(&mut self, mut numbers: Range<usize>, ack: &BatchAck) {
        assert_eq!(ack.records(), numbers.len() as u64);
        for range in &ack.ranges {
            for (index, number) in (0..u64::from(range.records)).zip(&mut numbers) {
                let offset = range.first_offset.map(|first| first.get() + index);
                let place = offset.map(|offset| (range.partition.get(), offset));
                self.receipts.records[number].fate = Fate::Delivered(place);
            }
        }
    }

    async fn close(&mut self, producer: &Producer, within: Duration, first: CancelAfter) {
        let outcome = match first.wait(producer.close(within)).await {
            Some(outcome) => outcome,
            None => producer.close(within).await,
        };
        let mut unseen = Vec::from_iter(0..self.receipts.records.len());
        unseen.retain(|number| self.receipts.records[*number].fate == Fate::Unseen);
        self.receipts.closed = Some(Closed {
            unseen,
            undelivered: outcome.err().map_or(0, |error| error.records()),
        });
        let (_, record) = self.record();
        let refused = producer.enqueue(record).await;
        assert!(matches!(refused, Err(SendError::Closed)), "{refused:?}");
        buffer_empties(producer).await;
    }

    async fn await_kept(&mut self) {
        let before = self.receipts.failed;
        for pending in std::mem::take(&mut self.kept) {
            self.await_outcome(pending, CancelAfter::Full).await;
        }
        if let Some(closed) = &self.receipts.closed {
            let (failed, reported) = (self.receipts.failed - before, closed.undelivered);
            assert!(
                failed <= reported,
                "`close` has reported {reported} records, but {failed} acknowledgements that nobody had seen are errors"
            );
        }
    }
}
