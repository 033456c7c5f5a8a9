//! Proposals for the in-sync replicas.

use highwater_cluster::replication::leader::{
    AlterOutcome, FollowerFetch, PartitionLeader, WrittenMeans,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, NodeId, Offset, PartitionId};
use highwater_protocol::messages::{Acks, IsrDecision, IsrProposal};

use super::leader::{EPOCH, LAG_MS, at, deliver, fetch, fetched, leader, node, view, with_min};

fn proposed(leader: &mut PartitionLeader) -> Option<(IsrProposal, Vec<u32>)> {
    let proposal = leader.take_proposal(PartitionId::new(0))?;
    let members = proposal.isr.iter().map(|member| member.node_id.get());
    let members = members.collect();
    Some((proposal, members))
}

/// A leader that is alone in sync, and its proposal that node 2 joins.
fn proposing() -> (PartitionLeader, IsrProposal) {
    let mut leader = leader(WrittenMeans::Appended, 1, &[1], 2);
    fetched(&mut leader, 2, 10, 1);
    let (proposal, _) = proposed(&mut leader).unwrap();
    (leader, proposal)
}

fn changed(partition_epoch: u32, isr: &[u32]) -> AlterOutcome {
    AlterOutcome::Changed {
        leader_epoch: EPOCH,
        partition_epoch,
        isr: isr.iter().map(|id| node(*id)).collect(),
    }
}

fn maximal(leader: &PartitionLeader) -> Vec<NodeId> {
    let mut all: Vec<_> = leader.maximal_isr().collect();
    all.sort();
    all
}

#[test]
fn a_follower_must_reach_the_start_offset_of_the_leader_epoch_to_join_the_isr() {
    let mut leader = leader(WrittenMeans::Appended, 1, &[1], 2);
    // The leader is the only in-sync replica, so everything is committed.
    assert_eq!(leader.high_watermark(), Offset::new(10));
    fetched(&mut leader, 2, 9, 1);
    assert!(!leader.has_proposal());

    let mut behind = super::leader::leader(WrittenMeans::Appended, 2, &[1], 2);
    assert_eq!(behind.high_watermark(), Offset::new(4));
    fetched(&mut behind, 2, 9, 1);
    assert!(
        !behind.has_proposal(),
        "the last leader may have committed up to 10"
    );
    fetched(&mut behind, 2, 10, 2);
    let (proposal, members) = proposed(&mut behind).unwrap();
    assert_eq!(members, [1, 2]);
    assert_eq!(
        (proposal.leader_epoch, proposal.partition_epoch),
        (EPOCH, 5)
    );
    assert_eq!(proposal.isr[1].broker_epoch, BrokerEpoch::new(20));
    assert!(proposed(&mut behind).is_none(), "one at a time");
    // The high watermark waits for the follower already, but one in-sync replica is still too few to commit.
    assert_eq!(maximal(&behind), [node(1), node(2)]);
    assert_eq!(behind.high_watermark(), Offset::new(4));
    behind.on_alter_outcome(&proposal, changed(6, &[1, 2]), at(3));
    assert_eq!(behind.high_watermark(), Offset::new(10));
}

#[test]
fn if_writes_require_fsync_a_follower_joins_the_isr_only_once_it_has_caught_up_on_disk() {
    let mut leader = leader(WrittenMeans::Durable, 1, &[1], 2);
    deliver(&mut leader, &fetch(2, 10, 9), 1).unwrap();
    assert!(!leader.has_proposal());
    deliver(&mut leader, &fetch(2, 10, 10), 2).unwrap();
    assert!(leader.has_proposal());
}

#[test]
fn a_follower_must_be_unfenced_and_fetch_in_its_current_broker_epoch_to_join_the_isr() {
    let mut leader = leader(WrittenMeans::Appended, 1, &[1], 2);
    let mut fenced = view(6, &[1], 2);
    fenced.replicas.get_mut(&node(2)).unwrap().is_active = false;
    leader.on_image(&fenced, at(1));
    fetched(&mut leader, 2, 10, 2);
    assert!(!leader.has_proposal());
    let mut anew = view(7, &[1], 2);
    anew.replicas.get_mut(&node(2)).unwrap().epoch = Some(BrokerEpoch::new(21));
    leader.on_image(&anew, at(3));
    assert!(!leader.has_proposal(), "it proved itself in another life");
    let mut reborn = fetch(2, 10, 10);
    reborn.broker_epoch = BrokerEpoch::new(21);
    deliver(&mut leader, &reborn, 4).unwrap();
    let (proposal, _) = proposed(&mut leader).unwrap();
    assert_eq!(proposal.isr[1].broker_epoch, BrokerEpoch::new(21));
}

#[test]
fn a_replica_reassigned_away_and_back_must_fetch_again_before_it_rejoins_the_isr() {
    let mut leader = leader(WrittenMeans::Appended, 1, &[1, 2], 2);
    fetched(&mut leader, 2, 10, 1);
    leader.on_image(&view(6, &[1], 1), at(2));
    leader.on_image(&view(7, &[1], 2), at(3));
    assert!(!leader.has_proposal());
    fetched(&mut leader, 2, 10, 4);
    assert!(leader.has_proposal());
}

#[test]
fn a_lagging_follower_holds_the_high_watermark_until_its_removal_is_confirmed() {
    let mut leader = leader(WrittenMeans::Appended, 1, &[1, 2, 3], 3);
    fetched(&mut leader, 2, 10, 1);
    fetched(&mut leader, 3, 10, 1);
    leader.on_appended(Offset::new(20), Acks::Leader);
    for now in (1..=5).map(|n| n * LAG_MS / 4) {
        fetched(&mut leader, 2, 20, now);
        leader.on_tick(at(now));
    }
    let (proposal, members) = proposed(&mut leader).unwrap();
    assert_eq!(members, [1, 2]);
    assert_eq!(
        leader.high_watermark(),
        Offset::new(10),
        "3 counts until it is out"
    );
    leader.on_alter_outcome(&proposal, changed(6, &[1, 2]), at(1300));
    assert_eq!(leader.high_watermark(), Offset::new(20));
    // The follower may join again once it has caught up.
    fetched(&mut leader, 3, 15, 1400);
    assert!(!leader.has_proposal());
    fetched(&mut leader, 3, 20, 1401);
    assert_eq!(proposed(&mut leader).unwrap().1, [1, 2, 3]);
}

#[test]
fn a_caught_up_follower_of_an_idle_partition_stays_in_the_isr_without_fetching() {
    let mut leader = leader(WrittenMeans::Appended, 1, &[1, 2], 2);
    fetched(&mut leader, 2, 10, 1);
    for n in 1..40 {
        leader.on_tick(at(n * LAG_MS / 4));
    }
    assert!(!leader.has_proposal());
}

#[test]
fn a_follower_whose_fsync_trails_by_a_few_fetches_stays_in_the_isr() {
    let mut leader = leader(WrittenMeans::Durable, 1, &[1, 2], 2);
    let mut end = 10;
    for n in 1..100 {
        let now = n * LAG_MS / 20;
        end += 10;
        leader.on_appended(Offset::new(end), Acks::Leader);
        leader.on_durable(Offset::new(end));
        // The follower's disk is always several fetches behind.
        deliver(&mut leader, &fetch(2, end, end.saturating_sub(35)), now).unwrap();
        leader.on_tick(at(now));
        assert!(!leader.has_proposal(), "at {now} ms");
    }
}

/// Reports and fetches of a follower travel beside each other, and either may overtake the other.
#[test]
fn the_leader_does_not_mistake_reordered_progress_reports_for_a_truncated_follower_log() {
    let report = |end, durable| FollowerFetch {
        is_report: true,
        ..fetch(2, end, durable)
    };
    let mut leader = leader(WrittenMeans::Durable, 1, &[1, 2], 2);
    fetched(&mut leader, 2, 10, 1);
    leader.on_appended(Offset::new(30), Acks::Leader);
    leader.on_durable(Offset::new(30));
    deliver(&mut leader, &fetch(2, 20, 10), 2).unwrap();
    deliver(&mut leader, &report(15, 12), 3).unwrap();
    leader.on_tick(at(4));
    assert!(!leader.has_proposal(), "it was caught up 3 ms ago");
    deliver(&mut leader, &report(20, 20), 5).unwrap();
    assert_eq!(leader.high_watermark(), Offset::new(20));
    // This fetch was sent before the records were durable, and arrived after the report. It takes nothing
    // back.
    deliver(&mut leader, &fetch(2, 20, 15), 6).unwrap();
    let known = leader.followers().next().unwrap().1.unwrap();
    assert_eq!(known.durable_end, Offset::new(20));
    // A fetch is not overtaken: the log has become shorter.
    deliver(&mut leader, &fetch(2, 0, 0), 7).unwrap();
    let known = leader.followers().next().unwrap().1.unwrap();
    assert_eq!(known.log_end, Offset::ZERO);
    leader.on_tick(at(8));
    assert_eq!(proposed(&mut leader).unwrap().1, [1]);
}

#[test]
fn a_leader_that_resumes_after_a_pause_does_not_shrink_the_isr_at_once() {
    let mut leader = leader(WrittenMeans::Appended, 1, &[1, 2, 3], 3);
    leader.on_appended(Offset::new(20), Acks::Leader);
    leader.on_tick(at(LAG_MS / 4));
    let woken = 100 * LAG_MS;
    leader.on_tick(at(woken));
    assert!(!leader.has_proposal());
    leader.on_tick(at(woken + LAG_MS / 4));
    assert!(!leader.has_proposal(), "they have a whole lag from then on");
    for n in 2..=5 {
        leader.on_tick(at(woken + n * LAG_MS / 4));
    }
    assert_eq!(proposed(&mut leader).unwrap().1, [1]);
}

#[test]
fn an_isr_proposal_with_an_unknown_outcome_is_retried_unchanged() {
    let mut leader = leader(WrittenMeans::Appended, 2, &[1, 2], 3);
    fetched(&mut leader, 2, 10, 1);
    fetched(&mut leader, 3, 10, 2);
    let (first, _) = proposed(&mut leader).unwrap();
    leader.on_alter_outcome(&first, AlterOutcome::Unknown, at(3));
    assert_eq!(maximal(&leader), [node(1), node(2), node(3)]);
    // Without the pending proposal, the leader would propose to remove the others by now.
    for n in 1..10 {
        leader.on_tick(at(n * LAG_MS / 4));
    }
    let (again, _) = proposed(&mut leader).unwrap();
    assert_eq!(again, first);
    // The controller had applied the first copy, and the metadata shows it.
    leader.on_alter_outcome(&again, AlterOutcome::Behind, at(4000));
    assert_eq!(maximal(&leader), [node(1), node(2), node(3)]);
    leader.on_image(&with_min(2, view(6, &[1, 2, 3], 3)), at(4001));
    assert_eq!(leader.isr().len(), 3);
    assert_eq!(leader.partition_epoch(), 6);
}

#[test]
fn metadata_and_the_alter_partition_response_may_arrive_in_either_order() {
    let (mut leader, proposal) = proposing();
    leader.on_image(&view(6, &[1, 2], 2), at(2));
    assert_eq!(leader.isr().len(), 2);
    // The metadata is at partition epoch 7 already when the response about epoch 6 arrives.
    leader.on_image(&view(7, &[1], 2), at(3));
    leader.on_alter_outcome(&proposal, changed(6, &[1, 2]), at(4));
    assert_eq!((leader.partition_epoch(), leader.isr().len()), (7, 1));
    fetched(&mut leader, 2, 10, 4);
    let (proposal, _) = proposed(&mut leader).unwrap();
    leader.on_alter_outcome(&proposal, changed(8, &[1, 2]), at(5));
    leader.on_image(&view(7, &[1], 2), at(6));
    assert_eq!((leader.partition_epoch(), leader.isr().len()), (8, 2));
}

#[test]
fn a_refused_isr_proposal_is_rolled_back_and_not_retried_at_once() {
    let (mut leader, proposal) = proposing();
    leader.on_alter_outcome(&proposal, AlterOutcome::Ineligible, at(2));
    assert_eq!(maximal(&leader), [node(1)]);
    fetched(&mut leader, 2, 10, 3);
    assert!(!leader.has_proposal());
    leader.on_tick(at(LAG_MS / 4));
    assert!(leader.has_proposal());
}

#[test]
fn the_leader_resends_its_current_isr_to_invalidate_an_alter_partition_that_may_still_be_in_flight()
{
    let (mut leader, proposal) = proposing();
    leader.on_alter_outcome(&proposal, AlterOutcome::Unknown, at(2));
    let (again, _) = proposed(&mut leader).unwrap();
    leader.on_alter_outcome(&again, AlterOutcome::Ineligible, at(3));
    // The first copy may still arrive. Only another change of the partition makes it come too late.
    let (present, members) = proposed(&mut leader).unwrap();
    assert_eq!(members, [1]);
    assert_eq!(maximal(&leader), [node(1), node(2)]);
    leader.on_alter_outcome(&present, changed(6, &[1]), at(4));
    assert_eq!(maximal(&leader), [node(1)]);
}

#[test]
fn alter_partition_responses_are_classified_as_accepted_ineligible_stale_or_unknown() {
    let of = |error| {
        AlterOutcome::of(&IsrDecision {
            partition: PartitionId::new(0),
            error,
            leader: Some(node(1)),
            leader_epoch: EPOCH,
            partition_epoch: 6,
            isr: vec![node(1)],
        })
    };
    assert_eq!(of(ErrorCode::None), changed(6, &[1]));
    assert_eq!(of(ErrorCode::IneligibleReplica), AlterOutcome::Ineligible);
    assert_eq!(of(ErrorCode::StalePartitionEpoch), AlterOutcome::Behind);
    assert_eq!(of(ErrorCode::FencedLeaderEpoch), AlterOutcome::Behind);
    for unclear in [
        ErrorCode::NotController,
        ErrorCode::RequestTimedOut,
        ErrorCode::Internal,
    ] {
        assert_eq!(of(unclear), AlterOutcome::Unknown);
    }
}

/// The controller removed a replica whose log had gone offline. Its leader proposed it again because of its
/// last fetch, and so on thousands of times, while nothing could commit.
#[test]
fn a_follower_removed_from_the_isr_rejoins_only_after_a_new_fetch() {
    let mut leader = leader(WrittenMeans::Appended, 2, &[1, 2, 3], 3);
    fetched(&mut leader, 2, 10, 1);
    fetched(&mut leader, 3, 10, 2);
    leader.on_appended(Offset::new(12), Acks::All);
    fetched(&mut leader, 2, 12, 3);
    leader.on_image(&with_min(2, view(6, &[1, 2], 3)), at(4));
    assert!(
        !leader.has_proposal(),
        "3 was caught up when it was last heard"
    );
    assert_eq!(
        leader.high_watermark(),
        Offset::new(12),
        "and nobody waits for it"
    );
    for n in 1..4 {
        leader.on_tick(at(n * LAG_MS / 4));
        fetched(&mut leader, 2, 12, n * LAG_MS / 4);
        assert!(!leader.has_proposal());
    }
    fetched(&mut leader, 3, 12, LAG_MS);
    assert_eq!(proposed(&mut leader).unwrap().1, [1, 2, 3]);
}
