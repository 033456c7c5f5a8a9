//! How the steps of tiered storage fail.

use highwater_protocol::error_code::ErrorCode;
use highwater_replica::api_error::ApiError;
use highwater_storage::ReadError;

use crate::host::StoreError;

/// Why a step has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TierError {
    /// The store does not work. This says nothing about its objects.
    #[error("{0}")]
    Store(String),
    /// An object does not exist.
    #[error(
        "the store lacks {name}: make sure that `tier.store` is the same store on all brokers, then run `highwater tier check`"
    )]
    Missing {
        /// Its name.
        name: String,
    },
    /// An object has the same wrong bytes whenever it is read.
    #[error("{name} in the store is damaged ({reason}): run `highwater tier check --deep`")]
    Damaged {
        /// Its name.
        name: String,
        /// What is wrong.
        reason: &'static str,
    },
    /// An object is intact, but has a later format.
    #[error(
        "{name} in the store has format version {version}: use the build that wrote it, or a later one"
    )]
    TooNew {
        /// Its name.
        name: String,
        /// Its version.
        version: u16,
    },
    /// The local log cannot be read.
    #[error("cannot upload from the local log: {0}")]
    Local(String),
    /// The controller has not made a change, or the partition has changed under the step.
    #[error("{}", .0.message)]
    Refused(ApiError),
}

impl TierError {
    /// The name of the object, if one is missing or damaged: waiting does not help then.
    #[must_use]
    pub fn lost_object(&self) -> Option<&str> {
        match self {
            Self::Missing { name } | Self::Damaged { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Whether an object is missing or damaged.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.lost_object().is_some()
    }

    pub(crate) fn refused(code: ErrorCode, message: &str) -> Self {
        let message = message.to_owned();
        Self::Refused(ApiError { code, message })
    }

    pub(crate) fn overtaken() -> Self {
        let message = "the partition has changed in the meantime; try again";
        Self::refused(ErrorCode::TierUnavailable, message)
    }
}

impl From<StoreError> for TierError {
    fn from(error: StoreError) -> Self {
        Self::Store(error.to_string())
    }
}

impl From<ReadError> for TierError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::OutOfRange { .. } => Self::overtaken(),
            other => Self::Local(other.to_string()),
        }
    }
}

impl From<TierError> for ApiError {
    fn from(error: TierError) -> Self {
        match error {
            TierError::Refused(rejection) => rejection,
            other => Self {
                code: ErrorCode::TierUnavailable,
                message: other.to_string(),
            },
        }
    }
}
