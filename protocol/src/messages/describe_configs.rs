//! DescribeConfigs: settings of topics.

use crate::codec::{wire_enum, wire_struct};
use crate::error_code::ErrorCode;

/// Before the name of one of Kafka's topic settings: the key under which a topic keeps the text that a Kafka client has set. Such a
/// text is described only if the request names its key.
pub const KAFKA_TEXT_PREFIX: &str = "kafka.";

/// The key that has the value `auto` while a topic gets more replicas as brokers join. It is described only if the request names it.
pub const AUTO_REPLICAS: &str = "replicas";

wire_enum! {
    /// The source of a value.
    pub enum ConfigSource {
        /// The built-in default.
        Default = 0,
        /// The broker's own configuration.
        Broker = 1,
        /// The topic's own value.
        Topic = 2,
    }
}

wire_struct! {
    /// Describes topic settings.
    pub struct DescribeConfigsRequest {
        /// The names of the topics.
        pub topics: Vec<String>;
        /// Only these settings; `None`: all.
        pub keys: Option<Vec<String>>;
    }
}

wire_struct! {
    /// The settings.
    pub struct DescribeConfigsResponse {
        /// In the order of the request.
        pub topics: Vec<TopicConfigs>;
    }
}

wire_struct! {
    /// One topic's settings.
    pub struct TopicConfigs {
        /// The name.
        pub name: String;
        /// `None`, or the error.
        pub error: ErrorCode;
        /// The error message.
        pub message: Option<String>;
        /// The settings by name.
        pub configs: Vec<ConfigDescription>;
    }
}

wire_struct! {
    /// A setting with the value in force.
    pub struct ConfigDescription non_exhaustive {
        /// The name.
        pub key: String;
        /// The value in force.
        pub value: String;
        /// The source of the value.
        pub source: ConfigSource;
        /// The meaning of the setting.
        pub doc: String;
    }
}
