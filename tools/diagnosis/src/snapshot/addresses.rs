//! Where the addresses that brokers advertise lead from this machine.
//!
//! A probe never logs in, because an address may lead to anybody.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use futures_util::future::{join_all, select_ok};
use highwater_client::{Admin, ErrorCode, Listener, ListenerSecurity, NodeId};
use highwater_kafka::api as kafka;
use highwater_kafka::client::response_to;
use highwater_kafka::messages::api_versions::ApiVersionsRequest;
use highwater_kafka::messages::describe_cluster::DescribeClusterRequest;
use highwater_protocol::codec::{ApiVersion, Decoder};
use highwater_protocol::frame::{decode_body, decode_response_header, encode_request};
use highwater_protocol::ids::{ClusterId, CorrelationId};
use highwater_protocol::messages::{BrokerEndpoint, HELLO_MAGIC, HelloRequest, HelloResponse};
use highwater_security::tls::{Facts, explain};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, Error as TlsError};

use super::{Gap, Part};
use crate::reading::Reading;
use crate::text::listed;

/// No broker's response to a probe is longer.
const RESPONSE_BYTES_MAX: u32 = 1 << 20;

/// An attempt to reach a broker at an advertised address.
#[derive(Debug, Clone)]
pub struct Probe {
    /// The broker.
    pub node: NodeId,
    /// Whether the listener speaks Kafka's protocol.
    pub is_kafka: bool,
    /// `host:port`
    pub address: String,
    /// The duration of the look-up of the host.
    pub(crate) look_up: Duration,
    /// Whether the host stands for the machine that looks it up.
    pub(crate) is_loopback: bool,
    pub(crate) outcome: Outcome<()>,
}

/// The step at which a probe has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    LookUp,
    Connection,
    Certificate,
    Response,
    Identity,
}

/// A failure has its reason.
type Outcome<T> = Result<T, (Step, String)>;

/// Probes addresses with the trust and the certificate of a client.
pub(super) struct Prober {
    name: Arc<str>,
    cluster: Option<ClusterId>,
    tls: Option<Arc<ClientConfig>>,
    /// For each of the look-up, the connection and the dialogue.
    deadline: Duration,
}

struct Target<'a> {
    node: NodeId,
    host: &'a str,
    port: u16,
    /// `None` for Highwater's own protocol.
    kafka: Option<&'a Listener>,
    tls: Option<&'a Arc<ClientConfig>>,
    needs_login: bool,
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

impl Prober {
    pub(super) fn new(admin: &Admin, deadline: Duration) -> Self {
        let dialer = admin.dialer();
        Self {
            name: dialer.name,
            cluster: dialer.cluster_id,
            tls: dialer.tls.map(|config| config()),
            deadline,
        }
    }

    /// Tries the listeners for Highwater's own clients. Only brokers need to reach the listener for brokers.
    pub(super) async fn native(&self, active: &[BrokerEndpoint]) -> Vec<Probe> {
        let mut attempts = Vec::new();
        for broker in active {
            attempts.push(self.attempt(Target {
                node: broker.node_id,
                host: bare(&broker.host),
                port: broker.port,
                kafka: None,
                tls: self.tls.as_ref(),
                needs_login: false,
            }));
        }
        join_all(attempts).await
    }

    /// Tries the listeners for Kafka's clients. Those of one broker are adjacent in the result.
    pub(super) async fn kafka(
        &self,
        active: &[BrokerEndpoint],
        loads: &BTreeMap<NodeId, Part<Reading>>,
    ) -> Vec<Probe> {
        let mut attempts = Vec::new();
        for broker in active {
            let Some(Ok(reading)) = loads.get(&broker.node_id) else {
                continue;
            };
            let is_closed = reading.load.security_mode == "on";
            for listener in &reading.load.listeners {
                if !is_for_kafka(listener) {
                    continue;
                }
                // The certificate need not name the host of a listener for SASL_PLAINTEXT.
                let is_plain = is_closed && listener.security == ListenerSecurity::Either;
                let tls = self.tls.as_ref().filter(|_| !is_plain);
                let is_known = tls.is_some_and(|tls| tls.client_auth_cert_resolver.has_certs());
                let host = if is_wildcard(listener) {
                    &broker.host
                } else {
                    &listener.host
                };
                attempts.push(self.attempt(Target {
                    node: broker.node_id,
                    host: bare(host),
                    port: listener.port,
                    kafka: Some(listener),
                    tls,
                    needs_login: is_closed && !is_known,
                }));
            }
        }
        join_all(attempts).await
    }

    async fn attempt(&self, target: Target<'_>) -> Probe {
        let began = Instant::now();
        let found = look_up(target.host.to_owned(), target.port, self.deadline).await;
        let look_up = began.elapsed();
        let is_loopback = found.iter().flatten().any(|at| at.ip().is_loopback());
        let outcome = match found {
            Ok(found) => {
                let resolution = describe_resolution(target.host, &found);
                let outcome = self.visit(&target, found).await;
                outcome.map_err(|(step, why)| (step, why + &resolution))
            }
            Err(why) => Err((
                Step::LookUp,
                format!("the DNS look-up on this machine fails ({why})"),
            )),
        };
        Probe {
            node: target.node,
            is_kafka: target.kafka.is_some(),
            address: address(target.host, target.port),
            look_up,
            is_loopback,
            outcome,
        }
    }

    async fn visit(&self, target: &Target<'_>, found: Vec<SocketAddr>) -> Outcome<()> {
        let deadline = self.deadline;
        let late = |step: Step| (step, Gap::TimedOut(deadline).to_string());
        // All at once, because clients get past a dead address of a name.
        let mut attempts = Vec::new();
        for at in found {
            attempts.push(Box::pin(TcpStream::connect(at)));
        }
        let stream = match timeout(deadline, select_ok(attempts)).await {
            Ok(Ok((stream, _))) => stream,
            Ok(Err(error)) => return Err((Step::Connection, error.to_string())),
            Err(_) => return Err(late(Step::Connection)),
        };
        let identified = timeout(deadline, self.identify(target, stream)).await;
        match identified.map_err(|_| late(Step::Response))?? {
            Some(node) if node != target.node => Err(leads_to(&format!("broker {node}"))),
            _ => Ok(()),
        }
    }

    /// The broker of this cluster at the other end, if a client can tell without a login.
    async fn identify(
        &self,
        target: &Target<'_>,
        mut stream: TcpStream,
    ) -> Outcome<Option<NodeId>> {
        let Some(tls) = target.tls else {
            return self.ask(target, &mut stream).await;
        };
        let host = ServerName::try_from(target.host.to_owned());
        let host = host.map_err(|error| (Step::Certificate, error.to_string()))?;
        let connecting = TlsConnector::from(Arc::clone(tls)).connect(host, stream);
        let mut stream = connecting.await.map_err(|error| broken(&error))?;
        let told = self.ask(target, &mut stream).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let certified = chain.first().and_then(|leaf| Facts::of(leaf)?.node());
        Ok(told.or(certified.map(|name| name.node)))
    }

    async fn ask(&self, target: &Target<'_>, stream: &mut impl Stream) -> Outcome<Option<NodeId>> {
        let Some(listener) = target.kafka else {
            return self.greet(stream).await;
        };
        let request = kafka::encode_request(&ApiVersionsRequest::default(), 0, 1, &self.name);
        let frame = exchange(stream, request).await?;
        let versions = response_to::<ApiVersionsRequest>(1, frame, 0);
        if !versions.is_ok_and(|versions| versions.error_code == 0) {
            return Err(other_protocol());
        }
        if target.needs_login {
            return Ok(None);
        }
        let request = kafka::encode_request(&DescribeClusterRequest::default(), 0, 2, &self.name);
        // A broker that does not take the client's certificate as a login hangs up.
        let Ok(frame) = exchange(stream, request).await else {
            return Ok(None);
        };
        let described = response_to::<DescribeClusterRequest>(2, frame, 0);
        let described = described.map_err(|_| other_protocol())?;
        let own = self
            .cluster
            .map(|id| BASE64_URL_SAFE_NO_PAD.encode(id.into_bytes()));
        if own.is_some_and(|own| own != described.cluster_id) {
            return Err(leads_to("another cluster"));
        }
        // A broker names itself as the controller, and lists the addresses of the listener at which it was asked.
        let node = u32::try_from(described.controller_id).ok().map(NodeId::new);
        let is_other_listener = described.brokers.iter().any(|one| {
            let has_host = is_wildcard(listener) || bare(&one.host) == target.host;
            let is_same = has_host && one.port == i32::from(target.port);
            one.broker_id == described.controller_id && !is_same
        });
        if node == Some(target.node) && is_other_listener {
            return Err(leads_to("another of its listeners"));
        }
        Ok(node)
    }

    async fn greet(&self, stream: &mut impl Stream) -> Outcome<Option<NodeId>> {
        let hello = HelloRequest {
            magic: HELLO_MAGIC,
            client_name: self.name.to_string(),
            client_version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: self.cluster,
            node_id: None,
        };
        let request = encode_request(&hello, ApiVersion(1), CorrelationId::new(1));
        let mut frame = Decoder::new(exchange(stream, request).await?);
        let header = decode_response_header(&mut frame).map_err(|_| other_protocol())?;
        match header.error {
            ErrorCode::None => {
                let hello = decode_body::<HelloResponse>(frame, ApiVersion(1));
                Ok(Some(hello.map_err(|_| other_protocol())?.node_id))
            }
            ErrorCode::WrongCluster => Err(leads_to("another cluster")),
            // `connections-refused` reports that.
            ErrorCode::Busy => Ok(None),
            code => Err((
                Step::Response,
                format!("the connection is refused with {code}"),
            )),
        }
    }
}

/// At least one address.
async fn look_up(host: String, port: u16, deadline: Duration) -> Result<Vec<SocketAddr>, String> {
    let found = timeout(deadline, lookup_host((host, port))).await;
    let found = found.map_err(|_| Gap::TimedOut(deadline).to_string())?;
    let found: Vec<_> = found.map_err(|error| error.to_string())?.collect();
    if found.is_empty() {
        return Err("the name has no address".to_owned());
    }
    Ok(found)
}

/// An addition to the reason of a failure, from which the operator can tell a stale record.
fn describe_resolution(host: &str, found: &[SocketAddr]) -> String {
    if host == "localhost" || host.parse::<IpAddr>().is_ok() {
        return String::new();
    }
    let addresses = listed(found.iter().map(SocketAddr::ip));
    format!("; DNS resolves {host} to {addresses}")
}

/// Frames of both protocols begin with their length.
async fn exchange(stream: &mut impl Stream, request: Vec<Bytes>) -> Outcome<Bytes> {
    let failed = |error: io::Error| broken(&error);
    let request: Vec<u8> = request.concat();
    stream.write_all(&request).await.map_err(failed)?;
    stream.flush().await.map_err(failed)?;
    let length = stream.read_u32().await.map_err(failed)?;
    if length > RESPONSE_BYTES_MAX {
        return Err(other_protocol());
    }
    let mut frame = vec![0_u8; length as usize];
    stream.read_exact(&mut frame).await.map_err(failed)?;
    Ok(frame.into())
}

fn broken(error: &io::Error) -> (Step, String) {
    match error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<TlsError>())
    {
        Some(tls @ TlsError::InvalidCertificate(_)) => (Step::Certificate, explain(tls)),
        Some(tls) => (Step::Response, explain(tls)),
        None => (
            Step::Response,
            format!("the connection ends without a response ({error})"),
        ),
    }
}

fn leads_to(place: &str) -> (Step, String) {
    (Step::Identity, format!("it leads to {place}"))
}

fn other_protocol() -> (Step, String) {
    leads_to("a port with another protocol")
}

pub(crate) fn is_for_kafka(listener: &Listener) -> bool {
    ![Listener::CLIENTS, Listener::BROKERS].contains(&listener.name.as_str())
}

/// In place of a wildcard, a broker tells each client the address that it has connected to.
pub(crate) fn is_wildcard(listener: &Listener) -> bool {
    bare(&listener.host)
        .parse::<IpAddr>()
        .is_ok_and(|ip| ip.is_unspecified())
}

/// `host:port`
pub(crate) fn address(host: &str, port: u16) -> String {
    let host = bare(host);
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

fn bare(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_probe_of_a_name_says_what_dns_has_answered() {
        let found = ["10.0.0.7:1".parse().unwrap()];
        assert_eq!(
            describe_resolution("b1", &found),
            "; DNS resolves b1 to 10.0.0.7"
        );
        assert_eq!(describe_resolution("10.0.0.7", &found), "");
    }
}
