//! Kills and pauses under load, while the replicas keep only their last second of records.

use highwater_tests::cluster_process::{ClusterProcess, QUICK};
use highwater_tests::scene::{Plan, Scene, TOPIC, rounds};
use highwater_tests::tier::until_evicted;

const PLAN: Plan<'_> = Plan::new(
    3,
    &[
        ("tiered", "on"),
        ("tier.upload.interval", "100ms"),
        ("local.retention.ms", "1s"),
        ("segment.ms", "1s"),
    ],
);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_only_in_the_object_store_survive_broker_kills_and_pauses() {
    let store = tempfile::tempdir().unwrap();
    let url = format!("tier.store=file://{}", store.path().display());
    let settings = [QUICK, &[&url, "tier.sweep.delay=1s"]].concat();
    let mut scene = Scene::set_up(ClusterProcess::start(3, &settings), PLAN).await;
    let admin = scene.health.client().admin();
    for broker in (0..rounds()).flat_map(|_| 0..3) {
        let acked = (0..3).map(|partition| scene.load.acked_in(partition)).min();
        until_evicted(&admin, TOPIC, acked.unwrap()).await;
        scene.give_lead(0, broker).await;
        scene.pause(broker);
        scene.others_lead(broker).await;
        scene.resume(broker);
        scene.progress(30).await;
        scene.kill(broker);
        scene.progress(100).await;
        scene.restart(broker);
        scene.health.whole(TOPIC).await;
    }
    scene.wind_up().await;
}
