//! Decides which settings of the source a copy gets. No I/O.

mod in_force;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use highwater_client::{ConfigDescription, ConfigSource};
use highwater_config::kafka::{native_keys, of_text_key, to_native};
use highwater_config::{MIRROR_ID, RESTORE_ID, TopicOverrides};
use highwater_kafka::messages::describe_configs::DescribeConfigsResourceResult;
use highwater_protocol::messages::{PROTECTED, PROTECTED_RECORDS};

use super::target::hash;
use crate::exit::{Exit, Failure};
use crate::options::parse_assignment;

/// Where a value comes from, in Kafka's numbers.
const OF_TOPIC: i8 = 1;
const BUILT_IN: i8 = 5;

/// They describe the brokers of one cluster, or the state of a topic in it.
const NEVER: [&str; 7] = [
    "tiered",
    "tier.upload.interval",
    "min.insync.replicas",
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
    MIRROR_ID,
    RESTORE_ID,
];

/// Copied even if they are defaults: those of this cluster could delete records that the source keeps.
const ALWAYS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

/// Also copied if the source's brokers set them, because applications rely on them. A Highwater reports a topic's own
/// `durability` as that of its brokers.
const INHERITED: [&str; 8] = [
    "durability",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
];

/// Copied like [`INHERITED`], so that a promoted copy demands what its source did.
const SCHEMA_VALIDATION: [&str; 2] = ["key.schema.validation", "value.schema.validation"];

/// A copy keeps its own value if the source has the default.
const NEVER_RESET: &str = "durability";

pub(super) const REFUSED_HINT: &str =
    "--skip-setting NAME leaves a setting of the source out, and -c KEY=VALUE replaces it";

/// The settings of a topic in the source, each with its value and where that comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SourceSettings(BTreeMap<String, (String, i8)>);

impl SourceSettings {
    pub(crate) fn new(described: Vec<DescribeConfigsResourceResult>) -> Self {
        let described = described.into_iter();
        let valued = described.filter_map(|one| Some((one.name, (one.value?, one.config_source))));
        Self(valued.collect())
    }

    /// Whether responses without records can mean that there are none. Kafka's cleaner can remove the last batches of a log, and
    /// their other lasting cause, tiered storage, excludes compaction. Highwater's cleaner leaves an empty batch.
    pub(crate) fn may_end_in_gap(&self) -> bool {
        self.tombstone_retention().is_some() && !self.is_of_highwater()
    }

    pub(super) fn digest(&self) -> u64 {
        let lines = self
            .0
            .iter()
            .map(|(name, (text, origin))| format!("{name} {origin} {text}"));
        hash(&lines.collect::<Vec<_>>().join("\n"))
    }

    /// Whether this is a retention that stops at unfinished jobs unless the topic sets it. The copy must then inherit it too, and
    /// gets [a value of its own](Self::pins) only if the defaults of the two clusters differ.
    fn spares_jobs_by(&self, name: &str) -> bool {
        name == "retention.ms" && self.is_of_highwater()
    }

    /// How long the source keeps tombstones; `None` if it is not compacted.
    pub(super) fn tombstone_retention(&self) -> Option<Duration> {
        let value = |name: &str| self.0.get(name).map_or("", |(value, _)| value.as_str());
        let millis = value("delete.retention.ms").parse::<u64>();
        let retention = millis.map_or(Duration::MAX, Duration::from_millis);
        value("cleanup.policy")
            .contains("compact")
            .then_some(retention)
    }
}

/// What a promotion must know about the settings that a run gave to a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Applied {
    /// The [`SourceSettings::digest`] of the last settings that the copy accepted.
    pub(super) digest: u64,
    /// The names in `-c` and `--skip-setting`.
    pub(super) kept: BTreeSet<String>,
}

impl Applied {
    pub(super) fn to_text(&self) -> String {
        let kept: Vec<&str> = self.kept.iter().map(String::as_str).collect();
        format!("{}:{}", self.digest, kept.join(","))
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (digest, kept) = text.split_once(':')?;
        Some(Self {
            digest: digest.parse().ok()?,
            kept: kept.split_terminator(',').map(str::to_owned).collect(),
        })
    }
}

/// Keeps the source's `protected=on` from lowering the protection of a copy. An option, whose name is in `kept`, may lower it.
pub(super) fn keep_protection(
    present: &[ConfigDescription],
    kept: &BTreeSet<String>,
    changes: &mut BTreeMap<String, Option<String>>,
) {
    let is_strict =
        |one: &ConfigDescription| one.key == PROTECTED && one.value == PROTECTED_RECORDS;
    if present.iter().any(is_strict) && !kept.contains(PROTECTED) {
        changes.remove(PROTECTED);
    }
}

/// Describes each value that the changes would replace.
pub(super) fn differences(
    present: &[ConfigDescription],
    changes: &BTreeMap<String, Option<String>>,
) -> Vec<String> {
    let differences = present.iter().filter_map(|one| {
        let wanted = match changes.get(&one.key)? {
            Some(value) if *value != one.value => value.as_str(),
            None if matches!(one.source, ConfigSource::Topic) => "the default",
            _ => return None,
        };
        Some(format!("{} from {} to {wanted}", one.key, one.value))
    });
    differences.collect()
}

/// Where the settings of copies differ from those of the source.
#[derive(Debug, Args)]
pub(super) struct SettingsArgs {
    /// A setting that replaces the one of the source; can be repeated
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE", value_parser = parse_assignment)]
    configs: Vec<(String, String)>,
    /// A setting of the source that is not copied; with commas or repeated
    #[arg(long = "skip-setting", value_name = "NAME", value_delimiter = ',')]
    skipped: Vec<String>,
}

impl SettingsArgs {
    /// The values of `-c`, under their canonical names.
    pub(super) fn overrides(&self) -> Result<TopicOverrides, Failure> {
        TopicOverrides::read(self.configs.clone())
            .map_err(|error| Failure::usage(error.to_string()))
    }

    /// The settings that are not taken from the source.
    pub(super) fn names(&self) -> Result<BTreeSet<String>, Failure> {
        let mut names: BTreeSet<String> = self.skipped.iter().cloned().collect();
        for (key, _) in self.overrides()?.iter() {
            names.insert(of_text_key(key).map_or(key, |of| of.name).to_owned());
        }
        Ok(names)
    }

    /// The settings of the copy of a topic; `None` for those that get their default. Those in `kept` are left alone.
    pub(super) fn of_copy(
        &self,
        topic: &str,
        source: &SourceSettings,
        kept: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, Option<String>>, Failure> {
        let overrides = self.overrides()?;
        let mut settings = BTreeMap::new();
        for (name, (text, origin)) in &source.0 {
            let key = highwater_config::find(name).map_or(name.as_str(), |setting| setting.key);
            if NEVER.contains(&name.as_str()) || kept.contains(name) || kept.contains(key) {
                continue;
            }
            // A copy gains the protection of its source, but never loses its own: it may be all that a mistake there leaves.
            if key == PROTECTED && text != "true" && text != PROTECTED_RECORDS {
                continue;
            }
            let is_copied = *origin == OF_TOPIC
                || key == PROTECTED
                || (ALWAYS.contains(&name.as_str()) && !source.spares_jobs_by(name))
                || (*origin != BUILT_IN && INHERITED.contains(&name.as_str()))
                || (*origin != BUILT_IN && SCHEMA_VALIDATION.contains(&key));
            // A value may replace one that had more keys.
            if is_copied || name != NEVER_RESET {
                for key in native_keys(name).unwrap_or_default() {
                    settings.entry(key.to_owned()).or_default();
                }
            }
            if is_copied {
                let native = to_native(name, text).map_err(|reason| {
                    let message =
                        format!("topic {topic}: {name}={text} cannot be copied: {reason}");
                    Failure::new(Exit::Error, "InvalidConfig", message).hint(REFUSED_HINT)
                })?;
                settings.extend(native.into_iter().map(|(key, value)| (key, Some(value))));
            }
        }
        // Kafka's texts carry the local retention.
        settings.retain(|key, _| !kept.contains(key) && !key.starts_with("local.retention."));
        settings.extend(
            overrides
                .iter()
                .map(|(key, value)| (key.to_owned(), Some(value))),
        );
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_copies_topic_configs_except_those_specific_to_the_source_cluster() {
        let source = [
            ("retention.ms", "604800000", BUILT_IN),
            ("message.timestamp.type", "LogAppendTime", 4),
            ("segment.ms", "60000", 4),
            ("value.schema.validation", "full", 4),
            ("key.schema.validation", "none", BUILT_IN),
            ("durability", "replicated", 4),
            ("compression.type", "zstd", OF_TOPIC),
            ("retention.bytes", "5000000", OF_TOPIC),
            ("min.insync.replicas", "3", OF_TOPIC),
            ("leader.replication.throttled.replicas", "0:1", OF_TOPIC),
            ("vendor.placement", "east", OF_TOPIC),
            ("tiered", "off", BUILT_IN),
            ("remote.storage.enable", "true", OF_TOPIC),
            ("vendor.other", "x", BUILT_IN),
        ];
        let source =
            source.map(|(name, text, origin)| (name.to_owned(), (text.to_owned(), origin)));
        let source = SourceSettings(source.into());
        let mut args = SettingsArgs {
            configs: vec![("retention.bytes".to_owned(), "unlimited".to_owned())],
            skipped: Vec::new(),
        };
        let refused = args
            .of_copy("t", &source, &args.names().unwrap())
            .unwrap_err();
        assert!(
            refused.message.contains("vendor.placement=east"),
            "{refused}"
        );

        args.skipped.push("vendor.placement".to_owned());
        let settings = args.of_copy("t", &source, &args.names().unwrap()).unwrap();
        for (key, value) in [
            ("retention.ms", None),
            ("message.timestamp.type", Some("log-append")),
            ("segment.ms", None),
            ("value.schema.validation", Some("full")),
            ("key.schema.validation", None),
            ("kafka.segment.ms", None),
            ("durability", Some("replicated")),
            ("compression.type", None),
            ("kafka.compression.type", Some("zstd")),
            ("retention.bytes", Some("unlimited")),
        ] {
            assert_eq!(settings[key].as_deref(), value, "{key}");
        }
        assert!(!settings.keys().any(|key| key.contains("replicas")));
        assert!(!settings.contains_key("tiered"));

        // Kafka's default retention spares no jobs.
        let mut kafka = source;
        kafka.0.remove("durability");
        let settings = args.of_copy("t", &kafka, &args.names().unwrap()).unwrap();
        assert_eq!(settings["retention.ms"].as_deref(), Some("7d"));
    }
}
