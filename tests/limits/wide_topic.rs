//! A cluster with hundreds of partitions forms, and continues when a broker is killed.

use std::time::Instant;

use highwater_client::{Producer, ProducerRecord};
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::OffsetSpec;
use highwater_tests::cluster_process::{ClusterProcess, QUICK};
use highwater_tests::health::Health;
use highwater_tests::waiting::DEADLINE;

/// With three replicas each.
const PARTITIONS: u32 = 600;
/// Every fourth partition gets records. The first record is expensive, because every replica creates a segment.
const USED: usize = 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_hundreds_of_partitions_forms_and_survives_killed_leaders() {
    let mut cluster = ClusterProcess::start(3, QUICK);
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    let began = Instant::now();
    health.create("wide", PARTITIONS, &[]).await;
    println!("formed in {:?}", began.elapsed());
    let producer = health.client().producer().build();
    send_to_all(&producer).await;
    let controller = health.controller().await;
    for victim in [(controller + 1) % 3, controller] {
        cluster.kill(victim);
        let began = Instant::now();
        health.others_lead("wide", victim).await;
        let led = began.elapsed();
        send_to_all(&producer).await;
        let took = began.elapsed();
        println!("others led after {led:?}, all took a record after {took:?}");
        tokio::task::block_in_place(|| cluster.restart(victim));
        health.whole("wide").await;
    }
    let admin = health.client().admin();
    let ends = admin.list_offsets("wide", OffsetSpec::Latest).await;
    for end in ends.unwrap().iter().step_by(USED) {
        assert_eq!(end.offset.map(Offset::get), Some(3), "{}", end.partition);
    }
}

/// Sends a record to each used partition. All in-sync replicas must acknowledge it.
async fn send_to_all(producer: &Producer) {
    let used = (0..PARTITIONS).step_by(USED).map(PartitionId::new);
    let records = used.map(|partition| ProducerRecord::new("wide", "x").partition(partition));
    let sent = producer.send_all(records);
    for sent in tokio::time::timeout(DEADLINE, sent).await.unwrap() {
        sent.unwrap();
    }
}
