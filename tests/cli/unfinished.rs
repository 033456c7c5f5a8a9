//! A command that leaves a part of its work undone does not exit with 0.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use highwater_broker::{EmbeddedBroker, EmbeddedCluster};
use highwater_protocol::ids::MetadataVersion;
use highwater_tests::command_line::{Broker, signal, wait};
use highwater_tests::waiting::until;
use rustix::process::Signal;

use crate::output::{Outcome as _, Text as _};
use crate::shell::{At, Cli as _, Shell};

impl At {
    /// Starts a command, and returns when it has printed a line. Its pipes stay open.
    fn start(&self, line: &str) -> Child {
        let mut command = self.command(line);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut stdout = BufReader::new(child.stdout.as_mut().unwrap());
        assert!(stdout.read_line(&mut String::new()).unwrap() > 0, "{line}");
        child
    }

    /// Repeats a command until its output has this text.
    #[track_caller]
    fn until(&self, line: &str, text: &str) {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let run = self.run(line);
            if run.stdout.contains(text) {
                return;
            }
            assert!(Instant::now() < deadline, "{line}: {run:?}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

#[track_caller]
fn fails_with(mut child: Child, reason: &str) {
    assert_eq!(wait(&mut child).code(), Some(1));
    let error = std::io::read_to_string(child.stderr.take().unwrap()).unwrap();
    error.assert_has(reason);
}

#[test]
fn commands_fail_and_commit_no_offsets_if_stdout_cannot_be_written() {
    let broker = Broker::start();
    let at = At(broker.address.clone());
    at.ok("topic create t -p 1");
    at.feed("produce t", "a\nb\n");
    let segments = format!("log dump {}", broker.data_dir().display());
    for line in [
        "--help",
        "topic list",
        "apply --export",
        "backup create -",
        "consume t -e",
        "consume t -e -g billing --commit each",
        "consume t -g billing",
        segments.as_str(),
    ] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let child = at.command(line).stdout(full).stderr(Stdio::piped()).spawn();
        fails_with(child.unwrap(), "cannot write");
    }

    let closed_pipe = || std::io::pipe().unwrap().1;
    let mut consumer = at.command("consume t -e -g billing");
    let mut consumer = consumer.stdout(closed_pipe()).spawn().unwrap();
    assert!(wait(&mut consumer).success());
    assert_eq!(at.ok("consume t -e -g billing"), "a\nb\n");

    at.ok("user create ann --no-password");
    let mut create = at.command("token create lost --for ann");
    create.stdout(closed_pipe()).stderr(Stdio::piped());
    fails_with(create.spawn().unwrap(), "the token is lost");
}

#[test]
fn topic_describe_and_apply_export_exit_nonzero_if_acls_hide_part_of_their_output() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &["--secure"]);
    let sh = Shell::new(&dir, &broker.address);
    let admin = |line: &str| sh.run_as_admin(line).ok();
    let ann = |line: &str| sh.run_as("ann", line);
    admin("topic create t");
    admin("user create ann --generate ann.password");
    admin("acl allow ann read --topic t");
    ann("topic describe t --configs").fails(4);
    admin("acl allow ann describe-configs --topic t");
    ann("apply --export").fails_with(2, "are left out");
}

#[test]
fn consume_and_produce_exit_with_130_if_a_signal_interrupts_them() {
    let broker = Broker::start();
    let at = At(broker.address.clone());
    at.ok("topic create t -p 1");
    at.feed("produce t", "a\n");
    for line in [
        "consume t -o 0:2",
        "consume t -n 2",
        "consume t -n 2 -g billing",
    ] {
        let mut consumer = at.start(line);
        signal(&consumer, Signal::TERM);
        assert_eq!(wait(&mut consumer).code(), Some(130), "{line}");
    }

    // Ctrl-C in a pipeline ends the input, too.
    let mut producer = at.start_reading("produce t --transaction half");
    writeln!(producer.stdin.as_ref().unwrap(), "b").unwrap();
    at.until("consume t -e --read-uncommitted", "b");
    for line in ["consume t -o :end", "consume t -e -g billing"] {
        let notes = at.run(line).stderr;
        assert!(notes.contains("an open transaction"), "{line}");
    }
    signal(&producer, Signal::INT);
    drop(producer.stdin.take());
    assert_eq!(wait(&mut producer).code(), Some(130));
    assert_eq!(at.ok("consume t -e"), "a\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_exit_nonzero_if_a_dead_broker_makes_their_results_incomplete() {
    // The first broker is the whole quorum, and some coordinators have no replica on it.
    let cluster = EmbeddedCluster::start_with(4, |_, config| {
        config.healing.disk_percent_max = 100;
        config.cluster.voters = 1;
        config.cluster.session_timeout = Duration::from_secs(3);
    });
    let mut cluster = cluster.await.unwrap();
    let at = At(cluster.addresses()[0].clone());
    at.ok("topic create t -p 4 -r 1");
    at.feed("produce t --transaction bank", "a\n");
    at.ok("group reset billing --topic t --to start -y");
    let subcommands = [
        ("group list", 2),
        ("txn list", 2),
        ("txn hanging", 6),
        ("cluster settings", 2),
        ("top -o json", 2),
    ];
    at.ok("group describe billing");
    for (line, _) in subcommands {
        at.ok(line);
    }

    cluster.kill(3).await.unwrap();
    at.until("topic list", "1 offline");
    let described = at.run("group describe billing --timeout 3s");
    described.fails_with(2, "the lag is not complete");

    cluster.kill(2).await.unwrap();
    cluster.kill(1).await.unwrap();
    at.until("topic list", "3 offline");
    std::thread::scope(|scope| {
        for (line, status) in subcommands {
            let at = &at;
            scope.spawn(move || assert_eq!(at.run(line).status, status, "{line}"));
        }
    });
}

#[test]
fn commands_waiting_for_a_partition_reassignment_fail_if_it_is_cancelled() {
    let dir = tempfile::tempdir().unwrap();
    let slow = ["replication.catchup.rate=64KiB", "balance.on.node.add=off"];
    let slow = slow.map(|setting| ["--set", setting]).concat();
    let first = Broker::start_in(&dir.path().join("1"), &slow);
    let at = At(first.address.clone());
    at.ok("topic create t -p 2 -r 1 -c durability=replicated");
    let records = format!("{}\n", "x".repeat(50_000)).repeat(200);
    for partition in 0..2 {
        at.feed(&format!("produce t -p {partition} --batch 64KiB"), &records);
    }
    let joining = [&slow[..], &["--seed", first.address.as_str()]].concat();
    let _second = Broker::start_in(&dir.path().join("2"), &joining);

    let moving = at.start("partition move t/0=2 --wait");
    at.ok("partition move --cancel t/0");
    fails_with(moving, "t/0 is not moved");
    at.prints("partition move --cancel t/0", "t/0 is not being moved");

    let balancing = at.start("balance run -w");
    at.ok("balance cancel");
    fails_with(balancing, "1 move left");

    let mut draining = at.command("node drain 1 --wait");
    let draining = draining.stderr(Stdio::piped()).spawn().unwrap();
    at.until("node list", "draining");
    at.ok("node undrain 1");
    fails_with(draining, "the drain of node 1 was cancelled");
}

#[test]
fn a_blocked_node_drain_prints_what_it_is_waiting_for() {
    let broker = Broker::start();
    let at = At(broker.address.clone());
    at.ok("topic create t -p 1");
    let notes = tempfile::NamedTempFile::new().unwrap();
    let mut command = at.command("node drain 1 --wait");
    let mut draining = command.stderr(notes.reopen().unwrap()).spawn().unwrap();
    let said = || std::fs::read_to_string(notes.path()).unwrap();
    until("the drain says why", || said().contains("waiting: "));
    at.ok("node undrain 1");
    assert_eq!(wait(&mut draining).code(), Some(1));
}

#[test]
fn the_node_remove_command_succeeds_right_after_a_drained_broker_shuts_down() {
    let dir = tempfile::tempdir().unwrap();
    let first = Broker::start_in(&dir.path().join("1"), &[]);
    let mut second = Broker::start_in(&dir.path().join("2"), &["--seed", first.address.as_str()]);
    let at = At(first.address.clone());
    at.ok("node drain 2 --wait");
    second.stop();
    at.prints("node remove 2 -y", "node 2 removed");
    at.prints("node remove 2 -y", "node 2 had been removed already");
    assert_eq!(at.json("node remove 2 -y -o json")["already_removed"], true);
}

#[test]
fn a_node_that_has_never_joined_is_an_error_for_drain_and_remove_except_with_if_exists() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &[]);
    let at = At(broker.address.clone());
    for line in ["node drain 2 --wait", "node remove 2 -y"] {
        at.refuses(line, 5, "node 2 does not exist");
        at.prints(&format!("{line} --if-exists"), "node 2 does not exist");
    }
    at.refuses("node remove 1 -y --if-exists", 1, "node 1 is running");
}

#[test]
fn node_remove_with_force_succeeds_right_after_the_broker_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let first = Broker::start_in(&dir.path().join("1"), &[]);
    let second = Broker::start_in(&dir.path().join("2"), &["--seed", first.address.as_str()]);
    let at = At(first.address.clone());
    at.refuses("node remove 2 --force -y", 1, "node 2 is running");
    drop(second);
    at.ok("node remove 2 --force -y");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_upgrade_fails_and_names_the_broker_that_still_runs_an_old_build() {
    let old = EmbeddedBroker::start_build(MetadataVersion::new(12))
        .await
        .unwrap();
    let at = At(old.address().to_string());
    let new = EmbeddedBroker::start_with(|config| config.seeds = vec![at.0.clone()]);
    let _new = new.await.unwrap();
    at.refuses("cluster upgrade -y", 2, "the new build on node 1");
    at.ok("cluster upgrade -y --to 12");
}

#[test]
fn doctor_and_cluster_health_call_no_cluster_healthy_if_acls_hide_its_topics() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &["--secure"]);
    let sh = Shell::new(&dir, &broker.address);
    let admin = |line: &str| sh.run_as_admin(line).ok();
    let ann = |line: &str| sh.run_as("ann", line);
    admin("topic create t");
    admin("user create ann --generate ann.password");
    admin("acl allow ann describe --cluster");
    ann("cluster health").fails_with(4, "topics may be missing");
    let blind = ann("doctor");
    assert_ne!(blind.status, 0);
    blind
        .stdout
        .assert_has("not checked: topics may be missing");
    assert!(blind.stdout.starts_with("unknown"), "{blind:?}");

    admin("acl allow ann describe --topic *");
    ann("cluster health --wait healthy").ok();
    assert!(!ann("doctor").stdout.contains("topics may be missing"));
}
