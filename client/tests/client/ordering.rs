//! The records of a partition are appended in the order in which they were enqueued, even if some of several requests
//! in flight fail.

use highwater_client::{ErrorCode, PartitionId, PendingAck, Producer, ProducerRecord, SendError};
use tokio::sync::oneshot;

use crate::support::{
    BrokerAction, FakeBroker, all_good, assert_matches, enqueue, eventually, numbers, record, send,
    send_error, soon, start, start_producer, start_with,
};

/// Puts every record into its own batch, so that several are in flight.
async fn one_by_one(partitions: usize) -> (FakeBroker, Producer) {
    start_with(partitions, |p| p.batch_records(1)).await
}

/// Like [`one_by_one`], but without sequence numbers, which let the broker keep the order.
async fn without_numbers() -> (FakeBroker, Producer) {
    start_with(1, |p| p.batch_records(1).idempotent(false)).await
}

async fn expect_offsets_in_order(acks: Vec<PendingAck>) {
    for (n, ack) in acks.into_iter().enumerate() {
        assert_eq!(soon(ack).await.unwrap().offset.unwrap().get(), n as u64);
    }
}

#[tokio::test]
async fn several_requests_are_in_flight_and_stay_in_order() {
    let (broker, producer) = one_by_one(1).await;
    let (held, told) = oneshot::channel();
    // The first batch is sent alone, because the broker does not know the producer yet.
    broker.on_first_produces(vec![
        BrokerAction::Append,
        BrokerAction::AppendAndHold(told),
    ]);
    let acks = enqueue(&producer, 0..200).await;
    eventually("the pipe is full", || broker.produce_calls() >= 6).await;
    held.send(()).unwrap();
    expect_offsets_in_order(acks).await;
    assert_eq!(broker.values(0), numbers(200));
}

#[tokio::test]
async fn refused_batches_are_retried_in_order() {
    let (broker, producer) = one_by_one(1).await;
    // All five batches in flight are rejected at the start, and five more calls in the middle of the stream.
    broker.on_produce(|call| match call.number {
        0..5 | 30..35 => BrokerAction::Refuse(ErrorCode::DiskFull),
        _ => BrokerAction::Append,
    });
    expect_offsets_in_order(enqueue(&producer, 0..100).await).await;
    assert_eq!(broker.values(0), numbers(100));
}

#[tokio::test]
async fn without_idempotence_refused_batches_are_retried_in_order_or_fail() {
    let (broker, producer) = without_numbers().await;
    broker.on_produce(|call| match call.number {
        0..5 | 30..35 => BrokerAction::Refuse(ErrorCode::DiskFull),
        _ => BrokerAction::Append,
    });
    let acks = enqueue(&producer, 0..100).await;
    let mut kept = Vec::new();
    for (n, ack) in acks.into_iter().enumerate() {
        match soon(ack).await {
            Ok(_) => kept.push(n.to_string()),
            Err(SendError::Overtaken { cause, .. }) => {
                assert_eq!(cause.broker_code(), Some(ErrorCode::DiskFull));
            }
            Err(other) => panic!("{other}"),
        }
    }
    assert_eq!(broker.values(0), kept, "what was acknowledged, in order");
    assert!(kept.len() >= 90, "{}", kept.len());
}

#[tokio::test]
async fn without_idempotence_a_refused_batch_fails_if_a_later_batch_was_appended() {
    let (broker, producer) = without_numbers().await;
    let busy = BrokerAction::Refuse(ErrorCode::Busy);
    broker.on_first_produces(vec![BrokerAction::Append, busy, BrokerAction::Append]);
    let mut acks = enqueue(&producer, 0..3).await.into_iter();
    soon(acks.next().unwrap()).await.unwrap();
    let error = soon(acks.next().unwrap()).await.unwrap_err();
    assert_matches!(error, SendError::Overtaken { .. });
    assert!(error.is_retriable() && !error.may_have_committed());
    assert_eq!(error.code(), "Overtaken");
    soon(acks.next().unwrap()).await.unwrap();
    assert_eq!(broker.values(0), ["0", "2"]);
}

#[tokio::test]
async fn without_idempotence_one_request_in_flight_preserves_order() {
    let (broker, client) = start(1).await;
    broker.on_produce(|call| match call.number % 3 {
        0 => BrokerAction::Refuse(ErrorCode::Busy),
        _ => BrokerAction::Append,
    });
    let builder = client.producer().batch_records(1).idempotent(false);
    let producer = builder.max_in_flight(1).build();
    all_good(enqueue(&producer, 0..60).await).await;
    assert_eq!(broker.values(0), numbers(60));
}

#[tokio::test]
async fn a_lost_connection_neither_repeats_records_nor_reorders_them() {
    let (broker, producer) = one_by_one(1).await;
    broker.on_produce(|call| match call.number {
        7 | 40 => BrokerAction::AppendAndHangUp,
        23 | 61 => BrokerAction::HangUp,
        34 | 72 => BrokerAction::HangUpAndAppendLate(3),
        _ => BrokerAction::Append,
    });
    expect_offsets_in_order(enqueue(&producer, 0..100).await).await;
    assert_eq!(broker.values(0), numbers(100));
    assert!(broker.connections() >= 7);
}

#[tokio::test]
async fn without_idempotence_a_lost_connection_may_duplicate_but_never_reorders_records() {
    let (broker, producer) = without_numbers().await;
    broker.on_produce(|call| match call.number {
        7 | 40 => BrokerAction::AppendAndHangUp,
        23 | 61 => BrokerAction::HangUp,
        _ => BrokerAction::Append,
    });
    all_good(enqueue(&producer, 0..100).await).await;
    // Without the duplicates, the log is in order. A duplicate always has a lower number.
    let mut next = 0;
    for value in broker.values(0) {
        let value: usize = value.parse().unwrap();
        assert!(value <= next, "{value} came before {next}");
        next = next.max(value + 1);
    }
    assert_eq!(next, 100);
    assert!(broker.connections() >= 5);
}

#[tokio::test]
async fn later_batches_are_not_written_before_a_batch_that_is_being_retried() {
    let (broker, producer) = start_producer(1).await;
    let errors = (0..4).map(|_| BrokerAction::Refuse(ErrorCode::NotEnoughReplicas));
    broker.on_first_produces(errors.collect());
    let first = producer.enqueue(record("0")).await.unwrap();
    let second = producer.enqueue(record("1")).await.unwrap();
    soon(second).await.unwrap();
    soon(first).await.unwrap();
    assert_eq!(broker.values(0), ["0", "1"]);
}

#[tokio::test]
async fn a_timed_out_batch_that_reaches_the_broker_after_newer_batches_is_not_appended() {
    let timeout = std::time::Duration::from_millis(300);
    let (broker, producer) = start_with(1, |p| p.batch_records(1).delivery_timeout(timeout)).await;
    // The second batch is lost with its connection and given up. It arrives after the third.
    broker.on_produce(|call| match call.number {
        1 => BrokerAction::HangUpAndAppendLate(100),
        number if number < 40 && number > 1 => BrokerAction::Refuse(ErrorCode::DiskFull),
        _ => BrokerAction::Append,
    });
    send(&producer, record(0)).await;
    let error = send_error(&producer, record(1)).await;
    assert!(error.may_have_committed(), "{error}");
    broker.on_produce(|_| BrokerAction::Append);
    for n in 2..120 {
        send(&producer, record(n)).await;
    }
    let mut expected = numbers(120);
    expected.remove(1);
    assert_eq!(broker.values(0), expected);
}

/// One task assembles requests while others enqueue records. A partition that gets new records at that moment must not
/// be added to the same request twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrently_sent_records_are_acknowledged_with_the_offsets_they_were_written_at() {
    const PARTITIONS: u32 = 64;
    const TASKS: usize = 4;
    const ROUNDS: usize = 100;
    let (broker, producer) = one_by_one(PARTITIONS as usize).await;
    let enqueuing = (0..TASKS).map(|task| {
        let producer = producer.clone();
        tokio::spawn(async move {
            let mut told = Vec::new();
            for round in 0..ROUNDS {
                let mut waiting = Vec::new();
                for partition in 0..PARTITIONS {
                    let value = format!("{task}:{round}");
                    let record = ProducerRecord::new("t", value.clone())
                        .partition(PartitionId::new(partition));
                    waiting.push((partition, value, producer.enqueue(record).await.unwrap()));
                }
                for (partition, value, ack) in waiting {
                    let offset = soon(ack).await.unwrap().offset.unwrap();
                    told.push((partition, offset.get() as usize, value));
                }
            }
            told
        })
    });
    let enqueuing: Vec<_> = enqueuing.collect();
    let mut told = Vec::new();
    for task in enqueuing {
        told.extend(task.await.unwrap());
    }
    let logs: Vec<_> = (0..PARTITIONS).map(|p| broker.values(p)).collect();
    for (partition, offset, value) in told {
        let found = &logs[partition as usize][offset];
        assert_eq!(*found, value, "at {partition}/{offset}");
    }
}
