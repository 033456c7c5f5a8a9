//! The rules of the APIs about topics and their records.

use std::collections::HashSet;

use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::messages as m;
use highwater_protocol::messages::AclOperation::{
    Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read,
};
use highwater_protocol::messages::ResourceKind::Topic;
use highwater_replica::refusal::Refusal;

use crate::access::parts::sift;
use crate::access::{Guard, Guarded, Rights};

/// Makes the result of a topic in which every partition has the refusal, and these other fields.
macro_rules! each_partition {
    ($topic:ident, $partition:ident { $($field:ident: $value:expr),* }) => {
        |topic, refusal| {
            let partitions = topic.partitions.iter().map(|asked| m::$partition {
                partition: asked.partition,
                error: refusal.code,
                message: Some(refusal.message.clone()),
                $($field: $value),*
            });
            m::$topic { topic_id: topic.topic_id, partitions: partitions.collect() }
        }
    };
}

/// The service checks the topics of a producer and of a consumer (`service/topics.rs`).
impl Guarded for m::ProduceRequest {
    fn guard(&mut self, _: &Rights<'_>) -> Guard<m::ProduceResponse> {
        Ok(None)
    }
}

impl Guarded for m::FetchRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::FetchResponse> {
        match &self.replica {
            Some(replica) => rights.check_node(Some(replica.node_id)).map(|()| None),
            None => Ok(None),
        }
    }
}

impl Guarded for m::ListOffsetsRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::ListOffsetsResponse> {
        let refused = sift(
            rights,
            &mut self.topics,
            |topic| rights.check_topic(Describe, topic.topic_id),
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
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::EndOfEpochResponse> {
        let refused = sift(
            rights,
            &mut self.topics,
            |topic| rights.check_topic(Describe, topic.topic_id),
            each_partition!(
                EndOfEpochTopicResult,
                EndOfEpochPartitionResult { end: None }
            ),
        );
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::DeleteRecordsRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::DeleteRecordsResponse> {
        let refused = sift(
            rights,
            &mut self.topics,
            |topic| rights.check_topic(Delete, topic.topic_id),
            each_partition!(
                DeleteRecordsTopicResult,
                DeleteRecordsPartitionResult { log_start: None }
            ),
        );
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::OpenTransactionsRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::OpenTransactionsResponse> {
        // The admin endpoint looks for hanging transactions.
        if rights.is_broker() {
            return Ok(None);
        }
        let refused = sift(
            rights,
            &mut self.topics,
            |topic| rights.check_topic(Read, topic.topic_id),
            |topic, refusal| {
                let partitions =
                    topic
                        .partitions
                        .iter()
                        .map(|partition| m::OpenTransactionsPartition {
                            partition: *partition,
                            error: refusal.code,
                            message: Some(refusal.message.clone()),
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
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::MetadataResponse> {
        rights.check_logged_in()?;
        let Some(names) = &mut self.topics else {
            return Ok(Some(Box::new(|rights, response| {
                let topics = &mut response.topics;
                topics.retain(|topic| rights.may(Describe, (Topic, &topic.name)));
            })));
        };
        once(names);
        let refused = sift(
            rights,
            names,
            // Their leaders tell a client whether a list is complete, and name nothing but brokers.
            |name| match m::CoordinatorKind::of_topic(name) {
                Some(_) => Ok(()),
                None => rights.check(Describe, (Topic, name)),
            },
            |name, refusal| m::TopicMetadata {
                error: refusal.code,
                name: name.clone(),
                topic_id: None,
                partitions: Vec::new(),
            },
        );
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::DescribeConfigsRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::DescribeConfigsResponse> {
        once(&mut self.topics);
        let refused = sift(
            rights,
            &mut self.topics,
            |name| rights.check(DescribeConfigs, (Topic, name)),
            |name, refusal| m::TopicConfigs {
                name: name.clone(),
                error: refusal.code,
                message: Some(refusal.message),
                configs: Vec::new(),
            },
        );
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::CreateTopicsRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::CreateTopicsResponse> {
        let refused = sift(
            rights,
            &mut self.topics,
            |topic| rights.check_creation(&topic.name),
            |topic, refusal| m::NewTopicResult {
                name: topic.name.clone(),
                error: refusal.code,
                message: Some(refusal.message),
                topic_id: None,
                partitions: 0,
                replicas: 0,
            },
        );
        refused.into(|response| &mut response.topics)
    }
}

fn unchanged(name: &str, refusal: Refusal) -> m::TopicResult {
    m::TopicResult {
        name: name.to_owned(),
        error: refusal.code,
        message: Some(refusal.message),
    }
}

impl Guarded for m::DeleteTopicsRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::DeleteTopicsResponse> {
        let refused = sift(
            rights,
            &mut self.topics,
            |name| rights.check(Delete, (Topic, name)),
            |name, refusal| unchanged(name, refusal),
        );
        refused.remove_from(&mut self.ids);
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::CreatePartitionsRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::CreatePartitionsResponse> {
        let refused = sift(
            rights,
            &mut self.topics,
            |topic| rights.check(Alter, (Topic, &topic.name)),
            |topic, refusal| unchanged(&topic.name, refusal),
        );
        refused.into(|response| &mut response.topics)
    }
}

impl Guarded for m::AlterConfigsRequest {
    fn guard(&mut self, rights: &Rights<'_>) -> Guard<m::AlterConfigsResponse> {
        let refused = sift(
            rights,
            &mut self.topics,
            |topic| rights.check(AlterConfigs, (Topic, &topic.name)),
            |topic, refusal| unchanged(&topic.name, refusal),
        );
        refused.into(|response| &mut response.topics)
    }
}
