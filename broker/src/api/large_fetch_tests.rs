//! Fetches that name thousands of partitions.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{PartitionId, TopicId};
use highwater_protocol::messages::{ConsumerSession, FetchPartition, FetchRequest};
use highwater_replica::fetch::Outlook;
use tokio::time::timeout;

use super::compacted_topic_tests::{batch, create, produce};
use super::offload::is_offloaded;
use super::test_peer::{FOLLOWER, call_as, take_barrier};
use super::{dispatch, test_requests};
use crate::EmbeddedBroker;
use crate::access::tests::{decoded, frame, peer};
use crate::auth::caller::Caller;
use crate::resources::spawn::RequestClass;

const TIME_LIMIT: Duration = Duration::from_secs(60);

/// A partition counts each time that it is named, which saves the tests from creating so many.
fn fetch_of(topic_id: TopicId, partitions: usize) -> FetchRequest {
    let mut request = test_requests::fetch(topic_id, 0, 1 << 10);
    request.topics = vec![request.topics[0].clone(); partitions];
    request
}

#[tokio::test]
async fn large_long_polls_leave_their_places_to_others_and_are_woken_by_records() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, _) = create(shared, "delete").await;
    assert!(!is_offloaded(
        &shared.cluster,
        &frame(&fetch_of(topic_id, 1_000))
    ));
    let mut request = fetch_of(topic_id, 5_000);
    request.wait_ms_max = 300_000;
    let mut polls = Vec::new();
    for _ in 0..=shared
        .resources
        .worker_pools
        .of(RequestClass::Consumers)
        .free_permits()
    {
        let mut consumer = peer(Caller::default(), None);
        let mut reply = dispatch(shared, &mut consumer, frame(&request), Instant::now());
        let handled = take_barrier(&mut reply).unwrap();
        polls.push(tokio::spawn(reply.into_future()));
        timeout(TIME_LIMIT, handled).await.unwrap();
    }
    let records = batch(shared, Compression::None, &[None], b"3.20");
    produce(shared, topic_id, records).await;
    for poll in polls {
        let response = timeout(TIME_LIMIT, poll).await.unwrap().unwrap();
        let response = Bytes::from(response.into_slices().concat()).slice(4..);
        let fetched = decoded::<FetchRequest>(response).unwrap();
        let mut results = fetched.topics.iter().flat_map(|topic| &topic.partitions);
        assert!(results.any(|result| !result.records.is_empty()));
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_large_fetch_of_a_broker_keeps_its_order_and_waits_for_no_consumer_or_list() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, _) = create(shared, "delete").await;
    // Each piece of work blocks until its sender is dropped.
    let (mut blocked, mut releases) = (Vec::new(), Vec::new());
    for class in [RequestClass::Consumers, RequestClass::Lists] {
        let pool = shared.resources.worker_pools.of(class);
        for _ in 0..pool.free_permits() {
            let (release, released) = mpsc::channel::<()>();
            let mut work = Box::pin(pool.run(move || released.recv()));
            let begun = tokio::task::unconstrained(&mut work).now_or_never();
            assert!(begun.is_none());
            blocked.push(work);
            releases.push(release);
        }
    }
    let request = fetch_of(topic_id, 5_000);
    let mut link = peer(Caller::default(), Some(FOLLOWER));
    let mut response = dispatch(shared, &mut link, frame(&request), Instant::now());
    assert!(take_barrier(&mut response).is_some());
    let fetched = timeout(TIME_LIMIT, call_as(Some(FOLLOWER), shared, &request)).await;
    assert!(!fetched.unwrap().unwrap().topics.is_empty());
    drop((releases, blocked));
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_small_request_is_handled_aside_if_its_session_has_many_partitions_to_read() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, _) = create(shared, "delete").await;
    for (count, goes_aside) in [(Outlook::FEW, false), (Outlook::FEW + 1, true)] {
        // Each response repeats the errors of unknown partitions, which saves the test from creating them.
        let mut request = fetch_of(topic_id, 1);
        let partitions = &mut request.topics[0].partitions;
        let model = partitions.remove(0);
        for number in 0..count as u32 {
            let partition = PartitionId::new(10 + number);
            partitions.push(FetchPartition { partition, ..model });
        }
        let session = |id, round| ConsumerSession {
            id,
            round,
            forgotten: Vec::new(),
        };
        request.session = Some(session(0, 0));
        let first = call_as(None, shared, &request).await.unwrap();
        request.session = Some(session(first.session_id.unwrap(), 1));
        request.topics.clear();

        let mut consumer = peer(Caller::default(), None);
        let mut reply = dispatch(shared, &mut consumer, frame(&request), Instant::now());
        assert_eq!(take_barrier(&mut reply).is_some(), goes_aside);
        let response = timeout(TIME_LIMIT, reply.into_future()).await.unwrap();
        let response = Bytes::from(response.into_slices().concat()).slice(4..);
        let fetched = decoded::<FetchRequest>(response).unwrap();
        assert_eq!(fetched.topics[0].partitions.len(), count);
    }
    broker.shutdown().await.unwrap();
}
