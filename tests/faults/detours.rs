//! A broker that clients reach, but no other broker, sends them on to the others.
//!
//! The test with a cut link needs root for the network namespaces, and fails without it.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};

use highwater_client::{Client, ErrorCode, PartitionDescription, ProducerRecord};
use highwater_kafka::api::Request;
use highwater_kafka::messages as k;
use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::{CoordinatorKind, FindCoordinatorRequest, MetadataRequest};
use highwater_tests::cluster_process::{ClusterProcess, QUICK, quick_but};
use highwater_tests::embedded::{client_at, new_topic};
use highwater_tests::health::{Health, node};
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::namespaces::Link;
use highwater_tests::raw::RawClient;
use highwater_tests::waiting::{DEADLINE, retry, retry_async, until};

const TOPIC: &str = "t";

/// Each broker has its own namespace, so they can share a port. No client follows the advertised address.
const KAFKA: [&str; 2] = [
    "kafka.listeners=kafka://0.0.0.0:9093",
    "kafka.advertised.listeners=kafka://localhost:9093",
];
const KAFKA_PORT: u16 = 9093;

fn is_refused(address: SocketAddr) -> bool {
    TcpStream::connect(address).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// Whether the broker responds, instead of closing the connection.
fn responds<R: Request + Default>(mut connection: KafkaConnection, version: i16) -> bool {
    connection.send(&R::default(), version);
    connection.frame().is_some()
}

/// Connections that have had their first response, so that the broker keeps them.
fn kafka_connections(address: SocketAddr) -> [KafkaConnection; 5] {
    [address; 5].map(|address| {
        let mut connection = KafkaConnection::open(address);
        connection.ask(&k::api_versions::ApiVersionsRequest::default(), 2);
        connection
    })
}

/// The outcomes of ApiVersions, and of the requests with which Kafka's clients find their way.
fn kafka_responses([a, b, c, d, e]: [KafkaConnection; 5]) -> [bool; 5] {
    [
        responds::<k::api_versions::ApiVersionsRequest>(a, 2),
        responds::<k::metadata::MetadataRequest>(b, 12),
        responds::<k::find_coordinator::FindCoordinatorRequest>(c, 4),
        responds::<k::describe_cluster::DescribeClusterRequest>(d, 0),
        responds::<k::describe_topic_partitions::DescribeTopicPartitionsRequest>(e, 0),
    ]
}

fn serves_kafka(address: SocketAddr) -> bool {
    !is_refused(address) && kafka_responses(kafka_connections(address)) == [true; 5]
}

fn knows_no_leaders(broker: &mut RawClient) -> bool {
    let topics = Some(vec![TOPIC.to_owned()]);
    let response = broker.call(&MetadataRequest { topics }).unwrap();
    let is_unknown = |one: &PartitionDescription| one.is_leader_unknown() && one.leader.is_none();
    response.topics[0].partitions.iter().all(is_unknown)
}

/// For each of many groups, the index of the broker that coordinates it, or the error.
fn coordinators(broker: &mut RawClient) -> Vec<Result<usize, ErrorCode>> {
    let request = FindCoordinatorRequest {
        kind: CoordinatorKind::Group,
        ids: (0..100).map(|number| format!("g{number}")).collect(),
    };
    let found = retry("the coordinators exist", || broker.call(&request));
    let indexes = found.coordinators.into_iter().map(|one| {
        let index = (0..3).find(|at| one.broker.as_ref().is_some_and(|b| b.node_id == node(*at)));
        index.ok_or(one.error)
    });
    indexes.collect()
}

async fn write(client: &Client, partition: u32) {
    let record = ProducerRecord::new(TOPIC, "value").partition(PartitionId::new(partition));
    let producer = client.producer().delivery_timeout(DEADLINE).build();
    producer.send(record).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_switch_to_the_new_leader_when_the_old_one_is_isolated_from_other_brokers() {
    let cluster = ClusterProcess::start_in_namespaces(3, &quick_but(&KAFKA));
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    health.create(TOPIC, 3, &[]).await;
    let mut first = RawClient::hello(cluster.address(0));
    // A stall can move a coordinator for good, so each attempt chooses anew.
    let (victim, mut raw) = retry("a broker knows that it coordinates a group", || {
        let named = coordinators(&mut first).into_iter().find_map(Result::ok);
        let victim = named.ok_or("no group has a coordinator")?;
        let mut raw = RawClient::hello(cluster.address(victim));
        let knows = coordinators(&mut raw).contains(&Ok(victim));
        knows.then_some((victim, raw)).ok_or("it names others")
    });
    let partition = health.led_by(TOPIC, victim).await;
    let kafka = SocketAddr::new(cluster.address(victim).ip(), KAFKA_PORT);
    until("Kafka's clients are served", || serves_kafka(kafka));
    let established = kafka_connections(kafka);
    let only_seed = [cluster.seeds()[victim].clone()];
    let early = client_at(&only_seed).await;
    write(&early, partition).await;

    cluster.network().set_brokers_link(victim, Link::Cut);
    // This record reaches the old leader, which can never commit it.
    write(&early, partition).await;
    until("it names no leaders", || knows_no_leaders(&mut raw));
    assert!(!coordinators(&mut raw).contains(&Ok(victim)));
    until("it refuses Kafka's clients", || is_refused(kafka));
    let responses = kafka_responses(established);
    assert_eq!(responses, [true, false, false, false, false]);

    // Clients that start now know no other address.
    write(&client_at(&only_seed).await, partition).await;
    let late = Health::of(&only_seed, DEADLINE).await;
    late.others_lead(TOPIC, victim).await;
    let admin = client_at(&only_seed).await.admin();
    let create = || admin.create_topic(new_topic("new", 1, 2, &[]).if_not_exists());
    retry_async("another broker creates a topic", create).await;

    cluster.network().set_brokers_link(victim, Link::Up);
    until("it names leaders again", || !knows_no_leaders(&mut raw));
    until("Kafka's clients are served again", || serves_kafka(kafka));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn describe_topic_returns_the_last_known_replicas_when_the_quorum_is_lost() {
    let mut cluster = ClusterProcess::start(3, QUICK);
    let health = Health::of(&cluster.seeds()[..1], DEADLINE).await;
    health.create(TOPIC, 3, &[]).await;
    cluster.kill(1);
    cluster.kill(2);
    let what = "no leader is known";
    let topic = health.until(TOPIC, what, |topic| {
        let mut partitions = topic.partitions.iter();
        partitions.all(PartitionDescription::is_leader_unknown)
    });
    for partition in topic.await.partitions {
        assert_eq!(partition.replicas.len(), 3, "{partition:?}");
        assert!(!partition.isr.is_empty(), "{partition:?}");
    }
    cluster.restart_all();
    health.whole(TOPIC).await;
}
