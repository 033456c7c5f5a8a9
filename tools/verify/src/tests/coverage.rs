//! A run that shows nothing does not pass.

use super::story::Story;
use crate::event::{Kind, Phase};
use crate::{Outcome, Verdict};

fn reason(verdict: &Verdict) -> &str {
    assert_eq!(verdict.outcome, Outcome::Insufficient, "{verdict}");
    assert_eq!(verdict.insufficient.len(), 1, "{verdict}");
    &verdict.insufficient[0]
}

#[test]
fn the_checker_does_not_pass_a_run_without_acknowledged_records() {
    let verdict = Story::new().verdict();
    assert_eq!(verdict.outcome, Outcome::Insufficient);
    let nothing = Story::new().read(100, &[]).verdict();
    assert_eq!(nothing.outcome, Outcome::Insufficient);
    let mut careless = Story::new().read(100, &[]);
    careless.header.rules.acked_min = 0;
    let outcome = careless.verdict().outcome;
    assert_eq!(outcome, Outcome::Insufficient, "not even then");
}

#[test]
fn the_checker_reports_insufficient_coverage_if_too_few_records_were_acknowledged() {
    let mut story = Story::first_acked().read(100, &[(0, "0:0")]);
    story.accepted();
    story.header.rules.acked_min = 2;
    assert!(reason(&story.verdict()).contains("fewer than 2"));
}

#[test]
fn a_run_where_most_writes_have_an_unknown_outcome_has_insufficient_coverage() {
    let story = Story::first_acked().in_doubt((10, 20), "1:0");
    story.clone().read(100, &[(0, "0:0")]).accepted();
    let story = story.in_doubt((10, 20), "2:0").read(100, &[(0, "0:0")]);
    assert!(reason(&story.verdict()).contains("in doubt"));
}

#[test]
fn the_checker_reports_insufficient_coverage_for_an_incomplete_history() {
    let mut story = Story::first_acked().read(100, &[(0, "0:0"), (1, "0:1")]);
    assert_eq!(story.found(), ["H4"], "0:1 was never sent");
    story.events.pop();
    // An incomplete history lacks the records that were in flight.
    assert!(reason(&story.verdict()).contains("incomplete"));
    story.events.pop();
    assert_eq!(story.verdict().insufficient.len(), 2);
}

#[test]
fn a_run_that_never_injected_a_requested_fault_has_insufficient_coverage() {
    let mut story = Story::first_acked()
        .fault(21, "pause", Phase::Installed)
        .fault(25, "pause", Phase::Healed)
        .read(100, &[(0, "0:0")]);
    story.header.faults_wanted = vec!["pause".to_owned()];
    story.accepted();
    story.header.faults_wanted.push("kill".to_owned());
    assert!(reason(&story.verdict()).contains("\"kill\""));
    let op = crate::event::Op::Fault {
        fault: "kill".to_owned(),
        target: "broker 1".to_owned(),
        phase: Phase::Installed,
    };
    let story = story.event("faults", (22, 23), Kind::Fail, op);
    assert!(reason(&story.verdict()).contains("\"kill\""), "it failed");
}

#[test]
fn the_checker_reports_a_violation_even_if_the_run_had_too_little_activity_to_pass() {
    let story = Story::first_acked().acked((10, 20), "1:0", 0);
    let verdict = story.verdict();
    assert!(!verdict.insufficient.is_empty());
    assert_eq!(verdict.outcome, Outcome::Invalid);
}

#[test]
fn the_longest_write_stall_is_reported_per_partition_and_per_injected_fault() {
    let ms = 1_000_000;
    let story = Story::new()
        .acked((0, ms), "0:0", 0)
        .fault(2 * ms, "kill", Phase::Installed)
        .acked((ms, 401 * ms), "0:1", 1)
        .fault(500 * ms, "kill", Phase::Healed)
        // Nothing was on its way meanwhile.
        .acked((5000 * ms, 5002 * ms), "0:2", 2)
        .read(6000 * ms, &[(0, "0:0"), (1, "0:1"), (2, "0:2")]);
    let verdict = story.verdict();
    assert_eq!(verdict.pauses.by_partition_ms, [400.0, 0.0]);
    assert_eq!(verdict.pauses.max_ms, 400.0);
    assert_eq!(verdict.fault_windows.len(), 1);
    assert_eq!(verdict.fault_windows[0].max_ms, 400.0);
}
