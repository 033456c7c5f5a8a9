//! Bounds the number of idempotent producers that a broker remembers, over all of its partitions.
//!
//! A producer is *active* until it has been silent for [`SILENT_MS_MIN`]. If a partition forgets an active producer, it stores
//! that producer's next retry a second time. So leaders let new producers wait instead. A partition's *share* of a number is that
//! number divided by the number of partitions that have producers.
//!
//! | the broker remembers | a partition with more than | does this |
//! |---|---|---|
//! | half of the bound | its share of that | forgets silent producers |
//! | the bound | its share of what is left up to the hard limit | lets new producers wait |
//! | a quarter more | its share of that | forgets an active producer for each new one that cannot wait |
//! | half as many more: the hard limit | its share of that | forgets active producers, when retention runs |
//!
//! - Silent producers go long before new ones wait, because all count as active after a start or a truncation.
//! - Producers that were *loaded*, at a start or a truncation, may be long dead, and more than the bound. Until they are
//!   forgotten, the last three rows move up, so that none of them goes early and new ones still find capacity: see [`with_headroom`].
//! - The shares beyond the bound shrink as they are used, so that crowded partitions leave capacity for the others.
//! - Followers, markers and the internal topics cannot wait, so they have a reserve. A replica that has forgotten an active producer
//!   lets all unknown ones wait until that one counts as silent.
//! - Any client can invent producer ids. Beyond a quarter of the bound, each such id displaces another one. They also make way
//!   for a producer that would have to wait.
//! - Producers with an open transaction are never removed. So at the hard limit, no new producer begins a transaction in a
//!   partition whose open ones take its share of the bound.
//!
//! The bound is `EngineOptions::producers_max`, and a producer takes about 0.4 KB in each of its logs. Each partition also has
//! limits of its own (`state::table`). Whatever the budget, retention removes producers that have been silent for a day.
//!
//! Invented ids are accepted at all because, after a cluster was wiped, running producers still use the ids of the old one.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

use highwater_protocol::ids::{ProducerId, Timestamp};

use crate::producer::state::PRODUCERS_MAX;

/// After this long, clients have given up their last batches. By default, ours and Java's retry for 2 minutes, and librdkafka
/// for 5.
pub(crate) const SILENT_MS_MIN: i64 = 10 * 60 * 1000;

/// The part of the bound that producers with invented ids may fill is one divided by this.
const UNALLOCATED_PART: usize = 4;

/// Shortest time between two warnings about active producers that were removed.
const WARNING_INTERVAL_MS: i64 = 60 * 1000;

/// A partition admits this many producers even if that is more than a quarter of the bound.
const PARTITION_MIN: usize = 20_000;

/// How short of capacity a partition is. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    /// Nobody is forgotten.
    Low,
    /// Silent producers are forgotten.
    Crowded,
    /// Ids that were never allocated are forgotten, and a leader lets new producers wait.
    Full,
    /// Active producers are forgotten.
    Overfull,
}

/// A number of producers that leaders admit, and the reserve for those that cannot wait.
pub(crate) const fn with_reserve(admitted: usize) -> usize {
    admitted.saturating_add(admitted / 4)
}

/// The number of producers that leaders admit in place of `max`, while so many loaded ones are remembered.
///
/// The headroom is half of the reserve, because followers that have loaded nothing must remember the new producers too. The
/// ceiling keeps repeated starts from raising the limit without end. It is above what release 0.3.0 holds in the same memory.
fn with_headroom(max: usize, loaded: usize) -> usize {
    let wanted = loaded.saturating_add(max / 8);
    wanted.clamp(max, max.saturating_mul(3))
}

/// The bound, and how much of it is used.
#[derive(Debug)]
pub(crate) struct ProducerBudget {
    max: usize,
    held: AtomicUsize,
    /// The sum of [`ProducerShare::loaded`].
    loaded: AtomicUsize,
    /// Partitions that remember at least one producer.
    holders: AtomicUsize,
    /// Ids below this are allocated.
    allocated_below: AtomicU64,
    /// Active producers that were removed since the start.
    active_removed: AtomicU64,
    /// Appends that were refused since the start, because their producer has to wait.
    refused: AtomicU64,
    /// When the last warning about removed producers was logged.
    warned_at_ms: AtomicI64,
}

impl ProducerBudget {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            max,
            held: AtomicUsize::new(0),
            loaded: AtomicUsize::new(0),
            holders: AtomicUsize::new(0),
            allocated_below: AtomicU64::new(0),
            active_removed: AtomicU64::new(0),
            refused: AtomicU64::new(0),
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

    /// The most producers that the leader of one partition admits, if it has loaded so many.
    pub(crate) fn partition_max(&self, loaded: usize) -> usize {
        with_headroom((self.max / 4).clamp(PARTITION_MIN, PRODUCERS_MAX), loaded)
    }

    /// The bound in force, which loaded producers may have raised.
    fn bound(&self) -> usize {
        with_headroom(self.max, self.loaded.load(Ordering::Relaxed))
    }

    fn hard_limit(&self) -> usize {
        self.bound().saturating_add(self.max / 2)
    }

    /// What each partition with producers may remember if all of them together remember `max`.
    fn fair_share(&self, max: usize) -> usize {
        max / self.holders.load(Ordering::Relaxed).max(1)
    }

    /// Appends that were refused since the start.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Active producers that were removed since the start.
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
                 if this replica leads, new producers wait for up to 10 minutes"
            );
        }
    }
}

/// The part of the bound that one partition uses. Returned when dropped.
#[derive(Debug)]
pub(crate) struct ProducerShare {
    budget: Arc<ProducerBudget>,
    held: usize,
    /// The producers that the partition has loaded, less the silent ones that retention has removed since.
    loaded: usize,
}

impl ProducerShare {
    pub(crate) fn new(budget: &Arc<ProducerBudget>) -> Self {
        Self {
            budget: Arc::clone(budget),
            held: 0,
            loaded: 0,
        }
    }

    /// Updates the number of producers that the partition has from its log.
    pub(crate) fn set_loaded(&mut self, producers: usize) {
        // Adding first keeps other partitions from seeing a bound that is too low.
        self.budget.loaded.fetch_add(producers, Ordering::Relaxed);
        self.budget.loaded.fetch_sub(self.loaded, Ordering::Relaxed);
        self.loaded = producers;
    }

    /// Gives back the headroom of so many producers. Active ones must not count, or removing one would be a reason to remove
    /// the next.
    pub(crate) fn on_silent_removed(&mut self, producers: usize) {
        if self.loaded > 0 {
            self.set_loaded(self.loaded.saturating_sub(producers));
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

    /// The pressure on the partition when `more` producers are about to be added.
    pub(crate) fn pressure(&self, more: usize) -> Pressure {
        let budget = &self.budget;
        let (all, own) = (budget.held(), self.held + more);
        let left = budget.hard_limit().saturating_sub(all);
        // Without new producers, only the hard limit is a reason to forget active ones.
        let overfull_from = if more == 0 {
            budget.hard_limit()
        } else {
            budget.bound().saturating_add(budget.max / 4)
        };
        let is_full = all + more > budget.bound() && own > budget.fair_share(left);
        if self.is_over(overfull_from, more) {
            Pressure::Overfull
        } else if more > 0 && (is_full || own > budget.partition_max(self.loaded)) {
            Pressure::Full
        } else if self.is_over(budget.max / 2, more) {
            Pressure::Crowded
        } else {
            Pressure::Low
        }
    }

    /// Whether a new producer may begin a transaction in the partition, which has `open` others.
    pub(crate) fn may_open_transaction(&self, open: usize) -> bool {
        let budget = &self.budget;
        budget.held() < budget.hard_limit() || open < budget.fair_share(budget.max).max(1)
    }

    /// Whether a new producer with an invented id must displace another one.
    pub(crate) fn has_many_unallocated(&self) -> bool {
        self.is_over(self.budget.max / UNALLOCATED_PART, 1)
    }

    /// Whether `more` producers take the broker beyond `max`, and this partition beyond its fair share of that.
    fn is_over(&self, max: usize, more: usize) -> bool {
        self.budget.held() + more > max && self.held + more > self.budget.fair_share(max).max(1)
    }

    /// The budget of which this is a part.
    pub(crate) fn budget(&self) -> &ProducerBudget {
        &self.budget
    }

    /// Counts an append whose producer has to wait.
    pub(crate) fn on_refused(&self) {
        self.budget.refused.fetch_add(1, Ordering::Relaxed);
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
        self.set_loaded(0);
    }
}
