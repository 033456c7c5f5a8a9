//! Every setting of Kafka's topics: what is accepted, what reads back, and what is in force.

use std::collections::BTreeMap;

use highwater_kafka::error::codes::*;
use highwater_kafka::messages::describe_configs::DescribeConfigsResourceResult;
use highwater_kafka::messages::{alter_configs as replace, incremental_alter_configs as change};
use highwater_protocol::messages as m;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::RawClient;

use super::settings::{create, describing};
use super::{TOPIC, append, batch, connected, creation, fetch, new_topic, produce, with_topic};

const LONG_MAX: &str = "9223372036854775807";
const INT_MAX: &str = "2147483647";
const THROTTLED: &str = "leader.replication.throttled.replicas";

/// Types of settings.
const BOOLEAN: i8 = 1;
const STRING: i8 = 2;
const INT: i8 = 3;
const LONG: i8 = 5;
const DOUBLE: i8 = 6;
const LIST: i8 = 7;

/// Operations.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// The source of a topic's own values.
const OF_TOPIC: i8 = 1;

/// Texts that are valid in Kafka, each with the native value in force, if there is a native setting.
type Texts = &'static [(&'static str, &'static str)];

#[rustfmt::skip]
const SETTINGS: &[(&str, i8, Texts)] = &[
    ("cleanup.policy", LIST, &[("compact,delete", "delete,compact"), ("compact,compact", "compact"), ("", "none")]),
    ("compression.gzip.level", INT, &[("-1", ""), ("9", "")]),
    ("compression.lz4.level", INT, &[("17", "")]),
    ("compression.type", STRING, &[("zstd", "producer"), ("producer", "producer")]),
    ("compression.zstd.level", INT, &[("-131072", "")]),
    ("delete.retention.ms", LONG, &[("0", "0ms"), (LONG_MAX, "365000d")]),
    ("file.delete.delay.ms", LONG, &[("0", "")]),
    ("flush.messages", LONG, &[("1", "")]),
    ("flush.ms", LONG, &[("0", "")]),
    ("follower.replication.throttled.replicas", LIST, &[("0:1,1:2", "")]),
    ("index.interval.bytes", INT, &[("0", "256"), (INT_MAX, "16MiB")]),
    (THROTTLED, LIST, &[("*", ""), ("", "")]),
    ("local.retention.bytes", LONG, &[("-1", "unlimited"), ("1024", "1KiB")]),
    ("local.retention.ms", LONG, &[("-2", "unlimited"), ("0", "0ms")]),
    ("max.compaction.lag.ms", LONG, &[("1", "1ms"), (LONG_MAX, "unlimited")]),
    ("max.message.bytes", INT, &[("100", "1KiB"), ("104857600", "100MiB"), (INT_MAX, "256MiB")]),
    ("message.downconversion.enable", BOOLEAN, &[("false", "")]),
    ("message.format.version", STRING, &[("3.0-IV1", ""), ("0.10.2", "")]),
    ("message.timestamp.after.max.ms", LONG, &[("0", "0ms"), (LONG_MAX, "unlimited")]),
    ("message.timestamp.before.max.ms", LONG, &[("0", "0ms"), (LONG_MAX, "unlimited")]),
    ("message.timestamp.difference.max.ms", LONG, &[(LONG_MAX, "")]),
    ("message.timestamp.type", STRING, &[("LogAppendTime", "log-append"), ("CreateTime", "create")]),
    ("min.cleanable.dirty.ratio", DOUBLE, &[("1.0E-4", "0.0001"), ("1.0E-9", "0"), ("1.0", "1")]),
    ("min.compaction.lag.ms", LONG, &[("0", "0ms"), (LONG_MAX, "365000d")]),
    ("min.insync.replicas", INT, &[("1", "1")]),
    ("preallocate", BOOLEAN, &[("TRUE", "")]),
    ("remote.log.copy.disable", BOOLEAN, &[("true", "")]),
    ("remote.log.delete.on.disable", BOOLEAN, &[("true", "")]),
    ("remote.storage.enable", BOOLEAN, &[("false", "")]),
    ("retention.bytes", LONG, &[("-5", "unlimited"), ("1024", "1KiB"), (LONG_MAX, "unlimited")]),
    ("retention.ms", LONG, &[("0", "1ms"), ("-1", "unlimited"), (LONG_MAX, "unlimited")]),
    ("segment.bytes", INT, &[("14", "64KiB"), ("1048576", "1MiB"), (INT_MAX, "2097151KiB")]),
    ("segment.index.bytes", INT, &[("4", "")]),
    ("segment.jitter.ms", LONG, &[("1000", "")]),
    ("segment.ms", LONG, &[("100", "100ms"), (LONG_MAX, "365000d")]),
    ("unclean.leader.election.enable", BOOLEAN, &[("true", "")]),
];

/// Asks with an empty list of keys, which means all.
fn described(client: &mut KafkaConnection, topic: &str) -> Vec<DescribeConfigsResourceResult> {
    let mut response = client.ask(&describing(topic, Some(Vec::new())), 4);
    assert_eq!(response.results[0].error_code, NONE);
    response.results.remove(0).configs
}

fn setting(client: &mut KafkaConnection, name: &str) -> DescribeConfigsResourceResult {
    let mut all = described(client, TOPIC).into_iter();
    all.find(|one| one.name == name).unwrap()
}

/// `NAME=VALUE` of the settings that MirrorMaker would copy.
fn overrides(client: &mut KafkaConnection) -> Vec<String> {
    let all = described(client, TOPIC).into_iter();
    let own = all.filter(|one| one.config_source == OF_TOPIC);
    own.map(|one| format!("{}={}", one.name, one.value.unwrap()))
        .collect()
}

fn alter(client: &mut KafkaConnection, operation: i8, name: &str, value: Option<&str>) -> i16 {
    let request = change::IncrementalAlterConfigsRequest {
        resources: vec![change::AlterConfigsResource {
            resource_type: 2,
            resource_name: TOPIC.to_owned(),
            configs: vec![change::AlterableConfig {
                name: name.to_owned(),
                config_operation: operation,
                value: value.map(str::to_owned),
            }],
        }],
        validate_only: false,
    };
    client.ask(&request, 1).responses[0].error_code
}

fn replace_all(client: &mut KafkaConnection, name: &str, value: &str) -> i16 {
    let (name, value) = (name.to_owned(), Some(value.to_owned()));
    let request = replace::AlterConfigsRequest {
        resources: vec![replace::AlterConfigsResource {
            resource_type: 2,
            resource_name: TOPIC.to_owned(),
            configs: vec![replace::AlterableConfig { name, value }],
        }],
        validate_only: false,
    };
    client.ask(&request, 2).responses[0].error_code
}

/// The native value; empty if there is no such setting.
fn in_force(native: &mut RawClient, name: &str) -> String {
    let (topics, keys) = (vec![TOPIC.to_owned()], None);
    let request = m::DescribeConfigsRequest { topics, keys };
    let configs = native.call(&request).unwrap().topics.remove(0).configs;
    assert!(!configs.iter().any(|one| one.key.starts_with("kafka.")));
    let found = configs.into_iter().find(|one| one.key == name);
    found.map(|one| one.value).unwrap_or_default()
}

#[tokio::test]
async fn every_setting_of_kafka_reads_back_as_it_was_set() {
    let (broker, mut client, _) = with_topic().await;
    let mut native = RawClient::hello(broker.address());
    for &(name, config_type, texts) in SETTINGS {
        for &(text, value) in texts {
            let expected = format!("{name}={text}");
            assert_eq!(
                alter(&mut client, SET, name, Some(text)),
                NONE,
                "{expected}"
            );
            assert_eq!(overrides(&mut client), [expected.as_str()]);
            assert_eq!(in_force(&mut native, name), value, "{expected}");

            let mut request = creation(vec![new_topic("planned", &[(name, text)])]);
            request.validate_only = true;
            let planned = client.ask(&request, 7).topics.remove(0);
            assert_eq!(planned.error_code, NONE, "{expected}");
            let planned = planned.configs.unwrap().into_iter();
            let planned = planned.map(|one| (one.name, (one.value, one.config_source)));
            let real = described(&mut client, TOPIC).into_iter();
            let real = real.map(|one| (one.name, (one.value, one.config_source)));
            assert_eq!(BTreeMap::from_iter(planned), BTreeMap::from_iter(real));
        }
        assert_eq!(
            setting(&mut client, name).config_type,
            config_type,
            "{name}"
        );
        assert_eq!(alter(&mut client, DELETE, name, None), NONE, "{name}");
    }
    assert_eq!(overrides(&mut client), [""; 0]);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn both_protocols_take_every_setting_of_the_other_with_the_same_effect() {
    let (broker, mut client, _) = with_topic().await;
    let mut native = RawClient::hello(broker.address());
    let change = |native: &mut RawClient, key: &str, value: Option<&str>| {
        let (key, value) = (key.to_owned(), value.map(str::to_owned));
        let topics = vec![m::TopicConfigChanges {
            name: TOPIC.to_owned(),
            changes: vec![m::ConfigChange { key, value }],
        }];
        let request = m::AlterConfigsRequest {
            topics,
            validate_only: false,
        };
        let result = native.call(&request).unwrap().topics.remove(0);
        assert_eq!(result.message, None);
    };
    for &(name, _, texts) in SETTINGS {
        for &(text, value) in texts {
            change(&mut native, name, Some(text));
            assert_eq!(in_force(&mut native, name), value, "{name}={text}");
            if value.is_empty() || name == "compression.type" {
                assert_eq!(overrides(&mut client), [format!("{name}={text}")]);
            }
        }
        change(&mut native, name, None);
        assert_eq!(overrides(&mut client), [""; 0], "{name}");
    }
    for setting in highwater_config::topic_settings() {
        let (name, value) = (setting.key, in_force(&mut native, setting.key));
        let code = alter(&mut client, SET, name, Some(value.as_str()));
        assert_eq!(code, NONE, "{name}");
        assert_eq!(in_force(&mut native, name), value, "{name}");
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_request_that_names_a_topic_twice_changes_none_of_its_settings() {
    let (broker, mut client, _) = with_topic().await;
    let mut native = RawClient::hello(broker.address());
    assert_eq!(alter(&mut client, SET, "protected", Some("records")), NONE);
    let steps = [("protected", "on"), ("retention.ms", "1000")];
    let steps = || {
        steps
            .into_iter()
            .map(|(name, value)| (name.to_owned(), Some(value.to_owned())))
    };

    let resources = steps().map(|(name, value)| change::AlterConfigsResource {
        resource_type: 2,
        resource_name: TOPIC.to_owned(),
        configs: vec![change::AlterableConfig {
            name,
            config_operation: SET,
            value,
        }],
    });
    let request = change::IncrementalAlterConfigsRequest {
        resources: resources.collect(),
        validate_only: false,
    };
    let codes = client
        .ask(&request, 1)
        .responses
        .into_iter()
        .map(|one| one.error_code);
    assert_eq!(Vec::from_iter(codes), [INVALID_REQUEST; 2]);

    let resources = steps().map(|(name, value)| replace::AlterConfigsResource {
        resource_type: 2,
        resource_name: TOPIC.to_owned(),
        configs: vec![replace::AlterableConfig { name, value }],
    });
    let request = replace::AlterConfigsRequest {
        resources: resources.collect(),
        validate_only: false,
    };
    let codes = client
        .ask(&request, 2)
        .responses
        .into_iter()
        .map(|one| one.error_code);
    assert_eq!(Vec::from_iter(codes), [INVALID_REQUEST; 2]);

    let topics = steps().map(|(key, value)| m::TopicConfigChanges {
        name: TOPIC.to_owned(),
        changes: vec![m::ConfigChange { key, value }],
    });
    let request = m::AlterConfigsRequest {
        topics: topics.collect(),
        validate_only: false,
    };
    assert!(native.call(&request).is_err());

    assert_eq!(in_force(&mut native, "protected"), "records");
    assert_eq!(in_force(&mut native, "retention.ms"), "7d");
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_setting_that_guards_records_works_or_is_refused() {
    const DIFFERENCE: &str = "message.timestamp.difference.max.ms";
    let (broker, mut client, _) = with_topic().await;
    let mut native = RawClient::hello(broker.address());
    assert_eq!(
        alter(&mut client, SET, DIFFERENCE, Some("soon")),
        INVALID_CONFIG
    );
    assert_eq!(alter(&mut client, SET, DIFFERENCE, Some("60000")), NONE);
    assert_eq!(
        in_force(&mut native, "message.timestamp.before.max.ms"),
        "1m"
    );
    assert_eq!(
        in_force(&mut native, "message.timestamp.after.max.ms"),
        "1m"
    );
    assert_eq!(overrides(&mut client), [format!("{DIFFERENCE}=60000")]);

    let remote = ("remote.storage.enable", "true");
    assert_eq!(create(&mut client, "archive", &[remote]), INVALID_CONFIG);
    for (name, text, code) in [
        (remote.0, remote.1, INVALID_CONFIG),
        ("flush.messages", "1", NONE),
        ("durability", "replicated", INVALID_CONFIG),
        ("flush.messages", LONG_MAX, NONE),
        ("durability", "replicated", NONE),
        ("flush.ms", "99", INVALID_CONFIG),
        ("flush.ms", "100", NONE),
    ] {
        assert_eq!(
            alter(&mut client, SET, name, Some(text)),
            code,
            "{name}={text}"
        );
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn settings_with_units_or_aliases_read_back_in_kafkas_notation() {
    let (broker, mut client, _) = with_topic().await;
    let unlimited_lag = format!("max.compaction.lag.ms={LONG_MAX}");
    for (name, text, expected) in [
        ("retention.ms", "0", "retention.ms=0"),
        ("retention.ms", "1ms", "retention.ms=1"),
        ("log.retention.ms", "7d", "retention.ms=604800000"),
        ("retention.ms", "unlimited", "retention.ms=-1"),
        ("retention.bytes", "1GiB", "retention.bytes=1073741824"),
        ("max.compaction.lag.ms", "-1", unlimited_lag.as_str()),
        ("min.insync.replicas", "-1", "min.insync.replicas=1"),
        ("cleanup.policy", "[compact]", "cleanup.policy=compact"),
        ("compression.type", "none", "compression.type=uncompressed"),
        ("segment.index.bytes", "1MiB", ""),
        ("errors.tolerance", "all", ""),
        ("flush.max.delay", "50", ""),
        ("durability", "replicated", ""),
        // This leaves the durability alone.
        ("retention.ms", "5", "retention.ms=5"),
    ] {
        assert_eq!(replace_all(&mut client, name, text), NONE, "{name}={text}");
        assert_eq!(overrides(&mut client).join(" "), expected, "{name}={text}");
    }
    let durability = setting(&mut client, "durability");
    assert_eq!(durability.value.as_deref(), Some("replicated"));
    assert!(durability.read_only);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn invalid_settings_are_refused() {
    let (broker, mut client, _) = with_topic().await;
    for (operation, name, text) in [
        (SET, "retention.ms", Some("-2")),
        (SET, "segment.bytes", Some("13")),
        (SET, "segment.ms", Some("0")),
        (SET, "min.cleanable.dirty.ratio", Some("1.1")),
        (SET, "min.insync.replicas", Some("2")),
        (SET, "cleanup.policy", Some("compact,compost")),
        (SET, "cleanup.policy", None),
        (SET, "kafka.retention.ms", Some("1")),
        (SET, "restore.id", Some("1")),
        (APPEND, "retention.ms", Some("1")),
    ] {
        let code = alter(&mut client, operation, name, text);
        assert_eq!(code, INVALID_CONFIG, "{name}={text:?}");
    }
    assert_eq!(overrides(&mut client), [""; 0]);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn incremental_alter_configs_appends_to_and_subtracts_from_list_settings() {
    let (broker, mut client, _) = with_topic().await;
    let long = Vec::from_iter((0..4000).map(|partition| format!("{partition}:1"))).join(",");
    for (operation, name, operand, expected) in [
        (APPEND, "cleanup.policy", "compact,delete", "delete,compact"),
        (SUBTRACT, "cleanup.policy", "delete", "compact"),
        (APPEND, "cleanup.policy", "delete", "compact,delete"),
        (SUBTRACT, "cleanup.policy", "delete,compact", ""),
        (APPEND, THROTTLED, "1:2,0:1", "1:2,0:1"),
        (SUBTRACT, THROTTLED, "1:2,7:7", "0:1"),
        (APPEND, THROTTLED, long.as_str(), long.as_str()),
    ] {
        assert_eq!(alter(&mut client, operation, name, Some(operand)), NONE);
        assert_eq!(setting(&mut client, name).value.unwrap(), expected);
    }
    // No response could carry both.
    let more = long.replace(":1", ":2");
    let too_long = alter(&mut client, APPEND, THROTTLED, Some(more.as_str()));
    assert_eq!(too_long, INVALID_CONFIG);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_batch_larger_than_segment_bytes_can_be_produced_and_fetched() {
    let (broker, mut client) = connected().await;
    assert_eq!(create(&mut client, TOPIC, &[("segment.bytes", "14")]), NONE);
    let id = super::create(&mut client);
    let records = batch(&["x".repeat(200_000).as_str()]);
    for offset in 0..3 {
        let result = append(&mut client, &produce(id, 9, -1, &records), 9);
        assert_eq!((result.error_code, result.base_offset), (NONE, offset));
        let fetched = client.ask(&fetch(id, 12, offset, 0), 12);
        let fetched = fetched.responses[0].partitions[0].records.as_ref();
        assert_eq!(fetched.unwrap().len(), records.len());
    }
    broker.shutdown().await.unwrap();
}
