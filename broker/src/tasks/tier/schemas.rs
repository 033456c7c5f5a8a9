//! The controller's broker uploads the registry when it has changed. The catalog does not wait for that.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use highwater_schemas::rest::{Api, STATE, State};
use highwater_schemas::transfer::dump;
use highwater_tier::schemas::{add, list};

use crate::service::own_registry::OwnRegistry;
use crate::shared::Shared;

const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Returns when the registry may replace the copies in the store. A flush gets another attempt at once, and the cause of its failure.
async fn until_compared(shared: &Arc<Shared>) {
    let (owner, demand) = (
        &shared.replicas.tier.owner,
        &shared.replicas.tier.schemas_demand,
    );
    let mut pause = PAUSE_MIN;
    // A private store is restored together with the registry.
    while !shared.config.has_private_store() {
        if !owner.is_owner() || !shared.cluster.lease.is_valid() {
            tokio::time::sleep(PAUSE_MIN).await;
            continue;
        }
        match super::lost_schemas::bring_back(shared).await {
            Ok(true) => break,
            Ok(false) => drop(demand.take()),
            Err(error) => {
                let message = format!("cannot compare the schemas with the store: {error}");
                tracing::warn!("{message}");
                demand.take().respond(&Err(message));
            }
        }
        demand.pause(pause).await;
        pause = (2 * pause).min(owner.interval);
    }
    owner.on_schemas(None);
}

/// Never returns.
pub(super) async fn run(shared: Arc<Shared>) {
    until_compared(&shared).await;
    loop {
        let is_due =
            shared.cluster.controller.term().is_ok() && shared.replicas.tier.owner.is_owner();
        let demand = &shared.replicas.tier.schemas_demand;
        let requesters = demand.take();
        if is_due {
            let outcome = save(&shared)
                .await
                .map_err(|error| format!("cannot write the schemas to the store: {error}"));
            if let Err(message) = &outcome {
                tracing::warn!("{message}");
            }
            requesters.respond(&outcome);
        } else {
            drop(requesters);
        }
        if !is_due {
            shared.replicas.tier.any_host.store.on_schemas(None);
        }
        let looks = if is_due { 5 } else { 50 };
        demand
            .pause(shared.config.tier.catalog_interval / looks)
            .await;
    }
}

async fn save(shared: &Arc<Shared>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let outcome = upload_if_changed(shared).await;
    // A registry that is still loading is no problem of the store.
    let error = outcome
        .as_ref()
        .err()
        .filter(|error| error.is::<highwater_tier::TierError>());
    shared
        .replicas
        .tier
        .any_host
        .store
        .on_schemas(error.map(ToString::to_string));
    outcome
}

async fn upload_if_changed(
    shared: &Arc<Shared>,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let own = &OwnRegistry::of(shared);
    let (host, state) = (
        &*shared.replicas.tier.any_host,
        own.get::<State>(STATE).await?,
    );
    if !state.revision.is_empty() {
        let copies = list(host, shared.cluster.cluster_id).await?;
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let nonce = hasher.hash_one((state.revision, state.next_id));
        if copies.first().is_none_or(|newest| newest.0.nonce != nonce) {
            let json = serde_json::to_vec(&dump(own).await?)?;
            add(host, shared.cluster.cluster_id, nonce, json.into()).await?;
        }
    }
    Ok(())
}
