//! The groups that this broker coordinates.

use std::fmt;
use std::sync::Arc;

use highwater_protocol::messages::{GroupEngine, GroupState};
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeLabel, EncodeLabelSet, EncodeMetric, LabelSetEncoder,
};
use prometheus_client::metrics::gauge::ConstGauge;

use crate::telemetry::lag::{GroupLag, GroupLags};
use crate::telemetry::metrics::families::Families;

/// The groups that this broker coordinates.
#[derive(Debug, Clone, Default)]
pub(crate) struct GroupScrape {
    /// Numbers of groups; an engine and state may be there several times.
    pub(crate) groups: Vec<(GroupEngine, GroupState, usize)>,
    /// How far they are behind.
    pub(crate) lags: Arc<GroupLags>,
}

const ENGINES: [(GroupEngine, &str); 2] = [
    (GroupEngine::Consumer, "consumer"),
    (GroupEngine::Classic, "classic"),
];

const STATES: [(GroupState, &str); 4] = [
    (GroupState::Empty, "empty"),
    (GroupState::Assigning, "assigning"),
    (GroupState::Reconciling, "reconciling"),
    (GroupState::Stable, "stable"),
];

impl EncodeLabelSet for GroupLag {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> fmt::Result {
        ("group", &*self.group).encode(encoder.encode_label())?;
        ("topic", self.topic.as_str()).encode(encoder.encode_label())?;
        ("partition", self.partition.get()).encode(encoder.encode_label())
    }
}

impl GroupScrape {
    pub(super) fn encode(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        is_brief: bool,
    ) -> fmt::Result {
        let help = "Consumer groups that this broker coordinates";
        let mut family = encoder.gauges("groups", help)?;
        for (engine, engine_name) in ENGINES {
            for (state, state_name) in STATES {
                let counts = self.groups.iter();
                let counts = counts.filter(|count| (count.0, count.1) == (engine, state));
                let count: usize = counts.map(|(.., count)| count).sum();
                let labels = [("engine", engine_name), ("state", state_name)];
                ConstGauge::new(count as u64).encode(family.encode_family(&labels)?)?;
            }
        }
        let GroupLags {
            lags,
            idle,
            left_topics,
            left_out,
            queues,
            queues_left_out,
        } = &*self.lags;
        if !is_brief {
            super::queues::encode(queues, encoder)?;
        }
        let help = "Queues that are not in the metrics, because there are too many";
        encoder.gauge("queues_left_out", help, *queues_left_out)?;
        let help = "Offsets that a group has not handled";
        let mut family = encoder.gauges("group_lag_records", help)?;
        for lag in shown(lags, is_brief, |lag| lag.lag.records) {
            ConstGauge::new(lag.lag.records).encode(family.encode_family(lag)?)?;
        }
        let help = "For how long the next record of a group has been waiting";
        let mut family = encoder.gauges("group_lag_seconds", help)?;
        for lag in shown(lags, is_brief, |lag| lag.lag.time) {
            let seconds = lag.lag.time.as_secs_f64();
            ConstGauge::new(seconds).encode(family.encode_family(lag)?)?;
        }
        let help = "For how long a group has had neither a member nor a commit";
        let mut family = encoder.gauges("group_idle_seconds", help)?;
        for (group, time) in shown(idle, is_brief, |(_, time)| *time) {
            let labels = [("group", &**group)];
            ConstGauge::new(time.as_secs_f64()).encode(family.encode_family(&labels)?)?;
        }
        let help = "1 for a topic in which a group has offsets, while its members read only others";
        let mut family = encoder.gauges("group_topic_left", help)?;
        for (group, topic) in shown(left_topics, is_brief, |_| 1) {
            let labels = [("group", &**group), ("topic", topic.as_str())];
            ConstGauge::new(1u64).encode(family.encode_family(&labels)?)?;
        }
        let help = "Committed offsets whose lag is not in the metrics, because there are too many";
        encoder.gauge("group_lag_left_out", help, *left_out)
    }
}

/// All series, or in a brief scrape the one with the largest value: DescribeLoad reports no other.
fn shown<T, V: Ord>(all: &[T], is_brief: bool, value: impl Fn(&T) -> V) -> &[T] {
    if !is_brief {
        return all;
    }
    let largest = all.iter().max_by_key(|one| value(one));
    largest.map_or(all, std::slice::from_ref)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brief_metrics_scrape_exports_only_the_series_with_the_highest_value() {
        let all = [3, 9, 4];
        assert_eq!(shown(&all, false, |one| *one), all);
        assert_eq!(shown(&all, true, |one| *one), [9]);
        assert!(shown(&all[..0], true, |one| *one).is_empty());
    }
}
