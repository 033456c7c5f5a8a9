//! Bounds the number of idempotent producers that a broker remembers, over all of its partitions.
//!
//! If a partition forgets an active producer, it stores that producer's next retry a second time. But any client can
//! invent producer ids, and a partition must accept unknown ids, so memory is bounded for the broker as a whole:
//!
//! - Below the bound, every partition remembers all producers whose ids the cluster allocated. Invented ids may
//!   only fill a quarter of it: beyond that, each displaces another one.
//! - Above it, a partition with more than its fair share (the bound divided by the number of partitions that have
//!   producers) removes one producer for each new one, but only a dispensable one: its id was never allocated by
//!   the cluster, or it has been silent for [`SILENT_MS_MIN`]. Without such a producer the partition grows.
//! - At the hard limit, one and a half times the bound, such a partition also removes active producers, and the
//!   broker's log says so.
//! - A partition with less than its fair share always grows.
//! - Producers with an open transaction are never removed. So at the hard limit, no transaction begins in a partition whose
//!   open ones take its fair share.
//!
//! Retention removes the surplus by the same rules.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

use highwater_protocol::ids::{ProducerId, Timestamp};

/// Producers that have been silent for this long are removed first: by then clients have given up their last batches.
pub(crate) const SILENT_MS_MIN: i64 = 10 * 60 * 1000;

/// The part of the bound that producers with invented ids may fill is one divided by this.
const UNALLOCATED_PART: usize = 4;

/// Shortest time between two warnings about active producers that were removed.
const WARNING_INTERVAL_MS: i64 = 60 * 1000;

/// The producers that a new one may displace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Displaces {
    /// None: there is room.
    Nobody,
    /// One with an id that was never allocated, or one that has been silent for [`SILENT_MS_MIN`].
    Dispensable,
    /// Any.
    Anybody,
}

/// The bound, and how much of it is used.
#[derive(Debug)]
pub(crate) struct ProducerBudget {
    max: usize,
    held: AtomicUsize,
    /// Partitions that remember at least one producer.
    holders: AtomicUsize,
    /// Ids below this are allocated.
    allocated_below: AtomicU64,
    /// Active producers that were removed since the start.
    active_removed: AtomicU64,
    /// When the last warning about them was logged.
    warned_at_ms: AtomicI64,
}

impl ProducerBudget {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            max,
            held: AtomicUsize::new(0),
            holders: AtomicUsize::new(0),
            allocated_below: AtomicU64::new(0),
            active_removed: AtomicU64::new(0),
            warned_at_ms: AtomicI64::new(i64::MIN),
        }
    }

    /// Sets the end of the allocated ids.
    pub(crate) fn on_allocated(&self, end: ProducerId) {
        self.allocated_below.fetch_max(end.get(), Ordering::Relaxed);
    }

    /// The number of producers that all partitions together remember.
    pub(crate) fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    fn is_at_hard_limit(&self) -> bool {
        self.held() >= self.max.saturating_add(self.max / 2)
    }

    /// What each partition with producers may remember if all of them together remember `max`.
    fn fair_share(&self, max: usize) -> usize {
        let holders = self.holders.load(Ordering::Relaxed).max(1);
        (max / holders).max(1)
    }

    /// Active producers that were removed since the start.
    #[cfg(test)]
    pub(crate) fn active_removed(&self) -> u64 {
        self.active_removed.load(Ordering::Relaxed)
    }

    /// Records that a partition removed a producer that may still retry its last batches.
    fn on_active_removed(&self, id: ProducerId, now: Timestamp) {
        let removed = self.active_removed.fetch_add(1, Ordering::Relaxed) + 1;
        let before = self.warned_at_ms.load(Ordering::Relaxed);
        // The clock may have been set back.
        let is_recent = (0..WARNING_INTERVAL_MS).contains(&now.millis().saturating_sub(before));
        let swap = |to| {
            self.warned_at_ms
                .compare_exchange(before, to, Ordering::Relaxed, Ordering::Relaxed)
        };
        if !is_recent && swap(now.millis()).is_ok() {
            tracing::warn!(
                producer = %id, since_start = removed, remembered = self.held(),
                "an active producer was forgotten, because too many producers write at the same time: \
                 if it retries its last batch, the records are stored twice"
            );
        }
    }
}

/// The part of the bound that one partition uses. Returned when dropped.
#[derive(Debug)]
pub(crate) struct ProducerShare {
    budget: Arc<ProducerBudget>,
    held: usize,
}

impl ProducerShare {
    pub(crate) fn new(budget: &Arc<ProducerBudget>) -> Self {
        Self {
            budget: Arc::clone(budget),
            held: 0,
        }
    }

    /// Updates the number of producers that the partition remembers.
    pub(crate) fn hold(&mut self, producers: usize) {
        let (all, holders) = (&self.budget.held, &self.budget.holders);
        if producers > self.held {
            all.fetch_add(producers - self.held, Ordering::Relaxed);
        } else {
            all.fetch_sub(self.held - producers, Ordering::Relaxed);
        }
        match (self.held, producers) {
            (0, 1..) => drop(holders.fetch_add(1, Ordering::Relaxed)),
            (1.., 0) => drop(holders.fetch_sub(1, Ordering::Relaxed)),
            _ => {}
        }
        self.held = producers;
    }

    /// Which producers of the partition a new one may displace.
    pub(crate) fn displaces(&self) -> Displaces {
        if !self.is_over(self.budget.max) {
            Displaces::Nobody
        } else if !self.budget.is_at_hard_limit() {
            Displaces::Dispensable
        } else {
            Displaces::Anybody
        }
    }

    /// Whether a transaction may begin in the partition, which has `open` others.
    pub(crate) fn may_open_transaction(&self, open: usize) -> bool {
        !self.budget.is_at_hard_limit() || open < self.budget.fair_share(self.budget.max)
    }

    /// Whether a new producer with an invented id must displace another one.
    pub(crate) fn has_many_unallocated(&self) -> bool {
        self.is_over(self.budget.max / UNALLOCATED_PART)
    }

    /// Whether the broker remembers `max` producers, and this partition its fair share of them.
    fn is_over(&self, max: usize) -> bool {
        self.budget.held() >= max && self.held >= self.budget.fair_share(max)
    }

    /// Whether the cluster allocated an id. Until this broker knows of any allocation, all ids count as
    /// allocated.
    pub(crate) fn was_allocated(&self, id: ProducerId) -> bool {
        let end = self.budget.allocated_below.load(Ordering::Relaxed);
        end == 0 || id.serial().get() < end
    }

    /// See [`ProducerBudget::on_active_removed`].
    pub(crate) fn on_active_removed(&self, id: ProducerId, now: Timestamp) {
        self.budget.on_active_removed(id, now);
    }
}

impl Drop for ProducerShare {
    fn drop(&mut self) {
        self.hold(0);
    }
}
