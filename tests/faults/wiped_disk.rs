//! A broker whose disk is empty, damaged or a copy, under load.

use highwater_client::TopicDescription;
use highwater_tests::broker_process::refused;
use highwater_tests::cluster_process::{ClusterProcess, QUICK};
use highwater_tests::health::node;
use highwater_tests::rot::{dir_of_topic, files, flip_bit};
use highwater_tests::scene::{Plan, Scene, TOPIC};

const PLAN: Plan<'_> = Plan {
    partitions: 3,
    configs: &[("durability", "replicated"), ("segment.bytes", "2MiB")],
    value_bytes: 500,
};

/// The broker must have all records. It becomes the leader, so that the final check reads from it.
async fn restart_and_lead(scene: &mut Scene, index: usize) {
    tokio::task::block_in_place(|| scene.cluster.restart(index));
    let has_all = |topic: &TopicDescription| {
        let mut partitions = topic.partitions.iter();
        partitions.all(|partition| partition.isr.contains(&node(index)))
    };
    scene.health.until(TOPIC, "it has it all", has_all).await;
    scene.health.voters(3).await;
    scene.progress(30).await;
    for partition in scene.partitions() {
        scene.give_lead(partition, index).await;
    }
}

/// The broker is the first seed, which once formed the cluster. It must not form another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_with_a_wiped_disk_replaces_its_former_self() {
    let mut scene = Scene::set_up(ClusterProcess::start(3, QUICK), PLAN).await;
    let wiped = 0;
    scene.kill(wiped);
    std::fs::remove_dir_all(scene.cluster.data_dir(wiped)).unwrap();
    restart_and_lead(&mut scene, wiped).await;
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

/// The metadata log of a stopped node is damaged in a part that the node has acknowledged. The other
/// voters make up for its votes and acknowledgements.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_metadata_log_is_damaged_rejoins_by_itself() {
    let mut scene = Scene::set_up(ClusterProcess::start(3, QUICK), PLAN).await;
    let hurt = 1;
    // A clean shutdown, so that the whole log is before the recovery point.
    tokio::task::block_in_place(|| scene.cluster.terminate(hurt));
    let metadata = dir_of_topic(scene.cluster.data_dir(hurt), "__metadata");
    flip_bit(&files(&metadata, ".log")[0], 20);
    scene.progress(30).await;
    restart_and_lead(&mut scene, hurt).await;
    scene.wind_up().await;
}
