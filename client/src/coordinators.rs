//! Finds the coordinators of groups and transactional ids, and sends them requests.
//!
//! A coordinator is the leader of a partition of an internal topic, so it moves like other leaders. Its epoch rises with
//! every move. That way a client never returns to an earlier coordinator because a broker lags behind.

use std::collections::HashMap;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::api::{Api, Request};
use highwater_protocol::error_code::{ErrorCode, Remedy};
use highwater_protocol::ids::{LeaderEpoch, NodeId};
use highwater_protocol::messages::{
    Coordinator, CoordinatorKind, FindCoordinatorRequest, FindCoordinatorResponse,
};
use highwater_transport::Connection;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::client::{CONNECT_DELAY_MAX, ClientCore, address_of};
use crate::error::{CallFault, RequestError};
use crate::retry::may_have_moved;
use crate::runtimes::need_runtime;

/// Number of attempts without a response that fit into the request timeout.
const ATTEMPTS_WITHOUT_RESPONSE: u32 = 3;

/// Maximum number of remembered coordinators. Only administrative tools ask for so many.
const KNOWN_MAX: usize = 10_000;

/// A group or a transactional id.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Coordinated {
    kind: CoordinatorKind,
    id: Arc<str>,
}

impl Coordinated {
    pub(crate) fn group(id: &str) -> Self {
        let (kind, id) = (CoordinatorKind::Group, Arc::from(id));
        Self { kind, id }
    }

    pub(crate) fn transaction(id: &str) -> Self {
        let (kind, id) = (CoordinatorKind::Transaction, Arc::from(id));
        Self { kind, id }
    }

    pub(crate) const fn id(&self) -> &Arc<str> {
        &self.id
    }

    /// The error of a request to which the coordinator has not responded.
    pub(crate) fn timed_out(&self, api: Api, after: Duration) -> RequestError {
        let address = Arc::from(format!("the coordinator of {self}"));
        RequestError::of_call(address, api, CallFault::TimedOut(after))
    }

    fn find_request(&self) -> FindCoordinatorRequest {
        FindCoordinatorRequest {
            kind: self.kind,
            ids: vec![self.id.to_string()],
        }
    }
}

impl fmt::Display for Coordinated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            CoordinatorKind::Group => write!(f, "group {}", self.id),
            CoordinatorKind::Transaction => write!(f, "transactional id {}", self.id),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Known {
    node: NodeId,
    epoch: LeaderEpoch,
    /// The broker could not be reached, or has said that it is not the coordinator.
    is_in_doubt: bool,
}

/// The coordinators that this client has found.
#[derive(Debug, Default)]
pub(crate) struct Coordinators {
    known: Mutex<HashMap<Coordinated, Known>>,
    /// Their addresses, for the core that has not found them itself.
    addresses: Mutex<HashMap<NodeId, Arc<str>>>,
    /// For each broker, when this client last noticed that another one has taken over from it.
    succeeded: Mutex<HashMap<NodeId, Instant>>,
}

impl Coordinators {
    fn get(&self, subject: &Coordinated) -> Option<Known> {
        self.known.lock().get(subject).copied()
    }

    /// Stores a response, unless a later coordinator is known. Returns whether there is another coordinator than before.
    fn learn(&self, subject: &Coordinated, node: NodeId, epoch: LeaderEpoch) -> bool {
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX && !known.contains_key(subject) {
            known.clear();
        }
        let found = Known {
            node,
            epoch,
            is_in_doubt: false,
        };
        let before = known.get(subject).copied();
        if before.is_some_and(|before| before.epoch > epoch) {
            return false;
        }
        known.insert(subject.clone(), found);
        let moved = before.filter(|before| before.node != node);
        if let Some(before) = moved {
            self.succeeded.lock().insert(before.node, Instant::now());
        }
        before.is_none() || moved.is_some()
    }

    /// The next request asks for the coordinator again.
    fn doubt(&self, subject: &Coordinated) {
        if let Some(known) = self.known.lock().get_mut(subject) {
            known.is_in_doubt = true;
        }
    }

    /// The coordinator, if it is known.
    pub(crate) fn node(&self, subject: &Coordinated) -> Option<NodeId> {
        self.get(subject).map(|known| known.node)
    }

    /// Whether another broker has taken over from this one since this time.
    pub(crate) fn was_succeeded(&self, node: NodeId, since: Instant) -> bool {
        let succeeded = self.succeeded.lock();
        succeeded.get(&node).is_some_and(|when| *when >= since)
    }

    /// One of the ids that a broker coordinates.
    pub(crate) fn one_of(&self, node: NodeId) -> Option<Coordinated> {
        let known = self.known.lock();
        let mut of_node = known.iter().filter(|(_, known)| known.node == node);
        of_node.next().map(|(subject, _)| subject.clone())
    }
}

/// Whether a failed request is a reason to ask for the coordinator again.
fn casts_doubt(error: &RequestError) -> bool {
    match error {
        RequestError::Refused { .. } => may_have_moved(error),
        error => error.is_retriable(),
    }
}

impl ClientCore {
    /// The coordinator, from the cache or from a broker.
    async fn coordinator(&self, subject: &Coordinated) -> Result<NodeId, RequestError> {
        let known = self.coordinators.get(subject);
        if let Some(known) = known.filter(|known| !known.is_in_doubt) {
            return Ok(known.node);
        }
        let last = known.map_or_else(Vec::new, |_| self.brokers.asked_in_vain());
        let request = subject.find_request();
        let is_refused = |response: &FindCoordinatorResponse| {
            let mut found = response.coordinators.iter();
            found.any(|found| found.error.is_retriable())
        };
        let (queried, response) = self.ask_until(&request, is_refused, last).await?;
        let found = response.coordinators.into_iter().next();
        let (node, epoch) = self.take_over_coordinator(subject, found)?;
        let is_news = self.coordinators.learn(subject, node, epoch);
        if known.is_some() {
            self.brokers.note_response(queried, is_news);
        }
        Ok(self.coordinators.node(subject).unwrap_or(node))
    }

    fn take_over_coordinator(
        &self,
        subject: &Coordinated,
        found: Option<Coordinator>,
    ) -> Result<(NodeId, LeaderEpoch), RequestError> {
        let refused = |code: ErrorCode, message: Option<String>| RequestError::Refused {
            code,
            message: message.unwrap_or_else(|| format!("cannot find the coordinator of {subject}")),
        };
        let unavailable = || refused(ErrorCode::CoordinatorUnavailable, None);
        let found = found.ok_or_else(unavailable)?;
        if found.error != ErrorCode::None {
            return Err(refused(found.error, found.message));
        }
        let broker = found.broker.ok_or_else(unavailable)?;
        let node = broker.node_id;
        let address = address_of(&broker);
        self.coordinators
            .addresses
            .lock()
            .insert(node, Arc::clone(&address));
        self.brokers.set_address(node, address);
        Ok((node, found.epoch))
    }

    /// A connection to the coordinator. While connecting takes long, other brokers are asked whether it has moved.
    fn coordinator_connection<'a>(
        &'a self,
        subject: &'a Coordinated,
    ) -> BoxFuture<'a, Result<Arc<Connection>, RequestError>> {
        Box::pin(async move {
            'moved: loop {
                let node = self.coordinator(subject).await?;
                if let Some(connection) = self.brokers.live(node) {
                    return Ok(connection);
                }
                let address = self.coordinators.addresses.lock().get(&node).cloned();
                if let Some(address) = address {
                    self.brokers.adopt_address(node, address);
                }
                let mut connecting = self.brokers.connection(node);
                loop {
                    let connected = match timeout(CONNECT_DELAY_MAX, &mut connecting).await {
                        Ok(connected) => connected,
                        Err(_) if !self.brokers.has_live() => continue,
                        Err(_) => {
                            self.coordinators.doubt(subject);
                            tokio::select! {
                                connected = &mut connecting => connected,
                                found = self.coordinator(subject) => match found {
                                    Ok(found) if found != node => continue 'moved,
                                    _ => continue,
                                },
                            }
                        }
                    };
                    return connected.map_err(|error| {
                        self.coordinators.doubt(subject);
                        error.into()
                    });
                }
            }
        })
    }

    /// Sends a request to the coordinator once. If that fails, the next request may go to another broker.
    pub(crate) async fn ask_coordinator_once<R: Request>(
        &self,
        subject: &Coordinated,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, RequestError> {
        let connection = self.coordinator_connection(subject).await?;
        let result = connection.call(request, timeout).await;
        if result.as_ref().is_err_and(casts_doubt) {
            self.coordinators.doubt(subject);
        }
        result
    }

    /// Sends a request to the coordinator. Retries after a pause while that can help, for at most one request timeout.
    /// `request` makes the request of each attempt; `refused` finds an error inside of a response.
    pub(crate) async fn ask_coordinator<R: Request>(
        &self,
        subject: &Coordinated,
        mut request: impl FnMut() -> R,
        mut refused: impl FnMut(&R::Response) -> Option<ErrorCode>,
    ) -> Result<R::Response, RequestError> {
        need_runtime()?;
        let deadline = Instant::now() + self.request_timeout;
        let holds = &self.brokers.holds;
        let mark = holds.mark();
        // A lost response leaves time for further attempts.
        let wait_timeout = self.request_timeout / ATTEMPTS_WITHOUT_RESPONSE;
        let mut failures = 0;
        let mut last_error = None;
        loop {
            let request = request();
            let attempt = pin!(self.ask_coordinator_once(subject, &request, wait_timeout));
            let Ok(result) = holds.timeout_at(deadline, mark, attempt).await else {
                let timed_out = || subject.timed_out(R::API, self.request_timeout);
                return Err(last_error.unwrap_or_else(timed_out));
            };
            failures += 1;
            let pause = self.backoff.wait(failures);
            let is_over = Instant::now() + pause >= deadline + holds.since(mark);
            match result {
                Ok(response) => match refused(&response).filter(|code| code.is_retriable()) {
                    Some(code) if !is_over => {
                        if code.remedy() == Remedy::RefreshMetadata {
                            self.coordinators.doubt(subject);
                        }
                    }
                    _ => return Ok(response),
                },
                Err(error) if is_over || !error.is_retriable() => return Err(error),
                Err(error) => last_error = Some(error),
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Asks a broker whether one of the ids that a silent broker coordinates has another coordinator by now.
    pub(crate) async fn ask_for_successor(
        &self,
        subject: &Coordinated,
        connection: &Connection,
        within: Duration,
    ) {
        let request = subject.find_request();
        if let Ok(response) = connection.call(&request, within).await
            && let Some(found) = response.coordinators.into_iter().next()
            && let Ok((node, epoch)) = self.take_over_coordinator(subject, Some(found))
        {
            self.coordinators.learn(subject, node, epoch);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_coordinator_with_an_older_epoch_does_not_replace_the_current_one() {
        let coordinators = Coordinators::default();
        let subject = Coordinated::group("billing");
        let start = Instant::now();
        let [a, b] = [1, 2].map(NodeId::new);
        let epoch = LeaderEpoch::new;
        assert!(coordinators.learn(&subject, a, epoch(3)));
        coordinators.doubt(&subject);
        assert!(coordinators.learn(&subject, b, epoch(4)));
        assert!(coordinators.was_succeeded(a, start) && !coordinators.was_succeeded(b, start));
        // A broker that lags behind names the earlier one.
        assert!(!coordinators.learn(&subject, a, epoch(3)));
        assert_eq!(coordinators.get(&subject).unwrap().node, b);
        assert_eq!(coordinators.one_of(b), Some(subject));
        assert_eq!(coordinators.one_of(a), None);
    }
}
