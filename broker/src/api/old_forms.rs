//! Serves the [old forms](highwater_protocol::old_forms) that clients and brokers of release 0.3.0 send.
//!
//! An old form becomes the request of its operation here, before any rule of access sees it. The rules and handlers of the six
//! APIs that carry old forms therefore ignore those fields. Only the metrics of requests count it under the API of its frame.

use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages as m;
use highwater_protocol::old_forms::HasOldForm;

use super::{Answer, Answered, Call, Incoming, Reply, refusal};

/// Passes a request to the handler of the operation that it asks for.
pub(super) fn answer(incoming: Incoming<'_>) -> Answer {
    match incoming.api {
        Api::DescribeSettings => incoming.decoded(or_old_form_of::<m::SetLogLevelRequest>),
        Api::Lease => incoming.decoded(or_old_form_of::<m::PeekQueueRequest>),
        Api::CheckTier => incoming.decoded(or_old_form_of::<m::FlushTierRequest>),
        Api::RecoverTier => incoming.decoded(or_old_form_of::<m::SaveCatalogRequest>),
        Api::StoreQueue => incoming.decoded(or_old_form_of::<m::RemindQueueRequest>),
        Api::Witness => incoming.decoded(or_old_form_of::<m::ProbeLinkRequest>),
        _ => super::answer(incoming),
    }
}

/// The gate is not checked again, because both APIs have the same senders and preconditions.
fn or_old_form_of<R>(call: Call<'_, R::Old>, old: R::Old) -> Answer
where
    R: HasOldForm + Answered,
    R::Old: Answered,
{
    let Some(request) = R::from_old(&old) else {
        return call.guarded(old);
    };
    if let Some(fault) = R::fault(&old) {
        return call.refuse(refusal(ErrorCode::InvalidRequest, fault));
    }
    let Call {
        shared,
        peer,
        reply,
        held,
    } = call;
    let reply = Reply::<R>::translated(move |shared, result| match result {
        Ok(response) => reply.ok(shared, R::response_to_old(response)),
        Err(refusal) => reply.refuse(shared, refusal),
    });
    let call = Call {
        shared,
        peer,
        reply,
        held,
    };
    call.guarded(request)
}
