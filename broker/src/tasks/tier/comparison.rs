//! After its start, every broker compares its metadata with the store, because its data directory may be restored or new.

use std::sync::Arc;
use std::time::Duration;

use highwater_tier::TierError;
use highwater_tier::catalog::{self, SuspectMarks};
use highwater_tier::owner::{self, Standing};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::resources::spawn;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;

const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Returns when the store has this cluster's claim. It may then have tiered topics although the metadata has none.
pub(super) async fn until_claimed(shared: &Arc<Shared>) {
    if shared.config.tier.store.is_some()
        && let Ok(runtime) = shared.replicas.tier.runtime()
        && let Ok(true) = spawn::returning(&runtime, finds_claim(Arc::clone(shared))).await
    {
        return;
    }
    std::future::pending::<()>().await;
}

async fn finds_claim(shared: Arc<Shared>) -> bool {
    let (known, host) = (&shared.replicas.tier.owner, &*shared.replicas.tier.any_host);
    // Once the other tasks run, they watch the claims.
    while known.suspect_marks.lock().is_none() {
        // A look would report an unused store as one that has lost its claims.
        if let Ok(claims) = owner::newest(host).await {
            if claims.is_empty() {
                break;
            }
            if let Ok(Standing::Ours(_) | Standing::Inherited) = known.look(host).await {
                return true;
            }
        }
        sleep(known.interval).await;
    }
    false
}

/// Returns when no suspect mark is left.
pub(super) async fn run(shared: Arc<Shared>) {
    let owner = &shared.replicas.tier.owner;
    // Without a lease, the image may still be catching up.
    while !shared.cluster.lease.is_valid() {
        sleep(PAUSE_MIN).await;
    }
    // A private store is restored together with the metadata.
    *owner.suspect_marks.lock() = Some(if shared.config.has_private_store() {
        SuspectMarks::default()
    } else {
        SuspectMarks::of(&shared.cluster.metadata.image())
    });
    let (mut due, mut pause) = (Instant::now(), PAUSE_MIN);
    while !is_settled(&shared.cluster, &shared.replicas) {
        // A store without claims may be a missing mount, whose lack of catalogs proves nothing.
        let is_there = !matches!(owner.standing(), None | Some(Standing::Unclaimed));
        if is_there && Instant::now() >= due {
            let wait = match compare(&shared.cluster, &shared.replicas).await {
                Ok(()) => owner.interval,
                Err(error) => {
                    warn!(%error, "cannot compare the metadata with the catalog, so retention waits; trying again");
                    owner.interval.min(10 * pause)
                }
            };
            due = Instant::now() + wait;
        }
        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}

fn is_settled(cluster: &Cluster, replicas: &Replicas) -> bool {
    let mut suspect_marks = replicas.tier.owner.suspect_marks.lock();
    suspect_marks.as_mut().is_some_and(|suspect_marks| {
        suspect_marks.on_image(&cluster.metadata.image());
        suspect_marks.is_settled()
    })
}

async fn compare(cluster: &Cluster, replicas: &Replicas) -> Result<(), TierError> {
    let (owner, host) = (&replicas.tier.owner, &*replicas.tier.any_host);
    let newest = catalog::newest(host, &catalog::list(host).await?).await?;
    if owner.look(host).await? != Standing::Unclaimed {
        owner.compare(
            newest.as_ref(),
            &cluster.metadata.image(),
            &replicas.agreed().config.topic_defaults,
        );
    }
    Ok(())
}
