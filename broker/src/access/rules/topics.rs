//! The rules of the APIs about topics and their records.

use std::collections::HashSet;

use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::messages as m;
use highwater_protocol::messages::AclOperation::{
    Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read,
};
use highwater_protocol::messages::ResourceKind::Topic;
use highwater_replica::api_error::ApiError;

use crate::access::parts::sift;
use crate::access::{Guard, Guarded, Permissions};

/// Makes the result of a topic in which every partition has the denial, and these other fields.
macro_rules! each_partition {
    ($topic:ident, $partition:ident { $($field:ident: $value:expr),* }) => {
        |topic, error| {
            let partitions = topic.partitions.iter().map(|requested| m::$partition {
                partition: requested.partition,
                error: error.code,
                message: Some(error.message.clone()),
                $($field: $value),*
            });
            m::$topic { topic_id: topic.topic_id, partitions: partitions.collect() }
        }
    };
}

/// The service checks the topics of a producer and of a consumer (`service/topics.rs`).
impl Guarded for m::ProduceRequest {
    fn guard(&mut self, _: &Permissions<'_>) -> Guard<m::ProduceResponse> {
        Ok(None)
    }
}

impl Guarded for m::FetchRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::FetchResponse> {
        match &self.replica {
            Some(replica) => permissions.check_node(Some(replica.node_id)).map(|()| None),
            None => Ok(None),
        }
    }
}

impl Guarded for m::ListOffsetsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::ListOffsetsResponse> {
        let refused = sift(
            permissions,
            &mut self.topics,
            |topic| permissions.check_topic(Describe, topic.topic_id),
            each_partition!(
                ListOffsetsTopicResult,
                ListOffsetsPartitionResult {
                    offset: None,
                    timestamp: None,
                    leader_epoch: LeaderEpoch::ZERO,
                    age_ms: None
                }
            ),
        );
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::EndOfEpochRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::EndOfEpochResponse> {
        let refused = sift(
            permissions,
            &mut self.topics,
            |topic| permissions.check_topic(Describe, topic.topic_id),
            each_partition!(
                EndOfEpochTopicResult,
                EndOfEpochPartitionResult { end: None }
            ),
        );
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::DeleteRecordsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::DeleteRecordsResponse> {
        let refused = sift(
            permissions,
            &mut self.topics,
            |topic| permissions.check_topic(Delete, topic.topic_id),
            each_partition!(
                DeleteRecordsTopicResult,
                DeleteRecordsPartitionResult { log_start: None }
            ),
        );
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::OpenTransactionsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::OpenTransactionsResponse> {
        // The admin endpoint looks for hanging transactions.
        if permissions.is_broker() {
            return Ok(None);
        }
        let refused = sift(
            permissions,
            &mut self.topics,
            |topic| permissions.check_topic(Read, topic.topic_id),
            |topic, error| {
                let partitions =
                    topic
                        .partitions
                        .iter()
                        .map(|partition| m::OpenTransactionsPartition {
                            partition: *partition,
                            error: error.code,
                            message: Some(error.message.clone()),
                            transactions: Vec::new(),
                        });
                m::OpenTransactionsTopic {
                    topic_id: topic.topic_id,
                    partitions: partitions.collect(),
                }
            },
        );
        refused.into(|response| &mut response.topics)
    }
}

/// For responses that have one entry for a name that is repeated.
fn once(names: &mut Vec<String>) {
    let mut seen = HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
}

impl Guarded for m::MetadataRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::MetadataResponse> {
        permissions.check_logged_in()?;
        let Some(names) = &mut self.topics else {
            return Ok(Some(Box::new(|permissions, response| {
                let topics = &mut response.topics;
                topics.retain(|topic| permissions.may(Describe, (Topic, &topic.name)));
            })));
        };
        once(names);
        let refused = sift(
            permissions,
            names,
            // Their leaders tell a client whether a list is complete, and name nothing but brokers.
            |name| match m::CoordinatorKind::of_topic(name) {
                Some(_) => Ok(()),
                None => permissions.check(Describe, (Topic, name)),
            },
            |name, error| m::TopicMetadata {
                error: error.code,
                name: name.clone(),
                topic_id: None,
                partitions: Vec::new(),
            },
        );
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::DescribeConfigsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::DescribeConfigsResponse> {
        once(&mut self.topics);
        let refused = sift(
            permissions,
            &mut self.topics,
            |name| permissions.check(DescribeConfigs, (Topic, name)),
            |name, error| m::TopicConfigs {
                name: name.clone(),
                error: error.code,
                message: Some(error.message),
                configs: Vec::new(),
            },
        );
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::CreateTopicsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::CreateTopicsResponse> {
        let refused = sift(
            permissions,
            &mut self.topics,
            |topic| permissions.check_creation(&topic.name),
            |topic, error| m::NewTopicResult {
                name: topic.name.clone(),
                error: error.code,
                message: Some(error.message),
                topic_id: None,
                partitions: 0,
                replicas: 0,
            },
        );
        refused.into(|response| &mut response.topics)
    }
}

fn unchanged(name: &str, error: ApiError) -> m::TopicResult {
    m::TopicResult {
        name: name.to_owned(),
        error: error.code,
        message: Some(error.message),
    }
}

impl Guarded for m::DeleteTopicsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::DeleteTopicsResponse> {
        let refused = sift(
            permissions,
            &mut self.topics,
            |name| permissions.check(Delete, (Topic, name)),
            |name, error| unchanged(name, error),
        );
        refused.remove_from(&mut self.ids);
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::CreatePartitionsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::CreatePartitionsResponse> {
        let refused = sift(
            permissions,
            &mut self.topics,
            |topic| permissions.check(Alter, (Topic, &topic.name)),
            |topic, error| unchanged(&topic.name, error),
        );
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::AlterConfigsRequest {
    fn guard(&mut self, permissions: &Permissions<'_>) -> Guard<m::AlterConfigsResponse> {
        let refused = sift(
            permissions,
            &mut self.topics,
            |topic| permissions.check(AlterConfigs, (Topic, &topic.name)),
            |topic, error| unchanged(&topic.name, error),
        );
        refused.into(|response| &mut response.topics)
    }
}
