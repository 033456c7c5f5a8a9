//! What `protected=records` means for the settings and the logs of a topic.

use std::collections::BTreeMap;

use highwater_cluster::controller::ControllerError;
use highwater_cluster::controller::protection::{forbidden, means_records};
use highwater_config::{Protection, Tiered, TopicConfig};
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{ConfigChange, ConfigEntry, PROTECTED};
use highwater_protocol::record::{RecordIter, RecordLimits};
use highwater_protocol::record_batch::Batches;
use highwater_storage::log::cold_read;

use crate::api_error::ApiError;
use crate::partition::Partition;

/// A protected topic has its own values of these, so that a lower default of the brokers removes none of its records. The
/// other settings that decide what is kept never follow the defaults.
pub const PINNED: [&str; 4] = [
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
];

/// Most bytes that are read to prove that a trim removes no record.
const PROOF_BYTES_MAX: usize = 1 << 20;

/// A topic's own values.
type Own = BTreeMap<String, String>;

fn is_protected(own: &Own) -> bool {
    own.get(PROTECTED).is_some_and(|text| means_records(text))
}

/// The first setting by which a record may be removed that had to stay before. Settings that only say how soon the broker
/// does what it may do, such as the size of segments, do not count.
fn keeps_less(before: &TopicConfig, after: &TopicConfig) -> Option<&'static str> {
    fn is_lower<T: Ord>(before: Option<T>, after: Option<T>) -> bool {
        after.is_some_and(|after| before.is_none_or(|before| after < before))
    }
    let (was, is) = (before.cleanup_policy, after.cleanup_policy);
    if (is.deletes() && !was.deletes()) || (is.compacts() && !was.compacts()) {
        Some("cleanup.policy")
    } else if is_lower(before.retention_ms, after.retention_ms) {
        Some("retention.ms")
    } else if is_lower(before.retention_bytes, after.retention_bytes) {
        Some("retention.bytes")
    } else if after.tombstone_retention < before.tombstone_retention {
        Some("delete.retention.ms")
    } else if after.compaction_lag_min < before.compaction_lag_min {
        Some("min.compaction.lag.ms")
    } else if after.tiered == Tiered::Off && before.tiered != Tiered::Off {
        Some("tiered")
    } else {
        None
    }
}

/// The values in force that a topic has yet to store.
fn missing_pins(own: &Own, config: &TopicConfig) -> Vec<ConfigEntry> {
    // Early releases stored aliases.
    let stored = || own.keys().filter_map(|key| highwater_config::find(key));
    PINNED
        .into_iter()
        .filter(|key| is_protected(own) && stored().all(|setting| setting.key != *key))
        .filter_map(|key| {
            let (key, value) = (key.to_owned(), config.value(key)?);
            Some(ConfigEntry { key, value })
        })
        .collect()
}

/// Adds [`PINNED`] to the completed settings of a new topic, if it protects its records. `config` results from them.
pub fn guard_new(entries: &mut Vec<ConfigEntry>, config: &TopicConfig) {
    let pairs = entries
        .iter()
        .map(|one| (one.key.clone(), one.value.clone()));
    let own: Own = pairs.collect();
    entries.extend(missing_pins(&own, config));
}

/// Checks completed changes against the protection that the topic had before them, and adds [`PINNED`] if it has the protection
/// afterwards. `in_force` resolves a topic's own values.
///
/// # Errors
/// [`ControllerError::RecordsProtected`]
pub fn guard_changes(
    topic: &str,
    own: &Own,
    changes: &mut Vec<ConfigChange>,
    in_force: impl Fn(&Own) -> TopicConfig,
) -> Result<(), ControllerError> {
    let mut changed = own.clone();
    for change in &*changes {
        match &change.value {
            Some(value) => changed.insert(change.key.clone(), value.clone()),
            None => changed.remove(&change.key),
        };
    }
    let (before, after) = (in_force(own), in_force(&changed));
    if is_protected(own)
        && let Some(key) = keeps_less(&before, &after)
    {
        let [from, to] = [&before, &after].map(|config| config.value(key).unwrap_or_default());
        return Err(forbidden(
            topic,
            &format!("changing {key} from {from} to {to}"),
        ));
    }
    for ConfigEntry { key, value } in missing_pins(&changed, &after) {
        changes.retain(|change| change.key != key);
        let value = Some(value);
        changes.push(ConfigChange { key, value });
    }
    Ok(())
}

/// Checks an act that gives up records of a partition. `act` is worded as for [`forbidden`].
///
/// # Errors
/// The topic has `protected=records`.
pub fn check(partition: &Partition, act: &str) -> Result<(), ApiError> {
    if partition.config().protection != Protection::Records {
        return Ok(());
    }
    let error = forbidden(partition.topic().as_str(), act);
    let (code, message) = (error.code(), error.to_string());
    Err(ApiError { code, message })
}

/// Checks a trim. A copy must get the log start of its original: a restore may trim while its topic is locked, and a mirror may
/// trim offsets that have no records. Blocks while the disk works.
///
/// # Errors
/// The topic has `protected=records`.
pub fn check_trim(partition: &Partition, before: Offset) -> Result<(), ApiError> {
    let (checked, config) = (check(partition, "deleting records"), partition.config());
    let sets_start = || {
        config.restore_id.is_some()
            || (config.mirror_id.is_some() && is_empty_before(partition, before))
    };
    if checked.is_err() && sets_start() {
        return Ok(());
    }
    checked
}

/// Whether the local log proves that the partition has no record before an offset.
fn is_empty_before(partition: &Partition, before: Offset) -> bool {
    let (log, mut next, mut bytes) = (partition.log(), partition.log_start(), 0);
    while next < before && bytes < PROOF_BYTES_MAX {
        let read = log.read(next, log.end(), 1);
        let Ok(records) =
            read.and_then(|slice| cold_read::bring_in(log, &slice).map(|()| slice.records))
        else {
            return false;
        };
        let Some(Ok((header, batch))) = Batches::new(&records).next() else {
            return false;
        };
        if header.record_count > 0 {
            let all = RecordIter::new(records.slice_ref(batch), RecordLimits::default());
            let first = all.ok().and_then(|mut all| all.next()?.ok());
            return first.is_some_and(|record| record.offset >= before);
        }
        next = header.next_offset();
        bytes += batch.len();
    }
    next >= before
}

#[cfg(test)]
mod tests {
    use highwater_config::{TopicOverrides, topic_settings};

    use super::*;

    /// For each setting that decides what is kept, a value and one that keeps less. An empty value is a reset.
    const LOWERINGS: [(&str, &str, &str); 16] = [
        ("retention.ms", "30d", "29d"),
        ("retention.ms", "unlimited", "300d"),
        ("retention.ms", "30d", ""),
        ("retention.bytes", "2GiB", "1GiB"),
        ("retention.bytes", "unlimited", "1GiB"),
        ("delete.retention.ms", "1d", "1h"),
        ("delete.retention.ms", "2d", ""),
        ("min.compaction.lag.ms", "1d", "1h"),
        ("min.compaction.lag.ms", "1d", ""),
        ("cleanup.policy", "delete", "delete,compact"),
        ("cleanup.policy", "compact", "delete,compact"),
        ("cleanup.policy", "none", "compact"),
        ("cleanup.policy", "none", ""),
        ("tiered", "on", "off"),
        ("tiered", "paused", "off"),
        ("tiered", "on", ""),
    ];

    /// No value of these lets a stored record go that had to stay.
    const HARMLESS: &str = "durability flush.max.delay flush.bytes min.insync.replicas local.retention.ms \
        local.retention.bytes tier.upload.interval segment.bytes segment.ms index.interval.bytes max.message.bytes \
        verify.compressed.batches min.cleanable.dirty.ratio max.compaction.lag.ms compression.type message.timestamp.type \
        message.timestamp.before.max.ms message.timestamp.after.max.ms key.schema.validation value.schema.validation protected";

    fn change(key: &str, value: &str) -> ConfigChange {
        let (key, value) = (
            key.to_owned(),
            (!value.is_empty()).then(|| value.to_owned()),
        );
        ConfigChange { key, value }
    }

    fn guarded(
        own: &[(&str, &str)],
        requested: &[(&str, &str)],
    ) -> Result<Vec<ConfigChange>, ControllerError> {
        let own = own.iter().filter(|(_, value)| !value.is_empty());
        let own: Own = own
            .map(|&(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        let mut changes: Vec<_> = requested
            .iter()
            .map(|&(key, value)| change(key, value))
            .collect();
        guard_changes("ledger", &own, &mut changes, |own| {
            TopicOverrides::parse(own)
                .unwrap()
                .apply(&TopicConfig::default())
        })?;
        Ok(changes)
    }

    #[test]
    fn a_topic_with_protected_records_can_keep_more_but_not_less() {
        let (strict, lifted) = ((PROTECTED, "records"), (PROTECTED, "on"));
        for (key, more, less) in LOWERINGS {
            let (more, less) = ((key, more), (key, less));
            let refused = guarded(&[strict, more], &[less]).unwrap_err().to_string();
            assert!(refused.contains(&format!("changing {key} ")), "{refused}");
            guarded(&[strict, more], &[lifted, less]).unwrap_err();
            guarded(&[strict, more], &[lifted]).unwrap();
            guarded(&[strict, more], &[more]).unwrap();
            guarded(&[strict, less], &[more]).unwrap();
            guarded(&[lifted, more], &[less]).unwrap();
        }
    }

    #[test]
    fn every_topic_setting_is_guarded_or_known_to_remove_no_records() {
        for key in topic_settings().map(|setting| setting.key) {
            let is_guarded = LOWERINGS.iter().any(|one| one.0 == key);
            let is_harmless = HARMLESS.split(' ').any(|one| one == key);
            assert_ne!(is_guarded, is_harmless, "{key}");
        }
    }

    #[test]
    fn protecting_records_stores_the_defaults_that_decide_what_is_kept() {
        let own = [
            ("log.retention.bytes", "1GiB"),
            ("delete.retention.ms", "2d"),
            ("min.compaction.lag.ms", "1h"),
        ];
        let changes = guarded(&own, &[("retention.ms", ""), (PROTECTED, "records")]);
        let expected = [change(PROTECTED, "records"), change("retention.ms", "7d")];
        assert_eq!(changes.unwrap(), expected);
        assert_eq!(guarded(&own, &[(PROTECTED, "on")]).unwrap().len(), 1);
    }

    #[test]
    fn the_value_records_protects_the_records_of_a_topic() {
        let own = TopicOverrides::parse([(PROTECTED, "records")]).unwrap();
        assert_eq!(
            own.apply(&TopicConfig::default()).protection,
            Protection::Records
        );
    }
}
