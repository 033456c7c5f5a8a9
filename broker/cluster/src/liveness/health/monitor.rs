//! One broker's probes of its disk and of all other brokers, and its check results about them.
//!
//! A check result always rests on a comparison: what is equally slow everywhere is nobody's fault. Calls and responses both carry
//! all measurements of their sender, so a broker knows those of another one if either of them can call the other.
//!
//! Probes are padded, so that a link which loses only large packets counts as down. With the defaults that costs about 20 KB/s for
//! each pair of brokers, so the traffic grows with the square of the cluster's size.

use std::collections::BTreeMap;

use bytes::Bytes;
use highwater_protocol::ids::{IncarnationId, NodeId};
use highwater_protocol::messages::{LinkHealth, PartHealth, Probe};

use super::gauge::{Gauge, SLOW_MIN_MS};
use super::throughput::{Completed, Throughput};
use super::{Condition, HealthView};
use crate::liveness::timers::{FRESH_ROUNDS, ROUNDS_PER_PROBE_TIMEOUT, Timers};
use crate::metadata::image::ClusterImage;
use crate::moment::Moment;
use crate::mutant::{Mutant, mutate};

/// Every probe is larger than a packet of Ethernet.
const PADDING_BYTES: usize = 1600;

/// Some are larger than a jumbo frame. If all were, they would cost noticeable money between zones.
pub const PADDING_BYTES_MAX: usize = 9216;

/// The small probes between two large ones.
const SMALL_PROBES: u64 = 7;

/// A part is down only if it has been silent for this many times the latency of the disks.
const DOWN_FACTOR: u64 = 3;

static ZEROS: [u8; PADDING_BYTES_MAX] = [0; PADDING_BYTES_MAX];

/// What to do in a round.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Round {
    /// The calls to make. Each ends in [`Monitor::on_response`] or [`Monitor::on_failure`], or is given up after the probe timeout.
    pub probes: Vec<(NodeId, Probe)>,
    /// Whether to write and sync a file, which ends in [`Monitor::on_synced`].
    pub syncs: bool,
}

/// See the module.
#[derive(Debug, Clone)]
pub struct Monitor {
    me: NodeId,
    incarnation: IncarnationId,
    pause_ms: u64,
    round: u64,
    disk: Gauge,
    throughput: Throughput,
    is_syncing: bool,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug, Clone, Default)]
struct Peer {
    link: Gauge,
    /// The round of the call that is under way.
    called_in: Option<u64>,
    /// The small probes that were answered since the last large one.
    small_probes: u64,
    /// Its latest probe, and the round of this broker in which that arrived.
    heard: Option<(Probe, u64)>,
    /// The round in which its present process was first heard.
    met_in: Option<u64>,
}

impl Peer {
    fn fresh(&self, round: u64) -> Option<&Probe> {
        let (probe, heard_in) = self.heard.as_ref()?;
        (round - heard_in <= FRESH_ROUNDS).then_some(probe)
    }

    /// What it has measured of its calls to `node`.
    fn link_to(&self, node: NodeId, round: u64) -> Option<&PartHealth> {
        let mut links = self.fresh(round)?.links.iter();
        Some(&links.find(|link| link.to == node)?.health)
    }
}

impl Monitor {
    /// The monitor of the process `incarnation` on the node `me`, with this session timeout.
    #[must_use]
    pub fn new(me: NodeId, incarnation: IncarnationId, session_ms: u64) -> Self {
        Self {
            me,
            incarnation,
            pause_ms: Timers::of(session_ms).round_ms(),
            round: 0,
            disk: Gauge::of_disk(),
            throughput: Throughput::default(),
            is_syncing: false,
            peers: BTreeMap::new(),
        }
    }

    /// The pause between two rounds, in ms.
    #[must_use]
    pub const fn pause_ms(&self) -> u64 {
        self.pause_ms
    }

    /// Takes the work that the disk has completed so far. The caller gives it before each round, or never: the disk then never
    /// counts as busy.
    pub fn on_disk_work(&mut self, total: Completed, now: Moment) {
        self.throughput.on_round(total, now);
    }

    /// For how long the disk has been busy since the start, in ms.
    #[must_use]
    pub const fn disk_busy_ms(&self) -> u64 {
        self.throughput.busy_ms()
    }

    /// Begins a round, and renews the check results. `due` is when it should have begun: its calls count from then, so that a
    /// broker that gets too little CPU time sees itself as slow as the others see it.
    pub fn on_round(&mut self, image: &ClusterImage, due: Moment, now: Moment) -> Round {
        self.round += 1;
        self.follow(image);
        self.disk.on_round(now);
        for peer in self.peers.values_mut() {
            peer.link.on_round(now);
        }
        self.evaluate_disk();
        self.evaluate_links(now.millis_since(due) > SLOW_MIN_MS);

        let mut round = Round {
            probes: Vec::new(),
            syncs: !std::mem::replace(&mut self.is_syncing, true),
        };
        self.disk.on_probe(now);
        let probe = self.probe(0);
        for (node, peer) in &mut self.peers {
            let is_given_up = |called_in: u64| self.round - called_in >= ROUNDS_PER_PROBE_TIMEOUT;
            if peer.called_in.is_none_or(is_given_up) {
                peer.called_in = Some(self.round);
                peer.link.on_probe(due);
                // A link that is down gets only large probes, so one that loses those does not seem to recover.
                let is_down = peer.link.condition() == Condition::Down;
                let bytes = if is_down || peer.small_probes >= SMALL_PROBES {
                    PADDING_BYTES_MAX
                } else {
                    PADDING_BYTES
                };
                let padding = padding(bytes);
                round.probes.push((
                    *node,
                    Probe {
                        padding,
                        ..probe.clone()
                    },
                ));
            }
        }
        round
    }

    /// Takes the call of another broker, and returns the response.
    pub fn on_probe(&mut self, from: NodeId, probe: Probe) -> Probe {
        let padding_bytes = probe.padding.len();
        // First, so that a new process is not told the check result about its predecessor.
        self.hear(from, probe);
        self.probe(padding_bytes)
    }

    /// A call was answered. `due` is that of its round.
    pub fn on_response(&mut self, from: NodeId, response: Probe, due: Moment, now: Moment) {
        let is_large = response.padding.len() >= PADDING_BYTES_MAX;
        self.hear(from, response);
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.called_in = None;
            peer.small_probes = if is_large { 0 } else { peer.small_probes + 1 };
            peer.link.on_response(now.millis_since(due));
        }
    }

    /// A call has failed. The next round repeats it.
    pub fn on_failure(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.called_in = None;
        }
    }

    /// The sync has ended after this time. An error counts as a response: the logs deal with a disk that fails.
    pub fn on_synced(&mut self, took_ms: u64) {
        self.is_syncing = false;
        self.disk.on_response(took_ms);
    }

    /// Whether this broker has lately had a call or a response of that one, which therefore runs.
    #[must_use]
    pub fn hears(&self, node: NodeId) -> bool {
        let peer = self.peers.get(&node);
        peer.is_some_and(|peer| peer.fresh(self.round).is_some())
    }

    /// The check results of this broker, and of those that it hears.
    #[must_use]
    pub fn view(&self) -> HealthView {
        let mut view = HealthView::default();
        view.set_disk(self.me, self.disk.condition());
        for (node, peer) in &self.peers {
            view.set_calls(self.me, *node, peer.link.condition());
            if let Some(probe) = peer.fresh(self.round) {
                view.set_disk(*node, probe.disk.condition);
                for link in probe
                    .links
                    .iter()
                    .filter(|link| !self.has_just_met(link.to))
                {
                    view.set_calls(*node, link.to, link.health.condition);
                }
            }
        }
        view
    }

    /// Whether the process of a broker is too new for a check result, so that those of others are about its predecessor.
    fn has_just_met(&self, node: NodeId) -> bool {
        let met_in = self.peers.get(&node).and_then(|peer| peer.met_in);
        met_in.is_some_and(|round| self.round - round < ROUNDS_PER_PROBE_TIMEOUT)
    }

    fn probe(&self, padding_bytes: usize) -> Probe {
        let link = |(node, peer): (&NodeId, &Peer)| LinkHealth {
            to: *node,
            health: peer.link.health(),
        };
        Probe {
            incarnation: self.incarnation,
            round: self.round,
            disk: self.disk.health(),
            links: self.peers.iter().map(link).collect(),
            padding: padding(padding_bytes),
        }
    }

    /// Probes all registered brokers, fenced ones too.
    fn follow(&mut self, image: &ClusterImage) {
        let mut before = std::mem::take(&mut self.peers);
        for (node, broker) in image.brokers() {
            if node != self.me && broker.registration.is_some() {
                self.peers
                    .insert(node, before.remove(&node).unwrap_or_default());
            }
        }
    }

    fn hear(&mut self, from: NodeId, mut probe: Probe) {
        let Some(peer) = self.peers.get_mut(&from) else {
            return;
        };
        match &peer.heard {
            Some((known, _)) if known.incarnation == probe.incarnation => {
                if probe.round < known.round {
                    return;
                }
            }
            // A broker that was not running is not held, and it may have moved to another distance.
            _ => {
                *peer = Peer {
                    met_in: Some(self.round),
                    ..Peer::default()
                }
            }
        }
        // The padding is a slice of the receive buffer.
        probe.padding = Bytes::new();
        peer.heard = Some((probe, self.round));
    }

    /// The latencies of the other brokers' disks, the quickest first. A broker of which nothing is heard for a moment may
    /// be waiting for its disk.
    fn other_disks_ms(&self) -> Vec<u64> {
        let latency_ms = |peer: &Peer| {
            let reported_ms = u64::from(peer.fresh(self.round)?.disk.latency_ms);
            // A broker that calls in every round was last heard in the one before this.
            let unheard_rounds = (self.round - peer.heard.as_ref()?.1).saturating_sub(1);
            let unheard_ms = unheard_rounds * self.pause_ms();
            Some(reported_ms.max(peer.link.waited_ms().min(unheard_ms)))
        };
        let mut latencies: Vec<u64> = self.peers.values().filter_map(latency_ms).collect();
        latencies.sort_unstable();
        latencies
    }

    fn evaluate_disk(&mut self) {
        // The probe waits behind this broker's own work, which would only fill the disk of a successor instead.
        if self.throughput.is_busy() {
            self.disk.evaluate(false, None);
            return;
        }
        let others = self.other_disks_ms();
        let median_ms = others.get(others.len() / 2).copied().map(compared);
        let is_down = self.disk.missed() >= ROUNDS_PER_PROBE_TIMEOUT
            && self.disk.waited_ms() >= median_ms.unwrap_or(0) * DOWN_FACTOR;
        self.disk.evaluate(is_down, median_ms);
    }

    /// `is_late`: this broker has waited for the CPU, and needs no other to confirm that its calls are slow.
    fn evaluate_links(&mut self, is_late: bool) {
        let (me, round) = (self.me, self.round);
        let quickest_ms = compared(self.quickest_link_ms());
        // A broker that another one cannot call must evaluate its other links without delay, or it would blame that one alone.
        let is_accused = self.peers.values().any(|peer| {
            let back = peer.link_to(me, round);
            back.is_some_and(|back| back.condition == Condition::Down)
        });
        // Probes are answered by threads that also append, and so may wait for a disk. If this broker's is slow, so may
        // theirs be, unless the comparison has shown that they are not.
        let silence_min_ms = match self.disk.condition() {
            Condition::Sound | Condition::Held if !is_accused => {
                compared(self.disk.latency_ms()) * DOWN_FACTOR
            }
            _ => 0,
        };
        // Brokers that fail together are found in one round, so that they leave the ISRs together.
        let is_next = |peer: &Peer| peer.link.missed() == ROUNDS_PER_PROBE_TIMEOUT - 1;
        let missed_min = ROUNDS_PER_PROBE_TIMEOUT + u64::from(self.peers.values().any(is_next));
        for peer in self.peers.values_mut() {
            let link = &peer.link;
            let is_down = link.missed() >= missed_min && link.waited_ms() >= silence_min_ms;
            // A broker that is only busy is slow to answer, but gets quick responses to its own calls.
            let is_mutual = is_late || peer.link_to(me, round).is_some_and(|back| back.is_slower);
            peer.link
                .evaluate(is_down, is_mutual.then_some(quickest_ms));
        }
    }

    /// The latency of the best link in the cluster, in its slower direction.
    fn quickest_link_ms(&self) -> u64 {
        let mut links: BTreeMap<(NodeId, NodeId), u64> = BTreeMap::new();
        let mut note = |from: NodeId, to: NodeId, latency_ms: u64| {
            let known = links.entry((from.min(to), from.max(to))).or_default();
            *known = latency_ms.max(*known);
        };
        for (node, peer) in &self.peers {
            note(self.me, *node, peer.link.latency_ms());
            for link in peer.fresh(self.round).iter().flat_map(|probe| &probe.links) {
                note(*node, link.to, link.health.latency_ms.into());
            }
        }
        links.into_values().min().unwrap_or(0)
    }
}

/// The latency of another part, as the measure of this one.
fn compared(latency_ms: u64) -> u64 {
    mutate!(latency_ms, SlownessIsNotCompared => 0)
}

fn padding(bytes: usize) -> Bytes {
    Bytes::from_static(&ZEROS[..bytes.min(PADDING_BYTES_MAX)])
}
