//! Bytes: balancing evens them out, and replicas leave disks that fill. Sizes are in GiB, and disks have 100 of them.

use std::sync::Arc;

use highwater_cluster::placement::balance::plan_balance;
use highwater_cluster::placement::disk_relief::{Disks, ReliefPlan};
use highwater_cluster::placement::healing::{HealingSettings, plan_healing};
use highwater_cluster::placement::place_beside_filling;
use highwater_cluster::placement::reassignment::{MovesBegun, ReplicaTarget};
use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::{DiskReport, ReplicaSize};
use proptest::prelude::*;

use super::cluster::*;

const GIB: u64 = 1 << 30;

const SETTINGS: HealingSettings = HealingSettings {
    after_ms: None,
    moves_max: 20,
    disk_percent_max: 100,
};

/// Lets the brokers report. `sizes` are those of the partitions, and `other` those of other files on the first disks.
fn report(cluster: &mut Cluster, sizes: &[u64], other: &[u64]) {
    for id in 1..=cluster.loads.len() as u32 {
        let mut replicas = Vec::new();
        for ((topic, index, now), size) in cluster.partitions().into_iter().zip(sizes) {
            if now.isr.contains(&node(id)) {
                replicas.push(ReplicaSize {
                    topic_id: cluster.image.topic(&topic).unwrap().id,
                    partition: PartitionId::new(index),
                    bytes: size * GIB,
                });
            }
        }
        let load = cluster.load(id);
        load.log_bytes = replicas.iter().map(|one| one.bytes).sum();
        let used = load.log_bytes + other.get(id as usize - 1).unwrap_or(&0) * GIB;
        load.disk = Some(Arc::new(DiskReport {
            file_system: id.to_string(),
            total_bytes: 100 * GIB,
            free_bytes: (100 * GIB).saturating_sub(used),
            free_bytes_min: 0,
            evictable_bytes: 0,
            replicas,
            other_replica_bytes: 0,
        }));
    }
}

fn disk(cluster: &mut Cluster, id: u32) -> &mut DiskReport {
    Arc::make_mut(cluster.load(id).disk.as_mut().unwrap())
}

fn relief_with(cluster: &Cluster, settings: &HealingSettings) -> ReliefPlan {
    let disks = Disks::of(&cluster.image, &cluster.loads, 80);
    let filling = disks.filling();
    disks.plan_relief(&filling, settings)
}

fn relief(cluster: &Cluster) -> ReliefPlan {
    relief_with(cluster, &SETTINGS)
}

/// The partitions that move, each with its new first replica.
fn moves(cluster: &Cluster) -> Vec<(u32, u32)> {
    let begun = relief(cluster).begin.into_iter();
    begun
        .map(|one| (one.partition.get(), one.replicas[0].get()))
        .collect()
}

fn balance(cluster: &mut Cluster, sizes: &[u64]) -> usize {
    let plan = plan_balance(&cluster.image, &cluster.loads, 85);
    for one in &plan.moves {
        cluster.begin(&one.target);
    }
    cluster.catch_up();
    report(cluster, sizes, &[]);
    plan.moves.len()
}

fn bytes(cluster: &Cluster) -> Vec<u64> {
    cluster
        .loads
        .values()
        .map(|load| load.log_bytes / GIB)
        .collect()
}

/// Broker 1 of three is 82% full, with partitions of 2, 10 and 30.
fn filling(second: u64, third: u64) -> Cluster {
    let mut cluster = Cluster::without_racks(3).with_topic("t", &[&[1], &[1], &[1]]);
    report(&mut cluster, &[2, 10, 30], &[40, second, third]);
    cluster
}

#[test]
fn the_smallest_replica_that_frees_enough_moves_to_the_emptiest_disk() {
    assert_eq!(moves(&filling(20, 10)), [(1, 3)]);
    assert_eq!(moves(&filling(70, 72)), [(0, 2)], "no other one fits");
}

#[test]
fn nothing_moves_while_all_disks_fill_together() {
    let plan = relief(&filling(77, 81));
    assert!(plan.begin.is_empty());
    assert_eq!(Vec::from_iter(plan.stuck), nodes(&[1, 3]));
}

#[test]
fn a_report_from_before_a_move_neither_empties_its_source_nor_overfills_its_target() {
    let mut cluster = Cluster::without_racks(3).with_topic("t", &[&[1], &[1], &[2]]);
    report(&mut cluster, &[10, 10, 10], &[65, 74, 65]);
    assert_eq!(moves(&cluster), [(0, 3)]);
    let plan = relief(&cluster);
    cluster.begin_all(&plan.begin);
    let under_way = relief(&cluster);
    cluster.catch_up();
    for plan in [under_way, relief(&cluster)] {
        assert!(plan.begin.is_empty());
        assert_eq!(Vec::from_iter(plan.stuck), nodes(&[2]));
    }
}

#[test]
fn no_replica_moves_between_brokers_that_share_a_file_system() {
    // Broker 3 has measured the shared disk before it filled.
    let mut cluster = filling(20, 10);
    disk(&mut cluster, 3).file_system = "1".to_owned();
    assert_eq!(moves(&cluster), [(1, 2)]);
    disk(&mut cluster, 2).file_system = "1".to_owned();
    assert_eq!(relief(&cluster), ReliefPlan::default());
}

#[test]
fn evictable_bytes_count_as_free_and_the_reserve_of_a_disk_does_not() {
    let mut cluster = filling(20, 10);
    disk(&mut cluster, 1).evictable_bytes = 5 * GIB;
    assert_eq!(relief(&cluster), ReliefPlan::default());
    disk(&mut cluster, 1).free_bytes_min = 5 * GIB;
    assert_eq!(moves(&cluster), [(1, 3)]);
}

#[test]
fn a_filling_disk_gives_nothing_to_brokers_that_are_unknown_gone_or_drained() {
    for flags in [FENCED, STOPPING, DRAINING] {
        let mut cluster = filling(20, 10);
        cluster.set(3, flags);
        assert_eq!(moves(&cluster), [(1, 2)]);
        cluster.load(2).disk = None;
        assert!(moves(&cluster).is_empty());
    }
}

#[test]
fn a_move_off_a_filling_disk_keeps_the_replicas_in_different_racks() {
    let racks = ["a", "b", "b", "a"].map(Some);
    let mut cluster = Cluster::of(&racks).with_topic("t", &[&[1, 2]]);
    report(&mut cluster, &[10], &[75, 0, 0, 50]);
    assert_eq!(moves(&cluster), [(0, 4)]);
}

#[test]
fn moves_off_a_filling_disk_keep_to_the_limits_of_healing() {
    let mut cluster = filling(0, 0);
    report(&mut cluster, &[2, 2, 2], &[80]);
    assert_eq!(moves(&cluster).len(), 3);
    let slow = HealingSettings {
        moves_max: 2,
        ..SETTINGS
    };
    assert_eq!(relief_with(&cluster, &slow).begin.len(), 2);
    let strict = HealingSettings {
        disk_percent_max: 1,
        ..SETTINGS
    };
    assert!(relief_with(&cluster, &strict).begin.is_empty());
}

#[test]
fn balancing_swaps_large_replicas_for_small_ones_in_proportion_to_the_disks() {
    let mut cluster = Cluster::without_racks(2).with_topic("t", &[&[1], &[1], &[2], &[2]]);
    let nearly_even = [21, 21, 19, 19];
    report(&mut cluster, &nearly_even, &[]);
    assert_eq!(balance(&mut cluster, &nearly_even), 0);
    let sizes = [20, 20, 2, 2];
    report(&mut cluster, &sizes, &[]);
    disk(&mut cluster, 1).total_bytes *= 10;
    assert_eq!(balance(&mut cluster, &sizes), 0);
    // Both have now reported disks of the same size.
    assert_eq!(balance(&mut cluster, &sizes), 2);
    assert_eq!(bytes(&cluster), [22, 22]);
    assert_eq!(balance(&mut cluster, &sizes), 0);
}

/// Broker 1 is being drained of ten replicas of 10. Brokers 3 and 4 are half full.
fn draining() -> Cluster {
    let mut cluster = Cluster::without_racks(4).with_topic("t", &[&[2, 1][..]; 10]);
    report(&mut cluster, &[10; 10], &[0, 0, 50, 50]);
    for id in [3, 4] {
        cluster.load(id).disk_total_bytes = 100 * GIB;
        cluster.load(id).disk_free_bytes = 50 * GIB;
    }
    cluster.set(1, DRAINING);
    cluster
}

fn drain(cluster: &Cluster, disk_percent_max: u32) -> Vec<ReplicaTarget> {
    let settings = HealingSettings {
        disk_percent_max,
        ..SETTINGS
    };
    let begun = MovesBegun::default();
    let (image, loads) = (&cluster.image, &cluster.loads);
    plan_healing(image, loads, &begun, &settings, 0, None, false).begin
}

#[test]
fn moves_leave_space_for_space_ahead_for_the_reserve_and_for_brokers_on_the_same_disk() {
    let mut cluster = draining();
    assert_eq!(drain(&cluster, 85).len(), 6);
    assert_eq!(drain(&cluster, 81).len(), 4, "logs allocate ahead");
    disk(&mut cluster, 3).free_bytes_min = 35 * GIB;
    assert_eq!(drain(&cluster, 85).len(), 4);
    disk(&mut cluster, 3).file_system = "4".to_owned();
    assert_eq!(drain(&cluster, 85).len(), 3);
}

#[test]
fn moves_that_have_ended_since_the_last_measurement_still_take_their_space() {
    let mut cluster = draining();
    for target in drain(&cluster, 85) {
        cluster.begin(&target);
        let load = cluster.load(target.replicas[1].get());
        load.arrivals.insert((target.topic_id, target.partition));
    }
    cluster.catch_up();
    assert!(drain(&cluster, 85).is_empty());
}

proptest! {
    #[test]
    fn evening_out_bytes_makes_neither_counts_nor_racks_worse(
        racks in even_racks(),
        topics in any_topics(),
        seeds in proptest::collection::vec(any::<u32>(), 16),
        sizes in proptest::collection::vec(0..10u64, 48),
    ) {
        let mut cluster = scattered(&racks, &topics, &seeds);
        // Before the first report, only the counts are evened out.
        balance(&mut cluster, &sizes);
        let replicas = |cluster: &Cluster| gap(cluster.counts().values().map(|count| count.0));
        let before = replicas(&cluster);
        balance(&mut cluster, &sizes);
        prop_assert!(replicas(&cluster) <= before);
        for (_, _, partition) in cluster.partitions() {
            prop_assert!(is_distinct(&partition.replicas));
            prop_assert!(cluster.is_spread(&partition.replicas));
        }
    }
}

#[test]
fn new_partitions_avoid_filling_disks_unless_that_crowds_racks_or_a_few_brokers() {
    let cluster = Cluster::of(&[Some("a"), Some("a"), Some("b"), Some("c")]);
    let place = |filling: &[u32], replicas: u16| {
        place_beside_filling(&cluster.image, &nodes(filling), 8, replicas)
    };
    let placed = place(&[1], 3).unwrap();
    assert_eq!(placed.len(), 8);
    assert!(placed.iter().all(|set| !set.contains(&node(1))));
    assert_eq!(place(&[1], 4), None, "too few brokers are left");
    assert_eq!(place(&[4], 3), None, "two replicas would share a rack");
    assert_eq!(place(&[1, 2, 3], 1), None, "most disks are filling");
}
