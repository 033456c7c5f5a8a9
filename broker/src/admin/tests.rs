//! The admin endpoint over a real socket, with a broker that is only pretended.

mod callers;
mod fake;
mod hostile;
mod openapi;
mod produce;
mod schemas;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use highwater_config::{AdminConfig, BrokerConfig};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use self::fake::{FakeBackend, readiness};
use super::{AdminServer, ReadinessView, RecoveryView, Status};
use crate::net::port::ReservedPort;

/// Nothing here takes a fraction of it; it keeps a fault from hanging the tests.
const DEADLINE: Duration = Duration::from_secs(60);

const HEALTH: &str = "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n";

const JSON: &str = "Content-Type: application/json\r\n";

/// A server, and what it talks to.
struct Served {
    server: AdminServer,
    port: Arc<ReservedPort>,
    backend: Arc<FakeBackend>,
}

/// A response.
#[derive(Debug)]
struct HttpResponse {
    status: u16,
    head: String,
    body: String,
}

impl HttpResponse {
    fn parse(text: &str) -> Self {
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or((text, ""));
        let status = head.split(' ').nth(1);
        let status = status.and_then(|status| status.parse().ok());
        Self {
            status: status.unwrap_or_else(|| panic!("not an HTTP response: {text:?}")),
            head: head.to_ascii_lowercase(),
            body: body.to_owned(),
        }
    }

    /// Reads until the other side closes.
    async fn read(stream: &mut TcpStream) -> Self {
        Self::parse(&read_to_end(stream).await)
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The status and the code of an error, which must have a message.
    fn error(&self) -> String {
        let json = self.json();
        let message = json["error"]["message"].as_str();
        assert!(message.is_some_and(|text| !text.is_empty()), "{json}");
        let code = json["error"]["code"].as_str().unwrap();
        format!("{} {code}", self.status)
    }
}

impl Served {
    async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    async fn start_with(change: impl FnOnce(&mut AdminConfig)) -> Self {
        let mut config = BrokerConfig::default().admin;
        change(&mut config);
        let backend = Arc::new(FakeBackend::default());
        let port = ReservedPort::bind("127.0.0.1:0", 1024).await.unwrap();
        port.open().unwrap();
        let at = port.address().ip();
        let site = super::Site::admin(Arc::clone(&backend) as Arc<_>, &config, at);
        let server = AdminServer::start(Arc::clone(&port), site, &config, None);
        Self {
            server,
            port,
            backend,
        }
    }

    fn address(&self) -> SocketAddr {
        self.server.address()
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address()).await.unwrap()
    }

    /// Opens a connection, and sends the text on it.
    async fn begin(&self, text: &str) -> TcpStream {
        let mut stream = self.connect().await;
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }

    async fn raw(&self, bytes: &[u8]) -> String {
        exchange(self.address(), bytes).await
    }

    async fn request(&self, method: &str, path: &str, headers: &str, body: &str) -> HttpResponse {
        request(self.address(), method, path, headers, body).await
    }

    async fn get(&self, path: &str) -> HttpResponse {
        self.request("GET", path, "", "").await
    }

    /// Begins to create a topic, and returns the connection when the backend has the request.
    async fn begin_creation(&self, body: &str) -> TcpStream {
        let request = format!(
            "POST /v1/topics HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let stream = self.begin(&request).await;
        in_time(self.backend.creation_began()).await;
        stream
    }

    async fn create(&self, body: &Value) -> HttpResponse {
        self.send("POST", "/v1/topics", body).await
    }

    async fn send(&self, method: &str, path: &str, body: &Value) -> HttpResponse {
        self.request(method, path, JSON, &body.to_string()).await
    }

    async fn delete(&self, path: &str) -> HttpResponse {
        self.request("DELETE", path, "", "").await
    }
}

/// Sends bytes as they are and reads until the other side closes.
async fn exchange(address: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The other side may close before it has read all of it.
    let _ = stream.write_all(bytes).await;
    read_to_end(&mut stream).await
}

async fn request(
    to: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> HttpResponse {
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n{headers}\r\n{body}",
        body.len()
    );
    HttpResponse::parse(&exchange(to, request.as_bytes()).await)
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    timeout(DEADLINE, work).await.expect("done in time")
}

async fn until_port_is_closed(address: SocketAddr) {
    while TcpStream::connect(address).await.is_ok() {
        tokio::task::yield_now().await;
    }
}

async fn read_to_end(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    // A reset after the response is as good as an end: the response is what counts.
    let _ = in_time(stream.read_to_end(&mut bytes)).await;
    String::from_utf8_lossy(&bytes).into_owned()
}

#[tokio::test]
async fn readyz_fails_during_recovery_and_shutdown_and_healthz_passes_during_recovery() {
    let served = Served::start().await;
    let health = served.get("/healthz").await;
    assert_eq!(health.status, 200);
    assert_eq!(health.json(), json!({"status": "ok"}));

    let ready = served.get("/readyz").await;
    assert_eq!(ready.status, 200);
    let expected = json!({"status": "serving", "partitions_offline": 0, "disk_is_low": false});
    assert_eq!(ready.json(), expected);

    served.backend.be(ReadinessView {
        status: Status::Recovering,
        waits_for: None,
        recovery: Some(RecoveryView {
            partitions_done: 3,
            partitions_total: 10,
        }),
        partitions_offline: 1,
        disk_is_low: true,
    });
    let ready = served.get("/readyz").await;
    assert_eq!(ready.status, 503);
    let expected = json!({
        "status": "recovering",
        "recovery": {"partitions_done": 3, "partitions_total": 10},
        "partitions_offline": 1,
        "disk_is_low": true,
    });
    assert_eq!(ready.json(), expected);
    assert_eq!(served.get("/healthz").await.status, 200);
    assert_eq!(served.get("/metrics").await.status, 200);
    for path in ["/v1/cluster", "/v1/topics", "/v1/topics/a"] {
        let response = served.get(path).await;
        assert_eq!(response.error(), "503 NotReady", "{path}");
    }
    assert_eq!(served.create(&json!({"name": "a"})).await.status, 503);

    served.backend.be(readiness(Status::Stopping));
    assert_eq!(served.get("/readyz").await.status, 503);
    assert_eq!(served.get("/v1/topics").await.error(), "503 ShuttingDown");
}

/// A load balancer takes a broker out that must not answer clients; its operator can still look at it.
#[tokio::test]
async fn a_fenced_broker_is_not_ready_but_still_serves_cluster_and_topic_routes() {
    let served = Served::start().await;
    for (status, name) in [(Status::Fenced, "fenced"), (Status::Joining, "joining")] {
        served.backend.be(ReadinessView {
            waits_for: Some("its lease has expired".to_owned()),
            ..readiness(status)
        });
        let ready = served.get("/readyz").await;
        assert_eq!(ready.status, 503);
        assert_eq!(ready.json()["status"], name);
        assert_eq!(ready.json()["waits_for"], "its lease has expired");
        assert_eq!(served.get("/healthz").await.status, 200);
        let expected = if status == Status::Fenced { 200 } else { 503 };
        for path in ["/v1/cluster", "/v1/cluster/quorum", "/v1/topics"] {
            assert_eq!(served.get(path).await.status, expected, "{name} {path}");
        }
    }
}

#[tokio::test]
async fn listing_moves_without_a_controller_returns_503_not_controller() {
    let served = Served::start().await;
    assert_eq!(served.get("/v1/cluster/moves").await.status, 200);
    served.backend.lose_controller();
    let response = served.get("/v1/cluster/moves").await;
    assert_eq!(response.error(), "503 NotController");
    assert!(response.json()["error"]["hint"].is_string());
}

#[tokio::test]
async fn metrics_are_served_with_the_openmetrics_content_type() {
    let served = Served::start().await;
    let metrics = served.get("/metrics").await;
    assert_eq!(metrics.status, 200);
    let content_type = "content-type: application/openmetrics-text";
    assert!(metrics.head.contains(content_type), "{metrics:?}");
    assert_eq!(metrics.body, "fake 1\n# EOF\n");
}

#[tokio::test]
async fn topics_are_created_listed_described_and_deleted() {
    let served = Served::start().await;
    assert_eq!(served.get("/v1/topics").await.json(), json!({"topics": []}));

    let new = json!({"name": "orders", "partitions": 3, "configs": {"retention.ms": "1d"}});
    let created = served.create(&new).await;
    assert_eq!(created.status, 201, "{created:?}");
    let location = "location: /v1/topics/orders";
    assert!(created.head.contains(location), "{created:?}");
    assert_eq!(created.json()["partitions"], 3);

    let again = served.create(&json!({"name": "orders"})).await;
    assert_eq!(again.error(), "409 TopicAlreadyExists");
    assert!(again.json()["error"]["hint"].is_string());

    let listed = served.get("/v1/topics").await.json();
    assert_eq!(listed["topics"][0]["name"], "orders");
    let topic = served.get("/v1/topics/orders").await;
    assert_eq!(topic.status, 200);
    assert_eq!(topic.json()["partitions"].as_array().map(Vec::len), Some(3));
    assert_eq!(topic.json()["partitions"][0]["log"]["log_end"], 4);

    let deleted = served.delete("/v1/topics/orders").await;
    assert_eq!((deleted.status, deleted.body.as_str()), (204, ""));
    let gone = served.delete("/v1/topics/orders").await;
    assert_eq!(gone.error(), "404 UnknownTopicOrPartition");
    assert_eq!(served.get("/v1/topics/orders").await.status, 404);
}

#[tokio::test]
async fn group_routes_list_groups_reset_offsets_and_delete_groups() {
    let served = Served::start().await;
    let listed = served.get("/v1/groups").await.json();
    let group = json!({
        "name": "a/b c", "state": "stable", "members": 1, "protocol": "consumer",
        "lag_records": 5, "lag_seconds": 1.5,
    });
    assert_eq!(listed, json!({"groups": [group], "loading": 0}));

    let reset = async |body: Value| {
        let path = "/v1/groups/a%2Fb%20c/reset";
        served.send("POST", path, &body).await
    };
    let done = reset(json!({"topics": ["t"], "to": {"offset": 3}, "dry_run": true})).await;
    let offset = &done.json()["offsets"][0];
    assert_eq!(offset["committed_offset"], json!(3));
    assert_eq!(offset["set"], json!(false));
    let done = reset(json!({"topics": ["t"], "to": "end"})).await;
    assert_eq!(done.status, 200);
    let refused = reset(json!({"topics": ["t"], "to": "begin"})).await;
    assert_eq!(refused.error(), "400 MalformedBody");
    let message = refused.json()["error"]["message"].to_string();
    let choices = "`start`, `end`, `offset`, `time`";
    assert!(message.contains(choices), "{message}");

    for (name, status) in [("a%2Fb%20c", 204), ("b", 404), ("%ff", 400)] {
        let deleted = served.delete(&format!("/v1/groups/{name}")).await;
        assert_eq!(deleted.status, status, "{name}");
    }
}

#[tokio::test]
async fn the_admin_api_can_list_transactions_by_minimum_age_and_abort_them() {
    let served = Served::start().await;
    for (query, status, found) in [
        ("", 200, 1),
        ("?older_seconds=2", 200, 1),
        ("?older_seconds=3", 200, 0),
        ("?older=3", 400, 0),
        ("?older_seconds=x", 400, 0),
    ] {
        let listed = served.get(&format!("/v1/transactions{query}")).await;
        assert_eq!(listed.status, status, "{query}");
        let transactions = listed.json()["transactions"].as_array().map_or(0, Vec::len);
        assert_eq!(transactions, found, "{query}");
    }
    for (id, status) in [("x", 204), ("y", 404)] {
        let path = format!("/v1/transactions/{id}/abort");
        assert_eq!(served.request("POST", &path, "", "").await.status, status);
    }
}

#[tokio::test]
async fn validate_only_does_not_create_the_topic() {
    let served = Served::start().await;
    let new = json!({"name": "a", "validate_only": true});
    let tried = served.create(&new).await;
    assert_eq!((tried.status, &tried.json()["id"]), (200, &Value::Null));
    assert_eq!(served.get("/v1/topics").await.json(), json!({"topics": []}));
}

#[tokio::test]
async fn malformed_create_topic_bodies_are_refused() {
    let served = Served::start().await;
    for (body, expected) in [
        ("", "EOF"),
        ("{", "EOF"),
        ("[]", "invalid length"),
        ("{}", "missing field `name`"),
        (r#"{"name": 1}"#, "expected a string"),
        (
            r#"{"name": "a", "partition": 3}"#,
            "unknown field `partition`, expected one of",
        ),
        (r#"{"name": "a", "partitions": -1}"#, "expected u32"),
        (r#"{"name": "a", "partitions": 4294967296}"#, "expected u32"),
        (
            r#"{"name": "a", "configs": {"retention.ms": 1}}"#,
            "expected a string",
        ),
        (r#"{"name": "a"} x"#, "trailing characters"),
    ] {
        let json = "Content-Type: application/json; charset=utf-8\r\n";
        let response = served.request("POST", "/v1/topics", json, body).await;
        assert_eq!(response.error(), "400 MalformedBody", "{body}");
        let message = response.json()["error"]["message"].to_string();
        assert!(message.contains(expected), "{body}: {message}");
    }
    let deep = "[".repeat(100_000);
    let response = served.request("POST", "/v1/topics", JSON, &deep).await;
    assert_eq!(response.status, 400);
}

#[tokio::test]
async fn http_error_responses_carry_the_brokers_error_code_and_a_matching_status() {
    let served = Served::start().await;
    let response = served.create(&json!({"name": "a b"})).await;
    assert_eq!(response.error(), "400 InvalidTopic");
    let response = served.create(&json!({"name": "full"})).await;
    assert_eq!(response.error(), "507 DiskFull");
}

#[tokio::test]
async fn unknown_paths_wrong_methods_and_invalid_topic_names_get_json_errors() {
    let served = Served::start().await;
    for path in [
        "/v1",
        "/v1/topics/",
        "/v1/topics/a/b",
        "/metrics/",
        "/%00",
        "//healthz",
    ] {
        let response = served.get(path).await;
        assert_eq!(response.error(), "404 NotFound", "{path}");
    }
    for (method, path) in [
        ("PUT", "/v1/topics"),
        ("POST", "/healthz"),
        ("BREW", "/v1/cluster"),
    ] {
        let response = served.request(method, path, "", "").await;
        assert_eq!(response.error(), "405 MethodNotAllowed");
        assert!(response.head.contains("allow: "), "{response:?}");
    }
    for name in ["%20", "a%2Fb", "..", "%ff", "a%00", &"x".repeat(250)] {
        let response = served.get(&format!("/v1/topics/{name}")).await;
        assert_eq!(response.error(), "400 InvalidTopic", "{name}");
    }
}

#[tokio::test]
async fn a_head_request_to_healthz_returns_200_without_a_body() {
    let served = Served::start().await;
    let response = served.request("HEAD", "/healthz", "", "").await;
    assert_eq!((response.status, response.body.as_str()), (200, ""));
}

#[tokio::test]
async fn a_connection_serves_many_requests() {
    let served = Served::start().await;
    let mut stream = served.connect().await;
    for _ in 0..3 {
        stream.write_all(HEALTH.as_bytes()).await.unwrap();
        let mut buffer = vec![0; 4096];
        let read = in_time(stream.read(&mut buffer)).await.unwrap();
        let response = HttpResponse::parse(std::str::from_utf8(&buffer[..read]).unwrap());
        assert_eq!(response.status, 200);
    }
}

#[tokio::test]
async fn shutdown_finishes_requests_in_flight_and_frees_the_port() {
    let served = Served::start().await;
    let address = served.address();
    let mut idle = served.connect().await;
    let mut asked_before = served.begin(HEALTH).await;
    let mut buffer = [0; 1024];
    assert!(in_time(asked_before.read(&mut buffer)).await.unwrap() > 0);
    let gate = served.backend.hold_creations();
    let mut waiting = served.begin_creation(r#"{"name": "late"}"#).await;

    let shutdown = tokio::spawn(served.server.shutdown());
    // The port is closed first.
    until_port_is_closed(address).await;
    gate.notify_one();
    assert_eq!(HttpResponse::read(&mut waiting).await.status, 201);
    assert_eq!(read_to_end(&mut idle).await, "");
    assert_eq!(read_to_end(&mut asked_before).await, "");
    timeout(DEADLINE, shutdown).await.unwrap().unwrap();
}

#[tokio::test]
async fn dropping_the_server_closes_its_port() {
    let served = Served::start().await;
    let address = served.address();
    drop(served);
    in_time(until_port_is_closed(address)).await;
}

#[tokio::test]
async fn an_http_connection_ends_with_its_next_response_once_its_port_is_closed() {
    let served = Served::start().await;
    let mut stream = served.begin(HEALTH).await;
    in_time(stream.read_u8()).await.unwrap();
    served.port.close();
    stream.write_all(HEALTH.as_bytes()).await.unwrap();
    let text = read_to_end(&mut stream).await;
    let (first, second) = text.split_once("HTTP/1.1 200").unwrap();
    let closes = [first, second].map(|one| one.contains("connection: close"));
    assert_eq!(closes, [false, true], "{text}");
}
