//! A batch or a request that is too large is divided. Only a single record can be too large.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use highwater_broker::EmbeddedBroker;
use highwater_client::{
    Acks, Client, Compression, ErrorCode, NewTopic, PartitionId, ProducerRecord, Timestamp,
};

use crate::support::{
    BrokerAction, CODECS, DEADLINE, FakeBroker, all_good, connect, eventually, fails, read_rest,
    reader_to_end, record, send, send_many, soon, start, start_producer, start_with, succeeds,
    text,
};

/// Distinct values of 100 bytes.
fn values(count: u64) -> Vec<String> {
    let value = |n: u64| format!("{:0100x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    (0..count).map(value).collect()
}

/// Refuses larger batches. Returns the number of errors that it has sent.
fn limit_batches(broker: &FakeBroker, bytes_max: usize) -> Arc<AtomicUsize> {
    let errors = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&errors);
    broker.on_produce(move |call| {
        if call.bytes <= bytes_max {
            return BrokerAction::Append;
        }
        counted.fetch_add(1, Ordering::SeqCst);
        BrokerAction::Refuse(ErrorCode::BatchTooLarge)
    });
    errors
}

#[tokio::test]
async fn the_records_of_a_batch_that_is_too_large_are_delivered_in_order_with_their_offsets() {
    let values = values(1000);
    for codec in CODECS.into_iter().chain([Compression::None]) {
        let (broker, producer) = start_with(1, |p| p.compression(codec).batch_records(400)).await;
        let errors = limit_batches(&broker, 2000);
        send(&producer, record(&values[0])).await;
        let mut acks = Vec::new();
        for value in &values[1..] {
            acks.push(succeeds(producer.enqueue(record(value))).await);
        }
        for (offset, ack) in (1_u64..).zip(acks) {
            assert_eq!(succeeds(ack).await.offset.unwrap().get(), offset, "{codec}");
        }
        assert_eq!(broker.values(0), values);
        assert!(errors.load(Ordering::SeqCst) > 0, "{codec}");
        assert_eq!(producer.buffered_bytes(), 0);
    }
}

#[tokio::test]
async fn after_a_limit_was_lowered_only_the_first_batches_are_refused() {
    let (broker, producer) = start_producer(1).await;
    let values = values(1000);
    let all = || values.iter().map(String::as_str);
    send_many(&producer, None, all()).await;
    let errors = limit_batches(&broker, 10_000);
    let mut next = 1000;
    for range in send_many(&producer, None, all()).await.ranges {
        assert_eq!(range.first_offset.unwrap().get(), next);
        next += u64::from(range.records);
    }
    assert_eq!(next, 2000);
    let first = errors.load(Ordering::SeqCst);
    assert!((1..=5).contains(&first), "{first}");
    send_many(&producer, None, all()).await;
    assert_eq!(errors.load(Ordering::SeqCst), first);
}

#[tokio::test]
async fn only_the_record_that_is_too_large_by_itself_fails() {
    for is_idempotent in [true, false] {
        let (broker, producer) = start_with(1, |p| p.idempotent(is_idempotent)).await;
        limit_batches(&broker, 2000);
        send(&producer, record("first")).await;
        let mut values = values(50);
        values[20] = "x".repeat(3000);
        let all = values.iter().map(String::as_str);
        drop(succeeds(producer.enqueue_many("t", None, all)).await);
        let error = fails(producer.close(DEADLINE)).await;
        assert_eq!(error.records(), 1);
        values.remove(20);
        assert_eq!(broker.values(0)[1..], values[..]);
    }
}

#[tokio::test]
async fn a_bulk_call_counts_the_parts_of_a_batch_separately() {
    let (broker, producer) = start_producer(1).await;
    limit_batches(&broker, 2000);
    let large = "x".repeat(3000);
    let pending = succeeds(producer.enqueue_many("t", None, ["a", large.as_str(), "b", "c"])).await;
    let settled = soon(pending.settle()).await;
    assert_eq!((settled.acknowledged, settled.failed), (3, 1));
    assert_eq!(settled.first_error.unwrap().code(), "BatchTooLarge");
    succeeds(producer.close(DEADLINE)).await;
}

#[tokio::test]
async fn a_transaction_with_a_batch_that_is_too_large_is_committed() {
    let (broker, client) = start(1).await;
    limit_batches(&broker, 2000);
    let mut producer = succeeds(client.transactional("billing").build()).await;
    let values = values(200);
    let transaction = succeeds(producer.begin()).await;
    let all = values.iter().map(String::as_str);
    drop(succeeds(transaction.enqueue_many("t", None, all)).await);
    succeeds(transaction.commit()).await;
    let read = read_rest(&mut reader_to_end(&client).await).await;
    let read: Vec<String> = read.iter().map(|r| text(r.value.as_deref())).collect();
    assert_eq!(read, values);
}

#[tokio::test]
async fn requests_are_kept_below_the_frame_limit_of_the_broker() {
    for acks in [Acks::All, Acks::None] {
        let broker = FakeBroker::with_topic(8).await;
        broker.limit_frames(20_000);
        let client = connect(&broker).await;
        let producer = client.producer().acks(acks).max_in_flight(1).build();
        // Each of these fits into a request, but not together with another.
        let mut pending = Vec::new();
        for partition in 0..8 {
            let large = ProducerRecord::new("t", vec![7; 15_000]);
            let large = large.partition(PartitionId::new(partition));
            pending.push(succeeds(producer.enqueue(large)).await);
        }
        all_good(pending).await;
        let values = values(1000);
        let all = values.iter().map(String::as_str);
        send_many(&producer, Some(PartitionId::new(0)), all).await;
        eventually("all are there", || broker.values(0).len() == 1001).await;
        assert_eq!(broker.values(0)[1..], values[..]);
        let error = fails(producer.send(ProducerRecord::new("t", vec![7; 30_000]))).await;
        assert_eq!(error.code(), "FrameTooLarge");
    }
}

#[tokio::test]
async fn a_real_broker_stores_divided_batches_with_their_keys_headers_and_timestamps() {
    let broker = succeeds(EmbeddedBroker::start()).await;
    let client = succeeds(Client::connect(broker.address().to_string())).await;
    let topic = NewTopic::new("t").partitions(1);
    let topic = topic.config("max.message.bytes", "4096");
    succeeds(client.admin().create_topic(topic)).await;
    let base = highwater_client::moment::now().millis();
    let numbered = |(n, value): (i64, String)| {
        let record = ProducerRecord::new("t", value).key(n.to_string());
        let record = record.header("n", n.to_string());
        record.timestamp(Timestamp::from_millis(base - n))
    };
    let sent: Vec<ProducerRecord> = (0_i64..).zip(values(200)).map(numbered).collect();
    let producer = client.producer().build();
    for result in soon(producer.send_all(sent.clone())).await {
        result.unwrap();
    }
    let read = read_rest(&mut reader_to_end(&client).await).await;
    assert_eq!(read.len(), sent.len());
    for (read, sent) in read.iter().zip(&sent) {
        assert_eq!(read.key.as_deref(), sent.key_bytes());
        assert_eq!(read.value.as_deref(), sent.value_bytes());
        assert_eq!(Some(read.timestamp), sent.chosen_timestamp());
        assert!(read.headers.iter().eq(sent.headers()));
    }
}
