//! An unclean election needs a log. If no replica of a tiered partition has a usable one, the controller releases them all, and
//! their brokers create empty logs. The one that is elected continues where the store ends.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId};
use highwater_protocol::messages::{ReplicaLogsResponse, TopicPartition};

use super::{Decision, choose_winners};
use crate::metadata::image::{ClusterImage, TopicImage};
use crate::replication::partition_change::Standings;

impl TopicImage {
    /// Whether no replica of the partition is complete, and an empty log can continue what the store has. It cannot continue
    /// the copy of a compacted topic, and would replace it.
    fn has_only_store(&self, index: PartitionId) -> bool {
        self.is_tiered()
            && self.partition(index).is_some_and(|one| {
                one.isr.is_empty()
                    && one.elr.is_empty()
                    && one.tier.as_ref().is_none_or(|pointer| !pointer.is_copy)
            })
    }

    /// Whether the unusable logs of a partition may be replaced although it has no leader.
    #[must_use]
    pub fn has_released_logs(&self, index: PartitionId) -> bool {
        self.has_only_store(index)
            && self
                .partition(index)
                .is_some_and(|one| one.last_known_elr.is_empty())
    }
}

/// Releases the logs of those partitions whose replicas have all reported that they have no usable one, and returns them.
#[must_use]
pub fn release_logs(
    image: &ClusterImage,
    partitions: &[TopicPartition],
    responses: &BTreeMap<NodeId, ReplicaLogsResponse>,
) -> Decision<Vec<TopicPartition>> {
    let (winners, standings) = (
        choose_winners(image, partitions, responses),
        Standings::of(image),
    );
    let (mut records, mut released, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
    for requested in partitions {
        let index = requested.partition;
        if let Some(topic) = image.topic(&requested.topic)
            && let Some(before) = topic.partition(index)
            && topic.has_only_store(index)
            && !topic.protects_records()
            && !winners.contains_key(&(topic.id, index))
            && before
                .replicas
                .iter()
                .all(|node| standings.is_active(*node))
            && seen.insert((topic.id, index))
        {
            let mut after = before.clone();
            after.last_known_elr.clear();
            after.partition_epoch = before.partition_epoch.saturating_add(1);
            // A log is replaced only after the epoch in which it last reported.
            after.leader_epoch = LeaderEpoch::new(before.leader_epoch.get().saturating_add(1));
            records.push(after.record(topic.id, index));
            released.push(requested.clone());
        }
    }
    Decision::new(records, released)
}
