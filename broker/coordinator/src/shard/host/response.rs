//! What the senders of requests are told when a shard cannot answer them.

use std::fmt;

use highwater_protocol::error_code::ErrorCode;
use highwater_replica::api_error::ApiError;

/// The last step before a response: without a lease, another broker may already be the coordinator, and this one may have
/// lost the records that the response rests on.
///
/// # Errors
/// `NotCoordinator`
pub fn check_lease<T>(outcome: Result<T, ApiError>, has_lease: bool) -> Result<T, ApiError> {
    if has_lease {
        outcome
    } else {
        Err(not_coordinator())
    }
}

/// This broker is not the coordinator.
pub fn not_coordinator() -> ApiError {
    let message = "this broker is not the coordinator: find it again; if the request was a change, it may have been made";
    ApiError::new(ErrorCode::NotCoordinator, message)
}

pub(super) fn loading() -> ApiError {
    let message = "the coordinator is reading its log; try again";
    ApiError::new(ErrorCode::CoordinatorLoading, message)
}

pub(super) fn unreadable(reason: &str) -> ApiError {
    ApiError::new(ErrorCode::CoordinatorUnavailable, reason)
}

pub(super) fn busy() -> ApiError {
    let message = "too many requests wait for the coordinator's log; try again later";
    ApiError::new(ErrorCode::Busy, message)
}

pub(super) fn suspended() -> ApiError {
    let message = "the coordinator was suspended; try again";
    ApiError::new(ErrorCode::CoordinatorUnavailable, message)
}

pub(super) fn not_appended(reason: &dyn fmt::Display) -> ApiError {
    let message = format!("the coordinator cannot write, and nothing was changed: {reason}");
    ApiError::new(ErrorCode::CoordinatorUnavailable, message)
}

pub(super) fn not_committed(is_change: bool) -> ApiError {
    let message = if is_change {
        "the change was written, but too few replicas are in sync: it may be made all the same"
    } else {
        "too few replicas of the coordinator's log are in sync; try again"
    };
    ApiError::new(ErrorCode::CoordinatorUnavailable, message)
}

pub(super) fn too_large(bytes_max: usize) -> ApiError {
    let message =
        format!("the change takes more than {bytes_max} bytes in the log; send it in parts");
    ApiError::new(ErrorCode::InvalidRequest, message)
}
