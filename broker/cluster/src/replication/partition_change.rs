//! One change of one partition: its replicas, in-sync replicas, eligible replicas and leader.
//!
//! Every decision of the controller about a partition goes through [`PartitionChange`], so that the rules are
//! in one place:
//!
//! - `partition_epoch` grows with every change; `leader_epoch` grows with every change of the leader, with
//!   every removal of a replica, with an unclean election, before a replica is recreated empty, and when the topic
//!   becomes `synced`.
//! - While fewer replicas are in sync than `min.insync.replicas`, nothing commits. So every replica that was
//!   in sync when that began stays complete, and moves to the ELR when it leaves the ISR (KIP-966). As soon
//!   as enough replicas are in sync again the ELR is emptied, because its members now fall behind.
//! - Only a complete replica (one that has all committed records) is elected. The one exception is an unclean
//!   election, which an operator must ask for.
//! - One disk may be wrong, so a member of the ELR is elected only after its log was compared with the others, or if it is
//!   the only one (`controller/active/empty_isr.rs`).
//! - A running broker may have led the partition a moment ago, and may not know yet that it was replaced. While it is in
//!   the ISR, its successor commits nothing without it. So a move hands the leadership over first, and removes in-sync
//!   replicas only when the leader has confirmed that they follow it.

use std::collections::BTreeSet;

use highwater_protocol::ids::{LeaderEpoch, NodeId};

use crate::metadata::image::{ClusterImage, PartitionImage};
use crate::mutant::{Mutant, mutate};

/// An unclean election raises the leader epoch by this much. A replica that returns after the recovery has ended still sees
/// from its own last epoch that it has missed one.
pub const UNCLEAN_EPOCH_STEP: u32 = 1000;

/// Which brokers are active, and which are shutting down.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standings {
    active: BTreeSet<NodeId>,
    leaving: BTreeSet<NodeId>,
}

impl Standings {
    /// Takes the standings from the cluster image.
    #[must_use]
    pub fn of(image: &ClusterImage) -> Self {
        let mut standings = Self::default();
        for (id, broker) in image.brokers() {
            if broker.is_active() {
                standings.active.insert(id);
            } else if broker.registration.is_some() && !broker.fenced {
                standings.leaving.insert(id);
            }
        }
        standings
    }

    /// The same, with `node` fenced or gone.
    #[must_use]
    pub fn without(mut self, node: NodeId) -> Self {
        self.active.remove(&node);
        self.leaving.remove(&node);
        self
    }

    /// The same, with `node` active.
    #[must_use]
    pub fn with_active(mut self, node: NodeId) -> Self {
        self.leaving.remove(&node);
        self.active.insert(node);
        self
    }

    /// The same, with `node` shutting down.
    #[must_use]
    pub fn with_leaving(mut self, node: NodeId) -> Self {
        self.active.remove(&node);
        self.leaving.insert(node);
        self
    }

    /// Registered, unfenced and not shutting down: may be elected and join an ISR.
    #[must_use]
    pub fn is_active(&self, node: NodeId) -> bool {
        self.active.contains(&node)
    }

    /// Active, or shutting down but still running: may go on leading while no other replica can.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        self.is_active(node) || self.leaving.contains(&node)
    }
}

/// The leader that a change prefers. Except with `Unclean`, only a complete replica is elected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Election {
    /// The current leader while it is valid; otherwise the first active in-sync replica in replica order;
    /// with an empty ISR, the first active member of the ELR that needs no comparison.
    #[default]
    Keep,
    /// The first replica, if it is in sync and active; otherwise as `Keep`.
    Preferred,
    /// This node, if it is in sync and active; otherwise as `Keep`.
    Node(NodeId),
    /// As `Keep`; but a leader that is alone in the ISR is replaced by the first active member of the ELR, and stays in sync.
    /// Where logs are compared this is `Keep`, and the successor has to join the ISR first.
    Successor,
    /// No leader, although replicas are in sync: they make way for the ELR (`controller/active/healthy_sets.rs`).
    Nobody,
    /// With an empty ISR: this member of the ELR, which a comparison of the logs has chosen.
    Compared(NodeId),
    /// If no complete replica can lead: this replica, in sync or not. Committed records may be lost.
    Unclean(NodeId),
}

/// Builder for a change of a partition.
#[derive(Debug, Clone)]
pub struct PartitionChange<'a> {
    before: &'a PartitionImage,
    isr_min: usize,
    standings: &'a Standings,
    isr: Vec<NodeId>,
    replicas: Vec<NodeId>,
    adding: Vec<NodeId>,
    removing: Vec<NodeId>,
    lost: BTreeSet<NodeId>,
    unproven: BTreeSet<NodeId>,
    readmitted: Option<NodeId>,
    election: Election,
    is_recovered: bool,
    is_forced: bool,
    is_confirmed: bool,
    begins_epoch: bool,
}

impl<'a> PartitionChange<'a> {
    /// Starts from the current state, without any change. `isr_min` is the topic's `min.insync.replicas`.
    #[must_use]
    pub fn new(before: &'a PartitionImage, isr_min: u16, standings: &'a Standings) -> Self {
        Self {
            before,
            // With a minimum of 0, an empty ISR could commit.
            isr_min: usize::from(isr_min.max(1)),
            standings,
            isr: before.isr.clone(),
            replicas: before.replicas.clone(),
            adding: before.adding.clone(),
            removing: before.removing.clone(),
            lost: BTreeSet::new(),
            unproven: before.unproven.iter().copied().collect(),
            readmitted: None,
            election: Election::Keep,
            is_recovered: false,
            is_forced: false,
            is_confirmed: false,
            begins_epoch: false,
        }
    }

    /// Sets the in-sync replicas.
    #[must_use]
    pub fn isr(mut self, isr: impl IntoIterator<Item = NodeId>) -> Self {
        self.isr = isr.into_iter().collect();
        self
    }

    /// Removes `node` from the ISR. It stays eligible if too few in-sync replicas remain.
    #[must_use]
    pub fn out_of_sync(mut self, node: NodeId) -> Self {
        self.isr.retain(|member| *member != node);
        self
    }

    /// Marks `node` as a replica that may have lost records: it is neither in sync nor eligible until it has
    /// caught up again.
    #[must_use]
    pub fn lost(mut self, node: NodeId) -> Self {
        self.lost.insert(node);
        self
    }

    /// Marks `node` as unproven while it is in the ELR: it should be complete, but nothing shows that its disk is right.
    #[must_use]
    pub fn unproven(mut self, node: NodeId) -> Self {
        self.unproven.insert(node);
        self
    }

    /// Treats `node` as complete because no better replica is left: see the only copy of a partition in
    /// [`register_broker`](crate::controller::register_broker).
    #[must_use]
    pub fn readmitted(mut self, node: NodeId) -> Self {
        self.readmitted = Some(node);
        self
    }

    /// Sets the replicas. A move is still filling those in `adding`, and will remove those in `removing`.
    #[must_use]
    pub fn replicas(
        mut self,
        replicas: Vec<NodeId>,
        adding: Vec<NodeId>,
        removing: Vec<NodeId>,
    ) -> Self {
        self.replicas = replicas;
        self.adding = adding;
        self.removing = removing;
        self
    }

    /// Sets the preferred leader.
    #[must_use]
    pub fn election(mut self, election: Election) -> Self {
        self.election = election;
        self
    }

    /// Ends the recovery from an unclean election.
    #[must_use]
    pub fn recovered(mut self) -> Self {
        self.is_recovered = true;
        self
    }

    /// Makes a new partition epoch even if nothing else changes, so that proposals based on the old one are
    /// refused as stale.
    #[must_use]
    pub fn forced(mut self) -> Self {
        self.is_forced = true;
        self
    }

    /// The leader has proposed this change, and so confirms that no replica which a move removes still acts as the leader.
    #[must_use]
    pub fn confirmed(mut self) -> Self {
        self.is_confirmed = true;
        self
    }

    /// Begins a new leader epoch even if the leader stays: progress that replicas proved in the old epoch
    /// does not count any more.
    #[must_use]
    pub fn new_leader_epoch(mut self) -> Self {
        self.begins_epoch = true;
        self
    }

    /// The partition after the change; `None` if nothing changes.
    #[must_use]
    pub fn build(mut self) -> Option<PartitionImage> {
        let lost = std::mem::take(&mut self.lost);
        self.isr.retain(|node| !lost.contains(node));
        self.keep_dropped();
        self.isr = in_order(&self.replicas, |node| self.isr.contains(&node));
        self.complete_move();

        let before = self.before;
        let was_complete = |node: NodeId| before.isr.contains(&node) || before.elr.contains(&node);
        let complete: BTreeSet<NodeId> = self
            .replicas
            .iter()
            .copied()
            .filter(|node| was_complete(*node) && !lost.contains(node))
            .chain(self.readmitted)
            .collect();
        let elected = self.elect(&complete, &lost);
        let isr = elected.isr;
        let (elr, last_known_elr) = if isr.len() >= self.isr_min || elected.is_unclean {
            // After an unclean election no other replica is complete: the new leader's log is the reference.
            (Vec::new(), Vec::new())
        } else {
            let elr = in_order(&self.replicas, |node| {
                complete.contains(&node) && !isr.contains(&node)
            });
            let last_known = in_order(&self.replicas, |node| {
                (before.last_known_elr.contains(&node) || was_complete(node))
                    && !isr.contains(&node)
                    && !elr.contains(&node)
            });
            (elr, last_known)
        };
        let loses_replica = before
            .replicas
            .iter()
            .any(|node| !self.replicas.contains(node));
        let new_leader_epoch = elected.leader != before.leader
            || loses_replica
            || elected.is_unclean
            || self.begins_epoch;
        let mut after = PartitionImage {
            tier: before.tier.clone(),
            partition_epoch: before.partition_epoch,
            leader: elected.leader,
            leader_epoch: before.leader_epoch,
            recovering: elected.is_unclean || (before.recovering && !self.is_recovered),
            replicas: self.replicas,
            isr,
            unproven: in_order(&elr, |node| self.unproven.contains(&node)),
            elr,
            last_known_elr,
            adding: self.adding,
            removing: self.removing,
        };
        if after == *before && !self.is_forced && !new_leader_epoch {
            return None;
        }
        after.partition_epoch = before.partition_epoch.saturating_add(1);
        if new_leader_epoch {
            let step = if elected.is_unclean {
                UNCLEAN_EPOCH_STEP
            } else {
                1
            };
            after.leader_epoch = LeaderEpoch::new(before.leader_epoch.get().saturating_add(step));
        }
        debug_assert_eq!(check(&after, self.isr_min), Ok(()));
        Some(after)
    }

    /// In-sync replicas that the new list omits leave like those of any move. One that a cancelled or replaced move had added
    /// is then in both `adding` and `removing`: it belongs neither to the origin of the move nor to its target.
    fn keep_dropped(&mut self) {
        for node in &self.isr {
            if self.before.isr.contains(node)
                && !self.replicas.contains(node)
                && self.standings.is_up(*node)
            {
                self.replicas.push(*node);
                self.removing.push(*node);
                if self.before.adding.contains(node) {
                    self.adding.push(*node);
                }
            }
        }
    }

    /// Completes a move once all added replicas are in sync, at least `isr_min` of the remaining replicas
    /// are, and one of those can lead. Not before, so that a move never removes a copy that is needed.
    ///
    /// Until the leader that stays has confirmed the handover, the move only elects it.
    fn complete_move(&mut self) {
        if (self.adding.is_empty() && self.removing.is_empty())
            || !can_do_without(&self.removing, &self.adding, &self.isr, self.isr_min)
        {
            return;
        }
        let target = in_order(&self.replicas, |node| !self.removing.contains(&node));
        let in_sync = in_order(&target, |node| self.isr.contains(&node));
        let Some(leader) = self.choose(&in_sync) else {
            return;
        };
        let may_still_lead = |node: &NodeId| {
            self.removing.contains(node)
                && self.standings.is_up(*node)
                && (!self.is_confirmed || self.before.leader == Some(*node))
        };
        if mutate!(self.isr.iter().any(may_still_lead), MoveDropsFormerLeader => false) {
            self.election = Election::Node(leader);
            return;
        }
        self.replicas = target;
        self.isr = in_sync;
        self.adding = Vec::new();
        self.removing = Vec::new();
    }

    /// The active one among these in-sync replicas that the change prefers as the leader.
    fn choose(&self, in_sync: &[NodeId]) -> Option<NodeId> {
        let wanted = match self.election {
            Election::Preferred => self.replicas.first().copied(),
            Election::Node(node) => Some(node),
            Election::Keep
            | Election::Successor
            | Election::Nobody
            | Election::Compared(_)
            | Election::Unclean(_) => None,
        };
        let candidates = wanted.iter().chain(&self.before.leader).chain(in_sync);
        candidates
            .copied()
            .find(|node| in_sync.contains(node) && self.standings.is_active(*node))
    }

    fn elect(&self, complete: &BTreeSet<NodeId>, lost: &BTreeSet<NodeId>) -> Elected {
        let leader = self.before.leader;
        let may_lead =
            |node: NodeId| complete.len() == 1 || self.election == Election::Compared(node);
        let eligible = self.replicas.iter().copied().find(|node| {
            complete.contains(node) && self.standings.is_active(*node) && may_lead(*node)
        });
        if self.election == Election::Successor
            && leader.is_some_and(|leader| self.isr == [leader])
            && let Some(successor) = eligible
        {
            return Elected {
                leader: eligible,
                isr: in_order(&self.replicas, |node| {
                    node == successor || Some(node) == leader
                }),
                is_unclean: false,
            };
        }
        let in_sync = self
            .choose(&self.isr)
            // A leader that is shutting down goes on until another replica can take over.
            .or_else(|| {
                leader.filter(|node| self.isr.contains(node) && self.standings.is_up(*node))
            })
            .filter(|_| self.election != Election::Nobody);
        if in_sync.is_some() || !self.isr.is_empty() {
            return Elected {
                leader: in_sync,
                isr: self.isr.clone(),
                is_unclean: false,
            };
        }
        if let Some(node) = eligible {
            return Elected {
                leader: Some(node),
                isr: vec![node],
                is_unclean: false,
            };
        }
        match self.election {
            Election::Unclean(node)
                if self.replicas.contains(&node)
                    && self.standings.is_active(node)
                    && !lost.contains(&node) =>
            {
                Elected {
                    leader: Some(node),
                    isr: vec![node],
                    is_unclean: true,
                }
            }
            _ => Elected {
                leader: None,
                isr: Vec::new(),
                is_unclean: false,
            },
        }
    }
}

/// Whether the replicas that a move keeps can do without the others: all that it adds are in sync, and `isr_min` overall.
pub(crate) fn can_do_without(
    removing: &[NodeId],
    adding: &[NodeId],
    isr: &[NodeId],
    isr_min: usize,
) -> bool {
    let stays = |node: &&NodeId| !removing.contains(node);
    adding.iter().filter(stays).all(|node| isr.contains(node))
        && isr.iter().filter(stays).count() >= isr_min.max(1)
}

#[derive(Debug)]
struct Elected {
    leader: Option<NodeId>,
    isr: Vec<NodeId>,
    is_unclean: bool,
}

/// The replicas for which `keep` is true, in replica order, which every list of a partition has.
fn in_order(replicas: &[NodeId], keep: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    replicas
        .iter()
        .copied()
        .filter(|node| keep(*node))
        .collect()
}

/// A rule about a partition's replicas that is broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BrokenRule {
    /// A list has a node twice.
    #[error("a node is listed twice")]
    Twice,
    /// A list has a node that is not a replica.
    #[error("a node is listed that is no replica")]
    NoReplica,
    /// Two lists that exclude each other have a node in common.
    #[error("a node is in two of ISR, ELR and last known ELR")]
    Overlap,
    /// The ELR is not empty although enough replicas are in sync.
    #[error("the ELR is not empty though enough replicas are in sync")]
    NeedlessElr,
    /// A replica is marked as unproven, but is not in the ELR.
    #[error("an unproven replica is not in the ELR")]
    UnprovenNotEligible,
    /// The leader is not in the ISR.
    #[error("the leader is not in the ISR")]
    LeaderNotInSync,
    /// The partition is recovering from an unclean election, but has several in-sync replicas.
    #[error("several replicas are in sync while the partition recovers from an unclean election")]
    RecoveringTogether,
    /// A fenced or unknown broker is in the ISR.
    #[error("a broker that is fenced or gone is in the ISR")]
    FencedInSync,
}

/// Checks the rules that every partition must satisfy at any time: the ISR and the ELR consist of replicas
/// and are disjoint; the ELR is empty if `isr_min` replicas are in sync; the leader is in the ISR.
///
/// # Errors
/// The rule that is broken.
pub fn check(partition: &PartitionImage, isr_min: usize) -> Result<(), BrokenRule> {
    let lists = [
        &partition.replicas,
        &partition.isr,
        &partition.elr,
        &partition.unproven,
        &partition.last_known_elr,
        &partition.adding,
        &partition.removing,
    ];
    for list in lists {
        let distinct: BTreeSet<_> = list.iter().collect();
        if distinct.len() != list.len() {
            return Err(BrokenRule::Twice);
        }
        if list.iter().any(|node| !partition.replicas.contains(node)) {
            return Err(BrokenRule::NoReplica);
        }
    }
    let overlap = |one: &[NodeId], other: &[NodeId]| one.iter().any(|node| other.contains(node));
    if overlap(&partition.isr, &partition.elr)
        || overlap(&partition.isr, &partition.last_known_elr)
        || overlap(&partition.elr, &partition.last_known_elr)
    {
        return Err(BrokenRule::Overlap);
    }
    if partition.isr.len() >= isr_min.max(1) && !partition.elr.is_empty() {
        return Err(BrokenRule::NeedlessElr);
    }
    if partition
        .unproven
        .iter()
        .any(|node| !partition.elr.contains(node))
    {
        return Err(BrokenRule::UnprovenNotEligible);
    }
    if partition
        .leader
        .is_some_and(|leader| !partition.isr.contains(&leader))
    {
        return Err(BrokenRule::LeaderNotInSync);
    }
    if partition.recovering && partition.isr.len() > 1 {
        return Err(BrokenRule::RecoveringTogether);
    }
    Ok(())
}

/// Runs [`check`] for every partition, and checks that no fenced or unknown broker is in an ISR.
///
/// # Errors
/// The rule that is broken.
#[cfg(any(test, feature = "testing"))]
pub fn check_image(image: &ClusterImage) -> Result<(), BrokenRule> {
    let standings = Standings::of(image);
    for topic in image.topics() {
        for partition in &topic.partitions {
            check(partition, usize::from(topic.isr_min))?;
            if partition.isr.iter().any(|node| !standings.is_up(*node)) {
                return Err(BrokenRule::FencedInSync);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "partition_change_tests.rs"]
mod tests;
