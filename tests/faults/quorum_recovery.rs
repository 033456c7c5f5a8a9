//! A majority of the voters is lost permanently. A remaining node starts a new metadata quorum, and
//! old voters that come back join it without harm.

use std::path::Path;
use std::time::Duration;

use highwater_broker::{EmbeddedCluster, LostQuorum, QuorumRecoveryError};
use highwater_client::{
    Client, Election, ErrorCode, NodeId, PartitionDescription, PartitionId, PartitionName,
    ProducerRecord, TopicDescription,
};
use highwater_config::BrokerConfig;
use highwater_tests::embedded::{
    assert_fails, client_at, create_replicated, new_topic, quick, read_texts, start_cluster,
};
use highwater_tests::http::get;
use highwater_tests::secured::follow_switch;
use highwater_tests::waiting::{DEADLINE, retry_async, until_topic};

const TOPIC: &str = "t";
const PARTITIONS: u32 = 4;
const RECORDS: usize = 200;

fn recover(data_dir: &Path) {
    let identity = || std::fs::read_to_string(data_dir.join("identity")).unwrap();
    let before = identity();
    let lost = LostQuorum::read(data_dir).unwrap();
    assert_eq!(lost.voters().len(), 3);
    assert_eq!(identity(), before, "a report changes nothing");
    lost.recover().unwrap();
    assert_ne!(identity(), before);
}

/// The settings with which `highwater quorum recover` asks the other nodes.
fn config_of_tool(node: u32) -> BrokerConfig {
    let mut config = BrokerConfig {
        node_id: Some(NodeId::new(node)),
        ..BrokerConfig::default()
    };
    follow_switch(&mut config);
    config
}

/// Produces records that all in-sync replicas acknowledge.
async fn produce(seeds: &[String], prefix: &str) {
    let client = client_at(seeds).await;
    let producer = client.producer().build();
    for number in 0..RECORDS {
        let record = ProducerRecord::new(TOPIC, format!("{prefix}{number}"));
        producer.send(record.key(number.to_string())).await.unwrap();
    }
    producer.close(DEADLINE).await.unwrap();
}

/// The number of records with each prefix.
async fn count(seeds: &[String], prefixes: &[&str]) -> Vec<usize> {
    let values = read_texts(&client_at(seeds).await, TOPIC).await;
    let count = |prefix: &str| values.iter().filter(|one| one.starts_with(prefix)).count();
    prefixes.iter().copied().map(count).collect()
}

/// Sets the seeds of a broker for its next starts.
fn seeds_of(cluster: &mut EmbeddedCluster, broker: usize, seeds: &[usize]) {
    let seeds = seeds.iter().map(|seed| cluster.addresses()[*seed].clone());
    let seeds: Vec<_> = seeds.collect();
    cluster.broker_mut(broker).configure(|config| {
        config.seeds = seeds;
        follow_switch(config);
    });
}

/// Waits until a broker has stopped serving for this reason.
async fn until_ended(cluster: &EmbeddedCluster, broker: usize, reason: &str) {
    retry_async(reason, || async {
        match get(cluster.broker(broker).admin_address(), "/readyz").await {
            (503, text) if text.contains(reason) => Ok(()),
            other => Err(other),
        }
    })
    .await;
}

/// Waits until every partition is in the expected state.
async fn until_all(client: &Client, what: &str, is_so: impl Fn(&PartitionDescription) -> bool) {
    let are_so = |topic: &TopicDescription| topic.partitions.iter().all(&is_so);
    until_topic(&client.admin(), TOPIC, what, are_so).await;
}

async fn until_in_sync(client: &Client, replicas: usize) {
    let what = format!("{replicas} replicas are in sync");
    until_all(client, &what, |one| one.isr.len() == replicas).await;
}

fn partitions() -> impl Iterator<Item = PartitionName> {
    (0..PARTITIONS).map(|number| PartitionName::new(TOPIC, PartitionId::new(number)))
}

async fn elect_longest_logs(seeds: &[String]) {
    let client = client_at(seeds).await;
    let partitions: Vec<_> = partitions().collect();
    let admin = client.admin();
    let elected = admin.elect_leaders(Election::Unclean, Some(&partitions));
    let elected = elected.await.unwrap();
    let are_elected = elected.iter().all(|one| one.error == ErrorCode::None);
    assert!(are_elected, "{elected:?}");
    until_all(&client, "all have a leader", |one| one.leader.is_some()).await;
}

async fn assert_two_nodes_have_everything(cluster: &EmbeddedCluster) {
    let left = &cluster.addresses()[..2];
    elect_longest_logs(left).await;
    assert_eq!(count(left, &["early-", "late-"]).await, [RECORDS, RECORDS]);
}

/// Three brokers with records. The first one stops, and misses further records and a whole topic.
/// Then the other two stop as well, and the quorum is recovered on each of the nodes `recovered`.
async fn disaster(recovered: &[usize]) -> EmbeddedCluster {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    let client = client_at(cluster.addresses()).await;
    let configs = [("min.insync.replicas", "1")];
    let admin = client.admin();
    let known = new_topic(TOPIC, PARTITIONS, 3, &configs);
    admin.create_topic(known).await.unwrap();
    produce(cluster.addresses(), "early-").await;
    until_in_sync(&client, 3).await;
    cluster.kill(0).await.unwrap();
    produce(&cluster.addresses()[1..], "late-").await;
    let others = client_at(&cluster.addresses()[1..]).await;
    let unknown = new_topic("unknown-to-the-first", 1, 2, &configs);
    others.admin().create_topic(unknown).await.unwrap();
    cluster.kill(1).await.unwrap();
    cluster.kill(2).await.unwrap();
    for broker in recovered {
        recover(cluster.broker(*broker).data_dir());
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_quorum_recovery_a_former_voter_rejoins_without_bringing_back_discarded_records() {
    let mut cluster = disaster(&[0]).await;
    cluster.restart(0).await.unwrap();
    let first = [cluster.addresses()[0].clone()];
    elect_longest_logs(&first).await;
    assert_eq!(count(&first, &["early-", "late-"]).await, [RECORDS, 0]);
    produce(&first, "new-").await;

    // It belonged to the lost majority, and has records that are no longer valid.
    cluster.restart(1).await.unwrap();
    let client = client_at(&first).await;
    until_in_sync(&client, 2).await;
    produce(&first, "newer-").await;
    cluster.stop(0).await.unwrap();
    cluster.restart(0).await.unwrap();
    let all = ["early-", "late-", "new-", "newer-"];
    let found = count(&first, &all).await;
    assert_eq!(found, [RECORDS, 0, RECORDS, RECORDS]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovering_a_lost_quorum_keeps_records_that_only_another_surviving_broker_has() {
    let mut cluster = disaster(&[0]).await;
    cluster.restart(0).await.unwrap();
    cluster.restart(1).await.unwrap();
    assert_two_nodes_have_everything(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_refuses_to_start_if_the_lost_quorum_was_recovered_separately_on_two_nodes() {
    let mut cluster = disaster(&[0, 1]).await;
    cluster.restart(1).await.unwrap();
    assert_fails(cluster.restart(0).await, &["recovered on two nodes"]);
    cluster.stop(1).await.unwrap();
    let lost = LostQuorum::read(cluster.broker(1).data_dir()).unwrap();
    lost.recover().unwrap();
    cluster.restart(1).await.unwrap();
    cluster.restart(0).await.unwrap();
    assert_two_nodes_have_everything(&cluster).await;
}

/// The recovery of the first node was interrupted before its last step, or undone. What it left must not make the
/// node a second quorum when it joins that of another node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_abandoned_its_own_quorum_recovery_joins_the_quorum_recovered_by_another_node()
{
    let mut cluster = disaster(&[]).await;
    let identity = cluster.broker(0).data_dir().join("identity");
    let before = std::fs::read(&identity).unwrap();
    recover(cluster.broker(0).data_dir());
    std::fs::write(&identity, before).unwrap();
    recover(cluster.broker(1).data_dir());
    cluster.restart(1).await.unwrap();
    cluster.restart(0).await.unwrap();
    for address in &cluster.addresses()[..2] {
        let client = client_at(std::slice::from_ref(address)).await;
        let described = client.admin().describe_cluster().await.unwrap();
        let controller = described.controller_id.map(NodeId::get);
        assert_eq!(controller, Some(2), "{address}: {described:?}");
    }
    assert_two_nodes_have_everything(&cluster).await;
}

/// Two nodes were recovered and wrote at the same offsets. When they see each other they stop, and when one has
/// joined the other, all replicas have the same records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_converge_after_a_split_brain_caused_by_recovering_the_quorum_on_two_nodes() {
    let mut cluster = disaster(&[0, 1]).await;
    seeds_of(&mut cluster, 1, &[1]);
    cluster.restart(0).await.unwrap();
    let each = [0, 1].map(|broker| [cluster.addresses()[broker].clone()]);
    elect_longest_logs(&each[0]).await;
    produce(&each[0], "zero-").await;
    cluster.restart(1).await.unwrap();
    elect_longest_logs(&each[1]).await;
    produce(&each[1], "one-").await;
    until_ended(&cluster, 0, "recovered on two nodes").await;

    cluster.stop(1).await.unwrap();
    let lost = LostQuorum::read(cluster.broker(1).data_dir()).unwrap();
    lost.recover().unwrap();
    cluster.restart(1).await.unwrap();
    cluster.restart(0).await.unwrap();
    let left = &cluster.addresses()[..2];
    elect_longest_logs(left).await;
    let client = client_at(left).await;
    until_in_sync(&client, 2).await;
    let mut seen = Vec::new();
    for node in [1, 2].map(NodeId::new) {
        let partitions: Vec<_> = partitions().collect();
        let elect = Election::Node(node);
        let elected = client.admin().elect_leaders(elect, Some(&partitions)).await;
        elected.unwrap();
        until_all(&client, "the node leads", |one| one.leader == Some(node)).await;
        seen.push(count(left, &["early-", "zero-", "one-"]).await);
    }
    assert_eq!(seen[0], seen[1], "the replicas differ");
    assert_eq!(seen[0][0], RECORDS);
}

/// An operator recovers a node of a healthy cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forcing_quorum_recovery_on_a_healthy_cluster_permanently_stops_the_old_quorum() {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    let client = client_at(cluster.addresses()).await;
    create_replicated(&client, TOPIC, PARTITIONS).await;
    produce(cluster.addresses(), "early-").await;
    cluster.stop(0).await.unwrap();
    let lost = LostQuorum::read(cluster.broker(0).data_dir()).unwrap();
    let refused = lost.check_lost(&config_of_tool(1)).await.unwrap_err();
    let QuorumRecoveryError::NotLost { responding, voters } = refused else {
        panic!("{refused}");
    };
    assert_eq!((responding, voters), (3, 3));

    lost.recover().unwrap();
    cluster.restart(0).await.unwrap();
    until_ended(&cluster, 1, "its quorum was replaced").await;
    until_ended(&cluster, 2, "its quorum was replaced").await;
    cluster.stop(1).await.unwrap();
    let lost = LostQuorum::read(cluster.broker(1).data_dir()).unwrap();
    let refused = lost.check_lost(&config_of_tool(2)).await.unwrap_err();
    assert!(
        matches!(refused, QuorumRecoveryError::RecoveredAlready { node, .. } if node.get() == 1),
        "{refused}"
    );
    drop(lost);

    // The old majority does not continue while the recovered node is down.
    cluster.stop(0).await.unwrap();
    let alone = tokio::time::timeout(Duration::from_secs(5), cluster.restart(1)).await;
    assert!(alone.is_err(), "{alone:?}");
    cluster.stop(2).await.unwrap();
    cluster.restart_all().await.unwrap();
    elect_longest_logs(cluster.addresses()).await;
    assert_eq!(count(cluster.addresses(), &["early-"]).await, [RECORDS]);
}
