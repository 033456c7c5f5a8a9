//! A long-lived producer follows the changes of a topic, also when another handle of its client has seen them first.

use highwater_client::{Acks, PartitionId, Producer, SendError};
use highwater_protocol::partitioner::partition_for_key;

use super::{once_accepted, rejection};
use crate::support::{
    FakeBroker, assert_matches, connect, eventually, fails, record, send, send_error, start,
    start_producer, succeeds,
};

async fn expect_keys_to_be_spread_over(producer: &Producer, partitions: u32) {
    for n in 0..20 {
        let key = format!("key {n}");
        let wanted = partition_for_key(key.as_bytes(), partitions);
        assert_eq!(send(producer, record("x").key(key)).await.partition, wanted);
    }
}

#[tokio::test]
async fn a_producer_uses_the_partitions_that_another_handle_has_found() {
    let (broker, client) = start(1).await;
    let producer = client.producer().build();
    send(&producer, record("x")).await;
    broker.add_partition("t");
    succeeds(client.admin().describe_topic("t")).await;
    expect_keys_to_be_spread_over(&producer, 2).await;
    for partitions in [7, 3] {
        broker.topic("t", partitions as usize);
        succeeds(client.admin().describe_topic("t")).await;
        expect_keys_to_be_spread_over(&producer, partitions).await;
    }
}

#[tokio::test]
async fn a_new_producer_does_not_rely_on_what_its_client_knew() {
    let (broker, client) = start(1).await;
    send(&client.producer().build(), record("x")).await;
    broker.add_partition("t");
    expect_keys_to_be_spread_over(&client.producer().build(), 2).await;
}

#[tokio::test]
async fn a_producer_goes_on_after_another_handle_has_seen_its_topic_deleted() {
    let (broker, client) = start(1).await;
    let producer = client.producer().build();
    send(&producer, record("x")).await;
    broker.delete_topic("t");
    fails(client.admin().describe_topic("t")).await;
    let error = send_error(&producer, record("x")).await;
    assert_matches!(error, SendError::UnknownTopic { .. });
    broker.topic("t", 3);
    send(&producer, record("x")).await;
    expect_keys_to_be_spread_over(&producer, 3).await;
}

#[tokio::test]
async fn try_enqueue_finds_a_partition_that_was_added() {
    let (broker, producer) = start_producer(1).await;
    send(&producer, record("x")).await;
    let second = record("x").partition(PartitionId::new(1));
    let error = rejection(&producer, second.clone());
    assert_matches!(error, SendError::UnknownPartition { .. });
    broker.add_partition("t");
    succeeds(once_accepted(&producer, &second).await).await;
}

#[tokio::test]
async fn without_acknowledgements_a_moved_leader_is_found_within_seconds() {
    let brokers = FakeBroker::cluster(2).await;
    brokers[0].topic("t", 1);
    let client = connect(&brokers[0]).await;
    let producer = client.producer().acks(Acks::None).build();
    send(&producer, record("x")).await;
    eventually("it is there", || brokers[0].values(0).len() == 1).await;
    brokers[0].lead("t", 0, Some(2));
    let begun = std::time::Instant::now();
    let arrives = || {
        drop(producer.try_enqueue(record("x")));
        brokers[1].values(0).len() > 1
    };
    eventually("records arrive again", arrives).await;
    assert!(begun.elapsed().as_secs() < 30);
}
