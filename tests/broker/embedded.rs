//! The broker as a library, as our own tests and those of users start it.

use std::io::Write;
use std::time::{Duration, Instant};

use highwater_broker::{EmbeddedBroker, EmbeddedCluster};
use highwater_client::{Isolation, ProducerRecord};
use highwater_config::BrokerConfig;
use highwater_protocol::codec::ApiVersion;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::encode_request;
use highwater_protocol::ids::{CorrelationId, Offset, PartitionId, TopicId};
use highwater_protocol::messages::{
    Acks, DescribeClusterRequest, DescribeConfigsRequest, MetadataRequest, OffsetSpec,
};
use highwater_tests::embedded::{client_of, kill_and_restart};
use highwater_tests::raw::{RawClient, assert_refused, batch_of};
use highwater_tests::requests::{
    alter_request, create_request, delete_request, fetch_request, more_partitions_request,
    offsets_request, trim_request,
};

const ZERO: PartitionId = PartitionId::ZERO;

/// Programs may rely on the auto traits of a public future. The compiler checks them.
#[expect(dead_code, reason = "it only has to compile")]
fn futures_are_send_and_sync(broker: EmbeddedBroker, cluster: EmbeddedCluster) {
    fn check(_: impl Future + Send + Sync) {}
    check(EmbeddedBroker::start());
    check(EmbeddedCluster::start(3));
    check(broker.shutdown());
    check(cluster.shutdown());
}

/// A new broker, and a connection to it.
pub(crate) async fn connected() -> (EmbeddedBroker, RawClient) {
    let broker = EmbeddedBroker::start().await.unwrap();
    let client = RawClient::hello(broker.address());
    (broker, client)
}

/// The same, with a topic of one partition.
pub(crate) async fn with_topic() -> (EmbeddedBroker, RawClient, TopicId) {
    let (broker, mut client) = connected().await;
    let topic = client.create_topic("t", 1);
    (broker, client, topic)
}

fn append(client: &mut RawClient, topic: TopicId, values: &[&str]) {
    for value in values {
        client.append_value(topic, value.as_bytes());
    }
}

#[tokio::test]
async fn size_retention_is_enforced_without_waiting_for_the_periodic_check() {
    let (_broker, mut client) = connected().await;
    let settings = [("segment.bytes", "2MiB"), ("retention.bytes", "1MiB")];
    let topic = client.create_topic_with("t", 1, &settings);
    append(&mut client, topic, &[&*"x".repeat(1_500_000); 5]);
    // Half of the default of `storage.retention.check.interval`.
    let deadline = Instant::now() + Duration::from_secs(30);
    while client.fetch(topic, ZERO, Offset::ZERO).is_ok() {
        let is_in_time = Instant::now() < deadline;
        assert!(is_in_time, "the first segment is still there");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(client.fetch(topic, ZERO, Offset::new(4)).is_ok());
}

#[tokio::test]
async fn records_survive_a_kill_and_a_clean_restart() {
    let (mut broker, mut client, topic) = with_topic().await;
    let address = broker.address();
    append(&mut client, topic, &["a", "b"]);
    assert_eq!(client.read_texts(topic), ["a", "b"]);

    kill_and_restart(&mut broker).await;
    assert_eq!(broker.address(), address, "the broker keeps its port");
    let mut client = RawClient::hello(address);
    assert_eq!(client.read_texts(topic), ["a", "b"]);
    append(&mut client, topic, &["c"]);

    broker.restart().await.unwrap();
    let mut client = RawClient::hello(address);
    assert_eq!(client.read_texts(topic), ["a", "b", "c"]);
    let dir = broker.data_dir().to_owned();
    broker.shutdown().await.unwrap();
    assert!(!dir.exists(), "the temporary directory is removed");
}

/// A data directory that was restored from a backup has an old start number. The controller takes the next registration
/// for a late message of a dead process and responds with the start number that it knows; the broker then continues
/// after that number.
#[tokio::test]
async fn a_broker_registers_after_its_identity_file_is_restored_from_a_backup() {
    let mut broker = EmbeddedBroker::start().await.unwrap();
    let identity = broker.data_dir().join("data-dir");
    let old = std::fs::read(&identity).unwrap();
    for _ in 0..2 {
        broker.restart().await.unwrap();
    }
    broker.kill().await.unwrap();
    std::fs::write(&identity, &old).unwrap();
    broker.restart().await.unwrap();
    RawClient::hello(broker.address()).create_topic("t", 1);
    broker.restart().await.unwrap();
}

/// Every incarnation of a leader needs a new leader epoch. Otherwise, records that the previous incarnation may have
/// lost could be confused with records that are appended now.
#[tokio::test]
async fn every_restart_of_a_broker_raises_the_leader_epoch() {
    let (mut broker, _, _) = with_topic().await;
    let address = broker.address();
    let epoch = || {
        let all = RawClient::hello(address).call(&MetadataRequest { topics: None });
        all.unwrap().topics[0].partitions[0].leader_epoch.get()
    };
    let first = epoch();
    broker.restart().await.unwrap();
    let second = epoch();
    assert!(second > first);
    kill_and_restart(&mut broker).await;
    assert!(epoch() > second);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_recreated_topic_is_empty_and_its_old_id_is_refused() {
    let (broker, mut client, old) = with_topic().await;
    append(&mut client, old, &["old"]);
    let mut delete = delete_request("t");
    let response = client.call(&delete).unwrap();
    assert_eq!(response.topics[0].error, ErrorCode::None);
    let refused = client.fetch(old, ZERO, Offset::ZERO).unwrap_err();
    assert_eq!(refused.code, ErrorCode::UnknownTopicId);
    let new = client.create_topic("t", 1);
    assert_ne!(new, old);
    delete.ids = vec![Some(old)];
    let response = client.call(&delete).unwrap();
    assert_eq!(response.topics[0].error, ErrorCode::UnknownTopicId);
    assert!(client.read_texts(new).is_empty());
    assert_refused(client.offer(old, ZERO, b"late"), ErrorCode::UnknownTopicId);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn creating_a_topic_with_invalid_settings_or_too_many_replicas_is_refused() {
    let (broker, mut client) = connected().await;
    let mut create = |replicas, key: &str, value: &str| {
        let mut request = create_request("t", 1, Some(replicas), &[(key, value)]);
        request.validate_only = true;
        let result = client.call(&request).unwrap().topics.remove(0);
        (result.error, result.message.unwrap_or_default())
    };
    assert_eq!(create(1, "retention.ms", "7d").0, ErrorCode::None);
    let (code, message) = create(2, "retention.ms", "7d");
    assert_eq!(code, ErrorCode::InvalidReplicationFactor);
    assert!(message.contains("replication factor 2"), "{message}");
    let (code, message) = create(1, "retention.mss", "7d");
    assert_eq!(code, ErrorCode::InvalidConfig);
    let has_right_name = message.contains("retention.ms");
    assert!(has_right_name, "the right name is suggested: {message}");
    let (code, message) = create(1, "cleanup.policy", "compost");
    assert_eq!(code, ErrorCode::InvalidConfig);
    assert!(message.contains("compost"), "{message}");
    let (code, _) = create(1, "min.insync.replicas", "2");
    assert_eq!(code, ErrorCode::InvalidConfig);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn record_deletion_partition_creation_and_topic_config_changes_survive_a_broker_kill() {
    let (mut broker, mut client, topic) = with_topic().await;
    append(&mut client, topic, &["a", "b", "c", "d"]);

    let offset = |client: &mut RawClient, spec| {
        let response = client.call(&offsets_request(topic, ZERO, [spec])).unwrap();
        let result = &response.topics[0].partitions[0];
        assert_eq!(result.error, ErrorCode::None, "{:?}", result.message);
        result.offset.map(Offset::get)
    };
    let trim = |client: &mut RawClient, before| {
        let response = client.call(&trim_request(topic, before)).unwrap();
        response.topics[0].partitions[0].clone()
    };
    assert_eq!(offset(&mut client, OffsetSpec::Earliest), Some(0));
    assert_eq!(offset(&mut client, OffsetSpec::Latest), Some(4));
    let at = |ms| OffsetSpec::At(highwater_protocol::ids::Timestamp::from_millis(ms));
    assert_eq!(offset(&mut client, at(0)), Some(0));
    assert_eq!(offset(&mut client, at(i64::MAX)), None);
    assert!(offset(&mut client, OffsetSpec::MaxTimestamp).is_some());
    let from = |offset| OffsetSpec::FromOffset(Offset::new(offset));
    assert_eq!(offset(&mut client, from(3)), Some(3));
    assert_eq!(offset(&mut client, from(4)), None);
    assert_eq!(trim(&mut client, 2).log_start, Some(Offset::new(2)));
    assert_eq!(trim(&mut client, 9).error, ErrorCode::OffsetOutOfRange);
    assert_eq!(offset(&mut client, OffsetSpec::Earliest), Some(2));
    let refused = client.fetch(topic, ZERO, Offset::ZERO).unwrap_err();
    assert_eq!(refused.code, ErrorCode::OffsetOutOfRange);

    let request = more_partitions_request("t", 3);
    let response = client.call(&request).unwrap();
    assert_eq!(response.topics[0].error, ErrorCode::None);
    let request = alter_request("t", "retention.bytes", "1GiB");
    let response = client.call(&request).unwrap();
    assert_eq!(response.topics[0].error, ErrorCode::None);

    kill_and_restart(&mut broker).await;
    let mut client = RawClient::hello(broker.address());
    assert_eq!(offset(&mut client, OffsetSpec::Earliest), Some(2));
    assert_eq!(offset(&mut client, OffsetSpec::Latest), Some(4));
    let include_fenced = false;
    let request = DescribeClusterRequest { include_fenced };
    let cluster = client.call(&request).unwrap();
    assert_eq!((cluster.topics, cluster.partitions), (1, 3));
    let keys = Some(vec!["retention.bytes".to_owned()]);
    let topics = vec!["t".to_owned()];
    let request = DescribeConfigsRequest { topics, keys };
    let described = client.call(&request).unwrap();
    assert_eq!(described.topics[0].configs[0].value, "1GiB");
    broker.shutdown().await.unwrap();
}

/// A long poll does not block other requests on its connection, and the append completes it.
#[tokio::test]
async fn a_long_poll_does_not_block_its_connection() {
    let (broker, mut client, topic) = with_topic().await;
    let poll = client.long_poll(topic, ZERO, 60_000);
    for _ in 0..3 {
        client.assert_served();
    }
    let mut other = RawClient::hello(broker.address());
    append(&mut other, topic, &["woken"]);
    let ((correlation, error), _) = client.receive().unwrap();
    assert_eq!((correlation, error), (poll, ErrorCode::None));
    broker.shutdown().await.unwrap();
}

/// A pending long poll does not delay a clean shutdown.
#[tokio::test]
async fn shutdown_responds_to_pending_long_polls_without_waiting() {
    let (broker, mut client, topic) = with_topic().await;
    client.long_poll(topic, ZERO, 200_000);
    let stopped = tokio::time::timeout(Duration::from_secs(20), broker.shutdown()).await;
    let stopped = stopped.expect("the stop does not wait for the poll");
    stopped.unwrap();
    client.receive().expect("the poll was answered");
}

/// Leases, sessions and timers use monotonic clocks. Only timestamps use the wall clock, which this test changes.
#[tokio::test]
async fn a_broker_keeps_serving_when_the_wall_clock_jumps() {
    const JUMP_MS: i64 = 30 * 60 * 1000;
    let (broker, mut client, topic) = with_topic().await;
    append(&mut client, topic, &["a"]);
    broker.running().jump_clock(JUMP_MS);
    append(&mut client, topic, &["b"]);
    broker.running().jump_clock(-2 * JUMP_MS);
    append(&mut client, topic, &["c"]);
    assert_eq!(client.read_texts(topic), ["a", "b", "c"]);
    broker.shutdown().await.unwrap();
}

/// A batch that fits into a request, but not into the response to a fetch, could be stored and never be read. Its
/// followers would ask for it for ever, and get no records of other partitions either.
#[tokio::test]
async fn every_stored_batch_can_be_fetched() {
    const LARGE: usize = 8 << 20;
    const SMALL: usize = 3 << 20;
    let large = |_, config: &mut BrokerConfig| config.network.frame_bytes_max = LARGE as u32;
    let mut cluster = EmbeddedCluster::start_with(2, large).await.unwrap();
    let mut client = RawClient::hello(cluster.broker(0).address());
    let mut create = |replicas: u16, batch_bytes_max: usize| {
        let (bytes_max, isr_min) = (format!("{batch_bytes_max}B"), replicas.to_string());
        let configs = [
            ("max.message.bytes", &*bytes_max),
            ("min.insync.replicas", &*isr_min),
        ];
        let request = create_request(&format!("replicas-{replicas}"), 2, Some(replicas), &configs);
        let created = client.call(&request).unwrap().topics.remove(0);
        created.topic_id.ok_or(created.error)
    };
    assert_eq!(create(2, LARGE), Err(ErrorCode::InvalidConfig));
    let replicated = create(2, LARGE - (64 << 10)).unwrap();
    let single = create(1, LARGE - (64 << 10)).unwrap();

    // From now on, the second broker has smaller frames than the topics have batches.
    let second = cluster.broker_mut(1);
    second.configure(|config| config.network.frame_bytes_max = SMALL as u32);
    cluster.restart(1).await.unwrap();
    let produce = async |broker: usize, topic, bytes, wanted: Result<(), ErrorCode>| {
        let batch = batch_of([vec![b'.'; bytes].as_slice()]);
        let began = Instant::now();
        loop {
            let mut client = RawClient::hello(cluster.broker(broker).address());
            let outcomes = [0, 1].map(|partition| {
                let partition = PartitionId::new(partition);
                let response = client.produce(topic, partition, Acks::All, batch.clone());
                response
                    .unwrap()
                    .map(|_| ())
                    .map_err(|refused| refused.code)
            });
            if outcomes.contains(&wanted) {
                return;
            }
            assert!(began.elapsed() < Duration::from_secs(60), "{outcomes:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    produce(0, replicated, 5 << 20, Ok(())).await;
    produce(1, single, SMALL - 1000, Err(ErrorCode::BatchTooLarge)).await;
    cluster.shutdown().await.unwrap();
}

/// A response of version 1 has no list of aborted transactions, so it cannot carry their records.
#[tokio::test]
async fn a_read_committed_fetch_v1_is_refused_if_it_covers_aborted_records() {
    let (broker, mut raw, topic) = with_topic().await;
    let mut request = fetch_request(topic, ZERO, Offset::ZERO, 30_000);
    request.isolation = Isolation::ReadCommitted;
    let client = client_of(&broker).await;
    let mut producer = client.transactional("copy").build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let sent = transaction.enqueue(ProducerRecord::new("t", "aborted"));
    sent.await.unwrap().await.unwrap();
    transaction.abort().await.unwrap();
    let frame = encode_request(&request, ApiVersion(1), CorrelationId::ZERO);
    raw.write_all(&frame.concat()).unwrap();
    let ((_, code), _) = raw.receive().unwrap();
    assert_eq!(code, ErrorCode::UnsupportedVersion);
    broker.shutdown().await.unwrap();
}
