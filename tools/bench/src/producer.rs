//! One producer under load, in one of three ways: as fast as possible, at a fixed rate, or with a
//! fixed number of unacknowledged records.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, Result};
use highwater_client::{PendingBatch, Producer, ProducerRecord};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::load::{LoadPlan, Recorder, Sent};
use crate::pace::{Pace, Schedule};
use crate::payload::Payload;

/// Bytes of records that are handed to the producer with one call.
const CHUNK_BYTES: usize = 256 << 10;
/// Calls with pending acknowledgements; the producer's own buffer is the tighter bound.
const CHUNKS_PENDING: usize = 4096;

/// Runs one producer to the end of its share.
pub(crate) async fn drive(
    producer: Producer,
    plan: LoadPlan,
    payload: Payload,
    index: u32,
    start: Instant,
    recorder: Recorder,
) -> Result<Sent> {
    let producers = u64::from(plan.producers);
    let share = Share {
        index: u64::from(index),
        producers,
        records: plan.records_max / producers
            + u64::from(u64::from(index) < plan.records_max % producers),
        end: plan.duration_max.map(|duration| start + duration),
    };
    match (plan.in_flight, plan.rate) {
        (Some(in_flight), _) => {
            keep_in_flight(producer, &plan, &payload, &share, in_flight, &recorder).await
        }
        (None, rate) => {
            let schedule = rate.map(|rate| Schedule::new(start, rate));
            stream(producer, &plan, payload, &share, schedule, recorder).await
        }
    }
}

/// The share of one producer in the load.
#[derive(Debug, Clone, Copy)]
struct Share {
    index: u64,
    producers: u64,
    records: u64,
    end: Option<Instant>,
}

impl Share {
    fn is_over(&self, sent: u64) -> bool {
        sent >= self.records || self.end.is_some_and(|end| Instant::now() >= end)
    }

    /// Number of this producer's record among the records of all producers.
    fn global(&self, record: u64) -> u64 {
        record * self.producers + self.index
    }

    /// Number of this producer's records among the first `global` records of all producers.
    fn ours_of(&self, global: u64) -> u64 {
        global.saturating_sub(self.index).div_ceil(self.producers)
    }
}

/// When the records of one call were due.
#[derive(Debug)]
enum Due {
    /// All together.
    At(Instant),
    /// Each by the schedule, from this one on.
    Scheduled {
        schedule: Schedule,
        share: Share,
        first: u64,
    },
}

/// Sends each record when it is due; without a schedule, as fast as possible.
async fn stream(
    producer: Producer,
    plan: &LoadPlan,
    mut payload: Payload,
    share: &Share,
    schedule: Option<Schedule>,
    recorder: Recorder,
) -> Result<Sent> {
    let chunk = (CHUNK_BYTES / plan.record_bytes).max(1) as u64;
    let pace = schedule.map(|_| Pace::new()).transpose()?;
    let (pending, collector) = collect_acks(recorder);
    let mut sent = 0;
    while !share.is_over(sent) {
        let (due_by_now, due) = match schedule.zip(pace.as_ref()) {
            None => (share.records, Due::At(Instant::now())),
            Some((schedule, pace)) => {
                pace.wait_until(schedule.due(share.global(sent))).await?;
                let due = Due::Scheduled {
                    schedule,
                    share: *share,
                    first: sent,
                };
                (share.ours_of(schedule.due_by(Instant::now())), due)
            }
        };
        let count = due_by_now
            .min(share.records)
            .saturating_sub(sent)
            .min(chunk);
        if count == 0 {
            continue;
        }
        let records = payload.next_many(usize::try_from(count)?);
        let batch = producer
            .enqueue_many(plan.topic.as_str(), None, records)
            .await?;
        if pending.send((due, batch)).await.is_err() {
            break; // the collector met an error and returns it below
        }
        sent += count;
    }
    drop(pending);
    let sent = collector.await;
    sent.context("the task that collects acknowledgements panicked")?
}

async fn keep_in_flight(
    producer: Producer,
    plan: &LoadPlan,
    payload: &Payload,
    share: &Share,
    in_flight: u32,
    recorder: &Recorder,
) -> Result<Sent> {
    let taken = Arc::new(AtomicU64::new(0));
    let topic: Arc<str> = plan.topic.as_str().into();
    let mut tasks = JoinSet::new();
    for _ in 0..in_flight {
        let (producer, topic, taken) = (producer.clone(), Arc::clone(&topic), Arc::clone(&taken));
        let mut payload = payload.clone();
        let (share, recorder) = (*share, Arc::clone(recorder));
        tasks.spawn(async move {
            let mut records = 0;
            while !share.is_over(taken.fetch_add(1, Ordering::Relaxed)) {
                let record = ProducerRecord::new(Arc::clone(&topic), payload.next());
                let begin = Instant::now();
                producer.send(record).await?;
                recorder.lock().record(begin.elapsed());
                records += 1;
            }
            anyhow::Ok(records)
        });
    }
    let mut records = 0;
    while let Some(done) = tasks.join_next().await {
        records += done.context("a sender panicked")??;
    }
    Ok(Sent {
        records,
        end: Instant::now(),
    })
}

type Collector = tokio::task::JoinHandle<Result<Sent>>;

/// Starts the task that waits for acknowledgements in the order in which records were sent.
fn collect_acks(recorder: Recorder) -> (mpsc::Sender<(Due, PendingBatch)>, Collector) {
    let (sender, mut receiver) = mpsc::channel::<(Due, PendingBatch)>(CHUNKS_PENDING);
    let collector = tokio::spawn(async move {
        let mut sent = Sent {
            records: 0,
            end: Instant::now(),
        };
        while let Some((due, batch)) = receiver.recv().await {
            let count = batch.await?.records();
            sent.end = Instant::now();
            sent.records += count;
            let mut latencies = recorder.lock();
            match due {
                Due::At(due) => latencies.record_many(sent.end - due, count),
                Due::Scheduled {
                    schedule,
                    share,
                    first,
                } => {
                    for record in first..first + count {
                        let due = schedule.due(share.global(record));
                        latencies.record(sent.end.saturating_duration_since(due));
                    }
                }
            }
        }
        Ok(sent)
    });
    (sender, collector)
}

#[cfg(test)]
mod tests {
    use super::Share;

    #[test]
    fn a_producers_record_index_round_trips_through_the_benchmark_wide_index() {
        for index in 0..3 {
            let share = Share {
                index,
                producers: 3,
                records: 10,
                end: None,
            };
            for record in 0..10 {
                let global = share.global(record);
                assert_eq!(share.ours_of(global), record);
                assert_eq!(share.ours_of(global + 1), record + 1);
            }
        }
    }
}
