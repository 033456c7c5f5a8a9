//! What Kafka's clients learn about rules.

use highwater_kafka::api::read_response;
use highwater_kafka::messages as k;
use highwater_protocol::messages::AclOperation::{
    All, AlterConfigs, Create, Delete, Describe, Read,
};
use highwater_protocol::messages::ResourceKind::{Cluster, Group, Topic};

use super::*;
use crate::kafka::test_client::{frame_in, send_frame};
use crate::telemetry::metrics::Scrape;

/// Stands for authorized operations that a response does not tell.
const UNTOLD: i32 = i32::MIN;

async fn ask_in<R: highwater_kafka::api::Request>(
    world: &World,
    caller: Caller,
    version: i16,
    request: &R,
) -> R::Response {
    let frame = frame_in(version, request);
    let reply = send_frame(world.shared(), peer(caller, None), frame);
    let response = awaited(reply).await;
    read_response::<R>(response, version, 1000).unwrap().1
}

/// Version 0 has no patterns, so its clients would take a prefix for a name.
#[tokio::test]
async fn version_0_of_the_acl_apis_ignores_prefixed_acls() {
    let prefix = Acl::allow("User:alice", Read, Topic, "or").prefixed();
    let world = World::with_rules(vec![prefix.clone()]).await;
    let creations = vec![k::create_acls::AclCreation {
        resource_type: 2,
        resource_name: "orders".to_owned(),
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    }];
    let request = k::create_acls::CreateAclsRequest { creations };
    let created = ask_in(&world, administrator(), 0, &request).await;
    assert_eq!(created.results[0].error_code, 0);

    let all = k::describe_acls::DescribeAclsRequest {
        resource_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let listed = ask_in(&world, administrator(), 0, &all).await.resources;
    let names: Vec<_> = listed.iter().map(|one| &*one.resource_name).collect();
    assert_eq!(names, ["orders"]);

    let filters = vec![k::delete_acls::DeleteAclsFilter {
        resource_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    }];
    let request = k::delete_acls::DeleteAclsRequest { filters };
    let deleted = ask_in(&world, administrator(), 0, &request).await;
    assert_eq!(deleted.filter_results[0].matching_acls.len(), 1);
    let image = world.shared().cluster.metadata.image();
    let stored: Vec<_> = image.security().acls().iter().collect();
    assert_eq!(stored, [prefix]);
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn create_topics_returns_no_configs_without_the_describe_configs_permission() {
    let world = World::with_rules(vec![Acl::allow("User:alice", Create, Topic, "*")]).await;
    for (caller, name, code) in [(user("alice"), "hers", 29), (administrator(), "other", 0)] {
        let request = k::create_topics::CreateTopicsRequest {
            topics: vec![k::create_topics::CreatableTopic {
                name: name.to_owned(),
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            }],
            ..Default::default()
        };
        let created = ask_in(&world, caller, 7, &request).await.topics.remove(0);
        assert_eq!(
            (created.error_code, created.topic_config_error_code),
            (0, code)
        );
        assert_eq!(created.configs.unwrap().is_empty(), code != 0);
    }
    world.broker.shutdown().await.unwrap();
}

/// The operations with these numbers of Kafka's.
fn bits(numbers: &[u8]) -> i32 {
    numbers.iter().map(|number| 1_i32 << number).sum()
}

fn metadata(is_requested: bool) -> k::metadata::MetadataRequest {
    k::metadata::MetadataRequest {
        include_cluster_authorized_operations: is_requested,
        include_topic_authorized_operations: is_requested,
        ..super::kafka::metadata(PRESENT.topic, false)
    }
}

/// The authorized operations on the cluster, the topic and the group. Two APIs tell those on the cluster, and two those on groups.
async fn operations(world: &World, name: &str, is_requested: bool) -> [i32; 3] {
    let described = ask_in(world, user(name), 10, &metadata(is_requested)).await;
    let request = k::describe_cluster::DescribeClusterRequest {
        include_cluster_authorized_operations: is_requested,
        ..Default::default()
    };
    let cluster = ask_in(world, user(name), 0, &request).await;
    let cluster = cluster.cluster_authorized_operations;
    assert_eq!(described.cluster_authorized_operations, cluster, "{name}");

    // Version 5 has no error for a group that is not a classic one.
    let request = k::describe_groups::DescribeGroupsRequest {
        groups: vec![PRESENT.group.to_owned()],
        include_authorized_operations: is_requested,
    };
    let classic = ask_in(world, user(name), 5, &request).await;
    let request = k::consumer_group_describe::ConsumerGroupDescribeRequest {
        group_ids: vec![PRESENT.group.to_owned()],
        include_authorized_operations: is_requested,
    };
    let consumer = ask_in(world, user(name), 0, &request).await;
    let group = consumer.groups[0].authorized_operations;
    assert_eq!(classic.groups[0].authorized_operations, group, "{name}");
    let topic = described.topics[0].topic_authorized_operations;
    [cluster, topic, group]
}

/// ConsumerGroupDescribe finds only groups that have had a member.
async fn with_member(mode: SecurityMode) -> World {
    let world = World::start(mode, |_| {}).await;
    let join = k::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
        group_id: PRESENT.group.to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![PRESENT.topic.to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let joined = ask_in(&world, administrator(), 1, &join).await;
    assert_eq!(joined.error_code, 0, "{joined:?}");
    world
}

#[tokio::test]
async fn classic_join_group_on_a_consumer_group_requires_describe_on_its_topics() {
    let world = with_member(SecurityMode::On).await;
    world.allow("User:alice", Read, Group, "*").await;
    let join = k::join_group::JoinGroupRequest {
        group_id: PRESENT.group.to_owned(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![k::join_group::JoinGroupRequestProtocol {
            name: "range".to_owned(),
            metadata: Bytes::from_static(b"\0\0\0\0\0\x01\0\x0dpresent-topic\0\0\0\0"),
        }],
        ..Default::default()
    };
    let describe = k::consumer_group_describe::ConsumerGroupDescribeRequest {
        group_ids: vec![PRESENT.group.to_owned()],
        ..Default::default()
    };
    for (code, expected) in [(29, vec![1]), (0, vec![0, 1])] {
        let joined = ask_in(&world, user("alice"), 3, &join).await;
        assert_eq!(joined.error_code, code);
        let described = ask_in(&world, administrator(), 1, &describe).await;
        let members = described.groups[0].members.iter();
        let mut types: Vec<i8> = members.map(|member| member.member_type).collect();
        types.sort_unstable();
        assert_eq!(types, expected);
        if code != 0 {
            world
                .allow("User:alice", Describe, Topic, PRESENT.topic)
                .await;
        }
    }
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn describe_groups_hides_a_consumer_group_and_its_topics_without_the_permissions() {
    let world = with_member(SecurityMode::On).await;
    let request = k::describe_groups::DescribeGroupsRequest {
        groups: vec![PRESENT.group.to_owned()],
        include_authorized_operations: false,
    };
    // The error, the number of members, and how often the topic is named.
    let seen = async || {
        let described = ask_in(&world, user("alice"), 5, &request).await;
        let named = format!("{described:?}").matches(PRESENT.topic).count();
        let group = &described.groups[0];
        (group.error_code, group.members.len(), named)
    };
    assert_eq!(seen().await, (30, 0, 0));
    world
        .allow("User:alice", Describe, Group, PRESENT.group)
        .await;
    assert_eq!(seen().await, (0, 1, 0));
    world
        .allow("User:alice", Describe, Topic, PRESENT.topic)
        .await;
    assert_eq!(seen().await, (0, 1, 2));
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn authorized_operations_lists_everything_with_security_off_or_permissive() {
    for mode in [SecurityMode::Off, SecurityMode::Permissive] {
        let world = with_member(mode).await;
        let all = [
            bits(&[5, 7, 8, 9, 10, 11, 12]),
            bits(&[3, 4, 5, 6, 7, 8, 10, 11]),
            bits(&[3, 6, 8]),
        ];
        assert_eq!(operations(&world, "alice", true).await, all);
        assert_eq!(operations(&world, "alice", false).await, [UNTOLD; 3]);
        world.broker.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn authorized_operations_follow_the_acls_and_do_not_count_as_denials() {
    let world = with_member(SecurityMode::On).await;
    world
        .add(vec![
            Acl::allow("User:alice", Describe, Cluster, "*"),
            Acl::allow("User:alice", Read, Topic, "present").prefixed(),
            Acl::allow("User:alice", AlterConfigs, Topic, PRESENT.topic),
            Acl::allow("User:alice", All, Group, "*"),
            Acl::allow("User:alice", Delete, Group, PRESENT.group).denying(),
            Acl::allow("User:bob", Create, Cluster, "*"),
        ])
        .await;
    let has_refused = || {
        let metrics = world.shared().metrics.render(Scrape::default());
        metrics.contains("highwater_authorization_refused_total{")
    };
    let expected = [bits(&[8]), bits(&[3, 8, 10, 11]), bits(&[3, 8])];
    assert_eq!(operations(&world, "alice", true).await, expected);
    assert!(!has_refused());

    // He may describe none of them.
    assert_eq!(operations(&world, "bob", true).await, [0, UNTOLD, UNTOLD]);
    assert!(has_refused());
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn acl_apis_return_security_disabled_when_security_is_off() {
    for (mode, code) in [(SecurityMode::Off, 54), (SecurityMode::Permissive, 0)] {
        let world = World::start(mode, |_| {}).await;
        let creations = vec![k::create_acls::AclCreation {
            resource_type: 2,
            resource_name: "orders".to_owned(),
            resource_pattern_type: 3,
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation: 3,
            permission_type: 3,
        }];
        let create = k::create_acls::CreateAclsRequest { creations };
        let describe = k::describe_acls::DescribeAclsRequest::default();
        let filters = vec![k::delete_acls::DeleteAclsFilter::default()];
        let delete = k::delete_acls::DeleteAclsRequest { filters };
        for version in 0..=3 {
            let created = ask_in(&world, administrator(), version, &create).await;
            let listed = ask_in(&world, administrator(), version, &describe).await;
            let deleted = ask_in(&world, administrator(), version, &delete).await;
            assert_eq!(created.results[0].error_code, code);
            assert_eq!(listed.error_code, code);
            assert_eq!(deleted.filter_results[0].error_code, code);
        }
    }
}

/// Version 1 of OffsetFetch has no error of the whole group.
#[tokio::test]
async fn the_denial_of_a_group_has_no_state_and_from_version_2_on_no_offsets() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let offsets = k::offset_fetch::OffsetFetchRequest {
        group_id: PRESENT.group.to_owned(),
        topics: Some(vec![k::offset_fetch::OffsetFetchRequestTopic {
            name: PRESENT.topic.to_owned(),
            partition_indexes: vec![0],
        }]),
        ..Default::default()
    };
    for (version, topics) in [(1, 1), (2, 0), (7, 0)] {
        let found = ask_in(&world, user("no-rule"), version, &offsets).await;
        assert_eq!(found.topics.len(), topics, "{found:?}");
    }
    let describe = k::describe_groups::DescribeGroupsRequest {
        groups: vec![offsets.group_id],
        ..Default::default()
    };
    let described = ask_in(&world, user("no-rule"), 5, &describe).await;
    let group = &described.groups[0];
    assert_eq!((group.error_code, &*group.group_state), (30, ""));
    world.broker.shutdown().await.unwrap();
}
