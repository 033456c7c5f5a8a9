//! The clients of a crowd. Each has its own connection, with one request in flight.
//!
//! The producers are not idempotent, so all can send the same batch, and compression costs the client nothing. For the same
//! reason they do not retry.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use highwater_client::moment;
use highwater_kafka::messages::api_versions::ApiVersionsRequest;
use highwater_kafka::messages::produce::PartitionProduceData;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::record_batch::{BatchError, verify_batch};
use parking_lot::Mutex;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::commits::{check_commit, commit_request};
use super::connection::{Connection, check};
use super::producer::produce_request;
use super::reader::{fetch_from, fetch_request};
use super::report::Work;
use super::workloads::{Activity, Crowd};
use crate::pace::Pace;
use crate::payload::Payload;

/// Each partition has one record before the crowd comes.
pub(super) const FIRST_OFFSET: u64 = 1;
pub(super) const VALUE_BYTES: u64 = 200;

/// What the clients of one server share.
#[derive(Debug)]
pub(super) struct Clients {
    crowd: Crowd,
    topic: String,
    batch: Bytes,
    /// For each partition or group, the number of requests that were acknowledged.
    acknowledged: Vec<AtomicU64>,
    work: Mutex<Work>,
    pub(super) fetches: AtomicU64,
    pub(super) records_read: AtomicU64,
}

impl Clients {
    pub(super) fn new(crowd: Crowd, topic: &str) -> Clients {
        let mut builder = BatchBuilder::new(crowd.compression, None);
        let (mut payload, time) = (Payload::of_words(VALUE_BYTES as usize), moment::now());
        for value in payload.next_many(crowd.batch_records as usize) {
            builder.push(time, None, Some(value), &[]);
        }
        Clients {
            crowd,
            topic: topic.to_owned(),
            batch: builder.build(),
            acknowledged: (0..crowd.senders).map(|_| AtomicU64::new(0)).collect(),
            work: Mutex::new(Work::new()),
            fetches: AtomicU64::new(0),
            records_read: AtomicU64::new(0),
        }
    }

    /// The offset that each group has committed.
    pub(super) fn committed(&self) -> Vec<u64> {
        self.acknowledged
            .iter()
            .map(|one| one.load(Relaxed))
            .collect()
    }

    /// The offset after the acknowledged records of a partition.
    pub(super) fn end(&self, partition: usize) -> u64 {
        FIRST_OFFSET + self.acknowledged[partition].load(Relaxed) * self.crowd.batch_records
    }

    /// Sends requests for `duration`, or until `size` bytes are stored. The connections stay open, so that closing them is not
    /// measured.
    pub(super) async fn send(
        self: &Arc<Self>,
        connections: &mut Vec<(usize, Connection)>,
        duration: Duration,
        size: u64,
    ) -> Result<Work> {
        let until = Instant::now() + duration;
        if self.crowd.activity == Activity::Idle {
            sleep(duration).await;
            // This shows that the server has kept every connection.
            for (number, connection) in connections {
                self.request(*number, connection, Instant::now()).await?;
            }
            return Ok(self.take_work());
        }
        let (mut tasks, mut turns) = (JoinSet::new(), Vec::new());
        for (number, mut connection) in std::mem::take(connections) {
            let (turn, mut own_turns) = unbounded_channel::<Instant>();
            turns.push(turn);
            let clients = Arc::clone(self);
            tasks.spawn(async move {
                while let Some(due) = own_turns.recv().await {
                    clients.request(number, &mut connection, due).await?;
                }
                while clients.crowd.interval.is_none() && clients.goes_on(until, size) {
                    clients
                        .request(number, &mut connection, Instant::now())
                        .await?;
                }
                anyhow::Ok((number, connection))
            });
        }
        if let Some(interval) = self.crowd.interval {
            let step = interval / u32::try_from(turns.len())?;
            // The tasks start first, which would otherwise delay the first requests.
            tokio::task::yield_now().await;
            let (pace, mut due) = (Pace::new()?, Instant::now());
            for turn in turns.iter().cycle() {
                pace.wait_until(due).await?;
                due += step;
                // A client ends early only with an error, which its task returns.
                if turn.send(Instant::now()).is_err() || due >= until || !self.goes_on(until, size)
                {
                    break;
                }
            }
        }
        drop(turns);
        while let Some(ended) = tasks.join_next().await {
            connections.push(ended??);
        }
        Ok(self.take_work())
    }

    fn take_work(&self) -> Work {
        std::mem::replace(&mut *self.work.lock(), Work::new())
    }

    /// However short a run is, it has a request.
    fn goes_on(&self, until: Instant, size: u64) -> bool {
        let work = self.work.lock();
        work.requests == 0 || (Instant::now() < until && work.stored_bytes < size)
    }

    async fn request(
        &self,
        number: usize,
        connection: &mut Connection,
        due: Instant,
    ) -> Result<()> {
        let (records, stored) = match self.crowd.activity {
            Activity::Produce | Activity::FanOut => {
                let partition = number % self.crowd.partitions;
                let written = self.produce(partition, connection).await;
                written.with_context(|| format!("writing partition {partition}"))?;
                (self.crowd.batch_records, self.batch.len())
            }
            Activity::Commit => {
                let offset = self.acknowledged[number].load(Relaxed) + 1;
                let request = commit_request(&self.topic, number, offset);
                check_commit(&connection.ask(&request).await?).context("committing")?;
                self.acknowledged[number].store(offset, Relaxed);
                let names = request.group_id.len() + self.topic.len();
                (0, names + size_of::<i32>() + size_of::<i64>())
            }
            Activity::Idle => {
                let response = connection.ask(&ApiVersionsRequest::default()).await?;
                check(response.error_code, None)?;
                (0, 0)
            }
        };
        let mut work = self.work.lock();
        work.latencies.record(due.elapsed());
        work.requests += 1;
        work.records += records;
        work.stored_bytes += stored as u64;
        Ok(())
    }

    async fn produce(&self, partition: usize, connection: &mut Connection) -> Result<()> {
        let data = PartitionProduceData {
            index: partition as i32,
            records: Some(self.batch.clone()),
        };
        let request = produce_request(&self.topic, vec![data]);
        let response = connection.ask(&request).await?;
        let topic = response.responses.first();
        let result = topic.and_then(|one| one.partition_responses.first());
        let result = result.context("the response is empty")?;
        check(result.error_code, result.error_message.as_deref())?;
        self.acknowledged[partition].fetch_add(1, Relaxed);
        Ok(())
    }

    /// Reads a partition from `position`, and checks its batches. With an `end`, the partition must end exactly there. Without
    /// one, the reader follows the tail until it fails or is cancelled.
    pub(super) async fn read(
        self: Arc<Self>,
        mut connection: Connection,
        partition: usize,
        mut position: u64,
        end: Option<u64>,
    ) -> Result<()> {
        while end.is_none_or(|end| position < end) {
            let request = fetch_request(&self.topic, vec![fetch_from(partition, position)]);
            let response = connection.ask(&request).await?;
            check(response.error_code, None)?;
            self.fetches.fetch_add(1, Relaxed);
            // A broker that throttles a reader answers without partitions.
            let topic = response.responses.first();
            let Some(data) = topic.and_then(|one| one.partitions.first()) else {
                continue;
            };
            check(data.error_code, None)?;
            if let Some(end) = end {
                ensure!(
                    data.high_watermark == end as i64,
                    "{end} records were acknowledged, but the partition ends at {}",
                    data.high_watermark
                );
            }
            let next = self.verify(data.records.as_deref().unwrap_or_default(), position)?;
            self.records_read.fetch_add(next - position, Relaxed);
            position = next;
        }
        Ok(())
    }

    /// Returns the offset after the whole batches in `records`.
    fn verify(&self, mut records: &[u8], mut position: u64) -> Result<u64> {
        loop {
            let header = match verify_batch(records) {
                Err(BatchError::TooShort { .. }) => return Ok(position),
                other => other.with_context(|| format!("offset {position} is damaged"))?,
            };
            ensure!(
                header.base_offset.get() == position
                    && u64::from(header.record_count) == self.crowd.batch_records,
                "offset {position} has another batch than the one that was sent"
            );
            position += self.crowd.batch_records;
            records = &records[header.batch_bytes as usize..];
        }
    }
}
