//! Produce over HTTP, with the routes of Confluent's REST Proxy.
//!
//! ```text
//! crowd.rs      the connections of each address
//! route.rs      the path and the content type
//! session.rs    the caller's quotas; the body, within the clients' memory budget
//! v2.rs, v3.rs  the JSON, whose keys and values (data.rs) stay slices of the body
//! repeats.rs    the lines that an earlier attempt of Fluent Bit has stored
//! batches.rs    one copy of each record, into the batches of its partition
//! delivery.rs   a Produce request of the caller to each leader
//! ```
//!
//! The form of the whole body is checked before anything is appended. A record that is refused costs only itself. The status is 200
//! only if every record was acknowledged, because many clients look at nothing else.

mod batches;
mod codes;
mod crowd;
mod data;
mod delivery;
mod list;
mod object;
mod repeats;
mod route;
mod session;
mod v2;
mod v3;

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::request::Parts;
use axum::http::{Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_protocol::ids::TopicName;
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{AclOperation, ResourceKind};
use highwater_schemas::rest::Failure;
use highwater_security::hosts::AllowedHosts;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use self::batches::{Batcher, RecordSlot};
pub(crate) use self::crowd::Crowd;
use self::delivery::Delivery;
use self::repeats::Repeats;
use self::route::{Route, Version};
pub(super) use self::session::Session;
use super::backend::Backend;
use super::{Visitor, listener_guard};
use crate::access::Permissions;
use crate::auth::caller::Origin;
use crate::cluster::peers::Peers;
use crate::resources::admission::{Budget, Reservation, Share};
use crate::shared::Resources;
use crate::shared::Shared;

/// The name of these requests in the audit log and in the metrics of denials.
const API: &str = "Produce";
/// Time for which a request waits for its topic, which may just have been created through another broker.
const NEW_TOPIC_WAIT: Duration = Duration::from_millis(500);

/// What the connections to the listener share.
pub(crate) struct Gateway {
    backend: Arc<Backend>,
    hosts: AllowedHosts,
    crowd: Arc<Crowd>,
    requests: AtomicU32,
    repeats: Repeats,
    memory: OnceLock<(Budget, Share)>,
    links: OnceLock<Arc<Peers>>,
}

/// A status and its JSON.
struct Reply {
    status: u16,
    text: Vec<u8>,
    /// Held until the client has read the text.
    memory: Option<Reservation>,
}

impl Reply {
    fn new(status: u16, body: &impl Serialize) -> Self {
        Self {
            status,
            text: serde_json::to_vec(body).unwrap_or_default(),
            memory: None,
        }
    }
}

impl AsRef<[u8]> for Reply {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl Gateway {
    pub(crate) fn new(backend: Arc<Backend>, hosts: AllowedHosts, crowd: Crowd) -> Self {
        Self {
            backend,
            hosts,
            crowd: Arc::new(crowd),
            requests: AtomicU32::new(0),
            repeats: Repeats::default(),
            memory: OnceLock::new(),
            links: OnceLock::new(),
        }
    }

    /// All requests together have the share of one address and an overdraft of their own, so the other protocols keep memory.
    fn memory(&self, resources: &Resources) -> &(Budget, Share) {
        let clients = &resources.budgets.clients;
        self.memory
            .get_or_init(|| (clients.with_own_overdraft(), clients.share()))
    }
}

/// Answers a request. `admitted` is the result of checking its connection.
pub(super) async fn serve(
    session: &Session,
    request: Request<Body>,
    admitted: Result<Visitor, Failure>,
    within: Duration,
) -> Response {
    let gateway = &session.gateway;
    let (head, body) = request.into_parts();
    let mut body = body.into_data_stream();
    let answered = match admitted {
        Ok(visitor) => respond(session, &head, &mut body, &visitor, within).await,
        Err(failure) => Err(failure),
    };
    // Strangers keep no slot, and producers take turns while there are more of them than slots.
    let is_crowded = session.member.is_crowded();
    let close = (answered.is_err() || is_crowded).then_some([(header::CONNECTION, "close")]);
    let reply = answered.unwrap_or_else(|failure| {
        listener_guard::discard(body);
        Reply::new(failure.status(), &failure)
    });
    gateway.backend.metrics.http().answered(reply.status);
    let advice = match reply.status {
        401 => Some([listener_guard::challenge()]),
        405 => Some([(header::ALLOW, "POST")]),
        429 | 503 => Some([(header::RETRY_AFTER, "1")]),
        _ => None,
    };
    let kind = [
        (header::CONTENT_TYPE, route::response_type(&head)),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    let status = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::BAD_GATEWAY);
    let text = Body::from(Bytes::from_owner(reply));
    (status, kind, close, advice, text).into_response()
}

async fn respond(
    session: &Session,
    head: &Parts,
    body: &mut BodyDataStream,
    visitor: &Visitor,
    within: Duration,
) -> Result<Reply, Failure> {
    let gateway = &session.gateway;
    let deadline = Instant::now() + within;
    let admitting = listener_guard::admit(&gateway.backend, &gateway.hosts, head, visitor, API);
    let (shared, origin) = before(deadline, admitting).await??;
    let Route::Produce {
        topic: name,
        version,
    } = Route::of(head, shared.cluster.cluster_id)?
    else {
        return Ok(v3::clusters(shared.cluster.cluster_id));
    };
    // Leaders count the errors that they return themselves.
    let count = |failure: &Failure| {
        if TopicName::new(name).is_ok() {
            let error = codes::as_error(failure);
            shared.metrics.batch_refused(name, origin.address, &error);
        }
    };
    let topic = writable_topic(&shared, &origin, name).await;
    let topic = topic.inspect_err(count)?;
    let receiving = session.receive(&shared, &origin, body, within / 2);
    let received = before(deadline, receiving).await.inspect_err(count)?;
    let (text, mut memory) = received.inspect_err(count)?;

    let turn = gateway.requests.fetch_add(1, Ordering::Relaxed);
    let mut batcher = Batcher::new(&shared, &topic, turn, text.len());
    // Editors on Windows put a byte order mark before the text of a file.
    let json = text.trim_start_matches('\u{feff}');
    let is_fluent_bit = v2::is_fluent_bit(&head.headers);
    let (repeats, client) = (&gateway.repeats, origin.address.map(|address| address.ip()));
    let chunk = is_fluent_bit.then(|| repeats.chunk(client, topic.id, head.uri.path(), json));
    let stored = chunk.and_then(|chunk| repeats.stored(chunk));
    let stored = stored.as_deref().unwrap_or_default();
    let single = match version {
        Version::V2 { format, partition } => {
            v2::read(json, format, partition, stored, &mut batcher).inspect_err(count)?;
            None
        }
        Version::V3 => Some(v3::read(json, &mut batcher).inspect_err(count)?),
    };
    drop(text);
    let batches = batcher.finish();
    // Before the append, after which the response must not fail.
    let (budget, _) = gateway.memory(&shared.resources);
    let reserved = before(deadline, budget.reserve(&mut memory, batches.memory())).await;
    reserved.inspect_err(count)?;
    for place in &batches.places {
        if let Err(failed) = &place.outcome
            && failed.is_at_fault
        {
            let metrics = &shared.metrics;
            metrics.batch_refused(name, origin.address, &failed.error);
        }
    }

    let delivery = Delivery {
        shared: &shared,
        links: gateway
            .links
            .get_or_init(|| delivery::links(&shared.cluster)),
        origin: &origin,
        topic_id: topic.id,
        time_limit: within / 2,
    };
    let places = delivery.run(batches).await;
    let failed = places.iter().filter(|one| one.outcome.is_err()).count();
    let written = places
        .len()
        .saturating_sub(failed + stored.iter().flatten().count());
    shared.metrics.http().delivered(written, failed);
    if let Some(chunk) = chunk {
        repeats.note(chunk, &places);
    }
    let mut reply = match single {
        Some(record) => {
            let RecordSlot { partition, outcome } = &places[0];
            record.reply(shared.cluster.cluster_id, &topic.name, *partition, outcome)
        }
        None => v2::reply(is_fluent_bit, &places),
    };
    reply.memory = Some(memory);
    Ok(reply)
}

/// Limits the time of a step that precedes the append.
async fn before<T>(deadline: Instant, step: impl Future<Output = T>) -> Result<T, Failure> {
    let late = "the request has not arrived, or has not got memory, within admin.request.timeout; nothing was written";
    let done = timeout_at(deadline, step).await;
    done.map_err(|_| Failure::new(codes::TIMEOUT, late))
}

/// The leaders check the permission again. This check keeps a caller without it from taking memory, and from learning which topics
/// exist.
async fn writable_topic(
    shared: &Shared,
    origin: &Origin,
    name: &str,
) -> Result<Arc<TopicImage>, Failure> {
    TopicName::new(name).map_err(|error| Failure::new(codes::BAD_REQUEST, error))?;
    let resource = (ResourceKind::Topic, name);
    let checked = Permissions::of(shared, origin, API).check(AclOperation::Write, resource);
    checked.map_err(|rejection| codes::failure(&rejection))?;
    if is_internal(name) {
        let message = format!("topic {name} is internal, so only the brokers write to it");
        return Err(Failure::new(codes::INVALID_PAYLOAD, message));
    }
    let exists = |image: &ClusterImage| image.topic(name).is_some();
    shared
        .cluster
        .metadata
        .wait_for(exists, NEW_TOPIC_WAIT)
        .await;
    let topic = shared.cluster.metadata.image().topic(name).cloned();
    topic.ok_or_else(|| {
        let message =
            format!("there is no topic {name}; `highwater topic create {name}` creates it");
        Failure::new(codes::TOPIC_NOT_FOUND, message)
    })
}
