//! Tells the replicas of this broker, before a pass of retention, which records queues still need.
//!
//! While that is not known, queues count as needing everything. A full disk releases the holds, except those of a tiered log,
//! which frees space by eviction.

use std::sync::Arc;

use highwater_coordinator::queues::Holds;
use highwater_protocol::ids::Offset;
use tracing::{error, warn};

use crate::cluster::queue_holds::gather;
use crate::resources::disk_space::Writers;
use crate::resources::spawn;
use crate::shared::Shared;
use crate::shared::replicas::Replicas;

/// Asks the coordinators, unless no partition has a use for their responses.
pub(super) async fn refresh(shared: Arc<Shared>) {
    let looking = Arc::clone(&shared);
    let is_needed = spawn::blocking(move || {
        let (now, partitions) = (looking.clock.expiry(), looking.replicas.partitions.online());
        looking.cluster.lease.is_valid() && partitions.iter().any(|one| one.needs_holds(now))
    });
    let mut holds = None;
    if is_needed.await.unwrap_or(false)
        && let Ok(peers) = shared.coordinators.peers()
    {
        match gather(peers, &shared.cluster.metadata.image()).await {
            Ok(found) => holds = Some(found),
            Err(rejection) => warn!(
                reason = rejection.message,
                "the default retention deletes nothing until it is known what queues need"
            ),
        }
    }
    if let Err(error) = spawn::blocking(move || apply(&shared.replicas, holds.as_ref())).await {
        error!(%error, "retention was not told what queues need");
    }
}

/// Without `holds`, queues may need everything.
fn apply(replicas: &Replicas, holds: Option<&Holds>) {
    let is_disk_full = replicas.disk.writers() < Writers::All;
    for partition in replicas.partitions.online() {
        let first = match holds {
            // A tiered log frees space by eviction.
            _ if is_disk_full && !partition.uses_tier() => Offset::MAX,
            Some(holds) => holds.first(partition.topic(), partition.key()),
            None => Offset::ZERO,
        };
        partition.hold_from(first);
    }
}
