//! Decides when to give up a broker that no longer responds. Without I/O or clock.
//!
//! The connection to a suspended process, or through a network that drops packets, stays open for
//! minutes. A late response proves nothing: the request may wait for records or for a slow disk. So
//! after a second without a sign of life, the broker gets a request that every broker answers
//! immediately.

use std::time::Duration;

use tokio::time::Instant;

/// Time without a sign of life, while requests are pending, after which the broker gets a request
/// that it must answer immediately.
pub(crate) const ASK_AFTER: Duration = Duration::from_secs(1);

/// Time without a sign of life after which the broker is reported as silent. By default a leader that has
/// vanished is replaced at about this time. An early report only makes the client ask who leads.
const SILENT_AFTER: Duration = Duration::from_millis(1400);

/// Shortest time between two checks. A request may exceed its time limit by as much.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// The state of a connection with pending requests at a check.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seen {
    /// The time of the last sign of life.
    pub(crate) last_sign: Instant,
    /// Since when there has always been a pending request.
    pub(crate) pending_since: Instant,
    /// Whether a request has expired since the last check, and after the last sign of life.
    pub(crate) has_expired: bool,
}

/// The time since the last sign of life: received bytes, or a full socket that accepts bytes again.
#[derive(Debug)]
pub(crate) struct Silence {
    /// The connection is closed after this time.
    silence_max: Duration,
    /// The last sign of life, or the later time from which the broker has owed one.
    since: Instant,
    /// Whether a request has expired since.
    has_expired: bool,
    step: Step,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Waiting,
    Asked,
    Reported,
}

/// The necessary action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SilenceAction {
    /// No action.
    Wait,
    /// The broker is alive again.
    Alive,
    /// Send the request that every broker answers immediately.
    Ask,
    /// Report that the broker has been silent since this time.
    Report(Instant),
    /// Close the connection.
    GiveUp,
}

impl Silence {
    pub(crate) const fn new(silence_max: Duration, now: Instant) -> Self {
        Self {
            silence_max,
            since: now,
            has_expired: false,
            step: Step::Waiting,
        }
    }

    /// No request is pending. If the silence goes on with the next one, it is reported again.
    pub(crate) const fn withdraw_report(&mut self) {
        if matches!(self.step, Step::Reported) {
            self.step = Step::Asked;
        }
    }

    /// When the next check is needed. That time is past once the broker was asked, so checks then follow each other
    /// after [`LOOK_PAUSE`].
    pub(crate) fn next_look(&self) -> Instant {
        self.since + ASK_AFTER
    }

    /// Checks the connection.
    pub(crate) fn look(&mut self, seen: Seen, now: Instant) -> SilenceAction {
        let is_alive = seen.last_sign > self.since;
        // A time without pending requests is no silence. But a request that expired before still counts: callers with
        // short time limits must not keep a dead connection open.
        if is_alive || seen.pending_since > self.since && !self.has_expired {
            let was_reported = self.step == Step::Reported;
            *self = Self::new(self.silence_max, seen.last_sign.max(seen.pending_since));
            if was_reported {
                return SilenceAction::Alive;
            }
        }
        self.has_expired |= seen.has_expired;
        let silent_for = now.saturating_duration_since(self.since);
        if self.has_expired && silent_for >= self.silence_max {
            return SilenceAction::GiveUp;
        }
        match self.step {
            Step::Waiting if silent_for >= ASK_AFTER => {
                self.step = Step::Asked;
                SilenceAction::Ask
            }
            Step::Asked if silent_for >= SILENT_AFTER => {
                self.step = Step::Reported;
                SilenceAction::Report(self.since)
            }
            _ => SilenceAction::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connection whose times are given in ms after its start.
    struct Watched {
        silence: Silence,
        start: Instant,
        last_sign: u64,
        pending_since: u64,
        now: u64,
        looks: u32,
    }

    impl Watched {
        fn new() -> Self {
            let start = Instant::now();
            Self {
                silence: Silence::new(Duration::from_secs(6), start),
                start,
                last_sign: 0,
                pending_since: 0,
                now: 0,
                looks: 0,
            }
        }

        fn look(&mut self, now: u64, has_expired: bool) -> SilenceAction {
            let at = |ms| self.start + Duration::from_millis(ms);
            let seen = Seen {
                last_sign: at(self.last_sign),
                pending_since: at(self.pending_since),
                has_expired,
            };
            (self.now, self.looks) = (now, self.looks + 1);
            self.silence.look(seen, at(now))
        }

        /// Looks whenever that is due; returns what there was to do, and when.
        fn look_until(&mut self, end: u64, expires_at: Option<u64>) -> Vec<(u64, SilenceAction)> {
            let mut results = Vec::new();
            loop {
                let due = (self.silence.next_look() - self.start).as_millis() as u64;
                let due = due.max(self.now + 100);
                if due > end || results.last() == Some(&(self.now, SilenceAction::GiveUp)) {
                    return results;
                }
                match self.look(due, expires_at == Some(due)) {
                    SilenceAction::Wait => {}
                    result => results.push((due, result)),
                }
            }
        }
    }

    #[test]
    fn an_unresponsive_broker_is_sent_a_probe_before_its_connection_is_closed() {
        let mut watched = Watched::new();
        let expected = [
            (1_000, SilenceAction::Ask),
            (1_400, SilenceAction::Report(watched.start)),
            (6_000, SilenceAction::GiveUp),
        ];
        assert_eq!(watched.look_until(20_000, Some(5_900)), expected);
    }

    #[test]
    fn activity_from_a_silent_broker_marks_it_alive_and_resets_the_probe_timer() {
        let mut watched = Watched::new();
        watched.look_until(4_000, Some(3_000));
        watched.last_sign = 4_050;
        let results = watched.look_until(5_100, None);
        assert_eq!(
            results,
            [(4_100, SilenceAction::Alive), (5_050, SilenceAction::Ask)]
        );
        // The question is answered: the other requests may wait for records, however long.
        watched.last_sign = 5_060;
        assert_eq!(watched.look_until(6_000, None), []);
    }

    #[test]
    fn a_single_request_timeout_does_not_close_the_connection() {
        assert_eq!(Watched::new().look(100, true), SilenceAction::Wait);
    }

    #[test]
    fn a_request_timeout_closes_the_connection_if_nothing_was_received_since_the_request_was_sent()
    {
        let mut watched = Watched::new();
        (watched.last_sign, watched.pending_since) = (5, 10);
        assert_eq!(watched.look(6_010, true), SilenceAction::GiveUp);
    }

    #[test]
    fn the_timeout_for_an_unresponsive_broker_runs_only_while_requests_are_pending() {
        let mut watched = Watched::new();
        (watched.last_sign, watched.pending_since) = (10, 950);
        assert_eq!(
            watched.look_until(2_000, None),
            [(1_950, SilenceAction::Ask)]
        );
    }

    #[test]
    fn a_connection_that_keeps_getting_responses_is_checked_for_liveness_only_once_a_second() {
        let mut watched = Watched::new();
        for answered in (0..10_000).step_by(100) {
            (watched.last_sign, watched.pending_since) = (answered, answered);
            assert_eq!(watched.look_until(answered + 100, None), []);
        }
        assert!(watched.looks <= 11, "{}", watched.looks);
    }

    #[test]
    fn an_unresponsive_connection_is_closed_even_if_each_request_times_out_quickly() {
        let mut watched = Watched::new();
        let given_up = (0..20_000).step_by(200).find(|sent| {
            watched.silence.withdraw_report();
            watched.pending_since = *sent;
            watched.look(sent + 100, true) == SilenceAction::GiveUp
        });
        assert_eq!(given_up, Some(6_000));
    }
}
