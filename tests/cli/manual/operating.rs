//! The commands of the pages on tiered storage, mirrors and backups.
//!
//! Each cluster is one broker. A directory stands for a bucket, and a broker's Kafka listener for Kafka.

use highwater_tests::read;
use highwater_tests::waiting::retry;
use serde_json::{Value, json};

use super::{DEFAULT_ADDRESSES, Page, variable};
use crate::output::Text as _;
use crate::shell::SESSION_FOR_SLOW_DISK;

pub(super) const TIERED_STORAGE: &str = "docs/operating/TIERED-STORAGE.md";
pub(super) const MIRROR: &str = "docs/operating/MIRROR.md";
pub(super) const BACKUP: &str = "docs/operating/BACKUP.md";

/// The hosts and paths of the pages, each with what stands for it here.
const PLACES: &[(&str, &str)] = &[
    ("s3://", "file://$HOME/"),
    (" /", " ~/"),
    ("kafka-1:", "127.0.0.1:"),
    ("primary-1:", "127.0.0.1:"),
];

const SET_UP: &str = "## Set it up";
const STANDBY: &str = "## A standby cluster";
const BROKER: &str = "highwater broker";

/// What [`fill`] writes to an empty topic, as [`records`] returns it.
const RECORDS: &str = "0=tea,1=milk,2=honey,";

/// The text of a page before a heading, and after it.
fn halves(path: &str, heading: &str) -> (String, String) {
    let text = read(path);
    let (before, after) = text.split_once(heading).unwrap();
    (before.to_owned(), after.to_owned())
}

fn open(text: &str) -> Page {
    let places = PLACES.iter();
    let text = places.fold(text.to_owned(), |text, (shown, local)| {
        text.replace(shown, local)
    });
    let mut page = Page::of_text(&text);
    set(&mut page, &[SESSION_FOR_SLOW_DISK]);
    page
}

/// Gives settings to all later brokers and commands.
fn set(page: &mut Page, settings: &[&str]) {
    for setting in settings {
        let (key, value) = setting.split_once('=').unwrap();
        page.run(&format!("export {}={value}", variable(key)));
    }
}

/// Starts an empty cluster at `127.0.0.HOST`, with a script whose last command is the broker. Later commands connect to it.
fn start(page: &mut Page, host: u8, script: &str) {
    for address in DEFAULT_ADDRESSES {
        let address = address.replace(".1:", &format!(".{host}:"));
        set(page, &[&address]);
    }
    set(page, &[&format!("data.dir=data-{host}")]);
    page.run(&format!("{} &\nbroker{host}=$!", script.trim()));
    page.run("highwater cluster health --wait healthy --timeout 50s");
}

fn lose_first_cluster(page: &mut Page) {
    page.run("kill -9 $broker1; wait $broker1 || true; rm -r data-1");
}

/// Runs `highwater produce` with these arguments and three records.
fn fill(page: &mut Page, arguments: &str) {
    page.run(&format!(
        "printf '%s\\n' tea milk honey | highwater produce {arguments}"
    ));
}

fn records(page: &mut Page, topic: &str) -> String {
    page.run(&format!("highwater consume {topic} -e -f %o=%v,"))
}

/// Lets the group `billing` stop before the last of the [`RECORDS`] in `orders`.
fn commit(page: &mut Page) {
    page.run("highwater group reset billing --topic orders --to 2 -y");
}

/// Asserts that `orders` takes a record after the [`RECORDS`], and that the group of [`commit`] continues where it stopped.
#[track_caller]
fn assert_applications_continue(page: &mut Page) {
    page.run("echo jam | highwater produce orders");
    assert_eq!(records(page, "orders"), format!("{RECORDS}3=jam,"));
    assert_eq!(
        page.run("highwater consume orders -g billing -e"),
        "honey\njam\n"
    );
}

/// Repeats a command until its JSON is as expected. It may fail until then.
#[track_caller]
fn until_json(page: &mut Page, line: &str, is_so: impl Fn(&Value) -> bool) {
    retry(line, || {
        let output = page.run(&format!("highwater {line} -o json || true"));
        let value: Value = output.parse().unwrap_or_default();
        is_so(&value).then_some(()).ok_or(output)
    });
}

/// Waits until the [`RECORDS`] of a topic are in the store, and no longer on the disk.
#[track_caller]
fn until_evicted(page: &mut Page, topic: &str) {
    until_json(page, &format!("tier status {topic}"), |status| {
        let leader = &status["partitions"][0]["replicas"][0];
        leader["stored_end"] == 3 && leader["local_start"] == 3 && leader["local_bytes"] == 0
    });
}

/// Starts the next block, which is a `mirror run`, and waits until it has caught up.
#[track_caller]
fn start_mirror(page: &mut Page) {
    let block = page.take("mirror run");
    page.run(&format!(
        ": >mirror.log\n{} 2>>mirror.log &",
        block.script.trim()
    ));
    retry("the mirror has caught up", || {
        let log = page.run("cat mirror.log");
        log.contains("caught up").then_some(()).ok_or(log)
    });
}

#[test]
fn the_trial_of_tiered_storage_moves_records_to_the_store_and_reads_them_back() {
    let mut page = open(&halves(TIERED_STORAGE, SET_UP).0);
    start(&mut page, 1, BROKER);
    let script = page.take("produce trial").script;
    // The block ends with `tier status`, which has a finding while a stalled disk delays the claim of the store.
    let script = format!("{} || [ $? = 2 ]\n", script.trim());
    page.run(&format!("{{\n{script}}} <<END\ntea\nmilk\nhoney\nEND\n"))
        .assert_has_all(&["data-1/tier", "trial/0"]);
    until_evicted(&mut page, "trial");
    assert_eq!(records(&mut page, "trial"), RECORDS);
}

#[test]
fn tiered_storage_is_set_up_checked_recovered_and_turned_off_as_documented() {
    let mut page = open(&halves(TIERED_STORAGE, SET_UP).1);
    // With the defaults, the upload would take an hour, the eviction a day, and the recovery ten minutes.
    set(
        &mut page,
        &[
            "tier.upload.interval=100ms",
            "local.retention.ms=1ms",
            "tier.catalog.interval=1s",
        ],
    );
    let broker = page.take("tier.store=file://").script;
    start(&mut page, 1, &broker);
    page.run("highwater topic create clicks");
    fill(&mut page, "clicks");
    page.step("tiered=on");
    fill(&mut page, "orders");
    for topic in ["clicks", "orders"] {
        until_evicted(&mut page, topic);
        assert_eq!(records(&mut page, topic), RECORDS);
    }
    commit(&mut page);
    page.step("tier repair").assert_has("1 partition: 0 faults");
    // This block runs last, because it deletes what the recovery is to bring back.
    let turn_off = page.take("tier drop").script;

    set(&mut page, &["kafka.auto.create.topics=off"]);
    start(&mut page, 2, &broker);
    until_json(&mut page, "tier recover --dry-run", |drill| {
        drill["groups"] == json!(["billing"]) && drill["warnings"] == json!([])
    });
    lose_first_cluster(&mut page);
    page.step("--dry-run").assert_has("would recover 2 topics");
    page.step("tier recover").assert_has("recovered 2 topics");
    page.step("tier check").assert_has("2 partitions: 0 faults");
    assert_eq!(records(&mut page, "clicks"), RECORDS);
    // The next record stays on the disk, so it is the only one that survives `tier drop`.
    page.run("highwater topic config orders set local.retention.ms=1d");
    assert_applications_continue(&mut page);

    page.run(&turn_off)
        .assert_has_all(&["would be off", "is off"]);
    assert_eq!(records(&mut page, "orders"), "3=jam,");
}

#[test]
fn applications_continue_where_they_stopped_after_the_documented_move_from_kafka() {
    let mut page = open(&halves(MIRROR, STANDBY).0);
    start(&mut page, 1, BROKER);
    page.run("highwater topic create orders orders-eu payments clicks");
    fill(&mut page, "orders");
    fill(&mut page, "orders-eu");
    commit(&mut page);

    start(&mut page, 2, BROKER);
    start_mirror(&mut page);
    until_json(
        &mut page,
        "mirror status --from 127.0.0.1:9092",
        |mirrors| (0..3).all(|at| mirrors[at]["lag"] == 0),
    );
    assert_eq!(records(&mut page, "orders-eu"), RECORDS);
    let status = page.step("mirror status");
    status.assert_has_all(&["orders-eu", "payments"]);
    assert!(!status.contains("clicks"), "{status}");
    fill(&mut page, "payments -b 127.0.0.1:7171");
    page.step("mirror promote");
    assert_eq!(records(&mut page, "payments"), RECORDS);
    assert_applications_continue(&mut page);
}

#[test]
fn a_standby_cluster_takes_over_from_a_lost_primary_as_documented() {
    let mut page = open(&halves(MIRROR, STANDBY).1);
    start(&mut page, 1, BROKER);
    page.run("highwater topic create orders");
    fill(&mut page, "orders");
    commit(&mut page);

    start(&mut page, 2, BROKER);
    start_mirror(&mut page);
    until_json(&mut page, "group describe billing", |group| {
        group["partitions"][0]["committed_offset"] == 2
    });
    lose_first_cluster(&mut page);
    page.step("--force").assert_has("orders");
    assert_applications_continue(&mut page);
}

#[test]
fn backups_are_made_verified_and_restored_into_a_new_cluster_as_documented() {
    /// The page's point in time, 2026-01-31T12:00Z.
    const NOON: u64 = 1_769_860_800_000;

    let mut page = open(&read(BACKUP));
    // This suite must not need `zstd`. Highwater sees the same pipes without it.
    page.run(
        "command -v zstd && command -v zstdcat || { zstd() { cat; }; zstdcat() { cat \"$1\"; }; }",
    );
    page.run("mkdir backups acme-backups");
    start(&mut page, 1, BROKER);
    page.run("highwater topic create orders -c retention.ms=unlimited");
    for (value, timestamp) in [("tea", NOON - 1), ("milk", NOON), ("honey", NOON + 1)] {
        let record = json!({ "value": value, "timestamp": timestamp });
        page.run(&format!(
            "echo '{record}' | highwater produce orders --from-json"
        ));
    }
    commit(&mut page);
    page.run("highwater acl allow alice read --topic orders");
    page.step("backup create");
    lose_first_cluster(&mut page);
    page.step("backup verify");

    start(&mut page, 2, BROKER);
    page.step("--as orders-copy");
    assert_eq!(records(&mut page, "orders-copy"), RECORDS);
    page.run("highwater apply monday.toml");
    assert_applications_continue(&mut page);
    page.step("--until");
    assert_eq!(records(&mut page, "orders-noon"), "0=tea,1=milk,");
    // The page makes these two backups, but does not restore them.
    for (backup, topic) in [
        ("monday.tar.gz", "from-tar"),
        ("file://$HOME/acme-backups/monday", "from-bucket"),
    ] {
        page.run(&format!(
            "highwater backup restore {backup} --topic orders --as {topic} --no-groups"
        ));
        assert_eq!(records(&mut page, topic), RECORDS);
    }

    page.step("acl allow");
    page.run("highwater acl list")
        .assert_has_all(&["alice", "backup", "restore"]);
}
