//! Acquires records for a member of a share group, and acknowledges earlier ones.

use bytes::Bytes;
use uuid::Uuid;

use super::consumer_group_heartbeat::TopicPartitions;
use super::leaders::{LeaderIdAndEpoch, NodeEndpoint};
use super::share_acknowledge::AcknowledgeTopic;
use crate::codec::message;

message! {
    ShareFetchRequest {
        group_id: Option<String>;
        member_id: Option<String>;
        share_session_epoch: i32;
        max_wait_ms: i32;
        min_bytes: i32;
        max_bytes: i32 = i32::MAX;
        max_records: i32;
        batch_size: i32;
        share_acquire_mode: i8 [2..];
        is_renew_ack: bool [2..];
        topics: Vec<AcknowledgeTopic>;
        forgotten_topics_data: Vec<TopicPartitions>;
    }

    ShareFetchResponse {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<String>;
        acquisition_lock_timeout_ms: i32;
        responses: Vec<TopicData>;
        node_endpoints: Vec<NodeEndpoint>;
    }

    TopicData {
        topic_id: Uuid;
        partitions: Vec<PartitionData>;
    }

    PartitionData {
        partition_index: i32;
        error_code: i16;
        error_message: Option<String>;
        acknowledge_error_code: i16;
        acknowledge_error_message: Option<String>;
        current_leader: LeaderIdAndEpoch;
        records: Bytes;
        acquired_records: Vec<AcquiredRecords>;
    }

    AcquiredRecords {
        first_offset: i64;
        last_offset: i64;
        delivery_count: i16;
    }
}
