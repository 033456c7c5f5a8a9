//! Produce over HTTP, on running brokers.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

mod access;
mod cluster;
mod limits;
mod refusals;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_config::BrokerConfig;
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, PartitionId};
use highwater_protocol::messages as m;
use highwater_protocol::partitioner::partition_for_key;
use highwater_protocol::record::{Record, records_ref};
use highwater_protocol::record_batch::Batches;

use super::*;
use crate::access::tests::{administrator, ask, eventually};
use crate::api::test_requests::{create_topic, fetch};
use crate::shared::Shared;
use crate::{EmbeddedBroker, EmbeddedCluster};

const V2_JSON: &str = "Content-Type: application/vnd.kafka.json.v2+json\r\n";
const V2_BINARY: &str = "Content-Type: application/vnd.kafka.binary.v2+json\r\n";
const ONE_RECORD: &str = r#"{"records":[{"value":1}]}"#;

fn listen(config: &mut BrokerConfig) {
    config.http.listen = Some("127.0.0.1:0".to_owned());
    config.admin.request_timeout = DEADLINE;
}

fn address_in(url: &str) -> SocketAddr {
    url.split_once("://").unwrap().1.parse().unwrap()
}

fn address(broker: &EmbeddedBroker) -> SocketAddr {
    address_in(&broker.running().http_url().unwrap())
}

/// A request of v2 with this many JSON strings of this length.
fn records_of(count: usize, length: usize) -> String {
    let records = vec![json!({ "value": "x".repeat(length) }); count];
    json!({ "records": records }).to_string()
}

impl HttpResponse {
    /// One field of each record in a response of v2.
    fn column(&self, field: &str) -> Value {
        let json = self.json();
        let entries = json["offsets"].as_array();
        let entries = entries.unwrap_or_else(|| panic!("no offsets: {self:?}"));
        entries.iter().map(|entry| entry[field].clone()).collect()
    }

    #[track_caller]
    fn assert_written(&self) {
        assert_eq!(self.status, 200, "{self:?}");
    }

    #[track_caller]
    fn assert_refused(&self, code: u32, cause: &str) {
        let json = self.json();
        assert_eq!(json["error_code"], code, "{self:?}");
        assert!(code.to_string().starts_with(&self.status.to_string()));
        assert!(json["message"].as_str().unwrap().contains(cause), "{json}");
    }
}

/// Brokers with `http.listen`. Requests go to the first one.
struct Stage {
    cluster: EmbeddedCluster,
}

impl Stage {
    async fn start(brokers: usize, change: impl Fn(usize, &mut BrokerConfig)) -> Self {
        let starting = EmbeddedCluster::start_with(brokers, |index, config| {
            listen(config);
            change(index, config);
        });
        let cluster = starting.await.unwrap();
        Self { cluster }
    }

    /// One broker with the topic `logs`.
    async fn with_logs(partitions: u32, configs: &[(&str, &str)]) -> Self {
        let stage = Self::start(1, |_, _| {}).await;
        stage
            .change(&create_topic("logs", partitions, configs))
            .await;
        stage
    }

    fn shared(&self, index: usize) -> &Arc<Shared> {
        self.cluster.broker(index).running().shared()
    }

    fn address(&self, index: usize) -> SocketAddr {
        address(self.cluster.broker(index))
    }

    /// Makes a change as an administrator, and waits until all brokers know it.
    async fn change<R: Request>(&self, change: &R) {
        let response = ask(self.shared(0), administrator(), change).await.unwrap();
        let shown = format!("{response:?}").replace("error: None", "");
        assert!(!shown.contains("error: "), "{shown}");
        let all = Vec::from_iter((0..self.cluster.len()).map(|index| self.shared(index)));
        let newest = all
            .iter()
            .map(|one| one.cluster.quorum.applied().index)
            .max()
            .unwrap();
        let is_known = async || all.iter().all(|one| one.cluster.metadata.index() >= newest);
        eventually("all brokers know the change", is_known).await;
    }

    /// Creates a topic whose partitions are on the brokers with these indexes.
    async fn create_on(&self, name: &str, partitions: &[&[usize]], configs: &[(&str, &str)]) {
        let mut creation = create_topic(name, 1, configs);
        creation.topics[0].partitions = None;
        for replicas in partitions {
            let nodes: Vec<NodeId> = replicas
                .iter()
                .map(|at| self.shared(*at).cluster.node_id)
                .collect();
            creation.topics[0].assigned.push(nodes);
        }
        self.change(&creation).await;
    }

    async fn post(&self, path: &str, headers: &str, body: &str) -> HttpResponse {
        request(self.address(0), "POST", path, headers, body).await
    }

    /// Sends JSON records to `logs`.
    async fn send(&self, body: &str) -> HttpResponse {
        self.post("/topics/logs", V2_JSON, body).await
    }

    /// Sends the head of such a request, and waits until the broker asks for the body.
    async fn announce(&self, headers: &str, length: usize) -> TcpStream {
        let mut stream = TcpStream::connect(self.address(0)).await.unwrap();
        let head = format!(
            "POST /topics/logs HTTP/1.1\r\n{V2_JSON}{headers}Content-Length: {length}\r\nExpect: 100-continue\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut interim = [0; 25];
        in_time(stream.read_exact(&mut interim)).await.unwrap();
        assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
        stream
    }

    /// The path of v3 for `logs`.
    async fn v3_path(&self) -> String {
        let clusters = request(self.address(0), "GET", "/v3/clusters", "", "")
            .await
            .json();
        let id = clusters["data"][0]["cluster_id"].as_str().unwrap();
        format!("/v3/clusters/{id}/topics/logs/records")
    }

    /// The committed records of a partition of `logs`, from whichever broker leads it.
    async fn records(&self, partition: u32) -> Vec<Record> {
        let mut found = None;
        eventually("a leader serves the partition", async || {
            let running = (0..self.cluster.len()).filter(|at| self.cluster.broker(*at).is_up());
            for shared in running.map(|at| self.shared(at)) {
                let topic_id = shared.cluster.metadata.image().topic("logs").unwrap().id;
                let mut requested = fetch(topic_id, 0, 1 << 20);
                requested.topics[0].partitions[0].partition = PartitionId::new(partition);
                let response = ask(shared, administrator(), &requested).await.unwrap();
                let result = &response.topics[0].partitions[0];
                if result.error == ErrorCode::None {
                    found = Some(result.records.clone());
                }
            }
            found.is_some()
        })
        .await;
        let bytes = found.unwrap();
        let records = Batches::new(&bytes).flat_map(|batch| records_ref(batch.unwrap().1).unwrap());
        records
            .map(|record| record.unwrap().to_owned_in(&bytes))
            .collect()
    }

    async fn values(&self, partition: u32) -> Vec<String> {
        let records = self.records(partition).await;
        records
            .iter()
            .map(|record| record.text().unwrap().to_owned())
            .collect()
    }
}

/// The request is that of `cb_kafka_flush` in Fluent Bit's plugin `out_kafka_rest`.
#[tokio::test]
async fn fluent_bit_gets_a_response_that_fits_into_its_buffer() {
    let stage = Stage::with_logs(2, &[]).await;
    let line = r#"{"@timestamp":"2024-05-01T12:00:00.000000001Z","_flb-key":"app","log":"a b"}"#;
    let record = format!(r#"{{"partition":1,"key":"web","value":{line}}}"#);
    let body = format!(r#"{{"records":[{}]}}"#, vec![record; 500].join(","));
    let headers = format!("User-Agent: Fluent-Bit\r\n{V2_JSON}");
    let response = stage.post("/topics/logs", &headers, &body).await;
    response.assert_written();
    assert!(
        response.head.len() + response.body.len() < 4000,
        "{response:?}"
    );
    assert_eq!(response.json()["offsets_omitted"], 480);
    assert_eq!(stage.values(1).await, [line; 500]);
    assert_eq!(
        stage.records(1).await[0].key.as_deref().unwrap(),
        b"\"web\""
    );
    let of_others = stage.send(&body).await;
    assert_eq!(of_others.column("offset"), Value::from_iter(500..1000));
}

/// The requests are those of `notifyWithAPIV2` and `notifyWithAPIV3` in Grafana's Kafka receiver.
#[tokio::test]
async fn grafana_delivers_alerts_with_both_versions_of_the_routes() {
    let stage = Stage::with_logs(1, &[]).await;
    let alert = r#"{"description":"[FIRING:1]","client":"Grafana","details":"load \u003e 5\n","alert_state":"alerting"}"#;
    let headers = format!("{V2_JSON}Accept: application/vnd.kafka.v2+json\r\n");
    let body = format!(r#"{{"records":[{{"value":{alert}}}]}}"#);
    let response = stage.post("/topics/logs", &headers, &body).await;
    response.assert_written();
    assert!(response.head.contains("application/vnd.kafka.v2+json"));
    let entry = json!({"partition": 0, "offset": 0, "error_code": null, "error": null});
    let expected = json!({"offsets": [entry], "key_schema_id": null, "value_schema_id": null});
    assert_eq!(response.json(), expected);

    let headers = format!("{JSON}Accept: application/json\r\n");
    let body = format!(r#"{{"value":{{"type":"JSON","data":{alert}}}}}"#);
    let response = stage.post(&stage.v3_path().await, &headers, &body).await;
    response.assert_written();
    let json = response.json();
    assert_eq!(json["error_code"], 200);
    assert_eq!(json["offset"], 1);
    assert_eq!(json["value"], json!({"type": "JSON", "size": alert.len()}));
    assert_eq!(stage.values(0).await, [alert; 2]);
}

#[tokio::test]
async fn a_record_of_v3_keeps_its_partition_headers_and_timestamp() {
    let stage = Stage::with_logs(3, &[("retention.ms", "unlimited")]).await;
    let body = json!({
        "partition_id": 2,
        "headers": [{"name": "trace", "value": "YWJj"}, {"name": "empty"}],
        "key": {"type": "BINARY", "data": "AP8="},
        "value": {"type": "STRING", "data": "two\nlines"},
        "timestamp": "2001-09-09T03:46:40.5+02:00",
    });
    let response = stage
        .post(&stage.v3_path().await, JSON, &body.to_string())
        .await;
    response.assert_written();
    assert_eq!(response.json()["timestamp"], "2001-09-09T01:46:40.500Z");
    let tombstone = r#"{"records":[{"key":"AP8=","value":null}]}"#;
    let response = stage
        .post("/topics/logs/partitions/2", V2_BINARY, tombstone)
        .await;
    response.assert_written();

    let records = stage.records(2).await;
    assert_eq!(records[0].timestamp.millis(), 1_000_000_000_500);
    assert_eq!(records[0].key.as_deref().unwrap(), b"\x00\xff");
    assert_eq!(records[0].text(), Some("two\nlines"));
    assert_eq!(records[0].headers.get("trace"), Some(Some(&b"abc"[..])));
    assert_eq!(records[0].headers.get("empty"), Some(None));
    assert_eq!(records[1].key, records[0].key);
    assert_eq!(records[1].value, None);
}

#[tokio::test]
async fn an_array_does_not_pass_for_an_object_in_an_http_request() {
    let stage = Stage::with_logs(1, &[]).await;
    for body in [r#"{"records":[[1,2,0]]}"#, "[[{}],null,null,null,null]"] {
        let response = stage.send(body).await;
        response.assert_refused(42206, "expected an object");
    }
    let v3 = stage.v3_path().await;
    for body in [
        "[0,null,null,null,null]",
        r#"{"key":["JSON",1]}"#,
        r#"{"value":["JSON",1]}"#,
        r#"{"headers":[["a","YQ=="]]}"#,
    ] {
        let response = stage.post(&v3, JSON, body).await;
        response.assert_refused(42206, "expected an object");
    }
    let response = stage.send(r#"{"records":[{"value":[1,2,0]}]}"#).await;
    response.assert_written();
    assert_eq!(stage.values(0).await, ["[1,2,0]"]);
}

#[tokio::test]
async fn a_bad_http_request_names_its_fault_and_writes_nothing() {
    let stage = Stage::with_logs(1, &[]).await;
    for (second, code, cause) in [
        ("{", 400, "line 1"),
        (r#"{"vlaue":1}"#, 42206, "unknown field `vlaue`"),
        (r#"{"value":"!"}"#, 42206, "records[1].value"),
        (r#"{"key":7}"#, 42206, "records[1].key"),
    ] {
        let body = format!(r#"{{"records":[{{"value":"YQ=="}},{second}]}}"#);
        let response = stage.post("/topics/logs", V2_BINARY, &body).await;
        response.assert_refused(code, cause);
    }
    let deep = format!(r#"{{"records":[{{"value":{}"#, "[".repeat(100_000));
    for (body, code, cause) in [
        ("", 400, "EOF"),
        (deep.as_str(), 400, "EOF"),
        ("{}", 42206, "missing field `records`"),
        (r#"{"records":[]}"#, 42206, "must not be empty"),
        (
            r#"{"records":[{"partition":1}]}"#,
            40402,
            "is for partition 1",
        ),
        (r#"{"records":[{"partition":-1}]}"#, 40402, "partition -1"),
    ] {
        stage.send(body).await.assert_refused(code, cause);
    }
    let v3 = stage.v3_path().await;
    for (body, code, cause) in [
        ("{} {}", 400, "one record"),
        (r#"{"value":{"data":1}}"#, 42206, "missing field `type`"),
        (r#"{"value":{"type":"AVRO"}}"#, 42206, "AVRO"),
        (r#"{"value":{"schema_id":1}}"#, 42206, "schema_id"),
        (r#"{"key":{"type":"STRING","data":1}}"#, 42206, "key.data"),
        (r#"{"headers":[{"name":"a","value":1}]}"#, 42206, "header"),
        (r#"{"timestamp":"today"}"#, 42206, "timestamp"),
    ] {
        stage
            .post(&v3, JSON, body)
            .await
            .assert_refused(code, cause);
    }
    let compressed = format!("{V2_JSON}Content-Encoding: gzip\r\n");
    for (path, headers, code, cause) in [
        ("/topics/logs", JSON, 415, "vnd.kafka.json.v2+json"),
        ("/topics/logs", compressed.as_str(), 415, "compression"),
        ("/topics/log", V2_JSON, 40401, "topic create log"),
        ("/topics/logs/partitions/x", V2_JSON, 40402, "a number"),
        (
            "/v3/clusters/x/topics/logs/records",
            JSON,
            404,
            "another cluster",
        ),
        ("/consumers/billing", V2_JSON, 404, "only takes records"),
    ] {
        let response = stage.post(path, headers, ONE_RECORD).await;
        response.assert_refused(code, cause);
    }
    let put = request(stage.address(0), "PUT", "/topics/logs", V2_JSON, ONE_RECORD).await;
    put.assert_refused(405, "POST");
    assert_eq!(stage.send(ONE_RECORD).await.column("offset"), json!([0]));
}

#[tokio::test]
async fn a_partly_failed_http_request_says_which_records_were_written() {
    let stage = Stage::with_logs(2, &[("cleanup.policy", "compact")]).await;
    let body = json!({"records": [
        {"partition": 0, "key": "a", "value": 1},
        {"partition": 1, "key": "b", "value": 2},
        {"partition": 0, "value": 3},
    ]});
    let response = stage.send(&body.to_string()).await;
    response.assert_refused(42206, "has no key");
    assert_eq!(response.column("offset"), json!([0, 0, null]));
    assert_eq!(response.column("error_code"), json!([null, null, 50002]));
    assert_eq!(stage.values(0).await, ["1"]);
    assert_eq!(stage.values(1).await, ["2"]);

    let admin = stage.cluster.broker(0).admin_address();
    let metrics = request(admin, "GET", "/metrics", "", "").await.body;
    for line in [
        r#"http_requests_total{status="422"} 1"#,
        "http_records_total 2",
        "http_failed_records_total 1",
    ] {
        assert!(metrics.contains(&format!("highwater_{line}\n")), "{line}");
    }
}

#[tokio::test]
async fn an_http_body_may_begin_with_a_byte_order_mark() {
    let stage = Stage::with_logs(1, &[]).await;
    let saved = format!("\u{feff}{ONE_RECORD}\r\n");
    stage.send(&saved).await.assert_written();
    assert_eq!(stage.values(0).await, ["1"]);
}

#[tokio::test]
async fn an_http_producer_is_not_told_to_create_an_internal_topic() {
    let stage = Stage::start(1, |_, _| {}).await;
    let response = stage.post("/topics/__offsets", V2_JSON, ONE_RECORD).await;
    response.assert_refused(42206, "is internal");
}
