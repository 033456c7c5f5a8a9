//! The versions of requests that Kafka 3 serves and Kafka 4 does not.

use highwater_kafka::api::ApiKey;
use highwater_kafka::error::codes::*;
use highwater_kafka::messages as k;

use super::groups::{old_offset_fetch, simple_commit};
use super::settings::describing;
use super::{TOPIC, batch, connected, latest, new_topic, produce, with_coordinator, with_topic};

fn creation(name: &str) -> k::create_topics::CreateTopicsRequest {
    super::creation(vec![new_topic(name, &[("retention.ms", "3600000")])])
}

/// Faust ends at its start without CreateTopics 1.
#[tokio::test]
async fn topics_can_be_created_and_deleted_with_the_oldest_request_versions() {
    let (broker, mut client) = connected().await;
    for version in [0, 1] {
        let name = format!("topic-{version}");
        for code in [NONE, TOPIC_ALREADY_EXISTS] {
            let result = client.ask(&creation(&name), version).topics.remove(0);
            assert_eq!((&result.name, result.error_code), (&name, code));
        }
        let request = k::delete_topics::DeleteTopicsRequest {
            topic_names: vec![name.clone()],
            timeout_ms: 10_000,
            ..Default::default()
        };
        let result = client.ask(&request, 0).responses.remove(0);
        assert_eq!((result.name, result.error_code), (Some(name), NONE));
    }
    broker.shutdown().await.unwrap();
}

/// Burrow asks for the ends of partitions in this way.
#[tokio::test]
async fn list_offsets_v0_returns_old_style_offsets() {
    let (broker, mut client, id) = with_topic().await;
    client.ask(&produce(id, 9, -1, &batch(&["a", "b", "c"])), 9);
    for (timestamp, count, code, offsets) in [
        (-1, 1, NONE, vec![3_i64]),
        (-1, i32::MAX, NONE, vec![3]),
        (-1, 0, NONE, vec![]),
        (-1, -1, NONE, vec![]),
        (-2, 1, NONE, vec![0]),
        (1_700_000_000_000, 1, NONE, vec![0]),
        (i64::MAX, 1, NONE, vec![]),
        (-3, 1, UNSUPPORTED_VERSION, vec![]),
    ] {
        let mut request = latest(timestamp);
        request.topics[0].partitions[0].max_num_offsets = count;
        let found = client.ask(&request, 0).topics[0].partitions.remove(0);
        let found = (found.error_code, found.old_style_offsets);
        assert_eq!(found, (code, offsets), "{timestamp} {count}");
    }
    let mut unknown = latest(-1);
    unknown.topics[0].partitions[0].partition_index = 99;
    let found = client.ask(&unknown, 0).topics[0].partitions.remove(0);
    assert_eq!(found.error_code, UNKNOWN_TOPIC_OR_PARTITION);
    assert!(found.old_style_offsets.is_empty());
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn offset_for_leader_epoch_and_describe_log_dirs_work_in_old_versions() {
    let (broker, mut client, id) = with_topic().await;
    client.ask(&produce(id, 9, -1, &batch(&["a", "b", "c"])), 9);
    let leader_epoch = client.ask(&super::metadata(), 12).topics[0].partitions[0].leader_epoch;
    let request = super::leaders::end_of_epoch(leader_epoch);
    for version in ApiKey::OffsetForLeaderEpoch.versions() {
        let end = client.ask(&request, version).topics[0].partitions.remove(0);
        assert_eq!((end.error_code, end.end_offset), (NONE, 3), "{version}");
    }
    let request = k::describe_log_dirs::DescribeLogDirsRequest { topics: None };
    let directory = client.ask(&request, 0).results.remove(0);
    assert!(directory.topics.iter().any(|topic| topic.name == TOPIC));
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn offset_commit_v1_accepts_a_commit_timestamp() {
    let (broker, mut client, _) = with_topic().await;
    let mut commit = simple_commit(5);
    let partition = &mut commit.topics[0].partitions[0];
    partition.commit_timestamp = 1_700_000_000_000;
    partition.committed_metadata = Some("note".to_owned());
    let code = with_coordinator(&mut client, |client| {
        client.ask(&commit, 1).topics[0].partitions[0].error_code
    });
    assert_eq!(code, NONE);
    let request = old_offset_fetch(vec![0]);
    let found = client.ask(&request, 1).topics[0].partitions.remove(0);
    assert_eq!(found.committed_offset, 5);
    assert_eq!(found.metadata.as_deref(), Some("note"));
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn describe_configs_v0_sets_is_default_only_for_default_values() {
    let (broker, mut client) = connected().await;
    assert_eq!(client.ask(&creation(TOPIC), 1).topics[0].error_code, NONE);
    for (key, is_default) in [("retention.ms", false), ("retention.bytes", true)] {
        let request = describing(TOPIC, Some(vec![key.to_owned()]));
        let found = client.ask(&request, 0).results[0].configs.remove(0);
        assert_eq!((found.name.as_str(), found.is_default), (key, is_default));
    }
    broker.shutdown().await.unwrap();
}
