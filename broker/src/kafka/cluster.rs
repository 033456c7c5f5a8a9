//! The brokers of the cluster, as clients of a Kafka listener reach them.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use highwater_kafka::error::codes::{MISMATCHED_ENDPOINT_TYPE, NONE, UNSUPPORTED_ENDPOINT_TYPE};
use highwater_kafka::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use highwater_kafka::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic,
};
use highwater_protocol::ids::NodeId;

use super::acls::authorized_operations;
use super::{HandleKafka, KafkaCall, KafkaConnection};
use crate::access::CLUSTER;
use crate::api::Response;
use crate::api::{Peer, reachable_host};
use crate::cluster::identity::kafka_cluster_id;
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;

/// A broker with its address on the listener through which the client came.
#[derive(Debug, Clone)]
pub(super) struct Endpoint {
    pub(super) node_id: i32,
    pub(super) host: String,
    pub(super) port: i32,
    pub(super) rack: Option<String>,
    is_active: bool,
}

/// The way by which a client has reached this broker, and reaches the others.
#[derive(Debug, Clone)]
pub(super) struct ClientListener {
    /// The address of this broker.
    local: Option<SocketAddr>,
    /// The name of the listener.
    listener: Option<Arc<str>>,
}

impl ClientListener {
    pub(super) fn of(peer: &Peer, connection: &KafkaConnection) -> Self {
        Self {
            local: peer.local,
            listener: Some(Arc::clone(&connection.listener)),
        }
    }
}

/// All active brokers that have the client's listener.
pub(super) fn endpoints(shared: &Shared, client_listener: &ClientListener) -> Vec<Endpoint> {
    endpoints_with_failed(&shared.cluster, client_listener, Duration::ZERO)
}

/// The same, and the brokers that have failed less than this time ago.
pub(super) fn endpoints_with_failed(
    cluster: &Cluster,
    client_listener: &ClientListener,
    within: Duration,
) -> Vec<Endpoint> {
    let has_failed = |node_id| cluster.metadata.has_failed_within(node_id, within);
    endpoints_with(cluster, client_listener, has_failed)
}

/// The active brokers that have the client's listener, and the other ones that `is_listed` selects.
fn endpoints_with(
    cluster: &Cluster,
    client_listener: &ClientListener,
    is_listed: impl Fn(NodeId) -> bool,
) -> Vec<Endpoint> {
    let image = cluster.metadata.image();
    let brokers = image.brokers();
    let brokers = brokers.filter(|(node_id, broker)| broker.is_active() || is_listed(*node_id));
    let endpoints = brokers.filter_map(|(node_id, broker)| {
        let mut listeners = broker.listeners().iter();
        let listener = listeners
            .find(|listener| Some(&*listener.name) == client_listener.listener.as_deref())?;
        Some(Endpoint {
            node_id: node_number(node_id),
            host: reachable_host(cluster, client_listener.local, node_id, &listener.host),
            port: listener.port.into(),
            rack: broker.rack().map(str::to_owned),
            is_active: broker.is_active(),
        })
    });
    endpoints.collect()
}

/// Node ids are at most `i32::MAX`.
pub(super) fn node_number(node_id: NodeId) -> i32 {
    i32::try_from(node_id.get()).unwrap_or(i32::MAX)
}

/// The nodes with these numbers. A negative one becomes one that no node has.
pub(super) fn node_ids(numbers: &[i32]) -> Vec<NodeId> {
    let numbers = numbers.iter();
    let numbers = numbers.map(|number| u32::try_from(*number).unwrap_or(u32::MAX));
    numbers.map(NodeId::new).collect()
}

/// Types of endpoints. Controllers have none of their own here.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

impl HandleKafka for DescribeClusterRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        if self.endpoint_type != BROKERS {
            let message =
                "this is a broker: use bootstrap.servers instead of bootstrap.controllers";
            return call.now::<Self>(&DescribeClusterResponse {
                error_code: match self.endpoint_type {
                    CONTROLLERS => MISMATCHED_ENDPOINT_TYPE,
                    _ => UNSUPPORTED_ENDPOINT_TYPE,
                },
                error_message: Some(message.to_owned()),
                ..DescribeClusterResponse::default()
            });
        }
        let client_listener = call.client_listener();
        let brokers = endpoints_with(&call.shared.cluster, &client_listener, |_| {
            self.include_fenced_brokers
        })
        .into_iter();
        let brokers = brokers.map(|broker| DescribeClusterBroker {
            broker_id: broker.node_id,
            host: broker.host,
            port: broker.port,
            rack: broker.rack,
            is_fenced: !broker.is_active,
        });
        let mut response = DescribeClusterResponse {
            cluster_id: kafka_cluster_id(call.shared.cluster.cluster_id),
            controller_id: node_number(call.shared.cluster.node_id),
            brokers: brokers.collect(),
            ..DescribeClusterResponse::default()
        };
        if self.include_cluster_authorized_operations {
            response.cluster_authorized_operations =
                authorized_operations(&call.permissions(), CLUSTER);
        }
        call.now::<Self>(&response)
    }
}

impl HandleKafka for DescribeLogDirsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let wanted = self.topics.map(|topics| {
            let mut wanted = HashMap::<String, HashSet<i32>>::new();
            for requested in topics {
                wanted
                    .entry(requested.topic)
                    .or_default()
                    .extend(requested.partitions);
            }
            wanted
        });
        let mut topics: Vec<DescribeLogDirsTopic> = Vec::new();
        for replica in call.shared.replicas.replica_sizes() {
            let partition_index = i32::try_from(replica.partition.get()).unwrap_or(i32::MAX);
            let is_wanted = wanted.as_ref().is_none_or(|wanted| {
                let of_topic = wanted.get(replica.topic.as_str());
                of_topic.is_some_and(|partitions| partitions.contains(&partition_index))
            });
            if !is_wanted {
                continue;
            }
            let partition = DescribeLogDirsPartition {
                partition_index,
                partition_size: i64::try_from(replica.bytes).unwrap_or(i64::MAX),
                offset_lag: 0,
                is_future_key: false,
            };
            let name = replica.topic.as_str();
            match topics.last_mut().filter(|last| last.name == name) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(DescribeLogDirsTopic {
                    name: name.to_owned(),
                    partitions: vec![partition],
                }),
            }
        }
        let disk = &call.shared.replicas.disk;
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let response = DescribeLogDirsResponse {
            error_code: NONE,
            results: vec![DescribeLogDirsResult {
                error_code: NONE,
                log_dir: call.shared.config.data_dir.display().to_string(),
                topics,
                total_bytes: bytes(disk.total_bytes()),
                usable_bytes: bytes(disk.free_bytes()),
            }],
            ..DescribeLogDirsResponse::default()
        };
        call.now::<Self>(&response)
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::ClusterId;

    use super::*;

    #[test]
    fn the_cluster_id_is_formatted_as_url_safe_base64_like_in_kafka() {
        let id = ClusterId::from_bytes([0; 16]);
        assert_eq!(kafka_cluster_id(id), "AAAAAAAAAAAAAAAAAAAAAA");
        let id = ClusterId::from_bytes([0xff; 16]);
        assert_eq!(kafka_cluster_id(id), "_____________________w");
        let id = ClusterId::from_bytes(*b"0123456789abcdef");
        assert_eq!(kafka_cluster_id(id), "MDEyMzQ1Njc4OWFiY2RlZg");
    }
}
