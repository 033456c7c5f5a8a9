//! The leader's view of its partition: the log end, the durable end, the high watermark and the in-sync
//! replicas.
//!
//! All ends are exclusive. `high_watermark <= log_end` and `durable_end <= log_end` hold after every
//! event. What counts as written on a replica depends on the topic's durability: with
//! `synced`, what `fdatasync` covered; with `replicated`, what is in the page cache.
//!
//! The high watermark never moves back, and never advances while fewer than `min.insync.replicas` are in sync. The eligible
//! replicas depend on that. A new leader's high watermark may be behind its predecessor's. Until it has reached the start of the
//! leader epoch, it is not given to clients as the end of the partition, and reaching it takes no follower into the ISR.
//!
//! - `follower` the leader's knowledge of one follower; `isr` changes of the in-sync replicas
//! - `healthy_set` followers whose link or disk is in trouble
//! - `follower_reads` followers that serve consumers; `rest` when time alone changes nothing
//! - `handover` former leaders that are still running; `trim` deleted records; `tier` logs that begin in the tier

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use highwater_protocol::messages::{Acks, EpochEnd};

use crate::liveness::health::FollowerConditions;
use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};
use crate::moment::Moment;
use crate::mutant::{Mutant, mutate};

mod follower;
mod follower_reads;
mod handover;
mod healthy_set;
mod isr;
mod rest;
mod tier;
mod trim;

pub use follower::FollowerProgress;
pub use handover::Departure;
pub use isr::{AlterOutcome, is_suspension};
pub use tier::{TieredLog, continues_tier};

use follower::Follower;
use isr::Pending;

/// What counts as written on a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WrittenMeans {
    /// It is on the replica's disk.
    Durable,
    /// It is in the replica's memory.
    Appended,
}

/// The broker of a replica, according to the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReplicaView {
    /// Epoch of the broker's current registration.
    pub epoch: Option<BrokerEpoch>,
    /// Neither fenced nor shutting down.
    pub is_active: bool,
}

/// The part of the metadata that a leader needs.
///
/// The in-sync replicas, the minimum and the durability must be taken from the same image: a lower minimum
/// together with the older in-sync replicas would commit records that an eligible replica does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionView {
    /// Grows with every change of the partition.
    pub partition_epoch: u32,
    /// The leader came from an unclean election and no replica has joined the ISR since.
    pub recovering: bool,
    /// The in-sync replicas.
    pub isr: BTreeSet<NodeId>,
    /// `min.insync.replicas`: with fewer in-sync replicas nothing commits.
    pub isr_min: usize,
    /// What counts as written.
    pub written_means: WrittenMeans,
    /// All replicas, including the leader.
    pub replicas: BTreeMap<NodeId, ReplicaView>,
    /// The replicas that a move removes.
    pub departure: Departure,
}

impl PartitionView {
    /// Takes a partition of `topic` from the cluster image. `written_means` is the topic's durability in the
    /// same image.
    #[must_use]
    pub fn of(
        topic: &TopicImage,
        partition: &PartitionImage,
        cluster: &ClusterImage,
        written_means: WrittenMeans,
    ) -> Self {
        let replicas = partition.replicas.iter().map(|node| {
            let view = cluster.broker(*node).map(|broker| ReplicaView {
                epoch: broker.epoch(),
                is_active: broker.is_active(),
            });
            (*node, view.unwrap_or_default())
        });
        Self {
            partition_epoch: partition.partition_epoch,
            recovering: partition.recovering,
            isr: partition.isr.iter().copied().collect(),
            isr_min: topic.isr_min.into(),
            written_means,
            replicas: replicas.collect(),
            departure: Departure::of(topic, partition),
        }
    }
}

/// A partition as its leader sees it.
#[derive(Debug, Clone)]
pub struct PartitionLeader {
    node: NodeId,
    own_broker: ReplicaView,
    epoch: LeaderEpoch,
    /// Log end when this leader took over. An earlier leader may have committed up to here, so the high
    /// watermark is only a lower bound until it reaches this offset.
    epoch_start: Offset,
    written_means: WrittenMeans,
    partition_epoch: u32,
    recovering: bool,
    /// The in-sync replicas that the controller last decided.
    isr: BTreeSet<NodeId>,
    isr_min: usize,
    pending: Option<Pending>,
    /// The controller refused a member as ineligible: propose no new member before the next tick or newer
    /// metadata.
    is_held: bool,
    followers: BTreeMap<NodeId, Follower>,
    conditions: FollowerConditions,
    departure: Departure,
    /// The departure was confirmed since the last tick, so that a move which does not end is not confirmed in a loop.
    has_confirmed: bool,
    /// From then on no former leader has a lease.
    former_leases_end: Moment,
    /// A follower joins the in-sync replicas only if its log starts here or later.
    trimmed_to: Offset,
    lag_ms_max: u64,
    last_tick: Moment,
    /// The latest time that any event brought.
    now: Moment,
    log_end: Offset,
    durable_end: Offset,
    high_watermark: Offset,
}

/// The state in which a leader takes over.
#[derive(Debug, Clone)]
pub struct TakeOver {
    /// Id of this broker.
    pub node: NodeId,
    /// The leader epoch that the controller assigned.
    pub epoch: LeaderEpoch,
    /// The partition in that epoch.
    pub view: PartitionView,
    /// How long a follower may lag before the leader removes it from the in-sync replicas, in ms.
    pub lag_ms_max: u64,
    /// The session timeout of brokers, in ms.
    pub session_ms: u64,
    /// End of the local log.
    pub log_end: Offset,
    /// End of the durable part of the local log.
    pub durable_end: Offset,
    /// The high watermark that this replica knew: a lower bound of the true one.
    pub high_watermark: Offset,
    /// The time now.
    pub now: Moment,
}

/// What an append must wait for before it is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckWhen {
    /// Nothing: acknowledge at once.
    Now,
    /// The leader's durable end reaches this offset.
    Durable(Offset),
    /// The high watermark reaches this offset.
    Committed(Offset),
}

/// Progress of an append that waits for its acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckState {
    /// Not yet.
    Waiting,
    /// It can be acknowledged.
    Done,
    /// Too few replicas are in sync to commit it now. It may be committed later.
    NotEnoughReplicas,
}

/// Why an append is refused before anything is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotEnoughReplicas {
    /// In-sync replicas now.
    pub in_sync: usize,
    /// The topic's `min.insync.replicas`.
    pub needed: usize,
}

/// A fetch request of a follower for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerFetch {
    /// The follower.
    pub follower: NodeId,
    /// The broker epoch under which the follower is registered.
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// Log end of the follower, from which it reads on.
    pub offset: Offset,
    /// The last leader epoch in the follower's log; `None` if that log has no epochs.
    pub last_epoch: Option<LeaderEpoch>,
    /// End of the durable part of the follower's log.
    pub durable_end: Offset,
    /// How far the follower's log was compacted; `None`: not known.
    pub clean_end: Option<Offset>,
    /// The request only reports progress and wants no records. Reports travel beside ordinary fetches, and
    /// either may overtake the other.
    pub is_report: bool,
}

/// The leader's response to a follower.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchOutcome {
    /// Records from the requested offset up to the log end.
    Records,
    /// The logs diverge: the follower gets neither records nor the high watermark.
    Diverging(EpochEnd),
}

/// Why a follower's fetch is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowerFetchError {
    /// The follower's leader epoch is older than this leader's.
    FencedLeaderEpoch,
    /// The follower's leader epoch is newer than this leader's, or this leader does not know the follower as
    /// a replica.
    UnknownLeaderEpoch,
    /// The follower's broker has registered again since.
    StaleBrokerEpoch,
    /// The requested offset is outside of the log.
    OutOfRange,
    /// The follower has records of a leader epoch that this leader's log does not know.
    EpochAhead,
}

impl PartitionLeader {
    /// Takes over the leadership of a partition.
    #[must_use]
    pub fn new(from: TakeOver) -> Self {
        let own_broker = from.view.replicas.get(&from.node).copied();
        let followers = from
            .view
            .replicas
            .iter()
            .filter(|(node, _)| **node != from.node)
            .map(|(node, broker)| {
                let caught_up = from.view.isr.contains(node).then_some(from.now);
                (*node, Follower::new(*broker, caught_up))
            });
        let mut leader = Self {
            node: from.node,
            own_broker: own_broker.unwrap_or_default(),
            epoch: from.epoch,
            epoch_start: from.log_end,
            written_means: from.view.written_means,
            partition_epoch: from.view.partition_epoch,
            recovering: from.view.recovering,
            followers: followers.collect(),
            conditions: FollowerConditions::default(),
            isr: from.view.isr,
            isr_min: from.view.isr_min,
            pending: None,
            is_held: false,
            departure: from.view.departure,
            has_confirmed: false,
            former_leases_end: Moment::from_millis(
                from.now.millis().saturating_add(from.session_ms),
            ),
            trimmed_to: Offset::ZERO,
            lag_ms_max: from.lag_ms_max,
            last_tick: from.now,
            now: from.now,
            log_end: from.log_end,
            durable_end: from.durable_end.min(from.log_end),
            high_watermark: from.high_watermark.min(from.log_end),
        };
        mutate!(UnseenCounts => wrong::assume_progress(&mut leader));
        leader.advance();
        leader.check();
        leader
    }

    /// The leader epoch.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Epoch of the last partition state that this leader knows to be decided.
    #[must_use]
    pub fn partition_epoch(&self) -> u32 {
        self.partition_epoch
    }

    /// The high watermark: everything below is committed and must never be lost.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The high watermark to send with a response to a follower. It is zero when the logs diverge, because the
    /// follower may have other records below the leader's high watermark.
    #[must_use]
    pub fn high_watermark_for(&self, response: &FetchOutcome) -> Offset {
        match response {
            FetchOutcome::Diverging(_) => Offset::ZERO,
            FetchOutcome::Records => self.high_watermark,
        }
    }

    /// Whether the high watermark has reached everything that the previous leader may have committed. Until
    /// then readers must not be given it as the end of the partition.
    #[must_use]
    pub fn high_watermark_is_known(&self) -> bool {
        self.high_watermark >= self.epoch_start
    }

    /// The in-sync replicas that the controller last decided.
    #[must_use]
    pub fn isr(&self) -> &BTreeSet<NodeId> {
        &self.isr
    }

    /// Whether the partition has other replicas.
    #[must_use]
    pub fn has_followers(&self) -> bool {
        !self.followers.is_empty()
    }

    /// The settled end: how far all replicas have compacted their logs, those that are being added included. `None` while
    /// it is not known of each of them. `own` is the clean end of the local log.
    ///
    /// Below it no replica has a record any more that a newer one replaces, so tombstones may go. A replica that is added
    /// later copies such a log, so the settled end never moves back.
    #[must_use]
    pub fn settled_end(&self, own: Offset) -> Option<Offset> {
        let mut settled = own;
        for follower in self.followers.values() {
            settled = settled.min(follower.progress?.clean_end?);
        }
        Some(settled)
    }

    /// The followers, each with its progress in this leader epoch.
    pub fn followers(&self) -> impl Iterator<Item = (NodeId, Option<FollowerProgress>)> + '_ {
        self.followers
            .iter()
            .map(|(node, follower)| (*node, follower.progress))
    }

    /// In-sync followers that have lagged for too long, each with its progress and the ms since it was last
    /// caught up (`None`: not known to have been).
    pub fn lagging(
        &self,
    ) -> impl Iterator<Item = (NodeId, Option<FollowerProgress>, Option<u64>)> + '_ {
        self.followers
            .iter()
            .filter(|(node, follower)| self.isr.contains(node) && self.lags(follower))
            .map(|(node, follower)| (*node, follower.progress, follower.behind_ms(self.now)))
    }

    /// Whether an append with these acks may go ahead.
    ///
    /// # Errors
    /// [`NotEnoughReplicas`] for `acks = all` below the topic's `min.insync.replicas`.
    pub fn admit(&self, acks: Acks) -> Result<(), NotEnoughReplicas> {
        if acks == Acks::All && self.isr.len() < self.isr_min {
            return Err(NotEnoughReplicas {
                in_sync: self.isr.len(),
                needed: self.isr_min,
            });
        }
        Ok(())
    }

    /// The local log grew to `end`. Returns what the acknowledgement waits for.
    pub fn on_appended(&mut self, end: Offset, acks: Acks) -> AckWhen {
        self.log_end = self.log_end.max(end);
        self.advance();
        self.check();
        let when = match (acks, self.written_means) {
            (Acks::None, _) | (Acks::Leader, WrittenMeans::Appended) => return AckWhen::Now,
            (Acks::Leader, WrittenMeans::Durable) => AckWhen::Durable(end),
            (Acks::All, _) => AckWhen::Committed(end),
        };
        match self.ack_state(when) {
            AckState::Done => AckWhen::Now,
            AckState::Waiting | AckState::NotEnoughReplicas => when,
        }
    }

    /// The local log is on disk up to `end`.
    pub fn on_durable(&mut self, end: Offset) {
        self.durable_end = self.durable_end.max(end.min(self.log_end));
        self.advance();
        self.check();
    }

    /// Handles a follower's fetch. `log_start` is the first offset of the local log, and `epoch_end` looks up
    /// where an epoch ends in it (`None`: the log does not have the epoch).
    ///
    /// The order of the checks is part of the protocol. The start of the log is checked before divergence,
    /// and a follower whose log diverges has proved nothing about its progress.
    ///
    /// # Errors
    /// [`FollowerFetchError`]; the follower's progress stays as it was.
    pub fn on_fetch(
        &mut self,
        fetch: &FollowerFetch,
        log_start: Offset,
        epoch_end: impl FnOnce(LeaderEpoch) -> Option<EpochEnd>,
        now: Moment,
    ) -> Result<FetchOutcome, FollowerFetchError> {
        let response = self.check_fetch(fetch, log_start, epoch_end)?;
        if response == FetchOutcome::Records
            && let Some(follower) = self.followers.get_mut(&fetch.follower)
        {
            let progress = FollowerProgress {
                log_end: fetch.offset,
                durable_end: fetch.durable_end.min(fetch.offset),
                broker_epoch: fetch.broker_epoch,
                clean_end: fetch.clean_end,
            };
            if fetch.is_report && follower.knows_better(&progress) {
                return Ok(response);
            }
            follower.on_fetch(progress, self.written_means, self.log_end, now);
            self.now = self.now.max(now);
            // Propose before advancing the high watermark: otherwise the records that this fetch commits
            // would put the high watermark beyond the follower that is about to join.
            self.propose();
            self.advance();
            self.check();
        }
        Ok(response)
    }

    /// Answers a follower's fetch without recording its progress. For a fetch that was recorded on arrival
    /// and has waited since: a later fetch may have reported more progress.
    ///
    /// # Errors
    /// [`FollowerFetchError`].
    pub fn check_fetch(
        &self,
        fetch: &FollowerFetch,
        log_start: Offset,
        epoch_end: impl FnOnce(LeaderEpoch) -> Option<EpochEnd>,
    ) -> Result<FetchOutcome, FollowerFetchError> {
        if fetch.leader_epoch < self.epoch {
            return Err(FollowerFetchError::FencedLeaderEpoch);
        }
        if fetch.leader_epoch > self.epoch {
            return Err(FollowerFetchError::UnknownLeaderEpoch);
        }
        let Some(follower) = self.followers.get(&fetch.follower) else {
            return Err(FollowerFetchError::UnknownLeaderEpoch);
        };
        let known = follower
            .progress
            .map(|progress| progress.broker_epoch)
            .max(follower.broker.epoch);
        if known.is_some_and(|known| fetch.broker_epoch < known) {
            return Err(FollowerFetchError::StaleBrokerEpoch);
        }
        if fetch.offset < log_start {
            return Err(FollowerFetchError::OutOfRange);
        }
        if let Some(last) = fetch.last_epoch {
            let found = epoch_end(last).ok_or(FollowerFetchError::EpochAhead)?;
            if found.epoch < last || found.end < fetch.offset {
                return Ok(FetchOutcome::Diverging(found));
            }
        } else if fetch.offset > self.log_end {
            return Err(FollowerFetchError::OutOfRange);
        }
        Ok(FetchOutcome::Records)
    }

    /// Whether readers must wait for the disk: only durable records may be read, and the log has others.
    #[must_use]
    pub fn waits_for_disk(&self) -> bool {
        self.written_means == WrittenMeans::Durable && self.durable_end < self.log_end
    }

    /// Progress of an acknowledgement. A committed append stays acknowledged even if replicas leave the ISR
    /// afterwards: enough replicas had written it.
    #[must_use]
    pub fn ack_state(&self, when: AckWhen) -> AckState {
        let done = match when {
            AckWhen::Now => true,
            AckWhen::Durable(end) => self.durable_end >= end,
            AckWhen::Committed(end) => self.high_watermark >= end,
        };
        match when {
            _ if done => AckState::Done,
            AckWhen::Committed(_) if self.maximal_count() < self.isr_min => {
                AckState::NotEnoughReplicas
            }
            _ => AckState::Waiting,
        }
    }

    /// Whether the high watermark waits for a follower.
    #[must_use]
    pub fn awaits(&self, node: NodeId) -> bool {
        let follower = self.followers.get(&node);
        follower.is_some_and(|follower| self.awaits_follower(node, follower))
    }

    fn awaits_follower(&self, node: NodeId, follower: &Follower) -> bool {
        let may_be_in_sync = mutate!(
            self.is_in_maximal(node),
            CommittedIsrOnly => self.isr.contains(&node)
        );
        let is_about_to_join = || {
            let lag_ms_max = follower.tolerated_lag_ms(self.now).min(self.lag_ms_max);
            follower.is_eligible()
                && self.is_welcome(node)
                && follower.is_caught_up(self.written_means, self.log_end, self.now, lag_ms_max)
        };
        may_be_in_sync || is_about_to_join()
    }

    /// Advances the high watermark. It never moves back, and never moves while fewer replicas are in sync
    /// than `min.insync.replicas`, whatever the `acks` of the producer (KIP-966, strict min ISR).
    ///
    /// It waits for every replica that is in sync or may be (the maximal ISR), and for followers that are about to
    /// join, which could otherwise never catch up with it. A follower that has not fetched in this epoch has
    /// an unknown log end and blocks the high watermark.
    fn advance(&mut self) {
        let too_few = mutate!(self.isr.len() < self.isr_min, CommitsBelowMinimum => false);
        if too_few || !self.isr.contains(&self.node) {
            return;
        }
        let mut end = match self.written_means {
            WrittenMeans::Durable => self.durable_end,
            WrittenMeans::Appended => self.log_end,
        };
        for (node, follower) in &self.followers {
            if !self.awaits_follower(*node, follower) {
                continue;
            }
            let Some(written) = follower.end(self.written_means) else {
                return;
            };
            end = end.min(written);
        }
        // An in-sync replica that is missing from the replica list has an unknown log end, so nothing can
        // commit.
        if self.isr.len() > 1
            && self
                .isr
                .iter()
                .any(|node| *node != self.node && !self.followers.contains_key(node))
        {
            return;
        }
        self.high_watermark = self.high_watermark.max(end);
    }

    fn check(&self) {
        debug_assert!(self.high_watermark <= self.log_end, "{self:?}");
        debug_assert!(self.durable_end <= self.log_end, "{self:?}");
    }
}

/// What mutants do in place of the code above.
mod wrong {
    pub(super) fn assume_progress(leader: &mut super::PartitionLeader) {
        for follower in leader.followers.values_mut() {
            follower.assume(leader.epoch_start);
        }
    }
}
