//! A queue as catalogs and backups keep it.

use std::collections::BTreeMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, TopicId, TopicName};
use highwater_protocol::messages::{
    DescribeQueueRequest, DescribeQueueResponse, HandledLetters, QueueDefinition, QueuePage,
    QueuePartitionDescription, RedrivePosition,
};

use crate::envelope::stored;

stored! {
    /// A queue without its workers and leases.
    pub struct SavedQueue {
        /// Its name.
        pub name: String,
        /// Its settings.
        pub definition: QueueDefinition,
        /// Its topics.
        pub topics: Vec<TopicName>,
        /// The partitions in which it has a position.
        pub positions: Vec<SavedPosition>,
        /// How far its dead letters were redriven.
        pub redriven: Vec<RedrivePosition>,
    }
}

stored! {
    /// The state of a queue in a partition.
    pub struct SavedPosition {
        /// The partition.
        pub at: TopicPartition,
        /// Everything before this offset is done.
        pub first_unfinished: Offset,
        /// Every record from this offset on is delivered.
        pub next: Offset,
        /// The unfinished records before it.
        pub pages: Vec<QueuePage>,
    }
}

stored! {
    /// The dead letters of a queue that were redriven or discarded out of turn.
    pub struct SavedLetters {
        /// The queue.
        pub queue: String,
        /// From before its [`SavedQueue`] was read, so a redrive in between is repeated, not lost.
        pub pages: Vec<HandledLetters>,
    }
}

impl From<QueuePartitionDescription> for SavedPosition {
    /// Without pages, records that are done are delivered again, and none is skipped.
    fn from(one: QueuePartitionDescription) -> Self {
        Self {
            at: one.at,
            first_unfinished: one.first_unfinished,
            next: if one.pages.is_empty() {
                one.first_unfinished
            } else {
                one.next
            },
            pages: one.pages,
        }
    }
}

/// Whether pages that were stored under one definition are valid under the other. Only `order=key` stores the keys.
#[must_use]
pub fn have_same_order(a: &QueueDefinition, b: &QueueDefinition) -> bool {
    a.values()
        .zip(b.values())
        .all(|(a, b)| a.0 != "order" || a == b)
}

impl SavedQueue {
    /// Reads a queue's state in the wanted topics; `None` if it was deleted. Pages are kept until `bytes_left` is used up.
    ///
    /// # Errors
    /// Those of `describe`, whose error codes `code` returns.
    pub async fn read<E, F: Future<Output = Result<DescribeQueueResponse, E>>>(
        name: String,
        is_wanted: impl Fn(TopicId) -> bool,
        bytes_left: &mut usize,
        describe: impl Fn(DescribeQueueRequest) -> F,
        code: fn(&E) -> Option<ErrorCode>,
    ) -> Result<Option<Self>, E> {
        let request = |pages_of| DescribeQueueRequest {
            queue: name.clone(),
            pages_of,
            with_handled: false,
        };
        let mut queue = match describe(request(Vec::new())).await {
            Err(error) if code(&error) == Some(ErrorCode::GroupNotFound) => return Ok(None),
            described => described?,
        };
        queue.partitions.retain(|one| is_wanted(one.at.topic_id));
        let (mut positions, mut unread) = (BTreeMap::new(), Vec::new());
        for one in queue.partitions {
            unread.extend((one.first_unfinished < one.next).then_some(one.at));
            positions.insert(one.at, one.into());
        }
        let mut count = unread.len();
        while !unread.is_empty() && *bytes_left > 0 {
            count = count.min(unread.len());
            let described = match describe(request(unread[..count].to_vec())).await {
                Err(error) if code(&error) == Some(ErrorCode::GroupNotFound) => return Ok(None),
                // Too large for one response.
                Err(error) if code(&error) == Some(ErrorCode::InvalidRequest) && count > 1 => {
                    count /= 2;
                    continue;
                }
                described => described?,
            };
            for one in described.partitions {
                let bytes = one.pages.iter().map(|page| 12 + page.runs.len()).sum();
                *bytes_left = bytes_left.saturating_sub(bytes);
                if *bytes_left > 0 && unread[..count].binary_search(&one.at).is_ok() {
                    positions.insert(one.at, one.into());
                }
            }
            unread.drain(..count);
        }
        Ok(Some(Self {
            name,
            definition: queue.definition,
            topics: queue.topics,
            positions: positions.into_values().collect(),
            // From before the pages, so a redrive in between is repeated, not lost.
            redriven: queue.redriven,
        }))
    }

    /// Goes back to an older state, and keeps the settings. Returns whether that has all partitions.
    pub(crate) fn rewind(&mut self, older: &Self) -> bool {
        let known: BTreeMap<_, _> = older.positions.iter().map(|one| (one.at, one)).collect();
        let has_same_order = have_same_order(&self.definition, &older.definition);
        for now in &mut self.positions {
            match known.get(&now.at) {
                Some(&then) if has_same_order && then.next <= now.next => now.clone_from(then),
                // The queue may have been reset to an earlier offset.
                Some(then) => {
                    now.first_unfinished = now.first_unfinished.min(then.first_unfinished);
                    (now.next, now.pages) = (now.first_unfinished, Vec::new());
                }
                None => {}
            }
        }
        self.redriven.clone_from(&older.redriven);
        self.positions.iter().all(|one| known.contains_key(&one.at))
    }
}
