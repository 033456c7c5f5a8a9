//! Keeps a group that starts at the end from skipping records.
//!
//! The end moves. So the first position in each partition is committed like a mark, or else the next owner would begin at a
//! later end. And a partition that was added after the consumer began has only later records, so it is read from its beginning.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, TopicId};
use highwater_protocol::messages::MetadataResponse;

use super::commits::Mark;
use super::group::Group;
use super::member::Profile;
use crate::client::ClientCore;
use crate::error::RequestError;
use crate::reader::{Key, Start};

/// Whether the offset that a start stands for changes when records are written.
pub(super) const fn moves(start: Start) -> bool {
    matches!(start, Start::End | Start::FromEnd(_) | Start::Time(_))
}

/// The numbers of partitions when a consumer began; `None` if they are not known, or do not matter.
#[derive(Debug, Default)]
pub(super) struct Census(Option<BTreeMap<TopicId, u32>>);

impl Census {
    pub(super) async fn take(
        client: &Arc<ClientCore>,
        profile: &Profile,
        start: Option<Start>,
    ) -> Result<Self, RequestError> {
        if !matches!(start, Some(Start::End | Start::FromEnd(_))) {
            return Ok(Self(None));
        }
        let mut answers = Vec::new();
        if profile.pattern.is_some() {
            answers.push(client.look_up_topics(None).await?);
        }
        for topic in &profile.topics {
            answers.push(client.look_up(topic.as_str()).await?);
        }
        let topics = answers.iter().flat_map(|answer| &answer.topics);
        let counts = topics.filter_map(|topic| {
            Some((topic.topic_id?, u32::try_from(topic.partitions.len()).ok()?))
        });
        Ok(Self(
            answers.iter().all(is_complete).then(|| counts.collect()),
        ))
    }

    pub(super) fn is_new(&self, (topic, partition): Key) -> bool {
        let counts = self.0.as_ref();
        counts.is_some_and(|counts| {
            counts
                .get(&topic)
                .is_none_or(|count| partition.get() >= *count)
        })
    }
}

/// Whether a topic that the response lacks really does not exist. Otherwise its whole history would count as new.
fn is_complete(answer: &MetadataResponse) -> bool {
    let is_clear = |code| code == ErrorCode::None || code == ErrorCode::UnknownTopicOrPartition;
    answer.controller.is_some() && answer.topics.iter().all(|topic| is_clear(topic.error))
}

/// First positions that wait for the application's first mark; `None` after it, and for a consumer that commits by itself. A
/// program that never commits starts at the end every time.
pub(super) type Unstored = Option<BTreeMap<Key, Mark>>;

impl Group {
    /// Notes the first position of a partition. Returns whether it has to be committed now.
    pub(super) fn on_first_position(&self, key: Key, tenure: u64, offset: Offset) -> bool {
        if self.member.lock().first_offset(key).is_some() {
            // The application has set a position meanwhile.
            return false;
        }
        let mark = Mark::first(tenure, offset);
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
