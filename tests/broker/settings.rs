//! Brokers that start with different settings.

use std::time::Duration;

use highwater_broker::EmbeddedCluster;
use highwater_client::{
    Client, Election, ErrorCode, NewTopic, OffsetSpec, PartitionId, PartitionName, ProducerRecord,
};
use highwater_config::{BrokerConfig, CleanupPolicy, Durability};
use highwater_tests::embedded::{client, quick, read_texts, start_cluster};
use highwater_tests::health::{Health, node};
use highwater_tests::waiting::{DEADLINE, eventually, until_topic};

const BRIEF: Duration = Duration::from_millis(100);

/// The first broker forms the cluster, and so is its controller. It alone gets `slip`.
async fn start(slip: fn(&mut BrokerConfig)) -> EmbeddedCluster {
    let started = start_cluster(3, |index, config| {
        quick(index, config);
        config.storage.retention_check_interval = Duration::from_millis(100);
        config.healing.leader_balance_interval = None;
        config.topic_defaults.retention_ms = None;
        config.deletes_topics = false;
        if index == 0 {
            slip(config);
        }
    });
    started.await.unwrap()
}

async fn send_old(client: &Client, topic: &str) {
    let record = ProducerRecord::new(topic, "old");
    client.producer().build().send(record).await.unwrap();
}

async fn until_expired(client: &Client, topic: &str) {
    eventually("the old records are deleted", async || {
        let admin = client.admin();
        let start = admin.list_offsets(topic, OffsetSpec::Earliest).await;
        let end = admin.list_offsets(topic, OffsetSpec::Latest).await;
        matches!((start, end), (Ok(start), Ok(end)) if start[0].offset == end[0].offset)
    })
    .await;
}

async fn lead(health: &Health, topic: &str, broker: usize) {
    let admin = health.client().admin();
    let partition = [PartitionName::new(topic, PartitionId::ZERO)];
    eventually("the broker leads", async || {
        let election = admin.elect_leaders(Election::Node(node(broker)), Some(&partition));
        election.await.is_ok() && health.leader(topic, 0).await == broker
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shorter_default_retention_deletes_nothing_until_the_last_broker_has_it() {
    let shorten = |config: &mut BrokerConfig| config.topic_defaults.retention_ms = Some(BRIEF);
    let mut cluster = start(shorten).await;
    let client = client(&cluster).await;
    let health = Health::of(cluster.addresses(), DEADLINE).await;
    health.create("ledger", 1, &[]).await;
    health
        .create("canary", 1, &[("retention.ms", "100ms")])
        .await;
    send_old(&client, "ledger").await;

    cluster.broker_mut(1).configure(shorten);
    cluster.restart(1).await.unwrap();
    health.whole("ledger").await;
    health.whole("canary").await;
    // Only a broker that is away still wants the record.
    cluster.stop(2).await.unwrap();
    for broker in [0, 1] {
        lead(&health, "canary", broker).await;
        lead(&health, "ledger", broker).await;
        // The second expiry shows that a whole round of this broker's retention is over.
        for _ in 0..2 {
            send_old(&client, "canary").await;
            until_expired(&client, "canary").await;
        }
        assert_eq!(read_texts(&client, "ledger").await, ["old"]);
    }

    cluster.broker_mut(2).configure(shorten);
    cluster.restart(2).await.unwrap();
    until_expired(&client, "ledger").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_with_weaker_defaults_creates_whole_topics_while_a_broker_is_away() {
    let mut cluster = start(|config| {
        config.cluster.voters = 1;
        config.new_topics.replicas = Some(1);
        config.topic_defaults.min_insync_replicas = Some(1);
        config.topic_defaults.durability = Durability::Replicated;
        config.topic_defaults.cleanup_policy = CleanupPolicy::Compact;
        config.deletes_topics = true;
    })
    .await;
    let admin = client(&cluster).await.admin();
    eventually("all brokers vote", async || {
        let quorum = admin.describe_quorum().await;
        quorum.is_ok_and(|quorum| quorum.members.iter().all(|one| one.voter))
    })
    .await;
    cluster.stop(2).await.unwrap();
    admin.create_topic(NewTopic::new("ledger")).await.unwrap();

    let settings = admin.describe_configs("ledger", None).await.unwrap();
    for (key, value) in [
        ("min.insync.replicas", "auto"),
        ("durability", "synced"),
        ("cleanup.policy", "delete"),
    ] {
        let found = settings.iter().find(|one| one.key == key).unwrap();
        assert_eq!(found.value, value, "{key}");
    }
    let refused = admin.delete_topic("ledger").await.unwrap_err();
    assert_eq!(refused.broker_code(), Some(ErrorCode::TopicProtected));

    cluster.restart(2).await.unwrap();
    until_topic(&admin, "ledger", "three replicas are in sync", |topic| {
        topic.partitions[0].isr.len() == 3
    })
    .await;
}
