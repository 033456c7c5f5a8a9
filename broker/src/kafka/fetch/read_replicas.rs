//! The preferred read replica in a response to a client that names its rack (KIP-392).

use std::collections::HashMap;
use std::sync::Arc;

use highwater_coordination::cluster_image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, TopicId};
use highwater_protocol::messages::{FetchPartitionResult, FetchRedirect};
use highwater_replica::key::Key;

use crate::shared::Shared;
use crate::shared::consumer_sessions::Asked;

/// The brokers to which one response sends its client.
pub(super) struct ReadReplicas {
    node: NodeId,
    image: Arc<ClusterImage>,
    redirects: HashMap<Key, NodeId>,
}

impl ReadReplicas {
    pub(super) fn new<'a>(
        shared: &Shared,
        redirects: impl Iterator<Item = &'a FetchRedirect>,
    ) -> Self {
        let redirects = redirects.map(|one| ((one.topic_id, one.partition), one.node_id));
        Self {
            node: shared.node_id,
            image: shared.metadata.image(),
            redirects: redirects.collect(),
        }
    }

    /// The broker from which the client should read this partition next, if it is another one.
    pub(super) fn preferred(
        &self,
        topic_id: TopicId,
        asked: &Asked,
        result: &FetchPartitionResult,
    ) -> Option<NodeId> {
        if result.error != ErrorCode::NotLeader {
            return self.redirects.get(&(topic_id, result.partition)).copied();
        }
        // After the error alone, franz-go stays with a follower unless the leader epoch has changed. It does follow a preferred
        // replica, as librdkafka does, and Java's client ignores one that comes with an error.
        let known = self
            .image
            .topic_by_id(topic_id)?
            .partition(result.partition)?;
        let knows_leader = asked.leader_epoch == Some(known.leader_epoch);
        known
            .leader
            .filter(|leader| knows_leader && *leader != self.node)
    }
}
