//! DescribeTier and CheckTier, and the same state for the metrics.

mod flush;

use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::TopicId;
use highwater_protocol::messages::{
    CheckTierRequest, DescribeTierRequest, DescribeTierResponse, TierAction, TierCheck,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::record_protection;

use super::Response;
use super::{Call, Handle};
use crate::cluster::lease;
use crate::resources::spawn;
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::replicas::Replicas;
use crate::shared::tier::store::NO_STORE;
use crate::telemetry::metrics::TierScrape;

impl Handle for DescribeTierRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let (shared, lock) = (Arc::clone(call.shared), Arc::clone(&call.peer.disk_lock));
        call.later(async move {
            let _guard = lock.lock().await;
            let described = spawn::blocking(move || describe(&shared, self.topic_id));
            described
                .await
                .map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))
        })
    }
}

/// Looks at every replica, which is too much for a network thread.
pub(crate) fn describe(shared: &Shared, topic: Option<TopicId>) -> DescribeTierResponse {
    let (tier, mut tier_tasks) = (&shared.replicas.tier, shared.replicas.tier.tier_tasks());
    tier_tasks
        .retain(|tier_task| topic.is_none_or(|topic| topic == tier_task.partition().topic_id()));
    tier_tasks.sort_unstable_by_key(|tier_task| tier_task.partition().key());
    let store = &tier.any_host.store;
    let waits = tier.reads.cache.waits(&tier.manifests, lease::now());
    let counts = store.counts();
    DescribeTierResponse {
        store: store.url.clone(),
        store_problem: store_problem(&shared.replicas, !tier_tasks.is_empty()),
        is_owner: !tier.owner.is_owned_elsewhere(),
        catalog_time: tier.owner.catalog_time(),
        puts: counts.puts,
        gets: counts.gets,
        lists: counts.lists,
        deletes: counts.deletes,
        replicas: tier_tasks
            .iter()
            .map(|tier_task| waits.added_to(tier_task.status()))
            .collect(),
    }
}

fn store_problem(replicas: &Replicas, is_needed: bool) -> Option<String> {
    match replicas.tier.host() {
        Some(host) => host
            .store
            .problem()
            .or_else(|| replicas.tier.owner.problem()),
        None => is_needed.then(|| NO_STORE.to_owned()),
    }
}

pub(super) fn scrape(shared: &Shared) -> TierScrape {
    let (tier, tier_tasks, now) = (
        &shared.replicas.tier,
        shared.replicas.tier.tier_tasks(),
        shared.clock.stamp(),
    );
    let image = shared.cluster.metadata.image();
    let recovering = image.topics().filter(|topic| topic.is_being_recovered());
    let mut scrape = TierScrape {
        counts: tier.any_host.store.counts(),
        is_failing: store_problem(&shared.replicas, !tier_tasks.is_empty()).is_some(),
        is_owned_elsewhere: tier.owner.is_owned_elsewhere(),
        recovering_topics: recovering.count() as u64,
        cache_bytes: tier.reads.cache.bytes(),
        ..TierScrape::default()
    };
    let waits = tier.reads.cache.waits(&tier.manifests, lease::now());
    for tier_task in tier_tasks {
        let replica = waits.added_to(tier_task.status());
        scrape.problems.push(replica.problem);
        if !replica.is_leader {
            continue;
        }
        scrape.stored_bytes += replica.stored_bytes;
        scrape.pending_bytes += replica.pending_bytes;
        if let Some(since) = replica.pending_since.filter(|_| !replica.is_paused) {
            let intervals = if replica.pending_bytes < tier.limits.small_bytes {
                12
            } else {
                1
            };
            let due = tier_task.partition().config().tier_upload_interval * intervals;
            let age = now.millis().saturating_sub(since.millis()) as f64 / 1000.0;
            scrape.overdue_seconds = scrape.overdue_seconds.max(age - due.as_secs_f64());
        }
    }
    scrape
}

impl Handle for CheckTierRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let shared = Arc::clone(call.shared);
        call.later(async move {
            let runtime = shared.replicas.tier.runtime()?;
            let checked = spawn::returning(&runtime, check(shared, self)).await;
            checked.map_err(|error| ApiError::new(ErrorCode::Busy, error.to_string()))?
        })
    }
}

async fn check(shared: Arc<Shared>, request: CheckTierRequest) -> Result<TierCheck, ApiError> {
    let (tier, key) = (&shared.replicas.tier, (request.topic_id, request.partition));
    let unfit = |message: &str| ApiError::new(ErrorCode::PreconditionFailed, message);
    let partition = shared.replicas.leader(key, None)?;
    if matches!(request.action, TierAction::GiveUp | TierAction::UseStore) {
        record_protection::check(&partition, "a repair that gives up records")?;
    }
    let tier_task = tier
        .tier_task(key)
        .ok_or_else(|| unfit("the topic is not tiered"))?;
    let host = tier.host().ok_or_else(|| unfit(NO_STORE))?;
    // A check outlives its connection, so none may queue up.
    let _guard = tier
        .checks
        .try_acquire()
        .map_err(|_| ApiError::new(ErrorCode::Busy, "too many checks are running"))?;
    // A store that has just been emptied or replaced must not pass for lost objects.
    tier.owner
        .look(host)
        .await
        .map_err(highwater_tier::TierError::from)?;
    tier_task.check(&**host, &tier.manifests, &request).await
}
