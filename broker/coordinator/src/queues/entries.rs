//! The unfinished records of a queue in one partition, and the counts that follow from them.
//!
//! They are a sorted vector without indexes, which would double its memory. Searches scan it, guided by the counts.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::Range;

use highwater_protocol::ids::Offset;
use highwater_protocol::messages::QueueReport;

/// Identifies a worker while a partition is loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder(pub NonZeroU32);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Ready,
    Leased,
    Waiting,
    /// An earlier record of its key is not committed as done.
    Blocked,
    /// Its dead letter is not committed.
    Dead,
    /// Done, but not committed as such.
    Done,
}

/// Whether the last attempt may have failed because of another record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// No attempt has failed, or the worker has blamed this very record.
    Clear,
    /// The worker has let go of the record, perhaps untried. No further verdict on that attempt counts.
    Abandoned,
    /// The worker has said nothing, as in a crash. Its verdict may still come, and counts then.
    Silent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) offset: Offset,
    /// The end of the lease or the wait, in monotonic ms. If it is dead or done: the serial of the first write that says so.
    pub(super) due: u64,
    /// Hash of the key. Keys with equal hashes share their order.
    pub(super) key: Option<NonZeroU32>,
    /// Who has leased it last since the load.
    pub(super) holder: Option<Holder>,
    /// Deliveries, including the present one.
    pub(super) attempts: u16,
    pub(super) state: State,
    pub(super) suspicion: Suspicion,
    /// The wait is a back-off, or its key is held after a load.
    pub(super) is_backing_off: bool,
    /// The wait ends at a time from a header or a page. Any other wait was given as a duration.
    pub(super) is_dated: bool,
    /// The last lease was given before the load.
    pub(super) is_adopted: bool,
    /// The last lease was that of a suspect, whose worker gets no other record meanwhile.
    pub(super) is_alone: bool,
}

const _: () = assert!(size_of::<Entry>() == 32);

impl Entry {
    pub(super) const fn new(offset: Offset) -> Self {
        Self {
            offset,
            due: 0,
            key: None,
            holder: None,
            attempts: 0,
            state: State::Ready,
            suspicion: Suspicion::Clear,
            is_backing_off: false,
            is_dated: false,
            is_adopted: false,
            is_alone: false,
        }
    }

    pub(super) const fn wait_until(&mut self, due: u64, now: u64) {
        self.due = due;
        self.state = if due > now {
            State::Waiting
        } else {
            State::Ready
        };
    }

    pub(super) const fn is_suspect(&self) -> bool {
        !matches!(self.suspicion, Suspicion::Clear)
    }

    pub(super) const fn has_timer(&self) -> bool {
        matches!(self.state, State::Leased | State::Waiting)
    }
}

#[derive(Debug, Default)]
pub(super) struct Entries {
    list: Vec<Entry>,
    counts: [u32; 6],
    /// The keys, and how many entries follow the first of each. Those are blocked, or gone from the log.
    keys: BTreeSet<NonZeroU32>,
    followers: BTreeMap<NonZeroU32, u32>,
    /// A done entry may not be the first of its key.
    has_done_out_of_turn: bool,
    /// See [`Self::hold_keys`].
    held: Vec<NonZeroU32>,
    held_until: u64,
    leases: BTreeMap<Holder, u32>,
    lone_leases: BTreeMap<Holder, u32>,
    /// For each state, an offset before which no entry has it.
    lowest: [u64; 6],
    /// No timer ends earlier.
    pub(super) next_due: u64,
}

impl std::ops::Deref for Entries {
    type Target = [Entry];

    fn deref(&self) -> &[Entry] {
        &self.list
    }
}

impl Entries {
    pub(super) const fn count(&self, state: State) -> u32 {
        self.counts[state as usize]
    }

    pub(super) const fn leases(&self) -> &BTreeMap<Holder, u32> {
        &self.leases
    }

    pub(super) fn has_lone_lease(&self, holder: Holder) -> bool {
        self.lone_leases.contains_key(&holder)
    }

    pub(super) const fn report(&self) -> QueueReport {
        QueueReport {
            ready: self.count(State::Ready),
            leased: self.count(State::Leased),
            waiting: self.count(State::Waiting),
            blocked: self.count(State::Blocked),
            dead: self.count(State::Dead),
            is_full: false,
            dead_letter_error: None,
            holders: Vec::new(),
        }
    }

    /// The index of the first entry at or after an offset.
    fn index(&self, offset: u64) -> usize {
        self.list
            .partition_point(|entry| entry.offset.get() < offset)
    }

    /// The indexes of the entries from `first` to `last`.
    pub(super) fn between(&self, first: Offset, last: Offset) -> Range<usize> {
        self.index(first.get())..self.index(last.get().saturating_add(1))
    }

    /// The index of the first entry in a state, from an offset on.
    pub(super) fn find(&mut self, state: State, from: Offset) -> Option<usize> {
        if self.count(state) == 0 {
            return None;
        }
        let lowest = self.lowest[state as usize];
        let start = self.index(lowest.max(from.get()));
        let index = start
            + self.list[start..]
                .iter()
                .position(|entry| entry.state == state)?;
        if from.get() <= lowest {
            self.lowest[state as usize] = self.list[index].offset.get();
        }
        Some(index)
    }

    /// Adds an entry. If it is not the last by offset, it must have no key, and [`Self::sort`] must follow.
    #[inline]
    pub(super) fn push(&mut self, mut entry: Entry) {
        if let Some(key) = entry.key.filter(|key| !self.keys.insert(*key)) {
            *self.followers.entry(key).or_default() += 1;
            if entry.state != State::Dead {
                entry.state = State::Blocked;
            }
        }
        if self.list.len() == self.list.capacity() {
            self.list.reserve_exact(self.list.len() / 8 + 16);
        }
        self.list.push(entry);
        self.enter(self.list.len() - 1);
    }

    pub(super) fn sort(&mut self) {
        self.list.sort_by_key(|entry| entry.offset);
    }

    /// Changes an entry, but not its offset or key.
    #[inline]
    pub(super) fn change(&mut self, index: usize, change: impl FnOnce(&mut Entry)) {
        let entry = &mut self.list[index];
        self.counts[entry.state as usize] -= 1;
        if let (State::Leased, Some(holder)) = (entry.state, entry.holder) {
            decrement(&mut self.leases, holder);
            if entry.is_alone {
                decrement(&mut self.lone_leases, holder);
            }
        }
        let may_follow = matches!(entry.state, State::Blocked | State::Dead);
        change(entry);
        self.has_done_out_of_turn |= may_follow && entry.state == State::Done;
        self.enter(index);
    }

    /// Lets no record of the present keys become ready before this time.
    pub(super) fn hold_keys(&mut self, until: u64) {
        (self.held, self.held_until) = (self.keys.iter().copied().collect(), until);
        for index in 0..self.list.len() {
            self.change(index, |_| {});
        }
    }

    /// Ends that, if its time has come.
    pub(super) fn free_keys(&mut self, now: u64) {
        if now >= self.held_until {
            self.held = Vec::new();
        }
    }

    pub(super) const fn holds_keys(&self) -> bool {
        !self.held.is_empty()
    }

    /// Counts an entry in its new state. Every record passes here three times, so the entry is changed in place.
    #[inline]
    fn enter(&mut self, index: usize) {
        let entry = &mut self.list[index];
        let is_early = entry.state == State::Ready
            || entry.state == State::Waiting && entry.due < self.held_until;
        if is_early
            && entry
                .key
                .is_some_and(|key| self.held.binary_search(&key).is_ok())
        {
            (entry.state, entry.due, entry.is_backing_off) =
                (State::Waiting, self.held_until, true);
        }
        let state = entry.state as usize;
        if self.counts[state] == 0 || entry.offset.get() < self.lowest[state] {
            self.lowest[state] = entry.offset.get();
        }
        self.counts[state] += 1;
        if entry.has_timer() {
            self.next_due = self.next_due.min(entry.due);
        }
        if let (State::Leased, Some(holder)) = (entry.state, entry.holder) {
            increment(&mut self.leases, holder);
            if entry.is_alone {
                increment(&mut self.lone_leases, holder);
            }
        }
    }

    /// Removes what the write with this serial has stored as done, and frees the next record of each key.
    pub(super) fn remove_done(&mut self, serial: u64, now: u64) {
        let Some(first) = self.find(State::Done, Offset::ZERO) else {
            return;
        };
        let mut freed = Vec::new();
        let is_stored = |entry: &mut Entry| entry.state == State::Done && entry.due <= serial;
        for entry in self.list.extract_if(first.., is_stored) {
            self.counts[State::Done as usize] -= 1;
            match entry.key {
                Some(key) if decrement(&mut self.followers, key) => freed.push((key, true)),
                Some(key) => _ = self.keys.remove(&key),
                None => {}
            }
        }
        let first = if self.has_done_out_of_turn { 0 } else { first };
        self.has_done_out_of_turn &= self.count(State::Done) > 0;
        if !freed.is_empty() {
            self.unblock(freed, first, now);
        }
        let length = self.list.len();
        if self.list.capacity() > length + length / 4 + 2048 {
            self.list.shrink_to(length + length / 8);
        }
    }

    /// Unblocks the first entry of each of these keys, from an index on. A key's flag says that it is still looked for.
    fn unblock(&mut self, mut keys: Vec<(NonZeroU32, bool)>, first: usize, now: u64) {
        keys.sort_unstable();
        keys.dedup();
        // Most entries have another key, and this filter spares them the search.
        let mut filter = [false; 8192];
        let slot = |key: NonZeroU32| key.get() as usize % 8192;
        for (key, _) in &keys {
            filter[slot(*key)] = true;
        }
        let mut left = keys.len();
        for index in first..self.list.len() {
            let Entry { key, state, .. } = self.list[index];
            if let Some(key) = key.filter(|key| filter[slot(*key)])
                && let Ok(at) = keys.binary_search_by_key(&key, |one| one.0)
                && std::mem::take(&mut keys[at].1)
            {
                if state == State::Blocked {
                    self.change(index, |entry| entry.wait_until(entry.due, now));
                }
                left -= 1;
                if left == 0 {
                    break;
                }
            }
        }
    }
}

fn increment(counts: &mut BTreeMap<Holder, u32>, holder: Holder) {
    match counts.get_mut(&holder) {
        Some(count) => *count += 1,
        None => _ = counts.insert(holder, 1),
    }
}

/// Returns whether the count was above zero.
fn decrement<K: Ord + Copy>(counts: &mut BTreeMap<K, u32>, key: K) -> bool {
    let Some(count) = counts.get_mut(&key) else {
        return false;
    };
    *count -= 1;
    if *count == 0 {
        counts.remove(&key);
    }
    true
}
