//! Requests for topics and partitions that are refused, with the codes that clients expect.

use highwater_kafka::api::ApiKey;
use highwater_kafka::error::codes::*;
use highwater_kafka::messages::create_partitions::*;
use highwater_kafka::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use highwater_kafka::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::RawClient;
use highwater_tests::waiting::until;
use uuid::Uuid;

use super::{
    TOPIC, append, batch, connected, creation, metadata_of, new_topic, produce, with_topic,
};

/// Creates topics with one partition. Returns the code of each result.
fn create(client: &mut KafkaConnection, names: &[&str], version: i16) -> Vec<i16> {
    let request = creation(names.iter().map(|name| new_topic(name, &[])).collect());
    let results = client.ask(&request, version).topics;
    results.iter().map(|result| result.error_code).collect()
}

/// Asks for each of these totals of partitions in one request.
pub(super) fn growth(totals: &[i32]) -> CreatePartitionsRequest {
    let topics = totals.iter().map(|total| CreatePartitionsTopic {
        name: TOPIC.to_owned(),
        count: *total,
        assignments: None,
    });
    CreatePartitionsRequest {
        topics: topics.collect(),
        timeout_ms: 10_000,
        ..CreatePartitionsRequest::default()
    }
}

/// Returns the code of each result of [`growth`].
fn grow(client: &mut KafkaConnection, totals: &[i32], version: i16) -> Vec<i16> {
    let results = client.ask(&growth(totals), version).results;
    results.iter().map(|result| result.error_code).collect()
}

pub(super) fn election(topic: &str, partitions: Vec<i32>) -> ElectLeadersRequest {
    let topic = topic.to_owned();
    ElectLeadersRequest {
        topic_partitions: Some(vec![TopicPartitions { topic, partitions }]),
        ..ElectLeadersRequest::default()
    }
}

/// The code of a topic in Metadata, and the number of its partitions.
fn describe(client: &mut KafkaConnection, name: &str, may_create: bool) -> (i16, usize) {
    let mut request = metadata_of(Uuid::nil(), Some(name));
    request.allow_auto_topic_creation = may_create;
    let topic = client.ask(&request, 12).topics.remove(0);
    (topic.error_code, topic.partitions.len())
}

#[tokio::test]
async fn a_topic_listed_twice_in_a_create_request_gets_one_invalid_request_error() {
    let (broker, mut client) = connected().await;
    for version in ApiKey::CreateTopics.versions() {
        let other = format!("other-{version}");
        let codes = create(&mut client, &[TOPIC, other.as_str(), TOPIC], version);
        assert_eq!(codes, [INVALID_REQUEST, NONE], "{version}");
    }
    let found = describe(&mut client, TOPIC, false);
    assert_eq!(found, (UNKNOWN_TOPIC_OR_PARTITION, 0));

    assert_eq!(create(&mut client, &[TOPIC], 7), [NONE]);
    for version in ApiKey::CreatePartitions.versions() {
        let codes = grow(&mut client, &[2, 3], version);
        assert_eq!(codes, [INVALID_REQUEST], "{version}");
    }
    assert_eq!(describe(&mut client, TOPIC, false), (NONE, 1));
    broker.shutdown().await.unwrap();
}

/// Burrow would read an empty `__consumer_offsets`, and report that all is well.
#[tokio::test]
async fn create_topics_refuses_the_names_of_kafkas_internal_topics() {
    let (broker, mut client) = connected().await;
    for name in [
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
        "__cluster_metadata",
    ] {
        assert_eq!(create(&mut client, &[name], 7), [INVALID_REQUEST], "{name}");
        let found = describe(&mut client, name, true);
        assert_eq!(found, (UNKNOWN_TOPIC_OR_PARTITION, 0), "{name}");

        // A topic that has the name all the same is an ordinary one.
        RawClient::hello(broker.address()).create_topic_with(name, 1, &[]);
        assert_eq!(describe(&mut client, name, true), (NONE, 1), "{name}");
        assert_eq!(create(&mut client, &[name], 7), [TOPIC_ALREADY_EXISTS]);
        let mut request = produce(Uuid::nil(), 12, -1, &batch(&["a"]));
        name.clone_into(&mut request.topic_data[0].name);
        let is_taken = || append(&mut client, &request, 12).error_code == NONE;
        until("the topic takes records", is_taken);
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn create_partitions_refuses_a_count_that_is_not_an_increase() {
    let (broker, mut client) = connected().await;
    assert_eq!(create(&mut client, &[TOPIC], 7), [NONE]);
    for (version, total) in ApiKey::CreatePartitions.versions().zip(2..) {
        assert_eq!(grow(&mut client, &[total], version), [NONE], "{version}");
        for refused in [total, total - 1] {
            let codes = grow(&mut client, &[refused], version);
            assert_eq!(codes, [INVALID_PARTITIONS], "{version}: {refused}");
        }
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn elect_leaders_returns_election_not_needed_if_the_preferred_replica_leads() {
    let (broker, mut client, _) = with_topic().await;
    // Version 0 has only elections of the preferred leader.
    for (version, election_type) in [(0, 0), (1, 0), (1, 1), (2, 0), (2, 1)] {
        let mut request = election(TOPIC, vec![99, 0]);
        request.election_type = election_type;
        let elected = client.ask(&request, version);
        let results = elected.replica_election_results[0].partition_result.iter();
        let codes: Vec<_> = results.map(|result| result.error_code).collect();
        let expected = [UNKNOWN_TOPIC_OR_PARTITION, ELECTION_NOT_NEEDED];
        assert_eq!(codes, expected, "{version} {election_type}");
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_topic_that_is_deleted_twice_in_a_request_has_one_result() {
    let (broker, mut client, _) = with_topic().await;
    let request = DeleteTopicsRequest {
        topic_names: vec![TOPIC.to_owned(); 2],
        ..DeleteTopicsRequest::default()
    };
    let results = client.ask(&request, 5).responses;
    let codes: Vec<_> = results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [NONE]);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_deletion_by_name_returns_the_id_of_the_topic() {
    let (broker, mut client, id) = with_topic().await;
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some(TOPIC.to_owned()),
            ..DeleteTopicState::default()
        }],
        ..DeleteTopicsRequest::default()
    };
    let deleted = client.ask(&request, 6).responses.remove(0);
    assert_eq!((deleted.error_code, deleted.topic_id), (NONE, id));
    broker.shutdown().await.unwrap();
}
