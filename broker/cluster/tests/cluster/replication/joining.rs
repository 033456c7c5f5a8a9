//! A follower joins the in-sync replicas while producers write without a pause.

use highwater_cluster::replication::leader::{FollowerFetch, PartitionLeader, TakeOver};
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::Acks;

use super::leader::{deliver, fetch, take_over, view, with_min};

/// Records that producers write in each ms.
const WRITTEN: u64 = 10;
/// The default of `replica.lag.time.max`.
const LAG_MS_MAX: u64 = 10_000;
/// The high watermark waits for this long for any follower that is so close.
const TOLERATED_LAG_MS_MIN: u64 = 20;
const DEADLINE_MS: u64 = 200_000;

/// A follower outside the ISR.
#[derive(Debug, Clone, Copy)]
struct Joiner {
    /// At first it lacks the records of this time.
    behind_ms: u64,
    /// The most records that it copies in each ms.
    copied: u64,
    /// The time from one of its fetches to the next.
    round_ms: u64,
}

fn fetched(leader: &mut PartitionLeader, follower: u32, end: u64, now: u64) {
    // With an epoch, `deliver` would limit the length of the log.
    let request = FollowerFetch {
        last_epoch: None,
        ..fetch(follower, end, end)
    };
    deliver(leader, &request, now).unwrap();
}

/// The longest time for which the high watermark stands still until the leader proposes the joiner, in ms. Another follower is
/// in sync, and always has all records.
fn longest_stall_ms(joiner: Joiner) -> u64 {
    let from = TakeOver {
        lag_ms_max: LAG_MS_MAX,
        ..take_over(with_min(2, view(5, &[1, 2], 3)))
    };
    let mut joiner_end = from.log_end.get();
    let mut end = joiner_end + WRITTEN * joiner.behind_ms;
    let mut leader = PartitionLeader::new(from);
    leader.on_appended(Offset::new(end), Acks::All);
    fetched(&mut leader, 2, end, 0);
    let (mut moved_at, mut longest_ms) = (0_u64, 0_u64);
    for now in 1..DEADLINE_MS {
        let before = leader.high_watermark();
        end += WRITTEN;
        leader.on_appended(Offset::new(end), Acks::All);
        fetched(&mut leader, 2, end, now);
        if now.is_multiple_of(joiner.round_ms) {
            fetched(&mut leader, 3, joiner_end, now);
            joiner_end = end.min(joiner_end + joiner.copied * joiner.round_ms);
        }
        longest_ms = (now - moved_at).max(longest_ms);
        if leader.has_proposal() {
            return longest_ms;
        }
        if leader.high_watermark() > before {
            moved_at = now;
        }
    }
    panic!("{joiner:?} never joins");
}

#[test]
fn a_follower_that_gains_on_the_producers_joins_the_isr_and_stalls_them_only_for_two_of_its_rounds()
{
    for behind_ms in [2000, 9000] {
        for copied in [11, 15, 20, 100] {
            for round_ms in [2, 10, 50, 500] {
                let joiner = Joiner {
                    behind_ms,
                    copied,
                    round_ms,
                };
                let stall_ms = longest_stall_ms(joiner);
                let most_ms = TOLERATED_LAG_MS_MIN + 2 * round_ms;
                assert!(stall_ms <= most_ms, "{joiner:?}: {stall_ms} ms");
            }
        }
    }
}

#[test]
fn a_follower_that_only_keeps_pace_joins_the_isr_and_stalls_producers_for_about_its_lag() {
    for behind_ms in [100, 1000, 3000] {
        for round_ms in [2, 50, 500] {
            let joiner = Joiner {
                behind_ms,
                copied: WRITTEN,
                round_ms,
            };
            let stall_ms = longest_stall_ms(joiner);
            let most_ms = behind_ms + 2 * round_ms;
            assert!(stall_ms <= most_ms, "{joiner:?}: {stall_ms} ms");
        }
    }
}
