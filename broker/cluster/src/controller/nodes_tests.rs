use std::collections::BTreeSet;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::ClusterId;
use highwater_protocol::messages::{JoinClusterRequest, SessionEnd};

use super::super::test_cluster::{
    TestCluster, directory, draining, join, node, nodes, removal, replay,
};
use super::super::*;

#[test]
fn a_cluster_is_created_once_and_joined_by_its_first_node() {
    let empty = ClusterImage::default();
    let id = ClusterId::from_bytes([1; 16]);
    let nobody = join_cluster(&empty, &join(1, None)).unwrap_err();
    assert_eq!(nobody.code(), ErrorCode::Busy);
    let created = create_cluster(&empty, id, &join(1, None)).unwrap();
    assert_eq!(created.reply.node_id, node(1));
    let image = replay(&created.records);
    assert_eq!(image.cluster_id(), Some(id));
    assert_eq!(image.broker(node(1)).unwrap().directory, directory(1));
    let again = create_cluster(&image, id, &join(2, None)).unwrap_err();
    assert_eq!(again, ControllerError::ClusterExists);
}

/// Otherwise it would vote a second time in terms in which it has already voted.
#[test]
fn a_node_that_is_still_a_quorum_voter_cannot_join_the_cluster_as_a_new_node() {
    let cluster = TestCluster::of(3);
    let voters = BTreeSet::from([node(1), node(2)]);
    let check = |id| check_no_voter(&cluster.image, directory(id), &voters);
    let refused = check(2).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::NodeRefused);
    assert!(refused.to_string().contains("voters --remove 2"));
    assert_eq!(check(3), Ok(()), "it only learns");
    assert_eq!(check(4), Ok(()), "a new node");
}

/// A stranger could otherwise use up the ids that real nodes are configured with.
#[test]
fn the_id_of_a_node_that_was_removed_before_it_registered_can_be_reused() {
    let mut cluster = TestCluster::of(1);
    cluster.apply(join_cluster(&cluster.image, &join(5, Some(4))));
    assert!(cluster.apply(Ok(remove_newcomer(&cluster.image, node(4)))));
    assert_eq!(cluster.image.broker(node(4)), None);
    assert!(!cluster.apply(Ok(remove_newcomer(&cluster.image, node(4)))));
    let joined = cluster.apply(join_cluster(&cluster.image, &join(6, Some(4))));
    assert_eq!(joined.node_id, node(4));
    // A record about the earlier node with this id changes nothing.
    let earlier = MetadataRecord::NewcomerRemoved {
        node_id: node(4),
        directory: directory(5),
    };
    cluster.image.apply(&earlier).unwrap();
    assert_eq!(
        cluster.image.broker(node(4)).unwrap().directory,
        directory(6)
    );
    let registered = remove_newcomer(&cluster.image, node(1));
    assert!(registered.records.is_empty());
}

#[test]
fn a_node_id_and_its_data_directory_stay_bound_to_each_other() {
    let mut cluster = TestCluster::of(2);
    let joined = cluster.apply(join_cluster(&cluster.image, &join(5, None)));
    assert_eq!(joined.node_id, node(3));
    let again = join_cluster(&cluster.image, &join(5, Some(3))).unwrap();
    assert_eq!((again.reply.node_id, again.records.len()), (node(3), 0));

    let rejection = |wanted: JoinClusterRequest| {
        let error = join_cluster(&cluster.image, &wanted).unwrap_err();
        assert_eq!(error.code(), ErrorCode::NodeRefused);
        error.to_string()
    };
    assert!(rejection(join(5, Some(4))).contains("set node.id to 3"));
    assert!(rejection(join(6, Some(2))).contains("another node.id"));
    cluster.fence(2);
    cluster.remove(2, false);
    let error = join_cluster(&cluster.image, &join(6, Some(2))).unwrap_err();
    assert_eq!(error.code(), ErrorCode::NodeRefused);
    assert!(error.to_string().contains("cannot be used again"));

    cluster.apply(join_cluster(&cluster.image, &join(7, Some(u32::MAX))));
    let joined = cluster.apply(join_cluster(&cluster.image, &join(8, None)));
    assert_eq!(joined.node_id, node(4), "1 to 3 are or were in use");
}

#[test]
fn a_node_stays_marked_as_draining_after_it_restarts() {
    let mut cluster = TestCluster::of(2);
    cluster.topic("a", &[1, 2], 1);
    cluster.topic("b", &[2], 1);
    let reply = cluster.apply(drain_node(&cluster.image, &draining(2, true)));
    assert_eq!(reply.replicas_left, 2);
    assert!(cluster.image.broker(node(2)).unwrap().draining);
    assert!(cluster.image.broker(node(2)).unwrap().is_active());
    let again = drain_node(&cluster.image, &draining(2, true)).unwrap();
    assert!(again.records.is_empty());
    // A new incarnation is still being drained.
    cluster.register(2, SessionEnd::Clean, &[]);
    assert!(cluster.image.broker(node(2)).unwrap().draining);
    cluster.apply(drain_node(&cluster.image, &draining(2, false)));
    assert!(!cluster.image.broker(node(2)).unwrap().draining);
    let unknown = drain_node(&cluster.image, &draining(9, true)).unwrap_err();
    assert_eq!(unknown.code(), ErrorCode::UnknownNode);
}

#[test]
fn a_node_is_removed_only_when_it_is_stopped_and_has_no_replicas() {
    let mut cluster = TestCluster::of(3).with_topic("a", &[1, 2], 1);
    let refused = |cluster: &TestCluster, request, is_alive| {
        let error = remove_node(&cluster.image, &request, is_alive).unwrap_err();
        assert_eq!(error.code(), ErrorCode::PreconditionFailed);
        error.to_string()
    };
    assert!(refused(&cluster, removal(3, true), false).contains("stop it first"));
    cluster.fence(3);
    assert!(refused(&cluster, removal(3, true), true).contains("stop it first"));
    cluster.fence(2);
    assert!(refused(&cluster, removal(2, false), false).contains("drain it first"));
    let unknown = remove_node(&cluster.image, &removal(9, true), false).unwrap_err();
    assert_eq!(unknown.code(), ErrorCode::UnknownNode);

    let reply = cluster.apply(remove_node(&cluster.image, &removal(3, false), false));
    assert_eq!(reply.replicas_lost, 0);
    assert!(cluster.image.broker(node(3)).is_none());
    let again = remove_node(&cluster.image, &removal(3, false), false).unwrap();
    assert!(again.records.is_empty(), "a retry succeeds");
}

#[test]
fn a_node_can_be_removed_during_its_shutdown_only_if_it_hosts_no_replicas() {
    let mut cluster = TestCluster::of(3).with_topic("a", &[1, 2], 1);
    for id in [2, 3] {
        let mut last = cluster.beat(id);
        last.wants_shutdown = true;
        cluster.apply(heartbeat(&cluster.image, &last, 0));
    }
    // It may still have a lease.
    let refused = remove_node(&cluster.image, &removal(2, true), false).unwrap_err();
    assert_eq!(refused, ControllerError::NodeRuns { node_id: node(2) });
    // A new controller gives every broker a session.
    cluster.apply(remove_node(&cluster.image, &removal(3, false), true));
    assert!(cluster.image.was_removed(node(3)));
}

#[test]
fn a_forced_removal_drops_the_replicas_of_the_node_except_sole_copies() {
    let mut cluster = TestCluster::of(3);
    cluster.topic("a", &[3, 1, 2], 2);
    cluster.topic("b", &[3], 1);
    cluster.topic("c", &[3, 1], 2);
    cluster.fence(3);
    assert_eq!(cluster.partition("c").elr, nodes(&[3]));
    let before = cluster.partition("a").leader_epoch;
    let reply = cluster.apply(remove_node(&cluster.image, &removal(3, true), false));
    assert_eq!(reply.replicas_lost, 3);
    let a = cluster.partition("a");
    assert_eq!((&a.replicas, &a.isr), (&nodes(&[1, 2]), &nodes(&[1, 2])));
    assert!(a.leader_epoch > before);
    assert_eq!(a.leader, Some(node(1)));
    let b = cluster.partition("b");
    assert_eq!((&b.replicas, b.leader), (&nodes(&[3]), None));
    let c = cluster.partition("c");
    assert_eq!((&c.replicas, &c.isr), (&nodes(&[1]), &nodes(&[1])));
    assert!(c.elr.is_empty() && c.last_known_elr.is_empty());
}

#[test]
fn removing_a_node_ends_the_reassignments_that_target_it() {
    let mut cluster = TestCluster::of(4).with_topic("joins", &[1, 2], 1);
    cluster.move_to("joins", &[4, 2]);
    cluster.topic("stays", &[1, 4], 1);
    cluster.move_to("stays", &[3, 4]);
    cluster.topic("leaves", &[1, 4], 1);
    cluster.move_to("leaves", &[1, 3]);
    cluster.topic("alone", &[4], 1);
    cluster.move_to("alone", &[4, 3]);
    cluster.topic("needed", &[1, 2], 2);
    cluster.move_to("needed", &[2, 3, 4]);
    cluster.alter("needed", &[1, 3]);
    cluster.fence(1);
    cluster.fence(4);
    cluster.remove(4, true);

    let of = |topic: &str| {
        let partition = cluster.partition(topic);
        (partition.replicas.clone(), partition.adding.clone())
    };
    assert_eq!(of("joins"), (nodes(&[2, 1]), vec![]));
    assert_eq!(of("stays"), (nodes(&[1]), vec![]));
    assert_eq!(of("leaves"), (nodes(&[1, 3]), nodes(&[3])));
    assert!(cluster.partition("leaves").removing.is_empty());
    assert_eq!(of("alone"), (nodes(&[3]), nodes(&[3])));
    // Node 3 is one of two complete replicas: it is kept, and nothing is removed.
    assert_eq!(of("needed"), (nodes(&[2, 3, 1]), vec![]));
    assert!(cluster.partition("needed").removing.is_empty());
    assert_eq!(cluster.partition("needed").leader, Some(node(3)));
}
