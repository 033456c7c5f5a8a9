//! What a broker does not trust in the metadata that it started with, because its data directory may have been restored.
//!
//! Settings have no version. So a value from the start counts as older than a catalog that keeps more records, and a value that
//! was set since then counts as newer.
//!
//! A restored, shorter retention must not delete what a later one keeps. So after a start, the retention of a topic with stored
//! records waits until the broker has read the newest catalog, or the topic gets a new limit.

use std::collections::{BTreeMap, BTreeSet};

use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_config::{TopicConfig, TopicOverrides};
use highwater_protocol::ids::{PartitionId, TopicId};
use highwater_protocol::messages::TierPointer;
use highwater_replica::key::Key;

use super::{Catalog, CatalogTopic};

pub(super) const RETENTION: [&str; 2] = ["retention.ms", "retention.bytes"];
/// A suspect mark on this setting stands for deletions that the metadata lacks. An operator rejects them by changing it.
pub(super) const TIERED: &str = "tiered";

/// The suspect marks of one broker. They are only ever removed. The default has none.
#[derive(Debug, Clone, Default)]
pub struct SuspectMarks {
    /// Each with the topic's own value at the start.
    settings: BTreeMap<(TopicId, &'static str), Option<String>>,
    /// Until the first comparison with a catalog: the topics with stored records, whose retention waits for it.
    uncompared: Option<BTreeSet<TopicId>>,
    /// The rounds in which that catalog was ahead of the metadata.
    rounds: BTreeMap<Key, u64>,
}

pub(super) fn pointer_of(topic: &TopicImage, partition: PartitionId) -> TierPointer {
    let pointer = topic
        .partition(partition)
        .and_then(|one| one.tier.as_deref());
    pointer.cloned().unwrap_or_default()
}

/// What a value of a retention setting keeps, in its own unit.
fn kept(key: &str, value: &str) -> Option<u128> {
    let config = TopicOverrides::parse([(key, value)])
        .ok()?
        .apply(&TopicConfig::default());
    let limit = match key {
        "retention.ms" => config.retention_ms.map(|time| time.as_millis()),
        _ => config.retention_bytes.map(u128::from),
    };
    Some(limit.unwrap_or(u128::MAX))
}

impl Catalog {
    /// The value of a setting that was in force for one of its topics.
    pub(super) fn in_force<'a>(&'a self, topic: &'a CatalogTopic, key: &str) -> Option<&'a str> {
        let default = self.defaults.iter().find(|one| one.key == key);
        topic.setting(key).or(default.map(|one| one.value.as_str()))
    }

    fn deletes_more(&self, stored: &CatalogTopic, local: &TopicImage) -> bool {
        self.purges.contains(&local.id)
            || stored.keyed().any(|((_, partition), one)| {
                let start = pointer_of(local, partition).start;
                one.pointer
                    .as_ref()
                    .is_some_and(|then| !then.is_copy && then.start > start)
            })
    }
}

impl SuspectMarks {
    /// Marks everything in the first image of a broker as suspect.
    #[must_use]
    pub fn of(image: &ClusterImage) -> Self {
        let (mut settings, mut uncompared) = (BTreeMap::new(), BTreeSet::new());
        for topic in image.topics() {
            for key in RETENTION.into_iter().chain([TIERED]) {
                settings.insert((topic.id, key), topic.configs.get(key).cloned());
            }
            let mut pointers = topic
                .partitions
                .iter()
                .filter_map(|one| one.tier.as_deref());
            // The copy of a compacted topic counts too.
            if pointers.any(|pointer| pointer.start < pointer.end) {
                uncompared.insert(topic.id);
            }
        }
        Self {
            settings,
            uncompared: Some(uncompared),
            rounds: BTreeMap::new(),
        }
    }

    /// Removes the suspect marks from settings that were changed since the start.
    pub fn on_image(&mut self, image: &ClusterImage) {
        self.settings.retain(|(id, key), first| {
            image
                .topic_by_id(*id)
                .is_some_and(|topic| topic.configs.get(*key) == first.as_ref())
        });
    }

    /// Removes the suspect marks that the newest catalog does not support. The image must have been taken after it was read.
    pub fn compare(
        &mut self,
        newest: Option<&Catalog>,
        image: &ClusterImage,
        defaults: &TopicConfig,
    ) {
        let Some(catalog) = newest else {
            *self = Self::default();
            return;
        };
        self.on_image(image);
        let tiered = catalog.topics.iter().filter(|topic| topic.is_tiered());
        let tiered: BTreeMap<_, _> = tiered.map(|topic| (topic.id, topic)).collect();
        self.settings.retain(|&(id, key), own| {
            let (Some(stored), Some(local)) = (tiered.get(&id), image.topic_by_id(id)) else {
                return key == TIERED && catalog.purges.contains(&id);
            };
            if key == TIERED {
                return catalog.deletes_more(stored, local);
            }
            let here = own.clone().or_else(|| defaults.value(key));
            let there = catalog.in_force(stored, key);
            // A changed default of the brokers is no part of the metadata.
            stored.setting(key) != own.as_deref()
                && there.and_then(|value| kept(key, value))
                    > here.and_then(|value| kept(key, &value))
        });
        if self.uncompared.take().is_some() {
            for ((id, partition), stored) in tiered.into_values().flat_map(CatalogTopic::keyed) {
                if let (Some(then), Some(local)) = (&stored.pointer, image.topic_by_id(id))
                    && then.round > pointer_of(local, partition).round
                {
                    self.rounds.insert((id, partition), then.round);
                }
            }
        }
    }

    pub(super) fn has(&self, topic: TopicId, key: &'static str) -> bool {
        self.settings.contains_key(&(topic, key))
    }

    /// Whether no further comparison is needed.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.uncompared.is_none() && self.settings.is_empty()
    }

    /// See [`crate::Host::may_expire`].
    #[must_use]
    pub fn may_expire(&self, topic: TopicId) -> bool {
        let doubted = RETENTION.map(|key| self.has(topic, key));
        match &self.uncompared {
            // One new limit is enough, so that an operator can free the disk while the store is down.
            Some(waiting) => !waiting.contains(&topic) || doubted.contains(&false),
            None => !doubted.contains(&true),
        }
    }

    /// See [`crate::Host::proven_round`].
    #[must_use]
    pub fn proven_round(&self, key: Key) -> Option<u64> {
        let round = self.rounds.get(&key).copied().unwrap_or(0);
        self.uncompared.is_none().then_some(round)
    }
}
