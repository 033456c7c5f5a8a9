//! Requests of the protocol as they are, for tools that look at a whole cluster and set their own time limits.

use std::time::Duration;

use highwater_protocol::api_key::Request;
use highwater_protocol::messages::{BrokerEndpoint, MetadataRequest};

use super::Admin;
use crate::error::AdminError;

/// A second broker is asked if the first has not responded within this time.
const HEAD_START: Duration = Duration::from_millis(500);

impl Admin {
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
        let ask = |last| self.core.ask_until(&request, |_| false, last);
        let connection = self.core.brokers.any(&[]).await;
        let usual = connection.map_err(crate::RequestError::from)?.node_id();
        let another = async {
            tokio::time::sleep(HEAD_START).await;
            ask(vec![usual]).await
        };
        let (_, answer) = tokio::select! {
            answer = ask(Vec::new()) => answer?,
            Ok(answer) = another => answer,
        };
        self.core.take_over(&answer);
        Ok(answer.brokers)
    }

    /// Sends a request that every broker can answer, and retries it while that is useful and harmless.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds, or the whole request is refused.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the request may be carried out nevertheless.
    pub async fn ask_any_broker<R: Request>(&self, request: &R) -> Result<R::Response, AdminError> {
        Ok(self.core.ask_any(request).await?)
    }
}
