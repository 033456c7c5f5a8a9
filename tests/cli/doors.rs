//! A time, a setting or a file means the same on the command line, in `apply`, in the console, over HTTP and in Kafka's protocol.

use std::collections::BTreeMap;
use std::fs;

use highwater_config::kafka;
use highwater_tests::command_line::{Broker, run, run_command};
use highwater_tests::http::{JSON, request};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::output::{Outcome as _, Text as _, json_lines};
use crate::shell::{Cli, with_topic};

const MILLIS: i64 = 1_614_841_200_000;

/// Spellings of [`MILLIS`]. The last two are not for the fields of records, in which digits are a number or a text.
const TIMES: [&str; 11] = [
    "2021-03-04T07:00:00Z",
    "2021-03-04t07:00:00.000000000z",
    "2021-03-04 07:00",
    "2021-3-4 7:00:00",
    "2021-03-04T12:00+05:00",
    "2021-03-04T12:00:00+0500",
    "2021-03-04 12:00:00+05",
    "2021-03-04 12:30:00 +0530",
    "2021-03-03T23:00:00-08:00",
    "1614841200",
    "1614841200000",
];

/// A value for each of Kafka's settings.
const SETTINGS: &str = "cleanup.policy=compact,compact compression.gzip.level=9 compression.lz4.level=17 \
    compression.type=lz4 compression.zstd.level=1 delete.retention.ms=9223372036854775807 file.delete.delay.ms=0 \
    flush.messages=1 flush.ms=0 follower.replication.throttled.replicas=0:1 index.interval.bytes=0 \
    leader.replication.throttled.replicas=* local.retention.bytes=-2 local.retention.ms=60000 max.compaction.lag.ms=1 \
    max.message.bytes=104857600 message.downconversion.enable=false message.format.version=3.0-IV1 \
    message.timestamp.after.max.ms=0 message.timestamp.before.max.ms=0 message.timestamp.difference.max.ms=1 \
    message.timestamp.type=LogAppendTime min.cleanable.dirty.ratio=1.0E-4 min.compaction.lag.ms=0 min.insync.replicas=1 \
    preallocate=true remote.log.copy.disable=false remote.log.delete.on.disable=true remote.storage.enable=false \
    retention.bytes=-5 retention.ms=0 segment.bytes=1048576 segment.index.bytes=4 segment.jitter.ms=1000 segment.ms=60000 \
    unclean.leader.election.enable=true";

fn with_all_doors() -> (TempDir, Broker) {
    let dir = tempfile::tempdir().unwrap();
    let listeners = [
        "--console=127.0.0.1:0",
        "--set=http.listen=127.0.0.1:0",
        "--set=kafka.listeners=127.0.0.1:0",
    ];
    let broker = Broker::start_in(&dir.path().join("data"), &listeners);
    (dir, broker)
}

/// The address that the ready line has for a listener.
fn address<'a>(broker: &'a Broker, name: &str) -> &'a str {
    let mut words = broker.ready_line.split(' ');
    words.find(|word| *word == name).unwrap();
    words.next().unwrap().trim_start_matches("http://")
}

fn console(broker: &Broker, path: &str, field: &str) -> String {
    let escaped = Vec::from_iter(field.bytes().map(|byte| format!("%{byte:02X}")));
    let line = format!("GET {path}={}", escaped.concat());
    let response = request(address(broker, "console"), &line, &[], "").unwrap();
    assert_eq!(response.status, 200, "{field}: {}", response.body);
    response.body
}

/// Runs a line with one more argument, which may have spaces.
fn ok_with(broker: &impl Cli, line: &str, last: &str) -> String {
    run_command(broker.command(line).arg(last), b"").ok()
}

#[test]
fn every_door_finds_the_same_record_for_every_spelling_of_a_time() {
    let (_dir, broker) = with_all_doors();
    broker.ok("topic create t -p 1 -c retention.ms=unlimited");
    let records = [MILLIS - 1, MILLIS, MILLIS + 1].map(|at| json!({"timestamp": at, "value": "v"}));
    let records = records.map(|record| record.to_string()).join("\n");
    broker.feed("produce t --from-json", records);
    broker.ok("group reset g --topic t --to start");
    for time in TIMES {
        let place = format!("@{time}");
        let consumed = ok_with(&broker, "consume t -e -f %o --offset", &place);
        assert_eq!(consumed, "12", "{time}");
        let reset = json!({"topics": ["t"], "to": {"time": time}, "dry_run": true});
        let (_, planned) = broker.http("POST", "/v1/groups/g/reset", &reset.to_string());
        let planned: Value = planned.parse().unwrap();
        assert_eq!(planned["offsets"][0]["committed_offset"], 1, "{time}");
        let lines = json_lines(&console(&broker, "/topics/t/records?from", &place));
        let found = lines.iter().filter(|line| line["value"] == "v");
        assert_eq!(found.count(), 2, "{time}");
    }
}

#[test]
fn every_door_gives_a_record_the_same_timestamp() {
    let (_dir, broker) = with_all_doors();
    broker.ok("topic create t -p 1 -c retention.ms=unlimited");
    let http = address(&broker, "http");
    let clusters = request(http, "GET /v3/clusters", &[], "").unwrap().body;
    let clusters: Value = clusters.parse().unwrap();
    let id = clusters["data"][0]["cluster_id"].as_str().unwrap();
    let post = format!("POST /v3/clusters/{id}/topics/t/records");
    for time in TIMES.map(Value::from).into_iter().chain([json!(MILLIS)]) {
        let line = json!({"timestamp": time, "value": "v"});
        broker.feed("produce t --from-json", line.to_string());
        let body = json!({"timestamp": time, "value": {"type": "STRING", "data": "v"}});
        let response = request(http, &post, &[JSON], &body.to_string()).unwrap();
        assert_eq!(response.status, 200, "{time}: {}", response.body);
    }
    let records = json_lines(&broker.ok("consume t -e --output json"));
    let times = Vec::from_iter(records.iter().map(|record| record["timestamp"].as_i64()));
    assert_eq!(times, [Some(MILLIS); 24]);
}

#[test]
fn filters_and_schemas_read_every_spelling_of_a_time_alike() {
    const AVRO: &str = r#"{"type": "record", "name": "A", "fields":
        [{"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}}]}"#;
    const PROTOBUF: &str = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto";
        message A { google.protobuf.Timestamp at = 1; }"#;
    let (broker, dir) = (with_topic("t avro protobuf -p 1"), TempDir::new().unwrap());
    let dates = &TIMES[..9];
    let lines = Vec::from_iter(dates.iter().map(|at| json!({"at": at}).to_string())).join("\n");
    broker.feed("produce t", &lines);
    broker.feed("produce t", r#"{"at":"2021-03-04T07:00:00.000000001Z"}"#);
    for time in dates {
        for (condition, offsets) in [
            (format!(r#"$.at = "{time}""#), "012345678"),
            (format!(r#"$.at > "{time}""#), "9"),
            (format!("at={time}"), "012345678"),
        ] {
            let found = ok_with(&broker, "consume t -e -f %o --where", &condition);
            assert_eq!(found, offsets, "{condition}");
        }
    }
    for (kind, schema, decoded) in [("avro", AVRO, TIMES[10]), ("protobuf", PROTOBUF, TIMES[0])] {
        let file = dir.path().join(kind);
        fs::write(&file, schema).unwrap();
        let add = format!("schema add {kind}-value --type {kind}");
        ok_with(&broker, &add, file.to_str().unwrap());
        broker.feed(&format!("produce {kind} --schema latest"), &lines);
        let records = broker.ok(&format!("consume {kind} -e --decode"));
        assert_eq!(records.matches(decoded).count(), 9, "{records}");
    }
}

#[test]
fn every_door_takes_all_of_kafkas_topic_settings() {
    let (_dir, broker) = with_all_doors();
    let words = Vec::from_iter(SETTINGS.split(' '));
    let pairs = BTreeMap::from_iter(words.iter().map(|word| word.split_once('=').unwrap()));
    let names = kafka::SETTINGS.iter().map(|setting| setting.name);
    assert!(names.eq(pairs.keys().copied()));

    let (server, options) = (address(&broker, "kafka"), words.join(" --config "));
    let script = format!("kafka-script kafka-topics.sh --bootstrap-server {server} --create");
    run(&format!("{script} --topic kafka --config {options}")).ok();
    let created = broker.run(&format!("topic create created --config {options}"));
    created.stderr.assert_has_all(&[
        "`compression.type` is stored for Kafka's tools, and has no effect",
        "`retention.ms` is 0, which counts as 1ms",
    ]);
    created.ok();
    broker.ok("topic create altered");
    broker.ok(&format!("topic config altered set {SETTINGS}"));
    let new = json!({"name": "posted", "configs": pairs}).to_string();
    assert_eq!(broker.http("POST", "/v1/topics", &new).0, 201);
    let lines = pairs
        .iter()
        .map(|(key, text)| format!("settings.'{key}' = '{text}'\n"));
    let file = format!("[[topic]]\nname = 'applied'\n{}", String::from_iter(lines));
    broker.feed("apply -", &file);
    broker.feed("apply - --dry-run", &file);
    console(&broker, "/create-topic?name=t&settings", &words.join("\n")).assert_has(" gets ");

    let exported = broker.ok("apply --export");
    let topics = exported.split("[[topic]]\n").skip(1);
    let topics = Vec::from_iter(topics.map(|topic| topic.split_once('\n').unwrap().1.trim()));
    assert_eq!(topics, [topics[0]; 5]);
    assert!(
        pairs.keys().all(|name| topics[0].contains(name)),
        "{exported}"
    );
    broker.feed("apply - --dry-run --prune", &exported);

    broker.prints("topic config altered get segment.jitter.ms", "1000");
    let reset = broker.json("topic config altered unset segment.jitter.ms -o json");
    assert_eq!(reset[0]["source"], "default");
    let hinted = "topic create t -c confluent.value.schema.validation=true";
    broker.refuses(hinted, 1, "`value.schema.validation`");
}

#[test]
fn every_door_takes_kafkas_names_for_the_settings_of_queues() {
    const LEASE: &str = "share.record.lock.duration.ms";
    let broker = with_topic("t");
    broker.ok(&format!("queue create created --topic t -c {LEASE}=15000"));
    broker.ok("queue create altered --topic t");
    broker.ok(&format!("queue config altered set {LEASE}=15000"));
    let file = format!("[[queue]]\nname = 'applied'\ntopics = 't'\nsettings.{LEASE} = 15000");
    broker.feed("apply -", &file);
    broker.feed("apply - --dry-run", &file);
    let new = json!({"name": "posted", "topics": ["t"], "settings": {LEASE: "15000"}});
    assert_eq!(broker.http("POST", "/v1/queues", &new.to_string()).0, 201);
    for queue in ["created", "altered", "applied", "posted"] {
        broker.prints(&format!("queue config {queue} get {LEASE}"), "15s");
    }
}

#[test]
fn partition_move_takes_kafkas_reassignment_file_and_apply_refuses_an_empty_file() {
    let broker = with_topic("t -p 1");
    let file = r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1],"log_dirs":["any"]}]}"#;
    let moved = broker.feed("partition move -", file);
    moved.assert_has("already has these replicas");
    broker.refuses("partition move absent.json", 5, "absent.json");
    for line in ["partition move -", "apply -", "apply - --dry-run"] {
        broker.run_with(line, "").fails_with(1, "-:");
    }
}

#[test]
fn log_dump_says_whether_it_leaves_batches_out() {
    let broker = with_topic("t -p 1");
    for format in ["table", "json"] {
        let dump = format!("log dump {} -o {format}", broker.data_dir().display());
        run(&format!("{dump} -n 1"))
            .stderr
            .assert_has("more batches");
        let all = run(&format!("{dump} -n 100000"));
        assert!(!all.stderr.contains("more batches"), "{all:?}");
    }
}
