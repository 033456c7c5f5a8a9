//! Deleted records stay deleted: every replica that may be elected has the acknowledged log start.

use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset};

use super::{AckState, Follower, FollowerFetch, PartitionLeader};

impl PartitionLeader {
    /// Records a log start that this leader or a predecessor may acknowledge to a client.
    pub fn on_trimmed(&mut self, start: Offset) {
        self.trimmed_to = self.trimmed_to.max(start);
    }

    /// The partition starts earlier than the local log suggested: the tier has the records in between.
    pub fn on_start_restored(&mut self, start: Offset) {
        self.trimmed_to = self.trimmed_to.min(start);
    }

    /// Records the log start in a fetch that [`Self::on_fetch`] has accepted.
    pub fn on_follower_start(&mut self, node: NodeId, start: Offset) {
        if let Some(follower) = self.followers.get_mut(&node)
            && std::mem::replace(&mut follower.log_start, start) != start
        {
            self.propose();
        }
    }

    /// Progress of the deletion of the records before `start`, which was passed to [`Self::on_trimmed`]. With too few replicas in
    /// sync there may be eligible ones, which learn of it only when they are back.
    #[must_use]
    pub fn trim_state(&self, start: Offset) -> AckState {
        let has_start = |node| {
            let follower = self.followers.get(&node);
            follower.is_none_or(|follower| follower.log_start >= start)
        };
        if self.followers.keys().copied().all(has_start) {
            AckState::Done
        } else if self.isr.len() < self.isr_min {
            AckState::NotEnoughReplicas
        } else if self.maximal_isr().all(has_start) {
            AckState::Done
        } else {
            AckState::Waiting
        }
    }

    /// Whether a follower's log may have diverged before `log_start`, where the leader has no epochs left to compare. A trim
    /// would remove such records, but keep their sequence numbers and open transactions. `first_epoch` is that of `log_start`.
    ///
    /// An in-sync replica has exactly the committed records there, and must keep their producers because it may lead next.
    #[must_use]
    pub fn cannot_confirm(
        &self,
        fetch: &FollowerFetch,
        log_start: Offset,
        first_epoch: impl FnOnce() -> Option<LeaderEpoch>,
    ) -> bool {
        let has_agreed = |follower: &Follower| follower.progress.is_some();
        fetch.offset == log_start
            && !self.is_in_maximal(fetch.follower)
            && !self.followers.get(&fetch.follower).is_some_and(has_agreed)
            && fetch.last_epoch.is_some()
            && fetch.last_epoch < first_epoch()
    }

    pub(super) fn has_trimmed(&self, follower: &Follower) -> bool {
        follower.log_start >= self.trimmed_to
    }
}
