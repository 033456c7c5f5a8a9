//! `highwater broker` as a process: start, shutdown and persistence.

use std::process::Stdio;

use highwater_tests::command_line::{Broker, command, run_command};

use crate::output::{Outcome as _, Text as _, len};
use crate::shell::Cli as _;

#[test]
fn the_ready_line_names_all_addresses() {
    let mut broker = Broker::start();
    let data = broker.data_dir().display().to_string();
    let expected = format!(
        "highwater broker 1 ready: client {} admin {} console off data {data}",
        broker.address, broker.admin
    );
    assert_eq!(broker.ready_line, expected);
    broker.stop();
}

#[test]
fn what_was_acknowledged_is_there_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    {
        let mut broker = Broker::start_in(dir.path(), &[]);
        broker.ok("topic create t -p 1");
        broker.feed("produce t", "one\ntwo\n");
        broker.stop();
    }
    {
        // Dropping the broker kills it.
        let broker = Broker::start_in(dir.path(), &[]);
        broker.feed("produce t", "three\n");
    }
    let broker = Broker::start_in(dir.path(), &[]);
    assert_eq!(broker.ok("consume t -e"), "one\ntwo\nthree\n");
}

#[test]
fn a_data_directory_has_one_broker() {
    let broker = Broker::start();
    let mut second = command("broker --listen 127.0.0.1:0 --admin off --data-dir");
    second.arg(broker.data_dir());
    run_command(&mut second, b"").fails_with(1, "error: the broker did not start: data directory");
}

#[test]
fn all_faults_of_the_configuration_at_once() {
    let mut command = command("broker --set retention.msx=1d --set segment.bytes=lots --listen x");
    command.env("HIGHWATER_NUM_PARTITIONS", "none");
    let error = run_command(&mut command, b"").fails(1);
    let faults = error.lines().filter(|line| line.starts_with("fault: "));
    assert_eq!(faults.count(), 4, "{error}");
    error.assert_has("did you mean `retention.ms`");
    error.assert_has("error: the configuration has 4 faults");
}

#[test]
fn an_address_in_use_is_named() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let dir = tempfile::tempdir().unwrap();
    let mut command = command(&format!("broker --listen {address} --admin off --data-dir"));
    command.arg(dir.path()).stdout(Stdio::null());
    run_command(&mut command, b"").fails_with(1, &address);
}

#[test]
fn flags_win_over_the_file_and_the_environment() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("highwater.toml");
    std::fs::write(&file, "num.partitions = 2\nretention.ms = \"1d\"\n").unwrap();
    let mut flags = vec!["--config", file.to_str().unwrap()];
    flags.extend(["--set", "num.partitions=5", "--node-id", "7"]);
    let broker = Broker::start_in(&dir.path().join("data"), &flags);
    let ready = &broker.ready_line;
    assert!(ready.starts_with("highwater broker 7 ready"), "{ready}");
    broker.ok("topic create t");
    let offsets = broker.json("topic offsets t -o json");
    assert_eq!(len(&offsets), 5);
    let configs = broker.json("topic config t get retention.ms -o json");
    assert_eq!(configs[0]["source"], "broker");
}
