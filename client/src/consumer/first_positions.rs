//! Keeps a group that starts at the end from skipping records.
//!
//! The end moves. So the first position in each partition is committed like a mark, or else the next owner would begin at a
//! later end. And a partition that was added after the consumer began has only later records, so it is read from its beginning.
//! Of one that was added before, only the timestamps tell which records have come since the group began.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, Timestamp, TopicId};
use highwater_protocol::messages::MetadataResponse;
use tokio::time::timeout;
use tracing::warn;

use super::commits::Mark;
use super::group::Group;
use super::member::Profile;
use super::start::Unstable;
use crate::client::ClientCore;
use crate::coordinators::Coordinated;
use crate::error::RequestError;
use crate::reader::{Key, Start};

/// Whether the offset that a start stands for changes when records are written.
pub(super) const fn moves(start: Start) -> bool {
    matches!(start, Start::End | Start::FromEnd(_) | Start::Time(_))
}

/// What existed when a consumer began, as far as its start depends on that.
#[derive(Debug, Default)]
pub(super) struct Census {
    /// The numbers of partitions; `None` if they are not known.
    counts: Option<BTreeMap<TopicId, u32>>,
    /// For each topic, the time of the group's oldest committed offset. The group has begun to read the topic by then.
    oldest_commits: BTreeMap<TopicId, Timestamp>,
}

impl Census {
    pub(super) async fn take(
        client: &Arc<ClientCore>,
        profile: &Profile,
        start: Option<Start>,
    ) -> Result<Self, RequestError> {
        if !matches!(start, Some(Start::End | Start::FromEnd(_))) {
            return Ok(Self::default());
        }
        let mut responses = Vec::new();
        if profile.pattern.is_some() {
            responses.push(client.look_up_topics(None).await?);
        }
        for topic in &profile.topics {
            responses.push(client.look_up(topic.as_str()).await?);
        }
        let mut oldest_commits = BTreeMap::new();
        // The other starts ask for earlier records, which that time would leave out.
        if start == Some(Start::End) {
            let group = Coordinated::group(&profile.group_id);
            let offsets = client.committed_offsets(&group, None, Unstable::Ignore);
            for topic in offsets.await?.topics {
                let commits = topic.partitions.into_iter().filter_map(|one| one.committed);
                let oldest = commits.map(|commit| commit.committed_at).min();
                oldest_commits.extend(oldest.map(|time| (topic.topic_id, time)));
            }
        }
        let topics = responses.iter().flat_map(|response| &response.topics);
        let counts = topics.filter_map(|topic| {
            Some((topic.topic_id?, u32::try_from(topic.partitions.len()).ok()?))
        });
        Ok(Self {
            counts: responses.iter().all(is_complete).then(|| counts.collect()),
            oldest_commits,
        })
    }

    /// Where to begin in a partition without a committed offset, if the consumer's own start could skip records of it.
    pub(super) fn start_of(&self, key: Key) -> Option<Start> {
        if self.is_new(key) {
            return Some(Start::Beginning);
        }
        self.oldest_commits.get(&key.0).copied().map(Start::Time)
    }

    fn is_new(&self, (topic, partition): Key) -> bool {
        let counts = self.counts.as_ref();
        counts.is_some_and(|counts| {
            counts
                .get(&topic)
                .is_none_or(|count| partition.get() >= *count)
        })
    }
}

/// Whether a topic that the response lacks really does not exist. Otherwise its whole history would count as new.
fn is_complete(response: &MetadataResponse) -> bool {
    let is_clear = |code| code == ErrorCode::None || code == ErrorCode::UnknownTopicOrPartition;
    response.controller.is_some() && response.topics.iter().all(|topic| is_clear(topic.error))
}

/// First positions that wait for the application's first mark; `None` after it, and for a consumer that commits by itself. A
/// program that never commits starts at the end every time.
pub(super) type Unstored = Option<BTreeMap<Key, Mark>>;

impl Group {
    /// Fixes the starts in the partitions that the member has got by joining, because its first call may come much later. They
    /// are committed only then, since the application may still choose others.
    pub(super) async fn pin_starts(&self) {
        if !self.start.is_some_and(moves) {
            return;
        }
        let (keys, chosen) = (self.member.lock().partitions(), BTreeMap::new());
        let finding = async {
            self.learn_names().await;
            self.find_starts(&keys, &chosen, Unstable::Ignore).await
        };
        let found = timeout(self.client.request_timeout, finding).await;
        let mut partitions = keys.len();
        for (key, found) in found.ok().and_then(Result::ok).unwrap_or_default() {
            if let Ok(found) = found {
                self.member.lock().pin_start(key, found.assigned.start);
                partitions -= 1;
            }
        }
        if partitions > 0 {
            warn!(group = %self.id(), partitions, "the ends of partitions are not known, so the consumer may start at later ones");
        }
    }

    /// Notes the first position of a partition. Returns whether it has to be committed now.
    pub(super) fn on_first_position(&self, key: Key, ownership_epoch: u64, offset: Offset) -> bool {
        if self.member.lock().first_offset(key).is_some() {
            // The application has set a position meanwhile.
            return false;
        }
        let mark = Mark::first(ownership_epoch, offset);
        if let Some(unstored) = &mut *self.unstored.lock() {
            unstored.insert(key, mark);
            return false;
        }
        self.set_mark(key, mark)
    }

    /// The application commits, so the first positions are committed too.
    pub(super) fn mark_first_positions(&self) {
        let unstored = self.unstored.lock().take();
        for (key, mark) in unstored.into_iter().flatten() {
            self.set_mark(key, mark);
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::PartitionId;

    use super::*;

    #[test]
    fn a_group_starts_at_the_end_only_where_it_cannot_have_missed_records() {
        let [unread, read, later] = [1, 2, 3].map(|byte| TopicId::from_bytes([byte; 16]));
        let time = Timestamp::from_millis(1000);
        let census = Census {
            counts: Some(BTreeMap::from([(unread, 2), (read, 2)])),
            oldest_commits: BTreeMap::from([(read, time)]),
        };
        for (topic, partition, start) in [
            (unread, 1, None),
            (unread, 2, Some(Start::Beginning)),
            (read, 1, Some(Start::Time(time))),
            (read, 2, Some(Start::Beginning)),
            (later, 0, Some(Start::Beginning)),
        ] {
            assert_eq!(census.start_of((topic, PartitionId::new(partition))), start);
        }
    }
}
