//! Creating, pausing, resetting and deleting queues.

use highwater_broker::EmbeddedBroker;
use highwater_client::range::Place;
use highwater_client::{
    AlterQueueRequest, Client, LetterSelection, NewQueue, Offset, PartitionId, PartitionName, Peek,
    QueueAction, Redrive, Timestamp,
};
use highwater_config::SecurityMode;
use highwater_protocol::messages as m;
use highwater_security::pki::Holder;
use highwater_tests::embedded::assert_fails;
use highwater_tests::secured::{self, Secured};

use super::{DEAD, QUEUE, Scene, TOPIC, accept, assert_idle, new_queue, record, soon, start, take};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_create_queue_leaves_no_queue_or_topic_behind() {
    let (_broker, Scene { client, admin }) = start(&[]).await;
    let offsets = [(PartitionName::new(TOPIC, PartitionId::ZERO), Offset::ZERO)].into();
    admin.set_group_offsets("group", &offsets).await.unwrap();
    for (queue, cause) in [
        (new_queue(QUEUE, &[]), "exists"),
        (new_queue("group", &[]), "consumer group"),
        (NewQueue::new("q"), "needs a topic"),
        (
            NewQueue::new("q").topic("missing"),
            "missing does not exist",
        ),
        (new_queue("q", &[("attempts", "0")]), "attempts"),
        (new_queue("q", &[("colour", "red")]), "colour"),
        (new_queue("q", &[("dead.letters", TOPIC)]), "would read it"),
        (
            new_queue("no topic name", &[]),
            "set dead.letters to a topic",
        ),
    ] {
        assert_fails(admin.create_queue(queue).await, &[cause]);
    }
    assert_fails(admin.set_group_offsets(QUEUE, &offsets).await, &["queue"]);
    let (again, dry) = (new_queue(QUEUE, &[]), new_queue("q", &[]));
    assert!(!admin.create_queue(again.if_not_exists()).await.unwrap());
    assert!(admin.create_queue(dry.validate_only()).await.unwrap());
    assert_fails(
        client.queue("q").build().await,
        &["queue q", "no such queue"],
    );
    assert_eq!(admin.list_topics().await.unwrap().len(), 2);
    assert_eq!(admin.list_queues().await.unwrap().queues.len(), 1);
    let view = admin.describe_queue(QUEUE).await.unwrap();
    let own = view.settings.iter().filter(|one| !one.is_default);
    assert!(
        own.map(|one| one.value.as_str())
            .eq(["none", "header", DEAD])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_queue_delivers_records_from_its_configured_start_position() {
    let (_broker, scene) = start(&[]).await;
    let earlier = Timestamp::from_millis(highwater_client::moment::now().millis() - 1_800_000);
    scene.send([record("old").timestamp(earlier)]).await;
    scene.write(&["recent"]).await;
    let mut workers = Vec::new();
    for start in ["latest", "10m"] {
        scene
            .create(start, &[("start", start), ("heartbeat.interval", "100ms")])
            .await;
    }
    scene.write(&["new"]).await;
    for (name, values) in [("latest", &["new"][..]), ("10m", &["recent", "new"][..])] {
        let view = scene.admin.describe_queue(name).await.unwrap();
        assert_eq!(view.counts.ready, values.len() as u64);
        let mut jobs = scene.client.queue(name).build().await.unwrap();
        accept(&mut jobs, values).await;
        workers.push(jobs);
    }
    // Without a position, the backlog is what a worker would get now.
    for (start, ready) in [("earliest", 3), ("10m", 2), ("latest", 0)] {
        let mut request = AlterQueueRequest::new("shared", QueueAction::Share);
        let (key, value) = ("start".into(), Some(start.into()));
        request
            .settings
            .push(highwater_client::ConfigChange { key, value });
        request.add_topics.push(TOPIC.parse().unwrap());
        scene.admin.alter_queue(request).await.unwrap();
        let view = scene.admin.describe_queue("shared").await.unwrap();
        assert_eq!(view.counts.ready, ready, "{start}");
    }
    scene.admin.add_partitions(TOPIC, 2).await.unwrap();
    scene
        .send([record("added").partition(PartitionId::new(1))])
        .await;
    for jobs in &mut workers {
        accept(jobs, &["added"]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_can_be_paused_reset_and_deleted_while_a_worker_is_running() {
    let (_broker, scene) = start(&[]).await;
    let admin = &scene.admin;
    let pause = |is_paused| {
        admin.alter_queue(AlterQueueRequest {
            is_paused: Some(is_paused),
            ..AlterQueueRequest::new(QUEUE, QueueAction::Change)
        })
    };
    scene.write(&["a", "b", "c", "d"]).await;
    assert!(pause(true).await.unwrap().is_paused);
    let jobs = &mut scene.worker(4).await;
    assert_idle(jobs, 200).await;
    pause(false).await.unwrap();
    accept(jobs, &["a"]).await;
    let (b, c) = (take(jobs, "b", 1).await, take(jobs, "c", 1).await);

    let outside = admin.plan_queue_reset(QUEUE, &[], Place::Exact(Offset::new(9)));
    assert_fails(outside.await, &["0 to 4"]);
    let plan = admin
        .plan_queue_reset(QUEUE, &[], Place::Start)
        .await
        .unwrap();
    assert_eq!(plan[0].again, 1);
    admin.reset_queue(QUEUE, &plan).await.unwrap();
    assert_eq!(b.accept().await.unwrap_err().code(), "LeaseLost");
    soon(c.lost()).await;
    // The buffered job is not handed out.
    accept(jobs, &["a", "b", "c"]).await;

    let d = take(jobs, "d", 1).await;
    admin.delete_queue(QUEUE).await.unwrap();
    assert_fails(d.accept().await, &["no such queue"]);
    assert_fails(soon(jobs.next()).await, &["queue mail", "no such queue"]);
    soon(jobs.close()).await;
    // Its dead-letter topic is still there.
    scene.create(QUEUE, &[]).await;
    assert_eq!(c.accept().await.unwrap_err().code(), "LeaseLost");
    accept(&mut scene.worker(1).await, &["a", "b", "c"]).await;
}

/// A queue with one job, as the administrator sees it and as Ann does, who has no permissions yet.
async fn start_secured(secured: &Secured) -> (EmbeddedBroker, Scene, Scene) {
    let ann = Holder::User("ann".into());
    secured.issue(&ann, "");
    let broker = EmbeddedBroker::start_with(|config| secured.configure(config, SecurityMode::On));
    let broker = broker.await.unwrap();
    let builder = Client::builder().seed(broker.address().to_string());
    let connect = |user: Holder| builder.clone().config(secured.client(&user)).connect();
    let scene = Scene::new(connect(secured::admin()).await.unwrap());
    scene.create_topic(TOPIC, &[]).await;
    scene.create(QUEUE, &[]).await;
    scene.write(&["a"]).await;
    let ann = Scene::new(connect(ann).await.unwrap());
    (broker, scene, ann)
}

async fn let_ann_read(scene: &Scene, resource: m::ResourceKind, name: &str) {
    let acl = m::Acl {
        principal: "User:ann".into(),
        permission: m::AclPermission::Allow,
        operation: m::AclOperation::Read,
        resource,
        pattern: m::AclPattern::Literal,
        name: name.into(),
    };
    scene.admin.create_acls([acl]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_needs_read_on_the_queue_and_its_topic() {
    let secured = Secured::default();
    let (_broker, scene, ann) = start_secured(&secured).await;
    for (resource, name) in [
        (m::ResourceKind::Group, QUEUE),
        (m::ResourceKind::Topic, TOPIC),
    ] {
        assert_fails(ann.client.queue(QUEUE).build().await, &["NotAuthorized"]);
        let_ann_read(&scene, resource, name).await;
    }
    let jobs = &mut ann.worker(1).await;
    take(jobs, "a", 1).await.reject("bad").await.unwrap();
    assert_eq!(scene.letters(1).await[0].text(), Some("a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_is_hidden_from_a_user_is_not_taken_for_empty_or_removed() {
    let secured = Secured::default();
    let (_broker, scene, ann) = start_secured(&secured).await;
    let_ann_read(&scene, m::ResourceKind::Group, QUEUE).await;
    for (which, cause) in [
        (Peek::default(), "no topic, or none that you may describe"),
        (Peek::default().topic(TOPIC), "or you may not describe"),
    ] {
        assert_fails(ann.admin.peek_queue(QUEUE, which).await, &[cause]);
    }
    let jobs = &mut scene.worker(1).await;
    take(jobs, "a", 1).await.reject("bad").await.unwrap();
    scene.letters(1).await;

    let skip = Redrive::default().skip_gone(true);
    let error = ["Read on topic mail.dead", "NotAuthorized"];
    let listing = ann.admin.dead_letters(QUEUE, LetterSelection::default(), 1);
    assert_fails(listing.await, &error);
    assert_fails(ann.admin.redrive_queue(QUEUE, skip).await, &error);
    let_ann_read(&scene, m::ResourceKind::Topic, DEAD).await;
    let done = ann.admin.redrive_queue(QUEUE, skip).await.unwrap();
    assert_eq!(done.skipped, 0);
    let stopped = done.stopped.first().map_or(Ok(()), Err);
    assert_fails(stopped, &["Read on topic orders", "NotAuthorized"]);
    let_ann_read(&scene, m::ResourceKind::Topic, TOPIC).await;
    let done = ann.admin.redrive_queue(QUEUE, skip).await.unwrap();
    assert_eq!((done.redriven, done.stopped.len()), (1, 0));
    accept(jobs, &["a"]).await;
}
