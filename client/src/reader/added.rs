//! Notices partitions that are added to the topics of a reader which has no end.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::ids::{Offset, PartitionId, TopicId, TopicName};
use tokio::time::Instant;
use tracing::warn;

use super::fetch::ReaderCore;
use super::state::{Assigned, State};
use crate::metadata::Topic;

/// The topics of a reader, with the numbers of their partitions.
#[derive(Debug)]
pub(super) struct Added {
    topics: Vec<(TopicName, TopicId, u32)>,
    /// Whether added partitions are read, or only logged.
    are_read: bool,
    interval: Duration,
    due: Instant,
}

impl Added {
    pub(super) fn new(partitions: &[Assigned], are_read: bool, request_timeout: Duration) -> Self {
        let topics = partitions
            .chunk_by(|a, b| a.key.0 == b.key.0)
            .filter_map(|of_topic| {
                let last = of_topic.last()?;
                Some((last.topic.clone(), last.key.0, last.key.1.get() + 1))
            });
        let interval =
            (request_timeout / 6).clamp(Duration::from_millis(10), Duration::from_secs(5));
        Self {
            topics: topics.collect(),
            are_read,
            interval,
            due: Instant::now() + interval,
        }
    }

    pub(super) const fn due(&self) -> Instant {
        self.due
    }

    /// The partitions of the topic that are new and have to be read.
    fn take_new(&mut self, topic: &Topic) -> Vec<Assigned> {
        let known = self.topics.iter_mut().find(|(_, id, _)| *id == topic.id);
        let Some((_, _, count)) = known.filter(|known| known.2 < topic.partition_count()) else {
            return Vec::new();
        };
        let new = std::mem::replace(count, topic.partition_count())..topic.partition_count();
        if !self.are_read {
            warn!(topic = %topic.name, partitions = ?new, "partitions were added, which this reader does not read");
            return Vec::new();
        }
        let assigned = new.map(|number| Assigned {
            topic: topic.name.clone(),
            key: (topic.id, PartitionId::new(number)),
            start: Offset::ZERO,
            until: None,
            ownership_epoch: 0,
        });
        assigned.collect()
    }
}

impl State {
    /// Takes in the metadata of a topic.
    pub(super) fn add_new_partitions(&mut self, topic: &Topic) {
        let new = self.added.as_mut().map(|added| added.take_new(topic));
        for assigned in new.unwrap_or_default() {
            self.add(assigned);
        }
    }
}

impl ReaderCore {
    /// Compares the topics with the client's metadata, and asks for newer metadata unless another handle has just done so.
    pub(super) fn look_for_partitions(self: &Arc<Self>, now: Instant) {
        let mut state = self.state.lock();
        let Some(added) = &mut state.added else {
            return;
        };
        added.due = now + added.interval;
        let (mut names, interval) = (added.topics.clone(), added.interval);
        names.retain(|(name, ..)| {
            let Some(topic) = self.client.metadata.topic(name.as_str()) else {
                return true;
            };
            state.add_new_partitions(&topic);
            now - topic.known_since >= interval / 2
        });
        drop(state);
        for (name, ..) in names {
            self.ask(name);
        }
    }
}
