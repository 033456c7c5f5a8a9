//! **H17 to H19, queues.** For every queue and record `r`, let `end(r)` be the accepts and rejects of `r` that did not fail.
//! The queues have so many attempts that only these finish a record. A delivery lasts from a moment before its lease was
//! requested until the worker has the record, so a record that waited in a worker's prefetch contradicts nothing.
//!
//! - **H17.** Every acknowledged record has, with its value, an accept in `end(r)`, or a reject in `end(r)` and a dead letter.
//! - **H18.** There is no delivery `D` of `r` with `E < D` for a confirmed `E` in `end(r)`.
//! - **H19.** With order by key, let `q` be the record of the same key before `r`, and `D` the first delivery of `r`. Then
//!   something in `end(q)` was invoked before `D` was complete, and there is no delivery `D'` of `q` with `D < D'`.
//!
//! O(n log n).

use std::collections::HashMap;

use super::{Check, needs_acks_all};
use crate::event::{JobStep, Kind, Queue};
use crate::finding::{Finding, Findings, Scope};
use crate::history::{History, JobEvent};

pub(super) const FINISHED: Check =
    Check::new("H17", "a queue skips no record", finished).unless(|history| {
        let is_open = (!history.is_complete).then_some("the history is incomplete");
        needs_queues(history)
            .or(needs_acks_all(history))
            .or(is_open)
    });

pub(super) const FINAL: Check =
    Check::new("H18", "a finished record is not leased again", is_final).unless(needs_queues);

pub(super) const ORDERED: Check =
    Check::new("H19", "a queue keeps the order of each key", ordered).unless(needs_queues);

fn needs_queues(history: &History) -> Option<&'static str> {
    queues(history)
        .next()
        .is_none()
        .then_some("no queue took part")
}

/// Each queue in each of its partitions.
fn queues(history: &History) -> impl Iterator<Item = (Scope<'_>, &Queue)> {
    Scope::all(history).flat_map(|scope| {
        let queues = scope.history.place(scope.number).0.queues.iter();
        queues.map(move |queue| (scope, queue))
    })
}

/// What happened to a record, in the order of completion.
fn events<'a>(scope: Scope<'a>, queue: &Queue, offset: u64) -> &'a [JobEvent] {
    let jobs = scope.partition.jobs.get(&queue.name);
    jobs.and_then(|jobs| jobs.get(&offset))
        .map_or(&[], Vec::as_slice)
}

fn deliveries(events: &[JobEvent]) -> impl Iterator<Item = &JobEvent> {
    events.iter().filter(|one| one.step == JobStep::Deliver)
}

fn ends(events: &[JobEvent]) -> impl Iterator<Item = &JobEvent> {
    let events = events.iter().filter(|one| one.kind != Kind::Fail);
    events.filter(|one| matches!(one.step, JobStep::Accept | JobStep::Reject))
}

/// A finding about the last of these records, with everything that happened to them.
fn finding(scope: Scope<'_>, queue: &Queue, what: &str, offsets: &[u64]) -> Finding {
    let mut finding = Finding::at(scope.number, format!("queue {}: {what}", queue.name));
    for offset in offsets {
        finding = finding.offset(*offset);
        for one in events(scope, queue, *offset) {
            let what = format!("{:?} of offset {offset}: {:?}", one.step, one.kind);
            let process = scope.history.process(one.process);
            finding = finding.proof(process, (one.invoke, one.complete), what);
        }
    }
    finding
}

fn finished(history: &History, findings: &mut Findings) {
    for (scope, queue) in queues(history) {
        for (offset, write) in scope.partition.acked_offsets() {
            let has = |step| {
                let mut events = events(scope, queue, offset).iter();
                events.any(|one| {
                    one.step == step && one.kind != Kind::Fail && one.value == Some(write.value)
                })
            };
            let what = match [JobStep::Accept, JobStep::Reject, JobStep::DeadLetter].map(has) {
                [true, ..] | [_, true, true] => continue,
                [_, true, false] => "the record was rejected, but has no dead letter",
                [_, false, _] => "the record was neither accepted nor rejected",
            };
            findings.add(|| {
                finding(scope, queue, what, &[offset])
                    .value(write.value)
                    .write(write)
            });
        }
    }
}

fn is_final(history: &History, findings: &mut Findings) {
    for (scope, queue) in queues(history) {
        for (offset, events) in scope.partition.jobs.get(&queue.name).into_iter().flatten() {
            if let Some(end) = ends(events).find(|end| end.kind == Kind::Ok)
                && deliveries(events).any(|delivery| end.complete < delivery.invoke)
            {
                let what = "the record was leased after its accept or reject was confirmed";
                findings.add(|| finding(scope, queue, what, &[*offset]));
            }
        }
    }
}

fn ordered(history: &History, findings: &mut Findings) {
    for (scope, queue) in queues(history).filter(|(_, queue)| queue.ordered) {
        let mut last_of_key = HashMap::new();
        for (offset, seen) in &scope.partition.sightings {
            let row = seen
                .value
                .and_then(|value| scope.partition.rows.get(&value));
            let before = row.and_then(|row| last_of_key.insert(row.key, *offset));
            let first = deliveries(events(scope, queue, *offset)).next();
            let Some((before, first)) = before.zip(first) else {
                continue;
            };
            let earlier = events(scope, queue, before);
            // An incomplete history lacks the accepts that were in flight.
            let is_early =
                history.is_complete && ends(earlier).all(|end| first.complete < end.invoke);
            if is_early || deliveries(earlier).any(|again| first.complete < again.invoke) {
                let what = "the record was leased before the previous one of its key was done";
                findings.add(|| finding(scope, queue, what, &[before, *offset]));
            }
        }
    }
}
