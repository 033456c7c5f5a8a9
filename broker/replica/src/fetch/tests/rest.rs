//! A broker on which nothing changes visits no partition, and decides as if it did.

use std::ops::RangeInclusive;
use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::messages::Acks;
use highwater_storage::Durability;

use super::Pair;
use crate::following::Standing;
use crate::partition::Partition;
use crate::test_replica::{LAG_MS, batch};

const STAMP: Timestamp = Timestamp::from_millis(5);

/// The interval of the ticks and of an idle session's rounds.
const STEP_MS: u64 = LAG_MS / 4;

fn at(step: u64) -> Moment {
    Moment::from_millis(1 + step * STEP_MS)
}

fn tick(pair: &Pair, step: u64) {
    pair.leader.partitions.on_isr_tick(at(step), LAG_MS);
}

/// The follower fetches and the leader ticks in each of these steps.
fn run(pair: &mut Pair, steps: RangeInclusive<u64>) {
    for step in steps {
        let (request, sent) = pair.plan_in(pair.fetcher_kind());
        let response = pair.respond_at(at(step), request).unwrap();
        let received = pair.fetcher().on_response(sent, response).unwrap();
        let applied: Vec<_> = received.iter().map(|one| one.apply(STAMP)).collect();
        pair.fetcher().on_applied(&applied, at(step), 0);
        tick(pair, step);
    }
}

/// The follower was last heard in step 20.
fn resting() -> Pair {
    let mut pair = Pair::new(Durability::Replicated);
    run(&mut pair, 0..=20);
    pair
}

/// Appends a record that the follower never fetches. Returns the first of these steps that proposes to remove the follower.
fn removal(pair: &Pair, led: &Partition, steps: RangeInclusive<u64>) -> Option<u64> {
    led.append_as_leader(&batch(1, "x"), Acks::All, STAMP)
        .unwrap();
    steps.into_iter().find(|step| {
        tick(pair, *step);
        led.take_proposal().is_some()
    })
}

#[test]
fn ticks_and_fetches_visit_no_partition_while_nothing_changes() {
    // Each visit would tell the leader the time.
    let state = |pair: &Pair| {
        let partition = &pair.leader.partition;
        partition.with_leader(|leader| format!("{leader:?}"))
    };
    let mut pair = resting();
    let before = state(&pair);
    run(&mut pair, 21..=40);
    assert_eq!(state(&pair), before);

    pair.leader.append(1, "x", Acks::All).unwrap();
    run(&mut pair, 41..=50);
    assert_eq!(pair.follower.partition.high_watermark(), Offset::new(1));
    let before = state(&pair);
    run(&mut pair, 51..=60);
    assert_eq!(state(&pair), before);
}

#[test]
fn a_follower_has_the_lag_time_from_its_last_fetch_at_rest() {
    let pair = resting();
    assert_eq!(removal(&pair, &pair.leader.partition, 21..=40), Some(25));
}

#[test]
fn a_follower_that_fell_silent_at_rest_is_removed_at_the_first_tick_after_an_append() {
    let pair = resting();
    (21..=30).for_each(|step| tick(&pair, step));
    assert_eq!(removal(&pair, &pair.leader.partition, 31..=40), Some(31));
}

#[test]
fn a_leader_that_was_suspended_at_rest_gives_its_follower_the_lag_time_again() {
    let pair = resting();
    tick(&pair, 30);
    assert_eq!(removal(&pair, &pair.leader.partition, 31..=40), Some(35));
}

#[test]
fn a_session_at_rest_does_not_speak_for_a_partition_that_it_has_dropped() {
    let mut pair = Pair::new(Durability::Replicated);
    let [led, followed] = pair.leader.lead_another(1, &pair.follower);
    pair.following
        .follow(pair.leader.node, Arc::clone(&followed), Standing::InSync);
    run(&mut pair, 0..=20);
    pair.following.unfollow(followed.key());
    run(&mut pair, 21..=40);
    assert_eq!(removal(&pair, &led, 41..=50), Some(41));
}

#[test]
fn a_session_at_rest_passes_on_a_log_start_that_nobody_announces() {
    let mut pair = Pair::new(Durability::Replicated);
    pair.leader.append(1, "x", Acks::All).unwrap();
    run(&mut pair, 0..=20);
    pair.leader.log().trim_prefix(Offset::new(1)).unwrap();
    run(&mut pair, 21..=22);
    assert_eq!(pair.follower.log().log_start(), Offset::new(1));
}

#[test]
fn a_checkpoint_visits_the_replicas_only_after_a_change() {
    let mut pair = resting();
    let checkpoint = |pair: &Pair| {
        pair.leader.partitions.checkpoint_high_watermarks();
        pair.leader.log().high_watermark_checkpoint()
    };
    pair.leader.append(1, "x", Acks::All).unwrap();
    assert_eq!(checkpoint(&pair), Offset::ZERO);
    run(&mut pair, 21..=30);
    assert_eq!(checkpoint(&pair), Offset::new(1));
    // A visit would correct this.
    pair.leader.log().checkpoint_high_watermark(Offset::ZERO);
    assert_eq!(checkpoint(&pair), Offset::ZERO);
}
