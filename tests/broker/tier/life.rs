//! Records on their way into the store and out of it, while brokers and the store fail.

use std::path::Path;

use highwater_client::{NodeId, PartitionId, TierAction};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_security::Secret;
use highwater_tests::embedded::{
    client, client_of, kill_and_restart, quick, start_broker, start_cluster,
};
use highwater_tests::health::{Health, index};
use highwater_tests::http::metric;
use highwater_tests::raw::RawClient;
use highwater_tests::tier::{toggle_store, until_evicted, until_replicas};
use highwater_tests::waiting::{DEADLINE, eventually, retry, until_topic};

use super::{TOPIC, assert_reads, folder, start, tiered, use_store, write};

fn bytes_in(folder: &Path) -> u64 {
    let files = std::fs::read_dir(folder).unwrap().flatten();
    files
        .filter_map(|file| Some(file.metadata().ok()?.len()))
        .sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiering_works_on_a_single_broker_with_defaults_and_resumes_after_a_crash() {
    let mut broker = start_broker(|_| {}).await.unwrap();
    let client = client_of(&broker).await;
    let admin = client.admin();
    admin
        .create_topic(tiered(1, &[("tiered", "off")]))
        .await
        .unwrap();
    // Large enough for the threads of bulk uploads.
    write(&client, 0..1200).await;
    assert!(!broker.data_dir().join("tier").exists());
    admin
        .alter_configs(TOPIC, [("tiered", Some("TRUE"))])
        .await
        .unwrap();
    until_evicted(&admin, TOPIC, 1200).await;
    assert!(broker.data_dir().join("tier").exists());
    for name in ["tier_uploaded_bytes_total", "tier_stored_bytes"] {
        assert!(
            metric::<u64>(broker.admin_address(), name).await > Some(1_200_000),
            "{name}"
        );
    }

    kill_and_restart(&mut broker).await;
    write(&client, 1200..1300).await;
    until_evicted(&admin, TOPIC, 1300).await;
    assert_reads(&client, 0..1300).await;
    let check = admin
        .check_tier(TOPIC, PartitionId::new(0), true, TierAction::Check)
        .await
        .unwrap();
    assert!(
        check.faults.is_empty() && check.bytes > 1_300_000,
        "{check:?}"
    );
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_serves_tiered_records_after_a_failover_without_having_replicated_them() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start_cluster(3, |index, config| {
        quick(index, config);
        use_store(config, dir.path());
    });
    let mut cluster = cluster.await.unwrap();
    let (client, health) = (
        client(&cluster).await,
        Health::of(cluster.addresses(), DEADLINE).await,
    );
    let admin = client.admin();
    admin
        .create_topic(tiered(1, &[("local.retention.ms", "1d")]))
        .await
        .unwrap();
    write(&client, 0..300).await;
    until_replicas(&admin, TOPIC, |one| one.stored_end.get() == 300).await;
    let first = health.led(TOPIC, 0).await.leader.unwrap();

    admin.set_replicas(TOPIC, 3).await.unwrap();
    until_topic(&admin, TOPIC, "all are in sync", |topic| {
        topic.partitions[0].isr.len() == 3
    })
    .await;
    until_replicas(&admin, TOPIC, |one| {
        one.local_start.get() == if one.is_leader { 0 } else { 300 }
    })
    .await;
    write(&client, 300..400).await;
    cluster.kill(index(first)).await.unwrap();
    write(&client, 400..500).await;
    assert_reads(&client, 0..500).await;

    cluster.restart(index(first)).await.unwrap();
    admin
        .alter_configs(TOPIC, [("local.retention.ms", Some("1ms"))])
        .await
        .unwrap();
    until_evicted(&admin, TOPIC, 500).await;
    assert_reads(&client, 0..500).await;
    cluster.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_and_topic_deletion_remove_objects_from_the_remote_store() {
    let (dir, broker, client) = start(&[]).await;
    let (admin, folder) = (client.admin(), folder(&client, dir.path()).await);
    write(&client, 0..200).await;
    until_evicted(&admin, TOPIC, 200).await;
    assert!(bytes_in(&folder) > 200_000);
    admin
        .alter_configs(TOPIC, [("retention.ms", Some("1ms"))])
        .await
        .unwrap();
    eventually("only a manifest is left", || async {
        bytes_in(&folder) < 1000
    })
    .await;

    admin
        .alter_configs(TOPIC, [("retention.ms", Some("1d"))])
        .await
        .unwrap();
    write(&client, 200..300).await;
    until_evicted(&admin, TOPIC, 300).await;
    assert_reads(&client, 200..300).await;
    admin.delete_topic(TOPIC).await.unwrap();
    eventually("nothing is left", || async { bytes_in(&folder) == 0 }).await;
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_remote_store_outage_stops_producers_only_when_the_local_disk_is_full() {
    let (dir, mut broker, client) = start(&[]).await;
    let admin = client.admin();
    write(&client, 0..100).await;
    until_evicted(&admin, TOPIC, 100).await;
    toggle_store(dir.path());
    broker.restart().await.unwrap();
    write(&client, 100..300).await;

    let topic = admin.describe_topic(TOPIC).await.unwrap().topic_id;
    broker.configure(|config| config.storage.min_free_bytes = 1 << 50);
    broker.restart().await.unwrap();
    let mut raw = RawClient::hello(broker.address());
    let message = retry("the full disk is reported", || {
        match raw.offer(topic, PartitionId::ZERO, b"refused").unwrap_err() {
            refused if refused.code == ErrorCode::DiskFull => Ok(refused.message),
            other => Err(other),
        }
    });
    drop(raw);
    assert!(message.contains("storage.min.free.bytes"), "{message}");
    let is_failing = || metric::<u64>(broker.admin_address(), "tier_store_failing");
    eventually("it is reported", || async { is_failing().await == Some(1) }).await;
    until_replicas(&admin, TOPIC, |one| {
        one.local_start.get() == 100 && one.pending_bytes > 200_000
    })
    .await;

    toggle_store(dir.path());
    until_evicted(&admin, TOPIC, 300).await;
    assert_eq!(is_failing().await, Some(0));
    assert_reads(&client, 0..300).await;
    broker.configure(|config| config.storage.min_free_bytes = 0);
    broker.restart().await.unwrap();
    write(&client, 300..310).await;
    assert_reads(&client, 0..310).await;
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unresponsive_object_store_does_not_block_retention_or_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let keys = dir.path().join("keys");
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let broker = start_broker(|config| {
        use_store(config, dir.path());
        config.tier.store = Some("s3://bucket".to_owned());
        config.tier.endpoint = Some(format!("http://{}", silent.local_addr().unwrap()));
        config.tier.credentials = keys.display().to_string();
        config.tier.timeout = 10 * DEADLINE;
    });
    let broker = broker.await.unwrap();
    let client = client_of(&broker).await;
    let admin = client.admin();
    admin
        .create_topic(tiered(1, &[("retention.bytes", "64KiB")]))
        .await
        .unwrap();
    eventually("the missing file is reported", || async {
        let tier = admin.describe_tier(NodeId::new(1), None).await.unwrap();
        tier.store_problem
            .is_some_and(|why| why.contains("credentials file"))
    })
    .await;
    Secret::new("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b".to_owned())
        .write(&keys)
        .unwrap();
    let _request = tokio::time::timeout(DEADLINE, silent.accept())
        .await
        .unwrap();

    write(&client, 0..400).await;
    until_replicas(&admin, TOPIC, |one| {
        one.start > Offset::ZERO && one.local_bytes < 200_000
    })
    .await;
    tokio::time::timeout(DEADLINE, broker.shutdown())
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn low_disk_space_evicts_uploaded_segments_before_local_retention_expires() {
    let (_dir, mut broker, client) = start(&[("local.retention.ms", "1d")]).await;
    write(&client, 0..300).await;
    broker.configure(|config| config.storage.min_free_bytes = 1 << 50);
    broker.restart().await.unwrap();
    until_evicted(&client.admin(), TOPIC, 200).await;
    assert_reads(&client, 0..300).await;
    broker.shutdown().await.unwrap();
}
