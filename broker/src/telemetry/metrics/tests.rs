use highwater_cluster::liveness::health::{Condition, HealthView};
use highwater_cluster::metadata::partition_health::{LeaderEvents, PartitionHealth};
use highwater_coordinator::groups::{RebalanceReason, Rebalances};
use highwater_protocol::ids::{NodeId, PartitionId, TopicName};
use highwater_protocol::messages::{GroupEngine, GroupState};
use highwater_protocol::transaction_record::TransactionState;
use highwater_storage::{CompactionReport, DiskStats, Work};

use super::*;
use crate::telemetry::lag::{GroupLag, GroupLags, Lag};

fn line<'a>(text: &'a str, start: &str) -> Option<&'a str> {
    text.lines()
        .find_map(|line| line.strip_prefix(start)?.strip_prefix(' '))
}

#[test]
fn recorded_events_appear_in_the_rendered_metrics() {
    let metrics = Metrics::new();
    metrics.request_answered(Api::Produce, Duration::from_micros(3));
    metrics.request_answered(Api::Produce, Duration::from_secs(100));
    metrics.request_failed(Api::Fetch, ErrorCode::Busy);
    metrics.request_failed(Api::Fetch, ErrorCode::Unrecognized(9999));
    let (code, message) = (ErrorCode::DiskFull, String::new());
    metrics.batch_refused("orders", None, &ApiError { code, message });
    metrics.produced(100);
    metrics.fetched(200);
    metrics.bytes_in(10);
    metrics.bytes_in(20);
    metrics.bytes_out(5);
    metrics.connection_opened();
    metrics.connection_opened();
    metrics.connection_closed();
    metrics.connection_refused();
    metrics.disk_free_bytes(u64::MAX);
    metrics.coordinators().loaded(Duration::from_millis(300));
    metrics.coordinators().offsets_committed(12);
    metrics.coordinators().rebalanced(&Rebalances {
        begun: [(RebalanceReason::SessionExpired, 3)].into(),
        took_ms: vec![1500, 500],
    });
    metrics.compaction().worked(70, 30);
    metrics.compaction().failed();
    metrics.compaction().completed(&CompactionReport {
        map_used_percent: 25,
        ..CompactionReport::default()
    });
    let replication = metrics.replication();
    replication.received(1000);
    replication.sent(2000);
    replication.catchup_waits();
    replication.isr_proposals_failed(3);
    replication.lease_lapsed();
    replication.leader_events(LeaderEvents {
        elected: 4,
        elected_unclean: 1,
        isr_shrinks: 5,
        isr_expands: 6,
    });

    let text = metrics.render(Scrape::default());
    for (name, expected) in [
        ("requests_total{api=\"Produce\"}", "2"),
        ("requests_total{api=\"Hello\"}", "0"),
        ("request_errors_total{api=\"Fetch\",code=\"Busy\"}", "1"),
        (
            "request_errors_total{api=\"Fetch\",code=\"Unrecognized\"}",
            "1",
        ),
        ("produce_refused_total{code=\"DiskFull\"}", "1"),
        ("request_duration_seconds_count{api=\"Produce\"}", "2"),
        (
            "request_duration_seconds_sum{api=\"Produce\"}",
            "100.000003",
        ),
        ("received_bytes_total", "30"),
        ("offset_commits_total", "12"),
        ("coordinator_load_seconds_sum", "0.3"),
        ("group_rebalances_total{reason=\"session_expired\"}", "3"),
        ("group_rebalance_seconds_sum", "2.0"),
        ("sent_bytes_total", "5"),
        ("produced_bytes_total", "100"),
        ("fetched_bytes_total", "200"),
        ("replication_received_bytes_total", "1000"),
        ("replication_sent_bytes_total", "2000"),
        ("replication_catchup_waits_total", "1"),
        ("isr_proposals_failed_total", "3"),
        ("lease_lapses_total", "1"),
        ("leaders_elected_total", "4"),
        ("unclean_elections_total", "1"),
        ("isr_shrinks_total", "5"),
        ("isr_expands_total", "6"),
        ("compaction_passes_total", "1"),
        ("compaction_failed_total", "1"),
        ("compaction_read_bytes_total", "70"),
        ("compaction_written_bytes_total", "30"),
        ("compaction_map_used_ratio", "0.25"),
        ("connections", "1"),
        ("connections_opened_total", "2"),
        ("connections_refused_total", "1"),
        ("disk_free_bytes", "9223372036854775807"),
    ] {
        let start = format!("highwater_{name}");
        assert_eq!(line(&text, &start), Some(expected), "{name}");
    }
    let bucket = |le| {
        let labels = format!("{{le=\"{le}\",api=\"Produce\"}}");
        let name = format!("highwater_request_duration_seconds_bucket{labels}");
        line(&text, &name)
    };
    assert_eq!(bucket("0.000002"), Some("0"), "{text}");
    assert_eq!(bucket("0.000004"), Some("1"));
    assert_eq!(bucket("67.108864"), Some("1"));
    assert_eq!(bucket("+Inf"), Some("2"));
    let value = |start| line(&text, start);
    assert!(value("process_resident_memory_bytes").is_some());
    assert!(value("process_cpu_seconds_total").is_some());
    assert!(value("process_open_fds").is_some());
    assert!(text.contains("highwater_build_info{version=\""));
    assert!(text.ends_with("# EOF\n"));
}

#[test]
fn the_metrics_output_includes_partition_storage_and_cluster_state() {
    let scrape = Scrape {
        is_brief: false,
        topics: 1,
        topics_protected: 1,
        compared_settings: vec![("retention.ms".to_owned(), true)],
        partitions: vec![PartitionScrape {
            topic: TopicName::new("orders").unwrap(),
            partition: 7,
            log_start: 1,
            high_watermark: 2,
            log_end: 4,
            durable_end: 3,
            size_bytes: 500,
            segments: 2,
            unstable: Some(UnstableScrape {
                records: 1,
                oldest_seconds: 12.5,
            }),
        }],
        partitions_offline: 3,
        damaged_segments: 2,
        disk_total_bytes: 9000,
        disk_min_free_bytes: 900,
        clock_seconds: 1.5,
        expiry_is_suspended: true,
        audit_is_failing: false,
        log_level_is_temporary: false,
        in_flight_bytes: 10,
        in_flight_bytes_max: 20,
        admission_waiting: 4,
        disk_is_low: true,
        storage: Some(StorageScrape {
            sync_durations: DurationBuckets {
                buckets: vec![(0.001, 5), (0.01, 1)],
                sum_seconds: 0.5,
            },
            sync_failures: 1,
            segments_prepared: 8,
            segments_late: 2,
            disk_full: 6,
            producer_refusals: 12,
            producers_forgotten_early: 13,
            journal_commits: 11,
            journal_bytes: 45_056,
            journal_overflows: 3,
            journal_is_running: true,
            disk: disk_with_a_reader_of_history(),
            disk_busy_seconds: 7.5,
        }),
        cluster: Some(ClusterScrape {
            controller: Some(ControllerScrape {
                safe_mode: true,
                moves_under_way: 5,
                moves_waiting: 6,
                disks_filling: 3,
                disks_stuck: vec![(NodeId::new(2), true)],
                brokers_fenced: 1,
                awaited: vec![AwaitedScrape {
                    node: NodeId::new(2),
                    partitions: 7,
                    left: Some(Duration::from_millis(1500)),
                }],
            }),
            metadata_applied: 100,
            metadata_published: 99,
            metadata_version: 2,
            quorum_term: 3,
            quorum_has_leader: true,
            is_voter: true,
            is_forming: true,
            is_fenced: false,
            lease: Duration::from_millis(2500),
            heartbeat_age: Some(Duration::from_millis(500)),
            replicas: 12,
            led: PartitionHealth {
                partitions: 4,
                under_replicated: 2,
                below_min_isr: 1,
                ..PartitionHealth::default()
            },
            leaderless: 7,
            follower_lags: vec![(NodeId::new(2), 0), (NodeId::new(3), 40)],
            health: health_with_a_slow_link(),
        }),
        coordinators: vec![CoordinatorScrape {
            kind: "group",
            loading: 1,
            unavailable: 2,
            loaded: 13,
            parked: 9,
        }],
        tier: TierScrape::default(),
        schemas: [2, 3, 400],
        transactions: TransactionScrape {
            states: vec![(TransactionState::Ongoing, 3); 2],
            oldest_seconds: 1.5,
        },
        groups: GroupScrape {
            // One from each of two coordinators.
            groups: vec![(GroupEngine::Consumer, GroupState::Stable, 2); 2],
            lags: Arc::new(GroupLags {
                lags: vec![GroupLag {
                    group: "a \"b\"".into(),
                    topic: TopicName::new("orders").unwrap(),
                    partition: PartitionId::new(7),
                    lag: Lag {
                        records: 5,
                        time: Duration::from_millis(1500),
                    },
                }],
                idle: vec![("billing".into(), Duration::from_millis(2500))],
                left_out: 3,
                ..GroupLags::default()
            }),
        },
        compaction: vec![CompactionScrape {
            topic: TopicName::new("prices").unwrap(),
            dirty_bytes: 5000,
            unsettled_records: 17,
            seconds_since_pass: Some(60),
        }],
    };
    let text = Metrics::new().render(scrape);
    for (name, expected) in [
        ("log_start", "1"),
        ("high_watermark", "2"),
        ("log_end", "4"),
        ("durable_end", "3"),
        ("size_bytes", "500"),
        ("segments", "2"),
        ("unstable_records", "1.0"),
        ("oldest_transaction_seconds", "12.5"),
    ] {
        let start = format!("highwater_partition_{name}{{topic=\"orders\",partition=\"7\"}}");
        assert_eq!(line(&text, &start), Some(expected), "{name}");
    }
    for (name, expected) in [
        ("controller_active", "1"),
        ("metadata_applied_index", "100"),
        ("metadata_published_index", "99"),
        ("metadata_version", "2"),
        ("quorum_term", "3"),
        ("quorum_leader_known", "1"),
        ("quorum_voter", "1"),
        ("cluster_forming", "1"),
        ("broker_fenced", "0"),
        ("lease_remaining_seconds", "2.5"),
        ("heartbeat_age_seconds", "0.5"),
        ("replicas", "12"),
        ("partitions_led", "4"),
        ("partitions_under_replicated", "2"),
        ("partitions_below_min_isr", "1"),
        ("partitions_leaderless", "7"),
        ("follower_lag_records{follower=\"3\"}", "40"),
        ("disk_condition{broker=\"1\"}", "0"),
        ("disk_condition{broker=\"2\"}", "3"),
        ("link_condition{from=\"1\",to=\"2\"}", "0"),
        ("link_condition{from=\"2\",to=\"1\"}", "2"),
        ("peer_heard{broker=\"2\"}", "1"),
        ("expiry_suspended", "1"),
        ("safe_mode", "1"),
        ("moves_under_way", "5"),
        ("moves_waiting", "6"),
        ("disks_filling", "3"),
        ("disks_stuck{broker=\"2\"}", "1"),
        ("brokers_fenced", "1"),
        ("partitions_waiting{awaited=\"2\"}", "7"),
        ("partitions_waiting_left_seconds{awaited=\"2\"}", "1.5"),
        ("coordinators{kind=\"group\",state=\"loaded\"}", "13"),
        ("coordinators{kind=\"group\",state=\"unavailable\"}", "2"),
        ("coordinators{kind=\"group\",state=\"loading\"}", "1"),
        ("coordinator_answers_parked{kind=\"group\"}", "9"),
        ("groups{engine=\"consumer\",state=\"stable\"}", "4"),
        ("groups{engine=\"classic\",state=\"empty\"}", "0"),
        ("group_lag_left_out", "3"),
        ("schema_subjects", "2"),
        ("schemas", "3"),
        ("schema_bytes", "400"),
        ("group_idle_seconds{group=\"billing\"}", "2.5"),
        ("compaction_dirty_bytes{topic=\"prices\"}", "5000"),
        ("compaction_unsettled_records{topic=\"prices\"}", "17"),
        ("compaction_seconds_since_pass{topic=\"prices\"}", "60"),
        ("transactional_ids{state=\"ongoing\"}", "6"),
        ("transaction_oldest_seconds", "1.5"),
        ("partitions_offline", "3"),
        ("damaged_segments", "2"),
        ("in_flight_bytes", "10"),
        ("admission_waiting", "4"),
        ("disk_low", "1"),
        ("segments_late_total", "2"),
        ("producer_refusals_total", "12"),
        ("producers_forgotten_early_total", "13"),
        ("disk_full_total", "6"),
        ("journal_commits_total", "11"),
        ("journal_written_bytes_total", "45056"),
        ("journal_overflows_total", "3"),
        ("journal_running", "1"),
        ("disk_work_bytes_total{work=\"history\"}", "4096"),
        ("disk_work_bytes_total{work=\"commit\"}", "0"),
        ("disk_work_turns_total{work=\"history\"}", "2"),
        ("disk_work_wait_seconds_total{work=\"history\"}", "1.5"),
        ("disk_work_seconds_total{work=\"history\"}", "0.25"),
        ("disk_window_bytes", "262144"),
        ("disk_least_latency_seconds", "0.125"),
        ("disk_busy_seconds_total", "7.5"),
        ("sync_duration_seconds_bucket{le=\"0.01\"}", "6"),
        ("sync_duration_seconds_bucket{le=\"+Inf\"}", "6"),
        ("sync_duration_seconds_count", "6"),
    ] {
        let start = format!("highwater_{name}");
        assert_eq!(line(&text, &start), Some(expected), "{name}");
    }
    let labels = r#"{group="a \"b\"",topic="orders",partition="7"}"#;
    let lag = |name| line(&text, &format!("highwater_group_lag_{name}{labels}"));
    assert_eq!(lag("records"), Some("5"));
    assert_eq!(lag("seconds"), Some("1.5"));
}

/// Two brokers in one process have separate metrics.
#[test]
fn two_metrics_instances_do_not_share_counters() {
    let (one, two) = (Metrics::new(), Metrics::new());
    one.bytes_in(1);
    let text = two.render(Scrape::default());
    assert_eq!(line(&text, "highwater_received_bytes_total"), Some("0"));
}

fn disk_with_a_reader_of_history() -> DiskStats {
    let mut stats = DiskStats::default();
    let history = stats.of_mut(Work::History);
    (history.bytes, history.turns) = (4096, 2);
    history.turn_wait = Duration::from_millis(1500);
    history.disk_time = Duration::from_millis(250);
    stats.window_bytes = 262_144;
    stats.least_latency = Some(Duration::from_millis(125));
    stats
}

/// What broker 1 reports about broker 2, whose disk hangs too.
fn health_with_a_slow_link() -> HealthScrape {
    let (me, node) = (NodeId::new(1), NodeId::new(2));
    let mut view = HealthView::default();
    view.set_disk(node, Condition::Down);
    view.set_calls(node, me, Condition::Slow);
    let peer = PeerScrape {
        node,
        is_out: false,
        is_heard: true,
    };
    HealthScrape::new(me, &view, vec![peer])
}

/// Each family is described once, directly followed by its samples, as parsers require.
#[test]
fn each_metric_family_is_declared_once_and_followed_by_its_samples() {
    let metrics = Metrics::new();
    metrics.request_failed(Api::Hello, ErrorCode::Busy);
    let text = metrics.render(Scrape {
        storage: Some(StorageScrape::default()),
        cluster: Some(ClusterScrape {
            controller: Some(ControllerScrape::default()),
            heartbeat_age: Some(Duration::ZERO),
            follower_lags: vec![(NodeId::new(2), 1)],
            ..ClusterScrape::default()
        }),
        ..Scrape::default()
    });
    let mut described = std::collections::BTreeSet::new();
    let mut current = String::new();
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            current = rest.split(' ').next().unwrap().to_owned();
            let is_new = described.insert(current.clone());
            assert!(is_new, "{current} is described twice");
        } else if !line.starts_with('#') {
            assert!(line.starts_with(&current), "{line} stands under {current}");
            let (_, value) = line.rsplit_once(' ').unwrap();
            assert!(value.parse::<f64>().is_ok(), "{line}");
        }
    }
    assert!(described.len() > 20);
}
