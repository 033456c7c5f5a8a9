//! The six APIs that have an old form. Their vectors have the same values as those of the old forms, which are in version 2.

use highwater_protocol::api::{Api, Request};
use highwater_protocol::api_key::ApiKey;
use highwater_protocol::codec::{ApiVersion, Decoder, Wire};
use highwater_protocol::frame::{
    LENGTH_BYTES, REQUEST_HEADER_BYTES, RESPONSE_HEADER_BYTES, decode_body,
};
use highwater_protocol::messages as m;
use highwater_protocol::old_forms::{HasOldForm, SINCE};

use super::messages::check;
use super::{snake_case, vector};

fn body<T: Wire>(api: Api, side: &str, version: ApiVersion, header_bytes: usize) -> T {
    let file = vector(&format!("{}_{side}_v{}", snake_case(api.name()), version.0));
    let body = file.slice(LENGTH_BYTES + header_bytes..);
    decode_body(Decoder::new(body), version).unwrap()
}

fn old_request<R: HasOldForm>(version: ApiVersion) -> R::Old {
    body(
        <R::Old as Request>::API,
        "request",
        version,
        REQUEST_HEADER_BYTES,
    )
}

fn old_result<R: HasOldForm>() -> Option<R::Response> {
    R::response_from_old(body(
        <R::Old as Request>::API,
        "response",
        SINCE,
        RESPONSE_HEADER_BYTES,
    ))
}

fn check_both_forms<R: HasOldForm>(response: impl Fn() -> Option<R::Response>) {
    let request = R::from_old(&old_request::<R>(SINCE)).unwrap();
    check(R::API.code().into(), &request, &response().unwrap());

    let sent = request.to_old();
    assert_eq!((R::fault(&sent), sent.sender()), (None, request.sender()));
    assert_eq!(R::from_old(&sent), Some(request));
    let answered = R::response_to_old(response().unwrap());
    assert_eq!(R::response_from_old(answered), response());
    assert_eq!(R::from_old(&old_request::<R>(ApiVersion(1))), None);

    // A broker checks these properties only for the API of the frame.
    let (new, old) = (R::API, <R::Old as Request>::API);
    assert_eq!((new.asked_by(), new.needs()), (old.asked_by(), old.needs()));
    assert_eq!(R::OLD_FORM.map(|form| form.api), Some(old));
}

#[test]
fn each_old_form_converts_to_the_vector_of_its_own_api_and_back() {
    check_both_forms::<m::SetLogLevelRequest>(old_result::<m::SetLogLevelRequest>);
    check_both_forms::<m::PeekQueueRequest>(old_result::<m::PeekQueueRequest>);
    check_both_forms::<m::FlushTierRequest>(old_result::<m::FlushTierRequest>);
    check_both_forms::<m::SaveCatalogRequest>(old_result::<m::SaveCatalogRequest>);
    check_both_forms::<m::RemindQueueRequest>(old_result::<m::RemindQueueRequest>);
    // The vector of Witness responds to a ping, so the probe comes from the request.
    assert_eq!(old_result::<m::ProbeLinkRequest>(), None);
    check_both_forms::<m::ProbeLinkRequest>(|| {
        let probe = old_request::<m::ProbeLinkRequest>(SINCE).probe?;
        Some(m::ProbeLinkResponse { probe })
    });
}

#[test]
fn later_apis_have_ascending_numbers_and_never_join_the_released_enum() {
    assert_eq!(ApiKey::ALL.len(), 93, "a new row belongs in `later`");
    let later = &Api::ALL[ApiKey::ALL.len()..];
    assert!(
        later
            .iter()
            .all(|api| ApiKey::from_code(api.code()).is_none())
    );
    assert!(Api::ALL.is_sorted_by_key(|api| api.code()));
}
