//! The rounds in which this broker probes its disk and all other brokers, and passes the results on to those who act on them.
//!
//! Probes have connections of their own, so that a large probe that is stuck cannot hold up heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::liveness::health::{
    Completed, Condition, HealthView, Lateness, Outlook, ROUNDS_PER_PROBE_TIMEOUT,
};
use highwater_cluster::liveness::timers::STUCK_PROBE_TIMEOUTS;
use highwater_cluster::moment::Moment;
use highwater_config::BrokerConfig;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{Probe, ProbeLinkRequest};
use highwater_storage::{DiskStats, Work};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::cluster::lease::now;
use crate::cluster::peers::Peers;
use crate::controller::millis;
use crate::resources::disk_probe::DiskProbe;
use crate::resources::spawn;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;

/// Starts the thread that probes the disk.
pub(crate) fn start_disk_probe(
    config: &BrokerConfig,
    cluster: &Cluster,
) -> std::io::Result<DiskProbe> {
    let health = Arc::clone(&cluster.health);
    DiskProbe::start(config.data_dir.clone(), move |took| {
        health.monitor().on_synced(millis(took));
    })
}

/// Runs the rounds until cancelled. They begin when the broker `has_joined`, or when its registration is stuck: a link may be
/// the cause, and only probes can name it. The broker acts on no result until it has joined, because its metadata may be old.
pub(crate) async fn run(
    shared: Arc<Shared>,
    disk: DiskProbe,
    mut has_joined: watch::Receiver<bool>,
) {
    // Connections of their own: a large probe that gets stuck must not hold up heartbeats, nor a snapshot the probes.
    let peers = shared.cluster.bulk_peers()(&tokio::runtime::Handle::current());
    let pause_ms = shared.cluster.health.monitor().pause_ms();
    let time_limit = Duration::from_millis(pause_ms * ROUNDS_PER_PROBE_TIMEOUT);
    if let Ok(Err(_)) =
        tokio::time::timeout(time_limit * STUCK_PROBE_TIMEOUTS, has_joined.changed()).await
    {
        // The start has failed.
        return;
    }
    let (mut due, mut logged) = (now(), HealthView::default());
    let mut lateness = Lateness::new(pause_ms);
    loop {
        let image = Arc::clone(&shared.cluster.quorum.applied().image);
        let work = completed(&shared.replicas.engine.disk_stats());
        let (round, view) = {
            let mut monitor = shared.cluster.health.monitor();
            monitor.on_disk_work(work, now());
            (monitor.on_round(&image, due, now()), monitor.view())
        };
        if round.syncs {
            disk.sync();
        }
        for (node, probe) in round.probes {
            let (shared, peers) = (Arc::clone(&shared), Arc::clone(&peers));
            spawn::here(async move {
                call(&shared.cluster, &peers, node, probe, due, time_limit).await;
            });
        }
        if logged != view {
            log_changes(shared.cluster.node_id, &logged, &view);
            logged.clone_from(&view);
        }
        if *has_joined.borrow() {
            act(&shared.cluster, view);
        }
        // An interval would catch up after a stall, and its rounds would count against peers that had no time to answer.
        due = pause(&mut lateness).await;
    }
}

/// Waits for the next round, and returns when it was due.
async fn pause(lateness: &mut Lateness) -> Moment {
    for due in lateness.timers(now()) {
        tokio::time::sleep(Duration::from_millis(due.millis_since(now()))).await;
        lateness.on_timer(due, now());
    }
    lateness.on_round(now())
}

/// The work that shows that the disk is alive. The reads of the other kinds may come from the page cache.
fn completed(stats: &DiskStats) -> Completed {
    let works = [Work::Commit, Work::WriteBack, Work::CatchUp].map(|work| stats.of(work));
    Completed {
        bytes: works.iter().map(|work| work.bytes).sum(),
        turns: works.iter().map(|work| work.turns).sum(),
    }
}

async fn call(
    cluster: &Cluster,
    peers: &Peers,
    node: NodeId,
    probe: Probe,
    due: Moment,
    within: Duration,
) {
    let from = cluster.node_id;
    let request = ProbeLinkRequest { from, probe };
    let response = peers.call(node, &request, within).await;
    let mut monitor = cluster.health.monitor();
    match response.ok().map(|response| response.probe) {
        Some(response) => monitor.on_response(node, response, due, now()),
        None => monitor.on_failure(node),
    }
}

fn act(cluster: &Cluster, view: HealthView) {
    let (me, (voters, _)) = (cluster.node_id, cluster.quorum.members());
    let outlook = Arc::new(Outlook::of(view, me, cluster.quorum.leader(), &voters));
    let before = cluster.health.publish(Arc::clone(&outlook));
    cluster.quorum.set_fitness(outlook.fitness);
    cluster.controller.on_health(&outlook);
    if before.view != outlook.view {
        cluster.controller.periodic_work_soon();
    }
}

/// Logs the conditions in this broker's view that have changed.
fn log_changes(me: NodeId, before: &HealthView, after: &HealthView) {
    // A part that was down is slow until its responses have been quick for some rounds.
    let is_news =
        |before, after| before != after && (before, after) != (Condition::Down, Condition::Slow);
    if is_news(before.disk(me), after.disk(me)) {
        match after.disk(me) {
            Condition::Sound => info!("the disk of this broker is trusted again"),
            Condition::Held => info!("the disk of this broker works again"),
            Condition::Slow => {
                warn!("the disk of this broker is far slower than those of the others");
            }
            Condition::Down => warn!("the disk of this broker does not complete a sync"),
        }
    }
    let nodes: BTreeSet<NodeId> = before
        .troubled_nodes()
        .chain(after.troubled_nodes())
        .collect();
    for node in nodes {
        match after.calls(me, node) {
            condition if !is_news(before.calls(me, node), condition) => {}
            Condition::Sound => info!(%node, "the link to another broker is trusted again"),
            Condition::Held => info!(%node, "the link to another broker works again"),
            Condition::Slow => {
                warn!(%node, "the link to another broker is far slower than other links");
            }
            Condition::Down => warn!(%node, "another broker does not answer the calls of this one"),
        }
    }
}
