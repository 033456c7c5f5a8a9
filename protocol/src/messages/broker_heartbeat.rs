//! BrokerHeartbeat: what keeps a broker's lease, and tells the controller how it is.

use super::ConfigEntry;
use crate::codec::wire_struct;
use crate::ids::{BrokerEpoch, LeaderEpoch, NodeId, PartitionId, Timestamp, TopicId};

wire_struct! {
    /// Some partitions of one topic.
    pub struct PartitionsOfTopic {
        /// The topic.
        pub topic_id: TopicId;
        /// The partitions.
        pub partitions: Vec<PartitionId>;
    }
}

wire_struct! {
    /// A replica to rebuild.
    pub struct ReplicaToRebuild {
        /// The topic.
        pub topic_id: TopicId;
        /// The partition.
        pub partition: PartitionId;
        /// The last leader epoch in which the old log may have been reported. The replica is
        /// rebuilt only in a later epoch.
        pub leader_epoch: LeaderEpoch;
    }
}

wire_struct! {
    /// A broker's disk and the replicas on it, measured together.
    pub struct DiskReport non_exhaustive {
        /// Names the file system. Brokers that report the same name share their space.
        pub file_system: String;
        /// Size of the disk in bytes.
        pub total_bytes: u64;
        /// Its free bytes.
        pub free_bytes: u64;
        /// `storage.min.free.bytes`: with less free space the broker refuses writes.
        pub free_bytes_min: u64;
        /// Bytes of tiered topics that the broker will evict before it refuses writes.
        pub evictable_bytes: u64;
        /// The largest replicas.
        pub replicas: Vec<ReplicaSize>;
        /// Average bytes of the replicas that are not listed.
        pub other_replica_bytes: u64;
    }
}

wire_struct! {
    /// The size of a replica.
    pub struct ReplicaSize non_exhaustive {
        /// The topic.
        pub topic_id: TopicId;
        /// The partition.
        pub partition: PartitionId;
        /// Bytes of its log, without those that can be evicted.
        pub bytes: u64;
    }
}

wire_struct! {
    /// A heartbeat of a broker.
    pub struct BrokerHeartbeatRequest {
        /// The broker.
        pub node_id: NodeId;
        /// Its broker epoch.
        pub broker_epoch: BrokerEpoch;
        /// Index up to which it has applied the metadata log.
        pub metadata_index: u64;
        /// Whether it is not ready to lead partitions, and must stay or become fenced.
        pub wants_fence: bool;
        /// Whether it requests a controlled shutdown.
        pub wants_shutdown: bool;
        /// Partitions whose logs are offline on this broker: damaged, or on a failed disk.
        pub offline: Vec<PartitionsOfTopic>;
        /// Those of them that can be rebuilt once a later leader epoch has begun.
        pub to_rebuild: Vec<ReplicaToRebuild>;
        /// Bytes of its record data.
        pub log_bytes: u64;
        /// Free bytes of its disk.
        pub disk_free_bytes: u64;
        /// Size of its disk in bytes.
        pub disk_total_bytes: u64;
        /// Its wall clock when it sent the heartbeat.
        pub clock: Option<Timestamp>, since 2;
        /// A new measurement of its disk, if it has made one since its last heartbeat.
        pub disk: Option<DiskReport>, since 3;
        /// Its values of the settings that brokers compare, until it finds them in the metadata.
        pub settings: Option<Vec<ConfigEntry>>, since 4;
    }
}

wire_struct! {
    /// Renews the lease, from the time at which the heartbeat was sent.
    pub struct BrokerHeartbeatResponse {
        /// Whether the broker is fenced.
        pub fenced: bool;
        /// Whether the broker may stop: it leads no partition, and no ISR depends on it.
        pub may_shut_down: bool;
        /// Time without a heartbeat after which the controller fences the broker, in ms.
        pub session_timeout_ms: u32;
        /// Index up to which the controller had applied the metadata log. The lease begins when the
        /// broker has applied as much; before that it may not know that other brokers lead its
        /// partitions.
        pub metadata_index: u64;
        /// The cluster's time when the controller answered.
        pub medians: Option<ClockMedians>, since 2;
    }
}

wire_struct! {
    /// The medians of the wall clocks that the controller has heard within a session, its own among them.
    pub struct ClockMedians non_exhaustive {
        /// The lower median.
        pub lower: Timestamp;
        /// The upper median.
        pub upper: Timestamp;
        /// The number of clocks.
        pub clocks: u32;
        /// Whether the controller waits for no other clock. Otherwise nothing may expire by these medians.
        pub is_complete: bool;
    }
}
