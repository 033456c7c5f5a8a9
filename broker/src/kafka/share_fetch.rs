//! ShareFetch is a Settle and then a Lease. ShareAcknowledge is a ShareFetch that leases nothing and keeps its session's partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use highwater_coordinator::groups::limits::ID_BYTES_MAX;
use highwater_coordinator::queues::host::Poll;
use highwater_kafka::api::ApiKey;
use highwater_kafka::error::codes::{
    INVALID_REQUEST, INVALID_SHARE_SESSION_EPOCH, SHARE_SESSION_LIMIT_REACHED,
};
use highwater_kafka::messages::share_acknowledge::{
    AcknowledgementBatch, PartitionResult, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    TopicResult,
};
use highwater_kafka::messages::share_fetch::{
    AcquiredRecords, PartitionData, ShareFetchRequest, ShareFetchResponse, TopicData,
};
use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{LeaderEpoch, Offset, PartitionId, TopicId};
use highwater_protocol::messages::{self as m, Verdict};
use highwater_replica::fetch::Outlook;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::leader_hints::{Moved, has_moved, name_leaders};
use crate::shared::topic_ref::TopicRef;

use super::topics::Refused;
use super::{HandleKafka, Handlers, KafkaCall, known, offset_number, throttle_time, uuid};
use crate::api::Response;
use crate::api::queues::work::lease_isolating_suspects;
use crate::resources::spawn::RequestClass;
use crate::service::eventual::Eventual;
use crate::shared::share_sessions::{CLOSE, OPEN, SessionKey};

/// A request that gets nothing because of a limit is held this long, because clients repeat it at once.
const LIMIT_WAIT: Duration = Duration::from_millis(100);

/// Memory that each partition of a waiting request takes.
const PARTITION_BYTES: usize = 512;

/// Errors of one response that have a message. Otherwise it could be far larger than its request.
const MESSAGES_MAX: usize = 100;

impl HandleKafka for ShareFetchRequest {
    fn handle(self, mut call: KafkaCall<'_>) -> Eventual<Response> {
        let exchange = Exchange::begin(self, &mut call);
        // Each request of a share session looks at all of its partitions.
        let is_large =
            matches!(&exchange, Ok(begun) if begun.lease.partitions.len() > Outlook::FEW);
        let shared = call.shared;
        let response = call.later::<Self>(respond(exchange));
        if is_large {
            response.continued_on_pool(shared, RequestClass::Consumers)
        } else {
            response
        }
    }
}

impl HandleKafka for ShareAcknowledgeRequest {
    fn handle(self, mut call: KafkaCall<'_>) -> Eventual<Response> {
        let request = ShareFetchRequest {
            group_id: self.group_id,
            member_id: self.member_id,
            share_session_epoch: self.share_session_epoch,
            is_renew_ack: self.is_renew_ack,
            topics: self.topics,
            ..ShareFetchRequest::default()
        };
        let exchange = Exchange::begin(request, &mut call);
        call.later::<Self>(async move {
            let response = respond(exchange).await;
            let result = |one: PartitionData| PartitionResult {
                partition_index: one.partition_index,
                error_code: one.acknowledge_error_code,
                error_message: one.acknowledge_error_message,
                current_leader: one.current_leader,
            };
            let topics = response.responses.into_iter().map(|topic| TopicResult {
                topic_id: topic.topic_id,
                partitions: topic.partitions.into_iter().map(result).collect(),
            });
            ShareAcknowledgeResponse {
                throttle_time_ms: 0,
                error_code: response.error_code,
                error_message: response.error_message,
                acquisition_lock_timeout_ms: response.acquisition_lock_timeout_ms,
                responses: topics.collect(),
                node_endpoints: response.node_endpoints,
            }
        })
    }
}

async fn respond(exchange: Result<Exchange, Refused>) -> ShareFetchResponse {
    match exchange {
        Ok(mut exchange) => {
            // In this order, so that no lease runs while the verdicts are committed, and the keys that they free can be leased.
            exchange.settle().await;
            exchange.lease().await;
            exchange.finish()
        }
        Err((error_code, message)) => {
            if error_code == SHARE_SESSION_LIMIT_REACHED {
                sleep(LIMIT_WAIT).await;
            }
            ShareFetchResponse {
                error_code,
                error_message: Some(message),
                ..ShareFetchResponse::default()
            }
        }
    }
}

/// A request that its session has accepted.
struct Exchange {
    handlers: Handlers,
    lease: m::LeaseRequest,
    /// The partitions that the request names. librdkafka may name one twice: to add it, and to acknowledge.
    named: BTreeMap<TopicPartition, Vec<AcknowledgementBatch>>,
    may_renew: bool,
    closes: bool,
    /// Kept by the session: clients read the duration from every response, also from one that has reached no partition.
    lease_ms: Arc<AtomicU32>,
    session_ended: CancellationToken,
    results: BTreeMap<TopicPartition, PartitionData>,
    response: ShareFetchResponse,
}

impl Exchange {
    fn begin(request: ShareFetchRequest, call: &mut KafkaCall<'_>) -> Result<Self, Refused> {
        let valid = |id: Option<String>| id.filter(|id| (1..=ID_BYTES_MAX).contains(&id.len()));
        let Some((queue, member_id)) = valid(request.group_id).zip(valid(request.member_id)) else {
            let message =
                format!("the ids of group and member must have 1 to {ID_BYTES_MAX} bytes");
            return Err((INVALID_REQUEST, message));
        };
        let mut named: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for topic in request.topics {
            for one in topic.partitions {
                let batches = named.entry(at(topic.topic_id, one.partition_index));
                batches.or_default().extend(one.acknowledgement_batches);
            }
        }
        let (epoch, is_fetch) = (request.share_session_epoch, call.api == ApiKey::ShareFetch);
        if epoch == OPEN && !(is_fetch && named.values().all(Vec::is_empty)) {
            let code = if is_fetch {
                INVALID_REQUEST
            } else {
                INVALID_SHARE_SESSION_EPOCH
            };
            return Err((code, "a session cannot begin with acknowledgements".into()));
        }
        let key = SessionKey {
            principal: call.peer.caller.principal.clone(),
            group: queue.clone(),
            member: member_id.clone(),
        };
        let (sessions, own) = (
            &call.shared.coordinators.share_sessions,
            &mut call.connection.share_sessions,
        );
        let advanced = sessions.advance(own, key, epoch, |partitions| {
            partitions.extend(named.keys().filter(|_| is_fetch));
            // Their leases stay, as in Kafka: the application may still be at work on them.
            for topic in &request.forgotten_topics_data {
                for index in &topic.partitions {
                    partitions.remove(&at(topic.topic_id, *index));
                }
            }
        });
        let session = advanced.map_err(|(code, message)| (code, message.to_owned()))?;
        call.held += session.partitions.len().max(named.len()) * PARTITION_BYTES;
        let mut handlers = call.handlers();
        // The leases end with the session, and not with the connection of this request.
        handlers.peer.queues = session.queues;
        Ok(Self {
            handlers,
            lease: m::LeaseRequest {
                queue,
                member_id,
                wait_ms_max: known(request.max_wait_ms).unwrap_or(0),
                records_max: known(request.max_records).unwrap_or(0),
                bytes_max: known(request.max_bytes).unwrap_or(0),
                partitions: session.partitions,
                reserved: Reserved,
            },
            results: named.keys().map(|at| (*at, Default::default())).collect(),
            named,
            may_renew: request.is_renew_ack,
            closes: epoch == CLOSE,
            lease_ms: session.lease_ms,
            session_ended: session.ended,
            response: ShareFetchResponse::default(),
        })
    }

    async fn settle(&mut self) {
        let mut partitions = Vec::new();
        for (at, batches) in std::mem::take(&mut self.named) {
            match settlements(&batches, self.may_renew) {
                Ok(settlements) if settlements.is_empty() => {}
                Ok(settlements) => partitions.push(m::SettlePartition {
                    at,
                    token: None,
                    settlements,
                }),
                Err(flaw) => self.settled(at, ErrorCode::InvalidRequest, Some(flaw.to_owned())),
            }
        }
        if partitions.is_empty() && !self.closes {
            return;
        }
        let requested: Vec<_> = partitions.iter().map(|one| one.at).collect();
        let request = m::SettleRequest {
            queue: self.lease.queue.clone(),
            member_id: self.lease.member_id.clone(),
            partitions,
            // The attempt counts: a record may be the reason why the application closes its consumer.
            leaving: self.closes.then_some(Verdict::Retry),
        };
        match self.handlers.ask(request).await {
            Ok(settled) => {
                self.note_lease(settled.lease_ms);
                for one in settled.partitions {
                    let error = one.lost.first().map_or(one.error, |_| ErrorCode::LeaseLost);
                    self.settled(one.at, error, one.message);
                }
            }
            Err(error) => {
                for at in requested {
                    self.settled(at, error.code, Some(error.message.clone()));
                }
            }
        }
    }

    fn settled(&mut self, at: TopicPartition, error: ErrorCode, message: Option<String>) {
        let result = self.results.entry(at).or_default();
        result.acknowledge_error_code = self.handlers.to.code::<ShareAcknowledgeRequest>(error);
        result.acknowledge_error_message = message;
    }

    /// Lease and Settle report 0 if they have reached no loaded partition.
    fn note_lease(&self, lease_ms: u32) {
        if lease_ms > 0 {
            self.lease_ms.store(lease_ms, Ordering::Relaxed);
        }
    }

    async fn lease(&mut self) {
        // The response to a renewal must not wait.
        if self.may_renew || self.lease.records_max == 0 || self.lease.partitions.is_empty() {
            return;
        }
        let waited_ms = u32::try_from(self.handlers.to.received.elapsed().as_millis());
        let mut request = self.lease.clone();
        request.wait_ms_max = waited_ms.map_or(0, |ms| request.wait_ms_max.saturating_sub(ms));
        // Lease would return one batch, Kafka returns none.
        if request.bytes_max == 0 {
            return sleep(Duration::from_millis(request.wait_ms_max.into()).min(LIMIT_WAIT)).await;
        }
        // The client has given up the requests of a session that has ended, so their records would lose an attempt without being
        // tried. Such a request is still checked for its permissions.
        let records_max = if self.session_ended.is_cancelled() {
            0
        } else {
            request.records_max
        };
        let request = m::LeaseRequest {
            records_max,
            ..request
        };
        let result = tokio::select! {
            biased;
            () = self.session_ended.cancelled(), if records_max > 0 => return,
            result = self.handlers.ask_with(lease_isolating_suspects, request) => result,
        };
        let partitions = match result {
            Ok(leased) => {
                self.response.throttle_time_ms = throttle_time(leased.throttle_ms);
                self.note_lease(leased.lease_ms);
                leased.partitions
            }
            // Clients would take an error of the whole response for that of their acknowledgements.
            Err(error) => {
                sleep(LIMIT_WAIT).await;
                let requested = self.lease.partitions.iter();
                requested
                    .map(|at| Poll::refused(*at, error.clone()))
                    .collect()
            }
        };
        for one in partitions {
            let acquired = one.leases.iter().map(|lease| AcquiredRecords {
                first_offset: offset_number(lease.first),
                last_offset: offset_number(lease.last),
                delivery_count: lease.attempt.cast_signed(),
            });
            let result = self.results.entry(one.at).or_default();
            result.error_code = self.handlers.to.code::<ShareFetchRequest>(one.error);
            result.error_message = one.message;
            (result.records, result.acquired_records) = (one.records, acquired.collect());
        }
    }

    fn finish(mut self) -> ShareFetchResponse {
        let lease_ms = self.lease_ms.load(Ordering::Relaxed);
        self.response.acquisition_lock_timeout_ms = lease_ms.cast_signed();
        let moved = self.results.iter_mut().filter_map(|(at, one)| {
            let mut errors = [one.error_code, one.acknowledge_error_code].into_iter();
            Some(Moved {
                error: errors.find(|error| has_moved(*error))?,
                topic: TopicRef::Id(at.topic_id),
                partition: at.partition.get().cast_signed(),
                leader: &mut one.current_leader,
            })
        });
        let client_listener = self.handlers.client_listener.clone();
        self.response.node_endpoints = name_leaders(&self.handlers.shared, &client_listener, moved);
        let results = self.results.values_mut();
        let messages =
            results.flat_map(|one| [&mut one.error_message, &mut one.acknowledge_error_message]);
        for message in messages.filter(|one| one.is_some()).skip(MESSAGES_MAX) {
            *message = None;
        }
        for (at, mut one) in self.results {
            one.partition_index = at.partition.get().cast_signed();
            let topic_id = uuid(at.topic_id);
            match self.response.responses.last_mut() {
                Some(topic) if topic.topic_id == topic_id => topic.partitions.push(one),
                _ => self.response.responses.push(TopicData {
                    topic_id,
                    partitions: vec![one],
                }),
            }
        }
        self.response
    }
}

/// A negative index becomes one that no topic has.
pub(super) fn at(topic_id: Uuid, index: i32) -> TopicPartition {
    TopicPartition {
        topic_id: TopicId::from_bytes(topic_id.into_bytes()),
        partition: PartitionId::new(index.cast_unsigned()),
    }
}

/// One settlement for each run of equal types. Settle checks the order of the ranges.
fn settlements(
    batches: &[AcknowledgementBatch],
    may_renew: bool,
) -> Result<Vec<m::Settlement>, &'static str> {
    let mut settlements = Vec::new();
    for batch in batches {
        let range = known::<u64>(batch.first_offset).zip(known::<u64>(batch.last_offset));
        let range = range.filter(|(first, last)| first <= last);
        let (mut first, last) = range.ok_or("a range of offsets is negative or descends")?;
        let offsets_per_type = match batch.acknowledge_types.len() as u64 {
            1 => last - first + 1,
            types if types == last - first + 1 => 1,
            _ => return Err("a range needs one type of acknowledgement, or one for each offset"),
        };
        for run in batch.acknowledge_types.chunk_by(|a, b| a == b) {
            let verdict = match run[0] {
                // 0 is a gap: the batch has no record at this offset.
                0 | 1 => Verdict::Accept,
                2 => Verdict::Retry,
                3 => Verdict::Reject,
                4 if may_renew => Verdict::Renew,
                _ => return Err("the types of acknowledgement are 0 to 3, and 4 with IsRenewAck"),
            };
            let end = first + run.len() as u64 * offsets_per_type;
            let lease = m::LeasedRange {
                first: Offset::new(first),
                last: Offset::new(end - 1),
                attempt: 0,
                epoch: LeaderEpoch::ZERO,
            };
            settlements.push(m::Settlement {
                lease,
                verdict,
                after_ms: None,
                reason: None,
            });
            first = end;
        }
    }
    Ok(settlements)
}
