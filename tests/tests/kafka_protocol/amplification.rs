//! Small requests that once needed gigabytes, or had very large responses.

use highwater_broker::{EmbeddedBroker, free_loopback_addresses};
use highwater_kafka::error::codes::INVALID_REQUEST;
use highwater_kafka::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use highwater_kafka::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest,
};
use highwater_kafka::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use highwater_kafka::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use highwater_kafka::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use highwater_tests::broker_process::BrokerProcess;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::RawClient;
use uuid::Uuid;

use super::{TOPIC, batch, produce};

#[test]
fn a_long_name_is_not_copied_for_each_partition() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_loopback_addresses(1).unwrap()[0];
    let broker = BrokerProcess::start(dir.path(), &[&format!("kafka.listeners={address}")]);
    let mut client = KafkaConnection::open(address);
    let (topic, partitions) = ("x".repeat(30_000), (0..10_000).collect::<Vec<_>>());
    let elect = ElectLeadersRequest {
        topic_partitions: Some(vec![TopicPartitions {
            topic: topic.clone(),
            partitions: partitions.clone(),
        }]),
        ..ElectLeadersRequest::default()
    };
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
    let mut words = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:");
    let peak_kib: u64 = words.nth(1).unwrap().parse().unwrap();
    assert!(peak_kib < 200 << 10, "{peak_kib} KiB");
}

#[tokio::test]
async fn repeated_entries_do_not_multiply_the_work() {
    let broker = EmbeddedBroker::start().await.unwrap();
    RawClient::hello(broker.address()).create_topic_with(
        TOPIC,
        1,
        &[("cleanup.policy", "compact")],
    );
    let mut client = KafkaConnection::open(broker.kafka_address());
    let offsets = OffsetFetchRequest {
        group_id: "billing".to_owned(),
        topics: Some(vec![OffsetFetchRequestTopic {
            name: TOPIC.to_owned(),
            partition_indexes: vec![0; 1000],
        }]),
        ..OffsetFetchRequest::default()
    };
    assert_eq!(client.ask(&offsets, 7).topics[0].partitions.len(), 1);

    let mut keyless = produce(Uuid::nil(), 12, -1, &batch(&[""; 600]));
    keyless.topic_data = vec![keyless.topic_data.remove(0); 3];
    let refused = client.ask(&keyless, 12).responses;
    let named = refused
        .iter()
        .map(|topic| topic.partition_responses[0].record_errors.len());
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
    assert_eq!(
        client.ask(&change, 1).responses[0].error_code,
        INVALID_REQUEST
    );
    broker.shutdown().await.unwrap();
}
