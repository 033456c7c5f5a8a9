//! This broker as a grantor of peer leases to the others. `broker/cluster/src/liveness/peer_lease.rs` has the rules.
//!
//! The clock is read while the state is locked: otherwise a grant could be noted with a time before a question that it follows.

use std::time::Duration;

use futures_util::future::try_join_all;
use highwater_cluster::liveness::lease::{is_watched, lease_ms};
use highwater_cluster::liveness::peer_lease::{Incarnation, PeerLeases, to_ping};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::NodeId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::lease::{BootTime, Lease, now};
use crate::resources::spawn;

/// A runtime polls its sockets before it ends a sleep, however short.
const POLL_SLEEP: Duration = Duration::from_millis(1);

/// The state of this process's peer leases, and the targets of its pings.
#[derive(Debug)]
pub(crate) struct OwnPeerLeases {
    /// The failover timeout, if there is one.
    timeout_ms: Option<u64>,
    state: Mutex<PeerLeases>,
    /// `None` while this broker is not watched.
    to_ping: watch::Sender<Option<Vec<NodeId>>>,
    network_threads: Mutex<Vec<Handle>>,
}

impl OwnPeerLeases {
    pub(crate) fn new(timeout_ms: Option<u64>) -> Self {
        Self {
            timeout_ms,
            state: Mutex::default(),
            to_ping: watch::Sender::new(None),
            network_threads: Mutex::default(),
        }
    }

    /// Adds the runtime of a thread on which pings may arrive.
    pub(crate) fn add_network_thread(&self, runtime: Handle) {
        self.network_threads.lock().push(runtime);
    }

    /// Takes the image up to which the broker `me` has given up leaderships, before that position counts for its lease.
    pub(crate) fn on_image(
        &self,
        me: Incarnation,
        lease: &Lease,
        index: u64,
        image: &ClusterImage,
    ) {
        // First: a ping tells the others that the lease needs their grants.
        let is_watched = is_watched(image, me.0, self.timeout_ms);
        lease.watch(is_watched);
        self.state.lock().on_image(index, image);
        let nodes = is_watched.then(|| to_ping(image, me, self.timeout_ms));
        self.to_ping.send_replace(nodes);
    }

    /// Waits until this broker is watched, and returns the brokers that it pings.
    pub(crate) async fn watched(&self) -> Vec<NodeId> {
        let mut to_ping = self.to_ping.subscribe();
        // Never fails: `self` has the sender.
        let nodes = to_ping.wait_for(Option::is_some).await;
        nodes.map_or_else(
            |_| Vec::new(),
            |nodes| nodes.iter().flatten().copied().collect(),
        )
    }

    /// A round of pings begins.
    pub(crate) fn on_round(&self) {
        self.state.lock().on_round();
    }

    /// A ping of this broker was answered, with yes or no.
    pub(crate) fn on_response(&self, from: Incarnation) {
        self.state.lock().on_response(from);
    }

    /// A ping that was sent at this time has brought a grant. Renews the lease if enough brokers have granted a peer lease.
    pub(crate) fn on_grant(&self, lease: &Lease, from: NodeId, sent: BootTime) {
        let granted = self.state.lock().on_grant(from, sent.moment());
        if let Some(since) = granted {
            lease.on_granted(BootTime::at(since));
        }
    }

    /// Notes a ping, which names the position `index` of the metadata log. Returns whether this broker grants its sender a peer lease.
    pub(crate) fn on_ping(
        &self,
        from: Incarnation,
        timeout_ms: u64,
        session_ms: u64,
        index: u64,
        may_grant: bool,
    ) -> bool {
        let mut state = self.state.lock();
        state.on_position(from, index);
        state.on_ping(from, timeout_ms, session_ms, may_grant, now())
    }

    /// The session of a silent broker, if a question may introduce it to the grantor `to`.
    pub(crate) fn introduction(
        &self,
        subject: Incarnation,
        to: NodeId,
        timeout_ms: u64,
    ) -> Option<u64> {
        let state = self.state.lock();
        state.introduction(subject, to, timeout_ms, now())
    }

    /// A question has introduced a broker. That has no effect before this process is registered, because it has no image here yet.
    pub(crate) fn on_introduction(&self, subject: Incarnation, timeout_ms: u64, session_ms: u64) {
        let mut state = self.state.lock();
        state.on_introduction(subject, timeout_ms, session_ms, now());
    }

    /// Answers the question of the controller, which has this failover timeout and this position in the metadata log.
    ///
    /// Network threads also append, so a ping may lie unread while its thread waits for the disk. That is no silence of the
    /// sender: a yes needs every thread to have read its sockets.
    pub(crate) async fn give_up(&self, subject: Incarnation, timeout_ms: u64, index: u64) -> bool {
        let is_silent = self.state.lock().is_silent(subject, timeout_ms, now());
        let within = Duration::from_millis(lease_ms(timeout_ms) / 2);
        if !is_silent || !self.sockets_polled(within).await {
            return false;
        }
        let mut state = self.state.lock();
        state.give_up(subject, timeout_ms, index, now())
    }

    /// Whether every network thread polls its sockets within this time.
    async fn sockets_polled(&self, within: Duration) -> bool {
        let threads = self.network_threads.lock().clone();
        let mut polls = Vec::new();
        for thread in &threads {
            // The timer must be that of the other runtime.
            let poll = async {
                tokio::time::sleep(POLL_SLEEP).await;
            };
            polls.push(spawn::on(thread, poll));
        }
        let polled = tokio::time::timeout(within, try_join_all(polls)).await;
        matches!(polled, Ok(Ok(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::spawn::Threads;

    #[tokio::test]
    async fn a_broker_detects_that_one_of_its_network_threads_is_blocked() {
        let peer_leases = OwnPeerLeases::new(None);
        let threads = [(); 2].map(|()| Threads::start("hw-test", 1, 1).unwrap());
        for thread in &threads {
            peer_leases.add_network_thread(thread.handle().clone());
        }
        let (is_blocked, blocked) = tokio::sync::oneshot::channel();
        let (release, released) = std::sync::mpsc::channel();
        spawn::on(threads[1].handle(), async move {
            is_blocked.send(()).unwrap();
            released.recv().unwrap();
        });
        blocked.await.unwrap();
        assert!(!peer_leases.sockets_polled(Duration::from_millis(50)).await);
        release.send(()).unwrap();
        assert!(peer_leases.sockets_polled(Duration::from_secs(60)).await);
    }
}
