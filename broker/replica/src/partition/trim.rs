//! How the leader's log start reaches its followers. Until they have it, a failover would bring deleted records back.

use highwater_cluster::replication::leader::AckState;
use highwater_protocol::ids::{NodeId, Offset};

use super::{Partition, Role};

impl Partition {
    /// A client has moved the log start: wakes the waiting fetches of the followers, and tells the sessions of consumers.
    pub fn announce_log_start(&self) {
        if let Role::Leader(leader) = &mut self.state.lock().role {
            leader.on_trimmed(self.log_start());
        }
        self.appended.moved();
        self.progress.moved();
    }

    /// Records the log start in a follower's fetch.
    pub(crate) fn on_follower_start(&self, follower: NodeId, start: Offset) {
        // Spares the lock where nothing was ever deleted.
        if self.log_start() == Offset::ZERO {
            return;
        }
        let mut state = self.state.lock();
        if let Role::Leader(leader) = &mut state.role {
            leader.on_follower_start(follower, start);
            self.after_leader_event(state);
        }
    }

    /// Whether the logs of all replicas that may be elected start at `start` or later. `None` if this broker does not lead.
    pub fn trim_state(&self, start: Offset) -> Option<AckState> {
        self.with_leader(|leader| leader.map(|leader| leader.trim_state(start)))
    }
}
