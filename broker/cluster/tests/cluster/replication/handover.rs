//! What a leader does about a predecessor that may still be running, and about records that it has deleted.

use highwater_cluster::replication::leader::{
    AckState, Departure, PartitionLeader, PartitionView, TakeOver, WrittenMeans,
};
use highwater_protocol::ids::{Offset, PartitionId};

use super::leader::{LAG_MS, at, fetched, leader, node, take_over, view};

const SESSION_MS: u64 = 3 * LAG_MS;

/// Node 1 takes over at offset 10, with three in-sync replicas.
fn successor(departure: Departure) -> PartitionLeader {
    let view = PartitionView {
        departure,
        ..view(5, &[1, 2, 3], 3)
    };
    PartitionLeader::new(TakeOver {
        session_ms: SESSION_MS,
        high_watermark: Offset::new(10),
        ..take_over(view)
    })
}

fn proposed(leader: &mut PartitionLeader) -> Option<Vec<u32>> {
    let proposal = leader.take_proposal(PartitionId::ZERO)?;
    Some(proposal.isr.iter().map(|one| one.node_id.get()).collect())
}

#[test]
fn a_new_leader_confirms_a_leadership_transfer_only_after_the_old_leader_fetches_from_it() {
    let departure = Departure {
        nodes: vec![node(3)],
        is_due: true,
    };
    let mut leader = successor(departure.clone());
    fetched(&mut leader, 2, 10, 1);
    assert!(leader.may_have_rival());
    assert_eq!(proposed(&mut leader), None);
    fetched(&mut leader, 3, 10, 2);
    assert!(!leader.may_have_rival());
    assert_eq!(proposed(&mut leader), Some(vec![1, 2, 3]));

    // A controller that does not end the move is asked again at the next tick, not without pause.
    let unended = PartitionView {
        departure,
        ..view(6, &[1, 2, 3], 3)
    };
    leader.on_image(&unended, at(3));
    assert_eq!(proposed(&mut leader), None);
    leader.on_tick(at(4));
    assert_eq!(proposed(&mut leader), Some(vec![1, 2, 3]));
}

#[test]
fn a_follower_that_never_fetched_from_a_new_leader_stays_in_the_isr_for_a_session_timeout() {
    let mut leader = successor(Departure::default());
    for now in (0..SESSION_MS).step_by(LAG_MS as usize / 4) {
        fetched(&mut leader, 2, 10, now);
        leader.on_tick(at(now));
        assert_eq!(proposed(&mut leader), None, "after {now} ms");
    }
    leader.on_tick(at(SESSION_MS));
    assert_eq!(proposed(&mut leader), Some(vec![1, 2]));
}

#[test]
fn delete_records_completes_once_all_replicas_eligible_to_lead_have_the_new_log_start_offset() {
    let start = Offset::new(3);
    for (isr_min, without_third) in [(2, AckState::Done), (3, AckState::NotEnoughReplicas)] {
        let mut leader = leader(WrittenMeans::Appended, isr_min, &[1, 2], 3);
        leader.on_trimmed(start);
        assert_ne!(leader.trim_state(start), AckState::Done);
        leader.on_follower_start(node(2), start);
        assert_eq!(leader.trim_state(start), without_third);
        leader.on_follower_start(node(3), start);
        assert_eq!(leader.trim_state(start), AckState::Done);
    }
}

#[test]
fn a_follower_joins_the_isr_only_after_it_has_applied_delete_records() {
    let mut leader = leader(WrittenMeans::Appended, 1, &[1], 2);
    leader.on_trimmed(Offset::new(3));
    fetched(&mut leader, 2, 10, 1);
    leader.on_follower_start(node(2), Offset::new(2));
    assert_eq!(proposed(&mut leader), None);
    leader.on_follower_start(node(2), Offset::new(3));
    assert_eq!(proposed(&mut leader), Some(vec![1, 2]));
}
