//! Fetch: reads record batches, which are not copied.
//!
//! Every request names all of its partitions: there are no fetch sessions for clients.

use highwater_kafka::api::{ApiKey, encode_response};
use highwater_kafka::error::codes::NONE;
use highwater_kafka::messages::fetch::{
    AbortedTransaction, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::messages as m;
use highwater_replica::refusal::Refusal;

use super::cluster::Entrance;
use super::leader_hints::{Moved, has_moved, name_leaders};
use super::partitions::{Plan, Topic, Use, by_topic};
use super::{Call, Recipient, Translate, known, offset_number, throttle_time};
use crate::api::{Answer, Repeatable, Response, translated};

/// Kafka's FETCH_SESSION_ID_NOT_FOUND: the client then begins a new session, which the response declines.
const NO_SESSION: i16 = 70;

/// The session epochs of a request that names all of its partitions, whatever its session id: 0 asks for a new session, and -1
/// for none.
const FULL_FETCH_EPOCHS: [i32; 2] = [0, -1];

/// The pause of a client whose response found no memory.
const NO_MEMORY_THROTTLE_MS: i32 = 500;

/// What a client asks of a partition.
struct Asked {
    leader_epoch: Option<LeaderEpoch>,
    /// `None` for a negative offset.
    offset: Option<Offset>,
    bytes_max: u32,
}

impl Translate for FetchRequest {
    fn answer(self, call: Call<'_>) -> Answer {
        let to = call.to;
        if !FULL_FETCH_EPOCHS.contains(&self.session_epoch) {
            let response = FetchResponse {
                error_code: NO_SESSION,
                ..FetchResponse::default()
            };
            return call.now::<Self>(&response);
        }
        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|asked| {
                let asked_for = Asked {
                    leader_epoch: known(asked.current_leader_epoch).map(LeaderEpoch::new),
                    offset: known(asked.fetch_offset).map(Offset::new),
                    bytes_max: known(asked.partition_max_bytes).unwrap_or(0),
                };
                (asked.partition, asked_for)
            });
            (Topic::new(topic.topic, topic.topic_id), partitions)
        });
        let plan = call
            .plan(Use::Translated(m::AclOperation::Read), topics)
            .once();
        let isolation = match self.isolation_level {
            0 => m::Isolation::ReadUncommitted,
            _ => m::Isolation::ReadCommitted,
        };
        let request = m::FetchRequest {
            replica: None,
            wait_ms_max: match plan.has_unknown() {
                true => 0,
                false => known(self.max_wait_ms).unwrap_or(0),
            },
            bytes_min: known(self.min_bytes).unwrap_or(0),
            bytes_max: known(self.max_bytes).unwrap_or(0),
            isolation,
            topics: plan.request(
                |partition, asked| m::FetchPartition {
                    partition,
                    leader_epoch: asked.leader_epoch,
                    // Beyond every log, so that the answer is "out of range".
                    offset: asked.offset.unwrap_or(Offset::MAX),
                    last_epoch: None,
                    durable_end: None,
                    log_start: None,
                    bytes_max: asked.bytes_max,
                    clean_end: None,
                },
                |topic_id, partitions| m::FetchTopic {
                    topic_id,
                    partitions,
                },
            ),
        };
        let held = plan.bytes();
        let entrance = Entrance::of(call.peer);
        translated(
            call.shared,
            call.peer,
            held,
            request,
            move |shared, result| {
                let mut response = FetchResponse {
                    throttle_time_ms: throttle_time(
                        result.as_ref().map_or(0, |response| response.throttle_ms),
                    ),
                    responses: translate(to, plan, isolation, result),
                    ..FetchResponse::default()
                };
                let moved = moved(&mut response.responses);
                response.node_endpoints = name_leaders(shared, &entrance, moved);
                to.respond::<Self>(shared, &response)
                    .repeatable(Repeatable::KafkaFetch {
                        version: to.version,
                        correlation_id: to.correlation_id,
                        throttled,
                    })
            },
        )
    }
}

/// Replaces a response for which there is no memory. Kafka throttles a consumer in the same way: no partitions, and a
/// time. Without the time, Java's client would miss the partitions.
fn throttled(version: i16, correlation_id: i32) -> Response {
    let response = FetchResponse {
        throttle_time_ms: NO_MEMORY_THROTTLE_MS,
        ..FetchResponse::default()
    };
    let slices = encode_response(ApiKey::Fetch, version, correlation_id, &response);
    Response::new(slices)
}

/// The partitions that this broker does not lead any more.
fn moved(topics: &mut [FetchableTopicResponse]) -> impl Iterator<Item = Moved<'_>> {
    topics.iter_mut().flat_map(|of_topic| {
        let (name, id) = (&of_topic.topic, of_topic.topic_id);
        let partitions = of_topic.partitions.iter_mut();
        let moved = partitions.filter(|partition| has_moved(partition.error_code));
        moved.map(move |partition| Moved {
            topic: Topic::new(name.clone(), id),
            partition: partition.partition_index,
            error: partition.error_code,
            leader: &mut partition.current_leader,
        })
    })
}

fn translate(
    to: Recipient,
    plan: Plan<Asked>,
    isolation: m::Isolation,
    result: Result<m::FetchResponse, Refusal>,
) -> Vec<FetchableTopicResponse> {
    plan.respond(
        by_topic(result.map(|found| found.topics), |topic| topic.partitions),
        |partition_index, _, result: Result<m::FetchPartitionResult, ErrorCode>| {
            let result = match result {
                Ok(result) if result.error == ErrorCode::None => result,
                Ok(m::FetchPartitionResult { error, .. }) | Err(error) => {
                    return PartitionData {
                        partition_index,
                        error_code: to.code::<FetchRequest>(error),
                        high_watermark: -1,
                        records: Some(bytes::Bytes::new()),
                        ..PartitionData::default()
                    };
                }
            };
            let aborted = || {
                let aborted = result.aborted.iter().map(|aborted| AbortedTransaction {
                    producer_id: i64::try_from(aborted.producer_id.get()).unwrap_or(i64::MAX),
                    first_offset: offset_number(aborted.first_offset),
                });
                let mut aborted: Vec<_> = aborted.collect();
                // Clients go through the list once.
                aborted.sort_unstable_by_key(|aborted| aborted.first_offset);
                aborted
            };
            PartitionData {
                partition_index,
                error_code: NONE,
                high_watermark: offset_number(result.high_watermark),
                last_stable_offset: offset_number(result.last_stable),
                log_start_offset: offset_number(result.log_start),
                aborted_transactions: (isolation == m::Isolation::ReadCommitted).then(aborted),
                records: Some(result.records),
                ..PartitionData::default()
            }
        },
        |topic, partitions| FetchableTopicResponse {
            topic: topic.name,
            topic_id: topic.id,
            partitions,
        },
    )
}
