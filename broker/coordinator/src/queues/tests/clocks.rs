//! Waits that are stored while two clocks disagree.

use super::*;

const WAIT_MS: u32 = 5000;
const SKEW_MS: i64 = 3_600_000;

/// The time of two clocks that are off by these amounts, in ms. The right time is that of a new [`Coordinator`].
fn clocks(earlier: i64, later: i64) -> ExpiryTime {
    let clock = |skew: i64| Timestamp::from_millis((1 << 40) + skew);
    ExpiryTime::new(clock(later), clock(earlier), None)
}

/// Shows a leader the record at an offset, whose header names the right time plus [`WAIT_MS`].
fn admit_dated(leader: &mut QueuePartition, offset: u64, time: Time) {
    let seen = Seen {
        offset: Offset::new(offset),
        key: None,
        not_before: time.moment_of((1 << 40) + i64::from(WAIT_MS)),
        flaw: None,
    };
    leader.admit([seen].into_iter(), Offset::new(offset + 1), time.now);
}

/// Checks that a leader with the right time releases the first record after [`WAIT_MS`].
fn assert_on_time(coordinator: &mut Coordinator, attempt: u16) {
    coordinator.time.expiry = clocks(0, 0);
    let mut leader = coordinator.load();
    coordinator.pass(u64::from(WAIT_MS) - 20);
    assert_eq!(coordinator.lease(&mut leader, 0, 9), []);
    coordinator.pass(20);
    assert_eq!(coordinator.lease(&mut leader, 0, 1), [(0, attempt)]);
}

#[test]
fn a_delayed_record_is_delivered_on_time_despite_clock_skew_and_reloads_of_the_queue_state() {
    for expiry in [clocks(-SKEW_MS, 0), clocks(0, SKEW_MS)] {
        let mut coordinator = Coordinator::new("delay=header");
        coordinator.time.expiry = expiry;
        for offset in 0..3 {
            let mut leader = coordinator.load();
            admit_dated(&mut leader, offset, coordinator.time);
            coordinator.store(&mut leader).unwrap();
        }
        assert_on_time(&mut coordinator, 1);
    }
}

#[test]
fn a_delayed_queue_record_is_not_delivered_early_when_the_coordinators_clock_lags() {
    let mut coordinator = Coordinator::new("delay=header");
    let mut leader = coordinator.load();
    admit_dated(&mut leader, 0, coordinator.time);
    coordinator.time.expiry = clocks(-SKEW_MS, 0);
    coordinator.store(&mut leader).unwrap();
    assert_on_time(&mut coordinator, 1);
}

#[test]
fn clock_skew_between_brokers_does_not_shorten_the_retry_delay_of_a_queue_job() {
    let mut coordinator = Coordinator::new("delay=header");
    coordinator.time.expiry = clocks(-SKEW_MS, 0);
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 1);
    coordinator.lease(&mut leader, 0, 1);
    let retry = Settlement {
        after_ms: Some(WAIT_MS),
        ..settlement(Verdict::Retry, (0, 0), 1)
    };
    let now = coordinator.time.now;
    leader.settle(holder(0), None, &[retry], now).unwrap();
    coordinator.store(&mut leader).unwrap();
    // The next leader stores the same page again.
    let mut leader = coordinator.load();
    admit_dated(&mut leader, 1, coordinator.time);
    coordinator.store(&mut leader).unwrap();
    assert_on_time(&mut coordinator, 2);
}
