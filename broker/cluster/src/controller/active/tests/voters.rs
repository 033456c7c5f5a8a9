//! Votes that are taken away, and voters that are removed.

use super::*;
use crate::controller::quorum_members::Members;

fn set(ids: &[u32]) -> BTreeSet<NodeId> {
    nodes(ids).into_iter().collect()
}

impl Bed {
    /// These brokers vote and all others learn.
    fn members(&self, voters: &[u32]) -> Members {
        let voters = set(voters);
        let all = self.cluster.image.brokers().map(|(node, _)| node);
        let learners = all.filter(|node| !voters.contains(node)).collect();
        Members { voters, learners }
    }

    /// The change that the periodic work makes to these voters.
    fn next_voters(&mut self, voters: &[u32]) -> Option<BTreeSet<NodeId>> {
        let members = self.members(voters);
        self.ask(|policy, now| {
            policy.observe_voters(now, &members.voters);
            policy.plan_members(now, &members, |_| true).voters
        })
    }

    fn lacks_voters(&mut self, voters: &[u32]) -> bool {
        let members = self.members(voters);
        self.ask(|policy, now| policy.lacks_voters(now, members))
    }

    /// Brokers 1 to 3 are the voters.
    fn voting(brokers: u32) -> Self {
        let mut bed = Self::new(brokers, settings());
        bed.pass(TICK);
        assert_eq!(bed.next_voters(&[1, 2, 3]), None);
        assert!(!bed.lacks_voters(&[1, 2, 3]));
        bed
    }

    fn restart_in(&mut self, id: u32, rack: &str) {
        let mut request = self.cluster.register_request(id, SessionEnd::Clean, &[]);
        request.rack = Some(rack.to_owned());
        self.cluster.register_with(&request);
        self.policy.registered(node(id), self.now_ms);
        self.tick();
        self.cluster.unfence(id);
    }

    /// Brokers 1 to 3 are the voters. Rack a has 2 and 3, and the vote of 3 is about to move to broker 4 in rack b.
    fn with_crowded_rack() -> Self {
        let mut bed = Self::voting(4);
        for (id, rack) in [(2, "a"), (3, "a"), (4, "b")] {
            bed.restart_in(id, rack);
        }
        bed.pass(3 * SESSION);
        assert_eq!(bed.next_voters(&[1, 2, 3]), Some(set(&[1, 2, 4])));
        bed
    }

    fn begin_shutdown(&mut self, id: u32) -> BrokerHeartbeatRequest {
        let mut last = self.heartbeat(id);
        last.wants_shutdown = true;
        self.beat(&last);
        last
    }

    fn may_remove(&mut self, id: u32, voters: &[u32], keeping_up: &[u32]) -> bool {
        let keeps_up = |node: NodeId| keeping_up.contains(&node.get());
        self.ask(|policy, now| {
            let decided = policy.decide_removal(now, &removal(id, false));
            let checked = policy.check_quorum_without(now, node(id), &set(voters), keeps_up);
            decided.is_ok() && checked.is_ok()
        })
    }
}

#[test]
fn a_controller_change_does_not_reset_the_delay_before_a_demoted_voter_is_promoted_again() {
    for (before, after) in [(Some(1), Some(1)), (None, Some(2))] {
        let mut bed = Bed::voting(3);
        bed.term = before;
        assert_eq!(bed.next_voters(&[1, 2]), None);
        bed.now_ms += 5 * SESSION;
        (bed.term, bed.idle_since_ms) = (after, None);
        bed.pass(5 * SESSION - TICK);
        assert_eq!(bed.next_voters(&[1, 2]), None);
        assert!(bed.lacks_voters(&[1, 2]));
        bed.pass(TICK);
        assert_eq!(bed.next_voters(&[1, 2]), Some(set(&[1, 2, 3])));
    }
}

#[test]
fn a_demoted_voter_that_restarts_is_promoted_again_once_it_is_unfenced() {
    // A broker that was killed counts as active until its session ends.
    for is_fenced in [false, true] {
        let mut bed = Bed::voting(3);
        if is_fenced {
            bed.cluster.fence(3);
        }
        assert_eq!(bed.next_voters(&[1, 2]), None);
        bed.cluster.register(3, SessionEnd::Unclean, &[]);
        assert_eq!(bed.next_voters(&[1, 2]), None);
        assert!(!bed.lacks_voters(&[1, 2]), "no other broker could vote");
        bed.cluster.unfence(3);
        assert_eq!(bed.next_voters(&[1, 2]), Some(set(&[1, 2, 3])));
    }
}

#[test]
fn a_demoted_voter_is_replaced_by_a_spare_node_at_once() {
    let mut bed = Bed::voting(4);
    assert_eq!(bed.next_voters(&[1, 2]), Some(set(&[1, 2, 4])));
}

#[test]
fn a_demoted_voter_is_promoted_again_when_another_voter_is_removed_from_the_cluster() {
    let mut bed = Bed::voting(4);
    assert_eq!(bed.next_voters(&[1, 2, 4]), None);
    bed.cluster.start(3, SessionEnd::Clean);
    assert_eq!(bed.next_voters(&[1, 2, 4]), None, "the vote stays with 4");
    bed.cluster.fence(4);
    bed.cluster.remove(4, false);
    assert!(bed.lacks_voters(&[1, 2, 4]));
    assert_eq!(bed.next_voters(&[1, 2, 4]), Some(set(&[1, 2, 3])));
}

#[test]
fn a_draining_node_becomes_a_voter_only_to_make_the_voter_count_odd() {
    let mut bed = Bed::new(4, settings());
    bed.cluster.topic("t", &[3], 1);
    bed.cluster.drain(3, true);
    assert_eq!(bed.next_voters(&[1]), Some(set(&[1, 2, 4])));
    bed.cluster.fence(4);
    assert_eq!(bed.next_voters(&[1]), None);
    assert!(bed.lacks_voters(&[1, 2]));
    assert_eq!(bed.next_voters(&[1, 2]), Some(set(&[1, 2, 3])));
}

#[test]
fn a_draining_node_stays_a_voter_until_its_replicas_have_moved() {
    let mut bed = Bed::voting(3);
    bed.cluster.topic("t", &[3], 1);
    bed.cluster.drain(3, true);
    assert_eq!(bed.next_voters(&[1, 2, 3]), None);
    bed.cluster.move_to("t", &[1]);
    bed.cluster.alter("t", &[1, 3]);
    bed.cluster.confirm("t");
    assert_eq!(bed.next_voters(&[1, 2, 3]), Some(set(&[1])));
    assert_eq!(bed.next_voters(&[1]), None);
    assert!(!bed.lacks_voters(&[1]));
    bed.cluster.drain(3, false);
    assert_eq!(bed.next_voters(&[1]), Some(set(&[1, 2, 3])));
}

#[test]
fn a_voter_demoted_during_one_drain_can_be_promoted_at_once_during_the_next() {
    let mut bed = Bed::voting(3);
    bed.cluster.drain(3, true);
    assert_eq!(bed.next_voters(&[1, 2, 3]), Some(set(&[1])));
    bed.cluster.fence(3);
    bed.cluster.remove(3, false);
    assert_eq!(bed.next_voters(&[1]), None);
    bed.cluster.drain(1, true);
    assert_eq!(bed.next_voters(&[1]), Some(set(&[2])));
}

#[test]
fn cancelling_a_node_drain_immediately_restores_the_original_raft_voters() {
    let mut bed = Bed::voting(3);
    bed.cluster.drain(3, true);
    assert_eq!(bed.next_voters(&[1, 2, 3]), Some(set(&[1])));
    bed.cluster.drain(3, false);
    assert_eq!(bed.next_voters(&[1]), Some(set(&[1, 2, 3])));
    // The drain is forgotten, so a vote that an operator takes away stays away.
    assert_eq!(bed.next_voters(&[1, 2, 3]), None);
    assert_eq!(bed.next_voters(&[1, 2]), None);
}

#[test]
fn voters_are_rebalanced_one_session_timeout_after_a_broker_changes_its_rack() {
    let mut bed = Bed::voting(4);
    for (id, rack) in [(2, "a"), (3, "b"), (4, "a")] {
        bed.restart_in(id, rack);
    }
    bed.pass(3 * SESSION);
    assert_eq!(bed.next_voters(&[1, 2, 3]), None);
    bed.restart_in(3, "a");
    bed.restart_in(4, "b");
    bed.pass(SESSION / 2);
    assert_eq!(bed.next_voters(&[1, 2, 3]), None);
    bed.pass(SESSION);
    assert_eq!(bed.next_voters(&[1, 2, 3]), Some(set(&[1, 2, 4])));
    assert!(!bed.lacks_voters(&[1, 2, 3]));
    assert_eq!(bed.next_voters(&[1, 2, 4]), None);
    bed.pass(11 * SESSION);
    assert_eq!(bed.next_voters(&[1, 2, 4]), None);
}

#[test]
fn a_node_removed_from_the_quorum_for_rack_balance_rejoins_at_once_if_a_voter_is_drained() {
    for sees_both_sets in [false, true] {
        let mut bed = Bed::with_crowded_rack();
        if sees_both_sets {
            bed.ask(|policy, now| policy.observe_voters(now, &set(&[1, 2, 3, 4])));
        }
        assert_eq!(bed.next_voters(&[1, 2, 4]), None);
        bed.cluster.drain(4, true);
        assert_eq!(bed.next_voters(&[1, 2, 4]), Some(set(&[1, 2, 3])));
    }
}

#[test]
fn a_voter_demoted_for_rack_balance_is_promoted_again_when_the_racks_change() {
    let mut bed = Bed::with_crowded_rack();
    assert_eq!(bed.next_voters(&[1, 2, 4]), None);
    bed.restart_in(2, "b");
    bed.pass(3 * SESSION);
    assert_eq!(bed.next_voters(&[1, 2, 4]), Some(set(&[1, 2, 3])));
}

#[test]
fn the_controller_waits_before_undoing_a_manual_voter_change_that_unbalances_racks() {
    let mut bed = Bed::with_crowded_rack();
    assert_eq!(bed.next_voters(&[1, 2, 4]), None);
    assert_eq!(bed.next_voters(&[1, 2, 3]), None);
    bed.pass(10 * SESSION - TICK);
    assert_eq!(bed.next_voters(&[1, 2, 3]), None);
    bed.pass(TICK);
    assert_eq!(bed.next_voters(&[1, 2, 3]), Some(set(&[1, 2, 4])));
}

#[test]
fn a_stopping_voter_may_be_removed_from_the_cluster_only_if_the_other_voters_keep_a_majority() {
    let mut bed = Bed::voting(4);
    bed.begin_shutdown(3);
    assert!(bed.may_remove(3, &[1, 2, 3], &[1, 2]));
    assert!(!bed.may_remove(3, &[1, 2, 3], &[1, 3, 4]), "2 has failed");
    assert!(!bed.may_remove(3, &[1, 3], &[1, 2, 3]));
    assert!(bed.may_remove(3, &[1, 2, 4], &[1]), "a learner");
    bed.begin_shutdown(2);
    assert!(!bed.may_remove(3, &[1, 2, 3], &[1, 2, 3]), "2 stops, too");

    // The removal of a node that is gone is committed by the others, or not at all.
    bed.alive = BTreeSet::from([1, 4]);
    bed.pass(2 * SESSION);
    assert!(bed.may_remove(3, &[1, 3, 4], &[1]));
}

#[test]
fn the_active_controller_refuses_to_remove_its_own_node_from_the_cluster() {
    let mut bed = Bed::voting(3);
    bed.begin_shutdown(1);
    assert!(!bed.may_remove(1, &[1], &[1, 2, 3]));
    assert!(!bed.may_remove(1, &[1, 2, 3], &[1, 2, 3]));
}

#[test]
fn removing_a_restarted_broker_is_refused_despite_a_late_heartbeat_from_its_last_shutdown() {
    let may_remove = |bed: &mut Bed| bed.may_remove(4, &[1, 2, 3], &[1, 2, 3]);
    let mut bed = Bed::voting(4);
    let ready = bed.heartbeat(4);
    let last = bed.begin_shutdown(4);
    bed.beat(&ready);
    assert!(!bed.cluster.image.broker(node(4)).unwrap().is_active());
    assert!(may_remove(&mut bed));

    bed.cluster.register(4, SessionEnd::Clean, &[]);
    bed.policy.registered(node(4), bed.now_ms);
    assert!(!may_remove(&mut bed), "it starts");
    bed.cluster.unfence(4);
    assert!(bed.hear(&last).is_err());
    assert!(!may_remove(&mut bed), "it runs");
}

#[test]
fn the_controller_refuses_heartbeats_and_registration_from_a_node_removed_during_shutdown() {
    let mut bed = Bed::voting(4);
    let last = bed.begin_shutdown(4);
    let start = bed.cluster.register_request(4, SessionEnd::Clean, &[]);
    let decision = bed.ask(|policy, now| policy.decide_removal(now, &removal(4, false)));
    bed.cluster.apply(decision);
    bed.policy.removed(node(4));
    assert!(bed.hear(&last).is_err());
    let refused = bed.ask(|policy, now| policy.decide_registration(now, &start, &is_synced).err());
    let node_id = node(4);
    assert_eq!(refused, Some(ControllerError::NodeWasRemoved { node_id }));
}
