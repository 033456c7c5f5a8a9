//! The listener of the schema registry, on a running broker.

use axum::body::Body;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_config::SecurityMode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{
    Acl, AclOperation, AlterUserRequest, DeleteUserRequest, ResourceKind, UserPresence,
};
use highwater_security::hosts::AllowedHosts;
use highwater_security::pki::{Holder, YEAR, end_of};
use highwater_security::scram::new_keys;
use highwater_security::tls::ClientTls;
use tokio::sync::Semaphore;

use super::*;
use crate::EmbeddedBroker;
use crate::access::tests::{World, audit_of, authority, eventually};
use crate::admin::Visitor;
use crate::admin::backend::Backend;
use crate::admin::schemas::Registry;
use crate::api::login::tests::{key_set, token};

const VERSIONS: &str = "/subjects/orders-value/versions";
const SCHEMA: &str = r#"{"schema": "\"string\""}"#;

fn address(broker: &EmbeddedBroker) -> SocketAddr {
    let url = broker.schemas_url();
    url.split_once("://").unwrap().1.parse().unwrap()
}

/// The code of an error, or 200.
fn code(response: &HttpResponse) -> u64 {
    let kind = "content-type: application/vnd.schemaregistry.v1+json";
    assert!(response.head.contains(kind), "{response:?}");
    assert_eq!(
        response.head.contains("www-authenticate: basic"),
        response.status == 401
    );
    if response.status == 200 {
        return 200;
    }
    assert!(response.json()["message"].is_string(), "{response:?}");
    let code = response.json()["error_code"].as_u64().unwrap();
    assert!(code.to_string().starts_with(&response.status.to_string()));
    code
}

fn basic(pair: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(pair))
}

async fn register(broker: &EmbeddedBroker, login: &str) -> u64 {
    let header = format!("Authorization: {login}\r\n");
    code(&request(address(broker), "POST", VERSIONS, &header, SCHEMA).await)
}

async fn set_password(world: &World, password: &str) {
    let user = AlterUserRequest {
        name: "shop".to_owned(),
        presence: UserPresence::Any,
        administrator: None,
        set: new_keys(&password.into()),
        remove: Vec::new(),
    };
    world.insist(&user).await;
}

async fn allow_shop(world: &World) {
    let rule = Acl::allow(
        "User:shop",
        AclOperation::Write,
        ResourceKind::Topic,
        "orders",
    );
    world.add(vec![rule]).await;
}

#[tokio::test]
async fn the_schema_registry_refuses_cross_origin_write_requests() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = address(&broker);
    assert_eq!(register(&broker, &basic("open:broker")).await, 200);
    for (method, path) in [
        ("POST", "/subjects/other/versions"),
        ("DELETE", "/subjects/orders-value"),
        ("OPTIONS", VERSIONS),
    ] {
        let response = request(at, method, path, "Origin: null\r\n", SCHEMA).await;
        assert_eq!(code(&response), 40301);
    }
    let rebound = exchange(at, b"GET /subjects HTTP/1.1\r\nHost: evil.example\r\n\r\n").await;
    assert_eq!(code(&HttpResponse::parse(&rebound)), 42101);
    assert_eq!(
        request(at, "GET", "/subjects", "", "").await.json(),
        json!(["orders-value"])
    );
    assert_eq!(
        request(at, "GET", "/subjects?subjectPrefix=x", "", "")
            .await
            .json(),
        json!([])
    );
    assert_eq!(request(at, "GET", "/v1/topics", "", "").await.status, 404);
    let metrics = request(broker.admin_address(), "GET", "/metrics", "", "").await;
    for line in [
        r#"schema_requests_total{status="200"} 3"#,
        r#"schema_requests_total{status="403"} 3"#,
        r#"coordinators{kind="schema",state="loaded"} 1"#,
        "schema_subjects 1",
        "schemas 1",
    ] {
        assert!(
            metrics.body.contains(&format!("highwater_{line}\n")),
            "{line}"
        );
    }
}

#[tokio::test]
async fn ignored_fields_are_named_in_a_header_that_is_short_and_escaped() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = address(&broker);
    let plain = request(at, "POST", VERSIONS, "", SCHEMA).await;
    assert!(!plain.head.contains("warning"), "{plain:?}");
    let mut body = json!({ "schema": "\"string\"", "a\r\n\"": 1 });
    for number in 0..100 {
        body[format!("b{number}{}", "é".repeat(200))] = json!(1);
    }
    let response = request(at, "POST", VERSIONS, "", &body.to_string()).await;
    assert_eq!(code(&response), 200);
    for part in [
        "warning: 299 highwater \"ignored: a%0d%0a%22, b0",
        "and 85 more\"",
    ] {
        assert!(response.head.contains(part), "{response:?}");
    }
    assert!(response.head.len() < 2000);
}

#[tokio::test]
async fn body_size_is_limited_per_request_and_across_requests() {
    const LIMIT: usize = 4 << 20;
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = address(&broker);
    let begin = async |rest: String| {
        let mut stream = TcpStream::connect(at).await.unwrap();
        let text = format!("POST {VERSIONS} HTTP/1.1\r\n{rest}");
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    };
    let padded = |size: usize| SCHEMA.to_owned() + &" ".repeat(size - SCHEMA.len());
    let (over, far_over) = (LIMIT + 1, 4 * LIMIT);
    for rest in [
        format!("Content-Length: {over}\r\n\r\n"),
        format!("Content-Length: {far_over}\r\n\r\n{}", padded(far_over)),
        format!(
            "Transfer-Encoding: chunked\r\n\r\n{over:x}\r\n{}",
            padded(over)
        ),
    ] {
        let mut stream = begin(rest).await;
        in_time(stream.readable()).await.unwrap();
        stream.shutdown().await.ok();
        assert_eq!(code(&HttpResponse::read(&mut stream).await), 42201);
    }

    let mut stalled = Vec::new();
    for _ in 0..17 {
        let mut stream = begin(format!(
            "Content-Length: {LIMIT}\r\nExpect: 100-continue\r\n\r\n"
        ))
        .await;
        let mut interim = [0; 25];
        in_time(stream.read_exact(&mut interim)).await.unwrap();
        assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
        stalled.push(stream);
    }
    let post = async |size| code(&request(at, "POST", VERSIONS, "", &padded(size)).await);
    assert_eq!(post(LIMIT).await, 200, "idle uploads take no memory");
    let unfinished = padded(LIMIT - 1);
    for stream in &mut stalled {
        in_time(stream.write_all(unfinished.as_bytes()))
            .await
            .unwrap();
    }
    let statuses = stalled.iter_mut().map(|stream| {
        Box::pin(async move {
            let mut status = [0; 12];
            stream.read_exact(&mut status).await.unwrap();
            status
        })
    });
    let first = in_time(futures_util::future::select_all(statuses)).await.0;
    assert_eq!(&first, b"HTTP/1.1 503", "only 16 fit");
    assert_eq!(post(100).await, 200);
    drop(stalled);
    eventually("the memory is free", async || post(LIMIT).await == 200).await;
}

#[tokio::test]
async fn a_stalled_request_times_out() {
    let broker = EmbeddedBroker::start_with(|config| {
        config.admin.request_timeout = Duration::from_millis(500);
    });
    let broker = broker.await.unwrap();
    let mut stream = TcpStream::connect(address(&broker)).await.unwrap();
    stream
        .write_all(b"PUT /config HTTP/1.1\r\nContent-Length: 9\r\n\r\n{")
        .await
        .unwrap();
    in_time(stream.readable()).await.unwrap();
    stream.shutdown().await.ok();
    assert_eq!(code(&HttpResponse::read(&mut stream).await), 50002);
}

#[tokio::test]
async fn basic_auth_accepts_only_the_current_password_and_rate_limits_failures() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let login = async |pair| register(&world.broker, &basic(pair)).await;
    let anonymous = request(address(&world.broker), "GET", "/subjects", "", "").await;
    assert_eq!(code(&anonymous), 40101);
    set_password(&world, "o:ld").await;
    assert_eq!(login("shop:o:ld").await, 40301);
    allow_shop(&world).await;
    assert_eq!(login("shop:o:ld").await, 200);
    set_password(&world, "new").await;
    assert_eq!(login("shop:o:ld").await, 40101);

    let guesses = futures_util::future::join_all(["other:guess"; 25].map(&login)).await;
    assert!(
        guesses.contains(&50301) && guesses.contains(&40101),
        "{guesses:?}"
    );
    assert_eq!(login("shop:new").await, 200);
    let name = "shop".to_owned();
    world.insist(&DeleteUserRequest { name }).await;
    assert_eq!(login("shop:new").await, 40101);
    let is_audited = async || {
        json!(audit_of(&world.broker))
            .to_string()
            .contains("wrong password")
    };
    eventually("the audit log has the failure", is_audited).await;
    let audit = || json!(audit_of(&world.broker)).to_string();
    let has_unknown = async || audit().contains("no user has this name");
    eventually("the audit log has the unknown name's failure", has_unknown).await;
    assert!(!audit().contains("User:other"));
}

#[tokio::test]
async fn the_registry_accepts_admin_and_oidc_bearer_tokens() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, key_set(1)).unwrap();
    let world = World::start(SecurityMode::On, |config| {
        let oidc = &mut config.login.oidc;
        (oidc.issuer, oidc.audience) = (Some("idp".to_owned()), Some("hw".to_owned()));
        oidc.keys_file = Some(keys.path().to_owned());
    });
    let world = world.await;
    allow_shop(&world).await;
    let broker = &world.broker;
    let local = std::fs::read_to_string(broker.data_dir().join("admin.token")).unwrap();
    for (login, expected) in [
        (format!("bearer {}", local.trim()), 200),
        (format!("Bearer {}", token(broker, 1, "shop")), 200),
        (format!("Bearer {}", token(broker, 1, "guest")), 40301),
    ] {
        assert_eq!(register(broker, &login).await, expected);
    }
    for wrong in ["", "Bearer x", "Bearer a.b.c", "Basic !", "Digest x"] {
        assert_eq!(register(broker, wrong).await, 40101, "{wrong}");
    }
}

#[tokio::test]
async fn the_registry_authenticates_clients_by_tls_certificate() {
    let (_certificates, pki) = authority();
    let [shop, guest] = ["shop", "guest"].map(|name| {
        let holder = Holder::User(name.to_owned());
        pki.issue(&holder, &[], end_of(&holder, YEAR)).unwrap();
        pki.client_tls(&holder).unwrap()
    });
    let files = pki.broker_files(NodeId::new(1));
    let nobody = ClientTls::from_files(files.node_trust.clone(), None).unwrap();
    let world = World::start(SecurityMode::On, |config| {
        config.tls.node_certificate = Some(files.node.certificate);
        config.tls.node_key = Some(files.node.key);
        config.tls.node_trust = Some(files.node_trust);
        config.tls.user_trust = files.user_trust;
    });
    let world = world.await;
    allow_shop(&world).await;
    let post = format!(
        "POST {VERSIONS} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{SCHEMA}",
        SCHEMA.len()
    );
    let register = async |tls: &ClientTls| {
        let stream = TcpStream::connect(address(&world.broker)).await.unwrap();
        let tls = tokio_rustls::TlsConnector::from(tls.config());
        let host = "127.0.0.1".try_into().unwrap();
        let mut stream = in_time(tls.connect(host, stream)).await.unwrap();
        stream.write_all(post.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut bytes = Vec::new();
        let _ = in_time(stream.read_to_end(&mut bytes)).await;
        let response = HttpResponse::parse(&String::from_utf8_lossy(&bytes));
        code(&response)
    };
    for (tls, expected) in [(&shop, 200), (&guest, 40301), (&nobody, 40101)] {
        assert_eq!(register(tls).await, expected);
    }

    set_password(&world, "secret").await;
    let name = "shop".to_owned();
    world.insist(&DeleteUserRequest { name }).await;
    allow_shop(&world).await;
    assert_eq!(register(&shop).await, 40101);
}

#[tokio::test]
async fn the_schema_registry_returns_401_for_basic_auth_without_tls_and_503_at_its_memory_limit() {
    let world = World::start(SecurityMode::Permissive, |_| {}).await;
    set_password(&world, "secret").await;
    allow_shop(&world).await;
    let schema = json!({"type": "record", "name": "A", "doc": "a".repeat(100_000), "fields": []});
    let body = json!({"schema": schema.to_string()}).to_string();
    assert_eq!(
        request(address(&world.broker), "POST", VERSIONS, "", &body)
            .await
            .status,
        200
    );
    let shared = world.shared();
    let backend = Backend::new(
        Arc::clone(&shared.readiness),
        Arc::clone(&shared.metrics),
        &shared.config,
    );
    let remote = SocketAddr::from(([192, 0, 2, 1], 1));
    let registry = Registry {
        backend: Arc::new(backend),
        hosts: AllowedHosts::new(Vec::new(), remote.ip()),
        memory: Arc::new(Semaphore::new(100_000)),
        memory_bytes: 100_000,
    };
    let get = async |is_encrypted| {
        let request = hyper::Request::get(format!("{VERSIONS}/1"))
            .header("authorization", basic("shop:secret"));
        let visitor = Visitor {
            remote,
            is_encrypted,
            caller: Arc::default(),
        };
        registry
            .serve(request.body(Body::empty()).unwrap(), Ok(visitor), DEADLINE)
            .await
    };
    assert_eq!(get(true).await.status(), 503, "the broker is starting");
    registry.backend.attach(shared);
    assert_eq!(get(false).await.status(), 401);
    let unread = get(true).await;
    assert_eq!(unread.status(), 200);
    assert_eq!(get(true).await.status(), 503);
    drop(unread);
    assert_eq!(get(true).await.status(), 200);
}

#[tokio::test]
async fn a_registry_port_conflict_fails_startup_unless_it_is_the_default_port() {
    let default = BrokerConfig::default().schemas.listen;
    // If this fails, another program has the port.
    let _taken = TcpListener::bind(default.as_deref().unwrap()).await;
    let broker = EmbeddedBroker::start_with(|config| config.schemas.listen = default)
        .await
        .unwrap();
    assert_eq!(broker.running().schemas_url(), None);
    let given = Some(broker.address().to_string());
    let second = EmbeddedBroker::start_with(|config| config.schemas.listen = given).await;
    let error = format!("{:?}", second.err());
    assert!(error.contains("schemas.listen"), "{error}");
}
