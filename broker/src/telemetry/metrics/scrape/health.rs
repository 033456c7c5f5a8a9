//! The results of probes of links and disks that have reached this broker.
//!
//! A broker reports those of the others too, because the one that is ill may be unable to. Its own have series at all times,
//! and those of the others only while they are not sound, so that a healthy cluster has no series for each triple of brokers.

use std::collections::BTreeMap;
use std::fmt;

use highwater_cluster::liveness::health::{Condition, HealthView};
use highwater_protocol::ids::NodeId;
use highwater_transport::names;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;

use crate::telemetry::metrics::families::Families;

/// Another registered broker.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerScrape {
    /// The broker.
    pub(crate) node: NodeId,
    /// Whether it is fenced or shutting down.
    pub(crate) is_out: bool,
    /// Whether this broker has lately had a probe or a response from it.
    pub(crate) is_heard: bool,
}

/// See the module.
#[derive(Debug, Clone, Default)]
pub(crate) struct HealthScrape {
    disks: BTreeMap<NodeId, Condition>,
    /// By the broker that calls, and then the one that is called.
    links: BTreeMap<(NodeId, NodeId), Condition>,
    peers: Vec<PeerScrape>,
    failing_names: u64,
}

impl HealthScrape {
    /// What the broker `me` reports. The silence of a broker that is dead or stopped is no fault of its links.
    pub(crate) fn new(me: NodeId, view: &HealthView, peers: Vec<PeerScrape>) -> Self {
        let belongs_to_another = |node: NodeId| {
            let mut heard = peers.iter().filter(|other| other.is_heard);
            heard.any(|other| view.calls(other.node, node) != Condition::Down)
        };
        let may_run = |node: NodeId| {
            let peer = peers.iter().find(|peer| peer.node == node);
            node == me
                || peer
                    .is_some_and(|peer| !peer.is_out || peer.is_heard || belongs_to_another(node))
        };
        let own = peers.iter().map(|peer| ((me, peer.node), Condition::Sound));
        let troubled = view.troubled_calls().filter(|(_, to, _)| may_run(*to));
        let troubled = troubled.map(|(from, to, condition)| ((from, to), condition));
        let mut links: BTreeMap<_, _> = own.collect();
        links.extend(troubled);
        let mut disks = BTreeMap::from([(me, Condition::Sound)]);
        disks.extend(view.troubled_disks());
        Self {
            disks,
            links,
            peers,
            failing_names: names::failing().len() as u64,
        }
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let gauge = |condition: Condition| ConstGauge::new(u64::from(condition as u8));
        let help = "Condition of the disk of a broker: 0 sound, 1 works again and is avoided for a moment, 2 slow, 3 down";
        let mut family = encoder.gauges("disk_condition", help)?;
        for (node, condition) in &self.disks {
            let label = [("broker", node.get())];
            gauge(*condition).encode(family.encode_family(&label)?)?;
        }
        let help = "Condition of the calls of one broker to another: 0 sound, 1 works again and is avoided for a moment, 2 slow, 3 down";
        let mut family = encoder.gauges("link_condition", help)?;
        for ((from, to), condition) in &self.links {
            let labels = [("from", from.get()), ("to", to.get())];
            gauge(*condition).encode(family.encode_family(&labels)?)?;
        }
        let help = "Whether this broker has had a probe of another one, or its answer to a probe, in the last seconds";
        let mut family = encoder.gauges("peer_heard", help)?;
        for peer in &self.peers {
            let label = [("broker", peer.node.get())];
            ConstGauge::new(u64::from(peer.is_heard)).encode(family.encode_family(&label)?)?;
        }
        let help = "Host names in use whose latest look-up in DNS has failed or has taken more than a second";
        encoder.gauge("dns_failing_names", help, self.failing_names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The links that broker 1 reports as down. It hears broker 2, and the brokers `callers` get no response from broker 3.
    fn reported(callers: &[u32], is_out: bool, is_heard: bool) -> Vec<(u32, u32)> {
        let mut view = HealthView::default();
        for caller in callers {
            view.set_calls(NodeId::new(*caller), NodeId::new(3), Condition::Down);
        }
        let peer = |node, is_out, is_heard| PeerScrape {
            node: NodeId::new(node),
            is_out,
            is_heard,
        };
        let peers = vec![peer(2, false, true), peer(3, is_out, is_heard)];
        let mut links = HealthScrape::new(NodeId::new(1), &view, peers).links;
        assert!(links.len() >= 2, "its own links always have a series");
        links.retain(|_, condition| *condition == Condition::Down);
        let ends = links.into_keys();
        ends.map(|(from, to)| (from.get(), to.get())).collect()
    }

    #[test]
    fn metrics_do_not_report_a_dead_broker_as_a_network_failure_between_brokers() {
        assert!(reported(&[1, 2], true, false).is_empty(), "it is dead");
        assert_eq!(reported(&[1, 2], true, true), [(1, 3), (2, 3)]);
        assert_eq!(reported(&[1, 2], false, false), [(1, 3), (2, 3)]);
        assert_eq!(reported(&[1], true, false), [(1, 3)], "it answers broker 2");
    }
}
