//! Disks that fill, with a model of the brokers. Each topic has one partition.

use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::{DiskReport, ReplicaSize};

use super::*;
use crate::controller::active::disks::{CANCELLED_MS, REPORT_AGE_MS_MAX};

const MIB: u64 = 1 << 20;
const DISK: u64 = 1000 * MIB;
const RESERVE: u64 = 20 * MIB;

struct Site {
    bed: Bed,
    /// The bytes of each topic. A new replica takes all of them at once.
    sizes: BTreeMap<String, u64>,
    /// The bytes of other files on each disk.
    other: BTreeMap<u32, u64>,
    /// The brokers whose reports do not arrive.
    unreported: BTreeSet<u32>,
}

impl Site {
    fn new(brokers: u32, balance_disk_percent: Option<u32>) -> Self {
        let mut settings = settings();
        settings.balance_disk_percent = balance_disk_percent;
        settings.leader_balance_ms = Some(TICK);
        settings.healing.moves_max = 4;
        Self {
            bed: Bed::new(brokers, settings),
            sizes: BTreeMap::new(),
            other: BTreeMap::new(),
            unreported: BTreeSet::new(),
        }
    }

    /// Four brokers after safe mode, with 100 MiB in the topic `t`.
    fn with_topic(replicas: &[u32], balance_disk_percent: Option<u32>) -> Self {
        let mut site = Self::new(4, balance_disk_percent);
        site.bed.cluster.topic("t", replicas, 1);
        site.sizes.insert("t".to_owned(), 100 * MIB);
        site.pass(2 * SESSION);
        site
    }

    /// The only replica of `t` is moving from the filling disk of broker 1 to broker 2.
    fn moving() -> Self {
        let mut site = Self::with_topic(&[1], Some(80));
        site.fill(1, 700);
        site.pass(2 * SESSION);
        assert_eq!(site.target(), nodes(&[2]));
        site
    }

    fn fill(&mut self, id: u32, mib: u64) {
        self.other.insert(id, mib * MIB);
    }

    fn target(&self) -> Vec<NodeId> {
        self.bed.cluster.partition("t").target()
    }

    fn leader(&self) -> u32 {
        self.bed.cluster.partition("t").leader.unwrap().get()
    }

    fn report(&self, id: u32) -> DiskReport {
        let cluster = &self.bed.cluster;
        let mut replicas = Vec::new();
        for (name, bytes) in &self.sizes {
            if cluster.partition(name).replicas.contains(&node(id)) {
                replicas.push(ReplicaSize {
                    topic_id: cluster.id(name),
                    partition: PartitionId::ZERO,
                    bytes: *bytes,
                });
            }
        }
        let logs: u64 = replicas.iter().map(|one| one.bytes).sum();
        DiskReport {
            file_system: id.to_string(),
            total_bytes: DISK,
            free_bytes: DISK.saturating_sub(logs + self.other.get(&id).unwrap_or(&0)),
            free_bytes_min: RESERVE,
            evictable_bytes: 0,
            replicas,
            other_replica_bytes: 0,
        }
    }

    fn pass(&mut self, ms: u64) -> Vec<Event> {
        let mut events = Vec::new();
        for _ in 0..ms / TICK {
            self.bed.now_ms += TICK;
            for id in self.bed.alive.clone() {
                let report = self.report(id);
                let request = BrokerHeartbeatRequest {
                    disk_free_bytes: report.free_bytes,
                    disk_total_bytes: DISK,
                    ..self.bed.heartbeat(id)
                };
                self.bed.beat(&request);
                if !self.unreported.contains(&id) {
                    let epoch = request.broker_epoch;
                    self.bed
                        .ask(|policy, now| policy.on_disk_report(now, node(id), epoch, report));
                }
            }
            events.extend(self.bed.tick().into_iter().flatten());
        }
        events
    }

    fn end_move(&mut self, name: &str) {
        let cluster = &mut self.bed.cluster;
        // A leader that leaves hands over first, and its successor ends the move.
        for _ in 0..2 {
            let partition = cluster.partition(name);
            if partition.is_moving() {
                let all: Vec<u32> = partition.replicas.iter().map(|id| id.get()).collect();
                cluster.alter(name, &all);
            }
        }
    }
}

fn moves_in(events: &[Event]) -> usize {
    events
        .iter()
        .filter(|event| matches!(event, Event::MoveBegun(_)))
        .count()
}

/// Fills six disks to 70% of their total space, mostly with the partitions of one broker. Reports get lost, moves take
/// their time, and the controller changes. Returns the number of moves, or `None` if a broker has refused writes.
fn fill_unevenly(seed: u32, balance_disk_percent: Option<u32>) -> Option<usize> {
    const STEPS: u64 = 400;
    let mut state = u64::from(seed);
    let mut below = |bound: u64| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % bound
    };
    let mut site = Site::new(6, balance_disk_percent);
    let (factor, busiest) = (2 + seed % 2, 1 + seed % 6);
    let mut weights: BTreeMap<String, u64> = BTreeMap::new();
    for number in 0..36u32 {
        let stride = 1 + number / 6 % 2;
        let replicas: Vec<u32> = (0..factor)
            .map(|at| 1 + (number + at * stride) % 6)
            .collect();
        let name = format!("t{number}");
        site.bed.cluster.topic(&name, &replicas, 1);
        let least = if replicas.contains(&busiest) { 7 } else { 1 };
        weights.insert(name, least + below(4));
    }
    let unit = 6 * DISK * 70 / 100 / u64::from(factor) / weights.values().sum::<u64>();
    let election = STEPS / 2 + below(STEPS / 2);
    let mut moves = 0;
    for step in 1..=STEPS {
        for (name, weight) in &weights {
            site.sizes
                .insert(name.clone(), unit * weight * step / STEPS);
            if below(4) == 0 {
                site.end_move(name);
            }
        }
        if step == election {
            (site.bed.term, site.bed.idle_since_ms) = (Some(2), None);
        }
        site.unreported = (1..=6).filter(|_| below(2) == 0).collect();
        moves += moves_in(&site.pass(TICK));
        if (1..=6).any(|id| site.report(id).free_bytes < RESERVE) {
            return None;
        }
    }
    Some(moves)
}

#[test]
#[ignore = "second tier"]
fn six_modelled_disks_with_uneven_partitions_fill_to_70_percent_and_none_gets_full() {
    for seed in 0..6 {
        let moves = fill_unevenly(seed, Some(80));
        assert!(
            moves.is_some_and(|moves| moves <= 24),
            "seed {seed}: {moves:?}"
        );
    }
    assert_eq!(fill_unevenly(0, None), None, "without moves");
}

#[test]
fn a_disk_that_is_above_the_threshold_only_briefly_keeps_its_replicas() {
    let mut site = Site::with_topic(&[1], Some(80));
    for mib in [700, 0, 700, 0] {
        site.fill(1, mib);
        assert_eq!(moves_in(&site.pass(SESSION - 2 * TICK)), 0);
    }
}

#[test]
fn no_replica_leaves_a_filling_disk_in_safe_mode() {
    let mut site = Site::with_topic(&[1], Some(80));
    site.bed.policy.memory.safe_mode = SafeMode::at_activation(site.bed.now_ms, 4 * SESSION);
    site.fill(1, 700);
    assert_eq!(moves_in(&site.pass(3 * SESSION)), 0);
    assert_eq!(moves_in(&site.pass(2 * SESSION)), 1);
}

#[test]
fn a_broker_whose_disk_report_is_old_takes_no_replica_from_a_filling_disk() {
    let mut site = Site::with_topic(&[1], Some(80));
    site.unreported.insert(2);
    site.pass(REPORT_AGE_MS_MAX);
    site.fill(1, 700);
    site.pass(2 * SESSION);
    assert_eq!(site.target(), nodes(&[3]));
}

#[test]
fn a_move_off_a_filling_disk_goes_elsewhere_if_its_target_fills_up_or_fails() {
    let mut site = Site::moving();
    site.fill(2, 900);
    site.pass(2 * SESSION);
    assert_eq!(site.target(), nodes(&[3]));
    // The next controller does the same for a move that it has not begun.
    (site.bed.term, site.bed.idle_since_ms) = (Some(2), None);
    site.pass(2 * SESSION);
    site.bed.alive.remove(&3);
    site.pass(4 * SESSION);
    assert_eq!(site.target(), nodes(&[4]));
}

#[test]
fn a_move_off_a_filling_disk_that_an_operator_cancels_begins_again_only_after_a_pause() {
    let mut site = Site::moving();
    let decision = site.bed.ask(ActiveController::decide_end_of_balancing);
    site.bed.cluster.apply(decision);
    site.pass(5 * SESSION);
    assert_eq!(site.target(), nodes(&[1]));
    site.bed.now_ms += CANCELLED_MS;
    assert_eq!(moves_in(&site.pass(3 * SESSION)), 1);
}

#[test]
fn balancing_does_not_refill_a_disk_that_its_replicas_have_left() {
    let mut site = Site::new(2, Some(80));
    site.bed.policy.settings.balance_on_add = true;
    for (name, id) in [("t", 1), ("u", 2)] {
        site.bed.cluster.topic(name, &[id], 1);
        site.sizes.insert(name.to_owned(), 100 * MIB);
    }
    site.fill(1, 700);
    assert_eq!(moves_in(&site.pass(3 * SESSION)), 1);
    site.end_move("t");
    assert_eq!(site.bed.cluster.partition("t").replicas, nodes(&[2]));
    assert_eq!(moves_in(&site.pass(5 * SESSION)), 0);
}

#[test]
fn the_controller_says_once_that_no_disk_can_take_the_replicas_of_a_filling_one() {
    let mut site = Site::with_topic(&[1, 2, 3, 4], Some(80));
    site.fill(1, 700);
    assert_eq!(site.pass(3 * SESSION), [Event::DiskStuck { node: node(1) }]);
    assert!(site.bed.policy.is_disk_stuck(node(1)));
    assert!(!site.bed.policy.is_disk_stuck(node(2)));
    site.fill(1, 0);
    site.pass(SESSION);
    assert!(!site.bed.policy.is_disk_stuck(node(1)));
}

#[test]
fn a_full_broker_hands_over_to_an_in_sync_replica_with_space_and_leads_again_when_it_has_some() {
    let mut site = Site::with_topic(&[1, 2, 3, 4], None);
    site.bed.cluster.alter("t", &[1, 3, 4]);
    for id in [1, 3, 4] {
        site.fill(id, 890);
    }
    site.pass(SESSION);
    assert_eq!(site.leader(), 1, "only a replica that lags has space");
    site.fill(4, 0);
    site.pass(TICK);
    assert_eq!(site.leader(), 4);
    site.fill(1, 878);
    site.pass(SESSION);
    assert_eq!(site.leader(), 4, "it has barely more than its reserve");
    site.fill(1, 800);
    site.pass(SESSION);
    assert_eq!(site.leader(), 1);
}

#[test]
fn a_cancellation_that_is_repeated_for_a_new_controller_pauses_it_until_the_operator_resumes() {
    let mut site = Site::moving();
    let decision = site.bed.ask(ActiveController::decide_end_of_balancing);
    site.bed.cluster.apply(decision);
    (site.bed.term, site.bed.idle_since_ms) = (Some(2), None);
    site.pass(TICK);
    let decision = site.bed.ask(ActiveController::decide_end_of_balancing);
    site.bed.cluster.apply(decision);
    assert_eq!(moves_in(&site.pass(5 * SESSION)), 0);
    site.bed.policy.resume_relief();
    assert_eq!(moves_in(&site.pass(SESSION)), 1);
}

#[test]
fn a_controller_names_the_inherited_moves_that_may_be_swaps() {
    let mut site = Site::with_topic(&[1], Some(80));
    let bed = &mut site.bed;
    bed.cluster.topic("grows", &[3], 1);
    bed.cluster.move_to("grows", &[3, 4]);
    bed.cluster.move_to("t", &[2]);
    assert_eq!(bed.ask(|policy, now| policy.moves_in_doubt(now)), ["t/0"]);
    let id = bed.cluster.id("t");
    bed.policy
        .move_begun(id, PartitionId::ZERO, Some(MoveReason::Operator));
    assert!(bed.ask(|policy, now| policy.moves_in_doubt(now)).is_empty());
}

/// Broker 1 has three small replicas, broker 2 has one, and any other has none.
fn uneven_site(brokers: u32) -> Site {
    let mut site = Site::new(brokers, Some(80));
    for (name, id) in [("a", 1), ("b", 1), ("c", 1), ("d", 2)] {
        site.bed.cluster.topic(name, &[id], 1);
        site.sizes.insert(name.to_owned(), MIB);
    }
    site
}

#[test]
fn an_empty_broker_without_space_starts_no_balancing_among_the_others() {
    let mut site = uneven_site(3);
    site.bed.policy.settings.balance_on_add = true;
    site.fill(3, 900);
    assert_eq!(moves_in(&site.pass(4 * SESSION)), 0);
    site.fill(3, 0);
    assert!(moves_in(&site.pass(2 * SESSION)) > 0);
}

#[test]
fn a_balancing_drops_its_moves_to_a_disk_that_has_filled_since_the_plan() {
    let mut site = uneven_site(2);
    site.pass(2 * SESSION);
    let (_, plan) = site.bed.ask(ActiveController::plan_balancing);
    assert!(!plan.moves.is_empty());
    site.fill(2, 900);
    site.pass(3 * TICK);
    site.bed.policy.run_balancing(plan);
    assert_eq!(site.pass(TICK), [Event::BalancingDone]);
}

#[test]
fn a_balancing_drops_a_move_whose_partition_has_outgrown_its_target_since_the_plan() {
    let mut site = uneven_site(2);
    site.bed.policy.settings.healing.disk_percent_max = 20;
    site.pass(2 * SESSION);
    let (_, plan) = site.bed.ask(ActiveController::plan_balancing);
    assert!(!plan.moves.is_empty());
    site.sizes.values_mut().for_each(|bytes| *bytes = 110 * MIB);
    site.bed.policy.run_balancing(plan);
    assert_eq!(site.pass(2 * TICK), [Event::BalancingDone]);
}

#[test]
fn a_replica_counts_as_arriving_until_its_broker_reports_after_the_move() {
    let mut site = Site::moving();
    let arrivals = |site: &Site| site.bed.policy.memory.disks.arrivals_at(node(2)).len();
    site.unreported.insert(2);
    site.end_move("t");
    site.pass(REPORT_AGE_MS_MAX / 2);
    assert_eq!(arrivals(&site), 1);
    site.unreported.clear();
    site.pass(TICK);
    assert_eq!(arrivals(&site), 0);
}
