//! `highwater topic` and `highwater cluster`.

use std::time::{Duration, Instant};

use highwater_tests::command_line::Broker;
use serde_json::json;

use crate::output::{Text as _, len};
use crate::shell::{Cli as _, with_topic};

#[test]
fn the_length_of_a_log_with_a_transaction_marker_is_not_called_records() {
    let broker = with_topic("t -p 1");
    broker.feed("produce t --transaction one", "only\n");
    for line in ["describe t", "offsets t", "trim t --before end --dry-run"] {
        let table = broker.ok(&format!("topic {line}"));
        assert!(
            table.contains("OFFSETS") && !table.contains("RECORDS"),
            "{table}"
        );
    }
}

#[test]
fn a_topic_is_created_listed_described_expanded_and_deleted() {
    let broker = Broker::start();
    let created = broker.ok("topic create orders -p 3 -c retention.ms=3d");
    assert_eq!(
        created,
        "topic orders created: 3 partitions, 1 replica each\n"
    );

    let list = broker.json("topic list -o json");
    assert_eq!(list[0]["name"], "orders");
    assert_eq!(list[0]["partitions"], 3);
    assert_eq!(len(&list), 1);
    broker.prints("topic list", "orders");
    assert_eq!(broker.json("topic list x* -o json"), json!([]));

    let described = broker.json("topic describe orders -o json");
    assert_eq!(len(&described[0]["partitions"]), 3);
    assert_eq!(described[0]["partitions"][2]["end_offset"], 0);
    let text = broker.ok("topic describe orders");
    text.assert_has_all(&["retention.ms", "PARTITION"]);

    broker.ok("topic add-partitions orders --to 5 --dry-run");
    let refused = broker.fails("topic add-partitions orders --to 3", 1);
    refused.assert_has("has 3 partitions already");
    broker.ok("topic add-partitions orders --to 5");
    let offsets = broker.json("topic offsets orders -o json");
    assert_eq!(len(&offsets), 5);

    broker.feed("produce orders", "x".repeat(3000));
    let size = broker.json("topic list -o json")[0]["size_bytes"].as_u64();
    assert!(matches!(size, Some(3000..3200)), "{size:?}");
    broker.prints("topic list", "3.0 KiB");

    let hint = "those that match: highwater topic delete orders";
    broker.refuses("topic delete orders ord* --if-exists", 64, hint);
    broker.refuses("topic delete shop*", 64, "no topic matches");
    broker.prints("topic delete orders --dry-run", "would be");
    assert_eq!(broker.ok("topic delete orders"), "topic orders deleted\n");
    broker.ok("topic delete orders --if-exists");
    broker.refuses("topic delete orders", 5, "orders");
}

#[test]
fn creating_an_existing_topic_fails_without_the_if_not_exists_flag() {
    let broker = with_topic("a b");
    let error = broker.fails("topic create b c", 1);
    error.assert_has_all(&["b", "--if-not-exists"]);
    // The other topics of the same call are still created.
    let again = broker.json("topic create a c --if-not-exists -o json");
    assert_eq!(again[0]["created"], false);
    assert_eq!(again[1]["created"], false);
}

#[test]
fn the_topic_create_command_creates_no_topic_in_a_dry_run() {
    let broker = Broker::start();
    let text = broker.ok("topic create a -p 2 --dry-run");
    text.assert_has("would be created: 2 partitions");
    assert_eq!(broker.json("topic list -o json"), json!([]));
    let wrong = broker.fails("topic create a -c retention.msx=1d --dry-run", 1);
    wrong.assert_has("retention.ms");
}

#[test]
fn topic_create_rejects_a_replication_factor_above_the_broker_count_with_a_hint() {
    let broker = Broker::start();
    let error = broker.fails("topic create a -r 2", 1);
    assert!(error.starts_with("error: "), "{error}");
    error.assert_has("hint: ");
    error.assert_has("replica");
    let json = broker.fails("topic create a -r 2 -o json", 1);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["error"]["code"], "InvalidReplicationFactor");
}

#[test]
fn topic_config_gets_sets_and_unsets_settings() {
    let broker = with_topic("a");
    let value = |key: &str| {
        let configs = broker.json(&format!("topic config a get {key} -o json"));
        (configs[0]["value"].clone(), configs[0]["source"].clone())
    };
    let (default, source) = value("retention.bytes");
    assert_eq!(source, "default");
    broker.ok("topic config a set retention.bytes=1GiB --dry-run");
    assert_eq!(value("retention.bytes").0, default);
    // The default is stored with the topic, so the broker must not wait for the topic to have no value.
    let began = Instant::now();
    broker.ok("topic config a unset durability");
    assert!(began.elapsed() < Duration::from_secs(8));
    broker.ok("topic config a set retention.bytes=1GiB retention.ms=1d");
    let (changed, source) = value("retention.bytes");
    assert_eq!(changed, "1GiB");
    assert_eq!(source, "topic");
    broker.ok("topic config a unset retention.bytes");
    assert_eq!(value("retention.bytes").0, default);

    broker.refuses("topic config a set cleanup.policy=compost", 1, "compost");
    broker.fails("topic config nothere get", 5);
}

#[test]
fn the_topic_trim_command_deletes_the_records_before_the_given_offset() {
    let broker = with_topic("a -p 1");
    broker.feed("produce a", "0\n1\n2\n3\n4\n");
    let dry = broker.json("topic trim a --before 2 --dry-run -o json");
    assert_eq!(dry[0]["records"], 2);
    assert_eq!(dry[0]["trimmed"], false);
    broker.ok("topic trim a --before 2");
    broker.ok("topic trim a --before earliest");
    let offsets = broker.json("topic offsets a -o json");
    assert_eq!(offsets[0]["start_offset"], 2);
    assert_eq!(offsets[0]["end_offset"], 5);
    assert_eq!(broker.ok("consume a -e"), "2\n3\n4\n");
    broker.refuses("topic trim a --before 9", 1, "ends at offset 5");
    broker.refuses("topic trim a --before @7d", 64, "write -7d");
    broker.refuses("topic trim a --before @2999-01-01", 64, "in the future");
    broker.refuses("group reset g --topic a --to @7d", 64, "write -7d");
    let reset = r#"{"topics": ["a"], "to": {"time": "7d"}}"#;
    let (status, reason) = broker.http("POST", "/v1/groups/g/reset", reset);
    assert!(
        status == 400 && reason.contains("in the future"),
        "{reason}"
    );
    broker.ok("topic trim a --before end");
    assert_eq!(broker.ok("consume a -e"), "");
}

#[test]
fn topic_offsets_looks_up_offsets_by_timestamp() {
    let broker = with_topic("a -p 1");
    let records = "{\"value\":\"x\",\"timestamp\":1767225600000}\n{\"value\":\"y\",\"timestamp\":1767225660000}\n";
    broker.feed("produce a --from-json", records);
    let at = |time: &str| {
        let found = broker.json(&format!("topic offsets a --at {time} -o json"));
        found[0]["offset"].clone()
    };
    assert_eq!(at("earliest"), 0);
    assert_eq!(at("latest"), 2);
    assert_eq!(at("max-ts"), 1);
    assert_eq!(at("@2026-01-01T00:00Z"), 0);
    assert_eq!(at("@2026-01-01T00:00:30Z"), 1);
    assert_eq!(at("@2026-01-02"), serde_json::Value::Null);
}

#[test]
fn cluster_info_shows_the_broker_address_and_the_topic_and_partition_counts() {
    let broker = with_topic("a -p 4");
    let info = broker.json("cluster info -o json");
    assert_eq!(info["topics"], 1);
    assert_eq!(info["partitions"], 4);
    let (host, port) = broker.address.rsplit_once(':').unwrap();
    assert_eq!(info["brokers"][0]["host"], host);
    assert_eq!(info["brokers"][0]["port"].to_string(), port);
    broker.prints("cluster info", &broker.address);
}
