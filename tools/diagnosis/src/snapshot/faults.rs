//! The links and disks that do not work, as the brokers assess them, and the signs that a broker runs.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::{
    Admin, BrokerEpoch, BrokerLoad, ClusterDescription, LoadQuery, MetricValue, NodeId,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::PartCondition;

use super::{ClusterSnapshot, Gap};

/// A link takes at least this long to count as down, in ms. So such a report about a younger process concerns its predecessor.
const LINK_DOWN_MIN_MS: u64 = 2000;

/// The links and disks that are not sound.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Faults {
    /// By the broker that calls, and then the one that is called.
    pub links: BTreeMap<(NodeId, NodeId), PartCondition>,
    /// By broker.
    pub disks: BTreeMap<NodeId, PartCondition>,
}

impl Faults {
    /// The condition of a broker's disk.
    #[must_use]
    pub fn disk(&self, node: NodeId) -> PartCondition {
        let condition = self.disks.get(&node);
        condition.copied().unwrap_or(PartCondition::Sound)
    }

    /// The links that begin or end at a broker, each as the broker that calls and the one that is called.
    pub fn links_of(&self, node: NodeId) -> impl Iterator<Item = (NodeId, NodeId, PartCondition)> {
        let links = self.links.iter();
        let links = links.map(|((from, to), condition)| (*from, *to, *condition));
        links.filter(move |(from, to, _)| *from == node || *to == node)
    }
}

impl ClusterSnapshot {
    /// The links and disks that are not sound. What a broker says about itself is the latest, so what others have heard
    /// from it counts only if it has not responded. A broker that shows no sign of life has no faulty links: it is down.
    #[must_use]
    pub fn faults(&self) -> Faults {
        let mut faults = Faults::default();
        for load in self.responses() {
            let counts =
                |evaluator: NodeId| evaluator == load.node_id || !self.has_responded(evaluator);
            for (series, condition) in troubled(load, "disk_condition") {
                if let Some(node) = label(series, "broker").filter(|node| counts(*node)) {
                    let known = faults.disks.entry(node).or_insert(condition);
                    *known = condition.max(*known);
                }
            }
            for (series, condition) in troubled(load, "link_condition") {
                let ends = label(series, "from").zip(label(series, "to"));
                if let Some(ends) = ends.filter(|(from, _)| counts(*from)) {
                    let known = faults.links.entry(ends).or_insert(condition);
                    *known = condition.max(*known);
                }
            }
        }
        // A broker takes a fenced one of which it hears nothing for dead, and reports no link to it. But that one has responded.
        for load in self.responses() {
            let unheard = load.metric("peer_heard").filter(|one| one.number() == 0.0);
            for other in unheard.filter_map(|series| label(series, "broker")) {
                if faults.links.get(&(other, load.node_id)) == Some(&PartCondition::Down) {
                    faults
                        .links
                        .insert((load.node_id, other), PartCondition::Down);
                }
            }
        }
        let is_new = |node: NodeId| {
            let mut all = self.responses();
            all.any(|load| load.node_id == node && load.uptime_ms < LINK_DOWN_MIN_MS)
        };
        let links = &mut faults.links;
        links.retain(|(_, to), _| self.shows_life(*to) && !is_new(*to));
        faults
    }

    /// Whether a broker has responded, or another one has heard from it in the last seconds. It may be fenced all the same.
    #[must_use]
    pub fn shows_life(&self, node: NodeId) -> bool {
        let mut heard = self.responses().flat_map(|load| load.metric("peer_heard"));
        self.has_responded(node)
            || heard.any(|series| series.number() > 0.0 && label(series, "broker") == Some(node))
    }

    /// Whether a broker has reported its load, whether it serves clients or not.
    pub(crate) fn has_responded(&self, node: NodeId) -> bool {
        self.responses().any(|load| load.node_id == node)
    }

    fn responses(&self) -> impl Iterator<Item = &BrokerLoad> {
        let active = self.readings().map(|(_, reading)| &reading.load);
        active.chain(&self.inactive)
    }
}

/// Asks the brokers that clients are not told about, and returns the responses, and the errors of those that are starting.
pub(super) async fn ask_inactive(
    admin: &Admin,
    cluster: &ClusterDescription,
    active: &[NodeId],
    within: Duration,
) -> (Vec<BrokerLoad>, Vec<(NodeId, Gap)>) {
    let mut others = cluster.clone();
    let brokers = &mut others.brokers;
    brokers.retain(|one| one.broker_epoch != BrokerEpoch::ZERO && !active.contains(&one.node_id));
    let query = LoadQuery::new().metrics();
    let (mut loads, mut errors) = (Vec::new(), Vec::new());
    for (node, load) in admin.describe_loads(&others, &query, within).await {
        match load {
            // Another broker may have taken over the address of a dead one.
            Ok(load) if load.node_id == node => loads.push(load),
            Err(error) if error.broker_code() == Some(ErrorCode::Busy) => {
                errors.push((node, Gap::from(error)));
            }
            Ok(_) | Err(_) => {}
        }
    }
    (loads, errors)
}

/// The series of a metric whose value is a condition, unless that is sound.
fn troubled<'a>(
    load: &'a BrokerLoad,
    name: &'a str,
) -> impl Iterator<Item = (&'a MetricValue, PartCondition)> {
    load.metric(name).filter_map(|series| {
        let condition = match series.number() as u8 {
            0 => return None,
            1 => PartCondition::Held,
            2 => PartCondition::Slow,
            _ => PartCondition::Down,
        };
        Some((series, condition))
    })
}

/// The broker that a label names.
fn label(series: &MetricValue, name: &str) -> Option<NodeId> {
    let mut labels = series.labels.split(',').filter_map(|l| l.split_once('='));
    let (_, value) = labels.find(|(key, _)| *key == name)?;
    value.trim_matches('"').parse().ok()
}
