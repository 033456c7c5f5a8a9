//! A connection to any broker with Kafka's protocol.
//!
//! Its halves work independently, so that a response is timed when it arrives, also while a request is being written.

use std::fmt;
use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bytes::{Buf as _, Bytes, BytesMut};
use highwater_kafka::api::{ApiKey, Request, encode_request};
use highwater_kafka::client::{frame_length, response_to};
use highwater_kafka::error::codes;
use highwater_kafka::messages::api_versions::{ApiVersion, ApiVersionsRequest};
use highwater_transport::names;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

/// The time that a request gives the broker: the default of `request.timeout.ms`.
pub(super) const REQUEST_TIMEOUT_MS: i32 = 30_000;
/// Longer, so that a broker can report its own timeout.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(35);
const READ_BYTES_MIN: usize = 16 << 10;

// Codes that only other brokers send.
const BROKER_NOT_AVAILABLE: i16 = 8;
const NETWORK_EXCEPTION: i16 = 13;
const NOT_CONTROLLER: i16 = 41;

const RETRIABLE: [i16; 18] = [
    codes::UNKNOWN_TOPIC_OR_PARTITION,
    codes::LEADER_NOT_AVAILABLE,
    codes::NOT_LEADER_OR_FOLLOWER,
    codes::REQUEST_TIMED_OUT,
    BROKER_NOT_AVAILABLE,
    codes::REPLICA_NOT_AVAILABLE,
    NETWORK_EXCEPTION,
    codes::COORDINATOR_LOAD_IN_PROGRESS,
    codes::COORDINATOR_NOT_AVAILABLE,
    codes::NOT_COORDINATOR,
    codes::NOT_ENOUGH_REPLICAS,
    codes::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    NOT_CONTROLLER,
    codes::KAFKA_STORAGE_ERROR,
    codes::FENCED_LEADER_EPOCH,
    codes::UNKNOWN_LEADER_EPOCH,
    codes::OFFSET_NOT_AVAILABLE,
    codes::THROTTLING_QUOTA_EXCEEDED,
];

/// An error after which clients try again.
#[derive(Debug)]
pub(super) struct Retriable(String);

impl fmt::Display for Retriable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Retriable {}

pub(super) fn retriable(reason: String) -> anyhow::Error {
    Retriable(reason).into()
}

/// Turns the error code and message of a response into a result.
pub(super) fn check(code: i16, message: Option<&str>) -> Result<()> {
    let reason = match message {
        _ if code == codes::NONE => return Ok(()),
        Some(message) => format!("{message} (Kafka's error code {code})"),
        None => format!("Kafka's error code {code}"),
    };
    Err(match RETRIABLE.contains(&code) {
        true => retriable(reason),
        false => anyhow!(reason),
    })
}

/// The newest version that both sides know.
fn version(api: ApiKey, offered: &[ApiVersion]) -> Result<i16> {
    let (lowest, highest) = match api {
        ApiKey::ApiVersions => return Ok(0),
        // From the first version that reports the log start to the last one that names topics.
        ApiKey::Produce | ApiKey::Fetch => (5, 12),
        ApiKey::DeleteTopics => (1, 5),
        // Older versions may create the topics that they name.
        ApiKey::Metadata => (4, 12),
        ApiKey::ListOffsets => (1, 7),
        // The versions that name one group, and topics by their names.
        ApiKey::FindCoordinator => (1, 3),
        ApiKey::OffsetCommit => (2, 8),
        ApiKey::OffsetFetch => (2, 7),
        _ => api.versions().into_inner(),
    };
    let theirs = offered.iter().find(|one| one.api_key == api.number());
    let common = theirs.filter(|one| one.min_version <= highest && one.max_version >= lowest);
    let newest = common.map(|one| one.max_version.min(highest));
    let name = api.name();
    newest.with_context(|| format!("the broker has none of {name} {lowest} to {highest}"))
}

/// Limits the time of an operation on a socket. Every failure is retriable.
async fn on_socket<T>(address: &str, work: impl Future<Output = io::Result<T>>) -> Result<T> {
    let done = timeout(SOCKET_TIMEOUT, work).await;
    let done = done.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    done.map_err(|error| retriable(format!("{address}: {error}")))
}

/// After an error or a cancellation, the connection is useless.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) requests: Requests,
    pub(super) responses: Responses,
}

impl Connection {
    /// Connects, and asks for the broker's versions.
    pub(super) async fn open(address: &str) -> Result<Connection> {
        let stream = names::connect(address, SOCKET_TIMEOUT).await;
        let stream = stream.map_err(|error| retriable(format!("{address}: {error}")))?;
        Connection::greet(stream, address).await
    }

    /// Like [`Self::open`], from the local address `source` to a numeric IPv4 address.
    pub(super) async fn open_from(source: Ipv4Addr, address: &str) -> Result<Connection> {
        let target: SocketAddr = address.parse()?;
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::from((source, 0)))?;
        let stream = on_socket(address, socket.connect(target)).await?;
        Connection::greet(stream, address).await
    }

    async fn greet(stream: TcpStream, address: &str) -> Result<Connection> {
        stream.set_nodelay(true)?;
        let (input, output) = stream.into_split();
        let mut connection = Connection {
            requests: Requests {
                address: address.to_owned(),
                output,
                offered: Vec::new(),
                sent: 0,
            },
            responses: Responses {
                address: address.to_owned(),
                input,
                buffer: BytesMut::new(),
            },
        };
        let versions = connection.ask(&ApiVersionsRequest::default()).await?;
        check(versions.error_code, None).context("asking for the broker's versions")?;
        connection.requests.offered = versions.api_keys;
        Ok(connection)
    }

    pub(super) async fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        let ticket = self.requests.send(request).await?;
        self.responses.receive::<R>(ticket).await
    }
}

/// What is needed to read the response to a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ticket {
    id: i32,
    version: i16,
}

#[derive(Debug)]
pub(super) struct Requests {
    address: String,
    output: OwnedWriteHalf,
    offered: Vec<ApiVersion>,
    sent: i32,
}

impl Requests {
    pub(super) async fn send<R: Request>(&mut self, request: &R) -> Result<Ticket> {
        self.sent = self.sent.wrapping_add(1);
        let (id, version) = (self.sent, version(R::KEY, &self.offered)?);
        let parts = encode_request(request, version, id, "highwater-bench");
        on_socket(&self.address, write(&mut self.output, &parts)).await?;
        Ok(Ticket { id, version })
    }
}

async fn write(output: &mut OwnedWriteHalf, parts: &[Bytes]) -> io::Result<()> {
    let mut slices: Vec<_> = parts.iter().map(|part| IoSlice::new(&part[..])).collect();
    let mut rest = slices.as_mut_slice();
    while !rest.is_empty() {
        let written = output.write_vectored(rest).await?;
        IoSlice::advance_slices(&mut rest, written);
    }
    Ok(())
}

#[derive(Debug)]
pub(super) struct Responses {
    address: String,
    input: OwnedReadHalf,
    /// Its memory is used again after the previous response was dropped.
    buffer: BytesMut,
}

impl Responses {
    /// The next response. `ticket` is that of the oldest request without one.
    pub(super) async fn receive<R: Request>(&mut self, ticket: Ticket) -> Result<R::Response> {
        let frame = on_socket(&self.address, frame(&mut self.input, &mut self.buffer)).await?;
        response_to::<R>(ticket.id, frame, ticket.version).with_context(|| self.address.clone())
    }
}

async fn frame(input: &mut OwnedReadHalf, buffer: &mut BytesMut) -> io::Result<Bytes> {
    fill(input, buffer, size_of::<u32>()).await?;
    let length = frame_length(buffer.get_u32())?;
    fill(input, buffer, length).await?;
    Ok(buffer.split_to(length).freeze())
}

async fn fill(input: &mut OwnedReadHalf, buffer: &mut BytesMut, bytes: usize) -> io::Result<()> {
    if buffer.len() < bytes {
        buffer.reserve((bytes - buffer.len()).max(READ_BYTES_MIN));
    }
    while buffer.len() < bytes {
        if input.read_buf(buffer).await? == 0 {
            return Err(io::Error::other("the broker closed the connection"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_benchmark_client_uses_the_newest_api_version_that_both_sides_support() {
        let fetch = |min_version, max_version| {
            let offered = ApiVersion {
                api_key: ApiKey::Fetch.number(),
                min_version,
                max_version,
            };
            version(ApiKey::Fetch, &[offered]).ok()
        };
        assert_eq!((fetch(4, 18), fetch(0, 11)), (Some(12), Some(11)));
        assert_eq!((fetch(0, 4), fetch(13, 18)), (None, None));
        let missing = version(ApiKey::Produce, &[]).unwrap_err();
        assert_eq!(
            missing.to_string(),
            "the broker has none of Produce 5 to 12"
        );
    }

    #[test]
    fn not_leader_is_retriable_but_out_of_order_sequence_is_not() {
        let failed = |code| check(code, None).context("appending").unwrap_err();
        assert!(failed(codes::NOT_LEADER_OR_FOLLOWER).is::<Retriable>());
        assert!(!failed(codes::OUT_OF_ORDER_SEQUENCE_NUMBER).is::<Retriable>());
        check(codes::NONE, Some("")).unwrap();
    }
}
