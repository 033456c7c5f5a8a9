//! Decides whether a response is the store's own, before the library takes it at its word.
//!
//! docs/reference/STORE-ANSWERS.md is the table that this follows.

use bytes::Bytes;
use hyper::header::{
    AsHeaderName, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE, ETAG, LAST_MODIFIED,
};
use hyper::http::response::Parts;
use hyper::{Method, StatusCode};
use object_store::client::HttpRequest;

use crate::error::{Error, code_in, is_code};
use crate::page;

/// A gateway's page is recognised up to this size, however short the object is that was requested.
pub(crate) const PAGE_BYTES_MAX: u64 = 1 << 20;

/// The code of an error response which proves that an object ends before a range.
pub(crate) const BEYOND_THE_END: &str = "InvalidRange";

/// Asks S3 for a kind of encryption, and confirms it in the response.
const ENCRYPTION: &str = "x-amz-server-side-encryption";

/// The extension that says what a request wants of the store.
#[derive(Clone, Copy)]
pub(crate) enum RequestKind {
    Object,
    Range {
        start: u64,
    },
    Upload,
    UploadWithKmsKey,
    ReadBack,
    Page,
    Deletion,
    /// For Azure, the library wraps each deletion in a batch.
    BatchOfOneDeletion,
}

impl RequestKind {
    /// `None` for a request to a source of credentials.
    pub(crate) fn of(request: &HttpRequest) -> Option<Self> {
        // The library takes no extensions for deletions.
        let query = request.uri().query().unwrap_or_default();
        if request.method() == Method::DELETE {
            Some(Self::Deletion)
        } else if request.method() == Method::POST && query.contains("comp=batch") {
            Some(Self::BatchOfOneDeletion)
        } else if request.method() == Method::PUT && request.headers().contains_key(ENCRYPTION) {
            Some(Self::UploadWithKmsKey)
        } else {
            request.extensions().get::<Self>().copied()
        }
    }
}

/// Why a response does not reach the library.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    /// The server means it.
    #[error("{0}")]
    Final(Error),
    /// It may come from a gateway whose server restarts, so the request is repeated.
    #[error("{0}")]
    Passing(Error),
}

impl Rejection {
    pub(crate) fn foreign(what: &str) -> Self {
        Self::Passing(Error::senseless(what))
    }
}

/// Returns the body for the library.
pub(crate) fn evaluate(
    requested: RequestKind,
    head: &Parts,
    body: Bytes,
) -> Result<Bytes, Rejection> {
    if !head.status.is_success() {
        let text = String::from_utf8_lossy(&body);
        let code = code_in(&text).or(header(head, "x-ms-error-code"));
        let code = if ends_before_range(requested, head, code) {
            Some(BEYOND_THE_END)
        } else {
            code
        };
        return Err(rejection(head.status.as_u16(), code));
    }
    // A part of an object may begin with any bytes.
    if head.status != StatusCode::PARTIAL_CONTENT {
        refuse_web_page_or_error(head.status, &body)?;
    }
    let describes_object =
        head.headers.contains_key(ETAG) || head.headers.contains_key(LAST_MODIFIED);
    let is_recoded = matches!(
        header(head, CONTENT_ENCODING),
        Some("gzip" | "br" | "deflate" | "zstd")
    );
    match requested {
        RequestKind::Object | RequestKind::Range { .. } if is_html(head) => {
            Err(Rejection::foreign("it sends a web page"))
        }
        RequestKind::Object | RequestKind::Range { .. } if is_recoded => {
            Err(Rejection::foreign("the object was compressed on its way"))
        }
        RequestKind::Object if head.status != StatusCode::OK || !describes_object => Err(
            Rejection::foreign("it sends something else than a whole object"),
        ),
        RequestKind::Range { .. } if head.status != StatusCode::PARTIAL_CONTENT => {
            Err(Rejection::Passing(Error::range_ignored()))
        }
        RequestKind::Upload | RequestKind::UploadWithKmsKey if !describes_object => {
            Err(Rejection::foreign("it does not confirm the upload"))
        }
        // A server without SSE-KMS, such as Garage, ignores the key and reports success.
        RequestKind::UploadWithKmsKey if !confirms_kms(head) => Err(Rejection::Final(Error::Failed(
            "the server does not confirm that it encrypts with the KMS key; use a server with SSE-KMS, or name no key".to_owned(),
        ))),
        RequestKind::Deletion if !body.trim_ascii().is_empty() => {
            Err(Rejection::foreign("it does not confirm the deletion"))
        }
        RequestKind::BatchOfOneDeletion => {
            check_batch(&String::from_utf8_lossy(&body))?;
            Ok(body)
        }
        RequestKind::Page => {
            let text = page::escape_keys(&String::from_utf8_lossy(&body));
            page::check(&text).map_err(Rejection::foreign)?;
            Ok(text.into())
        }
        _ => Ok(body),
    }
}

fn header(head: &Parts, name: impl AsHeaderName) -> Option<&str> {
    head.headers.get(name)?.to_str().ok()
}

fn confirms_kms(head: &Parts) -> bool {
    header(head, ENCRYPTION).is_some_and(|kind| kind.starts_with("aws:kms"))
}

/// A web server also applies a range to its maintenance page, and then only the type gives the page away.
fn is_html(head: &Parts) -> bool {
    header(head, CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"))
}

fn rejection(status: u16, code: Option<&str>) -> Rejection {
    let code = code.filter(|code| is_code(code));
    let error = Error::of_code(status, code);
    match (status, code) {
        (408 | 429 | 500 | 502..=599, _)
        | (404, None)
        | (_, Some("RequestTimeout" | "OperationAborted")) => Rejection::Passing(error),
        _ => Rejection::Final(error),
    }
}

/// Whether an error response says the same as [`BEYOND_THE_END`] in other words.
fn ends_before_range(requested: RequestKind, head: &Parts, code: Option<&str>) -> bool {
    let RequestKind::Range { start } = requested else {
        return false;
    };
    let size = header(head, CONTENT_RANGE)
        .and_then(|range| range.strip_prefix("bytes */")?.parse::<u64>().ok());
    let is_short = size.is_some_and(|size| size <= start) && !is_html(head);
    head.status == StatusCode::RANGE_NOT_SATISFIABLE
        && (is_short || code == Some("RequestedRangeNotSatisfiable"))
}

/// No object of a tier or a backup begins like these.
fn refuse_web_page_or_error(status: StatusCode, body: &[u8]) -> Result<(), Rejection> {
    let beginning = String::from_utf8_lossy(&body[..body.len().min(1024)]);
    let root = page::root(&beginning)
        .unwrap_or_default()
        .to_ascii_lowercase();
    match root.as_str() {
        "error" => Err(Rejection::Passing(Error::of_response(
            status.as_u16(),
            &beginning,
        ))),
        "!doctype" | "html" | "head" | "body" | "title" | "h1" => {
            Err(Rejection::foreign("it sends a web page"))
        }
        _ => Ok(()),
    }
}

/// The library takes any 404 in a batch for a missing object, and panics if an error has an unknown number.
fn check_batch(body: &str) -> Result<(), Rejection> {
    let mut responses = body.split("\r\nHTTP/1.").skip(1);
    let response = responses.next().unwrap_or_default();
    let status = response
        .split_whitespace()
        .nth(1)
        .and_then(|status| status.parse::<u16>().ok());
    match (status, responses.next()) {
        (Some(200..=299), None) => Ok(()),
        (Some(status), None) => {
            let code = response
                .lines()
                .find_map(|line| line.strip_prefix("x-ms-error-code: "));
            Err(rejection(status, code.or(code_in(response))))
        }
        _ => Err(Rejection::foreign("it does not confirm the deletion")),
    }
}
