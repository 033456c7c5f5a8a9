//! FlushTier and SaveCatalog, the two halves of `highwater tier flush`: leaders upload records, and the controller's broker
//! writes the catalog.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::messages::{
    FlushProgress, FlushTierRequest, FlushTierResponse, SaveCatalogRequest, SaveCatalogResponse,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use highwater_tier::owner::Standing;
use highwater_tier::{TierError, catalog};

use super::store_problem;
use crate::api::Response;
use crate::api::{Call, Handle};
use crate::resources::spawn;
use crate::service::eventual::Eventual;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;
use crate::shared::tier::store::NO_STORE;

/// A request outlives its connection.
const WAIT_MAX: Duration = Duration::from_secs(300);

impl Handle for FlushTierRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        match partition(
            &call.shared.cluster,
            &call.shared.replicas,
            (self.topic_id, self.partition),
            self.end,
        ) {
            Ok(progress) => call.now(FlushTierResponse::new(progress)),
            Err(error) => call.refuse(error),
        }
    }
}

impl Handle for SaveCatalogRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let shared = Arc::clone(call.shared);
        let wait = Duration::from_millis(self.wait_ms_max.into());
        call.later(async move {
            let runtime = shared.replicas.tier.runtime()?;
            let saving = async move { metadata(&shared.cluster, &shared.replicas, wait).await };
            let saved = spawn::returning(&runtime, saving).await;
            saved.map_err(|error| ApiError::new(ErrorCode::Busy, error.to_string()))?
        })
    }
}

/// Fails if this broker cannot write to a store until an operator acts.
fn check_store(replicas: &Replicas) -> Result<(), ApiError> {
    let problem = match replicas.tier.owner.standing() {
        _ if replicas.tier.host().is_none() => NO_STORE.to_owned(),
        Some(Standing::Foreign(claim)) => claim.exclusion(),
        _ => return Ok(()),
    };
    Err(ApiError::new(ErrorCode::PreconditionFailed, problem))
}

/// Hastens the upload of a partition, and reports how far it is.
fn partition(
    cluster: &Cluster,
    replicas: &Replicas,
    key: Key,
    end: Option<Offset>,
) -> Result<FlushProgress, ApiError> {
    replicas.leader(key, None)?;
    check_store(replicas)?;
    if !cluster.lease.is_valid() {
        // Another leader may have committed more.
        let message = "this broker has lost touch with the controller";
        return Err(ApiError::new(ErrorCode::NotLeader, message));
    }
    let mut progress = match replicas.tier.tier_task(key) {
        Some(tier_task) => tier_task.flush(end)?,
        None => FlushProgress {
            end,
            obstacle: Some("its leader does not know it as tiered".to_owned()),
        },
    };
    if progress.obstacle.is_some() && !replicas.tier.owner.is_owner() {
        progress.obstacle = store_problem(replicas, true).or(progress.obstacle);
    }
    Ok(progress)
}

/// Has the catalog and the schemas written.
async fn metadata(
    cluster: &Cluster,
    replicas: &Replicas,
    wait: Duration,
) -> Result<SaveCatalogResponse, ApiError> {
    check_store(replicas)?;
    let busy = |_| ApiError::new(ErrorCode::Busy, "too many requests wait for the store");
    let _turn = replicas.tier.checks.try_acquire().map_err(busy)?;
    let problem = match tokio::time::timeout(wait.min(WAIT_MAX), save(cluster, replicas)).await {
        Ok(Ok(written)) => return Ok(SaveCatalogResponse::new(written)),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the catalog is still being written".to_owned(),
    };
    let message = match store_problem(replicas, true) {
        Some(cause) if cause != problem => format!("{problem}; {cause}"),
        _ => problem,
    };
    Err(ApiError::new(ErrorCode::TierUnavailable, message))
}

async fn save(cluster: &Cluster, replicas: &Replicas) -> Result<Timestamp, TierError> {
    let (tier, host) = (&replicas.tier, &*replicas.tier.any_host);
    // While the schemas fail, each attempt would otherwise leave a catalog behind.
    tier.schemas_demand.ask().await.map_err(TierError::Store)?;
    let before = catalog::list(host).await?.pop();
    tier.catalog_demand.ask().await.map_err(TierError::Store)?;
    // Again after the catalog, so that they have all ids that it counts.
    tier.schemas_demand.ask().await.map_err(TierError::Store)?;

    // The writer leaves out what it cannot get, so the result is read as a recovery would read it.
    let newest = catalog::list(host).await?.pop();
    let Some(listed) =
        newest.filter(|one| Some(*one) > before && one.cluster == cluster.cluster_id)
    else {
        let message = "the store shows no new catalog; none is written during a recovery";
        return Err(TierError::Store(message.to_owned()));
    };
    if !catalog::load(host, &listed).await?.is_complete {
        let message = "the catalog lacks groups or queues: a coordinator is offline or loading, or they exceed 64 MiB";
        return Err(TierError::Store(message.to_owned()));
    }
    Ok(listed.written)
}
