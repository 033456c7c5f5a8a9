//! With the default timeouts, busy cores and a busy disk move no leader. `HIGHWATER_CHAOS_ROUNDS` lengthens the load.

use std::os::unix::fs::FileExt;
use std::thread;
use std::time::{Duration, Instant};

use highwater_tests::cluster_process::ClusterProcess;
use highwater_tests::http::metric;
use highwater_tests::scene::{Plan, Scene, TOPIC, rounds};

/// Four failover timeouts.
const LOAD: Duration = Duration::from_secs(5);

/// Twice as many busy threads as cores, and one that writes and syncs beside the brokers' files.
fn load_until(end: Instant) -> Vec<thread::JoinHandle<()>> {
    let spin = move || {
        while Instant::now() < end {
            std::hint::spin_loop();
        }
    };
    let cores = thread::available_parallelism().unwrap().get();
    let mut threads: Vec<_> = (0..2 * cores).map(|_| thread::spawn(spin)).collect();
    threads.push(thread::spawn(move || {
        let (file, bytes) = (tempfile::tempfile().unwrap(), vec![7u8; 16 << 20]);
        while Instant::now() < end {
            file.write_all_at(&bytes, 0).unwrap();
            file.sync_data().unwrap();
        }
    }));
    threads
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heavy_machine_load_causes_no_leader_change() {
    let cluster = ClusterProcess::start(3, &["leader.balance.interval=7d"]);
    let scene = Scene::set_up(cluster, Plan::new(3, &[("durability", "synced")])).await;
    let before = scene.health.whole_now(TOPIC).await;
    let end = Instant::now() + LOAD * rounds();
    let threads = load_until(end);
    let mut least = f64::MAX;
    while Instant::now() < end {
        for broker in 0..3 {
            let admin = scene.cluster.broker(broker).admin_address();
            let left: f64 = metric(admin, "lease_remaining_seconds").await.unwrap();
            least = least.min(left);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    for thread in threads {
        thread.join().unwrap();
    }
    println!("the least that was left of a lease of 1 s: {least:.2} s");
    let after = scene.health.whole_now(TOPIC).await;
    for (before, after) in before.partitions.iter().zip(&after.partitions) {
        assert_eq!(before.leader_epoch, after.leader_epoch, "{after:?}");
    }
    scene.wind_up().await;
}
