//! **H4, phantoms.** Every record that was read is a value `v` with a valid checksum, with a
//! `wrote(v)` to the same partition that did not fail. (H5 and H13 check the values that are written
//! in transactions.)
//!
//! O(n log n).

use super::Check;
use crate::event::Kind;
use crate::finding::{Findings, Scope};
use crate::history::{History, Write};
use crate::value::ValueId;

pub(super) const CHECK: Check = Check::new("H4", "every record was sent", run);

fn run(history: &History, findings: &mut Findings) {
    let mut sent: Vec<(ValueId, u32, &Write)> = history
        .numbered()
        .flat_map(|(number, p)| p.writes.iter().map(move |w| (w.value, number, w)))
        .collect();
    sent.sort_unstable_by_key(|(value, ..)| *value);
    for scope in Scope::all(history) {
        let partition = scope.partition;
        for (offset, hex, seen) in &partition.damaged {
            let what = format!("not a value of this workload; it starts with 0x{hex}");
            findings.add(|| scope.read(what, *offset, seen));
        }
        if partition.kind.is_transactional() {
            continue;
        }
        for (offset, seen) in partition.all_sightings() {
            let Some(value) = seen.value else { continue };
            let Ok(at) = sent.binary_search_by_key(&value, |(value, ..)| *value) else {
                // An incomplete history lacks the records that were in flight.
                if history.is_complete {
                    findings.add(|| scope.read("the value was never sent", offset, seen));
                }
                continue;
            };
            let (_, to, write) = sent[at];
            let what = if to != scope.number {
                format!("the value was sent to partition {to}")
            } else if write.kind == Kind::Fail {
                "the value is in the log, although its producer got a final error".to_owned()
            } else {
                continue;
            };
            findings.add(|| scope.sent_seen(&what, offset, write, seen));
        }
    }
}
