//! InitProducerId: gives a producer an id, which makes its retries idempotent.

use std::sync::Arc;
use std::time::Duration;

use highwater_config::SecurityMode;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::ProducerEpoch;
use highwater_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
use highwater_protocol::principal::Principal;
use highwater_protocol::producer_owner::ProducerOwner;
use highwater_replica::api_error::ApiError;
use tokio::time::timeout;

use super::Response;
use super::{Call, Handle};
use crate::auth::caller::Caller;
use crate::service::eventual::Eventual;
use crate::shared::Shared;

/// Longest wait for an id. The producer repeats the request afterwards.
const WAIT_MAX: Duration = Duration::from_secs(20);

impl Handle for InitProducerIdRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let shared = Arc::clone(call.shared);
        let caller = Arc::clone(&call.peer.caller);
        call.later(next_id(shared, caller))
    }
}

async fn next_id(
    shared: Arc<Shared>,
    caller: Arc<Caller>,
) -> Result<InitProducerIdResponse, ApiError> {
    let serial = timeout(WAIT_MAX, shared.cluster.producer_ids.next())
        .await
        .map_err(|_| ApiError {
            code: ErrorCode::RequestTimedOut,
            message: "the controller did not assign producer ids in time; try again".to_owned(),
        })??;
    let producer_id = match &caller.principal {
        Principal::User(name) if shared.security.mode != SecurityMode::Off => {
            serial.owned_by(ProducerOwner::User(name))
        }
        _ => serial,
    };
    Ok(InitProducerIdResponse {
        producer_id,
        producer_epoch: ProducerEpoch::ZERO,
    })
}
