//! A standby has all that its applications need, or says what it lacks.

use highwater_tests::command_line::{Broker, wait};
use highwater_tests::waiting::until;
use serde_json::json;

use super::{Stage, queue_starts};
use crate::backup::{queues, schemas};
use crate::output::{Outcome as _, Text as _};
use crate::shell::Cli as _;

const WITH_ID_1: &[u8] = b"\0\0\0\0\x01x\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_with_a_registry_is_copied_only_with_its_schemas_or_at_the_users_word() {
    let stage = Stage::new("t u -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    schemas::add(source, "first");
    source.feed("produce u", "a\n");
    to.ok("topic create u -p 1");
    let import = |more: &str| to.run(&format!("import u {} {more}", stage.from));
    for refused in [
        stage.mirror("run t"),
        stage.mirror("run t --once"),
        import(""),
    ] {
        refused.fails_with(1, "the source has a schema registry");
    }
    to.fails("topic describe t", 5);
    assert_eq!(to.ok("consume u -e"), "");

    stage.copy("t --no-schemas");
    import("--no-schemas").ok();
    let refused = stage.mirror("promote t --quiet 1ms");
    refused.fails_with(1, "nothing was promoted: the schemas are not copied");
    to.fails("schema show first", 5);

    import(&format!("--from-registry {}", stage.kafka.schemas_url())).ok();
    assert_eq!(schemas::listed(to), schemas::listed(source));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ids_in_records_show_a_registry_that_has_no_topic_in_the_source() {
    let stage = Stage::new("t u -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    source.feed("produce t", WITH_ID_1);
    source.feed("produce u", WITH_ID_1);
    to.ok("topic create u -p 1");
    for refused in [
        stage.mirror("run t --once"),
        stage.mirror("promote t --quiet 1ms"),
        to.run(&format!("import u {}", stage.from)),
    ] {
        refused.fails_with(1, "seem to have the schema id 1");
    }
    let forced = to.run("mirror promote t --force");
    forced.fails_with(2, "schema id 1, which this registry lacks");
    schemas::assert_skips_ids(to);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registry_that_appears_later_stops_no_records_and_shows_in_the_status() {
    let stage = Stage::new("t -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    let mut following = stage.follow("t");
    source.feed("produce t", "a\n");
    until("the record is copied", || stage.is_equal("t"));
    schemas::add(source, "first");
    until("the status fails", || to.run("mirror status").status == 2);
    to.run("mirror status").stdout.assert_has("not all schemas");
    source.feed("produce t", "b\n");
    until("the next record is copied", || stage.is_equal("t"));

    let forced = to.run("mirror promote t --force");
    forced.fails_with(2, "has not copied all schemas");
    schemas::assert_skips_ids(to);
    assert_eq!(wait(&mut following).code(), Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_follows_the_settings_and_positions_of_queues_and_runs_the_waiting_jobs() {
    let stage = Stage::new("t -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    source.ok("queue create mail --topic t --attempts 8");
    source.feed("produce t", "a\nb\nc\n");
    let mut following = stage.follow("*");
    let reaches = |start: u64| {
        until("the queue has the position of its source", || {
            to.run("queue describe mail").status == 0 && queue_starts(to, "mail") == json!([start])
        });
    };
    reaches(0);
    source.ok("queue work mail -n 3 -- /bin/cat");
    reaches(3);
    source.ok("queue config mail set attempts=2");
    source.ok("queue reset mail --to 1");
    reaches(1);
    until("the setting is copied", || {
        to.ok("queue config mail get attempts") == source.ok("queue config mail get attempts")
    });

    // A retention that the topic sets itself would not stop at waiting jobs.
    assert!(!to.ok("apply --export").contains("retention.ms"));

    to.ok("mirror promote * --force");
    assert!(wait(&mut following).success());
    to.ok("queue work mail -n 2 -- /bin/cat");
    assert_eq!(queue_starts(to, "mail"), json!([3]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_with_another_default_retention_lets_no_jobs_or_letters_expire() {
    let dir = tempfile::tempdir().unwrap();
    let mut stage = Stage::new("t plain -p 1").await;
    stage.to = Broker::start_in(&dir.path().join("data"), &["--set", "retention.ms=3d"]);
    let (source, to) = (&stage.source, &stage.to);
    source.ok("queue create mail --topic t");
    source.feed("produce t", "a\n");
    let assert_keeps = |topic: &str, time: &str| {
        to.ok(&format!("topic config {topic} get retention.ms"))
            .assert_has(time);
    };
    stage
        .mirror("run * --once")
        .stderr
        .assert_has("to keep its jobs");
    // A later run must not set the source's value again, not even until it has looked at the queues.
    stage.copy("* --no-groups");
    assert_keeps("t", "unlimited");
    assert_keeps("mail.dead", "unlimited");
    assert_keeps("plain", "7d");

    stage.copy("* -c retention.ms=7d");
    assert_keeps("t", "7d");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_of_a_highwater_has_the_pauses_attempts_and_waits_of_queues() {
    let stage = Stage::new("t -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    queues::fill(|line, input| source.feed(line, input));
    for (subcommand, is_paused) in [("pause", true), ("resume", false)] {
        source.ok(&format!("queue {subcommand} mail"));
        stage.copy("*");
        let copy = to.json("queue describe mail -o json");
        assert_eq!(copy["is_paused"], is_paused);
    }
    to.ok("mirror promote * --force");
    queues::assert_continues(to);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_that_cannot_be_copied_shows_in_the_status_and_in_a_forced_promotion() {
    let stage = Stage::new("t -p 1").await;
    let (source, to) = (&stage.source, &stage.to);
    stage.copy("t");
    to.ok("group reset mail --topic t --to 0 -y");
    source.ok("queue create mail --topic t");
    let once = stage.mirror("run t --once");
    once.fails_with(1, "cannot be copied");
    assert_eq!(to.run("mirror status").status, 2);
    stage.copy("t --no-groups");
    to.ok("mirror status");

    let mut following = stage.follow("t");
    until("the status fails", || to.run("mirror status").status == 2);
    let forced = to.run("mirror promote t --force");
    forced.fails_with(2, "has not copied all queues");
    assert_eq!(wait(&mut following).code(), Some(1));
}
