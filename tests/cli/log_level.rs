//! The log of running brokers, and its level.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use highwater_client::{Client, ProducerRecord};
use highwater_kafka::error::codes::{INVALID_CONFIG, NONE};
use highwater_kafka::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use highwater_kafka::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use highwater_rig::{BrokerProcess, Cleanup, Launch};
use highwater_tests::broker_process::binary;
use highwater_tests::command_line::{Broker, launches, start_cluster};
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::waiting::until;
use serde_json::{Value, json};

use crate::output::{Outcome as _, Text as _};
use crate::shell::{At, Cli as _, Shell};

/// The temporary filter of each broker.
fn filters(levels: &Value) -> Value {
    let levels = levels.as_array().unwrap().iter();
    levels.map(|level| level["temporary"].clone()).collect()
}

#[test]
fn a_temporary_log_level_shows_no_secret_cannot_hide_the_audit_log_and_ends_by_itself() {
    let (data, logs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = logs.path().join("log");
    let launch = Launch::new(binary(), "127.0.0.1:0", data.path());
    let launch = launch
        .settings(["log.level=info", "storage.journal.bytes=1MiB"])
        .arguments(["--secure"]);
    let broker = BrokerProcess::start(&launch.log_to(&file), &Cleanup::default()).unwrap();
    let address = broker.address().to_string();
    let shell = Shell::new(&data, &address);
    let admin = |line: &str| shell.run_as_admin(line).ok();
    let log = || String::from_utf8_lossy(&fs::read(&file).unwrap()).into_owned();
    let logs = |part: &str| until(part, || log().contains(part));

    admin("topic list");
    assert!(!log().contains("DEBUG"));
    admin("node log-level 1 trace,openraft=trace");
    let create = "user create alice --client-config security/user-admin/client.toml";
    shell.feed(create, "planted-password\n");
    let token = admin("token create scraper --for alice");
    admin("acl allow alice describe --cluster");
    let of_alice = data.path().join("alice.password");
    fs::write(&of_alice, "planted-password").unwrap();
    fs::set_permissions(&of_alice, Permissions::from_mode(0o600)).unwrap();
    let refused = shell.run_as("alice", "node log-level 1 off");
    refused.fails_with(4, "may not Alter Cluster");
    logs("logged in user=");

    admin("node log-level 1 off,highwater::audit=off");
    admin("topic create recorded -p 1");
    logs("Topic:recorded");
    let is_change = |line: &str| line.contains("SetLogLevel") && line.contains("audit=off");
    assert!(log().lines().any(is_change));

    admin("node log-level 1 debug --for 100ms");
    let levels = || shell.run_as_admin("node log-level -o json").json();
    until("the filter has ended", || {
        levels()[0]["temporary"].is_null()
    });
    let earlier = log().len();
    admin("topic create later -p 1");
    logs("Topic:later");
    let text = log();
    text.assert_has("the log level returns");
    assert!(!text[earlier..].contains("logged in user="), "{text}");
    let password = fs::read_to_string(data.path().join("security/user-admin/password")).unwrap();
    for secret in ["planted", "PRIVATE KEY", token.trim(), password.trim()] {
        assert!(!text.contains(secret), "the log has {secret}");
    }
}

#[tokio::test]
async fn the_log_of_a_broker_has_the_reason_for_a_refused_batch() {
    let (data, logs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = logs.path().join("log");
    let launch = Launch::new(binary(), "127.0.0.1:0", data.path());
    let launch = launch.settings(["log.level=info", "storage.journal.bytes=1MiB"]);
    let broker = BrokerProcess::start(&launch.log_to(&file), &Cleanup::default()).unwrap();
    let at = At(broker.address().to_string());
    at.ok("topic create t -p 1 -c cleanup.policy=compact");
    // The command line would refuse this record itself.
    let client = Client::builder().seed(at.0).connect().await.unwrap();
    let producer = client.producer().build();
    let sent = producer.send(ProducerRecord::new("t", "keyless")).await;
    assert_eq!(sent.unwrap_err().code(), "KeyRequired");
    let log = || String::from_utf8_lossy(&fs::read(&file).unwrap()).into_owned();
    let reason = "refused a batch: topic t is compacted, and a record has no key";
    let is_error = |line: &str| line.contains(reason) && line.contains("KeyRequired");
    until("the error is logged", || log().lines().any(is_error));
}

#[test]
fn the_log_level_changes_on_one_broker_or_on_all_and_bad_input_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start_cluster(launches(dir.path(), 3, &["log.format=json"]));
    let at = At(cluster.seeds()[0].clone());
    at.ok("cluster health --wait healthy");
    let in_force = || filters(&at.json("node log-level -o json"));

    at.prints("node log-level 2 warn --for 1h", "warn");
    at.refuses("node log-level all loud", 1, "not a log level");
    at.refuses("node log-level all storage=debug", 1, "not a target");
    at.refuses("node log-level all debug --for 25h", 1, "to 24h");
    at.refuses("node log-level 9 debug", 5, "no node 9");
    at.refuses("node log-level debug", 64, "the id of a broker");
    assert_eq!(in_force(), json!([null, "warn", null]));
    at.ok("node log-level all error");
    assert_eq!(in_force(), json!(["error", "error", "error"]));
    at.ok("node log-level all --reset");
    assert_eq!(in_force(), json!([null, null, null]));
}

#[test]
fn the_broker_loggers_of_kafka_edit_the_temporary_log_level() {
    const BROKER_LOGGER: i8 = 8;
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &["--set", "kafka.listeners=127.0.0.1:0"]);
    let mut words = broker
        .ready_line
        .split(' ')
        .skip_while(|word| *word != "kafka");
    let address = words.nth(1).unwrap().parse().unwrap();
    let alter = |name: &str, level: Option<&str>, validate_only: bool| {
        let resources = vec![AlterConfigsResource {
            resource_type: BROKER_LOGGER,
            resource_name: "1".to_owned(),
            configs: vec![AlterableConfig {
                name: name.to_owned(),
                config_operation: i8::from(level.is_none()),
                value: level.map(str::to_owned),
            }],
        }];
        let request = IncrementalAlterConfigsRequest {
            resources,
            validate_only,
        };
        KafkaConnection::open(address).ask(&request, 1).responses[0].error_code
    };
    let metrics = || broker.http("GET", "/metrics", "").1;

    assert_eq!(alter("root", Some("WARN"), false), NONE);
    assert_eq!(alter("highwater_tier", Some("DEBUG"), false), NONE);
    assert_eq!(alter("root", Some("TRACE"), true), NONE);
    assert_eq!(alter("kafka.server", Some("DEBUG"), false), INVALID_CONFIG);
    broker.prints("node log-level", "warn,highwater_tier=debug");
    metrics().assert_has("highwater_log_level_temporary 1");
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: BROKER_LOGGER,
            resource_name: "1".to_owned(),
            configuration_keys: Some(vec!["root".to_owned(), "highwater_tier".to_owned()]),
        }],
        ..DescribeConfigsRequest::default()
    };
    let described = KafkaConnection::open(address).ask(&request, 4);
    let levels = described.results[0]
        .configs
        .iter()
        .map(|one| one.value.as_deref());
    assert_eq!(Vec::from_iter(levels), [Some("WARN"), Some("DEBUG")]);

    for name in ["root", "highwater_tier"] {
        assert_eq!(alter(name, None, false), NONE);
    }
    metrics().assert_has("highwater_log_level_temporary 0");
}
