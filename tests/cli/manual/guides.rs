//! The commands of the guides. Each guide assumes one running broker.

use super::Page;
use crate::output::{Text as _, json_lines};

pub(super) const PRODUCING: &str = "docs/guides/PRODUCING.md";
pub(super) const CONSUMING: &str = "docs/guides/CONSUMING.md";
pub(super) const HTTP: &str = "docs/guides/HTTP.md";
pub(super) const TRANSACTIONS: &str = "docs/guides/TRANSACTIONS.md";
pub(super) const QUEUES: &str = "docs/guides/QUEUES.md";
pub(super) const QUEUE_RECIPES: &str = "docs/guides/QUEUE-RECIPES.md";
pub(super) const SCHEMAS: &str = "docs/guides/SCHEMAS.md";

#[test]
fn the_commands_in_the_producing_guide_work_as_documented() {
    let mut page = Page::with_broker(PRODUCING);
    let orders = page.step("produce orders");
    let (_, later) = orders.split_once("ann ordered tea").unwrap();
    later.assert_has("ann ordered honey");

    page.step("durability=synced");
    page.run("highwater topic config clicks get durability")
        .assert_has("synced");

    page.step("produce prices");
    let prices = json_lines(&page.run("highwater consume prices -e --output json"));
    let last = prices.last().unwrap();
    assert_eq!(last["key"], "milk");
    assert!(last["value"].is_null(), "{last}");
}

#[test]
fn the_commands_in_the_consumer_guide_print_the_expected_records() {
    let mut page = Page::with_broker(CONSUMING);
    page.step("produce orders");
    let all = "tea\nmilk\nhoney\n";
    assert_eq!(page.step("-o -1"), format!("{all}milk\nhoney\n{all}"));
    assert_eq!(page.step("--group billing"), all);
    page.step("group reset");
    assert_eq!(page.run("highwater consume orders -g billing -e"), all);
}

#[test]
fn the_produce_and_consume_examples_in_the_transactions_guide_work_as_documented() {
    let mut page = Page::with_broker(TRANSACTIONS);
    page.step("ann:3");
    page.step("carl:2");
    page.step("consume invoices");
    page.step("txn list").assert_has("import");
}

#[test]
fn the_example_commands_in_the_queues_guide_work_as_documented() {
    let mut page = Page::with_broker(QUEUES);
    page.step("queue create mail")
        .assert_has_all(&["ready", "hello", "spam"]);
    page.step("queue work").assert_has("hello");
    page.step("consume mail.dead")
        .assert_has_all(&["spam", "__dlq.errors.group=mail"]);
    page.step("queue dead").assert_has_all(&[
        "exit status 65",
        "LETTERS",
        "1 dead letter selected",
    ]);
    page.step("queue redrive")
        .assert_has_all(&["1 redriven", "spam"]);

    page.step("--order key");
    page.step("queue list")
        .assert_has_all(&["shipping", "mail paused", "mail resumed"]);
    assert!(!page.run("highwater queue list").contains("reminders"));
}

#[test]
fn the_recipes_for_queues_work_as_documented() {
    let mut page = Page::with_broker(QUEUE_RECIPES);
    page.step("--backoff")
        .assert_has("attempt 1\nattempt 2\nattempt 3\n");
    page.step("RETRY_FILE")
        .assert_has_all(&["backing-off", "order 8", "rate limited"]);
    page.step("--delay")
        .assert_has_all(&["sent: welcome", "delayed", "your trial ends"]);

    let ledger = page.step("--order key");
    ledger.assert_has("bob: withdraw");
    let (_, later) = ledger.split_once("ann: open").unwrap();
    later.assert_has("ann: deposit");

    page.step("exit 65").assert_has("resized");
    page.step_until("--by-reason", |reasons| {
        reasons.contains("not an image") && reasons.contains("out of memory")
    });
    page.step("queue discard")
        .assert_has_all(&["1 discarded", "1 redriven", "resized huge.png\n"]);

    page.step("queue describe").assert_has_all(&[
        r#""ready": 250"#,
        r#""leased": 0"#,
        r#""oldest_seconds""#,
        r#""members": []"#,
    ]);
}

#[test]
fn the_commands_in_the_schema_guide_work_as_documented() {
    let mut page = Page::with_broker(SCHEMAS);
    let sale = r#"{"item":"tea"}"#;
    page.step("--schema latest").assert_has(sale);
    page.step("--where").assert_has(sale);
    page.step("exit status");
    page.step("schema diff")
        .assert_has_all(&["sales-value version 2", "price", "FULL"]);
    page.step("schema delete").assert_has(sale);
}

#[test]
fn the_curl_commands_in_the_http_guide_write_the_records_that_it_shows() {
    let mut page = Page::open(HTTP);
    // The addresses of the test are not among the usual exceptions of a proxy.
    page.run("export no_proxy='*'");
    page.step("http.listen");
    page.step("kafka.json.v2");
    page.step("kafka.binary.v2").assert_has(r#""offset":1"#);
    page.step("/v3/clusters").assert_has(r#""error_code":200"#);
    page.step("consume events");
}
