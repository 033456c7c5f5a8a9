//! The state of a queue in one partition, as its leader has it.
//!
//! `next` is the first offset that the queue has not looked at. Every record before it is done, unless it has an entry. So the
//! state grows with the number of unfinished records, and not with the backlog.
//!
//! - here: new records, leases, and the passing of time
//! - `settle` the verdicts of workers, and dead records
//! - `expiry` records that the log loses before they are done
//! - `peek` what operators see
//! - `store` the load from the coordinator, and the writes to it
//!
//! # Order by key
//!
//! Keys are compared by a 32-bit hash, so two keys with the same hash are ordered as one. The next record of a key becomes ready
//! only when its predecessor is committed as done.
//!
//! A change of leader must not let two workers have the same key. So a record with a key is stored before it is first leased, and a
//! new leader holds all stored keys back for one `lease`. It uses the present value of that setting. If the setting was lowered
//! just before the failover, an earlier and longer lease can outlast the hold.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::messages::LeasedRange;
use highwater_protocol::queue_settings::{QueueDelay, QueueSettings};

use super::entries::{Entries, Entry, Holder, State};
use super::mutant::{Mutant, mutate};
use super::page;

mod expiry;
mod peek;
mod settle;
mod store;

pub use expiry::Loss;
use settle::Failure;
pub use settle::{Dead, check_settlements};
pub use store::Serial;

/// With so many changed pages, no record is added until they are stored. So a write fits into a request and a batch.
const DIRTY_PAGES_MAX: usize = 10_000;

/// Least time between two scans for timers, in ms.
const TIMER_STEP_MS: u64 = 10;

/// The pause before a share consumer gets the last attempt of a suspect, in ms.
const LAST_PAUSE_MS: u64 = 1000;

/// The difference between the pauses of two brokers with consecutive ranks, in ms.
const STAGGER_MS: u64 = 2000;
/// The number of different pauses. A broker's rank is taken modulo this number.
const STAGGER_STEPS: usize = 8;

/// The present, by both clocks.
#[derive(Debug, Clone, Copy)]
pub struct Time {
    /// For leases and waits.
    pub now: Moment,
    /// For what is stored, and for the end of what waits until a time of the wall clock.
    pub expiry: ExpiryTime,
}

impl Time {
    /// When the cluster's time reaches this time in ms; now, if it has.
    #[must_use]
    pub fn moment_of(self, wall: i64) -> Moment {
        let ahead = wall.saturating_sub(self.expiry.due().millis());
        self.now.plus_millis(ahead.try_into().unwrap_or(0))
    }
}

/// A record that the queue looks at for the first time.
#[derive(Debug, Clone, Copy)]
pub struct Seen {
    /// Its offset.
    pub offset: Offset,
    /// The hash of its key, if it has to keep its order.
    pub key: Option<NonZeroU32>,
    /// The end of its delay.
    pub not_before: Moment,
    /// Why its time or its key cannot be read. Any delivery could be too early, so it is dead for this reason.
    pub flaw: Option<&'static str>,
}

/// The leases of one request, through all of its partitions.
#[derive(Debug, Default)]
pub struct Grant {
    /// Number of records that are still wanted.
    pub wanted: u32,
    /// Number of records that were leased.
    pub taken: u32,
    /// The only record is a suspect.
    pub is_alone: bool,
    /// The worker holds other records, and would not keep a suspect apart from them.
    pub skips_suspects: bool,
    /// For a share consumer: the position of this broker among those of the cluster.
    pub broker_rank: Option<usize>,
    /// The leases in the present partition.
    pub leases: Vec<LeasedRange>,
}

/// The state of a queue in one partition.
#[derive(Debug)]
pub struct QueuePartition {
    settings: Arc<QueueSettings>,
    token: u64,
    generation: u64,
    /// Most entries, as granted by the coordinator.
    room: u32,
    next: Offset,
    /// The records before this offset may have been admitted under another `delay`.
    delay_known_from: Offset,
    entries: Entries,
    /// The suspects whose pause before the last attempt has begun.
    paused: BTreeSet<Offset>,
    /// Why the dead records are dead.
    reasons: BTreeMap<Offset, Arc<str>>,
    reason_bytes: usize,
    failures: page::Failures,
    /// The member ids of the workers with leases.
    workers: BTreeMap<Holder, Arc<str>>,
    dead_total: u64,
    expired_total: u64,
    /// Pages that have changed since the last write began.
    dirty: BTreeSet<u64>,
    calendar: page::Calendar,
    writes: store::Writes,
}

impl QueuePartition {
    /// The settings in force.
    #[must_use]
    pub const fn settings(&self) -> &Arc<QueueSettings> {
        &self.settings
    }

    /// The token of the load.
    #[must_use]
    pub const fn token(&self) -> u64 {
        self.token
    }

    /// The first offset that the queue has not looked at.
    #[must_use]
    pub const fn next(&self) -> Offset {
        self.next
    }

    /// The number of leases of each worker that has any.
    #[must_use]
    pub const fn leases(&self) -> &BTreeMap<Holder, u32> {
        self.entries.leases()
    }

    /// How many records can be added.
    #[must_use]
    pub fn capacity_left(&self) -> usize {
        match self.dirty.len() + self.writes.pages() {
            DIRTY_PAGES_MAX.. => 0,
            _ => (self.room as usize).saturating_sub(self.entries.len()),
        }
    }

    /// Whether new records are needed for so many leases.
    #[must_use]
    pub fn lacks(&self, records: u32) -> bool {
        self.entries.count(State::Ready) < records
            && self.capacity_left() > 0
            && !self.settings.is_paused
    }

    /// Looks at the offsets from `next` to before `end`, as far as there is capacity. `records` are those among them that are to
    /// be delivered, in ascending order; earlier ones are ignored.
    pub fn admit(&mut self, records: impl Iterator<Item = Seen>, end: Offset, now: Moment) {
        let (next, mut room) = (self.next, self.capacity_left());
        for seen in records.filter(|seen| seen.offset >= next) {
            if room == 0 {
                self.next = seen.offset;
                return;
            }
            room -= 1;
            if let Some(reason) = seen.flaw {
                // It gets no key, so that it holds up no other record.
                self.entries.push(Entry::new(seen.offset));
                self.bury(self.entries.len() - 1, reason);
                continue;
            }
            let mut entry = Entry {
                key: seen.key,
                is_dated: self.settings.delay == QueueDelay::Header,
                ..Entry::new(seen.offset)
            };
            entry.wait_until(seen.not_before.millis(), now.millis());
            self.entries.push(entry);
            self.touch(seen.offset);
        }
        self.next = next.max(end);
    }

    /// Whether a record from this offset on may be ready although the present `delay` holds it back.
    #[must_use]
    pub fn may_be_early(&self, from: Offset) -> bool {
        from < self.delay_known_from && self.settings.delay != QueueDelay::None
    }

    /// Applies the present `delay` to those of these records that are ready for their first delivery.
    pub fn postpone(
        &mut self,
        offsets: RangeInclusive<Offset>,
        not_before: impl Fn(Offset) -> Moment,
        now: Moment,
    ) {
        for index in self.entries.between(*offsets.start(), *offsets.end()) {
            let Entry {
                offset,
                state,
                attempts,
                ..
            } = self.entries[index];
            if state != State::Ready || attempts > 0 {
                continue;
            }
            let due = not_before(offset);
            if due > now {
                self.entries.change(index, |entry| {
                    entry.wait_until(due.millis(), now.millis());
                    (entry.is_dated, entry.is_backing_off) = (true, false);
                });
                self.touch(offset);
            }
        }
    }

    /// How many more records a worker may lease. Accepts count until they are committed, so leasing stops without a
    /// coordinator.
    #[must_use]
    pub fn leasable(&self, holder: Holder) -> u32 {
        if self.settings.is_paused || self.entries.has_lone_lease(holder) {
            return 0;
        }
        let open = self.entries.count(State::Leased) + self.entries.count(State::Done);
        self.settings.leased_max.saturating_sub(open)
    }

    /// The first record from an offset on that can be leased.
    pub fn first_ready(&mut self, from: Offset) -> Option<Offset> {
        let index = self.entries.find(State::Ready, from)?;
        let mut ready = self.entries[index..]
            .iter()
            .filter(|entry| entry.state == State::Ready);
        ready
            .find(|entry| self.is_known(entry))
            .map(|entry| entry.offset)
    }

    /// Whether a worker holds a suspect, and so must get no other record.
    #[must_use]
    pub fn has_lone_lease(&self, holder: Holder) -> bool {
        self.entries.has_lone_lease(holder)
    }

    /// If the first record that can be leased must run alone: for how long it has been ready.
    pub fn next_suspect_waited_ms(&mut self, now: Moment) -> Option<u64> {
        let offset = self.first_ready(Offset::ZERO)?;
        let entry = self.entries[self.entries.between(offset, offset).start];
        self.must_run_alone(&entry)
            .then(|| now.millis().saturating_sub(entry.due))
    }

    /// A suspect runs alone for its last two attempts.
    fn must_run_alone(&self, entry: &Entry) -> bool {
        mutate!(entry.is_suspect(), SuspectNotAlone => false)
            && entry.attempts.saturating_add(2) >= self.settings.attempts
    }

    /// Lets a suspect wait once, from when a share consumer first asks for its last attempt. Returns whether the wait begins now.
    ///
    /// Consumers that come and go within the pause cannot use up that attempt. And a worker that has crashed with the records of
    /// several brokers gets their last attempts at different times, although the brokers know nothing of each other's leases.
    fn begin_last_pause(&mut self, index: usize, holder: Holder, rank: usize, now: Moment) -> bool {
        let entry = self.entries[index];
        let is_last = entry.attempts.saturating_add(1) >= self.settings.attempts;
        if !is_last || !self.paused.insert(entry.offset) {
            return false;
        }
        let has_survived = entry.holder == Some(holder);
        let steps = if has_survived {
            0
        } else {
            rank % STAGGER_STEPS
        };
        let due = now.millis() + LAST_PAUSE_MS + steps as u64 * STAGGER_MS;
        self.entries.change(index, |entry| {
            entry.wait_until(due, now.millis());
            (entry.is_dated, entry.is_backing_off) = (false, true);
        });
        true
    }

    /// A record with a key is leased only once it is stored, so that the next leader knows which keys may be in use.
    fn is_known(&self, entry: &Entry) -> bool {
        entry.key.is_none() || entry.offset < self.writes.stored_next
    }

    /// Leases the ready records of a batch, the lowest offsets first.
    pub fn lease(
        &mut self,
        holder: Holder,
        (batch, epoch): (RangeInclusive<Offset>, LeaderEpoch),
        grant: &mut Grant,
        now: Moment,
    ) {
        let mut leasable = self.leasable(holder);
        let due = now.millis() + u64::from(self.settings.lease_ms);
        for index in self.entries.between(*batch.start(), *batch.end()) {
            let entry = self.entries[index];
            if leasable == 0 || grant.wanted == 0 {
                break;
            }
            let attempt = entry.attempts.saturating_add(1);
            let is_alone = self.must_run_alone(&entry);
            let has_company = grant.taken > 0 || grant.skips_suspects;
            if entry.state != State::Ready || !self.is_known(&entry) {
                continue;
            }
            let rank = grant.broker_rank.filter(|_| is_alone);
            let waits = rank.is_some_and(|rank| self.begin_last_pause(index, holder, rank, now));
            if waits || is_alone && has_company {
                continue;
            }
            self.entries.change(index, |entry| {
                (entry.state, entry.due, entry.attempts) = (State::Leased, due, attempt);
                (entry.holder, entry.is_adopted, entry.is_alone) = (Some(holder), false, is_alone);
            });
            (leasable, grant.wanted, grant.taken) =
                (leasable - 1, grant.wanted - 1, grant.taken + 1);
            match grant.leases.last_mut() {
                Some(run)
                    if (run.last.next(), run.attempt, run.epoch)
                        == (entry.offset, attempt, epoch) =>
                {
                    run.last = entry.offset;
                }
                _ => grant.leases.push(LeasedRange {
                    first: entry.offset,
                    last: entry.offset,
                    attempt,
                    epoch,
                }),
            }
            if is_alone {
                (grant.is_alone, grant.wanted) = (true, 0);
            }
        }
    }

    /// Ends the leases and waits that are over, and counts the records before the log start as expired.
    pub fn on_tick(&mut self, log_start: Offset, now: Moment) {
        self.entries.free_keys(now.millis());
        if now.millis() >= self.entries.next_due {
            self.end_timers(now);
        }
        self.expire_before(log_start);
    }

    fn end_timers(&mut self, now: Moment) {
        self.entries.next_due = u64::MAX;
        for index in 0..self.entries.len() {
            let entry = self.entries[index];
            match entry.state {
                _ if !entry.has_timer() => {}
                _ if entry.due > now.millis() => {
                    self.entries.next_due = self.entries.next_due.min(entry.due);
                }
                State::Leased => self.fail(
                    index,
                    Failure::silent("the lease of the last attempt ran out"),
                    now,
                ),
                _ => self
                    .entries
                    .change(index, |entry| entry.state = State::Ready),
            }
        }
        self.entries.next_due = self.entries.next_due.max(now.millis() + TIMER_STEP_MS);
    }

    fn finish(&mut self, index: usize) {
        self.conclude(index, State::Done);
    }

    /// Gives an entry a state that counts from the next write on.
    fn conclude(&mut self, index: usize, state: State) {
        let Serial(serial) = self.sync();
        self.entries
            .change(index, |entry| (entry.state, entry.due) = (state, serial));
        self.failures.remove(self.entries[index].offset);
        self.paused.remove(&self.entries[index].offset);
        self.touch(self.entries[index].offset);
    }

    fn touch(&mut self, offset: Offset) {
        let page = offset.get() / page::OFFSETS;
        if self.dirty.last() != Some(&page) {
            self.dirty.insert(page);
        }
    }
}
