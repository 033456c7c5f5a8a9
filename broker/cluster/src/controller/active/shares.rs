//! Gives new brokers their share.
//!
//! ```text
//! after a round of periodic work: added_brokers -> on a copy of the policy: plan_shares -> begin_shares
//! ```
//!
//! The plan's cost grows with the cluster, so neither a turn nor a heartbeat waits for it. It may be outdated when it begins,
//! like any plan that is hours old: each wave checks its moves against the image.

use std::sync::Arc;

use highwater_protocol::ids::NodeId;

use super::{ActiveController, Event, Situation};
use crate::placement::balance::{BalancePlan, plan_balance};
use crate::placement::candidates;

/// Pause between two searches for brokers without replicas, in ms.
const EMPTY_LOOK_MS: u64 = 1000;

/// Brokers that are to get their share.
#[derive(Debug)]
pub struct AddedBrokers {
    term: u64,
    nodes: Vec<NodeId>,
}

/// A plan that gives replicas to added brokers.
#[derive(Debug)]
pub struct Shares {
    added: AddedBrokers,
    plan: BalancePlan,
}

impl ActiveController {
    /// The new brokers, if a plan for them is due. Any active broker without replicas counts as new, because a controller
    /// that took over meanwhile has no other way to tell.
    pub fn added_brokers(&mut self, now: &Situation<'_>) -> Option<AddedBrokers> {
        let term = now.term.filter(|term| self.may_balance_unasked(*term))?;
        if now.now_ms.saturating_sub(self.memory.empty_looked_at_ms) < EMPTY_LOOK_MS {
            return None;
        }
        self.memory.empty_looked_at_ms = now.now_ms;
        let mut nodes = candidates(now.image);
        nodes.retain(|node| now.image.held_by(*node).replicas == 0);
        (!nodes.is_empty()).then_some(AddedBrokers { term, nodes })
    }

    /// Plans the balancing; `None` if the added brokers would get nothing. This takes long, so ask a copy of the policy.
    #[must_use]
    pub fn plan_shares(&self, now: &Situation<'_>, added: AddedBrokers) -> Option<Shares> {
        let disk_percent_max = self.settings.healing.disk_percent_max;
        let plan = plan_balance(now.image, &self.loads_for_balancing(now), disk_percent_max);
        // A broker that stays empty, as with a full disk, must not keep the others balancing unasked.
        let mut takers = plan.moves.iter().flat_map(|one| &one.target.replicas);
        let is_of_use = takers.any(|node| added.nodes.contains(node));
        is_of_use.then_some(Shares { added, plan })
    }

    /// Balances by this plan from the next tick on, unless the reasons for it have lapsed while it was made.
    pub fn begin_shares(&mut self, shares: Shares) -> Option<Event> {
        let Shares { added, plan } = shares;
        if !self.may_balance_unasked(added.term) {
            return None;
        }
        let (added, moves) = (added.nodes, plan.moves.len());
        self.memory.balancing = Some(Arc::new(plan));
        Some(Event::BalancingBegun { added, moves })
    }

    fn may_balance_unasked(&self, term: u64) -> bool {
        // While a broker is absent, the shares of the others would be wrong.
        self.settings.balance_on_add
            && term == self.term
            && self.safe_mode_reason().is_none()
            && !self.memory.has_absent
            && self.memory.balancing.is_none()
    }
}
