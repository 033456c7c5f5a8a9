//! Retriable errors are retried with backoff until the delivery timeout. Other errors are not retried.

use std::time::{Duration, Instant};

use highwater_client::{ErrorCode, Producer, SendError};
use highwater_protocol::api::Api;

use crate::support::{
    BrokerAction, FakeBroker, all_good, assert_matches, connect, eventually, record, send,
    send_error, start, start_producer, start_with,
};

async fn impatient(timeout_ms: u64) -> (FakeBroker, Producer) {
    start_with(1, |p| p.delivery_timeout(Duration::from_millis(timeout_ms))).await
}

#[tokio::test]
async fn the_producer_retries_after_retriable_broker_errors() {
    let (broker, producer) = start_producer(1).await;
    broker.on_first_produces(vec![
        BrokerAction::Refuse(ErrorCode::Busy),
        BrokerAction::Refuse(ErrorCode::DiskFull),
        BrokerAction::Refuse(ErrorCode::NotEnoughReplicas),
    ]);
    let ack = send(&producer, record("x")).await;
    assert_eq!(ack.offset.unwrap().get(), 0);
    assert_eq!(broker.produce_calls(), 4);
}

#[tokio::test]
async fn a_non_retriable_broker_error_fails_the_send_at_once_with_its_error_code() {
    let (broker, producer) = start_producer(1).await;
    broker.on_first_produces(vec![BrokerAction::Refuse(ErrorCode::BatchTooLarge)]);
    let error = send_error(&producer, record("x")).await;
    assert_eq!(error.broker_code(), Some(ErrorCode::BatchTooLarge));
    assert_eq!(error.code(), "BatchTooLarge");
    assert!(!error.is_retriable() && !error.may_have_committed());
    assert_eq!(broker.produce_calls(), 1);
    send(&producer, record("x")).await;
}

#[tokio::test]
async fn a_not_leader_error_makes_the_producer_refresh_its_metadata() {
    let (broker, producer) = start_producer(1).await;
    broker.on_first_produces(vec![BrokerAction::Refuse(ErrorCode::NotLeader)]);
    send(&producer, record("x")).await;
    assert_eq!(broker.requests(Api::Metadata), 2);
}

#[tokio::test]
async fn a_recreated_topic_is_found_under_its_new_id() {
    let (broker, producer) = start_producer(1).await;
    send(&producer, record("x")).await;
    broker.topic("t", 1);
    send(&producer, record("new")).await;
    assert_eq!(broker.values(0), ["new"]);
}

#[tokio::test]
async fn a_send_to_a_deleted_topic_fails_with_unknown_topic() {
    let (broker, producer) = start_producer(1).await;
    send(&producer, record("x")).await;
    broker.delete_topic("t");
    let error = send_error(&producer, record("x")).await;
    assert_matches!(error, SendError::UnknownTopic { .. });
    assert_eq!(producer.buffered_bytes(), 0);
}

#[tokio::test]
async fn sending_to_an_unknown_topic_fails_and_succeeds_once_the_topic_is_created() {
    let broker = FakeBroker::start().await;
    let client = connect(&broker).await;
    let producer = client.producer().build();
    let error = send_error(&producer, record("x")).await;
    assert_matches!(error, SendError::UnknownTopic { .. });
    broker.topic("t", 1);
    send(&producer, record("x")).await;
}

#[tokio::test]
async fn the_delivery_timeout_ends_retries_and_reports_the_last_error() {
    let (broker, producer) = impatient(300).await;
    broker.on_produce(|_| BrokerAction::Refuse(ErrorCode::DiskFull));
    let begun = Instant::now();
    let error = send_error(&producer, record("x")).await;
    assert!(begun.elapsed() >= Duration::from_millis(300));
    let SendError::DeliveryTimedOut {
        attempts,
        may_have_committed,
        last,
        ..
    } = &error
    else {
        panic!("{error}");
    };
    assert!(*attempts > 3, "{attempts}");
    assert!(!may_have_committed);
    let last = last.as_ref().unwrap();
    assert_eq!(last.broker_code(), Some(ErrorCode::DiskFull));
    assert_eq!(producer.buffered_bytes(), 0);
}

#[tokio::test]
async fn a_request_without_a_response_fails_as_possibly_committed() {
    let (broker, producer) = impatient(300).await;
    broker.on_produce(|_| BrokerAction::AppendAndForget);
    let error = send_error(&producer, record("x")).await;
    assert!(error.may_have_committed(), "{error}");
    assert!(error.is_retriable());
    assert_eq!(broker.records("t", 0).len(), 1);
}

#[tokio::test]
async fn records_survive_a_broker_restart() {
    let (mut broker, producer) = start_producer(1).await;
    send(&producer, record("x")).await;
    broker.stop().await;
    let mut acks = Vec::new();
    for _ in 0..10 {
        acks.push(producer.enqueue(record("x")).await.unwrap());
    }
    broker.restart().await;
    all_good(acks).await;
    assert_eq!(broker.records("t", 0).len(), 11);
}

#[tokio::test]
async fn a_broker_that_stays_away_fails_records_after_the_delivery_timeout() {
    let (mut broker, producer) = impatient(200).await;
    send(&producer, record("x")).await;
    broker.stop().await;
    let error = send_error(&producer, record("x")).await;
    assert_matches!(error, SendError::DeliveryTimedOut { .. });
    eventually("the buffer is empty", || producer.buffered_bytes() == 0).await;
}

#[tokio::test]
async fn a_send_fails_permanently_if_the_broker_restarts_with_another_cluster_id() {
    let (mut broker, producer) = start_producer(1).await;
    send(&producer, record("x")).await;
    broker.stop().await;
    broker.change_cluster();
    broker.restart().await;
    let error = send_error(&producer, record("x")).await;
    assert_eq!(error.code(), "WrongCluster", "{error}");
    assert!(!error.is_retriable());
}

#[tokio::test]
async fn init_producer_id_is_retried_until_it_succeeds() {
    let (broker, producer) = start_producer(1).await;
    broker.refuse_producer_ids(ErrorCode::NotController, 3);
    send(&producer, record("x")).await;
    send(&producer, record("x")).await;
    assert_eq!(broker.requests(Api::InitProducerId), 4);
}

#[tokio::test]
async fn an_idempotent_send_fails_if_the_cluster_does_not_support_producer_ids() {
    let (broker, client) = start(1).await;
    broker.refuse_producer_ids(ErrorCode::Unsupported, 2);
    let producer = client.producer().build();
    let error = send_error(&producer, record("x")).await;
    assert_matches!(error, SendError::NoProducerId { .. });
    assert_eq!(error.broker_code(), Some(ErrorCode::Unsupported));
    assert!(!error.is_retriable() && !error.may_have_committed());
    assert_eq!(producer.buffered_bytes(), 0);
    assert!(broker.records("t", 0).is_empty());
    // Only the caller may decide to produce without idempotence.
    let producer = client.producer().idempotent(false).build();
    send(&producer, record("x")).await;
}

#[tokio::test]
async fn sends_succeed_after_the_broker_has_lost_the_producer_state() {
    let (broker, producer) = start_producer(1).await;
    send(&producer, record("x")).await;
    broker.forget_producers();
    send(&producer, record("x")).await;
    send(&producer, record("x")).await;
    assert_eq!(broker.records("t", 0).len(), 3);
}

/// Another client has used the producer's sequence numbers and later ones. The broker can no longer tell which client
/// wrote those records.
#[tokio::test]
async fn the_producer_reports_a_record_as_possibly_committed_after_a_duplicate_sequence_error() {
    let (broker, producer) = start_producer(1).await;
    broker.on_first_produces(vec![BrokerAction::Refuse(ErrorCode::DuplicateSequence)]);
    let error = send_error(&producer, record("x")).await;
    assert!(error.may_have_committed(), "{error}");
    send(&producer, record("x")).await;
    assert_eq!(broker.records("t", 0).len(), 1);
}
