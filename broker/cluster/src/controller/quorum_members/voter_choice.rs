//! Chooses which nodes vote: spread over the failure domains, and none that is drained.

use std::collections::BTreeSet;

use highwater_protocol::ids::NodeId;

use crate::metadata::image::ClusterImage;
use crate::placement::failure_domains::FailureDomains;

/// The nodes among which the votes are shared.
#[derive(Debug)]
pub(super) struct VoterCandidates<'a> {
    image: &'a ClusterImage,
    domains: FailureDomains,
    /// It keeps its vote where another node will do, because its loss costs an election.
    controller: NodeId,
    /// The members that are active and store the log as it grows.
    working: BTreeSet<NodeId>,
    /// Those of them that may get a vote.
    eligible: BTreeSet<NodeId>,
}

impl<'a> VoterCandidates<'a> {
    pub(super) fn new(
        image: &'a ClusterImage,
        controller: NodeId,
        working: BTreeSet<NodeId>,
        may_get_vote: impl Fn(NodeId) -> bool,
    ) -> Self {
        let mut eligible = working.clone();
        eligible.retain(|node| may_get_vote(*node));
        Self {
            image,
            domains: FailureDomains::of(image),
            controller,
            working,
            eligible,
        }
    }

    /// Number of further nodes that could vote, and are not being drained.
    pub(super) fn spare(&self, voters: &BTreeSet<NodeId>) -> usize {
        let others = self.eligible.difference(voters);
        others.filter(|node| !self.is_draining(**node)).count()
    }

    /// Adds the best nodes until there are `size` voters, or no more nodes. Those that are being drained come last.
    pub(super) fn fill(&self, voters: &mut BTreeSet<NodeId>, size: usize) {
        while voters.len() < size {
            let others = self.eligible.difference(voters).copied();
            let best =
                others.min_by_key(|node| (self.is_draining(*node), self.neighbours(*node, voters)));
            let Some(node) = best else { return };
            voters.insert(node);
        }
    }

    /// Exactly `size` voters, with as many of `voters` as possible. `None` if nodes are missing for that, or if the result
    /// would have no working majority: such a change could not be committed, and would block all others.
    pub(super) fn resized(
        &self,
        mut voters: BTreeSet<NodeId>,
        size: usize,
    ) -> Option<BTreeSet<NodeId>> {
        while voters.len() > size {
            let dispensable = voters.iter().copied().max_by_key(|node| {
                (
                    !self.working.contains(node),
                    self.is_draining(*node),
                    self.neighbours(*node, &voters),
                    *node != self.controller,
                )
            })?;
            voters.remove(&dispensable);
        }
        self.fill(&mut voters, size);
        let working = voters.intersection(&self.working).count();
        (voters.len() == size && working * 2 > size).then_some(voters)
    }

    /// Moves one vote from the domain with the most to one that has at least two fewer. Each such step makes the spread
    /// more even, so no vote returns while the racks and the nodes stay the same. `None` unless all voters work and
    /// are settled.
    pub(super) fn spread(
        &self,
        voters: &BTreeSet<NodeId>,
        is_settled: impl Fn(NodeId) -> bool,
    ) -> Option<BTreeSet<NodeId>> {
        let is_steady = |node: &NodeId| self.working.contains(node) && is_settled(*node);
        if !voters.iter().all(is_steady) {
            return None;
        }
        let givers = voters
            .iter()
            .copied()
            .filter(|node| *node != self.controller);
        let giver =
            givers.max_by_key(|node| (self.neighbours(*node, voters), self.is_draining(*node)))?;
        let takers = self.eligible.difference(voters).copied();
        let taker = takers
            .filter(|node| is_settled(*node) && !self.is_draining(*node))
            .min_by_key(|node| self.neighbours(*node, voters))?;
        if self.neighbours(giver, voters) < self.neighbours(taker, voters) + 2 {
            return None;
        }
        let kept = voters.iter().copied().filter(|node| *node != giver);
        Some(kept.chain([taker]).collect())
    }

    /// Number of voters in the node's domain, including the node itself.
    fn neighbours(&self, node: NodeId, voters: &BTreeSet<NodeId>) -> usize {
        let domain = self.domains.domain(node);
        let is_inside = |voter: &&NodeId| self.domains.domain(**voter) == domain;
        voters.iter().filter(is_inside).count()
    }

    fn is_draining(&self, node: NodeId) -> bool {
        self.image.broker(node).is_some_and(|one| one.draining)
    }
}
