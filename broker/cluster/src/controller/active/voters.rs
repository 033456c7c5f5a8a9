//! The voters of the metadata quorum: which nodes get a vote, and which the quorum can spare.
//!
//! A node that loses its vote while it is active is passed over for a while, so that an operator has time to stop it. It
//! is eligible again as soon as it has been away. That is safe even if its data directory was restored meanwhile: it is
//! active only after it has applied its new registration, and so has every entry that it acknowledged as a voter.
//!
//! Nobody is passed over when votes end because a voter leaves the cluster, or when a vote moves for the sake of racks. Nobody
//! waits to stop those nodes, so their votes return as soon as they are needed.
//!
//! Every node records these changes, not only the controller, so a change of controller neither ends nor extends the wait.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::{BrokerEpoch, NodeId};

use super::presence::{self, Session, Stability, Standing};
use super::{ActiveController, Situation};
use crate::controller::ControllerError;
use crate::controller::quorum_members::{Members, MembersPlan, Outlook, plan_members};
use crate::metadata::image::ClusterImage;
use crate::placement::drain::is_drained;
use crate::placement::failure_domains::FailureDomains;

/// The voters as this process last saw them, and the nodes that have recently lost their votes.
#[derive(Debug, Clone, Default)]
pub(super) struct Votes {
    voters: BTreeSet<NodeId>,
    /// Those of them that were drained at that time.
    drained: BTreeSet<NodeId>,
    /// The last voters whose number was odd. While a vote moves, `voters` has both its giver and its taker.
    last_odd: BTreeSet<NodeId>,
    /// Per former voter: the incarnation that lost the vote, and until when it is passed over.
    passed_over: BTreeMap<NodeId, (BrokerEpoch, u64)>,
}

fn active_epoch(image: &ClusterImage, node: NodeId) -> Option<BrokerEpoch> {
    image.broker(node).filter(|one| one.is_active())?.epoch()
}

/// The giver, if the only change is that one vote has moved to a failure domain that had at least two fewer. The metadata log
/// does not say who has moved it, so such a move counts as the controller's own even if an operator has made it.
fn giver_for_racks(
    image: &ClusterImage,
    before: &BTreeSet<NodeId>,
    after: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    let givers: Vec<NodeId> = before.difference(after).copied().collect();
    let takers: Vec<NodeId> = after.difference(before).copied().collect();
    let (&[giver], &[taker]) = (givers.as_slice(), takers.as_slice()) else {
        return None;
    };
    let domains = FailureDomains::of(image);
    let voters: Vec<NodeId> = before.iter().copied().collect();
    let giving = domains.inside(domains.domain(giver)?, &voters);
    let taking = domains.inside(domains.domain(taker)?, &voters);
    (giving >= taking + 2).then_some(giver)
}

impl ActiveController {
    /// Records the present voters. Every node calls this when the metadata log has advanced, and the controller before
    /// [`Self::plan_members`].
    pub fn observe_voters(&mut self, now: &Situation<'_>, voters: &BTreeSet<NodeId>) {
        let wait_ms = self.timers().passed_over_ms();
        let votes = &mut self.votes;
        let former: Vec<NodeId> = votes.voters.difference(voters).copied().collect();
        // An operator can remove a drained node, or end its drain, before this process has seen that its vote has ended.
        let has_left = |node: &NodeId| {
            votes.drained.contains(node)
                || is_drained(now.image, *node)
                || now.image.was_removed(*node)
        };
        let is_for_departure = former.iter().any(has_left);
        let giver = giver_for_racks(now.image, &votes.last_odd, voters);
        for node in former {
            let is_taken_away = !is_for_departure && giver != Some(node);
            if is_taken_away && let Some(epoch) = active_epoch(now.image, node) {
                let until_ms = now.now_ms + wait_ms;
                votes.passed_over.insert(node, (epoch, until_ms));
            }
        }
        votes.passed_over.retain(|node, (epoch, until_ms)| {
            now.now_ms < *until_ms && active_epoch(now.image, *node) == Some(*epoch)
        });
        votes.voters.clone_from(voters);
        if !voters.len().is_multiple_of(2) {
            votes.last_odd.clone_from(voters);
        }
        votes.drained.clone_from(voters);
        votes.drained.retain(|node| is_drained(now.image, *node));
    }

    /// Plans the members of the metadata quorum. `keeps_up`: see [`plan_members`].
    #[must_use]
    pub fn plan_members(
        &self,
        now: &Situation<'_>,
        members: &Members,
        keeps_up: impl Fn(NodeId) -> bool,
    ) -> MembersPlan {
        plan_members(now.image, members, &self.outlook(now), keeps_up)
    }

    /// Whether the quorum has fewer voters than the active brokers could give it, whatever delays their votes.
    #[must_use]
    pub fn lacks_voters(&self, now: &Situation<'_>, mut members: Members) -> bool {
        let image = now.image;
        let nodes = image.brokers().map(|(node, _)| node);
        members.learners.extend(nodes);
        let mut outlook = self.outlook(now);
        outlook.passed_over.clear();
        let plan = plan_members(image, &members, &outlook, |_| true);
        let voters = members.voters.iter();
        let present = voters.filter(|node| !image.was_removed(**node)).count();
        plan.voters.is_some_and(|voters| voters.len() > present)
    }

    /// Refuses the removal of a node that may still run, unless the quorum works without it. A voter that shuts down
    /// can help to commit its own removal. It could never start again, so the others must be able to replace it.
    ///
    /// # Errors
    /// [`ControllerError::NodeRuns`]
    pub fn check_quorum_without(
        &self,
        now: &Situation<'_>,
        node_id: NodeId,
        voters: &BTreeSet<NodeId>,
        keeps_up: impl Fn(NodeId) -> bool,
    ) -> Result<(), ControllerError> {
        let may_run = now.image.broker(node_id).is_some_and(|one| !one.fenced)
            || presence::of(self, now, node_id).session == Session::Live;
        let stays = |node: NodeId| {
            let is_active = presence::of(self, now, node).standing == Standing::Active;
            node != node_id && is_active && keeps_up(node)
        };
        let staying = voters.iter().filter(|node| stays(**node)).count();
        let is_needed = node_id == self.me
            || (may_run && voters.contains(&node_id) && staying * 2 <= voters.len());
        if is_needed {
            return Err(ControllerError::NodeRuns { node_id });
        }
        Ok(())
    }

    fn outlook(&self, now: &Situation<'_>) -> Outlook {
        let nodes = || now.image.brokers().map(|(node, _)| node);
        let is_calm = self.safe_mode_reason().is_none();
        let stability = |node: &NodeId| presence::of(self, now, *node).stability;
        Outlook {
            controller: self.me,
            voters_wanted: self.settings.voters,
            passed_over: self.votes.passed_over.keys().copied().collect(),
            lost: nodes()
                .filter(|node| stability(node) == Stability::Lost)
                .collect(),
            settled: nodes()
                .filter(|node| is_calm && stability(node) == Stability::Settled)
                .collect(),
        }
    }
}
