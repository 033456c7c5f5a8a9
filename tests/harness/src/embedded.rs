//! Embedded brokers that follow the [security switch](crate::secured), and timeouts that are short enough for a test.

use std::fmt::{Debug, Display};
use std::time::Duration;

use highwater_broker::{EmbeddedBroker, EmbeddedCluster, EmbeddedError};
use highwater_client::{Client, NewTopic, Until};
use highwater_config::BrokerConfig;

use crate::raw::RawClient;
use crate::secured::{follow_switch, switched_on};

/// Starts one broker with changed settings.
///
/// # Errors
/// Those of the start.
pub async fn start_broker(
    change: impl FnOnce(&mut BrokerConfig),
) -> Result<EmbeddedBroker, EmbeddedError> {
    EmbeddedBroker::start_with(|config| {
        on_any_disk(config);
        change(config);
        follow_switch(config);
    })
    .await
}

/// Starts one broker with the default settings, and connects to it.
pub async fn connected() -> (EmbeddedBroker, RawClient) {
    let broker = start_broker(|_| {}).await.expect("the broker starts");
    let client = RawClient::hello(broker.address());
    (broker, client)
}

/// Kills a broker, and starts it again.
pub async fn kill_and_restart(broker: &mut EmbeddedBroker) {
    broker.kill().await.expect("the broker is killed");
    broker.restart().await.expect("the broker starts");
}

/// Asserts that an operation failed with a message that has all of these parts.
#[track_caller]
pub fn assert_fails<T: Debug, E: Display>(result: Result<T, E>, parts: &[&str]) {
    let error = result.expect_err("it fails").to_string();
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
}

/// Starts a cluster; `change` receives the index of each broker.
///
/// # Errors
/// Those of the start.
pub async fn start_cluster(
    brokers: usize,
    change: impl Fn(usize, &mut BrokerConfig),
) -> Result<EmbeddedCluster, EmbeddedError> {
    EmbeddedCluster::start_with(brokers, |index, config| {
        on_any_disk(config);
        change(index, config);
        follow_switch(config);
    })
    .await
}

/// Starts a cluster with [`quick`] timeouts and further changes.
///
/// # Panics
/// When it does not start.
pub async fn start_quick_cluster(brokers: usize, change: fn(&mut BrokerConfig)) -> EmbeddedCluster {
    let started = start_cluster(brokers, |index, config| {
        quick(index, config);
        change(config);
    });
    started.await.expect("the cluster starts")
}

/// Adds a broker to a cluster, and returns its index.
///
/// # Errors
/// Those of the start.
pub async fn add_broker(
    cluster: &mut EmbeddedCluster,
    change: impl FnOnce(&mut BrokerConfig),
) -> Result<usize, EmbeddedError> {
    let added = cluster.add(|config| {
        let next_id = config.node_id;
        on_any_disk(config);
        change(config);
        // A certificate names the node, so a closed cluster does not choose the id.
        config.node_id = config.node_id.or(switched_on().and(next_id));
        follow_switch(config);
    });
    added.await
}

/// Timeouts like those of `cluster_process::QUICK`, for [`start_cluster`].
pub fn quick(_: usize, config: &mut BrokerConfig) {
    config.cluster.heartbeat_interval = Duration::from_millis(100);
    config.cluster.session_timeout = Duration::from_millis(1500);
    config.cluster.election_timeout = Duration::from_millis(500);
    config.replication.lag_time_max = Duration::from_secs(2);
    config.replication.fetch_wait_max = Duration::from_millis(200);
    on_any_disk(config);
}

/// No test may depend on how full the disk of its machine is. A small journal begins early and is reused often.
fn on_any_disk(config: &mut BrokerConfig) {
    config.healing.disk_percent_max = 100;
    config.storage.journal_bytes = Some(1 << 20);
}

/// A client with all brokers as seeds.
///
/// # Panics
/// When no broker answers.
pub async fn client(cluster: &EmbeddedCluster) -> Client {
    client_at(cluster.addresses()).await
}

/// A client with these seeds, one of which must answer.
pub async fn client_at(seeds: &[String]) -> Client {
    let connected = Client::builder().seeds(seeds.to_vec()).connect().await;
    connected.expect("a broker answers")
}

/// A client of one broker.
///
/// # Panics
/// When it does not answer.
pub async fn client_of(broker: &EmbeddedBroker) -> Client {
    let connected = Client::connect(broker.address().to_string()).await;
    connected.expect("the broker answers")
}

/// A new topic with these settings.
pub fn new_topic(name: &str, partitions: u32, replicas: u16, configs: &[(&str, &str)]) -> NewTopic {
    let new = NewTopic::new(name).partitions(partitions);
    let set = |new: NewTopic, (key, value): &(&str, &str)| new.config(*key, *value);
    configs.iter().fold(new.replicas(replicas), set)
}

/// Creates a topic with three replicas.
///
/// # Panics
/// When it is refused.
pub async fn create_replicated(client: &Client, name: &str, partitions: u32) {
    let topic = new_topic(name, partitions, 3, &[]);
    let created = client.admin().create_topic(topic).await;
    created.expect("a topic is created");
}

/// The values of all records of a topic.
///
/// # Panics
/// When they cannot be read, or are not text.
pub async fn read_texts(client: &Client, topic: &str) -> Vec<String> {
    let reader = client.reader(topic).until(Until::End).build();
    let mut reader = reader.await.expect("the topic exists");
    let mut values = Vec::new();
    while let Some(record) = reader.next().await.expect("it can be read") {
        let value = record.value.as_deref().unwrap_or_default();
        values.push(String::from_utf8(value.to_vec()).expect("text"));
    }
    values
}
