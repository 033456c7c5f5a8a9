//! Responses about the cluster. Each is made from its message of the protocol with `From`.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, ClusterId, MetadataVersion, NodeId};
use highwater_protocol::messages::{
    self as m, Listener, MetadataVersions, PlannedMove, QuorumMember,
};
use serde::Serialize;

/// The cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ClusterDescription {
    /// Its id.
    pub cluster_id: ClusterId,
    /// The `metadata.version` in force.
    pub metadata_version: MetadataVersion,
    /// The active controller, if there is one.
    pub controller_id: Option<NodeId>,
    /// The brokers.
    pub brokers: Vec<BrokerDescription>,
    /// Number of topics.
    pub topics: u32,
    /// Number of partitions.
    pub partitions: u32,
}

impl ClusterDescription {
    /// The version of the metadata that the cluster could use: the highest that every broker knows.
    #[must_use]
    pub fn metadata_version_possible(&self) -> MetadataVersion {
        let brokers = self.brokers.iter();
        let known = brokers.map(|broker| broker.metadata_versions.highest);
        known.min().unwrap_or_default().max(self.metadata_version)
    }
}

impl From<m::DescribeClusterResponse> for ClusterDescription {
    fn from(cluster: m::DescribeClusterResponse) -> Self {
        Self {
            cluster_id: cluster.cluster_id,
            metadata_version: cluster.metadata_version,
            controller_id: cluster.controller_id,
            brokers: cluster.brokers.into_iter().map(Into::into).collect(),
            topics: cluster.topics,
            partitions: cluster.partitions,
        }
    }
}

/// A broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BrokerDescription {
    /// Its id.
    pub node_id: NodeId,
    /// Host name or address for clients.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// The rack.
    pub rack: Option<String>,
    /// Its listeners.
    pub listeners: Vec<Listener>,
    /// Version of its software; empty before its first start.
    pub version: String,
    /// Versions of the metadata that its build supports.
    pub metadata_versions: MetadataVersions,
    /// Whether the broker is fenced: it is starting, or its heartbeats have stopped.
    pub fenced: bool,
    /// Whether it is being drained.
    pub draining: bool,
    /// Whether it is in a controlled shutdown.
    pub shutting_down: bool,
    /// Whether it votes in the metadata quorum.
    pub voter: bool,
    /// Its broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// Time since its last heartbeat, in ms, if the controller has received one.
    pub silent_ms: Option<u64>,
    /// Partitions with a replica on this broker.
    pub replicas: u32,
    /// Partitions that it leads.
    pub leaders: u32,
    /// Bytes of its record data.
    pub log_bytes: u64,
    /// Free bytes of its disk, if known.
    pub disk_free_bytes: Option<u64>,
    /// Size of its disk in bytes, if known.
    pub disk_total_bytes: Option<u64>,
}

impl From<m::BrokerDescription> for BrokerDescription {
    fn from(broker: m::BrokerDescription) -> Self {
        Self {
            node_id: broker.node_id,
            host: broker.host,
            port: broker.port,
            rack: broker.rack,
            listeners: broker.listeners,
            version: broker.version,
            metadata_versions: broker.metadata_versions,
            fenced: broker.fenced,
            draining: broker.draining,
            shutting_down: broker.shutting_down,
            voter: broker.voter,
            broker_epoch: broker.broker_epoch,
            silent_ms: broker.silent_ms,
            replicas: broker.replicas,
            leaders: broker.leaders,
            log_bytes: broker.log_bytes,
            disk_free_bytes: broker.disk_free_bytes,
            disk_total_bytes: broker.disk_total_bytes,
        }
    }
}

/// The metadata quorum as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct QuorumDescription {
    /// The leader: the active controller.
    pub leader_id: NodeId,
    /// Its term.
    pub term: u64,
    /// Last entry of the leader's log.
    pub last_index: u64,
    /// Last committed entry.
    pub commit_index: u64,
    /// Last entry that the newest snapshot contains.
    pub snapshot_index: Option<u64>,
    /// Voters first, then learners, by id.
    pub members: Vec<QuorumMember>,
}

impl From<m::DescribeQuorumResponse> for QuorumDescription {
    fn from(quorum: m::DescribeQuorumResponse) -> Self {
        Self {
            leader_id: quorum.leader_id,
            term: quorum.term,
            last_index: quorum.last_index,
            commit_index: quorum.commit_index,
            snapshot_index: quorum.snapshot_index,
            members: quorum.members,
        }
    }
}

/// The planned moves, or those in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BalanceStatus {
    /// The planned moves if a plan was asked for or begun, otherwise those in progress.
    pub moves: Vec<PlannedMove>,
    /// Number of moves that wait for their turn; in a plan, of those for which no disk has space.
    pub waiting: u32,
    /// The reason if no replica is moved at present: safe mode, an outage or full disks.
    pub paused: Option<String>,
    /// Unavailable nodes, with the time until their replicas are rebuilt.
    pub absent: Vec<AbsentNode>,
}

impl From<m::BalanceResponse> for BalanceStatus {
    fn from(status: m::BalanceResponse) -> Self {
        Self {
            moves: status.moves,
            waiting: status.waiting,
            paused: status.paused,
            absent: status.absent.into_iter().map(Into::into).collect(),
        }
    }
}

/// An unavailable node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AbsentNode {
    /// The node.
    pub node_id: NodeId,
    /// Number of its replicas.
    pub replicas: u32,
    /// Time until its replicas are rebuilt on other nodes, in ms; `None`: they will not be.
    pub heals_in_ms: Option<u64>,
}

impl From<m::AbsentNode> for AbsentNode {
    fn from(node: m::AbsentNode) -> Self {
        Self {
            node_id: node.node_id,
            replicas: node.replicas,
            heals_in_ms: node.heals_in_ms,
        }
    }
}

/// The result of one partition's move or election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PartitionOutcome {
    /// The partition, as `topic/number`.
    pub name: String,
    /// [`ErrorCode::None`], or why it was refused.
    pub error: ErrorCode,
    /// The error message.
    pub message: Option<String>,
}

impl From<m::TopicResult> for PartitionOutcome {
    fn from(result: m::TopicResult) -> Self {
        Self {
            name: result.name,
            error: result.error,
            message: result.message,
        }
    }
}
