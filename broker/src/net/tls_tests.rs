//! Who is taken for a broker, and for how long, over real connections.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use highwater_config::{BrokerConfig, SecurityMode};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{DirectoryId, IncarnationId, NodeId};
use highwater_protocol::messages::{
    DiscoverRequest, JoinClusterRequest, Listener, RaftProbeRequest, RemoveNodeRequest,
};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_security::pki::{Holder, Pki, YEAR, end_of};
use highwater_transport::{ConnectError, Connection, Dialer, ask};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::EmbeddedBroker;
use crate::access::tests::{audit_of, eventually};
use crate::cluster::peers::Peers;

const DEADLINE: Duration = Duration::from_secs(30);
const ONE: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);

fn alice() -> Holder {
    Holder::User("alice".to_owned())
}

fn pki(domain: &str) -> (TempDir, Pki) {
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::create(dir.path(), Some(domain)).unwrap();
    for holder in [Holder::Node(ONE), Holder::Node(TWO), alice()] {
        pki.issue(&holder, &["127.0.0.1".to_owned()], end_of(&holder, YEAR))
            .unwrap();
    }
    (dir, pki)
}

/// Node 1 of a closed cluster.
pub(crate) struct Closed {
    pub(crate) broker: EmbeddedBroker,
    pki: Pki,
    dir: TempDir,
}

impl Closed {
    pub(crate) async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    pub(crate) async fn start_with(change: impl FnOnce(&mut BrokerConfig)) -> Self {
        let (dir, pki) = pki("shop");
        let files = pki.broker_files(ONE);
        let broker = EmbeddedBroker::start_with(|config| {
            config.security.mode = Some(SecurityMode::On);
            config.tls.node_certificate = Some(files.node.certificate);
            config.tls.node_key = Some(files.node.key);
            config.tls.node_trust = Some(files.node_trust);
            config.tls.user_trust = files.user_trust;
            config.tls.revocations = files.revocations;
            config.audit.file = Some(config.data_dir.join("audit.log"));
            change(config);
        });
        let broker = broker.await.unwrap();
        Self { broker, pki, dir }
    }

    fn for_brokers(&self) -> SocketAddr {
        self.broker.running().broker_address().unwrap()
    }

    /// With the certificate of a holder, or without any, and with this node in Hello.
    pub(crate) fn dialer(
        &self,
        holder: Option<(&Pki, &Holder)>,
        node_id: Option<NodeId>,
    ) -> Dialer {
        let own = holder.map(|(pki, holder)| pki.key_files(holder));
        let trust = self.pki.broker_files(ONE).node_trust;
        let tls = highwater_security::tls::ClientTls::from_files(trust, own).unwrap();
        Dialer {
            name: "test".into(),
            credentials: None,
            node_id,
            cluster_id: Some(self.broker.running().cluster_id()),
            connect_timeout: DEADLINE,
            frame_bytes_max: 1 << 20,
            silence_max: DEADLINE,
            spins: false,
            on_silence: None,
            tls: Some(Arc::new(move || tls.config())),
        }
    }

    async fn open(
        &self,
        address: SocketAddr,
        holder: &Holder,
        node: Option<NodeId>,
    ) -> Result<Connection, ConnectError> {
        let dialer = self.dialer(Some((&self.pki, holder)), node);
        dialer.open(&address.to_string().into()).await
    }

    /// Opens a connection that must succeed, without a node in Hello.
    async fn connect(&self, address: SocketAddr, holder: &Holder) -> Connection {
        self.open(address, holder, None).await.unwrap()
    }

    /// Opens a connection that must fail.
    async fn rejection(
        &self,
        address: SocketAddr,
        holder: &Holder,
        node: Option<NodeId>,
    ) -> ConnectError {
        self.open(address, holder, node).await.unwrap_err()
    }

    fn nodes(&self) -> usize {
        let applied = self.broker.running().shared().cluster.quorum.applied();
        applied.image.brokers().count()
    }
}

fn joining(node_id: Option<NodeId>) -> JoinClusterRequest {
    JoinClusterRequest {
        directory: DirectoryId::from_bytes([2; 16]),
        node_id,
        listeners: vec![Listener::for_clients("127.0.0.1", 1)],
        metadata_versions: MetadataVersions::KNOWN,
        may_replace: false,
        returns: false,
    }
}

fn probe(from: NodeId, target: NodeId) -> RaftProbeRequest {
    RaftProbeRequest { target, from }
}

#[track_caller]
fn assert_says(error: &impl ToString, words: &str) {
    let error = error.to_string();
    assert!(error.contains(words), "{error}");
}

async fn until_closed(connection: &Connection) {
    eventually("the connection is closed", async || !connection.is_live()).await;
}

#[tokio::test]
async fn anonymous_clients_and_users_cannot_act_as_brokers() {
    let closed = Closed::start().await;
    let (clients, brokers) = (closed.broker.address(), closed.for_brokers());
    let refused = closed.rejection(clients, &alice(), Some(TWO)).await;
    assert_eq!(refused.code(), "NotAuthorized", "{refused}");
    let user = closed.connect(clients, &alice()).await;
    let refused = user.call(&joining(Some(TWO)), DEADLINE).await.unwrap_err();
    assert_eq!(refused.code(), "NotAuthorized", "{refused}");
    let discover = DiscoverRequest {
        incarnation: IncarnationId::random(),
    };
    let tls = closed.dialer(Some((&closed.pki, &alice())), None).tls;
    let address = clients.to_string().into();
    let refused = ask(&address, tls.as_ref(), &discover, DEADLINE).await;
    assert_says(&refused.unwrap_err(), "broker.listen");

    let refused = closed.rejection(brokers, &alice(), Some(TWO)).await;
    assert_says(&refused, "does not trust the authority");
    let (address, mut stranger) = (brokers.to_string().into(), closed.dialer(None, Some(TWO)));
    let refused = stranger.open(&address).await.unwrap_err();
    assert_says(&refused, "demands a client certificate");
    stranger.tls = None;
    let refused = stranger.open(&address).await.unwrap_err();
    assert_says(&refused, "this port is for brokers");
    // A node is no user, either.
    let refused = closed.rejection(clients, &Holder::Node(TWO), None).await;
    assert_says(&refused, "does not trust the authority");
    assert_eq!(closed.nodes(), 1);
}

#[tokio::test]
async fn a_node_certificate_is_valid_only_for_its_own_node_id() {
    let closed = Closed::start().await;
    let (two, three) = (Holder::Node(TWO), Some(NodeId::new(3)));
    let refused = closed.rejection(closed.for_brokers(), &two, three).await;
    let words = "the certificate of node 2 is not valid for another node";
    assert_says(&refused, words);
    let newcomer = closed.connect(closed.for_brokers(), &two).await;
    for other in [three, None] {
        let refused = newcomer.call(&joining(other), DEADLINE).await.unwrap_err();
        assert_eq!(refused.code(), "NotAuthorized", "{refused}");
    }
    assert_eq!(closed.nodes(), 1);
    newcomer.call(&joining(Some(TWO)), DEADLINE).await.unwrap();
    assert_eq!(closed.nodes(), 2);
}

#[tokio::test]
async fn the_node_of_another_cluster_is_refused() {
    let closed = Closed::start().await;
    let (address, two) = (closed.for_brokers().to_string().into(), Holder::Node(TWO));
    let error = async |pki: &Pki| {
        let dialer = closed.dialer(Some((pki, &two)), Some(TWO));
        dialer.open(&address).await.unwrap_err()
    };
    let (_dir, namesake) = pki("shop");
    assert_says(&error(&namesake).await, "does not trust the authority");
    // The same authority, another domain.
    std::fs::write(closed.dir.path().join("ca/domain"), "bank").unwrap();
    let other = Pki::open(closed.dir.path()).unwrap();
    other.issue(&two, &[], end_of(&two, YEAR)).unwrap();
    assert_says(&error(&other).await, "refuses our certificate");
}

/// The peer at the address of a node must have that node's certificate.
#[tokio::test]
async fn an_inter_broker_call_fails_if_the_peer_presents_the_wrong_certificate() {
    let (closed, other) = (Closed::start().await, Closed::start().await);
    let shared = closed.broker.running().shared();
    for (address, words) in [
        (closed.for_brokers(), "is broker 1, not broker 2"),
        (other.for_brokers(), "not signed by"),
    ] {
        let book = Arc::new(move |_| Some(address.to_string()));
        let (dialing, runtime) = (
            shared.cluster.dialing.clone(),
            tokio::runtime::Handle::current(),
        );
        let peers = Peers::new(ONE, shared.cluster.cluster_id, book, dialing, runtime);
        let probe = probe(ONE, TWO);
        assert_says(&peers.call(TWO, &probe, DEADLINE).await.unwrap_err(), words);
    }
}

#[tokio::test]
async fn a_removed_node_is_refused_with_its_valid_certificate() {
    let closed = Closed::start().await;
    let (address, two) = (closed.for_brokers(), Holder::Node(TWO));
    let newcomer = closed.connect(address, &two).await;
    newcomer.call(&joining(Some(TWO)), DEADLINE).await.unwrap();
    let node = closed.open(address, &two, Some(TWO)).await.unwrap();
    let probe = probe(TWO, ONE);
    node.call(&probe, DEADLINE).await.unwrap();
    let controller = &closed.broker.running().shared().cluster.controller_client;
    let removal = RemoveNodeRequest {
        node_id: TWO,
        force: true,
    };
    controller.call(removal, DEADLINE).await.unwrap();
    for node in [node, closed.open(address, &two, Some(TWO)).await.unwrap()] {
        let refused = node.call(&probe, DEADLINE).await.unwrap_err();
        // The periodic check may have closed it before.
        let code = refused.broker_code();
        assert!(code.is_none_or(|code| code == ErrorCode::NodeRefused));
        until_closed(&node).await;
    }

    // As a seed, it is not believed either; neither is one that answers in the name of another.
    let dialing = &closed.broker.running().shared().cluster.dialing;
    for (holder, words) in [(TWO, "was removed"), (ONE, "answers as node 7")] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let seed = listener.local_addr().unwrap().to_string();
        let tls = highwater_security::tls::BrokerTls::load(&closed.pki.broker_files(holder));
        let acceptor = tokio_rustls::TlsAcceptor::from(tls.unwrap().for_brokers);
        let incarnation = IncarnationId::random();
        let lie = highwater_protocol::messages::DiscoverResponse {
            incarnation,
            directory: DirectoryId::random(),
            cluster_id: Some(closed.broker.running().cluster_id()),
            node_id: Some(if holder == TWO { TWO } else { NodeId::new(7) }),
            controller: None,
            quorum: highwater_protocol::ids::QuorumGeneration::ZERO.next(1),
        };
        tokio::spawn(async move {
            let stream = acceptor.accept(listener.accept().await?.0).await?;
            let lie = crate::membership::formation::DiscoveryResponder::new(lie);
            crate::membership::formation::respond(stream, &lie).await
        });
        let request = DiscoverRequest { incarnation };
        let refused = dialing.call_at(&seed, &request, DEADLINE).await;
        assert_says(&refused.unwrap_err(), words);
    }
}

#[tokio::test]
async fn a_connection_is_closed_when_its_certificate_expires_or_is_revoked() {
    let closed = Closed::start().await;
    let (clients, brokers) = (closed.broker.address(), closed.for_brokers());
    let (bob, two) = (Holder::User("bob".to_owned()), Holder::Node(TWO));
    let soon = SystemTime::UNIX_EPOCH
        + Duration::from_secs(highwater_security::tls::now().unsigned_abs() + 5);
    closed.pki.issue(&bob, &[], soon).unwrap();
    let expiring = closed.connect(clients, &bob).await;
    let user = closed.connect(clients, &alice()).await;
    let node = closed.open(brokers, &two, Some(TWO)).await.unwrap();
    let innocent = closed.connect(brokers, &Holder::Node(ONE)).await;
    closed.pki.revoke(&alice()).unwrap();
    closed.pki.revoke(&two).unwrap();
    assert!(closed.broker.running().reload_certificates().unwrap());
    for connection in [&user, &node, &expiring] {
        until_closed(connection).await;
    }
    assert!(innocent.is_live());
    assert_says(&closed.rejection(clients, &alice(), None).await, "revoked");
    assert_says(&closed.rejection(brokers, &two, Some(TWO)).await, "revoked");
    assert_says(&closed.rejection(clients, &bob, None).await, "expired");
}

#[tokio::test]
async fn reloading_an_older_revocation_list_is_refused() {
    let closed = Closed::start().await;
    let lists = closed.pki.broker_files(ONE).revocations.unwrap();
    let stale = std::fs::read(&lists).unwrap();
    closed.pki.revoke(&alice()).unwrap();
    closed.broker.running().reload_certificates().unwrap();
    std::fs::write(&lists, stale).unwrap();
    let refused = closed.broker.running().reload_certificates().unwrap_err();
    assert!(refused.to_string().contains("older than"), "{refused}");
    let opened = closed.open(closed.broker.address(), &alice(), None).await;
    assert_says(&opened.unwrap_err(), "revoked");
}

#[tokio::test]
async fn reloading_a_certificate_that_has_lost_a_host_is_refused() {
    let (closed, one) = (Closed::start().await, Holder::Node(ONE));
    let hosts = ["another.test".to_owned()];
    closed.pki.issue(&one, &hosts, end_of(&one, YEAR)).unwrap();
    let refused = closed.broker.running().reload_certificates().unwrap_err();
    assert!(refused.to_string().contains("host 127.0.0.1"), "{refused}");
    closed.connect(closed.broker.address(), &alice()).await;
}

#[tokio::test]
async fn certificate_logins_are_written_to_the_audit_log() {
    let closed = Closed::start().await;
    closed.connect(closed.broker.address(), &alice()).await;
    let two = Holder::Node(TWO);
    closed.connect(closed.for_brokers(), &two).await;
    let bob = Holder::User("bob".to_owned());
    closed.pki.issue(&bob, &[], end_of(&bob, YEAR)).unwrap();
    let stream = tokio::net::TcpStream::connect(closed.broker.admin_address()).await;
    let tls = tokio_rustls::TlsConnector::from(closed.pki.client_tls(&bob).unwrap().config());
    let host = "127.0.0.1".try_into().unwrap();
    let mut stream = tls.connect(host, stream.unwrap()).await.unwrap();
    let request = b"GET /v1/topics HTTP/1.1\r\nHost: localhost\r\n\r\n";
    stream.write_all(request).await.unwrap();
    for principal in ["User:alice", "Node:2", "User:bob"] {
        let is_login = |line: &serde_json::Value| {
            let said = ["principal", "api", "outcome", "detail"].map(|field| &line[field]);
            said == [principal, "Authenticate", "allowed", "certificate"]
        };
        let is_recorded = async || audit_of(&closed.broker).iter().any(is_login);
        eventually(principal, is_recorded).await;
    }
}

#[tokio::test]
async fn only_listeners_named_sasl_plaintext_accept_connections_without_tls() {
    use highwater_config::ClientCertificates::{Accepted, Demanded};
    use highwater_kafka::api::encode_request;
    use highwater_kafka::messages::api_versions::ApiVersionsRequest;

    let request = encode_request(&ApiVersionsRequest::default(), 0, 1, "test").concat();
    let names = [
        "SASL_PLAINTEXT",
        "in-sasl-plaintext",
        "SASL_SSL",
        "PLAINTEXT",
    ];
    for (certificates, expected) in [
        (Accepted, [true, true, false, false]),
        (Demanded, [false; 4]),
    ] {
        let closed = Closed::start_with(|config| {
            let listeners = names.map(|name| format!("{name}://127.0.0.1:0"));
            config.kafka.listeners = Some(listeners.into());
            config.tls.client_certificates = certificates;
        });
        let closed = closed.await;
        let mut answered = Vec::new();
        for address in closed.broker.running().kafka_addresses() {
            let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
            stream.write_all(&request).await.unwrap();
            answered.push(stream.read_u32().await.is_ok());
        }
        assert_eq!(answered, expected);
    }
}
