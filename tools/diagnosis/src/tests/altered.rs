//! One value in the snapshot of a real broker is changed, to test the thresholds of checks.

use std::time::Duration;

use highwater_broker::EmbeddedBroker;
use highwater_client::{BrokerLoad, ErrorCode, NewTopic, NodeId, Timestamp};

use super::{Patient, find};
use crate::{ClusterSnapshot, Severity};

const GIB: u64 = 1 << 30;

async fn healthy() -> ClusterSnapshot {
    let broker = EmbeddedBroker::start().await.unwrap();
    Patient::at(broker.address()).await.is_well().await
}

fn load(snapshot: &mut ClusterSnapshot) -> &mut BrokerLoad {
    let reading = snapshot.loads.values_mut().next().unwrap();
    &mut reading.as_mut().unwrap().load
}

/// The evidence of a check after a change; empty if it finds nothing.
fn after(
    snapshot: &ClusterSnapshot,
    code: &str,
    change: impl FnOnce(&mut ClusterSnapshot),
) -> String {
    assert!(find(snapshot, code).is_none());
    let mut snapshot = snapshot.clone();
    change(&mut snapshot);
    find(&snapshot, code).map_or_else(String::new, |finding| finding.evidence)
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_metrics_above_their_thresholds_are_reported_as_problems() {
    let healthy = healthy().await;
    // The last value without a finding.
    for (code, name, label, harmless) in [
        ("isr-unstable", "isr_shrinks", "", 9),
        ("unclean-election", "unclean_elections", "", 0),
        ("uncompared-election", "uncompared_elections", "", 0),
        ("disk-errors", "sync_failures", "", 0),
        ("compaction-failing", "compaction_failed", "", 0),
        ("compaction-memory", "compaction_map_used_ratio", "", 0),
        ("overloaded", "admission_waiting", "", 0),
        ("too-many-producers", "producer_refusals", "", 0),
        ("too-many-producers", "producers_forgotten_early", "", 0),
        ("coordinator-unavailable", "coordinators", "unavailable", 0),
        ("coordinator-loading", "coordinators", "loading", 0),
        ("members-expiring", "group_rebalances", "session_expired", 4),
        ("oidc-keys-failing", "oidc_key_failures", "", 0),
        ("transaction-stuck", "transaction_oldest_seconds", "", 300),
    ] {
        let with = |value: u64, is_recent: bool| {
            after(&healthy, code, |snapshot| {
                let mut metrics = load(snapshot).metrics.iter_mut();
                let metric = metrics.find(|m| m.name == name && m.labels.contains(label));
                let metric = metric.unwrap_or_else(|| panic!("the broker has no {name}"));
                if is_recent || metric.growth.is_some() {
                    metric.value = value.to_string();
                }
                metric.growth = metric.growth.map(|_| if is_recent { value } else { 0 });
            })
        };
        assert_eq!(with(harmless, true), "", "{code}");
        assert!(with(harmless + 1, true).starts_with("Broker "), "{code}");
        assert_eq!(with(1000, false), "", "{code}: old events do not count");
    }

    let mut snapshot = healthy;
    for metric in &mut load(&mut snapshot).metrics {
        metric.value = "1".to_owned();
    }
    let overloaded = find(&snapshot, "overloaded").unwrap();
    assert_eq!(overloaded.severity, Severity::Note);
    for metric in &mut load(&mut snapshot).metrics {
        metric.value = "301".to_owned();
    }
    let nameless = find(&snapshot, "transaction-stuck").unwrap();
    assert!(nameless.fixes.is_empty(), "{:?}", nameless.fixes);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_syncs_and_a_filling_disk_are_reported_only_if_sustained() {
    let healthy = healthy().await;
    let sync = |count, p50_us, p99_us| {
        after(&healthy, "slow-sync", |snapshot| {
            let sync = &mut load(snapshot).recent.sync;
            (sync.count, sync.p50_us, sync.p99_us) = (count, p50_us, p99_us);
        })
    };
    assert!(sync(500, 4000, 2_500_000).contains("needs 2s for a sync"));
    assert!(sync(20, 3_000_000, 4_000_000).contains("3s at the median"));
    assert_eq!(sync(3, 4000, 2_500_000), "", "one slow sync");
    assert_eq!(sync(500, 4000, 900_000), "");

    let forecast = |steps: u64, free: fn(u64) -> u64| {
        after(&healthy, "disk-filling", |snapshot| {
            let load = load(snapshot);
            load.history.clear();
            for step in 0..steps {
                (load.current.disk_free_bytes, load.current.duration_ms) = (free(step), 10_000);
                load.history.push(load.current.clone());
            }
        })
    };
    // 1 GiB in 100 s, and 63.1 GiB above the reserve at the end.
    let steady = |step| 100 * GIB - step * GIB / 10;
    assert!(forecast(360, steady).contains("lasts for 1h45m"));
    assert_eq!(forecast(30, steady), "", "too little history");
    let slow = |step| 100 * GIB - step * 1000;
    assert_eq!(forecast(360, slow), "", "too slow");
    let sawtooth = |step| 100 * GIB - step % 50 * GIB;
    assert_eq!(forecast(360, sawtooth), "", "retention");
    let sudden = |step| 100 * GIB - step / 200 * 50 * GIB;
    assert_eq!(forecast(360, sudden), "", "one large file");
}

/// Sets the value and the growth of the series that have this text in their labels.
fn set(load: &mut BrokerLoad, name: &str, label: &str, value: f64) {
    let metrics = load.metrics.iter_mut();
    for metric in metrics.filter(|one| one.name == name && one.labels.contains(label)) {
        metric.value = value.to_string();
        metric.growth = metric.growth.map(|_| value as u64);
    }
}

/// Ten minutes with slow syncs, in which the disk has done 60,000 commits and twice their bytes of write-back.
fn loaded(
    healthy: &ClusterSnapshot,
    busy_seconds: f64,
    mean_ms: f64,
    least_ms: f64,
) -> ClusterSnapshot {
    let mut snapshot = healthy.clone();
    let load = load(&mut snapshot);
    load.recent.duration_ms = 600_000;
    (load.recent.sync.count, load.recent.sync.p99_us) = (60_000, 2_000_000);
    for (name, label, value) in [
        ("disk_busy_seconds", "", busy_seconds),
        ("disk_least_latency_seconds", "", least_ms / 1000.0),
        ("disk_work_turns", "", 0.0),
        ("disk_work_turns", "commit", 60_000.0),
        ("disk_work_bytes", "commit", (24_000_u64 << 20) as f64),
        ("disk_work_seconds", "commit", 60.0 * mean_ms),
        ("disk_work_turns", "write_back", 120_000.0),
        ("disk_work_bytes", "write_back", (48_000_u64 << 20) as f64),
    ] {
        set(load, name, label, value);
    }
    snapshot
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_tells_a_disk_at_its_limit_from_a_slow_one() {
    let healthy = healthy().await;
    for (busy_seconds, mean_ms, least_ms, is_at_limit) in [
        (301.0, 21.0, 1.0, true),
        (299.0, 21.0, 1.0, false),
        (600.0, 19.0, 1.0, false),
        (600.0, 49.0, 10.0, false),
        (600.0, 51.0, 10.0, true),
        (600.0, 101.0, 90.0, true),
        (0.0, 500.0, 1.0, false),
    ] {
        let snapshot = loaded(&healthy, busy_seconds, mean_ms, least_ms);
        let found = ["disk-at-limit", "slow-sync"].map(|code| find(&snapshot, code).is_some());
        let case = (busy_seconds, mean_ms, least_ms);
        assert_eq!(found, [is_at_limit, !is_at_limit], "{case:?}");
    }

    let mut snapshot = loaded(&healthy, 600.0, 40.0, 1.0);
    let evidence = find(&snapshot, "disk-at-limit").unwrap().evidence;
    for words in [
        "120.0 MiB/s in 300 turns per second",
        "write_back uses most with 80.0 MiB/s",
        "40 ms on average, and the quickest 1.0 ms",
    ] {
        assert!(evidence.contains(words), "{evidence}");
    }
    set(load(&mut snapshot), "disk_condition", "", 3.0);
    assert!(find(&snapshot, "disk-at-limit").is_none(), "it hangs now");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_mixed_broker_versions_and_paused_reassignments_but_no_false_clock_skew() {
    let healthy = healthy().await;
    let versions = after(&healthy, "mixed-versions", |snapshot| {
        let brokers = &mut snapshot.cluster.as_mut().unwrap().brokers;
        brokers.push(brokers[0].clone());
        (brokers[1].node_id, brokers[1].version) = (NodeId::new(2), "99.0.0".to_owned());
    });
    assert!(versions.ends_with("and 99.0.0."), "{versions}");
    let paused = |waiting| {
        after(&healthy, "healing-paused", |snapshot| {
            let moves = snapshot.moves.as_mut().unwrap();
            (moves.paused, moves.waiting) = (Some("safe mode".to_owned()), waiting);
        })
    };
    assert_eq!(paused(3), "Healing and moves wait: safe mode.");
    assert_eq!(paused(0), "", "every new controller begins in safe mode");
    let skew = after(&healthy, "clock-skew", |snapshot| {
        let reading = snapshot
            .loads
            .values_mut()
            .next()
            .unwrap()
            .as_mut()
            .unwrap();
        (reading.clock_offset_ms, reading.round_trip) = (3000, Duration::from_secs(4));
    });
    assert_eq!(skew, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_election_is_advised_for_a_replica_that_waits_for_a_resource() {
    let (_broker, patient) = Patient::start(|_| {}).await;
    patient.create(NewTopic::new("orders")).await;
    let mut snapshot = patient.is_well().await;
    let mut topics = snapshot.topics.iter_mut().flatten();
    let orders = topics.find(|topic| topic.name == "orders").unwrap();
    orders.partitions[0].error = ErrorCode::PartitionOffline;
    let finding = find(&snapshot, "partition-offline").unwrap();
    assert!(finding.remedy.contains("unclean election"));
    set(load(&mut snapshot), "replicas_waiting", "", 1.0);
    let finding = find(&snapshot, "partition-offline").unwrap();
    assert!(finding.evidence.contains("wait for inodes, memory"));
    assert!(!finding.remedy.contains("election"));
    assert!(finding.fixes.is_empty());
}

/// Gives the snapshot brokers whose clocks are so many hours ahead of the client's.
fn set_clocks(snapshot: &mut ClusterSnapshot, hours: &[i64]) {
    let first = snapshot.readings().next().unwrap().1.clone();
    snapshot.loads.clear();
    for (node, hours) in (1..).zip(hours) {
        let mut reading = first.clone();
        reading.clock_offset_ms = hours * 3_600_000;
        reading.load.current.end =
            Timestamp::from_millis(snapshot.at.millis() + reading.clock_offset_ms);
        snapshot.loads.insert(NodeId::new(node), Ok(reading));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clock_skew_finding_names_the_broker_and_the_consequence() {
    let healthy = healthy().await;
    let with = |hours: &[i64]| {
        after(&healthy, "clock-skew", |snapshot| {
            set_clocks(snapshot, hours);
        })
    };
    assert_eq!(with(&[0, 0, 0]), "");
    let outvoted =
        "Broker 2 has a clock that is 5h0m ahead of those of most brokers, which outvote it.";
    assert_eq!(with(&[0, 5, 0]), outvoted);
    assert_eq!(with(&[-5, 0, -5]), outvoted, "the client's is wrong too");
    for (hours, begin, end) in [
        (
            &[0, 0, -5][..],
            "Broker 3",
            "behind those of most brokers, which outvote it.",
        ),
        (&[0, 5][..], "Broker 2", "can stamp the future."),
        (&[-5, 0][..], "Broker 1", "stops expiry."),
        (&[5][..], "Broker 1", "that could outvote it."),
    ] {
        let evidence = with(hours);
        assert!(
            evidence.starts_with(begin) && evidence.ends_with(end),
            "{evidence}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_age_of_a_broker_timestamp_is_corrected_for_clock_skew() {
    let mut snapshot = healthy().await;
    let stamped = Timestamp::from_millis(snapshot.at.millis() - 7000);
    for hours in [5, -5] {
        set_clocks(&mut snapshot, &[0, hours, 0]);
        assert_eq!(
            snapshot.age(NodeId::new(2), stamped),
            Duration::from_secs(7)
        );
    }
}
