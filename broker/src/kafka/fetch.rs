//! Fetch in Kafka's protocol: converts the request, calls [the service](crate::service::fetch), and encodes its result.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_kafka::api::{ApiKey, encode_response};
use highwater_kafka::error::codes::{
    FETCH_SESSION_ID_NOT_FOUND, FETCH_SESSION_TOPIC_ID_ERROR, INVALID_FETCH_SESSION_EPOCH, NONE,
};
use highwater_kafka::messages::fetch::{
    AbortedTransaction, EpochEndOffset, FetchPartition, FetchRequest, FetchResponse,
    FetchableTopicResponse, PartitionData,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset, PartitionId};
use highwater_protocol::messages as m;
use highwater_replica::key::Key;

use super::cluster::{ClientListener, node_number};
use super::leader_hints::{Moved, has_moved, name_leaders};
use super::partitions::{partition_id, topic_ref};
use super::{
    HandleKafka, KafkaCall, Recipient, epoch_number, known, offset_number, throttle_time, uuid,
};
use crate::api::{Repeatable, Response};
use crate::service::eventual::Eventual;
use crate::service::fetch::{
    FetchCaller, FetchError, FetchLimits, FetchParams, FetchResult, FetchedTopic, SessionParams,
    fetch,
};
use crate::service::topics::TopicPartitions;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::consumer_sessions::SessionError;
use crate::shared::topic_ref::TopicRef;

/// The pause of a client whose response found no memory.
const NO_MEMORY_THROTTLE_MS: i32 = 500;

/// The epoch of a request that names all of its partitions and asks for a new session (KIP-227), whatever its session id.
const NEW_SESSION: i32 = 0;
/// The same for a request that wants no session.
pub(super) const NO_SESSION: i32 = -1;

/// The first version that names topics by their ids.
const TOPIC_IDS_FROM: i16 = 13;

impl HandleKafka for FetchRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let (shared, to, client_listener) = (call.shared, call.to, call.client_listener());
        if self.session_epoch == NO_SESSION {
            return without_session(shared, call.fetch_caller(), to, client_listener, self);
        }
        let last_session = Arc::clone(&call.connection.fetch_session);
        let params = FetchParams {
            // Some clients ask for a new session in every request, and would fill the table.
            closes_session: (self.session_epoch == NEW_SESSION)
                .then(|| last_session.load(Ordering::Relaxed)),
            ..params(self, to.version)
        };
        let isolation = params.limits.isolation;
        let fetched = fetch(shared, call.fetch_caller(), params);
        let respond = move |shared: &Shared, fetched: FetchResult| {
            if let Ok(fetched) = &fetched {
                last_session.store(fetched.session_id.unwrap_or(0), Ordering::Relaxed);
            }
            respond(shared, to, &client_listener, isolation, fetched)
        };
        fetched.map(shared, respond)
    }
}

/// Answers a request that wants no session.
pub(super) fn without_session(
    shared: &Arc<Shared>,
    reader: FetchCaller,
    to: Recipient,
    client_listener: ClientListener,
    request: FetchRequest,
) -> Eventual<Response> {
    let params = params(request, to.version);
    let isolation = params.limits.isolation;

    let respond =
        move |shared: &Shared, fetched| respond(shared, to, &client_listener, isolation, fetched);
    fetch(shared, reader, params).map(shared, respond)
}

fn params(request: FetchRequest, version: i16) -> FetchParams {
    let topics = request.topics.into_iter().map(|topic| TopicPartitions {
        partitions: topic.partitions.iter().map(partition_params).collect(),
        topic: topic_ref(topic.topic, topic.topic_id),
    });
    let mut topics: Vec<_> = topics.collect();
    let mut forgotten = Vec::new();
    if let NEW_SESSION | NO_SESSION = request.session_epoch {
        // A request that is refused a new session is read without one.
        keep_once(&mut topics);
    } else {
        forgotten.extend(
            request
                .forgotten_topics_data
                .into_iter()
                .map(|topic| TopicPartitions {
                    partitions: topic.partitions.iter().copied().map(partition_id).collect(),
                    topic: topic_ref(topic.topic, topic.topic_id),
                }),
        );
        leave_out(&mut topics, &forgotten);
    }
    FetchParams {
        limits: FetchLimits {
            wait_ms_max: known(request.max_wait_ms).unwrap_or(0),
            bytes_min: known(request.min_bytes).unwrap_or(0),
            bytes_max: known(request.max_bytes).unwrap_or(0),
            isolation: match request.isolation_level {
                0 => m::Isolation::ReadUncommitted,
                _ => m::Isolation::ReadCommitted,
            },
        },
        rack: request.rack_id,
        topics,
        session: (request.session_epoch != NO_SESSION).then_some(SessionParams {
            id: request.session_id,
            epoch: request.session_epoch,
            uses_topic_ids: version >= TOPIC_IDS_FROM,
            reports_all_named: false,
            forgotten,
        }),
        closes_session: (request.session_epoch == NO_SESSION).then_some(request.session_id),
    }
}

fn partition_params(one: &FetchPartition) -> m::FetchPartition {
    m::FetchPartition {
        partition: partition_id(one.partition),
        leader_epoch: known(one.current_leader_epoch).map(LeaderEpoch::new),
        // A negative offset is beyond every log, so that the response is "out of range".
        offset: known(one.fetch_offset).map_or(Offset::MAX, Offset::new),
        last_epoch: known(one.last_fetched_epoch)
            .filter(|_| one.fetch_offset >= 0)
            .map(LeaderEpoch::new),
        durable_end: None,
        log_start: None,
        bytes_max: known(one.partition_max_bytes).unwrap_or(0),
        clean_end: None,
    }
}

/// Leaves out partitions that were named before. Otherwise a small request could have a very large response.
fn keep_once(topics: &mut [TopicPartitions<m::FetchPartition>]) {
    // The usual request needs no hash table: ascending numbers cannot repeat.
    if matches!(topics, [only] if only.partitions.is_sorted_by(|one, next| one.partition < next.partition))
    {
        return;
    }
    let mut named: HashMap<&TopicRef, HashSet<PartitionId>> = HashMap::new();
    for TopicPartitions { topic, partitions } in topics {
        let named = named.entry(topic).or_default();
        partitions.retain(|one| named.insert(one.partition));
    }
}

/// In Kafka, a partition that a request both names and forgets leaves the session.
fn leave_out(
    topics: &mut [TopicPartitions<m::FetchPartition>],
    forgotten: &[TopicPartitions<PartitionId>],
) {
    let mut by_topic: HashMap<&TopicRef, HashSet<PartitionId>> = HashMap::new();
    for one in forgotten {
        by_topic
            .entry(&one.topic)
            .or_default()
            .extend(&one.partitions);
    }
    for TopicPartitions { topic, partitions } in topics {
        if let Some(forgotten) = by_topic.get(topic) {
            partitions.retain(|one| !forgotten.contains(&one.partition));
        }
    }
}

fn respond(
    shared: &Shared,
    to: Recipient,
    client_listener: &ClientListener,
    isolation: m::Isolation,
    fetched: FetchResult,
) -> Response {
    let fetched = match fetched {
        Ok(fetched) => fetched,
        Err(FetchError::Session(error)) => {
            let response = FetchResponse {
                error_code: session_error_code(error),
                ..FetchResponse::default()
            };
            return to.respond::<FetchRequest>(&shared.metrics, &response);
        }
        // Kafka has no error of a whole fetch that clients take as a reason to repeat it.
        Err(FetchError::HasAborted | FetchError::Other(_)) => return Response::closing(),
    };
    // The preferred read replicas (KIP-392). After `NotLeader` alone, franz-go stays with a follower unless the leader epoch has
    // changed. It does follow a preferred replica, as librdkafka does, and Java's client ignores one that comes with an error.
    let preferred = fetched.redirects.iter().chain(&fetched.returns_to_leader);
    let preferred: HashMap<Key, NodeId> = preferred
        .map(|one| ((one.topic_id, one.partition), one.node_id))
        .collect();
    let topics = fetched.topics.into_iter();
    let mut response = FetchResponse {
        throttle_time_ms: throttle_time(fetched.throttle_ms),
        session_id: fetched.session_id.unwrap_or(0),
        responses: topics
            .map(|topic| encode_topic(&shared.cluster, to, isolation, &preferred, topic))
            .collect(),
        ..FetchResponse::default()
    };
    response.node_endpoints = name_leaders(shared, client_listener, moved(&mut response.responses));
    let mut transfer = fetched.transfer;
    transfer.shareable.take_if(|_| is_personal(&response));
    to.respond::<FetchRequest>(&shared.metrics, &response)
        .with_transfer(transfer)
        .repeatable(Repeatable::KafkaFetch {
            version: to.version,
            correlation_id: to.correlation_id,
            throttled,
        })
}

const fn session_error_code(error: SessionError) -> i16 {
    match error {
        SessionError::NotFound => FETCH_SESSION_ID_NOT_FOUND,
        SessionError::WrongEpoch => INVALID_FETCH_SESSION_EPOCH,
        SessionError::OtherTopicNaming => FETCH_SESSION_TOPIC_ID_ERROR,
        SessionError::Emptied => NONE,
    }
}

fn encode_topic(
    cluster: &Cluster,
    to: Recipient,
    isolation: m::Isolation,
    preferred: &HashMap<Key, NodeId>,
    topic: FetchedTopic,
) -> FetchableTopicResponse {
    let partitions = topic.partitions.into_iter().map(|result| {
        // A deletion ends the leadership, and so wakes waiting fetches, before the metadata that requests see has changed.
        // Clients must not look for another leader then.
        let was_deleted = |id| cluster.quorum.applied().image.was_deleted(id);
        if result.error == ErrorCode::NotLeader && topic.id.is_some_and(was_deleted) {
            return encode_error(to, result.partition, ErrorCode::UnknownTopicId);
        }
        let node = topic
            .id
            .and_then(|id| preferred.get(&(id, result.partition)).copied());
        PartitionData {
            preferred_read_replica: node.map_or(-1, node_number),
            ..match result.error {
                ErrorCode::None => encode_records(isolation, result),
                error => encode_error(to, result.partition, error),
            }
        }
    });
    let partitions = partitions.collect();
    let (topic, id) = topic.topic.into_parts();
    FetchableTopicResponse {
        topic,
        topic_id: uuid(id),
        partitions,
    }
}

fn encode_records(isolation: m::Isolation, result: m::FetchPartitionResult) -> PartitionData {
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
        partition_index: result.partition.get().cast_signed(),
        error_code: NONE,
        high_watermark: offset_number(result.high_watermark),
        last_stable_offset: offset_number(result.last_stable),
        log_start_offset: offset_number(result.log_start),
        aborted_transactions: lists_aborted.then(aborted),
        diverging_epoch: diverging.unwrap_or_default(),
        records: Some(result.records),
        ..PartitionData::default()
    }
}

#[cold]
fn encode_error(to: Recipient, partition: PartitionId, error: ErrorCode) -> PartitionData {
    // Kafka has an empty list for what it refuses without a look at a log.
    let is_unread = matches!(
        error,
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId | ErrorCode::NotAuthorized
    );
    PartitionData {
        partition_index: partition.get().cast_signed(),
        error_code: to.code::<FetchRequest>(error),
        high_watermark: -1,
        aborted_transactions: is_unread.then(Vec::new),
        preferred_read_replica: -1,
        records: Some(bytes::Bytes::new()),
        ..PartitionData::default()
    }
}

/// Whether a response may depend on the permissions, the quota or the address of its client.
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
            topic: topic_ref(name.clone(), id),
            partition: partition.partition_index,
            error: partition.error_code,
            leader: &mut partition.current_leader,
        })
    })
}

#[cfg(test)]
mod tests {
    use highwater_kafka::messages::fetch::{FetchTopic, ForgottenTopic};

    use super::*;

    /// The topics and partitions that the service is asked for.
    fn requested(
        session_epoch: i32,
        named: &[(&str, &[i32])],
        forgotten: &[i32],
    ) -> Vec<(String, Vec<u32>)> {
        let partition = |partition: &i32| FetchPartition {
            partition: *partition,
            ..FetchPartition::default()
        };
        let topics = named.iter().map(|(name, partitions)| FetchTopic {
            topic: (*name).to_owned(),
            partitions: partitions.iter().map(partition).collect(),
            ..FetchTopic::default()
        });
        let request = FetchRequest {
            session_epoch,
            topics: topics.collect(),
            forgotten_topics_data: vec![ForgottenTopic {
                topic: "a".to_owned(),
                partitions: forgotten.to_vec(),
                ..ForgottenTopic::default()
            }],
            ..FetchRequest::default()
        };
        let topics = params(request, 12).topics.into_iter();
        topics
            .map(|one| {
                (
                    one.topic.to_string(),
                    one.partitions
                        .iter()
                        .map(|one| one.partition.get())
                        .collect(),
                )
            })
            .collect()
    }

    /// Repeating a partition in a small request must not keep a network thread busy.
    #[test]
    fn duplicate_partitions_in_a_request_are_dropped() {
        let of = |name: &str, partitions: &[u32]| (name.to_owned(), partitions.to_vec());
        let request = requested(
            NO_SESSION,
            &[("a", &[2, 0, 2]), ("b", &[2]), ("a", &[0, 1])],
            &[],
        );
        assert_eq!(request, [of("a", &[2, 0]), of("b", &[2]), of("a", &[1])]);
        for partitions in [&[0, 1][..], &[0, 1, 1], &[0, 1, 0]] {
            for epoch in [NO_SESSION, NEW_SESSION] {
                assert_eq!(
                    requested(epoch, &[("a", partitions)], &[]),
                    [of("a", &[0, 1])]
                );
            }
        }
    }

    #[test]
    fn a_partition_that_is_both_named_and_forgotten_leaves_only_an_existing_session() {
        for (epoch, expected) in [
            (NO_SESSION, vec![0, 1]),
            (NEW_SESSION, vec![0, 1]),
            (1, vec![1]),
        ] {
            assert_eq!(
                requested(epoch, &[("a", &[0, 1])], &[0]),
                [("a".to_owned(), expected)]
            );
        }
    }
}
