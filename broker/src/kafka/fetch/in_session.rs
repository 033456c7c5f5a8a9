//! A fetch in a session (KIP-227): the request names only the partitions that have changed, and the response only those
//! with news.
//!
//! The request waits here, for the marks of its session. Then the pending partitions are read by a fetch that does not wait.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_coordination::moment::Moment;
use highwater_kafka::api::ApiKey;
use highwater_kafka::error::codes::{FETCH_SESSION_ID_NOT_FOUND, NONE};
use highwater_kafka::messages::fetch::{FetchRequest, FetchResponse};
use highwater_protocol::messages::AclOperation;

use super::{asked, read};
use crate::access::Rights;
use crate::api::session_wait::{FetchLimits, circumstances, is_due, wait};
use crate::api::surveys::{Lane, answer_in_session};
use crate::api::{Answer, Peer};
use crate::cluster::lease;
use crate::kafka::partitions::{Plan, Topic, Use};
use crate::kafka::{Call, Recipient};
use crate::shared::Shared;
use crate::shared::consumer_sessions::{Claim, Session, Size, TopicRef};

/// The epoch of a request that names all of its partitions and asks for a new session, whatever its session id.
const NEW_SESSION: i32 = 0;
/// The same for a request that wants no session.
const NO_SESSION: i32 = -1;

/// The first version that names topics by their ids.
const TOPIC_IDS_FROM: i16 = 13;

/// The session that a request begins or continues. `None`: it is answered without one.
///
/// # Errors
/// Kafka's error code for the whole request.
pub(super) fn take(
    request: &FetchRequest,
    call: &mut Call<'_>,
    limits: FetchLimits,
) -> Result<Option<Box<Session>>, i16> {
    let sessions = &call.shared.consumer_sessions;
    let principal = &call.origin.caller.principal;
    let (id, epoch) = (request.session_id, request.session_epoch);
    if epoch == NO_SESSION {
        sessions.close(id, principal);
        return Ok(None);
    }
    let claim = Claim {
        principal,
        uses_topic_ids: call.to.version >= TOPIC_IDS_FROM,
        until: Moment::from_millis(lease::now().millis() + u64::from(limits.wait_ms_max)),
    };
    let last_id = &call.peer.fetch_session;
    if epoch != NEW_SESSION {
        let session = sessions.resume(claim, id, epoch)?;
        last_id.store(id, Ordering::Relaxed);
        return Ok(Some(session));
    }
    sessions.close(id, principal);
    // Some clients ask for a new session in every request, and would fill the table.
    sessions.close(last_id.load(Ordering::Relaxed), principal);
    let mut size = Size::default();
    for topic in &request.topics {
        size.add(&topic.topic, topic.partitions.len());
    }
    let session = (size.partitions > 0).then(|| sessions.begin(claim, size));
    let session = session.flatten();
    let new_id = session.as_ref().map_or(0, |session| session.id());
    last_id.store(new_id, Ordering::Relaxed);
    Ok(session)
}

/// A response without partitions and without a session.
pub(super) fn refuse(call: Call<'_>, error_code: i16) -> Answer {
    call.now::<FetchRequest>(&FetchResponse {
        error_code,
        ..FetchResponse::default()
    })
}

pub(super) fn answer(
    request: FetchRequest,
    call: Call<'_>,
    limits: FetchLimits,
    session: Box<Session>,
) -> Answer {
    let Call {
        shared,
        peer,
        to,
        origin,
        api,
        held,
    } = call;
    let now = lease::now();
    let outlook = session.outlook(
        || circumstances(shared, peer, limits, &request.rack_id),
        now,
    );
    let handle = move |shared: &Arc<Shared>, peer: &mut Peer| {
        let call = Call {
            shared,
            peer,
            to,
            origin,
            api,
            held,
        };
        proceed(request, call, limits, now, session)
    };
    answer_in_session(shared, peer, Lane::Consumers, outlook, handle)
}

/// Applies a request to its session, waits until the response is due, and reads.
fn proceed(
    request: FetchRequest,
    call: Call<'_>,
    limits: FetchLimits,
    now: Moment,
    mut session: Box<Session>,
) -> Answer {
    let rack = request.rack_id.clone();
    let before = session.size();
    update(&mut session, request, &call, limits, now);
    // Most requests only move offsets, and need not lock the table of all sessions for that.
    let after = session.size();
    let is_resized = (after.partitions, after.bytes) != (before.partitions, before.bytes);
    if is_resized && !call.shared.consumer_sessions.resize(&session) {
        return match session.size().partitions {
            0 => refuse(call, NONE),
            _ => refuse(call, FETCH_SESSION_ID_NOT_FOUND),
        };
    }
    if is_due(call.shared, call.peer.connection, &mut session, limits, now)
        || limits.wait_ms_max == 0
    {
        return read_pending(call.shared, call.peer, call.to, limits, rack, session);
    }
    let held = session.size().bytes + rack.len();
    let hurried = Arc::clone(&call.peer.waiting_fetches);
    let (shared, to) = (Arc::clone(call.shared), call.to);
    let mut peer = call.peer.for_one_request();
    let answer = async move {
        wait(&shared, peer.connection, &mut session, limits, &hurried).await;
        let answer = read_pending(&shared, &mut peer, to, limits, rack, session);
        answer.into_response().await
    };
    Answer::Later(Box::pin(answer), held)
}

fn topic_of(topic: &TopicRef) -> Topic {
    Topic::new(topic.0.clone(), topic.1)
}

/// Applies a request to its session.
fn update(
    session: &mut Session,
    request: FetchRequest,
    call: &Call<'_>,
    limits: FetchLimits,
    now: Moment,
) {
    let circumstances = circumstances(call.shared, call.peer, limits, &request.rack_id);
    let (image, rights) = (call.shared.metadata.published().load(), call.rights());
    let readable = |topic: &TopicRef| topic_of(topic).find_readable(&image, &rights);
    session.review(circumstances, now, readable);
    for of_topic in request.topics {
        let topic = Arc::new((of_topic.topic, of_topic.topic_id));
        let id = readable(&topic);
        for (index, wanted) in of_topic.partitions.iter().map(asked) {
            session.ask((Arc::clone(&topic), index), id, wanted);
        }
    }
    if request.session_epoch != NEW_SESSION {
        for forgotten in request.forgotten_topics_data {
            let topic = Arc::new((forgotten.topic, forgotten.topic_id));
            session.forget(&topic, &forgotten.partitions);
        }
    }
}

/// Reads the pending partitions with the rights of this moment, and responds.
fn read_pending(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    to: Recipient,
    limits: FetchLimits,
    rack: String,
    mut session: Box<Session>,
) -> Answer {
    // The client has to hear of every partition that another broker may lead it by now.
    if !shared.lease.is_valid() {
        session.make_all_pending();
    }
    let origin = peer.origin();
    let rights = Rights::of(shared, &origin, ApiKey::Fetch.name());
    let topics = session.pending().into_iter();
    let topics = topics.map(|(topic, partitions)| (topic_of(&topic), partitions));
    let used = Use::Translated(AclOperation::Read);
    let plan = Plan::new(&shared.metadata.published().load(), (&rights, used), topics);
    let limits = FetchLimits {
        wait_ms_max: 0,
        // Nor does it wait for the store: new records in the other partitions would not wake it.
        bytes_min: 0,
        ..limits
    };
    read(shared, peer, to, limits, rack, plan, Some(session))
}
