//! Produce in Kafka's protocol: converts the request, calls [the service](crate::service::produce), and encodes its result.

use std::sync::Arc;
use std::time::Duration;

use highwater_kafka::error::codes::{
    INVALID_REQUIRED_ACKS, NONE, NOT_LEADER_OR_FOLLOWER, TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
};
use highwater_kafka::messages::produce::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceResponse,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{PartitionId, Timestamp};
use highwater_protocol::messages::Acks;
use highwater_protocol::record_batch::BatchHeader;
use highwater_replica::api_error::ApiError;

use super::leader_hints::{Moved, has_moved, name_leaders};
use super::partitions::{partition_id, topic_ref};
use super::transactions::transaction_rules;
use super::{HandleKafka, KafkaCall, Recipient, offset_number, throttle_time, uuid};
use crate::api::Response;
use crate::service::eventual::Eventual;
use crate::service::produce::{
    Malformed, PartitionBatches, PartitionResult, ProduceError, ProduceParams, Produced, Producer,
    TransactionParams, produce,
};
use crate::service::topics::TopicPartitions;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;
use crate::shared::topic_ref::TopicRef;

/// The first version whose clients leave it to the broker to add partitions to a transaction (KIP-890).
const TRANSACTION_VERSION_TWO_FROM: i16 = 12;

/// Kafka's timeout bounds only the wait for followers, so it may be 0.
const LOCAL_TIMEOUT_MIN: Duration = Duration::from_secs(1);

impl HandleKafka for ProduceRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let (to, is_silent) = (call.to, self.acks == 0);
        let acks = match self.acks {
            -1 => Acks::All,
            // With 0 there is no response, but an error closes the connection: nothing else makes such a client look for
            // the new leader.
            0 | 1 => Acks::Leader,
            _ => return refuse_acks(self, call),
        };
        let (gaps, client_listener) = (Arc::clone(&call.connection.gaps), call.client_listener());
        let producer = Producer {
            gaps: Some(Arc::clone(&gaps)),
            ..call.peer.producer()
        };
        let params = params(self, acks, to.version);
        let produced = produce(call.shared, producer, params, &mut call.peer.time_slice);
        let respond = move |shared: &Shared, produced: Produced| {
            if is_silent {
                let mut results = produced.topics.iter().flat_map(|topic| &topic.partitions);
                return match results.all(|one| one.result.is_ok()) {
                    true => Response::none(),
                    false => Response::closing(),
                };
            }
            let mut response = encode(&shared.cluster, &shared.replicas, to, produced);
            response.node_endpoints =
                name_leaders(shared, &client_listener, moved(&mut response.responses));
            let mut response = to.respond::<Self>(&shared.metrics, &response);
            response.closes = gaps.lock().has_overflowed();
            response
        };
        produced.map(call.shared, respond)
    }
}

fn params(request: ProduceRequest, acks: Acks, version: i16) -> ProduceParams {
    let topics = request.topic_data.into_iter().map(|topic| {
        let partitions = topic
            .partition_data
            .into_iter()
            .map(|one| PartitionBatches {
                partition: partition_id(one.index),
                leader_epoch: None,
                records: one.records.unwrap_or_default(),
            });
        TopicPartitions {
            topic: topic_ref(topic.name, topic.topic_id),
            partitions: partitions.collect(),
        }
    });
    let topics: Vec<_> = topics.collect();
    // The id counts only if a batch is part of a transaction. Erlang's clients always send an empty one.
    let transactional_id = request.transactional_id.filter(|_| {
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        partitions
            .any(|one| BatchHeader::parse(&one.records).is_ok_and(|header| header.is_transactional))
    });
    ProduceParams {
        acks,
        timeout: Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0)),
        local_timeout_min: LOCAL_TIMEOUT_MIN,
        // Kafka does, and some of its clients rely on that.
        corrects_timestamps: true,
        transaction: transactional_id.map(|transactional_id| TransactionParams {
            transactional_id,
            rules: transaction_rules(version >= TRANSACTION_VERSION_TWO_FROM),
        }),
        topics,
    }
}

#[cold]
fn refuse_acks(request: ProduceRequest, call: KafkaCall<'_>) -> Eventual<Response> {
    let invalid = ApiError::new(ErrorCode::InvalidRequest, "acks must be -1, 0 or 1");
    let responses = request.topic_data.into_iter().map(|topic| {
        let name = topic_ref(topic.name.clone(), topic.topic_id).to_string();
        let partitions = topic.partition_data.iter().map(|one| {
            call.shared
                .metrics
                .batch_refused(&name, call.peer.remote, &invalid);
            failed(one.index, INVALID_REQUIRED_ACKS, None)
        });
        TopicProduceResponse {
            partition_responses: partitions.collect(),
            name: topic.name,
            topic_id: topic.topic_id,
        }
    });
    let response = ProduceResponse {
        responses: responses.collect(),
        ..ProduceResponse::default()
    };
    call.now::<ProduceRequest>(&response)
}

fn encode(
    cluster: &Cluster,
    replicas: &Replicas,
    to: Recipient,
    produced: Produced,
) -> ProduceResponse {
    let responses = produced
        .topics
        .into_iter()
        .map(|TopicPartitions { topic, partitions }| {
            let of_partition = |one: &PartitionResult| match &one.result {
                // Producers report the time of the append to the application in place of their own.
                Ok(written) => PartitionProduceResponse {
                    index: one.partition.get().cast_signed(),
                    error_code: NONE,
                    base_offset: offset_number(written.base_offset),
                    log_start_offset: offset_number(written.log_start),
                    log_append_time_ms: written.append_time.map_or(-1, Timestamp::millis),
                    ..PartitionProduceResponse::default()
                },
                Err(error) => encode_error(cluster, replicas, to, &topic, one.partition, error),
            };
            let partition_responses = partitions.iter().map(of_partition).collect();
            let (name, id) = topic.into_parts();
            TopicProduceResponse {
                name,
                topic_id: uuid(id),
                partition_responses,
            }
        });
    ProduceResponse {
        responses: responses.collect(),
        throttle_time_ms: throttle_time(produced.throttle_ms),
        ..ProduceResponse::default()
    }
}

#[cold]
fn encode_error(
    cluster: &Cluster,
    replicas: &Replicas,
    to: Recipient,
    topic: &TopicRef,
    partition: PartitionId,
    error: &ProduceError,
) -> PartitionProduceResponse {
    let (index, message) = (partition.get().cast_signed(), || {
        Some(error.message().to_owned())
    });
    let code = match error {
        ProduceError::TransactionalIdNotAuthorized(_) => {
            return failed(index, TRANSACTIONAL_ID_AUTHORIZATION_FAILED, None);
        }
        // All clients retry after this code, and know that nothing was appended.
        ProduceError::AfterGap => return failed(index, NOT_LEADER_OR_FOLLOWER, message()),
        // Clients repeat a batch after `CorruptBatch` until their time is over, and all later batches wait. So a batch that was
        // written wrongly gets the final error that Kafka gives it.
        ProduceError::Malformed {
            fault: Malformed::Content,
            ..
        } => ErrorCode::InvalidBatch,
        ProduceError::Malformed {
            fault: Malformed::OffsetDeltas {
                is_compressed: true,
            },
            ..
        } => ErrorCode::Internal,
        error => error.code(),
    };
    // Kafka has no message for what it refuses without a look at a topic.
    if matches!(error, ProduceError::Topic(_)) || code == ErrorCode::UnknownTopicId || index < 0 {
        return failed(index, to.code::<ProduceRequest>(code), None);
    }
    PartitionProduceResponse {
        record_errors: record_errors(error),
        log_start_offset: log_start(cluster, replicas, topic, partition, code),
        ..failed(index, to.code::<ProduceRequest>(code), message())
    }
}

/// The partitions that this broker does not lead any more.
fn moved(topics: &mut [TopicProduceResponse]) -> impl Iterator<Item = Moved<'_>> {
    topics.iter_mut().flat_map(|of_topic| {
        let (name, id) = (&of_topic.name, of_topic.topic_id);
        let partitions = of_topic.partition_responses.iter_mut();
        let moved = partitions.filter(|partition| has_moved(partition.error_code));
        moved.map(move |partition| Moved {
            topic: topic_ref(name.clone(), id),
            partition: partition.index,
            error: partition.error_code,
            leader: &mut partition.current_leader,
        })
    })
}

/// Kafka tells the log start with the errors that its log finds in a batch.
fn log_start(
    cluster: &Cluster,
    replicas: &Replicas,
    topic: &TopicRef,
    partition: PartitionId,
    error: ErrorCode,
) -> i64 {
    match error {
        ErrorCode::InvalidBatch
        | ErrorCode::KeyRequired
        | ErrorCode::SchemaMismatch
        | ErrorCode::InvalidTimestamp
        | ErrorCode::OutOfOrderSequence
        | ErrorCode::DuplicateSequence
        | ErrorCode::InvalidProducerEpoch
        | ErrorCode::InvalidTransactionState
        | ErrorCode::Internal => {
            let id = topic.find(&cluster.metadata.image()).map(|topic| topic.id);
            let led = id.and_then(|id| replicas.leader((id, partition), None).ok());
            led.map_or(-1, |led| offset_number(led.log().log_start()))
        }
        _ => -1,
    }
}

/// The records that caused an error. Clients tell the application which ones it can send again.
fn record_errors(error: &ProduceError) -> Vec<BatchIndexAndErrorMessage> {
    let message = match error.code() {
        ErrorCode::KeyRequired => Some("the topic is compacted, and the record has no key"),
        ErrorCode::InvalidTimestamp => Some(
            "the record's timestamp is outside of message.timestamp.before.max.ms or message.timestamp.after.max.ms",
        ),
        ErrorCode::SchemaMismatch => {
            Some("the record does not have the schema that the topic demands")
        }
        _ => None,
    };
    // The partition's message has the reason of the first record. Clients show only the message of the record.
    let mut of_first = (error.code() == ErrorCode::SchemaMismatch).then(|| error.message());
    let rejected = error.invalid_records().iter();
    rejected
        .map(|index| BatchIndexAndErrorMessage {
            batch_index: i32::try_from(*index).unwrap_or(i32::MAX),
            batch_index_error_message: of_first.take().or(message).map(str::to_owned),
        })
        .collect()
}

fn failed(index: i32, error_code: i16, error_message: Option<String>) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        error_code,
        base_offset: -1,
        error_message,
        ..PartitionProduceResponse::default()
    }
}
