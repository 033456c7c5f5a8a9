//! The lease: the time until which this broker may answer clients for the partitions that it leads.
//!
//! The controller gives a broker's partitions to others only after the broker's session has ended. The lease of
//! an old leader ends before that (`broker/coordination/src/lease.rs` has the rule), and no reader gets stale data from
//! the old leader.
//!
//! The lease is checked **after** the read or the append and before the answer: a process that is suspended
//! between an earlier check and the read would answer with stale data when it resumes. Followers are served
//! without a lease, because epochs fence their fetches.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_coordination::lease::LeaseChange;
use highwater_coordination::moment::Moment;
use rustix::time::{ClockId, clock_gettime};

/// A time in ms since the machine was started. The clock goes on while the machine is suspended, because a
/// lease must expire in a machine that sleeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BootTime(u64);

impl BootTime {
    /// The current time.
    pub(crate) fn now() -> Self {
        let now = clock_gettime(ClockId::Boottime);
        let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
        let millis = u64::try_from(now.tv_nsec / 1_000_000).unwrap_or_default();
        Self(seconds.saturating_mul(1000).saturating_add(millis))
    }

    /// The time since then.
    pub(crate) fn elapsed(self) -> Duration {
        Duration::from_millis(Self::now().0.saturating_sub(self.0))
    }

    /// Converts the time for decisions about replication.
    pub(crate) const fn moment(self) -> Moment {
        Moment::from_millis(self.0)
    }
}

/// The current time, for decisions about replication.
pub(crate) fn now() -> Moment {
    BootTime::now().moment()
}

/// The lease of a broker.
#[derive(Debug)]
pub(crate) struct Lease {
    /// The lease is valid before this time, in ms of [`BootTime`].
    valid_until: AtomicU64,
}

impl Lease {
    /// A broker without a lease.
    pub(crate) const fn none() -> Self {
        Self {
            valid_until: AtomicU64::new(0),
        }
    }

    /// A lease that never ends.
    #[cfg(test)]
    pub(crate) const fn always() -> Self {
        Self {
            valid_until: AtomicU64::new(u64::MAX),
        }
    }

    /// Applies the answer to a heartbeat. A late answer never shortens the lease.
    pub(crate) fn change(&self, change: LeaseChange) {
        match change {
            LeaseChange::None => {}
            LeaseChange::End => self.end(),
            LeaseChange::ValidUntil(until) => {
                self.valid_until.fetch_max(until.millis(), Ordering::AcqRel);
            }
        }
    }

    /// Ends the lease: the broker was fenced, or gives up its session.
    pub(crate) fn end(&self) {
        self.valid_until.store(0, Ordering::Release);
    }

    /// How long the lease remains valid without a renewal: zero if it has ended, `None` if it never ends.
    pub(crate) fn left(&self) -> Option<Duration> {
        let until = self.valid_until.load(Ordering::Acquire);
        (until != u64::MAX).then(|| Duration::from_millis(until.saturating_sub(BootTime::now().0)))
    }

    /// Whether clients may be answered now.
    pub(crate) fn is_valid(&self) -> bool {
        match self.valid_until.load(Ordering::Acquire) {
            0 => false,
            u64::MAX => true,
            until => BootTime::now().0 < until,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_ends_by_itself_and_is_not_shortened_by_a_late_answer() {
        let lease = Lease::none();
        assert!(!lease.is_valid());
        let until = |ms| LeaseChange::ValidUntil(Moment::from_millis(ms));
        let now = now().millis();
        assert_eq!(lease.left(), Some(Duration::ZERO));
        lease.change(until(now + 3_600_000));
        assert!(lease.is_valid());
        let left = lease.left().unwrap();
        assert!(left > Duration::from_secs(3000) && left <= Duration::from_secs(3600));
        lease.change(until(now));
        assert!(lease.is_valid(), "a late answer takes nothing away");
        lease.end();
        assert!(!lease.is_valid());
        assert_eq!(lease.left(), Some(Duration::ZERO));
        lease.change(until(now));
        assert!(!lease.is_valid(), "that moment has passed");
        assert!(Lease::always().is_valid());
        assert_eq!(Lease::always().left(), None);
    }
}
