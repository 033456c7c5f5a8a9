//! QueueHeartbeat, Lease and Settle: what the workers of a queue send. PeekQueue shows their jobs.

use bytes::Bytes;

use crate::codec::{Reserved, wire_enum, wire_struct};
use crate::error_code::ErrorCode;
use crate::group_record::TopicPartition;
use crate::ids::{GroupEpoch, LeaderEpoch, Offset, TopicName};

use super::PartitionsOfTopic;

wire_struct! {
    /// Joins a queue, stays in it, or leaves it.
    pub struct QueueHeartbeatRequest {
        /// The queue.
        pub queue: String;
        /// A random id that the worker has chosen.
        pub member_id: String;
        /// The epoch of the last response; 0 to join.
        pub epoch: GroupEpoch;
        /// Whether the worker leaves.
        pub is_leaving: bool;
        /// A new subscription, which creates a share group if needed. A worker that joins without one serves all topics of the queue.
        pub topics: Option<Vec<TopicName>>;
        /// The rack.
        pub rack: Option<String>;
    }
}

wire_struct! {
    /// The worker's assignment.
    pub struct QueueHeartbeatResponse {
        /// Grows with every change of the assignment.
        pub epoch: GroupEpoch;
        /// Time until the next heartbeat, in ms.
        pub interval_ms: u32;
        /// The names of the assigned topics, in their order.
        pub topics: Vec<TopicName>;
        /// The partitions from which to lease.
        pub assigned: Vec<PartitionsOfTopic>;
    }
}

wire_struct! {
    /// Leases records, and waits if none is ready.
    pub struct LeaseRequest {
        /// The queue.
        pub queue: String;
        /// The worker.
        pub member_id: String;
        /// Maximum time to wait, in ms.
        pub wait_ms_max: u32;
        /// Most records to lease, in all partitions together.
        pub records_max: u32;
        /// Approximate maximum of record bytes. The first batch is always complete.
        pub bytes_max: u32;
        /// Partitions that this broker leads.
        pub partitions: Vec<TopicPartition>;
        /// Reserved. A message in which it is not 0 is malformed.
        pub reserved: Reserved, since 2;
    }
}

wire_struct! {
    /// Lists the unfinished records of one partition, and leases nothing.
    #[non_exhaustive]
    pub struct PeekQueueRequest {
        /// The queue.
        pub queue: String;
        /// The jobs to list.
        pub peek: QueuePeek;
    }
}

wire_struct! {
    /// The result of a peek.
    #[non_exhaustive]
    pub struct PeekQueueResponse {
        /// The jobs that were found.
        pub peeked: PeekedPartition;
    }
}

wire_struct! {
    /// Selects the jobs of a partition that a peek lists.
    pub struct QueuePeek {
        /// A partition that this broker leads.
        pub at: TopicPartition;
        /// The lowest offset to list.
        pub from: Offset;
        /// The states to list; empty for all.
        pub states: Vec<JobState>;
        /// Most jobs to list. The leader returns at most 1,000.
        pub jobs_max: u32;
    }
}

wire_enum! {
    /// The state of an unfinished record.
    pub enum JobState {
        /// It can be leased.
        Ready = 0,
        /// A worker has leased it.
        Running = 1,
        /// It waits after a failed attempt.
        BackingOff = 2,
        /// It waits for the end of its delay.
        Delayed = 3,
        /// It waits for an earlier record of its key.
        Blocked = 4,
        /// It waits for its dead letter.
        Dead = 5,
    }
}

wire_struct! {
    /// The leased records.
    pub struct LeaseResponse {
        /// Time for which the client should pause before the next request, in ms.
        pub throttle_ms: u32;
        /// The leases began at least this long after the request was sent, in ms.
        pub waited_ms: u32;
        /// Duration of the leases, in ms.
        pub lease_ms: u32;
        /// The only record is suspected of crashing workers: handle no other such record beside it.
        pub is_alone: bool;
        /// The partitions with records or an error.
        pub partitions: Vec<LeasedPartition>;
        /// Reserved. A message in which it is not 0 is malformed.
        pub reserved: Reserved, since 2;
    }
}

wire_struct! {
    /// The jobs that a peek has found in a partition.
    pub struct PeekedPartition {
        /// The jobs, in ascending order. All are before `next`.
        pub jobs: Vec<PeekedJob>;
        /// Whether further jobs before `next` match the request.
        pub has_more: bool;
        /// The first offset that the queue has not looked at.
        pub next: Offset;
        /// The end of the records that the queue may deliver.
        pub end: Offset;
    }
}

wire_struct! {
    /// An unfinished record.
    pub struct PeekedJob {
        /// Its offset.
        pub offset: Offset;
        /// Its state.
        pub state: JobState;
        /// Number of deliveries, including one that is running.
        pub attempts: u16;
        /// The member id of its present worker if it is running, and otherwise of its last one.
        pub worker: Option<String>;
        /// Time until its lease or its wait ends, in ms.
        pub due_in_ms: Option<u64>;
        /// The reason of its last failure.
        pub reason: Option<String>;
    }
}

wire_struct! {
    /// The leases in one partition.
    pub struct LeasedPartition {
        /// The partition.
        pub at: TopicPartition;
        /// `None`, or the error.
        pub error: ErrorCode;
        /// The error message.
        pub message: Option<String>;
        /// Identifies the state from which the leader has leased.
        pub token: u64;
        /// The leased records, in ascending order.
        pub leases: Vec<LeasedRange>;
        /// Complete batches that contain them, and possibly others.
        pub records: Bytes;
    }
}

wire_struct! {
    /// Leases of consecutive records.
    pub struct LeasedRange {
        /// The first record.
        pub first: Offset;
        /// The last record.
        pub last: Offset;
        /// Number of this delivery, from 1.
        pub attempt: u16;
        /// Leader epoch of the records' batches.
        pub epoch: LeaderEpoch;
    }
}

wire_enum! {
    /// What is to become of a record.
    pub enum Verdict {
        /// It is done.
        Accept = 0,
        /// The attempt has failed.
        Retry = 1,
        /// It is dead.
        Reject = 2,
        /// The lease begins again.
        Renew = 3,
        /// It was not tried: the attempt does not count.
        Return = 4,
        /// It was dead, and gets new attempts. This needs no lease.
        Redrive = 5,
    }
}

wire_struct! {
    /// Ends or renews leases.
    pub struct SettleRequest {
        /// The queue.
        pub queue: String;
        /// The worker.
        pub member_id: String;
        /// Partitions that this broker leads.
        pub partitions: Vec<SettlePartition>;
        /// `Retry` or `Return` for all other leases of the worker on this broker. Its waiting Lease requests end.
        pub leaving: Option<Verdict>;
    }
}

wire_struct! {
    /// The settlements in one partition.
    pub struct SettlePartition {
        /// The partition.
        pub at: TopicPartition;
        /// The token of the leases. Without it, attempts and epochs are ignored, and the worker must hold every lease or nothing changes.
        pub token: Option<u64>;
        /// In ascending order, without overlaps.
        pub settlements: Vec<Settlement>;
    }
}

wire_struct! {
    /// A verdict on consecutive records.
    pub struct Settlement {
        /// Their leases.
        pub lease: LeasedRange;
        /// The verdict.
        pub verdict: Verdict;
        /// For `Retry`: the pause in place of the queue's back-off, in ms.
        pub after_ms: Option<u32>;
        /// For the dead letter, if this was the last attempt. It is cut to 512 bytes.
        pub reason: Option<String>;
    }
}

wire_struct! {
    /// The results, once they are committed.
    pub struct SettleResponse {
        /// Duration of renewed leases, in ms.
        pub lease_ms: u32;
        /// In the order of the request.
        pub partitions: Vec<SettledPartition>;
    }
}

wire_struct! {
    /// The result for one partition. After a retriable error the outcome is unknown.
    pub struct SettledPartition {
        /// The partition.
        pub at: TopicPartition;
        /// `None`, or the error.
        pub error: ErrorCode;
        /// The error message.
        pub message: Option<String>;
        /// Records whose verdict was ignored: the lease is lost, or the original of a redrive is gone.
        pub lost: Vec<LostRange>;
    }
}

wire_struct! {
    /// Consecutive records.
    pub struct LostRange {
        /// The first record.
        pub first: Offset;
        /// The last record.
        pub last: Offset;
    }
}
