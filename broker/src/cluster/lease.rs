//! The lease: the time until which this broker may answer clients for the partitions that it leads.
//!
//! The controller gives a broker's partitions to others only after the broker's session has ended. The lease of
//! an old leader ends before that (`broker/cluster/src/liveness/lease.rs` has the rule), and no reader gets stale data from
//! the old leader.
//!
//! The lease is checked **after** the read or the append and before the response: a process that is suspended
//! between an earlier check and the read would answer with stale data when it resumes. Followers are served
//! without a lease, because epochs fence their fetches.
//!
//! A watched broker also needs a recent grant. Without one its lease *lapses* before the session ends. A stall of a second is
//! enough for that, and mostly nobody is fenced. So a lapse stops responses at once, but what is costly to undo waits for
//! [`Lease::regained`] or [`Lease::loss`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_cluster::liveness::lease::{LeaseChange, LeaseState};
use highwater_cluster::liveness::peer_lease::ROUNDS_PER_TIMEOUT;
use highwater_cluster::moment::Moment;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::resources::clock::since_boot;
use crate::telemetry::metrics::ReplicationCounters;

/// A time in ms since the machine was started. The clock goes on while the machine is suspended, because a
/// lease must expire in a machine that sleeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BootTime(u64);

impl BootTime {
    /// The current time.
    pub(crate) fn now() -> Self {
        Self(since_boot().millis())
    }

    /// The inverse of [`Self::moment`].
    pub(super) const fn at(moment: Moment) -> Self {
        Self(moment.millis())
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

/// Why a broker has no lease, and cannot expect it back in a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// It is fenced, or its heartbeats were not answered for a session.
    Session,
    /// It has seen its lease lapse for a whole failover timeout.
    CutOff,
}

/// The lease of a broker.
#[derive(Debug)]
pub(crate) struct Lease {
    /// The lease is valid before this time, in ms of [`BootTime`]. Written only while `parts` is locked.
    valid_until: AtomicU64,
    parts: Mutex<Parts>,
    changed: Notify,
    /// The failover timeout, if there is one.
    timeout_ms: Option<u64>,
    counters: Arc<ReplicationCounters>,
}

#[derive(Debug, Default)]
struct Parts {
    state: LeaseState,
    /// During a lapse: the rounds of pings that have begun in it. Not a time, so that a stall of this broker counts once.
    lapse_rounds: Option<u64>,
}

impl Lease {
    /// No lease yet, for a broker with this failover timeout.
    pub(crate) fn new(timeout_ms: Option<u64>, counters: Arc<ReplicationCounters>) -> Self {
        Self {
            valid_until: AtomicU64::new(0),
            parts: Mutex::default(),
            changed: Notify::new(),
            timeout_ms,
            counters,
        }
    }

    /// Applies the response to a heartbeat. A late response never shortens the lease.
    pub(crate) fn change(&self, change: LeaseChange) {
        self.update(|state| state.change(change));
    }

    /// Ends the lease: the broker was fenced, or gives up its session. No grant revives it.
    pub(crate) fn end(&self) {
        self.change(LeaseChange::End);
    }

    /// A heartbeat, or enough pings, that were sent at this time or later have brought a grant.
    pub(crate) fn on_granted(&self, sent: BootTime) {
        if let Some(timeout_ms) = self.timeout_ms {
            self.update(|state| state.on_granted(sent.moment(), timeout_ms));
        }
    }

    /// Sets whether the lease needs grants.
    pub(super) fn watch(&self, is_watched: bool) {
        self.update(|state| state.watch(is_watched));
    }

    /// Lets the lease lapse until the next grant.
    #[cfg(test)]
    pub(crate) fn lapse(&self) {
        self.update(|state| {
            let session = LeaseChange::ValidUntil(state.session_end());
            *state = LeaseState::default();
            state.change(session);
            state.watch(true);
        });
    }

    fn update(&self, change: impl FnOnce(&mut LeaseState)) {
        let mut parts = self.parts.lock();
        self.note_lapse(&mut parts);
        change(&mut parts.state);
        self.note_lapse(&mut parts);
        let until = parts.state.valid_until().millis();
        self.valid_until.store(until, Ordering::Release);
        drop(parts);
        self.changed.notify_waiters();
    }

    fn note_lapse(&self, parts: &mut Parts) {
        let lapse = parts.state.valid_until()..parts.state.session_end();
        if !lapse.contains(&now()) {
            parts.lapse_rounds = None;
        } else if parts.lapse_rounds.is_none() {
            parts.lapse_rounds = Some(0);
            self.counters.lease_lapsed();
        }
    }

    /// A round of pings begins. Returns whether it is the first one with [`Loss::CutOff`].
    pub(crate) fn on_round(&self) -> bool {
        let mut parts = self.parts.lock();
        self.note_lapse(&mut parts);
        parts.lapse_rounds = parts.lapse_rounds.map(|rounds| rounds + 1);
        parts.lapse_rounds == Some(ROUNDS_PER_TIMEOUT + 1)
    }

    /// How long the lease remains valid without a renewal; zero if it has ended.
    pub(crate) fn left(&self) -> Duration {
        let until = self.valid_until.load(Ordering::Acquire);
        Duration::from_millis(until.saturating_sub(BootTime::now().0))
    }

    /// What the lease is made of.
    pub(crate) fn state(&self) -> LeaseState {
        self.parts.lock().state
    }

    /// Whether clients may be answered now.
    pub(crate) fn is_valid(&self) -> bool {
        let until = self.valid_until.load(Ordering::Acquire);
        BootTime::now().0 < until
    }

    /// `None` while the lease is valid, and at the start of a lapse.
    pub(crate) fn loss(&self) -> Option<Loss> {
        let parts = self.parts.lock();
        if now() >= parts.state.session_end() {
            return Some(Loss::Session);
        }
        let is_cut_off = parts.lapse_rounds > Some(ROUNDS_PER_TIMEOUT);
        is_cut_off.then_some(Loss::CutOff)
    }

    /// Whether this broker may grant peer leases to others now.
    pub(crate) fn may_grant(&self, is_stopping: bool) -> bool {
        let parts = self.parts.lock();
        parts.state.may_grant(is_stopping, now())
    }

    /// Whether pings bring no grants, so that heartbeats have to.
    pub(crate) fn needs_heartbeat(&self) -> bool {
        let state = self.parts.lock().state;
        self.timeout_ms
            .is_some_and(|timeout_ms| state.needs_heartbeat(timeout_ms, now()))
    }

    /// Returns whether the lease is valid. During a lapse it first waits for the next grant: for a third of the failover
    /// timeout at most, and not beyond the deadline.
    ///
    /// The broker may have been fenced and unfenced in the meantime. So the caller must check its leader epochs afterwards,
    /// and must not answer with what it has read before.
    pub(crate) async fn regained(&self, deadline: Instant) -> bool {
        let time_limit = Duration::from_millis(self.timeout_ms.unwrap_or(0) / 3);
        let until = deadline.min(Instant::now() + time_limit);
        loop {
            // Before the check, so that no change is missed.
            let changed = self.changed.notified();
            if self.is_valid() || self.loss().is_some() || timeout_at(until, changed).await.is_err()
            {
                return self.is_valid();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const TIMEOUT: Duration = Duration::from_secs(720);

    fn until(ms: u64) -> LeaseChange {
        LeaseChange::ValidUntil(Moment::from_millis(ms))
    }

    /// A watched broker with a session of an hour, to which nobody has granted a peer lease.
    fn lapsed() -> Lease {
        let lease = Lease::new(Some(720_000), Arc::default());
        lease.watch(true);
        lease.change(until(now().millis() + 3_600_000));
        lease
    }

    #[test]
    fn a_late_heartbeat_response_does_not_shorten_the_leader_lease() {
        let lease = Lease::new(None, Arc::default());
        assert!(!lease.is_valid());
        let now = now().millis();
        assert_eq!(lease.left(), Duration::ZERO);
        lease.change(until(now + 3_600_000));
        assert!(lease.is_valid());
        let left = lease.left();
        assert!(left > Duration::from_secs(3000) && left <= HOUR);
        lease.change(until(now));
        assert!(lease.is_valid(), "a late response takes nothing away");
        lease.end();
        assert!(!lease.is_valid());
        assert_eq!(lease.left(), Duration::ZERO);
        lease.change(until(now));
        assert!(!lease.is_valid(), "that moment has passed");
    }

    #[test]
    fn a_broker_considers_itself_cut_off_only_a_full_timeout_after_its_leadership_lease_expires() {
        let lease = lapsed();
        for _ in 0..2 {
            assert!(!lease.is_valid() && lease.needs_heartbeat());
            assert!(lease.may_grant(false), "it needs only its session");
            for _ in 0..ROUNDS_PER_TIMEOUT {
                assert_eq!((lease.on_round(), lease.loss()), (false, None));
            }
            assert_eq!((lease.on_round(), lease.loss()), (true, Some(Loss::CutOff)));
            assert!(!lease.on_round(), "one warning for each lapse");
            lease.on_granted(BootTime::now());
            assert!(lease.is_valid() && lease.left() < TIMEOUT);
            assert_eq!((lease.loss(), lease.needs_heartbeat()), (None, false));
            lease.lapse();
        }
        lease.end();
        lease.on_granted(BootTime::now());
        assert!(!lease.is_valid() && !lease.may_grant(false));
        assert_eq!(lease.loss(), Some(Loss::Session));
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_waits_only_a_bounded_time_for_its_expired_leader_lease_to_be_renewed() {
        let (lease, began) = (lapsed(), Instant::now());
        assert!(!lease.regained(began + HOUR).await);
        assert_eq!(began.elapsed().as_secs(), TIMEOUT.as_secs() / 3);
        let soon = Instant::now() + Duration::from_secs(1);
        assert!(!lease.regained(soon).await);
        assert_eq!(soon.elapsed().as_secs(), 0, "not beyond the deadline");

        let mut regained = pin!(lease.regained(began + HOUR));
        assert_eq!(regained.as_mut().now_or_never(), None);
        lease.on_granted(BootTime::now());
        assert_eq!(regained.now_or_never(), Some(true));

        lease.lapse();
        let mut regained = pin!(lease.regained(began + HOUR));
        assert_eq!(regained.as_mut().now_or_never(), None);
        lease.end();
        assert_eq!(regained.now_or_never(), Some(false));
    }
}
