//! The admin HTTP endpoint: health, metrics, topics, consumer groups, queues, transactions.
//!
//! A handler reaches the broker in two ways. [`AdminBackend`] answers from memory or moves blocking
//! work to another thread. The request's [`Visit`] checks the caller's permissions, and makes requests of
//! Highwater's own protocol as that caller. One table of routes ([`routes::ROUTES`]) defines the
//! router, and a test compares it with `openapi.json`.
//!
//! `visit.rs` finds the caller of a request and checks the rule of its route. Everything
//! that a client can make the endpoint hold is limited: connections, head, body, time and unread
//! responses.

mod acls;
pub(crate) mod backend;
mod error;
mod groups;
mod identities;
mod inspection;
mod listener_guard;
pub(crate) mod produce;
mod queues;
mod quotas;
mod routes;
pub(crate) mod schemas;
mod server;
mod signpost;
mod slots;
#[cfg(test)]
mod tests;
mod tls_listener;
mod transactions;
mod visit;
mod words;

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;

use highwater_config::SecurityMode;
use highwater_protocol::ids::{
    ClusterId, LeaderEpoch, MetadataVersion, NodeId, Offset, PartitionId, TopicId,
};
use highwater_protocol::messages::{
    BalanceResponse, BrokerDescription, ConfigDescription, DescribeQuorumResponse,
    SetReplicasRequest, SetReplicasResponse,
};
use highwater_protocol::views::{GroupView, TransactionView};
use serde::{Deserialize, Serialize};

use crate::auth::caller::Origin;
use crate::service::cluster_client::ClusterClient;

pub(crate) use self::error::AdminError;
pub(crate) use self::groups::{GroupReset, GroupsView, ResetTo, ResetView};
pub(crate) use self::server::{AdminServer, Site};
pub(crate) use self::tls_listener::Visitor;
pub(crate) use self::transactions::{HangingAbort, HangingView, TransactionsView};
pub(crate) use self::visit::Visit;

/// A future of a backend.
pub(crate) type BackendFuture<T> = Pin<Box<dyn Future<Output = Result<T, AdminError>> + Send>>;

/// The broker as the admin endpoint sees it. Methods that return no future answer at once, from
/// memory.
pub(crate) trait AdminBackend: Send + Sync + 'static {
    /// Whether the broker serves clients, and if not, the progress of its start. All other methods
    /// except `limits` and those about metrics and callers are called only while this returns [`Status::Serving`] or
    /// [`Status::Fenced`].
    fn readiness(&self) -> ReadinessView;

    /// Why the cluster could not afford the stop of another broker yet; `None` if this one has caught up.
    fn behind(&self) -> Option<String> {
        None
    }

    /// The address of the console of this broker, as `HOST:PORT`.
    fn console(&self) -> Option<&str> {
        None
    }

    /// The mode of the broker; known from its start on.
    fn security_mode(&self) -> SecurityMode;

    /// The caller of a request, with the bearer token that it has; also before the broker serves clients.
    fn identify(&self, visitor: &Visitor, token: Option<&str>) -> Result<Visit, AdminError>;

    /// The resources of the machine and the limits that follow; `None` until they are known.
    fn limits(&self) -> Option<LimitsView>;

    /// Waits briefly for the metrics that are measured only on demand.
    fn prepare_metrics(&self) -> BackendFuture<()> {
        Box::pin(async { Ok(()) })
    }

    /// All metrics in the format [`crate::telemetry::metrics::CONTENT_TYPE`]. Takes milliseconds with very
    /// many partitions, so it is called on a blocking thread, by a limited number of requests at a
    /// time.
    fn metrics(&self) -> String;

    /// The cluster and its brokers, completed by information that only the controller has.
    fn cluster(&self) -> BackendFuture<ClusterView>;

    /// The metadata quorum, as the controller sees it.
    fn quorum(&self) -> BackendFuture<DescribeQuorumResponse>;

    /// Replica moves in progress, and the reasons that delay others.
    fn moves(&self) -> BackendFuture<BalanceResponse>;

    /// All topics, by name.
    fn topics(&self) -> Vec<TopicSummary>;

    /// One topic, if it exists.
    fn topic(&self, name: &str) -> Option<TopicView>;

    /// Creates a topic, or only checks the request if `validate_only` is set. Once polled, it
    /// completes even if the future is dropped.
    fn create_topic(&self, origin: Origin, topic: NewTopic) -> BackendFuture<CreatedTopic>;

    /// Deletes a topic with its records. Completes like [`Self::create_topic`].
    fn delete_topic(&self, origin: Origin, name: String) -> BackendFuture<()>;

    /// Changes the replication factor of a topic. Completes like [`Self::create_topic`].
    fn set_replicas(
        &self,
        origin: Origin,
        request: SetReplicasRequest,
    ) -> BackendFuture<SetReplicasResponse>;

    /// A client for changes that a caller asks of coordinators and leaders.
    fn client_for(&self, origin: Origin) -> Result<ClusterClient, AdminError>;

    /// All consumer groups, by name.
    fn groups(&self) -> BackendFuture<GroupsView>;

    /// A consumer group with its members and offsets.
    fn group(&self, name: String) -> BackendFuture<GroupView>;

    /// Sets the offsets of a group without members.
    fn reset_group(
        &self,
        origin: Origin,
        name: String,
        reset: GroupReset,
    ) -> BackendFuture<ResetView>;

    /// Deletes a group without members, with its offsets.
    fn delete_group(&self, origin: Origin, name: String) -> BackendFuture<()>;

    /// The transactions that have been open for this time.
    fn transactions(&self, older_ms: u64) -> BackendFuture<TransactionsView>;

    /// A transactional id with its transaction.
    fn transaction(&self, id: String) -> BackendFuture<TransactionView>;

    /// Aborts the open transaction of a transactional id.
    fn abort_transaction(&self, origin: Origin, id: String) -> BackendFuture<()>;

    /// The open transactions that no coordinator will end.
    fn hanging_transactions(&self) -> BackendFuture<HangingView>;

    /// Aborts one of them.
    fn abort_hanging_transaction(&self, origin: Origin, abort: HangingAbort) -> BackendFuture<()>;
}

/// The state of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Status {
    /// Opening the data directory.
    Starting,
    /// Finding its cluster, or waiting to be admitted.
    Joining,
    /// Recovering partitions.
    Recovering,
    /// Serving clients.
    Serving,
    /// Serving clients, but some replicas are not in sync, or the quorum lacks its vote. Only for callers that ask about that.
    CatchingUp,
    /// Started, but not serving clients: the controller fenced it, or has not answered for so long
    /// that other brokers may lead its partitions.
    Fenced,
    /// Completing the requests in flight.
    Stopping,
}

/// The response of `/readyz`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ReadinessView {
    /// The state of the broker.
    pub(crate) status: Status,
    /// The reason why the broker does not serve clients yet, or at the moment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) waits_for: Option<String>,
    /// Progress of recovery, while it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) recovery: Option<RecoveryView>,
    /// Partitions whose storage failed or is damaged. Other partitions are served.
    pub(crate) partitions_offline: usize,
    /// Appends are rejected because the disk is nearly full. Reads are served.
    pub(crate) disk_is_low: bool,
}

/// The resources of the machine, the limits that follow from them, and their current use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct LimitsView {
    /// File descriptors that the process may have open.
    pub(crate) file_descriptors: u64,
    /// Memory of the machine or the container.
    pub(crate) memory_bytes: u64,
    /// Free space of the disk with the data directory.
    pub(crate) disk_free_bytes: u64,
    /// Size of that disk.
    pub(crate) disk_total_bytes: u64,
    /// Client connections that are open.
    pub(crate) connections: u64,
    /// Maximum number of client connections.
    pub(crate) connections_max: u64,
    /// Maximum number of client connections from one IPv4 address or /64 IPv6 network.
    pub(crate) connections_per_ip_max: u64,
    /// Bytes of clients' requests in flight and of responses that they have not read yet.
    pub(crate) in_flight_bytes: u64,
    /// Maximum of `in_flight_bytes`.
    pub(crate) in_flight_bytes_max: u64,
}

/// Progress of recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct RecoveryView {
    /// Partitions that are recovered.
    pub(crate) partitions_done: usize,
    /// All partitions.
    pub(crate) partitions_total: usize,
}

/// The cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ClusterView {
    /// The id of the cluster.
    pub(crate) cluster_id: ClusterId,
    /// The `metadata.version` in force.
    pub(crate) metadata_version: MetadataVersion,
    /// The broker that sent this response.
    pub(crate) node_id: NodeId,
    /// The active controller, if it can be reached.
    pub(crate) controller_id: Option<NodeId>,
    /// Software version of the broker that sent this response.
    pub(crate) version: String,
    /// All registered brokers, including unavailable ones.
    pub(crate) brokers: Vec<BrokerDescription>,
    /// Number of topics.
    pub(crate) topics: usize,
    /// Number of partitions of all topics.
    pub(crate) partitions: u64,
    /// Partitions without a leader.
    pub(crate) partitions_leaderless: u64,
    /// Partitions with replicas that are not in sync, not counting replicas that a move adds.
    pub(crate) partitions_under_replicated: u64,
    /// Partitions with fewer in-sync replicas than `min.insync.replicas`.
    pub(crate) partitions_below_min_isr: u64,
    /// Partitions with a replica move in progress.
    pub(crate) partitions_moving: u64,
    /// Replicas on this broker whose storage failed or is damaged.
    pub(crate) partitions_offline: usize,
}

/// A topic in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct TopicSummary {
    /// The name of the topic.
    pub(crate) name: String,
    /// The id of the topic.
    pub(crate) id: TopicId,
    /// Number of partitions.
    pub(crate) partitions: u32,
    /// Replicas per partition.
    pub(crate) replicas: u32,
    /// Bytes of all its segments on this broker.
    pub(crate) size_bytes: u64,
}

/// All details of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct TopicView {
    /// The name of the topic.
    pub(crate) name: String,
    /// The id of the topic.
    pub(crate) id: TopicId,
    /// Replicas per partition.
    pub(crate) replicas: u32,
    /// The partitions, by number.
    pub(crate) partitions: Vec<PartitionView>,
    /// The topic's settings, with the values in force.
    pub(crate) configs: Vec<ConfigDescription>,
}

/// A partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct PartitionView {
    /// The partition's number.
    pub(crate) partition: PartitionId,
    /// The broker that leads the partition, if one does.
    pub(crate) leader: Option<NodeId>,
    /// The leader epoch.
    pub(crate) leader_epoch: LeaderEpoch,
    /// The partition epoch.
    pub(crate) partition_epoch: u32,
    /// The brokers with a replica, the preferred leader first.
    pub(crate) replicas: Vec<NodeId>,
    /// The replicas in the ISR.
    pub(crate) isr: Vec<NodeId>,
    /// The replicas in the ELR: not in sync, but with every committed record.
    pub(crate) elr: Vec<NodeId>,
    /// Replicas that a move adds.
    pub(crate) adding: Vec<NodeId>,
    /// Replicas that a move removes.
    pub(crate) removing: Vec<NodeId>,
    /// The leader came from an unclean election, and no other replica has joined the ISR yet.
    pub(crate) recovering: bool,
    /// Why the replica on this broker is offline, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) offline: Option<String>,
    /// The log on this broker, if it is online.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) log: Option<LogView>,
}

/// A partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct LogView {
    /// The first available offset.
    pub(crate) log_start: Offset,
    /// The end of the records that consumers can read.
    pub(crate) high_watermark: Offset,
    /// The offset after the last record.
    pub(crate) log_end: Offset,
    /// The end of the part that is synced to disk.
    pub(crate) durable_end: Offset,
    /// Bytes of all segments.
    pub(crate) size_bytes: u64,
    /// Number of segments.
    pub(crate) segments: u64,
}

/// A topic to create: the body of `POST /v1/topics`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewTopic {
    /// The name of the topic.
    pub(crate) name: String,
    /// Number of partitions; the default is the broker's `num.partitions`.
    #[serde(default)]
    pub(crate) partitions: Option<u32>,
    /// Replicas per partition; the default is the broker's `default.replication.factor`.
    #[serde(default)]
    pub(crate) replicas: Option<u32>,
    /// Settings that differ from the broker's defaults.
    #[serde(default)]
    pub(crate) configs: BTreeMap<String, String>,
    /// Checks the request without creating the topic.
    #[serde(default)]
    pub(crate) validate_only: bool,
}

/// A created topic, or with `validate_only` a topic that could be created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct CreatedTopic {
    /// The name of the topic.
    pub(crate) name: String,
    /// The id of the topic; `None` with `validate_only`.
    pub(crate) id: Option<TopicId>,
    /// Number of partitions.
    pub(crate) partitions: u32,
    /// Replicas per partition.
    pub(crate) replicas: u32,
}
