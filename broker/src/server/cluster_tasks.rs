//! The second part of a start, and the background tasks of this broker as a member of its cluster.
//!
//! ```text
//! found the cluster (its first node only) -> open partitions -> register -> apply the metadata up to the
//! registration -> note the registration on disk -> follow the metadata, fetch, propose ISRs
//! -> heartbeats: "ready" -> the controller lets it lead
//! ```
//!
//! These tasks run on a separate runtime, so that neither clients nor the disk delay responses that
//! other brokers wait for.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::image::{BrokerImage, ClusterImage};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::BrokerEpoch;
use highwater_protocol::messages::{PartitionsOfTopic, RegisterBrokerRequest};
use highwater_replica::suspect_logs;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use crate::cluster::identity::{Identity, Stage};
use crate::controller::brokers;
use crate::controller::comparisons;
use crate::controller::silence;
use crate::membership::succession::{GivenUp, until_given_up};
use crate::membership::{
    death_report, floor, identity_repair, life, pings, probes, relocation, roll_call,
    second_cluster, seeds, stale_copy,
};
use crate::replication::{self, Replication, follow_metadata};
use crate::resources::spawn::{self, Threads};
use crate::server::opening::{open_partitions, storage_error};
use crate::server::{StartError, blocking_step};
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::heartbeats::Wish;
use crate::shared::membership::Membership;
use crate::shared::readiness::Readiness;

/// Number of threads: Raft must not wait while an image is applied.
const THREADS: usize = 2;

/// Interval in which a start checks whether the broker has its first lease.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Time limit for the tasks to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The runtime of a broker's cluster tasks, and the tasks.
#[derive(Debug)]
pub(crate) struct ClusterTasks {
    threads: Threads,
    stop: CancellationToken,
    /// Cancelled when a log has failed that only a restart recovers.
    pub(crate) failed: CancellationToken,
    replication: Option<Replication>,
}

impl ClusterTasks {
    pub(crate) fn start() -> std::io::Result<Self> {
        Ok(Self {
            threads: Threads::start("hw-cluster", THREADS, 8)?,
            stop: CancellationToken::new(),
            failed: CancellationToken::new(),
            replication: None,
        })
    }

    pub(crate) fn runtime(&self) -> Handle {
        self.threads.handle().clone()
    }

    /// Runs a future on the cluster's runtime.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, StartError> {
        let running = spawn::returning(self.threads.handle(), work);
        running.await.map_err(|_| StartError::Aborted)
    }

    /// Makes this broker an active member of the cluster. Returns when it may serve clients, or when the metadata log
    /// of this node fails or the cluster no longer accepts the node, after which the start could not complete.
    pub(crate) async fn join_cluster(&mut self, shared: &Arc<Shared>) -> Result<(), StartError> {
        let mut failure = shared.cluster.quorum.watch_failure();
        let mut standing = shared.membership.heartbeats.standing();
        tokio::select! {
            // A failed log also ends the incarnation, and is the better reason.
            biased;
            taken = self.start_tasks(shared) => taken,
            Ok(reason) = failure.wait_for(Option::is_some) => {
                let mut reason = reason.as_deref().unwrap_or_default().to_owned();
                if highwater_quorum::reports_damage(&reason) {
                    reason = format!("{reason}. {}", identity_repair::remedy(&shared.config));
                }
                Err(StartError::Quorum(reason))
            }
            Ok(_) = standing.wait_for(|standing| standing.is_over) => {
                let reason = "another process has registered under its node id, the node was removed, or its quorum was \
                              replaced; see the broker's log";
                let marked = second_cluster::marked_reason(&shared.config);
                Err(StartError::Register(marked.unwrap_or_else(|| reason.to_owned())))
            }
        }
    }

    async fn start_tasks(&mut self, shared: &Arc<Shared>) -> Result<(), StartError> {
        self.spawn(watch_quorum(Arc::clone(shared), self.failed.clone()));
        self.spawn(end_if_copy(Arc::clone(shared)));
        self.spawn(end_if_second_cluster(Arc::clone(shared)));
        self.spawn(roll_call::run(Arc::clone(shared)));
        self.spawn(seeds::search(Arc::clone(shared)));
        self.spawn(seeds::refresh_names(Arc::clone(shared)));
        self.spawn(Arc::clone(&shared.cluster.controller).keep_up());
        let counters = Arc::clone(shared.metrics.replication());
        self.spawn(comparisons::compare_logs(
            Arc::clone(&shared.cluster.controller),
            counters,
        ));
        self.spawn(death_report::run(Arc::clone(shared)));
        if shared.cluster.identity.stage == Stage::Founding {
            shared.readiness.waits_for("forming its cluster");
            self.run(found(Arc::clone(shared))).await??;
        }
        let opening = Arc::clone(shared);
        let opened = blocking_step(move || {
            let image = Arc::clone(&opening.cluster.quorum.applied().image);
            let (engine, settings) = (
                &opening.replicas.engine,
                &opening.replicas.settings.topics_at(&image),
            );
            open_partitions(engine, settings, &image, &opening.readiness)
        });
        let opened = opened.await?;
        let opened = opened.map_err(|source| storage_error(&shared.config, source))?;
        let damaged = suspect_logs::to_report(&shared.replicas.engine, &opened);
        let (joined, has_joined) = watch::channel(false);
        self.register(shared, damaged, has_joined).await?;
        self.run(floor::reach(Arc::clone(shared))).await?;

        let reconcile = replication::reconcile(shared);
        let replication =
            Replication::start(shared, &reconcile, &self.runtime()).map_err(StartError::Thread)?;
        self.replication = Some(replication);
        self.spawn(follow_metadata(Arc::clone(shared), reconcile, opened));
        self.spawn(life::send_heartbeats(Arc::clone(shared)));
        self.spawn(pings::send_pings(Arc::clone(shared)));
        joined.send_replace(true);
        let (controller, peer_leases) = (
            Arc::clone(&shared.cluster.controller),
            Arc::clone(&shared.membership.peer_leases),
        );
        self.spawn(silence::fence_silent(
            controller,
            peer_leases,
            shared.membership.broker_epoch(),
        ));
        shared.membership.heartbeats.wish(Wish::Serve);
        let readiness = &shared.readiness;
        readiness.waits_for("waiting until the controller unfences it");
        let me = shared.cluster.node_id;
        let is_active = |image: &ClusterImage| image.broker(me).is_some_and(BrokerImage::is_active);
        shared.cluster.metadata.until(is_active).await;
        // The image can say so before the response to the heartbeat, which brings the lease.
        while !shared.cluster.lease.is_valid() {
            tokio::time::sleep(LEASE_CHECK_INTERVAL).await;
        }
        Ok(())
    }

    async fn register(
        &self,
        shared: &Arc<Shared>,
        damaged: Vec<PartitionsOfTopic>,
        has_joined: watch::Receiver<bool>,
    ) -> Result<(), StartError> {
        let (engine, readiness) = (Arc::clone(&shared.replicas.engine), &shared.readiness);
        readiness.waits_for("registering with the controller");
        // This may sync every recovered log.
        let evidence = blocking_step(move || engine.session_evidence()).await?;
        if let Some(doubt) = &evidence.doubt
            && evidence.last_broker_epoch.is_some()
        {
            warn!(%doubt, "there is no proof that the logs have everything that the last incarnation acknowledged");
        }
        // Only now, because those syncs would make the disk look slow.
        let disk_probe = probes::start_disk_probe(&shared.config, &shared.cluster)
            .map_err(StartError::Thread)?;
        self.spawn(probes::run(Arc::clone(shared), disk_probe, has_joined));
        let request = RegisterBrokerRequest {
            node_id: shared.cluster.node_id,
            directory: shared.membership.directory,
            incarnation: shared.membership.incarnation,
            start: shared.replicas.engine.start_number(),
            listeners: shared.membership.listeners.clone(),
            rack: shared.config.rack.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            metadata_versions: shared.membership.metadata_versions.clone(),
            session_end: evidence.end,
            last_broker_epoch: evidence.last_broker_epoch,
            abandoned_starts: evidence.abandoned_starts,
            damaged,
        };
        let epoch = self.run(register_and_apply(Arc::clone(shared), request));
        let epoch = epoch.await??;
        let engine = Arc::clone(&shared.replicas.engine);
        // Before anything is appended, so that a later start attributes the state on disk to this
        // incarnation.
        let begun = blocking_step(move || engine.begin_life(epoch)).await?;
        begun.map_err(|error| StartError::Register(error.to_string()))?;
        if shared.cluster.identity.stage != Stage::Member {
            Identity::amend(&shared.config.data_dir, |identity| {
                identity.stage = Stage::Member;
            })?;
        }
        shared.membership.broker_epoch.set(epoch);
        Ok(())
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        spawn::on(self.threads.handle(), async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = work => {}
            }
        });
    }

    /// Ends all tasks, the metadata quorum last.
    pub(crate) async fn stop(mut self, cluster: &Cluster) {
        self.stop.cancel();
        if let Some(replication) = self.replication.take() {
            replication.stop().await;
        }
        let quorum = Arc::clone(&cluster.quorum);
        let ended = self.run(async move { quorum.shutdown().await });
        if tokio::time::timeout(STOP_TIMEOUT, ended).await.is_err() {
            error!("the metadata quorum did not stop in time");
        }
        self.give_up().await;
    }

    /// Ends the runtime and all of its tasks. They hold the data directory, whose lock the next
    /// start needs.
    pub(crate) async fn give_up(self) {
        if self.threads.stop(STOP_TIMEOUT).await.is_err() {
            error!("a task of the cluster's runtime panicked");
        }
    }
}

/// Registers this incarnation, and waits until the metadata up to its registration is applied.
async fn register_and_apply(
    shared: Arc<Shared>,
    request: RegisterBrokerRequest,
) -> Result<BrokerEpoch, StartError> {
    let mut registered = life::register(
        &shared.cluster,
        &shared.readiness,
        &shared.replicas,
        request.clone(),
    )
    .await;
    // It was removed as a node that never registered, unless there is another reason.
    if matches!(&registered, Err(error) if error.code == ErrorCode::NodeRefused)
        && shared.cluster.identity.stage == Stage::Joined
        && life::join_again(&shared.cluster, &shared.membership).await
    {
        registered = life::register(
            &shared.cluster,
            &shared.readiness,
            &shared.replicas,
            request,
        )
        .await;
    }
    let (epoch, index) = registered.map_err(|error| {
        // Only the error for a wrong directory names it.
        if error
            .message
            .contains(&shared.membership.directory.to_string())
            && error.code == ErrorCode::NodeRefused
        {
            return StartError::Register(format!(
                "{}. {}",
                error.message,
                identity_repair::REPLACED
            ));
        }
        StartError::Register(error.message)
    })?;
    let mut applied = shared.cluster.quorum.watch_applied();
    // Fails only if the quorum has ended, which also ends the start.
    let _ = applied.wait_for(|applied| applied.index >= index).await;
    Ok(epoch)
}

/// Creates the first records of a new cluster, unless an interrupted start has done so.
async fn found(shared: Arc<Shared>) -> Result<(), StartError> {
    let mut leadership = shared.cluster.quorum.watch_leadership();
    loop {
        if shared.cluster.quorum.applied().image.cluster_id().is_some() {
            return Ok(());
        }
        if leadership.borrow_and_update().is_some() {
            let request = shared.membership.join_request();
            match brokers::found(
                &shared.cluster.controller,
                shared.cluster.cluster_id,
                request,
            )
            .await
            {
                Ok(()) => return Ok(()),
                Err(crate::controller::ChangeError::NotController) => {}
                Err(error) => return Err(StartError::Quorum(error.to_string())),
            }
        }
        if leadership.changed().await.is_err() {
            return Err(StartError::Aborted);
        }
    }
}

/// Ends the broker's lease when its metadata log fails or its quorum was replaced: without new metadata the broker
/// cannot know what it may still serve. In a replaced quorum it must not vote either: the other brokers could continue
/// there, and acknowledge records that will be lost.
async fn watch_quorum(shared: Arc<Shared>, log_failed: CancellationToken) {
    let mut failure = shared.cluster.quorum.watch_failure();
    let seeds = &shared.config.seeds;
    let given_up = tokio::select! {
        failed = failure.wait_for(Option::is_some) => {
            let Ok(reason) = failed else { return };
            error!(
                reason = reason.as_deref(),
                "the metadata log failed, and this broker has stopped serving until its restart"
            );
            end(&shared.readiness, &shared.cluster, &shared.membership, "its metadata log failed; see the broker's log");
            log_failed.cancel();
            return;
        }
        given_up = until_given_up(&shared.cluster.dialing, seeds, &shared.cluster.identity, shared.membership.incarnation) => given_up,
    };
    match given_up {
        GivenUp::For(newer) => {
            error!(
                seed = newer.through, own = %shared.cluster.identity.quorum, newer = %newer.quorum,
                "the quorum of this broker was replaced by a newer one, and the broker has stopped serving; restart \
                 it to join the new quorum"
            );
            let reason = "its quorum was replaced by a newer one; restart the broker to join it";
            end(
                &shared.readiness,
                &shared.cluster,
                &shared.membership,
                reason,
            );
            // Nothing can end this task before the next `await`.
            let noted = Identity::amend(&shared.config.data_dir, |identity| {
                identity.successor = Some(newer.quorum);
            });
            if let Err(error) = noted {
                error!(%error, "the broker cannot store that its quorum was replaced, and may start in the old one");
            }
        }
        GivenUp::Contested(error) => {
            error!(%error, "this broker has stopped serving");
            let reason = "its quorum was recovered on two nodes; see the broker's log";
            end(
                &shared.readiness,
                &shared.cluster,
                &shared.membership,
                reason,
            );
        }
    }
    shared.cluster.quorum.shutdown().await;
}

/// Cuts a broker that turns out to be a copy off from the original's brokers and store.
async fn end_if_copy(shared: Arc<Shared>) {
    let reason = relocation::until_exposed(&shared).await;
    shared.cluster.addresses.close();
    // Before `end`, which may end the start and this task with it.
    let reason = stale_copy::mark_as_restored(&shared.replicas.engine, &reason);
    withdraw(&shared, &reason).await;
}

async fn end_if_second_cluster(shared: Arc<Shared>) {
    let reason =
        second_cluster::until_exposed(&shared.cluster, &shared.config, &shared.membership).await;
    let reason = stale_copy::mark(&shared.replicas.engine, &reason);
    withdraw(&shared, &reason).await;
}

async fn withdraw(shared: &Shared, reason: &str) {
    error!("this broker has stopped serving, because {reason}");
    end(
        &shared.readiness,
        &shared.cluster,
        &shared.membership,
        reason,
    );
    shared.replicas.tier.stop().await;
    shared.cluster.quorum.shutdown().await;
}

fn end(readiness: &Readiness, cluster: &Cluster, membership: &Membership, reason: &str) {
    membership.heartbeats.end(&cluster.lease);
    readiness.waits_for(reason);
}
