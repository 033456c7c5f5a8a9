//! What single brokers report about themselves: their load, their settings, their logs.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::api::Request;
use highwater_protocol::codec::Reserved;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages as m;

use super::settings::ClusterSettings;
use super::{Admin, BrokerDiagnostics, BrokerLoad, ClusterDescription, LoadQuery};
use crate::client::address;
use crate::error::{AdminError, CallFault, RequestError};
use crate::runtimes::need_runtime;

/// The result of each broker, in the order of [`ClusterDescription::brokers`].
pub type PerBroker<T> = Vec<(NodeId, Result<T, AdminError>)>;

impl Admin {
    /// The load of one broker. It is asked once, and no other broker answers in its place.
    ///
    /// # Errors
    /// [`AdminError`] if the broker does not respond, or the client may not describe the cluster.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn describe_load(
        &self,
        node: NodeId,
        query: &LoadQuery,
    ) -> Result<BrokerLoad, AdminError> {
        self.ask_broker(node, &query.request).await
    }

    /// The load of all brokers of `cluster`, including fenced ones. They are asked at the same time, and each has
    /// `timeout` to respond.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn describe_loads(
        &self,
        cluster: &ClusterDescription,
        query: &LoadQuery,
        timeout: Duration,
    ) -> PerBroker<BrokerLoad> {
        self.ask_each(cluster, query.request.clone(), timeout).await
    }

    /// The settings of all brokers of `cluster`, side by side. Each broker has `timeout` to respond.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn cluster_settings(
        &self,
        cluster: &ClusterDescription,
        timeout: Duration,
    ) -> ClusterSettings {
        let request = m::DescribeSettingsRequest {
            reserved: false,
            also_reserved: Reserved,
        };
        ClusterSettings::compare(self.ask_each(cluster, request, timeout).await)
    }

    /// The last log lines and all metrics of all brokers of `cluster`. Each broker has `timeout` to respond. It needs
    /// Alter on the cluster, because logs name every topic, user and client.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn dump_diagnostics(
        &self,
        cluster: &ClusterDescription,
        timeout: Duration,
    ) -> PerBroker<BrokerDiagnostics> {
        let request = m::DumpDiagnosticsRequest { reserved: false };
        self.ask_each(cluster, request, timeout).await
    }

    /// Sends a request to this broker, once.
    ///
    /// # Errors
    /// [`AdminError`] if the broker does not respond, or refuses the whole request.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the request may be carried out nevertheless.
    pub async fn ask_broker<R: Request>(
        &self,
        node: NodeId,
        request: &R,
    ) -> Result<R::Response, AdminError> {
        if self.core().brokers.live(node).is_none() {
            // For its address.
            self.core().look_up_topics(Some(Vec::new())).await?;
        }
        Ok(self.core().ask(node, request).await?)
    }

    pub(super) async fn ask_each<R: Request>(
        &self,
        cluster: &ClusterDescription,
        request: R,
        timeout: Duration,
    ) -> PerBroker<R::Response> {
        let request = &request;
        let requested = cluster.brokers.iter().map(|broker| async move {
            let (node, address) = (broker.node_id, address(&broker.host, broker.port));
            if let Err(error) = need_runtime() {
                return (node, Err(AdminError::from(RequestError::from(error))));
            }
            // The metadata for clients leaves out fenced brokers, which are the interesting ones here.
            self.core().brokers.set_address(node, Arc::clone(&address));
            let requested = tokio::time::timeout(timeout, self.core().ask(node, request)).await;
            let timed_out = RequestError::of_call(address, R::API, CallFault::TimedOut(timeout));
            (
                node,
                requested.unwrap_or(Err(timed_out)).map_err(Into::into),
            )
        });
        futures_util::future::join_all(requested).await
    }
}
