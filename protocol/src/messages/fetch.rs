//! Fetch: read record batches, for consumers and followers alike.

use bytes::Bytes;

use crate::codec::{wire_enum, wire_struct};
use crate::error_code::ErrorCode;
use crate::ids::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionId, ProducerId, Timestamp, TopicId,
};

use super::PartitionsOfTopic;

wire_enum! {
    /// The records that a consumer can read.
    pub enum Isolation {
        /// All records below the high watermark.
        ReadUncommitted = 0,
        /// All records below the last stable offset.
        ReadCommitted = 1,
    }
}

wire_struct! {
    /// Reads from any number of partitions.
    pub struct FetchRequest {
        /// Set by followers, which read up to the log end. Consumers omit it.
        pub replica: Option<FetchReplica>;
        /// Maximum time to wait for `bytes_min`, in ms.
        pub wait_ms_max: u32;
        /// Respond as soon as this many record bytes are available.
        pub bytes_min: u32;
        /// Approximate maximum of record bytes. The first batch is always complete.
        pub bytes_max: u32;
        /// The records that a consumer can read.
        pub isolation: Isolation;
        /// One element for each topic.
        pub topics: Vec<FetchTopic>;
        /// For consumers: their rack. A leader in another rack may send them to a follower in this one.
        pub rack: Option<String>, since 3;
        /// For followers: the partitions of this request that consumers read from them.
        pub with_readers: Vec<PartitionsOfTopic>, since 3;
        /// For consumers: the fetch session. Without it the request names all partitions.
        pub session: Option<ConsumerSession>, since 4;
        /// For followers: the partitions that leave their fetch session. One that the request also names joins it anew.
        pub forgotten: Vec<PartitionsOfTopic>, since 5;
    }
}

/// A consumer's request for nothing, without a rack or a session.
impl Default for FetchRequest {
    fn default() -> Self {
        Self {
            replica: None,
            wait_ms_max: 0,
            bytes_min: 0,
            bytes_max: 0,
            isolation: Isolation::ReadUncommitted,
            topics: Vec::new(),
            rack: None,
            with_readers: Vec::new(),
            session: None,
            forgotten: Vec::new(),
        }
    }
}

wire_struct! {
    /// Begins, continues or ends a consumer's fetch session.
    pub struct ConsumerSession {
        /// The `session_id` of the last response. In round 0: a session to end, or 0.
        pub id: u32;
        /// Counts the fetches of the session. Round 0 begins one, if the request names partitions. After 2,147,483,647 comes 1.
        pub round: u32;
        /// The partitions that leave the session, unless the request also names them.
        pub forgotten: Vec<PartitionsOfTopic>;
    }
}

wire_struct! {
    /// The follower that fetches.
    pub struct FetchReplica {
        /// The follower.
        pub node_id: NodeId;
        /// Its broker epoch.
        pub broker_epoch: BrokerEpoch;
        /// The fetch session. Without it the request names all partitions.
        pub session: Option<FetchSession>;
    }
}

wire_struct! {
    /// Identifies a fetch of a fetch session.
    pub struct FetchSession {
        /// Random id, chosen by the follower at the start of the session.
        pub id: u64;
        /// Counts the fetches of the session; 0 starts it.
        pub round: u32;
    }
}

wire_struct! {
    /// Reads from one topic.
    pub struct FetchTopic {
        /// The topic.
        pub topic_id: TopicId;
        /// One element for each partition.
        pub partitions: Vec<FetchPartition>;
    }
}

wire_struct! {
    /// A read from one partition.
    pub struct FetchPartition {
        /// The partition.
        pub partition: PartitionId;
        /// The leader epoch that the reader knows. It is checked if it is present.
        pub leader_epoch: Option<LeaderEpoch>;
        /// The first offset to read. The batch that contains it is returned completely; readers
        /// skip the earlier records.
        pub offset: Offset;
        /// For followers: leader epoch of the last batch in their log.
        pub last_epoch: Option<LeaderEpoch>;
        /// For followers: end of the synced part of their log.
        pub durable_end: Option<Offset>;
        /// For followers: start of their log.
        pub log_start: Option<Offset>;
        /// Approximate maximum of bytes from this partition.
        pub bytes_max: u32;
        /// For followers of compacted topics: how far their log was compacted.
        pub clean_end: Option<Offset>, since 2;
    }
}

wire_struct! {
    /// The records.
    pub struct FetchResponse {
        /// Time for which the client should pause before the next request, in ms.
        pub throttle_ms: u32;
        /// In the order of the request.
        pub topics: Vec<FetchTopicResult>;
        /// The partitions that the consumer should read from a follower. Their results have no records and no error.
        pub redirects: Vec<FetchRedirect>, since 3;
        /// The consumer's fetch session, if it has one. The results are then in any order, and a topic may occur more than once.
        pub session_id: Option<u32>, since 4;
    }
}

wire_struct! {
    /// Sends a consumer to a follower in its rack.
    pub struct FetchRedirect {
        /// The topic.
        pub topic_id: TopicId;
        /// The partition.
        pub partition: PartitionId;
        /// The follower.
        pub node_id: NodeId;
    }
}

wire_struct! {
    /// The records of one topic.
    pub struct FetchTopicResult {
        /// The topic.
        pub topic_id: TopicId;
        /// In the order of the request.
        pub partitions: Vec<FetchPartitionResult>;
    }
}

wire_struct! {
    /// The records of one partition.
    pub struct FetchPartitionResult {
        /// The partition.
        pub partition: PartitionId;
        /// `None`, or the error.
        pub error: ErrorCode;
        /// The error message.
        pub message: Option<String>;
        /// The high watermark.
        pub high_watermark: Offset;
        /// The last stable offset: everything below it is committed and belongs to no open
        /// transaction.
        pub last_stable: Offset;
        /// The log start.
        pub log_start: Offset;
        /// For followers whose log diverges from the leader's: where it does. There are no records
        /// then.
        pub diverging: Option<EpochEnd>;
        /// Complete record batches, possibly none.
        pub records: Bytes;
        /// For followers, if the topic is compacted or was: how far all replicas have compacted
        /// their logs. Tombstones below it may be missing.
        pub settled_end: Option<Offset>, since 2;
        /// For `ReadCommitted`: the aborted transactions among the records. The reader leaves out each one's batches, up to
        /// its abort marker.
        pub aborted: Vec<AbortedBatches>, since 2;
        /// For followers, if the timestamps do not tell the age of the records: retention counts from no earlier time. 2^63 - 1
        /// if the leader does not know that time yet.
        pub time_floor: Option<Timestamp>, since 6;
    }
}

wire_struct! {
    /// An aborted transaction.
    pub struct AbortedBatches {
        /// Its producer.
        pub producer_id: ProducerId;
        /// Offset of its first record.
        pub first_offset: Offset;
    }
}

wire_struct! {
    /// The end of a leader epoch in the leader's log.
    pub struct EpochEnd {
        /// The epoch.
        pub epoch: LeaderEpoch;
        /// First offset after it.
        pub end: Offset;
    }
}
