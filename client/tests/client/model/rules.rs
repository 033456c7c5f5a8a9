//! Replays the history of the group, and checks each event against the promises of consumers.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::OrderBy;

use super::cluster::{Log, Place, record_at};
use super::history::Event;
use super::receipts::Id;

/// A failure shows so many events of its partition.
const EVENTS_SHOWN: usize = 80;

/// The error is the rule that was broken.
type Checked = Result<(), &'static str>;

const fn require(holds: bool, rule: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(rule) }
}

/// A member's use of a partition, from one assignment to the next.
#[derive(Debug, Default)]
struct Ownership {
    is_given_up: bool,
    /// The offsets that were begun since the assignment or the last rewind.
    begun: BTreeSet<u64>,
    running: BTreeSet<u64>,
}

#[derive(Debug, Default)]
struct Member {
    /// The order and the number of handlers of a concurrent consumer.
    limits: Option<(OrderBy, usize)>,
    running: usize,
    ownerships: BTreeMap<u32, Ownership>,
}

struct Replay<'a> {
    log: &'a Log,
    is_calm: bool,
    members: BTreeMap<Option<usize>, Member>,
    /// The offsets of each partition that nobody has finished, and its end.
    unfinished: Vec<BTreeSet<u64>>,
    committed: BTreeMap<u32, u64>,
    /// The concurrent consumers that stop without an error, at any time of the history.
    drained: BTreeSet<Option<usize>>,
    /// The records that those have begun.
    settled: BTreeSet<Place>,
}

impl Replay<'_> {
    fn apply(&mut self, number: Option<usize>, event: Event) -> Checked {
        let member = self.members.entry(number).or_default();
        match event {
            Event::Concurrent(order, handlers) => member.limits = Some((order, handlers)),
            Event::Assigned(partition) => {
                let before = member.ownerships.insert(partition, Ownership::default());
                let was_free = before.is_none_or(|before| before.is_given_up);
                require(
                    was_free,
                    "a partition is given up before it is assigned again",
                )?;
            }
            Event::GivenUp(partition) => {
                let ownership = member.ownerships.get_mut(&partition);
                let ownership = ownership.filter(|ownership| !ownership.is_given_up);
                let rule = "a partition is given up once for each assignment";
                ownership.ok_or(rule)?.is_given_up = true;
            }
            Event::Rewound => {
                for ownership in member.ownerships.values_mut() {
                    ownership.begun.clear();
                }
            }
            Event::Began(place, id) => self.on_began(number, place, id)?,
            Event::Finished((partition, offset)) | Event::Failed((partition, offset)) => {
                member.running -= 1;
                if let Some(ownership) = member.ownerships.get_mut(&partition) {
                    ownership.running.remove(&offset);
                }
                if matches!(event, Event::Finished(_)) {
                    self.unfinished[partition as usize].remove(&offset);
                }
            }
            Event::Committed((partition, offset)) => {
                self.committed.insert(partition, offset);
                let is_finished = self.unfinished[partition as usize].first() >= Some(&offset);
                require(
                    is_finished,
                    "no commit passes a record that is not finished",
                )?;
            }
            Event::Drained => {}
        }
        Ok(())
    }

    fn on_began(&mut self, number: Option<usize>, place: Place, id: Id) -> Checked {
        let (partition, offset) = place;
        let is_stored = record_at(self.log, place).is_some_and(|record| record.id == id);
        require(
            is_stored,
            "a member gets the record that the log has at the offset",
        )?;
        if self.is_calm {
            let is_open = self.committed.get(&partition) <= Some(&offset);
            require(
                is_open,
                "without faults, a committed record is not handed out again",
            )?;
            let rule =
                "without faults, what a concurrent consumer has handled is not handed out again";
            require(!self.settled.contains(&place), rule)?;
            if self.drained.contains(&number) {
                self.settled.insert(place);
            }
        }

        let records = &self.log[partition as usize];
        let unfinished = &self.unfinished[partition as usize];
        let member = self.members.entry(number).or_default();
        member.running += 1;
        let ownership = member.ownerships.get_mut(&partition);
        let ownership = ownership.ok_or("records come after the assignment of their partition")?;
        if let Some((order, handlers)) = member.limits {
            require(
                member.running <= handlers,
                "no more handlers run than were allowed",
            )?;
            let key = &records[offset as usize].key;
            let is_in_order_with = |other: &u64| match order {
                OrderBy::Partition => true,
                OrderBy::Key => key.is_some() && records[*other as usize].key == *key,
                _ => false,
            };
            let is_new = !ownership.begun.contains(&offset);
            require(is_new, "an ownership handles a record once")?;
            let is_in_turn = !ownership.running.iter().any(is_in_order_with)
                && !ownership.begun.range(offset..).any(is_in_order_with)
                && !unfinished.range(..offset).any(is_in_order_with);
            require(
                is_in_turn,
                "the records of a key or a partition are handled one after the other",
            )?;
        } else {
            require(
                !ownership.is_given_up,
                "no records come of a partition that was given up",
            )?;
            let is_next = match ownership.begun.last() {
                Some(last) => offset == last + 1,
                None => unfinished.first() >= Some(&offset),
            };
            require(
                is_next,
                "a member gets all unfinished records in their order",
            )?;
        }
        ownership.begun.insert(offset);
        ownership.running.insert(offset);
        Ok(())
    }
}

/// The last events that concern a partition, or all partitions, one in each line.
pub fn excerpt(events: &[(Option<usize>, Event)], partition: Option<u32>) -> String {
    let mut lines = Vec::new();
    for (member, event) in events {
        if partition.is_none() || event.partition().is_none() || event.partition() == partition {
            lines.push(match member {
                Some(member) => format!("member {member}: {event:?}"),
                None => format!("coordinator: {event:?}"),
            });
        }
    }
    lines[lines.len().saturating_sub(EVENTS_SHOWN)..].join("\n")
}

pub fn check(events: &[(Option<usize>, Event)], log: &Log, is_calm: bool) {
    let drained = events
        .iter()
        .filter(|(_, event)| matches!(event, Event::Drained));
    let offsets = log
        .iter()
        .map(|records| (0..=records.len() as u64).collect());
    let mut replay = Replay {
        log,
        is_calm,
        members: BTreeMap::new(),
        unfinished: offsets.collect(),
        committed: BTreeMap::new(),
        drained: drained.map(|(member, _)| *member).collect(),
        settled: BTreeSet::new(),
    };
    for (index, (member, event)) in events.iter().enumerate() {
        if let Err(rule) = replay.apply(*member, *event) {
            let events = excerpt(&events[..=index], event.partition());
            panic!("{events}\nthe last of these events breaks the rule that {rule}");
        }
    }
}
