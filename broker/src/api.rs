//! The APIs, one file each. A handler receives a decoded request and responds at once or later.
//!
//! The row of an API in `highwater_protocol::api` defines its permitted senders, its
//! preconditions and the broker that answers; this module enforces them for all APIs. An API that
//! the controller answers has a [`ControllerRequest`](crate::controller::client::ControllerRequest)
//! instead of a handler, and an API that coordinators answer a `CoordinatorRequest`.
//!
//! The task that has read a request also handles it, if it need not wait: passing it to another
//! thread costs more than the work itself. [`surveys`] are the exception.

mod abort_hanging;
mod acls;
pub(crate) mod append_times;
mod authenticate;
pub(crate) mod cluster;
#[cfg(test)]
pub(crate) mod compacted_topic_tests;
pub(crate) mod configs;
mod controlled;
pub(crate) mod coordinated;
mod decompression;
mod delete_records;
mod discover;
mod end_of_epoch;
mod fetch;
mod fetch_session;
#[cfg(test)]
mod fetch_session_tests;
mod find_coordinator;
mod forward;
pub(crate) mod gaps;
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
mod list_offsets;
pub(crate) mod log_level;
pub(crate) mod login;
mod metadata;
pub(crate) mod nodes;
mod open_transactions;
mod produce;
mod producer_turns;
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
pub(crate) mod session_wait;
pub(crate) mod surveys;
#[cfg(test)]
mod test_peer;
#[cfg(test)]
pub(crate) mod test_requests;
mod throttles;
pub(crate) mod tier;
mod tier_recovery;
pub(crate) mod transactions;
mod verification;
mod witness;
mod write_markers;

use std::any::Any;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicI32;
use std::time::Instant;

use bytes::Bytes;
use highwater_config::SecurityMode;
use highwater_protocol::api::{Api, Needs, Request};
use highwater_protocol::codec::Decoder;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{RequestHeader, decode_body, decode_request_header};
use highwater_protocol::ids::{CorrelationId, NodeId};
use highwater_protocol::limits::REQUEST_ELEMENTS_MAX;
use highwater_protocol::messages as m;
use highwater_protocol::transaction_record::TransactionVersion;
use highwater_replica::refusal::Refusal;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

use self::append_times::AppendTimes;
pub(crate) use self::fetch::{WAIT_MS_MAX, locality, pause};
use self::gaps::Gaps;
use self::login::Login;
pub(crate) use self::metadata::{knows_leaders, reachable_host};
pub(crate) use self::producer_turns::ProducerTurns;
pub(crate) use self::reply::Reply;
use self::reply::Sender;
pub(crate) use self::response::{Repeatable, Response};
pub(crate) use self::write_markers::write as write_markers;
use crate::access::{Guarded, Rights};
use crate::auth::audit::{Event, NOT_LOGGED_IN, NOT_THIS_NODE, Outcome};
use crate::auth::caller::{Caller, Origin};
use crate::resources::quotas::Payers;
use crate::service::controller::Asker;
use crate::service::refusal;
use crate::shared::Shared;
use crate::shared::share_sessions::OwnSessions;
use crate::shared::used_queues::UsedQueues;
use crate::telemetry::metrics::Stalls;

/// How a request is answered.
pub(crate) enum Answer {
    /// At once.
    Now(Response),
    /// When the future completes. Until then the request holds about this many bytes.
    Later(Pin<Box<dyn Future<Output = Response> + Send>>, usize),
    /// Not at all (acks = 0).
    Never,
    /// With a last response, after which the connection is closed.
    Last(Response),
}

impl Answer {
    /// Waits for the response. For a request that is in flight already, and so has reserved its memory.
    pub(crate) async fn into_response(self) -> Response {
        match self {
            Self::Now(response) | Self::Last(response) => response,
            Self::Later(work, _) => work.await,
            Self::Never => Response::none(),
        }
    }
}

impl std::fmt::Debug for Answer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Now(_) => "Now",
            Self::Later(..) => "Later",
            Self::Never => "Never",
            Self::Last(_) => "Last",
        })
    }
}

/// Information about the other end of a connection.
#[derive(Debug, Default)]
pub(crate) struct Peer {
    /// The address at which this client reaches this broker.
    pub(crate) local: Option<SocketAddr>,
    /// The address of the client.
    pub(crate) remote: Option<SocketAddr>,
    /// The number of the connection. Those that were opened later have higher ones.
    pub(crate) connection: u64,
    /// The connection exceeds the limits: only another broker or a tool of the operator is accepted.
    pub(crate) is_beyond_limits: bool,
    /// What the other end has proved about itself.
    pub(crate) caller: Arc<Caller>,
    /// The connection uses TLS.
    pub(crate) is_encrypted: bool,
    /// The request is one that another broker forwards for `caller`.
    pub(crate) is_forwarded: bool,
    /// The accounts of its quotas.
    pub(crate) payers: Payers,
    /// Set by Hello.
    pub(crate) client: Option<Client>,
    /// Its login, which sets `caller` when it is complete.
    pub(crate) login: Login,
    /// Every fetch that new records wake holds a clone. Notified when other connections need the memory of these
    /// fetches.
    pub(crate) waiting_fetches: Arc<Notify>,
    /// Set by a fetch that begins to wait for new records, and not for the disk or the tier.
    pub(crate) began_long_poll: bool,
    /// The network thread's limit on consumers' reads of cold data, if the request is handled on another thread.
    pub(crate) cold_reads: Option<Arc<Semaphore>>,
    /// Cancelled when the client has closed its side of the connection.
    pub(crate) hung_up: CancellationToken,
    /// Bytes that were decompressed for requests since the connection last counted them.
    pub(crate) decompressed: usize,
    /// Held by the connection's request that waits for disk operations, or runs them.
    pub(crate) disk_turn: Arc<tokio::sync::Mutex<()>>,
    /// Ends the leases of the connection's workers when it is dropped.
    pub(crate) queues: Arc<UsedQueues>,
    /// The order of requests with batches of transactions.
    pub(crate) producer_turns: ProducerTurns,
    /// Set while a request waits for another thread before it has had its effects. It has taken `producer_turns` along, and
    /// no other request begins until they are back, so that requests keep their order.
    pub(crate) lent_turns: Option<oneshot::Receiver<ProducerTurns>>,
    /// The request is this broker's own, such as one that appends dead letters.
    pub(crate) is_this_broker: bool,
    /// The protocol of transactions in the present request.
    pub(crate) transactions: TransactionVersion,
    /// The name of the listener through which a client with Kafka's protocol came.
    pub(crate) kafka_listener: Option<Arc<str>>,
    /// The id of the last fetch session of such a client, or 0. It is shared, because a large fetch sets it on another thread.
    pub(crate) fetch_session: Arc<AtomicI32>,
    /// The share sessions that such a client has used on this connection.
    pub(crate) share_sessions: OwnSessions,
    /// The refused batches of such a client.
    pub(crate) gaps: Arc<parking_lot::Mutex<Gaps>>,
    /// The last request has batches that were refused, or may still be. The next request of a Kafka client waits for its
    /// response, which records the gaps.
    pub(crate) has_unappended: bool,
    /// Where the present produce request of such a client leaves the times of its appends.
    pub(crate) append_times: Option<Arc<AppendTimes>>,
}

impl Peer {
    /// Records the refusal of a request that has not got as far as the rule of its API.
    pub(crate) fn audit_refusal(&self, shared: &Shared, api: &'static str, reason: &str) {
        shared.audit.count(Event {
            reason: Some(reason.to_owned()),
            ..Event::new(&self.caller, self.remote, api, Outcome::Refused)
        });
    }

    /// Whether workers hold leases through this connection, or through a share session that it has opened.
    pub(crate) fn has_leases(&self) -> bool {
        self.queues.has_leases() || self.share_sessions.has_leases()
    }

    /// Whether the sender is a client or another broker.
    fn asker(&self) -> Asker {
        match self.node_id() {
            Some(_) => Asker::Broker,
            None => Asker::Client,
        }
    }

    /// What the handler of one request needs to know of the client, for requests that are made on its behalf.
    pub(crate) fn for_one_request(&self) -> Self {
        Self {
            local: self.local,
            remote: self.remote,
            connection: self.connection,
            caller: Arc::clone(&self.caller),
            is_encrypted: self.is_encrypted,
            payers: self.payers.clone(),
            client: self.client.clone(),
            waiting_fetches: Arc::clone(&self.waiting_fetches),
            cold_reads: self.cold_reads.clone(),
            hung_up: self.hung_up.clone(),
            disk_turn: Arc::clone(&self.disk_turn),
            queues: Arc::clone(&self.queues),
            transactions: self.transactions,
            kafka_listener: self.kafka_listener.clone(),
            fetch_session: Arc::clone(&self.fetch_session),
            // `..Self::default()` would allocate the shared parts above, only to drop them.
            is_beyond_limits: false,
            is_forwarded: false,
            login: Login::default(),
            began_long_poll: false,
            decompressed: 0,
            producer_turns: ProducerTurns::default(),
            lent_turns: None,
            is_this_broker: false,
            share_sessions: OwnSessions::default(),
            gaps: Arc::default(),
            has_unappended: false,
            append_times: None,
        }
    }

    fn client_name(&self) -> String {
        self.client
            .as_ref()
            .map(|client| client.name.clone())
            .unwrap_or_default()
    }

    fn client_host(&self) -> String {
        self.remote
            .map(|address| address.ip().to_canonical().to_string())
            .unwrap_or_default()
    }

    /// Whose the present request is.
    pub(crate) fn origin(&self) -> Origin {
        Origin {
            caller: Arc::clone(&self.caller),
            address: self.remote,
            link: self.node_id().filter(|_| !self.is_forwarded),
        }
    }

    /// The node id, if the sender is another broker.
    fn node_id(&self) -> Option<NodeId> {
        self.client.as_ref().and_then(|client| client.node_id)
    }
}

/// The sender of a Hello.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    pub(crate) name: String,
    pub(crate) version: String,
    /// The node id, if the sender is another broker.
    pub(crate) node_id: Option<NodeId>,
}

/// An API with its rule and its handler.
pub(crate) trait Answered: Guarded + 'static {
    /// Answers a request.
    fn answer(self, call: Call<'_, Self>) -> Answer;
}

/// An API that every broker answers itself.
pub(crate) trait Handle: Request {
    /// Answers a request.
    fn handle(self, call: Call<'_, Self>) -> Answer;
}

macro_rules! answer_each {
    ($( $name:ident $request:ident $answered_by:ident; )*) => {
        /// Passes a request to its handler.
        fn answer(incoming: Incoming<'_>) -> Answer {
            match incoming.api {
                $( Api::$name => incoming.answer::<m::$request>(), )*
                api => unreachable!("{api} has no row in the table from which it was made"),
            }
        }

        $( impl Answered for m::$request {
            fn answer(self, call: Call<'_, Self>) -> Answer {
                answer_each!(@$answered_by)(self, call)
            }
        } )*
    };
    (@Controller) => { controlled::answer };
    (@AnyBroker) => { Handle::handle };
    (@Leader) => { Handle::handle };
    (@Coordinator) => { coordinated::CoordinatorRequest::coordinate };
}
highwater_protocol::for_each_api!(answer_each);

/// Decodes a frame and hands it to its handler.
pub(crate) fn dispatch(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    frame: Bytes,
    received: Instant,
) -> Answer {
    let is_survey = surveys::is_survey(shared, &frame);
    let mut input = Decoder::new(frame).limit_elements(REQUEST_ELEMENTS_MAX);
    let Ok(header) = decode_request_header(&mut input) else {
        // Without a correlation id the response cannot be matched to a request, so the connection
        // ends.
        let message = "a request must start with API key, version and correlation id";
        return Answer::Last(Response::error(
            ErrorCode::MalformedRequest,
            message,
            CorrelationId::ZERO,
        ));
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
            shared.foreign.note(remote, &reason);
        }
        let message = "the first request of a connection must be Hello";
        return Answer::Last(Response::error(
            ErrorCode::HelloExpected,
            message,
            correlation,
        ));
    }
    let Some(api) = api else {
        let message = format!("unknown API key {api_code}");
        return Answer::Now(Response::error(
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
        let answer = Response::error(ErrorCode::UnsupportedVersion, &message, correlation);
        return Answer::Now(answer);
    }
    let sender = Sender {
        version,
        correlation,
        received,
    };
    if let Err(refusal) = gate::check_login(shared, api, peer) {
        peer.audit_refusal(shared, api.name(), NOT_LOGGED_IN);
        return Answer::Last(sender.refuse(api, shared, &refusal));
    }
    if let Err(refusal) = nodes::check_request(shared, peer, api) {
        peer.audit_refusal(shared, api.name(), NOT_THIS_NODE);
        return Answer::Last(sender.refuse(api, shared, &refusal));
    }
    if let Err(refusal) = gate::check(shared, api, peer.node_id()) {
        return Answer::Now(sender.refuse(api, shared, &refusal));
    }
    let held = input.remaining().saturating_mul(4);
    let handle = move |shared: &Arc<Shared>, peer: &mut Peer| {
        answer(Incoming {
            shared,
            peer,
            api,
            sender,
            input,
        })
    };
    if is_survey {
        let lane = surveys::lane(api, peer);
        surveys::answer(shared, peer, lane, held, handle)
    } else {
        handle(shared, peer)
    }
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
    fn answer<R: Answered>(self) -> Answer {
        let Self {
            shared,
            peer,
            api,
            sender,
            input,
        } = self;
        // Decoded strings and lists take a small multiple of their encoded size.
        let held = input.remaining().saturating_mul(4);
        let request: R = match decode_body(input, sender.version) {
            Ok(request) => request,
            Err(error) => {
                let refusal = Refusal {
                    code: ErrorCode::MalformedRequest,
                    message: format!("{}: {error}", api.name()),
                };
                return Answer::Now(sender.refuse(api, shared, &refusal));
            }
        };
        if let Some(named) = request.sender()
            && let Err(refusal) = gate::check_sender(peer.node_id(), named)
        {
            return Answer::Now(sender.refuse(api, shared, &refusal));
        }
        // On a link between brokers, the rule of the API decides.
        if let Some(joining) = (&request as &dyn Any).downcast_ref::<m::JoinClusterRequest>()
            && peer.origin().link.is_none()
            && let Err(refusal) = nodes::check_claim(shared, peer, joining.node_id)
        {
            peer.audit_refusal(shared, api.name(), NOT_THIS_NODE);
            return Answer::Now(sender.refuse(api, shared, &refusal));
        }
        let call = Call {
            shared,
            peer,
            reply: Reply::to(sender),
            held,
        };
        call.guarded(request)
    }
}

/// Answers a client with another protocol: `translate` makes the frame from the result, and holds so many bytes until then.
pub(crate) fn translated<R: Answered>(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    held: usize,
    request: R,
    translate: impl FnOnce(&Shared, Result<R::Response, Refusal>) -> Response + Send + 'static,
) -> Answer {
    let reply = Reply::translated(translate);
    if let Err(refusal) = gate::check(shared, R::API, None) {
        return Answer::Now(reply.refuse(shared, refusal));
    }
    let call = Call {
        shared,
        peer,
        reply,
        held: 0,
    };
    match call.guarded(request) {
        Answer::Later(work, bytes) => Answer::Later(work, bytes + held),
        answer => answer,
    }
}

/// Carries out a request on behalf of a client with another protocol.
pub(crate) async fn carry_out<R: Answered>(
    shared: &Arc<Shared>,
    mut peer: Peer,
    request: R,
) -> Result<R::Response, Refusal>
where
    R::Response: Send + 'static,
{
    let (done, outcome) = oneshot::channel();
    let answer = translated(shared, &mut peer, 0, request, move |_, result| {
        // The receiver is gone if the client is.
        let _ = done.send(result);
        Response::none()
    });
    if let Answer::Later(work, _) = answer {
        work.await;
    }
    outcome
        .await
        .unwrap_or_else(|_| Err(refusal(ErrorCode::Internal, "the request was not answered")))
}

/// The context of a request for its handler, with the methods to respond.
pub(crate) struct Call<'a, R: Request> {
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) peer: &'a mut Peer,
    pub(crate) reply: Reply<R>,
    /// Bytes of memory that the request holds while it waits.
    held: usize,
}

impl<R: Answered> Call<'_, R> {
    /// Passes to the handler what the rule of the API leaves of the request. A caller's request has no other way there.
    fn guarded(mut self, mut request: R) -> Answer {
        if self.shared.config.security_mode() == SecurityMode::Off {
            return request.answer(self);
        }
        let origin = self.peer.origin();
        let rights = Rights::of(self.shared, &origin, R::API.name());
        let (guard, refused_bytes) = (request.guard(&rights), rights.held());
        drop(rights);
        match guard {
            Ok(None) => {}
            Ok(Some(amend)) => self.reply.amend(origin, amend),
            Err(refusal) => return self.refuse(refusal),
        }
        match request.answer(self) {
            Answer::Later(work, bytes) => Answer::Later(work, bytes + refused_bytes),
            answer => answer,
        }
    }
}

impl<R: Request + 'static> Call<'_, R> {
    /// Responds at once, for handlers that neither wait nor access the disk.
    fn now(self, response: R::Response) -> Answer {
        Answer::Now(self.reply.ok(self.shared, response))
    }

    /// Refuses the request at once.
    fn refuse(self, refusal: Refusal) -> Answer {
        Answer::Now(self.reply.refuse(self.shared, refusal))
    }

    /// Responds later, for handlers that wait for other brokers or for the disk.
    fn later(
        self,
        work: impl Future<Output = Result<R::Response, Refusal>> + Send + 'static,
    ) -> Answer
    where
        R::Response: Send,
    {
        let (shared, reply) = (Arc::clone(self.shared), self.reply);
        let answer = async move {
            match work.await {
                Ok(response) => reply.ok(&shared, response),
                Err(refusal) => reply.refuse(&shared, refusal),
            }
        };
        Answer::Later(Box::pin(answer), self.held)
    }
}

/// Whether clients of Kafka begin connections with this API. Highwater's own protocol has none with this number.
fn begins_kafka(api: u16) -> bool {
    i16::try_from(api) == Ok(highwater_kafka::api::ApiKey::ApiVersions.number())
}
