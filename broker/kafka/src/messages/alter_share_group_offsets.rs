//! Sets the start offsets of a share group.

use uuid::Uuid;

use crate::codec::message;

message! {
    AlterShareGroupOffsetsRequest {
        group_id: String;
        topics: Vec<RequestTopic>;
    }

    RequestTopic {
        topic_name: String;
        partitions: Vec<RequestPartition>;
    }

    RequestPartition {
        partition_index: i32;
        start_offset: i64;
    }

    AlterShareGroupOffsetsResponse {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<String>;
        responses: Vec<TopicResult>;
    }

    TopicResult {
        topic_name: String;
        topic_id: Uuid;
        partitions: Vec<PartitionResult>;
    }

    PartitionResult {
        partition_index: i32;
        error_code: i16;
        error_message: Option<String>;
    }
}
