//! The events of one partition, in the compact form that the checks need.

use std::collections::{BTreeMap, HashMap};

use super::ProcessId;
use crate::event::{Bound, JobStep, Kind, Moment, Ownership, Purpose, Row, TopicKind};
use crate::offset_ranges::OffsetRanges;
use crate::value::{Seen, ValueId};

/// A record that was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Write {
    /// Its value.
    pub value: ValueId,
    /// When the producer passed it to the client.
    pub invoke: Moment,
    /// When the client reported the outcome.
    pub complete: Moment,
    /// The outcome.
    pub kind: Kind,
    /// Offset in the acknowledgement.
    pub offset: Option<u64>,
}

impl Write {
    /// Whether it was acknowledged.
    #[must_use]
    pub fn is_acked(&self) -> bool {
        self.kind == Kind::Ok
    }
}

/// A record that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sighting {
    /// Its value; `None` if the bytes are not a value of the workload, see
    /// [`PartitionHistory::damaged`].
    pub value: Option<ValueId>,
    /// Epoch of the leader that appended it, if known.
    pub leader_epoch: Option<u32>,
    /// Process that read it first.
    pub process: ProcessId,
    /// When that read was complete.
    pub complete: Moment,
}

/// One poll of one reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Poll {
    /// The reader.
    pub process: ProcessId,
    /// Purpose of the poll.
    pub purpose: Purpose,
    /// Time of the request.
    pub invoke: Moment,
    /// Time of the response.
    pub complete: Moment,
    /// Offset at which the poll starts.
    pub position: u64,
    /// Offset at which the reader continues.
    pub next: u64,
    /// Whether the reader set the position itself.
    pub seek: bool,
    /// High watermark in the response.
    pub high_watermark: Option<u64>,
    /// The first offset that is out of place, as (expected offset, found offset): a record that is
    /// not at the offset after its predecessor, or an end of the poll that is not behind the last
    /// record. Except in streams, offsets may have no record, but must not go back.
    pub jump: Option<(u64, u64)>,
}

/// A response of ListOffsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listed {
    /// The client.
    pub process: ProcessId,
    /// Time of the request.
    pub invoke: Moment,
    /// Time of the response.
    pub complete: Moment,
    /// Which end.
    pub bound: Bound,
    /// Offset in the response.
    pub offset: u64,
    /// Epoch of the leader that answered.
    pub leader_epoch: Option<u32>,
}

/// Leader and replicas of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Described {
    /// Time of the response.
    pub complete: Moment,
    /// Leader, if there is one.
    pub leader: Option<u32>,
    /// Assigned replicas.
    pub replicas: Vec<u32>,
    /// In-sync replicas.
    pub isr: Vec<u32>,
}

/// A read of a whole partition after the workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinalRead {
    /// The reader.
    pub process: ProcessId,
    /// Start of the read.
    pub invoke: Moment,
    /// End of the read.
    pub complete: Moment,
    /// First offset of the log.
    pub start: u64,
    /// High watermark when the read started.
    pub end: u64,
}

/// A member of a consumer group got the partition, or gave it up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnerChange {
    /// The member.
    pub process: ProcessId,
    /// When the change began.
    pub invoke: Moment,
    /// When the change was complete.
    pub complete: Moment,
    /// What happened.
    pub change: Ownership,
}

/// An offset that a consumer group has committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupOffset {
    /// The client.
    pub process: ProcessId,
    /// Time of the request.
    pub invoke: Moment,
    /// Time of the response.
    pub complete: Moment,
    /// The offset; 0 if nothing was committed.
    pub offset: u64,
    /// Whether this is an acknowledged commit, or the response to a request for the offset.
    pub is_commit: bool,
}

/// What a consumer group did in the partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupHistory {
    /// Who owned the partition, in the order of each member.
    pub changes: Vec<OwnerChange>,
    /// Its committed offsets.
    pub offsets: Vec<GroupOffset>,
}

/// Something that happened to a record in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobEvent {
    /// The client.
    pub process: ProcessId,
    /// Time of the request.
    pub invoke: Moment,
    /// Time of the response.
    pub complete: Moment,
    /// Outcome.
    pub kind: Kind,
    /// The value that the client got, unless it was damaged.
    pub value: Option<ValueId>,
    /// What happened.
    pub step: JobStep,
}

/// All events of one partition.
#[derive(Debug, Clone, Default)]
pub struct PartitionHistory {
    /// What the records of its topic are.
    pub kind: TopicKind,
    /// Records sent to it, in the order of their outcomes.
    pub writes: Vec<Write>,
    /// The first sighting at each offset.
    pub sightings: BTreeMap<u64, Sighting>,
    /// Reads that found another record at the same offset.
    pub conflicts: Vec<(u64, Sighting)>,
    /// Records that are not values of the workload: offset, first bytes, sighting.
    pub damaged: Vec<(u64, String, Sighting)>,
    /// Polls, in the order of each reader.
    pub polls: Vec<Poll>,
    /// Responses of ListOffsets.
    pub listed: Vec<Listed>,
    /// Descriptions.
    pub described: Vec<Described>,
    /// Reads of the whole partition.
    pub finals: Vec<FinalRead>,
    /// The row that each record of a table changes.
    pub rows: HashMap<ValueId, Row>,
    /// Consumer groups by name.
    pub groups: BTreeMap<String, GroupHistory>,
    /// What happened in queues, by name and offset.
    pub jobs: BTreeMap<String, BTreeMap<u64, Vec<JobEvent>>>,
    /// Offsets that processes have read: in final reads, and by following an account.
    read_by: HashMap<ProcessId, OffsetRanges>,
}

impl PartitionHistory {
    pub(super) fn new(kind: TopicKind) -> Self {
        Self {
            kind,
            ..Self::default()
        }
    }

    /// The records that a final read has returned, with their offsets.
    pub fn seen_by(&self, read: &FinalRead) -> impl Iterator<Item = (u64, &Sighting)> {
        let ranges = self.read_by.get(&read.process).into_iter();
        let ranges = ranges.flat_map(OffsetRanges::iter);
        let sightings = ranges.flat_map(|range| self.sightings.range(range));
        sightings.map(|(offset, seen)| (*offset, seen))
    }

    /// When the last of its records got an outcome.
    #[must_use]
    pub fn last_write(&self) -> Option<Moment> {
        self.writes.iter().map(|write| write.complete).max()
    }

    /// Whether a process has got the record at an offset, in a final read or by following an account.
    #[must_use]
    pub fn has_read(&self, process: ProcessId, offset: u64) -> bool {
        let seen = self.read_by.get(&process);
        seen.is_some_and(|seen| seen.contains(offset))
    }

    /// All records that were read: the first sighting at each offset and the conflicting ones.
    pub fn all_sightings(&self) -> impl Iterator<Item = (u64, &Sighting)> {
        let first = self.sightings.iter().map(|(offset, seen)| (*offset, seen));
        first.chain(self.conflicts.iter().map(|(offset, seen)| (*offset, seen)))
    }

    /// The records whose acknowledgement has an offset, with that offset.
    pub(crate) fn acked_offsets(&self) -> impl Iterator<Item = (u64, &Write)> {
        let acked = self.writes.iter().filter(|write| write.is_acked());
        acked.filter_map(|write| Some((write.offset?, write)))
    }

    /// First offset at which each value was read.
    #[must_use]
    pub fn offsets_by_value(&self) -> HashMap<ValueId, u64> {
        let mut offsets = HashMap::with_capacity(self.sightings.len());
        for (offset, sighting) in self.all_sightings() {
            if let Some(value) = sighting.value {
                offsets.entry(value).or_insert(offset);
            }
        }
        offsets
    }

    pub(super) fn add_poll(
        &mut self,
        mut poll: Poll,
        leader_epoch: Option<u32>,
        records: Vec<(u64, Seen)>,
    ) {
        poll.jump = jump(self.kind, &poll, &records);
        let is_whole = match poll.purpose {
            Purpose::Final => true,
            Purpose::Follow => self.kind == TopicKind::Accounts,
            Purpose::Tail | Purpose::Member => false,
        };
        if is_whole {
            let seen = self.read_by.entry(poll.process).or_default();
            for (offset, _) in &records {
                seen.insert(*offset);
            }
        }
        match self.polls.last_mut() {
            // Consecutive polls of a final read are merged into one.
            Some(last)
                if poll.purpose == Purpose::Final
                    && (last.purpose, last.process) == (poll.purpose, poll.process)
                    && last.next == poll.position
                    && last.high_watermark == poll.high_watermark
                    && last.jump.is_none()
                    && poll.jump.is_none() =>
            {
                (last.next, last.complete) = (poll.next, poll.complete);
            }
            _ => self.polls.push(poll),
        }
        for (offset, seen) in records {
            let (value, damage) = match seen {
                Seen::Value(value) => (Some(value), None),
                Seen::Damaged(hex) => (None, Some(hex)),
            };
            let sighting = Sighting {
                value,
                leader_epoch,
                process: poll.process,
                complete: poll.complete,
            };
            if let Some(hex) = damage {
                let seen = self.sightings.get(&offset);
                if seen.is_none_or(|seen| seen.value.is_some()) {
                    self.damaged.push((offset, hex, sighting.clone()));
                }
            }
            match self.sightings.get_mut(&offset) {
                None => {
                    self.sightings.insert(offset, sighting);
                }
                Some(first)
                    if first.value == value
                        && (first.leader_epoch == leader_epoch
                            || first.leader_epoch.is_none()
                            || leader_epoch.is_none()) =>
                {
                    first.complete = first.complete.min(sighting.complete);
                    first.leader_epoch = first.leader_epoch.or(leader_epoch);
                }
                Some(_) => self.conflicts.push((offset, sighting)),
            }
        }
    }
}

fn jump(kind: TopicKind, poll: &Poll, records: &[(u64, Seen)]) -> Option<(u64, u64)> {
    let is_in_place = |expected: u64, found: u64| match kind {
        TopicKind::Stream => found == expected,
        TopicKind::Table | TopicKind::Copy | TopicKind::Accounts => found >= expected,
    };
    let mut expected = poll.position;
    for (offset, _) in records {
        if !is_in_place(expected, *offset) {
            return Some((expected, *offset));
        }
        expected = offset.saturating_add(1);
    }
    (!is_in_place(expected, poll.next)).then_some((expected, poll.next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_structs_that_store_recorded_events_stay_small_in_memory() {
        assert!(size_of::<Write>() <= 48);
        assert!(size_of::<Sighting>() + size_of::<u64>() <= 48);
        assert!(size_of::<Poll>() <= 120);
        assert!(size_of::<Listed>() <= 64);
    }
}
