//! Producers under load: `produce` measures them, and `consume` fills its topic with them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use highwater_client::{Acks, Client, PartitionId, Producer, ProducerRecord};
use highwater_protocol::compression::Compression;
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::clients::local_runtime;
use crate::latency::Latencies;
use crate::limits::PIPELINE_BYTES;
use crate::meter::{Meter, Usage};
use crate::payload::Payload;
use crate::producer::drive;

/// Interval of the measurements of the broker's memory. Producers measure their own times, so a
/// late measurement at their end has no effect.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// Parameters of a load.
#[derive(Debug, Clone)]
pub(crate) struct LoadPlan {
    pub(crate) seeds: Vec<String>,
    pub(crate) topic: String,
    pub(crate) partitions: u32,
    pub(crate) producers: u32,
    pub(crate) threads: u32,
    pub(crate) record_bytes: usize,
    pub(crate) acks: Acks,
    pub(crate) batch_bytes: usize,
    pub(crate) linger: Duration,
    pub(crate) compression: Compression,
    pub(crate) rate: Option<u64>,
    pub(crate) in_flight: Option<u32>,
    pub(crate) records_max: u64,
    pub(crate) duration_max: Option<Duration>,
    /// Processes whose CPU time is counted.
    pub(crate) brokers: Vec<u32>,
}

impl LoadPlan {
    /// Records that are sent before the clock starts: every producer has sent one, and every partition has got one.
    pub(crate) fn first_records(&self) -> u32 {
        self.producers.max(self.partitions)
    }
}

/// Results of a load.
#[derive(Debug)]
pub(crate) struct LoadOutcome {
    /// Records that were acknowledged, within `elapsed`.
    pub(crate) records: u64,
    /// Records that were sent before the clock started.
    pub(crate) uncounted: u64,
    pub(crate) elapsed: Duration,
    pub(crate) latencies: Latencies,
    pub(crate) usage: Usage,
}

/// Results of one producer.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) records: u64,
    pub(crate) end: Instant,
}

/// The latencies of all producers of a thread. Histograms are large, so they are created and merged outside of the
/// measured time.
pub(crate) type Recorder = Arc<Mutex<Latencies>>;

/// Runs all producers to the end.
pub(crate) fn run_load(plan: &LoadPlan) -> Result<LoadOutcome> {
    let threads = plan.threads.clamp(1, plan.producers);
    // All are connected and have sent a record before the clock starts.
    let ready = Barrier::new(threads as usize + 1);
    let go = Barrier::new(threads as usize + 1);
    let failed = AtomicBool::new(false);
    let recorders = (0..threads).map(|_| Arc::new(Mutex::new(Latencies::new())));
    let recorders: Vec<Recorder> = recorders.collect();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..threads)
            .zip(&recorders)
            .map(|(number, recorder)| {
                let (ready, go, failed) = (&ready, &go, &failed);
                scope.spawn(move || run_thread(plan, number, threads, ready, go, failed, recorder))
            })
            .collect();
        ready.wait();
        let mut meter = Meter::start(&plan.brokers);
        let start = Instant::now();
        go.wait();
        while let Ok(meter) = &mut meter
            && !workers.iter().all(ScopedJoinHandle::is_finished)
        {
            meter.sample();
            thread::sleep(SAMPLE_INTERVAL);
        }
        let mut sent = Vec::new();
        for worker in workers {
            let joined = worker.join();
            sent.extend(joined.map_err(|_| anyhow!("a producer thread panicked"))??);
        }
        let usage = meter?.stop()?;
        let mut latencies = Latencies::new();
        for recorder in &recorders {
            latencies.merge(&recorder.lock());
        }
        let end = sent.iter().map(|sent| sent.end).max().unwrap_or(start);
        Ok(LoadOutcome {
            records: sent.iter().map(|sent| sent.records).sum(),
            uncounted: plan.first_records().into(),
            elapsed: end.saturating_duration_since(start),
            latencies,
            usage,
        })
    })
}

/// One thread with its share of the producers.
fn run_thread(
    plan: &LoadPlan,
    number: u32,
    threads: u32,
    ready: &Barrier,
    go: &Barrier,
    failed: &AtomicBool,
    recorder: &Recorder,
) -> Result<Vec<Sent>> {
    let payload = Payload::new(plan.record_bytes);
    let prepared = prepare_thread(plan, &payload, number, threads);
    if prepared.is_err() {
        failed.store(true, Ordering::Relaxed);
    }
    ready.wait();
    go.wait();
    let (runtime, producers) = prepared?;
    if failed.load(Ordering::Relaxed) {
        // The other thread returns the reason.
        return Ok(Vec::new());
    }
    runtime.block_on(async {
        let start = Instant::now();
        let mut tasks = JoinSet::new();
        for (index, producer) in producers {
            let (plan, payload, recorder) = (plan.clone(), payload.clone(), Arc::clone(recorder));
            tasks.spawn(drive(producer, plan, payload, index, start, recorder));
        }
        let mut sent = Vec::new();
        while let Some(done) = tasks.join_next().await {
            sent.push(done.context("a producer panicked")??);
        }
        Ok(sent)
    })
}

/// The runtime of one thread and its producers, each with its number and connection.
fn prepare_thread(
    plan: &LoadPlan,
    payload: &Payload,
    number: u32,
    threads: u32,
) -> Result<(Runtime, Vec<(u32, Producer)>)> {
    let runtime = local_runtime()?;
    let mut producers = Vec::new();
    for index in (number..plan.producers).step_by(threads as usize) {
        let producer = runtime.block_on(prepare_producer(plan, payload.clone(), index))?;
        producers.push((index, producer));
    }
    Ok((runtime, producers))
}

/// Connects a client with a producer, as the plan says.
pub(crate) async fn connect(plan: &LoadPlan) -> Result<(Client, Producer)> {
    let client = crate::clients::connect(&plan.seeds).await?;
    let producer = client
        .producer()
        .acks(plan.acks)
        .linger(plan.linger)
        .batch_bytes(plan.batch_bytes)
        .compression(plan.compression)
        .build();
    Ok((client, producer))
}

async fn prepare_producer(plan: &LoadPlan, payload: Payload, index: u32) -> Result<Producer> {
    let (client, producer) = connect(plan).await?;
    let acknowledged = match plan.acks {
        Acks::None => client.producer().acks(Acks::Leader).build(),
        _ => producer.clone(),
    };
    send_first_records(&acknowledged, plan, payload, index).await?;
    Ok(producer)
}

/// Sends one producer's share of the first records, for which partitions create their segments.
pub(crate) async fn send_first_records(
    producer: &Producer,
    plan: &LoadPlan,
    mut payload: Payload,
    index: u32,
) -> Result<()> {
    let bytes = u64::from(plan.first_records()).saturating_mul(plan.record_bytes as u64);
    ensure!(
        bytes <= PIPELINE_BYTES,
        "a first record for each partition and producer takes {bytes} bytes, and the run would measure their way to the \
         disk; lower --size, --partitions or --producers"
    );
    let numbers = (index..plan.first_records()).step_by(plan.producers as usize);
    let records = numbers.map(|number| {
        let partition = PartitionId::new(number % plan.partitions);
        ProducerRecord::new(plan.topic.as_str(), payload.next()).partition(partition)
    });
    for sent in producer.send_all(records).await {
        sent?;
    }
    Ok(())
}
