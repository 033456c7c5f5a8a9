//! Errors as JSON: `{"error": {"code", "message", "hint"}}`.

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use highwater_protocol::error_code::ErrorCode;
use highwater_replica::api_error::ApiError;
use highwater_schemas::rest::Failure;
use serde::Serialize;

/// The reason why a request was rejected or failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct AdminError {
    #[serde(skip)]
    status: StatusCode,
    code: &'static str,
    message: String,
    hint: Option<String>,
}

#[derive(Serialize)]
struct Body {
    error: AdminError,
}

impl AdminError {
    /// An error of the broker, with the error code of the wire protocol.
    pub(crate) fn of_broker(code: ErrorCode, message: impl Into<String>) -> Self {
        let error = Self::of_http(status(code), code.name(), message);
        let hint = match code {
            ErrorCode::InvalidConfig => "`highwater config explain KEY` shows the allowed values",
            ErrorCode::TopicAlreadyExists => {
                "choose another name, or delete the topic with its records first"
            }
            ErrorCode::NotController => {
                "the metadata quorum needs a majority of its voters; try again"
            }
            ErrorCode::AuthenticationRequired => {
                "send a client certificate, or `Authorization: Bearer TOKEN`: `highwater token create` makes one, \
                 and on the broker's machine there is admin.token in the data directory"
            }
            ErrorCode::DiskFull => "free space on the disk and try again",
            ErrorCode::GroupNotEmpty => "stop the members first; GET /v1/groups/NAME shows them",
            _ => return error,
        };
        error.hint(hint)
    }

    /// An error of the HTTP request itself.
    pub(super) fn of_http(
        status: StatusCode,
        code: &'static str,
        message: impl Into<String>,
    ) -> Self {
        Self {
            status,
            code,
            message: message.into(),
            hint: None,
        }
    }

    /// Adds advice on how to remedy the error.
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

impl From<ApiError> for AdminError {
    fn from(error: ApiError) -> Self {
        Self::of_broker(error.code, error.message)
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        let parts = Vec::from_iter([error.message].into_iter().chain(error.hint));
        Self::new(u32::from(error.status.as_u16()) * 100 + 1, parts.join("; "))
    }
}

/// All other codes, including those of newer brokers, are unexpected and become an internal error.
fn status(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::MalformedRequest
        | ErrorCode::InvalidRequest
        | ErrorCode::InvalidTopic
        | ErrorCode::InvalidPartitions
        | ErrorCode::InvalidReplicationFactor
        | ErrorCode::InvalidReplicaAssignment
        | ErrorCode::InvalidConfig
        | ErrorCode::InvalidGroupId
        | ErrorCode::OffsetOutOfRange => StatusCode::BAD_REQUEST,
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::IdentityNotFound
        | ErrorCode::GroupNotFound
        | ErrorCode::TransactionNotFound => StatusCode::NOT_FOUND,
        ErrorCode::TopicAlreadyExists
        | ErrorCode::TopicProtected
        | ErrorCode::GroupNotEmpty
        | ErrorCode::QueueExists
        | ErrorCode::InconsistentGroupProtocol
        | ErrorCode::IdentityExists
        | ErrorCode::PreconditionFailed
        | ErrorCode::InvalidTransactionState
        | ErrorCode::ProducerFenced => StatusCode::CONFLICT,
        ErrorCode::AuthenticationRequired | ErrorCode::AuthenticationFailed => {
            StatusCode::UNAUTHORIZED
        }
        ErrorCode::NotAuthorized => StatusCode::FORBIDDEN,
        ErrorCode::Unsupported => StatusCode::NOT_IMPLEMENTED,
        ErrorCode::DiskFull | ErrorCode::QueueFull => StatusCode::INSUFFICIENT_STORAGE,
        ErrorCode::Busy
        | ErrorCode::ShuttingDown
        | ErrorCode::PartitionOffline
        | ErrorCode::NotController
        | ErrorCode::CoordinatorLoading
        | ErrorCode::CoordinatorUnavailable
        | ErrorCode::NotCoordinator => StatusCode::SERVICE_UNAVAILABLE,
        ErrorCode::RequestTimedOut => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl IntoResponse for AdminError {
    fn into_response(self) -> Response {
        let is_challenge = self.status == StatusCode::UNAUTHORIZED;
        let challenge = is_challenge.then_some([(header::WWW_AUTHENTICATE, "Bearer")]);
        (self.status, challenge, Json(Body { error: self })).into_response()
    }
}
