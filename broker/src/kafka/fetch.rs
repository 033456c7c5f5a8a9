//! Fetch: reads record batches, which are not copied.

mod in_session;
mod read_replicas;

use std::sync::Arc;

use highwater_kafka::api::{ApiKey, encode_response};
use highwater_kafka::error::codes::NONE;
use highwater_kafka::messages::fetch::{
    AbortedTransaction, EpochEndOffset, FetchPartition, FetchRequest, FetchResponse,
    FetchableTopicResponse, PartitionData,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset, TopicId};
use highwater_protocol::messages as m;
use highwater_replica::refusal::Refusal;

use self::read_replicas::ReadReplicas;
use super::cluster::{Entrance, node_number};
use super::leader_hints::{Moved, has_moved, name_leaders};
use super::partitions::{Plan, Topic, Use, by_topic};
use super::{Call, Recipient, Translate, epoch_number, known, offset_number, throttle_time};
use crate::api::session_wait::FetchLimits;
use crate::api::{Answer, Peer, Repeatable, Response, WAIT_MS_MAX, translated};
use crate::cluster::lease;
use crate::shared::Shared;
use crate::shared::consumer_sessions::{Asked, Session};

/// The pause of a client whose response found no memory.
const NO_MEMORY_THROTTLE_MS: i32 = 500;

impl Translate for FetchRequest {
    fn answer(self, mut call: Call<'_>) -> Answer {
        let mut limits = FetchLimits {
            wait_ms_max: known::<u32>(self.max_wait_ms).unwrap_or(0).min(WAIT_MS_MAX),
            bytes_min: known(self.min_bytes).unwrap_or(0),
            bytes_max: known(self.max_bytes).unwrap_or(0),
            isolation: match self.isolation_level {
                0 => m::Isolation::ReadUncommitted,
                _ => m::Isolation::ReadCommitted,
            },
        };
        match in_session::take(&self, &mut call, limits) {
            Ok(None) => {}
            Ok(Some(session)) => return in_session::answer(self, call, limits, session),
            Err(code) => return in_session::refuse(call, code),
        }
        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|one| asked(&one));
            (Topic::new(topic.topic, topic.topic_id), partitions)
        });
        let plan = call
            .plan(Use::Translated(m::AclOperation::Read), topics)
            .once();
        if plan.has_unknown() {
            limits.wait_ms_max = 0;
        }
        read(
            call.shared,
            call.peer,
            call.to,
            limits,
            self.rack_id,
            plan,
            None,
        )
    }
}

fn asked(partition: &FetchPartition) -> (i32, Asked) {
    let asked = Asked {
        leader_epoch: known(partition.current_leader_epoch).map(LeaderEpoch::new),
        // A negative offset is beyond every log, so that the answer is "out of range".
        offset: known(partition.fetch_offset).map_or(Offset::MAX, Offset::new),
        last_epoch: known(partition.last_fetched_epoch)
            .filter(|_| partition.fetch_offset >= 0)
            .map(LeaderEpoch::new),
        bytes_max: known(partition.partition_max_bytes).unwrap_or(0),
    };
    (partition.partition, asked)
}

/// Reads the partitions of the plan, and responds. With a session, they are its pending ones.
fn read(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    to: Recipient,
    limits: FetchLimits,
    rack: String,
    plan: Plan<Asked>,
    session: Option<Box<Session>>,
) -> Answer {
    let mut request = m::FetchRequest {
        replica: None,
        wait_ms_max: limits.wait_ms_max,
        bytes_min: limits.bytes_min,
        bytes_max: limits.bytes_max,
        isolation: limits.isolation,
        topics: plan.request(
            |partition, asked| asked.of(partition),
            |topic_id, partitions| m::FetchTopic {
                topic_id,
                partitions,
            },
        ),
        ..m::FetchRequest::default()
    };
    let has_rack = !rack.is_empty();
    request.rack = has_rack.then_some(rack);
    let held = plan.bytes();
    let entrance = Entrance::of(peer);
    translated(shared, peer, held, request, move |shared, result| {
        let redirects = result.iter().flat_map(|found| &found.redirects);
        let replicas = has_rack.then(|| ReadReplicas::new(shared, redirects));
        let result = result.map(|found| with_deletions(shared, found));
        let mut response = FetchResponse {
            throttle_time_ms: throttle_time(
                result.as_ref().map_or(0, |response| response.throttle_ms),
            ),
            responses: translate(to, plan, limits.isolation, replicas.as_ref(), result),
            ..FetchResponse::default()
        };
        if let Some(mut session) = session {
            session.keep_news(&mut response.responses);
            response.session_id = session.id();
            shared.consumer_sessions.keep(session, lease::now());
        }
        let moved = moved(&mut response.responses);
        response.node_endpoints = name_leaders(shared, &entrance, moved);
        to.respond::<FetchRequest>(shared, &response)
            .personal_if(is_personal(&response))
            .repeatable(Repeatable::KafkaFetch {
                version: to.version,
                correlation_id: to.correlation_id,
                throttled,
            })
    })
}

/// Replaces `NotLeader` by `UnknownTopicId` for deleted topics, so that clients do not look for another leader. A deletion ends
/// the leadership, and so wakes waiting fetches, before the metadata that requests see has changed.
fn with_deletions(shared: &Shared, mut found: m::FetchResponse) -> m::FetchResponse {
    for topic in &mut found.topics {
        for result in &mut topic.partitions {
            if result.error == ErrorCode::NotLeader
                && shared.quorum.applied().image.was_deleted(topic.topic_id)
            {
                result.error = ErrorCode::UnknownTopicId;
            }
        }
    }
    found
}

/// Whether a response may depend on the rights, the quota or the address of its client.
fn is_personal(response: &FetchResponse) -> bool {
    let mut partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    response.throttle_time_ms != 0 || partitions.any(|partition| partition.error_code != NONE)
}

/// Replaces a response for which there is no memory. Kafka throttles a consumer in the same way: no partitions, and a
/// time. Without the time, Java's client would miss the partitions. It has no session id, so the client begins a new session.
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
    replicas: Option<&ReadReplicas>,
    result: Result<m::FetchResponse, Refusal>,
) -> Vec<FetchableTopicResponse> {
    let with_ids = |topic: m::FetchTopicResult| {
        let ids = std::iter::repeat(topic.topic_id);
        ids.zip(topic.partitions)
    };
    plan.respond(
        by_topic(result.map(|found| found.topics), with_ids),
        |partition_index, asked, result: Result<(TopicId, m::FetchPartitionResult), ErrorCode>| {
            let preferred = match (replicas, &result) {
                (Some(replicas), Ok((id, result))) => replicas.preferred(*id, &asked, result),
                _ => None,
            };
            let preferred_read_replica = preferred.map_or(-1, node_number);
            let result = match result.map(|(_, result)| result) {
                Ok(result) if result.error == ErrorCode::None => result,
                Ok(m::FetchPartitionResult { error, .. }) | Err(error) => {
                    // Kafka has an empty list for what it refuses without a look at a log.
                    let is_unread = matches!(
                        error,
                        ErrorCode::UnknownTopicOrPartition
                            | ErrorCode::UnknownTopicId
                            | ErrorCode::NotAuthorized
                    );
                    return PartitionData {
                        partition_index,
                        error_code: to.code::<FetchRequest>(error),
                        high_watermark: -1,
                        aborted_transactions: is_unread.then(Vec::new),
                        preferred_read_replica,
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
            let diverging = result.diverging.as_ref().map(|found| EpochEndOffset {
                epoch: epoch_number(found.epoch),
                end_offset: offset_number(found.end),
            });
            let lists_aborted = isolation == m::Isolation::ReadCommitted && diverging.is_none();
            PartitionData {
                partition_index,
                error_code: NONE,
                high_watermark: offset_number(result.high_watermark),
                last_stable_offset: offset_number(result.last_stable),
                log_start_offset: offset_number(result.log_start),
                aborted_transactions: lists_aborted.then(aborted),
                diverging_epoch: diverging.unwrap_or_default(),
                preferred_read_replica,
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
