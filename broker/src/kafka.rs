//! Kafka's protocol. The crate `highwater-kafka` has its messages and error codes.
//!
//! ```text
//! net/connection.rs -> kafka::dispatch
//!   Produce and Fetch:  decode -> service/ -> encode
//!   other requests:     translate into Highwater's own protocol -> its handler in api/ -> translate back
//! ```
//!
//! Nothing here reads records, decides for a group, or changes metadata. Nothing below knows that the client is Kafka's. Where
//! such a client needs other behaviour, the code here asks for it, with a parameter or with a variant of a handler.
//!
//! A client may send requests without waiting for responses, and relies on the order of their effects. So the connection
//! handles one request after the other, and sends the responses in order. Only produce requests overlap.

mod acls;
mod broker_configs;
mod broker_loggers;
mod cluster;
mod config_resources;
mod configs;
mod connection;
mod consumer_groups;
mod fetch;
mod group_configs;
mod group_offsets;
mod groups;
mod leader_hints;
mod log_dirs;
mod metadata;
mod moves;
mod offload;
mod offsets;
mod partitions;
mod produce;
mod producers;
mod quorum;
mod quotas;
mod rules;
mod sasl;
mod share_fetch;
mod share_groups;
mod share_offsets;
mod shared_polls;
#[cfg(test)]
pub(crate) mod test_client;
mod topic_partitions;
mod topics;
mod transactions;
mod users;
mod versions;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use highwater_config::SecurityMode;
use highwater_kafka::api::{
    ApiKey, Request, encode_response, read_body, read_client, read_start, skip_client,
};
use highwater_kafka::codec::Reader;
use highwater_kafka::{error, messages as k};
use highwater_protocol::codec::DecodeError;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, TopicId};
use highwater_protocol::limits::REQUEST_ELEMENTS_MAX;
use highwater_replica::api_error::ApiError;
use highwater_replica::fetch::ConsumerNeeds;
use tracing::debug;
use uuid::Uuid;

use self::cluster::ClientListener;
pub(crate) use self::connection::KafkaConnection;
use self::rules::KafkaRule;
use crate::access::Permissions;
use crate::api::decoded_bytes;
use crate::api::{
    Client, Handler, Peer, Response, ServedApi, carry_out, carry_out_with, knows_leaders,
    translated,
};
use crate::auth::audit::NOT_LOGGED_IN;
use crate::auth::caller::Origin;
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::metrics::Stalls;

/// Clients' names are cut to this length, because they are logged.
const NAME_BYTES_MAX: usize = 256;

/// A request of a Kafka client.
trait HandleKafka: KafkaRule {
    /// Answers the request.
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response>;
}

/// A request that is answered later, from any number of requests to this broker's handlers.
trait Deferred: KafkaRule + Send + 'static {
    /// Whether the dispatch runs [`Self::respond`] up to its first wait. Appends until then join the connection's
    /// gathering, which lets the journal linger if the connection is paced. Later appends are urgent.
    const BEGINS_AT_DISPATCH: bool = false;

    /// Makes the response.
    fn respond(self, handlers: &Handlers) -> impl Future<Output = Self::Response> + Send;
}

impl<R: Deferred> HandleKafka for R
where
    R::Response: Send,
{
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let handlers = call.handlers();
        let response = call.later::<Self>(async move { self.respond(&handlers).await });
        if Self::BEGINS_AT_DISPATCH {
            response.polled_once()
        } else {
            response
        }
    }
}

macro_rules! dispatch_each {
    ($( $name:ident $module:ident $request:ident $response:ident; )*) => {
        fn route(api: ApiKey, body: Reader, call: KafkaCall<'_>) -> Eventual<Response> {
            match api {
                $( ApiKey::$name => decoded::<k::$module::$request>(body, call), )*
            }
        }
    };
}
highwater_kafka::for_each_kafka_api!(dispatch_each);

fn decoded<R: HandleKafka>(body: Reader, call: KafkaCall<'_>) -> Eventual<Response> {
    match read_body::<R>(body) {
        Ok(request) => guarded(request, call),
        Err(error) => {
            debug!(api = R::KEY.name(), %error, "malformed request of a Kafka client");
            CLOSE
        }
    }
}

/// Answers a request, unless the rule of its API refuses it.
fn guarded<R: HandleKafka>(request: R, call: KafkaCall<'_>) -> Eventual<Response> {
    if call.shared.security.mode == SecurityMode::Off {
        return request.handle(call);
    }
    let error = request.denial(&call.permissions());
    match error {
        Some(error) => call.now::<R>(&error),
        None => request.handle(call),
    }
}

/// Ends the connection: Kafka has no response for a request that cannot be read.
const CLOSE: Eventual<Response> = Eventual::Ready(Response::closing());

/// Reads a frame and answers the request in it.
pub(crate) fn dispatch(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    connection: &mut KafkaConnection,
    frame: Bytes,
    received: Instant,
) -> Eventual<Response> {
    if let Some(handshake) = peer.login.handshake.filter(|handshake| handshake.is_bare) {
        return sasl::bare(shared, peer, handshake.mechanism, &frame);
    }
    let Ok((start, rest)) = read_start(frame) else {
        return CLOSE;
    };
    // No error code makes every client look for another broker, so that it goes on without this one.
    if let Err(denial) = shared.readiness.check_serves_clients() {
        debug!(
            reason = denial.message,
            "a Kafka client has to ask another broker, because this one no longer serves"
        );
        return CLOSE;
    }
    let to = Recipient {
        version: start.version,
        correlation_id: start.correlation_id,
        received,
    };
    let api = ApiKey::from_number(start.api);
    if api.is_some_and(shows_the_way) && !knows_leaders(&shared.cluster) {
        debug!("a Kafka client has to ask another broker, because this one is behind or cut off");
        return CLOSE;
    }
    if api == Some(ApiKey::ApiVersions) && !ApiKey::ApiVersions.versions().contains(&start.version)
    {
        // The layout of such a request is unknown.
        return versions::unsupported(&shared.metrics, to);
    }
    let Some(api) = api.filter(|api| api.versions().contains(&start.version)) else {
        if let Some(remote) = peer.remote {
            shared
                .telemetry
                .foreign
                .note(remote, &unsupported(start.api, start.version));
        }
        return CLOSE;
    };
    Stalls::on_request(api.name(), received);
    if !sasl::allows(shared, peer, api) {
        peer.audit_denial(&shared.security, api.name(), NOT_LOGGED_IN);
        return CLOSE;
    }
    let is_offloaded = offload::is_offloaded(&shared.cluster, api, start.version, &rest);
    let body = match read_header(peer, api, start.version, rest) {
        Ok(body) => body,
        Err(error) => {
            debug!(api = api.name(), %error, "malformed request of a Kafka client");
            return CLOSE;
        }
    };
    let held = decoded_bytes(body.remaining());
    let handle = move |shared: &Arc<Shared>, peer: &mut Peer, connection: &mut KafkaConnection| {
        let call = KafkaCall {
            shared,
            origin: peer.origin(),
            api,
            peer,
            connection,
            to,
            held,
        };
        match api {
            ApiKey::Fetch => shared_polls::handle(body, call),
            _ => route(api, body, call),
        }
    };
    if is_offloaded {
        let mut connection = connection.for_one_request();
        let handle =
            move |shared: &Arc<Shared>, peer: &mut Peer| handle(shared, peer, &mut connection);
        crate::api::offload::respond(shared, peer, offload::class(api), held, handle)
    } else {
        handle(shared, peer, connection)
    }
}

/// Reads the rest of a header, and returns the body. A connection keeps the client's name from its first request.
fn read_header(
    peer: &mut Peer,
    api: ApiKey,
    version: i16,
    rest: Bytes,
) -> Result<Reader, DecodeError> {
    if peer.client.is_some() {
        return skip_client(api, version, rest, REQUEST_ELEMENTS_MAX);
    }
    let (name, body) = read_client(api, version, rest, REQUEST_ELEMENTS_MAX)?;
    peer.client = Some(Client {
        name: cut(&name.unwrap_or_default()),
        ..Client::default()
    });
    Ok(body)
}

/// Whether a client takes a response as a reason to rely on this broker for finding leaders and coordinators.
///
/// The closed port keeps the client from coming back (`server/ports.rs`). ApiVersions is still answered: franz-go takes a
/// connection that ends before its first response for missing TLS, and gives up its records.
const fn shows_the_way(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::Metadata
            | ApiKey::FindCoordinator
            | ApiKey::DescribeCluster
            | ApiKey::DescribeTopicPartitions
    )
}

/// What a client sent that this broker does not support, and what to do about it.
fn unsupported(api: i16, version: i16) -> String {
    let Some(api) = ApiKey::from_number(api) else {
        return format!(
            "it sent a request of API {api}, which is not supported on Kafka listeners"
        );
    };
    let (name, versions) = (api.name(), api.versions());
    let (lowest, highest) = (versions.start(), versions.end());
    let remedy = match version < *lowest {
        true => "use a newer client, or, if it is one of Highwater's own, the port of `listen`",
        false => "it did not choose a version that this broker offers",
    };
    format!(
        "it sent {name} in version {version}; versions {lowest} to {highest} are supported: {remedy}"
    )
}

/// Shortens a text of a client.
fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

/// The client that waits for a response.
#[derive(Debug, Clone, Copy)]
struct Recipient {
    version: i16,
    correlation_id: i32,
    received: Instant,
}

impl Recipient {
    /// Encodes the response, and updates the metrics.
    fn respond<R: Request>(self, metrics: &Metrics, response: &R::Response) -> Response {
        metrics
            .kafka()
            .answered(R::KEY, self.version, self.received.elapsed());
        let slices = encode_response(R::KEY, self.version, self.correlation_id, response);
        Response::new(slices)
    }

    /// The code of an error in the response.
    const fn code<R: Request>(self, error: ErrorCode) -> i16 {
        error::code(error, R::KEY, self.version)
    }
}

/// The context of a request.
struct KafkaCall<'a> {
    shared: &'a Arc<Shared>,
    peer: &'a mut Peer,
    connection: &'a mut KafkaConnection,
    to: Recipient,
    origin: Origin,
    api: ApiKey,
    /// Bytes of memory that the request holds while it waits.
    held: usize,
}

impl KafkaCall<'_> {
    fn permissions(&self) -> Permissions<'_> {
        Permissions::of(self.shared, &self.origin, self.api.name())
    }

    fn client_listener(&self) -> ClientListener {
        ClientListener::of(self.peer, self.connection)
    }

    fn fetch_caller(&self) -> crate::service::fetch::FetchCaller {
        crate::service::fetch::FetchCaller {
            needs: ConsumerNeeds::ALL,
            // The client would ask the leader again about a broker without its listener.
            listener: Some(Arc::clone(&self.connection.listener)),
            ..self.peer.fetch_caller()
        }
    }

    /// Responds at once.
    fn now<R: Request>(self, response: &R::Response) -> Eventual<Response> {
        Eventual::Ready(self.to.respond::<R>(&self.shared.metrics, response))
    }

    /// Passes a request to this broker's handler, and translates its response.
    fn translated<R, N>(
        self,
        request: N,
        translate: impl FnOnce(Result<N::Response, ApiError>) -> R::Response + Send + 'static,
    ) -> Eventual<Response>
    where
        R: Request,
        N: ServedApi,
    {
        self.translated_with::<R, N>(N::serve, request, translate)
    }

    /// The same with a variant of the handler.
    fn translated_with<R: Request, N: ServedApi>(
        self,
        handler: Handler<N>,
        request: N,
        translate: impl FnOnce(Result<N::Response, ApiError>) -> R::Response + Send + 'static,
    ) -> Eventual<Response> {
        let (to, held) = (self.to, self.held);
        translated(
            self.shared,
            self.peer,
            held,
            handler,
            request,
            move |shared, result| to.respond::<R>(&shared.metrics, &translate(result)),
        )
    }

    /// Responds when the work is done.
    fn later<R: Request>(
        self,
        work: impl Future<Output = R::Response> + Send + 'static,
    ) -> Eventual<Response>
    where
        R::Response: Send,
    {
        let (shared, to) = (Arc::clone(self.shared), self.to);
        let response = async move { to.respond::<R>(&shared.metrics, &work.await) };
        Eventual::pending(response, self.held)
    }

    /// Makes requests to this broker's handlers after the call has returned.
    fn handlers(&self) -> Handlers {
        Handlers {
            shared: Arc::clone(self.shared),
            peer: self.peer.for_one_request(),
            client_listener: self.client_listener(),
            to: self.to,
            origin: self.origin.clone(),
            api: self.api,
        }
    }
}

/// This broker's handlers, for one request of a client.
struct Handlers {
    shared: Arc<Shared>,
    peer: Peer,
    client_listener: ClientListener,
    to: Recipient,
    origin: Origin,
    api: ApiKey,
}

impl Handlers {
    fn permissions(&self) -> Permissions<'_> {
        Permissions::of(&self.shared, &self.origin, self.api.name())
    }

    async fn ask<R: ServedApi>(&self, request: R) -> Result<R::Response, ApiError>
    where
        R::Response: Send + 'static,
    {
        carry_out(&self.shared, self.peer.for_one_request(), request).await
    }

    /// The same with a variant of the handler.
    async fn ask_with<R: ServedApi>(
        &self,
        handler: Handler<R>,
        request: R,
    ) -> Result<R::Response, ApiError>
    where
        R::Response: Send + 'static,
    {
        carry_out_with(&self.shared, self.peer.for_one_request(), handler, request).await
    }
}

/// A number that clients may set to -1 for "unknown".
fn known<T: TryFrom<i64>>(number: impl Into<i64>) -> Option<T> {
    T::try_from(number.into()).ok()
}

/// A client sends nothing to this broker for that time, so it would not notice soon that its quota was raised.
fn throttle_time(throttle_ms: u32) -> i32 {
    const THROTTLE_MS_MAX: i32 = 30_000;
    i32::try_from(throttle_ms).map_or(THROTTLE_MS_MAX, |ms| ms.min(THROTTLE_MS_MAX))
}

/// Offsets are at most `i64::MAX`.
fn offset_number(offset: Offset) -> i64 {
    i64::try_from(offset.get()).unwrap_or(i64::MAX)
}

/// Leader epochs, and the epochs and generations of groups.
fn epoch_number(epoch: impl Into<u32>) -> i32 {
    i32::try_from(epoch.into()).unwrap_or(i32::MAX)
}

fn uuid(id: TopicId) -> Uuid {
    Uuid::from_bytes(id.into_bytes())
}
