//! Acknowledges records that a member of a share group has acquired.

use uuid::Uuid;

use super::leaders::{LeaderIdAndEpoch, NodeEndpoint};
use crate::codec::message;

message! {
    ShareAcknowledgeRequest {
        group_id: Option<String>;
        member_id: Option<String>;
        share_session_epoch: i32;
        is_renew_ack: bool [2..];
        topics: Vec<AcknowledgeTopic>;
    }

    AcknowledgeTopic {
        topic_id: Uuid;
        partitions: Vec<AcknowledgePartition>;
    }

    AcknowledgePartition {
        partition_index: i32;
        acknowledgement_batches: Vec<AcknowledgementBatch>;
    }

    AcknowledgementBatch {
        first_offset: i64;
        last_offset: i64;
        acknowledge_types: Vec<i8>;
    }

    ShareAcknowledgeResponse {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<String>;
        acquisition_lock_timeout_ms: i32 [2..];
        responses: Vec<TopicResult>;
        node_endpoints: Vec<NodeEndpoint>;
    }

    TopicResult {
        topic_id: Uuid;
        partitions: Vec<PartitionResult>;
    }

    PartitionResult {
        partition_index: i32;
        error_code: i16;
        error_message: Option<String>;
        current_leader: LeaderIdAndEpoch;
    }
}
