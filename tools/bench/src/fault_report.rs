//! Reports of benchmarks with faults, as tables.

use highwater_terminal::output::{Column, Rows, Table, bytes, count, yes_or_no};

use crate::catch_up::CatchUpReport;
use crate::failover::{FailoverReport, Fault};
use crate::partitions::PartitionsReport;

/// How long each fault interrupted a producer and a consumer group.
pub(crate) fn failover_text(report: &FailoverReport) -> String {
    let rows = Table::of(&report.faults)
        .text("LEADER IS", |fault| fault_name(fault.fault).to_owned())
        .text("CONTROLLER TOO", |fault| yes_or_no(fault.is_controller))
        .number("TIMES", |fault| fault.unavailable_ms.len().to_string())
        .figure("NO RECORDS ms p50", 0, |fault| fault.unavailable_ms_p50)
        .figure("max", 0, |fault| fault.unavailable_ms_max)
        .figure("NO COMMITS ms p50", 0, |fault| {
            fault.commits_unavailable_ms_p50
        })
        .figure("max", 0, |fault| fault.commits_unavailable_ms_max)
        .number("ERRORS", |fault| fault.errors.to_string());
    let acknowledged = count(report.acknowledged, "record");
    let mut text = format!(
        "{rows}\n{}{acknowledged} acknowledged, none lost.\n",
        with_settings(&report.settings)
    );
    text.extend(report.skipped.iter().map(|skipped| {
        let (name, reason) = (fault_name(skipped.fault), &skipped.reason);
        format!("Skipped the rows \"{name}\": {reason}.\n")
    }));
    text
}

/// How fast a broker caught up.
pub(crate) fn catch_up_text(report: &CatchUpReport) -> String {
    let rows = Table::of(std::slice::from_ref(report))
        .text("WORKLOAD", |_| "catch-up".to_owned())
        .figure("MB/s", 0, |report| report.bytes_per_s / 1e6)
        .text("LIMIT", |_| "sink".to_owned())
        .figure("LIMIT MB/s", 0, |report| report.limit_bytes_per_s / 1e6)
        .figure("RATIO", 2, |report| report.ratio)
        .figure("SERVES AFTER s", 2, |report| report.served_s)
        .figure("IN SYNC AFTER s", 2, |report| report.whole_s);
    let throttle = report.throttle.map_or("no throttle".to_owned(), |rate| {
        format!("throttle {}/s", bytes(rate))
    });
    format!(
        "{rows}\n{}{}, {}, {throttle}; counted from the start of the process.\nMedian of {}.\n",
        with_settings(&report.settings),
        bytes(report.bytes),
        count(report.partitions.into(), "partition"),
        count(report.runs.into(), "run"),
    )
}

/// The results of a cluster with many partitions.
pub(crate) fn partitions_text(report: &PartitionsReport) -> String {
    let mut times = Rows::new(&[Column::Text("STEP"), Column::Number("SECONDS")]);
    let mut time =
        |step: &str, seconds: f64| times.push([step.to_owned(), format!("{seconds:.2}")]);
    time("topic created", report.created_s);
    time("all replicas in sync", report.whole_s);
    time("first record in each partition", report.filled_s);
    for loss in &report.losses {
        let who = if loss.was_controller {
            "controller"
        } else {
            "leader"
        };
        for (step, seconds) in [
            ("killed: new leaders for all partitions", loss.led_s),
            ("killed: all partitions writable", loss.writable_s),
            ("restarted: ready", loss.served_s),
            ("restarted: all in sync", loss.whole_s),
        ] {
            time(&format!("{who} {step}"), seconds);
        }
    }
    time("killed and restarted at once: ready", report.revived_s);
    let rewritten = "killed and restarted at once: all partitions written";
    time(rewritten, report.rewritten_s);
    time("stopped in order", report.stopped_s);
    time("started again: ready", report.opened_s);
    time("topic deleted", report.deleted_s);
    time("topic deleted: all files removed", report.removed_s);
    if report.topics > 0 {
        let topics = count(report.topics.into(), "topic");
        let step = format!("{topics} of one partition created");
        time(&step, report.topics_s);
    }
    let idle = Table::of(&report.idle)
        .number("IDLE BROKER", |broker| broker.node_id.to_string())
        .text("CONTROLLER", |broker| yes_or_no(broker.is_controller))
        .figure("CPU s", 2, |broker| broker.cpu_s)
        .figure("CPU %", 2, |broker| broker.cpu_s / report.idle_s * 100.0)
        .number("MEMORY", |broker| bytes(broker.memory_bytes));
    format!(
        "{times}\n{idle}\n{}{} with three replicas each; idle for {} s.\n",
        with_settings(&report.settings),
        count(report.partitions.into(), "partition"),
        report.idle_s
    )
}

fn fault_name(fault: Fault) -> &'static str {
    match fault {
        Fault::Kill => "killed",
        Fault::Restart => "killed, started at once",
        Fault::Stop => "stopped",
        Fault::Vanish => "suspended",
        Fault::HungDisk => "on a hung disk",
        Fault::Deaf => "deaf",
        Fault::LostZone => "in a lost zone",
    }
}

fn with_settings(settings: &[String]) -> String {
    if settings.is_empty() {
        String::new()
    } else {
        format!("With {}.\n", settings.join(", "))
    }
}
