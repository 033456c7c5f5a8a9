//! Retries of an idempotent producer are appended once and acknowledged every time, even after restarts and failovers.

use std::time::Duration;

use bytes::Bytes;
use highwater_broker::EmbeddedBroker;
use highwater_client::TopicDescription;
use highwater_config::BrokerConfig;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId};
use highwater_protocol::messages::{Acks, InitProducerIdRequest, InitProducerIdResponse};
use highwater_protocol::record_batch::{BatchHeader, ProducerStamp, set_producer};
use highwater_tests::embedded::{
    client, connected, kill_and_restart, new_topic, start_broker, start_cluster,
};
use highwater_tests::raw::{RawClient, Refused, stamp_of};
use highwater_tests::rot::{files, partition_dir};
use highwater_tests::waiting::{retry, until_topic};

const ZERO: PartitionId = PartitionId::ZERO;
/// Number of records per batch.
const RECORDS: u32 = 3;
const FOR_NOW: [ErrorCode; 4] = [
    ErrorCode::NotLeader,
    ErrorCode::NotEnoughReplicas,
    ErrorCode::NotEnoughReplicasAfterAppend,
    ErrorCode::RequestTimedOut,
];

/// A producer whose batches the tests control completely.
#[derive(Debug, Clone, Copy)]
struct Producer {
    id: ProducerId,
    epoch: u16,
    topic: TopicId,
}

impl Producer {
    fn new(client: &mut RawClient, topic: TopicId) -> Self {
        let given = init(client);
        let (id, epoch) = (given.producer_id, given.producer_epoch.get());
        Self { id, epoch, topic }
    }

    /// The batch with this number. Equal numbers return equal bytes.
    fn batch(&self, number: u32) -> Bytes {
        self.batch_at(number * RECORDS, RECORDS)
    }

    fn batch_at(&self, sequence: u32, records: u32) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::None, None);
        builder.set_producer(Some(stamp_of(self.id, self.epoch, sequence)));
        for n in 0..records {
            let mut value = format!("{}/{}", self.epoch, sequence + n);
            value.push_str(&"x".repeat(2000));
            // The topics of these tests accept any timestamp.
            builder.push(Timestamp::from_millis(1), None, Some(value.as_bytes()), &[]);
        }
        builder.build()
    }

    fn send(&self, client: &mut RawClient, number: u32) -> Result<Offset, Refused> {
        self.send_bytes(client, &self.batch(number))
    }

    /// Sends a batch until the result is final. On a busy machine, a broker may lose its session for a moment and
    /// return a retriable error. Sequence numbers make the retry safe.
    fn send_bytes(&self, client: &mut RawClient, batch: &Bytes) -> Result<Offset, Refused> {
        retry("a final result", || {
            let response = client.produce(self.topic, ZERO, Acks::All, batch.clone());
            match response.unwrap() {
                Err(refused) if FOR_NOW.contains(&refused.code) => Err(refused),
                response => Ok(response),
            }
        })
    }

    #[track_caller]
    fn assert_refused(&self, client: &mut RawClient, number: u32, expected: ErrorCode) {
        assert_eq!(code(self.send(client, number)), expected);
    }

    fn send_all(&self, client: &mut RawClient, numbers: impl IntoIterator<Item = u32>) {
        for number in numbers {
            let expected = Offset::new(u64::from(number * RECORDS));
            assert_eq!(self.send(client, number), Ok(expected), "batch {number}");
        }
    }
}

fn init(client: &mut RawClient) -> InitProducerIdResponse {
    let request = InitProducerIdRequest { reserved: false };
    client.call(&request).unwrap()
}

fn code(response: Result<Offset, Refused>) -> ErrorCode {
    response.unwrap_err().code
}

/// A broker with a topic of small segments, and a producer for it.
async fn set_up() -> (EmbeddedBroker, RawClient, Producer) {
    let (broker, mut client) = connected().await;
    let configs = [
        ("retention.ms", "-1"),
        ("segment.bytes", "64KiB"),
        ("max.message.bytes", "32KiB"),
    ];
    let topic = client.create_topic_with("t", 1, &configs);
    let producer = Producer::new(&mut client, topic);
    (broker, client, producer)
}

/// Asserts that each record exists exactly once, in the order of the sequence numbers.
fn assert_records(client: &mut RawClient, topic: TopicId, batches: u32) {
    let read = client.read_all(topic, ZERO, Offset::ZERO);
    assert_eq!(read.len() as u64, u64::from(batches * RECORDS));
    for (number, (offset, value)) in read.iter().enumerate() {
        assert_eq!(offset.get(), number as u64);
        let expected = format!("0/{number}x");
        assert!(value.starts_with(expected.as_bytes()), "record {number}");
    }
}

fn segments(broker: &EmbeddedBroker, topic: TopicId) -> usize {
    files(&partition_dir(broker.data_dir(), topic, ZERO), ".log").len()
}

#[tokio::test]
async fn a_retried_idempotent_batch_gets_its_original_offset_and_is_not_appended_again() {
    let (broker, mut client, producer) = set_up().await;
    producer.send_all(&mut client, 0..8);
    // The broker remembers the offsets of the last five batches, in whatever order they are retried.
    producer.send_all(&mut client, [7, 3, 5, 4, 6, 3]);
    // Of older batches, it only knows that they were appended.
    for number in [0, 2] {
        producer.assert_refused(&mut client, number, ErrorCode::DuplicateSequence);
    }
    let part = producer.batch_at(7 * RECORDS + 1, 1);
    let response = producer.send_bytes(&mut client, &part);
    assert_eq!(code(response), ErrorCode::DuplicateSequence);
    assert_records(&mut client, producer.topic, 8);
    producer.send_all(&mut client, 8..9);
    for acks in [Acks::Leader, Acks::All] {
        let again = client.produce(producer.topic, ZERO, acks, producer.batch(8));
        assert_eq!(again.unwrap(), Ok(Offset::new(u64::from(8 * RECORDS))));
    }
    assert_records(&mut client, producer.topic, 9);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn sequence_gaps_and_stale_producer_epochs_are_refused() {
    let (broker, mut client, mut producer) = set_up().await;
    producer.send_all(&mut client, 0..2);
    producer.assert_refused(&mut client, 3, ErrorCode::OutOfOrderSequence);
    // A batch that overlaps the end of the known sequence.
    let overlap = producer.batch_at(2 * RECORDS - 1, 2);
    let response = producer.send_bytes(&mut client, &overlap);
    assert_eq!(code(response), ErrorCode::OutOfOrderSequence);
    // All batches of one request are checked together: the second one does not follow the first.
    let gap = [producer.batch(2), producer.batch(4)].concat().into();
    let response = producer.send_bytes(&mut client, &gap);
    assert_eq!(code(response), ErrorCode::OutOfOrderSequence);
    let mixed = [producer.batch(1), producer.batch(2)].concat().into();
    let response = producer.send_bytes(&mut client, &mixed);
    assert_eq!(code(response), ErrorCode::InvalidBatch);
    assert_records(&mut client, producer.topic, 2);
    let pair: Bytes = [producer.batch(2), producer.batch(3)].concat().into();
    for _ in 0..2 {
        let response = producer.send_bytes(&mut client, &pair);
        assert_eq!(response, Ok(Offset::new(u64::from(2 * RECORDS))));
    }
    assert_records(&mut client, producer.topic, 4);

    let old = producer;
    producer.epoch = 1;
    producer.assert_refused(&mut client, 4, ErrorCode::OutOfOrderSequence);
    let began = producer.send(&mut client, 0);
    assert_eq!(began, Ok(Offset::new(u64::from(4 * RECORDS))));
    for number in [3, 4] {
        old.assert_refused(&mut client, number, ErrorCode::InvalidProducerEpoch);
    }
    broker.shutdown().await.unwrap();
}

/// A producer stamp must be complete.
#[tokio::test]
async fn a_batch_with_a_producer_id_but_no_sequence_is_refused() {
    let (broker, mut client, producer) = set_up().await;
    let mut builder = BatchBuilder::new(Compression::None, None);
    builder.set_producer(Some(ProducerStamp {
        id: producer.id,
        epoch: ProducerEpoch::ZERO,
        base_sequence: None,
    }));
    builder.push(Timestamp::from_millis(1), None, None, &[]);
    let response = producer.send_bytes(&mut client, &builder.build());
    assert_eq!(code(response), ErrorCode::InvalidBatch);
    assert_records(&mut client, producer.topic, 0);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn retried_batches_are_deduplicated_after_clean_and_unclean_broker_restarts() {
    for kill in [true, false] {
        let (mut broker, mut client, producer) = set_up().await;
        let address = broker.address();
        let mut sent = 0;
        // Several segments, so that recovery needs producer snapshots and the batches after them.
        for _ in 0..4 {
            producer.send_all(&mut client, sent..sent + 13);
            sent += 13;
            if kill {
                broker.kill().await.unwrap();
            }
            broker.restart().await.unwrap();
            client = RawClient::hello(address);
            // The last five batches, not only the last one.
            producer.send_all(&mut client, sent - 5..sent);
            producer.assert_refused(&mut client, sent - 6, ErrorCode::DuplicateSequence);
            producer.assert_refused(&mut client, sent + 1, ErrorCode::OutOfOrderSequence);
        }
        assert!(segments(&broker, producer.topic) > 3);
        assert_records(&mut client, producer.topic, sent);
        broker.shutdown().await.unwrap();
    }
}

/// Every batch contains a producer id, so any client can use the next sequence numbers of a producer. The producer's
/// own batch must then be refused, not acknowledged as a repetition and dropped.
#[tokio::test]
async fn a_different_batch_with_the_same_sequence_is_refused_not_deduplicated() {
    let (broker, mut client, own) = set_up().await;
    own.send_all(&mut client, 0..1);
    let mut other = own.batch(1).to_vec();
    let last = other.len() - 2;
    other[last] = b'?';
    let stamp = BatchHeader::parse(&other).unwrap().producer;
    set_producer(&mut other, stamp);
    let offset = Offset::new(u64::from(RECORDS));
    let other = Bytes::from(other);
    assert_eq!(own.send_bytes(&mut client, &other), Ok(offset));
    own.assert_refused(&mut client, 1, ErrorCode::OutOfOrderSequence);
    assert_eq!(own.send_bytes(&mut client, &other), Ok(offset));
    broker.shutdown().await.unwrap();
}

/// Directly after a roll, only the previous segment has information about the producer.
#[tokio::test]
async fn retried_batches_are_deduplicated_after_a_segment_roll_and_a_broker_restart() {
    let (mut broker, mut client, producer) = set_up().await;
    let address = broker.address();
    let mut sent = 0;
    while segments(&broker, producer.topic) < 3 {
        producer.send_all(&mut client, sent..sent + 1);
        sent += 1;
    }
    kill_and_restart(&mut broker).await;
    let mut client = RawClient::hello(address);
    producer.send_all(&mut client, sent - 5..sent);
    producer.send_all(&mut client, sent..sent + 1);
    assert_records(&mut client, producer.topic, sent + 1);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn no_producer_id_is_given_out_twice() {
    let mut broker = start_broker(|_| {}).await.unwrap();
    let address = broker.address();
    let mut seen = std::collections::BTreeSet::new();
    for life in 0..3 {
        let mut client = RawClient::hello(address);
        // More than one block of producer ids.
        for _ in 0..1100 {
            let given = init(&mut client);
            assert_eq!(given.producer_epoch, ProducerEpoch::ZERO);
            assert!(seen.insert(given.producer_id), "{given:?}");
        }
        if life == 0 {
            broker.kill().await.unwrap();
        }
        broker.restart().await.unwrap();
    }
    broker.shutdown().await.unwrap();
}

fn quick(index: usize, config: &mut BrokerConfig) {
    highwater_tests::embedded::quick(index, config);
    config.cluster.session_timeout = Duration::from_secs(3);
}

/// After every change of leader, the new leader recognizes the same retries as the old one, whether it has replicated
/// the batches or recovered them from its own disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retries_are_deduplicated_after_each_leader_failover() {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    let client = client(&cluster).await;
    let configs = [("segment.bytes", "64KiB"), ("max.message.bytes", "32KiB")];
    let topic = new_topic("t", 1, 3, &configs);
    client.admin().create_topic(topic).await.unwrap();
    let mut producer = None;
    let mut sent: u32 = 0;
    let mut dead: Option<u32> = None;
    for _ in 0..4 {
        let described = until_topic(&client.admin(), "t", "it has a new leader", |topic| {
            let partition = &topic.partitions[0];
            let enough = if dead.is_some() { 2 } else { 3 };
            let is_alive = partition.leader.is_some_and(|one| Some(one.get()) != dead);
            partition.isr.len() == enough && is_alive
        })
        .await;
        let leader = described.partitions[0].leader.unwrap().get();
        let address = cluster.broker(leader as usize - 1).address();
        let (again, next) = (sent, sent + 13);
        let topic_id = described.topic_id;
        let known = producer;
        // The raw client is blocking.
        let answered = tokio::task::spawn_blocking(move || {
            let mut client = RawClient::hello(address);
            let producer = known.unwrap_or_else(|| Producer::new(&mut client, topic_id));
            producer.send_all(&mut client, again.saturating_sub(5)..again);
            if again > 0 {
                producer.assert_refused(&mut client, again - 6, ErrorCode::DuplicateSequence);
                producer.assert_refused(&mut client, again + 1, ErrorCode::OutOfOrderSequence);
            }
            producer.send_all(&mut client, again..next);
            assert_records(&mut client, topic_id, next);
            producer
        });
        producer = Some(answered.await.unwrap());
        sent = next;
        if let Some(back) = dead {
            cluster.restart(back as usize - 1).await.unwrap();
            let is_whole = |topic: &TopicDescription| topic.partitions[0].isr.len() == 3;
            until_topic(&client.admin(), "t", "all are in sync", is_whole).await;
        }
        cluster.kill(leader as usize - 1).await.unwrap();
        dead = Some(leader);
    }
    cluster.shutdown().await.unwrap();
}
