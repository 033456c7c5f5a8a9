//! Topics that demand their schema, on one broker and in both protocols.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::net::TcpStream;

use highwater_kafka::client::Connection;
use highwater_kafka::error::codes::{
    INVALID_RECORD, NONE, NOT_ENOUGH_REPLICAS, NOT_LEADER_OR_FOLLOWER,
};
use highwater_kafka::messages::produce as kafka;
use highwater_protocol::batch_builder::{BatchBuilder, HeaderPair};
use highwater_protocol::compression::Compression;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, PartitionId, ProducerEpoch, ProducerId, Sequence, TopicId};
use highwater_protocol::messages as m;
use highwater_protocol::record_batch::{ProducerStamp, set_producer};
use highwater_schemas::rest::{Api, Entry};
use serde_json::{Value, json};
use uuid::Uuid;

use super::*;
use crate::EmbeddedBroker;
use crate::api::compacted_topic_tests::{produce, until};
use crate::api::test_peer::call;
use crate::api::test_requests as requests;
use crate::service::own_registry::OwnRegistry;

const VALUES: &str = "value.schema.validation";
const KAFKA_VERSION: i16 = 9;
/// The number 1 in Avro.
const ONE: &[u8] = &[2];

/// Another schema than `long`, with the same values.
fn counted_long() -> Value {
    json!({"type": "long", "unit": "pieces"})
}

/// A broker with the topic `t`.
struct Scene {
    broker: EmbeddedBroker,
    shared: Arc<Shared>,
    registry: OwnRegistry,
    topic_id: TopicId,
    kafka: Connection<TcpStream>,
}

impl Scene {
    async fn with(setting: &str, level: &str) -> Self {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = Arc::clone(broker.running().shared());
        let request = requests::create_topic("t", 1, &[(setting, level)]);
        let topic_id = call(&shared, &request).await.topics[0].topic_id.unwrap();
        let is_led = || {
            shared
                .replicas
                .leader((topic_id, PartitionId::ZERO), None)
                .is_ok()
        };
        until("the partition is led", is_led).await;
        let stream = TcpStream::connect(broker.kafka_address()).unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(60)))
            .unwrap();
        Self {
            registry: OwnRegistry::of(&shared),
            kafka: Connection::new(stream),
            broker,
            shared,
            topic_id,
        }
    }

    async fn register(&self, subject: &str, body: Value) -> u32 {
        let path = format!("/subjects/{subject}/versions");
        let entry: Entry = self.registry.call("POST", &path, body).await.unwrap();
        entry.id.unwrap().cast_unsigned()
    }

    /// Registers a type of Avro, and returns the number 1 with its id.
    async fn one_as(&self, subject: &str, kind: impl Into<Value>) -> Vec<u8> {
        let body = json!({ "schema": kind.into().to_string() });
        framed(self.register(subject, body).await, ONE)
    }

    fn batch(&self, codec: Compression, values: &[&[u8]]) -> Bytes {
        let mut builder = BatchBuilder::new(codec, None);
        for value in values {
            builder.push(self.shared.clock.stamp(), None, Some(*value), &[]);
        }
        builder.build()
    }

    /// A batch of an idempotent producer.
    fn numbered(&self, sequence: u32, value: &[u8]) -> Bytes {
        let mut batch = self.batch(Compression::None, &[value]).to_vec();
        let stamp = ProducerStamp {
            id: ProducerId::new(0),
            epoch: ProducerEpoch::new(0),
            base_sequence: Some(Sequence::new(sequence)),
        };
        set_producer(&mut batch, Some(stamp));
        batch.into()
    }

    async fn offer(&self, value: &[u8]) -> ErrorCode {
        self.offer_record(None, Some(value), &[]).await
    }

    async fn offer_record(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[HeaderPair<'_>],
    ) -> ErrorCode {
        let mut builder = BatchBuilder::new(Compression::None, None);
        builder.push(self.shared.clock.stamp(), key, value, headers);
        produce(&self.shared, self.topic_id, builder.build())
            .await
            .error
    }

    /// Sends a request for each batch in Kafka's protocol, before it reads the first response.
    fn pipeline<const N: usize>(
        &mut self,
        batches: [Bytes; N],
    ) -> [kafka::PartitionProduceResponse; N] {
        for batch in batches {
            let request = kafka::ProduceRequest {
                transactional_id: None,
                acks: -1,
                timeout_ms: 10_000,
                topic_data: vec![kafka::TopicProduceData {
                    name: "t".to_owned(),
                    topic_id: Uuid::nil(),
                    partition_data: vec![kafka::PartitionProduceData {
                        index: 0,
                        records: Some(batch),
                    }],
                }],
            };
            self.kafka.send(&request, KAFKA_VERSION, "test").unwrap();
        }
        std::array::from_fn(|_| {
            let response = self.kafka.receive::<kafka::ProduceRequest>(KAFKA_VERSION);
            response.unwrap().responses[0].partition_responses.remove(0)
        })
    }

    /// Makes the last look-up as old as after a long pause of the producers.
    fn age_knowledge(&self) {
        let partition = self
            .shared
            .replicas
            .leader((self.topic_id, PartitionId::ZERO), None);
        let topic = topic_of(
            &self.shared.cluster,
            &self.shared.coordinators,
            &partition.unwrap(),
        );
        topic.knowledge.send_modify(|known| known.as_of = None);
    }

    async fn end(self) {
        drop((self.shared, self.registry, self.kafka));
        self.broker.shutdown().await.unwrap();
    }
}

fn framed(id: u32, content: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes()[..], content].concat()
}

#[tokio::test]
async fn an_error_names_the_records_and_the_reason_in_both_protocols() {
    for level in ["id", "full"] {
        let mut scene = Scene::with(VALUES, level).await;
        let good = scene.one_as("t-value", "int").await;
        let foreign = scene.one_as("t-key", "long").await;
        for (codec, offset) in Compression::ALL.iter().zip(0..) {
            let bad = scene.batch(*codec, &[&good, &foreign, b"text", &good, b"", &[0, 0]]);
            let response = produce(&scene.shared, scene.topic_id, bad.clone()).await;
            assert_eq!(response.error, ErrorCode::SchemaMismatch, "{response:?}");
            assert_eq!(response.rejected, [1, 2, 4, 5]);
            let message = response.message.unwrap();
            for words in ["record 1", "not a version of the subject t-value"] {
                assert!(message.contains(words), "{message}");
            }
            let [refused, taken] = scene.pipeline([bad, scene.batch(*codec, &[&good])]);
            assert_eq!(refused.error_code, INVALID_RECORD);
            let errors = &refused.record_errors;
            assert!(errors.iter().map(|one| one.batch_index).eq([1, 2, 4, 5]));
            assert_eq!(errors[0].batch_index_error_message, Some(message));
            assert_eq!((taken.error_code, taken.base_offset), (NONE, offset));
        }
        let counted = scene.shared.metrics.validation().refused_records.get();
        assert_eq!(counted, 8 * Compression::ALL.len() as u64);
        scene.end().await;
    }
}

#[tokio::test]
async fn only_full_validation_reads_the_content_in_each_format() {
    let list = json!({"schema": r#"{"type":"array","items":"E"}"#, "references": [{"name": "E", "subject": "e", "version": 1}]});
    let count = json!({"schemaType": "JSON", "schema": r#"{"minimum":0}"#});
    let point = json!({"schemaType": "PROTOBUF", "schema": r#"syntax = "proto3"; message P { int32 x = 1; }"#});
    let cases: [(Value, &[u8], &[u8]); 3] = [
        (list, &[2, 0, 0], &[2, 8, 0]),
        (count, b"1", b"-1"),
        (point, &[0, 8, 1], &[0, 8]),
    ];
    for (level, of_bad) in [("id", ErrorCode::None), ("full", ErrorCode::SchemaMismatch)] {
        let scene = Scene::with(VALUES, level).await;
        let any = json!({"compatibility": "NONE"});
        let _: Value = scene.registry.call("PUT", "/config", any).await.unwrap();
        let symbols = json!({"schema": r#"{"type":"enum","name":"E","symbols":["A"]}"#});
        scene.register("e", symbols).await;
        for (schema, good, bad) in &cases {
            let id = scene.register("t-value", schema.clone()).await;
            assert_eq!(
                scene.offer(&framed(id, good)).await,
                ErrorCode::None,
                "{schema}"
            );
            assert_eq!(scene.offer(&framed(id, bad)).await, of_bad, "{schema}");
        }
        scene.end().await;
    }
}

#[tokio::test]
async fn nulls_pass_and_a_header_can_name_the_schema() {
    for level in ["id", "full"] {
        let scene = Scene::with("key.schema.validation", level).await;
        let good = scene.one_as("t-key", "int").await;
        let entry: Entry = scene
            .registry
            .get("/subjects/t-key/versions/1")
            .await
            .unwrap();
        let guid = Uuid::parse_str(&entry.guid.unwrap()).unwrap();
        let by_guid = [&[1][..], &guid.as_bytes()[..]].concat();
        assert_eq!(scene.offer(b"no key, any value").await, ErrorCode::None);
        let cases: [(&[u8], &[u8], ErrorCode); 4] = [
            (&by_guid, ONE, ErrorCode::None),
            (&good[..5], ONE, ErrorCode::None),
            (&[1; 17], &good, ErrorCode::SchemaMismatch),
            (b"?", &good, ErrorCode::SchemaMismatch),
        ];
        for (header, key, expected) in cases {
            let headers = [("__key_schema_id", Some(header))];
            let found = scene.offer_record(Some(key), None, &headers).await;
            assert_eq!(found, expected, "{level}: {header:?}");
        }
        scene.end().await;
    }
}

#[tokio::test]
async fn a_version_passes_as_soon_as_it_is_registered() {
    let scene = Scene::with(VALUES, "id").await;
    assert_eq!(
        scene.offer(&framed(1, ONE)).await,
        ErrorCode::SchemaMismatch
    );
    assert_eq!(scene.offer_record(None, None, &[]).await, ErrorCode::None);
    for kind in [json!("int"), json!("long"), counted_long()] {
        let value = scene.one_as("t-value", kind.clone()).await;
        assert_eq!(scene.offer(&value).await, ErrorCode::None, "{kind}");
    }
    scene.end().await;
}

#[tokio::test]
async fn pipelined_batches_keep_their_order_while_a_schema_is_looked_up() {
    let mut scene = Scene::with(VALUES, "id").await;
    let known = scene.one_as("t-value", "int").await;
    assert_eq!(scene.offer(&known).await, ErrorCode::None);
    let new = scene.one_as("t-value", "long").await;
    let plain = [&new, &known].map(|value| scene.batch(Compression::None, &[value]));
    assert_eq!(scene.pipeline(plain).map(|one| one.base_offset), [1, 2]);
    let new = scene.one_as("t-value", counted_long()).await;
    let numbered = [scene.numbered(0, &new), scene.numbered(1, &known)];
    assert_eq!(scene.pipeline(numbered).map(|one| one.base_offset), [3, 4]);
    scene.end().await;
}

#[tokio::test]
async fn a_deleted_version_is_refused_except_in_the_retry_of_an_appended_batch() {
    let mut scene = Scene::with(VALUES, "id").await;
    let value = scene.one_as("t-value", "int").await;
    let first = scene.numbered(0, &value);
    assert_eq!(scene.pipeline([first.clone()])[0].error_code, NONE);
    let deletion = scene
        .registry
        .call("DELETE", "/subjects/t-value", Value::Null);
    let _: Value = deletion.await.unwrap();
    scene.age_knowledge();
    let [retry, next] = scene.pipeline([first, scene.numbered(1, &value)]);
    assert_eq!((retry.error_code, retry.base_offset), (NONE, 0));
    assert_eq!(next.error_code, INVALID_RECORD);
    scene.end().await;
}

#[tokio::test]
async fn while_the_registry_is_away_known_ids_pass_and_others_are_retried() {
    for level in ["id", "full"] {
        let mut scene = Scene::with(VALUES, level).await;
        let known = scene.one_as("t-value", "int").await;
        assert_eq!(scene.offer(&known).await, ErrorCode::None);
        let new = scene.one_as("t-value", "long").await;
        // Without its two threads for reading, the registry answers nothing.
        let [reading, ..] = &scene.shared.coordinators.registry.turns;
        let outage = Arc::clone(reading).acquire_many_owned(2).await.unwrap();
        scene.age_knowledge();
        assert_eq!(scene.offer(&known).await, ErrorCode::None);
        assert_eq!(scene.offer(&new).await, ErrorCode::Busy);
        assert_eq!(scene.offer(b"text").await, ErrorCode::SchemaMismatch);
        let batches = [scene.numbered(0, &new), scene.numbered(1, &known)];
        let codes = scene.pipeline(batches.clone()).map(|one| one.error_code);
        assert_eq!(codes, [NOT_ENOUGH_REPLICAS, NOT_LEADER_OR_FOLLOWER]);
        drop(outage);
        until("the retries are appended in their order", || {
            scene.pipeline(batches.clone()).map(|one| one.base_offset) == [2, 3]
        })
        .await;
        scene.end().await;
    }
}

#[tokio::test]
async fn requests_with_many_unknown_ids_share_their_look_ups() {
    let scene = Scene::with(VALUES, "id").await;
    let values: Vec<_> = (1..=200).map(|id| framed(id, ONE)).collect();
    let offers = values.iter().map(|value| scene.offer(value));
    let codes = futures_util::future::join_all(offers).await;
    assert_eq!(codes, [ErrorCode::SchemaMismatch; 200]);
    let look_ups = scene.shared.metrics.validation().look_ups.get();
    assert!(look_ups < 20, "{look_ups}");
    scene.end().await;
}

#[tokio::test]
async fn dead_letters_need_no_schema() {
    let scene = Scene::with(VALUES, "full").await;
    let request = m::AppendDeadLettersRequest {
        at: TopicPartition {
            topic_id: scene.topic_id,
            partition: PartitionId::ZERO,
        },
        records: scene.batch(Compression::None, &[b"text"]),
    };
    assert_eq!(
        call(&scene.shared, &request).await.base_offset,
        Some(Offset::ZERO)
    );
    scene.end().await;
}
