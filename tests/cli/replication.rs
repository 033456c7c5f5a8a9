//! Changes of the replication factor: `topic set-replicas`, `apply` and the admin endpoint.

use std::process::Command;

use highwater_rig::Cluster;
use highwater_tests::command_line::{Run, launches, start_cluster};
use highwater_tests::http;
use highwater_tests::waiting::retry;
use serde_json::{Value, json};

use crate::output::Text as _;
use crate::shell::{Cli, Shell, with_topic};

const SETTINGS: [&str; 5] = [
    "cluster.heartbeat.interval=100ms",
    "cluster.session.timeout=1500ms",
    "cluster.election.timeout=500ms",
    "heal.moves.max=1",
    "balance.on.node.add=off",
];

const PARTITIONS: usize = 4;
const RECORDS: usize = 100;

/// Three brokers, and the topic `t` with one replica and some records.
struct Three {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Cli for Three {
    fn command(&self, line: &str) -> Command {
        Shell::new(&self.dir, &self.cluster.seeds().join(",")).command(line)
    }
}

impl Three {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = start_cluster(launches(dir.path(), 3, &SETTINGS));
        let three = Self { cluster, dir };
        three.ok("cluster health --wait healthy --timeout 55s");
        three.ok(&format!("topic create t -r 1 -p {PARTITIONS}"));
        three.feed("produce t", "record\n".repeat(RECORDS));
        three
    }

    fn until(&self, line: &str, is_so: impl Fn(&Run) -> bool) {
        retry(line, || {
            let run = self.run(line);
            is_so(&run).then_some(()).ok_or(run)
        });
    }

    /// Waits until a broker shows this replication factor, and as many replicas of every partition.
    fn has(&self, replicas: usize) {
        self.until("topic describe t -o json", |run| {
            let described: Value = serde_json::from_str(&run.stdout).unwrap_or_default();
            let has_all = |one: &Value| one["replicas"].as_array().unwrap().len() == replicas;
            let partitions = described[0]["partitions"].as_array();
            described[0]["replicas"] == replicas
                && partitions.is_some_and(|all| all.iter().all(has_all))
        });
    }

    fn has_all_records(&self) {
        let read = self.ok(&format!("consume t -o start -n {RECORDS}"));
        assert_eq!(read.matches("record").count(), RECORDS);
    }

    fn put_replicas(&self, body: &Value) -> http::Response {
        let admin = self.cluster.process(0).unwrap().admin_address().to_string();
        let line = "PUT /v1/topics/t/replicas";
        http::request(&admin, line, &[http::JSON], &body.to_string()).unwrap()
    }
}

#[test]
fn raising_the_replication_factor_completes_even_if_the_controller_is_killed() {
    let mut three = Three::start();
    let health = three.json("cluster health --wait healthy --timeout 55s -o json");
    let controller = health["controller_id"].as_u64().unwrap() as usize - 1;
    let begun = three.json("topic set-replicas t --to 3 --no-wait -o json");
    assert_eq!(begun["partitions_left"], PARTITIONS, "{begun}");
    three.cluster.kill(controller).unwrap();
    three.cluster.restart(controller).unwrap();
    three.has(3);
    three.until("topic config t get min.insync.replicas", |run| {
        run.stdout.contains("auto")
    });
    three.ok("topic add-partitions t --to 5");
    three.has(3);

    three.cluster.kill(2).unwrap();
    three.until("node remove 3 --force --yes", |run| run.status == 0);
    three.until("doctor", |run| run.stdout.contains("a replica missing"));
    three.fails("cluster health", 2);
    let stalled = three.fails("topic set-replicas t --to 3 --timeout 1s", 3);
    stalled.assert_has("0 of 5 partitions done");
    three.ok("topic set-replicas t --to 2");
    three.until("partition list t --only under-replicated -o json", |run| {
        run.stdout.trim() == "[]"
    });
    three.has_all_records();
}

#[test]
fn the_replication_factor_can_be_changed_through_the_cli_and_the_http_admin_api() {
    let three = Three::start();
    let raised = three.run("topic set-replicas t --to 2");
    raised.stderr.assert_has("of 4 partitions done");
    assert_eq!(raised.ok(), "topic t has 2 replicas (before: 1)\n");
    three.has(2);

    for (replicas, isr_min, step) in [(3, 3, "2 -> 3"), (1, 1, "3 -> 1")] {
        let text = format!(
            "[[topic]]\nname = 't'\nreplicas = {replicas}\nsettings.min.insync.replicas = {isr_min}"
        );
        std::fs::write(three.dir.path().join("f"), text).unwrap();
        three.prints("apply f", &format!("replicas: {step}"));
        three.until("apply f --dry-run", |run| run.status == 0);
        three.has(replicas);
        if isr_min > 2 {
            three.refuses("topic set-replicas t --to 2", 1, "min.insync.replicas=2");
        }
    }

    for replicas in [2, 1] {
        let response = three.put_replicas(&json!({ "replicas": replicas }));
        assert_eq!(response.status, 202, "{response:?}");
        three.has(replicas);
    }
    three.has_all_records();
}

#[test]
fn set_replicas_rejects_an_invalid_replication_factor_or_topic() {
    let broker = with_topic("t");
    for (topic, replicas, status, cause, http) in [
        ("t", "0", 64, "--to", 400),
        ("t", "70000", 64, "--to", 400),
        ("t", "2", 1, "needs 2 brokers", 400),
        ("__offsets", "1", 1, "internal", 400),
        ("missing", "1", 5, "does not exist", 404),
    ] {
        // An error that is repeated until this limit would outlast the test's own.
        let line = format!("topic set-replicas {topic} --to {replicas} --timeout 10m");
        broker.refuses(&line, status, cause);
        let path = format!("/v1/topics/{topic}/replicas");
        let response = broker.http("PUT", &path, &format!("{{\"replicas\": {replicas}}}"));
        assert_eq!(response.0, http, "{}", response.1);
    }
    let same = broker.run("topic set-replicas t --to 1 -o json");
    let expected = json!({
        "name": "t", "replicas_before": 1, "replicas": 1, "changed": false, "partitions_left": 0, "done": true,
    });
    assert_eq!(same.json(), expected);
}
