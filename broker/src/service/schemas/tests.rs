mod parameters;
mod spellings;
mod versions;

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use futures_util::future::join_all;
use highwater_config::SecurityMode;
use highwater_protocol::messages::AclOperation::{AlterConfigs, Delete, Describe, Write};
use highwater_protocol::messages::ResourceKind::Topic;
use highwater_protocol::schema_record::Level;
use highwater_schemas::rest::Api;
use highwater_schemas::transfer::{Dump, dump, restore};
use serde_json::{Value, json};

use super::*;
use crate::access::tests::nodes::closed_pair;
use crate::access::tests::{World, administrator, authority, eventually, user};
use crate::{EmbeddedBroker, EmbeddedCluster};

/// A caller at a broker.
struct At(Arc<Shared>, Origin);

fn request(line: &str, body: &Value) -> CallRegistryRequest {
    let (method, target) = line.split_once(' ').unwrap();
    CallRegistryRequest {
        method: method.into(),
        target: target.into(),
        body: body.to_string().into(),
        is_relayed: false,
    }
}

impl At {
    fn new(shared: &Arc<Shared>, caller: Caller) -> Self {
        Self(
            Arc::clone(shared),
            Origin {
                caller: Arc::new(caller),
                ..Origin::default()
            },
        )
    }

    fn of(broker: &EmbeddedBroker) -> Self {
        Self::new(broker.running().shared(), administrator())
    }

    async fn send(&self, line: &str, body: Value) -> Value {
        let response = call(&self.0, Some(&self.1), request(line, &body)).await;
        serde_json::from_slice(&response.body).unwrap()
    }

    async fn add(&self, subject: &str, body: Value) -> Value {
        self.send(&format!("POST /subjects/{subject}/versions"), body)
            .await
    }

    /// Each line is a request without a body, `=>`, and the response or its error code.
    async fn expect(&self, script: &str) {
        for line in script.lines() {
            let (line, expected) = line.trim().split_once(" => ").unwrap();
            let got = self.send(line, Value::Null).await;
            assert_eq!(
                got.get("error_code").unwrap_or(&got).to_string(),
                expected,
                "{line}: {got}"
            );
        }
    }
}

/// The registry as a backup sees it.
struct Copied<'a>(&'a At);

impl Api for Copied<'_> {
    async fn send(&self, method: &str, target: &str, body: Bytes) -> Result<(u16, Bytes), Failure> {
        let At(shared, origin) = self.0;
        let request = CallRegistryRequest {
            body,
            ..request(&format!("{method} {target}"), &Value::Null)
        };
        let response = Box::pin(call(shared, Some(origin), request)).await;
        Ok((response.status, response.body))
    }
}

/// Restores a copy of the registry into a new broker, twice, and checks that nothing differs.
async fn restored(source: &At) -> EmbeddedBroker {
    let stored = serde_json::to_vec(&dump(&Copied(source)).await.unwrap()).unwrap();
    let copy: Dump = serde_json::from_slice(&stored).unwrap();
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    for added in [copy.versions.len(), 0] {
        assert_eq!(restore(&Copied(&at), &copy).await.unwrap().added, added);
    }
    let again = dump(&Copied(&at)).await.unwrap();
    assert_eq!(again.versions, copy.versions);
    assert_eq!(again.state.settings, copy.state.settings);
    assert_eq!(again.state.normalize, copy.state.normalize);
    broker
}

/// The version and the id in a response, or its error code.
fn outcome(response: &Value) -> String {
    match response.get("error_code") {
        Some(code) => code.to_string(),
        None => format!("version {}, id {}", response["version"], response["id"]),
    }
}

/// An Avro record whose fields have no defaults.
fn record(fields: &[&str]) -> Value {
    let fields: Vec<_> = fields
        .iter()
        .map(|name| json!({ "name": name, "type": "int" }))
        .collect();
    json!({ "schema": json!({ "type": "record", "name": "R", "fields": fields }).to_string() })
}

fn documented(bytes: usize) -> Value {
    let schema = json!({ "type": "fixed", "name": "F", "size": 1, "doc": "x".repeat(bytes) });
    json!({ "schema": schema.to_string() })
}

fn list_of(subject: &str) -> Value {
    json!({ "schema": r#"{"type":"array","items":"R"}"#, "references": [{ "name": "R", "subject": subject, "version": -1 }] })
}

fn with(mut body: Value, name: &str, value: impl Into<Value>) -> Value {
    body[name] = value.into();
    body
}

#[tokio::test]
async fn schema_versions_can_be_registered_looked_up_soft_deleted_and_hard_deleted() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    at.expect("GET /subjects => []\nGET /schemas/ids/1 => 40403\nDELETE /subjects/a => 40401")
        .await;
    assert_eq!(
        at.add("a", json!({ "schema": "{" })).await["error_code"],
        42201
    );
    assert_eq!(
        at.0.cluster.metadata.image().topics().count(),
        0,
        "only a valid change creates the topic"
    );
    for (subject, body, id) in [
        ("a", record(&["x"]), 1),
        ("a", record(&[]), 2),
        ("a", record(&["x"]), 1),
        ("b%2Fc", record(&["x"]), 1),
        ("l", list_of("a"), 3),
    ] {
        assert_eq!(at.add(subject, body).await["id"], id);
    }
    let found = at.send("POST /subjects/l", list_of("a")).await;
    let by_guid = format!("GET /schemas/guids/{}", found["guid"].as_str().unwrap());
    assert_eq!(
        at.send(&by_guid, Value::Null).await["references"][0]["version"],
        2
    );
    at.expect(
        r#"GET /subjects?offset=1&limit=1&unknown => ["b/c"]
        GET /schemas/ids/1/subjects => ["a","b/c"]
        GET /schemas/ids/2/versions => [{"subject":"a","version":2}]
        GET /subjects/a/versions/-1/referencedby => [3]
        GET /subjects/a/versions/3 => 40402
        GET /subjects/a/versions/0 => 42202
        GET /subjects/:.other:a/versions => 42205
        GET /associations/resources/-/a => 404
        DELETE /subjects/a => 42206
        DELETE /subjects/l?permanent=True => 40405
        DELETE /subjects/l/versions/1?permanent=true => 40407
        DELETE /subjects/l/versions/latest => 1
        DELETE /subjects/l/versions/1 => 40406
        DELETE /subjects/a => [1,2]
        DELETE /subjects/a => 40404
        GET /subjects => ["b/c"]
        GET /subjects?deleted_only=True => ["a","l"]
        GET /subjects?deleted=true&subjectPrefix=a => ["a"]
        GET /schemas/ids/3/schema => {"items":"R","type":"array"}
        DELETE /subjects/a?permanent=true => 42206
        DELETE /subjects/l?permanent=true => [1]
        DELETE /subjects/a?permanent=true => [1,2]
        GET /schemas/ids/3 => 40403
        GET /schemas/ids/1/subjects?deleted=true => ["b/c"]"#,
    )
    .await;
    // The same text and reference, whose version has become another schema.
    for (subject, body, id) in [
        ("a", record(&["y", "z"]), 4),
        ("a", record(&["y"]), 5),
        ("l", list_of("a"), 6),
    ] {
        assert_eq!(at.add(subject, body).await["id"], id);
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn each_compatibility_level_checks_the_right_versions_in_the_right_direction() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    at.send("PUT /config", json!({ "compatibility": "NONE" }))
        .await;
    at.add("s", record(&["a"])).await;
    at.add("s", record(&["b"])).await;
    at.expect("GET /config/s => 40408").await;
    for (level, verdicts) in [
        ("NONE", [true, true, true]),
        ("BACKWARD", [true, true, false]),
        ("BACKWARD_TRANSITIVE", [true, false, false]),
        ("FORWARD", [false, true, true]),
        ("FORWARD_TRANSITIVE", [false, false, true]),
        ("FULL", [false, true, false]),
        ("FULL_TRANSITIVE", [false, false, false]),
    ] {
        at.send("PUT /config/s", json!({ "compatibility": level }))
            .await;
        for (fields, result) in [&[][..], &["b"], &["a", "b"]].into_iter().zip(verdicts) {
            let got = at
                .send("POST /compatibility/subjects/s/versions", record(fields))
                .await;
            assert_eq!(got["is_compatible"], result, "{level} {fields:?}");
        }
    }
    let refused = at.add("s", record(&["b", "price"])).await.to_string();
    assert!(
        ["409", "price", "default"]
            .iter()
            .all(|word| refused.contains(word)),
        "{refused}"
    );
    assert_eq!(
        at.send("PUT /config", json!({ "compatibility": "SOME" }))
            .await["error_code"],
        42203
    );
    // Each is compatible with an empty subject, and none with another.
    at.expect(r#"DELETE /config => {"compatibilityLevel":"NONE"}"#)
        .await;
    join_all(["a", "b", "c", "d"].map(|field| at.add("raced", record(&[field])))).await;
    at.expect(
        "GET /subjects/raced/versions => [1]\nDELETE /subjects/s => [1,2]\nGET /config/s => 40408",
    )
    .await;
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_change_that_alters_values_is_refused_in_two_steps_too_until_it_is_made_on_purpose() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    let long = |logical: &str| {
        let schema = json!({ "type": "long", "logicalType": logical });
        json!({ "schema": schema.to_string() })
    };
    let proto = |fields: &str| {
        let schema = format!("syntax = 'proto3'; message A {{ {fields} }}");
        json!({ "schema": schema, "schemaType": "PROTOBUF" })
    };
    let plain = json!({ "schema": "\"long\"" });
    let times = [long("timestamp-millis"), plain, long("timestamp-micros")];
    let numbers = ["int64 a = 1;", "bool b = 2;", "sint64 c = 1;"].map(proto);
    for (subject, [first, between, last]) in [("times", times), ("numbers", numbers)] {
        for accepted in [first, between] {
            assert!(at.add(subject, accepted).await["id"].is_number());
        }
        let refused = at.add(subject, last).await.to_string();
        assert!(refused.contains("cannot read version 1"), "{refused}");
    }

    at.send("PUT /config/numbers", json!({ "compatibility": "NONE" }))
        .await;
    assert!(at.add("numbers", proto("sint64 c = 1;")).await["id"].is_number());
    at.send(
        "PUT /config/numbers",
        json!({ "compatibility": "BACKWARD" }),
    )
    .await;
    let later = at.add("numbers", proto("sint64 c = 1; bool d = 3;")).await;
    assert!(later["id"].is_number(), "{later}");
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_schema_registry_honours_the_configured_compatibility_level_and_query_parameters() {
    let broker = EmbeddedBroker::start_with(|config| config.schemas.compatibility = Level::Forward);
    let broker = broker.await.unwrap();
    let at = At::of(&broker);
    at.expect(
        r#"GET /config => {"compatibilityLevel":"FORWARD"}
        GET /schemas/types => ["JSON","PROTOBUF","AVRO"]"#,
    )
    .await;
    at.add("s", record(&["a"])).await;
    assert_eq!(at.add("s", record(&["a", "price"])).await["id"], 2);
    assert_eq!(at.add("s", record(&[])).await["error_code"], 409);
    at.add("t", record(&[])).await;
    for (query, ids) in [("", json!([1, 2, 3])), ("?latestOnly=true", json!([2, 3]))] {
        let all = at.send(&format!("GET /schemas{query}"), Value::Null).await;
        let got = all.as_array().unwrap().iter().map(|one| one["id"].clone());
        assert_eq!(got.collect::<Value>(), ids);
    }
    let line = "POST /compatibility/subjects/s/versions/latest";
    let brief = at.send(line, record(&["a"])).await;
    assert_eq!(brief, json!({ "is_compatible": false }));
    for (body, reason) in [
        (record(&["a"]), "price"),
        (json!({ "schema": "{" }), "not JSON"),
    ] {
        let got = at.send(&format!("{line}?verbose=true"), body).await;
        assert_eq!(got["is_compatible"], false);
        assert!(got["messages"][0].to_string().contains(reason), "{got}");
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_refused_schema_registration_leaves_the_registry_unchanged() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    at.add("s", record(&[])).await;
    at.send("PUT /mode/fixed", json!({ "mode": "READONLY" }))
        .await;
    at.send("PUT /mode/new", json!({ "mode": "IMPORT" })).await;
    let before = at.send("GET /highwater/state", Value::Null).await;
    let deep = format!(
        r#"{}"int"{}"#,
        r#"{"type":"array","items":"#.repeat(65),
        "}".repeat(65)
    );
    let many = vec![list_of("s")["references"][0].clone(); 101];
    for (subject, body, code) in [
        ("t", documented(1 << 20), 42201),
        ("t", json!({ "schema": deep }), 42201),
        ("t", with(list_of("s"), "references", many), 42201),
        ("t", list_of("missing"), 42201),
        ("t", with(record(&[]), "schemaType", "XML"), 42201),
        (
            "t",
            with(
                record(&[]),
                "ruleSet",
                json!({ "domainRules": [{ "type": "ENCRYPT" }] }),
            ),
            42205,
        ),
        ("t", with(record(&[]), "id", 7), 42205),
        ("fixed", record(&[]), 42205),
        ("t", with(record(&[]), "version", 7), 42201),
        (
            "t",
            with(record(&[]), "metadata", vec![json!({}); 20_000]),
            42201,
        ),
        ("new", with(record(&[]), "id", i32::MAX), 42205),
        ("new", record(&[]), 42205),
        ("new", with(record(&["other"]), "id", 1), 42205),
        (&"t".repeat(256), record(&[]), 42208),
    ] {
        assert_eq!(
            at.add(subject, body.clone()).await["error_code"],
            code,
            "{:.200}",
            body.to_string()
        );
    }
    assert_eq!(at.send("GET /highwater/state", Value::Null).await, before);
    assert_eq!(
        at.add("new", with(record(&["a"]), "id", 5000)).await["id"],
        5000
    );
    let numbered = json!({ "properties": { "confluent:version": "1" } });
    assert_eq!(
        at.add("t", with(record(&["b"]), "metadata", numbered))
            .await["id"],
        5001
    );
    at.send("PUT /highwater/state", json!({ "nextId": 9000 }))
        .await;
    assert_eq!(at.add("u", record(&["c"])).await["id"], 9000);
    broker.shutdown().await.unwrap();
}

/// A JSON Schema that refers to one subject under `count` names.
fn referring(subject: &str, count: usize) -> Value {
    let one = |n| json!({ "name": format!("{subject}{n}"), "subject": subject, "version": 1 });
    json!({ "schemaType": "JSON", "schema": "{}", "references": Vec::from_iter((0..count).map(one)) })
}

#[tokio::test]
async fn transitive_schema_references_are_limited_and_remote_urls_are_never_fetched() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let url = format!("http://{}/a.json", server.local_addr().unwrap());
    let plain = |schema: Value| json!({ "schemaType": "JSON", "schema": schema.to_string() });
    let linked = plain(json!({ "$ref": url }));
    let named = json!([{ "name": url, "subject": "leaf", "version": 1 }]);
    let ninth = plain(json!({ "title": "x".repeat((8 << 20) / 9) }));
    for (subject, body) in [
        ("leaf", plain(json!({}))),
        ("wide", referring("leaf", 99)),
        ("hundred", referring("wide", 1)),
        ("ninth", ninth),
        ("linked", with(linked.clone(), "references", named)),
    ] {
        let got = at.add(subject, body).await;
        assert!(got["id"].is_u64(), "{subject}: {got}");
    }
    let before = at.send("GET /highwater/state", Value::Null).await;
    for (body, reason) in [
        (referring("hundred", 1), "more than 100 schemas"),
        (referring("ninth", 9), "8 MiB in all"),
        (linked, "neither the schema nor its references"),
    ] {
        let got = at.add("t", body).await;
        assert_eq!(got["error_code"], 42201, "{reason}");
        assert!(got.to_string().contains(reason), "{got}");
    }
    assert_eq!(at.send("GET /highwater/state", Value::Null).await, before);
    assert!(server.accept().is_err(), "the URL was fetched");
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_stored_hash_of_a_schema_never_changes() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let schema =
        json!({ "schemaType": "JSON", "schema": r#"{ "minimum": 0.10, "maximum": 1e21 }"# });
    let added = At::of(&broker).add("s", schema).await;
    assert_eq!(added["guid"], "c66199a4-6667-fd28-20a3-f01dd4596fce");
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_schema_too_large_to_forward_between_brokers_is_refused() {
    let broker = EmbeddedBroker::start_with(|config| {
        config.network.frame_bytes_max = 1 << 20;
        config.topic_defaults.max_message_bytes = 512 << 10;
    });
    let broker = broker.await.unwrap();
    let refused = At::of(&broker)
        .add("s", documented(1_000_000))
        .await
        .to_string();
    assert!(refused.contains("network.frame.bytes.max"), "{refused}");
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn access_to_a_subject_is_authorized_by_the_acls_of_its_topic() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let [admin, ann] = [administrator(), user("ann")].map(|one| At::new(world.shared(), one));
    for (subject, body) in [
        ("base", record(&[])),
        ("t-value", list_of("base")),
        ("secret", record(&["a"])),
    ] {
        let id = &admin.add(subject, body).await["id"];
        admin
            .send(&format!("GET /schemas/ids/{id}"), Value::Null)
            .await;
    }
    ann.expect(
        "GET /schemas => []\nGET /schemas/ids/2 => 40403\nGET /subjects/base/versions/1 => 40301",
    )
    .await;
    world.allow("User:ann", Describe, Topic, "t").await;
    for line in [
        "GET /schemas/ids/1",
        "GET /schemas/ids/2",
        "GET /subjects/base/versions/1",
    ] {
        assert!(
            ann.send(line, Value::Null).await["schema"].is_string(),
            "{line}"
        );
    }
    ann.expect(
        r#"GET /subjects => ["t-value"]
        GET /schemas/ids/3 => 40403
        GET /subjects/secret/versions => 40301
        GET /subjects/absent/versions => 40301
        GET /config/secret => 40301
        POST /subjects/secret => 40301
        POST /compatibility/subjects/secret/versions => 40301
        PUT /config => 40301
        GET /highwater/state => 40301
        PUT /highwater/state => 40301"#,
    )
    .await;
    for (operation, line, body) in [
        (Write, "POST /subjects/t-key/versions", record(&[])),
        (Delete, "DELETE /subjects/t-key", Value::Null),
        (AlterConfigs, "PUT /mode/t-key", json!({ "mode": "IMPORT" })),
    ] {
        assert_eq!(
            ann.send(line, body.clone()).await["error_code"],
            40301,
            "{line}"
        );
        world.allow("User:ann", operation, Topic, "t").await;
        assert_eq!(ann.send(line, body).await.get("error_code"), None, "{line}");
    }
    assert_eq!(
        ann.add("t-key", with(record(&[]), "id", 9)).await["error_code"],
        40301
    );
    assert_eq!(
        ann.add("t-value", list_of("secret")).await["error_code"],
        40301
    );
    world.broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_registry_request_is_authorized_as_the_original_caller() {
    let (_certificates, pki) = authority();
    let (cluster, _) = closed_pair(&pki).await;
    for index in 0..2 {
        let admin = At::of(cluster.broker(index));
        assert_eq!(admin.add("s", record(&[])).await["id"], 1);
        At::new(&admin.0, user("ann"))
            .expect("GET /subjects => []\nDELETE /subjects/s => 40301")
            .await;
        for (line, status) in [
            ("GET /subjects/s/versions/1", 200),
            ("DELETE /subjects/s", 403),
        ] {
            assert_eq!(
                call(&admin.0, None, request(line, &Value::Null))
                    .await
                    .status,
                status
            );
        }
    }
    cluster.shutdown().await.unwrap();
}

fn coordinator(cluster: &EmbeddedCluster) -> usize {
    let leads = |index: &usize| {
        !At::of(cluster.broker(*index))
            .0
            .coordinators
            .schemas()
            .all()
            .is_empty()
    };
    (0..cluster.len()).find(leads).unwrap()
}

/// Kills one of three brokers while callers register at the others. Returns the acknowledged ids with their requests.
async fn kill_amid_registrations(cluster: &mut EmbeddedCluster, lost: usize) -> Vec<(u64, Value)> {
    let (sent, is_killed) = (Cell::new(0_u32), Cell::new(false));
    let acknowledged = RefCell::new(Vec::<(u64, Value)>::new());
    let callers = [1, 2, 1, 2].map(|step| At::of(cluster.broker((lost + step) % 3)));
    let register = async |at: At| {
        while !is_killed.get() {
            let name = format!("f{}", sent.replace(sent.get() + 1));
            let body = record(&[name.as_str()]);
            // A slow failover may outlast a request.
            if let Some(id) = at.add(&name, body.clone()).await["id"].as_u64() {
                acknowledged.borrow_mut().push((id, body));
            }
        }
    };
    let kill = async {
        eventually("registrations", async || acknowledged.borrow().len() >= 8).await;
        cluster.kill(lost).await.unwrap();
        is_killed.set(true);
    };
    tokio::join!(join_all(callers.map(&register)), kill);
    acknowledged.take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registered_schema_is_readable_on_every_broker_and_survives_coordinator_failover() {
    let mut cluster = EmbeddedCluster::start(3).await.unwrap();
    let at = |cluster: &EmbeddedCluster, index: usize| At::of(cluster.broker(index % 3));
    for (index, name) in ["a", "b", "c"].into_iter().enumerate() {
        let id = &at(&cluster, index).add(name, record(&[name])).await["id"];
        at(&cluster, index + 1)
            .expect(&format!("GET /schemas/ids/{id}/subjects => [\"{name}\"]"))
            .await;
    }
    let large = documented(900_000);
    assert_eq!(at(&cluster, 0).add("large", large.clone()).await["id"], 4);
    let lost = coordinator(&cluster);
    let acknowledged = kill_amid_registrations(&mut cluster, lost).await;
    let other = at(&cluster, lost + 1);
    eventually("a new coordinator", async || {
        other.send("GET /subjects", Value::Null).await.is_array()
    })
    .await;
    assert_eq!(other.add("c", record(&["c"])).await["id"], 3);
    assert!(other.add("d", record(&["d"])).await["id"].as_u64() > Some(BLOCK.into()));
    assert!(other.send("GET /schemas/ids/4", Value::Null).await["schema"] == large["schema"]);
    for (id, body) in acknowledged {
        let line = format!("GET /schemas/ids/{id}");
        for index in [lost + 1, lost + 2] {
            let got = at(&cluster, index).send(&line, Value::Null).await;
            assert_eq!(got["schema"], body["schema"], "{line}: {got}");
        }
    }
    drop(other);
    cluster.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schema_registry_cut_off_from_the_controller_serves_only_cached_schemas() {
    let mut cluster = EmbeddedCluster::start(2).await.unwrap();
    At::of(cluster.broker(0))
        .add("s", json!({ "schema": r#"{"type":"string"}"# }))
        .await;
    let index = coordinator(&cluster);
    let (at, cached) = (
        At::of(cluster.broker(index)),
        r#"GET /schemas/ids/1/schema => "string""#,
    );
    at.expect(cached).await;
    cluster.kill(1 - index).await.unwrap();
    at.0.cluster.lease.end();
    let unknown = request("GET /schemas/ids/2", &Value::Null);
    assert_eq!(
        coordinate(&at.0, &at.1, &unknown)
            .await
            .unwrap_err()
            .status(),
        503
    );
    at.expect(cached).await;
    drop(at);
    cluster.kill(index).await.unwrap();
}
