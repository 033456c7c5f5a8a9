//! One schema in several spellings, and stored schemas that a new registration would not produce.

use highwater_schemas::{Schema, SchemaType};
use ring::digest::{SHA256, digest};
use uuid::Uuid;

use super::*;

const EVENT_TEXT: &str = r#"syntax = "proto3";
message Event {
  map<string, string> labels = 1;
  message Deposit { int64 deposited = 1; }
  message Withdrawal { int64 withdrawn = 1; }
}"#;
/// The same as a descriptor, in which the map's entry is the first of the nested messages.
const EVENT_DESCRIPTOR: &str = "\
    CgtldmVudC5wcm90byKZAQoFRXZlbnQSIgoGbGFiZWxzGAEgAygLMhIuRXZlbnQuTGFiZWxzRW50cnkaLQoLTGFiZWxzRW50cnkS\
    CwoDa2V5GAEgASgJEg0KBXZhbHVlGAIgASgJOgI4ARocCgdEZXBvc2l0EhEKCWRlcG9zaXRlZBgBIAEoAxofCgpXaXRoZHJhd2Fs\
    EhEKCXdpdGhkcmF3bhgBIAEoA2IGcHJvdG8z";

fn avro(schema: &Value) -> Value {
    json!({ "schema": schema.to_string() })
}

fn protobuf(text: &str) -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": text })
}

fn schema_in(entry: &Value) -> Value {
    serde_json::from_str(entry["schema"].as_str().unwrap()).unwrap()
}

/// [`list_of`] with its reference written out.
fn written_out(field: &str) -> Value {
    avro(&json!({ "type": "array", "items": schema_in(&record(&[field])) }))
}

#[tokio::test]
async fn json_schemas_whose_integers_round_to_one_float_get_different_ids() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    for (subject, limit, id) in [
        ("a", "100000000000000000000", 1),
        ("b", "100000000000000000001", 2),
        ("c", "1e20", 1),
        ("d", "100000000000000000001", 2),
    ] {
        let schema = format!("{{\"maximum\":{limit}}}");
        let body = json!({ "schemaType": "JSON", "schema": schema });
        let got = at.add(subject, body).await;
        assert_eq!(outcome(&got), format!("version 1, id {id}"), "{subject}");
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_avro_schema_is_found_with_its_references_written_out_and_the_reverse() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    at.add("base", record(&["a"])).await;
    for (subject, first, twin) in [
        ("referring", list_of("base"), written_out("a")),
        ("whole", written_out("a"), list_of("base")),
    ] {
        let added = at.add(subject, first).await;
        assert_eq!(added["version"], 1);
        let line = format!("POST /subjects/{subject}");
        assert_eq!(
            outcome(&at.send(&line, twin.clone()).await),
            outcome(&added)
        );
        assert_eq!(outcome(&at.add(subject, twin).await), outcome(&added));
        assert_eq!(outcome(&at.send(&line, written_out("b")).await), "40403");
    }
    for (subject, body) in [("referring", written_out("a")), ("whole", list_of("base"))] {
        let got = at.add(subject, with(body, "version", 2)).await;
        assert_eq!(
            outcome(&got),
            "version 2, id 2",
            "{subject} has the reference"
        );
    }
    at.expect("DELETE /subjects/referring => [1,2]").await;
    let hidden = at
        .send("POST /subjects/referring?deleted=true", written_out("a"))
        .await;
    assert_eq!(outcome(&hidden), "version 2, id 2");
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn every_route_with_a_format_writes_references_out() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    at.add("base", record(&["price"])).await;
    let added = at.add("l", list_of("base")).await;
    let by_guid = format!("GET /schemas/guids/{}", added["guid"].as_str().unwrap());
    for line in [
        "GET /schemas/ids/2",
        "GET /schemas/ids/2/schema",
        by_guid.as_str(),
        "GET /subjects/l/versions/1",
        "GET /subjects/l/versions/latest/schema",
        "POST /subjects/l",
        "POST /subjects/l/versions",
    ] {
        for (query, expected) in [
            ("?format=resolved", written_out("price")),
            ("", list_of("base")),
        ] {
            let got = at.send(&format!("{line}{query}"), list_of("base")).await;
            let schema = if line.ends_with("/schema") {
                got
            } else {
                schema_in(&got)
            };
            assert_eq!(schema, schema_in(&expected), "{line}{query}");
        }
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_stored_schema_keeps_its_id_although_a_new_one_would_be_refused_or_respelled() {
    let source = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&source);
    let of_fields =
        |fields: Value| avro(&json!({ "type": "record", "name": "R", "fields": fields }));
    let size = json!({ "type": "enum", "name": "Size", "symbols": ["S"] });
    let unknown_order = of_fields(json!([{ "name": "a", "type": "int", "order": "asc" }]));
    let defined_twice =
        of_fields(json!([{ "name": "a", "type": size }, { "name": "b", "type": size }]));
    for line in [
        "POST /subjects/s/versions",
        "POST /compatibility/subjects/s/versions",
    ] {
        assert_eq!(
            outcome(&at.send(line, unknown_order.clone()).await),
            "42201"
        );
    }
    let stored = [(5, unknown_order), (6, defined_twice)];
    for (id, body) in &stored {
        let line = format!("POST /subjects/s{id}/versions?import=true");
        at.send(&line, with(body.clone(), "id", *id)).await;
    }
    let target = restored(&at).await;
    let at = At::of(&target);
    for (id, body) in stored {
        for path in [
            format!("s{id}"),
            format!("s{id}/versions"),
            format!("other{id}/versions"),
        ] {
            let got = at
                .send(&format!("POST /subjects/{path}"), body.clone())
                .await;
            assert_eq!(outcome(&got), format!("version 1, id {id}"), "{path}");
        }
        let line = format!("POST /compatibility/subjects/s{id}/versions");
        assert_eq!(at.send(&line, body).await["is_compatible"], true);
    }
    source.shutdown().await.unwrap();
    target.shutdown().await.unwrap();
}

/// The hash, and so the GUID, that release 0.2.0 gives a Protobuf schema without references.
fn earlier_guid(text: &str) -> String {
    let parsed = Schema::parse(SchemaType::Protobuf, text, &[]).unwrap();
    let mut hashed = b"PROTOBUF\n".to_vec();
    hashed.extend(
        parsed
            .earlier_normal_form()
            .unwrap_or_else(|| parsed.normal_form()),
    );
    let hash = digest(&SHA256, &hashed);
    Uuid::from_slice(&hash.as_ref()[..16]).unwrap().to_string()
}

#[tokio::test]
async fn a_hash_of_the_earlier_normal_form_is_shared_by_look_ups_but_not_by_registrations() {
    let guid = earlier_guid(EVENT_TEXT);
    assert_eq!(guid, "59b67a35-28b9-980b-6e8a-21b49b27dd7d");
    assert_eq!(guid, earlier_guid(EVENT_DESCRIPTOR));
    for (stored, other) in [
        (EVENT_TEXT, EVENT_DESCRIPTOR),
        (EVENT_DESCRIPTOR, EVENT_TEXT),
    ] {
        let source = EmbeddedBroker::start().await.unwrap();
        let at = At::of(&source);
        let imported = with(with(protobuf(stored), "id", 1), "guid", guid.as_str());
        at.send("POST /subjects/stored/versions?import=true", imported)
            .await;
        assert_eq!(
            outcome(&at.send("POST /subjects/stored", protobuf(other)).await),
            "version 1, id 1"
        );
        assert_ne!(at.add("other", protobuf(other)).await["guid"], guid);
        let target = restored(&at).await;
        for broker in [source, target] {
            let at = At::of(&broker);
            for (subject, text, id) in [
                ("stored", stored, 1),
                ("other", other, 2),
                ("new", stored, 1),
            ] {
                let got = at.add(subject, protobuf(text)).await;
                assert_eq!(outcome(&got), format!("version 1, id {id}"), "{subject}");
            }
            broker.shutdown().await.unwrap();
        }
    }
}

/// The body of an import that stores a schema as release 0.2.0 does.
fn stored_earlier(text: &str, id: i32) -> Value {
    with(
        with(protobuf(text), "id", id),
        "guid",
        earlier_guid(text).as_str(),
    )
}

#[tokio::test]
async fn two_orders_of_a_text_that_are_stored_under_two_ids_each_keep_their_own() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    let map_first = "message T { map<bool, bool> m = 1; message A {} }";
    let map_last = "message T { message A {} map<bool, bool> m = 1; }";
    let stored = [(1, map_first), (2, map_last)];
    for (id, text) in stored {
        let body = with(stored_earlier(text, id), "version", id);
        at.send("POST /subjects/both/versions?import=true", body)
            .await;
    }
    for (id, text) in stored {
        let again = at.add("both", protobuf(text)).await;
        assert_eq!(outcome(&again), format!("version {id}, id {id}"));
        assert_eq!(at.add(&format!("new{id}"), protobuf(text)).await["id"], id);
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn with_normalize_the_entries_that_a_text_spells_out_do_not_count() {
    let spelled = EVENT_TEXT.replace(
        "map<string, string> labels = 1;",
        "repeated LabelsEntry labels = 1;
        message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }",
    );
    let spelled = spelled.as_str();
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    let counted = at.add("s", protobuf(spelled)).await;
    let line = "POST /subjects/s/versions?normalize=true";
    let normalized = at.send(line, protobuf(spelled)).await;
    assert_eq!(normalized["version"], 2);
    for (text, expected) in [
        (spelled, &normalized),
        (EVENT_TEXT, &normalized),
        (EVENT_DESCRIPTOR, &counted),
    ] {
        let found = at
            .send("POST /subjects/s?normalize=true", protobuf(text))
            .await;
        assert_eq!(outcome(&found), outcome(expected));
    }
    broker.shutdown().await.unwrap();

    for stored in [spelled, EVENT_TEXT] {
        let broker = EmbeddedBroker::start().await.unwrap();
        let at = At::of(&broker);
        at.send(
            "POST /subjects/s/versions?import=true",
            stored_earlier(stored, 7),
        )
        .await;
        let again = at.send(line, protobuf(spelled)).await;
        assert_eq!(outcome(&again), "version 1, id 7");
        broker.shutdown().await.unwrap();
    }
}
