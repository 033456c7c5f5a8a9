//! DescribeProducers. Tools look there for transactions that hold back readers, so only producers with an open transaction are
//! described.

use std::sync::Arc;

use highwater_kafka::error::codes::{INVALID_TOPIC, NONE};
use highwater_kafka::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{TopicId, TopicName};
use highwater_protocol::messages as m;

use super::partitions::{Topic, Use, by_topic};
use super::transactions::id_number;
use super::{HandleKafka, KafkaCall, epoch_number, offset_number};
use crate::api::Response;
use crate::service::eventual::Eventual;
use crate::shared::replicas::Replicas;

/// The result of a look-up, and its topic.
type Found = (TopicId, m::OpenTransactionsPartition);

/// Highwater's own response has neither sequence numbers nor coordinators, so those come from the log.
fn described(replicas: &Replicas, (topic_id, found): &Found) -> Vec<ProducerState> {
    let here = replicas.partitions.online_one((*topic_id, found.partition));
    let here = here.filter(|_| !found.transactions.is_empty());
    let logged = here.map(|here| here.log().open_transactions(found.transactions.len()));
    let logged = logged.unwrap_or_default();
    let states = found.transactions.iter().map(|open| {
        // The transaction may have ended meanwhile.
        let place = logged.binary_search_by_key(&open.first_offset, |one| one.first);
        let same = place.ok().map(|place| &logged[place]);
        let sequence = same.and_then(|same| same.last_sequence);
        let marked = same.filter(|same| same.follows_marker);
        ProducerState {
            producer_id: id_number(open.identity.producer_id),
            producer_epoch: open.identity.producer_epoch.get().into(),
            last_sequence: sequence.map_or(-1, |last| last.get().cast_signed()),
            last_timestamp: open.last_written.millis(),
            coordinator_epoch: marked.map_or(-1, |same| epoch_number(same.coordinator_epoch)),
            current_txn_start_offset: offset_number(open.first_offset),
        }
    });
    states.collect()
}

impl HandleKafka for DescribeProducersRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let to = call.to;
        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.into_iter().map(|index| (index, ()));
            (Topic::named(topic.name), partitions)
        });
        let plan = call
            .plan(Use::Translated(m::AclOperation::Read), topics)
            .once();
        let request = m::OpenTransactionsRequest {
            topics: plan.partitions(),
        };
        let shared = Arc::clone(call.shared);
        call.translated::<Self, _>(request, move |result| {
            let message = result.as_ref().err().map(|error| error.message.clone());
            let results = by_topic(result.map(|found| found.topics), |topic| {
                std::iter::repeat(topic.topic_id).zip(topic.partitions)
            });
            let failed = |partition_index, error, error_message| PartitionResponse {
                partition_index,
                error_code: to.code::<Self>(error),
                error_message,
                ..PartitionResponse::default()
            };
            let topics = plan.respond(
                results,
                |partition_index, (), found: Result<Found, _>| match found {
                    Ok(found) if found.1.error == ErrorCode::None => PartitionResponse {
                        partition_index,
                        error_code: NONE,
                        active_producers: described(&shared.replicas, &found),
                        ..PartitionResponse::default()
                    },
                    Ok((_, found)) => failed(partition_index, found.error, found.message),
                    Err(error) => failed(partition_index, error, message.clone()),
                },
                |topic, mut partitions: Vec<PartitionResponse>| {
                    if TopicName::new(&topic.name).is_err() {
                        for partition in &mut partitions {
                            partition.error_code = INVALID_TOPIC;
                        }
                    }
                    TopicResponse {
                        name: topic.name,
                        partitions,
                    }
                },
            );
            DescribeProducersResponse {
                topics,
                ..DescribeProducersResponse::default()
            }
        })
    }
}
