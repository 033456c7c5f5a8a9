//! The response to DescribeCluster as the first release, 07874dc, reads it.
//!
//! The second release changed the layout of version 1, so the version does not tell the two apart. Hello does.

use crate::codec::wire_struct;
use crate::ids::{BrokerEpoch, ClusterId, CorrelationId, NodeId};
use crate::messages::{BrokerEndpoint, DescribeClusterResponse, HelloRequest};

/// Whether a Hello comes from the client of the first release. The second release has the same version number, but never
/// uses the correlation id 0.
#[must_use]
pub fn is_legacy_client(hello: &HelloRequest, correlation: CorrelationId) -> bool {
    correlation == CorrelationId::ZERO && hello.client_version == "0.1.0" && hello.node_id.is_none()
}

wire_struct! {
    /// [`DescribeClusterResponse`] without the version of the metadata.
    pub struct LegacyCluster {
        /// The cluster.
        pub cluster_id: ClusterId;
        /// The active controller, if there is one.
        pub controller_id: Option<NodeId>;
        /// The brokers.
        pub brokers: Vec<LegacyBroker>;
        /// Number of topics.
        pub topics: u32;
        /// Number of partitions.
        pub partitions: u32;
    }
}

wire_struct! {
    /// [`BrokerDescription`](crate::messages::BrokerDescription) without listeners and versions of the metadata.
    pub struct LegacyBroker {
        /// Where clients reach it.
        pub endpoint: BrokerEndpoint;
        /// Version of its software.
        pub version: String;
        /// Whether it is fenced.
        pub fenced: bool;
        /// Whether it is being drained.
        pub draining: bool;
        /// Whether it is in a controlled shutdown.
        pub shutting_down: bool;
        /// Whether it votes in the metadata quorum.
        pub voter: bool;
        /// Its broker epoch.
        pub broker_epoch: BrokerEpoch;
        /// Time since its last heartbeat, in ms.
        pub silent_ms: Option<u64>;
        /// Partitions with a replica on this broker.
        pub replicas: u32;
        /// Partitions that it leads.
        pub leaders: u32;
        /// Bytes of its record data.
        pub log_bytes: u64;
        /// Free bytes of its disk.
        pub disk_free_bytes: Option<u64>;
        /// Size of its disk in bytes.
        pub disk_total_bytes: Option<u64>;
    }
}

impl From<&DescribeClusterResponse> for LegacyCluster {
    fn from(cluster: &DescribeClusterResponse) -> Self {
        let brokers = cluster.brokers.iter().map(|broker| LegacyBroker {
            endpoint: BrokerEndpoint {
                node_id: broker.node_id,
                host: broker.host.clone(),
                port: broker.port,
                rack: broker.rack.clone(),
            },
            version: broker.version.clone(),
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
        });
        Self {
            cluster_id: cluster.cluster_id,
            controller_id: cluster.controller_id,
            brokers: brokers.collect(),
            topics: cluster.topics,
            partitions: cluster.partitions,
        }
    }
}
