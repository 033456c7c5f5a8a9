//! Runs the periodic work of the active controller: `broker/cluster/src/controller/active/periodic_work.rs` decides about
//! sessions, healing and balancing, and `broker/cluster/src/controller/quorum_members.rs` about the members of the quorum.

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::controller::active::AddedBrokers;
use highwater_cluster::controller::active::{Event, Tick};
use highwater_cluster::controller::quorum_members::{Members, MembersPlan};
use highwater_cluster::liveness::health::Outlook;
use highwater_cluster::liveness::timers::TICKS_PER_SESSION;
use highwater_cluster::metadata::image::ClusterImage;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{debug, info, warn};

use super::{ChangeError, Controller, now_ms, when_free};
use crate::controller::identities;
use crate::resources::spawn;

/// Bounds of the time between two ticks.
const TICK_MIN: Duration = Duration::from_millis(20);
const TICK_MAX: Duration = Duration::from_millis(500);

impl Controller {
    /// Runs until the quorum ends, and works while this broker is the active controller.
    pub(crate) async fn keep_up(self: Arc<Self>) {
        let mut leadership = self.quorum.watch_leadership();
        let mut applied = self.quorum.watch_applied();
        let mut sharing: Option<JoinHandle<()>> = None;
        loop {
            let term = *leadership.borrow_and_update();
            let Some(term) = term else {
                self.observe_voters(&self.members()).await;
                let changed = tokio::select! {
                    changed = leadership.changed() => changed,
                    changed = applied.changed() => changed,
                };
                if changed.is_err() {
                    return;
                }
                continue;
            };
            let brokers = self.image().brokers().len();
            info!(term, brokers, "this broker is the active controller");
            let every = (self.settings.cluster.session_timeout / TICKS_PER_SESSION)
                .clamp(TICK_MIN, TICK_MAX);
            let mut ticks = tokio::time::interval_at(Instant::now(), every);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut idle_since = None;
            let mut whole_round_at = Instant::now();
            loop {
                tokio::select! {
                    _ = ticks.tick() => {}
                    () = self.wake.notified() => {}
                    changed = leadership.changed() => {
                        if changed.is_err() {
                            return;
                        }
                        break;
                    }
                }
                // Between the regular rounds, a deferred fencing needs only a look at the sessions.
                let is_brief = Instant::now() < whole_round_at;
                match self.tick(Tick::begin(idle_since, now_ms()), is_brief).await {
                    Ok(()) => idle_since = Some(now_ms()),
                    Err(error) => {
                        // The first tick has to be repeated until it succeeds.
                        idle_since = idle_since.map(|_| now_ms());
                        // The next active controller continues.
                        if !matches!(error, ChangeError::NotController) {
                            warn!(%error, "the controller's periodic work is interrupted");
                        }
                    }
                }
                if !is_brief {
                    whole_round_at = Instant::now() + every;
                }
                if sharing.as_ref().is_none_or(JoinHandle::is_finished)
                    && let Some(added) = self.ask_policy(AddedBrokers::find).await
                {
                    sharing = Some(spawn::here(Arc::clone(&self).give_shares(added)));
                }
                // Heartbeats poll for the policy's lock, so long plans must not follow each other without a pause.
                let is_deferring = self.is_deferring_fencing().await;
                ticks.reset_after(if is_deferring { TICK_MIN } else { every });
            }
            info!(term, "this broker is no longer the active controller");
        }
    }

    /// Passes the health of the cluster on to the policy. If a long plan has locked that, the next round does it.
    pub(crate) fn on_health(&self, outlook: &Outlook) {
        if let Some(mut policy) = self.policy.try_lock() {
            policy.on_health(outlook);
        }
    }

    /// Runs the periodic work now instead of at its next tick.
    pub(crate) fn periodic_work_soon(&self) {
        self.wake.notify_one();
    }

    async fn is_deferring_fencing(&self) -> bool {
        when_free(&self.policy, |policy| policy.is_deferring_fencing()).await
    }

    async fn tick(self: &Arc<Self>, tick: Tick, is_brief: bool) -> Result<(), ChangeError> {
        let mut next = Some(if is_brief { tick.brief() } else { tick });
        while let Some(tick) = next {
            let change =
                self.change_by_policy("upkeep", move |policy, now| policy.on_tick(now, tick));
            let (ticked, _) = change.await?;
            ticked.events.iter().for_each(log);
            next = ticked.next;
        }
        if is_brief && self.is_deferring_fencing().await {
            return Ok(());
        }
        identities::keep_first_user(self).await;
        self.keep_members().await;
        Ok(())
    }

    /// Makes every node of the cluster a learner of the metadata log, drops removed nodes, and keeps as many
    /// voters as `cluster.voters` says, always an odd number.
    async fn keep_members(&self) {
        let members = self.members();
        self.observe_voters(&members).await;
        if self.quorum.is_changing_voters() {
            // The quorum completes the change by itself. Until then `members` has the voters of both sets.
            return;
        }
        let plan = self.ask_copy(|policy, now| {
            policy.plan_members(now, &members, |node| self.quorum.keeps_up(node))
        });
        let (plan, image) = (plan.await, self.image());
        if let Err(error) = self.change_members(&image, plan).await {
            debug!(%error, "the members of the metadata quorum are not changed yet");
        }
    }

    /// Only [`Self::keep_up`] may call this, so that the policy sees the changes in their order.
    async fn observe_voters(&self, members: &Members) {
        self.ask_policy(|policy, now| policy.observe_voters(now, &members.voters))
            .await;
    }

    async fn change_members(
        &self,
        image: &ClusterImage,
        plan: MembersPlan,
    ) -> Result<(), highwater_quorum::ProposeError> {
        for node in plan.learn {
            if let Some(broker) = image.broker(node) {
                let at = broker.for_clients();
                self.quorum.add_learner(node, &at.host, at.port).await?;
            }
        }
        if let Some(voters) = plan.voters {
            info!(?voters, "the voters of the metadata quorum change");
            self.quorum.set_voters(&voters).await?;
        }
        for node in plan.remove {
            self.quorum.remove_node(node).await?;
        }
        Ok(())
    }
}

pub(super) fn log(event: &Event) {
    match event {
        Event::Suspended { gap_ms } => warn!(
            gap_ms,
            "this broker was suspended: all sessions are extended"
        ),
        Event::Fenced { node } => {
            warn!(%node, "broker fenced: no heartbeat for a whole session, or it was started again");
        }
        Event::LeaderReplaced { node, partitions } => {
            warn!(%node, partitions, "leader replaced: other replicas have better links or disks");
        }
        Event::TopicsSettled { topics } => {
            info!(topics, "topics that became synced are on all disks");
        }
        Event::TopicGrows { topic } => {
            info!(%topic, "the replication factor or min.insync.replicas of a topic follows its brokers and replicas");
        }
        Event::NewcomerRemoved { node } => {
            info!(%node, "removed a node that joined and never registered");
        }
        Event::SafeMode {
            reason: Some(reason),
        } => warn!(reason, "safe mode: nothing is moved"),
        Event::SafeMode { reason: None } => info!("safe mode is over"),
        Event::LeadersMoved { leaders } => info!(moved = leaders, "leaderships moved"),
        Event::MoveBegun(target) => info!(
            topic = %target.topic, partition = %target.partition, to = ?target.replicas,
            reason = ?target.reason, "replicas are moved"
        ),
        Event::MoveCancelled { topic, partition } => {
            info!(%topic, %partition, "a rebuild is given up: the broker is back");
        }
        Event::MoveRefused {
            topic,
            partition,
            error,
        } => debug!(%topic, %partition, %error, "a planned move is not made"),
        Event::HealingPaused { reason } => info!(reason, "nothing is healed or moved"),
        Event::BalancingBegun { added, moves } => {
            info!(?added, moves, "brokers were added: they get their share");
        }
        Event::BalancingDone => info!("balancing is done"),
        Event::DisksFilling { nodes } => {
            info!(?nodes, "disks are filling: replicas move to other brokers");
        }
        Event::DiskStuck { node } => {
            warn!(%node, "a disk is above balance.disk.percent, and no other disk can take any of its replicas");
        }
        Event::ReliefCancelled { topic, partition } => {
            info!(%topic, %partition, "a move off a filling disk is given up: its new broker is full or gone");
        }
        Event::DisksFull { nodes } => {
            warn!(?nodes, "disks are full: other replicas lead in their place");
        }
    }
}
