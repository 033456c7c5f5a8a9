//! The worker of a queue, whatever the application's runtimes, the broker and the topic do.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use highwater_broker::EmbeddedBroker;
use highwater_client::{
    Client, ClientBuilder, Job, JobVerdict, Jobs, NewQueue, NewTopic, PartitionId, ProducerRecord,
    ReadRecord, Settling,
};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::subscriber::NoSubscriber;

use crate::runtimes::without_runtime;
use crate::support::{QUICK_BACKOFF, eventually, fails, on_thread, record, send, soon, succeeds};

const SHORT_LEASE: &[(&str, &str)] = &[("lease", "1500ms"), ("session.timeout", "1500ms")];

/// A broker with the topic `t` and the queue `q`.
struct Scene {
    broker: EmbeddedBroker,
    builder: ClientBuilder,
}

impl Scene {
    async fn start(settings: &[(&str, &str)]) -> Self {
        let broker = EmbeddedBroker::builder().set("groups.partitions", "1");
        let broker = succeeds(broker.start()).await;
        let builder = Client::builder().seed(broker.address().to_string());
        let builder = builder.backoff(QUICK_BACKOFF);
        let scene = Self { broker, builder };
        let admin = scene.client().await.admin();
        succeeds(admin.create_topic(NewTopic::new("t").partitions(1))).await;
        let mut queue = NewQueue::new("q").topic("t").config("backoff", "none");
        for (key, value) in settings {
            queue = queue.config(*key, *value);
        }
        succeeds(admin.create_queue(queue)).await;
        scene
    }

    async fn client(&self) -> Client {
        succeeds(self.builder.clone().connect()).await
    }

    async fn write(&self, values: &[&str]) {
        let producer = self.client().await.producer().build();
        for value in values {
            send(&producer, record(value)).await;
        }
    }
}

async fn connect_worker(builder: ClientBuilder) -> (Client, Jobs) {
    let client = succeeds(builder.connect()).await;
    let jobs = succeeds(client.queue("q").build()).await;
    (client, jobs)
}

async fn next(jobs: &mut Jobs) -> Job {
    succeeds(jobs.next()).await.unwrap()
}

/// Runs a future on a single-threaded runtime that ends with it.
async fn on_brief_runtime<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    let run = move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().unwrap();
        runtime.block_on(work)
    };
    succeeds(spawn_blocking(run)).await
}

#[tokio::test]
async fn a_handler_that_blocks_for_longer_than_the_lease_keeps_it() {
    let scene = Scene::start(SHORT_LEASE).await;
    scene.write(&["a"]).await;
    let builder = scene.builder.clone();
    on_brief_runtime(async move {
        let (client, mut jobs) = connect_worker(builder).await;
        let job = next(&mut jobs).await;
        std::thread::sleep(Duration::from_millis(2000));
        assert!(job.held_until() > Some(Instant::now()));
        succeeds(job.accept()).await;
        let counters = client.counters();
        assert_eq!((counters.jobs_received, counters.leases_lost), (1, 0));
    })
    .await;
}

#[tokio::test]
async fn a_worker_goes_on_after_the_end_of_the_runtime_that_built_it() {
    let scene = Scene::start(&[]).await;
    let (_client, mut jobs) = on_brief_runtime(connect_worker(scene.builder.clone())).await;
    scene.write(&["a"]).await;
    succeeds(next(&mut jobs).await.accept()).await;
    soon(jobs.close()).await;
}

#[tokio::test]
async fn a_worker_that_is_not_used_after_the_end_of_its_runtime_lets_its_jobs_go() {
    let scene = Scene::start(SHORT_LEASE).await;
    scene.write(&["held", "prefetched"]).await;
    let builder = scene.builder.clone();
    let (mut first, _held) = on_brief_runtime(async move {
        let (_, mut jobs) = connect_worker(builder).await;
        let job = next(&mut jobs).await;
        (jobs, job)
    })
    .await;
    let (_, mut second) = connect_worker(scene.builder.clone()).await;
    let mut seen = BTreeSet::new();
    for _ in 0..2 {
        let job = next(&mut second).await;
        seen.insert((job.offset().get(), job.attempt()));
        succeeds(job.accept()).await;
    }
    assert_eq!(seen, BTreeSet::from([(0, 2), (1, 1)]));
    soon(second.close()).await;

    scene.write(&["later"]).await;
    assert_eq!(next(&mut first).await.record().text(), Some("later"));
}

#[tokio::test]
async fn without_its_own_thread_a_worker_names_the_end_of_its_runtime() {
    let scene = Scene::start(&[]).await;
    scene.write(&["a", "b"]).await;
    let builder = scene.builder.clone().own_thread(false);
    let (client, mut jobs, unsent, held) = on_brief_runtime(async move {
        let (client, mut jobs) = connect_worker(builder).await;
        let (first, second) = (next(&mut jobs).await, next(&mut jobs).await);
        (client, jobs, first.accept(), second)
    })
    .await;
    soon(held.lost()).await;
    for error in [
        fails(unsent).await,
        fails(held.accept()).await,
        fails(jobs.next()).await,
        fails(client.queue("q").build()).await,
    ] {
        assert_eq!(error.code(), "RuntimeEnded", "{error}");
    }
    soon(jobs.close()).await;
    assert_eq!(client.counters().verdicts_failed, 2);
}

#[tokio::test]
async fn a_loop_that_always_finds_a_prefetched_job_lets_other_tasks_run() {
    let scene = Scene::start(&[]).await;
    scene.write(&["a"; 40]).await;
    let (_client, mut jobs) = connect_worker(scene.builder.clone()).await;
    drop(next(&mut jobs).await.accept());
    let other = tokio::spawn(async {});
    for _ in 1..40 {
        std::thread::sleep(Duration::from_millis(5));
        drop(next(&mut jobs).await.accept());
    }
    assert!(other.is_finished());
}

#[tokio::test]
async fn lost_leases_dropped_jobs_and_verdicts_that_nobody_awaits_are_logged_and_counted() {
    let mut scene = Scene::start(SHORT_LEASE).await;
    scene.write(&["a"; 4]).await;
    // With a single dispatcher, a line that another test's thread reaches first is switched off for all threads.
    let _second = tracing::Dispatch::new(NoSubscriber::default());
    let file = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_ansi(false);
    let subscriber = subscriber.with_writer(file.reopen().unwrap()).finish();
    // The subscriber is this thread's, so the worker has to run here.
    let _logging = tracing::subscriber::set_default(subscriber);
    let builder = scene.builder.clone().own_thread(false);
    let builder = builder.request_timeout(Duration::from_millis(1500));
    let (client, mut jobs) = connect_worker(builder).await;
    let mut held = Vec::new();
    for _ in 0..4 {
        held.push(next(&mut jobs).await);
    }
    succeeds(scene.broker.kill()).await;
    eventually("the leases end", || client.counters().leases_lost == 4).await;
    drop(held.pop().unwrap().accept());
    drop(held);
    soon(jobs.close()).await;

    let counters = client.counters();
    assert_eq!((counters.jobs_dropped, counters.verdicts_failed), (3, 4));
    let log = std::fs::read_to_string(file.path()).unwrap();
    let counts = |text: &str| -> Vec<u64> {
        let lines = log.lines().filter(|line| line.contains("WARN"));
        let lines = lines.filter(|line| line.contains(text));
        let fields = lines.flat_map(|line| line.split(' '));
        let numbers = fields.filter_map(|field| field.strip_prefix("count="));
        numbers.map(|number| number.parse().unwrap()).collect()
    };
    assert_eq!(counts("dropped without a verdict"), [1, 2], "{log}");
    assert_eq!(counts("verdicts have failed"), [1, 3], "{log}");
    assert_eq!(counts("leases were lost").iter().sum::<u64>(), 4, "{log}");
}

#[tokio::test]
async fn a_worker_with_an_endless_retry_timeout_starts_before_its_broker_and_outlasts_an_outage() {
    let (request_timeout, outage) = (Duration::from_secs(1), Duration::from_millis(1500));
    let mut scene = Scene::start(&[]).await;
    scene.write(&["a"]).await;
    succeeds(scene.broker.stop()).await;
    let builder = scene.builder.clone().request_timeout(request_timeout);
    let client = builder.connect_lazily().unwrap();
    let mut building = pin!(client.queue("q").retry_timeout(Duration::MAX).build());
    assert!(timeout(outage, &mut building).await.is_err());
    succeeds(scene.broker.restart()).await;
    let mut jobs = succeeds(building).await;
    succeeds(next(&mut jobs).await.accept()).await;

    succeeds(scene.broker.kill()).await;
    let during = timeout(outage, jobs.next()).await;
    assert!(during.is_err(), "{during:?}");
    succeeds(scene.broker.restart()).await;
    scene.write(&["b"]).await;
    assert_eq!(next(&mut jobs).await.record().text(), Some("b"));
}

#[tokio::test]
async fn a_short_retry_timeout_ends_the_wait_for_a_broker_with_its_cause() {
    let mut scene = Scene::start(&[]).await;
    succeeds(scene.broker.stop()).await;
    let builder = scene.builder.clone().request_timeout(Duration::MAX);
    let client = builder.connect_lazily().unwrap();
    let error = fails(client.queue("q").retry_timeout(Duration::ZERO).build()).await;
    assert_eq!(error.code(), "ConnectFailed", "{error}");
}

#[tokio::test]
async fn a_worker_gets_its_jobs_with_the_smallest_and_the_largest_options() {
    let scene = Scene::start(&[]).await;
    let client = scene.client().await;
    let times = [Duration::ZERO, Duration::from_nanos(1), Duration::MAX];
    for (number, time) in [0, 1, usize::MAX].into_iter().zip(times) {
        scene.write(&["a"]).await;
        let builder = client.queue("q").prefetch(number).retry_timeout(time);
        // A short retry timeout reports what a busy machine causes.
        let (jobs, mut taken) = soon(async {
            loop {
                let error = match builder.clone().build().await {
                    Ok(mut jobs) => match jobs.next_many(number).await {
                        Ok(taken) => break (jobs, taken),
                        Err(error) => error,
                    },
                    Err(error) => error,
                };
                assert!(error.is_retriable(), "{error}");
            }
        })
        .await;
        succeeds(taken.remove(0).retry_after(time)).await;
        succeeds(jobs.accept_all(taken)).await;
        soon(jobs.close()).await;
    }
}

#[tokio::test]
async fn a_worker_follows_a_topic_that_grows_is_deleted_and_is_created_again() {
    let scene = Scene::start(&[("lease", "1h"), ("heartbeat.interval", "100ms")]).await;
    let (_client, mut jobs) = connect_worker(scene.builder.clone()).await;
    let admin = scene.client().await.admin();
    succeeds(admin.add_partitions("t", 2)).await;
    for (partitions, is_new) in [(2, false), (4, true), (1, true)] {
        if is_new {
            succeeds(admin.create_topic(NewTopic::new("t").partitions(partitions))).await;
        }
        let producer = scene.client().await.producer().build();
        let mut held = Vec::new();
        for partition in (0..partitions).map(PartitionId::new) {
            send(&producer, record(partitions).partition(partition)).await;
            let job = next(&mut jobs).await;
            assert_eq!(job.partition(), partition);
            assert_eq!(job.record().text(), Some(partitions.to_string().as_str()));
            held.push(job);
        }
        succeeds(admin.delete_topic("t")).await;
        soon(held[0].lost()).await;
        assert_eq!(fails(jobs.accept_all(held)).await.code(), "LeaseLost");
    }
}

#[tokio::test]
async fn the_loss_of_a_job_can_be_awaited_outside_of_a_runtime() {
    let scene = Scene::start(&[("lease", "1h"), ("heartbeat.interval", "100ms")]).await;
    scene.write(&["a"]).await;
    let (client, mut jobs) = connect_worker(scene.builder.clone()).await;
    let job = next(&mut jobs).await;
    let looking = on_thread(move || {
        assert!(job.lost().now_or_never().is_none());
        job
    });
    let job = looking.await;
    succeeds(client.admin().delete_topic("t")).await;
    let waiting = on_thread(move || {
        without_runtime(job.lost());
        job
    });
    assert_eq!(fails(waiting.await.accept()).await.code(), "LeaseLost");
}

#[test]
fn a_detached_job_shows_its_verdict_without_a_broker_or_a_runtime() {
    const PAUSE: Duration = Duration::from_secs(5);
    type Handler = fn(Job) -> Settling;
    let detached = || {
        let record = ProducerRecord::new("t", "a").partition(PartitionId::new(2));
        Job::detached(ReadRecord::of(7, &record).unwrap(), 3)
    };
    let retried = |reason: Option<&str>, pause: Option<Duration>| {
        JobVerdict::Retried(reason.map(str::to_owned), pause)
    };
    let handlers: [(Handler, JobVerdict); 5] = [
        (Job::accept, JobVerdict::Accepted),
        (Job::retry, retried(None, None)),
        (Job::give_back, JobVerdict::GivenBack),
        (|job| job.reject("no"), JobVerdict::Rejected("no".into())),
        (
            |job| job.fail_and_retry_after("busy", PAUSE),
            retried(Some("busy"), Some(PAUSE)),
        ),
    ];
    for (handle, verdict) in handlers {
        let (job, probe) = detached();
        assert_eq!(probe.verdict(), None);
        handle(job).now_or_never().unwrap().unwrap();
        assert_eq!(probe.verdict(), Some(verdict));
    }
    let (job, probe) = detached();
    assert_eq!(format!("{job:?}"), "Job(t/2 at 7)");
    assert_eq!((job.record().text(), job.attempt()), (Some("a"), 3));
    assert!(job.held_until().is_some() && job.lost().now_or_never().is_none());
    drop(job);
    assert_eq!(probe.verdict(), Some(JobVerdict::Dropped));
}
