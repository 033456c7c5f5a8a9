//! Connections to the other brokers of the cluster.
//!
//! There are up to three connections per broker: one for urgent messages (Raft, the controller), one for records, so that a
//! large response to a fetch never delays a heartbeat, and one for the markers of transactions, because requests that wait for
//! markers may take up all places of the first one. All calls share them. They are opened on demand, and reopened
//! after a failure. While a broker cannot be reached, calls to it fail at once; after a short pause, a single attempt
//! is made to reconnect.

mod dialing;
#[cfg(test)]
mod test_broker;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::api::{Api, Request};
use highwater_protocol::ids::{ClusterId, NodeId};
use highwater_protocol::limits::FRAME_BYTES_MAX_DEFAULT;
use highwater_transport::{ConnectError, Connection, Dialer, RequestError};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::dialing::Dialing;
use self::dialing::Opened;
use crate::resources::spawn;

/// Addresses of the nodes, as `host:port`. Looked up for every call, so that a node may move.
pub(crate) type AddressBook = Arc<dyn Fn(NodeId) -> Option<String> + Send + Sync>;

/// Pause after the first failed attempt to connect to a node. It doubles with every further failure.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// Longest pause. Calls to a node that is back must not fail for much longer than an election takes.
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// An attempt to connect is given up after this time: a running node answers at once.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection is given up if calls time out and nothing at all has arrived for this long. If the network drops
/// packets, the connection looks alive for minutes, while a new one would work.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The connection to a node that a request uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum ConnectionKind {
    Control,
    Records,
    Markers,
}

impl ConnectionKind {
    const fn of(api: Api) -> Self {
        match api {
            Api::Fetch | Api::Produce => Self::Records,
            Api::WriteMarkers => Self::Markers,
            _ => Self::Control,
        }
    }
}

/// Connections to the other brokers.
pub(crate) struct Peers {
    dialer: Dialer,
    dialing: Dialing,
    addresses: AddressBook,
    runtime: Handle,
    links: Mutex<HashMap<(NodeId, ConnectionKind), Link>>,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers")
            .field("dialer", &self.dialer)
            .finish_non_exhaustive()
    }
}

/// The outcome of an attempt to connect, and its time.
type Attempt = Option<(Result<Arc<Opened>, RequestError>, Instant)>;

/// The state of a connection to a node.
enum Link {
    /// Not connected. The next call connects at once.
    Idle,
    /// Connecting. The first call has started the attempt, and all calls wait for it.
    Opening {
        address: String,
        failures: u32,
        attempt: watch::Receiver<Attempt>,
    },
    /// Connected since this time, when the node had this address.
    Up(Arc<Opened>, Instant, String),
    /// The last attempt failed. There is no other one before `retry_at`.
    Down {
        error: RequestError,
        address: String,
        failures: u32,
        retry_at: Instant,
    },
}

enum Next {
    Ready(Arc<Opened>),
    Wait(watch::Receiver<Attempt>),
    Fail(RequestError),
}

impl Peers {
    /// The connections of node `me` of this cluster. Their tasks run on `runtime`; calls may come from any runtime.
    pub(crate) fn new(
        me: NodeId,
        cluster: ClusterId,
        addresses: AddressBook,
        dialing: Dialing,
        runtime: Handle,
    ) -> Arc<Self> {
        Self::with_dialer(dialer(me, cluster), addresses, dialing, runtime)
    }

    /// As [`Self::new`], but the brokers take this one for a client, and let it use the APIs for clients.
    pub(crate) fn as_client(
        me: NodeId,
        cluster: ClusterId,
        addresses: AddressBook,
        dialing: Dialing,
        runtime: Handle,
    ) -> Arc<Self> {
        let mut dialer = dialer(me, cluster);
        dialer.node_id = None;
        Self::with_dialer(dialer, addresses, dialing, runtime)
    }

    /// As [`Self::new`], with a changed [`dialer`].
    pub(crate) fn with_dialer(
        mut dialer: Dialer,
        addresses: AddressBook,
        dialing: Dialing,
        runtime: Handle,
    ) -> Arc<Self> {
        dialer.connect_timeout = dialing.stretch.of(dialer.connect_timeout);
        dialer.silence_max = dialing.stretch.of(dialer.silence_max);
        Arc::new(Self {
            dialer,
            dialing,
            addresses,
            runtime,
            links: Mutex::new(HashMap::new()),
        })
    }

    /// What a built-in time limit becomes with the cluster's time-outs.
    pub(crate) fn stretched(&self, limit: Duration) -> Duration {
        self.dialing.stretch.of(limit)
    }

    /// Sends a request to a node, and waits for the response for up to `timeout`, including the time to connect.
    ///
    /// Cancel safety: the request of a dropped call may or may not be carried out. Other calls are not affected.
    ///
    /// # Errors
    /// [`RequestError`]; [`RequestError::may_have_committed`] says whether the request may have been
    /// carried out.
    pub(crate) async fn call<R: Request>(
        &self,
        node: NodeId,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, RequestError> {
        let deadline = Instant::now() + timeout;
        let connection = self.connection(node, R::API, timeout).await?;
        let left = deadline.saturating_duration_since(Instant::now());
        connection.call(request, left).await
    }

    /// A node has connected to this one, so it runs again: the next call to it does not wait for the end of a pause.
    pub(crate) fn heard_from(&self, node: NodeId) {
        let mut links = self.links.lock();
        for (_, link) in links.iter_mut().filter(|((to, _), _)| *to == node) {
            link.settle();
            if let Link::Down { retry_at, .. } = link {
                *retry_at = Instant::now();
            }
        }
    }

    /// The connection to a node for requests of this API.
    ///
    /// # Errors
    /// [`RequestError`] if there is none within `timeout`.
    pub(crate) async fn connection(
        &self,
        node: NodeId,
        api: Api,
        timeout: Duration,
    ) -> Result<Arc<Connection>, RequestError> {
        let opened = self.opened(node, api, timeout).await?;
        Ok(Arc::clone(&opened.connection))
    }

    async fn opened(
        &self,
        node: NodeId,
        api: Api,
        timeout: Duration,
    ) -> Result<Arc<Opened>, RequestError> {
        let (connection_kind, deadline) = (ConnectionKind::of(api), Instant::now() + timeout);
        loop {
            let address =
                (self.addresses)(node).ok_or(ConnectError::UnknownBroker { node_id: node })?;
            match self.next(node, connection_kind, &address) {
                Next::Ready(opened) => return Ok(opened),
                Next::Fail(error) => return Err(error),
                Next::Wait(mut attempt) => {
                    let done = attempt.wait_for(Option::is_some);
                    // The runtime of the attempt's task has ended. Another attempt would fail in the same way, so do
                    // not retry in a loop.
                    match tokio::time::timeout_at(deadline, done).await {
                        Ok(Ok(_)) => {}
                        Ok(Err(_)) => {
                            return Err(RequestError::ConnectionLost {
                                address: address.into(),
                                reason: "this broker is shutting down".into(),
                                sent: false,
                            });
                        }
                        Err(_) => {
                            let (address, after) = (address.into(), timeout);
                            return Err(ConnectError::TimedOut { address, after }.into());
                        }
                    }
                }
            }
        }
    }

    fn next(&self, node: NodeId, connection_kind: ConnectionKind, address: &str) -> Next {
        let mut links = self.links.lock();
        let link = links.entry((node, connection_kind)).or_insert(Link::Idle);
        link.settle();
        let failures = match link {
            Link::Up(opened, since, at) if at == address && self.dialing.trusts(opened) => {
                let connection = &opened.connection;
                if connection.is_live() {
                    return Next::Ready(Arc::clone(opened));
                }
                // Do not reconnect in a tight loop to a broker that accepts connections only to close them.
                if since.elapsed() < BACKOFF_MIN {
                    return Next::Fail(connection.lost());
                }
                0
            }
            Link::Opening {
                address: to,
                attempt,
                ..
            } if to == address => return Next::Wait(attempt.clone()),
            Link::Down {
                error,
                address: at,
                failures,
                retry_at,
            } if at == address => {
                if Instant::now() < *retry_at {
                    return Next::Fail(error.clone());
                }
                *failures
            }
            // Idle, or the node has another address now, or its certificate no longer counts.
            _ => 0,
        };
        let attempt = self.start_attempt(node, address);
        let opening = Link::Opening {
            address: address.to_owned(),
            failures,
            attempt: attempt.clone(),
        };
        let before = std::mem::replace(link, opening);
        drop(links);
        drop(before);
        Next::Wait(attempt)
    }

    fn start_attempt(&self, node: NodeId, address: &str) -> watch::Receiver<Attempt> {
        let (sender, attempt) = watch::channel(None);
        let (dialer, dialing) = (self.dialer.clone(), self.dialing.clone());
        let address = address.to_owned();
        // The tasks of a connection run on the runtime on which it is opened.
        spawn::on(&self.runtime, async move {
            let opened = dialing.open(&dialer, &address, node).await;
            if let Err(error) = &opened {
                tracing::debug!(%node, %error, "no connection to another broker");
            }
            let opened = opened.map(Arc::new).map_err(RequestError::from);
            sender.send_replace(Some((opened, Instant::now())));
        });
        attempt
    }
}

impl highwater_quorum::Connections for Peers {
    fn to(
        &self,
        node: NodeId,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Arc<Connection>, RequestError>> {
        Box::pin(async move {
            let deadline = Instant::now() + timeout;
            let opened = self.opened(node, Api::RaftAppend, timeout).await?;
            let left = deadline.saturating_duration_since(Instant::now());
            self.dialing.check_directory(&opened, node, left).await?;
            Ok(Arc::clone(&opened.connection))
        })
    }
}

/// How node `me` connects to the other nodes of this cluster.
pub(crate) fn dialer(me: NodeId, cluster: ClusterId) -> Dialer {
    Dialer {
        credentials: None,
        name: format!("broker {me}").into(),
        node_id: Some(me),
        cluster_id: Some(cluster),
        connect_timeout: CONNECT_TIMEOUT,
        frame_bytes_max: FRAME_BYTES_MAX_DEFAULT,
        silence_max: SILENCE_MAX,
        spins: false,
        on_silence: None,
        tls: None,
    }
}

impl Link {
    /// Applies the outcome of an attempt, if it has ended.
    fn settle(&mut self) {
        let Self::Opening {
            address,
            failures,
            attempt,
        } = self
        else {
            return;
        };
        let done = attempt.borrow().clone();
        match done {
            Some((Ok(opened), at)) => *self = Self::Up(opened, at, std::mem::take(address)),
            Some((Err(error), at)) => {
                let pause = BACKOFF_MIN * 2u32.saturating_pow((*failures).min(8));
                *self = Self::Down {
                    error,
                    address: std::mem::take(address),
                    failures: failures.saturating_add(1),
                    retry_at: at + pause.min(BACKOFF_MAX),
                };
            }
            // The task ended without an outcome, because its runtime has ended.
            None if attempt.has_changed().is_err() => *self = Self::Idle,
            None => {}
        }
    }
}
