//! Early fencings.

use highwater_protocol::ids::MetadataVersion;

use super::*;
use crate::controller::shut_down_broker;
use crate::witness::Incarnation;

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

    /// Whether the suspect is fenced with these answers.
    fn fences_with(&mut self, suspicion: &Suspicion, agreed: &[Incarnation]) -> bool {
        let answers = [(suspicion.clone(), agreed.to_vec())];
        let decision = self.ask(|policy, now| policy.decide_silence(now, &answers));
        let before = self.index();
        let fences = !self.cluster.apply(decision).is_empty();
        assert_eq!(fences, self.index() > before);
        fences
    }

    /// Whether the suspect is fenced after a yes from all that were asked.
    fn fences(&mut self, suspicion: &Suspicion) -> bool {
        self.fences_with(suspicion, &suspicion.witnesses)
    }
}

#[test]
fn a_silent_leader_is_replaced_when_all_witnesses_confirm_its_silence() {
    let mut bed = Bed::with_silent_leader(4);
    let suspicion = bed.suspicion();
    assert_eq!(suspicion.subject, (node(2), bed.cluster.epoch(2)));
    assert_eq!(suspicion.witnesses, bed.incarnations(&[1, 3, 4]));
    assert_eq!(suspicion.index, bed.index());
    let most = bed.incarnations(&[1, 3, 3]);
    assert!(!bed.fences_with(&suspicion, &most));
    assert!(bed.fences(&suspicion));
    assert_eq!(bed.cluster.partition("t").leader, Some(node(1)));
    assert!(!bed.fences(&suspicion), "it is fenced already");
}

#[test]
fn brokers_other_than_the_controller_become_suspects_after_the_silence_timeout() {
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
fn the_controllers_own_witness_is_asked_first() {
    let mut bed = Bed::new(4, settings());
    bed.policy.me = node(3);
    bed.alive.remove(&2);
    bed.pass(TICK + TIMEOUT);
    assert_eq!(bed.suspicion().witnesses, bed.incarnations(&[3, 1, 4]));
}

#[test]
fn a_single_witness_is_not_enough() {
    let mut bed = Bed::with_silent_leader(2);
    assert_eq!(bed.suspect_ids(), nodes(&[]));
}

#[test]
fn a_heartbeat_after_the_witnesses_were_asked_prevents_the_fencing() {
    let mut bed = Bed::with_silent_leader(3);
    let suspicion = bed.suspicion();
    assert!(!bed.beat(&bed.heartbeat(2)).fenced);
    bed.pass(TIMEOUT);
    assert!(!bed.fences(&suspicion), "although it is silent again");
}

#[test]
fn a_broker_fenced_early_gets_no_lease_until_it_has_applied_its_fencing() {
    let mut bed = Bed::with_silent_leader(3);
    let (suspicion, late) = (bed.suspicion(), bed.heartbeat(2));
    let answers = [(suspicion.clone(), suspicion.witnesses)];
    let decision = bed.ask(|policy, now| policy.decide_silence(now, &answers));
    assert_eq!(bed.suspect_ids(), nodes(&[]));
    assert_eq!(bed.hear(&late), Ok(None));
    assert_eq!(bed.cluster.apply(decision), [node(2)].into());
    assert!(bed.beat(&late).fenced);
    assert!(!bed.beat(&bed.heartbeat(2)).fenced);
}

#[test]
fn witness_responses_do_not_count_after_the_suspect_or_a_witness_restarts() {
    for restarted in [2, 3] {
        let mut bed = Bed::with_silent_leader(3);
        let suspicion = bed.suspicion();
        bed.cluster.start(restarted, SessionEnd::Clean);
        assert!(!bed.fences(&suspicion), "{restarted}");
    }
}

#[test]
fn a_broker_unfenced_after_the_witnesses_were_asked_must_also_confirm_the_silence() {
    let mut bed = Bed::new(4, settings());
    bed.alive.remove(&4);
    bed.pass(3 * SESSION);
    bed.alive.remove(&2);
    bed.pass(TIMEOUT);
    let suspicion = bed.suspicion();
    assert_eq!(suspicion.witnesses, bed.incarnations(&[1, 3]));
    assert!(!bed.beat(&bed.heartbeat(4)).fenced);
    assert!(!bed.fences(&suspicion));
    let all = bed.incarnations(&[1, 3, 4]);
    assert!(bed.fences_with(&suspicion, &all));
}

#[test]
fn a_broker_that_has_left_prevents_early_fencings_for_a_session() {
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
fn a_removed_broker_may_vouch_but_does_not_count_for_the_size_of_the_cluster() {
    let mut bed = Bed::with_silent_leader(5);
    bed.alive.remove(&5);
    bed.cluster.fence(5);
    assert_eq!(bed.suspect_ids(), nodes(&[2]));
    bed.cluster.remove(5, false);
    assert_eq!(bed.suspect_ids(), nodes(&[]));
}

#[test]
fn a_majority_of_the_brokers_replaces_those_that_fall_silent_together() {
    for (brokers, gone) in [(5, &[2, 5][..]), (7, &[2, 6, 7])] {
        let mut bed = Bed::new(brokers, settings());
        bed.pass(TICK);
        bed.alive.retain(|id| !gone.contains(id));
        bed.pass(TIMEOUT);
        let alive: Vec<u32> = bed.alive.iter().copied().collect();
        let suspects = bed.suspects();
        assert_eq!(suspects.len(), gone.len());
        for suspicion in suspects {
            assert_eq!(suspicion.witnesses, bed.incarnations(&alive));
            assert!(!bed.fences_with(&suspicion, &suspicion.witnesses[1..]));
            assert!(bed.fences(&suspicion));
        }
    }
}

#[test]
fn brokers_that_fall_silent_together_do_not_leave_an_isr_one_by_one() {
    let mut bed = Bed::new(5, settings());
    bed.cluster.topic("t", &[2, 5, 1], 2);
    bed.pass(TICK);
    bed.alive.retain(|id| ![2, 5].contains(id));
    bed.pass(TIMEOUT);
    let suspects = bed.suspects().into_iter();
    let answers: Vec<Inquired> = suspects.map(|one| (one.clone(), one.witnesses)).collect();
    assert!(!bed.fences(&answers[0].0));
    let decision = bed.ask(|policy, now| policy.decide_silence(now, &answers));
    assert_eq!(bed.cluster.apply(decision), [node(2), node(5)].into());
    assert_eq!(bed.cluster.partition("t").elr, nodes(&[2, 5]));
}

#[test]
fn fencing_a_broker_of_an_older_build_early_needs_every_witness() {
    let mut bed = Bed::new(5, settings());
    bed.cluster = TestCluster::of(5).before_comparisons();
    let mut request = bed.cluster.register_request(2, SessionEnd::Clean, &[]);
    request.metadata_versions.highest = MetadataVersion::new(7);
    bed.cluster.register_with(&request);
    bed.pass(2 * SESSION);
    bed.alive.remove(&2);
    bed.pass(TIMEOUT);
    let suspicion = bed.suspicion();
    assert!(!bed.fences_with(&suspicion, &bed.incarnations(&[1, 3, 4])));
    assert!(bed.fences(&suspicion));
}

#[test]
fn a_broker_that_is_back_is_a_witness_again_at_once() {
    let mut bed = Bed::with_silent_leader(4);
    bed.cluster.fence(4);
    bed.tick();
    assert_eq!(bed.suspect_ids(), nodes(&[]));
    assert!(!bed.beat(&bed.heartbeat(4)).fenced);
    assert_eq!(bed.suspicion().witnesses, bed.incarnations(&[1, 3, 4]));
}

#[test]
fn a_broker_that_falls_silent_in_a_controlled_shutdown_is_fenced_early() {
    let mut bed = Bed::with_silent_leader(3);
    let stops = shut_down_broker(&bed.cluster.image, node(2), bed.cluster.epoch(2));
    bed.cluster.apply(stops);
    bed.tick();
    let suspicion = bed.suspicion();
    assert!(bed.fences(&suspicion));
}

#[test]
fn a_new_controller_counts_silence_from_its_activation() {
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
fn a_new_controller_assumes_that_fenced_brokers_have_just_left() {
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
fn a_copy_waits_for_the_session_of_a_broker_that_was_fenced_early() {
    let mut bed = Bed::with_silent_leader(3);
    let suspicion = bed.suspicion();
    assert!(bed.fences(&suspicion));
    let copy = bed.cluster.register_request(2, SessionEnd::Unclean, &[]);
    let refusal = |bed: &mut Bed| {
        bed.ask(|policy, now| policy.decide_registration(now, &copy, &is_synced).err())
    };
    let duplicate = ControllerError::DuplicateBroker { node_id: node(2) };
    assert_eq!(refusal(&mut bed), Some(duplicate));
    bed.pass(SESSION - TIMEOUT);
    assert_eq!(refusal(&mut bed), None);
}
