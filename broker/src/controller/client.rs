//! Sends requests to the controller, wherever it is.
//!
//! Any broker accepts an administrator's request, and the active controller decides. While no controller is
//! known, or the known one has been replaced, the request waits and is sent again until the caller's time is
//! over.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_cluster::controller::{ControllerError, open_members};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::SecurityMode;
use highwater_protocol::api::{Api, AskedBy, Repeat, Request};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{MetadataVersion, NodeId};
use highwater_protocol::principal::Principal;
use highwater_replica::api_error::ApiError;
use highwater_transport::RequestError;
use tokio::time::Instant;

use crate::auth::caller::{Caller, Origin};
use crate::cluster::addresses::Addresses;
use crate::cluster::forwarding::{forward, is_wrapped};
use crate::cluster::peers::Peers;
use crate::controller::Controller;
use crate::resources::spawn::{Erased, erase, restore};

/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Longest time for one attempt at another broker: it may no longer be the controller, or be cut off, before
/// this broker knows. A client's request that cannot be repeated has only one attempt, which gets all its time.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);

/// Each change of a request after the first adds this to the time for the controller's response. It is several times what a commit
/// takes, so that only the client's own timeout ends a large request which makes progress.
const TIME_PER_CHANGE: Duration = Duration::from_millis(100);

/// A controller has at least this time for its response, even if it is replaced meanwhile.
const LAST_RESPONSE_WAIT: Duration = Duration::from_secs(2);

/// Whether an image has the change that a response reports.
pub(crate) type IsVisible<T> = Box<dyn Fn(&T, &ClusterImage) -> bool + Send + Sync>;

/// The response to a request of this type, or its error.
pub(crate) type Outcome<R> = Result<<R as Request>::Response, ApiError>;

/// A request that only the active controller answers.
pub(crate) trait ControllerRequest:
    Request<Response: Send> + Clone + Send + Sync + 'static
{
    /// Whether the broker also catches up with the controller once [`Self::is_visible`] holds: a lagging image may lack what
    /// was deleted, or have an older, equal value. False saves a round trip where no older image can show the change.
    const CATCHES_UP: bool = true;

    /// Executes the request on the active controller.
    fn carry_out(self, controller: &Arc<Controller>) -> impl Future<Output = Outcome<Self>> + Send;

    /// The version of the metadata from which on every controller knows all that the request has.
    fn since(&self) -> MetadataVersion {
        MetadataVersion::FIRST
    }

    /// The number of changes that the controller commits one after the other.
    fn changes(&self) -> usize {
        1
    }

    /// The number of partitions that the request creates, for quotas. `default` is that of a new topic.
    fn new_partitions(&self, image: &ClusterImage, default: u32) -> usize {
        let _ = (image, default);
        0
    }

    /// Returns how to recognise the change in the metadata, for requests whose effect clients expect to see
    /// immediately. `before` is the image when the request arrived.
    fn is_visible(&self, before: &ClusterImage) -> Option<IsVisible<Self::Response>> {
        let _ = before;
        None
    }
}

/// A [`ControllerRequest`] without its type, so that the search for the controller is compiled once.
trait ErasedRequest: Sync {
    fn api(&self) -> Api;

    /// What the size of the request adds to each time limit for its response.
    fn allowance(&self) -> Duration;

    fn here<'a>(&self, controller: &'a Arc<Controller>) -> BoxFuture<'a, Result<Erased, ApiError>>;

    /// With an origin, the request is wrapped.
    fn send<'a>(
        &'a self,
        peers: &'a Peers,
        node: NodeId,
        origin: Option<&'a Origin>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Erased, RequestError>>;
}

impl<R: ControllerRequest> ErasedRequest for R {
    fn api(&self) -> Api {
        R::API
    }

    fn allowance(&self) -> Duration {
        // Cannot truncate: a request has far fewer elements.
        TIME_PER_CHANGE * self.changes().saturating_sub(1) as u32
    }

    fn here<'a>(&self, controller: &'a Arc<Controller>) -> BoxFuture<'a, Result<Erased, ApiError>> {
        let work = self.clone().carry_out(controller);
        Box::pin(async move { work.await.map(erase) })
    }

    fn send<'a>(
        &'a self,
        peers: &'a Peers,
        node: NodeId,
        origin: Option<&'a Origin>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Erased, RequestError>> {
        Box::pin(async move { forward(peers, node, origin, self, timeout).await.map(erase) })
    }
}

/// Finds the controller.
#[derive(Debug)]
pub(crate) struct ControllerClient {
    pub(crate) mode: SecurityMode,
    /// This broker's own, which may not be the active one.
    pub(crate) controller: Arc<Controller>,
    pub(crate) addresses: Arc<Addresses>,
}

impl ControllerClient {
    /// Sends a request of this broker to the controller.
    ///
    /// # Errors
    /// The controller's error, or `NotController` if no controller could be reached in time. After
    /// `RequestTimedOut` the request may have been executed.
    pub(crate) async fn call<R: ControllerRequest>(
        &self,
        request: R,
        timeout: Duration,
    ) -> Outcome<R> {
        self.call_for(None, request, timeout).await
    }

    /// [`Self::call`] for the request of a client; without an origin, it is made on this broker's own authority.
    pub(crate) async fn call_for<R: ControllerRequest>(
        &self,
        origin: Option<&Origin>,
        request: R,
        timeout: Duration,
    ) -> Outcome<R> {
        self.deliver(origin, &request, timeout).await.map(restore)
    }

    async fn deliver(
        &self,
        origin: Option<&Origin>,
        request: &dyn ErasedRequest,
        timeout: Duration,
    ) -> Result<Erased, ApiError> {
        let deadline = Instant::now() + timeout;
        let api = request.api();
        // With raised time-outs, a controller that was found in time gets longer to answer. The limit of a heartbeat follows the
        // session already, and a broker can describe the cluster by itself.
        let extra = match api {
            Api::BrokerHeartbeat | Api::DescribeCluster => Duration::ZERO,
            _ => self
                .controller
                .peers
                .stretched(timeout)
                .saturating_sub(timeout),
        };
        let is_change = api.asked_by() == AskedBy::Clients && api.repeat() == Repeat::Harmless;
        let mut last: Option<ApiError> = None;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                let mut last = last.unwrap_or_else(|| nobody("no controller is known"));
                if let Some(strangers) = self.addresses.strangers() {
                    last.message = format!("{}; {strangers}", last.message);
                }
                return Err(last);
            }
            let is_in_doubt = is_change
                && last
                    .as_ref()
                    .is_some_and(|last| last.code.may_have_committed());
            match self.attempt(origin, request, left + extra).await {
                Attempt::Done(outcome) => return outcome,
                // `NotController` would tell the client that nothing was changed.
                Attempt::Again(_) if is_in_doubt => {}
                Attempt::Again(error) => last = Some(error),
            }
            tokio::time::sleep(RETRY_PAUSE.min(left)).await;
        }
    }

    /// Executes a request that another broker passed on: on this broker, or not at all.
    pub(crate) async fn here<R: ControllerRequest>(&self, request: R) -> Outcome<R> {
        request.carry_out(&self.controller).await
    }

    async fn attempt(
        &self,
        origin: Option<&Origin>,
        request: &dyn ErasedRequest,
        left: Duration,
    ) -> Attempt {
        let (api, me) = (request.api(), self.controller.me);
        // A broker that was started at another address cannot reach the leader, nor be reached by it, until
        // it has registered there.
        let known = self.controller.quorum.leader();
        let known = known.or_else(|| self.addresses.controller());
        // A copy of the controller's data directory registers with the original, at the node's registered address. Otherwise
        // it would not be recognized, and would take over when the original stops.
        let asks_original = api == Api::RegisterBroker && self.addresses.is_named_controller();
        let Some(leader) = known.or(asks_original.then_some(me)) else {
            return Attempt::Again(nobody("no controller is known"));
        };
        if known == Some(me) {
            let work = request.here(&self.controller);
            return match tokio::time::timeout(left + request.allowance(), work).await {
                Ok(Err(rejection)) if may_go_elsewhere(api, rejection.code) => {
                    Attempt::Again(rejection)
                }
                Ok(outcome) => Attempt::Done(outcome),
                Err(_) => {
                    Attempt::Done(Err(in_doubt("the metadata quorum did not confirm in time")))
                }
            };
        }
        let is_only_attempt = api.asked_by() == AskedBy::Clients && !may_repeat(api);
        let timeout = match is_only_attempt {
            true => left,
            false => left.min(self.controller.peers.stretched(ATTEMPT_MAX)),
        };
        let timeout = timeout + request.allowance();
        let reply = tokio::select! {
            biased;
            reply = self.send(leader, origin, request, timeout) => reply,
            () = self.replaced(leader) => {
                return Attempt::failed(in_doubt("the controller was replaced"), may_repeat(api));
            }
        };
        match reply {
            Ok(response) => Attempt::Done(Ok(response)),
            Err(RequestError::Refused { code, message }) => {
                // A joining broker asks again by itself, and tells its operator what it waits for.
                let is_busy = code == ErrorCode::Busy && api != Api::JoinCluster;
                let is_passing = may_go_elsewhere(api, code) || is_busy;
                Attempt::failed(ApiError { code, message }, is_passing)
            }
            Err(error) if !error.may_have_committed() => Attempt::Again(nobody(&error.to_string())),
            Err(error) => Attempt::failed(in_doubt(&error.to_string()), may_repeat(api)),
        }
    }

    /// Waits until another controller than `leader` is known, which may be long before a stretched time limit.
    async fn replaced(&self, leader: NodeId) {
        tokio::time::sleep(LAST_RESPONSE_WAIT).await;
        let quorum = &self.controller.quorum;
        while quorum.leader().is_none_or(|known| known == leader) {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Sends a request to another broker, with its caller. A request without a wrapper counts as anonymous, so those of
    /// anonymous clients need none. `JoinCluster` always has one: without it, the request would be this broker's own.
    async fn send(
        &self,
        node: NodeId,
        origin: Option<&Origin>,
        request: &dyn ErasedRequest,
        timeout: Duration,
    ) -> Result<Erased, RequestError> {
        let (api, peers) = (request.api(), &self.controller.peers);
        let is_anonymous = origin.is_some_and(|origin| *origin.caller == Caller::default())
            && api != Api::JoinCluster;
        if self.mode == SecurityMode::Off || !is_wrapped(api) || is_anonymous {
            return request.send(peers, node, None, timeout).await;
        }
        let own = || Origin {
            caller: Arc::new(Caller {
                principal: Principal::Node(self.controller.me),
                ..Caller::default()
            }),
            ..Origin::default()
        };
        let origin = origin.cloned().unwrap_or_else(own);
        request.send(peers, node, Some(&origin), timeout).await
    }

    /// The reason why no controller may be reachable: this broker's mode is `on`, and members have registered with `off`.
    pub(crate) fn open_members(&self) -> Option<ControllerError> {
        let image = self.controller.image();
        let node_ids: Vec<_> = open_members(&image, self.controller.me).collect();
        (self.mode == SecurityMode::On && !node_ids.is_empty())
            .then_some(ControllerError::OpenMembers { node_ids })
    }
}

/// Whether the request may be executed twice without harm.
fn may_repeat(api: Api) -> bool {
    match api.repeat() {
        Repeat::Freely | Repeat::Harmless => true,
        Repeat::Never => false,
    }
}

/// Whether to try another broker after this error: the refusing one is not the controller, or lost the
/// quorum while it decided.
fn may_go_elsewhere(api: Api, code: ErrorCode) -> bool {
    code == ErrorCode::NotController || (code == ErrorCode::RequestTimedOut && may_repeat(api))
}

enum Attempt {
    Done(Result<Erased, ApiError>),
    Again(ApiError),
}

impl Attempt {
    fn failed(error: ApiError, may_try_again: bool) -> Self {
        match may_try_again {
            true => Self::Again(error),
            false => Self::Done(Err(error)),
        }
    }
}

fn nobody(message: &str) -> ApiError {
    ApiError::new(ErrorCode::NotController, message)
}

fn in_doubt(message: &str) -> ApiError {
    let message = format!("{message}; the change may have been made all the same");
    ApiError::new(ErrorCode::RequestTimedOut, message)
}

#[cfg(test)]
mod tests {
    use highwater_protocol::messages::DeleteTopicsRequest;

    use super::*;
    use crate::EmbeddedCluster;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_forwarded_request_has_the_time_of_its_caller_and_more_for_many_topics() {
        let cluster = EmbeddedCluster::start(2).await.unwrap();
        let client = |index| {
            &cluster
                .broker(index)
                .running()
                .shared()
                .cluster
                .controller_client
        };
        let (mut active, mut other) = (client(0), client(1));
        if active.controller.quorum.leader() != Some(active.controller.me) {
            (active, other) = (other, active);
        }
        let request = |count| DeleteTopicsRequest {
            topics: (0..count).map(|number| format!("topic-{number}")).collect(),
            ids: Vec::new(),
        };
        let turn = active.controller.turn.lock().await;
        let be_slow = async move {
            tokio::time::sleep(ATTEMPT_MAX + Duration::from_millis(500)).await;
            drop(turn);
        };
        let many = other.call(request(300), ATTEMPT_MAX);
        let one = other.call(request(1), 10 * ATTEMPT_MAX);
        let (many, one, ()) = tokio::join!(many, one, be_slow);
        let topics = [many.unwrap().topics, one.unwrap().topics].concat();
        assert_eq!(topics.len(), 301);
        assert!(
            topics
                .iter()
                .all(|it| it.error == ErrorCode::UnknownTopicOrPartition)
        );
    }
}
