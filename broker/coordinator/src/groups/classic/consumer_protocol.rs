//! What Kafka's classic consumers tell each other: subscriptions and assignments. Later versions of both only append fields.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{PartitionId, TopicId, TopicName};
use highwater_protocol::messages::PartitionsOfTopic;

use crate::groups::limits::ID_BYTES_MAX;

/// The protocol type of groups whose members use these formats.
pub const PROTOCOL_TYPE: &str = "consumer";

/// A ConsumerProtocolSubscription.
#[derive(Debug)]
pub(super) struct Subscription {
    /// Sorted, and without names that no topic can have.
    pub(super) topics: Vec<TopicName>,
    /// The existing partitions that the member keeps while it joins. An eager member has none.
    pub(super) owned: BTreeSet<TopicPartition>,
    /// It also keeps partitions that this broker does not know.
    pub(super) owns_unknown: bool,
    pub(super) rack: Option<String>,
}

impl Subscription {
    /// `None` if it is malformed.
    pub(super) fn read(mut bytes: &[u8], cluster: &ClusterImage) -> Option<Self> {
        let version = bytes.try_get_i16().ok()?;
        let mut topics = BTreeSet::new();
        for _ in 0..bytes.try_get_u32().ok()? {
            topics.extend(TopicName::new(take_name(&mut bytes)?).ok());
        }
        take_user_data(&mut bytes)?;
        // Some clients send version 1 with the fields of version 0.
        let (owned, owns_unknown) = match version >= 1 && !bytes.is_empty() {
            true => take_partitions(&mut bytes, cluster)?,
            false => (BTreeSet::new(), false),
        };
        // The rack follows the generation. A null string reads as a name that is too long.
        let rest = bytes.get(4..).filter(|_| version >= 3);
        let rack = rest.and_then(|mut rest| take_name(&mut rest));
        let rack = rack.filter(|rack| (1..=ID_BYTES_MAX).contains(&rack.len()));
        Some(Self {
            topics: topics.into_iter().collect(),
            owned,
            owns_unknown,
            rack: rack.map(str::to_owned),
        })
    }
}

/// Whether a ConsumerProtocolAssignment has data for the member's assignor.
pub(super) fn has_user_data(bytes: &[u8], cluster: &ClusterImage) -> bool {
    let mut rest = bytes.get(2..).unwrap_or_default();
    take_partitions(&mut rest, cluster).is_some()
        && take_user_data(&mut rest).is_some_and(|data| !data.is_empty())
}

/// Whether a ConsumerProtocolAssignment has partitions that this broker does not know.
pub(super) fn assigns_unknown(bytes: &[u8], cluster: &ClusterImage) -> bool {
    let mut rest = bytes.get(2..).unwrap_or_default();
    take_partitions(&mut rest, cluster).is_some_and(|(_, has_unknown)| has_unknown)
}

/// The existing partitions in a ConsumerProtocolAssignment. `None` if it is malformed.
pub(in crate::groups) fn assigned(
    mut bytes: &[u8],
    cluster: &ClusterImage,
) -> Option<BTreeSet<TopicPartition>> {
    let _version = bytes.try_get_i16().ok()?;
    take_partitions(&mut bytes, cluster).map(|(partitions, _)| partitions)
}

/// The existing topics in a ConsumerProtocolSubscription. `None` if it is malformed.
pub(super) fn subscribed(mut bytes: &[u8], cluster: &ClusterImage) -> Option<BTreeSet<TopicId>> {
    let _version = bytes.try_get_i16().ok()?;
    let mut subscribed = BTreeSet::new();
    for _ in 0..bytes.try_get_u32().ok()? {
        let topic = cluster.topic(take_name(&mut bytes)?);
        subscribed.extend(topic.map(|topic| topic.id));
    }
    Some(subscribed)
}

/// The names in a ConsumerProtocolSubscription, as far as they can be read.
pub fn topic_names(mut bytes: &[u8]) -> impl Iterator<Item = &str> {
    let count = bytes.try_get_i16().and_then(|_| bytes.try_get_u32());
    (0..count.unwrap_or(0)).map_while(move |_| take_name(&mut bytes))
}

fn take_name<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let length = bytes.try_get_u16().ok()?;
    str::from_utf8(bytes.split_off(..usize::from(length))?).ok()
}

/// Null counts as empty.
fn take_user_data<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(bytes.try_get_i32().ok()?).unwrap_or(0);
    bytes.split_off(..length)
}

/// Reads a list of topics with partitions, and returns those that exist and whether there were others.
fn take_partitions(
    bytes: &mut &[u8],
    cluster: &ClusterImage,
) -> Option<(BTreeSet<TopicPartition>, bool)> {
    let mut partitions = BTreeSet::new();
    let mut has_unknown = false;
    for _ in 0..bytes.try_get_i32().ok()? {
        let topic = cluster.topic(take_name(bytes)?);
        for _ in 0..bytes.try_get_i32().ok()? {
            let number = bytes.try_get_u32().ok()?;
            let topic = topic.filter(|topic| (number as usize) < topic.partitions.len());
            has_unknown |= topic.is_none();
            partitions.extend(topic.map(|topic| TopicPartition {
                topic_id: topic.id,
                partition: PartitionId::new(number),
            }));
        }
    }
    Some((partitions, has_unknown))
}

/// A ConsumerProtocolAssignment of version 0, without the topics that were deleted.
#[must_use]
pub fn encode_assignment(topics: &[PartitionsOfTopic], cluster: &ClusterImage) -> Bytes {
    let named = topics.iter().filter_map(|topic| {
        let name = &cluster.topic_by_id(topic.topic_id)?.name;
        Some((name, &topic.partitions))
    });
    let named: Vec<_> = named.collect();
    let mut out = Vec::new();
    out.put_i16(0);
    put_count(&mut out, named.len());
    for (name, partitions) in named {
        put_name(&mut out, name);
        put_count(&mut out, partitions.len());
        for partition in partitions {
            out.put_u32(partition.get());
        }
    }
    // No user data.
    put_count(&mut out, 0);
    out.into()
}

/// A ConsumerProtocolSubscription of version 0.
#[must_use]
pub fn encode_subscription(topics: &[TopicName]) -> Bytes {
    let mut out = Vec::new();
    out.put_i16(0);
    put_count(&mut out, topics.len());
    for name in topics {
        put_name(&mut out, name);
    }
    // No user data.
    put_count(&mut out, 0);
    out.into()
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    // Cannot truncate: the limits of a group are far lower.
    out.put_u32(count as u32);
}

fn put_name(out: &mut Vec<u8>, name: &TopicName) {
    // Cannot truncate: a name has at most 249 bytes.
    out.put_u16(name.as_str().len() as u16);
    out.put_slice(name.as_str().as_bytes());
}
