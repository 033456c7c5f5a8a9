//! Reads the queues of a source that is a Highwater over its own protocol, which shows all of their state.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use highwater_client::address::parse_list;
use highwater_client::{Admin, AdminError, OffsetSpec};
use highwater_protocol::limits::PORT_DEFAULT;

use super::share_groups;
use crate::backup::queues::{Locked, Queue, existing};
use crate::connect::connect_with;
use crate::exit::Failure;
use crate::source::Cluster;

/// Connects with the credentials for `cluster`, and checks that the addresses lead to that same cluster.
pub(super) async fn connect(addresses: &[String], cluster: &Cluster) -> Result<Admin, Failure> {
    let mut config = cluster.security.client_config();
    config.bootstrap = parse_list(&addresses.join(","), PORT_DEFAULT, config.tls.is_some())
        .map_err(|error| Failure::usage(format!("--from-highwater: {error}")))?;
    let client = connect_with(&config, cluster.retry_timeout).await;
    let client = client.map_err(|failure| {
        failure.hint("--from-highwater takes the address that -b takes for the source")
    })?;
    let describe = async || cluster.describe(Some(&[])).await;
    let (_, source) = cluster
        .with_retries(cluster.retry_timeout, describe)
        .await?;
    let id = BASE64_URL_SAFE_NO_PAD.encode(client.cluster_id().into_bytes());
    if source.cluster_id != Some(id) {
        let message = format!("{} and --from name different clusters", addresses.join(","));
        return Err(Failure::usage(message));
    }
    Ok(client.admin())
}

/// Connects to the port that the source tells with the settings of a queue, or else to the default one.
pub(super) async fn find(cluster: &Cluster, queue: &str) -> Result<Admin, Failure> {
    let ask = async || share_groups::native_address(cluster, queue).await;
    let found = match cluster.with_retries(Duration::ZERO, ask).await {
        Ok(address) => Box::pin(connect(&[address], cluster)).await,
        Err(why) => Err(why),
    };
    found.map_err(|why| {
        Failure::error(format!(
            "its pause, attempts and redrives need Highwater's own protocol ({why}): name the source's address for that with --from-highwater"
        ))
    })
}

/// The part of a queue that is in the mirrors, or `None` if it has none.
pub(super) async fn read_queue(
    source: &Admin,
    name: &str,
    mirrors: &Locked<'_>,
) -> Result<Option<Queue>, Failure> {
    let Some(found) = existing(source, name).await? else {
        return Ok(None);
    };
    let dead_letters = found.definition.parse().ok().and_then(|it| it.dead_letters);
    let mut names = BTreeMap::new();
    for topic in found.topics.iter().chain(&dead_letters) {
        let topic = topic.as_str();
        if mirrors.contains_key(topic) {
            names.insert(source.describe_topic(topic).await?.topic_id, topic);
        }
    }
    // There is no manifest to fit into, and the coordinator's memory limits the pages of one queue.
    let mut bytes_left = usize::MAX;
    let queue = Queue::read(source, name, &names, &mut bytes_left).await?;
    Ok(queue.filter(|queue| names.values().any(|topic| queue.uses(topic))))
}

/// Whether the dead-letter topic has records from the queue's redrive position on. Reading them would delay the promotion.
pub(super) async fn may_have_letters(
    source: &Admin,
    name: &str,
    topic: &str,
) -> Result<bool, AdminError> {
    let topic_id = source.describe_topic(topic).await?.topic_id;
    let queue = existing(source, name).await?;
    let redriven = queue.iter().flat_map(|queue| &queue.redriven);
    let redriven = redriven.filter(|one| one.at.topic_id == topic_id);
    let redriven = BTreeMap::from_iter(redriven.map(|one| (one.at.partition, one.next)));
    let starts = source.list_offsets(topic, OffsetSpec::Earliest).await?;
    let ends = source.list_offsets(topic, OffsetSpec::Latest).await?;
    Ok(starts
        .iter()
        .zip(&ends)
        .any(|(start, end)| start.offset.max(redriven.get(&end.partition).copied()) < end.offset))
}
