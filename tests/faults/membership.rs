//! Cluster membership: joining, rejection, growth, draining and removal.

use highwater_config::BrokerConfig;
use highwater_protocol::ids::NodeId;
use highwater_tests::embedded::{
    add_broker, assert_fails, client, create_replicated, quick, start_broker, start_cluster,
};
use highwater_tests::secured::follow_switch;
use highwater_tests::waiting::{DEADLINE, eventually};
use highwater_tests::workload::Workload;

/// A node with the id of another one, or of a node whose disk was lost, is rejected with the
/// reason.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_broker_with_an_already_registered_node_id_is_refused_with_a_hint() {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    cluster.kill(2).await.unwrap();
    let seeds = cluster.addresses().to_vec();
    let started = start_broker(|config| {
        quick(0, config);
        config.seeds = seeds;
        config.node_id = Some(NodeId::new(3));
    });
    let advice = ["node id 3", "node replace 3 --with", "does not free the id"];
    assert_fails(started.await, &advice);
    cluster.restart(2).await.unwrap();
    cluster.shutdown().await.unwrap();
}

/// A node with the data directory of one cluster cannot join another cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_refuses_to_start_if_its_seeds_belong_to_two_different_clusters() {
    let one = start_cluster(1, quick).await.unwrap();
    let other = start_cluster(1, quick).await.unwrap();
    let seeds = [one.addresses(), other.addresses()].concat();
    let started = start_broker(|config| {
        quick(0, config);
        config.seeds = seeds;
    });
    assert_fails(started.await, &["two clusters"]);
    one.shutdown().await.unwrap();
    other.shutdown().await.unwrap();
}

/// A broker with the data of one cluster does not start with the seeds of another cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_with_the_data_directory_of_another_cluster_is_refused() {
    let cluster = start_cluster(1, quick).await.unwrap();
    let seeds = cluster.addresses().to_vec();
    let other = start_broker(|config| quick(0, config)).await.unwrap();
    let own = other.running().cluster_id();
    let kept = other.shutdown_and_keep().await.unwrap();
    let mut config = BrokerConfig {
        data_dir: kept.clone(),
        listen: "127.0.0.1:0".to_owned(),
        seeds,
        ..BrokerConfig::default()
    };
    config.admin.listen = None;
    follow_switch(&mut config);
    let started = highwater_broker::Broker::start(config).await;
    assert_fails(started, &["belongs to cluster", &own.to_string()]);
    std::fs::remove_dir_all(kept).unwrap();
    cluster.shutdown().await.unwrap();
}

/// A fourth broker joins with nothing but its seeds, and gets an id and its share of the replicas. It can be drained
/// and removed again while producers are running.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_added_broker_receives_replicas_and_can_be_drained_and_removed() {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    create_replicated(&client(&cluster).await, "t", 8).await;
    let load = Workload::start(cluster.addresses(), "t", 8, 2).await;
    load.progress(200, DEADLINE).await;

    let added = add_broker(&mut cluster, |config| {
        quick(3, config);
        config.node_id = None;
    });
    let added = added.await.unwrap();
    let id = cluster.broker(added).running().node_id();
    assert_eq!(id, NodeId::new(4), "the cluster chose the next id");
    let admin = client(&cluster).await.admin();
    let holds = async |wanted: fn(usize) -> bool| {
        let Ok(topic) = admin.describe_topic("t").await else {
            return false;
        };
        let mut partitions = topic.partitions.iter();
        let held = partitions.clone();
        let held = held.filter(|one| one.replicas.contains(&id) && one.isr.contains(&id));
        partitions.all(|one| one.isr.len() == 3 && one.replicas.len() == 3) && wanted(held.count())
    };
    eventually("the new broker has its share", || holds(|held| held >= 5)).await;
    load.progress(200, DEADLINE).await;

    admin.drain_node(id, true).await.unwrap();
    let is_drained = || holds(|held| held == 0);
    eventually("the drained broker holds nothing", is_drained).await;
    load.progress(200, DEADLINE).await;
    cluster.stop(added).await.unwrap();
    let is_removed = || async { admin.remove_node(id, false).await.is_ok() };
    eventually("the stopped node can be removed", is_removed).await;
    let described = admin.describe_cluster().await.unwrap();
    assert!(described.brokers.iter().all(|broker| broker.node_id != id));

    load.stop().await.check(cluster.addresses()).await;
    cluster.shutdown().await.unwrap();
}

/// Three nodes become voters as soon as there are three. A fourth one becomes a learner.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admin_can_swap_a_raft_voter_for_a_learner_in_a_four_node_cluster() {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    let added = add_broker(&mut cluster, |config| quick(3, config));
    added.await.unwrap();
    let admin = client(&cluster).await.admin();
    let voters = || async {
        let members = admin.describe_quorum().await.ok()?.members;
        let voters = members.iter().filter(|member| member.voter);
        Some(voters.map(|one| one.node_id.get()).collect::<Vec<_>>())
    };
    eventually("three voters and a learner", || async {
        let has_voters = voters().await.is_some_and(|voters| voters.len() == 3);
        let quorum = admin.describe_quorum().await;
        has_voters && quorum.is_ok_and(|quorum| quorum.members.len() == 4)
    })
    .await;
    let now = voters().await.unwrap();
    let learner = (1..=4).find(|node| !now.contains(node)).unwrap();
    let leader = admin.describe_quorum().await.unwrap().leader_id.get();
    let leaves = *now.iter().find(|node| **node != leader).unwrap();
    let (added, removed) = ([NodeId::new(learner)], [NodeId::new(leaves)]);
    admin.alter_voters(&added, &removed).await.unwrap();
    let has_moved = |voters: Vec<u32>| voters.contains(&learner) && !voters.contains(&leaves);
    let is_so = || async { voters().await.is_some_and(has_moved) };
    eventually("the vote has moved", is_so).await;
    cluster.shutdown().await.unwrap();
}
