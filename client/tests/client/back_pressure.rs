//! The size of the buffer is limited in bytes. Records that do not fit wait, or are returned to the caller.

use std::time::Duration;

use highwater_client::{PartitionId, ProducerRecord, SendError};
use tokio::sync::oneshot;

use crate::support::{
    BrokerAction, FakeBroker, assert_matches, eventually, fails, send, send_many, soon, start,
    start_with, succeeds,
};

const KIB: usize = 1 << 10;

fn record(partition: u32) -> ProducerRecord {
    ProducerRecord::new("t", vec![7; KIB]).partition(PartitionId::new(partition))
}

/// Holds the responses for partition 0 until the returned senders are dropped.
fn hold_partition_0(broker: &FakeBroker) -> Vec<super::support::Held> {
    let (holds, mut told): (Vec<_>, Vec<_>) = (0..100).map(|_| oneshot::channel()).unzip();
    broker.on_produce(move |call| match call.partition.get() {
        0 => BrokerAction::AppendAndHold(told.pop().unwrap()),
        _ => BrokerAction::Append,
    });
    holds
}

#[tokio::test]
async fn a_full_buffer_makes_senders_wait_until_records_are_acknowledged() {
    let (broker, producer) = start_with(1, |p| p.buffer_bytes(64 * KIB)).await;
    let held = hold_partition_0(&broker);
    let mut taken = 0;
    let rejected = loop {
        // At first, the producer does not know the topic.
        match producer.try_enqueue(record(0)) {
            Ok(_) => taken += 1,
            Err(rejected) if rejected.error.code() == "MetadataPending" => {
                tokio::task::yield_now().await;
            }
            Err(rejected) => break rejected,
        }
    };
    assert_matches!(rejected.error, SendError::BufferFull { .. });
    assert_eq!(*rejected.record, record(0), "it is handed back untouched");
    assert!(
        (28..=32).contains(&taken),
        "half of the buffer for one partition: {taken}"
    );
    assert!(producer.buffered_bytes() <= 64 * KIB);

    let other = producer.clone();
    let waiting = tokio::spawn(async move { other.send(record(0)).await });
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert!(!waiting.is_finished());
    drop(held);
    soon(waiting).await.unwrap().unwrap();
    eventually("the buffer is empty", || producer.buffered_bytes() == 0).await;
}

#[tokio::test]
async fn a_stalled_partition_does_not_block_sends_to_other_partitions() {
    let (broker, producer) = start_with(2, |p| p.buffer_bytes(64 * KIB)).await;
    let _held = hold_partition_0(&broker);
    send(&producer, record(1)).await;
    while producer.try_enqueue(record(0)).is_ok() {}
    for _ in 0..100 {
        send(&producer, record(1)).await;
    }
}

#[tokio::test]
async fn a_bulk_send_larger_than_the_producer_buffer_delivers_all_records() {
    let (broker, producer) = start_with(3, |p| p.buffer_bytes(32 * KIB)).await;
    let padded = |n: u32| format!("{n}{}", ".".repeat(500)).into_bytes();
    let big: Vec<Vec<u8>> = (0..2000).map(padded).collect();
    assert_eq!(send_many(&producer, None, &big).await.records(), 2000);
    let total: usize = (0..3).map(|p| broker.records("t", p).len()).sum();
    assert_eq!(total, 2000);
    eventually("the buffer is empty", || producer.buffered_bytes() == 0).await;
}

#[tokio::test]
async fn enqueue_many_reports_the_records_already_enqueued_if_it_fails_midway() {
    let (_broker, producer) = start_with(1, |p| p.buffer_bytes(32 * KIB)).await;
    let values = [vec![1; 100], vec![2; 100], vec![3; 20 * KIB], vec![4; 100]];
    let broken = fails(producer.enqueue_many("t", None, &values)).await;
    assert_matches!(broken.error, SendError::RecordTooLarge { .. });
    assert_eq!(soon(broken.enqueued.unwrap()).await.unwrap().records(), 2);
    eventually("the buffer is empty", || producer.buffered_bytes() == 0).await;
}

#[tokio::test]
async fn a_full_buffer_makes_the_producer_send_before_the_linger_time_ends() {
    let (_broker, client) = start(2).await;
    let lingering = client.producer().linger(Duration::from_secs(3600));
    let producer = lingering.buffer_bytes(16 * KIB).build();
    for _ in 0..20 {
        for partition in [0, 1] {
            let _ack = soon(producer.enqueue(record(partition))).await.unwrap();
        }
    }
    let values = vec![[7; KIB]; 50];
    let slices = values.iter().map(|value| &value[..]);
    let _pending = succeeds(producer.enqueue_many("t", None, slices)).await;
}
