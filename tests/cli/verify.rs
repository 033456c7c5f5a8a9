//! `highwater verify` with its own brokers, with other brokers, and with falsified histories.

use std::io::Read as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use highwater_tests::command_line::{
    Broker, Run, command, run_args, run_command_within, signal, wait,
};
use rustix::process::Signal;
use serde_json::Value;

use crate::output::{Outcome as _, Text as _, len};
use crate::shell::Cli as _;

/// Recovery may take long on a busy machine.
const DEADLINE: Duration = Duration::from_secs(300);

fn verify(line: &str) -> Run {
    run_command_within(&mut command(&format!("verify {line}")), b"", DEADLINE)
}

fn check(history: &Path) -> Run {
    run_args(&["verify", "check", history.to_str().unwrap(), "-o", "json"])
}

/// Rewrites each line of the history with `change`, and checks the result.
fn falsified(history: &Path, mut change: impl FnMut(&mut Value)) -> Value {
    let text = std::fs::read_to_string(history).unwrap();
    let lines = text.lines().map(|line| {
        let mut event: Value = serde_json::from_str(line).unwrap();
        change(&mut event);
        format!("{event}\n")
    });
    let other = history.with_extension("falsified");
    std::fs::write(&other, lines.collect::<String>()).unwrap();
    check(&other).json_with_status(2)
}

fn found(verdict: &Value) -> Vec<&str> {
    let checks = verdict["checks"].as_array().unwrap().iter();
    let found = checks.filter(|check| check["found"].as_u64() > Some(0));
    found.map(|check| check["id"].as_str().unwrap()).collect()
}

#[test]
fn verify_passes_a_run_with_kills_and_pauses_and_rejects_a_tampered_history() {
    let dir = tempfile::tempdir().unwrap();
    let history = dir.path().join("history");
    let mut command = command("verify run --spawn 3 --faults kill,pause --duration 10s --seed 3");
    command.args(["--heal-within", "2m", "-o", "json"]);
    let run = run_command_within(command.arg("--history").arg(&history), b"", DEADLINE);
    let verdict = run.json();
    assert_eq!(verdict["outcome"], "valid");
    assert!(verdict["faults"].as_u64() >= Some(2), "{verdict}");
    assert!(verdict["acked"].as_u64() > Some(100), "{verdict}");
    let checks = verdict["checks"].as_array().unwrap();
    assert!(!checks.is_empty(), "{verdict}");
    assert!(checks.iter().all(|check| check["excused"].is_null()));
    assert_eq!(check(&history).json()["acked"], verdict["acked"]);
    // Members of the group have come and gone.
    assert!(verdict["assigned"].as_u64() > Some(8), "{verdict}");
    assert!(verdict["commits"].as_u64() > Some(8), "{verdict}");
    assert!(verdict["copied"].as_u64() > Some(100), "{verdict}");
    assert!(verdict["transfers"].as_u64() > Some(2), "{verdict}");
    assert!(verdict["accepted"].as_u64() > Some(100), "{verdict}");
    assert!(verdict["dead_letters"].as_u64() > Some(2), "{verdict}");

    // Invent an acknowledgement.
    let mut at = None;
    let told = falsified(&history, |event| {
        let Some(send) = event.pointer_mut("/op/send") else {
            return;
        };
        if at.is_none() && send["offset"].as_u64() > Some(10) {
            at = send["partition"].as_u64();
            send["offset"] = 1_000_000.into();
        }
    });
    assert!(found(&told).contains(&"H3"), "{told}");
    let checks = told["checks"].as_array().unwrap();
    let lost = checks.iter().find(|check| check["id"] == "H3").unwrap();
    let finding = &lost["findings"][0];
    assert_eq!(finding["partition"].as_u64(), at);
    assert_eq!(finding["offset"], 1_000_000);
    let evidence = finding["evidence"][0]["what"].as_str().unwrap();
    evidence.assert_has("acknowledged");

    // A log end from the past, as a deposed leader could return it.
    let stale = falsified(&history, |event| {
        let Some(listed) = event.pointer_mut("/op/list_offsets") else {
            return;
        };
        if listed["bound"] == "latest" && listed["offset"].as_u64() > Some(100) {
            listed["offset"] = 1.into();
        }
    });
    assert!(found(&stale).contains(&"H9"), "{stale}");

    // Finished records are leased again, in place of their dead letters.
    let repeated = falsified(&history, |event| {
        if event["op"]["job"]["step"] == "dead_letter" {
            event["op"]["job"]["step"] = "deliver".into();
            (event["invoke"], event["complete"]) = (u64::MAX.into(), u64::MAX.into());
        }
    });
    assert_eq!(found(&repeated), ["H17", "H18", "H19"]);
}

#[test]
fn verify_passes_readers_in_racks_while_their_brokers_are_killed_and_paused() {
    let faults = "--faults kill,pause --fault-every 1s --fault-for 2s --seed 5 --heal-within 2m";
    let load = "--with group --rate 300 -d 4s";
    let run = verify(&format!("run --spawn 3 --racks {faults} {load} -o json"));
    run.stderr.assert_has("followers served");
    assert_eq!(run.json()["outcome"], "valid");
}

#[test]
fn verify_does_not_pass_a_run_with_racks_in_which_only_leaders_served() {
    let run = verify("run --spawn 3 --racks --set follower.reads=off --with nothing -d 1s");
    run.exits_with(6, "no follower served a record");
}

#[test]
fn verify_and_consume_say_so_if_the_brokers_are_not_in_the_racks() {
    let broker = Broker::start();
    let refused = verify(&format!("run -b {} --racks", broker.address));
    refused.fails_with(1, "at least two racks");
    assert_eq!(len(&broker.json("topic list -o json")), 0);

    broker.run("topic create t").ok();
    broker.run_with("produce t", "one\n").ok();
    let read = broker.run("consume t -e --rack nowhere");
    read.stderr.assert_has("no broker is in rack `nowhere`");
    assert_eq!(read.ok(), "one\n");
}

#[test]
fn the_verify_command_deletes_the_topics_it_created_unless_told_to_keep_them() {
    let broker = Broker::start();
    let address = broker.address.as_str();
    let run = verify(&format!("run -b {address} -d 2s -p 2 --rate 400"));
    let (said, verdict) = (run.stderr.clone(), run.ok());
    verdict.assert_has("VALID");
    said.assert_has("topic verify-");
    let topics = broker.json("topic list -o json");
    assert_eq!(len(&topics), 0, "{topics}");
    assert_eq!(len(&broker.json("queue list -o json")), 0);

    verify(&format!("run -b {address} -d 1s --topic mine --keep"));
    let topics = broker.json("topic list -o json");
    assert_eq!(topics[0]["name"], "mine", "{topics}");
    // Records of other producers would be reported as corruption.
    let again = verify(&format!("run -b {address} -d 1s --topic mine"));
    again.fails(1);
}

#[test]
fn verify_refuses_a_name_that_is_in_use_and_leaves_nothing_behind() {
    let broker = crate::shell::with_topic("a-copy -p 1");
    broker.feed("produce a-copy", "one\n");
    broker.ok("consume a-copy -g b -o start -n 1");
    broker.ok("queue create c-jobs-by-key --topic a-copy -c dead.letters=none");
    for name in ["a", "b", "c"] {
        let run = verify(&format!("run -b {} -d 1s --topic {name}", broker.address));
        run.fails_with(1, "choose another name");
        for kind in ["topic", "queue"] {
            let listed = broker.json(&format!("{kind} list -o json"));
            assert_eq!(len(&listed), 1, "{listed}");
        }
    }
    broker.ok("group describe b");
}

#[test]
fn the_brokers_of_verify_leave_kafkas_default_port_alone() {
    let dir = tempfile::tempdir().unwrap();
    let mut line = command("verify run --spawn 1 -d 100ms --rate 10 --with nothing --keep");
    let said = run_command_within(line.env("TMPDIR", dir.path()), b"", DEADLINE).stderr;
    let (_, rest) = said.split_once("files are in ").unwrap();
    let kept = Path::new(rest.lines().next().unwrap());
    let log = std::fs::read_to_string(kept.join("broker-1.log")).unwrap();
    assert!(!log.contains(":9092"), "{log}");
}

#[test]
fn verify_removes_its_brokers_when_its_terminal_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let mut line = command("verify run --spawn 1 -d 10m --rate 10 --with nothing");
    line.env("TMPDIR", dir.path());
    let mut child = line
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = child.stderr.take().unwrap();
    said.read_exact(&mut [0]).unwrap();
    signal(&child, Signal::HUP);
    // Under `nohup`, only this signal ends the run.
    if std::fs::read_to_string("/proc/self/status")
        .unwrap()
        .lines()
        .any(|line| {
            line.starts_with("SigIgn:") && line.ends_with(['1', '3', '5', '7', '9', 'b', 'd', 'f'])
        })
    {
        signal(&child, Signal::TERM);
    }
    assert_eq!(wait(&mut child).code(), Some(6));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn verify_does_not_pass_a_run_with_too_few_operations_or_injected_faults() {
    let broker = Broker::start();
    let address = broker.address.as_str();
    let few = verify(&format!(
        "run -b {address} -d 500ms --rate 10 --with nothing"
    ));
    few.exits_with(6, "INSUFFICIENT");
    let faults = "--fault-command false --fault-every 100ms --fault-for 1s";
    let mut command = command(&format!("verify run -b {address} -d 1h {faults}"));
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut said = String::new();
    let mut stderr = child.stderr.take().unwrap();
    while !said.contains("exit status: 1") {
        let mut bytes = [0; 1024];
        let count = stderr.read(&mut bytes).unwrap();
        assert!(count > 0, "{said}");
        said.push_str(&String::from_utf8_lossy(&bytes[..count]));
    }
    // The command checks the history even if it is stopped early.
    signal(&child, Signal::TERM);
    assert_eq!(wait(&mut child).code(), Some(6));
    let verdict = std::io::read_to_string(child.stdout.take().unwrap()).unwrap();
    verdict.assert_has("\"command\" never happened");
}

#[test]
fn a_missing_or_malformed_history_file_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("missing");
    check(&missing).fails(5);
    let other = dir.path().join("other");
    std::fs::write(&other, "{\"history\":1}\n").unwrap();
    check(&other).fails_with(1, "line 1");
}
