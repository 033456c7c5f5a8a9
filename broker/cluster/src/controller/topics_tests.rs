use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, QuorumGeneration, TopicId};
use highwater_protocol::limits::PARTITIONS_PER_TOPIC_MAX;
use highwater_protocol::messages::{ConfigEntry, SessionEnd};

use super::super::test_cluster::{TestCluster, node, nodes, plain_topic};
use super::super::*;
use super::PartitionImage;

fn new_topic(id: u8, name: &str, partitions: u32, replicas: u16) -> CreateTopic<'_> {
    CreateTopic {
        configs: vec![ConfigEntry {
            key: "retention.ms".to_owned(),
            value: "1000".to_owned(),
        }],
        ..plain_topic(id, name, partitions, replicas)
    }
}

#[test]
fn a_topic_can_be_created_deleted_and_created_again_under_another_id() {
    let mut cluster = TestCluster::of(3);
    cluster.apply(create_topic(&cluster.image, &new_topic(7, "orders", 6, 2)));
    let topic = cluster.image.topic("orders").unwrap();
    assert_eq!(topic.partitions.len(), 6);
    for partition in &topic.partitions {
        assert_eq!(partition.replicas.len(), 2);
        assert_eq!(partition.isr, partition.replicas);
        assert_eq!(partition.leader, Some(partition.replicas[0]));
    }
    assert_eq!(topic.configs["retention.ms"], "1000");

    let again = create_topic(&cluster.image, &new_topic(8, "orders", 3, 1)).unwrap_err();
    assert_eq!(again.code(), ErrorCode::TopicAlreadyExists);

    cluster.apply(delete_topic(&cluster.image, "orders"));
    assert!(cluster.image.topic("orders").is_none());
    cluster.apply(create_topic(&cluster.image, &new_topic(8, "orders", 1, 1)));
    assert_eq!(cluster.id("orders"), TopicId::from_bytes([8; 16]));
    let old = TopicId::from_bytes([7; 16]);
    assert!(cluster.image.topic_by_id(old).is_none());
}

#[test]
fn invalid_topic_requests_are_refused_with_their_error_codes() {
    let mut cluster = TestCluster::of(1);
    let code = |cluster: &TestCluster, topic: CreateTopic<'_>| {
        create_topic(&cluster.image, &topic).unwrap_err().code()
    };
    let cases = [
        (new_topic(1, "a/b", 1, 1), ErrorCode::InvalidTopic),
        (new_topic(1, "a", 0, 1), ErrorCode::InvalidPartitions),
        (
            new_topic(1, "a", PARTITIONS_PER_TOPIC_MAX + 1, 1),
            ErrorCode::InvalidPartitions,
        ),
        (new_topic(1, "a", 1, 0), ErrorCode::InvalidReplicationFactor),
        (new_topic(1, "a", 1, 2), ErrorCode::InvalidReplicationFactor),
    ];
    for (topic, expected) in cases {
        assert_eq!(code(&cluster, topic), expected);
    }
    for isr_min in [0, 2] {
        let topic = CreateTopic {
            isr_min,
            ..new_topic(1, "a", 1, 1)
        };
        assert_eq!(code(&cluster, topic), ErrorCode::InvalidConfig);
    }

    cluster.apply(create_topic(&cluster.image, &new_topic(1, "a", 4, 1)));
    let fewer = add_partitions(&cluster.image, "a", 3, &[]).unwrap_err();
    assert_eq!(fewer.code(), ErrorCode::InvalidPartitions);
    let same = add_partitions(&cluster.image, "a", 4, &[]).unwrap();
    assert!(same.records.is_empty());
    let unknown = add_partitions(&cluster.image, "b", 4, &[]).unwrap_err();
    assert_eq!(unknown.code(), ErrorCode::UnknownTopicOrPartition);
    let unknown = cluster.config_change("b", 1, &[]).unwrap_err();
    assert_eq!(unknown.code(), ErrorCode::UnknownTopicOrPartition);
    let more = cluster.config_change("a", 2, &[]).unwrap_err();
    assert_eq!(more.code(), ErrorCode::InvalidConfig);
}

#[test]
fn new_replicas_go_to_brokers_that_are_active_and_not_drained() {
    let mut cluster = TestCluster::of(4);
    cluster.fence(1);
    cluster.drain(2, true);
    let refused = create_topic(&cluster.image, &new_topic(1, "a", 1, 4)).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "replication factor 4 needs 4 brokers, but only 3 can take new replicas: start more brokers, or \
         request fewer replicas"
    );
    cluster.apply(create_topic(&cluster.image, &new_topic(1, "a", 4, 2)));
    cluster.apply(add_partitions(&cluster.image, "a", 7, &[]));
    for partition in &cluster.image.topic("a").unwrap().partitions {
        let mut replicas = partition.replicas.clone();
        replicas.sort();
        assert_eq!(replicas, nodes(&[3, 4]));
    }
}

#[test]
fn a_broker_that_is_away_gets_its_share_of_new_partitions_outside_of_the_isr() {
    let mut cluster = TestCluster::of(3);
    cluster.fence(3);
    cluster.apply(create_topic(&cluster.image, &new_topic(1, "a", 3, 3)));
    cluster.apply(add_partitions(&cluster.image, "a", 6, &[]));
    let partitions = &cluster.image.topic("a").unwrap().partitions;
    for partition in partitions {
        assert_eq!((partition.replicas.len(), partition.isr.len()), (3, 2));
        assert!(!partition.isr.contains(&node(3)) && partition.elr.is_empty());
        assert_eq!(partition.leader, Some(partition.isr[0]));
    }
    let preferred = partitions.iter().filter(|one| one.replicas[0] == node(3));
    assert_eq!(preferred.count(), 2);
}

#[test]
fn an_assignment_may_name_a_broker_that_is_away_and_waits_if_it_names_no_other() {
    let mut cluster = TestCluster::of(3);
    cluster.fence(3);
    let on = |ids: &[u32]| CreateTopic {
        assigned: vec![nodes(ids)],
        ..new_topic(1, "a", 1, ids.len() as u16)
    };
    let refused = create_topic(&cluster.image, &on(&[3])).unwrap_err();
    assert!(refused.code().is_retriable(), "{refused}");
    cluster.apply(create_topic(&cluster.image, &on(&[3, 1])));
    let partition = cluster.partition("a");
    assert_eq!(partition.replicas, nodes(&[3, 1]));
    assert_eq!(partition.isr, nodes(&[1]));
}

#[test]
fn a_rack_that_is_away_gets_its_replica_unless_the_topic_could_not_take_writes() {
    let mut cluster = TestCluster::of(5);
    for (id, rack) in [(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "c")] {
        let mut request = cluster.register_request(id, SessionEnd::Clean, &[]);
        request.rack = Some(rack.to_owned());
        cluster.register_with(&request);
        cluster.unfence(id);
    }
    let mut replicas_without = |away: u32, name: &str| {
        cluster.fence(away);
        let topic = CreateTopic {
            isr_min: 2,
            ..new_topic(away as u8, name, 1, 3)
        };
        cluster.apply(create_topic(&cluster.image, &topic));
        let mut replicas = cluster.partition(name).replicas.clone();
        replicas.sort();
        replicas
    };
    assert_eq!(replicas_without(5, "spread"), nodes(&[1, 4, 5]));
    assert_eq!(replicas_without(4, "crowded"), nodes(&[1, 2, 3]));
}

#[test]
fn a_manual_replica_assignment_is_applied_only_if_it_is_valid() {
    let mut cluster = TestCluster::of(5);
    cluster.drain(5, true);
    let on = |assigned: &[&[u32]]| CreateTopic {
        assigned: assigned.iter().map(|ids| nodes(ids)).collect(),
        ..new_topic(1, "a", 2, 2)
    };
    let refused: [(&[&[u32]], &str); 6] = [
        (&[&[1, 2]], "names the replicas of 1 partitions"),
        (&[&[1, 2], &[3]], "names 1 replicas for partition 1, not 2"),
        (
            &[&[], &[1, 2]],
            "partition 0: a partition needs at least one",
        ),
        (&[&[1, 2], &[3, 3]], "partition 1: node 3 is named twice"),
        (&[&[1, 6], &[1, 2]], "partition 0: there is no node 6"),
        (&[&[1, 5], &[1, 2]], "partition 0: node 5 is being drained"),
    ];
    for (assigned, expected) in refused {
        let refused = create_topic(&cluster.image, &on(assigned)).unwrap_err();
        assert_eq!(refused.code(), ErrorCode::InvalidReplicaAssignment);
        let refused = refused.to_string();
        assert!(refused.contains(expected), "{refused}");
    }
    cluster.apply(create_topic(&cluster.image, &on(&[&[2, 1], &[3, 2]])));
    let more = [nodes(&[1, 3])];
    let refused = add_partitions(&cluster.image, "a", 4, &more).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::InvalidReplicaAssignment);
    cluster.apply(add_partitions(&cluster.image, "a", 3, &more));
    let partitions = &cluster.image.topic("a").unwrap().partitions;
    let found: Vec<_> = partitions.iter().map(|found| &found.replicas).collect();
    assert_eq!(found, [&nodes(&[2, 1]), &nodes(&[3, 2]), &nodes(&[1, 3])]);
    let leads = |found: &PartitionImage| found.leader == found.replicas.first().copied();
    assert!(partitions.iter().all(leads));
}

#[test]
fn adding_partitions_leaves_the_existing_ones_unchanged() {
    let mut cluster = TestCluster::of(2);
    cluster.apply(create_topic(&cluster.image, &new_topic(1, "a", 2, 2)));
    cluster.fence(2);
    cluster.unfence(2);
    let before = cluster.image.topic("a").unwrap().partitions.clone();
    cluster.apply(add_partitions(&cluster.image, "a", 5, &[]));
    let after = &cluster.image.topic("a").unwrap().partitions;
    assert_eq!(after.len(), 5);
    assert!(after.iter().take(2).eq(&before));
    assert!(after.iter().all(|p| p.leader.is_some()));
}

/// After a recovery of the metadata quorum, a broker may have a log of such a partition from before.
#[test]
fn partitions_added_after_a_quorum_recovery_start_in_an_unused_leader_epoch() {
    let mut cluster = TestCluster::of(2);
    cluster.apply(create_topic(&cluster.image, &new_topic(1, "a", 2, 1)));
    cluster.image = recovered_image(&cluster.image, QuorumGeneration::ZERO.next(3)).unwrap();
    for id in 1..=2 {
        cluster.start(id, SessionEnd::Clean);
    }
    cluster.apply(add_partitions(&cluster.image, "a", 3, &[]));
    let partitions = &cluster.image.topic("a").unwrap().partitions;
    assert!(
        partitions[2].leader_epoch.get() >= 1 << 20,
        "{partitions:?}"
    );
}

#[test]
fn lowering_min_isr_to_the_isr_size_clears_the_elr_in_the_same_change() {
    let mut cluster = TestCluster::of(3).with_topic("a", &[1, 2, 3], 2);
    cluster.alter("a", &[1]);
    assert_eq!(cluster.partition("a").elr, nodes(&[2, 3]));
    let before = cluster.partition("a").clone();

    cluster.apply(cluster.config_change("a", 2, &[("retention.ms", "5")]));
    assert_eq!(
        cluster.image.topic("a").unwrap().configs["retention.ms"],
        "5"
    );
    assert_eq!(cluster.partition("a"), &before);
    let nothing = cluster.config_change("a", 2, &[]).unwrap();
    assert!(nothing.records.is_empty());

    cluster.apply(cluster.config_change("a", 1, &[]));
    let partition = cluster.partition("a");
    assert!(partition.elr.is_empty(), "1 commits alone from now on");
    assert_eq!(partition.partition_epoch, before.partition_epoch + 1);
    assert_eq!(partition.leader_epoch, LeaderEpoch::ZERO);
    assert_eq!(partition.leader, Some(node(1)));
}

#[test]
fn a_leaderless_partition_keeps_its_elr_when_min_isr_is_lowered() {
    let mut cluster = TestCluster::of(2).with_topic("a", &[1, 2], 2);
    cluster.fence(1);
    cluster.fence(2);
    cluster.apply(cluster.config_change("a", 1, &[]));
    cluster.unfence(1);
    assert_eq!(cluster.asked_for_logs(), [node(1)]);
}
