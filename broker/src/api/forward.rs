//! Forward: a client's request that another broker passes on (`forwarding.rs`). It is checked again here, with the permissions
//! of the client and never with those of the broker.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use highwater_protocol::api::{AnsweredBy, Api};
use highwater_protocol::codec::Decoder;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::decode_request_header;
use highwater_protocol::messages::{ForwardRequest, ForwardResponse};
use highwater_replica::api_error::ApiError;

use super::Response;
use super::{Call, Handle, Peer, dispatch};
use crate::auth::caller::Caller;
use crate::cluster::forwarding::{RECORDS_LINK, is_wrapped};
use crate::resources::admission::Budget;
use crate::service::eventual::Eventual;
use crate::shared::Resources;

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

impl Peer {
    /// The memory budget of a connection from another broker. Forwarded records are those of clients, and must not take the
    /// memory that replication needs to acknowledge them.
    pub(crate) fn budget_as_broker(&self, resources: &Resources) -> Budget {
        match &self.client {
            Some(client) if client.name == RECORDS_LINK => resources.budgets.clients.clone(),
            _ => resources.budgets.brokers.clone(),
        }
    }
}

impl Handle for ForwardRequest {
    fn handle(self, mut call: Call<'_, Self>) -> Eventual<Response> {
        let header = decode_request_header(&mut Decoder::new(self.request.clone()));
        let api = header.ok().and_then(|header| Api::from_code(header.api));
        let Some(api) = api.filter(|api| is_wrapped(*api)) else {
            return call.refuse(invalid("brokers do not forward this request"));
        };
        let principal = match self.principal.parse() {
            Ok(principal) => principal,
            Err(error) => return call.refuse(invalid(format!("{error}"))),
        };
        let mut peer = Peer {
            remote: self.address.and_then(|address| address.parse().ok()),
            caller: Arc::new(Caller {
                principal,
                groups: self.groups.into_iter().map(Arc::from).collect(),
                is_local_administrator: self.is_local_administrator,
                proof: self.proof,
                certified: None,
            }),
            is_forwarded: true,
            ..call.peer.for_one_request()
        };
        if let Some(client) = &mut peer.client
            && api.answered_by() != AnsweredBy::Controller
        {
            // Coordinators and leaders answer it as they answer the client itself.
            client.node_id = None;
        }
        let reply = dispatch(call.shared, &mut peer, self.request, Instant::now());
        if let (Api::Produce, Eventual::Pending(pending)) = (api, &reply) {
            // Batches that are in the log no longer take memory.
            call.held = pending.held_bytes;
        }
        call.later(async move { wrap(reply.await) })
    }
}

fn wrap(response: Response) -> Result<ForwardResponse, ApiError> {
    if !response.is_empty() {
        let frame = Bytes::from(response.into_slices().concat());
        let response = frame.slice(size_of::<u32>()..);
        Ok(ForwardResponse { response })
    } else if response.closes {
        // It has failed on its worker pool, where it may have had its effects.
        let message = "the forwarded request failed, and may have been applied";
        Err(ApiError::new(ErrorCode::Internal, message))
    } else {
        Err(invalid("the request has no response"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_fails_on_its_pool_is_not_reported_as_invalid() {
        let code_of = |response| wrap(response).unwrap_err().code;
        assert_eq!(code_of(Response::closing()), ErrorCode::Internal);
        assert_eq!(code_of(Response::none()), ErrorCode::InvalidRequest);
    }
}
