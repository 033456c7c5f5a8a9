//! ReplicaLogs: how far the logs of replicas go, asked by the controller before it elects a leader that is not in sync.

use crate::codec::wire_struct;
use crate::error_code::ErrorCode;
use crate::ids::{BrokerEpoch, LeaderEpoch, Offset, PartitionId, TopicId};

use super::PartitionsOfTopic;

wire_struct! {
    /// Requests the log ends of replicas.
    pub struct ReplicaLogsRequest {
        /// The partitions.
        pub topics: Vec<PartitionsOfTopic>;
    }
}

wire_struct! {
    /// The log ends.
    pub struct ReplicaLogsResponse {
        /// Broker epoch of this broker.
        pub broker_epoch: BrokerEpoch;
        /// In the order of the request.
        pub logs: Vec<ReplicaLog>;
        /// One element for each of `logs`.
        pub histories: Vec<LogHistory>, since 2;
    }
}

wire_struct! {
    /// The end of a log.
    pub struct ReplicaLog {
        /// The topic.
        pub topic_id: TopicId;
        /// The partition.
        pub partition: PartitionId;
        /// `None`, or the reason why there is no log.
        pub error: ErrorCode;
        /// Epoch of the last batch.
        pub last_epoch: Option<LeaderEpoch>;
        /// End of the log.
        pub end: Offset;
        /// The high watermark, as far as this replica knows.
        pub high_watermark: Offset;
    }
}

wire_struct! {
    /// The leader epochs in which the records of a log were appended.
    pub struct LogHistory {
        /// The first offset of the log.
        pub start: Offset;
        /// The latest epochs that have records in the log, the oldest first.
        pub epochs: Vec<EpochSpan>;
    }
}

wire_struct! {
    /// A leader epoch with records in a log.
    pub struct EpochSpan {
        /// The epoch.
        pub epoch: LeaderEpoch;
        /// The offset after its last record.
        pub end: Offset;
    }
}
