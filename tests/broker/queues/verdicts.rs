//! Verdicts, leases, delays and order.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use highwater_client::moment::now;
use highwater_protocol::codec::Reserved;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::LeaseRequest;
use highwater_protocol::queue_settings::header;
use highwater_tests::raw::RawClient;
use tokio::task::JoinSet;

use super::{QUEUE, TOPIC, accept, assert_idle, header_of, next, record, soon, start, take};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_is_redelivered_until_accepted_rejected_or_out_of_attempts() {
    let (_broker, scene) = start(&[("attempts", "3")]).await;
    scene.write(&["a", "b", "c"]).await;
    let jobs = &mut scene.worker(1).await;
    take(jobs, "a", 1).await.give_back().await.unwrap();
    take(jobs, "a", 1).await.retry().await.unwrap();
    drop(take(jobs, "a", 2).await);
    take(jobs, "a", 3).await.fail("no route").await.unwrap();
    let long = "€".repeat(100_000);
    take(jobs, "b", 1).await.reject(&long).await.unwrap();
    accept(jobs, &["c"]).await;
    jobs.accept_all(Vec::new()).await.unwrap();
    assert_eq!(scene.drained().await.counts.dead_total, 2);
    let letters = scene.letters(2).await;
    assert_eq!(header_of(&letters[0], header::MESSAGE), Some("no route"));
    assert_eq!(header_of(&letters[0], header::DELIVERY_COUNT), Some("3"));
    assert_eq!(header_of(&letters[1], header::MESSAGE), Some(&long[..510]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_that_are_dropped_together_get_their_last_attempts_alone() {
    let (_broker, scene) = start(&[("attempts", "2")]).await;
    scene.write(&["poison", "healthy"]).await;
    let first = &mut scene.worker(2).await;
    let batch = [
        take(first, "poison", 1).await,
        take(first, "healthy", 1).await,
    ];
    soon(first.close()).await;
    drop(batch);
    scene.until(|view| view.members.is_empty()).await;
    let second = &mut scene.worker(2).await;
    let poison = take(second, "poison", 2).await;
    assert_idle(second, 100).await;
    drop(poison);
    take(second, "healthy", 2).await.accept().await.unwrap();
    assert_eq!(scene.drained().await.counts.dead_total, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_worker_keeps_its_prefetched_jobs_until_it_is_closed() {
    let (_broker, scene) = start(&[("lease", "1500ms")]).await;
    scene.write(&["a", "b", "c"]).await;
    let mut first = scene.worker(2).await;
    let job = take(&mut first, "a", 1).await;
    let second = &mut scene.worker(5).await;
    accept(second, &["c"]).await;
    assert_idle(second, 1800).await;
    let view = scene.until(|view| view.counts.leased == 2).await;
    assert_eq!(view.partitions[0].holders[first.member_id()], 2);
    soon(first.close()).await;
    assert!(first.next().await.unwrap().is_none());
    accept(second, &["b"]).await;
    assert!(job.lost().now_or_never().is_none());
    job.accept().await.unwrap();
    scene.until(|view| view.members.len() == 1).await;
    scene.drained().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_learns_that_its_lease_expired_before_the_job_is_redelivered() {
    let (_broker, scene) = start(&[("lease", "1s"), ("renew", "off")]).await;
    scene.write(&["a"]).await;
    let began = Instant::now();
    let mut first = scene.worker(1).await;
    let slow = take(&mut first, "a", 1).await;
    let second = &mut scene.worker(1).await;
    let lost = slow.lost().map(|()| began.elapsed());
    let taken = take(second, "a", 2).map(|job| (job, slow.lost().now_or_never()));
    let (lost_after, (job, was_lost)) = tokio::join!(lost, taken);
    assert!(was_lost.is_some() && lost_after >= Duration::from_millis(900));
    assert_eq!(slow.reject("late").await.unwrap_err().code(), "LeaseLost");
    job.accept().await.unwrap();
    assert_eq!(scene.drained().await.counts.dead_total, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_job_waits_for_its_backoff_without_blocking_other_jobs() {
    let (_broker, scene) = start(&[("backoff", "150ms..1h")]).await;
    scene.write(&["stuck", "a"]).await;
    let jobs = &mut scene.worker(1).await;
    let stuck = take(jobs, "stuck", 1).await;
    stuck.retry_after(Duration::from_secs(3600)).await.unwrap();
    let mut job = take(jobs, "a", 1).await;
    for (attempt, pause) in [(2, 150), (3, 300)] {
        let began = Instant::now();
        job.retry().await.unwrap();
        job = take(jobs, "a", attempt).await;
        assert!(began.elapsed().as_millis() + 1 >= pause);
    }
    job.accept().await.unwrap();
    let view = scene.until(|view| view.counts.backlog() == 1).await;
    assert!(view.counts.waiting == 1 && view.counts.oldest_seconds >= 0.4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_delays_delivery_by_a_fixed_time_or_until_the_time_in_a_record_header() {
    let (_broker, scene) = start(&[("delay", "header")]).await;
    scene.create("fixed", &[("delay", "300ms")]).await;
    scene.create("late", &[("delay", "1h")]).await;
    let mut by_header = scene.worker(1).await;
    let mut fixed = scene.client.queue("fixed").build().await.unwrap();
    let began = now().millis();
    let timed = |value, time: String| record(value).header(header::NOT_BEFORE, time);
    let [never, later] = [3_600_000, 600].map(|ms| (began + ms).to_string());
    scene
        .send([timed("a", never), record("b"), timed("c", later)])
        .await;
    accept(&mut by_header, &["b"]).await;
    accept(&mut fixed, &["a"]).await;
    assert!(now().millis() >= began + 298);
    accept(&mut by_header, &["c"]).await;
    assert!(now().millis() >= began + 598);
    let late = scene.admin.describe_queue("late").await.unwrap().counts;
    assert_eq!((late.ready, late.waiting), (0, 3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_ordered_queue_delivers_records_with_the_same_key_one_at_a_time_and_in_order() {
    let (_broker, scene) = start(&[("order", "key")]).await;
    let values = ["a1", "a2", "b1", "a3", "b2"];
    scene
        .send(values.map(|one| record(one).key(&one[..1])))
        .await;
    let jobs = &mut scene.worker(10).await;
    let head = take(jobs, "a1", 1).await;
    accept(jobs, &["b1", "b2"]).await;
    scene.until(|view| view.counts.blocked == 2).await;
    head.retry().await.unwrap();
    take(jobs, "a1", 2).await.reject("no").await.unwrap();
    accept(jobs, &["a2", "a3"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_workers_share_one_partition() {
    let (_broker, scene) = start(&[]).await;
    let mut workers = JoinSet::new();
    for _ in 0..64 {
        let mut jobs = scene.worker(1).await;
        workers.spawn(async move {
            let mut offsets = Vec::new();
            for _ in 0..5 {
                let job = next(&mut jobs).await;
                assert_eq!(job.attempt(), 1, "leaving uses up no attempt");
                offsets.push(job.offset().get());
                job.accept().await.unwrap();
            }
            offsets
        });
    }
    scene.write(&["a"; 320]).await;
    let offsets = BTreeSet::from_iter(workers.join_all().await.concat());
    assert!(offsets.into_iter().eq(0..320));
    scene.until(|view| view.members.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_without_records_names_the_duration_of_leases() {
    let (broker, scene) = start(&[("lease", "70s")]).await;
    scene.write(&["a"]).await;
    accept(&mut scene.worker(1).await, &["a"]).await;
    let topic_id = scene.admin.describe_topic(TOPIC).await.unwrap().topic_id;
    let request = LeaseRequest {
        queue: QUEUE.into(),
        member_id: "raw".into(),
        wait_ms_max: 0,
        records_max: 1,
        bytes_max: 1,
        partitions: vec![TopicPartition {
            topic_id,
            partition: PartitionId::ZERO,
        }],
        reserved: Reserved,
    };
    let response = RawClient::hello(broker.address()).call(&request).unwrap();
    assert_eq!((response.partitions.len(), response.lease_ms), (0, 70_000));
}
