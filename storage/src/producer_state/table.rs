//! The producers that a partition remembers, and which of them it forgets first.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, ProducerEpoch, ProducerId, Timestamp};
use highwater_protocol::record_batch::BatchHeader;

use super::Producer;
use super::verdict::{SequenceError, UnitVerdict, Verdict, one};
use crate::producer_budget::{Displaces, ProducerBudget, ProducerShare, SILENT_MS_MIN};

/// The most producers that a partition remembers, about 4 MB, besides those with an open transaction
/// ([`OPEN_TRANSACTIONS_MAX`]); all partitions of a broker together have another bound ([`ProducerBudget`]). Beyond it, each
/// new producer displaces another one, whose next batch then counts as that of a new producer.
pub const PRODUCERS_MAX: usize = 10_000;

/// A producer that has been silent for this long may be forgotten.
pub const IDLE_MS_MAX: i64 = 24 * 3600 * 1000;

/// A producer and the time of its last batch by this broker's clock. The time is `None` if the producer is known only
/// from the log, whose timestamps are the producer's own. It is not part of the state.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    producer: Producer,
    heard: Option<Timestamp>,
}

impl Entry {
    /// Notes that the producer has just written, and returns its state.
    fn on_heard(&mut self, now: Option<Timestamp>) -> &mut Producer {
        self.heard = self.heard.max(now);
        &mut self.producer
    }

    /// Whether the producer has been silent for so long that it no longer retries its last batches. A producer that is
    /// known only from the log may have written them just before the start.
    fn is_silent(&self, now: Option<Timestamp>) -> bool {
        let heard = self.heard.zip(now);
        heard.is_some_and(|(heard, now)| {
            now.millis().saturating_sub(heard.millis()) >= SILENT_MS_MIN
        })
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

/// The state of all producers that a partition remembers.
#[derive(Debug)]
pub struct Producers {
    known: HashMap<ProducerId, Entry>,
    /// Open transactions with their first offsets, oldest first.
    pub(super) open: BTreeMap<(Offset, ProducerId), Beginning>,
    max: usize,
    /// The part of the broker's budget that this table uses; copies and tables in tests use none.
    pub(super) share: Option<ProducerShare>,
    /// When silent producers were last looked for.
    looked: Option<Timestamp>,
    /// Producers by the time of their last batch, oldest first. An entry is valid only while its offset is still that
    /// of the producer's last batch.
    silent: VecDeque<(ProducerId, Offset)>,
    /// Producer ids that were not allocated when their first batch arrived, in order of arrival.
    unallocated: VecDeque<ProducerId>,
}

impl Default for Producers {
    fn default() -> Self {
        Self::with_max(PRODUCERS_MAX)
    }
}

/// Copies the state for a snapshot.
impl Clone for Producers {
    fn clone(&self) -> Self {
        Self {
            known: self.known.clone(),
            open: self.open.clone(),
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
    /// An empty table with another bound than [`PRODUCERS_MAX`], at least 1.
    #[must_use]
    pub fn with_max(max: usize) -> Self {
        Self {
            known: HashMap::new(),
            open: BTreeMap::new(),
            max: max.max(1),
            share: None,
            looked: None,
            silent: VecDeque::new(),
            unallocated: VecDeque::new(),
        }
    }

    /// The same table, counted against a broker's budget.
    pub(crate) fn paid_from(self, budget: &Arc<ProducerBudget>) -> Self {
        self.with_share(ProducerShare::new(budget))
    }

    fn with_share(mut self, mut share: ProducerShare) -> Self {
        share.hold(self.known.len());
        self.share = Some(share);
        self.unallocated = self.by_silence().into_iter().map(|(id, _)| id).collect();
        self
    }

    /// Replaces the state with that of another table, and keeps counting against the same budget.
    pub(crate) fn replace(&mut self, with: Self) {
        *self = match self.share.take() {
            Some(share) => with.with_share(share),
            None => with,
        };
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
        let heard = None;
        if let Some(first) = producer.transaction {
            self.open.insert((first, id), Beginning::default());
        }
        self.known.insert(id, Entry { producer, heard });
    }

    /// The verdict on a batch. A batch without a producer id is appended.
    #[must_use]
    pub fn check(&self, header: &BatchHeader) -> Verdict {
        let known = header.producer.and_then(|stamp| self.get(stamp.id));
        Producer::check(known, header)
    }

    /// The verdict on batches of which either all or none are appended. Each is checked as if those before it were in
    /// the log.
    ///
    /// # Errors
    /// [`SequenceError`] for the first batch that must be rejected, or if only some of the batches are in the log
    /// already.
    pub fn check_all<'a>(
        &self,
        headers: impl Iterator<Item = &'a BatchHeader>,
    ) -> Result<UnitVerdict, SequenceError> {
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
                (Some(UnitVerdict::Append | UnitVerdict::Begins(_)), UnitVerdict::Append) => {}
                (
                    Some(UnitVerdict::Duplicate { last_offset, .. }),
                    UnitVerdict::Duplicate {
                        last_offset: last, ..
                    },
                ) => {
                    // If the offset of one batch is unknown, so is the last offset of all.
                    *last_offset = last_offset.zip(last).map(|(a, b)| a.max(b));
                }
                _ => return Err(SequenceError::PartlyDuplicate),
            }
            if !matches!(so_far, UnitVerdict::Duplicate { .. }) {
                previous = Some(header);
            }
        }
        Ok(unit.unwrap_or(UnitVerdict::Append))
    }

    /// Records a batch that is in the log. Never rejects it: a batch that a leader accepted is binding for its
    /// followers. `now` is `None` if the batch was read from the log, not appended. For markers there is
    /// [`Self::end_transaction`]; other control batches mean nothing for producers.
    pub fn record(&mut self, header: &BatchHeader, now: Option<Timestamp>) {
        let Some(stamp) = header.producer.filter(|_| !header.is_control) else {
            return;
        };
        // Nearly every producer is known, and `entry` would hash its id twice.
        let (producer, is_known) = match self.known.get_mut(&stamp.id) {
            Some(known) => (known.on_heard(now), true),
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
        if !self.known.contains_key(&id) {
            self.add(id, epoch, now);
        }
        let known = self.known.entry(id).or_insert_with(|| Entry {
            producer: Producer::new(epoch),
            heard: now,
        });
        known.on_heard(now)
    }

    fn add(&mut self, id: ProducerId, epoch: ProducerEpoch, now: Option<Timestamp>) {
        let share = self.share.as_ref();
        let unallocated_in = share.filter(|share| !share.was_allocated(id));
        let is_unallocated = unallocated_in.is_some();
        if !(unallocated_in.is_some_and(ProducerShare::has_many_unallocated)
            && self.forget_unallocated())
        {
            self.displace(1, now);
        }
        let producer = Producer::new(epoch);
        let heard = now;
        self.known.insert(id, Entry { producer, heard });
        self.update_share();
        if is_unallocated {
            self.unallocated.push_back(id);
        }
    }

    /// Which producers may be removed when `more` are about to be added.
    fn displaces(&self, more: usize) -> Displaces {
        // Producers with an open transaction cannot be removed. If they counted, the others would displace each other.
        let removable = self.known.len().saturating_sub(self.open.len());
        if removable + more > self.max {
            return Displaces::Anybody;
        }
        let share = self.share.as_ref();
        share.map_or(Displaces::Nobody, ProducerShare::displaces)
    }

    /// Removes one producer if there is no room for `more`. Returns whether it did.
    fn displace(&mut self, more: usize, now: Option<Timestamp>) -> bool {
        let displaces = self.displaces(more);
        let only_silent = displaces == Displaces::Dispensable;
        displaces != Displaces::Nobody
            && (self.forget_unallocated() || self.forget_longest_silent(now, only_silent))
    }

    fn update_share(&mut self) {
        if let Some(share) = &mut self.share {
            share.hold(self.known.len());
        }
    }

    fn forget(&mut self, id: ProducerId) -> Option<Entry> {
        let forgotten = self.known.remove(&id);
        self.update_share();
        forgotten
    }

    /// Forgets a producer whose id the cluster never allocated. Returns whether there was one.
    fn forget_unallocated(&mut self) -> bool {
        while let Some(id) = self.unallocated.pop_front() {
            // The metadata may have reported the allocation since.
            let share = self.share.as_ref();
            let is_unallocated = share.is_some_and(|share| !share.was_allocated(id));
            if is_unallocated && !self.has_transaction(id) && self.forget(id).is_some() {
                return true;
            }
        }
        false
    }

    /// Forgets the producer whose last batch has the lowest offset; with `only_silent`, only if it has been silent for
    /// [`SILENT_MS_MIN`]. Returns whether it did. The cost of sorting all producers is spread over as many calls as
    /// there are producers.
    fn forget_longest_silent(&mut self, now: Option<Timestamp>, only_silent: bool) -> bool {
        // The queue may contain only producers that have written since it was sorted. Right after sorting, it does not.
        for _ in 0..2 {
            // Producers that are not in the queue are newer than all that are, and those that have written since the
            // sorting have moved to the back. So the first one whose offset is unchanged has been silent for longest.
            while let Some((id, offset)) = self.silent.front().copied() {
                let entry = self.known.get(&id);
                let is_valid = |entry: &&Entry| {
                    entry.producer.last_offset == offset && entry.producer.transaction.is_none()
                };
                if let Some(entry) = entry.filter(is_valid) {
                    let is_silent = entry.is_silent(now);
                    if only_silent && !is_silent {
                        return false;
                    }
                    self.silent.pop_front();
                    self.forget(id);
                    if let (false, Some(share), Some(now)) = (is_silent, &self.share, now) {
                        share.on_active_removed(id, now);
                    }
                    return true;
                }
                self.silent.pop_front();
            }
            self.silent = self.by_silence().into();
        }
        false
    }

    /// Forgets producers without a batch for [`IDLE_MS_MAX`], and those above the bound. Called periodically.
    ///
    /// A producer that is known only from the log counts as active now, because its timestamps say nothing about this
    /// broker's clock. If that clock seems to have jumped since the last call, all producers count as active now: a
    /// jump must not make a broker forget producers that are about to retry.
    pub fn forget_idle(&mut self, expiry: ExpiryTime) {
        let now = expiry.stamp();
        let since = |then: Timestamp| now.millis().saturating_sub(then.millis());
        let looked = self.looked.replace(now);
        let steady = looked.is_some_and(|looked| (0..IDLE_MS_MAX / 2).contains(&since(looked)));
        for began in self.open.values_mut() {
            began.time.get_or_insert(now);
        }
        self.known.retain(|_, known| {
            let heard = known.heard.filter(|_| steady).unwrap_or(now);
            known.heard = Some(heard);
            // An open transaction whose producer is forgotten would never end for readers.
            known.producer.transaction.is_some() || expiry.age_ms(heard) <= Some(IDLE_MS_MAX)
        });
        self.update_share();
        while self.displace(0, Some(now)) {}
        self.unallocated.retain(|id| self.known.contains_key(id));
    }
}
