//! What the leader of a partition does: it appends for producers, answers its followers, and proposes the
//! in-sync replicas.
//!
//! # Retries across a failover
//!
//! Sequence numbers are checked in the same critical section as the append. What a replica knows about a producer follows from the
//! batches in its log, so every later leader recognizes a retry. A duplicate waits for the high watermark like its first attempt.
//!
//! One retry cannot be recognized: that of a batch which was committed and then deleted, at a leader whose replica was created
//! after the deletion. If that leader has later batches of the producer, it refuses the retry with `OutOfOrderSequence`. If it does
//! not know the producer at all, it appends the batch a second time.

use std::sync::Arc;

use highwater_cluster::liveness::health::FollowerConditions;
use highwater_cluster::moment::Moment;
use highwater_cluster::replication::leader::{
    AckState, AckWhen, AlterOutcome, FetchOutcome, FollowerFetch, FollowerFetchError,
    FollowerProgress, NotEnoughReplicas, PartitionLeader, PartitionView, TakeOver,
};
use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset, Timestamp};
use highwater_protocol::messages::{Acks, IsrProposal};
use highwater_storage::compaction::cleaned;
use highwater_storage::{AppendError, IdempotentAppend, StorageError};
use thiserror::Error;

use super::{Partition, Role, State};

/// The parameters for becoming leader.
#[derive(Debug)]
pub struct Lead {
    /// Id of this broker.
    pub node: NodeId,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The partition and its replicas, according to the metadata.
    pub view: PartitionView,
    /// `replica.lag.time.max`, in ms.
    pub lag_ms_max: u64,
    /// `cluster.session.timeout`, in ms.
    pub session_ms: u64,
}

/// The result of an append.
#[derive(Debug, Clone, Copy)]
pub struct Appended {
    /// First offset of the records. `None` for a duplicate whose first append was so long ago that its offset
    /// is no longer known.
    pub base_offset: Option<Offset>,
    /// The log has these batches from an earlier append, so nothing was appended.
    pub is_duplicate: bool,
    /// First offset of the log.
    pub log_start: Offset,
    /// When it may be acknowledged.
    pub ack: AckWhen,
    /// The leader epoch of the append.
    pub epoch: LeaderEpoch,
}

/// Why an append was refused; nothing was written.
#[derive(Debug, Error)]
pub enum PartitionAppendError {
    /// `acks=all` was demanded, and too few replicas are in sync.
    #[error("{needed} in-sync replicas are demanded (min.insync.replicas), {in_sync} are there")]
    NotEnoughReplicas {
        /// Replicas that are in sync.
        in_sync: usize,
        /// `min.insync.replicas`
        needed: usize,
    },
    /// Another broker leads the partition, or none.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The disk has no space for the leader epoch.
    #[error("the leader epoch cannot be written: {0}")]
    EpochNotWritten(Arc<str>),
    /// The log refused the batches.
    #[error(transparent)]
    Storage(#[from] AppendError),
}

/// State of an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    /// Not enough replicas have the records yet.
    Waiting,
    /// The records are as safe as the producer's `acks` demand.
    Done,
    /// Too few replicas are in sync now. The records stay in the log.
    NotEnoughReplicas,
    /// This broker lost the leadership before the records were committed.
    NotLeader,
}

/// The leader's response to a follower's fetch.
#[derive(Debug)]
pub struct ForFollower {
    /// Records, or where the logs diverge.
    pub response: FetchOutcome,
    /// The high watermark to send along: everything below is committed.
    pub high_watermark: Offset,
    /// The last stable offset: transactions with records before it have ended, with markers below the high watermark.
    pub last_stable: Offset,
    /// The follower may read up to here.
    pub log_end: Offset,
    /// How far all replicas have compacted their logs; `None` if the topic is not compacted and never was.
    pub settled_end: Option<Offset>,
    /// Consumers read from the follower.
    pub has_readers: bool,
    /// The high watermark waits for the follower.
    pub is_awaited: bool,
}

/// Why a follower's fetch is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowerReadError {
    /// Another broker leads the partition, or none.
    NotLeader,
    /// The fetch contradicts the leader's state.
    Fetch(FollowerFetchError),
    /// The follower must resume after records that the tier has.
    Tiered,
}

impl Partition {
    /// The epoch in which this broker leads the partition, if it does.
    pub fn leads_in(&self) -> Option<LeaderEpoch> {
        self.with_leader(|leader| leader.map(PartitionLeader::epoch))
    }

    /// Calls `look` with the leader's state; with `None` if this broker does not lead the partition.
    pub fn with_leader<T>(&self, look: impl FnOnce(Option<&PartitionLeader>) -> T) -> T {
        match &self.state.lock().role {
            Role::Leader(leader) => look(Some(leader)),
            Role::Idle | Role::Follower(_) => look(None),
        }
    }

    /// Whether readers may be given the high watermark as the end of the partition.
    pub fn high_watermark_is_known(&self) -> bool {
        self.with_leader(|leader| leader.is_some_and(PartitionLeader::high_watermark_is_known))
    }

    /// By how many records each follower lags behind the log of this leader. A follower that has not fetched
    /// in this epoch counts as lagging by the whole log. Empty if this broker does not lead.
    pub fn follower_lags(&self) -> Vec<(NodeId, u64)> {
        let state = self.state.lock();
        let Role::Leader(leader) = &state.role else {
            return Vec::new();
        };
        let (start, end) = (self.log.log_start().get(), self.log.end().get());
        let lag = |progress: Option<FollowerProgress>| {
            let at = progress.map_or(start, |progress| progress.log_end.get());
            end.saturating_sub(at)
        };
        leader
            .followers()
            .map(|(node, progress)| (node, lag(progress)))
            .collect()
    }

    /// Leads the partition in this epoch, or applies newer metadata of the same epoch. An older epoch is ignored. Only
    /// a compacted log that was still being filled writes anything for it. If the disk has no space for that, the partition
    /// is led without appends until [`Self::write_epoch`] succeeds.
    ///
    /// # Errors
    /// The log cannot store the epoch, or cannot restart where the tier ends. The partition has no role then.
    pub fn become_leader(&self, lead: Lead, now: Moment) -> Result<(), StorageError> {
        let transition = self.transition.lock();
        let is_new = self.leads_in() != Some(lead.epoch);
        let restarts = !self.continues_tier(is_new && lead.view.recovering);
        {
            let mut state = self.state.lock();
            if lead.epoch < state.epoch || self.is_retired() || self.quarantine.get().is_some() {
                return Ok(());
            }
            if let Role::Leader(leader) = &mut state.role
                && leader.epoch() == lead.epoch
                && !restarts
            {
                leader.on_image(&lead.view, now);
                self.note_change();
                // The topic may have become `synced`.
                let wants_sync = leader.waits_for_disk();
                self.after_leader_event(state);
                // Producers that wait also learn if too few replicas are in sync now.
                self.progress.moved();
                if wants_sync {
                    self.log.request_durable();
                }
                return Ok(());
            }
            state.is_renewing = matches!(state.role, Role::Leader(_))
                && !restarts
                && lead.epoch.get() - state.epoch.get() == 1;
            state.give_up_role(&self.log);
            if !state.is_renewing {
                state.led_since = lead.epoch;
            }
            state.epoch = lead.epoch;
            state.reports = None;
        }
        if restarts {
            self.restart_after_tier()
                .inspect_err(|_| self.progress.moved())?;
        }
        // Begin the epoch before the first append in it: the log's epochs reveal a follower that has records
        // of another leader whose epoch is over.
        let unwritten_epoch = match self.log.assign_epoch(lead.epoch) {
            Ok(()) => None,
            // The log is as good as before, and the epoch is valid in memory. Another leader would have a
            // disk that is as full, or would lack records.
            Err(error) if error.is_transient() => {
                tracing::warn!(
                    topic = %self.topic, partition = %self.partition, leader_epoch = %lead.epoch, %error,
                    "no appends until the leader epoch can be written"
                );
                Some(Arc::from(error.to_string()))
            }
            Err(error) => {
                self.state.lock().is_renewing = false;
                self.progress.moved();
                return Err(error);
            }
        };
        // An epoch that commits older records, or gives some up, counts in an unclean election even without records of its own.
        let decides = lead.view.recovering || self.high_watermark() < self.log.end();
        if decides {
            self.log.keep_epoch();
        }
        let mut state = self.state.lock();
        state.is_renewing = false;
        state.unwritten_epoch = unwritten_epoch;
        // A suspect log has opened without a high watermark. If it is elected, its start counts.
        let committed = self.high_watermark().max(self.log.log_start());
        let mut leader = PartitionLeader::new(TakeOver {
            node: lead.node,
            epoch: lead.epoch,
            view: lead.view,
            lag_ms_max: lead.lag_ms_max,
            session_ms: lead.session_ms,
            log_end: self.log.end(),
            durable_end: self.log.durable_end(),
            high_watermark: committed.max(self.tier_end()),
            now,
        });
        leader.on_trimmed(self.log_start());
        let wants_sync = leader.waits_for_disk();
        state.volume.begin(self.log.size_bytes(), self.log.end());
        state.role = Role::Leader(Box::new(leader));
        self.after_leader_event(state);
        drop(transition);
        self.progress.moved();
        self.appended.moved();
        if wants_sync {
            self.log.request_durable();
        }
        Ok(())
    }

    /// Whether this broker leads the partition in an epoch that the disk had no space for.
    pub fn lacks_epoch(&self) -> bool {
        let state = self.state.lock();
        state.unwritten_epoch.is_some() && matches!(state.role, Role::Leader(_))
    }

    /// Tries again to write the current leader epoch. Any other error than a lack of space takes the log
    /// offline.
    pub fn write_epoch(&self) {
        let _transition = self.transition.lock();
        let Some(epoch) = self.leads_in().filter(|_| self.lacks_epoch()) else {
            return;
        };
        match self.log.assign_epoch(epoch) {
            Ok(()) => {
                self.state.lock().unwritten_epoch = None;
                tracing::info!(
                    topic = %self.topic, partition = %self.partition, leader_epoch = %epoch,
                    "the leader epoch is written: appends go on"
                );
            }
            Err(error) => self.state.lock().unwritten_epoch = Some(Arc::from(error.to_string())),
        }
    }

    /// Another broker leads in this epoch, or nobody: ends a leadership of an earlier one. A role that was taken for
    /// this epoch stays as it is.
    pub fn stop_leading(&self, epoch: LeaderEpoch) {
        // The lease waits for this call, which therefore must not wait for the truncation of a follower's log.
        if matches!(self.state.lock().role, Role::Follower(_)) {
            return;
        }
        self.end_role(epoch, |role| matches!(role, Role::Leader(_)));
    }

    /// Appends verified batches, all or none.
    pub fn append_as_leader(
        &self,
        batches: &[u8],
        acks: Acks,
        now: Timestamp,
    ) -> Result<Appended, PartitionAppendError> {
        self.append(None, acks, batches.len(), |epoch| {
            self.log.append_idempotent(batches, epoch, now)
        })
    }

    /// As [`Self::append_as_leader`] with `acks=all`, if this broker leads in `epoch` and not in a later one: the log may
    /// have been truncated and refilled in between, and the batches result from what it contained in `epoch`.
    pub fn append_in_epoch(
        &self,
        epoch: LeaderEpoch,
        batches: &[u8],
        now: Timestamp,
    ) -> Result<Appended, PartitionAppendError> {
        self.append(Some(epoch), Acks::All, batches.len(), |epoch| {
            self.log.append_idempotent(batches, epoch, now)
        })
    }

    /// Appends verified batches with `acks=all` if their offsets begin at `first` and that is the log end. Otherwise the call
    /// counts as a duplicate of everything in the log. Also returns the log end, which the acknowledgement covers.
    pub fn append_at(
        &self,
        first: Option<Offset>,
        batches: &[u8],
        now: Timestamp,
    ) -> Result<(Appended, Offset), PartitionAppendError> {
        let mut end = Offset::ZERO;
        let appended = self.append(None, Acks::All, batches.len(), |epoch| {
            let outcome = match self.log.end() {
                end if first == Some(end) => {
                    IdempotentAppend::Appended(self.log.append(batches, epoch, now)?)
                }
                end_offset => IdempotentAppend::Duplicate {
                    base_offset: first,
                    end_offset,
                },
            };
            end = outcome.end_offset();
            Ok(outcome)
        })?;
        Ok((appended, end))
    }

    /// All appends of a leader go through this function. `write` appends `bytes` bytes to the log in the leader epoch,
    /// unless the log has them already.
    pub(super) fn append(
        &self,
        expected: Option<LeaderEpoch>,
        acks: Acks,
        bytes: usize,
        write: impl FnOnce(LeaderEpoch) -> Result<IdempotentAppend, AppendError>,
    ) -> Result<Appended, PartitionAppendError> {
        let mut state = self.state.lock();
        let state_now = &mut *state;
        let Role::Leader(leader) = &mut state_now.role else {
            return Err(PartitionAppendError::NotLeader);
        };
        if expected.is_some_and(|expected| expected != leader.epoch()) {
            return Err(PartitionAppendError::NotLeader);
        }
        if let Some(reason) = &state_now.unwritten_epoch {
            return Err(PartitionAppendError::EpochNotWritten(Arc::clone(reason)));
        }
        leader
            .admit(acks)
            .map_err(|NotEnoughReplicas { in_sync, needed }| {
                PartitionAppendError::NotEnoughReplicas { in_sync, needed }
            })?;
        let epoch = leader.epoch();
        let appended = write(epoch)?;
        if let IdempotentAppend::Appended(new) = &appended {
            state_now.traffic.on_produced(new);
            let volume = &mut state_now.volume;
            volume.on_appended(bytes as u64, appended.end_offset());
        }
        // A duplicate waits like its first attempt: an acknowledgement says that the records are safe.
        let ack = leader.on_appended(appended.end_offset(), acks);
        let has_followers = leader.has_followers();
        // With `acks=0` no producer waits, but readers do. In a `replicated` topic nobody waits for the disk.
        let wants_sync = leader.waits_for_disk();
        let high_watermark = leader.high_watermark();
        state_now.volume.on_committed(high_watermark);
        let moved = self.publish(high_watermark);
        let grown = state_now.volume.appended();
        drop(state);
        if moved {
            self.grown_to(grown);
        }
        if has_followers {
            self.appended.moved();
        }
        if wants_sync {
            self.log.request_durable();
        }
        Ok(Appended {
            base_offset: appended.base_offset(),
            is_duplicate: appended.is_duplicate(),
            log_start: self.log_start(),
            ack,
            epoch,
        })
    }

    /// State of the acknowledgement of an append in this epoch. It outlasts new epochs of the same leader, as at the end of a
    /// move: the records stay, so the retry of a producer without idempotence would store them twice.
    pub fn acknowledgement(&self, epoch: LeaderEpoch, when: AckWhen) -> Acknowledgement {
        let state = self.state.lock();
        let has_led = (state.led_since..=state.epoch).contains(&epoch);
        match &state.role {
            Role::Idle if has_led && state.is_renewing => Acknowledgement::Waiting,
            Role::Leader(leader) if has_led => match leader.ack_state(when) {
                AckState::Done => Acknowledgement::Done,
                AckState::Waiting => Acknowledgement::Waiting,
                AckState::NotEnoughReplicas => Acknowledgement::NotEnoughReplicas,
            },
            // After another leader, an offset that was not committed may have another record.
            _ => match (&state.led_before, when) {
                (Some((epochs, committed)), AckWhen::Committed(end))
                    if epochs.contains(&epoch) && end <= *committed =>
                {
                    Acknowledgement::Done
                }
                _ => Acknowledgement::NotLeader,
            },
        }
    }

    /// Whether this broker has led the partition without a break since this epoch.
    pub fn has_led_since(&self, epoch: LeaderEpoch) -> bool {
        self.acknowledgement(epoch, AckWhen::Now) != Acknowledgement::NotLeader
    }

    /// Answers a fetch that does not tell where the follower's log starts.
    #[cfg(any(test, feature = "testing"))]
    pub fn on_follower_fetch(
        &self,
        fetch: &FollowerFetch,
        is_new: bool,
        now: Moment,
    ) -> Result<ForFollower, FollowerReadError> {
        self.respond_to_follower(fetch, None, is_new, now)
    }

    /// Answers a follower's fetch. `is_new` is false for a fetch that has waited: its progress was recorded
    /// on arrival.
    pub(crate) fn respond_to_follower(
        &self,
        fetch: &FollowerFetch,
        follower_start: Option<Offset>,
        is_new: bool,
        now: Moment,
    ) -> Result<ForFollower, FollowerReadError> {
        let mut state = self.state.lock();
        let Role::Leader(leader) = &mut state.role else {
            return Err(FollowerReadError::NotLeader);
        };
        let epoch_end = |epoch| self.epoch_end(epoch);
        let log_start = self.start_for(leader, fetch, follower_start == Some(fetch.offset));
        let log_start = log_start.ok_or(FollowerReadError::Tiered)?;
        // If the tier has earlier records, `start_for` has compared the epochs.
        let starts_earlier = follower_start.is_some_and(|start| start < log_start);
        if starts_earlier
            && leader.cannot_confirm(fetch, log_start, || self.log.epoch_at(log_start))
            && log_start == self.log_start()
            && leader.check_fetch(fetch, log_start, epoch_end) == Ok(FetchOutcome::Records)
        {
            return Err(FollowerReadError::Fetch(FollowerFetchError::OutOfRange));
        }
        // Under this lock, and before the fetch moves the high watermark: when the log is asked about a high watermark past a
        // marker, it forgets the transaction, which would then count as ended for an earlier high watermark as well.
        let last_stable = self.last_stable();
        let response = if is_new {
            leader.on_fetch(fetch, log_start, epoch_end, now)
        } else {
            leader.check_fetch(fetch, log_start, epoch_end)
        };
        let response = response.map_err(FollowerReadError::Fetch)?;
        if let Some(start) = follower_start
            && is_new
            && response == FetchOutcome::Records
        {
            leader.on_readable_start(fetch.follower, start);
        }
        let compacts = self.config().cleanup_policy.compacts();
        if compacts {
            self.settle(leader);
        }
        // The tombstones that were removed are missing whatever the policy is now.
        let settled_end = Some(cleaned::settled_end(&self.log));
        let settled_end = settled_end.filter(|settled| compacts || *settled > Offset::ZERO);
        let high_watermark = leader.high_watermark_for(&response);
        let found = ForFollower {
            high_watermark,
            last_stable: last_stable.min(high_watermark),
            response,
            log_end: self.log.end(),
            settled_end,
            has_readers: leader.has_readers_at(fetch.follower),
            is_awaited: leader.awaits(fetch.follower),
        };
        if is_new && self.after_leader_event(state) {
            self.grown();
        }
        Ok(found)
    }

    /// Moves the settled end forward if all replicas have compacted further.
    pub(super) fn settle(&self, leader: &PartitionLeader) {
        if let Some(settled) = leader.settled_end(cleaned::clean_end(&self.log)) {
            cleaned::settle(&self.log, settled);
        }
    }

    /// Time has passed: checks which followers lag. `skipped` is the time of the last tick that visited no partition.
    pub(crate) fn on_isr_tick(&self, skipped: Moment, now: Moment) {
        let mut state = self.state.lock();
        state.make_up(skipped);
        if let Role::Leader(leader) = &mut state.role
            && leader.has_followers()
        {
            let had_proposal = leader.has_proposal();
            leader.on_tick(now);
            if leader.has_proposal() && !had_proposal {
                for (node, progress, behind_ms) in leader.lagging() {
                    tracing::info!(
                        topic = %self.topic, partition = %self.partition, %node, ?progress, ?behind_ms,
                        log_end = %self.log.end(), "a follower lags behind"
                    );
                }
            }
            if self.after_leader_event(state) {
                self.grown();
            }
        }
    }

    /// Tells a leader how well the links and disks of its followers work.
    pub fn on_conditions(&self, conditions: &FollowerConditions, now: Moment) {
        let mut state = self.state.lock();
        if let Role::Leader(leader) = &mut state.role
            && leader.has_followers()
        {
            leader.on_conditions(conditions, now);
            if self.after_leader_event(state) {
                self.grown();
            }
        }
    }

    /// The proposal for the in-sync replicas to send now.
    pub fn take_proposal(&self) -> Option<IsrProposal> {
        match &mut self.state.lock().role {
            Role::Leader(leader) => leader.take_proposal(self.partition),
            Role::Idle | Role::Follower(_) => None,
        }
    }

    /// Handles the outcome of a proposal.
    pub fn on_alter_outcome(&self, requested: &IsrProposal, outcome: AlterOutcome, now: Moment) {
        let mut state = self.state.lock();
        if let Role::Leader(leader) = &mut state.role {
            leader.on_alter_outcome(requested, outcome, now);
            self.after_leader_event(state);
            // Producers that wait also learn if too few replicas are in sync now.
            self.progress.moved();
        }
    }

    /// Publishes the leader's decisions. Returns whether the high watermark moved.
    pub(super) fn after_leader_event(&self, mut state: parking_lot::MutexGuard<'_, State>) -> bool {
        let Role::Leader(leader) = &state.role else {
            return false;
        };
        let high_watermark = leader.high_watermark();
        let proposes = leader.has_proposal();
        if !leader.is_at_rest() {
            self.note_change();
        }
        let moved = self.publish_as(leader);
        state.volume.on_committed(high_watermark);
        drop(state);
        if proposes {
            self.proposals.mark(self.key());
        }
        moved
    }
}
