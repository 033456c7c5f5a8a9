//! `openapi.json` says what the routes do, and responses are what it says.

use std::collections::BTreeSet;

use super::*;
use crate::admin::routes::{OPENAPI, ROUTES, Route};

fn document() -> Value {
    serde_json::from_str(OPENAPI).unwrap()
}

/// The method, the path and the description of every operation.
fn operations(document: &Value) -> Vec<(String, String, &Value)> {
    let mut operations = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            if method != "parameters" {
                operations.push((method.clone(), path.clone(), operation));
            }
        }
    }
    operations
}

#[test]
fn the_document_lists_exactly_the_routes_of_the_server() {
    let document = document();
    let described = operations(&document).into_iter();
    let described: BTreeSet<_> = described.map(|(method, path, _)| (method, path)).collect();
    let name = |route: &Route| (route.method.to_owned(), route.path.to_owned());
    let routed: BTreeSet<_> = ROUTES.iter().map(name).collect();
    assert_eq!(routed.len(), ROUTES.len(), "a route is there twice");
    assert_eq!(described, routed);
}

#[test]
fn operations_are_fully_described_and_schema_references_resolve() {
    let document = document();
    let mut ids = BTreeSet::new();
    for (method, path, operation) in operations(&document) {
        let id = operation["operationId"].as_str().unwrap();
        assert!(ids.insert(id.to_owned()), "{id} twice");
        assert!(operation["summary"].is_string(), "{method} {path}");
        let responses = operation["responses"].as_object().unwrap();
        assert!(!responses.is_empty(), "{method} {path}");
    }
    let mut used = BTreeSet::new();
    references(&document, &mut used);
    let schemas = document["components"]["schemas"].as_object().unwrap();
    let schemas: BTreeSet<String> = schemas.keys().cloned().collect();
    assert_eq!(used, schemas, "the used and the described schemas");
}

fn references(value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(object) => {
            if let Some(reference) = object.get("$ref").and_then(Value::as_str) {
                let name = reference.strip_prefix("#/components/schemas/").unwrap();
                found.insert(name.to_owned());
            }
            object.values().for_each(|value| references(value, found));
        }
        Value::Array(items) => items.iter().for_each(|value| references(value, found)),
        _ => {}
    }
}

#[tokio::test]
async fn the_admin_server_serves_the_openapi_specification() {
    let served = Served::start().await;
    assert_eq!(served.get("/openapi.json").await.json(), document());
}

#[tokio::test]
async fn responses_conform_to_the_documented_schemas() {
    let served = Served::start().await;
    let new = json!({"name": "a", "partitions": 2, "configs": {"segment.ms": "1d"}});
    let created = served.create(&new).await;
    conforms(&new, "NewTopic");
    conforms(&created.json(), "CreatedTopic");
    let again = served.create(&new).await;
    conforms(&again.json(), "Error");
    let reset = json!({"topics": ["t"], "to": {"offset": 3}});
    let (path, more) = ("/v1/topics/a/replicas", json!({"replicas": 3}));
    let begun = served.send("PUT", path, &more).await;
    assert_eq!(begun.status, 202, "{begun:?}");
    conforms(&more, "NewReplicas");
    conforms(&begun.json(), "ReplicasChange");
    let path = "/v1/groups/a%2Fb%20c/reset";
    let done = served.send("POST", path, &reset).await;
    conforms(&reset, "GroupReset");
    conforms(&done.json(), "ResetOffsets");
    let abort = json!({"topic": "t", "partition": 0, "producer_id": 7});
    conforms(&abort, "HangingAbort");
    let path = "/v1/hanging-transactions/abort";
    let done = served.send("POST", path, &abort).await;
    assert_eq!(done.status, 204, "{done:?}");
    for (path, schema) in [
        ("/healthz", "Health"),
        ("/readyz", "Readiness"),
        ("/v1/limits", "Limits"),
        ("/v1/cluster", "Cluster"),
        ("/v1/cluster/quorum", "Quorum"),
        ("/v1/cluster/moves", "Moves"),
        ("/v1/topics", "Topics"),
        ("/v1/topics/a", "Topic"),
        ("/v1/topics/b", "Error"),
        ("/v1/groups", "Groups"),
        ("/v1/groups/a%2Fb%20c", "Group"),
        ("/v1/groups/b", "Error"),
        ("/v1/transactions", "Transactions"),
        ("/v1/transactions/x", "Transaction"),
        ("/v1/transactions/y", "Error"),
        ("/v1/hanging-transactions", "HangingTransactions"),
        ("/nothing", "Error"),
    ] {
        conforms(&served.get(path).await.json(), schema);
    }
    served.backend.be(ReadinessView {
        waits_for: Some("a seed".to_owned()),
        recovery: Some(RecoveryView {
            partitions_done: 0,
            partitions_total: 1,
        }),
        ..readiness(Status::Recovering)
    });
    conforms(&served.get("/readyz").await.json(), "Readiness");
}

pub(super) fn conforms(value: &Value, schema: &str) {
    let document = document();
    let schemas = &document["components"]["schemas"];
    check(value, &schemas[schema], schemas, schema);
}

/// As much of JSON Schema as the document uses.
fn check(value: &Value, schema: &Value, schemas: &Value, at: &str) {
    if let Some(reference) = schema["$ref"].as_str() {
        let name = reference.rsplit('/').next().unwrap();
        return check(value, &schemas[name], schemas, at);
    }
    let types: Vec<&str> = match &schema["type"] {
        Value::String(one) => vec![one],
        Value::Array(some) => some.iter().filter_map(Value::as_str).collect(),
        _ => panic!("{at} has no type"),
    };
    let actual = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_u64() || number.is_i64() => "integer",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let is_allowed = types.contains(&actual);
    assert!(is_allowed, "{at}: {actual} is none of {types:?}");
    if let Some(allowed) = schema["enum"].as_array() {
        assert!(allowed.contains(value), "{at}: {value}");
    }
    if let Some(items) = value.as_array() {
        for (place, item) in items.iter().enumerate() {
            check(item, &schema["items"], schemas, &format!("{at}[{place}]"));
        }
    }
    let Some(object) = value.as_object() else {
        return;
    };
    for required in schema["required"].as_array().into_iter().flatten() {
        let key = required.as_str().unwrap();
        assert!(object.contains_key(key), "{at} lacks {required}");
    }
    for (key, value) in object {
        let at = format!("{at}.{key}");
        match (&schema["properties"][key], &schema["additionalProperties"]) {
            (Value::Null, others @ Value::Object(_)) => check(value, others, schemas, &at),
            (Value::Null, _) => panic!("{at} is not described"),
            (schema, _) => check(value, schema, schemas, &at),
        }
    }
}
