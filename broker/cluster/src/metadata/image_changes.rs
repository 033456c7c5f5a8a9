//! What a broker has to do when the cluster image changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId, TopicId};

use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};

/// A task for a broker because of a change of the image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalChange {
    /// This broker has a replica of the partition, and the partition or its topic's settings have changed:
    /// see [`LocalRole::of`]. The role, the in-sync replicas and the settings must be applied together,
    /// because they are only valid together.
    Hold {
        /// The topic.
        topic: Arc<TopicImage>,
        /// The partition.
        partition: PartitionId,
        /// The replica is new on this broker, so there is no log yet.
        is_new: bool,
    },
    /// Remove this partition and its data: the topic was deleted.
    Delete {
        /// The topic as it was.
        topic: Arc<TopicImage>,
        /// The partition.
        partition: PartitionId,
    },
    /// Remove this replica and its data: other brokers have the partition's replicas now.
    Release {
        /// The topic.
        topic: Arc<TopicImage>,
        /// The partition.
        partition: PartitionId,
    },
}

/// The role of a broker for one of its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalRole {
    /// The broker leads the partition.
    Lead,
    /// The broker follows this leader.
    Follow(NodeId),
    /// The partition has no leader.
    Wait,
}

impl LocalRole {
    /// The role of `node` for the partition; `None` if it has no replica.
    #[must_use]
    pub fn of(partition: &PartitionImage, node: NodeId) -> Option<Self> {
        if !partition.replicas.contains(&node) {
            return None;
        }
        Some(match partition.leader {
            Some(leader) if leader == node => Self::Lead,
            Some(leader) => Self::Follow(leader),
            None => Self::Wait,
        })
    }
}

/// All tasks for `node` when the image changes from `before` to `after`. Deletions come first, so that they
/// free space.
///
/// A replica is removed only if `before` has it on the node and `after` explicitly does not. A topic that
/// neither image has is not touched.
#[must_use]
pub fn local_changes(
    before: &ClusterImage,
    after: &ClusterImage,
    node: NodeId,
) -> Vec<LocalChange> {
    let mut changes = Vec::new();
    for old in before.topics_changed_since(after) {
        if after.topic_by_id(old.id).is_some() {
            continue;
        }
        for (partition, was) in old.numbered() {
            if was.replicas.contains(&node) {
                let topic = Arc::clone(old);
                changes.push(LocalChange::Delete { topic, partition });
            }
        }
    }
    let brokers = changed_brokers(before, after);
    let has_other_defaults = before.broker_settings() != after.broker_settings();
    let topics: Vec<_> = if brokers.is_empty() && !has_other_defaults {
        after.topics_changed_since(before).collect()
    } else {
        after.topics().collect()
    };
    for new in topics {
        let old = before.topic_by_id(new.id).map(Arc::as_ref);
        let is_reconfigured = has_other_defaults
            || old.is_some_and(|old| old.configs != new.configs || old.isr_min != new.isr_min);
        // A change of the settings or of a broker also concerns partitions that have not changed.
        let compared = old.filter(|_| !is_reconfigured && brokers.is_empty());
        for (index, partition) in new.changed_since(compared) {
            let was = old.and_then(|old| old.partition(index));
            let held_before = was.is_some_and(|was| was.replicas.contains(&node));
            let holds = partition.replicas.contains(&node);
            if held_before && !holds {
                changes.push(LocalChange::Release {
                    topic: Arc::clone(new),
                    partition: index,
                });
            }
            let matters = is_reconfigured
                || was != Some(partition)
                || partition.replicas.iter().any(|node| brokers.contains(node));
            if holds && matters {
                changes.push(LocalChange::Hold {
                    topic: Arc::clone(new),
                    partition: index,
                    is_new: !held_before,
                });
            }
        }
    }
    changes
}

/// Partitions that `node` does not lead in `after`, each with its leader epoch there, as far as they have changed
/// since `before`. Deleted topics are not included.
///
/// It does not matter whether the node led them in `before`: its current roles may come from an image between the two,
/// which this function has not seen.
#[must_use]
pub fn led_elsewhere(
    before: &ClusterImage,
    after: &ClusterImage,
    node: NodeId,
) -> Vec<(TopicId, PartitionId, LeaderEpoch)> {
    let mut led = Vec::new();
    for topic in after.topics_changed_since(before) {
        let old = before.topic_by_id(topic.id).map(Arc::as_ref);
        for (index, partition) in topic.changed_since(old) {
            if partition.leader != Some(node) {
                led.push((topic.id, index, partition.leader_epoch));
            }
        }
    }
    led
}

/// Brokers whose eligibility to be in sync may have changed.
fn changed_brokers(before: &ClusterImage, after: &ClusterImage) -> BTreeSet<NodeId> {
    let state = |image: &ClusterImage, node| {
        image
            .broker(node)
            .map(|broker| (broker.epoch(), broker.is_active()))
    };
    let nodes = before
        .brokers()
        .chain(after.brokers())
        .map(|(node, _)| node);
    nodes
        .filter(|node| state(before, *node) != state(after, *node))
        .collect()
}

#[cfg(test)]
mod tests {
    use highwater_protocol::metadata_record::MetadataRecord;

    use super::*;
    use crate::controller::test_cluster::created;

    #[test]
    fn topics_changed_since_lists_new_and_recreated_topics_but_not_unchanged_ones() {
        let mut before = ClusterImage::default();
        for (name, id) in [("b", 1), ("d", 2), ("f", 3), ("h", 4), ("j", 5)] {
            before.apply(&created(name, id)).unwrap();
        }
        let mut after = before.clone();
        let deleted = |id| MetadataRecord::TopicDeleted {
            id: TopicId::from_bytes([id; 16]),
        };
        let changes = [created("a", 6), deleted(2), deleted(4), created("h", 7)];
        for record in &changes {
            after.apply(record).unwrap();
        }
        let names = |from: &ClusterImage, to: &ClusterImage| -> Vec<String> {
            let changed = to.topics_changed_since(from);
            changed.map(|topic| topic.name.to_string()).collect()
        };
        assert_eq!(names(&before, &after), ["a", "h"]);
        assert_eq!(names(&after, &before), ["d", "h"]);
    }
}
