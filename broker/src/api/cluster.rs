//! `DescribeCluster`: the brokers and the state of the cluster. The controller responds if it can, and otherwise this broker does,
//! from its own metadata.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::controller::quorum_members::Members;
use highwater_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use highwater_replica::api_error::ApiError;

use super::Response;
use super::metadata::reachable_host;
use super::{Call, Handle};
use crate::controller::describe_cluster;
use crate::service::controller::Requester;
use crate::service::eventual::Eventual;
use crate::shared::Shared;

/// Time limit for the controller's response, which adds last heartbeats and disk space.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

impl Handle for DescribeClusterRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let (shared, local) = (Arc::clone(call.shared), call.peer.local);
        let requester = call.peer.requester();
        call.later(describe(shared, local, requester, self))
    }
}

/// Asks the controller, and answers from this broker's metadata if there is no controller.
pub(crate) async fn describe(
    shared: Arc<Shared>,
    local: Option<SocketAddr>,
    requester: Requester,
    request: DescribeClusterRequest,
) -> Result<DescribeClusterResponse, ApiError> {
    if requester == Requester::Broker {
        return shared.cluster.controller_client.here(request).await;
    }
    let outcome = shared
        .cluster
        .controller_client
        .call(request.clone(), CONTROLLER_TIMEOUT)
        .await;
    let mut response = match outcome {
        Ok(response) => response,
        Err(_) => {
            let applied = shared.cluster.quorum.applied();
            let (voters, learners) = shared.cluster.quorum.members();
            let members = Members { voters, learners };
            let mut described = describe_cluster(&applied.image, &members, None, 0, &request);
            described.controller_id = None;
            described
        }
    };
    // The metadata lacks the id on a broker that has just joined, and on one that is still forming the cluster.
    response.cluster_id = shared.cluster.cluster_id;
    for broker in &mut response.brokers {
        broker.host = reachable_host(&shared.cluster, local, broker.node_id, &broker.host);
    }
    Ok(response)
}
