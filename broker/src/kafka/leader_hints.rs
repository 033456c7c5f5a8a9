//! The new leaders of partitions, for clients that have asked the old one. They save a request for metadata (KIP-951).

use std::collections::BTreeSet;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_kafka::error::codes::{FENCED_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER};
use highwater_kafka::messages::leaders::{LeaderIdAndEpoch, NodeEndpoint};
use highwater_protocol::ids::NodeId;

use super::cluster::{ClientListener, endpoints, node_number};
use super::epoch_number;
use crate::shared::topic_ref::TopicRef;

use crate::api::knows_leaders;
use crate::shared::Shared;

/// Whether an error says that the partition has another leader, or another epoch, than the client thinks.
pub(super) const fn has_moved(error: i16) -> bool {
    matches!(error, NOT_LEADER_OR_FOLLOWER | FENCED_LEADER_EPOCH)
}

/// A partition in a response with such an error, and the place for its new leader.
pub(super) struct Moved<'a> {
    pub(super) topic: TopicRef,
    pub(super) partition: i32,
    pub(super) error: i16,
    pub(super) leader: &'a mut LeaderIdAndEpoch,
}

/// Adds the new leaders of partitions that this broker does not lead any more. Returns their addresses.
pub(super) fn name_leaders<'a>(
    shared: &Shared,
    client_listener: &ClientListener,
    partitions: impl Iterator<Item = Moved<'a>>,
) -> Vec<NodeEndpoint> {
    let mut partitions = partitions.peekable();
    if partitions.peek().is_none() || !knows_leaders(&shared.cluster) {
        return Vec::new();
    }
    let image = shared.cluster.metadata.image();
    let mut leaders = BTreeSet::new();
    for moved in partitions {
        if let Some(leader) = find(&image, shared.cluster.node_id, &moved) {
            leaders.insert(leader.leader_id);
            *moved.leader = leader;
        }
    }
    if leaders.is_empty() {
        return Vec::new();
    }
    let endpoints = endpoints(shared, client_listener).into_iter();
    let endpoints = endpoints.filter(|broker| leaders.contains(&broker.node_id));
    let endpoints = endpoints.map(|broker| NodeEndpoint {
        node_id: broker.node_id,
        host: broker.host,
        port: broker.port,
        rack: broker.rack,
    });
    endpoints.collect()
}

/// The leader of a partition, if it is another one than the client thinks.
fn find(image: &ClusterImage, this: NodeId, moved: &Moved<'_>) -> Option<LeaderIdAndEpoch> {
    let topic = moved.topic.find(image)?;
    let index = usize::try_from(moved.partition).ok()?;
    let partition = topic.partitions.get(index)?;
    // This broker may have given up a leadership of which the metadata does not know yet. If it leads in a later epoch
    // than the client knows, the client has to learn that one.
    let is_later = moved.error == FENCED_LEADER_EPOCH;
    let leader = partition
        .leader
        .filter(|leader| is_later || *leader != this)?;
    Some(LeaderIdAndEpoch {
        leader_id: node_number(leader),
        leader_epoch: epoch_number(partition.leader_epoch),
    })
}
