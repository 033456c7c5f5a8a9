//! Brokers find each other again after their addresses have changed.

use highwater_tests::embedded::start_cluster;
use highwater_tests::health::Health;
use highwater_tests::secured::follow_switch;
use highwater_tests::waiting::DEADLINE;

/// The metadata still has the old addresses of all brokers, and cannot be changed before a leader is elected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_was_stopped_may_come_back_at_other_addresses() {
    let mut cluster = start_cluster(3, |_, _| {}).await.unwrap();
    let health = Health::of(cluster.addresses(), DEADLINE).await;
    health.create("t", 1, &[]).await;
    for index in 0..3 {
        cluster.stop(index).await.unwrap();
    }
    cluster.relocate_all().unwrap();
    (0..3).for_each(|index| cluster.broker_mut(index).configure(follow_switch));
    cluster.restart_all().await.unwrap();
    let health = Health::of(cluster.addresses(), DEADLINE).await;
    health.whole("t").await;
    cluster.shutdown().await.unwrap();
}

/// The leader tries to reach the broker at its old address, and the broker knows no leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_can_rejoin_a_running_cluster_at_a_new_address() {
    let mut cluster = start_cluster(3, |_, _| {}).await.unwrap();
    let health = Health::of(cluster.addresses(), DEADLINE).await;
    health.create("t", 1, &[]).await;
    for index in [2, 0] {
        cluster.stop(index).await.unwrap();
        cluster.relocate(index).unwrap();
        cluster.broker_mut(index).configure(follow_switch);
        cluster.restart(index).await.unwrap();
        health.whole("t").await;
    }
    cluster.shutdown().await.unwrap();
}
