//! Idempotent producers that send further batches before they know that the first one was refused.

use highwater_kafka::api::encode_request;
use highwater_kafka::error::codes::*;
use highwater_kafka::messages::produce::ProduceRequest;
use highwater_protocol::ids::ProducerId;
use highwater_protocol::record_batch::set_producer;
use highwater_tests::embedded::start_broker;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::{RawClient, stamp_of};
use uuid::Uuid;

use super::{TOPIC, append, batch, connected, create, produce, with_topic};

fn numbered(sequence: u32) -> ProduceRequest {
    let mut records = batch(&["a"]).to_vec();
    let stamp = stamp_of(ProducerId::new(7), 0, sequence);
    set_producer(&mut records, Some(stamp));
    produce(Uuid::nil(), 12, -1, &records.into())
}

/// Breaks the checksum of the first partition's batch.
fn damaged(mut request: ProduceRequest) -> ProduceRequest {
    let records = &mut request.topic_data[0].partition_data[0].records;
    let mut bytes = records.take().expect("it has a batch").to_vec();
    *bytes.last_mut().expect("it has a record") ^= 1;
    *records = Some(bytes.into());
    request
}

/// The error code and the base offset.
fn outcome(client: &mut KafkaConnection, request: &ProduceRequest) -> (i16, i64) {
    let result = append(client, request, 12);
    (result.error_code, result.base_offset)
}

/// librdkafka takes the acknowledgement of the second batch for that of the first one, too.
#[tokio::test]
async fn produced_batches_stay_in_order_when_the_first_one_fails_with_unknown_topic() {
    let (broker, mut client) = connected().await;
    let early = outcome(&mut client, &numbered(0));
    assert_eq!(early, (UNKNOWN_TOPIC_OR_PARTITION, -1));
    create(&mut client);
    let outcomes = [1, 0, 1].map(|sequence| outcome(&mut client, &numbered(sequence)));
    let expected = [(NOT_LEADER_OR_FOLLOWER, -1), (NONE, 0), (NONE, 1)];
    assert_eq!(outcomes, expected);
    broker.shutdown().await.unwrap();
}

/// After `OUT_OF_ORDER_SEQUENCE_NUMBER`, librdkafka begins a new epoch, and writes a batch again that has timed out.
#[tokio::test]
async fn batches_pipelined_behind_a_rejected_batch_get_a_retriable_error() {
    let (broker, mut client, _) = with_topic().await;
    assert_eq!(outcome(&mut client, &numbered(0)), (NONE, 0));
    assert_ne!(outcome(&mut client, &damaged(numbered(1))).0, NONE);
    // A producer that does not go back to the gap has really skipped numbers.
    let errors = [2, 3, 2, 1, 2, 4].map(|sequence| outcome(&mut client, &numbered(sequence)).0);
    let (retry, skipped) = (NOT_LEADER_OR_FOLLOWER, OUT_OF_ORDER_SEQUENCE_NUMBER);
    assert_eq!(errors, [retry, retry, skipped, NONE, NONE, skipped]);
    broker.shutdown().await.unwrap();
}

/// KafkaJS does not cope with a request of which only a part succeeds, so nothing is refused without need.
#[tokio::test]
async fn a_batch_is_accepted_once_another_connection_has_filled_the_sequence_gap() {
    let (broker, mut client) = connected().await;
    let mut other = KafkaConnection::open(broker.kafka_address());
    client.ask(&numbered(0), 12);
    create(&mut other);
    assert_eq!(outcome(&mut other, &numbered(0)), (NONE, 0));
    assert_eq!(outcome(&mut client, &numbered(1)), (NONE, 1));
    let skipped = outcome(&mut client, &numbered(3));
    assert_eq!(skipped.0, OUT_OF_ORDER_SEQUENCE_NUMBER);
    broker.shutdown().await.unwrap();
}

/// The response with the error waits for the sync of another partition when the next request arrives.
#[tokio::test]
async fn a_pipelined_idempotent_batch_is_rejected_if_the_batch_before_it_was_rejected() {
    let broker = start_broker(|_| {}).await.unwrap();
    RawClient::hello(broker.address()).create_topic_with(TOPIC, 2, &[("durability", "synced")]);
    let mut first = numbered(0);
    let partitions = &mut first.topic_data[0].partition_data;
    partitions.push(partitions[0].clone());
    partitions[1].index = 1;

    let mut client = KafkaConnection::open(broker.kafka_address());
    let frames = [(damaged(first), 1), (numbered(1), 2), (numbered(0), 3)];
    let frames = frames.map(|(request, id)| encode_request(&request, 12, id, "test").concat());
    client.write(&frames.concat());
    let responses = frames.map(|_| client.receive::<ProduceRequest>(12));
    let offsets = responses.map(|one| one.responses[0].partition_responses[0].base_offset);
    assert_eq!(offsets, [-1, -1, 0]);
    broker.shutdown().await.unwrap();
}
