//! `bench limits`: everything this machine can do without a broker, measured in turn.

use std::time::Duration;

use anyhow::{Context, Result};
use highwater_rig::Cleanup;
use serde::Serialize;

use crate::args::WorkloadArgs;
use crate::latency::Percentiles;
use crate::limit::comparable_bytes;
use crate::median::median;
use crate::pipelines::Method;
use crate::scratch::Scratch;
use crate::{disk, echo, pipelines, relay};

/// Bytes that one run of a pipeline moves: long enough to measure, and below what the kernel lets
/// lie dirty in memory before it makes the writer wait for the disk.
pub(crate) const PIPELINE_BYTES: u64 = 2 << 30;
const DURATION_EACH: Duration = Duration::from_secs(1);

/// One JSON object of `bench limits`.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct LimitsReport {
    pub(crate) workload: &'static str,
    pub(crate) record_bytes: u64,
    pub(crate) runs: u32,
    pub(crate) loopback_1: f64,
    pub(crate) loopback_2: f64,
    pub(crate) memcpy: f64,
    pub(crate) seq_write: f64,
    pub(crate) seq_write_sync: f64,
    pub(crate) sink: f64,
    pub(crate) sink_method: Method,
    pub(crate) source: f64,
    pub(crate) source_method: Method,
    pub(crate) relay: f64,
    pub(crate) relay_cpu_s_per_gb: f64,
    pub(crate) echo_us: Percentiles,
    pub(crate) fdatasync_us: Percentiles,
}

/// Measures every limit once per run, in turn, and reports the median of each.
pub(crate) fn measure_limits(args: &WorkloadArgs, cleanup: &Cleanup) -> Result<LimitsReport> {
    let scratch = Scratch::of(args, cleanup)?;
    let duration = args.duration.unwrap_or(DURATION_EACH);
    let record_bytes = usize::try_from(args.size)?;
    let bytes = comparable_bytes(args);
    let mut rates: [Vec<f64>; 9] = Default::default();
    let (mut echoes, mut syncs) = (Vec::new(), Vec::new());
    let (mut sinks, mut sources) = (Vec::new(), Vec::new());
    for _ in 0..args.repeat {
        rates[0].push(pipelines::loopback(&scratch, 1, bytes)?);
        rates[1].push(pipelines::loopback(&scratch, 2, bytes)?);
        rates[2].push(disk::memcpy(duration / 4));
        rates[3].push(disk::sequential_write(&scratch, bytes)?);
        rates[4].push(disk::sequential_write_synced(&scratch, bytes, duration)?);
        let sink = pipelines::sink(&scratch, bytes)?;
        rates[5].push(sink.bytes_per_s);
        sinks.push(sink.method);
        let source = pipelines::source(&scratch, bytes)?;
        rates[6].push(source.bytes_per_s);
        sources.push(source.method);
        let relayed = relay::relay(&scratch, bytes / 4)?;
        rates[7].push(relayed.bytes_per_s);
        rates[8].push(relayed.cpu_s_per_gb);
        echoes.push(echo::echo(&scratch, record_bytes, duration)?.percentiles());
        syncs.push(disk::fdatasync(&scratch, record_bytes, duration)?.percentiles());
    }
    let middle = |index: usize| {
        median(rates[index].iter().copied()).context("no run of a limit gave a figure")
    };
    Ok(LimitsReport {
        workload: "limits",
        record_bytes: args.size,
        runs: args.repeat,
        loopback_1: middle(0)?,
        loopback_2: middle(1)?,
        memcpy: middle(2)?,
        seq_write: middle(3)?,
        seq_write_sync: middle(4)?,
        sink: middle(5)?,
        sink_method: Method::most_frequent(&sinks).context("no sink was measured")?,
        source: middle(6)?,
        source_method: Method::most_frequent(&sources).context("no source was measured")?,
        relay: middle(7)?,
        relay_cpu_s_per_gb: middle(8)?,
        echo_us: Percentiles::median_of(&echoes).context("no echo was measured")?,
        fdatasync_us: Percentiles::median_of(&syncs).context("no fdatasync was measured")?,
    })
}
