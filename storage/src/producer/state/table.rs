//! The producers that a partition remembers, and which of them it forgets first.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, ProducerEpoch, ProducerId, Timestamp};
use highwater_protocol::record_batch::BatchHeader;

use super::Producer;
use super::sequence_check::{BatchesCheck, SequenceCheck, SequenceError, one};
use super::steady_clock::SteadyClock;
use crate::producer::budget::{
    Pressure, ProducerBudget, ProducerShare, SILENT_MS_MIN, with_reserve,
};

/// The most producers that the leader of a partition admits; further ones wait. After a load it may admit up to a quarter more.
/// It bounds the size of a snapshot, and the time for which copying one holds up appends. All partitions of a broker together have
/// another bound.
pub const PRODUCERS_MAX: usize = 120_000;

/// A partition with more producers forgets the silent ones, which keeps its snapshots small.
const CROWDED_FROM: usize = 10_000;

/// A producer that has been silent for this long may be forgotten.
pub const IDLE_MS_MAX: i64 = 24 * 3600 * 1000;

/// A producer and the time of its last batch, which is not part of the state. The timestamps in the log are the producer's own, so
/// one that is known only from there counts as heard when the table is first used.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    producer: Producer,
    /// By this broker's clock; the end of time until [`Producers::forget_idle`] has seen a producer from the log.
    heard: Timestamp,
    /// By the table's [`SteadyClock`].
    heard_steady_ms: i64,
}

impl Entry {
    fn new(producer: Producer) -> Self {
        Self {
            producer,
            heard: Timestamp::from_millis(i64::MAX),
            heard_steady_ms: 0,
        }
    }

    /// Notes that the producer has just written, and returns its state.
    fn on_heard(&mut self, clock: SteadyClock) -> &mut Producer {
        self.heard = clock.reading.unwrap_or(self.heard);
        self.heard_steady_ms = clock.elapsed_ms;
        &mut self.producer
    }
}

/// What this broker has seen of the beginning of an open transaction. It is not part of the state, and a snapshot lacks it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Beginning {
    /// By this broker's clock. `None` if the transaction was read from the log.
    pub(super) time: Option<Timestamp>,
    /// The producer's previous batch was a marker.
    pub(super) follows_marker: bool,
}

/// The bounds of the times at which the producers of a table were last heard.
#[derive(Debug, Clone, Copy, Default)]
struct Quiet {
    /// Of those without an open transaction.
    earliest: Option<Timestamp>,
    latest: Option<Timestamp>,
}

impl Quiet {
    /// Whether no producer has been silent for too long, and none was heard in the future.
    fn lasts(self, now: ExpiryTime) -> bool {
        let is_recent = |heard| now.age_ms(heard) <= Some(IDLE_MS_MAX);
        self.earliest.is_none_or(is_recent) && self.latest <= Some(now.stamp())
    }
}

/// The state of all producers that a partition remembers.
#[derive(Debug)]
pub struct Producers {
    known: HashMap<ProducerId, Entry>,
    /// Open transactions with their first offsets, oldest first.
    pub(super) open: BTreeMap<(Offset, ProducerId), Beginning>,
    /// Beyond this many producers without an open transaction, each new one displaces another, even an active one.
    max: usize,
    clock: SteadyClock,
    /// Until this time of `clock`, an unknown producer may be one that was forgotten early and still retries.
    uncertain_until_ms: i64,
    /// The same time by the broker's clock, in a copy or a snapshot, until `clock` takes it over.
    pub(crate) saved_uncertain_until: Option<Timestamp>,
    /// The producers that were added since the last snapshot.
    pub(crate) unsaved: usize,
    /// The part of the broker's budget that this table uses; copies and tables in tests use none.
    pub(super) share: Option<ProducerShare>,
    /// When silent producers were last looked for.
    looked: Option<Timestamp>,
    /// What the last look at all producers has found, unless one has written since.
    quiet: Option<Quiet>,
    /// Producers by the time of their last batch, oldest first. An entry is valid only while its offset is still that
    /// of the producer's last batch.
    silent: VecDeque<(ProducerId, Offset)>,
    /// Producer ids that were not allocated when their first batch arrived, in order of arrival.
    unallocated: VecDeque<ProducerId>,
}

impl Default for Producers {
    fn default() -> Self {
        Self::with_max(with_reserve(PRODUCERS_MAX))
    }
}

/// Copies the state for a snapshot.
impl Clone for Producers {
    fn clone(&self) -> Self {
        Self {
            known: self.known.clone(),
            open: self.open.clone(),
            saved_uncertain_until: self.uncertain_until(),
            ..Self::with_max(self.max)
        }
    }
}

/// The times of the last batches are not part of the state.
impl PartialEq for Producers {
    fn eq(&self, other: &Self) -> bool {
        self.sorted() == other.sorted()
    }
}

impl Eq for Producers {}

impl Producers {
    /// An empty table that remembers at most `max` producers without an open transaction, and at least 1.
    #[must_use]
    pub fn with_max(max: usize) -> Self {
        Self {
            known: HashMap::new(),
            open: BTreeMap::new(),
            max: max.max(1),
            clock: SteadyClock::default(),
            uncertain_until_ms: 0,
            saved_uncertain_until: None,
            unsaved: 0,
            share: None,
            looked: None,
            quiet: None,
            silent: VecDeque::new(),
            unallocated: VecDeque::new(),
        }
    }

    /// The same table, counted against a broker's budget.
    pub(crate) fn paid_from(self, budget: &Arc<ProducerBudget>) -> Self {
        self.with_share(ProducerShare::new(budget))
    }

    /// Lets the table grow only as far as one partition may on a broker with this budget.
    pub(crate) fn bound_by(&mut self, budget: &ProducerBudget) {
        let admitted = budget.partition_max(self.known.len());
        self.max = self.max.min(with_reserve(admitted));
    }

    fn with_share(mut self, mut share: ProducerShare) -> Self {
        self.bound_by(share.budget());
        share.set_loaded(self.known.len());
        share.hold(self.known.len());
        self.share = Some(share);
        self.unallocated = self.by_silence().into_iter().map(|(id, _)| id).collect();
        self
    }

    /// Replaces the state with that of another table, and keeps counting against the same budget.
    pub(crate) fn replace(&mut self, mut with: Self) {
        // The snapshot from which the other table was built may lack the same producers.
        let uncertain_left_ms = self.uncertain_until_ms - self.clock.elapsed_ms;
        with.uncertain_until_ms = with
            .uncertain_until_ms
            .max(with.clock.elapsed_ms + uncertain_left_ms);
        with.saved_uncertain_until = with.saved_uncertain_until.max(self.saved_uncertain_until);
        *self = match self.share.take() {
            Some(share) => with.with_share(share),
            None => with,
        };
    }

    /// Until when unknown producers must wait, by the broker's clock. The end of time if the table has not seen that clock yet.
    pub(crate) fn uncertain_until(&self) -> Option<Timestamp> {
        let left_ms = self.uncertain_until_ms - self.clock.elapsed_ms;
        let now_ms = self.clock.reading.map_or(i64::MAX, Timestamp::millis);
        let own = (left_ms > 0).then(|| Timestamp::from_millis(now_ms.saturating_add(left_ms)));
        own.max(self.saved_uncertain_until)
    }

    /// Advances the clock, and continues a saved wait on it. A clock that is behind does not make that wait longer than a new one.
    fn advance(&mut self, now: Timestamp) {
        self.clock.advance(now);
        if let Some(until) = self.saved_uncertain_until.take() {
            let left_ms = until.millis().saturating_sub(now.millis());
            let until_ms = self.clock.elapsed_ms + left_ms.clamp(0, SILENT_MS_MIN);
            self.uncertain_until_ms = self.uncertain_until_ms.max(until_ms);
        }
    }

    /// The producers that may be forgotten, with the offset of their last batch, lowest first.
    fn by_silence(&self) -> Vec<(ProducerId, Offset)> {
        let known = self.known.iter().map(|(id, entry)| (*id, &entry.producer));
        let idle = known.filter(|(_, one)| one.transaction.is_none());
        let mut order: Vec<_> = idle.map(|(id, one)| (id, one.last_offset)).collect();
        order.sort_unstable_by_key(|(id, offset)| (*offset, *id));
        order
    }

    /// The number of producers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// Whether there are no producers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// The state of one producer.
    #[must_use]
    pub fn get(&self, id: ProducerId) -> Option<&Producer> {
        self.known.get(&id).map(|entry| &entry.producer)
    }

    /// All producers, sorted by id.
    #[must_use]
    pub fn sorted(&self) -> Vec<(ProducerId, Producer)> {
        let known = self.known.iter();
        let mut all: Vec<_> = known.map(|(id, entry)| (*id, entry.producer)).collect();
        all.sort_unstable_by_key(|(id, _)| *id);
        all
    }

    /// Inserts a producer from a snapshot.
    pub(crate) fn insert(&mut self, id: ProducerId, producer: Producer) {
        self.quiet = None;
        if let Some(first) = producer.transaction {
            self.open.insert((first, id), Beginning::default());
        }
        self.known.insert(id, Entry::new(producer));
    }

    /// The result of checking a batch. A batch without a producer id is appended.
    #[must_use]
    pub fn check(&self, header: &BatchHeader) -> SequenceCheck {
        let known = header.producer.and_then(|stamp| self.get(stamp.id));
        Producer::check(known, header)
    }

    /// The result of checking batches of which either all or none are appended. Each is checked as if those before it were in
    /// the log.
    ///
    /// # Errors
    /// [`SequenceError`] for the first batch that must be rejected, or if only some of the batches are in the log
    /// already.
    pub fn check_all<'a>(
        &self,
        headers: impl Iterator<Item = &'a BatchHeader>,
    ) -> Result<BatchesCheck, SequenceError> {
        // Producer states after the preceding batches. Not needed for the usual single batch.
        let mut ahead: HashMap<ProducerId, Producer> = HashMap::new();
        let mut previous: Option<&BatchHeader> = None;
        let mut unit = None;
        for header in headers {
            if let Some(before) = previous.take()
                && let Some(stamp) = &before.producer
            {
                let known = self.get(stamp.id).copied();
                let new = || known.unwrap_or_else(|| Producer::new(stamp.epoch));
                let producer = ahead.entry(stamp.id).or_insert_with(new);
                producer.record(stamp, before);
            }
            let id = header.producer.map(|stamp| stamp.id);
            let known = id.and_then(|id| ahead.get(&id).or_else(|| self.get(id)));
            let so_far = one(header, Producer::check(known, header))?;
            match (&mut unit, so_far) {
                (None, first) => unit = Some(first),
                (Some(BatchesCheck::Append | BatchesCheck::Begins(_)), BatchesCheck::Append) => {}
                (
                    Some(BatchesCheck::Duplicate { last_offset, .. }),
                    BatchesCheck::Duplicate {
                        last_offset: last, ..
                    },
                ) => {
                    // If the offset of one batch is unknown, so is the last offset of all.
                    *last_offset = last_offset.zip(last).map(|(a, b)| a.max(b));
                }
                _ => return Err(SequenceError::PartlyDuplicate),
            }
            if !matches!(so_far, BatchesCheck::Duplicate { .. }) {
                previous = Some(header);
            }
        }
        Ok(unit.unwrap_or(BatchesCheck::Append))
    }

    /// Whether a leader can record these batches without forgetting an active producer, and without missing the retry of one that
    /// it has forgotten. If not, their producer must wait.
    pub(crate) fn admits<'a>(
        &mut self,
        headers: impl Iterator<Item = &'a BatchHeader>,
        now: Timestamp,
    ) -> bool {
        let mut ids = headers
            .filter_map(|header| header.producer.map(|stamp| stamp.id))
            .filter(|id| !self.known.contains_key(id))
            .peekable();
        if ids.peek().is_none() {
            return true;
        }
        let new = ids.collect::<HashSet<_>>().len();
        self.advance(now);
        let has_capacity = self.pressure(new) < Pressure::Full
            || (new == 1 && self.first_to_forget(Pressure::Full).is_some());
        let is_admitted = has_capacity && self.clock.elapsed_ms >= self.uncertain_until_ms;
        if !is_admitted && let Some(share) = &self.share {
            share.on_refused();
        }
        is_admitted
    }

    /// Records a batch that is in the log. Never rejects it: a batch that a leader accepted is binding for its
    /// followers. `now` is `None` if the batch was read from the log, not appended. For markers there is
    /// [`Self::end_transaction`]; other control batches mean nothing for producers.
    pub fn record(&mut self, header: &BatchHeader, now: Option<Timestamp>) {
        let Some(stamp) = header.producer.filter(|_| !header.is_control) else {
            return;
        };
        let clock = self.clock_at(now);
        // Nearly every producer is known, and `entry` would hash its id twice.
        let (producer, is_known) = match self.known.get_mut(&stamp.id) {
            Some(known) => (known.on_heard(clock), true),
            None => (self.entry(stamp.id, stamp.epoch, now), false),
        };
        let was_open = producer.transaction.is_some();
        let follows_marker = header.is_transactional && is_known && producer.ends_with_marker();
        producer.record(&stamp, header);
        if let Some(first) = producer.transaction.filter(|_| !was_open) {
            let beginning = Beginning {
                time: now,
                follows_marker,
            };
            self.open.insert((first, stamp.id), beginning);
        }
    }

    /// The state of a producer that has just written. A new one may displace another.
    pub(super) fn entry(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        now: Option<Timestamp>,
    ) -> &mut Producer {
        let clock = self.clock_at(now);
        if !self.known.contains_key(&id) {
            self.add(id, epoch);
        }
        let new = || Entry::new(Producer::new(epoch));
        self.known.entry(id).or_insert_with(new).on_heard(clock)
    }

    /// The clock for a producer that has just written.
    fn clock_at(&mut self, now: Option<Timestamp>) -> SteadyClock {
        self.quiet = None;
        if let Some(now) = now {
            self.clock.advance(now);
        }
        self.clock
    }

    fn add(&mut self, id: ProducerId, epoch: ProducerEpoch) {
        let share = self.share.as_ref();
        let unallocated_in = share.filter(|share| !share.was_allocated(id));
        let is_unallocated = unallocated_in.is_some();
        if unallocated_in.is_some_and(ProducerShare::has_many_unallocated)
            && let Some(other) = self.first_unallocated()
        {
            self.forget(other);
        } else {
            self.displace(1);
        }
        self.known.insert(id, Entry::new(Producer::new(epoch)));
        self.unsaved += 1;
        self.update_share();
        if is_unallocated {
            self.unallocated.push_back(id);
        }
    }

    /// Producers with an open transaction cannot be removed. If they counted, the others would displace each other.
    fn removable(&self) -> usize {
        self.known.len().saturating_sub(self.open.len())
    }

    /// The pressure when `more` producers are about to be added.
    fn pressure(&self, more: usize) -> Pressure {
        let own = match self.removable() + more {
            count if count > self.max => Pressure::Overfull,
            count if count > CROWDED_FROM => Pressure::Crowded,
            _ => Pressure::Low,
        };
        let share = self.share.as_ref();
        share.map_or(own, |share| own.max(share.pressure(more)))
    }

    /// Removes one producer if capacity for `more` is short. Returns whether it did.
    fn displace(&mut self, more: usize) -> bool {
        let Some(id) = self.first_to_forget(self.pressure(more)) else {
            return false;
        };
        self.forget(id);
        true
    }

    /// The producer that makes way under this pressure.
    fn first_to_forget(&mut self, pressure: Pressure) -> Option<ProducerId> {
        if pressure == Pressure::Low {
            return None;
        }
        let oldest = self.longest_silent();
        let entry = oldest.and_then(|id| self.known.get(&id));
        if entry.is_some_and(|entry| self.is_silent(entry)) {
            return oldest;
        }
        match pressure {
            Pressure::Low | Pressure::Crowded => None,
            Pressure::Full => self.first_unallocated(),
            Pressure::Overfull => self.first_unallocated().or(oldest),
        }
    }

    /// Whether a producer has been silent for so long that it no longer retries its last batches.
    fn is_silent(&self, entry: &Entry) -> bool {
        self.clock.elapsed_ms - entry.heard_steady_ms >= SILENT_MS_MIN
    }

    fn update_share(&mut self) {
        if let Some(share) = &mut self.share {
            share.hold(self.known.len());
        }
    }

    fn forget(&mut self, id: ProducerId) {
        let forgotten = self.known.remove(&id);
        self.update_share();
        let Some(entry) = forgotten.filter(|entry| !self.is_silent(entry)) else {
            return;
        };
        // Any client can invent ids, and must not make other producers wait by that.
        if self
            .share
            .as_ref()
            .is_none_or(|share| share.was_allocated(id))
        {
            let silent_from_ms = entry.heard_steady_ms + SILENT_MS_MIN;
            self.uncertain_until_ms = self.uncertain_until_ms.max(silent_from_ms);
        }
        if let (Some(share), Some(now)) = (&self.share, self.clock.reading) {
            share.on_active_removed(id, now);
        }
    }

    /// The oldest producer whose id the cluster never allocated.
    fn first_unallocated(&mut self) -> Option<ProducerId> {
        while let Some(id) = self.unallocated.front().copied() {
            // The metadata may have reported the allocation since.
            let share = self.share.as_ref();
            let is_unallocated = share.is_some_and(|share| !share.was_allocated(id));
            if is_unallocated && self.get(id).is_some_and(|one| one.transaction.is_none()) {
                return Some(id);
            }
            self.unallocated.pop_front();
        }
        None
    }

    /// The removable producer whose last batch has the lowest offset. The cost of sorting all producers is spread over as many
    /// batches as there are producers.
    fn longest_silent(&mut self) -> Option<ProducerId> {
        // Producers that are not in the queue are newer than all that are, and those that have written since the
        // sorting have moved to the back. So the first one whose offset is unchanged has been silent for longest.
        while let Some((id, offset)) = self.silent.front().copied() {
            let is_valid = |one: &Producer| one.last_offset == offset && one.transaction.is_none();
            if self.get(id).is_some_and(is_valid) {
                return Some(id);
            }
            self.silent.pop_front();
        }
        if self.removable() > 0 {
            self.silent = self.by_silence().into();
        }
        self.silent.front().map(|(id, _)| *id)
    }

    /// Forgets producers without a batch for [`IDLE_MS_MAX`], and those for which capacity is short. Called periodically.
    ///
    /// A producer that is known only from the log counts as active now, because its timestamps say nothing about this
    /// broker's clock. If that clock seems to have jumped since the last call, all producers count as active now: a
    /// jump must not make a broker forget producers that are about to retry.
    pub fn forget_idle(&mut self, expiry: ExpiryTime) {
        let now = expiry.stamp();
        let since = |then: Timestamp| now.millis().saturating_sub(then.millis());
        let looked = self.looked.replace(now);
        let steady = looked.is_some_and(|looked| (0..IDLE_MS_MAX / 2).contains(&since(looked)));
        let before = self.known.len();
        let is_quiet = steady && self.quiet.is_some_and(|quiet| quiet.lasts(expiry));
        if !is_quiet {
            self.expire(expiry, steady);
        }
        self.update_share();
        self.advance(now);
        while let Some(id) = self.first_to_forget(self.pressure(0).min(Pressure::Crowded)) {
            self.forget(id);
        }
        if let Some(share) = &mut self.share {
            share.on_silent_removed(before - self.known.len());
        }
        while self.displace(0) {}
        if !is_quiet || self.known.len() < before {
            self.unallocated.retain(|id| self.known.contains_key(id));
        }
        // The budget counts producers, so the memory of a past crowd must be returned.
        if self.known.capacity() > 4 * self.known.len() {
            self.known.shrink_to_fit();
            self.unallocated.shrink_to_fit();
            self.silent = VecDeque::new();
        }
    }

    /// The part of [`Self::forget_idle`] that looks at all producers.
    fn expire(&mut self, expiry: ExpiryTime, is_clock_steady: bool) {
        let now = expiry.stamp();
        for began in self.open.values_mut() {
            began.time.get_or_insert(now);
        }
        let mut quiet = Quiet::default();
        self.known.retain(|_, known| {
            #[cfg(test)]
            crate::testing::count_look();
            let heard = if is_clock_steady {
                known.heard.min(now)
            } else {
                now
            };
            known.heard = heard;
            quiet.latest = quiet.latest.max(Some(heard));
            // An open transaction whose producer is forgotten would never end for readers.
            if known.producer.transaction.is_some() {
                return true;
            }
            let stays = expiry.age_ms(heard) <= Some(IDLE_MS_MAX);
            if stays {
                quiet.earliest = Some(quiet.earliest.map_or(heard, |other| other.min(heard)));
            }
            stays
        });
        self.quiet = Some(quiet);
    }
}
