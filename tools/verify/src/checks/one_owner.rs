//! **H12, one owner.** For every consumer group and partition: a member gets records only while it
//! owns the partition, and no two members own it at the same time. Both as the members see it: from
//! the moment at which a member hears of the partition to the last one at which its client returned
//! records, or at which it was still giving the partition up.
//!
//! A sweep over the ownership periods, in order of time, with the one that ends last: O(n log n).

use super::ownership_times::{OwnershipPeriod, OwnershipPeriods};
use super::{Check, needs_groups};
use crate::finding::{Finding, Findings, Scope};
use crate::history::{GroupHistory, History};

pub(super) const CHECK: Check =
    Check::new("H12", "a partition has one owner in a group", run).unless(needs_groups);

/// Adds an ownership period to the proof of a finding.
fn owned_by(history: &History, period: &OwnershipPeriod<'_>, finding: Finding) -> Finding {
    let (process, what) = (history.process(period.process), "owned the partition");
    finding.proof(process, (period.from, period.until), what.to_owned())
}

fn run(history: &History, findings: &mut Findings) {
    let none = GroupHistory::default();
    for group in history.groups() {
        let members = history.members(group);
        for scope in Scope::all(history) {
            let (number, partition) = (scope.number, scope.partition);
            let in_partition = partition.groups.get(group).unwrap_or(&none);
            let periods = OwnershipPeriods::of(partition, in_partition, &members);
            for poll in periods.strays {
                let what = format!("a member of group {group} got records without owning it");
                findings.add(|| scope.record(what, poll.position, None).poll(history, poll));
            }
            let mut last: Option<OwnershipPeriod<'_>> = None;
            for period in periods.all {
                if let Some(before) = last
                    && before.process != period.process
                    && period.from < before.until
                    && period.from < period.until
                {
                    findings.add(|| {
                        let what = format!("two members of group {group} owned the partition");
                        let finding = owned_by(history, &before, Finding::at(number, what));
                        owned_by(history, &period, finding)
                    });
                }
                if last.is_none_or(|last| last.until < period.until) {
                    last = Some(period);
                }
            }
        }
    }
}
