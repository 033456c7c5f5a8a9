//! LoadQueue, StoreQueue and AppendDeadLetters: what the leader of a partition sends for its queues.
//! RemindQueue goes the other way, from the coordinator to a leader. QueueHolds tells any broker what queues still need.

use bytes::Bytes;

use crate::codec::{Reserved, wire_struct};
use crate::error_code::ErrorCode;
use crate::group_record::TopicPartition;
use crate::ids::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName};

use super::{EpochEnd, QueueDefinition};

wire_struct! {
    /// Takes over the state of a queue in a partition, and fences its previous holder.
    pub struct LoadQueueRequest {
        /// The queue.
        pub queue: String;
        /// The partition.
        pub at: TopicPartition;
        /// The sender's leader epoch.
        pub leader_epoch: LeaderEpoch;
        /// The log start.
        pub earliest: Offset;
        /// The last stable offset.
        pub latest: Offset;
        /// The offset of a previous response's `start_time`.
        pub by_time: Option<Offset>;
    }
}

wire_struct! {
    /// The state.
    pub struct LoadQueueResponse {
        /// The queue's settings.
        pub definition: QueueDefinition;
        /// If set, nothing was loaded: repeat the request with the offset of this time.
        pub start_time: Option<Timestamp>;
        /// Identifies this load. It is higher than all earlier ones.
        pub token: u64;
        /// Lower tokens are from before the last reset.
        pub generation: u64;
        /// Most unfinished records that the partition may have.
        pub room: u32;
        /// The position.
        pub progress: QueueProgress;
        /// All unfinished records.
        pub pages: Vec<QueuePage>;
    }
}

wire_struct! {
    /// The position of a queue in a partition.
    pub struct QueueProgress {
        /// The first offset that the queue has not looked at.
        pub next: Offset;
        /// The last leader epochs of the log before `next`, the newest first.
        pub epochs: Vec<EpochEnd>;
        /// Number of unfinished records before `next`.
        pub unfinished: u32;
        /// Records that were rejected or have used up their attempts.
        pub dead_total: u64;
        /// Records that were deleted before they were done.
        pub expired_total: u64;
        /// Whether it is certain that no worker holds a lease.
        pub is_idle: bool;
    }
}

wire_struct! {
    /// The unfinished records among 1,024 offsets.
    pub struct QueuePage {
        /// The first offset, divided by 1,024.
        pub number: u64;
        /// The records; empty if there are none.
        pub runs: Bytes;
    }
}

wire_struct! {
    /// Stores what has changed, and asks for the settings.
    pub struct StoreQueueRequest {
        /// The queue.
        pub queue: String;
        /// Each is decided by itself.
        pub partitions: Vec<QueueWrite>;
        /// Reserved. A message in which it is not 0 is malformed.
        pub reserved: Reserved, since 2;
    }
}

wire_struct! {
    /// A write for one partition.
    pub struct QueueWrite {
        /// The partition.
        pub at: TopicPartition;
        /// The token of the load.
        pub token: u64;
        /// Serial of the last confirmed write that had a position; 0 for the load.
        pub base: u64;
        /// Counts the writes since the load.
        pub serial: u64;
        /// The position; `None` if nothing has changed since `base`.
        pub progress: Option<QueueProgress>;
        /// Every page that has changed since `base`.
        pub pages: Vec<QueuePage>;
        /// For operators. It is not stored.
        pub report: QueueReport;
    }
}

wire_struct! {
    /// The unfinished records of a partition, by state.
    pub struct QueueReport {
        /// Can be leased.
        pub ready: u32;
        /// Are with workers.
        pub leased: u32;
        /// Wait for the end of a back-off or a delay.
        pub waiting: u32;
        /// Wait for an earlier record of their key.
        pub blocked: u32;
        /// Wait for their dead letter.
        pub dead: u32;
        /// Whether the partition has as many unfinished records as it may.
        pub is_full: bool;
        /// Why dead letters cannot be written.
        pub dead_letter_error: Option<String>;
        /// Up to 100 workers with leases.
        pub holders: Vec<QueueHolder>;
    }
}

wire_struct! {
    /// A worker with leases.
    pub struct QueueHolder {
        /// The worker.
        pub member_id: String;
        /// Number of its leases.
        pub leased: u32;
    }
}

wire_struct! {
    /// The results.
    pub struct StoreQueueResponse {
        /// The queue's settings, if a write has succeeded.
        pub definition: Option<QueueDefinition>;
        /// In the order of the request.
        pub partitions: Vec<QueueWriteResult>;
        /// Reserved. A message in which it is not 0 is malformed.
        pub reserved: Reserved, since 2;
    }
}

wire_struct! {
    /// The result for one partition.
    pub struct QueueWriteResult {
        /// `None`, or the error.
        pub error: ErrorCode;
        /// The error message.
        pub message: Option<String>;
        /// Most unfinished records that the partition may have.
        pub room: u32;
    }
}

wire_struct! {
    /// Appends dead letters, and waits for all in-sync replicas.
    pub struct AppendDeadLettersRequest {
        /// A partition of the dead-letter topic.
        pub at: TopicPartition;
        /// One or more batches.
        pub records: Bytes;
    }
}

wire_struct! {
    /// They are committed.
    pub struct AppendDeadLettersResponse {
        /// Offset of the first one.
        pub base_offset: Option<Offset>;
    }
}

wire_struct! {
    /// Tells a broker to lease nothing more from a queue until it has fetched the settings again.
    #[doc(hidden)]
    pub struct RemindQueueRequest {
        /// The queue.
        pub queue: String;
        /// Partitions that the broker should load, even if no worker asks for them.
        pub load: Vec<TopicPartition>;
    }
}

wire_struct! {
    /// The broker has applied the reminder.
    #[doc(hidden)]
    pub struct RemindQueueResponse {
        /// Reserved, false.
        pub reserved: bool;
    }
}

wire_struct! {
    /// Asks one coordinator which records its queues still need.
    #[doc(hidden)]
    pub struct QueueHoldsRequest {
        /// The coordinator's partition of `__offsets`.
        pub shard: PartitionId;
    }
}

wire_struct! {
    /// The records that are needed.
    #[doc(hidden)]
    pub struct QueueHoldsResponse {
        /// At most two for each topic: one for the jobs of ordered queues, and one for all else.
        pub holds: Vec<QueueHold>;
    }
}

wire_struct! {
    /// The unfinished jobs or pending dead letters of some queues in one topic.
    #[doc(hidden)]
    pub struct QueueHold {
        /// The topic.
        pub topic: TopicName;
        /// The id that the coordinator knows for it, if any.
        pub topic_id: Option<TopicId>;
        /// Whether these are the jobs of queues with `order=key`.
        pub is_ordered: bool;
        /// The queues, for messages. Only the first ten are named.
        pub queues: Vec<String>;
        /// For each partition, the first offset that is needed; `None` if the queues have not begun there.
        pub firsts: Vec<Option<Offset>>;
    }
}

impl QueueHold {
    /// The first offset that the queue needs in a partition. If the coordinator has no state for the partition, the queue
    /// needs all of it.
    #[must_use]
    pub fn first_in(&self, (id, partition): (TopicId, PartitionId)) -> Option<Offset> {
        let first = self.firsts.get(partition.get() as usize);
        let known = first.filter(|_| self.topic_id == Some(id));
        known.copied().unwrap_or(Some(Offset::ZERO))
    }
}
