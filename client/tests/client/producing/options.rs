//! Every option does what it says at its smallest and largest values, and during an outage.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use highwater_client::{
    Acks, Backoff, Compression, ErrorCode, PartitionId, Partitioner, ProducerBuilder,
    ProducerRecord, SendError, TopicName,
};

use super::SHORT;
use crate::support::{
    BrokerAction, DEADLINE, all_good, assert_matches, enqueue, eventually, fails, numbers, record,
    send, send_error, send_many, soon, start, start_with, succeeds,
};

const fn pauses(pause: Duration) -> Backoff {
    Backoff {
        first: pause,
        max: pause,
    }
}

#[tokio::test]
async fn records_are_delivered_with_the_extreme_values_of_every_option() {
    let settings: &[fn(ProducerBuilder) -> ProducerBuilder] = &[
        |p| p.linger(Duration::from_nanos(1)),
        |p| p.linger(Duration::MAX),
        |p| p.linger(Duration::MAX).delivery_timeout(Duration::MAX),
        |p| p.batch_bytes(0),
        |p| p.batch_bytes(usize::MAX).buffer_bytes(usize::MAX),
        |p| p.batch_records(0),
        |p| p.batch_records(u32::MAX),
        |p| p.buffer_bytes(0),
        |p| p.max_in_flight(0),
        |p| p.max_in_flight(usize::MAX),
        |p| p.backoff(pauses(Duration::ZERO)),
        |p| p.compression(Compression::Gzip).compression_level(i32::MAX),
        |p| p.compression(Compression::Zstd).compression_level(i32::MIN),
    ];
    for setting in settings {
        let (broker, producer) = start_with(1, *setting).await;
        broker.on_first_produces(vec![
            BrokerAction::Append,
            BrokerAction::Refuse(ErrorCode::NotLeader),
        ]);
        drop(enqueue(&producer, 0..20).await);
        let all = numbers(40);
        let rest = all[20..].iter().map(String::as_str);
        drop(succeeds(producer.enqueue_many("t", None, rest)).await);
        succeeds(producer.close(Duration::MAX)).await;
        assert_eq!(broker.values(0), all);
    }
}

#[tokio::test]
async fn a_send_ends_with_an_error_if_the_times_allow_no_delivery() {
    let settings: &[fn(ProducerBuilder) -> ProducerBuilder] = &[
        |p| p.delivery_timeout(Duration::ZERO),
        |p| p.delivery_timeout(Duration::from_nanos(1)),
        |p| p.delivery_timeout(SHORT).backoff(pauses(Duration::MAX)),
    ];
    for setting in settings {
        let (broker, producer) = start_with(1, *setting).await;
        broker.on_produce(|_| BrokerAction::Refuse(ErrorCode::NotLeader));
        assert!(send_error(&producer, record("x")).await.is_retriable());
    }
}

#[tokio::test]
async fn a_transactional_producer_is_refused_a_timeout_without_end() {
    let (_broker, client) = start(1).await;
    let builder = client.transactional("billing").timeout(Duration::MAX);
    assert!(!fails(builder.build()).await.is_retriable());
}

#[tokio::test]
async fn a_record_does_not_linger_beyond_its_delivery_timeout() {
    let timeout = Duration::from_secs(1);
    let (_broker, producer) = start_with(1, |p| p.linger(DEADLINE).delivery_timeout(timeout)).await;
    send(&producer, record("at once")).await;
    send(&producer, record("lingers")).await;
}

#[tokio::test]
async fn the_records_of_a_dropped_producer_do_not_linger() {
    let patient = |p: ProducerBuilder| p.linger(Duration::MAX).delivery_timeout(Duration::MAX);
    let (_broker, producer) = start_with(1, patient).await;
    send(&producer, record("at once")).await;
    let acks = enqueue(&producer, 0..3).await;
    drop(producer);
    all_good(acks).await;
}

#[tokio::test]
async fn the_delivery_timeout_ends_sends_and_waits_for_space_while_the_broker_is_frozen() {
    for acks in [Acks::All, Acks::None] {
        let settings = |p: ProducerBuilder| p.acks(acks).delivery_timeout(SHORT);
        let (broker, producer) = start_with(1, settings).await;
        send(&producer, record("x")).await;
        broker.freeze(true);
        let begun = Instant::now();
        // More than the share of the buffer and the sockets hold.
        let large = ProducerRecord::new("t", vec![7; 1 << 20]);
        let results = soon(producer.send_all(vec![large; 40])).await;
        // The request timeout is 10 s.
        assert!(begun.elapsed() < Duration::from_secs(5), "{acks:?}");
        assert_matches!(results[39], Err(SendError::DeliveryTimedOut { .. }));
        eventually("the buffer is empty", || producer.buffered_bytes() == 0).await;
    }
}

#[tokio::test]
async fn bulk_calls_that_wait_for_space_do_not_hold_the_buffer_between_them() {
    let (broker, producer) = start_with(16, |p| p.buffer_bytes(1024)).await;
    send(&producer, record("x")).await;
    // Each call has a rest of its reservation after the first record, and needs more for the second.
    let values = [vec![1_u8], vec![2_u8; 450]];
    let call = |n: u32| send_many(&producer, Some(PartitionId::new(n)), &values);
    join_all((0..16).map(call)).await;
    assert_eq!(producer.buffered_bytes(), 0);
    assert!((0..16).all(|partition| broker.records("t", partition).len() >= 2));
}

/// Takes the key for the number of the partition, and panics if it is none.
#[derive(Debug)]
struct Literal;

impl Partitioner for Literal {
    fn pick(&self, _: &TopicName, key: Option<&[u8]>, _: u32) -> Option<PartitionId> {
        Some(str::from_utf8(key?).unwrap().parse().unwrap())
    }
}

#[tokio::test]
async fn a_faulty_partitioner_affects_only_its_own_call() {
    let (_broker, producer) = start_with(2, |p| p.partitioner(Literal)).await;
    let error = send_error(&producer, record("x").key(u32::MAX.to_string())).await;
    assert_matches!(error, SendError::UnknownPartition { partitions: 2, .. });
    let other = producer.clone();
    let panicking = tokio::spawn(async move {
        let pairs: [(&[u8], &[u8]); 2] = [(b"0", b"a"), (b"none", b"b")];
        drop(other.enqueue_many("t", None, pairs).await);
    });
    assert!(fails(panicking).await.is_panic());
    send(&producer, record("c").key("0")).await;
    assert_eq!(producer.buffered_bytes(), 0);
    succeeds(producer.close(DEADLINE)).await;
}
