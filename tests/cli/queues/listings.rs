//! `queue peek`, and listing, redriving and discarding dead letters.

use highwater_tests::command_line::{Broker, clean, run_command, signal, wait};
use highwater_tests::waiting::until;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{hanging_worker, with_queue, work};
use crate::output::{Outcome as _, Text as _};
use crate::shell::Cli as _;

/// One field of each object in a list.
fn column(list: &Value, field: &str) -> Value {
    let objects = list.as_array().unwrap().iter();
    objects.map(|one| one[field].clone()).collect()
}

#[track_caller]
fn dead(broker: &Broker, options: &str) -> Value {
    broker.json(&format!("queue dead mail {options} -o json"))
}

#[track_caller]
fn dead_offsets(broker: &Broker, options: &str) -> Value {
    column(&dead(broker, options)["letters"], "offset")
}

/// A queue in which each of these `key:reason` lines has died.
pub(super) fn with_letters(records: &str) -> Broker {
    let (broker, letters) = (with_queue("", records), records.lines().count());
    work(&broker, &format!("-n {letters}"), "cat >&2; exit 65").ok();
    until("the letters are written", || {
        let queue = broker.json("queue describe mail -o json");
        queue["partitions"][0]["first_unfinished_offset"] == letters
    });
    broker
}

#[test]
fn queue_peek_shows_the_state_of_each_job_without_leasing_it() {
    let records = "a:busy\na:2\nb:3\nc\x1b[2J:4\n";
    let broker = with_queue("--order key --backoff 1h", records);
    let peek = |options: &str| broker.json(&format!("queue peek mail {options} -o json"));
    assert_eq!(column(&peek("")["jobs"], "attempts"), json!([0, 0, 0, 0]));
    work(&broker, "-n 1", "cat >&2; exit 1").ok();
    let (mut child, _) = hanging_worker(&broker, "-n 1");
    let (all, queue) = (peek(""), broker.json("queue describe mail -o json"));
    let selected = peek("--state backing-off,running");
    signal(&child, Signal::KILL);
    wait(&mut child);

    let jobs = &all["jobs"];
    let states = json!(["backing-off", "blocked", "running", "ready"]);
    assert_eq!(column(jobs, "state"), states);
    assert_eq!(column(jobs, "attempts"), json!([1, 0, 1, 0]));
    assert_eq!(column(jobs, "value_start"), json!(["busy", "2", "3", "4"]));
    assert_eq!(jobs[0]["reason"], "exit status 1: busy");
    assert!(jobs[0]["due_in_ms"].as_u64().unwrap() > 3_000_000);
    assert_eq!(jobs[2]["worker"], queue["members"][0]["id"]);
    assert_eq!(column(&selected["jobs"], "offset"), json!([0, 2]));

    let page = peek("--topic orders -p 0 --from 1 -n 2");
    assert_eq!(column(&page["jobs"], "offset"), json!([1, 2]));
    assert_eq!(page["has_more"], true);
    let table = broker.ok("queue peek mail");
    table.assert_has_all(&["orders/0", "exit status 1: busy\n", r"c\x1b[2J"]);
    let hints = broker.run("queue describe mail").stderr;
    hints.assert_has("`highwater queue peek mail`");
    broker.refuses("queue peek absent", 5, "queue list");
}

#[test]
fn queue_dead_lists_groups_and_selects_letters() {
    let broker = with_letters("a:slow\nb:bad\na:slow\nc\x1b:slow\n");
    for (options, expected) in [
        ("--key a", json!([0, 2])),
        (r"--key c\x1b", json!([3])),
        ("--offsets 0,2-3", json!([0, 2, 3])),
        ("--reason slow --offsets 1-2", json!([2])),
        ("--since -1h -n 2", json!([0, 1])),
        ("--since 2999-01-01", json!([])),
        ("--exact-reason slow", json!([])),
        ("--until -1h", json!([])),
    ] {
        assert_eq!(dead_offsets(&broker, options), expected, "{options}");
    }
    let grouped = dead(&broker, "--by-reason -n 1");
    assert_eq!(column(&grouped["reasons"], "letters"), json!([3]));
    assert_eq!(grouped["other_reasons"], 1);
    broker.prints("queue dead mail --by-reason", "exit status 65: slow\n");
    broker.prints("queue dead mail", r"c\x1b");
    for (options, is_cut) in [
        ("-n 1", true),
        ("-n 1 --by-reason", true),
        ("-n 100", false),
        ("-n 100 --by-reason", false),
    ] {
        let listed = broker.run(&format!("queue dead mail {options} -o csv"));
        assert_eq!(listed.stderr.contains("has_more"), is_cut, "{options}");
    }
    let notes = broker.run("queue dead mail -n 1").stderr;
    notes.assert_has("1 of 4 letters");
    let hints = broker.run("queue describe mail").stderr;
    hints.assert_has("`highwater queue dead mail`");
}

#[test]
fn a_redrive_or_discard_takes_only_the_selected_letters_and_a_dry_run_takes_none() {
    let broker = with_letters("a:one\nb:two\nc:three\nd:four\n");
    for subcommand in ["redrive", "discard"] {
        let line = format!("queue {subcommand} mail --offsets 1-2 --dry-run");
        broker.prints(&line, "three\n2 dead letters selected");
    }
    broker.prints("queue redrive mail --key c", "1 redriven");
    assert_eq!(work(&broker, "-n 1", "cat").ok(), "three");
    broker.prints("queue discard mail --reason two", "1 discarded");
    assert_eq!(dead_offsets(&broker, ""), json!([0, 3]));
    for subcommand in ["redrive", "discard", "redrive --dry-run"] {
        broker.refuses(
            &format!("queue {subcommand} mail --key b"),
            5,
            "no dead letter",
        );
    }

    // `script` gives the command a terminal.
    let binary = env!("CARGO_BIN_EXE_highwater");
    let line = format!("{binary} queue discard mail --all");
    let mut command = clean("script");
    command.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
    command.env("HIGHWATER_BOOTSTRAP", &broker.address);
    run_command(&mut command, b"n\n").exits_with(1, "Discard 2 dead letters of mail");
    run_command(&mut command, b"y\n").ok_with("2 discarded");
    broker.prints("queue redrive mail", "0 redriven");
    broker.prints("queue discard mail --all", "0 discarded");
}

#[test]
fn an_ambiguous_or_contradictory_selection_discards_nothing() {
    let broker = with_letters("a:one\n");
    broker.ok("topic create more -p 2");
    broker.ok("queue config mail add-topic more");
    for (options, reason) in [
        ("", "--all"),
        ("--all --key a", "cannot be used with"),
        ("--all --exact-reason one", "cannot be used with"),
        ("--reason=", "a value is required"),
        ("--offsets 0", "3 partitions"),
        ("--offsets 0 -p 0", "2 partitions"),
        ("--offsets 0 --topic more", "2 partitions"),
        ("--offsets 0 --topic absent", "needs a partition"),
        ("--until 1h", "write -1h"),
        ("--since -1h --until -2h", "earlier than --until"),
    ] {
        broker.refuses(&format!("queue discard mail {options}"), 64, reason);
    }
    let line = "queue discard mail --offsets 0 --topic orders -o json";
    assert_eq!(broker.json(line), json!({ "discarded": 1 }));
}

#[test]
fn a_trimmed_job_gets_a_letter_that_a_redrive_passes() {
    let broker = with_queue("", "a:1\nb:2\nc:3\n");
    work(&broker, "-n 1", "cat").ok();
    broker.ok("topic trim orders --before 2");
    assert_eq!(work(&broker, "-n 1", "cat").ok(), "3");
    until("the letter is written", || {
        dead_offsets(&broker, "") == json!([1])
    });
    assert_eq!(dead(&broker, "")["letters"][0]["is_expired"], true);
    broker.prints("queue redrive mail", "1 letter of expired jobs");
    assert_eq!(dead(&broker, "")["total"], 0);
}

#[test]
fn queue_peek_says_that_no_job_matches_and_that_the_queue_is_paused() {
    let broker = with_queue("", "a:1\n");
    for options in ["--state running", "--from 1"] {
        let run = broker.run(&format!("queue peek mail {options}"));
        assert_eq!(run.stderr, "no unfinished job matches the selection\n");
    }
    broker.ok("queue pause mail");
    let run = broker.run("queue peek mail");
    run.stderr.assert_has("queue mail is paused");
    run.ok_with("ready");
}

#[test]
fn commands_for_dead_letters_note_the_dead_jobs_that_have_none_yet() {
    let broker = with_queue("", "a:1\nb:2\n");
    assert_eq!(broker.run("queue dead mail").stderr, "no dead letters\n");
    broker.ok("topic delete mail.dead -y");
    work(&broker, "-n 2", "exit 65").ok();
    until("both jobs wait for their letters", || {
        broker.json("queue describe mail -o json")["dead"] == 2
    });
    for subcommand in ["dead", "redrive", "redrive --dry-run", "discard --all"] {
        let notes = broker.run(&format!("queue {subcommand} mail")).stderr;
        notes.assert_has("2 dead jobs still wait for their letters");
    }
}
