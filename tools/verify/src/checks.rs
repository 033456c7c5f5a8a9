//! The checks, one per file, each with its formal statement. `wrote(v)` is the record with value
//! `v`, `acked` the set of acknowledged records, `off(v)` the offset at which `v` was read or
//! acknowledged. `A < B` in time means that A was complete before B was invoked.

mod aborted_reads;
mod accounts;
mod duplicates;
mod early_reads;
mod exactly_once;
mod group_offsets;
mod inconsistent_offsets;
mod liveness;
mod lost_writes;
mod monotone;
mod one_owner;
mod ownership_times;
mod phantoms;
mod poll_order;
mod queues;
mod real_time_order;
mod stale_reads;
mod sweep;
mod torn_transactions;

pub(crate) use self::stale_reads::longest_stale_fetch;
use crate::finding::{Findings, findings_of};
use crate::history::History;

/// One check.
pub(crate) struct Check {
    /// `H1`.
    pub(crate) id: &'static str,
    /// Rule that it checks.
    pub(crate) name: &'static str,
    /// Reason why it does not apply to this history, if any.
    pub(crate) excused: fn(&History) -> Option<&'static str>,
    /// Adds the violations.
    pub(crate) run: fn(&History, &mut Findings),
}

impl Check {
    /// A check that applies to every history.
    const fn new(id: &'static str, name: &'static str, run: fn(&History, &mut Findings)) -> Self {
        Self {
            id,
            name,
            excused: |_| None,
            run,
        }
    }

    const fn unless(self, excused: fn(&History) -> Option<&'static str>) -> Self {
        Self { excused, ..self }
    }
}

/// All checks.
pub(crate) const CHECKS: [Check; 18] = [
    inconsistent_offsets::CHECK,
    duplicates::CHECK,
    lost_writes::CHECK,
    phantoms::CHECK,
    aborted_reads::CHECK,
    early_reads::CHECK,
    torn_transactions::CHECK,
    real_time_order::CHECK,
    stale_reads::CHECK,
    poll_order::CHECK,
    one_owner::CHECK,
    exactly_once::CHECK,
    monotone::CHECK,
    liveness::CHECK,
    group_offsets::CHECK,
    queues::FINISHED,
    queues::FINAL,
    queues::ORDERED,
];

/// Whether every partition has recovered, as the liveness check requires.
pub(crate) fn is_whole(history: &History) -> bool {
    findings_of(&liveness::CHECK, history).total == 0
}

/// The name of a reader with a rack is this, followed by the rack.
pub(crate) const READER_IN_RACK: &str = "reader-in-";

/// Whether the copies are complete, as the check of them requires.
pub(crate) fn is_copied(history: &History) -> bool {
    findings_of(&exactly_once::CHECK, history).total == 0
}

/// Whether the queues have finished all records, as far as the check of that applies.
pub(crate) fn is_drained(history: &History) -> bool {
    needs_acks_all(history).is_some() || findings_of(&queues::FINISHED, history).total == 0
}

fn needs_groups(history: &History) -> Option<&'static str> {
    let mut topics = history.header.topics.iter();
    let none = topics.all(|topic| topic.groups.is_empty());
    none.then_some("no consumer group took part")
}

fn needs_acks_all(history: &History) -> Option<&'static str> {
    let all = history.header.rules.acks == crate::event::AckLevel::All;
    (!all).then_some("the producers did not use acks=all")
}

fn needs_idempotence(history: &History) -> Option<&'static str> {
    (!history.header.rules.idempotent).then_some("the producers were not idempotent")
}
