//! A broker from start to end.
//!
//! ```text
//! hw-control   owns everything below; its runtime accepts connections, serves the admin endpoint
//!   |          and keeps house
//!   +- hw-net-0..n    one runtime each: connections (net/connection.rs), requests (api)
//!   |    +- hw-net-i-block   short-lived: cold reads, changes of topics
//!   +- hw-http        one runtime, with http.listen: producers that use HTTP (admin/produce.rs)
//!   +- hw-disk-turn   a few threads: look-ups of timestamps, trims (resources/disk_slices.rs)
//!   +- hw-cluster     one runtime: Raft, the controller, heartbeats, what images change here
//!   |                 (cluster_tasks.rs)
//!   +- hw-coordinate  one runtime: coordinators of groups; their logs are read by a few more threads
//!   |                 (tasks/coordinators.rs)
//!   +- hw-replica     one runtime: fetching from the leaders of followed partitions
//!   +- hw-catch-up    the same for the replicas that are not in sync
//!   +- hw-compact     compaction of logs, with low priority (tasks/compactor.rs)
//!   +- hw-tier        one runtime, with a store or a tiered topic: rounds, eviction, loads (tasks/tier.rs)
//!   +- hw-upload      one runtime: large uploads, with low priority (shared/tier/store.rs)
//!   +- storage threads       group commit, segments prepared ahead (crate storage)
//! ```
//!
//! A start opens the addresses, the data directory, the cluster (formation.rs, joining.rs) and
//! Raft, then everything that answers other brokers. After that it reports the end of its last
//! process (death_report.rs) while it recovers the partitions, registers, and sends the first
//! heartbeat that says "ready". Only then do the ports for applications open (ports.rs). A shutdown is the reverse: it hands
//! leaderships over, stops accepting connections, completes the requests in flight, ends the
//! cluster's tasks and the network threads, writes checkpoints, flushes, marks the directory clean,
//! and finally releases the lock.

mod cluster_tasks;
pub(crate) mod embedded;
pub(crate) mod embedded_builder;
pub(crate) mod embedded_cluster;
mod first_user;
mod http;
mod joining;
mod kafka_listeners;
mod lifetime;
pub(crate) mod opening;
mod ports;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use highwater_config::{BrokerConfig, Origins, SecurityMode};
use highwater_protocol::ids::{ClusterId, NodeId};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_storage::data_dir::pinned::PinnedDir;
use thiserror::Error;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use self::cluster_tasks::ClusterTasks;
use self::opening::{advertised, advertised_to_brokers};
use crate::admin;
use crate::admin::backend::Backend;
use crate::api::inspection::load;
use crate::api::login;
use crate::auth::certificates::{CertificateError, Certificates};
use crate::cluster::identity::IdentityError;
use crate::membership::formation::{FormationError, NewcomerListeners};
use crate::net::connection::Dialect;
use crate::net::listener;
use crate::net::network_thread::NetworkThread;
use crate::resources::machine::cores;
use crate::resources::spawn;
use crate::shared::cluster::Cluster;
use crate::shared::heartbeats::Wish;
use crate::shared::membership::Membership;
use crate::shared::readiness::{Phase, StartProgress};
use crate::shared::tier::store::TierStore;
use crate::shared::{Resources, Shared};
use crate::tasks::compactor::Compactor;
use crate::tasks::coordinators::CoordinatorTasks;
use crate::tasks::shortages::watch_resources;
use crate::tasks::storage_quotas::watch_storage;
use crate::tasks::{failed_syncs, housekeeping, journal, scrubber, tier};
use crate::telemetry::metrics::Metrics;

/// A boxed future that is also `Sync`, as the public futures of a broker must be.
type Boxed<T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + Sync>>;

/// The reason why a broker did not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration contradicts itself.
    #[error(transparent)]
    Config(#[from] highwater_config::ConfigErrors),
    /// The certificate files are unusable.
    #[error(transparent)]
    Certificates(#[from] CertificateError),
    /// The broker cannot listen on an address.
    #[error("cannot listen on {address} ({key}): {source}")]
    Listen {
        /// The setting.
        key: &'static str,
        /// The address.
        address: String,
        /// The cause.
        source: std::io::Error,
    },
    /// The audit log cannot be written.
    #[error("cannot open the audit log (audit.file): {0}")]
    Audit(#[source] std::io::Error),
    /// The data directory cannot be created.
    #[error("cannot create the data directory {}: {source}", path.display())]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The data directory cannot be opened: locked by another broker, or damaged.
    #[error("data directory {}: {source}", path.display())]
    Storage {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: highwater_storage::OpenError,
    },
    /// The path of the data directory leads elsewhere than when the broker opened it.
    #[error(
        "{} is no longer the data directory that this broker opened: a volume was mounted or unmounted there, or the \
         directory was moved or removed. The broker stops, and has written nothing to what is there now. Start it again \
         when the right volume is mounted. If it is a single broker, the records that it has acknowledged are only in \
         the former directory: see docs/operating/REPAIRS.md, \"A volume was mounted late\"",
        .0.display()
    )]
    Displaced(PathBuf),
    /// The directory belongs to another node, or its identity is damaged.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// No cluster was formed or joined.
    #[error(transparent)]
    Formation(#[from] FormationError),
    /// The metadata quorum's files are unusable, or belong to another cluster.
    #[error("metadata: {0}")]
    Quorum(String),
    /// The cluster rejects this broker.
    #[error("the cluster rejected this broker: {0}")]
    Register(String),
    /// A broker of the cluster runs a release that is too old.
    #[error("{0}. The data directory is untouched")]
    OlderBroker(String),
    /// The cluster has never had a user, and the password of the first one cannot be read.
    #[error("security.first.user.password.file: {0}")]
    FirstUser(String),
    /// Other brokers could not reach this one.
    #[error(
        "cluster.seeds is set and listen is {listen}, to which other brokers cannot connect; \
         set advertised.listen"
    )]
    NotReachable {
        /// The configured address.
        listen: String,
    },
    /// A thread or a runtime could not be created.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// The start was aborted, because it panicked or its caller is gone.
    #[error("the start was aborted; see the log")]
    Aborted,
    /// The store's settings can never work. A store that is only unreachable does not stop a start.
    #[error("tier.store, tier.endpoint, tier.allow.http: {0}")]
    Store(String),
}

/// The reason why a broker did not stop cleanly. Acknowledged records are safe; the next start
/// recovers them.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ShutdownError {
    /// The data directory could not be flushed and marked clean.
    #[error("the data directory was not closed cleanly: {0}")]
    Storage(highwater_storage::StorageError),
    /// The broker's main thread panicked.
    #[error("the broker panicked; see the log")]
    Panicked,
}

/// A shutdown waits for a new controller for this number of election time-outs.
const ELECTIONS_AWAITED: u32 = 4;

/// How a broker ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Orderly,
    /// Like a killed process: nothing is completed, flushed or marked.
    Abrupt,
}

/// A broker to be started.
#[derive(Debug)]
pub struct Broker;

/// The inputs of a start.
#[derive(Debug, Clone)]
struct Launch {
    config: BrokerConfig,
    origins: Origins,
    /// The versions of the metadata that the build supports. Tests of upgrades choose others.
    known: MetadataVersions,
    progress: StartProgress,
    /// `None`: as many as suit the machine.
    compaction_threads: Option<usize>,
    /// The data directory, from the first attempt on. What one attempt has found out holds for no other directory.
    pinned: Arc<OnceLock<PinnedDir>>,
    /// The pause before this start, if it is a restart.
    pause: Duration,
}

impl Launch {
    fn new(config: BrokerConfig, known: MetadataVersions) -> Self {
        Self {
            config,
            origins: Origins::default(),
            known,
            progress: StartProgress::default(),
            compaction_threads: None,
            pinned: Arc::default(),
            pause: Duration::ZERO,
        }
    }
}

/// A running broker. Dropping it without [`RunningBroker::shutdown`] ends it like a crash.
#[derive(Debug)]
pub struct RunningBroker {
    started: Started,
    ending: watch::Sender<Option<Ending>>,
    control: Option<JoinHandle<Result<(), ShutdownError>>>,
    /// For a restart.
    launch: Box<Launch>,
    since: Instant,
}

#[derive(Debug, Clone)]
struct Started {
    address: SocketAddr,
    admin_address: Option<SocketAddr>,
    services: http::Addresses,
    broker_address: Option<SocketAddr>,
    kafka_addresses: Vec<SocketAddr>,
    shared: Arc<Shared>,
    /// Cancelled when the broker needs a restart, or must end.
    failed: CancellationToken,
}

fn open_store(config: &BrokerConfig) -> Result<TierStore, StartError> {
    TierStore::new(config).map_err(|error| StartError::Store(error.to_string()))
}

/// Checks the settings of the store as a start does. Sends nothing.
///
/// # Errors
/// [`StartError::Store`]
pub fn check_store(config: &BrokerConfig) -> Result<(), StartError> {
    open_store(config).map(drop)
}

impl Broker {
    /// Starts a broker, and returns when it serves clients. The broker has its own threads, so any
    /// runtime may call this.
    ///
    /// # Errors
    /// [`StartError`]. Nothing keeps running after an error.
    ///
    /// # Cancel safety
    /// Dropping the future aborts the start.
    pub async fn start(config: BrokerConfig) -> Result<RunningBroker, StartError> {
        Self::start_with(config, Origins::default(), StartProgress::default()).await
    }

    /// Like [`Self::start`], with the sources of the settings, which the broker shows to administrators. Clones of
    /// `progress` show how far the start is.
    ///
    /// # Errors
    /// [`StartError`]. Nothing keeps running after an error.
    ///
    /// # Cancel safety
    /// Dropping the future aborts the start.
    pub async fn start_with(
        config: BrokerConfig,
        origins: Origins,
        progress: StartProgress,
    ) -> Result<RunningBroker, StartError> {
        let mut launch = Launch::new(config, MetadataVersions::KNOWN);
        (launch.origins, launch.progress) = (origins, progress);
        Self::launch(launch).await
    }
}

impl RunningBroker {
    /// The address for clients.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.started.address
    }

    /// The address for other brokers, unless security is off.
    #[must_use]
    pub fn broker_address(&self) -> Option<SocketAddr> {
        self.started.broker_address
    }

    /// Reads the certificate files now, and returns whether they have changed. Blocks.
    ///
    /// # Errors
    /// [`CertificateError`], which is also logged. The earlier files stay in force.
    pub fn reload_certificates(&self) -> Result<bool, CertificateError> {
        let certificates = self.started.shared.security.certificates.as_ref();
        certificates.ok_or(CertificateError::Off)?.reload()
    }

    /// The address of the admin endpoint, if there is one.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.started.admin_address
    }

    /// The URL of the schema registry, if this broker serves it over HTTP.
    #[must_use]
    pub fn schemas_url(&self) -> Option<String> {
        Some(self.url_of(self.started.services.schemas?))
    }

    /// The addresses for clients with Kafka's protocol, in the order of `kafka.listeners`.
    #[must_use]
    pub fn kafka_addresses(&self) -> &[SocketAddr] {
        &self.started.kafka_addresses
    }

    /// The node id of this broker.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.started.shared.cluster.node_id
    }

    /// The id of its cluster.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.started.shared.cluster.cluster_id
    }

    /// The number of voters in the metadata quorum, as far as this broker knows; `None` while the
    /// voters change.
    pub(crate) fn settled_voters(&self) -> Option<usize> {
        self.started.shared.cluster.quorum.settled_voters()
    }

    #[cfg(test)]
    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.started.shared
    }

    /// Changes the wall clock of the broker's machine, for tests. A single broker follows it at once, but after a jump of more
    /// than a minute it deletes nothing by age for 10 minutes. In a cluster the other clocks outvote it.
    pub fn jump_clock(&self, by_ms: i64) {
        self.started.shared.clock.jump(by_ms);
    }

    /// Adds the steps of this much time to the history of the load, to test that old events no longer count.
    pub fn age_load(&self, by: Duration) {
        let shared = &self.started.shared;
        // These reach the metrics up to a second late, and would then count as new.
        crate::tasks::group_watch::count_rebalances(shared);
        let step_ms = u128::from(highwater_protocol::messages::LOAD_STEP_MS);
        for _ in 0..by.as_millis() / step_ms {
            crate::api::inspection::load::step(shared, shared.clock.of_machine());
        }
    }

    /// Shuts the broker down cleanly: requests in flight are completed, all data is flushed, and
    /// the data directory is marked clean.
    ///
    /// # Errors
    /// [`ShutdownError`]. The broker has ended nevertheless.
    ///
    /// # Cancel safety
    /// Dropping the future does not stop the shutdown.
    pub async fn shutdown(mut self) -> Result<(), ShutdownError> {
        self.end(Ending::Orderly).await
    }

    /// Ends the broker like `kill -9`: no flush, no checkpoint, no marker. For tests of recovery.
    ///
    /// # Errors
    /// [`ShutdownError::Panicked`].
    pub async fn kill(mut self) -> Result<(), ShutdownError> {
        self.end(Ending::Abrupt).await
    }

    fn end(&mut self, ending: Ending) -> Boxed<Result<(), ShutdownError>> {
        self.ending.send_replace(Some(ending));
        let control = self.control.take();
        Box::pin(async move {
            let Some(control) = control else {
                return Ok(());
            };
            match spawn::blocking(move || control.join()).await {
                Ok(Ok(outcome)) => outcome,
                _ => Err(ShutdownError::Panicked),
            }
        })
    }
}

/// All parts of a running broker.
struct Control {
    shared: Arc<Shared>,
    stop_network: CancellationToken,
    acceptor: tokio::task::JoinHandle<Vec<NetworkThread>>,
    /// The tasks for housekeeping and scrubbing.
    chores: Vec<tokio::task::JoinHandle<()>>,
    compactor: Option<Compactor>,
    cluster: ClusterTasks,
    coordinators: Option<CoordinatorTasks>,
    admin: Option<admin::AdminServer>,
    services: http::Services,
}

impl Control {
    /// Starts everything. Parts that must be shut down are stored in `control` as soon as they run.
    async fn start(
        launch: Launch,
        damage: Option<StartError>,
        control: &mut Option<Self>,
    ) -> Result<Started, StartError> {
        let began = Instant::now();
        let (mut config, readiness) = (launch.config, launch.progress.0);
        check_store(&config)?;
        let metrics = Arc::new(Metrics::new());
        let certificates = Certificates::load(&config, Arc::clone(metrics.tls()))?;
        if let Some(certificates) = &certificates {
            config.node_id = Some(certificates.node());
            // It ends with this runtime.
            spawn::here(Arc::clone(certificates).watch(config.tls.reload_interval));
        }
        // Bind the addresses first, so that a port in use is reported before a long recovery.
        let native = ports::bind(&config, "listen", &config.listen).await?;
        let address = native.port.address();
        if !config.seeds.is_empty()
            && config.advertised_listen.is_none()
            && address.ip().is_unspecified()
        {
            let listen = config.listen.clone();
            return Err(StartError::NotReachable { listen });
        }
        // With security on, nothing answers here while the broker looks for its cluster, which can take any time.
        let takes_plain_text = config.security_mode() != SecurityMode::On;
        let opens_now = takes_plain_text || config.seeds.is_empty();
        let plain = opens_now.then(|| native.open()).transpose()?;
        let kafka = kafka_listeners::bind(&config).await?;
        let kafka_addresses: Vec<_> = kafka.iter().map(|one| one.bound.port.address()).collect();
        let mut others: Vec<_> = kafka.iter().map(|kafka| kafka.registered.clone()).collect();
        let for_brokers = ports::bind_for_brokers(&config).await?;
        let broker_address = for_brokers.as_ref().map(|bound| bound.port.address());
        let secured = for_brokers.as_ref().map(ports::Bound::open).transpose()?;
        let for_clients = advertised(&config, address);
        others.extend(broker_address.map(|at| advertised_to_brokers(&config, at, &for_clients)));
        let listeners = NewcomerListeners {
            plain: plain.as_deref().filter(|_| takes_plain_text),
            secured: secured.as_deref().zip(certificates.as_ref()),
        };
        let backend = Backend::new(Arc::clone(&readiness), Arc::clone(&metrics), &config);
        let backend = Arc::new(backend);
        let (admin, services) = http::start(&config, &backend, certificates.clone()).await?;
        let admin_address = admin.as_ref().map(admin::AdminServer::address);

        let node = joining::Joining {
            config,
            pinned: launch.pinned,
            origins: launch.origins,
            address,
            others,
            certificates: certificates.clone(),
            readiness,
            metrics,
            metadata_versions: launch.known,
        };
        let joined = match node.join(listeners, damage).await {
            Ok(joined) => joined,
            Err(error) => {
                http::stop(admin, services).await;
                return Err(error);
            }
        };
        let shared = Arc::clone(&joined.shared);
        // Before the other brokers bring it up to date.
        let last_known = Arc::clone(&shared.cluster.quorum.applied().image);
        backend.attach(&shared);
        let machine = shared.resources.limits.machine;
        drop(spawn::blocking(move || machine.grow_descriptor_table()));

        // Answer the other brokers from here on. Otherwise there would be no quorum to register
        // with.
        let stop_network = CancellationToken::new();
        let threads = NetworkThread::count(&shared.config, cores());
        let threads = (0..threads)
            .map(|index| NetworkThread::start(index, Arc::clone(&shared), stop_network.clone()))
            .collect::<Result<Vec<_>, _>>()
            .map_err(StartError::Thread)?;
        // Brokers first: earlier doors are served first.
        let mut doors = Vec::from_iter(for_brokers.map(|bound| (bound.port, Dialect::Brokers)));
        doors.push((Arc::clone(&native.port), Dialect::Native));
        doors.extend(kafka.iter().map(kafka_listeners::KafkaListener::door));
        let mut for_applications = services.ports.clone();
        for_applications.extend(kafka.into_iter().map(|listener| listener.bound));
        let acceptor = tokio::spawn(listener::accept(Arc::clone(&shared), doors, threads));
        let control = control.insert(Self {
            shared: Arc::clone(&shared),
            stop_network,
            acceptor,
            chores: Vec::new(),
            compactor: None,
            cluster: joined.tasks,
            coordinators: None,
            admin,
            services,
        });
        native.open()?;
        control.cluster.join_cluster(&shared).await?;
        first_user::wait(&shared.cluster, &shared.config, &shared.security).await?;
        let coordinators =
            CoordinatorTasks::start(&shared, last_known).map_err(StartError::Thread)?;
        control.coordinators = Some(coordinators);
        control.chores = start_chores(&shared, control.cluster.failed.clone());
        shared.readiness.set(Phase::Serving);
        ports::open_all(&for_applications)?;
        let following = ports::follow_state(Arc::clone(&shared), for_applications);
        control.chores.push(spawn::here(following));
        log_limits(&shared);
        // It needs to know the free space of the disk.
        let compactor = Compactor::start(&shared, launch.compaction_threads);
        control.compactor = Some(compactor.map_err(StartError::Thread)?);
        info!(
            node = %shared.cluster.node_id, cluster = %shared.cluster.cluster_id, %address,
            security = %shared.security.mode, brokers = ?broker_address,
            admin = ?admin_address, kafka = ?kafka_addresses, data_dir = %shared.config.data_dir.display(),
            start_ms = began.elapsed().as_millis() as u64, "broker serves clients"
        );
        Ok(Started {
            address,
            admin_address,
            services: control.services.addresses(),
            broker_address,
            kafka_addresses,
            shared,
            failed: control.cluster.failed.clone(),
        })
    }

    async fn end(self, ending: Ending) -> Result<(), ShutdownError> {
        let shared = self.shared;
        if ending == Ending::Orderly {
            tier::save_before_stop(&shared).await;
            hand_over(&shared.config, &shared.cluster, &shared.membership).await;
        }
        shared.readiness.set(Phase::Stopping);
        shared.draining.cancel();
        self.services.stop(ending).await;
        if ending == Ending::Orderly {
            drain(&shared.config, &shared.resources).await;
        }
        for chore in self.chores {
            chore.abort();
        }
        shared.replicas.tier.stop().await;
        if let Some(compactor) = self.compactor
            && spawn::blocking(|| compactor.stop()).await.is_err()
        {
            error!("compaction could not be stopped");
        }
        if let Some(coordinators) = self.coordinators {
            coordinators.stop().await;
        }
        self.cluster.stop(&shared.cluster).await;
        self.stop_network.cancel();
        let threads = self.acceptor.await.unwrap_or_default();
        let joined = spawn::blocking(move || threads.into_iter().for_each(NetworkThread::join));
        if joined.await.is_err() {
            error!("a network thread panicked");
        }
        let closing = Arc::clone(&shared);
        let outcome = spawn::blocking(move || match ending {
            Ending::Orderly => {
                closing.replicas.partitions.checkpoint_high_watermarks();
                closing
                    .replicas
                    .engine
                    .close()
                    .map_err(ShutdownError::Storage)
            }
            // Dropping the last reference ends the engine like a killed process.
            Ending::Abrupt => Ok(()),
        });
        let outcome = outcome.await.unwrap_or(Err(ShutdownError::Panicked));
        if let Some(admin) = self.admin {
            admin.shutdown().await;
        }
        match &outcome {
            Ok(()) if ending == Ending::Orderly => {
                info!("broker stopped; the data directory is clean");
            }
            Ok(()) => {}
            Err(error) => {
                error!(%error, "the broker did not stop cleanly; the next start will recover its partitions");
            }
        }
        outcome
    }
}

/// Hands the leaderships of this broker over, within the configured time. Without a controller that
/// is impossible, so the broker stops at once if a majority of the voters has ended, and otherwise after the time of a
/// few elections.
async fn hand_over(config: &BrokerConfig, cluster: &Cluster, membership: &Membership) {
    let nobody_responds = config.cluster.election_timeout * ELECTIONS_AWAITED;
    membership.heartbeats.wish(Wish::Stop);
    let mut standing = membership.heartbeats.standing();
    let done = async {
        loop {
            let now = *standing.borrow_and_update();
            if now.may_shut_down || now.is_over {
                return true;
            }
            let changed = tokio::time::timeout(nobody_responds, standing.changed());
            if !matches!(changed.await, Ok(Ok(()))) {
                return false;
            }
        }
    };
    let done = tokio::time::timeout(config.shutdown_timeout, done);
    let is_done = tokio::select! {
        biased;
        done = done => matches!(done, Ok(true)),
        () = cluster.quorum.majority_ended() => false,
    };
    if !is_done {
        warn!(
            "the controller did not move this broker's leaderships to other brokers in time; it will do so when \
             this broker's session ends"
        );
    }
}

/// Waits until connections have completed their requests in flight, up to the configured time.
async fn drain(config: &BrokerConfig, resources: &Resources) {
    let deadline = Instant::now() + config.shutdown_timeout;
    let connections = || resources.connections.load(Ordering::Acquire);
    info!(connections = connections(), "broker is stopping");
    while connections() > 0 {
        if Instant::now() >= deadline {
            warn!(
                left = connections(),
                "closing connections that did not complete their requests within shutdown.timeout"
            );
            return;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

fn start_chores(
    shared: &Arc<Shared>,
    failed: CancellationToken,
) -> Vec<tokio::task::JoinHandle<()>> {
    vec![
        spawn::here(housekeeping::run(Arc::clone(shared))),
        spawn::here(failed_syncs::run(Arc::clone(shared), failed)),
        spawn::here(journal::run(Arc::clone(shared))),
        spawn::here(load::run(Arc::clone(shared))),
        spawn::here(scrubber::run(Arc::clone(shared))),
        spawn::here(tier::run(Arc::clone(shared))),
        spawn::here(watch_storage(Arc::clone(shared))),
        spawn::here(watch_resources(Arc::clone(shared))),
        spawn::here(login::keep_keys(Arc::clone(shared))),
    ]
}

/// Logs the resources of the machine and the limits that follow from them.
fn log_limits(shared: &Shared) {
    housekeeping::check_space(&shared.config, &shared.metrics, &shared.replicas);
    let limits = &shared.resources.limits;
    info!(
        file_descriptors = limits.machine.descriptors,
        memory_bytes = limits.machine.memory_bytes,
        disk_free_bytes = shared.replicas.disk.free_bytes(),
        disk_total_bytes = shared.replicas.disk.total_bytes(),
        connections_max = limits.connections_max,
        connections_per_ip_max = limits.connections_per_ip_max,
        in_flight_bytes_max = limits.in_flight_bytes_max,
        "resources of this machine, and the limits that follow from them"
    );
}

/// Runs a step of the start on a thread that may block.
async fn blocking_step<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StartError> {
    spawn::blocking(work).await.map_err(|_| StartError::Aborted)
}
