//! Fetch sessions in Highwater's own protocol: with single requests, and with the client's reader.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_client::{Client, NewTopic, Producer, ProducerRecord, Reader};
use highwater_cluster::moment::Moment;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages as m;

use super::compacted_topic_tests::{batch, create};
use super::test_peer::{call, call_as};
use super::test_requests;
use crate::EmbeddedBroker;
use crate::access::tests::eventually;
use crate::cluster::lease;

const PARTITIONS: u32 = 40;
const TIME_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn a_native_session_returns_only_named_partitions_and_those_with_news() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, _) = create(shared, "delete").await;
    let (mut id, mut round) = (0, 0);
    // Returns the number of each result, and whether it has records.
    let mut fetch = async |offsets: Vec<(u32, u64)>, forgotten: Option<u32>| {
        let mut request = test_requests::fetch(topic_id, 0, 1 << 20);
        let model = request.topics[0].partitions.remove(0);
        for (partition, offset) in offsets {
            request.topics[0].partitions.push(m::FetchPartition {
                partition: PartitionId::new(partition),
                offset: Offset::new(offset),
                ..model
            });
        }
        let partitions = Vec::from_iter(forgotten.map(PartitionId::new));
        let forgotten = vec![m::PartitionsOfTopic {
            topic_id,
            partitions,
        }];
        request.session = Some(m::ConsumerSession {
            id,
            round,
            forgotten,
        });
        let response = call_as(None, shared, &request).await.unwrap();
        id = response.session_id.unwrap();
        round += 1;
        let results = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions);
        Vec::from_iter(results.map(|one| (one.partition.get(), !one.records.is_empty())))
    };
    let records = batch(shared, Compression::None, &[None], b"value");
    let append = test_requests::produce(topic_id, m::Acks::All, 10_000, records);

    assert_eq!(
        fetch(vec![(0, 0), (1, 0)], None).await,
        [(0, false), (1, false)]
    );
    assert!(fetch(vec![], None).await.is_empty());
    call(shared, &append).await;
    // Until the consumer moves on, it gets the same records.
    assert_eq!(fetch(vec![], None).await, [(0, true)]);
    assert_eq!(fetch(vec![], None).await, [(0, true)]);
    assert_eq!(fetch(vec![(0, 1)], None).await, [(0, false)]);
    assert_eq!(fetch(vec![(u32::MAX, 0)], None).await, [(u32::MAX, false)]);
    assert!(fetch(vec![], Some(u32::MAX)).await.is_empty());
    call(shared, &append).await;
    assert!(fetch(vec![], Some(0)).await.is_empty());
    broker.shutdown().await.unwrap();
}

/// A reader with a session of all partitions of an empty topic.
struct Scene {
    broker: EmbeddedBroker,
    producer: Producer,
    reader: Reader,
}

impl Scene {
    async fn start(fetch_bytes_max: u32) -> Self {
        let broker = EmbeddedBroker::start().await.unwrap();
        let client = Client::connect(broker.address().to_string()).await.unwrap();
        let topic = NewTopic::new("t").partitions(PARTITIONS);
        client.admin().create_topic(topic).await.unwrap();
        let builder = client.reader("t").fetch_wait(Duration::from_millis(20));
        let reader = builder
            .fetch_bytes_max(fetch_bytes_max)
            .build()
            .await
            .unwrap();
        let scene = Self {
            broker,
            producer: client.producer().build(),
            reader,
        };
        until_sessions_hold(&scene.broker, PARTITIONS).await;
        scene
    }

    async fn append(&self, partitions: impl IntoIterator<Item = u32>) {
        let records = partitions
            .into_iter()
            .map(|number| ProducerRecord::new("t", "x").partition(PartitionId::new(number)));
        let sent = self.producer.send_all(Vec::from_iter(records)).await;
        assert!(sent.iter().all(Result::is_ok));
    }

    /// The partition and the offset of the next record.
    async fn next(&mut self) -> (u32, u64) {
        let next = tokio::time::timeout(TIME_LIMIT, self.reader.next()).await;
        let record = next.unwrap().unwrap().unwrap();
        (record.partition.get(), record.offset.get())
    }

    /// Appends a record to each partition, and expects each of them once, at this offset.
    async fn read_one_of_each(&mut self, offset: u64) {
        self.append(0..PARTITIONS).await;
        let mut missing = BTreeSet::from_iter((0..PARTITIONS).map(|number| (number, offset)));
        while !missing.is_empty() {
            let next = self.next().await;
            assert!(missing.remove(&next), "{next:?}");
        }
    }
}

async fn until_sessions_hold(broker: &EmbeddedBroker, partitions: u32) {
    let sessions = &broker.running().shared().replicas.consumer_sessions;
    let what = format!("the sessions hold {partitions} partitions");
    eventually(&what, async || {
        sessions.usage().1.partitions == partitions as usize
    })
    .await;
}

#[tokio::test]
async fn a_reader_in_a_session_seeks_pauses_and_ends_the_session_when_it_is_dropped() {
    let mut scene = Scene::start(1 << 20).await;
    for partition in [7, 30] {
        scene.append([partition]).await;
        assert_eq!(scene.next().await, (partition, 0));
    }
    scene.reader.pause([PartitionId::new(3)]);
    scene.append([3]).await;
    until_sessions_hold(&scene.broker, PARTITIONS - 1).await;
    scene
        .reader
        .seek(PartitionId::new(7), Offset::ZERO)
        .unwrap();
    assert_eq!(scene.next().await, (7, 0));
    scene.append([7]).await;
    assert_eq!(scene.next().await, (7, 1));
    scene.reader.resume([PartitionId::new(3)]);
    assert_eq!(scene.next().await, (3, 0));
    assert!(scene.reader.is_at_end());
    drop(scene.reader);
    until_sessions_hold(&scene.broker, 0).await;
    scene.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_reader_misses_no_record_when_its_session_expires_or_its_broker_restarts() {
    let mut scene = Scene::start(1 << 20).await;
    let in_an_hour = Moment::from_millis(lease::now().millis() + 3_600_000);
    scene
        .broker
        .running()
        .shared()
        .replicas
        .consumer_sessions
        .expire(in_an_hour);
    scene.read_one_of_each(0).await;
    until_sessions_hold(&scene.broker, PARTITIONS).await;
    scene.broker.restart().await.unwrap();
    scene.read_one_of_each(1).await;
    scene.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_reader_in_a_session_gets_all_partitions_when_only_one_batch_fits_a_response() {
    let mut scene = Scene::start(1).await;
    for offset in 0..3 {
        scene.read_one_of_each(offset).await;
        until_sessions_hold(&scene.broker, PARTITIONS).await;
    }
    scene.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_reader_in_a_session_waits_for_open_transactions_and_skips_aborted_ones() {
    let mut scene = Scene::start(1 << 20).await;
    let address = scene.broker.address().to_string();
    let client = Client::connect(address).await.unwrap();
    let mut producer = client.transactional("writer").build().await.unwrap();
    for (held, other, commits) in [(5, 6, true), (7, 8, false)] {
        let transaction = producer.begin().await.unwrap();
        let record = ProducerRecord::new("t", "x").partition(PartitionId::new(held));
        transaction.send(record).await.unwrap();
        scene.append([held]).await;
        scene.append([other]).await;
        assert_eq!(scene.next().await, (other, 0));
        if commits {
            transaction.commit().await.unwrap();
            assert_eq!(scene.next().await, (held, 0));
        } else {
            transaction.abort().await.unwrap();
        }
        assert_eq!(scene.next().await, (held, 1));
    }
    scene.broker.shutdown().await.unwrap();
}
