//! A broker that comes back catches up while producers go on.

use std::time::{Duration, Instant};

use highwater_client::{ProducerRecord, TopicDescription};
use highwater_tests::embedded::{client, new_topic, start_cluster};
use highwater_tests::waiting::until_topic;

const RATE: u64 = 64 << 10;
const RECORD_BYTES: usize = 8 << 10;

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_catches_up_although_producers_exceed_the_catchup_rate() {
    let starting = start_cluster(3, |_, config| config.replication.catchup_rate = Some(RATE));
    let mut cluster = starting.await.unwrap();
    let client = client(&cluster).await;
    let admin = client.admin();
    let topic = new_topic("orders", 3, 3, &[("durability", "replicated")]);
    admin.create_topic(topic).await.unwrap();
    let in_sync = |replicas: usize| {
        move |topic: &TopicDescription| topic.partitions.iter().all(|p| p.isr.len() == replicas)
    };
    cluster.stop(2).await.unwrap();
    until_topic(&admin, "orders", "the broker has left", in_sync(2)).await;

    let producer = client.producer().build();
    let write = async |records: usize| {
        for _ in 0..records {
            let record = ProducerRecord::new("orders", vec![b'x'; RECORD_BYTES]);
            drop(producer.enqueue(record).await.unwrap());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    write(50).await;
    cluster.restart(2).await.unwrap();
    // Four times the rate. It begins after the start, whose duration would otherwise decide the size of the backlog.
    let writing = async {
        let (began, mut written) = (Instant::now(), 0_usize);
        loop {
            let due = began.elapsed().as_millis() as usize * 4 * RATE as usize / 1000;
            let records = (due / RECORD_BYTES - written).min(10);
            write(records).await;
            written += records;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = writing => {}
        _ = until_topic(&admin, "orders", "the broker has caught up", in_sync(3)) => {}
    }
}
