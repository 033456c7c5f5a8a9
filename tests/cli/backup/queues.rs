//! Queues in backups. Each record is a script for the worker's shell.

use highwater_protocol::ids::GroupEpoch;
use highwater_protocol::messages::QueueHeartbeatRequest;
use highwater_tests::raw::RawClient;
use highwater_tests::waiting::retry;

use super::damage::{forge, manifest_of};
use super::*;
use crate::shell::Cli;

/// Creates the queue `mail` on the topic `t`, with `run(command, stdin)`. Afterwards 0 is done, 1 waits for centuries and
/// blocks 2, and 5 has had one attempt and blocks 6. Records 3 and 4 have dead letters, and 3 was redriven and accepted.
pub(crate) fn fill(run: impl Fn(&str, &str) -> String) {
    let produce = |records: &[(&str, &str)]| {
        let lines = records.iter().map(|(key, script)| {
            let time = if *script == "echo 1" {
                "9000000000000"
            } else {
                "0"
            };
            let headers = ["highwater-not-before", time];
            json!({ "key": key, "value": script, "headers": headers }).to_string() + "\n"
        });
        run("produce t --from-json", &lines.collect::<String>());
    };
    run(
        "queue create mail --topic t --order key --backoff none -c delay=header",
        "",
    );
    produce(&[
        ("a", "echo 0"),
        ("b", "echo 1"),
        ("b", "echo 2"),
        ("c", "echo 3; exit 65"),
    ]);
    assert_eq!(run("queue work mail -n 2 -- /bin/sh", ""), "0\n3\n");
    run("consume mail.dead -o start -n 1", "");
    run("queue redrive mail", "");
    run("queue work mail -n 1 -- /bin/cat", "");
    produce(&[("d", "echo 4; exit 65")]);
    assert_eq!(run("queue work mail -n 1 -- /bin/sh", ""), "4\n");
    until("the dead record is done", || {
        let queue: Value = run("queue describe mail -o json", "").parse().unwrap();
        queue["dead_total"] == 2 && queue["dead"] == 0
    });
    produce(&[
        ("e", "test $HIGHWATER_JOB_ATTEMPT = 2 && echo 5"),
        ("e", "echo 6"),
    ]);
    assert_eq!(run("queue work mail -n 1 -- /bin/sh", ""), "");
}

/// Checks that `mail` goes on where [`fill`] has left it.
pub(crate) fn assert_continues(cli: &impl Cli) {
    assert_eq!(cli.ok("queue work mail -n 2 -- /bin/sh"), "5\n6\n");
    assert_eq!(cli.json("queue redrive mail -o json")["redriven"], 1);
    assert_eq!(cli.ok("queue work mail -n 1 -- /bin/sh"), "4\n");
    retry("only the records of one key are left", || {
        let queue = cli.json("queue describe mail -o json");
        let is_so = queue["ready"] == 0 && queue["waiting"] == 1 && queue["blocked"] == 1;
        is_so.then_some(()).ok_or(queue)
    });
}

/// Creates the queue `bills` on the topic `u`. Its three jobs have dead letters, and the second letter is discarded.
pub(crate) fn discard_one_of_three(run: impl Fn(&str, &str) -> String) {
    let create = "topic create u bills.dead -p 1 -c retention.ms=unlimited";
    run(create, "");
    run("queue create bills --topic u --attempts 1", "");
    run("produce u", "a\nb\nc\n");
    run("queue work bills -n 3 -- /bin/false", "");
    await_letters(&run, 3);
    run("queue discard bills --offsets 1 -y", "");
}

fn await_letters(run: impl Fn(&str, &str) -> String, total: u64) {
    until("the dead records are done", || {
        let queue: Value = run("queue describe bills -o json", "").parse().unwrap();
        queue["dead_total"] == total && queue["dead"] == 0
    });
}

/// Checks that a redrive of `bills` delivers exactly these jobs, each of which is one character.
pub(crate) fn assert_redrives(cli: &impl Cli, jobs: &str) {
    let count = jobs.len();
    assert_eq!(cli.json("queue redrive bills -o json")["redriven"], count);
    let work = format!("queue work bills -n {count} -- /bin/cat");
    assert_eq!(cli.ok(&work), jobs);
}

/// Leaves the queue `old`, which reads the topic `t`, in a cluster without topics.
pub(crate) fn outlive_topic(cli: &impl Cli) {
    cli.ok("topic create t -p 1");
    cli.ok("queue create old --topic t -c dead.letters=none");
    cli.ok("topic delete t -y");
}

/// Checks the next job of `old`, and how many jobs have expired before it.
pub(crate) fn assert_next_job(cli: &impl Cli, job: &str, expired: u64) {
    assert_eq!(cli.ok("queue work old -n 1 -- /bin/cat"), job);
    let queue = cli.json("queue describe old -o json");
    assert_eq!(queue["expired_total"], expired, "{queue}");
}

#[test]
fn a_discarded_letter_stays_discarded_after_a_restore() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let (sh, backup) = (Shell::new(&dir, &broker.address), dir.path().join("b"));
    discard_one_of_three(|line, input| sh.feed(line, input));
    sh.ok("backup create b");
    let mut manifest = manifest_of(&backup);
    let page = "/queues/0/handled/bills.dead/0/0";
    assert_eq!(manifest["format"], 4);
    assert_eq!(manifest.pointer(page), Some(&json!("Ag==")));
    sh.ok("queue delete bills -y");
    sh.ok("topic delete u bills.dead -y");

    for bits in ["?".to_owned(), "AAAA".repeat(342)] {
        *manifest.pointer_mut(page).unwrap() = json!(bits);
        forge(&backup, &manifest);
        sh.refuses("backup restore b", 1, "page 0 of its handled letters");
    }
    // Also marks offset 3, which is beyond the end, as in a restore to a point in time. The letter of `d` gets that offset.
    *manifest.pointer_mut(page).unwrap() = json!("Cg==");
    forge(&backup, &manifest);
    sh.ok("backup restore b");
    sh.feed("produce u", "d\n");
    sh.ok("queue work bills -n 1 -- /bin/false");
    await_letters(|line, input| sh.feed(line, input), 1);
    assert_redrives(&sh, "acd");

    // The redrive position has passed the discarded letter, so older builds can read the next backup.
    sh.ok("backup create later");
    assert_eq!(manifest_of(&dir.path().join("later"))["format"], 2);
}

#[test]
fn a_restored_queue_neither_repeats_nor_skips_a_job() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.ok("topic create t -p 1");
    fill(|line, input| sh.feed(line, input));
    sh.ok("backup create b");
    sh.prints("backup show b", "QUEUE");
    for deletes_queue in [false, true] {
        if deletes_queue {
            sh.ok("queue delete mail -y");
        }
        sh.ok("topic delete t mail.dead -y");
        sh.prints("backup restore b", "2 topics and 1 queue restored");
        assert_continues(&sh);
    }

    // Pages have keys only with order=key, so they do not fit another order.
    sh.ok("queue delete mail -y");
    sh.ok("queue create mail --topic t -c delay=none");
    sh.ok("topic delete t -y");
    sh.run("backup restore b --topic t")
        .exits_with(2, "exists with other settings");
    assert_eq!(sh.ok("queue work mail -n 3 -- /bin/sh"), "1\n2\n3\n");
}

#[test]
fn restoring_a_backup_includes_or_skips_queues_depending_on_the_command_line_options() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    let time = moment::now().millis() - 10;
    sh.ok("topic create t other -p 1");
    sh.feed("produce t --from-json", timed(&[time, time + 1]));
    sh.ok("queue create mail --topic t --start latest");
    for (name, options, format) in [
        ("b", "", 2),
        ("c", "--no-groups", 1),
        ("d", "--topic other", 1),
    ] {
        sh.ok(&format!("backup create {name} {options}"));
        assert_eq!(manifest_of(&dir.path().join(name))["format"], format);
    }
    let restore = |options: &str| {
        len(&sh.json(&format!("backup restore b -o json --topic {options}"))["queues"])
    };
    assert_eq!(restore("t --as beside"), 0);
    assert_eq!(
        sh.json("queue describe mail -o json")["topics"],
        json!(["t"])
    );
    sh.ok("queue delete mail -y");
    sh.ok("topic delete other -y");
    assert_eq!(restore("other"), 0);
    assert_eq!(restore("t --as bare --no-groups"), 0);
    assert_eq!(restore(&format!("t --as early --until {time}")), 0);
    assert_eq!(
        restore(&format!("t --as cut --until {time} --with-groups")),
        1
    );
    // It gets an offset that the queue had passed.
    sh.feed("produce cut", "echo new\n");
    assert_eq!(sh.ok("queue work mail -n 1 -- /bin/sh"), "new\n");
}

#[test]
fn the_restore_command_refuses_a_backup_manifest_with_an_invalid_queue_definition() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let (sh, backup) = (Shell::new(&dir, &broker.address), dir.path().join("b"));
    sh.ok("topic create t -p 1");
    sh.feed("produce t", "a\nb\n");
    sh.ok("backup create b");
    sh.ok("topic delete t -y");
    let state =
        json!({ "t": { "0": { "first_unfinished": 0, "next": 2, "pages": { "0": "AA==" } } } });
    let queues = [
        ("created", &state),
        ("reserved", &json!({})),
        ("shared", &state),
    ]
    .map(|(kind, topics)| {
        json!({
            "name": kind, "kind": kind, "settings": { "attempts": "9" }, "paused": kind == "shared",
            "topics": topics, "redriven": {},
        })
    });
    let mut intact = manifest_of(&backup);
    (intact["format"], intact["queues"]) = (json!(2), json!(queues));
    for (field, value, words) in [
        ("/format", json!(5), "format 5"),
        ("/queues/0/kind", json!("new"), "unknown variant"),
        ("/queues/0/settings/attempts", json!("0"), "attempts is `0`"),
        ("/queues/0/topics", json!({ "u": {} }), "lacks its topic"),
        ("/queues/0/topics/t/0/pages/0", json!("?"), "base64"),
    ] {
        let mut manifest = intact.clone();
        *manifest.pointer_mut(field).unwrap() = value;
        forge(&backup, &manifest);
        sh.refuses("backup restore b", 1, words);
    }
    forge(&backup, &intact);
    sh.ok("backup restore b");
    sh.ok("backup create again");
    // A saved queue without a delay does not get the default of new ones.
    for index in [0, 2] {
        intact["queues"][index]["settings"]["delay"] = json!("none");
    }
    assert_eq!(
        manifest_of(&dir.path().join("again"))["queues"],
        intact["queues"]
    );
}

#[test]
fn restore_applies_saved_queue_state_to_a_share_group_auto_created_by_a_consumer() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.ok("topic create t -p 1");
    sh.feed("produce t", "a\nb\n");
    sh.ok("queue create mail --topic t --attempts 9");
    assert_eq!(sh.ok("queue work mail -n 1 -- /bin/cat"), "a");
    let settings = || {
        let queue = sh.json("queue describe mail -o json");
        let all = queue["settings"].as_array().unwrap().iter();
        Vec::from_iter(all.map(|one| one["value"].as_str().unwrap().to_owned()))
    };
    let saved = settings();
    sh.ok("backup create b");
    sh.ok("queue delete mail -y");
    sh.ok("topic delete t mail.dead -y");
    let join = QueueHeartbeatRequest {
        queue: "mail".into(),
        member_id: "consumer".into(),
        epoch: GroupEpoch::ZERO,
        is_leaving: false,
        topics: Some(vec!["t".parse().unwrap()]),
        rack: None,
    };
    RawClient::hello(broker.address.parse().unwrap())
        .call(&join)
        .unwrap();
    assert_ne!(settings(), saved);
    sh.ok("backup restore b");
    assert_eq!(settings(), saved);
    assert_eq!(sh.ok("queue work mail -n 1 -- /bin/cat"), "b");
}

#[test]
fn a_restore_without_the_dead_letter_topic_warns_of_letters_that_were_redriven_since() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    discard_one_of_three(|line, input| sh.feed(line, input));
    sh.ok("backup create all");
    sh.ok("backup create jobs --topic u");
    let restore = |backup: &str| {
        sh.ok("topic delete u -y");
        sh.run(&format!("backup restore {backup} --topic u"))
    };
    // This backup knows of the discarded letter.
    restore("all").ok();
    // The first redrive only marks a letter, and the second moves the position.
    let warning = "letters, since the backup, and their topic bills.dead";
    sh.ok("queue redrive bills --offsets 2");
    restore("all").exits_with(2, warning);
    sh.ok("backup create marked");
    sh.ok("queue redrive bills");
    restore("marked").exits_with(2, warning);
    let restored = restore("jobs");
    restored.exits_with(2, "possibly since the backup");
    restored
        .stdout
        .assert_has("queue reset \"bills\" --topic u --to start");
    sh.ok("queue reset bills --topic u --to start -y");
    assert_eq!(sh.ok("queue work bills -n 3 -- /bin/cat"), "abc");
}

#[test]
fn a_queue_that_is_not_restored_begins_at_the_restored_log_start() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    let time = moment::now().millis() - 10;
    sh.ok("topic create t -p 1");
    sh.feed("produce t --from-json", timed(&[time; 4]));
    sh.ok("topic trim t --before 2 -y");
    sh.ok("backup create early");
    sh.ok("queue create old --topic t");
    assert_next_job(&sh, "2", 0);
    sh.ok("backup create b");
    let in_time = format!("b --until {time}");
    for (arguments, job) in [
        ("b --no-groups", "2"),
        (in_time.as_str(), "2"),
        ("early", "2"),
        ("b", "3"),
    ] {
        sh.ok("topic delete t -y");
        sh.ok(&format!("backup restore {arguments} --topic t"));
        assert_next_job(&sh, job, 0);
    }
}

#[test]
fn an_existing_queue_begins_at_the_log_start_of_a_topic_that_is_recovered_from_the_tier() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("tier.store=file://{}/store", dir.path().display());
    let args = ["--set", &store, "--set", "tier.catalog.interval=1s"];
    let lost = Broker::start_in(&dir.path().join("lost"), &args);
    lost.ok("topic create t -p 1 -c tiered=on -c tier.upload.interval=100ms");
    lost.feed("produce t", "a\nb\nc\n");
    lost.ok("topic trim t --before 2 -y");
    retry("the store has the trimmed topic", || {
        let run = lost.run("tier recover --dry-run -o json");
        let report: Value = run.stdout.parse().unwrap_or_default();
        let partition = &report["topics"][0]["partitions"][0];
        let is_so =
            partition["start"] == 2 && partition["end"] == 3 && report["warnings"] == json!([]);
        is_so.then_some(()).ok_or(run)
    });
    drop(lost);

    let new = Broker::start_in(&dir.path().join("new"), &args);
    outlive_topic(&new);
    new.ok("tier recover --force");
    assert_next_job(&new, "c", 0);
}

#[test]
fn a_topic_of_a_queue_is_never_restored_with_its_inherited_retention_as_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let start = |name: &str, retention: &str| {
        let setting = format!("retention.ms={retention}");
        Broker::start_in(&dir.path().join(name), &["--set", &setting])
    };
    let source = start("old", "30d");
    let old = Shell::new(&dir, &source.address);
    old.ok("topic create jobs plain -p 1");
    old.ok("queue create mail --topic jobs");
    old.ok("backup create b");
    for (default, status, of_queue, of_plain) in [
        ("30d", 0, None, None),
        ("40d", 0, None, Some("30d")),
        ("20d", 2, Some("unlimited"), Some("30d")),
    ] {
        let target = start(default, default);
        let new = Shell::new(&dir, &target.address);
        let run = new.run("backup restore b");
        assert_eq!(run.status, status, "{run:?}");
        let exported = new.ok("apply --export");
        for (topic, own) in [
            ("jobs", of_queue),
            ("mail.dead", of_queue),
            ("plain", of_plain),
        ] {
            let name = format!("name = \"{topic}\"");
            let entry = exported
                .split("[[")
                .find(|one| one.contains(&name))
                .unwrap();
            assert_eq!(entry.contains("retention.ms"), own.is_some(), "{entry}");
            let get = format!("topic config {topic} get retention.ms");
            new.prints(&get, own.unwrap_or(default));
        }
    }
}
