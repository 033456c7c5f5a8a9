//! Failures, in words that contain no credentials.

use std::error::Error as StdError;

use hyper::StatusCode;
use object_store::RetryError;

/// The codes of S3 and Azure for an object in an archive.
const ARCHIVED: [&str; 3] = ["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"];

/// How the codes of S3, MinIO and Google begin if they concern a KMS key.
const KMS_PREFIXES: [&str; 3] = ["KMS.", "kms:", "CloudKms"];

/// Why a store cannot be opened, or an operation has failed after its retries.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A URL, a name, an option or the credentials cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// There is no object of this name, as the provider's own code proves. Any other 404 is [`Self::Refused`].
    #[error("the object does not exist")]
    NotFound,
    /// The object exceeds the caller's limit.
    #[error("the object is larger than expected")]
    TooLarge,
    /// The store does not keep what it is given.
    #[error("the store returns other bytes than were written")]
    Differs,
    /// The server has answered with an error.
    #[error("the server answers with status {status} ({code}){}", hint(*status, code))]
    Refused {
        /// The HTTP status.
        status: u16,
        /// Its name for the error, such as `NoSuchBucket`.
        code: String,
    },
    /// The network or the disk has failed, or a response makes no sense.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// What an error response to a request for an object means. docs/reference/STORE-ANSWERS.md has the table.
    #[must_use]
    pub fn of_response(status: u16, body: &str) -> Self {
        Self::of_code(status, code_in(body))
    }

    pub(crate) fn of_code(status: u16, code: Option<&str>) -> Self {
        if status == 404 && matches!(code, Some("NoSuchKey" | "BlobNotFound")) {
            return Self::NotFound;
        }
        let reason = StatusCode::from_u16(status)
            .ok()
            .and_then(|status| status.canonical_reason());
        let code = code.or(reason).unwrap_or("unknown").to_owned();
        Self::Refused { status, code }
    }

    pub(crate) fn invalid(message: &str) -> Self {
        Self::Invalid(message.to_owned())
    }

    pub(crate) fn bad_response() -> Self {
        Self::Failed("the store, or the source of its credentials, gives no valid answer".into())
    }

    pub(crate) fn senseless(what: &str) -> Self {
        Self::Failed(format!(
            "the store, or a gateway before it, gives no valid answer: {what}"
        ))
    }

    pub(crate) fn range_ignored() -> Self {
        Self::senseless("it ignores the range of bytes that was asked for")
    }

    /// Never uses the library's messages. They quote responses, in which S3 repeats the key id and the session token.
    pub(crate) fn of_library(error: &object_store::Error) -> Self {
        if let Some(own) = causes(error).find_map(|cause| cause.downcast_ref::<Self>()) {
            return own.clone();
        }
        if matches!(error, object_store::Error::InvalidPath { .. }) {
            return Self::Failed("the store cannot be listed, because the name of an object has `//`, `..` or a control character: remove that object".into());
        }
        let response = causes(error).find_map(|cause| cause.downcast_ref::<RetryError>());
        let Some(status) = response.and_then(RetryError::status) else {
            return Self::bad_response();
        };
        // The store's own error responses were found above. This one is from a source of credentials, and proves nothing about an object.
        let body = response.and_then(RetryError::body).unwrap_or_default();
        Self::of_response(status.as_u16(), body).without_object()
    }

    /// For a request that needs no object to exist.
    pub(crate) fn without_object(self) -> Self {
        match self {
            Self::NotFound => Self::of_code(404, None),
            other => other,
        }
    }
}

fn hint(status: u16, code: &str) -> &'static str {
    match (status, code) {
        (300..=399, _) => "; it redirects the request; check the region and the endpoint",
        (_, "AuthorizationHeaderMalformed") => "; check the region",
        (_, "RequestTimeTooSkewed") => "; check this machine's clock",
        (400, "Bad Request") => "; check the endpoint, and whether it needs https://",
        (401, "Unauthorized") => "; check the credentials, and those of a proxy",
        (404, "Not Found") => {
            "; that is no proof of a missing object, so check the endpoint, which must not name the bucket, and its gateway"
        }
        (407, _) => "; check the proxy's user and password",
        _ if ARCHIVED.contains(&code) => "; the object is archived, and must be restored",
        _ if without_kms_prefix(code).is_some() => "; check the KMS key",
        _ => "",
    }
}

fn without_kms_prefix(code: &str) -> Option<&str> {
    KMS_PREFIXES
        .into_iter()
        .find_map(|prefix| code.strip_prefix(prefix))
}

/// An error and its sources.
pub(crate) fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

pub(crate) fn code_in(body: &str) -> Option<&str> {
    let (_, rest) = body.split_once("<Code>")?;
    let (code, _) = rest.split_once("</Code>")?;
    is_code(code).then_some(code)
}

/// Whether a message may repeat this text. Secrets have digits or other signs.
pub(crate) fn is_code(text: &str) -> bool {
    let word = without_kms_prefix(text).unwrap_or(text);
    (1..=48).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_alphabetic())
}
