//! Requests that say which brokers hold the replicas of new partitions, as tools for moves and mirrors do.

use highwater_kafka::error::codes::*;
use highwater_kafka::messages::alter_partition_reassignments::*;
use highwater_kafka::messages::create_partitions::CreatePartitionsAssignment;
use highwater_kafka::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use highwater_kafka::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use highwater_kafka::messages::metadata::MetadataRequest;
use highwater_tests::embedded::start_cluster;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::waiting::until;

use super::topics::growth;
use super::{TOPIC, connected, creation, metadata};

/// Partitions with their replicas.
type Named<'a> = &'a [(i32, &'a [i32])];

pub(super) fn create(
    client: &mut KafkaConnection,
    assignments: Named<'_>,
    count: i32,
) -> (i16, i32) {
    let assignment = |(index, nodes): &(i32, &[i32])| CreatableReplicaAssignment {
        partition_index: *index,
        broker_ids: nodes.to_vec(),
    };
    let request = creation(vec![CreatableTopic {
        name: TOPIC.to_owned(),
        num_partitions: count,
        replication_factor: -1,
        assignments: assignments.iter().map(assignment).collect(),
        ..CreatableTopic::default()
    }]);
    let created = client.ask(&request, 7).topics.remove(0);
    (created.error_code, created.num_partitions)
}

fn add(client: &mut KafkaConnection, count: i32, assignments: &[&[i32]]) -> i16 {
    let assignments = assignments.iter().map(|nodes| CreatePartitionsAssignment {
        broker_ids: nodes.to_vec(),
    });
    let mut request = growth(&[count]);
    request.topics[0].assignments = Some(assignments.collect());
    client.ask(&request, 3).results[0].error_code
}

fn delete(client: &mut KafkaConnection) {
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some(TOPIC.to_owned()),
            ..DeleteTopicState::default()
        }],
        ..DeleteTopicsRequest::default()
    };
    assert_eq!(client.ask(&request, 6).responses[0].error_code, NONE);
}

/// The replicas of each partition, and its leader.
pub(super) fn replicas(client: &mut KafkaConnection) -> Vec<(Vec<i32>, i32)> {
    let mut partitions = client.ask(&metadata(), 12).topics.remove(0).partitions;
    partitions.sort_by_key(|partition| partition.partition_index);
    let partitions = partitions.into_iter();
    let with_leader = partitions.map(|one| (one.replica_nodes, one.leader_id));
    with_leader.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn create_topics_and_create_partitions_honor_manual_replica_assignments() {
    let cluster = start_cluster(3, |_, _| {}).await.unwrap();
    // One of the brokers that pass the request on to the controller, if it is not the first one.
    for at in [0, 1] {
        let mut client = KafkaConnection::open(cluster.broker(at).kafka_address());
        let brokers = client.ask(&MetadataRequest::default(), 12).brokers;
        let [a, b, c] = [0, 1, 2].map(|at| brokers[at].node_id);
        let refused: [(i32, Named<'_>, i16); 9] = [
            (-1, &[(0, &[a, 99])], INVALID_REPLICA_ASSIGNMENT),
            (-1, &[(0, &[a, -1])], INVALID_REPLICA_ASSIGNMENT),
            (-1, &[(0, &[a, a])], INVALID_REPLICA_ASSIGNMENT),
            (-1, &[(0, &[])], INVALID_REPLICA_ASSIGNMENT),
            (-1, &[(0, &[a, b]), (1, &[a])], INVALID_REPLICA_ASSIGNMENT),
            (-1, &[(0, &[a]), (0, &[b])], INVALID_REPLICA_ASSIGNMENT),
            (-1, &[(0, &[a]), (2, &[b])], INVALID_REPLICA_ASSIGNMENT),
            (-1, &[(-1, &[a]), (0, &[b])], INVALID_REPLICA_ASSIGNMENT),
            (1, &[(0, &[a])], INVALID_REQUEST),
        ];
        for (count, assignments, expected) in refused {
            let (code, _) = create(&mut client, assignments, count);
            assert_eq!(code, expected, "{count} {assignments:?}");
        }
        // The order of the partitions in the request has no meaning.
        let created = create(&mut client, &[(1, &[b, c]), (0, &[c, a])], -1);
        assert_eq!(created, (NONE, 2));
        let expected = [(vec![c, a], c), (vec![b, c], b)];
        assert_eq!(replicas(&mut client), expected, "the first replica leads");

        let refused: [&[&[i32]]; 5] = [&[], &[&[a, b], &[b, a]], &[&[a]], &[&[b, b]], &[&[b, 99]]];
        for assignments in refused {
            let code = add(&mut client, 3, assignments);
            assert_eq!(code, INVALID_REPLICA_ASSIGNMENT, "{assignments:?}");
        }
        assert_eq!(add(&mut client, 3, &[&[a, b]]), NONE);
        assert_eq!(replicas(&mut client)[2], (vec![a, b], a));
        delete(&mut client);
    }
    cluster.shutdown().await.unwrap();
}

pub(super) fn reassign(
    client: &mut KafkaConnection,
    targets: Named<'_>,
    may_change: bool,
) -> Vec<i16> {
    let partitions = targets.iter().map(|(index, nodes)| ReassignablePartition {
        partition_index: *index,
        replicas: Some(nodes.to_vec()),
    });
    let (name, partitions) = (TOPIC.to_owned(), partitions.collect());
    let request = AlterPartitionReassignmentsRequest {
        allow_replication_factor_change: may_change,
        topics: vec![ReassignableTopic { name, partitions }],
        ..AlterPartitionReassignmentsRequest::default()
    };
    let results = client.ask(&request, 1).responses.remove(0).partitions;
    results.iter().map(|result| result.error_code).collect()
}

#[tokio::test]
async fn a_reassignment_with_unknown_duplicate_or_no_brokers_is_refused() {
    let (broker, mut client) = connected().await;
    assert_eq!(create(&mut client, &[], 1), (NONE, 1));
    let node = replicas(&mut client)[0].0[0];
    let refused: [&[i32]; 5] = [&[99], &[-1], &[node, 99], &[node, node], &[]];
    for target in refused {
        let codes = reassign(&mut client, &[(0, target)], true);
        assert_eq!(codes, [INVALID_REPLICA_ASSIGNMENT], "{target:?}");
    }
    assert_eq!(reassign(&mut client, &[(0, &[node])], true), [NONE]);
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn reassignments_change_the_replication_factor() {
    let cluster = start_cluster(3, |_, _| {}).await.unwrap();
    let mut client = KafkaConnection::open(cluster.broker(0).kafka_address());
    let counts = |client: &mut KafkaConnection| -> Vec<usize> {
        let partitions = replicas(client);
        partitions.iter().map(|(nodes, _)| nodes.len()).collect()
    };
    assert_eq!(create(&mut client, &[(0, &[1]), (1, &[2])], -1).0, NONE);
    let refused = reassign(&mut client, &[(0, &[1, 2, 3]), (1, &[2])], false);
    assert_eq!(refused, [INVALID_REPLICATION_FACTOR, NONE]);
    assert_eq!(counts(&mut client), [1, 1]);

    let raised = reassign(&mut client, &[(0, &[1, 2, 3]), (1, &[2, 3, 1])], true);
    assert_eq!(raised, [NONE; 2]);
    let is_added = || add(&mut client, 3, &[&[3, 1, 2]]) == NONE;
    until("a new partition gets three replicas", is_added);

    let lowered = reassign(&mut client, &[(0, &[2]), (1, &[2]), (2, &[3])], true);
    assert_eq!(lowered, [NONE; 3]);
    until("one replica", || counts(&mut client) == [1; 3]);
    assert_eq!(add(&mut client, 4, &[&[1]]), NONE);
    assert_eq!(counts(&mut client), [1; 4]);
    cluster.shutdown().await.unwrap();
}
