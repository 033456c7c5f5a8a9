//! `bench compaction --latency`: how much a pass of a broker delays the producer of another topic.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use highwater_client::{Client, NewTopic, ProducerRecord};
use highwater_rig::Cleanup;
use highwater_terminal::output::{Table, count};
use serde::Serialize;

use crate::clients::{connect, local_runtime};
use crate::compaction::{CompactionArgs, keys};
use crate::counter::read_counter;
use crate::latency::{Latencies, Percentiles};
use crate::median::median_by;
use crate::own_brokers;
use crate::payload::Payload;
use crate::scratch::Scratch;

const TABLE: &str = "highwater-bench-table";
const EVENTS: &str = "highwater-bench";
const RECORD_BYTES: usize = 1024;
/// The active segment is not compacted, so a log needs several.
const SEGMENTS: u64 = 4;
const SEGMENT_BYTES_MIN: u64 = 2 << 20;
const SEGMENT_BYTES_MAX: u64 = 256 << 20;
/// Interval of the looks at the broker's metrics.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
const PASS_TIMEOUT: Duration = Duration::from_secs(600);

/// One JSON object of `bench compaction --latency`. Every figure is the median of the runs.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct LatencyReport {
    runs: u32,
    /// During a pass.
    latency_us: Percentiles,
    /// For the same time after the pass.
    limit_latency_us: Percentiles,
    p99_ratio: f64,
}

/// Measures a producer during a pass, and after it.
pub(crate) fn measure_latency(args: &CompactionArgs, cleanup: &Cleanup) -> Result<LatencyReport> {
    ensure!(
        args.size >= SEGMENTS * SEGMENT_BYTES_MIN,
        "--latency needs a --size of at least 8MiB"
    );
    let scratch = Scratch::create(args.data_dir.as_deref(), cleanup)?;
    let mut broker = own_brokers::start(1, &[], &scratch, cleanup)?;
    let metrics = own_brokers::process(&broker)?.admin_address();
    let (mut during, mut after) = (Vec::new(), Vec::new());
    local_runtime()?.block_on(async {
        let client = connect(broker.seeds()).await?;
        let admin = client.admin();
        let events = NewTopic::new(EVENTS).partitions(1);
        admin.create_topic(events).await?;
        for _ in 0..args.repeat {
            fill(&client, args.size).await?;
            let before = passes(metrics).await?;
            let compact = [("cleanup.policy", Some("compact"))];
            admin.alter_configs(TABLE, compact).await?;
            let began = Instant::now();
            during.push(produce_until(&client, metrics, |passes| passes > before).await?);
            let until = Instant::now() + began.elapsed();
            after.push(produce_until(&client, metrics, |_| Instant::now() >= until).await?);
            admin.delete_topic(TABLE).await?;
        }
        anyhow::Ok(())
    })?;
    broker.stop_all()?;
    let pairs: Vec<_> = during.iter().zip(&after).collect();
    Ok(LatencyReport {
        runs: args.repeat,
        latency_us: Percentiles::median_of(&during).context("no run gave a figure")?,
        limit_latency_us: Percentiles::median_of(&after).context("no run gave a figure")?,
        p99_ratio: median_by(&pairs, |(during, after)| during.p99 / after.p99)?,
    })
}

/// Creates and fills a topic that is not compacted yet.
async fn fill(client: &Client, size: u64) -> Result<()> {
    let segment_bytes = (size / SEGMENTS).min(SEGMENT_BYTES_MAX).to_string();
    let topic = NewTopic::new(TABLE)
        .partitions(1)
        .config("segment.bytes", segment_bytes);
    client.admin().create_topic(topic).await?;
    let producer = client.producer().build();
    let mut payload = Payload::new(RECORD_BYTES);
    let mut last = None;
    for key in keys(size / RECORD_BYTES as u64) {
        let record = ProducerRecord::new(TABLE, payload.next()).key(key.to_vec());
        last = Some(producer.enqueue(record).await?);
    }
    last.context("there is no record")?.await?;
    Ok(())
}

/// Sends one record at a time until `is_done` holds for the number of completed passes.
async fn produce_until(
    client: &Client,
    metrics: SocketAddr,
    is_done: impl Fn(u64) -> bool,
) -> Result<Percentiles> {
    let producer = client.producer().linger(Duration::ZERO).build();
    let mut payload = Payload::new(RECORD_BYTES);
    let mut latencies = Latencies::new();
    let began = Instant::now();
    loop {
        let looked = Instant::now();
        while looked.elapsed() < LOOK_INTERVAL {
            let sent = Instant::now();
            let record = ProducerRecord::new(EVENTS, payload.next());
            producer.send(record).await?;
            latencies.record(sent.elapsed());
        }
        if is_done(passes(metrics).await?) {
            return Ok(latencies.percentiles());
        }
        ensure!(
            began.elapsed() < PASS_TIMEOUT,
            "no pass has ended within {PASS_TIMEOUT:?}"
        );
    }
}

async fn passes(metrics: SocketAddr) -> Result<u64> {
    read_counter(metrics, "highwater_compaction_passes_total").await
}

/// The latencies.
pub(crate) fn latency_text(report: &LatencyReport) -> String {
    let producers = [
        ("during a pass", report.latency_us),
        ("without one", report.limit_latency_us),
    ];
    let rows = Table::of(&producers)
        .text("PRODUCER", |(name, _)| (*name).to_owned())
        .figure("p50 µs", 0, |(_, latency)| latency.p50)
        .figure("p99 µs", 0, |(_, latency)| latency.p99)
        .figure("p99.9 µs", 0, |(_, latency)| latency.p999);
    let (ratio, runs) = (report.p99_ratio, count(report.runs.into(), "run"));
    format!("{rows}\nOne synced record at a time. Ratio of p99: {ratio:.2}. Median of {runs}.\n")
}
