//! Appends to many partitions, and requests that meet a large decision of their coordinator.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use highwater_config::SecurityMode;
use highwater_coordinator::groups::GroupRequest;
use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages as m;
use tokio::time::timeout;

use super::compacted_topic_tests::{batch, create};
use super::test_peer::take_barrier;
use super::{dispatch, test_requests};
use crate::EmbeddedBroker;
use crate::access::tests::{World, administrator, decoded, frame, peer};
use crate::auth::caller::Caller;
use crate::service::coordinators::ask_one;
use crate::service::produce::FEW_PARTITIONS;
use crate::shared::coordinators::Coordinators;

const TIME_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn many_partitions_are_appended_aside_and_before_the_next_request_begins() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, partitions) = create(shared, "delete").await;
    let end = || partitions[0].log().end().get();
    let small = batch(shared, Compression::None, &[None], b"3.20");
    // It waits once more, for a thread that decompresses it.
    let large = batch(shared, Compression::Zstd, &[None], &vec![0; 2 << 20]);
    let many = FEW_PARTITIONS + 1;
    for (count, first) in [(FEW_PARTITIONS, &small), (many, &small), (many, &large)] {
        // A partition counts each time that it is named, which saves the test from creating so many.
        let mut request = test_requests::produce(topic_id, m::Acks::All, 60_000, small.clone());
        request.topics = vec![request.topics[0].clone(); count];
        request.topics[0].partitions[0].records = first.clone();
        let (before, mut producer) = (end(), peer(Caller::default(), None));
        let after = before + count as u64;
        let mut reply = dispatch(shared, &mut producer, frame(&request), Instant::now());
        assert_eq!(end(), if count == many { before } else { after });
        let barrier = take_barrier(&mut reply);
        let response = tokio::spawn(reply.into_future());
        if let Some(barrier) = barrier {
            timeout(TIME_LIMIT, barrier).await.unwrap();
        }
        assert_eq!(end(), after, "the next request may begin");
        let response = timeout(TIME_LIMIT, response).await.unwrap().unwrap();
        let response = Bytes::from(response.into_slices().concat()).slice(4..);
        let topics = decoded::<m::ProduceRequest>(response).unwrap().topics;
        let offsets = topics.iter().map(|topic| topic.partitions[0].base_offset);
        assert!(offsets.eq((before..after).map(|offset| Some(Offset::new(offset)))));
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn requests_wait_for_an_occupied_coordinator_without_their_thread() {
    const GROUP: &str = "present-group";
    let world = World::start(SecurityMode::Off, |_| {}).await;
    let shared = world.shared();
    let groups = shared.coordinators.groups();
    let shard = groups
        .of_id(GROUP, &shared.cluster.metadata.image())
        .unwrap();
    let ((lock, is_locked), (release, is_released)) = (mpsc::channel(), mpsc::channel::<()>());
    let holder = std::thread::spawn(move || {
        shard.look(|_| {
            lock.send(()).unwrap();
            is_released.recv_timeout(TIME_LIMIT)
        })
    });
    is_locked.recv().unwrap();

    let commit = m::OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        member: None,
        transaction: None,
        topics: vec![m::OffsetCommitTopic {
            topic_id: world.topic_id,
            partitions: vec![m::OffsetCommitPartition {
                partition: PartitionId::ZERO,
                offset: Offset::ZERO,
                leader_epoch: None,
                metadata: None,
            }],
        }],
    };
    let mut client = peer(administrator(), None);
    let mut reply = dispatch(shared, &mut client, frame(&commit), Instant::now());
    let mut barrier = take_barrier(&mut reply).unwrap();
    let mut committed = Box::pin(reply.into_future());
    assert!(committed.as_mut().now_or_never().is_none());
    assert!(
        (&mut barrier).now_or_never().is_none(),
        "the next request waits"
    );
    // The requests of Kafka's clients take this way.
    let describe = GroupRequest::Describe(GROUP.to_owned());
    let described = ask_one(
        shared,
        Coordinators::groups,
        GROUP,
        describe,
        Duration::ZERO,
    );
    let mut described = Box::pin(described);
    assert!(described.as_mut().now_or_never().is_none());

    release.send(()).unwrap();
    assert_eq!(holder.join().unwrap(), Some(Ok(())));
    assert!(timeout(TIME_LIMIT, described).await.unwrap().is_ok());
    let response = timeout(TIME_LIMIT, committed).await.unwrap();
    assert!(barrier.now_or_never().is_some());
    let response = Bytes::from(response.into_slices().concat()).slice(4..);
    let response = decoded::<m::OffsetCommitRequest>(response).unwrap();
    assert_eq!(response.topics[0].partitions[0].error, ErrorCode::None);
}
