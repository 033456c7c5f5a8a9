//! The two kinds of fetcher with which a follower fetches from one leader.

use std::sync::Arc;

use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::messages::{Acks, FetchRequest};
use highwater_storage::Durability;

use super::Pair;
use crate::fetcher::Next;
use crate::following::FetcherKind::{self, CatchUp, InSync};
use crate::following::Standing;
use crate::key::Key;
use crate::test_replica::{Replica, batch, key};

const STAMP: Timestamp = Timestamp::from_millis(5);

/// A follower outside the ISR that lacks so many committed batches of one record.
fn behind(durability: Durability, batches: u64) -> Pair {
    let [leader, follower] = [1, 2].map(|node| Replica::manual(node, durability));
    leader.lead_over(&[&follower], 1, &[1], 1);
    for _ in 0..batches {
        leader.append(1, "x", Acks::All).unwrap();
    }
    leader.engine.run_pending();
    assert_eq!(leader.partition.high_watermark(), Offset::new(batches));
    Pair::of(leader, follower, Standing::Behind)
}

/// The follower applies metadata in which it has this standing.
fn stand(pair: &Pair, standing: Standing) {
    let partition = Arc::clone(&pair.follower.partition);
    pair.following.follow(pair.leader.node, partition, standing);
}

fn fetch_one_batch(pair: &mut Pair) {
    let (mut request, sent) = pair.plan();
    request.bytes_max = 1;
    pair.exchange(request, sent);
}

fn named(request: &FetchRequest) -> Vec<Key> {
    let topics = request.topics.iter();
    let keys = topics.flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(move |one| (topic.topic_id, one.partition))
    });
    keys.collect()
}

/// The follower's durable end after its disk has done all that was requested.
fn durable_end(pair: &Pair) -> u64 {
    pair.follower.engine.run_pending();
    pair.follower.log().durable_end().get()
}

/// Takes a step. Returns the replica's kind of fetcher after it, and the kinds that it has woken.
fn after(pair: &mut Pair, step: impl FnOnce(&mut Pair)) -> (FetcherKind, Vec<FetcherKind>) {
    let seen = FetcherKind::ALL.map(|fetcher_kind| pair.source.changes(fetcher_kind));
    step(pair);
    let (fetcher_kind, situation) = (pair.fetcher_kind(), pair.situation());
    assert_eq!(
        pair.follower.log().is_catching_up(),
        fetcher_kind == CatchUp
    );
    for one in FetcherKind::ALL {
        let fetches = matches!(pair.fetcher_of(one).next(&situation), Next::Fetch(..));
        assert_eq!(fetches, one == fetcher_kind, "{one:?}");
    }
    let is_woken = |one: &FetcherKind| pair.source.changes(*one) != seen[*one as usize];
    (
        fetcher_kind,
        FetcherKind::ALL.into_iter().filter(is_woken).collect(),
    )
}

#[test]
fn a_backlog_is_fetched_apart_from_the_partitions_in_sync_and_does_not_end_their_session() {
    let mut pair = behind(Durability::Replicated, 10);
    let [led, followed] = pair.leader.lead_another(1, &pair.follower);
    pair.following
        .follow(pair.leader.node, Arc::clone(&followed), Standing::InSync);
    for round in 0..5_u32 {
        led.append_as_leader(&batch(1, "x"), Acks::All, STAMP)
            .unwrap();
        let (mut backlog, backlog_sent) = pair.plan_in(CatchUp);
        assert_eq!(named(&backlog), [key()]);
        assert!(backlog.replica.as_ref().unwrap().session.is_none());

        let (request, sent) = pair.plan_in(InSync);
        assert_eq!(named(&request), [followed.key()]);
        let session = request.replica.as_ref().unwrap().session.as_ref();
        assert_eq!(session.unwrap().round, round);

        pair.exchange_in(InSync, request, sent);
        backlog.bytes_max = 1;
        pair.exchange_in(CatchUp, backlog, backlog_sent);
    }
    assert_eq!(followed.log().end(), Offset::new(5));
    assert_eq!(pair.follower.log().end(), Offset::new(5));
}

#[test]
fn a_replica_that_catches_up_or_falls_back_changes_fetcher_kinds_and_wakes_only_its_new_fetcher_kind()
 {
    let mut pair = behind(Durability::Replicated, 2);
    assert_eq!(after(&mut pair, fetch_one_batch), (CatchUp, vec![]));
    assert_eq!(after(&mut pair, fetch_one_batch), (InSync, vec![InSync]));
    for _ in 0..2 {
        pair.leader.append(1, "x", Acks::Leader).unwrap();
    }
    assert_eq!(after(&mut pair, fetch_one_batch), (CatchUp, vec![CatchUp]));
    assert_eq!(after(&mut pair, fetch_one_batch), (InSync, vec![InSync]));
}

#[test]
fn metadata_that_moves_a_replica_to_the_other_fetcher_kind_wakes_both_fetcher_kinds() {
    let mut pair = behind(Durability::Replicated, 2);
    for (standing, fetcher_kind, woken) in [
        (Standing::Added, CatchUp, vec![]),
        (Standing::InSync, InSync, vec![InSync, CatchUp]),
        (Standing::InSync, InSync, vec![]),
        (Standing::Behind, CatchUp, vec![InSync, CatchUp]),
    ] {
        let found = after(&mut pair, |pair| stand(pair, standing));
        assert_eq!(found, (fetcher_kind, woken), "{standing:?}");
    }
}

#[test]
fn a_replica_that_has_caught_up_keeps_its_fetcher_kind_until_it_has_joined_and_left_the_isr() {
    let mut pair = behind(Durability::Replicated, 1);
    fetch_one_batch(&mut pair);
    for (standing, fetcher_kind, woken) in [
        (Standing::Behind, InSync, vec![]),
        (Standing::InSync, InSync, vec![]),
        (Standing::Behind, CatchUp, vec![InSync, CatchUp]),
    ] {
        let found = after(&mut pair, |pair| stand(pair, standing));
        assert_eq!(found, (fetcher_kind, woken), "{standing:?}");
    }
}

#[test]
fn a_replica_outside_the_isr_has_to_catch_up_again_in_a_new_leader_epoch() {
    let mut pair = behind(Durability::Replicated, 1);
    fetch_one_batch(&mut pair);
    pair.leader.lead_over(&[&pair.follower], 2, &[1], 1);
    let found = after(&mut pair, |pair| stand(pair, Standing::Behind));
    assert_eq!(found, (CatchUp, vec![InSync, CatchUp]));
}

#[test]
fn a_backlog_requests_no_commit_and_becomes_durable_by_its_write_back() {
    let mut pair = behind(Durability::Synced, 3);
    let (request, sent) = pair.plan();
    let response = pair.respond(request).unwrap();
    let received = pair.fetcher().on_response(sent, response).unwrap();
    let replica = received[0].to_write_back().unwrap();
    assert!(received[0].apply(STAMP).is_caught_up);
    assert_eq!(durable_end(&pair), 0);
    replica.log().write_back_now();
    assert_eq!(pair.follower.log().durable_end(), Offset::new(3));
}

#[test]
fn a_replica_that_joins_the_isr_commits_what_was_not_written_back_yet() {
    let mut pair = behind(Durability::Synced, 3);
    fetch_one_batch(&mut pair);
    assert_eq!(durable_end(&pair), 0);
    stand(&pair, Standing::InSync);
    assert_eq!(durable_end(&pair), 1);
    assert!(!pair.source.reports().is_empty());
}

#[test]
fn records_that_both_fetcher_kinds_have_requested_are_appended_once_and_committed() {
    for order in [[CatchUp, InSync], [InSync, CatchUp]] {
        let mut pair = behind(Durability::Synced, 3);
        let backlog = pair.plan_in(CatchUp);
        stand(&pair, Standing::InSync);
        let mut requests = [Some(pair.plan_in(InSync)), Some(backlog)];
        for fetcher_kind in order {
            let (request, sent) = requests[fetcher_kind as usize].take().unwrap();
            pair.exchange_in(fetcher_kind, request, sent);
            assert_eq!(
                (durable_end(&pair), pair.fetcher_kind()),
                (3, InSync),
                "{order:?}"
            );
        }
        assert_eq!(pair.follower.bytes(), pair.leader.bytes());
    }
}
