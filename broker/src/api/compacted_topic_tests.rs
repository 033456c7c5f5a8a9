//! Compacted topics on a broker: what clients may write and delete, and the threads that compact their logs.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::os::unix::fs::FileExt;
use std::time::Duration;

use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_protocol::messages::{Acks, ProducePartitionResult};
use highwater_protocol::record_batch::Batches;
use highwater_replica::partition::Partition;
use highwater_storage::compaction::cleaned;
use highwater_storage::data_dir::layout::{SegmentFileKind, segment_path};
use highwater_storage::log::known_damage;
use highwater_storage::recovery::scrub;

use super::test_peer::call;
use super::*;
use crate::EmbeddedBroker;
use crate::api::test_requests as requests;
use crate::telemetry::metrics::Scrape;

pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds() {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Creates a topic with two partitions, and waits until they are led.
pub(crate) async fn create(shared: &Arc<Shared>, policy: &str) -> (TopicId, Vec<Arc<Partition>>) {
    let configs = [
        ("cleanup.policy", policy),
        ("durability", "replicated"),
        ("segment.bytes", "2MiB"),
    ];
    let request = requests::create_topic("prices", 2, &configs);
    let topic_id = call(shared, &request).await.topics[0].topic_id.unwrap();
    let led = || {
        let partitions = [0, 1].map(|partition| {
            let key = (topic_id, PartitionId::new(partition));
            let found = shared.replicas.partitions.online_one(key);
            found.filter(|partition| partition.leads_in().is_some())
        });
        partitions.into_iter().collect::<Option<Vec<_>>>()
    };
    until("the partitions are led", || led().is_some()).await;
    (topic_id, led().unwrap())
}

/// A batch with a record for each key.
pub(crate) fn batch(
    shared: &Shared,
    codec: Compression,
    keys: &[Option<&str>],
    value: &[u8],
) -> Bytes {
    let mut builder = BatchBuilder::new(codec, None);
    for key in keys {
        let key = key.map(str::as_bytes);
        builder.push(shared.clock.stamp(), key, Some(value), &[]);
    }
    builder.build()
}

pub(crate) async fn produce(
    shared: &Arc<Shared>,
    topic_id: TopicId,
    records: Bytes,
) -> ProducePartitionResult {
    let request = requests::produce(topic_id, Acks::All, 10_000, records);
    call(shared, &request).await.topics[0].partitions.remove(0)
}

#[tokio::test]
async fn records_without_a_key_are_refused() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, _) = create(shared, "compact").await;
    for codec in Compression::ALL {
        let good = batch(shared, *codec, &[Some("tea"), Some("")], b"3.20");
        let response = produce(shared, topic_id, good).await;
        assert_eq!(response.error, ErrorCode::None, "{codec}: {response:?}");
        let bad = batch(shared, *codec, &[Some("tea"), None], b"3.20");
        let response = produce(shared, topic_id, bad).await;
        assert_eq!(response.error, ErrorCode::KeyRequired, "{codec}");
        assert_eq!(response.rejected, [1], "{codec}");
        let message = response.message.unwrap();
        assert!(message.contains("topic prices is compacted"), "{message}");
        assert!(message.contains("cleanup.policy=delete"), "{message}");
    }
    // The keys of compressed records cost the work that `verify.compressed.batches` costs, and have its limits.
    let zeros = vec![0; 40 << 20];
    let bomb = batch(shared, Compression::Zstd, &[Some("tea")], &zeros);
    assert!(bomb.len() < 100_000);
    let response = produce(shared, topic_id, bomb).await;
    assert_eq!(response.error, ErrorCode::BatchTooLarge, "{response:?}");
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn delete_records_is_refused_unless_the_cleanup_policy_includes_delete() {
    for (policy, expected) in [
        ("compact", ErrorCode::PreconditionFailed),
        ("delete,compact", ErrorCode::None),
    ] {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        let (topic_id, _) = create(shared, policy).await;
        let request = requests::delete_records(topic_id, Some(Offset::ZERO));
        let response = call(shared, &request).await;
        let response = &response.topics[0].partitions[0];
        assert_eq!(response.error, expected, "{response:?}");
        broker.shutdown().await.unwrap();
    }
}

/// A topic becomes compacted. The log of one of its partitions is damaged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_log_does_not_block_the_compaction_of_other_logs() {
    const ROUNDS: usize = 8;
    let broker = EmbeddedBroker::start_compacting(3, |_| {}).await.unwrap();
    let shared = broker.running().shared();
    let (_, partitions) = create(shared, "delete").await;
    let now = shared.clock.stamp();
    for partition in &partitions {
        let log = partition.log();
        let keyless = batch(shared, Compression::None, &[None], b"older than the policy");
        partition
            .append_as_leader(&keyless, Acks::Leader, now)
            .unwrap();
        for _ in 0..ROUNDS {
            let keys = [Some("tea"), Some("coffee")];
            let prices = batch(shared, Compression::None, &keys, &[7; 9000]);
            partition
                .append_as_leader(&prices, Acks::Leader, now)
                .unwrap();
            log.roll().unwrap();
        }
    }
    let [damaged, healthy] = &partitions[..] else {
        panic!("two partitions");
    };
    let sealed = || {
        let mut segments = scrub::all_sealed_segments(&shared.replicas.engine);
        segments.retain(|segment| segment.key.topic_id == damaged.topic_id());
        segments.len()
    };
    until("all segments are sealed", || sealed() == 2 * ROUNDS).await;
    let path = segment_path(damaged.log().dir(), Offset::ZERO, SegmentFileKind::Log);
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(b"?", 1000).unwrap();
    let change = requests::alter_config("prices", "cleanup.policy", Some("compact"));
    let altered = call(shared, &change).await;
    assert_eq!(altered.topics[0].error, ErrorCode::None);

    until("the healthy log is compacted", || {
        cleaned::last_compacted(healthy.log()).is_some()
    })
    .await;
    until("the failure is counted", || {
        let text = shared.metrics.render(Scrape::default());
        text.contains("highwater_compaction_failed_total 1\n")
    })
    .await;
    assert!(!damaged.is_offline(), "it is the only copy");
    assert_eq!(known_damage::damaged_segments(damaged.log()), 1);
    let log = healthy.log();
    let size = log.size_bytes();
    assert!(size < 3 * 18_100, "{size}");
    let kept = log.read(Offset::ZERO, log.end(), 1 << 20).unwrap();
    let records: Vec<_> = Batches::new(&kept.records)
        .map(|batch| batch.unwrap().0.record_count)
        .filter(|records| *records > 0)
        .collect();
    // All segments but the last are one now. It has the record without a key, and the newest price of each product.
    assert_eq!(records, [1, 2]);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_small_log_is_compacted_during_the_pass_over_a_large_one() {
    let broker = EmbeddedBroker::start_compacting(3, |config| config.compaction.rate = 1 << 20);
    let broker = broker.await.unwrap();
    let shared = broker.running().shared();
    let (_, partitions) = create(shared, "delete").await;
    let (large, small) = (&partitions[0], &partitions[1]);
    let prices = batch(shared, Compression::None, &[Some("tea")], &[7; 64 << 10]);
    let fill = |partition: &Partition, batches: usize| {
        for _ in 0..batches {
            let now = shared.clock.stamp();
            partition
                .append_as_leader(&prices, Acks::Leader, now)
                .unwrap();
        }
        partition.log().roll().unwrap();
    };
    // A pass reads these 32 MiB twice, which takes over a minute at this rate.
    fill(large, 512);
    until("the large log is sealed", || {
        let mut segments = scrub::all_sealed_segments(&shared.replicas.engine);
        segments.retain(|segment| segment.key.topic_id == large.topic_id());
        segments.len() >= 16
    })
    .await;
    let has_read_nothing = || {
        let text = shared.metrics.render(Scrape::default());
        text.contains("highwater_compaction_read_bytes_total 0\n")
    };
    assert!(has_read_nothing());
    let change = requests::alter_config("prices", "cleanup.policy", Some("compact"));
    assert_eq!(call(shared, &change).await.topics[0].error, ErrorCode::None);
    until("the first pass has begun", || !has_read_nothing()).await;

    fill(small, 2);
    until("the small log is compacted", || {
        cleaned::last_compacted(small.log()).is_some()
    })
    .await;
    assert!(cleaned::last_compacted(large.log()).is_none());
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn compaction_is_throttled_to_the_configured_rate() {
    let broker = EmbeddedBroker::start_compacting(3, |config| config.compaction.rate = 1 << 20);
    let broker = broker.await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, partitions) = create(shared, "compact").await;
    for _ in 0..24 {
        let prices = batch(shared, Compression::None, &[Some("tea")], &[7; 64 << 10]);
        produce(shared, topic_id, prices).await;
    }
    let (log, began) = (partitions[0].log(), Instant::now());
    log.roll().unwrap();
    until("the log is compacted", || {
        cleaned::last_compacted(log).is_some()
    })
    .await;
    // A pass reads these 1.5 MiB twice: for the keys, and for the copy.
    let elapsed = began.elapsed();
    assert!(elapsed > Duration::from_secs(2), "{elapsed:?}");
    broker.shutdown().await.unwrap();
}
