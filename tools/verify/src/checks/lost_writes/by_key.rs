//! **H3, by key,** for tables. For each read of the whole partition, from `start` on, started at `t`,
//! and each key: let `n` be the newest record of the key, of those that were read before `t` and,
//! with acks=all, of those that were acknowledged before `t`. If its offset is at least `start`, the
//! read contains a record of the key at this offset or a later one. If `n` deletes the key, it may
//! also contain no record of the key at all.
//!
//! A sweep over the reads, in order of time, with the newest record of each key so far:
//! O(n log n).

use std::collections::{BTreeMap, HashMap};

use crate::event::{AckLevel, Moment};
use crate::finding::{Findings, Scope};
use crate::history::FinalRead;
use crate::value::ValueId;

/// A record that is committed, as somebody has learned.
#[derive(Debug, Clone, Copy)]
struct Known {
    since: Moment,
    offset: u64,
    value: ValueId,
}

pub(super) fn run(scope: Scope<'_>, findings: &mut Findings) {
    let partition = scope.partition;
    let acked_stay = scope.history.header.rules.acks == AckLevel::All;
    let acked = partition.acked_offsets().filter(|_| acked_stay);
    let acked = acked.map(|(offset, write)| Known {
        since: write.complete,
        offset,
        value: write.value,
    });
    let read = partition.sightings.iter().filter_map(|(offset, seen)| {
        Some(Known {
            since: seen.complete,
            offset: *offset,
            value: seen.value?,
        })
    });
    let mut known: Vec<Known> = acked.chain(read).collect();
    known.sort_by_key(|known| known.since);
    let mut known = known.into_iter().peekable();
    let mut reads: Vec<&FinalRead> = partition.finals.iter().collect();
    reads.sort_by_key(|read| read.invoke);
    let mut newest: BTreeMap<u32, Known> = BTreeMap::new();
    for read in reads {
        while let Some(next) = known.next_if(|known| known.since < read.invoke) {
            // An incomplete history lacks the records that were in flight.
            if let Some(row) = partition.rows.get(&next.value) {
                let of_key = newest.entry(row.key).or_insert(next);
                if of_key.offset < next.offset {
                    *of_key = next;
                }
            }
        }
        evaluate(scope, read, &newest, findings);
    }
}

fn evaluate(
    scope: Scope<'_>,
    read: &FinalRead,
    newest: &BTreeMap<u32, Known>,
    findings: &mut Findings,
) {
    let (history, partition) = (scope.history, scope.partition);
    let seen = partition.seen_by(read);
    let found = seen.filter_map(|(at, seen)| Some((partition.rows.get(&seen.value?)?.key, at)));
    let found: HashMap<u32, u64> = found.collect();
    for (key, newest) in newest {
        let is_deleted = partition.rows[&newest.value].deleted;
        let found = found.get(key).copied();
        let is_right = match found {
            Some(found) => found >= newest.offset,
            None => is_deleted || newest.offset < read.start,
        };
        if is_right {
            continue;
        }
        findings.add(|| {
            let reader = history.process(read.process);
            let newest_is = if is_deleted { "deletion" } else { "value" };
            let what = match found {
                Some(found) => {
                    let state = if is_deleted { "back" } else { "outdated" };
                    format!("key {key} is {state}: {reader} found it at offset {found}")
                }
                None => format!("key {key} is missing for {reader}"),
            };
            let what = format!("{what}, at {}; this is its newest {newest_is}", read.invoke);
            let write = partition.writes.iter().find(|w| w.value == newest.value);
            let mut finding = scope.record(what, newest.offset, Some(newest.value));
            if let Some(write) = write {
                finding = finding.write(write);
            }
            if let Some(found) = found {
                finding = finding.sighting(history, found, &partition.sightings[&found]);
            }
            finding
        });
    }
}
