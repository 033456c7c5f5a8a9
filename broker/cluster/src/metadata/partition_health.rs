//! Counts of partitions by state, for operators and alarms.

use highwater_protocol::ids::NodeId;

use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};
use crate::replication::partition_change::UNCLEAN_EPOCH_STEP;

/// Number of partitions in each state. A partition can be in several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PartitionHealth {
    /// All partitions that were counted.
    pub partitions: u64,
    /// Partitions without a leader.
    pub leaderless: u64,
    /// Partitions with a replica that is not in sync, or with fewer replicas than the replication factor. Replicas that a
    /// move is still adding do not count.
    pub under_replicated: u64,
    /// Partitions with fewer in-sync replicas than `min.insync.replicas`: nothing commits.
    pub below_min_isr: u64,
    /// Partitions with replicas that are being added or removed.
    pub moving: u64,
}

impl PartitionHealth {
    /// Counts all partitions of the cluster.
    #[must_use]
    pub fn of_cluster(image: &ClusterImage) -> Self {
        Self::of(image, |_| true)
    }

    /// Counts the partitions that `node` leads.
    #[must_use]
    pub fn of_leader(image: &ClusterImage, node: NodeId) -> Self {
        Self::of(image, |partition| partition.leader == Some(node))
    }

    fn of(image: &ClusterImage, counts: impl Fn(&PartitionImage) -> bool) -> Self {
        let mut health = Self::default();
        for topic in image.topics() {
            for partition in topic.partitions.iter().filter(|one| counts(one)) {
                health.add(topic, partition);
            }
        }
        health
    }

    fn add(&mut self, topic: &TopicImage, partition: &PartitionImage) {
        let lags =
            |node: &NodeId| !partition.isr.contains(node) && !partition.adding.contains(node);
        self.partitions += 1;
        self.leaderless += u64::from(partition.leader.is_none());
        self.under_replicated +=
            u64::from(partition.replicas.iter().any(lags) || topic.lacks_replicas(partition));
        self.below_min_isr += u64::from(partition.isr.len() < usize::from(topic.isr_min));
        self.moving += u64::from(!partition.adding.is_empty() || !partition.removing.is_empty());
    }
}

/// Changes between two images of the partitions that one broker leads afterwards. Changes that were undone in
/// between are not counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaderEvents {
    /// Leaderships that the broker got, except those of new partitions.
    pub elected: u64,
    /// Leaderships among them that came from unclean elections.
    pub elected_unclean: u64,
    /// Partitions in which a replica fell out of sync. One that a move has removed does not count.
    pub isr_shrinks: u64,
    /// Partitions that got another in-sync replica.
    pub isr_expands: u64,
}

impl LeaderEvents {
    /// Counts the changes of the partitions that `node` leads.
    #[must_use]
    pub fn between(before: &ClusterImage, after: &ClusterImage, node: NodeId) -> Self {
        let mut events = Self::default();
        for topic in after.topics_changed_since(before) {
            let Some(old) = before.topic_by_id(topic.id) else {
                continue;
            };
            for (index, is) in topic.changed_since(Some(old.as_ref())) {
                if let Some(was) = old.partition(index).filter(|_| is.leader == Some(node)) {
                    events.add(was, is);
                }
            }
        }
        events
    }

    fn add(&mut self, was: &PartitionImage, is: &PartitionImage) {
        let elected = was.leader_epoch != is.leader_epoch && was.leader != is.leader;
        let mut kept = was.isr.iter().filter(|node| is.replicas.contains(node));
        let left = kept.any(|node| !is.isr.contains(node));
        let joined = is.isr.iter().any(|node| !was.isr.contains(node));
        self.elected += u64::from(elected);
        // A recovery lasts until a follower returns, and its leader may restart meanwhile.
        let step = is.leader_epoch.get().saturating_sub(was.leader_epoch.get());
        let is_new = !was.recovering || step >= UNCLEAN_EPOCH_STEP;
        self.elected_unclean += u64::from(is.recovering && is_new);
        self.isr_shrinks += u64::from(left);
        self.isr_expands += u64::from(joined);
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{LeaderEpoch, PartitionId, TopicId, TopicName};
    use highwater_protocol::metadata_record::MetadataRecord;

    use super::*;
    use crate::controller::test_cluster::{nodes, replay};

    fn created(partitions: u32) -> ClusterImage {
        replay(&[MetadataRecord::TopicCreated {
            id: id(),
            name: TopicName::new("t").unwrap(),
            partitions,
            replicas: 3,
            isr_min: 2,
            configs: Vec::new(),
        }])
    }

    fn id() -> TopicId {
        TopicId::from_bytes([7; 16])
    }

    /// A state of partition 0, with the epochs set by `epoch`.
    fn state(epoch: u32, leader: Option<u32>, isr: &[u32]) -> PartitionImage {
        PartitionImage {
            partition_epoch: epoch,
            leader: leader.map(NodeId::new),
            leader_epoch: LeaderEpoch::new(epoch),
            replicas: nodes(&[1, 2, 3]),
            isr: nodes(isr),
            ..PartitionImage::default()
        }
    }

    fn with(image: &ClusterImage, index: u32, state: &PartitionImage) -> ClusterImage {
        let mut image = image.clone();
        image
            .apply(&state.record(id(), PartitionId::new(index)))
            .unwrap();
        image
    }

    #[test]
    fn leaderless_under_replicated_and_moving_partitions_are_counted() {
        let image = created(4);
        let image = with(&image, 0, &state(1, Some(1), &[1, 2, 3]));
        let image = with(&image, 1, &state(1, Some(2), &[2]));
        let image = with(&image, 2, &state(1, None, &[]));
        let moving = PartitionImage {
            replicas: nodes(&[1, 2, 3, 4]),
            adding: nodes(&[4]),
            removing: nodes(&[3]),
            ..state(1, Some(1), &[1, 2, 3])
        };
        let image = with(&image, 3, &moving);
        let cluster = PartitionHealth {
            partitions: 4,
            leaderless: 1,
            under_replicated: 2,
            below_min_isr: 2,
            moving: 1,
        };
        assert_eq!(PartitionHealth::of_cluster(&image), cluster);
        let of_two = PartitionHealth {
            partitions: 1,
            under_replicated: 1,
            below_min_isr: 1,
            ..PartitionHealth::default()
        };
        assert_eq!(PartitionHealth::of_leader(&image, NodeId::new(2)), of_two);
    }

    #[test]
    fn only_the_new_leader_counts_an_election_or_isr_change_in_its_metrics() {
        let (one, two) = (NodeId::new(1), NodeId::new(2));
        let empty = ClusterImage::default();
        let new = with(&created(1), 0, &state(1, Some(1), &[1, 2, 3]));
        let none = LeaderEvents::default();
        assert_eq!(
            LeaderEvents::between(&empty, &new, one),
            none,
            "a new topic"
        );

        let failed_over = with(&new, 0, &state(2, Some(2), &[2, 3]));
        let elected = LeaderEvents {
            elected: 1,
            isr_shrinks: 1,
            ..none
        };
        assert_eq!(LeaderEvents::between(&new, &failed_over, two), elected);
        assert_eq!(LeaderEvents::between(&new, &failed_over, one), none);

        let mut back = state(2, Some(2), &[1, 2, 3]);
        back.partition_epoch = 3;
        let back = with(&failed_over, 0, &back);
        let joined = LeaderEvents {
            isr_expands: 1,
            ..none
        };
        assert_eq!(LeaderEvents::between(&failed_over, &back, two), joined);

        let moved = PartitionImage {
            partition_epoch: 4,
            replicas: nodes(&[1, 2]),
            ..state(2, Some(2), &[1, 2])
        };
        let moved = with(&back, 0, &moved);
        assert_eq!(LeaderEvents::between(&back, &moved, two), none, "a move");

        let unclean = PartitionImage {
            recovering: true,
            ..state(4, Some(1), &[1])
        };
        let unclean = with(&back, 0, &unclean);
        let events = LeaderEvents::between(&back, &unclean, one);
        assert_eq!((events.elected, events.elected_unclean), (1, 1));

        for (epoch, expected) in [(6, 0), (4 + UNCLEAN_EPOCH_STEP, 1)] {
            let again = PartitionImage {
                recovering: true,
                ..state(epoch, Some(1), &[1])
            };
            let events = LeaderEvents::between(&unclean, &with(&unclean, 0, &again), one);
            assert_eq!(events.elected_unclean, expected, "epoch {epoch}");
        }
    }
}
