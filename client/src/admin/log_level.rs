//! The log level of running brokers.

use std::time::Duration;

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
        self.ask_log_level(cluster, node, None, timeout).await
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
        let change = m::LogLevelChange {
            filter: Some(filter.to_owned()),
            duration_ms: u32::try_from(duration.as_millis()).unwrap_or(u32::MAX),
        };
        self.ask_log_level(cluster, node, Some(change), timeout)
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
        let change = m::LogLevelChange {
            filter: None,
            duration_ms: 0,
        };
        self.ask_log_level(cluster, node, Some(change), timeout)
            .await
    }

    async fn ask_log_level(
        &self,
        cluster: &ClusterDescription,
        node: Option<NodeId>,
        change: Option<m::LogLevelChange>,
        timeout: Duration,
    ) -> PerBroker<LogLevel> {
        let mut chosen = cluster.clone();
        if let Some(node) = node {
            chosen.brokers.retain(|broker| broker.node_id == node);
            if chosen.brokers.is_empty() {
                let error = refused(node, ErrorCode::UnknownNode, "the cluster has no such node");
                return vec![(node, Err(error))];
            }
        }
        let base = m::DescribeSettingsRequest { reserved: false };
        let mut request = m::ExtendedDescribeSettingsRequest::from(base);
        request.log_level = change;
        let responses = self.ask_each(&chosen, request, timeout).await;
        let levels = responses.into_iter().map(|(node, response)| {
            let message = "it is too old for temporary log levels: upgrade it";
            let too_old = || refused(node, ErrorCode::UnsupportedVersion, message);
            (
                node,
                response.and_then(|found| found.log_level.ok_or_else(too_old)),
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
