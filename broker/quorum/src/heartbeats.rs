//! Sends the leader's heartbeats.
//!
//! openraft's own timer is off, because a retiring leader must send none.
//!
//! openraft sends a node one heartbeat at a time. While it waits for a slow link or a slow disk, the node gets empty
//! messages from here, so that it does not miss its leader. Their responses are dropped: they acknowledge no entry, and
//! confirm no leadership.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::RaftAppendRequest;
use openraft::async_runtime::WatchReceiver;

use super::leadership::leading_vote;
use super::network::Network;
use super::timers;
use super::types::{Raft, Vote};
use super::wire;

/// The task that sends heartbeats.
pub(super) async fn run(me: NodeId, raft: Raft, network: Network, election_timeout: Duration) {
    let heartbeats = Heartbeats {
        me,
        raft,
        network,
        election_timeout,
    };
    let interval = timers::heartbeat_pause(election_timeout);
    let beating = async {
        while heartbeats.beat(interval).await.is_some() {
            tokio::time::sleep(interval).await;
        }
    };
    heartbeats.network.stop.run_until_cancelled(beating).await;
}

struct Heartbeats {
    me: NodeId,
    raft: Raft,
    network: Network,
    election_timeout: Duration,
}

impl Heartbeats {
    /// `None` if openraft has stopped.
    async fn beat(&self, interval: Duration) -> Option<()> {
        if self.leading_vote().is_some() {
            self.raft.trigger().heartbeat().await.ok()?;
        }
        // Makes openraft renew its metrics, on every node. A leader whose task is blocked waits here and sends nothing,
        // so that the others replace it.
        self.raft.with_raft_state(|_| ()).await.ok()?;
        if let Some(vote) = self.leading_vote() {
            for node in self.network.links.awaited_for(interval) {
                self.keep_contact(node, &vote);
            }
        }
        Some(())
    }

    fn leading_vote(&self) -> Option<Vote> {
        leading_vote(&self.raft.metrics().borrow_watched(), self.me)
    }

    fn keep_contact(&self, node: NodeId, vote: &Vote) {
        if self.network.step_down.forbids(vote, node) {
            return;
        }
        let request = RaftAppendRequest {
            target: node,
            ballot: wire::ballot_out(vote),
            previous: None,
            entries: Vec::new(),
            commit: None,
        };
        let (peers, timeout) = (Arc::clone(&self.network.peers), self.election_timeout);
        let call = async move { peers.call(node, &request, timeout).await.is_ok() };
        tokio::spawn(self.network.stop.clone().run_until_cancelled_owned(call));
    }
}
