//! The timers of the quorum: how long each rule waits, and why.
//!
//! Each derives from the election timeout, `cluster.election.timeout`, which is 1 s by default. A rule that waits for exactly that
//! long has no entry here. The tests state the order that the timers must keep. `highwater_cluster::liveness::timers` has the timers for
//! brokers, links and disks.

use std::time::Duration;

// ---- messages ----

/// The pause between two heartbeats of a leader, so that a follower misses several before it stands.
pub(super) fn heartbeat_pause(timeout: Duration) -> Duration {
    timeout / 5
}

/// The time within which the next heartbeats are sent and answered.
pub(super) fn next_round(timeout: Duration) -> Duration {
    timeout / 4
}

/// The pause before a write or a confirmation of the leadership is repeated, for which no majority had responded.
pub(super) fn confirmation_pause(timeout: Duration) -> Duration {
    timeout / 50
}

/// The longest round trip with which elections work: the time limit of a probe.
pub(super) fn round_trip_max(timeout: Duration) -> Duration {
    timeout / 2
}

/// The time that a part of a long transfer and its response are to take. A shorter one could not be met on a link with the longest
/// round trip, and with a longer one the follower might stand.
pub(super) fn part_time(timeout: Duration) -> Duration {
    timeout * 3 / 5
}

/// The time limit of a leader's probes and entries, before the time for their payload. A link that is too slow for elections does
/// not end a leadership.
pub(super) fn message_limit(timeout: Duration) -> Duration {
    timeout * 2
}

// ---- a leader ----

/// A leader without responses from a majority for this long no longer decides, because the others may have elected another. That
/// also holds for one whose disk has blocked it for so long, and a follower no longer names a leader that it has not heard.
pub(super) fn contact_max(timeout: Duration) -> Duration {
    timeout * 2
}

/// The pause between two reviews of whether it must fall silent, each with at most one round of probes.
pub(super) fn review_pause(timeout: Duration) -> Duration {
    timeout / 5
}

/// An unfit leader stands aside for this long. That is enough even for a voter that stands late.
pub(super) fn aside(timeout: Duration) -> Duration {
    timeout * 6
}

/// The outcome of a change is unknown if it is not committed after this long.
pub(super) fn proposal_limit(timeout: Duration) -> Duration {
    timeout * 10
}

/// The same for a change of the membership.
pub(super) fn membership_limit(timeout: Duration) -> Duration {
    timeout * 30
}

// ---- a candidate ----

/// The pause between two looks at whether an election is due. It adds to a failover.
pub(super) fn look_pause(timeout: Duration) -> Duration {
    (timeout / 20).max(Duration::from_millis(1))
}

/// The pause between two looks at whether this node's role has changed, while no election can become due.
pub(super) fn role_pause(timeout: Duration) -> Duration {
    timeout / 2
}

/// The pause between two looks at whether the processes of a majority have ended.
pub(super) fn absence_pause(timeout: Duration) -> Duration {
    timeout / 10
}

/// The most that chance adds to the wait of a voter that has lost its leader, so that voters do not stand at the same time. After a
/// probe without a majority, that is the whole wait, because a probe disturbs no one.
pub(super) fn stand_spread(timeout: Duration) -> Duration {
    timeout / 2
}

/// The time limit of a request for a vote, which must be stored first. openraft needs one below the election timeout.
pub(super) fn vote_limit(timeout: Duration) -> Duration {
    timeout * 9 / 10
}

/// A voter that has stood or voted waits at least this long for the outcome. Chance adds up to an election timeout.
pub(super) fn outcome_wait(timeout: Duration) -> Duration {
    timeout / 2
}

/// A voter that is not fit stands this much later, so that any fit one has had its turn.
pub(super) fn election_backoff(timeout: Duration) -> Duration {
    timeout * 3
}

// ---- a voter that has just started ----

/// How long it asks for one more voter's log after a proven start. Even then its own log may be an older one.
pub(super) fn proven_wait(timeout: Duration) -> Duration {
    timeout * 2
}

/// The same after an unproven start: by default as long as a broker session, for which partitions wait too.
pub(super) fn unproven_wait(timeout: Duration) -> Duration {
    timeout * 6
}

/// The time that it gives a voter with a longer log to win. That voter may be unable to, so this must end.
pub(super) fn yield_wait(timeout: Duration) -> Duration {
    timeout * 4
}

/// It reports what the election waits for until this long after the last probe that found so.
pub(super) fn awaited_lasts(timeout: Duration) -> Duration {
    timeout * 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_ascending<const N: usize>(times: impl Fn(Duration) -> [Duration; N]) {
        for timeout in [50, 1000, 1007, 600_000].map(Duration::from_millis) {
            let times = times(timeout);
            assert!(times.is_sorted_by(|a, b| a < b), "{timeout:?}: {times:?}");
        }
    }

    /// The longest time from a leader's last message until a fit voter stands.
    fn latest_stand(timeout: Duration) -> Duration {
        timeout + stand_spread(timeout) + look_pause(timeout) + round_trip_max(timeout)
    }

    #[test]
    fn a_follower_on_the_slowest_link_hears_its_leader_before_it_stands() {
        assert_ascending(|timeout| [heartbeat_pause(timeout), next_round(timeout), timeout]);
        assert_ascending(|timeout| {
            [
                round_trip_max(timeout),
                part_time(timeout),
                part_time(timeout) + heartbeat_pause(timeout),
                timeout,
            ]
        });
    }

    #[test]
    fn a_leader_loses_its_contact_before_it_gives_a_change_up() {
        assert_ascending(|timeout| {
            [
                heartbeat_pause(timeout) + round_trip_max(timeout),
                contact_max(timeout),
                proposal_limit(timeout),
                membership_limit(timeout),
            ]
        });
    }

    #[test]
    fn fit_voters_stand_before_reluctant_ones_and_those_before_an_unfit_leader_returns() {
        assert_ascending(|timeout| {
            [
                latest_stand(timeout),
                timeout + election_backoff(timeout),
                latest_stand(timeout) + election_backoff(timeout),
                aside(timeout),
            ]
        });
    }

    #[test]
    fn a_voter_that_has_just_started_waits_long_enough_for_another_to_stand() {
        assert_ascending(|timeout| [timeout, proven_wait(timeout), unproven_wait(timeout)]);
        assert_ascending(|timeout| [latest_stand(timeout), yield_wait(timeout)]);
    }
}
