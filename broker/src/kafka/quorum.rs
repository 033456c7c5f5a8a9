//! DescribeQuorum: the metadata log as the one partition of `__cluster_metadata`. An entry's index is its offset, the term
//! is the leader epoch, and learners are observers.

use highwater_kafka::error::codes::{NONE, UNKNOWN_TOPIC_OR_PARTITION};
use highwater_kafka::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, PartitionData, QuorumTopic,
    ReplicaState, TopicData,
};
use highwater_protocol::messages as m;
use uuid::Uuid;

use super::cluster::node_number;
use super::{Deferred, Handlers};
use crate::resources::clock::Clock;
use crate::shared::cluster::Cluster;

const METADATA_TOPIC: &str = "__cluster_metadata";

/// The name given to the address at which the members reach each other. Java's admin client accepts only capitals.
const LISTENER: &str = "CONTROLLER";

impl Deferred for DescribeQuorumRequest {
    async fn respond(self, handlers: &Handlers) -> DescribeQuorumResponse {
        let is_metadata_log = matches!(&self.topics[..], [topic]
            if topic.topic_name == METADATA_TOPIC
                && matches!(&topic.partitions[..], [only] if only.partition_index == 0));
        if !is_metadata_log {
            return DescribeQuorumResponse {
                topics: self.topics.into_iter().map(unknown).collect(),
                ..DescribeQuorumResponse::default()
            };
        }
        let request = m::DescribeQuorumRequest { reserved: false };
        match handlers.ask(request).await {
            Ok(quorum) => described(&handlers.shared.clock, &handlers.shared.cluster, &quorum),
            Err(error) => DescribeQuorumResponse {
                error_code: handlers.to.code::<Self>(error.code),
                error_message: Some(error.message),
                ..DescribeQuorumResponse::default()
            },
        }
    }
}

fn unknown(topic: QuorumTopic) -> TopicData {
    let partitions = topic.partitions.iter().map(|requested| PartitionData {
        partition_index: requested.partition_index,
        error_code: UNKNOWN_TOPIC_OR_PARTITION,
        ..PartitionData::default()
    });
    TopicData {
        partitions: partitions.collect(),
        topic_name: topic.topic_name,
    }
}

fn described(
    clock: &Clock,
    cluster: &Cluster,
    quorum: &m::DescribeQuorumResponse,
) -> DescribeQuorumResponse {
    let (image, now) = (cluster.metadata.image(), clock.of_machine().millis());
    // The leader keeps no times for its followers. It knows only who has the whole log now.
    let now_if = |is_so: bool| if is_so { now } else { -1 };
    let state = |member: &m::QuorumMember| ReplicaState {
        replica_id: node_number(member.node_id),
        replica_directory_id: image.broker(member.node_id).map_or(Uuid::nil(), |broker| {
            Uuid::from_bytes(broker.directory.into_bytes())
        }),
        log_end_offset: member.matched_index.map_or(-1, offset_after),
        last_fetch_timestamp: now_if(member.node_id == quorum.leader_id),
        last_caught_up_timestamp: now_if(member.matched_index >= Some(quorum.last_index)),
    };
    let voters = quorum.members.iter().filter(|member| member.voter);
    let learners = quorum.members.iter().filter(|member| !member.voter);
    let nodes = voters.clone().map(|member| Node {
        node_id: node_number(member.node_id),
        listeners: vec![Listener {
            name: LISTENER.to_owned(),
            host: member.host.clone(),
            port: member.port,
        }],
    });
    let partition = PartitionData {
        partition_index: 0,
        error_code: NONE,
        error_message: None,
        leader_id: node_number(quorum.leader_id),
        leader_epoch: i32::try_from(quorum.term).unwrap_or(i32::MAX),
        high_watermark: offset_after(quorum.commit_index),
        current_voters: voters.map(state).collect(),
        observers: learners.map(state).collect(),
    };
    DescribeQuorumResponse {
        topics: vec![TopicData {
            topic_name: METADATA_TOPIC.to_owned(),
            partitions: vec![partition],
        }],
        nodes: nodes.collect(),
        ..DescribeQuorumResponse::default()
    }
}

fn offset_after(index: u64) -> i64 {
    i64::try_from(index.saturating_add(1)).unwrap_or(i64::MAX)
}
