//! The log level of running brokers.

use std::time::Duration;

use highwater_protocol::api::Request;
use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{self as m, LogLevel};

use super::{Admin, ClusterDescription, PerBroker};
use crate::error::AdminError;

impl Admin {
    /// The log level of one broker of `cluster`, or with `None` of all, including fenced ones. Each broker has `timeout` to
    /// respond. It needs DescribeConfigs on the cluster.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn log_level(
        &self,
        cluster: &ClusterDescription,
        node: Option<NodeId>,
        timeout: Duration,
    ) -> PerBroker<LogLevel> {
        let request = m::DescribeSettingsRequest {
            reserved: false,
            also_reserved: Reserved,
        };
        self.ask_log_level(cluster, node, request, timeout, |found| found.log_level)
            .await
    }

    /// Like [`Self::log_level`], but first applies a filter such as `debug` or `highwater_replica=debug` on top of the setting
    /// `log.level`. It replaces an earlier filter, and ends after `duration`, which is at most 24 hours, or at a restart. It
    /// needs Alter on the cluster.
    ///
    /// # Cancel safety
    /// Dropping the future discards the responses; some brokers may have changed their level.
    pub async fn set_log_level(
        &self,
        cluster: &ClusterDescription,
        node: Option<NodeId>,
        filter: &str,
        duration: Duration,
        timeout: Duration,
    ) -> PerBroker<LogLevel> {
        let duration_ms = u32::try_from(duration.as_millis()).unwrap_or(u32::MAX);
        let request = m::SetLogLevelRequest::new(Some(filter.to_owned()), duration_ms);
        self.ask_log_level(cluster, node, request, timeout, |set| Some(set.log_level))
            .await
    }

    /// Ends the filter of [`Self::set_log_level`] early.
    ///
    /// # Cancel safety
    /// Dropping the future discards the responses; some brokers may have changed their level.
    pub async fn reset_log_level(
        &self,
        cluster: &ClusterDescription,
        node: Option<NodeId>,
        timeout: Duration,
    ) -> PerBroker<LogLevel> {
        let request = m::SetLogLevelRequest::new(None, 0);
        self.ask_log_level(cluster, node, request, timeout, |set| Some(set.log_level))
            .await
    }

    async fn ask_log_level<R: Request>(
        &self,
        cluster: &ClusterDescription,
        node: Option<NodeId>,
        request: R,
        timeout: Duration,
        level_in: fn(R::Response) -> Option<LogLevel>,
    ) -> PerBroker<LogLevel> {
        let mut chosen = cluster.clone();
        if let Some(node) = node {
            chosen.brokers.retain(|broker| broker.node_id == node);
            if chosen.brokers.is_empty() {
                let error = refused(node, ErrorCode::UnknownNode, "the cluster has no such node");
                return vec![(node, Err(error))];
            }
        }
        let responses = self.ask_each(&chosen, request, timeout).await;
        let levels = responses.into_iter().map(|(node, response)| {
            let missing = || refused(node, ErrorCode::Internal, "its response has no log level");
            (
                node,
                response.and_then(|found| level_in(found).ok_or_else(missing)),
            )
        });
        levels.collect()
    }
}

fn refused(node: NodeId, code: ErrorCode, message: &str) -> AdminError {
    AdminError::Refused {
        subject: format!("broker {node}"),
        code,
        message: message.to_owned(),
    }
}
