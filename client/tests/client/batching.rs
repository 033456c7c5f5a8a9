//! Adaptive batching: an idle producer sends at once, and a busy one collects records.

use std::time::Duration;

use crate::support::{
    BrokerAction, CODECS, FakeBroker, all_good, connect, enqueue, eventually, numbers, record,
    send, send_error, send_many, send_many_to, soon, start, start_producer, start_with, succeeds,
};
use highwater_client::{Acks, ProducerRecord, SendError};
use tokio::sync::oneshot;

#[tokio::test]
async fn an_idle_producer_sends_at_once_whatever_the_linger_time() {
    let (_broker, producer) = start_with(1, |p| p.linger(Duration::from_secs(3600))).await;
    let ack = send(&producer, record("x")).await;
    assert_eq!(ack.offset.unwrap().get(), 0);
}

#[tokio::test]
async fn records_accumulate_during_a_request_and_are_sent_together_after_its_response() {
    let (broker, producer) = start_producer(1).await;
    let held = broker.hold_first_produce();

    let first = producer.enqueue(record(0)).await.unwrap();
    let rest = enqueue(&producer, 1..100).await;
    eventually("the first is there", || broker.produce_calls() == 1).await;
    held.send(()).unwrap();
    soon(first).await.unwrap();
    for (n, ack) in rest.into_iter().enumerate() {
        assert_eq!(soon(ack).await.unwrap().offset.unwrap().get(), n as u64 + 1);
    }
    assert_eq!(broker.produce_calls(), 2, "all others went together");
}

#[tokio::test]
async fn full_batches_are_sent_without_waiting_for_earlier_responses() {
    let (broker, producer) = start_with(1, |p| p.batch_records(10)).await;
    let (_held, told) = oneshot::channel();
    broker.on_first_produces(vec![
        BrokerAction::Append,
        BrokerAction::AppendAndHold(told),
    ]);
    send(&producer, record(0)).await;
    let _first = producer.enqueue(record(0)).await.unwrap();
    let pending = succeeds(producer.enqueue_many("t", None, ["x"; 35])).await;
    // 35 more records: three full batches are sent, and the other five records wait for the held response.
    eventually("full batches are there", || broker.values(0).len() == 32).await;
    drop(pending);
}

#[tokio::test]
async fn batches_are_limited_by_bytes_and_by_records() {
    let (broker, client) = start(1).await;
    let producer = client.producer().batch_bytes(1000).build();
    let values: Vec<Vec<u8>> = (0..100).map(|n| vec![n; 100]).collect();
    send_many(&producer, None, &values).await;
    let records = broker.records("t", 0);
    assert_eq!(records.len(), 100);
    assert!(records.last().unwrap().batch >= 10);

    let producer = client.producer().batch_records(7).build();
    let ack = send_many(&producer, None, &values).await;
    assert_eq!(ack.records(), 100);
    let ranges: Vec<u32> = ack.ranges.iter().map(|range| range.records).collect();
    assert!(ranges.iter().all(|records| *records <= 7), "{ranges:?}");
}

#[tokio::test]
async fn records_enqueued_within_the_linger_time_are_sent_in_one_request() {
    let (broker, producer) = start_with(1, |p| p.linger(Duration::from_millis(400))).await;
    send(&producer, record(0)).await;
    let mut acks = Vec::new();
    for n in 1..20 {
        acks.push(producer.enqueue(record(n)).await.unwrap());
        tokio::task::yield_now().await;
    }
    all_good(acks).await;
    let calls = broker.produce_calls();
    assert_eq!(calls, 2, "one at once, one after the linger time");
}

#[tokio::test]
async fn a_flush_does_not_linger() {
    let (broker, producer) = start_with(1, |p| p.linger(Duration::from_secs(3600))).await;
    send(&producer, record(0)).await;
    let ack = producer.enqueue(record(1)).await.unwrap();
    soon(producer.flush()).await.unwrap();
    soon(ack).await.unwrap();
    assert_eq!(broker.values(0), ["0", "1"]);
    assert_eq!(producer.buffered_bytes(), 0);
}

#[tokio::test]
async fn with_acks_none_records_are_written_but_no_offsets_are_returned() {
    let (broker, producer) = start_with(1, |p| p.acks(Acks::None)).await;
    for n in 0..100 {
        let ack = send(&producer, record(n)).await;
        assert_eq!(ack.offset, None);
    }
    eventually("all are there", || broker.records("t", 0).len() == 100).await;
    assert_eq!(broker.values(0), numbers(100));
}

#[tokio::test]
async fn a_record_larger_than_half_the_buffer_is_refused() {
    let (_broker, producer) = start_with(1, |p| p.buffer_bytes(10_000)).await;
    let error = send_error(&producer, ProducerRecord::new("t", vec![0; 6000])).await;
    let SendError::RecordTooLarge { bytes_max, .. } = error else {
        panic!("{error:?}")
    };
    assert_eq!(bytes_max, 5000);
    send(&producer, ProducerRecord::new("t", vec![0; 4000])).await;
    assert_eq!(producer.buffered_bytes(), 0);
}

#[tokio::test]
async fn the_producer_sends_fewer_bytes_with_every_compression_codec() {
    let broker = FakeBroker::start().await;
    let client = connect(&broker).await;
    for codec in CODECS {
        let topic = codec.to_string();
        broker.topic(&topic, 1);
        let bytes = std::sync::Arc::new(std::sync::Mutex::new(0));
        let seen = std::sync::Arc::clone(&bytes);
        broker.on_produce(move |call| {
            *seen.lock().unwrap() += call.bytes;
            BrokerAction::Append
        });
        let producer = client.producer().compression(codec).build();
        let lines = vec!["the same line again and again"; 10_000];
        send_many_to(&producer, &topic, None, lines).await;
        assert_eq!(broker.records(&topic, 0).len(), 10_000);
        assert!(*bytes.lock().unwrap() < 10_000 * 29 / 2, "{codec}");
    }
}
