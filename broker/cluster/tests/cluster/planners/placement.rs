//! Placement of new partitions.

use highwater_cluster::placement::{candidates, place};
use proptest::prelude::*;

use super::cluster::*;

#[test]
fn placement_fails_with_too_few_candidates_or_zero_replicas() {
    let cluster = Cluster::without_racks(2);
    let (image, loads) = (&cluster.image, &cluster.loads);
    let place = |candidates: &[u32], replicas| place(image, loads, &nodes(candidates), 1, replicas);
    assert_eq!(place(&[1, 2], 3), None);
    assert_eq!(place(&[1, 2], 0), None);
    assert_eq!(place(&[], 1), None);
    // A node that is listed twice, and one that is not in the cluster.
    assert_eq!(place(&[1, 1], 2), None);
    assert_eq!(place(&[1, 9], 2), None);
    assert!(place(&[1, 2], 2).is_some());
}

#[test]
fn new_replicas_are_not_placed_on_fenced_draining_or_stopping_brokers() {
    let mut cluster = Cluster::without_racks(4);
    cluster.set(1, FENCED);
    cluster.set(2, DRAINING);
    cluster.set(3, STOPPING);
    assert_eq!(candidates(&cluster.image), nodes(&[4]));
}

#[test]
fn successive_single_partition_topics_go_to_different_brokers() {
    let mut cluster = Cluster::without_racks(3);
    for topic in ["a", "b", "c"] {
        assert!(cluster.placed_topic(topic, 1, 1));
    }
    assert!(cluster.counts().values().all(|counts| *counts == (1, 1)));
}

#[test]
fn replica_placement_breaks_ties_by_choosing_the_broker_with_the_least_data() {
    let mut cluster = Cluster::without_racks(3);
    cluster.load(1).log_bytes = 2000;
    cluster.load(2).log_bytes = 1000;
    cluster.load(3).log_bytes = 3000;
    let open = candidates(&cluster.image);
    let placed = place(&cluster.image, &cluster.loads, &open, 3, 1).unwrap();
    assert_eq!(placed, [nodes(&[2]), nodes(&[1]), nodes(&[3])]);
}

#[test]
fn placement_prefers_the_rack_with_fewer_replicas() {
    let mut cluster = Cluster::of(&["a", "c", "a", "c", "b", "b"].map(Some));
    cluster.topic("old", &[nodes(&[1]), nodes(&[2])]);
    assert!(cluster.placed_topic("new", 2, 2));
    assert!(cluster.counts().values().all(|counts| counts.0 == 1));
}

#[test]
fn placement_spreads_the_second_replicas_of_each_leader_over_all_other_brokers() {
    for (size, factor) in [(3, 2), (3, 3), (4, 3), (5, 3), (6, 2), (6, 3)] {
        let mut cluster = Cluster::without_racks(size as usize);
        assert!(cluster.placed_topic("a", 12 * size as usize, factor));
        for leader in 1..=size {
            let seconds: Vec<_> = cluster
                .partitions()
                .into_iter()
                .filter(|(_, _, partition)| partition.replicas[0] == node(leader))
                .map(|(_, _, partition)| partition.replicas[1])
                .collect();
            assert_eq!(seconds.len(), 12);
            for other in (1..=size).filter(|other| *other != leader) {
                let share = seconds.iter().filter(|one| **one == node(other)).count();
                // At least a quarter of an even share.
                assert!(
                    share as u32 * 4 * (size - 1) >= 12,
                    "{leader} of {size} is followed by {other} {share} times"
                );
            }
        }
    }
}

#[test]
fn a_new_topic_is_spread_over_all_nodes_even_when_one_node_is_empty() {
    let mut cluster = Cluster::without_racks(2);
    assert!(cluster.placed_topic("old", 40, 1));
    cluster.join(3, None);
    assert!(cluster.placed_topic("new", 6, 1));
    for id in 1..=3 {
        let led = (0..6).filter(|index| cluster.partition("new", *index).leader == Some(node(id)));
        assert_eq!(led.count(), 2);
    }
}

proptest! {
    #[test]
    fn replicas_are_distinct_and_spread_over_racks(
        racks in any_racks(),
        topics in any_topics(),
    ) {
        let mut cluster = Cluster::of(&racks);
        for (position, (count, factor)) in topics.iter().enumerate() {
            let placed = cluster.placed_topic(&format!("t{position}"), *count, *factor);
            prop_assert_eq!(placed, usize::from(*factor) <= racks.len());
        }
        for (_, _, partition) in cluster.partitions() {
            prop_assert!(is_distinct(&partition.replicas));
            prop_assert!(cluster.is_spread(&partition.replicas));
        }
        // No leader could hand over a partition to make the leaders of the topic more even.
        for topic in cluster.image.topics() {
            let leads = |id| topic.partitions.iter().filter(|one| one.replicas[0] == id).count();
            for partition in &topic.partitions {
                let most = leads(partition.replicas[0]);
                prop_assert!(partition.replicas.iter().all(|id| leads(*id) + 1 >= most));
            }
        }
        // Within a rack, all nodes hold the same number of replicas, plus or minus one, whatever the sizes of the
        // racks.
        for id in candidates(&cluster.image) {
            let alike = cluster.counts();
            let alike = alike.iter().filter(|(other, _)| cluster.domain(**other) == cluster.domain(id));
            prop_assert!(gap(alike.map(|(_, counts)| counts.0)) <= 1);
        }
    }

    #[test]
    fn placement_distributes_replicas_and_leaders_evenly_over_brokers(
        racks in even_racks(),
        topics in proptest::collection::vec(1..=15usize, 1..=5),
        factor in 1..=4u16,
    ) {
        let mut cluster = Cluster::of(&racks);
        let factor = factor.min(racks.len() as u16);
        for (position, count) in topics.iter().enumerate() {
            cluster.placed_topic(&format!("t{position}"), *count, factor);
            let counts = cluster.counts();
            prop_assert!(gap(counts.values().map(|counts| counts.0)) <= 1, "{:?}", counts);
            // The leaders of the first topic are even. With several topics, the totals may differ by two.
            let most = if position == 0 { 1 } else { 2 };
            prop_assert!(gap(counts.values().map(|counts| counts.1)) <= most, "{:?}", counts);
        }
    }

    #[test]
    fn the_same_cluster_gives_the_same_placement(
        racks in any_racks(),
        topics in any_topics(),
        seeds in proptest::collection::vec(any::<u32>(), 1..20),
    ) {
        let cluster = scattered(&racks, &topics, &seeds);
        let mut open = candidates(&cluster.image);
        let one = place(&cluster.image, &cluster.loads, &open, 5, 1);
        open.reverse();
        prop_assert_eq!(one, place(&cluster.image, &cluster.loads, &open, 5, 1));
    }
}
