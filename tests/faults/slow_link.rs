//! A broker behind a link of 512 kbit/s with a long queue. All brokers keep working, only slower. Fencing, elections
//! and changes of the ISR must not repeat endlessly.
//!
//! Needs root for the network namespaces, and fails without it. `HIGHWATER_CHAOS_ROUNDS` sets the number of rounds.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use highwater_tests::cluster_process::{ClusterProcess, QUICK, quick_but};
use highwater_tests::namespaces::Link;
use highwater_tests::scene::{Plan, Scene, TOPIC, rounds};
use highwater_tests::waiting::DEADLINE;

/// Less than a tenth of the load on a fast link.
const KBIT_PER_SECOND: u32 = 512;

/// How long the link is slow: many times the session timeout and `replica.lag.time.max`.
const SLOW: Duration = Duration::from_secs(10);

/// Number of records that a broker misses before it catches up through its slow link.
const BEHIND: u64 = 3_000;

/// Time between two observations of leaders and ISRs.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Maximum number of ISR changes per partition while the link is slow. A follower may leave, and join again when it has
/// little to catch up, a few times.
const ISR_CHANGES_MAX: usize = 8;

/// Maximum number of elections per partition, and of the controller. A leader that is too slow may be replaced, but not
/// repeatedly.
const ELECTIONS_MAX: u64 = 3;

#[derive(Debug, Default)]
struct Changes {
    isr: BTreeMap<u32, usize>,
    leader_epochs: BTreeMap<u32, u64>,
    terms: u64,
    unanswered: usize,
}

impl Changes {
    fn evaluate(&self) {
        assert!(self.isr.values().all(|n| *n <= ISR_CHANGES_MAX), "{self:?}");
        let mut elections = self.leader_epochs.values();
        assert!(elections.all(|n| *n <= ELECTIONS_MAX), "{self:?}");
        assert!(self.terms <= ELECTIONS_MAX, "{self:?}");
    }
}

/// Cuts a broker off until it lags by more than its slow link can transfer in a short time.
async fn fall_behind(scene: &Scene, broker: usize) {
    scene.fault("cut off", broker);
    scene.cluster.network().set_brokers_link(broker, Link::Cut);
    scene.others_lead(broker).await;
    scene.load.progress(BEHIND, DEADLINE).await;
}

/// Counts the changes in the cluster for a while.
async fn watch(scene: &Scene) -> Changes {
    let admin = scene.health.client().admin();
    let mut changes = Changes::default();
    let mut last = scene.health.until(TOPIC, "it is described", |_| true).await;
    let first_term = admin.describe_quorum().await.unwrap().term;
    let began = Instant::now();
    while began.elapsed() < SLOW {
        tokio::time::sleep(LOOK_EVERY).await;
        let Ok(topic) = admin.describe_topic(TOPIC).await else {
            changes.unanswered += 1;
            continue;
        };
        for (now, before) in topic.partitions.iter().zip(&last.partitions) {
            let partition = now.partition.get();
            if now.isr != before.isr {
                *changes.isr.entry(partition).or_default() += 1;
            }
            let epoch = now.leader_epoch.get();
            let elected = epoch.saturating_sub(before.leader_epoch.get());
            *changes.leader_epochs.entry(partition).or_default() += u64::from(elected);
        }
        last = topic;
    }
    // The controller may not be reachable through the slow link at once.
    let term = loop {
        match admin.describe_quorum().await {
            Ok(quorum) => break quorum.term,
            Err(error) => assert!(began.elapsed() < SLOW * 3, "no controller: {error}"),
        }
    };
    changes.terms = term - first_term;
    changes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_link_of_one_broker_causes_few_elections_and_isr_changes() {
    slow_down(QUICK, &[(false, false), (true, false), (false, true)]).await;
}

/// With the default session, leases need grants, whose pings wait in the link's queue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_on_a_slow_link_is_not_fenced_repeatedly() {
    slow_down(
        &quick_but(&["cluster.session.timeout=6s"]),
        &[(false, false)],
    )
    .await;
}

/// Each case says whether the slow broker is the controller, and whether it has fallen behind.
async fn slow_down(settings: &[&str], cases: &[(bool, bool)]) {
    let cluster = ClusterProcess::start_in_namespaces(3, settings);
    let plan = Plan {
        partitions: 3,
        configs: &[("durability", "synced"), ("segment.bytes", "8MiB")],
        value_bytes: 1_000,
    };
    let scene = Scene::set_up(cluster, plan).await;
    for _ in 0..rounds() {
        for &(is_controller, is_behind) in cases {
            let slow = scene.health.controller_or_other(is_controller).await;
            for partition in 0..3 {
                scene.give_lead(partition, partition as usize).await;
            }
            let network = scene.cluster.network();
            if is_behind {
                fall_behind(&scene, slow).await;
            } else {
                scene.health.whole(TOPIC).await;
            }
            scene.fault("slow link", slow);
            let acked = scene.load.acked();
            network.set_brokers_rate(slow, Some(KBIT_PER_SECOND));
            if is_behind {
                network.set_brokers_link(slow, Link::Up);
                scene.lifted("cut off", slow);
            }
            let changes = watch(&scene).await;
            let acked = scene.load.acked() - acked;
            println!(
                "controller {is_controller}, behind {is_behind}: {acked} records, {changes:?}"
            );
            scene.lifted("slow link", slow);
            network.set_brokers_rate(slow, None);
            changes.evaluate();
            scene.health.whole(TOPIC).await;
            scene.progress(10).await;
        }
    }
    scene.wind_up().await;
}
