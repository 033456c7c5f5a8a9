//! Metadata: which topics there are and who leads their partitions.

use crate::codec::wire_struct;
use crate::error_code::ErrorCode;
use crate::ids::{ClusterId, LeaderEpoch, NodeId, PartitionId, TopicId};

wire_struct! {
    /// Requests topics by name.
    pub struct MetadataRequest {
        /// The names of the topics; `None`: all.
        pub topics: Option<Vec<String>>;
    }
}

wire_struct! {
    /// The cluster as this broker sees it.
    pub struct MetadataResponse {
        /// The cluster.
        pub cluster_id: ClusterId;
        /// The active controller, if there is one.
        pub controller: Option<NodeId>;
        /// Active brokers.
        pub brokers: Vec<BrokerEndpoint>;
        /// One element for each requested topic, or all topics sorted by name.
        pub topics: Vec<TopicMetadata>;
    }
}

wire_struct! {
    /// The address of a broker.
    pub struct BrokerEndpoint {
        /// The broker.
        pub node_id: NodeId;
        /// Host name or address for clients.
        pub host: String;
        /// TCP port.
        pub port: u16;
        /// The rack.
        pub rack: Option<String>;
    }
}

wire_struct! {
    /// A topic.
    pub struct TopicMetadata {
        /// `None`, `UnknownTopicOrPartition` or `InvalidTopic`; after an error the other fields are
        /// empty.
        pub error: ErrorCode;
        /// The requested name.
        pub name: String;
        /// The topic id; `None` after an error.
        pub topic_id: Option<TopicId>;
        /// All partitions, in order.
        pub partitions: Vec<PartitionMetadata>;
    }
}

wire_struct! {
    /// A partition.
    pub struct PartitionMetadata non_exhaustive {
        /// `None`, `PartitionOffline`, or `NotLeader` from a broker that does not know the leader.
        pub error: ErrorCode;
        /// The partition's number.
        pub partition: PartitionId;
        /// The leader, if there is one.
        pub leader: Option<NodeId>;
        /// The leader epoch.
        pub leader_epoch: LeaderEpoch;
        /// All replicas, the preferred leader first.
        pub replicas: Vec<NodeId>;
        /// In-sync replicas.
        pub isr: Vec<NodeId>;
        /// The ELR: replicas that are not in sync, but have every committed record.
        pub elr: Vec<NodeId>;
        /// Replicas that a move adds. They are also in `replicas`.
        pub adding: Vec<NodeId>;
        /// Replicas that a move removes when the added ones are in sync.
        pub removing: Vec<NodeId>;
        /// The topic's replication factor: the number of replicas that the partition is to have at least.
        pub replication_factor: Option<u16>, since 2;
    }
}

impl PartitionMetadata {
    /// Whether nobody leads it.
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.leader.is_none()
    }

    /// Whether the broker that described it is behind or cut off, and so names no leader. The replicas are the last that it
    /// knows.
    #[must_use]
    pub fn is_leader_unknown(&self) -> bool {
        self.error == ErrorCode::NotLeader
    }

    /// Whether some of its replicas are not in sync, or it has fewer than the replication factor. Those that a move adds
    /// do not count yet.
    #[must_use]
    pub fn is_under_replicated(&self) -> bool {
        let lags = |node: &NodeId| !self.isr.contains(node) && !self.adding.contains(node);
        let wanted = self.replication_factor.map_or(0, usize::from);
        self.replicas.iter().any(lags) || self.replicas_before_move() < wanted
    }

    /// Number of its replicas without those that a move adds.
    #[must_use]
    pub fn replicas_before_move(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding.len())
    }

    /// Number of its replicas without those that a move removes.
    #[must_use]
    pub fn replicas_after_move(&self) -> usize {
        self.replicas.len().saturating_sub(self.removing.len())
    }

    /// Whether replicas of it are being moved.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }
}
