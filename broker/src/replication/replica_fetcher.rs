//! Replica fetchers: two tasks per broker that leads partitions which this broker follows. One fetches for the replicas that
//! are in sync, and one for those that are catching up.
//!
//! ```text
//! Following   the followed partitions, by leader: written by reconcile, read by the tasks
//! source      sends long-polling fetches to one leader, and applies the responses
//!   +- Fetcher     decides what each fetch has (`highwater_replica::fetcher`)
//!   +- report      reports durable ends to the leader at once, beside the long poll
//! threads     how many threads receive and append, by the number of cores
//! throttle    limits the bytes per second for partitions that are not in sync, and for moves
//! ```
//!
//! Each kind of fetcher has its own threads and connections, where its tasks verify and append the records of other brokers. So neither
//! clients nor heartbeats wait for that, and no acknowledgement waits for a backlog. A task appends a response before it asks for the
//! next one, because a fetch tells the leader where the logs end. Several threads append a large response together, so one fetch
//! session and one connection for each leader can keep many cores busy.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::ReplicationConfig;
use highwater_protocol::ids::{BrokerEpoch, NodeId};
use highwater_protocol::messages::{FetchRequest, FetchResponse};
use highwater_replica::following::{FetcherKind, Following};
use highwater_storage::Engine;
use highwater_transport::RequestError;
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::resources::clock::Clock;
use crate::resources::disk_space::DiskSpace;
use crate::resources::spawn::Threads;
use crate::telemetry::metrics::ReplicationCounters;

mod source;
#[cfg(test)]
mod tests;
mod threads;
mod throttle;

use threads::ThreadCounts;
use throttle::Throttle;

/// How long a shutdown waits for work on the disk.
const STOP_MAX: Duration = Duration::from_secs(5);

/// The response to a fetch.
pub(crate) type Fetching = BoxFuture<'static, Result<FetchResponse, RequestError>>;

/// Sends a fetch to a broker, and waits for the response up to the given time.
pub(crate) type FetchCall = Arc<dyn Fn(NodeId, FetchRequest, Duration) -> Fetching + Send + Sync>;

/// The parts of the broker that the fetchers work with.
#[derive(Clone)]
pub(crate) struct FetcherDeps {
    pub(crate) node: NodeId,
    /// This broker's current broker epoch; `None` while it is not registered or does not know the cluster's time, and then
    /// nothing is fetched.
    pub(crate) broker_epoch: Arc<dyn Fn() -> Option<BrokerEpoch> + Send + Sync>,
    /// The latest metadata, which has the throttles of moves.
    pub(crate) image: Arc<dyn Fn() -> Arc<ClusterImage> + Send + Sync>,
    pub(crate) following: Arc<Following>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) clock: Arc<Clock>,
    pub(crate) counters: Arc<ReplicationCounters>,
    pub(crate) disk: Arc<DiskSpace>,
    pub(crate) replication: ReplicationConfig,
    /// The cores of the machine, from which the numbers of threads follow.
    pub(crate) cores: usize,
}

/// State that the tasks share.
struct Shared {
    deps: FetcherDeps,
    /// By [`FetcherKind`].
    calls: [FetchCall; 2],
    /// See [`ThreadCounts::appenders`].
    appenders: usize,
    /// For the backlog of all replicas that are behind.
    throttle: Throttle,
    /// For all bytes of those of them that moves add.
    moves: Throttle,
    stop: CancellationToken,
}

/// The running fetchers.
#[derive(Debug)]
pub(crate) struct ReplicaFetchers {
    /// Before the threads, so that a drop cancels the tasks first.
    stop: DropGuard,
    /// By [`FetcherKind`].
    threads: [Threads; 2],
}

impl ReplicaFetchers {
    /// Starts the threads. `transport` creates the connections of one kind of fetcher to other brokers, on its runtime.
    ///
    /// # Errors
    /// No thread could be started.
    pub(crate) fn start(
        deps: FetcherDeps,
        transport: impl Fn(&Handle) -> FetchCall,
    ) -> io::Result<Self> {
        let counts = ThreadCounts::for_cores(deps.cores);
        let start = |name| Threads::start(name, counts.workers, counts.blocking_max);
        let threads = [start("hw-replica")?, start("hw-catch-up")?];
        let handles = threads.each_ref().map(|one| one.handle().clone());
        let stop = CancellationToken::new();
        let shared = Arc::new(Shared {
            calls: handles.each_ref().map(transport),
            appenders: counts.appenders,
            throttle: Throttle::new(deps.replication.catchup_rate),
            moves: Throttle::new(None),
            stop: stop.clone(),
            deps,
        });
        threads[0].handle().spawn(run(shared, handles));
        let stop = stop.drop_guard();
        Ok(Self { stop, threads })
    }

    /// Ends the tasks after they have finished the current appends. Blocks for a moment, so it must not be
    /// called on a thread that others wait for.
    pub(crate) fn shutdown(self) {
        drop(self.stop);
        for threads in self.threads {
            threads.stop_blocking(STOP_MAX);
        }
    }
}

/// Starts the tasks for every new leader. They stay: their number follows that of the brokers.
async fn run(shared: Arc<Shared>, fetcher_kinds: [Handle; 2]) {
    let mut known = std::collections::BTreeSet::new();
    loop {
        for source in shared.deps.following.sources() {
            if known.insert(source.leader()) {
                for (fetcher_kind, threads) in FetcherKind::ALL.into_iter().zip(&fetcher_kinds) {
                    threads.spawn(source::run(
                        Arc::clone(&shared),
                        Arc::clone(&source),
                        fetcher_kind,
                    ));
                }
                tokio::spawn(source::report(Arc::clone(&shared), source));
            }
        }
        tokio::select! {
            () = shared.stop.cancelled() => return,
            () = shared.deps.following.new_leader() => {}
        }
    }
}
