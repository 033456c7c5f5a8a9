//! The follower's side of replication: requests to the leader, and applying its responses to the local log.

use std::sync::Arc;

use highwater_cluster::replication::follower::{
    Ask, FollowerStep, LeaderResponse, LogPosition, PartitionFollower, Quarantine,
};
use highwater_protocol::compacted_batch::{EmptyBatch, filler};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::messages::FetchPartitionResult;
use highwater_protocol::record_batch::{BatchError, BatchHeader, verify_batch};
use highwater_storage::compaction::cleaned;
use highwater_storage::log::suspicion;
use highwater_storage::{AppendError, Durability, ReadError, SmallFileError, StorageError};
use thiserror::Error;

use super::{Partition, Role};
use crate::mutant::{Mutant, mutate};

/// Batches are verified and appended in runs of this size, so that the verified bytes are still in the
/// processor's cache when they are copied.
const RUN_BYTES: usize = 512 << 10;

/// The outcome of a leader's response.
#[derive(Debug)]
pub enum Followed {
    /// The response was applied.
    Took,
    /// The local log was truncated to agree with the leader's; fetch again at once.
    Cut,
    /// The response was ignored: the log or the leader has changed since the request.
    Dropped,
    /// The leader refuses the fetch; its metadata or this broker's is out of date.
    Refused(ErrorCode),
    /// The replica was quarantined.
    Quarantined,
    /// The response could not be applied; a later one may succeed.
    Failed(FollowError),
}

/// Why a response could not be applied.
#[derive(Debug, Error)]
pub enum FollowError {
    #[error("the leader sent a batch that does not verify: {0}")]
    Batch(#[from] BatchError),
    #[error("the leader sent a batch of leader epoch {found:?}, it leads in {epoch}")]
    Epoch {
        found: Option<LeaderEpoch>,
        epoch: LeaderEpoch,
    },
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("the leader's offer to resume cannot be read: {0}")]
    Offer(#[from] SmallFileError),
}

impl Partition {
    /// The next request to the leader, and the durable end of the local log; `None` if this replica does not
    /// follow or is offline.
    pub fn ask(&self) -> Option<(Ask, Offset)> {
        if self.is_retired() || self.offline_reason().is_some() {
            return None;
        }
        let state = self.state.lock();
        match &state.role {
            Role::Follower(follower) => {
                let mut ask = follower.ask(self.position());
                if suspicion::is_suspect(&self.log) {
                    // It only asks whether the leader is there. A leader refuses this epoch, and records no progress.
                    let ahead = ask.epoch.get().saturating_add(1);
                    ask.position.last_epoch = Some(LeaderEpoch::new(ahead));
                }
                Some((ask, self.log.durable_end()))
            }
            Role::Idle | Role::Leader(_) => None,
        }
    }

    /// Says whether this replica is so far behind that no acknowledgement waits for it.
    pub(crate) fn set_catching_up(&self, is_catching_up: bool) {
        let was_catching_up = self.log.is_catching_up();
        self.log.set_catching_up(is_catching_up);
        // After the flag: either this call or `take_in` sees the records of a response that is being applied.
        if was_catching_up && !is_catching_up && self.log.durable_end() < self.log.end() {
            self.request_durable();
        }
    }

    fn request_durable(&self) {
        if self.log.options().durability == Durability::Synced {
            self.log.request_durable();
        }
    }

    pub(super) fn position(&self) -> LogPosition {
        let now = self.log.position();
        LogPosition {
            log_start: now.start,
            log_end: now.end,
            last_epoch: now.latest_epoch,
        }
    }

    /// Whether applying a response may wait for the disk, because it truncates or trims the log.
    pub fn waits_for_disk(&self, result: &FetchPartitionResult) -> bool {
        result.diverging.is_some()
            || result.error == ErrorCode::OffsetOutOfRange
            || (result.error == ErrorCode::OffsetTiered && !result.records.is_empty())
            || (result.error == ErrorCode::None && result.log_start > self.log.log_start())
            || {
                let (leaders, own) = (
                    result.settled_end.unwrap_or_default(),
                    cleaned::settled_end(&self.log),
                );
                leaders != own && self.log.end() < leaders.max(own)
            }
            || self.may_lack_marker(self.log.end(), result)
    }

    /// Applies a response of the leader.
    pub fn on_followed(
        &self,
        requested: &Ask,
        result: &FetchPartitionResult,
        now: Timestamp,
    ) -> Followed {
        let _transition = self.transition.lock();
        if self.is_retired() || self.offline_reason().is_some() {
            return Followed::Dropped;
        }
        if suspicion::is_suspect(&self.log) {
            return self.give_up_suspect(requested, result.error);
        }
        let response = match (result.error, &result.diverging) {
            (ErrorCode::None, None) => LeaderResponse::Agrees,
            (ErrorCode::None, Some(end)) => LeaderResponse::Diverges(end.clone()),
            (ErrorCode::OffsetOutOfRange, _) => LeaderResponse::OutOfRange {
                log_start: result.log_start,
            },
            (ErrorCode::EpochAhead, _) => LeaderResponse::EpochAhead,
            (ErrorCode::OffsetTiered, _) => {
                return self
                    .on_offer(requested, result)
                    .unwrap_or_else(Followed::Failed);
            }
            (other, _) => return Followed::Refused(other),
        };
        let step = {
            let mut state = self.state.lock();
            let Role::Follower(follower) = &mut state.role else {
                return Followed::Dropped;
            };
            let epoch_end = |epoch| self.epoch_end(epoch);
            follower.on_response(
                requested,
                response,
                result.high_watermark,
                self.position(),
                epoch_end,
            )
        };
        let done = match step {
            FollowerStep::Drop => return Followed::Dropped,
            FollowerStep::Append => {
                // A log that was never compacted lacks no tombstones.
                let settled = result.settled_end.unwrap_or_default();
                let taken = match self.check_settled(settled) {
                    Ok(true) => self.take_in(requested, result, now),
                    Ok(false) => Ok(false),
                    Err(error) => Err(error.into()),
                };
                match taken {
                    Ok(true) => return Followed::Took,
                    Ok(false) => self.restart(result.log_start),
                    Err(error) => return Followed::Failed(error),
                }
            }
            FollowerStep::Truncate { to } => {
                return self
                    .truncate(to, requested.epoch)
                    .unwrap_or_else(Followed::Failed);
            }
            FollowerStep::Trim { to } => self.log.trim_prefix(to).map(drop).map_err(Into::into),
            FollowerStep::Restart { at } if result.diverging.is_some() => self.empty_from(at),
            FollowerStep::Restart { at } => self.restart(at),
            FollowerStep::Quarantine(why) => return self.stop_following(&why),
        };
        match done {
            Ok(()) => Followed::Cut,
            Err(error) => Followed::Failed(error),
        }
    }

    /// A suspect log is rebuilt, because it would keep its damage or its wrong start. But the leader must have answered first:
    /// the metadata may name one that is lost, and this log may be the last copy.
    fn give_up_suspect(&self, requested: &Ask, error: ErrorCode) -> Followed {
        use ErrorCode::{EpochAhead, OffsetOutOfRange, OffsetTiered};
        let is_current = matches!(&self.state.lock().role, Role::Follower(follower) if follower.epoch() == requested.epoch);
        if !is_current {
            return Followed::Dropped;
        }
        if !matches!(
            error,
            ErrorCode::None | EpochAhead | OffsetOutOfRange | OffsetTiered
        ) {
            return Followed::Refused(error);
        }
        let reason =
            "its disk has changed it; see the file `damaged` or `suspect` in its directory";
        self.quarantine(Arc::from(reason));
        Followed::Quarantined
    }

    pub(super) fn stop_following(&self, why: &Quarantine) -> Followed {
        self.quarantine(Arc::from(why.to_string()));
        Followed::Quarantined
    }

    fn truncate(&self, to: Offset, epoch: LeaderEpoch) -> Result<Followed, FollowError> {
        let before = self.log.end();
        let end = match self.log.truncate_suffix(to) {
            Ok(end) => end,
            Err(StorageError::OutOfRange { .. }) if to < cleaned::relied_end(&self.log) => {
                return Ok(self.stop_following(&Quarantine::CommittedRecordsDiffer {
                    at: to,
                    high_watermark: cleaned::relied_end(&self.log),
                }));
            }
            // The batch that holds `to` begins before the log start, so nothing would remain. The leader may still
            // have records between the log start and `to`.
            Err(StorageError::OutOfRange { start, .. }) => {
                return self.empty_from(start.min(to)).map(|()| Followed::Cut);
            }
            Err(error) => return Err(error.into()),
        };
        // A former leader that got no records drops only its epoch. A restart does that to every idle partition that it led.
        if end < before {
            tracing::info!(
                topic = %self.topic, partition = %self.partition, leader_epoch = %epoch,
                from = %before, to = %end, "log cut to agree with the leader's"
            );
        }
        self.on_follower(|follower| follower.on_cut(end));
        Ok(Followed::Cut)
    }

    pub(super) fn restart(&self, at: Offset) -> Result<(), FollowError> {
        tracing::info!(
            topic = %self.topic, partition = %self.partition,
            end = %self.log.end(), %at, "log restarted where the leader's log starts"
        );
        self.log.restart_at(at)?;
        self.on_follower(|follower| follower.on_restarted(at));
        Ok(())
    }

    /// Whether this log may be continued with the leader's, which may lack tombstones below its settled end. `false`: this
    /// log may have values that such a tombstone has deleted, and would not get the tombstone.
    ///
    /// A complete replica always may: everything below the leader's settled end is committed, so its log ends there or later.
    fn check_settled(&self, leaders: Offset) -> Result<bool, StorageError> {
        let own = self.log.position();
        let settled = cleaned::settled_end(&self.log);
        if own.end >= leaders.max(settled) {
            // It has all those tombstones itself, or has removed them together with the values.
            if cleaned::clean_end(&self.log) >= leaders {
                cleaned::settle(&self.log, leaders);
            }
            return Ok(true);
        }
        // This log lacks records that replaced or deleted others. It is being filled, or was not counted when the
        // tombstones were removed: its broker was down while the partition was moved away from it and back.
        if leaders > settled && own.start < own.end {
            return Ok(mutate!(false, StaleLogContinued => true));
        }
        // From here on it may get values whose tombstones are before the old settled end.
        cleaned::settle_at(&self.log, leaders.max(own.end))?;
        Ok(true)
    }

    /// Whether a transaction is open here that has ended in the leader's log. Its marker is in the part that is missing here,
    /// or compaction has removed it. `end` is the log end at the time of the request.
    fn may_lack_marker(&self, end: Offset, result: &FetchPartitionResult) -> bool {
        // Only a log that was compacted may lack markers.
        let Some(settled) = result.settled_end.filter(|_| end < result.high_watermark) else {
            return false;
        };
        // Markers are removed only below the settled end. The last stable offset alone does not show that a marker is below
        // the high watermark: after a loss of power, the leader's high watermark may be older than its producer snapshot.
        let ended_before = result.last_stable.min(settled);
        // Transactions that are older than the leader's log start do not hold back its last stable offset.
        let ended = result.log_start..ended_before;
        let open = self.log.open_transactions(usize::MAX);
        open.iter().any(|one| ended.contains(&one.first))
    }

    /// Appends the records of a response. Only then does the leader's high watermark count. `false`: the log cannot be
    /// continued.
    fn take_in(
        &self,
        requested: &Ask,
        result: &FetchPartitionResult,
        now: Timestamp,
    ) -> Result<bool, FollowError> {
        let mut rest = &result.records[..];
        while !rest.is_empty() {
            let (first, run) = verified_run(rest, requested.epoch)?;
            let own = self.log.position();
            if first < own.end
                && let Some((rest_of_filler, bytes)) = filler_behind(run, own.end)
            {
                self.log
                    .append_copy(&rest_of_filler, result.time_floor, now)?;
                rest = &rest[bytes..];
                continue;
            }
            let is_all_gone = own.start == own.end || result.log_start >= own.end;
            if first < own.end && is_all_gone {
                // The leader's log starts in the middle of a batch, which is sent whole. The leader has
                // deleted everything before that start, so this log may drop what it has there.
                if own.start == own.end {
                    self.restart_at_own_start(first)?;
                } else {
                    self.restart(first)?;
                }
                // The restarted log has forgotten it, and would be restarted again because of the next response.
                cleaned::settle_at(&self.log, result.settled_end.unwrap_or_default())?;
            }
            self.log.append_copy(run, result.time_floor, now)?;
            rest = &rest[run.len()..];
        }
        let end = self.log.end();
        // Now this log reaches the high watermark, and so has every marker that there is. Until now the leader cannot have
        // taken it for in sync, so it may be emptied.
        let lacks_marker = end >= result.high_watermark
            && self.may_lack_marker(requested.position.log_end, result);
        if lacks_marker {
            return Ok(false);
        }
        if !result.records.is_empty() {
            let bytes = result.records.len() as u64;
            let mut state = self.state.lock();
            state.traffic.replicated_bytes += bytes;
            self.note_change();
            state.volume.on_appended(bytes, end);
        }
        self.on_follower(|follower| follower.on_appended(end));
        // The fetcher of a replica that is catching up writes its records back.
        if !result.records.is_empty() && !self.log.is_catching_up() {
            self.request_durable();
        }
        let start = result.log_start.min(self.high_watermark());
        if start > self.log.log_start() {
            self.log.trim_prefix(start)?;
        }
        Ok(true)
    }

    /// Changes the follower's state and publishes its high watermark. The caller holds `transition`, so the
    /// role cannot have changed since the response was found to be current.
    pub(super) fn on_follower(&self, change: impl FnOnce(&mut PartitionFollower)) {
        let mut state = self.state.lock();
        let Role::Follower(follower) = &mut state.role else {
            return;
        };
        change(follower);
        let high_watermark = follower.high_watermark();
        state.volume.on_committed(high_watermark);
        if self.publish(high_watermark) && self.readers.on_commit() {
            drop(state);
            self.grown();
        }
    }
}

/// The part behind `end` of a filler that begins before it, and the filler's length in the response. The leader has
/// compacted batches of which this log has only the first.
fn filler_behind(records: &[u8], end: Offset) -> Option<(EmptyBatch, usize)> {
    let header = BatchHeader::parse(records).ok()?;
    let epoch = header.leader_epoch?;
    let reaches_further = header.is_filler() && end < header.next_offset();
    reaches_further.then(|| {
        let rest = filler(end, header.next_offset(), epoch);
        (rest, header.batch_bytes as usize)
    })
}

/// The verified batches at the start of `records`, up to about [`RUN_BYTES`], and their first offset.
fn verified_run(records: &[u8], epoch: LeaderEpoch) -> Result<(Offset, &[u8]), FollowError> {
    let mut first = None;
    let mut bytes = 0;
    loop {
        let header = verify_batch(&records[bytes..])?;
        if header.leader_epoch.is_none_or(|found| found > epoch) {
            return Err(FollowError::Epoch {
                found: header.leader_epoch,
                epoch,
            });
        }
        let first = *first.get_or_insert(header.base_offset);
        bytes += header.batch_bytes as usize;
        if bytes >= RUN_BYTES || bytes >= records.len() {
            return Ok((first, &records[..bytes]));
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::Offset;
    use highwater_protocol::messages::Acks;

    use crate::test_replica::{Replica, transactional};

    #[test]
    fn a_diverged_follower_drops_its_open_transaction_below_the_leaders_log_start_offset() {
        // The former leader's log ends at the new one's start, or must first be truncated there.
        for has_more in [false, true] {
            let [former, leader] = Replica::pair(&[1, 2], 1);
            former.begin(&transactional(7, 0, 3));
            if has_more {
                former.append(1, "lost", Acks::Leader).unwrap();
            }
            leader.lead(5, &[2], 1);
            leader.append(3, "deleted", Acks::Leader).unwrap();
            leader.append(2, "kept", Acks::Leader).unwrap();
            leader.log().trim_prefix(Offset::new(3)).unwrap();

            former.follow(&leader, 5, false);
            former.catch_up(&leader);
            assert_eq!(former.log().end(), Offset::new(5));
            assert!(former.log().open_transactions(1).is_empty(), "{has_more}");
        }
    }

    #[test]
    fn a_follower_still_tracks_an_open_transaction_after_the_leader_deletes_its_records() {
        for is_in_sync in [true, false] {
            let [leader, follower] = Replica::pair(&[1, 2], 1);
            leader.begin(&transactional(7, 0, 3));
            follower.pull(&leader);
            // In sync, the follower misses the high watermark, and only the leader knows that the records are committed.
            follower.pull_changed(&leader, |result| {
                if is_in_sync {
                    result.high_watermark = Offset::ZERO;
                }
            });
            leader.lead(5, if is_in_sync { &[1, 2] } else { &[1] }, 1);
            leader.log().trim_prefix(Offset::new(3)).unwrap();

            follower.follow(&leader, 5, false);
            follower.catch_up(&leader);
            assert_eq!(follower.log().log_start(), Offset::new(3));
            assert_eq!(follower.log().open_transactions(1).len(), 1, "{is_in_sync}");
        }
    }
}
