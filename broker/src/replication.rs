//! The tasks for replication: fetching from leaders, proposing in-sync replicas, and bringing the replicas of
//! this broker into line with the metadata.

mod isr_proposer;
mod replica_fetcher;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::metadata::partition_health::LeaderEvents;
use highwater_protocol::ids::BrokerEpoch;
use highwater_quorum::Applied;
use highwater_replica::following::Following;
use highwater_replica::reconcile::{OpenedPartition, Reconcile, ReconcileDeps};
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{error, info};

use self::isr_proposer::IsrProposer;
use self::replica_fetcher::{FetcherDeps, ReplicaFetchers};
use crate::cluster::identity::Stage;
use crate::cluster::lease;
use crate::resources::machine::cores;
use crate::resources::spawn;
use crate::shared::Shared;
use crate::shared::replicas::Replicas;

/// Interval at which offline replicas are checked: whether they can be rebuilt now, or whether the
/// disk has space again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Number of threads for role changes of many partitions. They mostly wait for the disk.
const ROLE_THREADS: usize = 16;

/// The running tasks.
#[derive(Debug)]
pub(crate) struct Replication {
    stop: DropGuard,
    fetchers: ReplicaFetchers,
}

/// Creates the reconciliation of this broker with the metadata.
pub(crate) fn reconcile(shared: &Arc<Shared>) -> Reconcile {
    Reconcile::new(ReconcileDeps {
        node: shared.cluster.node_id,
        incarnation: shared.membership.incarnation,
        engine: Arc::clone(&shared.replicas.engine),
        partitions: Arc::clone(&shared.replicas.partitions),
        following: Arc::new(Following::default()),
        settings: Arc::clone(&shared.replicas.settings),
        lag_time_max: shared.config.replication.lag_time_max,
        threads: ROLE_THREADS,
        // After a recovery the metadata may never learn of what was lost, so this holds for good.
        is_newcomer: shared.cluster.identity.stage != Stage::Member
            || shared.cluster.identity.quorum.number() > 0,
    })
}

impl Replication {
    /// Starts the tasks: the fetchers on their own threads, the proposer on `runtime`.
    pub(crate) fn start(
        shared: &Arc<Shared>,
        reconcile: &Reconcile,
        runtime: &Handle,
    ) -> io::Result<Self> {
        let stop = CancellationToken::new();
        let cell = Arc::clone(&shared.membership.broker_epoch);
        let broker_epoch: Arc<dyn Fn() -> Option<BrokerEpoch> + Send + Sync> =
            Arc::new(move || Some(cell.get()).filter(|epoch| *epoch != BrokerEpoch::ZERO));
        let client = Arc::clone(&shared.cluster.controller_client);
        let proposer = IsrProposer {
            node: shared.cluster.node_id,
            broker_epoch: Arc::clone(&broker_epoch),
            partitions: Arc::clone(&shared.replicas.partitions),
            lag_time_max: shared.config.replication.lag_time_max,
            outlook: shared.cluster.health.watch(),
            call: Arc::new(move |request, timeout| {
                let client = Arc::clone(&client);
                Box::pin(async move { client.call(request, timeout).await })
            }),
            counters: Arc::clone(shared.metrics.replication()),
            stop: stop.clone(),
        };
        spawn::on(runtime, proposer.run());
        let applied = shared.cluster.quorum.watch_applied();
        // Appends date their segments, so they wait until the cluster has checked this broker's clock.
        let clock = Arc::clone(&shared.clock);
        let deps = FetcherDeps {
            node: shared.cluster.node_id,
            broker_epoch: Arc::new(move || broker_epoch().filter(|_| clock.is_checked())),
            image: Arc::new(move || Arc::clone(&applied.borrow().image)),
            following: Arc::clone(reconcile.following()),
            engine: Arc::clone(&shared.replicas.engine),
            clock: Arc::clone(&shared.clock),
            counters: Arc::clone(shared.metrics.replication()),
            disk: Arc::clone(&shared.replicas.disk),
            replication: shared.config.replication.clone(),
            cores: cores(),
        };
        let peers = shared.cluster.bulk_peers();
        // A fetch must not be given up long before its follower would leave the ISR.
        let timeout_min = shared.config.replication.lag_time_max / 2;
        let fetchers = ReplicaFetchers::start(deps, move |handle| {
            let peers = peers(handle);
            Arc::new(move |node, request, timeout| {
                let peers = Arc::clone(&peers);
                let timeout = peers.stretched(timeout).max(timeout_min);
                Box::pin(async move { peers.call(node, &request, timeout).await })
            })
        })?;
        let stop = stop.drop_guard();
        Ok(Self { stop, fetchers })
    }

    /// Ends the tasks after they have finished the current appends.
    pub(crate) async fn stop(self) {
        let Self { stop, fetchers } = self;
        drop(stop);
        if spawn::blocking(move || fetchers.shutdown()).await.is_err() {
            error!("a task of the fetchers panicked");
        }
    }
}

/// Takes over the logs that were opened at the start. Then applies every new image to this broker, and
/// publishes it.
pub(crate) async fn follow_metadata(
    shared: Arc<Shared>,
    reconcile: Reconcile,
    opened: Vec<OpenedPartition>,
) {
    let reconcile = Arc::new(reconcile);
    tokio::select! {
        () = give_up_leaderships(Arc::clone(&shared), Arc::clone(&reconcile)) => {}
        () = take_roles(shared, reconcile, opened) => {}
    }
}

/// Gives up leaderships as soon as other brokers have them, even while the new roles of an earlier
/// image are still being set up, and reports that to the lease.
async fn give_up_leaderships(shared: Arc<Shared>, reconcile: Arc<Reconcile>) {
    let mut applied = shared.cluster.quorum.watch_applied();
    let mut before = Arc::new(ClusterImage::default());
    loop {
        let now = Arc::clone(&applied.borrow_and_update());
        let (reconcile, after) = (Arc::clone(&reconcile), Arc::clone(&now.image));
        // This may wait for a partition whose log is being truncated.
        let work = spawn::blocking(move || {
            reconcile.give_up_leaderships(&before, &after);
            after
        });
        before = match work.await {
            Ok(after) => after,
            Err(error) => {
                error!(%error, "leaderships can no longer be given up; this broker stops serving when its lease expires");
                shared.cluster.lease.end();
                return;
            }
        };
        let me = (shared.cluster.node_id, shared.membership.broker_epoch());
        let peer_leases = &shared.membership.peer_leases;
        peer_leases.on_image(me, &shared.cluster.lease, now.index, &now.image);
        shared.cluster.metadata.gave_up_leaderships(now.index);
        if applied.changed().await.is_err() {
            return;
        }
    }
}

async fn take_roles(shared: Arc<Shared>, reconcile: Arc<Reconcile>, opened: Vec<OpenedPartition>) {
    let mut applied = shared.cluster.quorum.watch_applied();
    let mut opened = Some(opened);
    let mut before = Arc::new(ClusterImage::default());
    loop {
        let now = Arc::clone(&applied.borrow_and_update());
        let (state, reconciling) = (Arc::clone(&shared), Arc::clone(&reconcile));
        let (after, opened) = (Arc::clone(&now), opened.take());
        let work = spawn::blocking(move || step(&state, &reconciling, &before, &after, opened));
        if let Err(error) = work.await {
            error!(%error, "the metadata can no longer be applied; this broker stops serving when its lease expires");
            shared.cluster.lease.end();
            return;
        }
        before = Arc::clone(&now.image);
        tokio::select! {
            changed = applied.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = until_retry_is_due(&shared.replicas, &reconcile) => {}
        }
    }
}

/// A replica outside the ISR goes offline without any change of the metadata, so only this wait can lead to its rebuild.
async fn until_retry_is_due(replicas: &Replicas, reconcile: &Reconcile) {
    loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        if replicas.partitions.has_offline() || reconcile.has_unfinished() {
            return;
        }
    }
}

/// The step from one image to the next. Needs the disk.
fn step(
    shared: &Shared,
    reconcile: &Reconcile,
    before: &ClusterImage,
    now: &Applied,
    opened: Option<Vec<OpenedPartition>>,
) {
    let image = &now.image;
    shared
        .replicas
        .engine
        .on_producer_ids(image.producer_id_next());
    let publish = || {
        shared
            .cluster
            .metadata
            .publish(now.index, Arc::clone(image));
    };
    match opened {
        Some(opened) => {
            reconcile.start(image, opened, &lease::now);
            publish();
        }
        None => reconcile.apply(before, image, &lease::now, publish),
    }
    reconcile.finish(image, &lease::now);
    if !reconcile.has_unsynced() {
        shared.cluster.metadata.report(now.index);
    }
    let events = LeaderEvents::between(before, image, shared.cluster.node_id);
    shared.metrics.replication().leader_events(events);
    // The controller must know about these replicas before any of them is rebuilt. Until then it may rely
    // on them.
    reconcile.note_unused(image);
    let offline = shared.replicas.partitions.offline();
    let has_offline = !offline.is_empty();
    shared.membership.heartbeats.nudge_about(offline);
    if has_offline {
        let begun = reconcile.rebuild_all(image, &lease::now);
        if begun > 0 {
            info!(replicas = begun, "rebuilding replicas from their leaders");
        }
    }
    let me = image.broker(shared.cluster.node_id);
    // The controller waits for this position before it unfences the broker, or takes it out of the ISRs.
    if me.is_some_and(|own| own.fenced || own.shutting_down) {
        shared.membership.heartbeats.nudge();
    }
}
