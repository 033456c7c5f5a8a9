//! Records with equal keys go to the same partition, which is the one that Kafka's clients choose. Records without a
//! key are distributed over all partitions.

use highwater_client::{PartitionId, Partitioner, SendError, TopicName};
use highwater_protocol::partitioner::partition_for_key;

use crate::support::{assert_matches, record, send, send_many, soon, start_producer, start_with};

#[tokio::test]
async fn keyed_records_are_partitioned_by_the_hash_of_their_key() {
    let (broker, producer) = start_producer(7).await;
    let keys: Vec<Vec<u8>> = (0..100).map(|n| format!("key {n}").into_bytes()).collect();
    for key in &keys {
        let ack = send(&producer, record("one").key(key.clone())).await;
        assert_eq!(ack.partition, partition_for_key(key, 7));
    }
    let pairs = keys.iter().map(|key| (&key[..], &b"many"[..]));
    send_many(&producer, None, pairs).await;
    let stored = (0..7).flat_map(|partition| broker.records("t", partition));
    assert_eq!(stored.count(), 2 * keys.len());
    for partition in 0..7 {
        for record in broker.records("t", partition) {
            assert_eq!(partition_for_key(&record.key.unwrap(), 7).get(), partition);
        }
    }
}

#[tokio::test]
async fn keyless_records_sent_in_bulk_are_spread_over_all_partitions() {
    let (broker, producer) = start_with(4, |p| p.batch_records(50)).await;
    send_many(&producer, None, vec!["x"; 1000]).await;
    for partition in 0..4 {
        let count = broker.records("t", partition).len();
        assert!((150..=350).contains(&count), "{partition} has {count}");
    }
}

#[tokio::test]
async fn keyless_records_sent_one_by_one_are_spread_evenly_over_partitions() {
    let (broker, producer) = start_producer(4).await;
    for _ in 0..40 {
        send(&producer, record("x")).await;
    }
    for partition in 0..4 {
        assert_eq!(broker.records("t", partition).len(), 10);
    }
}

#[tokio::test]
async fn the_producer_adapts_to_a_topic_recreated_with_fewer_partitions() {
    let (broker, producer) = start_producer(6).await;
    send(&producer, record("x")).await;
    broker.topic("t", 2);
    let mut failed = 0;
    for n in 0..50 {
        let record = record("x").key(n.to_string());
        failed += usize::from(soon(producer.send(record)).await.is_err());
    }
    let why = "only what was on its way to a partition that is gone";
    assert!(failed <= 1, "{why}: {failed}");
}

#[tokio::test]
async fn an_explicit_partition_takes_precedence_over_the_record_key() {
    let (broker, producer) = start_producer(3).await;
    let send_to = |n| soon(producer.send(record("x").key("k").partition(PartitionId::new(n))));
    for n in [2, 0, 1] {
        let ack = send_to(n).await.unwrap();
        assert_eq!(ack.partition.get(), n);
    }
    let error = send_to(3).await.unwrap_err();
    assert_matches!(error, SendError::UnknownPartition { partitions: 3, .. });
    broker.add_partition("t");
    send_to(3).await.unwrap();
}

#[derive(Debug)]
struct Last;

impl Partitioner for Last {
    fn pick(&self, _: &TopicName, _: Option<&[u8]>, partitions: u32) -> Option<PartitionId> {
        Some(PartitionId::new(partitions - 1))
    }
}

#[tokio::test]
async fn a_custom_partitioner_chooses_the_partition() {
    let (_broker, producer) = start_with(5, |p| p.partitioner(Last)).await;
    let ack = send(&producer, record("x")).await;
    assert_eq!(ack.partition.get(), 4);
}
