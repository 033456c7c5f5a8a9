//! Kafka's responses to ordinary and wrong requests, in every version of every API. They are taken from Kafka's source.

#![allow(
    clippy::needless_update,
    reason = "`new!` cannot know whether all fields are set"
)]

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::ops::RangeBounds;

use bytes::Bytes;
use highwater_kafka::api::{ApiKey, Request};
use highwater_kafka::error::codes::*;
use highwater_kafka::messages as k;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::secured::switched_on;
use highwater_tests::waiting::until;
use uuid::Uuid;

use self::coordinators::{classic_groups, consumer_groups, offsets, transactions};
use super::leaders::end_of_epoch;
use super::settings::describing;
use super::topics::{election, growth};
use super::{
    TOPIC, batch, creation, fetch, first_heartbeat, init_transactions, latest, metadata,
    metadata_of, new_topic, produce, with_coordinator, with_topic,
};

/// A message with the default in all other fields.
macro_rules! new {
    ($($name:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        $($name)::+ { $($field $(: $value)?,)* ..Default::default() }
    };
}

/// `versions, request => [all errors of the response, in order], "a part of the response", ...;`
///
/// A row is asked in each of its versions, as `$v`, before the next row.
macro_rules! rows {
    ($table:ident, $v:ident; $( $versions:expr, $request:expr => [$($error:expr),*] $(, $part:literal)*; )*) => {$(
        $table.row($versions, stringify!($request), &[$($part),*], |$v: i16| {
            let _ = $v;
            ($request, vec![$($error),*])
        });
    )*};
}

// After the macros, which they use.
mod coordinators;
mod share_groups;
mod share_records;

/// A request with one change.
fn with<R>(mut request: R, change: impl FnOnce(&mut R)) -> R {
    change(&mut request);
    request
}

fn s(text: &str) -> String {
    text.to_owned()
}

fn list(texts: &[&str]) -> Vec<String> {
    texts.iter().copied().map(s).collect()
}

/// More ids than a request of Highwater's own protocol may have.
fn many() -> Vec<String> {
    (0..=1000).map(|number| format!("g{number}")).collect()
}

/// The error codes of a response in its debug format, without `NONE`.
fn errors(shown: &str) -> Vec<i16> {
    let fields = shown.split("error_code: ").skip(1);
    let codes = fields.map(|rest| {
        rest.split([',', ' '])
            .next()
            .unwrap()
            .parse::<i16>()
            .unwrap()
    });
    codes.filter(|code| *code != NONE).collect()
}

struct Table {
    address: SocketAddr,
    client: KafkaConnection,
    /// The id of `TOPIC`, which has one partition.
    id: Uuid,
    requested: BTreeSet<(ApiKey, i16)>,
    differences: Vec<String>,
}

impl Table {
    fn row<R: Request<Response: Debug>>(
        &mut self,
        versions: impl RangeBounds<i16>,
        text: &str,
        parts: &[&str],
        row: impl Fn(i16) -> (R, Vec<i16>),
    ) {
        for version in R::KEY.versions().filter(|one| versions.contains(one)) {
            let (request, mut expected) = row(version);
            expected.retain(|code| *code != NONE);
            let mut shown = String::new();
            until(text, || {
                shown = format!("{:?}", self.client.ask(&request, version));
                !errors(&shown).contains(&COORDINATOR_NOT_AVAILABLE)
            });
            self.check((R::KEY, version), text, &shown, &expected, parts);
        }
    }

    fn check(
        &mut self,
        requested: (ApiKey, i16),
        text: &str,
        shown: &str,
        expected: &[i16],
        parts: &[&str],
    ) {
        self.requested.insert(requested);
        if errors(shown) != expected || !parts.iter().all(|part| shown.contains(*part)) {
            let difference =
                format!("{requested:?} {text}\n  expected {expected:?} {parts:?}\n  {shown:.600}");
            self.differences.push(difference);
        }
        // These begin a login or end the connection.
        if matches!(
            requested.0,
            ApiKey::SaslHandshake | ApiKey::SaslAuthenticate
        ) {
            self.client = KafkaConnection::open(self.address);
        }
    }

    /// `TOPIC`, or a topic that does not exist, by name and by id.
    fn topics(&self) -> [(&'static str, Uuid); 2] {
        [(TOPIC, self.id), ("absent", Uuid::from_u128(7))]
    }
}

/// The error for a topic that does not exist, in an API that has ids from some version on.
const fn unknown(version: i16, ids_from: i16) -> i16 {
    if version < ids_from {
        UNKNOWN_TOPIC_OR_PARTITION
    } else {
        UNKNOWN_TOPIC_ID
    }
}

const UNKNOWN: i16 = UNKNOWN_TOPIC_OR_PARTITION;

#[tokio::test]
async fn every_version_of_every_api_answers_as_kafka_does() {
    let (broker, mut client, id) = with_topic().await;
    // The lists fail until all coordinators have loaded.
    let groups_listed = k::list_groups::ListGroupsRequest::default();
    with_coordinator(&mut client, |client| {
        client.ask(&groups_listed, 0).error_code
    });
    let ids_listed = k::list_transactions::ListTransactionsRequest::default();
    with_coordinator(&mut client, |client| client.ask(&ids_listed, 0).error_code);
    let mut table = Table {
        address: broker.kafka_address(),
        client,
        id,
        requested: BTreeSet::new(),
        differences: Vec::new(),
    };
    records(&mut table);
    topics(&mut table);
    cluster(&mut table);
    settings(&mut table);
    security(&mut table);
    classic_groups(&mut table);
    consumer_groups(&mut table);
    offsets(&mut table);
    transactions(&mut table);
    share_groups::members_and_offsets(&mut table);
    share_groups::settings(&mut table);
    share_records::sessions(&mut table);

    // Produce announces three more versions, which end the connection as in Kafka 4.
    for api in ApiKey::ALL {
        for version in api.versions() {
            if !table.requested.contains(&(*api, version)) {
                table
                    .differences
                    .push(format!("{api:?} {version} has no row"));
            }
        }
    }
    assert!(
        table.differences.is_empty(),
        "{}",
        table.differences.join("\n")
    );
    broker.shutdown().await.unwrap();
}

fn records(t: &mut Table) {
    use k::delete_records::*;
    use k::describe_producers::*;

    let (id, [_, (_, no_id)]) = (t.id, t.topics());
    let one = batch(&["a"]);
    let mut corrupt = one.to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let corrupt = Bytes::from(corrupt);
    let trim = |name: &str, partition_index: i32, offset: i64| {
        new!(DeleteRecordsRequest {
            timeout_ms: 10_000,
            topics: vec![DeleteRecordsTopic {
                name: s(name),
                partitions: vec![DeleteRecordsPartition {
                    partition_index,
                    offset
                }]
            }]
        })
    };
    let producers = |name: &str, indexes: &[i32]| {
        new!(DescribeProducersRequest {
            topics: vec![TopicRequest {
                name: s(name),
                partition_indexes: indexes.to_vec()
            }]
        })
    };
    rows! { t, v;
        3..=3, produce(id, v, 1, &one) => [], "base_offset: 0,";
        .., produce(id, v, -1, &one) => [], "log_append_time_ms: -1,";
        .., with(produce(id, v, -1, &one), |r| r.topic_data.clear()) => [], "responses: []";
        .., produce(id, v, 2, &one) => [INVALID_REQUIRED_ACKS], "base_offset: -1,";
        .., produce(id, v, -1, &corrupt) => [CORRUPT_MESSAGE];
        .., produce(id, v, -1, &Bytes::new()) => [INVALID_RECORD];
        .., with(produce(no_id, v, -1, &one), |r| r.topic_data[0].name = s("absent")) => [unknown(v, 13)];
        .., with(produce(id, v, -1, &one), |r| r.topic_data[0].partition_data[0].index = 1) => [UNKNOWN];
        .., with(produce(id, v, -1, &one), |r| r.topic_data[0].partition_data[0].index = -1) => [UNKNOWN];

        .., fetch(id, v, 0, 0) => [], "records: Some(b\"\\0", "aborted_transactions: None";
        .., fetch(id, v, 0, -1) => [], "records: Some(b\"\\0";
        .., fetch(id, v, 99, 0) => [OFFSET_OUT_OF_RANGE];
        .., fetch(id, v, -1, 0) => [OFFSET_OUT_OF_RANGE];
        .., with(fetch(no_id, v, 0, 0), |r| r.topics[0].topic = s("absent")) => [unknown(v, 13)], "high_watermark: -1,";
        .., with(fetch(id, v, 0, 0), |r| r.topics[0].partitions[0].partition = 1) => [UNKNOWN], "aborted_transactions: Some([])";
        9.., with(fetch(id, v, 0, 0), |r| r.topics[0].partitions[0].current_leader_epoch = 99) => [UNKNOWN_LEADER_EPOCH];

        ..1, latest(-2) => [], "old_style_offsets: [0]";
        1.., latest(-2) => [], "timestamp: -1, offset: 0,";
        1.., latest(0) => [], "timestamp: 1700000000000, offset: 0,";
        1.., latest(i64::MAX) => [], "timestamp: -1, offset: -1,";
        7.., latest(-3) => [], "timestamp: 1700000000000,";
        8.., latest(-4) => [], " offset: 0,";
        9.., latest(-5) => [], " offset: -1,";
        ..9, latest(-5) => [UNSUPPORTED_VERSION];
        .., latest(-1001) => [UNSUPPORTED_VERSION];
        .., with(latest(-1), |r| r.topics[0].name = s("absent")) => [UNKNOWN];
        .., with(latest(-1), |r| r.topics[0].partitions[0].partition_index = -1) => [UNKNOWN];
        4.., with(latest(-1), |r| r.topics[0].partitions[0].current_leader_epoch = 99) => [UNKNOWN_LEADER_EPOCH];

        .., end_of_epoch(0) => [], "partition: 0,";
        .., end_of_epoch(-1) => [], "end_offset: -1 ";
        .., with(end_of_epoch(0), |r| r.topics[0].topic = s("absent")) => [UNKNOWN], "end_offset: -1 ";
        2.., with(end_of_epoch(0), |r| r.topics[0].partitions[0].current_leader_epoch = 99) => [UNKNOWN_LEADER_EPOCH];

        .., trim(TOPIC, 0, 1) => [], "low_watermark: 1,";
        .., trim(TOPIC, 0, 99) => [OFFSET_OUT_OF_RANGE], "low_watermark: -1,";
        .., trim(TOPIC, 0, -2) => [OFFSET_OUT_OF_RANGE];
        .., trim(TOPIC, 1, 0) => [UNKNOWN];
        .., trim("absent", 0, 0) => [UNKNOWN];

        .., producers(TOPIC, &[0, 0, 1]) => [UNKNOWN], "partition_index: 0, error_code: 0,";
        .., producers("absent", &[0]) => [UNKNOWN];
        .., producers("a b", &[0]) => [INVALID_TOPIC];
    }
}

fn topics(t: &mut Table) {
    use k::delete_topics::*;
    use k::describe_topic_partitions::*;

    let (id, [_, (_, no_id)]) = (t.id, t.topics());
    let named = |name: &str| metadata_of(Uuid::nil(), Some(name));
    let page = |name: &str| {
        new!(DescribeTopicPartitionsRequest {
            topics: vec![TopicRequest { name: s(name) }]
        })
    };
    let create = |name: &str, num_partitions: i32, replication_factor: i16| {
        creation(vec![new!(k::create_topics::CreatableTopic {
            name: s(name),
            num_partitions,
            replication_factor
        })])
    };
    let delete = |name: Option<&str>, topic_id: Uuid| {
        new!(DeleteTopicsRequest {
            topics: vec![DeleteTopicState {
                name: name.map(s),
                topic_id
            }],
            topic_names: list(name.as_slice())
        })
    };
    rows! { t, v;
        .., metadata() => [], "name: Some(\"orders\")", "partition_index: 0,";
        ..1, with(metadata(), |r| r.topics = Some(Vec::new())) => [], "\"orders\"";
        1.., with(metadata(), |r| r.topics = Some(Vec::new())) => [], "topics: []";
        1.., with(metadata(), |r| r.topics = None) => [], "\"orders\"";
        .., named("a b") => [INVALID_TOPIC];
        .., named("") => [INVALID_TOPIC];
        4.., with(named("absent"), |r| r.allow_auto_topic_creation = false) => [UNKNOWN];
        12.., metadata_of(id, None) => [], "\"orders\"";
        12.., metadata_of(no_id, None) => [UNKNOWN_TOPIC_ID], "name: None";

        .., page(TOPIC) => [], "partition_index: 0,", "next_cursor: None";
        .., page("absent") => [UNKNOWN];
        .., page("a b") => [INVALID_TOPIC];

        .., create(&format!("new-{v}"), 1, 1) => [], "\"new-";
        4.., with(create("absent", -1, -1), |r| r.validate_only = true) => [], "\"absent\"";
        .., create(TOPIC, 1, 1) => [TOPIC_ALREADY_EXISTS];
        5.., create(TOPIC, 1, 1) => [TOPIC_ALREADY_EXISTS], "configs: Some([])";
        .., create(TOPIC, -2, 1) => [TOPIC_ALREADY_EXISTS];
        .., create(TOPIC, 1, 2) => [TOPIC_ALREADY_EXISTS];
        .., creation(vec![new_topic(TOPIC, &[("speed", "1")])]) => [TOPIC_ALREADY_EXISTS];
        .., creation(vec![new_topic(TOPIC, &[("min.insync.replicas", "2")])]) => [TOPIC_ALREADY_EXISTS];
        .., create("a b", 1, 1) => [INVALID_TOPIC];
        .., create("..", 1, 1) => [INVALID_TOPIC];
        .., create(&"x".repeat(250), 1, 1) => [INVALID_TOPIC];
        .., create("absent", 0, 1) => [INVALID_PARTITIONS];
        .., create("absent", -2, 1) => [INVALID_PARTITIONS];
        .., create("absent", 1, 0) => [INVALID_REPLICATION_FACTOR];
        .., create("absent", 1, 2) => [INVALID_REPLICATION_FACTOR];
        .., creation(vec![new_topic("absent", &[("retention.ms", "soon")])]) => [INVALID_CONFIG];
        .., creation(vec![new_topic("absent", &[]); 2]) => [INVALID_REQUEST];

        .., with(growth(&[i32::from(v) + 2]), |r| r.topics[0].name = s("new-0")) => [], "\"new-0\"";
        .., growth(&[1]) => [INVALID_PARTITIONS];
        .., growth(&[-1]) => [INVALID_PARTITIONS];
        .., growth(&[2, 3]) => [INVALID_REQUEST];
        .., with(growth(&[2]), |r| r.topics[0].name = s("absent")) => [UNKNOWN];

        .., delete(Some(format!("new-{v}").as_str()), Uuid::nil()) => [], "\"new-";
        .., delete(Some("absent"), Uuid::nil()) => [UNKNOWN];
        6.., delete(None, no_id) => [UNKNOWN_TOPIC_ID];
        6.., delete(None, Uuid::nil()) => [INVALID_REQUEST];
    }
}

fn cluster(t: &mut Table) {
    use k::alter_partition_reassignments::*;
    use k::alter_replica_log_dirs::*;
    use k::describe_cluster::*;
    use k::describe_log_dirs::*;
    use k::describe_quorum::*;
    use k::list_partition_reassignments::*;

    let node = t.client.ask(&metadata(), 12).brokers[0].node_id;
    let reassign = |name: &str, replicas: Option<Vec<i32>>| {
        new!(AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic {
                name: s(name),
                partitions: vec![new!(ReassignablePartition { replicas })]
            }]
        })
    };
    let mut described = t.client.ask(&DescribeLogDirsRequest { topics: None }, 4);
    let own = described.results.remove(0).log_dir;
    let move_to = |path: &str, name: &str, partitions: Vec<i32>| AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: s(path),
            topics: vec![AlterReplicaLogDirTopic {
                name: s(name),
                partitions,
            }],
        }],
    };
    let moving = || {
        vec![ListPartitionReassignmentsTopics {
            name: s("absent"),
            partition_indexes: vec![0],
        }]
    };
    let quorum = |name: &str| {
        new!(DescribeQuorumRequest {
            topics: vec![QuorumTopic {
                topic_name: s(name),
                partitions: vec![QuorumPartition::default()]
            }]
        })
    };
    rows! { t, v;
        .., new!(k::api_versions::ApiVersionsRequest { client_software_name: s("test"), client_software_version: s("1.0") })
            => [], "api_key: 18,";

        .., DescribeClusterRequest::default() => [], "is_fenced: false", "endpoint_type: 1,";
        2.., new!(DescribeClusterRequest { include_fenced_brokers: true }) => [], "is_fenced: false";
        1.., new!(DescribeClusterRequest { endpoint_type: 2 }) => [MISMATCHED_ENDPOINT_TYPE];
        1.., new!(DescribeClusterRequest { endpoint_type: 9 }) => [UNSUPPORTED_ENDPOINT_TYPE];

        .., quorum("__cluster_metadata") => [], "current_voters: [ReplicaState";
        .., quorum(TOPIC) => [UNKNOWN];

        .., DescribeLogDirsRequest { topics: None } => [], "\"orders\"";
        .., DescribeLogDirsRequest { topics: Some(Vec::new()) } => [], "topics: []";

        .., move_to(&own, TOPIC, vec![0]) => [], "\"orders\"", "partition_index: 0,";
        .., move_to(&own, TOPIC, vec![-1, 0, 1, 1]) => [UNKNOWN, UNKNOWN];
        .., move_to(&own, "absent", vec![0]) => [UNKNOWN];
        .., move_to("/elsewhere", TOPIC, vec![0]) => [LOG_DIR_NOT_FOUND];
        .., move_to("/elsewhere", "absent", vec![0]) => [LOG_DIR_NOT_FOUND];
        .., AlterReplicaLogDirsRequest::default() => [], "results: []";

        .., election(TOPIC, vec![0, 1]) => [ELECTION_NOT_NEEDED, UNKNOWN];
        .., election("absent", vec![0]) => [UNKNOWN];
        .., with(election(TOPIC, vec![0]), |r| r.topic_partitions = None) => [];
        1.., with(election(TOPIC, vec![0]), |r| r.election_type = 1) => [ELECTION_NOT_NEEDED];
        1.., with(election(TOPIC, vec![0]), |r| r.election_type = 2) => [INVALID_REQUEST, INVALID_REQUEST];

        .., reassign(TOPIC, Some(vec![node])) => [], "partition_index: 0,";
        .., reassign(TOPIC, Some(vec![node + 1])) => [INVALID_REPLICA_ASSIGNMENT];
        .., reassign(TOPIC, Some(Vec::new())) => [INVALID_REPLICA_ASSIGNMENT];
        .., reassign(TOPIC, None) => [NO_REASSIGNMENT_IN_PROGRESS];
        .., reassign("absent", Some(vec![node])) => [UNKNOWN];

        .., ListPartitionReassignmentsRequest::default() => [], "topics: []";
        .., new!(ListPartitionReassignmentsRequest { topics: Some(moving()) }) => [], "topics: []";
    }
}

fn settings(t: &mut Table) {
    use k::alter_client_quotas as quotas;
    use k::alter_configs as all;
    use k::describe_client_quotas::{ComponentData, DescribeClientQuotasRequest};
    use k::incremental_alter_configs as some;
    use k::list_config_resources::ListConfigResourcesRequest;

    let replace = |topic: &str, value: &str| {
        new!(all::AlterConfigsRequest {
            resources: vec![all::AlterConfigsResource {
                resource_type: 2,
                resource_name: s(topic),
                configs: vec![all::AlterableConfig {
                    name: s("retention.ms"),
                    value: Some(s(value))
                }],
            }]
        })
    };
    let change = |topic: &str, value: &str| {
        new!(some::IncrementalAlterConfigsRequest {
            resources: vec![some::AlterConfigsResource {
                resource_type: 2,
                resource_name: s(topic),
                configs: vec![new!(some::AlterableConfig {
                    name: s("retention.ms"),
                    value: Some(s(value))
                })],
            }]
        })
    };
    let limit = |entity: &str, key: &str, value: f64| {
        new!(quotas::AlterClientQuotasRequest {
            entries: vec![quotas::EntryData {
                entity: vec![quotas::EntityData {
                    entity_type: s(entity),
                    entity_name: Some(s("alice"))
                }],
                ops: vec![new!(quotas::OpData { key: s(key), value })],
            }]
        })
    };
    let unknown_removed = new!(some::AlterableConfig {
        name: s("speed"),
        config_operation: 1
    });
    let lift = |entities: &[&str], key: &str| {
        with(limit("user", key, 0.0), |r| {
            let named = entities.iter().map(|entity| quotas::EntityData {
                entity_type: s(entity),
                entity_name: Some(s("alice")),
            });
            r.entries[0].entity = named.collect();
            r.entries[0].ops[0].remove = true;
        })
    };
    let limits = |entities: &[&str], match_type: i8| {
        new!(DescribeClientQuotasRequest {
            components: entities
                .iter()
                .map(|entity| new!(ComponentData {
                    entity_type: s(entity),
                    match_type
                }))
                .collect()
        })
    };
    rows! { t, v;
        .., replace(TOPIC, "-1") => [], "\"orders\"";
        .., replace(TOPIC, "soon") => [INVALID_CONFIG];
        .., replace("absent", "-1") => [UNKNOWN];
        .., change(TOPIC, "-1") => [], "\"orders\"";
        .., change(TOPIC, "soon") => [INVALID_CONFIG];
        .., change("absent", "-1") => [UNKNOWN];
        .., describing(TOPIC, None) => [], "name: \"retention.ms\", value: Some(\"-1\")";
        .., describing("absent", None) => [UNKNOWN];
        .., describing("a b", None) => [INVALID_TOPIC];
        .., describing("", None) => [INVALID_TOPIC];
        .., replace("a b", "-1") => [INVALID_TOPIC];
        .., change("a b", "-1") => [INVALID_TOPIC];
        .., change("", "-1") => [INVALID_REQUEST];
        .., with(change(TOPIC, ""), |r| r.resources[0].configs[0] = unknown_removed.clone()) => [], "\"orders\"";
        3.., describing(TOPIC, Some(list(&["retention.ms"]))) => [], "documentation: None";
        3.., with(describing(TOPIC, None), |r| r.include_documentation = true) => [], "documentation: Some(";

        ..1, ListConfigResourcesRequest::default() => [], "config_resources: []";
        1.., ListConfigResourcesRequest::default() => [], "\"orders\"";
        1.., ListConfigResourcesRequest { resource_types: vec![3] } => [UNSUPPORTED_VERSION];

        .., limit("user", "producer_byte_rate", 1024.0) => [], "\"alice\"";
        .., limit("user", "producer_byte_rate", 0.0) => [INVALID_REQUEST];
        .., limit("user", "speed", 1.0) => [INVALID_REQUEST];
        .., limit("users", "producer_byte_rate", 1.0) => [INVALID_REQUEST];
        .., limit("ip", "connection_creation_rate", 1.0) => [INVALID_REQUEST];
        .., lift(&["user"], "speed") => [], "\"alice\"";
        .., lift(&["user"], "request_percentage") => [], "\"alice\"";
        .., lift(&["user", "client-id"], "producer_byte_rate") => [], "\"alice\"";
        .., lift(&["user", "ip"], "producer_byte_rate") => [INVALID_REQUEST];
        .., lift(&["users"], "speed") => [INVALID_REQUEST];
        .., limits(&[], 2) => [], "value: 1024.0";
        .., limits(&["user"], 2) => [], "value: 1024.0";
        .., limits(&["user"], 1) => [], "entries: Some([])";
        .., limits(&["user"], 0) => [INVALID_REQUEST];
        .., limits(&["user"], 3) => [INVALID_REQUEST];
        .., limits(&["users"], 2) => [UNSUPPORTED_VERSION];
        .., limits(&["user", "user"], 2) => [INVALID_REQUEST];
        .., limits(&["user", "ip"], 2) => [INVALID_REQUEST];
    }
}

fn security(t: &mut Table) {
    use k::alter_user_scram_credentials::*;
    use k::describe_user_scram_credentials::*;
    use k::sasl_handshake::SaslHandshakeRequest;

    let set = |name: &str, mechanism: i8, iterations: i32| {
        new!(AlterUserScramCredentialsRequest {
            upsertions: vec![ScramCredentialUpsertion {
                name: s(name),
                mechanism,
                iterations,
                salt: vec![1; 16].into(),
                salted_password: vec![2; 32].into(),
            }]
        })
    };
    let user = |name: &str| {
        new!(DescribeUserScramCredentialsRequest {
            users: Some(vec![UserName { name: s(name) }])
        })
    };
    // 54 is SECURITY_DISABLED.
    let acls = if switched_on().is_some() { NONE } else { 54 };
    rows! { t, v;
        .., set("alice", 1, 4096) => [], "\"alice\"";
        .., set("alice", 1, 1) => [UNACCEPTABLE_CREDENTIAL];
        .., set("", 1, 4096) => [UNACCEPTABLE_CREDENTIAL];
        .., set("alice", 9, 4096) => [UNSUPPORTED_SASL_MECHANISM];
        .., new!(AlterUserScramCredentialsRequest { deletions: vec![ScramCredentialDeletion { name: s("bob"), mechanism: 1 }] })
            => [RESOURCE_NOT_FOUND];
        .., user("alice") => [], "mechanism: 1, iterations: 4096";
        .., user("bob") => [RESOURCE_NOT_FOUND];
        .., DescribeUserScramCredentialsRequest { users: None } => [], "\"alice\"";

        .., SaslHandshakeRequest { mechanism: s("SCRAM-SHA-256") } => [], "\"SCRAM-SHA-256\"";
        .., SaslHandshakeRequest { mechanism: s("CRAM-MD5") } => [UNSUPPORTED_SASL_MECHANISM], "\"SCRAM-SHA-256\"";
        .., k::sasl_authenticate::SaslAuthenticateRequest::default() => [ILLEGAL_SASL_STATE];

        .., new!(k::create_acls::CreateAclsRequest { creations: vec![new!(k::create_acls::AclCreation {
            resource_type: 2, resource_name: s(TOPIC), principal: s("User:alice"), host: s("*"), operation: 3, permission_type: 3
        })] }) => [acls];
        .., new!(k::describe_acls::DescribeAclsRequest { resource_type_filter: 1, operation: 1, permission_type: 1 }) => [acls];
        .., new!(k::delete_acls::DeleteAclsRequest { filters: vec![new!(k::delete_acls::DeleteAclsFilter {
            resource_type_filter: 2, operation: 1, permission_type: 1
        })] }) => [acls];
    }
}
