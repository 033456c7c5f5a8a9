//! `highwater group`, and `highwater consume --group`.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::process::{Child, ChildStdout};
use std::time::{Duration, Instant};

use highwater_tests::command_line::{Broker, clean, run_args, run_command, signal, wait};
use highwater_tests::waiting::until;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::output::{Outcome as _, Text as _};
use crate::shell::{Cli as _, with_topic};

/// The topic `orders` with four records in two partitions.
fn broker() -> Broker {
    let broker = with_topic("orders -p 2");
    produce(&broker, "0", "a\nb\nc\n");
    produce(&broker, "1", "d\n");
    broker
}

fn produce(broker: &Broker, partition: &str, records: &str) {
    broker.feed(&format!("produce orders -p {partition}"), records);
}

/// What a member reads until nothing is left.
#[track_caller]
fn read(broker: &Broker, more: &str) -> String {
    let text = broker.ok(&format!("consume orders --group billing -e {more}"));
    let mut lines: Vec<_> = text.lines().collect();
    lines.sort_unstable();
    lines.concat()
}

#[track_caller]
fn describe(broker: &Broker) -> Value {
    broker.json("group describe billing -o json")
}

/// The group as soon as it has committed an offset in every partition.
#[track_caller]
fn committed(broker: &Broker) -> Value {
    let began = Instant::now();
    loop {
        let group = describe(broker);
        let mut partitions = group["partitions"].as_array().unwrap().iter();
        if partitions.all(|partition| partition["committed_offset"].is_u64()) {
            return group;
        }
        assert!(began.elapsed() < Duration::from_secs(30), "{group}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A member that reads until it is stopped.
struct Member {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Member {
    fn join(broker: &Broker, options: &str) -> Self {
        let mut child = broker.start_printing(&format!("consume {options} -g billing"));
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    fn next(&mut self) -> String {
        self.lines.next().unwrap().unwrap()
    }

    fn stop(mut self) {
        signal(&self.child, Signal::INT);
        assert_eq!(wait(&mut self.child).code(), Some(0));
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_group_is_created_by_consuming_then_described_listed_and_deleted() {
    let broker = broker();
    let none = broker.run("group list");
    assert!(none.stderr.contains("no groups yet"), "{none:?}");
    assert_eq!(none.ok(), "");

    assert_eq!(read(&broker, ""), "abcd");
    assert_eq!(read(&broker, ""), "");
    broker.prints("topic list --internal", "__offsets");
    assert!(!broker.ok("topic list").contains("__"));
    produce(&broker, "0", "e\n");
    let group = describe(&broker);
    assert_eq!(group["state"], "empty");
    assert_eq!(group["lag_records"], 1);
    assert!(group["lag_seconds"].as_f64() > Some(0.0), "{group}");
    let position = |n: usize| {
        let partition = &group["partitions"][n];
        ["partition", "committed_offset", "end_offset", "lag_records"]
            .map(|name| partition[name].as_u64().unwrap())
    };
    assert_eq!([position(0), position(1)], [[0, 3, 4, 1], [1, 1, 1, 0]]);
    let text = broker.ok("group describe billing");
    text.assert_has_all(&["1 record, ", "orders/0"]);

    let list = |more: &str| broker.json(&format!("group list -o json {more}"));
    let mut listed = list("");
    assert!(listed[0]["lag_seconds"].take().as_f64() > Some(0.0));
    let expected = json!([{
        "name": "billing", "state": "empty", "members": 0, "protocol": "consumer",
        "lag_records": 1, "lag_seconds": null,
    }]);
    assert_eq!(listed, expected);
    assert_eq!(list("--state stable"), json!([]));
    broker.prints("group list", "billing");

    let delete = |more: &str| broker.run(&format!("group delete billing {more}"));
    assert_eq!(delete("--dry-run").ok(), "group billing would be deleted\n");
    assert_eq!(delete("").ok(), "group billing deleted\n");
    assert_eq!(delete("--if-exists").ok(), "group billing did not exist\n");
    delete("").fails_with(5, "hint: `highwater group list`");
    broker.fails("group describe billing", 5);
}

#[test]
fn the_group_command_resets_and_deletes_committed_offsets() {
    let broker = broker();
    assert_eq!(read(&broker, ""), "abcd");
    let reset = |more: &str| broker.run(&format!("group reset billing --topic orders {more}"));
    let plan = reset("--to start --dry-run").ok();
    plan.assert_has("3 records again");
    assert!(!plan.contains("are set"), "{plan}");
    assert_eq!(read(&broker, ""), "");
    let set = reset("--to -2 -p 0 -o json").json();
    let expected = json!([{
        "topic": "orders", "partition": 0, "committed_offset_before": 3, "committed_offset": 1,
        "records_again": 2, "records_skipped": 0, "set": true,
    }]);
    assert_eq!(set, expected);
    assert_eq!(read(&broker, ""), "bc");
    reset("--to start").ok_with("are set");
    assert_eq!(read(&broker, "--commit never"), "abcd");
    assert_eq!(read(&broker, "--commit end"), "abcd");

    reset("--to 9").fails_with(1, "orders/0 has the offsets 0 to 3");
    reset("--to 0 -p 2").fails(5);
    // A group can begin with offsets.
    broker.prints("group reset new --topic orders --to end -y", "first offset");

    let forget = |more: &str| broker.run(&format!("group forget billing --topic orders {more}"));
    let dry = forget("--dry-run").ok();
    assert_eq!(dry, "2 offsets of group billing would be deleted\n");
    assert_eq!(forget("-p 1").ok(), "1 offset of group billing deleted\n");
    let described = describe(&broker);
    let partitions = described["partitions"].as_array().unwrap().iter();
    let committed = partitions.map(|one| one["committed_offset"].is_u64());
    assert_eq!(Vec::from_iter(committed), [true, false]);
    let nothing = forget("-p 1");
    assert!(nothing.stderr.contains("nothing there"), "{nothing:?}");
}

#[test]
fn a_group_with_active_members_can_be_described_but_not_reset_or_deleted() {
    let broker = broker();
    let mut member = Member::join(&broker, "orders");
    let mut read: Vec<String> = (0..4).map(|_| member.next()).collect();
    read.sort_unstable();
    assert_eq!(read.concat(), "abcd");

    let group = committed(&broker);
    assert_eq!(group["state"], "stable");
    let partitions = json!(["orders/0", "orders/1"]);
    assert_eq!(group["members"][0]["partitions"], partitions);
    assert_eq!(group["partitions"][1]["member"], group["members"][0]["id"]);
    let text = broker.run("group describe billing --members");
    let text = text.ok();
    text.assert_has_all(&["highwater-cli", "orders/0,1"]);

    for line in [
        "reset billing --topic orders --to start",
        "delete billing",
        "delete billing --dry-run",
        "forget billing --topic orders",
    ] {
        let refused = broker.fails(&format!("group {line}"), 1);
        assert!(refused.contains("hint: "), "{line}: {refused}");
    }
    member.stop();
    let group = describe(&broker);
    assert_eq!(group["state"], "empty");
    assert_eq!(group["lag_records"], 0);
}

/// It waited for ever for partitions that the other member has.
#[test]
fn consuming_to_the_end_exits_if_the_member_gets_no_partitions() {
    let broker = with_topic("one -p 1");
    broker.feed("produce one", "a\n");
    let mut member = Member::join(&broker, "one");
    assert_eq!(member.next(), "a");
    assert_eq!(broker.ok("consume one -g billing -e"), "");
    member.stop();
}

#[test]
fn a_member_reads_to_the_end_of_partitions_that_are_empty_or_end_with_a_marker() {
    let broker = with_topic("orders -p 4");
    for record in ["a\n", "b\n", "c\n"] {
        produce(&broker, "0", record);
    }
    produce(&broker, "1", "d\n");
    broker.feed("produce orders -p 2 --transaction one", "e\n");
    assert_eq!(read(&broker, ""), "abcde");
    broker.feed("produce orders -p 2 --transaction one", "f\n");
    assert_eq!(read(&broker, "--commit each"), "f");
    assert_eq!(read(&broker, ""), "");
}

#[test]
fn consume_commits_only_the_printed_records_when_it_stops_mid_batch() {
    let broker = broker();
    let first = read(&broker, "--commit each -n 1 -o start");
    assert_eq!(first.len(), 1);
    assert_eq!(read(&broker, "").len(), 3);
    for range in ["1:3", "+1"] {
        broker.fails(&format!("consume orders -g billing -o {range}"), 64);
    }
}

#[test]
fn watching_a_group_keeps_printing_until_ctrl_c() {
    let broker = broker();
    assert_eq!(read(&broker, ""), "abcd");
    let mut child = broker.start_printing("group describe billing --watch");
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let states = lines.filter(|line| line.as_ref().unwrap().starts_with("state "));
    assert_eq!(states.take(2).count(), 2);
    signal(&child, Signal::INT);
    assert_eq!(wait(&mut child).code(), Some(0));
}

/// `script` gives the command a terminal.
#[test]
fn group_delete_asks_for_confirmation_on_a_terminal() {
    let broker = broker();
    assert_eq!(read(&broker, ""), "abcd");
    let delete = |answer: &str, more: &str| {
        let program = env!("CARGO_BIN_EXE_highwater");
        let line = format!("{program} group delete billing {more}");
        let mut command = clean("script");
        command.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
        command.env("HIGHWATER_BOOTSTRAP", &broker.address);
        run_command(&mut command, answer.as_bytes())
    };
    let refused = delete("n\n", "");
    let question = "Delete billing and all committed offsets permanently? [y/N]";
    refused.exits_with(1, question);
    assert!(refused.stdout.contains("nothing was changed"));
    describe(&broker);
    delete("y\n", "").ok_with("group billing deleted");
    let unasked = delete("", "-y --if-exists").ok();
    assert!(!unasked.contains("[y/N]"), "{unasked}");
}

/// The lag by the clocks, which differs between two looks, is left out.
fn without_times(mut group: Value) -> Value {
    group["lag_seconds"].take();
    for partition in group["partitions"].as_array_mut().unwrap() {
        partition["lag_seconds"].take();
    }
    group
}

#[test]
fn the_admin_api_and_the_metrics_report_the_same_group_state_as_the_cli() {
    let broker = broker();
    let get = |path: &str| {
        let (status, body) = broker.http("GET", path, "");
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str::<Value>(&body).unwrap()
    };
    assert_eq!(get("/v1/groups")["groups"], json!([]));
    assert_eq!(broker.http("GET", "/v1/groups/billing", "").0, 404);
    assert_eq!(read(&broker, ""), "abcd");
    produce(&broker, "0", "e\n");
    // It reads the fifth record, and does not commit it.
    let mut member = Member::join(&broker, "orders --commit never");
    assert_eq!(member.next(), "e");

    let mut lists = [
        broker.json("group list -o json"),
        get("/v1/groups")["groups"].take(),
    ];
    for list in &mut lists {
        assert!(list[0]["lag_seconds"].take().as_f64() > Some(0.0));
        assert_eq!(list[0]["lag_records"], 1);
    }
    assert_eq!(lists[0], lists[1]);
    let group = get("/v1/groups/billing");
    assert_eq!(group["lag_records"], 1);
    assert!(group["lag_seconds"].as_f64() > Some(0.0), "{group}");
    assert_eq!(without_times(group), without_times(describe(&broker)));

    let samples = [
        "highwater_group_idle_seconds{group=\"billing\"} 0.0\n",
        "highwater_group_lag_records{group=\"billing\",topic=\"orders\",partition=\"0\"} 1\n",
        "highwater_groups{engine=\"consumer\",state=\"stable\"} 1\n",
        "highwater_group_rebalances_total{reason=\"join\"} 2\n",
        "highwater_offset_commits_total 2\n",
    ];
    // Rebalances are timed to the next tick, and two without a tick between them count as one.
    let timed = |metrics: &str| {
        let counts = ["1\n", "2\n"].map(|n| format!("highwater_group_rebalance_seconds_count {n}"));
        counts.iter().any(|count| metrics.contains(count))
    };
    let began = Instant::now();
    loop {
        let (_, metrics) = broker.http("GET", "/metrics", "");
        if samples.iter().all(|sample| metrics.contains(sample)) && timed(&metrics) {
            break;
        }
        assert!(began.elapsed() < Duration::from_secs(30), "{metrics}");
        std::thread::sleep(Duration::from_millis(100));
    }

    let reset = r#"{"topics": ["orders"], "partitions": [0], "to": {"offset": 1}}"#;
    let post = || broker.http("POST", "/v1/groups/billing/reset", reset);
    let (status, refused) = post();
    assert_eq!(status, 409, "{refused}");
    assert_eq!(broker.http("DELETE", "/v1/groups/billing", "").0, 409);
    member.stop();
    let (status, done) = post();
    assert_eq!(status, 200, "{done}");
    let done: Value = serde_json::from_str(&done).unwrap();
    let expected = json!([{
        "topic": "orders", "partition": 0, "committed_offset_before": 3, "committed_offset": 1,
        "records_again": 2, "records_skipped": 0, "set": true,
    }]);
    assert_eq!(done["offsets"], expected);
    assert_eq!(read(&broker, ""), "bce");
    assert_eq!(broker.http("DELETE", "/v1/groups/billing", "").0, 204);
    broker.fails("group describe billing", 5);
}

#[test]
fn log_dump_decodes_committed_group_offsets() {
    let mut broker = broker();
    assert_eq!(read(&broker, ""), "abcd");
    broker.stop();
    let directory = broker.data_dir().to_str().unwrap();
    let dump = run_args(&["log", "dump", directory, "--decode", "group"]).ok();
    let records = dump.lines().filter(|line| line.starts_with('{'));
    let records: Vec<Value> = records.map(|line| line.parse().unwrap()).collect();
    let committed = |record: &&Value| record["committed"]["offset"] == 3;
    let found = records.iter().find(committed);
    let found = found.unwrap_or_else(|| panic!("{dump}"));
    assert_eq!(found["group"], "billing");
}

/// Without a commit the lag is not 0, and a reset to the end skips records.
#[test]
fn the_group_describe_and_reset_commands_report_partitions_without_a_committed_offset() {
    let broker = broker();
    let reset = "group reset g --topic orders --to end";
    broker.ok(&format!("{reset} -p 1 -y"));
    let text = broker.ok("group describe g");
    text.assert_has_all(&[
        " 3 records",
        "no committed offset in 1 partition",
        "orders/0",
    ]);
    let plan = broker.ok(&format!("{reset} --dry-run"));
    plan.assert_has("up to 3 records in 1 partition");
}

/// Leaves the topic `t` with a committed record, its marker, an aborted record and its marker.
fn commit_one_and_abort_one(broker: &Broker) {
    broker.feed("produce t --transaction first", "a\n");
    let mut producing = broker.start_reading("produce t --transaction second");
    let mut input = producing.stdin.take().unwrap();
    input.write_all(b"b\n").unwrap();
    assert_eq!(broker.ok("consume t -n 2 --read-uncommitted"), "a\nb\n");
    broker.prints("txn abort second", "is aborted");
    drop(input);
    assert_eq!(wait(&mut producing).code(), Some(1));
}

#[test]
fn the_time_behind_is_that_of_the_next_record_and_not_of_its_batch() {
    let broker = with_topic("t -p 1");
    let now = highwater_client::moment::now().millis();
    let records =
        [3, 2, 1].map(|hours| json!({"value": "v", "timestamp": now - hours * 3_600_000}));
    broker.feed(
        "produce t --from-json",
        records.map(|one| one.to_string()).join("\n"),
    );
    for (offset, hours) in [(0, 3), (1, 2), (2, 1)] {
        broker.ok(&format!("group reset g --topic t --to {offset} -y"));
        let seconds = broker.json("group describe g -o json")["lag_seconds"].as_f64();
        assert_eq!((seconds.unwrap() / 3600.0).round() as u64, hours);
    }
}

#[test]
fn the_lag_counts_from_the_first_record_that_a_group_can_still_read() {
    let broker = with_topic("t -p 1");
    commit_one_and_abort_one(&broker);
    // It commits as clients do that know nothing of markers.
    broker.ok("group reset aborted --topic t --to 1 -y");
    broker.ok("topic create cut -p 1");
    broker.feed("produce cut", "0\n1\n2\n3\n4\n");
    broker.ok("consume cut -g overtaken -n 1");
    broker.ok("topic trim cut --before 3 -y");

    // Partition 0 has the only commit. Partition 1 has an older record and gets two, 2 has an older one, 3 has none.
    broker.ok("topic create wide -p 4");
    for partition in 0..3 {
        broker.feed(&format!("produce wide -p {partition}"), "old\n");
    }
    broker.ok("group reset partial --topic wide -p 0 --to end -y");
    broker.feed("produce wide -p 1", "a\nb\n");

    let mut member = Member::join(&broker, "t");
    assert_eq!(member.next(), "a");
    let is_at_end = || describe(&broker)["partitions"][0]["committed_offset"] == 4;
    until("a commit past the markers", is_at_end);
    member.stop();

    let get = |path: &str| broker.http("GET", path, "").1;
    let listed = broker.json("group list -o json");
    let served: Value = get("/v1/groups").parse().unwrap();
    let groups = [
        ("aborted", "t", 0, 0),
        ("billing", "t", 0, 0),
        ("overtaken", "cut", 0, 2),
        ("partial", "wide", 1, 4),
    ];
    for (place, (group, topic, partition, lag)) in groups.into_iter().enumerate() {
        let described = broker.json(&format!("group describe {group} -o json"));
        let one: Value = get(&format!("/v1/groups/{group}")).parse().unwrap();
        for view in [&listed[place], &served["groups"][place], &described, &one] {
            assert_eq!(view["name"], group);
            assert_eq!(view["lag_records"], lag, "{view}");
        }
        let labels = format!("group=\"{group}\",topic=\"{topic}\",partition=\"{partition}\"");
        // The metric raises alerts, so it leaves out the records from before the last commit.
        let lag = if group == "partial" { 2 } else { lag };
        let sample = format!("highwater_group_lag_records{{{labels}}} {lag}\n");
        until(&sample, || get("/metrics").contains(&sample));
    }

    assert!(!broker.ok("group list").contains('≥'));
    broker.prints("group describe partial", " 4 records");

    let rest = broker.run("consume cut -g overtaken -e");
    let note = "cut/0: 2 records before offset 3 are gone";
    assert!(rest.stderr.contains(note), "{rest:?}");
    assert_eq!(rest.ok(), "3\n4\n");
    let again = broker.run("consume cut -g overtaken -e");
    assert!(!again.stderr.contains("gone"), "{again:?}");
    assert_eq!(again.ok(), "");
}
