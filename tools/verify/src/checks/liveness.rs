//! **H15, liveness after healing.** Let all faults be lifted at `h` and `b = h + heal_ms_max`. Then
//! every partition has, complete before `b`: an acknowledged record that was sent after `h`; a read
//! of that record or a later one; a commit behind that record by each consumer group that reads the
//! topic; where records are written in transactions, instead of these a read of new records; and a
//! description with a leader and all replicas in sync. Each reader with a rack must have such a read
//! of its own, because it may be stuck at a follower while others read from the leader.
//!
//! O(n).

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Check, READER_IN_RACK};
use crate::event::{AckLevel, Purpose};
use crate::finding::{Finding, Findings};
use crate::history::{History, Poll, ProcessId};

pub(super) const CHECK: Check =
    Check::new("H15", "every partition recovers in time", run).unless(excused);

fn excused(history: &History) -> Option<&'static str> {
    if history.settled.is_none() {
        return Some("the history does not say when all faults were lifted");
    }
    let told = history.header.rules.acks != AckLevel::None;
    (!told).then_some("the producers did not request acknowledgements")
}

fn readers_in_racks(history: &History) -> BTreeSet<ProcessId> {
    let polls = history.partitions.iter().flat_map(|one| &one.polls);
    let readers = polls.map(|poll| poll.process);
    readers
        .filter(|reader| history.process(*reader).starts_with(READER_IN_RACK))
        .collect()
}

fn run(history: &History, findings: &mut Findings) {
    let Some(healed) = history.settled else {
        return;
    };
    let bound = Duration::from_millis(history.header.rules.heal_ms_max);
    let until = healed.plus(bound);
    let in_racks = readers_in_racks(history);
    for (number, partition) in history.numbered() {
        let mut missing = Vec::new();
        let acked = partition.acked_offsets();
        let acked = acked.filter(|(_, write)| write.invoke >= healed && write.complete <= until);
        let first_acked = acked.map(|(offset, _)| offset).min();
        let is_new = |poll: &Poll| match first_acked {
            Some(first) => poll.next > first,
            None => poll.invoke >= healed && poll.next > poll.position,
        };
        for reader in &in_racks {
            let mut own = partition
                .polls
                .iter()
                .filter(|poll| poll.process == *reader);
            if !own.any(|poll| poll.complete <= until && is_new(poll)) {
                missing.push(format!("{} read no new record", history.process(*reader)));
            }
        }
        match first_acked {
            None if partition.kind.is_transactional() => {
                let mut polls = partition.polls.iter();
                let is_read = polls.any(|poll| {
                    let is_new = poll.invoke >= healed && poll.complete <= until;
                    is_new && poll.purpose == Purpose::Follow && poll.next > poll.position
                });
                if !is_read {
                    missing.push("no record of a transaction was read".to_owned());
                }
            }
            None => missing.push("no record was acknowledged".to_owned()),
            Some(first) => {
                let mut read = partition.polls.iter();
                if !read.any(|poll| poll.complete <= until && poll.next > first) {
                    missing.push("no acknowledged record was read".to_owned());
                }
                for group in &history.place(number).0.groups {
                    let in_partition = partition.groups.get(group);
                    let mut offsets = in_partition.iter().flat_map(|group| &group.offsets);
                    let has_committed =
                        offsets.any(|offset| offset.complete <= until && offset.offset > first);
                    if !has_committed {
                        missing.push(format!("group {group} committed no acknowledged record"));
                    }
                }
            }
        }
        let mut described = partition.described.iter();
        let is_whole = described.any(|d| {
            let in_sync = d.replicas.iter().all(|replica| d.isr.contains(replica));
            (healed..=until).contains(&d.complete) && d.leader.is_some() && in_sync
        });
        if !is_whole {
            missing.push("not all replicas were in sync".to_owned());
        }
        if !missing.is_empty() {
            let missing = missing.join(" and ");
            let what =
                format!("within {bound:?} after all faults were lifted at {healed}, {missing}");
            findings.add(|| Finding::at(number, what));
        }
    }
}
