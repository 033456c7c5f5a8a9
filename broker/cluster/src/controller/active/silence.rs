//! Early fencing: a silent broker is fenced before its session ends if its grantors have given it up.
//!
//! ```text
//! suspects -> ask each grantor (crate::liveness::peer_lease) -> turn: decide_silence
//! ```
//!
//! Two things can renew the broker's lease, and the turn rules out both: a heartbeat, and enough grants of peer leases. Those could come
//! from grantors that have not given it up, and from brokers that are no longer grantors. No step depends on how long a
//! message, the turn or the commit takes.
//!
//! The turn counts the *missing* brokers, which might still grant a peer lease, and needs fewer of them than the lease needs grants:
//!
//! - An active broker is missing unless it has said yes under its present broker epoch. One that has restarted has forgotten its
//!   bans.
//! - A broker that stopped being active less than a session ago is missing too. It may have been fenced early without knowing it.
//!
//! So the suspect has no lease when its fencing is committed. The peer leases that a grantor granted before its yes have run out, and its
//! ban outlasts the suspect's lease from heartbeats. A broker that becomes active after the turn applies the fencing before it may
//! grant a peer lease.
//!
//! An early fencing does not end the session. The broker may only have paused, so a copy of its directory must not take its place
//! yet. Removals of nodes, healing, safe mode and handovers also still go by the session.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::NodeId;

use super::joint_fencing::loses_candidates;
use super::presence::{Standing, standing_of};
use super::{ActiveController, Situation};
use crate::controller::{ControllerError, Decision, fence_brokers, registered_broker};
use crate::liveness::health::Condition;
use crate::liveness::peer_lease::{GRANTORS_MIN, Incarnation, grantors_of, grants_needed};
use crate::liveness::timers::quiet_grantor_ms;
use crate::mutant::{Mutant, mutate};

/// A silent broker, and the question about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Suspicion {
    /// The broker.
    pub subject: Incarnation,
    /// The brokers to ask, the controller's own first if it is one of them. The fencing needs a yes from so many that the rest
    /// could not hold the subject's lease.
    pub grantors: Vec<Incarnation>,
    /// The controller's position in the metadata log.
    pub index: u64,
    /// The controller's failover timeout.
    pub timeout_ms: u64,
    /// A time before the first grantor is asked.
    requested_ms: u64,
}

/// A suspicion, and the grantors that have said yes, each with the epoch that its response names.
pub type Inquired = (Suspicion, Vec<Incarnation>);

/// The brokers that could grant a suspect a peer lease at one moment.
#[derive(Debug)]
struct Panel {
    /// All other active brokers, the controller's own first.
    grantors: Vec<Incarnation>,
    /// The nodes that have left the active brokers lately.
    former: BTreeSet<NodeId>,
    /// How many of the grantors may go on granting peer leases too, without the suspect getting a lease from that.
    spare: usize,
}

impl Panel {
    /// The brokers that may still grant a peer lease after these responses; `None` if they could hold a lease. A response binds only the
    /// process that gave it: the next one knows nothing of the ban.
    fn missing(self, agreed: &[Incarnation]) -> Option<BTreeSet<NodeId>> {
        let others = self.grantors.iter().filter(|one| !agreed.contains(one));
        let missing: BTreeSet<NodeId> = others.map(|(node, _)| *node).collect();
        mutate!(OneGrantorSuffices => if missing.len() < self.grantors.len() {
            return Some(self.former);
        });
        (missing.len() <= self.spare).then(|| &missing | &self.former)
    }
}

/// The nodes that have left the set of active brokers within the last session. They are not asked, but one that was fenced
/// early may not know it, and grant peer leases until its session ends.
#[derive(Debug, Clone, Default)]
pub(super) struct Departures {
    /// The active brokers at the last turn.
    active: BTreeSet<NodeId>,
    /// For each node that has left and is not back: the time of the first turn without it.
    left_ms: BTreeMap<NodeId, u64>,
}

impl Departures {
    /// A new controller does not know when a broker has left, so it assumes that each has just done so.
    pub(super) fn at_activation(now: &Situation<'_>) -> Self {
        let mut departures = Self::default();
        for (node, broker) in now.image.brokers() {
            if broker.is_active() {
                departures.active.insert(node);
            } else if broker.registration.is_some() {
                departures.left_ms.insert(node, now.now_ms);
            }
        }
        departures
    }

    /// At the start of every turn. Brokers join and leave the set only in turns, so none is missed.
    pub(super) fn observe(&mut self, now: &Situation<'_>, session_ms: u64) {
        let active = now.image.brokers().filter(|(_, one)| one.is_active());
        let active: BTreeSet<NodeId> = active.map(|(node, _)| node).collect();
        let missing = self.active.difference(&active);
        self.left_ms.extend(missing.map(|node| (*node, now.now_ms)));
        self.left_ms.retain(|node, left_ms| {
            !active.contains(node) && now.now_ms.saturating_sub(*left_ms) < session_ms
        });
        self.active = active;
    }

    /// The nodes other than `subject` that are not active, and have left within the last `period_ms`. One that no turn has
    /// noted yet has just left.
    fn recent(&self, now: &Situation<'_>, subject: NodeId, period_ms: u64) -> BTreeSet<NodeId> {
        let is_recent = |left_ms: u64| now.now_ms.saturating_sub(left_ms) < period_ms;
        let noted = self.left_ms.iter().filter(|(_, ms)| is_recent(**ms));
        let nodes = self.active.iter().chain(noted.map(|(node, _)| node));
        let others = nodes.copied().filter(|node| *node != subject);
        let has_left = |node: &NodeId| standing_of(now, *node) != Standing::Active;
        others.filter(has_left).collect()
    }
}

impl ActiveController {
    /// The unfenced brokers without a heartbeat for the failover timeout `timeout_ms`. Needs no turn. A broker that could
    /// not be fenced whatever its grantors say is left out, so that they do not stop granting it peer leases in vain.
    pub fn suspects(&mut self, now: &Situation<'_>, timeout_ms: u64) -> Vec<Suspicion> {
        if self.enter(now).is_err() {
            return Vec::new();
        }
        let registry = &self.memory.registry;
        let suspicion = |node: NodeId| {
            Some(Suspicion {
                subject: (node, now.image.broker(node)?.epoch()?),
                grantors: self.to_ask(now, self.panel(now, node)?, timeout_ms),
                index: now.index,
                timeout_ms,
                requested_ms: now.now_ms,
            })
        };
        let silent = registry.expired(now.image, now.now_ms, timeout_ms);
        silent
            .into_iter()
            .filter(|node| *node != self.me && !registry.is_being_fenced(*node))
            .filter_map(suspicion)
            .collect()
    }

    /// Fences the suspects that are still silent and that enough of their present grantors have given up, all in one
    /// decision. In a turn. The reply names them.
    ///
    /// # Errors
    /// [`ControllerError::NotActive`].
    pub fn decide_silence(
        &mut self,
        now: &Situation<'_>,
        responses: &[Inquired],
    ) -> Result<Decision<BTreeSet<NodeId>>, ControllerError> {
        self.take_turn(now)?;
        let (mut given_up, mut unheard) = (BTreeSet::new(), BTreeSet::new());
        for (suspicion, agreed) in responses {
            let (node, _) = suspicion.subject;
            let panel = self.panel(now, node);
            if let Some(missing) = panel.and_then(|panel| panel.missing(agreed))
                && self.is_still_silent(now, suspicion)
            {
                given_up.insert(node);
                unheard.extend(missing);
            }
        }
        // The brokers that have not answered may have failed too, and must then leave the ISRs together with these.
        if loses_candidates(now.image, &given_up, &(&unheard - &given_up)) {
            return Ok(Decision::nothing(BTreeSet::new()));
        }
        for node in &given_up {
            self.memory.registry.fencing_early(*node);
        }
        Ok(Decision::new(fence_brokers(now.image, &given_up), given_up))
    }

    /// The grantors of a broker; `None` if they are too few, or if brokers that have left lately could give it a lease.
    fn panel(&self, now: &Situation<'_>, subject: NodeId) -> Option<Panel> {
        let period_ms = self.settings.session_ms;
        let former = self.memory.departures.recent(now, subject, period_ms);
        let mut grantors: Vec<Incarnation> = grantors_of(now.image, subject).collect();
        grantors.sort_by_key(|(node, _)| *node != self.me);
        // The subject's metadata may be old, so it may count fewer brokers. But it has never pinged one that it does not know,
        // nor is it introduced to that one, which therefore neither says yes nor grants it a peer lease. That does not hold for a removed
        // node, so those are not counted.
        let is_known = |node: &&NodeId| now.image.broker(**node).is_some();
        let brokers = 1 + grantors.len() + former.iter().filter(is_known).count();
        let spare = grants_needed(brokers).checked_sub(former.len() + 1)?;
        (grantors.len() >= GRANTORS_MIN).then_some(Panel {
            grantors,
            former,
            spare,
        })
    }

    /// The grantors to ask. Those that would probably not answer are left out, if the fencing can do without them.
    fn to_ask(&self, now: &Situation<'_>, panel: Panel, timeout_ms: u64) -> Vec<Incarnation> {
        let is_absent = |node: &NodeId| {
            let silent_ms = self.memory.registry.silent_ms(*node, now.now_ms);
            let is_quiet = silent_ms.is_none_or(|ms| ms > quiet_grantor_ms(timeout_ms));
            *node != self.me && (is_quiet || self.health.link(self.me, *node) >= Condition::Slow)
        };
        let nodes = panel.grantors.iter().map(|(node, _)| *node);
        let absent: BTreeSet<NodeId> = nodes.filter(is_absent).collect();
        let asks_all = absent.len() > panel.spare;
        let mut to_ask = panel.grantors;
        to_ask.retain(|(node, _)| asks_all || !absent.contains(node));
        to_ask
    }

    /// Whether the same incarnation is unfenced, and has sent no heartbeat since a timeout before the question. Silence up
    /// to now would not do: the bans of the grantors outlast only a session that began before the question.
    fn is_still_silent(&self, now: &Situation<'_>, suspicion: &Suspicion) -> bool {
        let (node, epoch) = suspicion.subject;
        let registry = &self.memory.registry;
        let silent = registry.expired(now.image, suspicion.requested_ms, suspicion.timeout_ms);
        registered_broker(now.image, node, epoch).is_ok_and(|broker| !broker.fenced)
            && silent.contains(&node)
    }
}
