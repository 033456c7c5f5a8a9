//! A broker whose disk was replaced by an empty one. It is rejected under its old node id, and the
//! message names the remedy, which restores all replicas.

use highwater_client::TopicDescription;
use highwater_tests::broker_process::refused;
use highwater_tests::cluster_process::{ClusterProcess, QUICK};
use highwater_tests::health::node;
use highwater_tests::rot::{dir_of_topic, files, flip_bit};
use highwater_tests::scene::{Plan, Scene, TOPIC};
use highwater_tests::waiting::retry_async;

const PLAN: Plan<'_> = Plan {
    partitions: 3,
    configs: &[("durability", "replicated"), ("segment.bytes", "2MiB")],
    value_bytes: 500,
};

/// The remedy: remove the node, and start one with a new id in its place.
async fn replace(scene: &mut Scene, gone: usize) {
    let admin = scene.health.client().admin();
    let began = std::time::Instant::now();
    // Only possible after its session has ended.
    retry_async("it is removed", || admin.remove_node(node(gone), true)).await;
    let new = tokio::task::block_in_place(|| scene.cluster.add());
    let without = |topic: &TopicDescription| {
        topic.partitions.iter().all(|partition| {
            partition.isr.contains(&node(new)) && !partition.replicas.contains(&node(gone))
        })
    };
    let what = "the new node has it all";
    scene.health.until(TOPIC, what, without).await;
    println!("rebuilt {:?} after the remedy began", began.elapsed());
    scene.health.voters(3).await;
    scene.progress(30).await;
    // The new node must have all records. It becomes the leader, so that the final check reads from
    // it.
    for partition in scene.partitions() {
        scene.give_lead(partition, new).await;
    }
}

/// The broker is the first seed, which once formed the cluster. It must not form another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_with_a_wiped_disk_is_refused_and_can_be_replaced_by_a_new_node() {
    let mut scene = Scene::set_up(ClusterProcess::start(3, QUICK), PLAN).await;
    let wiped = 0;
    scene.kill(wiped);
    std::fs::remove_dir_all(scene.cluster.data_dir(wiped)).unwrap();
    let said = tokio::task::block_in_place(|| scene.cluster.refused(wiped));
    assert!(said.contains("node id 1"), "{said}");
    assert!(said.contains("node remove 1"), "{said}");
    // The second attempt must not succeed because of files that the first one has created.
    let said = tokio::task::block_in_place(|| scene.cluster.refused(wiped));
    assert!(said.contains("node remove 1"), "{said}");
    scene.progress(30).await;
    replace(&mut scene, wiped).await;
    scene.wind_up().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_started_from_a_copied_data_directory_is_permanently_refused() {
    check_copy(|controller| (controller + 1) % 3).await;
}

/// The controller that must refuse the copy has the copy's own node id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_started_from_a_copy_of_the_controllers_directory_is_permanently_refused() {
    check_copy(|controller| controller).await;
}

/// The copy ends by itself. Started again while the original is down, as by a supervisor, it does not take its place.
async fn check_copy(choose: fn(usize) -> usize) {
    let mut scene = Scene::set_up(ClusterProcess::start(3, QUICK), PLAN).await;
    let original = choose(scene.health.controller().await);
    let dir = tempfile::tempdir().unwrap();
    let copy = scene.cluster.copy(original, dir.path());
    scene.progress(30).await;
    let said = tokio::task::block_in_place(|| refused(&copy));
    assert!(said.contains("this data directory is a copy"), "{said}");
    assert!(!copy.data_dir().join("broker-epoch").exists());
    scene.kill(original);
    let said = tokio::task::block_in_place(|| refused(&copy));
    assert!(said.contains("stale-copy"), "{said}");
    scene.restart(original);
    scene.wind_up().await;
}

/// The metadata log of a stopped node is damaged in a part that the node has acknowledged. The node
/// does not start, because it no longer knows its votes and acknowledgements. It is replaced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_metadata_log_is_damaged_does_not_start_and_is_replaced() {
    let mut scene = Scene::set_up(ClusterProcess::start(3, QUICK), PLAN).await;
    let hurt = 1;
    // A clean shutdown, so that the whole log is before the recovery point.
    tokio::task::block_in_place(|| scene.cluster.terminate(hurt));
    let metadata = dir_of_topic(scene.cluster.data_dir(hurt), "__metadata");
    flip_bit(&files(&metadata, ".log")[0], 20);
    let said = tokio::task::block_in_place(|| scene.cluster.refused(hurt));
    assert!(said.contains("damaged"), "{said}");
    assert!(said.contains("node replace"), "{said}");
    scene.progress(30).await;
    replace(&mut scene, hurt).await;
    scene.wind_up().await;
}
