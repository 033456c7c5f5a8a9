//! Groups, as clients and tools of Kafka see them.

use bytes::Bytes;
use highwater_kafka::error::codes::*;
use highwater_kafka::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use highwater_kafka::messages::describe_groups::DescribeGroupsRequest;
use highwater_kafka::messages::heartbeat::HeartbeatRequest;
use highwater_kafka::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use highwater_kafka::messages::list_groups::ListGroupsRequest;
use highwater_kafka::messages::offset_commit::*;
use highwater_kafka::messages::offset_delete::*;
use highwater_kafka::messages::offset_fetch::*;
use highwater_kafka::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{PartitionId, TopicId};
use highwater_protocol::messages as m;
use highwater_tests::embedded::start_broker;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::RawClient;
use highwater_tests::requests::commit_request;
use highwater_tests::waiting::until;

use super::transactions::{end, offset_commit};
use super::{
    TOPIC, connected, create, first_heartbeat, init_transactions, with_coordinator, with_topic,
};

const GROUP: &str = "billing";

/// A commit without a member.
pub(super) fn simple_commit(offset: i64) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        topics: vec![OffsetCommitRequestTopic {
            name: TOPIC.to_owned(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset: offset,
                ..OffsetCommitRequestPartition::default()
            }],
            ..OffsetCommitRequestTopic::default()
        }],
        ..OffsetCommitRequest::default()
    }
}

/// Asks for the offsets of the group in the way of the versions before 8.
pub(super) fn old_offset_fetch(partition_indexes: Vec<i32>) -> OffsetFetchRequest {
    OffsetFetchRequest {
        group_id: GROUP.to_owned(),
        topics: Some(vec![OffsetFetchRequestTopic {
            name: TOPIC.to_owned(),
            partition_indexes,
        }]),
        ..OffsetFetchRequest::default()
    }
}

fn commit(client: &mut KafkaConnection, offset: i64) -> i16 {
    let request = simple_commit(offset);
    with_coordinator(client, |client| {
        client.ask(&request, 9).topics[0].partitions[0].error_code
    })
}

fn describing(groups: &[&str]) -> DescribeGroupsRequest {
    DescribeGroupsRequest {
        groups: groups.iter().map(|id| (*id).to_owned()).collect(),
        ..DescribeGroupsRequest::default()
    }
}

/// The first request of a classic member with one protocol.
fn classic_join(
    group: &str,
    timeout_ms: i32,
    (protocol_type, protocol): (&str, &str),
    metadata: &'static [u8],
) -> JoinGroupRequest {
    let (name, metadata) = (protocol.to_owned(), Bytes::from_static(metadata));
    JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: timeout_ms,
        rebalance_timeout_ms: timeout_ms,
        protocol_type: protocol_type.to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name, metadata }],
        ..JoinGroupRequest::default()
    }
}

fn committed(client: &mut KafkaConnection) -> i64 {
    let request = OffsetFetchRequest {
        groups: vec![OffsetFetchRequestGroup {
            group_id: GROUP.to_owned(),
            topics: Some(vec![OffsetFetchRequestTopics {
                name: TOPIC.to_owned(),
                partition_indexes: vec![0],
                ..OffsetFetchRequestTopics::default()
            }]),
            ..OffsetFetchRequestGroup::default()
        }],
        ..OffsetFetchRequest::default()
    };
    let found = client.ask(&request, 9);
    let partition = &found.groups[0].topics[0].partitions[0];
    assert_eq!(partition.error_code, NONE);
    partition.committed_offset
}

/// A coordinator may learn of a new topic later than a consumer, and Java's consumer does not survive an error then.
#[tokio::test]
async fn offset_fetch_for_an_unknown_topic_returns_no_offset_and_no_error() {
    let (broker, mut client) = connected().await;
    let describe = describing(&[GROUP]);
    with_coordinator(&mut client, |client| {
        client.ask(&describe, 5).groups[0].error_code
    });
    assert_eq!(committed(&mut client), -1);
    broker.shutdown().await.unwrap();
}

/// Java's consumer tells the application what is wrong with its pattern only if it gets this code.
#[tokio::test]
async fn a_malformed_subscription_regex_gets_invalid_regular_expression() {
    let (broker, mut client) = connected().await;
    let mut join = |pattern: &str| {
        let mut request = first_heartbeat(GROUP, "a", 10_000);
        request.subscribed_topic_regex = Some(pattern.to_owned());
        with_coordinator(&mut client, |client| client.ask(&request, 1).error_code)
    };
    assert_eq!(join("orders-("), INVALID_REGULAR_EXPRESSION);
    assert_eq!(join("orders-.*"), NONE);
    broker.shutdown().await.unwrap();
}

/// KafkaJS commits that it has no position when its last one is out of range, and then asks for the offset. A response
/// of 0 may be out of range as well. It takes -2 for the start of the log, and -1 for its end.
#[tokio::test]
async fn offset_fetch_returns_a_negative_committed_offset_unchanged() {
    let (broker, mut client, _) = with_topic().await;
    for no_position in [-1, -2] {
        assert_eq!(commit(&mut client, 5), NONE);
        assert_eq!(committed(&mut client), 5);
        assert_eq!(commit(&mut client, no_position), NONE);
        assert_eq!(committed(&mut client), no_position);
    }
    let producer = init_transactions(&mut client, "copy");
    let in_transaction = offset_commit(producer, -1);
    // Version 5 adds the group to the transaction by itself.
    let pending = client.ask(&in_transaction, 5);
    assert_eq!(pending.topics[0].partitions[0].error_code, NONE);
    assert_eq!(committed(&mut client), -2);
    assert_eq!(end(&mut client, producer, true, 5), NONE);
    until("the transaction's offset counts", || {
        committed(&mut client) == -1
    });
    broker.shutdown().await.unwrap();
}

/// Java's tools give up at a group of Connect workers that has the type of consumers. A group with only offsets is not
/// dead.
#[tokio::test]
async fn list_groups_reports_the_protocol_type_of_each_group() {
    let (broker, mut client, _) = with_topic().await;
    assert_eq!(commit(&mut client, 5), NONE);
    let join = classic_join("workers", 10_000, ("connect", "sessioned"), b"x");
    assert_eq!(client.ask(&join, 3).error_code, NONE);
    let listed = client.ask(&ListGroupsRequest::default(), 5).groups;
    let listed = listed.iter().map(|group| {
        let id = group.group_id.as_str();
        (id, &*group.protocol_type, &*group.group_type)
    });
    let expected = [(GROUP, "", "classic"), ("workers", "connect", "classic")];
    assert_eq!(listed.collect::<Vec<_>>(), expected);
    let request = describing(&[GROUP, "unknown"]);
    let described = client.ask(&request, 5).groups;
    let groups = described.iter();
    let states = groups.map(|group| (group.error_code, &*group.group_state));
    let states: Vec<_> = states.collect();
    assert_eq!(states, [(NONE, "Empty"), (NONE, "Dead")]);
    broker.shutdown().await.unwrap();
}

/// A small request must not collect hundreds of megabytes of groups.
#[tokio::test]
async fn list_groups_is_refused_if_the_response_would_be_too_large() {
    const GROUPS: usize = 50_000;
    const AT_ONCE: usize = 500;
    // A list may take half of the bytes in flight.
    let started = start_broker(|config| {
        config.network.frame_bytes_max = 16 << 20;
        config.network.connection_in_flight_bytes_max = 32 << 20;
        config.network.in_flight_bytes_max = Some(32 << 20);
    });
    let broker = started.await.unwrap();
    let mut client = KafkaConnection::open(broker.kafka_address());
    let topic_id = TopicId::from_bytes(create(&mut client).into_bytes());
    assert_eq!(commit(&mut client, 5), NONE);
    // Highwater's own protocol decides on many requests at once.
    let mut many = RawClient::hello(broker.address());
    let commit = |number: usize| commit_request(&format!("{number:0>255}"), topic_id, 0);
    for first in (0..GROUPS).step_by(AT_ONCE) {
        // A coordinator that a busy disk has stalled asks its clients to try again.
        until("the coordinator takes the commits", || {
            for number in first..first + AT_ONCE {
                many.send(&commit(number));
            }
            let mut is_done = true;
            for _ in 0..AT_ONCE {
                match many.any_response::<m::OffsetCommitRequest>() {
                    Ok(done) => assert_eq!(done.topics[0].partitions[0].error, ErrorCode::None),
                    Err(refused) => {
                        assert!(refused.code.is_retriable(), "{refused:?}");
                        is_done = false;
                    }
                }
            }
            is_done
        });
    }
    let mut request = ListGroupsRequest::default();
    assert_eq!(client.ask(&request, 5).error_code, INVALID_REQUEST);
    request.states_filter = vec!["stable".to_owned()];
    let listed = client.ask(&request, 5);
    assert_eq!((listed.error_code, listed.groups.len()), (NONE, 0));
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_native_describe_groups_api_shows_the_assignments_of_classic_protocol_members() {
    let (broker, mut client, _) = with_topic().await;
    let join = classic_join(GROUP, 30_000, ("consumer", "range"), b"");
    let mut sync = SyncGroupRequest {
        group_id: GROUP.to_owned(),
        ..SyncGroupRequest::default()
    };
    with_coordinator(&mut client, |client| {
        let joined = client.ask(&join, 3);
        (sync.member_id, sync.generation_id) = (joined.member_id, joined.generation_id);
        joined.error_code
    });
    // Partitions 0 and 9 of the topic, which has only the first.
    let assignment = b"\0\x03\0\0\0\x01\0\x06orders\0\0\0\x02\0\0\0\0\0\0\0\x09";
    sync.assignments.push(SyncGroupRequestAssignment {
        member_id: sync.member_id.clone(),
        assignment: Bytes::from_static(assignment),
    });
    assert_eq!(client.ask(&sync, 3).error_code, NONE);
    let groups = vec![GROUP.to_owned()];
    let described = RawClient::hello(broker.address()).call(&m::DescribeGroupsRequest { groups });
    let member = described.unwrap().groups[0].members.remove(0);
    assert_eq!(member.assigned[0].partitions, [PartitionId::ZERO]);
    broker.shutdown().await.unwrap();
}

/// The first request of a classic consumer that reads only the topic `other`.
fn joining() -> JoinGroupRequest {
    let subscription = b"\0\0\0\0\0\x01\0\x05other\0\0\0\0";
    classic_join(GROUP, 60_000, ("consumer", "range"), subscription)
}

#[tokio::test]
async fn offset_delete_succeeds_for_a_topic_that_an_active_classic_group_does_not_consume() {
    let (broker, mut client, _) = with_topic().await;
    assert_eq!(commit(&mut client, 5), NONE);
    assert_eq!(client.ask(&joining(), 3).error_code, NONE);
    let (group_id, topics) = (GROUP.to_owned(), Vec::new());
    let own = m::OffsetDeleteRequest { group_id, topics };
    let answered = RawClient::hello(broker.address()).call(&own).unwrap();
    assert!(answered.topics.is_empty());
    assert_eq!(committed(&mut client), 5);
    let name = TOPIC.to_owned();
    let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
    let request = OffsetDeleteRequest {
        group_id: GROUP.to_owned(),
        topics: vec![OffsetDeleteRequestTopic { name, partitions }],
    };
    let deleted = client.ask(&request, 0);
    assert_eq!(deleted.error_code, NONE);
    assert_eq!(deleted.topics[0].partitions[0].error_code, NONE);
    assert_eq!(committed(&mut client), -1);
    broker.shutdown().await.unwrap();
}

/// Admin clients ask for a group of KIP-848 first, and for a classic one if there is none.
#[tokio::test]
async fn a_group_with_only_committed_offsets_is_described_as_an_empty_classic_group() {
    let (broker, mut client, _) = with_topic().await;
    assert_eq!(commit(&mut client, 5), NONE);
    let modern = ConsumerGroupDescribeRequest {
        group_ids: vec![GROUP.to_owned()],
        ..ConsumerGroupDescribeRequest::default()
    };
    for version in [0, 1] {
        let described = client.ask(&modern, version);
        assert_eq!(described.groups[0].error_code, GROUP_ID_NOT_FOUND);
    }
    let classic = describing(&[GROUP]);
    let group = client.ask(&classic, 5).groups.remove(0);
    assert_eq!((&*group.group_state, &*group.protocol_type), ("Empty", ""));

    let mut join = first_heartbeat(GROUP, "a", 10_000);
    join.subscribed_topic_names = Some(vec![TOPIC.to_owned()]);
    assert_eq!(client.ask(&join, 1).error_code, NONE);
    let group = client.ask(&modern, 1).groups.remove(0);
    assert_eq!(group.error_code, NONE);
    assert_eq!(group.members[0].subscribed_topic_regex.as_deref(), Some(""));
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_id_of_a_static_member_begins_with_its_instance_id() {
    let (broker, mut client) = connected().await;
    let mut join = joining();
    join.group_instance_id = Some("pod-7".to_owned());
    let mut member_id = String::new();
    let code = with_coordinator(&mut client, |client| {
        let joined = client.ask(&join, 5);
        member_id = joined.member_id;
        joined.error_code
    });
    assert_eq!(code, NONE);
    assert!(member_id.starts_with("pod-7-"), "{member_id}");
    broker.shutdown().await.unwrap();
}

/// kafka_exporter knows only DescribeGroups.
#[tokio::test]
async fn members_of_a_consumer_group_are_described_like_classic_ones() {
    let (broker, mut client, _) = with_topic().await;
    let mut join = first_heartbeat(GROUP, "a", 10_000);
    join.subscribed_topic_names = Some(vec![TOPIC.to_owned()]);
    let code = with_coordinator(&mut client, |client| client.ask(&join, 1).error_code);
    assert_eq!(code, NONE);
    for version in [0, 5] {
        let group = client.ask(&describing(&[GROUP]), version).groups.remove(0);
        let shown = (
            &*group.group_state,
            &*group.protocol_type,
            &*group.protocol_data,
        );
        assert_eq!(shown, ("Stable", "consumer", "uniform"));
        let [member] = &group.members[..] else {
            panic!("{group:?}");
        };
        assert_eq!(member.member_id, "a");
        let subscription = b"\0\0\0\0\0\x01\0\x06orders\0\0\0\0";
        assert_eq!(member.member_metadata, Bytes::from_static(subscription));
        let assignment = b"\0\0\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0\0\0\0\0";
        assert_eq!(member.member_assignment, Bytes::from_static(assignment));
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_classic_group_shows_its_protocol_once_a_member_has_synced_under_its_own_names() {
    let (broker, mut client, _) = with_topic().await;
    let shown = |client: &mut KafkaConnection| {
        let group = client.ask(&describing(&[GROUP]), 5).groups.remove(0);
        [group.group_state, group.protocol_type, group.protocol_data]
    };
    let mut join = joining();
    let invited = with_coordinator(&mut client, |client| {
        let invited = client.ask(&joining(), 5);
        join.member_id = invited.member_id;
        invited.error_code
    });
    assert_eq!(invited, MEMBER_ID_REQUIRED);
    assert_eq!(shown(&mut client), ["Empty", "", ""]);
    assert_eq!(client.ask(&join, 5).generation_id, 1);
    assert_eq!(shown(&mut client), ["CompletingRebalance", "consumer", ""]);

    let text = |text: Option<&str>| text.map(str::to_owned);
    for (protocol, instance, expected) in [
        (None, None, INCONSISTENT_GROUP_PROTOCOL),
        (Some("range"), Some("other"), UNKNOWN_MEMBER_ID),
        (Some("range"), None, NONE),
    ] {
        let sync = SyncGroupRequest {
            group_id: GROUP.to_owned(),
            generation_id: 1,
            member_id: join.member_id.clone(),
            group_instance_id: text(instance),
            protocol_type: text(Some("consumer")),
            protocol_name: text(protocol),
            assignments: Vec::new(),
        };
        assert_eq!(client.ask(&sync, 5).error_code, expected);
    }
    assert_eq!(shown(&mut client), ["Stable", "consumer", "range"]);

    let mut commit = simple_commit(5);
    commit.generation_id_or_member_epoch = 1;
    commit.member_id.clone_from(&join.member_id);
    commit.group_instance_id = text(Some("other"));
    let committed = client.ask(&commit, 9);
    let beat = HeartbeatRequest {
        group_id: GROUP.to_owned(),
        generation_id: 1,
        member_id: join.member_id,
        group_instance_id: text(Some("other")),
    };
    let codes = [
        committed.topics[0].partitions[0].error_code,
        client.ask(&beat, 4).error_code,
    ];
    assert_eq!(codes, [UNKNOWN_MEMBER_ID; 2]);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn offset_delete_names_no_partitions_beside_an_error_of_the_group() {
    let (broker, mut client, _) = with_topic().await;
    assert_eq!(commit(&mut client, 5), NONE);
    let name = TOPIC.to_owned();
    let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
    let request = OffsetDeleteRequest {
        group_id: "unknown".to_owned(),
        topics: vec![OffsetDeleteRequestTopic { name, partitions }],
    };
    let code = with_coordinator(&mut client, |client| {
        let deleted = client.ask(&request, 0);
        assert!(deleted.topics.is_empty());
        deleted.error_code
    });
    assert_eq!(code, GROUP_ID_NOT_FOUND);
    broker.shutdown().await.unwrap();
}
