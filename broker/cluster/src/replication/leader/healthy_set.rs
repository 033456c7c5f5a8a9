//! A leader works with the best of its followers.
//!
//! A follower whose disk or link is slow or down would hold up every write until `replica.lag.time.max` has passed, and a slow
//! one for ever. So it leaves the ISR at once, and does not return while it is held. But a poor follower is better than none:
//! neither rule applies to one that the ISR needs to reach `min.insync.replicas`.
//!
//! A leader that is ill itself drops nobody by this rule. The fault may be its own, and then every follower should be able to
//! succeed it.

use highwater_protocol::ids::NodeId;

use super::PartitionLeader;
use crate::liveness::health::{Condition, FollowerConditions, worst_of_best};
use crate::moment::Moment;
use crate::mutant::{Mutant, mutate};

impl PartitionLeader {
    /// Takes the conditions of the followers. Must be called again from time to time while one of them is troubled.
    pub fn on_conditions(&mut self, conditions: &FollowerConditions, now: Moment) {
        self.now = self.now.max(now);
        self.conditions.clone_from(conditions);
        // Only a tick knows whether this process was suspended, and its followers only seem to lag.
        self.shrink(false);
        self.advance();
        self.propose();
        self.check();
    }

    /// Whether an in-sync follower should leave because of its condition.
    pub(super) fn is_burden(&self, node: NodeId) -> bool {
        let condition = self.condition_of(node);
        condition >= Condition::Slow
            && self.conditions.may_drop
            && mutate!(condition > self.healthy_set_condition(), TroubledFollowerStays => false)
    }

    /// Whether the condition of a follower lets it join the ISR.
    pub(super) fn is_welcome(&self, node: NodeId) -> bool {
        let condition = self.condition_of(node);
        condition == Condition::Sound
            || self.isr.len() < self.isr_min
            || condition < self.healthy_set_condition()
    }

    pub(super) fn condition_of(&self, node: NodeId) -> Condition {
        let condition = self.conditions.troubled.get(&node);
        condition.copied().unwrap_or(Condition::Sound)
    }

    /// The worst condition among the in-sync replicas that the partition cannot do without.
    fn healthy_set_condition(&self) -> Condition {
        let members = self.isr.iter().map(|node| self.condition_of(*node));
        worst_of_best(members, self.isr_min)
    }
}
