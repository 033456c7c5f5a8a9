//! Leaders whose links or disks do not let them work.

use super::*;
use crate::liveness::health::{Condition, Outlook};
use crate::metadata::image::PartitionImage;
use crate::replication::log_comparison::tests::outline;

/// Long enough for a check result to settle, and for a step after it.
const A_WHILE: u64 = 10 * TICK;

impl Bed {
    /// Sets the check results. A pair of equal brokers stands for the disk of that broker.
    fn sees(&mut self, troubles: &[(u32, u32, Condition)]) {
        let mut outlook = Outlook::default();
        for (from, to, condition) in troubles {
            match from == to {
                true => outlook.view.set_disk(node(*from), *condition),
                false => outlook.view.set_calls(node(*from), node(*to), *condition),
            }
        }
        self.policy.on_health(&outlook);
    }

    /// A broker is fenced and comes back, while the check results still say that nobody can call it.
    fn leaves_and_returns(&mut self, id: u32, restarts: bool) {
        self.alive.remove(&id);
        self.pass(SESSION + TICK);
        let others = self.alive.iter();
        let calls: Vec<_> = others.map(|from| (*from, id, Condition::Down)).collect();
        self.sees(&calls);
        if restarts {
            self.cluster.register(id, SessionEnd::Clean, &[]);
            self.policy.registered(node(id), self.now_ms);
        }
        self.alive.insert(id);
        self.pass(TICK);
    }

    fn leader(&self) -> Option<u32> {
        self.orders().leader.map(NodeId::get)
    }
}

const CUT_FROM_FOLLOWERS: [(u32, u32, Condition); 2] =
    [(2, 3, Condition::Down), (4, 2, Condition::Down)];

#[test]
fn leadership_moves_only_to_a_replica_with_healthier_disks_or_network_links() {
    use Condition::{Down, Held, Slow};
    type Troubles<'a> = &'a [(u32, u32, Condition)];
    let cases: [(Troubles<'_>, u32); 11] = [
        (&CUT_FROM_FOLLOWERS, 3),
        (&[(2, 2, Down)], 3),
        (&[(2, 2, Slow)], 3),
        (&[(1, 2, Down)], 3),
        (&[(2, 1, Down), (2, 3, Down)], 4),
        (&[(2, 2, Down), (3, 3, Held)], 3),
        (&[(2, 3, Down)], 2),
        (&[(2, 2, Held)], 2),
        (&[(2, 2, Slow), (3, 3, Slow), (4, 4, Slow)], 2),
        (&[(2, 2, Down), (3, 4, Down)], 2),
        (&[(1, 1, Down)], 2),
    ];
    for (troubles, leader) in cases {
        let mut bed = Bed::with_partition(None);
        bed.sees(troubles);
        bed.pass(5 * A_WHILE);
        assert_eq!(bed.leader(), Some(leader), "{troubles:?}");
    }
}

#[test]
fn a_new_controller_moves_leadership_only_to_brokers_that_have_sent_it_a_heartbeat() {
    for (unheard, leader) in [(&[][..], 3), (&[3], 4), (&[3, 4], 2)] {
        let mut bed = Bed::with_partition(None);
        bed.term = Some(2);
        bed.alive.retain(|id| !unheard.contains(id));
        bed.sees(&[(2, 2, Condition::Down)]);
        bed.pass(3 * TICK);
        assert_eq!(bed.leader(), Some(leader), "{unheard:?}");
    }
}

/// Broker 4 reports that it is cut off from the other replicas. It must stay in the ISR, and then lead.
fn assert_takeover_after_report_of_split(bed: &mut Bed) {
    bed.sees(&[(4, 2, Condition::Down), (4, 3, Condition::Down)]);
    bed.pass(3 * TICK);
    assert_eq!(bed.orders().isr, nodes(&[2, 3, 4]));
    bed.pass(3 * SESSION);
    assert_eq!(bed.leader(), Some(4));
}

#[test]
fn the_only_reachable_replica_takes_over_even_if_it_reports_a_network_split_first() {
    for has_new_controller in [false, true] {
        let mut bed = Bed::with_partition(None);
        bed.term = bed.term.map(|term| term + u64::from(has_new_controller));
        bed.alive.retain(|id| ![2, 3].contains(id));
        bed.pass(SESSION / 3);
        assert_takeover_after_report_of_split(&mut bed);
    }
}

#[test]
fn the_only_reachable_replica_takes_over_even_if_the_controller_was_suspended_during_the_split() {
    let mut bed = Bed::with_partition(None);
    bed.alive.retain(|id| ![2, 3].contains(id));
    bed.now_ms += SESSION;
    assert_takeover_after_report_of_split(&mut bed);
}

#[test]
fn the_only_reachable_replica_stays_eligible_if_it_shuts_down_during_a_network_split() {
    let overdue_ms = SESSION / 3;
    let cases = [
        (0, false),
        (0, true),
        (overdue_ms, false),
        (overdue_ms, true),
    ];
    for (split_ms, does_split_heal) in cases {
        let mut bed = Bed::with_partition(None);
        // The controller has heard all brokers before the split.
        bed.pass(TICK);
        bed.alive.retain(|id| ![2, 3].contains(id));
        bed.pass(split_ms);
        bed.alive.remove(&4);
        let asks_to_stop = |bed: &mut Bed| {
            bed.pass(TICK);
            let request = BrokerHeartbeatRequest {
                wants_shutdown: true,
                ..bed.heartbeat(4)
            };
            bed.beat(&request).may_shut_down
        };
        assert!(!(0..3).any(|_| asks_to_stop(&mut bed)));
        assert_eq!(bed.orders().isr, nodes(&[2, 3, 4]));
        if does_split_heal {
            bed.alive.extend([2, 3]);
        }
        assert!((0..SESSION / TICK).any(|_| asks_to_stop(&mut bed)));
        let orders = bed.orders();
        let is_eligible = orders.isr.contains(&node(4)) || orders.elr.contains(&node(4));
        assert_eq!(is_eligible, !does_split_heal, "{orders:?}");
    }
}

#[test]
fn brokers_that_shut_down_together_do_not_wait_for_one_that_has_stopped() {
    let mut bed = Bed::with_partition(None);
    bed.pass(TICK);
    let mut asks_to_stop = |id: u32| {
        bed.beat(&bed.heartbeat(1));
        let request = BrokerHeartbeatRequest {
            wants_shutdown: true,
            ..bed.heartbeat(id)
        };
        bed.beat(&request).may_shut_down
    };
    for follower in [3, 4] {
        assert!(!asks_to_stop(follower));
    }
    for id in [2, 3, 4] {
        assert!((0..3).any(|_| asks_to_stop(id)), "{id}");
    }
}

#[test]
fn a_leader_does_not_make_way_for_elr_replicas_that_send_no_heartbeats() {
    let mut bed = Bed::with_partition(None);
    bed.cluster.alter("synced-orders", &[2]);
    let epoch = bed.orders().leader_epoch;
    bed.alive.retain(|id| *id <= 2);
    bed.pass(SESSION / 3);
    bed.sees(&CUT_FROM_FOLLOWERS);
    bed.pass(3 * SESSION);
    assert_eq!((bed.leader(), bed.orders().leader_epoch), (Some(2), epoch));
}

#[test]
fn a_brief_link_failure_moves_no_leader() {
    let mut bed = Bed::with_partition(None);
    let before: PartitionImage = bed.orders().clone();
    for _ in 0..5 {
        bed.sees(&[(2, 1, Condition::Down)]);
        bed.pass(5 * TICK);
        bed.sees(&[]);
        bed.pass(TICK);
    }
    assert_eq!(*bed.orders(), before);
}

#[test]
fn the_controller_waits_before_moving_leadership_to_a_broker_whose_network_just_recovered() {
    let mut bed = Bed::with_partition(None);
    bed.sees(&[
        (2, 1, Condition::Down),
        (3, 1, Condition::Held),
        (4, 1, Condition::Held),
    ]);
    bed.pass(20 * TICK);
    assert_eq!(bed.leader(), Some(2));
    bed.pass(TICK);
    assert_eq!(bed.leader(), Some(3));
}

#[test]
fn a_former_leader_stays_in_the_isr_until_it_has_learned_of_the_new_leader() {
    let mut bed = Bed::with_partition(None);
    let behind = bed.heartbeat(2);
    bed.alive.remove(&2);
    bed.sees(&CUT_FROM_FOLLOWERS);
    for _ in 0..30 {
        bed.beat(&behind);
        bed.pass(TICK);
    }
    assert_eq!(
        (bed.leader(), &bed.orders().isr),
        (Some(3), &nodes(&[2, 3, 4]))
    );
    bed.alive.insert(2);
    bed.pass(TICK);
    assert_eq!(bed.orders().isr, nodes(&[3, 4]));
}

#[test]
fn a_former_leader_that_rejoins_the_isr_stays_in_it_even_if_the_controller_cannot_reach_it() {
    let mut bed = Bed::with_partition(None);
    bed.sees(&[(1, 2, Condition::Down)]);
    bed.pass(2 * A_WHILE);
    assert_eq!(
        (bed.leader(), &bed.orders().isr),
        (Some(3), &nodes(&[3, 4]))
    );
    bed.cluster.alter("synced-orders", &[2, 3, 4]);
    bed.pass(5 * A_WHILE);
    assert_eq!(bed.orders().isr, nodes(&[2, 3, 4]));
}

#[test]
fn an_unreachable_former_leader_leaves_the_isr_even_if_its_link_flaps() {
    let mut bed = Bed::with_partition(None);
    let behind = bed.heartbeat(2);
    bed.alive.remove(&2);
    bed.sees(&[(1, 2, Condition::Down)]);
    for _ in 0..20 {
        bed.beat(&behind);
        bed.pass(TICK);
    }
    assert_eq!(bed.leader(), Some(3));
    bed.sees(&[(1, 2, Condition::Held), (3, 3, Condition::Slow)]);
    bed.pass(TICK);
    bed.sees(&[(1, 2, Condition::Held)]);
    bed.pass(TICK);
    bed.sees(&[(1, 2, Condition::Down)]);
    bed.alive.insert(2);
    bed.pass(A_WHILE);
    assert_eq!(
        (bed.leader(), &bed.orders().isr),
        (Some(3), &nodes(&[3, 4]))
    );
}

#[test]
fn after_a_failover_the_isr_keeps_the_old_leader_and_drops_a_follower_cut_off_from_the_new_one() {
    let mut bed = Bed::with_partition(None);
    bed.sees(&[(1, 2, Condition::Down)]);
    while bed.leader() == Some(2) {
        bed.pass(TICK);
        assert!(bed.now_ms < 20_000);
    }
    bed.sees(&[(1, 2, Condition::Down), (4, 3, Condition::Down)]);
    bed.pass(3 * TICK);
    assert_eq!(
        (bed.leader(), &bed.orders().isr),
        (Some(3), &nodes(&[2, 3]))
    );
}

#[test]
fn a_leader_cut_off_from_its_followers_is_replaced_by_an_elr_replica() {
    for has_new_controller in [false, true] {
        let mut bed = Bed::with_partition(None);
        bed.cluster.alter("synced-orders", &[2]);
        bed.sees(&CUT_FROM_FOLLOWERS);
        while bed.leader().is_some() {
            bed.pass(TICK);
            assert!(bed.now_ms < 20_000);
        }
        assert_eq!(bed.orders().isr, nodes(&[2]));
        bed.term = bed.term.map(|term| term + u64::from(has_new_controller));
        bed.pass(3 * TICK);
        assert_eq!(bed.orders().elr, nodes(&[2, 3, 4]));
        let (longer, shorter) = (outline(5, &[(0, 12)]), outline(0, &[(0, 10)]));
        let elected = bed.compare(&[(2, &longer), (3, &shorter), (4, &shorter)]);
        assert_eq!(elected, Some((3, Grounds::Confirmed)));
    }
}

#[test]
fn the_preferred_leader_is_restored_only_after_its_network_connectivity_is_stable_again() {
    let mut bed = Bed::with_partition(None);
    bed.policy.settings.leader_balance_ms = Some(TICK);
    bed.sees(&[(2, 1, Condition::Down)]);
    bed.pass(A_WHILE);
    bed.sees(&[(2, 1, Condition::Held)]);
    bed.cluster.alter("synced-orders", &[2, 3, 4]);
    bed.pass(5 * A_WHILE);
    assert_eq!(
        (bed.leader(), &bed.orders().isr),
        (Some(3), &nodes(&[2, 3, 4]))
    );
    bed.sees(&[]);
    bed.pass(A_WHILE);
    assert_eq!(bed.leader(), Some(2));
}

#[test]
fn waiting_for_a_successors_first_heartbeat_does_not_delay_the_election_further() {
    let mut bed = Bed::with_partition(None);
    bed.term = Some(2);
    bed.alive.retain(|id| *id <= 2);
    bed.sees(&[(2, 2, Condition::Slow)]);
    bed.pass(8 * TICK);
    assert_eq!(bed.leader(), Some(2));
    bed.alive.extend([3, 4]);
    bed.pass(TICK);
    assert_eq!(bed.leader(), Some(3));
}

#[test]
fn a_leader_that_has_just_returned_is_not_replaced_for_its_absence() {
    for restarts in [false, true] {
        let mut bed = Bed::running();
        bed.cluster.topic("synced-orders", &[2, 3], 1);
        bed.cluster.alter("synced-orders", &[2]);
        bed.leaves_and_returns(2, restarts);
        bed.cluster.alter("synced-orders", &[2, 3]);
        bed.pass(A_WHILE);
        assert_eq!(bed.leader(), Some(2));
        // Check results that outlast the probe timeout are about the present.
        bed.pass(A_WHILE);
        assert_eq!(bed.leader(), Some(3));
    }
}

#[test]
fn a_follower_that_has_just_returned_is_not_dropped_for_its_absence() {
    let mut bed = Bed::with_partition(None);
    bed.leaves_and_returns(4, true);
    bed.cluster.alter("synced-orders", &[2, 3, 4]);
    bed.pass(A_WHILE);
    assert_eq!(bed.orders().isr, nodes(&[2, 3, 4]));
    bed.pass(A_WHILE);
    assert_eq!(bed.orders().isr, nodes(&[2, 3]));
}
