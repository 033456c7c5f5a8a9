//! Gives the tier tasks their turns. Appends do not signal them: two loops look at all replicas, and start a task where there is
//! work. Visits wait for the store; tidying never does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use highwater_config::BrokerConfig;
use highwater_replica::key::Key;
use highwater_storage::log::retention;
use highwater_tier::{Conditions, TierTask};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::resources::spawn;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;
use crate::shared::tier::with_slot;

/// The slots for audits and small rounds. Visits with much to upload have their own, so these do not wait for a backlog.
const SHORT_VISITS: usize = 32;

const VISIT_INTERVAL: Duration = Duration::from_millis(250);
const TIDY_INTERVAL: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// With many replicas, a pause is this many times as long as the pass before it, but at most a millisecond for each replica.
const PAUSE_FACTOR: u32 = 50;

type Running = BTreeMap<Key, JoinHandle<()>>;

fn is_disk_low(config: &BrokerConfig, replicas: &Replicas) -> bool {
    let enough = config.storage.min_free_bytes.saturating_mul(2);
    replicas.disk.total_bytes() > 0 && replicas.disk.free_bytes() < enough
}

fn conditions(
    config: &BrokerConfig,
    cluster: &Cluster,
    replicas: &Replicas,
    tier_task: &TierTask,
) -> Conditions {
    let ((topic, index), image) = (
        tier_task.partition().key(),
        cluster.metadata.published().load(),
    );
    let partition = image
        .topic_by_id(topic)
        .and_then(|topic| topic.partition(index));
    Conditions {
        is_disk_low: is_disk_low(config, replicas),
        is_moving: partition.is_some_and(|partition| !partition.adding.is_empty()),
    }
}

fn is_due(
    config: &BrokerConfig,
    cluster: &Cluster,
    replicas: &Replicas,
    tier_task: &TierTask,
) -> bool {
    // Without a lease, each round would only leave orphans.
    tier_task.is_due(
        &*replicas.tier.any_host,
        conditions(config, cluster, replicas, tier_task),
    ) && cluster.lease.is_valid()
}

/// Looks at every tier task, and returns the pause before the next pass.
fn pass(
    replicas: &Replicas,
    mut interval: Duration,
    mut look: impl FnMut(Key, Arc<TierTask>),
) -> Duration {
    let (began, tier_tasks) = (Instant::now(), replicas.tier.tier_tasks());
    let longest = Duration::from_millis(tier_tasks.len() as u64);
    for tier_task in tier_tasks {
        interval = interval.min(tier_task.partition().config().tier_upload_interval / 2);
        look(tier_task.partition().key(), tier_task);
    }
    (began.elapsed() * PAUSE_FACTOR)
        .min(longest)
        .max(interval)
        .max(PAUSE_MIN)
}

/// Audits, rounds, verifications and sweeps. Never returns.
pub(super) async fn visit(shared: Arc<Shared>) {
    let long_visits = shared.replicas.tier.any_host.store.bulk_at_once;
    let slots = [SHORT_VISITS, long_visits].map(|count| Arc::new(Semaphore::new(count)));
    let mut running = Running::new();
    loop {
        running.retain(|_, task| !task.is_finished());
        shared.replicas.tier.forget_retired();
        shared.replicas.tier.any_host.store.is_disk_low.store(
            is_disk_low(&shared.config, &shared.replicas),
            Ordering::Relaxed,
        );
        let pause = pass(&shared.replicas, VISIT_INTERVAL, |key, tier_task| {
            if is_due(
                &shared.config,
                &shared.cluster,
                &shared.replicas,
                &tier_task,
            ) {
                let start = || {
                    spawn::here(visit_while_due(
                        Arc::clone(&shared),
                        tier_task,
                        slots.clone(),
                    ))
                };
                running.entry(key).or_insert_with(start);
            }
        });
        sleep(pause).await;
    }
}

/// Under a backlog one round follows the other, each from the end of the queue.
async fn visit_while_due(
    shared: Arc<Shared>,
    tier_task: Arc<TierTask>,
    slots: [Arc<Semaphore>; 2],
) {
    let (tier, partition) = (&shared.replicas.tier, tier_task.partition());
    while is_due(
        &shared.config,
        &shared.cluster,
        &shared.replicas,
        &tier_task,
    ) {
        let stored = partition
            .tier()
            .unwrap_or_default()
            .end
            .max(partition.log().log_start());
        let is_long = partition.leads_in().is_some()
            && retention::bytes_from(partition.log(), stored) >= tier.limits.piece_bytes / 8;
        let visit = async {
            // Boxed, so that a task in the queue is small.
            tier_task
                .visit(
                    &*tier.any_host,
                    &tier.manifests,
                    conditions(
                        &shared.config,
                        &shared.cluster,
                        &shared.replicas,
                        &tier_task,
                    ),
                )
                .boxed()
                .await;
        };
        with_slot(&slots[usize::from(is_long)], visit).await;
        sleep(PAUSE_MIN).await;
    }
}

/// Retention and eviction, as in `housekeeping.rs` not without a lease. Never returns.
pub(super) async fn tidy(shared: Arc<Shared>) {
    let check_interval = shared.config.storage.retention_check_interval;
    let mut running = Running::new();
    loop {
        running.retain(|_, task| !task.is_finished());
        let pause = pass(
            &shared.replicas,
            TIDY_INTERVAL.min(check_interval),
            |key, tier_task| {
                if running.contains_key(&key) || !shared.cluster.lease.is_valid() {
                    return;
                }
                let mut work = tidy_one(Arc::clone(&shared), tier_task).boxed();
                // Most have nothing to do, and need no task.
                if (&mut work).now_or_never().is_none() {
                    running.insert(key, spawn::here(work));
                }
            },
        );
        sleep(pause).await;
    }
}

async fn tidy_one(shared: Arc<Shared>, tier_task: Arc<TierTask>) {
    let tier = &shared.replicas.tier;
    tier_task
        .tidy(
            &*tier.any_host,
            &tier.manifests,
            conditions(
                &shared.config,
                &shared.cluster,
                &shared.replicas,
                &tier_task,
            ),
        )
        .await;
}
