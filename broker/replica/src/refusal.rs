//! The refusal of a request, as it is sent to a client or another broker.

use highwater_coordination::shard::ShardRefusal;
use highwater_protocol::error_code::ErrorCode;

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The error code for the client.
    pub code: ErrorCode,
    /// The reason, for people.
    pub message: String,
}

impl Refusal {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message }
    }
}

impl From<ShardRefusal> for Refusal {
    fn from(ShardRefusal { code, message }: ShardRefusal) -> Self {
        Self { code, message }
    }
}
