//! The bytes that a fetch of a Kafka client gets from the log.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use highwater_kafka::api::read_response;
use highwater_kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::Offset;
use highwater_protocol::record_batch::BatchHeader;
use highwater_storage::compaction::cleaned;

use super::compacted_topic_tests::{batch, create, produce, until};
use super::*;
use crate::EmbeddedBroker;
use crate::kafka::test_client::{frame_in, send_frame};

const VERSION: i16 = 12;

/// The slices of the response to a fetch of one batch from offset 0.
async fn fetch(shared: &Arc<Shared>) -> Vec<Bytes> {
    let request = FetchRequest {
        topics: vec![FetchTopic {
            topic: "prices".to_owned(),
            partitions: vec![FetchPartition {
                partition_max_bytes: 1,
                ..FetchPartition::default()
            }],
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    };
    send_frame(shared, Peer::default(), frame_in(VERSION, &request))
        .await
        .into_slices()
}

#[tokio::test]
async fn fetched_records_are_not_copied() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, partitions) = create(shared, "delete").await;
    let records = batch(shared, Compression::None, &[None], &[7; 16 << 10]);
    produce(shared, topic_id, records).await;
    let stored = partitions[0]
        .log()
        .read(Offset::ZERO, Offset::MAX, 1)
        .unwrap();
    let is_mapped = |slice: &Bytes| slice.as_ptr_range() == stored.records.as_ptr_range();
    assert!(fetch(shared).await.iter().any(is_mapped));
    broker.shutdown().await.unwrap();
}

/// KafkaJS advances by one offset after a response without records, and a filler can cover billions.
#[tokio::test]
async fn a_fetch_skips_leading_empty_batches_left_by_compaction() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, partitions) = create(shared, "compact").await;
    for key in ["tea", "tea", "tea", "coffee"] {
        let records = batch(shared, Compression::None, &[Some(key)], b"3.20");
        produce(shared, topic_id, records).await;
    }
    let log = partitions[0].log();
    log.roll().unwrap();
    until("the log is compacted", || {
        cleaned::last_compacted(log).is_some()
    })
    .await;
    let stored = log.read(Offset::ZERO, Offset::MAX, 1 << 20).unwrap();
    assert_eq!(stored.empty_until, Some(Offset::new(2)));

    let frame = Bytes::from(fetch(shared).await.concat()).slice(4..);
    let (_, response) = read_response::<FetchRequest>(frame, VERSION, 10).unwrap();
    let partition = &response.responses[0].partitions[0];
    let first = BatchHeader::parse(partition.records.as_ref().unwrap()).unwrap();
    assert_eq!((first.base_offset.get(), first.record_count), (2, 1));
    // With 0, clients would turn to node 0.
    assert_eq!(partition.preferred_read_replica, -1);
    broker.shutdown().await.unwrap();
}
