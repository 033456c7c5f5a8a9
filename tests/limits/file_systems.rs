//! Real file systems in image files, which lose power or fill up.
//!
//! These tests need root, `e2fsprogs`, `xfsprogs` and `btrfs-progs`, and fail without them. `HIGHWATER_CHAOS_ROUNDS` sets
//! the number of rounds.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use highwater_client::TopicDescription;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName};
use highwater_protocol::messages::{Acks, ProducePartition};
use highwater_storage::io::disk::{Disk, FsDisk};
use highwater_storage::{
    AppendError, Background, Engine, EngineOptions, Log, LogOptions, OpenError, PartitionMeta,
    journal,
};
use highwater_tests::broker_process::start_connected_in;
use highwater_tests::cluster_process::{ClusterProcess, quick_but};
use highwater_tests::command_line::run_args;
use highwater_tests::disk_image::{DiskImage, run};
use highwater_tests::http::metric;
use highwater_tests::raw::{RawClient, batch_of};
use highwater_tests::requests::{delete_request, produce_request};
use highwater_tests::scene::{Plan, Scene, TOPIC, rounds};
use highwater_tests::waiting::{DEADLINE, eventually, retry, until};
use tokio::sync::RwLock;
use tokio::task::block_in_place;

/// A new mount namespace keeps every file system of its moment mounted. So the test that creates one runs alone.
static MOUNTS: RwLock<()> = RwLock::const_new(());

const NO_LIMITS: [&str; 2] = ["storage.min.free.bytes=0", "heal.disk.max.percent=100"];

/// Stops the background syncs, so that a loss of power takes everything that was not synced for an acknowledgement.
const NO_TIMER: (&str, &str) = ("flush.max.delay", "1h");

/// Three brokers under load, on ext4, XFS and XFS.
async fn on_images(durability: &str, disks: &mut Vec<DiskImage>) -> Scene {
    let cluster = ClusterProcess::start_prepared(3, &quick_but(&NO_LIMITS), |broker, dir| {
        disks.push(DiskImage::mount(["ext4", "xfs", "xfs"][broker], dir));
        Vec::new()
    });
    let segments = ("segment.bytes", "2MiB");
    let configs = [("durability", durability), segments, NO_TIMER];
    Scene::set_up(cluster, Plan::new(3, &configs)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn synced_records_survive_a_loss_of_power_of_all_machines() {
    let _shared = MOUNTS.read().await;
    let mut disks = Vec::new();
    let mut scene = on_images("synced", &mut disks).await;
    for _ in 0..rounds() {
        for broker in 0..3 {
            let admin = scene.cluster.broker(broker).admin_address();
            let has_wrapped = async || {
                let written = metric::<u64>(admin, "journal_written_bytes_total").await;
                written > Some(1 << 20)
            };
            eventually("the journal is in its second lap", has_wrapped).await;
        }
        scene.progress(50).await;
        for broker in 0..3 {
            scene.fault("without power", broker);
            scene.cluster.kill(broker);
        }
        block_in_place(|| {
            disks.iter().for_each(DiskImage::lose_power);
            scene.cluster.restart_all();
        });
        for broker in 0..3 {
            scene.lifted("without power", broker);
        }
    }
    let logs: String = (0..3).map(|broker| scene.cluster.log(broker)).collect();
    let replays = logs.matches("journal replayed").count();
    assert_eq!(replays, 3 * rounds() as usize);
    let needless = logs.matches("restored_bytes=0").count();
    assert!(needless < replays, "no start has needed its journal");
    assert!(!logs.contains("the journal is damaged"));
    let _cluster = scene.wind_up().await;
    drop(disks);
}

const PARTITIONS: u32 = 100;

/// Sends one request with a record for each partition.
fn produce_to_all(client: &mut RawClient, topic: TopicId, value: &[u8]) {
    let mut request = produce_request(topic, PartitionId::ZERO, Acks::All, batch_of([value]));
    let others = (1..PARTITIONS).map(|number| ProducePartition {
        partition: PartitionId::new(number),
        leader_epoch: None,
        records: batch_of([value]),
    });
    request.topics[0].partitions.extend(others);
    let response = client.call(&request).unwrap();
    for result in &response.topics[0].partitions {
        assert_eq!(result.error, ErrorCode::None, "{:?}", result.message);
    }
}

/// On ext4, `log replay` writes the records before the start does.
#[test]
fn a_single_broker_keeps_the_records_of_many_partitions_in_a_loss_of_power() {
    let _shared = MOUNTS.blocking_read();
    for kind in ["ext4", "xfs"] {
        let dir = tempfile::tempdir().unwrap();
        let disk = DiskImage::mount(kind, dir.path());
        let data = dir.path().join("data");
        let (broker, mut client) = start_connected_in(&data, &NO_LIMITS);
        let topic = client.create_topic(TOPIC, PARTITIONS);
        let mut sent = Vec::new();
        let mut produce = || {
            let value = format!("record {}", sent.len()).into_bytes();
            produce_to_all(&mut client, topic, &value);
            sent.push((Offset::new(sent.len() as u64), value));
        };
        produce();
        until("a journal begins", || journal::exists(&FsDisk, &data));
        for _ in 0..10 {
            produce();
        }
        broker.kill();
        disk.lose_power();
        if kind == "ext4" {
            let log = |verb: &str| run_args(&["log", verb, data.to_str().unwrap(), "-o", "json"]);
            let replayed = log("replay").json();
            assert!(replayed["restored_bytes"].as_u64() > Some(0), "{replayed}");
            let verified = log("verify");
            assert!(verified.stderr.contains("log replay"), "{verified:?}");
        }
        let (broker, mut client) = start_connected_in(&data, &NO_LIMITS);
        for partition in (0..PARTITIONS).map(PartitionId::new) {
            let read = client.read_all(topic, partition, Offset::ZERO);
            assert_eq!(read, sent, "{kind}, partition {partition}");
        }
        broker.kill();
    }
}

/// One broker is stopped for maintenance, the file system of the second shuts down, and the third, which has every
/// record, comes back last. The boot id never changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_lost_its_page_cache_does_not_lead() {
    let _shared = MOUNTS.read().await;
    let mut disks = Vec::new();
    let mut scene = on_images("replicated", &mut disks).await;
    for round in 0..rounds() as usize {
        let [victim, complete, stopped] = [1, 2, 0].map(|broker| (broker + round) % 3);
        let doubts = |scene: &Scene| scene.cluster.log(victim).matches("mounted again").count();
        let before = doubts(&scene);
        scene.fault("stopped", stopped);
        block_in_place(|| scene.cluster.terminate(stopped));
        scene.progress(50).await;

        scene.pause(complete);
        scene.cluster.kill(victim);
        block_in_place(|| disks[victim].lose_power());
        // The quorum may wait for the paused voter too. An operator ends that wait, so that the partitions' own wait shows.
        let marker = scene.cluster.data_dir(victim).join("raft/unproven-cut");
        let operator = tokio::spawn(async move {
            loop {
                let _ = std::fs::remove_file(&marker);
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        });
        block_in_place(|| scene.cluster.restart_all());
        operator.abort();
        assert_eq!(doubts(&scene), before + 1);
        let is_so = |topic: &TopicDescription| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|p| p.leader.is_none() && !p.is_leader_unknown())
        };
        let what = "nobody leads";
        scene.until_seen_without(complete, what, is_so).await;
        scene.resume(complete);
        scene.lifted("stopped", stopped);
        scene.health.whole(TOPIC).await;
    }
    let _cluster = scene.wind_up().await;
    drop(disks);
}

/// An overlay whose changes are stored in a directory. It is unmounted when dropped.
struct Overlay(PathBuf);

impl Overlay {
    fn on(dir: &Path) -> Self {
        let mut options = Vec::new();
        for name in ["lowerdir", "upperdir", "workdir"] {
            std::fs::create_dir_all(dir.join(name)).unwrap();
            options.push(format!("{name}={}", dir.join(name).display()));
        }
        let merged = dir.join("merged");
        std::fs::create_dir_all(&merged).unwrap();
        run(Command::new("mount")
            .args(["-t", "overlay", "-o", &options.join(","), "overlay"])
            .arg(&merged));
        Self(merged)
    }
}

impl Drop for Overlay {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[test]
fn the_mount_id_changes_on_a_remount_but_is_the_same_through_overlayfs() {
    let _shared = MOUNTS.blocking_read();
    for kind in ["ext4", "xfs", "btrfs"] {
        let dir = tempfile::tempdir().unwrap();
        let disk = DiskImage::mount(kind, dir.path());
        let first = FsDisk.mount(dir.path()).expect(kind);
        let overlay = Overlay::on(dir.path());
        assert_eq!(FsDisk.mount(&overlay.0), Some(first), "{kind}");
        drop(overlay);
        disk.remount();
        assert_ne!(FsDisk.mount(dir.path()).expect(kind), first, "{kind}");
    }
}

#[test]
fn a_kill_in_a_container_is_detected_as_a_process_crash_not_a_power_loss() {
    let _alone = MOUNTS.blocking_write();
    let mut disk = None;
    let mut cluster = ClusterProcess::start_prepared(1, &NO_LIMITS, |_, dir| {
        disk = Some(DiskImage::mount("xfs", dir));
        vec!["unshare".to_owned(), "--mount".to_owned()]
    });
    cluster.kill(0);
    cluster.restart(0);
    let log = cluster.log(0);
    assert!(log.contains("process crash"), "{log}");
    drop(disk);
}

fn value(number: u64) -> Vec<u8> {
    // Small and large ones take different ways into the file.
    let bytes = if number % 8 == 7 { 40_000 } else { 1000 };
    let mut value = format!("{number}:").into_bytes();
    value.resize(bytes, b'x');
    value
}

fn append(log: &Log) -> Result<(), AppendError> {
    let batch = batch_of([value(log.end().get()).as_slice()]);
    let appended = log.append(&batch, LeaderEpoch::new(1), Timestamp::from_millis(1));
    appended.map(|_| ())
}

fn create_log(engine: &Engine) -> Arc<Log> {
    let meta = PartitionMeta {
        topic_id: TopicId::from_bytes([7; 16]),
        topic: TopicName::new(TOPIC).unwrap(),
        partition: PartitionId::ZERO,
    };
    engine.create_log(meta, LogOptions::default()).unwrap()
}

/// Writes a log in `data`, lets `share` make a snapshot of it, and fills the disk.
fn appends_wait_for_space(disk: &DiskImage, data: &Path, share: impl Fn()) {
    let engine = Engine::open(data, EngineOptions::default()).unwrap();
    let log = create_log(&engine);
    for _ in 0..rounds() {
        for _ in 0..2 {
            append(&log).unwrap();
        }
        log.flush().unwrap();
        share();
        disk.fill();
        let began = Instant::now();
        let refused = loop {
            if let Err(error) = append(&log) {
                break error;
            }
            // Only the checkpoint may lack space.
            let failed = log.sync().err();
            assert!(failed.is_none_or(|error| error.is_disk_full()));
            assert!(began.elapsed() < DEADLINE, "no append is refused");
        };
        assert!(matches!(refused, AppendError::DiskFull { .. }), "{refused}");
        disk.make_space();
        retry("an append is accepted", || {
            append(&log).inspect_err(|error| assert!(error.is_retriable(), "{error}"))
        });
    }
    // Not synced and not closed: the next start verifies these batches and what follows them.
    for _ in 0..10 {
        append(&log).unwrap();
    }
    let end = log.end();
    drop((log, engine));
    let began = Instant::now();
    let engine = loop {
        match Engine::open(data, EngineOptions::default()) {
            // A tool that another test is starting holds the lock until its `exec`.
            Err(OpenError::Locked { .. }) if began.elapsed() < DEADLINE => std::thread::yield_now(),
            opened => break opened.unwrap(),
        }
    };
    let opened = engine.open_logs(&|_| Some(LogOptions::default()), &|_| {});
    let (log, report) = opened[0].result.as_ref().unwrap();
    assert_eq!((log.end(), report.cut_bytes), (end, 0));
    for number in 0..end.get() {
        let read = log.read(Offset::new(number), end, 1).unwrap();
        let value = value(number);
        // The record ends with the count of its headers.
        assert!(read.records[..read.records.len() - 1].ends_with(&value));
    }
}

#[test]
fn a_full_disk_refuses_appends_to_blocks_shared_with_a_reflink_copy() {
    let _shared = MOUNTS.blocking_read();
    for kind in ["xfs", "btrfs"] {
        let dir = tempfile::tempdir().unwrap();
        let disk = DiskImage::mount(kind, dir.path());
        let (data, copy) = (dir.path().join("data"), dir.path().join("copy"));
        appends_wait_for_space(&disk, &data, || {
            let options = ["-rT", "--reflink=always"];
            run(Command::new("cp").args(options).args([&data, &copy]));
        });
        lives_without_journal(&disk, dir.path(), kind == "xfs");
    }
}

/// btrfs gets no journal. On a full XFS, a journal that shares its blocks with a copy stops, which is no failure of the disk.
fn lives_without_journal(disk: &DiskImage, dir: &Path, may_begin: bool) {
    let data = dir.join("journaled");
    let options = EngineOptions {
        background: Background::Manual,
        journal_bytes: 32 << 10,
        ..EngineOptions::default()
    };
    let engine = Engine::open(&data, options).unwrap();
    engine.allow_compaction().unwrap();
    engine.replay_journal().unwrap();
    engine.keep_journal(Some(u64::MAX)).unwrap();
    assert_eq!(engine.stats().journal_is_running, may_begin);
    if !may_begin {
        return;
    }
    let log = create_log(&engine);
    append(&log).unwrap();
    log.flush().unwrap();
    // A copy shares only written blocks, and the first commit writes the rest of this small journal.
    append(&log).unwrap();
    log.request_durable();
    engine.run_pending();
    assert_eq!(engine.stats().journal_commits, 1);
    let files = [data.join("journal"), dir.join("journal-copy")];
    run(Command::new("cp").arg("--reflink=always").args(files));
    append(&log).unwrap();
    disk.fill();
    log.request_durable();
    engine.run_pending();
    assert_eq!(log.durable_end(), log.end());
    assert!(!engine.stats().journal_is_running && !engine.has_failed());
}

#[test]
fn a_full_btrfs_under_an_overlay_refuses_appends() {
    let _shared = MOUNTS.blocking_read();
    let dir = tempfile::tempdir().unwrap();
    let disk = DiskImage::mount("btrfs", dir.path());
    let overlay = Overlay::on(dir.path());
    appends_wait_for_space(&disk, &overlay.0.join("data"), || {});
}

#[test]
fn a_broker_on_a_full_btrfs_accepts_records_again_once_space_is_freed() {
    let _shared = MOUNTS.blocking_read();
    let dir = tempfile::tempdir().unwrap();
    let disk = DiskImage::mount("btrfs", dir.path());
    let (broker, mut client) = start_connected_in(&dir.path().join("data"), &NO_LIMITS);
    let topic = client.create_topic(TOPIC, 1);
    let mut count = 0;
    // Returns whether the record was stored.
    let mut produce = || match client.offer(topic, PartitionId::ZERO, &value(count)) {
        Ok(offset) => {
            assert_eq!(offset, Offset::new(count));
            count += 1;
            true
        }
        Err(refused) => {
            assert_eq!(refused.code, ErrorCode::DiskFull, "{}", refused.message);
            false
        }
    };
    assert!(produce());
    let began = Instant::now();
    disk.fill();
    while produce() {
        assert!(began.elapsed() < DEADLINE, "no record is refused");
    }
    disk.make_space();
    until("a record is accepted", produce);
    client.create_topic("another", 1);
    let read = client.read_all(topic, PartitionId::ZERO, Offset::ZERO);
    assert_eq!(read.len() as u64, count);
    broker.terminate();
}

/// Only a running broker can delete records, and only by changing the metadata.
#[test]
fn a_broker_starts_and_deletes_a_topic_on_a_full_disk() {
    let _shared = MOUNTS.blocking_read();
    for kind in ["ext4", "xfs", "btrfs"] {
        for is_restarted in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let disk = DiskImage::mount(kind, dir.path());
            let data = dir.path().join("data");
            let (mut broker, mut client) = start_connected_in(&data, &NO_LIMITS);
            let topic = client.create_topic(TOPIC, 1);
            client.append_value(topic, value(0).as_slice());
            if is_restarted {
                broker.kill();
                disk.fill();
                (broker, client) = start_connected_in(&data, &NO_LIMITS);
            } else {
                disk.fill();
            }
            let read = client.read_all(topic, PartitionId::ZERO, Offset::ZERO);
            assert_eq!(read, [(Offset::ZERO, value(0))], "{kind}");
            let deleted = client.call(&delete_request(TOPIC)).unwrap();
            assert_eq!(deleted.topics[0].error, ErrorCode::None, "{kind}");
            broker.kill();
        }
    }
}
