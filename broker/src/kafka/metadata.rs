//! Metadata: topics, partitions and leaders.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use highwater_config::Switch;
use highwater_kafka::error::codes::{
    INVALID_REQUEST, INVALID_TOPIC, LEADER_NOT_AVAILABLE, NONE, TOPIC_AUTHORIZATION_FAILED,
    UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION,
};
use highwater_kafka::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, TopicId, TopicName};
use highwater_protocol::messages as m;
use highwater_replica::api_error::ApiError;
use tokio::time::timeout;
use uuid::Uuid;

use super::acls::authorized_operations;
use super::cluster::{endpoints, endpoints_with_failed, node_number};
use super::topics::KAFKAS_OWN_TOPICS;
use super::{HandleKafka, Handlers, KafkaCall};
use crate::access::{CLUSTER, Permissions};
use crate::api::Response;
use crate::cluster::identity::kafka_cluster_id;
use crate::service::eventual::Eventual;
use crate::shared::cluster::Cluster;

impl HandleKafka for MetadataRequest {
    fn handle(mut self, call: KafkaCall<'_>) -> Eventual<Response> {
        // Version 0 has no null: there, no topics means all topics.
        if call.to.version == 0 && self.topics.as_ref().is_some_and(Vec::is_empty) {
            self.topics = None;
        }
        // Before version 4, clients rely on it.
        self.allow_auto_topic_creation |= call.to.version < 4;
        let handlers = call.handlers();
        let of_cluster = self.include_cluster_authorized_operations;
        let of_topics = self.include_topic_authorized_operations;
        call.later::<Self>(async move {
            let mut response = respond(&handlers, self).await;
            if of_cluster {
                response.cluster_authorized_operations =
                    authorized_operations(&handlers.permissions(), CLUSTER);
            }
            if of_topics {
                add_operations(&handlers.permissions(), &mut response.topics);
            }
            response
        })
    }
}

/// As in Kafka, a topic that does not exist has authorized operations too, but not one that is refused.
fn add_operations(permissions: &Permissions<'_>, topics: &mut [MetadataResponseTopic]) {
    for topic in topics {
        if let Some(name) = topic.name.as_deref()
            && topic.error_code != TOPIC_AUTHORIZATION_FAILED
        {
            topic.topic_authorized_operations =
                authorized_operations(permissions, (m::ResourceKind::Topic, name));
        }
    }
}

/// A broker that has failed stays in the list of brokers for this time, so that a quick restart never removes it. librdkafka 2.16
/// drops a broker that is missing, but keeps it as the coordinator of a group, and then hangs in
/// `send_offsets_to_transaction` (confluentinc/librdkafka#5511).
const FAILED_LISTED: Duration = Duration::from_secs(10);

/// A topic that a client asked for.
enum RequestedTopic {
    Name(String),
    /// The id of a topic, and its name if there is one.
    Id(Uuid, Option<String>),
}

async fn respond(handlers: &Handlers, request: MetadataRequest) -> MetadataResponse {
    let shared = &handlers.shared;
    let requested = request.topics.map(|topics| {
        let image = shared.cluster.metadata.image();
        let requested = topics.into_iter().map(|topic| match topic.name {
            // Java's clients send an empty name with an id.
            Some(name) if topic.topic_id.is_nil() => RequestedTopic::Name(name),
            _ => {
                let id = TopicId::from_bytes(topic.topic_id.into_bytes());
                let name = image.topic_by_id(id).map(|topic| topic.name.as_str());
                RequestedTopic::Id(topic.topic_id, name.map(str::to_owned))
            }
        });
        requested.collect::<Vec<_>>()
    });
    let names = requested.as_ref().map(|requested| {
        let names = requested.iter().filter_map(|requested| match requested {
            RequestedTopic::Name(name) => Some(name.clone()),
            RequestedTopic::Id(_, name) => name.clone(),
        });
        names.collect::<Vec<_>>()
    });
    if let Some(names) = &names {
        wait_for_new_topics(&shared.cluster, names).await;
    }
    let not_allowed = match &names {
        Some(names) if request.allow_auto_topic_creation => create_missing(handlers, names).await,
        _ => Vec::new(),
    };
    let client_listener = handlers.client_listener.clone();
    let active = endpoints(shared, &client_listener);
    let nodes: HashSet<i32> = active.iter().map(|broker| broker.node_id).collect();
    let failed_ones =
        endpoints_with_failed(&shared.cluster, &client_listener, FAILED_LISTED).into_iter();
    let failed_ones = failed_ones.filter(|broker| !nodes.contains(&broker.node_id));
    let brokers: Vec<_> = active.into_iter().chain(failed_ones).collect();
    let found = handlers.ask(m::MetadataRequest { topics: names }).await;
    let topics = match found {
        Ok(mut found) => {
            let all = found.topics.iter_mut();
            let missing = all.filter(|topic| topic.topic_id.is_none());
            for topic in missing.filter(|topic| not_allowed.contains(&topic.name)) {
                topic.error = ErrorCode::NotAuthorized;
            }
            topics(found.topics, requested, &nodes)
        }
        Err(error) => {
            let error_code = handlers.to.code::<MetadataRequest>(error.code);
            let requested = requested.unwrap_or_default().into_iter();
            requested
                .map(|requested| failed(requested, error_code))
                .collect()
        }
    };
    let brokers = brokers.into_iter().map(|broker| MetadataResponseBroker {
        node_id: broker.node_id,
        host: broker.host,
        port: broker.port,
        rack: broker.rack,
    });
    MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(kafka_cluster_id(shared.cluster.cluster_id)),
        // Every broker passes requests on to the controller.
        controller_id: node_number(shared.cluster.node_id),
        topics,
        ..MetadataResponse::default()
    }
}

/// The longest time for which a response waits until this broker has created the logs of new topics. Clients wait for 30 s.
const LOGS_MAX: Duration = Duration::from_secs(10);

/// Waits for topics that are in the metadata log, but not in the published image yet. A client may know them from another
/// broker. If it leads a classic group and hears that they are unknown, it assigns nothing until its next refresh, minutes later.
pub(super) async fn wait_for_new_topics(cluster: &Cluster, names: &[String]) {
    let (published, applied) = (cluster.metadata.image(), cluster.quorum.applied());
    let is_new =
        |name: &String| published.topic(name).is_none() && applied.image.topic(name).is_some();
    if names.iter().any(is_new) {
        let (mut index, wanted) = (cluster.metadata.watch(), applied.index);
        let _ = timeout(LOGS_MAX, index.wait_for(|index| *index >= wanted)).await;
    }
}

/// Maximum number of topics that one request creates.
const CREATED_MAX: usize = 10;

/// The longest time for which a client waits for a new topic before it hears of the others. It asks again.
const CREATION_MAX: Duration = Duration::from_secs(2);

/// Creates the topics that do not exist, if the broker's settings allow it. Whether that worked is seen in the metadata.
/// Returns those that the client may not create.
async fn create_missing(handlers: &Handlers, names: &[String]) -> Vec<String> {
    let shared = &handlers.shared;
    if shared.config.kafka.creates_topics == Switch::Off {
        return Vec::new();
    }
    let image = shared.cluster.metadata.image();
    let missing = names.iter().filter(|name| {
        let resource = (m::ResourceKind::Topic, name.as_str());
        image.topic(name).is_none()
            && TopicName::new(name).is_ok()
            && !KAFKAS_OWN_TOPICS.contains(&name.as_str())
            && handlers
                .permissions()
                .may(m::AclOperation::Describe, resource)
    });
    let missing = missing.map(|name| m::NewTopic {
        name: name.clone(),
        partitions: None,
        replicas: None,
        configs: Vec::new(),
        assigned: Vec::new(),
    });
    let topics: Vec<_> = missing.take(CREATED_MAX).collect();
    if !topics.is_empty() {
        let request = m::CreateTopicsRequest {
            topics,
            validate_only: false,
        };
        let created = timeout(CREATION_MAX, handlers.ask(request)).await;
        match created {
            Ok(Ok(created)) => {
                let topics = created.topics.into_iter();
                let refused = topics.filter(|topic| topic.error == ErrorCode::NotAuthorized);
                return refused.map(|topic| topic.name).collect();
            }
            Ok(Err(ApiError { message, .. })) => {
                tracing::debug!(message, "topics of a Kafka client were not created");
            }
            Err(_) => {}
        }
    }
    Vec::new()
}

fn topics(
    found: Vec<m::TopicMetadata>,
    requested: Option<Vec<RequestedTopic>>,
    nodes: &HashSet<i32>,
) -> Vec<MetadataResponseTopic> {
    let Some(requested) = requested else {
        let all = found.into_iter();
        return all.map(|topic| described(topic, nodes)).collect();
    };
    let refused = found
        .iter()
        .filter(|topic| topic.error == ErrorCode::NotAuthorized);
    let refused: HashSet<_> = refused.map(|topic| topic.name.clone()).collect();
    // A topic that is named several times is described once.
    let mut found: HashMap<String, m::TopicMetadata> = found
        .into_iter()
        .map(|topic| (topic.name.clone(), topic))
        .collect();
    let topics = requested
        .into_iter()
        .filter_map(|requested| match &requested {
            RequestedTopic::Id(_, None) => Some(failed(requested, UNKNOWN_TOPIC_ID)),
            // Who knows the id of a topic does not learn its name this way, nor by guesses beside it.
            RequestedTopic::Id(_, Some(name)) if refused.contains(name) => {
                Some(failed(requested, TOPIC_AUTHORIZATION_FAILED))
            }
            RequestedTopic::Name(name) | RequestedTopic::Id(_, Some(name)) => {
                found.remove(name).map(|topic| described(topic, nodes))
            }
        });
    topics.collect()
}

fn failed(requested: RequestedTopic, error_code: i16) -> MetadataResponseTopic {
    let (name, topic_id) = match requested {
        RequestedTopic::Name(name) => (Some(name), Uuid::nil()),
        RequestedTopic::Id(id, _) => (None, id),
    };
    MetadataResponseTopic {
        error_code,
        name,
        topic_id,
        ..MetadataResponseTopic::default()
    }
}

fn described(topic: m::TopicMetadata, nodes: &HashSet<i32>) -> MetadataResponseTopic {
    let error_code = match topic.error {
        ErrorCode::None => NONE,
        ErrorCode::InvalidTopic => INVALID_TOPIC,
        ErrorCode::UnknownTopicOrPartition => UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::NotAuthorized => TOPIC_AUTHORIZATION_FAILED,
        _ => INVALID_REQUEST,
    };
    let partitions = topic.partitions.into_iter().map(|partition| {
        // A broker without this listener cannot be reached by the client.
        let leader = partition.leader.map(node_number);
        let leader = leader.filter(|leader| nodes.contains(leader));
        let numbers = |nodes: &[NodeId]| nodes.iter().copied().map(node_number).collect();
        let offline = partition.replicas.iter().copied().map(node_number);
        MetadataResponsePartition {
            error_code: match leader {
                Some(_) => NONE,
                None => LEADER_NOT_AVAILABLE,
            },
            partition_index: i32::try_from(partition.partition.get()).unwrap_or(i32::MAX),
            leader_id: leader.unwrap_or(-1),
            leader_epoch: i32::try_from(partition.leader_epoch.get()).unwrap_or(i32::MAX),
            replica_nodes: numbers(&partition.replicas),
            isr_nodes: numbers(&partition.isr),
            offline_replicas: offline.filter(|node| !nodes.contains(node)).collect(),
        }
    });
    MetadataResponseTopic {
        error_code,
        is_internal: highwater_protocol::internal_topics::is_internal(&topic.name),
        name: Some(topic.name),
        topic_id: topic.topic_id.map_or(Uuid::nil(), super::uuid),
        partitions: partitions.collect(),
        ..MetadataResponseTopic::default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use futures_util::FutureExt;
    use highwater_kafka::api::read_response;
    use highwater_kafka::messages::metadata::MetadataRequestTopic;
    use highwater_protocol::metadata_record::MetadataRecord;

    use super::*;
    use crate::EmbeddedBroker;
    use crate::api::Peer;
    use crate::api::compacted_topic_tests::create;
    use crate::kafka::KafkaConnection;
    use crate::kafka::cluster::ClientListener;
    use crate::kafka::test_client::{frame_in, send_frame};

    /// Otherwise librdkafka's transactions with offsets stand still after a quick restart of the group's coordinator.
    #[tokio::test]
    async fn metadata_responses_keep_listing_a_crashed_broker_for_a_short_time() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        let (index, image) = shared.cluster.metadata.with_index();
        let client_listener = ClientListener::of(&Peer::default(), &KafkaConnection::new("kafka"));
        let change = |fenced, shutting_down| {
            let broker_epoch = image
                .broker(shared.cluster.node_id)
                .unwrap()
                .epoch()
                .unwrap();
            let changed = MetadataRecord::BrokerChanged {
                node_id: shared.cluster.node_id,
                broker_epoch,
                fenced,
                shutting_down,
                draining: false,
                last_active: Some(broker_epoch),
            };
            let mut next = (*image).clone();
            next.apply(&changed).unwrap();
            shared.cluster.metadata.publish(index, Arc::new(next));
            [Duration::ZERO, Duration::MAX].map(|within| {
                endpoints_with_failed(&shared.cluster, &client_listener, within).len()
            })
        };
        assert_eq!(change(false, true), [0, 0]);
        assert_eq!(change(true, false), [0, 0], "after a controlled shutdown");
        assert_eq!(change(false, false), [1, 1]);
        assert_eq!(change(true, false), [0, 1]);
        shared.cluster.metadata.publish(index, image);
        broker.shutdown().await.unwrap();
    }

    /// For an unknown topic the leader of a classic group assigns no partitions, and the group stays idle without an
    /// error.
    #[tokio::test]
    async fn metadata_returns_no_error_for_a_topic_that_is_still_being_created() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        let (index_before, before) = shared.cluster.metadata.with_index();
        create(shared, "delete").await;
        let (index, image) = shared.cluster.metadata.with_index();
        shared.cluster.metadata.publish(index_before, before);

        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some("prices".to_owned()),
                ..MetadataRequestTopic::default()
            }]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let reply = send_frame(shared, Peer::default(), frame_in(12, &request));
        assert!(matches!(reply, Eventual::Pending(_)));
        let mut reply = reply.into_future();
        let early = reply.as_mut().now_or_never();
        shared.cluster.metadata.publish(index, image);
        let reply = match early {
            Some(reply) => reply,
            None => reply.await,
        };
        let frame = Bytes::from(reply.into_slices().concat()).slice(4..);
        let (_, response) = read_response::<MetadataRequest>(frame, 12, 100).unwrap();
        assert_eq!(response.topics[0].error_code, NONE);
        broker.shutdown().await.unwrap();
    }
}
