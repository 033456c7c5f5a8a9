//! Changes of the replication factor: `topic set-replicas`, `apply` and the admin endpoint.

use highwater_rig::Cluster;
use highwater_tests::command_line::{
    Broker, Run, command_at, launches, run_command, start_cluster,
};
use highwater_tests::http;
use highwater_tests::waiting::retry;
use serde_json::{Value, json};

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

impl Three {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = start_cluster(launches(dir.path(), 3, &SETTINGS));
        let three = Self { cluster, dir };
        three
            .run("cluster health --wait healthy --timeout 55s")
            .ok();
        three
            .run(&format!("topic create t -r 1 -p {PARTITIONS}"))
            .ok();
        three
            .run_with("produce t", &"record\n".repeat(RECORDS))
            .ok();
        three
    }

    fn run(&self, line: &str) -> Run {
        self.run_with(line, "")
    }

    fn run_with(&self, line: &str, input: &str) -> Run {
        let mut command = command_at(&self.cluster.seeds().join(","), line);
        run_command(command.current_dir(self.dir.path()), input.as_bytes())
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
        let read = self.run(&format!("consume t -o start -n {RECORDS}")).ok();
        assert_eq!(read.matches("record").count(), RECORDS);
    }

    fn put_replicas(&self, body: &Value) -> http::Response {
        let admin = self.cluster.process(0).unwrap().admin_address().to_string();
        let line = "PUT /v1/topics/t/replicas";
        http::request(&admin, line, &[http::JSON], &body.to_string()).unwrap()
    }
}

#[test]
fn a_raise_outlasts_its_controller_and_a_lost_replica_is_missed() {
    let mut three = Three::start();
    let health = three.run("cluster health -o json").json();
    let controller = health["controller_id"].as_u64().unwrap() as usize - 1;
    let begun = three
        .run("topic set-replicas t --to 3 --no-wait -o json")
        .json();
    assert_eq!(begun["partitions_left"], PARTITIONS, "{begun}");
    three.cluster.kill(controller).unwrap();
    three.cluster.restart(controller).unwrap();
    three.has(3);
    three.until("topic config t get min.insync.replicas", |run| {
        run.stdout.contains("auto")
    });
    three.run("topic add-partitions t --to 5").ok();
    three.has(3);

    three.cluster.kill(2).unwrap();
    three.until("node remove 3 --force --yes", |run| run.status == 0);
    three.until("doctor", |run| run.stdout.contains("a replica missing"));
    three.run("cluster health").fails(2);
    let stalled = three
        .run("topic set-replicas t --to 3 --timeout 1s")
        .fails(3);
    assert!(stalled.contains("0 of 5 partitions done"), "{stalled}");
    three.run("topic set-replicas t --to 2").ok();
    three.until("partition list t --only under-replicated -o json", |run| {
        run.stdout.trim() == "[]"
    });
    three.has_all_records();
}

#[test]
fn the_command_a_file_and_the_admin_endpoint_change_the_number_both_ways() {
    let three = Three::start();
    let raised = three.run("topic set-replicas t --to 2");
    assert!(raised.stderr.contains("of 4 partitions done"), "{raised:?}");
    assert_eq!(raised.ok(), "topic t has 2 replicas (before: 1)\n");
    three.has(2);

    for (replicas, isr_min, step) in [(3, 3, "2 -> 3"), (1, 1, "3 -> 1")] {
        let text = format!(
            "[[topic]]\nname = 't'\nreplicas = {replicas}\nsettings.min.insync.replicas = {isr_min}"
        );
        std::fs::write(three.dir.path().join("f"), text).unwrap();
        let plan = three.run("apply f").ok();
        assert!(plan.contains(&format!("replicas: {step}")), "{plan}");
        three.until("apply f --dry-run", |run| run.status == 0);
        three.has(replicas);
        if isr_min > 2 {
            let refused = three.run("topic set-replicas t --to 2").fails(1);
            assert!(refused.contains("min.insync.replicas=2"), "{refused}");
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
fn an_impossible_number_of_replicas_changes_nothing() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    for (topic, replicas, status, cause, http) in [
        ("t", "0", 64, "--to", 400),
        ("t", "70000", 64, "--to", 400),
        ("t", "2", 1, "needs 2 brokers", 400),
        ("__offsets", "1", 1, "internal", 400),
        ("missing", "1", 5, "does not exist", 404),
    ] {
        // A refusal that is repeated until this limit would outlast the test's own.
        let line = format!("topic set-replicas {topic} --to {replicas} --timeout 10m");
        let run = broker.run(&line);
        let error = run.fails(status);
        assert!(error.contains(cause), "{error}");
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
