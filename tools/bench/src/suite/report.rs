//! The results of `bench suite`.

use std::time::Duration;

use highwater_terminal::output::{Table, bytes, or_dash};
use serde::Serialize;

use super::workloads::{FEW_TOPICS, MANY_TOPICS, Workload};
use crate::latency::{Latencies, Percentiles};
use crate::limit::Limit;
use crate::meter::Usage;
use crate::pipelines::rate;
use crate::report::{limit_name, megabytes};

/// What a client has done.
#[derive(Debug)]
pub(super) struct Work {
    pub(super) records: u64,
    pub(super) requests: u64,
    pub(super) latencies: Latencies,
}

impl Work {
    pub(super) fn new() -> Work {
        Work {
            records: 0,
            requests: 0,
            latencies: Latencies::new(),
        }
    }
}

/// The measured part of a workload.
#[derive(Debug)]
pub(super) struct Measured {
    pub(super) work: Work,
    pub(super) elapsed: Duration,
    pub(super) usage: Usage,
    pub(super) retries: u64,
}

/// The limit of the machine that was measured right before a workload.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reference {
    pub(super) limit: Limit,
    pub(super) bytes_per_s: f64,
    pub(super) latency: Option<Percentiles>,
}

/// The figures that only `sustained` has.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Sustained {
    pub(super) intended_bytes_per_s: u64,
    /// What retention has deleted.
    pub(super) deleted_bytes: u64,
    /// The part of that which the reader had not read.
    pub(super) missed_bytes: u64,
}

/// The figures of one workload. They have the names of those of `bench produce`, so that `bench compare` finds them.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Row {
    workload: &'static str,
    replicas: u16,
    seconds: f64,
    records: u64,
    requests: u64,
    retries: u64,
    records_per_s: f64,
    requests_per_s: f64,
    bytes_per_s: f64,
    latency_us: Percentiles,
    limit: Option<Limit>,
    limit_bytes_per_s: Option<f64>,
    limit_latency_us: Option<Percentiles>,
    ratio: Option<f64>,
    /// Of all brokers together, if the benchmark has started them.
    broker_cpu_s: Option<f64>,
    broker_cpu_us_per_request: Option<f64>,
    broker_cpu_s_per_gb: Option<f64>,
    client_cpu_us_per_request: Option<f64>,
    client_cpu_s_per_gb: Option<f64>,
    /// The most resident memory of a broker besides its mapped files.
    broker_memory_bytes: Option<u64>,
    pub(super) sustained: Option<Sustained>,
}

impl Row {
    pub(super) fn new(
        workload: &Workload,
        measured: &Measured,
        record_bytes: u64,
        reference: Option<Reference>,
    ) -> Row {
        let (work, usage, elapsed) = (&measured.work, measured.usage, measured.elapsed);
        let moved = work.records * record_bytes;
        let per = |cpu: Option<Duration>, count: u64, unit: f64| {
            let cpu = cpu.filter(|_| count > 0)?;
            Some(cpu.as_secs_f64() * unit / count as f64)
        };
        Row {
            workload: workload.name,
            replicas: workload.replicas,
            seconds: elapsed.as_secs_f64(),
            records: work.records,
            requests: work.requests,
            retries: measured.retries,
            records_per_s: rate(work.records, elapsed),
            requests_per_s: rate(work.requests, elapsed),
            bytes_per_s: rate(moved, elapsed),
            latency_us: work.latencies.percentiles(),
            limit: reference.map(|one| one.limit),
            limit_bytes_per_s: reference.map(|one| one.bytes_per_s),
            limit_latency_us: reference.and_then(|one| one.latency),
            ratio: reference.map(|one| rate(moved, elapsed) / one.bytes_per_s),
            broker_cpu_s: usage.broker_cpu.as_ref().map(Duration::as_secs_f64),
            broker_cpu_us_per_request: per(usage.broker_cpu, work.requests, 1e6),
            broker_cpu_s_per_gb: per(usage.broker_cpu, moved, 1e9),
            client_cpu_us_per_request: per(Some(usage.client_cpu), work.requests, 1e6),
            client_cpu_s_per_gb: per(Some(usage.client_cpu), moved, 1e9),
            broker_memory_bytes: usage.broker_memory,
            sustained: None,
        }
    }
}

/// The JSON object of `bench suite`.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct SuiteReport {
    workloads: Vec<Row>,
    /// The broker's CPU time for `many-topics` divided by that for `few-topics`.
    topics_cpu_ratio: Option<f64>,
}

impl SuiteReport {
    pub(super) fn of(workloads: Vec<Row>) -> SuiteReport {
        let cpu = |name: &str| {
            let row = workloads.iter().find(|row| row.workload == name)?;
            row.broker_cpu_s.filter(|seconds| *seconds > 0.0)
        };
        let both = cpu(MANY_TOPICS).zip(cpu(FEW_TOPICS));
        SuiteReport {
            topics_cpu_ratio: both.map(|(many, few)| many / few),
            workloads,
        }
    }
}

fn figure(value: Option<f64>, digits: usize) -> String {
    or_dash(value.map(|value| format!("{value:.digits$}")))
}

/// Rates, latencies and costs, as three tables.
pub(crate) fn suite_text(report: &SuiteReport) -> String {
    let table = || Table::of(&report.workloads).text("WORKLOAD", |row| row.workload.to_owned());
    let rates = table()
        .figure("SECONDS", 1, |row| row.seconds)
        .figure("REQUESTS/s", 0, |row| row.requests_per_s)
        .figure("RECORDS/s", 0, |row| row.records_per_s)
        .number("MB/s", |row| megabytes(row.bytes_per_s))
        .text("LIMIT", |row| or_dash(row.limit.map(limit_name)))
        .number("LIMIT MB/s", |row| {
            or_dash(row.limit_bytes_per_s.map(megabytes))
        })
        .number("RATIO", |row| figure(row.ratio, 2));
    let latencies = table()
        .figure("p50 µs", 0, |row| row.latency_us.p50)
        .figure("p99 µs", 0, |row| row.latency_us.p99)
        .figure("p99.9 µs", 0, |row| row.latency_us.p999)
        .figure("p99/p50", 1, |row| row.latency_us.p99 / row.latency_us.p50)
        .number("LIMIT p50 µs", |row| {
            figure(row.limit_latency_us.map(|limit| limit.p50), 0)
        })
        .number("LIMIT p99 µs", |row| {
            figure(row.limit_latency_us.map(|limit| limit.p99), 0)
        })
        .number("RETRIES", |row| row.retries.to_string());
    let costs = table()
        .number("BROKERS CPU s", |row| figure(row.broker_cpu_s, 2))
        .number("µs/REQUEST", |row| {
            figure(row.broker_cpu_us_per_request, 0)
        })
        .number("s/GB", |row| figure(row.broker_cpu_s_per_gb, 2))
        .number("MEMORY", |row| or_dash(row.broker_memory_bytes.map(bytes)))
        .number("CLIENT CPU µs/REQUEST", |row| {
            figure(row.client_cpu_us_per_request, 0)
        })
        .number("s/GB", |row| figure(row.client_cpu_s_per_gb, 2));
    let mut text = format!("{rates}\n{latencies}\n{costs}");
    if let Some(sustained) = report.workloads.iter().find_map(|row| row.sustained) {
        text.push_str(&format!(
            "\nThe intended rate of `sustained` was {} MB/s. Retention deleted {}, of which the reader missed {}.\n",
            megabytes(sustained.intended_bytes_per_s as f64),
            bytes(sustained.deleted_bytes),
            bytes(sustained.missed_bytes),
        ));
    }
    if let Some(ratio) = report.topics_cpu_ratio {
        text.push_str(&format!(
            "\n`{MANY_TOPICS}` took {ratio:.1} times the CPU time of `{FEW_TOPICS}`.\n"
        ));
    }
    text
}
