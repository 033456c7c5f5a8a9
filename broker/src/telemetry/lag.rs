//! How far consumer groups and queues are behind. `tasks/group_watch.rs` measures it.

mod known_records;
mod latest;

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::{Offset, PartitionId, Timestamp, TopicName};
use highwater_protocol::messages::{ListOffsetsPartitionResult, OffsetSpec};
use highwater_protocol::views::{QueueCounts, lag_records};
use highwater_replica::key::Key;

pub(crate) use known_records::{FirstRecord, KnownRecords};
pub(crate) use latest::LatestLags;

/// Maximum number of partitions whose lag is in the metrics, and of those without a committed offset in a list of groups.
pub(crate) const LAGS_MAX: usize = 50_000;

/// A committed offset, and the time of its commit.
pub(crate) type Commit = (Key, Offset, Timestamp);

/// The look-up from which the lag of a committed offset counts.
pub(crate) fn committed((key, offset, _): &Commit) -> (Key, OffsetSpec) {
    (*key, OffsetSpec::FromOffset(*offset))
}

/// The same for the other partitions of a group's topics; see `GroupPosition::counted_since`. `commits` are in order.
pub(crate) fn uncommitted(
    commits: &[Commit],
    image: &ClusterImage,
) -> impl Iterator<Item = (Key, OffsetSpec)> {
    let topics = commits.chunk_by(|(a, ..), (b, ..)| a.0 == b.0);
    topics.flat_map(move |known| {
        let ((topic, _), _, first) = known[0];
        let last_commit = known.iter().fold(first, |last, one| last.max(one.2));
        let size = image.topic_by_id(topic).map_or(0, |t| t.partitions.len());
        let keys = (0u32..)
            .take(size)
            .map(move |n| (topic, PartitionId::new(n)));
        keys.filter(move |key| known.binary_search_by_key(key, |one| one.0).is_err())
            .map(move |key| (key, OffsetSpec::At(last_commit)))
    })
}

/// How far the groups are behind, with or without members.
#[derive(Debug, Clone, Default)]
pub(crate) struct GroupLags {
    /// One for each partition of a group's topics whose leader responds.
    pub(crate) lags: Vec<GroupLag>,
    /// For each of these groups: how long it has had neither a member nor a commit.
    pub(crate) idle: Vec<(Arc<str>, Duration)>,
    /// Groups, each with a topic in which it has offsets but which its members do not read.
    pub(crate) left_topics: Vec<(Arc<str>, TopicName)>,
    /// Committed offsets beyond the maximum.
    pub(crate) left_out: u64,
    /// The queues.
    pub(crate) queues: Vec<QueueBacklog>,
    /// Queues beyond the maximum.
    pub(crate) queues_left_out: u64,
}

/// A queue, summed over its partitions.
#[derive(Debug, Clone)]
pub(crate) struct QueueBacklog {
    pub(crate) name: String,
    pub(crate) counts: QueueCounts,
    pub(crate) workers: usize,
    pub(crate) is_paused: bool,
    pub(crate) partitions_full: usize,
    /// The largest ratio of an unfinished record's age to `retention.ms`.
    pub(crate) retention_used: f64,
}

/// How far a group is behind in a partition.
#[derive(Debug, Clone)]
pub(crate) struct GroupLag {
    /// The group.
    pub(crate) group: Arc<str>,
    /// The topic.
    pub(crate) topic: TopicName,
    /// The partition.
    pub(crate) partition: PartitionId,
    /// How far.
    pub(crate) lag: Lag,
}

/// The distance between a committed offset and the end of a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Lag {
    /// Offsets from the first unread record to the end. Compacted partitions have fewer records.
    pub(crate) records: u64,
    /// Age of the first unread record, by the leader's clock; zero if there is none.
    pub(crate) time: Duration,
}

impl Lag {
    /// From the end of a partition, and the first record from the committed offset on.
    pub(crate) fn new(
        end: &ListOffsetsPartitionResult,
        next: &ListOffsetsPartitionResult,
    ) -> Option<Self> {
        Some(Self::between(FirstRecord::of(next), end.offset?))
    }

    /// From the first unread record to the end of its partition.
    pub(crate) fn between(next: FirstRecord, end: Offset) -> Self {
        Self {
            records: lag_records(end, next.offset),
            time: next.age,
        }
    }
}
