//! Creating, deleting and enlarging topics, and changing their settings.
//!
//! A topic stores the durability that is in force when it is created. Leaders acknowledge by that value and the controller evaluates
//! replicas by it, so both must have the same one when the default changes. [`alter_topic_config`] says how a topic becomes
//! `synced`.

use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId, TopicId, TopicName};
use highwater_protocol::internal_topics::InternalTopic;
use highwater_protocol::limits::PARTITIONS_PER_TOPIC_MAX;
use highwater_protocol::messages::{ConfigChange, ConfigEntry};
use highwater_protocol::metadata_record::MetadataRecord;

use super::internal_topics::{check_not_internal, check_settings};
use super::replica_capacity::{check_capacity, short_of_memory};
use super::{ControllerError, Decision, protection, tier, topic};
use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};
use crate::mutant::{Mutant, mutate};
use crate::placement::reassignment::{ReassignmentError, check_takes_replicas};
use crate::placement::{active_among, lasting_brokers, place_beside_filling, place_new};
use crate::replication::partition_change::{PartitionChange, Standings};

/// A topic to create. The caller has checked the settings.
#[derive(Debug, Clone)]
pub struct CreateTopic<'a> {
    /// The topic's id, chosen by the caller: randomness is an input.
    pub id: TopicId,
    /// Name of the topic.
    pub name: &'a str,
    /// Number of partitions.
    pub partitions: u32,
    /// Number of replicas of each partition.
    pub replicas: u16,
    /// `min.insync.replicas`: 1 to `replicas`.
    pub isr_min: u16,
    /// Settings that differ from the brokers' defaults.
    pub configs: Vec<ConfigEntry>,
    /// The replicas of each partition, the preferred leader first; empty: they are placed here.
    pub assigned: Vec<Vec<NodeId>>,
}

/// Creates a topic, and returns its id. The replicas on active brokers are in sync at first, because their logs are empty. One on
/// a broker that is away is neither in sync nor eligible until it has caught up.
///
/// # Errors
/// [`ControllerError`] says why the topic is refused.
pub fn create_topic(
    image: &ClusterImage,
    command: &CreateTopic<'_>,
) -> Result<Decision<TopicId>, ControllerError> {
    check_not_internal(command.name)?;
    create(image, command)
}

/// Creates a topic with any valid name.
pub(super) fn create(
    image: &ClusterImage,
    command: &CreateTopic<'_>,
) -> Result<Decision<TopicId>, ControllerError> {
    let name = TopicName::new(command.name)?;
    if image.topic(name.as_str()).is_some() {
        return Err(ControllerError::TopicExists { name });
    }
    if command.partitions == 0 || command.partitions > PARTITIONS_PER_TOPIC_MAX {
        return Err(ControllerError::PartitionCount {
            count: command.partitions,
        });
    }
    if command.replicas == 0 && command.assigned.is_empty() {
        return Err(ControllerError::NoReplicas);
    }
    let new = NewPartitions {
        topic_id: command.id,
        from: 0,
        count: command.partitions as usize,
        replicas: command.replicas,
        isr_min: command.isr_min,
        leader_epoch: LeaderEpoch::ZERO,
    };
    let placed = new.placed(image, command.name, &command.assigned)?;
    if command.isr_min == 0 || command.isr_min > command.replicas {
        return Err(ControllerError::InSyncMin {
            isr_min: command.isr_min,
            replicas: command.replicas,
        });
    }
    let created = MetadataRecord::TopicCreated {
        id: command.id,
        name,
        partitions: command.partitions,
        replicas: command.replicas,
        isr_min: command.isr_min,
        configs: command.configs.clone(),
    };
    Ok(Decision {
        records: std::iter::once(created).chain(placed).collect(),
        reply: command.id,
    })
}

/// Deletes a topic, and returns its id.
///
/// # Errors
/// [`ControllerError::UnknownTopic`], [`ControllerError::InternalTopic`], [`ControllerError::Protected`].
pub fn delete_topic(
    image: &ClusterImage,
    name: &str,
) -> Result<Decision<TopicId>, ControllerError> {
    if InternalTopic::named(name).is_some_and(|one| image.metadata_version() >= one.since()) {
        check_not_internal(name)?;
    }
    let topic = topic(image, name)?;
    protection::check_own(topic)?;
    let mut records = vec![MetadataRecord::TopicDeleted { id: topic.id }];
    if topic.was_tiered() && !topic.is_being_recovered() {
        records.push(MetadataRecord::TierPurged {
            topic_id: topic.id,
            is_done: false,
        });
    }
    Ok(Decision::new(records, topic.id))
}

/// Adds partitions to a topic. The current number changes nothing and is not an error, so that a
/// retry succeeds. `assigned` has the replicas of each new partition, or is empty.
///
/// # Errors
/// [`ControllerError`] if the topic does not exist, the number is out of range, or there are too few brokers.
pub fn add_partitions(
    image: &ClusterImage,
    name: &str,
    total: u32,
    assigned: &[Vec<NodeId>],
) -> Result<Decision<()>, ControllerError> {
    check_not_internal(name)?;
    let topic = topic(image, name)?;
    let now = topic.partitions.len();
    if total == 0 || total > PARTITIONS_PER_TOPIC_MAX {
        return Err(ControllerError::PartitionCount { count: total });
    }
    if (total as usize) < now {
        return Err(ControllerError::FewerPartitions {
            name: topic.name.clone(),
            now,
            total,
        });
    }
    if total as usize == now {
        return Ok(Decision::nothing(()));
    }
    let added = MetadataRecord::PartitionsAdded {
        id: topic.id,
        total,
    };
    // After a recovery of the quorum, brokers may have logs of partitions with these numbers that the recovered
    // metadata does not mention. The other partitions are in epochs that no leader before the recovery had.
    let epochs = topic.partitions.iter().map(|other| other.leader_epoch);
    let epoch = epochs.max().unwrap_or_default();
    let new = NewPartitions {
        topic_id: topic.id,
        from: now,
        count: total as usize - now,
        replicas: topic.replication_factor(),
        isr_min: topic.isr_min,
        leader_epoch: epoch,
    };
    let placed = new.placed(image, name, assigned)?;
    Ok(Decision {
        records: std::iter::once(added).chain(placed).collect(),
        reply: (),
    })
}

/// How a change of settings affects a topic's durability.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DurabilityChange {
    /// No effect, or the topic becomes `replicated`: records that are on disk are in memory as well.
    Nothing,
    /// The topic was `replicated` and becomes `synced`.
    ToSynced,
}

/// Changes a topic's settings. The caller has checked them.
///
/// A new `min.insync.replicas` changes the eligible replicas in the same decision (KAFKA-16540). If enough
/// replicas are in sync for the new minimum, the ELR is emptied, because its members fall behind from now on.
/// If too few are, all members still have everything that was committed and stay eligible: a partition that
/// waits for one of them must not need an unclean election because of a setting. Every partition gets a new
/// partition epoch, so that a leader that still uses the old minimum cannot get a proposal accepted.
///
/// A topic that becomes `synced` has records that were acknowledged from memory. Until [`settle_topics`]
/// finds that all replicas have synced them, a broker that may have lost its memory is treated as if the topic
/// were still `replicated`. Every partition begins a new leader epoch: a follower that has applied the change
/// no longer accepts records from a leader that still commits from memory.
///
/// # Errors
/// [`ControllerError::UnknownTopic`]; [`ControllerError::InternalSetting`] for most settings of internal topics;
/// [`ControllerError::InSyncMin`] if `isr_min` is 0 or more than the
/// topic's replication factor.
pub fn alter_topic_config(
    image: &ClusterImage,
    name: &str,
    isr_min: u16,
    changes: Vec<ConfigChange>,
    durability: DurabilityChange,
) -> Result<Decision<TopicId>, ControllerError> {
    check_settings(name, &changes)?;
    let topic = topic(image, name)?;
    let replicas = topic.replication_factor();
    if isr_min == 0 || isr_min > replicas {
        return Err(ControllerError::InSyncMin { isr_min, replicas });
    }
    let is_other_min = isr_min != topic.isr_min;
    if changes.is_empty() && !is_other_min {
        return Ok(Decision::nothing(topic.id));
    }
    let pointers = tier::with_settings(topic, &changes)?;
    let mut records = vec![MetadataRecord::TopicConfigChanged {
        id: topic.id,
        isr_min,
        changes,
    }];
    records.extend(pointers);
    let becomes_synced = durability == DurabilityChange::ToSynced;
    if becomes_synced {
        records.push(MetadataRecord::TopicSettled {
            id: topic.id,
            settled: false,
        });
    }
    if becomes_synced || mutate!(is_other_min, MinimumKeepsEligible => false) {
        records.extend(with_minimum(image, topic, isr_min, becomes_synced));
    }
    Ok(Decision {
        records,
        reply: topic.id,
    })
}

/// The partitions of a topic under a new `min.insync.replicas`, each in a new partition epoch.
pub(super) fn with_minimum(
    image: &ClusterImage,
    topic: &TopicImage,
    isr_min: u16,
    begins_leader_epoch: bool,
) -> Vec<MetadataRecord> {
    let standings = Standings::of(image);
    let changed = topic.numbered().filter_map(|(index, partition)| {
        let change = PartitionChange::new(partition, isr_min, &standings).forced();
        let change = if begins_leader_epoch {
            change.new_leader_epoch()
        } else {
            change
        };
        Some(change.build()?.record(topic.id, index))
    });
    changed.collect()
}

/// Settles topics that became `synced`: the new durability holds for all their records once every replica has
/// applied the change and then synced its log. `has_applied` tells that of all brokers that hold a replica of
/// the topic. The reply is the number of settled topics.
#[must_use]
pub fn settle_topics(
    image: &ClusterImage,
    mut has_applied: impl FnMut(&TopicImage) -> bool,
) -> Decision<usize> {
    let records: Vec<_> = image
        .topics()
        .filter(|topic| !topic.is_settled && has_applied(topic))
        .map(|topic| MetadataRecord::TopicSettled {
            id: topic.id,
            settled: true,
        })
        .collect();
    Decision {
        reply: records.len(),
        records,
    }
}

/// Partitions that a topic gets.
#[derive(Debug, Clone, Copy)]
struct NewPartitions {
    topic_id: TopicId,
    /// The number of the first one.
    from: usize,
    count: usize,
    replicas: u16,
    isr_min: u16,
    leader_epoch: LeaderEpoch,
}

impl NewPartitions {
    /// Chooses the brokers. One that lacks memory is avoided like one whose disk is filling, so that it does not stop all creation.
    fn place(self, image: &ClusterImage) -> Option<Vec<Vec<NodeId>>> {
        let usual = place_new(image, self.count, self.replicas, self.isr_min)?;
        let short = short_of_memory(image, &usual);
        let beside = place_beside_filling(image, &short, self.count, self.replicas);
        let beside = beside.filter(|placed| short_of_memory(image, placed).is_empty());
        Some(beside.unwrap_or(usual))
    }

    fn placed(
        self,
        image: &ClusterImage,
        topic: &str,
        assigned: &[Vec<NodeId>],
    ) -> Result<Vec<MetadataRecord>, ControllerError> {
        let placed = if assigned.is_empty() {
            self.place(image)
                .ok_or_else(|| ControllerError::ReplicationFactor {
                    replicas: self.replicas,
                    brokers: lasting_brokers(image).len(),
                })?
        } else {
            self.check_assigned(image, assigned)?;
            assigned.to_vec()
        };
        check_capacity(image, topic, &placed)?;
        let records = placed.into_iter().enumerate().map(|(step, replicas)| {
            let partition = self.number(step);
            let isr = active_among(image, &replicas);
            // That is no restart. If those brokers are lost, the partition would never take a write.
            if isr.len() < usize::from(self.isr_min.max(1)) && 2 * isr.len() < replicas.len() {
                return Err(ControllerError::ReplicasAway { partition });
            }
            let new = PartitionImage {
                leader: isr.first().copied(),
                leader_epoch: self.leader_epoch,
                isr: mutate!(isr, AbsentReplicaBeginsInSync => replicas.clone()),
                replicas,
                ..PartitionImage::default()
            };
            Ok(new.record(self.topic_id, partition))
        });
        records.collect()
    }

    fn number(self, step: usize) -> PartitionId {
        // Cannot truncate: at most PARTITIONS_PER_TOPIC_MAX.
        PartitionId::new((self.from + step) as u32)
    }

    /// Checks the replicas that a request names.
    fn check_assigned(
        self,
        image: &ClusterImage,
        assigned: &[Vec<NodeId>],
    ) -> Result<(), ControllerError> {
        if assigned.len() != self.count {
            return Err(ControllerError::AssignedPartitions {
                assigned: assigned.len(),
                count: self.count,
            });
        }
        for (step, nodes) in assigned.iter().enumerate() {
            let partition = self.number(step);
            if nodes.is_empty() {
                let reason = ReassignmentError::NoReplicas;
                return Err(ControllerError::Assigned { partition, reason });
            }
            if nodes.len() != usize::from(self.replicas) {
                return Err(ControllerError::AssignedReplicas {
                    partition,
                    assigned: nodes.len(),
                    replicas: self.replicas,
                });
            }
            for (position, node) in nodes.iter().enumerate() {
                let checked = if nodes[..position].contains(node) {
                    Err(ReassignmentError::Repeated { node: *node })
                } else {
                    check_takes_replicas(image, *node)
                };
                checked.map_err(|reason| ControllerError::Assigned { partition, reason })?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "topics_tests.rs"]
mod tests;
