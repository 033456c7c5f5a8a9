//! **H16, committed offsets.** For every consumer group and partition, take the offsets of
//! acknowledged commits, those in responses to requests for the committed offset, and the positions
//! at which new owners began.
//!
//! - They do not go back: of two of them, the later of which began after the earlier was complete,
//!   the later one is not lower. So commits are not lost, and no former owner undoes them.
//! - Nothing is skipped: each is, at most, the end of what members had got before, or the start of
//!   the log.
//!
//! Two sweeps, in order of time: O(n log n).

use std::collections::BTreeSet;

use super::ownership_times::{OwnershipPeriods, polls};
use super::sweep::{Step, with_highest_before};
use super::{Check, needs_groups};
use crate::event::{Bound, Moment};
use crate::finding::{Finding, Findings, Scope};
use crate::history::{GroupHistory, History, PartitionHistory, ProcessId};

pub(super) const CHECK: Check =
    Check::new("H16", "a group loses no commit and skips no record", run).unless(needs_groups);

/// An offset up to which a group has handled a partition, as somebody has seen it.
#[derive(Debug, Clone, Copy)]
struct Observed {
    process: ProcessId,
    invoke: Moment,
    complete: Moment,
    offset: u64,
    what: &'static str,
}

impl Observed {
    /// Adds this to the proof of a finding.
    fn prove(&self, history: &History, finding: Finding) -> Finding {
        let what = format!("{} offset {}", self.what, self.offset);
        let process = history.process(self.process);
        finding.proof(process, (self.invoke, self.complete), what)
    }
}

fn run(history: &History, findings: &mut Findings) {
    for group in history.groups() {
        let members = history.members(group);
        for scope in Scope::all(history) {
            let partition = scope.partition;
            if let Some(in_partition) = partition.groups.get(group) {
                let observed = observed(partition, in_partition, &members);
                never_back(scope, group, &observed, findings);
                nothing_skipped(scope, group, &members, observed, findings);
            }
        }
    }
}

fn observed(
    partition: &PartitionHistory,
    group: &GroupHistory,
    members: &BTreeSet<ProcessId>,
) -> Vec<Observed> {
    let offsets = group.offsets.iter().map(|offset| Observed {
        process: offset.process,
        invoke: offset.invoke,
        complete: offset.complete,
        offset: offset.offset,
        what: match offset.is_commit {
            true => "committed",
            false => "found the committed",
        },
    });
    let periods = OwnershipPeriods::of(partition, group, members)
        .all
        .into_iter();
    let begun = periods.filter_map(|period| {
        let first = period.first?;
        Some(Observed {
            process: period.process,
            invoke: period.from,
            complete: first.invoke,
            offset: first.position,
            what: "began at",
        })
    });
    offsets.chain(begun).collect()
}

fn never_back(scope: Scope<'_>, group: &str, observed: &[Observed], findings: &mut Findings) {
    let steps = observed.iter().map(|observed| Step {
        invoke: observed.invoke,
        complete: observed.complete,
        number: observed.offset,
        of: observed,
    });
    let steps: Vec<_> = steps.collect();
    with_highest_before(steps.clone(), steps, |earlier, later| {
        if earlier.number > later.number {
            findings.add(|| {
                let what = format!("the offset of group {group} went back");
                let finding = scope.record(what, later.number, None);
                let finding = earlier.of.prove(scope.history, finding);
                later.of.prove(scope.history, finding)
            });
        }
    });
}

fn nothing_skipped(
    scope: Scope<'_>,
    group: &str,
    members: &BTreeSet<ProcessId>,
    mut observed: Vec<Observed>,
    findings: &mut Findings,
) {
    let partition = scope.partition;
    let listed = partition.listed.iter();
    let starts = listed.filter(|listed| listed.bound == Bound::Earliest);
    let starts = starts.map(|listed| listed.offset);
    let starts = starts.chain(partition.finals.iter().map(|read| read.start));
    let log_start = starts.max().unwrap_or_default();
    let mut polls: Vec<_> = polls(partition, members).collect();
    polls.sort_by_key(|poll| poll.complete);
    observed.sort_by_key(|observed| observed.complete);
    let mut polls = polls.into_iter().peekable();
    let mut handled = log_start;
    for observed in observed {
        while let Some(poll) = polls.next_if(|poll| poll.complete < observed.complete) {
            handled = handled.max(poll.next);
        }
        if observed.offset > handled {
            findings.add(|| {
                let what = format!("no member of group {group} got the records before this offset");
                let what = format!("{what}, from {handled} on");
                observed.prove(scope.history, scope.record(what, observed.offset, None))
            });
        }
    }
}
