//! FindCoordinator: which broker answers for a group or a transactional id.

use std::sync::Arc;

use highwater_cluster::controller::internal_topics::internal_topic;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::messages::{
    BrokerEndpoint, Coordinator, CreateInternalTopicRequest, FindCoordinatorRequest,
    FindCoordinatorResponse,
};
use highwater_replica::api_error::ApiError;

use super::Response;
use super::coordinated::{PARTS_MAX, in_parts};
use super::metadata::{knows_leaders, reachable_host};
use super::{Call, Handle};
use crate::service::controller::{Requester, call_controller};
use crate::service::coordinators::{find, unavailable};
use crate::service::eventual::Eventual;

impl Handle for FindCoordinatorRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let (shared, local) = (Arc::clone(call.shared), call.peer.local);
        call.later(async move {
            if self.ids.len() > PARTS_MAX {
                return Err(in_parts(&format!("more than {PARTS_MAX} ids")));
            }
            let exists = internal_topic(&shared.cluster.metadata.image(), self.kind).is_some();
            if !self.ids.is_empty() && !exists {
                // The first use of a coordinator in this cluster.
                let create = CreateInternalTopicRequest { kind: self.kind };
                call_controller(Arc::clone(&shared), create, Requester::Client, None).await?;
            }
            let image = shared.cluster.metadata.image();
            let host = |endpoint: &BrokerEndpoint| {
                reachable_host(&shared.cluster, local, endpoint.node_id, &endpoint.host)
            };
            // Another broker is still named: it may be the only way on for a client that has no other address, and the epoch
            // keeps a client from going back to an earlier coordinator.
            let withheld = (!knows_leaders(&shared.cluster)).then_some(shared.cluster.node_id);
            let coordinators = self.ids.into_iter().map(|id| {
                let found = match find(&image, self.kind, &id) {
                    Ok((broker, _)) if Some(broker.node_id) == withheld => Err(unavailable(
                        "this broker is behind or cut off, and does not know the coordinator",
                    )),
                    found => found,
                };
                respond(id, found, &host)
            });
            Ok(FindCoordinatorResponse {
                coordinators: coordinators.collect(),
            })
        })
    }
}

fn respond(
    id: String,
    found: Result<(BrokerEndpoint, LeaderEpoch), ApiError>,
    host: &dyn Fn(&BrokerEndpoint) -> String,
) -> Coordinator {
    match found {
        Ok((mut broker, epoch)) => {
            broker.host = host(&broker);
            Coordinator {
                id,
                error: ErrorCode::None,
                message: None,
                broker: Some(broker),
                epoch,
            }
        }
        Err(error) => Coordinator {
            id,
            error: error.code,
            message: Some(error.message),
            broker: None,
            epoch: LeaderEpoch::ZERO,
        },
    }
}
