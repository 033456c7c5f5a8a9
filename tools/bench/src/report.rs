//! Reports of limits and workloads, as tables.

use highwater_terminal::output::{Column, Rows, Table, bytes, count};

use crate::latency::Percentiles;
use crate::limit::Limit;
use crate::limits::LimitsReport;
use crate::result::{LatencyRatio, WorkloadReport};

/// The limits of the machine.
pub(crate) fn limits_text(report: &LimitsReport) -> String {
    let mut rates = Rows::new(&[Column::Text("LIMIT"), Column::Number("GB/s")]);
    let sink = format!("sink: loopback to a fresh file ({})", report.sink_method);
    let source = format!("source: cached file to loopback ({})", report.source_method);
    let relay = format!(
        "relay: one stream to three files ({:.2} CPU s/GB)",
        report.relay_cpu_s_per_gb
    );
    for (name, rate) in [
        ("loopback, 1 stream", report.loopback_1),
        ("loopback, 2 streams", report.loopback_2),
        ("memcpy", report.memcpy),
        ("sequential write", report.seq_write),
        ("sequential write, fdatasync per MiB", report.seq_write_sync),
        (sink.as_str(), report.sink),
        (source.as_str(), report.source),
        (relay.as_str(), report.relay),
    ] {
        rates.push([name.to_owned(), gigabytes(rate)]);
    }
    let bytes = report.record_bytes;
    let latencies = latency_table(&[
        (format!("TCP echo of {bytes} B"), report.echo_us),
        (
            format!("append of {bytes} B and fdatasync"),
            report.fdatasync_us,
        ),
    ]);
    format!(
        "{rates}\n{latencies}\nMedian of {}.\n",
        count(report.runs.into(), "run")
    )
}

fn latency_table(latencies: &[(String, Percentiles)]) -> String {
    Table::of(latencies)
        .text("LATENCY µs", |(name, _)| name.clone())
        .figure("p50", 1, |(_, latency)| latency.p50)
        .figure("p90", 1, |(_, latency)| latency.p90)
        .figure("p99", 1, |(_, latency)| latency.p99)
        .figure("p99.9", 1, |(_, latency)| latency.p999)
        .figure("max", 1, |(_, latency)| latency.max)
        .to_string()
}

/// A figure that is only known of brokers that the benchmark has started.
fn if_known(figure: Option<f64>, digits: usize) -> String {
    figure.map_or_else(|| "?".to_owned(), |figure| format!("{figure:.digits$}"))
}

/// Gigabytes (10^9) with the digits that a benchmark can stand behind.
fn gigabytes(bytes: f64) -> String {
    format!("{:.2}", bytes / 1e9)
}

/// The results of a workload.
pub(crate) fn workload_text(report: &WorkloadReport) -> String {
    let rates = Table::of(std::slice::from_ref(report))
        .text("WORKLOAD", |report| report.workload.to_owned())
        .figure("RECORDS/s", 0, |report| report.records_per_s)
        .number("MB/s", |report| megabytes(report.bytes_per_s))
        .text("LIMIT", |report| match report.limit_method {
            Some(method) => format!("{} ({method})", limit_name(report.limit)),
            None => limit_name(report.limit).to_owned(),
        })
        .number("LIMIT MB/s", |report| megabytes(report.limit_bytes_per_s))
        .figure("RATIO", 2, |report| report.ratio)
        .number("BROKERS CPU s/GB", |report| {
            if_known(report.broker_cpu_s_per_gb, 2)
        })
        .number("FAULTS/MB", |report| {
            if_known(report.broker_faults_per_mb, 1)
        })
        .figure("CLIENT CPU s/GB", 2, |report| report.client_cpu_s_per_gb);
    let limit = limit_name(report.limit);
    let mut latencies = vec![(report.workload.to_owned(), report.latency_us)];
    latencies.extend(report.limit_latency_us.map(|us| (limit.to_owned(), us)));
    let latencies = latency_table(&latencies);
    let mut notes = format!(
        "{} of {} B, {}, {}, {}, acks {}, {}, compression {}.\n",
        count(report.records, "record"),
        report.record_bytes,
        count(report.producers.into(), "producer"),
        count(report.partitions.into(), "partition"),
        count(report.replicas.into(), "replica"),
        report.acks,
        report.durability,
        report.compression,
    );
    if report.tls {
        notes.push_str("All connections use TLS, also those of the limit.\n");
    }
    if let Some(checked) = report.checked_limit_bytes_per_s {
        let share = checked / report.limit_bytes_per_s;
        notes += &format!(
            "With batches of 1 KiB records, checksums and background syncs, one bare stream has a ratio of {share:.2}.\n"
        );
    }
    if let Some(acls) = report.acls {
        let acls = count(acls.into(), "ACL");
        notes.push_str(&format!("The user has {acls} and quotas.\n"));
    }
    let plain = gigabytes(report.plain_write_bytes_per_s);
    notes += &format!("Before the runs, a plain file was written at {plain} GB/s.\n");
    if let Some(LatencyRatio { p50, p99 }) = report.latency_ratio {
        notes += &format!("Latency against {limit}: p50 {p50:.2}x, p99 {p99:.2}x.\n");
    }
    if let Some(memory) = report.broker_memory_bytes.map(bytes) {
        notes += &format!("Memory of a broker besides mapped files: at most {memory}.\n");
    }
    let runs = count(report.runs as u64, "run");
    format!("{rates}\n{latencies}\n{notes}Median of {runs}.\n")
}

pub(crate) fn limit_name(limit: Limit) -> &'static str {
    match limit {
        Limit::Sink => "sink",
        Limit::Source => "source",
        Limit::SeqWriteSync => "write + fdatasync",
        Limit::Echo => "echo",
        Limit::Fdatasync => "fdatasync",
        Limit::Alone => "one broker alone",
    }
}

pub(crate) fn megabytes(bytes: f64) -> String {
    let megabytes = bytes / 1e6;
    if megabytes < 10.0 {
        format!("{megabytes:.2}")
    } else {
        format!("{megabytes:.0}")
    }
}
