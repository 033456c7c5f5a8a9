//! Batches that are too large for their topic or for a request. Such a batch is halved until the parts fit, or have one record.
//!
//! The parts share the number of their batch, and divide its sequence numbers, so the batches after it stay valid. A part is
//! sent only while nothing is in flight. So a number still names one batch in flight, and a retry is still among the batches
//! that the broker remembers.
//!
//! If an earlier attempt was appended before the limit was lowered, the broker refuses the parts for their used sequence
//! numbers, and they fail as possibly committed.
//!
//! A batch for which the broker names records as the cause is split around those. They fail, and the other parts are sent.

use std::time::Duration;

use tokio::time::Instant;

use super::super::batch::{Batch, BatchLimits, Builders};
use super::{Finished, PartitionQueue, QueueOptions};

/// Every topic accepts batches of this size, because `max.message.bytes` is at least 1 KiB.
const BYTES_ALWAYS_ACCEPTED: usize = 1 << 10;

/// After this time without a size error, full batches are tried again, because the limit may have been raised.
const LIMIT_LASTS: Duration = Duration::from_secs(60);

/// The size of batches, before compression, to which a partition keeps since a size error.
#[derive(Debug)]
pub(super) struct SizeLimit {
    bytes: usize,
    lowered_at: Option<Instant>,
}

impl SizeLimit {
    pub(super) const NONE: Self = Self {
        bytes: usize::MAX,
        lowered_at: None,
    };

    /// Only for producers that number their batches. Without numbers, a refused batch can be overtaken and fail.
    pub(super) fn lift_if_old(&mut self, now: Instant) {
        if self.lowered_at.is_some_and(|at| now >= at + LIMIT_LASTS) {
            *self = Self::NONE;
        }
    }
}

impl PartitionQueue {
    /// The limits of the open batch.
    #[inline]
    pub(super) fn limits(&self, options: &QueueOptions) -> BatchLimits {
        BatchLimits {
            bytes: options.limits.bytes.min(self.size_limit.bytes),
            records: options.limits.records,
        }
    }

    /// A batch of several records was refused for its size.
    pub(super) fn on_too_large(&mut self, batch: &mut Batch) {
        batch.is_too_large = true;
        let half = (batch.plain_bytes / 2).max(BYTES_ALWAYS_ACCEPTED);
        self.size_limit = SizeLimit {
            bytes: self.size_limit.bytes.min(half),
            lowered_at: Some(Instant::now()),
        };
        // It may be above the new limit already.
        self.close_open();
    }

    /// A batch that may be in the log stays whole unless it is refused itself, because the broker recognizes only the whole.
    fn must_halve(&self, batch: &Batch) -> bool {
        let is_above_limit = batch.plain_bytes > self.size_limit.bytes && !batch.may_be_appended;
        batch.is_too_large || (is_above_limit && batch.records > 1)
    }

    /// Whether the next batch has to wait until nothing is in flight.
    #[inline]
    pub(super) fn next_goes_alone(&self) -> bool {
        let next = self.ready.front();
        next.is_some_and(|batch| {
            batch.is_part || !batch.at_fault.is_empty() || self.must_halve(batch)
        })
    }

    /// Whether the other records of a refused batch can still be stored once and in order. A transaction fails as a whole.
    pub(super) fn can_save_rest(&self, batch: &Batch, at_fault: &[u32]) -> bool {
        let has_rest = at_fault.len() < batch.records as usize
            && at_fault.iter().any(|index| *index < batch.records);
        let is_last = self.in_flight.is_empty()
            && self.returned.is_empty()
            && self.appended <= Some(batch.number);
        let keeps_order = self.sequences.is_some() || is_last;
        has_rest && keeps_order && self.part().is_none() && !batch.may_be_appended
    }

    /// Gives up the records at fault in the next batch, and makes it small enough. Call it before [`Self::take`].
    pub(in crate::producer) fn fit_next(
        &mut self,
        options: &QueueOptions,
        builders: &Builders,
    ) -> Vec<Finished> {
        let mut finished = Vec::new();
        let is_unfit =
            |queue: &Self, next: &Batch| !next.at_fault.is_empty() || queue.must_halve(next);
        while self.in_flight.is_empty()
            && self.ready.front().is_some_and(|next| is_unfit(self, next))
            && let Some(batch) = self.ready.pop_front()
        {
            if batch.at_fault.is_empty() {
                let middle = batch.records / 2;
                for half in batch.split(&[middle], builders).into_iter().rev() {
                    self.ready.push_front(half);
                }
            } else {
                self.take_out_faults(batch, builders, &mut finished);
                if self.sequences.is_some() {
                    self.restart_numbers(options, &mut finished);
                }
            }
        }
        finished
    }

    fn take_out_faults(
        &mut self,
        mut batch: Batch,
        builders: &Builders,
        finished: &mut Vec<Finished>,
    ) {
        let (at_fault, error) = (std::mem::take(&mut batch.at_fault), self.cause(&batch));
        let is_at_fault = |index: u32| at_fault.binary_search(&index).is_ok();
        let is_cut = |index: &u32| is_at_fault(*index) != is_at_fault(*index - 1);
        let cuts: Vec<u32> = (1..batch.records).filter(is_cut).collect();
        let first = batch.ticket.first;
        for mut part in batch.split(&cuts, builders).into_iter().rev() {
            if is_at_fault(part.ticket.first - first) {
                part.ticket.blame(0);
                self.finish(part, Err(error.clone()), finished);
            } else {
                self.ready.push_front(part);
            }
        }
    }

    /// The size of the batch that would be sent next, at most.
    pub(in crate::producer) fn next_bytes(&self) -> usize {
        match (self.ready.front(), &self.open) {
            (Some(batch), _) => batch.bytes.len(),
            (None, Some(open)) => open.builder.len_bytes(),
            (None, None) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lowered_size_limit_is_lifted_after_a_while() {
        let now = Instant::now();
        let mut limit = SizeLimit {
            bytes: 2000,
            lowered_at: Some(now),
        };
        limit.lift_if_old(now + LIMIT_LASTS / 2);
        assert_eq!(limit.bytes, 2000);
        limit.lift_if_old(now + LIMIT_LASTS);
        assert_eq!(limit.bytes, usize::MAX);
    }
}
