//! Discover: how a starting broker finds its cluster.

use std::sync::atomic::Ordering;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{DiscoverRequest, DiscoverResponse};
use highwater_protocol::principal::Principal;
use highwater_replica::api_error::ApiError;

use super::Response;
use super::{Call, Handle};
use crate::service::eventual::Eventual;
use crate::shared::cluster::Cluster;
use crate::shared::membership::Membership;

impl Handle for DiscoverRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        // The brokers of the first cluster do not start while a seed belongs to another one.
        if call
            .shared
            .membership
            .is_second_cluster
            .load(Ordering::Relaxed)
        {
            let message = "it has formed a second cluster, and has stopped";
            return call.refuse(ApiError::new(ErrorCode::Busy, message));
        }
        let found = discover(
            &call.shared.cluster,
            &call.shared.membership,
            matches!(call.peer.caller.principal, Principal::Node(_)),
        );
        call.now(found)
    }
}

/// A node that has shown its certificate gets the controller's address for brokers.
fn discover(cluster: &Cluster, membership: &Membership, is_node: bool) -> DiscoverResponse {
    let image = &cluster.quorum.applied().image;
    let controller = cluster.quorum.leader().and_then(|node_id| {
        let broker = image.broker(node_id)?;
        let mut endpoint = broker.endpoint(node_id);
        if let Some(listener) = broker.for_brokers().filter(|_| is_node) {
            (endpoint.host, endpoint.port) = (listener.host.clone(), listener.port);
        }
        Some(endpoint)
    });
    DiscoverResponse {
        incarnation: membership.incarnation,
        directory: membership.directory,
        cluster_id: Some(cluster.cluster_id),
        node_id: Some(cluster.node_id),
        controller,
        quorum: cluster.identity.quorum,
    }
}
