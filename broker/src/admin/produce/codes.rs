//! The values of `error_code`. Each begins with its HTTP status, and is that of Confluent's proxy where it has one.

use std::fmt::Display;

use highwater_protocol::error_code::ErrorCode;
use highwater_replica::api_error::ApiError;
use highwater_schemas::rest::Failure;

pub(super) const BAD_REQUEST: u32 = 400;
const NOT_LOGGED_IN: u32 = 40101;
const NOT_AUTHORIZED: u32 = 40301;
pub(super) const NOT_FOUND: u32 = 404;
pub(super) const TOPIC_NOT_FOUND: u32 = 40401;
pub(super) const PARTITION_NOT_FOUND: u32 = 40402;
pub(super) const WRONG_METHOD: u32 = 405;
pub(super) const TIMEOUT: u32 = 408;
pub(super) const TOO_LARGE: u32 = 413;
pub(super) const WRONG_CONTENT_TYPE: u32 = 415;
pub(super) const INVALID_PAYLOAD: u32 = 42206;
pub(super) const OVER_QUOTA: u32 = 42901;
pub(super) const UNAVAILABLE: u32 = 50301;

/// A record of v2 that would be refused again.
pub(super) const RECORD_REFUSED: u32 = 50002;
/// A record of v2 that can succeed if it is sent again.
pub(super) const RECORD_RETRIABLE: u32 = 50003;

/// A message is cut to this length, because it can quote the request.
pub(super) const MESSAGE_BYTES_MAX: usize = 500;

pub(super) fn clipped(message: &str) -> &str {
    &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]
}

/// The error of a request whose records the cluster has refused.
pub(super) fn failure(error: &ApiError) -> Failure {
    Failure::new(of_request(error.code), clipped(&error.message))
}

/// What the metrics and the log say of records that the gateway refuses itself.
pub(super) fn as_error(failure: &Failure) -> ApiError {
    let code = match failure.error_code {
        NOT_AUTHORIZED => ErrorCode::NotAuthorized,
        TOPIC_NOT_FOUND | PARTITION_NOT_FOUND => ErrorCode::UnknownTopicOrPartition,
        TOO_LARGE => ErrorCode::BatchTooLarge,
        OVER_QUOTA => ErrorCode::QuotaExceeded,
        TIMEOUT | UNAVAILABLE => ErrorCode::Busy,
        _ => {
            // Its own message can quote a record.
            let message = "a request over HTTP is invalid; its response names the cause";
            return ApiError::new(ErrorCode::InvalidBatch, message);
        }
    };
    ApiError::new(code, failure.message.as_str())
}

fn of_request(code: ErrorCode) -> u32 {
    match code {
        ErrorCode::AuthenticationRequired => NOT_LOGGED_IN,
        ErrorCode::NotAuthorized => NOT_AUTHORIZED,
        ErrorCode::UnknownTopicId => TOPIC_NOT_FOUND,
        ErrorCode::BatchTooLarge | ErrorCode::FrameTooLarge => TOO_LARGE,
        ErrorCode::QuotaExceeded => OVER_QUOTA,
        code if code.is_retriable() || code.may_have_committed() => UNAVAILABLE,
        _ => INVALID_PAYLOAD,
    }
}

pub(super) fn of_record(code: ErrorCode) -> u32 {
    match of_request(code) {
        denied @ (NOT_LOGGED_IN | NOT_AUTHORIZED) => denied,
        OVER_QUOTA | UNAVAILABLE => RECORD_RETRIABLE,
        _ => RECORD_REFUSED,
    }
}

/// The error of a body that is not JSON, or not of the `expected` form.
pub(super) fn unreadable(error: &serde_json::Error, expected: &str) -> Failure {
    let code = if error.is_data() {
        INVALID_PAYLOAD
    } else {
        BAD_REQUEST
    };
    let cause = error.to_string();
    Failure::new(
        code,
        format!("the body must be {expected}: {}", clipped(&cause)),
    )
}

/// The error of one field.
pub(super) fn invalid(field: impl Display, cause: impl Display) -> Failure {
    Failure::new(INVALID_PAYLOAD, format!("{field} {cause}"))
}
