use highwater_protocol::messages::SessionEnd;

use super::*;
use crate::controller::test_cluster::{TestCluster, join, node, nodes};
use crate::controller::{join_cluster, shut_down_broker};

const TIMEOUT: u64 = 1200;
const SESSION: u64 = 6000;
const ROUND: u64 = TIMEOUT / ROUNDS_PER_TIMEOUT;
/// The controller's position in the metadata log when it asks.
const REQUESTED_AT: u64 = 100;

/// The grantor on broker 1 of three. Broker 2 is the subject.
struct Bed {
    cluster: TestCluster,
    peer_leases: PeerLeases,
    now: Moment,
}

impl Bed {
    fn new() -> Self {
        let mut bed = Self {
            cluster: TestCluster::of(3),
            peer_leases: PeerLeases::default(),
            now: Moment::from_millis(10_000),
        };
        bed.show(1);
        bed
    }

    /// The subject has pinged, and is then given up.
    fn after_giving_up() -> Self {
        let mut bed = Self::new();
        assert!(bed.ping());
        bed.pass(TIMEOUT);
        assert!(bed.give_up());
        bed
    }

    fn show(&mut self, index: u64) {
        self.peer_leases.on_image(index, &self.cluster.image);
    }

    /// Shows the grantor an image with this index in which the subject is fenced, and the next in which it is not.
    fn fence_and_unfence(&mut self, index: u64) {
        self.cluster.fence(2);
        self.show(index);
        assert!(!self.ping(), "it is fenced");
        self.cluster.unfence(2);
        self.show(index + 1);
    }

    fn name(&self, id: u32) -> Incarnation {
        (node(id), self.cluster.epoch(id))
    }

    fn ping_with(&mut self, timeout_ms: u64, session_ms: u64, may_grant: bool) -> bool {
        let (from, peer_leases) = (self.name(2), &mut self.peer_leases);
        peer_leases.on_ping(from, timeout_ms, session_ms, may_grant, self.now)
    }

    fn ping(&mut self) -> bool {
        self.ping_with(TIMEOUT, SESSION, true)
    }

    fn give_up(&mut self) -> bool {
        let subject = self.name(2);
        self.peer_leases
            .give_up(subject, TIMEOUT, REQUESTED_AT, self.now)
    }

    fn introduce(&mut self) {
        let (subject, peer_leases) = (self.name(2), &mut self.peer_leases);
        peer_leases.on_introduction(subject, TIMEOUT, SESSION, self.now);
    }

    fn introduction_to(&self, id: u32) -> Option<u64> {
        let (subject, peer_leases) = (self.name(2), &self.peer_leases);
        peer_leases.introduction(subject, node(id), TIMEOUT, self.now)
    }

    /// Lets time pass, with a round at each full interval. Broker 3 answers.
    fn pass(&mut self, ms: u64) {
        self.now = self.now.plus_millis(ms);
        let other = self.name(3);
        for _ in 0..ms / ROUND {
            self.peer_leases.on_response(other);
            self.peer_leases.on_round();
        }
    }
}

#[test]
fn a_broker_is_declared_dead_only_after_sending_no_ping_for_the_full_timeout() {
    let mut bed = Bed::new();
    assert!(bed.ping());
    bed.pass(TIMEOUT - 1);
    assert!(!bed.give_up());
    assert!(bed.ping(), "a no bans nobody");
    bed.pass(TIMEOUT);
    let before = bed.peer_leases.clone();
    assert!(bed.peer_leases.is_silent(bed.name(2), TIMEOUT, bed.now));
    assert!(bed.give_up());
    assert_ne!(bed.peer_leases, before, "only the yes bans it");
}

#[test]
fn a_broker_that_still_sends_pings_is_not_declared_dead_even_if_they_are_rejected() {
    let mut bed = Bed::new();
    assert!(bed.ping());
    bed.pass(TIMEOUT);
    assert!(!bed.ping_with(TIMEOUT, SESSION, false));
    assert!(!bed.give_up());
}

#[test]
fn a_broker_refuses_pings_from_a_peer_for_one_session_timeout_after_declaring_it_dead() {
    let mut bed = Bed::after_giving_up();
    assert!(!bed.ping());
    bed.pass(SESSION - 1);
    assert!(!bed.ping());
    bed.pass(1);
    assert!(bed.ping());
}

#[test]
fn a_broker_accepts_pings_from_a_peer_it_declared_dead_once_the_controller_unfences_the_peer() {
    let mut bed = Bed::after_giving_up();
    bed.fence_and_unfence(REQUESTED_AT);
    assert!(!bed.ping(), "the controller asked after that fencing");
    bed.fence_and_unfence(REQUESTED_AT + 2);
    assert!(bed.ping());
}

#[test]
fn a_broker_refuses_pings_from_another_broker_for_longer_after_declaring_it_dead_again() {
    let mut bed = Bed::after_giving_up();
    bed.pass(TIMEOUT);
    let subject = bed.name(2);
    for index in [REQUESTED_AT + 10, 1] {
        assert!(bed.peer_leases.give_up(subject, TIMEOUT, index, bed.now));
    }
    bed.fence_and_unfence(REQUESTED_AT + 5);
    bed.pass(SESSION - 1);
    assert!(!bed.ping());
}

#[test]
fn a_broker_that_declared_another_broker_dead_accepts_its_pings_again_within_an_hour() {
    let mut bed = Bed::new();
    assert!(bed.ping_with(TIMEOUT, u64::MAX, true));
    bed.pass(TIMEOUT);
    assert!(bed.give_up());
    bed.pass(SESSION_MAX_MS);
    assert!(bed.ping());
}

#[test]
fn a_silent_broker_is_not_declared_dead_while_its_leader_lease_may_still_be_valid() {
    let mut bed = Bed::new();
    bed.pass(2 * SESSION);
    assert!(!bed.give_up(), "it has never pinged, so it needs no grant");
    assert!(bed.ping_with(TIMEOUT + 1, SESSION, true));
    bed.pass(2 * SESSION);
    assert!(!bed.give_up(), "its timeout is longer");
    assert!(bed.ping_with(TIMEOUT / 2, SESSION, true));
    bed.pass(TIMEOUT);
    assert!(bed.give_up());
}

#[test]
fn a_broker_waits_a_full_timeout_before_confirming_the_failure_of_a_peer_it_never_heard_from() {
    let mut bed = Bed::new();
    bed.pass(SESSION);
    for _ in 0..ROUNDS_PER_TIMEOUT {
        bed.introduce();
        assert!(
            !bed.give_up(),
            "the last process may have granted it a lease"
        );
        bed.pass(ROUND);
    }
    assert_eq!(bed.introduction_to(3), None, "only pings allow one");
    assert!(bed.give_up());
    bed.pass(SESSION - 1);
    assert!(!bed.ping());
    bed.pass(1);
    assert!(bed.ping());
}

#[test]
fn a_broker_is_not_declared_dead_using_a_shorter_timeout_than_its_own_pings_announce() {
    let mut bed = Bed::new();
    assert!(bed.ping_with(TIMEOUT + 1, SESSION, true));
    bed.peer_leases.on_position(bed.name(2), 1);
    bed.introduce();
    bed.pass(SESSION);
    assert!(!bed.give_up());
    assert_eq!(bed.introduction_to(3), None, "its timeout is longer");
}

#[test]
fn the_controller_reports_an_unresponsive_broker_only_to_nodes_known_to_that_broker() {
    let mut bed = Bed::new();
    assert!(bed.ping());
    bed.peer_leases.on_position(bed.name(2), 1);
    assert_eq!(bed.introduction_to(3), None, "it is not silent");
    bed.cluster.start(3, SessionEnd::Unclean);
    bed.cluster
        .apply(join_cluster(&bed.cluster.image, &join(4, Some(4))));
    bed.cluster.register(4, SessionEnd::Unclean, &[]);
    bed.show(2);
    bed.pass(TIMEOUT);
    assert_eq!(bed.introduction_to(3), Some(SESSION), "it has restarted");
    assert_eq!(bed.introduction_to(4), None, "it has joined");
    assert_eq!(bed.introduction_to(9), None);
    bed.peer_leases.on_position(bed.name(2), 2);
    assert_eq!(bed.introduction_to(4), Some(SESSION));
}

#[test]
fn a_broker_that_resumes_after_a_pause_does_not_declare_peers_dead_at_once() {
    let mut bed = Bed::new();
    assert!(bed.ping());
    bed.now = bed.now.plus_millis(3 * TIMEOUT);
    for _ in 0..20 {
        bed.peer_leases.on_round();
    }
    bed.pass(4 * ROUND);
    assert!(!bed.give_up());
    bed.pass(ROUND);
    assert!(bed.give_up());
}

#[test]
fn a_broker_does_not_declare_a_peer_dead_that_responds_with_its_current_broker_epoch() {
    let mut bed = Bed::new();
    assert!(bed.ping());
    // More rounds than the counter holds.
    bed.pass(257 * ROUND);
    let subject = bed.name(2);
    bed.peer_leases
        .on_response((subject.0, BrokerEpoch::default()));
    assert!(bed.peer_leases.is_silent(subject, TIMEOUT, bed.now));
    bed.peer_leases.on_response(subject);
    assert!(!bed.give_up());
}

#[test]
fn a_broker_accepts_pings_from_a_broker_it_declared_dead_once_that_broker_has_restarted() {
    let mut bed = Bed::after_giving_up();
    let old = bed.name(2);
    bed.cluster.start(2, SessionEnd::Unclean);
    bed.show(2);
    bed.pass(TIMEOUT);
    assert!(!bed.give_up());
    assert!(
        !bed.peer_leases
            .on_ping(old, TIMEOUT, SESSION, true, bed.now)
    );
    assert!(bed.ping());
}

#[test]
fn a_broker_does_not_confirm_the_failure_of_another_broker_that_is_already_fenced() {
    let mut bed = Bed::after_giving_up();
    bed.cluster.fence(2);
    bed.show(REQUESTED_AT + 1);
    assert!(!bed.give_up());
}

#[test]
fn the_failure_detector_keeps_no_state_for_unknown_or_removed_brokers() {
    let mut bed = Bed::new();
    let (before, epoch) = (bed.peer_leases.clone(), bed.cluster.epoch(2));
    let later = BrokerEpoch::new(epoch.get() + 100);
    for unknown in [(node(9), epoch), (node(2), later)] {
        let peer_leases = &mut bed.peer_leases;
        assert!(!peer_leases.on_ping(unknown, TIMEOUT, SESSION, true, bed.now));
        assert!(!peer_leases.give_up(unknown, 0, REQUESTED_AT, bed.now));
    }
    assert_eq!(bed.peer_leases, before);
    bed.cluster.fence(2);
    bed.cluster.remove(2, false);
    bed.show(2);
    assert_eq!(bed.peer_leases.peers.len(), 2);
}

#[test]
fn an_unfenced_broker_pings_all_other_active_brokers() {
    let mut cluster = TestCluster::of(5);
    cluster.fence(2);
    cluster.apply(shut_down_broker(&cluster.image, node(3), cluster.epoch(3)));
    let pinged = |id, epoch, timeout_ms| to_ping(&cluster.image, (node(id), epoch), timeout_ms);
    let by = |id| pinged(id, cluster.epoch(id), Some(TIMEOUT));
    assert_eq!(by(1), nodes(&[4, 5]));
    assert_eq!(by(3), nodes(&[1, 4, 5]), "it serves while it shuts down");
    assert_eq!(by(2), nodes(&[]));
    assert_eq!(pinged(1, cluster.epoch(1), None), nodes(&[]));
    assert_eq!(pinged(1, cluster.epoch(2), Some(TIMEOUT)), nodes(&[]));
}

#[test]
fn a_leader_lease_is_extended_only_after_at_least_half_of_the_brokers_confirm_it() {
    let at = Moment::from_millis;
    for (brokers, needed) in [(3, 1), (4, 1), (5, 2), (6, 2), (7, 3)] {
        let mut peer_leases = PeerLeases::default();
        peer_leases.on_image(1, &TestCluster::of(brokers).image);
        for id in 2..=needed {
            assert_eq!(peer_leases.on_grant(node(id), at(100)), None, "{brokers}");
            assert_eq!(
                peer_leases.on_grant(node(id), at(300)),
                None,
                "the same one"
            );
        }
        let last = node(brokers);
        assert_eq!(
            peer_leases.on_grant(last, at(200)),
            Some(at(200)),
            "{brokers}"
        );
        assert_eq!(
            peer_leases.on_grant(last, at(100)),
            Some(at(200)),
            "a late one"
        );
        assert_eq!(peer_leases.on_grant(node(99), at(900)), None, "a stranger");
    }
}
