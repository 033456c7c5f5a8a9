//! OffsetCommit: store the positions of a consumer group.

use crate::codec::wire_struct;
use crate::error_code::ErrorCode;
use crate::ids::{
    GroupEpoch, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, TopicId,
};

wire_struct! {
    /// Commits offsets: all of them, or none.
    pub struct OffsetCommitRequest {
        /// The group.
        pub group_id: String;
        /// The member that commits. Without it the group must have no members. An empty member id outside of a transaction means
        /// the same, and that offsets only advance: a partition is left out, also of the response, if the group is as far or has
        /// an offset in an open transaction. At the same offset, other metadata replaces what no member has committed.
        pub member: Option<GroupMember>;
        /// The transaction that the offsets are part of: they count when it commits.
        pub transaction: Option<CommitInTransaction>;
        /// One element for each topic.
        pub topics: Vec<OffsetCommitTopic>;
    }
}

wire_struct! {
    /// A member of a group, in an epoch.
    pub struct GroupMember {
        /// The member.
        pub member_id: String;
        /// The epoch that the member had while it owned the partitions and read the records.
        pub member_epoch: GroupEpoch;
        /// Number of the commit: grows with every commit of the member, also when it repeats one. A commit that arrives
        /// after a later one is refused, so that it cannot move offsets back. 0: the member does not number its commits.
        pub number: u32;
    }
}

wire_struct! {
    /// An open transaction.
    pub struct CommitInTransaction {
        /// The transactional id.
        pub transactional_id: String;
        /// Its producer id.
        pub producer_id: ProducerId;
        /// Its producer epoch.
        pub producer_epoch: ProducerEpoch;
    }
}

wire_struct! {
    /// Offsets in one topic.
    pub struct OffsetCommitTopic {
        /// The topic.
        pub topic_id: TopicId;
        /// One element for each partition.
        pub partitions: Vec<OffsetCommitPartition>;
    }
}

wire_struct! {
    /// The offset in one partition.
    pub struct OffsetCommitPartition {
        /// The partition.
        pub partition: PartitionId;
        /// The first offset that the group has not processed.
        pub offset: Offset;
        /// Leader epoch of the last processed record.
        pub leader_epoch: Option<LeaderEpoch>;
        /// Free text, at most 4,096 bytes.
        pub metadata: Option<String>;
    }
}

wire_struct! {
    /// The results. If one partition has an error, no offset was stored.
    pub struct OffsetCommitResponse {
        /// In the order of the request.
        pub topics: Vec<GroupTopicResult>;
    }
}

wire_struct! {
    /// The results for one topic.
    pub struct GroupTopicResult {
        /// The topic.
        pub topic_id: TopicId;
        /// In the order of the request.
        pub partitions: Vec<GroupPartitionResult>;
    }
}

wire_struct! {
    /// The result for one partition.
    pub struct GroupPartitionResult {
        /// The partition.
        pub partition: PartitionId;
        /// `None`, or the error.
        pub error: ErrorCode;
        /// The error message.
        pub message: Option<String>;
    }
}
