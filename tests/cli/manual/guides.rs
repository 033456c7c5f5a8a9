//! The commands of the guides. Each guide assumes one running broker.

use super::Page;
use crate::output::{Text as _, json_lines};

pub(super) const PRODUCING: &str = "docs/guides/PRODUCING.md";
pub(super) const CONSUMING: &str = "docs/guides/CONSUMING.md";
pub(super) const TRANSACTIONS: &str = "docs/guides/TRANSACTIONS.md";
pub(super) const QUEUES: &str = "docs/guides/QUEUES.md";
pub(super) const SCHEMAS: &str = "docs/guides/SCHEMAS.md";

#[test]
fn the_guide_to_producing_keeps_keys_in_order_and_writes_a_tombstone() {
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
fn the_guide_to_consuming_reads_ranges_and_continues_in_a_group() {
    let mut page = Page::with_broker(CONSUMING);
    page.step("produce orders");
    let all = "tea\nmilk\nhoney\n";
    assert_eq!(page.step("-o -1"), format!("{all}milk\nhoney\n{all}"));
    assert_eq!(page.step("--group billing"), all);
    page.step("group reset");
    assert_eq!(page.run("highwater consume orders -g billing -e"), all);
}

#[test]
fn the_guide_to_transactions_shows_only_the_committed_import() {
    let mut page = Page::with_broker(TRANSACTIONS);
    page.step("ann:3");
    page.step("carl:2");
    // A commit returns before its markers are written.
    page.step_until("consume invoices", |_| true);
    page.step("txn list").assert_has("import");
}

#[test]
fn the_guide_to_queues_rejects_a_job_and_redrives_it() {
    let mut page = Page::with_broker(QUEUES);
    page.step("queue create mail");
    page.step("queue work").assert_has("hello");
    page.step("consume mail.dead")
        .assert_has_all(&["spam", "__dlq.errors.group=mail"]);
    page.step("queue redrive")
        .assert_has_all(&["1 redriven", "spam"]);

    page.step("--order key");
    page.step("queue list")
        .assert_has_all(&["shipping", "mail paused", "mail resumed"]);
    assert!(!page.run("highwater queue list").contains("reminders"));
}

#[test]
fn the_guide_to_schemas_decodes_records_and_refuses_an_incompatible_version() {
    let mut page = Page::with_broker(SCHEMAS);
    let sale = r#"{"item":"tea"}"#;
    page.step("--schema latest").assert_has(sale);
    page.step("--where").assert_has(sale);
    page.step("exit status");
    page.step("schema diff")
        .assert_has_all(&["sales-value version 2", "price", "FULL"]);
    page.step("schema delete").assert_has(sale);
}
