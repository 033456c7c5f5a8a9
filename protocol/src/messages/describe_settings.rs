//! DescribeSettings: the settings with which one broker runs.

use crate::codec::wire_struct;

wire_struct! {
    /// Describes the settings of the broker that receives the request.
    pub struct DescribeSettingsRequest {
        /// Reserved, false.
        pub reserved: bool;
    }
}

wire_struct! {
    /// The settings.
    pub struct DescribeSettingsResponse {
        /// All of them, in the order of the documentation.
        pub settings: Vec<BrokerSetting>;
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
