//! `highwater backup`.

mod damage;
mod faults;
mod transactions;

use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use highwater_client::moment;
use highwater_protocol::record_batch::Batches;
use highwater_tests::command_line::{Broker, Run, command_at, run_command, wait};
use highwater_tests::waiting::until;
use serde_json::{Value, json};

/// Settings with which little data needs many segments and many requests.
const SMALL: &str = "-c segment.bytes=64KiB -c max.message.bytes=32KiB -c durability=replicated";

/// Runs command lines against a cluster, in a directory for their files.
#[derive(Clone, Copy)]
struct Shell<'a> {
    dir: &'a Path,
    bootstrap: &'a str,
}

impl<'a> Shell<'a> {
    fn new(dir: &'a tempfile::TempDir, bootstrap: &'a str) -> Self {
        let dir = dir.path();
        Self { dir, bootstrap }
    }

    fn command(self, line: &str) -> Command {
        let mut command = command_at(self.bootstrap, line);
        command.current_dir(self.dir);
        command
    }

    #[track_caller]
    fn run(self, line: &str) -> Run {
        self.feed(line, "")
    }

    #[track_caller]
    fn feed(self, line: &str, input: impl AsRef<[u8]>) -> Run {
        run_command(&mut self.command(line), input.as_ref())
    }

    /// The committed records with all their fields but the topic, by partition and offset.
    #[track_caller]
    fn records(self, topic: &str) -> Vec<Value> {
        let text = self
            .run(&format!("consume {topic} -o start -e --output json"))
            .ok();
        let mut records: Vec<Value> = text.lines().map(|line| line.parse().unwrap()).collect();
        records
            .iter_mut()
            .for_each(|one| one["topic"] = Value::Null);
        records.sort_by_key(|one| (one["partition"].as_u64(), one["offset"].as_u64()));
        records
    }

    /// `OFFSET:VALUE` of the committed records.
    #[track_caller]
    fn values(self, topic: &str) -> String {
        self.run(&format!("consume {topic} -o start -e -f %o:%v,"))
            .ok()
    }

    /// An offset of the first partition; `None` while there is no such topic.
    fn offset(self, topic: &str, at: &str) -> Option<u64> {
        let run = self.run(&format!("topic offsets {topic} --at {at} -p 0 -o json"));
        let listed: Value = run.stdout.parse().ok()?;
        Some(
            listed[0]["offset"]
                .as_u64()
                .unwrap_or_else(|| panic!("{listed}")),
        )
    }

    /// Leaves a transaction with one record open, until [`commit`].
    fn begin(self, topic: &str, value: &str) -> Child {
        let before = self.offset(topic, "latest");
        let mut command = self.command(&format!("produce {topic} --transaction {value}"));
        let mut child = command
            .stdin(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        writeln!(child.stdin.as_ref().unwrap(), "{value}").unwrap();
        until("the record is written", || {
            assert!(child.try_wait().unwrap().is_none());
            self.offset(topic, "latest") > before
        });
        child
    }
}

fn commit(mut transaction: Child) {
    drop(transaction.stdin.take());
    assert!(wait(&mut transaction).success());
}

/// `KEY:VALUE` lines of about 1 KiB.
fn lines(numbers: std::ops::Range<u32>, keys: u32) -> String {
    let lines = numbers.map(|n| format!("{}:{n:01000}\n", n % keys));
    lines.collect()
}

/// Input for `produce --from-json`: the values are the indexes of the timestamps.
fn timed(timestamps: &[i64]) -> String {
    let records = timestamps.iter().enumerate();
    let records = records
        .map(|(n, time)| format!("{}\n", json!({ "value": n.to_string(), "timestamp": time })));
    records.collect()
}

#[test]
fn another_cluster_gets_the_same_records_offsets_settings_and_positions() {
    let dir = tempfile::tempdir().unwrap();
    let source = Broker::start_in(&dir.path().join("old"), &["--set", "retention.ms=30d"]);
    let target = Broker::start();
    let (old, new) = (
        Shell::new(&dir, &source.address),
        Shell::new(&dir, &target.address),
    );
    old.run("topic create orders -p 3 -c segment.ms=2h").ok();
    old.run("topic create stamped -c message.timestamp.type=log-append")
        .ok();
    old.run("topic create payments").ok();
    old.feed(
        "produce orders -K : -H a=b -z zstd -p 0 --linger 1s",
        lines(0..50, 50),
    )
    .ok();
    old.feed("produce orders -K : -p 1", lines(0..5, 5)).ok();
    old.run("topic trim orders --before 7 -p 0 -y").ok();
    old.run("topic trim orders --before 5 -p 1 -y").ok();
    old.run("group reset billing --topic orders -p 0 --to 48 -y")
        .ok();
    // Larger than the topic allows now.
    old.feed(
        "produce stamped -K :",
        lines(0..9, 9).repeat(2) + &"k:".repeat(2000),
    )
    .ok();
    old.run("topic config stamped set max.message.bytes=1KiB")
        .ok();
    let mut aborted = old.begin("payments", "aborted");
    old.feed("produce payments --transaction t", "a\nb\n").ok();
    aborted.kill().unwrap();
    aborted.wait().unwrap();
    old.run("txn abort aborted -y").ok();
    old.feed("produce payments --transaction t", "c\n").ok();

    let created = old.run("backup create b -o json").json();
    assert_eq!(created["topics"][0]["records"], 43, "{created}");
    assert_eq!(old.run("backup verify b -o json").json(), created);
    assert!(
        old.run("backup create b")
            .fails(1)
            .contains("replaces nothing")
    );
    assert!(old.run("backup restore b").fails(1).contains("--as"));
    assert!(
        new.run("backup restore b")
            .ok()
            .contains("3 topics restored")
    );
    for topic in ["orders", "stamped", "payments"] {
        assert_eq!(new.records(topic), old.records(topic), "{topic}");
    }
    let offsets = "topic offsets orders -o json";
    assert_eq!(new.run(offsets).json(), old.run(offsets).json());
    let settings = new.run("apply --export").ok();
    assert!(
        settings.contains("\"2h\"") && settings.contains("\"30d\""),
        "{settings}"
    );
    assert_eq!(
        new.run("consume orders -g billing -e -f %o,").ok(),
        "48,49,"
    );
    // The producers of the new cluster have the ids that are in the backup.
    new.feed("produce payments", "d\n").ok();
    new.feed("produce payments --transaction t", "e\n").ok();
    let all = new.run("consume payments -o start -e --read-uncommitted");
    assert_eq!(all.ok(), "a\nb\nc\nd\ne\n");

    // Through pipes, and under another name. The deleted records are not in the backup.
    let tar = old
        .command("backup create - --topic orders")
        .output()
        .unwrap();
    assert!(tar.status.success(), "{tar:?}");
    old.feed("backup restore - --as copy", &tar.stdout).ok();
    assert_eq!(old.records("copy"), old.records("orders"));
    let first = std::fs::read(dir.path().join("b/data/0/0/00000000000000000000.log")).unwrap();
    let stored = Batches::new(&first).map(|batch| batch.unwrap().0.record_count);
    assert_eq!(stored.sum::<u32>(), 43);
}

#[test]
fn a_partition_that_needs_several_files_is_restored_whole() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.run("topic create large -p 1").ok();
    // 20 MB; a file ends after 16 MiB.
    let values = (0..200).map(|n| format!("{n:09} ").repeat(10_000) + "\n");
    let values: String = values.collect();
    sh.feed("produce large -z none", &values).ok();
    sh.run("backup create b").ok();
    let files = std::fs::read_dir(dir.path().join("b/data/0/0")).unwrap();
    assert_eq!(files.count(), 2);
    sh.run("backup restore b --as copy").ok();
    assert_eq!(sh.offset("copy", "latest"), Some(200));
    let is_same = sh.run("consume copy -o start -e").ok() == values;
    assert!(is_same, "the records differ");
}

#[test]
fn a_point_in_time_is_the_same_at_create_and_at_restore() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.run("topic create events payments").ok();
    sh.feed("produce payments --transaction t", "whole\n").ok();
    until("the marker is written", || {
        sh.offset("payments", "latest") == Some(2)
    });
    let open = sh.begin("payments", "open");
    sh.feed("produce payments", "plain\n").ok();
    let time = moment::now().millis();
    let events = timed(&[time - 9, time, time + 1, time - 1]);
    sh.feed("produce events --from-json --linger 1s", events)
        .ok();
    commit(open);
    sh.run("group reset billing --topic payments --to end -y")
        .ok();

    sh.run("backup create all.tar").ok();
    sh.run(&format!("backup create cut --until {time}")).ok();
    for (topic, expected) in [("events", "0:0,1:1,"), ("payments", "0:whole,3:plain,")] {
        sh.run(&format!("backup restore cut --topic {topic} --as {topic}1"))
            .ok();
        sh.run(&format!(
            "backup restore all.tar --topic {topic} --as {topic}2 --until {time}"
        ))
        .ok();
        assert_eq!(sh.values(&format!("{topic}1")), expected);
        assert_eq!(sh.values(&format!("{topic}2")), expected);
    }
    sh.run("backup restore cut --topic payments --as payments3 --with-groups")
        .ok();
    let group = sh.run("group describe billing").ok();
    assert!(
        group.contains("payments3") && !group.contains("payments1"),
        "{group}"
    );
    sh.run("backup create future --until 1h").fails(64);
    let early = sh.run("backup restore all.tar --topic events --as early --until -1h");
    assert_eq!(early.status, 2, "{early:?}");
    assert!(early.stdout.contains("topic early is empty"), "{early:?}");
}

#[test]
fn a_backup_waits_for_open_transactions_and_warns_if_they_do_not_end() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.run("topic create t").ok();
    let (first, second) = (sh.begin("t", "first"), sh.begin("t", "second"));
    commit(first);
    let early = sh.run("backup create early --transaction-wait 1s");
    assert!(
        early.status == 2 && early.stdout.contains("t/0 ends at offset 1"),
        "{early:?}"
    );
    // Consumers have read the first transaction, although its marker is behind the second.
    sh.run("backup restore early --as early").fails(2);
    assert_eq!(sh.values("early"), "0:first,");

    let mut waiting = sh
        .command("backup create late --topic t")
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    until("the backup begins", || {
        dir.path().join("late/data").exists()
    });
    assert!(
        sh.run("backup verify late")
            .fails(2)
            .contains("not a complete backup")
    );
    commit(second);
    assert!(wait(&mut waiting).success());
    sh.run("backup restore late --as late").ok();
    assert_eq!(sh.values("late"), "0:first,1:second,");
}

#[test]
fn records_that_retention_would_delete_at_once_need_a_decision() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.run("topic create old").ok();
    sh.feed("produce old --from-json", timed(&[1_000_000_000_000]))
        .ok();
    sh.run("backup create b").ok();
    let refused = sh.run("backup restore b --as copy").fails(1);
    assert!(refused.contains("1 of the 1 offsets"), "{refused}");
    sh.run("backup restore b --as copy -c retention.ms=unlimited")
        .ok();
    assert_eq!(sh.values("copy"), "0:0,");
    assert!(sh.run("apply --export").ok().contains("unlimited"));

    let small = Broker::start_in(&dir.path().join("small"), &["--set", "retention.bytes=1"]);
    let sh = Shell::new(&dir, &small.address);
    let refused = sh.run("backup restore b -c retention.ms=unlimited");
    assert!(refused.fails(1).contains("-c retention.bytes=unlimited"));
}

#[test]
fn records_without_a_timestamp_are_restored_without_a_decision() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.run("topic create untimed").ok();
    sh.feed("produce untimed --from-json", timed(&[-1])).ok();
    sh.run("backup create b").ok();
    sh.run("backup restore b --as copy").ok();
    assert_eq!(sh.values("copy"), "0:0,");
}

#[test]
fn the_documented_rights_suffice_on_a_closed_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &["--secure"]);
    let sh = Shell::new(&dir, &broker.address);
    let admin = |line: &str| {
        let line = format!("{line} --client-config security/user-admin/client.toml");
        sh.feed(&line, "a\nb\n").ok()
    };
    let operator = |line: &str| {
        let login = "--tls-trust security/user-admin/nodes-ca.pem --user op --password-file op";
        sh.run(&format!("{line} {login}"))
    };
    admin("topic create orders secret");
    admin("produce orders");
    admin("topic trim orders --before 1 -y");
    admin("group reset billing --topic orders --to end -y");
    admin("user create op --generate op");
    operator("backup create b --topic orders").fails(4);
    admin("acl allow op read,describe-configs --topic orders");
    admin("acl allow op describe --group *");
    let created = operator("backup create b -o json").json();
    assert_eq!(created["topics"].as_array().unwrap().len(), 1);

    operator("backup restore b --as copy").fails(4);
    admin("acl allow op create,read,write,delete,alter-configs --topic copy");
    admin("acl allow op read --group billing");
    operator("backup restore b --as copy").ok();
    assert_eq!(operator("consume copy -o start -e").ok(), "b\n");
    assert!(admin("group describe billing").contains("copy"));
}
