//! Metadata: topics, partitions, leaders, brokers.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, PartitionId, TopicName};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{
    BrokerEndpoint, MetadataRequest, MetadataResponse, PartitionMetadata, TopicMetadata,
};
use highwater_replica::partitions::Hosted;

use super::Response;
use super::{Call, Handle, Peer};
use crate::resources::spawn::is_on_worker_pool;
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;

impl Handle for MetadataRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let metadata = metadata(call.shared, call.peer, &self);
        call.now(metadata)
    }
}

fn metadata(shared: &Shared, peer: &Peer, request: &MetadataRequest) -> MetadataResponse {
    let image = shared.cluster.metadata.image();
    // A look at each replica would be half of the cost of a large response.
    let may_be_offline = !is_on_worker_pool() || shared.replicas.partitions.offline_count() > 0;
    let describe = |topic: &Arc<TopicImage>| {
        described(&shared.cluster, &shared.replicas, topic, may_be_offline)
    };
    let mut seen = HashSet::new();
    let mut topics: Vec<TopicMetadata> = match &request.topics {
        None => image
            .topics()
            .filter(|topic| !is_internal(topic.name.as_str()))
            .map(describe)
            .collect(),
        // A topic that is named several times is described once, so the response is never larger
        // than the metadata.
        Some(names) => names
            .iter()
            .filter(|name| seen.insert(*name))
            .map(|name| match image.topic(name) {
                Some(topic) => describe(topic),
                None => unknown(name),
            })
            .collect(),
    };
    let mut controller = shared.cluster.quorum.leader();
    if !knows_leaders(&shared.cluster) {
        // The rest stays: clients need the other brokers, and operators the replicas, above all when the quorum is lost.
        for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            (partition.error, partition.leader) = (ErrorCode::NotLeader, None);
        }
        controller = controller.filter(|node| *node != shared.cluster.node_id);
    }
    MetadataResponse {
        cluster_id: shared.cluster.cluster_id,
        controller,
        brokers: endpoints(&shared.cluster, peer, &image).collect(),
        topics,
    }
}

/// Whether this broker may tell clients who leads. One that is behind or cut off would keep them from the new leaders, unless
/// it is the only broker: then nobody knows better.
pub(crate) fn knows_leaders(cluster: &Cluster) -> bool {
    cluster.stance().guides_clients || cluster.metadata.image().brokers().len() <= 1
}

/// The addresses of all active brokers.
fn endpoints(
    cluster: &Cluster,
    peer: &Peer,
    image: &ClusterImage,
) -> impl Iterator<Item = BrokerEndpoint> {
    image
        .brokers()
        .filter(|(_, broker)| broker.registration.is_some() && !broker.fenced)
        .map(|(node_id, broker)| {
            let mut endpoint = broker.endpoint(node_id);
            endpoint.host = reachable_host(cluster, peer.local, node_id, &endpoint.host);
            endpoint
        })
}

/// The address at which a client reaches a broker. If this broker listens on a wildcard address and
/// advertises no other, that is the address to which the client has just connected.
pub(crate) fn reachable_host(
    cluster: &Cluster,
    local: Option<SocketAddr>,
    node_id: NodeId,
    host: &str,
) -> String {
    let is_wildcard = || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    match local {
        Some(local) if node_id == cluster.node_id && is_wildcard() => {
            local.ip().to_canonical().to_string()
        }
        _ => host.to_owned(),
    }
}

fn described(
    cluster: &Cluster,
    replicas: &Replicas,
    topic: &TopicImage,
    may_be_offline: bool,
) -> TopicMetadata {
    let replication_factor = Some(topic.replication_factor());
    let partitions = topic
        .partitions
        .iter()
        .zip(0u32..)
        .map(|(partition, index)| {
            let id = PartitionId::new(index);
            // Only the local state of a replica is reported; other brokers report their own.
            let is_here = partition.replicas.contains(&cluster.node_id);
            let is_leader = partition.leader == Some(cluster.node_id);
            let offline = may_be_offline
                && is_here
                && (is_leader || partition.replicas.len() == 1)
                && match replicas.partitions.get((topic.id, id)) {
                    Some(Hosted::Online(found)) => found.offline_reason().is_some(),
                    Some(Hosted::Offline(_) | Hosted::Waiting(_)) | None => true,
                };
            PartitionMetadata {
                error: if offline || partition.leader.is_none() {
                    ErrorCode::PartitionOffline
                } else {
                    ErrorCode::None
                },
                partition: id,
                leader: partition.leader,
                leader_epoch: partition.leader_epoch,
                replicas: partition.replicas.clone(),
                isr: partition.isr.clone(),
                elr: partition.elr.clone(),
                adding: partition.adding.clone(),
                removing: partition.removing.clone(),
                replication_factor,
            }
        });
    TopicMetadata {
        error: ErrorCode::None,
        name: topic.name.as_str().to_owned(),
        topic_id: Some(topic.id),
        partitions: partitions.collect(),
    }
}

fn unknown(name: &str) -> TopicMetadata {
    let error = match TopicName::new(name) {
        Ok(_) => ErrorCode::UnknownTopicOrPartition,
        Err(_) => ErrorCode::InvalidTopic,
    };
    TopicMetadata {
        error,
        name: name.to_owned(),
        topic_id: None,
        partitions: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EmbeddedBroker;
    use crate::api::offload::FEW_NAMES_BYTES;
    use crate::api::test_peer::call;
    use crate::api::test_requests::create_topic;

    #[tokio::test]
    async fn small_and_large_requests_both_show_a_replica_that_has_just_gone_offline() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        call(shared, &create_topic("a", 2, &[])).await;
        let topic = shared.cluster.metadata.image().topic("a").unwrap().id;
        let second = shared
            .replicas
            .partitions
            .online_one((topic, PartitionId::new(1)));
        let second = second.unwrap();
        second.quarantine("for the test".into());
        for names in [1, FEW_NAMES_BYTES] {
            let topics = Some(vec!["a".to_owned(); names]);
            let response = call(shared, &MetadataRequest { topics }).await;
            let errors = response.topics[0].partitions.iter().map(|one| one.error);
            let expected = [ErrorCode::None, ErrorCode::PartitionOffline];
            assert_eq!(Vec::from_iter(errors), expected, "{names}");
        }
        broker.shutdown().await.unwrap();
    }
}
