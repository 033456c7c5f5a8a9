//! Peeks and reminders, on running brokers.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use highwater_config::SecurityMode;
use highwater_protocol::codec::Reserved;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, PartitionId, TopicName};
use highwater_protocol::messages::{self as m, QueueAction};

use super::reminders;
use crate::EmbeddedCluster;
use crate::access::tests::{World, eventually};
use crate::api::test_peer::call;
use crate::api::test_requests::delete_records;

fn at(world: &World) -> TopicPartition {
    TopicPartition {
        topic_id: world.topic_id,
        partition: PartitionId::ZERO,
    }
}

/// With the queue `jobs`, which has two jobs.
async fn with_queue() -> World {
    let world = World::start(SecurityMode::Off, |_| {}).await;
    world.insist(&world.produce(None)).await;
    let create = m::AlterQueueRequest {
        add_topics: vec![TopicName::new("present-topic").unwrap()],
        positions: vec![m::QueuePosition {
            at: at(&world),
            next: Offset::ZERO,
            pages: Vec::new(),
        }],
        ..m::AlterQueueRequest::new("jobs", QueueAction::Create)
    };
    world.insist(&create).await;
    world
}

fn lease(world: &World) -> m::LeaseRequest {
    m::LeaseRequest {
        queue: "jobs".to_owned(),
        member_id: "bob".to_owned(),
        wait_ms_max: 0,
        records_max: 1,
        bytes_max: 1,
        partitions: vec![at(world)],
        reserved: Reserved,
    }
}

async fn gets_a_job(world: &World) -> bool {
    let response = call(world.shared(), &lease(world)).await;
    response.partitions.iter().any(|one| !one.leases.is_empty())
}

#[tokio::test]
async fn a_known_worker_gets_no_job_after_a_pause_or_a_deletion_was_confirmed() {
    for deletes in [false, true] {
        let world = with_queue().await;
        eventually("a job is leased", async || gets_a_job(&world).await).await;
        if deletes {
            let groups = vec!["jobs".to_owned()];
            world.insist(&m::DeleteGroupsRequest { groups }).await;
        } else {
            let mut pause = m::AlterQueueRequest::new("jobs", QueueAction::Change);
            pause.is_paused = Some(true);
            world.insist(&pause).await;
        }
        assert!(!gets_a_job(&world).await, "deletes: {deletes}");
        world.broker.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reminder_succeeds_for_a_running_or_cleanly_stopped_broker_but_not_for_a_killed_one() {
    let mut cluster = EmbeddedCluster::start(3).await.unwrap();
    let nodes = [0, 1, 2].map(|index| cluster.broker(index).running().shared().cluster.node_id);
    let remind = async |cluster: &EmbeddedCluster, index: usize| {
        reminders::remind(
            &cluster.broker(0).running().shared().cluster,
            &cluster.broker(0).running().shared().coordinators,
            nodes[index],
            "jobs",
        )
        .await
    };
    eventually("it is applied", async || remind(&cluster, 1).await).await;
    cluster.stop(1).await.unwrap();
    eventually("the stop counts", async || remind(&cluster, 1).await).await;
    cluster.kill(2).await.unwrap();
    assert!(!remind(&cluster, 2).await);
    cluster.kill(0).await.unwrap();
}

#[tokio::test]
async fn a_peek_lists_jobs_without_becoming_a_worker() {
    let world = with_queue().await;
    eventually("a job is leased", async || gets_a_job(&world).await).await;
    let peek = m::QueuePeek {
        at: at(&world),
        from: Offset::ZERO,
        // Bob's connection has ended with his request, and so has his attempt.
        states: vec![m::JobState::BackingOff, m::JobState::Ready],
        jobs_max: 10,
    };
    let peek = m::PeekQueueRequest::new("jobs".to_owned(), peek);
    let jobs = world.insist(&peek).await.peeked.jobs;
    let seen = jobs.iter().map(|job| (job.offset, job.worker.as_deref()));
    assert_eq!(Vec::from_iter(seen), [(Offset::ZERO, Some("bob"))]);
    assert!(
        world
            .shared()
            .coordinators
            .queues
            .topics_of("jobs", "peek")
            .is_empty()
    );
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn expired_jobs_are_counted_in_a_queue_that_never_had_a_worker() {
    let world = with_queue().await;
    let trim = delete_records(world.topic_id, Some(Offset::new(2)));
    world.insist(&trim).await;
    let describe = m::DescribeQueueRequest {
        queue: "jobs".to_owned(),
        pages_of: Vec::new(),
        with_handled: false,
    };
    let is_counted = async || world.insist(&describe).await.partitions[0].expired_total == 2;
    eventually("both jobs are counted", is_counted).await;
    world.broker.shutdown().await.unwrap();
}
