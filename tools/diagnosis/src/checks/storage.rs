//! Disks, logs and their compaction.

use std::time::Duration;

use highwater_protocol::messages::PartCondition;

use crate::check::{CRITICAL, Check, Evaluator, NOTE, Seen, WARNING, alert, despite, grown};
use crate::disk_work::DiskWork;
use crate::reading::Reading;
use crate::report::State;
use crate::text::{bytes, count, short_duration};
use crate::usage::only_label;

/// The forecast warns this long before a disk is full.
const FORECAST: Duration = Duration::from_secs(24 * 3600);

/// A slower 99th percentile of syncs is a finding.
const SYNC_MAX: Duration = Duration::from_secs(1);

/// With fewer syncs, a single slow one would be the 99th percentile.
const SYNCS_MIN: u64 = 100;

/// A disk at its limit has been busy for half of the recent period, and at least this long. Only a young broker has so short a period.
const BUSY_SECONDS_MIN: u64 = 10;

/// Its commits take this many times the least latency on average.
const QUEUED_FACTOR: f64 = 5.0;

/// The bounds of that product, in seconds. A queue that never empties raises the least latency too, so the upper bound is the
/// latency from which a disk that is not busy would count as slow.
const QUEUED_SECONDS: (f64, f64) = (0.02, 0.1);

/// The same rule in PromQL.
macro_rules! at_limit {
    () => {
        r#"rate(highwater_disk_busy_seconds_total[5m]) >= 0.5 and ignoring (work) rate(highwater_disk_work_seconds_total{work="commit"}[5m]) / rate(highwater_disk_work_turns_total{work="commit"}[5m]) >= ignoring (work) clamp_min(clamp_max(5 * highwater_disk_least_latency_seconds, 0.1), 0.02)"#
    };
}

pub(super) const CHECKS: &[Check] = &[
    Check {
        code: "disk-low",
        title: "A disk is full",
        meaning: "Less than `storage.min.free.bytes` is free, so the broker refuses writes.",
        remedy: "Free space: reduce `retention.ms` or `retention.bytes`, run `highwater topic trim TOPIC --before @TIME`, delete topics, or enlarge the disk.",
        command: Some("highwater node list"),
        see: Some("operating/FAILURES.md#disk-full"),
        alert: alert("highwater_disk_low == 1", 1),
        evaluator: Evaluator::Broker(|reading| {
            let free = bytes(reading.load.current.disk_free_bytes);
            let least = bytes(reading.load.disk_free_bytes_min);
            let is_low = reading.gauge("disk_low")? > 0.0;
            is_low.then(|| format!("refuses writes: {free} are free, and it needs {least}"))
        }),
        ..CRITICAL
    },
    Check {
        code: "disk-filling",
        title: "A disk will be full within a day",
        meaning: "At the rate of the last hour, the broker will refuse writes within 24 hours.",
        remedy: "Reduce `retention.ms` or `retention.bytes`, enlarge the disk, or add brokers. The finding can outlast its cause by up to an hour.",
        command: Some("highwater node list"),
        see: Some("operating/FAILURES.md#disk-full"),
        alert: alert(
            "predict_linear(highwater_disk_free_bytes[1h], 86400) < highwater_disk_min_free_bytes",
            30,
        ),
        evaluator: Evaluator::Broker(|reading| {
            let is_soon = |left: &Duration| !left.is_zero() && *left < FORECAST;
            let time = short_duration(reading.disk_full_in().filter(is_soon)?);
            let free = bytes(reading.load.current.disk_free_bytes);
            Some(format!(
                "has {free} free, which at this rate lasts for {time}"
            ))
        }),
        ..WARNING
    },
    Check {
        code: "directory-replaced",
        title: "A broker has started on an empty data directory",
        meaning: "The directory has replaced the one that the broker had, and the records were copied from the other brokers. If its volume has only failed to mount, the broker now writes to the disk under the mount point.",
        remedy: "Check that the volume is mounted. If it is not, stop the broker, mount the volume and start the broker again, one broker at a time. If the disk is new, nothing is wrong, and the finding ends after a day or with a restart.",
        see: Some("operating/CHANGING.md#an-empty-disk"),
        alert: alert("highwater_directory_replaced == 1", 0),
        evaluator: Evaluator::Broker(|reading| {
            let replaced = reading.present("directory_replaced");
            replaced.map(|_| "has replaced its data directory with an empty one".to_owned())
        }),
        ..WARNING
    },
    Check {
        code: "disks-crowded",
        title: "Replicas cannot leave a filling disk",
        meaning: "A disk is fuller than `balance.disk.percent`, and no other broker can take any of its replicas: they are too full themselves, have these partitions already, or are in the wrong racks.",
        remedy: "Free space, enlarge the disks, or add brokers. With racks, add them to the rack of the full disk.",
        command: Some("highwater node list"),
        see: Some("operating/DISKS.md#when-nothing-can-move"),
        alert: alert("highwater_disks_stuck > 0", 15),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            snapshot.require_loads()?;
            let predicate = "has a filling disk, and no other broker can take its replicas";
            let cases = snapshot
                .readings()
                .flat_map(|(_, reading)| reading.load.metric("disks_stuck"))
                .filter(|series| series.number() > 0.0)
                .filter_map(|series| only_label(series)?.parse().ok())
                .map(|node| Seen::broker(node, predicate));
            despite(Seen::fold(cases), snapshot.loads_gap())
        }),
        ..WARNING
    },
    Check {
        code: "replica-offline",
        effect: State::Degraded,
        title: "Replicas are damaged",
        meaning: "The storage of replicas has failed or is damaged.",
        remedy: "The broker rebuilds them from other replicas. Its log says which and why (`partition is offline`). If no replica is left of a tiered topic, continue with its stored records: `highwater partition elect TOPIC/N --unclean --accept-data-loss`, or for a compacted one `highwater tier recover --topic TOPIC --as NEW`. If no other replica is left, restart the broker, which then offers a damaged log for election. If the log does not open and the topic is not tiered, save what can be read, and delete the topic.",
        command: Some("highwater partition list --only under-replicated"),
        see: Some("operating/FAILURES.md#what-repairs-itself"),
        alert: alert("highwater_partitions_offline > 0", 5),
        evaluator: Evaluator::Broker(|reading| {
            let offline = reading.load.replicas_offline;
            (offline > 0).then(|| format!("has {} offline", count(offline.into(), "replica")))
        }),
        ..WARNING
    },
    Check {
        code: "only-copy-damaged",
        title: "The only copy of some records is damaged",
        meaning: "No running broker has another complete replica. The partition works, but its damaged batches cannot be read, and Kafka's clients wait at them.",
        remedy: "If a broker with another replica is down, start it, and this one is rebuilt. Otherwise save what you need with `highwater consume --skip-damaged`, and delete the records up to the end of the damaged segment with `highwater topic trim TOPIC -p N --before OFFSET`. The broker's log names the partition and that offset (`segment_end`).",
        see: Some("operating/REPAIRS.md#the-only-copy-of-a-batch-is-damaged"),
        alert: alert("highwater_damaged_segments > 0", 5),
        evaluator: Evaluator::Broker(|reading| {
            let damaged = reading.present("damaged_segments")?;
            Some(format!("has {}", count(damaged, "damaged segment")))
        }),
        ..WARNING
    },
    Check {
        code: "disk-errors",
        title: "A disk has lost or refused data",
        meaning: "The scrubber has found a damaged segment, or a sync has failed.",
        remedy: "The replica is rebuilt from the others; without them, see `only-copy-damaged`. If this happens again on the same broker, replace the disk.",
        see: Some("operating/CHANGING.md#replace-a-node-or-its-disk"),
        alert: alert(
            "increase(highwater_scrub_damaged_segments_total[10m]) > 0 or increase(highwater_sync_failures_total[10m]) > 0",
            0,
        ),
        evaluator: Evaluator::Recent(|r| {
            let damage = ("has found", "damaged segment");
            grown(r, "scrub_damaged_segments", 1, damage)
                .or_else(|| grown(r, "sync_failures", 1, ("has had", "failed sync")))
        }),
        ..WARNING
    },
    Check {
        code: "disk-at-limit",
        title: "A disk is at its limit",
        meaning: "The broker keeps its disk busy for at least half of the time, and commits wait in the disk's queue. On average they take 20 ms and five times as long as the quickest, or 100 ms. Producers wait longer, but no leader is moved for it.",
        remedy: "The disk is not failing: it has more work than it can do. Compare the rates with the limits of the volume and of the machine. Raise those limits, add brokers, or write less. If the rates are far below the limits, look for other programs that use the disk.",
        see: Some("operating/SIZING.md"),
        alert: alert(at_limit!(), 10),
        evaluator: Evaluator::Recent(disk_at_limit),
        ..WARNING
    },
    Check {
        code: "slow-sync",
        title: "A disk syncs slowly",
        meaning: "One sync in a hundred takes more than a second, and every `synced` record waits for a sync. The broker's own load does not explain it, which would be `disk-at-limit`.",
        remedy: "Check the disk and the other programs that use it. Drain the broker if the disk is failing.",
        see: Some("operating/CHANGING.md#take-a-node-away"),
        alert: alert(
            concat!(
                "histogram_quantile(0.99, rate(highwater_sync_duration_seconds_bucket[5m])) > 1 unless (",
                at_limit!(),
                ")"
            ),
            10,
        ),
        evaluator: Evaluator::Recent(|reading| {
            let sync = &reading.load.recent.sync;
            let [p50, p99] = [sync.p50_us, sync.p99_us].map(Duration::from_micros);
            // A disk that is always this slow completes few syncs.
            let is_slow =
                p99 > SYNC_MAX && sync.count >= SYNCS_MIN || p50 > SYNC_MAX && sync.count >= 5;
            let (syncs, p50, p99) = (sync.count, short_duration(p50), short_duration(p99));
            (is_slow && disk_at_limit(reading).is_none()).then(|| format!("needs {p99} for a sync at the 99th percentile, and {p50} at the median of {syncs}"))
        }),
        ..WARNING
    },
    Check {
        code: "compaction-failing",
        title: "Compaction fails",
        meaning: "A log cannot be compacted, so it grows, and its other replicas must keep their tombstones.",
        remedy: "Remove the cause that the broker's log names (`a log cannot be compacted`); it tries again after 10 minutes. A damaged replica is rebuilt from the others; without them, see `only-copy-damaged`.",
        see: Some("operating/TOPICS.md#compacted-topics"),
        alert: alert("increase(highwater_compaction_failed_total[10m]) > 0", 0),
        evaluator: Evaluator::Recent(|r| {
            grown(r, "compaction_failed", 1, ("has had", "failed compaction"))
        }),
        ..WARNING
    },
    Check {
        code: "compaction-memory",
        title: "Compaction lacks memory",
        meaning: "`compaction.memory` does not hold the new keys of a partition, so every pass reads the whole partition for a part of them.",
        remedy: "If this lasts, raise `compaction.memory` and restart the broker, or use more partitions. The finding ends with the first pass that needs less.",
        see: Some("operating/TOPICS.md#compacted-topics"),
        alert: alert("highwater_compaction_map_used_ratio >= 1", 360),
        evaluator: Evaluator::Passing(|reading| {
            let is_full = reading.gauge("compaction_map_used_ratio")? >= 1.0;
            is_full.then(|| "has used all of compaction.memory in its last pass".to_owned())
        }),
        ..NOTE
    },
    Check {
        code: "compaction-behind",
        title: "Compaction is slower than the producers",
        meaning: "The bytes that wait for compaction have grown for hours, and are most of the topic.",
        remedy: "If the broker's log says `compaction waits for disk space`, free some. Otherwise raise `compaction.rate` if you have set it. Without that limit, the broker's disk or processor cannot keep up: relieve it, or slow the producers down.",
        see: Some("operating/TOPICS.md#compacted-topics"),
        alert: alert(
            "delta(highwater_compaction_dirty_bytes[1h]) > 0 and highwater_compaction_dirty_bytes > 0.75 * sum without (partition) (highwater_partition_size_bytes)",
            180,
        ),
        ..WARNING
    },
    Check {
        code: "tombstones-kept",
        title: "Tombstones cannot be removed",
        meaning: "A replica has not compacted its log for hours, so the others must keep all tombstones.",
        remedy: "Find the broker that is missing, or whose compaction fails.",
        command: Some("highwater doctor"),
        see: Some("operating/TOPICS.md#compacted-topics"),
        alert: alert(
            "highwater_compaction_unsettled_records > 0 and delta(highwater_compaction_unsettled_records[3h]) > 0",
            180,
        ),
        ..NOTE
    },
];

fn disk_at_limit(reading: &Reading) -> Option<String> {
    let (load, recent) = (&reading.load, &reading.load.recent);
    let busy_seconds = reading.growth("disk_busy_seconds");
    let was_busy = busy_seconds >= BUSY_SECONDS_MIN && recent.per_second(busy_seconds) >= 0.5;
    // A disk that was busy may have failed since.
    let condition = reading.gauge(&format!("disk_condition{{broker=\"{}\"}}", load.node_id));
    let is_failing = condition.is_some_and(|value| value >= f64::from(PartCondition::Slow as u8));

    let works = DiskWork::all(load);
    let commits = works.iter().find(|one| one.work == "commit")?;
    let mean = commits.disk_seconds as f64 / commits.turns as f64;
    let least = reading.gauge("disk_least_latency_seconds")?;
    let is_queued = mean >= (QUEUED_FACTOR * least).clamp(QUEUED_SECONDS.0, QUEUED_SECONDS.1);

    let most = works.first()?;
    let sum = |read: fn(&DiskWork<'_>) -> u64| works.iter().map(read).fold(0, u64::saturating_add);
    let rate = |total: u64| bytes(recent.per_second(total) as u64);
    (was_busy && is_queued && !is_failing).then(|| {
        format!(
            "has a disk that does {}/s in {:.0} turns per second, and {} uses most with {}/s; a commit takes {:.0} ms on average, and the quickest {:.1} ms",
            rate(sum(|one| one.bytes)),
            recent.per_second(sum(|one| one.turns)),
            most.work,
            rate(most.bytes),
            mean * 1000.0,
            least * 1000.0,
        )
    })
}
