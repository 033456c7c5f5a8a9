//! Tiered storage on embedded brokers, with a directory as the store.

mod life;
mod owners;
mod racks;
mod reads;
mod settings;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, NewTopic, ProducerRecord};
use highwater_config::BrokerConfig;
use highwater_tests::embedded::{client_of, new_topic, read_texts, start_broker};
use tempfile::TempDir;

const TOPIC: &str = "orders";

/// The store is the folder `store` of `dir`, and its times are short.
fn use_store(config: &mut BrokerConfig, dir: &Path) {
    config.tier.store = Some(format!("file://{}/store", dir.display()));
    config.tier.timeout = Duration::from_millis(500);
    config.tier.catalog_interval = Duration::from_secs(1);
    config.tier.sweep_delay = Duration::from_millis(300);
}

/// One partition that is uploaded and evicted at once, unless `configs` say otherwise.
fn tiered(replicas: u16, configs: &[(&str, &str)]) -> NewTopic {
    let mut all = vec![
        ("tiered", "on"),
        ("tier.upload.interval", "10ms"),
        ("local.retention.ms", "1ms"),
        ("segment.bytes", "64KiB"),
        ("max.message.bytes", "32KiB"),
    ];
    all.retain(|(key, _)| configs.iter().all(|(other, _)| other != key));
    all.extend(configs);
    new_topic(TOPIC, 1, replicas, &all)
}

/// A broker with a store and the topic.
async fn start(configs: &[(&str, &str)]) -> (TempDir, EmbeddedBroker, Client) {
    let dir = tempfile::tempdir().unwrap();
    let broker = start_broker(|config| use_store(config, dir.path()))
        .await
        .unwrap();
    let client = client_of(&broker).await;
    client
        .admin()
        .create_topic(tiered(1, configs))
        .await
        .unwrap();
    (dir, broker, client)
}

fn value(number: u64) -> String {
    format!("{number:.<1000}")
}

async fn write(client: &Client, numbers: Range<u64>) {
    let producer = client.producer().batch_bytes(16 << 10).build();
    let records = numbers.map(|number| ProducerRecord::new(TOPIC, value(number)));
    for acknowledged in producer.send_all(Vec::from_iter(records)).await {
        acknowledged.unwrap();
    }
}

async fn assert_reads(client: &Client, numbers: Range<u64>) {
    let read = read_texts(client, TOPIC).await;
    let count = read.len();
    assert!(
        read.into_iter().eq(numbers.clone().map(value)),
        "{count} records instead of {numbers:?}"
    );
}

/// The folder with the objects of the partition.
async fn folder(client: &Client, dir: &Path) -> PathBuf {
    let topic = client.admin().describe_topic(TOPIC).await.unwrap();
    dir.join(format!("store/{}/0", topic.topic_id))
}
