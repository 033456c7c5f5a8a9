//! `close` waits for enqueued records and returns those that were not delivered. A dropped producer still delivers.

use std::time::Duration;

use highwater_client::{ProducerRecord, SendError};
use highwater_protocol::record::BatchRecords;

use crate::support::{
    BrokerAction, FakeBroker, all_good, assert_matches, enqueue, eventually, fails, quick, record,
    send, send_error, soon, start, start_producer, start_with, succeeds, text,
};

#[tokio::test]
async fn close_waits_until_enqueued_records_are_delivered() {
    let (broker, producer) = start_with(1, |p| p.linger(Duration::from_secs(3600))).await;
    drop(enqueue(&producer, 0..10).await);
    soon(producer.close(Duration::from_secs(10))).await.unwrap();
    assert_eq!(broker.records("t", 0).len(), 10);
    let error = send_error(&producer, record(11)).await;
    assert_matches!(error, SendError::Closed);
    soon(producer.close(Duration::ZERO)).await.unwrap();
}

#[tokio::test]
async fn close_returns_the_undelivered_records_when_it_times_out() {
    let (broker, producer) = start_producer(1).await;
    let _held = broker.hold_first_produce();
    let first = producer.enqueue(record(0)).await.unwrap();
    let second = producer.enqueue(record(1)).await.unwrap();
    eventually("the first is there", || broker.produce_calls() == 1).await;
    let error = fails(producer.close(Duration::from_millis(20))).await;
    assert_eq!(error.records(), 2);
    assert!(error.may_have_committed());
    let [sent, unsent] = &error.undelivered[..] else {
        panic!("{error:?}")
    };
    assert!(sent.may_have_committed && !unsent.may_have_committed);
    let back = BatchRecords::open(unsent.batch.clone(), Default::default()).unwrap();
    let values: Vec<_> = back.iter().map(|r| text(r.unwrap().value)).collect();
    assert_eq!(values, ["1"]);
    assert!(soon(first).await.unwrap_err().may_have_committed());
    let error = soon(second).await.unwrap_err();
    assert_matches!(error, SendError::Abandoned { .. });
    assert!(!error.may_have_committed(), "{error}");
    assert_eq!(producer.buffered_bytes(), 0);
}

#[tokio::test]
async fn close_fails_sends_that_are_waiting_for_buffer_space() {
    let (broker, producer) = start_with(1, |p| p.buffer_bytes(1024)).await;
    let _held = broker.hold_first_produce();
    let zeros = |bytes: usize| ProducerRecord::new("t", vec![0; bytes]);
    let _first = producer.enqueue(zeros(300)).await.unwrap();
    let _second = producer.enqueue(zeros(300)).await.unwrap();
    let other = producer.clone();
    let waiting = tokio::spawn(async move { other.enqueue(zeros(400)).await.map(drop) });
    tokio::task::yield_now().await;
    let _ = soon(producer.close(Duration::ZERO)).await;
    assert_matches!(succeeds(waiting).await, Err(SendError::Closed));
}

#[tokio::test]
async fn enqueued_records_are_delivered_after_the_producer_and_client_are_dropped() {
    let (broker, client) = start(1).await;
    let producer = client.producer().build();
    send(&producer, record("first")).await;
    let acks = enqueue(&producer, 0..100).await;
    drop(producer);
    drop(client);
    all_good(acks).await;
    assert_eq!(broker.values(0).len(), 101);
}

#[test]
fn pending_sends_fail_instead_of_hanging_when_the_only_runtime_shuts_down() {
    let first = tokio::runtime::Runtime::new().unwrap();
    let (broker, producer, ack) = first.block_on(async {
        let broker = FakeBroker::with_topic(1).await;
        let client = succeeds(quick(&broker).own_thread(false).connect()).await;
        broker.on_produce(|_| BrokerAction::AppendAndForget);
        let producer = client.producer().build();
        let ack = producer.enqueue(record(0)).await.unwrap();
        // The outcome is only unknown after the record was sent.
        eventually("it is there", || !broker.records("t", 0).is_empty()).await;
        (broker, producer, ack)
    });
    first.shutdown_timeout(Duration::from_secs(5));
    let mut second = tokio::runtime::Builder::new_current_thread();
    second.enable_all().build().unwrap().block_on(async {
        let error = soon(ack).await.unwrap_err();
        assert!(error.may_have_committed(), "{error}");
        assert!(soon(producer.send(record(1))).await.is_err());
    });
    drop(broker);
}
