//! Three brokers with faults, and a workload that may see nothing worse than a pause: no acknowledged record is lost,
//! none is duplicated, and all are in order.

use highwater_broker::EmbeddedCluster;
use highwater_client::TopicDescription;
use highwater_tests::embedded::{client, new_topic, quick, start_cluster};
use highwater_tests::health::index;
use highwater_tests::waiting::{DEADLINE, until_topic};
use highwater_tests::workload::Workload;

async fn create(cluster: &EmbeddedCluster, topic: &str, partitions: u32, durability: &str) {
    let configs = [("durability", durability), ("segment.bytes", "2MiB")];
    let topic = new_topic(topic, partitions, 3, &configs);
    let admin = client(cluster).await.admin();
    admin.create_topic(topic).await.unwrap();
}

/// Waits until every replica of a topic is in sync.
async fn whole(cluster: &EmbeddedCluster, topic: &str) {
    let admin = client(cluster).await.admin();
    until_topic(&admin, topic, "all are in sync", |described| {
        let mut partitions = described.partitions.iter();
        partitions.all(|partition| partition.isr.len() == 3 && partition.leader.is_some())
    })
    .await;
}

/// The index of the broker that leads a partition.
async fn leader(cluster: &EmbeddedCluster, topic: &str, partition: usize) -> usize {
    let admin = client(cluster).await.admin();
    let is_led = |topic: &TopicDescription| topic.partitions[partition].leader.is_some();
    let described = until_topic(&admin, topic, "it has a leader", is_led).await;
    index(described.partitions[partition].leader.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_brokers_form_one_cluster_and_replicate() {
    let cluster = start_cluster(3, quick).await.unwrap();
    let ids = (0..3).map(|index| cluster.broker(index).running().cluster_id());
    let ids: std::collections::BTreeSet<_> = ids.collect();
    assert_eq!(ids.len(), 1, "one cluster");
    create(&cluster, "t", 3, "synced").await;
    let load = Workload::start(cluster.addresses(), "t", 3, 2).await;
    load.progress(500, DEADLINE).await;
    let outcome = load.stop().await;
    whole(&cluster, "t").await;
    outcome.check(cluster.addresses()).await;
    cluster.shutdown().await.unwrap();
}

async fn kill_the_leader_again_and_again(durability: &str, orderly: bool) {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    create(&cluster, "t", 2, durability).await;
    whole(&cluster, "t").await;
    let load = Workload::start(cluster.addresses(), "t", 2, 3).await;
    for _ in 0..3 {
        load.progress(300, DEADLINE).await;
        let victim = leader(&cluster, "t", 0).await;
        if orderly {
            cluster.stop(victim).await.unwrap();
        } else {
            cluster.kill(victim).await.unwrap();
        }
        load.progress(300, DEADLINE).await;
        cluster.restart(victim).await.unwrap();
        whole(&cluster, "t").await;
    }
    let outcome = load.stop().await;
    let (acked, pause) = (outcome.acked(), outcome.gap_ms_max);
    println!("{durability}, orderly {orderly}: {acked} records, longest pause {pause} ms");
    outcome.check(cluster.addresses()).await;
    cluster.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_leaders_loses_no_records_with_synced_durability() {
    kill_the_leader_again_and_again("synced", false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_leaders_loses_no_records_with_replicated_durability() {
    kill_the_leader_again_and_again("replicated", false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clean_shutdowns_of_leaders_lose_no_records() {
    kill_the_leader_again_and_again("synced", true).await;
}

/// It cannot hand over its leaderships, and no controller will come.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_live_broker_shuts_down_without_waiting_for_a_controller() {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    cluster.stop(0).await.unwrap();
    cluster.broker_mut(0).configure(|config| {
        config.cluster.election_timeout = DEADLINE;
        config.shutdown_timeout = DEADLINE * 10;
    });
    cluster.restart(0).await.unwrap();
    for other in 1..3 {
        cluster.kill(other).await.unwrap();
    }
    let stopped = tokio::time::timeout(DEADLINE, cluster.stop(0)).await;
    stopped.expect("it stops soon").unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_brokers_killed_at_once_come_back_by_themselves() {
    for durability in ["synced", "replicated"] {
        let mut cluster = start_cluster(3, quick).await.unwrap();
        create(&cluster, "t", 2, durability).await;
        whole(&cluster, "t").await;
        let load = Workload::start(cluster.addresses(), "t", 2, 2).await;
        load.progress(300, DEADLINE).await;
        for index in 0..3 {
            cluster.kill(index).await.unwrap();
        }
        cluster.restart_all().await.unwrap();
        load.progress(100, DEADLINE).await;
        let outcome = load.stop().await;
        whole(&cluster, "t").await;
        outcome.check(cluster.addresses()).await;
        cluster.shutdown().await.unwrap();
    }
}
