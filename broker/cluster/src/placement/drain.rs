//! The stages of a drain.
//!
//! A node gives up its leaderships, then the replicas of users' topics, then those of internal topics that no other node can
//! take, and last its vote. So a drain that cannot end, or that only clears a broker of its leaderships, makes nothing less
//! safe.

use highwater_protocol::ids::NodeId;
use highwater_protocol::internal_topics::is_internal;

use crate::controller::internal_topics::has_own_minimum;
use crate::metadata::image::{ClusterImage, TopicImage};

/// The brokers that are not being drained. Those that are down count, because they may come back.
pub(crate) fn staying(image: &ClusterImage) -> Vec<NodeId> {
    let brokers = image.brokers();
    let staying = brokers.filter(|(_, broker)| broker.registration.is_some() && !broker.draining);
    staying.map(|(node, _)| node).collect()
}

/// Whether the node is being drained and has no replica left.
pub(crate) fn is_drained(image: &ClusterImage, node: NodeId) -> bool {
    is_draining(image, node)
        && !image
            .all_partitions()
            .any(|one| one.replicas.contains(&node))
}

/// Whether a node that is being drained has a replica of the topic.
pub(crate) fn holds_up_drain(image: &ClusterImage, topic: &TopicImage) -> bool {
    let mut replicas = topic.partitions.iter().flat_map(|one| &one.replicas);
    replicas.any(|node| is_draining(image, *node))
}

/// Whether some node is being drained, and none of those has a replica of a user's topic.
pub(crate) fn is_turn_of_internal_topics(image: &ClusterImage) -> bool {
    let mut of_users = image.topics().filter(|one| !is_internal(one.name.as_str()));
    image.brokers().any(|(_, broker)| broker.draining)
        && !of_users.any(|topic| holds_up_drain(image, topic))
}

/// What an operator has to do before the drains can end; `None` if the brokers that stay suffice for every topic.
pub(crate) fn obstacle(image: &ClusterImage) -> Option<String> {
    let brokers = staying(image).len();
    if brokers == 0 {
        return Some("all brokers are being drained: add a broker, or end a drain".to_owned());
    }
    let blocks = |topic: &TopicImage| {
        let lacks_brokers = if is_internal(topic.name.as_str()) {
            has_own_minimum(topic) && usize::from(topic.isr_min) > brokers
        } else {
            topic
                .partitions
                .iter()
                .any(|one| one.target().len() > brokers)
        };
        lacks_brokers && holds_up_drain(image, topic)
    };
    let blocking = image.topics().filter(|topic| blocks(topic));
    let first = blocking.min_by_key(|topic| is_internal(topic.name.as_str()))?;
    let name = &first.name;
    let command = if is_internal(name.as_str()) {
        format!("topic config {name} set min.insync.replicas={brokers}")
    } else {
        format!("topic set-replicas {name} --to {brokers}")
    };
    Some(format!(
        "too few brokers stay for topic {name}: add a broker, or run `highwater {command}`"
    ))
}

fn is_draining(image: &ClusterImage, node: NodeId) -> bool {
    image.broker(node).is_some_and(|broker| broker.draining)
}
