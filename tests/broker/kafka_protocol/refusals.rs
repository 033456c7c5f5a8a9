//! Every fault of a batch, as the first, a middle and the last one in flight. Only that batch may be lost.

use std::time::{SystemTime, UNIX_EPOCH};

use highwater_kafka::error::codes::*;
use highwater_kafka::messages::produce::ProduceRequest;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression::{self, Gzip, Zstd};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, ProducerId, Timestamp, TopicId};
use highwater_protocol::messages::Acks;
use highwater_protocol::record::records_ref;
use highwater_protocol::record_batch::{Batches, set_producer};
use highwater_tests::http;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::{RawClient, stamp_of};
use highwater_tests::waiting::retry;
use uuid::Uuid;

use super::{connected, produce};

const DAY_MS: i64 = 86_400_000;
const PLAIN: Compression = Compression::None;

/// The low bytes of fields of the header.
pub(super) const FLAGS_AT: usize = 22;
pub(super) const LAST_DELTA_AT: usize = 26;
pub(super) const COUNT_AT: usize = 60;

fn record(codec: Compression, ahead_ms: i64, key: Option<u8>, value: Option<&[u8]>) -> Vec<u8> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let time = Timestamp::from_millis(i64::try_from(now.as_millis()).unwrap() + ahead_ms);
    let mut builder = BatchBuilder::new(codec, None);
    builder.push(time, key.as_ref().map(std::slice::from_ref), value, &[]);
    builder.build().to_vec()
}

/// Every topic takes it, because null needs no schema.
fn good(key: u8) -> Vec<u8> {
    record(PLAIN, 0, Some(key), None)
}

fn with_bytes(codec: Compression, changes: &[(usize, u8)]) -> Vec<u8> {
    let mut batch = record(codec, 0, Some(b'x'), Some(&[7; 40]));
    for (at, byte) in changes {
        batch[*at] = *byte;
    }
    batch
}

/// The settings of a topic, a batch that it refuses, and the errors in both protocols.
type Fault = (
    &'static [(&'static str, &'static str)],
    Vec<u8>,
    i16,
    ErrorCode,
);

#[rustfmt::skip]
fn faults() -> [Fault; 14] {
    use ErrorCode::*;
    let key = Some(b'x');
    [
        (&[("max.message.bytes", "2KiB")], record(PLAIN, 0, key, Some(&[7; 4000])), MESSAGE_TOO_LARGE, BatchTooLarge),
        (&[("max.message.bytes", "2KiB"), ("verify.compressed.batches", "on")],
            record(Zstd, 0, key, Some(&vec![0; 1 << 20])), MESSAGE_TOO_LARGE, BatchTooLarge),
        (&[], record(PLAIN, DAY_MS, key, Some(b"")), INVALID_TIMESTAMP, InvalidTimestamp),
        (&[("message.timestamp.before.max.ms", "1h")], record(Gzip, -DAY_MS, key, Some(b"")), INVALID_TIMESTAMP, InvalidTimestamp),
        (&[("cleanup.policy", "compact")], record(PLAIN, 0, Option::None, Some(b"")), INVALID_RECORD, KeyRequired),
        (&[("value.schema.validation", "id")], record(PLAIN, 0, key, Some(b"x")), INVALID_RECORD, SchemaMismatch),
        // A control batch, and one of a transaction.
        (&[], with_bytes(PLAIN, &[(FLAGS_AT, 0x20)]), INVALID_RECORD, InvalidBatch),
        (&[], with_bytes(PLAIN, &[(FLAGS_AT, 0x10)]), INVALID_RECORD, InvalidBatch),
        // More offsets than records, and fewer records than the header counts.
        (&[], with_bytes(PLAIN, &[(LAST_DELTA_AT, 1)]), INVALID_RECORD, CorruptBatch),
        (&[], with_bytes(PLAIN, &[(LAST_DELTA_AT, 1), (COUNT_AT, 2)]), INVALID_RECORD, CorruptBatch),
        (&[], with_bytes(Gzip, &[(LAST_DELTA_AT, 1), (COUNT_AT, 2)]), INVALID_RECORD, CorruptBatch),
        // Records that are not in the codec of the header, and no such codec.
        (&[], with_bytes(PLAIN, &[(FLAGS_AT, 1)]), INVALID_RECORD, CorruptBatch),
        (&[], with_bytes(PLAIN, &[(FLAGS_AT, 7)]), UNSUPPORTED_COMPRESSION_TYPE, UnsupportedCompression),
        // It gets a wrong checksum when it has its producer.
        (&[], good(b'x'), CORRUPT_MESSAGE, CorruptBatch),
    ]
}

/// All of them begin a new epoch after a final error, and number the batches that are left from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Producer {
    /// It may send a new batch before it repeats those.
    Java,
    Librdkafka,
    Highwater,
}

struct Scene {
    kafka: KafkaConnection,
    native: RawClient,
    topic: (String, TopicId),
    producer_id: u64,
}

impl Scene {
    fn numbered(&self, mut batch: Vec<u8>, epoch: u16, sequence: usize) -> Vec<u8> {
        let (id, sequence) = (ProducerId::new(self.producer_id), sequence as u32);
        set_producer(&mut batch, Some(stamp_of(id, epoch, sequence)));
        batch
    }

    /// Sends all batches, whatever becomes of the first. Returns the numbers of the errors in the producer's protocol.
    fn send(&mut self, producer: Producer, batches: Vec<Vec<u8>>) -> Vec<i32> {
        if producer == Producer::Highwater {
            let (native, id) = (&mut self.native, self.topic.1);
            let errors = batches.into_iter().map(|batch| {
                let reply = native.produce(id, PartitionId::ZERO, Acks::All, batch.into());
                let refused = reply.unwrap().err();
                refused.map_or(0, |refused| i32::from(refused.code.code()))
            });
            return errors.collect();
        }
        let count = batches.len();
        for batch in batches {
            let mut request = produce(Uuid::nil(), 9, -1, &batch.into());
            request.topic_data[0].name.clone_from(&self.topic.0);
            self.kafka.send(&request, 9);
        }
        let errors = (0..count).map(|_| {
            let response = self.kafka.receive::<ProduceRequest>(9);
            i32::from(response.responses[0].partition_responses[0].error_code)
        });
        errors.collect()
    }

    /// Has `a`, `b`, `c` and the bad batch in flight, and `d` queued after them. Returns the error of the bad one.
    fn play(&mut self, producer: Producer, (_, bad, code, _): &Fault, position: usize) -> i32 {
        self.producer_id += 1;
        let mut keys = b"abc".to_vec();
        keys.insert(position, b'x');
        let mut batches: Vec<_> = keys.iter().map(|key| good(*key)).collect();
        batches[position].clone_from(bad);
        let numbered = batches.into_iter().enumerate();
        let mut batches: Vec<_> = numbered
            .map(|(at, batch)| self.numbered(batch, 0, at))
            .collect();
        if *code == CORRUPT_MESSAGE {
            *batches[position].last_mut().unwrap() ^= 1;
        }
        let errors = self.send(producer, batches);

        let is_left = |at: &usize| *at != position && errors[*at] != 0;
        let left = (0..keys.len()).filter(is_left).map(|at| keys[at]);
        let mut left: Vec<_> = left
            .chain(*b"d")
            .enumerate()
            .map(|(at, key)| self.numbered(good(key), 1, at))
            .collect();
        if producer == Producer::Java && self.send(producer, left[left.len() - 1..].to_vec()) == [0]
        {
            left.pop();
        }
        let again = self.send(producer, left);
        assert!(again.iter().all(|error| *error == 0), "{again:?}");
        errors[position]
    }

    fn keys(&mut self) -> String {
        let (bytes, _) = retry("the partition is served", || {
            self.native
                .fetch(self.topic.1, PartitionId::ZERO, Offset::ZERO)
        });
        let records = Batches::new(&bytes).flat_map(|batch| records_ref(batch.unwrap().1).unwrap());
        let keys = records.map(|record| char::from(record.unwrap().key.unwrap()[0]));
        keys.collect()
    }
}

/// After a refused first batch, Java's new batch was appended before the ones that it had renumbered. They then failed for two
/// minutes.
#[tokio::test]
async fn the_batches_around_a_refused_one_are_stored_once_and_in_order() {
    let (broker, kafka) = connected().await;
    let mut scene = Scene {
        kafka,
        native: RawClient::hello(broker.address()),
        topic: (String::new(), TopicId::from_bytes([0; 16])),
        producer_id: 0,
    };
    for (number, fault) in faults().iter().enumerate() {
        let (settings, _, of_kafka, native) = fault;
        let name = format!("fault-{number}");
        let mut settings = settings.to_vec();
        settings.push(("durability", "replicated"));
        let id = scene.native.create_topic_with(&name, 1, &settings);
        scene.topic = (name, id);
        let mut expected = scene.keys();
        let metric = format!("produce_refused_total{{code=\"{}\"}}", native.name());
        let before: Option<u64> = http::metric(broker.admin_address(), &metric).await;
        for (producer, code) in [
            (Producer::Java, i32::from(*of_kafka)),
            (Producer::Librdkafka, i32::from(*of_kafka)),
            (Producer::Highwater, i32::from(native.code())),
        ] {
            for position in [0, 1, 3] {
                let error = scene.play(producer, fault, position);
                expected.push_str("abcd");
                let case = format!("fault {number} at {position} with {producer:?}");
                assert_eq!(error, code, "{case}");
                assert_eq!(scene.keys(), expected, "{case}");
            }
        }
        let after: Option<u64> = http::metric(broker.admin_address(), &metric).await;
        assert_eq!(after, Some(before.unwrap_or(0) + 9), "fault {number}");
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn errors_that_reach_no_partition_are_counted() {
    let (broker, mut client) = connected().await;
    for (acks, code) in [(-1, "UnknownTopicOrPartition"), (2, "InvalidRequest")] {
        client.ask(&produce(Uuid::nil(), 9, acks, &good(b'a').into()), 9);
        let metric = format!("produce_refused_total{{code=\"{code}\"}}");
        let count: Option<u64> = http::metric(broker.admin_address(), &metric).await;
        assert_eq!(count, Some(1), "{code}");
    }
    broker.shutdown().await.unwrap();
}
