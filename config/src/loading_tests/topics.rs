//! A topic's own settings over the broker's defaults.

use std::time::Duration;

use crate::{Durability, TopicConfig, TopicOverrides, TopicSettingSource, topic_settings};

use super::*;

const FRAME: u32 = 64 << 20;

fn refused(pairs: &[(&str, &str)]) -> Vec<String> {
    messages(&TopicOverrides::parse(pairs.iter().copied()).unwrap_err())
}

#[test]
fn topic_overrides_replace_only_the_settings_that_they_name() {
    let overrides = TopicOverrides::parse([
        ("retention.ms", "unlimited"),
        ("log.segment.bytes", "16MiB"),
        ("durability", "replicated"),
    ])
    .unwrap();
    let config = overrides.resolve(&TopicConfig::default(), FRAME).unwrap();
    assert_eq!(config.retention_ms, None);
    assert_eq!(config.segment_bytes, 16 << 20);
    assert_eq!(config.durability, Durability::Replicated);
    assert_eq!(config.segment_ms, TopicConfig::default().segment_ms);
    let written: Vec<_> = overrides.iter().collect();
    assert_eq!(
        written,
        [
            ("durability", "replicated".to_owned()),
            ("retention.ms", "unlimited".to_owned()),
            ("segment.bytes", "16MiB".to_owned()),
        ]
    );
    assert_eq!(TopicOverrides::parse(written).unwrap(), overrides);
}

#[test]
fn all_errors_in_a_topic_config_are_reported_together() {
    assert_eq!(
        refused(&[
            ("retention.sm", "1d"),
            ("compression.type", "lz4"),
            ("log.cleaner.enable", "true"),
            ("segment.bytes", "huge"),
            ("network.threads", "2"),
            ("segment.ms", "1d"),
            ("log.roll.ms", "2d"),
        ]),
        [
            "topic configuration: unknown setting `retention.sm`; did you mean `retention.ms`?",
            "topic configuration: `compression.type`: \"lz4\" is not supported yet, because batches are stored as received; use `producer`",
            "topic configuration: `log.cleaner.enable`: compaction runs by itself, for the topics whose `cleanup.policy` asks for it; remove the setting",
            "topic configuration: `segment.bytes`: \"huge\" is not a size such as `4096`, `64KiB`, `1MiB` or `2GiB`",
            "topic configuration: `network.threads` is a setting of the broker, a topic cannot have its own",
            "topic configuration: `segment.ms` is given twice, perhaps once under another name",
        ]
    );
}

#[test]
fn a_broker_setting_is_not_suggested_for_an_unknown_topic_setting() {
    assert_eq!(
        refused(&[("rack2", "x")]),
        ["topic configuration: unknown setting `rack2`"]
    );
}

#[test]
fn validation_refuses_a_topic_segment_size_that_conflicts_with_the_default_settings() {
    let overrides = TopicOverrides::parse([("segment.bytes", "1MiB")]).unwrap();
    let defaults = TopicConfig::default();
    let error = overrides.resolve(&defaults, FRAME).unwrap_err();
    assert!(error.to_string().contains("segment of 1MiB"));
    assert_eq!(overrides.apply(&defaults).segment_bytes, 1 << 20);
}

/// A batch that does not fit into the response to a fetch could be stored, and never be replicated or read.
#[test]
fn a_max_message_bytes_too_large_for_a_network_frame_is_refused() {
    let with = |batch: &str| {
        let pairs = [("max.message.bytes", batch)];
        let overrides = TopicOverrides::parse(pairs).unwrap();
        overrides.resolve(&TopicConfig::default(), FRAME)
    };
    assert!(with("65472KiB").is_ok());
    let refused = with("65473KiB").unwrap_err().to_string();
    assert!(refused.contains("a frame of 64MiB"), "{refused}");
}

#[test]
fn a_topic_config_override_can_be_set_replaced_and_removed() {
    let mut overrides = TopicOverrides::default();
    assert!(overrides.is_empty());
    overrides.change("retention.ms", Some("1h")).unwrap();
    overrides.change("log.retention.ms", Some("2h")).unwrap();
    let config = overrides.resolve(&TopicConfig::default(), FRAME).unwrap();
    assert_eq!(config.retention_ms, Some(Duration::from_secs(7200)));
    assert!(overrides.change("retention.ms", Some("never")).is_err());
    assert!(overrides.change("retention.sm", None).is_err());
    assert_eq!(overrides.iter().count(), 1);
    overrides.change("log.retention.ms", None).unwrap();
    assert!(overrides.is_empty());
    overrides.change("retention.ms", None).unwrap();
}

#[test]
fn schema_validation_is_a_setting_of_topics_and_not_of_brokers() {
    let overrides = TopicOverrides::parse([("value.schema.validation", "full")]).unwrap();
    let config = overrides.apply(&TopicConfig::default());
    assert_eq!(config.key_validation, crate::SchemaValidation::None);
    assert_eq!(config.value_validation, crate::SchemaValidation::Full);
    let refused = load_sets(&["value.schema.validation=id"]).unwrap_err();
    assert!(refused.to_string().contains("only a topic"), "{refused}");
}

#[test]
fn describe_lists_every_topic_setting_with_its_value_and_source() {
    let loaded = load_sets(&["retention.ms=1d"]).unwrap();
    let broker = loaded.config.topic_defaults;
    let overrides = TopicOverrides::parse([("segment.ms", "1h")]).unwrap();
    let described = overrides.describe(&broker);
    assert_eq!(described.len(), topic_settings().count());
    let of = |key| described.iter().find(|setting| setting.key == key).unwrap();
    assert_eq!(of("segment.ms").value, "1h");
    assert_eq!(of("segment.ms").source, TopicSettingSource::Topic);
    assert_eq!(of("retention.ms").value, "1d");
    assert_eq!(of("retention.ms").source, TopicSettingSource::Broker);
    assert_eq!(of("durability").source, TopicSettingSource::Default);
    assert_eq!(broker.value("retention.ms").as_deref(), Some("1d"));
    assert_eq!(broker.value("listen"), None);
}

#[test]
fn a_broker_that_is_given_protected_names_the_setting_for_all_topics() {
    let refused = load_sets(&["protected=on"]).unwrap_err().to_string();
    assert!(refused.contains("delete.topic.enable=false"), "{refused}");
}
