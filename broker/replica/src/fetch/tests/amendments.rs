//! Fetch sessions while topics are created and deleted.

use std::sync::Arc;

use highwater_coordination::moment::Moment;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::messages::Acks;
use highwater_storage::Durability;

use super::Pair;
use crate::fetcher::{Next, Situation};
use crate::following::Standing;
use crate::partition::Partition;
use crate::test_replica::batch;

const STAMP: Timestamp = Timestamp::from_millis(5);

/// What a fetch has requested.
#[derive(Debug, PartialEq, Eq)]
struct Fetched {
    /// 0 begins a session.
    round: u32,
    partitions: usize,
    wait_ms: u32,
}

/// Fetches once at this time, and applies the answer.
fn fetch_at(pair: &mut Pair, millis: u64) -> Fetched {
    pair.rounds += 1;
    let now = Moment::from_millis(millis);
    let situation = Situation {
        now,
        wait_ms_max: 500,
        ..pair.situation()
    };
    let Next::Fetch(request, sent) = pair.fetcher().next(&situation) else {
        panic!("there is nothing to fetch");
    };
    let request = request.base;
    let session = request.replica.as_ref().unwrap().session.as_ref();
    let fetched = Fetched {
        round: session.unwrap().round,
        partitions: request.topics.iter().map(|one| one.partitions.len()).sum(),
        wait_ms: request.wait_ms_max,
    };
    let response = pair.answer_at(now, request).unwrap();
    let received = pair.fetcher().on_answer(sent, response).unwrap();
    let applied: Vec<_> = received.iter().map(|one| one.apply(STAMP)).collect();
    pair.fetcher().on_applied(&applied, now, 0);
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

#[test]
fn a_fetch_session_goes_on_without_deleted_partitions_until_the_deletions_end() {
    let mut pair = Pair::new(Durability::Replicated);
    let all: Vec<_> = (1..=5).map(|number| create(&pair, number)).collect();
    assert_eq!(size_at(&mut pair, 1), (0, 6));
    let [led, followed] = &all[0];
    pair.following.unfollow_deleted(followed.key());
    led.append_as_leader(&batch(1, "x"), Acks::All, STAMP)
        .unwrap();
    assert_eq!(size_at(&mut pair, 2), (1, 0));
    assert_eq!(size_at(&mut pair, 3), (2, 0));
    assert_eq!(followed.log().end(), Offset::ZERO);
    assert_eq!(size_at(&mut pair, 1002), (0, 5));
}

/// The leader would go on counting the follower's fetches for that partition.
#[test]
fn a_fetch_session_ends_when_a_partition_that_still_exists_is_no_longer_followed() {
    let mut pair = Pair::new(Durability::Replicated);
    let all: Vec<_> = (1..=5).map(|number| create(&pair, number)).collect();
    assert_eq!(size_at(&mut pair, 1), (0, 6));
    pair.following.unfollow(all[0][1].key());
    assert_eq!(size_at(&mut pair, 2), (0, 5));
}

#[test]
fn the_fetches_of_a_large_session_wait_only_briefly_while_topics_are_being_created() {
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
