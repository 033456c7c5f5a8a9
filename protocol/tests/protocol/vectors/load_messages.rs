//! The frames with which a broker reports about itself, and about moves.

use highwater_protocol::codec::ApiVersion;
use highwater_protocol::codec::Reserved;
use highwater_protocol::ids::{NodeId, Offset, PartitionId, Timestamp};
use highwater_protocol::messages::*;

use super::messages::{check, check_in};

fn latency(count: u64, p50_us: u64, p99_us: u64) -> Latency {
    Latency {
        count,
        p50_us,
        p99_us,
    }
}

fn period(duration_ms: u64) -> LoadPeriod {
    LoadPeriod {
        end: Timestamp::from_millis(1_800_000_000_000),
        duration_ms,
        produced_bytes: 5000,
        produced_records: 50,
        produced_batches: 5,
        fetched_bytes: 4000,
        replication_received_bytes: 3000,
        replication_sent_bytes: 2000,
        requests: 17,
        cpu_ms: 120,
        produce: latency(5, 900, 2100),
        sync: latency(2, 400, 790),
        connections: 3,
        disk_free_bytes: 70_000,
        log_bytes: 20_000,
    }
}

#[test]
fn describe_load_request_and_response_match_their_vectors() {
    let request = DescribeLoadRequest {
        history_steps: 1,
        recent_minutes: 5,
        metrics: true,
        detail: LoadDetail::Replicas,
        topics: Some(vec!["orders".into()]),
    };
    let metric = |name: &str, labels: &str, value: &str, growth| MetricValue {
        name: name.into(),
        labels: labels.into(),
        value: value.into(),
        growth,
    };
    let response = DescribeLoadResponse {
        node_id: NodeId::new(1),
        version: "0.1.0".into(),
        uptime_ms: 900_000,
        security_mode: "on".into(),
        listeners: vec![Listener {
            name: "clients".into(),
            host: "b1".into(),
            port: 7171,
            security: ListenerSecurity::Tls,
        }],
        is_loopback: false,
        certificates: vec![CertificateExpiry {
            certificate: "node".into(),
            expires: Timestamp::from_millis(1_900_000_000_000),
        }],
        disk_total_bytes: 100_000,
        disk_free_bytes_min: 1000,
        open_files: Some(40),
        open_files_max: None,
        connections_max: 10_000,
        replicas: 1,
        replicas_offline: 0,
        replicas_max: 20_000,
        leaders: 1,
        current: period(15_000),
        recent: period(300_000),
        total: period(900_000),
        history: vec![period(10_000)],
        apis: vec![ApiLoad {
            api: "Produce".into(),
            is_kafka: true,
            latency: latency(5, 900, 2100),
        }],
        metrics: vec![
            metric("produce_refused", "code=\"DiskFull\"", "3", Some(2)),
            metric("disk_low", "", "0", None),
        ],
        topics: vec![TopicLoad {
            name: "orders".into(),
            size_bytes: 20_000,
            leaders: 1,
            led_bytes: 20_000,
            led_records: 190,
            produced_bytes_per_second: 334,
            produced_records_per_second: 4,
            produced_batches_per_second: 1,
            replicas: vec![ReplicaLoad {
                partition: PartitionId::new(0),
                is_leader: true,
                log_start: Offset::new(10),
                high_watermark: Offset::new(200),
                log_end: Offset::new(205),
                size_bytes: 20_000,
                written_bytes_per_second: 334,
                produced_records_per_second: 4,
                followers: vec![FollowerLag {
                    node_id: NodeId::new(2),
                    lag_records: 5,
                }],
            }],
        }],
    };
    check(15, &request, &response);
}

#[test]
fn describe_settings_request_and_response_match_their_vectors() {
    let request = DescribeSettingsRequest {
        reserved: false,
        also_reserved: Reserved,
    };
    let response = DescribeSettingsResponse {
        settings: vec![BrokerSetting {
            key: "rack".into(),
            value: "r1".into(),
            source: "--set".into(),
            default: "none".into(),
            doc: "The rack.".into(),
            is_individual: true,
        }],
        log_level: None,
    };
    check(16, &request, &response);

    let log_level = LogLevel {
        configured: "info".into(),
        temporary: Some("debug".into()),
        left_ms: 60_000,
    };
    let response = DescribeSettingsResponse {
        settings: Vec::new(),
        log_level: Some(log_level.clone()),
    };
    check_in(ApiVersion(2), 16, &request, &response);

    let request = SetLogLevelRequest::new(Some("debug".into()), 60_000);
    check(121, &request, &SetLogLevelResponse::new(log_level));
}

#[test]
fn dump_diagnostics_request_and_response_match_their_vectors() {
    let request = DumpDiagnosticsRequest { reserved: false };
    let response = DumpDiagnosticsResponse {
        log: "INFO stopped\n".into(),
        metrics: "# EOF\n".into(),
    };
    check(17, &request, &response);
}

#[test]
fn balance_v2_messages_with_move_progress_match_their_vectors() {
    let request = BalanceRequest {
        action: BalanceAction::Status,
    };
    let response = BalanceResponse {
        moves: vec![PlannedMove {
            topic: "orders".into(),
            partition: PartitionId::new(0),
            from: vec![NodeId::new(1), NodeId::new(2)],
            to: vec![NodeId::new(1), NodeId::new(3)],
            reason: MoveReason::Heal,
            progress: Some(MoveProgress {
                done_bytes: 4000,
                total_bytes: 10_000,
                bytes_per_second: 3000,
                left_ms: Some(2000),
            }),
        }],
        waiting: 0,
        paused: None,
        absent: vec![],
    };
    check_in(ApiVersion(2), 78, &request, &response);
}
