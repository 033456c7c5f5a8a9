//! The frames of consumer groups, and of the brokers that coordinate them.

use highwater_protocol::codec::ApiVersion;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{
    GroupEpoch, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicName,
};
use highwater_protocol::messages::*;

use super::cluster_messages::{endpoint, partitions};
use super::messages::{check, check_in, message, text, topic_id};

fn topics() -> Vec<TopicName> {
    vec![TopicName::new("orders").unwrap()]
}

pub(crate) fn result(
    partition: u32,
    error: ErrorCode,
    message: Option<String>,
) -> GroupPartitionResult {
    GroupPartitionResult {
        partition: PartitionId::new(partition),
        error,
        message,
    }
}

#[test]
fn find_coordinator_request_and_response_match_their_vectors() {
    let request = FindCoordinatorRequest {
        kind: CoordinatorKind::Group,
        ids: vec![text("billing"), text("shipping")],
    };
    let response = FindCoordinatorResponse {
        coordinators: vec![
            Coordinator {
                id: text("billing"),
                error: ErrorCode::None,
                message: None,
                broker: Some(endpoint(2, message("r2"))),
                epoch: LeaderEpoch::new(5),
            },
            Coordinator {
                id: text("shipping"),
                error: ErrorCode::CoordinatorUnavailable,
                message: message("try again"),
                broker: None,
                epoch: LeaderEpoch::ZERO,
            },
        ],
    };
    check(81, &request, &response);
}

#[test]
fn group_heartbeat_request_and_response_match_their_vectors() {
    let request = GroupHeartbeatRequest {
        group_id: text("billing"),
        member_id: text("m-1"),
        number: 1,
        intent: GroupIntent::Join,
        member_epoch: GroupEpoch::ZERO,
        instance_id: message("worker-1"),
        rack: message("r1"),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 300_000,
        subscription: Some(GroupSubscription {
            topics: topics(),
            pattern: message("orders-.*"),
            assignor: message("range"),
        }),
        owned: None,
        wait_ms_max: 10_000,
    };
    let response = GroupHeartbeatResponse {
        member_epoch: GroupEpoch::new(3),
        heartbeat_interval_ms: 5000,
        assignment: Some(partitions(&[0, 2])),
    };
    check(82, &request, &response);
}

#[test]
fn offset_commit_request_and_response_match_their_vectors() {
    let commit = |partition, offset, leader_epoch: Option<u32>, metadata| OffsetCommitPartition {
        partition: PartitionId::new(partition),
        offset: Offset::new(offset),
        leader_epoch: leader_epoch.map(LeaderEpoch::new),
        metadata,
    };
    let request = OffsetCommitRequest {
        group_id: text("billing"),
        member: Some(GroupMember {
            member_id: text("m-1"),
            member_epoch: GroupEpoch::new(3),
            number: 7,
        }),
        transaction: Some(CommitInTransaction {
            transactional_id: text("bills"),
            producer_id: ProducerId::new(4000),
            producer_epoch: ProducerEpoch::new(2),
        }),
        topics: vec![OffsetCommitTopic {
            topic_id: topic_id(),
            partitions: vec![
                commit(0, 4713, Some(3), None),
                commit(1, 17, None, message("note")),
            ],
        }],
    };
    let why = message("not the owner");
    let response = OffsetCommitResponse {
        topics: vec![GroupTopicResult {
            topic_id: topic_id(),
            partitions: vec![
                result(0, ErrorCode::None, None),
                result(1, ErrorCode::StaleMemberEpoch, why),
            ],
        }],
    };
    check(83, &request, &response);
}

#[test]
fn offset_fetch_request_and_response_match_their_vectors() {
    let group = |id, topics| OffsetFetchGroup {
        group_id: text(id),
        topics,
    };
    let billing = group("billing", Some(partitions(&[0, 1])));
    let request = OffsetFetchRequest {
        groups: vec![billing, group("shipping", None)],
        stable_only: true,
    };
    let committed = CommittedOffset {
        offset: Offset::new(4713),
        leader_epoch: Some(LeaderEpoch::new(3)),
        metadata: message("note"),
        committed_at: Timestamp::from_millis(1_700_000_000_000),
    };
    let fetched = |partition, error, committed| OffsetFetchPartition {
        partition: PartitionId::new(partition),
        error,
        committed,
    };
    let response = OffsetFetchResponse {
        groups: vec![
            OffsetFetchGroupResult {
                group_id: text("billing"),
                error: ErrorCode::None,
                message: None,
                topics: vec![OffsetFetchTopic {
                    topic_id: topic_id(),
                    partitions: vec![
                        fetched(0, ErrorCode::None, Some(committed)),
                        fetched(1, ErrorCode::UnstableOffset, None),
                    ],
                }],
            },
            OffsetFetchGroupResult {
                group_id: text("shipping"),
                error: ErrorCode::NotCoordinator,
                message: message("find it again"),
                topics: vec![],
            },
        ],
    };
    check(84, &request, &response);
}

#[test]
fn describe_groups_request_and_response_match_their_vectors() {
    let request = DescribeGroupsRequest {
        groups: vec![text("billing")],
    };
    let member = GroupMemberDescription {
        member_id: text("m-1"),
        instance_id: message("worker-1"),
        rack: None,
        client_name: text("example"),
        client_host: text("10.0.0.9"),
        epoch: GroupEpoch::new(4),
        subscription: GroupSubscription {
            topics: topics(),
            pattern: None,
            assignor: None,
        },
        assigned: partitions(&[0]),
        target: partitions(&[0, 2]),
    };
    let response = DescribeGroupsResponse {
        groups: vec![GroupDescription {
            group_id: text("billing"),
            error: ErrorCode::None,
            message: None,
            engine: GroupEngine::Consumer,
            state: GroupState::Reconciling,
            epoch: GroupEpoch::new(4),
            assignment_epoch: GroupEpoch::new(4),
            assignor: text("uniform"),
            members: vec![member],
        }],
    };
    check(85, &request, &response);
}

#[test]
fn list_groups_request_and_response_match_their_vectors() {
    let request = ListGroupsRequest {
        states: vec![GroupState::Reconciling, GroupState::Stable],
    };
    let mut response = ListGroupsResponse {
        groups: vec![ListedGroup {
            group_id: text("billing"),
            engine: GroupEngine::Classic,
            state: GroupState::Stable,
            members: 2,
            protocol_type: String::new(),
        }],
        loading: 1,
    };
    check(86, &request, &response);
    response.groups[0].protocol_type = text("connect");
    check_in(ApiVersion(2), 86, &request, &response);
}

#[test]
fn delete_groups_request_and_response_match_their_vectors() {
    let request = DeleteGroupsRequest {
        groups: vec![text("billing"), text("shipping")],
    };
    let deleted = |group: &str, error, message| DeletedGroup {
        group_id: text(group),
        error,
        message,
    };
    let why = message("it has members");
    let response = DeleteGroupsResponse {
        groups: vec![
            deleted("billing", ErrorCode::None, None),
            deleted("shipping", ErrorCode::GroupNotEmpty, why),
        ],
    };
    check(87, &request, &response);
}

#[test]
fn offset_delete_request_and_response_match_their_vectors() {
    let request = OffsetDeleteRequest {
        group_id: text("billing"),
        topics: partitions(&[1]),
    };
    let why = message("members subscribe");
    let response = OffsetDeleteResponse {
        topics: vec![GroupTopicResult {
            topic_id: topic_id(),
            partitions: vec![result(1, ErrorCode::GroupSubscribed, why)],
        }],
    };
    check(88, &request, &response);
}

#[test]
fn create_internal_topic_request_and_response_match_their_vectors() {
    let request = CreateInternalTopicRequest {
        kind: CoordinatorKind::Group,
    };
    let response = CreateInternalTopicResponse { partitions: 16 };
    check(89, &request, &response);
}
