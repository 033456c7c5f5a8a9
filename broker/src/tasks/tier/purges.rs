//! The controller's broker deletes the objects of deleted topics.
//!
//! An upload of a former leader may land after the deletion. So a topic is forgotten only when a listing finds nothing,
//! `tier.sweep.delay` after this broker learned of the deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::ids::TopicId;
use highwater_tier::copy_lock::is_being_copied;
use highwater_tier::{Host as _, purge};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::tell_controller;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;

const INTERVAL: Duration = Duration::from_millis(200);

/// Those in the metadata, and those that a lost cluster or lost metadata has left in the catalog.
fn deleted_topics(cluster: &Cluster, replicas: &Replicas) -> BTreeSet<TopicId> {
    let image = cluster.metadata.image();
    let mut deleted = replicas.tier.owner.inherited_purges.lock().clone();
    deleted.retain(|topic| image.topic_by_id(*topic).is_none());
    deleted.extend(image.tier_purges());
    deleted
}

/// Never returns.
pub(super) async fn run(shared: Arc<Shared>) {
    let (host, config) = (&*shared.replicas.tier.any_host, &shared.config.tier);
    // When the next purge is due, and from when on it can be the last.
    let mut times = BTreeMap::<TopicId, (Instant, Instant)>::new();
    loop {
        sleep(INTERVAL).await;
        let delay = shared.replicas.agreed().config.tier.sweep_delay;
        // A copy of the cluster is noticed before it deletes anything. A private store has no such risk, and its disk may be full.
        let first = if shared.config.has_private_store() {
            Duration::ZERO
        } else {
            delay
        };
        let deleted = deleted_topics(&shared.cluster, &shared.replicas);
        times.retain(|topic, _| deleted.contains(topic));
        for topic in deleted {
            if shared.cluster.controller.term().is_err() || !host.is_owner() {
                // Otherwise a suspended copy would purge as soon as the original takes the store back.
                times.clear();
                break;
            }
            let now = Instant::now();
            let (due, settled) = times.entry(topic).or_insert((now + first, now + delay));
            if now < *due {
                continue;
            }
            if is_being_copied(&shared.cluster.metadata.image(), topic) {
                // Leaves time to begin again if that recovery is given up.
                *due = now + delay;
                continue;
            }
            *due = now + config.timeout;
            match purge(host, topic).await {
                Ok(0) if now >= *settled => {
                    shared
                        .replicas
                        .tier
                        .owner
                        .inherited_purges
                        .lock()
                        .remove(&topic);
                    match tell_controller(
                        &shared.cluster,
                        &shared.membership,
                        Vec::new(),
                        vec![topic],
                    )
                    .await
                    {
                        Ok(_) => info!(%topic, "a deleted topic is gone from the store"),
                        Err(rejection) => {
                            warn!(%topic, reason = rejection.message, "cannot report a purge; trying again later");
                        }
                    }
                }
                Ok(_) => *due = *settled,
                Err(error) => {
                    warn!(%topic, %error, "cannot remove a deleted topic from the store; trying again later");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{ClusterId, PartitionId, QuorumGeneration};
    use highwater_protocol::messages::{DeleteTopicsRequest, TierObject};
    use highwater_tier::{names, owner};

    use super::*;
    use crate::EmbeddedBroker;
    use crate::api::test_requests::create_topic;

    #[tokio::test]
    async fn an_object_uploaded_after_its_topic_was_deleted_is_also_purged() {
        const DEADLINE: Duration = Duration::from_secs(60);
        let mut broker = EmbeddedBroker::start().await.unwrap();
        let shared = Arc::clone(broker.running().shared());
        let created = shared
            .cluster
            .controller_client
            .call(create_topic("t", 1, &[("tiered", "on")]), DEADLINE);
        let key = (
            created.await.unwrap().topics[0].topic_id.unwrap(),
            PartitionId::ZERO,
        );
        let name = names::name(
            key,
            TierObject {
                round: 1,
                index: 1,
                nonce: 1,
            },
        );
        let (host, path) = (
            Arc::clone(&shared.replicas.tier.any_host),
            broker.data_dir().join("tier").join(&name),
        );
        let until = async |is_so: &dyn Fn() -> bool| {
            let began = Instant::now();
            while !is_so() {
                assert!(began.elapsed() < DEADLINE);
                sleep(INTERVAL / 10).await;
            }
        };
        until(&|| host.is_owner()).await;
        host.put(&name, Vec::new()).await.unwrap();
        let deletion = DeleteTopicsRequest {
            topics: vec!["t".to_owned()],
            ids: Vec::new(),
        };
        shared
            .cluster
            .controller_client
            .call(deletion, DEADLINE)
            .await
            .unwrap();
        until(&|| !path.exists()).await;
        let is_forgotten = shared
            .cluster
            .metadata
            .wait_for(|image| image.tier_purges().next().is_none(), 3 * INTERVAL);
        assert!(!is_forgotten.await);

        // The next purge is an hour away. A suspension resets the times, and in a private store the first one is due at once.
        host.put(&name, Vec::new()).await.unwrap();
        let (nobody, began) = (ClusterId::from_bytes([0; 16]), Instant::now());
        while path.exists() {
            assert!(began.elapsed() < DEADLINE);
            owner::take_over(&*host, nobody, QuorumGeneration::ZERO)
                .await
                .unwrap();
            let error = host.confirm_owner().await.unwrap_err().to_string();
            assert!(error.contains("stop the copy"), "{error}");
            sleep(2 * INTERVAL).await;
            shared.replicas.tier.owner.take_over(&host).await.unwrap();
            sleep(2 * INTERVAL).await;
        }

        host.put(&name, Vec::new()).await.unwrap();
        drop((shared, host));
        broker.configure(|config| config.tier.sweep_delay = INTERVAL);
        broker.restart().await.unwrap();
        until(&|| {
            broker
                .running()
                .shared()
                .cluster
                .metadata
                .image()
                .tier_purges()
                .next()
                .is_none()
        })
        .await;
        assert!(!path.exists());
        broker.shutdown().await.unwrap();
    }
}
