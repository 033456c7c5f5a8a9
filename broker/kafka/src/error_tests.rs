use super::*;

fn all() -> impl Iterator<Item = (ErrorCode, ApiKey, i16)> {
    let errors = ErrorCode::ALL.iter();
    errors.flat_map(|error| {
        let apis = ApiKey::ALL.iter();
        apis.flat_map(|api| api.versions().map(|version| (*error, *api, version)))
    })
}

#[test]
fn errors_never_map_to_the_kafka_success_code_except_coordinator_loading_in_a_heartbeat() {
    for (error, api, version) in all() {
        let hides = api == ApiKey::Heartbeat && error == ErrorCode::CoordinatorLoading;
        let is_success = error == ErrorCode::None || hides;
        assert_eq!(
            code(error, api, version) == NONE,
            is_success,
            "{error} {api:?} {version}"
        );
    }
}

/// Java's consumer throws IllegalStateException out of `poll` at other codes.
#[test]
fn fetch_returns_only_error_codes_that_the_java_consumer_handles() {
    for (error, api, version) in all().filter(|(_, api, _)| *api == ApiKey::Fetch) {
        let code = code(error, api, version);
        assert!(FETCH.contains(&code), "{error}: {code}");
        assert!(version >= 13 || code != UNKNOWN_TOPIC_ID);
        assert!(version >= 6 || code != KAFKA_STORAGE_ERROR);
    }
}

#[test]
fn share_consumers_get_error_codes_that_they_can_recover_from() {
    for &error in ErrorCode::ALL {
        let fetched = code(error, ApiKey::ShareFetch, 1);
        assert!(
            FETCH.contains(&fetched) && fetched != OFFSET_OUT_OF_RANGE,
            "{error}: {fetched}"
        );
    }
    for error in [
        ErrorCode::Busy,
        ErrorCode::QueueFull,
        ErrorCode::RequestTimedOut,
        ErrorCode::DiskFull,
    ] {
        assert_eq!(
            code(error, ApiKey::ShareGroupHeartbeat, 1),
            COORDINATOR_NOT_AVAILABLE
        );
    }
}

/// Codes that were added later end older clients.
#[test]
fn old_api_versions_never_get_error_codes_that_were_introduced_later() {
    let since = [
        (ApiKey::Produce, TRANSACTION_ABORTABLE, 11),
        (ApiKey::Produce, UNKNOWN_TOPIC_ID, 13),
        (ApiKey::Produce, PRODUCER_FENCED, i16::MAX),
        (ApiKey::Produce, KAFKA_STORAGE_ERROR, 4),
        (ApiKey::ListOffsets, OFFSET_NOT_AVAILABLE, 5),
        (ApiKey::InitProducerId, PRODUCER_FENCED, 4),
        (ApiKey::InitProducerId, TRANSACTION_ABORTABLE, 5),
        (ApiKey::InitProducerId, REQUEST_TIMED_OUT, i16::MAX),
        (ApiKey::AddPartitionsToTxn, PRODUCER_FENCED, 2),
        (ApiKey::AddPartitionsToTxn, TRANSACTION_ABORTABLE, 4),
        (ApiKey::EndTxn, PRODUCER_FENCED, 2),
        (ApiKey::EndTxn, TRANSACTION_ABORTABLE, 4),
        (ApiKey::TxnOffsetCommit, TRANSACTION_ABORTABLE, 4),
        (ApiKey::TxnOffsetCommit, COORDINATOR_LOAD_IN_PROGRESS, 2),
        (ApiKey::OffsetCommit, STALE_MEMBER_EPOCH, 9),
        (ApiKey::OffsetFetch, COORDINATOR_NOT_AVAILABLE, i16::MAX),
        (ApiKey::SyncGroup, COORDINATOR_LOAD_IN_PROGRESS, i16::MAX),
    ];
    for (error, api, version) in all() {
        let code = code(error, api, version);
        for (of, new, from) in since {
            assert!(
                api != of || code != new || version >= from,
                "{error} {api:?} {version}"
            );
        }
        // librdkafka reports it to the application, which can do nothing about it.
        assert_ne!(code, 41, "{error} {api:?}: NOT_CONTROLLER");
        // Clients report such records as delivered.
        assert_ne!(code, 46, "{error} {api:?}: DUPLICATE_SEQUENCE_NUMBER");
    }
}

/// With other codes, kafka-python 2.0 raises an exception, and Java's admin client asks the same broker for ever.
#[test]
fn a_client_gets_not_leader_or_follower_from_a_non_leader_or_when_fetching_from_a_busy_broker() {
    for (error, api) in [
        (ErrorCode::Busy, ApiKey::Fetch),
        (ErrorCode::NotLeader, ApiKey::DeleteRecords),
        (ErrorCode::NotLeader, ApiKey::OffsetForLeaderEpoch),
        (ErrorCode::NotLeader, ApiKey::DescribeProducers),
    ] {
        for version in api.versions() {
            assert_eq!(code(error, api, version), NOT_LEADER_OR_FOLLOWER, "{api:?}");
        }
    }
}
