//! Protected topics, against every way to delete a topic, to replace it, or to reset its settings.

mod records;

use highwater_kafka::error::codes::{INVALID_REQUEST, NONE, TOPIC_DELETION_DISABLED};
use highwater_kafka::messages::alter_configs::{AlterConfigsRequest, AlterConfigsResource};
use highwater_kafka::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use highwater_kafka::messages::incremental_alter_configs as incremental;
use highwater_kafka::messages::metadata::MetadataRequest;
use highwater_tests::command_line::{Broker, run};
use highwater_tests::kafka_connection::KafkaConnection;
use tempfile::TempDir;

use crate::output::{Outcome as _, Text as _, len};
use crate::shell::{Cli, Shell, with_topic};

const LEDGER: &str = "ledger -p 1 -c protected=on";
const NO_DELETION: &str = "delete.topic.enable=false";

/// Kafka's numbers for a kind of resource, and for an operation on a setting.
const TOPIC: i8 = 2;
const SET: i8 = 0;

/// Starts a broker with a Kafka listener and these settings.
fn start(dir: &TempDir, settings: &[&str]) -> Broker {
    let mut args = vec!["--set", "kafka.listeners=127.0.0.1:0"];
    args.extend(settings.iter().flat_map(|setting| ["--set", *setting]));
    Broker::start_in(&dir.path().join("data"), &args)
}

fn kafka_address(broker: &Broker) -> &str {
    let words = broker.ready_line.split(' ');
    words.skip_while(|word| *word != "kafka").nth(1).unwrap()
}

#[track_caller]
fn assert_protected(cli: &impl Cli, topic: &str) {
    let remedy = format!("highwater topic config {topic} set protected=off");
    cli.refuses(&format!("topic delete {topic} -y"), 1, &remedy);
}

#[test]
fn no_command_or_route_deletes_a_topic_until_its_protection_is_lifted() {
    let broker = with_topic(LEDGER);
    broker.feed("produce ledger", "1\n2\n");
    for option in ["-y", "--dry-run", "--if-exists"] {
        broker.refuses(
            &format!("topic delete ledger {option}"),
            1,
            "topic ledger is protected",
        );
    }
    let (status, body) = broker.http("DELETE", "/v1/topics/ledger", "");
    assert_eq!(status, 409, "{body}");
    body.assert_has_all(&["TopicProtected", "protected=off"]);
    let (_, metrics) = broker.http("GET", "/metrics", "");
    metrics.assert_has_all(&["\nhighwater_topics_protected 1\n"]);

    broker.refuses("topic config ledger set protected=of", 1, "`protected`");
    broker.ok("topic config ledger set protected=off --dry-run");
    broker.ok("topic config ledger unset retention.ms");
    broker.ok("topic create ledger --if-not-exists -c protected=off");
    assert_protected(&broker, "ledger");
    broker.ok("topic trim ledger --before 1 -y");
    assert_eq!(broker.ok("consume ledger -e"), "2\n");

    broker.ok("topic config ledger set protected=off");
    broker.ok("topic delete ledger -y");
    broker.ok(&format!("topic create {LEDGER}"));
    broker.ok("topic config ledger unset protected");
    broker.ok("topic delete ledger -y");
}

#[test]
fn kafkas_clients_neither_delete_a_protected_topic_nor_lift_its_protection_by_omission() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(&dir, &[]);
    broker.ok(&format!("topic create {LEDGER}"));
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

    let by_name = DeleteTopicsRequest {
        topic_names: vec!["ledger".to_owned()],
        timeout_ms: 30_000,
        ..DeleteTopicsRequest::default()
    };
    for (version, code) in [(2, INVALID_REQUEST), (3, TOPIC_DELETION_DISABLED)] {
        assert_eq!(client.ask(&by_name, version).responses[0].error_code, code);
    }
    let all = MetadataRequest {
        topics: None,
        ..MetadataRequest::default()
    };
    let mut topics = client.ask(&all, 12).topics.into_iter();
    let topic_id = topics.find(|topic| !topic.is_internal).unwrap().topic_id;
    let by_id = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: None,
            topic_id,
        }],
        timeout_ms: 30_000,
        ..DeleteTopicsRequest::default()
    };
    assert_eq!(
        client.ask(&by_id, 6).responses[0].error_code,
        TOPIC_DELETION_DISABLED
    );

    let lift = incremental::IncrementalAlterConfigsRequest {
        resources: vec![incremental::AlterConfigsResource {
            resource_type: TOPIC,
            resource_name: "ledger".to_owned(),
            configs: vec![incremental::AlterableConfig {
                name: "protected".to_owned(),
                config_operation: SET,
                value: Some("false".to_owned()),
            }],
        }],
        validate_only: false,
    };
    assert_eq!(client.ask(&lift, 1).responses[0].error_code, NONE);
    assert_eq!(client.ask(&by_id, 6).responses[0].error_code, NONE);
}

#[test]
fn pruning_neither_deletes_a_protected_topic_nor_lifts_its_protection() {
    const PRUNE: &str = "apply - --prune --delete-topics";
    const ONLY_OTHER: &str = "[[topic]]\nname = \"other\"\n";
    const ONLY_LEDGER: &str = "[[topic]]\nname = \"ledger\"\n";
    let broker = with_topic(LEDGER);
    broker.prints("apply --export", "protected");
    broker.feed(PRUNE, ONLY_LEDGER);
    assert_protected(&broker, "ledger");

    for line in [PRUNE, "apply - --prune --dry-run"] {
        let refused = broker.run_with(line, ONLY_OTHER);
        assert_eq!(refused.status, 1, "{refused:?}");
        refused
            .stderr
            .assert_has_all(&["ledger is protected", "nothing was changed"]);
    }
    broker.fails("topic describe other", 5);

    broker.feed(
        "apply -",
        format!("{ONLY_LEDGER}settings.protected = \"off\"\n"),
    );
    broker.feed(PRUNE, ONLY_OTHER);
    broker.fails("topic describe ledger", 5);
}

#[test]
fn disabled_deletion_covers_existing_topics_and_is_stored_with_new_ones() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = start(&dir, &[]);
    broker.ok("topic create old");
    broker.ok("topic create lifted");
    broker.stop();

    let mut broker = start(&dir, &[NO_DELETION]);
    broker.refuses("topic delete old -y", 1, "delete.topic.enable");
    let shown = broker.json("topic config old get protected -o json");
    assert_eq!(shown[0]["value"], "on");
    assert_eq!(shown[0]["source"], "broker");
    broker.ok("topic config lifted unset protected");
    assert_protected(&broker, "lifted");
    broker.ok("topic config lifted set protected=off");
    broker.ok("topic delete lifted -y");
    broker.ok("topic create new");
    broker.stop();

    let broker = start(&dir, &[]);
    assert_protected(&broker, "new");
    broker.ok("topic delete old -y");
}

#[test]
fn restores_and_recoveries_replace_no_protected_topic_and_protect_their_copies() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("tier.store=file://{}/store", dir.path().display());
    let broker = start(&dir, &[&store]);
    let sh = Shell::new(&dir, &broker.address);
    sh.ok(&format!("topic create {LEDGER} -c tiered=on"));
    sh.feed("produce ledger", "1\n");
    sh.ok("tier flush");
    sh.ok("backup create backup");

    sh.refuses("backup restore backup", 1, "never changes a live topic");
    sh.fails("tier recover --topic ledger", 1);
    sh.ok("tier recover --topic ledger --as recovered");
    sh.ok("backup restore backup --topic ledger --as restored");
    for topic in ["ledger", "recovered", "restored"] {
        assert_protected(&sh, topic);
        assert_eq!(sh.ok(&format!("consume {topic} -e")), "1\n");
    }
}

#[test]
fn a_mirror_gains_the_protection_of_its_source_and_never_loses_it() {
    let dir = tempfile::tempdir().unwrap();
    let (source, copy) = (start(&dir, &[]), Broker::start());
    let from = format!("--from {}", kafka_address(&source));
    let mirror = format!("mirror run ledger --once {from}");
    source.ok(&format!("topic create {LEDGER}"));
    source.feed("produce ledger", "1\n");
    copy.ok(&mirror);
    assert_protected(&copy, "ledger");
    for change in ["set protected=off", "unset protected"] {
        source.ok(&format!("topic config ledger {change}"));
        copy.ok(&mirror);
        assert_protected(&copy, "ledger");
    }
    copy.ok(&format!("mirror promote ledger --quiet 1ms {from}"));
    assert_protected(&copy, "ledger");
}

#[test]
fn a_protected_topic_of_dead_letters_outlasts_its_queue() {
    let broker = with_topic(LEDGER);
    broker.ok("topic create mail.dead -c protected=on");
    broker.ok("queue create mail --topic ledger");
    broker.ok("queue delete mail");
    assert_protected(&broker, "ledger");
    assert_protected(&broker, "mail.dead");
}

#[test]
fn the_topics_of_bench_and_verify_can_be_deleted_although_deletion_is_disabled() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(&dir, &[NO_DELETION]);
    let (address, kafka) = (&broker.address, kafka_address(&broker));
    let scratch = tempfile::tempdir().unwrap();
    let options = format!("--warm=false --data-dir {}", scratch.path().display());
    run(&format!(
        "bench produce --bootstrap {address} --records 10 --repeat 1 {options}"
    ))
    .ok();
    run(&format!(
        "bench suite lone --bootstrap {kafka} --duration 100ms --size 16MiB {options}"
    ))
    .ok();
    assert_eq!(len(&broker.json("topic list -o json")), 0);

    let short = "-d 500ms --rate 10 --with nothing --topic checked --keep";
    run(&format!("verify run -b {address} {short}")).exits_with(6, "INSUFFICIENT");
    broker.ok("topic delete checked -y");
}
