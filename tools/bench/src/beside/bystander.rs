//! A producer with keys and a pace of its own, whose topic the background work does not touch.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use highwater_client::ProducerRecord;
use tokio::task::JoinSet;

use crate::clients::{connect, local_runtime};
use crate::latency::{Latencies, Percentiles};
use crate::pace::{Pace, Schedule};
use crate::payload::Payload;

pub(crate) const TOPIC: &str = "highwater-bench";
const RECORD_BYTES: usize = 1024;
/// The default of Java's producer and of librdkafka.
const LINGER: Duration = Duration::from_millis(5);

/// Tells whether the producer has failed, after which the work is not worth waiting for.
pub(crate) type HasFailed<'a> = &'a dyn Fn() -> bool;

/// An idempotent producer with `acks=all`.
#[derive(Debug)]
pub(crate) struct Bystander {
    pub(crate) seeds: Vec<String>,
    pub(crate) per_second: u64,
    /// The records of this first time are not counted, because they find no connections and no journal.
    pub(crate) warm_up: Duration,
}

impl Bystander {
    /// Produces while `work` runs. Returns the latencies of the records that were due meanwhile, and the time of the work.
    pub(crate) fn measure(
        &self,
        work: impl FnOnce(HasFailed<'_>) -> Result<()>,
    ) -> Result<(Percentiles, Duration)> {
        let (is_warm, warmed) = mpsc::channel();
        let end = OnceLock::new();
        thread::scope(|scope| {
            let producer = scope.spawn(|| local_runtime()?.block_on(self.produce(is_warm, &end)));
            // A producer that has failed sends nothing, and its error is returned first.
            let worked = warmed.recv().map_err(anyhow::Error::from).and_then(|()| {
                let began = Instant::now();
                // Only a failure ends the producer before `end` is set.
                work(&|| producer.is_finished()).map(|()| began.elapsed())
            });
            end.get_or_init(Instant::now);
            let latencies = producer.join();
            let latencies = latencies.map_err(|_| anyhow!("the producer panicked"))??;
            Ok((latencies.percentiles(), worked?))
        })
    }

    /// Sends the records that are due before `end`, and at least one that counts. A latency counts from the time at which its
    /// record was due, so a stall that blocks the producer is not hidden.
    async fn produce(&self, is_warm: Sender<()>, end: &OnceLock<Instant>) -> Result<Latencies> {
        let client = connect(&self.seeds).await?;
        let producer = client.producer().linger(LINGER).build();
        let (pace, mut payload) = (Pace::new()?, Payload::new(RECORD_BYTES));
        let start = Instant::now();
        let schedule = Schedule::new(start, self.per_second);
        let first_counted = schedule.due_by(start + self.warm_up);
        let mut latencies = Latencies::new();
        let mut count = |wait: Range<Instant>| {
            if wait.start >= schedule.due(first_counted) {
                latencies.record(wait.end.saturating_duration_since(wait.start));
            }
        };
        // A task for each record, so that a slow partition does not delay the clock of the others.
        let mut pending = JoinSet::new();
        for number in 0.. {
            let due = schedule.due(number);
            if end.get().is_some_and(|end| due > *end) {
                break;
            }
            pace.wait_until(due).await?;
            let record = ProducerRecord::new(TOPIC, payload.next());
            let record = record.key(number.to_be_bytes().to_vec());
            let acknowledged = producer.enqueue(record).await?;
            pending.spawn(async move { acknowledged.await.map(|_| due..Instant::now()) });
            if number == first_counted {
                is_warm.send(()).context("the benchmark has ended")?;
            }
            while let Some(wait) = pending.try_join_next() {
                count(wait??);
            }
        }
        while let Some(wait) = pending.join_next().await {
            count(wait??);
        }
        Ok(latencies)
    }
}
