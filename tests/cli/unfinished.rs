//! A command that leaves a part of its work undone does not exit with 0.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use highwater_broker::{EmbeddedBroker, EmbeddedCluster};
use highwater_protocol::ids::MetadataVersion;
use highwater_tests::command_line::{Broker, Run, command_at, run_command, signal, wait};
use rustix::process::Signal;

/// Runs command lines against the broker at this address.
struct At(String);

impl At {
    fn command(&self, line: &str) -> Command {
        command_at(&self.0, line)
    }

    #[track_caller]
    fn feed(&self, line: &str, input: &str) -> Run {
        run_command(&mut self.command(line), input.as_bytes())
    }

    #[track_caller]
    fn run(&self, line: &str) -> Run {
        self.feed(line, "")
    }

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
    assert!(error.contains(reason), "{error}");
}

#[test]
fn output_that_cannot_be_written_is_an_error_and_is_not_committed() {
    let broker = Broker::start();
    let at = At(broker.address.clone());
    at.run("topic create t -p 1").ok();
    at.feed("produce t", "a\nb\n").ok();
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
    let consumer = at
        .command("consume t -e -g billing")
        .stdout(closed_pipe())
        .spawn();
    assert!(wait(&mut consumer.unwrap()).success());
    assert_eq!(at.run("consume t -e -g billing").ok(), "a\nb\n");

    at.run("user create ann --no-password").ok();
    let mut create = at.command("token create lost --for ann");
    create.stdout(closed_pipe()).stderr(Stdio::piped());
    fails_with(create.spawn().unwrap(), "the token is lost");
}

#[test]
fn parts_for_which_the_user_has_no_right_are_not_left_out_in_silence() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &["--secure"]);
    let at = At(broker.address.clone());
    let run = |line: &str, login: &str| {
        let mut command = at.command(&format!("{line} {login}"));
        run_command(command.current_dir(dir.path()), b"")
    };
    let admin = "--client-config security/user-admin/client.toml";
    let ann = "--tls-trust security/user-admin/nodes-ca.pem --user ann --password-file ann";
    run("topic create t", admin).ok();
    run("user create ann --generate ann", admin).ok();
    run("acl allow ann read --topic t", admin).ok();
    run("topic describe t --configs", ann).fails(4);
    run("acl allow ann describe-configs --topic t", admin).ok();
    assert!(run("apply --export", ann).fails(2).contains("are left out"));
}

#[test]
fn a_signal_before_the_end_is_an_interruption() {
    let broker = Broker::start();
    let at = At(broker.address.clone());
    at.run("topic create t -p 1").ok();
    at.feed("produce t", "a\n").ok();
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
    let mut producer = at.command("produce t --transaction half");
    let mut producer = producer
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    writeln!(producer.stdin.as_ref().unwrap(), "b").unwrap();
    at.until("consume t -e --read-uncommitted", "b");
    for line in ["consume t -o :end", "consume t -e -g billing"] {
        assert!(
            at.run(line).stderr.contains("an open transaction"),
            "{line}"
        );
    }
    signal(&producer, Signal::INT);
    drop(producer.stdin.take());
    assert_eq!(wait(&mut producer).code(), Some(130));
    assert_eq!(at.run("consume t -e").ok(), "a\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_without_the_part_of_a_missing_broker_say_so() {
    // The first broker is the whole quorum, and some coordinators have no replica on it.
    let cluster = EmbeddedCluster::start_with(4, |_, config| {
        config.healing.disk_percent_max = 100;
        config.cluster.voters = 1;
        config.cluster.session_timeout = Duration::from_secs(3);
    });
    let mut cluster = cluster.await.unwrap();
    let at = At(cluster.addresses()[0].clone());
    at.run("topic create t -p 4 -r 1").ok();
    at.feed("produce t --transaction bank", "a\n").ok();
    at.run("group reset billing --topic t --to start -y").ok();
    let verbs = [
        ("group list", 2),
        ("txn list", 2),
        ("txn hanging", 6),
        ("cluster settings", 2),
        ("top -o json", 2),
    ];
    at.run("group describe billing").ok();
    for (line, _) in verbs {
        at.run(line).ok();
    }

    cluster.kill(3).await.unwrap();
    at.until("topic list", "1 offline");
    let described = at.run("group describe billing --timeout 3s");
    assert!(described.fails(2).contains("the lag is not complete"));

    cluster.kill(2).await.unwrap();
    cluster.kill(1).await.unwrap();
    at.until("topic list", "3 offline");
    std::thread::scope(|scope| {
        for (line, status) in verbs {
            let at = &at;
            scope.spawn(move || assert_eq!(at.run(line).status, status, "{line}"));
        }
    });
}

#[test]
fn a_wait_for_moves_fails_if_they_are_cancelled() {
    let dir = tempfile::tempdir().unwrap();
    let slow = [
        "--set",
        "replication.catchup.rate=64KiB",
        "--set",
        "balance.on.node.add=off",
    ];
    let first = Broker::start_in(&dir.path().join("1"), &slow);
    let at = At(first.address.clone());
    at.run("topic create t -p 2 -c durability=replicated").ok();
    let records = format!("{}\n", "x".repeat(50_000)).repeat(200);
    for partition in 0..2 {
        at.feed(&format!("produce t -p {partition} --batch 64KiB"), &records)
            .ok();
    }
    let joining = [&slow[..], &["--seed", first.address.as_str()]].concat();
    let _second = Broker::start_in(&dir.path().join("2"), &joining);

    let moving = at.start("partition move t/0=2 --wait");
    at.run("partition move --cancel t/0").ok();
    fails_with(moving, "t/0 is not moved");

    let balancing = at.start("balance run -w");
    at.run("balance cancel").ok();
    fails_with(balancing, "1 move left");

    let mut draining = at.command("node drain 1 --wait");
    let draining = draining.stderr(Stdio::piped()).spawn().unwrap();
    at.until("node list", "draining");
    at.run("node undrain 1").ok();
    fails_with(draining, "the drain of node 1 was cancelled");
}

#[test]
fn a_broker_is_removed_right_after_its_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let first = Broker::start_in(&dir.path().join("1"), &[]);
    let mut second = Broker::start_in(&dir.path().join("2"), &["--seed", first.address.as_str()]);
    let at = At(first.address.clone());
    at.run("node drain 2 --wait").ok();
    second.stop();
    at.run("node remove 2 -y").ok();
}

#[test]
fn a_broker_is_removed_right_after_it_was_killed() {
    let dir = tempfile::tempdir().unwrap();
    let first = Broker::start_in(&dir.path().join("1"), &[]);
    let second = Broker::start_in(&dir.path().join("2"), &["--seed", first.address.as_str()]);
    let at = At(first.address.clone());
    let refusal = at.run("node remove 2 --force -y").fails(1);
    assert!(refusal.contains("node 2 is running"), "{refusal}");
    drop(second);
    at.run("node remove 2 --force -y").ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_that_an_old_broker_prevents_is_not_complete() {
    let old = EmbeddedBroker::start_build(MetadataVersion::FIRST)
        .await
        .unwrap();
    let at = At(old.address().to_string());
    let new = EmbeddedBroker::start_with(|config| config.seeds = vec![at.0.clone()]);
    let _new = new.await.unwrap();
    let note = at.run("cluster upgrade -y").fails(2);
    assert!(note.contains("the new build on node 1"), "{note}");
    at.run("cluster upgrade -y --to 1").ok();
}
