//! A machine: its disk, its clock and the process that is running on it.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::cluster_time::{ClusterClock, HeardClocks};
use highwater_cluster::controller::active::{
    ActiveController, HeartbeatDecision, Inquired, LogQuestion, Tick, Ticked,
};
use highwater_cluster::liveness::lease::LeaseState;
use highwater_cluster::liveness::peer_lease::PeerLeases;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::moment::Moment;
use highwater_cluster::replication::leader::AckWhen;
use highwater_coordinator::groups::{GroupSettings, Groups};
use highwater_coordinator::shard::counters::Counters;
use highwater_coordinator::transactions::markers::fence::Arrivals;
use highwater_coordinator::transactions::{Settings as TransactionSettings, Transactions};
use highwater_protocol::ids::{
    BrokerEpoch, IncarnationId, LeaderEpoch, NodeId, Offset, PartitionId, ProducerEpoch, TopicId,
};
use highwater_protocol::messages::{
    Acks, AlterPartitionRequest, AlterPartitionResponse, BrokerHeartbeatRequest,
    BrokerHeartbeatResponse, CommitTierRequest, ConfigChange, CoordinatorKind, IsrProposal,
    RegisterBrokerRequest, RegisterBrokerResponse, ReportDeathRequest, ReportDeathResponse,
};
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use highwater_replica::partitions::Hosted;
use highwater_replica::reconcile::OpenedPartition;
use highwater_storage::io::sim_disk::SimDisk;
use highwater_storage::{Background, Engine, EngineOptions, EngineStats};

use crate::cleaner::Cleaner;
use crate::clock::Clock;
use crate::comparisons::QuestionAndResponse;
use crate::coordinators::Coordinators;
use crate::fetching::{Link, Poll};
use crate::markers::{Marking, PendingMarkers};
use crate::message::Sender;
use crate::peer_leases::Inquiry;
use crate::probes::Health;
use crate::queues::Queueing;
use crate::quorum::Leadership;
use crate::replicas::Replicas;
use crate::verification::Unverified;

/// The data directory of every broker.
pub(crate) const DATA: &str = "/data";
/// The last epoch of a producer id: low, so that producers get another id now and then.
const EPOCH_MAX: ProducerEpoch = ProducerEpoch::new(12);

/// See the module.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) disk: SimDisk,
    pub(crate) journal_bytes: u64,
    /// The counters of each life at its last housekeeping.
    pub(crate) stats: BTreeMap<u64, EngineStats>,
    pub(crate) clock: Clock,
    /// By how much the wall clock has been set ahead, in ms.
    pub(crate) skew_ms: i64,
    /// Number of processes so far; the current one is the latest incarnation.
    pub(crate) life: u64,
    /// Two ids per incarnation: the one that the engine drew, and a reproducible one for the metadata.
    pub(crate) incarnations: Vec<(IncarnationId, IncarnationId)>,
    pub(crate) process: Option<Process>,
    /// The process is suspended until then.
    pub(crate) paused_until: u64,
    /// Until then, the metadata of the process stops before the first entry that takes a leadership from it.
    pub(crate) held_back_until: u64,
    /// Until then, no fetch of a follower reaches the process.
    pub(crate) stranded_until: u64,
    /// The metadata that survives a restart.
    pub(crate) index: usize,
}

/// An append that waits to be acknowledged.
#[derive(Debug, Clone)]
pub(crate) struct Waiting {
    pub(crate) partition: Arc<Partition>,
    pub(crate) client: usize,
    pub(crate) call: u64,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) when: AckWhen,
    pub(crate) base_offset: Option<Offset>,
    pub(crate) records: u64,
    pub(crate) acks: Acks,
}

/// The data that a follower appended from a leader's response.
#[derive(Debug, Clone, Default)]
pub(crate) struct TakenIn {
    /// The log was restarted first.
    pub(crate) restarted: bool,
    pub(crate) records: Bytes,
}

/// What a broker requests with its heartbeats.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wish {
    #[default]
    Serve,
    Stop,
}

/// ISR proposals in flight.
#[derive(Debug)]
pub(crate) struct Altering {
    pub(crate) call: u64,
    pub(crate) sent: Vec<(Arc<Partition>, IsrProposal)>,
}

/// The response to a heartbeat. It waits until the broker has given up the leaderships that ended up to the index in
/// the response.
#[derive(Debug)]
pub(crate) struct Renewal {
    pub(crate) sent: Moment,
    pub(crate) response: BrokerHeartbeatResponse,
    /// The response expires at this time, in ms of the machine's clock.
    pub(crate) ends_ms: u64,
}

/// A request that waits for the controller.
#[derive(Debug, Clone)]
pub(crate) enum ControllerCall {
    Register(Sender, RegisterBrokerRequest),
    Death(Sender, ReportDeathRequest),
    /// With the time of its arrival.
    Heartbeat(Sender, BrokerHeartbeatRequest, Moment),
    /// A heartbeat whose settings must be stored before it is heard.
    Settings(Sender, BrokerHeartbeatRequest),
    Alter(Sender, AlterPartitionRequest),
    CommitTier(Sender, CommitTierRequest),
    /// A suspect, and the grantors that have given it up.
    Silence(Vec<Inquired>),
    /// The responses to questions about logs, and the questions that are still open.
    Compare(Vec<QuestionAndResponse>, Vec<LogQuestion>),
    PeriodicWork(Tick),
    Operator(Operation),
}

/// The result of a turn.
#[derive(Debug)]
pub(crate) enum Reply {
    Registered(RegisterBrokerResponse),
    DeathNoted(ReportDeathResponse),
    Heard(HeartbeatDecision),
    Altered(AlterPartitionResponse),
    /// Whether the commit was accepted.
    TierCommitted(bool),
    Ticked(Ticked),
    Nothing,
}

/// A request of an operator.
#[derive(Debug, Clone)]
pub(crate) enum Operation {
    Create { number: usize, id: TopicId },
    Delete { topic: String },
    Settings(String, ConfigChange),
    Move(Key, Option<Vec<NodeId>>),
    Minimum { topic: String, isr_min: u16 },
    Elect { key: Key, node: NodeId },
    Drain { node: NodeId, drain: bool },
    Unclean { key: Key },
    DropTier { topic: String },
    CreateCoordinators { kind: CoordinatorKind },
}

/// A process that is the controller, or believes that it is.
#[derive(Debug)]
pub(crate) struct ControllerTerm {
    pub(crate) leadership: Leadership,
    pub(crate) turns: VecDeque<ControllerCall>,
    /// The request whose decision is being made durable.
    pub(crate) busy: Option<(u64, ControllerCall, Reply)>,
    /// This controller was replaced without knowing it: the index of the image from which it still answers.
    pub(crate) ended_at: Option<usize>,
    /// The last response of each broker about its logs.
    pub(crate) responses: BTreeMap<NodeId, QuestionAndResponse>,
    /// A round of periodic work is running.
    pub(crate) is_ticking: bool,
    /// When the last round ended.
    pub(crate) idle_since_ms: Option<u64>,
}

/// A broker's process.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) life: u64,
    pub(crate) engine: Arc<Engine>,
    pub(crate) registration: Registration,
    /// The newest metadata that arrived here, and its index. The leaderships that ended in it have been given up.
    pub(crate) newest: (usize, Arc<ClusterImage>),
    /// Index of the metadata whose roles have been taken. It may be lower than the newest one.
    pub(crate) index: usize,
    pub(crate) image: Arc<ClusterImage>,
    pub(crate) replicas: Replicas,
    pub(crate) replication: Replication,
    pub(crate) liveness: Liveness,
    /// What the broker knows of the cluster's time, and the number of clocks in the last complete response.
    pub(crate) time: ClusterClock,
    pub(crate) known_clocks: u32,
    /// The clocks that this broker has heard as the controller.
    pub(crate) heard_clocks: HeardClocks,
    /// Since when operations have been waiting for the disk.
    pub(crate) disk_busy_since: Option<u64>,
    pub(crate) controller: Option<ControllerTerm>,
    /// The controller's policy, which outlives its terms.
    pub(crate) policy: ActiveController,
    /// The disk, and with it the machine, stops at this operation.
    pub(crate) power_ends_at: Option<u64>,
    /// The coordinators of counters.
    pub(crate) counters: Coordinators<Counters>,
    /// The coordinators of groups.
    pub(crate) groups: Coordinators<Groups>,
    /// The coordinators of transactions, and the markers that each has to write.
    pub(crate) transactions: Coordinators<Transactions>,
    pub(crate) markers: Markers,
    /// What waits until a coordinator has added a partition to a transaction.
    pub(crate) unverified: BTreeMap<u64, Unverified>,
    pub(crate) queueing: Queueing,
    /// The last field: when a process dies, its engine ends first, so that the files of an unfinished pass stay.
    pub(crate) cleaner: Cleaner,
}

/// From the start of a process to its registration.
#[derive(Debug, Default)]
pub(crate) struct Registration {
    /// The broker epoch, once the broker is registered.
    pub(crate) broker_epoch: Option<BrokerEpoch>,
    /// The logs that the start has opened, until the replicas take them over.
    pub(crate) opened: Option<Vec<OpenedPartition>>,
    /// All data of earlier incarnations was on disk when this one began.
    pub(crate) has_synced_all: bool,
    pub(crate) has_reported_death: bool,
    pub(crate) registering: Option<(u64, RegisterBrokerRequest)>,
    /// The registration, and the index from which on the broker follows the metadata.
    pub(crate) registered_at: Option<(BrokerEpoch, usize)>,
}

/// Whether a process may serve, and what it knows of the others.
#[derive(Debug, Default)]
pub(crate) struct Liveness {
    pub(crate) lease: LeaseState,
    pub(crate) peer_leases: PeerLeases,
    /// `None` in a plan without probes.
    pub(crate) health: Option<Health>,
    /// The controller's questions to grantors, by call.
    pub(crate) inquiries: BTreeMap<u64, Inquiry>,
    pub(crate) renewal: Option<Renewal>,
    pub(crate) wish: Wish,
    pub(crate) may_stop: bool,
    /// Another incarnation was registered.
    pub(crate) is_over: bool,
    /// The heartbeat in flight, and the time at which it was sent.
    pub(crate) heartbeat: Option<(u64, Moment)>,
}

/// The appends, fetches and proposals that are under way.
#[derive(Debug, Default)]
pub(crate) struct Replication {
    /// Appends that wait to be acknowledged.
    pub(crate) waiting: BTreeMap<Key, Vec<Waiting>>,
    /// The data that followers appended since the last check of the oracle.
    pub(crate) taken_in: BTreeMap<Key, TakenIn>,
    /// The traffic with each leader.
    pub(crate) links: BTreeMap<usize, Link>,
    /// Fetches of followers that wait here for records.
    pub(crate) polls: BTreeMap<u64, Poll>,
    /// Proposals will be sent soon.
    pub(crate) is_proposing: bool,
    pub(crate) altering: Option<Altering>,
}

/// The markers of transactions that are under way.
#[derive(Debug, Default)]
pub(crate) struct Markers {
    pub(crate) pending_rpcs: BTreeMap<PartitionId, PendingMarkers>,
    /// The newest request for markers of each coordinator.
    pub(crate) arrivals: Arc<Arrivals>,
    /// Requests for markers that are not committed yet.
    pub(crate) marking: Vec<Marking>,
}

impl Node {
    pub(crate) fn engine_options(&self) -> EngineOptions {
        EngineOptions {
            disk: Arc::new(self.disk.clone()),
            background: Background::Manual,
            allocation_bytes_min: 4096,
            allocation_bytes_max: 8192,
            producer_snapshot_bytes: 3000,
            mapped_segments_max: 12,
            journal_bytes: self.journal_bytes,
            ..EngineOptions::default()
        }
    }

    pub(crate) fn data() -> &'static Path {
        Path::new(DATA)
    }

    /// Whether the disk still works. A machine without power is turned off at the end of the step.
    pub(crate) fn has_power(&self) -> bool {
        let process = self.process.as_ref();
        let ends_at = process.and_then(|process| process.power_ends_at);
        ends_at.is_none_or(|at| self.disk.operations() < at)
    }

    /// Whether the disk will lose its power during one of the next operations.
    pub(crate) fn is_doomed(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| process.power_ends_at.is_some())
    }

    /// The process that handles the present event. Timers and messages reach only a broker that is up.
    pub(crate) fn running(&self) -> &Process {
        self.process.as_ref().expect("the broker is up")
    }

    pub(crate) fn running_mut(&mut self) -> &mut Process {
        self.process.as_mut().expect("the broker is up")
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// The broker epoch, if the registered incarnation is running.
    pub(crate) fn broker_epoch(&self) -> Option<BrokerEpoch> {
        self.process.as_ref()?.registration.broker_epoch
    }
}

impl Process {
    pub(crate) fn new(
        life: u64,
        engine: Arc<Engine>,
        replicas: Replicas,
        (index, image): (usize, Arc<ClusterImage>),
        (policy, heard_clocks): (ActiveController, HeardClocks),
    ) -> Self {
        replicas.published.store(Arc::clone(&image));
        Self {
            life,
            engine,
            registration: Registration::default(),
            newest: (index, Arc::clone(&image)),
            index,
            image,
            replicas,
            replication: Replication::default(),
            liveness: Liveness::default(),
            time: ClusterClock::default(),
            known_clocks: 0,
            heard_clocks,
            disk_busy_since: None,
            controller: None,
            policy,
            power_ends_at: None,
            counters: Coordinators::new(()),
            groups: Coordinators::new(GroupSettings {
                assignment_interval_ms: 50,
                ..GroupSettings::default()
            }),
            transactions: Coordinators::new(TransactionSettings {
                epoch_max: EPOCH_MAX,
                ..TransactionSettings::default()
            }),
            markers: Markers::default(),
            unverified: BTreeMap::new(),
            queueing: Queueing::default(),
            cleaner: Cleaner::default(),
        }
    }

    /// The `min.insync.replicas` of a partition, as this process knows it.
    pub(crate) fn isr_min(&self, key: Key) -> usize {
        let topic = self.image.topic_by_id(key.0);
        topic.map_or(1, |topic| topic.isr_min.into())
    }

    /// Whether the registration still waits for the response to a call.
    pub(crate) fn is_registering_with(&self, call: u64) -> bool {
        self.registration.registered_at.is_none()
            && self
                .registration
                .registering
                .as_ref()
                .is_some_and(|one| one.0 == call)
    }

    /// Whether a replica is offline.
    pub(crate) fn is_offline(&self, key: Key) -> bool {
        match self.replicas.partitions.get(key) {
            Some(Hosted::Online(partition)) => partition.offline_reason().is_some(),
            Some(Hosted::Offline(_) | Hosted::Waiting(_)) => true,
            None => false,
        }
    }
}

/// The id of a node by its number.
pub(crate) fn node_id(node: usize) -> NodeId {
    NodeId::new(node as u32 + 1)
}

/// The number of a node by its id.
pub(crate) fn number_of(node: NodeId) -> usize {
    node.get() as usize - 1
}

/// The reproducible id of an incarnation.
pub(crate) fn incarnation(node: usize, life: u64) -> IncarnationId {
    IncarnationId::from_bytes(((node as u128 + 1) << 64 | u128::from(life)).to_be_bytes())
}
