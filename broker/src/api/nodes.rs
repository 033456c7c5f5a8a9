//! Authenticates brokers: with `security.mode = on`, a peer needs the certificate of its node, which only the listener
//! for brokers accepts. Everything else relies on the node that Hello has named (`gate.rs`), so this is where it is proved.

use highwater_config::SecurityMode;
use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::principal::Principal;
use highwater_replica::api_error::ApiError;

use super::Peer;
use crate::shared::cluster::Cluster;
use crate::shared::security::Security;
use crate::telemetry::metrics::Metrics;

/// Checks that a peer is the node that it names, in Hello or to join the cluster. `None` asks for any id.
pub(super) fn check_claim(
    metrics: &Metrics,
    security: &Security,
    peer: &Peer,
    named: Option<NodeId>,
) -> Result<(), ApiError> {
    match (&peer.caller.principal, security.mode) {
        (Principal::Node(own), _) if named == Some(*own) => Ok(()),
        (Principal::Node(own), _) => Err(ApiError {
            code: ErrorCode::NotAuthorized,
            message: format!("the certificate of node {own} is not valid for another node"),
        }),
        (_, SecurityMode::On) => Err(not_a_broker()),
        (_, SecurityMode::Permissive) => {
            metrics.tls().unverified_brokers.inc();
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Checks every request; the connection ends after a denial.
///
/// Raft does not ask whether a sender is a member, so a removed node could lead the metadata with its certificate. It gets
/// only as far as its registration, whose error tells its operator what has happened.
pub(super) fn check_request(
    cluster: &Cluster,
    security: &Security,
    peer: &Peer,
    api: Api,
) -> Result<(), ApiError> {
    match (&peer.caller.principal, api) {
        (Principal::Node(_), Api::Hello | Api::Discover | Api::RegisterBroker) => Ok(()),
        (Principal::Node(_), _) => check_not_removed(cluster, &peer.caller.principal),
        (_, Api::Discover | Api::JoinCluster) if security.mode == SecurityMode::On => {
            Err(not_a_broker())
        }
        _ => Ok(()),
    }
}

/// Refuses the certificate of a node that was removed from the cluster.
pub(super) fn check_not_removed(cluster: &Cluster, principal: &Principal) -> Result<(), ApiError> {
    match principal {
        Principal::Node(node) if is_removed(cluster, principal) => Err(ApiError {
            code: ErrorCode::NodeRefused,
            message: format!(
                "node {node} was removed from the cluster, and its id cannot be used again"
            ),
        }),
        _ => Ok(()),
    }
}

/// Whether a certificate is that of a node that was removed from the cluster.
pub(crate) fn is_removed(cluster: &Cluster, principal: &Principal) -> bool {
    matches!(principal, Principal::Node(node) if cluster.addresses.was_removed(*node))
}

fn not_a_broker() -> ApiError {
    let message = "brokers connect to broker.listen, with the certificate of their node; cluster.seeds has to name that port";
    ApiError::new(ErrorCode::NotAuthorized, message)
}
