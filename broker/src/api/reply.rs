//! The way back of a response: as a frame to the client that sent the request, or to the code that made the request on
//! behalf of a client with another protocol.

use std::time::Instant;

use highwater_protocol::api::{AnsweredBy, Api, Repeat, Request};
use highwater_protocol::codec::ApiVersion;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::encode_response;
use highwater_protocol::ids::CorrelationId;
use highwater_replica::api_error::ApiError;

use super::{Repeatable, Response};
use crate::access::{Amend, Permissions};
use crate::auth::caller::Origin;
use crate::shared::Shared;
use crate::telemetry::metrics::Metrics;

/// A client that waits for a response in Highwater's protocol.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sender {
    pub(super) version: ApiVersion,
    pub(super) correlation: CorrelationId,
    pub(super) received: Instant,
}

impl Sender {
    /// An error for the whole request.
    pub(super) fn refuse(&self, api: Api, metrics: &Metrics, error: &ApiError) -> Response {
        metrics.request_failed(api, error.code);
        metrics.request_answered(api, self.received.elapsed());
        Response::error(error.code, &error.message, self.correlation)
    }
}

/// Makes a frame of another protocol from the result of a request.
type Translate<R> =
    Box<dyn FnOnce(&Shared, Result<<R as Request>::Response, ApiError>) -> Response + Send>;

/// Answers one request.
pub(crate) struct Reply<R: Request> {
    to: To<R>,
    /// What the rule of the API changes in the response.
    amendment: Option<(Origin, Amend<R::Response>)>,
}

enum To<R: Request> {
    Client(Sender),
    Translator(Translate<R>),
}

impl<R: Request> Reply<R> {
    /// Encodes the response for a client, and updates the metrics.
    pub(super) const fn to(sender: Sender) -> Self {
        Self {
            to: To::Client(sender),
            amendment: None,
        }
    }

    /// Hands the result to `translate`.
    pub(crate) fn translated(
        translate: impl FnOnce(&Shared, Result<R::Response, ApiError>) -> Response + Send + 'static,
    ) -> Self {
        Self {
            to: To::Translator(Box::new(translate)),
            amendment: None,
        }
    }

    pub(super) fn amend(&mut self, origin: Origin, amend: Amend<R::Response>) {
        self.amendment = Some((origin, amend));
    }

    /// Whether the client gets the fields that a version has added to the response.
    pub(super) fn has_version(&self, version: ApiVersion) -> bool {
        match &self.to {
            To::Client(sender) => sender.version >= version,
            To::Translator(_) => true,
        }
    }

    /// The response.
    pub(super) fn ok(self, shared: &Shared, mut response: R::Response) -> Response {
        if let Some((origin, amend)) = self.amendment {
            amend(
                &Permissions::of(shared, &origin, R::API.name()),
                &mut response,
            );
        }
        let sender = match self.to {
            To::Client(sender) => sender,
            To::Translator(translate) => return translate(shared, Ok(response)),
        };
        shared
            .metrics
            .request_answered(R::API, sender.received.elapsed());
        let slices = encode_response(&response, sender.version, sender.correlation);
        match R::API.repeat() {
            Repeat::Freely => {
                Response::new(slices).repeatable(Repeatable::Native(sender.correlation))
            }
            // The response contains the outcome of a change. A client that received "try again"
            // instead would make the change twice.
            Repeat::Harmless | Repeat::Never => Response::new(slices),
        }
    }

    /// An error for the whole request.
    pub(super) fn refuse(self, shared: &Shared, error: ApiError) -> Response {
        if R::API.answered_by() == AnsweredBy::Coordinator {
            shared.metrics.coordinator_refused(R::API.name(), &error);
        }
        match self.to {
            To::Client(sender) => sender.refuse(R::API, &shared.metrics, &error),
            To::Translator(translate) => translate(shared, Err(error)),
        }
    }

    /// An error for the whole request.
    pub(super) fn error(self, shared: &Shared, code: ErrorCode, message: &str) -> Response {
        let message = message.to_owned();
        self.refuse(shared, ApiError { code, message })
    }
}
