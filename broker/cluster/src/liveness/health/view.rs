//! The check results about all links and disks of a cluster. What no broker has reported counts as sound.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::NodeId;

use super::Condition;

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthView {
    disks: BTreeMap<NodeId, Condition>,
    /// By the broker that calls, and then the one that is called.
    calls: BTreeMap<(NodeId, NodeId), Condition>,
}

impl HealthView {
    /// Adds the check result of a broker about its disk.
    pub fn set_disk(&mut self, node: NodeId, condition: Condition) {
        if condition != Condition::Sound {
            self.disks.insert(node, condition);
        }
    }

    /// Adds the check result of the broker `from` about its calls to another one.
    pub fn set_calls(&mut self, from: NodeId, to: NodeId, condition: Condition) {
        if condition != Condition::Sound {
            self.calls.insert((from, to), condition);
        }
    }

    /// The disks that are not sound.
    pub fn troubled_disks(&self) -> impl Iterator<Item = (NodeId, Condition)> + '_ {
        self.disks
            .iter()
            .map(|(node, condition)| (*node, *condition))
    }

    /// The links that are not sound, each as the broker that calls and the one that is called.
    pub fn troubled_calls(&self) -> impl Iterator<Item = (NodeId, NodeId, Condition)> + '_ {
        let calls = self.calls.iter();
        calls.map(|((from, to), condition)| (*from, *to, *condition))
    }

    /// The brokers that have such a disk, or are at an end of such a link.
    pub fn troubled_nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        let ends = self.calls.keys().flat_map(|(from, to)| [*from, *to]);
        let nodes: BTreeSet<NodeId> = ends.chain(self.disks.keys().copied()).collect();
        nodes.into_iter()
    }

    /// The worst condition among the disks of some brokers and the links between them.
    #[must_use]
    pub fn worst_among(&self, counts: impl Fn(NodeId) -> bool) -> Condition {
        let disks = self.troubled_disks().filter(|(node, _)| counts(*node));
        let calls = self.troubled_calls();
        let calls = calls.filter(|(from, to, _)| counts(*from) && counts(*to));
        let conditions = disks
            .map(|(_, one)| one)
            .chain(calls.map(|(_, _, one)| one));
        conditions.max().unwrap_or(Condition::Sound)
    }

    /// The condition of a broker's disk.
    #[must_use]
    pub fn disk(&self, node: NodeId) -> Condition {
        self.disks.get(&node).copied().unwrap_or(Condition::Sound)
    }

    /// The condition of the calls of one broker to another.
    #[must_use]
    pub fn calls(&self, from: NodeId, to: NodeId) -> Condition {
        let condition = self.calls.get(&(from, to));
        condition.copied().unwrap_or(Condition::Sound)
    }

    /// The condition of the link between two brokers, in its worse direction.
    #[must_use]
    pub fn link(&self, one: NodeId, other: NodeId) -> Condition {
        self.calls(one, other).max(self.calls(other, one))
    }

    /// How well `node` can work for the broker `of`: the worse of its disk and of the link between the two.
    #[must_use]
    pub fn partner(&self, of: NodeId, node: NodeId) -> Condition {
        self.disk(node).max(self.link(of, node))
    }
}

/// The condition of a healthy set of `needed` members, if the best are chosen: that of the worst among them. A set that has too few
/// members is down.
pub(crate) fn worst_of_best(members: impl Iterator<Item = Condition>, needed: usize) -> Condition {
    let mut members: Vec<Condition> = members.collect();
    members.sort_unstable();
    let last = members.get(needed.saturating_sub(1));
    last.copied().unwrap_or(Condition::Down)
}
