//! The policy of the active controller: which brokers are alive, and what the controller does on its own initiative.
//!
//! ```text
//! heartbeat -> on_heartbeat -> nothing changes:   respond
//!                           -> something changes: turn: decide_heartbeat -> applied -> respond_to_heartbeat
//! tick      -> turn: on_tick -> applied -> turn: on_tick -> ... until there is no next step
//! ```
//!
//! A *turn* means that one decision is made at a time, on an image with every earlier one. [`on_tick`] and all
//! functions called `decide_...` need one. Only [`on_heartbeat`] does not: heartbeats must not wait for slow
//! changes. While a decision is being computed, a [`FastPath`] answers those that change nothing.
//!
//! The state here is never written to the metadata log. It starts empty in each term, except for the incarnations that
//! are known to be dead and the nodes that have recently lost their votes.
//!
//! [`on_tick`]: ActiveController::on_tick
//! [`on_heartbeat`]: ActiveController::on_heartbeat

mod copies;
mod deaths;
mod disks;
mod empty_isr;
mod fast_path;
mod healthy_sets;
mod heartbeats;
mod joint_fencing;
mod moves;
mod newcomers;
mod periodic_work;
mod presence;
mod regular;
mod rest;
mod shares;
mod silence;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_protocol::ids::{BrokerEpoch, IncarnationId, NodeId, TopicId};

use crate::controller::broker_registry::BrokerRegistry;
use crate::controller::safe_mode::SafeMode;
use crate::controller::{ControllerError, registered_broker};
use crate::liveness::health::HealthView;
use crate::liveness::timers::Timers;
use crate::metadata::image::ClusterImage;
use crate::placement::balance::BalancePlan;
use crate::placement::healing::HealingSettings;
use crate::placement::node_loads::{NodeLoad, NodeLoads};
use crate::placement::reassignment::MovesBegun;

pub use empty_isr::{Awaited, Compared, Grounds, LogQuestion, log_questions};
pub use fast_path::FastPath;
pub use heartbeats::HeartbeatDecision;
pub use periodic_work::{Event, Tick, Ticked};
pub use shares::{AddedBrokers, Shares};
pub use silence::{Inquired, Suspicion};

/// What a decision is based on.
#[derive(Debug, Clone, Copy)]
pub struct Situation<'a> {
    /// The term in which this node may decide. `None`: another node leads the metadata quorum, or `image` may
    /// lack a change whose outcome is unknown.
    pub term: Option<u64>,
    /// The metadata. Must be taken after `term`, so that it has everything of earlier terms.
    pub image: &'a ClusterImage,
    /// Position in the metadata log up to which `image` is applied.
    pub index: u64,
    /// The time; ms of a monotonic clock that also counts while the machine is suspended.
    pub now_ms: u64,
}

impl Situation<'_> {
    /// A broker epoch higher than all earlier ones: the lowest position that the next entry of the metadata log can
    /// have.
    #[must_use]
    pub const fn next_epoch(&self) -> BrokerEpoch {
        BrokerEpoch::new(self.index + 1)
    }
}

/// The settings of the policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PolicySettings {
    /// A broker is fenced after this time without a heartbeat, in ms.
    pub session_ms: u64,
    /// Wanted number of voters of the metadata quorum.
    pub voters: usize,
    /// What is rebuilt, and how fast.
    pub healing: HealingSettings,
    /// Whether balancing starts when there is a broker without replicas.
    pub balance_on_add: bool,
    /// Replicas move off a disk that is fuller than this; `None`: they do not.
    pub balance_disk_percent: Option<u32>,
    /// Interval at which leaderships return to the preferred leaders, in ms; `None`: never.
    pub leader_balance_ms: Option<u64>,
    /// `min.insync.replicas` of topics without one of their own; `None`: `auto`.
    pub isr_min_default: Option<u16>,
}

/// Decides while this node leads the metadata quorum.
#[derive(Debug, Clone)]
pub struct ActiveController {
    me: NodeId,
    incarnation: IncarnationId,
    settings: PolicySettings,
    /// The term that `memory` belongs to; 0: none yet.
    term: u64,
    memory: Memory,
    dead: deaths::Deaths,
    votes: voters::Votes,
    /// The links and disks of the cluster, as this broker has last seen them.
    health: HealthView,
}

/// What the controller knows and remembers in one term.
#[derive(Debug, Clone)]
struct Memory {
    /// The sessions of the brokers.
    registry: BrokerRegistry,

    claims: copies::Claims,
    /// The brokers that are no longer grantors, but may have granted peer leases lately.
    departures: silence::Departures,
    /// The nodes whose next process waits to register until the last one is fenced.
    replaced: BTreeSet<NodeId>,
    /// When the last round of periodic work began. Only sessions that had expired by then count as ended: that round has made sure
    /// that this process was not suspended.
    round_began_ms: u64,
    /// Since when the fencing of failed brokers waits for others that are overdue.
    deferred_since_ms: Option<u64>,
    /// The partitions that wait for the log of an eligible replica.
    waits: empty_isr::Waits,
    /// The leaders that are being replaced for lack of a healthy set.
    healthy_sets: healthy_sets::HealthySets,
    /// The reports about disks, and the moves off those that fill.
    disks: disks::DiskMemory,
    /// The reasons for the moves under way.
    begun: MovesBegun,
    /// The balancing plan that is being carried out, in waves.
    balancing: Option<Arc<BalancePlan>>,
    safe_mode: SafeMode,
    /// Since when each broker has been active without a break.
    active_since: BTreeMap<NodeId, u64>,
    /// Since when each broker has been fenced and silent.
    absent_since: BTreeMap<NodeId, u64>,
    newcomers: newcomers::Newcomers,
    /// Time of the last search for brokers without replicas.
    empty_looked_at_ms: u64,
    /// Why healing was paused at the last tick.
    healing_paused: Option<String>,
    /// Whether a broker was absent at the last tick.
    has_absent: bool,
    leaders_balanced_ms: u64,
    rest: rest::Rest,
    regular: regular::Regular,
}

impl Memory {
    fn new(registry: BrokerRegistry, now_ms: u64, session_ms: u64) -> Self {
        Self {
            registry,
            claims: copies::Claims::default(),
            departures: silence::Departures::default(),
            replaced: BTreeSet::new(),
            round_began_ms: now_ms,
            deferred_since_ms: None,
            waits: empty_isr::Waits::new(),
            healthy_sets: healthy_sets::HealthySets::default(),
            disks: disks::DiskMemory::default(),
            begun: MovesBegun::new(),
            balancing: None,
            safe_mode: SafeMode::at_activation(now_ms, session_ms),
            active_since: BTreeMap::new(),
            absent_since: BTreeMap::new(),
            newcomers: newcomers::Newcomers::default(),
            empty_looked_at_ms: 0,
            healing_paused: None,
            has_absent: false,
            leaders_balanced_ms: now_ms,
            rest: rest::Rest::default(),
            regular: regular::Regular::default(),
        }
    }
}

impl ActiveController {
    /// The policy of the process `incarnation` on node `me`, before its first term.
    #[must_use]
    pub fn new(me: NodeId, incarnation: IncarnationId, settings: PolicySettings) -> Self {
        Self {
            me,
            incarnation,
            settings,
            term: 0,
            memory: Memory::new(BrokerRegistry::default(), 0, settings.session_ms),
            dead: deaths::Deaths::default(),
            votes: voters::Votes::default(),
            health: HealthView::default(),
        }
    }

    /// Takes other settings, because those of a broker have changed. No lease outlasts a shorter session: that is in force only
    /// when no broker has a longer one, and a lease never exceeds the broker's own.
    pub const fn configure(&mut self, settings: PolicySettings) {
        self.settings = settings;
    }

    const fn timers(&self) -> Timers {
        Timers::of(self.settings.session_ms)
    }

    /// Makes sure that this node may decide, and that nothing is remembered from an earlier term: other
    /// controllers may have decided since.
    fn enter(&mut self, now: &Situation<'_>) -> Result<(), ControllerError> {
        match now.term {
            Some(term) if term == self.term => Ok(()),
            Some(term) if term > self.term => {
                self.activate(term, now);
                Ok(())
            }
            _ => Err(ControllerError::NotActive),
        }
    }

    /// Begins a turn. No other decision is in flight, and the image has the outcome of each.
    fn take_turn(&mut self, now: &Situation<'_>) -> Result<(), ControllerError> {
        self.enter(now)?;
        self.memory.registry.nothing_in_flight();
        let session_ms = self.settings.session_ms;
        self.memory.departures.observe(now, session_ms);
        Ok(())
    }

    fn activate(&mut self, term: u64, now: &Situation<'_>) {
        let mut registry = BrokerRegistry::default();
        registry.activate(now.image, self.me, self.incarnation, now.now_ms);
        for (node, epoch) in self.dead.incarnations() {
            if registered_broker(now.image, node, epoch).is_ok() {
                registry.ended(node);
            }
        }
        self.term = term;
        self.memory = Memory::new(registry, now.now_ms, self.settings.session_ms);
        self.memory.departures = silence::Departures::at_activation(now);
    }

    /// The sessions of the brokers.
    #[must_use]
    pub const fn registry(&self) -> &BrokerRegistry {
        &self.memory.registry
    }

    /// Why no replica is moved for now; `None` if moves are allowed.
    #[must_use]
    pub fn safe_mode_reason(&self) -> Option<String> {
        self.memory.safe_mode.reason()
    }

    /// A topic is about to become `synced`; see [`BrokerRegistry::becomes_synced`].
    pub fn becomes_synced(&mut self, topic: TopicId) {
        self.memory.registry.becomes_synced(topic);
    }

    /// The loads of the brokers, as far as they are known.
    fn loads(&self, now: &Situation<'_>) -> NodeLoads {
        let load = |node: NodeId| {
            let last = self.memory.registry.vitals(node);
            NodeLoad {
                log_bytes: last.map_or(0, |vitals| vitals.log_bytes),
                disk_free_bytes: last.and_then(|vitals| vitals.disk_free_bytes).unwrap_or(0),
                disk_total_bytes: last.and_then(|vitals| vitals.disk_total_bytes).unwrap_or(0),
                silent_ms: self.memory.registry.silent_ms(node, now.now_ms),
                absent_since_ms: self.memory.absent_since.get(&node).copied(),
                disk: self.disk_report(now, node).cloned(),
                space_until_relief: None,
                arrivals: self.memory.disks.arrivals_at(node),
            }
        };
        let brokers = now.image.brokers();
        brokers.map(|(node, _)| (node, load(node))).collect()
    }
}

#[cfg(test)]
mod tests;
