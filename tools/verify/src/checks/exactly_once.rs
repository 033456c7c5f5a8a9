//! **H13, exactly once.** An application reads a topic and writes each value to the same partition of
//! another topic, in transactions that also commit its offsets. Let `c` be its last committed offset
//! in a partition. Then the last read of the copy contains the values of the source below `c`, each
//! once, in their order, and nothing else.
//!
//! Instances of the application abort transactions, are killed and suspended in the middle of them,
//! and do the work again. So a record of an aborted transaction that is read (H5) would be there
//! twice, and a transaction of which only a part counts (H7) would leave a gap.
//!
//! O(n).

use std::collections::HashMap;

use super::Check;
use crate::event::TopicKind;
use crate::finding::{Finding, Findings, Scope};
use crate::history::{History, PartitionHistory};
use crate::value::ValueId;

pub(super) const CHECK: Check =
    Check::new("H13", "every record is copied exactly once", run).unless(excused);

fn excused(history: &History) -> Option<&'static str> {
    let mut partitions = history.partitions.iter();
    let none = partitions.all(|partition| partition.kind != TopicKind::Copy);
    none.then_some("nothing was copied in transactions")
}

fn run(history: &History, findings: &mut Findings) {
    for scope in Scope::all(history) {
        if scope.partition.kind == TopicKind::Copy
            && let Some(source) = source_of(history, scope.number)
        {
            evaluate(scope, source, findings);
        }
    }
}

/// The partition of which this one is a copy.
fn source_of(history: &History, number: u32) -> Option<&PartitionHistory> {
    let (topic, partition) = history.place(number);
    let name = topic.source.as_ref()?;
    history.numbered().find_map(|(number, source)| {
        let (topic, of_source) = history.place(number);
        (topic.name == *name && of_source == partition).then_some(source)
    })
}

fn evaluate(scope: Scope<'_>, source: &PartitionHistory, findings: &mut Findings) {
    let partition = scope.partition;
    let Some(read) = partition.finals.last() else {
        return;
    };
    let offsets = source.groups.values().flat_map(|group| &group.offsets);
    let committed = offsets.map(|offset| offset.offset).max().unwrap_or(0);
    let handled = source.sightings.range(..committed);
    let expected: Vec<(u64, ValueId)> = handled
        .filter_map(|(offset, seen)| Some((*offset, seen.value?)))
        .collect();
    let places: HashMap<ValueId, u64> = expected.iter().map(|(o, value)| (*value, *o)).collect();
    let mut copies: HashMap<ValueId, u64> = HashMap::with_capacity(expected.len());
    let mut last = None;
    for (offset, seen) in partition.seen_by(read) {
        let Some(value) = seen.value else { continue };
        let place = places.get(&value).copied();
        let what = match copies.insert(value, offset) {
            Some(first) => format!("copied twice, also at offset {first}"),
            None if place.is_none() => format!("copied, but the committed offset is {committed}"),
            None if place < last => "copied out of order".to_owned(),
            None => {
                last = place;
                continue;
            }
        };
        findings.add(|| scope.read(what, offset, seen));
    }
    for (offset, value) in expected {
        if !copies.contains_key(&value) {
            findings.add(|| {
                let what = format!("not copied, although the committed offset is {committed}");
                let finding = Finding::at(scope.number, what).value(value);
                finding.sighting(scope.history, offset, &source.sightings[&offset])
            });
        }
    }
}
