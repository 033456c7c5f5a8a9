//! The coordinators on this broker: the tasks and the time around [`Shards`].
//!
//! A broker that becomes the leader of a partition of an internal topic loads its coordinator, and then serves the groups or
//! transactional ids that belong to the partition. Requests come through `api/coordinated.rs`.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use highwater_config::CoordinatorConfig;
use highwater_config::SecurityMode;
use highwater_coordination::cluster_image::ClusterImage;
use highwater_coordination::groups::{GroupSettings, Groups};
use highwater_coordination::shard::{At, Machine};
use highwater_coordination::transactions::{Settings as TransactionSettings, Transactions};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, ProducerId};
use highwater_protocol::messages::CoordinatorKind;
use highwater_protocol::producer_owner::ProducerOwner;
use highwater_replica::refusal::Refusal;
use highwater_replica::shard::{Accepted, LoadStep, MayAppend, Shard, not_coordinator};
use highwater_replica::shards::Shards;
use tokio::runtime::Runtime;
use tokio::sync::Notify;
use tokio::time::{sleep, sleep_until};
use tracing::{error, info, warn};

use crate::controller::millis;
use crate::disk_space::{DiskSpace, Writers};
use crate::group_watch::{self, GroupLags};
use crate::lease;
use crate::markers;
use crate::peers::Peers;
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

/// Number of threads for loads and ticks.
const BLOCKING_THREADS: usize = 4;

/// Time limit for the tasks to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// All coordinators of this broker.
#[derive(Debug)]
pub(crate) struct Coordinators {
    groups: Arc<Shards<Groups>>,
    transactions: Arc<Shards<Transactions>>,
    lags: ArcSwap<GroupLags>,
    /// Number of requests so far, and the signal of each that ends a rest.
    requests: AtomicU64,
    asked: Notify,
    /// Connections to the coordinators and partition leaders on other brokers.
    peers: OnceLock<Arc<Peers>>,
}

impl Coordinators {
    /// `group_bytes_max`: maximum size of the groups of one coordinator.
    pub(crate) fn new(
        config: &CoordinatorConfig,
        group_bytes_max: usize,
        disk: &Arc<DiskSpace>,
    ) -> Self {
        let disk = Arc::clone(disk);
        // Their logs are compacted, so they may use the space that followers may use.
        let may_append: MayAppend = Arc::new(move || disk.writers() >= Writers::Followers);
        let groups = GroupSettings {
            offsets_retention_ms: millis(config.offsets_retention),
            assignment_interval_ms: millis(config.assignment_interval),
            bytes_max: group_bytes_max,
        };
        let transactions = TransactionSettings {
            timeout_ms_max: u32::try_from(millis(config.transaction_timeout_max))
                .unwrap_or(u32::MAX),
            expiration_ms: i64::try_from(millis(config.transactional_id_expiration))
                .unwrap_or(i64::MAX),
            ..TransactionSettings::default()
        };
        Self {
            groups: Arc::new(Shards::new(
                CoordinatorKind::Group,
                groups,
                Arc::clone(&may_append),
            )),
            transactions: Arc::new(Shards::new(
                CoordinatorKind::Transaction,
                transactions,
                may_append,
            )),
            lags: ArcSwap::default(),
            requests: AtomicU64::new(0),
            asked: Notify::new(),
            peers: OnceLock::new(),
        }
    }

    /// How far the groups are behind, as the partition leaders have said last.
    pub(crate) fn lags(&self) -> Arc<GroupLags> {
        self.lags.load_full()
    }

    pub(crate) fn set_lags(&self, lags: GroupLags) {
        self.lags.store(Arc::new(lags));
    }

    /// The coordinators of consumer groups.
    pub(crate) fn groups(&self) -> &Arc<Shards<Groups>> {
        &self.groups
    }

    /// The coordinators of transactions.
    pub(crate) fn transactions(&self) -> &Arc<Shards<Transactions>> {
        &self.transactions
    }

    /// Connections to the other brokers, for messages about transactions.
    ///
    /// # Errors
    /// `Busy` while the broker starts.
    pub(crate) fn peers(&self) -> Result<&Arc<Peers>, Refusal> {
        self.peers.get().ok_or_else(|| Refusal {
            code: ErrorCode::Busy,
            message: "the broker is starting".to_owned(),
        })
    }
}

/// The circumstances of decisions: one time and one image of the cluster.
pub(crate) struct Now {
    index: u64,
    image: Arc<ClusterImage>,
    wall: highwater_protocol::ids::Timestamp,
    now: highwater_coordination::moment::Moment,
}

impl Now {
    pub(crate) fn of(shared: &Shared) -> Self {
        let (index, image) = shared.metadata.with_index();
        Self {
            index,
            image,
            wall: shared.clock.now(),
            now: lease::now(),
        }
    }

    pub(crate) fn image(&self) -> &ClusterImage {
        &self.image
    }

    /// For a decision that may use this producer id.
    pub(crate) fn at(&self, fresh_id: Option<ProducerId>) -> At<'_> {
        At {
            now: self.now,
            wall: self.wall,
            cluster: &self.image,
            cluster_index: self.index,
            // The shard replaces it by its own.
            epoch: LeaderEpoch::ZERO,
            fresh_id,
        }
    }
}

/// The running tasks of the coordinators, on a runtime of their own: assignments of large groups take time that neither
/// clients nor the cluster's heartbeats can spare.
#[derive(Debug)]
pub(crate) struct CoordinatorTasks {
    runtime: Option<Runtime>,
}

impl CoordinatorTasks {
    pub(crate) fn start(shared: &Arc<Shared>) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(BLOCKING_THREADS)
            .enable_all()
            .thread_name("hw-coordinate")
            .build()?;
        let peers = shared.bulk_peers()(runtime.handle());
        shared.coordinators.peers.get_or_init(|| peers);
        start(&runtime, shared, shared.coordinators.groups(), |_, _| {});
        let transactions = shared.coordinators.transactions();
        start(&runtime, shared, transactions, |shared, shard| {
            tokio::spawn(markers::write_all(Arc::clone(shared), Arc::clone(shard)));
        });
        let ids = Arc::clone(shared);
        runtime.spawn(async move { ids.producer_ids.keep_some().await });
        runtime.spawn(group_watch::run(Arc::clone(shared)));
        Ok(Self {
            runtime: Some(runtime),
        })
    }

    pub(crate) async fn stop(mut self) {
        if let Some(runtime) = self.runtime.take() {
            let ended = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(STOP_TIMEOUT));
            if ended.await.is_err() {
                error!("a task of the coordinators panicked");
            }
        }
    }
}

impl Drop for CoordinatorTasks {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // A runtime must not block a thread of another runtime.
            runtime.shutdown_background();
        }
    }
}

/// Called for each coordinator that begins to serve.
type OnLoaded<M> = fn(&Arc<Shared>, &Arc<Shard<M>>);

/// Starts the tasks of one kind of coordinators.
fn start<M>(
    runtime: &Runtime,
    shared: &Arc<Shared>,
    shards: &Arc<Shards<M>>,
    on_loaded: OnLoaded<M>,
) where
    M: Machine<Settings: Send + Sync, Request: Send, Reply: Send, Record: Send> + Send + 'static,
{
    let delivering = Arc::clone(shards);
    runtime.spawn(async move {
        loop {
            delivering.progressed().await;
            delivering.deliver();
        }
    });
    runtime.spawn(keep(Arc::clone(shared), Arc::clone(shards), on_loaded));
}

/// Follows the roles of this broker, and lets the coordinators do what is due.
async fn keep<M>(shared: Arc<Shared>, shards: Arc<Shards<M>>, on_loaded: OnLoaded<M>)
where
    M: Machine<Settings: Send + Sync, Request: Send, Reply: Send, Record: Send> + Send + 'static,
{
    let mut published = shared.metadata.watch();
    let (mut ticked_at, mut busy_at) = (Instant::now(), Instant::now());
    let mut requests = 0;
    let mut is_due = false;
    loop {
        for shard in shards.follow_roles(&shared.metadata.image(), &shared.partitions) {
            tokio::spawn(load(Arc::clone(&shared), shard, on_loaded));
        }
        let all = shards.all();
        let has_shards = !all.is_empty();
        if std::mem::take(&mut is_due) {
            ticked_at = Instant::now();
            let shared = Arc::clone(&shared);
            if has_shards
                && let Err(error) = tokio::task::spawn_blocking(move || tick(&shared, &all)).await
            {
                error!(%error, "the coordinators were not checked");
            }
        }
        // Before the count is read, so that no request is missed.
        let asked = shared.coordinators.asked.notified();
        let count = shared.coordinators.requests.load(Ordering::SeqCst);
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
            () = asked, if is_resting => {}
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
/// from those who seem silent here.
fn tick<M: Machine>(shared: &Shared, shards: &[Arc<Shard<M>>]) {
    for shard in shards {
        if shared.lease.is_valid() {
            // For each shard anew: one that has decided with newer metadata in the meantime would ignore deletions of topics.
            let now = Now::of(shared);
            lend_id::<M, _>(shared, |id| ((), shard.tick(&now.at(id))));
        } else {
            shard.pause();
        }
    }
}

/// Lets a shard decide on a request.
pub(crate) fn ask<M: Machine>(
    shared: &Shared,
    shard: &Shard<M>,
    request: M::Request,
    now: &Now,
) -> Result<Accepted<M>, Refusal> {
    // The lease is checked again before the response. This first check avoids changes that the next coordinator would not
    // have.
    if !shared.lease.is_valid() {
        return Err(not_coordinator());
    }
    shared.coordinators.requests.fetch_add(1, Ordering::SeqCst);
    shared.coordinators.asked.notify_waiters();
    lend_id::<M, _>(shared, |id| {
        let accepted = shard.request(request, &now.at(id));
        let took_id = accepted
            .as_ref()
            .is_ok_and(|accepted| accepted.took_fresh_id);
        (accepted, took_id)
    })
}

/// Lends a producer id to a decision, if decisions of these coordinators need any. `decide` returns whether it took the id.
fn lend_id<M: Machine, T>(
    shared: &Shared,
    decide: impl FnOnce(Option<ProducerId>) -> (T, bool),
) -> T {
    if M::NEEDS_IDS {
        let owned = |serial: ProducerId| match shared.config.security_mode() {
            SecurityMode::Off => serial,
            _ => serial.owned_by(ProducerOwner::TransactionalId),
        };
        shared.producer_ids.lend(|serial| decide(serial.map(owned)))
    } else {
        decide(None).0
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
            tokio::task::spawn_blocking(move || {
                shard.load_step(LOAD_STEP_BYTES, &Now::of(&shared).at(None))
            })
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
