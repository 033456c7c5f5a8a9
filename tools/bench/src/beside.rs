//! `bench beside`: how much each kind of background work delays the acknowledgements of another topic.

pub(crate) mod bystander;
mod work;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use highwater_rig::Cleanup;
use highwater_terminal::output::{Table, count, note};
use serde::Serialize;

use self::bystander::Bystander;
use self::work::{History, Work, idle};
use crate::args::parse_bytes;
use crate::cluster::Cluster;
use crate::latency::Percentiles;
use crate::median::median_by;
use crate::one_at_a_time::ComparisonArgs;
use crate::pipelines::rate;
use crate::scratch::Scratch;
use crate::tier::BareStore;

/// Options of `bench beside`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
--duration is the time for which the producer is measured alone. Beside the work, it is measured until that is done.
The store of `uploads` is a directory, unless `--set tier.store=URL` and the other `tier.*` settings name one.")]
pub(crate) struct BesideArgs {
    /// The kinds of background work [default: all]
    #[arg(value_name = "WORK")]
    kinds: Vec<Work>,
    /// Bytes of the topic that the work is done on
    #[arg(long, default_value = "1GiB", value_name = "BYTES", value_parser = parse_bytes)]
    size: u64,
    /// Records of 1 KiB that the producer sends in a second
    #[arg(long, default_value_t = 5000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    rate: u64,
    /// Partitions of the producer's topic
    #[arg(long, default_value_t = 24, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    partitions: u32,
    #[command(flatten)]
    comparison: ComparisonArgs,
}

/// One JSON object of `bench beside`.
#[derive(Debug, Serialize)]
pub(crate) struct BesideReport {
    bytes: u64,
    records_per_s: u64,
    partitions: u32,
    runs: u32,
    kinds: Vec<Row>,
}

/// One kind of work. Every figure is the median of the runs.
#[derive(Debug, Serialize)]
struct Row {
    work: &'static str,
    seconds: f64,
    /// The bytes of the topic, counted once however many replicas the work touches.
    bytes_per_s: f64,
    latency_us: Percentiles,
    alone_latency_us: Percentiles,
    p99_ratio: f64,
}

#[derive(Debug)]
struct Run {
    took: Duration,
    beside: Percentiles,
    alone: Percentiles,
}

/// Measures each kind of work in turn.
pub(crate) fn measure_beside(args: &BesideArgs, cleanup: &Cleanup) -> Result<BesideReport> {
    ensure!(
        args.size >= History::BYTES_MIN,
        "--size must be at least {}MiB, so that each partition has a complete segment",
        History::BYTES_MIN >> 20
    );
    let mut kinds = Vec::new();
    for work in Work::chosen(&args.kinds) {
        note(format!("Measuring beside {}.", work.name()));
        let runs = (0..args.comparison.repeat).map(|_| run(args, *work, cleanup));
        let runs = runs.collect::<Result<Vec<_>>>();
        let runs = runs.with_context(|| format!("measuring beside {}", work.name()))?;
        let median = |of: fn(&Run) -> Percentiles| {
            let figures: Vec<_> = runs.iter().map(of).collect();
            Percentiles::median_of(&figures).context("no run gave a figure")
        };
        kinds.push(Row {
            work: work.name(),
            seconds: median_by(&runs, |run| run.took.as_secs_f64())?,
            bytes_per_s: median_by(&runs, |run| rate(args.size, run.took))?,
            latency_us: median(|run| run.beside)?,
            alone_latency_us: median(|run| run.alone)?,
            p99_ratio: median_by(&runs, |run| run.beside.p99 / run.alone.p99)?,
        });
    }
    Ok(BesideReport {
        bytes: args.size,
        records_per_s: args.rate,
        partitions: args.partitions,
        runs: args.comparison.repeat,
        kinds,
    })
}

/// Each run has new brokers, which inherit no work from the last one.
fn run(args: &BesideArgs, work: Work, cleanup: &Cleanup) -> Result<Run> {
    let brokers = &args.comparison.brokers;
    let start = |settings: &[&str]| Cluster::start(&brokers.replacing(settings), cleanup);
    if work != Work::Uploads {
        return run_in(start(work.settings())?, args, work);
    }
    let scratch = Scratch::create(brokers.data_dir.as_deref(), cleanup)?;
    let store = BareStore::open(&brokers.settings, 0, &scratch)?;
    let measured = run_in(start(&[&store.setting()])?, args, work);
    let cleared = store.clear();
    measured.and_then(|run| cleared.map(|()| run))
}

fn run_in(mut cluster: Cluster, args: &BesideArgs, work: Work) -> Result<Run> {
    let duration = args.comparison.duration;
    cluster.create(bystander::TOPIC, args.partitions)?;
    let bystander = Bystander {
        seeds: cluster.seeds().to_vec(),
        per_second: args.rate,
        warm_up: duration,
    };
    // First, because scrubbing begins with the first complete segment, and never ends.
    let (alone, _) = bystander.measure(|has_failed| {
        idle(duration, has_failed);
        Ok(())
    })?;
    let history = History::prepare(work, &mut cluster, args.size)?;
    let (beside, took) =
        bystander.measure(|has_failed| history.work_on(&mut cluster, has_failed))?;
    cluster.close()?;
    Ok(Run {
        took,
        beside,
        alone,
    })
}

/// The results.
pub(crate) fn beside_text(report: &BesideReport) -> String {
    let rows = Table::of(&report.kinds)
        .text("WORK", |row| row.work.to_owned())
        .figure("SECONDS", 1, |row| row.seconds)
        .figure("MB/s", 0, |row| row.bytes_per_s / 1e6)
        .figure("p50 ms", 1, |row| row.latency_us.p50 / 1e3)
        .figure("p99 ms", 1, |row| row.latency_us.p99 / 1e3)
        .figure("MAX ms", 0, |row| row.latency_us.max / 1e3)
        .figure("ALONE p50", 1, |row| row.alone_latency_us.p50 / 1e3)
        .figure("ALONE p99", 1, |row| row.alone_latency_us.p99 / 1e3)
        .figure("RATIO OF p99", 1, |row| row.p99_ratio);
    format!(
        "{rows}\nThe producer sends {} a second to {} with three replicas. Median of {}.\n",
        count(report.records_per_s, "record"),
        count(report.partitions.into(), "partition"),
        count(report.runs.into(), "run")
    )
}
