//! What the senders of requests are told when a shard cannot answer them.

use std::fmt;

use highwater_protocol::error_code::ErrorCode;

use crate::mutant::{Mutant, is_on};
use crate::refusal::Refusal;

fn refusal(code: ErrorCode, message: impl Into<String>) -> Refusal {
    Refusal {
        code,
        message: message.into(),
    }
}

/// The last step before a response: without a lease, another broker may already be the coordinator, and this one may have
/// lost the records that the response rests on.
///
/// # Errors
/// `NotCoordinator`
pub fn check_lease<T>(outcome: Result<T, Refusal>, has_lease: bool) -> Result<T, Refusal> {
    if has_lease || is_on(Mutant::AnsweredWithoutLease) {
        outcome
    } else {
        Err(not_coordinator())
    }
}

/// This broker is not the coordinator.
pub fn not_coordinator() -> Refusal {
    refusal(
        ErrorCode::NotCoordinator,
        "this broker is not the coordinator: find it again; if the request was a change, it may have been made",
    )
}

pub(super) fn loading() -> Refusal {
    refusal(
        ErrorCode::CoordinatorLoading,
        "the coordinator is reading its log; try again",
    )
}

pub(super) fn unreadable(reason: &str) -> Refusal {
    refusal(ErrorCode::CoordinatorUnavailable, reason)
}

pub(super) fn busy() -> Refusal {
    refusal(
        ErrorCode::Busy,
        "too many requests wait for the coordinator's log; try again later",
    )
}

pub(super) fn suspended() -> Refusal {
    refusal(
        ErrorCode::CoordinatorUnavailable,
        "the coordinator was suspended; try again",
    )
}

pub(super) fn not_appended(reason: &dyn fmt::Display) -> Refusal {
    refusal(
        ErrorCode::CoordinatorUnavailable,
        format!("the coordinator cannot write, and nothing was changed: {reason}"),
    )
}

pub(super) fn not_committed(is_change: bool) -> Refusal {
    let message = if is_change {
        "the change was written, but too few replicas are in sync: it may be made all the same"
    } else {
        "too few replicas of the coordinator's log are in sync; try again"
    };
    refusal(ErrorCode::CoordinatorUnavailable, message)
}

pub(super) fn too_large(bytes_max: usize) -> Refusal {
    refusal(
        ErrorCode::InvalidRequest,
        format!("the change takes more than {bytes_max} bytes in the log; send it in parts"),
    )
}
