//! DescribeSettings and SetLogLevel: the settings with which one broker runs, and temporary changes of its log level.

use crate::codec::{Reserved, wire_struct};

wire_struct! {
    /// Describes the settings of the broker that receives the request.
    pub struct DescribeSettingsRequest {
        /// Reserved, false.
        pub reserved: bool;
        /// Reserved. A message in which it is not 0 is malformed.
        pub also_reserved: Reserved, since 2;
    }
}

wire_struct! {
    /// The settings.
    pub struct DescribeSettingsResponse {
        /// All of them, in the order of the documentation.
        pub settings: Vec<BrokerSetting>;
        /// The log level. It is always present.
        pub log_level: Option<LogLevel>, since 2;
    }
}

wire_struct! {
    /// A setting of a broker. No setting holds a secret: secrets are in files, and settings name these files.
    pub struct BrokerSetting non_exhaustive {
        /// The name.
        pub key: String;
        /// The value in force, as it would be written.
        pub value: String;
        /// Its source: `default`, a file with its line, an environment variable, or a flag.
        pub source: String;
        /// The default.
        pub default: String;
        /// The meaning.
        pub doc: String;
        /// Whether brokers normally differ in it, as in their addresses, paths and racks.
        pub is_individual: bool;
    }
}

wire_struct! {
    /// What a broker logs.
    pub struct LogLevel non_exhaustive {
        /// The setting `log.level`.
        pub configured: String;
        /// The filter that applies on top of it.
        pub temporary: Option<String>;
        /// The time until that filter ends, in ms; 0 without one.
        pub left_ms: u32;
    }
}

wire_struct! {
    /// Gives the log of the broker that receives the request a temporary filter, which replaces an earlier one.
    #[non_exhaustive]
    pub struct SetLogLevelRequest {
        /// A level, or a list of `target=level`. Absent: the broker returns to its setting `log.level`.
        pub filter: Option<String>;
        /// The time after which the filter ends, in ms; from 1 ms to 24 hours.
        pub duration_ms: u32;
    }
}

wire_struct! {
    /// The filter is in force.
    #[non_exhaustive]
    pub struct SetLogLevelResponse {
        /// The log level after the change.
        pub log_level: LogLevel;
    }
}
