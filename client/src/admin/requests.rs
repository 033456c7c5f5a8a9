//! Requests of the protocol as they are, for tools that look at a whole cluster and set their own time limits.

use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::api::Request;
use highwater_protocol::messages::{self as m, BrokerEndpoint, MetadataRequest};

use super::Admin;
use crate::error::{AdminError, RequestError};

/// A second broker is asked if the first has not responded within this time.
const HEAD_START: Duration = Duration::from_millis(500);
const NOTHING_DONE: &[u8] = br#"{"error_code":50301"#;

impl Admin {
    /// How this client opens connections, for a tool that probes addresses with the same trust.
    #[doc(hidden)]
    #[must_use]
    pub fn dialer(&self) -> highwater_transport::Dialer {
        let mut dialer = self.core().brokers.dialer.clone();
        dialer.cluster_id = self.core().brokers.cluster();
        dialer
    }

    /// The brokers that serve clients. A broker that hangs delays this by half a second, and later requests for any broker
    /// avoid it.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn active_brokers(&self) -> Result<Vec<BrokerEndpoint>, AdminError> {
        let request = MetadataRequest {
            topics: Some(Vec::new()),
        };
        crate::runtimes::need_runtime().map_err(crate::RequestError::from)?;
        let ask = |last| self.core().ask_until(&request, |_| false, last);
        let connection = self.core().brokers.any(&[]).await;
        let usual = connection.map_err(crate::RequestError::from)?.node_id();
        let another = async {
            tokio::time::sleep(HEAD_START).await;
            ask(vec![usual]).await
        };
        let (_, response) = tokio::select! {
            response = ask(Vec::new()) => response?,
            Ok(response) = another => response,
        };
        self.core().take_over(&response);
        Ok(response.brokers)
    }

    /// Sends a request that every broker can answer, and retries it while that is useful and harmless.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds, or the whole request is refused.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the request may be carried out nevertheless.
    pub async fn ask_any_broker<R: Request>(&self, request: &R) -> Result<R::Response, AdminError> {
        Ok(self.core().ask_any(request).await?)
    }

    /// Sends a request of the schema registry's HTTP API, such as `GET /subjects`, and returns the status and the body.
    /// Retries for at most the request timeout while the status is 503, but never a DELETE whose outcome is unknown.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the request may be carried out nevertheless.
    pub async fn call_registry(
        &self,
        method: &str,
        target: &str,
        body: Bytes,
    ) -> Result<(u16, Bytes), AdminError> {
        let request = m::CallRegistryRequest {
            method: method.to_owned(),
            target: target.to_owned(),
            body,
            is_relayed: false,
        };
        let may_repeat = |body: &[u8]| method != "DELETE" || body.starts_with(NOTHING_DONE);
        let is_away = |it: &m::CallRegistryResponse| it.status == 503 && may_repeat(&it.body);
        let ask = || self.core().ask_until(&request, is_away, Vec::new());
        let (_, response) = match ask().await {
            Err(RequestError::ConnectionLost { .. }) if method != "DELETE" => ask().await?,
            response => response?,
        };
        Ok((response.status, response.body))
    }
}
