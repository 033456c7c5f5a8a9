//! Hello: the first request of every connection.

use crate::codec::wire_struct;
use crate::ids::{ClusterId, NodeId};

/// "HWP1": tells a Highwater client from anything else that found the port.
pub const HELLO_MAGIC: u32 = 0x4857_5031;

wire_struct! {
    /// Identifies the client.
    pub struct HelloRequest {
        /// The value of [`HELLO_MAGIC`].
        pub magic: u32;
        /// Name of the client for logs and metrics; at most 256 bytes are kept.
        pub client_name: String;
        /// Version of the client's software.
        pub client_version: String;
        /// The expected cluster; another one responds with `WrongCluster`. Brokers send the id of
        /// their metadata quorum instead.
        pub cluster_id: Option<ClusterId>;
        /// The node id, if the client is another broker.
        pub node_id: Option<NodeId>;
    }
}

wire_struct! {
    /// Identifies the broker, with its APIs and limits.
    pub struct HelloResponse {
        /// The cluster.
        pub cluster_id: ClusterId;
        /// The broker.
        pub node_id: NodeId;
        /// Version of the broker's software.
        pub broker_version: String;
        /// The APIs that it supports.
        pub apis: Vec<ApiRange>;
        /// Maximum size of a request frame in bytes, without the length field.
        pub frame_bytes_max: u32;
        /// Maximum bytes of requests in flight on one connection. Further requests are read after
        /// earlier ones are answered.
        pub in_flight_bytes_max: u32;
        /// Maximum number of requests in flight on one connection.
        pub in_flight_requests_max: u32;
        /// The mechanisms of Authenticate if the client has to log in; empty if it need not, although it may.
        pub auth_mechanisms: Vec<String>;
    }
}

wire_struct! {
    /// The supported versions of one API.
    pub struct ApiRange {
        /// The API key, possibly one that this build does not know.
        pub api: u16;
        /// Lowest version.
        pub version_min: u16;
        /// Highest version.
        pub version_max: u16;
    }
}
