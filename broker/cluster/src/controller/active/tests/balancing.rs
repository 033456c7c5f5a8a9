//! The shares of new brokers, and the return of leaderships.

use highwater_protocol::ids::PartitionId;

use super::*;
use crate::controller::create_topic;
use crate::controller::test_cluster::plain_topic;
use crate::metadata::image::PartitionImage;
use crate::placement::healing::LEADERS_PER_PLAN_MAX;

/// Broker 1 has two topics, and a plan has been made that gives one of them to broker 2.
fn planned() -> (Bed, Shares) {
    let mut bed = Bed::new(2, settings());
    bed.cluster.topic("a", &[1], 1);
    bed.cluster.topic("b", &[1], 1);
    bed.pass(3 * SESSION);
    bed.policy.settings.balance_on_add = true;
    let added = bed.ask(AddedBrokers::find).unwrap();
    let shares = bed.ask(|policy, now| added.plan(policy, now));
    (bed, shares.unwrap())
}

#[test]
fn the_periodic_work_carries_out_a_plan_for_new_brokers_but_makes_none() {
    let (mut bed, shares) = planned();
    bed.now_ms += TICK;
    let decision = bed.decide(bed.begin_tick());
    assert!(decision.records.is_empty() && decision.reply.events.is_empty());
    let (added, moves) = (nodes(&[2]), 1);
    let begun = Event::BalancingBegun { added, moves };
    assert_eq!(shares.begin(&mut bed.policy), Some(begun));
    assert!(matches!(&bed.pass(TICK)[..], [Event::MoveBegun(_)]));
}

#[test]
fn a_plan_for_new_brokers_yields_to_that_of_an_operator_and_ends_with_its_term() {
    let (mut bed, shares) = planned();
    let (_, plan) = bed.ask(ActiveController::plan_balancing);
    bed.policy.run_balancing(plan);
    assert_eq!(shares.begin(&mut bed.policy), None);

    let (mut bed, shares) = planned();
    bed.policy.settings.balance_on_add = false;
    (bed.term, bed.idle_since_ms) = (Some(2), None);
    bed.pass(3 * SESSION);
    bed.policy.settings.balance_on_add = true;
    assert_eq!(shares.begin(&mut bed.policy), None);
}

#[test]
fn all_leaderships_return_after_one_interval_in_decisions_of_limited_size() {
    let mut settings = settings();
    settings.leader_balance_ms = Some(4 * SESSION);
    let mut bed = Bed::new(2, settings);
    let partitions = LEADERS_PER_PLAN_MAX as u32 + 1;
    let command = plain_topic(7, "wide", partitions, 2);
    let mut records = create_topic(&bed.cluster.image, &command).unwrap().records;
    records.truncate(1);
    let placed = PartitionImage {
        leader: Some(node(1)),
        replicas: nodes(&[2, 1]),
        isr: nodes(&[2, 1]),
        ..PartitionImage::default()
    };
    let indices = (0..partitions).map(PartitionId::new);
    records.extend(indices.map(|index| placed.record(command.id, index)));
    bed.cluster.apply_records(records);
    let moved = |events: Vec<Event>| -> Vec<usize> {
        let counts = events.into_iter().filter_map(|event| match event {
            Event::LeadersMoved { leaders } => Some(leaders),
            _ => None,
        });
        counts.collect()
    };
    // Broker 2 becomes active in the middle of an interval.
    assert!(moved(bed.pass(2 * SESSION)).is_empty());
    bed.policy.memory.active_since.insert(node(2), bed.now_ms);
    assert!(moved(bed.pass(4 * SESSION - TICK)).is_empty());
    assert_eq!(moved(bed.pass(2 * TICK)), [LEADERS_PER_PLAN_MAX, 1]);
}
