//! What leaders and followers answer a consumer that names its rack, in both protocols.

use std::time::{Duration, Instant};

use highwater_broker::EmbeddedCluster;
use highwater_kafka::error::codes::{NONE, NOT_LEADER_OR_FOLLOWER};
use highwater_kafka::messages::fetch as k;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, Offset, PartitionId, TopicId};
use highwater_protocol::messages as m;
use highwater_tests::embedded::start_cluster;
use highwater_tests::http::metric;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::RawClient;
use highwater_tests::requests::{create_request, fetch_request};
use highwater_tests::waiting::{retry, until};

const TOPIC: &str = "orders";
/// The rack of node 2, which follows node 1.
const NEAR: &str = "rack2";
const KAFKA_VERSION: i16 = 12;

/// Consumers wait this long, and followers twice as long. A response that comes sooner was not sent at the end of either wait.
const WAIT_MS: u16 = 20_000;
const WAIT: Duration = Duration::from_millis(WAIT_MS as u64);

/// Three brokers in three racks, and a partition with a record, which the first one leads. Only that one redirects.
async fn start() -> (EmbeddedCluster, RawClient, TopicId) {
    let started = start_cluster(3, |index, config| {
        config.rack = Some(format!("rack{}", index + 1));
        config.replication.follower_reads = index == 0;
        config.replication.fetch_wait_max = 2 * WAIT;
        config.replication.lag_time_max = 8 * WAIT;
        // A busy machine must neither move the leader nor end a lease.
        config.cluster.session_timeout = 3 * WAIT;
    });
    let cluster = started.await.unwrap();
    let mut leader = RawClient::hello(cluster.broker(0).address());
    let topic_id = create(&mut leader, TOPIC, [1, 2, 3]);
    (cluster, leader, topic_id)
}

fn create(leader: &mut RawClient, name: &str, replicas: [u32; 3]) -> TopicId {
    let mut request = create_request(name, 1, None, &[]);
    request.topics[0].partitions = None;
    request.topics[0].assigned = vec![replicas.map(NodeId::new).to_vec()];
    let topic_id = leader.call(&request).unwrap().topics[0].topic_id.unwrap();
    retry("the partition is led", || {
        leader.offer(topic_id, PartitionId::ZERO, b"first")
    });
    topic_id
}

fn fetch(topic_id: TopicId, rack: &str, offset: u64) -> m::FetchRequest {
    let mut request = fetch_request(
        topic_id,
        PartitionId::ZERO,
        Offset::new(offset),
        WAIT_MS.into(),
    );
    request.rack = Some(rack.to_owned());
    request
}

/// The error, whether there are records, and the node of a redirect.
fn outline(response: &m::FetchResponse) -> (ErrorCode, bool, Option<u32>) {
    let result = &response.topics[0].partitions[0];
    let redirect = response.redirects.first().map(|one| one.node_id.get());
    (result.error, !result.records.is_empty(), redirect)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_is_sent_to_the_follower_in_its_rack_which_wakes_it_at_each_commit() {
    let (cluster, mut leader, id) = start().await;
    let mut follower = RawClient::hello(cluster.broker(1).address());
    let ask = |broker: &mut RawClient, rack: &str, offset: u64| {
        outline(&broker.call(&fetch(id, rack, offset)).unwrap())
    };
    let served = (ErrorCode::None, true, None);
    let refused = (ErrorCode::NotLeader, false, None);
    until("the leader redirects", || {
        ask(&mut leader, NEAR, 0) == (ErrorCode::None, false, Some(2))
    });
    until("the follower serves", || {
        ask(&mut follower, NEAR, 0) == served
    });
    for rack in ["", "rack1", "unknown"] {
        assert_eq!(ask(&mut leader, rack, 0), served, "{rack}");
        assert_eq!(ask(&mut follower, rack, 0), refused, "{rack}");
    }
    assert_eq!(ask(&mut follower, NEAR, 99), refused);
    assert_eq!(
        ask(&mut leader, NEAR, 99),
        (ErrorCode::OffsetOutOfRange, false, None)
    );

    for bytes_min in [1, 1000] {
        let end = leader.append_value(id, b"before").get() + 1;
        let mut request = fetch(id, NEAR, end);
        request.bytes_min = bytes_min;
        let began = Instant::now();
        follower.send(&request);
        follower.assert_served();
        leader.append_value(id, &[7; 1000]);
        let response = follower.any_response::<m::FetchRequest>().unwrap();
        assert_eq!(outline(&response), served);
        assert!(began.elapsed() < WAIT);
    }

    for (name, counted_by) in [
        ("fetch_redirects_total", [true, false]),
        ("other_rack_fetched_bytes_total", [true, false]),
        ("same_rack_fetched_bytes_total", [true, true]),
        ("follower_fetched_bytes_total", [false, true]),
    ] {
        for (index, is_counted) in counted_by.into_iter().enumerate() {
            let count = metric::<u64>(cluster.broker(index).admin_address(), name).await;
            assert_eq!(count.unwrap() > 0, is_counted, "{name} of broker {index}");
        }
    }

    let mut without_setting = RawClient::hello(cluster.broker(2).address());
    let other = create(&mut without_setting, "other", [3, 2, 1]);
    let response = without_setting.call(&fetch(other, NEAR, 0)).unwrap();
    assert_eq!(outline(&response), served);
    cluster.shutdown().await.unwrap();
}

/// A fetch that begins a session.
fn kafka_fetch(offset: i64) -> k::FetchRequest {
    let partition = k::FetchPartition {
        current_leader_epoch: 0,
        fetch_offset: offset,
        partition_max_bytes: 1 << 20,
        ..k::FetchPartition::default()
    };
    k::FetchRequest {
        max_wait_ms: WAIT_MS.into(),
        min_bytes: 1,
        isolation_level: 1,
        session_epoch: 0,
        rack_id: NEAR.to_owned(),
        topics: vec![k::FetchTopic {
            topic: TOPIC.to_owned(),
            partitions: vec![partition],
            ..k::FetchTopic::default()
        }],
        ..k::FetchRequest::default()
    }
}

/// The second fetch of a session, which names no partition.
fn unchanged(first: &k::FetchResponse) -> k::FetchRequest {
    k::FetchRequest {
        session_id: first.session_id,
        session_epoch: 1,
        topics: Vec::new(),
        ..kafka_fetch(0)
    }
}

/// The error, whether there are records, and the preferred read replica.
fn kafka_outline(response: &k::FetchResponse) -> (i16, bool, i32) {
    let result = &response.responses[0].partitions[0];
    let has_records = !result.records.as_ref().unwrap().is_empty();
    (
        result.error_code,
        has_records,
        result.preferred_read_replica,
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_consumer_is_redirected_within_its_session_and_an_error_names_the_leader() {
    let (cluster, mut producer, id) = start().await;
    let [mut leader, mut follower] =
        [0, 1].map(|at| KafkaConnection::open(cluster.broker(at).kafka_address()));
    let without_session = k::FetchRequest {
        session_epoch: -1,
        ..kafka_fetch(0)
    };
    let (redirected, served) = ((NONE, false, 2), (NONE, true, -1));
    until("the leader redirects", || {
        kafka_outline(&leader.ask(&without_session, KAFKA_VERSION)) == redirected
    });
    until("the follower serves", || {
        kafka_outline(&follower.ask(&without_session, KAFKA_VERSION)) == served
    });

    // At the end of the partition, nothing but the redirect ends the wait, or is news.
    let end = producer.append_value(id, b"second").get().cast_signed() + 1;
    let began = Instant::now();
    let first = leader.ask(&kafka_fetch(end), KAFKA_VERSION);
    assert_eq!(kafka_outline(&first), redirected);
    let second = leader.ask(&unchanged(&first), KAFKA_VERSION);
    assert_eq!(kafka_outline(&second), redirected);

    let at_once = k::FetchRequest {
        max_wait_ms: 0,
        ..kafka_fetch(end)
    };
    let first = follower.ask(&at_once, KAFKA_VERSION);
    assert_eq!(kafka_outline(&first), (NONE, false, -1));
    follower.send(&unchanged(&first), KAFKA_VERSION);
    producer.append_value(id, b"third");
    let second = follower.receive::<k::FetchRequest>(KAFKA_VERSION);
    assert_eq!(kafka_outline(&second), served);
    assert!(began.elapsed() < WAIT);

    let beyond = follower.ask(&kafka_fetch(99), KAFKA_VERSION);
    assert_eq!(kafka_outline(&beyond), (NOT_LEADER_OR_FOLLOWER, false, 1));
    cluster.shutdown().await.unwrap();
}
