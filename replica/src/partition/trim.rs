//! How the leader's log start reaches its followers. Until they have it, a failover would bring deleted records back.

use highwater_protocol::ids::{NodeId, Offset};

use super::{Partition, Role};

impl Partition {
    /// The log start has moved: wakes the waiting fetches of the followers.
    pub fn announce_log_start(&self) {
        self.appended.moved();
    }

    /// Records the log start in a follower's fetch.
    pub(crate) fn on_follower_start(&self, follower: NodeId, start: Offset) {
        // Spares the lock where nothing was ever deleted.
        if self.log.log_start() > Offset::ZERO {
            self.state.lock().follower_starts.insert(follower, start);
        }
    }

    /// Whether the logs of all followers in the maximal ISR start at `start` or later. `None` if this broker does not lead.
    pub fn followers_start_at(&self, start: Offset) -> Option<bool> {
        let state = self.state.lock();
        let Role::Leader(leader) = &state.role else {
            return None;
        };
        let reported = |node| state.follower_starts.get(&node).copied();
        let is_follower = |node: &NodeId| leader.followers().any(|(one, _)| one == *node);
        let mut in_sync = leader.maximal_isr().filter(is_follower);
        Some(in_sync.all(|node| reported(node).unwrap_or_default() >= start))
    }
}
