//! What the broker does for its clients, whichever protocol they speak.

pub(crate) mod acknowledgement;
pub(crate) mod cluster_client;
pub(crate) mod controller;
pub(crate) mod coordinators;
pub(crate) mod decisions;
pub(crate) mod own_registry;
pub(crate) mod schemas;

use highwater_protocol::error_code::ErrorCode;
use highwater_replica::refusal::Refusal;

/// The refusal with this code, and this reason for people.
pub(crate) fn refusal(code: ErrorCode, message: impl Into<String>) -> Refusal {
    let message = message.into();
    Refusal { code, message }
}
