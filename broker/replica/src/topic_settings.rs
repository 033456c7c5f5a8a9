//! A topic's settings on this broker: the topic's own values on top of the broker's defaults, and the
//! resulting options of its logs.

mod kafka_names;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use highwater_cluster::controller::internal_topics::ISR_MIN_KEY;
use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_cluster::placement::lasting_brokers;
use highwater_config::kafka::{self, KafkaSetting, VALUE_BYTES_MAX};
use highwater_config::{
    BrokerConfig, CleanupPolicy, ConfigErrors, Durability as ConfiguredDurability, MIRROR_ID,
    RESTORE_ID, Tiered, TopicConfig, TopicOverrides, TopicSetting, TopicSettingSource,
    topic_settings,
};
use highwater_protocol::ids::TopicId;
use highwater_protocol::limits::isr_min_auto;
use highwater_protocol::messages::{ConfigChange, ConfigEntry, PROTECTED};
use highwater_storage::{CompactionOptions, Durability, LogOptions};
use thiserror::Error;
use tracing::{debug, error};

/// Why the settings of a topic are refused.
#[derive(Debug, Error)]
pub enum TopicSettingsError {
    /// Values that cannot be read, or that contradict each other.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    #[error(
        "min.insync.replicas is {isr_min}, but the topic has {replicas} replicas: \
         nothing could ever be committed"
    )]
    /// `min.insync.replicas` exceeds the number of replicas.
    MoreInSyncThanReplicas {
        /// `min.insync.replicas`
        isr_min: u32,
        /// Replicas of the topic.
        replicas: u16,
    },
    /// A request gives an existing topic the mark of a restore.
    #[error("only a new topic can have `{RESTORE_ID}`; an existing one can only lose it")]
    RestoreOfExisting,
    /// A request makes an existing topic a mirror.
    #[error("only a new topic can have `{MIRROR_ID}`; an existing one can only lose it")]
    MirrorOfExisting,
    /// A request turns tiered storage on, and the controller has no store.
    #[error(
        "`tiered` needs a store: set `tier.store` to the same bucket on all brokers, and restart them"
    )]
    NoStore,
    /// A setting of Kafka's would read back as set, and not keep the records as it says.
    #[error("`{0}` would have no effect: {1}")]
    Unmet(&'static str, &'static str),
    /// More entries than there are settings.
    #[error(
        "{entries} settings in one request: topics have {entries_max}, and each may be named once"
    )]
    TooManyEntries {
        /// Entries of the request.
        entries: usize,
        /// Number of topic settings.
        entries_max: usize,
    },
    /// A value that is longer than that of any setting. It would be stored in the metadata of every broker.
    #[error("a value has {bytes} bytes, more than {VALUE_BYTES_MAX}")]
    ValueTooLong {
        /// Its length.
        bytes: usize,
    },
}

/// Bounds the work for a request, and what it stores in the metadata. Must be checked before the entries are read.
fn check_size<'a>(
    values: impl ExactSizeIterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<(), TopicSettingsError> {
    // One more for `restore.id` or `mirror.id`.
    let (entries, entries_max) = (values.len(), topic_settings().count() + 1);
    let entries_max = entries_max + kafka::SETTINGS.len();
    if entries > entries_max {
        return Err(TopicSettingsError::TooManyEntries {
            entries,
            entries_max,
        });
    }
    for (key, value) in values {
        let bytes = value.map_or(0, str::len);
        let of_text = kafka::of_text_key(key).map(KafkaSetting::text_bytes_max);
        if bytes > of_text.unwrap_or(VALUE_BYTES_MAX) {
            return Err(TopicSettingsError::ValueTooLong { bytes });
        }
    }
    Ok(())
}

/// Default number of replicas of a topic, if there are enough brokers.
const REPLICAS_AUTO_MAX: usize = 3;

/// The setting whose default is stored with the topic when it is created. The leader acknowledges by it, and
/// the controller uses it to decide which records a crash may have lost. So two brokers with different
/// defaults, or a default that was changed later, must not lead to different results.
const DURABILITY: &str = "durability";

/// The default of this setting is stored with the topic as well, because brokers that do not agree on it would
/// remove different records. A topic without a stored value has the policy `delete`, whatever the brokers' defaults
/// are: so an existing topic is never compacted because of a broker's configuration.
const CLEANUP_POLICY: &str = "cleanup.policy";

/// Stored like [`CLEANUP_POLICY`]: without a value it is `off`.
const TIERED: &str = "tiered";

/// The settings whose defaults are stored: a topic may still have a value after it was reset.
pub const WITH_STORED_DEFAULT: [&str; 3] = [DURABILITY, CLEANUP_POLICY, TIERED];

/// The broker's defaults, and how a topic's own values override them.
#[derive(Debug)]
pub struct TopicSettings {
    /// Of existing topics.
    defaults: TopicConfig,
    /// Of new topics.
    cleanup_policy: CleanupPolicy,
    /// Of new topics.
    tiered: Tiered,
    deletes_topics: bool,
    has_store: bool,
    has_private_store: bool,
    frame_bytes_max: u32,
    partitions: u32,
    replicas: Option<u32>,
}

impl TopicSettings {
    /// Takes the defaults from a configuration. A broker uses [the agreed one](crate::agreed_settings).
    pub fn new(config: &BrokerConfig) -> Self {
        Self {
            defaults: TopicConfig {
                cleanup_policy: CleanupPolicy::Delete,
                tiered: Tiered::Off,
                ..config.topic_defaults.clone()
            },
            cleanup_policy: config.topic_defaults.cleanup_policy,
            tiered: config.topic_defaults.tiered,
            deletes_topics: config.deletes_topics,
            has_store: config.tier.store.is_some() || config.has_private_store(),
            has_private_store: config.has_private_store(),
            frame_bytes_max: config.network.frame_bytes_max,
            partitions: config.new_topics.partitions,
            replicas: config.new_topics.replicas,
        }
    }

    /// Whether a topic without its own value of `protected` can be deleted.
    pub fn deletes_topics(&self) -> bool {
        self.deletes_topics
    }

    /// Whether the store is a folder of this broker's data directory, which no other broker can read.
    pub fn has_private_store(&self) -> bool {
        self.has_private_store
    }

    /// Number of partitions of a new topic if the request does not say.
    pub fn partitions_default(&self) -> u32 {
        self.partitions
    }

    /// Number of replicas of a new topic if the request does not say. Brokers that are away count.
    pub fn replicas_default(&self, image: &ClusterImage) -> u16 {
        let auto = lasting_brokers(image).len().clamp(1, REPLICAS_AUTO_MAX);
        self.replicas.map_or(auto as u16, |number| {
            u16::try_from(number).unwrap_or(u16::MAX)
        })
    }

    /// Whether that number follows the number of brokers.
    pub fn has_auto_replicas(&self) -> bool {
        self.replicas.is_none()
    }

    /// Checks the settings of a new topic, and adds the defaults that must be stored with it.
    ///
    /// # Errors
    /// The settings are invalid.
    pub fn complete_new(
        &self,
        entries: &mut Vec<ConfigEntry>,
    ) -> Result<TopicConfig, TopicSettingsError> {
        check_size(
            entries
                .iter()
                .map(|entry| (&*entry.key, Some(&*entry.value))),
        )?;
        let pairs = entries.iter().map(|entry| (&entry.key, &entry.value));
        let mut overrides = TopicOverrides::parse(pairs)?;
        for entry in entries.iter_mut() {
            entry.key = canonical(&entry.key);
            if entry.key == TIERED {
                entry.value = self.tiered_word(&overrides);
            }
        }
        for key in WITH_STORED_DEFAULT {
            if !overrides.has(key)
                && let Some(value) = self.default_to_store(key)
            {
                overrides.change(key, Some(&value))?;
                let key = key.to_owned();
                entries.push(ConfigEntry { key, value });
            }
        }
        if !self.deletes_topics && !overrides.has(PROTECTED) {
            // A later controller with another configuration must protect the topic too.
            let (key, value) = (PROTECTED.to_owned(), "on".to_owned());
            entries.push(ConfigEntry { key, value });
        }
        self.check(&overrides, Tiered::Off)
    }

    /// Checks changes of a topic's settings. Where one resets a value whose default must be stored, it gets the
    /// current default.
    ///
    /// # Errors
    /// The settings are invalid.
    pub fn complete_changes(
        &self,
        own: &BTreeMap<String, String>,
        changes: &mut Vec<ConfigChange>,
    ) -> Result<TopicConfig, TopicSettingsError> {
        check_size(
            changes
                .iter()
                .map(|change| (&*change.key, change.value.as_deref())),
        )?;
        let (mut overrides, _) = readable(own);
        for change in changes.iter_mut() {
            change.key = canonical(&change.key);
            if change.key == RESTORE_ID && change.value.is_some() {
                return Err(TopicSettingsError::RestoreOfExisting);
            }
            if change.key == MIRROR_ID && change.value.is_some() {
                return Err(TopicSettingsError::MirrorOfExisting);
            }
            if change.value.is_none() {
                change.value = self.default_to_store(&change.key);
            }
            overrides.change(&change.key, change.value.as_deref())?;
            if change.key == TIERED && change.value.is_some() {
                change.value = Some(self.tiered_word(&overrides));
            }
        }
        // Kafka's text of a value goes with the value, unless the request has a new one.
        let tiered = overrides.apply(&self.defaults).tiered;
        for setting in kafka::SETTINGS {
            let is_named = |key: &str| changes.iter().any(|change| change.key == key);
            let contradicts = |meant: bool| {
                let text = own.get(setting.text_key);
                is_named(TIERED)
                    && text.is_some_and(|text| text.eq_ignore_ascii_case("true") != meant)
            };
            let is_changed =
                kafka::flag(setting.name, tiered).map_or(is_named(setting.name), contradicts);
            let is_outdated = is_changed && !is_named(setting.text_key);
            if is_outdated && own.contains_key(setting.text_key) {
                overrides.change(setting.text_key, None)?;
                let key = setting.text_key.to_owned();
                changes.push(ConfigChange { key, value: None });
            }
        }
        // Release 07874dc stored a value under the name that the request had. It would outlast the change.
        for key in own.keys() {
            let name = canonical(key);
            if name != *key && changes.iter().any(|change| change.key == name) {
                let key = key.clone();
                changes.push(ConfigChange { key, value: None });
            }
        }
        self.check(&overrides, self.in_force(own).tiered)
    }

    /// `tiered` is stored in one spelling, because the controller's decisions compare the text.
    fn tiered_word(&self, overrides: &TopicOverrides) -> String {
        overrides.apply(&self.defaults).tiered.to_string()
    }

    /// The default of a setting, if it must be stored with the topic.
    fn default_to_store(&self, key: &str) -> Option<String> {
        match key {
            DURABILITY => Some(self.defaults.durability.to_string()),
            CLEANUP_POLICY if self.cleanup_policy != CleanupPolicy::Delete => {
                Some(self.cleanup_policy.to_string())
            }
            TIERED if self.tiered != Tiered::Off => Some(self.tiered.to_string()),
            _ => None,
        }
    }

    fn check(
        &self,
        overrides: &TopicOverrides,
        before: Tiered,
    ) -> Result<TopicConfig, TopicSettingsError> {
        let config = overrides.resolve(&self.defaults, self.frame_bytes_max)?;
        if before == Tiered::Off && config.tiered != Tiered::Off && !self.has_store {
            return Err(TopicSettingsError::NoStore);
        }
        Ok(config)
    }

    /// `min.insync.replicas` of a topic; by default 2 with 3 or more replicas, otherwise 1.
    pub fn isr_min(&self, config: &TopicConfig, replicas: u16) -> u16 {
        let auto = isr_min_auto(replicas.into());
        config
            .min_insync_replicas
            .map_or(auto, |number| u16::try_from(number).unwrap_or(u16::MAX))
    }

    /// `min.insync.replicas` of topics without one of their own; `None`: `auto`.
    pub fn isr_min_default(&self) -> Option<u16> {
        let number = self.defaults.min_insync_replicas?;
        Some(u16::try_from(number).unwrap_or(u16::MAX))
    }

    /// Checks that `min.insync.replicas` is possible with this number of replicas.
    ///
    /// # Errors
    /// `min.insync.replicas` exceeds the number of replicas.
    pub fn check_replicas(
        &self,
        config: &TopicConfig,
        replicas: u16,
    ) -> Result<(), TopicSettingsError> {
        match config.min_insync_replicas {
            Some(isr_min) if isr_min > u32::from(replicas) => {
                Err(TopicSettingsError::MoreInSyncThanReplicas { isr_min, replicas })
            }
            _ => Ok(()),
        }
    }

    /// The settings in force for an existing topic. For a value that this version does not accept, the broker's default
    /// is in force, and nothing is deleted: the topic may be one that keeps its records for ever.
    pub fn in_force(&self, own: &BTreeMap<String, String>) -> TopicConfig {
        let (accepted, is_known) = readable(own);
        let config = accepted.apply(&self.defaults);
        if is_known {
            return config;
        }
        TopicConfig {
            retention_ms: None,
            retention_bytes: None,
            ..config
        }
    }

    /// Whether the topic acknowledges records only once they are on disk.
    pub fn is_synced(&self, topic: &TopicImage) -> bool {
        self.in_force(&topic.configs).durability == ConfiguredDurability::Synced
    }

    /// The settings for a topic whose own values are not known, or not readable: the broker's defaults, except that
    /// nothing is deleted. The topic may be one that keeps its records for ever.
    pub fn of_unknown(&self) -> TopicConfig {
        TopicConfig {
            retention_ms: None,
            retention_bytes: None,
            ..self.defaults.clone()
        }
    }

    /// The options of a topic's logs when a broker starts. The image may be outdated.
    pub fn options_at_start(&self, image: &ClusterImage, topic: TopicId) -> LogOptions {
        let topic = image.topic_by_id(topic);
        let config = topic.map(|topic| self.in_force(&topic.configs));
        self.log_options(&config.unwrap_or_else(|| self.of_unknown()))
    }

    /// All settings of a topic as they are in force, each with its source.
    pub fn describe(&self, own: &BTreeMap<String, String>) -> Vec<TopicSetting> {
        let mut settings = match readable(own) {
            (accepted, true) => accepted.describe(&self.defaults),
            (accepted, false) => accepted.describe(&self.of_unknown()),
        };
        if !self.deletes_topics
            && !own.contains_key(PROTECTED)
            && let Some(setting) = settings.iter_mut().find(|one| one.key == PROTECTED)
        {
            setting.value = "on".to_owned();
            setting.source = TopicSettingSource::Broker;
        }
        settings
    }

    /// As [`Self::describe`], with the `min.insync.replicas` in force where the default would suggest another: the
    /// default has changed since, or the topic is still getting replicas.
    pub fn describe_topic(&self, topic: &TopicImage) -> Vec<TopicSetting> {
        let mut settings = self.describe(&topic.configs);
        let suggested = self.isr_min(&self.in_force(&topic.configs), topic.replication_factor());
        for setting in &mut settings {
            if setting.key == ISR_MIN_KEY && suggested != topic.isr_min {
                setting.value = topic.isr_min.to_string();
            }
        }
        settings
    }

    /// The options of a topic's logs under these settings.
    pub fn log_options(&self, config: &TopicConfig) -> LogOptions {
        let millis =
            |duration: std::time::Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        // A restore compares the log with its backup before anything may be removed.
        let is_live = config.restore_id.is_none();
        let deletes = is_live && config.cleanup_policy.deletes();
        let compacts = is_live && config.cleanup_policy.compacts();
        LogOptions {
            segment_bytes: config.segment_bytes,
            segment_ms: millis(config.closing_age()),
            index_interval_bytes: config.index_interval_bytes,
            retention_ms: config.retention_ms.filter(|_| deletes).map(millis),
            retention_bytes: config.retention_bytes.filter(|_| deletes),
            compaction: compacts.then(|| CompactionOptions {
                lag_min_ms: millis(config.compaction_lag_min),
                lag_max_ms: Some(millis(config.compaction_age())),
                dirty_millionths_min: config.dirty_ratio_min.millionths(),
                tombstone_retention_ms: millis(config.tombstone_retention),
            }),
            durability: match config.durability {
                ConfiguredDurability::Synced => Durability::Synced,
                ConfiguredDurability::Replicated => Durability::Replicated,
            },
            flush_interval_ms: u64::try_from(millis(config.flush_max_delay)).unwrap_or(u64::MAX),
            flush_bytes: config.flush_bytes,
            is_tiered: config.tiered != Tiered::Off && !config.cleanup_policy.compacts(),
            frees_space_at_open: false,
        }
    }
}

/// The settings in force for one topic.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) config: Arc<TopicConfig>,
    /// The resulting options of the topic's logs.
    pub(crate) log_options: LogOptions,
}

/// The settings in force in one cluster image, read once for each topic.
#[derive(Debug)]
pub(crate) struct InForce {
    settings: Arc<TopicSettings>,
    topics: HashMap<TopicId, Settings>,
}

impl InForce {
    pub(crate) fn new(settings: Arc<TopicSettings>) -> Self {
        Self {
            settings,
            topics: HashMap::new(),
        }
    }

    /// The settings of a topic in this image. They were checked when they were set and are not checked again.
    /// If this version does not accept a value, an error is logged, the broker's default is used, and nothing is deleted.
    pub(crate) fn of(&mut self, topic: &TopicImage) -> Settings {
        let found = self.topics.entry(topic.id).or_insert_with(|| {
            let config = match TopicOverrides::parse(&topic.configs) {
                Ok(accepted) => accepted.apply(&self.settings.defaults),
                Err(error) => {
                    error!(topic = %topic.name, %error, "topic settings are ignored");
                    self.settings.in_force(&topic.configs)
                }
            };
            Settings {
                log_options: self.settings.log_options(&config),
                config: Arc::new(config),
            }
        });
        found.clone()
    }
}

/// The name under which a setting is stored. With two names for one setting, a later change would not replace the
/// value but contradict it, and no broker could read the topic's settings any more.
fn canonical(key: &str) -> String {
    highwater_config::find(key)
        .map_or(key, |setting| setting.key)
        .to_owned()
}

/// The stored values that this build accepts, and whether those are all. The others must not keep anybody from reading
/// and repairing the settings.
fn readable(own: &BTreeMap<String, String>) -> (TopicOverrides, bool) {
    let mut accepted = TopicOverrides::default();
    let mut is_known = true;
    for (key, value) in own {
        if let Err(error) = accepted.change(key, Some(value)) {
            debug!(%error, "a topic setting is ignored");
            is_known = false;
        }
    }
    (accepted, is_known)
}

#[cfg(test)]
mod tests {

    use super::TopicSettingsError::{TooManyEntries, ValueTooLong};
    use super::*;

    fn settings(change: impl FnOnce(&mut TopicConfig)) -> TopicSettings {
        let mut config = BrokerConfig::default();
        change(&mut config.topic_defaults);
        TopicSettings::new(&config)
    }

    fn entry(key: &str, value: &str) -> ConfigEntry {
        ConfigEntry {
            key: key.to_owned(),
            value: value.to_owned(),
        }
    }

    fn change(key: &str, value: Option<&str>) -> ConfigChange {
        ConfigChange {
            key: key.to_owned(),
            value: value.map(str::to_owned),
        }
    }

    fn own(entries: &[ConfigEntry]) -> BTreeMap<String, String> {
        let pair = |entry: &ConfigEntry| (entry.key.clone(), entry.value.clone());
        entries.iter().map(pair).collect()
    }

    #[test]
    fn a_new_topic_keeps_the_durability_it_was_created_with() {
        let then = settings(|config| config.durability = ConfiguredDurability::Synced);
        let now = settings(|config| config.durability = ConfiguredDurability::Replicated);
        let mut entries = Vec::new();
        then.complete_new(&mut entries).unwrap();
        let config = now.in_force(&own(&entries));
        assert_eq!(config.durability, ConfiguredDurability::Synced);
        // The topic's own value stays.
        now.complete_new(&mut entries).unwrap();
        assert_eq!(entries.len(), 1);
        // A reset value becomes the default of the broker that decides about the change.
        let mut changes = vec![change("durability", None)];
        now.complete_changes(&own(&entries), &mut changes).unwrap();
        assert_eq!(changes, [change("durability", Some("replicated"))]);
    }

    #[test]
    fn a_new_topic_stores_its_protection_while_the_brokers_delete_no_topics() {
        let stored = |deletes_topics: bool, requested: Option<&str>| {
            let config = BrokerConfig {
                deletes_topics,
                ..BrokerConfig::default()
            };
            let mut entries = Vec::from_iter(requested.map(|value| entry(PROTECTED, value)));
            TopicSettings::new(&config)
                .complete_new(&mut entries)
                .unwrap();
            own(&entries).remove(PROTECTED)
        };
        assert_eq!(stored(true, None), None);
        assert_eq!(stored(false, None).unwrap(), "on");
        assert_eq!(stored(false, Some("off")).unwrap(), "off");
    }

    #[test]
    fn a_default_cleanup_policy_of_compact_applies_only_to_new_topics() {
        let now = settings(|config| config.cleanup_policy = CleanupPolicy::Compact);
        let existing = now.in_force(&BTreeMap::new());
        assert_eq!(existing.cleanup_policy, CleanupPolicy::Delete);
        let mut entries = Vec::new();
        let new = now.complete_new(&mut entries).unwrap();
        assert_eq!(new.cleanup_policy, CleanupPolicy::Compact);
        let elsewhere = settings(|_| {}).in_force(&own(&entries));
        assert_eq!(elsewhere.cleanup_policy, CleanupPolicy::Compact);
    }

    #[test]
    fn retention_applies_only_if_the_cleanup_policy_includes_delete() {
        let settings = settings(|config| config.retention_bytes = Some(1 << 30));
        let options = |policy| {
            let own = own(&[entry("cleanup.policy", policy)]);
            settings.log_options(&settings.in_force(&own))
        };
        let compact = options("compact");
        assert_eq!(compact.retention_ms, None);
        assert_eq!(compact.retention_bytes, None);
        assert!(compact.compaction.is_some());
        let both = options("compact,delete");
        assert!(both.retention_ms.is_some() && both.retention_bytes.is_some());
        assert!(both.compaction.is_some());
        assert!(options("delete").compaction.is_none());
        let none = options("none");
        assert_eq!((none.retention_ms, none.retention_bytes), (None, None));
        assert!(none.compaction.is_none());
        // Settings that this build cannot read may be those of a compacted topic.
        let unknown =
            settings.options_at_start(&ClusterImage::default(), TopicId::from_bytes([1; 16]));
        assert_eq!(unknown.retention_ms, None);
        assert_eq!(unknown.retention_bytes, None);
    }

    #[test]
    fn changing_a_topic_setting_via_the_native_api_removes_the_value_saved_for_kafka_clients() {
        let settings = settings(|_| {});
        let stored = own(&[
            entry("retention.ms", "1ms"),
            entry("kafka.retention.ms", "0"),
            entry("kafka.flush.ms", "1"),
        ]);
        for value in [None, Some("1ms"), Some("30d")] {
            let mut changes = vec![change("log.retention.ms", value)];
            settings.complete_changes(&stored, &mut changes).unwrap();
            let expected = [
                change("retention.ms", value),
                change("kafka.retention.ms", None),
            ];
            assert_eq!(changes, expected);
        }
    }

    #[test]
    fn a_setting_created_under_an_alias_can_be_changed_under_its_canonical_name() {
        let settings = settings(|_| {});
        let mut entries = vec![entry("log.cleanup.policy", "compact")];
        settings.complete_new(&mut entries).unwrap();
        let mut stored = own(&entries);
        let mut changes = vec![change("cleanup.policy", Some("delete,compact"))];
        settings.complete_changes(&stored, &mut changes).unwrap();
        for change in changes {
            stored.insert(change.key, change.value.unwrap());
        }
        let config = settings.in_force(&stored);
        assert_eq!(config.cleanup_policy, CleanupPolicy::DeleteAndCompact);
    }

    #[test]
    fn an_invalid_stored_topic_setting_falls_back_to_its_default_without_affecting_other_settings()
    {
        let settings = settings(|_| {});
        let own = [("retention.ms", "unlimited"), ("segment.ms", "0ms")];
        let own = own.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let config = settings.in_force(&own.into());
        assert_eq!(config.retention_ms, None);
        assert_eq!(config.segment_ms, settings.defaults.segment_ms);
    }

    #[test]
    fn a_request_with_too_many_settings_or_an_overlong_value_is_refused() {
        let settings = settings(|_| {});
        let none = BTreeMap::new();
        let mut many = vec![change("segment.ms", Some("600000")); 120_000];
        let refused = settings.complete_changes(&none, &mut many);
        assert!(matches!(refused, Err(TooManyEntries { .. })));
        let padded = format!("{:0>2000}", 600_000);
        let mut long = vec![change("segment.ms", Some(&padded))];
        let refused = settings.complete_changes(&none, &mut long);
        assert!(matches!(refused, Err(ValueTooLong { bytes: 2000 })));
        let refused = settings.complete_new(&mut vec![entry("segment.ms", &padded)]);
        assert!(matches!(refused, Err(ValueTooLong { .. })));
    }

    #[test]
    fn segment_ms_below_one_second_is_accepted_but_takes_effect_as_one_second() {
        let settings = settings(|_| {});
        let mut entries = vec![entry("segment.ms", "1ms")];
        let config = settings.complete_new(&mut entries).unwrap();
        let options = settings.log_options(&settings.in_force(&own(&entries)));
        assert_eq!(options.segment_ms, 1000);
        assert!(options.retention_ms.is_some());
        assert_eq!(config.value("segment.ms").as_deref(), Some("1ms"));
        assert!(config.segment_age_warning().is_some());
    }

    #[test]
    fn altering_a_topic_setting_removes_the_old_value_stored_under_its_alias() {
        let settings = settings(|_| {});
        let stored = own(&[entry("log.retention.ms", "1h"), entry("log.roll.ms", "1h")]);
        for value in [None, Some("30d")] {
            let mut changes = vec![change("retention.ms", value)];
            settings.complete_changes(&stored, &mut changes).unwrap();
            let expected = [
                change("retention.ms", value),
                change("log.retention.ms", None),
            ];
            assert_eq!(changes, expected);
        }
    }

    #[test]
    fn settings_with_an_unreadable_value_can_be_described_and_repaired() {
        let settings = settings(|_| {});
        let stored = own(&[entry("segment.ms", "0ms"), entry("flush.bytes", "1MiB")]);
        let described = settings.describe(&stored);
        let value = |key: &str| &described.iter().find(|one| one.key == key).unwrap().value;
        assert_eq!(value("flush.bytes"), "1MiB");
        assert_eq!(value("retention.ms"), "unlimited");
        let mut changes = vec![change("segment.ms", Some("1h"))];
        settings.complete_changes(&stored, &mut changes).unwrap();
    }
}
