//! Which requests of Kafka's clients are [surveys](crate::api::surveys).

use bytes::Bytes;
use highwater_kafka::api::{ApiKey, read_body, skip_client};
use highwater_kafka::messages::metadata::MetadataRequest;
use highwater_protocol::ids::TopicId;

use crate::api::surveys::{FEW_NAMES_BYTES, have_many_partitions};
use crate::shared::Shared;

/// Whether a request is a survey. `rest` is its frame from the client's name on.
pub(super) fn is_survey(shared: &Shared, api: ApiKey, version: i16, rest: &Bytes) -> bool {
    match api {
        ApiKey::Metadata => {
            rest.len() > FEW_NAMES_BYTES || asks_for_many(shared, version, rest) == Some(true)
        }
        ApiKey::DescribeConfigs => rest.len() > FEW_NAMES_BYTES,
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

/// `None` if the request for metadata is malformed.
fn asks_for_many(shared: &Shared, version: i16, rest: &Bytes) -> Option<bool> {
    let body = skip_client(ApiKey::Metadata, version, rest.clone(), FEW_NAMES_BYTES).ok()?;
    let request: MetadataRequest = read_body(body).ok()?;
    let image = shared.metadata.image();
    // In version 0, no topics means all topics.
    let Some(asked) = request
        .topics
        .filter(|asked| version > 0 || !asked.is_empty())
    else {
        return Some(have_many_partitions(image.topics()));
    };
    let topics = asked.iter().filter_map(|topic| {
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
    use highwater_kafka::api::read_start;
    use highwater_kafka::messages::metadata::MetadataRequestTopic;

    use super::*;
    use crate::EmbeddedBroker;
    use crate::api::test_requests::create_topic;
    use crate::api::{Peer, carry_out};
    use crate::kafka::test_client::frame_in;

    #[tokio::test]
    async fn metadata_is_a_survey_if_its_topics_have_many_partitions() {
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
            assert_eq!(is_survey(shared, ApiKey::Metadata, 9, &rest), expected);
        }
        broker.shutdown().await.unwrap();
    }
}
