use highwater_protocol::messages::SessionEnd;

use super::*;
use crate::controller::test_cluster::{TestCluster, join, node, nodes};
use crate::controller::{join_cluster, shut_down_broker};

const TIMEOUT: u64 = 1200;
const SESSION: u64 = 6000;
const ROUND: u64 = TIMEOUT / ROUNDS_PER_TIMEOUT;
/// The controller's position in the metadata log when it asks.
const ASKED_AT: u64 = 100;

/// The witness on broker 1 of three. Broker 2 is the subject.
struct Bed {
    cluster: TestCluster,
    witness: Witness,
    now: Moment,
}

impl Bed {
    fn new() -> Self {
        let mut bed = Self {
            cluster: TestCluster::of(3),
            witness: Witness::default(),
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
        self.witness.on_image(index, &self.cluster.image);
    }

    /// Shows the witness an image with this index in which the subject is fenced, and the next in which it is not.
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

    fn ping_with(&mut self, timeout_ms: u64, session_ms: u64, may_vouch: bool) -> bool {
        let (from, witness) = (self.name(2), &mut self.witness);
        witness.on_ping(from, timeout_ms, session_ms, may_vouch, self.now)
    }

    fn ping(&mut self) -> bool {
        self.ping_with(TIMEOUT, SESSION, true)
    }

    fn give_up(&mut self) -> bool {
        let subject = self.name(2);
        self.witness.give_up(subject, TIMEOUT, ASKED_AT, self.now)
    }

    fn introduce(&mut self) {
        let (subject, witness) = (self.name(2), &mut self.witness);
        witness.on_introduction(subject, TIMEOUT, SESSION, self.now);
    }

    fn introduction_to(&self, id: u32) -> Option<u64> {
        let (subject, witness) = (self.name(2), &self.witness);
        witness.introduction(subject, node(id), TIMEOUT, self.now)
    }

    /// Lets time pass, with a round at each full interval. Broker 3 answers.
    fn pass(&mut self, ms: u64) {
        self.now = self.now.plus_millis(ms);
        let other = self.name(3);
        for _ in 0..ms / ROUND {
            self.witness.on_answer(other);
            self.witness.on_round();
        }
    }
}

#[test]
fn a_witness_gives_up_on_a_broker_one_timeout_after_its_last_ping() {
    let mut bed = Bed::new();
    assert!(bed.ping());
    bed.pass(TIMEOUT - 1);
    assert!(!bed.give_up());
    assert!(bed.ping(), "a no bans nobody");
    bed.pass(TIMEOUT);
    let before = bed.witness.clone();
    assert!(bed.witness.is_silent(bed.name(2), TIMEOUT, bed.now));
    assert!(bed.give_up());
    assert_ne!(bed.witness, before, "only the yes bans it");
}

#[test]
fn a_ping_that_is_refused_is_a_sign_of_life() {
    let mut bed = Bed::new();
    assert!(bed.ping());
    bed.pass(TIMEOUT);
    assert!(!bed.ping_with(TIMEOUT, SESSION, false));
    assert!(!bed.give_up());
}

#[test]
fn a_broker_that_was_given_up_gets_no_vouch_for_its_session() {
    let mut bed = Bed::after_giving_up();
    assert!(!bed.ping());
    bed.pass(SESSION - 1);
    assert!(!bed.ping());
    bed.pass(1);
    assert!(bed.ping());
}

#[test]
fn a_ban_is_lifted_only_by_a_later_fencing() {
    let mut bed = Bed::after_giving_up();
    bed.fence_and_unfence(ASKED_AT);
    assert!(!bed.ping(), "the controller asked after that fencing");
    bed.fence_and_unfence(ASKED_AT + 2);
    assert!(bed.ping());
}

#[test]
fn a_repeated_give_up_request_extends_the_ban_and_a_late_one_does_not_weaken_it() {
    let mut bed = Bed::after_giving_up();
    bed.pass(TIMEOUT);
    let subject = bed.name(2);
    for index in [ASKED_AT + 10, 1] {
        assert!(bed.witness.give_up(subject, TIMEOUT, index, bed.now));
    }
    bed.fence_and_unfence(ASKED_AT + 5);
    bed.pass(SESSION - 1);
    assert!(!bed.ping());
}

#[test]
fn a_ban_lasts_an_hour_at_most() {
    let mut bed = Bed::new();
    assert!(bed.ping_with(TIMEOUT, u64::MAX, true));
    bed.pass(TIMEOUT);
    assert!(bed.give_up());
    bed.pass(SESSION_MAX_MS);
    assert!(bed.ping());
}

#[test]
fn a_broker_whose_lease_may_last_longer_is_not_given_up() {
    let mut bed = Bed::new();
    bed.pass(2 * SESSION);
    assert!(!bed.give_up(), "it has never pinged, so it needs no vouch");
    assert!(bed.ping_with(TIMEOUT + 1, SESSION, true));
    bed.pass(2 * SESSION);
    assert!(!bed.give_up(), "its timeout is longer");
    assert!(bed.ping_with(TIMEOUT / 2, SESSION, true));
    bed.pass(TIMEOUT);
    assert!(bed.give_up());
}

#[test]
fn a_broker_that_was_never_heard_is_given_up_a_timeout_after_its_introduction() {
    let mut bed = Bed::new();
    bed.pass(SESSION);
    for _ in 0..ROUNDS_PER_TIMEOUT {
        bed.introduce();
        assert!(!bed.give_up(), "the last process may have vouched for it");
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
fn an_introduction_does_not_override_the_timeout_from_a_ping() {
    let mut bed = Bed::new();
    assert!(bed.ping_with(TIMEOUT + 1, SESSION, true));
    bed.witness.on_position(bed.name(2), 1);
    bed.introduce();
    bed.pass(SESSION);
    assert!(!bed.give_up());
    assert_eq!(bed.introduction_to(3), None, "its timeout is longer");
}

#[test]
fn a_silent_broker_is_introduced_only_to_nodes_that_it_knows() {
    let mut bed = Bed::new();
    assert!(bed.ping());
    bed.witness.on_position(bed.name(2), 1);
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
    bed.witness.on_position(bed.name(2), 2);
    assert_eq!(bed.introduction_to(4), Some(SESSION));
}

#[test]
fn a_paused_witness_needs_fresh_ping_rounds_before_it_gives_up_on_a_broker() {
    let mut bed = Bed::new();
    assert!(bed.ping());
    bed.now = bed.now.plus_millis(3 * TIMEOUT);
    for _ in 0..20 {
        bed.witness.on_round();
    }
    bed.pass(4 * ROUND);
    assert!(!bed.give_up());
    bed.pass(ROUND);
    assert!(bed.give_up());
}

#[test]
fn a_broker_that_answers_under_its_epoch_is_not_given_up() {
    let mut bed = Bed::new();
    assert!(bed.ping());
    // More rounds than the counter holds.
    bed.pass(257 * ROUND);
    let subject = bed.name(2);
    bed.witness.on_answer((subject.0, BrokerEpoch::default()));
    assert!(bed.witness.is_silent(subject, TIMEOUT, bed.now));
    bed.witness.on_answer(subject);
    assert!(!bed.give_up());
}

#[test]
fn a_new_incarnation_inherits_neither_ban_nor_silence() {
    let mut bed = Bed::after_giving_up();
    let old = bed.name(2);
    bed.cluster.start(2, SessionEnd::Unclean);
    bed.show(2);
    bed.pass(TIMEOUT);
    assert!(!bed.give_up());
    assert!(!bed.witness.on_ping(old, TIMEOUT, SESSION, true, bed.now));
    assert!(bed.ping());
}

#[test]
fn a_fenced_broker_is_not_given_up_again() {
    let mut bed = Bed::after_giving_up();
    bed.cluster.fence(2);
    bed.show(ASKED_AT + 1);
    assert!(!bed.give_up());
}

#[test]
fn a_witness_keeps_no_state_for_unknown_or_removed_brokers() {
    let mut bed = Bed::new();
    let (before, epoch) = (bed.witness.clone(), bed.cluster.epoch(2));
    let later = BrokerEpoch::new(epoch.get() + 100);
    for unknown in [(node(9), epoch), (node(2), later)] {
        let witness = &mut bed.witness;
        assert!(!witness.on_ping(unknown, TIMEOUT, SESSION, true, bed.now));
        assert!(!witness.give_up(unknown, 0, ASKED_AT, bed.now));
    }
    assert_eq!(bed.witness, before);
    bed.cluster.fence(2);
    bed.cluster.remove(2, false);
    bed.show(2);
    assert_eq!(bed.witness.peers.len(), 2);
}

#[test]
fn an_unfenced_broker_pings_all_other_active_ones() {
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
fn a_lease_needs_vouches_from_enough_peers_to_overlap_every_majority() {
    let at = Moment::from_millis;
    for (brokers, needed) in [(3, 1), (4, 1), (5, 2), (6, 2), (7, 3)] {
        let mut witness = Witness::default();
        witness.on_image(1, &TestCluster::of(brokers).image);
        for id in 2..=needed {
            assert_eq!(witness.on_vouch(node(id), at(100)), None, "{brokers}");
            assert_eq!(witness.on_vouch(node(id), at(300)), None, "the same one");
        }
        let last = node(brokers);
        assert_eq!(witness.on_vouch(last, at(200)), Some(at(200)), "{brokers}");
        assert_eq!(witness.on_vouch(last, at(100)), Some(at(200)), "a late one");
        assert_eq!(witness.on_vouch(node(99), at(900)), None, "a stranger");
    }
}
