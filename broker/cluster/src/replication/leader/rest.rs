//! A leader at rest needs neither ticks nor fetches that repeat a position, because they would only tell it the time. The
//! caller may leave them out, and makes up for the last of each before the leader next evaluates a follower.

use highwater_protocol::ids::NodeId;

use super::PartitionLeader;
use crate::moment::Moment;

impl PartitionLeader {
    /// Whether time alone cannot make this leader decide anything. A follower that has the whole log never lags, however long
    /// it is silent, and one without known progress never joins.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        let is_busy = self.pending.is_some()
            || self.is_held
            || self.has_confirmed
            || self.departure.is_due
            || !self.conditions.troubled.is_empty();
        self.followers.iter().all(|(node, follower)| {
            let is_still = if self.isr.contains(node) {
                follower.is_eligible() && follower.end(self.written_means) >= Some(self.log_end)
            } else {
                follower.progress.is_none()
            };
            is_still && !is_busy
        })
    }

    /// Makes up for a tick that was left out at rest. Otherwise the gap would pass for a suspension of this process.
    pub fn on_skipped_tick(&mut self, at: Moment) {
        self.last_tick = self.last_tick.max(at);
        self.now = self.now.max(at);
    }

    /// Makes up for a fetch that was left out at rest, in which this follower had the whole log.
    pub fn on_skipped_fetch(&mut self, node: NodeId, at: Moment) {
        if let Some(follower) = self.followers.get_mut(&node) {
            follower.was_caught_up(at);
        }
        self.now = self.now.max(at);
    }
}
