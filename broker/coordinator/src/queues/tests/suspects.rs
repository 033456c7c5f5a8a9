//! Attempts that may have failed because of another record.

use super::*;

/// The ways in which a worker that is alive ends an attempt as failed.
#[derive(Debug, Clone, Copy)]
enum End {
    Close,
    Release,
    Drop,
    Retry,
}

impl End {
    const ABANDONING: [Self; 3] = [Self::Close, Self::Release, Self::Drop];

    fn apply(self, leader: &mut QueuePartition, leases: &[(u64, u16)], now: Moment) {
        let (token, reason) = match self {
            Self::Close => return leader.release(holder(0), Some(Verdict::Retry), now),
            Self::Release => (None, None),
            Self::Drop => (
                Some(leader.token()),
                Some("the worker dropped the job without a verdict"),
            ),
            Self::Retry => (Some(leader.token()), None),
        };
        for &(offset, attempt) in leases {
            let retry = Settlement {
                reason: reason.map(str::to_owned),
                ..settlement(Verdict::Retry, (offset, offset), attempt)
            };
            let lost = leader.settle(holder(0), token, &[retry], now).unwrap();
            assert!(lost.is_empty(), "{self:?}");
        }
    }
}

#[test]
fn abandoned_records_get_their_last_two_attempts_alone_also_from_the_next_leader() {
    let polls: [&[(u64, u16)]; 7] = [
        &[(0, 1), (1, 1)],
        &[(0, 2), (1, 2)],
        &[(0, 3)],
        &[(0, 4)],
        &[(1, 3)],
        &[(1, 4)],
        &[],
    ];
    for end in End::ABANDONING {
        for fails_over in [false, true] {
            let mut coordinator = Coordinator::new("attempts=4 backoff=none");
            let mut leader = coordinator.load();
            coordinator.admit(&mut leader, 2);
            for expected in polls {
                assert_eq!(coordinator.lease(&mut leader, 0, 9), expected, "{end:?}");
                end.apply(&mut leader, expected, coordinator.time.now);
                if fails_over {
                    coordinator.store(&mut leader).unwrap();
                    leader = coordinator.load();
                }
            }
        }
    }
}

#[test]
fn records_that_are_retried_on_purpose_stay_in_their_batch() {
    let mut coordinator = Coordinator::new("attempts=3 backoff=none");
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 2);
    for attempt in 1..=3 {
        let leases = coordinator.lease(&mut leader, 0, 9);
        assert_eq!(leases, [(0, attempt), (1, attempt)]);
        End::Retry.apply(&mut leader, &leases, coordinator.time.now);
    }
}

#[test]
fn a_late_verdict_on_an_abandoned_attempt_does_not_count() {
    for end in End::ABANDONING {
        let mut coordinator = Coordinator::new("backoff=none");
        let (mut leader, now) = (coordinator.load(), coordinator.time.now);
        let token = Some(leader.token());
        coordinator.admit(&mut leader, 1);
        let leases = coordinator.lease(&mut leader, 0, 1);
        end.apply(&mut leader, &leases, now);
        for verdict in [Verdict::Renew, Verdict::Return, Verdict::Accept] {
            let late = [settlement(verdict, (0, 0), 1)];
            let lost = leader.settle(holder(0), token, &late, now).unwrap();
            assert_eq!(lost.len(), 1, "{verdict:?} after {end:?}");
        }
        assert_eq!(coordinator.lease(&mut leader, 0, 1), [(0, 2)]);
    }
}

/// The offsets that a share consumer gets from the broker with this rank.
fn share_fetch(leader: &mut QueuePartition, worker: u32, rank: usize, now: Moment) -> Vec<u64> {
    leader.on_tick(Offset::ZERO, now);
    let mut grant = Grant {
        wanted: 9,
        broker_rank: Some(rank),
        ..Grant::default()
    };
    let all = (Offset::ZERO..=Offset::MAX, LeaderEpoch::ZERO);
    leader.lease(holder(worker), all, &mut grant, now);
    let runs = grant.leases.iter();
    Vec::from_iter(runs.flat_map(|run| run.first.get()..=run.last.get()))
}

/// Each of three brokers has one record. The worker fetches from all, takes a second for what it gets, and then accepts it or
/// crashes.
#[test]
fn a_record_that_crashes_share_consumers_kills_no_record_of_another_broker() {
    for poisoned in 0..3 {
        for (verdict, restart_ms) in [(None, 0), (None, 600_000), (Some(Verdict::Retry), 0)] {
            let mut now = Moment::from_millis(1000);
            let mut leaders = [0; 3].map(|_| {
                let mut coordinator = Coordinator::new("attempts=5 backoff=none");
                let mut leader = coordinator.load();
                coordinator.admit(&mut leader, 1);
                leader
            });
            let (mut worker, mut accepted) = (0, 0);
            for _ in 0..30 {
                let has = [0, 1, 2]
                    .map(|rank| !share_fetch(&mut leaders[rank], worker, rank, now).is_empty());
                now = now.plus_millis(1000);
                for (leader, has_record) in leaders.iter_mut().zip(has) {
                    if has[poisoned] {
                        leader.release(holder(worker), verdict, now);
                    } else if has_record {
                        let accept = [settlement(Verdict::Accept, (0, 0), 0)];
                        leader.settle(holder(worker), None, &accept, now).unwrap();
                        accepted += 1;
                    }
                }
                if has[poisoned] {
                    (worker, now) = (worker + 1, now.plus_millis(restart_ms));
                }
            }
            assert_eq!((worker, accepted), (5, 2), "{poisoned} {verdict:?}");
        }
    }
}

#[test]
fn share_consumers_that_come_and_go_leave_a_record_its_last_attempt() {
    let mut coordinator = Coordinator::new("attempts=5 backoff=none");
    let (mut leader, now) = (coordinator.load(), coordinator.time.now);
    coordinator.admit(&mut leader, 1);
    for worker in 0..10 {
        let got = share_fetch(&mut leader, worker, 0, now);
        assert_eq!(got.is_empty(), worker >= 4);
        leader.release(holder(worker), Some(Verdict::Retry), now);
    }
    coordinator.admit(&mut leader, 2);
    assert_eq!(share_fetch(&mut leader, 10, 0, now), [1]);
    assert_eq!(share_fetch(&mut leader, 11, 0, now.plus_millis(1000)), [0]);
}

#[test]
fn a_share_consumer_that_releases_a_record_itself_waits_a_second_at_any_broker() {
    let mut coordinator = Coordinator::new("attempts=2 backoff=none");
    let (mut leader, now) = (coordinator.load(), coordinator.time.now);
    coordinator.admit(&mut leader, 1);
    assert_eq!(share_fetch(&mut leader, 0, 2, now), [0]);
    End::Release.apply(&mut leader, &[(0, 1)], now);
    assert!(share_fetch(&mut leader, 0, 2, now).is_empty());
    assert_eq!(share_fetch(&mut leader, 0, 2, now.plus_millis(1000)), [0]);
}
