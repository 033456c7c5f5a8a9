//! The results of `bench suite`.

use std::time::Duration;

use highwater_terminal::output::{Table, bytes, or_dash};
use serde::Serialize;

use super::device::DeviceWork;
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
    /// The bytes of the batches or commits that were sent.
    pub(super) stored_bytes: u64,
    pub(super) requests: u64,
    pub(super) latencies: Latencies,
}

impl Work {
    pub(super) fn new() -> Work {
        Work {
            records: 0,
            stored_bytes: 0,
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
    pub(super) disk: Option<DeviceWork>,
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

/// The figures of the bare server under the same crowd.
#[derive(Debug, Clone, Copy, Serialize)]
struct Bare {
    requests_per_s: f64,
    latency_us: Percentiles,
    without_readers_p50_us: Option<f64>,
    cpu_us_per_request: Option<f64>,
    memory_bytes: Option<u64>,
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
    /// Of all brokers together, if their processes are known.
    broker_cpu_s: Option<f64>,
    broker_cpu_us_per_request: Option<f64>,
    broker_cpu_s_per_gb: Option<f64>,
    client_cpu_us_per_request: Option<f64>,
    client_cpu_s_per_gb: Option<f64>,
    /// The most resident memory of a broker besides its mapped files.
    broker_memory_bytes: Option<u64>,
    /// Of all replicas together.
    stored_bytes: u64,
    broker_written_bytes: Option<u64>,
    written_per_stored: Option<f64>,
    /// The figures of the disk include the work of other processes.
    disk_operations_per_s: Option<f64>,
    disk_flushes_per_s: Option<f64>,
    disk_written_per_stored: Option<f64>,
    pub(super) sustained: Option<Sustained>,
    /// This figure and the following ones are those of a crowd.
    connections: Option<usize>,
    bare: Option<Bare>,
    cpu_over_bare: Option<f64>,
    without_readers_p50_us: Option<f64>,
    p50_over_without_readers: Option<f64>,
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
        let stored_bytes = work.stored_bytes * u64::from(workload.replicas);
        let written = usage.broker_written.map(|written| written as f64);
        let disk_written = measured.disk.map(|disk| disk.written_bytes as f64);
        let flushes = measured.disk.and_then(|disk| disk.flushes);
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
            stored_bytes,
            broker_written_bytes: usage.broker_written,
            written_per_stored: quotient(written, Some(stored_bytes as f64)),
            disk_operations_per_s: measured.disk.map(|disk| rate(disk.operations, elapsed)),
            disk_flushes_per_s: flushes.map(|count| rate(count, elapsed)),
            disk_written_per_stored: quotient(disk_written, Some(stored_bytes as f64)),
            sustained: None,
            connections: None,
            bare: None,
            cpu_over_bare: None,
            without_readers_p50_us: None,
            p50_over_without_readers: None,
        }
    }

    /// Adds the latency that the producer of a fan-out had alone.
    pub(super) fn without_readers(&mut self, latency: Option<Percentiles>) {
        let alone = latency.map(|latency| latency.p50);
        self.without_readers_p50_us = alone;
        self.p50_over_without_readers = quotient(Some(self.latency_us.p50), alone);
    }

    /// Adds the figures of the same crowd against the bare server.
    pub(super) fn beside_bare(&mut self, bare: &Row, connections: usize) {
        let cpu_us_per_request = bare.broker_cpu_us_per_request;
        self.connections = Some(connections);
        self.limit_latency_us = Some(bare.latency_us);
        self.cpu_over_bare = quotient(self.broker_cpu_us_per_request, cpu_us_per_request);
        self.bare = Some(Bare {
            requests_per_s: bare.requests_per_s,
            latency_us: bare.latency_us,
            without_readers_p50_us: bare.without_readers_p50_us,
            cpu_us_per_request,
            memory_bytes: bare.broker_memory_bytes,
        });
    }
}

fn quotient(dividend: Option<f64>, divisor: Option<f64>) -> Option<f64> {
    Some(dividend? / divisor.filter(|divisor| *divisor > 0.0)?)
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

/// The work of the brokers' disk, or nothing if it is unknown.
fn disk_text(rows: &[Row]) -> String {
    if rows.iter().all(|row| row.disk_operations_per_s.is_none()) {
        return String::new();
    }
    let table = Table::of(rows)
        .text("WORKLOAD", |row| row.workload.to_owned())
        .number("DISK OPERATIONS/s", |row| {
            figure(row.disk_operations_per_s, 0)
        })
        .number("FLUSHES/s", |row| figure(row.disk_flushes_per_s, 0))
        .number("DISK WRITTEN/STORED", |row| {
            figure(row.disk_written_per_stored, 2)
        });
    format!("\n{table}")
}

/// The crowds beside the bare server, or nothing if there are none.
fn crowds_text(rows: &[Row]) -> String {
    let crowds: Vec<(&Row, Bare)> = rows
        .iter()
        .filter_map(|row| Some((row, row.bare?)))
        .collect();
    if crowds.is_empty() {
        return String::new();
    }
    let table = Table::of(&crowds)
        .text("WORKLOAD", |(row, _)| row.workload.to_owned())
        .number("CONNECTIONS", |(row, _)| or_dash(row.connections))
        .figure("BARE REQUESTS/s", 0, |(_, bare)| bare.requests_per_s)
        .number("µs/REQUEST", |(_, bare)| {
            figure(bare.cpu_us_per_request, 1)
        })
        .number("MEMORY", |(_, bare)| or_dash(bare.memory_bytes.map(bytes)))
        .number("BROKERS CPU/BARE", |(row, _)| figure(row.cpu_over_bare, 2));
    let mut text = format!("\n{table}");
    for (row, bare) in &crowds {
        if let Some((alone, bare_alone)) =
            row.without_readers_p50_us.zip(bare.without_readers_p50_us)
        {
            text.push_str(&format!(
                "\nIn `{}`, the p50 of an acknowledgement was {:.0} µs with the readers and {alone:.0} µs without. The bare server had {:.0} and {bare_alone:.0} µs.\n",
                row.workload, row.latency_us.p50, bare.latency_us.p50,
            ));
        }
    }
    text
}

/// Rates, latencies, costs, the disk and crowds, each as a table.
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
            figure(row.broker_cpu_us_per_request, 1)
        })
        .number("s/GB", |row| figure(row.broker_cpu_s_per_gb, 2))
        .number("MEMORY", |row| or_dash(row.broker_memory_bytes.map(bytes)))
        .number("WRITTEN/STORED", |row| figure(row.written_per_stored, 2))
        .number("CLIENT CPU µs/REQUEST", |row| {
            figure(row.client_cpu_us_per_request, 0)
        })
        .number("s/GB", |row| figure(row.client_cpu_s_per_gb, 2));
    let mut text = format!("{rates}\n{latencies}\n{costs}");
    text.push_str(&disk_text(&report.workloads));
    text.push_str(&crowds_text(&report.workloads));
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
