//! Records with schemas, and the pages of the registry.

mod queues;
mod registering;
mod sending;
mod times;

use highwater_client::{Client, NewTopic, ProducerRecord};
use highwater_registry::Registry;
use highwater_schemas::rest::{Api as _, Entry, escape};
use serde_json::{Value, json};

use super::logins::{Closed, PASSWORD, logged_in};
use super::reading::attributes;
use super::{Browser, console_of, create, one_broker};
use crate::address;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"who","type":"string"},{"name":"n","type":"int"}]}"#;
const ADA: &str = r#"{"who":"Ada","n":21}"#;
const ADA_IN_AVRO: &[u8] = b"\x06Ada\x2a";

async fn register(client: &Client, subject: &str, body: Value) -> i32 {
    let target = format!("/subjects/{}/versions", escape(subject));
    let entry: Entry = Registry::of(client)
        .call("POST", &target, body)
        .await
        .unwrap();
    entry.id.unwrap()
}

fn framed(id: i32, body: &[u8]) -> Vec<u8> {
    [&[0], &id.to_be_bytes()[..], body].concat()
}

fn record(id: i32, body: &[u8]) -> ProducerRecord {
    ProducerRecord::new("t", framed(id, body))
}

async fn fill(client: &Client, records: impl IntoIterator<Item = ProducerRecord>) {
    create(client, NewTopic::new("t").partitions(1)).await;
    for ack in client.producer().build().send_all(records).await {
        ack.unwrap();
    }
}

/// A field of all lines of a search that have it.
async fn search(browser: &Browser, filter: &str, field: &str) -> Vec<Value> {
    let path = address::with(
        "/topics/t/records?decode=1&order=oldest&limit=1000",
        &[("where", filter)],
    );
    let text = browser.get(&path).await.text();
    let lines = text.lines().map(|line| line.parse::<Value>().unwrap());
    lines.filter_map(|line| line.get(field).cloned()).collect()
}

#[tokio::test]
async fn records_of_all_formats_are_shown_and_searched_as_json() {
    let (broker, client) = one_broker().await;
    let proto = "syntax = \"proto3\"; message Order { string who = 1; int32 n = 2; }";
    let avro = register(&client, "t-value", json!({"schema": ORDER})).await;
    let key = register(&client, "t-key", json!({"schema": "\"string\""})).await;
    let proto = register(
        &client,
        "p",
        json!({"schema": proto, "schemaType": "PROTOBUF"}),
    )
    .await;
    let any = register(&client, "j", json!({"schema": "{}", "schemaType": "JSON"})).await;
    let entry: Entry = Registry::of(&client)
        .get("/subjects/t-value/versions/1")
        .await
        .unwrap();
    let guid = entry.guid.unwrap();
    let header = u128::from_str_radix(&guid.replace('-', ""), 16).unwrap();
    let header = [&[1], &header.to_be_bytes()[..]].concat();
    let records = [
        record(avro, ADA_IN_AVRO).key(framed(key, b"\x04c7")),
        record(proto, b"\0\x0a\x03Ada\x10\x15"),
        record(any, ADA.as_bytes()),
        ProducerRecord::new("t", ADA_IN_AVRO).header("__value_schema_id", header),
        record(avro, b"\x06Bob\x02"),
        record(9999, b"lost"),
        record(avro, b"\x7e"),
    ];
    fill(&client, records).await;
    let console = console_of([broker.address()]);
    let browser = Browser::new(&console);
    assert_eq!(search(&browser, "$.n > 20", "value").await, [ADA; 4]);
    assert_eq!(search(&browser, "21", "offset").await, [0, 1, 2, 3]);
    assert_eq!(search(&browser, "key = c7", "offset").await, [0]);
    assert_eq!(search(&browser, "lost", "offset").await, [5]);
    let reasons = search(&browser, "nowhere", "undecoded").await;
    assert!(reasons[0].to_string().contains("not found"), "{reasons:?}");

    for (path, words) in [
        ("records", r#"\u0006Ada*""#),
        ("0/0", "\"n\": 21"),
        ("0/0", &format!("Keyc7 · schema {key}")),
        ("0/0?view=hex", "06 41 64 61 2a"),
        ("0/3", &format!("schema {guid}")),
        ("0/5", "Not decoded: "),
        ("0/5", "00 00 00 27 0f"),
        ("0/6", "Not decoded: "),
    ] {
        browser
            .get(&format!("/topics/t/{path}"))
            .await
            .says(200, words);
    }
    assert_eq!(
        browser.get("/topics/t/0/0/value").await.body,
        framed(avro, ADA_IN_AVRO)
    );
    browser
        .get(&format!("/schemas/ids/{guid}"))
        .await
        .says(200, "\"Order\"");
    browser
        .get(&format!("/schemas/ids/{avro}"))
        .await
        .says(200, "t-value, version 1");
}

#[tokio::test]
async fn values_are_still_decoded_when_many_keys_resemble_unknown_schema_ids() {
    let (broker, client) = one_broker().await;
    let id = register(&client, "t-value", json!({"schema": ORDER})).await;
    let binary = (1..=500).map(|n| ProducerRecord::new("t", "").key(framed(id + 1000 + n, b"")));
    let last = record(id, ADA_IN_AVRO).key(framed(id, ADA_IN_AVRO));
    fill(&client, binary.chain([last])).await;
    let console = console_of([broker.address()]);
    let keys = search(&Browser::new(&console), "$.n = 21", "key").await;
    let stored = String::from_utf8(framed(id, ADA_IN_AVRO)).unwrap();
    assert_eq!(keys, [stored], "the look-ups for keys are used up");
}

#[tokio::test]
async fn the_subject_page_shows_schema_versions_references_and_diffs() {
    let (broker, client) = one_broker().await;
    let console = console_of([broker.address()]);
    let browser = Browser::new(&console);
    browser.get("/schemas").await.says(200, "No schemas yet");
    let odd = "<img src=x>/../?#";
    register(&client, odd, json!({"schema": ORDER})).await;
    let references = json!([{"name": "Order", "subject": odd, "version": 1}]);
    for schema in [r#"["int","Order"]"#, r#"["long","Order"]"#] {
        register(
            &client,
            "s",
            json!({"schema": schema, "references": references}),
        )
        .await;
    }
    let page = browser.get("/schemas/s").await;
    page.says(200, "CompatibilityBACKWARD");
    page.says(200, &format!("Order: {odd}, version 1"));
    page.says(200, "-   \"int\",\n+   \"long\",\n");
    let first = browser.get("/schemas/s?version=1").await;
    first.says(200, "\"int\"");
    assert!(!first.words().contains("Changes since"));
    browser
        .get("/schemas?q=z")
        .await
        .says(200, "No subject matches");
    for path in [
        "none",
        "s?version=3",
        "s?version=1/schema",
        "ids/9999",
        "ids/x",
    ] {
        assert_eq!(
            browser.get(&format!("/schemas/{path}")).await.status,
            404,
            "{path}"
        );
    }
    browser
        .sees("/topics?internal=1", "__highwater_schemas")
        .await;
    assert!(
        !browser
            .get("/topics")
            .await
            .words()
            .contains("__highwater_schemas")
    );
    assert!(browser.crawls().await.contains("/schemas/s?version="));
}

#[tokio::test]
async fn records_are_decoded_only_with_schemas_that_the_user_may_read() {
    let closed = Closed::start().await;
    let id = register(&closed.admin, "secret-value", json!({"schema": ORDER})).await;
    fill(&closed.admin, [record(id, ADA_IN_AVRO)]).await;
    let console = closed.console();
    let admin = logged_in(&console, "admin", PASSWORD).await;
    let shown = admin
        .acts("/access/users/create?name=alice", "alice", &[])
        .await;
    let password = attributes(&shown.text(), "data-copy=\"").remove(0);
    let rule = "/access/rules/add?principal=alice&operation=read&name=";
    admin.does(&format!("{rule}t"), "alice").await;
    let alice = logged_in(&console, "alice", &password).await;

    assert_eq!(search(&admin, "who", "value").await, [ADA]);
    assert!(search(&alice, "who", "value").await.is_empty());
    alice.get("/topics/t/0/0").await.says(200, "Not decoded: ");
    alice.get("/schemas").await.says(200, "No schemas yet");
    assert_eq!(alice.get("/schemas/secret-value").await.status, 403);
    assert_eq!(alice.get(&format!("/schemas/ids/{id}")).await.status, 404);
    admin.does(&format!("{rule}secret"), "alice").await;
    alice.sees("/topics/t/0/0", "\"who\"").await;
}
