//! The replication factor of a topic: the number of replicas that healing gives each of its partitions at least.
//!
//! | Change | The stored number | The replicas |
//! |---|---|---|
//! | raised on request | at once | added by healing, at its pace |
//! | raised because brokers have joined, if nobody has named a number ([`grow_topics`]) | at once | added by healing |
//! | lowered on request | at once | removed by moves that begin in the same decision |
//! | a move to fewer replicas | at once, or healing would add them again | removed by that move |
//! | moves to more replicas | when the last partition has them ([`follow_moves`]) | added by those moves |
//!
//! Every step leaves all that the next one needs in the metadata, so another controller can go on. A lowering that is
//! cancelled is undone by the last row. Where the topic has no `min.insync.replicas` of its own, the minimum falls with
//! the factor at once, and rises when the new replicas are in sync.
//!
//! The factor cannot be raised above the number of brokers that are not being drained, or lowered below a `min.insync.replicas`
//! that the topic or the brokers set. `placement::surplus` chooses the replicas that a lowering drops. A number in
//! `default.replication.factor` counts as named, and a request that sets the factor or a move that lowers it ends a topic's growth.
//!
//! A single partition can have more replicas than the factor, and healing keeps that number. Only its list of replicas records it.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::ids::{NodeId, PartitionId, TopicId, TopicName};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::limits::isr_min_auto;
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::{GROWING_TOPICS, REPLICATION_FACTOR};

use super::internal_topics::{ISR_MIN_KEY, REPLICAS, has_own_minimum, replicas_for};
use super::moves::with_target;
use super::replica_capacity::check_capacity;
use super::{ControllerError, Decision, topic};
use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};
use crate::placement::node_loads::NodeLoads;
use crate::placement::reassignment::Factor;
use crate::placement::surplus::Surplus;
use crate::placement::{Spread, candidates, lasting_brokers};
use crate::replication::partition_change::{PartitionChange, Standings};

/// One decision lets this many topics grow.
const GROWN_MAX: usize = 1000;

/// The outcome of [`set_replication_factor`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FactorSet {
    /// The replication factor before.
    pub before: u16,
    /// Number of partitions that gain or lose replicas.
    pub partitions: u32,
    /// The partitions whose moves this decision begins or replaces.
    pub moved: Vec<PartitionId>,
}

/// Gives every partition of a topic this number of replicas. It replaces an earlier change that is not complete.
/// `isr_min_default` is the brokers' `min.insync.replicas`, unless that is `auto`. Brokers in `silent` count as active, but
/// may have failed.
///
/// # Errors
/// [`ControllerError`] if the topic is unknown or internal, if the number is 0 or below `min.insync.replicas`, or if the
/// brokers cannot take the new replicas.
pub fn set_replication_factor(
    image: &ClusterImage,
    name: &str,
    replicas: u16,
    isr_min_default: Option<u16>,
    silent: &[NodeId],
) -> Result<Decision<FactorSet>, ControllerError> {
    if is_internal(name) {
        let name = name.to_owned();
        return Err(ControllerError::InternalReplicas { name });
    }
    let topic = topic(image, name)?;
    if replicas == 0 {
        return Err(ControllerError::NoReplicas);
    }
    let mut change = TopicChange::of(topic, isr_min_default);
    let before = change.factor;
    if replicas > before {
        check_growth(image, topic, replicas)?;
    } else if replicas < before {
        change.isr_min = change.minimum_for(replicas)?;
    }
    change.replicas = replicas;
    change.ends_growth = true;

    let count = usize::from(replicas);
    let mut surplus = Surplus::of(image, topic, silent);
    let mut partitions = 0;
    for (index, now) in topic.numbered() {
        partitions += u32::from(!now.has_exactly(count));
        let kept = now.target();
        // An earlier lowering would wait for a replica that has failed since it was chosen.
        let chooses_again = kept.len() == count
            && now.adding.is_empty()
            && !now.removing.is_empty()
            && kept
                .iter()
                .any(|node| !now.isr.contains(node) || silent.contains(node));
        if kept.len() > count || chooses_again {
            let target = surplus.keep(now, count);
            let (factor, isr_min) = (Factor::MayChange, change.isr_min);
            let after = with_target(image, topic, index, now, &target, factor, isr_min)?;
            change.set(index, after);
        }
    }
    let moved = change.partitions.keys().copied().collect();
    Ok(Decision {
        records: change.into_records(image),
        reply: FactorSet {
            before,
            partitions,
            moved,
        },
    })
}

/// The record that lets a new topic grow, which has got only this many replicas because there are too few brokers.
#[must_use]
pub fn let_grow(image: &ClusterImage, id: TopicId, replicas: u16) -> Option<MetadataRecord> {
    (replicas < REPLICAS && image.metadata_version() >= GROWING_TOPICS)
        .then_some(MetadataRecord::TopicGrowthChanged { id, grows: true })
}

/// Raises the replication factor of the topics that [grow](ClusterImage::grows) to the number of brokers. Their growth ends at
/// three. The reply names the topics that change.
#[must_use]
pub fn grow_topics(image: &ClusterImage) -> Decision<Vec<TopicName>> {
    let mut decision = Decision::nothing(Vec::new());
    let wanted = replicas_for(&candidates(image));
    // A single broker must not visit all its topics in every round.
    if wanted < 2 {
        return decision;
    }
    let too_small = |topic: &&Arc<TopicImage>| topic.replicas < wanted || wanted == REPLICAS;
    for topic in image.growing_topics().filter(too_small).take(GROWN_MAX) {
        let mut change = TopicChange::of(topic, None);
        change.replicas = wanted.max(change.factor);
        change.ends_growth = change.replicas >= REPLICAS;
        decision.records.extend(change.into_records(image));
        decision.reply.push(topic.name.clone());
    }
    decision
}

/// Stores the replication factor of topics whose partitions were all moved to more replicas, and raises a minimum that is
/// still that of a topic with few replicas. The reply names the topics that change.
#[must_use]
pub fn follow_moves(
    image: &ClusterImage,
    isr_min_default: Option<u16>,
) -> Decision<Vec<TopicName>> {
    let mut decision = Decision::nothing(Vec::new());
    for topic in image.topics() {
        let records = follow_moves_of(image, topic, isr_min_default);
        if !records.is_empty() {
            decision.records.extend(records);
            decision.reply.push(topic.name.clone());
        }
    }
    decision
}

/// [`follow_moves`] for one topic. Whether there are records depends on nothing in the image but its `metadata.version`.
pub(crate) fn follow_moves_of(
    image: &ClusterImage,
    topic: &TopicImage,
    isr_min_default: Option<u16>,
) -> Vec<MetadataRecord> {
    if is_internal(topic.name.as_str()) {
        return Vec::new();
    }
    let mut change = TopicChange::of(topic, isr_min_default);
    let factor = change.factor;
    // The periodic work runs while the cluster waits for the floor, and would fail at a record that cannot be stored yet.
    if image.metadata_version() >= REPLICATION_FACTOR {
        change.replicas = factor;
    }
    // Never above `auto`: without a request, a topic must not begin to need all of its replicas.
    let auto = isr_min_auto(factor.into());
    let default = change.isr_min_default;
    let isr_min = default.map_or(auto, |default| default.min(auto));
    let is_in_sync = |partition: &PartitionImage| partition.isr.len() >= usize::from(factor);
    if isr_min > topic.isr_min && !has_own_minimum(topic) && topic.partitions.iter().all(is_in_sync)
    {
        change.isr_min = isr_min;
    }
    change.into_records(image)
}

/// Takes from an internal topic the replicas for which the brokers in `staying` have no place, and lowers its replication
/// factor to their number. Nothing is taken from a partition before all of them are in sync. The factor is not lowered before
/// that holds for all partitions, because the minimum falls with it.
///
/// # Errors
/// [`ControllerError`] if the topic's own minimum is too high, or a move under way cannot be replaced now.
pub(super) fn confine_to(
    image: &ClusterImage,
    topic: &TopicImage,
    staying: &[NodeId],
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let is_ready = |now: &PartitionImage| {
        let holds = |node: &NodeId| now.isr.contains(node) && !now.removing.contains(node);
        staying.iter().all(holds)
    };
    let count = u16::try_from(staying.len()).unwrap_or(u16::MAX);
    let mut change = TopicChange::of(topic, None);
    if count < topic.replicas {
        if count == 0 || !topic.partitions.iter().all(is_ready) {
            return Ok(Vec::new());
        }
        change.isr_min = change.minimum_for(count)?;
        change.replicas = count;
    }
    for (index, now) in topic.numbered().filter(|(_, now)| is_ready(now)) {
        let mut target = now.target();
        target.retain(|node| staying.contains(node));
        let (factor, isr_min) = (Factor::MayChange, change.isr_min);
        let after = with_target(image, topic, index, now, &target, factor, isr_min)?;
        change.set(index, after);
    }
    Ok(change.into_records(image))
}

/// Checks that healing will find brokers for the missing replicas, at the latest when those that are away have returned.
fn check_growth(
    image: &ClusterImage,
    topic: &TopicImage,
    replicas: u16,
) -> Result<(), ControllerError> {
    let candidates = lasting_brokers(image);
    if usize::from(replicas) > candidates.len() {
        let brokers = candidates.len();
        return Err(ControllerError::ReplicationFactor { replicas, brokers });
    }
    let mut spread = Spread::of(image, &NodeLoads::new(), &candidates);
    let mut added = Vec::with_capacity(topic.partitions.len());
    for partition in &topic.partitions {
        let mut nodes = partition.target();
        let held = nodes.len();
        while nodes.len() < usize::from(replicas)
            && let Some(node) = spread.choose(&nodes, |_| true)
        {
            spread.take(node);
            nodes.push(node);
        }
        added.push(nodes.split_off(held));
    }
    check_capacity(image, topic.name.as_str(), &added)
}

/// The changes of one decision to a topic's replication factor, its minimum and its partitions.
#[derive(Debug)]
pub(super) struct TopicChange<'a> {
    topic: &'a TopicImage,
    isr_min_default: Option<u16>,
    /// The replication factor before the change.
    factor: u16,
    /// The number to store.
    replicas: u16,
    isr_min: u16,
    /// The topic keeps this number when brokers join. So does one whose number is lowered.
    ends_growth: bool,
    partitions: BTreeMap<PartitionId, PartitionImage>,
}

impl<'a> TopicChange<'a> {
    pub(super) fn of(topic: &'a TopicImage, isr_min_default: Option<u16>) -> Self {
        Self {
            topic,
            // The topic's own value overrides the default, also if it is `auto`.
            isr_min_default: isr_min_default.filter(|_| !topic.configs.contains_key(ISR_MIN_KEY)),
            factor: topic.replication_factor(),
            replicas: topic.replicas,
            isr_min: topic.isr_min,
            ends_growth: false,
            partitions: BTreeMap::new(),
        }
    }

    /// Begins a move that an operator requested. If it takes replicas away, and leaves fewer than the replication
    /// factor, it lowers the factor. After an error nothing is changed.
    pub(super) fn move_to(
        &mut self,
        image: &ClusterImage,
        index: PartitionId,
        now: &PartitionImage,
        target: &[NodeId],
    ) -> Result<(), ControllerError> {
        let topic = self.topic;
        let count = u16::try_from(target.len()).unwrap_or(u16::MAX);
        let (mut replicas, mut isr_min) = (self.replicas, self.isr_min);
        let mut factor = Factor::MayChange;
        if is_internal(topic.name.as_str()) {
            factor = Factor::MayGrow;
        } else if (1..self.factor).contains(&count) && target.len() < now.target().len() {
            isr_min = isr_min.min(self.minimum_for(count)?);
            replicas = replicas.min(count);
        }
        let after = with_target(image, topic, index, now, target, factor, isr_min)?;
        (self.replicas, self.isr_min) = (replicas, isr_min);
        self.set(index, after);
        Ok(())
    }

    /// Sets the next state of a partition; `None`: it stays as it is.
    pub(super) fn set(&mut self, index: PartitionId, after: Option<PartitionImage>) {
        self.partitions.extend(after.map(|after| (index, after)));
    }

    /// `min.insync.replicas` after a lowering to this number of replicas.
    fn minimum_for(&self, replicas: u16) -> Result<u16, ControllerError> {
        let topic = self.topic;
        let isr_min = if has_own_minimum(topic) {
            topic.isr_min
        } else {
            let auto = isr_min_auto(replicas.into());
            topic.isr_min.min(self.isr_min_default.unwrap_or(auto))
        };
        if isr_min > replicas {
            return Err(ControllerError::FewerThanMinimum {
                name: topic.name.clone(),
                replicas,
                isr_min,
            });
        }
        Ok(isr_min)
    }

    /// The records, at most one for a partition. With another minimum every partition changes, as in
    /// [`alter_topic_config`](super::alter_topic_config).
    pub(super) fn into_records(mut self, image: &ClusterImage) -> Vec<MetadataRecord> {
        let (topic, id, isr_min) = (self.topic, self.topic.id, self.isr_min);
        let mut records = Vec::new();
        if (self.ends_growth || self.replicas < topic.replicas) && image.grows(id) {
            records.push(MetadataRecord::TopicGrowthChanged { id, grows: false });
        }
        if self.replicas != topic.replicas {
            records.push(MetadataRecord::TopicReplicasChanged {
                id,
                replicas: self.replicas,
                isr_min,
            });
        } else if isr_min != topic.isr_min {
            records.push(MetadataRecord::TopicConfigChanged {
                id,
                isr_min,
                changes: Vec::new(),
            });
        }
        if isr_min != topic.isr_min {
            let standings = Standings::of(image);
            for (index, now) in topic.numbered() {
                let moved = self.partitions.get(&index).unwrap_or(now);
                let change = PartitionChange::new(moved, isr_min, &standings).forced();
                let after = change.build().map(|after| PartitionImage {
                    partition_epoch: now.partition_epoch.saturating_add(1),
                    ..after
                });
                self.set(index, after);
            }
        }
        let partitions = self.partitions.iter();
        records.extend(partitions.map(|(index, after)| after.record(id, *index)));
        records
    }
}

#[cfg(test)]
#[path = "replication_factor_tests.rs"]
mod tests;
