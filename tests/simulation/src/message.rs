//! Messages on the network.

use bytes::Bytes;
use highwater_cluster::controller::active::LogQuestion;
use highwater_cluster::moment::Moment;
use highwater_coordinator::groups::{GroupReply, GroupRequest};
use highwater_coordinator::queues::host::Worker;
use highwater_coordinator::shard::counters::{CounterReply, CounterRequest};
use highwater_coordinator::transactions::{self, ProducerRequest};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{
    Acks, AlterPartitionRequest, AlterPartitionResponse, BrokerHeartbeatRequest,
    BrokerHeartbeatResponse, CommitInTransaction, CommitTierRequest, FetchRequest, FetchResponse,
    Isolation, LeaseResponse, LostRange, RegisterBrokerRequest, RegisterBrokerResponse,
    ReportDeathRequest, ReportDeathResponse, WriteMarkersRequest, WriteMarkersResponse,
};
use highwater_protocol::transaction_record::TransactionVersion;
use highwater_replica::key::Key;

use crate::comparisons::QuestionAndResponse;
use crate::peer_leases::{Ping, Question, Testimony};
use crate::probes::ProbeCall;
use crate::queues::Work;
use crate::racks::{RackRead, RackResponse};
use crate::store;

/// A partition in the trace.
pub(crate) struct Name(pub(crate) Key);

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.0.0.into_bytes()[0], self.0.1)
    }
}

/// Addresses from this number on belong to clients, lower ones to brokers.
pub(crate) const CLIENTS: usize = 100;
/// The address of the object store, after those of all clients.
pub(crate) const STORE: usize = 999;

/// A message in transit.
#[derive(Debug, Clone)]
pub(crate) struct Envelope {
    pub(crate) from: usize,
    /// The incarnation that sent the message.
    pub(crate) from_life: u64,
    pub(crate) to: usize,
    /// A response is for the incarnation that sent the request. A request is for the process that is running when it
    /// arrives.
    pub(crate) to_life: Option<u64>,
    /// The call that the message belongs to.
    pub(crate) call: u64,
    pub(crate) body: Message,
}

/// The sender of a request, its incarnation, and the call.
pub(crate) type Sender = (usize, u64, u64);

/// See the module.
#[derive(Debug, Clone)]
pub(crate) enum Message {
    Fetch(FetchRequest),
    Fetched(Result<FetchResponse, ErrorCode>),
    Register(Box<RegisterBrokerRequest>),
    Registered(Result<RegisterBrokerResponse, ErrorCode>),
    Death(ReportDeathRequest),
    DeathNoted(Result<ReportDeathResponse, ErrorCode>),
    Heartbeat(BrokerHeartbeatRequest),
    Heard(Result<BrokerHeartbeatResponse, ErrorCode>),
    Ping(Ping),
    /// The response to a ping, and when that was sent.
    Granted(Testimony, Moment),
    Probe(Box<ProbeCall>),
    Probed(Box<ProbeCall>),
    Question(Question),
    GivenUp(Testimony),
    AskForLogs(LogQuestion),
    Logs(Box<QuestionAndResponse>),
    Alter(AlterPartitionRequest),
    Altered(Result<AlterPartitionResponse, ErrorCode>),
    Produce(Key, Acks, Bytes),
    Produced(Result<Option<Offset>, ErrorCode>),
    Read(Key, Offset, Isolation),
    /// Records, and the log start.
    Records(Result<(Bytes, Offset), ErrorCode>),
    ReadInRack(RackRead),
    RackRecords(Box<RackResponse>),
    /// A request to a coordinator.
    Count(CounterRequest),
    Counted(Result<CounterReply, ErrorCode>),
    /// A request to the coordinator of a group.
    Group {
        group: String,
        request: Box<GroupRequest>,
    },
    Grouped(Result<Box<GroupReply>, ErrorCode>),
    /// A batch of a transaction, answered like others.
    ProduceInTransaction(Key, CommitInTransaction, TransactionVersion, Bytes),
    /// A request to the coordinator of a transactional id.
    Transact {
        id: String,
        request: Box<ProducerRequest>,
    },
    Transacted(Result<Box<transactions::Reply>, ErrorCode>),
    WriteMarkers(WriteMarkersRequest),
    MarkersWritten(WriteMarkersResponse),
    ToStore(store::Request),
    FromStore(store::StoreResponse),
    CommitTier(CommitTierRequest),
    /// The index of the metadata that shows the commit; `None` if it was refused.
    TierCommitted(Option<usize>),
    Work(Worker, Work),
    Leased(LeaseResponse),
    /// The lost leases, and the duration of renewed ones.
    Settled(Result<(Vec<LostRange>, u32), ErrorCode>),
}

impl Message {
    /// Whether a marker of the first protocol is in the message.
    pub(crate) fn has_older_marker(&self) -> bool {
        match self {
            Self::WriteMarkers(request) => {
                let mut markers = request.markers.iter();
                markers.any(|marker| marker.version == TransactionVersion::One)
            }
            _ => false,
        }
    }

    /// Whether this is a ping, a probe, or the response to one.
    pub(crate) const fn is_of_pings(&self) -> bool {
        matches!(
            self,
            Self::Ping(_) | Self::Granted(..) | Self::Probe(_) | Self::Probed(_)
        )
    }

    /// The name in the trace.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Fetch(request) if request.bytes_max == 0 => "report",
            Self::Fetch(request) if request.topics.is_empty() => "fetch without changes",
            Self::Fetch(_) => "fetch",
            Self::Fetched(_) => "fetched",
            Self::Register(_) => "register",
            Self::Registered(_) => "registered",
            Self::Death(_) => "death",
            Self::DeathNoted(_) => "death noted",
            Self::Heartbeat(_) => "heartbeat",
            Self::Heard(_) => "heard",
            Self::Ping(_) => "ping",
            Self::Granted(..) => "granted",
            Self::Probe(_) => "probe",
            Self::Probed(_) => "probed",
            Self::Question(_) => "question about a silent broker",
            Self::GivenUp(testimony) if testimony.agrees => "given up",
            Self::GivenUp(_) => "not given up",
            Self::AskForLogs(_) => "question about logs",
            Self::Logs(_) => "logs",
            Self::Alter(_) => "alter",
            Self::Altered(_) => "altered",
            Self::Produce(..) => "produce",
            Self::Produced(_) => "produced",
            Self::Read(..) => "read",
            Self::Records(_) => "records",
            Self::ReadInRack(_) => "read with a rack",
            Self::RackRecords(_) => "records for a rack",
            Self::Count(_) => "count",
            Self::Counted(_) => "counted",
            Self::Group { request, .. } => match **request {
                GroupRequest::Heartbeat { .. } => "heartbeat of a member",
                GroupRequest::Commit(_) | GroupRequest::CommitClassic { .. } => "commit",
                GroupRequest::Queue(_) => "request about the queue",
                _ => "question about a group",
            },
            Self::Grouped(_) => "grouped",
            Self::ProduceInTransaction(..) => "produce in a transaction",
            Self::Transact { request, .. } => match **request {
                ProducerRequest::Initialize { .. } => "initialize",
                ProducerRequest::End { .. } => "end",
                _ => "add",
            },
            Self::Transacted(_) => "transacted",
            Self::WriteMarkers(_) => "write markers",
            Self::MarkersWritten(_) => "markers written",
            Self::ToStore(_) => "request to the store",
            Self::FromStore(_) => "response of the store",
            Self::CommitTier(_) => "commit tier",
            Self::TierCommitted(Some(_)) => "tier committed",
            Self::TierCommitted(None) => "tier not committed",
            Self::Work(_, Work::Lease(_)) => "lease",
            Self::Work(_, Work::Settle(_)) => "settle",
            Self::Work(_, Work::Leave(_)) => "leave",
            Self::Work(_, Work::HangUp) => "hang up",
            Self::Leased(_) => "leased",
            Self::Settled(_) => "settled",
        }
    }
}
