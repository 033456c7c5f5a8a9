//! `highwater bench scale` with tiny sizes.

use std::time::Duration;

use highwater_tests::command_line::{Run, command, run, run_command_within};

use crate::bench::{assert_positive, number};
use crate::output::Outcome as _;

/// A dimension starts two clusters, and restarts each of their brokers.
const DEADLINE: Duration = Duration::from_secs(500);

/// Runs the benchmark in a directory that must be empty again afterwards.
#[track_caller]
fn scale(line: &str) -> Run {
    let dir = tempfile::tempdir().unwrap();
    let options = "--fraction 0.0002 --idle 50ms --patience 2m";
    let mut command = command(&format!("bench scale {line} {options}"));
    command.arg("--data-dir").arg(dir.path());
    let ran = run_command_within(&mut command, b"", DEADLINE);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "{ran:?}");
    ran
}

/// Each dimension has the same steps at both sizes, and the larger one has the ratio of their CPU times.
#[track_caller]
fn assert_measured(dimensions: &str) {
    let report = scale(&format!("{dimensions} -o json")).json();
    let rows = report["steps"].as_array().unwrap();
    for dimension in dimensions.split(' ') {
        let rows = rows.iter().filter(|row| row["dimension"] == dimension);
        let rows: Vec<_> = rows.collect();
        for step in ["list", "idle", "restart", "fail over", "add a broker"] {
            let sizes = rows.iter().filter(|row| row["step"] == step);
            assert_eq!(sizes.count(), 2, "{step} of {dimension} in {report}");
        }
        let (small, large) = rows.split_at(rows.len() / 2);
        for (small, large) in small.iter().zip(large) {
            assert_eq!(small["step"], large["step"]);
            assert_positive(large, &["/memory_bytes", "/longest_wait_ms"]);
            assert!(small["cpu_ratio"].is_null(), "{small}");
            if large["step"] == "restart" {
                let ratio = number(large, "/cpu_s") / number(small, "/cpu_s");
                let error = (number(large, "/cpu_ratio") / ratio - 1.0).abs();
                assert!(error < 1e-9, "{small} {large}");
            }
        }
    }
}

#[test]
fn topics_are_measured_at_two_sizes() {
    assert_measured("topics");
}

#[test]
#[ignore = "takes minutes; `.ci/run scale` runs it"]
fn partitions_segments_and_producers_are_measured_at_two_sizes() {
    assert_measured("partitions segments producers");
}

#[test]
#[ignore = "takes minutes; `.ci/run scale` runs it"]
fn the_limits_of_groups_are_measured_at_two_sizes() {
    assert_measured("groups members group-partitions commit-partitions");
}

#[test]
#[ignore = "takes minutes; `.ci/run scale` runs it"]
fn the_limits_of_transactions_are_measured_at_two_sizes() {
    assert_measured("transactional-ids transaction-partitions open-transactions");
}

#[test]
#[ignore = "takes minutes; `.ci/run scale` runs it"]
fn connections_acls_and_subjects_are_measured_at_two_sizes() {
    assert_measured("connections acls subjects");
}

#[test]
#[ignore = "takes minutes; `.ci/run scale` runs it"]
fn the_limits_of_queues_are_measured_at_two_sizes() {
    assert_measured("queue-partitions queue-jobs");
}

#[test]
fn a_step_that_fails_is_named_after_the_figures_of_the_earlier_steps() {
    let ran = scale("open-transactions --set transaction.max.timeout=1s");
    ran.exits_with(1, "create topics");
    ran.fails_with(1, "these steps failed: `open` of open-transactions at 2");
    run("bench scale topics --fraction 2").fails_with(64, "at most 1");
    run("bench scale planets").fails_with(64, "planets");
}
