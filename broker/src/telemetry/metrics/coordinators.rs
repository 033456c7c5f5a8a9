//! The metrics of coordinators.

use std::fmt;
use std::time::Duration;

use highwater_coordinator::groups::{RebalanceReason, Rebalances};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::{ConstCounter, Counter};

use super::families::Families;
use super::histogram::DurationHistogram;

/// What coordinators have done; only atomics.
#[derive(Debug, Default)]
pub(crate) struct CoordinatorMetrics {
    loads: DurationHistogram,
    offset_commits: Counter,
    /// In the order of [`RebalanceReason::ALL`].
    rebalances: [Counter; RebalanceReason::ALL.len()],
    rebalance_times: DurationHistogram,
}

const fn name(reason: RebalanceReason) -> &'static str {
    match reason {
        RebalanceReason::Join => "join",
        RebalanceReason::Leave => "leave",
        RebalanceReason::SessionExpired => "session_expired",
        RebalanceReason::Subscription => "subscription",
        RebalanceReason::Topics => "topics",
    }
}

impl CoordinatorMetrics {
    /// Counts a coordinator that was loaded after this broker became its leader.
    pub(crate) fn loaded(&self, took: Duration) {
        self.loads.observe(took);
    }

    /// Counts committed offsets.
    pub(crate) fn offsets_committed(&self, offsets: usize) {
        self.offset_commits.inc_by(offsets as u64);
    }

    /// Counts rebalances of groups.
    pub(crate) fn rebalanced(&self, rebalances: &Rebalances) {
        for (counter, reason) in self.rebalances.iter().zip(RebalanceReason::ALL) {
            counter.inc_by(rebalances.begun.get(&reason).copied().unwrap_or(0));
        }
        for millis in &rebalances.took_ms {
            self.rebalance_times.observe(Duration::from_millis(*millis));
        }
    }
}

impl Collector for CoordinatorMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Offsets that consumer groups have committed";
        let metric = encoder.counters("offset_commits", help)?;
        ConstCounter::new(self.offset_commits.get()).encode(metric)?;
        let help = "Rebalances of consumer groups that began";
        let mut family = encoder.counters("group_rebalances", help)?;
        for (counter, reason) in self.rebalances.iter().zip(RebalanceReason::ALL) {
            let label = [("reason", name(reason))];
            ConstCounter::new(counter.get()).encode(family.encode_family(&label)?)?;
        }
        let help = "Time until every member of a rebalancing group had its partitions";
        let metric = encoder.histograms("group_rebalance_seconds", help)?;
        self.rebalance_times.encode(metric)?;
        let help = "Time that a coordinator needed to read its log after a change of leaders";
        let metric = encoder.histograms("coordinator_load_seconds", help)?;
        self.loads.encode(metric)
    }
}
