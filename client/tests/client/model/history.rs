//! What the members of the group have done, in the order in which it happened.
//!
//! A record is noted as finished before it is marked, and an offset as committed after it was read from the coordinator. So a
//! commit that comes too early here has really come too early.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_client::{OrderBy, ReadBatch, ReadRecord, Rebalance};
use parking_lot::Mutex;

use super::cluster::Place;
use super::receipts::Id;

#[derive(Debug, Clone, Copy)]
pub enum Event {
    /// The member is a concurrent consumer with this order and so many handlers.
    Concurrent(OrderBy, usize),
    Assigned(u32),
    /// It was told that the partition is revoked or lost.
    GivenUp(u32),
    Rewound,
    /// It has received a record, or its handler was called.
    Began(Place, Id),
    Finished(Place),
    Failed(Place),
    /// The group's offset has been here.
    Committed(Place),
    /// The concurrent consumer has stopped without an error.
    Drained,
}

impl Event {
    pub const fn partition(self) -> Option<u32> {
        match self {
            Self::Assigned(partition)
            | Self::GivenUp(partition)
            | Self::Began((partition, _), _)
            | Self::Finished((partition, _))
            | Self::Failed((partition, _))
            | Self::Committed((partition, _)) => Some(partition),
            Self::Concurrent(..) | Self::Rewound | Self::Drained => None,
        }
    }
}

#[derive(Debug, Default)]
struct Notes {
    /// Each with the number of its member, if it has one.
    events: Vec<(Option<usize>, Event)>,
    finished: BTreeSet<Place>,
    committed: BTreeMap<u32, u64>,
}

/// Clones share the events.
#[derive(Debug, Clone, Default)]
pub struct History {
    notes: Arc<Mutex<Notes>>,
    member: Option<usize>,
}

impl History {
    /// A clone that notes the events of a member.
    pub fn of_member(&self, member: usize) -> Self {
        Self {
            notes: Arc::clone(&self.notes),
            member: Some(member),
        }
    }

    pub fn note(&self, event: Event) {
        let mut notes = self.notes.lock();
        match event {
            Event::Finished(place) => _ = notes.finished.insert(place),
            Event::Committed((partition, offset)) => {
                if notes.committed.get(&partition) >= Some(&offset) {
                    return;
                }
                notes.committed.insert(partition, offset);
            }
            _ => {}
        }
        notes.events.push((self.member, event));
    }

    pub fn on_rebalance(&self, change: &Rebalance) {
        let (partitions, is_assigned) = match change {
            Rebalance::Assigned(assigned) => (assigned.partitions(), true),
            Rebalance::Revoking(revoked) => (revoked.partitions(), false),
            Rebalance::Lost(lost) => (lost.as_slice(), false),
            _ => panic!("a change that the model does not know"),
        };
        for name in partitions {
            self.note(if is_assigned {
                Event::Assigned(name.partition.get())
            } else {
                Event::GivenUp(name.partition.get())
            });
        }
    }

    pub fn begin_record(&self, record: &ReadRecord) -> Place {
        let place = (record.partition.get(), record.offset.get());
        let id = Id::of(record.value.as_deref().unwrap());
        self.note(Event::Began(place, id));
        place
    }

    pub fn begin_batch(&self, batch: &ReadBatch) -> Vec<Place> {
        let mut places = Vec::new();
        for record in batch {
            let record = record.unwrap();
            let place = (batch.partition().get(), record.offset.get());
            self.note(Event::Began(place, Id::of(record.value.unwrap())));
            places.push(place);
        }
        places
    }

    pub fn finish(&self, places: &[Place]) {
        for place in places {
            self.note(Event::Finished(*place));
        }
    }

    pub fn events(&self) -> Vec<(Option<usize>, Event)> {
        self.notes.lock().events.clone()
    }

    /// A record before these ends that nobody has finished.
    pub fn unfinished(&self, ends: &[u64]) -> Option<Place> {
        let notes = self.notes.lock();
        (0_u32..).zip(ends).find_map(|(partition, end)| {
            let mut places = (0..*end).map(|offset| (partition, offset));
            places.find(|place| !notes.finished.contains(place))
        })
    }

    /// A record before these ends that the group's offset has not passed.
    pub fn uncommitted(&self, ends: &[u64]) -> Option<Place> {
        let notes = self.notes.lock();
        (0_u32..).zip(ends).find_map(|(partition, end)| {
            let offset = notes.committed.get(&partition).copied().unwrap_or(0);
            (offset < *end).then_some((partition, offset))
        })
    }
}
