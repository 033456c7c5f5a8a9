//! Consumers that read from a follower.
//!
//! A follower normally learns a high watermark with the next records. One that has consumers says so in its fetches, and its
//! leader then answers after each commit. That costs a round trip, which other partitions are spared.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use highwater_cluster::moment::Moment;
use highwater_cluster::replication::leader::PartitionLeader;
use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset};
use highwater_storage::compaction::cleaned;

use super::{Partition, Role, State};
use crate::mutant::{Mutant, mutate};

/// After so many commits without a read, the consumers of a follower count as gone. Time is no measure for that, because a
/// consumer of a quiet partition may wait for minutes.
const UNREAD_COMMITS_MAX: u32 = 64;

/// What a follower knows about its consumers. It changes only under the lock of the state.
#[derive(Debug, Default)]
pub(super) struct Readers {
    /// A consumer has read from this replica as a follower, and may still be waiting.
    have_come: AtomicBool,
    commits_left: AtomicU32,
}

impl Readers {
    /// Returns whether the follower had no consumers before.
    fn on_read(&self) -> bool {
        self.have_come.store(true, Ordering::Relaxed);
        self.commits_left
            .swap(UNREAD_COMMITS_MAX, Ordering::Relaxed)
            == 0
    }

    /// Returns whether there may be consumers to wake.
    pub(super) fn on_commit(&self) -> bool {
        let left = self.commits_left.load(Ordering::Relaxed).saturating_sub(1);
        self.commits_left.store(left, Ordering::Relaxed);
        self.have_come.load(Ordering::Relaxed)
    }
}

impl Partition {
    // ---- follower ----

    /// Notes a consumer at this follower, and checks that it may read from `offset` in this leader epoch.
    ///
    /// # Errors
    /// Why the consumer has to ask the leader.
    pub(crate) fn admit_reader(
        &self,
        epoch: LeaderEpoch,
        offset: Offset,
    ) -> Result<(), &'static str> {
        if self.is_offline() {
            return Err("its replica is offline");
        }
        if self.config().cleanup_policy.compacts() {
            return Err("the topic is compacted");
        }
        let state = self.state.lock();
        let is_confirmed = match &state.role {
            Role::Follower(follower) if follower.epoch() == epoch => follower.is_confirmed(),
            _ => return Err("the leader is changing"),
        };
        if offset < self.log.log_start().max(self.log_start()) {
            // Retention and eviction move the start without a fetch, so the leader may not know it yet.
            self.report_at_once(&state);
            return Err("its log starts after the offset");
        }
        if offset > self.log.end() {
            return Err("its log ends before the offset");
        }
        if self.readers.on_read() {
            self.report_at_once(&state);
        }
        if mutate!(!is_confirmed, FollowerServesBeforeAgreement => false) {
            return Err("it waits for a response from the leader");
        }
        Ok(())
    }

    fn report_at_once(&self, state: &State) {
        if let Some(reports) = &state.reports {
            reports.at_once.mark(self.key());
        }
    }

    /// Whether consumers read from this follower.
    pub(crate) fn has_readers(&self) -> bool {
        self.readers.commits_left.load(Ordering::Relaxed) > 0
    }

    /// A fetch from this leader had no usable response: the waiting consumers go back to the leader.
    pub(crate) fn on_unanswered(&self, leader: NodeId) {
        if let Role::Follower(follower) = &mut self.state.lock().role
            && follower.leader() == leader
        {
            follower.on_unanswered();
        }
        if self.readers.have_come.load(Ordering::Relaxed) {
            self.progress.moved();
        }
    }

    // ---- leader ----

    /// Chooses the follower among `nearby` that serves a consumer from `offset` on. `None`: the leader serves it.
    pub(crate) fn redirect(
        &self,
        nearby: &[NodeId],
        offset: Offset,
        skipped_tick: Moment,
    ) -> Option<NodeId> {
        // Each replica compacts by itself, so a consumer could get a value from one, and miss its tombstone at another.
        if nearby.is_empty()
            || self.config().cleanup_policy.compacts()
            || offset < cleaned::settled_end(&self.log).max(self.log_start())
        {
            return None;
        }
        self.state.lock().make_up(skipped_tick);
        let chosen = self.with_leader(|leader| {
            let leader = leader?;
            let able = nearby.iter().copied().filter(|node| {
                leader.readable_at(*node).is_some_and(|(first, last)| {
                    mutate!(first <= offset, RedirectedBelowFollowerStart => true) && offset <= last
                })
            });
            // The followers in a rack share the partitions, and the consumers of one partition share a page cache.
            let able: Vec<NodeId> = able.collect();
            let turn = (self.partition.get() as usize).checked_rem(able.len())?;
            Some(able[turn])
        })?;
        // The follower should have the present high watermark by the time the consumer arrives.
        self.on_readers_at(chosen, None);
        Some(chosen)
    }

    /// See [`PartitionLeader::on_readers`].
    pub(crate) fn on_readers_at(&self, follower: NodeId, now: Option<Moment>) {
        if let Role::Leader(leader) = &mut self.state.lock().role
            && leader.on_readers(follower, now)
        {
            self.appended.moved();
        }
    }

    /// See [`PartitionLeader::announce`].
    pub(crate) fn announce(&self, follower: NodeId, high_watermark: Offset) -> bool {
        match &mut self.state.lock().role {
            Role::Leader(leader) => leader.announce(follower, high_watermark),
            Role::Idle | Role::Follower(_) => false,
        }
    }

    /// Publishes the leader's high watermark, also to the followers that have consumers. Returns whether it has moved.
    pub(super) fn publish_as(&self, leader: &PartitionLeader) -> bool {
        let has_moved = self.publish(leader.high_watermark());
        if has_moved && leader.has_readers_at_followers() {
            self.appended.moved();
        }
        has_moved
    }
}
