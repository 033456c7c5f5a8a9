//! The cluster's time, by which brokers stamp and expire, so that one wrong wall clock does no harm.
//!
//! Each heartbeat carries the sender's wall clock. The controller answers with the lower and the upper median of the clocks
//! ([`HeardClocks`]). A broker carries both forward on its monotonic clock ([`ClusterClock`]), so a wall clock that is set between
//! two heartbeats is not used in between.
//!
//! # Which time is used for what
//!
//! - The *time to stamp* is the upper median, or the broker's own clock if that is within 2 s of it. A stamp from the past destroys
//!   data too, because right clocks find it expired. It is also the measure for `message.timestamp.after.max.ms`.
//! - The *time that releases* is the lower median. It ends waits, such as the delays of jobs and the local retention of tiered
//!   records. It is also the measure for `message.timestamp.before.max.ms`.
//! - The *time that deletes* is the lower median too, but is suspended while it is in doubt. It is used for retention, for the
//!   removal of tombstones and markers, and for the expiry of producers, committed offsets and transactional ids.
//! - The machine's own clock is used for certificates, tokens, the signatures of S3 requests, the audit log and the scrubber.
//!
//! # When nothing is deleted by age
//!
//! Retention by size and the compaction of keys go on, but the time that deletes is suspended in these cases:
//!
//! - The broker has had no *complete* medians for longer than a lease lasts. They are complete once the controller has heard every
//!   active broker.
//! - The controller hears only one clock, and another broker has been away for less than `heal.after`.
//! - The lower median has jumped by more than 60 s within the last 10 minutes. The pause lets operators correct the clocks.
//!
//! A broker cannot tell the time for which it was down from such a jump. So in its first 10 minutes, nothing counts as older than
//! the time since its start plus 60 s. This needs no stored state, so it holds however often a broker starts with a wrong clock.
//!
//! # What a wrong clock can do
//!
//! With three or more clocks, the wrong one is outvoted. A single broker follows its clock, and deletes by it from 10 minutes after
//! a jump or a start. So does a cluster in which most clocks are wrong. With two clocks nothing is deleted early, but these effects
//! remain:
//!
//! - A clock that is behind stops expiry.
//! - A broker that has seen the two clocks agree stamps and releases by the one that has not jumped. But if a virtual machine is
//!   frozen together with its monotonic clock, its broker takes the other clock for the one that has jumped.
//! - A broker that has never seen them agree cannot tell which is wrong. If the wrong clock is ahead, it stamps in the future. If
//!   it is behind, it holds back jobs whose header names the time at which they are due.
//!
//! A queue stores the end of a job's wait as a point in time. While one median is right, that never shortens the wait, but the job
//! may stay late by the error of the clock after the clock is corrected.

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
