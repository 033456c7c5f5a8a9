//! The events of a history: one for each request of a client and its response.
//!
//! All times are of one monotonic clock. An operation may have taken effect at any moment from its
//! `invoke` on. An operation that is *ok* had taken effect by its `complete`; one that *failed*
//! never takes effect; one that is *info* may take effect at any time, or never.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::value::{Seen, ValueId};

/// A moment of a history, in ns since its start.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Moment(u64);

impl Moment {
    /// The moment that many ns after the start.
    #[must_use]
    pub const fn from_ns(ns: u64) -> Self {
        Self(ns)
    }

    /// Time since the start in ns.
    #[must_use]
    pub const fn ns(self) -> u64 {
        self.0
    }

    /// Time since an earlier moment; zero if that moment is not earlier.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The moment after a duration.
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        let ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(ns))
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}s", Duration::from_nanos(self.0).as_secs_f64())
    }
}

/// How an operation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// It took effect.
    Ok,
    /// It did not take effect and never will.
    Fail,
    /// Unknown, for example after a timeout or a lost connection.
    Info,
}

/// When a produce request is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AckLevel {
    /// Never.
    None,
    /// Once the leader has appended the record.
    Leader,
    /// Once the record is committed.
    All,
}

/// The guarantees that the cluster gives this workload, hence the rules that the checks apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// Acknowledgement level of the producers. Only `all` guarantees that acknowledged records are
    /// kept.
    pub acks: AckLevel,
    /// Whether the producers are idempotent: then no record is stored twice, and records are in the
    /// order of sending.
    pub idempotent: bool,
    /// For how long, in ms, a broker may report an outdated end of a partition. 0: never, as leases
    /// guarantee where leaders change only because they fail. A planned move of a leadership needs
    /// some ms.
    pub stale_ms_max: u64,
    /// Time in ms after the last fault within which every partition must have recovered.
    pub heal_ms_max: u64,
    /// Fewest acknowledged records for a verdict of valid.
    pub acked_min: u64,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            acks: AckLevel::All,
            idempotent: true,
            stale_ms_max: 0,
            heal_ms_max: 60_000,
            acked_min: 100,
        }
    }
}

/// What the records of a topic are, hence which rules apply to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicKind {
    /// A stream of values. All of them stay, so every offset has a record.
    #[default]
    Stream,
    /// The changes of a table, in a compacted topic. Of each key, the newest record stays.
    Table,
    /// Copies of the values of another topic, written in transactions together with the offsets of
    /// the group that reads it.
    Copy,
    /// Entries of accounts; each partition is one. A transfer writes two of them in a transaction, with
    /// opposite amounts.
    Accounts,
}

impl TopicKind {
    /// Whether records are written in transactions, so that their markers take up offsets.
    #[must_use]
    pub const fn is_transactional(self) -> bool {
        matches!(self, Self::Copy | Self::Accounts)
    }
}

/// A topic of a history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Number of its partitions.
    pub partitions: u32,
    /// What its records are.
    #[serde(default)]
    pub kind: TopicKind,
    /// For copies: the topic whose values they are. It has as many partitions, and one group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Consumer groups that read it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Queues that read it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<Queue>,
}

/// A queue of a history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// Its name.
    pub name: String,
    /// Whether it has `order=key`.
    pub ordered: bool,
}

impl Topic {
    /// A topic that is no copy, and that no group reads.
    pub(crate) fn new(name: &str, partitions: u32, kind: TopicKind) -> Self {
        Self {
            name: name.to_owned(),
            partitions,
            kind,
            source: None,
            groups: Vec::new(),
            queues: Vec::new(),
        }
    }
}

/// Description of a history: the first line of its file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// Version of the format: [`Header::VERSION`].
    pub history: u32,
    /// The topics. In events, their partitions are numbered from 0 over all topics, in this order.
    pub topics: Vec<Topic>,
    /// Rules that the checks apply.
    pub rules: Rules,
    /// Kinds of faults that were requested. A run in which one of them never happened is
    /// insufficient.
    #[serde(default)]
    pub faults_wanted: Vec<String>,
}

impl Header {
    /// Version that this crate writes and reads.
    pub const VERSION: u32 = 1;
}

/// Why a reader asked for records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// To follow the partition, poll after poll.
    Follow,
    /// To find the end of the partition.
    Tail,
    /// To read the whole partition, from its start to its end.
    Final,
    /// To handle the records, as a member of a consumer group. `invoke` is a moment at which the
    /// client was about to return them.
    Member,
}

/// The row of a table that a record changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// Its key.
    pub key: u32,
    /// Whether the record deletes it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub deleted: bool,
}

/// What happened to a member's ownership of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ownership {
    /// The member got the partition.
    Assigned,
    /// It gave the partition up. At `invoke` it still owned it.
    Released,
    /// It does not own the partition any more, perhaps for longer.
    Lost,
}

/// What happened to a record in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobStep {
    /// A worker got it. Its lease began after `invoke`.
    Deliver,
    /// The worker accepted it.
    Accept,
    /// The worker asked for another attempt.
    Retry,
    /// The worker rejected it.
    Reject,
    /// Its dead letter was read.
    DeadLetter,
}

/// Which end of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bound {
    /// The first offset in the log.
    Earliest,
    /// The high watermark.
    Latest,
}

/// Start or end of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The fault is in effect.
    Installed,
    /// The fault is lifted.
    Healed,
}

/// A request and its response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Op {
    /// A record was sent.
    Send {
        /// Partition that it was sent to.
        partition: u32,
        /// Its value.
        value: ValueId,
        /// The row that it changes, in a table; its key, in the topic of a queue.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        row: Option<Row>,
        /// Offset in the acknowledgement, if any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        offset: Option<u64>,
        /// Error of the producer.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        error: Option<String>,
    },
    /// Records were read, or none.
    Poll {
        /// The partition.
        partition: u32,
        /// Purpose of the poll.
        purpose: Purpose,
        /// Offset at which the poll starts.
        position: u64,
        /// Offset at which the reader continues.
        next: u64,
        /// Whether the reader set the position itself instead of continuing.
        #[serde(default, skip_serializing_if = "is_false")]
        seek: bool,
        /// High watermark in the response.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        high_watermark: Option<u64>,
        /// Epoch of the leader that appended the records.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        leader_epoch: Option<u32>,
        /// Offsets and values.
        records: Vec<(u64, Seen)>,
    },
    /// The offset of one end of a partition was requested.
    ListOffsets {
        /// The partition.
        partition: u32,
        /// Which end.
        bound: Bound,
        /// Offset in the response.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        offset: Option<u64>,
        /// Epoch of the leader that answered.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        leader_epoch: Option<u32>,
    },
    /// The replicas of a partition were requested.
    Describe {
        /// The partition.
        partition: u32,
        /// Leader, if there is one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        leader: Option<u32>,
        /// Assigned replicas.
        replicas: Vec<u32>,
        /// In-sync replicas.
        isr: Vec<u32>,
    },
    /// A fault was installed or lifted.
    Fault {
        /// Kind of fault: `kill`, `pause`.
        fault: String,
        /// Target of the fault.
        target: String,
        /// Installed or lifted.
        phase: Phase,
    },
    /// All faults are lifted: the time for recovery starts at its completion.
    Settle,
    /// A partition was read from its first offset to its end. The records are in the polls of the
    /// same process.
    FinalRead {
        /// The partition.
        partition: u32,
        /// Its first offset.
        start: u64,
        /// High watermark when the read started; for a table, when it ended.
        end: u64,
    },
    /// A transaction ended. It is *ok* if it was committed, and *failed* if it was aborted. The end
    /// was requested at `invoke`, not earlier.
    Transaction {
        /// The values that it wrote, with their partitions.
        values: Vec<(u32, ValueId)>,
    },
    /// A member of a consumer group got a partition, or gave it up.
    Owner {
        /// The partition.
        partition: u32,
        /// The group.
        group: String,
        /// What happened.
        change: Ownership,
    },
    /// A member of a consumer group committed an offset.
    Commit {
        /// The partition.
        partition: u32,
        /// The group.
        group: String,
        /// The first offset that is not handled.
        offset: u64,
    },
    /// The committed offset of a consumer group was requested.
    Committed {
        /// The partition.
        partition: u32,
        /// The group.
        group: String,
        /// Offset in the response; `None` if nothing is committed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        offset: Option<u64>,
    },
    /// Something happened to a record in a queue.
    Job {
        /// The record's partition.
        partition: u32,
        /// The queue.
        queue: String,
        /// The record's offset.
        offset: u64,
        /// The value of the job or the dead letter.
        value: Seen,
        /// What happened.
        step: JobStep,
    },
    /// The history is complete: it contains every operation that was started.
    End,
}

impl Op {
    /// A poll of a reader that continues, and gets nothing but the records.
    pub(crate) fn poll(
        partition: u32,
        purpose: Purpose,
        offsets: Range<u64>,
        records: Vec<(u64, Seen)>,
    ) -> Self {
        Self::Poll {
            partition,
            purpose,
            position: offsets.start,
            next: offsets.end,
            seek: false,
            high_watermark: None,
            leader_epoch: None,
            records,
        }
    }

    /// Sets whether the reader of this poll chose the position itself.
    pub(crate) fn with_seek(mut self, is_chosen: bool) -> Self {
        if let Self::Poll { seek, .. } = &mut self {
            *seek = is_chosen;
        }
        self
    }

    /// Sets the high watermark and the leader epoch in the response to this poll.
    pub(crate) fn with_response(mut self, end: Option<u64>, epoch: Option<u32>) -> Self {
        if let Self::Poll {
            high_watermark,
            leader_epoch,
            ..
        } = &mut self
        {
            (*high_watermark, *leader_epoch) = (end, epoch);
        }
        self
    }

    pub(crate) fn final_read(partition: u32, start: u64, end: u64) -> Self {
        Self::FinalRead {
            partition,
            start,
            end,
        }
    }
}

fn is_false(flag: &bool) -> bool {
    !flag
}

/// One operation of one process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Name of the client.
    pub process: String,
    /// Time of the request.
    pub invoke: Moment,
    /// Time of the response.
    pub complete: Moment,
    /// Outcome.
    pub kind: Kind,
    /// The operation.
    pub op: Op,
}
