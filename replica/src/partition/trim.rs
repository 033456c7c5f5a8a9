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
        if start > Offset::ZERO {
            self.state.lock().follower_starts.insert(follower, start);
        }
    }

    /// Whether the logs of all in-sync followers start at `start` or later. `None` if this broker does not lead.
    pub fn followers_start_at(&self, start: Offset) -> Option<bool> {
        let state = self.state.lock();
        let Role::Leader(leader) = &state.role else {
            return None;
        };
        let reported = |node| state.follower_starts.get(&node).copied();
        let followers = leader.followers().map(|(node, _)| node);
        let mut in_sync = followers.filter(|node| leader.isr().contains(node));
        Some(in_sync.all(|node| reported(node).unwrap_or_default() >= start))
    }
}
