//! The measurement of one part, which is a disk or the calls to one other broker.
//!
//! A gauge counts the rounds of its own broker, and not only time. So a broker that has stood still accuses nobody.

use highwater_protocol::messages::PartHealth;

use super::Condition;
use crate::liveness::timers::{HOLD_ROUNDS_MAX, HOLD_ROUNDS_MIN, PROBATION_HOLDS, SLOW_ROUNDS};
use crate::moment::Moment;
use crate::mutant::{Mutant, mutate};

/// The usual latency is the median of this many rounds.
const WINDOW_ROUNDS: usize = 6;

/// A part is slow if it takes this many times as long as it did before, and as the other parts do.
const SLOW_FACTOR: u64 = 10;

/// A part that has failed works again only below this many times the latency of the others. A link that loses packets
/// would otherwise pass for one that has recovered, between any two of its stalls.
const RECOVERED_FACTOR: u64 = 3;

/// A part that is quicker than this is never slow.
pub(super) const SLOW_MIN_MS: u64 = 100;

/// A disk that works syncs one byte within this time, so one that has been far slower since its broker started is slow too.
const DISK_BEST_MS: u64 = 25;

/// The same for a link. No distance explains ten times as much, and such a link would soon bring no peer lease in time.
const LINK_BEST_MS: u64 = 50;

/// See the module.
#[derive(Debug, Clone)]
pub(super) struct Gauge {
    /// When the first probe since the last response was sent.
    waits_since: Option<Moment>,
    /// The length of that wait at the latest round, in ms, and the rounds that have begun in it.
    waited_ms: u64,
    missed: u64,
    /// Whether a response has come since the last check result.
    has_answered: bool,
    last_ms: u64,
    best_ms: u64,
    window_ms: [u64; WINDOW_ROUNDS],
    /// The rounds in a row in which the part was slow.
    slow_rounds: u64,
    /// `None` while the part is sound.
    trouble: Option<Condition>,
    hold_rounds: u64,
    /// The rounds in a row without a fault.
    good_rounds: u64,
}

impl Default for Gauge {
    fn default() -> Self {
        Self {
            waits_since: None,
            waited_ms: 0,
            missed: 0,
            has_answered: false,
            last_ms: 0,
            best_ms: LINK_BEST_MS,
            window_ms: [0; WINDOW_ROUNDS],
            slow_rounds: 0,
            trouble: None,
            hold_rounds: 0,
            good_rounds: 0,
        }
    }
}

impl Gauge {
    /// The gauge of a disk. The default is that of a link.
    pub(super) fn of_disk() -> Self {
        Self {
            best_ms: DISK_BEST_MS,
            ..Self::default()
        }
    }

    /// A probe is sent.
    pub(super) fn on_probe(&mut self, sent: Moment) {
        self.waits_since.get_or_insert(sent);
    }

    /// A probe was answered after this time.
    pub(super) fn on_response(&mut self, took_ms: u64) {
        (self.waits_since, self.waited_ms, self.missed) = (None, 0, 0);
        self.has_answered = true;
        self.last_ms = took_ms;
        self.best_ms = self.best_ms.min(took_ms);
    }

    /// A round begins: takes its sample.
    pub(super) fn on_round(&mut self, now: Moment) {
        if let Some(since) = self.waits_since {
            self.waited_ms = now.millis_since(since);
            self.missed += 1;
        }
        self.window_ms.rotate_left(1);
        self.window_ms[WINDOW_ROUNDS - 1] = self.waited_ms.max(self.last_ms);
    }

    /// The rounds that have begun since the first probe without a response.
    pub(super) const fn missed(&self) -> u64 {
        self.missed
    }

    /// For how long the present probe has had no response, in ms.
    pub(super) const fn waited_ms(&self) -> u64 {
        self.waited_ms
    }

    /// The low estimate of the latency, by which this part is accused.
    fn usual_ms(&self) -> u64 {
        let mut sorted = self.window_ms;
        sorted.sort_unstable();
        sorted[(WINDOW_ROUNDS - 1) / 2]
    }

    /// The high estimate of the latency, with which other parts are compared.
    pub(super) fn latency_ms(&self) -> u64 {
        self.usual_ms().max(self.last_ms).max(self.waited_ms)
    }

    /// Whether the part is far slower than it has been. A distant broker, which has always been slow, is not.
    fn is_slower(&self) -> bool {
        self.is_stall(self.usual_ms())
    }

    fn is_stall(&self, latency_ms: u64) -> bool {
        latency_ms > SLOW_MIN_MS.max(self.best_ms * SLOW_FACTOR)
    }

    /// Ends a round. `others_ms` is the latency of comparable parts, if they show that slowness would be this part's own.
    pub(super) fn evaluate(&mut self, is_down: bool, others_ms: Option<u64>) {
        // The parts that this one is compared with may fall silent too, and that is no recovery.
        let is_down = is_down || (self.trouble == Some(Condition::Down) && !self.has_answered);
        self.has_answered = false;
        let exceeds = |factor: u64| {
            self.is_slower()
                && others_ms.is_some_and(|ms| self.usual_ms() > ms.saturating_mul(factor))
        };
        let is_unrecovered = self.trouble.is_some() && exceeds(RECOVERED_FACTOR);
        self.slow_rounds = if exceeds(SLOW_FACTOR) {
            self.slow_rounds + 1
        } else {
            0
        };
        let is_slow = is_unrecovered || self.slow_rounds >= SLOW_ROUNDS;
        if !is_down && !is_slow {
            self.good_rounds += 1;
            let is_held = self.good_rounds <= self.hold_rounds;
            // The hold counts from now, but the part is not said to work again while it has stalled lately. A link that loses
            // packets has quick rounds, and the parts that a disk is compared with have slow ones.
            let has_stalled = self.window_ms.iter().any(|ms| self.is_stall(*ms));
            let condition = match self.trouble {
                Some(Condition::Slow) if has_stalled => Condition::Slow,
                _ => Condition::Held,
            };
            self.trouble = mutate!(is_held, NothingIsHeld => false).then_some(condition);
            return;
        }
        if self.trouble.is_none() {
            let is_relapse = self.good_rounds <= self.hold_rounds * (1 + PROBATION_HOLDS);
            let doubled = if is_relapse { self.hold_rounds * 2 } else { 0 };
            self.hold_rounds = doubled.clamp(HOLD_ROUNDS_MIN, HOLD_ROUNDS_MAX);
        }
        self.good_rounds = 0;
        self.trouble = Some(if is_down {
            Condition::Down
        } else {
            Condition::Slow
        });
    }

    /// The check result of the latest round.
    pub(super) fn condition(&self) -> Condition {
        self.trouble.unwrap_or(Condition::Sound)
    }

    /// What the other brokers are told.
    pub(super) fn health(&self) -> PartHealth {
        PartHealth {
            condition: self.condition(),
            latency_ms: u32::try_from(self.latency_ms()).unwrap_or(u32::MAX),
            is_slower: self.is_slower(),
        }
    }
}
