//! DescribeTopicPartitions: what Metadata tells of topics, and the ELR, a page at a time.
//!
//! It reads the image, because Highwater's own Metadata would describe all partitions for each page.

use std::collections::HashSet;

use highwater_cluster::metadata::image::PartitionImage;
use highwater_kafka::error::codes::{
    INVALID_REQUEST, INVALID_TOPIC, NONE, TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION,
};
use highwater_kafka::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use highwater_protocol::ids::{NodeId, TopicName};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::AclOperation::Describe;
use highwater_protocol::messages::ResourceKind::Topic;

use super::acls::authorized_operations;
use super::cluster::{endpoints, node_number};
use super::metadata::wait_for_new_topics;
use super::{Deferred, Handlers, epoch_number, uuid};

/// Maximum number of partitions in a response: the default of Kafka's `max.request.partition.size.limit`.
const PARTITIONS_MAX: usize = 2000;

impl Deferred for DescribeTopicPartitionsRequest {
    async fn respond(self, handlers: &Handlers) -> DescribeTopicPartitionsResponse {
        let mut names: Vec<String> = self.topics.into_iter().map(|topic| topic.name).collect();
        names.sort_unstable();
        names.dedup();
        let is_valid = self.cursor.as_ref().is_none_or(|cursor| {
            cursor.partition_index >= 0 && (names.is_empty() || names.contains(&cursor.topic_name))
        });
        if !is_valid {
            let topics = names.iter().map(|name| entry(name, INVALID_REQUEST));
            return DescribeTopicPartitionsResponse {
                topics: topics.collect(),
                ..DescribeTopicPartitionsResponse::default()
            };
        }
        wait_for_new_topics(&handlers.shared.cluster, &names).await;
        let limit = usize::try_from(self.response_partition_limit).unwrap_or(0);
        let start = self.cursor.unwrap_or_default();
        page(handlers, &names, &start, limit.clamp(1, PARTITIONS_MAX))
    }
}

/// Up to `limit` partitions from `start` on, of the topics with these sorted names. No names stand for all topics.
fn page(
    handlers: &Handlers,
    names: &[String],
    start: &Cursor,
    limit: usize,
) -> DescribeTopicPartitionsResponse {
    let (image, permissions) = (
        handlers.shared.cluster.metadata.image(),
        handlers.permissions(),
    );
    let start_name = start.topic_name.as_str();
    let (allowed, refused): (Vec<&str>, Vec<&str>) = if names.is_empty() {
        let all = image.topics().map(|topic| topic.name.as_str());
        let listed = all.filter(|&name| {
            name >= start_name && !is_internal(name) && permissions.may(Describe, (Topic, name))
        });
        (listed.collect(), Vec::new())
    } else {
        let names = names.iter().map(String::as_str);
        let names = names.filter(|&name| name >= start_name);
        names.partition(|&name| permissions.check(Describe, (Topic, name)).is_ok())
    };
    let active = endpoints(&handlers.shared, &handlers.client_listener);
    let reachable: HashSet<i32> = active.iter().map(|broker| broker.node_id).collect();

    let mut response = DescribeTopicPartitionsResponse::default();
    let mut left = limit;
    for name in allowed {
        let cursor = |partition_index: i32| Cursor {
            topic_name: name.to_owned(),
            partition_index,
        };
        if left == 0 {
            response.next_cursor = Some(cursor(0));
            break;
        }
        let mut found = entry(name, NONE);
        found.topic_authorized_operations = authorized_operations(&permissions, (Topic, name));
        match image.topic(name) {
            Some(topic) => {
                let partitions = topic.partitions.iter().zip(0_i32..);
                let mut partitions = partitions
                    .skip_while(|(_, index)| name == start_name && *index < start.partition_index);
                let fitting = partitions.by_ref().take(left);
                found.partitions = fitting
                    .map(|(partition, index)| described(partition, index, &reachable))
                    .collect();
                found.topic_id = uuid(topic.id);
                found.is_internal = is_internal(name);
                left -= found.partitions.len();
                response.next_cursor = partitions.next().map(|(_, index)| cursor(index));
            }
            None if TopicName::new(name).is_ok() => found.error_code = UNKNOWN_TOPIC_OR_PARTITION,
            None => found.error_code = INVALID_TOPIC,
        }
        response.topics.push(found);
        if response.next_cursor.is_some() {
            break;
        }
    }
    for name in refused {
        let error = entry(name, TOPIC_AUTHORIZATION_FAILED);
        response.topics.push(error);
    }
    response
}

fn entry(name: &str, error_code: i16) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code,
        name: Some(name.to_owned()),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

/// Unlike in Metadata, a partition without a leader has no error.
fn described(
    partition: &PartitionImage,
    partition_index: i32,
    reachable: &HashSet<i32>,
) -> DescribeTopicPartitionsResponsePartition {
    let numbers = |nodes: &[NodeId]| nodes.iter().copied().map(node_number).collect::<Vec<_>>();
    let leader = partition.leader.map(node_number);
    let mut offline_replicas = numbers(&partition.replicas);
    offline_replicas.retain(|node| !reachable.contains(node));
    DescribeTopicPartitionsResponsePartition {
        error_code: NONE,
        partition_index,
        leader_id: leader.filter(|node| reachable.contains(node)).unwrap_or(-1),
        leader_epoch: epoch_number(partition.leader_epoch.get()),
        replica_nodes: numbers(&partition.replicas),
        isr_nodes: numbers(&partition.isr),
        // Java's admin client fails at a null.
        eligible_leader_replicas: Some(numbers(&partition.elr)),
        last_known_elr: Some(numbers(&partition.last_known_elr)),
        offline_replicas,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::cluster::node_ids;

    #[test]
    fn a_partition_description_includes_the_elr_and_omits_an_offline_leader() {
        let partition = PartitionImage {
            leader: Some(NodeId::new(1)),
            replicas: node_ids(&[1, 2, 3]),
            isr: node_ids(&[1]),
            elr: node_ids(&[2]),
            last_known_elr: node_ids(&[3]),
            ..PartitionImage::default()
        };
        let found = described(&partition, 0, &HashSet::from([1]));
        assert_eq!((found.leader_id, found.isr_nodes), (1, vec![1]));
        assert_eq!(found.eligible_leader_replicas, Some(vec![2]));
        assert_eq!(found.last_known_elr, Some(vec![3]));
        assert_eq!(found.offline_replicas, [2, 3]);

        let found = described(&partition, 0, &HashSet::from([2, 3]));
        assert_eq!((found.error_code, found.leader_id), (NONE, -1));
        assert_eq!(found.offline_replicas, [1]);
    }
}
