//! A voter with a failing disk or network delays its candidacy, so that a healthy voter wins.
//!
//! The delay counts from the first probe that found a majority for this voter, and not from its last contact with a leader:
//! a voter that nobody can call misses the leader all the time, and would be the first to stand. A longer log does not
//! shorten the delay, because a former leader that nobody can call often has one, and the others can win without it.
//!
//! The delay is served once for a vacancy, however many elections that takes. So it costs no more than its length if this
//! voter is the only one that can win.

use std::time::Duration;

use highwater_cluster::liveness::health::Fitness;
use tokio::time::Instant;

use super::timers;

/// For how long this voter could have stood.
#[derive(Debug)]
pub(super) struct ElectionBackoff {
    delay: Duration,
    /// The first and the last probe that found a majority, without a pause as long as the delay between any two.
    vacancy: Option<(Instant, Instant)>,
}

impl ElectionBackoff {
    pub(super) fn new(election_timeout: Duration) -> Self {
        Self {
            delay: timers::election_backoff(election_timeout),
            vacancy: None,
        }
    }

    /// Records that a majority would vote for this node, and returns whether it must still leave the election to others.
    pub(super) fn holds_back(&mut self, fitness: Fitness, now: Instant) -> bool {
        let vacancy = self.vacancy.filter(|(_, last)| now - *last < self.delay);
        let first = vacancy.map_or(now, |(first, _)| first);
        self.vacancy = Some((first, now));
        fitness != Fitness::Fit && now - first < self.delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unhealthy_voter_delays_its_candidacy_by_three_election_timeouts() {
        let (timeout, start) = (Duration::from_secs(1), Instant::now());
        assert!(!ElectionBackoff::new(timeout).holds_back(Fitness::Fit, start));
        for fitness in [Fitness::Doubtful, Fitness::Unfit] {
            let mut election_backoff = ElectionBackoff::new(timeout);
            let held = [0, 2, 3, 5, 20, 22, 23]
                .map(|time| election_backoff.holds_back(fitness, start + timeout * time));
            assert_eq!(held, [true, true, false, false, true, true, false]);
        }
    }
}
