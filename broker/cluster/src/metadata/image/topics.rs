//! The topics of an image, and the effect of records on them.

use std::sync::Arc;

use highwater_protocol::ids::{PartitionId, TopicId, TopicName};
use highwater_protocol::limits::PARTITIONS_PER_TOPIC_MAX;
use highwater_protocol::messages::{ConfigEntry, TierPointer};
use highwater_protocol::metadata_record::MetadataRecord;

use super::shared_map::SharedMap;
use super::totals::{ADD, SUBTRACT, Totals};
use super::{ApplyError, PartitionImage, TopicImage};

/// All topics. Clones share the topics and partitions that they have in common.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Topics {
    pub(super) by_name: SharedMap<TopicName, Arc<TopicImage>>,
    pub(super) names: SharedMap<TopicId, TopicName>,
    pub(super) totals: Totals,
}

impl Topics {
    pub(super) fn create(
        &mut self,
        id: TopicId,
        name: &TopicName,
        partitions: u32,
        replicas: u16,
        isr_min: u16,
        configs: &[ConfigEntry],
    ) -> Result<(), ApplyError> {
        let name = name.clone();
        let before = self.by_name.get(name.as_str());
        if before.is_some_and(|topic| topic.id != id) {
            return Err(ApplyError::NameTaken { name });
        }
        if partitions > PARTITIONS_PER_TOPIC_MAX {
            return Err(ApplyError::Partitions {
                topic: name,
                now: 0,
                total: partitions,
            });
        }
        // If a crash cuts a snapshot off after this record, the state that later records describe must stay
        // as it was; for example, the partitions must keep their leaders.
        let mut topic = TopicImage {
            id,
            name: name.clone(),
            replicas,
            isr_min,
            configs: configs
                .iter()
                .map(|c| (c.key.clone(), c.value.clone()))
                .collect(),
            is_settled: before.is_none_or(|topic| topic.is_settled),
            partitions: before
                .map(|topic| topic.partitions.clone())
                .unwrap_or_default(),
        };
        topic.partitions.grow(partitions as usize);
        if let Some(before) = before {
            self.totals.count_size(before, SUBTRACT);
        }
        self.totals.count_size(&topic, ADD);
        self.names.insert(id, name.clone());
        self.by_name.insert(name, Arc::new(topic));
        Ok(())
    }

    pub(super) fn delete(&mut self, id: TopicId) {
        if let Some(name) = self.names.remove(&id)
            && let Some(topic) = self.by_name.remove(&name)
        {
            self.totals.count_size(&topic, SUBTRACT);
            for partition in &topic.partitions {
                self.totals.count_replicas(partition, SUBTRACT);
            }
        }
    }

    /// Gives the topic of this name, if there is one, the first free name `NAME.old-N`. Every broker must choose the same,
    /// also with a later build.
    pub(super) fn vacate(&mut self, name: &str) {
        let Some(topic) = self.by_name.get(name) else {
            return;
        };
        let mut topic = TopicImage::clone(topic);
        self.by_name.remove(&topic.name);
        let mut names = (1..u32::MAX).map(|number| format!("{name}.old-{number}"));
        let free = names.find(|new| self.by_name.get(new.as_str()).is_none());
        let free = free.and_then(|new| TopicName::new(&new).ok());
        topic.name =
            free.expect("reserved names are short, and there are fewer topics than numbers");
        self.names.insert(topic.id, topic.name.clone());
        self.by_name.insert(topic.name.clone(), Arc::new(topic));
    }

    pub(super) fn add_partitions(&mut self, id: TopicId, total: u32) -> Result<(), ApplyError> {
        let (topic, totals) = self.with_totals(id)?;
        let now = topic.partitions.len();
        if (total as usize) < now || total > PARTITIONS_PER_TOPIC_MAX {
            return Err(ApplyError::Partitions {
                topic: topic.name.clone(),
                now,
                total,
            });
        }
        totals.count_size(topic, SUBTRACT);
        topic.partitions.grow(total as usize);
        totals.count_size(topic, ADD);
        Ok(())
    }

    pub(super) fn change_partition(&mut self, record: &MetadataRecord) -> Result<(), ApplyError> {
        let MetadataRecord::PartitionChanged {
            topic_id,
            partition,
            partition_epoch,
            leader,
            leader_epoch,
            recovering,
            replicas,
            isr,
            elr,
            last_known_elr,
            adding,
            removing,
        } = record
        else {
            return Ok(());
        };
        let (topic, totals) = self.with_totals(*topic_id)?;
        let name = topic.name.clone();
        let slot = topic.partitions.get_mut(partition.get() as usize).ok_or(
            ApplyError::UnknownPartition {
                topic: name,
                partition: *partition,
            },
        )?;
        if slot.partition_epoch > *partition_epoch {
            return Ok(());
        }
        totals.count_replicas(slot, SUBTRACT);
        let (unproven, last_known_elr) = last_known_elr.iter().partition(|node| elr.contains(node));
        *slot = PartitionImage {
            partition_epoch: *partition_epoch,
            leader: *leader,
            leader_epoch: *leader_epoch,
            recovering: *recovering,
            replicas: replicas.clone(),
            isr: isr.clone(),
            elr: elr.clone(),
            unproven,
            last_known_elr,
            adding: adding.clone(),
            removing: removing.clone(),
            tier: slot.tier.take(),
        };
        totals.count_replicas(slot, ADD);
        Ok(())
    }

    pub(super) fn change_tier(
        &mut self,
        id: TopicId,
        partition: PartitionId,
        pointer: &TierPointer,
    ) -> Result<(), ApplyError> {
        let TopicImage {
            name, partitions, ..
        } = self.with_totals(id)?.0;
        let unknown = || ApplyError::UnknownPartition {
            topic: name.clone(),
            partition,
        };
        let slot = partitions
            .get_mut(partition.get() as usize)
            .ok_or_else(unknown)?;
        let order = |pointer: &TierPointer| (pointer.round, pointer.start);
        if slot.tier.as_deref().map(order) <= Some(order(pointer)) {
            slot.tier = Some(Arc::new(pointer.clone()));
        }
        Ok(())
    }

    /// A topic whose settings change. Its partitions must stay as they are, because the totals count them.
    pub(super) fn settings_mut(&mut self, id: TopicId) -> Result<&mut TopicImage, ApplyError> {
        Ok(self.with_totals(id)?.0)
    }

    fn with_totals(&mut self, id: TopicId) -> Result<(&mut TopicImage, &mut Totals), ApplyError> {
        let name = self.names.get(&id).ok_or(ApplyError::UnknownTopic { id })?;
        let topic = self.by_name.get_mut(name);
        let topic = topic.ok_or(ApplyError::UnknownTopic { id })?;
        Ok((Arc::make_mut(topic), &mut self.totals))
    }
}
