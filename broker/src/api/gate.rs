//! Enforces the preconditions of every API: the permitted senders, and the required state of the
//! broker.
//!
//! A broker may send reports only about itself, that is, about the node that it named in Hello.
//! With security on, `nodes.rs` has proved that name; otherwise these checks only catch mistakes,
//! delayed messages and messages on the wrong connection.

use highwater_protocol::api::{AnsweredBy, Api, AskedBy, Needs};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_replica::api_error::ApiError;

use super::Peer;
use crate::api::login;
use crate::resources::clock::Clock;
use crate::shared::cluster::Cluster;
use crate::shared::readiness::Readiness;
use crate::shared::security::Security;

/// Whether the state of the client's login allows this API. The connection ends after a denial.
pub(super) fn check_login(
    clock: &Clock,
    cluster: &Cluster,
    security: &Security,
    api: Api,
    peer: &Peer,
) -> Result<(), ApiError> {
    let message = match api {
        Api::Hello | Api::Authenticate => return Ok(()),
        _ if login::is_required(security, peer) => {
            format!("{api} needs a login or a client certificate: security.mode is on")
        }
        // The connection looks at intervals, which costs these two nothing.
        Api::Produce | Api::Fetch => return Ok(()),
        _ if peer.login.has_ended(clock, cluster) => {
            "the password of this connection was changed or removed, or its token has expired"
                .to_owned()
        }
        _ => return Ok(()),
    };
    Err(ApiError::new(ErrorCode::AuthenticationRequired, message))
}

/// Whether this API may be used now by a peer that has said Hello, as the broker `node` or as a
/// client.
pub(super) fn check(readiness: &Readiness, api: Api, node: Option<NodeId>) -> Result<(), ApiError> {
    match (api.asked_by(), node) {
        (AskedBy::Both, _) | (AskedBy::Clients, None) | (AskedBy::Brokers, Some(_)) => {}
        // The controller receives it from the broker that forwards it.
        (AskedBy::Clients, Some(_)) if api.answered_by() == AnsweredBy::Controller => {}
        (AskedBy::Clients, Some(node)) => {
            return Err(refused(format!(
                "{api} is for clients only, but node {node} has opened this connection"
            )));
        }
        (AskedBy::Brokers, None) => {
            return Err(refused(format!(
                "{api} is for brokers of the cluster only, but Hello named no node"
            )));
        }
    }
    match api.needs() {
        Needs::Recovery if node.is_none() => readiness.check_serves_clients(),
        Needs::Nothing | Needs::Hello | Needs::Recovery => Ok(()),
    }
}

/// Checks that a request comes from the broker that it names as its sender. `node` is the node that
/// Hello named.
pub(super) fn check_sender(node: Option<NodeId>, named: NodeId) -> Result<(), ApiError> {
    match node {
        Some(node) if node == named => Ok(()),
        Some(node) => Err(refused(format!(
            "the request is from node {named}, but node {node} has opened this connection"
        ))),
        None => Err(refused(format!(
            "the request is from node {named}, but Hello named no node"
        ))),
    }
}

fn refused(message: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

#[cfg(test)]
#[path = "gate_tests.rs"]
mod tests;
