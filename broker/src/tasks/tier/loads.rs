//! Runs the loads that readers of the tier ask for.

use std::sync::Arc;
use std::time::Duration;

use highwater_tier::Load;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::lease;
use crate::shared::Shared;

/// While loads wait, this bounds the delay after a response has freed memory or a pause has ended.
const BUSY_INTERVAL: Duration = Duration::from_millis(20);

const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// Never returns. Dropping it ends the loads.
pub(crate) async fn run(shared: Arc<Shared>) {
    let cache = &shared.replicas.tier.reads.cache;
    let mut running = JoinSet::new();
    loop {
        for load in cache.take_loads(lease::now()) {
            running.spawn(run_one(Arc::clone(&shared), load));
        }
        let interval = if cache.is_idle() {
            IDLE_INTERVAL
        } else {
            BUSY_INTERVAL
        };
        tokio::select! {
            () = cache.wanted() => {}
            Some(_) = running.join_next() => {}
            () = sleep(interval) => {}
        }
    }
}

async fn run_one(shared: Arc<Shared>, load: Load) {
    let (tier, key) = (&shared.replicas.tier, load.key());
    if let Some(host) = tier.host()
        && let Err(error) = tier.reads.cache.load(&**host, &tier.manifests, load).await
        && error.is_damage()
        && let Some(tier_task) = tier.tier_task(key)
    {
        tier_task.on_damage(&error);
    }
}
