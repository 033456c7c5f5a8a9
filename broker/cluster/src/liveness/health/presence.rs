//! Whether a broker still presents itself as a working member of the cluster.
//!
//! A broker is *behind* while it has not applied a position of the metadata log that the response to a heartbeat has named. It
//! gets no lease then, but its heartbeats and pings would keep it from being fenced. So it falls silent, and the controller
//! fences it like a broker that has died. That needs no further rule of safety, because silence is possible at any time.
//!
//! A broker whose heartbeats are not answered stops only its pings, and only if the fault seems to be its own. Probes always go on.
//!
//! A broker with outdated metadata would send clients to the wrong brokers. So it names no leaders, and does not name itself as a
//! coordinator or as the controller. It still names the other brokers, so that clients can ask those.

use highwater_protocol::messages::BrokerHeartbeatResponse;

use super::{Fitness, Outlook};
use crate::liveness::lease::LeaseState;
use crate::liveness::timers::Timers;
use crate::moment::Moment;
use crate::mutant::{Mutant, mutate};

/// The state of a broker on which its [`Stance`] depends.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// The position in the metadata log up to which it has given up leaderships.
    pub applied: u64,
    /// The position of the metadata that clients are told, which may be behind `applied`.
    pub published: u64,
    /// Its lease.
    pub lease: &'a LeaseState,
    /// The health of the cluster.
    pub outlook: &'a Outlook,
}

/// How a broker presents itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stance {
    /// Whether it sends heartbeats.
    pub sends_heartbeats: bool,
    /// Whether it pings its grantors, and answers their pings as a living broker.
    pub sends_pings: bool,
    /// Whether its metadata is recent enough to tell clients the leaders and the coordinators.
    pub guides_clients: bool,
}

/// How well a broker keeps up with the controller. It guides clients only while it is `Current`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Nothing shows that its metadata is outdated.
    Current,
    /// At the last decision, it had neither a lease nor a recent response.
    Unanswered,
    /// It has been behind for too long. The awaited position is old by the time it is applied, so only a later response can tell
    /// that the metadata is recent again.
    Outdated,
    /// It sends neither heartbeats nor pings until it has applied the awaited position, and is then `Outdated`.
    Silent,
}

/// See the module.
#[derive(Debug, Clone)]
pub struct Presence {
    timers: Timers,
    /// The first position that a response has named and that is not applied, with the time of that response.
    awaited: Option<(u64, Moment)>,
    /// The time of the last response, and whether it said that the broker is fenced.
    answered: Option<(Moment, bool)>,
    state: State,
    /// The broker guides no client until it has published this position: that of the response that made it `Current` again.
    missed: u64,
}

impl Presence {
    /// The presence of a broker with this session timeout, before its first heartbeat.
    #[must_use]
    pub fn new(session_ms: u64) -> Self {
        Self {
            timers: Timers::of(session_ms),
            awaited: None,
            answered: None,
            state: State::Current,
            missed: 0,
        }
    }

    /// A heartbeat was answered. `applied` is that of [`Facts`].
    pub fn on_response(&mut self, response: &BrokerHeartbeatResponse, applied: u64, now: Moment) {
        self.on_applied(applied);
        self.answered = Some((now, response.fenced));
        if self.awaited.is_none() && self.state != State::Current {
            self.state = State::Current;
            self.missed = response.metadata_index;
        }
        if applied < response.metadata_index {
            self.awaited.get_or_insert((response.metadata_index, now));
        }
    }

    /// Decides how the broker presents itself now.
    pub fn stance(&mut self, facts: Facts<'_>, now: Moment) -> Stance {
        self.on_applied(facts.applied);
        let unanswered_ms = self.answered.map_or(0, |(at, _)| now.millis_since(at));
        self.state = self.next_state(facts, unanswered_ms, now);
        let is_silent = self.state == State::Silent;
        // Its heartbeats go on, and hold its lease again as soon as they reach a controller.
        let is_cut_off =
            facts.outlook.fitness == Fitness::Unfit && unanswered_ms >= self.timers.cut_off_ms();
        // The controller will fence it anyway.
        let is_shut_out = facts.outlook.is_shut_out && unanswered_ms >= self.timers.shut_out_ms();
        let is_recent = self.state == State::Current && facts.published >= self.missed;
        Stance {
            sends_heartbeats: !is_silent,
            sends_pings: !is_silent && !is_cut_off && !is_shut_out,
            guides_clients: mutate!(is_recent, LostBrokerGuidesClients => true),
        }
    }

    fn next_state(&self, facts: Facts<'_>, unanswered_ms: u64, now: Moment) -> State {
        let behind_ms = self.awaited.map_or(0, |(_, since)| now.millis_since(since));
        let is_fenced = self.answered.is_none_or(|(_, is_fenced)| is_fenced);
        let is_behind = behind_ms >= self.timers.outdated_ms();
        // A healthy broker that is behind may only be busy, as all others are. It waits until it serves nobody anyway.
        let is_useless = if facts.outlook.is_ill {
            behind_ms >= self.timers.behind_while_ill_ms()
        } else {
            is_behind && now >= facts.lease.session_end()
        };
        let falls_silent = mutate!(is_useless && !is_fenced, BehindBrokerStays => false);
        if self.state == State::Silent || falls_silent {
            State::Silent
        } else if self.state == State::Outdated || is_behind {
            State::Outdated
        } else if unanswered_ms >= self.timers.outdated_ms() && now >= facts.lease.valid_until() {
            State::Unanswered
        } else {
            State::Current
        }
    }

    fn on_applied(&mut self, applied: u64) {
        let reached = self.awaited.take_if(|(index, _)| applied >= *index);
        if reached.is_some() && self.state == State::Silent {
            self.state = State::Outdated;
        }
    }
}
