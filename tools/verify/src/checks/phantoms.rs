//! **H4, phantoms.** Every record that was read is a value `v` with a valid checksum, with a
//! `wrote(v)` to the same partition that did not fail. (H5 and H13 judge the values that are written
//! in transactions.)
//!
//! O(n log n).

use super::{Check, always};
use crate::event::Kind;
use crate::finding::{Finding, Findings};
use crate::history::{History, Write};
use crate::value::ValueId;

pub(super) const CHECK: Check = Check {
    id: "H4",
    name: "every record was sent",
    excused: always,
    run,
};

fn run(history: &History, findings: &mut Findings) {
    let mut sent: Vec<(ValueId, u32, &Write)> = history
        .numbered()
        .flat_map(|(number, p)| p.writes.iter().map(move |w| (w.value, number, w)))
        .collect();
    sent.sort_unstable_by_key(|(value, ..)| *value);
    for (number, partition) in history.numbered() {
        for (offset, hex, seen) in &partition.damaged {
            findings.add(|| {
                Finding::at(
                    number,
                    format!("not a value of this workload; it starts with 0x{hex}"),
                )
                .offset(*offset)
                .sighting(history, *offset, seen)
            });
        }
        if partition.kind.is_transactional() {
            continue;
        }
        for (offset, seen) in partition.all_sightings() {
            let Some(value) = seen.value else { continue };
            let Ok(at) = sent.binary_search_by_key(&value, |(value, ..)| *value) else {
                // An incomplete history lacks the records that were in flight.
                if history.is_complete {
                    findings.add(|| {
                        Finding::at(number, "the value was never sent")
                            .offset(offset)
                            .value(value)
                            .sighting(history, offset, seen)
                    });
                }
                continue;
            };
            let (_, to, write) = sent[at];
            let what = if to != number {
                format!("the value was sent to partition {to}")
            } else if write.kind == Kind::Fail {
                "the value is in the log, although its producer got a final error".to_owned()
            } else {
                continue;
            };
            findings.add(|| {
                Finding::at(number, what)
                    .offset(offset)
                    .value(value)
                    .write(write)
                    .sighting(history, offset, seen)
            });
        }
    }
}
