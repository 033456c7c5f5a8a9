//! A consumer's fetch in a session: the request names only the partitions that have changed, and the response those and the
//! ones with news.
//!
//! The request arrives here unchecked. Everything in its response comes from [`read`], whose fetch has no session and so passes
//! the rule of the API.

use std::sync::Arc;

use highwater_coordination::moment::Moment;
use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{PartitionId, TopicId};
use highwater_protocol::messages::{
    AclOperation, ConsumerSession, FetchRequest, FetchTopic, ResourceKind,
};
use highwater_replica::refusal::Refusal;
use uuid::Uuid;

use super::session_wait::{FetchLimits, circumstances, is_due, wait};
use super::surveys::{Lane, answer_in_session};
use super::{Answer, Call, Peer, Reply, WAIT_MS_MAX, translated};
use crate::access::Rights;
use crate::cluster::lease;
use crate::service::refusal;
use crate::shared::Shared;
use crate::shared::consumer_sessions::{Asked, Claim, Session, Size, TopicRef};

/// Answers a request, whose field `session` has been moved to `named`.
pub(super) fn answer(
    request: FetchRequest,
    named: ConsumerSession,
    call: Call<'_, FetchRequest>,
) -> Answer {
    let Call {
        shared,
        peer,
        reply,
        ..
    } = call;
    let limits = FetchLimits {
        wait_ms_max: request.wait_ms_max.min(WAIT_MS_MAX),
        bytes_min: request.bytes_min,
        bytes_max: request.bytes_max.min(peer.fetch_bytes_max()),
        isolation: request.isolation,
    };
    let now = lease::now();
    let claim = Claim {
        principal: &peer.caller.principal,
        uses_topic_ids: true,
        until: Moment::from_millis(now.millis() + u64::from(limits.wait_ms_max)),
    };
    let session = match take(shared, claim, &named, &request.topics) {
        Ok(Some(session)) => session,
        Ok(None) => return read(shared, peer, request, reply, None),
        Err(refusal) => return Answer::Now(reply.refuse(shared, refusal)),
    };
    let rack = request.rack.as_deref().unwrap_or_default();
    let outlook = session.outlook(|| circumstances(shared, peer, limits, rack), now);
    let handle = move |shared: &Arc<Shared>, peer: &mut Peer| {
        proceed(shared, peer, (request, &named), limits, now, reply, session)
    };
    answer_in_session(shared, peer, Lane::Consumers, outlook, handle)
}

/// Applies a request to its session, waits until the response is due, and reads.
fn proceed(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    (request, named): (FetchRequest, &ConsumerSession),
    limits: FetchLimits,
    now: Moment,
    reply: Reply<FetchRequest>,
    mut session: Box<Session>,
) -> Answer {
    let partitions_before = session.size().partitions;
    for topic in &named.forgotten {
        let indexes: Vec<i32> = topic.partitions.iter().copied().map(index_of).collect();
        session.forget(&topic_ref(topic.topic_id), &indexes);
    }
    update(shared, peer, &mut session, &request, limits, now);
    if session.size().partitions != partitions_before && !shared.consumer_sessions.resize(&session)
    {
        return Answer::Now(reply.refuse(shared, no_session()));
    }
    let rack = request.rack;
    if is_due(shared, peer.connection, &mut session, limits, now) || limits.wait_ms_max == 0 {
        let request = pending_fetch(shared, &mut session, limits, rack);
        return read(shared, peer, request, reply, Some(session));
    }
    let held = session.size().bytes + rack.as_ref().map_or(0, String::len);
    let (shared, mut peer) = (Arc::clone(shared), peer.for_one_request());
    let answer = async move {
        wait(
            &shared,
            peer.connection,
            &mut session,
            limits,
            &peer.waiting_fetches,
        )
        .await;
        let request = pending_fetch(&shared, &mut session, limits, rack);
        let answer = read(&shared, &mut peer, request, reply, Some(session));
        answer.into_response().await
    };
    Answer::Later(Box::pin(answer), held)
}

/// The same for every cause, so that it does not reveal the sessions of other principals.
fn no_session() -> Refusal {
    let message = "this is not the next fetch of a session; name all partitions again";
    refusal(ErrorCode::PreconditionFailed, message)
}

fn topic_ref(id: TopicId) -> TopicRef {
    Arc::new((String::new(), Uuid::from_bytes(id.into_bytes())))
}

fn topic_id(topic: &TopicRef) -> TopicId {
    TopicId::from_bytes(topic.1.into_bytes())
}

/// A number that becomes negative is that of no partition, and keeps its bits for the error in the response.
fn index_of(partition: PartitionId) -> i32 {
    partition.get().cast_signed()
}

/// The session that a request begins or continues. `None`: it is answered without one.
fn take(
    shared: &Shared,
    claim: Claim<'_>,
    named: &ConsumerSession,
    topics: &[FetchTopic],
) -> Result<Option<Box<Session>>, Refusal> {
    let sessions = &shared.consumer_sessions;
    let id = named.id.cast_signed();
    if named.round > 0 {
        let resumed = sessions.resume(claim, id, named.round.cast_signed());
        return resumed.map(Some).map_err(|_| no_session());
    }
    sessions.close(id, claim.principal);
    let mut size = Size::default();
    for topic in topics {
        size.add("", topic.partitions.len());
    }
    Ok(match size.partitions {
        0 => None,
        _ => sessions.begin(claim, size),
    })
}

/// Adds the partitions of a request to its session, or changes them there.
fn update(
    shared: &Shared,
    peer: &Peer,
    session: &mut Session,
    request: &FetchRequest,
    limits: FetchLimits,
    now: Moment,
) {
    let rack = request.rack.as_deref().unwrap_or_default();
    let circumstances = circumstances(shared, peer, limits, rack);
    let (image, origin) = (shared.metadata.published().load(), peer.origin());
    let rights = Rights::of(shared, &origin, Api::Fetch.name());
    let readable = |topic: &TopicRef| {
        let topic = image.topic_by_id(topic_id(topic))?;
        let resource = (ResourceKind::Topic, topic.name.as_str());
        rights.may(AclOperation::Read, resource).then_some(topic.id)
    };
    session.review(circumstances, now, readable);
    for of_topic in &request.topics {
        let topic = topic_ref(of_topic.topic_id);
        let id = readable(&topic);
        for one in &of_topic.partitions {
            let place = (Arc::clone(&topic), index_of(one.partition));
            let asked = Asked {
                leader_epoch: one.leader_epoch,
                offset: one.offset,
                last_epoch: None,
                bytes_max: one.bytes_max,
            };
            // The consumer may have dropped the last result, as after a seek.
            session.repeat_ends(&place);
            session.ask(place, id, asked);
        }
    }
}

/// The fetch of the pending partitions. It does not wait, not even for the store: records in other partitions would not wake it.
fn pending_fetch(
    shared: &Shared,
    session: &mut Session,
    limits: FetchLimits,
    rack: Option<String>,
) -> FetchRequest {
    // Another broker may lead any of the partitions by now, so each gets a result.
    if !shared.lease.is_valid() {
        session.make_all_pending();
    }
    let topics = session.pending().into_iter().map(|(topic, partitions)| {
        let partitions = partitions
            .into_iter()
            .map(|(index, asked)| asked.of(PartitionId::new(index.cast_unsigned())));
        FetchTopic {
            topic_id: topic_id(&topic),
            partitions: partitions.collect(),
        }
    });
    FetchRequest {
        bytes_max: limits.bytes_max,
        isolation: limits.isolation,
        topics: topics.collect(),
        rack,
        ..FetchRequest::default()
    }
}

/// Carries out a fetch with the rights of this moment, and responds. With a session, it must be the [`pending_fetch`].
fn read(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    request: FetchRequest,
    reply: Reply<FetchRequest>,
    session: Option<Box<Session>>,
) -> Answer {
    translated(shared, peer, 0, request, move |shared, result| {
        let mut response = match result {
            Ok(response) => response,
            Err(refusal) => return reply.refuse(shared, refusal),
        };
        if let Some(mut session) = session {
            session.keep_native_news(&mut response);
            response.session_id = Some(session.id().cast_unsigned());
            shared.consumer_sessions.keep(session, lease::now());
        }
        reply.ok(shared, response)
    })
}
