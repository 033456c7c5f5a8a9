//! The members of the metadata quorum: learners, and voters among them.
//!
//! Every node of the cluster learns the log. The controller aims at an odd number of voters, because one more makes a majority
//! larger without making anything safer. The number can be even after an operator has added or removed a voter. Voters are added in
//! one step up to the wanted number, and a voter that is absent for `heal.after` is replaced by a node that is up.
//!
//! Votes are spread over the racks, so that the quorum outlives any one of three or more. A node that is drained gives up its vote
//! after its last replica, and the quorum becomes that of a cluster without it: three voters become one if only two nodes stay.

mod voter_choice;

use std::collections::BTreeSet;

use highwater_protocol::ids::NodeId;

use self::voter_choice::VoterCandidates;
use crate::metadata::image::ClusterImage;
use crate::placement::drain::is_drained;

/// The current members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// The nodes that vote.
    pub voters: BTreeSet<NodeId>,
    /// The nodes that only learn.
    pub learners: BTreeSet<NodeId>,
}

/// The changes to make, in this order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MembersPlan {
    /// Nodes to add as learners.
    pub learn: Vec<NodeId>,
    /// The new set of voters, if it changes.
    pub voters: Option<BTreeSet<NodeId>>,
    /// Nodes to remove, because they do not belong to the cluster any more. None of them votes.
    pub remove: Vec<NodeId>,
}

/// What the controller knows about the nodes beyond the metadata.
#[derive(Debug, Clone)]
pub struct Outlook {
    /// The node that leads the quorum.
    pub controller: NodeId,
    /// The wanted number of voters, if there are that many nodes.
    pub voters_wanted: usize,
    /// Nodes that get no new vote for now.
    pub passed_over: BTreeSet<NodeId>,
    /// Nodes that have been absent for so long that they are replaced as voters.
    pub lost: BTreeSet<NodeId>,
    /// Nodes that have been active for a while. Only among these does a vote move for the sake of racks.
    pub settled: BTreeSet<NodeId>,
}

/// Plans the members of the quorum.
///
/// `keeps_up`: whether the leader of the quorum has seen for a while that the node stores the log as it grows; the node's
/// own report is no reason to trust it with a vote.
#[must_use]
pub fn plan_members(
    image: &ClusterImage,
    members: &Members,
    outlook: &Outlook,
    keeps_up: impl Fn(NodeId) -> bool,
) -> MembersPlan {
    let voters = &members.voters;
    let known: BTreeSet<NodeId> = voters.union(&members.learners).copied().collect();
    let nodes = || image.brokers().map(|(node, _)| node);
    let learn = nodes().filter(|node| !known.contains(node)).collect();
    let drained: BTreeSet<NodeId> = nodes().filter(|node| is_drained(image, *node)).collect();
    let working = image
        .brokers()
        .filter(|(node, broker)| broker.is_active() && known.contains(node) && keeps_up(*node))
        .map(|(node, _)| node)
        .collect();
    let candidates = VoterCandidates::new(image, outlook.controller, working, |node| {
        !drained.contains(&node) && !outlook.passed_over.contains(&node)
    });
    let wanted = without_drained(image, voters, &drained, outlook, &candidates)
        .or_else(|| replenished(image, voters, outlook, &candidates))
        .or_else(|| candidates.spread(voters, |node| outlook.settled.contains(&node)));
    let voters_after = wanted.as_ref().unwrap_or(voters);
    let remove = known
        .iter()
        .copied()
        .filter(|node| image.was_removed(*node) && !voters_after.contains(node))
        .collect();
    MembersPlan {
        learn,
        voters: wanted,
        remove,
    }
}

/// The voters after those that are drained have given up their votes; `None` if there are none, or they must wait.
///
/// The size follows from the nodes that stay, not from those that work now: a learner that restarts must not turn three
/// voters into one.
fn without_drained(
    image: &ClusterImage,
    voters: &BTreeSet<NodeId>,
    drained: &BTreeSet<NodeId>,
    outlook: &Outlook,
    candidates: &VoterCandidates<'_>,
) -> Option<BTreeSet<NodeId>> {
    if voters.is_disjoint(drained) {
        return None;
    }
    let staying: BTreeSet<NodeId> = image
        .brokers()
        .filter(|(_, broker)| broker.registration.is_some())
        .map(|(node, _)| node)
        .filter(|node| !drained.contains(node) && !outlook.lost.contains(node))
        .collect();
    // An operator may have given out more votes than the setting asks for.
    let size = voters_of(staying.len(), outlook.voters_wanted.max(voters.len()));
    candidates.resized(voters.intersection(&staying).copied().collect(), size)
}

/// The voters after vacancies are filled, and lost and removed nodes are replaced; `None` if that changes nothing.
fn replenished(
    image: &ClusterImage,
    voters: &BTreeSet<NodeId>,
    outlook: &Outlook,
    candidates: &VoterCandidates<'_>,
) -> Option<BTreeSet<NodeId>> {
    let mut wanted = voters.clone();
    wanted.retain(|node| !image.was_removed(*node) && !outlook.lost.contains(node));
    let target = voters_of(
        wanted.len() + candidates.spare(&wanted),
        outlook.voters_wanted,
    );
    candidates.fill(&mut wanted, target);
    // A drain may take long, and until it ends the node lets the quorum survive one more failure.
    if wanted.len().is_multiple_of(2) && wanted.len() < outlook.voters_wanted {
        let odd = wanted.len() + 1;
        candidates.fill(&mut wanted, odd);
    }
    // A lost voter that cannot be replaced stays a voter, because fewer voters would be no safer. A removed
    // node cannot stay.
    for node in voters {
        if wanted.len() >= target && wanted.len() % 2 == 1 {
            break;
        }
        if !image.was_removed(*node) {
            wanted.insert(*node);
        }
    }
    (wanted != *voters && !wanted.is_empty()).then_some(wanted)
}

/// Number of voters among `nodes` nodes: as many as wanted, but always odd and at least 1.
#[must_use]
pub fn voters_of(nodes: usize, voters_wanted: usize) -> usize {
    let number = voters_wanted.min(nodes);
    if number % 2 == 1 {
        number
    } else {
        number.saturating_sub(1).max(1)
    }
}

#[cfg(test)]
mod tests;
