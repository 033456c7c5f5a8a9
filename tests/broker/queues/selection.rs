//! Listing, redriving and discarding selections of dead letters.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use highwater_client::moment::now;
use highwater_client::range::Place;
use highwater_client::{
    Admin, AdminError, DeadLetters, DescribeQueueRequest, DescribeQueueResponse, Jobs,
    LetterSelection, Offset, PartitionId, ProducerRecord, Record, Redrive, Redriven, Timestamp,
};
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::GroupEpoch;
use highwater_protocol::messages::{HandledLetters, MIRROR_ID, QueueHeartbeatRequest};
use highwater_protocol::queue_settings::{UNFINISHED_MAX, header};
use highwater_tests::embedded::{
    assert_fails, client, client_of, kill_and_restart, start_quick_cluster,
};
use highwater_tests::health::{Health, index};
use highwater_tests::waiting::{DEADLINE, eventually};

use super::dead_letters::assert_redrives;
use super::{DEAD, QUEUE, Scene, TOPIC, accept, next, record, soon, start, take};

fn all() -> LetterSelection {
    LetterSelection::default()
}

fn offsets(first: u64, last: u64) -> LetterSelection {
    all().offsets(Offset::new(first)..=Offset::new(last))
}

/// Sends jobs whose keys are their values, and rejects each for its reason. Returns the worker.
async fn bury(scene: &Scene, reasons: &[(&'static str, &str)]) -> Jobs {
    let records = reasons.iter().map(|(value, _)| record(value).key(*value));
    scene.send(records).await;
    let mut jobs = scene.worker(1).await;
    for (value, reason) in reasons {
        let job = take(&mut jobs, value, 1).await;
        job.reject(*reason).await.unwrap();
    }
    scene.drained().await;
    jobs
}

/// A letter of the queue that names no original.
fn imitation(value: &'static str) -> ProducerRecord {
    ProducerRecord::new(DEAD, value).header(header::GROUP, QUEUE)
}

fn duplicate(letter: &Record) -> ProducerRecord {
    let copy = ProducerRecord::new(DEAD, letter.value.clone().unwrap());
    let copy = copy.key(letter.key.clone().unwrap());
    letter.headers.iter().fold(copy, |copy, (name, value)| {
        copy.header(name, value.unwrap().to_vec())
    })
}

async fn list(scene: &Scene, which: LetterSelection, limit: usize) -> DeadLetters {
    scene.admin.dead_letters(QUEUE, which, limit).await.unwrap()
}

/// The values of the pending letters, joined.
async fn pending(scene: &Scene, which: LetterSelection) -> String {
    let letters = list(scene, which, 100).await.letters.into_iter();
    String::from_utf8(letters.flat_map(|one| one.value_start.unwrap()).collect()).unwrap()
}

async fn redrive(scene: &Scene, which: LetterSelection) -> Result<Redriven, AdminError> {
    let how = Redrive::default();
    scene.admin.redrive_selection(QUEUE, which, how).await
}

async fn discard(scene: &Scene, which: LetterSelection) -> Result<u64, AdminError> {
    let mut done = scene.admin.discard_dead_letters(QUEUE, which).await?;
    done.stopped.pop().map_or(Ok(done.discarded), Err)
}

async fn stored(scene: &Scene) -> DescribeQueueResponse {
    let request = DescribeQueueRequest {
        queue: QUEUE.to_owned(),
        pages_of: Vec::new(),
        with_handled: false,
    };
    scene.admin.queue_state(request).await.unwrap()
}

async fn position(scene: &Scene) -> u64 {
    let positions = stored(scene).await.redriven;
    positions.first().map_or(0, |one| one.next.get())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_are_listed_with_their_reasons_and_selected_by_each_condition() {
    let (_broker, scene) = start(&[]).await;
    let foreign = ProducerRecord::new(DEAD, "x");
    let of_another = foreign.clone().header(header::GROUP, "other");
    scene.send([foreign, of_another]).await;
    bury(&scene, &[("a", "bad"), ("b", "too bad"), ("c", "too bad")]).await;
    let later = Timestamp::from_millis(now().millis() + 60_000);
    scene.send([imitation("d").timestamp(later)]).await;

    let found = list(&scene, all(), 1).await;
    assert_eq!(
        (&*found.topic, found.total, found.letters.len()),
        (DEAD, 4, 1)
    );
    let first = &found.letters[0];
    assert_eq!(
        (&*first.topic, &*first.reason, first.attempts),
        (TOPIC, "bad", 1)
    );
    assert_eq!((first.offset.get(), first.letter_offset.get()), (0, 2));
    let reasons = found.reasons.iter().map(|one| (&*one.reason, one.letters));
    assert_eq!(
        Vec::from_iter(reasons),
        [("too bad", 2), ("", 1), ("bad", 1)]
    );
    for (which, values) in [
        (all().topic(TOPIC).partition(PartitionId::ZERO), "abc"),
        (all().topic("unknown"), ""),
        (all().partition(PartitionId::new(1)), ""),
        (offsets(2, 9).offsets(Offset::ZERO..=Offset::ZERO), "ac"),
        (all().key("b"), "b"),
        (all().reason("bad"), "abc"),
        (all().exact_reason("bad"), "a"),
        (all().exact_reason(""), "d"),
        (offsets(0, 1).reason("too"), "b"),
        (all().since(later), "d"),
        (all().until(later), "abc"),
    ] {
        assert_eq!(pending(&scene, which.clone()).await, values, "{which:?}");
    }
    for (which, cause) in [
        (offsets(2, 1), "2-1 ends before it starts"),
        (all().since(later).until(first.died_at), "is after"),
        (all().reason(""), "is empty"),
    ] {
        let listed = scene.admin.dead_letters(QUEUE, which.clone(), 1).await;
        assert_fails(listed, &[cause]);
        assert_fails(redrive(&scene, which.clone()).await, &[cause]);
        assert_fails(discard(&scene, which).await, &[cause]);
    }
    assert_eq!(discard(&scene, all().key("a")).await.unwrap(), 1);
    assert_eq!(position(&scene).await, 3);
    assert_eq!(pending(&scene, all()).await, "bcd");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_redrive_after_a_restart_skips_what_was_redriven_or_discarded() {
    let (mut broker, scene) = start(&[]).await;
    let jobs = &mut bury(&scene, &[("a", "x"), ("b", "y"), ("c", "x"), ("d", "x")]).await;
    assert_eq!(
        redrive(&scene, all().reason("y")).await.unwrap().redriven,
        1
    );
    accept(jobs, &["b"]).await;
    jobs.close().await;
    assert_eq!(discard(&scene, offsets(1, 2)).await.unwrap(), 1);
    kill_and_restart(&mut broker).await;
    scene.drained().await;
    assert_eq!(pending(&scene, all()).await, "ad");
    assert_redrives(&scene, Redrive::default(), [2, 0, 0]).await;
    accept(&mut scene.worker(1).await, &["a", "d"]).await;
    assert_eq!(position(&scene).await, 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicates_are_handled_with_their_letter_and_a_job_that_dies_again_is_pending() {
    let (_broker, scene) = start(&[]).await;
    let jobs = &mut bury(&scene, &[("a", "x"), ("b", "x")]).await;
    // Both letters are in the first partition, which fixes their order.
    scene.admin.add_partitions(DEAD, 2).await.unwrap();
    for letter in scene.letters(2).await {
        let copies = [0, 1].map(|at| duplicate(&letter).partition(PartitionId::new(at)));
        scene.send(copies).await;
    }
    assert_eq!(pending(&scene, all()).await, "ab");
    let done = redrive(&scene, all().key("b")).await.unwrap();
    assert_eq!((done.redriven, done.duplicates), (1, 2));
    assert_eq!(pending(&scene, all()).await, "a");
    take(jobs, "b", 1).await.reject("again").await.unwrap();
    scene.letters(7).await;
    assert_eq!(pending(&scene, all().reason("again")).await, "b");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_that_dies_for_two_reasons_is_listed_twice_and_redriven_once() {
    let (_broker, scene) = start(&[]).await;
    let jobs = bury(&scene, &[("a", "x"), ("b", "x"), ("c", "x")]).await;
    jobs.close().await;
    let admin = &scene.admin;
    let plan = admin.plan_queue_reset(QUEUE, &[], Place::Start).await;
    admin.reset_queue(QUEUE, &plan.unwrap()).await.unwrap();
    let jobs = &mut scene.worker(1).await;
    for value in ["a", "b", "c"] {
        take(jobs, value, 1).await.reject("y").await.unwrap();
    }
    scene.letters(6).await;
    assert_eq!(pending(&scene, all()).await, "abcabc");
    let first = all().key("a").reason("x");
    assert_eq!(discard(&scene, first).await.unwrap(), 1);
    let done = redrive(&scene, all().key("b").reason("y")).await.unwrap();
    assert_eq!((done.redriven, done.duplicates), (1, 0));
    accept(jobs, &["b"]).await;
    let done = redrive(&scene, all().key("c")).await.unwrap();
    assert_eq!((done.redriven, done.duplicates), (1, 1));
    accept(jobs, &["c"]).await;
    assert_eq!(pending(&scene, all().reason("x")).await, "b");
    assert_eq!(pending(&scene, all().reason("y")).await, "a");
}

/// Adds a partition, and makes letters in this order: a and c of partition 1 alternate with b and d of partition 0.
async fn bury_alternately(scene: &Scene) -> Jobs {
    scene.admin.add_partitions(TOPIC, 2).await.unwrap();
    let mut jobs = scene.worker(5).await;
    for (value, count) in [("a", 1), ("b", 2), ("c", 3), ("d", 4)] {
        let job = record(value).partition(PartitionId::new(count % 2));
        scene.send([job]).await;
        take(&mut jobs, value, 1).await.reject("x").await.unwrap();
        scene.letters(count as usize).await;
    }
    scene.drained().await;
    jobs
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redrive_goes_by_source_partition_and_a_full_one_neither_repeats_nor_loses_jobs() {
    let (_broker, scene) = start(&[("order", "key"), ("lease", "1h")]).await;
    let jobs = &mut bury_alternately(&scene).await;
    let producer = scene.client.producer().build();
    let same = std::iter::repeat_n((&b"k"[..], &b"v"[..]), UNFINISHED_MAX as usize);
    let sending = producer.enqueue_many(TOPIC, Some(PartitionId::new(1)), same);
    sending.await.unwrap().await.unwrap();
    let head = take(jobs, "v", 1).await;
    let blocked = u64::from(UNFINISHED_MAX - 1);
    scene.until(|view| view.counts.blocked == blocked).await;

    let working = async {
        eventually("only the full partition's letters are pending", || async {
            pending(&scene, all()).await == "ac"
        })
        .await;
        accept(jobs, &["b", "d"]).await;
        // This frees capacity for one job at a time. The next job of the key stays leased.
        head.accept().await.unwrap();
        let mut both = [next(jobs).await, next(jobs).await];
        both.sort_by_key(|job| job.record().offset);
        let [redriven, leased] = both;
        assert_eq!(redriven.record().text(), Some("a"));
        redriven.accept().await.unwrap();
        accept(jobs, &["c"]).await;
        leased
    };
    let (done, _leased) = tokio::join!(redrive(&scene, all()), working);
    let done = done.unwrap();
    assert_eq!((done.redriven, done.stopped.len()), (4, 0));
    assert_eq!(position(&scene).await, 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_redriven_or_discarded_until_the_dead_letter_topic_is_promoted() {
    let (_broker, scene) = start(&[]).await;
    scene.admin.delete_topic(DEAD).await.unwrap();
    scene.create_topic(DEAD, &[(MIRROR_ID, "7")]).await;
    assert_fails(redrive(&scene, all()).await, &["promote mail.dead first"]);
    assert_fails(discard(&scene, all()).await, &["promote mail.dead first"]);
    let promotion = [(MIRROR_ID, None::<&str>)];
    scene.admin.alter_configs(DEAD, promotion).await.unwrap();
    assert_eq!(discard(&scene, all()).await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redrive_passes_expired_jobs_and_leaves_no_duplicate_behind_an_obstacle() {
    let (_broker, scene) = start(&[]).await;
    bury(&scene, &[("a", "x")]).await;
    let expired = imitation("e").header(header::OFFSET, "10");
    let expired = expired.header(header::EXPIRED, "5");
    let copy = duplicate(&scene.letters(1).await[0]);
    scene.send([expired, imitation("g"), copy]).await;
    assert!(list(&scene, offsets(14, 20), 1).await.letters[0].is_expired);
    assert_eq!(pending(&scene, offsets(15, 20)).await, "");
    let done = redrive(&scene, all()).await.unwrap();
    assert_eq!((done.redriven, done.expired, done.duplicates), (1, 1, 1));
    assert_eq!(done.stopped.len(), 1);
    assert_eq!(pending(&scene, all()).await, "g");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn marks_beyond_the_end_of_the_log_are_reported_and_hide_no_letter() {
    let (_broker, scene) = start(&[]).await;
    let admin = &scene.admin;
    let at = TopicPartition {
        topic_id: admin.describe_topic(DEAD).await.unwrap().topic_id,
        partition: PartitionId::ZERO,
    };
    let marks = HandledLetters::of(at, [1, 2].map(Offset::new));
    admin
        .store_handled_letters(QUEUE, marks.clone())
        .await
        .unwrap();
    assert_eq!(admin.handled_letters(QUEUE).await.unwrap(), marks);
    scene.send(["a", "b"].map(imitation)).await;
    let found = list(&scene, all(), 0).await;
    assert_eq!((found.total, found.warnings.len()), (2, 1));
    assert_fails(discard(&scene, all()).await, &["was cut before offset 2"]);
    scene.send([imitation("c")]).await;
    assert_eq!(pending(&scene, all()).await, "abc");

    // The position follows the log start, even if nothing is selected.
    let everything = [(PartitionId::ZERO, None)];
    admin.delete_records(DEAD, &everything).await.unwrap();
    assert_eq!(discard(&scene, all().key("none")).await.unwrap(), 0);
    assert_eq!(position(&scene).await, 3);
}

/// A redrive that skips ten new letters one by one, and is no longer polled once it has stored a position.
async fn stalled_redrive<'a>(
    scene: &Scene,
    admin: &'a Admin,
) -> BoxFuture<'a, Result<Redriven, AdminError>> {
    let before = position(scene).await;
    scene.send(["a"; 10].map(imitation)).await;
    let mut running = admin.redrive_queue(QUEUE, Redrive::default().skip_gone(true));
    soon(async {
        while position(scene).await == before {
            let result = running.as_mut().now_or_never();
            assert!(result.is_none(), "{result:?}");
        }
    })
    .await;
    running
}

/// Ends the session of the only member, on a single broker.
async fn end_session(scene: &Scene) {
    let request = QueueHeartbeatRequest {
        queue: QUEUE.to_owned(),
        member_id: stored(scene).await.members.remove(0).member_id,
        epoch: GroupEpoch::ZERO,
        is_leaving: true,
        topics: None,
        rack: None,
    };
    scene.admin.ask_any_broker(&request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redrive_that_has_lost_its_session_goes_on_only_if_nothing_has_changed() {
    let (broker, scene) = start(&[]).await;
    let admin = client_of(&broker).await.admin();
    let running = stalled_redrive(&scene, &admin).await;
    end_session(&scene).await;
    let done = running.await.unwrap();
    assert_eq!((done.skipped, done.stopped.len()), (10, 0));

    let running = stalled_redrive(&scene, &admin).await;
    end_session(&scene).await;
    discard(&scene, all()).await.unwrap();
    let stopped = running.await.unwrap().stopped[0].to_string();
    assert!(stopped.contains("have changed meanwhile"), "{stopped}");
    assert_eq!(position(&scene).await, 20);

    let running = stalled_redrive(&scene, &admin).await;
    scene.admin.delete_queue(QUEUE).await.unwrap();
    let stopped = running.await.unwrap().stopped[0].to_string();
    assert!(stopped.contains("no such queue"), "{stopped}");
    assert!(admin.list_queues().await.unwrap().queues.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_redrive_and_a_discard_are_refused_after_the_coordinator_has_changed() {
    let mut cluster =
        start_quick_cluster(3, |config| config.coordinators.group_partitions = 1).await;
    let health = Health::of(cluster.addresses(), DEADLINE).await;
    for topic in [TOPIC, DEAD] {
        health.create(topic, 1, &[]).await;
        health.whole(topic).await;
    }
    let scene = Scene::new(health.client().clone());
    scene.create(QUEUE, &[("session.timeout", "10m")]).await;
    let coordinator = scene.drained().await.coordinator.unwrap();
    let admin = client(&cluster).await.admin();
    let running = stalled_redrive(&scene, &admin).await;
    cluster.kill(index(coordinator)).await.unwrap();
    scene
        .until(|view| view.coordinator != Some(coordinator))
        .await;
    let error = ["another redrive", "within the last 10m (session.timeout)"];
    assert_fails(redrive(&scene, all()).await, &error);
    assert_fails(discard(&scene, all()).await, &error);
    let done = running.await.unwrap();
    assert_eq!((done.skipped, done.stopped.len()), (10, 0));
}
