//! How long a broker waits for the CPU. Its calls count from when their round was due, so a starved broker finds its own links slow.
//!
//! The pause between two rounds has four evenly spaced timers, and the longest delay among them is the lateness of the round. Fewer
//! timers could all fall into the bursts of a process that keeps step with them, and it would seem punctual.
//!
//! A stall that outlasts a round counts in the next one too. Otherwise the punctual rounds between long stalls would outvote them,
//! although the broker stands still for most of the time. It counts in no further round, so a single stall is never a fault.

use crate::moment::Moment;

/// See the module.
#[derive(Debug, Clone)]
pub struct Lateness {
    pause_ms: u64,
    /// The longest delay of a timer since the last round.
    late_ms: u64,
    /// The part of the last round's delay that exceeded a round.
    carried_ms: u64,
}

impl Lateness {
    /// The lateness of a broker with this pause between two rounds.
    #[must_use]
    pub const fn new(pause_ms: u64) -> Self {
        Self {
            pause_ms,
            late_ms: 0,
            carried_ms: 0,
        }
    }

    /// The times to wait for in a pause that begins now. The next round follows the last of them.
    #[must_use]
    pub fn timers(&self, now: Moment) -> [Moment; 4] {
        [1, 2, 3, 4].map(|quarters| now.plus_millis(self.pause_ms * quarters / 4))
    }

    /// The wait for one of those times has ended.
    pub fn on_timer(&mut self, due: Moment, now: Moment) {
        self.late_ms = self.late_ms.max(now.millis_since(due));
    }

    /// Ends the pause, and returns when the next round was due.
    pub fn on_round(&mut self, now: Moment) -> Moment {
        let counted_ms = self.late_ms.max(self.carried_ms);
        self.carried_ms = std::mem::take(&mut self.late_ms).saturating_sub(self.pause_ms);
        Moment::from_millis(now.millis().saturating_sub(counted_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::liveness::health::Condition;
    use crate::liveness::health::gauge::Gauge;

    /// Whether a process that runs and stands still in turn finds a link slow within twenty rounds. Other links take a millisecond.
    fn finds_itself_slow(runs_ms: u64, stands_ms: u64) -> bool {
        let period_ms = runs_ms + stands_ms;
        let (mut lateness, mut now) = (Lateness::new(500), Moment::from_millis(0));
        let mut link = Gauge::default();
        link.on_response(1);
        (0..20).any(|_| {
            for due in lateness.timers(now) {
                let mut woken_ms = due.max(now).millis();
                if woken_ms % period_ms >= runs_ms {
                    woken_ms = woken_ms.next_multiple_of(period_ms);
                }
                now = Moment::from_millis(woken_ms);
                lateness.on_timer(due, now);
            }
            link.on_round(now);
            link.evaluate(false, Some(1));
            link.on_response(now.millis_since(lateness.on_round(now)));
            link.condition() == Condition::Slow
        })
    }

    /// The median wait of a request is half of what the stalls exceed the bursts by. Longer stalls make the link count as down.
    #[test]
    fn every_rhythm_of_stalls_that_delays_most_requests_by_over_100_ms_is_noticed() {
        for runs_ms in (10..1500).step_by(10) {
            for stands_ms in (runs_ms + 210..2000).step_by(10) {
                let is_noticed = finds_itself_slow(runs_ms, stands_ms);
                assert!(is_noticed, "runs {runs_ms} ms, stands {stands_ms} ms");
            }
        }
    }

    #[test]
    fn short_pauses_and_rare_stalls_are_no_fault() {
        for (runs_ms, stands_ms) in [
            (1..3000, 1..100),
            (1400..3000, 100..600),
            (3000..4000, 600..30_000),
        ] {
            for runs_ms in runs_ms.step_by(50) {
                for stands_ms in stands_ms.clone().step_by(49) {
                    let is_fault = finds_itself_slow(runs_ms, stands_ms);
                    assert!(!is_fault, "runs {runs_ms} ms, stands {stands_ms} ms");
                }
            }
        }
    }
}
