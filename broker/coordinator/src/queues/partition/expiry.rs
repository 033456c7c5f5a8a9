//! Records that the log loses before they are done. Each is counted as expired, and gets a dead letter if the queue has them.
//!
//! The leader learns of the loss afterwards, so the letter has no copy of the record. Nor can it tell whether an offset that it has
//! never read held a job, a marker or an aborted record.

use std::ops::RangeInclusive;

use highwater_cluster::moment::Moment;
use highwater_protocol::ids::Offset;

use super::{QueuePartition, Seen};
use crate::queues::entries::{Entry, State};
use crate::queues::mutant::{Mutant, mutate};

/// How the log has lost a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Retention or a trim has deleted it. It stands for so many consecutive offsets.
    Deleted(u64),
    /// Compaction has removed it, or a repair of the tier has given it up.
    Compacted,
}

impl Loss {
    /// What a page has as the reason of the dead record. It is short, because every record of a partition can have it at once.
    fn stored(self) -> String {
        match self {
            Self::Deleted(1) => "(expired)".to_owned(),
            Self::Deleted(offsets) => format!("(expired {offsets})"),
            Self::Compacted => "(compacted)".to_owned(),
        }
    }

    pub(super) fn from_stored(reason: &str) -> Option<Self> {
        match reason.strip_prefix('(')?.strip_suffix(')')? {
            "expired" => Some(Self::Deleted(1)),
            "compacted" => Some(Self::Compacted),
            other => Some(Self::Deleted(other.strip_prefix("expired ")?.parse().ok()?)),
        }
    }

    /// The number of offsets that its dead letter stands for.
    #[must_use]
    pub const fn offsets(self) -> u64 {
        match self {
            Self::Deleted(offsets) => offsets,
            Self::Compacted => 1,
        }
    }

    pub(super) fn reason(self) -> String {
        match self {
            Self::Deleted(1) => {
                "the job expired: retention or a trim deleted its record".to_owned()
            }
            Self::Deleted(offsets) => format!(
                "the jobs at {offsets} offsets from this one on expired: retention or a trim deleted their records"
            ),
            Self::Compacted => {
                "the job expired: compaction or a repair removed its record".to_owned()
            }
        }
    }
}

impl QueuePartition {
    /// Ends the records among these offsets that the log no longer has, so that they block no key. Without a `loss` they were
    /// no jobs, like those of an aborted transaction. Leased and dead ones come to their own end.
    pub fn forget(
        &mut self,
        offsets: RangeInclusive<Offset>,
        loss: Option<Loss>,
        is_gone: impl Fn(Offset) -> bool,
    ) {
        for index in self.entries.between(*offsets.start(), *offsets.end()) {
            let entry = &self.entries[index];
            if matches!(entry.state, State::Ready | State::Waiting | State::Blocked)
                && is_gone(entry.offset)
            {
                match loss {
                    Some(loss) => self.expire(index, loss),
                    None => self.finish(index),
                }
            }
        }
    }

    /// Like [`Self::admit`], and counts the offsets without a record as expired. They get no dead letters, because compaction
    /// may have emptied most of a topic before the queue existed.
    pub fn admit_counting_gaps(
        &mut self,
        records: impl Iterator<Item = Seen>,
        end: Offset,
        now: Moment,
    ) {
        let (next, listed) = (self.next, self.entries.len());
        self.admit(records, end, now);
        let gaps = self.next.records_since(next) - (self.entries.len() - listed) as u64;
        self.count_expired(Loss::Compacted, gaps);
    }

    pub(super) fn expire_before(&mut self, log_start: Offset) {
        let loss = Loss::Deleted(1);
        self.forget(Offset::ZERO..=log_start, Some(loss), |offset| {
            offset < log_start
        });
        if self.next >= log_start {
            return;
        }
        let unread = log_start.records_since(self.next);
        if !self.has_letters_for_expired() {
            self.count_expired(loss, unread);
            self.next = log_start;
            return;
        }
        // Half of the capacity is left to the jobs that still exist, and the last letter stands for all remaining offsets. Without
        // any capacity, `next` stays until a later call.
        let letters = unread.min(self.capacity_left().div_ceil(2) as u64);
        for letter in 1..=letters {
            let offsets = if letter == letters {
                unread - letters + 1
            } else {
                1
            };
            self.entries.push(Entry::new(self.next));
            self.expire(self.entries.len() - 1, Loss::Deleted(offsets));
            self.next = Offset::new(self.next.get() + offsets);
        }
    }

    fn expire(&mut self, index: usize, loss: Loss) {
        self.count_expired(loss, loss.offsets());
        if !self.has_letters_for_expired() {
            return self.finish(index);
        }
        self.conclude(index, State::Dead);
        self.keep_reason(self.entries[index].offset, &loss.stored());
    }

    fn has_letters_for_expired(&self) -> bool {
        mutate!(self.settings.dead_letters.is_some(), ExpiredWithoutLetter => false)
    }

    fn count_expired(&mut self, loss: Loss, offsets: u64) {
        mutate!(ExpiredNotCounted => if matches!(loss, Loss::Deleted(_)) {
            return;
        });
        mutate!(CompactedNotCounted => if matches!(loss, Loss::Compacted) {
            return;
        });
        self.expired_total = self.expired_total.saturating_add(offsets);
    }
}
