//! Groups partitions and ISR proposals by topic, as messages have them. Sorted by topic id.

use std::collections::BTreeMap;

use highwater_protocol::ids::TopicId;
use highwater_protocol::messages::{AlterPartitionTopic, IsrProposal, PartitionsOfTopic};

use crate::key::Key;

/// Partitions by topic. Those of one topic keep their order.
pub fn partitions(keys: impl IntoIterator<Item = Key>) -> Vec<PartitionsOfTopic> {
    let topics = group(keys).into_iter();
    topics
        .map(|(topic_id, partitions)| PartitionsOfTopic {
            topic_id,
            partitions,
        })
        .collect()
}

/// ISR proposals by topic.
pub fn proposals(
    proposals: impl IntoIterator<Item = (TopicId, IsrProposal)>,
) -> Vec<AlterPartitionTopic> {
    let topics = group(proposals).into_iter();
    topics
        .map(|(topic_id, partitions)| AlterPartitionTopic {
            topic_id,
            partitions,
        })
        .collect()
}

fn group<T>(values: impl IntoIterator<Item = (TopicId, T)>) -> BTreeMap<TopicId, Vec<T>> {
    let mut topics: BTreeMap<TopicId, Vec<T>> = BTreeMap::new();
    for (topic, value) in values {
        topics.entry(topic).or_default().push(value);
    }
    topics
}
