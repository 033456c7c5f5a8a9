//! With the default timeouts, a broker from which no other hears is fenced before its session ends, and short stalls move no
//! leader. These tests assert that a fencing was early; `highwater bench failover` measures how early.
//!
//! The cut link needs root for the network namespaces, and fails without it.

use std::time::Duration;

use highwater_client::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::{Acks, ProduceRequest};
use highwater_tests::cluster_process::ClusterProcess;
use highwater_tests::health::Health;
use highwater_tests::http::metric;
use highwater_tests::namespaces::Link;
use highwater_tests::raw::{RawClient, assert_refused, batch_of};
use highwater_tests::requests::produce_request;
use highwater_tests::scene::{Plan, Scene, TOPIC, rounds};
use highwater_tests::waiting::{DEADLINE, eventually};
use highwater_tests::workload::Workload;
use highwater_verify::GroupPlan;
use tokio::time::sleep;

/// The default timeouts, and leaders stay where they are.
pub(crate) const SETTINGS: &[&str] = &["leader.balance.interval=7d"];

const PINGS: &str = "requests_total{api=\"Witness\"}";

/// A metric of each of three brokers.
async fn counts(cluster: &ClusterProcess, name: &str) -> [u64; 3] {
    let mut counts = [0; 3];
    for (broker, count) in counts.iter_mut().enumerate() {
        let admin = cluster.broker(broker).admin_address();
        *count = metric(admin, name).await.unwrap();
    }
    counts
}

/// Waits for a few rounds of pings. A process gives up only brokers that have pinged it.
pub(crate) async fn until_pinged(cluster: &ClusterProcess) {
    let before = counts(cluster, PINGS).await;
    eventually("every broker is pinged", async || {
        let now = counts(cluster, PINGS).await;
        (0..3).all(|broker| now[broker] >= before[broker] + 6)
    })
    .await;
}

/// How often the controllers of three brokers have fenced this one early.
pub(crate) fn early_fencings(cluster: &ClusterProcess, broker: usize) -> usize {
    let logs: String = (0..3).map(|at| cluster.log(at)).collect();
    let node = format!("node={}", broker + 1);
    let is_fencing =
        |line: &&str| line.contains("no broker has heard from it") && line.contains(&node);
    logs.lines().filter(is_fencing).count()
}

/// Waits for the controller's line about one more early fencing, which follows the change of the metadata.
pub(crate) async fn until_fenced_early(cluster: &ClusterProcess, broker: usize, before: usize) {
    let is_so = async || early_fencings(cluster, broker) > before;
    eventually("the fencing was early", is_so).await;
}

/// Its connections stay open without responses, as those of a machine that has vanished. The load probes for stale ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_leader_is_fenced_before_its_session_timeout_and_serves_no_stale_reads() {
    let scene = Scene::set_up(ClusterProcess::start(3, SETTINGS), Plan::new(3, &[])).await;
    for is_controller in [false, true] {
        let victim = scene.health.controller_or_other(is_controller).await;
        scene.give_lead(0, victim).await;
        until_pinged(&scene.cluster).await;
        let before = early_fencings(&scene.cluster, victim);
        let mut raw = RawClient::hello(scene.cluster.address(victim));
        scene.pause(victim);
        scene.others_lead(victim).await;
        until_fenced_early(&scene.cluster, victim, before).await;
        scene.progress(20).await;
        scene.resume(victim);
        let fetched = raw.fetch(scene.topic_id, PartitionId::ZERO, Offset::ZERO);
        assert_refused(fetched, ErrorCode::NotLeader);
        scene.health.whole(TOPIC).await;
    }
    scene.wind_up().await;
}

/// Its session would let it serve for seconds after the others have taken over. Every broker leads coordinators, too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_isolated_from_other_brokers_stops_serving_before_it_is_fenced() {
    let cluster = ClusterProcess::start_in_namespaces(3, SETTINGS);
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    health.create(TOPIC, 3, &[]).await;
    let mut plan = highwater_verify::Plan::new(TOPIC, 3);
    plan.rate = Some(300);
    plan.group = Some(GroupPlan {
        name: "readers".to_owned(),
        members: 2,
        turnover: false,
    });
    let load = Workload::start_plan(cluster.seeds(), plan).await;
    let scene = Scene::with_load(cluster, health, load).await;
    let victim = scene.health.controller_or_other(false).await;
    let at = PartitionId::new(scene.health.led_by(TOPIC, victim).await);
    let (cluster, topic_id) = (&scene.cluster, scene.topic_id);
    let mut raw = RawClient::hello(cluster.address(victim));
    let before = early_fencings(cluster, victim);

    scene.fault("cut off", victim);
    cluster.network().set_brokers_link(victim, Link::Cut);
    scene.others_lead(victim).await;
    assert_refused(raw.fetch(topic_id, at, Offset::ZERO), ErrorCode::NotLeader);
    // The check of the load fails if this record is ever read.
    let records = batch_of([b"to a leader that is cut off".as_slice()]);
    let produced = raw.produce(topic_id, at, Acks::Leader, records).unwrap();
    assert_refused(produced, ErrorCode::NotLeader);
    until_fenced_early(cluster, victim, before).await;
    scene.progress(20).await;
    let says_so = async || {
        cluster
            .log(victim)
            .contains("nor enough other brokers vouch for it")
    };
    eventually("it warns that it is cut off", says_so).await;

    cluster.network().set_brokers_link(victim, Link::Up);
    scene.lifted("cut off", victim);
    scene.wind_up().await;
}

/// A stall may cause an election, and sessions must not run out in a series of them.
async fn until_heartbeats_are_answered(cluster: &ClusterProcess) {
    for broker in 0..3 {
        let admin = cluster.broker(broker).admin_address();
        let age = async || metric::<f64>(admin, "heartbeat_age_seconds").await.unwrap();
        eventually("a heartbeat is answered", async || age().await < 1.0).await;
    }
}

/// Suspends all brokers for longer than a lease while a record waits for its followers. Returns whether it is acknowledged.
async fn outlasts_a_stall(
    cluster: &ClusterProcess,
    leader: usize,
    request: &ProduceRequest,
) -> bool {
    let mut raw = RawClient::hello(cluster.address(leader));
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for follower in followers {
        cluster.pause(follower);
    }
    let correlation = raw.send(request);
    sleep(Duration::from_millis(100)).await;
    cluster.pause(leader);
    sleep(Duration::from_millis(1300)).await;
    for broker in followers.into_iter().chain([leader]) {
        cluster.resume(broker);
    }
    let produced = raw
        .read_response::<ProduceRequest>(correlation)
        .unwrap()
        .unwrap();
    produced.topics[0].partitions[0].error == ErrorCode::None
}

/// A producer without idempotence would repeat a refused record, although the leader keeps it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_pauses_of_one_or_all_brokers_cause_no_fencing_or_leader_change() {
    let cluster = ClusterProcess::start(3, SETTINGS);
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    health.create(TOPIC, 3, &[]).await;
    let before = health.whole_now(TOPIC).await;
    for broker in (0..3 * rounds() as usize).map(|round| round % 3) {
        until_pinged(&cluster).await;
        cluster.pause(broker);
        sleep(Duration::from_millis(500)).await;
        cluster.resume(broker);
    }

    let leader = health.leader(TOPIC, 0).await;
    let records = batch_of([b"once".as_slice()]);
    let request = produce_request(before.topic_id, PartitionId::ZERO, Acks::All, records);
    // The leader waits 0.4 s for a grant, which a busy machine may exceed now and then.
    let (mut acknowledged, mut refused) = (0, 0);
    while acknowledged < 2 * rounds() {
        until_pinged(&cluster).await;
        until_heartbeats_are_answered(&cluster).await;
        match outlasts_a_stall(&cluster, leader, &request).await {
            true => acknowledged += 1,
            false => refused += 1,
        }
        assert!(refused <= 2 * rounds(), "{acknowledged} were acknowledged");
    }
    until_pinged(&cluster).await;
    let lapses = counts(&cluster, "lease_lapses_total").await;
    assert!(lapses[leader] >= u64::from(acknowledged), "{lapses:?}");
    assert_eq!([0, 1, 2].map(|at| early_fencings(&cluster, at)), [0; 3]);
    let after = health.whole_now(TOPIC).await;
    for (before, after) in before.partitions.iter().zip(&after.partitions) {
        assert_eq!(before.leader_epoch, after.leader_epoch, "{after:?}");
    }
}
