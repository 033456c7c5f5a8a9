//! Coordinators of consumer groups and their internal topics, with real brokers.

use std::time::{Duration, Instant};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::{
    Coordinator, CoordinatorKind, DescribeGroupsRequest, FindCoordinatorRequest, ListGroupsRequest,
    MetadataRequest, TopicMetadata,
};
use highwater_tests::broker_process::{BrokerProcess, start_connected};
use highwater_tests::embedded::{add_broker, client, connected, quick, start_quick_cluster};
use highwater_tests::raw::{RawClient, assert_refused};
use highwater_tests::requests::{
    create_request, delete_request, more_partitions_request, trim_request,
};
use highwater_tests::waiting::{DEADLINE, eventually, until};

const OFFSETS: &str = CoordinatorKind::Group.topic();

fn find(client: &mut RawClient, ids: &[&str]) -> Vec<Coordinator> {
    let kind = CoordinatorKind::Group;
    let ids = ids.iter().map(|id| (*id).to_owned()).collect();
    let request = FindCoordinatorRequest { kind, ids };
    client.call(&request).unwrap().coordinators
}

fn topics(client: &mut RawClient, names: Option<&[&str]>) -> Vec<TopicMetadata> {
    let topics = names.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
    client.call(&MetadataRequest { topics }).unwrap().topics
}

#[tokio::test]
async fn finding_a_coordinator_creates_the_offsets_topic_which_clients_cannot_change() {
    let (broker, mut client) = connected().await;
    let unknown = topics(&mut client, Some(&[OFFSETS]));
    assert_eq!(unknown[0].error, ErrorCode::UnknownTopicOrPartition);
    let coordinators = find(&mut client, &["billing", "shipping"]);
    assert_eq!(coordinators.len(), 2);
    for found in coordinators {
        assert_eq!(found.error, ErrorCode::None);
        assert_eq!(found.broker.unwrap().port, broker.address().port());
    }

    assert!(topics(&mut client, None).is_empty(), "it is not listed");
    let topic = topics(&mut client, Some(&[OFFSETS])).remove(0);
    assert_eq!(topic.partitions.len(), 16);
    until("no coordinator is loading", || {
        let listed = client.call(&ListGroupsRequest { states: vec![] }).unwrap();
        assert!(listed.groups.is_empty());
        listed.loading == 0
    });

    let topic_id = topic.topic_id.unwrap();
    let create = create_request(CoordinatorKind::Transaction.topic(), 1, None, &[]);
    let delete = delete_request(OFFSETS);
    let enlarge = more_partitions_request(OFFSETS, 17);
    let trim = trim_request(topic_id, 0);
    let produced = client.offer(topic_id, PartitionId::ZERO, b"x");
    let refused = [
        client.call(&create).unwrap().topics[0].error,
        client.call(&delete).unwrap().topics[0].error,
        client.call(&enlarge).unwrap().topics[0].error,
        client.call(&trim).unwrap().topics[0].partitions[0].error,
        produced.unwrap_err().code,
    ];
    assert_eq!(refused, [ErrorCode::InvalidTopic; 5]);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_request_about_very_many_groups_is_refused() {
    let (broker, mut client) = connected().await;
    let groups = vec!["billing".to_owned(); 1001];
    let many = DescribeGroupsRequest { groups };
    assert_refused(client.call(&many), ErrorCode::InvalidRequest);
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_offsets_topic_gains_replicas_when_brokers_join() {
    let mut cluster =
        start_quick_cluster(1, |config| config.coordinators.group_partitions = 3).await;
    find(&mut RawClient::hello(cluster.broker(0).address()), &["a"]);
    for index in 1..3 {
        let added = add_broker(&mut cluster, |config| quick(index, config));
        added.await.unwrap();
    }
    let client = client(&cluster).await;
    eventually("every replica is in sync", async || {
        let topics = client.admin().list_all_topics().await.unwrap();
        let partitions = topics[0].partitions.iter();
        partitions.map(|partition| partition.isr.len()).eq([3; 3])
    })
    .await;
    cluster.shutdown().await.unwrap();
}

/// How often the threads of the coordinators go to sleep within a second.
fn sleeps_per_second(broker: &BrokerProcess) -> u64 {
    let count = || -> u64 {
        let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap();
        let sleeps = threads.flatten().filter_map(|thread| {
            let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
            let (_, rest) = status.split_once("\nvoluntary_ctxt_switches:")?;
            let sleeps: u64 = rest.split_whitespace().next()?.parse().ok()?;
            status.starts_with("Name:\thw-coordinate").then_some(sleeps)
        });
        sleeps.sum()
    };
    let before = count();
    std::thread::sleep(Duration::from_secs(1));
    count().saturating_sub(before)
}

#[test]
fn coordinator_threads_wake_less_often_while_no_requests_arrive() {
    // Each tick wakes two threads. There are ten ticks a second, and two at rest.
    const BUSY: u64 = 15;
    let (_dir, broker, mut client) = start_connected(&[]);
    find(&mut client, &["billing"]);
    let deadline = Instant::now() + DEADLINE;
    for _ in 0..2 {
        loop {
            client.call(&ListGroupsRequest { states: vec![] }).unwrap();
            if sleeps_per_second(&broker) >= BUSY {
                break;
            }
            assert!(Instant::now() < deadline, "the coordinators do not wake");
        }
        while sleeps_per_second(&broker) >= BUSY {
            assert!(Instant::now() < deadline, "the coordinators do not rest");
        }
    }
}
