//! Passes a client's request on to another broker, together with its caller. `api/forward.rs` receives it.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::api::{AnsweredBy, Api, AskedBy, Request};
use highwater_protocol::codec::{ApiVersion, Decoder};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{
    decode_body, decode_error_message, decode_response_header, encode_request,
};
use highwater_protocol::ids::{CorrelationId, NodeId};
use highwater_protocol::messages::ForwardRequest;
use highwater_transport::RequestError;

use crate::auth::caller::Origin;
use crate::cluster::peers::Peers;

/// The name in the Hello of a connection on which a broker forwards the records of its clients.
pub(crate) const RECORDS_LINK: &str = "forwarded records";

/// Whether a broker wraps the requests of this API when it passes them on: those for the controller, the changes that the
/// admin endpoint asks of coordinators and leaders, and the records that arrive over HTTP.
pub(crate) const fn is_wrapped(api: Api) -> bool {
    use Api::{
        AbortHangingTransaction, AbortTransaction, AlterQueue, CallRegistry, DeleteGroups,
        JoinCluster, OffsetCommit, Produce,
    };
    matches!(
        (api.asked_by(), api.answered_by()),
        (AskedBy::Clients, AnsweredBy::Controller)
    ) || matches!(
        api,
        JoinCluster
            | OffsetCommit
            | DeleteGroups
            | AlterQueue
            | CallRegistry
            | AbortTransaction
            | AbortHangingTransaction
            | Produce
    )
}

/// Sends a request to a node. If it has an origin, the node applies the permissions of that caller.
pub(crate) async fn forward<R: Request + Sync>(
    peers: &Peers,
    node: NodeId,
    origin: Option<&Origin>,
    request: &R,
    timeout: Duration,
) -> Result<R::Response, RequestError> {
    let encode = |version| encode_request(request, version, CorrelationId::ZERO);
    let Some(origin) = origin else {
        return peers.call(node, request, timeout).await;
    };
    let (body, version) = call_wrapped(peers, node, origin, R::API, &encode, timeout).await?;
    decode_body(body, version).map_err(malformed)
}

/// The body of the response and its version.
async fn call_wrapped(
    peers: &Peers,
    node: NodeId,
    origin: &Origin,
    api: Api,
    encode: &(dyn Fn(ApiVersion) -> Vec<Bytes> + Sync),
    timeout: Duration,
) -> Result<(Decoder, ApiVersion), RequestError> {
    let caller = &origin.caller;
    let (lowest, mut version) = api.versions();
    loop {
        let frame = encode(version).concat();
        let wrapped = ForwardRequest {
            principal: caller.principal.to_string(),
            groups: caller.groups.iter().map(ToString::to_string).collect(),
            is_local_administrator: caller.is_local_administrator,
            proof: caller.proof.clone(),
            address: origin.address.map(|address| address.to_string()),
            request: Bytes::from(frame).slice(size_of::<u32>()..),
        };
        let response = peers.call(node, &wrapped, timeout).await?;
        let mut input = Decoder::new(response.response);
        let code = decode_response_header(&mut input).map_err(malformed)?.error;
        if code == ErrorCode::None {
            return Ok((input, version));
        }
        let message = decode_error_message(input).map_err(malformed)?;
        if code != ErrorCode::UnsupportedVersion || version <= lowest {
            return Err(RequestError::Refused { code, message });
        }
        // That node has an older build.
        version.0 -= 1;
    }
}

fn malformed(error: impl fmt::Display) -> RequestError {
    RequestError::Refused {
        code: ErrorCode::Internal,
        message: format!("the response to a forwarded request is malformed: {error}"),
    }
}
