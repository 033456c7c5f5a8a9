//! Passes a client's request on to another broker, together with its caller. `api/forward.rs` receives it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::api_key::{AnsweredBy, ApiKey, AskedBy, Request};
use highwater_protocol::codec::{ApiVersion, Decoder};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{
    decode_body, decode_error_message, decode_response_header, encode_request,
};
use highwater_protocol::ids::{CorrelationId, NodeId};
use highwater_protocol::messages::ForwardRequest;
use highwater_replica::refusal::Refusal;
use highwater_transport::RequestError;

use crate::access::Origin;
use crate::peers::Peers;

/// Whether a broker wraps the requests of this API when it passes them on: those for the controller, and the changes that the
/// admin endpoint asks of coordinators and leaders.
pub(crate) const fn is_wrapped(api: ApiKey) -> bool {
    use ApiKey::{
        AbortHangingTransaction, AbortTransaction, DeleteGroups, JoinCluster, OffsetCommit,
    };
    matches!(
        (api.asked_by(), api.answered_by()),
        (AskedBy::Clients, AnsweredBy::Controller)
    ) || matches!(
        api,
        JoinCluster | OffsetCommit | DeleteGroups | AbortTransaction | AbortHangingTransaction
    )
}

/// Sends the request of `origin` to a node, which applies the rights of that caller.
pub(crate) async fn forward<R: Request>(
    peers: &Arc<Peers>,
    node: NodeId,
    origin: &Origin,
    request: &R,
    timeout: Duration,
) -> Result<R::Response, RequestError> {
    let caller = &origin.caller;
    let (lowest, mut version) = R::API.versions();
    loop {
        let frame = encode_request(request, version, CorrelationId::ZERO).concat();
        let wrapped = ForwardRequest {
            principal: caller.principal.to_string(),
            groups: caller.groups.iter().map(ToString::to_string).collect(),
            is_local_administrator: caller.is_local_administrator,
            proof: caller.proof.clone(),
            address: origin.address.map(|address| address.to_string()),
            request: Bytes::from(frame).slice(size_of::<u32>()..),
        };
        let answer = match peers.call(node, &wrapped, timeout).await {
            // The build of that node has no rules, and no wrapper.
            Err(RequestError::NoCommonVersion { .. }) => {
                return peers.call(node, request, timeout).await;
            }
            answer => answer?,
        };
        match unwrapped::<R>(answer.response, version) {
            // That node has an older build.
            Err(refusal) if refusal.code == ErrorCode::UnsupportedVersion && version > lowest => {
                version.0 -= 1;
            }
            result => {
                return result
                    .map_err(|Refusal { code, message }| RequestError::Refused { code, message });
            }
        }
    }
}

/// The response in a frame without its length.
fn unwrapped<R: Request>(frame: Bytes, version: ApiVersion) -> Result<R::Response, Refusal> {
    let malformed = |error| Refusal {
        code: ErrorCode::Internal,
        message: format!("the response to a forwarded request is malformed: {error}"),
    };
    let mut input = Decoder::new(frame);
    match decode_response_header(&mut input).map_err(malformed)?.error {
        ErrorCode::None => decode_body(input, version).map_err(malformed),
        code => Err(Refusal {
            code,
            message: decode_error_message(input).map_err(malformed)?,
        }),
    }
}
