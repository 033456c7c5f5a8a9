//! Early fencings.

use super::*;
use crate::controller::shut_down_broker;
use crate::liveness::peer_lease::Incarnation;

const TIMEOUT: u64 = 2 * TICK;

impl Bed {
    /// Broker 2 leads a partition, and has been silent for the timeout.
    fn with_silent_leader(brokers: u32) -> Self {
        let mut bed = Self::new(brokers, settings());
        bed.cluster.topic("t", &[2, 1], 1);
        bed.pass(TICK);
        bed.alive.remove(&2);
        bed.pass(TIMEOUT);
        bed
    }

    fn suspects(&mut self) -> Vec<Suspicion> {
        self.ask(|policy, now| policy.suspects(now, TIMEOUT))
    }

    fn suspect_ids(&mut self) -> Vec<NodeId> {
        self.suspects().iter().map(|one| one.subject.0).collect()
    }

    /// The only suspicion.
    fn suspicion(&mut self) -> Suspicion {
        let mut suspects = self.suspects();
        assert_eq!(suspects.len(), 1, "{suspects:?}");
        suspects.remove(0)
    }

    fn incarnations(&self, ids: &[u32]) -> Vec<Incarnation> {
        let incarnation = |id: &u32| (node(*id), self.cluster.epoch(*id));
        ids.iter().map(incarnation).collect()
    }

    /// Whether the suspect is fenced with these responses.
    fn fences_with(&mut self, suspicion: &Suspicion, agreed: &[Incarnation]) -> bool {
        let responses = [(suspicion.clone(), agreed.to_vec())];
        let decision = self.ask(|policy, now| policy.decide_silence(now, &responses));
        let before = self.index();
        let fences = !self.cluster.apply(decision).is_empty();
        assert_eq!(fences, self.index() > before);
        fences
    }

    /// Whether the suspect is fenced after a yes from all that were asked.
    fn fences(&mut self, suspicion: &Suspicion) -> bool {
        self.fences_with(suspicion, &suspicion.grantors)
    }
}

#[test]
fn a_leader_is_fenced_when_all_other_brokers_confirm_that_it_is_unreachable() {
    let mut bed = Bed::with_silent_leader(4);
    let suspicion = bed.suspicion();
    assert_eq!(suspicion.subject, (node(2), bed.cluster.epoch(2)));
    assert_eq!(suspicion.grantors, bed.incarnations(&[1, 3, 4]));
    assert_eq!(suspicion.index, bed.index());
    let most = bed.incarnations(&[1, 3, 3]);
    assert!(!bed.fences_with(&suspicion, &most));
    assert!(bed.fences(&suspicion));
    assert_eq!(bed.cluster.partition("t").leader, Some(node(1)));
    assert!(!bed.fences(&suspicion), "it is fenced already");
}

#[test]
fn the_controller_suspects_a_broker_that_sends_no_heartbeat_for_the_failover_timeout() {
    let mut bed = Bed::running();
    bed.alive = BTreeSet::from([3]);
    bed.pass(TIMEOUT - TICK);
    assert_eq!(bed.suspect_ids(), nodes(&[]));
    bed.pass(TICK);
    assert_eq!(bed.suspect_ids(), nodes(&[2]));
    bed.term = None;
    assert_eq!(bed.suspect_ids(), nodes(&[]));
}

#[test]
fn the_controller_lists_itself_first_among_the_brokers_asked_to_confirm_a_broker_failure() {
    let mut bed = Bed::new(4, settings());
    bed.policy.me = node(3);
    bed.alive.remove(&2);
    bed.pass(TICK + TIMEOUT);
    assert_eq!(bed.suspicion().grantors, bed.incarnations(&[3, 1, 4]));
}

#[test]
fn a_two_broker_cluster_does_not_fence_before_the_session_expires() {
    let mut bed = Bed::with_silent_leader(2);
    assert_eq!(bed.suspect_ids(), nodes(&[]));
}

#[test]
fn a_broker_is_not_fenced_if_it_sent_a_heartbeat_after_being_reported_unreachable() {
    let mut bed = Bed::with_silent_leader(3);
    let suspicion = bed.suspicion();
    assert!(!bed.beat(&bed.heartbeat(2)).fenced);
    bed.pass(TIMEOUT);
    assert!(!bed.fences(&suspicion), "although it is silent again");
}

#[test]
fn a_heartbeat_sent_before_a_broker_was_fenced_as_unreachable_does_not_unfence_it() {
    let mut bed = Bed::with_silent_leader(3);
    let (suspicion, late) = (bed.suspicion(), bed.heartbeat(2));
    let responses = [(suspicion.clone(), suspicion.grantors)];
    let decision = bed.ask(|policy, now| policy.decide_silence(now, &responses));
    assert_eq!(bed.suspect_ids(), nodes(&[]));
    assert_eq!(bed.hear(&late), Ok(None));
    assert_eq!(bed.cluster.apply(decision), [node(2)].into());
    assert!(bed.beat(&late).fenced);
    assert!(!bed.beat(&bed.heartbeat(2)).fenced);
}

#[test]
fn a_broker_reported_as_unreachable_is_not_fenced_if_it_or_the_reporter_has_restarted() {
    for restarted in [2, 3] {
        let mut bed = Bed::with_silent_leader(3);
        let suspicion = bed.suspicion();
        bed.cluster.start(restarted, SessionEnd::Clean);
        assert!(!bed.fences(&suspicion), "{restarted}");
    }
}

#[test]
fn fencing_an_unreachable_broker_early_needs_confirmation_from_newly_unfenced_brokers_too() {
    let mut bed = Bed::new(4, settings());
    bed.alive.remove(&4);
    bed.pass(3 * SESSION);
    bed.alive.remove(&2);
    bed.pass(TIMEOUT);
    let suspicion = bed.suspicion();
    assert_eq!(suspicion.grantors, bed.incarnations(&[1, 3]));
    assert!(!bed.beat(&bed.heartbeat(4)).fenced);
    assert!(!bed.fences(&suspicion));
    let all = bed.incarnations(&[1, 3, 4]);
    assert!(bed.fences_with(&suspicion, &all));
}

#[test]
fn after_one_broker_is_fenced_the_controller_temporarily_fences_no_other_before_its_session_expires()
 {
    let mut bed = Bed::with_silent_leader(4);
    let suspicion = bed.suspicion();
    bed.alive.remove(&4);
    bed.cluster.fence(4);
    assert_eq!(bed.suspect_ids(), nodes(&[]), "before the next turn");
    assert!(!bed.fences(&suspicion));
    bed.cluster.remove(4, false);
    bed.alive.insert(2);
    bed.pass(SESSION - TIMEOUT - TICK);
    bed.alive.remove(&2);
    bed.pass(TIMEOUT);
    assert_eq!(bed.suspect_ids(), nodes(&[]), "although it is removed");
    bed.pass(TICK);
    let suspicion = bed.suspicion();
    assert!(bed.fences(&suspicion));
}

#[test]
fn fast_failover_is_suspended_after_a_recently_fenced_broker_is_removed_from_the_cluster() {
    let mut bed = Bed::with_silent_leader(5);
    bed.alive.remove(&5);
    bed.cluster.fence(5);
    assert_eq!(bed.suspect_ids(), nodes(&[2]));
    bed.cluster.remove(5, false);
    assert_eq!(bed.suspect_ids(), nodes(&[]));
}

#[test]
fn several_brokers_are_fenced_when_a_majority_confirms_that_they_are_unreachable() {
    for (brokers, gone) in [(5, &[2, 5][..]), (7, &[2, 6, 7])] {
        let mut bed = Bed::new(brokers, settings());
        bed.pass(TICK);
        bed.alive.retain(|id| !gone.contains(id));
        bed.pass(TIMEOUT);
        let alive: Vec<u32> = bed.alive.iter().copied().collect();
        let suspects = bed.suspects();
        assert_eq!(suspects.len(), gone.len());
        for suspicion in suspects {
            assert_eq!(suspicion.grantors, bed.incarnations(&alive));
            assert!(!bed.fences_with(&suspicion, &suspicion.grantors[1..]));
            assert!(bed.fences(&suspicion));
        }
    }
}

#[test]
fn replicas_that_become_unreachable_together_move_from_isr_to_elr_together() {
    let mut bed = Bed::new(5, settings());
    bed.cluster.topic("t", &[2, 5, 1], 2);
    bed.pass(TICK);
    bed.alive.retain(|id| ![2, 5].contains(id));
    bed.pass(TIMEOUT);
    let suspects = bed.suspects().into_iter();
    let responses: Vec<Inquired> = suspects.map(|one| (one.clone(), one.grantors)).collect();
    assert!(!bed.fences(&responses[0].0));
    let decision = bed.ask(|policy, now| policy.decide_silence(now, &responses));
    assert_eq!(bed.cluster.apply(decision), [node(2), node(5)].into());
    assert_eq!(bed.cluster.partition("t").elr, nodes(&[2, 5]));
}

#[test]
fn a_just_unfenced_broker_is_among_those_asked_to_confirm_that_a_leader_is_unreachable() {
    let mut bed = Bed::with_silent_leader(4);
    bed.cluster.fence(4);
    bed.tick();
    assert_eq!(bed.suspect_ids(), nodes(&[]));
    assert!(!bed.beat(&bed.heartbeat(4)).fenced);
    assert_eq!(bed.suspicion().grantors, bed.incarnations(&[1, 3, 4]));
}

#[test]
fn fast_failover_fences_a_broker_that_becomes_unreachable_during_controlled_shutdown() {
    let mut bed = Bed::with_silent_leader(3);
    let stops = shut_down_broker(&bed.cluster.image, node(2), bed.cluster.epoch(2));
    bed.cluster.apply(stops);
    bed.tick();
    let suspicion = bed.suspicion();
    assert!(bed.fences(&suspicion));
}

#[test]
fn a_new_controller_waits_a_full_timeout_before_fencing_an_unreachable_broker() {
    let mut bed = Bed::with_silent_leader(3);
    let old = bed.suspicion();
    bed.term = Some(2);
    assert_eq!(bed.suspect_ids(), nodes(&[]));
    bed.pass(TIMEOUT);
    assert!(!bed.fences(&old), "it was asked in an earlier term");
    let suspicion = bed.suspicion();
    assert!(bed.fences(&suspicion));
}

#[test]
fn a_new_controller_delays_fast_failure_detection_if_a_broker_is_already_fenced() {
    let mut bed = Bed::new(4, settings());
    bed.alive.remove(&4);
    bed.pass(3 * SESSION);
    bed.term = Some(2);
    bed.tick();
    bed.pass(SESSION - TIMEOUT - TICK);
    bed.alive.remove(&2);
    bed.pass(TIMEOUT);
    assert_eq!(bed.suspect_ids(), nodes(&[]));
    bed.pass(TICK);
    assert_eq!(bed.suspect_ids(), nodes(&[2]));
}

#[test]
fn a_broker_id_fenced_by_fast_failover_cannot_register_again_until_its_session_expires() {
    let mut bed = Bed::with_silent_leader(3);
    let suspicion = bed.suspicion();
    assert!(bed.fences(&suspicion));
    let copy = bed.cluster.register_request(2, SessionEnd::Unclean, &[]);
    let error = |bed: &mut Bed| {
        bed.ask(|policy, now| policy.decide_registration(now, &copy, &is_synced).err())
    };
    let duplicate = ControllerError::DuplicateBroker { node_id: node(2) };
    assert_eq!(error(&mut bed), Some(duplicate));
    bed.pass(SESSION - TIMEOUT);
    assert_eq!(error(&mut bed), None);
}
