//! Monitors that probe each other in virtual time, and what a broker makes of their check results.

use highwater_protocol::messages::{BrokerHeartbeatResponse, Probe};

use super::Condition::{Down, Held, Slow, Sound};
use super::*;
use crate::controller::test_cluster::{TestCluster, incarnation, node};
use crate::liveness::lease::{LeaseChange, LeaseState};
use crate::metadata::image::ClusterImage;
use crate::moment::Moment;

const SESSION: u64 = 6000;
const NEVER: u64 = 1_000_000_000;
const MIB: u64 = 1 << 20;

enum Arrival {
    Call { from: u32, probe: Probe, due: u64 },
    Response { from: u32, probe: Probe, due: u64 },
    Synced { took_ms: u64 },
}

/// Brokers whose rounds begin 170 ms apart.
struct World {
    image: ClusterImage,
    monitors: BTreeMap<u32, Monitor>,
    due: BTreeMap<u32, u64>,
    now: u64,
    arrivals: Vec<(u64, u32, Arrival)>,
    /// The round trip of a call from one broker to another with this many bytes.
    link_ms: fn(u32, u32, usize) -> u64,
    disk_ms: fn(u32) -> u64,
    /// The bytes and the operations that the disk of broker 1 completes in the millisecond with this number.
    work: fn(u64) -> (u64, u64),
    completed: Completed,
    paused: BTreeSet<u32>,
    /// The worst check result that any broker has had.
    worst: Condition,
}

impl World {
    fn with(brokers: u32, link_ms: fn(u32, u32, usize) -> u64) -> Self {
        let monitor = |id| (id, Monitor::new(node(id), incarnation(id), SESSION));
        let mut world = Self {
            image: TestCluster::of(brokers).image,
            monitors: (1..=brokers).map(monitor).collect(),
            due: (1..=brokers).map(|id| (id, 170 * u64::from(id))).collect(),
            now: 0,
            arrivals: Vec::new(),
            link_ms,
            disk_ms: |_| 2,
            work: |_| (0, 0),
            completed: Completed::default(),
            paused: BTreeSet::new(),
            worst: Sound,
        };
        world.pass(10_000);
        assert_eq!(world.worst, Sound);
        world
    }

    fn of(brokers: u32) -> Self {
        Self::with(brokers, |_, _, _| 2)
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now += 1;
            let (bytes, turns) = (self.work)(self.now);
            self.completed.bytes += bytes;
            self.completed.turns += turns;
            let is_due =
                |(at, to, _): &(u64, u32, Arrival)| *at <= self.now && !self.paused.contains(to);
            let (arrived, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.arrivals)
                .into_iter()
                .partition(is_due);
            self.arrivals = later;
            for (_, to, arrival) in arrived {
                self.deliver(to, arrival);
            }
            for id in 1..=self.monitors.len() as u32 {
                if self.due[&id] <= self.now && !self.paused.contains(&id) {
                    self.round(id);
                }
            }
        }
    }

    fn round(&mut self, id: u32) {
        let (now, due) = (self.now, self.due[&id]);
        let monitor = self.monitors.get_mut(&id).unwrap();
        if id == 1 {
            monitor.on_disk_work(self.completed, at(now));
        }
        let round = monitor.on_round(&self.image, at(due), at(now));
        self.due.insert(id, now + monitor.pause_ms());
        self.worst = self.worst.max(monitor.view().worst_among(|_| true));
        if round.syncs {
            let took_ms = (self.disk_ms)(id);
            self.arrivals
                .push((now + took_ms, id, Arrival::Synced { took_ms }));
        }
        for (to, probe) in round.probes {
            let trip_ms = (self.link_ms)(id, to.get(), probe.padding.len());
            if trip_ms < NEVER {
                let call = Arrival::Call {
                    from: id,
                    probe,
                    due,
                };
                self.arrivals.push((now + trip_ms, to.get(), call));
            }
        }
    }

    fn deliver(&mut self, to: u32, arrival: Arrival) {
        let monitor = self.monitors.get_mut(&to).unwrap();
        match arrival {
            Arrival::Call { from, probe, due } => {
                let probe = monitor.on_probe(node(from), probe);
                let response = Arrival::Response {
                    from: to,
                    probe,
                    due,
                };
                self.arrivals.push((self.now, from, response));
            }
            Arrival::Response { from, probe, due } => {
                monitor.on_response(node(from), probe, at(due), at(self.now));
            }
            Arrival::Synced { took_ms } => monitor.on_synced(took_ms),
        }
    }

    fn view(&self, id: u32) -> HealthView {
        self.monitors[&id].view()
    }

    fn calls(&self, id: u32) -> Vec<(u32, u32, Condition)> {
        let view = self.view(id);
        let calls = view.troubled_calls();
        calls
            .map(|(from, to, condition)| (from.get(), to.get(), condition))
            .collect()
    }

    /// For how many seconds a link is held after a cut from broker 1 to broker 2.
    fn hold_after_cut(&mut self) -> u64 {
        self.link_ms = |from, to, _| if (from, to) == (1, 2) { NEVER } else { 2 };
        self.pass(2600);
        assert_eq!(self.calls(1), [(1, 2, Down)]);
        self.link_ms = |_, _, _| 2;
        let mut held_ms = 0;
        while !self.calls(1).is_empty() {
            self.pass(100);
            held_ms += 100 * u64::from(self.calls(1) == [(1, 2, Held)]);
        }
        held_ms / 1000
    }
}

const fn at(ms: u64) -> Moment {
    Moment::from_millis(ms)
}

#[test]
fn every_broker_learns_of_a_failed_link_and_its_direction() {
    let mut world = World::of(3);
    world.link_ms = |from, to, _| if (from, to) == (1, 2) { NEVER } else { 2 };
    world.pass(1900);
    assert_eq!(world.worst, Sound);
    world.pass(1200);
    for id in 1..=3 {
        assert_eq!(world.calls(id), [(1, 2, Down)]);
    }
}

#[test]
fn a_link_that_drops_only_large_messages_is_reported_as_down_without_flapping() {
    let mut world = World::of(3);
    world.link_ms = |from, to, bytes| {
        if from + to == 3 && bytes > 9000 {
            NEVER
        } else {
            2
        }
    };
    world.pass(7000);
    for _ in 0..30 {
        assert_eq!(world.calls(3), [(1, 2, Down), (2, 1, Down)]);
        world.pass(500);
    }
}

#[test]
fn a_reconnected_link_stays_marked_down_if_it_drops_jumbo_frames() {
    let mut world = World::of(3);
    world.link_ms = |from, to, _| if (from, to) == (1, 2) { NEVER } else { 2 };
    world.pass(6000);
    world.link_ms = |from, to, bytes| {
        if (from, to) == (1, 2) && bytes > 9000 {
            NEVER
        } else {
            2
        }
    };
    for _ in 0..30 {
        assert_eq!(world.calls(3), [(1, 2, Down)]);
        world.pass(500);
    }
}

#[test]
fn a_hung_disk_stays_marked_down_when_its_broker_is_isolated() {
    let mut world = World::of(3);
    world.disk_ms = |id| if id == 1 { NEVER } else { 2 };
    world.pass(2600);
    world.link_ms = |from, to, _| if from == 1 || to == 1 { NEVER } else { 2 };
    for _ in 0..30 {
        assert_eq!(world.view(1).disk(node(1)), Down);
        world.pass(500);
    }
}

#[test]
fn the_hold_down_time_of_a_flapping_link_doubles_with_each_failure_up_to_a_limit() {
    let mut world = World::of(3);
    let holds = [(); 5].map(|()| world.hold_after_cut());
    assert_eq!(holds, [5, 10, 20, 40, 40]);
    world.pass(200_000);
    assert_eq!(world.hold_after_cut(), 5);
}

#[test]
fn a_restarted_broker_is_considered_reachable_again_immediately() {
    let mut world = World::of(3);
    world.paused.insert(3);
    world.pass(4000);
    assert_eq!(world.calls(1), [(1, 3, Down), (2, 3, Down)]);
    world.arrivals.clear();
    world
        .monitors
        .insert(3, Monitor::new(node(3), incarnation(33), SESSION));
    world.paused.clear();
    // Broker 2 has not passed on yet that it has met the new process, too.
    world.pass(10);
    for _ in 0..30 {
        assert_eq!(world.calls(1), []);
        world.pass(100);
    }
}

#[test]
fn a_restarted_broker_is_not_reported_unreachable_for_probes_that_failed_before_the_restart() {
    let mut world = World::of(3);
    world.paused.insert(3);
    world.pass(4000);
    world.arrivals.clear();
    let restarted = Monitor::new(node(3), incarnation(33), SESSION);
    world.monitors.insert(3, restarted);
    world.paused.clear();
    for _ in 0..100 {
        world.pass(10);
        assert_eq!(world.calls(3), []);
    }
}

#[test]
fn a_slow_disk_is_still_reported_while_another_brokers_disk_is_briefly_just_as_slow() {
    let mut world = World::of(3);
    world.disk_ms = |id| if id == 1 { 400 } else { 2 };
    world.pass(6000);
    world.disk_ms = |id| if id == 3 { 2 } else { 400 };
    for _ in 0..10 {
        world.pass(100);
        assert_eq!(world.view(1).disk(node(1)), Slow);
    }
    world.disk_ms = |id| if id == 1 { 400 } else { 2 };
    for _ in 0..30 {
        world.pass(100);
        assert_eq!(world.view(1).disk(node(1)), Slow);
    }
    world.disk_ms = |_| 2;
    world.pass(4500);
    assert_eq!(world.view(1).disk(node(1)), Held);
    world.pass(4000);
    assert_eq!(world.view(1).disk(node(1)), Sound);
}

#[test]
fn a_rise_in_link_latency_is_reported_but_a_distant_or_busy_broker_is_not() {
    let with_third = |from, to, _| if from == 3 || to == 3 { 300 } else { 2 };
    let mut world = World::of(3);
    world.link_ms = with_third;
    world.pass(6000);
    let slow = [(1, 3, Slow), (2, 3, Slow), (3, 1, Slow), (3, 2, Slow)];
    assert_eq!(world.calls(1), slow);

    let mut distant = World::with(3, with_third);
    distant.pass(20_000);
    assert_eq!(distant.worst, Sound);

    for busy in [
        |_, to, _| if to == 3 { 300 } else { 2 },
        |_, to, _| if to == 1 { 2 } else { 300 },
    ] {
        let mut world = World::of(3);
        world.link_ms = busy;
        world.pass(20_000);
        assert_eq!(world.worst, Sound);
    }
}

#[test]
fn a_link_with_extreme_latency_since_startup_is_marked_slow() {
    let mut world = World::of(3);
    let monitor = Monitor::new(node(3), incarnation(33), SESSION);
    world.monitors.insert(3, monitor);
    world.link_ms = |from, to, _| if from == 3 || to == 3 { 1100 } else { 2 };
    world.pass(8000);
    assert_eq!(world.view(1).link(node(1), node(3)), Slow);
}

#[test]
fn a_hung_or_slow_disk_is_detected() {
    let mut world = World::of(3);
    world.disk_ms = |id| if id == 2 { 300 } else { 2 };
    world.pass(6000);
    assert_eq!(world.view(1).disk(node(2)), Slow);
    world.disk_ms = |_| 2;
    world.pass(9000);
    assert_eq!(world.view(1), HealthView::default());

    for brokers in 1..=3 {
        let mut world = World::of(brokers);
        world.disk_ms = |id| if id == 1 { NEVER } else { 2 };
        world.pass(3100);
        assert_eq!(world.view(brokers).disk(node(1)), Down);
    }
}

/// A sync of so many MiB that ends once in each period.
fn sync_every(period_ms: u64, mib: u64, now: u64) -> (u64, u64) {
    let syncs = u64::from(now.is_multiple_of(period_ms));
    (syncs * mib * MIB, syncs)
}

#[test]
fn a_disk_that_is_saturated_by_its_own_broker_is_not_reported_as_faulty() {
    let works: [fn(u64) -> (u64, u64); 3] = [
        |now| sync_every(16, 1, now),
        |now| sync_every(1800, 100, now),
        |now| sync_every(3, 0, now),
    ];
    let disks: [fn(u32) -> u64; 2] = [
        |id| if id == 1 { 400 } else { 2 },
        |id| if id == 1 { 3000 } else { 2 },
    ];
    for work in works {
        for disk_ms in disks {
            let mut world = World::of(3);
            (world.work, world.disk_ms) = (work, disk_ms);
            world.pass(20_000);
            let mut monitor = world.monitors[&1].clone();
            assert!((17_000..=20_000).contains(&monitor.disk_busy_ms()));
            let told = monitor.on_round(&world.image, at(world.now), at(world.now));
            let latency_ms = told.probes[0].1.disk.latency_ms;
            assert!(u64::from(latency_ms) >= disk_ms(1), "{latency_ms}");

            // The last slow probe ends with the work before it.
            world.disk_ms = |_| 2;
            world.pass(disk_ms(1));
            world.work = |_| (0, 0);
            world.pass(10_000);
            assert_eq!(world.worst, Sound);
        }
    }
}

#[test]
fn a_busy_disk_that_hangs_or_becomes_slow_is_detected_as_soon_as_an_idle_one() {
    let detected_at = |mut world: World, has_hung: bool| {
        world.pass(5000);
        if has_hung {
            world.disk_ms = |id| if id == 1 { NEVER } else { 2 };
            world.work = |_| (0, 0);
        } else {
            world.disk_ms = |id| if id == 1 { 300 } else { 2 };
            world.work = |now| sync_every(150, 1, now);
        }
        while world.worst == Sound && world.now < 30_000 {
            world.pass(10);
        }
        assert_eq!(world.worst, if has_hung { Down } else { Slow });
        world.now
    };
    for has_hung in [true, false] {
        let mut busy = World::of(3);
        busy.work = |now| sync_every(1, 2, now);
        let idle_at = detected_at(World::of(3), has_hung);
        assert_eq!(detected_at(busy, has_hung), idle_at);
    }
}

#[test]
fn a_disk_that_is_slow_from_the_start_is_detected() {
    let crawls: fn(u32) -> u64 = |id| if id == 2 { 300 } else { 2 };
    let is_bearable: fn(u32) -> u64 = |id| if id == 2 { 200 } else { 2 };
    for (disk_ms, result) in [(crawls, Slow), (is_bearable, Sound)] {
        let mut world = World::of(3);
        let monitor = Monitor::new(node(2), incarnation(22), SESSION);
        world.monitors.insert(2, monitor);
        world.disk_ms = disk_ms;
        world.pass(6000);
        assert_eq!(world.view(1).disk(node(2)), result);
    }
}

#[test]
fn a_hung_disk_and_a_failed_link_of_the_same_broker_are_both_detected() {
    for lead_ms in [0, 10_000] {
        let mut world = World::of(3);
        world.link_ms = |from, to, _| if (from, to) == (1, 2) { NEVER } else { 2 };
        world.pass(lead_ms);
        world.disk_ms = |id| if id == 1 { NEVER } else { 2 };
        world.pass(4100);
        assert_eq!(world.view(3).disk(node(1)), Down);
        assert_eq!(world.calls(3), [(1, 2, Down)]);
    }
}

#[test]
fn a_slow_disk_is_detected_even_during_a_one_way_network_failure() {
    let mut world = World::of(3);
    world.link_ms = |from, to, _| if (from, to) == (1, 2) { NEVER } else { 2 };
    world.disk_ms = |id| if id == 1 { 1000 } else { 2 };
    world.pass(6000);
    assert_eq!(world.view(3).disk(node(1)), Slow);
}

#[test]
fn disks_or_links_that_all_slow_down_equally_are_not_reported_as_faulty() {
    let disks: [fn(u32) -> u64; 4] = [|_| 150, |_| 900, |_| 3000, |_| 8000];
    for (disk_ms, brokers) in disks.into_iter().flat_map(|ms| [(ms, 2), (ms, 3), (ms, 5)]) {
        let mut world = World::of(brokers);
        world.disk_ms = disk_ms;
        world.pass(20_000);
        world.disk_ms = |_| 2;
        world.pass(15_000);
        assert_eq!(world.worst, Sound, "{} ms, {brokers} brokers", disk_ms(1));
    }
    let mut world = World::of(3);
    world.link_ms = |_, _, _| 700;
    world.pass(20_000);
    world.link_ms = |_, _, _| 2;
    world.pass(10_000);
    assert_eq!(world.worst, Sound);
}

#[test]
fn a_short_broker_pause_or_a_cluster_wide_pause_is_not_reported_as_a_fault() {
    let mut world = World::of(3);
    for _ in 0..5 {
        world.paused.insert(2);
        world.pass(500);
        world.paused.clear();
        world.pass(1700);
    }
    world.paused = [1, 2, 3].into();
    world.pass(30_000);
    world.paused.clear();
    world.pass(10_000);
    assert_eq!(world.worst, Sound);
}

#[test]
fn a_broker_that_runs_in_short_bursts_is_slow_also_if_the_calls_of_the_others_meet_them() {
    // Broker 1 calls at 170 ms of every 500, and broker 2 at 340.
    for burst_ms in [0, 170, 340] {
        let mut world = World::of(3);
        world.pass(burst_ms + 10);
        for _ in 0..20 {
            world.paused.insert(3);
            world.pass(490);
            world.paused.clear();
            // The broker has found that it was late in the middle of its round.
            world.due.insert(3, world.now - 375);
            world.pass(10);
        }
        for id in [1, 2] {
            assert_eq!(world.view(id).link(node(id), node(3)), Slow, "{burst_ms}");
        }
        assert_eq!(world.view(1).link(node(1), node(2)), Sound);
    }
}

#[test]
fn broker_failures_in_quick_succession_are_detected_together() {
    for offset_ms in (0..500).step_by(50) {
        let mut world = World::of(3);
        world.pass(offset_ms);
        world.paused.insert(2);
        world.pass(300);
        world.paused.insert(3);
        while world.calls(1).is_empty() {
            world.pass(10);
        }
        assert_eq!(world.calls(1), [(1, 2, Down), (1, 3, Down)]);
    }
}

/// The outlook of a broker among three voters, of which the first is the controller.
fn outlook(me: u32, cuts: &[(u32, u32)]) -> Outlook {
    let mut view = HealthView::default();
    for (from, to) in cuts {
        view.set_calls(node(*from), node(*to), Down);
    }
    Outlook::of(view, node(me), Some(node(1)), &[1, 2, 3].map(node).into())
}

#[test]
fn a_controller_should_resign_only_if_cut_off_from_two_voters_that_reach_each_other() {
    let all = [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)];
    for set in 0..64_u32 {
        let is_cut = |link: usize| set >> (2 * link) & 3 != 0;
        let cuts = (0..6).filter(|at| set >> at & 1 == 1).map(|at| all[at]);
        let fitness = outlook(1, &cuts.collect::<Vec<_>>()).fitness;
        let should_yield = is_cut(0) && is_cut(1) && !is_cut(2);
        assert_eq!(fitness == Fitness::Unfit, should_yield, "{set:06b}");
    }
}

#[test]
fn a_leader_that_the_controller_cannot_reach_may_not_remove_unhealthy_followers_from_the_isr() {
    let followers = outlook(2, &[(3, 2)]).followers;
    assert_eq!(followers.troubled, [(node(3), Down)].into());
    assert!(followers.may_drop);
    assert!(!outlook(2, &[(1, 2)]).followers.may_drop);
}

/// A broker that lags behind the metadata log. A heartbeat response at 0 s has named index 8, and its lease ends at 5 s.
struct Behind {
    presence: Presence,
    lease: LeaseState,
    published_max: u64,
}

impl Behind {
    fn new(fenced: bool) -> Self {
        let mut broker = Self {
            presence: Presence::new(SESSION),
            lease: LeaseState::default(),
            published_max: u64::MAX,
        };
        broker.lease.change(LeaseChange::ValidUntil(at(5000)));
        broker.is_told(8, fenced, 7, 0);
        broker
    }

    /// A heartbeat response names `metadata_index`.
    fn is_told(&mut self, metadata_index: u64, fenced: bool, applied: u64, now: u64) {
        let response = BrokerHeartbeatResponse {
            fenced,
            may_shut_down: false,
            session_timeout_ms: 6000,
            metadata_index,
            medians: None,
        };
        self.presence.on_response(&response, applied, at(now));
    }

    /// Whether it sends heartbeats, sends pings, and guides clients.
    fn does(&mut self, outlook: &Outlook, applied: u64, now: u64) -> [bool; 3] {
        let facts = Facts {
            applied,
            published: applied.min(self.published_max),
            lease: &self.lease,
            outlook,
        };
        let stance = self.presence.stance(facts, at(now));
        [
            stance.sends_heartbeats,
            stance.sends_pings,
            stance.guides_clients,
        ]
    }
}

#[test]
fn a_broker_whose_metadata_stays_stale_sends_no_heartbeats_until_it_catches_up() {
    let (healthy, ill) = (outlook(2, &[]), outlook(2, &[(1, 2)]));
    let mut broker = Behind::new(false);
    assert_eq!(broker.does(&healthy, 7, 1999), [true; 3]);
    assert_eq!(broker.does(&healthy, 7, 2000), [true, true, false]);
    assert_eq!(broker.does(&healthy, 7, 5000), [false; 3]);

    let mut broker = Behind::new(false);
    assert_eq!(broker.does(&ill, 7, 499), [true; 3]);
    assert_eq!(broker.does(&ill, 7, 500), [false; 3]);
    assert_eq!(broker.does(&healthy, 7, 600), [false; 3]);
    broker.published_max = 7;
    assert_eq!(broker.does(&ill, 8, 650), [true, true, false]);
    broker.is_told(8, false, 8, 660);
    assert_eq!(broker.does(&ill, 8, 670), [true, true, false]);
    broker.published_max = 8;
    assert_eq!(broker.does(&ill, 8, 700), [true; 3]);

    let mut starting = Behind::new(true);
    assert_eq!(starting.does(&ill, 7, 9000), [true, true, false]);
}

#[test]
fn a_broker_that_keeps_lagging_behind_the_controller_does_not_serve_metadata_to_clients() {
    let ill = outlook(2, &[(1, 2)]);
    let mut broker = Behind::new(false);
    for (applied, round) in (8..12).zip(1..) {
        let now = round * 3000;
        assert!(!broker.does(&ill, applied - 1, now - 1)[2]);
        assert!(!broker.does(&ill, applied, now)[2], "before the response");
        broker.is_told(applied + 1, true, applied, now + 10);
        assert!(!broker.does(&ill, applied, now + 20)[2], "after it");
    }
    assert!(broker.does(&ill, 12, 12_100)[2], "this one is recent");
}

#[test]
fn a_broker_that_was_cut_off_serves_metadata_only_after_catching_up() {
    let healthy = outlook(2, &[]);
    let mut broker = Behind::new(false);
    assert!(broker.does(&healthy, 8, 100)[2]);
    assert!(!broker.does(&healthy, 8, 9000)[2]);
    broker.is_told(20, true, 8, 9010);
    assert!(!broker.does(&healthy, 19, 9020)[2]);
    assert!(broker.does(&healthy, 20, 9030)[2]);
}

#[test]
fn a_broker_keeps_sending_heartbeats_when_it_gets_no_responses() {
    let (healthy, deaf) = (outlook(1, &[]), outlook(1, &[(2, 1), (3, 1)]));
    let mut broker = Behind::new(false);
    assert_eq!(broker.does(&healthy, 8, 4999), [true; 3]);
    assert_eq!(broker.does(&healthy, 8, 5000), [true, true, false]);
    assert_eq!(broker.does(&deaf, 8, 999), [true; 3]);
    assert_eq!(broker.does(&deaf, 8, 1000), [true, false, true]);
}

#[test]
fn a_broker_cut_off_from_the_controller_stops_pinging_its_peers_unless_they_are_cut_off_too() {
    let (shut_out, deaf) = (outlook(2, &[(2, 1)]), outlook(2, &[(2, 1), (3, 1)]));
    let mut broker = Behind::new(false);
    assert_eq!(broker.does(&shut_out, 8, 2999), [true; 3]);
    assert_eq!(broker.does(&shut_out, 8, 3000), [true, false, true]);
    assert_eq!(broker.does(&deaf, 8, 3000), [true; 3]);
}

#[test]
fn a_broker_does_not_mistake_a_dead_voter_or_a_slow_election_for_its_own_network_isolation() {
    let is_shut_out = |cuts: &[(u32, u32)]| {
        let (view, voters) = (outlook(2, cuts).view, [1, 2, 3].map(node).into());
        Outlook::of(view, node(2), None, &voters).is_shut_out
    };
    assert!(is_shut_out(&[(2, 1), (1, 2)]));
    assert!(!is_shut_out(&[(2, 1), (3, 1)]), "broker 1 is dead");
    assert!(!is_shut_out(&[]), "an election takes long");
}

#[test]
fn a_broker_with_a_slow_disk_detects_two_simultaneous_link_failures_together() {
    let mut world = World::of(3);
    world.disk_ms = |id| if id == 2 { 1500 } else { 2 };
    world.link_ms = |from, to, _| match (from, to) {
        (_, 2) | (2, 3) => NEVER,
        _ => 2,
    };
    world.pass(3500);
    assert_eq!(world.calls(2), [(1, 2, Down), (2, 3, Down)]);
}
