//! Keeps track of records that are finished in any order. Without I/O or clock.
//!
//! The position of a partition is that of its first record which was handed out and is not finished. So no commit passes such a
//! record. Only unfinished records have entries, so one that takes long costs no memory while later ones come and go.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::Offset;
use tokio::time::Instant;

use super::commits::Mark;
use crate::reader::Key;

/// Names an entry. It is never used twice, so a receipt from before a seek or a rebalance finishes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Receipt {
    pub(super) key: Key,
    pub(super) ownership_epoch: u64,
    serial: u64,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    /// The position in front of its records.
    before: Mark,
    since: Instant,
}

#[derive(Debug)]
struct Account {
    /// What the application holds.
    open: BTreeMap<u64, Entry>,
    /// What it has dropped since its last call.
    dropped: BTreeMap<u64, Entry>,
    /// The first entry that it will never finish.
    failed: BTreeMap<u64, Entry>,
    /// The position after everything that was handed out.
    end: Mark,
}

impl Account {
    fn position(&self) -> Mark {
        let firsts = [&self.open, &self.dropped, &self.failed].map(BTreeMap::first_key_value);
        let first = firsts
            .into_iter()
            .flatten()
            .min_by_key(|(serial, _)| **serial);
        first.map_or(self.end, |(_, entry)| entry.before)
    }

    /// Makes a change, and returns the new position if it has moved.
    fn change(&mut self, change: impl FnOnce(&mut Self)) -> Option<Mark> {
        let before = self.position();
        change(self);
        Some(self.position()).filter(|position| *position != before)
    }
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    accounts: BTreeMap<Key, Account>,
    serials: u64,
    /// The partitions in which something was dropped, or has failed, since the last look.
    with_dropped: BTreeSet<Key>,
    with_failed: BTreeSet<Key>,
}

impl Ledger {
    /// Hands out the records between two positions.
    pub(super) fn open(&mut self, key: Key, before: Mark, end: Mark, now: Instant) -> Receipt {
        let new = || Account {
            open: BTreeMap::new(),
            dropped: BTreeMap::new(),
            failed: BTreeMap::new(),
            end,
        };
        let account = self.accounts.entry(key).or_insert_with(new);
        if account.end.ownership_epoch != end.ownership_epoch {
            *account = new();
            self.with_failed.remove(&key);
        }
        self.serials += 1;
        account.end = end;
        account
            .open
            .insert(self.serials, Entry { before, since: now });
        Receipt {
            key,
            ownership_epoch: end.ownership_epoch,
            serial: self.serials,
        }
    }

    /// Passes offsets without records. Returns the new position if it has moved.
    pub(super) fn pass(&mut self, key: Key, end: Mark) -> Option<Mark> {
        let account = self.accounts.get_mut(&key);
        let account =
            account.filter(|account| account.end.ownership_epoch == end.ownership_epoch)?;
        account.change(|account| account.end = end)
    }

    pub(super) fn is_open(&self, receipt: Receipt) -> bool {
        let account = self.accounts.get(&receipt.key);
        account.is_some_and(|account| account.open.contains_key(&receipt.serial))
    }

    /// Finishes an entry. Returns the new position if it has moved.
    pub(super) fn finish(&mut self, receipt: Receipt) -> Option<Mark> {
        let account = self.accounts.get_mut(&receipt.key)?;
        account.change(|account| _ = account.open.remove(&receipt.serial))
    }

    /// The application has dropped an entry that counts as finished at its next call.
    pub(super) fn on_dropped(&mut self, receipt: Receipt) {
        if let Some(account) = self.accounts.get_mut(&receipt.key)
            && let Some(entry) = account.open.remove(&receipt.serial)
        {
            account.dropped.insert(receipt.serial, entry);
            self.with_dropped.insert(receipt.key);
        }
    }

    /// The application will never finish an entry.
    pub(super) fn on_failed(&mut self, receipt: Receipt) {
        if let Some(account) = self.accounts.get_mut(&receipt.key)
            && let Some(entry) = account.open.remove(&receipt.serial)
        {
            account.failed.insert(receipt.serial, entry);
            if account.failed.len() > 1 {
                account.failed.pop_last();
            }
            self.with_failed.insert(receipt.key);
        }
    }

    /// Finishes what was dropped in one partition. Returns its position, or `None` if nothing is left.
    pub(super) fn finish_dropped(&mut self) -> Option<(Key, Mark)> {
        let key = self.with_dropped.pop_first()?;
        let account = self.accounts.get_mut(&key)?;
        account.dropped.clear();
        Some((key, account.position()))
    }

    /// A partition with a new failure, and the position in front of its first one.
    pub(super) fn next_failure(&mut self) -> Option<(Key, Mark)> {
        let key = self.with_failed.pop_first()?;
        let (_, first) = self.accounts.get(&key)?.failed.first_key_value()?;
        Some((key, first.before))
    }

    /// The number of entries that the application holds of this ownership.
    pub(super) fn held(&self, key: Key, ownership_epoch: u64) -> usize {
        let account = self.accounts.get(&key);
        let account = account.filter(|account| account.end.ownership_epoch == ownership_epoch);
        account.map_or(0, |account| account.open.len())
    }

    /// The entry that the application has held longest, with the time since when.
    pub(super) fn oldest(&self) -> Option<(Key, Offset, Instant)> {
        let firsts = self.accounts.iter().filter_map(|(key, account)| {
            let (_, entry) = account.open.first_key_value()?;
            Some((*key, entry.before.offset, entry.since))
        });
        firsts.min_by_key(|(.., since)| *since)
    }

    /// Forgets a partition, whose position was set anew or which is given up.
    pub(super) fn forget(&mut self, key: Key) {
        self.accounts.remove(&key);
        self.with_dropped.remove(&key);
        self.with_failed.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{PartitionId, TopicId};
    use proptest::prelude::*;

    use super::*;

    const KEY: Key = (TopicId::from_bytes([7; 16]), PartitionId::new(0));

    fn at(offset: u64) -> Mark {
        Mark {
            ownership_epoch: 1,
            era: 1,
            offset: Offset::new(offset),
            leader_epoch: None,
        }
    }

    fn open(ledger: &mut Ledger, offset: u64) -> Receipt {
        ledger.open(KEY, at(offset), at(offset + 1), Instant::now())
    }

    proptest! {
        #[test]
        fn the_position_is_always_that_of_the_first_unfinished_record(
            order in Just(Vec::from_iter(0..20_u64)).prop_shuffle()
        ) {
            let mut ledger = Ledger::default();
            // Every other offset has no record.
            let receipts: Vec<_> = (0..20).map(|n| open(&mut ledger, 2 * n)).collect();
            let mut unfinished = BTreeSet::from_iter(0..20);
            let mut position = at(0);
            for n in order {
                unfinished.remove(&n);
                position = ledger.finish(receipts[n as usize]).unwrap_or(position);
                prop_assert_eq!(position, at(unfinished.first().map_or(39, |n| 2 * n)));
            }
            prop_assert_eq!(ledger.pass(KEY, at(50)), Some(at(50)));
        }
    }

    #[test]
    fn a_dropped_record_holds_the_position_back_until_it_counts_as_finished_and_a_failed_one_for_good()
     {
        let mut ledger = Ledger::default();
        let [a, b, c] = [0, 1, 2].map(|offset| open(&mut ledger, offset));
        ledger.on_dropped(b);
        assert_eq!(ledger.finish(a), Some(at(1)));
        assert_eq!((ledger.finish(c), ledger.pass(KEY, at(5))), (None, None));
        assert_eq!(ledger.held(KEY, 1), 0);
        assert_eq!(ledger.finish_dropped(), Some((KEY, at(5))));

        let [d, e] = [5, 6].map(|offset| open(&mut ledger, offset));
        ledger.on_failed(d);
        assert_eq!(ledger.next_failure(), Some((KEY, at(5))));
        assert_eq!((ledger.next_failure(), ledger.finish(e)), (None, None));
    }

    #[test]
    fn a_receipt_from_before_a_seek_finishes_nothing() {
        let mut ledger = Ledger::default();
        let old = open(&mut ledger, 0);
        ledger.forget(KEY);
        let new = open(&mut ledger, 0);
        assert_eq!((ledger.is_open(old), ledger.finish(old)), (false, None));
        assert_eq!(ledger.finish(new), Some(at(1)));
    }
}
