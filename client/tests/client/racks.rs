//! A reader with a rack reads from the follower that the leader names. Whatever happens to that follower, the reader gets
//! every record once and no error, and goes back to the follower afterwards.

use std::time::Duration;

use highwater_client::{ErrorCode, Offset, OutOfRange, Producer, ReadError, Reader, Start};
use highwater_protocol::api::Api;

use crate::support::{
    FakeBroker, assert_matches, build_reader, connect, fails, name, next, quick, record, send,
    soon, succeeds,
};

const LEADER: u32 = 1;
const FOLLOWER: u32 = 2;

struct Scene {
    leader: FakeBroker,
    follower: FakeBroker,
    producer: Producer,
    reader: Reader,
}

/// A leader that names its follower to every reader with a rack, however that follower fares.
async fn leader_and_follower() -> (FakeBroker, FakeBroker) {
    let mut brokers = FakeBroker::cluster(2).await;
    let (leader, follower) = (brokers.remove(0), brokers.remove(0));
    leader.topic("t", 1);
    leader.redirect_to(FOLLOWER);
    follower.respond_as_follower(ErrorCode::None);
    (leader, follower)
}

impl Scene {
    /// The reader has the options with which it would skip records if it believed a follower's errors.
    async fn of(leader: FakeBroker, follower: FakeBroker) -> Self {
        let client = quick(&leader).request_timeout(Duration::from_secs(3));
        let client = succeeds(client.connect()).await;
        let reader = client.reader("t").rack("b").skip_damaged(true);
        Self {
            reader: build_reader(reader.on_out_of_range(OutOfRange::End)).await,
            producer: connect(&leader).await.producer().build(),
            leader,
            follower,
        }
    }

    async fn at_follower() -> Self {
        let (leader, follower) = leader_and_follower().await;
        let mut scene = Self::of(leader, follower).await;
        scene.until_served_by(FOLLOWER).await;
        scene
    }

    /// Writes one record and reads it. Returns the broker that has served it.
    async fn pass_record(&mut self) -> u32 {
        let offset = self.leader.values(0).len() as u64;
        send(&self.producer, record(offset)).await;
        let batch = succeeds(self.reader.next_batch()).await.unwrap();
        assert_eq!(batch.base_offset().get(), offset);
        assert_eq!(batch.is_from_follower(), batch.broker().get() == FOLLOWER);
        batch.broker().get()
    }

    async fn until_served_by(&mut self, broker: u32) {
        soon(async {
            while self.pass_record().await != broker {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_reader_stays_with_its_follower_and_sends_the_leader_no_fetch() {
    let mut scene = Scene::at_follower().await;
    let before = scene.leader.requests(Api::Fetch);
    for _ in 0..10 {
        assert_eq!(scene.pass_record().await, FOLLOWER);
    }
    assert_eq!(scene.leader.requests(Api::Fetch), before);
}

#[tokio::test]
async fn a_member_of_a_group_reads_from_the_follower_in_its_rack() {
    let scene = Scene::at_follower().await;
    let consumer = connect(&scene.leader).await.consumer("g").topics(["t"]);
    let mut consumer = succeeds(consumer.start(Start::Beginning).rack("b").build()).await;
    assert!(next(&mut consumer).await.is_from_follower());
}

#[tokio::test]
async fn no_error_of_a_follower_moves_the_position_or_reaches_the_application() {
    let mut scene = Scene::at_follower().await;
    for code in [
        ErrorCode::NotLeader,
        ErrorCode::OffsetOutOfRange,
        ErrorCode::UnknownTopicId,
        ErrorCode::Internal,
    ] {
        let before = scene.follower.requests(Api::Fetch);
        scene.follower.respond_as_follower(code);
        for _ in 0..30 {
            assert_eq!(scene.pass_record().await, LEADER, "{code}");
        }
        let attempts = scene.follower.requests(Api::Fetch) - before;
        assert!(attempts < 10, "{code}: {attempts}");
        scene.follower.respond_as_follower(ErrorCode::None);
        scene.until_served_by(FOLLOWER).await;
    }
}

#[tokio::test]
async fn a_reader_uses_the_leader_while_its_follower_is_down() {
    let mut scene = Scene::at_follower().await;
    scene.follower.stop().await;
    scene.until_served_by(LEADER).await;
    scene.follower.restart().await;
    scene.until_served_by(FOLLOWER).await;
}

#[tokio::test]
async fn a_reader_uses_the_leader_while_its_follower_hangs() {
    let mut scene = Scene::at_follower().await;
    scene.follower.freeze(true);
    scene.until_served_by(LEADER).await;
    scene.follower.freeze(false);
    scene.until_served_by(FOLLOWER).await;
}

#[tokio::test]
async fn a_reader_uses_the_leader_while_it_waits_for_a_connection_to_its_follower() {
    let (leader, follower) = leader_and_follower().await;
    follower.freeze(true);
    let mut scene = Scene::of(leader, follower).await;
    assert_eq!(scene.pass_record().await, LEADER);
    scene.follower.freeze(false);
    scene.until_served_by(FOLLOWER).await;
}

#[tokio::test]
async fn a_reader_finds_a_follower_that_its_metadata_did_not_list() {
    let (leader, mut follower) = leader_and_follower().await;
    follower.stop().await;
    let mut scene = Scene::of(leader, follower).await;
    assert_eq!(scene.pass_record().await, LEADER);
    scene.follower.restart().await;
    scene.until_served_by(FOLLOWER).await;
}

#[tokio::test]
async fn a_batch_that_is_damaged_on_the_follower_is_read_from_the_leader() {
    let mut scene = Scene::at_follower().await;
    scene.follower.corrupt_fetches(true);
    assert_eq!(scene.pass_record().await, LEADER);
}

#[tokio::test]
async fn a_reader_with_a_rack_is_told_that_its_records_were_trimmed() {
    let mut scene = Scene::at_follower().await;
    scene.pass_record().await;
    let client = connect(&scene.leader).await;
    let mut reader = build_reader(client.reader("t").rack("b")).await;
    succeeds(reader.next_batch()).await;
    scene.leader.trim("t", 0, 1);
    reader.seek(name(0), Offset::ZERO).unwrap();
    let error = fails(reader.next_batch()).await;
    assert_matches!(error, ReadError::OffsetOutOfRange { start, .. } if start.get() == 1);
}
