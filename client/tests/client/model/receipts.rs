//! What producers have told the application about its records, and the comparison of that with the log.

use std::collections::BTreeMap;

use highwater_client::{Client, Counters};

use super::cluster::{Log, Place};
use super::timing::comes_true;

/// Names a record. Its value begins with these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    pub step: usize,
    pub number: usize,
}

impl Id {
    pub fn value(self, padding: usize) -> String {
        format!("{} {} {}", self.step, self.number, "x".repeat(padding))
    }

    pub fn of(value: &[u8]) -> Self {
        let mut words = str::from_utf8(value).unwrap().split(' ');
        Self {
            step: words.next().unwrap().parse().unwrap(),
            number: words.next().unwrap().parse().unwrap(),
        }
    }
}

/// What the application knows of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It was not taken, or has failed without `may_have_committed`.
    Absent,
    /// It may be in the log.
    Doubtful,
    /// It was taken, and nobody has seen its acknowledgement.
    Unseen,
    /// It was acknowledged, with its place if that was told.
    Delivered(Option<Place>),
}

#[derive(Debug)]
pub struct Receipt {
    /// The partition that the application has asked for.
    pub partition: Option<u32>,
    pub fate: Fate,
}

/// The outcome of `close`.
#[derive(Debug)]
pub struct Closed {
    /// The numbers of the records whose acknowledgements nobody had seen by then.
    pub unseen: Vec<usize>,
    /// The number of records in its error.
    pub undelivered: u64,
}

/// The records of one producer, by their numbers.
#[derive(Debug, Default)]
pub struct Receipts {
    pub step: usize,
    pub records: Vec<Receipt>,
    /// Records that the producer has certainly taken.
    pub taken: u64,
    /// Records of calls that do not tell whether they have taken them.
    pub perhaps_taken: u64,
    /// Records that were taken and are known to have failed.
    pub failed: u64,
    pub closed: Option<Closed>,
}

impl Receipts {
    fn check(&self, places: &BTreeMap<Id, Place>) {
        let step = self.step;
        let place_of = |number: usize| places.get(&Id { step, number }).copied();
        let closed = self.closed.as_ref();
        let is_all_delivered = closed.is_some_and(|closed| closed.undelivered == 0);
        let mut last_offsets = BTreeMap::new();
        for (number, receipt) in self.records.iter().enumerate() {
            let found = place_of(number);
            let is_true = match receipt.fate {
                Fate::Absent => found.is_none(),
                Fate::Doubtful | Fate::Unseen => true,
                Fate::Delivered(None) => found.is_some(),
                Fate::Delivered(told) => found == told,
            };
            let what =
                format!("record {number} of step {step} has {receipt:?}, and is at {found:?}");
            assert!(is_true, "{what}");
            let Some((partition, offset)) = found else {
                continue;
            };
            assert!(
                receipt
                    .partition
                    .is_none_or(|requested| requested == partition),
                "{what}"
            );
            // A record that was given up may still be appended after later ones.
            if matches!(receipt.fate, Fate::Delivered(_))
                || (receipt.fate == Fate::Unseen && is_all_delivered)
            {
                let last = last_offsets.insert(partition, offset);
                assert!(
                    last < Some(offset),
                    "{what}, before an earlier one at {last:?}"
                );
            }
        }
        if let Some(closed) = closed {
            let mut lost = closed.unseen.clone();
            lost.retain(|number| place_of(*number).is_none());
            assert!(
                lost.len() as u64 <= closed.undelivered,
                "`close` of step {step} has reported {} records, but these are lost and nobody was told: {lost:?}",
                closed.undelivered
            );
        }
    }
}

/// Checks that the log has each record at most once, and agrees with all that the producers have said.
pub fn check_log(producers: &[Receipts], log: &Log) {
    let mut places = BTreeMap::new();
    for (partition, records) in (0_u32..).zip(log) {
        for (offset, record) in (0_u64..).zip(records) {
            let (id, place) = (record.id, (partition, offset));
            let first = places.insert(id, place);
            assert!(first.is_none(), "{id:?} is at {first:?} and at {place:?}");
        }
    }
    for receipts in producers {
        receipts.check(&places);
    }
}

/// Checks that the clients count each record that was taken once: as delivered, or as undelivered.
pub async fn check_counters(producers: &[Receipts], log: &Log, clients: &[Client]) {
    let sum = |of: fn(&Receipts) -> u64| producers.iter().map(of).sum::<u64>();
    let (taken, failed) = (sum(|one| one.taken), sum(|one| one.failed));
    let taken_max = taken + sum(|one| one.perhaps_taken);
    let receipts = producers.iter().flat_map(|one| &one.records);
    let acknowledged = receipts.filter(|receipt| matches!(receipt.fate, Fate::Delivered(_)));
    let acknowledged = acknowledged.count() as u64;
    let stored = log.iter().map(Vec::len).sum::<usize>() as u64;

    let count = |of: fn(Counters) -> u64| clients.iter().map(Client::counters).map(of).sum::<u64>();
    let delivered = || count(|counters| counters.records_delivered);
    let undelivered = || count(|counters| counters.records_undelivered);
    // Producers that were dropped may still be at work.
    let is_all_counted = comes_true(|| {
        delivered() >= acknowledged
            && undelivered() >= failed
            && delivered() + undelivered() >= taken.max(stored)
    });
    let is_all_counted = is_all_counted.await;
    let (delivered, undelivered) = (delivered(), undelivered());
    assert!(
        is_all_counted && delivered <= stored && delivered + undelivered <= taken_max,
        "{delivered} records count as delivered and {undelivered} as undelivered, but {taken} to {taken_max} were taken, \
         {acknowledged} were acknowledged, {failed} have failed, and {stored} are in the log"
    );
}
