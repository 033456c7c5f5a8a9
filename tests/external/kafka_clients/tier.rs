//! Records that only the tier has: from the start, by time, and without aborted ones.

use std::process::Stdio;
use std::time::Duration;

use highwater_broker::EmbeddedCluster;
use highwater_client::Admin;
use highwater_rig::number_of;
use highwater_tests::command_line::{first_lines, wait};
use highwater_tests::embedded;
use highwater_tests::tier::{toggle_store, until_evicted};
use tokio::task::block_in_place;

use super::{Runtime, driver, finish, start_with};

/// The records and markers that `tiered.py` writes.
const END: u64 = 3030;

async fn write_and_evict(cluster: &EmbeddedCluster) -> Admin {
    finish(driver(Runtime::Python, "tiered.py write", cluster)).await;
    let admin = embedded::client(cluster).await.admin();
    let quick = [("tier.upload.interval", Some("100ms"))];
    admin.alter_configs("tiered", quick).await.unwrap();
    until_evicted(&admin, "tiered", END).await;
    admin
}

#[tokio::test(flavor = "multi_thread")]
async fn java_and_librdkafka_read_from_tiered_storage_across_a_leader_failover() {
    let store = tempfile::tempdir().unwrap();
    let mut cluster = start_with(|config| {
        config.tier.store = Some(format!("file://{}", store.path().display()));
    })
    .await;
    let admin = write_and_evict(&cluster).await;

    let readers = [
        (Runtime::Java4, "Tiered.java"),
        (Runtime::Python, "tiered.py read"),
    ];
    let mut readers = readers.map(|(runtime, words)| {
        let mut reader = driver(runtime, words, &cluster);
        reader
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap()
    });
    for reader in &mut readers {
        assert_eq!(block_in_place(|| first_lines(reader, 1)), ["paused"]);
    }
    let leader = admin.describe_topic("tiered").await.unwrap().partitions[0].leader;
    cluster.kill(number_of(leader.unwrap())).await.unwrap();
    for reader in &mut readers {
        drop(reader.stdin.take());
    }
    for reader in &mut readers {
        assert!(block_in_place(|| wait(reader)).success());
    }
    cluster.shutdown().await.unwrap();
}

/// Has a cluster of its own, because the short time limit could fail a look-up by time.
#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_reads_all_records_after_an_object_store_outage() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start_with(|config| {
        config.tier.store = Some(format!("file://{}/store", dir.path().display()));
        config.tier.timeout = Duration::from_millis(500);
    })
    .await;
    write_and_evict(&cluster).await;

    toggle_store(dir.path());
    let mut command = driver(Runtime::Python, "tiered.py outage", &cluster);
    let mut reader = command.stdout(Stdio::piped()).spawn().unwrap();
    assert_eq!(block_in_place(|| first_lines(&mut reader, 1)), ["refused"]);
    toggle_store(dir.path());
    assert!(block_in_place(|| wait(&mut reader)).success());
    cluster.shutdown().await.unwrap();
}
