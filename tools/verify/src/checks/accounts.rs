//! What the checks of transfers between accounts have in common.

use std::collections::HashMap;

use crate::event::TopicKind;
use crate::finding::{Finding, Scope};
use crate::history::{History, Sighting, TransactionEnd};
use crate::value::ValueId;

/// A record of an account that was read.
pub(super) struct Entry<'a> {
    scope: Scope<'a>,
    offset: u64,
    pub(super) seen: &'a Sighting,
    /// The transaction that wrote it, if it has ended.
    pub(super) transaction: Option<&'a TransactionEnd>,
}

impl Entry<'_> {
    pub(super) fn finding(&self, what: &str) -> Finding {
        let finding = self.scope.read(what, self.offset, self.seen);
        match self.transaction {
            Some(transaction) => finding.transaction(self.scope.history, transaction),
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
    let accounts = Scope::all(history).filter(|scope| scope.partition.kind == TopicKind::Accounts);
    let sightings = accounts.flat_map(|scope| {
        let sightings = scope.partition.all_sightings();
        sightings.map(move |(offset, seen)| (scope, offset, seen))
    });
    sightings.filter_map(move |(scope, offset, seen)| {
        let transaction = transactions.get(&(scope.number, seen.value?)).copied();
        Some(Entry {
            scope,
            offset,
            seen,
            transaction,
        })
    })
}
