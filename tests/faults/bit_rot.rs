//! Bits flip in the files of one broker, while it runs and while it is down. The damage must be found before damaged
//! data is used, and repaired from the other replicas, which must stay untouched.
//!
//! `HIGHWATER_CHAOS_ROUNDS` sets the number of rounds.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use highwater_client::{ErrorCode, Offset, PartitionId, TopicDescription, TopicId};
use highwater_tests::cluster_process::{ClusterProcess, quick_but};
use highwater_tests::embedded::new_topic;
use highwater_tests::health::{Health, index, node};
use highwater_tests::raw::RawClient;
use highwater_tests::rot::{files, flip_bit, partition_dir};
use highwater_tests::scene::{Plan, Scene, TOPIC, rounds};
use highwater_tests::waiting::{DEADLINE, eventually};
use highwater_tests::workload::Workload;

/// Sealed segments of a partition before its files are damaged.
const SEALED: usize = 2;

/// Damage while the broker is down, each in its own partition: the file, the position in thousandths of its size, and
/// whether the replica has to be rebuilt. All other files are derived from the records, or have a second copy.
const DAMAGE: [(&str, u64, bool); 7] = [
    (".log", 500, true),
    (".index", 500, false),
    (".timeindex", 500, false),
    ("leader-epochs", 600, false),
    (".producers", 500, false),
    (".seal", 500, false),
    // The first of its two copies.
    ("checkpoint", 4, false),
];

const PLAN: Plan<'_> = Plan {
    partitions: DAMAGE.len() as u32,
    configs: &[
        ("durability", "synced"),
        ("segment.bytes", "128KiB"),
        ("max.message.bytes", "32KiB"),
    ],
    value_bytes: 1_000,
};

/// Without a journal: its replay would repair some of the damage to segments that were written just before a kill.
fn cluster() -> ClusterProcess {
    let settings = quick_but(&[
        "storage.scrub.interval=1s",
        "storage.scrub.rate=64MiB",
        "storage.journal.bytes=off",
    ]);
    ClusterProcess::start(3, &settings)
}

fn dir(cluster: &ClusterProcess, broker: usize, topic: TopicId, partition: u32) -> PathBuf {
    partition_dir(cluster.data_dir(broker), topic, PartitionId::new(partition))
}

/// Waits until a broker has sealed segments of these partitions.
async fn sealed(scene: &Scene, broker: usize, partitions: &[u32]) {
    let began = Instant::now();
    for partition in partitions {
        let dir = dir(&scene.cluster, broker, scene.topic_id, *partition);
        while files(&dir, ".seal").len() < SEALED {
            assert!(began.elapsed() < DEADLINE, "no segment is finished");
            scene.load.progress(50, DEADLINE).await;
        }
    }
}

/// The damaged logs that a broker has set aside.
fn set_aside(data_dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(data_dir).unwrap().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.contains(".damaged-")).collect()
}

async fn until_set_aside(cluster: &ClusterProcess, broker: usize, topic: TopicId, partition: u32) {
    let began = Instant::now();
    let prefix = format!("{topic}-{partition}.");
    let is_there = async || {
        let names = set_aside(cluster.data_dir(broker));
        names.iter().any(|name| name.starts_with(&prefix))
    };
    eventually("the damage is repaired", is_there).await;
    println!("set aside after {:?}", began.elapsed());
}

/// Damages a sealed segment of a leader and one of a follower while they serve, then one file of each kind while the
/// broker is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_files_on_one_broker_are_detected_and_repaired_from_other_replicas() {
    let mut scene = Scene::set_up(cluster(), PLAN).await;
    for _ in 0..rounds() {
        let (hurt, other) = (1, 2);
        for (partition, leader) in [(0, hurt), (1, other)] {
            scene.give_lead(partition, leader).await;
            sealed(&scene, hurt, &[partition]).await;
            let dir = dir(&scene.cluster, hurt, scene.topic_id, partition);
            let segment = files(&dir, ".seal").remove(0).with_extension("log");
            scene.fault("flipped bit", hurt);
            flip_bit(&segment, 500);
            until_set_aside(&scene.cluster, hurt, scene.topic_id, partition).await;
        }
        scene.health.whole(TOPIC).await;
        sealed(&scene, hurt, &scene.partitions()).await;

        scene.kill(hurt);
        for (partition, (ending, at, _)) in (0..).zip(DAMAGE) {
            let dir = dir(&scene.cluster, hurt, scene.topic_id, partition);
            let mut found = files(&dir, ending);
            assert!(!found.is_empty(), "{ending} in {}", dir.display());
            // Take the first segment, which is sealed, but the newest snapshot, because only that one is read.
            if ending == ".producers" {
                found.reverse();
            }
            flip_bit(&found[0], at);
        }
        // From here on, only logs that the next start sets aside are counted.
        for name in set_aside(scene.cluster.data_dir(hurt)) {
            std::fs::remove_dir_all(scene.cluster.data_dir(hurt).join(name)).unwrap();
        }
        scene.restart(hurt);
        for (partition, (_, _, is_lost)) in (0..).zip(DAMAGE) {
            if is_lost {
                until_set_aside(&scene.cluster, hurt, scene.topic_id, partition).await;
            }
        }
        scene.health.whole(TOPIC).await;
        // Wait for another round of scrubbing, which must find no further damage.
        tokio::time::sleep(Duration::from_secs(2)).await;
        let lost = DAMAGE.iter().filter(|(_, _, is_lost)| *is_lost).count();
        assert_eq!(set_aside(scene.cluster.data_dir(hurt)).len(), lost);
        for broker in (0..3).filter(|broker| *broker != hurt) {
            let untouched = set_aside(scene.cluster.data_dir(broker));
            assert!(untouched.is_empty(), "{untouched:?}");
        }
        // The repaired broker becomes the leader of every partition, so the final check reads its logs.
        for partition in scene.partitions() {
            scene.give_lead(partition, hurt).await;
        }
        scene.progress(30).await;
    }
    scene.wind_up().await;
}

/// Two replicas with `min.insync.replicas=2`. The last in-sync replica comes back first, with a truncated sealed
/// segment. It must not be elected; the other replica must be.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_replica_is_not_elected_even_if_it_was_the_last_in_the_isr() {
    let mut cluster = cluster();
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    let new = new_topic(TOPIC, 1, 2, PLAN.configs).config("min.insync.replicas", "2");
    let admin = health.client().admin();
    admin.create_topic(new).await.unwrap();
    health.voters(3).await;
    let both = |topic: &TopicDescription| topic.partitions[0].isr.len() == 2;
    let topic = health.until(TOPIC, "both are in sync", both).await;
    let [last, first] = topic.partitions[0].replicas[..] else {
        panic!("two replicas: {topic:?}");
    };
    let (last, first) = (index(last), index(first));
    let mut writes = highwater_verify::Plan::new(TOPIC, 1);
    writes.value_bytes = PLAN.value_bytes;
    let load = Workload::start_plan(cluster.seeds(), writes).await;
    let log = dir(&cluster, last, topic.topic_id, 0);
    let began = Instant::now();
    while files(&log, ".seal").len() < SEALED {
        assert!(began.elapsed() < DEADLINE, "no segment is finished");
        load.progress(50, DEADLINE).await;
    }
    cluster.kill(first);
    let alone = |topic: &TopicDescription| {
        topic.partitions[0].isr == [node(last)] && topic.partitions[0].elr == [node(first)]
    };
    let what = "the other may lead as well";
    health.until(TOPIC, what, alone).await;
    cluster.kill(last);
    let segment = files(&log, ".seal").remove(0).with_extension("log");
    let file = std::fs::OpenOptions::new().write(true).open(&segment);
    let file = file.unwrap();
    file.set_len(file.metadata().unwrap().len() - 100).unwrap();
    tokio::task::block_in_place(|| cluster.restart(last));
    let nobody = |topic: &TopicDescription| {
        topic.partitions[0].leader.is_none()
            && !topic.partitions[0].isr.contains(&node(last))
            && !topic.partitions[0].elr.contains(&node(last))
    };
    health.until(TOPIC, "it counts no more", nobody).await;
    let mut raw = RawClient::hello(cluster.address(last));
    let refused = raw.fetch(topic.topic_id, PartitionId::ZERO, Offset::ZERO);
    let code = refused.unwrap_err().code;
    let expected = [ErrorCode::PartitionOffline, ErrorCode::NotLeader];
    assert!(expected.contains(&code), "{code}");
    tokio::task::block_in_place(|| cluster.restart(first));
    assert_eq!(health.leader(TOPIC, 0).await, first);
    until_set_aside(&cluster, last, topic.topic_id, 0).await;
    health.until(TOPIC, "both are in sync", both).await;
    load.progress(50, DEADLINE).await;
    load.stop().await.check(cluster.seeds()).await;
}
