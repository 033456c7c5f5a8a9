//! Balancing: every node gets its share.

use std::collections::{BTreeMap, BTreeSet};

use highwater_cluster::placement::balance::{
    BalancePlan, BalanceWave, next_wave, plan_balance, preferred_leaders,
};
use highwater_cluster::placement::candidates;
use highwater_cluster::placement::reassignment::{ReplicaTarget, moves_in_flight};
use highwater_protocol::ids::{NodeId, PartitionId};
use highwater_protocol::messages::MoveReason;
use proptest::prelude::*;

use super::cluster::*;

fn plan(cluster: &Cluster) -> BalancePlan {
    plan_balance(&cluster.image, &cluster.loads, 85)
}

/// Carries out a plan in waves. Returns the number of waves.
fn carry_out(cluster: &mut Cluster, plan: &BalancePlan, moves_max: usize) -> usize {
    for waves in 0.. {
        let wave = next_wave(plan, &cluster.image, moves_max);
        assert!(wave.begin.len() <= moves_max + plan.moves.iter().filter(|m| !m.copies()).count());
        if wave.begin.is_empty() && wave.waiting == 0 && wave.under_way == 0 {
            return waves;
        }
        cluster.begin_all(&wave.begin);
        assert!(moves_in_flight(&cluster.image) <= moves_max);
        cluster.catch_up();
        assert!(waves <= plan.moves.len(), "a plan that does not end");
    }
    0
}

/// Makes a plan, and carries it out.
fn balance(cluster: &mut Cluster, moves_max: usize) {
    let plan = plan(cluster);
    carry_out(cluster, &plan, moves_max);
}

/// The nodes to which a move copies its partition.
fn added(from: &[NodeId], target: &ReplicaTarget) -> Vec<NodeId> {
    let replicas = target.replicas.iter().copied();
    replicas.filter(|id| !from.contains(id)).collect()
}

#[test]
fn a_new_node_gets_its_share_of_replicas_and_leaders() {
    let mut cluster = Cluster::without_racks(3);
    assert!(cluster.placed_topic("a", 30, 2));
    assert!(cluster.placed_topic("b", 10, 2));
    assert!(plan(&cluster).moves.is_empty());
    cluster.join(4, None);
    let plan = plan(&cluster);
    // There are 80 replicas on 4 nodes: 20 move to the new node, and no others move.
    let copies: Vec<_> = plan.moves.iter().filter(|one| one.copies()).collect();
    assert_eq!(copies.len(), 20);
    for one in &copies {
        assert_eq!(one.target.reason, MoveReason::Balance);
        assert_eq!(added(&one.from, &one.target), nodes(&[4]));
    }
    carry_out(&mut cluster, &plan, 3);
    assert!(cluster.counts().values().all(|counts| *counts == (20, 10)));
    // Each topic is spread evenly, too.
    let of_a = (0..30).filter(|i| cluster.partition("a", *i).replicas.contains(&node(4)));
    assert_eq!(of_a.count(), 15);
}

#[test]
fn uneven_leaders_are_balanced_by_reordering_replicas_without_copying() {
    let mut cluster = Cluster::without_racks(3);
    let sets = [[1, 2, 3]; 9].map(|set| nodes(&set));
    cluster.topic("a", &sets);
    let plan = plan(&cluster);
    assert_eq!(plan.moves.len(), 6);
    assert!(plan.moves.iter().all(|one| !one.copies()));
    // Moves that copy nothing do not count against the limit.
    let wave = next_wave(&plan, &cluster.image, 0);
    assert_eq!((wave.begin.len(), wave.waiting), (6, 0));
    cluster.begin_all(&wave.begin);
    assert!(cluster.counts().values().all(|counts| *counts == (9, 3)));
}

#[test]
fn balancing_spreads_replicas_that_share_a_rack_over_different_racks() {
    let mut cluster = Cluster::of(&["a", "a", "b", "b"].map(Some));
    cluster.topic("t", &[nodes(&[1, 2]), nodes(&[3, 4])]);
    balance(&mut cluster, 1);
    for index in 0..2 {
        let replicas = cluster.partition("t", index).replicas;
        assert!(cluster.is_spread(&replicas), "{replicas:?}");
    }
    assert!(cluster.counts().values().all(|counts| counts.0 == 1));
}

#[test]
fn balancing_uses_an_intermediate_node_if_racks_forbid_a_direct_move() {
    let mut cluster = Cluster::of(&["a", "b", "c", "c"].map(Some));
    cluster.topic("two", &[nodes(&[1, 3]), nodes(&[1, 3]), nodes(&[1, 4])]);
    cluster.topic("one", &[nodes(&[2]), nodes(&[2])]);
    // Node 1 has 3 replicas and node 4 has 1. But all partitions on node 1 already have a replica in node 4's rack.
    balance(&mut cluster, 5);
    assert!(cluster.counts().values().all(|counts| counts.0 == 2));
    for (_, _, partition) in cluster.partitions() {
        assert!(cluster.is_spread(&partition.replicas));
    }
}

#[test]
fn stored_bytes_break_ties_between_nodes_with_equal_replica_counts() {
    let mut cluster = Cluster::without_racks(4).with_topic("a", &[&[1], &[1], &[2], &[2]]);
    cluster.load(1).log_bytes = 10;
    cluster.load(2).log_bytes = 1000;
    cluster.load(3).log_bytes = 7;
    let plan = plan(&cluster);
    let moves: Vec<_> = plan
        .moves
        .iter()
        .map(|one| (one.from.clone(), one.target.replicas.clone()))
        .collect();
    assert_eq!(
        moves,
        [(nodes(&[1]), nodes(&[3])), (nodes(&[2]), nodes(&[4]))]
    );
}

#[test]
fn balancing_overfills_no_disk_and_skips_leaderless_or_moving_partitions() {
    let mut cluster = Cluster::without_racks(2);
    assert!(cluster.placed_topic("a", 12, 1));
    cluster.load(1).log_bytes = 600;
    cluster.load(2).log_bytes = 600;
    cluster.join(3, None);
    // Each replica has 100 bytes, and the disk has space for 250.
    cluster.load(3).disk_total_bytes = 1000;
    cluster.load(3).disk_free_bytes = 400;
    assert_eq!(plan(&cluster).moves.len(), 2);
    cluster.load(3).disk_total_bytes = 0;
    assert!(plan(&cluster).moves.is_empty());

    let mut cluster = Cluster::without_racks(2).with_topic("a", &[&[1], &[1], &[1], &[1]]);
    cluster.edit("a", 0, |now| now.leader = None);
    let one = plan(&cluster).moves;
    assert_eq!(one.len(), 2);
    assert!(one.iter().all(|one| one.target.partition.get() != 0));
    cluster.begin(&one[0].target);
    let again = plan(&cluster).moves;
    assert_eq!(again, [one[1].clone()]);
    cluster.set(2, DRAINING);
    assert!(plan(&cluster).moves.is_empty());

    // Moves under way are not changed, even if all of them go to the same node.
    let mut cluster = Cluster::without_racks(2).with_topic("a", &[&[1], &[1], &[1], &[1]]);
    let template = plan(&cluster).moves[0].target.clone();
    for partition in 0..4 {
        cluster.begin(&ReplicaTarget {
            partition: PartitionId::new(partition),
            ..template.clone()
        });
    }
    assert_eq!(plan(&cluster), BalancePlan::default());
}

#[test]
fn the_balancer_skips_planned_replica_moves_that_are_no_longer_possible() {
    let mut cluster = Cluster::without_racks(1);
    assert!(cluster.placed_topic("a", 8, 1));
    cluster.join(2, None);
    let plan = plan(&cluster);
    assert_eq!(plan.moves.len(), 4);
    let wave = next_wave(&plan, &cluster.image, 1);
    assert_eq!((wave.begin.len(), wave.waiting, wave.under_way), (1, 3, 0));
    cluster.begin(&wave.begin[0]);
    let wave = next_wave(&plan, &cluster.image, 1);
    assert_eq!((wave.begin.len(), wave.waiting, wave.under_way), (0, 3, 1));
    cluster.catch_up();
    assert_eq!(next_wave(&plan, &cluster.image, 9).begin.len(), 3);
    // One partition has other replicas by now, and another one has lost its leader.
    cluster.join(3, None);
    cluster.begin(&ReplicaTarget {
        replicas: nodes(&[3]),
        ..plan.moves[1].target.clone()
    });
    cluster.catch_up();
    let index = plan.moves[2].target.partition.get();
    cluster.edit("a", index, |now| now.leader = None);
    let wave = next_wave(&plan, &cluster.image, 9);
    assert_eq!(wave.begin, [plan.moves[3].target.clone()]);
    assert_eq!((wave.waiting, wave.under_way), (0, 0));
    cluster.lose(2, 0);
    assert_eq!(next_wave(&plan, &cluster.image, 9), BalanceWave::default());
}

#[test]
fn leadership_returns_to_the_preferred_replica_only_if_it_is_in_sync_and_eligible() {
    let mut cluster = Cluster::without_racks(3).with_topic("a", &[&[1, 2], &[1, 3], &[2, 1]]);
    cluster.lose(1, 0);
    let preferred = |cluster: &Cluster, max| {
        preferred_leaders(&cluster.image, |id| id != node(3), max)
            .into_iter()
            .map(|target| (target.partition.get(), target.from, target.to))
            .collect::<Vec<_>>()
    };
    assert!(preferred(&cluster, 9).is_empty());
    cluster.comes_back(1);
    // Node 1 is not in sync yet.
    assert!(preferred(&cluster, 9).is_empty());
    cluster.catch_up();
    let both = [(0, Some(node(2)), node(1)), (1, Some(node(3)), node(1))];
    assert_eq!(preferred(&cluster, 9), both);
    assert_eq!(preferred(&cluster, 1), both[..1]);
    assert!(preferred_leaders(&cluster.image, |id| id != node(1), 9).is_empty());
    cluster.edit("a", 0, |now| now.removing = nodes(&[2]));
    assert_eq!(preferred(&cluster, 9), both[1..]);
    cluster.set(1, DRAINING);
    assert!(preferred(&cluster, 9).is_empty());
}

/// The replicas and the preferred leaderships of a topic on each node.
fn shares(cluster: &Cluster, topic: &str) -> BTreeMap<NodeId, (u64, u64)> {
    let partitions = &cluster.image.topic(topic).unwrap().partitions;
    let share = |id: NodeId| {
        let held = partitions.iter().filter(|one| one.replicas.contains(&id));
        let led = partitions.iter().filter(|one| one.replicas[0] == id);
        (id, (held.count() as u64, led.count() as u64))
    };
    candidates(&cluster.image).into_iter().map(share).collect()
}

/// The counts of each topic, and then the totals.
fn all_counts(cluster: &Cluster) -> Vec<BTreeMap<NodeId, (u64, u64)>> {
    let topics = cluster.image.topics();
    let of_topics = topics.map(|topic| shares(cluster, topic.name.as_str()));
    of_topics.chain([cluster.counts()]).collect()
}

/// Number of replicas that nodes hold beyond an even share of a topic.
fn excess(cluster: &Cluster, topic: &str) -> u64 {
    let counts: Vec<u64> = shares(cluster, topic).values().map(|one| one.0).collect();
    let share = counts.iter().sum::<u64>() / counts.len() as u64;
    counts.iter().map(|count| count.saturating_sub(share)).sum()
}

#[test]
fn even_totals_do_not_pass_for_balanced_while_each_topic_has_one_leader() {
    let mut cluster = Cluster::without_racks(3)
        .with_topic("a", &[&[1, 2, 3][..]; 12])
        .with_topic("b", &[&[2, 3, 1][..]; 12])
        .with_topic("c", &[&[3, 1, 2][..]; 12]);
    assert!(plan(&cluster).moves.iter().all(|one| !one.copies()));
    balance(&mut cluster, 1);
    for topic in ["a", "b", "c"] {
        let shares = shares(&cluster, topic);
        assert!(shares.values().all(|share| *share == (12, 4)), "{shares:?}");
    }
    assert_eq!(plan(&cluster), BalancePlan::default());
}

#[test]
fn a_new_broker_takes_the_share_of_each_topic_that_placing_would_give_it() {
    let mut cluster = Cluster::of(&["a", "b", "c"].map(Some));
    assert!(cluster.placed_topic("three", 24, 3));
    assert!(cluster.placed_topic("one", 12, 1));
    cluster.join(4, Some("a"));
    balance(&mut cluster, 5);
    // Brokers 1 and 4 share the replicas of their rack, and so have the fewest. That gives them no more of the other topic.
    let three: Vec<_> = shares(&cluster, "three").into_values().collect();
    assert_eq!(three, [(12, 6), (24, 6), (24, 6), (12, 6)]);
    assert!(
        shares(&cluster, "one")
            .values()
            .all(|share| *share == (3, 3))
    );
    assert_eq!(plan(&cluster), BalancePlan::default());
}

proptest! {
    #[test]
    fn balancing_terminates_and_keeps_replicas_spread_over_racks(
        racks in any_racks(),
        topics in any_topics(),
        seeds in proptest::collection::vec(any::<u32>(), 1..20),
        moves_max in 1..=5usize,
        stop_after in 0..40usize,
    ) {
        let mut cluster = scattered(&racks, &topics, &seeds);
        let first = plan(&cluster);
        let keys: BTreeSet<_> = first
            .moves
            .iter()
            .map(|one| (one.target.topic_id, one.target.partition))
            .collect();
        prop_assert_eq!(keys.len(), first.moves.len());
        for one in &first.moves {
            prop_assert!(is_distinct(&one.target.replicas));
            prop_assert_eq!(one.from.len(), one.target.replicas.len());
            prop_assert_ne!(&one.from, &one.target.replicas);
            prop_assert!(cluster.is_spread(&one.target.replicas));
        }
        // Carry out a part of the plan, and then another plan.
        let part = BalancePlan {
            moves: first.moves.iter().take(stop_after).cloned().collect(),
        };
        carry_out(&mut cluster, &part, moves_max);
        balance(&mut cluster, moves_max);
        prop_assert_eq!(plan(&cluster), BalancePlan::default());
        for (_, _, partition) in cluster.partitions() {
            prop_assert!(cluster.is_spread(&partition.replicas));
        }
        // No move that the rule about racks allows would make a topic more even, or the totals at no cost to the topic.
        let counts = cluster.counts();
        for (topic, _, partition) in cluster.partitions() {
            let shares = shares(&cluster, &topic);
            for from in &partition.replicas {
                for (to, (held, _)) in &counts {
                    let (own, other) = (shares[from].0, shares[to].0);
                    let is_fairer = own >= other + 2 || (own > other && counts[from].0 >= held + 2);
                    if partition.replicas.contains(to) || !is_fairer {
                        continue;
                    }
                    let moved: Vec<NodeId> = partition
                        .replicas
                        .iter()
                        .map(|id| if id == from { *to } else { *id })
                        .collect();
                    prop_assert!(!cluster.is_spread(&moved), "{from} to {to}: {counts:?}");
                }
            }
        }
        // Within a rack, nothing prevents even counts.
        for counts in all_counts(&cluster) {
            for id in candidates(&cluster.image) {
                let alike = counts.iter().filter(|(other, _)| cluster.domain(**other) == cluster.domain(id));
                prop_assert!(gap(alike.map(|(_, counts)| counts.0)) <= 1);
            }
        }
    }

    #[test]
    fn balancing_evens_out_replica_and_leader_counts_with_a_bounded_number_of_copies(
        nodes in 1..=9usize,
        topics in any_topics(),
        seeds in proptest::collection::vec(any::<u32>(), 1..20),
    ) {
        let mut cluster = scattered(&vec![None; nodes], &topics, &seeds);
        let needed: u64 = cluster.image.topics().map(|topic| excess(&cluster, topic.name.as_str())).sum();
        let leaders: u64 = cluster.partitions().len() as u64;
        let plan = plan(&cluster);
        let copies = plan.moves.iter().flat_map(|one| added(&one.from, &one.target)).count() as u64;
        // A leadership that no order of replicas evens out costs at most two copies.
        prop_assert!(copies <= needed + 2 * leaders);
        carry_out(&mut cluster, &plan, 7);
        for counts in all_counts(&cluster) {
            prop_assert!(gap(counts.values().map(|counts| counts.0)) <= 1, "{:?}", counts);
            prop_assert!(gap(counts.values().map(|counts| counts.1)) <= 1, "{:?}", counts);
        }
    }

    #[test]
    fn balancing_evens_out_replica_counts_if_racks_have_equal_sizes(
        racks in even_racks(),
        topics in any_topics(),
        seeds in proptest::collection::vec(any::<u32>(), 1..20),
    ) {
        let mut cluster = scattered(&racks, &topics, &seeds);
        balance(&mut cluster, 7);
        for counts in all_counts(&cluster) {
            prop_assert!(gap(counts.values().map(|counts| counts.0)) <= 1, "{:?}", counts);
        }
    }

    #[test]
    fn balancing_gives_a_new_broker_its_share_of_replicas_with_as_few_moves_as_possible(
        nodes in 1..=9usize,
        count in 1..=40usize,
        factor in 1..=3u16,
    ) {
        let factor = factor.min(nodes as u16);
        let mut cluster = Cluster::without_racks(nodes);
        cluster.placed_topic("a", count, factor);
        cluster.join(10, None);
        let share = count * usize::from(factor) / (nodes + 1);
        let plan = plan(&cluster);
        let copies = plan.moves.iter().filter(|one| one.copies()).count();
        prop_assert!(copies >= share && copies <= share + 1, "{} of {}", copies, share);
        carry_out(&mut cluster, &plan, 4);
        let counts = cluster.counts();
        prop_assert!(gap(counts.values().map(|counts| counts.1)) <= 1, "{:?}", counts);
    }
}
