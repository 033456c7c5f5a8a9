//! Periodic work on this broker's own data: free disk space, checkpoints, retention, idle fetch sessions.
//!
//! Retention deletes nothing while the broker has no lease, because it may not know that a retention was extended.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use highwater_cluster::cluster_time::PAUSE_MS;
use highwater_config::{BrokerConfig, Tiered};
use highwater_protocol::ids::Offset;
use highwater_replica::partition::Partition;
use highwater_storage::compaction::reclaim;
use highwater_storage::data_dir::ballast;
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::engine::preallocation;
use highwater_storage::log::retention;
use highwater_storage::{RetentionOutcome, StorageError};
use highwater_tier::Host as _;
use tokio::time::{Instant, MissedTickBehavior, interval, interval_at};
use tracing::{error, info, warn};

use crate::cluster::lease;
use crate::resources::clock::Clock;
use crate::resources::disk_space::{Writers, usable_blocks};
use crate::resources::spawn;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;
use crate::tasks::disk_reports::DiskReports;
use crate::tasks::retention_holds;
use crate::tasks::setting_differences::Differences;
use crate::telemetry::metrics::{FetchSessionUsage, Metrics};

/// Interval at which free disk space is measured.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the broker stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let storage = &shared.config.storage;
    let mut space = interval(SPACE_INTERVAL);
    let later = |every: Duration| interval_at(Instant::now() + every, every);
    let mut checkpoint = later(storage.checkpoint_interval);
    let mut retention = later(storage.retention_check_interval);
    for timer in [&mut space, &mut checkpoint, &mut retention] {
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    }
    let mut sealed = 0;
    let mut has_checked_clock = false;
    let mut refreshing = FuturesUnordered::new();
    let mut differences = Differences::default();
    let mut reports = DiskReports::new(&shared);
    loop {
        tokio::select! {
            _ = space.tick() => {
                let measured = Arc::clone(&shared);
                if let Err(error) = spawn::blocking(move || check_space(&measured.config, &measured.metrics, &measured.replicas)).await {
                    error!(%error, "the free space was not measured");
                }
                reports.on_measured(&shared).await;
                expire_fetch_sessions(&shared.metrics, &shared.replicas);
                differences.log_changes( &shared.cluster, &shared.replicas);
                if !has_checked_clock && shared.cluster.lease.is_valid() {
                    has_checked_clock = true;
                    warn_if_logs_have_expired(&shared.clock, &shared.replicas);
                }
                // A fast producer would otherwise exceed `retention.bytes` many times over between two checks. And its
                // appends get the freed pages, before a virtual machine gives them back to its host.
                let now_sealed = shared.replicas.engine.stats().segments_sealed;
                if std::mem::replace(&mut sealed, now_sealed) != now_sealed {
                    retain(&shared, Partition::apply_size_retention).await;
                }
            }
            _ = checkpoint.tick() => {
                let shared = Arc::clone(&shared);
                let work = spawn::blocking(move || shared.replicas.partitions.checkpoint_high_watermarks());
                if let Err(error) = work.await {
                    error!(%error, "checkpointing failed");
                }
            }
            _ = retention.tick() => {
                if refreshing.is_empty() {
                    refreshing.push(retention_holds::refresh(Arc::clone(&shared)));
                } else {
                    // A slow coordinator must not delay a retention that does not depend on it.
                    retain_all(&shared).await;
                }
            }
            Some(()) = refreshing.next() => retain_all(&shared).await,
        }
    }
}

/// A clock that is wrong from the start makes no step. This is all that shows it, while there is still time to correct it.
fn warn_if_logs_have_expired(clock: &Clock, replicas: &Replicas) {
    let now = clock.stamp();
    let has_expired = |partition: &&Arc<Partition>| {
        let log = partition.log();
        // A shorter retention has run out before anybody could act.
        let kept_ms = log.options().retention_ms;
        let kept_ms = kept_ms.filter(|kept| kept.unsigned_abs() > PAUSE_MS);
        let last = retention::segments_from(log, Offset::new(log.end().get().saturating_sub(1)));
        let last = last.first().filter(|last| last.bytes > 0);
        let newest_ms = last.and_then(|last| last.max_timestamp_ms);
        let times = newest_ms.zip(kept_ms);
        times.is_some_and(|(newest, kept)| now.millis().saturating_sub(newest) > kept)
    };
    let partitions = replicas
        .partitions
        .online()
        .iter()
        .filter(has_expired)
        .count();
    if partitions > 0 {
        warn!(
            partitions,
            "by the wall clock, all records of some partitions have expired while this broker was down; they are \
             deleted 10 minutes after its start, so if the clock is wrong, correct it or stop the broker"
        );
    }
}

async fn retain_all(shared: &Arc<Shared>) {
    let now = shared.clock.expiry();
    retain(shared, move |partition| {
        reclaim::review_trimmed(partition.log(), now.stamp());
        partition.apply_retention(now)
    })
    .await;
    super::set_aside::expire(shared).await;
}

/// Ends the idle fetch sessions of consumers, and updates their gauges.
fn expire_fetch_sessions(metrics: &Metrics, replicas: &Replicas) {
    replicas.consumer_sessions.expire(lease::now());
    let (count, size) = replicas.consumer_sessions.usage();
    metrics.kafka().set_fetch_sessions(FetchSessionUsage {
        sessions: count as u64,
        partitions: size.partitions as u64,
        bytes: size.bytes as u64,
    });
}

/// Applies a retention to all partitions, on a thread that may block.
async fn retain(
    shared: &Arc<Shared>,
    apply: impl Fn(&Partition) -> Result<RetentionOutcome, StorageError> + Send + 'static,
) {
    let shared = Arc::clone(shared);
    if let Err(error) =
        spawn::blocking(move || apply_retention(&shared.cluster, &shared.replicas, apply)).await
    {
        error!(%error, "retention failed");
    }
}

/// The log of a compacted topic replaces its copy in the store, so a restored, shorter retention must not cut it. The tier tasks
/// hold back the retention of other tiered topics.
fn retention_waits(replicas: &Replicas, partition: &Partition) -> bool {
    let config = partition.config();
    config.tiered != Tiered::Off
        && config.cleanup_policy.compacts()
        && config.cleanup_policy.deletes()
        && !replicas.tier.any_host.may_expire(partition.topic_id())
}

/// Deletes records that are past their retention. Not without a lease: a broker without contact to
/// the controller may not know that the retention was extended. It appends no new records either.
fn apply_retention(
    cluster: &Cluster,
    replicas: &Replicas,
    apply: impl Fn(&Partition) -> Result<RetentionOutcome, StorageError>,
) {
    if !cluster.lease.is_valid() {
        return;
    }
    for partition in replicas.partitions.online() {
        if retention_waits(replicas, &partition) {
            continue;
        }
        let start = partition.log().log_start();
        match apply(&partition) {
            Ok(outcome) if outcome.log_start > start => {
                partition.announce_log_start();
                info!(
                    topic = %partition.topic(), partition = %partition.partition(),
                    segments = outcome.segments, bytes = outcome.bytes,
                    log_start = %outcome.log_start, "retention deleted segments"
                );
            }
            Ok(_) => {}
            Err(error) => warn!(
                topic = %partition.topic(), partition = %partition.partition(), %error,
                "retention failed"
            ),
        }
    }
}

/// The free and the total bytes of the disk.
fn measure_space(config: &BrokerConfig) -> rustix::io::Result<[u64; 2]> {
    let space = rustix::fs::statvfs(&*reach(&config.data_dir))?;
    let usable = usable_blocks(space.f_blocks, space.f_bfree, space.f_bavail);
    Ok([space.f_bavail, usable].map(|count| count.saturating_mul(space.f_frsize)))
}

/// Measures the free disk space, and stops appends if it is low even without the space that was allocated ahead.
pub(crate) fn check_space(config: &BrokerConfig, metrics: &Metrics, replicas: &Replicas) {
    let limit = config.storage.min_free_bytes;
    let mut space = measure_space(config);
    if let Ok([free, _]) = space
        && preallocation::fit_to_space(&replicas.engine, free.saturating_sub(limit))
    {
        space = measure_space(config);
    }
    let [free, total] = match space {
        Ok(space) => space,
        Err(error) => return warn!(%error, "cannot measure the free space of the data directory"),
    };
    metrics.disk_free_bytes(free);
    ballast::keep(&config.data_dir);
    let (before, now) = replicas.disk.note(free, total, limit);
    if before == now {
        return;
    }
    match now {
        Writers::Nobody => error!(
            free,
            limit,
            "disk is almost full: this broker appends no records; replication resumes when half of \
             storage.min.free.bytes is free, produce requests when all of it is free"
        ),
        Writers::Followers => error!(
            free,
            limit,
            "disk is nearly full: produce requests are rejected until \
             storage.min.free.bytes are free; reads and replication continue"
        ),
        Writers::All => info!(
            free,
            limit, "disk has enough free space again; produce requests are accepted"
        ),
    }
}
