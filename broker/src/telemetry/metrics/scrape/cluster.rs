//! The cluster and this broker's role in it at the time of a scrape.

use std::fmt;
use std::time::Duration;

use highwater_coordination::partition_health::PartitionHealth;
use highwater_protocol::ids::NodeId;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::gauge;

/// The cluster as this broker sees it.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterScrape {
    /// Information that only the active controller has, if this broker is the controller.
    pub(crate) controller: Option<ControllerScrape>,
    /// Index of the last applied metadata entry.
    pub(crate) metadata_applied: u64,
    /// Index of the last metadata entry whose changes this broker has carried out.
    pub(crate) metadata_published: u64,
    /// The `metadata.version` in force.
    pub(crate) metadata_version: u16,
    /// The term of the metadata quorum.
    pub(crate) quorum_term: u64,
    /// Whether there was recent contact with a leader of the quorum.
    pub(crate) quorum_has_leader: bool,
    /// Whether this broker is a voter.
    pub(crate) is_voter: bool,
    /// Whether this broker waits for the seeds of its new cluster to register, or as the controller for brokers to vote.
    pub(crate) is_forming: bool,
    /// Whether this broker is fenced.
    pub(crate) is_fenced: bool,
    /// Remaining time of the lease.
    pub(crate) lease: Duration,
    /// Time since the last answered heartbeat was sent, if there is one.
    pub(crate) heartbeat_age: Option<Duration>,
    /// Replicas that this broker should have.
    pub(crate) replicas: u64,
    /// The partitions that this broker leads.
    pub(crate) led: PartitionHealth,
    /// Number of partitions in the cluster without a leader.
    pub(crate) leaderless: u64,
    /// For each follower of partitions that this broker leads: its lag in records in the partition
    /// where the lag is largest.
    pub(crate) follower_lags: Vec<(NodeId, u64)>,
}

/// Information of the active controller.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ControllerScrape {
    /// Whether the controller is in safe mode.
    pub(crate) safe_mode: bool,
    /// Partitions with a replica move in progress.
    pub(crate) moves_under_way: u64,
    /// Moves that wait for their turn.
    pub(crate) moves_waiting: u64,
    /// Registered brokers that are fenced.
    pub(crate) brokers_fenced: u64,
}

impl ClusterScrape {
    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let gauges = [
            (
                "controller_active",
                "Whether this broker is the active controller",
                u64::from(self.controller.is_some()),
            ),
            (
                "metadata_applied_index",
                "Last metadata entry that this broker has applied",
                self.metadata_applied,
            ),
            (
                "metadata_published_index",
                "Last metadata entry whose changes this broker has carried out",
                self.metadata_published,
            ),
            (
                "metadata_version",
                "The metadata.version in force, which determines the formats that the cluster may use",
                u64::from(self.metadata_version),
            ),
            (
                "quorum_term",
                "Term of the metadata quorum, which grows with every election",
                self.quorum_term,
            ),
            (
                "quorum_leader_known",
                "Whether this broker has recent contact with the leader of the metadata quorum",
                u64::from(self.quorum_has_leader),
            ),
            (
                "quorum_voter",
                "Whether this broker is a voter of the metadata quorum",
                u64::from(self.is_voter),
            ),
            (
                "cluster_forming",
                "Whether this broker waits for new brokers to register, or to get their votes in the metadata quorum",
                u64::from(self.is_forming),
            ),
            (
                "broker_fenced",
                "Whether this broker is fenced",
                u64::from(self.is_fenced),
            ),
            (
                "replicas",
                "Replicas that this broker should have",
                self.replicas,
            ),
            (
                "partitions_led",
                "Partitions that this broker leads",
                self.led.partitions,
            ),
            (
                "partitions_under_replicated",
                "Partitions that this broker leads and that have replicas missing or out of sync",
                self.led.under_replicated,
            ),
            (
                "partitions_below_min_isr",
                "Partitions that this broker leads with fewer in-sync replicas than min.insync.replicas",
                self.led.below_min_isr,
            ),
            (
                "partitions_leaderless",
                "Partitions of the whole cluster without a leader, as far as this broker knows",
                self.leaderless,
            ),
        ];
        for (name, help, value) in gauges {
            gauge(encoder, name, help, value)?;
        }
        let help = "Remaining time for which this broker may serve clients without a new heartbeat";
        let lease = self.lease.as_secs_f64();
        gauge(encoder, "lease_remaining_seconds", help, lease)?;
        if let Some(age) = self.heartbeat_age {
            let help = "Time since the last answered heartbeat was sent";
            gauge(encoder, "heartbeat_age_seconds", help, age.as_secs_f64())?;
        }
        self.encode_lags(encoder)?;
        self.controller
            .map_or(Ok(()), |controller| controller.encode(encoder))
    }

    fn encode_lags(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Lag of a follower in records in the partition where it is largest; the whole log if it has not fetched yet";
        let mut family =
            encoder.encode_descriptor("follower_lag_records", help, None, MetricType::Gauge)?;
        for (node, lag) in &self.follower_lags {
            let label = [("follower", node.get())];
            ConstGauge::new(*lag).encode(family.encode_family(&label)?)?;
        }
        Ok(())
    }
}

impl ControllerScrape {
    fn encode(self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let gauges = [
            (
                "safe_mode",
                "Whether the controller is in safe mode, in which it moves no replicas; only on the controller",
                u64::from(self.safe_mode),
            ),
            (
                "moves_under_way",
                "Partitions with a replica move in progress; only on the controller",
                self.moves_under_way,
            ),
            (
                "moves_waiting",
                "Replica moves that wait for their turn; only on the controller",
                self.moves_waiting,
            ),
            (
                "brokers_fenced",
                "Fenced brokers; only on the controller",
                self.brokers_fenced,
            ),
        ];
        for (name, help, value) in gauges {
            gauge(encoder, name, help, value)?;
        }
        Ok(())
    }
}
