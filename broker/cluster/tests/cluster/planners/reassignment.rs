//! Moves on request: which targets are valid, and the progress of a move.

use highwater_cluster::placement::reassignment::{
    Factor, MovesBegun, ReassignmentError, ReplicaTarget, check_target, forget_ended,
    moves_in_flight, under_way,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::MoveReason;

use super::cluster::*;

type Checked = Result<ReplicaTarget, ReassignmentError>;

fn check(cluster: &Cluster, replicas: &[u32], factor: Factor) -> Checked {
    check_of(cluster, ("a", 0), replicas, factor)
}

fn check_of(cluster: &Cluster, of: (&str, u32), replicas: &[u32], factor: Factor) -> Checked {
    let (partition, wish) = (PartitionId::new(of.1), nodes(replicas));
    let reason = MoveReason::Operator;
    check_target(&cluster.image, of.0, partition, &wish, factor, reason)
}

fn four_nodes() -> Cluster {
    Cluster::without_racks(4).with_topic("a", &[&[1, 2]])
}

/// The partition moves from node 1 to node 3.
fn moving() -> Cluster {
    let mut cluster = four_nodes();
    let target = check(&cluster, &[3, 2], Factor::MayGrow).unwrap();
    cluster.begin(&target);
    cluster
}

#[test]
fn invalid_reassignment_targets_are_refused_with_their_error_codes() {
    let mut cluster = four_nodes();
    let target = check(&cluster, &[3, 2], Factor::MayGrow).unwrap();
    assert_eq!(target.replicas, nodes(&[3, 2]));
    assert_eq!(target.topic_id, cluster.image.topic("a").unwrap().id);
    assert!(check(&cluster, &[1, 2], Factor::MayGrow).is_ok());
    assert!(check(&cluster, &[1, 2, 3], Factor::MayGrow).is_ok());

    let refused = |cluster: &Cluster, replicas: &[u32]| {
        let error = check(cluster, replicas, Factor::MayGrow).unwrap_err();
        (error.code(), error.to_string())
    };
    let precondition = |text: &str| (ErrorCode::PreconditionFailed, text.to_owned());
    assert_eq!(
        refused(&cluster, &[1]),
        (
            ErrorCode::InvalidReplicationFactor,
            "partitions of topic a have 2 replicas, not 1".to_owned()
        )
    );
    assert_eq!(
        refused(&cluster, &[]).0,
        ErrorCode::InvalidReplicationFactor
    );
    assert!(check(&cluster, &[1], Factor::MayChange).is_ok());
    assert_eq!(refused(&cluster, &[3, 3]).0, ErrorCode::InvalidRequest);
    assert_eq!(refused(&cluster, &[1, 9]).0, ErrorCode::UnknownNode);
    cluster.set(3, DRAINING);
    cluster.lose(4, 0);
    assert_eq!(
        refused(&cluster, &[1, 3]),
        precondition("node 3 is being drained: it takes no replicas")
    );
    assert!(
        check(&cluster, &[1, 4], Factor::MayGrow).is_ok(),
        "it waits"
    );

    let unknown = |topic, partition| {
        let checked = check_of(&cluster, (topic, partition), &[1], Factor::MayGrow);
        checked.unwrap_err().code()
    };
    assert_eq!(unknown("b", 0), ErrorCode::UnknownTopicOrPartition);
    assert_eq!(unknown("a", 1), ErrorCode::UnknownTopicOrPartition);
}

#[test]
fn a_reassignment_may_keep_replicas_on_fenced_or_draining_nodes() {
    let mut cluster = four_nodes();
    cluster.lose(1, 0);
    cluster.set(2, DRAINING);
    assert!(check(&cluster, &[1, 3], Factor::MayGrow).is_ok());
    assert!(check(&cluster, &[3, 2], Factor::MayGrow).is_ok());
}

#[test]
fn a_new_reassignment_may_omit_a_replica_that_the_running_reassignment_is_still_adding() {
    let mut cluster = moving();
    cluster.set(3, DRAINING);
    // Only the two replicas of the target count, although three nodes hold the partition during the move.
    assert!(check(&cluster, &[1, 2], Factor::MayGrow).is_ok());
    assert_eq!(
        check(&cluster, &[3, 1], Factor::MayGrow).unwrap_err(),
        ReassignmentError::Draining { node: node(3) }
    );
}

#[test]
fn the_progress_of_a_move_is_reported_until_it_ends() {
    let mut cluster = four_nodes();
    let key = (cluster.image.topic("a").unwrap().id, PartitionId::ZERO);
    let mut begun = MovesBegun::from([(key, MoveReason::Balance)]);
    let target = check(&cluster, &[3, 2], Factor::MayGrow).unwrap();
    assert!(under_way(&cluster.image, &begun).is_empty());
    cluster.begin(&target);

    let moves = under_way(&cluster.image, &begun);
    assert_eq!(moves.len(), 1);
    assert_eq!(moves[0].from, nodes(&[2, 1]));
    assert_eq!(moves[0].to, nodes(&[3, 2]));
    assert_eq!(moves[0].catching_up, nodes(&[3]));
    assert_eq!(moves[0].removing, nodes(&[1]));
    assert_eq!(moves[0].reason, MoveReason::Balance);
    assert_eq!(moves_in_flight(&cluster.image), 1);
    forget_ended(&mut begun, &cluster.image);
    assert_eq!(begun.len(), 1);

    cluster.catch_up();
    assert_eq!(cluster.partition("a", 0).replicas, nodes(&[3, 2]));
    assert!(under_way(&cluster.image, &begun).is_empty());
    assert_eq!(moves_in_flight(&cluster.image), 0);
    forget_ended(&mut begun, &cluster.image);
    assert!(begun.is_empty());
}

#[test]
fn a_new_controller_infers_the_reason_for_an_ongoing_reassignment_from_broker_states() {
    let reason = |change: &dyn Fn(&mut Cluster)| {
        let mut cluster = moving();
        change(&mut cluster);
        under_way(&cluster.image, &MovesBegun::new())[0].reason
    };
    assert_eq!(reason(&|_| ()), MoveReason::Operator);
    assert_eq!(reason(&|cluster| cluster.lose(1, 0)), MoveReason::Heal);
    assert_eq!(
        reason(&|cluster| cluster.set(1, DRAINING)),
        MoveReason::Drain
    );
}
