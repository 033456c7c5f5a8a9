//! The start offsets of share groups: the first unfinished record of a queue in each partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_cluster::metadata::image::TopicImage;
use highwater_kafka::error::codes::{
    INVALID_REQUEST, NONE, TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION,
};
use highwater_kafka::messages::{
    alter_share_group_offsets as alter, delete_share_group_offsets as delete,
    describe_share_group_offsets as describe,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::AclOperation::{self, Describe, Read};
use highwater_protocol::messages::{self as m, QueueAction};
use uuid::Uuid;

use super::share_fetch::at;
use super::{Deferred, Handlers, epoch_number, known, offset_number, uuid};
use crate::service::cluster_client::ClusterClient;

/// A topic that the client may use in this way, or the error; and its id for the response.
fn find(
    handlers: &Handlers,
    operation: AclOperation,
    name: &str,
) -> (Result<Arc<TopicImage>, i16>, Uuid) {
    let resource = (m::ResourceKind::Topic, name);
    if handlers.permissions().check(operation, resource).is_err() {
        return (Err(TOPIC_AUTHORIZATION_FAILED), Uuid::nil());
    }
    match handlers.shared.cluster.metadata.image().topic(name) {
        Some(topic) => (Ok(Arc::clone(topic)), uuid(topic.id)),
        None => (Err(UNKNOWN_TOPIC_OR_PARTITION), Uuid::nil()),
    }
}

impl Deferred for describe::DescribeShareGroupOffsetsRequest {
    async fn respond(self, handlers: &Handlers) -> Self::Response {
        let (mut response, mut bytes) = (Self::Response::default(), 0);
        for describe::RequestGroup { group_id, topics } in self.groups {
            let mut group = describe::GroupResult::default();
            match handlers.describe_queue(&group_id, &mut bytes).await {
                Err(error) if error.code != ErrorCode::GroupNotFound => {
                    group.error_code = handlers.to.code::<Self>(error.code);
                    group.error_message = Some(error.message);
                }
                queue => {
                    let partitions = queue.map(|queue| queue.partitions).unwrap_or_default();
                    group.topics = described(handlers, topics, &starts(handlers, partitions).await);
                }
            }
            group.group_id = group_id;
            response.groups.push(group);
        }
        response
    }
}

/// The start offset and the lag in each partition.
type Starts = BTreeMap<TopicPartition, (i64, i64)>;

/// The lag is -1 where the leader does not respond.
async fn starts(handlers: &Handlers, partitions: Vec<m::QueuePartitionDescription>) -> Starts {
    let mut lookups = Vec::new();
    if handlers.to.version >= 1 {
        for one in &partitions {
            lookups.push(((one.at.topic_id, one.at.partition), m::OffsetSpec::Latest));
        }
    }
    let cluster = ClusterClient::for_request(&handlers.shared);
    let mut ends = cluster.list_offsets(&lookups).await.into_iter();
    let starts = partitions.into_iter().map(|one| {
        let report = one.report;
        let unfinished = report.ready + report.leased + report.waiting + report.blocked;
        let end = ends.next().and_then(|end| end?.offset);
        let unseen = end.map(|end| end.get().saturating_sub(one.next.get()).cast_signed());
        let lag = unseen.map_or(-1, |unseen| unseen.saturating_add(unfinished.into()));
        (one.at, (offset_number(one.first_unfinished), lag))
    });
    starts.collect()
}

/// What does not exist has no start, and no error.
fn described(
    handlers: &Handlers,
    topics: Option<Vec<describe::RequestTopic>>,
    starts: &Starts,
) -> Vec<describe::TopicResult> {
    let topics = topics.unwrap_or_else(|| {
        let image = handlers.shared.cluster.metadata.image();
        let all: Vec<_> = starts.keys().collect();
        let topics = all.chunk_by(|a, b| a.topic_id == b.topic_id);
        let topics = topics.filter_map(|of_topic| {
            let partitions = of_topic.iter().map(|at| at.partition.get().cast_signed());
            Some(describe::RequestTopic {
                topic_name: image.topic_by_id(of_topic[0].topic_id)?.name.to_string(),
                partitions: partitions.collect(),
            })
        });
        topics.collect()
    });
    let topics = topics.into_iter().map(|requested| {
        let (topic, topic_id) = find(handlers, Describe, &requested.topic_name);
        let partitions = requested.partitions.into_iter().map(|partition_index| {
            let at = at(topic_id, partition_index);
            let (start_offset, lag) = starts.get(&at).copied().unwrap_or((-1, -1));
            let (error_code, partition) = match &topic {
                Ok(topic) => (NONE, topic.partition(at.partition)),
                Err(UNKNOWN_TOPIC_OR_PARTITION) => (NONE, None),
                Err(code) => (*code, None),
            };
            describe::PartitionResult {
                partition_index,
                start_offset,
                leader_epoch: partition.map_or(-1, |one| epoch_number(one.leader_epoch)),
                lag,
                error_code,
                error_message: None,
            }
        });
        describe::TopicResult {
            topic_name: requested.topic_name,
            topic_id,
            partitions: partitions.collect(),
        }
    });
    topics.collect()
}

impl Deferred for alter::AlterShareGroupOffsetsRequest {
    async fn respond(self, handlers: &Handlers) -> Self::Response {
        let mut request = m::AlterQueueRequest::new(self.group_id, QueueAction::Share);
        let (mut response, mut positions) = (Self::Response::default(), BTreeMap::new());
        for requested in self.topics {
            let (topic, topic_id) = find(handlers, Read, &requested.topic_name);
            let partitions = requested.partitions.into_iter().map(|one| {
                let at = at(topic_id, one.partition_index);
                let error_code = match (&topic, known(one.start_offset).map(Offset::new)) {
                    (Err(code), _) => *code,
                    (Ok(topic), _) if topic.partition(at.partition).is_none() => {
                        UNKNOWN_TOPIC_OR_PARTITION
                    }
                    (_, None) => INVALID_REQUEST,
                    (Ok(topic), Some(next)) => {
                        if request.add_topics.last() != Some(&topic.name) {
                            request.add_topics.push(topic.name.clone());
                        }
                        let pages = Vec::new();
                        positions.insert(at, m::QueuePosition { at, next, pages });
                        NONE
                    }
                };
                alter::PartitionResult {
                    partition_index: one.partition_index,
                    error_code,
                    error_message: None,
                }
            });
            response.responses.push(alter::TopicResult {
                topic_name: requested.topic_name,
                topic_id,
                partitions: partitions.collect(),
            });
        }
        // A request without a valid offset creates no group.
        (request.needs_no_members, request.validate_only) = (true, positions.is_empty());
        request.positions = positions.into_values().collect();
        if let Err(error) = handlers.ask(request).await {
            response.error_code = handlers.to.code::<Self>(error.code);
            response.error_message = Some(error.message);
            for topic in &mut response.responses {
                topic.partitions.retain(|one| one.error_code != NONE);
            }
        }
        response
    }
}

impl Deferred for delete::DeleteShareGroupOffsetsRequest {
    async fn respond(self, handlers: &Handlers) -> Self::Response {
        let queue = handlers.describe_queue(&self.group_id, &mut 0).await;
        let mut request = m::AlterQueueRequest::new(self.group_id, QueueAction::Change);
        request.needs_no_members = true;
        let mut response = Self::Response::default();
        for delete::RequestTopic { topic_name } in self.topics {
            let (topic, topic_id) = find(handlers, Read, &topic_name);
            let (error_code, error_message) = match (topic, &queue) {
                (Err(code), _) => (code, None),
                (Ok(topic), Ok(queue)) if queue.topics.binary_search(&topic.name).is_err() => {
                    let message = "the group does not read it".to_owned();
                    (UNKNOWN_TOPIC_OR_PARTITION, Some(message))
                }
                (Ok(topic), _) => {
                    request.remove_topics.push(topic.name.clone());
                    (NONE, None)
                }
            };
            response.responses.push(delete::TopicResult {
                topic_name,
                topic_id,
                error_code,
                error_message,
            });
        }
        let error = match queue {
            Ok(_) if !request.remove_topics.is_empty() => handlers.ask(request).await.err(),
            queue => queue.err(),
        };
        if let Some(error) = error {
            response.error_code = handlers.to.code::<Self>(error.code);
            response.error_message = Some(error.message);
            response.responses.retain(|one| one.error_code != NONE);
        }
        response
    }
}
