//! Clients notice nothing of an eviction.

use highwater_client::{Offset, OffsetSpec, PartitionId, ProducerRecord, Timestamp};
use highwater_tests::embedded::kill_and_restart;
use highwater_tests::tier::until_evicted;

use super::{TOPIC, assert_reads, start, value, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_offsets_and_delete_records_work_on_local_and_remote_records() {
    let (_dir, mut broker, client) = start(&[]).await;
    let admin = client.admin();
    write(&client, 0..200).await;
    until_evicted(&admin, TOPIC, 200).await;
    admin
        .alter_configs(TOPIC, [("tiered", Some("paused"))])
        .await
        .unwrap();
    write(&client, 200..250).await;
    for start in [0, 70, 220] {
        let before = Some(Offset::new(start));
        admin
            .delete_records(TOPIC, &[(PartitionId::ZERO, before)])
            .await
            .unwrap();
        kill_and_restart(&mut broker).await;
        for spec in [
            OffsetSpec::Earliest,
            OffsetSpec::At(Timestamp::from_millis(1)),
        ] {
            assert_eq!(
                admin.list_offsets(TOPIC, spec).await.unwrap()[0].offset,
                before
            );
        }
        assert_reads(&client, start..250).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_records_stay_hidden_when_read_from_the_remote_store() {
    let (_dir, broker, client) = start(&[]).await;
    let mut producer = client.transactional("writer").build().await.unwrap();
    for (number, commits) in [(0, true), (99, false), (1, true)] {
        let transaction = producer.begin().await.unwrap();
        let record = ProducerRecord::new(TOPIC, value(number));
        transaction.send(record).await.unwrap();
        if commits {
            transaction.commit().await.unwrap();
        } else {
            transaction.abort().await.unwrap();
        }
    }
    // Three records and their markers.
    until_evicted(&client.admin(), TOPIC, 6).await;
    assert_reads(&client, 0..2).await;
    broker.shutdown().await.unwrap();
}
