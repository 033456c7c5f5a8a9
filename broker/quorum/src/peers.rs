//! Calls to the other nodes, over connections that the broker opens.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::api::Request;
use highwater_protocol::ids::NodeId;
use highwater_transport::{Connection, RequestError};
use tokio::time::Instant;

/// The connections to the other nodes.
pub trait Connections: fmt::Debug + Send + Sync {
    /// A connection on which this node answers, or the reason why there is none within `timeout`.
    fn to(
        &self,
        node: NodeId,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Arc<Connection>, RequestError>>;
}

#[derive(Debug)]
pub(crate) struct Peers(pub(crate) Arc<dyn Connections>);

impl Peers {
    /// `timeout` includes the time to connect.
    pub(crate) async fn call<R: Request>(
        &self,
        node: NodeId,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, RequestError> {
        #[cfg(test)]
        if let Some(machine) = crate::simulation::machine::Machine::current() {
            return machine.call(node, request, timeout).await;
        }
        let deadline = Instant::now() + timeout;
        let connection = self.0.to(node, timeout).await?;
        let left = deadline.saturating_duration_since(Instant::now());
        connection.call(request, left).await
    }
}
