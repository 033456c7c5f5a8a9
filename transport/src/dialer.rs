//! Opens connections: a stream, then Hello, then authentication if the broker requires it.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::api::{Api, Needs, Request};
use highwater_protocol::codec::{ApiVersion, DecodeError, Decoder};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{decode_response_header, encode_request};
use highwater_protocol::hold_notice;
use highwater_protocol::ids::{ClusterId, CorrelationId, NodeId};
use highwater_protocol::limits::FRAME_BYTES_MAX_DEFAULT;
use highwater_protocol::messages::{ApiRange, HELLO_MAGIC, HelloRequest, HelloResponse};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::connection::{Connection, ResponseBody};
use crate::encryption::tls_failure;
use crate::error::{CallFault, ConnectError, RequestError};
use crate::holds::Holds;
use crate::login::Credentials;
use crate::names::NAMES;
use crate::names::race::{Miss, Race};
use crate::receiver::{ReceiveError, Receiver};
use crate::stream::{self, Chain, Incoming, Outgoing};

/// The start of a response of HTTP, read as the length of a frame.
const HTTP_AS_LENGTH: usize = u32::from_be_bytes(*b"HTTP") as usize;

/// Called with a broker that has stopped responding, once for each silence. Runs in the read task
/// of the connection, so it must be short and must not block.
pub type OnSilence = Arc<dyn Fn(NodeId) + Send + Sync>;

/// Returns the configuration of TLS for a new connection, so that certificates can change.
pub type Tls = Arc<dyn Fn() -> Arc<ClientConfig> + Send + Sync>;

/// Opens connections with the identity of this end and the requirements for the other one.
#[derive(Clone)]
pub struct Dialer {
    /// Name of this end in the logs of brokers.
    pub name: Arc<str>,
    /// Node id of this end, if it is a broker.
    pub node_id: Option<NodeId>,
    /// What this end logs in with.
    pub credentials: Option<Credentials>,
    /// Brokers of other clusters are rejected.
    pub cluster_id: Option<ClusterId>,
    /// Time limit of one attempt, including Hello.
    pub connect_timeout: Duration,
    /// Maximum size of a response.
    pub frame_bytes_max: u32,
    /// A connection is closed when a request has expired and no byte was received for this long.
    pub silence_max: Duration,
    /// Called when a broker has stopped responding, before the connection is given up.
    pub on_silence: Option<OnSilence>,
    /// Whether a single-threaded runtime waits awake for responses that follow each other quickly.
    pub spins: bool,
    /// `None`: plain text.
    pub tls: Option<Tls>,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer")
            .field("name", &self.name)
            .field("node_id", &self.node_id)
            .field("cluster_id", &self.cluster_id)
            .finish_non_exhaustive()
    }
}

/// The broker's response to Hello.
#[derive(Debug)]
pub(crate) struct Greeting {
    pub(crate) address: Arc<str>,
    pub(crate) cluster_id: ClusterId,
    pub(crate) node_id: NodeId,
    pub(crate) frame_bytes_max: usize,
    pub(crate) requests_max: usize,
    pub(crate) chain: Chain,
    /// For each API that both sides know, the highest common version.
    versions: Vec<(Api, ApiVersion)>,
}

impl Greeting {
    pub(crate) fn version_of(&self, api: Api) -> Option<ApiVersion> {
        let found = self.versions.iter().find(|(key, _)| *key == api);
        found.map(|(_, version)| *version)
    }
}

impl Dialer {
    /// Connects to `HOST:PORT` and sends Hello. Must run inside a Tokio runtime, which then runs
    /// the two tasks of the connection.
    ///
    /// Cancel safe: dropping the future closes the socket.
    ///
    /// # Errors
    /// [`ConnectError`]
    pub async fn open(&self, address: &Arc<str>) -> Result<Connection, ConnectError> {
        self.open_with(address, None).await
    }

    /// Like [`Self::open`]. With `holds`, the broker is asked to say when a quota holds the connection back. That time is
    /// added to `holds`, and does not count towards the time limits of requests.
    ///
    /// # Errors
    /// [`ConnectError`]
    pub async fn open_with(
        &self,
        address: &Arc<str>,
        holds: Option<Arc<Holds>>,
    ) -> Result<Connection, ConnectError> {
        self.open_to(address, None, holds).await
    }

    /// Like [`Self::open_with`]. With `node`, the addresses of the name at which another broker answers are passed over.
    ///
    /// # Errors
    /// [`ConnectError`]
    pub async fn open_to(
        &self,
        address: &Arc<str>,
        node: Option<NodeId>,
        holds: Option<Arc<Holds>>,
    ) -> Result<Connection, ConnectError> {
        let (began, after) = (Instant::now(), self.connect_timeout);
        let timed_out = || ConnectError::TimedOut {
            address: Arc::clone(address),
            after,
        };
        let race = Race::<ConnectError> {
            limit: after,
            checks_peer: self.cluster_id.is_some(),
            always_counts: asks_for_tls,
        };
        let greet = |socket| self.say_hello(socket, address, node, holds.is_some());
        let (greeting, line) = match race.run(&NAMES, address, greet).await {
            Ok(won) => won,
            Err(Miss::Greeting(error)) => return Err(error),
            Err(Miss::Io(source)) => return Err(failed(address, source)),
            Err(Miss::TimedOut) => return Err(timed_out()),
        };
        // Only the winner gets the credentials.
        let connection = Connection::start(greeting, line, self, holds);
        if let Some(credentials) = &self.credentials {
            let login = credentials.log_in(&connection.inner, self.tls.is_some());
            let left = after.saturating_sub(began.elapsed());
            timeout(left, login).await.map_err(|_| timed_out())??;
        }
        Ok(connection)
    }

    async fn say_hello(
        &self,
        socket: TcpStream,
        address: &Arc<str>,
        node: Option<NodeId>,
        wants_holds: bool,
    ) -> Result<(Greeting, Line), ConnectError> {
        let io = |source| failed(address, source);
        let foreign = |reason: String| ConnectError::NotHighwater {
            address: Arc::clone(address),
            reason,
        };
        let tls = self.tls.as_ref();
        let line = Line::open(socket, address, tls, self.frame_bytes_max, self.silence_max);
        let mut line = line.await.map_err(io)?;
        let wish = if wants_holds { hold_notice::WANTED } else { "" };
        let hello = HelloRequest {
            magic: HELLO_MAGIC,
            client_name: self.name.to_string(),
            client_version: [env!("CARGO_PKG_VERSION"), wish].concat(),
            cluster_id: self.cluster_id,
            node_id: self.node_id,
        };
        let frame = line.exchange(&hello).await.map_err(|error| match error {
            // A stopping broker also closes connections, so another attempt can help.
            ReceiveError::Closed | ReceiveError::Cut => io(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                error.to_string(),
            )),
            ReceiveError::Io(error) => io(error),
            ReceiveError::TooLarge { bytes, .. } if bytes == HTTP_AS_LENGTH => {
                foreign("it responds with HTTP".to_owned())
            }
            ReceiveError::TooLarge { .. } => foreign(error.to_string()),
        })?;
        let hello = read_response::<HelloRequest>(address, frame).map_err(|error| match error {
            RequestError::Refused { code, message } => match self.cluster_id {
                Some(expected) if code == ErrorCode::WrongCluster => ConnectError::WrongCluster {
                    address: Arc::clone(address),
                    expected,
                },
                _ => ConnectError::Refused {
                    address: Arc::clone(address),
                    code,
                    message,
                },
            },
            RequestError::Call {
                fault: CallFault::MalformedAnswer(source),
                ..
            } => foreign(source.to_string()),
            other => foreign(other.to_string()),
        })?;
        let greeting = self.greet(address, hello, std::mem::take(&mut line.chain))?;
        match node {
            Some(expected) if expected != greeting.node_id => Err(ConnectError::WrongNode {
                address: Arc::clone(address),
                expected,
                found: greeting.node_id,
            }),
            _ => Ok((greeting, line)),
        }
    }

    fn greet(
        &self,
        address: &Arc<str>,
        hello: HelloResponse,
        chain: Chain,
    ) -> Result<Greeting, ConnectError> {
        let address = Arc::clone(address);
        if let Some(expected) = self.cluster_id
            && expected != hello.cluster_id
        {
            return Err(ConnectError::WrongCluster { address, expected });
        }
        if !hello.auth_mechanisms.is_empty() && self.credentials.is_none() {
            let mechanisms = hello.auth_mechanisms;
            return Err(ConnectError::AuthenticationNeeded {
                address,
                mechanisms,
            });
        }
        Ok(Greeting {
            address,
            cluster_id: hello.cluster_id,
            node_id: hello.node_id,
            frame_bytes_max: hello.frame_bytes_max as usize,
            requests_max: (hello.in_flight_requests_max as usize).max(1),
            chain,
            versions: hello.apis.iter().filter_map(common_version).collect(),
        })
    }
}

/// Sends a request that is allowed before Hello, on a separate stream, to any broker at the
/// address. Returns its certificates too.
///
/// # Errors
/// [`RequestError`]
pub async fn ask<R: Request>(
    address: &Arc<str>,
    tls: Option<&Tls>,
    request: &R,
    time: Duration,
) -> Result<(R::Response, Chain), RequestError> {
    debug_assert_eq!(R::API.needs(), Needs::Nothing);
    let exchange = |socket| async move {
        let line = Line::open(socket, address, tls, FRAME_BYTES_MAX_DEFAULT, time).await;
        let mut line = line.map_err(|source| failed(address, source))?;
        let frame = line.exchange(request).await;
        let frame = frame.map_err(|error| match error {
            ReceiveError::Io(error) if tls_failure(&error).is_some() => {
                failed(address, error).into()
            }
            error => RequestError::ConnectionLost {
                address: Arc::clone(address),
                reason: error.to_string().into(),
                sent: true,
            },
        })?;
        Ok::<_, RequestError>((frame, line.chain))
    };
    let race = Race::<RequestError>::new(time);
    match race.run(&NAMES, address, exchange).await {
        Ok((frame, chain)) => Ok((read_response::<R>(address, frame)?, chain)),
        Err(Miss::Greeting(error)) => Err(error),
        Err(Miss::Io(source)) => Err(failed(address, source).into()),
        Err(Miss::TimedOut) => Err(RequestError::of_call(
            Arc::clone(address),
            R::API,
            CallFault::TimedOut(time),
        )),
    }
}

/// A broker whose `security.mode` is `permissive` must learn of this error, to try again with TLS.
fn asks_for_tls(error: &ConnectError) -> bool {
    matches!(
        error,
        ConnectError::Refused {
            code: ErrorCode::AuthenticationRequired,
            ..
        }
    )
}

/// With TLS 1.3 a client learns only from its first read that its certificate was refused.
fn failed(address: &Arc<str>, source: io::Error) -> ConnectError {
    let address = Arc::clone(address);
    match tls_failure(&source) {
        Some(reason) => ConnectError::Tls { address, reason },
        None => ConnectError::Io {
            address,
            source: Arc::new(source),
        },
    }
}

/// A stream with one request in flight at a time.
pub(crate) struct Line {
    pub(crate) incoming: Incoming,
    pub(crate) outgoing: Outgoing,
    pub(crate) receiver: Receiver,
    chain: Chain,
}

impl Line {
    async fn open(
        socket: TcpStream,
        address: &str,
        tls: Option<&Tls>,
        frame_bytes_max: u32,
        silence_max: Duration,
    ) -> io::Result<Self> {
        let tls = tls.map(|config| config());
        let (incoming, outgoing, chain) = stream::start(socket, address, tls, silence_max).await?;
        Ok(Self {
            incoming,
            outgoing,
            receiver: Receiver::new(frame_bytes_max as usize),
            chain,
        })
    }

    async fn exchange<R: Request>(&mut self, request: &R) -> Result<Bytes, ReceiveError> {
        // 0 means that a request has no correlation id.
        let frame = encode_request(request, R::API.versions().1, CorrelationId::new(1));
        self.outgoing.write_all(frame).await?;
        self.receiver.next_frame(&mut self.incoming, |_| ()).await
    }
}

/// Reads the response to [`Line::exchange`].
fn read_response<R: Request>(
    address: &Arc<str>,
    frame: Bytes,
) -> Result<R::Response, RequestError> {
    let mut body = Decoder::new(frame);
    let api = R::API;
    let header =
        decode_response_header(&mut body).map_err(|source| malformed(address, api, source))?;
    ResponseBody::new(header, body, (api, api.versions().1), address)?.decode::<R>()
}

pub(crate) fn malformed(address: &Arc<str>, api: Api, source: DecodeError) -> RequestError {
    RequestError::of_call(Arc::clone(address), api, CallFault::MalformedAnswer(source))
}

fn common_version(theirs: &ApiRange) -> Option<(Api, ApiVersion)> {
    let api = Api::from_code(theirs.api)?;
    let (lowest, highest) = api.versions();
    let version = highest.0.min(theirs.version_max);
    (version >= lowest.0 && version >= theirs.version_min).then_some((api, ApiVersion(version)))
}
