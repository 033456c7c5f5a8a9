//! For how long each member of a group has owned a partition, as far as the history proves it.

use std::collections::BTreeSet;

use crate::event::{Moment, Ownership, Purpose};
use crate::history::{GroupHistory, PartitionHistory, Poll, ProcessId};

/// A time for which a member has owned a partition, by its own view.
#[derive(Debug, Clone, Copy)]
pub(super) struct OwnershipPeriod<'a> {
    pub(super) process: ProcessId,
    /// When it got the partition.
    pub(super) from: Moment,
    /// The last moment at which it certainly owned it.
    pub(super) until: Moment,
    /// The first records that it got.
    pub(super) first: Option<&'a Poll>,
}

/// The ownership periods of a partition, and the polls of members that did not own it.
#[derive(Debug)]
pub(super) struct OwnershipPeriods<'a> {
    pub(super) all: Vec<OwnershipPeriod<'a>>,
    pub(super) strays: Vec<&'a Poll>,
}

#[derive(Debug, Clone, Copy)]
enum Step<'a> {
    Change(Ownership),
    Poll(&'a Poll),
}

impl<'a> OwnershipPeriods<'a> {
    pub(super) fn of(
        partition: &'a PartitionHistory,
        group: &GroupHistory,
        members: &BTreeSet<ProcessId>,
    ) -> Self {
        let changes = group.changes.iter().map(|change| {
            let at = match change.change {
                Ownership::Assigned => change.complete,
                Ownership::Released | Ownership::Lost => change.invoke,
            };
            (change.process, at, Step::Change(change.change))
        });
        let polls = polls(partition, members);
        let polls = polls.map(|poll| (poll.process, poll.invoke, Step::Poll(poll)));
        let mut steps: Vec<_> = changes.chain(polls).collect();
        steps.sort_by_key(|(process, at, _)| (*process, *at));
        let mut all: Vec<OwnershipPeriod<'a>> = Vec::new();
        let mut strays = Vec::new();
        let mut open: Option<OwnershipPeriod<'a>> = None;
        for (process, at, step) in steps {
            // A member that was killed has reported no end.
            all.extend(open.take_if(|open| open.process != process));
            match step {
                Step::Change(Ownership::Assigned) => {
                    all.extend(open.replace(OwnershipPeriod {
                        process,
                        from: at,
                        until: at,
                        first: None,
                    }));
                }
                Step::Change(Ownership::Released) => {
                    all.extend(
                        open.take()
                            .map(|open| OwnershipPeriod { until: at, ..open }),
                    );
                }
                Step::Change(Ownership::Lost) => all.extend(open.take()),
                Step::Poll(poll) => match &mut open {
                    Some(open) => {
                        open.until = at;
                        open.first.get_or_insert(poll);
                    }
                    None => strays.push(poll),
                },
            }
        }
        all.extend(open);
        all.sort_by_key(|period| period.from);
        Self { all, strays }
    }
}

/// The polls of the members of a group.
pub(super) fn polls<'a>(
    partition: &'a PartitionHistory,
    members: &BTreeSet<ProcessId>,
) -> impl Iterator<Item = &'a Poll> {
    let polls = partition.polls.iter();
    polls.filter(|poll| poll.purpose == Purpose::Member && members.contains(&poll.process))
}
