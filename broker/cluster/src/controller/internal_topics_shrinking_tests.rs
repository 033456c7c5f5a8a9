//! Internal topics in a cluster whose brokers are drained.

use highwater_protocol::ids::{NodeId, PartitionId};

use super::*;
use crate::controller::test_cluster::{TestCluster, nodes};
use crate::controller::{set_replicas, set_replication_factor};
use crate::placement::drain::obstacle;

const OFFSETS: &str = InternalTopic::Offsets.name();

/// So many brokers, and one partition of offsets on the first three.
fn cluster_of(brokers: u32) -> TestCluster {
    let mut cluster = TestCluster::of(brokers);
    for id in 4..=brokers {
        cluster.fence(id);
    }
    let command = CreateInternalTopic {
        id: TopicId::from_bytes([7; 16]),
        kind: InternalTopic::Offsets,
        partitions: 1,
        configs: Vec::new(),
    };
    cluster.apply(create_internal_topic(&cluster.image, &command));
    for id in 4..=brokers {
        cluster.unfence(id);
    }
    cluster
}

/// Takes one decision, and returns the replication factor and the minimum afterwards.
fn resize(cluster: &mut TestCluster) -> (u16, u16) {
    let decision = resize_internal_topics(&cluster.image);
    cluster.apply(Ok(decision));
    let topic = cluster.image.topic(OFFSETS).unwrap();
    (topic.replicas, topic.isr_min)
}

/// The replicas after the leader has confirmed the move.
fn replicas_after_move(cluster: &mut TestCluster) -> Vec<NodeId> {
    cluster.confirm(OFFSETS);
    let mut replicas = cluster.partition(OFFSETS).replicas.clone();
    replicas.sort_unstable();
    replicas
}

#[test]
fn the_replication_factor_of_internal_topics_follows_the_number_of_undrained_brokers() {
    let mut cluster = cluster_of(3);
    for (id, shape, left) in [(1, (2, 1), &[2, 3][..]), (3, (1, 1), &[2][..])] {
        cluster.drain(id, true);
        assert_eq!(resize(&mut cluster), shape);
        assert!(resize_internal_topics(&cluster.image).records.is_empty());
        assert_eq!(replicas_after_move(&mut cluster), nodes(left));
        assert_eq!(resize(&mut cluster), shape);
    }
    cluster.drain(2, true);
    assert_eq!(resize(&mut cluster), (1, 1), "the last replica stays");
    assert!(obstacle(&cluster.image).unwrap().contains("all brokers"));
    cluster.drain(2, false);
    cluster.drain(3, false);
    assert_eq!(resize(&mut cluster), (2, 1), "while node 1 stays drained");
}

#[test]
fn internal_topics_keep_their_replication_factor_while_a_user_topic_blocks_a_broker_drain() {
    let mut cluster = cluster_of(3).with_topic("t", &[1, 2, 3], 2);
    cluster.drain(3, true);
    assert_eq!(resize(&mut cluster), (3, 2));
    let advice = obstacle(&cluster.image).unwrap();
    assert!(advice.contains("topic set-replicas t --to 2"), "{advice}");
    cluster.apply(set_replication_factor(&cluster.image, "t", 2, None, &[]));
    cluster.confirm("t");
    assert_eq!(obstacle(&cluster.image), None);
    assert_eq!(resize(&mut cluster), (2, 1));
}

#[test]
fn the_replication_factor_of_an_internal_topic_drops_only_once_remaining_replicas_are_in_sync() {
    let mut cluster = cluster_of(3);
    cluster.fence(2);
    cluster.drain(3, true);
    assert_eq!(resize(&mut cluster), (3, 2));
    cluster.unfence(2);
    assert_eq!(resize(&mut cluster), (3, 2));
    cluster.alter(OFFSETS, &[1, 2, 3]);
    assert_eq!(resize(&mut cluster), (2, 1));
}

#[test]
fn draining_a_broker_keeps_the_offsets_topics_replication_factor_if_a_spare_broker_is_only_fenced()
{
    let mut cluster = cluster_of(4);
    cluster.fence(4);
    cluster.drain(3, true);
    assert_eq!(resize(&mut cluster), (3, 2));
    assert!(!cluster.partition(OFFSETS).is_moving());
}

#[test]
fn draining_a_node_drops_its_surplus_replica_of_an_internal_topic() {
    let mut cluster = cluster_of(4);
    let (id, all) = (cluster.id(OFFSETS), nodes(&[1, 2, 3, 4]));
    cluster.apply(set_replicas(&cluster.image, id, PartitionId::ZERO, &all));
    cluster.alter(OFFSETS, &[1, 2, 3, 4]);
    cluster.drain(3, true);
    assert_eq!(resize(&mut cluster), (3, 2));
    assert_eq!(replicas_after_move(&mut cluster), nodes(&[1, 2, 4]));
}

#[test]
fn shrinking_an_internal_topic_never_lowers_an_explicitly_configured_min_isr() {
    let mut cluster = cluster_of(3);
    cluster.apply(cluster.config_change(OFFSETS, 2, &[(ISR_MIN_KEY, "2")]));
    cluster.drain(3, true);
    assert_eq!(resize(&mut cluster), (2, 2));
    assert_eq!(replicas_after_move(&mut cluster), nodes(&[1, 2]));
    cluster.drain(2, true);
    assert_eq!(resize(&mut cluster), (2, 2));
    let advice = obstacle(&cluster.image).unwrap();
    assert!(advice.contains("set min.insync.replicas=1"), "{advice}");
}
