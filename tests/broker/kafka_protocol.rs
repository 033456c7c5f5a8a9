//! The Kafka listener, in every version of the APIs that carry records, and in the order that clients rely on. What real
//! clients do with it is tested by `kafka_clients`.

use std::fmt::Write;
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_broker::EmbeddedBroker;
use highwater_kafka::api::{ApiKey, encode_request};
use highwater_kafka::error::codes::*;
use highwater_kafka::messages::alter_configs::*;
use highwater_kafka::messages::api_versions::ApiVersionsRequest;
use highwater_kafka::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use highwater_kafka::messages::create_topics::*;
use highwater_kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use highwater_kafka::messages::find_coordinator::FindCoordinatorRequest;
use highwater_kafka::messages::init_producer_id::InitProducerIdRequest;
use highwater_kafka::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use highwater_kafka::messages::list_offsets::*;
use highwater_kafka::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use highwater_kafka::messages::produce::*;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{ProducerId, Timestamp};
use highwater_protocol::record_batch::{set_max_timestamp, set_producer, set_transactional};
use highwater_tests::embedded::start_broker;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::stamp_of;
use highwater_tests::waiting::{retry, until};
use uuid::Uuid;

mod amplification;
mod answers;
mod brokers;
mod descriptions;
mod fetches;
mod gaps;
mod groups;
mod headers;
mod leaders;
mod old_versions;
mod refusals;
mod replicas;
mod settings;
mod shared_tail;
mod topic_settings;
mod topics;
mod transactions;

const TOPIC: &str = "orders";

fn batch(values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None, None);
    for value in values {
        let now = Timestamp::from_millis(1_700_000_000_000);
        builder.push(now, None, Some(value.as_bytes()), &[]);
    }
    builder.build()
}

/// Names a topic in the way of a version.
fn named(id: Uuid, version: i16, ids_from: i16) -> (String, Uuid) {
    match version >= ids_from {
        true => (String::new(), id),
        false => (TOPIC.to_owned(), Uuid::nil()),
    }
}

fn produce(id: Uuid, version: i16, acks: i16, records: &Bytes) -> ProduceRequest {
    let (name, topic_id) = named(id, version, 13);
    let (index, records) = (0, Some(records.clone()));
    ProduceRequest {
        acks,
        timeout_ms: 10_000,
        topic_data: vec![TopicProduceData {
            name,
            topic_id,
            partition_data: vec![PartitionProduceData { index, records }],
        }],
        ..ProduceRequest::default()
    }
}

/// The first record of a producer, with its id and epoch, in a transaction of `copy`.
fn produce_in_transaction(id: Uuid, version: i16, by: (i64, i16), value: &str) -> ProduceRequest {
    let mut records = batch(&[value]).to_vec();
    let producer_id = ProducerId::new(by.0.try_into().unwrap());
    let stamp = stamp_of(producer_id, by.1.try_into().unwrap(), 0);
    set_producer(&mut records, Some(stamp));
    set_transactional(&mut records);
    let mut request = produce(id, version, -1, &records.into());
    request.transactional_id = Some("copy".to_owned());
    request
}

fn fetch(id: Uuid, version: i16, offset: i64, max_wait_ms: i32) -> FetchRequest {
    let (topic, topic_id) = named(id, version, 13);
    FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        topics: vec![FetchTopic {
            topic,
            topic_id,
            partitions: vec![FetchPartition {
                fetch_offset: offset,
                partition_max_bytes: 1 << 20,
                ..FetchPartition::default()
            }],
        }],
        ..FetchRequest::default()
    }
}

fn latest(timestamp: i64) -> ListOffsetsRequest {
    let name = TOPIC.to_owned();
    let partitions = vec![ListOffsetsPartition {
        timestamp,
        ..ListOffsetsPartition::default()
    }];
    ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic { name, partitions }],
        ..ListOffsetsRequest::default()
    }
}

/// A new broker, and a connection to its Kafka listener.
async fn connected() -> (EmbeddedBroker, KafkaConnection) {
    let broker = start_broker(|_| {}).await.unwrap();
    let client = KafkaConnection::open(broker.kafka_address());
    (broker, client)
}

fn metadata() -> MetadataRequest {
    metadata_of(Uuid::nil(), Some(TOPIC))
}

fn metadata_of(topic_id: Uuid, name: Option<&str>) -> MetadataRequest {
    let name = name.map(str::to_owned);
    MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { topic_id, name }]),
        ..MetadataRequest::default()
    }
}

fn find_request(key_type: i8, key: &str, copies: usize) -> FindCoordinatorRequest {
    FindCoordinatorRequest {
        key_type,
        coordinator_keys: vec![key.to_owned(); copies],
        ..FindCoordinatorRequest::default()
    }
}

/// The first heartbeat of a member of a group of KIP-848, without a subscription.
fn first_heartbeat(group: &str, member: &str, timeout_ms: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: member.to_owned(),
        rebalance_timeout_ms: timeout_ms,
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    }
}

/// Asks for a topic, which is created by that.
fn create(client: &mut KafkaConnection) -> Uuid {
    let metadata = client.ask(&metadata(), 12);
    let [topic] = &metadata.topics[..] else {
        panic!("{metadata:?}");
    };
    let partition = &topic.partitions[0];
    assert_eq!((topic.error_code, partition.error_code), (NONE, NONE));
    let mut brokers = metadata.brokers.iter();
    assert!(brokers.any(|broker| broker.node_id == partition.leader_id));
    topic.topic_id
}

/// A new broker with the topic, a connection, and the id of the topic.
async fn with_topic() -> (EmbeddedBroker, KafkaConnection, Uuid) {
    let (broker, mut client) = connected().await;
    let id = create(&mut client);
    (broker, client, id)
}

/// The result of the first partition.
fn append(
    client: &mut KafkaConnection,
    request: &ProduceRequest,
    version: i16,
) -> PartitionProduceResponse {
    let mut response = client.ask(request, version);
    response.responses[0].partition_responses.remove(0)
}

/// A topic with one partition and one replica.
fn new_topic(name: &str, configs: &[(&str, &str)]) -> CreatableTopic {
    let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    });
    CreatableTopic {
        name: name.to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        configs: configs.collect(),
        ..CreatableTopic::default()
    }
}

fn creation(topics: Vec<CreatableTopic>) -> CreateTopicsRequest {
    CreateTopicsRequest {
        topics,
        ..CreateTopicsRequest::default()
    }
}

/// Repeats a request as clients do, until its coordinator is there and has read its log. Returns the final error code.
fn with_coordinator(
    client: &mut KafkaConnection,
    mut ask: impl FnMut(&mut KafkaConnection) -> i16,
) -> i16 {
    for key_type in [0, 1] {
        client.ask(&find_request(key_type, "any", 1), 4);
    }
    let transient = [
        COORDINATOR_LOAD_IN_PROGRESS,
        COORDINATOR_NOT_AVAILABLE,
        NOT_COORDINATOR,
    ];
    loop {
        let code = when_decided(|| ask(client));
        if !transient.contains(&code) {
            return code;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Repeats a request, as Kafka's clients do, if the broker has given up waiting for the coordinator. That takes a stall of 3 seconds.
fn when_decided(mut ask: impl FnMut() -> i16) -> i16 {
    retry("the coordinator decides", || match ask() {
        CONCURRENT_TRANSACTIONS => Err("CONCURRENT_TRANSACTIONS"),
        code => Ok(code),
    })
}

/// The id and epoch of a transactional producer.
fn init_transactions(client: &mut KafkaConnection, transactional_id: &str) -> (i64, i16) {
    init_with_timeout(client, transactional_id, 60_000)
}

fn init_with_timeout(client: &mut KafkaConnection, id: &str, timeout_ms: i32) -> (i64, i16) {
    let request = InitProducerIdRequest {
        transactional_id: Some(id.to_owned()),
        transaction_timeout_ms: timeout_ms,
        producer_id: -1,
        producer_epoch: -1,
    };
    let mut producer = (-1, -1);
    let code = with_coordinator(client, |client| {
        let given = client.ask(&request, 4);
        producer = (given.producer_id, given.producer_epoch);
        given.error_code
    });
    assert_eq!(code, NONE);
    producer
}

#[tokio::test]
async fn records_round_trip_in_every_produce_and_fetch_version() {
    let (broker, mut client, id) = with_topic().await;
    let mut end = 0;
    for version in ApiKey::Produce.versions() {
        let records = batch(&["a", "b", "c"]);
        let result = append(&mut client, &produce(id, version, -1, &records), version);
        assert_eq!(result.error_code, NONE, "{version}");
        assert_eq!(result.base_offset, end, "{version}");
        assert_eq!(result.log_append_time_ms, -1, "{version}");
        end += 3;
    }
    for version in ApiKey::Fetch.versions() {
        let fetched = client.ask(&fetch(id, version, 3, 0), version);
        let result = &fetched.responses[0].partitions[0];
        assert_eq!((result.error_code, result.high_watermark), (NONE, end));
        let records = result.records.as_ref().unwrap();
        // Offset and leader epoch are stamped; what the checksum covers is as the producer wrote it.
        let sent = batch(&["a", "b", "c"]);
        assert_eq!(records[17..sent.len()], sent[17..], "{version}");
        let beyond = client.ask(&fetch(id, version, end + 1, 0), version);
        let result = &beyond.responses[0].partitions[0];
        assert_eq!(result.error_code, OFFSET_OUT_OF_RANGE);
    }
    for version in ApiKey::ListOffsets.versions().filter(|one| *one > 0) {
        for (timestamp, offset) in [(-1, end), (-2, 0), (1_700_000_000_000, 0), (i64::MAX, -1)] {
            let found = client.ask(&latest(timestamp), version);
            let result = &found.topics[0].partitions[0];
            assert_eq!(result.error_code, NONE, "{version}");
            assert_eq!(result.offset, offset, "{version}");
        }
    }
    let unknown = client.ask(&fetch(Uuid::from_u128(7), 13, 0, 0), 13);
    let result = &unknown.responses[0].partitions[0];
    assert_eq!(result.error_code, UNKNOWN_TOPIC_ID);
    let mut unknown = latest(-1);
    unknown.topics[0].name = "nothing".to_owned();
    let unknown = client.ask(&unknown, 7);
    let error = unknown.topics[0].partitions[0].error_code;
    assert_eq!(error, UNKNOWN_TOPIC_OR_PARTITION);
    broker.shutdown().await.unwrap();
}

/// kafka-go sends -1 as its session id.
#[tokio::test]
async fn a_full_fetch_request_is_accepted_with_any_session_id() {
    let (broker, mut client, id) = with_topic().await;
    client.ask(&produce(id, 9, -1, &batch(&["a"])), 9);
    for version in ApiKey::Fetch.versions().filter(|version| *version >= 7) {
        for session_id in [-1, 0, 77] {
            for (session_epoch, code, topics) in [
                (-1, NONE, 1),
                (0, NONE, 1),
                (3, FETCH_SESSION_ID_NOT_FOUND, 0),
            ] {
                let mut request = fetch(id, version, 0, 0);
                (request.session_id, request.session_epoch) = (session_id, session_epoch);
                let fetched = client.ask(&request, version);
                let count = fetched.responses.len();
                assert_eq!(
                    (fetched.error_code, fetched.session_id != 0, count),
                    (code, session_epoch == 0, topics),
                    "version {version}, session {session_id}, epoch {session_epoch}"
                );
            }
        }
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_new_fetch_session_replaces_the_previous_one_on_the_same_connection() {
    let (broker, mut client, id) = with_topic().await;
    let versions = ApiKey::Fetch.versions().filter(|version| *version >= 7);
    for (end, version) in (0..).zip(versions) {
        let mut first = fetch(id, version, end, 0);
        first.session_epoch = 0;
        let [replaced, session] = [(); 2].map(|()| client.ask(&first, version).session_id);
        let next = |session_id, session_epoch| FetchRequest {
            session_id,
            session_epoch,
            ..FetchRequest::default()
        };
        let refused = client.ask(&next(replaced, 1), version);
        assert_eq!(refused.error_code, FETCH_SESSION_ID_NOT_FOUND, "{version}");
        let idle = client.ask(&next(session, 1), version);
        assert_eq!((idle.session_id, idle.responses.len()), (session, 0));
        client.ask(&produce(id, 9, -1, &batch(&["a"])), 9);
        // The produce response can precede the notification of the fetch session.
        let waiting = FetchRequest {
            max_wait_ms: 10_000,
            min_bytes: 1,
            ..next(session, 2)
        };
        let fetched = client.ask(&waiting, version);
        let result = &fetched.responses[0].partitions[0];
        assert_eq!(result.high_watermark, end + 1, "{version}");
        assert!(!result.records.as_ref().unwrap().is_empty(), "{version}");
    }
    broker.shutdown().await.unwrap();
}

/// After CORRUPT_MESSAGE, producers would send it again until their time is over.
#[tokio::test]
async fn a_batch_that_decompresses_beyond_the_limit_gets_message_too_large() {
    for (message_bytes_max, compression, bytes, limit) in [
        ("65536", Compression::Gzip, 2 << 20, "16 times"),
        // Compaction and readers could not open it.
        ("2147483647", Compression::Zstd, 129 << 20, "any batch"),
    ] {
        let (broker, mut client) = connected().await;
        let settings = [
            ("verify.compressed.batches", "on"),
            ("max.message.bytes", message_bytes_max),
        ];
        client.ask(&creation(vec![new_topic(TOPIC, &settings)]), 7);
        let id = create(&mut client);
        let mut builder = BatchBuilder::new(compression, None);
        let time = Timestamp::from_millis(1_700_000_000_000);
        builder.push(time, None, Some(&vec![0; bytes]), &[]);
        let result = append(&mut client, &produce(id, 9, -1, &builder.build()), 9);
        assert_eq!(result.error_code, MESSAGE_TOO_LARGE, "{result:?}");
        let message = result.error_message.unwrap();
        assert!(message.contains(limit), "{message}");
        broker.shutdown().await.unwrap();
    }
}

/// sarama before 1.45.1 leaves the largest timestamp out. Its batches are accepted, even if they compress well.
#[tokio::test]
async fn the_broker_fills_in_a_missing_max_timestamp_of_a_batch() {
    let (broker, mut client, id) = with_topic().await;
    let time = 1_700_000_000_000;
    for value in [b"short".to_vec(), vec![b'x'; 1 << 20]] {
        let mut builder = BatchBuilder::new(Compression::Gzip, None);
        builder.push(Timestamp::from_millis(time), None, Some(&value), &[]);
        let mut records = builder.build().to_vec();
        set_max_timestamp(&mut records, Timestamp::from_millis(-1));
        let result = append(&mut client, &produce(id, 7, -1, &records.into()), 7);
        assert_eq!(result.error_code, NONE);
        let found = client.ask(&latest(time), 7);
        let found = &found.topics[0].partitions[0];
        assert_eq!((found.offset, found.timestamp), (0, time));
        let later = client.ask(&latest(time + 1), 7);
        assert_eq!(later.topics[0].partitions[0].offset, -1);
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn pipelined_requests_are_processed_and_responded_to_in_order() {
    let (broker, mut client, id) = with_topic().await;
    let records = batch(&["a"]);
    for round in 0..50 {
        // The fetch waits for a record that only the request behind it could bring: it must not begin earlier.
        client.send(&fetch(id, 12, round * 10, 20), 12);
        for _ in 0..10 {
            client.send(&produce(id, 9, -1, &records), 9);
        }
        client.send(&latest(-1), 7);
        let fetched = client.receive::<FetchRequest>(12);
        let result = &fetched.responses[0].partitions[0];
        assert_eq!(result.error_code, NONE);
        assert_eq!(result.high_watermark, round * 10);
        for number in 0..10 {
            let produced = client.receive::<ProduceRequest>(9);
            let result = &produced.responses[0].partition_responses[0];
            assert_eq!(result.base_offset, round * 10 + number);
        }
        let found = client.receive::<ListOffsetsRequest>(7);
        assert_eq!(found.topics[0].partitions[0].offset, (round + 1) * 10);
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_too_new_api_versions_request_gets_the_supported_version_range() {
    let (broker, mut client) = connected().await;
    // ApiVersions 99 with a body of an unknown layout.
    let request = [&[0, 0, 0, 12, 0, 18, 0, 99, 0, 0, 0, 5][..], &[0xff; 4]].concat();
    client.write(&request);
    let expected = [0, 0, 0, 5, 0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 4];
    assert_eq!(client.frame().unwrap(), &expected[..]);

    let mut client = KafkaConnection::open(broker.kafka_address());
    for version in ApiKey::ApiVersions.versions() {
        let response = client.ask(&ApiVersionsRequest::default(), version);
        assert_eq!(response.error_code, NONE);
        let produce = response
            .api_keys
            .iter()
            .find(|api| api.api_key == 0)
            .unwrap();
        // librdkafka before 2.11.1 does not compress unless version 0 is announced.
        assert_eq!((produce.min_version, produce.max_version), (0, 13));
        // Java's clients with version 3 fail at features whose lowest level is 0.
        let features = response.supported_features.iter();
        let lowest = features.map(|feature| feature.min_version);
        assert!(version >= 4 || lowest.min().is_none());
    }
    assert_eq!(UNSUPPORTED_VERSION, 35);
    broker.shutdown().await.unwrap();
}

/// A lowest version is as much an interface as a highest one: clients give up functions when the one version that they
/// know is missing. So a change of the ranges has to be visible as a change of this file.
#[tokio::test]
async fn the_announced_api_versions_match_the_golden_file() {
    let (broker, mut client) = connected().await;
    let announced = client.ask(&ApiVersionsRequest::default(), 4);
    let mut found = "# What a broker tells Kafka's clients (ApiVersions). HIGHWATER_TEST_BLESS=1 writes this file anew.\n"
        .to_owned();
    for api in announced.api_keys {
        let name = ApiKey::from_number(api.api_key).unwrap().name();
        let (min, max) = (api.min_version, api.max_version);
        writeln!(found, "{} {name} {min} to {max}", api.api_key).unwrap();
    }
    for feature in announced.finalized_features {
        writeln!(found, "{} {}", feature.name, feature.max_version_level).unwrap();
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kafka/api_versions.txt");
    if std::env::var_os("HIGHWATER_TEST_BLESS").is_some() {
        std::fs::write(path, &found).unwrap();
    }
    assert_eq!(found, std::fs::read_to_string(path).unwrap());
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_unparsable_request_or_a_failed_acks_0_produce_closes_the_connection() {
    let (broker, mut client, id) = with_topic().await;
    let records = batch(&["a"]);
    // Without acknowledgement there is no response, and the next request is answered.
    client.write(&encode_request(&produce(id, 9, 0, &records), 9, 7, "test").concat());
    let found = client.ask(&latest(-1), 7);
    assert_eq!(found.topics[0].partitions[0].offset, 1);
    let result = append(&mut client, &produce(id, 9, 5, &records), 9);
    assert_eq!(result.error_code, INVALID_REQUIRED_ACKS);

    // An error of such a request, an API and a version that do not exist, and a request that cannot be read.
    let lost = produce(id, 9, 0, &Bytes::from_static(b"no batch"));
    let lost = encode_request(&lost, 9, 8, "test").concat();
    for request in [
        &lost[..],
        &[0, 0, 0, 10, 3, 200, 0, 0, 0, 0, 0, 1, 0xff, 0xff],
        &[0, 0, 0, 10, 0, 0, 0, 2, 0, 0, 0, 1, 0xff, 0xff],
        &[0, 0, 0, 14, 0, 1, 0, 4, 0, 0, 0, 1, 0xff, 0xff, 1, 2, 3, 4],
        &[0, 0, 0, 2, 0, 0],
    ] {
        let mut client = KafkaConnection::open(broker.kafka_address());
        client.write(request);
        assert_eq!(client.frame(), None, "{request:?}");
    }
    broker.shutdown().await.unwrap();
}

/// Java's consumers learn the names of topics in this way when they subscribe to a pattern that the broker evaluates.
#[tokio::test]
async fn a_topic_is_described_by_its_id() {
    let (broker, mut client, id) = with_topic().await;
    for (topic_id, expected) in [(id, NONE), (Uuid::from_u128(1), UNKNOWN_TOPIC_ID)] {
        // Java's clients leave the name empty; others, null.
        for name in [Some(""), None] {
            let found = client.ask(&metadata_of(topic_id, name), 12);
            assert_eq!(found.topics[0].error_code, expected);
            let name = found.topics[0].name.as_deref();
            assert_eq!(name, (expected == NONE).then_some(TOPIC));
        }
    }
    broker.shutdown().await.unwrap();
}

/// A new topic is described with its settings. AlterConfigs does not wait for a setting to have no value if its default
/// is stored with the topic.
#[tokio::test]
async fn create_topics_returns_the_settings_and_alter_configs_responds_promptly() {
    let (broker, mut client) = connected().await;
    let request = creation(vec![new_topic(TOPIC, &[("retention.ms", "3600000")])]);
    let created = client.ask(&request, 7);
    let settings = created.topics[0].configs.as_ref().unwrap();
    let found = settings.iter().find(|found| found.name == "retention.ms");
    assert_eq!(found.unwrap().value.as_deref(), Some("3600000"));

    let began = Instant::now();
    let (name, value) = ("retention.ms".to_owned(), Some("7200000".to_owned()));
    let request = AlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 2,
            resource_name: TOPIC.to_owned(),
            configs: vec![AlterableConfig { name, value }],
        }],
        validate_only: false,
    };
    let altered = client.ask(&request, 2);
    assert_eq!(altered.responses[0].error_code, NONE, "{altered:?}");
    assert!(began.elapsed() < Duration::from_secs(5));
    broker.shutdown().await.unwrap();
}

/// An administrator removes a static member, which is gone for good, from a group of either protocol.
#[tokio::test]
async fn members_of_consumer_groups_can_be_removed() {
    let (broker, mut client, _) = with_topic().await;
    let mut join = first_heartbeat("group", "member", 60_000);
    join.instance_id = Some("static".to_owned());
    // A subscription to an invalid name is no error: clients give up at one.
    join.subscribed_topic_names = Some(vec![TOPIC.to_owned(), "#!".to_owned()]);
    // The first one who looks for a coordinator makes the broker create all of them.
    let find = find_request(0, "group", 1);
    let began = Instant::now();
    until("the member has joined", || {
        client.ask(&find, 4).coordinators[0].error_code == NONE
            && client.ask(&join, 1).error_code == NONE
    });
    let leave = LeaveGroupRequest {
        group_id: "group".to_owned(),
        members: vec![MemberIdentity {
            group_instance_id: Some("static".to_owned()),
            ..MemberIdentity::default()
        }],
        ..LeaveGroupRequest::default()
    };
    let mut of_no_group = leave.clone();
    of_no_group.group_id = "absent".to_owned();
    for (leave, expected) in [
        (&leave, NONE),
        (&leave, UNKNOWN_MEMBER_ID),
        (&of_no_group, UNKNOWN_MEMBER_ID),
    ] {
        let mut left = client.ask(leave, 5);
        // The other group may have a coordinator that is still loading.
        while left.members.is_empty() && left.error_code != UNKNOWN_MEMBER_ID {
            assert!(began.elapsed() < Duration::from_secs(60), "{left:?}");
            left = client.ask(leave, 5);
        }
        assert_eq!(left.error_code, NONE);
        assert_eq!(left.members[0].error_code, expected);
    }
    broker.shutdown().await.unwrap();
}
