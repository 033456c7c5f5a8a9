//! Quotas on a running broker.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use highwater_kafka::api::{encode_request, read_response};
use highwater_kafka::messages::fetch as k;
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{self as m, Quota};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::access::tests::{
    World, administrator, ask, decoded, eventually, frame, new_topics, node, peer, user,
};
use crate::kafka::KafkaConnection;
use crate::resources::admission::Reservation;
use crate::tasks::storage_quotas::measure_storage;
use crate::telemetry::metrics::Scrape;

/// The entity of a quota. Without a name, it is the default for its kind.
type Whose<'a> = (QuotaEntity, Option<&'a str>);

async fn set(world: &World, (entity, name): Whose<'_>, limit: QuotaLimit, value: Option<u64>) {
    let quotas = vec![Quota {
        entity,
        name: name.map(str::to_owned),
        limit,
        value,
    }];
    world.insist(&m::AlterQuotasRequest { quotas }).await;
}

fn with_length(frame: &[u8]) -> Vec<u8> {
    let length = u32::try_from(frame.len()).unwrap().to_be_bytes();
    [&length, frame].concat()
}

/// Sends a request of either protocol, and returns the response without its length.
async fn exchange(stream: &mut TcpStream, request: &[u8]) -> Bytes {
    stream.write_all(request).await.unwrap();
    let length = tokio::time::timeout(Duration::from_secs(60), stream.read_u32()).await;
    let mut response = vec![0; length.unwrap().unwrap() as usize];
    stream.read_exact(&mut response).await.unwrap();
    response.into()
}

/// A connection after its Hello.
struct Wire(TcpStream);

impl Wire {
    async fn open(world: &World, name: &str) -> Self {
        let stream = TcpStream::connect(world.broker.address()).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let mut wire = Self(stream);
        let hello = m::HelloRequest {
            magic: m::HELLO_MAGIC,
            client_name: name.to_owned(),
            client_version: String::new(),
            cluster_id: None,
            node_id: None,
        };
        wire.ask(&hello).await.unwrap();
        wire
    }

    async fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response, ErrorCode> {
        let response = exchange(&mut self.0, &with_length(&frame(request))).await;
        decoded::<R>(response).map_err(|(code, _)| code)
    }
}

const TOPICS: m::MetadataRequest = m::MetadataRequest { topics: None };
const GREEDY: Whose<'_> = (QuotaEntity::Client, Some("greedy"));
const CLIENTS: Whose<'_> = (QuotaEntity::Client, None);
const USERS: Whose<'_> = (QuotaEntity::User, None);
const ADDRESSES: Whose<'_> = (QuotaEntity::Address, None);

/// Each rate allows 20 requests a second. Of 41, each on a new connection, 21 may begin at once.
#[tokio::test]
async fn a_client_that_ignores_its_quota_is_slowed_down() {
    let world = World::start(SecurityMode::Off, |_| {}).await;
    let (produce, fetch) = (world.produce(None), world.fetch(0, 0));
    let fetched = world.insist(&fetch).await;
    let fetched = fetched.topics[0].partitions[0].records.len();
    for (limit, cost) in [
        (QuotaLimit::FetchBytes, fetched),
        (QuotaLimit::ProduceBytes, frame(&produce).len()),
        (QuotaLimit::Requests, 1),
        (QuotaLimit::NewConnections, 1),
    ] {
        set(&world, GREEDY, limit, Some(20 * cost as u64)).await;
        let start = Instant::now();
        for _ in 0..41 {
            let mut wire = Wire::open(&world, "greedy").await;
            match limit {
                QuotaLimit::ProduceBytes => drop(wire.ask(&produce).await.unwrap()),
                _ => drop(wire.ask(&fetch).await.unwrap()),
            }
        }
        assert!(start.elapsed() >= Duration::from_millis(990), "{limit:?}");
        set(&world, GREEDY, limit, None).await;
    }
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_throttled_client_blocks_no_others_and_resumes_when_its_quota_is_removed() {
    let world = World::start(SecurityMode::Off, |_| {}).await;
    let (produce, fetch) = (world.produce(None), world.fetch(0, 0));
    let mut greedy = Wire::open(&world, "greedy").await;
    assert_eq!(greedy.ask(&produce).await.unwrap().throttle_ms, 0);
    set(&world, GREEDY, QuotaLimit::ProduceBytes, Some(1)).await;
    set(&world, GREEDY, QuotaLimit::FetchBytes, Some(1)).await;
    assert!(greedy.ask(&produce).await.unwrap().throttle_ms > 60_000);
    assert!(greedy.ask(&fetch).await.unwrap().throttle_ms > 60_000);
    let again = produce.clone();
    let held = tokio::spawn(async move { greedy.ask(&again).await });
    let metrics = || world.shared().metrics.render(Scrape::default());
    let is_held = async || metrics().contains("highwater_quota_delayed_requests_total 1\n");
    eventually("the request is held", is_held).await;
    let described = Wire::open(&world, "greedy").await.ask(&TOPICS).await;
    assert!(described.is_ok());
    let modest = Wire::open(&world, "modest").await.ask(&produce).await;
    let modest = modest.unwrap();
    let offset = modest.topics[0].partitions[0].base_offset.unwrap();
    assert_eq!((modest.throttle_ms, offset.get()), (0, 3));
    set(&world, GREEDY, QuotaLimit::ProduceBytes, None).await;
    let released = held.await.unwrap().unwrap();
    assert_eq!(released.topics[0].partitions[0].error, ErrorCode::None);
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn exceeding_a_connection_or_partition_creation_quota_returns_quota_exceeded() {
    let world = World::start(SecurityMode::Off, |_| {}).await;
    set(&world, GREEDY, QuotaLimit::Connections, Some(1)).await;
    set(&world, ADDRESSES, QuotaLimit::NewPartitions, Some(1)).await;
    let mut first = Wire::open(&world, "greedy").await;
    first.ask(&new_topics(&["a", "b", "c"])).await.unwrap();
    let refused = first.ask(&new_topics(&["d"])).await;
    assert_eq!(refused, Err(ErrorCode::QuotaExceeded));
    assert!(world.shared().cluster.metadata.image().topic("d").is_none());
    let second = async || Wire::open(&world, "greedy").await.ask(&TOPICS).await;
    assert_eq!(second().await, Err(ErrorCode::QuotaExceeded));
    first.ask(&TOPICS).await.unwrap();
    drop(first);
    eventually("the place is free again", async || second().await.is_ok()).await;
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn connection_quotas_apply_per_user_and_exempt_brokers_and_administrators() {
    let world = World::start(SecurityMode::Off, |_| {}).await;
    set(&world, USERS, QuotaLimit::Connections, Some(1)).await;
    let mut open = Vec::new();
    let mut is_admitted = |caller, link| {
        let mut throttle = Throttle::default();
        let passed = throttle.pass(
            world.shared(),
            &mut peer(caller, link),
            &Protocol::Native,
            frame(&TOPICS),
        );
        open.push(throttle);
        passed.is_ok()
    };
    assert!(is_admitted(user("alice"), None) && is_admitted(user("bob"), None));
    assert!(!is_admitted(user("alice"), None));
    set(&world, ADDRESSES, QuotaLimit::Connections, Some(1)).await;
    let node = node(NodeId::new(7));
    for _ in 0..2 {
        assert!(is_admitted(administrator(), None) && is_admitted(node.clone(), None));
        assert!(is_admitted(Caller::default(), Some(NodeId::new(7))));
    }
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn produce_is_refused_while_a_topic_is_over_its_storage_quota() {
    let world = World::start(SecurityMode::Off, |_| {}).await;
    let produce = world.produce(None);
    let bytes = produce.topics[0].partitions[0].records.len() as u64;
    let written = async |request: &m::ProduceRequest| {
        let response = ask(world.shared(), user("alice"), request).await.unwrap();
        response.topics[0].partitions[0].error
    };
    let mut elsewhere = produce.clone();
    let created = world.insist(&new_topics(&["other"])).await;
    elsewhere.topics[0].topic_id = created.topics[0].topic_id.unwrap();
    world.insist(&elsewhere).await;
    let prefix = (QuotaEntity::TopicPrefix, Some("present-"));
    set(&world, prefix, QuotaLimit::StorageBytes, Some(2 * bytes)).await;
    measure_storage(&world.shared().cluster, &world.shared().replicas).await;
    assert_eq!(written(&produce).await, ErrorCode::None);
    let is_full = || {
        let image = world.shared().cluster.metadata.image();
        image.security().quotas().full().len() == 1
    };
    // Without a call here: the controller looks by itself.
    eventually("the controller notices", async || is_full()).await;
    assert_eq!(written(&produce).await, ErrorCode::QuotaExceeded);
    assert_eq!(written(&elsewhere).await, ErrorCode::None);
    let fetched = world.insist(&world.fetch(0, 0)).await;
    assert_eq!(fetched.topics[0].partitions[0].high_watermark.get(), 2);
    set(&world, prefix, QuotaLimit::StorageBytes, Some(100 * bytes)).await;
    assert_eq!(written(&produce).await, ErrorCode::None);
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn reconnecting_does_not_let_a_user_bypass_the_produce_quota() {
    let world = World::start(SecurityMode::Off, |_| {}).await;
    let produce = frame(&world.produce(None));
    let passes_in = |protocol: &Protocol, mut peer: Peer, frame: Bytes| {
        let passed = Throttle::default().pass(world.shared(), &mut peer, protocol, frame);
        let debt = peer.quota_accounts.throttle_ms(QuotaLimit::ProduceBytes);
        (passed.unwrap().is_some(), debt)
    };
    let passes = |peer, frame| passes_in(&Protocol::Native, peer, frame);
    set(&world, CLIENTS, QuotaLimit::ProduceBytes, Some(1)).await;
    let (is_passed, debt) = passes(peer(user("alice"), None), produce.clone());
    assert!(is_passed);
    // Each of these is held back, and its connection ends.
    for link in [None, None, Some(NodeId::new(7))] {
        assert!(!passes(peer(user("alice"), link), produce.clone()).0);
    }
    assert!(passes(peer(user("alice"), None), frame(&TOPICS)).1 <= debt);
    assert!(passes(peer(user("bob"), None), produce).0);

    set(&world, USERS, QuotaLimit::ProduceBytes, Some(1)).await;
    let first_of_kafka = || {
        let mut peer = peer(user("carol"), None);
        peer.client = None;
        let kafka = Protocol::Kafka(KafkaConnection::new("kafka"));
        passes_in(&kafka, peer, Bytes::from(vec![0; 1000])).0
    };
    assert_eq!([first_of_kafka(), first_of_kafka()], [true, false]);
    world.broker.shutdown().await.unwrap();
}

/// Both protocols begin a frame with its length. A client of Kafka's has not even given its name by then.
#[tokio::test]
async fn incomplete_frames_hold_no_more_memory_than_the_quota() {
    const FRAME_BYTES: usize = 1 << 20;
    let world = World::start(SecurityMode::Off, |_| {}).await;
    set(&world, ADDRESSES, QuotaLimit::Memory, Some(100 << 10)).await;
    let used = || world.shared().resources.budgets.clients.used_bytes();
    let kafka_address = world.broker.kafka_address();
    for is_kafka in [false, true] {
        let mut senders = tokio::task::JoinSet::new();
        for _ in 0..6 {
            let mut stream = match is_kafka {
                true => TcpStream::connect(kafka_address).await.unwrap(),
                false => Wire::open(&world, "greedy").await.0,
            };
            senders.spawn(async move {
                stream.write_u32(FRAME_BYTES as u32).await.unwrap();
                // The broker may close a connection that is this slow.
                let _ = stream.write_all(&vec![0; FRAME_BYTES / 2]).await;
                std::future::pending::<()>().await;
            });
        }
        eventually("a frame has its memory", async || used() > 0).await;
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_millis(10)).await;
            // One frame has all of the quota, and one has its overdraft.
            assert!(used() <= 2 * FRAME_BYTES as u64, "{}", used());
        }
        senders.shutdown().await;
        eventually("the memory is released", async || used() == 0).await;
    }

    // Small requests that wait, on one connection.
    let many = with_length(&frame(&world.fetch(1, 60_000))).repeat(1000);
    let mut wire = Wire::open(&world, "greedy").await;
    let sender = tokio::spawn(async move { (wire.0.write_all(&many).await, wire) });
    eventually("the quota is used up", async || used() >= 100 << 10).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(used() < 120 << 10, "{}", used());
    sender.abort();
    drop(sender);
    world.insist(&world.produce(None)).await;
    eventually("the memory is released", async || used() == 0).await;

    // A request and a response that are larger than the quota.
    let names = (0..1000).map(|number| format!("{number:0>200}"));
    let large = m::MetadataRequest {
        topics: Some(names.collect()),
    };
    let mut wire = Wire::open(&world, "greedy").await;
    let is_whole = |found: m::MetadataResponse| found.topics.len() == 1000;
    let is_answered = async || wire.ask(&large).await.is_ok_and(is_whole);
    eventually("a large request is answered", is_answered).await;
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn with_security_on_the_default_user_quota_is_a_quarter_of_the_request_memory() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let shared = world.shared();
    let budget = &shared.resources.budgets.clients;
    let fifth = shared.resources.limits.in_flight_bytes_max / 5;
    // Each from an address of its own.
    let fifths_of = |caller: Caller| {
        let shares = super::super::memory_quotas::shares(shared, &peer(caller, None));
        let mut held = [(); 4].map(|()| Reservation::empty(&budget.share()));
        let reserved = held.iter_mut().filter_map(|reservation| {
            reservation.limit_by(&shares);
            budget.resize(reservation, fifth as usize).ok()
        });
        reserved.count()
    };
    assert_eq!(fifths_of(user("alice")), 1);
    assert_eq!(fifths_of(administrator()), 4);
    let alice = (QuotaEntity::User, Some("alice"));
    set(&world, alice, QuotaLimit::Memory, Some(fifth * 7 / 2)).await;
    assert_eq!((fifths_of(user("alice")), fifths_of(user("bob"))), (3, 1));
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_kafka_fetch_is_throttled_instead_of_disconnected_when_the_memory_budget_is_exhausted() {
    const PARTITIONS: usize = 1000;
    let world = World::start(SecurityMode::Off, |_| {}).await;
    let (shared, address) = (world.shared(), world.broker.kafka_address());
    let budget = &shared.resources.budgets.clients;
    let all = shared.resources.limits.in_flight_bytes_max as usize;
    // Each address gets half.
    let mut held = [(); 2].map(|()| Reservation::empty(&budget.share()));
    for reservation in &mut held {
        budget.reserve(reservation, all).await;
    }
    // The errors of unknown partitions need more than the free allowance.
    let partitions = (0..PARTITIONS as i32).map(|partition| k::FetchPartition {
        partition,
        ..Default::default()
    });
    let request = k::FetchRequest {
        topics: vec![k::FetchTopic {
            topic: "unknown".to_owned(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut stream = TcpStream::connect(address).await.unwrap();
    let mut fetch = async || {
        let frame = encode_request(&request, 12, 0, "consumer").concat();
        let response = exchange(&mut stream, &frame).await;
        let response = read_response::<k::FetchRequest>(response, 12, 100_000);
        response.unwrap().1
    };
    let throttled = fetch().await;
    assert!(throttled.responses.is_empty() && throttled.throttle_time_ms > 0);
    drop(held);
    assert_eq!(fetch().await.responses[0].partitions.len(), PARTITIONS);
    world.broker.shutdown().await.unwrap();
}
