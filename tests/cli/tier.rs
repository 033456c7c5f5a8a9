//! `highwater tier`, with a directory as the store. `tests/faults/remedies/tier.rs` has the findings, and conflicts.

mod flush;
mod recover;
mod recover_topic;

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use highwater_tests::command_line::{Broker, launches, run_args, start_cluster};
use highwater_tests::rot::{files, flip_bit};
use highwater_tests::waiting::{retry, until};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::output::{Outcome as _, Text as _, len};
use crate::shell::{At, Cli};

const CREATE: &str = "topic create t -p 1 -c tiered=on -c tier.upload.interval=100ms";
const EVICT: &str = "topic config t set local.retention.ms=1ms";

fn store_in(dir: &Path) -> String {
    format!("tier.store=file://{}/store", dir.display())
}

/// A topic that only a flush uploads during a test.
const CREATE_SLOW: &str = "topic create t -p 1 -c tiered=on";

/// A broker with default intervals, whose data and store are in `dir`.
fn unhurried(dir: &Path) -> Broker {
    Broker::start_in(&dir.join("data"), &["--set", &store_in(dir)])
}

/// The command that recovers a topic from the store in `dir`.
fn recover_from(dir: &Path, topic: &str) -> String {
    format!(
        "tier recover file://{}/store --topic {topic}",
        dir.display()
    )
}

fn committed(cli: &impl Cli, group: &str) -> Value {
    let described = cli.json(&format!("group describe {group} -o json"));
    described["partitions"][0]["committed_offset"].clone()
}

fn lines(numbers: Range<u32>) -> String {
    numbers.map(|number| number.to_string() + "\n").collect()
}

/// Waits until the leader of `t/0` reports this offset, and returns its report.
#[track_caller]
fn reaches(cli: &impl Cli, field: &str, offset: u64) -> Value {
    retry(field, || {
        let run = cli.run("tier status t -o json");
        let status: Value = run.stdout.parse().unwrap_or_default();
        let leader = &status["partitions"][0]["replicas"][0];
        (leader[field] == offset && leader["is_leader"] == true)
            .then(|| leader.clone())
            .ok_or(run)
    })
}

/// Writes 10 records to `t`, waits for their upload, and returns the directory of their objects.
fn upload(cli: &impl Cli, dir: &Path) -> PathBuf {
    cli.feed("produce t", lines(0..10));
    let leader = reaches(cli, "stored_end", 10);
    dir.join("store")
        .join(leader["topic_id"].as_str().unwrap())
        .join("0")
}

fn uploaded() -> (TempDir, Broker, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let args = [
        "--set",
        &store_in(dir.path()),
        "--set",
        "tier.sweep.delay=1s",
    ];
    let broker = Broker::start_in(&dir.path().join("data"), &args);
    broker.ok(CREATE);
    let objects = upload(&broker, dir.path());
    (dir, broker, objects)
}

fn newest(objects: &Path) -> PathBuf {
    files(objects, ".head").pop().unwrap()
}

#[test]
fn the_tier_drop_command_discards_remote_records_and_keeps_local_ones() {
    let (dir, mut broker, objects) = uploaded();
    broker.ok("topic create plain");
    broker.refuses("tier status plain", 1, "tiered=on");
    broker.refuses("tier check plain", 1, "does not use tiered storage");
    for subcommand in ["status", "check", "repair", "drop"] {
        broker.refuses(&format!("tier {subcommand} absent"), 5, "does not exist");
    }
    broker.ok(EVICT);
    reaches(&broker, "local_start", 10);
    broker.ok("topic config t set local.retention.ms=1d");
    broker.feed("produce t", lines(10..12));
    assert_eq!(broker.ok("consume t -e"), lines(0..12));

    broker
        .ok("tier status")
        .assert_has_all(&["store: file://", "t/0", " ok\n"]);
    assert_eq!(len(&broker.json("tier status -o json")["partitions"]), 1);
    let get = |path| broker.http("GET", path, "").1.parse::<Value>().unwrap();
    assert_eq!(get("/v1/tier")["replicas"][0]["local_start"], 10);
    assert_eq!(get("/v1/topics/t")["partitions"][0]["log"]["log_start"], 0);

    let file = dir.path().join("topics.toml");
    let exported = broker.ok("apply --export");
    let kept: Vec<_> = exported
        .lines()
        .filter(|line| !line.contains("tiered"))
        .collect();
    fs::write(&file, kept.join("\n")).unwrap();
    broker
        .run_args(&["apply", "--prune", "--dry-run", file.to_str().unwrap()])
        .ok();

    broker.refuses("topic config t set tiered=off", 1, "tier drop");
    let cuts = json!([{ "partition": 0, "start_offset": 10, "records_lost": 10 }]);
    assert_eq!(
        broker.json("tier drop t --dry-run -o json")["partitions"],
        cuts
    );
    broker.prints("tier status t", " ok\n");
    broker.ok("queue create mail --topic t -c dead.letters=none");
    let dropped = broker.run("tier drop t -o json");
    let warning = "queue mail loses up to 10 unfinished jobs of t";
    dropped.stderr.assert_has(warning);
    assert_eq!(dropped.json()["partitions"], cuts);
    assert_eq!(broker.ok("consume t -e"), lines(10..12));
    assert_eq!(broker.json("tier drop t -o json")["dropped"], false);
    broker.prints("tier status", "no topic uses tiered storage");
    until("the objects are deleted", || {
        fs::read_dir(&objects).map_or(0, Iterator::count) == 0
    });

    broker.stop();
    run_args(&[
        "log",
        "dump",
        broker.data_dir().to_str().unwrap(),
        "--records",
    ])
    .ok_with("TierChanged");
}

#[test]
fn the_tier_repair_command_reuploads_damaged_objects_unless_the_local_records_are_gone() {
    let (dir, broker, objects) = uploaded();
    broker.prints("tier check --deep", "1 partition: 0 faults");
    fs::write(objects.join("notes.txt"), "not ours").unwrap();
    broker.prints("tier check", "notes.txt");

    flip_bit(&newest(&objects), 100);
    let checked = broker
        .run("tier check t --deep -o json")
        .json_with_status(2);
    assert_eq!(checked[0]["faults"][0]["kind"], "damaged");
    broker.run("tier status").exits_with(2, "damaged");
    assert_eq!(
        broker.json("tier repair t -o json")[0]["faults"][0]["is_repaired"],
        true
    );
    broker.ok("tier check t --deep");

    broker.ok(EVICT);
    reaches(&broker, "local_start", 10);
    fs::rename(&objects, dir.path().join("lost")).unwrap();
    broker.run("tier check").exits_with(2, "missing");
    broker.refuses("tier repair t", 1, "--give-up");
    broker.refuses("tier repair t --use-store", 1, "--give-up");
    broker.ok("tier repair t --give-up");
    broker.prints("tier check", "gap");
    broker.feed("produce t", "later\n");
    assert_eq!(broker.ok("consume t -e"), "later\n");
}

#[test]
fn the_tier_repair_and_drop_commands_check_which_records_each_replica_has_locally() {
    let dir = tempfile::tempdir().unwrap();
    let mut all = launches(
        dir.path(),
        3,
        &[&store_in(dir.path()), "leader.balance.interval=7d"],
    );
    // Only the first broker evicts.
    all[0] = all[0].clone().settings(["local.retention.ms=1ms"]);
    let mut cluster = start_cluster(all);
    let cli = At(cluster.seeds()[0].clone());
    cli.ok("cluster health --wait healthy --timeout 55s");
    cli.ok(&format!("{CREATE} -r 3"));
    let elect = |node: u64| {
        cli.ok(&format!("partition elect t/0 --to {node}"));
        reaches(&cli, "node_id", node);
    };
    elect(1);
    let objects = upload(&cli, dir.path());
    reaches(&cli, "local_start", 10);
    until("all replicas know the end", || {
        let status: Value = cli
            .run("tier status t -o json")
            .stdout
            .parse()
            .unwrap_or_default();
        (0..3).all(|at| status["partitions"][0]["replicas"][at]["high_watermark"] == 10)
    });
    fs::remove_file(newest(&objects)).unwrap();
    cli.run("tier check").exits_with(2, ": 1 fault\n");
    cli.refuses("tier repair t --give-up", 1, "partition elect t/0 --to 2");
    cli.ok("topic config t set tiered=paused");
    elect(2);
    cli.ok("tier repair t");
    cli.ok("topic config t set tiered=on");
    cli.prints("tier check --deep", "0 faults");

    cluster.stop(2).unwrap();
    cli.refuses("tier drop t --timeout 6s", 3, "broker 3 has not reported");
    until("it is no longer paused", || {
        cli.run("tier status t").stdout.contains(" ok\n")
    });
    cluster.restart(2).unwrap();
    // The leader has everything, but the first broker may lead again.
    cli.refuses("tier drop t -y", 1, "partition move t/0=2 --wait");
    let planned = cli.json("tier drop t --give-up --dry-run -o json");
    assert_eq!(planned["partitions"][0]["start_offset"], 10);

    cli.ok("topic config t set tiered=paused");
    cli.ok("partition move t/0=2 --wait");
    cli.ok("topic set-replicas t --to 3");
    let dropped = cli.json("tier drop t -o json");
    assert_eq!(dropped["partitions"][0]["records_lost"], 0);
    cli.ok("partition elect t/0 --to 1");
    assert_eq!(cli.ok("consume t -e"), lines(0..10));
}

#[test]
fn config_check_rejects_an_invalid_object_store_url() {
    let run = run_args(&[
        "config",
        "check",
        "--set",
        "tier.store=s3://b/../x",
        "-o",
        "json",
    ]);
    let report: Value = run.stdout.parse().unwrap();
    assert_eq!(report["ok"], false, "{report}");
}
