//! Finds the partitions that this broker leads, for requests.

use std::sync::Arc;

use arc_swap::ArcSwap;
use highwater_cluster::metadata::image::{BrokerImage, ClusterImage};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch, NodeId};

use crate::api_error::ApiError;
use crate::key::Key;
use crate::partition::Partition;
use crate::partitions::{Hosted, Partitions, not_leader};

/// Finds partitions that this broker leads, or the reason why it cannot serve them.
#[derive(Debug, Clone, Copy)]
pub struct Leaders<'a> {
    /// This broker.
    pub node: NodeId,
    /// All replicas of this broker.
    pub partitions: &'a Partitions,
    /// The metadata that this broker has applied to its replicas.
    pub image: &'a ArcSwap<ClusterImage>,
}

impl Leaders<'_> {
    /// The partition, if this broker leads it. If the client names a leader epoch, it must be the current
    /// one.
    ///
    /// # Errors
    /// The reason for the client, which may have to ask another broker.
    pub fn find(&self, key: Key, epoch: Option<LeaderEpoch>) -> Result<Arc<Partition>, ApiError> {
        // Clone the partition, so that the map is not locked while the partition is: an append that waits for
        // the disk must delay only its own partition.
        match self.partitions.get(key) {
            Some(Hosted::Online(found)) => {
                // The controller replaces the leader of an offline log at once, whatever its lease says.
                let is_replaced = found.is_offline();
                let Some(now) = found.leads_in().filter(|_| !is_replaced) else {
                    return Err(match found.offline_reason() {
                        // The deletion is published, and confirmed to its client, before the replicas are removed.
                        _ if self.image.load().was_deleted(key.0) => self.absent(key),
                        Some(reason) => offline(key, &reason),
                        None => not_leader(&found),
                    });
                };
                let Some(known) = epoch else {
                    return Ok(found);
                };
                let code = match known.cmp(&now) {
                    std::cmp::Ordering::Equal => return Ok(found),
                    std::cmp::Ordering::Less => ErrorCode::FencedLeaderEpoch,
                    std::cmp::Ordering::Greater => ErrorCode::UnknownLeaderEpoch,
                };
                let message = format!("leader epoch is {now}, the request says {known}");
                Err(ApiError { code, message })
            }
            Some(Hosted::Offline(reason) | Hosted::Waiting(reason)) => Err(offline(key, &reason)),
            None => Err(self.absent(key)),
        }
    }

    /// Why this broker has no replica of the partition.
    fn absent(&self, (topic_id, partition): Key) -> ApiError {
        let image = self.image.load();
        let (code, message) = match image.topic_by_id(topic_id) {
            None => (
                ErrorCode::UnknownTopicId,
                format!("there is no topic with id {topic_id}"),
            ),
            Some(topic) => match topic.partition(partition) {
                Some(image) if !image.replicas.contains(&self.node) => (
                    ErrorCode::NotLeader,
                    format!("partition {partition} of topic {topic_id} is led by another broker"),
                ),
                Some(_) | None => (
                    ErrorCode::UnknownTopicOrPartition,
                    format!("topic {topic_id} has no partition {partition}"),
                ),
            },
        };
        ApiError { code, message }
    }

    /// Whether this is the broker epoch of a broker in the cluster.
    pub(crate) fn is_registered(&self, node: NodeId, epoch: BrokerEpoch) -> bool {
        let image = self.image.load();
        image.broker(node).and_then(BrokerImage::epoch) == Some(epoch)
    }
}

fn offline((topic_id, partition): Key, reason: &str) -> ApiError {
    ApiError {
        code: ErrorCode::PartitionOffline,
        message: format!("partition {partition} of topic {topic_id} is offline: {reason}"),
    }
}
