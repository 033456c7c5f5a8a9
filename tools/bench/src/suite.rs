//! `bench suite`: what the usual clients do, over Kafka's protocol, against any broker.
//!
//! [`workloads`] is the fixed set, and [`run`] has the steps of each. The [`producer`] and the [`reader`] use only standard
//! APIs, through [`client`] and [`connection`]; [`topic`] checks that the reader finds what was acknowledged.
//! A [`crowd`] has many clients instead, and the [`bare`] server as its limit.

pub(crate) mod bare;
mod client;
mod commits;
mod connection;
mod crowd;
mod crowd_clients;
pub(crate) mod descriptors;
mod device;
mod producer;
mod reader;
pub(crate) mod report;
mod run;
mod topic;
mod workloads;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use clap::builder::PossibleValuesParser;
use highwater_config::units::parse_duration;
use highwater_protocol::ids::TopicId;
use highwater_rig::{BrokerProcess, Cleanup, Cluster};
use highwater_terminal::interrupt::Interrupt;
use highwater_terminal::output::{count, note};

use self::client::Client;
use self::crowd::Stage;
use self::device::Devices;
use self::report::{Reference, Row, SuiteReport};
use self::run::Run;
use self::workloads::{Kind, WORKLOADS, Workload, choose};
use crate::args::parse_bytes;
use crate::clients::local_runtime;
use crate::cluster::ClusterArgs;
use crate::cpu::cpu_time;
use crate::limit::{Limit, one_at_a_time};
use crate::limits::PIPELINE_BYTES;
use crate::scratch::Scratch;
use crate::warm::warm_memory_for;
use crate::{disk, own_brokers, pipelines};

/// The rate of `sustained`, as a share of the disk's.
const DISK_SHARE: f64 = 0.7;

/// Options of `bench suite`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater bench suite
  highwater bench suite --bootstrap kafka-1:9092
  highwater bench suite small-batches lone --duration 2s -o json
  highwater bench compare --pairs 7 ./highwater-0.2 ./highwater -- suite small-batches")]
pub(crate) struct SuiteArgs {
    /// Workloads to run [default: all; with --bootstrap, those that the cluster has enough brokers for, without
    /// few-topics, many-topics and those that --clients applies to]
    #[arg(value_name = "WORKLOAD",
          value_parser = PossibleValuesParser::new(WORKLOADS.map(|workload| workload.name)))]
    workloads: Vec<String>,
    /// Measure this cluster instead of starting brokers: a listener with Kafka's protocol, without TLS or SASL
    #[arg(short = 'b', long, value_name = "HOST:PORT", value_delimiter = ',',
          conflicts_with_all = ["binary", "settings"])]
    bootstrap: Vec<String>,
    /// The processes of the brokers of --bootstrap, if they run on this machine: measure their CPU time, memory and writes
    #[arg(long, value_name = "PID", value_delimiter = ',', requires = "bootstrap",
          conflicts_with_all = ["binary", "settings"])]
    broker_pid: Vec<u32>,
    /// Start the brokers with this build of Highwater [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Stop writing after this time [default: 5s; sustained: 60s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    duration: Option<Duration>,
    /// Stop writing when the topic holds this much [default: 1GiB; sustained: 16GiB, of which retention keeps a quarter]
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    size: Option<u64>,
    /// Bytes per second of sustained [default: 0.7 of what the disk of --data-dir writes and syncs]
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    rate: Option<u64>,
    /// Topics that many-topics creates; few-topics creates a tenth
    #[arg(long, default_value_t = 5000, value_name = "N",
          value_parser = clap::value_parser!(u32).range(10..=100_000))]
    topics: u32,
    /// Clients of a workload that has many [default: fleet: 2000; fan-out: 500; many-groups: 1000; compressed-lz4 and
    /// compressed-zstd: 24; idle-connections: 10000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    clients: Option<u32>,
    /// Time limit for each workload, in addition to its duration
    #[arg(long, default_value = "5m", value_name = "TIME", value_parser = parse_duration)]
    timeout: Duration,
    /// Hold a few GiB of free memory warm, so that a hypervisor has it ready
    #[arg(long, default_value_t = true, value_name = "BOOL", action = clap::ArgAction::Set)]
    warm: bool,
    #[command(flatten)]
    brokers: ClusterArgs,
}

impl SuiteArgs {
    /// How long a workload writes, and how much its topic may hold.
    fn bounds(&self, kind: Kind) -> (Duration, u64) {
        let (seconds, size) = match kind {
            Kind::Sustained => (60, 16 << 30),
            _ => (5, 1 << 30),
        };
        let duration = self.duration.unwrap_or(Duration::from_secs(seconds));
        (duration, self.size.unwrap_or(size))
    }
}

/// Runs the workloads. After an interrupt it deletes its topics and returns.
pub(crate) fn measure_suite(
    args: &SuiteArgs,
    cleanup: &Cleanup,
    interrupt: &Interrupt,
) -> Result<SuiteReport> {
    for &pid in &args.broker_pid {
        ensure!(
            cpu_time(pid).is_some(),
            "--broker-pid: this machine has no process {pid}"
        );
    }
    let brokers = match args.bootstrap.is_empty() {
        true => None,
        false => Some(count_brokers(args)?),
    };
    let mut chosen = choose(&args.workloads, brokers)?;
    for workload in &mut chosen {
        if let (Kind::Crowd(crowd), Some(clients)) = (&mut workload.kind, args.clients) {
            crowd.resize(clients as usize);
        }
    }
    let are_named = !args.workloads.is_empty();
    let chosen = descriptors::fitting(chosen, descriptors::raise_limit(), are_named)?;
    if args.warm {
        let sizes = chosen.iter().map(|workload| args.bounds(workload.kind).1);
        warm_memory_for(sizes.max().unwrap_or(0));
    }
    let mut rows = Vec::new();
    for &workload in &chosen {
        ensure!(!interrupt.is_set(), "interrupted");
        let name = workload.name;
        note(format!("{name} ({} of {})", rows.len() + 1, chosen.len()));
        let row = measure(args, workload, cleanup, interrupt.clone());
        rows.push(row.with_context(|| format!("running {name}"))?);
    }
    Ok(SuiteReport::of(rows))
}

fn count_brokers(args: &SuiteArgs) -> Result<usize> {
    let client = Client::new(args.bootstrap.clone());
    let counting = client.within(args.timeout, "the first request", client.brokers());
    let brokers = local_runtime()?.block_on(counting);
    let brokers = brokers.context("connecting with Kafka's protocol, without TLS or SASL")?;
    ensure!(brokers > 0, "the cluster reports no broker");
    let size = count(brokers as u64, "broker");
    note(format!(
        "The cluster has {size}. The limits are those of this machine."
    ));
    Ok(brokers)
}

/// Runs one workload. Unless the user has named a cluster, it gets new brokers, which inherit no work and no memory.
fn measure(
    args: &SuiteArgs,
    workload: Workload,
    cleanup: &Cleanup,
    mut interrupt: Interrupt,
) -> Result<Row> {
    let scratch = Scratch::create(args.brokers.data_dir.as_deref(), cleanup)?;
    let (duration, size) = args.bounds(workload.kind);
    let mut reference = reference(&workload, duration, size, &scratch)?;
    let mut rate = args.rate;
    if let (Kind::Sustained, Some(disk)) = (workload.kind, &mut reference) {
        let rate = *rate.get_or_insert((disk.bytes_per_s * DISK_SHARE) as u64);
        // For as long as the workload, because a disk's stalls are rare. Another cluster's disk is out of reach.
        if args.bootstrap.is_empty() {
            let bytes = size.min((rate as f64 * duration.as_secs_f64()) as u64);
            let goes_on = |elapsed| elapsed < duration && !interrupt.is_set();
            let writes = disk::paced_writes(&scratch, rate, bytes, goes_on)?;
            disk.latency = Some(writes.percentiles());
        }
    }
    let (own, seeds) = match args.bootstrap.is_empty() {
        true => {
            let (program, settings) = (args.binary.as_deref(), &args.brokers.settings);
            let (own, seeds) =
                own_brokers::start_kafka(program, workload.replicas, settings, &scratch, cleanup)?;
            (Some(own), seeds)
        }
        false => (None, args.bootstrap.clone()),
    };
    let processes = own.iter().flat_map(Cluster::processes);
    let processes = processes.map(BrokerProcess::pid);
    let stage = match workload.kind {
        Kind::Crowd(_) => Some(Stage::start(&scratch, own.is_some())?),
        _ => None,
    };
    let topics = match workload.kind {
        Kind::Topics { divisor } => args.topics / divisor,
        _ => 1,
    };
    let prefix = format!("highwater-bench-{}", &TopicId::random().to_string()[..8]);
    // The disk of the user's brokers is known only if they run on this machine, and --data-dir names it.
    let is_disk_known =
        own.is_some() || (!args.broker_pid.is_empty() && args.brokers.data_dir.is_some());
    let run = Run {
        workload,
        duration,
        size,
        rate,
        reference,
        client: Arc::new(Client::new(seeds)),
        processes: processes.chain(args.broker_pid.iter().copied()).collect(),
        topics: (0..topics).map(|at| format!("{prefix}-{at}")).collect(),
        stage,
        devices: Devices::of(&scratch.disks()).filter(|_| is_disk_known),
    };
    let (client, runtime) = (&run.client, local_runtime()?);
    let row = runtime.block_on(async {
        tokio::select! {
            row = client.within(duration + args.timeout, workload.name, run.measure()) => row,
            () = interrupt.wait() => Err(anyhow!("interrupted")),
        }
    });
    if own.is_some() {
        return row;
    }
    let deleted = runtime.block_on(run.delete(args.timeout));
    if deleted.is_err() {
        note(format!("Topics or groups named {prefix}-* may be left."));
    }
    row.and_then(|row| deleted.map(|()| row))
}

/// Measures the limit of a workload, in a fraction of its time.
fn reference(
    workload: &Workload,
    duration: Duration,
    size: u64,
    scratch: &Scratch,
) -> Result<Option<Reference>> {
    let duration = (duration / 5).clamp(Duration::from_millis(50), Duration::from_secs(3));
    let size = size.clamp(1 << 20, PIPELINE_BYTES);
    let (limit, (bytes_per_s, latency)) = match workload.kind {
        Kind::Topics { .. } | Kind::Crowd(_) => return Ok(None),
        Kind::Consume => {
            let source = pipelines::source(scratch, size)?;
            (Limit::Source, (source.bytes_per_s, None))
        }
        Kind::Produce(shape) if shape.in_flight == 1 => {
            let bytes = usize::try_from(shape.record_bytes())?;
            let syncs = disk::fdatasync(scratch, bytes, duration)?;
            (Limit::Fdatasync, one_at_a_time(&syncs, bytes))
        }
        Kind::Produce(_) | Kind::Sustained => {
            let synced = disk::sequential_write_synced(scratch, size, duration)?;
            // Replicas share a disk, unless each has one of its own.
            let sharing = usize::from(workload.replicas).div_ceil(scratch.disks().len());
            let each = synced / sharing as f64;
            (Limit::SeqWriteSync, (each, None))
        }
    };
    Ok(Some(Reference {
        limit,
        bytes_per_s,
        latency,
    }))
}
