use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch, PartitionId, TopicId};
use highwater_protocol::messages::{AlterPartitionRequest, IsrProposal, SessionEnd};

use super::super::test_cluster::{TestCluster, node, nodes};
use super::super::*;

fn change(
    mut request: AlterPartitionRequest,
    change: impl FnOnce(&mut IsrProposal),
) -> AlterPartitionRequest {
    change(&mut request.topics[0].partitions[0]);
    request
}

#[test]
fn the_controller_accepts_an_isr_change_only_with_the_current_partition_epoch() {
    let mut cluster = TestCluster::of(3).with_topic("a", &[1, 2, 3], 2);
    let proposal = cluster.proposal("a", &[3, 1]);
    let response = cluster.send(&proposal);
    assert_eq!(response.error, ErrorCode::None);
    assert_eq!(response.isr, nodes(&[1, 3]));
    assert_eq!(response.partition_epoch, 1);
    assert_eq!(response.leader_epoch, LeaderEpoch::ZERO);
    assert_eq!(response.leader, Some(node(1)));

    // The leader repeats the proposal after a lost response: it is stale, and the response has the current state.
    let again = cluster.send(&proposal);
    assert_eq!(again.error, ErrorCode::StalePartitionEpoch);
    assert_eq!((again.isr, again.partition_epoch), (nodes(&[1, 3]), 1));

    // By proposing the current state, a leader makes sure that an older proposal comes too late. So the proposal counts
    // as a change although nothing else changes.
    let older = cluster.proposal("a", &[1, 2, 3]);
    let same = cluster.proposal("a", &[1, 3]);
    let response = cluster.send(&same);
    assert_eq!(response.error, ErrorCode::None);
    assert_eq!(
        (response.isr, response.partition_epoch),
        (nodes(&[1, 3]), 2)
    );
    assert_eq!(cluster.send(&older).error, ErrorCode::StalePartitionEpoch);
}

#[test]
fn each_invalid_isr_proposal_is_refused_with_its_error_code() {
    let mut cluster = TestCluster::of(4).with_topic("a", &[1, 2, 3], 1);
    cluster.fence(3);
    cluster.unfence(3);
    let good = cluster.proposal("a", &[1, 2]);
    let now = cluster.partition("a").clone();
    let error = |cluster: &TestCluster, request: &AlterPartitionRequest| {
        let decision = alter_partition(&cluster.image, request).unwrap();
        assert!(decision.records.is_empty());
        let response = decision.reply.topics[0].partitions[0].clone();
        assert_ne!(response.error, ErrorCode::None);
        response.error
    };

    let mut stale = good.clone();
    stale.broker_epoch = BrokerEpoch::new(1);
    let refused = alter_partition(&cluster.image, &stale).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::StaleBrokerEpoch);

    let mut elsewhere = good.clone();
    elsewhere.topics[0].topic_id = TopicId::from_bytes([0; 16]);
    assert_eq!(error(&cluster, &elsewhere), ErrorCode::UnknownTopicId);
    let elsewhere = change(good.clone(), |p| p.partition = PartitionId::new(1));
    assert_eq!(
        error(&cluster, &elsewhere),
        ErrorCode::UnknownTopicOrPartition
    );

    let newer = change(good.clone(), |p| p.leader_epoch = LeaderEpoch::new(99));
    assert_eq!(error(&cluster, &newer), ErrorCode::NotController);
    let newer = change(good.clone(), |p| p.partition_epoch += 1);
    assert_eq!(error(&cluster, &newer), ErrorCode::NotController);

    let mut not_leader = good.clone();
    not_leader.node_id = node(2);
    not_leader.broker_epoch = cluster.epoch(2);
    assert_eq!(error(&cluster, &not_leader), ErrorCode::InvalidRequest);

    let older = change(good.clone(), |p| p.partition_epoch -= 1);
    assert_eq!(error(&cluster, &older), ErrorCode::StalePartitionEpoch);

    let members = |ids: &[u32]| {
        cluster.proposal("a", ids).topics[0].partitions[0]
            .isr
            .clone()
    };
    for isr in [&[1, 2, 4][..], &[2], &[], &[1, 2, 2]] {
        let odd = change(good.clone(), |p| p.isr = members(isr));
        assert_eq!(error(&cluster, &odd), ErrorCode::InvalidRequest, "{isr:?}");
    }

    let mut wrong_life = members(&[1, 2]);
    wrong_life[1].broker_epoch = BrokerEpoch::new(1);
    let wrong_life = change(good.clone(), |p| p.isr = wrong_life);
    assert_eq!(error(&cluster, &wrong_life), ErrorCode::IneligibleReplica);
    let with_three = cluster.proposal("a", &[1, 2, 3]);
    cluster.fence(3);
    assert_eq!(error(&cluster, &with_three), ErrorCode::IneligibleReplica);
    cluster.unfence(3);
    cluster.apply(shut_down_broker(&cluster.image, node(3), cluster.epoch(3)));
    assert_eq!(error(&cluster, &with_three), ErrorCode::IneligibleReplica);

    // A new leader epoch fences the proposals of the old one, even if the leader is the same.
    cluster.fence(1);
    cluster.unfence(1);
    assert!(cluster.partition("a").leader_epoch > now.leader_epoch);
    assert_eq!(error(&cluster, &good), ErrorCode::FencedLeaderEpoch);
}

#[test]
fn a_restarted_replica_cannot_join_the_isr_under_its_old_broker_epoch() {
    let mut cluster = TestCluster::of(2).with_topic("a", &[1, 2], 1);
    cluster.alter("a", &[1]);
    let proposal = cluster.proposal("a", &[1, 2]);
    cluster.start(2, SessionEnd::Clean);
    assert_eq!(cluster.send(&proposal).error, ErrorCode::IneligibleReplica);
    cluster.alter("a", &[1, 2]);
}

#[test]
fn alter_partition_refuses_a_second_entry_for_the_same_partition_as_stale() {
    let mut cluster = TestCluster::of(2);
    cluster.topic("a", &[1, 2], 1);
    cluster.topic("b", &[1, 2], 1);
    let mut request = cluster.proposal("a", &[1]);
    let twice = request.topics[0].partitions[0].clone();
    request.topics[0].partitions.push(twice);
    request.topics.extend(cluster.proposal("b", &[1]).topics);
    let decision = alter_partition(&cluster.image, &request).unwrap();
    assert_eq!(decision.records.len(), 2);
    let errors: Vec<ErrorCode> = decision
        .reply
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|response| response.error))
        .collect();
    assert_eq!(
        errors,
        [
            ErrorCode::None,
            ErrorCode::StalePartitionEpoch,
            ErrorCode::None
        ]
    );
    cluster.apply(Ok(decision));
}

#[test]
fn a_reassignment_completes_when_the_new_leader_confirms_the_expanded_isr() {
    let mut cluster = TestCluster::of(3).with_topic("a", &[1, 2], 2);
    cluster.move_to("a", &[3, 2]);
    assert_eq!(cluster.partition("a").replicas, nodes(&[3, 2, 1]));
    let proposal = cluster.proposal("a", &[1, 2, 3]);
    let response = cluster.send(&proposal);
    assert_eq!(response.error, ErrorCode::None);
    // It was the leader that the move removes, so its successor must confirm.
    assert_eq!(response.leader, Some(node(3)));
    let response = cluster.send(&cluster.proposal("a", &[1, 2, 3]));
    assert_eq!(
        (response.leader, response.isr),
        (Some(node(3)), nodes(&[3, 2]))
    );
    let partition = cluster.partition("a");
    assert_eq!(partition.replicas, nodes(&[3, 2]));
    assert!(!partition.is_moving());
}

#[test]
fn after_an_unclean_election_the_isr_grows_only_once_the_leader_reports_recovery() {
    let mut cluster = TestCluster::of(2).with_topic("fast", &[1, 2], 1);
    cluster.alter("fast", &[1]);
    cluster.fence(1);
    cluster.elect_unclean("fast", 2);
    assert!(cluster.partition("fast").recovering);
    cluster.unfence(1);

    let both = cluster.proposal("fast", &[1, 2]);
    let silent = change(both.clone(), |p| p.recovered = false);
    assert_eq!(cluster.send(&silent).error, ErrorCode::InvalidRequest);
    assert_eq!(cluster.send(&both).error, ErrorCode::None);
    assert!(!cluster.partition("fast").recovering);
    // A proposal cannot bring it back.
    let silent = change(cluster.proposal("fast", &[2]), |p| p.recovered = false);
    assert_eq!(cluster.send(&silent).error, ErrorCode::None);
    assert!(!cluster.partition("fast").recovering);
}

#[test]
fn an_isr_proposal_from_before_a_min_isr_change_gets_stale_partition_epoch() {
    let mut cluster = TestCluster::of(3).with_topic("a", &[1, 2, 3], 2);
    let old = cluster.proposal("a", &[1, 3]);
    cluster.apply(cluster.config_change("a", 3, &[]));
    assert_eq!(cluster.send(&old).error, ErrorCode::StalePartitionEpoch);
    assert_eq!(cluster.partition("a").leader_epoch, LeaderEpoch::ZERO);
}
