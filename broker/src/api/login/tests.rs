//! Tests of logins. Only those with an identity provider over HTTPS use sockets.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use highwater_protocol::api::{Api, Request};
use highwater_protocol::codec::Decoder;
use highwater_protocol::frame::{decode_body, decode_response_header};
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{
    AlterUserRequest, AuthenticateRequest, DeleteUserRequest, MetadataRequest, ScramHash,
    UserPresence,
};
use highwater_security::pki::{Holder, Pki, YEAR, end_of};
use highwater_security::sasl::write_bearer;
use highwater_security::scram::{ClientStart, SaltedPassword};
use highwater_security::tls::BrokerTls;
use highwater_transport::Credentials;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::*;
use crate::EmbeddedBroker;
use crate::access::tests::{eventually, frame, peer};
use crate::api::dispatch;
use crate::auth::https;
use crate::net::tls_tests::Closed;
use crate::service::eventual::Eventual;

/// A client behind Hello.
struct Visitor<'a> {
    shared: &'a Arc<Shared>,
    peer: Peer,
    is_closed: bool,
}

impl<'a> Visitor<'a> {
    /// With TLS, from the address 10.0.0.`host`.
    fn new(broker: &'a EmbeddedBroker, host: u8) -> Self {
        let peer = Peer {
            remote: Some(([10, 0, 0, host], 1).into()),
            is_encrypted: true,
            ..peer(Caller::default(), None)
        };
        Self {
            shared: broker.running().shared(),
            peer,
            is_closed: false,
        }
    }

    /// Does what a connection does with a frame.
    async fn exchange(&mut self, frame: Bytes) -> Result<Decoder, ErrorCode> {
        assert!(!self.is_closed);
        let response = dispatch(self.shared, &mut self.peer, frame, Instant::now()).await;
        assert!(!response.is_empty(), "no response");
        self.is_closed = response.closes;
        if let Some(caller) = self.peer.login.settle() {
            self.peer.caller = caller;
        }
        let mut body = Decoder::new(Bytes::from(response.into_slices().concat()).slice(4..));
        match decode_response_header(&mut body).unwrap().error {
            ErrorCode::None => Ok(body),
            code => Err(code),
        }
    }

    async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, ErrorCode> {
        let body = self.exchange(frame(request)).await?;
        Ok(decode_body(body, R::API.versions().1).unwrap())
    }

    async fn step(&mut self, name: &str, bytes: Masked) -> Result<AuthenticateResponse, ErrorCode> {
        let mechanism = name.to_owned();
        let stepped = self.call(&AuthenticateRequest { mechanism, bytes }).await;
        assert_eq!(self.is_closed, stepped.is_err());
        stepped
    }

    /// The second message of SCRAM.
    async fn proof(&mut self, user: &str, password: &str) -> Masked {
        let (client, first) = ClientStart::new(ScramHash::Sha256, user);
        let challenge = self.step("SCRAM-SHA-256", first).await.unwrap();
        assert!(!challenge.done);
        let client = client.read(challenge.bytes.expose()).unwrap();
        let salted = client.salt(&password.into());
        client.prove(&salted).1
    }

    async fn scram(&mut self, user: &str, password: &str) -> Result<bool, ErrorCode> {
        let proof = self.proof(user, password).await;
        Ok(self.step("SCRAM-SHA-256", proof).await?.done)
    }

    async fn plain(&mut self, user: &str, password: &str) -> Result<bool, ErrorCode> {
        let message = Masked::new(format!("\0{user}\0{password}"));
        Ok(self.step("PLAIN", message).await?.done)
    }

    /// Returns the lifetime.
    async fn bearer(&mut self, token: &str) -> Result<Option<u64>, ErrorCode> {
        let stepped = self.step("OAUTHBEARER", write_bearer(&token.into())).await;
        Ok(stepped?.expires_in_ms)
    }

    fn principal(&self) -> String {
        self.peer.caller.principal.to_string()
    }

    fn has_ended(&self) -> bool {
        self.peer
            .login
            .has_ended(&self.shared.clock, &self.shared.cluster)
    }
}

const FAILED: ErrorCode = ErrorCode::AuthenticationFailed;

fn new_password(user: &str, password: &str) -> AlterUserRequest {
    let salted = SaltedPassword::derive(ScramHash::Sha256, &password.into(), &[7; 16], 4096);
    AlterUserRequest {
        name: user.to_owned(),
        presence: UserPresence::Any,
        administrator: None,
        set: vec![salted.keys()],
        remove: Vec::new(),
    }
}

async fn set_password(broker: &EmbeddedBroker, user: &str, password: &str) {
    let request = new_password(user, password);
    Visitor::new(broker, 0).call(&request).await.unwrap();
}

#[tokio::test]
async fn a_secured_broker_accepts_only_hello_and_authenticate_before_a_login() {
    let broker = Closed::start().await.broker;
    let others = Api::ALL.iter();
    for api in others.filter(|api| !matches!(api, Api::Hello | Api::Authenticate)) {
        for node_id in [None, Some(broker.running().node_id())] {
            let mut stranger = Visitor::new(&broker, 1);
            stranger.peer.client.as_mut().unwrap().node_id = node_id;
            let version = api.versions().0.0.to_be_bytes();
            let header = [api.code().to_be_bytes(), version, [0, 0], [0, 1]].concat();
            let refused = stranger.exchange(header.into()).await.err();
            assert_eq!(refused, Some(ErrorCode::AuthenticationRequired), "{api}");
            assert!(stranger.is_closed, "{api}");
        }
    }
}

#[tokio::test]
async fn a_scram_session_ends_when_the_password_changes_or_the_user_is_deleted() {
    let broker = EmbeddedBroker::start().await.unwrap();
    set_password(&broker, "alice", "old").await;
    set_password(&broker, "bob", "bob's").await;
    let [mut alice, mut slow, mut bob] = [1, 2, 3].map(|host| Visitor::new(&broker, host));
    assert_eq!(alice.scram("alice", "old").await, Ok(true));
    assert_eq!(bob.scram("bob", "bob's").await, Ok(true));
    let proof = slow.proof("alice", "old").await;
    assert_eq!(alice.principal(), "User:alice");
    assert_eq!(slow.principal(), "User:ANONYMOUS");
    assert!(!alice.has_ended());

    set_password(&broker, "alice", "new").await;
    assert!(alice.has_ended() && !bob.has_ended());
    let undone = alice.call(&new_password("alice", "old")).await;
    assert_eq!(undone.err(), Some(ErrorCode::AuthenticationRequired));
    assert_eq!(slow.step("SCRAM-SHA-256", proof).await.err(), Some(FAILED));

    assert_eq!(bob.scram("bob", "bob's").await, Ok(true));
    assert_eq!(bob.scram("alice", "new").await, Err(FAILED));
    let deletion = DeleteUserRequest {
        name: "bob".to_owned(),
    };
    Visitor::new(&broker, 0).call(&deletion).await.unwrap();
    assert!(bob.has_ended());
}

#[tokio::test]
async fn a_password_reset_ends_the_users_session_despite_a_concurrent_password_change() {
    let broker = EmbeddedBroker::start().await.unwrap();
    set_password(&broker, "alice", "stolen").await;
    let mut thief = Visitor::new(&broker, 1);
    thief.scram("alice", "stolen").await.unwrap();
    let request = frame(&new_password("alice", "stolen"));
    let admitted = dispatch(thief.shared, &mut thief.peer, request, Instant::now());
    assert!(matches!(admitted, Eventual::Pending(_)));
    set_password(&broker, "alice", "new").await;
    admitted.await;
    assert!(thief.has_ended());
}

#[tokio::test]
async fn setting_a_password_for_one_scram_mechanism_removes_the_other_credential() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let mut both = new_password("alice", "");
    both.set = highwater_security::scram::new_keys(&"leaked".into());
    let mut visitor = Visitor::new(&broker, 0);
    assert_eq!(visitor.call(&both).await.unwrap().user.passwords.len(), 2);
    let changed = visitor.call(&new_password("alice", "new")).await.unwrap();
    assert_eq!(changed.user.passwords.len(), 1);
}

#[tokio::test]
async fn concurrent_scram_attempts_do_not_bypass_the_failed_login_rate_limit() {
    let broker = EmbeddedBroker::start().await.unwrap();
    set_password(&broker, "alice", "right").await;
    let mut prepared = Vec::new();
    for password in ["wrong"; 39].into_iter().chain(["right"]) {
        let mut guesser = Visitor::new(&broker, 1);
        let proof = guesser.proof("alice", password).await;
        prepared.push(async move { guesser.step("SCRAM-SHA-256", proof).await.err() });
    }
    let began = Instant::now();
    let mut polled = Vec::new();
    for guess in prepared {
        // In this order, and without waiting for the errors.
        let mut guess = Box::pin(futures_util::future::maybe_done(guess));
        futures_util::FutureExt::now_or_never(guess.as_mut());
        polled.push(guess);
    }
    let allowed = 10 + began.elapsed().as_secs() as usize;
    let mut codes = Vec::new();
    for mut guess in polled {
        guess.as_mut().await;
        codes.push(guess.as_mut().take_output().unwrap());
    }
    assert_eq!(codes[..10], [Some(FAILED); 10]);
    let evaluated = codes.iter().filter(|code| **code != Some(ErrorCode::Busy));
    assert!(evaluated.count() <= allowed, "{codes:?}");
    let elsewhere = Visitor::new(&broker, 2).scram("alice", "right").await;
    assert_eq!(elsewhere, Ok(true), "the account is not locked");
}

#[tokio::test]
async fn sasl_plain_works_only_when_enabled_over_tls_and_with_the_current_password() {
    let mut broker = EmbeddedBroker::start().await.unwrap();
    set_password(&broker, "alice", "old").await;
    let unset = Visitor::new(&broker, 1).plain("alice", "old").await;
    assert_eq!(unset, Err(FAILED));
    broker.stop().await.unwrap();
    broker.configure(|config| config.login.plain = Switch::On);
    broker.restart().await.unwrap();

    let mut overheard = Visitor::new(&broker, 1);
    overheard.peer.is_encrypted = false;
    assert_eq!(overheard.plain("alice", "old").await, Err(FAILED));
    let plain = async |user, password| Visitor::new(&broker, 1).plain(user, password).await;
    for _ in 0..2 {
        assert_eq!(plain("alice", "old").await, Ok(true));
        assert_eq!(plain("alice", "new").await, Err(FAILED));
    }
    assert_eq!(plain("nobody", "old").await, Err(FAILED));
    set_password(&broker, "alice", "new").await;
    assert_eq!(plain("alice", "old").await, Err(FAILED));
    assert_eq!(plain("alice", "new").await, Ok(true));
}

fn key_pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).unwrap()
}

pub(crate) fn key_set(key: u8) -> String {
    let x = BASE64_URL_SAFE_NO_PAD.encode(key_pair(key).public_key());
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": x}]}).to_string()
}

/// A token that is valid for ten minutes.
pub(crate) fn token(broker: &EmbeddedBroker, key: u8, user: &str) -> String {
    let now = broker.running().shared().clock.of_machine();
    token_until(now.millis() / 1000 + 600, key, user)
}

/// `end` is in seconds since 1970.
fn token_until(end: i64, key: u8, user: &str) -> String {
    let claims = json!({"iss": "idp", "aud": "hw", "sub": user, "roles": ["ops"], "exp": end});
    signed_token(key, claims)
}

fn signed_token(key: u8, claims: Value) -> String {
    let header = json!({"alg": "EdDSA", "kid": key.to_string()});
    let encode = |part: Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
    let signed = [header, claims].map(encode).join(".");
    let signature = BASE64_URL_SAFE_NO_PAD.encode(key_pair(key).sign(signed.as_bytes()));
    format!("{signed}.{signature}")
}

/// A broker that trusts the provider's key 1, and the file of that key.
async fn with_provider() -> (EmbeddedBroker, tempfile::NamedTempFile) {
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, key_set(1)).unwrap();
    let broker = EmbeddedBroker::start_with(|config| {
        let oidc = &mut config.login.oidc;
        (oidc.issuer, oidc.audience) = (Some("idp".to_owned()), Some("hw".to_owned()));
        oidc.groups_claim = Some("roles".to_owned());
        oidc.keys_file = Some(keys.path().to_owned());
    });
    (broker.await.unwrap(), keys)
}

#[tokio::test]
async fn a_session_ends_when_its_token_expires_unless_the_client_reauthenticates() {
    let (broker, _keys) = with_provider().await;
    let first = token(&broker, 1, "alice");
    let [mut idle, mut renewing] = [1, 2].map(|host| Visitor::new(&broker, host));
    for visitor in [&mut idle, &mut renewing] {
        let lifetime = visitor.bearer(&first).await.unwrap().unwrap();
        assert!((540_000..=600_000).contains(&lifetime), "{lifetime}");
        assert_eq!(visitor.principal(), "User:alice");
        assert_eq!(visitor.peer.caller.groups, ["ops".into()]);
    }
    broker.running().jump_clock(500_000);
    assert!(!idle.has_ended());
    renewing.bearer(&token(&broker, 1, "alice")).await.unwrap();
    broker.running().jump_clock(131_000);
    assert!(idle.has_ended() && !renewing.has_ended());
    assert_eq!(Visitor::new(&broker, 3).bearer(&first).await, Err(FAILED));
    let other = renewing.bearer(&token(&broker, 1, "bob")).await;
    assert_eq!(other, Err(FAILED));
}

#[tokio::test]
async fn the_groups_of_a_token_without_their_claim_are_unknown() {
    let (broker, _keys) = with_provider().await;
    let end = broker.running().shared().clock.of_machine().millis() / 1000 + 600;
    for (claim, expected) in [("roles", vec![]), ("other", vec!["*".into()])] {
        let claims = json!({"iss": "idp", "aud": "hw", "sub": "alice", "exp": end, claim: []});
        let mut visitor = Visitor::new(&broker, 1);
        visitor.bearer(&signed_token(1, claims)).await.unwrap();
        let expected: Vec<Arc<str>> = expected;
        assert_eq!(visitor.peer.caller.groups, expected);
    }
}

#[tokio::test]
async fn a_token_without_an_audience_is_accepted_only_for_a_configured_client_id() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, key_set(1)).unwrap();
    let broker = EmbeddedBroker::start_with(|config| {
        let oidc = &mut config.login.oidc;
        oidc.issuer = Some("idp".to_owned());
        oidc.audience = Some("client_id=shop, wiki,".to_owned());
        oidc.keys_file = Some(keys.path().to_owned());
    });
    let broker = broker.await.unwrap();
    let end = broker.running().shared().clock.of_machine().millis() / 1000 + 600;
    for (client, is_accepted) in [("wiki", true), ("other", false), ("", false)] {
        let claims = json!({"iss": "idp", "client_id": client, "sub": "alice", "exp": end});
        let token = signed_token(1, claims);
        let outcome = Visitor::new(&broker, 1).bearer(&token).await;
        assert_eq!(outcome.is_ok(), is_accepted, "{client}");
    }
}

#[tokio::test]
async fn an_oidc_token_needs_tls_and_cannot_impersonate_a_local_user() {
    let (broker, _keys) = with_provider().await;
    let mut early = Visitor::new(&broker, 1);
    early.bearer(&token(&broker, 1, "admin")).await.unwrap();
    let mut without_password = new_password("admin", "");
    without_password.set.clear();
    Visitor::new(&broker, 0)
        .call(&without_password)
        .await
        .unwrap();
    assert!(early.has_ended());
    for user in ["admin", "ANONYMOUS", "*", ""] {
        let refused = Visitor::new(&broker, 1)
            .bearer(&token(&broker, 1, user))
            .await;
        assert_eq!(refused, Err(FAILED), "{user}");
    }
    let mut overheard = Visitor::new(&broker, 1);
    overheard.peer.is_encrypted = false;
    let refused = overheard.bearer(&token(&broker, 1, "alice")).await;
    assert_eq!(refused, Err(FAILED));
}

/// Whether a token that is signed with this key is good for a login.
async fn accepts(broker: &EmbeddedBroker, key: u8) -> bool {
    let token = token(broker, key, "alice");
    Visitor::new(broker, key).bearer(&token).await.is_ok()
}

#[tokio::test]
async fn signing_keys_are_reloaded_from_a_changed_jwks_file_unless_it_is_invalid() {
    let (broker, keys) = with_provider().await;
    assert!(accepts(&broker, 1).await);
    std::fs::write(&keys, key_set(2)).unwrap();
    let changed = async { while !accepts(&broker, 2).await {} };
    let changed = tokio::time::timeout(Duration::from_secs(30), changed);
    changed.await.unwrap();
    std::fs::write(&keys, "{").unwrap();
    // The unknown key causes a reading once the last one is a second old.
    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(1500) {
        assert!(!accepts(&broker, 1).await);
    }
    assert!(accepts(&broker, 2).await);
}

#[tokio::test]
async fn tokens_are_refused_after_the_identity_provider_publishes_an_empty_jwks() {
    let (broker, keys) = with_provider().await;
    assert!(accepts(&broker, 1).await);
    std::fs::write(&keys, r#"{"keys": []}"#).unwrap();
    let provider = broker
        .running()
        .shared()
        .security
        .logins
        .provider
        .as_ref()
        .unwrap();
    assert!(!provider.read_keys().await);
    assert!(!accepts(&broker, 1).await);
}

/// Serves key 1 at `/keys` over HTTPS. Returns its port, and the file of the authority that has signed its certificate.
async fn provider_over_https(dir: &std::path::Path) -> (u16, PathBuf) {
    let (pki, node) = (Pki::create(dir, None).unwrap(), NodeId::new(1));
    let holder = Holder::Node(node);
    pki.issue(&holder, &["127.0.0.1".to_owned()], end_of(&holder, YEAR))
        .unwrap();
    let files = pki.broker_files(node);
    let acceptor = tokio_rustls::TlsAcceptor::from(BrokerTls::load(&files).unwrap().for_admin);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let accepting = acceptor.accept(stream);
            tokio::spawn(async move {
                let (mut stream, mut head) = (BufReader::new(accepting.await?), String::new());
                while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
                let status = if head.starts_with("GET /keys ") {
                    200
                } else {
                    404
                };
                let (length, keys) = (key_set(1).len(), key_set(1));
                let response =
                    format!("HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{keys}");
                stream.write_all(response.as_bytes()).await?;
                stream.shutdown().await
            });
        }
    });
    (port, files.node_trust)
}

#[tokio::test]
async fn fetching_jwks_requires_https_and_a_trusted_server_certificate() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (port, trust) = provider_over_https(dirs[0].path()).await;
    let (_, other_trust) = provider_over_https(dirs[1].path()).await;
    let url = format!("https://127.0.0.1:{port}/keys");
    assert_eq!(
        https::get(&url, &trust).await.unwrap(),
        key_set(1).as_bytes()
    );
    for (url, trust, reason) in [
        (url.clone(), &other_trust, "not signed by an authority"),
        (
            url.replace("127.0.0.1", "localhost"),
            &trust,
            "not valid for name",
        ),
        (url.replace("keys", "other"), &trust, "404"),
        (url.replace("https", "http"), &trust, "begin with https://"),
    ] {
        let error = https::get(&url, trust).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{url}: {error}");
    }
}

#[tokio::test]
async fn the_client_renews_its_token_on_the_open_connection() {
    let dir = tempfile::tempdir().unwrap();
    let (port, trust) = provider_over_https(dir.path()).await;
    let closed = Closed::start_with(|config| {
        let oidc = &mut config.login.oidc;
        (oidc.issuer, oidc.audience) = (Some("idp".to_owned()), Some("hw".to_owned()));
        (oidc.keys_url, oidc.trust_file) = (Some(format!("https://127.0.0.1:{port}/keys")), trust);
    });
    let closed = closed.await;
    let shared = closed.broker.running().shared();
    let (clock, issued) = (Arc::clone(&shared.clock), Arc::new(AtomicUsize::new(0)));
    let count = Arc::clone(&issued);
    // The first token is short, the second fails, the third lasts an hour.
    let source = move || {
        let seconds = match count.fetch_add(1, Ordering::Relaxed) {
            0 => 2,
            1 => return Err(std::io::Error::other("the provider is down")),
            _ => 3600,
        };
        let token = token_until(clock.of_machine().millis() / 1000 + seconds, 1, "alice");
        Ok(token.as_str().into())
    };
    let mut dialer = closed.dialer(None, None);
    dialer.credentials = Some(Credentials::token(source));
    let connection = dialer
        .open(&closed.broker.address().to_string().into())
        .await;
    let connection = connection.unwrap();
    eventually("the client logs in again", async || {
        shared.metrics.logins().succeeded.get() == 2
    })
    .await;
    assert_eq!(issued.load(Ordering::Relaxed), 3);
    // Far beyond the end of the first token.
    closed.broker.running().jump_clock(600_000);
    let (topics, time_limit) = (MetadataRequest { topics: None }, Duration::from_secs(60));
    connection.call(&topics, time_limit).await.unwrap();
    closed.broker.running().jump_clock(3_600_000);
    connection.call(&topics, time_limit).await.unwrap_err();
}
