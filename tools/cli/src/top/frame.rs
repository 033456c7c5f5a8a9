//! The figures that `highwater top` shows for one moment.

use std::cmp::Reverse;
use std::collections::HashMap;

use clap::ValueEnum;
use highwater_client::{
    BalanceStatus, BrokerDescription, ClusterId, ClusterRates, LoadPeriod, NodeId, Timestamp,
    sum_current, sum_history, sum_topics,
};
use highwater_diagnosis::{ClusterSnapshot, Finding, Gap, Group, Part, State, findings, verdict};
use highwater_protocol::internal_topics::is_internal;
use serde::Serialize;

/// The order of topics and groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Order {
    // Topics by bytes per second, groups by their lag in time. No doc comments: they would lengthen --help.
    Rate,
    // Topics by bytes, groups by their lag in records.
    Size,
    Name,
}

/// The cluster at one moment.
#[derive(Debug, Serialize)]
pub(super) struct Frame {
    pub(super) at: Timestamp,
    pub(super) cluster_id: Option<ClusterId>,
    pub(super) state: State,
    pub(super) summary: String,
    pub(super) rates: Rates,
    /// Steps of 10 s, the oldest first.
    pub(super) history: Vec<Rates>,
    pub(super) brokers: Vec<BrokerRow>,
    pub(super) topics: Vec<TopicRow>,
    pub(super) groups: Vec<GroupRow>,
    pub(super) moves: Option<BalanceStatus>,
    pub(super) findings: Vec<Finding>,
    /// The parts that are missing, each with the reason.
    pub(super) missing: Vec<String>,
}

#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Rates {
    pub(super) end: Timestamp,
    pub(super) produced_bytes_per_second: u64,
    pub(super) produced_records_per_second: u64,
    pub(super) fetched_bytes_per_second: u64,
    pub(super) produce_p99_us: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct BrokerRow {
    pub(super) node_id: NodeId,
    pub(super) state: &'static str,
    pub(super) is_controller: bool,
    pub(super) rack: Option<String>,
    pub(super) leaders: u32,
    pub(super) replicas: u32,
    /// `None` if the broker has not responded.
    pub(super) current: Option<LoadPeriod>,
}

#[derive(Debug, Serialize)]
pub(super) struct TopicRow {
    pub(super) name: String,
    pub(super) partitions: u32,
    /// The partitions whose leaders have responded; only they count in `records` and `size_bytes`.
    pub(super) partitions_led: u32,
    pub(super) records: u64,
    pub(super) size_bytes: u64,
    pub(super) produced_bytes_per_second: u64,
    pub(super) produced_records_per_second: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct GroupRow {
    pub(super) name: String,
    pub(super) state: String,
    pub(super) members: u32,
    pub(super) topics: Vec<String>,
    pub(super) lag_records: Option<u64>,
    pub(super) lag_ms: Option<u64>,
    /// False if the lag is a lower bound.
    pub(super) is_lag_complete: bool,
}

impl Frame {
    pub(super) fn of(snapshot: &ClusterSnapshot) -> Self {
        let findings = findings(snapshot);
        let verdict = verdict(snapshot, &findings);
        let loads = || snapshot.readings().map(|(_, reading)| &reading.load);
        let described = snapshot.topics.iter().flatten();
        let sizes: HashMap<&str, u32> = described
            .map(|t| (&*t.name, t.partitions.len() as u32))
            .collect();
        let topics = sum_topics(loads()).into_iter();
        let topics = topics.filter(|(name, _)| !is_internal(name));
        let topics = topics.map(|(name, sum)| TopicRow {
            name: name.to_owned(),
            partitions: sizes.get(name).copied().unwrap_or(sum.leaders),
            partitions_led: sum.leaders,
            records: sum.records,
            size_bytes: sum.led_bytes,
            produced_bytes_per_second: sum.produced_bytes_per_second,
            produced_records_per_second: sum.produced_records_per_second,
        });
        let cluster = snapshot.cluster.as_ref().ok();
        let brokers = cluster.iter().flat_map(|cluster| &cluster.brokers);
        let groups = snapshot.groups.iter().flat_map(|groups| &groups.groups);
        Self {
            at: snapshot.at,
            cluster_id: cluster.map(|cluster| cluster.cluster_id),
            state: verdict.state,
            summary: verdict.sentence,
            rates: sum_current(loads()).into(),
            history: sum_history(loads()).into_iter().map(Into::into).collect(),
            brokers: brokers.map(|one| BrokerRow::of(one, snapshot)).collect(),
            topics: topics.collect(),
            groups: groups.map(GroupRow::of).collect(),
            moves: snapshot.moves.clone().ok(),
            findings,
            missing: missing(snapshot),
        }
    }

    /// A broker that stops or restarts takes its history with it. The graphs keep the sums that were shown before.
    pub(super) fn keep_history(&mut self, earlier: &Self) {
        let volume = |at: &Rates| (at.produced_bytes_per_second, at.fetched_bytes_per_second);
        for step in &mut self.history {
            let shown = earlier.history.iter().find(|shown| shown.end == step.end);
            if let Some(shown) = shown.filter(|shown| volume(shown) > volume(step)) {
                *step = *shown;
            }
        }
    }

    pub(super) fn sort(&mut self, order: Order) {
        // The later sorts are stable, so equal rows keep their places from frame to frame.
        self.topics.sort_by(|a, b| a.name.cmp(&b.name));
        self.groups.sort_by(|a, b| a.name.cmp(&b.name));
        match order {
            Order::Rate => {
                self.topics
                    .sort_by_key(|topic| Reverse(topic.produced_bytes_per_second));
                self.groups.sort_by_key(|group| Reverse(group.lag_ms));
            }
            Order::Size => {
                self.topics.sort_by_key(|topic| Reverse(topic.size_bytes));
                self.groups.sort_by_key(|group| Reverse(group.lag_records));
            }
            Order::Name => {}
        }
    }
}

fn missing(snapshot: &ClusterSnapshot) -> Vec<String> {
    fn gap<T>(part: &Part<T>) -> Option<&Gap> {
        part.as_ref()
            .err()
            .filter(|gap| !matches!(gap, Gap::NotRequested))
    }
    let parts = [
        ("brokers", gap(&snapshot.cluster)),
        ("groups", gap(&snapshot.groups)),
        ("moves", gap(&snapshot.moves)),
    ];
    let parts = parts.into_iter();
    let parts = parts.filter_map(|(part, gap)| Some(format!("{part}: {}", gap?)));
    let loads = snapshot.loads.iter();
    let loads = loads.filter_map(|(node, load)| Some(format!("broker {node}: {}", gap(load)?)));
    parts.chain(loads).collect()
}

impl From<ClusterRates> for Rates {
    fn from(rates: ClusterRates) -> Self {
        Self {
            end: rates.end,
            produced_bytes_per_second: rates.produced_bytes.ceil() as u64,
            produced_records_per_second: rates.produced_records.ceil() as u64,
            fetched_bytes_per_second: rates.fetched_bytes.ceil() as u64,
            produce_p99_us: rates.produce_p99_us,
        }
    }
}

impl BrokerRow {
    fn of(broker: &BrokerDescription, snapshot: &ClusterSnapshot) -> Self {
        let reading = snapshot.loads.get(&broker.node_id);
        let reading = reading.and_then(|reading| reading.as_ref().ok());
        let controller = snapshot.cluster.as_ref().ok();
        let controller = controller.and_then(|cluster| cluster.controller_id);
        Self {
            node_id: broker.node_id,
            state: match reading {
                None if !broker.fenced => "silent",
                Some(reading) if !broker.fenced && reading.is_cut_off() => "no lease",
                _ => crate::node::state(broker),
            },
            is_controller: controller == Some(broker.node_id),
            rack: broker.rack.clone(),
            leaders: broker.leaders,
            replicas: broker.replicas,
            current: reading.map(|reading| reading.load.current.clone()),
        }
    }
}

impl GroupRow {
    fn of(group: &Group) -> Self {
        let lag = group.lag();
        Self {
            name: group.name.clone(),
            state: format!("{:?}", group.state).to_lowercase(),
            members: group.members,
            topics: group.topics().into_iter().map(str::to_owned).collect(),
            is_lag_complete: lag.is_some_and(|lag| lag.is_complete),
            lag_records: lag.as_ref().map(|lag| lag.records),
            lag_ms: lag.map(|lag| lag.time.as_millis() as u64),
        }
    }
}
