//! Identical fetches on a running broker. A test's thread stands for a network thread.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use highwater_cluster::metadata::quotas::Limits;
use highwater_config::Switch;
use highwater_kafka::api::{encode_request, read_response};
use highwater_kafka::error::codes::{NONE, NOT_LEADER_OR_FOLLOWER, TOPIC_AUTHORIZATION_FAILED};
use highwater_kafka::messages::fetch::{FetchPartition, PartitionData};
use highwater_protocol::messages::{Acl, QuotaEntity, ResourceKind};

use super::*;
use crate::access::tests::{World, administrator, audit_of, eventually, peer, user};
use crate::kafka::test_client::send_frame;
use crate::resources::quotas::QuotaAccounts;
use crate::telemetry::metrics::Scrape;

const VERSION: i16 = 12;
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// The topic of a [`World`].
const TOPIC: &str = "present-topic";

/// A fetch that was sent on a connection of its own.
struct Sent {
    correlation_id: i32,
    response: BoxFuture<'static, Response>,
}

impl Sent {
    async fn result(self) -> PartitionData {
        let response = tokio::time::timeout(TIME_LIMIT, self.response)
            .await
            .unwrap();
        let frame = Bytes::from(response.into_slices().concat()).slice(4..);
        let (id, mut response) = read_response::<FetchRequest>(frame, VERSION, 10).unwrap();
        assert_eq!(id, self.correlation_id);
        response.responses[0].partitions.remove(0)
    }

    /// The error code, and whether there are records.
    async fn outcome(self) -> (i16, bool) {
        let result = self.result().await;
        (result.error_code, !result.records.unwrap().is_empty())
    }

    fn is_waiting(&mut self) -> bool {
        self.response.as_mut().now_or_never().is_none()
    }
}

/// A fetch of the next record, which waits longer than a test does.
fn at_tail(world: &World) -> FetchRequest {
    let partitions = world.shared().replicas.partitions.online();
    let partition = partitions
        .iter()
        .find(|one| one.topic_id() == world.topic_id);
    let end = partition.unwrap().high_watermark();
    FetchRequest {
        max_wait_ms: 300_000,
        min_bytes: 1,
        topics: vec![FetchTopic {
            topic: TOPIC.to_owned(),
            partitions: vec![FetchPartition {
                fetch_offset: crate::kafka::offset_number(end),
                partition_max_bytes: 1 << 20,
                ..FetchPartition::default()
            }],
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    }
}

fn send(world: &World, mut sender: Peer, request: &FetchRequest) -> Sent {
    static CONNECTIONS: AtomicU64 = AtomicU64::new(1);
    sender.connection = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
    let correlation_id = i32::try_from(sender.connection).unwrap();
    let frame = encode_request(request, VERSION, correlation_id, "test").concat();
    let response = send_frame(world.shared(), sender, Bytes::from(frame).slice(4..)).into_future();
    Sent {
        correlation_id,
        response,
    }
}

/// Sends a fetch that becomes a host, because another connection has just sent the same.
fn send_host(world: &World, sender: Peer, request: &FetchRequest) -> Sent {
    drop(send(world, operator(), request));
    send(world, sender, request)
}

fn operator() -> Peer {
    peer(administrator(), None)
}

fn named(name: &str) -> Peer {
    peer(user(name), None)
}

fn may_read(name: &str) -> Acl {
    let principal = format!("User:{name}");
    Acl::allow(
        principal.as_str(),
        AclOperation::Read,
        ResourceKind::Topic,
        TOPIC,
    )
}

async fn start() -> World {
    World::start(SecurityMode::Off, |_| {}).await
}

async fn produce(world: &World) {
    world.insist(&world.produce(None)).await;
}

fn metric(world: &World, series: &str) -> usize {
    let text = world.shared().metrics.render(Scrape::default());
    let prefix = format!("highwater_{series} ");
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(prefix.as_str()));
    value.unwrap().parse().unwrap()
}

fn shared_fetches(world: &World) -> usize {
    metric(world, "kafka_shared_fetches_total")
}

#[test]
fn only_a_fetch_that_another_connection_has_sent_becomes_a_host() {
    let mut slot = Slot::default();
    assert!(!slot.repeats(7, 1));
    assert!(!slot.repeats(7, 1));
    assert!(!slot.repeats(8, 2));
    assert!(slot.repeats(8, 1));
}

#[test]
fn a_fetch_that_concerns_a_session_is_not_shared() {
    for (session_id, session_epoch, expected) in [
        (0, -1, true),
        (-1, -1, true),
        (0, 0, false),
        (5, 1, false),
        (5, -1, false),
    ] {
        let request = FetchRequest {
            session_id,
            session_epoch,
            ..FetchRequest::default()
        };
        assert_eq!(is_without_session(&request), expected, "{request:?}");
    }
}

#[tokio::test]
async fn identical_fetches_share_one_response_and_each_is_counted() {
    let world = start().await;
    let request = FetchRequest {
        rack_id: "elsewhere".to_owned(),
        ..at_tail(&world)
    };
    let alone = send(&world, operator(), &request);
    let others: Vec<_> = (0..9).map(|_| send(&world, operator(), &request)).collect();
    produce(&world).await;
    let expected = alone.result().await;
    let series = [
        "fetched_bytes_total",
        "other_rack_fetched_bytes_total",
        "kafka_requests_total{api=\"Fetch\",version=\"12\"}",
    ];
    let of_one = series.map(|name| metric(&world, name));
    for other in others {
        assert_eq!(other.result().await, expected);
    }
    assert_eq!(shared_fetches(&world), 8);
    let of_all = series.map(|name| metric(&world, name));
    assert_eq!(of_all, of_one.map(|count| 10 * count));
}

#[tokio::test]
async fn a_shared_fetch_is_authorized_and_audited_for_each_reader() {
    let world = World::start(SecurityMode::On, |config| {
        config.audit.records_all = Switch::On;
    });
    let world = world.await;
    world.add(vec![may_read("alice"), may_read("bob")]).await;
    let request = at_tail(&world);
    let host = send_host(&world, operator(), &request);
    let [alice, bob, carol] =
        ["alice", "bob", "carol"].map(|name| send(&world, named(name), &request));
    let refused = (TOPIC_AUTHORIZATION_FAILED, false);
    assert_eq!(carol.outcome().now_or_never(), Some(refused));
    world.add(vec![may_read("bob").denying()]).await;
    produce(&world).await;
    assert_eq!(host.outcome().await, (NONE, true));
    assert_eq!(alice.outcome().await, (NONE, true));
    assert_eq!(bob.outcome().await, refused);
    assert_eq!(shared_fetches(&world), 1);
    for (principal, outcome) in [("User:alice", "allowed"), ("User:bob", "refused")] {
        let is_it = |line: &serde_json::Value| {
            line["api"] == "Fetch" && line["principal"] == principal && line["outcome"] == outcome
        };
        eventually(principal, async || {
            audit_of(&world.broker).iter().any(is_it)
        })
        .await;
    }
}

#[tokio::test]
async fn the_denial_of_a_host_does_not_reach_its_guests() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    world.add(vec![may_read("alice")]).await;
    let request = at_tail(&world);
    let host = send_host(&world, named("alice"), &request);
    let guest = send(&world, operator(), &request);
    world.add(vec![may_read("alice").denying()]).await;
    produce(&world).await;
    assert_eq!(host.outcome().await, (TOPIC_AUTHORIZATION_FAILED, false));
    assert_eq!(guest.outcome().await, (NONE, true));
}

#[tokio::test]
async fn a_shared_response_is_not_sent_after_the_lease_has_ended() {
    let world = start().await;
    let request = at_tail(&world);
    let host = send_host(&world, operator(), &request);
    let guests: Vec<_> = (0..20)
        .map(|_| send(&world, operator(), &request))
        .collect();
    produce(&world).await;
    assert_eq!(host.outcome().await, (NONE, true));
    // A heartbeat can renew the lease for a guest, but not for every one.
    let mut outcomes = Vec::new();
    for guest in guests {
        world.shared().cluster.lease.end();
        outcomes.push(guest.outcome().await);
    }
    assert!(outcomes.contains(&(NOT_LEADER_OR_FOLLOWER, false)));
}

#[tokio::test]
async fn a_guest_goes_on_waiting_when_its_host_disconnects() {
    let world = start().await;
    let request = at_tail(&world);
    let host = send_host(&world, operator(), &request);
    let mut guest = send(&world, operator(), &request);
    assert!(guest.is_waiting());
    drop(host);
    assert!(guest.is_waiting());
    produce(&world).await;
    assert_eq!(guest.outcome().await, (NONE, true));
}

#[tokio::test]
async fn a_guest_waits_for_its_own_time() {
    let world = start().await;
    let request = FetchRequest {
        max_wait_ms: 200,
        ..at_tail(&world)
    };
    let mut host = send_host(&world, operator(), &request);
    assert!(host.is_waiting());
    tokio::time::sleep(Duration::from_millis(100)).await;
    let began = Instant::now();
    let guest = send(&world, operator(), &request);
    assert_eq!(host.outcome().await, (NONE, false));
    assert_eq!(guest.outcome().await, (NONE, false));
    assert!(began.elapsed() >= Duration::from_millis(200));
}

#[tokio::test]
async fn a_shortage_of_memory_ends_only_the_hurried_fetches_of_a_shared_poll() {
    let world = start().await;
    let request = at_tail(&world);
    let (first, second) = (operator(), operator());
    let hurry_host = Arc::clone(&first.waiting_fetches);
    let hurry_guest = Arc::clone(&second.waiting_fetches);
    let host = send_host(&world, first, &request);
    let guest = send(&world, second, &request);
    let mut patient = send(&world, operator(), &request);
    for (mut fetch, hurry) in [(guest, hurry_guest), (host, hurry_host)] {
        assert!(fetch.is_waiting());
        hurry.notify_waiters();
        assert_eq!(fetch.outcome().await, (NONE, false));
        assert!(patient.is_waiting());
    }
}

#[tokio::test]
async fn a_shutdown_ends_the_wait_of_guests() {
    let world = start().await;
    let request = at_tail(&world);
    let host = send_host(&world, operator(), &request);
    let guest = send(&world, operator(), &request);
    world.shared().draining.cancel();
    for fetch in [host, guest] {
        let (_, has_records) = fetch.outcome().await;
        assert!(!has_records);
    }
}

#[tokio::test]
async fn a_reader_with_a_quota_or_of_another_broker_does_not_share() {
    let (world, other) = (start().await, start().await);
    let request = at_tail(&world);
    let host = send_host(&world, operator(), &request);
    let mut limits = Limits::default();
    limits[QuotaLimit::FetchBytes as usize] = Some(1 << 20);
    let holder = (QuotaEntity::User, "alice".to_owned());
    let sender = Peer {
        quota_accounts: QuotaAccounts::of(&[world
            .shared()
            .resources
            .accounts
            .enter(holder, limits)]),
        ..named("alice")
    };
    let limited = send(&world, sender, &request);
    let mut elsewhere = send(&other, operator(), &request);
    produce(&world).await;
    assert_eq!(host.outcome().await, (NONE, true));
    assert_eq!(limited.outcome().await, (NONE, true));
    assert!(elsewhere.is_waiting());
    assert_eq!(shared_fetches(&world), 0);
}
