//! Which requests of Kafka's clients are [offloaded requests](crate::api::offload).

use bytes::Bytes;
use highwater_kafka::api::{ApiKey, read_body, skip_client};
use highwater_kafka::messages::fetch::FetchRequest;
use highwater_kafka::messages::metadata::MetadataRequest;
use highwater_protocol::ids::TopicId;

use crate::api::offload::{
    FEW_NAMES_BYTES, FEW_PARTITIONS_BYTES, SMALL_FETCH_BYTES, have_many_partitions,
    may_fetch_many_offsets,
};
use crate::resources::spawn::RequestClass;
use crate::shared::cluster::Cluster;

/// A commit up to this size has fewer than 5,000 offsets. Highwater's own protocol limits their number instead.
const FEW_OFFSETS_BYTES: usize = 64 << 10;

/// The topics and partitions of a fetch of 1,000 partitions, with a topic for each.
const SMALL_FETCH_ELEMENTS: usize = 2_000;

/// The class of an offloaded request.
pub(super) const fn class(api: ApiKey) -> RequestClass {
    match api {
        ApiKey::Metadata
        | ApiKey::ListOffsets
        | ApiKey::OffsetFetch
        | ApiKey::OffsetForLeaderEpoch => RequestClass::Metadata,
        ApiKey::AddPartitionsToTxn | ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit => {
            RequestClass::Commits
        }
        ApiKey::Fetch => RequestClass::Consumers,
        _ => RequestClass::Lists,
    }
}

/// Whether a request is an offloaded request. `rest` is its frame from the client's name on.
pub(super) fn is_offloaded(cluster: &Cluster, api: ApiKey, version: i16, rest: &Bytes) -> bool {
    match api {
        ApiKey::Metadata => {
            rest.len() > FEW_NAMES_BYTES || asks_for_many(cluster, version, rest) == Some(true)
        }
        ApiKey::Fetch => rest.len() > SMALL_FETCH_BYTES && fetches_many(version, rest),
        ApiKey::DescribeConfigs => rest.len() > FEW_NAMES_BYTES,
        // Commits keep their order, because the next request of a connection waits for the response.
        ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit => rest.len() > FEW_OFFSETS_BYTES,
        ApiKey::AddPartitionsToTxn
        | ApiKey::DeleteRecords
        | ApiKey::ListOffsets
        | ApiKey::OffsetDelete
        | ApiKey::OffsetForLeaderEpoch => rest.len() > FEW_PARTITIONS_BYTES,
        ApiKey::OffsetFetch => may_fetch_many_offsets(cluster, rest),
        ApiKey::ConsumerGroupDescribe
        | ApiKey::DescribeAcls
        | ApiKey::DescribeClientQuotas
        | ApiKey::DescribeGroups
        | ApiKey::DescribeLogDirs
        | ApiKey::DescribeProducers
        | ApiKey::DescribeTopicPartitions
        | ApiKey::DescribeTransactions
        | ApiKey::DescribeUserScramCredentials
        | ApiKey::ListConfigResources
        | ApiKey::ListGroups
        | ApiKey::ListPartitionReassignments
        | ApiKey::ListTransactions
        | ApiKey::ShareGroupDescribe => true,
        _ => false,
    }
}

/// Long names alone do not get a request offloaded. Nor does a long header: a small body may share a poll, which must stay on its
/// network thread.
fn fetches_many(version: i16, rest: &Bytes) -> bool {
    let body = skip_client(ApiKey::Fetch, version, rest.clone(), SMALL_FETCH_ELEMENTS);
    body.is_ok_and(|body| {
        body.remaining() > SMALL_FETCH_BYTES && read_body::<FetchRequest>(body).is_err()
    })
}

/// `None` if the request for metadata is malformed.
fn asks_for_many(cluster: &Cluster, version: i16, rest: &Bytes) -> Option<bool> {
    let body = skip_client(ApiKey::Metadata, version, rest.clone(), FEW_NAMES_BYTES).ok()?;
    let request: MetadataRequest = read_body(body).ok()?;
    let image = cluster.metadata.image();
    // In version 0, no topics means all topics.
    let Some(requested) = request
        .topics
        .filter(|requested| version > 0 || !requested.is_empty())
    else {
        return Some(have_many_partitions(image.topics()));
    };
    let topics = requested.iter().filter_map(|topic| {
        if topic.topic_id.is_nil() {
            image.topic(topic.name.as_deref()?)
        } else {
            image.topic_by_id(TopicId::from_bytes(topic.topic_id.into_bytes()))
        }
    });
    Some(have_many_partitions(topics))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;
    use std::time::{Duration, Instant};

    use highwater_config::SecurityMode;
    use highwater_kafka::api::{read_response, read_start};
    use highwater_kafka::error::codes::NONE;
    use highwater_kafka::messages::fetch::{FetchPartition, FetchTopic};
    use highwater_kafka::messages::metadata::MetadataRequestTopic;
    use highwater_kafka::messages::offset_commit::{
        OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };

    use super::*;
    use crate::EmbeddedBroker;
    use crate::access::tests::{World, administrator, peer};
    use crate::api::test_requests::create_topic;
    use crate::api::{Peer, carry_out};
    use crate::kafka::test_client::{frame_in, send_frame};
    use crate::kafka::{KafkaConnection, dispatch};

    #[tokio::test]
    async fn a_large_commit_is_not_handled_by_the_thread_that_has_read_it() {
        const VERSION: i16 = 8;
        let world = World::start(SecurityMode::Off, |_| {}).await;
        let present = OffsetCommitRequestTopic {
            name: "present-topic".to_owned(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset: 7,
                ..OffsetCommitRequestPartition::default()
            }],
            ..OffsetCommitRequestTopic::default()
        };
        // Unknown partitions make the request large, which saves the test from creating them.
        let unknown = |partition_index| OffsetCommitRequestPartition {
            partition_index,
            ..OffsetCommitRequestPartition::default()
        };
        let absent = OffsetCommitRequestTopic {
            name: "absent-topic".to_owned(),
            partitions: (0..5_000).map(unknown).collect(),
            ..OffsetCommitRequestTopic::default()
        };
        let request = OffsetCommitRequest {
            group_id: "present-group".to_owned(),
            topics: vec![present, absent],
            ..OffsetCommitRequest::default()
        };
        let before = world.state();
        let sender = peer(administrator(), None);
        let reply = send_frame(world.shared(), sender, frame_in(VERSION, &request));
        assert_eq!(world.state(), before, "the dispatch appends nothing");
        let response = tokio::time::timeout(Duration::from_secs(60), reply.into_future()).await;
        let frame = Bytes::from(response.unwrap().into_slices().concat()).slice(4..);
        let (_, response) = read_response::<OffsetCommitRequest>(frame, VERSION, 10_000).unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, NONE);
        assert_ne!(world.state(), before);
    }

    #[tokio::test]
    async fn a_fetch_of_many_partitions_is_offloaded_and_its_connection_learns_of_its_session() {
        const VERSION: i16 = 12;
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        let fetch = |topics: usize| {
            let topic = |number: usize| FetchTopic {
                topic: format!("{number:0>100}"),
                partitions: vec![FetchPartition::default()],
                ..FetchTopic::default()
            };
            let request = FetchRequest {
                session_epoch: 0,
                topics: (0..topics).map(topic).collect(),
                ..FetchRequest::default()
            };
            frame_in(VERSION, &request)
        };
        for (topics, expected) in [(1_000, false), (1_001, true)] {
            let (_, rest) = read_start(fetch(topics)).unwrap();
            assert_eq!(
                is_offloaded(&shared.cluster, ApiKey::Fetch, VERSION, &rest),
                expected
            );
        }
        let mut connection = KafkaConnection::new("kafka");
        let reply = dispatch(
            shared,
            &mut Peer::default(),
            &mut connection,
            fetch(1_001),
            Instant::now(),
        );
        let response = tokio::time::timeout(Duration::from_secs(60), reply.into_future()).await;
        let frame = Bytes::from(response.unwrap().into_slices().concat()).slice(4..);
        let (_, response) = read_response::<FetchRequest>(frame, VERSION, 10_000).unwrap();
        assert_ne!(response.session_id, 0);
        assert_eq!(
            connection.fetch_session.load(Ordering::Relaxed),
            response.session_id
        );
        broker.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn metadata_is_offloaded_if_its_topics_have_many_partitions() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        let create = create_topic("a", 25, &[]);
        carry_out(shared, Peer::default(), create).await.unwrap();
        // A name counts each time, which saves the test from creating so many partitions.
        for (times, expected) in [(80, false), (81, true)] {
            let topic = |_| MetadataRequestTopic {
                name: Some("a".to_owned()),
                ..MetadataRequestTopic::default()
            };
            let request = MetadataRequest {
                topics: Some((0..times).map(topic).collect()),
                ..MetadataRequest::default()
            };
            let (_, rest) = read_start(frame_in(9, &request)).unwrap();
            assert_eq!(
                is_offloaded(&shared.cluster, ApiKey::Metadata, 9, &rest),
                expected
            );
        }
        broker.shutdown().await.unwrap();
    }
}
