//! Fetch sessions while partitions come and go.

use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::messages::Acks;
use highwater_storage::Durability;

use super::Pair;
use crate::fetcher::{Next, Situation};
use crate::following::FetcherKind::{CatchUp, InSync};
use crate::following::Standing;
use crate::partition::Partition;
use crate::test_replica::{batch, key};

const STAMP: Timestamp = Timestamp::from_millis(5);

/// What a fetch has requested.
#[derive(Debug, PartialEq, Eq)]
struct Fetched {
    /// 0 begins a session.
    round: u32,
    partitions: usize,
    forgotten: usize,
    wait_ms: u32,
}

/// Fetches once at this time, and applies the response.
fn fetch_at(pair: &mut Pair, millis: u64) -> Fetched {
    pair.rounds += 1;
    let now = Moment::from_millis(millis);
    let situation = Situation {
        now,
        wait_ms_max: 500,
        ..pair.situation()
    };
    let Next::Fetch(request, sent) = pair.fetcher_of(InSync).next(&situation) else {
        panic!("there is nothing to fetch");
    };
    let request = *request;
    let session = request.replica.as_ref().unwrap().session.as_ref();
    let fetched = Fetched {
        round: session.unwrap().round,
        partitions: request.topics.iter().map(|one| one.partitions.len()).sum(),
        forgotten: request
            .forgotten
            .iter()
            .map(|one| one.partitions.len())
            .sum(),
        wait_ms: request.wait_ms_max,
    };
    let response = pair.respond_at(now, request).unwrap();
    let received = pair.fetcher_of(InSync).on_response(sent, response).unwrap();
    let applied: Vec<_> = received.iter().map(|one| one.apply(STAMP)).collect();
    pair.fetcher_of(InSync).on_applied(&applied, now, 0);
    fetched
}

/// The round of a fetch at this time, and the number of partitions that it names.
fn size_at(pair: &mut Pair, millis: u64) -> (u32, usize) {
    let fetched = fetch_at(pair, millis);
    (fetched.round, fetched.partitions)
}

/// Returns the replicas of the leader and of the follower.
fn create(pair: &Pair, number: u32) -> [Arc<Partition>; 2] {
    let [led, followed] = pair.leader.lead_another(number, &pair.follower);
    pair.following
        .follow(pair.leader.node, Arc::clone(&followed), Standing::InSync);
    [led, followed]
}

#[test]
fn a_new_partition_joins_the_fetch_session_without_a_fetch_of_the_others() {
    let mut pair = Pair::new(Durability::Replicated);
    assert_eq!(size_at(&mut pair, 1), (0, 1));
    for number in 1..4 {
        let [led, followed] = create(&pair, number);
        assert_eq!(size_at(&mut pair, 1), (3 * number - 2, 1));
        led.append_as_leader(&batch(1, "x"), Acks::All, STAMP)
            .unwrap();
        assert_eq!(size_at(&mut pair, 1), (3 * number - 1, 0));
        assert_eq!(followed.log().end(), Offset::new(1));
        assert_eq!(size_at(&mut pair, 1), (3 * number, 1));
    }
}

#[test]
fn a_partition_that_its_leader_does_not_know_yet_is_requested_again_within_the_session() {
    let mut pair = Pair::new(Durability::Replicated);
    fetch_at(&mut pair, 1);
    let [led, followed] = create(&pair, 1);
    let hosted = pair.leader.partitions.remove(led.key()).unwrap();
    assert_eq!(size_at(&mut pair, 1), (1, 1));
    let paused = Fetched {
        round: 2,
        partitions: 0,
        forgotten: 1,
        wait_ms: 9,
    };
    assert_eq!(fetch_at(&mut pair, 2), paused);
    pair.leader.partitions.insert(led.key(), hosted);
    assert_eq!(size_at(&mut pair, 11), (3, 1));
    led.append_as_leader(&batch(1, "x"), Acks::All, STAMP)
        .unwrap();
    assert_eq!(size_at(&mut pair, 12), (4, 0));
    assert_eq!(followed.log().end(), Offset::new(1));
}

/// A pair with a session of three partitions. Returns the leader's and the follower's replica of one of the others.
fn in_session() -> (Pair, [Arc<Partition>; 2]) {
    let mut pair = Pair::new(Durability::Replicated);
    let other = create(&pair, 1);
    create(&pair, 2);
    assert_eq!(size_at(&mut pair, 1), (0, 3));
    (pair, other)
}

/// The round of a fetch at this time, and the numbers of partitions that it names and forgets.
fn changes_at(pair: &mut Pair, millis: u64) -> (u32, usize, usize) {
    let fetched = fetch_at(pair, millis);
    (fetched.round, fetched.partitions, fetched.forgotten)
}

#[test]
fn a_partition_that_is_no_longer_followed_leaves_the_session_and_the_others_stay() {
    let (mut pair, [led, followed]) = in_session();
    pair.following.unfollow(followed.key());
    led.append_as_leader(&batch(1, "x"), Acks::All, STAMP)
        .unwrap();
    pair.leader.append(1, "x", Acks::All).unwrap();
    assert_eq!(changes_at(&mut pair, 2), (1, 0, 1));
    assert_eq!(followed.log().end(), Offset::ZERO);
    assert_eq!(pair.follower.log().end(), Offset::new(1));
    assert_eq!(changes_at(&mut pair, 3), (2, 1, 0));
}

#[test]
fn a_partition_in_a_new_leader_epoch_joins_the_session_anew() {
    let (mut pair, _) = in_session();
    pair.leader.lead_over(&[&pair.follower], 2, &[1, 2], 2);
    let partition = Arc::clone(&pair.follower.partition);
    pair.following
        .follow(pair.leader.node, partition, Standing::InSync);
    assert_eq!(changes_at(&mut pair, 2), (1, 1, 1));
    assert_eq!(pair.known_end(), Some(Offset::ZERO));
    assert_eq!(changes_at(&mut pair, 3), (2, 0, 0));
}

#[test]
fn a_replica_leaves_the_isr_catches_up_and_returns_within_one_session() {
    let (mut pair, _) = in_session();
    let stand = |pair: &Pair, standing| {
        let partition = Arc::clone(&pair.follower.partition);
        pair.following.follow(pair.leader.node, partition, standing);
    };
    stand(&pair, Standing::Behind);
    assert_eq!(changes_at(&mut pair, 2), (1, 0, 1));
    let (request, sent) = pair.plan_in(CatchUp);
    pair.exchange_in(CatchUp, request, sent);
    // Each fetch names it until the metadata has it in the ISR.
    assert_eq!(changes_at(&mut pair, 3), (2, 1, 0));
    assert_eq!(changes_at(&mut pair, 4), (3, 1, 0));
    stand(&pair, Standing::InSync);
    assert_eq!(changes_at(&mut pair, 5), (4, 1, 0));
    assert_eq!(changes_at(&mut pair, 6), (5, 0, 0));
}

#[test]
fn a_session_outlasts_a_partition_that_is_refused_for_long_and_takes_it_back() {
    let (mut pair, _) = in_session();
    let hosted = pair.leader.partitions.remove(key()).unwrap();
    let partition = Arc::clone(&pair.follower.partition);
    pair.following.unfollow(key());
    pair.following
        .follow(pair.leader.node, partition, Standing::InSync);
    for round in 1..40 {
        let (found, named, _) = changes_at(&mut pair, u64::from(round) * 400);
        assert!(found == round && named <= 1, "{round}");
    }
    pair.leader.partitions.insert(key(), hosted);
    pair.leader.append(1, "x", Acks::All).unwrap();
    assert_eq!(size_at(&mut pair, 20_000), (40, 1));
    assert_eq!(pair.follower.log().end(), Offset::new(1));
}

#[test]
fn the_fetches_of_a_large_session_wait_only_briefly_while_partitions_come_and_go() {
    let mut pair = Pair::new(Durability::Replicated);
    for number in 1..249 {
        create(&pair, number);
    }
    assert_eq!(fetch_at(&mut pair, 1).wait_ms, 500);
    create(&pair, 249);
    for (millis, wait_ms) in [(2, 10), (1001, 10), (1002, 500)] {
        assert_eq!(fetch_at(&mut pair, millis).wait_ms, wait_ms, "{millis}");
    }
}
