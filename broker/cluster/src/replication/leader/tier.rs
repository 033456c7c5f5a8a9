//! Which logs can be continued when the first records of a partition are in the tier.
//!
//! A follower does not copy records that are in the tier, but *resumes* after them. It must do so if its log ends before the
//! leader's local start. Outside the maximal ISR it also must if it is empty, or if it ends exactly at that start and its last
//! epoch does not confirm it. While the topic is paused the tier may be about to be dropped, so followers resume at the leader's
//! local start.
//!
//! A new leader must continue the tier. If its log ends before the tier does, or contradicts it after an unclean election, the log
//! restarts at the end of the tier, without any state of producers.

use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::messages::TierPointer;

use super::{FollowerFetch, PartitionLeader};

/// The leader's log of a partition with records in the tier.
#[derive(Debug, Clone, Copy)]
pub struct TieredLog<'a> {
    /// The partition's pointer.
    pub pointer: &'a TierPointer,
    /// First offset of the local log.
    pub local_start: Offset,
    /// The leader epoch of that offset.
    pub first_epoch: Option<LeaderEpoch>,
    /// The tier may be about to be dropped, so followers get all local records.
    pub is_paused: bool,
}

impl TieredLog<'_> {
    /// Where followers resume; `None` if they copy the whole partition.
    #[must_use]
    pub fn resume_offset(&self) -> Option<Offset> {
        match self.is_paused {
            true => Some(self.local_start).filter(|at| *at > self.pointer.start),
            false => Some(self.pointer.end.max(self.local_start)),
        }
    }
}

impl PartitionLeader {
    /// Whether a follower must resume although [`Self::check_fetch`] has no objection. `is_empty`: its log has no records.
    #[must_use]
    pub fn must_resume(&self, fetch: &FollowerFetch, is_empty: bool, log: &TieredLog<'_>) -> bool {
        if self.is_in_maximal(fetch.follower) {
            return false;
        }
        if is_empty {
            return Some(fetch.offset) < log.resume_offset();
        }
        // The log has no epochs before its start, so a follower that was truncated to it may have diverged earlier.
        let stored = log
            .pointer
            .last_epoch
            .filter(|_| log.pointer.end == log.local_start);
        let is_confirmed =
            fetch.last_epoch.is_some() && [stored, log.first_epoch].contains(&fetch.last_epoch);
        fetch.offset == log.local_start && fetch.offset > Offset::ZERO && !is_confirmed
    }
}

/// Whether a log with these offsets may be led. If not, it restarts where the tier ends. After a clean election a log has every
/// committed record, whatever the pointer says about epochs.
pub fn continues_tier(
    pointer: &TierPointer,
    log: std::ops::Range<Offset>,
    is_unclean: bool,
    epoch_at: impl FnOnce(Offset) -> Option<LeaderEpoch>,
) -> bool {
    if pointer.is_copy || log.end < pointer.end {
        return pointer.is_copy;
    }
    match pointer
        .last_epoch
        .filter(|_| is_unclean && pointer.has_records())
    {
        Some(last) if log.start < pointer.end => {
            epoch_at(Offset::new(pointer.end.get() - 1)) == Some(last)
        }
        Some(last) => epoch_at(log.start).is_none_or(|first| first >= last),
        None => true,
    }
}
