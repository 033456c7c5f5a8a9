//! **H3, lost writes.** For streams; [`by_key`] has the rule for tables.
//!
//! Online, with acks=all: let `m` and `n` be the lowest and the highest offset that any reader got.
//! Every `v` in `acked` with `m <= off(v) <= n` was read.
//!
//! Final: for each read of the whole partition, from `start` to `end`, started at `t`: it contains
//! every record that was read before `t` at an offset of at least `start`, and, with acks=all,
//! every record that was acknowledged before `t`, at the acknowledged offset.
//!
//! O(n log n).

mod by_key;

use super::{Check, always};
use crate::event::{AckLevel, TopicKind};
use crate::finding::{Finding, Findings};
use crate::history::{FinalRead, History, PartitionHistory};

pub(super) const CHECK: Check = Check {
    id: "H3",
    name: "no acknowledged or read record is lost",
    excused: always,
    run,
};

fn run(history: &History, findings: &mut Findings) {
    let acked_stay = history.header.rules.acks == AckLevel::All;
    for (number, partition) in history.numbered() {
        if partition.kind == TopicKind::Table {
            by_key::run(history, number, partition, findings);
            continue;
        }
        if acked_stay {
            online(number, partition, findings);
        }
        for read in &partition.finals {
            if acked_stay {
                acked_in_final(number, history, partition, read, findings);
            }
            read_in_final(number, history, partition, read, findings);
        }
    }
}

fn online(number: u32, partition: &PartitionHistory, findings: &mut Findings) {
    let offsets = &partition.sightings;
    let (Some((low, _)), Some((high, _))) = (offsets.first_key_value(), offsets.last_key_value())
    else {
        return;
    };
    for write in partition.writes.iter().filter(|write| write.is_acked()) {
        if let Some(offset) = write.offset
            && (*low..=*high).contains(&offset)
            && !offsets.contains_key(&offset)
        {
            findings.add(|| {
                Finding::at(
                    number,
                    format!("acknowledged but never read, although offset {high} was read"),
                )
                .offset(offset)
                .value(write.value)
                .write(write)
            });
        }
    }
}

fn acked_in_final(
    number: u32,
    history: &History,
    partition: &PartitionHistory,
    read: &FinalRead,
    findings: &mut Findings,
) {
    let by_value = partition.offsets_by_value();
    for write in &partition.writes {
        if !write.is_acked() || write.complete >= read.invoke {
            continue;
        }
        // The broker may acknowledge a duplicate whose offset it no longer knows.
        let offset = write.offset.or_else(|| by_value.get(&write.value).copied());
        let is_there = offset.is_some_and(|offset| {
            offset < read.start
                || (partition.has_read(read.process, offset)
                    && partition.sightings[&offset].value == Some(write.value))
        });
        if !is_there {
            let process = history.process(read.process);
            let (start, end) = (read.start, read.end);
            let what = format!(
                "acknowledged but missing when {process} read the partition from {start} to \
                 {end} at {}",
                read.invoke
            );
            findings.add(|| {
                let finding = Finding::at(number, what).value(write.value).write(write);
                match offset {
                    Some(offset) => finding.offset(offset),
                    None => finding,
                }
            });
        }
    }
}

fn read_in_final(
    number: u32,
    history: &History,
    partition: &PartitionHistory,
    read: &FinalRead,
    findings: &mut Findings,
) {
    for (offset, seen) in partition.sightings.range(read.start..) {
        if seen.complete < read.invoke && !partition.has_read(read.process, *offset) {
            let what = format!(
                "read before but missing when {} read the partition from {} to {} at {}",
                history.process(read.process),
                read.start,
                read.end,
                read.invoke
            );
            findings.add(|| {
                Finding::at(number, what)
                    .offset(*offset)
                    .value(seen.value)
                    .sighting(history, *offset, seen)
            });
        }
    }
}
