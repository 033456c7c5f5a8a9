//! **H14, monotonic values.** For every partition:
//!
//! - of two responses of ListOffsets, the later of which was requested after the earlier was
//!   complete, the later one has no lower log start, no lower leader epoch and, apart from
//!   `stale_ms_max`, no lower end;
//! - the high watermarks that one reader gets do not decrease while it reads on. A reader that starts anew, as a
//!   member does that gets a partition back, may ask a new leader that knows only a lower bound yet;
//! - leader epochs do not decrease from one offset to the next, and the epoch of a record does not
//!   change.
//!
//! A sweep over the requests, in order of time, with the highest response so far: O(n log n).

use std::collections::HashMap;
use std::time::Duration;

use super::sweep::{Step, with_highest_before};
use super::{Check, always};
use crate::event::Bound;
use crate::finding::{Finding, Findings};
use crate::history::{History, Listed, PartitionHistory, Poll, ProcessId};

pub(super) const CHECK: Check = Check {
    id: "H14",
    name: "ends and leader epochs do not go back",
    excused: always,
    run,
};

fn run(history: &History, findings: &mut Findings) {
    let stale = Duration::from_millis(history.header.rules.stale_ms_max);
    for (number, partition) in history.numbered() {
        let of = |bound: Bound| {
            let listed = partition.listed.iter();
            listed
                .filter(move |listed| listed.bound == bound)
                .collect::<Vec<_>>()
        };
        let offset = |listed: &Listed| Some(listed.offset);
        let mut look = |what, listed, value, allowed| {
            never_falls(history, number, what, listed, value, allowed, findings);
        };
        look(
            "the log start",
            of(Bound::Earliest),
            &offset,
            Duration::ZERO,
        );
        look("the end", of(Bound::Latest), &offset, stale);
        let epoch = |listed: &Listed| listed.leader_epoch.map(u64::from);
        let all = partition.listed.iter().collect();
        look("the leader epoch", all, &epoch, stale);
        high_watermarks(history, number, partition, findings);
        epochs_by_offset(history, number, partition, findings);
    }
}

fn never_falls(
    history: &History,
    number: u32,
    what: &str,
    listed: Vec<&Listed>,
    value: &dyn Fn(&Listed) -> Option<u64>,
    allowed: Duration,
    findings: &mut Findings,
) {
    let steps = listed.into_iter().filter_map(|listed| {
        Some(Step {
            invoke: listed.invoke,
            complete: listed.complete,
            number: value(listed)?,
            of: listed,
        })
    });
    let later: Vec<_> = steps.collect();
    let mut earlier = later.clone();
    for step in &mut earlier {
        step.complete = step.complete.plus(allowed);
    }
    with_highest_before(earlier, later, |earlier, later| {
        if earlier.number > later.number {
            findings.add(|| {
                Finding::at(number, format!("{what} went back"))
                    .listed(history, earlier.of)
                    .listed(history, later.of)
            });
        }
    });
}

fn high_watermarks(
    history: &History,
    number: u32,
    partition: &PartitionHistory,
    findings: &mut Findings,
) {
    let mut last: HashMap<ProcessId, &Poll> = HashMap::new();
    let follows = |poll: &&Poll| poll.purpose != crate::event::Purpose::Tail;
    for poll in partition.polls.iter().filter(follows) {
        if poll.seek {
            last.remove(&poll.process);
        }
        let Some(told) = poll.high_watermark else {
            continue;
        };
        if let Some(before) = last.insert(poll.process, poll)
            && before.high_watermark > Some(told)
        {
            findings.add(|| {
                Finding::at(number, "the high watermark went back")
                    .offset(told)
                    .poll(history, before)
                    .poll(history, poll)
            });
        }
    }
}

fn epochs_by_offset(
    history: &History,
    number: u32,
    partition: &PartitionHistory,
    findings: &mut Findings,
) {
    let mut highest: Option<(u32, u64)> = None;
    for (offset, seen) in &partition.sightings {
        let Some(epoch) = seen.leader_epoch else {
            continue;
        };
        if let Some((before, at)) = highest
            && before > epoch
        {
            findings.add(|| {
                let what = format!("the leader epoch is {epoch}, after {before} at offset {at}");
                Finding::at(number, what)
                    .offset(*offset)
                    .value(seen.value)
                    .sighting(history, *offset, seen)
                    .sighting(history, at, &partition.sightings[&at])
            });
        } else {
            highest = Some((epoch, *offset));
        }
    }
    for (offset, other) in &partition.conflicts {
        let first = &partition.sightings[offset];
        if first.value == other.value && other.value.is_some() {
            findings.add(|| {
                let what = "readers saw one record with two leader epochs";
                Finding::at(number, what)
                    .offset(*offset)
                    .value(other.value)
                    .sighting(history, *offset, first)
                    .sighting(history, *offset, other)
            });
        }
    }
}
