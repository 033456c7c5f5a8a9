//! The cluster and this broker's role in it at the time of a scrape.

use std::fmt;
use std::time::Duration;

use highwater_cluster::metadata::partition_health::PartitionHealth;
use highwater_protocol::ids::NodeId;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;

use super::HealthScrape;
use crate::telemetry::metrics::families::Families;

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
    /// The links and disks of the cluster.
    pub(crate) health: HealthScrape,
}

/// Information of the active controller.
#[derive(Debug, Clone, Default)]
pub(crate) struct ControllerScrape {
    /// Whether the controller is in safe mode.
    pub(crate) safe_mode: bool,
    /// Partitions with a replica move in progress.
    pub(crate) moves_under_way: u64,
    /// Moves that wait for their turn.
    pub(crate) moves_waiting: u64,
    /// Brokers whose disks stay above `balance.disk.percent` after the moves under way.
    pub(crate) disks_filling: u64,
    /// Every broker, and whether it is one of them for whose replicas no other disk has space.
    pub(crate) disks_stuck: Vec<(NodeId, bool)>,
    /// Registered brokers that are fenced.
    pub(crate) brokers_fenced: u64,
    /// Every broker, with the partitions without a leader that wait for its log. A series exists before its first fault.
    pub(crate) awaited: Vec<AwaitedScrape>,
}

/// The partitions that wait for one broker.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AwaitedScrape {
    /// The broker.
    pub(crate) node: NodeId,
    /// The number of partitions.
    pub(crate) partitions: u64,
    /// Time until the last of them gets a leader without the broker; `None` if they wait without a limit, or if there are none.
    pub(crate) left: Option<Duration>,
}

impl ClusterScrape {
    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Whether this broker is the active controller";
        let is_active = u64::from(self.controller.is_some());
        encoder.gauge("controller_active", help, is_active)?;
        let help = "Last metadata entry that this broker has applied";
        encoder.gauge("metadata_applied_index", help, self.metadata_applied)?;
        let help = "Last metadata entry whose changes this broker has carried out";
        encoder.gauge("metadata_published_index", help, self.metadata_published)?;
        let help =
            "The metadata.version in force, which determines the formats that the cluster may use";
        encoder.gauge("metadata_version", help, u64::from(self.metadata_version))?;
        let help = "Term of the metadata quorum, which grows with every election";
        encoder.gauge("quorum_term", help, self.quorum_term)?;
        let help = "Whether this broker has recent contact with the leader of the metadata quorum";
        let has_leader = u64::from(self.quorum_has_leader);
        encoder.gauge("quorum_leader_known", help, has_leader)?;
        let help = "Whether this broker is a voter of the metadata quorum";
        encoder.gauge("quorum_voter", help, u64::from(self.is_voter))?;
        let help = "Whether this broker waits for new brokers to register, or to get their votes in the metadata quorum";
        encoder.gauge("cluster_forming", help, u64::from(self.is_forming))?;
        let help = "Whether this broker is fenced";
        encoder.gauge("broker_fenced", help, u64::from(self.is_fenced))?;
        let help = "Replicas that this broker should have";
        encoder.gauge("replicas", help, self.replicas)?;
        let led = &self.led;
        let help = "Partitions that this broker leads";
        encoder.gauge("partitions_led", help, led.partitions)?;
        let help =
            "Partitions that this broker leads and that have replicas missing or out of sync";
        encoder.gauge("partitions_under_replicated", help, led.under_replicated)?;
        let help = "Partitions that this broker leads with fewer in-sync replicas than min.insync.replicas";
        encoder.gauge("partitions_below_min_isr", help, led.below_min_isr)?;
        let help = "Partitions of the whole cluster without a leader, as far as this broker knows";
        encoder.gauge("partitions_leaderless", help, self.leaderless)?;
        let help =
            "Remaining time for which this broker may serve clients unless its lease is renewed";
        encoder.gauge("lease_remaining_seconds", help, self.lease.as_secs_f64())?;
        if let Some(age) = self.heartbeat_age {
            let help = "Time since the last answered heartbeat was sent";
            encoder.gauge("heartbeat_age_seconds", help, age.as_secs_f64())?;
        }
        self.encode_lags(encoder)?;
        self.health.encode(encoder)?;
        self.controller
            .as_ref()
            .map_or(Ok(()), |controller| controller.encode(encoder))
    }

    fn encode_lags(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Lag of a follower in records in the partition where it is largest; the whole log if it has not fetched yet";
        let mut family = encoder.gauges("follower_lag_records", help)?;
        for (node, lag) in &self.follower_lags {
            let label = [("follower", node.get())];
            ConstGauge::new(*lag).encode(family.encode_family(&label)?)?;
        }
        Ok(())
    }
}

impl ControllerScrape {
    fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Whether the controller is in safe mode, in which it moves no replicas; only on the controller";
        encoder.gauge("safe_mode", help, u64::from(self.safe_mode))?;
        let help = "Partitions with a replica move in progress; only on the controller";
        encoder.gauge("moves_under_way", help, self.moves_under_way)?;
        let help = "Replica moves that wait for their turn; only on the controller";
        encoder.gauge("moves_waiting", help, self.moves_waiting)?;
        let help = "Brokers whose disks stay above balance.disk.percent after the moves in progress; only on the controller";
        encoder.gauge("disks_filling", help, self.disks_filling)?;
        let help = "Whether a broker has a filling disk for whose replicas no other disk has room; only on the controller";
        let mut family = encoder.gauges("disks_stuck", help)?;
        for (node, is_stuck) in &self.disks_stuck {
            let label = [("broker", node.get())];
            ConstGauge::new(u64::from(*is_stuck)).encode(family.encode_family(&label)?)?;
        }
        let help = "Fenced brokers; only on the controller";
        encoder.gauge("brokers_fenced", help, self.brokers_fenced)?;
        let help =
            "Partitions without a leader that wait for the log of a broker; only on the controller";
        let mut family = encoder.gauges("partitions_waiting", help)?;
        for awaited in &self.awaited {
            let label = [("awaited", awaited.node.get())];
            ConstGauge::new(awaited.partitions).encode(family.encode_family(&label)?)?;
        }
        let help = "Time until partitions stop waiting for the log of a broker, unless they wait without a limit; only on the controller";
        let mut family = encoder.gauges("partitions_waiting_left_seconds", help)?;
        for awaited in &self.awaited {
            if let Some(left) = awaited.left {
                let label = [("awaited", awaited.node.get())];
                ConstGauge::new(left.as_secs_f64()).encode(family.encode_family(&label)?)?;
            }
        }
        Ok(())
    }
}
