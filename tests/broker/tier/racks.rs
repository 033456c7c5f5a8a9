//! Readers with a rack get local records from their follower, and evicted ones from the leader.

use std::ops::Range;

use highwater_client::{Offset, Start, Until};
use highwater_tests::embedded::{client, start_cluster};
use highwater_tests::health::Health;
use highwater_tests::waiting::{DEADLINE, eventually};
use tokio::time::timeout;

use super::{TOPIC, tiered, use_store, write};

const BROKERS: usize = 3;

/// Reads these offsets, the last ones of the topic, in the rack of a follower. Returns whether it has sent the first of them.
async fn begins_at_follower(health: &Health, offsets: Range<u64>) -> bool {
    let follower = (health.leader(TOPIC, 0).await + 1) % BROKERS;
    let builder = health
        .client()
        .reader(TOPIC)
        .rack(format!("zone-{follower}"));
    let builder = builder.start(Start::Offset(Offset::new(offsets.start)));
    let mut reader = builder.until(Until::End).build().await.unwrap();
    let (mut seen, mut from_follower) = (Vec::new(), Vec::new());
    while let Some(batch) = timeout(DEADLINE, reader.next_batch())
        .await
        .unwrap()
        .unwrap()
    {
        from_follower.push(batch.is_from_follower());
        seen.extend(batch.records().map(|record| record.unwrap().offset.get()));
    }
    assert_eq!(seen, Vec::from_iter(offsets));
    from_follower[0]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_with_a_rack_gets_evicted_records_from_the_leader_and_misses_none() {
    let dir = tempfile::tempdir().unwrap();
    let started = start_cluster(BROKERS, |index, config| {
        use_store(config, dir.path());
        config.rack = Some(format!("zone-{index}"));
        config.replication.follower_reads = true;
    });
    let cluster = started.await.unwrap();
    let health = Health::of(cluster.addresses(), DEADLINE).await;
    let writer = client(&cluster).await;
    let local = [
        ("local.retention.ms", "1d"),
        ("local.retention.bytes", "128KiB"),
    ];
    writer
        .admin()
        .create_topic(tiered(3, &local))
        .await
        .unwrap();

    write(&writer, 0..10).await;
    eventually("the follower serves the start", || {
        begins_at_follower(&health, 0..10)
    })
    .await;
    write(&writer, 10..500).await;
    eventually(
        "the follower serves the end, and the leader the start",
        || async {
            begins_at_follower(&health, 499..500).await
                && !begins_at_follower(&health, 0..500).await
        },
    )
    .await;
    cluster.shutdown().await.unwrap();
}
