//! `kill -9` of broker processes in a cluster. New leaders take over, and no acknowledged record is lost.

use highwater_client::TopicDescription;
use highwater_tests::cluster_process::{ClusterProcess, QUICK};
use highwater_tests::health::{Health, index};
use highwater_tests::scene::{Plan, Scene, TOPIC, rounds};
use highwater_tests::waiting::DEADLINE;
use highwater_tests::workload::Workload;

use crate::peer_leases::{SETTINGS, early_fencings, until_fenced_early, until_pinged};

/// Time limit for the failover and for the clients to follow, with a wide margin for busy machines.
const TAKE_OVER_MS_MAX: u64 = 15_000;

/// Uses the default timeouts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_before_its_session_ends() {
    let mut cluster = ClusterProcess::start(3, SETTINGS);
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    health.create(TOPIC, 3, &[]).await;
    let load = Workload::start(cluster.seeds(), TOPIC, 3, 2).await;
    for is_controller in [false, true] {
        load.progress(300, DEADLINE).await;
        until_pinged(&cluster).await;
        let victim = health.controller_or_other(is_controller).await;
        let before = early_fencings(&cluster, victim);
        let _ = load.take_gap_ms_max();
        cluster.kill(victim);
        health.others_lead(TOPIC, victim).await;
        until_fenced_early(&cluster, victim, before).await;
        load.progress(300, DEADLINE).await;
        let pause = load.take_gap_ms_max();
        println!("killed, controller {is_controller}: longest pause {pause} ms");
        assert!(pause < TAKE_OVER_MS_MAX, "{pause} ms");
        tokio::task::block_in_place(|| cluster.restart(victim));
        health.whole(TOPIC).await;
    }
    load.stop().await.check(cluster.seeds()).await;
}

/// Tests both durabilities, because data that a process has written survives its death.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_brokers_killed_at_once_come_back_by_themselves() {
    let mut cluster = ClusterProcess::start(3, QUICK);
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    let mut loads = Vec::new();
    for durability in ["synced", "replicated"] {
        let configs = [("durability", durability), ("segment.bytes", "2MiB")];
        health.create(durability, 2, &configs).await;
        let load = Workload::start(cluster.seeds(), durability, 2, 2).await;
        loads.push((durability, load));
    }
    for _ in 0..2 {
        for (_, load) in &loads {
            load.progress(300, DEADLINE).await;
        }
        for broker in 0..3 {
            cluster.kill(broker);
        }
        tokio::task::block_in_place(|| cluster.restart_all());
    }
    for (topic, load) in loads {
        load.progress(300, DEADLINE).await;
        let outcome = load.stop().await;
        health.whole(topic).await;
        let (acked, pause) = (outcome.acked(), outcome.gap_ms_max);
        println!("{topic}: {acked} records, longest pause {pause} ms");
        outcome.check(cluster.seeds()).await;
    }
}

/// The leader of one partition is killed, and then each of its successors, as soon as the previous
/// leader is running again, without waiting until it is in sync.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_survives_the_kill_of_each_successive_leader() {
    let configs = [("durability", "synced"), ("segment.bytes", "2MiB")];
    let plan = Plan::new(3, &configs);
    let mut scene = Scene::set_up(ClusterProcess::start(3, QUICK), plan).await;
    for _ in 0..5 * rounds() {
        let victim = scene.health.leader(TOPIC, 0).await;
        scene.kill(victim);
        let is_so = |topic: &TopicDescription| {
            let leader = topic.partitions[0].leader.map(index);
            leader.is_some_and(|leader| leader != victim)
        };
        let what = "another leads";
        scene.until_seen_without(victim, what, is_so).await;
        scene.load.progress_in(&[0], 20, DEADLINE).await;
        scene.restart(victim);
    }
    scene.wind_up().await;
}
