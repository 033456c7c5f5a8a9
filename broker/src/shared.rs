//! State that all tasks of a broker share.

pub(crate) mod consumer_sessions;
pub(crate) mod coordinators;
pub(crate) mod demanded_schemas;
pub(crate) mod draining;
pub(crate) mod heartbeats;
pub(crate) mod readiness;
pub(crate) mod registry;
pub(crate) mod share_sessions;
pub(crate) mod tier;
pub(crate) mod topic_ref;
pub(crate) mod used_queues;

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};

use highwater_cluster::liveness::health::Stance;
use highwater_config::{BrokerConfig, Origins};
use highwater_coordinator::queues::host::LedQueues;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, NodeId, PartitionId, TopicName,
};
use highwater_protocol::limits::BATCH_BYTES_MAX_LIMIT;
use highwater_protocol::messages::{JoinClusterRequest, Listener};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_quorum::Quorum;
use highwater_replica::agreed_settings::{Agreed, AgreedSettings};
use highwater_replica::fetch::{ConsumerNeeds, FetchSessions, Fetches};
use highwater_replica::key::Key;
use highwater_replica::leaders::Leaders;
use highwater_replica::partition::Partition;
use highwater_replica::partitions::Partitions;
use highwater_replica::refusal::Refusal;
use highwater_replica::topic_settings::TopicSettings;
use highwater_storage::Engine;
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::consumer_sessions::ConsumerSessions;
use self::coordinators::Coordinators;
use self::heartbeats::{BrokerEpochCell, Heartbeats};
use self::readiness::{Phase, Readiness};
use self::share_sessions::ShareSessions;
use self::tier::Tier;
use crate::auth::audit::Audit;
use crate::auth::certificates::Certificates;
use crate::auth::logins::Logins;
use crate::cluster::addresses::Addresses;
use crate::cluster::health::Health;
use crate::cluster::identity::Identity;
use crate::cluster::lease::Lease;
use crate::cluster::metadata::Metadata;
use crate::cluster::peers::{self, Dialing, Peers};
use crate::cluster::producer_ids::ProducerIds;
use crate::cluster::witness::OwnWitness;
use crate::controller::Controller;
use crate::controller::client::ControllerClient;
use crate::resources::admission::Budgets;
use crate::resources::clock::Clock;
use crate::resources::disk_space::{DiskSpace, Writers};
use crate::resources::disk_turns::DiskTurns;
use crate::resources::machine::Limits;
use crate::resources::quotas::Accounts;
use crate::resources::spawn::WorkerPools;
use crate::telemetry::foreign::ForeignPeers;
use crate::telemetry::load::{Load, Sources};
use crate::telemetry::metrics::Metrics;

/// The state of a running broker.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: BrokerConfig,
    /// The sources of the settings.
    pub(crate) origins: Origins,
    pub(crate) cluster_id: ClusterId,
    pub(crate) node_id: NodeId,
    pub(crate) directory: DirectoryId,
    pub(crate) incarnation: IncarnationId,
    pub(crate) broker_epoch: Arc<BrokerEpochCell>,
    /// The addresses at which clients and other brokers reach this one.
    pub(crate) listeners: Vec<Listener>,
    /// The versions of the metadata that this build supports.
    pub(crate) metadata_versions: MetadataVersions,
    /// The identity at the start of this incarnation.
    pub(crate) identity: Identity,
    pub(crate) clock: Arc<Clock>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) quorum: Arc<Quorum>,
    /// The connections of the quorum and the controller.
    pub(crate) peers: Arc<Peers>,
    pub(crate) addresses: Arc<Addresses>,
    /// `None` if security is off.
    pub(crate) certificates: Option<Arc<Certificates>>,
    pub(crate) dialing: Dialing,
    pub(crate) controller: Arc<Controller>,
    pub(crate) controller_client: Arc<ControllerClient>,
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) settings: Arc<AgreedSettings>,
    pub(crate) tier: Tier,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) coordinators: Coordinators,
    /// The queues of the partitions that this broker leads.
    pub(crate) queues: LedQueues,
    /// Fetch sessions of the followers.
    pub(crate) fetch_sessions: FetchSessions,
    /// Fetch sessions of consumers, in both protocols.
    pub(crate) consumer_sessions: ConsumerSessions,
    /// Share sessions of Kafka's clients.
    pub(crate) share_sessions: ShareSessions,
    /// The connections for those of their requests that need other brokers.
    pub(crate) kafka_peers: OnceLock<Arc<Peers>>,
    pub(crate) disk_turns: DiskTurns,
    pub(crate) worker_pools: WorkerPools,
    pub(crate) logins: Logins,
    pub(crate) lease: Arc<Lease>,
    pub(crate) witness: Arc<OwnWitness>,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) health: Arc<Health>,
    /// Allows one scan of the replicas at a time, for load reports and diagnostics.
    pub(crate) inspection_turn: Arc<tokio::sync::Mutex<()>>,
    pub(crate) audit: Audit,
    pub(crate) accounts: Accounts,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) load: Arc<Load>,
    /// The configured limits, reduced to what the machine supports.
    pub(crate) limits: Limits,
    pub(crate) budgets: Budgets,
    pub(crate) connections: AtomicUsize,
    pub(crate) foreign: ForeignPeers,
    /// The last node of another cluster that has said Hello, and where from.
    pub(crate) foreign_call: watch::Sender<Option<(NodeId, Option<IpAddr>)>>,
    /// Such a call has stopped this broker, because its cluster is a second one.
    pub(crate) is_second_cluster: AtomicBool,
    pub(crate) disk: Arc<DiskSpace>,
    pub(crate) readiness: Arc<Readiness>,
    /// Cancelled when shutdown begins: long polls return, and connections complete their requests
    /// and close.
    pub(crate) draining: draining::Draining,
}

/// A replica and its size.
#[derive(Debug)]
pub(crate) struct ReplicaSize {
    pub(crate) topic: TopicName,
    pub(crate) partition: PartitionId,
    pub(crate) bytes: u64,
}

impl Shared {
    /// The settings in force. Those that brokers agree on must be read here, and not in `config`.
    pub(crate) fn agreed(&self) -> Arc<Agreed> {
        self.settings.at(&self.metadata.image())
    }

    /// The defaults of topics in force.
    pub(crate) fn topic_settings(&self) -> Arc<TopicSettings> {
        self.settings.topics_at(&self.metadata.image())
    }

    /// Whether free disk space is below `storage.min.free.bytes`.
    pub(crate) fn is_disk_low(&self) -> bool {
        self.disk.writers() < Writers::All
    }

    /// The broker epoch of this incarnation; zero before the registration.
    pub(crate) fn broker_epoch(&self) -> BrokerEpoch {
        self.broker_epoch.get()
    }

    /// Whether this broker presents itself to the other brokers, and guides clients. One that is behind or cut off does not.
    pub(crate) fn stance(&self) -> Stance {
        self.health.stance(&self.lease, &self.metadata)
    }

    /// The request with which this node joins its cluster under the id that it has.
    pub(crate) fn join_request(&self) -> JoinClusterRequest {
        JoinClusterRequest {
            directory: self.directory,
            node_id: Some(self.node_id),
            listeners: self.listeners.clone(),
            metadata_versions: self.metadata_versions.clone(),
            may_replace: false,
            returns: false,
        }
    }

    /// The counters from which the load is computed.
    pub(crate) fn load_sources(&self) -> Sources<'_> {
        Sources {
            metrics: &self.metrics,
            engine: &self.engine,
            disk: &self.disk,
        }
    }

    /// Checks that clients are served already. They try again after this error.
    pub(crate) fn check_serves_clients(&self) -> Result<(), Refusal> {
        if self.readiness.serves_clients() {
            return Ok(());
        }
        let message = match self.readiness.phase() {
            Phase::Serving | Phase::Stopping => return Ok(()),
            Phase::Starting => "the broker is starting".to_owned(),
            Phase::Recovering { .. } => "the broker is recovering its partitions".to_owned(),
            Phase::Joining { waits_for } => format!("the broker is starting: {waits_for}"),
        };
        let code = ErrorCode::Busy;
        Err(Refusal { code, message })
    }

    /// A partition that this broker leads, or the reason why it cannot be served.
    pub(crate) fn leader(
        &self,
        key: Key,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Arc<Partition>, Refusal> {
        self.leaders().find(key, epoch)
    }

    pub(crate) fn leaders(&self) -> Leaders<'_> {
        Leaders {
            node: self.node_id,
            partitions: &self.partitions,
            image: self.metadata.published(),
        }
    }

    /// What answers the fetches of consumers and followers.
    pub(crate) fn fetches(&self) -> Fetches<'_> {
        Fetches {
            leaders: self.leaders(),
            sessions: &self.fetch_sessions,
            bytes_max: self.config.network.frame_bytes_max,
            lag_time_max: self.config.replication.lag_time_max,
            needs: ConsumerNeeds::default(),
            tier: Some(&self.tier),
            reader: 0,
        }
    }

    /// Creates separate connections to the other brokers, on another runtime than the cluster's, so
    /// that the transfer of records does not delay heartbeats. A fetch returns at least one batch, however large, and
    /// a leader may have larger frames than this broker. If the batch were refused, the follower would ask for it for
    /// ever, and get no records of the leader's other partitions either.
    pub(crate) fn bulk_peers(&self) -> impl Fn(&Handle) -> Arc<Peers> + use<> {
        let mut dialer = peers::dialer(self.node_id, self.identity.quorum_id());
        dialer.frame_bytes_max = self.config.network.frame_bytes_max + BATCH_BYTES_MAX_LIMIT;
        let (addresses, dialing) = (self.addresses.book(), self.dialing.clone());
        move |runtime| {
            let (dialer, dialing) = (dialer.clone(), dialing.clone());
            Peers::with_dialer(dialer, Arc::clone(&addresses), dialing, runtime.clone())
        }
    }

    /// The replicas on this broker with their sizes, by topic and partition.
    pub(crate) fn replica_sizes(&self) -> Vec<ReplicaSize> {
        let partitions = self.partitions.online();
        let sizes = partitions.iter().map(|partition| ReplicaSize {
            topic: partition.topic().clone(),
            partition: partition.partition(),
            bytes: partition.log().size_bytes(),
        });
        let mut sizes: Vec<_> = sizes.collect();
        sizes.sort_unstable_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        sizes
    }

    /// Bytes of all logs.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.load.log_bytes()
    }
}
