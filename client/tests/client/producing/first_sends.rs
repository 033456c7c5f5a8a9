//! The first records of a topic share one look-up, which lasts for at most the delivery timeout.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use highwater_client::SendError;
use highwater_protocol::api::Api;

use super::{SHORT, once_accepted, rejection};
use crate::support::{
    DEADLINE, FakeBroker, assert_matches, connect, eventually, numbers, quick, record, send, soon,
    start, start_producer, start_with, succeeds,
};

#[tokio::test]
async fn concurrent_first_sends_share_one_request_and_keep_their_order() {
    let (broker, producer) = start_producer(1).await;
    let results = soon(join_all((0..20).map(|n| producer.send(record(n))))).await;
    assert!(results.iter().all(Result::is_ok));
    assert_eq!(broker.requests(Api::Metadata), 1);
    assert_eq!(broker.values(0), numbers(20));
}

#[tokio::test]
async fn first_sends_during_an_outage_all_end_after_one_delivery_timeout() {
    for is_frozen in [false, true] {
        let (mut broker, producer) = start_with(1, |p| p.delivery_timeout(SHORT)).await;
        if is_frozen {
            broker.freeze(true);
        } else {
            broker.stop().await;
        }
        let begun = Instant::now();
        let concurrent = join_all((0..100).map(|n| producer.send(record(n))));
        let in_one_call = producer.send_all((0..100).map(record));
        let (first, second) = soon(async { tokio::join!(concurrent, in_one_call) }).await;
        // The request timeout is 10 s.
        assert!((SHORT..Duration::from_secs(5)).contains(&begun.elapsed()));
        for result in first.into_iter().chain(second) {
            let error = result.unwrap_err();
            assert_matches!(error, SendError::Metadata { .. });
            assert!(error.is_retriable() && !error.may_have_committed());
        }
    }
}

#[tokio::test]
async fn a_first_send_waits_for_a_broker_that_starts_after_many_request_timeouts() {
    let mut broker = FakeBroker::with_topic(1).await;
    broker.stop().await;
    let builder = quick(&broker).request_timeout(Duration::from_millis(50));
    let client = builder.connect_lazily().unwrap();
    let producer = client.producer().delivery_timeout(Duration::MAX).build();
    let sending = tokio::spawn(async move { producer.send(record("x")).await });
    let has_tried_often = || client.counters().connections_failed > 40;
    eventually("it has tried often", has_tried_often).await;
    assert!(!sending.is_finished());
    broker.restart().await;
    succeeds(sending).await.unwrap();
    assert_eq!(broker.values(0), ["x"]);
}

#[tokio::test]
async fn close_ends_the_sends_that_wait_for_a_topic() {
    let (mut broker, producer) = start_with(1, |p| p.delivery_timeout(Duration::MAX)).await;
    broker.stop().await;
    let both = async { tokio::join!(biased; producer.send(record("x")), producer.close(DEADLINE)) };
    let (sent, closed) = soon(both).await;
    assert_matches!(sent, Err(SendError::Closed));
    closed.unwrap();
}

#[tokio::test]
async fn rejected_records_keep_no_tasks() {
    let (mut broker, producer) = start_producer(1).await;
    broker.stop().await;
    for n in 0..1000 {
        let error = rejection(&producer, record(n));
        assert_matches!(error, SendError::MetadataPending { .. });
    }
    let metrics = tokio::runtime::Handle::current().metrics();
    assert!(metrics.num_alive_tasks() < 20);
}

#[tokio::test]
async fn try_enqueue_reports_a_missing_topic_and_finds_it_once_it_is_created() {
    let broker = FakeBroker::start().await;
    let producer = connect(&broker).await.producer().build();
    let is_missing = || rejection(&producer, record("x")).code() == "UnknownTopic";
    eventually("the topic is reported as missing", is_missing).await;
    broker.topic("t", 1);
    succeeds(once_accepted(&producer, &record("x")).await).await;
}

#[tokio::test]
async fn short_lived_producers_begin_with_different_partitions() {
    let (_broker, client) = start(4).await;
    let mut used = BTreeSet::new();
    for _ in 0..100 {
        used.insert(
            send(&client.producer().build(), record("x"))
                .await
                .partition,
        );
    }
    assert_eq!(used.len(), 4);
}
