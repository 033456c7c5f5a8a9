//! The disk of one broker of a cluster is full. The other brokers keep working, producers see only retriable errors, no
//! record is lost, and the broker recovers automatically when there is space.
//!
//! If this user may not mount a small file system, a limit of the file size (RLIMIT_FSIZE) replaces the full disk, and
//! the test prints a note. `HIGHWATER_CHAOS_ROUNDS` sets the number of rounds.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use highwater_client::TopicDescription;
use highwater_tests::broker_process::{file_limit, limit_file_size};
use highwater_tests::cluster_process::{ClusterProcess, quick_but};
use highwater_tests::health::{Health, index, node};
use highwater_tests::scene::{Plan, Scene, TOPIC, rounds};
use highwater_tests::small_disk::SmallDisk;
use highwater_tests::waiting::{DEADLINE, retry_async};

const DISK_MIB: u32 = 192;

/// Limit of the file size that simulates a full disk for brokers without a small disk.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Starts brokers on small disks, if this user may mount them.
fn cluster(disks: &mut Vec<Option<SmallDisk>>) -> ClusterProcess {
    let settings = quick_but(&["storage.min.free.bytes=0"]);
    ClusterProcess::start_prepared(3, &settings, |_, data_dir: &Path| {
        let disk = SmallDisk::mount(data_dir, DISK_MIB);
        let prefix = disk.is_none().then(|| file_limit(None));
        disks.push(disk);
        prefix.unwrap_or_default()
    })
}

/// Uses up the space on a broker's disk, including space that was freed since the last call, for example by sealing a
/// segment.
fn fill(cluster: &ClusterProcess, broker: usize, disks: &[Option<SmallDisk>]) {
    if disks[broker].is_none() {
        limit_file_size(cluster.broker(broker), Some(FILE_BYTES_MAX));
        return;
    }
    let path = filler(cluster, broker);
    let file = File::options().create(true).append(true).open(path);
    let mut file = file.unwrap();
    for bytes in [1 << 20, 4 << 10] {
        while file.write_all(&vec![1; bytes]).is_ok() {}
    }
}

fn make_space(cluster: &ClusterProcess, broker: usize, disks: &[Option<SmallDisk>]) {
    if disks[broker].is_none() {
        limit_file_size(cluster.broker(broker), None);
    } else {
        std::fs::remove_file(filler(cluster, broker)).unwrap();
    }
}

fn filler(cluster: &ClusterProcess, broker: usize) -> PathBuf {
    cluster.data_dir(broker).join("filler")
}

/// Topic settings that are changed to fill the metadata log.
const SETTINGS: [&str; 5] = [
    "retention.ms",
    "segment.ms",
    "flush.bytes",
    "message.timestamp.before.max.ms",
    "message.timestamp.after.max.ms",
];

/// Changes settings until the full disk has no space for the metadata log either.
async fn until_metadata_waits(scene: &Scene, full: usize, disks: &[Option<SmallDisk>]) {
    let line = "the metadata log is waiting for disk space";
    let waits = || scene.cluster.log(full).matches(line).count();
    let (before, began) = (waits(), Instant::now());
    for change in 0u64.. {
        fill(&scene.cluster, full, disks);
        if waits() > before {
            println!("the metadata log is full after {change} changes");
            return;
        }
        assert!(began.elapsed() < DEADLINE, "{change} changes fit in");
        // These limits are never reached. The changes only have to take up space, so they have many leading zeros.
        let value = format!("{:01000}", 1_000_000_000 + change);
        let values = SETTINGS.map(|setting| (setting, Some(value.as_str())));
        let admin = scene.health.client().admin();
        // The controller may not respond to the change that does not fit, because it waits for space.
        let changed = admin.alter_configs(TOPIC, values);
        let _ = tokio::time::timeout(Duration::from_secs(1), changed).await;
    }
}

/// Waits until a controller with free disk space commits a change, as seen by the other brokers.
async fn decide_something(scene: &Scene, full: usize) {
    let began = Instant::now();
    let elsewhere = Health::of(&scene.cluster.seeds_without(full), DEADLINE).await;
    let admin = elsewhere.client().admin();
    let unset = SETTINGS.map(|setting| (setting, None::<&str>));
    retry_async("somebody decides", || admin.alter_configs(TOPIC, unset)).await;
    println!("decided after {:?}", began.elapsed());
}

/// Whether no partition waits for this broker: each is led by it, so that nothing was written, or has removed it from
/// the ISR.
fn goes_on_without(topic: &TopicDescription, broker: usize) -> bool {
    topic.partitions.iter().all(|partition| {
        partition.leader.map(index) == Some(broker) || !partition.isr.contains(&node(broker))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_on_one_broker_does_not_block_partitions_led_by_other_brokers() {
    let mut disks = Vec::new();
    let plan = Plan {
        partitions: 3,
        configs: &[
            ("durability", "synced"),
            ("segment.bytes", "1MiB"),
            ("max.message.bytes", "64KiB"),
            ("retention.bytes", "4MiB"),
        ],
        value_bytes: 2_000,
    };
    let scene = Scene::set_up(cluster(&mut disks), plan).await;
    for _ in 0..rounds() {
        for is_controller in [false, true] {
            let full = scene.health.controller_or_other(is_controller).await;
            for partition in 0..3 {
                scene.give_lead(partition, partition as usize).await;
            }
            scene.fault("full disk", full);
            let began = Instant::now();
            let others: Vec<u32> = (0..3).filter(|p| *p as usize != full).collect();
            let is_out = || async {
                fill(&scene.cluster, full, &disks);
                match scene.health.client().admin().describe_topic(TOPIC).await {
                    Ok(topic) if goes_on_without(&topic, full) => Ok(()),
                    other => Err(other),
                }
            };
            retry_async("it leaves the in-sync replicas", is_out).await;
            let took = began.elapsed();
            println!("controller {is_controller}: out after {took:?}");
            scene.load.progress_in(&others, 300, DEADLINE).await;
            fill(&scene.cluster, full, &disks);
            scene.load.progress_in(&others, 300, DEADLINE).await;
            if is_controller {
                until_metadata_waits(&scene, full, &disks).await;
                decide_something(&scene, full).await;
            }
            scene.load.progress_in(&others, 30, DEADLINE).await;
            scene.lifted("full disk", full);
            make_space(&scene.cluster, full, &disks);
            let freed_at = Instant::now();
            scene.health.whole(TOPIC).await;
            println!("in sync {:?} after there was space", freed_at.elapsed());
            scene.progress(30).await;
        }
    }
    let cluster = scene.wind_up().await;
    // Unmount the disks before the directories are removed, so that nothing is left behind.
    drop(disks);
    drop(cluster);
}
