//! Clients that do one small thing at a time and wait until it is on the disk, compared with producers that do the same.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use highwater_client::{Acks, NewTopic};
use highwater_protocol::compression::Compression;
use highwater_rig::{BrokerProcess, Cleanup, Cluster};
use highwater_terminal::output::{Table, count};
use serde::Serialize;

use crate::clients::{connect, local_runtime};
use crate::cluster::ClusterArgs;
use crate::latency::{Latencies, Percentiles};
use crate::load::{LoadPlan, run_load};
use crate::median::median_by;
use crate::own_brokers;
use crate::scratch::Scratch;

/// The topic of the producers.
const TOPIC: &str = "highwater-bench";
/// About the size of what a coordinator writes for each request.
const RECORD_BYTES: usize = 100;

/// Options of these measurements.
#[derive(Debug, Clone, Args)]
pub(crate) struct ComparisonArgs {
    /// Duration of each measurement
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = highwater_config::units::parse_duration)]
    pub(crate) duration: Duration,
    /// Number of measurements; what is compared alternates, and the medians are reported
    #[arg(long, default_value_t = 3, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) repeat: u32,
    #[command(flatten)]
    pub(crate) brokers: ClusterArgs,
}

impl ComparisonArgs {
    /// Runs a measurement with a broker of its own.
    pub(super) fn with_broker<T>(
        &self,
        cleanup: &Cleanup,
        measure: impl FnOnce(&mut Cluster) -> Result<T>,
    ) -> Result<T> {
        let scratch = Scratch::create(self.brokers.data_dir.as_deref(), cleanup)?;
        let mut broker = own_brokers::start(1, &self.brokers.settings, &scratch, cleanup)?;
        let measured = measure(&mut broker)?;
        broker.stop_all()?;
        Ok(measured)
    }

    /// Compares one client, and then `clients`. `measure` gets their number and that of the run.
    pub(super) fn compare(
        &self,
        broker: &Cluster,
        clients: u32,
        measure: impl Fn(u32, u32) -> Result<Load>,
    ) -> Result<Vec<Comparison>> {
        let mut counts = vec![1, clients];
        counts.dedup();
        let of = |clients| compare(broker, clients, self, |number| measure(clients, number));
        counts.into_iter().map(of).collect()
    }
}

/// What some clients did, and as many producers. Every figure is the median of the runs.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Comparison {
    pub(crate) clients: u32,
    pub(crate) per_s: f64,
    /// One record in flight for each producer, synced.
    pub(crate) limit_records_per_s: f64,
    pub(crate) ratio: f64,
    pub(crate) latency_us: Percentiles,
    pub(crate) limit_latency_us: Percentiles,
}

/// The result of one run.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) per_s: f64,
    latency: Percentiles,
}

impl Load {
    pub(super) fn of(latencies: &Latencies, elapsed: Duration) -> Self {
        Self {
            per_s: latencies.count() as f64 / elapsed.as_secs_f64(),
            latency: latencies.percentiles(),
        }
    }
}

/// Runs producers and `measure` in turn, which gets the number of the run.
fn compare(
    brokers: &Cluster,
    clients: u32,
    args: &ComparisonArgs,
    measure: impl Fn(u32) -> Result<Load>,
) -> Result<Comparison> {
    local_runtime()?.block_on(create_synced_topic(brokers.seeds(), TOPIC))?;
    let plan = LoadPlan {
        seeds: brokers.seeds().to_vec(),
        topic: TOPIC.to_owned(),
        partitions: 1,
        producers: clients,
        threads: 1,
        record_bytes: RECORD_BYTES,
        acks: Acks::All,
        batch_bytes: 1 << 20,
        linger: Duration::ZERO,
        compression: Compression::None,
        rate: None,
        in_flight: Some(1),
        records_max: u64::MAX,
        duration_max: Some(args.duration),
        brokers: brokers.processes().map(BrokerProcess::pid).collect(),
    };
    let (mut limits, mut loads) = (Vec::new(), Vec::new());
    for number in 0..args.repeat {
        let sent = run_load(&plan)?;
        limits.push(Load::of(&sent.latencies, sent.elapsed));
        loads.push(measure(number)?);
    }
    let per_s = |loads: &[Load]| median_by(loads, |load| load.per_s);
    let latency = |loads: &[Load]| {
        let all: Vec<_> = loads.iter().map(|load| load.latency).collect();
        Percentiles::median_of(&all).context("no run gave a figure")
    };
    let (own, limit) = (per_s(&loads)?, per_s(&limits)?);
    Ok(Comparison {
        clients,
        per_s: own,
        limit_records_per_s: limit,
        ratio: own / limit,
        latency_us: latency(&loads)?,
        limit_latency_us: latency(&limits)?,
    })
}

/// Creates a topic with one partition whose records are synced, unless it exists.
pub(super) async fn create_synced_topic(seeds: &[String], name: &str) -> Result<()> {
    let topic = NewTopic::new(name).partitions(1).if_not_exists();
    let topic = topic.config("durability", "synced");
    connect(seeds).await?.admin().create_topic(topic).await?;
    Ok(())
}

/// Comparisons; `what` says what the clients did.
pub(super) fn comparisons_text(what: &'static str, loads: &[Comparison], runs: u32) -> String {
    let rows = Table::of(loads)
        .number("CLIENTS", |load| load.clients.to_string())
        .figure(what, 0, |load| load.per_s)
        .figure("p50 µs", 0, |load| load.latency_us.p50)
        .figure("p99 µs", 0, |load| load.latency_us.p99)
        .text("LIMIT", |_| "synced producers".to_owned())
        .figure("RECORDS/s", 0, |load| load.limit_records_per_s)
        .figure("p50 µs", 0, |load| load.limit_latency_us.p50)
        .figure("p99 µs", 0, |load| load.limit_latency_us.p99)
        .figure("RATIO", 2, |load| load.ratio);
    let runs = count(runs.into(), "run");
    format!("{rows}\nEach client does one thing at a time. Median of {runs}.\n")
}
