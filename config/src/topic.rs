//! The settings of a topic: one name each, for the broker's default and for a topic's own value.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::broker::Switch;
use crate::error::{ConfigErrors, Fault};
use crate::kafka;
use crate::origin::Origin;
use crate::relations;
use crate::setting::{Setting, Value, ValueError};
use crate::table::{SETTINGS, Section, TOPIC_ONLY_SETTINGS, find};
use crate::tier::Tiered;
use crate::units::{Ratio, format_duration};

/// A topic without a `max.compaction.lag.ms` is compacted this long after it may be. A log that is mostly clean never reaches the
/// dirty ratio, and would keep a deleted value for ever.
const COMPACTION_LAG_CHOSEN: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The setting that marks a topic as being restored. It is not in the table of settings: it has no default, a topic can get it
/// only when it is created, and requests that replace all settings must not remove it.
pub const RESTORE_ID: &str = highwater_protocol::messages::RESTORE_ID;

const RESTORE_ID_DOC: &str = "The topic is being restored from a backup. Until this setting is removed, producers and \
    consumers have to wait, and retention and compaction pause.";

/// The setting that marks a topic as a mirror. The rules of [`RESTORE_ID`] apply to it.
pub const MIRROR_ID: &str = highwater_protocol::messages::MIRROR_ID;

const MIRROR_ID_DOC: &str = "The topic is a copy of one in another cluster. It can be read, and refuses producers until \
    `highwater mirror promote` removes this setting.";

/// The shortest `segment.ms` in force. With less, every batch could cost a segment with its files.
const SEGMENT_AGE_MIN: Duration = Duration::from_secs(1);

/// A segment expires as a whole, so it spans only this part of `retention.ms`. That need not be less than the default interval
/// between two checks of retention.
const RETENTION_SPANS: u32 = 8;
const RETENTION_SPAN_MIN: Duration = Duration::from_secs(60);

/// When a byte counts as written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Durability {
    /// When the disk has it: an acknowledged record survives a power cut.
    Synced,
    /// When the kernel of every in-sync replica has it: survives the death of processes, and of all
    /// machines but one; written back to the disk in the background.
    Replicated,
}

/// What becomes of old records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CleanupPolicy {
    /// Whole segments are deleted by age and by size.
    Delete,
    /// The newest record of each key is kept, whatever its age.
    Compact,
    /// Both.
    DeleteAndCompact,
    /// Neither: all records stay.
    None,
}

impl CleanupPolicy {
    /// Whether whole segments are deleted by age and by size.
    #[must_use]
    pub const fn deletes(self) -> bool {
        matches!(self, Self::Delete | Self::DeleteAndCompact)
    }

    /// Whether records are removed once a newer one has their key.
    #[must_use]
    pub const fn compacts(self) -> bool {
        matches!(self, Self::Compact | Self::DeleteAndCompact)
    }
}

/// Who chooses the compression of stored batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CompressionPolicy {
    /// The producer: batches are stored as they came.
    Producer,
}

/// What a record's timestamp means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TimestampPolicy {
    /// The time that the producer gave it.
    Create,
    /// The time when the leader appended it.
    LogAppend,
}

/// What a topic demands of the keys, or of the values, that producers send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaValidation {
    /// Nothing.
    None,
    /// The schema id of a version of the topic's subject.
    Id,
    /// That id, and content that is valid under its schema.
    Full,
}

/// What the setting `protected` prevents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Protection {
    /// Nothing.
    Off,
    /// The deletion of the topic.
    On,
    /// That, and the early removal of its records.
    Records,
}

/// The settings of a topic, all resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicConfig {
    /// `retention.ms`; `None`: no limit.
    pub retention_ms: Option<Duration>,
    /// `retention.bytes`, per partition; `None`: no limit.
    pub retention_bytes: Option<u64>,
    /// `tiered`
    pub tiered: Tiered,
    /// `local.retention.ms`; `None`: no limit.
    pub local_retention_ms: Option<Duration>,
    /// `local.retention.bytes`, per partition; `None`: no limit.
    pub local_retention_bytes: Option<u64>,
    /// `tier.upload.interval`
    pub tier_upload_interval: Duration,
    /// `segment.bytes`
    pub segment_bytes: u64,
    /// `segment.ms`, as it was set. [`Self::segment_age`] is in force.
    pub segment_ms: Duration,
    /// `max.message.bytes`: the largest batch, header included.
    pub max_message_bytes: u32,
    /// `durability`
    pub durability: Durability,
    /// `flush.max.delay`: the longest that an unsynced byte waits with `durability = replicated`.
    pub flush_max_delay: Duration,
    /// `flush.bytes`: as many unsynced bytes start a sync with `durability = replicated`.
    pub flush_bytes: u64,
    /// `min.insync.replicas`
    pub min_insync_replicas: Option<u32>,
    /// `cleanup.policy`
    pub cleanup_policy: CleanupPolicy,
    /// `min.cleanable.dirty.ratio`
    pub dirty_ratio_min: Ratio,
    /// `min.compaction.lag.ms`
    pub compaction_lag_min: Duration,
    /// `max.compaction.lag.ms`; `None`: no limit. [`Self::compaction_age`] is in force.
    pub compaction_lag_max: Option<Duration>,
    /// `delete.retention.ms`: how long tombstones are kept once they were compacted.
    pub tombstone_retention: Duration,
    /// `compression.type`
    pub compression: CompressionPolicy,
    /// `message.timestamp.type`
    pub timestamp: TimestampPolicy,
    /// `message.timestamp.before.max.ms`; `None`: no limit.
    pub timestamp_before_max: Option<Duration>,
    /// `message.timestamp.after.max.ms`; `None`: no limit.
    pub timestamp_after_max: Option<Duration>,
    /// `index.interval.bytes`
    pub index_interval_bytes: u32,
    /// `verify.compressed.batches`
    pub verify_compressed: Switch,
    /// `key.schema.validation`
    pub key_validation: SchemaValidation,
    /// `value.schema.validation`
    pub value_validation: SchemaValidation,
    /// The topic's own value of `protected`. Without one, `delete.topic.enable` can protect the topic too.
    pub protection: Protection,
    /// Whether the topic follows the brokers' default of `retention.ms`, which keeps what queues still need.
    pub waits_for_queues: bool,
    /// [`RESTORE_ID`]; `None`: the topic is live.
    pub restore_id: Option<u64>,
    /// [`MIRROR_ID`]; `None`: the topic is not a mirror.
    pub mirror_id: Option<u64>,
}

impl Default for TopicConfig {
    fn default() -> Self {
        // Placeholders, as in `BrokerConfig::default`.
        let mut config = Self {
            retention_ms: None,
            retention_bytes: None,
            tiered: Tiered::Off,
            local_retention_ms: None,
            local_retention_bytes: None,
            tier_upload_interval: Duration::ZERO,
            segment_bytes: 0,
            segment_ms: Duration::ZERO,
            max_message_bytes: 0,
            durability: Durability::Synced,
            flush_max_delay: Duration::ZERO,
            flush_bytes: 0,
            min_insync_replicas: None,
            cleanup_policy: CleanupPolicy::Delete,
            dirty_ratio_min: Ratio::ONE,
            compaction_lag_min: Duration::ZERO,
            compaction_lag_max: None,
            tombstone_retention: Duration::ZERO,
            compression: CompressionPolicy::Producer,
            timestamp: TimestampPolicy::Create,
            timestamp_before_max: None,
            timestamp_after_max: None,
            index_interval_bytes: 0,
            verify_compressed: Switch::On,
            key_validation: SchemaValidation::None,
            value_validation: SchemaValidation::None,
            protection: Protection::Off,
            waits_for_queues: false,
            restore_id: None,
            mirror_id: None,
        };
        for setting in topic_settings() {
            if let Section::Topic { put, .. } | Section::TopicOnly { put, .. } = setting.place {
                put(&mut config, setting.default_value());
            }
        }
        config
    }
}

impl TopicConfig {
    /// The `segment.ms` in force.
    #[must_use]
    pub fn segment_age(&self) -> Duration {
        self.segment_ms.max(SEGMENT_AGE_MIN)
    }

    /// The age at which a segment is closed: [`Self::segment_age`], or less for the sake of retention.
    #[must_use]
    pub fn closing_age(&self) -> Duration {
        let kept = self.retention_ms.filter(|_| self.cleanup_policy.deletes());
        let span = kept.map_or(Duration::MAX, |kept| kept / RETENTION_SPANS);
        self.segment_age().min(span.max(RETENTION_SPAN_MIN))
    }

    /// The age at which a record makes its log overdue for compaction.
    #[must_use]
    pub fn compaction_age(&self) -> Duration {
        let chosen = self.compaction_lag_min + COMPACTION_LAG_CHOSEN;
        self.compaction_lag_max.unwrap_or(chosen)
    }

    /// A warning if `segment.ms` is not used as it was set.
    #[must_use]
    pub fn segment_age_warning(&self) -> Option<String> {
        (self.segment_ms < SEGMENT_AGE_MIN).then(|| {
            format!(
                "`segment.ms` is {}, which counts as {}",
                format_duration(self.segment_ms),
                format_duration(SEGMENT_AGE_MIN)
            )
        })
    }

    /// The value of a setting as it is written, or `None` unless it is a setting of topics for which brokers have a default.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<String> {
        let setting = find(key)?;
        match setting.place {
            Section::Topic { get, .. } => Some(setting.render(&get(self))),
            Section::Broker { .. } | Section::TopicOnly { .. } => None,
        }
    }
}

/// The settings that a topic can have, in the order in which they are documented.
pub fn topic_settings() -> impl Iterator<Item = &'static Setting> {
    let with_defaults = SETTINGS.iter().filter(|setting| setting.is_topic());
    with_defaults.chain(TOPIC_ONLY_SETTINGS)
}

/// The values that a topic has of its own, checked one by one; by their canonical names.
///
/// Whether they fit together depends on the broker's defaults for the others:
/// [`TopicOverrides::resolve`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TopicOverrides {
    values: BTreeMap<&'static str, Value>,
    /// What Kafka's clients have set, by [`kafka::KafkaSetting::text_key`].
    texts: BTreeMap<&'static str, String>,
    restore_id: Option<u64>,
    mirror_id: Option<u64>,
}

/// A topic setting with its value in force: what a description of the topic shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicSetting {
    /// Its name.
    pub key: &'static str,
    /// The value in force, as it would be written.
    pub value: String,
    /// Where that comes from.
    pub source: TopicSettingSource,
    /// What it means.
    pub doc: &'static str,
}

/// Where a topic's value comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicSettingSource {
    /// Built in.
    Default,
    /// The broker's configuration differs from what is built in.
    Broker,
    /// The topic has its own.
    Topic,
}

impl TopicOverrides {
    /// Reads `key`, `value` pairs as a client sends them.
    ///
    /// # Errors
    /// All faults: unknown names with a suggestion, bad values, names given twice, and settings that
    /// do not work yet.
    pub fn parse<K, V>(pairs: impl IntoIterator<Item = (K, V)>) -> Result<Self, ConfigErrors>
    where
        K: AsRef<str>,
        V: AsRef<str>,
    {
        let mut overrides = Self::default();
        let mut faults = Vec::new();
        for (key, value) in pairs {
            if let Err(errors) = overrides.add(key.as_ref(), value.as_ref()) {
                faults.extend(errors.into_faults());
            }
        }
        ConfigErrors::check(faults)?;
        Ok(overrides)
    }

    /// Like [`Self::parse`], for pairs as a user writes them: one that only Kafka's clients could set is read as theirs.
    ///
    /// # Errors
    /// As for [`Self::parse`].
    pub fn read<K, V>(pairs: impl IntoIterator<Item = (K, V)>) -> Result<Self, ConfigErrors>
    where
        K: AsRef<str>,
        V: AsRef<str>,
    {
        let mut stored = Vec::new();
        for (key, text) in pairs {
            let (key, text) = (key.as_ref(), text.as_ref());
            match kafka::to_changes(key, Some(text)).filter(|_| parse_one(key, text).is_err()) {
                Some(changes) => {
                    let changes = changes.into_iter();
                    stored.extend(changes.filter_map(|(key, value)| Some((key, value?))));
                }
                None => stored.push((key.to_owned(), text.to_owned())),
            }
        }
        Self::parse(stored)
    }

    /// A warning for each of Kafka's texts that is not in force as it was written.
    #[must_use]
    pub fn text_warnings(&self) -> Vec<String> {
        let warnings = self.texts.iter().filter_map(|(key, text)| {
            let setting = kafka::of_text_key(key)?;
            let name = setting.name;
            if let Some(value) = self.values.get(name) {
                let value = find(name)?.render(value);
                return Some(format!("`{name}` is {text}, which counts as {value}"));
            }
            let may_count = setting.implied(text).is_some()
                || kafka::flag(name, Tiered::Off).is_some()
                || [kafka::TIMESTAMP_DIFFERENCE, "flush.messages", "flush.ms"].contains(&name);
            (!may_count).then(|| format!("`{name}` is stored for Kafka's tools, and has no effect"))
        });
        warnings.collect()
    }

    /// Sets a value that must not have been given before. Only [`RESTORE_ID`], [`MIRROR_ID`] and Kafka's texts may be repeated.
    fn add(&mut self, key: &str, text: &str) -> Result<(), ConfigErrors> {
        if let Some(setting) = kafka::of_text_key(key) {
            return self.change_text(setting, Some(text));
        }
        if key == RESTORE_ID || key == MIRROR_ID {
            return self.change(key, Some(text));
        }
        let (setting, value) = parse_one(key, text)?;
        if self.values.insert(setting.key, value).is_some() {
            let (origin, key) = (Origin::Topic, setting.key.to_owned());
            return Err(ConfigErrors::one(Fault::Twice { origin, key }));
        }
        Ok(())
    }

    /// Sets one value, or takes it back so that the broker's default holds again.
    ///
    /// # Errors
    /// The fault, if the name or the value is wrong.
    pub fn change(&mut self, key: &str, value: Option<&str>) -> Result<(), ConfigErrors> {
        if let Some(setting) = kafka::of_text_key(key) {
            return self.change_text(setting, value);
        }
        match value {
            _ if key == RESTORE_ID => self.restore_id = parse_id(key, value)?,
            _ if key == MIRROR_ID => self.mirror_id = parse_id(key, value)?,
            Some(value) => {
                let (setting, value) = parse_one(key, value)?;
                self.values.insert(setting.key, value);
            }
            None => {
                let setting = find_topic_setting(key)?;
                self.values.remove(setting.key);
            }
        }
        Ok(())
    }

    fn change_text(
        &mut self,
        setting: &kafka::KafkaSetting,
        text: Option<&str>,
    ) -> Result<(), ConfigErrors> {
        let key = setting.text_key;
        match text {
            Some(text) if !setting.accepts(text) => {
                let problem = ValueError::Unsupported("is not valid in Kafka");
                // A list of replicas can be too long for a message.
                let start: String = text.chars().take(100).collect();
                return Err(bad_value(key, &start, problem));
            }
            Some(text) => self.texts.insert(key, text.to_owned()),
            None => self.texts.remove(key),
        };
        Ok(())
    }

    /// Whether the topic has no value of its own.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Names and values as they are written, in the order of the names; then Kafka's texts.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, String)> + '_ {
        let values = self.values.iter().filter_map(|(key, value)| {
            let setting = find(key)?;
            Some((*key, setting.render(value)))
        });
        values.chain(self.texts.iter().map(|(key, text)| (*key, text.clone())))
    }

    /// Whether the topic has its own value of a setting.
    #[must_use]
    pub fn has(&self, key: &str) -> bool {
        find(key).is_some_and(|setting| self.values.contains_key(setting.key))
    }

    /// The topic's settings: its own values over the broker's defaults. `frame_bytes_max` is the broker's
    /// `network.frame.bytes.max`.
    ///
    /// # Errors
    /// Faults between values, such as a segment or a frame that is smaller than the largest batch.
    pub fn resolve(
        &self,
        defaults: &TopicConfig,
        frame_bytes_max: u32,
    ) -> Result<TopicConfig, ConfigErrors> {
        let config = self.apply(defaults);
        let mut faults = Vec::new();
        // Kafka accepts each of these sizes whatever the others are. The frame limits batches when they are produced, and a
        // batch that is larger than a segment gets one of its own.
        let mut checked = config.clone();
        if self.texts.contains_key("kafka.max.message.bytes") {
            checked.max_message_bytes = 0;
        }
        if self.texts.contains_key("kafka.segment.bytes") {
            checked.segment_bytes = u64::MAX;
        }
        relations::topic(&checked, frame_bytes_max, &mut faults);
        ConfigErrors::check(faults)?;
        Ok(config)
    }

    /// As [`Self::resolve`] without looking at faults between values: for a topic that exists
    /// already, which must be served even if the broker's defaults have changed under it.
    #[must_use]
    pub fn apply(&self, defaults: &TopicConfig) -> TopicConfig {
        let mut config = defaults.clone();
        config.restore_id = self.restore_id;
        config.mirror_id = self.mirror_id;
        let difference = kafka::find(kafka::TIMESTAMP_DIFFERENCE);
        let difference = difference.and_then(|setting| self.texts.get(setting.text_key));
        if let Some(limit) = difference.and_then(|text| kafka::timestamp_difference(text)) {
            config.timestamp_before_max = Some(limit);
            config.timestamp_after_max = Some(limit);
        }
        let implied = self.implied();
        for (key, value) in implied.iter().chain(&self.values) {
            let place = find(key).map(|setting| setting.place);
            if let Some(Section::Topic { put, .. } | Section::TopicOnly { put, .. }) = place {
                put(&mut config, value.clone());
            }
        }
        let is_own = |(key, _): (&&str, _)| *key == "retention.ms";
        config.waits_for_queues = !implied.iter().chain(&self.values).any(is_own);
        config
    }

    /// The values that are stored only as Kafka's texts.
    fn implied(&self) -> BTreeMap<&'static str, Value> {
        let texts = self.texts.iter();
        texts
            .filter_map(|(key, text)| kafka::of_text_key(key)?.implied(text))
            .collect()
    }

    /// Every topic setting with the value in force and where it comes from.
    #[must_use]
    pub fn describe(&self, defaults: &TopicConfig) -> Vec<TopicSetting> {
        let config = self.apply(defaults);
        let implied = self.implied();
        let mut described = Vec::new();
        for setting in topic_settings() {
            let value = match setting.place {
                Section::Topic { get, .. } | Section::TopicOnly { get, .. } => get(&config),
                Section::Broker { .. } => continue,
            };
            // A limit that stands in for another is not the topic's own value of that one, which tools would try to remove.
            let source =
                if self.values.contains_key(setting.key) || implied.contains_key(setting.key) {
                    TopicSettingSource::Topic
                } else if value == setting.default_value() {
                    TopicSettingSource::Default
                } else {
                    TopicSettingSource::Broker
                };
            described.push(TopicSetting {
                key: setting.key,
                value: setting.render(&value),
                source,
                doc: setting.doc,
            });
        }
        for (key, id, doc) in [
            (RESTORE_ID, self.restore_id, RESTORE_ID_DOC),
            (MIRROR_ID, self.mirror_id, MIRROR_ID_DOC),
        ] {
            described.extend(id.map(|id| TopicSetting {
                key,
                value: id.to_string(),
                source: TopicSettingSource::Topic,
                doc,
            }));
        }
        described
    }
}

fn bad_value(key: &str, text: &str, problem: ValueError) -> ConfigErrors {
    ConfigErrors::one(Fault::BadValue {
        origin: Origin::Topic,
        key: key.to_owned(),
        value: text.to_owned(),
        problem,
    })
}

fn parse_id(key: &str, text: Option<&str>) -> Result<Option<u64>, ConfigErrors> {
    let parse = |text: &str| {
        text.parse::<u64>()
            .map_err(|_| bad_value(key, text, ValueError::NotANumber))
    };
    text.map(parse).transpose()
}

fn parse_one(key: &str, text: &str) -> Result<(&'static Setting, Value), ConfigErrors> {
    let setting = find_topic_setting(key)?;
    let bad = |problem| bad_value(setting.key, text, problem);
    Ok((setting, setting.parse(key, text).map_err(bad)?))
}

fn find_topic_setting(key: &str) -> Result<&'static Setting, ConfigErrors> {
    let fault = match find(key) {
        Some(setting) if setting.is_topic() => return Ok(setting),
        Some(_) => Fault::NotATopicSetting {
            origin: Origin::Topic,
            key: key.to_owned(),
        },
        None => Fault::no_setting(Origin::Topic, key, topic_settings()),
    };
    Err(ConfigErrors::one(fault))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_spans_an_eighth_of_the_retention() {
        let minutes = |own: &[(&str, &str)]| {
            let own = TopicOverrides::parse(own.iter().copied()).unwrap();
            let config = own.resolve(&TopicConfig::default(), u32::MAX).unwrap();
            config.closing_age().as_secs() / 60
        };
        assert_eq!(minutes(&[]), 21 * 60);
        assert_eq!(minutes(&[("retention.ms", "2m")]), 1);
        assert_eq!(minutes(&[("segment.ms", "1h")]), 60);
        assert_eq!(minutes(&[("cleanup.policy", "compact")]), 7 * 24 * 60);
    }

    #[test]
    fn by_default_a_deleted_value_is_compacted_a_week_after_it_may_be() {
        let days = |own: &[(&str, &str)]| {
            let own = TopicOverrides::parse(own.iter().copied()).unwrap();
            let config = own.resolve(&TopicConfig::default(), u32::MAX).ok()?;
            Some(config.compaction_age().as_secs() / 86_400)
        };
        let kept = ("min.compaction.lag.ms", "30d");
        assert_eq!(days(&[]), Some(7));
        assert_eq!(days(&[kept]), Some(37));
        assert_eq!(days(&[kept, ("max.compaction.lag.ms", "31d")]), Some(31));
        assert_eq!(days(&[kept, ("max.compaction.lag.ms", "1d")]), None);
    }
}
