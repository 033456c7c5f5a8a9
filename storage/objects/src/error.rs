//! Failures, in words that contain no credentials.

use std::error::Error as StdError;

use object_store::RetryError;

/// Why a store cannot be opened, or an operation has failed after its retries.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A URL, a name, an option or the credentials cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// There is no object of this name.
    #[error("the object does not exist")]
    NotFound,
    /// The object exceeds the caller's limit.
    #[error("the object is larger than expected")]
    TooLarge,
    /// The store does not keep what it is given.
    #[error("the store returns other bytes than were written")]
    Differs,
    /// The server has answered with an error.
    #[error("the server answers with status {status} ({code}){}", hint(code))]
    Refused {
        /// The HTTP status.
        status: u16,
        /// Its name for the error, such as `NoSuchBucket`.
        code: String,
    },
    /// The network or the disk has failed, or an answer makes no sense.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub(crate) fn invalid(message: &str) -> Self {
        Self::Invalid(message.to_owned())
    }

    pub(crate) fn bad_answer() -> Self {
        Self::Failed("the store, or the source of its credentials, gives no valid answer".into())
    }

    /// Never uses the library's messages. They quote answers, in which S3 repeats the key id and the session token.
    pub(crate) fn of_library(error: &object_store::Error) -> Self {
        if let Some(own) = causes(error).find_map(|cause| cause.downcast_ref::<Self>()) {
            return own.clone();
        }
        if matches!(error, object_store::Error::InvalidPath { .. }) {
            return Self::Failed("the store cannot be listed, because the name of an object has `//`, `..` or a control character: remove that object".into());
        }
        let answer = causes(error).find_map(|cause| cause.downcast_ref::<RetryError>());
        let Some(status) = answer.and_then(RetryError::status) else {
            return Self::bad_answer();
        };
        let code = answer.and_then(RetryError::body).and_then(code_in);
        let lacks_bucket = matches!(code, Some("NoSuchBucket" | "ContainerNotFound"));
        if matches!(error, object_store::Error::NotFound { .. }) && !lacks_bucket {
            return Self::NotFound;
        }
        let code = code.or(status.canonical_reason()).unwrap_or("unknown");
        Self::Refused {
            status: status.as_u16(),
            code: code.to_owned(),
        }
    }
}

fn hint(code: &str) -> &'static str {
    match code {
        "AuthorizationHeaderMalformed" | "PermanentRedirect" => "; check the region",
        _ => "",
    }
}

/// An error and its sources.
pub(crate) fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

fn code_in(body: &str) -> Option<&str> {
    let (code, _) = body.split_once("<Code>")?.1.split_once("</Code>")?;
    let is_word = (1..=48).contains(&code.len()) && code.bytes().all(|b| b.is_ascii_alphabetic());
    is_word.then_some(code)
}
