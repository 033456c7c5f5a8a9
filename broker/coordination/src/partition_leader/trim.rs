//! Deleted records stay deleted: every replica that may be elected has the acknowledged log start.

use highwater_protocol::ids::{NodeId, Offset};

use super::{AckState, Follower, PartitionLeader};
use crate::mutant::{self, Mutant};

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
        } else if self.isr.len() < self.isr_min && !mutant::is_on(Mutant::TrimmedWithoutEligible) {
            AckState::NotEnoughReplicas
        } else if self.maximal_isr().all(has_start) {
            AckState::Done
        } else {
            AckState::Waiting
        }
    }

    pub(super) fn has_trimmed(&self, follower: &Follower) -> bool {
        follower.log_start >= self.trimmed_to || mutant::is_on(Mutant::JoinsWithDeletedRecords)
    }
}
