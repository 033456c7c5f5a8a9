//! Gives new brokers their share.
//!
//! ```text
//! after a round of periodic work: AddedBrokers::find -> on a copy of the policy: plan -> Shares::begin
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

impl AddedBrokers {
    /// The new brokers, if a plan for them is due. Any active broker without replicas counts as new, because a controller
    /// that took over meanwhile has no other way to tell.
    pub fn find(policy: &mut ActiveController, now: &Situation<'_>) -> Option<Self> {
        let term = now.term.filter(|term| may_balance_unasked(policy, *term))?;
        if now.now_ms.saturating_sub(policy.memory.empty_looked_at_ms) < EMPTY_LOOK_MS {
            return None;
        }
        policy.memory.empty_looked_at_ms = now.now_ms;
        let mut nodes = candidates(now.image);
        nodes.retain(|node| now.image.held_by(*node).replicas == 0);
        (!nodes.is_empty()).then_some(Self { term, nodes })
    }

    /// Plans the balancing; `None` if the added brokers would get nothing. This takes long, so ask a copy of the policy.
    #[must_use]
    pub fn plan(self, policy: &ActiveController, now: &Situation<'_>) -> Option<Shares> {
        let disk_percent_max = policy.settings.healing.disk_percent_max;
        let plan = plan_balance(
            now.image,
            &policy.loads_for_balancing(now),
            disk_percent_max,
        );
        // A broker that stays empty, as with a full disk, must not keep the others balancing unasked.
        let mut takers = plan.moves.iter().flat_map(|one| &one.target.replicas);
        let is_of_use = takers.any(|node| self.nodes.contains(node));
        is_of_use.then_some(Shares { added: self, plan })
    }
}

impl Shares {
    /// Balances by this plan from the next tick on, unless the reasons for it have lapsed while it was made.
    pub fn begin(self, policy: &mut ActiveController) -> Option<Event> {
        let Self { added, plan } = self;
        if !may_balance_unasked(policy, added.term) {
            return None;
        }
        let (added, moves) = (added.nodes, plan.moves.len());
        policy.memory.balancing = Some(Arc::new(plan));
        Some(Event::BalancingBegun { added, moves })
    }
}

fn may_balance_unasked(policy: &ActiveController, term: u64) -> bool {
    // While a broker is absent, the shares of the others would be wrong.
    policy.settings.balance_on_add
        && term == policy.term
        && policy.safe_mode_reason().is_none()
        && !policy.memory.has_absent
        && policy.memory.balancing.is_none()
}
