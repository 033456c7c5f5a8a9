//! The fetch sessions of Kafka's clients.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::time::Duration;

use highwater_kafka::api::read_response;
use highwater_kafka::error::codes::*;
use highwater_kafka::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic,
};
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{Offset, PartitionId, TopicId};

use super::compacted_topic_tests::{batch, create};
use super::test_peer::call;
use super::*;
use crate::EmbeddedBroker;
use crate::access::tests::{peer, user};
use crate::kafka::test_client::{frame_in, send_frame};

const VERSION: i16 = 12;
const TOPIC: &str = "prices";

/// A consumer with a session of both partitions of a topic, and their broker.
struct Scene {
    broker: EmbeddedBroker,
    topic_id: TopicId,
    session_id: i32,
    epoch: i32,
}

/// The number, the error, the high watermark, and whether there are records.
type Outline = (i32, i16, i64, bool);

fn outline(response: &FetchResponse) -> Vec<Outline> {
    assert_eq!(response.error_code, NONE);
    let topics = response.responses.iter();
    let results = topics.flat_map(|topic| &topic.partitions).map(|one| {
        let has_records = !one.records.as_ref().unwrap().is_empty();
        let index = one.partition_index;
        (index, one.error_code, one.high_watermark, has_records)
    });
    results.collect()
}

async fn response(reply: Eventual<Response>, version: i16) -> FetchResponse {
    let time_limit = Duration::from_secs(10);
    let response = tokio::time::timeout(time_limit, reply).await.unwrap();
    let frame = Bytes::from(response.into_slices().concat()).slice(4..);
    let (_, response) = read_response::<FetchRequest>(frame, version, 100).unwrap();
    response
}

impl Scene {
    async fn start() -> Self {
        let broker = EmbeddedBroker::start().await.unwrap();
        let (topic_id, _) = create(broker.running().shared(), "delete").await;
        let mut scene = Self {
            broker,
            topic_id,
            session_id: 0,
            epoch: 0,
        };
        let request = scene.next(&[(0, 0), (1, 0)]);
        let first = scene.ask(&request).await;
        assert_eq!(outline(&first), [(0, NONE, 0, false), (1, NONE, 0, false)]);
        assert!(first.session_id > 0);
        scene.session_id = first.session_id;
        assert_eq!(scene.fetch(&[]).await, []);
        scene
    }

    fn shared(&self) -> &Arc<Shared> {
        self.broker.running().shared()
    }

    /// The next request of the session, which names these partitions and offsets.
    fn next(&mut self, offsets: &[(i32, i64)]) -> FetchRequest {
        let partitions = offsets.iter().map(|(partition, offset)| FetchPartition {
            partition: *partition,
            fetch_offset: *offset,
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        });
        self.epoch += 1;
        FetchRequest {
            min_bytes: 1,
            session_id: self.session_id,
            session_epoch: self.epoch - 1,
            topics: vec![FetchTopic {
                topic: TOPIC.to_owned(),
                partitions: partitions.collect(),
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        }
    }

    fn send(&self, name: &str, version: i16, request: &FetchRequest) -> Eventual<Response> {
        let sender = peer(user(name), None);
        send_frame(self.shared(), sender, frame_in(version, request))
    }

    async fn ask(&self, request: &FetchRequest) -> FetchResponse {
        response(self.send("owner", VERSION, request), VERSION).await
    }

    async fn fetch(&mut self, offsets: &[(i32, i64)]) -> Vec<Outline> {
        let request = self.next(offsets);
        outline(&self.ask(&request).await)
    }

    async fn append(&self, partition: u32, bytes: usize) {
        let records = batch(self.shared(), Compression::None, &[None], &vec![7; bytes]);
        let mut request = test_requests::produce(self.topic_id, m::Acks::All, 10_000, records);
        request.topics[0].partitions[0].partition = PartitionId::new(partition);
        let appended = call(self.shared(), &request).await;
        assert_eq!(appended.topics[0].partitions[0].error, ErrorCode::None);
    }
}

#[tokio::test]
async fn a_fetch_session_returns_only_partitions_with_records_changes_or_errors() {
    let mut scene = Scene::start().await;
    scene.append(1, 10).await;
    // Until the client moves on, it gets the same records.
    assert_eq!(scene.fetch(&[]).await, [(1, NONE, 1, true)]);
    assert_eq!(scene.fetch(&[]).await, [(1, NONE, 1, true)]);
    assert_eq!(scene.fetch(&[(1, 1)]).await, []);

    scene.append(0, 10).await;
    assert_eq!(scene.fetch(&[(0, 1)]).await, [(0, NONE, 1, false)]);
    assert_eq!(scene.fetch(&[]).await, []);
    let deletion = test_requests::delete_records(scene.topic_id, Some(Offset::new(1)));
    call(scene.shared(), &deletion).await;
    let request = scene.next(&[]);
    let trimmed = scene.ask(&request).await;
    assert_eq!(trimmed.responses[0].partitions[0].log_start_offset, 1);

    // Errors are repeated, and so is their end.
    let errors = [
        (1, OFFSET_OUT_OF_RANGE, -1, false),
        (7, UNKNOWN_TOPIC_OR_PARTITION, -1, false),
    ];
    assert_eq!(scene.fetch(&[(1, 9), (7, 0)]).await, errors);
    assert_eq!(scene.fetch(&[]).await, errors);
    let forgetting = |request: FetchRequest, partitions: Vec<i32>| FetchRequest {
        forgotten_topics_data: vec![ForgottenTopic {
            topic: TOPIC.to_owned(),
            partitions,
            ..ForgottenTopic::default()
        }],
        ..request
    };
    scene.append(0, 10).await;
    let request = forgetting(scene.next(&[(1, 1)]), vec![0, 7]);
    assert_eq!(outline(&scene.ask(&request).await), [(1, NONE, 1, false)]);

    let request = forgetting(scene.next(&[]), vec![1]);
    let last = scene.ask(&request).await;
    assert_eq!((outline(&last), last.session_id), (Vec::new(), 0));
    let (count, size) = scene.shared().replicas.consumer_sessions.usage();
    assert_eq!((count, size.partitions, size.bytes), (0, 0, 0));
    scene.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_fetch_session_waits_for_its_minimum_of_bytes() {
    let mut scene = Scene::start().await;
    let request = FetchRequest {
        max_wait_ms: 60_000,
        min_bytes: 1000,
        ..scene.next(&[])
    };
    scene.append(0, 10).await;
    let waiting = scene.send("owner", VERSION, &request);
    assert!(matches!(waiting, Eventual::Pending(_)));
    scene.append(0, 1000).await;
    let woken = response(waiting, VERSION).await;
    assert_eq!(outline(&woken), [(0, NONE, 2, true)]);

    let request = FetchRequest {
        max_wait_ms: 60_000,
        ..scene.next(&[(0, 2)])
    };
    let waiting = scene.send("owner", VERSION, &request);
    assert!(matches!(waiting, Eventual::Pending(_)));
    scene.append(0, 1).await;
    let woken = response(waiting, VERSION).await;
    assert_eq!(outline(&woken), [(0, NONE, 3, true)]);
    scene.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_fetch_session_serves_partitions_round_robin_when_max_bytes_is_small() {
    let mut scene = Scene::start().await;
    scene.append(0, 10).await;
    scene.append(1, 10).await;
    for expected in [0, 1, 0, 1] {
        let request = FetchRequest {
            max_bytes: 1,
            ..scene.next(&[])
        };
        let results = outline(&scene.ask(&request).await);
        let served = results.iter().filter(|one| one.3).map(|one| one.0);
        assert_eq!(served.collect::<Vec<_>>(), [expected]);
    }
    scene.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_fetch_session_rejects_a_wrong_epoch_or_a_different_principal() {
    let mut scene = Scene::start().await;
    let next = scene.next(&[]);
    let with_epoch = |session_epoch| FetchRequest {
        session_epoch,
        ..next.clone()
    };
    for (name, version, epoch, code) in [
        ("owner", VERSION, 1, INVALID_FETCH_SESSION_EPOCH),
        ("owner", VERSION, 3, INVALID_FETCH_SESSION_EPOCH),
        ("owner", 13, 2, FETCH_SESSION_TOPIC_ID_ERROR),
        ("other", VERSION, 2, FETCH_SESSION_ID_NOT_FOUND),
        // Only the owner ends the session.
        ("other", VERSION, -1, NONE),
        ("owner", VERSION, 2, NONE),
        ("owner", VERSION, -1, NONE),
        ("owner", VERSION, 3, FETCH_SESSION_ID_NOT_FOUND),
    ] {
        let reply = scene.send(name, version, &with_epoch(epoch));
        let answered = response(reply, version).await.error_code;
        assert_eq!(answered, code, "{name}, version {version}, epoch {epoch}");
    }
    scene.broker.shutdown().await.unwrap();
}
