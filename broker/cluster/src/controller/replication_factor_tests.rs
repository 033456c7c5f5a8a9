use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{PartitionId, TopicId};
use highwater_protocol::messages::{CoordinatorKind, SessionEnd};

use super::super::test_cluster::{TestCluster, join, node, nodes, plain_topic, replay, wanted};
use super::super::*;
use crate::metadata::image::PartitionImage;
use crate::metadata::partition_health::PartitionHealth;
use crate::placement::healing::{HealingSettings, plan_healing};
use crate::placement::node_loads::{NodeLoad, NodeLoads};
use crate::placement::reassignment::MovesBegun;
use crate::replication::partition_change::{PartitionChange, Standings};

/// Brokers, and the topic `t` with the minimum of `auto`.
fn with_topic(brokers: u32, partitions: u32, replicas: u16) -> TestCluster {
    let mut cluster = TestCluster::of(brokers);
    create(&mut cluster, partitions, replicas);
    cluster
}

fn create(cluster: &mut TestCluster, partitions: u32, replicas: u16) {
    let command = CreateTopic {
        isr_min: if replicas >= 3 { 2 } else { 1 },
        ..plain_topic(9, "t", partitions, replicas)
    };
    cluster.apply(create_topic(&cluster.image, &command));
}

fn partitions(cluster: &TestCluster) -> Vec<PartitionImage> {
    let topic = cluster.image.topic("t").unwrap();
    topic.partitions.iter().cloned().collect()
}

fn counts(cluster: &TestCluster) -> Vec<usize> {
    let partitions = partitions(cluster);
    partitions.iter().map(|one| one.replicas.len()).collect()
}

fn under_replicated(cluster: &TestCluster) -> u64 {
    PartitionHealth::of_cluster(&cluster.image).under_replicated
}

/// The stored replication factor, and `min.insync.replicas`.
fn shape(cluster: &TestCluster) -> (u16, u16) {
    let topic = cluster.image.topic("t").unwrap();
    (topic.replicas, topic.isr_min)
}

fn set(cluster: &mut TestCluster, replicas: u16) -> FactorSet {
    let decision = set_replication_factor(&cluster.image, "t", replicas, None, &[]);
    cluster.apply(decision)
}

fn reassign(cluster: &mut TestCluster, partition: u32, replicas: Option<&[u32]>) {
    let moves = [wanted("t", partition, replicas)];
    let results = cluster.apply(Ok(move_replicas(&cluster.image, &moves, None)));
    assert_eq!(results[0].message, None);
}

/// Every replica on an active broker catches up.
fn catch_up(cluster: &mut TestCluster) {
    let standings = Standings::of(&cluster.image);
    let isr_min = shape(cluster).1;
    for (now, index) in partitions(cluster).iter().zip(0u32..) {
        let replicas = now.replicas.iter().copied();
        let isr = replicas.filter(|id| standings.is_active(*id));
        let after = PartitionChange::new(now, isr_min, &standings).isr(isr);
        let after = after.confirmed().build();
        let record = after.map(|after| after.record(cluster.id("t"), PartitionId::new(index)));
        cluster.apply_records(record.into_iter().collect());
    }
}

/// One round of a controller that has just taken over, with two moves at a time. Returns the number of moves begun.
fn keep_up(cluster: &mut TestCluster) -> usize {
    cluster.apply(Ok(follow_moves(&cluster.image, None)));
    let settings = HealingSettings {
        after_ms: None,
        moves_max: 2,
        disk_percent_max: 100,
    };
    let load = NodeLoad {
        disk_free_bytes: 1 << 30,
        disk_total_bytes: 1 << 30,
        ..NodeLoad::default()
    };
    let brokers = cluster.image.brokers();
    let loads: NodeLoads = brokers.map(|(id, _)| (id, load.clone())).collect();
    let begun = MovesBegun::new();
    let plan = plan_healing(&cluster.image, &loads, &begun, &settings, 0, None, false);
    for one in &plan.begin {
        let decision = set_replicas(&cluster.image, one.topic_id, one.partition, &one.replicas);
        cluster.apply(decision);
    }
    plan.begin.len()
}

fn settle(cluster: &mut TestCluster) {
    for _ in 0..12 {
        catch_up(cluster);
        keep_up(cluster);
    }
    assert!(!partitions(cluster).iter().any(PartitionImage::is_moving));
}

fn remove(cluster: &mut TestCluster, id: u32) {
    cluster.fence(id);
    cluster.remove(id, true);
}

fn set_minimum(cluster: &TestCluster, isr_min: u16) -> Result<Decision<TopicId>, ControllerError> {
    let value = isr_min.to_string();
    cluster.config_change("t", isr_min, &[("min.insync.replicas", &value)])
}

#[test]
fn raising_the_replication_factor_raises_min_isr_only_after_all_new_replicas_catch_up() {
    let mut cluster = with_topic(4, 5, 1);
    let response = set(&mut cluster, 3);
    assert_eq!((response.before, response.partitions), (1, 5));
    assert_eq!(under_replicated(&cluster), 5);
    for begun in [2, 2, 1] {
        assert_eq!((keep_up(&mut cluster), shape(&cluster)), (begun, (3, 1)));
        assert_eq!(keep_up(&mut cluster), 0);
        catch_up(&mut cluster);
    }
    assert_eq!((keep_up(&mut cluster), shape(&cluster)), (0, (3, 2)));
    assert_eq!(counts(&cluster), [3; 5]);
    assert_eq!(under_replicated(&cluster), 0);
    let again = set_replication_factor(&cluster.image, "t", 3, None, &[]).unwrap();
    assert_eq!((again.records.len(), again.reply.partitions), (0, 0));
}

#[test]
fn lowering_the_replication_factor_keeps_replicas_balanced_across_brokers() {
    let mut cluster = with_topic(3, 6, 3);
    for (replicas, each) in [(2, 4), (1, 2)] {
        set(&mut cluster, replicas);
        settle(&mut cluster);
        assert_eq!(shape(&cluster), (replicas, 1));
        assert_eq!(counts(&cluster), [usize::from(replicas); 6]);
        for id in 1..=3 {
            let held = replicas_on(&cluster.image, node(id));
            assert!(held.abs_diff(each) < u32::from(replicas), "{id}: {held}");
        }
    }
}

#[test]
fn lowering_the_replication_factor_drops_out_of_sync_replicas_first() {
    let mut cluster = with_topic(3, 3, 3);
    cluster.fence(1);
    set(&mut cluster, 2);
    settle(&mut cluster);
    assert_eq!(replicas_on(&cluster.image, node(1)), 0);
    assert_eq!(counts(&cluster), [2; 3]);
}

#[test]
fn retrying_a_replication_factor_decrease_does_not_wait_for_a_failed_replica() {
    let mut cluster = with_topic(3, 1, 3);
    set(&mut cluster, 1);
    let failed = partitions(&cluster)[0].target()[0];
    cluster.fence(failed.get());
    catch_up(&mut cluster);
    assert_eq!(counts(&cluster), [3]);
    set(&mut cluster, 1);
    settle(&mut cluster);
    assert_eq!(counts(&cluster), [1]);
    assert_ne!(partitions(&cluster)[0].replicas, [failed]);
}

#[test]
fn lowering_the_replication_factor_drops_the_replicas_of_an_unresponsive_broker() {
    for replicas in [1, 2] {
        let mut cluster = with_topic(3, 6, 3);
        let lowered = set_replication_factor(&cluster.image, "t", replicas, None, &[node(2)]);
        cluster.apply(lowered);
        settle(&mut cluster);
        assert_eq!(counts(&cluster), [usize::from(replicas); 6]);
        assert_eq!(replicas_on(&cluster.image, node(2)), 0);
    }
}

#[test]
fn raising_or_lowering_the_replication_factor_spreads_replicas_over_racks() {
    let mut cluster = TestCluster::of(4);
    for id in 1..=4 {
        cluster.fence(id);
        let mut request = cluster.register_request(id, SessionEnd::Unclean, &[]);
        request.rack = Some(if id <= 3 { "a" } else { "b" }.to_owned());
        cluster.register_with(&request);
        cluster.unfence(id);
    }
    create(&mut cluster, 8, 1);
    for replicas in [2, 4, 2] {
        set(&mut cluster, replicas);
        settle(&mut cluster);
        assert_eq!(counts(&cluster), [usize::from(replicas); 8]);
        assert_eq!(replicas_on(&cluster.image, node(4)), 8);
    }
}

#[test]
fn setting_the_old_factor_again_undoes_a_change_in_progress() {
    let mut cluster = with_topic(3, 5, 1);
    set(&mut cluster, 3);
    keep_up(&mut cluster);
    catch_up(&mut cluster);
    keep_up(&mut cluster);
    assert_eq!(set(&mut cluster, 1).moved.len(), 4);
    settle(&mut cluster);
    assert_eq!((shape(&cluster), counts(&cluster)), ((1, 1), vec![1; 5]));
}

#[test]
fn an_invalid_replication_factor_is_refused_with_the_reason() {
    let mut cluster = with_topic(4, 1, 3);
    cluster.fence(4);
    let refused = |cluster: &TestCluster, name: &str, replicas, default| {
        let error =
            set_replication_factor(&cluster.image, name, replicas, default, &[]).unwrap_err();
        (error.code(), error.to_string())
    };
    let invalid = ErrorCode::InvalidReplicationFactor;
    let unknown = ErrorCode::UnknownTopicOrPartition;
    for (name, replicas, default, code, cause) in [
        ("t", 0, None, invalid, "at least 1"),
        ("t", 5, None, invalid, "only 4 can take"),
        ("t", u16::MAX, None, invalid, "only 4 can take"),
        (
            "t",
            1,
            Some(2),
            invalid,
            "min.insync.replicas of topic t is 2",
        ),
        ("x", 1, None, unknown, "does not exist"),
        ("__offsets", 1, None, ErrorCode::InvalidTopic, "internal"),
    ] {
        let error = refused(&cluster, name, replicas, default);
        assert!(error.0 == code && error.1.contains(cause), "{error:?}");
    }
    cluster.apply(set_minimum(&cluster, 2));
    assert_eq!(refused(&cluster, "t", 1, None).0, invalid);
    let moves = [wanted("t", 0, Some(&[1]))];
    let moved = move_replicas(&cluster.image, &moves, None);
    assert_eq!((moved.records.len(), moved.reply[0].error), (0, invalid));
    set(&mut cluster, 2);
    assert_eq!(shape(&cluster), (2, 2));
}

#[test]
fn a_completed_reassignment_to_more_replicas_raises_the_topics_replication_factor() {
    let mut cluster = with_topic(4, 1, 1);
    reassign(&mut cluster, 0, Some(&[1, 2, 3]));
    keep_up(&mut cluster);
    assert_eq!(shape(&cluster), (1, 1), "the move may be cancelled");
    assert!(set_minimum(&cluster, 2).is_err());
    catch_up(&mut cluster);
    // This is also the state that earlier builds leave: the stored number is still 1.
    assert!(set_minimum(&cluster, 3).is_ok());
    cluster.apply(add_partitions(&cluster.image, "t", 2, &[]));
    assert_eq!(counts(&cluster), [3, 3]);
    keep_up(&mut cluster);
    assert_eq!(shape(&cluster), (3, 2));
    remove(&mut cluster, 2);
    settle(&mut cluster);
    assert_eq!(counts(&cluster), [3, 3]);
}

#[test]
fn adding_replicas_does_not_raise_min_isr_above_two_of_three_or_the_configured_value() {
    let minimum = |default, own: Option<u16>| {
        let mut cluster = with_topic(3, 1, 1);
        if let Some(own) = own {
            cluster.apply(set_minimum(&cluster, own));
        }
        reassign(&mut cluster, 0, Some(&[1, 2, 3]));
        catch_up(&mut cluster);
        cluster.apply(Ok(follow_moves(&cluster.image, default)));
        shape(&cluster).1
    };
    assert_eq!(minimum(Some(3), None), 2);
    assert_eq!(minimum(Some(1), None), 1);
    assert_eq!(minimum(None, Some(1)), 1);
}

#[test]
fn min_isr_set_to_auto_on_a_topic_follows_the_replication_factor() {
    let mut cluster = with_topic(3, 1, 1);
    cluster.apply(cluster.config_change("t", 1, &[("min.insync.replicas", "Auto")]));
    reassign(&mut cluster, 0, Some(&[1, 2, 3]));
    catch_up(&mut cluster);
    // The brokers' default counts in neither direction.
    cluster.apply(Ok(follow_moves(&cluster.image, Some(1))));
    assert_eq!(shape(&cluster), (3, 2));
    cluster.apply(set_replication_factor(&cluster.image, "t", 1, Some(2), &[]));
    assert_eq!(shape(&cluster), (1, 1));
}

#[test]
fn every_partition_keeps_its_own_replica_count_after_a_partial_reassignment() {
    let mut cluster = with_topic(4, 3, 2);
    reassign(&mut cluster, 0, Some(&[1, 2, 3]));
    reassign(&mut cluster, 1, Some(&[4]));
    settle(&mut cluster);
    assert_eq!((shape(&cluster), counts(&cluster)), ((1, 1), vec![3, 1, 2]));
    remove(&mut cluster, 2);
    settle(&mut cluster);
    assert_eq!(counts(&cluster), [3, 1, 2]);
    assert_eq!(replicas_on(&cluster.image, node(2)), 0);
    set(&mut cluster, 2);
    settle(&mut cluster);
    assert_eq!(counts(&cluster), [2; 3]);
}

#[test]
fn cancelling_a_move_to_fewer_replicas_restores_the_factor_and_min_isr() {
    let mut cluster = TestCluster::of(4);
    let id = cluster.topic("t", &[1, 2, 3], 2);
    reassign(&mut cluster, 0, Some(&[4]));
    assert_eq!((keep_up(&mut cluster), shape(&cluster)), (0, (1, 1)));
    cluster.apply(cancel_move(&cluster.image, id, PartitionId::ZERO));
    assert_eq!((keep_up(&mut cluster), shape(&cluster)), (0, (3, 2)));
}

#[test]
fn reassigning_an_under_replicated_partition_does_not_lower_the_topics_replication_factor() {
    let mut cluster = with_topic(3, 1, 3);
    remove(&mut cluster, 3);
    assert_eq!(under_replicated(&cluster), 1);
    let replicas = cluster.partition("t").replicas.iter();
    let reversed: Vec<u32> = replicas.rev().map(|id| id.get()).collect();
    reassign(&mut cluster, 0, Some(&reversed));
    assert_eq!(shape(&cluster), (3, 2));
}

#[test]
fn removing_a_target_broker_during_a_reassignment_does_not_raise_the_replication_factor() {
    let mut cluster = TestCluster::of(6).with_topic("t", &[1, 2, 3], 2);
    reassign(&mut cluster, 0, Some(&[4, 5, 6]));
    cluster.alter("t", &[1, 4]);
    remove(&mut cluster, 6);
    assert_eq!(cluster.partition("t").target(), nodes(&[4, 5, 1]));
    keep_up(&mut cluster);
    assert_eq!(shape(&cluster), (3, 2));
}

#[test]
fn a_move_cannot_lower_the_replication_factor_of_an_internal_topic() {
    let mut cluster = TestCluster::of(3);
    let kind = CoordinatorKind::Group;
    let command = CreateInternalTopic {
        id: TopicId::from_bytes([9; 16]),
        kind: kind.into(),
        partitions: 1,
        configs: Vec::new(),
    };
    cluster.apply(create_internal_topic(&cluster.image, &command));
    let moves = [wanted(kind.topic(), 0, Some(&[1, 2]))];
    let moved = move_replicas(&cluster.image, &moves, None);
    let invalid = ErrorCode::InvalidReplicationFactor;
    assert_eq!((moved.records.len(), moved.reply[0].error), (0, invalid));
}

#[test]
fn a_lost_replica_that_a_reassignment_added_is_replaced_even_at_the_first_metadata_version() {
    let mut cluster = with_topic(4, 1, 1);
    cluster.image = cluster.image_in_first_version();
    reassign(&mut cluster, 0, Some(&[1, 2, 3]));
    settle(&mut cluster);
    remove(&mut cluster, 3);
    settle(&mut cluster);
    assert_eq!(shape(&cluster), (1, 2));
    assert_eq!(cluster.partition("t").isr, nodes(&[1, 2, 4]));
}

/// One broker, and the topic `t` that has named no number of replicas.
fn with_growing_topic() -> TestCluster {
    let mut cluster = with_topic(1, 2, 1);
    let record = let_grow(&cluster.image, cluster.id("t"), 1);
    cluster.apply_records(vec![record.unwrap()]);
    cluster
}

fn add_broker_and_grow(cluster: &mut TestCluster, id: u32) {
    cluster.apply(join_cluster(&cluster.image, &join(id, Some(id))));
    cluster.start(id, SessionEnd::Unclean);
    cluster.apply(Ok(grow_topics(&cluster.image)));
    settle(cluster);
    assert_eq!(grow_topics(&cluster.image).records, []);
    assert_eq!(replay(&cluster.image.snapshot()), cluster.image);
}

#[test]
fn a_topic_that_named_no_number_of_replicas_grows_to_three_as_brokers_join() {
    let mut cluster = with_growing_topic();
    for (id, wanted) in [(2, (2, 1)), (3, (3, 2)), (4, (3, 2))] {
        add_broker_and_grow(&mut cluster, id);
        assert_eq!(shape(&cluster), wanted);
        assert_eq!(counts(&cluster), [usize::from(wanted.0); 2]);
    }
    assert!(!cluster.image.grows(cluster.id("t")));
}

#[test]
fn a_topic_stops_growing_once_its_number_of_replicas_is_set_or_lowered_by_a_move() {
    let mut cluster = with_growing_topic();
    set(&mut cluster, 1);
    add_broker_and_grow(&mut cluster, 2);
    assert_eq!(shape(&cluster), (1, 1));

    let mut cluster = with_growing_topic();
    add_broker_and_grow(&mut cluster, 2);
    reassign(&mut cluster, 0, Some(&[1]));
    add_broker_and_grow(&mut cluster, 3);
    assert_eq!(shape(&cluster), (1, 1));
}

#[test]
fn no_topic_is_marked_as_growing_while_an_older_build_may_read_the_metadata() {
    let cluster = with_topic(1, 1, 1);
    let old = cluster.image_in_first_version();
    assert_eq!(let_grow(&old, cluster.id("t"), 1), None);
}
