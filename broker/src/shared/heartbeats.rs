//! What the heartbeats of this broker ask for, and what the controller has answered. `membership/life.rs` sends them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_cluster::liveness::lease::LeaseChange;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::BrokerEpoch;
use highwater_protocol::messages::{BrokerHeartbeatResponse, PartitionsOfTopic};
use highwater_replica::api_error::ApiError;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::error;

use crate::cluster::lease::{BootTime, Lease};
use crate::cluster::metadata::Metadata;

/// What the broker asks of the controller in its heartbeats.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Wish {
    /// Stay fenced: the broker is not ready yet.
    #[default]
    Wait,
    /// Be unfenced: the broker is ready to lead.
    Serve,
    /// Shut down, as soon as other brokers have taken over.
    Stop,
}

/// The broker's state according to the last response of the controller.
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
struct LastResponse {
    sent: BootTime,
    /// How far the controller had applied the metadata log.
    metadata_index: u64,
}

/// The state of the heartbeats, whose responses renew the lease.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats {
    wish: watch::Sender<Wish>,
    standing: watch::Sender<Standing>,
    answered: watch::Sender<Option<LastResponse>>,
    nudge: Notify,
    /// The offline replicas when [`Self::nudge_about`] last triggered a heartbeat.
    offline: Mutex<Vec<PartitionsOfTopic>>,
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

    /// Ends this incarnation and its lease: no more heartbeats are sent, and the response to one that is under way
    /// changes nothing.
    pub(crate) fn end(&self, lease: &Lease) {
        self.standing
            .send_modify(|standing| standing.is_over = true);
        lease.end();
        self.nudge.notify_one();
    }

    /// Whether this incarnation has ended, or the cluster no longer accepts it.
    pub(crate) fn has_ended(&self) -> bool {
        self.standing.borrow().is_over
    }

    /// Time since the last answered heartbeat was sent; `None` if none was answered.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.answered.borrow().map(|last| last.sent.elapsed())
    }

    /// The broker's state according to the last response of the controller.
    pub(crate) fn standing(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    /// Waits until this broker has applied every change of the metadata that was committed before the call.
    ///
    /// The controller confirms that it leads the quorum before it answers a heartbeat, so its response to one that is sent
    /// from now on names a late enough position.
    pub(crate) async fn catch_up(&self, metadata: &Metadata) {
        let began = BootTime::now();
        // The next heartbeat is sent at a later `BootTime`, which counts in ms.
        tokio::time::sleep(Duration::from_millis(1)).await;
        self.nudge();
        let mut answered = self.answered.subscribe();
        let is_later = |last: &Option<LastResponse>| last.is_some_and(|last| last.sent > began);
        // The senders of both channels live as long as the broker.
        let last = answered.wait_for(is_later).await.map(|last| *last);
        if let Ok(Some(LastResponse { metadata_index, .. })) = last {
            let mut applied = metadata.watch();
            let _ = applied.wait_for(|index| *index >= metadata_index).await;
        }
    }

    /// What the next heartbeat asks for.
    pub(crate) fn wished(&self) -> Wish {
        *self.wish.borrow()
    }

    /// Completes when the next heartbeat is due ahead of its time.
    pub(crate) async fn nudged(&self) {
        self.nudge.notified().await;
    }

    /// Records that the heartbeat that was sent at this time has been answered.
    pub(crate) fn note_response(&self, sent: BootTime, metadata_index: u64) {
        self.answered.send_replace(Some(LastResponse {
            sent,
            metadata_index,
        }));
    }

    /// Changes the lease and the standing, unless this incarnation has ended.
    pub(crate) fn take_response(
        &self,
        lease: &Lease,
        change: LeaseChange,
        response: &BrokerHeartbeatResponse,
    ) {
        // Under the lock that `end` takes, so that a lease which it has ended stays ended.
        self.standing.send_modify(|standing| {
            if standing.is_over {
                return;
            }
            lease.change(change);
            *standing = Standing {
                known: true,
                fenced: response.fenced,
                may_shut_down: response.may_shut_down,
                is_over: false,
            };
        });
    }

    /// Whether the cluster refuses this incarnation for good.
    pub(crate) fn is_over(&self, error: &ApiError) -> bool {
        let is_over = matches!(
            error.code,
            ErrorCode::StaleBrokerEpoch | ErrorCode::UnknownNode | ErrorCode::NodeRefused
        );
        if is_over {
            error!(
                reason = error.message,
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
pub(crate) struct BrokerEpochCell(AtomicU64);

impl BrokerEpochCell {
    pub(crate) fn get(&self) -> BrokerEpoch {
        BrokerEpoch::new(self.0.load(Ordering::Acquire))
    }

    pub(crate) fn set(&self, epoch: BrokerEpoch) {
        self.0.store(epoch.get(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;

    use highwater_cluster::moment::Moment;

    use super::*;
    use crate::cluster::lease;

    #[test]
    fn a_late_heartbeat_response_does_not_renew_the_lease_of_a_broker_that_stopped_heartbeating() {
        let (heartbeats, lease) = (Heartbeats::default(), Lease::new(None, Arc::default()));
        let response = BrokerHeartbeatResponse {
            fenced: false,
            may_shut_down: false,
            session_timeout_ms: 6000,
            metadata_index: 1,
            medians: None,
        };
        let later = Moment::from_millis(lease::now().millis() + 60_000);
        heartbeats.take_response(&lease, LeaseChange::ValidUntil(later), &response);
        assert!(lease.is_valid());
        heartbeats.end(&lease);
        heartbeats.take_response(&lease, LeaseChange::ValidUntil(later), &response);
        assert!(!lease.is_valid());
        assert!(heartbeats.has_ended());
    }

    /// A response to an earlier heartbeat may lack what was committed since.
    #[tokio::test]
    async fn waiting_for_current_metadata_ends_only_after_a_new_heartbeat_confirms_it_is_current() {
        let (heartbeats, metadata) = (Heartbeats::default(), Metadata::default());
        let respond = |index| heartbeats.note_response(BootTime::now(), index);
        let publish = |index| metadata.publish(index, Arc::default());
        respond(3);
        publish(3);
        let mut catching_up = pin!(heartbeats.catch_up(&metadata));
        let mut is_pending = async || {
            let within = Duration::from_millis(20);
            let waited = tokio::time::timeout(within, &mut catching_up).await;
            waited.is_err()
        };
        assert!(is_pending().await, "no heartbeat was sent since");
        respond(5);
        publish(4);
        assert!(is_pending().await, "a change is missing");
        publish(5);
        catching_up.await;
    }
}
