//! What the checks of transfers between accounts have in common.

use std::collections::HashMap;

use crate::event::TopicKind;
use crate::finding::Finding;
use crate::history::{History, Sighting, TransactionEnd};
use crate::value::ValueId;

/// A record of an account that was read.
pub(super) struct Entry<'a> {
    partition: u32,
    offset: u64,
    value: ValueId,
    pub(super) seen: &'a Sighting,
    /// The transaction that wrote it, if it has ended.
    pub(super) transaction: Option<&'a TransactionEnd>,
}

impl Entry<'_> {
    pub(super) fn finding(&self, history: &History, what: &str) -> Finding {
        let finding = Finding::at(self.partition, what)
            .offset(self.offset)
            .value(self.value)
            .sighting(history, self.offset, self.seen);
        match self.transaction {
            Some(transaction) => finding.transaction(history, transaction),
            None => finding,
        }
    }
}

pub(super) fn needs_accounts(history: &History) -> Option<&'static str> {
    let mut partitions = history.partitions.iter();
    let none = partitions.all(|partition| partition.kind != TopicKind::Accounts);
    none.then_some("no transfers between accounts took place")
}

/// All records of accounts that were read. O(n).
pub(super) fn entries(history: &History) -> impl Iterator<Item = Entry<'_>> {
    let transactions = history.transactions.iter().flat_map(|transaction| {
        let values = transaction.values.iter();
        values.map(move |value| (*value, transaction))
    });
    let transactions: HashMap<(u32, ValueId), &TransactionEnd> = transactions.collect();
    let accounts = history.numbered();
    let accounts = accounts.filter(|(_, partition)| partition.kind == TopicKind::Accounts);
    let sightings = accounts.flat_map(|(number, partition)| {
        let sightings = partition.all_sightings();
        sightings.map(move |(offset, seen)| (number, offset, seen))
    });
    sightings.filter_map(move |(partition, offset, seen)| {
        let value = seen.value?;
        Some(Entry {
            partition,
            offset,
            value,
            seen,
            transaction: transactions.get(&(partition, value)).copied(),
        })
    })
}
