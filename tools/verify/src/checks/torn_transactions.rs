//! **H7, torn transactions.** The last reads of all accounts contain all values of each committed
//! transaction, and all or none of one whose result is unknown. As each transfer writes two opposite
//! amounts, the sum of the accounts is 0.
//!
//! Readers that follow the accounts have got the same values up to their positions. So at every
//! moment their sum is 0, too, but for transfers of which they have not reached both values.
//!
//! O(n).

use std::collections::{BTreeMap, HashSet};

use super::Check;
use super::accounts::needs_accounts;
use crate::event::{Kind, Purpose, TopicKind};
use crate::finding::{Finding, Findings, Scope};
use crate::history::{FinalRead, History, Poll, ProcessId};
use crate::value::ValueId;

pub(super) const CHECK: Check = Check::new(
    "H7",
    "a transaction counts as a whole, so transfers keep the sum",
    run,
)
.unless(needs_accounts);

/// The amount of an entry. The two of a transfer have neighbouring numbers.
fn amount(value: ValueId) -> i64 {
    let amount = 1 + i64::try_from(value.number() / 2 % 100).unwrap_or_default();
    let is_debit = value.number().is_multiple_of(2);
    if is_debit { -amount } else { amount }
}

fn run(history: &History, findings: &mut Findings) {
    let mut found: HashSet<(u32, ValueId)> = HashSet::new();
    let (mut sum, mut last) = (0, None);
    for scope in Scope::all(history) {
        let (number, partition) = (scope.number, scope.partition);
        if partition.kind != TopicKind::Accounts {
            continue;
        }
        let read = partition.finals.last();
        let Some(read) = read.filter(|read| read.start == 0) else {
            // Not read, or retention has removed the first entries.
            return;
        };
        skipped(scope, read, findings);
        for value in partition.seen_by(read).filter_map(|(_, seen)| seen.value) {
            sum += amount(value);
            found.insert((number, value));
        }
        last = Some(number);
    }
    for transaction in &history.transactions {
        let values = transaction.values.iter();
        let missing: Vec<_> = values.filter(|value| !found.contains(value)).collect();
        let what = match transaction.kind {
            Kind::Ok => "missing, although its transaction was committed",
            Kind::Info if missing.len() < transaction.values.len() => {
                "missing, although another value of its transaction counts"
            }
            // H5 checks those that were aborted.
            Kind::Info | Kind::Fail => continue,
        };
        for (number, value) in missing {
            findings.add(|| {
                let finding = Finding::at(*number, what).value(*value);
                finding.transaction(history, transaction)
            });
        }
    }
    if let Some(last) = last.filter(|_| sum != 0) {
        findings.add(|| Finding::at(last, format!("the sum of all accounts is {sum}, not 0")));
    }
}

/// Finds what readers that follow an account have passed without getting it.
fn skipped(scope: Scope<'_>, read: &FinalRead, findings: &mut Findings) {
    let (history, partition) = (scope.history, scope.partition);
    let polls = partition.polls.iter();
    let polls = polls.filter(|poll| poll.purpose == Purpose::Follow);
    let last: BTreeMap<ProcessId, &Poll> = polls.map(|poll| (poll.process, poll)).collect();
    for (offset, seen) in partition.seen_by(read) {
        for (process, poll) in &last {
            if offset < poll.next && !partition.has_read(*process, offset) {
                let what = || format!("{} has skipped it", history.process(*process));
                findings.add(|| scope.read(what(), offset, seen).poll(history, poll));
            }
        }
    }
}
