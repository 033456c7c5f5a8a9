//! Deletes the state of a share group in some topics.

use uuid::Uuid;

use crate::codec::message;

message! {
    DeleteShareGroupOffsetsRequest {
        group_id: String;
        topics: Vec<RequestTopic>;
    }

    RequestTopic {
        topic_name: String;
    }

    DeleteShareGroupOffsetsResponse {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<String>;
        responses: Vec<TopicResult>;
    }

    TopicResult {
        topic_name: String;
        topic_id: Uuid;
        error_code: i16;
        error_message: Option<String>;
    }
}
