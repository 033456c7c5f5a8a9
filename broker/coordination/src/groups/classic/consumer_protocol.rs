//! Reads what Kafka's consumers tell each other: assignments, so that operators see who owns a partition, and subscriptions,
//! so that offsets in use are not deleted.

use std::collections::BTreeSet;

use bytes::Buf;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{PartitionId, TopicId};

use crate::cluster_image::ClusterImage;

/// The existing partitions in a ConsumerProtocolAssignment, whose versions all begin alike. `None` if it is malformed.
pub(in crate::groups) fn assigned(
    mut bytes: &[u8],
    cluster: &ClusterImage,
) -> Option<BTreeSet<TopicPartition>> {
    let _version = bytes.try_get_i16().ok()?;
    let mut assigned = BTreeSet::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let length = bytes.try_get_u16().ok()?;
        let name = bytes.split_off(..usize::from(length))?;
        let topic = cluster.topic(str::from_utf8(name).ok()?);
        for _ in 0..bytes.try_get_i32().ok()? {
            let number = bytes.try_get_u32().ok()?;
            let topic = topic.filter(|topic| (number as usize) < topic.partitions.len());
            assigned.extend(topic.map(|topic| TopicPartition {
                topic_id: topic.id,
                partition: PartitionId::new(number),
            }));
        }
    }
    Some(assigned)
}

/// The existing topics in a ConsumerProtocolSubscription, whose versions all begin alike. `None` if it is malformed.
pub(super) fn subscribed(mut bytes: &[u8], cluster: &ClusterImage) -> Option<BTreeSet<TopicId>> {
    let _version = bytes.try_get_i16().ok()?;
    let mut subscribed = BTreeSet::new();
    for _ in 0..bytes.try_get_u32().ok()? {
        let length = bytes.try_get_u16().ok()?;
        let name = bytes.split_off(..usize::from(length))?;
        let topic = cluster.topic(str::from_utf8(name).ok()?);
        subscribed.extend(topic.map(|topic| topic.id));
    }
    Some(subscribed)
}
