//! Results of the runs of a workload.

use anyhow::{Context, Result};
use serde::Serialize;

use crate::args::WorkloadArgs;
use crate::latency::Percentiles;
use crate::limit::{Limit, MeasuredLimit};
use crate::load::LoadOutcome;
use crate::median::{median, median_by};
use crate::pipelines::{Method, rate};

/// One run and the limit that was measured right before it.
#[derive(Debug)]
pub(crate) struct Run {
    limit: MeasuredLimit,
    records: u64,
    seconds: f64,
    records_per_s: f64,
    bytes_per_s: f64,
    latency: Percentiles,
    broker_cpu_s_per_gb: Option<f64>,
    broker_faults_per_mb: Option<f64>,
    client_cpu_s_per_gb: f64,
    broker_memory: Option<u64>,
}

impl Run {
    /// The figures of one run with values of `record_bytes`.
    #[allow(clippy::cast_precision_loss)] // bytes of one run, below 2^53
    pub(crate) fn new(limit: MeasuredLimit, outcome: &LoadOutcome, record_bytes: u64) -> Run {
        let gigabytes = (outcome.records * record_bytes) as f64 / 1e9;
        let per_gigabyte =
            |cpu: std::time::Duration| cpu.as_secs_f64() / gigabytes.max(f64::MIN_POSITIVE);
        let per_megabyte = |count: u64| count as f64 / (gigabytes * 1e3).max(f64::MIN_POSITIVE);
        Run {
            limit,
            records: outcome.records,
            seconds: outcome.elapsed.as_secs_f64(),
            records_per_s: rate(outcome.records, outcome.elapsed),
            bytes_per_s: rate(outcome.records * record_bytes, outcome.elapsed),
            latency: outcome.latencies.percentiles(),
            broker_cpu_s_per_gb: outcome.usage.broker_cpu.map(per_gigabyte),
            broker_faults_per_mb: outcome.usage.broker_faults.map(per_megabyte),
            client_cpu_s_per_gb: per_gigabyte(outcome.usage.client_cpu),
            broker_memory: outcome.usage.broker_memory,
        }
    }
}

/// One JSON object of `bench produce`, `consume` and `e2e`. Every figure is the median of the runs.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct WorkloadReport {
    pub(crate) workload: &'static str,
    pub(crate) record_bytes: u64,
    pub(crate) producers: u32,
    pub(crate) partitions: u32,
    pub(crate) replicas: u16,
    pub(crate) acks: &'static str,
    pub(crate) durability: &'static str,
    pub(crate) compression: String,
    /// Whether the workload used TLS, and so did the limit if it has a connection.
    pub(crate) tls: bool,
    /// The number of ACLs, if the client was an ordinary user.
    pub(crate) acls: Option<u32>,
    pub(crate) rate: Option<u64>,
    pub(crate) in_flight: Option<u32>,
    pub(crate) runs: usize,
    /// Records of all runs.
    pub(crate) records: u64,
    /// Length of one run.
    pub(crate) seconds: f64,
    pub(crate) records_per_s: f64,
    pub(crate) bytes_per_s: f64,
    /// The limit to which the workload is compared.
    pub(crate) limit: Limit,
    /// With `sink` and `source`: the method that was the faster one in most runs.
    pub(crate) limit_method: Option<Method>,
    pub(crate) limit_bytes_per_s: f64,
    pub(crate) ratio: f64,
    /// Beside `sink` with TLS: its rate with batches, checksums and background syncs.
    pub(crate) checked_limit_bytes_per_s: Option<f64>,
    /// The rate at which a plain file was written before the runs: several times lower on cold memory.
    pub(crate) plain_write_bytes_per_s: f64,
    pub(crate) latency_us: Percentiles,
    /// Latency of the limit, where it has one: `echo` and `fdatasync`.
    pub(crate) limit_latency_us: Option<Percentiles>,
    pub(crate) latency_ratio: Option<LatencyRatio>,
    /// CPU time of all brokers together.
    pub(crate) broker_cpu_s_per_gb: Option<f64>,
    /// Minor page faults of all brokers together. A buffer that is allocated anew for every request
    /// costs up to 244 per MB.
    pub(crate) broker_faults_per_mb: Option<f64>,
    pub(crate) client_cpu_s_per_gb: f64,
    /// Resident memory of a broker besides its mapped files.
    pub(crate) broker_memory_bytes: Option<u64>,
    /// Each single run, to show the variation of the machine.
    pub(crate) bytes_per_s_of_runs: Vec<f64>,
    pub(crate) limit_bytes_per_s_of_runs: Vec<f64>,
}

/// Latency of the workload divided by that of the limit.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct LatencyRatio {
    pub(crate) p50: f64,
    pub(crate) p99: f64,
}

impl WorkloadReport {
    /// The medians of the runs.
    pub(crate) fn of(
        workload: &'static str,
        limit: Limit,
        args: &WorkloadArgs,
        runs: &[Run],
    ) -> Result<WorkloadReport> {
        let latencies: Vec<_> = runs.iter().map(|run| run.latency).collect();
        let limit_latencies: Vec<_> = runs.iter().filter_map(|run| run.limit.latency).collect();
        let methods: Vec<_> = runs.iter().filter_map(|run| run.limit.method).collect();
        let latency_us = Percentiles::median_of(&latencies).context("no latency was measured")?;
        let limit_latency_us = Percentiles::median_of(&limit_latencies);
        let bytes_per_s = median_by(runs, |run| run.bytes_per_s)?;
        let limit_bytes_per_s = median_by(runs, |run| run.limit.bytes_per_s)?;
        Ok(WorkloadReport {
            workload,
            record_bytes: args.size,
            producers: args.producers,
            partitions: args.partitions,
            replicas: args.replicas,
            acks: highwater_terminal::acks::name(args.acks),
            durability: args.durability.name(),
            compression: args.compression.to_string(),
            tls: args.tls,
            acls: args.acls,
            rate: args.rate,
            in_flight: args.in_flight,
            runs: runs.len(),
            records: runs.iter().map(|run| run.records).sum(),
            seconds: median_by(runs, |run| run.seconds)?,
            records_per_s: median_by(runs, |run| run.records_per_s)?,
            bytes_per_s,
            limit,
            limit_method: Method::most_frequent(&methods),
            limit_bytes_per_s,
            ratio: bytes_per_s / limit_bytes_per_s,
            checked_limit_bytes_per_s: median(
                runs.iter().filter_map(|run| run.limit.checked_bytes_per_s),
            ),
            plain_write_bytes_per_s: median_by(runs, |run| run.limit.plain_write_bytes_per_s)?,
            latency_us,
            limit_latency_us,
            latency_ratio: limit_latency_us.map(|limit| LatencyRatio {
                p50: latency_us.p50 / limit.p50,
                p99: latency_us.p99 / limit.p99,
            }),
            broker_cpu_s_per_gb: median(runs.iter().filter_map(|run| run.broker_cpu_s_per_gb)),
            broker_faults_per_mb: median(runs.iter().filter_map(|run| run.broker_faults_per_mb)),
            client_cpu_s_per_gb: median_by(runs, |run| run.client_cpu_s_per_gb)?,
            broker_memory_bytes: runs.iter().filter_map(|run| run.broker_memory).max(),
            bytes_per_s_of_runs: runs.iter().map(|run| run.bytes_per_s).collect(),
            limit_bytes_per_s_of_runs: runs.iter().map(|run| run.limit.bytes_per_s).collect(),
        })
    }
}
