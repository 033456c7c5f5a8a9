//! `protected=records`, against the commands and requests that remove records early.

use highwater_kafka::error::codes::POLICY_VIOLATION;
use highwater_kafka::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};

use super::*;

const STRICT: &str = "ledger -p 1 -c protected=records";
const LIFT: &str = "topic config ledger set protected=on";

#[track_caller]
fn assert_forbidden(cli: &impl Cli, line: &str) {
    let refused = cli.run(line);
    assert_eq!(refused.status, 1, "{refused:?}");
    refused
        .stderr
        .assert_has_all(&["protected=records", "set protected=on"]);
}

#[track_caller]
fn assert_setting(cli: &impl Cli, topic: &str, key: &str, value: &str) {
    let shown = cli.json(&format!("topic config {topic} get {key} -o json"));
    assert_eq!(shown[0]["value"], value);
}

/// Creates `ledger` with the protected records 3 and 4, and a log start of 2.
fn create_trimmed(cli: &impl Cli) {
    cli.ok("topic create ledger -p 1");
    cli.feed("produce ledger", "1\n");
    cli.feed("produce ledger", "2\n3\n4\n");
    cli.ok("topic trim ledger --before 2 -y");
    cli.ok("topic config ledger set protected=records");
}

#[test]
fn no_command_removes_protected_records_until_the_protection_is_lowered() {
    let broker = with_topic(&format!("{STRICT} -c retention.ms=30d -c tiered=on"));
    broker.feed("produce ledger", "1\n2\n");
    for line in [
        "topic trim ledger --before end -y",
        "topic trim ledger --before 1 --dry-run",
        "topic config ledger set retention.ms=1ms",
        "topic config ledger set log.retention.ms=1ms --dry-run",
        "topic config ledger set protected=off retention.ms=1ms",
        "topic config ledger unset retention.ms",
        "topic config ledger set retention.bytes=1",
        "topic config ledger set cleanup.policy=compact",
        "topic config ledger set delete.retention.ms=1ms",
        "topic config ledger set tiered=off",
        "tier drop ledger -y",
        "tier drop ledger --dry-run",
    ] {
        assert_forbidden(&broker, line);
    }
    assert_protected(&broker, "ledger");
    broker.refuses("topic delete ledger --dry-run", 1, "is protected");
    assert_eq!(broker.http("DELETE", "/v1/topics/ledger", "").0, 409);
    assert_setting(&broker, "ledger", "tiered", "on");
    broker.ok("topic config ledger set retention.ms=60d segment.ms=1h");
    assert_eq!(broker.ok("consume ledger -e"), "1\n2\n");

    broker.ok(LIFT);
    broker.ok("topic trim ledger --before 1 -y");
    assert_eq!(broker.ok("consume ledger -e"), "2\n");
}

#[test]
fn kafkas_clients_remove_no_protected_records() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(&dir, &[]);
    broker.ok(&format!("topic create {STRICT}"));
    broker.feed("produce ledger", "1\n");
    let mut client = KafkaConnection::open(kafka_address(&broker).parse().unwrap());

    let reset_all = AlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: TOPIC,
            resource_name: "ledger".to_owned(),
            configs: Vec::new(),
        }],
        validate_only: false,
    };
    assert_eq!(client.ask(&reset_all, 2).responses[0].error_code, NONE);
    broker.ok("topic config ledger set retention.ms=unlimited");
    let refused = client.ask(&reset_all, 2).responses.remove(0);
    assert_eq!(refused.error_code, POLICY_VIOLATION);
    refused
        .error_message
        .unwrap()
        .assert_has_all(&["retention.ms from unlimited to 7d", LIFT]);

    let shorten = incremental::IncrementalAlterConfigsRequest {
        resources: vec![incremental::AlterConfigsResource {
            resource_type: TOPIC,
            resource_name: "ledger".to_owned(),
            configs: vec![incremental::AlterableConfig {
                name: "retention.ms".to_owned(),
                config_operation: SET,
                value: Some("0".to_owned()),
            }],
        }],
        validate_only: false,
    };
    assert_eq!(
        client.ask(&shorten, 1).responses[0].error_code,
        POLICY_VIOLATION
    );

    let trim = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: "ledger".to_owned(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: 0,
                offset: -1,
            }],
        }],
        timeout_ms: 30_000,
    };
    let trimmed = client.ask(&trim, 2);
    assert_eq!(trimmed.topics[0].partitions[0].error_code, POLICY_VIOLATION);
    assert_eq!(broker.ok("consume ledger -e"), "1\n");
}

#[test]
fn apply_converges_on_a_topic_with_protected_records_and_does_not_shorten_it() {
    let file = |protected: &str| {
        format!("[[topic]]\nname = \"ledger\"\nsettings.protected = \"{protected}\"\n")
    };
    let broker = Broker::start();
    broker.feed("apply -", file("records"));
    broker.feed("apply - --prune --dry-run", file("records"));
    for protected in ["records", "off"] {
        let shorter = file(protected) + "settings.retention.ms = \"1s\"\n";
        let refused = broker.run_with("apply -", shorter);
        refused
            .stderr
            .assert_has_all(&[LIFT, "nothing was changed"]);
    }
}

#[test]
fn a_lower_default_of_the_brokers_does_not_reach_protected_records() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = start(&dir, &["retention.ms=unlimited"]);
    broker.ok(&format!("topic create {STRICT}"));
    broker.ok("topic create later");
    broker.ok("topic config later set protected=records");
    broker.ok("topic config later unset retention.ms");
    broker.stop();

    let broker = start(&dir, &["retention.ms=1s", "retention.bytes=1"]);
    for topic in ["ledger", "later"] {
        assert_setting(&broker, topic, "retention.ms", "unlimited");
        assert_setting(&broker, topic, "retention.bytes", "unlimited");
    }
}

#[test]
fn restores_and_recoveries_copy_protected_records_and_replace_none() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("tier.store=file://{}/store", dir.path().display());
    let broker = start(&dir, &[&store]);
    let sh = Shell::new(&dir, &broker.address);
    create_trimmed(&sh);
    sh.ok("topic config ledger set tiered=on");
    sh.ok("tier flush");
    sh.ok("backup create backup");

    sh.refuses("backup restore backup", 1, "never changes a live topic");
    sh.fails("tier recover --topic ledger", 1);
    sh.ok("tier recover --topic ledger --as recovered");
    sh.ok("backup restore backup --topic ledger --as restored");
    for topic in ["ledger", "recovered", "restored"] {
        assert_forbidden(&sh, &format!("topic trim {topic} --before end -y"));
        assert_eq!(sh.ok(&format!("consume {topic} -e")), "3\n4\n");
    }
}

#[test]
fn a_mirror_keeps_protected_records_that_its_source_removes() {
    let dir = tempfile::tempdir().unwrap();
    let (source, copy) = (start(&dir, &[]), Broker::start());
    let mirror = format!(
        "mirror run ledger --once --follow-deletions --from {}",
        kafka_address(&source)
    );
    create_trimmed(&source);
    copy.ok(&mirror);

    source.ok(LIFT);
    source.ok("topic trim ledger --before 3 -y");
    copy.run(&mirror)
        .stderr
        .assert_has_all(&["are not followed", "protected=records"]);
    source.ok("topic config ledger set retention.ms=1h");
    assert_forbidden(&copy, &mirror);
    assert_setting(&copy, "ledger", "retention.ms", "7d");
    assert_eq!(copy.ok("consume ledger -e"), "3\n4\n");

    copy.ok(LIFT);
    let planned = copy.json("topic trim ledger --before end --dry-run -o json");
    assert_eq!(planned[0]["start_offset_before"], 2);
}
