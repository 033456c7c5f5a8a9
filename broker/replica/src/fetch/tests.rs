#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::sync::Arc;

use highwater_cluster::metadata::image::PartitionImage;
use highwater_cluster::metadata::locality::Locality;
use highwater_cluster::moment::Moment;
use highwater_cluster::replication::leader::FollowerProgress;
use highwater_config::CleanupPolicy;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, Offset, PartitionId, Timestamp};
use highwater_protocol::messages::{Acks, FetchPartition, FetchRequest, FetchResponse, Isolation};
use highwater_protocol::record_batch::Batches;
use highwater_protocol::transaction_record::TransactionResult;
use highwater_storage::Durability;

use super::Outlook;
use crate::fetcher::{Fetcher, Next, Sent, Situation};
use crate::following::{FetcherKind, Following, Source, Standing};
use crate::test_replica::{
    LAG_MS, Replica, batch, broker_epoch, end_transaction, key, transactional,
};

mod amendments;
mod fetcher_kinds;
mod rest;

const NOW: Moment = Moment::from_millis(1);

/// A leader and a follower in sync, whose disks sync when they are told to.
struct Pair {
    leader: Replica,
    follower: Replica,
    following: Following,
    source: Arc<Source>,
    /// By [`FetcherKind`].
    fetchers: [Fetcher; 2],
    rounds: u64,
}

impl Pair {
    fn new(durability: Durability) -> Self {
        let [leader, follower] = [1, 2].map(|node| Replica::manual(node, durability));
        leader.lead_over(&[&follower], 1, &[1, 2], 2);
        Self::of(leader, follower, Standing::InSync)
    }

    fn of(leader: Replica, follower: Replica, standing: Standing) -> Self {
        let following = Following::default();
        following.follow(leader.node, Arc::clone(&follower.partition), standing);
        let source = following.sources().remove(0);
        Self {
            leader,
            follower,
            following,
            fetchers: FetcherKind::ALL
                .map(|fetcher_kind| Fetcher::new(Arc::clone(&source), fetcher_kind)),
            source,
            rounds: 0,
        }
    }

    /// The kind of fetcher that has the follower's replica now.
    fn fetcher_kind(&self) -> FetcherKind {
        let mut followed = self.source.partitions().into_iter();
        followed
            .find(|(one, _)| *one == key())
            .unwrap()
            .1
            .fetcher_kind()
    }

    /// The fetcher of that kind.
    fn fetcher(&mut self) -> &mut Fetcher {
        self.fetcher_of(self.fetcher_kind())
    }

    fn fetcher_of(&mut self, fetcher_kind: FetcherKind) -> &mut Fetcher {
        &mut self.fetchers[fetcher_kind as usize]
    }

    fn situation(&self) -> Situation {
        Situation {
            node: self.follower.node,
            broker_epoch: broker_epoch(self.follower.node),
            now: NOW,
            random: self.rounds,
            wait_ms_max: 0,
            bytes_max: Some(1 << 20),
            catchup_bytes: u64::MAX,
            catchup_wait_ms: 0,
            move_bytes: u64::MAX,
            move_wait_ms: 0,
        }
    }

    /// What the leader knows of the follower.
    fn known(&self) -> Option<FollowerProgress> {
        self.leader.partition.with_leader(|leader| {
            let mut followers = leader?.followers();
            let (_, progress) = followers.find(|(node, _)| *node == self.follower.node)?;
            progress
        })
    }

    fn known_end(&self) -> Option<Offset> {
        self.known().map(|progress| progress.log_end)
    }

    fn plan(&mut self) -> (FetchRequest, Sent) {
        self.plan_in(self.fetcher_kind())
    }

    fn plan_in(&mut self, fetcher_kind: FetcherKind) -> (FetchRequest, Sent) {
        self.rounds += 1;
        let situation = self.situation();
        match self.fetcher_of(fetcher_kind).next(&situation) {
            Next::Fetch(request, sent) => (*request, sent),
            Next::Pause(millis) => panic!("nothing to fetch for {millis} ms"),
        }
    }

    fn respond(&self, request: FetchRequest) -> Result<FetchResponse, ErrorCode> {
        self.respond_at(NOW, request)
    }

    fn respond_at(&self, now: Moment, request: FetchRequest) -> Result<FetchResponse, ErrorCode> {
        let fetches = self.leader.fetches();
        let fetch = fetches.begin_from(request, Locality::Unknown, now);
        let mut fetch = fetch.map_err(|error| error.code)?;
        fetch.bring_in();
        Ok(FetchResponse {
            throttle_ms: 0,
            topics: fetch.finish(fetches.sessions).topics,
            redirects: Vec::new(),
            session_id: None,
        })
    }

    /// Fetches once, and applies the response. Returns the number of partitions in the request and in the response.
    fn fetch(&mut self) -> (usize, usize) {
        let (request, sent) = self.plan();
        assert!(request.replica.as_ref().unwrap().session.is_some());
        self.exchange(request, sent)
    }

    fn exchange(&mut self, request: FetchRequest, sent: Sent) -> (usize, usize) {
        self.exchange_in(self.fetcher_kind(), request, sent)
    }

    fn exchange_in(
        &mut self,
        fetcher_kind: FetcherKind,
        request: FetchRequest,
        sent: Sent,
    ) -> (usize, usize) {
        let requested = request.topics.len();
        let received = self.respond(request).unwrap();
        let received = self
            .fetcher_of(fetcher_kind)
            .on_response(sent, received)
            .unwrap();
        let now = Timestamp::from_millis(2);
        let applied: Vec<_> = received.iter().map(|one| one.apply(now)).collect();
        self.fetcher_of(fetcher_kind).on_applied(&applied, NOW, 0);
        (requested, applied.len())
    }

    /// Whether the follower waits while the throttles of moves allow nothing.
    fn is_throttled(&mut self) -> bool {
        let used_up = Situation {
            move_bytes: 0,
            move_wait_ms: 70,
            ..self.situation()
        };
        matches!(self.fetcher().next(&used_up), Next::Pause(70))
    }
}

#[test]
fn only_a_new_replica_that_is_not_in_sync_is_throttled() {
    for (in_sync, is_added) in [(false, true), (true, true), (false, false), (true, false)] {
        let [leader, follower] = Replica::pair(&[1], 1);
        let partition = PartitionImage {
            isr: Vec::from_iter(in_sync.then_some(follower.node)),
            adding: Vec::from_iter(is_added.then_some(follower.node)),
            ..PartitionImage::default()
        };
        let standing = Standing::of(&partition, 0, follower.node);
        assert_ne!(Standing::of(&partition, 2, follower.node), Standing::Added);
        let is_throttled = Pair::of(leader, follower, standing).is_throttled();
        assert_eq!(is_throttled, is_added && !in_sync, "{partition:?}");
    }
}

#[test]
fn a_replica_is_not_throttled_while_it_is_caught_up() {
    let [leader, follower] = Replica::pair(&[1], 1);
    let mut pair = Pair::of(leader, follower, Standing::Added);
    // Each round appends batches, of which the follower gets one.
    for (appended, is_behind) in [(2, true), (0, false), (2, true)] {
        for _ in 0..appended {
            pair.leader.append(1, "x", Acks::Leader).unwrap();
        }
        let (mut request, sent) = pair.plan();
        request.bytes_max = 1;
        pair.exchange(request, sent);
        assert_eq!(pair.is_throttled(), is_behind);
    }
}

/// Fetches for a replica that lacks 200 batches, while the leader gets `growth` more every 100 ms. The rate allows 10 batches a
/// second. Returns the time to catch up if the rate held to the end, and the time for which the high watermark waits for the
/// replica, both in ms.
fn time_to_catch_up(growth: usize) -> (u64, u64) {
    let [leader, follower] = Replica::pair(&[1], 1);
    let mut pair = Pair::of(leader, follower, Standing::Behind);
    let value = "x".repeat(8 << 10);
    let batch_bytes = batch(1, &value).len() as i64;
    let mut bucket = 0;
    let mut stopped = None;
    for step in 0..400 {
        let now = Moment::from_millis(100 * step);
        for _ in 0..if step == 0 { 200 } else { growth } {
            pair.leader.append(1, &value, Acks::Leader).unwrap();
        }
        let high_watermark = pair.leader.partition.high_watermark();
        if high_watermark < pair.leader.log().end() {
            stopped.get_or_insert((now, high_watermark.records_since(pair.follower.log().end())));
        }
        bucket = (bucket + batch_bytes).min(5 * batch_bytes);
        loop {
            let situation = Situation {
                now,
                catchup_bytes: u64::try_from(bucket).unwrap_or(0),
                catchup_wait_ms: 100,
                ..pair.situation()
            };
            let Next::Fetch(request, sent) = pair.fetcher().next(&situation) else {
                break;
            };
            let response = pair.respond(*request).unwrap();
            let received = pair.fetcher().on_response(sent, response).unwrap();
            let stamp = Timestamp::from_millis(2);
            let applied: Vec<_> = received.iter().map(|one| one.apply(stamp)).collect();
            pair.fetcher().on_applied(&applied, now, 0);
            for fetcher in &mut pair.fetchers {
                bucket -= fetcher.take_backlog_bytes() as i64;
                assert_eq!(fetcher.falling_behind(), 0);
            }
            if pair.follower.log().end() == pair.leader.log().end() {
                let (at, left) = stopped.unwrap_or((now, 0));
                return (at.millis() + 100 * left, now.millis_since(at));
            }
        }
    }
    panic!("the replica never catches up with {growth} batches in 100 ms");
}

#[test]
fn a_throttled_replica_catches_up_at_the_throttle_rate_however_fast_producers_write() {
    for growth in [0, 1, 8] {
        let (millis, waited_ms) = time_to_catch_up(growth);
        assert!((18_000..22_000).contains(&millis), "{growth}: {millis}");
        assert!(
            waited_ms <= 1000,
            "{growth}: producers wait for {waited_ms} ms"
        );
    }
}

#[test]
fn a_new_replica_still_detects_its_growing_lag_while_the_reassignment_throttle_blocks_it() {
    let [leader, follower] = Replica::pair(&[1], 1);
    let mut pair = Pair::of(leader, follower, Standing::Added);
    for _ in 0..2 {
        pair.leader.append(1, "x", Acks::Leader).unwrap();
    }
    let (mut request, sent) = pair.plan();
    request.bytes_max = 1;
    pair.exchange(request, sent);
    for second in 1..20 {
        pair.leader.append(1, "x", Acks::Leader).unwrap();
        let used_up = Situation {
            now: Moment::from_millis(1000 * second),
            move_bytes: 0,
            move_wait_ms: 70,
            ..pair.situation()
        };
        let Next::Fetch(look, sent) = pair.fetcher().next(&used_up) else {
            panic!("the replica does not ask for the high watermark");
        };
        let response = pair.respond(*look).unwrap();
        let received = pair.fetcher().on_response(sent, response).unwrap();
        let applied = [received[0].apply(Timestamp::from_millis(2))];
        pair.fetcher().on_applied(&applied, used_up.now, 0);
        assert!(matches!(pair.fetcher().next(&used_up), Next::Pause(70)));
    }
    assert_eq!(pair.follower.log().end(), Offset::new(1));
    assert_eq!(pair.fetcher().falling_behind(), 1);
}

#[test]
fn incremental_fetches_replicate_records_and_advance_the_high_watermark() {
    let mut pair = Pair::new(Durability::Replicated);
    assert_eq!(pair.fetch(), (1, 1), "the first fetch has everything");
    assert_eq!(pair.fetch(), (0, 0), "nothing has changed");
    pair.leader.append(1, "x", Acks::All).unwrap();
    assert_eq!(pair.fetch(), (0, 1));
    assert_eq!(pair.follower.log().end(), Offset::new(1));
    assert_eq!(pair.leader.partition.high_watermark(), Offset::ZERO);
    assert_eq!(pair.fetch(), (1, 1));
    assert_eq!(pair.leader.partition.high_watermark(), Offset::new(1));
    assert_eq!(pair.follower.partition.high_watermark(), Offset::new(1));
    assert_eq!(pair.fetch(), (0, 0));
}

/// Examining thousands of partitions is most of what an idle broker does.
#[test]
fn a_follower_stays_in_the_isr_while_its_fetches_find_no_new_records() {
    let mut pair = Pair::new(Durability::Replicated);
    pair.fetch();
    for millis in (501..7000).step_by(500) {
        let (request, sent) = pair.plan();
        let fetches = pair.leader.fetches();
        let now = Moment::from_millis(millis);
        let fetch = fetches.begin(request, now).unwrap();
        assert!(fetch.found.topics.is_empty(), "nothing is read");
        let response = FetchResponse {
            throttle_ms: 0,
            topics: fetch.finish(fetches.sessions).topics,
            redirects: Vec::new(),
            session_id: None,
        };
        pair.fetcher().on_response(sent, response).unwrap();
        pair.leader.partitions.on_isr_tick(now, LAG_MS);
    }
    // The last examination was at 6001, and the follower has the lag time from then on.
    pair.leader.append(1, "x", Acks::All).unwrap();
    let partition = &pair.leader.partition;
    for (millis, lags) in [
        (11_000, false),
        (15_000, false),
        (16_001, false),
        (16_002, true),
    ] {
        let now = Moment::from_millis(millis);
        pair.leader.partitions.on_isr_tick(now, LAG_MS);
        assert_eq!(partition.take_proposal().is_some(), lags, "{millis}");
    }
}

#[test]
fn an_idle_fetch_session_returns_an_error_for_a_partition_that_went_offline() {
    let mut pair = Pair::new(Durability::Replicated);
    pair.fetch();
    pair.leader.partition.quarantine("for the test".into());
    let (request, _) = pair.plan();
    let response = pair.respond_at(Moment::from_millis(2000), request).unwrap();
    let result = &response.topics[0].partitions[0];
    assert_eq!(result.error, ErrorCode::PartitionOffline);
}

/// Otherwise an acknowledgement would wait for the next record, or until the follower leaves the ISR.
#[test]
fn the_next_fetch_carries_the_followers_fsynced_offset_if_a_progress_report_was_lost() {
    let mut pair = Pair::new(Durability::Synced);
    pair.fetch();
    pair.leader.append(1, "x", Acks::All).unwrap();
    pair.leader.engine.run_pending();
    pair.fetch();
    pair.fetch();
    assert_eq!(pair.follower.log().end(), Offset::new(1));
    assert_eq!(pair.leader.partition.high_watermark(), Offset::ZERO);
    pair.follower.engine.run_pending();
    assert_eq!(pair.follower.log().durable_end(), Offset::new(1));
    let keys = pair.source.reports().take();
    assert!(pair.source.report(&keys, &pair.situation()).is_some());
    pair.source.on_reported(&keys, None);
    assert_eq!(pair.fetch(), (1, 1));
    assert_eq!(pair.leader.partition.high_watermark(), Offset::new(1));
}

#[test]
fn a_follower_does_not_report_its_fsynced_offset_separately_if_a_fetch_already_sent_it() {
    let mut pair = Pair::new(Durability::Synced);
    pair.fetch();
    pair.leader.append(1, "x", Acks::All).unwrap();
    pair.leader.engine.run_pending();
    pair.fetch();
    pair.fetch();
    pair.follower.engine.run_pending();
    assert!(!pair.source.reports().is_empty());
    assert_eq!(pair.fetch(), (1, 1));
    assert!(pair.source.reports().is_empty());
    assert_eq!(pair.leader.partition.high_watermark(), Offset::new(1));
}

#[test]
fn a_follower_sends_no_extra_request_to_report_an_fsync_if_acks_do_not_require_fsync() {
    let mut pair = Pair::new(Durability::Replicated);
    // This also gives the partition the settings of a `replicated` topic.
    pair.follower
        .set_policy(highwater_config::CleanupPolicy::Delete);
    pair.fetch();
    pair.leader.append(1, "x", Acks::All).unwrap();
    pair.fetch();
    pair.fetch();
    pair.follower.log().flush().unwrap();
    assert!(pair.source.reports().is_empty());
    pair.fetch();
    let leader = &pair.leader.partition;
    let progress = leader.with_leader(|leader| leader?.followers().next()?.1);
    assert_eq!(progress.unwrap().durable_end, Offset::new(1));
}

#[test]
fn fetchers_wait_for_fsync_only_if_every_followed_topic_has_synced_durability() {
    let following = Following::default();
    for (millis, durability) in [
        (0, Durability::Synced),
        (1000, Durability::Replicated),
        (2000, Durability::Synced),
    ] {
        let pair = Pair::new(durability);
        let partition = Arc::clone(&pair.follower.partition);
        following.follow(pair.leader.node, partition, Standing::InSync);
        let is_all_synced = following.is_all_synced(Moment::from_millis(millis));
        assert_eq!(is_all_synced, durability == Durability::Synced);
    }
}

/// From time to time the leader looks at all partitions of a session, with what the last request said of each.
#[test]
fn an_incremental_fetch_does_not_make_the_leader_forget_how_far_a_follower_has_compacted() {
    let mut pair = Pair::new(Durability::Replicated);
    for replica in [&pair.leader, &pair.follower] {
        replica.set_policy(CleanupPolicy::Compact);
    }
    for _ in 0..3 {
        pair.leader.append(1, "x", Acks::All).unwrap();
        pair.fetch();
    }
    pair.follower.log().flush().unwrap();
    pair.fetch();
    pair.fetch();
    let clean_end = |pair: &Pair| pair.known().unwrap().clean_end;
    assert_eq!(clean_end(&pair), Some(Offset::ZERO));

    assert!(pair.follower.compact(Timestamp::from_millis(5)));
    let keys = pair.source.reports().take();
    let report = pair.source.report(&keys, &pair.situation()).unwrap();
    pair.respond(report).unwrap();
    assert_eq!(clean_end(&pair), Some(Offset::new(3)));

    let (request, _sent) = pair.plan();
    assert!(request.topics.is_empty(), "the partition has not changed");
    let later = Moment::from_millis(5000);
    pair.respond_at(later, request).unwrap();
    assert_eq!(clean_end(&pair), Some(Offset::new(3)));
}

#[test]
fn replica_fetch_sessions_cope_with_a_duplicated_request_and_a_lost_response() {
    let mut pair = Pair::new(Durability::Replicated);
    let (request, sent) = pair.plan();
    let first = pair.respond(request.clone()).unwrap();
    let refused = Err(ErrorCode::PreconditionFailed);
    let copy = pair.respond(request).map(|_| ());
    assert_eq!(copy, refused, "a copy of the first request");
    pair.fetcher().on_response(sent, first).unwrap();
    let (request, lost) = pair.plan();
    assert!(request.topics.is_empty());
    pair.respond(request).unwrap();
    drop(lost);
    assert_eq!(pair.fetch(), (1, 1), "another session has everything again");
}

#[test]
fn a_late_fetch_from_an_old_session_does_not_make_the_leader_accept_a_duplicate_fetch() {
    let mut pair = Pair::new(Durability::Replicated);
    let (late, lost) = pair.plan();
    drop(lost);
    let (request, _sent) = pair.plan();
    pair.respond(request.clone()).unwrap();
    pair.respond(late).unwrap();
    let copy = pair.respond(request).map(|_| ());
    assert_eq!(copy, Err(ErrorCode::PreconditionFailed));
}

/// Its request lacks the partitions that have not changed: a response without them would say that they have no
/// news.
#[test]
fn an_incremental_fetch_is_refused_if_the_follower_has_no_fetch_session() {
    let mut pair = Pair::new(Durability::Replicated);
    let mut response_to_stranger = || {
        let (mut request, sent) = pair.plan();
        request.replica.as_mut().unwrap().broker_epoch = BrokerEpoch::new(999);
        let response = pair.respond(request)?;
        pair.fetcher().on_response(sent, response).unwrap();
        Ok(())
    };
    assert_eq!(response_to_stranger(), Ok(()), "it names all partitions");
    assert_eq!(response_to_stranger(), Err(ErrorCode::PreconditionFailed));
}

/// While its disk is full a follower only sends reports, and the leader ignores a report of a shorter log than it
/// knows. If it did so for a replica that was recreated empty, that replica would count as complete.
#[test]
fn a_recreated_empty_replica_on_a_full_disk_stays_out_of_the_isr() {
    const REBUILT_IN: u32 = 2;
    let mut pair = Pair::new(Durability::Replicated);
    pair.leader.append(3, "x", Acks::All).unwrap();
    pair.fetch();
    pair.fetch();
    assert_eq!(pair.known_end(), Some(Offset::new(3)));

    let empty = Replica::new(2, Durability::Replicated);
    pair.leader.lead(REBUILT_IN, &[1], 1);
    empty.follow(&pair.leader, REBUILT_IN, false);
    let mut pair = Pair::of(pair.leader, empty, Standing::Behind);
    let full_disk = Situation {
        bytes_max: None,
        ..pair.situation()
    };
    let Next::Fetch(report, _) = pair.fetcher().next(&full_disk) else {
        panic!("a follower reports while its disk is full");
    };
    pair.respond(*report).unwrap();
    assert_eq!(pair.known_end(), Some(Offset::ZERO));
    assert!(pair.leader.partition.take_proposal().is_none());
}

#[test]
fn a_read_committed_fetch_stops_at_the_last_stable_offset_and_lists_aborted_transactions() {
    let leader = Replica::alone();
    let fetch = |offset: u64, isolation| {
        let requested = FetchPartition {
            partition: key().1,
            leader_epoch: None,
            offset: Offset::new(offset),
            last_epoch: None,
            durable_end: None,
            log_start: None,
            bytes_max: 1 << 20,
            clean_end: None,
        };
        let result = leader.respond(None, isolation, requested);
        let batches = Batches::new(&result.records);
        let offsets: Vec<_> = batches
            .map(|batch| batch.unwrap().0.base_offset.get())
            .collect();
        let aborted = result.aborted.iter();
        let aborted: Vec<_> = aborted
            .map(|one| (one.producer_id.get(), one.first_offset.get()))
            .collect();
        (result.last_stable.get(), offsets, aborted)
    };
    let (committed, uncommitted) = (Isolation::ReadCommitted, Isolation::ReadUncommitted);
    leader.append(1, "x", Acks::All).unwrap();
    leader.begin(&transactional(7, 0, 2));
    leader.begin(&transactional(8, 0, 2));
    leader.append(1, "x", Acks::All).unwrap();
    assert_eq!(fetch(0, committed), (1, vec![0], vec![]));
    assert_eq!(fetch(0, uncommitted), (1, vec![0, 1, 3, 5], vec![]));
    assert_eq!(fetch(4, committed), (1, vec![], vec![]), "it waits");
    end_transaction(&leader.partition, 7, 1, TransactionResult::Abort);
    assert_eq!(fetch(0, committed), (3, vec![0, 1], vec![(7, 1)]));
    end_transaction(&leader.partition, 8, 1, TransactionResult::Commit);
    let all = vec![0, 1, 3, 5, 6, 7];
    assert_eq!(fetch(0, committed), (8, all.clone(), vec![(7, 1)]));
    assert_eq!(fetch(0, uncommitted), (8, all, vec![]));
    assert_eq!(fetch(7, committed), (8, vec![7], vec![]));
}

#[test]
fn the_outlook_of_a_large_session_is_busy_when_all_partitions_are_to_be_examined() {
    let mut pair = Pair::new(Durability::Replicated);
    let (mut request, _sent) = pair.plan();
    // Unknown partitions make the session large, which saves the test from creating them.
    let partitions = &mut request.topics[0].partitions;
    let model = partitions.remove(0);
    for number in 0..=Outlook::FEW as u32 {
        let partition = PartitionId::new(number);
        partitions.push(FetchPartition { partition, ..model });
    }
    pair.respond(request.clone()).unwrap();
    request.topics.clear();
    let replica = request.replica.as_mut().unwrap();
    replica.session.as_mut().unwrap().round = 1;
    let fetches = pair.leader.fetches();
    let is_busy = |now| fetches.outlook(&request, now).unwrap().is_busy();
    assert!(!is_busy(NOW));
    assert!(is_busy(NOW.plus_millis(60_000)));
}
