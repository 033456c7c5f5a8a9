//! `bench catch-up`: how fast a restarted broker replicates the records that it missed.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use highwater_client::{Producer, ProducerRecord};
use highwater_rig::Cleanup;
use serde::Serialize;

use crate::args::parse_bytes;
use crate::cluster::{Cluster, ClusterArgs};
use crate::median::median_by;
use crate::payload::Payload;
use crate::pipelines::{self, rate};
use crate::warm::warm_memory;

const TOPIC: &str = "highwater-bench";
const RECORD_BYTES: usize = 1024;
/// Records in flight.
const RECORDS_AT_ONCE: usize = 8192;

/// Options of `bench catch-up`.
#[derive(Debug, Clone, Args)]
pub(crate) struct CatchUpArgs {
    /// Bytes to write while the broker is down
    #[arg(long, default_value = "1GB", value_name = "BYTES", value_parser = parse_bytes)]
    pub(crate) size: u64,
    /// Number of partitions of the topic
    #[arg(long, default_value_t = 6, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) partitions: u32,
    /// Limit for the replication rate of the broker in bytes per second
    /// (`replication.catchup.rate`) [default: no limit]
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    pub(crate) throttle: Option<u64>,
    /// Number of measurements; limit and catch-up alternate, and the medians are reported
    #[arg(long, default_value_t = 3, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) repeat: u32,
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
}

/// One JSON object of `bench catch-up`. Every figure is the median of the runs.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct CatchUpReport {
    pub(crate) bytes: u64,
    pub(crate) partitions: u32,
    pub(crate) throttle: Option<u64>,
    pub(crate) settings: Vec<String>,
    pub(crate) runs: u32,
    /// From the start of the process until the broker is ready.
    pub(crate) served_s: f64,
    /// From the start of the process until all its replicas are in sync.
    pub(crate) whole_s: f64,
    /// Average over `whole_s`.
    pub(crate) bytes_per_s: f64,
    /// A bare loopback stream received into a file.
    pub(crate) limit_bytes_per_s: f64,
    pub(crate) ratio: f64,
    pub(crate) bytes_per_s_of_runs: Vec<f64>,
    pub(crate) limit_bytes_per_s_of_runs: Vec<f64>,
}

#[derive(Debug)]
struct Run {
    served: Duration,
    whole: Duration,
    bytes_per_s: f64,
    limit: f64,
}

/// Measures the limit and a catching-up broker in turn.
pub(crate) fn measure_catch_up(args: &CatchUpArgs, cleanup: &Cleanup) -> Result<CatchUpReport> {
    let rate = args.throttle.map(|rate| rate.to_string());
    let rate = rate.as_deref().unwrap_or("unlimited");
    let throttle = format!("replication.catchup.rate={rate}");
    let mut cluster = Cluster::start(&args.cluster.with(&[&throttle]), cleanup)?;
    let mut runs = Vec::new();
    warm_memory();
    for _ in 0..args.repeat {
        let limit = pipelines::sink(&cluster.scratch, args.size)?.bytes_per_s;
        runs.push(run(&mut cluster, args, limit)?);
    }
    cluster.close()?;
    let bytes_per_s = median_by(&runs, |run| run.bytes_per_s)?;
    let limit_bytes_per_s = median_by(&runs, |run| run.limit)?;
    Ok(CatchUpReport {
        bytes: args.size,
        partitions: args.partitions,
        throttle: args.throttle,
        settings: args.cluster.settings.clone(),
        runs: args.repeat,
        served_s: median_by(&runs, |run| run.served.as_secs_f64())?,
        whole_s: median_by(&runs, |run| run.whole.as_secs_f64())?,
        bytes_per_s,
        limit_bytes_per_s,
        ratio: bytes_per_s / limit_bytes_per_s,
        bytes_per_s_of_runs: runs.iter().map(|run| run.bytes_per_s).collect(),
        limit_bytes_per_s_of_runs: runs.iter().map(|run| run.limit).collect(),
    })
}

fn run(cluster: &mut Cluster, args: &CatchUpArgs, limit: f64) -> Result<Run> {
    cluster.create(TOPIC, args.partitions)?;
    let away = cluster.node(false)?;
    cluster.stop_one(away)?;
    let written = write(cluster, &cluster.producer(), args)?;
    let began = Instant::now();
    cluster.restart(away)?;
    let served = began.elapsed();
    cluster.until_whole(TOPIC)?;
    let whole = began.elapsed();
    let described = cluster.admin.describe_topic(TOPIC);
    let described = cluster.runtime.block_on(described)?;
    let mut partitions = described.partitions.iter();
    let is_in_sync = partitions.all(|partition| partition.isr.contains(&away));
    ensure!(is_in_sync, "the broker fell out of sync again");
    let deletion = cluster.admin.delete_topic(TOPIC);
    cluster.runtime.block_on(deletion)?;
    Ok(Run {
        served,
        whole,
        bytes_per_s: rate(written, whole),
        limit,
    })
}

/// Writes records to all partitions; returns their bytes.
fn write(cluster: &Cluster, producer: &Producer, args: &CatchUpArgs) -> Result<u64> {
    let mut payload = Payload::new(RECORD_BYTES);
    let mut written = 0;
    let mut partitions = (0..args.partitions).cycle();
    while written < args.size {
        let partition = highwater_client::PartitionId::new(partitions.next().unwrap_or_default());
        let records = (0..RECORDS_AT_ONCE)
            .map(|_| ProducerRecord::new(TOPIC, payload.next()).partition(partition));
        let sent = cluster.runtime.block_on(producer.send_all(records));
        let sent = sent.into_iter().collect::<Result<Vec<_>, _>>()?;
        written += (sent.len() * RECORD_BYTES) as u64;
    }
    Ok(written)
}
