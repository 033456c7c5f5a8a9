//! `highwater produce --transaction`, and `highwater txn`.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use highwater_tests::command_line::{Broker, run_args, wait};
use serde_json::{Value, json};

use crate::output::{Outcome as _, Text as _};
use crate::shell::{Cli as _, with_topic};

#[test]
fn a_transactional_produce_commits_all_records_or_none() {
    let broker = with_topic("t -p 2");
    let none = broker.run("txn list");
    none.stderr.assert_has("no transactional ids yet");
    let produce = |input: &str| broker.run_with("produce t -K : --transaction import", input);
    let read = |more: &str| {
        let text = broker.ok(&format!("consume t -e {more}"));
        let mut lines: Vec<_> = text.lines().collect();
        lines.sort_unstable();
        lines.concat()
    };
    produce("1:a\n2:b\n3:c\n").ok();
    let state = || broker.json("txn describe import -o json")["state"].clone();
    assert_eq!(state(), "complete_commit");
    assert_eq!(read(""), "abc");
    // The last line has no separator.
    produce("1:d\n2:e\nf\n").fails_with(1, "no record counts");
    assert_eq!(read(""), "abc");
    assert!(read("--read-uncommitted").starts_with("abc"));
    assert_eq!(read("-g billing"), "abc");
    produce("1:g\n").ok();
    assert_eq!(read("-g billing"), "g");

    let listed = broker.json("txn list -o json");
    assert_eq!(listed[0]["transactional_id"], "import");
    assert_eq!(listed[0]["open_seconds"], Value::Null);
    broker.fails("txn describe other", 5);
}

#[test]
fn the_txn_command_lists_describes_and_aborts_an_open_transaction() {
    let broker = with_topic("t -p 1");
    let mut producing = broker.command("produce t --transaction import");
    producing.stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut producing = producing.spawn().unwrap();
    let mut input = producing.stdin.take().unwrap();
    input.write_all(b"a\n").unwrap();
    let read = broker.run("consume t -n 1 --read-uncommitted");
    assert_eq!(read.ok(), "a\n");
    let committed = broker.run("consume t -e");
    assert!(committed.stderr.contains("txn list"), "{committed:?}");
    assert_eq!(committed.ok(), "");

    let listed = broker.json("txn list -o json");
    assert_eq!(listed[0]["state"], "ongoing");
    assert_eq!(broker.json("txn list --older 1h -o json"), json!([]));
    let mut described = broker.json("txn describe import -o json");
    assert_eq!(described["partitions"], json!(["t/0"]));
    let (status, body) = broker.http("GET", "/v1/transactions/import", "");
    assert_eq!(status, 200, "{body}");
    let mut over_http: Value = serde_json::from_str(&body).unwrap();
    for view in [&mut described, &mut over_http] {
        assert!(view["open_seconds"].take().as_f64() > Some(0.0));
    }
    assert_eq!(described, over_http);
    assert_eq!(broker.json("txn hanging -o json"), json!([]));
    let (status, hanging) = broker.http("GET", "/v1/hanging-transactions", "");
    let hanging: Value = serde_json::from_str(&hanging).unwrap();
    let nothing = json!({"transactions": [], "unavailable": []});
    assert_eq!((status, hanging), (200, nothing));

    broker.prints("txn abort import", "is aborted");
    drop(input);
    assert_eq!(wait(&mut producing).code(), Some(1));
    let errors = BufReader::new(producing.stderr.take().unwrap()).lines();
    let errors: Vec<_> = errors.map(Result::unwrap).collect();
    assert!(errors.join(" ").contains("no record counts"), "{errors:?}");
    assert_eq!(broker.ok("consume t -e"), "");
}

/// The directories of the coordinators' logs.
fn coordinator_logs(data_dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(data_dir).unwrap();
    let directories = entries.map(|entry| entry.unwrap().path());
    let is_log = |directory: &PathBuf| {
        let described = fs::read_to_string(directory.join("partition.toml"));
        described.is_ok_and(|text| text.contains("\"__transactions\""))
    };
    directories.filter(is_log).collect()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

/// The disk has lost the latest records of the coordinators, so none of them knows the transaction.
#[test]
fn a_hanging_transaction_is_found_and_aborted() {
    let dir = tempfile::tempdir().unwrap();
    let (data_dir, kept) = (dir.path().join("data"), dir.path().join("kept"));
    let mut broker = Broker::start_in(&data_dir, &[]);
    broker.ok("topic create t -p 1");
    broker.feed("produce t --transaction first", "a\n");
    broker.stop();
    let logs = coordinator_logs(&data_dir);
    assert!(!logs.is_empty());
    for log in &logs {
        copy(log, &kept.join(log.file_name().unwrap()));
    }

    let broker = Broker::start_in(&data_dir, &[]);
    let mut producing = broker.start_reading("produce t --transaction import");
    let mut input = producing.stdin.take().unwrap();
    input.write_all(b"b\n").unwrap();
    let read = broker.run("consume t -n 2 --read-uncommitted");
    assert_eq!(read.ok(), "a\nb\n");
    drop(broker);
    producing.kill().unwrap();
    producing.wait().unwrap();
    for log in &logs {
        fs::remove_dir_all(log).unwrap();
        copy(&kept.join(log.file_name().unwrap()), log);
    }
    // It would prove the loss, if it has been written by now.
    let _ = fs::remove_file(data_dir.join("checkpoints"));

    let broker = Broker::start_in(&data_dir, &[]);
    broker.fails("txn describe import", 5);
    broker.feed("produce t", "c\n");
    let mut reading = broker.start_printing("consume t -n 2");
    let mut lines = BufReader::new(reading.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "a");
    assert_eq!(broker.ok("consume t -e"), "a\n");

    let found = broker.run("txn hanging -o json");
    let found = found.json_with_status(2);
    assert_eq!(found[0]["topic"], "t");
    assert_eq!(found[0]["partition"], 0);
    let producer = found[0]["producer_id"].to_string();
    let abort = || broker.run(&format!("txn abort --partition t/0 --producer {producer}"));
    abort().ok_with("is aborted");
    assert_eq!(lines.next().unwrap().unwrap(), "c");
    assert_eq!(wait(&mut reading).code(), Some(0));
    assert_eq!(broker.ok("consume t -e"), "a\nc\n");
    assert!(broker.ok("txn hanging").is_empty());
    abort().fails(5);
}

#[test]
fn log_dump_decodes_transaction_state_records() {
    let mut broker = with_topic("t -p 1");
    broker.feed("produce t --transaction import", "a\n");
    broker.stop();
    let directory = broker.data_dir().to_str().unwrap();
    let dump = run_args(&["log", "dump", directory, "--decode", "transaction"]).ok();
    let records = dump.lines().filter(|line| line.starts_with('{'));
    let records: Vec<Value> = records.map(|line| line.parse().unwrap()).collect();
    let of_import = records.iter().filter(|r| r["transactional_id"] == "import");
    let states = of_import.map(|record| record["transaction"]["state"].as_str().unwrap());
    let states: Vec<_> = states.collect();
    let expected = ["empty", "ongoing", "prepare_commit"];
    assert!(states.starts_with(&expected), "{dump}");
}
