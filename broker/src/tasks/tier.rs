//! The tasks of tiered storage. They start when the cluster has a tiered topic or owns the store, and end with the tier's runtime.
//!
//! - `tier_tasks` uploads, retention and eviction; `loads` for readers; `purges` of deleted topics
//! - `claims` to the store; `catalog` and `schemas` for recovery
//! - `comparison` and `lost_schemas` find what the store has and a restored data directory lacks

mod catalog;
mod claims;
mod comparison;
mod loads;
mod lost_schemas;
mod purges;
mod schemas;
mod tier_tasks;

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::TopicId;
use highwater_protocol::messages::{CommitTierRequest, CommitTierResponse, TierCommit};
use highwater_replica::api_error::ApiError;
use tracing::{error, info, warn};

use crate::resources::spawn;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::membership::Membership;
use crate::shared::replicas::Replicas;
use crate::shared::tier::store::NO_STORE;

/// Time limit for the controller's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a slow store may delay an orderly stop.
const LAST_SAVE_MAX: Duration = Duration::from_secs(3);

/// Lets a controller that is about to stop store the last changes of topics and schemas. A broker that starts cannot tell a store
/// that lacks a deletion from a data directory that was restored.
pub(crate) async fn save_before_stop(shared: &Shared) {
    let (tier, config) = (&shared.replicas.tier, &shared.config);
    let has_started = tier.owner.suspect_marks.lock().is_some();
    let is_writer = shared.cluster.controller.term().is_ok() && tier.owner.is_owner();
    // A private store is never compared with the metadata.
    if !has_started || !is_writer || config.has_private_store() {
        return;
    }
    let both = async {
        let (topics, registry) = tokio::join!(
            catalog::save_changes(&shared.cluster, &shared.replicas),
            tier.schemas_demand.ask()
        );
        topics.and(registry)
    };
    let reason = match tokio::time::timeout(LAST_SAVE_MAX.min(config.shutdown_timeout), both).await
    {
        Ok(Ok(())) => return,
        Ok(Err(reason)) => reason,
        Err(_) => "the store or a coordinator has not answered in time".to_owned(),
    };
    warn!(%reason, "the store may lack the last changes of topics and schemas");
}

/// Runs until the broker stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    tokio::join!(
        start_when_needed(&shared),
        send_commits(&shared.cluster, &shared.membership, &shared.replicas)
    );
}

/// Visits only the topics that have changed since the last call. Otherwise creating topics would be quadratic.
fn is_needed(image: &ClusterImage, seen: &mut ClusterImage) -> bool {
    let before = std::mem::replace(seen, image.clone());
    image.tier_purges().next().is_some()
        || image.topics_changed_since(&before).any(|topic| {
            // Turning it off gives every partition a pointer.
            topic.is_tiered()
                || topic
                    .partitions
                    .iter()
                    .take(1)
                    .any(|first| first.tier.is_some())
        })
}

async fn start_when_needed(shared: &Arc<Shared>) {
    let mut seen = ClusterImage::default();
    tokio::select! {
        () = shared.cluster.metadata.until(move |image| is_needed(image, &mut seen)) => {}
        () = comparison::until_claimed(shared) => {}
    }
    let runtime = loop {
        match shared.replicas.tier.runtime() {
            Ok(runtime) => break runtime,
            Err(error) => error!(
                reason = error.message,
                "cannot start tiered storage; trying again"
            ),
        }
        tokio::time::sleep(RESPONSE_TIMEOUT).await;
    };
    spawn::on(&runtime, tier_tasks::visit(Arc::clone(shared)));
    spawn::on(&runtime, tier_tasks::tidy(Arc::clone(shared)));
    let Some(store) = &shared.replicas.tier.any_host.store.url else {
        return error!("the cluster has tiered topics, but {NO_STORE}");
    };
    spawn::on(&runtime, claims::run(Arc::clone(shared)));
    spawn::on(&runtime, comparison::run(Arc::clone(shared)));
    spawn::on(&runtime, catalog::run(Arc::clone(shared)));
    spawn::on(&runtime, schemas::run(Arc::clone(shared)));
    spawn::on(&runtime, loads::run(Arc::clone(shared)));
    spawn::on(&runtime, purges::run(Arc::clone(shared)));
    info!(store, "tiered storage started");
}

async fn send_commits(cluster: &Cluster, membership: &Membership, replicas: &Replicas) {
    loop {
        let batch = replicas.tier.any_host.commits.next_batch().await;
        let commits = batch.iter().map(|one| one.commit.clone()).collect();
        let response = tell_controller(cluster, membership, commits, Vec::new()).await;
        for (index, waiting) in batch.into_iter().enumerate() {
            let outcome = match response
                .as_ref()
                .map(|response| response.decisions.get(index))
            {
                Ok(Some(decision)) if decision.error == ErrorCode::None => Ok(()),
                Ok(Some(decision)) => Err(ApiError {
                    code: decision.error,
                    message: decision
                        .message
                        .clone()
                        .unwrap_or_else(|| decision.error.to_string()),
                }),
                // Dropping the sender reports an unknown outcome.
                Ok(None) => continue,
                Err(error) => Err(error.clone()),
            };
            let _ = waiting.decided.send(outcome);
        }
    }
}

async fn tell_controller(
    cluster: &Cluster,
    membership: &Membership,
    commits: Vec<TierCommit>,
    purged: Vec<TopicId>,
) -> Result<CommitTierResponse, ApiError> {
    let request = CommitTierRequest {
        node_id: cluster.node_id,
        broker_epoch: membership.broker_epoch(),
        commits,
        purged,
    };
    cluster
        .controller_client
        .call(request, RESPONSE_TIMEOUT)
        .await
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::TopicName;
    use highwater_protocol::messages::ConfigEntry;
    use highwater_protocol::metadata_record::MetadataRecord;

    use super::*;

    #[test]
    fn the_check_for_tiered_topics_examines_only_topics_changed_since_its_last_run() {
        let (mut image, mut seen) = <(ClusterImage, ClusterImage)>::default();
        for (id, tiered) in (1..).zip(["off", "on", "off", "paused"]) {
            let created = MetadataRecord::TopicCreated {
                id: TopicId::from_bytes([id; 16]),
                name: TopicName::new(&format!("t{id}")).unwrap(),
                partitions: 1,
                replicas: 1,
                isr_min: 1,
                configs: vec![ConfigEntry {
                    key: "tiered".into(),
                    value: tiered.into(),
                }],
            };
            image.apply(&created).unwrap();
            assert_eq!(is_needed(&image, &mut seen), tiered != "off", "{id}");
        }
    }
}
