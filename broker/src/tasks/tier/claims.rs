//! Every broker watches the claims to the store, and only the controller's broker makes one. So a broker whose store is not the
//! controller's finds none, and uploads nothing.

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::BrokerConfig;
use highwater_protocol::ids::PartitionId;
use highwater_tier::catalog::Succession;
use highwater_tier::owner::Standing;
use highwater_tier::{Host as _, StoreError, names};
use tokio::time::{Instant, sleep_until};
use tracing::{error, warn};

use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;

/// Bounds of the pause while the store fails or has no owner.
const RETRY_MIN: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_secs(5);

const SAMPLES_MAX: usize = 8;

/// Never returns.
pub(super) async fn run(shared: Arc<Shared>) {
    let interval = shared.replicas.tier.owner.interval;
    let (mut retry, mut last, mut own) = (RETRY_MIN, None, None);
    let mut succession = Succession::default();
    loop {
        let seen = look(
            &shared.config,
            &shared.cluster,
            &shared.replicas,
            &mut succession,
            own.is_some(),
        )
        .await;
        if seen != Ok(Standing::Inherited) {
            succession.interrupt();
        }
        let is_news = last.as_ref() != Some(&seen);
        match &seen {
            // Another owner may have changed the store in between, so every leader must audit it again.
            Ok(Standing::Ours(claim))
                if own.replace(*claim).is_some_and(|before| before != *claim) =>
            {
                shared.replicas.tier.reset_tier_tasks();
            }
            Ok(Standing::Foreign(claim)) if is_news => error!(
                "this broker uploads, evicts and sweeps nothing, because {}",
                claim.exclusion()
            ),
            Err(error) if is_news => warn!(%error, "cannot use the store; trying again"),
            _ => {}
        }
        let is_settled = matches!(seen, Ok(Standing::Ours(_) | Standing::Foreign(_)));
        retry = if is_settled {
            RETRY_MIN
        } else {
            RETRY_MAX.min(2 * retry)
        };
        last = Some(seen);
        let due = Instant::now()
            + if is_settled {
                interval
            } else {
                retry.min(interval)
            };
        // An upload may find the claims gone in the meantime.
        let standing = shared.replicas.tier.owner.standing();
        while Instant::now() < due && shared.replicas.tier.owner.standing() == standing {
            sleep_until(due.min(Instant::now() + RETRY_MAX)).await;
        }
    }
}

async fn look(
    config: &BrokerConfig,
    cluster: &Cluster,
    replicas: &Replicas,
    succession: &mut Succession,
    was_owner: bool,
) -> Result<Standing, StoreError> {
    let (owner, host) = (&replicas.tier.owner, &*replicas.tier.any_host);
    match owner.look(host).await? {
        standing if cluster.controller.term().is_err() => Ok(standing),
        Standing::Inherited if may_inherit(config, replicas, succession).await? => {
            owner.claim(host).await
        }
        Standing::Unclaimed if !is_other_store(cluster, replicas, was_owner).await? => {
            owner.claim(host).await
        }
        standing => Ok(standing),
    }
}

async fn may_inherit(
    config: &BrokerConfig,
    replicas: &Replicas,
    succession: &mut Succession,
) -> Result<bool, StoreError> {
    if config.has_private_store() {
        return Ok(true);
    }
    let interval_ms = config.tier.catalog_interval.as_millis() as u64;
    let is_due = succession
        .is_due(&*replicas.tier.any_host, interval_ms)
        .await;
    is_due.map_err(|error| StoreError::Failed(error.to_string()))
}

/// Whether the cluster has used a store, and this one has none of its manifests. A second store would split the records.
async fn is_other_store(
    cluster: &Cluster,
    replicas: &Replicas,
    was_owner: bool,
) -> Result<bool, StoreError> {
    let names = some_manifests(&cluster.controller.image());
    for name in &names {
        match replicas.tier.any_host.get(name, 0..1).await {
            Err(StoreError::NotFound) => {}
            read => return read.map(|_| false),
        }
    }
    Ok(!names.is_empty() || was_owner)
}

fn some_manifests(image: &ClusterImage) -> Vec<String> {
    let names = image.topics().flat_map(|topic| {
        (0..)
            .zip(topic.partitions.iter())
            .filter_map(|(index, partition)| {
                let place = partition.tier.as_ref()?.manifest.as_ref()?;
                Some(names::name(
                    (topic.id, PartitionId::new(index)),
                    place.object,
                ))
            })
    });
    names.take(SAMPLES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EmbeddedBroker;

    #[tokio::test]
    async fn uploads_fail_instead_of_recreating_a_missing_tiered_storage_directory() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let (shared, store) = (broker.running().shared(), broker.data_dir().join("tier"));
        let host = &*shared.replicas.tier.any_host;
        shared.replicas.tier.owner.claim(host).await.unwrap();
        host.put("first", Vec::new()).await.unwrap();
        std::fs::rename(&store, store.with_extension("away")).unwrap();
        host.put("second", Vec::new()).await.unwrap_err();
        assert!(
            is_other_store(&shared.cluster, &shared.replicas, true)
                .await
                .unwrap()
        );
        assert!(!store.exists());
        broker.shutdown().await.unwrap();
    }
}
