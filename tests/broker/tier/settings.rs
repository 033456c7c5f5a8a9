//! What turns tiered storage on and off, and what is refused.

use highwater_broker::EmbeddedBroker;
use highwater_kafka::error::codes::{INVALID_CONFIG, NONE};
use highwater_kafka::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterableConfig,
};
use highwater_tests::embedded::{
    assert_fails, client, client_of, new_topic, quick, start_broker, start_cluster,
};
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::tier::until_evicted;

use super::{TOPIC, assert_reads, start, tiered, use_store, write};

/// Replaces the settings of the topic, as a Kafka client.
fn replace(broker: &EmbeddedBroker, configs: &[(&str, &str)]) -> i16 {
    let configs = configs.iter().map(|(name, value)| AlterableConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    });
    let request = AlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 2,
            resource_name: TOPIC.to_owned(),
            configs: configs.collect(),
        }],
        validate_only: false,
    };
    KafkaConnection::open(broker.kafka_address())
        .ask(&request, 2)
        .responses[0]
        .error_code
}

async fn state(broker: &EmbeddedBroker, topic: &str) -> String {
    let admin = client_of(broker).await.admin();
    admin
        .describe_configs(topic, Some(&["tiered"]))
        .await
        .unwrap()
        .remove(0)
        .value
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_storage_enable_is_refused_until_a_store_is_configured() {
    let remote = [
        ("remote.storage.enable", "true"),
        ("local.retention.ms", "0"),
    ];
    let dir = tempfile::tempdir().unwrap();
    let mut broker = EmbeddedBroker::start().await.unwrap();
    let client = client_of(&broker).await;
    let admin = client.admin();
    admin
        .create_topic(new_topic(TOPIC, 1, 1, &[]))
        .await
        .unwrap();
    assert_eq!(replace(&broker, &remote), INVALID_CONFIG);

    broker.configure(|config| use_store(config, dir.path()));
    broker.restart().await.unwrap();
    let client = client_of(&broker).await;
    let admin = client.admin();
    for (configs, expected) in [(&[][..], "off"), (&remote[..], "on")] {
        assert_eq!(replace(&broker, configs), NONE);
        assert_eq!(state(&broker, TOPIC).await, expected);
    }
    assert_ne!(replace(&broker, &[("remote.storage.enable", "1")]), NONE);
    admin
        .alter_configs(TOPIC, [("tier.upload.interval", Some("10ms"))])
        .await
        .unwrap();
    write(&client, 0..10).await;
    until_evicted(&admin, TOPIC, 10).await;
    assert_ne!(replace(&broker, &[]), NONE);
    assert_reads(&client, 0..10).await;
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_tiering_by_default_affects_only_new_topics() {
    let mut broker = start_broker(|_| {}).await.unwrap();
    for name in ["old", "new"] {
        let admin = client_of(&broker).await.admin();
        admin
            .create_topic(new_topic(name, 1, 1, &[]))
            .await
            .unwrap();
        broker.configure(|config| config.topic_defaults.tiered = highwater_config::Tiered::On);
        broker.restart().await.unwrap();
    }
    assert_eq!(
        [state(&broker, "old").await, state(&broker, "new").await],
        ["off", "on"]
    );
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_setting_change_that_would_drop_tiered_records_is_refused() {
    let (_dir, broker, client) = start(&[]).await;
    let admin = client.admin();
    write(&client, 0..10).await;
    until_evicted(&admin, TOPIC, 10).await;
    for change in [
        ("tiered", Some("false")),
        ("tiered", None),
        ("cleanup.policy", Some("[compact]")),
    ] {
        assert_fails(
            admin.alter_configs(TOPIC, [change]).await,
            &["highwater tier drop"],
        );
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiering_with_several_brokers_requires_a_configured_remote_store() {
    let cluster = start_cluster(2, quick).await.unwrap();
    assert_fails(
        client(&cluster)
            .await
            .admin()
            .create_topic(tiered(1, &[]))
            .await,
        &["tier.store"],
    );
    cluster.shutdown().await.unwrap();

    let first = start_broker(|_| {}).await.unwrap();
    client_of(&first)
        .await
        .admin()
        .create_topic(tiered(1, &[]))
        .await
        .unwrap();
    assert_ne!(replace(&first, &[("remote.storage.enable", "1")]), NONE);
    let second = start_broker(|config| {
        config.node_id = Some(highwater_client::NodeId::new(2));
        config.seeds = vec![first.address().to_string()];
    });
    assert_fails(
        tokio::time::timeout(highwater_tests::waiting::DEADLINE, second)
            .await
            .unwrap(),
        &["tier.store"],
    );
    first.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_broker_refuses_to_start_with_a_non_loopback_plain_http_store_endpoint() {
    // A broker without tiered topics sends nothing to its store.
    let started = start_broker(|config| {
        config.tier.store = Some("s3://bucket".to_owned());
        config.tier.endpoint = Some("http://store.invalid".to_owned());
    });
    assert_fails(started.await, &["tier.allow.http", "not encrypted"]);
}
