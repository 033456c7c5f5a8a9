//! Brokers with wall clocks of their own exchange heartbeats with a controller.

use super::*;
use crate::controller::test_cluster::{TestCluster, node};

const DAY: i64 = 86_400_000;
const FAR: i64 = 400 * DAY;
const SESSION_MS: u64 = 6000;
const HEAL_AFTER_MS: u64 = 120_000;
const BEAT_MS: u64 = 500;

#[derive(Default)]
struct Broker {
    skew_ms: i64,
    is_down: bool,
    clock: ClusterClock,
}

/// How far the times of a broker are ahead of the truth, in ms: that to stamp, that which releases, and that which deletes.
type Errors = (i64, i64, Option<i64>);

const RIGHT: Errors = (0, 0, Some(0));
const SUSPENDED: Errors = (0, 0, None);

struct World {
    cluster: TestCluster,
    brokers: Vec<Broker>,
    heard: HeardClocks,
    controller: usize,
    term: u64,
    elapsed_ms: u64,
}

impl World {
    /// Brokers with these errors of their clocks, before any heartbeat. The first is the controller.
    fn new(skews_ms: &[i64]) -> Self {
        let broker = |&skew_ms: &i64| Broker {
            skew_ms,
            ..Broker::default()
        };
        Self {
            cluster: TestCluster::of(skews_ms.len() as u32),
            brokers: skews_ms.iter().map(broker).collect(),
            heard: HeardClocks::new(SESSION_MS, Some(HEAL_AFTER_MS)),
            controller: 0,
            term: 1,
            elapsed_ms: 0,
        }
    }

    fn settled(skews_ms: &[i64]) -> Self {
        let mut world = Self::new(skews_ms);
        world.run(2 * BEAT_MS);
        world
    }

    fn truth(&self) -> Timestamp {
        Timestamp::from_millis(1_700_000_000_000 + self.elapsed_ms as i64)
    }

    fn wall(&self, broker: usize) -> Timestamp {
        Timestamp::from_millis(self.truth().millis() + self.brokers[broker].skew_ms)
    }

    /// Each machine was started at another time.
    fn moment(&self, broker: usize) -> Moment {
        Moment::from_millis(self.elapsed_ms + 1_000_000 * broker as u64)
    }

    /// A heartbeat whose response is under way for a time. Returns the step that the broker sees.
    fn beat_slowly(&mut self, broker: usize, delay_ms: u64) -> Option<i64> {
        let (sent, at) = (self.moment(broker), self.moment(self.controller));
        let clock = self.wall(broker);
        self.heard
            .hear(self.term, node(broker as u32 + 1), clock, at);
        let (me, own) = (node(self.controller as u32 + 1), self.wall(self.controller));
        let medians = self.heard.medians(&self.cluster.image, me, own, at);
        self.elapsed_ms += delay_ms;
        let exchange = Exchange {
            sent,
            received: self.moment(broker),
            own: self.wall(broker),
            session_ms: SESSION_MS,
            medians,
        };
        self.brokers[broker].clock.on_response(&exchange)
    }

    fn beat(&mut self, broker: usize) -> Option<i64> {
        self.beat_slowly(broker, 0)
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis / BEAT_MS {
            self.elapsed_ms += BEAT_MS;
            for broker in 0..self.brokers.len() {
                if !self.brokers[broker].is_down {
                    self.beat(broker);
                }
            }
        }
    }

    fn stop(&mut self, broker: usize) {
        self.brokers[broker].is_down = true;
        self.cluster.fence(broker as u32 + 1);
    }

    fn errors(&self, broker: usize) -> Errors {
        let clock = &self.brokers[broker].clock;
        let (now, own) = (self.moment(broker), self.wall(broker));
        let stamp = Stamper::from_bits(clock.stamper().to_bits()).stamp(now, own);
        let (expiry, truth) = (clock.expiry(now, own), self.truth());
        let error = |time: Timestamp| time.millis() - truth.millis();
        (error(stamp), error(expiry.due()), expiry.age_ms(truth))
    }

    fn awaits(&self, broker: usize) -> bool {
        let clock = &self.brokers[broker].clock;
        clock.awaits_second_clock(self.moment(broker))
    }

    #[track_caller]
    fn assert_all(&self, expected: Errors) {
        let skews: Vec<_> = self.brokers.iter().map(|one| one.skew_ms).collect();
        for broker in (0..skews.len()).filter(|broker| !self.brokers[*broker].is_down) {
            assert_eq!(
                self.errors(broker),
                expected,
                "broker {broker} of {skews:?}"
            );
        }
    }
}

#[test]
fn cluster_time_ignores_one_wrong_clock_among_three_or_more_brokers() {
    for count in 3..=5 {
        for wrong in 0..count {
            for skew_ms in [FAR, -FAR, 3000, -3000] {
                let mut skews = vec![0; count];
                let mut world = World::settled(&skews);
                world.brokers[wrong].skew_ms = skew_ms;
                // No heartbeat has carried the wrong time yet.
                world.assert_all(RIGHT);
                for _ in 0..3 {
                    world.run(BEAT_MS);
                    world.assert_all(RIGHT);
                }
                world.brokers[wrong].skew_ms = 0;
                world.run(BEAT_MS);
                world.assert_all(RIGHT);

                skews[wrong] = skew_ms;
                World::settled(&skews).assert_all(RIGHT);
            }
        }
    }
}

#[test]
fn a_broker_with_a_small_skew_uses_its_own_clock_for_timestamps() {
    let world = World::settled(&[0, 1500, 0]);
    assert_eq!(world.errors(1), (1500, 0, Some(0)));
}

#[test]
fn if_two_broker_clocks_disagree_expiry_uses_the_earlier_time_and_timestamps_the_later() {
    for skews in [[FAR, 0], [0, FAR]] {
        World::settled(&skews).assert_all((FAR, 0, Some(0)));
    }
    for skews in [[-FAR, 0], [0, -FAR]] {
        World::settled(&skews).assert_all((0, -FAR, Some(-FAR)));
    }
}

#[test]
fn a_clock_jump_on_one_of_two_live_brokers_does_not_change_the_cluster_time() {
    for count in [2, 3] {
        for wrong in [0, 1] {
            for (skew_ms, expected) in [(FAR, RIGHT), (-FAR, SUSPENDED)] {
                let mut world = World::settled(&vec![0; count]);
                if count == 3 {
                    world.stop(2);
                    world.run(2 * SESSION_MS);
                }
                world.brokers[wrong].skew_ms = skew_ms;
                world.run(2 * SESSION_MS);
                world.assert_all(expected);
            }
        }
    }
}

#[test]
fn a_skewed_broker_clock_is_still_ignored_after_a_broker_with_a_correct_clock_stops() {
    let mut world = World::settled(&[FAR, 0, 0]);
    world.stop(2);
    world.run(2 * SESSION_MS);
    world.assert_all(RIGHT);
}

#[test]
fn data_expiry_pauses_after_a_controller_change_until_every_active_broker_reports_its_time() {
    for skew_ms in [FAR, -FAR] {
        let mut world = World::settled(&[0, skew_ms, 0]);
        (world.controller, world.term) = (1, 2);
        world.elapsed_ms += SESSION_MS;
        for broker in [1, 0] {
            world.beat(broker);
            world.assert_all(SUSPENDED);
        }
        world.run(2 * BEAT_MS);
        world.assert_all(RIGHT);
    }
}

#[test]
fn brokers_suspend_time_based_deletion_when_the_controller_stops_answering_heartbeats() {
    let mut world = World::settled(&[0, 0, 0]);
    world.brokers[1].skew_ms = FAR;
    world.elapsed_ms += 4999;
    world.assert_all(RIGHT);
    world.elapsed_ms += 1;
    world.assert_all(SUSPENDED);
}

#[test]
fn a_clock_jump_on_the_only_running_broker_is_accepted_once_the_others_are_down_long_enough() {
    let mut world = World::settled(&[0, 0]);
    world.stop(1);
    world.brokers[0].skew_ms = FAR;
    world.run(HEAL_AFTER_MS - BEAT_MS);
    world.assert_all(SUSPENDED);
    world.run(BEAT_MS);
    world.assert_all((FAR, FAR, None));
    world.run(PAUSE_MS);
    world.assert_all((FAR, FAR, Some(FAR)));
}

#[test]
fn expiry_stays_suspended_with_no_second_broker_clock_to_compare_if_self_healing_is_off() {
    let mut world = World::new(&[0, 0]);
    world.heard = HeardClocks::new(SESSION_MS, None);
    world.stop(1);
    world.run(2 * PAUSE_MS);
    world.assert_all(SUSPENDED);
}

#[test]
fn a_single_broker_temporarily_suspends_time_based_expiry_after_its_clock_jumps() {
    let mut world = World::new(&[0]);
    world.assert_all(SUSPENDED);
    world.beat(0);
    world.assert_all(RIGHT);
    assert!(!world.awaits(0));
    world.brokers[0].skew_ms = 59_000;
    assert_eq!(world.beat(0), None);
    world.brokers[0].skew_ms = DAY;
    world.assert_all((DAY, DAY, Some(59_000)));
    assert_eq!(world.beat(0), Some(DAY - 59_000));
    assert_eq!(world.beat(0), None);
    world.run(PAUSE_MS - BEAT_MS);
    world.assert_all((DAY, DAY, None));
    world.run(BEAT_MS);
    world.assert_all((DAY, DAY, Some(DAY)));
    // What it stamps before the next heartbeat must not be old at once.
    world.brokers[0].skew_ms = 0;
    world.assert_all(RIGHT);
    assert_eq!(world.beat(0), Some(-DAY));
}

#[test]
fn brokers_that_start_with_their_clocks_ahead_believe_only_the_time_that_they_have_seen_pass() {
    for skews in [&[FAR][..], &[FAR, FAR, 0]] {
        let mut world = World::settled(skews);
        let age_of_the_present = |world: &World| world.errors(0).2.unwrap().cast_unsigned();
        while world.elapsed_ms < PAUSE_MS {
            let believed = STEP_MS + world.elapsed_ms - BEAT_MS;
            assert_eq!(age_of_the_present(&world), believed);
            world.run(BEAT_MS);
        }
        world.run(BEAT_MS);
        assert_eq!(age_of_the_present(&world), FAR.cast_unsigned());
    }
}

#[test]
fn a_machine_suspension_does_not_count_as_a_clock_jump() {
    let mut world = World::settled(&[0]);
    world.elapsed_ms += 30 * DAY as u64;
    assert_eq!(world.beat(0), None);
    world.assert_all(RIGHT);
}

#[test]
fn a_new_controller_waits_briefly_for_another_brokers_time_before_trusting_its_own_clock() {
    let mut world = World::new(&[-FAR, 0, 0]);
    world.beat(0);
    assert!(world.awaits(0));
    world.beat(1);
    world.beat(0);
    assert!(!world.awaits(0));
    assert_eq!(world.errors(0), (0, -FAR, None));

    let mut world = World::new(&[0, 0]);
    world.stop(1);
    world.run(2000);
    assert!(world.awaits(0));
    world.run(BEAT_MS);
    assert!(!world.awaits(0));
}

#[test]
fn a_slow_heartbeat_response_does_not_make_a_broker_assign_older_timestamps() {
    let mut world = World::settled(&[0, 0, 0]);
    world.beat_slowly(1, 4000);
    assert_eq!(world.errors(1), (0, -4000, Some(-4000)));
    world.run(2 * BEAT_MS);
    assert_eq!(world.beat_slowly(1, 3_600_000), None);
    assert_eq!(world.errors(1), SUSPENDED);
}
