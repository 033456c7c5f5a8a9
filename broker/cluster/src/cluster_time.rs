//! The cluster's time, by which brokers stamp and expire, so that one wrong wall clock does no harm.
//!
//! Each heartbeat carries the sender's wall clock. The controller answers with the lower and the upper median of the clocks
//! ([`HeardClocks`]). A broker carries both forward on its monotonic clock ([`ClusterClock`]), so a wall clock that is set
//! between two heartbeats is not used in between.
//!
//! Whatever expires uses the lower median. Whatever is stamped uses the upper one: a stamp from the past destroys data too,
//! because right clocks find it expired. With three clocks a wrong one is outvoted.

mod carried;
mod heard;
#[cfg(test)]
mod tests;

use highwater_protocol::ids::Timestamp;

pub use self::carried::{ClusterClock, Exchange, Stamper};
pub use self::heard::HeardClocks;
use crate::moment::Moment;

/// A broker stamps by its own clock while that is within this many ms of the cluster's time.
pub const TOLERANCE_MS: u64 = 2000;

/// A greater change of the lower median is a step, in ms. Nobody can know whether it was right before or is right now.
pub const STEP_MS: u64 = 60_000;

/// Time for which nothing is deleted because of a step, or of the gap before a start, in ms, so that operators can correct the
/// clocks.
pub const PAUSE_MS: u64 = 10 * 60 * 1000;

/// A wall clock as its distance from this machine's monotonic clock, in ms. It stays the same until the clock is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Reading(i64);

impl Reading {
    /// The clock that shows `wall` at `now`.
    fn of(wall: Timestamp, now: Moment) -> Self {
        Self(wall.millis().saturating_sub_unsigned(now.millis()))
    }

    /// What the clock shows at `now`.
    fn at(self, now: Moment) -> Timestamp {
        Timestamp::from_millis(self.0.saturating_add_unsigned(now.millis()))
    }

    fn is_within(self, millis: u64, other: Self) -> bool {
        self.0.abs_diff(other.0) <= millis
    }
}
