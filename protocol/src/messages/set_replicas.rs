//! SetReplicas.

use crate::codec::wire_struct;
use crate::error_code::ErrorCode;

wire_struct! {
    /// Changes the replication factor of a topic.
    pub struct SetReplicasRequest {
        /// The topic.
        pub topic: String;
        /// The number of replicas that every partition is to have.
        pub replicas: u16;
        /// Only check the request.
        pub validate_only: bool;
    }
}

wire_struct! {
    /// Without an error the number is stored, and the controller adds or removes replicas. Metadata and Balance show the progress.
    pub struct SetReplicasResponse non_exhaustive {
        /// `None`, or why nothing was changed; then the numbers are 0.
        pub error: ErrorCode;
        /// Details of the error.
        pub message: Option<String>;
        /// The replication factor before.
        pub before: u16;
        /// Number of partitions that gain or lose replicas.
        pub partitions: u32;
    }
}
