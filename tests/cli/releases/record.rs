//! Records this build as a release: its fixtures and its surface (docs/internals/RELEASING.md).
//!
//! The expected results are what the build returns before its data is packed. Nothing in a fixture may expire.

mod agreement;
mod checkpoints;
mod copies;
mod deletion;
mod growth;
mod overlap;
mod protection;
mod remnant;
mod slots;

use std::io::Write as _;
use std::path::Path;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::GroupEpoch;
use highwater_protocol::messages::{CallRegistryRequest, QueueHeartbeatRequest};
use highwater_rig::{BrokerProcess, Cluster};
use highwater_storage::io::disk::FsDisk;
use highwater_storage::journal;
use highwater_tests::raw::RawClient;
use highwater_tests::requests::alter_request;
use serde_json::{Value, json};

use super::fixtures::{Fixture, digest, files, names};
use super::kafka::{self, BROKER, TOPIC, setting};
use super::workdir::{Workdir, kafka_listener, reach, stop_cleanly, until, with_options};
use super::{is_release, items, members, releases_dir, surface, text};

const SETTINGS: [&str; 4] = [
    "offsets.retention=365000d",
    "transactional.id.expiration=365000d",
    "groups.partitions=2",
    "transactions.partitions=2",
];
const SMALL_SEGMENTS: &str = "-c segment.bytes=64KiB -c max.message.bytes=32KiB";
const PASSWORD: &str = "a-password-for-tests";

/// Changes a setting of a topic until every broker has a snapshot of the metadata, and has purged entries.
pub(crate) fn fill_metadata_log<'a>(brokers: impl Iterator<Item = &'a BrokerProcess>, topic: &str) {
    let brokers: Vec<_> = brokers.collect();
    let mut client = RawClient::hello(brokers[0].address());
    for number in 0..5_100 {
        let delay = format!("{}ms", 200 + number % 2);
        let request = alter_request(topic, "flush.max.delay", &delay);
        until("a setting is changed", || {
            let response = client.call(&request);
            response.is_ok_and(|response| response.topics[0].error == ErrorCode::None)
        });
    }
    for broker in brokers {
        let purged = broker.launch().data_dir().join("raft/purged");
        until("entries are purged", || purged.exists());
    }
}

/// Lines for `produce --from-json`, with every shape of record. There are `keys` different keys.
fn records(count: u64, keys: u64) -> String {
    let record = |n: u64| {
        let mut record = json!({
            "timestamp": 1_700_000_000_000 + 1000 * n,
            "key": format!("key-{}", n % keys),
            "value": format!("value {n} ü {}", "x".repeat(150)),
        });
        match n % 20 {
            1 => record["value"] = Value::Null,
            2 => {
                record["headers"] =
                    json!([{"name": "n", "value": "a"}, {"name": "n", "value": "b"}]);
            }
            _ => {}
        }
        format!("{record}\n")
    };
    (0..count).map(record).collect()
}

/// Only the named fields of an object, or of each object of an array.
fn only(value: &Value, names: &str) -> Value {
    if let Value::Array(all) = value {
        return all.iter().map(|one| only(one, names)).collect();
    }
    let kept = names
        .split(' ')
        .map(|name| (name, value.get(name).expect(name).clone()));
    kept.collect()
}

/// Writes an object with a line for each member, or for each of its items if they are objects.
fn write_json(path: &Path, object: &Value) {
    let member = |(name, value): (&String, &Value)| {
        let name = json!(name);
        if !value[0].is_object() {
            return format!(" {name}: {value}");
        }
        let lines = items(value).iter().map(|item| format!("  {item}"));
        let lines: Vec<_> = lines.collect();
        format!(" {name}: [\n{}\n ]", lines.join(",\n"))
    };
    let lines: Vec<_> = members(object).map(member).collect();
    std::fs::write(path, format!("{{\n{}\n}}\n", lines.join(",\n"))).unwrap();
}

/// A cluster that is being used.
struct Story {
    cluster: Cluster,
    nodes: Vec<String>,
    work: Workdir,
}

impl Story {
    fn start(brokers: usize) -> Self {
        Self::start_with(brokers, None)
    }

    fn start_with(brokers: usize, setting: Option<String>) -> Self {
        let work = Workdir::new();
        let nodes: Vec<_> = (1..=brokers).map(|n| format!("node-{n}")).collect();
        let mut settings = SETTINGS.map(str::to_owned).to_vec();
        settings.extend(setting);
        let cluster = work.start(&nodes, &settings);
        let story = Self {
            cluster,
            nodes,
            work,
        };
        until("all are voters", || {
            let quorum = story.json("cluster quorum");
            let members = items(&quorum["members"]).iter();
            members.filter(|member| member["voter"] == true).count() == brokers
        });
        story
    }

    fn feed(&self, line: &str, stdin: &str) -> String {
        let reach = reach(&self.cluster);
        let ended = self.work.run(&with_options(line, &reach), stdin);
        assert_eq!(ended.status, 0, "`{line}`: {}", ended.stderr);
        ended.stdout
    }

    fn run(&self, line: &str) -> String {
        self.feed(line, "")
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"))).unwrap()
    }

    fn create(&self, topic: &str, options: &str) {
        self.run(&format!(
            "topic create {topic} -c retention.ms=unlimited {options}"
        ));
    }

    fn produce(&self, topic: &str, options: &str, records: &str) {
        let line = format!("produce {topic} --from-json --batch 8KiB {options}");
        self.feed(&line, records);
    }

    fn count(&self, topic: &str) -> usize {
        let line = format!("consume {topic} -e --read-uncommitted --output json");
        self.run(&line).lines().count()
    }

    fn await_file(&self, end: &str) {
        // Files come and go meanwhile, but the directories of logs stay.
        let is_it = |path: &std::path::PathBuf| path.to_string_lossy().ends_with(end);
        until(end, || {
            files(&self.work.path().join("node-1")).iter().any(is_it)
        });
    }

    fn abort_transaction(&self) {
        let before = self.count("ledger");
        let reach = reach(&self.cluster);
        let line = format!("produce ledger --from-json --transaction fails {reach}");
        let mut producer = self.work.command(&line).spawn().unwrap();
        let mut input = producer.stdin.take().unwrap();
        input.write_all(records(5, 5).as_bytes()).unwrap();
        until("the records arrive", || self.count("ledger") == before + 5);
        input.write_all(b"not a record\n").unwrap();
        drop(input);
        assert!(!producer.wait_with_output().unwrap().status.success());
    }

    /// A committed transaction between two aborted ones.
    fn fill_ledger(&self) {
        self.create("ledger", SMALL_SEGMENTS);
        self.abort_transaction();
        self.produce("ledger", "--transaction pays", &records(500, 500));
        self.abort_transaction();
    }

    /// Every kind of log and of file in it, and groups.
    fn fill(&self) {
        self.create("orders", &format!("-p 2 {SMALL_SEGMENTS}"));
        self.produce("orders", "-p 0", &records(1200, 1200));
        self.produce("orders", "-p 1", &records(900, 900));
        self.run("topic trim orders -p 1 --before 450 -y");
        let options = "-c durability=replicated -c segment.ms=1ms -c index.interval.bytes=256";
        self.create("packed", options);
        for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
            self.produce("packed", &format!("-z {codec}"), &records(60, 60));
        }
        self.run("topic add-partitions packed --to 2");

        self.fill_ledger();
        self.await_file(".aborted");

        let options = format!("{SMALL_SEGMENTS} -c delete.retention.ms=365000d");
        self.create("table", &options);
        // The last segments have keys that occur once, so that no later pass removes anything.
        let once = records(500, 500).replace("key-", "once-");
        self.produce("table", "", &(records(800, 40) + &once));
        self.run("topic config table set cleanup.policy=compact");
        until("a pass", || self.count("table") == 540);
        self.await_file("/cleaned");

        self.run("consume orders -g billing -e");
        self.run("group reset billing --topic orders -p 0 --to 700 -y");
        self.create("reborn", "");
        self.run("topic delete reborn -y");
        self.create("reborn", "");
        self.produce("reborn", "", &records(3, 3));
    }

    /// Adds users, rules, a quota and tokens, and their checks to `expected`.
    fn grant(&self, expected: &mut Value) {
        self.feed("user create shop", &format!("{PASSWORD}\n"));
        self.run("user create boss --administrator --no-password");
        self.run("acl allow shop read --topic ord* --topic reborn");
        self.run("acl deny shop all --topic reborn");
        self.run("quota set --for-user shop produce-bytes=10MiB");
        let token = |name: &str, status: u16| {
            let made = self.json(&format!("token create {name} --for boss --forever"));
            json!({"name": name, "token": made["token"], "status": status})
        };
        expected["tokens"] = json!([token("monitor", 200), token("revoked", 401)]);
        self.run("token revoke revoked");
        let read = |topic: &str, status: u8| json!({"run": format!("consume {topic} -p 0 -e -n 1"), "status": status});
        expected["users"] = json!([
            {"name": "shop", "password": PASSWORD, "checks": [read("orders", 0), read("reborn", 4)]},
            {"name": "shop", "password": "another", "checks": [read("orders", 4)]},
        ]);
        for line in ["acl list", "quota list"] {
            let check = json!({"run": format!("{line} -o json"), "json": self.json(line)});
            expected["checks"].as_array_mut().unwrap().push(check);
        }
    }

    /// The check that a command keeps printing these fields as it does now.
    fn check(&self, line: &str, fields: &str) -> Value {
        json!({"run": format!("{line} -o json"), "json": only(&self.json(line), fields)})
    }

    /// The check that a command keeps printing the same records.
    fn check_records(&self, line: &str) -> Value {
        json!({"records": digest(&self.run(line)), "run": line})
    }

    /// The checks of what the cluster has now. A backup has neither ids nor transactions.
    fn expected(&self, about: &str, is_backup: bool) -> Value {
        let check = |line: &str, fields: &str| self.check(line, fields);
        let read = |line: String| self.check_records(&line);
        let mut checks = vec![check("topic list", "name partitions replicas")];
        let mut then = Vec::new();
        for topic in items(&self.json("topic list")) {
            let name = text(&topic["name"]);
            let offsets = format!("topic offsets {name}");
            checks.push(check(&offsets, "partition start_offset end_offset"));
            let settings = self.json(&format!("topic config {name} get"));
            let own = items(&settings)
                .iter()
                .filter(|one| one["source"] == "topic");
            let keys: Vec<_> = own.map(|one| text(&one["key"])).collect();
            let get = format!("topic config {name} get {}", keys.join(" "));
            checks.push(check(&get, "key value"));
            checks.push(read(format!("consume {name} -e --output json")));
            let end = self.json(&offsets)[0]["end_offset"].clone();
            then.push(json!({"run": format!("produce {name} -p 0 -k new"), "stdin": "later\n"}));
            let line = format!("consume {name} -p 0 -o {end} -e -n 1 -f %o:%v");
            then.push(json!({"run": line, "text": format!("{end}:later")}));
        }
        checks.push(
            json!({"run": "consume orders -p 0 -o @1700000600000 -e -n 1 -f %o", "text": "600"}),
        );
        let group = self.json("group describe billing");
        let offsets = only(&group["partitions"], "topic partition committed_offset");
        let line = "group describe billing -o json";
        checks.push(json!({"run": line, "json": {"partitions": offsets}, "after_loading": true}));
        if !is_backup {
            checks.push(check("topic list", "name topic_id"));
            checks.push(check("cluster info", "cluster_id"));
            checks.push(read(
                "consume ledger -e --read-uncommitted --output json".to_owned(),
            ));
            let mut transactions = check("txn list", "transactional_id state");
            transactions["after_loading"] = json!(true);
            checks.push(transactions);
        }
        json!({"about": about, "nodes": self.nodes, "settings": SETTINGS, "checks": checks, "then": then})
    }

    fn pack(&self, release: &Path, name: &str, content: &[String], expected: &Value) {
        let options = "--sparse --sort=name --owner=0 --group=0 --numeric-owner -czf";
        let archive = release.join(format!("{name}.tar.gz"));
        self.work.tar(options, &archive, content);
        write_json(&release.join(format!("{name}.json")), expected);
    }
}

fn record_clean(release: &Path) {
    let mut story = Story::start(1);
    story.fill();
    fill_metadata_log(story.cluster.processes(), "reborn");
    story.create("late", "");

    story.run("backup create backup.tar");
    let mut expected = story.expected("A backup, which is restored into a new broker.", true);
    expected["offline"] = json!([{"run": "backup verify backup.tar"}]);
    expected["prepare"] = json!([{"run": "backup restore backup.tar"}]);
    story.pack(release, "backup", &["backup.tar".to_owned()], &expected);

    let about = "One broker, stopped cleanly. Its metadata is a snapshot and the entries after it.";
    let mut expected = story.expected(about, false);
    story.grant(&mut expected);
    stop_cleanly(&mut story.cluster);
    story.pack(release, "clean", &story.nodes, &expected);
}

fn record_killed(release: &Path) {
    let mut story = Story::start(1);
    story.fill();
    story.produce("orders", "-p 0", &records(30, 30));
    let expected = story.expected("One broker, killed.", false);
    story.cluster.kill(0).unwrap();
    story.pack(release, "killed", &story.nodes, &expected);
}

fn record_cluster(release: &Path) {
    let mut story = Story::start(3);
    story.fill();
    for at in 0..3 {
        story.cluster.kill(at).unwrap();
        story.produce("orders", "-p 0", &records(30, 30));
        story.cluster.restart(at).unwrap();
        story.work.await_health(&story.cluster);
    }
    let about = "Three brokers, stopped cleanly. Each was killed once.";
    let expected = story.expected(about, false);
    stop_cleanly(&mut story.cluster);
    story.pack(release, "cluster", &story.nodes, &expected);
}

/// The formats of `metadata.version` 4.
fn record_kafka(release: &Path) {
    let (from, listener) = kafka_listener();
    let source = Story::start_with(1, Some(listener));
    source.fill_ledger();
    source.run("consume ledger -g billing -e -n 200");
    let (address, listener) = kafka_listener();
    let mut story = Story::start_with(1, Some(listener));
    story.run(&format!("mirror run ledger --once --from {from}"));
    assert_eq!(story.count("ledger"), 500);

    let long = "long-".repeat(60);
    story.create("texts", "");
    story.produce("texts", &format!("--transaction {long}"), &records(3, 3));
    story.run(&format!("consume texts -g {long} -e"));
    let offset =
        |group: &str, offset: i64| json!({"group": group, "topic": "texts", "offset": offset});
    let in_snapshot = [
        setting(TOPIC, "texts", "retention.ms", "9223372036854775807"),
        setting(TOPIC, "texts", "cleanup.policy", ""),
        setting(TOPIC, "texts", "max.message.bytes", "104857600"),
        setting(BROKER, "", "leader.replication.throttled.rate", "1000000"),
    ];
    let after_snapshot = [
        setting(TOPIC, "texts", "flush.ms", "1000"),
        setting(
            BROKER,
            "1",
            "follower.replication.throttled.rate",
            "2000000",
        ),
        offset("rewound", -2),
        offset(&long, 2),
    ];
    kafka::store(address, &in_snapshot);
    fill_metadata_log(story.cluster.processes(), "texts");
    kafka::store(address, &after_snapshot);
    story.run("backup create backup.tar --topic texts");

    let after_loading = |mut check: Value| {
        check["after_loading"] = json!(true);
        check
    };
    let group = story.json("group describe billing");
    let offsets = only(&group["partitions"], "topic partition committed_offset");
    let checks = json!([
        after_loading(story.check("mirror status", "topic ends")),
        story.check("topic config ledger get mirror.id", "key value"),
        story.check_records("consume ledger -e --output json"),
        {"run": "produce ledger", "stdin": "refused\n", "status": 1},
        {"run": "group describe billing -o json", "json": {"partitions": offsets}, "after_loading": true},
        story.check("topic config texts get retention.ms cleanup.policy max.message.bytes", "key value"),
        story.check_records("consume texts -e --output json"),
        story.check("balance status", "throttles"),
        after_loading(story.check("txn list", "transactional_id")),
    ]);
    let end = story.json("topic offsets ledger")[0]["end_offset"].clone();
    let then = json!([
        {"run": "mirror promote ledger --force"},
        {"run": "produce ledger -p 0", "stdin": "later\n"},
        {"run": format!("consume ledger -p 0 -o {end} -e -n 1 -f %o:%v"), "text": format!("{end}:later")},
        {"run": format!("consume texts -g {long} -e -f %o"), "text": "2"},
        {"run": "backup restore backup.tar --as restored --no-groups"},
        {"run": "topic config restored get kafka.flush.ms -o json", "json": [{"value": "1000"}]},
    ]);
    let entries: Vec<Value> = in_snapshot.into_iter().chain(after_snapshot).collect();
    let expected = json!({
        "about": "One broker with a mirror, texts of Kafka's settings, throttles, a negative offset and long ids; and a backup.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "checks": checks,
        "kafka": entries,
        "then": then,
    });
    stop_cleanly(&mut story.cluster);
    let content = ["node-1", "backup.tar"].map(str::to_owned);
    story.pack(release, "kafka", &content, &expected);
}

fn record_journal(release: &Path) {
    let mut story = Story::start_with(1, Some("storage.journal.bytes=64KiB".to_owned()));
    story.create("orders", "-p 1");
    story.feed("produce orders", "0\n");
    let node = story.work.path().join("node-1");
    until("a journal begins", || journal::exists(&FsDisk, &node));
    for value in ["1\n", "2\n", "3\n"] {
        story.feed("produce orders", value);
    }
    story.cluster.kill(0).unwrap();
    let replayed = json!({"has_journal": true, "partitions": 1, "damage": null});
    let expected = json!({
        "about": "One broker, killed while its journal has entries.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "offline": [{"run": "log replay node-1 -o json", "json": replayed}],
        "checks": [{"run": "consume orders -e -n 4 -f %v", "text": "0123"}],
        "then": [{"run": "produce orders", "stdin": "later\n"}],
    });
    story.pack(release, "journal", &story.nodes, &expected);
}

/// The formats of `metadata.version` 5.
fn record_tiered(release: &Path) {
    let mut story = Story::start(1);
    let tiered = "-p 1 -c tiered=on -c tier.upload.interval=10ms -c local.retention.ms=1ms";
    story.create("table", &format!("{tiered} -c cleanup.policy=compact"));
    story.produce("table", "", &records(20, 20));
    story.create("old", tiered);
    story.produce("old", "--transaction writer", &records(40, 4));
    fill_metadata_log(story.cluster.processes(), "old");
    story.produce("old", "", &records(40, 4));
    until("all records are evicted", || {
        story.json("tier status old")["partitions"][0]["replicas"][0]["local_bytes"] == 0
    });
    let expected = json!({
        "about": "One broker whose store, in its data directory, has evicted records and the copy of a compacted topic.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "checks": [story.check_records("consume old -e --output json"), {"run": "tier check --deep", "after_loading": true}],
        "then": [{"run": "produce old", "stdin": "later\n"}],
    });
    stop_cleanly(&mut story.cluster);
    story.pack(release, "tiered", &story.nodes, &expected);
}

/// The formats of `metadata.version` 6.
fn record_queues(release: &Path) {
    let mut story = Story::start(1);
    story.create("t mail.dead", "-p 1");
    crate::backup::queues::fill(|line, stdin| story.feed(line, stdin));
    story.create("u", "-p 1");
    story.run("queue create stuck --topic u");
    story.run("topic delete stuck.dead -y");
    story.feed("produce u", "echo refused >&2; exit 65\n");
    story.run("queue work stuck -n 1 -- /bin/sh");
    // After a start, records with a key wait for one lease.
    story.run("queue config mail set lease=3s");
    story.run("backup create backup");
    let works = json!({"run": "queue work mail -n 2 -- /bin/sh", "text": "5\n6\n"});
    let redrives = json!({"run": "queue redrive mail -o json", "json": {"redriven": 1}});
    let position = json!({"first_unfinished_offset": 1, "next_offset": 7});
    let expected = json!({
        "about": "One broker whose queues have done, waiting, retried, keyed and dead records, and its backup.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "offline": [{"run": "backup verify backup"}],
        "checks": [
            {"run": "queue describe mail -o json", "json": {"waiting": 1, "dead_total": 2, "partitions": [position]}, "after_loading": true},
            {"run": "queue describe stuck -o json", "json": {"dead": 1}, "after_loading": true},
        ],
        "then": [
            // The stored hash of its key must hold it back.
            {"run": "produce t -k b", "stdin": "echo 7\n"},
            works,
            {"run": "queue describe mail -o json", "json": {"blocked": 2}, "after_loading": true},
            redrives,
            {"run": "topic create stuck.dead -p 1"},
            {"run": "produce u", "stdin": "echo later\n"},
            {"run": "queue work stuck -n 1 -- /bin/sh", "text": "later\n"},
            {"run": "consume stuck.dead -o start -n 1", "text": "echo refused >&2; exit 65\n"},
            {"run": "queue delete mail -y"},
            {"run": "topic delete t mail.dead -y"},
            {"run": "backup restore backup --topic t,mail.dead"},
            works, redrives,
        ],
    });
    stop_cleanly(&mut story.cluster);
    story.pack(
        release,
        "queues",
        &["node-1", "backup"].map(str::to_owned),
        &expected,
    );
}

/// The formats of `metadata.version` 7.
fn record_schemas(release: &Path) {
    let mut story = Story::start_with(1, Some("tier.catalog.interval=5s".to_owned()));
    let order = r#"{"type":"record","name":"Order","fields":[{"name":"size","type":"Size"}]}"#;
    let sources = [
        (
            "size",
            "size.avsc",
            r#"{"type":"enum","name":"Size","symbols":["S","L"]}"#,
        ),
        ("t-value --reference Size=size:1", "order.avsc", order),
        (
            "point",
            "point.proto",
            r#"syntax = "proto3"; message Point { int32 x = 1; }"#,
        ),
        ("count", "count.json", r#"{"type":"integer","minimum":0}"#),
    ];
    let (mut checks, mut content) = (Vec::new(), vec!["node-1".to_owned(), "backup".to_owned()]);
    for (subject, file, text) in sources {
        std::fs::write(story.work.path().join(file), text).unwrap();
        // Only the stored hash finds the same id again.
        checks.push(story.check(&format!("schema add {subject} {file}"), "id version guid"));
        content.push(file.to_owned());
    }
    story.run("schema add hidden size.avsc");
    story.run("schema delete hidden -y");
    story.run("schema config point --compatibility full");
    story.create("t", "-p 1 -c tier.upload.interval=10ms");
    story.feed("produce t --schema latest", r#"{"size":"L"}"#);
    fill_metadata_log(story.cluster.processes(), "t");
    story.run("topic config t set tiered=on");
    let drill = "tier recover --dry-run -o json";
    until("the store has the schemas", || {
        let ended = story
            .work
            .run(&with_options(drill, &reach(&story.cluster)), "");
        ended.status == 0
    });
    story.run("backup create backup");
    let listed = story.check("schema list", "subject version id guid schema");
    let decoded = json!({"run": "consume t -e --decode", "text": "{\"size\":\"L\"}\n"});
    checks.extend([
        listed.clone(),
        decoded.clone(),
        story.check("schema config point", "compatibility"),
    ]);
    let expected = json!({
        "about": "One broker with schemas of each type, a reference, a level and a deleted subject; its store and its backup.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "offline": [{"run": "backup verify backup -o json", "json": {"schemas": 5}}],
        "prepare": [{"run": drill, "json": {"schemas": 5}}],
        "checks": checks,
        "then": [
            {"run": "schema delete t-value --permanent -y"},
            {"run": "topic delete t -y"},
            {"run": "backup restore backup"},
            listed, decoded,
            {"run": "schema add hidden count.json -o json", "json": {"version": 2}},
        ],
    });
    stop_cleanly(&mut story.cluster);
    story.pack(release, "schemas", &content, &expected);
}

/// The formats of `metadata.version` 8.
fn record_outage(release: &Path) {
    let mut story = Story::start(3);
    story.fill();
    // An unpacked copy counts as a loss of power everywhere, after which a `replicated` topic waits for an operator.
    story.run("topic delete packed -y");
    // A start without a proof leaves an unproven replica of this topic in the metadata log.
    story.create("strict", "-c min.insync.replicas=3");
    story.produce("strict", "-p 0", &records(30, 30));
    story.cluster.kill(2).unwrap();
    let third = story.work.path().join(&story.nodes[2]);
    std::fs::write(third.join("dir-died"), "").unwrap();
    story.cluster.restart(2).unwrap();
    story.work.await_health(&story.cluster);
    let about = "Three brokers, killed one right after the other. One had an unproven replica.";
    let expected = story.expected(about, false);
    for at in 0..3 {
        story.cluster.kill(at).unwrap();
    }
    story.pack(release, "outage", &story.nodes, &expected);
}

/// The formats of `metadata.version` 9.
fn record_letters(release: &Path) {
    let mut story = Story::start_with(1, Some("tier.catalog.interval=5s".to_owned()));
    crate::backup::queues::discard_one_of_three(|line, stdin| story.feed(line, stdin));
    story.create("t", "-p 1");
    story.run("queue create mail --topic t -c dead.letters=none -c session.timeout=1h");
    let script = "echo 42d >$HIGHWATER_JOB_RETRY_FILE; echo mailbox full >&2; exit 1\n";
    story.feed("produce t", script);
    story.run("queue work mail -n 1 -- /bin/sh");
    let peeked = story.json("queue peek mail");
    let job = &peeked["jobs"][0];
    assert!(job["due_in_ms"].as_u64() > Some(41 * 86_400_000), "{job}");
    assert!(text(&job["reason"]).contains("mailbox full"), "{job}");
    assert!(job["worker"].is_string(), "{job}");
    // Not its state: the job becomes ready when the fixture is six weeks old.
    let jobs = only(&peeked["jobs"], "topic offset attempts worker reason");

    // A stored member gets a whole session after every start.
    let join = QueueHeartbeatRequest {
        queue: "mail".into(),
        member_id: "consumer".into(),
        epoch: GroupEpoch::ZERO,
        is_leaving: false,
        topics: Some(vec!["t".parse().unwrap()]),
        rack: Some("north".into()),
    };
    let address = story.cluster.seeds()[0].parse().unwrap();
    RawClient::hello(address).call(&join).unwrap();
    story.run("backup create backup --topic u,bills.dead");
    for topic in ["t", "u", "bills.dead"] {
        story.run(&format!(
            "topic config {topic} set tier.upload.interval=10ms"
        ));
        story.run(&format!("topic config {topic} set tiered=on"));
    }
    let drill = "tier recover --dry-run -o json";
    until("the store has the queues", || {
        let line = with_options(drill, &reach(&story.cluster));
        story.work.run(&line, "").status == 0
    });

    let loaded = |line: &str, json: Value| json!({"run": format!("{line} -o json"), "json": json, "after_loading": true});
    let redrives = json!({"run": "queue redrive bills -o json", "json": {"redriven": 2}});
    let works = json!({"run": "queue work bills -n 2 -- /bin/cat", "text": "ac"});
    let expected = json!({
        "about": "One broker whose queues have a job with its last failure, a discarded letter and a stored member; its store and its backup.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "offline": [{"run": "backup verify backup"}],
        "prepare": [{"run": drill, "json": {"queues": ["bills", "mail"]}}],
        "checks": [
            loaded("queue peek mail", json!({"jobs": jobs})),
            loaded("queue describe mail", json!({"members": [{"id": "consumer", "rack": "north"}]})),
            loaded("queue dead bills", json!({"letters": [{"offset": 0}, {"offset": 2}]})),
        ],
        "then": [
            redrives, works,
            {"run": "queue delete bills -y"},
            {"run": "topic delete u bills.dead -y"},
            {"run": "backup restore backup"},
            redrives, works,
        ],
    });
    stop_cleanly(&mut story.cluster);
    let content = ["node-1", "backup"].map(str::to_owned);
    story.pack(release, "letters", &content, &expected);
}

/// The formats of `metadata.version` 10.
fn record_validation(release: &Path) {
    let mut story = Story::start(1);
    std::fs::write(story.work.path().join("count.json"), r#"{"minimum":0}"#).unwrap();
    story.run("schema add t-value count.json");
    let request = CallRegistryRequest {
        method: "PUT".into(),
        target: "/config".into(),
        body: r#"{"compatibility":"FULL","normalize":true}"#.into(),
        is_relayed: false,
    };
    let address = story.cluster.seeds()[0].parse().unwrap();
    let response = RawClient::hello(address).call(&request).unwrap();
    assert_eq!(response.status, 200, "{response:?}");
    story.create(
        "t",
        "-p 1 -c key.schema.validation=id -c value.schema.validation=full",
    );
    story.feed("produce t --schema latest", "1\n");
    story.run("backup create backup");
    let takes = json!({"run": "produce t", "stdin": "\0\0\0\0\x012\n"});
    let refuses = json!({"run": "produce t", "stdin": "\0\0\0\0\x01-2\n", "status": 1});
    let expected = json!({
        "about": "One broker with a topic that demands its schemas, and a registry with `normalize`; its backup.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "offline": [{"run": "backup verify backup"}],
        "checks": [
            // The level is in one record with `normalize`.
            story.check("schema config t-value", "compatibility"),
            refuses,
            {"run": "produce t --schema latest -k plain", "stdin": "2\n", "status": 1},
            {"run": "consume t -e --decode", "text": "1\n"},
        ],
        "then": [
            takes,
            {"run": "topic delete t -y"},
            {"run": "backup restore backup"},
            refuses, takes,
        ],
    });
    stop_cleanly(&mut story.cluster);
    let content = ["node-1", "backup"].map(str::to_owned);
    story.pack(release, "validation", &content, &expected);
}

fn record_history(release: &Path) {
    let story = Story::start(1);
    story.run("verify run -d 6s --rate 100 --history history.jsonl");
    let about = "A valid history of `verify run`.";
    let expected = json!({"about": about, "offline": [{"run": "verify check history.jsonl"}]});
    story.pack(release, "history", &["history.jsonl".to_owned()], &expected);
}

type Recorder = fn(&Path);

/// Each fixture with what records it. That of `clean` also records `backup`.
const RECORDERS: [(&str, Recorder); 21] = [
    ("slots", slots::record),
    ("overlap", overlap::record),
    ("agreement", agreement::record),
    ("protection", protection::record),
    ("deletion", deletion::record),
    ("growth", growth::record),
    ("copies", copies::record),
    ("remnant", remnant::record),
    ("checkpoints", checkpoints::record),
    ("validation", record_validation),
    ("letters", record_letters),
    ("schemas", record_schemas),
    ("queues", record_queues),
    ("tiered", record_tiered),
    ("clean", record_clean),
    ("killed", record_killed),
    ("cluster", record_cluster),
    ("outage", record_outage),
    ("kafka", record_kafka),
    ("journal", record_journal),
    ("history", record_history),
];

/// With `RECORD_ONLY` it records the fixture of that name, and no surface. It may add one to a `metadata.version`.
#[test]
#[ignore = "writes the directory that RECORD_AS names in tests/releases; see docs/internals/RELEASING.md"]
fn record_this_build() {
    let release = releases_dir().join(std::env::var_os("RECORD_AS").expect("RECORD_AS"));
    let single = std::env::var("RECORD_ONLY").ok();
    let mut recorders = RECORDERS.to_vec();
    recorders.retain(|(name, _)| single.as_deref().is_none_or(|single| single == *name));
    assert!(!recorders.is_empty(), "RECORD_ONLY names no fixture");
    let is_new = |name: &String| release.is_dir() && !names(&release).contains(name);
    let is_addition = single.as_ref().is_some_and(is_new) && !is_release(&release);
    if !is_addition {
        let created = std::fs::create_dir(&release);
        created.unwrap_or_else(|error| panic!("{}: {error}", release.display()));
    }
    for (_, record) in recorders {
        record(&release);
    }
    for name in names(&release) {
        Fixture::unpack(&release, &name).check();
    }
    if single.is_some() {
        return;
    }
    let mut surface = surface::observe();
    for facts in surface.values_mut() {
        facts.remove("label null");
    }
    write_json(&releases_dir().join("surface.json"), &json!(surface));
}
