//! `bench tier`: what tiered storage costs producers, and how fast it uploads, reads and adds a replica.

mod bare;
mod topic;

use std::net::TcpListener;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use highwater_rig::Cleanup;
use serde::Serialize;

pub(crate) use self::bare::BareStore;
use self::topic::Topic;
use crate::args::parse_bytes;
use crate::cluster::{Cluster, ClusterArgs};
use crate::cpu::resident_anonymous;
use crate::figure::{Figure, Sample, figures_text};
use crate::pipelines::rate;
use crate::scratch::Scratch;
use crate::warm::warm_memory;

const UNPACED: &str = "tier.upload.rate=unlimited";
const CACHE_BYTES: u32 = 256 << 20;
const READERS: u64 = 200;
/// The larger topic of `replica` has this many times `--size`.
const LARGER: u64 = 20;

/// Options of `bench tier`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
The store is a directory beside the brokers' files, unless `--set tier.store=URL` and the other `tier.*` settings name one.
A new prefix inside it is used and removed; after an interruption, remove `highwater-bench-*` there.")]
pub(crate) struct TierArgs {
    /// What to measure
    #[arg(default_values = ["produce", "transfer", "replica"])]
    parts: Vec<Part>,
    /// Bytes of a topic; `replica` also writes one of 20 times this size
    #[arg(long, default_value = "1GiB", value_name = "BYTES", value_parser = parse_bytes)]
    size: u64,
    /// Number of measurements; limit and workload alternate, and the medians are reported
    #[arg(long, default_value_t = 3, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    repeat: u32,
    /// Hold a few GiB of free memory warm, so that a hypervisor has it ready
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    warm: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Part {
    /// A producer, while the store works and while it hangs
    Produce,
    /// The upload, one sequential reader, and the memory for 200 readers
    Transfer,
    /// The time until a new replica is in sync
    Replica,
}

/// One JSON object of `bench tier`.
#[derive(Debug, Serialize)]
pub(crate) struct TierReport {
    bytes: u64,
    runs: u32,
    figures: Vec<Figure>,
}

/// Measures each part with a cluster and a prefix of its own.
pub(crate) fn measure_tier(args: &TierArgs, cleanup: &Cleanup) -> Result<TierReport> {
    let scratch = Scratch::create(args.cluster.data_dir.as_deref(), cleanup)?;
    if args.warm {
        warm_memory();
    }
    let mut figures = Vec::new();
    for part in &args.parts {
        let store = BareStore::open(&args.cluster.settings, args.size, &scratch)?;
        let runs = match part {
            Part::Produce => produce(args, &store, &scratch, cleanup),
            Part::Transfer => transfer(args, &store, cleanup),
            Part::Replica => replica(args, &store, cleanup),
        };
        let cleared = store.clear();
        let runs = runs?;
        cleared?;
        for at in 0..runs[0].len() {
            figures.push(Figure::of(&runs, |run| run[at])?);
        }
    }
    Ok(TierReport {
        bytes: args.size,
        runs: args.repeat,
        figures,
    })
}

/// Starts brokers whose `settings` replace those of the user.
fn start(args: &TierArgs, settings: &[&str], cleanup: &Cleanup) -> Result<Cluster> {
    Cluster::start(&args.cluster.replacing(settings), cleanup)
}

fn produce(
    args: &TierArgs,
    store: &BareStore,
    scratch: &Scratch,
    cleanup: &Cleanup,
) -> Result<Vec<Vec<Sample>>> {
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let keys = tempfile::NamedTempFile::new_in(scratch.path(""))?;
    std::fs::write(
        &keys,
        "AWS_ACCESS_KEY_ID=none\nAWS_SECRET_ACCESS_KEY=none\n",
    )?;
    let hanging = [
        "tier.store=s3://silent",
        &format!("tier.endpoint=http://{}", silent.local_addr()?),
        &format!("tier.credentials={}", keys.path().display()),
    ];
    let hanging = start(args, &hanging, cleanup)?;
    let working = start(args, &[&store.setting()], cleanup)?;
    let write = |cluster: &Cluster, tiered: &str| -> Result<(f64, f64, f64)> {
        let topic = Topic::create(cluster, "written", tiered)?;
        let load = topic.write(args.size)?;
        let stored = topic.status()?.map_or(0, |status| status.stored_bytes);
        topic.delete()?;
        // Uploads end, and the files are freed.
        std::thread::sleep(load.elapsed.min(Duration::from_secs(2)));
        let p99_ms = load.latencies.percentiles().p99 / 1e3;
        Ok((
            rate(args.size, load.elapsed) / 1e6,
            p99_ms,
            rate(stored, load.elapsed),
        ))
    };
    let run = |_| {
        let (tiered, plain) = (write(&working, "on")?, write(&working, "off")?);
        let stalled = write(&hanging, "on")?;
        // A store on this machine takes its cores and its disk from the producer.
        let beside = store.while_uploading(tiered.2, || write(&working, "off"))?;
        Ok(vec![
            ("produce, MB/s", tiered.0, "not tiered", plain.0),
            (
                "produce, MB/s",
                tiered.0,
                "not tiered, beside bare uploads",
                beside.0,
            ),
            ("produce, p99 ms", tiered.1, "not tiered", plain.1),
            (
                "produce, p99 ms",
                tiered.1,
                "not tiered, beside bare uploads",
                beside.1,
            ),
            ("store hangs, MB/s", stalled.0, "not tiered", plain.0),
            ("store hangs, p99 ms", stalled.1, "not tiered", plain.1),
        ])
    };
    (0..args.repeat).map(run).collect()
}

#[allow(clippy::cast_precision_loss, reason = "bytes of memory, below 2^53")]
fn transfer(args: &TierArgs, store: &BareStore, cleanup: &Cleanup) -> Result<Vec<Vec<Sample>>> {
    let cache = format!("tier.cache.bytes={CACHE_BYTES}");
    let run = |_| {
        let [bare_upload, bare_read, relayed] = store.transfer(args.size)?;
        store.clear()?;
        let cluster = start(args, &[&store.setting(), UNPACED, &cache], cleanup)?;
        let topic = Topic::create(&cluster, "moved", "paused")?;
        topic.write(args.size)?;
        let began = Instant::now();
        topic.upload()?;
        let upload = rate(args.size, began.elapsed());
        topic.evict()?;
        let leader = cluster.process(topic.leader).context("the leader runs")?;
        let idle = resident_anonymous(leader).context("reading a broker's memory")?;
        let read = rate(args.size, topic.read(1, leader)?.0);
        let memory = topic.read(READERS, leader)?.1.saturating_sub(idle) as f64;
        cluster.close()?;
        store.clear()?;
        Ok(vec![
            (
                "upload, MB/s",
                upload / 1e6,
                "4 bare streams",
                bare_upload / 1e6,
            ),
            ("read, MB/s", read / 1e6, "4 bare streams", bare_read / 1e6),
            (
                "read, MB/s",
                read / 1e6,
                "the same, relayed to a reader",
                relayed / 1e6,
            ),
            (
                "200 readers, MB above idle",
                memory / 1e6,
                "the cache",
                f64::from(CACHE_BYTES) / 1e6,
            ),
        ])
    };
    (0..args.repeat).map(run).collect()
}

fn replica(args: &TierArgs, store: &BareStore, cleanup: &Cleanup) -> Result<Vec<Vec<Sample>>> {
    let cluster = start(args, &[&store.setting(), UNPACED], cleanup)?;
    let fill = |name, times| -> Result<Topic<'_>> {
        let topic = Topic::create(&cluster, name, "on")?;
        // In steps, so that the disk need not hold the topic twice. The last one stays local.
        for _ in 0..times {
            topic.evict()?;
            topic.write(args.size)?;
            topic.upload()?;
        }
        Ok(topic)
    };
    let (large, small) = (fill("large", LARGER)?, fill("small", 1)?);
    let run = |_| {
        let ms = |topic: &Topic<'_>| anyhow::Ok(topic.add_replica()?.as_secs_f64() * 1e3);
        Ok(vec![(
            "new replica, ms",
            ms(&large)?,
            "a 20th of the size",
            ms(&small)?,
        )])
    };
    (0..args.repeat).map(run).collect()
}

/// The report as a table.
pub(crate) fn tier_text(report: &TierReport) -> String {
    figures_text(&report.figures, report.runs)
}
