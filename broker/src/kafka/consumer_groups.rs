//! Consumer groups, whose coordinator assigns the partitions (KIP-848).

use std::time::Duration;

use highwater_coordinator::groups::{GroupReply, GroupRequest, SubscriptionChanges};
use highwater_kafka::error::codes::NONE;
use highwater_kafka::messages::consumer_group_describe::{
    Assignment as DescribedAssignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
    DescribedGroup, Member, TopicPartitions as DescribedPartitions,
};
use highwater_kafka::messages::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{GroupEpoch, PartitionId, TopicId, TopicName};
use highwater_protocol::messages as m;
use highwater_replica::api_error::ApiError;
use uuid::Uuid;

use super::acls::authorized_operations;
use super::groups::{
    RESPONSE_BYTES_MAX, WRONG_REPLY, distinct, rebalance_timeout, state_of_consumers,
};
use super::{Deferred, HandleKafka, Handlers, KafkaCall, epoch_number, known, uuid};
use crate::api::Response;
use crate::api::coordinated::PARTS_MAX;
use crate::api::groups::of_caller;
use crate::service::eventual::Eventual;
use crate::shared::cluster::Cluster;

/// Clients of this protocol leave the session timeout to the broker.
const SESSION_TIMEOUT_MS: u32 = 45_000;
/// Without a held response, a member hears of a new assignment with its next heartbeat.
const HEARTBEAT_INTERVAL_MS: u32 = 3000;
const REBALANCE_TIMEOUT_MS: u32 = 5 * 60 * 1000;

/// Numbers that stand for an intention in place of a member's epoch.
pub(super) const JOIN: i32 = 0;
pub(super) const LEAVE: i32 = -1;
const LEAVE_FOR_NOW: i32 = -2;

/// The protocols of members.
const UNKNOWN_TYPE: i8 = -1;
const CLASSIC_TYPE: i8 = 0;
const CONSUMER_TYPE: i8 = 1;

fn partitions(partitions: &[i32]) -> Vec<PartitionId> {
    let partitions = partitions.iter().filter_map(|index| known(*index));
    partitions.map(PartitionId::new).collect()
}

pub(super) fn indexes(partitions: &[PartitionId]) -> Vec<i32> {
    let partitions = partitions.iter();
    partitions
        .map(|partition| i32::try_from(partition.get()).unwrap_or(i32::MAX))
        .collect()
}

pub(super) fn assignment(topics: &[m::PartitionsOfTopic]) -> Assignment {
    let topics = topics.iter().map(|topic| TopicPartitions {
        topic_id: uuid(topic.topic_id),
        partitions: indexes(&topic.partitions),
    });
    Assignment {
        topic_partitions: topics.collect(),
    }
}

pub(super) fn described_assignment(
    cluster: &Cluster,
    topics: &[m::PartitionsOfTopic],
) -> DescribedAssignment {
    let image = cluster.metadata.image();
    let topics = topics.iter().filter_map(|topic| {
        Some(DescribedPartitions {
            topic_id: uuid(topic.topic_id),
            topic_name: image.topic_by_id(topic.topic_id)?.name.as_str().to_owned(),
            partitions: indexes(&topic.partitions),
        })
    });
    DescribedAssignment {
        topic_partitions: topics.collect(),
    }
}

/// No topic can have an invalid name, but a client takes an error for fatal. In Kafka, such a member waits in vain.
pub(super) fn valid_names(names: &[String]) -> Vec<TopicName> {
    let names = names.iter();
    names.filter_map(|name| TopicName::new(name).ok()).collect()
}

/// What has changed in the subscription of a member. A heartbeat has each field only if it differs from the last one.
fn subscription_changes(request: &ConsumerGroupHeartbeatRequest) -> SubscriptionChanges {
    SubscriptionChanges {
        topics: request.subscribed_topic_names.as_deref().map(valid_names),
        pattern: request.subscribed_topic_regex.clone(),
        assignor: request.server_assignor.clone(),
    }
}

/// The last heartbeat of a member.
fn leaving(group_id: &str, member_id: &str) -> m::GroupHeartbeatRequest {
    m::GroupHeartbeatRequest {
        group_id: group_id.to_owned(),
        member_id: member_id.to_owned(),
        number: 0,
        intent: m::GroupIntent::Leave,
        member_epoch: GroupEpoch::ZERO,
        instance_id: None,
        rack: None,
        session_timeout_ms: SESSION_TIMEOUT_MS,
        rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
        subscription: None,
        owned: None,
        wait_ms_max: 0,
    }
}

/// Why no member can have sent this heartbeat.
fn malformed(request: &ConsumerGroupHeartbeatRequest) -> Option<&'static str> {
    match request.member_epoch {
        _ if request.group_id.is_empty() => Some("the group id must not be empty"),
        ..LEAVE_FOR_NOW => Some("the member epoch must be -2 or more"),
        JOIN => None,
        _ if request.member_id.is_empty() => Some("only a member that joins may have no id"),
        _ => None,
    }
}

impl HandleKafka for ConsumerGroupHeartbeatRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let to = call.to;
        let refused =
            move |error: ErrorCode, message: Option<String>| ConsumerGroupHeartbeatResponse {
                error_code: to.code::<Self>(error),
                error_message: message,
                ..ConsumerGroupHeartbeatResponse::default()
            };
        if let Some(message) = malformed(&self) {
            let response = refused(ErrorCode::InvalidRequest, Some(message.to_owned()));
            return call.now::<Self>(&response);
        }
        let changes = subscription_changes(&self);
        let intent = match self.member_epoch {
            JOIN => m::GroupIntent::Join,
            LEAVE => m::GroupIntent::Leave,
            LEAVE_FOR_NOW => m::GroupIntent::LeaveForNow,
            _ => m::GroupIntent::Stay,
        };
        // In version 0 the broker chooses the id.
        let member_id = match self.member_id.is_empty() {
            true => Uuid::new_v4().to_string(),
            false => self.member_id,
        };
        let owned = self.topic_partitions.map(|owned| {
            let owned = owned.into_iter().map(|topic| m::PartitionsOfTopic {
                topic_id: TopicId::from_bytes(topic.topic_id.into_bytes()),
                partitions: partitions(&topic.partitions),
            });
            owned.collect()
        });
        let timeout_ms = known(self.rebalance_timeout_ms).unwrap_or(REBALANCE_TIMEOUT_MS);
        let request = m::GroupHeartbeatRequest {
            member_epoch: GroupEpoch::new(known(self.member_epoch).unwrap_or(0)),
            instance_id: self.instance_id,
            rack: self.rack_id,
            rebalance_timeout_ms: rebalance_timeout(timeout_ms),
            owned,
            intent,
            ..leaving(&self.group_id, &member_id)
        };
        let left = self.member_epoch;
        let handlers = call.handlers();
        call.later::<Self>(async move {
            let group_id = request.group_id.clone();
            let request = GroupRequest::HeartbeatWithChanges {
                request,
                changes,
                client_name: handlers.client_name(),
                client_host: handlers.client_host(),
            };
            let request = of_caller(request, &handlers.origin.caller);
            let reply = handlers.ask_group(&group_id, request, Duration::ZERO);
            let response = match reply.await {
                Ok(GroupReply::Heartbeat(response)) => response,
                Ok(_) => return refused(WRONG_REPLY, None),
                Err(error) => return refused(error.code, Some(error.message)),
            };
            let interval = response.heartbeat_interval_ms.min(HEARTBEAT_INTERVAL_MS);
            ConsumerGroupHeartbeatResponse {
                error_code: NONE,
                member_id: Some(member_id),
                member_epoch: match left {
                    LEAVE | LEAVE_FOR_NOW => left,
                    _ => epoch_number(response.member_epoch),
                },
                heartbeat_interval_ms: i32::try_from(interval).unwrap_or(i32::MAX),
                assignment: response.assignment.as_deref().map(assignment),
                ..ConsumerGroupHeartbeatResponse::default()
            }
        })
    }
}

impl Deferred for ConsumerGroupDescribeRequest {
    async fn respond(self, handlers: &Handlers) -> ConsumerGroupDescribeResponse {
        let to = handlers.to;
        let describe = |group: m::GroupDescription| {
            // Kafka counts groups that never had members among the classic ones.
            let is_other =
                group.engine != m::GroupEngine::Consumer || group.epoch == GroupEpoch::ZERO;
            let error = match group.error {
                // Clients then describe it as a classic group.
                ErrorCode::None if is_other => ErrorCode::GroupNotFound,
                ErrorCode::None => return described_group(&handlers.shared.cluster, group),
                ErrorCode::GroupNotFound if group.group_id.is_empty() => ErrorCode::InvalidGroupId,
                error => error,
            };
            failed(group.group_id, to.code::<Self>(error), group.message)
        };
        let all = distinct(self.group_ids);
        let mut groups: Vec<DescribedGroup> = Vec::new();
        let mut bytes = 0;
        for ids in all.chunks(PARTS_MAX) {
            let described = if bytes > RESPONSE_BYTES_MAX {
                let message = "too many groups: send several requests";
                Err(ApiError::new(ErrorCode::InvalidRequest, message))
            } else {
                let groups = ids.to_vec();
                handlers.ask(m::DescribeGroupsRequest { groups }).await
            };
            let before = groups.len();
            match described {
                Ok(described) => groups.extend(described.groups.into_iter().map(describe)),
                Err(error) => {
                    let (code, mut message) = (to.code::<Self>(error.code), Some(error.message));
                    groups.extend(
                        ids.iter()
                            .map(|id| failed(id.clone(), code, message.take())),
                    );
                }
            }
            bytes += groups[before..].iter().map(bytes_of).sum::<usize>();
        }
        if to.version >= 1 {
            for group in &mut groups {
                add_member_types(handlers, group).await;
            }
        }
        if self.include_authorized_operations {
            let permissions = handlers.permissions();
            for group in groups.iter_mut().filter(|group| group.error_code == NONE) {
                let resource = (m::ResourceKind::Group, group.group_id.as_str());
                group.authorized_operations = authorized_operations(&permissions, resource);
            }
        }
        ConsumerGroupDescribeResponse {
            groups,
            ..ConsumerGroupDescribeResponse::default()
        }
    }
}

/// Highwater's own description lacks the protocols of members. They stay unknown if the coordinator has moved meanwhile.
async fn add_member_types(handlers: &Handlers, group: &mut DescribedGroup) {
    if group.members.is_empty() {
        return;
    }
    let request = GroupRequest::ClassicMembers(group.group_id.clone());
    let reply = handlers.ask_group(&group.group_id, request, Duration::ZERO);
    let Ok(GroupReply::ClassicMembers(classic)) = reply.await else {
        return;
    };
    for member in &mut group.members {
        member.member_type = match classic.contains(&member.member_id) {
            true => CLASSIC_TYPE,
            false => CONSUMER_TYPE,
        };
    }
}

/// The approximate memory of a description, in bytes.
fn bytes_of(group: &DescribedGroup) -> usize {
    let members = group.members.iter().map(|member| {
        let names = member.subscribed_topic_names.iter();
        let names: usize = names.map(|name| 24 + name.len()).sum();
        let topics = member.assignment.topic_partitions.iter();
        let topics = topics.chain(&member.target_assignment.topic_partitions);
        let topics = topics.map(|topic| 64 + topic.topic_name.len() + 4 * topic.partitions.len());
        500 + names + topics.sum::<usize>()
    });
    let message = group.error_message.as_ref().map_or(0, String::len);
    size_of::<DescribedGroup>() + message + members.sum::<usize>()
}

fn failed(group_id: String, error_code: i16, error_message: Option<String>) -> DescribedGroup {
    DescribedGroup {
        error_code,
        error_message,
        group_id,
        ..DescribedGroup::default()
    }
}

fn described_group(cluster: &Cluster, group: m::GroupDescription) -> DescribedGroup {
    let members = group.members.into_iter().map(|member| {
        let names = member.subscription.topics.iter();
        Member {
            member_id: member.member_id,
            instance_id: member.instance_id,
            rack_id: member.rack,
            member_epoch: epoch_number(member.epoch),
            client_id: member.client_name,
            client_host: member.client_host,
            subscribed_topic_names: names.map(|name| name.as_str().to_owned()).collect(),
            subscribed_topic_regex: Some(member.subscription.pattern.unwrap_or_default()),
            assignment: described_assignment(cluster, &member.assigned),
            target_assignment: described_assignment(cluster, &member.target),
            member_type: UNKNOWN_TYPE,
        }
    });
    DescribedGroup {
        error_code: NONE,
        group_id: group.group_id,
        group_state: state_of_consumers(group.state).to_owned(),
        group_epoch: epoch_number(group.epoch),
        assignment_epoch: epoch_number(group.assignment_epoch),
        assignor_name: group.assignor,
        members: members.collect(),
        ..DescribedGroup::default()
    }
}
