//! The APIs of Highwater's own protocol. A handler receives a decoded request and responds at once or later.
//!
//! The row of an API in `highwater_protocol::api` defines its permitted senders, its
//! preconditions and the broker that answers; this module enforces them for all APIs. An API that
//! the controller answers has a [`ControllerRequest`](crate::controller::client::ControllerRequest)
//! instead of a handler, and an API that coordinators answer a `CoordinatorRequest`.
//!
//! The task that has read a request also handles it, if it need not wait: passing it to another
//! thread costs more than the work itself. [Offloaded requests](offload) are the exception.

mod abort_hanging;
mod acls;
mod authenticate;
pub(crate) mod cluster;
#[cfg(test)]
pub(crate) mod compacted_topic_tests;
pub(crate) mod configs;
mod controlled;
pub(crate) mod coordinated;
pub(crate) mod delete_records;
mod discover;
mod end_of_epoch;
mod fetch;
#[cfg(test)]
mod fetch_session_tests;
mod find_coordinator;
mod forward;
mod gate;
pub(crate) mod groups;
mod hello;
pub(crate) mod identities;
mod init_producer_id;
pub(crate) mod inspection;
#[cfg(test)]
mod kafka_fetch_tests;
#[cfg(test)]
mod kafka_session_tests;
#[cfg(test)]
mod large_fetch_tests;
#[cfg(test)]
mod large_write_tests;
pub(crate) mod list_offsets;
pub(crate) mod log_level;
pub(crate) mod login;
mod metadata;
pub(crate) mod nodes;
pub(crate) mod offload;
mod open_transactions;

mod peer;
pub(crate) mod produce;
pub(crate) mod queues;
pub(crate) mod quotas;
#[cfg(test)]
mod rack_verify_tests;
mod raft;
mod reload_certificates;
mod replica_logs;
#[cfg(test)]
mod replication_tests;
mod reply;
mod response;
mod restore_batches;
mod schemas;
#[cfg(test)]
pub(crate) mod test_peer;
#[cfg(test)]
pub(crate) mod test_requests;
mod throttles;
pub(crate) mod tier;
mod tier_recovery;
pub(crate) mod transactions;
mod witness;
mod write_markers;

use std::any::Any;
use std::future::Future;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use highwater_config::SecurityMode;
use highwater_protocol::api::{Api, Needs, Request};
use highwater_protocol::codec::Decoder;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{RequestHeader, decode_body, decode_request_header};
use highwater_protocol::ids::CorrelationId;
use highwater_protocol::limits::REQUEST_ELEMENTS_MAX;
use highwater_protocol::messages as m;
use highwater_replica::api_error::ApiError;
use tokio::sync::oneshot;

pub(crate) use self::metadata::{knows_leaders, reachable_host};

pub(crate) use self::peer::{Client, Peer};
pub(crate) use self::reply::Reply;
use self::reply::Sender;
pub(crate) use self::response::{Repeatable, Response};
pub(crate) use self::write_markers::write as write_markers;
use crate::access::{Guarded, Permissions};
use crate::auth::audit::{NOT_LOGGED_IN, NOT_THIS_NODE};
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::telemetry::metrics::Stalls;

/// An API with its rule and its handler.
pub(crate) trait ServedApi: Guarded + 'static {
    /// Answers a request.
    fn serve(self, call: Call<'_, Self>) -> Eventual<Response>;
}

/// An API that every broker answers itself.
pub(crate) trait Handle: Request {
    /// Answers a request.
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response>;
}

macro_rules! dispatch_each {
    ($( $name:ident $request:ident $answered_by:ident; )*) => {
        /// Passes a request to its handler.
        fn route(incoming: Incoming<'_>) -> Eventual<Response> {
            match incoming.api {
                $( Api::$name => incoming.serve::<m::$request>(), )*
                api => unreachable!("{api} has no row in the table from which it was made"),
            }
        }

        $( impl ServedApi for m::$request {
            fn serve(self, call: Call<'_, Self>) -> Eventual<Response> {
                dispatch_each!(@$answered_by)(self, call)
            }
        } )*
    };
    (@Controller) => { controlled::respond };
    (@AnyBroker) => { Handle::handle };
    (@Leader) => { Handle::handle };
    (@Coordinator) => { coordinated::CoordinatorRequest::coordinate };
}
highwater_protocol::for_each_api!(dispatch_each);

/// Decodes a frame and hands it to its handler.
pub(crate) fn dispatch(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    frame: Bytes,
    received: Instant,
) -> Eventual<Response> {
    let is_offloaded = offload::is_offloaded(&shared.cluster, &frame);
    let mut input = Decoder::new(frame).limit_elements(REQUEST_ELEMENTS_MAX);
    let Ok(header) = decode_request_header(&mut input) else {
        // Without a correlation id the response cannot be matched to a request, so the connection
        // ends.
        let message = "a request must start with API key, version and correlation id";
        return Eventual::Ready(
            Response::error(ErrorCode::MalformedRequest, message, CorrelationId::ZERO).and_close(),
        );
    };
    let RequestHeader {
        api: api_code,
        version,
        correlation,
    } = header;
    let api = Api::from_code(api_code);
    if peer.client.is_none() && api.is_none_or(|api| api.needs() != Needs::Nothing) {
        if let Some(remote) = peer.remote.filter(|_| begins_kafka(api_code)) {
            let listeners = shared.config.kafka.listeners.as_deref();
            let remedy = match listeners.unwrap_or_default() {
                [] => "set kafka.listeners, which is off".to_owned(),
                listeners => format!("it has to use that of {}", listeners.join(" or ")),
            };
            let reason =
                format!("it uses Kafka's protocol on a port for Highwater's own; {remedy}");
            shared.telemetry.foreign.note(remote, &reason);
        }
        let message = "the first request of a connection must be Hello";
        return Eventual::Ready(
            Response::error(ErrorCode::HelloExpected, message, correlation).and_close(),
        );
    }
    let Some(api) = api else {
        let message = format!("unknown API key {api_code}");
        return Eventual::Ready(Response::error(
            ErrorCode::UnknownApi,
            &message,
            correlation,
        ));
    };
    Stalls::on_request(api.name(), received);
    let (lowest, highest) = api.versions();
    if version < lowest || version > highest {
        let message = format!(
            "{} is supported in versions {} to {}, not in version {}",
            api.name(),
            lowest.0,
            highest.0,
            version.0
        );
        let response = Response::error(ErrorCode::UnsupportedVersion, &message, correlation);
        return Eventual::Ready(response);
    }
    let sender = Sender {
        version,
        correlation,
        received,
    };
    if let Err(error) =
        gate::check_login(&shared.clock, &shared.cluster, &shared.security, api, peer)
    {
        peer.audit_denial(&shared.security, api.name(), NOT_LOGGED_IN);
        return Eventual::Ready(sender.refuse(api, &shared.metrics, &error).and_close());
    }
    if let Err(error) = nodes::check_request(&shared.cluster, &shared.security, peer, api) {
        peer.audit_denial(&shared.security, api.name(), NOT_THIS_NODE);
        return Eventual::Ready(sender.refuse(api, &shared.metrics, &error).and_close());
    }
    if let Err(error) = gate::check(&shared.readiness, api, peer.node_id()) {
        return Eventual::Ready(sender.refuse(api, &shared.metrics, &error));
    }
    let held = decoded_bytes(input.remaining());
    let handle = move |shared: &Arc<Shared>, peer: &mut Peer| {
        route(Incoming {
            shared,
            peer,
            api,
            sender,
            input,
        })
    };
    if is_offloaded {
        let class = offload::class(api, peer);
        offload::respond(shared, peer, class, held, handle)
    } else {
        handle(shared, peer)
    }
}

/// The memory of a request after decoding. Strings and lists take a small multiple of their encoded size.
pub(crate) const fn decoded_bytes(encoded_bytes: usize) -> usize {
    encoded_bytes.saturating_mul(4)
}

/// A request that is not decoded yet.
struct Incoming<'a> {
    shared: &'a Arc<Shared>,
    peer: &'a mut Peer,
    api: Api,
    sender: Sender,
    input: Decoder,
}

impl Incoming<'_> {
    fn serve<R: ServedApi>(self) -> Eventual<Response> {
        let Self {
            shared,
            peer,
            api,
            sender,
            input,
        } = self;

        let held = decoded_bytes(input.remaining());
        let request: R = match decode_body(input, sender.version) {
            Ok(request) => request,
            Err(error) => {
                let rejection = ApiError {
                    code: ErrorCode::MalformedRequest,
                    message: format!("{}: {error}", api.name()),
                };
                return Eventual::Ready(sender.refuse(api, &shared.metrics, &rejection));
            }
        };
        if let Some(named) = request.sender()
            && let Err(rejection) = gate::check_sender(peer.node_id(), named)
        {
            return Eventual::Ready(sender.refuse(api, &shared.metrics, &rejection));
        }
        // On a link between brokers, the rule of the API decides.
        if let Some(joining) = (&request as &dyn Any).downcast_ref::<m::JoinClusterRequest>()
            && peer.origin().link.is_none()
            && let Err(rejection) =
                nodes::check_claim(&shared.metrics, &shared.security, peer, joining.node_id)
        {
            peer.audit_denial(&shared.security, api.name(), NOT_THIS_NODE);
            return Eventual::Ready(sender.refuse(api, &shared.metrics, &rejection));
        }
        let call = Call {
            shared,
            peer,
            reply: Reply::to(sender),
            held,
        };
        call.guarded(R::serve, request)
    }
}

/// A handler, or a variant of one.
pub(crate) type Handler<R> = fn(R, Call<'_, R>) -> Eventual<Response>;

/// Answers a client with another protocol: `translate` makes the frame from the result, and holds so many bytes until then.
pub(crate) fn translated<R: ServedApi>(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    held: usize,
    handler: Handler<R>,
    request: R,
    translate: impl FnOnce(&Shared, Result<R::Response, ApiError>) -> Response + Send + 'static,
) -> Eventual<Response> {
    let reply = Reply::translated(translate);
    if let Err(error) = gate::check(&shared.readiness, R::API, None) {
        return Eventual::Ready(reply.refuse(shared, error));
    }
    let call = Call {
        shared,
        peer,
        reply,
        held: 0,
    };
    call.guarded(handler, request).holding(held)
}

/// Carries out a request on behalf of a client with another protocol.
pub(crate) async fn carry_out<R: ServedApi>(
    shared: &Arc<Shared>,
    peer: Peer,
    request: R,
) -> Result<R::Response, ApiError>
where
    R::Response: Send + 'static,
{
    carry_out_with(shared, peer, R::serve, request).await
}

/// The same with a variant of its handler.
pub(crate) async fn carry_out_with<R: ServedApi>(
    shared: &Arc<Shared>,
    mut peer: Peer,
    handler: Handler<R>,
    request: R,
) -> Result<R::Response, ApiError>
where
    R::Response: Send + 'static,
{
    let (done, outcome) = oneshot::channel();
    let response = translated(shared, &mut peer, 0, handler, request, move |_, result| {
        // The receiver is gone if the client is.
        let _ = done.send(result);
        Response::none()
    });
    response.await;
    outcome.await.unwrap_or_else(|_| {
        Err(ApiError::new(
            ErrorCode::Internal,
            "the request was not answered",
        ))
    })
}

/// The context of a request for its handler, with the methods to respond.
pub(crate) struct Call<'a, R: Request> {
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) peer: &'a mut Peer,
    pub(crate) reply: Reply<R>,
    /// Bytes of memory that the request holds while it waits.
    held: usize,
}

impl<R: ServedApi> Call<'_, R> {
    /// Passes to the handler what the rule of the API leaves of the request. A caller's request has no other way there.
    fn guarded(mut self, handler: Handler<R>, mut request: R) -> Eventual<Response> {
        if self.shared.security.mode == SecurityMode::Off {
            return handler(request, self);
        }
        let origin = self.peer.origin();
        let permissions = Permissions::of(self.shared, &origin, R::API.name());
        let (guard, refused_bytes) = (request.guard(&permissions), permissions.held());
        drop(permissions);
        match guard {
            Ok(None) => {}
            Ok(Some(amend)) => self.reply.amend(origin, amend),
            Err(error) => return self.refuse(error),
        }
        handler(request, self).holding(refused_bytes)
    }
}

impl<R: Request + 'static> Call<'_, R> {
    /// Responds at once, for handlers that neither wait nor access the disk.
    fn now(self, response: R::Response) -> Eventual<Response> {
        Eventual::Ready(self.reply.ok(self.shared, response))
    }

    /// Refuses the request at once.
    fn refuse(self, error: ApiError) -> Eventual<Response> {
        Eventual::Ready(self.reply.refuse(self.shared, error))
    }

    /// Responds later, for handlers that wait for other brokers or for the disk.
    fn later(
        self,
        work: impl Future<Output = Result<R::Response, ApiError>> + Send + 'static,
    ) -> Eventual<Response>
    where
        R::Response: Send,
    {
        let (shared, reply) = (Arc::clone(self.shared), self.reply);
        let eventual = async move {
            match work.await {
                Ok(response) => reply.ok(&shared, response),
                Err(error) => reply.refuse(&shared, error),
            }
        };
        Eventual::pending(eventual, self.held)
    }

    /// Responds when the result is there.
    fn respond(self, result: Eventual<Result<R::Response, ApiError>>) -> Eventual<Response>
    where
        R::Response: Send,
    {
        let reply = self.reply;
        let respond = |shared: &Shared, result| match result {
            Ok(response) => reply.ok(shared, response),
            Err(error) => reply.refuse(shared, error),
        };
        result.map(self.shared, respond)
    }
}

/// Whether clients of Kafka begin connections with this API. Highwater's own protocol has none with this number.
fn begins_kafka(api: u16) -> bool {
    i16::try_from(api) == Ok(highwater_kafka::api::ApiKey::ApiVersions.number())
}
