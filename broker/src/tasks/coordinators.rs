//! The tasks and the time around the coordinators' [`Shards`].
//!
//! A broker that becomes the leader of a partition of an internal topic loads its coordinator, and then serves the groups or
//! transactional ids that belong to the partition.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::machine_scale;
use highwater_coordinator::shard::host::shards::Shards;
use highwater_coordinator::shard::host::{LoadStep, Shard};
use highwater_coordinator::shard::{Machine, Retentions};
use tokio::runtime::Handle;
use tokio::time::{sleep, sleep_until};
use tracing::{error, info, warn};

use super::{committed_offsets, group_watch, idle_queues, markers, unclean_elections};
use crate::controller::millis;
use crate::resources::spawn::{self, Threads};
use crate::service::decisions::{Now, lend_id};
use crate::shared::Shared;

/// Interval at which coordinators check sessions and timeouts, and compute assignments.
const TICK: Duration = Duration::from_millis(100);
/// The same after [`REST_AFTER`] without a request or new metadata.
const TICK_AT_REST: Duration = Duration::from_millis(500);
const REST_AFTER: Duration = Duration::from_secs(5);
/// Without shards nothing is due. New ones come with new metadata, unless their logs had to wait for disk space.
const TICK_WITHOUT_SHARDS: Duration = Duration::from_secs(5);

/// Bytes of the log that a load reads at a time, so that all loads make progress and ticks go on between them.
const LOAD_STEP_BYTES: usize = 1 << 20;

/// Pause after a log could not be read.
const LOAD_PAUSE: Duration = Duration::from_secs(1);

/// Number of threads for loads and ticks, to be multiplied by [`machine_scale`].
const BLOCKING_THREADS: usize = 4;

/// Time limit for the tasks to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The running tasks of the coordinators, on a runtime of their own: assignments of large groups take time that neither
/// clients nor the cluster's heartbeats can spare.
#[derive(Debug)]
pub(crate) struct CoordinatorTasks {
    threads: Threads,
}

impl CoordinatorTasks {
    /// `last_known` is the metadata with which the broker has started.
    pub(crate) fn start(shared: &Arc<Shared>, last_known: Arc<ClusterImage>) -> io::Result<Self> {
        let scale = shared
            .resources
            .limits
            .machine
            .scale_within_memory(machine_scale());
        let threads = Threads::start("hw-coordinate", 1, BLOCKING_THREADS * scale)?;
        let runtime = threads.handle();
        let peers = shared.cluster.bulk_peers()(runtime);
        shared.coordinators.set_peers(peers);
        start(runtime, shared, shared.coordinators.groups(), |_, _| {});
        start(runtime, shared, shared.coordinators.schemas(), |_, _| {});
        let transactions = shared.coordinators.transactions();
        start(runtime, shared, transactions, |shared, shard| {
            spawn::here(markers::write_all(Arc::clone(shared), Arc::clone(shard)));
        });
        let ids = Arc::clone(shared);
        spawn::on(runtime, async move {
            ids.cluster.producer_ids.keep_some().await;
        });
        spawn::on(runtime, group_watch::run(Arc::clone(shared)));
        spawn::on(
            runtime,
            committed_offsets::follow_log_starts(Arc::clone(shared)),
        );
        let elections = unclean_elections::run(Arc::clone(shared), last_known);
        spawn::on(runtime, elections);
        spawn::on(runtime, idle_queues::run(Arc::clone(shared)));
        Ok(Self { threads })
    }

    pub(crate) async fn stop(self) {
        if self.threads.stop(STOP_TIMEOUT).await.is_err() {
            error!("a task of the coordinators panicked");
        }
    }
}

/// Called for each coordinator that begins to serve.
type OnLoaded<M> = fn(&Arc<Shared>, &Arc<Shard<M>>);

/// Starts the tasks of one kind of coordinators.
fn start<M>(runtime: &Handle, shared: &Arc<Shared>, shards: &Arc<Shards<M>>, on_loaded: OnLoaded<M>)
where
    M: Machine<Settings: Send + Sync, Request: Send, Reply: Send, Record: Send> + Send + 'static,
{
    let delivering = Arc::clone(shards);
    spawn::on(runtime, async move {
        loop {
            delivering.progressed().await;
            delivering.deliver();
        }
    });
    let keeping = keep(Arc::clone(shared), Arc::clone(shards), on_loaded);
    spawn::on(runtime, keeping);
}

/// Follows the roles of this broker, and lets the coordinators do what is due.
async fn keep<M>(shared: Arc<Shared>, shards: Arc<Shards<M>>, on_loaded: OnLoaded<M>)
where
    M: Machine<Settings: Send + Sync, Request: Send, Reply: Send, Record: Send> + Send + 'static,
{
    let mut published = shared.cluster.metadata.watch();
    let (mut ticked_at, mut busy_at) = (Instant::now(), Instant::now());
    let mut requests = 0;
    let mut is_due = false;
    loop {
        for shard in shards.follow_roles(
            &shared.cluster.metadata.image(),
            &shared.replicas.partitions,
        ) {
            spawn::here(load(Arc::clone(&shared), shard, on_loaded));
        }
        let all = shards.all();
        let has_shards = !all.is_empty();
        if std::mem::take(&mut is_due) {
            ticked_at = Instant::now();
            let shared = Arc::clone(&shared);
            if has_shards && let Err(error) = spawn::blocking(move || tick(&shared, &all)).await {
                error!(%error, "the coordinators were not checked");
            }
        }
        let (count, requested) = shared.coordinators.watch_requests();
        if std::mem::replace(&mut requests, count) != count {
            busy_at = Instant::now();
        }
        let is_resting = busy_at.elapsed() >= REST_AFTER;
        let pause = match (has_shards, is_resting) {
            (false, _) => TICK_WITHOUT_SHARDS,
            (true, true) => TICK_AT_REST,
            (true, false) => TICK,
        };
        tokio::select! {
            () = sleep_until((ticked_at + pause).into()) => is_due = true,
            () = requested, if is_resting => {}
            changed = published.changed() => {
                if changed.is_err() {
                    return;
                }
                busy_at = Instant::now();
            }
        }
    }
}

/// Sessions and timeouts count only while this broker has a lease: otherwise another one may be the coordinator, and hear
/// from those who seem silent here. A short lapse only skips the tick: a pause restarts all timeouts, so repeated ones would
/// let a dead member keep its partitions.
fn tick<M: Machine>(shared: &Shared, shards: &[Arc<Shard<M>>]) {
    let config = &shared.replicas.agreed().config.coordinators;
    let retentions = Retentions {
        offsets_ms: millis(config.offsets_retention),
        transactional_ids_ms: millis(config.transactional_id_expiration),
    };
    for shard in shards {
        if shared.cluster.lease.is_valid() && shard.set_retentions(retentions) {
            // For each shard anew: one that has decided with newer metadata in the meantime would ignore deletions of topics.
            let now = Now::of(shared);
            lend_id::<M, _>(&shared.cluster, &shared.security, |id| {
                ((), shard.tick(&now.at(id)))
            });
        } else if shared.cluster.lease.loss().is_some() {
            shard.pause();
        }
    }
}

async fn load<M>(shared: Arc<Shared>, shard: Arc<Shard<M>>, on_loaded: OnLoaded<M>)
where
    M: Machine<Settings: Send + Sync, Request: Send, Reply: Send, Record: Send> + Send + 'static,
{
    let began = Instant::now();
    let (topic, partition) = (shard.partition().topic().clone(), shard.index());
    loop {
        let step = {
            let (shared, shard) = (Arc::clone(&shared), Arc::clone(&shard));
            spawn::blocking(move || shard.load_step(LOAD_STEP_BYTES, &Now::of(&shared).at(None)))
        };
        match step.await {
            Ok(LoadStep::More) => {}
            // The leader epoch ended before the load did.
            Ok(LoadStep::Done) if shard.is_over() => return,
            Ok(LoadStep::Done) => {
                let took = began.elapsed();
                shared.metrics.coordinators().loaded(took);
                info!(%topic, %partition, epoch = %shard.epoch(), load_ms = took.as_millis() as u64, "coordinator loaded");
                on_loaded(&shared, &shard);
                return;
            }
            Ok(LoadStep::Failed(error)) => {
                warn!(%topic, %partition, error, "the log of a coordinator cannot be read; trying again");
                sleep(LOAD_PAUSE).await;
            }
            Ok(LoadStep::Unreadable(reason)) => {
                error!(%topic, %partition, reason, "a coordinator is unavailable");
                return;
            }
            Err(error) => {
                error!(%topic, %partition, %error, "the load of a coordinator failed; trying again");
                sleep(LOAD_PAUSE).await;
            }
        }
    }
}
