//! How a broker opens connections to others, by its `security.mode`.
//!
//! ```text
//! off          plain text
//! on           TLS with the certificates of both nodes
//! permissive   plain text, and TLS if the port answers that it needs it
//! ```
//!
//! In `permissive` an address may be that of either listener, of a broker in any mode: that is what lets a running cluster
//! change its mode, one broker at a time.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use highwater_config::ClusterConfig;
use highwater_protocol::api::{Api, Needs, Request};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{ClusterId, DirectoryId, IncarnationId, NodeId};
use highwater_protocol::limits::FRAME_BYTES_MAX_DEFAULT;
use highwater_protocol::messages::{DiscoverRequest, DiscoverResponse};
use highwater_protocol::principal::Principal;
use highwater_transport::{ConnectError, Connection, Dialer, RequestError, Stretch, Tls, ask};
use rustls::pki_types::CertificateDer;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::SILENCE_MAX;
use crate::auth::certificates::{Certificates, Credential};
use crate::cluster::addresses::Addresses;

/// The defaults of `cluster.session.timeout` and `cluster.election.timeout`, which the built-in time limits suit.
const USUAL_SESSION: Duration = Duration::from_secs(6);
const USUAL_ELECTION: Duration = Duration::from_secs(1);

/// See the module. The default is `off`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Dialing {
    pub(crate) certificates: Option<Arc<Certificates>>,
    /// Has further addresses for a node that does not answer at its usual one.
    pub(crate) addresses: Option<Arc<Addresses>>,
    /// For the built-in time limits of calls between brokers.
    pub(crate) stretch: Stretch,
}

/// A connection to a node, with its certificate if it has shown one.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) connection: Arc<Connection>,
    credential: parking_lot::Mutex<Option<Credential>>,
    /// The data directory of the process, once it was asked.
    directory: OnceCell<DirectoryId>,
}

impl Dialing {
    /// For a broker that has no metadata yet.
    pub(crate) fn new(certificates: Option<Arc<Certificates>>, cluster: &ClusterConfig) -> Self {
        let session = Stretch::new(cluster.session_timeout, USUAL_SESSION);
        Self {
            certificates,
            addresses: None,
            stretch: session.max(Stretch::new(cluster.election_timeout, USUAL_ELECTION)),
        }
    }

    /// Sends a request to an address, whichever node is there, on a connection of its own. For Discover and
    /// JoinCluster.
    ///
    /// # Errors
    /// [`RequestError`]
    pub(crate) async fn call_at<R: Request + 'static>(
        &self,
        address: &str,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, RequestError> {
        let address = Arc::from(address);
        let deadline = Instant::now() + timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        if R::API.needs() == Needs::Nothing {
            let reply = match ask(&address, self.first().as_ref(), request, timeout).await {
                Err(error) if self.tries_tls_after(error.broker_code()) => {
                    ask(&address, self.tls().as_ref(), request, left()).await
                }
                reply => reply,
            };
            let (response, chain) = reply?;
            let found = (&response as &dyn Any).downcast_ref::<DiscoverResponse>();
            let checked = self.check_seed(&chain, found.and_then(|found| found.node_id));
            checked.map_err(|reason| ConnectError::Tls { address, reason })?;
            return Ok(response);
        }
        let dialer = self.as_client(None, timeout);
        let connection = self.connect(dialer, &address, None).await?;
        connection.call(request, left()).await
    }

    /// Says Hello at an address as a client of this cluster. Returns the error if an older broker answers.
    pub(crate) async fn find_older(
        &self,
        address: &str,
        cluster: ClusterId,
        timeout: Duration,
    ) -> Option<String> {
        let dialer = self.as_client(Some(cluster), timeout);
        match self.connect(dialer, &Arc::from(address), None).await {
            Err(ConnectError::Refused {
                code: ErrorCode::UnsupportedVersion,
                message,
                ..
            }) => Some(message),
            _ => None,
        }
    }

    fn as_client(&self, cluster_id: Option<ClusterId>, connect_timeout: Duration) -> Dialer {
        Dialer {
            name: "broker".into(),
            node_id: None,
            credentials: None,
            cluster_id,
            connect_timeout,
            frame_bytes_max: FRAME_BYTES_MAX_DEFAULT,
            silence_max: self.stretch.of(SILENCE_MAX),
            spins: false,
            on_silence: None,
            tls: None,
        }
    }

    /// Says Hello at an address as the node `me` of this quorum, and nothing else.
    pub(crate) async fn greet(&self, address: &str, me: NodeId, quorum: ClusterId) {
        let address = Arc::from(address);
        let _ = self
            .connect(super::dialer(me, quorum), &address, None)
            .await;
    }

    /// A seed is believed about addresses and newer quorums, so it must be the node that it says, and not a removed one.
    fn check_seed(
        &self,
        chain: &[CertificateDer<'static>],
        claimed: Option<NodeId>,
    ) -> Result<(), String> {
        let Some(certificates) = self.certificates.as_ref().filter(|_| !chain.is_empty()) else {
            return Ok(());
        };
        let node = certificates.in_force().tls.node_of(chain);
        let node = node.map_err(|error| highwater_security::tls::explain(&error))?;
        if let Some(claimed) = claimed.filter(|claimed| *claimed != node) {
            return Err(format!(
                "it answers as node {claimed} with the certificate of node {node}"
            ));
        }
        let known = self.addresses.as_ref();
        if known.is_some_and(|known| known.was_removed(node)) {
            let reason = format!("it has the certificate of node {node}, which was removed");
            return Err(reason);
        }
        Ok(())
    }

    /// Connects to a node. The error is that of its usual address.
    pub(super) async fn open(
        &self,
        dialer: &Dialer,
        address: &str,
        node: NodeId,
    ) -> Result<Opened, ConnectError> {
        let opened = self.open_at(dialer, address.into(), node).await;
        if let (Err(_), Some(addresses)) = (&opened, &self.addresses) {
            for other in addresses.besides(node, address) {
                if let Ok(opened) = self.open_at(dialer, other.into(), node).await {
                    return Ok(opened);
                }
            }
        }
        opened
    }

    /// Whether a connection may still be used.
    pub(super) fn trusts(&self, opened: &Opened) -> bool {
        let Some(certificates) = &self.certificates else {
            return true;
        };
        let mut credential = opened.credential.lock();
        let shown = credential.as_mut();
        shown.is_none_or(|credential| credential.check(certificates).is_ok())
    }

    /// Checks that a connection leads to the directory that the metadata has for the node. One that was replaced lacks the votes
    /// and entries of its successor, so it must neither vote nor acknowledge entries.
    pub(super) async fn check_directory(
        &self,
        opened: &Opened,
        node: NodeId,
        timeout: Duration,
    ) -> Result<(), RequestError> {
        let known = self.addresses.as_ref();
        let Some(expected) = known.and_then(|known| known.directory_of(node)) else {
            return Ok(());
        };
        let found = opened.directory.get_or_try_init(async || {
            let incarnation = IncarnationId::random();
            let response = opened
                .connection
                .call(&DiscoverRequest { incarnation }, timeout)
                .await;
            response.map(|response| response.directory)
        });
        let found = *found.await?;
        if found == expected {
            return Ok(());
        }
        Err(RequestError::Refused {
            code: ErrorCode::NodeRefused,
            message: format!(
                "node {node} runs on the data directory {found}, and not on {expected}"
            ),
        })
    }

    /// Checks that the expected node answers: a message of Raft or replication that reached another node would break their
    /// guarantees.
    async fn open_at(
        &self,
        dialer: &Dialer,
        address: Arc<str>,
        expected: NodeId,
    ) -> Result<Opened, ConnectError> {
        let connection = self
            .connect(dialer.clone(), &address, Some(expected))
            .await?;
        let credential = match (&self.certificates, connection.certificates()) {
            (Some(certificates), chain @ [_, ..]) => {
                match Credential::of(chain, true, &certificates.in_force()) {
                    Ok(credential) => Some(credential),
                    Err(reason) => return Err(ConnectError::Tls { address, reason }),
                }
            }
            _ => None,
        };
        let found = match credential.as_ref().map(|credential| &credential.principal) {
            Some(Principal::Node(certified)) if *certified != expected => *certified,
            _ => connection.node_id(),
        };
        if found != expected {
            return Err(ConnectError::WrongNode {
                address,
                expected,
                found,
            });
        }
        Ok(Opened {
            connection: Arc::new(connection),
            credential: credential.into(),
            directory: OnceCell::new(),
        })
    }

    /// A broker of release 0.3.0 or earlier is refused. With its vote, this broker could become the controller and raise
    /// `metadata.version`, which would end all such brokers.
    async fn connect(
        &self,
        mut dialer: Dialer,
        address: &Arc<str>,
        node: Option<NodeId>,
    ) -> Result<Connection, ConnectError> {
        dialer.tls = self.first();
        let connection = match dialer.open_to(address, node, None).await {
            Err(ConnectError::Refused { code, .. }) if self.tries_tls_after(Some(code)) => {
                dialer.tls = self.tls();
                dialer.open_to(address, node, None).await
            }
            opened => opened,
        }?;
        if connection.api_version(Api::BrokerHeartbeat).is_none() {
            return Err(ConnectError::Refused {
                address: Arc::clone(address),
                code: ErrorCode::UnsupportedVersion,
                message: format!(
                    "the broker at {address} runs release 0.3.0 or an earlier one, which cannot share a cluster with this \
                     release: stop all brokers and start them with this release, or first upgrade all of them to 0.4.0"
                ),
            });
        }
        Ok(connection)
    }

    fn is_permissive(&self) -> bool {
        let certificates = self.certificates.as_ref();
        certificates.is_some_and(|certificates| certificates.is_permissive)
    }

    fn tries_tls_after(&self, error: Option<ErrorCode>) -> bool {
        self.is_permissive() && error == Some(ErrorCode::AuthenticationRequired)
    }

    /// TLS for the first attempt.
    fn first(&self) -> Option<Tls> {
        self.tls().filter(|_| !self.is_permissive())
    }

    fn tls(&self) -> Option<Tls> {
        let certificates = self.certificates.clone()?;
        Some(Arc::new(move || {
            Arc::clone(&certificates.in_force().tls.to_brokers)
        }))
    }
}
