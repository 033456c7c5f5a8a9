//! The reason why a request has no result, as a page or as JSON.

use axum::Json;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use highwater_client::{AdminError, ConnectError, ErrorCode};
use maud::{Html, html};

use crate::guard;
use crate::look::{self, Header, Page, Section, Tone};

#[derive(Debug, Clone)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    hint: Option<String>,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            hint: None,
        }
    }

    pub(crate) fn bad(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// A form lacks a value. That is no fault before the form is sent.
    pub(crate) fn incomplete(request: &str) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, request)
    }

    /// As a part of a page whose form is not sent yet.
    pub(crate) fn preview(&self) -> Html {
        match self.status {
            StatusCode::UNPROCESSABLE_ENTITY => html! { p.muted { (self.message) } },
            _ => self.notice(),
        }
    }

    /// The state of the cluster does not permit an action.
    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    pub(crate) fn wrong_method() -> Self {
        let message = "This address does not take that method.";
        Self::new(StatusCode::METHOD_NOT_ALLOWED, message)
    }

    pub(crate) fn unreachable(error: &ConnectError) -> Self {
        Self::unavailable(format!("No broker can be reached: {error}.")).hint(match error {
            ConnectError::Tls { .. } => {
                "If the brokers demand client certificates, run highwater console with your own client.toml."
            }
            _ => "The console keeps trying.",
        })
    }

    /// Adds the remedy.
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// As a part of a page.
    pub(crate) fn notice(&self) -> Html {
        let text = html! { (self.message) @if let Some(hint) = &self.hint { " " (hint) } };
        look::notice(Tone::Bad, text)
    }

    pub(crate) fn respond(&self, request: &Parts, header: &Header) -> Response {
        if !wants_page(request) {
            let body = serde_json::json!({ "error": self.message, "hint": self.hint });
            return (self.status, Json(body)).into_response();
        }
        let title = match self.status {
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => "Not allowed",
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => "Not available",
            _ => "Not possible",
        };
        let mut page = Page::new(Section::None, title).status(self.status);
        if !self.status.is_server_error() || request.method != Method::GET {
            page = page.still();
        }
        let body = html! {
            section.empty.problem {
                h1 { (title) }
                p { (self.message) }
                @if let Some(hint) = &self.hint { p.muted { (hint) } }
            }
        };
        page.render_with(header, None, &body)
    }
}

/// Whether a browser asks, and not a script or a program.
pub(crate) fn wants_page(request: &Parts) -> bool {
    guard::text(&request.headers, "accept").is_some_and(|types| types.contains("text/html"))
}

impl From<AdminError> for Problem {
    fn from(error: AdminError) -> Self {
        let message = match &error {
            AdminError::Refused {
                subject, message, ..
            } => match message {
                // The denial of a look-up has no message of its own.
                _ if message == ErrorCode::NotAuthorized.name() => {
                    format!("no rule allows your user to see {subject}")
                }
                _ if message.contains(subject) => message.clone(),
                _ => format!("{subject}: {message}"),
            },
            other => other.to_string(),
        };
        let message = if error.may_have_committed() && error.is_retriable() {
            format!(
                "{message}; if you asked for a change, look whether it was made before you repeat it"
            )
        } else {
            message
        };
        let status = match error.broker_code() {
            Some(ErrorCode::NotAuthorized) => StatusCode::FORBIDDEN,
            Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupNotFound) => {
                StatusCode::NOT_FOUND
            }
            Some(code) if !code.is_retriable() => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, look::sentence(&message))
    }
}
