//! Gets past a broker that is behind or cut off. It names no leaders, but still the other brokers.

use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{MetadataRequest, MetadataResponse, PartitionMetadata};
use highwater_transport::Connection;
use tokio::time::timeout;

use crate::client::ClientCore;
use crate::error::RequestError;

/// Time limit of a request; then another broker is asked.
const RESPONSE_WITHIN: Duration = Duration::from_millis(500);

/// Time limit for asking the others. Without a quorum no broker knows the leaders, and tools still need a response.
const DETOUR_MAX: Duration = Duration::from_secs(1);

/// Whether another broker may know more: this one says so, or misses a topic and has no controller to refer to.
fn is_in_doubt(response: &MetadataResponse) -> bool {
    response.topics.iter().any(|topic| {
        let is_missing = topic.error == ErrorCode::UnknownTopicOrPartition;
        let mut partitions = topic.partitions.iter();
        (is_missing && response.controller.is_none())
            || partitions.any(PartitionMetadata::is_leader_unknown)
    })
}

impl ClientCore {
    /// The response of a broker that knows the leaders, or else the first one, with its broker. Brokers in `last` are asked
    /// after the others.
    pub(crate) async fn ask_for_metadata(
        &self,
        request: &MetadataRequest,
        last: Vec<NodeId>,
    ) -> Result<(NodeId, MetadataResponse), RequestError> {
        let (node, response) = self.ask_until(request, |_| false, last).await?;
        if !is_in_doubt(&response) {
            return Ok((node, response));
        }
        self.take_over_addresses(&response);
        let detour = timeout(DETOUR_MAX, self.ask_the_others(request, node));
        if let Ok(Some(better)) = detour.await {
            return Ok(better);
        }
        // The broker that was asked last may hang, and must not get the next request.
        if let Some(connection) = self.brokers.live(node) {
            self.brokers.prefer(connection);
        }
        Ok((node, response))
    }

    /// Asks each other broker once, until one is not in doubt.
    async fn ask_the_others(
        &self,
        request: &MetadataRequest,
        first: NodeId,
    ) -> Option<(NodeId, MetadataResponse)> {
        let mut tried = vec![first];
        loop {
            let other = self.brokers.any(&tried).await.ok()?;
            let node = other.node_id();
            if tried.contains(&node) {
                return None;
            }
            tried.push(node);
            if let Ok(response) = other.call(request, RESPONSE_WITHIN).await
                && !is_in_doubt(&response)
            {
                return Some((node, response));
            }
        }
    }

    /// Asks for the addresses of the brokers, if the client has only those of its seeds. Returns whether it has got them.
    pub(crate) async fn learn_brokers(&self, connection: &Connection) -> bool {
        if self.metadata.has_response() {
            return false;
        }
        let topics = Some(Vec::new());
        let request = MetadataRequest { topics };
        let Ok(response) = connection.call(&request, RESPONSE_WITHIN).await else {
            return false;
        };
        self.take_over(&response);
        true
    }
}
