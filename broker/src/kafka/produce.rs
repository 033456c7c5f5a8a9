//! Produce: appends record batches, which are not copied.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use highwater_kafka::error::codes::{
    INVALID_REQUIRED_ACKS, NONE, NOT_LEADER_OR_FOLLOWER, OUT_OF_ORDER_SEQUENCE_NUMBER,
};
use highwater_kafka::messages::produce::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceResponse,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages as m;
use highwater_protocol::record_batch::{BatchHeader, ProducerStamp};
use highwater_protocol::transaction_record::TransactionVersion;
use highwater_replica::partition::Partition;
use highwater_replica::refusal::Refusal;

use super::cluster::Entrance;
use super::leader_hints::{Moved, has_moved, name_leaders};
use super::partitions::{Plan, Topic, Use};
use super::{Call, Recipient, Translate, known, offset_number, throttle_time};
use crate::api::append_times::AppendTimes;
use crate::api::gaps::Gaps;
use crate::api::{Answer, Response, translated};
use crate::service::refusal;
use crate::shared::Shared;

/// The first version whose clients leave it to the broker to add partitions to a transaction.
const VERSION_TWO_FROM: i16 = 12;

const AFTER_GAP: &str = "an earlier batch of the producer was refused";

/// The transactional id, which counts only if a batch is part of a transaction. Erlang's clients always send an empty one.
pub(super) fn transactional_id(request: &ProduceRequest) -> Option<&str> {
    let id = request.transactional_id.as_deref()?;
    let topics = request.topic_data.iter();
    let partitions = topics.flat_map(|topic| &topic.partition_data);
    let mut headers =
        partitions.filter_map(|asked| BatchHeader::parse(asked.records.as_ref()?).ok());
    headers.any(|header| header.is_transactional).then_some(id)
}

impl Translate for ProduceRequest {
    fn answer(self, call: Call<'_>) -> Answer {
        let (to, client) = (call.to, call.peer.remote);
        let transactional_id = transactional_id(&self).map(str::to_owned);
        let is_silent = self.acks == 0;
        let topics = self.topic_data.into_iter().map(|topic| {
            let partitions = topic.partition_data.into_iter();
            let partitions =
                partitions.map(|asked| (asked.index, asked.records.unwrap_or_default()));
            (Topic::new(topic.name, topic.topic_id), partitions)
        });
        let mut plan = call.plan(Use::Translated(m::AclOperation::Write), topics);
        let acks = match self.acks {
            -1 => m::Acks::All,
            // With 0 there is no response, but an error closes the connection: nothing else makes such a client look for
            // the new leader.
            0 | 1 => m::Acks::Leader,
            _ => {
                let invalid = refusal(ErrorCode::InvalidRequest, "acks must be -1, 0 or 1");
                let refused = plan.respond_with_topics(
                    Err::<Vec<Vec<()>>, _>(invalid.code),
                    |topic, index, _, _| {
                        count(call.shared, topic, client, &invalid);
                        failed(index, INVALID_REQUIRED_ACKS, None)
                    },
                    of_topic,
                );
                return call.now::<Self>(&response(refused));
            }
        };
        let gaps = Arc::clone(&call.peer.gaps);
        let held_back = hold_back(call.shared, client, &mut plan, &mut gaps.lock());
        call.peer.has_unappended |= plan.has_unknown();
        let request = m::ProduceRequest {
            acks,
            timeout_ms: u32::try_from(self.timeout_ms).unwrap_or(0),
            topics: plan.request(
                |partition, records| m::ProducePartition {
                    partition,
                    leader_epoch: None,
                    records: records.clone(),
                },
                |topic_id, partitions| m::ProduceTopic {
                    topic_id,
                    partitions,
                },
            ),
            transactional_id,
        };
        // The records must not stay in memory until they are acknowledged.
        let plan = plan.map(producer);
        let held = plan.bytes() + size_of_val(&held_back[..]);
        // Clients before KIP-890 have added the partitions to their transaction already.
        let version = match to.version {
            ..VERSION_TWO_FROM => TransactionVersion::One,
            VERSION_TWO_FROM.. => TransactionVersion::Two,
        };
        call.peer.transactions = version;
        let append_times = Arc::new(AppendTimes::default());
        call.peer.append_times = Some(Arc::clone(&append_times));
        let entrance = Entrance::of(call.peer);
        translated(
            call.shared,
            call.peer,
            held,
            request,
            move |shared, result| {
                let throttle_ms = result.as_ref().map_or(0, |response| response.throttle_ms);
                let mut gaps = gaps.lock();
                let mut responses = translate(shared, (to, client), plan, &mut gaps, result);
                for (topic, index) in held_back {
                    responses[topic].partition_responses.push(behind_gap(index));
                }
                if !is_silent {
                    tell_append_times(shared, &append_times, &mut responses);
                    let mut response = response(responses);
                    response.throttle_time_ms = throttle_time(throttle_ms);
                    let moved = moved(&mut response.responses);
                    response.node_endpoints = name_leaders(shared, &entrance, moved);
                    let mut response = to.respond::<Self>(shared, &response);
                    response.closes = gaps.has_overflowed();
                    return response;
                }
                let mut results = responses
                    .iter()
                    .flat_map(|topic| &topic.partition_responses);
                match results.all(|result| result.error_code == NONE) {
                    true => Response::none(),
                    false => Response::closing(),
                }
            },
        )
    }
}

/// Counts a refusal that the handler has not seen.
#[cold]
fn count(shared: &Shared, topic: &Topic, client: Option<SocketAddr>, refusal: &Refusal) {
    if topic.id.is_nil() {
        shared.metrics.batch_refused(&topic.name, client, refusal);
    } else {
        let id = topic.id.to_string();
        shared.metrics.batch_refused(&id, client, refusal);
    }
}

/// The partition, if this broker leads it.
fn led(shared: &Shared, topic: &Topic, index: i32) -> Option<Arc<Partition>> {
    let topic_id = topic.find(&shared.metadata.image()).ok()?;
    let partition = known(index).map(PartitionId::new)?;
    shared.leader((topic_id, partition), None).ok()
}

/// Producers report these times to the application in place of their own.
fn tell_append_times(shared: &Shared, times: &AppendTimes, topics: &mut [TopicProduceResponse]) {
    let times = times.take();
    if times.is_empty() {
        return;
    }
    let image = shared.metadata.image();
    for of_topic in topics {
        let topic = Topic::new(of_topic.name.clone(), of_topic.topic_id);
        let Ok(topic_id) = topic.find(&image) else {
            continue;
        };
        for result in &mut of_topic.partition_responses {
            // A result with an error has no offset.
            if let Some(partition) = known(result.index).map(PartitionId::new)
                && let Some(offset) = known(result.base_offset).map(Offset::new)
                && let Some(time) = times.get(&((topic_id, partition), offset))
            {
                result.log_append_time_ms = time.millis();
            }
        }
    }
}

/// The producer of the first batch, if it is an idempotent one.
fn producer(records: &Bytes) -> Option<ProducerStamp> {
    BatchHeader::parse(records).ok()?.producer
}

/// Takes the batches that follow a gap out of the plan.
fn hold_back(
    shared: &Shared,
    client: Option<SocketAddr>,
    plan: &mut Plan<Bytes>,
    gaps: &mut Gaps,
) -> Vec<(usize, i32)> {
    if gaps.is_empty() {
        return Vec::new();
    }
    plan.remove(|topic, index, records| {
        let is_held = producer(records)
            .is_some_and(|batch| gaps.holds_back(topic.key(), index, batch))
            && !led(shared, topic, index).is_some_and(|led| led.log().notices_gap_before(records));
        if is_held {
            let refused = refusal(ErrorCode::OutOfOrderSequence, AFTER_GAP);
            count(shared, topic, client, &refused);
        }
        is_held
    })
}

fn response(responses: Vec<TopicProduceResponse>) -> ProduceResponse {
    ProduceResponse {
        responses,
        ..ProduceResponse::default()
    }
}

/// The partitions that this broker does not lead any more.
fn moved(topics: &mut [TopicProduceResponse]) -> impl Iterator<Item = Moved<'_>> {
    topics.iter_mut().flat_map(|of_topic| {
        let (name, id) = (&of_topic.name, of_topic.topic_id);
        let partitions = of_topic.partition_responses.iter_mut();
        let moved = partitions.filter(|partition| has_moved(partition.error_code));
        moved.map(move |partition| Moved {
            topic: Topic::new(name.clone(), id),
            partition: partition.index,
            error: partition.error_code,
            leader: &mut partition.current_leader,
        })
    })
}

/// The results for the client. Refusals open gaps, and acknowledgements close them.
fn translate(
    shared: &Shared,
    (to, client): (Recipient, Option<SocketAddr>),
    plan: Plan<Option<ProducerStamp>>,
    gaps: &mut Gaps,
    result: Result<m::ProduceResponse, Refusal>,
) -> Vec<TopicProduceResponse> {
    let code = |error| to.code::<ProduceRequest>(error);
    let (results, message) = match result {
        Ok(response) => {
            let topics = response.topics.into_iter();
            (Ok(topics.map(|topic| topic.partitions)), None)
        }
        Err(refusal) => (Err(refusal.code), Some(refusal.message)),
    };
    let of_partition =
        |topic: &Topic, index, result: Result<m::ProducePartitionResult, ErrorCode>| match result {
            Ok(result) if result.error == ErrorCode::None => PartitionProduceResponse {
                index,
                error_code: NONE,
                base_offset: result.base_offset.map_or(-1, offset_number),
                log_start_offset: result.log_start.map_or(-1, offset_number),
                ..PartitionProduceResponse::default()
            },
            Ok(result) => PartitionProduceResponse {
                record_errors: record_errors(&result),
                log_start_offset: log_start(shared, topic, index, result.error),
                ..failed(index, code(result.error), result.message)
            },
            Err(error) => {
                let reason = match error {
                    ErrorCode::NotAuthorized => "the client may not write to the topic",
                    ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => {
                        "the topic or the partition does not exist"
                    }
                    _ => message.as_deref().unwrap_or_default(),
                };
                count(shared, topic, client, &refusal(error, reason));
                failed(index, code(error), message.clone())
            }
        };
    plan.respond_with_topics(
        results,
        |topic, index, batch, result| {
            let response = of_partition(topic, index, result);
            let Some(batch) = batch else {
                return response;
            };
            if response.error_code == NONE {
                gaps.close(topic.key(), index, batch);
                return response;
            }
            let is_behind_gap = response.error_code == OUT_OF_ORDER_SEQUENCE_NUMBER
                && gaps.is_open(topic.key(), index, batch);
            gaps.open(topic.key(), index, batch);
            match is_behind_gap {
                true => behind_gap(index),
                false => response,
            }
        },
        of_topic,
    )
}

fn of_topic(
    topic: Topic,
    partition_responses: Vec<PartitionProduceResponse>,
) -> TopicProduceResponse {
    TopicProduceResponse {
        name: topic.name,
        topic_id: topic.id,
        partition_responses,
    }
}

/// Kafka tells the log start with the errors that its log finds in a batch.
#[cold]
fn log_start(shared: &Shared, topic: &Topic, index: i32, error: ErrorCode) -> i64 {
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
            led(shared, topic, index).map_or(-1, |led| offset_number(led.log().log_start()))
        }
        _ => -1,
    }
}

/// The records that caused an error. Clients tell the application which ones it can send again.
#[cold]
fn record_errors(result: &m::ProducePartitionResult) -> Vec<BatchIndexAndErrorMessage> {
    let message = match result.error {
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
    let mut of_first = result
        .message
        .as_deref()
        .filter(|_| result.error == ErrorCode::SchemaMismatch);
    let rejected = result.rejected.iter();
    rejected
        .map(|index| BatchIndexAndErrorMessage {
            batch_index: i32::try_from(*index).unwrap_or(i32::MAX),
            batch_index_error_message: of_first.take().or(message).map(str::to_owned),
        })
        .collect()
}

/// All clients retry after this code, and know that nothing was appended.
fn behind_gap(index: i32) -> PartitionProduceResponse {
    failed(index, NOT_LEADER_OR_FOLLOWER, Some(AFTER_GAP.to_owned()))
}

#[cold]
fn failed(index: i32, error_code: i16, error_message: Option<String>) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        error_code,
        base_offset: -1,
        error_message,
        ..PartitionProduceResponse::default()
    }
}
