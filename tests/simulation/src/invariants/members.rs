//! Which replicas are in sync or eligible, and why.
//!
//! - R2: every running member of isr ∪ elr has all committed records: written(r) >= the highest high
//!   watermark that any replica ever had, and the same batch there.
//! - R5: while the leader of the newest epoch has enough in-sync replicas, its high watermark waits for every replica
//!   that the controller considers complete: |isr(l)| >= min => maximal(l) ⊇ isr ∪ elr.
//! - R10: the rules of `partition_change::check_image` hold after every entry of the metadata log; and a
//!   partition never forgets its last complete replicas: isr = elr = ∅ => last_known_elr ≠ ∅.
//! - R11: a replica joins an ISR only under the broker epoch with which its leader proposed it. With that broker epoch
//!   it has reported, in the current leader epoch, a log end past the start of the epoch.
//! - R12: after a power failure, a replica of a `replicated` topic is neither in sync nor eligible when the next
//!   incarnation of its broker is registered.

use std::collections::BTreeSet;

use highwater_cluster::metadata::image::{BrokerImage, ClusterImage, PartitionImage};
use highwater_cluster::placement::reassignment::origin_of;
use highwater_cluster::replication::leader::PartitionLeader;
use highwater_cluster::replication::partition_change::check_image;
use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use highwater_protocol::messages::{FetchRequest, IsrProposal};
use highwater_replica::key::Key;
use highwater_storage::Durability;

use super::Oracle;
use crate::cluster::{partition_in, partitions};
use crate::node::number_of;

impl Oracle {
    /// A follower reports its progress.
    pub(crate) fn on_progress(&mut self, node: usize, request: &FetchRequest) {
        let Some(replica) = &request.replica else {
            return;
        };
        for (key, fetch) in super::sessions::partitions(request) {
            let written = match self.durability.get(&key) {
                Some(Durability::Replicated) => Some(fetch.offset),
                _ => fetch.durable_end,
            };
            let epoch = fetch.leader_epoch.map_or(0, LeaderEpoch::get);
            let epochs = self.truth(key).reported.entry((node, epoch)).or_default();
            let best = epochs.entry(replica.broker_epoch).or_default();
            *best = (*best).max(written.map_or(0, Offset::get));
        }
    }

    /// A leader proposes an ISR.
    pub(crate) fn on_proposed(&mut self, key: Key, proposal: &IsrProposal) {
        let basis = (proposal.leader_epoch.get(), proposal.partition_epoch);
        let proposals = self.truth(key).proposals.entry(basis).or_default();
        if !proposals.contains(proposal) {
            proposals.push(proposal.clone());
        }
    }

    /// Checks the replica lists in the metadata after an entry.
    pub(super) fn check_members(&mut self, before: &ClusterImage, after: &ClusterImage) {
        if let Err(rule) = check_image(after) {
            self.broken("R10", rule.to_string());
        }
        for (key, _, now) in partitions(after) {
            let was = partition_in(before, key);
            let Some(was) = was.filter(|was| *was != now) else {
                continue;
            };
            let nobody = now.isr.is_empty() && now.elr.is_empty();
            if nobody && now.last_known_elr.is_empty() {
                self.broken("R10", format!("nobody is remembered: {now:?}"));
            }
            self.check_joined(after, key, was, now);
        }
    }

    fn check_joined(
        &mut self,
        image: &ClusterImage,
        key: Key,
        was: &PartitionImage,
        now: &PartitionImage,
    ) {
        if now.recovering && now.leader_epoch != was.leader_epoch {
            return;
        }
        let epoch = was.leader_epoch.get();
        for node in now.isr.iter().filter(|node| !was.isr.contains(node)) {
            // The replica was elected from the ELR because no in-sync replica was left.
            let was_eligible = was.elr.contains(node)
                && now.leader == Some(*node)
                && now.leader_epoch > was.leader_epoch;
            // The replica is the only copy, except for those that a move is still filling.
            let was_last =
                was.isr.is_empty() && was.elr.is_empty() && was.last_known_elr == [*node];
            let is_only =
                was.replicas == [*node] || (was_last && origin_of(was).all(|id| id == *node));
            if was_eligible || is_only {
                continue;
            }
            let registration = image.broker(*node).and_then(BrokerImage::epoch);
            let truth = self.truth(key);
            let start = truth.epoch_starts.get(&epoch).copied().unwrap_or(0);
            let reported = truth.reported.get(&(number_of(*node), epoch));
            let proved = reported
                .zip(registration)
                .and_then(|(reported, registration)| reported.get(&registration).copied());
            let basis = (epoch, was.partition_epoch);
            let proposals = truth.proposals.get(&basis).into_iter().flatten();
            let is_proposed = proposals
                .flat_map(|proposal| &proposal.isr)
                .any(|member| member.node_id == *node && Some(member.broker_epoch) == registration);
            if !is_proposed {
                let what = format!(
                    "{node} joins in epoch {epoch} as {registration:?}, under which nobody proposed it"
                );
                self.broken("R11", what);
            } else if proved.is_none_or(|end| end < start) {
                let what = format!(
                    "{node} joins in epoch {epoch} that begins at {start}, with {proved:?} reported under {registration:?}"
                );
                self.broken("R11", what);
            }
        }
    }

    /// Checks the replicas of a broker after a new incarnation was registered.
    pub(super) fn check_registered(&mut self, image: &ClusterImage, node: NodeId, life: u64) {
        let number = number_of(node);
        let before = self.registered.insert(number, life).unwrap_or(0);
        let mut lives = self.power_losses.get(&number).into_iter().flatten();
        if !lives.any(|ended| (before..life).contains(ended)) {
            return;
        }
        for (key, _, partition) in partitions(image) {
            let counts = partition.isr.contains(&node) || partition.elr.contains(&node);
            if counts && self.durability.get(&key) == Some(&Durability::Replicated) {
                let what = format!("{node} lost its power and counts as complete: {partition:?}");
                self.broken("R12", what);
            }
        }
    }

    /// Checks that a member is complete, if its registered incarnation is running.
    pub(crate) fn check_complete(&mut self, key: Key, node: NodeId) {
        if let Some(lack) = self.lack_of(key, number_of(node)) {
            self.broken("R2", format!("{node} counts as complete with {lack}"));
        }
    }

    /// What a replica has, if it lacks committed records.
    pub(super) fn lack_of(&self, key: Key, node: usize) -> Option<String> {
        let durability = self.durability_of(key);
        let truth = self.truths.get(&key)?;
        let high_watermark = truth.high_watermark;
        let committed = truth.committed.values().next_back();
        if truth.is_unclean || high_watermark == 0 {
            return None;
        }
        let shadow = self.shadows.get(&(node, key));
        let (written, start) =
            shadow.map_or((0, 0), |shadow| (shadow.written(durability), shadow.start));
        let has_last = shadow.is_some_and(|shadow| {
            start >= high_watermark
                || committed.is_none_or(|fact| shadow.ending_at(fact.next) == Some(fact))
        });
        (written < high_watermark || !has_last)
            .then(|| format!("{written} of {high_watermark} (durability {durability:?})"))
    }

    /// Checks that the high watermark of the newest leader waits for all complete replicas.
    pub(crate) fn check_superset(
        &mut self,
        leader: &PartitionLeader,
        now: &PartitionImage,
        isr_min: usize,
    ) {
        if leader.epoch() != now.leader_epoch || leader.isr().len() < isr_min {
            return;
        }
        let counted: BTreeSet<NodeId> = leader.maximal_isr().collect();
        let mut complete = now.isr.iter().chain(&now.elr);
        if let Some(node) = complete.find(|node| !counted.contains(node)) {
            let what = format!("the leader counts {counted:?} and not {node} of {now:?}");
            self.broken("R5", what);
        }
    }

    /// The broker epoch in the metadata.
    pub(crate) fn registration(image: &ClusterImage, node: NodeId) -> Option<BrokerEpoch> {
        image.broker(node).and_then(BrokerImage::epoch)
    }
}
