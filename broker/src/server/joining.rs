//! The first part of a start: the data directory, its cluster and the metadata quorum. After it,
//! the broker answers other brokers.

use std::net::SocketAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::{BrokerConfig, Origins};
use highwater_protocol::ids::{DirectoryId, IncarnationId, NodeId};
use highwater_protocol::messages::{AllocateProducerIdsRequest, Listener};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_quorum::{
    Quorum, QuorumError, QuorumOptions, SNAPSHOT_ENTRIES, Stored, Trust, raft_dir, raft_partition,
};
use highwater_replica::agreed_settings::AgreedSettings;
use highwater_replica::fetch::FetchSessions;
use highwater_replica::partitions::Partitions;
use highwater_storage::data_dir::pinned::{PinnedDir, reach};
use tracing::{info, warn};

use crate::auth::audit::Audit;
use crate::auth::certificates::Certificates;
use crate::auth::logins::Logins;
use crate::cluster::addresses::Addresses;
use crate::cluster::health::Health;
use crate::cluster::identity::{self, Identity, IdentityError, Stage};
use crate::cluster::lease::Lease;
use crate::cluster::metadata::Metadata;
use crate::cluster::peer_lease::OwnPeerLeases;
use crate::cluster::peers::{Dialing, Peers};
use crate::cluster::producer_ids::{ProducerIdBlock, ProducerIds};
use crate::controller::client::ControllerClient;
use crate::controller::{Controller, ControllerSettings, millis};
use crate::membership::formation::{Newcomer, NewcomerListeners};
use crate::membership::identity_repair::{REPLACED, node_of, remedy};
use crate::membership::rejoin::Rejoined;
use crate::membership::seeds::{are_at_least, may_be_at_least};
use crate::membership::self_repair::{Flaw, Repair, Unrepairable};
use crate::membership::{floor, relocation, second_cluster, stale_copy};
use crate::resources::admission::Budgets;
use crate::resources::clock::Clock;
use crate::resources::disk_slices::DiskSlices;
use crate::resources::disk_space::DiskSpace;
use crate::resources::machine::{Limits, Machine};
use crate::resources::quotas::Accounts;
use crate::resources::spawn::{self, WorkerPools};
use crate::server::cluster_tasks::ClusterTasks;
use crate::server::opening::{Directory, advertised, pin};
use crate::server::{StartError, blocking_step, open_store};
use crate::shared::cluster::Cluster;
use crate::shared::consumer_sessions::ConsumerSessions;
use crate::shared::coordinators::Coordinators;
use crate::shared::draining::Draining;
use crate::shared::heartbeats::{BrokerEpochCell, Heartbeats};
use crate::shared::membership::Membership;
use crate::shared::readiness::Readiness;
use crate::shared::replicas::Replicas;
use crate::shared::security::Security;
use crate::shared::tier::Tier;
use crate::shared::{Resources, Shared, Telemetry};
use crate::telemetry::foreign::ForeignPeers;
use crate::telemetry::load::Load;
use crate::telemetry::metrics::Metrics;

/// For this long `doctor` reports that an empty directory has replaced that of the node. Its volume may only have failed to mount.
const REPLACEMENT_REPORTED: Duration = Duration::from_hours(24);

/// Time limit for the controller to allocate producer ids.
const PRODUCER_IDS_TIMEOUT: Duration = Duration::from_secs(10);

/// A broker before it belongs to a cluster.
pub(crate) struct Joining {
    pub(crate) config: BrokerConfig,
    pub(crate) pinned: Arc<OnceLock<PinnedDir>>,
    pub(crate) origins: Origins,
    pub(crate) address: SocketAddr,
    /// The listeners for brokers, and for clients with Kafka's protocol.
    pub(crate) others: Vec<Listener>,
    pub(crate) certificates: Option<Arc<Certificates>>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) metadata_versions: MetadataVersions,
}

/// A broker that belongs to a cluster and can answer the other brokers.
pub(crate) struct Joined {
    pub(crate) shared: Arc<Shared>,
    pub(crate) tasks: ClusterTasks,
}

impl Joining {
    /// `damage` is the error with which the last attempt to start has ended.
    pub(crate) async fn join(
        self,
        listeners: NewcomerListeners<'_>,
        damage: Option<StartError>,
    ) -> Result<Joined, StartError> {
        if let Some(rejection) = floor::find_older_broker(&self.newcomer(), &self.config).await {
            return Err(StartError::OlderBroker(rejection));
        }
        let (config, pinned) = (self.config.clone(), Arc::clone(&self.pinned));
        blocking_step(move || pin(&config, &pinned)).await??;
        if let Some(damage) = damage {
            self.repair(listeners, damage).await?;
        }
        let opening = self.config.clone();
        let directory = blocking_step(move || Directory::open(&opening)).await??;
        let own_id = directory.identity.map(|own| own.node_id);
        let newcomer = Newcomer {
            node_id: own_id.or(self.config.node_id),
            directory: directory.engine.dir_id(),
            incarnation: directory.engine.incarnation(),
            ..self.newcomer()
        };
        let mut founders = 0;
        let identity = match directory.identity {
            Some(own) => {
                self.refuse_copy(&newcomer, own, &directory).await?;
                let seeds = &self.config.seeds;
                let newer = newcomer.find_successor(&own, &self.config).await?;
                match newer.map(|newer| newer.quorum).or(own.successor) {
                    None => own,
                    Some(newer) => {
                        warn!(
                            from = %own.quorum, to = %newer, ?seeds,
                            "the quorum of this broker was replaced by a newer one; joining it as soon as one of \
                             its members responds"
                        );
                        self.readiness
                            .waits_for("joining the new quorum of its cluster");
                        let identity = newcomer.rejoin(listeners, &own).await?;
                        identity.write(&self.config.data_dir)?;
                        identity
                    }
                }
            }
            None => {
                self.readiness.waits_for("looking for its cluster");
                let (identity, brokers) = newcomer.settle(listeners, &self.readiness).await?;
                founders = brokers;
                identity.write(&self.config.data_dir)?;
                if identity.stage == Stage::Member {
                    // From here on the directory is one whose metadata log is missing, also after a crash.
                    blocking_step(move || drop(directory)).await?;
                    self.replace(listeners, identity.node_id).await?;
                    return Box::pin(self.join(listeners, None)).await;
                }
                info!(node = %identity.node_id, cluster = %identity.cluster_id, stage = ?identity.stage, "this broker belongs to a cluster");
                identity
            }
        };
        let tasks = ClusterTasks::start().map_err(StartError::Thread)?;
        let assembled = self.assemble(&tasks, directory, identity, founders, newcomer.listeners);
        match assembled.await {
            Ok(shared) => Ok(Joined { shared, tasks }),
            Err(error) => {
                tasks.give_up().await;
                Err(error)
            }
        }
    }

    /// This broker before its data directory is open.
    fn newcomer(&self) -> Newcomer {
        let mut listeners = vec![advertised(&self.config, self.address)];
        listeners.extend(self.others.iter().cloned());
        Newcomer {
            seeds: self.config.seeds.clone(),
            node_id: self.config.node_id,
            directory: DirectoryId::random(),
            incarnation: IncarnationId::random(),
            listeners,
            metadata_versions: self.metadata_versions.clone(),
            dialing: Dialing::new(self.certificates.clone(), &self.config.cluster),
        }
    }

    async fn rejoin(
        &self,
        flaw: Flaw,
        listeners: NewcomerListeners<'_>,
    ) -> Result<Rejoined, Unrepairable> {
        let repair = Repair {
            newcomer: &self.newcomer(),
            config: &self.config,
            readiness: &self.readiness,
        };
        repair.run(flaw, listeners).await
    }

    /// Lets the other nodes make up for `damage`, or returns it as the error.
    async fn repair(
        &self,
        listeners: NewcomerListeners<'_>,
        damage: StartError,
    ) -> Result<(), StartError> {
        let Some(flaw) = flaw_of(&damage, &self.config) else {
            return Err(damage);
        };
        let cause = match flaw {
            Flaw::Metadata => damage
                .to_string()
                .replace(&format!(". {}", remedy(&self.config)), ""),
            Flaw::Replaced => REPLACED.to_owned(),
        };
        warn!(
            cause,
            "this broker cannot use its metadata, and tries to rejoin its cluster"
        );
        match self.rejoin(flaw, listeners).await {
            Ok(Rejoined { kept_in, .. }) => {
                warn!(kept_in = %kept_in.display(), "this broker rejoins its cluster; it removes the old files after a day");
                Ok(())
            }
            Err(error) => {
                warn!(%error, "this broker cannot rejoin its cluster");
                Err(damage)
            }
        }
    }

    /// Gives a floor to an empty directory that has taken the place of the one that `node` had.
    async fn replace(
        &self,
        listeners: NewcomerListeners<'_>,
        node: NodeId,
    ) -> Result<(), StartError> {
        warn!(%node, "the data directory is empty, and replaces the one that this node had; the other brokers have all its records");
        let metrics = Arc::clone(&self.metrics);
        metrics.resources().set_directory_replaced(true);
        spawn::here(async move {
            tokio::time::sleep(REPLACEMENT_REPORTED).await;
            metrics.resources().set_directory_replaced(false);
        });
        let rejoined = self.rejoin(Flaw::Metadata, listeners).await;
        let rejoined = rejoined.map_err(|error| StartError::Register(error.to_string()))?;
        // It has only copies of files that are still in place, and does no harm if it stays.
        let _ = std::fs::remove_dir_all(reach(rejoined.kept_in));
        Ok(())
    }

    /// Ends the start if the directory is a copy of a running broker's, before the original can hear of it.
    async fn refuse_copy(
        &self,
        newcomer: &Newcomer,
        own: Identity,
        directory: &Directory,
    ) -> Result<(), StartError> {
        let data_dir = self.config.data_dir.clone();
        let stored = blocking_step(move || Stored::read(&data_dir, own.quorum)).await?;
        let stored =
            stored.map_err(|error| quorum_error(&self.config, &own, &QuorumError::from(error)))?;
        let checked = relocation::check(newcomer, &own, stored, &self.config, &self.readiness);
        let Err(reason) = checked.await else {
            return Ok(());
        };
        let engine = Arc::clone(&directory.engine);
        let marking = blocking_step(move || stale_copy::mark_as_restored(&engine, &reason));
        Err(StartError::Register(marking.await?))
    }

    async fn assemble(
        self,
        tasks: &ClusterTasks,
        directory: Directory,
        identity: Identity,
        founders: usize,
        listeners: Vec<Listener>,
    ) -> Result<Arc<Shared>, StartError> {
        let (config, address) = (self.config, self.address);
        // Not before the data directory is pinned, because the store may be in it.
        let store = open_store(&config)?;
        // The result matters only after a cut. The quorum may still find one when it reads the log, so other starts skip the
        // look-up but stay cautious.
        let has_three_seeds = if directory.trust == Trust::Cut {
            are_at_least(&config.seeds, 3).await
        } else {
            may_be_at_least(&config.seeds, 3)
        };
        let clock = Arc::new(Clock::default());
        let audit = Audit::start(&config, Arc::clone(&clock), Arc::clone(&self.metrics))
            .map_err(StartError::Audit)?;
        let engine = directory.engine;
        let incarnation = engine.incarnation();
        let runtime = tasks.runtime();
        let addresses = Addresses::new(config.security_mode());
        let dialing = Dialing {
            addresses: Some(Arc::clone(&addresses)),
            ..Dialing::new(self.certificates.clone(), &config.cluster)
        };
        let (me, book) = (identity.node_id, addresses.book());
        let quorum_id = identity.quorum_id();
        let peers = Peers::new(me, quorum_id, book, dialing.clone(), runtime.clone());
        let options = QuorumOptions {
            node: me,
            cluster: identity.cluster_id,
            engine: Arc::clone(&engine),
            generation: identity.quorum,
            dir: raft_dir(&config.data_dir, identity.quorum),
            connections: Arc::<Peers>::clone(&peers),
            election_timeout: config.cluster.election_timeout,
            trust: directory.trust,
            cut_wait: config.healing.after,
            expects_voters: config.cluster.voters > 1 && has_three_seeds,
            snapshot_entries: SNAPSHOT_ENTRIES,
            metadata_versions: self.metadata_versions.clone(),
        };
        let quorum = tasks.run(Quorum::start(options)).await?;
        let quorum = quorum.map_err(|error| quorum_error(&config, &identity, &error))?;
        addresses.follow(&runtime, quorum.watch_applied());
        check_identity(&config, &identity, engine.dir_id(), &quorum.applied().image)?;
        if identity.stage == Stage::Founding {
            let (forming, at) = (Arc::clone(&quorum), advertised(&config, address));
            let form = async move { forming.form(&at.host, at.port).await };
            let formed = tasks.run(form).await?;
            formed.map_err(|error| StartError::Quorum(error.to_string()))?;
        }
        let limits = Limits::of(Machine::take(), &config);
        limits.warn_if_overcommitted();
        let settings = AgreedSettings::new(me, config.clone());
        let settings = settings.with_logs_max(limits.machine.logs_max());
        let settings = Arc::new(settings.with_replicas_max(limits.memory.replicas_max));
        let partitions = Arc::new(Partitions::default());
        let beyond = config.beyond_loopback();
        let is_loopback =
            address.ip().is_loopback() && beyond.iter().all(|(key, _)| *key != "admin.listen");
        let load = Arc::new(Load::new(Arc::clone(&partitions), is_loopback));
        let controller = Controller::new(
            (me, incarnation, Arc::clone(&clock)),
            Arc::clone(&quorum),
            Arc::clone(&peers),
            Arc::clone(&settings),
            (Arc::clone(&load), Arc::clone(self.metrics.stalls())),
            ControllerSettings {
                cluster: config.cluster.clone(),
                coordinators: config.coordinators.clone(),
                frame_bytes_max: config.network.frame_bytes_max,
                first_user_password_file: config.login.first_user_password_file.clone(),
                founders,
                has_lasting_address: second_cluster::has_lasting_address(&config),
            },
            runtime.clone(),
        );
        let controller_client = Arc::new(ControllerClient {
            mode: config.security_mode(),
            controller: Arc::clone(&controller),
            addresses: Arc::clone(&addresses),
        });
        let broker_epoch = Arc::new(BrokerEpochCell::default());
        let producer_ids = producer_ids(me, &broker_epoch, &controller_client);
        partitions.notify_on_progress(&engine);
        let disk = Arc::new(DiskSpace::default());
        let mode = config.security_mode();
        let coordinators = Coordinators::new(&config.coordinators, mode, &limits, &disk);
        let failover_ms = config.cluster.failover().map(millis);
        let lease = Lease::new(failover_ms, Arc::clone(self.metrics.replication()));
        let metadata = Arc::new(Metadata::default());
        let session_ms = millis(config.cluster.session_timeout);
        let health = Arc::new(Health::new(me, incarnation, session_ms));
        let frame_bytes_max = config.network.frame_bytes_max;
        let membership = Membership {
            node_id: me,
            directory: engine.dir_id(),
            incarnation,
            broker_epoch,
            listeners,
            metadata_versions: self.metadata_versions,
            peer_leases: Arc::new(OwnPeerLeases::new(failover_ms)),
            heartbeats: Heartbeats::default(),
            foreign_call: Default::default(),
            is_second_cluster: false.into(),
        };
        let replicas = Replicas {
            tier: Tier::new(
                &config,
                store,
                &identity,
                &clock,
                &metadata,
                &partitions,
                &settings,
            ),
            partitions,
            engine,
            settings,
            disk,
            disk_slices: DiskSlices::new().map_err(StartError::Thread)?,
            fetch_sessions: FetchSessions::default(),
            consumer_sessions: ConsumerSessions::new(limits.in_flight_bytes_max),
            node_id: me,
            metadata: Arc::clone(&metadata),
            frame_bytes_max,
            lag_time_max: config.replication.lag_time_max,
        };
        let security = Security {
            mode,
            certificates: self.certificates,
            logins: Logins::new(&config),
            audit,
        };
        let cluster = Cluster {
            node_id: me,
            cluster_id: identity.cluster_id,
            identity,
            metadata,
            lease: Arc::new(lease),
            health,
            quorum,
            controller,
            controller_client,
            producer_ids,
            peers,
            addresses,
            dialing,
            client_peers: Default::default(),
            frame_bytes_max,
        };
        Ok(Arc::new(Shared {
            config,
            origins: self.origins,
            clock,
            metrics: self.metrics,
            readiness: self.readiness,
            draining: Draining::default(),
            cluster,
            membership,
            replicas,
            coordinators,
            security,
            resources: Resources {
                limits,
                budgets: Budgets::new(limits.in_flight_bytes_max),
                accounts: Accounts::default(),
                connections: AtomicUsize::new(0),
                worker_pools: WorkerPools::new(),
            },
            telemetry: Telemetry {
                load,
                foreign: ForeignPeers::default(),
                inspection_lock: Arc::default(),
            },
        }))
    }
}

/// The flaw for which a start has failed, if the other nodes can make up for it. Damage of that kind is reported with the
/// [`remedy`].
pub(super) fn flaw_of(error: &StartError, config: &BrokerConfig) -> Option<Flaw> {
    match error {
        StartError::Quorum(reason) if reason.contains(&remedy(config)) => Some(Flaw::Metadata),
        StartError::Identity(IdentityError::Damaged { .. }) => Some(Flaw::Metadata),
        StartError::Register(reason) if reason.ends_with(REPLACED) => Some(Flaw::Replaced),
        _ => None,
    }
}

/// The error of a quorum that does not start. Damage is reported with the place of the files and the remedy.
fn quorum_error(config: &BrokerConfig, own: &Identity, error: &QuorumError) -> StartError {
    if !error.is_damage() {
        return StartError::Quorum(error.to_string());
    }
    let log = config.data_dir.join(raft_partition(own.quorum).dir_name());
    StartError::Quorum(format!(
        "{error} (the vote and the snapshot are in {}, the log is in {}). {}",
        raft_dir(&config.data_dir, own.quorum).display(),
        log.display(),
        remedy(config)
    ))
}

/// Compares the file `identity`, which has no checksum, with the metadata in the same directory.
fn check_identity(
    config: &BrokerConfig,
    own: &Identity,
    directory: DirectoryId,
    image: &ClusterImage,
) -> Result<(), StartError> {
    let cluster = image.cluster_id().filter(|id| *id != own.cluster_id);
    let node = node_of(image, directory).filter(|node| *node != own.node_id);
    let contradiction = match (cluster, node) {
        (Some(other), _) => format!(
            "cluster {}, but its metadata log to cluster {other}",
            own.cluster_id
        ),
        (None, Some(other)) => {
            format!("node {}, but its metadata log to node {other}", own.node_id)
        }
        (None, None) => return Ok(()),
    };
    Err(StartError::Quorum(format!(
        "the data directory belongs to {contradiction}: {} is damaged, or the directory was mixed from two. {}",
        identity::path(&config.data_dir).display(),
        remedy(config)
    )))
}

/// Producer ids, which the controller allocates in blocks.
fn producer_ids(
    node_id: NodeId,
    broker_epoch: &Arc<BrokerEpochCell>,
    client: &Arc<ControllerClient>,
) -> ProducerIds {
    let (broker_epoch, client) = (Arc::clone(broker_epoch), Arc::clone(client));
    ProducerIds::new(Box::new(move || {
        let (client, broker_epoch) = (Arc::clone(&client), broker_epoch.get());
        Box::pin(async move {
            let request = AllocateProducerIdsRequest {
                node_id,
                broker_epoch,
            };
            let block = client.call(request, PRODUCER_IDS_TIMEOUT).await?;
            Ok(ProducerIdBlock {
                first: block.first,
                count: block.count,
            })
        })
    }))
}
