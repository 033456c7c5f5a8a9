//! Clocks, limits of the machines, and the load that clients cause.

use std::time::Duration;

use crate::check::{Check, Evaluator, NOTE, Seen, WARNING, alert, despite, grown};
use crate::finding::Subject;
use crate::reading::Reading;
use crate::snapshot::{ClusterSnapshot, Part};
use crate::text::{count, short_duration};
use crate::usage::{Usage, only_label};

/// Clocks may differ by this much.
const SKEW_MAX: Duration = Duration::from_secs(2);

/// A lower limit of file descriptors is a finding.
const FILES_MIN: u64 = 8192;

/// Fewer batches in the last 10 to 20 seconds cost too little to mention.
const TINY_BATCHES_MIN: u64 = 2000;

pub(super) const CHECKS: &[Check] = &[
    Check {
        code: "clock-skew",
        title: "Clocks differ",
        meaning: "A broker's clock is more than 2 seconds from those of the other brokers, or from the observer's. Of three or more clocks, one wrong one is outvoted. Of two, one that is behind stops expiry, and one that is ahead can stamp the future. A single broker follows its clock, as does a cluster in which most clocks are wrong: records can then be deleted early, from 10 minutes after a jump or a start. Certificates and tokens are checked by each broker's own clock.",
        remedy: "Run NTP or chrony on every machine.",
        alert: alert(
            "abs(highwater_clock_seconds - timestamp(highwater_clock_seconds)) > 2",
            2,
        ),
        evaluator: Evaluator::ClusterSnapshot(clock_skew),
        ..WARNING
    },
    Check {
        code: "file-limit",
        title: "A broker is short of file descriptors",
        meaning: "The limit is below 8,192, or more than 80% of it is used. The broker accepts fewer connections, and partitions beyond an eighth of the limit open their file for each write.",
        remedy: "Raise the hard limit (`ulimit -Hn`, or `LimitNOFILE` with systemd) to 65536 or more, and restart the broker.",
        see: Some("operating/OPERATIONS.md#limits-for-clients"),
        alert: alert(
            "(process_max_fds < 8192 or process_open_fds > 0.8 * process_max_fds) and on (job, instance) highwater_build_info",
            10,
        ),
        evaluator: Evaluator::Broker(|reading| {
            let limit = reading.load.open_files_max?;
            let open = reading.load.open_files.unwrap_or(0);
            let is_short = limit < FILES_MIN || open > limit / 5 * 4;
            is_short.then(|| format!("may open {limit} files, and has {open} open"))
        }),
        ..WARNING
    },
    Check {
        code: "connections-refused",
        title: "Connections are refused",
        meaning: "There are more connections than `network.connections.max`, or too many from one address.",
        remedy: "Find the client that opens them, or raise `network.connections.max` or `network.connections.per.ip.max`. `GET /v1/limits` shows the limits in force.",
        see: Some("operating/OPERATIONS.md#limits-for-clients"),
        alert: alert("increase(highwater_connections_refused_total[10m]) > 0", 0),
        evaluator: Evaluator::Recent(connections_refused),
        ..WARNING
    },
    Check {
        code: "resource-short",
        title: "A broker is running out of a resource",
        meaning: "It uses 90% of the threads, mappings, inodes, memory or address space that it may have, or new replicas wait for inodes, memory, disk space or file descriptors. No records are lost, and what waits goes on when there is enough again.",
        remedy: "Raise the limit: `TasksMax` or `ulimit -u` for threads, `vm.max_map_count` for mappings, that of the container for memory, `ulimit -v` for address space. For inodes, enlarge the file system, or delete topics with many partitions or tiny segments. The broker's log says what new replicas wait for.",
        see: Some("reference/LIMITS.md#when-a-resource-runs-out"),
        alert: alert(
            "highwater_resource_used{resource!=\"descriptors\"} >= 0.9 * highwater_resource_limit or highwater_replicas_waiting > 0",
            5,
        ),
        evaluator: Evaluator::Broker(resource_short),
        ..WARNING
    },
    Check {
        code: "too-many-producers",
        title: "A broker cannot remember all producers",
        meaning: "More idempotent producers have written within 10 minutes than a partition or the broker has room for. New producers wait, and known ones go on.",
        remedy: "Let applications keep their producers, instead of creating one for each record or call. Otherwise give the brokers more memory, or spread the producers over more partitions and brokers.",
        see: Some("reference/LIMITS.md#idempotent-producers"),
        alert: alert(
            "increase(highwater_producer_refusals_total[10m]) > 0 or increase(highwater_producers_forgotten_early_total[10m]) > 0",
            0,
        ),
        evaluator: Evaluator::Recent(too_many_producers),
        ..WARNING
    },
    Check {
        code: "quota-reached",
        title: "Clients have reached a quota",
        meaning: "A quota slows clients down, or refuses their connections. Other clients are not affected.",
        remedy: "The broker's log names the clients. If they need more, raise their quota.",
        command: Some("highwater quota list"),
        see: Some("reference/QUOTAS.md#rates"),
        alert: alert(
            "rate(highwater_quota_delayed_requests_total[5m]) > 0 or rate(highwater_quota_refused_connections_total[5m]) > 0",
            10,
        ),
        evaluator: Evaluator::Recent(|reading| {
            let (refused, held) = (("has refused", "connection"), ("has held back", "request"));
            grown(reading, "quota_refused_connections", 1, refused)
                .or_else(|| grown(reading, "quota_delayed_requests", 1, held))
        }),
        ..NOTE
    },
    Check {
        code: "overloaded",
        title: "Requests wait for memory",
        meaning: "Clients send more than the broker can process.",
        remedy: "If this lasts, add brokers, reduce the load, or raise `network.in.flight.bytes.max`.",
        see: Some("operating/OPERATIONS.md#limits-for-clients"),
        alert: alert("highwater_admission_waiting > 0", 10),
        evaluator: Evaluator::Passing(|reading| {
            let waiting = reading.present("admission_waiting")?;
            let waiting = count(waiting, "connection");
            Some(format!("lets {waiting} wait for memory"))
        }),
        ..WARNING
    },
    Check {
        code: "tiny-batches",
        title: "Producers send tiny batches",
        meaning: "A broker gets many batches with fewer than 2 records and less than 1 KiB each. Every batch costs a header and processor time, and compresses badly.",
        remedy: "Let producers send without waiting for each acknowledgement, and give them a linger time of a few milliseconds. The finding then ends within 20 seconds.",
        alert: alert(
            "rate(highwater_produced_batches_total[5m]) > 200 and rate(highwater_produced_records_total[5m]) < 2 * rate(highwater_produced_batches_total[5m]) and rate(highwater_produced_bytes_total[5m]) < 1024 * rate(highwater_produced_batches_total[5m])",
            60,
        ),
        evaluator: Evaluator::Broker(|reading| {
            let now = &reading.load.current;
            let batches = Some(now.produced_batches).filter(|n| *n >= TINY_BATCHES_MIN)?;
            let records = now.produced_records as f64 / batches as f64;
            let (bytes, rate) = (now.produced_bytes / batches, now.per_second(batches));
            (records < 2.0 && bytes < 1024).then(|| {
                format!("gets {rate:.0} batches per second, with {records:.1} records and {bytes} bytes on average")
            })
        }),
        ..NOTE
    },
];

fn connections_refused(reading: &Reading) -> Option<String> {
    let words = ("has refused", "connection");
    let refused = grown(reading, "connections_refused", 1, words)?;
    let mut busiest = reading.load.metric("busiest_address_connections");
    let named = busiest.find_map(|series| {
        let (address, open) = (only_label(series)?, series.number());
        Some(format!("{refused}, while {address} had {open} open"))
    });
    Some(named.unwrap_or(refused))
}

fn too_many_producers(reading: &Reading) -> Option<String> {
    let forgotten = ("has forgotten", "active producer");
    let refused = ("has made new producers repeat", "request");
    grown(reading, "producers_forgotten_early", 1, forgotten)
        .or_else(|| grown(reading, "producer_refusals", 1, refused))
}

fn resource_short(reading: &Reading) -> Option<String> {
    let usages = Usage::all(&reading.load).into_iter();
    let mut parts: Vec<String> = usages
        // Those have the finding `file-limit`.
        .filter(|usage| usage.is_short() && usage.resource != "descriptors")
        .map(|usage| format!("is short of {} ({usage} used)", usage.resource))
        .collect();
    if let Some(waiting) = reading.present("replicas_waiting") {
        let waiting = count(waiting, "new replica");
        parts.push(format!(
            "lacks inodes, memory, disk space or file descriptors for {waiting}"
        ));
    }
    (!parts.is_empty()).then(|| parts.join(", and "))
}

/// The offset of a broker's clock and whether it is ahead, if the round trip cannot explain it.
fn skew(reading: &Reading) -> Option<(Duration, bool)> {
    let offset = Duration::from_millis(reading.clock_offset_ms.unsigned_abs());
    (offset > SKEW_MAX + reading.round_trip / 2).then_some((offset, reading.clock_offset_ms > 0))
}

const fn direction(is_ahead: bool) -> &'static str {
    if is_ahead { "ahead of" } else { "behind" }
}

/// The brokers whose clocks differ from those of a majority, whatever this machine's clock says.
fn outvoted(snapshot: &ClusterSnapshot) -> Option<Seen> {
    let median = snapshot.median_clock()?;
    let cases = snapshot.readings().filter_map(|(node, reading)| {
        let (own, common) = (reading.clock_offset_ms, median.clock_offset_ms);
        let offset = Duration::from_millis(own.abs_diff(common));
        let predicate = format!(
            "has a clock that is {} {} those of most brokers, which outvote it",
            short_duration(offset),
            direction(own > common)
        );
        let is_off = offset > SKEW_MAX + (reading.round_trip + median.round_trip) / 2;
        is_off.then(|| Seen::broker(node, &predicate))
    });
    let cases: Vec<_> = cases.collect();
    let is_minority = 2 * cases.len() < snapshot.readings().count();
    Seen::fold(cases).filter(|_| is_minority)
}

/// What a wrong clock does that no majority outvotes.
const fn consequence(clocks: usize, is_ahead: bool) -> &'static str {
    match (clocks, is_ahead) {
        (1, _) => "; no other broker was found that could outvote it",
        (2, true) => "; of two clocks, one that is ahead can stamp the future",
        (2, false) => "; of two clocks, one that is behind stops expiry",
        _ => "",
    }
}

fn clock_skew(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    snapshot.require_loads()?;
    if let Some(seen) = outvoted(snapshot) {
        return Ok(Some(seen));
    }
    let readings = snapshot.readings();
    let skews = readings.filter_map(|(node, reading)| Some((node, skew(reading)?)));
    let skews: Vec<_> = skews.collect();
    if let [(_, (offset, is_ahead)), _, ..] = skews[..]
        && skews.len() == snapshot.readings().count()
        && skews
            .iter()
            .all(|(_, s)| s.1 == is_ahead && s.0.abs_diff(offset) <= SKEW_MAX)
    {
        let (offset, direction) = (short_duration(offset), direction(!is_ahead));
        let evidence =
            format!("The clock of this machine is {offset} {direction} those of all brokers.");
        return Ok(Some(Seen::new(Subject::Cluster, evidence)));
    }
    let cases = skews.into_iter().map(|(node, (offset, is_ahead))| {
        let (offset, direction) = (short_duration(offset), direction(is_ahead));
        let consequence = consequence(snapshot.readings().count(), is_ahead);
        let predicate =
            format!("has a clock that is {offset} {direction} this machine's{consequence}");
        Seen::broker(node, &predicate)
    });
    despite(Seen::fold(cases), snapshot.loads_gap())
}
