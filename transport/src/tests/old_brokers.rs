//! Requests of the APIs that release 0.3.0 lacks.

use highwater_protocol::codec::DecodeError;
use highwater_protocol::frame::decode_body;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages as m;

use super::*;
use crate::CallFault;

const SAVED: Timestamp = Timestamp::from_millis(6);

fn save(connection: Arc<Connection>) -> JoinHandle<Result<m::SaveCatalogResponse, RequestError>> {
    let request = m::SaveCatalogRequest::new(5);
    tokio::spawn(async move { connection.call(&request, PATIENCE).await })
}

#[tokio::test]
async fn an_operation_is_sent_with_its_own_api_if_the_broker_has_that() {
    let (connection, mut broker) = connect_offering(&dialer(), Api::ALL, 2).await;
    let call = save(connection);
    let (header, _) = broker.request().await;
    assert_eq!(header.api, Api::SaveCatalog.code());
    broker
        .answer(header, &m::SaveCatalogResponse::new(SAVED))
        .await;
    assert_eq!(call.await.unwrap().unwrap().catalog_time, SAVED);
}

#[tokio::test]
async fn a_broker_without_the_api_gets_the_old_form_and_must_respond_with_its_result() {
    for (result, expected) in [(Some(SAVED), Ok(SAVED)), (None, Err("MalformedAnswer"))] {
        let (connection, mut broker) = connect_offering(&dialer(), &[Api::RecoverTier], 2).await;
        let call = save(connection);
        let (header, body) = broker.request().await;
        assert_eq!(header.api, Api::RecoverTier.code());
        let old: m::ExtendedRecoverTierRequest = decode_body(body, header.version).unwrap();
        assert_eq!(old.save_within_ms, Some(5));
        let mut response = m::ExtendedRecoverTierResponse::from(m::RecoverTierResponse {
            objects: Vec::new(),
            bytes: None,
        });
        response.catalog_time = result;
        broker.answer(header, &response).await;
        let found = call.await.unwrap().map(|saved| saved.catalog_time);
        assert_eq!(found.map_err(|error| error.code()), expected);
    }
}

#[tokio::test]
async fn an_old_form_is_not_sent_in_a_version_that_would_drop_the_operation() {
    let (connection, _broker) = connect_offering(&dialer(), &[Api::RecoverTier], 1).await;
    let error = save(connection).await.unwrap().unwrap_err();
    assert!(
        matches!(error, RequestError::NoCommonVersion { .. }),
        "{error}"
    );
}

#[test]
fn a_failure_is_classified_the_same_way_for_apis_with_and_without_a_released_key() {
    let classes = |error: &RequestError| {
        let outcome = (error.is_retriable(), error.may_have_committed());
        let kind = (error.is_timed_out(), error.has_no_common_version());
        (error.code(), outcome, kind)
    };
    for fault in [
        CallFault::NotSent(PATIENCE),
        CallFault::TimedOut(PATIENCE),
        CallFault::MalformedAnswer(DecodeError::Utf8),
        CallFault::NoCommonVersion,
    ] {
        let released = RequestError::of_call("a:1".into(), Api::Witness, fault.clone());
        let later = RequestError::of_call("a:1".into(), Api::ProbeLink, fault);
        assert!(!matches!(released, RequestError::Call { .. }));
        assert!(later.to_string().starts_with("ProbeLink to a:1 failed"));
        assert_eq!(classes(&later), classes(&released));
    }
}
