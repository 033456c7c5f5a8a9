//! A follower's view of its partition: the next request to the leader, and how to act on the response.
//!
//! The follower reports its log end and the last leader epoch in its log. If the leader's log diverges before
//! that end, the leader answers with the end of that epoch in its own log, or of the latest epoch before it.
//! The follower truncates its log and asks again. Each round removes at least one epoch or some records, so
//! there are at most as many rounds as epochs (KIP-320, KIP-595).
//!
//! Only a response that found the logs in agreement may advance the high watermark: before that, the records
//! that the leader has committed may differ from the local ones at the same offsets.
//!
//! A follower never truncates below its own high watermark, nor any records from before an unclean election, because its high
//! watermark may lag. Where Kafka would truncate, it quarantines the log with all its data.

use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset};
use highwater_protocol::messages::EpochEnd;

use crate::mutant::{Mutant, mutate};
use crate::replication::partition_change::UNCLEAN_EPOCH_STEP;

/// A partition as one of its followers sees it.
#[derive(Debug, Clone)]
pub struct PartitionFollower {
    leader: NodeId,
    epoch: LeaderEpoch,
    /// The leader came from an unclean election, so committed records may be gone. Stays set for the rest of
    /// the leader epoch.
    is_unclean: bool,
    high_watermark: Offset,
    /// The leader's high watermark in the last response that found the logs in agreement.
    leader_high_watermark: Option<Offset>,
    /// See [`Self::is_confirmed`].
    is_confirmed: bool,
}

/// The local log at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPosition {
    /// First offset of the log.
    pub log_start: Offset,
    /// Log end: the next offset to write.
    pub log_end: Offset,
    /// The last leader epoch in the log.
    pub last_epoch: Option<LeaderEpoch>,
}

/// A request to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ask {
    /// The leader to ask.
    pub leader: NodeId,
    /// The leader epoch in which the follower follows.
    pub epoch: LeaderEpoch,
    /// The local log at the time of the request.
    pub position: LogPosition,
}

/// The leader's response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaderResponse {
    /// The logs agree up to the requested offset; records may follow.
    Agrees,
    /// The logs diverge. The leader's log has this end for the follower's last epoch, or for the latest one
    /// before it.
    Diverges(EpochEnd),
    /// The requested offset is outside of the leader's log, which starts at `log_start`.
    OutOfRange {
        /// First offset of the leader's log.
        log_start: Offset,
    },
    /// The leader's log does not know the last leader epoch of the local log.
    EpochAhead,
}

/// What the caller has to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowerStep {
    /// Ignore the response: the log or the leader has changed since the request.
    Drop,
    /// Append the records of the response, then call [`PartitionFollower::on_appended`].
    Append,
    /// Truncate the log here, call [`PartitionFollower::on_cut`], then ask again.
    Truncate {
        /// The new end.
        to: Offset,
    },
    /// Delete the records before this offset, which keeps the state of their producers, then ask again.
    Trim {
        /// The new start.
        to: Offset,
    },
    /// Delete all records and restart the log at this offset, then call [`PartitionFollower::on_restarted`].
    Restart {
        /// The new start and end.
        at: Offset,
    },
    /// The local log cannot follow this leader without losing committed records: stop using it, and delete
    /// nothing of it.
    Quarantine(Quarantine),
}

/// Why a log is quarantined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Quarantine {
    /// The leader lacks records that are committed here.
    #[error(
        "the leader's log parts from this one at offset {at}, below {high_watermark} up to which it was \
         committed; nothing was cut"
    )]
    CommittedRecordsDiffer {
        /// First offset at which the logs differ.
        at: Offset,
        /// The local high watermark.
        high_watermark: Offset,
    },
    /// The leader lacks records that may have been committed before an unclean election.
    #[error(
        "an unclean election has given up the records from offset {at} on, which may have been committed; nothing was cut"
    )]
    GivenUp {
        /// First offset at which the logs differ.
        at: Offset,
    },
    /// The leader's log is older than the local one.
    #[error("the log has records of leader epoch {last_epoch}, of which its leader never heard")]
    EpochAhead {
        /// The last leader epoch in the local log.
        last_epoch: LeaderEpoch,
    },
    /// The leader reports a divergence, but there is nothing left to truncate.
    #[error("the leader says that the logs part at offset {at}, where nothing is left to cut")]
    NoProgress {
        /// Where the leader says that the logs diverge.
        at: Offset,
    },
}

impl PartitionFollower {
    /// Starts to follow a leader. `high_watermark` is the one that this replica knew: a lower bound of the
    /// true one.
    #[must_use]
    pub fn new(
        leader: NodeId,
        epoch: LeaderEpoch,
        is_unclean: bool,
        high_watermark: Offset,
    ) -> Self {
        Self {
            leader,
            epoch,
            is_unclean,
            high_watermark,
            leader_high_watermark: None,
            is_confirmed: false,
        }
    }

    /// The leader that this replica follows.
    #[must_use]
    pub fn leader(&self) -> NodeId {
        self.leader
    }

    /// The leader epoch in which it follows.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The high watermark as far as this replica knows it: everything below is committed.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The metadata says that the leader of this epoch came from an unclean election.
    pub fn on_unclean(&mut self) {
        self.is_unclean = true;
    }

    /// The request to send now.
    #[must_use]
    pub fn ask(&self, position: LogPosition) -> Ask {
        Ask {
            leader: self.leader,
            epoch: self.epoch,
            position: mutate!(position, LastEpochForgotten => wrong::forget_epoch(self, position)),
        }
    }

    /// Whether a response of this leader has found the logs in agreement.
    #[must_use]
    pub fn has_agreed(&self) -> bool {
        self.leader_high_watermark.is_some()
    }

    /// Whether the last fetch had a response that agrees with the local log. Only then may consumers read that log: otherwise it
    /// may have records that the leader lacks, or its high watermark may stand still while the leader commits.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// A fetch had no usable response.
    pub fn on_unanswered(&mut self) {
        self.is_confirmed = false;
    }

    /// Whether the leader and the end of the log are still those of a request.
    #[must_use]
    pub fn is_current(&self, requested: &Ask, now: LogPosition) -> bool {
        let log_start = requested.position.log_start;
        *requested == self.ask(LogPosition { log_start, ..now })
    }

    /// Decides how to act on a response. `epoch_end` looks up where an epoch ends in the local log.
    ///
    /// `leader_high_watermark` is the one in the response. It counts only if the logs agree, and only once the
    /// records of the response are appended.
    #[must_use]
    pub fn on_response(
        &mut self,
        requested: &Ask,
        response: LeaderResponse,
        leader_high_watermark: Offset,
        now: LogPosition,
        epoch_end: impl FnOnce(LeaderEpoch) -> Option<EpochEnd>,
    ) -> FollowerStep {
        if !self.is_current(requested, now) {
            return FollowerStep::Drop;
        }
        match response {
            LeaderResponse::Agrees => {
                self.leader_high_watermark = Some(leader_high_watermark);
                FollowerStep::Append
            }
            LeaderResponse::Diverges(leaders) => {
                mutate!(CutAtWatermark => if let Some(cut) = wrong::cut_at_watermark(self, now) {
                    return cut;
                });
                let own = epoch_end(leaders.epoch);
                let mut to = now.log_end;
                if let Some(own) = &own {
                    to = to.min(own.end);
                }
                if own.is_none_or(|own| own.epoch == leaders.epoch) {
                    to = to.min(leaders.end);
                }
                self.cut(to, leaders.epoch, now)
            }
            LeaderResponse::OutOfRange { log_start } => {
                let lost = log_start.min(now.log_end);
                if now.log_end >= log_start && lost < self.high_watermark {
                    // The leader's log ends before committed records of this one.
                    return FollowerStep::Quarantine(Quarantine::CommittedRecordsDiffer {
                        at: lost,
                        high_watermark: self.high_watermark,
                    });
                }
                if self.may_be_given_up(log_start, now) {
                    return FollowerStep::Quarantine(Quarantine::GivenUp { at: log_start });
                }
                // The leader cannot confirm the records before its start, but this replica knows that they were committed.
                let is_committed = self.high_watermark >= log_start && !self.is_unclean;
                if is_committed && now.log_start < log_start && now.log_end == log_start {
                    return FollowerStep::Trim { to: log_start };
                }
                FollowerStep::Restart { at: log_start }
            }
            LeaderResponse::EpochAhead => FollowerStep::Quarantine(Quarantine::EpochAhead {
                last_epoch: now.last_epoch.unwrap_or_default(),
            }),
        }
    }

    /// Whether the log has records from this offset on that are older than an unclean election. They may have been committed
    /// although they are above the high watermark, which lags, and this log may be their last copy.
    #[must_use]
    pub fn may_be_given_up(&self, from: Offset, now: LogPosition) -> bool {
        let missed = |last: LeaderEpoch| self.epoch.get().saturating_sub(last.get());
        let is_older = self.is_unclean || now.last_epoch.map_or(0, missed) >= UNCLEAN_EPOCH_STEP;
        is_older && from.max(now.log_start) < now.log_end
    }

    fn cut(&self, to: Offset, agreed: LeaderEpoch, now: LogPosition) -> FollowerStep {
        if to < self.high_watermark {
            return FollowerStep::Quarantine(Quarantine::CommittedRecordsDiffer {
                at: to,
                high_watermark: self.high_watermark,
            });
        }
        if self.may_be_given_up(to, now) {
            return FollowerStep::Quarantine(Quarantine::GivenUp { at: to });
        }
        // Nothing would remain. Truncating at the very start is not possible if the offset lies within a
        // batch, so the log is restarted instead.
        let is_emptied = to < now.log_start || (to == now.log_start && to < now.log_end);
        if is_emptied {
            return FollowerStep::Restart { at: to };
        }
        // A truncation makes progress if it removes records, or an epoch that is only in this log and has no
        // records.
        let forgets_epoch = now.last_epoch.is_some_and(|last| last > agreed);
        if to >= now.log_end && !forgets_epoch {
            return FollowerStep::Quarantine(Quarantine::NoProgress { at: to });
        }
        FollowerStep::Truncate { to }
    }

    /// The records of a response in agreement are appended, or there were none.
    pub fn on_appended(&mut self, log_end: Offset) {
        self.is_confirmed = true;
        self.high_watermark = self
            .high_watermark
            .max(self.leader_high_watermark.unwrap_or_default().min(log_end));
    }

    /// The log was truncated and now ends at `log_end`.
    pub fn on_cut(&mut self, log_end: Offset) {
        self.is_confirmed = false;
        self.high_watermark = self.high_watermark.min(log_end);
    }

    /// The log was emptied and now starts at `at`.
    pub fn on_restarted(&mut self, at: Offset) {
        self.is_confirmed = false;
        self.high_watermark = at;
    }
}

/// What mutants do in place of the code above.
mod wrong {
    use super::{FollowerStep, LogPosition, PartitionFollower};

    pub(super) fn forget_epoch(follower: &PartitionFollower, mut own: LogPosition) -> LogPosition {
        if own.last_epoch < Some(follower.epoch) {
            own.last_epoch = None;
        }
        own
    }

    pub(super) fn cut_at_watermark(
        follower: &PartitionFollower,
        own: LogPosition,
    ) -> Option<FollowerStep> {
        let to = follower.high_watermark;
        (to < own.log_end).then_some(FollowerStep::Truncate { to })
    }
}
