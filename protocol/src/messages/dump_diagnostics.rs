//! DumpDiagnostics: the last log lines and all metrics of one broker, for a support bundle.

use bytes::Bytes;

use crate::codec::wire_struct;

wire_struct! {
    /// Requests the diagnostics of the broker that receives the request.
    pub struct DumpDiagnosticsRequest {
        /// Reserved, false.
        pub reserved: bool;
    }
}

wire_struct! {
    /// The diagnostics.
    pub struct DumpDiagnosticsResponse non_exhaustive {
        /// The last lines of its log as UTF-8, the oldest first; at most 1 MiB. Empty for an embedded broker.
        pub log: Bytes;
        /// The text of `/metrics` as UTF-8.
        pub metrics: Bytes;
    }
}
