//! The HTTP listener of the schema registry. It identifies the caller; `service/schemas.rs` has the routes and the permissions.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes, HttpBody};
use axum::http::request::Parts;
use axum::http::{Method, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use highwater_protocol::messages::CallRegistryRequest;
use highwater_schemas::rest::Failure;
use highwater_security::hosts::AllowedHosts;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::backend::Backend;
use super::{Visitor, listener_guard};
use crate::service::schemas;

const BODY_BYTES_MAX: usize = 4 << 20;
/// The part of each body that is not counted, so that large ones cannot keep ordinary ones out.
const FREE_BYTES: usize = 32 << 10;

/// What the requests to the listener share.
pub(crate) struct Registry {
    pub(crate) backend: Arc<Backend>,
    pub(crate) hosts: AllowedHosts,
    /// Memory for the bodies of all requests and unread responses.
    pub(crate) memory: Arc<Semaphore>,
    /// All of `memory`. A larger body takes that, and so is served alone.
    pub(crate) memory_bytes: usize,
}

/// What a request is answered with.
struct RegistryResponse {
    status: u16,
    text: Bytes,
    /// Names the parts of the request that had no effect.
    warning: Option<String>,
}

/// A response that counts against the memory until it is sent.
struct Counted(
    Bytes,
    #[expect(dead_code, reason = "it is held")] OwnedSemaphorePermit,
);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Registry {
    /// `admitted` is the result of checking the connection.
    pub(super) async fn serve(
        &self,
        request: Request<Body>,
        admitted: Result<Visitor, Failure>,
        within: Duration,
    ) -> Response {
        let (head, body) = request.into_parts();
        let mut body = body.into_data_stream();
        let response = async { self.respond(&head, &mut body, &admitted?).await };
        let late =
            "the request took longer than admin.request.timeout; a change may still be completed";
        let response = timeout(within, response).await;
        let response = response.unwrap_or_else(|_| Err(Failure::new(50002, late)));
        // Strangers keep no slot.
        let close = response.is_err().then_some([(header::CONNECTION, "close")]);
        let RegistryResponse {
            status,
            text,
            warning,
        } = response.unwrap_or_else(|failure| {
            listener_guard::discard(body);
            let text = serde_json::to_vec(&failure).unwrap_or_default();
            RegistryResponse {
                status: failure.status(),
                text: text.into(),
                warning: None,
            }
        });
        self.backend.metrics.schema_request(status);
        let challenge = (status == 401).then_some([listener_guard::challenge()]);
        let json = "application/vnd.schemaregistry.v1+json";
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
        let kind = [
            (header::CONTENT_TYPE, json),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        ];
        let warning = warning.map(|warning| [(header::WARNING, warning)]);
        (status, kind, close, challenge, warning, Body::from(text)).into_response()
    }

    async fn respond(
        &self,
        head: &Parts,
        body: &mut BodyDataStream,
        visitor: &Visitor,
    ) -> Result<RegistryResponse, Failure> {
        let (shared, origin) =
            listener_guard::admit(&self.backend, &self.hosts, head, visitor, "CallRegistry")
                .await?;

        let too_large = || Failure::new(42201, "the request is larger than 4 MiB");
        if HttpBody::size_hint(body).lower() > BODY_BYTES_MAX as u64 {
            return Err(too_large());
        }
        // Only what has arrived counts, so that idle uploads keep nobody out.
        let (mut reserved, mut bytes) = (self.reserve(0, 0)?, Vec::new());
        while let Some(part) = body.next().await {
            let part = part.map_err(|error| Failure::new(400, error))?;
            let size = bytes.len() + part.len();
            if size > BODY_BYTES_MAX {
                return Err(too_large());
            }
            reserved.merge(self.reserve(size, reserved.num_permits())?);
            bytes.extend_from_slice(&part);
        }
        let is_head = head.method == Method::HEAD;
        let target = head.uri.path_and_query();
        let request = CallRegistryRequest {
            method: if is_head { "GET" } else { head.method.as_str() }.to_owned(),
            target: target.map_or("/", |target| target.as_str()).to_owned(),
            body: bytes.into(),
            is_relayed: false,
        };
        let response = schemas::call(&shared, Some(&origin), request.clone()).await;
        let warning = schemas::warning(&request, response.status);
        drop((request, reserved));
        let reserved = self.reserve(response.body.len(), 0)?;
        let text = Bytes::from_owner(Counted(response.body, reserved));
        Ok(RegistryResponse {
            status: response.status,
            text,
            warning,
        })
    }

    /// Reserves what a body of `bytes` needs beyond what it `holds`. One that is larger than all the memory fits alone.
    fn reserve(&self, bytes: usize, holds: usize) -> Result<OwnedSemaphorePermit, Failure> {
        let counted = (bytes.saturating_sub(FREE_BYTES).min(self.memory_bytes) - holds) as u32;
        let reserved = Arc::clone(&self.memory).try_acquire_many_owned(counted);
        reserved.map_err(|_| Failure::new(50301, "too many large requests at once; try again"))
    }
}
