//! Compares the values in force, wherever they come from: the defaults of two clusters need not agree. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::{ConfigDescription, ConfigSource};
use highwater_config::kafka::{self, native_keys, to_native};
use highwater_config::{MIRROR_ID, RESTORE_ID};

use super::{
    ALWAYS, BUILT_IN, INHERITED, NEVER_RESET, OF_TOPIC, SCHEMA_VALIDATION, SourceSettings,
};
use crate::backup::retention::{RETENTION, UNLIMITED};

const TIMESTAMP_LIMITS: [&str; 2] = [
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
];
/// Before Kafka 4.0, it stands in for each of the two limits that is unlimited or unknown.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

/// The settings that decide which records a topic accepts and keeps.
fn observed() -> impl Iterator<Item = &'static str> {
    let all = ALWAYS.into_iter().chain(INHERITED).chain(SCHEMA_VALIDATION);
    all.filter(|name| *name != NEVER_RESET)
}

/// Whether a setting is the state of a copy, or takes effect under another name or as a text.
fn is_indirect(name: &str) -> bool {
    [MIRROR_ID, RESTORE_ID, TIMESTAMP_DIFFERENCE].contains(&name)
        || name.starts_with("local.retention.")
}

fn is_own(setting: &ConfigDescription) -> bool {
    matches!(setting.source, ConfigSource::Topic)
}

impl SourceSettings {
    pub(in crate::mirror) fn is_of_highwater(&self) -> bool {
        self.0.contains_key("durability")
    }

    /// The text of the value in force.
    fn text(&self, name: &str) -> Option<&str> {
        let text_of = |key: &str| self.0.get(key).map(|(text, _)| text.as_str());
        let own = text_of(name);
        let is_unlimited = own.is_none_or(|text| text.parse::<i64>() == Ok(i64::MAX));
        if TIMESTAMP_LIMITS.contains(&name) && is_unlimited && !self.is_of_highwater() {
            return text_of(TIMESTAMP_DIFFERENCE).or(own);
        }
        own
    }

    /// The value in force in this cluster's notation, if the setting has an effect here.
    fn native(&self, name: &str) -> Option<String> {
        let mut overrides = to_native(name, self.text(name)?).ok()?.into_iter();
        overrides.find_map(|(key, value)| (key == name).then_some(value))
    }

    /// The changes for a copy that follows defaults of this cluster which differ from the source's values.
    pub(in crate::mirror) fn pins(
        &self,
        present: &[ConfigDescription],
        kept: &BTreeSet<String>,
    ) -> BTreeMap<String, Option<String>> {
        let mut pins = BTreeMap::new();
        for one in present
            .iter()
            .filter(|one| !is_own(one) && !kept.contains(&one.key))
        {
            if observed().any(|name| name == one.key)
                && self
                    .native(&one.key)
                    .is_some_and(|value| value != one.value)
                && let Some(Ok(overrides)) =
                    self.text(&one.key).map(|text| to_native(&one.key, text))
            {
                pins.extend(overrides.into_iter().map(|(key, value)| (key, Some(value))));
            }
        }
        pins
    }

    /// The `retention.ms`, if it waits for unfinished jobs.
    pub(in crate::mirror) fn retention_sparing_jobs(&self) -> Option<String> {
        let value = self.native(RETENTION)?;
        (self.spares_jobs_by(RETENTION) && !self.sets(RETENTION)).then_some(value)
    }

    fn sets(&self, name: &str) -> bool {
        let found = self.0.get(name);
        found.is_some_and(|(_, origin)| *origin == OF_TOPIC)
    }

    /// Leaves out the resets that would undo [`Self::pins`], or the unlimited retention of a topic with jobs. The copy has got
    /// the settings `last`.
    pub(in crate::mirror) fn keep_pins(
        &self,
        last: &Self,
        present: &[ConfigDescription],
        changes: &mut BTreeMap<String, Option<String>>,
    ) {
        for one in present.iter().filter(|one| is_own(one)) {
            let keeps_jobs =
                self.spares_jobs_by(&one.key) && one.value == UNLIMITED && !last.sets(&one.key);
            if observed().any(|name| name == one.key)
                && changes.get(&one.key) == Some(&None)
                && (keeps_jobs || self.native(&one.key).as_ref() == Some(&one.value))
            {
                for key in native_keys(&one.key).unwrap_or_default() {
                    changes.remove(key);
                }
            } else if self.spares_jobs_by(&one.key) && changes.get(&one.key) == Some(&None) {
                // Between a reset and the next pin, a shorter default could delete records.
                changes.insert(one.key.clone(), self.native(&one.key));
            }
        }
    }

    /// Describes how a copy differs.
    pub(in crate::mirror) fn unlike_copy(&self, present: &[ConfigDescription]) -> Vec<String> {
        let values = present
            .iter()
            .map(|one| (one.key.clone(), one.value.clone()));
        // `auto` is reported as a number by the source.
        let chosen = present
            .iter()
            .filter(|one| is_own(one) && one.value != "auto");
        self.unlike(
            &values.collect(),
            &chosen.map(|one| one.key.clone()).collect(),
        )
    }

    /// Describes how a copy will differ that is created with `planned`.
    pub(in crate::mirror) fn unlike_plan(
        &self,
        planned: &BTreeMap<String, String>,
        kept: &BTreeSet<String>,
    ) -> Vec<String> {
        let pinned = observed().filter(|name| !kept.contains(*name));
        let pinned = pinned.filter_map(|name| Some((name.to_owned(), self.native(name)?)));
        self.unlike(&pinned.chain(planned.clone()).collect(), kept)
    }

    /// Covers the observed settings, and those that somebody has chosen in either cluster.
    fn unlike(
        &self,
        values: &BTreeMap<String, String>,
        chosen_here: &BTreeSet<String>,
    ) -> Vec<String> {
        let chosen = self.0.iter().filter(|(_, (_, origin))| *origin != BUILT_IN);
        let mut names = chosen_here.clone();
        names.extend(chosen.map(|(name, _)| name.clone()));
        names.extend(observed().map(str::to_owned));
        let differences = names
            .iter()
            .filter(|name| !is_indirect(name))
            .filter_map(|name| {
                let text = self.text(name)?;
                let Some(there) = self.native(name) else {
                    let is_of_topic = self.sets(name);
                    let matters =
                        kafka::find(name).map_or(is_of_topic, |known| known.default != Some(text));
                    return matters
                        .then(|| format!("{name}={text} of the source has no effect here"));
                };
                let here = values.get(name).map_or("the default", String::as_str);
                if name.as_str() == "max.message.bytes" && kafka::from_native(name, &there) != text
                {
                    return Some(format!(
                        "{name} is {text} in the source, which is out of range, and {here} here"
                    ));
                }
                (there != here).then(|| format!("{name} is {there} in the source, and {here} here"))
            });
        differences.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(origin: i8, values: &[(&str, &str)]) -> SourceSettings {
        let values = values
            .iter()
            .map(|&(name, text)| (name.to_owned(), (text.to_owned(), origin)));
        SourceSettings(values.collect())
    }

    #[test]
    fn the_single_timestamp_limit_of_an_old_kafka_stands_in_for_both() {
        let [after, before] = TIMESTAMP_LIMITS;
        let old = source(BUILT_IN, &[(TIMESTAMP_DIFFERENCE, "9223372036854775807")]);
        assert_eq!(old.native(after).unwrap(), "unlimited");
        let mixed = source(
            OF_TOPIC,
            &[
                (TIMESTAMP_DIFFERENCE, "7200000"),
                (after, "9223372036854775807"),
                (before, "10800000"),
            ],
        );
        assert_eq!(mixed.native(after).unwrap(), "2h");
        assert_eq!(mixed.native(before).unwrap(), "3h");
    }

    #[test]
    fn a_setting_that_cannot_have_its_effect_here_is_named() {
        for (name, text) in [
            ("compression.type", "zstd"),
            ("unclean.leader.election.enable", "true"),
            ("min.insync.replicas", "2"),
            ("max.message.bytes", "2000000000"),
            ("vendor.placement", "east"),
        ] {
            let named =
                source(OF_TOPIC, &[(name, text)]).unlike_plan(&BTreeMap::new(), &BTreeSet::new());
            assert!(named.len() == 1 && named[0].starts_with(name), "{named:?}");
        }
    }
}
