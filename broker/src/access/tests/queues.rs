//! Permissions that depend on what a queue reads.

use highwater_kafka::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use highwater_kafka::messages::list_config_resources::ListConfigResourcesRequest;
use highwater_kafka::messages::list_groups::ListGroupsRequest;
use highwater_protocol::codec::Reserved;
use highwater_protocol::ids::TopicName;
use highwater_protocol::messages::AclOperation::{
    AlterConfigs, Describe, DescribeConfigs, Read, Write,
};
use highwater_protocol::messages::ResourceKind::{Cluster, Group, Topic};

use super::kafka::{ask_kafka, only};
use super::native::queue_setting;
use super::*;
use crate::api::test_requests::create_topic;

const ANN: &str = "User:ann";

/// With the queue `jobs`, which reads the topic.
async fn with_queue() -> World {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let create = m::AlterQueueRequest {
        add_topics: vec![TopicName::new(PRESENT.topic).unwrap()],
        ..m::AlterQueueRequest::new("jobs", m::QueueAction::Create)
    };
    world.insist(&create).await;
    world
}

#[tokio::test]
async fn setting_a_dead_letter_topic_requires_write_on_it_and_read_on_the_source_topics() {
    let world = with_queue().await;
    let request = queue_setting("jobs", "dead.letters", "loot");
    let mut of_kafka = IncrementalAlterConfigsRequest::default();
    let group = only(&mut of_kafka.resources);
    (group.resource_type, group.resource_name) = (32, "jobs".to_owned());
    let config = only(&mut group.configs);
    config.name = "errors.deadletterqueue.topic.name".to_owned();
    config.value = Some("loot".to_owned());
    let forwarded =
        async || ask_kafka(&world, user("ann"), &of_kafka).await.responses[0].error_code;
    for (operation, kind, name) in [
        (AlterConfigs, Group, "jobs"),
        (Write, Topic, "loot"),
        (Read, Topic, PRESENT.topic),
    ] {
        let before = world.state();
        let (code, message) = ask(world.shared(), user("ann"), &request)
            .await
            .unwrap_err();
        assert_eq!(code, ErrorCode::NotAuthorized);
        assert!(
            message.contains(&format!("may not {operation:?}")),
            "{message}"
        );
        assert_eq!(forwarded().await, if kind == Group { 30 } else { 29 });
        assert!(world.state() == before);
        world.allow(ANN, operation, kind, name).await;
    }
    ask(world.shared(), user("ann"), &request).await.unwrap();
    assert_eq!(forwarded().await, 0);

    world.allow("User:bob", AlterConfigs, Group, "jobs").await;
    let copy = queue_setting("jobs", "dead.letters.copy", "on");
    let (code, _) = ask(world.shared(), user("bob"), &copy).await.unwrap_err();
    assert_eq!(code, ErrorCode::NotAuthorized);
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_reader_of_the_dead_letters_changes_settings_only_if_it_may_read_the_jobs() {
    let world = with_queue().await;
    world
        .insist(&queue_setting("jobs", "dead.letters", "loot"))
        .await;
    let request = queue_setting("jobs", "attempts", "1");
    let error = async || {
        let response = ask(world.shared(), user("ann"), &request).await;
        response.err().map(|(code, _)| code)
    };
    world.allow(ANN, AlterConfigs, Group, "jobs").await;
    assert_eq!(error().await, None);
    world.allow(ANN, Read, Topic, "loot").await;
    assert_eq!(error().await, Some(ErrorCode::NotAuthorized));
    world.allow(ANN, Read, Topic, PRESENT.topic).await;
    assert_eq!(error().await, None);
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn queues_and_their_topics_are_shown_only_to_callers_that_may_describe_them() {
    let world = with_queue().await;
    let list = m::ListQueuesRequest {
        with_reserved: true,
    };
    let describe = m::DescribeQueueRequest {
        queue: "jobs".to_owned(),
        pages_of: Vec::new(),
        with_handled: false,
    };
    let seen = async || {
        let listed = ask(world.shared(), user("ann"), &list).await.unwrap();
        let described = ask(world.shared(), user("ann"), &describe).await;
        (
            listed.queues.len(),
            described.ok().map(|queue| queue.topics.len()),
        )
    };
    assert_eq!(seen().await, (0, None));
    world.allow(ANN, Describe, Group, "jobs").await;
    assert_eq!(seen().await, (1, Some(0)));
    world.allow(ANN, Describe, Topic, PRESENT.topic).await;
    assert_eq!(seen().await, (1, Some(1)));
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_denial_hides_a_name_from_the_lists_of_a_user_with_permissions_on_the_cluster() {
    let world = with_queue().await;
    world.allow(ANN, Describe, Cluster, "*").await;
    world.allow(ANN, DescribeConfigs, Cluster, "*").await;
    let shown = async || {
        let groups = ask_kafka(&world, user("ann"), &ListGroupsRequest::default()).await;
        let all = ask_kafka(&world, user("ann"), &ListConfigResourcesRequest::default()).await;
        let (groups, all) = (format!("{groups:?}"), format!("{all:?}"));
        [
            groups.contains(PRESENT.group),
            groups.contains("jobs"),
            all.contains("jobs"),
            all.contains(PRESENT.topic),
        ]
    };
    eventually("all names are shown", async || shown().await == [true; 4]).await;
    let deny = |kind, name: &str| Acl::allow(ANN, Describe, kind, name).denying();
    world.add(vec![deny(Group, "jobs")]).await;
    assert_eq!(shown().await, [true, false, false, true]);
    let others = vec![deny(Group, PRESENT.group), deny(Topic, PRESENT.topic)];
    world.add(others).await;
    assert_eq!(shown().await, [false; 4]);
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn handled_letters_are_shown_only_to_callers_that_may_describe_their_topic() {
    let world = with_queue().await;
    let created = world.insist(&new_topics(&["dead"])).await;
    let at = highwater_protocol::group_record::TopicPartition {
        topic_id: created.topics[0].topic_id.unwrap(),
        partition: PartitionId::ZERO,
    };
    let mut marks = queue_setting("jobs", "dead.letters", "dead");
    marks.handled = m::HandledLetters::of(at, [Offset::new(3)]);
    world.insist(&marks).await;
    let describe = m::DescribeQueueRequest {
        queue: "jobs".to_owned(),
        pages_of: Vec::new(),
        with_handled: true,
    };
    let seen = async || ask(world.shared(), user("ann"), &describe).await.unwrap();
    world.allow(ANN, Describe, Group, "jobs").await;
    assert_eq!(seen().await.handled, Some(Vec::new()));
    world.allow(ANN, Describe, Topic, "dead").await;
    assert_eq!(seen().await.handled, Some(marks.handled));
    world.broker.shutdown().await.unwrap();
}

async fn is_allowed<R: Request>(world: &World, request: &R) -> bool {
    let error = ask(world.shared(), user("ann"), request).await.err();
    assert!(
        matches!(error, None | Some((ErrorCode::NotAuthorized, _))),
        "{error:?}"
    );
    error.is_none()
}

#[tokio::test]
async fn adding_a_topic_to_a_queue_needs_a_write_acl_on_the_dlq_if_records_are_copied_there() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let topics = vec![TopicName::new(PRESENT.topic).unwrap()];
    let beat = |epoch, topics| m::QueueHeartbeatRequest {
        queue: "jobs".to_owned(),
        member_id: "ann".to_owned(),
        epoch: highwater_protocol::ids::GroupEpoch::new(epoch),
        is_leaving: false,
        topics,
        rack: None,
    };
    let (joins, stays) = (beat(0, Some(topics.clone())), beat(1, None));
    let mut adds = m::AlterQueueRequest::new("jobs", m::QueueAction::Share);
    let mut removes = adds.clone();
    (adds.add_topics, removes.remove_topics) = (topics.clone(), topics);
    world.allow(ANN, Read, Group, "jobs").await;
    world.allow(ANN, Read, Topic, PRESENT.topic).await;
    world
        .insist(&queue_setting("jobs", "dead.letters", "loot"))
        .await;
    world
        .insist(&queue_setting("jobs", "dead.letters.copy", "off"))
        .await;
    assert!(is_allowed(&world, &joins).await, "nothing is copied");
    world
        .insist(&queue_setting("jobs", "dead.letters.copy", "on"))
        .await;
    assert!(is_allowed(&world, &joins).await, "the queue has the topic");
    world.insist(&removes).await;
    for may_write in [false, true] {
        if may_write {
            world.allow(ANN, Write, Topic, "loot").await;
        }
        assert_eq!(is_allowed(&world, &stays).await, may_write);
        assert_eq!(is_allowed(&world, &joins).await, may_write);
        assert_eq!(is_allowed(&world, &adds).await, may_write);
    }
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_share_group_takes_an_existing_topic_for_its_letters_only_with_a_write_acl() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let joins = |group: &str| m::QueueHeartbeatRequest {
        queue: group.to_owned(),
        member_id: "ann".to_owned(),
        epoch: highwater_protocol::ids::GroupEpoch::ZERO,
        is_leaving: false,
        topics: Some(vec![TopicName::new(PRESENT.topic).unwrap()]),
        rack: None,
    };
    world.insist(&create_topic("taken.dead", 1, &[])).await;
    world.allow(ANN, Read, Topic, PRESENT.topic).await;
    for (group, is_free) in [("free", true), ("taken", false)] {
        world.insist(&queue_setting(group, "attempts", "3")).await;
        world.allow(ANN, Read, Group, group).await;
        assert_eq!(is_allowed(&world, &joins(group)).await, is_free);
    }
    world.allow(ANN, Write, Topic, "taken.dead").await;
    assert!(is_allowed(&world, &joins("taken")).await);
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn leaving_a_queue_requires_read_permission_on_the_members_topics() {
    let world = with_queue().await;
    let lease = m::LeaseRequest {
        queue: "jobs".to_owned(),
        member_id: "bob".to_owned(),
        wait_ms_max: 0,
        records_max: 1,
        bytes_max: 1,
        partitions: vec![highwater_protocol::group_record::TopicPartition {
            topic_id: world.topic_id,
            partition: highwater_protocol::ids::PartitionId::ZERO,
        }],
        reserved: Reserved,
    };
    world.insist(&lease).await;
    let leave = m::SettleRequest {
        queue: lease.queue,
        member_id: lease.member_id,
        partitions: Vec::new(),
        leaving: Some(m::Verdict::Retry),
    };
    world.allow(ANN, Read, Group, "jobs").await;
    assert!(!is_allowed(&world, &leave).await);
    world.allow(ANN, Read, Topic, PRESENT.topic).await;
    assert!(is_allowed(&world, &leave).await);
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn describe_queue_on_an_inter_broker_connection_requires_the_broker_principal() {
    let world = with_queue().await;
    let describe = m::DescribeQueueRequest {
        queue: "jobs".to_owned(),
        pages_of: Vec::new(),
        with_handled: false,
    };
    let me = world.shared().cluster.node_id;
    let mut link = peer(user("ann"), Some(me));
    let response = dispatch(world.shared(), &mut link, frame(&describe), Instant::now());
    let refused = decoded::<m::DescribeQueueRequest>(awaited(response).await);
    assert_eq!(refused.unwrap_err().0, ErrorCode::NotAuthorized);
    let described =
        crate::api::queues::ask_broker(&world.shared().coordinators, me, &describe).await;
    assert_eq!(described.unwrap().topics.len(), 1);
    world.broker.shutdown().await.unwrap();
}
