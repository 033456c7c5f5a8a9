//! Logins with Highwater's own protocol, and the users behind them.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use highwater_broker::{EmbeddedBroker, EmbeddedCluster};
use highwater_client::{
    Client, ConnectError, Credentials, ErrorCode, NewTopic, NodeId, ScramHash, UserChange,
};
use highwater_config::SecurityMode;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::{AuthenticateRequest, MetadataRequest};
use highwater_security::scram::ClientStart;
use highwater_tests::embedded::{assert_fails, kill_and_restart};
use highwater_tests::raw::{RawClient, hello};
use highwater_tests::secured::{PASSWORD, Secured};
use highwater_tests::waiting::eventually;

/// The files that brokers need to be closed.
pub(crate) struct Files(pub(crate) Secured);

impl Files {
    pub(crate) fn new() -> Self {
        Self(Secured::default())
    }

    /// A connection with TLS that has said Hello.
    fn stranger(&self, broker: &EmbeddedBroker) -> RawClient {
        let raw = RawClient::connect(broker.address()).unwrap();
        raw.with_tls(&self.0.trust()).unwrap().greeted()
    }

    pub(crate) async fn broker(&self, mode: SecurityMode) -> EmbeddedBroker {
        let broker = EmbeddedBroker::start_with(|config| self.0.configure(config, mode));
        broker.await.unwrap()
    }

    pub(crate) async fn connect(
        &self,
        broker: &EmbeddedBroker,
        credentials: Credentials,
    ) -> Result<Client, ConnectError> {
        let builder = Client::builder().seed(broker.address().to_string());
        let builder = builder.tls(self.0.trust()).credentials(credentials);
        builder.connect().await
    }

    pub(crate) async fn administrator(&self, broker: &EmbeddedBroker) -> Client {
        let credentials = Credentials::password("admin", PASSWORD);
        self.connect(broker, credentials).await.unwrap()
    }
}

/// Returns the broker's first message, too.
fn scram(raw: &mut RawClient, user: &str, password: &str) -> (String, Result<(), String>) {
    let mut step = |bytes| {
        let mechanism = "SCRAM-SHA-256".to_owned();
        let response = raw.call(&AuthenticateRequest { mechanism, bytes });
        response.map(|response| response.bytes)
    };
    let (client, first) = ClientStart::new(ScramHash::Sha256, user);
    let challenge: Masked = step(first).unwrap();
    let client = client.read(challenge.expose()).unwrap();
    let salted = client.salt(&password.into());
    let outcome = step(client.prove(&salted).1).map(|_| ());
    let challenge = String::from_utf8(challenge.expose().to_vec()).unwrap();
    (challenge, outcome.map_err(|refused| refused.message))
}

#[tokio::test(flavor = "multi_thread")]
async fn users_created_by_the_initial_administrator_survive_a_restart() {
    let files = Files::new();
    let mut broker = files.broker(SecurityMode::On).await;
    let stranger = Client::builder().seed(broker.address().to_string());
    let stranger = stranger.tls(files.0.trust()).connect().await;
    assert_eq!(stranger.unwrap_err().code(), "AuthenticationNeeded");

    let client = files.administrator(&broker).await;
    let admin = client.admin();
    admin.create_topic(NewTopic::new("t")).await.unwrap();
    // Larger than the frames before a login.
    let wide = (0..2000).fold(NewTopic::new("u"), |topic, number| {
        topic.config(format!("key.{number}"), "value")
    });
    let refused = admin.create_topic(wide).await.unwrap_err();
    assert_eq!(refused.broker_code(), Some(ErrorCode::InvalidConfig));
    let alice = UserChange::new("alice").password("grüße, =");
    admin.create_user(alice.clone()).await.unwrap();
    let twice = admin.create_user(alice).await.unwrap_err();
    assert_eq!(twice.broker_code(), Some(ErrorCode::IdentityExists));
    let changed = UserChange::new("admin").password("second");
    admin.alter_user(changed).await.unwrap();

    kill_and_restart(&mut broker).await;
    for hash in ScramHash::ALL {
        let alice = Credentials::scram(hash, "alice", "grüße, =");
        files.connect(&broker, alice).await.unwrap();
    }
    let old = files.connect(&broker, Credentials::password("admin", PASSWORD));
    let old = old.await.unwrap_err();
    assert_eq!(old.code(), "AuthenticationFailed", "the file counts once");
    assert!(!old.is_retriable());

    let mut checked = 0;
    for entry in std::fs::read_dir(broker.data_dir()).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();
        if name == "raft" || name.starts_with("68696768-") {
            let mode = path.metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o700, "{name} has the keys");
            checked += 1;
        }
    }
    assert_eq!(checked, 2, "the state and the log of the quorum");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_file_that_is_needed_and_missing_stops_the_start() {
    let broker = EmbeddedBroker::start_with(|config| {
        config.login.first_user_password_file = Some(config.data_dir.join("missing"));
    });
    assert_fails(broker.await, &["first.user.password.file"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unauthenticated_connection_has_a_small_frame_limit_and_times_out() {
    let files = Files::new();
    let broker = EmbeddedBroker::start_with(|config| {
        files.0.configure(config, SecurityMode::On);
        config.network.handshake_timeout = Duration::from_secs(1);
    });
    let broker = broker.await.unwrap();
    let mut large = files.stranger(&broker);
    large.write_all(&[0, 0, 0x40, 1]).unwrap();
    assert_eq!(large.receive().unwrap().0.1, ErrorCode::FrameTooLarge);

    let mut curious = files.stranger(&broker);
    let refused = curious.call(&MetadataRequest { topics: None }).unwrap_err();
    assert_eq!(refused.code, ErrorCode::AuthenticationRequired);
    assert!(curious.until_closed().is_empty());

    let began = Instant::now();
    assert!(files.stranger(&broker).until_closed().is_empty());
    assert!(began.elapsed() < Duration::from_secs(20));
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_do_not_reveal_which_users_exist_and_deleting_a_user_closes_their_connections() {
    let files = Files::new();
    let cluster = EmbeddedCluster::start_with(3, |_, config| {
        files.0.configure(config, SecurityMode::Permissive);
    });
    let cluster = cluster.await.unwrap();
    let admin = files.administrator(cluster.broker(0)).await.admin();
    let alice = UserChange::new("alice").password("right");
    admin.create_user(alice).await.unwrap();

    let (mut connections, mut salts) = (Vec::new(), Vec::new());
    for broker in (0..3).map(|index| cluster.broker(index)) {
        let there = files.administrator(broker).await.admin();
        let applied = async { while there.list_users().await.unwrap().len() < 2 {} };
        let applied = tokio::time::timeout(Duration::from_secs(30), applied);
        applied.await.unwrap();
        let [known, unknown] = ["alice", "alica"].map(|user| {
            let (challenge, refused) = scram(&mut RawClient::hello(broker.address()), user, "x");
            let error = refused.unwrap_err();
            let (error, id) = error.rsplit_once(" id ").unwrap();
            assert_eq!(id.len(), 8);
            salts.push(challenge.split_once(",s=").unwrap().1.to_owned());
            (challenge.len(), error.to_owned())
        });
        assert_eq!(known, unknown);
        let mut raw = RawClient::hello(broker.address());
        scram(&mut raw, "alice", "right").1.unwrap();
        raw.assert_served();
        connections.push(raw);
    }
    assert!(salts.chunks(2).all(|pair| pair == &salts[..2]), "{salts:?}");

    let mut anonymous = RawClient::hello(cluster.broker(0).address());
    admin.delete_user("alice").await.unwrap();
    for mut connection in connections {
        assert!(connection.until_closed().is_empty());
    }
    anonymous.assert_served();
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_requests_and_broker_impersonation_are_audited() {
    let files = Files::new();
    let audit = files.0.dir().join("audit");
    let broker = EmbeddedBroker::start_with(|config| {
        files.0.configure(config, SecurityMode::On);
        config.audit.file = Some(audit.clone());
    });
    let broker = broker.await.unwrap();
    let metadata = MetadataRequest { topics: None };
    files.stranger(&broker).call(&metadata).unwrap_err();
    let claim = hello(Some(NodeId::new(1)), Some(broker.running().cluster_id()));
    let raw = RawClient::connect(broker.address()).unwrap();
    let mut raw = raw.with_tls(&files.0.trust()).unwrap();
    raw.call(&claim).unwrap_err();
    for (api, reason) in [("Metadata", "not logged in"), ("Hello", "not this node")] {
        eventually(reason, || async {
            let text = std::fs::read_to_string(&audit).unwrap_or_default();
            let mut lines = text.lines();
            lines.any(|line| line.contains(api) && line.contains(reason))
        })
        .await;
    }
}
