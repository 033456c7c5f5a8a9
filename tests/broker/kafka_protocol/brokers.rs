//! The settings of brokers, and the throttles of `kafka-reassign-partitions`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use highwater_broker::EmbeddedCluster;
use highwater_kafka::error::codes::*;
use highwater_kafka::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use highwater_kafka::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use highwater_kafka::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use highwater_kafka::messages::metadata::MetadataRequest;
use highwater_kafka::messages::{alter_configs as replace, incremental_alter_configs as change};
use highwater_tests::embedded::{client_of, start_broker, start_cluster};
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::secured::switched_on;
use highwater_tests::waiting::until;
use uuid::Uuid;

use super::replicas::{create, reassign, replicas};
use super::{TOPIC, append, batch, connected, produce};

const BROKER: i8 = 4;
const LEADER: &str = "leader.replication.throttled.rate";
const FOLLOWER: &str = "follower.replication.throttled.rate";
const LOG_DIRS: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

/// What `--verify` and `--cancel` send for every broker.
const CLEAR: [Change<'static>; 3] = [
    (LEADER, DELETE, None),
    (FOLLOWER, DELETE, None),
    (LOG_DIRS, DELETE, None),
];

type Change<'a> = (&'a str, i8, Option<&'a str>);

fn alter(client: &mut KafkaConnection, broker: &str, changes: &[Change<'_>]) -> i16 {
    let configs = changes
        .iter()
        .map(|&(name, config_operation, value)| change::AlterableConfig {
            name: name.to_owned(),
            config_operation,
            value: value.map(str::to_owned),
        });
    let request = change::IncrementalAlterConfigsRequest {
        resources: vec![change::AlterConfigsResource {
            resource_type: BROKER,
            resource_name: broker.to_owned(),
            configs: configs.collect(),
        }],
        validate_only: false,
    };
    client.ask(&request, 1).responses[0].error_code
}

/// Each setting as `VALUE, type TYPE, source SOURCE`.
fn describe(client: &mut KafkaConnection, broker: &str) -> BTreeMap<String, String> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: BROKER,
            resource_name: broker.to_owned(),
            configuration_keys: None,
        }],
        ..DescribeConfigsRequest::default()
    };
    let described = client.ask(&request, 4).results.remove(0);
    assert_eq!(described.error_code, NONE);
    let configs = described.configs.into_iter().map(|one| {
        let (value, kind, source) = (
            one.value.unwrap_or_default(),
            one.config_type,
            one.config_source,
        );
        (one.name, format!("{value}, type {kind}, source {source}"))
    });
    configs.collect()
}

fn only_broker(client: &mut KafkaConnection) -> String {
    let brokers = client.ask(&MetadataRequest::default(), 12).brokers;
    brokers[0].node_id.to_string()
}

#[tokio::test]
async fn describe_configs_returns_broker_settings_under_their_kafka_names() {
    let broker = start_broker(|config| config.new_topics.partitions = 6);
    let broker = broker.await.unwrap();
    let mut client = KafkaConnection::open(broker.kafka_address());
    let id = only_broker(&mut client);
    let configs = describe(&mut client, &id);
    for (name, expected) in [
        ("num.partitions", "6, type 3, source 4"),
        ("default.replication.factor", "1, type 3, source 5"),
        ("min.insync.replicas", "1, type 3, source 5"),
        ("log.retention.ms", "604800000, type 5, source 5"),
        ("log.retention.hours", "168, type 3, source 5"),
        ("message.max.bytes", "2097152, type 3, source 5"),
        ("transaction.max.timeout.ms", "900000, type 3, source 5"),
        ("group.max.session.timeout.ms", "1800000, type 3, source 4"),
        ("group.min.session.timeout.ms", "6000, type 3, source 4"),
        ("log.message.format.version", "3.0-IV1, type 2, source 4"),
        ("offsets.topic.replication.factor", "1, type 4, source 4"),
        ("process.roles", "broker,controller, type 7, source 4"),
        ("replica.fetch.max.bytes", "1048576, type 3, source 4"),
        ("transaction.state.log.min.isr", "1, type 3, source 4"),
        (
            "transaction.state.log.replication.factor",
            "1, type 4, source 4",
        ),
    ] {
        assert_eq!(configs[name], expected, "{name}");
    }
    let has_authorizer = configs["authorizer.class.name"].contains("StandardAuthorizer");
    assert_eq!(has_authorizer, switched_on().is_some());
    assert_eq!(configs["broker.id"], format!("{id}, type 3, source 4"));
    let advertised = format!("kafka://{}, type 2, source 4", broker.kafka_address());
    assert_eq!(configs["advertised.listeners"], advertised);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn throttles_are_the_only_broker_settings_that_can_be_altered() {
    let (broker, mut client) = connected().await;
    let id = only_broker(&mut client);
    assert_eq!(alter(&mut client, &id, &CLEAR), NONE);
    assert_eq!(
        alter(&mut client, &id, &[(LEADER, SET, Some("1000"))]),
        NONE
    );
    assert_eq!(alter(&mut client, "", &[(FOLLOWER, SET, Some("0"))]), NONE);
    let lower = (LEADER, SET, Some("1"));
    let refused: [(&str, Change<'_>, i16); 8] = [
        (&id, ("num.partitions", SET, Some("2")), INVALID_REQUEST),
        (&id, (FOLLOWER, SET, Some("-1")), INVALID_REQUEST),
        (&id, (FOLLOWER, SET, Some("fast")), INVALID_REQUEST),
        (&id, (FOLLOWER, SET, None), INVALID_REQUEST),
        (&id, (FOLLOWER, APPEND, Some("1")), INVALID_CONFIG),
        (&id, lower, INVALID_REQUEST),
        ("99", CLEAR[1], INVALID_REQUEST),
        ("one", CLEAR[1], INVALID_REQUEST),
    ];
    for (name, second, expected) in refused {
        let code = alter(&mut client, name, &[lower, second]);
        assert_eq!(code, expected, "{name} {second:?}");
    }
    let configs = describe(&mut client, &id);
    assert_eq!(configs[LEADER], "1000, type 5, source 2");
    assert_eq!(configs[FOLLOWER], "0, type 5, source 3");
    assert_eq!(describe(&mut client, "").len(), 1);

    // kafka-configs of Kafka 3 sends all dynamic settings that are to remain.
    let request = replace::AlterConfigsRequest {
        resources: vec![replace::AlterConfigsResource {
            resource_type: BROKER,
            resource_name: id.clone(),
            configs: vec![replace::AlterableConfig {
                name: LOG_DIRS.to_owned(),
                value: Some("7".to_owned()),
            }],
        }],
        validate_only: false,
    };
    assert_eq!(client.ask(&request, 2).responses[0].error_code, NONE);
    let configs = describe(&mut client, &id);
    assert_eq!(configs[LOG_DIRS], "7, type 5, source 2");
    assert!(!configs.contains_key(LEADER));

    let native = client_of(&broker).await;
    let mut throttles = native.admin().describe_throttles().await.unwrap();
    for throttle in &mut throttles {
        throttle.bytes_per_second = None;
    }
    assert_eq!(native.admin().alter_throttles(throttles).await.unwrap(), 2);
    assert!(describe(&mut client, "").is_empty());
    broker.shutdown().await.unwrap();
}

fn cancel(client: &mut KafkaConnection) -> i16 {
    let partitions = vec![ReassignablePartition {
        partition_index: 0,
        replicas: None,
    }];
    let name = TOPIC.to_owned();
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic { name, partitions }],
        ..AlterPartitionReassignmentsRequest::default()
    };
    client.ask(&request, 0).responses[0].partitions[0].error_code
}

/// Two brokers, and a partition of 2 MiB on the first: more than the burst of a throttle.
async fn with_partition_to_move() -> (EmbeddedCluster, KafkaConnection) {
    let cluster = start_cluster(2, |_, _| {}).await.unwrap();
    let mut client = KafkaConnection::open(cluster.broker(0).kafka_address());
    assert_eq!(create(&mut client, &[(0, &[1])], -1).0, NONE);
    let value = "x".repeat(64 << 10);
    let request = produce(Uuid::nil(), 9, -1, &batch(&[value.as_str()]));
    for _ in 0..32 {
        assert_eq!(append(&mut client, &request, 9).error_code, NONE);
    }
    (cluster, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reassignment_obeys_the_leader_and_follower_throttles() {
    let (cluster, mut client) = with_partition_to_move().await;
    // Of 2 MiB, the first 512 KiB are not delayed, and the last fetch has at most as many.
    for (kind, target) in [(LEADER, 2), (FOLLOWER, 1)] {
        let rate = [(kind, SET, Some("1048576"))];
        assert_eq!(alter(&mut client, "1", &rate), NONE);
        let began = Instant::now();
        assert_eq!(reassign(&mut client, &[(0, &[target])], true), [NONE]);
        until("the move is done", || {
            replicas(&mut client)[0].0 == [target]
        });
        let took = began.elapsed();
        assert!(took >= Duration::from_millis(900), "{kind}: {took:?}");
        assert_eq!(alter(&mut client, "1", &CLEAR), NONE);
    }

    // A paused move can be cancelled, and continues when its throttle is removed.
    assert_eq!(alter(&mut client, "2", &[(FOLLOWER, SET, Some("0"))]), NONE);
    assert_eq!(reassign(&mut client, &[(0, &[2])], true), [NONE]);
    assert_eq!(cancel(&mut client), NONE);
    until("it is cancelled", || replicas(&mut client)[0].0 == [1]);
    assert_eq!(reassign(&mut client, &[(0, &[2])], true), [NONE]);
    assert_eq!(alter(&mut client, "2", &CLEAR), NONE);
    until("the move is done", || replicas(&mut client)[0].0 == [2]);
    cluster.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_lists_a_reassignment_immediately_after_accepting_it() {
    let (cluster, _) = with_partition_to_move().await;
    for index in [0, 1] {
        let mut client = KafkaConnection::open(cluster.broker(index).kafka_address());
        assert_eq!(alter(&mut client, "2", &[(FOLLOWER, SET, Some("0"))]), NONE);
    }
    let all = ListPartitionReassignmentsRequest {
        topics: None,
        ..ListPartitionReassignmentsRequest::default()
    };
    for index in [0, 1] {
        let mut client = KafkaConnection::open(cluster.broker(index).kafka_address());
        until("the broker knows the topic", || {
            !replicas(&mut client).is_empty()
        });
        for _ in 0..10 {
            assert_eq!(reassign(&mut client, &[(0, &[2])], true), [NONE]);
            assert_eq!(client.ask(&all, 0).topics.len(), 1);
            assert_eq!(cancel(&mut client), NONE);
            assert_eq!(client.ask(&all, 0).topics.len(), 0);
        }
    }
    cluster.shutdown().await.unwrap();
}
