//! Values as people write, read and search them, and plain data that resembles a record with a schema.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_tests::command_line::{Run, run_command};
use serde_json::{Value, json};

use crate::output::{Outcome as _, Text as _, json_lines};
use crate::shell::{Cli, with_topic};

/// Registers a schema, and returns the bytes with which its records begin.
fn register(broker: &impl Cli, subject: &str, kind: &str, text: &str) -> Vec<u8> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let mut add = broker.command(&format!("schema add {subject} --type {kind}"));
    run_command(add.arg(file.path()), b"").ok();
    let shown = broker.json(&format!("schema show {subject} -o json"));
    let id = u32::try_from(shown["id"].as_u64().unwrap()).unwrap();
    [&[0_u8][..], &id.to_be_bytes()[..]].concat()
}

fn avro_record(name: &str, fields: &[(&str, Value)]) -> Value {
    let fields: Vec<Value> = fields
        .iter()
        .map(|(name, kind)| json!({"name": name, "type": kind}))
        .collect();
    json!({"type": "record", "name": name, "fields": fields})
}

/// Gives the values of the topic `t` an Avro schema with these fields.
fn register_fields(broker: &impl Cli, fields: &[(&str, Value)]) -> Vec<u8> {
    register(
        broker,
        "t-value",
        "avro",
        &avro_record("Sale", fields).to_string(),
    )
}

fn send(broker: &impl Cli, topic: &str, key: &[u8], value: &[u8]) {
    let record = json!({"key_base64": BASE64_STANDARD.encode(key), "value_base64": BASE64_STANDARD.encode(value)});
    broker.feed(&format!("produce {topic} --from-json"), record.to_string());
}

/// Prints the offsets of the records in `t` that meet a condition.
fn search(broker: &impl Cli, options: &[&str], condition: &str) -> Run {
    let mut command = broker.command("consume t -e -f %o");
    run_command(command.args(options).args(["--where", condition]), b"")
}

#[test]
fn a_condition_finds_its_records_or_is_refused() {
    let broker = with_topic("t -p 1");
    register_fields(
        &broker,
        &[("key", json!("string")), ("count", json!("int"))],
    );
    let sales = "a|{\"key\":\"green tea\",\"count\":2}\nb|{\"key\":\"a\",\"count\":7}";
    broker.feed("produce t --schema latest -K | -H source=web", sales);
    let mut key = register(&broker, "t-key", "avro", r#""string""#);
    key.extend(b"\x04c7");
    send(&broker, "t", &key, b"no JSON");
    for (condition, offsets) in [
        ("$.count = 2", "0"),
        ("$.count=2", "0"),
        ("$.count != 2", "1"),
        ("$.count > 2 or $.key contains tea", "01"),
        ("header.source = web and key != a", "1"),
        ("key = c7", "2"),
        ("key = a", "0"),
        (r#"key="a""#, "0"),
        ("green", "0"),
        ("count=2", "0"),
        (r#"count="7""#, "1"),
        ("key=green tea", "0"),
        ("key=a", "1"),
    ] {
        assert_eq!(search(&broker, &[], condition).ok(), offsets, "{condition}");
    }
    search(&broker, &[], "key=a")
        .stderr
        .assert_has("put spaces around the `=`");
    for condition in ["count!=2", "count>=2", "count==2", "count = 2"] {
        search(&broker, &[], condition).fails_with(64, &format!("did you mean '$.{condition}'?"));
    }
}

#[test]
fn a_decimal_is_compared_as_a_number_and_a_string_is_not() {
    let broker = with_topic("t -p 1");
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2});
    let fields = [
        ("price", decimal.clone()),
        ("tip", json!(["null", "string", decimal])),
        ("size", json!("string")),
    ];
    register_fields(&broker, &fields);
    let sales = r#"{"price":"12.50","tip":{"bytes":"1.00"},"size":"1.10"}
        {"price":"-0.05","tip":null,"size":"13"}
        {"price":"9007199254740993.01","tip":"7","size":"S"}"#;
    broker.feed("produce t --schema latest", sales);
    for (condition, offsets) in [
        ("$.price > 12", "02"),
        ("$.price = 12.5", "0"),
        ("$.price != 12.5", "12"),
        ("$.price < 0", "1"),
        (r#"$.price = "12.50""#, "0"),
        ("$.tip.bytes = 1", "0"),
        ("$.size > 1", ""),
        ("price=12.5", "0"),
        ("price=9007199254740993.02", ""),
        ("size=1.1", ""),
    ] {
        for option in ["--decode", "--iso-times"] {
            let found = search(&broker, &[option], condition).ok();
            assert_eq!(found, offsets, "{condition} {option}");
        }
    }
}

#[test]
fn times_are_written_and_searched_in_either_form_and_printed_in_iso_form_on_request() {
    let broker = with_topic("t -p 1");
    register_fields(
        &broker,
        &[
            ("day", json!({"type": "int", "logicalType": "date"})),
            (
                "at",
                json!({"type": "long", "logicalType": "timestamp-millis"}),
            ),
            ("count", json!("int")),
        ],
    );
    let produce = "produce t --schema latest";
    let line = r#"{"day":"2026-03-04","at":"2026-03-04T01:00:00+01:00","count":2.0}"#;
    broker.feed(produce, line);
    broker
        .run_with(produce, line.replace("2.0", "2.5"))
        .fails_with(1, "count");
    broker
        .run_with(produce, line.replacen("03-04", "02-30", 1))
        .fails_with(1, "day");
    let shown = broker.ok("consume t -e --decode --iso-times");
    shown.assert_has(r#"{"day":"2026-03-04","at":"2026-03-04T00:00:00"#);
    broker.feed(produce, &shown);
    let in_numbers = "{\"day\":20516,\"at\":1772582400000,\"count\":2}\n";
    assert_eq!(broker.ok("consume t -e --decode"), in_numbers.repeat(2));
    assert_eq!(
        broker.ok("consume t -e -n 1 --where day=2026-03-04"),
        in_numbers
    );
    assert_eq!(
        broker.ok("consume t -e -n 1 --iso-times --where day=20516"),
        shown
    );

    broker.feed(produce, r#"{"day":0,"at":0,"count":1}"#);
    for option in ["--decode", "--iso-times"] {
        for condition in [
            "$.at > 5",
            "$.at > 2026-01 and $.day = 20516",
            "$.at = 2026-03-04T02:00:00+02:00",
        ] {
            assert_eq!(
                search(&broker, &[option], condition).ok(),
                "01",
                "{condition}"
            );
        }
    }
}

#[test]
fn a_decoded_union_is_encoded_in_the_same_branch() {
    let broker = with_topic("t -p 1");
    let event = |name| avro_record(name, &[("order", json!("int"))]);
    let union = json!([
        "null",
        "string",
        "bytes",
        event("Created"),
        event("Cancelled")
    ]);
    register_fields(&broker, &[("body", union)]);
    let lines = [
        r#"{"body":{"Created":{"order":7}}}"#,
        r#"{"body":{"Cancelled":{"order":7}}}"#,
        r#"{"body":{"string":"a"}}"#,
        r#"{"body":{"bytes":"a"}}"#,
        r#"{"body":null}"#,
    ];
    broker.feed("produce t --schema latest", lines.join("\n"));
    broker.feed(
        "produce t --schema latest",
        broker.ok("consume t -e --decode"),
    );
    assert_eq!(
        broker.ok("consume t -o 0:5"),
        broker.ok("consume t -o 5:10")
    );
    for condition in ["body.Cancelled.order=7", "$.body.Cancelled.order = 7"] {
        assert_eq!(search(&broker, &[], condition).ok(), "16");
    }
}

#[test]
fn a_decoded_protobuf_message_is_never_encoded_as_another_by_default() {
    let broker = with_topic("t -p 1");
    let proto = r#"syntax = "proto3"; package shop;
        message Created { int32 order = 1; string item = 2; message Line { string item = 1; } }
        message Cancelled { int32 order = 1; } message Ping {} message Paid { int32 cents = 1; }"#;
    register(&broker, "t-value", "protobuf", proto);
    let produce = "produce t --schema latest";
    for (message, line, reason) in [
        ("Cancelled", r#"{"order":7}"#, "Created and Cancelled"),
        (
            "Created.Line",
            r#"{"item":"tea"}"#,
            "Created and Created.Line",
        ),
        ("Ping", "{}", "Created and Ping"),
        ("Paid", r#"{"cents":7}"#, "cents"),
    ] {
        broker.feed(&format!("{produce} --message {message}"), line);
        let shown = broker.ok("consume t -o -1 -e --decode");
        broker.run_with(produce, shown).fails_with(1, reason);
    }
    broker.feed(produce, r#"{"order":7,"item":"tea"}"#);
    broker.feed(&format!("{produce} --message Created"), r#"{"order":7}"#);
}

#[test]
fn numbers_and_uuids_that_begin_like_a_schema_id_are_plain_unless_the_topic_has_a_subject_for_them()
{
    let broker = with_topic("t -p 1");
    let prefix = register_fields(&broker, &[("item", json!("string"))]);
    let framed = |body: &[u8]| [prefix.as_slice(), body].concat();
    let numbers = [5_i64, 20_000_000, 1_700_000_000_000, 1 << 55].map(i64::to_be_bytes);
    let mut keys: Vec<Vec<u8>> = numbers.map(Vec::from).into();
    // A number that would decode, and UUIDs with a known and an unknown id.
    keys.extend([framed(b"\x04ab"), framed(&[0xff; 11]), (0..16).collect()]);
    for key in &keys {
        send(&broker, "t", key, &framed(b"\x06tea"));
    }
    let mut expected = json_lines(&broker.ok("consume t -e --output json"));
    for record in &mut expected {
        record["value"] = json!({"item": "tea"});
    }
    let decode = "consume t -e --decode --output json";
    assert_eq!(json_lines(&broker.ok(decode)), expected);
    register(&broker, "t-key", "avro", r#""int""#);
    broker.refuses(decode, 1, "offset 2: cannot decode the key");

    broker.ok("topic create counts -p 1");
    for number in &numbers {
        send(&broker, "counts", b"tea", number);
    }
    let decode = "consume counts -e --decode --output json";
    assert_eq!(
        broker.ok(decode),
        broker.ok("consume counts -e --output json")
    );
    register(&broker, "counts-value", "avro", r#""int""#);
    broker.refuses(decode, 1, "offset 2: cannot decode the value");
}

#[test]
fn a_number_finds_a_64_bit_integer_of_protobuf_and_a_wildcard_is_refused() {
    let broker = with_topic("t -p 1");
    let schema = r#"syntax = "proto3"; message A { int64 id = 1; repeated uint64 all = 2; string code = 3; }"#;
    register(&broker, "t-value", "protobuf", schema);
    broker.feed(
        "produce t --schema latest",
        "{\"id\":7,\"code\":\"007\"}\n{\"id\":10,\"all\":[3]}",
    );
    for (condition, offsets) in [
        ("$.id = 7", "0"),
        (r#"$.id = "7""#, "0"),
        ("$.id != 7", "1"),
        ("$.id > 9", "1"),
        ("$.all contains 3", "1"),
        ("$.code = 7", ""),
        (r#"$."*" = 7"#, ""),
    ] {
        assert_eq!(search(&broker, &[], condition).ok(), offsets, "{condition}");
    }
    search(&broker, &[], "$.a.*.b = 1").fails_with(64, "no wildcards");
}

#[test]
fn produce_names_the_line_for_which_a_topic_refuses_a_batch() {
    let broker = with_topic("t -p 3 -c value.schema.validation=id");
    register(&broker, "t-value", "avro", r#""int""#);
    for options in ["-p 0", "--rate 1k/s", "--transaction x"] {
        let mut produce = broker.command(&format!("produce t -K : --null N {options}"));
        run_command(&mut produce, b"a:N\n\nb:N\nc:N\n\nd:plain\ne:N\n")
            .stderr
            .assert_has("line 6 of");
    }
}

#[test]
fn the_lists_of_a_queue_decode_values_and_on_request_keys() {
    let broker = with_topic("t -p 1");
    let value = [
        register_fields(&broker, &[("invoice", json!("int"))]),
        vec![14],
    ]
    .concat();
    let key = [register(&broker, "t-key", "avro", r#""int""#), vec![6]].concat();
    broker.ok("queue create mail --topic t");
    for _ in 0..2 {
        send(&broker, "t", &key, &value);
    }
    let mut work = broker.command("queue work mail -n 1");
    run_command(work.args(["--", "sh", "-c", "exit 65"]), b"").ok();
    broker.ok("consume mail.dead -n 1");
    let shown = r#"{"invoice":7}"#;
    for subcommand in [
        "peek",
        "dead",
        "redrive --dry-run",
        "discard --all --dry-run",
    ] {
        broker.prints(&format!("queue {subcommand} mail"), shown);
    }
    for (subcommand, list) in [("peek", "jobs"), ("dead", "letters")] {
        let first = |options: &str| {
            broker.json(&format!("queue {subcommand} mail {options}"))[list][0].clone()
        };
        assert_ne!(first("-o json")["value_start"], shown);
        let row = first("-o json --decode");
        assert_eq!(
            [&row["key"], &row["value_start"]],
            [&json!("3"), &json!(shown)]
        );
    }
}

#[test]
fn a_command_that_leaves_a_topic_without_the_subject_that_it_demands_warns() {
    let broker = with_topic("t -p 1 -c value.schema.validation=id");
    register(&broker, "t-value", "avro", r#""int""#);
    let dir = tempfile::tempdir().unwrap();
    let saved = dir.path().join("saved");
    broker.ok(&format!("backup create {}", saved.display()));
    let restore = format!("backup restore {} --topic t", saved.display());
    let restored = broker.run(&format!("{restore} --as copy"));
    assert_eq!(restored.status, 0, "{restored:?}");
    restored
        .stderr
        .assert_has("until the subject copy-value has a version");
    broker.ok(&format!(
        "{restore} --as lax -c value.schema.validation=none"
    ));
    for (options, warning) in [
        ("1 --dry-run", "will refuse records with version 1"),
        ("-y", "until the subject t-value has a version"),
    ] {
        let deleted = broker.run(&format!("schema delete t-value {options}"));
        deleted.stderr.assert_has(warning);
    }
}
