//! Network partitions between network namespaces, in which links drop packets. At most one side acknowledges records,
//! no acknowledged record is lost, and the cluster becomes healthy after the partition has ended.
//!
//! These tests need root for the network namespaces, and fail without it.

use std::time::{Duration, Instant};

use highwater_client::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::Acks;
use highwater_tests::cluster_process::{ClusterProcess, LONG_ELECTION_TIMEOUT, QUICK, quick_but};
use highwater_tests::health::Health;
use highwater_tests::namespaces::Link;
use highwater_tests::raw::{RawClient, assert_refused, batch_of};
use highwater_tests::scene::{Scene, TOPIC};
use highwater_tests::waiting::DEADLINE;
use highwater_tests::workload::Workload;
use highwater_verify::{AccountsPlan, CopyPlan, GroupPlan, Plan, TablePlan};

const PARTITIONS: u32 = 3;

/// The session timeout of the quick settings.
const SESSION: Duration = Duration::from_millis(1500);

/// Partitions of the table, of the topic that is copied and its copy, and of the accounts.
const OTHERS: u32 = 2;

/// With these settings, a table is compacted several times in a short test.
const TABLE: [(&str, &str); 6] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "64KiB"),
    ("max.message.bytes", "32KiB"),
    ("segment.ms", "1s"),
    ("max.compaction.lag.ms", "2s"),
    ("delete.retention.ms", "10s"),
];

async fn set_up(settings: &[&str]) -> Scene {
    let cluster = ClusterProcess::start_in_namespaces(3, settings);
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    let configs = [("durability", "synced"), ("segment.bytes", "2MiB")];
    health.create(TOPIC, PARTITIONS, &configs).await;
    let load = Workload::start(cluster.seeds(), TOPIC, PARTITIONS, 3).await;
    Scene::with_load(cluster, health, load).await
}

/// With a consumer group, a table, an application that copies a topic exactly once, and transfers between accounts.
async fn set_up_with_groups() -> Scene {
    let cluster = ClusterProcess::start_in_namespaces(3, QUICK);
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    health.create(TOPIC, PARTITIONS, &[]).await;
    health.create("table", OTHERS, &TABLE).await;
    for topic in ["source", "copy", "accounts"] {
        health.create(topic, OTHERS, &[]).await;
    }
    let group = |name: &str| GroupPlan {
        name: name.to_owned(),
        members: 3,
        turnover: true,
    };
    let mut plan = Plan::new(TOPIC, PARTITIONS);
    plan.rate = Some(1000);
    plan.group = Some(group("readers"));
    plan.table = Some(TablePlan {
        topic: "table".to_owned(),
        partitions: OTHERS,
        rate: 200,
    });
    plan.copy = Some(CopyPlan {
        source: "source".to_owned(),
        copy: "copy".to_owned(),
        partitions: OTHERS,
        rate: 200,
        group: group("copiers"),
    });
    plan.accounts = Some(AccountsPlan {
        topic: "accounts".to_owned(),
        partitions: OTHERS,
        tellers: 2,
    });
    let load = Workload::start_plan(cluster.seeds(), plan).await;
    Scene::with_load(cluster, health, load).await
}

/// A broker that is the controller and leads a partition, and that partition.
async fn leading_controller(scene: &Scene) -> (usize, u32) {
    let victim = scene.health.controller().await;
    (victim, scene.health.led_by(TOPIC, victim).await)
}

/// Cuts or restores the link of a broker to the others, with a note in its log.
fn set_link(scene: &Scene, broker: usize, link: Link, note: &str) {
    scene.cluster.note(broker, note);
    scene.cluster.network().set_brokers_link(broker, link);
}

/// Cuts a broker off from the other brokers, and from the clients unless `with_clients`. Connects it again when the
/// others have taken over and acknowledged `records` more.
async fn go_on_without(scene: &Scene, victim: usize, with_clients: bool, records: u64) {
    let network = scene.cluster.network();
    set_link(scene, victim, Link::Cut, "cut off");
    if !with_clients {
        network.set_clients_link(victim, Link::Cut);
    }
    scene.others_lead(victim).await;
    scene.load.progress(records, DEADLINE).await;
    set_link(scene, victim, Link::Up, "connected again");
    network.set_clients_link(victim, Link::Up);
    scene.health.whole(TOPIC).await;
}

async fn wind_up(scene: Scene) {
    let began = Instant::now();
    scene.health.whole(TOPIC).await;
    println!("whole {} ms after the network", began.elapsed().as_millis());
    scene.load.progress(300, DEADLINE).await;
    let outcome = scene.load.stop().await;
    outcome.print();
    outcome.check(scene.cluster.seeds()).await;
}

/// Clients reach the old leader, but it reaches no other broker. It must not acknowledge records, nor return stale
/// reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_isolated_from_other_brokers_refuses_produce_and_fetch_requests() {
    // Six election timeouts, as by default: heartbeats are then confirmed by Raft's own rounds.
    let scene = set_up(&quick_but(&["cluster.session.timeout=3s"])).await;
    for _ in 0..2 {
        let (victim, partition) = leading_controller(&scene).await;
        let (cluster, at) = (&scene.cluster, PartitionId::new(partition));
        let mut raw = RawClient::hello(cluster.address(victim));
        set_link(&scene, victim, Link::Cut, "cut off from the other brokers");
        let cut = Instant::now();
        // The old leader cannot commit new records. It says so when its lease ends, long before the timeout of the
        // request.
        let value = b"to one who is cut off".as_slice();
        let refused = raw.offer(scene.topic_id, at, value).unwrap_err();
        let took = cut.elapsed();
        println!("acks=all was declined after {took:?}: {refused:?}");
        assert_eq!(refused.code, ErrorCode::NotLeader, "{refused:?}");
        scene.others_lead(victim).await;
        scene.load.progress(300, DEADLINE).await;
        // The other brokers only take over after the lease of the old leader has ended.
        for acks in [Acks::All, Acks::Leader] {
            let response = raw.produce(scene.topic_id, at, acks, batch_of([value]));
            let refused = response.unwrap().unwrap_err();
            assert_eq!(refused.code, ErrorCode::NotLeader, "{acks:?}: {refused:?}");
        }
        let fetched = raw.fetch(scene.topic_id, at, Offset::ZERO);
        assert_refused(fetched, ErrorCode::NotLeader);
        set_link(&scene, victim, Link::Up, "connected again");
        scene.health.whole(TOPIC).await;
    }
    wind_up(scene).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_nobody_reaches_is_replaced() {
    let scene = set_up(QUICK).await;
    for _ in 0..2 {
        let (victim, _) = leading_controller(&scene).await;
        go_on_without(&scene, victim, false, 300).await;
    }
    wind_up(scene).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_follower_neither_blocks_producers_nor_causes_a_controller_election() {
    let scene = set_up(&quick_but(&[LONG_ELECTION_TIMEOUT])).await;
    for _ in 0..2 {
        let controller = scene.health.controller().await;
        let victim = (0..3).find(|broker| *broker != controller).unwrap();
        go_on_without(&scene, victim, true, 300).await;
        // Its pre-vote has failed, because the others have a leader, so it has not started an election.
        assert_eq!(scene.health.controller().await, controller);
    }
    wind_up(scene).await;
}

/// Each broker is cut off once, from the other brokers alone or from everybody. Each leads coordinators, and one is the
/// controller.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_tables_and_transactions_survive_network_partitions() {
    let scene = set_up_with_groups().await;
    for (victim, with_clients) in [true, false, true].into_iter().enumerate() {
        go_on_without(&scene, victim, with_clients, 1000).await;
    }
    scene.load.settle().await;
    wind_up(scene).await;
}

/// No two brokers reach each other, so nothing can be acknowledged. Afterwards, the cluster recovers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_that_do_not_reach_each_other_acknowledge_nothing() {
    let scene = set_up(QUICK).await;
    for broker in 0..3 {
        set_link(&scene, broker, Link::Cut, "all cut off");
    }
    // By now, requests that were in transit when the links were cut have ended.
    tokio::time::sleep(SESSION).await;
    let acked = scene.load.acked();
    tokio::time::sleep(SESSION * 2).await;
    assert_eq!(scene.load.acked(), acked, "nobody can commit anything");
    for broker in 0..3 {
        set_link(&scene, broker, Link::Up, "all connected");
    }
    scene.load.progress(300, DEADLINE).await;
    wind_up(scene).await;
}

/// Links that fail and recover faster than any timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_that_flaps_loses_nothing() {
    let scene = set_up(QUICK).await;
    for round in 0..12u64 {
        let broker = (round % 3) as usize;
        scene.cluster.network().set_brokers_link(broker, Link::Cut);
        tokio::time::sleep(Duration::from_millis(100 * (1 + round % 7))).await;
        scene.cluster.network().set_brokers_link(broker, Link::Up);
        scene.load.progress(20, DEADLINE).await;
    }
    wind_up(scene).await;
}
