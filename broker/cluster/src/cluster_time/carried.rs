//! The broker's side: the medians from the controller, carried forward on the monotonic clock.
//!
//! While the controller waits for more clocks, the broker stamps and releases by the last time that it got from several. A broker
//! that starts alone waits a moment for a second clock, and then uses its own.

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::ClockMedians;

use super::{PAUSE_MS, Reading, STEP_MS, TOLERANCE_MS};
use crate::liveness::lease::lease_ms;
use crate::moment::Moment;
use crate::mutant::{Mutant, mutate};

/// Longest time for which a broker that has just started does without a lease until a second clock is heard, in ms.
const SECOND_CLOCK_MS: u64 = 2000;

/// A heartbeat and its response, as the broker saw them.
#[derive(Debug, Clone)]
pub struct Exchange {
    /// When the heartbeat was sent.
    pub sent: Moment,
    /// When the response arrived.
    pub received: Moment,
    /// The broker's own wall clock at `received`.
    pub own: Timestamp,
    /// The session timeout of the response, in ms.
    pub session_ms: u64,
    /// The medians of the response.
    pub medians: ClockMedians,
}

/// All that stamping needs. It fits into one atomic number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamper(Reading);

impl Stamper {
    /// Stamps by the broker's own clock, because no other is known.
    pub const OWN: Self = Self(Reading(i64::MIN));

    /// The time to stamp. `own` is the broker's wall clock at `now`.
    #[must_use]
    pub fn stamp(self, now: Moment, own: Timestamp) -> Timestamp {
        let is_right = self == Self::OWN || self.0.is_within(TOLERANCE_MS, Reading::of(own, now));
        if mutate!(is_right, StampsByOwnClock => true) {
            own
        } else {
            self.0.at(now)
        }
    }

    /// The number for [`Self::from_bits`].
    #[must_use]
    pub const fn to_bits(self) -> i64 {
        self.0.0
    }

    /// From the number of [`Self::to_bits`].
    #[must_use]
    pub const fn from_bits(bits: i64) -> Self {
        Self(Reading(bits))
    }
}

/// The time of several clocks. It is kept for as long as there is no better one.
#[derive(Debug, Clone, Copy)]
struct Common {
    /// What waits is released by it.
    earlier: Reading,
    /// The time to stamp.
    later: Reading,
    /// The controller was waiting for no other clock.
    is_complete: bool,
}

impl Common {
    /// Of two medians that are more than a step apart, the one that goes on with the time on which the clocks had agreed.
    /// So with two clocks, the one that was set is outvoted by the past.
    fn continued_by(self, lower: Reading, upper: Reading) -> Option<Reading> {
        if lower.is_within(STEP_MS, upper) || !self.earlier.is_within(STEP_MS, self.later) {
            return None;
        }
        let has_stayed = |before: Reading, after| before.is_within(STEP_MS / 2, after);
        match (
            has_stayed(self.earlier, lower),
            has_stayed(self.later, upper),
        ) {
            (true, false) => Some(lower),
            (false, true) => Some(upper),
            _ => None,
        }
    }
}

/// The last complete lower median.
#[derive(Debug, Clone, Copy)]
struct Lower {
    reading: Reading,
    /// Something may be deleted by it before this time, which is the end of the lease of its heartbeat.
    valid_until: Moment,
}

/// What a broker knows of the cluster's time. By default it stamps by its own clock, and nothing is deleted by age.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClusterClock {
    /// `None`: only the broker's own clock is known.
    common: Option<Common>,
    lower: Option<Lower>,
    /// The end of the pause after a step.
    paused_until: Moment,
    first_response: Option<Moment>,
}

impl ClusterClock {
    /// Takes the response to a heartbeat, before it renews the lease. Returns the step of the lower median in ms, if it has
    /// made one.
    pub fn on_response(&mut self, exchange: &Exchange) -> Option<i64> {
        let (sent, received) = (exchange.sent, exchange.received);
        let valid_until = sent.plus_millis(lease_ms(exchange.session_ms));
        if valid_until <= received {
            // The broker may have stood still with the response in its socket.
            return None;
        }
        self.first_response.get_or_insert(received);
        let medians = &exchange.medians;
        let lower = Reading::of(medians.lower, received);
        if medians.clocks > 1 {
            self.take_common(exchange, medians);
        } else if medians.is_complete {
            self.common = None;
        }
        if !medians.is_complete {
            return None;
        }
        let before = self.lower.replace(Lower {
            reading: lower,
            valid_until,
        });
        let before = before?.reading;
        if before.is_within(STEP_MS, lower) {
            return None;
        }
        self.paused_until = received.plus_millis(PAUSE_MS);
        Some(lower.0.saturating_sub(before.0))
    }

    fn take_common(&mut self, exchange: &Exchange, medians: &ClockMedians) {
        if !medians.is_complete && self.common.is_some_and(|known| known.is_complete) {
            return;
        }
        let lower = Reading::of(medians.lower, exchange.received);
        let upper = Reading::of(medians.upper, exchange.received);
        let continued = self
            .common
            .and_then(|known| known.continued_by(lower, upper));
        // The controller answered at some time of the round trip. Within that span, the own clock is the best guess.
        let least = continued.unwrap_or(upper);
        let round_trip_ms = exchange.received.millis_since(exchange.sent);
        let most = Reading(least.0.saturating_add_unsigned(round_trip_ms));
        self.common = Some(Common {
            earlier: continued.unwrap_or(lower),
            later: Reading::of(exchange.own, exchange.received).clamp(least, most),
            is_complete: medians.is_complete,
        });
    }

    /// Whether the broker should do without a lease for now: it has just started, the controller has heard no clock but its
    /// own, and another is likely to be heard in a moment.
    #[must_use]
    pub fn awaits_second_clock(&self, now: Moment) -> bool {
        let is_early = |first: Moment| now.millis_since(first) < SECOND_CLOCK_MS;
        self.common.is_none() && self.lower.is_none() && self.first_response.is_some_and(is_early)
    }

    /// Whether the broker's clock has been compared with another one, or there is none to wait for.
    #[must_use]
    pub fn is_checked(&self, now: Moment) -> bool {
        self.first_response.is_some() && !self.awaits_second_clock(now)
    }

    /// How to stamp until the next response.
    #[must_use]
    pub fn stamper(&self) -> Stamper {
        self.common
            .map_or(Stamper::OWN, |common| Stamper(common.later))
    }

    /// The time of expiry. `own` is the broker's wall clock at `now`.
    #[must_use]
    pub fn expiry(&self, now: Moment, own: Timestamp) -> ExpiryTime {
        mutate!(ExpiresByOwnClock => return ExpiryTime::exact(own));
        let due = self.common.map_or(own, |common| common.earlier.at(now));
        let is_valid = |lower: &Lower| self.paused_until <= now && now < lower.valid_until;
        let ages_until = self
            .lower
            .filter(is_valid)
            .map(|lower| lower.reading.at(now));
        ExpiryTime::new(self.stamper().stamp(now, own), due, ages_until)
            .with_ages_up_to(self.age_ms_max(now))
    }

    /// A broker cannot tell the time for which it was down from a step of the clocks. So for a pause after its start, it believes
    /// only the time that it has seen pass, and as much more as is no step.
    fn age_ms_max(&self, now: Moment) -> i64 {
        let seen_ms = self
            .first_response
            .map_or(0, |first| now.millis_since(first));
        if seen_ms < PAUSE_MS {
            (seen_ms + STEP_MS).cast_signed()
        } else {
            i64::MAX
        }
    }

    /// The time of expiry of a single broker whose heartbeat is answered at this moment.
    #[cfg(feature = "testing")]
    pub fn alone_at(&mut self, now: Moment, own: Timestamp) -> ExpiryTime {
        self.on_response(&Exchange {
            sent: now,
            received: now,
            own,
            session_ms: 6000,
            medians: ClockMedians {
                lower: own,
                upper: own,
                clocks: 1,
                is_complete: true,
            },
        });
        self.expiry(now, own)
    }
}
