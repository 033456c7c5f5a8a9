//! A catalog carries on what its predecessor knows and the metadata lacks. So older metadata hides nothing from a recovery, and
//! the newest catalog is all that a broker must read to find the differences.
//!
//! It carries tiered topics, partitions, a longer retention, later pointers and deletions. A topic that the metadata lacks is
//! carried with the state of its groups and queues, until the metadata has its id and the topic is unlocked.

use std::collections::{BTreeMap, BTreeSet};

use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_protocol::ids::{PartitionId, TopicId, TopicName};
use highwater_protocol::messages::{ConfigEntry, RESTORE_ID};

use super::stale_metadata::{RETENTION, SuspectMarks, TIERED, pointer_of};
use super::{Catalog, CatalogTopic};
use crate::error::TierError;
use crate::host::Host;
use crate::names;

async fn has_objects(host: &impl Host, topic: TopicId) -> Result<bool, TierError> {
    let parse = |name: &str| names::parse((topic, name.split('/').nth(1)?.parse().ok()?), name);
    let listed = host.list(&format!("{topic}/")).await?;
    Ok(listed.iter().any(|(name, _)| parse(name).is_some()))
}

fn to_reject(name: &TopicName) -> String {
    format!(
        "`highwater topic config {name} set tiered=paused` keeps the records (set `on` again when this finding has ended)"
    )
}

impl Catalog {
    /// Its deleted topics that still have objects, and whose deletion is not in the metadata.
    ///
    /// # Errors
    /// The store fails.
    pub async fn unfinished_purges(
        &self,
        host: &impl Host,
        image: &ClusterImage,
    ) -> Result<BTreeSet<TopicId>, TierError> {
        let mut unfinished = BTreeSet::new();
        for &id in &self.purges {
            let is_in_use =
                image.topic_by_id(id).is_some() || self.topics.iter().any(|one| one.id == id);
            if !is_in_use && !image.has_tier_purge(id) && has_objects(host, id).await? {
                unfinished.insert(id);
            }
        }
        Ok(unfinished)
    }

    /// Adds to the catalog of an image what only the one before knows. Returns each difference with its remedy.
    ///
    /// # Errors
    /// The store fails.
    pub async fn carry(
        &mut self,
        host: &impl Host,
        before: &Self,
        image: &ClusterImage,
        suspect_marks: &SuspectMarks,
    ) -> Result<Vec<String>, TierError> {
        let (mut differences, mut hidden) = (Vec::new(), BTreeSet::new());
        let mut topics = BTreeMap::new();
        for topic in std::mem::take(&mut self.topics) {
            topics.insert(topic.id, topic);
        }
        for stored in &before.topics {
            let id = stored.id;
            if !stored.is_tiered() || image.has_tier_purge(id) {
                continue;
            }
            if let (Some(local), Some(next)) = (image.topic_by_id(id), topics.get_mut(&id)) {
                if local.is_being_recovered() {
                    *next = CatalogTopic {
                        name: local.name.clone(),
                        ..stored.clone()
                    };
                    hidden.insert(id);
                } else {
                    differences.extend(next.carry(before, stored, local, suspect_marks));
                }
            } else if (!image.was_deleted(id) && !stored.is_incomplete())
                || has_objects(host, id).await?
            {
                let topic = stored.under_free_name(image);
                differences.push(topic.how_to_recover(image));
                topics.insert(id, topic);
                hidden.insert(id);
            }
        }
        self.topics = topics.into_values().collect();
        self.topics
            .sort_by(|a, b| a.name.as_str().cmp(b.name.as_str()));
        for &id in &before.purges {
            if let Some(local) = image
                .topic_by_id(id)
                .filter(|_| suspect_marks.has(id, TIERED))
            {
                let name = &local.name;
                differences.push(format!(
                    "topic {name} had been deleted: `highwater topic delete {name}` repeats that, and {}",
                    to_reject(name)
                ));
                self.purges.push(id);
            }
        }
        self.growing.retain(|id| !hidden.contains(id));
        let growing = before.growing.iter().filter(|id| hidden.contains(*id));
        self.growing.extend(growing);
        self.carry_offsets(before, &hidden);
        self.carry_queues(before, &hidden);
        self.carry_letters(before, &hidden);
        self.producer_id_next = self.producer_id_next.max(before.producer_id_next);
        self.schema_id_next = self.schema_id_next.max(before.schema_id_next);
        Ok(differences)
    }

    fn carry_queues(&mut self, before: &Self, hidden: &BTreeSet<TopicId>) {
        let topics = self.topics.iter().filter(|one| hidden.contains(&one.id));
        let names: Vec<_> = topics.map(|one| one.name.clone()).collect();
        for queue in before.queues.iter().filter(|_| !hidden.is_empty()) {
            let mut carried = queue.clone();
            carried.topics.retain(|name| names.contains(name));
            carried
                .positions
                .retain(|one| hidden.contains(&one.at.topic_id));
            carried
                .redriven
                .retain(|one| hidden.contains(&one.at.topic_id));
            let has_letters = before
                .handled
                .iter()
                .filter(|letters| letters.queue == queue.name)
                .flat_map(|letters| &letters.pages)
                .any(|page| hidden.contains(&page.at.topic_id));
            if !has_letters
                && carried.topics.is_empty()
                && carried.positions.is_empty()
                && carried.redriven.is_empty()
            {
                continue;
            }
            match self.queues.iter_mut().find(|one| one.name == queue.name) {
                Some(known) => {
                    known.topics.retain(|name| !carried.topics.contains(name));
                    known.topics.extend(carried.topics);
                    known
                        .positions
                        .retain(|one| !hidden.contains(&one.at.topic_id));
                    known.positions.extend(carried.positions);
                    known
                        .redriven
                        .retain(|one| !hidden.contains(&one.at.topic_id));
                    known.redriven.extend(carried.redriven);
                }
                None => self.queues.push(carried),
            }
        }
    }

    /// Without these marks, the letters of a recovered dead-letter topic would be redriven twice.
    fn carry_letters(&mut self, before: &Self, hidden: &BTreeSet<TopicId>) {
        for letters in &before.handled {
            let mut carried = letters.clone();
            carried
                .pages
                .retain(|one| hidden.contains(&one.at.topic_id));
            if carried.pages.is_empty() {
                continue;
            }
            match self
                .handled
                .iter_mut()
                .find(|one| one.queue == letters.queue)
            {
                Some(known) => {
                    known.pages.retain(|one| !hidden.contains(&one.at.topic_id));
                    known.pages.extend(carried.pages);
                }
                None => self.handled.push(carried),
            }
        }
    }

    fn carry_offsets(&mut self, before: &Self, hidden: &BTreeSet<TopicId>) {
        for group in &before.groups {
            if !group
                .topics
                .iter()
                .any(|one| hidden.contains(&one.topic_id))
            {
                continue;
            }
            let mut carried = group.clone();
            carried.topics.retain(|one| hidden.contains(&one.topic_id));
            match self
                .groups
                .iter_mut()
                .find(|one| one.group_id == group.group_id)
            {
                Some(known) => {
                    known.topics.retain(|one| !hidden.contains(&one.topic_id));
                    known.topics.extend(carried.topics);
                }
                None => self.groups.push(carried),
            }
        }
    }
}

impl CatalogTopic {
    /// A restore or a copy was still filling it, so `tier recover --topic` refuses it.
    fn is_incomplete(&self) -> bool {
        self.setting(RESTORE_ID).is_some()
    }

    /// A recovery cannot create two topics with one name.
    fn under_free_name(&self, image: &ClusterImage) -> Self {
        let mut topic = self.clone();
        let id = self.id.to_string();
        let other = format!("{:.200}.hidden-{id:.8}", self.name.as_str());
        if image.topic(self.name.as_str()).is_some()
            && let Ok(name) = TopicName::new(&other)
        {
            topic.name = name;
        }
        topic
    }

    fn how_to_recover(&self, image: &ClusterImage) -> String {
        let Self { id, name, .. } = self;
        if self.is_incomplete() {
            return format!(
                "topic {name} was still being restored: restore it again, and then remove the folder {id} of the store"
            );
        }
        let text = format!(
            "topic {name} is only in the store: run `highwater tier recover --topic {name}`"
        );
        if image.was_deleted(*id) {
            return format!(
                "{text}, and when that copy is complete, remove the folder {id} of the store"
            );
        }
        text
    }

    fn set(&mut self, key: &str, value: &str) {
        self.configs
            .retain(|one| one.key.trim_start_matches("kafka.") != key);
        self.configs.push(ConfigEntry {
            key: key.to_owned(),
            value: value.to_owned(),
        });
    }

    fn carry(
        &mut self,
        before: &Catalog,
        stored: &Self,
        local: &TopicImage,
        suspect_marks: &SuspectMarks,
    ) -> Vec<String> {
        let (name, mut differences) = (&local.name, Vec::new());
        if !local.is_tiered() {
            // Turning it off begins a new round.
            let first = stored
                .partitions
                .first()
                .and_then(|one| one.pointer.as_ref());
            if pointer_of(local, PartitionId::ZERO).round > first.map_or(0, |one| one.round) {
                return differences;
            }
            self.configs.clone_from(&stored.configs);
            differences.push(format!(
                "topic {name} was tiered: run `highwater topic config {name} set tiered=on`"
            ));
        }
        for key in RETENTION {
            if let Some(value) = before
                .in_force(stored, key)
                .filter(|_| suspect_marks.has(local.id, key))
            {
                self.set(key, value);
                differences.push(format!(
                    "topic {name} kept more records, so its retention waits: run `highwater topic config {name} set {key}={value}`, or set any other new value"
                ));
            }
        }
        differences.extend(self.carry_pointers(stored, suspect_marks));
        let (known, count) = (self.partitions.len(), stored.partitions.len());
        if known < count {
            self.partitions
                .extend_from_slice(&stored.partitions[known..]);
            differences.push(format!(
                "topic {name} had {count} partitions: run `highwater topic add-partitions {name} --to {count}`"
            ));
        }
        differences
    }

    fn carry_pointers(&mut self, stored: &Self, suspect_marks: &SuspectMarks) -> Vec<String> {
        let (name, mut differences) = (&self.name, Vec::new());
        for (next, ((id, partition), stored)) in self.partitions.iter_mut().zip(stored.keyed()) {
            let Some(then) = &stored.pointer else {
                continue;
            };
            let mut now = next.pointer.clone().unwrap_or_default();
            let is_trimmed = !then.is_copy && !now.is_copy && then.start > now.start;
            if then.round > now.round
                && suspect_marks.proven_round((id, partition)) == Some(then.round)
            {
                // The leader's audit adopts that round, or reports a conflict.
                next.pointer = Some(then.clone());
            } else if is_trimmed && suspect_marks.has(id, TIERED) {
                let start = then.start;
                differences.push(format!(
                    "{name}/{partition} had been trimmed: `highwater topic trim {name} -p {partition} --before {start}` repeats that, and {}",
                    to_reject(name)
                ));
                (now.start, now.end) = (start, now.end.max(start));
                next.pointer = Some(now);
            }
        }
        differences
    }
}
