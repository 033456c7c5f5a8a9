//! The registry of a restored data directory gets its later schemas back from the store, before it may replace the copies there.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;

use highwater_schemas::rest::Entry;
use highwater_schemas::transfer::{Dump, dump, key, restore};
use highwater_tier::{Host as _, schemas};

use crate::service::own_registry::OwnRegistry;
use crate::shared::Shared;

/// Returns whether the registry has all of the newest copy. Only the controller's broker adds what it lacks.
pub(super) async fn bring_back(shared: &Arc<Shared>) -> Result<bool, Box<dyn Error + Send + Sync>> {
    let (owner, host, cluster) = (
        &shared.replicas.tier.owner,
        &*shared.replicas.tier.any_host,
        shared.cluster.cluster_id,
    );
    let (json, _) = schemas::read(host, cluster).await?;
    // A missing mount has no copies either.
    host.confirm_owner().await?;
    let Some(json) = json else { return Ok(true) };
    let mut stored: Dump = serde_json::from_slice(&json)?;
    let own = &OwnRegistry::of(shared);
    let local = dump(own).await?;
    let identity = |entry: &Entry| (key(entry), entry.id, entry.guid.clone());
    let known: BTreeSet<_> = local.versions.iter().map(identity).collect();
    stored
        .versions
        .retain(|entry| !known.contains(&identity(entry)));
    // A soft-deleted version may have been deleted for good since the copy was made.
    let lacks_none = stored
        .versions
        .iter()
        .all(|entry| entry.deleted == Some(true));
    if lacks_none && stored.state.next_id <= local.state.next_id {
        return Ok(true);
    }
    if shared.cluster.controller.term().is_err() {
        return Ok(false);
    }
    if let Err(failure) = restore(own, &stored).await {
        owner.on_schemas(Some(format!(
            "the registry refuses schemas that only the store has ({failure}): remove what is in their way with \
             `highwater schema delete`, or move the folder catalog/schemas/{cluster} of the store to a safe place"
        )));
        return Err(failure.into());
    }
    tracing::warn!(
        versions = stored.versions.len(),
        "the registry was older than the store, and has got its schemas back"
    );
    Ok(true)
}
