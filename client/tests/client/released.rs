//! The examples of the last release compile.
//!
//! The folder has them as they were published. Adapt one only for a break that the changelog explains.
#![allow(dead_code, clippy::all)]

mod consume_group;
mod dead_letters;
mod embedded_broker;
mod exactly_once;
mod first_steps;
mod graceful_stop;
mod json_values;
mod rebuild_table;
mod service;
mod work_queue;

/// The calls of the embedded broker that the guide shows. `.ci/semver-checks` does not compare the types of arguments and results.
async fn embedded_brokers_as_in_the_guide() -> Result<(), Box<dyn std::error::Error>> {
    use highwater_broker::{EmbeddedBroker, EmbeddedCluster};
    use highwater_client::Client;

    let builder = || EmbeddedBroker::builder().set("retention.ms", "9d");
    let mut broker: EmbeddedBroker = builder().start().await?;
    Client::connect(broker.address().to_string()).await?;
    broker.stop().await?;
    broker.restart().await?;

    let clusters = [
        EmbeddedCluster::start(3).await?,
        builder().start_cluster(3).await?,
    ];
    for mut cluster in clusters {
        Client::builder()
            .seeds(cluster.addresses())
            .connect()
            .await?;
        cluster.kill(0).await?;
        cluster.restart(0).await?;
        cluster.shutdown().await?;
    }
    Ok(())
}
