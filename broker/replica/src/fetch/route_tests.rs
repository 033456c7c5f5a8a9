//! Reads from followers. Broker 1 leads, and the consumer is in the rack of broker 2.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::sync::Arc;

use arc_swap::ArcSwap;
use highwater_cluster::metadata::image::{ClusterImage, PartitionImage};
use highwater_cluster::metadata::locality::Locality;
use highwater_cluster::moment::Moment;
use highwater_config::CleanupPolicy;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{DirectoryId, IncarnationId, LeaderEpoch, NodeId, Offset, Timestamp};
use highwater_protocol::messages::{
    Acks, FetchPartition, FetchRequest, FetchResponse, FetchTopic, Isolation,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::record_batch::Batches;
use highwater_protocol::transaction_record::TransactionResult;
use highwater_storage::Durability;

use super::{Fetch, FetchOutput};
use crate::dirty_keys::DirtyKeys;
use crate::fetcher::{Fetcher, Next, Sent, Situation};
use crate::following::{FetcherKind, Following, Standing};
use crate::test_replica::{
    LAG_MS, Replica, broker_epoch, end_transaction, key, new_topic, registration, transactional,
};

const NOW: Moment = Moment::from_millis(1);
const REFUSED: Result<u64, ErrorCode> = Err(ErrorCode::NotLeader);

struct Scene {
    leader: Replica,
    follower: Replica,
    fetcher: Fetcher,
    /// The metadata of the follower.
    image: ArcSwap<ClusterImage>,
    isolation: Isolation,
    rounds: u64,
}

impl Scene {
    /// Both replicas have committed three batches of one record.
    fn new() -> Self {
        let [leader, follower] = Replica::pair(&[1, 2], 1);
        let following = Following::default();
        following.follow(
            leader.node,
            Arc::clone(&follower.partition),
            Standing::InSync,
        );
        let mut scene = Self {
            leader,
            follower,
            fetcher: Fetcher::new(following.sources().remove(0), FetcherKind::InSync),
            image: ArcSwap::default(),
            isolation: Isolation::ReadUncommitted,
            rounds: 0,
        };
        scene.publish(1, &[1, 2]);
        (0..3).for_each(|_| scene.append());
        scene.replicate();
        scene.replicate();
        scene
    }

    fn publish(&self, epoch: u32, isr: &[u32]) {
        let partition = PartitionImage {
            leader: Some(self.leader.node),
            leader_epoch: LeaderEpoch::new(epoch),
            replicas: (1..=3).map(NodeId::new).collect(),
            isr: isr.iter().copied().map(NodeId::new).collect(),
            ..PartitionImage::default()
        };
        let mut image = ClusterImage::clone(&self.follower.fetches().leaders.image.load_full());
        image.apply(&new_topic(key().0, "orders", 1, 3)).unwrap();
        image.apply(&partition.record(key().0, key().1)).unwrap();
        self.image.store(Arc::new(image));
    }

    fn append(&self) {
        self.leader.append(1, "x", Acks::All).unwrap();
    }

    /// The follower's next fetch arrives at the leader.
    fn poll(&mut self) -> (Fetch, Sent) {
        self.rounds += 1;
        let next = self.fetcher.next(&Situation {
            node: self.follower.node,
            broker_epoch: broker_epoch(self.follower.node),
            now: NOW,
            random: self.rounds,
            wait_ms_max: 500,
            bytes_max: Some(1 << 20),
            catchup_bytes: u64::MAX,
            catchup_wait_ms: 0,
            move_bytes: u64::MAX,
            move_wait_ms: 0,
        });
        let Next::Fetch(request, sent) = next else {
            panic!("the follower does not fetch");
        };
        let fetch = self
            .leader
            .fetches()
            .begin_from(*request, Locality::Unknown, NOW);
        (fetch.unwrap(), sent)
    }

    /// The follower fetches, and applies the response. Returns whether the leader has answered without waiting.
    fn replicate(&mut self) -> bool {
        self.replicate_with(|_| {})
    }

    /// Like [`Self::replicate`], with a response that is changed on its way.
    fn replicate_with(&mut self, change: impl FnOnce(&mut FetchResponse)) -> bool {
        let (mut fetch, sent) = self.poll();
        let is_prompt = fetch.is_enough();
        fetch.bring_in();
        let mut response = FetchResponse {
            throttle_ms: 0,
            topics: fetch.finish(self.leader.fetches().sessions).topics,
            redirects: Vec::new(),
            session_id: None,
        };
        change(&mut response);
        let received = self.fetcher.on_response(sent, response).unwrap();
        let stamp = Timestamp::from_millis(2);
        let applied: Vec<_> = received.iter().map(|one| one.apply(stamp)).collect();
        self.fetcher.on_applied(&applied, NOW, 0);
        is_prompt
    }

    fn ask(&self, replica: &Replica, locality: Locality, offset: u64) -> FetchOutput {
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
        let request = FetchRequest {
            replica: None,
            wait_ms_max: 0,
            bytes_min: 1,
            bytes_max: 1 << 20,
            isolation: self.isolation,
            topics: vec![FetchTopic {
                topic_id: key().0,
                partitions: vec![requested],
            }],
            ..FetchRequest::default()
        };
        let mut fetches = replica.fetches();
        fetches.leaders.image = &self.image;
        let mut fetch = fetches.begin_from(request, locality, NOW).unwrap();
        fetch.bring_in();
        fetch.finish(fetches.sessions)
    }

    /// The position of the consumer after a read from the follower.
    fn read(&self, offset: u64) -> Result<u64, ErrorCode> {
        let response = self.ask(&self.follower, Locality::SameRack, offset);
        let result = &response.topics[0].partitions[0];
        let ends = Batches::new(&result.records).map(|batch| batch.unwrap().0.next_offset().get());
        match result.error {
            ErrorCode::None => Ok(ends.max().unwrap_or(offset)),
            error => Err(error),
        }
    }

    /// Whether the leader sends the consumer to the follower.
    fn redirects(&self, offset: u64) -> bool {
        let locality = Locality::OtherRack(vec![self.follower.node]);
        !self
            .ask(&self.leader, locality, offset)
            .redirects
            .is_empty()
    }
}

#[test]
fn a_follower_serves_only_below_its_own_high_watermark() {
    let mut scene = Scene::new();
    scene.append();
    scene.replicate();
    assert_eq!(scene.follower.log().end(), Offset::new(4));
    assert_eq!(
        [0, 3, 4, 5].map(|offset| scene.read(offset)),
        [Ok(3), Ok(3), Ok(4), REFUSED]
    );
    assert_eq!(
        [0, 3, 4].map(|offset| scene.redirects(offset)),
        [true, true, false]
    );

    let marks: Arc<DirtyKeys> = Arc::default();
    let _watch = scene.follower.partition.mark_progress(&marks);
    let readable = scene.follower.partition.readable_bytes();
    scene.replicate();
    assert!(!marks.is_empty(), "the commit wakes the consumer");
    assert!(scene.follower.partition.readable_bytes() > readable);
    assert_eq!(scene.read(3), Ok(4));
}

#[test]
fn a_follower_holds_back_open_transactions_and_lists_aborted_ones() {
    let mut scene = Scene::new();
    scene.isolation = Isolation::ReadCommitted;
    scene.leader.begin(&transactional(7, 0, 1));
    scene.follower.catch_up(&scene.leader);
    assert_eq!(scene.read(0), Ok(3));
    end_transaction(&scene.leader.partition, 7, 1, TransactionResult::Abort);
    scene.follower.pull(&scene.leader);
    assert_eq!(scene.read(0), Ok(3), "the marker is not committed");
    scene.follower.pull(&scene.leader);
    assert_eq!(scene.read(0), Ok(5));
    let response = scene.ask(&scene.follower, Locality::SameRack, 0);
    assert_eq!(
        response.topics[0].partitions[0].aborted[0].first_offset,
        Offset::new(3)
    );
}

#[test]
fn a_follower_serves_only_while_its_leader_answers_in_this_epoch() {
    let mut scene = Scene::new();
    drop(scene.poll());
    scene.fetcher.on_failure(0);
    assert_eq!(scene.read(0), REFUSED);
    scene.replicate();
    assert_eq!(scene.read(0), Ok(3));

    scene.leader.lead_over(&[&scene.follower], 2, &[1, 2], 1);
    scene.publish(2, &[1, 2]);
    assert_eq!((scene.redirects(0), scene.read(0)), (false, REFUSED));
    scene.follower.pull(&scene.leader);
    assert_eq!((scene.redirects(0), scene.read(0)), (true, Ok(3)));
}

#[test]
fn a_follower_that_is_refused_or_cannot_append_sends_its_consumers_to_the_leader() {
    for error in [ErrorCode::StaleBrokerEpoch, ErrorCode::None] {
        let mut scene = Scene::new();
        assert_eq!(scene.read(0), Ok(3));
        scene.append();
        scene.replicate_with(|response| {
            let result = &mut response.topics[0].partitions[0];
            result.error = error;
            result.records.truncate(10);
        });
        assert_eq!(scene.read(0), REFUSED, "{error}");
        scene.follower.pull(&scene.leader);
        assert_eq!(scene.read(0), Ok(3), "{error}");
    }
}

#[test]
fn a_follower_that_has_deleted_the_offset_refuses_once_and_is_not_chosen_again() {
    let mut scene = Scene::new();
    scene.follower.log().trim_prefix(Offset::new(2)).unwrap();
    assert_eq!((scene.redirects(1), scene.read(1)), (true, REFUSED));
    scene.replicate();
    assert!(!scene.redirects(1));
    assert_eq!((scene.redirects(2), scene.read(2)), (true, Ok(3)));
}

#[test]
fn a_follower_outside_the_isr_is_not_chosen_and_does_not_serve() {
    let scene = Scene::new();
    scene.leader.lead_over(&[&scene.follower], 2, &[1], 1);
    scene.publish(2, &[1]);
    scene.follower.catch_up(&scene.leader);
    assert_eq!((scene.redirects(0), scene.read(0)), (false, REFUSED));
}

#[test]
fn a_silent_follower_of_an_idle_partition_is_not_chosen() {
    let scene = Scene::new();
    assert!(scene.redirects(0));
    for millis in (0..2 * LAG_MS).step_by(100) {
        scene
            .leader
            .partitions
            .on_isr_tick(Moment::from_millis(1 + millis), LAG_MS);
    }
    assert!(!scene.redirects(0));
}

#[test]
fn compacted_topics_and_consumers_of_other_racks_stay_with_the_leader() {
    let scene = Scene::new();
    for locality in [Locality::Unknown, Locality::OtherRack(Vec::new())] {
        let response = scene.ask(&scene.follower, locality, 0);
        assert_eq!(response.topics[0].partitions[0].error, ErrorCode::NotLeader);
    }
    scene.leader.set_policy(CleanupPolicy::Compact);
    scene.follower.set_policy(CleanupPolicy::Compact);
    assert_eq!((scene.redirects(0), scene.read(0)), (false, REFUSED));
}

#[test]
fn a_commit_ends_the_wait_of_a_follower_only_if_it_has_consumers() {
    for has_consumers in [false, true] {
        let mut scene = Scene::new();
        let third = Replica::new(3, Durability::Replicated);
        scene
            .leader
            .lead_over(&[&scene.follower, &third], 2, &[1, 2, 3], 1);
        scene.publish(2, &[1, 2, 3]);
        // Ends the session of the first epoch.
        drop(scene.poll());
        scene.replicate();
        if has_consumers {
            assert_eq!(scene.read(3), Ok(3));
        }
        assert_eq!(scene.replicate(), has_consumers);
        scene.append();
        scene.replicate();
        let (mut waiting, _sent) = scene.poll();
        waiting.look_again(&scene.leader.fetches());
        assert!(!waiting.is_enough());

        third.catch_up(&scene.leader);
        assert_eq!(scene.leader.partition.high_watermark(), Offset::new(4));
        assert_eq!(!waiting.marks().unwrap().is_empty(), has_consumers);
        waiting.look_again(&scene.leader.fetches());
        assert_eq!(waiting.is_enough(), has_consumers);
    }
}

#[test]
fn consumers_are_sent_only_to_brokers_of_their_rack_that_can_serve_them() {
    let [leader, follower] = [1, 2].map(NodeId::new);
    let directory = DirectoryId::from_bytes([2; 16]);
    let incarnation = IncarnationId::from_bytes([2; 16]);
    let mut registered = registration(follower, broker_epoch(follower), directory, incarnation);
    if let MetadataRecord::BrokerRegistered { rack, .. } = &mut registered {
        *rack = Some("west".to_owned());
    }
    let mut image = ClusterImage::default();
    image.apply(&registered).unwrap();
    let nowhere = Locality::OtherRack(Vec::new());
    let seen_by = |node, rack| Locality::of(&image, node, rack, |_| true);
    assert_eq!(seen_by(leader, "west"), Locality::OtherRack(vec![follower]));
    assert_eq!(seen_by(follower, "west"), Locality::SameRack);
    assert_eq!(seen_by(leader, "east"), nowhere);
    assert_eq!(seen_by(leader, ""), Locality::Unknown);
    assert_eq!(Locality::of(&image, leader, "west", |_| false), nowhere);
}

#[test]
fn a_follower_stops_reporting_consumers_that_are_gone() {
    let mut scene = Scene::new();
    assert_eq!(scene.read(3), Ok(3));
    assert!(scene.follower.partition.has_readers());
    for _ in 0..100 {
        scene.append();
        scene.replicate();
    }
    assert!(!scene.follower.partition.has_readers());
}
