//! Small requests that once needed gigabytes, or had very large responses.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use highwater_broker::free_loopback_addresses;
use highwater_kafka::api::encode_request;
use highwater_kafka::error::codes::INVALID_REQUEST;
use highwater_kafka::messages::alter_partition_reassignments::*;
use highwater_kafka::messages::describe_log_dirs::*;
use highwater_kafka::messages::incremental_alter_configs::*;
use highwater_kafka::messages::metadata::MetadataRequest;
use highwater_tests::broker_process::BrokerProcess;
use highwater_tests::embedded::start_broker;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::RawClient;
use tempfile::TempDir;
use uuid::Uuid;

use super::groups::old_offset_fetch;
use super::topics::election;
use super::{TOPIC, batch, connected, find_request, produce, with_coordinator};

/// A broker in a new directory, and the address of its Kafka listener.
fn start_process(settings: &[&str]) -> (TempDir, BrokerProcess, SocketAddr) {
    let dir = tempfile::tempdir().unwrap();
    let address = free_loopback_addresses(1).unwrap()[0];
    let listeners = format!("kafka.listeners={address}");
    let settings = [&[listeners.as_str()][..], settings].concat();
    let broker = BrokerProcess::start_on(dir.path(), &format!("{}:0", address.ip()), &settings);
    (dir, broker, address)
}

#[test]
fn a_long_topic_name_does_not_multiply_memory_use_by_the_partition_count() {
    let (_dir, broker, address) = start_process(&[]);
    let mut client = KafkaConnection::open(address);
    let (topic, partitions) = ("x".repeat(30_000), (0..10_000).collect::<Vec<_>>());
    let elect = election(&topic, partitions.clone());
    assert_eq!(client.ask(&elect, 2).error_code, INVALID_REQUEST);
    let reassign = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: topic.clone(),
            partitions: vec![ReassignablePartition::default(); partitions.len()],
        }],
        ..AlterPartitionReassignmentsRequest::default()
    };
    assert_eq!(client.ask(&reassign, 0).error_code, INVALID_REQUEST);
    let topics = Some(vec![DescribableLogDirTopic { topic, partitions }]);
    client.ask(&DescribeLogDirsRequest { topics }, 4);
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
    let (_, peak) = status.split_once("VmHWM:").unwrap();
    let peak_kib: u64 = peak.split_whitespace().next().unwrap().parse().unwrap();
    assert!(peak_kib < 200 << 10, "{peak_kib} KiB");
}

#[tokio::test]
async fn duplicate_entries_in_a_request_are_merged_capped_or_refused() {
    let broker = start_broker(|_| {}).await.unwrap();
    let configs = [("cleanup.policy", "compact")];
    RawClient::hello(broker.address()).create_topic_with(TOPIC, 1, &configs);
    let mut client = KafkaConnection::open(broker.kafka_address());
    let offsets = old_offset_fetch(vec![0; 1000]);
    with_coordinator(&mut client, |client| client.ask(&offsets, 7).error_code);
    assert_eq!(client.ask(&offsets, 7).topics[0].partitions.len(), 1);

    let mut keyless = produce(Uuid::nil(), 12, -1, &batch(&[""; 600]));
    keyless.topic_data = vec![keyless.topic_data.remove(0); 3];
    let refused = client.ask(&keyless, 12).responses.into_iter();
    let named = refused.map(|topic| topic.partition_responses[0].record_errors.len());
    assert_eq!(named.collect::<Vec<_>>(), [600, 400, 0]);

    let append = AlterableConfig {
        name: "cleanup.policy".to_owned(),
        config_operation: 2,
        value: Some("delete".to_owned()),
    };
    let resources = vec![AlterConfigsResource {
        resource_type: 2,
        resource_name: TOPIC.to_owned(),
        configs: vec![append; 2],
    }];
    let change = IncrementalAlterConfigsRequest {
        resources,
        validate_only: false,
    };
    let refused = client.ask(&change, 1);
    assert_eq!(refused.responses[0].error_code, INVALID_REQUEST);
    broker.shutdown().await.unwrap();
}

/// Responses count for a turn even if they are not ready at once, or a few KB of requests could hold the thread for
/// seconds.
#[test]
fn large_responses_on_one_connection_do_not_starve_another() {
    const REQUESTS: usize = 600;
    let (_dir, broker, address) = start_process(&["network.threads=1"]);
    RawClient::hello(broker.address()).create_topic_with(TOPIC, 1500, &[]);
    let [mut greedy, mut modest] = [(); 2].map(|()| KafkaConnection::open(address));
    let metadata = |topics| MetadataRequest {
        topics,
        ..MetadataRequest::default()
    };
    let frame = encode_request(&metadata(None), 12, 1, "test").concat();
    let answered = AtomicUsize::new(0);
    let mut turns = 0;
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            greedy.write(&frame.repeat(REQUESTS));
            for _ in 0..REQUESTS {
                greedy.frame().unwrap();
                answered.fetch_add(1, Ordering::Relaxed);
            }
        });
        let mut seen = 0;
        while !reader.is_finished() {
            modest.ask(&metadata(Some(Vec::new())), 12);
            let before = std::mem::replace(&mut seen, answered.load(Ordering::Relaxed));
            turns += usize::from(seen > before);
        }
    });
    // A response has 39 KB, and a turn 1 MiB.
    assert!(turns >= 8, "{turns} turns");
}

#[tokio::test]
async fn find_coordinator_does_not_repeat_its_error_message_for_every_key() {
    let (broker, mut client) = connected().await;
    let response = client.ask(&find_request(9, "", 10_000), 4);
    let refused = response.coordinators.iter();
    assert!(refused.clone().all(|one| one.error_code == INVALID_REQUEST));
    assert_eq!(refused.filter(|one| one.error_message.is_some()).count(), 1);

    // Whether or not they have a coordinator yet, only the first 1,000 of valid keys can have a message.
    let found = client.ask(&find_request(0, "", 10_000), 4).coordinators;
    assert_eq!(found.len(), 10_000);
    assert!(found[1000..].iter().all(|one| one.error_message.is_none()));
    broker.shutdown().await.unwrap();
}
