//! What the senders of requests are told when a shard cannot answer them.

use std::fmt;

use highwater_protocol::error_code::ErrorCode;
use highwater_replica::refusal::Refusal;

/// The last step before a response: without a lease, another broker may already be the coordinator, and this one may have
/// lost the records that the response rests on.
///
/// # Errors
/// `NotCoordinator`
pub fn check_lease<T>(outcome: Result<T, Refusal>, has_lease: bool) -> Result<T, Refusal> {
    if has_lease {
        outcome
    } else {
        Err(not_coordinator())
    }
}

/// This broker is not the coordinator.
pub fn not_coordinator() -> Refusal {
    let message = "this broker is not the coordinator: find it again; if the request was a change, it may have been made";
    Refusal::new(ErrorCode::NotCoordinator, message)
}

pub(super) fn loading() -> Refusal {
    let message = "the coordinator is reading its log; try again";
    Refusal::new(ErrorCode::CoordinatorLoading, message)
}

pub(super) fn unreadable(reason: &str) -> Refusal {
    Refusal::new(ErrorCode::CoordinatorUnavailable, reason)
}

pub(super) fn busy() -> Refusal {
    let message = "too many requests wait for the coordinator's log; try again later";
    Refusal::new(ErrorCode::Busy, message)
}

pub(super) fn suspended() -> Refusal {
    let message = "the coordinator was suspended; try again";
    Refusal::new(ErrorCode::CoordinatorUnavailable, message)
}

pub(super) fn not_appended(reason: &dyn fmt::Display) -> Refusal {
    let message = format!("the coordinator cannot write, and nothing was changed: {reason}");
    Refusal::new(ErrorCode::CoordinatorUnavailable, message)
}

pub(super) fn not_committed(is_change: bool) -> Refusal {
    let message = if is_change {
        "the change was written, but too few replicas are in sync: it may be made all the same"
    } else {
        "too few replicas of the coordinator's log are in sync; try again"
    };
    Refusal::new(ErrorCode::CoordinatorUnavailable, message)
}

pub(super) fn too_large(bytes_max: usize) -> Refusal {
    let message =
        format!("the change takes more than {bytes_max} bytes in the log; send it in parts");
    Refusal::new(ErrorCode::InvalidRequest, message)
}
