//! Followers that serve consumers: which of them can, and how they learn of commits in time.
//!
//! A follower sends back every consumer that it cannot serve. The leader must therefore not choose a follower that will keep
//! refusing, or the consumer would go back and forth without getting a record.

use highwater_protocol::ids::{NodeId, Offset};

use super::PartitionLeader;
use crate::liveness::health::Condition;
use crate::moment::Moment;

/// A follower counts as serving consumers for this long after it has said so. It says so again after each append, so this only
/// has to cover the time of a commit.
const READERS_MS: u64 = 5000;

impl PartitionLeader {
    /// Records where the local log of a follower starts, from a fetch that [`Self::on_fetch`] has accepted.
    pub fn on_readable_start(&mut self, node: NodeId, start: Offset) {
        if let Some(follower) = self.followers.get_mut(&node) {
            follower.readable_start = follower.readable_start.max(start);
        }
    }

    /// The first and the last offset at which a consumer may be sent to this follower; `None` if at none.
    #[must_use]
    pub fn readable_at(&self, node: NodeId) -> Option<(Offset, Offset)> {
        let follower = self.followers.get(&node)?;
        // A follower that is cut off stays in the ISR while nothing is appended, or while the partition needs it.
        let is_heard = follower.behind_ms(self.now)? <= self.lag_ms_max
            && self.condition_of(node) < Condition::Slow;
        let can_serve = is_heard && self.isr.contains(&node) && follower.is_eligible();
        let last = follower.progress?.log_end.min(self.high_watermark);
        can_serve.then_some((follower.readable_start, last))
    }

    /// Consumers read from this follower, or one is on its way there. Without `now`, the time of the last event counts.
    /// Returns whether the follower's waiting fetch has to be woken.
    pub fn on_readers(&mut self, node: NodeId, now: Option<Moment>) -> bool {
        let Some(follower) = self.followers.get_mut(&node) else {
            return false;
        };
        let since = now.unwrap_or(self.now);
        follower.readers_until = Moment::from_millis(since.millis().saturating_add(READERS_MS));
        follower.announced != Some(self.high_watermark)
    }

    /// Whether consumers read from this follower.
    #[must_use]
    pub fn has_readers_at(&self, node: NodeId) -> bool {
        let follower = self.followers.get(&node);
        follower.is_some_and(|follower| self.now < follower.readers_until)
    }

    /// Whether consumers read from any follower, so that a commit has to wake the fetches of followers.
    #[must_use]
    pub fn has_readers_at_followers(&self) -> bool {
        let mut followers = self.followers.values();
        followers.any(|follower| self.now < follower.readers_until)
    }

    /// A response to a follower with consumers has this high watermark. Returns whether that is new, and ends the wait.
    pub fn announce(&mut self, node: NodeId, high_watermark: Offset) -> bool {
        let follower = self.followers.get_mut(&node);
        follower.is_some_and(|one| one.announced.replace(high_watermark) != Some(high_watermark))
    }
}
