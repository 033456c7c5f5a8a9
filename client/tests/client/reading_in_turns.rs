//! Readers of many partitions: each partition gets its turn, and a fetch names few of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_client::{PartitionId, ProducerRecord, Reader, Until};
use highwater_protocol::api::Api;

use crate::support::{FakeBroker, build_reader, connect, send_many, soon, start};

/// A reader whose fetches have capacity for `bytes`, of a topic with so many batches of one record in each partition.
async fn reader(broker: &FakeBroker, partitions: u32, batches: u32, bytes: u32) -> Reader {
    let client = connect(broker).await;
    let producer = client.producer().build();
    for _ in 0..batches {
        let records = (0..partitions)
            .map(|number| ProducerRecord::new("t", "x").partition(PartitionId::new(number)));
        let sent = soon(producer.send_all(records)).await;
        assert!(sent.iter().all(Result::is_ok));
    }
    let builder = client.reader("t").until(Until::End);
    let builder = builder.fetch_wait(Duration::from_secs(60));
    soon(builder.fetch_bytes_max(bytes).build()).await.unwrap()
}

/// The partitions of all records, in the order in which they come.
async fn order(mut reader: Reader) -> Vec<u32> {
    let mut next: BTreeMap<PartitionId, u64> = BTreeMap::new();
    let mut order = Vec::new();
    while let Some(record) = soon(reader.next()).await.unwrap() {
        let next = next.entry(record.partition).or_default();
        assert_eq!(record.offset.get(), *next, "in order within its partition");
        *next += 1;
        order.push(record.partition.get());
    }
    order
}

#[tokio::test]
async fn partitions_with_a_backlog_are_fetched_round_robin_in_small_subsets() {
    let broker = FakeBroker::with_topic(500).await;
    let order = order(reader(&broker, 500, 2, 1).await).await;
    assert_eq!(order, Vec::from_iter((0..500).chain(0..500)));
    let per_fetch = broker.fetched_partitions() / broker.requests(Api::Fetch);
    assert!(per_fetch <= 64, "{per_fetch}");
}

/// With one turn for all brokers, each fetch began with the first partition of its broker.
#[tokio::test]
async fn fetches_rotate_through_partitions_separately_for_each_broker() {
    let brokers = FakeBroker::cluster(2).await;
    brokers[0].topic("t", 8);
    for partition in 0..8 {
        brokers[0].lead("t", partition, Some(1 + partition / 4));
    }
    let order = order(reader(&brokers[0], 8, 20, 1).await).await;
    assert_eq!(order.len(), 160);
    for leader in 0..2 {
        let of_leader: Vec<_> = order.iter().filter(|one| *one / 4 == leader).collect();
        for round in of_leader.chunks(4) {
            assert_eq!(BTreeSet::from_iter(round).len(), 4, "{order:?}");
        }
    }
}

/// A broker gives the capacity that the first partition leaves to the second, which is no turn.
#[tokio::test]
async fn two_partitions_with_a_backlog_get_similar_shares_of_the_fetched_data() {
    let broker = FakeBroker::with_topic(2).await;
    let order = order(reader(&broker, 2, 100, 1000).await).await;
    let second = order[..100].iter().filter(|one| **one == 1).count();
    assert!((35..=65).contains(&second), "{order:?}");
}

#[tokio::test]
async fn a_failed_fetch_is_retried_before_the_prefetch_buffer_is_drained() {
    let (broker, client) = start(1).await;
    let producer = client.producer().batch_records(1).build();
    send_many(&producer, None, vec!["x"; 2000]).await;
    let mut reader = build_reader(client.reader("t")).await;
    soon(reader.next()).await.unwrap();
    broker.more_requests_than(Api::Fetch, 1).await;
    let before = broker.requests(Api::Fetch);
    broker.hang_up();
    for _ in 0..1900 {
        if broker.requests(Api::Fetch) > before {
            return;
        }
        soon(reader.next()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("nothing was fetched until the buffer was nearly empty");
}

#[tokio::test]
async fn a_reader_keeps_naming_idle_partitions_to_a_broker_that_grants_no_session() {
    // The fake broker declines sessions.
    let broker = FakeBroker::with_topic(40).await;
    let client = connect(&broker).await;
    let builder = client.reader("t").fetch_wait(Duration::from_millis(5));
    let mut reader = soon(builder.build()).await.unwrap();
    broker.more_requests_than(Api::Fetch, 10).await;
    let (producer, partition) = (client.producer().build(), PartitionId::new(39));
    let record = ProducerRecord::new("t", "x").partition(partition);
    soon(producer.send(record)).await.unwrap();
    let batch = soon(reader.next_batch()).await.unwrap().unwrap();
    assert_eq!(batch.partition(), partition);
}
