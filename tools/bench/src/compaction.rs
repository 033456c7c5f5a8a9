//! `bench compaction`: how fast a log is compacted.
//!
//! There is no broker: the storage engine makes the same passes here, without `compaction.rate` and on an idle log.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use highwater_config::BrokerConfig;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{LeaderEpoch, PartitionId, Timestamp, TopicId, TopicName};
use highwater_rig::Cleanup;
use highwater_storage::compaction;
use highwater_storage::{
    Background, CompactionInput, CompactionOptions, CompactionStep, Engine, EngineOptions, Log,
    LogOptions, PartitionMeta,
};
use highwater_terminal::output::{Table, bytes, count};
use serde::Serialize;

use crate::args::parse_bytes;
use crate::cpu::own_cpu_time;
use crate::median::median_by;
use crate::payload::Payload;
use crate::pipelines::rate;
use crate::scratch::Scratch;

/// Bytes of values in a batch, as a producer under load sends it.
const BATCH_BYTES: u64 = 1 << 20;
/// Bytes of a step of a pass, and of a read of the copy.
const STEP_BYTES: usize = 1 << 20;
/// The time of all records and passes.
const NOW: Timestamp = Timestamp::from_millis(1_000_000);

/// Options of `bench compaction`.
#[derive(Debug, Clone, Args)]
pub(crate) struct CompactionArgs {
    /// Bytes of values in the log. There are half as many keys as records
    #[arg(long, default_value = "512MiB", value_name = "BYTES", value_parser = parse_bytes)]
    pub(crate) size: u64,
    /// Bytes of the value of each record; each size is measured in a log of its own
    #[arg(long, default_value = "1KiB,100", value_name = "BYTES", value_delimiter = ',',
          value_parser = parse_bytes)]
    pub(crate) record: Vec<u64>,
    /// Measure instead how much a pass in a broker delays a producer
    #[arg(long, conflicts_with = "record")]
    pub(crate) latency: bool,
    /// Number of measurements; limit and compaction alternate, and the medians are reported
    #[arg(long, default_value_t = 3, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) repeat: u32,
    /// Directory for the log (a new directory inside it is used and removed) [default: the current
    /// directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<std::path::PathBuf>,
}

/// One JSON object of `bench compaction`.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct CompactionReport {
    pub(crate) runs: u32,
    pub(crate) logs: Vec<CompactedLog>,
}

/// The log with one size of records. Every figure is the median of the runs.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct CompactedLog {
    pub(crate) record_bytes: u64,
    /// Bytes of the log before.
    pub(crate) bytes: u64,
    /// The part of them that is left.
    pub(crate) left: f64,
    /// Bytes of the log before, by the time until it was compacted.
    pub(crate) bytes_per_s: f64,
    /// The same bytes copied to another file and synced.
    pub(crate) limit_bytes_per_s: f64,
    pub(crate) ratio: f64,
    pub(crate) cpu_s_per_gb: f64,
}

#[derive(Debug)]
struct Run {
    bytes: u64,
    left: u64,
    took: Duration,
    cpu: Duration,
    limit: f64,
}

/// Measures the limit and a compaction in turn.
pub(crate) fn measure_compaction(
    args: &CompactionArgs,
    cleanup: &Cleanup,
) -> Result<CompactionReport> {
    let scratch = Scratch::create(args.data_dir.as_deref(), cleanup)?;
    let mut logs = Vec::new();
    for record_bytes in &args.record {
        let runs = (0..args.repeat).map(|_| run(&scratch, args.size, *record_bytes));
        let runs = runs.collect::<Result<Vec<_>>>()?;
        let bytes_per_s = median_by(&runs, |run| rate(run.bytes, run.took))?;
        let limit_bytes_per_s = median_by(&runs, |run| run.limit)?;
        logs.push(CompactedLog {
            record_bytes: *record_bytes,
            bytes: runs[0].bytes,
            left: runs[0].left as f64 / runs[0].bytes as f64,
            bytes_per_s,
            limit_bytes_per_s,
            ratio: bytes_per_s / limit_bytes_per_s,
            cpu_s_per_gb: median_by(&runs, |run| {
                run.cpu.as_secs_f64() / (run.bytes as f64 / 1e9)
            })?,
        });
    }
    Ok(CompactionReport {
        runs: args.repeat,
        logs,
    })
}

fn run(scratch: &Scratch, size: u64, record_bytes: u64) -> Result<Run> {
    let dir = scratch.new_directory(0)?;
    let options = EngineOptions {
        background: Background::Manual,
        ..EngineOptions::default()
    };
    let engine = Engine::open(&dir, options)?;
    engine.allow_compaction()?;
    let log = create(&engine)?;
    let records = fill(&log, size, record_bytes)?;
    log.roll()?;
    engine.run_pending();
    let bytes = log.size_bytes();
    let limit = copy_synced(scratch, log.dir())?;

    let input = CompactionInput {
        now: ExpiryTime::exact(NOW),
        stable_end: log.end(),
        high_watermark: log.end(),
        memory_bytes: usize::try_from(BrokerConfig::default().compaction.memory_bytes)?,
    };
    let cpu_before = own_cpu_time().context("reading the CPU time")?;
    let began = Instant::now();
    let mut removed = 0;
    // With more keys than the memory holds, it takes several passes.
    while let Some(mut pass) = compaction::begin(&log, &input)? {
        removed += loop {
            match pass.step(STEP_BYTES as u64, NOW)? {
                CompactionStep::Working(_) => {}
                CompactionStep::Done(report) => break report.records_removed,
                CompactionStep::Gone => anyhow::bail!("the log has changed during a pass"),
            }
        };
    }
    let took = began.elapsed();
    let cpu = own_cpu_time().context("reading the CPU time")?;
    ensure!(
        removed > records / 4,
        "only {removed} of {records} records were removed"
    );
    let left = log.size_bytes();
    drop(log);
    engine.close()?;
    drop(engine);
    fs::remove_dir_all(&dir).with_context(|| format!("removing {}", dir.display()))?;
    Ok(Run {
        bytes,
        left,
        took,
        cpu: cpu.saturating_sub(cpu_before),
        limit,
    })
}

fn create(engine: &Arc<Engine>) -> Result<Arc<Log>> {
    let meta = PartitionMeta {
        topic_id: TopicId::random(),
        topic: TopicName::new("highwater-bench")?,
        partition: PartitionId::ZERO,
    };
    let options = LogOptions {
        retention_ms: None,
        compaction: Some(CompactionOptions {
            lag_min_ms: 0,
            lag_max_ms: None,
            dirty_millionths_min: 0,
            tombstone_retention_ms: i64::MAX,
        }),
        ..LogOptions::default()
    };
    Ok(engine.create_log(meta, options)?)
}

/// The keys of so many records. They come back in no order, so that most batches lose some of their records.
pub(super) fn keys(records: u64) -> impl Iterator<Item = [u8; 8]> {
    let mut random = 1_u64;
    (0..records).map(move |_| {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        ((random >> 33) % (records / 2)).to_le_bytes()
    })
}

/// Writes records, and returns their number.
fn fill(log: &Log, size: u64, record_bytes: u64) -> Result<u64> {
    let records = (size / record_bytes).max(16);
    let in_batch = (BATCH_BYTES / record_bytes).max(1);
    let mut payload = Payload::new(usize::try_from(record_bytes)?);
    let mut keys = keys(records);
    let mut written = 0;
    while written < records {
        let mut builder = BatchBuilder::new(Compression::None, None);
        let now = in_batch.min(records - written);
        for (value, key) in payload.next_many(usize::try_from(now)?).zip(&mut keys) {
            builder.push(NOW, Some(&key), Some(value), &[]);
        }
        log.append(&builder.build(), LeaderEpoch::new(1), NOW)?;
        written += now;
    }
    Ok(records)
}

/// Copies the segments of a log one after the other, and syncs each copy. Returns bytes per second.
fn copy_synced(scratch: &Scratch, log: &Path) -> Result<f64> {
    const COPY: &str = "copy";
    let mut buffer = vec![0; STEP_BYTES];
    let (mut copied, mut took) = (0, Duration::ZERO);
    for entry in fs::read_dir(log)? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "log") {
            continue;
        }
        let began = Instant::now();
        let mut source = File::open(&path)?;
        let mut copy = File::create_new(scratch.path(COPY))?;
        loop {
            let read = source.read(&mut buffer)?;
            if read == 0 {
                break;
            }
            copy.write_all(&buffer[..read])?;
            copied += read as u64;
        }
        copy.sync_data()?;
        took += began.elapsed();
        scratch.remove_file(COPY)?;
    }
    Ok(rate(copied, took))
}

/// How fast logs were compacted.
pub(crate) fn compaction_text(report: &CompactionReport) -> String {
    let rows = Table::of(&report.logs)
        .number("RECORD", |log| bytes(log.record_bytes))
        .number("LOG", |log| bytes(log.bytes))
        .figure("LEFT %", 0, |log| log.left * 100.0)
        .figure("MB/s", 0, |log| log.bytes_per_s / 1e6)
        .text("LIMIT", |_| "copy + fdatasync".to_owned())
        .figure("LIMIT MB/s", 0, |log| log.limit_bytes_per_s / 1e6)
        .figure("RATIO", 2, |log| log.ratio)
        .figure("CPU s/GB", 2, |log| log.cpu_s_per_gb);
    let runs = count(report.runs.into(), "run");
    format!("{rows}\nWithout compaction.rate, on an idle log. Median of {runs}.\n")
}
