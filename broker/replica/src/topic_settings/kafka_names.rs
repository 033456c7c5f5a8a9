//! Settings that Highwater's own rules refuse are read again as Kafka's, so every client may set what Kafka's clients may.

use std::collections::BTreeMap;

use highwater_config::{Tiered, TopicConfig, kafka};
use highwater_protocol::messages::{ConfigChange, ConfigEntry};

use super::TopicSettingsError::{self, Config, ValueTooLong};
use super::{TIERED, TopicSettings};

impl TopicSettings {
    /// Like [`Self::complete_new`], for settings that may be Kafka's.
    ///
    /// # Errors
    /// The settings are invalid in both readings.
    pub fn accept_new(
        &self,
        entries: &mut Vec<ConfigEntry>,
    ) -> Result<TopicConfig, TopicSettingsError> {
        let requested = entries.clone();
        let native = self.complete_new(entries);
        if !matches!(native, Err(Config(_) | ValueTooLong { .. })) {
            return native;
        }
        let requested = requested.into_iter().map(|one| (one.key, Some(one.value)));
        let changes = self.read_as_kafkas(requested, &BTreeMap::new(), self.tiered);
        let entry = |ConfigChange { key, value }| Some(ConfigEntry { key, value: value? });
        *entries = changes.into_iter().filter_map(entry).collect();
        self.complete_new(entries)
    }

    /// Like [`Self::complete_changes`], for settings that may be Kafka's.
    ///
    /// # Errors
    /// The settings are invalid in both readings.
    pub fn accept_changes(
        &self,
        own: &BTreeMap<String, String>,
        changes: &mut Vec<ConfigChange>,
    ) -> Result<TopicConfig, TopicSettingsError> {
        let requested = changes.clone();
        let native = self.complete_changes(own, changes);
        if !matches!(native, Err(Config(_) | ValueTooLong { .. })) {
            return native;
        }
        let requested = requested.into_iter().map(|one| (one.key, one.value));
        *changes = self.read_as_kafkas(requested, own, self.in_force(own).tiered);
        self.complete_changes(own, changes)
    }

    /// Refuses accepted changes that set one of Kafka's guards without effect, or take the effect from one in `own`. `config`
    /// results from them. A copy must take whatever its original has.
    ///
    /// # Errors
    /// [`TopicSettingsError::Unmet`]
    pub fn check_guards<'a>(
        &self,
        own: &BTreeMap<String, String>,
        changes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
        config: &TopicConfig,
    ) -> Result<(), TopicSettingsError> {
        if config.restore_id.is_some() || config.mirror_id.is_some() {
            return Ok(());
        }
        let (changes, before) = (changes.collect::<BTreeMap<_, _>>(), self.in_force(own));
        for setting in kafka::SETTINGS {
            let (name, key) = (setting.name, setting.text_key);
            let kept = own.get(key).map(String::as_str);
            let kept = kept.filter(|text| kafka::unmet(name, text, &before).is_none());
            let text = changes.get(key).copied().unwrap_or(kept);
            if let Some(reason) = text.and_then(|text| kafka::unmet(name, text, config)) {
                return Err(TopicSettingsError::Unmet(name, reason));
            }
        }
        Ok(())
    }

    /// A setting that Kafka's clients cannot set either stays as it is, so that its error is reported. `now` is the value of
    /// `tiered` without the changes.
    fn read_as_kafkas(
        &self,
        requested: impl Iterator<Item = (String, Option<String>)>,
        own: &BTreeMap<String, String>,
        now: Tiered,
    ) -> Vec<ConfigChange> {
        // A text that the request has under its stored key is a copy, and asks for nothing.
        let (mut changes, mut translated) = (Vec::new(), BTreeMap::new());
        for (name, text) in requested {
            let Some(meant) = kafka::to_changes(&name, text.as_deref()) else {
                changes.push((name, text));
                continue;
            };
            translated.extend(meant.iter().cloned());
            changes.extend(meant);
        }
        // `tier.store = auto` does not count: a tool's habit must not keep a single broker from becoming a cluster.
        let may_tier = (self.has_store && !self.has_private_store) || now != Tiered::Off;
        if may_tier
            && !translated.contains_key(TIERED)
            && let Some(tiered) = kafka::tiered_after(now, own, &translated, false)
        {
            changes.push((TIERED.to_owned(), Some(tiered.to_string())));
        }
        let change = |(key, value)| ConfigChange { key, value };
        changes.into_iter().map(change).collect()
    }
}

#[cfg(test)]
mod tests {
    use highwater_config::BrokerConfig;

    use super::*;

    fn create(config: &BrokerConfig, pairs: &[(&str, &str)]) -> Result<TopicConfig, String> {
        let entries = pairs.iter().map(|(key, value)| ConfigEntry {
            key: (*key).to_owned(),
            value: (*value).to_owned(),
        });
        let settings = TopicSettings::new(config);
        let created = settings.accept_new(&mut entries.collect());
        created.map_err(|error| error.to_string())
    }

    #[test]
    fn an_error_beside_kafkas_settings_names_only_the_wrong_one() {
        let pairs = [("compression.type", "lz4"), ("retention.sm", "1d")];
        let refused = create(&BrokerConfig::default(), &pairs).unwrap_err();
        assert!(refused.contains("did you mean `retention.ms`"), "{refused}");
        assert!(!refused.contains("lz4"), "{refused}");
    }

    #[test]
    fn remote_storage_enable_turns_tiering_on_only_with_a_shared_store() {
        let mut config = BrokerConfig::default();
        let remote = [("remote.storage.enable", "true")];
        assert_eq!(create(&config, &remote).unwrap().tiered, Tiered::Off);
        config.tier.store = Some("s3://bucket".to_owned());
        assert_eq!(create(&config, &remote).unwrap().tiered, Tiered::On);
        let copied = [("kafka.remote.storage.enable", "true"), ("flush.ms", "1")];
        assert_eq!(create(&config, &copied).unwrap().tiered, Tiered::Off);
    }
}
