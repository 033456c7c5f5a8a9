//! Upgrades: first the brokers, one after the other, then the formats of the cluster. "The new build" is the current
//! build, configured to support one more metadata version.

use highwater_broker::{EmbeddedBroker, EmbeddedCluster};
use highwater_client::{AdminError, Client};
use highwater_protocol::ids::MetadataVersion;
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_tests::embedded::assert_fails;
use highwater_tests::health::Health;
use highwater_tests::raw::RawClient;
use highwater_tests::waiting::DEADLINE;

const OLD: MetadataVersion = MetadataVersions::KNOWN.highest;
const NEW: MetadataVersion = MetadataVersion::new(OLD.get() + 1);

fn needed_build() -> String {
    format!("a build that knows {NEW}")
}

async fn raise(
    client: &Client,
    to: Option<MetadataVersion>,
) -> Result<MetadataVersion, AdminError> {
    let raised = client.admin().raise_metadata_version(to).await?;
    Ok(raised.now)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raising_the_metadata_version_needs_all_brokers_upgraded_and_bars_old_builds() {
    let mut cluster = EmbeddedCluster::start(3).await.unwrap();
    let health = Health::of(cluster.addresses(), DEADLINE).await;
    let client = health.client();
    health.create("t", 1, &[]).await;
    for index in 0..2 {
        cluster.broker_mut(index).install_build(NEW);
        cluster.restart(index).await.unwrap();
        health.whole("t").await;
    }
    // One member still has the old build, whether it is running or not.
    assert_eq!(raise(client, None).await.unwrap(), OLD);
    assert_fails(raise(client, Some(NEW)).await, &["node 3"]);
    cluster.stop(2).await.unwrap();
    assert!(raise(client, Some(NEW)).await.is_err());
    // A downgrade is possible until the command is run.
    cluster.broker_mut(1).install_build(OLD);
    cluster.restart(1).await.unwrap();
    for index in 1..3 {
        cluster.broker_mut(index).install_build(NEW);
        cluster.restart(index).await.unwrap();
    }
    health.whole("t").await;
    assert_eq!(raise(client, None).await.unwrap(), NEW);
    assert_eq!(raise(client, Some(NEW)).await.unwrap(), NEW, "a retry");
    let lowered = raise(client, Some(OLD)).await;
    assert!(lowered.is_err(), "it never goes back");
    let described = client.admin().describe_cluster().await.unwrap();
    assert_eq!(described.metadata_version, NEW);

    cluster.broker_mut(2).install_build(OLD);
    let remedy = format!("start the broker with {}", needed_build());
    assert_fails(cluster.restart(2).await, &[&remedy]);
    assert_fails(cluster.add(|_| {}).await, &[&needed_build()]);
    // The other brokers continue, and the broker comes back with its data.
    cluster.broker_mut(2).install_build(NEW);
    cluster.restart(2).await.unwrap();
    health.whole("t").await;
    cluster.shutdown().await.unwrap();
}

/// A single broker has no other broker to learn the version from. It finds the version in its own metadata log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_broker_refuses_to_start_with_a_build_too_old_for_its_metadata_version() {
    let mut broker = EmbeddedBroker::start().await.unwrap();
    broker.install_build(NEW);
    broker.restart().await.unwrap();
    let seeds = [broker.address().to_string()];
    let health = Health::of(&seeds, DEADLINE).await;
    assert_eq!(raise(health.client(), None).await.unwrap(), NEW);
    RawClient::hello(broker.address()).create_topic("t", 1);
    broker.install_build(OLD);
    for _ in 0..2 {
        assert_fails(broker.restart().await, &[&needed_build()]);
    }
    broker.install_build(NEW);
    broker.restart().await.unwrap();
    let described = health.client().admin().describe_topic("t").await;
    assert!(described.is_ok(), "{described:?}");
}
