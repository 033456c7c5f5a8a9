//! Rights that depend on what a queue reads.

use highwater_kafka::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use highwater_protocol::ids::TopicName;
use highwater_protocol::messages::AclOperation::{AlterConfigs, Describe, Read, Write};
use highwater_protocol::messages::ResourceKind::{Group, Topic};

use super::kafka::{ask_kafka, only};
use super::native::queue_setting;
use super::*;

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
async fn dead_letters_copy_only_what_the_caller_may_read_and_write() {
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
async fn queues_and_their_topics_are_shown_only_to_callers_that_may_describe_them() {
    let world = with_queue().await;
    let list = m::ListQueuesRequest {
        with_reserved: true,
    };
    let describe = m::DescribeQueueRequest {
        queue: "jobs".to_owned(),
        pages_of: Vec::new(),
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
