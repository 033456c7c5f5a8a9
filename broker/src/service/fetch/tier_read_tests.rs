//! What clients of both protocols get below the local log start.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use highwater_kafka::messages::{fetch, list_offsets};
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{Offset, PartitionId, Timestamp};
use highwater_protocol::messages as m;
use highwater_protocol::record_batch::BatchHeader;

use super::*;
use crate::EmbeddedBroker;
use crate::api::compacted_topic_tests::{produce, until};
use crate::api::test_peer::{call, call_as};
use crate::api::{quotas, test_requests as requests};
use crate::kafka::test_client::ask_in;

const TOPIC: &str = "orders";

/// The timestamps of the records, by offset. Only the last one is local.
const TIMES: [i64; 5] = [900, 100, 700, 300, 500];

/// A leader in a new epoch, with nothing of the store in its cache.
async fn evicted() -> (EmbeddedBroker, Arc<Shared>, Arc<Partition>) {
    let mut broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let configs = [
        ("tiered", "on"),
        ("tier.upload.interval", "10ms"),
        ("local.retention.ms", "1ms"),
        ("retention.ms", "unlimited"),
    ];
    let created = call(shared, &requests::create_topic(TOPIC, 1, &configs)).await;
    let key = (created.topics[0].topic_id.unwrap(), PartitionId::ZERO);
    until("it is led", || shared.replicas.leader(key, None).is_ok()).await;
    for (offset, time) in TIMES.into_iter().enumerate() {
        if offset == 4 {
            let partition = shared.replicas.leader(key, None).unwrap();
            until("it is evicted", || partition.log().log_start().get() == 4).await;
            call(
                shared,
                &requests::alter_config(TOPIC, "tiered", Some("paused")),
            )
            .await;
            until("it is paused", || {
                partition.tier_state().0 == highwater_config::Tiered::Paused
            })
            .await;
        }
        let mut batch = BatchBuilder::new(Compression::None, None);
        batch.push(Timestamp::from_millis(time), None, Some(&[7; 1000]), &[]);
        assert_eq!(
            produce(shared, key.0, batch.build()).await.error,
            ErrorCode::None
        );
    }
    broker.stop().await.unwrap();
    broker.restart().await.unwrap();
    let shared = Arc::clone(broker.running().shared());
    let led = || {
        shared
            .replicas
            .leader(key, None)
            .ok()
            .filter(|one| one.high_watermark_is_known())
    };
    until("it is led again", || {
        led().is_some() && shared.cluster.lease.is_valid()
    })
    .await;
    let partition = led().unwrap();
    (broker, shared, partition)
}

async fn offset_at(shared: &Arc<Shared>, timestamp: i64) -> i64 {
    let mut request = list_offsets::ListOffsetsRequest {
        topics: vec![Default::default()],
        ..Default::default()
    };
    let topic = &mut request.topics[0];
    (topic.name, topic.partitions) = (TOPIC.to_owned(), vec![Default::default()]);
    topic.partitions[0].timestamp = timestamp;
    let found = ask_in(shared, 9, &request).await.topics[0]
        .partitions
        .remove(0);
    assert_eq!(found.error_code, 0);
    found.offset
}

#[tokio::test]
async fn a_fetch_with_zero_max_wait_still_waits_for_a_remote_read() {
    let (_broker, shared, partition) = evicted().await;
    let (request, began) = (requests::fetch(partition.topic_id(), 1, 1), Instant::now());
    let fetched = call_as(None, &shared, &request).await.unwrap();
    match BatchHeader::parse(&fetched.topics[0].partitions[0].records) {
        Ok(first) => assert_eq!(first.base_offset.get(), 1),
        Err(_) => assert!(began.elapsed() >= LOAD_WAIT, "{fetched:?}"),
    }
}

#[tokio::test]
async fn a_completed_remote_read_wakes_a_waiting_fetch_session() {
    let (_broker, shared, partition) = evicted().await;
    let request = fetch::FetchRequest {
        min_bytes: 1,
        max_wait_ms: 60_000,
        session_epoch: 0,
        topics: vec![fetch::FetchTopic {
            topic: TOPIC.to_owned(),
            partitions: vec![fetch::FetchPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = tokio::time::timeout(Duration::from_secs(9), ask_in(&shared, 12, &request));
    let response = response.await.unwrap();
    assert!(response.session_id > 0);
    let fetched = &response.responses[0].partitions[0];
    let first = BatchHeader::parse(fetched.records.as_ref().unwrap()).unwrap();
    assert_eq!((fetched.log_start_offset, first.base_offset.get()), (0, 0));

    // The consumer validates its position with the epoch of that batch, which the log no longer has.
    partition.log().trim_prefix(Offset::new(5)).unwrap();
    let epoch = first.leader_epoch.unwrap();
    let partitions = vec![m::EndOfEpochPartition {
        partition: PartitionId::ZERO,
        leader_epoch: None,
        epoch,
    }];
    let topics = vec![m::EndOfEpochTopic {
        topic_id: partition.topic_id(),
        partitions,
    }];
    let mut found = call_as(None, &shared, &m::EndOfEpochRequest { topics })
        .await
        .unwrap();
    let end = found.topics[0].partitions.remove(0).end.unwrap();
    assert_eq!((end.epoch, end.end.get()), (epoch, 5));
}

#[tokio::test]
async fn list_offsets_follows_record_deletion_across_remote_and_local_segments() {
    let (_broker, shared, partition) = evicted().await;
    let prefixes = vec![TOPIC.to_owned()];
    let measured = quotas::measure(&shared.replicas, &m::MeasureStorageRequest { prefixes });
    assert_eq!(measured.bytes[0] / 1000, 5);
    // The earliest, the newest, the earliest local, the last stored, and two times.
    let requested = [-2, -3, -4, -5, 400, 800];
    for (start, expected) in [
        (0, [0, 0, 4, 3, 0, 0]),
        (1, [1, 2, 4, 3, 2, -1]),
        (3, [3, 4, 4, 3, 4, -1]),
        (5, [5, -1, 5, -1, -1, -1]),
    ] {
        let before = Some(Offset::new(start));
        let deleted = call(
            &shared,
            &requests::delete_records(partition.topic_id(), before),
        )
        .await;
        assert_eq!(deleted.topics[0].partitions[0].log_start, before);
        for (timestamp, offset) in requested.into_iter().zip(expected) {
            assert_eq!(
                offset_at(&shared, timestamp).await,
                offset,
                "{timestamp} from {start}"
            );
        }
        let lag = requests::list_offsets(
            partition.topic_id(),
            m::OffsetSpec::FromOffset(Offset::ZERO),
        );
        let found = call_as(None, &shared, &lag).await.unwrap();
        let time = found.topics[0].partitions[0]
            .timestamp
            .map(Timestamp::millis);
        assert_eq!(time, TIMES.get(start as usize).copied());
    }
}
