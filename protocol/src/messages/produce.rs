//! Produce: append record batches.

use bytes::Bytes;

use crate::codec::{wire_enum, wire_struct};
use crate::error_code::ErrorCode;
use crate::ids::{LeaderEpoch, Offset, PartitionId, TopicId};

wire_enum! {
    /// The condition for the response to a produce request.
    pub enum Acks {
        /// No response is sent.
        None = 0,
        /// The leader has the records (`durability = synced`: on disk).
        Leader = 1,
        /// Every in-sync replica has the records (`durability = synced`: on disk).
        All = 2,
    }
}

wire_struct! {
    /// Batches for any number of partitions.
    pub struct ProduceRequest {
        /// The condition for the response.
        pub acks: Acks;
        /// Maximum time to wait for the acknowledgement, in ms.
        pub timeout_ms: u32;
        /// One element for each topic.
        pub topics: Vec<ProduceTopic>;
        /// The transactional id of the producer, for batches of a transaction.
        pub transactional_id: Option<String>, since 2;
    }
}

wire_struct! {
    /// Batches of one topic.
    pub struct ProduceTopic {
        /// The topic.
        pub topic_id: TopicId;
        /// One element for each partition.
        pub partitions: Vec<ProducePartition>;
    }
}

wire_struct! {
    /// Batches of one partition.
    pub struct ProducePartition {
        /// The partition.
        pub partition: PartitionId;
        /// The leader epoch that the client knows. It is checked if it is present.
        pub leader_epoch: Option<LeaderEpoch>;
        /// One or more record batches. All are appended, or none.
        pub records: Bytes;
    }
}

wire_struct! {
    /// The results.
    pub struct ProduceResponse {
        /// Time for which the client should pause before the next request, in ms.
        pub throttle_ms: u32;
        /// In the order of the request.
        pub topics: Vec<ProduceTopicResult>;
    }
}

wire_struct! {
    /// The results for one topic.
    pub struct ProduceTopicResult {
        /// The topic.
        pub topic_id: TopicId;
        /// In the order of the request.
        pub partitions: Vec<ProducePartitionResult>;
    }
}

wire_struct! {
    /// The result for one partition.
    pub struct ProducePartitionResult {
        /// The partition.
        pub partition: PartitionId;
        /// `None`, or the error.
        pub error: ErrorCode;
        /// The error message.
        pub message: Option<String>;
        /// Offset of the first record; `None` after an error.
        pub base_offset: Option<Offset>;
        /// The log start; `None` after an error.
        pub log_start: Option<Offset>;
        /// Indexes of the records that caused the error, counted through all batches, at most 1,000 in a response; empty if it is
        /// about all.
        pub rejected: Vec<u32>, since 3;
    }
}
