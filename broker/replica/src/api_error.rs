//! The error for a refused request, as it is sent to a client or another broker.

use highwater_protocol::error_code::ErrorCode;

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError {
    /// The error code for the client.
    pub code: ErrorCode,
    /// The reason, for people.
    pub message: String,
}

impl ApiError {
    /// The error with this code, and this reason for people.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message }
    }
}
