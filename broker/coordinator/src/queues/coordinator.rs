//! The queues of one shard of `__offsets`. [`crate::groups::Groups`] passes their requests and records on.
//!
//! - `alter` creates, changes and deletes queues
//! - `members` workers and their assignments
//! - `handled` dead letters that were redriven or discarded out of turn
//! - `holds` what retention must keep
//! - `state` the loads and writes of partition leaders
//! - `describe` what operators see
//!
//! # Stored records
//!
//! `protocol/src/queue_record.rs` encodes them. Each key begins with its kind, and each value with its version, which is 1. Both
//! are `u16`. A partition is a topic id `uuid` and a `u32`, and `docs/reference/MESSAGES-QUEUES.md` defines the named types.
//!
//! | kind | rest of the key | rest of the value |
//! |---|---|---|
//! | 6, queue | name | `QueueDefinition`, an array of topics (name, id `uuid`, partitions `u32`), `array<RedrivePosition>` |
//! | 7, partition | name, partition | generation `u64`, token `u64`, leader epoch `u32`, serial `u64`, `QueueProgress` |
//! | 8, page | generation `u64`, number `u64` | `bytes`, as in `queues::page` |
//! | 9, handled letters | name, partition, number `u64` | `bytes`, the bits of `HandledLetters` |
//! | 10, member | name, member id | rack `option<string>`, client name, client host, topics `array<string>` |
//!
//! Fields without a type are a `string`. A generation is the first token that a partition got after its last reset. The pages of a
//! generation that no partition has are deleted in the background.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::messages::{self as m, QueueKind, QueueReport};
use highwater_protocol::queue_record::{
    QueueMemberValue, QueuePageKey, QueuePartitionValue, QueueRecord, QueueValue,
};
use highwater_protocol::queue_settings::QueueSettingError;

use super::rejection;
use crate::groups::limits::{ID_BYTES_MAX, MEMBERS_MAX};
use crate::shard::{At, DECISION_BYTES_MAX, ShardError};

mod alter;
mod describe;
mod handled;
mod holds;
mod members;
mod state;

pub use alter::TOPICS_MAX;
pub use holds::Holds;
use members::Member;

/// Most partitions of a queue: one batch resets or deletes all of them.
pub const PARTITIONS_MAX: usize = 20_000;

// One decision can change everything that has a queue's name in its key.
const _: () = assert!(
    (1 + PARTITIONS_MAX + handled::PAGES_MAX + 2 * MEMBERS_MAX) * (ID_BYTES_MAX + 32)
        < DECISION_BYTES_MAX
);

// What things count against the budget, in bytes. An unfinished record counts as its longest run, because the writes that
// change it cannot be refused.
const QUEUE_BYTES: usize = 2048;
const TOPIC_BYTES: usize = 320;
const PARTITION_BYTES: usize = 1024;
const PAGE_BYTES: usize = 100;
const RECORD_BYTES: usize = 20;

/// Time between two rounds of periodic work, in ms, and the most tombstones in one: for pages of records, and for the rest.
const PERIODIC_WORK_MS: u64 = 1000;
const TOMBSTONES_MAX: usize = 10_000;

/// A request about queues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueRequest {
    /// Creates, changes or deletes a queue.
    Alter(m::AlterQueueRequest),
    /// Describes a queue.
    Describe(m::DescribeQueueRequest),
    /// Lists the queues of the shard.
    List(m::ListQueuesRequest),
    /// A worker's heartbeat, with the name and the address of its client.
    Heartbeat(m::QueueHeartbeatRequest, String, String),
    /// A leader takes over the state of a partition.
    Load(m::LoadQueueRequest),
    /// A leader stores the state of a partition in the queue with this name.
    Store(String, m::QueueWrite),
    /// Finds the records that the queues of the shard still need.
    Holds,
}

/// A response to the [`QueueRequest`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueReply {
    /// The queue.
    Alter(m::AlterQueueResponse),
    /// Its state.
    Describe(m::DescribeQueueResponse),
    /// The queues, by name.
    List(Vec<m::ListedQueue>),
    /// The worker's assignment.
    Heartbeat(m::QueueHeartbeatResponse),
    /// The state of the partition.
    Load(m::LoadQueueResponse),
    /// The settings, and the most unfinished records that the partition may have.
    Store((m::QueueDefinition, u32)),
    /// The records, by topic.
    Holds(Vec<m::QueueHold>),
}

impl QueueRequest {
    /// The queue that the request concerns, if it is one.
    #[must_use]
    pub fn queue(&self) -> Option<&str> {
        Some(match self {
            Self::Alter(request) => &request.queue,
            Self::Describe(request) => &request.queue,
            Self::Heartbeat(request, ..) => &request.queue,
            Self::Load(request) => &request.queue,
            Self::Store(queue, _) => queue,
            Self::List(_) | Self::Holds => return None,
        })
    }
}

impl QueueReply {
    /// Memory in bytes, roughly. Pages share theirs with the coordinator.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Describe(queue) => {
                let handled = queue.handled.as_deref().unwrap_or_default();
                200 * queue.partitions.len() + 500 * queue.members.len() + size_of_val(handled)
            }
            Self::List(queues) => queues.iter().map(|one| 100 + one.queue.len()).sum(),
            Self::Holds(holds) => holds
                .iter()
                .map(|one| 3000 + size_of_val(&one.firsts[..]))
                .sum(),
            Self::Load(loaded) => size_of_val(&loaded.pages[..]),
            Self::Alter(_) | Self::Heartbeat(_) | Self::Store(_) => 500,
        }
    }
}

/// The queues of a shard.
#[derive(Debug, Default)]
pub struct Queues {
    queues: BTreeMap<String, Queue>,
    /// By generation and number.
    pages: BTreeMap<u64, BTreeMap<u64, Bytes>>,
    /// The highest token so far.
    token: u64,
    /// Queues have a budget of their own, so that they never stop consumer groups.
    bytes_max: usize,
    bytes: usize,
    /// Memory of the members, which has a quarter of that budget besides.
    member_bytes: usize,
    /// Number of partitions that leaders have loaded, which share the free part of the budget.
    loaded: usize,
    periodic_work_at: Moment,
    /// The index of the metadata and the hash of its topics, if the last periodic run has found no member, leader or tombstone. Then
    /// nothing becomes due by time alone. Whatever changes the queues must clear this.
    settled_at: Option<(u64, u64)>,
    /// The number of periodic runs that have looked at the queues.
    periodic_runs: u64,
}

#[derive(Debug, Default)]
struct Queue {
    /// `None` only between the records of a batch, or of a load.
    value: Option<QueueValue>,
    partitions: BTreeMap<TopicPartition, QueuePartitionValue>,
    /// The bits of handled dead letters.
    handled: BTreeMap<handled::PageId, Bytes>,
    /// What the log has of the members. After a load, each of them is in `members` until its tombstone is applied.
    stored_members: BTreeMap<String, QueueMemberValue>,
    members: BTreeMap<String, Member>,
    /// The subscription and id of each member, sorted, so that a heartbeat finds its rank without visiting the others.
    ranks: Vec<(u64, String)>,
    /// The partitions that are loaded: when their leaders were last heard, and what they reported under which token.
    leaders: BTreeMap<TopicPartition, (Moment, Option<(u64, QueueReport)>)>,
}

/// A decision in the making.
struct Effects<'a> {
    at: &'a At<'a>,
    /// A consumer group has the queue's name.
    is_group: bool,
    records: Vec<QueueRecord>,
}

impl Effects<'_> {
    fn write(&mut self, record: QueueRecord) {
        self.records.push(record);
    }
}

impl Queues {
    /// No queues, and a budget in bytes.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    /// The stored queue with this name, which may be only reserved.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&QueueValue> {
        self.queues.get(name)?.value.as_ref()
    }

    /// Whether there is a queue with this name.
    #[must_use]
    pub fn exists(&self, name: &str) -> bool {
        self.value(name)
            .is_some_and(|value| value.definition.kind != QueueKind::Reserved)
    }

    /// A number if the queues are not in use. Between two calls that return the same number, no queue has changed.
    #[doc(hidden)]
    #[must_use]
    pub fn settled(&self) -> Option<u64> {
        self.settled_at.map(|_| self.periodic_runs)
    }

    /// Whether two shards have stored the same.
    pub(crate) fn has_stored_as(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|shard| {
            let queues = shard.queues.iter().filter(|(_, queue)| !queue.is_empty());
            queues.map(|(name, queue)| {
                (
                    name,
                    &queue.value,
                    &queue.partitions,
                    &queue.handled,
                    &queue.stored_members,
                )
            })
        });
        own.eq(others) && (&self.pages, self.bytes) == (&other.pages, other.bytes)
    }

    /// Decides on a request. `is_group`: a consumer group has the name of its queue.
    ///
    /// # Errors
    /// The error, which changes nothing.
    pub fn decide(
        &mut self,
        request: QueueRequest,
        is_group: bool,
        at: &At<'_>,
    ) -> Result<(Vec<QueueRecord>, QueueReply), ShardError> {
        if let Some(name) = request.queue() {
            check_name(name)?;
        }
        // Every broker asks for the holds regularly, also of queues that nobody uses.
        if request != QueueRequest::Holds {
            self.settled_at = None;
        }
        let mut effects = Effects {
            at,
            is_group,
            records: Vec::new(),
        };
        let reply = match request {
            QueueRequest::Alter(request) => QueueReply::Alter(self.alter(request, &mut effects)?),
            QueueRequest::Describe(request) => QueueReply::Describe(self.describe(&request, at)?),
            QueueRequest::List(request) => QueueReply::List(self.list(request.with_reserved)),
            QueueRequest::Heartbeat(request, name, host) => {
                QueueReply::Heartbeat(self.heartbeat(request, (name, host), &mut effects)?)
            }
            QueueRequest::Holds => QueueReply::Holds(self.holds(at)),
            QueueRequest::Load(request) => QueueReply::Load(self.load(request, &mut effects)?),
            QueueRequest::Store(name, write) => {
                QueueReply::Store(self.store(&name, write, &mut effects)?)
            }
        };
        Ok((effects.records, reply))
    }

    /// Leaves capacity for half as much again as is there, within `ceiling`. A coordinator with a larger budget may have stored it.
    pub(crate) fn raise_budget(&mut self, ceiling: usize) {
        let needed = self.bytes.max(4 * self.member_bytes);
        self.bytes_max = self.bytes_max.max(ceiling.min(needed + needed / 2));
    }

    /// Applies a record. Only the state of its key changes, and what follows from it.
    pub fn apply(&mut self, record: QueueRecord) {
        self.settled_at = None;
        self.bytes += weight(&record);
        let replaced = self.replace(record);
        self.bytes -= weight(&replaced);
    }

    /// Returns the record that had the key before.
    fn replace(&mut self, record: QueueRecord) -> QueueRecord {
        match record {
            QueueRecord::Queue(name, value) => {
                let before = self.change(&name, |queue| {
                    if value.as_ref().is_some_and(is_remnant) {
                        queue.members.clear();
                        queue.ranks.clear();
                        queue.leaders.clear();
                    }
                    std::mem::replace(&mut queue.value, value)
                });
                QueueRecord::Queue(name, before)
            }
            QueueRecord::Partition(name, at, value) => {
                self.token = self
                    .token
                    .max(value.as_ref().map_or(0, |value| value.token));
                let before = self.change(&name, |queue| replace(&mut queue.partitions, at, value));
                QueueRecord::Partition(name, at, before)
            }
            QueueRecord::Page(key, runs) => {
                self.token = self.token.max(key.generation);
                let pages = self.pages.entry(key.generation).or_default();
                let before = replace(pages, key.number, runs);
                if pages.is_empty() {
                    self.pages.remove(&key.generation);
                }
                QueueRecord::Page(key, before)
            }
            QueueRecord::Handled(key, bits) => {
                let before = self.change(&key.queue, |queue| {
                    replace(&mut queue.handled, (key.at, key.number), bits)
                });
                QueueRecord::Handled(key, before)
            }
            QueueRecord::Member(key, value) => {
                let before = self.change(&key.queue, |queue| {
                    if value.is_none() {
                        queue.remove_member(&key.member_id);
                    }
                    replace(&mut queue.stored_members, key.member_id.clone(), value)
                });
                QueueRecord::Member(key, before)
            }
        }
    }

    /// Changes what is stored of a queue, and forgets the queue if nothing is left.
    fn change<T>(&mut self, name: &str, change: impl FnOnce(&mut Queue) -> T) -> T {
        let queue = self.queues.entry(name.to_owned()).or_default();
        let result = change(queue);
        if queue.is_empty() {
            self.queues.remove(name);
        }
        result
    }

    /// Forgets silent members and leaders. Returns tombstones for silent members that are stored, for the state in deleted
    /// topics, and for the pages and remnants that resets and deletions have left.
    pub fn tick(&mut self, at: &At<'_>) -> Vec<QueueRecord> {
        if at.now < self.periodic_work_at {
            return Vec::new();
        }
        self.periodic_work_at = at.now.plus_millis(PERIODIC_WORK_MS);
        let cluster = (at.cluster_index, at.cluster.sizes_hash());
        if self.settled_at == Some(cluster) {
            return Vec::new();
        }
        self.periodic_runs += 1;
        self.queues.retain(|_, queue| !queue.is_empty());
        (self.member_bytes, self.loaded) = (0, 0);
        let mut records = Vec::<QueueRecord>::new();
        let mut unused: BTreeSet<u64> = self.pages.keys().copied().collect();
        let needs_capacity = self.bytes > self.bytes_max / 2;
        for (name, queue) in &mut self.queues {
            queue.expire_members(at.now);
            let room = TOMBSTONES_MAX - records.len();
            let silent = queue.member_tombstones(name, |member| member.until <= at.now);
            let is_gone = |partition: TopicPartition| at.cluster.was_deleted(partition.topic_id);
            let is_dropped = queue.value.as_ref().is_some_and(|value| {
                let is_void = value.redriven.iter().all(|one| is_gone(one.at));
                is_remnant(value) && (needs_capacity || is_void && queue.handled.is_empty())
            });
            let deleted = queue.handled_tombstones(name, |id| is_dropped || is_gone(id.0));
            let remnant = is_dropped.then(|| QueueRecord::Queue(name.clone(), None));
            records.extend(silent.chain(deleted).chain(remnant).take(room));
            queue
                .leaders
                .retain(|_, (heard, _)| at.now.millis_since(*heard) < state::SILENT_MS);
            self.member_bytes += queue.members.values().map(Member::bytes).sum::<usize>();
            self.loaded += queue.leaders.len();
            for (partition, value) in &queue.partitions {
                unused.remove(&value.generation);
                if records.len() < TOMBSTONES_MAX && at.cluster.was_deleted(partition.topic_id) {
                    records.push(QueueRecord::Partition(name.clone(), *partition, None));
                }
            }
        }
        let pages = unused.into_iter().flat_map(|generation| {
            self.pages_of(generation).map(move |page| {
                QueueRecord::Page(
                    QueuePageKey {
                        generation,
                        number: page.number,
                    },
                    None,
                )
            })
        });
        records.extend(pages.take(TOMBSTONES_MAX));
        let has_members =
            |queue: &Queue| !queue.members.is_empty() || !queue.stored_members.is_empty();
        let is_settled =
            records.is_empty() && self.loaded == 0 && !self.queues.values().any(has_members);
        self.settled_at = is_settled.then_some(cluster);
        records
    }

    fn pages_of(&self, generation: u64) -> impl Iterator<Item = m::QueuePage> {
        let pages = self.pages.get(&generation).into_iter().flatten();
        pages.map(|(&number, runs)| m::QueuePage {
            number,
            runs: runs.clone(),
        })
    }

    /// A token that was never used. The coordinator's epoch covers those that an unclean election has lost.
    fn next_token(&mut self, at: &At<'_>) -> u64 {
        self.token = self.token.max(u64::from(at.epoch.get()) << 32) + 1;
        self.token
    }

    /// Checks that queues, their topics and their partitions may grow by so many bytes.
    fn check_capacity(&self, growth: usize) -> Result<(), ShardError> {
        if growth == 0 || self.bytes + growth <= self.bytes_max {
            return Ok(());
        }
        let message = "the queues of the coordinator use their share of its memory: delete those that are not needed";
        Err(rejection(ErrorCode::QueueFull, message))
    }
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.value.is_none()
            && self.partitions.is_empty()
            && self.handled.is_empty()
            && self.stored_members.is_empty()
    }
}

/// Whether this is only what a deleted queue leaves to the next one of its name: which dead letters were redriven or discarded.
/// Those outlast their queue, and a redrive would run their jobs again. No user sees a remnant.
fn is_remnant(value: &QueueValue) -> bool {
    value.definition == m::QueueDefinition::new(QueueKind::Reserved)
}

fn replace<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

/// What a record counts against the budget. Members have a budget of their own.
fn weight(record: &QueueRecord) -> usize {
    match record {
        QueueRecord::Queue(_, Some(value)) => queue_weight(value),
        QueueRecord::Partition(_, _, Some(value)) => {
            PARTITION_BYTES + value.progress.unfinished as usize * RECORD_BYTES
        }
        QueueRecord::Page(_, Some(runs)) => PAGE_BYTES + runs.len(),
        QueueRecord::Handled(_, Some(_)) => handled::PAGE_WEIGHT,
        _ => 0,
    }
}

fn queue_weight(value: &QueueValue) -> usize {
    QUEUE_BYTES + value.topics.len() * TOPIC_BYTES + size_of_val(&value.redriven[..])
}

fn check_name(name: &str) -> Result<(), ShardError> {
    if !(1..=ID_BYTES_MAX).contains(&name.len()) {
        let message = format!(
            "the name of a queue must have 1 to {ID_BYTES_MAX} bytes, not {}",
            name.len()
        );
        return Err(rejection(ErrorCode::InvalidGroupId, message));
    }
    Ok(())
}

fn not_found() -> ShardError {
    rejection(ErrorCode::GroupNotFound, "there is no such queue")
}

fn too_many_partitions() -> ShardError {
    rejection(
        ErrorCode::InvalidRequest,
        format!("a queue can read at most {PARTITIONS_MAX} partitions"),
    )
}

impl From<QueueSettingError> for ShardError {
    fn from(error: QueueSettingError) -> Self {
        rejection(ErrorCode::InvalidConfig, error.to_string())
    }
}
