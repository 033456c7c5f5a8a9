//! WriteMarkers and VerifyTransaction: coordinators of transactions and leaders of partitions agree on the partitions of a
//! transaction, and on its result.

use crate::codec::wire_struct;
use crate::error_code::ErrorCode;
use crate::ids::{LeaderEpoch, PartitionId, Timestamp, TopicId};
use crate::transaction_record::{TransactionResult, TransactionTopic, TransactionVersion};

use super::{GroupTopicResult, ProducerIdentity};

wire_struct! {
    /// Writes the markers of transactions whose result is decided.
    pub struct WriteMarkersRequest {
        /// The partition of `__transactions` whose leader sends the markers.
        pub coordinator: PartitionId;
        /// One element for each transaction.
        pub markers: Vec<TransactionMarker>;
        /// Present if a marker has version `One`.
        pub fence: Option<MarkerFence>, since 2;
    }
}

wire_struct! {
    /// Lets a leader refuse a marker of version `One` that arrives after its repetition.
    pub struct MarkerFence {
        /// When the request was sent, in ms of the coordinator's monotonic clock.
        pub sent_ms: u64;
        /// The partitions of the markers with version `One`.
        pub partitions: Vec<FencedPartition>;
    }
}

wire_struct! {
    /// A partition, and the only leader epoch in which it takes the markers of the request.
    pub struct FencedPartition {
        /// The topic.
        pub topic_id: TopicId;
        /// The partition.
        pub partition: PartitionId;
        /// The leader epoch.
        pub leader_epoch: LeaderEpoch;
    }
}

wire_struct! {
    /// The end of a transaction.
    pub struct TransactionMarker {
        /// The identity of the marker.
        pub identity: ProducerIdentity;
        /// The epoch of the coordinator. A broker refuses markers of earlier coordinators.
        pub coordinator_epoch: LeaderEpoch;
        /// The protocol that the transaction was written with. It determines which markers a partition accepts.
        pub version: TransactionVersion;
        /// The result.
        pub result: TransactionResult;
        /// The partitions.
        pub topics: Vec<TransactionTopic>;
        /// When the result was decided: the timestamp of the marker in every partition. Absent: each leader takes its own time.
        pub decided: Option<Timestamp>, since 3;
    }
}

wire_struct! {
    /// The results.
    pub struct WriteMarkersResponse {
        /// In the order of the request.
        pub markers: Vec<TransactionMarkerResult>;
    }
}

wire_struct! {
    /// The results for one transaction. A partition without an error has the marker below its high watermark.
    pub struct TransactionMarkerResult {
        /// In the order of the request.
        pub topics: Vec<GroupTopicResult>;
    }
}

wire_struct! {
    /// A leader is about to append the first records of a transaction.
    pub struct VerifyTransactionRequest {
        /// The transactional id.
        pub transactional_id: String;
        /// The producer.
        pub identity: ProducerIdentity;
        /// The protocol that the producer uses.
        pub version: TransactionVersion;
        /// Whether the partitions become part of the transaction. Otherwise the request is refused if they are not part of
        /// it yet.
        pub is_addition: bool;
        /// The partitions.
        pub topics: Vec<TransactionTopic>;
    }
}

wire_struct! {
    /// The partitions are part of the transaction.
    pub struct VerifyTransactionResponse {
        /// `None`. Refusals are errors of the whole request.
        pub error: ErrorCode;
    }
}
