//! Assignors: they decide which member reads which partition. The same input gives the same result on every broker.
//!
//! A group uses the assignor that most of its members prefer. Members are served in the order of their instance ids or member ids.

use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{PartitionId, TopicId};

mod range;
mod readers;
#[cfg(test)]
mod tests;
mod uneven;
mod uniform;

pub(super) use range::range;
pub(super) use uniform::uniform;

/// What an assignor knows.
#[derive(Debug)]
pub(super) struct Situation<'a> {
    /// The topics by ascending id, with their numbers of partitions.
    pub(super) topics: Vec<(TopicId, usize)>,
    /// Distinct selections of topics, as ascending places in `topics`.
    pub(super) selections: &'a [Vec<usize>],
    /// The members, in the order in which they are served.
    pub(super) members: Vec<Reader<'a>>,
    /// For each partition, topic after topic, the racks with a replica, as a set of bits. Empty if racks are unknown.
    pub(super) racks: Vec<u64>,
}

/// The selections of a member, as places in [`Situation::selections`]: the topics that it names, and those that match its
/// pattern. It reads all of them.
pub(super) type Selected = [Option<usize>; 2];

/// A member that gets partitions.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reader<'a> {
    pub(super) selected: Selected,
    /// What it got the last time.
    pub(super) present: &'a [TopicPartition],
    /// The bit of its rack; 0 if it is unknown.
    pub(super) rack: u64,
}

impl Situation<'_> {
    /// Whether a member may read a topic.
    fn reads(&self, reader: &Reader<'_>, topic: usize) -> bool {
        let mut selected = reader.selected.iter().flatten();
        selected.any(|selection| self.selections[*selection].binary_search(&topic).is_ok())
    }
}

/// No member.
const NOBODY: u32 = u32::MAX;

/// An assignment that is being made. All partitions are numbered, topic after topic.
#[derive(Debug)]
struct Board<'a> {
    situation: &'a Situation<'a>,
    /// Number of the first partition of each topic, and of all partitions at the end.
    starts: Vec<usize>,
    /// The member that gets each partition.
    owners: Vec<u32>,
    /// Number of partitions that each member gets.
    loads: Vec<usize>,
}

impl<'a> Board<'a> {
    fn new(situation: &'a Situation<'a>) -> Self {
        let mut starts = Vec::with_capacity(situation.topics.len() + 1);
        let mut total = 0;
        for (_, partitions) in &situation.topics {
            starts.push(total);
            total += partitions;
        }
        starts.push(total);
        Self {
            situation,
            starts,
            owners: vec![NOBODY; total],
            loads: vec![0; situation.members.len()],
        }
    }

    /// The number of a partition, if it exists and the member may read it.
    fn number(&self, at: TopicPartition, reader: &Reader<'_>) -> Option<usize> {
        let topics = &self.situation.topics;
        let topic = topics
            .binary_search_by_key(&at.topic_id, |(id, _)| *id)
            .ok()?;
        let partition = at.partition.get() as usize;
        let exists = partition < topics[topic].1 && self.situation.reads(reader, topic);
        exists.then_some(self.starts[topic] + partition)
    }

    fn give(&mut self, partition: usize, member: usize) {
        if let Some(owner) = self.loads.get_mut(self.owners[partition] as usize) {
            *owner -= 1;
        }
        // Cannot truncate: a group has at most 5,000 members.
        self.owners[partition] = member as u32;
        self.loads[member] += 1;
    }

    fn is_near(&self, partition: usize, member: usize) -> bool {
        let racks = self.situation.racks.get(partition).copied();
        racks.unwrap_or_default() & self.situation.members[member].rack != 0
    }

    /// The partitions of each member, in ascending order.
    fn finish(self) -> Vec<Vec<TopicPartition>> {
        let loads = self.loads.iter();
        let mut lists: Vec<_> = loads.map(|load| Vec::with_capacity(*load)).collect();
        for (topic, (topic_id, partitions)) in self.situation.topics.iter().enumerate() {
            // Cannot truncate: a topic has at most 100,000 partitions.
            for partition in 0..*partitions as u32 {
                let owner = self.owners[self.starts[topic] + partition as usize];
                if let Some(list) = lists.get_mut(owner as usize) {
                    list.push(TopicPartition {
                        topic_id: *topic_id,
                        partition: PartitionId::new(partition),
                    });
                }
            }
        }
        lists
    }
}
