//! **H12, one owner.** For every consumer group and partition: a member gets records only while it
//! owns the partition, and no two members own it at the same time. Both as the members see it: from
//! the moment at which a member hears of the partition to the last one at which its client returned
//! records, or at which it was still giving the partition up.
//!
//! A sweep over the tenures, in order of time, with the one that ends last: O(n log n).

use super::tenures::{Tenure, Tenures};
use super::{Check, needs_groups};
use crate::finding::{Finding, Findings};
use crate::history::{GroupHistory, History};

pub(super) const CHECK: Check = Check {
    id: "H12",
    name: "a partition has one owner in a group",
    excused: needs_groups,
    run,
};

/// Adds a tenure to the proof of a finding.
fn owned_by(history: &History, tenure: &Tenure<'_>, finding: Finding) -> Finding {
    let (process, what) = (history.process(tenure.process), "owned the partition");
    finding.proof(process, (tenure.from, tenure.until), what.to_owned())
}

fn run(history: &History, findings: &mut Findings) {
    let none = GroupHistory::default();
    for group in history.groups() {
        let members = history.members(group);
        for (number, partition) in history.numbered() {
            let in_partition = partition.groups.get(group).unwrap_or(&none);
            let tenures = Tenures::of(partition, in_partition, &members);
            for poll in tenures.strays {
                findings.add(|| {
                    let what = format!("a member of group {group} got records without owning it");
                    Finding::at(number, what)
                        .offset(poll.position)
                        .poll(history, poll)
                });
            }
            let mut last: Option<Tenure<'_>> = None;
            for tenure in tenures.all {
                if let Some(before) = last
                    && before.process != tenure.process
                    && tenure.from < before.until
                    && tenure.from < tenure.until
                {
                    findings.add(|| {
                        let what = format!("two members of group {group} owned the partition");
                        let finding = owned_by(history, &before, Finding::at(number, what));
                        owned_by(history, &tenure, finding)
                    });
                }
                if last.is_none_or(|last| last.until < tenure.until) {
                    last = Some(tenure);
                }
            }
        }
    }
}
