//! `highwater demo`: the main use case on a small scale.
#![allow(clippy::unwrap_used)] // In a test, a panic is the report.

#[expect(dead_code, reason = "the suite `cli` uses the rest")]
#[path = "../cli/output.rs"]
mod output;

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Instant;

use highwater_tests::command_line::{Run, command, run, run_args, run_command, signal, wait};

use crate::output::Text as _;

/// Enough files for every partition to get some of them.
fn files() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for number in 0..40 {
        let text = format!("line of {number}\n\nand another\n").repeat(100);
        std::fs::write(dir.path().join(format!("{number}.txt")), text).unwrap();
    }
    dir
}

/// Runs a demo with three brokers to its end.
#[track_caller]
fn run_cluster_demo(command: &mut Command) -> Run {
    // One such demo keeps two cores busy, so a second would make the brokers of both miss their time-outs.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = ONE_AT_A_TIME.lock();
    run_command(command, b"")
}

fn is_empty(dir: &Path) -> bool {
    std::fs::read_dir(dir).unwrap().next().is_none()
}

/// The number before ` ms` that follows this text.
#[track_caller]
fn ms_behind(text: &str, before: &str) -> u64 {
    let (_, rest) = text
        .split_once(before)
        .unwrap_or_else(|| panic!("no {before:?} in {text}"));
    let (number, _) = rest.split_once(" ms").unwrap();
    number.trim().parse().unwrap()
}

#[test]
fn the_demo_kills_its_broker_and_a_consumer_and_loses_no_records() {
    const RATE: u64 = 300;

    let dir = tempfile::tempdir().unwrap();
    let poem = "one line\n\nand another\n".repeat(500);
    std::fs::write(dir.path().join("poem.txt"), poem).unwrap();
    let files = dir.path().to_str().unwrap();
    let began = Instant::now();
    let mut command = command(&format!("demo --duration 3s --rate {RATE} --files"));
    let demo = run_command(command.arg(files), b"");
    let seconds = began.elapsed().as_secs() + 1;
    // The binary is built with the same profile as this test.
    for text in [&demo.stderr, &demo.stdout] {
        let warns = text.contains("an unoptimized build, so its rates and times are not those");
        assert_eq!(warns, cfg!(debug_assertions), "{text}");
    }
    let verdict = demo.ok();
    verdict.assert_has("Killed after");
    verdict.assert_has("Killed consumer 2 of 3");
    verdict.assert_has("the others took over after");
    verdict.assert_has("one for each order:\n0 missing");
    verdict.assert_has("PASSED");
    verdict.assert_has("0 lost, 0 duplicated, 0 reordered, 0 altered");
    let (_, rest) = verdict.split_once("PASSED: ").unwrap();
    let (records, _) = rest.split_once(" records").unwrap();
    let records: u64 = records.parse().unwrap();
    // A slow machine only raises this limit. The half on top is for the orders and invoices, at a tenth of the rate each.
    let limit = (RATE + RATE / 2) * seconds;
    assert!(records <= limit, "more than {limit} records: {verdict}");
}

#[test]
fn the_cluster_demo_kills_a_leader_and_loses_no_records() {
    let (files, temporary) = (files(), tempfile::tempdir().unwrap());
    let mut command = command("demo --nodes 3 --duration 4s --files");
    command.arg(files.path()).env("TMPDIR", temporary.path());
    let demo = run_cluster_demo(&mut command);
    let told = demo.stderr.clone();
    let verdict = demo.ok();
    verdict.assert_has("PASSED");
    verdict.assert_has("0 lost, 0 duplicated, 0 reordered, 0 altered");
    verdict.assert_has("in sync with all partitions");
    verdict.assert_has("uploaded to a directory");
    let unavailable = ms_behind(&verdict, "Unavailable:");
    assert!(unavailable > 0, "{verdict}");
    let (_, rest) = verdict.split_once("Killed broker ").unwrap();
    let victim = rest.split_whitespace().next().unwrap();
    // The partitions that the killed broker led. Another broker took over each of them.
    let (_, led) = rest.split_once("It led\n").unwrap();
    let (led, _) = led.split_once('.').unwrap();
    for partition in led.split(", ") {
        let moved = format!("{partition}: leader {victim} -> ");
        assert!(told.contains(&moved), "{moved:?} is not in {told}");
    }
    told.assert_has("in sync 1,2,3");
    told.assert_has("cluster.session.timeout");
    assert!(is_empty(temporary.path()), "nothing is left behind");
}

#[test]
fn the_cluster_demo_removes_its_temporary_files_on_ctrl_c() {
    let (files, temporary) = (files(), tempfile::tempdir().unwrap());
    let mut command = command("demo --nodes 3 --duration 10m --files");
    command.arg(files.path()).env("TMPDIR", temporary.path());
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let streams = lines.any(|line| line.unwrap().contains("Controller: broker"));
    assert!(streams, "it shows the cluster: {:?}", child.wait());
    assert!(!is_empty(temporary.path()), "the data lies here");
    signal(&child, rustix::process::Signal::INT);
    let rest: Vec<_> = lines.map(Result::unwrap).collect();
    assert_eq!(wait(&mut child).code(), Some(130), "{rest:?}");
    assert!(is_empty(temporary.path()), "nothing is left behind");
}

#[test]
fn data_directories_kept_by_the_cluster_demo_pass_log_verify() {
    let (files, temporary) = (files(), tempfile::tempdir().unwrap());
    let mut command = command("demo --nodes 3 --duration 2s --keep --files");
    command.arg(files.path()).env("TMPDIR", temporary.path());
    command.args(["--set", "replica.lag.time.max=3s"]);
    let demo = run_cluster_demo(&mut command);
    let told = demo.stderr.clone();
    demo.ok();
    told.assert_has("replica.lag.time.max=3s");
    let place = |line| Some(str::split_once(line, " is kept in ")?.1);
    let kept: Vec<&str> = told.lines().filter_map(place).collect();
    assert_eq!(kept.len(), 3, "{told}");
    for directory in kept {
        assert!(Path::new(directory).starts_with(temporary.path()));
        run_args(&["log", "verify", directory]).ok();
    }
}

#[test]
fn the_data_directory_kept_by_the_single_broker_demo_passes_log_verify() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("a.txt"), "text\n".repeat(100)).unwrap();
    let files = dir.path().to_str().unwrap();
    let demo = run_args(&["demo", "--duration", "2s", "--keep", "--files", files]);
    let (_, rest) = demo
        .stderr
        .split_once("The data of broker 1 is kept in ")
        .expect("it says where");
    let kept = rest.lines().next().unwrap().to_owned();
    demo.ok();
    run_args(&["log", "verify", &kept]).ok();
    std::fs::remove_dir_all(kept).unwrap();
}

#[test]
fn the_demo_refuses_invalid_arguments() {
    for nodes in ["0", "2", "4", "11"] {
        let error = run(&format!("demo --nodes {nodes}")).fails(64);
        error.assert_has(&format!("--nodes {nodes}"));
        error.assert_has("1, 3, 5, 7 or 9");
    }
    for rate in ["0", "99", "fast"] {
        let error = run(&format!("demo --rate {rate}")).fails(64);
        error.assert_has(&format!("'{rate}' for '--rate"));
    }
    run("demo --duration 1s").fails(64);
    run("demo --files /nowhere").fails(1);
    run("demo --set no.such.setting=1")
        .fails(1)
        .assert_has("no.such.setting");
}
