//! Producers: one client each, with one task per partition, so that a blocked partition does not
//! delay the others.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use highwater_client::{Acks, Client, Offset, Producer, ProducerRecord, SendError};
use tokio::task::JoinSet;

use super::{Shared, Target};
use crate::event::{AckLevel, Kind, Moment, Op, Row, TopicKind};
use crate::value::ValueId;

/// Records that are overdue by up to this time are sent at once, because timers are no finer than a
/// millisecond.
const BURST_MAX: Duration = Duration::from_millis(20);

/// Pause after an error, so that a cluster that refuses everything does not fill the history.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(20);

/// Keys of each partition of a table that change all the time.
const BUSY_KEYS: u64 = 16;

/// Keys that rarely change.
const QUIET_KEYS: u64 = 5_000;

/// Header with the value of a record that deletes a row.
pub(super) const VALUE_HEADER: &str = "value";

/// Starts the tasks of one producer.
pub(super) fn start(tasks: &mut JoinSet<()>, shared: &Arc<Shared>, client: &Client, number: u32) {
    let plan = &shared.plan;
    let producer = client
        .producer()
        .acks(match plan.rules.acks {
            AckLevel::None => Acks::None,
            AckLevel::Leader => Acks::Leader,
            AckLevel::All => Acks::All,
        })
        .idempotent(plan.rules.idempotent)
        .delivery_timeout(plan.delivery_timeout)
        .linger(Duration::from_millis(1))
        .build();
    let next = Arc::new(AtomicU64::new(0));
    for targets in shared.by_topic() {
        let queues = plan
            .queues
            .as_ref()
            .filter(|queues| *queues.topic == *targets[0].topic);
        let rate = match targets[0].kind {
            TopicKind::Stream if queues.is_some() => queues.map(|queues| queues.rate),
            TopicKind::Stream if *targets[0].topic == *plan.topic => plan.rate,
            TopicKind::Stream => plan.copy.as_ref().map(|copy| copy.rate),
            // The instances of the application and the tellers write to them.
            TopicKind::Copy | TopicKind::Accounts => continue,
            TopicKind::Table => plan.table.as_ref().map(|table| table.rate),
        };
        let partition_streams = targets.len() as f64 * f64::from(plan.producers);
        let pace = rate.map(|rate| Duration::from_secs_f64(partition_streams / rate.max(1) as f64));
        let in_flight = (plan.in_flight / targets.len()).max(2);
        for target in targets {
            let partition_stream = PartitionStream {
                shared: Arc::clone(shared),
                producer: producer.clone(),
                number,
                target: target.clone(),
                sends_jobs: queues.is_some(),
                pace,
                in_flight,
                next: Arc::clone(&next),
                last_ack: Instant::now(),
            };
            tasks.spawn(partition_stream.run());
        }
    }
}

/// One producer's records of one partition.
struct PartitionStream {
    shared: Arc<Shared>,
    producer: Producer,
    number: u32,
    target: Target,
    /// Whether queues read the partition.
    sends_jobs: bool,
    /// Time between two records; `None`: as many as are acknowledged.
    pace: Option<Duration>,
    /// Unacknowledged records.
    in_flight: usize,
    /// The producer's next value, shared by its partitions.
    next: Arc<AtomicU64>,
    last_ack: Instant,
}

impl PartitionStream {
    async fn run(mut self) {
        let mut due = tokio::time::Instant::now();
        let mut waiting = VecDeque::new();
        loop {
            while !self.shared.is_over() && waiting.len() < self.in_flight {
                if let Some(pace) = self.pace {
                    let now = tokio::time::Instant::now();
                    if now < due && !waiting.is_empty() {
                        break;
                    }
                    tokio::time::sleep_until(due).await;
                    // Catches up on the delay of a timer, but not on a longer time without sending.
                    due = due.max(now - BURST_MAX) + pace;
                }
                let Some(value) = self.value() else { break };
                let invoke = self.shared.recorder.now();
                match self.producer.enqueue(self.record_of(value)).await {
                    Ok(pending) => waiting.push_back((value, invoke, pending)),
                    Err(error) => self.failed(value, invoke, &error).await,
                }
            }
            let Some((value, invoke, pending)) = waiting.pop_front() else {
                if self.shared.is_over() {
                    return;
                }
                continue;
            };
            match pending.await {
                Ok(ack) => self.acked(value, invoke, ack.offset.map(Offset::get)),
                Err(error) => self.failed(value, invoke, &error).await,
            }
        }
    }

    fn value(&self) -> Option<ValueId> {
        ValueId::new(self.number, self.next.fetch_add(1, Ordering::Relaxed))
    }

    fn bytes_of(&self, value: ValueId) -> Vec<u8> {
        let plan = &self.shared.plan;
        if plan.texts.is_empty() {
            return value.encode(plan.value_bytes);
        }
        let place = value.number() % plan.texts.len() as u64;
        value.encode_text(&plan.texts[place as usize])
    }

    /// The row that a value changes, in a table. Some keys change all the time, others rarely. Jobs
    /// have the same keys, and none in place of a deletion.
    fn row_of(&self, value: ValueId) -> Option<Row> {
        let is_row = self.target.kind == TopicKind::Table;
        let row = (is_row || self.sends_jobs).then(|| {
            let mixed = value.number().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
            let (choice, mixed) = (mixed % 8, mixed / 8);
            let key = match choice {
                0 => BUSY_KEYS + mixed % QUIET_KEYS,
                _ => mixed % BUSY_KEYS,
            };
            let (key, deleted) = (u32::try_from(key).unwrap_or_default(), choice == 1);
            Row { key, deleted }
        });
        row.filter(|row| is_row || !row.deleted)
    }

    fn record_of(&self, value: ValueId) -> ProducerRecord {
        let topic = Arc::clone(&self.target.topic);
        let record = match self.row_of(value) {
            None => ProducerRecord::new(topic, self.bytes_of(value)),
            Some(Row { key, deleted }) => {
                let key = key.to_string();
                let bytes = value.encode_text(key.as_bytes());
                if deleted {
                    ProducerRecord::tombstone(topic, key).header(VALUE_HEADER, bytes)
                } else {
                    ProducerRecord::new(topic, bytes).key(key)
                }
            }
        };
        record.partition(self.target.id)
    }

    fn acked(&mut self, value: ValueId, invoke: Moment, offset: Option<u64>) {
        let shared = &self.shared;
        self.note(value, invoke, Kind::Ok, Ok(offset));
        let gap = u64::try_from(self.last_ack.elapsed().as_millis()).unwrap_or(u64::MAX);
        shared.gap_ms_max.fetch_max(gap, Ordering::Relaxed);
        let partition = self.target.number as usize;
        shared.last_ack[partition].fetch_max(shared.recorder.now().ns(), Ordering::Relaxed);
        shared.acked_in[partition].fetch_add(1, Ordering::Relaxed);
        shared.acked.fetch_add(1, Ordering::Relaxed);
        self.last_ack = Instant::now();
    }

    async fn failed(&self, value: ValueId, invoke: Moment, error: &SendError) {
        tracing::debug!(%value, %error, "not acknowledged");
        let (kind, count) = if error.may_have_committed() {
            (Kind::Info, &self.shared.in_doubt)
        } else {
            (Kind::Fail, &self.shared.refused)
        };
        self.note(value, invoke, kind, Err(error.to_string()));
        count.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(PAUSE_AFTER_ERROR).await;
    }

    fn note(&self, value: ValueId, invoke: Moment, kind: Kind, sent: Result<Option<u64>, String>) {
        let op = Op::Send {
            partition: self.target.number,
            value,
            row: self.row_of(value),
            offset: *sent.as_ref().unwrap_or(&None),
            error: sent.err(),
        };
        let process = format!("producer-{}", self.number);
        self.shared.recorder.record(process, invoke, kind, op);
    }
}
