//! Changes of the in-sync replicas: the leader proposes, the controller decides (KIP-497, KIP-903).
//!
//! At most one proposal per partition is in flight. From the moment at which the leader makes it until it is
//! resolved, the high watermark waits for the committed in-sync replicas and for the proposed ones (the
//! maximal ISR, KIP-497). So whatever the controller decides, it never believes a replica in sync that the
//! high watermark did not wait for.
//!
//! If the response is lost, the outcome is unknown and the leader sends the same proposal again. It gives a
//! proposal up only on a definite "not applied", or when the metadata shows a later state of the partition.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch, NodeId, PartitionId};
use highwater_protocol::messages::{IsrDecision, IsrMember, IsrProposal};

use super::{PartitionLeader, PartitionView};
use crate::moment::Moment;
use crate::mutant::{Mutant, mutate};

/// A proposal that is not resolved yet.
#[derive(Debug, Clone)]
pub(super) struct Pending {
    isr: BTreeMap<NodeId, BrokerEpoch>,
    recovered: bool,
    step: Step,
    /// A response was lost: the controller may have applied the proposal, or may still do so.
    is_in_doubt: bool,
    /// Members of earlier proposals whose outcome is still unknown.
    doubted: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// To be sent, for the first time or again.
    ToSend,
    /// Sent; the response is outstanding.
    Sent,
    /// Refused because this leader is behind the controller: newer metadata will bring the current state. The
    /// proposal is sent again at the next tick in case no newer metadata comes.
    AwaitMetadata,
}

/// The outcome of a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlterOutcome {
    /// The controller decided, and this is the state afterwards.
    Changed {
        /// The leader epoch of the partition.
        leader_epoch: LeaderEpoch,
        /// The partition epoch after the decision.
        partition_epoch: u32,
        /// The in-sync replicas after the decision.
        isr: BTreeSet<NodeId>,
    },
    /// Not applied, and never will be: a member is not eligible.
    Ineligible,
    /// Not applied because this leader is behind the controller.
    Behind,
    /// The outcome is unknown.
    Unknown,
}

impl AlterOutcome {
    /// Reads the outcome from the controller's decision.
    #[must_use]
    pub fn of(decision: &IsrDecision) -> Self {
        match decision.error {
            ErrorCode::None => Self::Changed {
                leader_epoch: decision.leader_epoch,
                partition_epoch: decision.partition_epoch,
                isr: decision.isr.iter().copied().collect(),
            },
            ErrorCode::IneligibleReplica => Self::Ineligible,
            ErrorCode::StalePartitionEpoch
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::NotLeader
            | ErrorCode::InvalidRequest
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::StaleBrokerEpoch => Self::Behind,
            _ => Self::Unknown,
        }
    }
}

/// Whether this time between two ticks means that the process was suspended.
#[must_use]
pub const fn is_suspension(gap_ms: u64, lag_ms_max: u64) -> bool {
    gap_ms > lag_ms_max / 2
}

impl PartitionLeader {
    /// The maximal ISR: all replicas that are in sync, or would be if the proposal in flight were accepted.
    pub fn maximal_isr(&self) -> impl Iterator<Item = NodeId> + '_ {
        let proposed = self.pending.iter().flat_map(|pending| {
            pending
                .isr
                .keys()
                .chain(&pending.doubted)
                .filter(|node| !self.isr.contains(node))
        });
        let mut seen = BTreeSet::new();
        self.isr
            .iter()
            .chain(proposed)
            .copied()
            .filter(move |node| seen.insert(*node))
    }

    pub(super) fn is_in_maximal(&self, node: NodeId) -> bool {
        self.isr.contains(&node)
            || self.pending.as_ref().is_some_and(|pending| {
                pending.isr.contains_key(&node) || pending.doubted.contains(&node)
            })
    }

    pub(super) fn maximal_count(&self) -> usize {
        match &self.pending {
            None => self.isr.len(),
            Some(_) => self.maximal_isr().count(),
        }
    }

    /// Whether a proposal waits to be sent.
    #[must_use]
    pub fn has_proposal(&self) -> bool {
        self.pending
            .as_ref()
            .is_some_and(|pending| pending.step == Step::ToSend)
    }

    /// The proposal to send now, if there is one. It is not returned again before
    /// [`PartitionLeader::on_alter_outcome`] has reported its outcome.
    pub fn take_proposal(&mut self, partition: PartitionId) -> Option<IsrProposal> {
        let (leader_epoch, partition_epoch) = (self.epoch, self.partition_epoch);
        let pending = self.pending.as_mut()?;
        if pending.step != Step::ToSend {
            return None;
        }
        pending.step = Step::Sent;
        let isr = pending.isr.iter().map(|(node_id, broker_epoch)| IsrMember {
            node_id: *node_id,
            broker_epoch: *broker_epoch,
        });
        Some(IsrProposal {
            partition,
            leader_epoch,
            partition_epoch,
            isr: isr.collect(),
            recovered: pending.recovered,
        })
    }

    /// Handles the outcome of a proposal that was sent. It is ignored if newer metadata has resolved the proposal
    /// meanwhile.
    pub fn on_alter_outcome(
        &mut self,
        requested: &IsrProposal,
        outcome: AlterOutcome,
        now: Moment,
    ) {
        let is_this = requested.leader_epoch == self.epoch
            && requested.partition_epoch == self.partition_epoch
            && self
                .pending
                .as_ref()
                .is_some_and(|pending| pending.step == Step::Sent);
        if !is_this {
            return;
        }
        self.now = self.now.max(now);
        match outcome {
            AlterOutcome::Changed {
                leader_epoch,
                partition_epoch,
                isr,
            } if leader_epoch == self.epoch => {
                if partition_epoch > self.partition_epoch {
                    let recovered = self.pending.as_ref().is_some_and(|sent| sent.recovered);
                    self.recovering &= !recovered;
                    self.departure.is_due = false;
                    self.commit_isr(partition_epoch, isr);
                } else {
                    // The proposal was the current state already.
                    self.pending = None;
                }
            }
            AlterOutcome::Changed { .. } | AlterOutcome::Behind => {
                self.set_step(Step::AwaitMetadata);
            }
            AlterOutcome::Ineligible => {
                self.is_held = true;
                self.give_up();
            }
            AlterOutcome::Unknown => {
                mutate!(RollBackWhenUnknown => (self.is_held, self.pending) = (true, None));
                if let Some(pending) = &mut self.pending {
                    pending.is_in_doubt = true;
                }
                self.set_step(Step::ToSend);
            }
        }
        self.advance();
        self.propose();
        self.check();
    }

    /// Applies newer metadata of the same leader epoch: the state of the partition, the settings of its topic, the
    /// brokers of its replicas. A partition state that is older than the controller's last response is ignored.
    ///
    /// Nothing is committed before the whole image is applied. For example, a lower `min.insync.replicas` comes with
    /// the in-sync replicas that were decided under it, and must not commit anything with the earlier ones.
    pub fn on_image(&mut self, view: &PartitionView, now: Moment) {
        self.now = self.now.max(now);
        for (node, broker) in &view.replicas {
            if *node == self.node {
                self.own_broker = *broker;
            } else if let Some(follower) = self.followers.get_mut(node) {
                self.is_held &= follower.broker == *broker;
                follower.broker = *broker;
            }
        }
        self.written_means = view.written_means;
        if view.partition_epoch >= self.partition_epoch {
            // Every change of the minimum is a change of the partition.
            self.isr_min = view.isr_min;
            self.departure.clone_from(&view.departure);
        }
        if view.partition_epoch > self.partition_epoch {
            self.followers
                .retain(|node, _| view.replicas.contains_key(node));
            for (node, broker) in &view.replicas {
                if *node != self.node {
                    self.followers
                        .entry(*node)
                        .or_insert_with(|| super::Follower::new(*broker, None));
                }
            }
            self.recovering = view.recovering;
            self.is_held = false;
            self.commit_isr(view.partition_epoch, view.isr.clone());
        }
        self.advance();
        self.propose();
        self.check();
    }

    /// Time has passed. Must be called several times within `lag_ms_max`.
    pub fn on_tick(&mut self, now: Moment) {
        let gap = now.millis_since(self.last_tick);
        self.last_tick = now;
        self.now = self.now.max(now);
        if is_suspension(gap, self.lag_ms_max) {
            // This process was suspended, not its followers. It must not remove them for fetches that it
            // could not receive: a leader that wakes up would be left alone in the ISR.
            for follower in self.followers.values_mut() {
                follower.rebase(now);
            }
            return;
        }
        if self
            .pending
            .as_ref()
            .is_some_and(|pending| pending.step == Step::AwaitMetadata)
        {
            self.set_step(Step::ToSend);
        }
        (self.is_held, self.has_confirmed) = (false, false);
        self.shrink(true);
        self.advance();
        self.propose();
        self.check();
    }

    fn set_step(&mut self, step: Step) {
        if let Some(pending) = &mut self.pending {
            pending.step = step;
        }
    }

    fn commit_isr(&mut self, partition_epoch: u32, isr: BTreeSet<NodeId>) {
        for joined in isr.difference(&self.isr) {
            if let Some(follower) = self.followers.get_mut(joined) {
                follower.on_joined(self.now);
            }
        }
        for left in self.isr.difference(&isr) {
            if let Some(follower) = self.followers.get_mut(left) {
                follower.on_left();
            }
        }
        self.partition_epoch = partition_epoch;
        self.isr = isr;
        self.pending = None;
    }

    /// The controller refused the proposal for good. If an earlier copy of it may still be under way, only
    /// another change of the partition guarantees that the copy comes too late. So the leader proposes the
    /// current state, and until that is decided the high watermark goes on waiting for all members of the
    /// refused proposal.
    fn give_up(&mut self) {
        let Some(refused) = self.pending.take() else {
            return;
        };
        let mut doubted = refused.doubted;
        if refused.is_in_doubt {
            doubted.extend(refused.isr.into_keys());
        }
        if doubted.is_empty() {
            return;
        }
        let isr = self.isr.clone();
        self.start(isr, doubted);
    }

    pub(super) fn lags(&self, follower: &super::Follower) -> bool {
        !follower.is_caught_up(self.written_means, self.log_end, self.now, self.lag_ms_max)
    }

    /// Proposes to remove the followers that have lagged for too long, or whose link or disk holds the others up.
    pub(super) fn shrink(&mut self, counts_lag: bool) {
        if self.pending.is_some() || !self.isr.contains(&self.node) || self.holds_departure() {
            return;
        }
        let leaves = |node: &NodeId| {
            let follower = self.followers.get(node);
            let lags = counts_lag && follower.is_some_and(|follower| self.lags(follower));
            (lags || self.is_burden(*node)) && !self.may_still_lead(*node)
        };
        if !self.isr.iter().any(leaves) {
            return;
        }
        let kept = self.isr.iter().copied().filter(|node| !leaves(node));
        let kept = kept.collect();
        self.start(kept, BTreeSet::new());
    }

    /// Proposes to add all followers that may join. If a move waits for its confirmation, the present state will do.
    pub(super) fn propose(&mut self) {
        if self.pending.is_some() || self.is_held || !self.isr.contains(&self.node) {
            return;
        }
        if self.holds_departure() {
            return;
        }
        let confirms = self.departure.is_due && self.own_broker.is_active && !self.has_confirmed;
        self.has_confirmed |= confirms;
        let mut isr = confirms.then(|| self.isr.clone());
        for (node, follower) in &self.followers {
            if !self.isr.contains(node) && self.may_join(follower) && self.is_welcome(*node) {
                isr.get_or_insert_with(|| self.isr.clone()).insert(*node);
            }
        }
        if let Some(isr) = isr {
            self.start(isr, BTreeSet::new());
        }
    }

    /// A follower must have reached the start of this leader epoch, not only the high watermark: the high
    /// watermark of a new leader may be behind the true one, which is at most the start of the epoch.
    fn may_join(&self, follower: &super::Follower) -> bool {
        follower.is_eligible()
            && self.has_trimmed(follower)
            && follower.end(self.written_means).is_some_and(|end| {
                end >= self.high_watermark
                    && mutate!(end >= self.epoch_start, JoinsBelowEpochStart => true)
            })
    }

    fn start(&mut self, isr: BTreeSet<NodeId>, doubted: BTreeSet<NodeId>) {
        let mut members = BTreeMap::new();
        for node in isr {
            let known = if node == self.node {
                self.own_broker.epoch
            } else {
                self.followers.get(&node).and_then(|follower| {
                    // A follower joins with the broker epoch under which it proved its progress.
                    follower
                        .progress
                        .map(|progress| progress.broker_epoch)
                        .or(follower.broker.epoch)
                })
            };
            let Some(broker_epoch) = known else {
                // The metadata has no registration of this broker, so the controller would refuse.
                return;
            };
            members.insert(node, broker_epoch);
        }
        let recovered = !self.recovering || members.len() > 1;
        self.pending = Some(Pending {
            isr: members,
            recovered,
            step: Step::ToSend,
            is_in_doubt: false,
            doubted,
        });
    }
}
