//! The start offsets of share groups.

use uuid::Uuid;

use crate::codec::message;

message! {
    DescribeShareGroupOffsetsRequest {
        groups: Vec<RequestGroup>;
    }

    RequestGroup {
        group_id: String;
        topics: Option<Vec<RequestTopic>>;
    }

    RequestTopic {
        topic_name: String;
        partitions: Vec<i32>;
    }

    DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32;
        groups: Vec<GroupResult>;
    }

    GroupResult {
        group_id: String;
        topics: Vec<TopicResult>;
        error_code: i16;
        error_message: Option<String>;
    }

    TopicResult {
        topic_name: String;
        topic_id: Uuid;
        partitions: Vec<PartitionResult>;
    }

    PartitionResult {
        partition_index: i32;
        start_offset: i64;
        leader_epoch: i32;
        lag: i64 [1..] = -1;
        error_code: i16;
        error_message: Option<String>;
    }
}
