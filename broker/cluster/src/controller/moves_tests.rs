use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::{MoveReason, SessionEnd};

use super::super::test_cluster::{TestCluster, node, nodes, wanted};
use super::super::*;
use crate::placement::reassignment::{MovesBegun, under_way};

const ZERO: PartitionId = PartitionId::ZERO;

#[test]
fn a_reassignment_removes_old_replicas_only_after_the_new_ones_are_in_sync() {
    let mut cluster = TestCluster::of(4);
    let id = cluster.topic("a", &[1, 2], 2);
    let target = nodes(&[3, 4]);
    let reply = cluster.apply(set_replicas(&cluster.image, id, ZERO, &target));
    assert_eq!(&reply, cluster.partition("a"));
    assert_eq!(reply.replicas, nodes(&[3, 4, 1, 2]));
    assert_eq!((&reply.adding, &reply.removing), (&target, &nodes(&[1, 2])));
    assert_eq!(reply.isr, nodes(&[1, 2]), "a move adds nobody to the ISR");
    assert_eq!(reply.leader, Some(node(1)));
    let again = set_replicas(&cluster.image, id, ZERO, &target).unwrap();
    assert!(again.records.is_empty());

    cluster.alter("a", &[1, 2, 3]);
    assert!(cluster.partition("a").is_moving());
    cluster.alter("a", &[1, 3, 4]);
    // The former leader stays in sync until its successor has heard from it.
    let handed_over = cluster.partition("a");
    assert_eq!(handed_over.leader, Some(node(3)));
    assert_eq!(handed_over.isr, nodes(&[3, 4, 1]));
    cluster.confirm("a");
    let done = cluster.partition("a");
    assert_eq!((&done.replicas, &done.isr), (&target, &target));
    assert_eq!(done.leader, Some(node(3)));
}

#[test]
fn a_reassignment_that_only_reorders_replicas_applies_at_once_and_keeps_the_leader() {
    let mut cluster = TestCluster::of(3).with_topic("a", &[1, 2, 3], 2);
    cluster.move_to("a", &[3, 2, 1]);
    let reordered = cluster.partition("a");
    assert_eq!(reordered.replicas, nodes(&[3, 2, 1]));
    assert_eq!(
        reordered.leader,
        Some(node(1)),
        "leaders are not moved by it"
    );
}

#[test]
fn a_reassignment_removes_a_replica_only_when_the_remaining_ones_meet_min_isr() {
    let mut cluster = TestCluster::of(3).with_topic("a", &[1, 2], 2);
    cluster.move_to("a", &[3, 2, 1]);
    cluster.alter("a", &[1, 2, 3]);
    assert_eq!(cluster.partition("a").replicas, nodes(&[3, 2, 1]));
    cluster.alter("a", &[1, 2]);
    cluster.move_to("a", &[3, 2]);
    assert_eq!(cluster.partition("a").removing, nodes(&[1]));
    cluster.alter("a", &[1, 2, 3]);
    cluster.confirm("a");
    assert_eq!(cluster.partition("a").replicas, nodes(&[3, 2]));
    assert_eq!(cluster.partition("a").leader, Some(node(3)));
}

#[test]
fn a_move_can_be_cancelled_unless_min_isr_needs_its_added_replicas() {
    let mut cluster = TestCluster::of(4);
    let id = cluster.topic("a", &[1, 2], 2);
    let nothing = cancel_move(&cluster.image, id, ZERO).unwrap_err();
    assert_eq!(nothing.code(), ErrorCode::PreconditionFailed);
    cluster.move_to("a", &[3, 4]);
    cluster.alter("a", &[1, 2, 3]);
    let before = cluster.partition("a").leader_epoch;
    cluster.apply(cancel_move(&cluster.image, id, ZERO));
    // The added replica that is in sync may have led a moment ago. It is no part of the origin, however often one cancels.
    cluster.apply(cancel_move(&cluster.image, id, ZERO));
    assert_eq!(cluster.partition("a").removing, nodes(&[3]));
    cluster.confirm("a");
    let back = cluster.partition("a");
    assert_eq!(
        (&back.replicas, &back.isr),
        (&nodes(&[1, 2]), &nodes(&[1, 2]))
    );
    assert!(!back.is_moving() && back.leader_epoch > before);

    cluster.move_to("a", &[3, 4]);
    cluster.alter("a", &[1, 2, 3]);
    cluster.alter("a", &[1, 3]);
    let needed = cancel_move(&cluster.image, id, ZERO).unwrap_err();
    assert_eq!(needed.code(), ErrorCode::PreconditionFailed);
    assert!(needed.to_string().contains("only 1 would be in sync"));
    let other = set_replicas(&cluster.image, id, ZERO, &nodes(&[1, 4])).unwrap_err();
    assert_eq!(other.code(), ErrorCode::PreconditionFailed);

    // Eligible replicas count as well: below the minimum, the committed records depend on them.
    cluster.alter("a", &[1]);
    assert_eq!(cluster.partition("a").elr, nodes(&[3]));
    assert!(cancel_move(&cluster.image, id, ZERO).is_err());
}

#[test]
fn a_reassignment_cannot_be_cancelled_while_an_added_replica_is_in_the_last_known_elr() {
    let mut cluster = TestCluster::of(4);
    let id = cluster.topic("a", &[1, 2], 1);
    cluster.move_to("a", &[3, 4]);
    cluster.alter("a", &[1, 3]);
    cluster.fence(1);
    cluster.register(3, SessionEnd::Unclean, &[]);
    assert_eq!(cluster.partition("a").last_known_elr, nodes(&[3]));
    let needed = cancel_move(&cluster.image, id, ZERO).unwrap_err();
    assert_eq!(needed.code(), ErrorCode::PreconditionFailed);
}

#[test]
fn a_move_whose_new_replicas_never_caught_up_can_be_cancelled_below_min_isr() {
    let mut cluster = TestCluster::of(4);
    let id = cluster.topic("a", &[1, 2], 2);
    cluster.move_to("a", &[3, 4]);
    cluster.fence(2);
    cluster.apply(cancel_move(&cluster.image, id, ZERO));
    let back = cluster.partition("a");
    assert_eq!((&back.isr, &back.elr), (&nodes(&[1]), &nodes(&[2])));
}

#[test]
fn changing_a_running_reassignment_keeps_the_replicas_that_are_still_wanted() {
    let mut cluster = TestCluster::of(4).with_topic("a", &[1, 2], 1);
    cluster.move_to("a", &[3, 4]);
    cluster.alter("a", &[1, 2, 4]);
    cluster.move_to("a", &[4, 2]);
    cluster.confirm("a");
    let moved = cluster.partition("a");
    assert_eq!(moved.replicas, nodes(&[4, 2]), "4 is in sync already");
    assert_eq!(moved.isr, nodes(&[4, 2]));
    assert_eq!(moved.leader, Some(node(4)));

    cluster.move_to("a", &[3, 1]);
    cluster.move_to("a", &[3, 2]);
    let moved = cluster.partition("a");
    assert_eq!(moved.replicas, nodes(&[3, 2, 4]));
    assert_eq!(
        (&moved.adding, &moved.removing),
        (&nodes(&[3]), &nodes(&[4]))
    );
}

#[test]
fn a_cancellation_that_is_sent_again_succeeds_and_changes_nothing() {
    let mut cluster = TestCluster::of(3).with_topic("a", &[1, 2], 1);
    cluster.move_to("a", &[1, 3]);
    let cancel = [wanted("a", 0, None)];
    let first = cluster.apply(Ok(move_replicas(&cluster.image, &cancel, None)));
    assert_eq!(first[0].error, ErrorCode::None);
    assert_eq!(first[0].message, None);
    let again = move_replicas(&cluster.image, &cancel, None);
    assert!(again.records.is_empty());
    assert_eq!(again.reply[0].error, ErrorCode::None);
    assert!(again.reply[0].message.is_some());
}

#[test]
fn a_new_controller_counts_a_move_as_balancing_only_if_it_evens_the_replicas() {
    let mut cluster = TestCluster::of(3)
        .with_topic("a", &[1], 1)
        .with_topic("b", &[1], 1)
        .with_topic("c", &[2], 1);
    cluster.move_to("a", &[3]);
    cluster.move_to("c", &[1]);
    let inherited = under_way(&cluster.image, &MovesBegun::new());
    let reason = |name: &str| {
        inherited
            .iter()
            .find(|one| one.topic.as_str() == name)
            .map(|one| one.reason)
    };
    assert_eq!(reason("a"), Some(MoveReason::Balance));
    assert_eq!(reason("c"), Some(MoveReason::Operator));
}

#[test]
fn an_invalid_reassignment_does_not_fail_the_other_reassignments_in_the_request() {
    let mut cluster = TestCluster::of(3);
    cluster.topic("a", &[1, 2], 2);
    cluster.topic("b", &[1], 1);
    let wrong_number = ErrorCode::InvalidReplicationFactor;
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let bad = [
        (wanted("a", 0, Some(&[])), wrong_number),
        (wanted("a", 0, Some(&[1, 1])), ErrorCode::InvalidRequest),
        (wanted("a", 0, Some(&[3])), wrong_number),
        (wanted("a", 0, Some(&[1, 9])), ErrorCode::UnknownNode),
        (wanted("a", 1, None), unknown),
        (wanted("x", 0, Some(&[1])), unknown),
    ];
    for (one, code) in bad {
        let decision = move_replicas(&cluster.image, std::slice::from_ref(&one), Some(2));
        assert!(decision.records.is_empty());
        assert_eq!(decision.reply[0].error, code, "{one:?}");
    }
    let moves = [
        wanted("x", 0, None),
        wanted("b", 0, Some(&[2, 1])),
        wanted("b", 0, Some(&[3])),
        wanted("a", 0, Some(&[3, 2])),
    ];
    let results = cluster.apply(Ok(move_replicas(&cluster.image, &moves, None)));
    let errors: Vec<ErrorCode> = results.iter().map(|result| result.error).collect();
    assert_eq!(
        errors,
        [
            unknown,
            ErrorCode::None,
            ErrorCode::InvalidRequest,
            ErrorCode::None
        ]
    );
    assert_eq!(cluster.partition("b").replicas, nodes(&[2, 1]));
    assert_eq!(cluster.partition("a").replicas, nodes(&[3, 2, 1]));
}
