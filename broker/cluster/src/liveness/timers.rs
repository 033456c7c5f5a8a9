//! The timers of liveness: how long each rule waits for a broker, a link or a disk, and why.
//!
//! Nearly every timer derives from one of three times, and these derive from `cluster.session.timeout`:
//!
//! | Time | Length | Default | What happens after that much silence |
//! |---|---|---|---|
//! | the session | the setting | 6 s | The controller fences a broker. |
//! | the probe timeout | a third of it, at least 2 s | 2 s | A link or a disk is down ([`crate::liveness::health`]). |
//! | the failover timeout | a fifth of it, if any | 1.2 s | The grantors give a broker up ([`crate::liveness::peer_lease`]). |
//!
//! A rule that waits for exactly a session or a failover timeout has no entry here. The tests state the order that the timers
//! must keep. The failover timeout is computed by `ClusterConfig::failover`, and the metadata quorum has a table of its own in
//! `broker/quorum/src/timers.rs`.

/// A lease as a fraction of the time for which others wait it out. The rest allows for clocks that run at different rates, and
/// for the time between the check of the lease and the response to the client.
pub const LEASE_OF_SESSION: (u64, u64) = (5, 6);

/// Ticks of the controller in a session, which determine how soon an expired session is noticed.
pub const TICKS_PER_SESSION: u32 = 12;

/// A heartbeat times out after this share of a session. A later response would renew the lease for hardly any time.
pub const HEARTBEAT_TIMEOUTS_PER_SESSION: u32 = 3;

/// The pause between two heartbeats is at most this share of a session. `cluster.heartbeat.interval` may be longer, but the
/// broker would then be overdue before each heartbeat.
pub const HEARTBEATS_PER_SESSION_MIN: u32 = 6;

/// A broker gets its leaderships back when it has been active for this long, so that one that keeps restarting gets none. It does not
/// derive from the session, but a shorter interval of balancing shortens it.
pub(crate) const LEADERSHIPS_RETURN_MS: u64 = 60_000;

/// A shorter probe timeout would take the stalls of an ordinary busy machine for faults.
const PROBE_TIMEOUT_MIN_MS: u64 = 2000;

/// Rounds of probes within the probe timeout. A broker counts its own rounds, so one that has stood still accuses nobody.
pub const ROUNDS_PER_PROBE_TIMEOUT: u64 = 4;

/// The measurements of another broker count for this many rounds, so that they outlast the wait for a check result on its link.
pub(crate) const FRESH_ROUNDS: u64 = 2 * ROUNDS_PER_PROBE_TIMEOUT;

/// Parts that become slow together are not all seen to be so in the same round, so a part must be slow in this many.
pub(crate) const SLOW_ROUNDS: u64 = 3;

/// A part that works again is held for this many rounds at first, so that one that flaps does not move leaders back and forth.
pub(crate) const HOLD_ROUNDS_MIN: u64 = 10;

/// Each relapse doubles the hold, but only up to this many rounds, so that a part that was repaired is soon used again.
pub(crate) const HOLD_ROUNDS_MAX: u64 = 80;

/// A fault is a relapse within this many times the last hold after its end. A later one probably has another cause.
pub(crate) const PROBATION_HOLDS: u64 = 4;

/// A broker whose registration takes this many times the probe timeout begins to probe, because a link may be the cause.
pub const STUCK_PROBE_TIMEOUTS: u32 = 3;

/// Rounds of pings in one failover timeout. A peer lease lasts for several, so a single lost ping costs no lease.
pub const ROUNDS_PER_TIMEOUT: u64 = 6;

/// A broker is given up only after this many of the grantor's own rounds without a sign of life. Time alone would also pass
/// while the grantor stands still.
pub const MISSED_ROUNDS_MIN: u8 = 5;

/// How often the controller looks for suspects in one failover timeout. The pause between two looks adds to a failover.
pub const LOOKS_PER_TIMEOUT: u64 = 12;

/// A grantor without a heartbeat for longer than this has probably failed with the suspect, and would not answer a question.
pub(crate) const fn quiet_grantor_ms(failover_timeout_ms: u64) -> u64 {
    failover_timeout_ms / 2
}

/// The timers that follow from one session timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timers {
    session_ms: u64,
}

impl Timers {
    /// The timers of brokers with this session timeout.
    #[must_use]
    pub const fn of(session_ms: u64) -> Self {
        Self { session_ms }
    }

    /// The time without a response after which a link or a disk is down.
    #[must_use]
    pub fn probe_timeout_ms(self) -> u64 {
        (self.session_ms / 3).max(PROBE_TIMEOUT_MIN_MS)
    }

    /// The pause between two rounds of probes.
    pub(crate) fn round_ms(self) -> u64 {
        self.probe_timeout_ms() / ROUNDS_PER_PROBE_TIMEOUT
    }
}

/// The controller waits for brokers.
impl Timers {
    /// A routine heartbeat may wait this long, so that Raft's next heartbeats can confirm the controller's leadership for it.
    pub(crate) const fn routine_delay_ms(self) -> u64 {
        self.session_ms / 24
    }

    /// A broker without a heartbeat for longer is overdue. Brokers that fail together must all be so before the session of the
    /// first one ends.
    pub(crate) const fn overdue_ms(self) -> u64 {
        self.session_ms / 4
    }

    /// A longer gap between two ticks means that the controller was suspended. It must notice that before the sessions of
    /// brokers that were on time seem to have expired.
    pub(crate) const fn suspended_ms(self) -> u64 {
        self.session_ms / 2
    }

    /// A former voter that keeps running is passed over for this long, so that an operator has time to stop it.
    pub(crate) const fn passed_over_ms(self) -> u64 {
        self.session_ms * 10
    }

    /// A broker that has reported its death gets this long to register. A start with many logs is slow, and an election without
    /// its log is a risk, but a broker whose starts keep failing never registers.
    pub(crate) const fn start_ms(self) -> u64 {
        self.session_ms * 20
    }
}

/// The controller replaces leaders that lack a healthy set.
impl Timers {
    /// A leader is replaced when it has lacked its healthy set for this long. The check results about one fault come from several brokers
    /// within a round or two, and the first of them may point at the wrong end of a link.
    pub(crate) fn settle_ms(self) -> u64 {
        self.probe_timeout_ms() / 3
    }

    /// The same if the successor's healthy set is not sound either. The links of a controller that loses packets fail in turn, and it
    /// must not move the leaders back and forth.
    pub(crate) fn settle_in_doubt_ms(self) -> u64 {
        self.probe_timeout_ms()
    }

    /// For this long after a broker's return, the check results on it may still be those on its absence. One heartbeat unfences it,
    /// whereas check results are renewed and passed on in rounds. A fault that begins after its return takes as long to be found.
    pub(crate) fn return_grace_ms(self) -> u64 {
        self.probe_timeout_ms()
    }

    /// Leaders make way for the ELR at most once in this time, because the comparison of logs may elect them again.
    pub(crate) fn vacancy_pause_ms(self) -> u64 {
        self.probe_timeout_ms() * 5
    }
}

/// A broker withdraws by itself.
impl Timers {
    /// An ill broker falls silent when it has been behind the metadata log for this long. It knows why, so it need not wait.
    pub(crate) fn behind_while_ill_ms(self) -> u64 {
        self.probe_timeout_ms() / 4
    }

    /// A broker's metadata is outdated when it has been behind for this long, or has had no response to a heartbeat and has no
    /// lease. Until then, it or the controller may only be busy.
    pub(crate) fn outdated_ms(self) -> u64 {
        self.probe_timeout_ms()
    }

    /// A broker without a majority stops its pings after this long without a response to a heartbeat. The wait is short, because
    /// the check results have already put the blame on this broker.
    pub(crate) fn cut_off_ms(self) -> u64 {
        self.probe_timeout_ms() / 2
    }

    /// The same for a broker that cannot call the controller. The wait lets the check results of the others show whether the
    /// controller is deaf.
    pub(crate) fn shut_out_ms(self) -> u64 {
        self.probe_timeout_ms() * 3 / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::liveness::lease::lease_ms;

    /// The bounds of the setting, both sides of the least probe timeout, and lengths that divide with a remainder.
    const SESSIONS_MS: [u64; 8] = [200, 1000, 5999, 6000, 6007, 9000, 45_001, 3_600_000];

    #[track_caller]
    fn assert_ascending<const N: usize>(times: impl Fn(Timers) -> [u64; N]) {
        for timers in SESSIONS_MS.map(Timers::of) {
            let times = times(timers);
            assert!(times.is_sorted_by(|a, b| a < b), "{timers:?}: {times:?}");
        }
    }

    #[test]
    fn the_default_session_gives_the_documented_times() {
        let timers = Timers::of(6000);
        assert_eq!(timers.probe_timeout_ms(), 2000);
        assert_eq!(timers.round_ms(), 500);
        assert_eq!(timers.routine_delay_ms(), 250);
        assert_eq!(timers.overdue_ms(), 1500);
        assert_eq!(timers.suspended_ms(), 3000);
        assert_eq!(timers.passed_over_ms(), 60_000);
        assert_eq!(timers.start_ms(), 120_000);
        assert_eq!(timers.settle_ms(), 666);
        assert_eq!(timers.settle_in_doubt_ms(), 2000);
        assert_eq!(timers.return_grace_ms(), 2000);
        assert_eq!(timers.vacancy_pause_ms(), 10_000);
        assert_eq!(timers.behind_while_ill_ms(), 500);
        assert_eq!(timers.outdated_ms(), 2000);
        assert_eq!(timers.cut_off_ms(), 1000);
        assert_eq!(timers.shut_out_ms(), 3000);
    }

    #[test]
    fn a_delayed_heartbeat_is_answered_before_its_timeout_the_lease_and_the_session_end() {
        assert_ascending(|timers| {
            let timeout_ms = timers.session_ms / u64::from(HEARTBEAT_TIMEOUTS_PER_SESSION);
            [
                timers.overdue_ms() + timers.routine_delay_ms(),
                timers.overdue_ms() + timeout_ms,
                lease_ms(timers.session_ms),
                timers.session_ms,
            ]
        });
    }

    #[test]
    fn a_punctual_broker_is_never_overdue() {
        assert_ascending(|timers| {
            let pause_ms = timers.session_ms / u64::from(HEARTBEATS_PER_SESSION_MIN);
            [pause_ms + timers.routine_delay_ms(), timers.overdue_ms()]
        });
    }

    #[test]
    fn a_tick_is_no_suspension_and_an_unnoticed_suspension_ends_no_punctual_session() {
        assert_ascending(|timers| {
            let tick_ms = timers.session_ms / u64::from(TICKS_PER_SESSION);
            [
                tick_ms,
                timers.suspended_ms(),
                timers.session_ms - timers.overdue_ms(),
            ]
        });
    }

    #[test]
    fn every_wait_before_replacing_a_leader_outlasts_a_round_of_probes() {
        assert_ascending(|timers| {
            [
                timers.round_ms(),
                timers.settle_ms(),
                timers.settle_in_doubt_ms(),
                timers.vacancy_pause_ms(),
            ]
        });
    }

    #[test]
    fn the_grace_after_a_return_lets_a_verdict_be_renewed_and_passed_on() {
        assert_ascending(|timers| [2 * timers.round_ms(), timers.return_grace_ms()]);
    }

    #[test]
    fn a_broker_that_knows_of_its_own_fault_withdraws_sooner_than_one_that_does_not() {
        assert_ascending(|timers| [0, timers.behind_while_ill_ms(), timers.outdated_ms()]);
        assert_ascending(|timers| [0, timers.cut_off_ms(), timers.shut_out_ms()]);
    }

    #[test]
    fn a_broker_that_cannot_call_the_controller_waits_for_the_verdicts_of_the_others() {
        assert_ascending(|timers| {
            [
                timers.probe_timeout_ms() + timers.round_ms(),
                timers.shut_out_ms(),
            ]
        });
    }

    #[test]
    fn measurements_and_holds_outlast_the_detection_of_a_fault() {
        assert_ascending(|timers| [timers.probe_timeout_ms(), FRESH_ROUNDS * timers.round_ms()]);
        assert_ascending(|timers| {
            [
                timers.probe_timeout_ms(),
                HOLD_ROUNDS_MIN * timers.round_ms(),
                HOLD_ROUNDS_MAX * timers.round_ms(),
            ]
        });
    }

    #[test]
    fn a_grant_outlasts_a_lost_ping_and_grantors_are_ready_within_the_failover_timeout() {
        for timeout_ms in [1200, 1201, 720_000] {
            let round_ms = timeout_ms / ROUNDS_PER_TIMEOUT;
            assert!(2 * round_ms < lease_ms(timeout_ms));
            assert!(lease_ms(timeout_ms) < timeout_ms);
            assert!(u64::from(MISSED_ROUNDS_MIN) * round_ms < timeout_ms);
            assert!(quiet_grantor_ms(timeout_ms) < timeout_ms);
        }
    }
}
