//! `highwater quota`.

use highwater_tests::command_line::Broker;
use highwater_tests::waiting::until;
use serde_json::json;

use crate::output::Text as _;
use crate::shell::Cli as _;

#[test]
fn quotas_are_set_listed_and_deleted() {
    let broker = Broker::start();
    broker.ok("quota set --for-user * produce-bytes=10MiB connections=100");
    broker.ok("quota set --topic-prefix team. storage-bytes=1GiB");
    let listed = broker.ok("quota list");
    listed.assert_has_all(&["produce-bytes", "MiB a second"]);
    broker.refuses("quota set --for-user a speed=1", 64, "fetch-bytes");
    let error = broker.fails("quota set --for-user a storage-bytes=1GiB", 1);
    error.assert_has("prefixes of topics");
    broker.ok("quota delete --for-user *");
    broker.fails("quota delete --for-user *", 5);
    let left = json!({"entity": "topic_prefix", "name": "team.", "limit": "storage_bytes", "value": 1 << 30});
    assert_eq!(
        broker.json("quota list -o json"),
        json!({"quotas": [left], "full": []})
    );
}

/// Each record takes more than the time limit to pay for, so its successor is held back for longer than that.
#[test]
fn commands_that_move_records_slow_down_under_a_quota_instead_of_failing() {
    let input = ("x".repeat(600_000) + "\n").repeat(2);
    let dir = tempfile::tempdir().unwrap();
    let (earlier, later) = (dir.path().join("earlier"), dir.path().join("later"));
    let source = Broker::start();
    source.ok("topic create copy");
    // A restore sends each partition in a request of its own.
    source.ok("topic create other");
    for topic in ["copy", "other"] {
        source.feed(&format!("produce {topic}"), &input[..600_001]);
    }
    source.ok(&format!("backup create {}", earlier.display()));
    let restore = format!("backup restore {}", earlier.display());
    let create = format!("backup create {}", later.display());
    // The command, and the records that its topic has afterwards.
    let cases = [
        ("produce t --batch 64KiB", "t", 4),
        ("produce t --batch 64KiB --acks 0", "t", 4),
        ("consume t -g g -e", "t", 2),
        (create.as_str(), "t", 2),
        (restore.as_str(), "other", 1),
    ];
    let brokers = cases.map(|_| {
        let broker = Broker::start();
        broker.ok("topic create t");
        broker.feed("produce t --batch 64KiB", &input);
        broker.ok("quota set --for-client * produce-bytes=80KiB fetch-bytes=80KiB");
        broker
    });
    let input = &input;
    std::thread::scope(|scope| {
        for (broker, (line, topic, records)) in brokers.iter().zip(cases) {
            scope.spawn(move || {
                let input = if line.starts_with("produce") {
                    input.as_str()
                } else {
                    ""
                };
                let run = broker.run_with(&format!("{line} --timeout 5s"), input);
                assert_eq!(run.status, 0, "{line}: {}", run.stderr);
                run.stderr.assert_has("a quota slows this command down");
                broker.ok("quota delete --for-client *");
                let read = format!("consume {topic} -e");
                until(line, || broker.ok(&read).lines().count() == records);
            });
        }
    });
}
