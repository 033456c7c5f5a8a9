//! Headers that disagree with their records, in Highwater's own protocol.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::messages::Acks;
use highwater_protocol::record_batch::{set_max_timestamp, verify_batch};

use super::*;
use crate::EmbeddedBroker;
use crate::api::compacted_topic_tests::{batch, create, produce};
use crate::api::test_peer::call_as;
use crate::api::test_requests as requests;

/// kafka-go writes the time of the last record there. Retention then deleted a new record between two old ones.
#[tokio::test]
async fn the_largest_timestamp_of_a_batch_is_computed_from_its_records() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, _) = create(shared, "delete").await;
    let now = shared.clock.stamp().millis();
    let [first, newest, last, ahead] =
        [-7_200_000, 0, -7_000_000, 86_400_000].map(|ms| Timestamp::from_millis(now + ms));
    for codec in Compression::ALL {
        // The larger one is more than a network thread decompresses.
        for (claimed, bytes) in [(last, 10), (ahead, 10), (newest, 10), (last, 400_000)] {
            let mut builder = BatchBuilder::new(*codec, None);
            for time in [first, newest, last] {
                builder.push(time, None, Some(&vec![0; bytes]), &[]);
            }
            let mut records = builder.build().to_vec();
            set_max_timestamp(&mut records, claimed);
            let response = produce(shared, topic_id, records.into()).await;
            assert_eq!(response.error, ErrorCode::None, "{codec}: {response:?}");
            let fetch = requests::fetch(topic_id, response.base_offset.unwrap().get(), 4 << 20);
            let fetched = call_as(None, shared, &fetch).await.unwrap();
            let header = verify_batch(&fetched.topics[0].partitions[0].records).unwrap();
            assert_eq!(header.max_timestamp, newest, "{codec} {claimed} {bytes}");
        }
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_header_cannot_hide_a_record_from_the_future() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, _) = create(shared, "delete").await;
    let now = shared.clock.stamp();
    let ahead = Timestamp::from_millis(now.millis() + 86_400_000);
    for codec in Compression::ALL {
        let mut builder = BatchBuilder::new(*codec, None);
        for time in [now, ahead] {
            builder.push(time, None, Some(b"tea"), &[]);
        }
        let mut second = builder.build().to_vec();
        set_max_timestamp(&mut second, now);
        let first = batch(shared, *codec, &[None], b"tea");
        let response = produce(shared, topic_id, [&first[..], &second[..]].concat().into()).await;
        assert_eq!(response.error, ErrorCode::InvalidTimestamp, "{codec}");
        assert_eq!(response.rejected, [2], "{codec}");
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_ordinary_topic_takes_a_batch_of_more_than_16_times_its_limit() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, _) = create(shared, "delete").await;
    let records = batch(shared, Compression::Zstd, &[None], &vec![0; 40 << 20]);
    let response = produce(shared, topic_id, records).await;
    assert_eq!(response.error, ErrorCode::None, "{response:?}");
    broker.shutdown().await.unwrap();
}

/// Java's producer fills a request by its compressed size, so one of 20 KB can hold more than any batch may.
#[tokio::test]
async fn the_partitions_of_a_request_share_their_limit_of_decompression_only_in_strict_topics() {
    for (policy, megabytes, last) in [
        ("delete", 50, ErrorCode::None),
        ("compact", 10, ErrorCode::Busy),
    ] {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        let (topic_id, _) = create(shared, policy).await;
        let zeros = vec![0_u8; megabytes << 20];
        let records = batch(shared, Compression::Zstd, &[Some("tea")], &zeros);
        let mut request = requests::produce(topic_id, Acks::All, 10_000, records);
        let partitions = &mut request.topics[0].partitions;
        *partitions = vec![partitions[0].clone(); 4];
        let response = call_as(None, shared, &request).await.unwrap();
        let results = &response.topics[0].partitions;
        let errors = (results[0].error, results[3].error);
        assert_eq!(errors, (ErrorCode::None, last), "{policy}: {results:?}");
        broker.shutdown().await.unwrap();
    }
}
