//! What tools hear of partitions, of the resources that have settings, and of the metadata quorum.

use highwater_kafka::api::ApiKey;
use highwater_kafka::error::codes::*;
use highwater_kafka::messages::describe_cluster::DescribeClusterRequest;
use highwater_kafka::messages::describe_quorum::*;
use highwater_kafka::messages::describe_topic_partitions::*;
use highwater_kafka::messages::list_config_resources::ListConfigResourcesRequest;
use highwater_protocol::messages as m;
use highwater_tests::embedded::start_cluster;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::RawClient;
use highwater_tests::waiting::{retry, until};

use super::{TOPIC, connected, init_transactions, metadata, with_topic};

fn partitions_of(names: &[&str]) -> DescribeTopicPartitionsRequest {
    let topics = names.iter().map(|name| TopicRequest {
        name: (*name).to_owned(),
    });
    DescribeTopicPartitionsRequest {
        topics: topics.collect(),
        ..DescribeTopicPartitionsRequest::default()
    }
}

/// A page as text: each topic with its partitions or its error, and the next cursor.
fn page(
    client: &mut KafkaConnection,
    names: &[&str],
    limit: i32,
    cursor: Option<(&str, i32)>,
) -> String {
    let mut request = partitions_of(names);
    request.response_partition_limit = limit;
    request.cursor = cursor.map(|(name, partition_index)| Cursor {
        topic_name: name.to_owned(),
        partition_index,
    });
    let response = client.ask(&request, 0);
    let topics = response.topics.into_iter().map(|topic| {
        let name = topic.name.unwrap();
        let indexes = topic.partitions.iter().map(|one| one.partition_index);
        match topic.error_code {
            NONE => format!("{name} {:?}", indexes.collect::<Vec<_>>()),
            code => format!("{name} error {code}"),
        }
    });
    let next = response.next_cursor;
    let next = next.map(|next| format!("next {} {}", next.topic_name, next.partition_index));
    topics.chain(next).collect::<Vec<_>>().join("; ")
}

#[tokio::test]
async fn describe_topic_partitions_paginates_by_limit_and_cursor() {
    let (broker, mut client) = connected().await;
    // It creates internal topics, which are not listed.
    init_transactions(&mut client, "copy");
    for (name, partitions) in [("a", 3), ("b", 1), ("c", 2)] {
        RawClient::hello(broker.address()).create_topic_with(name, partitions, &[]);
    }
    for names in [&[][..], &["c", "a", "b", "a"][..]] {
        for (limit, cursor, expected) in [
            (i32::MAX, None, "a [0, 1, 2]; b [0]; c [0, 1]"),
            (2, None, "a [0, 1]; next a 2"),
            (2, Some(("a", 2)), "a [2]; b [0]; next c 0"),
            (2, Some(("c", 0)), "c [0, 1]"),
            (2, Some(("b", i32::MAX)), "b []; c [0, 1]"),
            (-1, None, "a [0]; next a 1"),
        ] {
            let found = page(&mut client, names, limit, cursor);
            assert_eq!(found, expected, "{names:?} {limit} {cursor:?}");
        }
    }
    // The topic of a cursor may have been deleted.
    assert_eq!(page(&mut client, &[], 9, Some(("bb", 1))), "c [0, 1]");
    // A topic is not created by this request.
    let found = page(&mut client, &["b", "absent", "#"], 9, None);
    assert_eq!(found, "# error 17; absent error 3; b [0]");
    for cursor in [("a", 0), ("b", -1)] {
        assert_eq!(page(&mut client, &["b"], 9, Some(cursor)), "b error 42");
    }
    broker.shutdown().await.unwrap();
}

/// Java's admin client asks in either way.
#[tokio::test]
async fn describe_topic_partitions_agrees_with_the_metadata_response() {
    let (broker, mut client, id) = with_topic().await;
    let mut request = metadata();
    request.include_topic_authorized_operations = true;
    let expected = client.ask(&request, 12).topics.remove(0);
    let found = client.ask(&partitions_of(&[TOPIC]), 0).topics.remove(0);
    assert_eq!((found.topic_id, found.is_internal), (id, false));
    assert_eq!(
        found.topic_authorized_operations,
        expected.topic_authorized_operations
    );
    assert_eq!(found.partitions.len(), expected.partitions.len());
    let expected = &expected.partitions[0];
    let expected = DescribeTopicPartitionsResponsePartition {
        error_code: NONE,
        partition_index: 0,
        leader_id: expected.leader_id,
        leader_epoch: expected.leader_epoch,
        replica_nodes: expected.replica_nodes.clone(),
        isr_nodes: expected.isr_nodes.clone(),
        eligible_leader_replicas: Some(Vec::new()),
        last_known_elr: Some(Vec::new()),
        offline_replicas: Vec::new(),
    };
    assert_eq!(found.partitions[0], expected);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn list_config_resources_returns_topics_and_brokers() {
    let (broker, mut client, _) = with_topic().await;
    init_transactions(&mut client, "copy");
    let node = client.ask(&metadata(), 12).brokers[0].node_id.to_string();
    let (node, topic) = ((4_i8, node), (2_i8, TOPIC.to_owned()));
    for (version, resource_types, code, expected) in [
        (0, vec![], NONE, vec![]),
        (1, vec![], NONE, vec![node.clone(), topic.clone()]),
        (1, vec![2, 2], NONE, vec![topic]),
        (1, vec![4, 16, 32], NONE, vec![node]),
        (1, vec![2, 64], UNSUPPORTED_VERSION, vec![]),
    ] {
        let request = ListConfigResourcesRequest { resource_types };
        let listed = client.ask(&request, version);
        let found = listed.config_resources.into_iter();
        let found = found.map(|one| (one.resource_type, one.resource_name));
        assert_eq!(found.collect::<Vec<_>>(), expected, "{request:?}");
        assert_eq!(listed.error_code, code, "{request:?}");
    }
    broker.shutdown().await.unwrap();
}

fn quorum_of(topic: &str, partition_index: i32) -> DescribeQuorumRequest {
    let topics = vec![QuorumTopic {
        topic_name: topic.to_owned(),
        partitions: vec![QuorumPartition { partition_index }],
    }];
    DescribeQuorumRequest { topics }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_broker_describes_the_metadata_quorum() {
    let cluster = start_cluster(3, |_, _| {}).await.unwrap();
    let request = quorum_of("__cluster_metadata", 0);
    for (at, version) in ApiKey::DescribeQuorum.versions().enumerate() {
        let mut native = RawClient::hello(cluster.broker(at).address());
        let mut client = KafkaConnection::open(cluster.broker(at).kafka_address());
        until(
            "both protocols show three voters with the whole log",
            || {
                let quorum = retry("the quorum has a leader", || {
                    native.call(&m::DescribeQuorumRequest { reserved: false })
                });
                let response = client.ask(&request, version);
                let Some(log) = response.topics.first().map(|topic| &topic.partitions[0]) else {
                    return false;
                };
                let end = i64::try_from(quorum.last_index + 1).unwrap();
                let mut voters = log.current_voters.iter();
                i64::from(log.leader_id) == i64::from(quorum.leader_id.get())
                    && u64::try_from(log.leader_epoch) == Ok(quorum.term)
                    && log.high_watermark == end
                    && (voters.len(), log.observers.len()) == (3, 0)
                    && voters.all(|voter| {
                        voter.log_end_offset == end
                            && (voter.last_caught_up_timestamp > 0) == (version >= 1)
                            && voter.replica_directory_id.is_nil() == (version < 2)
                    })
                    && response.nodes.len() == [0, 0, 3][at]
            },
        );
        for other in [quorum_of(TOPIC, 0), quorum_of("__cluster_metadata", 1)] {
            let refused = client.ask(&other, version);
            let code = refused.topics[0].partitions[0].error_code;
            assert_eq!(code, UNKNOWN_TOPIC_OR_PARTITION);
        }
    }
    cluster.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn describe_cluster_lists_a_stopped_broker_only_with_include_fenced_brokers() {
    let mut cluster = start_cluster(3, |_, _| {}).await.unwrap();
    cluster.stop(2).await.unwrap();
    let mut client = KafkaConnection::open(cluster.broker(0).kafka_address());
    let mut fenced = |include_fenced_brokers: bool| -> Vec<bool> {
        let request = DescribeClusterRequest {
            include_fenced_brokers,
            ..DescribeClusterRequest::default()
        };
        let brokers = client.ask(&request, 2).brokers;
        brokers.iter().map(|broker| broker.is_fenced).collect()
    };
    until("two brokers are active", || fenced(false) == [false; 2]);
    let mut all = fenced(true);
    all.sort_unstable();
    assert_eq!(all, [false, false, true]);
    cluster.shutdown().await.unwrap();
}
