//! The records that queues still need, and that the default retention must therefore keep.
//!
//! A `retention.ms` that the topic has not set itself stops at the partition's *hold*, the first offset that any queue needs:
//!
//! | partition | a queue needs it from |
//! |---|---|
//! | with a stored state | its first unfinished record |
//! | without one | offset 0, unless `start=latest` applies to it |
//! | of the dead-letter topic | the queue's redrive position |
//!
//! Every replica deletes by itself, so its broker asks all coordinators before a pass of retention. If a response is missing, that
//! pass deletes nothing by default age. A queue that is created or reset takes effect with the next pass. A broker whose disk is
//! too full for producers ignores the holds of partitions without a tier.
//!
//! A hold does not cover the original of a dead letter, which has a copy.

use std::collections::BTreeMap;

use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, PartitionId, TopicId, TopicName};
use highwater_protocol::messages::QueueHold;
use highwater_protocol::queue_record::{QueuePartitionValue, QueueTopic};
use highwater_protocol::queue_settings::QueueStart;

use super::Queues;
use crate::queues::mutant::{Mutant, mutate};
use crate::queues::{Time, page};
use crate::shard::At;

/// Most queues that a hold names.
const NAMED_MAX: usize = 10;

/// The holds of all coordinators.
#[derive(Debug, Default)]
pub struct Holds(BTreeMap<TopicName, Vec<QueueHold>>);

impl FromIterator<QueueHold> for Holds {
    fn from_iter<T: IntoIterator<Item = QueueHold>>(holds: T) -> Self {
        let mut all = Self::default();
        for hold in holds {
            all.0.entry(hold.topic.clone()).or_default().push(hold);
        }
        all
    }
}

impl Holds {
    /// The holds in one topic.
    #[must_use]
    pub fn of(&self, topic: &TopicName) -> &[QueueHold] {
        self.0.get(topic).map_or(&[], Vec::as_slice)
    }

    /// The first offset of a partition that any queue needs, or `Offset::MAX`.
    #[must_use]
    pub fn first(&self, topic: &TopicName, key: (TopicId, PartitionId)) -> Offset {
        let firsts = self.of(topic).iter().filter_map(|hold| hold.first_in(key));
        firsts.min().unwrap_or(Offset::MAX)
    }
}

impl Queues {
    pub(super) fn holds(&self, at: &At<'_>) -> Vec<QueueHold> {
        let mut holds = BTreeMap::<(TopicName, bool), QueueHold>::new();
        let mut add = |queue: &str,
                       (name, is_ordered): (&TopicName, bool),
                       first: &dyn Fn(TopicPartition) -> Option<Offset>| {
            let topic = at.cluster.topic(name.as_str());
            let hold = holds.entry((name.clone(), is_ordered));
            let hold = hold.or_insert_with(|| QueueHold {
                topic: name.clone(),
                topic_id: topic.map(|topic| topic.id),
                is_ordered,
                queues: Vec::new(),
                firsts: vec![None; topic.map_or(0, |topic| topic.partitions.len())],
            });
            if hold.queues.len() < NAMED_MAX {
                hold.queues.push(queue.to_owned());
            }
            let Some(topic_id) = hold.topic_id else {
                return;
            };
            for (held, partition) in hold.firsts.iter_mut().zip((0..).map(PartitionId::new)) {
                let own = first(TopicPartition {
                    topic_id,
                    partition,
                });
                *held = held.iter().copied().chain(own).min();
            }
        };
        for (name, queue) in self.queues.iter().filter(|(name, _)| self.exists(name)) {
            let Some(value) = &queue.value else { continue };
            let settings = value.definition.parse().ok();
            let is_ordered = settings.as_ref().is_some_and(|it| it.is_ordered);
            let starts_late = settings
                .as_ref()
                .is_some_and(|it| it.start == QueueStart::Latest);
            for topic in &value.topics {
                add(name, (&topic.name, is_ordered), &|partition| match queue
                    .partitions
                    .get(&partition)
                {
                    Some(state) => Some(self.first_unfinished(state, at)),
                    None if starts_late && was_there(topic, partition) => None,
                    None => Some(Offset::ZERO),
                });
            }
            let dead_letters = settings.and_then(|it| it.dead_letters);
            if let Some(topic) = mutate!(dead_letters, LettersNotHeld => None) {
                let positions = value.redriven.iter().map(|one| (one.at, one.next));
                let positions: BTreeMap<_, _> = positions.collect();
                add(name, (&topic, false), &|partition| {
                    Some(positions.get(&partition).copied().unwrap_or(Offset::ZERO))
                });
            }
        }
        holds.into_values().collect()
    }

    fn first_unfinished(&self, state: &QueuePartitionValue, at: &At<'_>) -> Offset {
        let time = Time {
            now: at.now,
            expiry: at.expiry,
        };
        let mut first = state.progress.next;
        if let Some(stored) = self.pages_of(state.generation).next() {
            page::decode(stored.number, &stored.runs, time, |entry, _| {
                first = first.min(entry.offset);
            });
        }
        first
    }
}

/// Whether the partition existed when the queue got its topic.
fn was_there(topic: &QueueTopic, at: TopicPartition) -> bool {
    topic.topic_id == at.topic_id && at.partition.get() < topic.partitions
}
