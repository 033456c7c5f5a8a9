//! Followers whose links or disks are in trouble.

use highwater_cluster::liveness::health::Condition::{self, Down, Held, Slow};
use highwater_cluster::liveness::health::FollowerConditions;
use highwater_cluster::replication::leader::{PartitionLeader, TakeOver, WrittenMeans};
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::Acks;

use super::leader::{at, fetched, leader, node, take_over, view, with_min};

fn conditions(troubled: &[(u32, Condition)]) -> FollowerConditions {
    FollowerConditions {
        troubled: troubled.iter().map(|(id, one)| (node(*id), *one)).collect(),
        may_drop: true,
    }
}

fn proposed(leader: &mut PartitionLeader) -> Option<Vec<u32>> {
    let proposal = leader.take_proposal(PartitionId::new(0))?;
    Some(
        proposal
            .isr
            .iter()
            .map(|member| member.node_id.get())
            .collect(),
    )
}

#[test]
fn a_leader_keeps_unhealthy_followers_in_the_isr_only_if_min_isr_requires_them() {
    type Case<'a> = (&'a [u32], &'a [(u32, Condition)], Option<&'a [u32]>);
    let cases: [Case<'_>; 10] = [
        (&[1, 2, 3], &[(3, Down)], Some(&[1, 2])),
        (&[1, 2, 3], &[(3, Slow)], Some(&[1, 2])),
        (&[1, 2, 3], &[(2, Down), (3, Slow)], Some(&[1, 3])),
        (&[1, 2, 3], &[(3, Held)], None),
        (&[1, 2, 3], &[(2, Down), (3, Down)], None),
        (&[1, 2], &[(3, Held)], None),
        (&[1, 2], &[(2, Held), (3, Held)], None),
        (&[1, 2], &[(2, Down), (3, Held)], Some(&[1, 2, 3])),
        (&[1, 2], &[(2, Down)], Some(&[1, 2, 3])),
        (&[1], &[(2, Down), (3, Down)], Some(&[1, 2])),
    ];
    for (isr, troubled, expected) in cases {
        let mut leader = leader(WrittenMeans::Appended, 2, isr, 3);
        leader.on_conditions(&conditions(troubled), at(1));
        fetched(&mut leader, 2, 10, 2);
        fetched(&mut leader, 3, 10, 2);
        assert_eq!(
            proposed(&mut leader).as_deref(),
            expected,
            "{isr:?} {troubled:?}"
        );
    }
}

#[test]
fn the_high_watermark_does_not_wait_for_a_caught_up_follower_that_may_not_rejoin_the_isr_yet() {
    let mut leader = leader(WrittenMeans::Appended, 2, &[1, 2], 3);
    leader.on_conditions(&conditions(&[(3, Held)]), at(1));
    fetched(&mut leader, 3, 10, 2);
    leader.on_appended(Offset::new(20), Acks::All);
    fetched(&mut leader, 2, 20, 3);
    assert_eq!(leader.high_watermark(), Offset::new(20));
}

#[test]
fn a_new_leader_waits_a_session_timeout_before_dropping_a_dead_follower_from_the_isr() {
    let mut leader = PartitionLeader::new(TakeOver {
        session_ms: 500,
        ..take_over(with_min(2, view(5, &[1, 2, 3], 3)))
    });
    let down = conditions(&[(3, Down)]);
    leader.on_conditions(&down, at(499));
    assert_eq!(proposed(&mut leader), None);
    let ill = FollowerConditions {
        may_drop: false,
        ..down.clone()
    };
    leader.on_conditions(&ill, at(500));
    assert_eq!(proposed(&mut leader), None);
    leader.on_conditions(&down, at(500));
    assert_eq!(proposed(&mut leader), Some(vec![1, 2]));
}
