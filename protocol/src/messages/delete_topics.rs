//! DeleteTopics.

use crate::codec::wire_struct;
use crate::error_code::ErrorCode;
use crate::ids::TopicId;

wire_struct! {
    /// Deletes topics with all of their records.
    pub struct DeleteTopicsRequest {
        /// The names of the topics.
        pub topics: Vec<String>;
        /// The id that each topic must have, by position; none or missing: any. With another id the result is `UnknownTopicId`.
        pub ids: Vec<Option<TopicId>>, since 2;
    }
}

wire_struct! {
    /// The results.
    pub struct DeleteTopicsResponse {
        /// In the order of the request.
        pub topics: Vec<TopicResult>;
    }
}

wire_struct! {
    /// The result of a change to one topic.
    pub struct TopicResult non_exhaustive {
        /// The topic.
        pub name: String;
        /// `None`, or the error.
        pub error: ErrorCode;
        /// The error message.
        pub message: Option<String>;
    }
}

/// The setting of a topic that makes the controller refuse its deletion.
pub const PROTECTED: &str = "protected";

/// The value of [`PROTECTED`] that also refuses whatever would remove records early.
pub const PROTECTED_RECORDS: &str = "records";
