//! Passes requests to the active controller, on this broker or on another one.
//!
//! A broker never forwards a request that another broker has forwarded: two brokers that each take
//! the other for the controller would send it back and forth.
//!
//! The response to a change waits until this broker has applied the change, so that the client sees
//! the change on the broker that confirmed it.

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::controller::ControllerError;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::SecurityMode;
use highwater_protocol::ids::MetadataVersion;
use highwater_protocol::messages::DescribeQuorumRequest;
use highwater_protocol::principal::Principal;
use highwater_replica::api_error::ApiError;

use crate::access::{Guarded, Permissions};
use crate::auth::caller::Origin;
use crate::controller::client::ControllerRequest;
use crate::controller::{IsAllowed, Mandate};
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::readiness::Readiness;

/// Time limit for the controller and its quorum to make a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Time limit for the controller to name its commit index.
const INDEX_TIMEOUT: Duration = Duration::from_secs(3);

/// Time limit for this broker to apply a committed change.
pub(crate) const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A client or an administrator.
    Client,
    /// A broker that reports about itself, or forwards a client's request.
    Broker,
}

/// Forwards a request that the rules have allowed. The controller checks the permissions of its origin again, on arrival and when it
/// decides.
pub(crate) fn pass_on_for<R: ControllerRequest + Guarded>(
    shared: Arc<Shared>,
    request: R,
    requester: Requester,
    origin: Origin,
) -> impl Future<Output = Result<R::Response, ApiError>>
where
    R::Response: Send + Sync,
{
    let is_restricted = shared.security.mode == SecurityMode::On
        && matches!(origin.caller.principal, Principal::User(_));
    let is_allowed = is_restricted.then(|| {
        // Weak: a turn outlives its request, and must not keep the broker open.
        let (shared, origin, request) = (Arc::downgrade(&shared), origin.clone(), request.clone());
        Box::new(move || {
            let shared = shared.upgrade();
            shared.is_some_and(|shared| Permissions::still_allow(&shared, &origin, request.clone()))
        }) as IsAllowed
    });
    let caller = Arc::clone(&origin.caller);
    let mandate = Mandate::new(caller, &shared.cluster.quorum.applied().image, is_allowed);
    mandate.govern(call_controller(shared, request, requester, Some(origin)))
}

/// Forwards a request to the controller. Without an origin, it is made on this broker's own authority.
pub(crate) async fn call_controller<R: ControllerRequest>(
    shared: Arc<Shared>,
    request: R,
    requester: Requester,
    origin: Option<Origin>,
) -> Result<R::Response, ApiError>
where
    R::Response: Send + Sync,
{
    let image = shared.cluster.metadata.image();
    check_in_force(request.since(), &image)?;
    let is_visible = request.is_visible(&image);
    let response = match requester {
        Requester::Broker => shared.cluster.controller_client.here(request).await?,
        Requester::Client => {
            let client = &shared.cluster.controller_client;
            client
                .call_for(origin.as_ref(), request, CHANGE_TIMEOUT)
                .await?
        }
    };
    if let Some(is_visible) = is_visible {
        let is_applied = |image: &ClusterImage| is_visible(&response, image);
        let catches_up = R::CATCHES_UP && requester == Requester::Client;
        until_applied(&shared.readiness, &shared.cluster, catches_up, &is_applied).await;
    }
    Ok(response)
}

fn check_in_force(since: MetadataVersion, image: &ClusterImage) -> Result<(), ApiError> {
    let in_force = image.metadata_version();
    if in_force < since {
        let what = "requests of this kind";
        let refused = ControllerError::NotInForce {
            what,
            since,
            in_force,
        };
        return Err(ApiError::new(refused.code(), refused.to_string()));
    }
    Ok(())
}

async fn until_applied(
    readiness: &Readiness,
    cluster: &Cluster,
    catches_up: bool,
    is_visible: &(dyn Fn(&ClusterImage) -> bool + Sync),
) {
    // A broker that does not serve clients yet does not wait for the change.
    if readiness.check_serves_clients().is_err() {
        return;
    }
    let metadata = &cluster.metadata;
    let within = cluster.peers.stretched(APPLY_TIMEOUT);
    let mut is_applied = metadata.wait_for(is_visible, within).await;
    if is_applied
        && catches_up
        && let Some(index) = commit_index(cluster).await
    {
        is_applied = metadata
            .wait_for(|_| metadata.index() >= index, within)
            .await;
    }
    if !is_applied {
        // The change is committed. This client's next request waits for it.
        tracing::warn!("this broker has not applied a committed metadata change in time");
    }
}

/// An index in the metadata log that covers every change that a controller has confirmed to this broker. A heartbeat
/// names one too, but its response may wait for the quorum's next round.
async fn commit_index(cluster: &Cluster) -> Option<u64> {
    let request = DescribeQuorumRequest { reserved: false };
    match cluster.controller_client.call(request, INDEX_TIMEOUT).await {
        Ok(quorum) => Some(quorum.commit_index),
        Err(refused) => {
            tracing::warn!(
                reason = refused.message,
                "this broker cannot check that its metadata is up to date"
            );
            None
        }
    }
}
