//! Healing: which replicas are rebuilt when nodes are lost, and which are moved off nodes that are being drained.

use highwater_cluster::placement::healing::{
    HealingPlan, HealingSettings, plan_healing, replicas_left,
};
use highwater_cluster::placement::reassignment::{MovesBegun, ReplicaTarget, moves_in_flight};
use highwater_protocol::ids::{NodeId, Offset, PartitionId};
use highwater_protocol::messages::{ConfigChange, MoveReason, TierPointer};
use highwater_protocol::metadata_record::MetadataRecord;
use proptest::prelude::*;

use super::cluster::*;

const AFTER_MS: u64 = 600_000;

const SETTINGS: HealingSettings = HealingSettings {
    after_ms: Some(AFTER_MS),
    moves_max: 20,
    disk_percent_max: 85,
};

const NEVER: HealingSettings = HealingSettings {
    after_ms: None,
    ..SETTINGS
};

const DRAINED_AND_GONE: Flags = Flags {
    draining: true,
    ..FENCED
};

fn plan(cluster: &Cluster, settings: &HealingSettings, now_ms: u64) -> HealingPlan {
    let (image, loads) = (&cluster.image, &cluster.loads);
    let begun = MovesBegun::new();
    plan_healing(image, loads, &begun, settings, now_ms, None, false)
}

fn at_most(moves_max: usize) -> HealingSettings {
    HealingSettings {
        moves_max,
        ..SETTINGS
    }
}

fn targets(plan: &HealingPlan) -> Vec<Vec<NodeId>> {
    plan.begin.iter().map(|one| one.replicas.clone()).collect()
}

/// Nodes 1 to `count`, and a partition on 1, 2 and 3.
fn one_partition(count: usize) -> Cluster {
    Cluster::without_racks(count).with_topic("a", &[&[1, 2, 3]])
}

/// The same, after node 1 was lost at time 0.
fn one_lost(count: usize) -> Cluster {
    let mut cluster = one_partition(count);
    cluster.lose(1, 0);
    cluster
}

#[test]
fn replicas_of_an_absent_node_are_reassigned_only_after_the_configured_delay() {
    let mut cluster = one_partition(4);
    assert_eq!(plan(&cluster, &SETTINGS, 0), HealingPlan::default());
    cluster.lose(1, 1_000);
    let early = plan(&cluster, &SETTINGS, AFTER_MS + 999);
    assert!(early.begin.is_empty());
    assert_eq!(early.absent.len(), 1);
    assert_eq!(early.absent[0].node_id, node(1));
    assert_eq!(early.absent[0].replicas, 1);
    assert_eq!(early.absent[0].heals_in_ms, Some(1));

    let due = plan(&cluster, &SETTINGS, AFTER_MS + 1_000);
    assert_eq!(targets(&due), [nodes(&[4, 2, 3])]);
    assert_eq!(due.begin[0].reason, MoveReason::Heal);
    assert_eq!(due.absent[0].heals_in_ms, Some(0));

    let never = plan(&cluster, &NEVER, u64::MAX);
    assert!(never.begin.is_empty());
    assert_eq!(never.absent[0].heals_in_ms, None);
}

#[test]
fn no_automatic_reassignment_is_planned_while_the_controller_is_in_safe_mode() {
    let mut cluster = one_partition(4);
    cluster.topic("b", &[nodes(&[3, 2])]);
    cluster.lose(1, 0);
    cluster.set(3, DRAINING);
    let (Cluster { image, loads }, begun) = (&cluster, MovesBegun::new());
    let why = Some("safe mode");
    let held = plan_healing(image, loads, &begun, &SETTINGS, AFTER_MS, why, false);
    assert_eq!(held.paused.as_deref(), Some("safe mode"));
    assert!(held.begin.is_empty() && held.cancel.is_empty() && held.leaders.is_empty());
    assert_eq!(held.absent.len(), 1);
    assert_eq!(held.waiting, 2);
}

#[test]
fn replica_rebuilding_is_reported_as_paused_in_an_outage_only_if_a_replica_was_lost() {
    let mut cluster = one_partition(5);
    cluster.lose(4, 0);
    cluster.lose(5, 0);
    let idle = plan(&cluster, &SETTINGS, AFTER_MS);
    assert_eq!((idle.waiting, idle.paused), (0, None));
    cluster.lose(1, 0);
    let paused = plan(&cluster, &SETTINGS, AFTER_MS);
    assert_eq!((paused.waiting, paused.paused.is_some()), (1, true));
}

#[test]
fn automatic_re_replication_pauses_when_many_nodes_or_a_whole_rack_are_lost() {
    let mut cluster = one_lost(5);
    assert_eq!(plan(&cluster, &SETTINGS, AFTER_MS).begin.len(), 1);
    cluster.lose(2, 0);
    let paused = plan(&cluster, &SETTINGS, AFTER_MS);
    assert!(paused.begin.is_empty());
    assert_eq!(
        paused.paused.as_deref(),
        Some("2 of 5 nodes are gone: an outage, not a loss; nothing is rebuilt")
    );

    // A node that is being drained does not count towards an outage: the operator expects to lose it.
    let mut drained = one_lost(5);
    drained.lose(2, 0);
    drained.set(2, DRAINED_AND_GONE);
    assert_eq!(
        targets(&plan(&drained, &SETTINGS, AFTER_MS)),
        [nodes(&[4, 5, 3])]
    );

    let racks = ["a", "a", "b", "b", "c", "c"].map(Some);
    let two_lost = |lost: [u32; 2]| {
        let mut cluster = Cluster::of(&racks);
        cluster.topic("a", &[nodes(&[1, 3, 5])]);
        cluster.lose(lost[0], 0);
        cluster.lose(lost[1], 0);
        plan(&cluster, &SETTINGS, AFTER_MS)
    };
    assert_eq!(targets(&two_lost([1, 3])), [nodes(&[2, 4, 5])]);
    assert_eq!(
        two_lost([1, 2]).paused.as_deref(),
        Some("2 nodes of rack a are gone: an outage, not a loss; nothing is rebuilt")
    );
}

#[test]
fn a_lost_replica_is_not_reassigned_while_its_partition_has_no_leader() {
    let mut cluster = Cluster::without_racks(3).with_topic("a", &[&[1]]);
    cluster.lose(1, 0);
    let plan = plan(&cluster, &SETTINGS, AFTER_MS);
    assert!(plan.begin.is_empty());
    assert_eq!(plan.waiting, 1);
}

#[test]
fn the_planner_reports_why_a_lost_replica_cannot_be_rebuilt_on_any_broker() {
    let cluster = one_lost(3);
    let none = plan(&cluster, &SETTINGS, AFTER_MS);
    assert_eq!((none.begin.len(), none.waiting), (0, 1));
    assert_eq!(
        none.paused.as_deref(),
        Some("1 partition has to move, and every broker that is up holds it already")
    );

    let mut cluster = one_lost(4);
    // The disk has 86 of 100 bytes in use; further below, its size is unknown.
    cluster.load(4).disk_total_bytes = 100;
    cluster.load(4).disk_free_bytes = 14;
    let full = plan(&cluster, &SETTINGS, AFTER_MS);
    assert!(full.begin.is_empty());
    assert!(full.paused.unwrap().contains("heal.disk.max.percent = 85"));
    cluster.load(4).disk_total_bytes = 0;
    assert!(plan(&cluster, &SETTINGS, AFTER_MS).begin.is_empty());
    cluster.load(4).disk_total_bytes = 100;
    cluster.load(4).disk_free_bytes = 16;
    assert_eq!(plan(&cluster, &SETTINGS, AFTER_MS).begin.len(), 1);
}

#[test]
fn replacing_a_lost_replica_pauses_if_the_target_broker_has_not_reported_its_disk_size() {
    let mut cluster = one_lost(4);
    cluster.load(4).disk_total_bytes = 0;
    let reason = plan(&cluster, &SETTINGS, AFTER_MS).paused.unwrap();
    assert!(
        reason.ends_with("has not reported its disk yet"),
        "{reason}"
    );
}

#[test]
fn concurrent_moves_together_do_not_overfill_a_disk() {
    let mut cluster = Cluster::without_racks(3).with_topic("a", &[&[1, 2][..]; 10]);
    cluster.lose(1, 0);
    // Each replica of the leader has 100 bytes, and the disk of node 3 takes 350 more.
    cluster.load(2).log_bytes = 1000;
    cluster.load(3).disk_total_bytes = 1000;
    cluster.load(3).disk_free_bytes = 500;
    let first = plan(&cluster, &SETTINGS, AFTER_MS);
    assert_eq!(first.begin.len(), 3);
    assert_eq!(first.waiting, 7);
    // Moves under way still need their space.
    cluster.begin_all(&first.begin);
    assert!(plan(&cluster, &SETTINGS, AFTER_MS).begin.is_empty());
}

#[test]
fn replacing_a_lost_replica_needs_no_disk_space_for_records_already_in_tiered_storage() {
    let mut cluster = Cluster::without_racks(3).with_topic("a", &[&[1, 2]]);
    cluster.lose(1, 0);
    cluster.load(2).log_bytes = 20 << 30;
    cluster.load(3).disk_total_bytes = 1 << 30;
    cluster.load(3).disk_free_bytes = 1 << 30;
    let id = cluster.image.topic("a").unwrap().id;
    for (tiered, stored, moves) in [("on", 0, 0), ("on", 9, 1), ("paused", 9, 0)] {
        let changes = vec![ConfigChange {
            key: "tiered".to_owned(),
            value: Some(tiered.to_owned()),
        }];
        cluster.apply(&MetadataRecord::TopicConfigChanged {
            id,
            isr_min: 1,
            changes,
        });
        let pointer = TierPointer {
            end: Offset::new(stored),
            ..TierPointer::default()
        };
        cluster.apply(&MetadataRecord::TierChanged {
            topic_id: id,
            partition: PartitionId::ZERO,
            pointer,
        });
        assert_eq!(plan(&cluster, &SETTINGS, AFTER_MS).begin.len(), moves);
    }
}

#[test]
fn lost_replicas_are_replaced_first_for_partitions_with_the_fewest_replicas_left() {
    let mut cluster =
        Cluster::without_racks(5).with_topic("a", &[&[2, 3, 4], &[1, 3, 4], &[1, 3, 4]]);
    cluster.topic("b", &[nodes(&[1, 2])]);
    cluster.lose(1, 0);
    let settings = at_most(2);
    let first = plan(&cluster, &settings, AFTER_MS);
    let named: Vec<_> = first
        .begin
        .iter()
        .map(|one| (one.topic.as_str(), one.partition.get()))
        .collect();
    assert_eq!(named, [("b", 0), ("a", 1)]);
    assert_eq!(first.waiting, 1);

    cluster.begin(&first.begin[0]);
    let second = plan(&cluster, &settings, AFTER_MS);
    assert_eq!(second.begin.len(), 1);
    cluster.begin(&second.begin[0]);
    assert!(plan(&cluster, &settings, AFTER_MS).begin.is_empty());
}

#[test]
fn rebuilding_a_replica_elsewhere_is_cancelled_when_its_lost_broker_returns() {
    let mut cluster = one_lost(4);
    let target = plan(&cluster, &SETTINGS, AFTER_MS).begin.remove(0);
    let key = (target.topic_id, target.partition);
    let replan = |Cluster { image, loads }: &Cluster, reason| {
        let begun = MovesBegun::from([(key, reason)]);
        plan_healing(image, loads, &begun, &SETTINGS, AFTER_MS, None, false)
    };
    cluster.begin(&target);
    assert!(replan(&cluster, MoveReason::Heal).cancel.is_empty());

    cluster.comes_back(1);
    // Healing does not cancel the move of an operator.
    assert!(replan(&cluster, MoveReason::Operator).cancel.is_empty());
    let cancel = replan(&cluster, MoveReason::Heal).cancel;
    assert_eq!(cancel.into_iter().collect::<Vec<_>>(), [key]);

    // The old node must be active now. That it was back for a while is not enough.
    let mut gone_again = cluster.clone();
    gone_again.lose(1, AFTER_MS);
    assert!(replan(&gone_again, MoveReason::Heal).cancel.is_empty());

    // The new replica is in sync, so the move completes before it could be cancelled.
    cluster.edit("a", 0, |now| now.isr.push(node(4)));
    assert!(replan(&cluster, MoveReason::Heal).cancel.is_empty());

    cluster.cancel("a", 0);
    assert_eq!(replan(&cluster, MoveReason::Heal), HealingPlan::default());
}

#[test]
fn automatic_re_replication_picks_another_node_when_its_destination_node_is_lost() {
    let mut cluster = one_lost(6);
    let settings = at_most(1);
    let first = plan(&cluster, &settings, AFTER_MS).begin.remove(0);
    assert_eq!(first.replicas, nodes(&[4, 2, 3]));
    cluster.begin(&first);
    cluster.lose(4, AFTER_MS);
    assert!(plan(&cluster, &settings, AFTER_MS).begin.is_empty());
    // The move is already in flight, so it does not count against the limit again.
    let again = plan(&cluster, &settings, 2 * AFTER_MS).begin.remove(0);
    assert_eq!(again.replicas, nodes(&[5, 2, 3]));
    cluster.begin(&again);
    assert_eq!(moves_in_flight(&cluster.image), 1);
    assert!(plan(&cluster, &settings, 2 * AFTER_MS).begin.is_empty());
    cluster.catch_up();
    assert_eq!(cluster.partition("a", 0).replicas, nodes(&[5, 2, 3]));
}

#[test]
fn a_rebalancing_reassignment_is_reverted_if_its_destination_broker_is_lost() {
    let mut cluster = one_partition(4);
    let target = ReplicaTarget {
        topic: cluster.image.topic("a").unwrap().name.clone(),
        topic_id: cluster.image.topic("a").unwrap().id,
        partition: highwater_protocol::ids::PartitionId::ZERO,
        replicas: nodes(&[1, 2, 4]),
        reason: MoveReason::Balance,
    };
    cluster.begin(&target);
    cluster.lose(4, 0);
    let plan = plan(&cluster, &SETTINGS, AFTER_MS);
    assert_eq!(targets(&plan), [nodes(&[1, 2, 3])]);
}

#[test]
fn replicas_of_a_removed_node_are_rebuilt_at_once() {
    let mut cluster = Cluster::of(&["a", "b", "c", "a", "b"].map(Some));
    cluster.topic("a", &[nodes(&[1, 2, 3])]);
    cluster.lose(1, 0);
    // Removing a node by force also removes its replicas from the partitions.
    cluster.edit("a", 0, |now| now.replicas = nodes(&[2, 3]));
    cluster.apply(&MetadataRecord::NodeRemoved { node_id: node(1) });
    cluster.loads.remove(&node(1));
    let plan = plan(&cluster, &NEVER, 0);
    assert_eq!(targets(&plan), [nodes(&[2, 3, 4])]);
    assert_eq!(plan.begin[0].reason, MoveReason::Heal);
    cluster.begin(&plan.begin[0]);
    assert_eq!(self::plan(&cluster, &NEVER, 0), HealingPlan::default());
}

#[test]
fn lost_replicas_are_partly_replaced_if_there_are_too_few_brokers_to_replace_them_all() {
    let mut cluster = one_partition(4);
    for id in [1, 2] {
        cluster.lose(id, 0);
        cluster.apply(&MetadataRecord::NodeRemoved { node_id: node(id) });
    }
    cluster.edit("a", 0, |now| now.replicas = nodes(&[3]));
    // Two copies are better than one, and a third one is still wanted.
    let first = plan(&cluster, &SETTINGS, 0);
    assert_eq!(targets(&first), [nodes(&[3, 4])]);
    cluster.begin(&first.begin[0]);
    cluster.catch_up();
    let second = plan(&cluster, &SETTINGS, 0);
    assert_eq!((second.begin.len(), second.waiting), (0, 1));
    cluster.join(5, None);
    assert_eq!(targets(&plan(&cluster, &SETTINGS, 0)), [nodes(&[3, 4, 5])]);
}

#[test]
fn a_drained_node_gives_its_leaderships_away_and_then_its_replicas() {
    let mut cluster = Cluster::without_racks(3).with_topic("a", &[&[1, 2], &[2, 1]]);
    cluster.topic("b", &[nodes(&[1])]);
    cluster.set(1, DRAINING);
    assert_eq!(replicas_left(&cluster.image, node(1)), 3);
    let first = plan(&cluster, &SETTINGS, 0);
    assert_eq!(first.leaders.len(), 1);
    assert_eq!(first.leaders[0].to, node(2));
    // The partition of topic b has no other replica that could lead before it is copied.
    assert_eq!(targets(&first), [nodes(&[3]), nodes(&[2, 3])]);
    for one in &first.begin {
        assert_eq!(one.reason, MoveReason::Drain);
    }
    assert_eq!(first.waiting, 1);
    cluster.lead(&first.leaders[0]);
    cluster.begin_all(&first.begin);
    let second = plan(&cluster, &SETTINGS, 0);
    assert!(second.leaders.is_empty());
    assert_eq!(targets(&second), [nodes(&[3, 2])]);
    cluster.begin(&second.begin[0]);
    cluster.catch_up();
    assert_eq!(replicas_left(&cluster.image, node(1)), 0);
    assert_eq!(plan(&cluster, &SETTINGS, 0), HealingPlan::default());
}

#[test]
fn replicas_are_moved_off_a_draining_node_even_after_it_stops() {
    let mut cluster = one_lost(4);
    cluster.set(1, DRAINED_AND_GONE);
    let plan = plan(&cluster, &SETTINGS, 0);
    assert_eq!(targets(&plan), [nodes(&[4, 2, 3])]);
    assert_eq!(plan.begin[0].reason, MoveReason::Drain);
}

proptest! {
    /// Some nodes are lost, drained or full. Waves of moves begin and end until nothing is left to do.
    #[test]
    fn healing_terminates_and_plans_only_valid_moves_in_random_clusters(
        racks in any_racks(),
        topics in any_topics(),
        seeds in proptest::collection::vec(any::<u32>(), 1..20),
        lost in 1..=9u32,
        drained in proptest::option::of(1..=9u32),
        full in proptest::option::of(1..=9u32),
        moves_max in 1..=6usize,
        overlapping in any::<bool>(),
    ) {
        let mut cluster = scattered(&racks, &topics, &seeds);
        let there = |id: &u32| *id <= racks.len() as u32;
        let drained = drained.filter(there).filter(|id| *id != lost);
        let full = full.filter(there);
        if there(&lost) {
            cluster.lose(lost, 0);
        }
        if let Some(id) = drained {
            cluster.set(id, DRAINING);
        }
        if let Some(id) = full {
            cluster.load(id).disk_free_bytes = 0;
        }
        let settings = at_most(moves_max);
        let total: usize = topics.iter().map(|(count, factor)| count * usize::from(*factor)).sum();
        let mut waves = 0;
        loop {
            let plan = plan(&cluster, &settings, AFTER_MS);
            for target in &plan.leaders {
                prop_assert_eq!(target.from, drained.map(node));
                cluster.lead(target);
            }
            for target in &plan.begin {
                let now = cluster.partition(target.topic.as_str(), target.partition.get());
                prop_assert!(now.leader.is_some());
                prop_assert_eq!(now.replicas.len(), target.replicas.len());
                prop_assert!(is_distinct(&target.replicas));
                let mut added = 0;
                for id in target.replicas.iter().filter(|id| !now.replicas.contains(id)) {
                    let broker = cluster.image.broker(*id).unwrap();
                    prop_assert!(broker.is_active() && !broker.draining);
                    prop_assert_ne!(Some(*id), full.map(node));
                    added += 1;
                }
                prop_assert!(added > 0);
                // Replicas only leave the lost node and the drained one.
                for id in now.replicas.iter().filter(|id| !target.replicas.contains(id)) {
                    prop_assert!(*id == node(lost) || Some(*id) == drained.map(node));
                }
                cluster.begin(target);
                let begun = cluster.partition(target.topic.as_str(), target.partition.get());
                prop_assert!(now.replicas.iter().all(|id| begun.replicas.contains(id)));
            }
            prop_assert!(moves_in_flight(&cluster.image) <= moves_max);
            // A move that has begun is not planned again.
            let again = self::plan(&cluster, &settings, AFTER_MS);
            prop_assert!(again.begin.len() + moves_in_flight(&cluster.image) <= moves_max);
            for target in &again.begin {
                let is_same = |one: &ReplicaTarget| {
                    (one.topic_id, one.partition) == (target.topic_id, target.partition)
                };
                prop_assert!(!plan.begin.iter().any(is_same));
            }
            if plan.begin.is_empty() && plan.leaders.is_empty() {
                break;
            }
            // Each wave completes before the next one, or the next one is planned while this one is under way.
            if !overlapping || again.begin.is_empty() && again.leaders.is_empty() {
                cluster.catch_up();
            }
            waves += 1;
            prop_assert!(waves <= 4 * total + 4);
        }
        // No node could take the replicas that remain on the lost and the drained node.
        for (_, _, partition) in cluster.partitions() {
            let gone = |id: &NodeId| *id == node(lost) || Some(*id) == drained.map(node);
            if partition.leader.is_none() || !partition.replicas.iter().any(gone) {
                continue;
            }
            for (id, broker) in cluster.image.brokers() {
                prop_assert!(
                    partition.replicas.contains(&id)
                        || !broker.is_active()
                        || broker.draining
                        || Some(id) == full.map(node)
                );
            }
        }
    }

    /// A partition that is spread over racks stays spread when a lost node is replaced.
    #[test]
    fn healing_keeps_replicas_spread_over_racks(
        racks in any_racks(),
        topics in any_topics(),
        lost in 1..=9u32,
    ) {
        let mut cluster = Cluster::of(&racks);
        let lost = (lost - 1) % racks.len() as u32 + 1;
        for (position, (count, factor)) in topics.iter().enumerate() {
            cluster.placed_topic(&format!("t{position}"), *count, *factor);
        }
        cluster.lose(lost, 0);
        let settings = at_most(1000);
        let plan = plan(&cluster, &settings, AFTER_MS);
        for target in &plan.begin {
            prop_assert!(!target.replicas.contains(&node(lost)));
            prop_assert!(cluster.is_spread(&target.replicas));
        }
    }
}
