//! One topic comes back into a cluster that is in use.

use std::process::Command;

use super::*;
use crate::backup::schemas;

/// A broker whose store has ten records of `t`, and the offset 4 of the group `billing`.
fn flushed() -> (TempDir, Broker) {
    let dir = tempfile::tempdir().unwrap();
    let broker = unhurried(dir.path());
    fill(&broker);
    (dir, broker)
}

fn fill(broker: &Broker) {
    broker.ok(CREATE_SLOW);
    broker.feed("produce t", lines(0..10));
    broker.ok("group reset billing --topic t --to 4 -y");
    broker.ok("tier flush");
}

/// The folder with the objects of the first partition. Its path has the topic's id.
fn folder(broker: &Broker, dir: &Path, topic: &str) -> PathBuf {
    let status = broker.run(&format!("tier status {topic} -o json"));
    let status: Value = status.stdout.parse().unwrap();
    let id = &status["partitions"][0]["replicas"][0]["topic_id"];
    dir.join("store").join(id.as_str().unwrap()).join("0")
}

/// Writes 24 records to `t`, which are too large to be copied under the quota of [`interrupt`].
fn write_much(broker: &Broker) {
    let value = "x".repeat(100_000);
    for _ in 0..3 {
        broker.feed("produce t -k key", format!("{value}\n").repeat(8));
    }
    broker.ok("tier flush");
}

/// Kills a recovery into a cluster without topics after it has created its topic.
fn interrupt(broker: &Broker, line: &str) {
    broker.ok("quota set --for-client highwater-cli produce-bytes=100KiB");
    let mut first = broker.start_printing(line);
    until("the topic exists", || {
        len(&broker.json("topic list -o json")) == 1
    });
    first.kill().unwrap();
    first.wait().unwrap();
    broker.ok("quota set --for-client highwater-cli produce-bytes=1GiB");
}

#[test]
fn a_deleted_topic_is_recovered_without_its_trimmed_records_and_leaves_its_successor_alone() {
    let (_dir, broker) = flushed();
    broker.ok("topic trim t --before 2 -y");
    broker.ok("tier flush");
    broker.ok("topic delete t -y");
    broker.ok(CREATE_SLOW);
    broker.feed("produce t", "new\n");
    broker.ok("tier flush");

    broker.refuses("tier recover --topic absent", 5, "no intact catalog");
    broker.refuses("tier recover --topic t", 1, "--as");
    broker.ok("tier recover --topic t --as old --dry-run");
    assert_eq!(len(&broker.json("topic list -o json")), 1);
    broker.ok("tier recover --topic t --as old");
    broker.feed("produce old", lines(10..12));
    assert_eq!(broker.ok("consume old -e"), lines(2..12));
    assert_eq!(broker.ok("consume t -e"), "new\n");
    broker.ok("tier flush");
    broker.ok("tier check --deep");
}

#[test]
fn a_namesake_without_records_is_passed_over_and_one_with_records_names_the_earlier_topic() {
    let (dir, broker) = flushed();
    let objects = folder(&broker, dir.path(), "t");
    let id = objects.parent().unwrap().file_name().unwrap().display();
    let replace = |records: &str| {
        broker.ok("topic delete t -y");
        broker.ok(CREATE_SLOW);
        broker.feed("produce t", records);
        broker.ok("tier flush");
    };
    replace("");
    replace("");
    broker.ok("tier recover --topic t --as first --no-groups");
    assert_eq!(broker.ok("consume first -e"), lines(0..10));

    replace("new\n");
    broker.ok("topic delete t -y");
    let run = broker.run("tier recover --topic t --no-groups");
    assert!(run.stderr.contains(&format!("--topic {id} ")), "{run:?}");
    assert_eq!(broker.ok("consume t -e"), "new\n");
}

#[test]
fn a_topic_that_is_recovered_under_another_name_warns_of_the_subject_that_it_demands() {
    let (_dir, broker) = flushed();
    broker.ok("topic config t set value.schema.validation=id");
    broker.ok("tier flush");
    let run = broker.run("tier recover --topic t --as copy --no-groups");
    assert!(run.stderr.contains("the subject copy-value"), "{run:?}");
}

#[test]
fn a_topic_is_recovered_from_the_store_of_a_live_cluster_which_keeps_that_store() {
    let (dir, live) = flushed();
    schemas::add(&live, "t");
    let of_topic = schemas::listed(&live);
    schemas::add(&live, "u");
    live.ok("queue create mail --topic t -c dead.letters=none");
    live.ok("tier flush");
    let line = recover_from(dir.path(), "t");

    let other = Broker::start();
    other.ok("topic create own -p 1");
    other.prints(&line, "1 queue");
    assert_eq!(other.ok("consume t -e"), lines(0..10));
    assert_eq!(committed(&other, "billing"), 4);
    assert_eq!(schemas::listed(&other), of_topic);
    other.ok("queue describe mail");
    assert_eq!(files(&dir.path().join("store/owners"), "").len(), 1);
    live.ok("tier check --deep");

    let clashing = Broker::start();
    schemas::add(&clashing, "own");
    clashing.refuses(&line, 1, "--no-schemas");
    assert_eq!(len(&clashing.json("topic list -o json")), 0);
    clashing.ok(&format!("{line} --no-schemas --no-groups"));
}

#[test]
fn a_topic_that_a_restored_directory_hides_gets_its_objects_back_in_place() {
    let dir = tempfile::tempdir().unwrap();
    let (data, snapshot) = (dir.path().join("data"), dir.path().join("snapshot"));
    let mut broker = unhurried(dir.path());
    broker.ok("topic create older -p 1 -c tiered=on");
    broker.stop();
    let copied = Command::new("cp")
        .arg("-a")
        .args([&data, &snapshot])
        .status();
    assert!(copied.unwrap().success());
    let mut broker = unhurried(dir.path());
    fill(&broker);
    let objects = folder(&broker, dir.path(), "t");
    broker.stop();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&snapshot, &data).unwrap();

    let broker = unhurried(dir.path());
    broker.ok("tier flush");
    broker.ok("tier recover --topic t");
    assert_eq!(folder(&broker, dir.path(), "t"), objects);
    assert_eq!(committed(&broker, "billing"), 4);
    broker.feed("produce t", lines(10..12));
    assert_eq!(broker.ok("consume t -e"), lines(0..12));
    broker.ok("tier flush");
    broker.ok("tier check --deep");
}

#[test]
fn the_purge_of_a_deleted_topic_waits_for_its_interrupted_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = unhurried(dir.path());
    broker.ok(&format!("{CREATE_SLOW} witness"));
    broker.feed("produce witness", "a\n");
    write_much(&broker);
    let [objects, witness] = ["t", "witness"].map(|topic| folder(&broker, dir.path(), topic));
    broker.ok("topic delete t -y");
    broker.ok("topic delete witness -y");
    interrupt(&broker, "tier recover --topic t");
    broker.stop();

    let args = [
        "--set",
        &store_in(dir.path()),
        "--set",
        "tier.sweep.delay=200ms",
        "--set",
        "tier.timeout=2s",
    ];
    let broker = Broker::start_in(&dir.path().join("data"), &args);
    let is_purged = |folder: &Path| fs::read_dir(folder).map_or(0, Iterator::count) == 0;
    until("the other topic is purged", || is_purged(&witness));
    broker.refuses("tier recover --topic witness", 5, "were purged");
    broker.ok("tier recover --topic t");
    until("the original is purged", || is_purged(&objects));
    assert_eq!(broker.ok("consume t -e").lines().count(), 24);
}

#[test]
fn the_recovery_of_a_compacted_topic_is_not_continued_from_another_copy() {
    let dir = tempfile::tempdir().unwrap();
    let (live, other) = (unhurried(dir.path()), Broker::start());
    live.ok(&format!("{CREATE_SLOW} -c cleanup.policy=compact"));
    write_much(&live);
    let line = recover_from(dir.path(), "t");
    interrupt(&other, &line);
    live.feed("produce t -k key", "last\n");
    live.ok("tier flush");
    other.refuses(&line, 1, "has changed in the store");
    other.ok("topic delete t -y");
    other.ok(&line);
    assert_eq!(other.ok("consume t -e").lines().last(), Some("last"));
}

#[test]
fn a_damaged_object_stops_the_recovery_of_a_topic_until_it_is_restored() {
    let (dir, mut lost) = flushed();
    let head = newest(&folder(&lost, dir.path(), "t"));
    lost.stop();
    let intact = fs::read(&head).unwrap();
    flip_bit(&head, 70);
    let (other, line) = (Broker::start(), recover_from(dir.path(), "t"));
    other.refuses(&line, 1, "--give-up");
    let partial = other.run(&format!("{line} --as partial --give-up --no-groups"));
    partial.exits_with(2, "lacks");
    fs::write(&head, intact).unwrap();
    other.ok(&line);
    assert_eq!(other.ok("consume t -e"), lines(0..10));
}
