//! The broker's membership in its cluster: it registers once per start, and then keeps its session by
//! heartbeats.
//!
//! The answers to heartbeats renew the lease by which this broker serves clients.

use std::sync::Arc;
use std::time::Duration;

use highwater_coordination::lease::{LeaseChange, after_heartbeat};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, StartNumber};
use highwater_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, JoinClusterRequest, PartitionsOfTopic,
    RegisterBrokerRequest, RegisterBrokerResponse,
};
use highwater_replica::refusal::Refusal;
use highwater_storage::Engine;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use crate::controller::millis;
use crate::controller_client::ControllerClient;
use crate::lease::{self, BootTime, Lease};
use crate::metadata::Metadata;
use crate::readiness::Readiness;
use crate::shared::Shared;

/// Longest time for one attempt to register.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two attempts to register.
const REGISTER_PAUSE: Duration = Duration::from_millis(100);

/// Pause between two log lines that say what the registration waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Registers this incarnation of the broker. Returns its broker epoch and the position of the registration in
/// the metadata log. Waits for a controller, and for the session of an earlier incarnation to end.
///
/// # Errors
/// The cluster refuses this broker, and waiting does not help; or the disk fails.
pub(crate) async fn register(
    client: &ControllerClient,
    mut request: RegisterBrokerRequest,
    engine: &Arc<Engine>,
    readiness: &Readiness,
) -> Result<(BrokerEpoch, u64), Refusal> {
    let mut reported: Option<Instant> = None;
    loop {
        match client.call(request.clone(), REGISTER_TIMEOUT).await {
            Ok(RegisterBrokerResponse {
                broker_epoch: Some(epoch),
                metadata_index,
                ..
            }) => return Ok((epoch, metadata_index)),
            Ok(RegisterBrokerResponse { start, .. }) => {
                warn!(
                    start = %request.start, registered = %start,
                    "the cluster knows a later start of this node: its data directory was copied or \
                     restored; taking the next number, and refilling its replicas from other brokers"
                );
                request.restored_directory(take_start_after(engine, start).await?);
            }
            Err(mut refusal) if refusal.code.is_retriable() => {
                if refusal.code == ErrorCode::NotController
                    && let Some(open) = client.open_members()
                {
                    refusal.message =
                        format!("{}; by the last known metadata, {open}", refusal.message);
                }
                readiness.waits_for(&refusal.message);
                if reported.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) {
                    reported = Some(Instant::now());
                    info!(
                        reason = refusal.message,
                        "waiting to register with the controller"
                    );
                }
                tokio::time::sleep(REGISTER_PAUSE).await;
            }
            Err(refusal) => return Err(refusal),
        }
    }
}

/// Joins the cluster again under the same id. Returns whether the cluster takes this node.
pub(crate) async fn join_again(shared: &Shared) -> bool {
    let request = JoinClusterRequest {
        directory: shared.directory,
        node_id: Some(shared.node_id),
        listeners: shared.listeners.clone(),
        metadata_versions: shared.metadata_versions.clone(),
    };
    let joined = shared.controller_client.call(request, REGISTER_TIMEOUT);
    match joined.await {
        Ok(_) => true,
        Err(refusal) => {
            warn!(
                reason = refusal.message,
                "the cluster does not take this node"
            );
            false
        }
    }
}

async fn take_start_after(
    engine: &Arc<Engine>,
    registered: StartNumber,
) -> Result<StartNumber, Refusal> {
    let engine = Arc::clone(engine);
    let taken = tokio::task::spawn_blocking(move || engine.take_start_after(registered)).await;
    let internal = |message: String| Refusal {
        code: ErrorCode::Internal,
        message,
    };
    taken
        .map_err(|error| internal(error.to_string()))?
        .map_err(|error| internal(error.to_string()))
}

/// What the broker asks of the controller in its heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wish {
    /// Stay fenced: the broker is not ready yet.
    Wait,
    /// Be unfenced: the broker is ready to lead.
    Serve,
    /// Shut down, as soon as other brokers have taken over.
    Stop,
}

/// The broker's state according to the last answer of the controller.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// The controller has answered at least once.
    pub(crate) known: bool,
    pub(crate) fenced: bool,
    pub(crate) may_shut_down: bool,
    /// The cluster no longer accepts this incarnation.
    pub(crate) is_over: bool,
}

/// The last heartbeat that was answered.
#[derive(Debug, Clone, Copy)]
struct Answered {
    sent: BootTime,
    /// How far the controller had applied the metadata log.
    metadata_index: u64,
}

/// Sends heartbeats, whose answers renew the lease.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    wish: watch::Sender<Wish>,
    standing: watch::Sender<Standing>,
    answered: watch::Sender<Option<Answered>>,
    nudge: Notify,
    /// The offline replicas when [`Self::nudge_about`] last triggered a heartbeat.
    offline: Mutex<Vec<PartitionsOfTopic>>,
}

impl Default for Heartbeats {
    fn default() -> Self {
        Self {
            wish: watch::channel(Wish::Wait).0,
            standing: watch::channel(Standing::default()).0,
            answered: watch::channel(None).0,
            nudge: Notify::new(),
            offline: Mutex::default(),
        }
    }
}

impl Heartbeats {
    /// Changes what this broker asks for, and sends a heartbeat at once.
    pub(crate) fn wish(&self, wish: Wish) {
        self.wish.send_replace(wish);
        self.nudge.notify_one();
    }

    /// Sends the next heartbeat at once, because something has changed that the controller should know.
    pub(crate) fn nudge(&self) {
        self.nudge.notify_one();
    }

    /// As [`Self::nudge`], but only if the set of offline replicas has changed.
    pub(crate) fn nudge_about(&self, offline: Vec<PartitionsOfTopic>) {
        let mut known = self.offline.lock();
        if *known != offline {
            *known = offline;
            self.nudge.notify_one();
        }
    }

    /// Ends this incarnation and its lease: no more heartbeats are sent, and the answer to one that is under way
    /// changes nothing.
    pub(crate) fn end(&self, lease: &Lease) {
        self.standing
            .send_modify(|standing| standing.is_over = true);
        lease.end();
        self.nudge.notify_one();
    }

    /// Time since the last answered heartbeat was sent; `None` if none was answered.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.answered.borrow().map(|last| last.sent.elapsed())
    }

    /// The broker's state according to the last answer of the controller.
    pub(crate) fn standing(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    /// Waits until this broker has applied every change of the metadata that was committed before the call.
    ///
    /// The controller confirms that it leads the quorum before it answers a heartbeat, so its answer to one that is sent
    /// from now on names a late enough position.
    pub(crate) async fn catch_up(&self, metadata: &Metadata) {
        let began = BootTime::now();
        // The next heartbeat is sent at a later `BootTime`, which counts in ms.
        tokio::time::sleep(Duration::from_millis(1)).await;
        self.nudge();
        let mut answered = self.answered.subscribe();
        let is_later = |last: &Option<Answered>| last.is_some_and(|last| last.sent > began);
        // The senders of both channels live as long as the broker.
        let last = answered.wait_for(is_later).await.map(|last| *last);
        if let Ok(Some(Answered { metadata_index, .. })) = last {
            let mut applied = metadata.watch();
            let _ = applied.wait_for(|index| *index >= metadata_index).await;
        }
    }

    /// Sends heartbeats until cancelled.
    pub(crate) async fn run(&self, shared: Arc<Shared>, client: Arc<ControllerClient>) {
        let interval = shared.config.cluster.heartbeat_interval;
        let mut was_fenced = None;
        let mut reported: Option<Instant> = None;
        while !self.standing.borrow().is_over {
            let sent = BootTime::now();
            let request = self.request(&shared);
            // A later answer would renew the lease for hardly any time.
            let timeout = shared.config.cluster.session_timeout / 3;
            match client.call(request, timeout).await {
                Ok(answer) => {
                    self.renew(&shared, sent, &answer, timeout).await;
                    reported = None;
                    if was_fenced != Some(answer.fenced) {
                        was_fenced = Some(answer.fenced);
                        info!(
                            fenced = answer.fenced,
                            "the controller answered a heartbeat"
                        );
                    }
                }
                Err(refusal) => {
                    if self.is_over(&refusal) {
                        return;
                    }
                    if reported.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) {
                        reported = Some(Instant::now());
                        warn!(code = %refusal.code, reason = refusal.message, "no heartbeat was answered");
                    }
                }
            }
            tokio::select! {
                () = tokio::time::sleep(interval) => {}
                () = self.nudge.notified() => {}
            }
        }
    }

    fn request(&self, shared: &Shared) -> BrokerHeartbeatRequest {
        let wish = *self.wish.borrow();
        BrokerHeartbeatRequest {
            node_id: shared.node_id,
            broker_epoch: shared.broker_epoch(),
            metadata_index: shared.metadata.reported(),
            wants_fence: wish == Wish::Wait,
            wants_shutdown: wish == Wish::Stop,
            offline: shared.partitions.offline(),
            to_rebuild: shared.partitions.to_rebuild(lease::now()),
            log_bytes: shared.log_bytes(),
            disk_free_bytes: shared.disk.free_bytes(),
            disk_total_bytes: shared.disk.total_bytes(),
        }
    }

    async fn renew(
        &self,
        shared: &Shared,
        sent: BootTime,
        answer: &BrokerHeartbeatResponse,
        within: Duration,
    ) {
        // The lease need not wait for new roles, which may take longer: it covers all other partitions, too.
        let mut given_up = shared.metadata.watch_leaderships_given_up();
        let is_known = given_up.wait_for(|index| *index >= answer.metadata_index);
        if tokio::time::timeout(within, is_known).await.is_err() {
            debug!("the metadata is too far behind for a lease");
        }
        let session_ms = millis(shared.config.cluster.session_timeout);
        let gave_up_at = *given_up.borrow();
        let change = after_heartbeat(sent.moment(), answer, session_ms, gave_up_at);
        self.answered.send_replace(Some(Answered {
            sent,
            metadata_index: answer.metadata_index,
        }));
        self.take_answer(&shared.lease, change, answer);
    }

    fn take_answer(&self, lease: &Lease, change: LeaseChange, answer: &BrokerHeartbeatResponse) {
        // Under the lock that `end` takes, so that a lease which it has ended stays ended.
        self.standing.send_modify(|standing| {
            if standing.is_over {
                return;
            }
            lease.change(change);
            *standing = Standing {
                known: true,
                fenced: answer.fenced,
                may_shut_down: answer.may_shut_down,
                is_over: false,
            };
        });
    }

    /// Whether the cluster refuses this incarnation for good.
    fn is_over(&self, refusal: &Refusal) -> bool {
        let is_over = matches!(
            refusal.code,
            ErrorCode::StaleBrokerEpoch | ErrorCode::UnknownNode | ErrorCode::NodeRefused
        );
        if is_over {
            error!(
                reason = refusal.message,
                "the cluster has no place for this broker any more: another process has registered under \
                 its id, or the node was removed; it serves nothing from now on"
            );
            self.standing
                .send_modify(|standing| standing.is_over = true);
        }
        is_over
    }
}

/// The broker epoch of this incarnation, once it is registered.
#[derive(Debug, Default)]
pub(crate) struct BrokerEpochCell(std::sync::atomic::AtomicU64);

impl BrokerEpochCell {
    pub(crate) fn get(&self) -> BrokerEpoch {
        BrokerEpoch::new(self.0.load(std::sync::atomic::Ordering::Acquire))
    }

    pub(crate) fn set(&self, epoch: BrokerEpoch) {
        self.0
            .store(epoch.get(), std::sync::atomic::Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use highwater_coordination::moment::Moment;

    use super::*;

    #[test]
    fn an_answer_that_was_under_way_does_not_revive_a_broker_that_was_ended() {
        let (heartbeats, lease) = (Heartbeats::default(), Lease::none());
        let answer = BrokerHeartbeatResponse {
            fenced: false,
            may_shut_down: false,
            session_timeout_ms: 6000,
            metadata_index: 1,
        };
        let later = Moment::from_millis(lease::now().millis() + 60_000);
        heartbeats.take_answer(&lease, LeaseChange::ValidUntil(later), &answer);
        assert!(lease.is_valid());
        heartbeats.end(&lease);
        heartbeats.take_answer(&lease, LeaseChange::ValidUntil(later), &answer);
        assert!(!lease.is_valid());
        assert!(heartbeats.standing().borrow().is_over);
    }

    /// An answer to an earlier heartbeat may lack what was committed since.
    #[tokio::test]
    async fn a_broker_has_caught_up_when_it_has_applied_what_a_later_heartbeat_names() {
        let (heartbeats, metadata) = (Heartbeats::default(), Metadata::default());
        let answer = |metadata_index| {
            let sent = BootTime::now();
            let answered = Answered {
                sent,
                metadata_index,
            };
            heartbeats.answered.send_replace(Some(answered));
        };
        let publish = |index| metadata.publish(index, Arc::default());
        answer(3);
        publish(3);
        let mut catching_up = pin!(heartbeats.catch_up(&metadata));
        let mut is_pending = async || {
            let within = Duration::from_millis(20);
            tokio::time::timeout(within, &mut catching_up)
                .await
                .is_err()
        };
        assert!(is_pending().await, "no heartbeat was sent since");
        answer(5);
        publish(4);
        assert!(is_pending().await, "a change is missing");
        publish(5);
        catching_up.await;
    }
}
