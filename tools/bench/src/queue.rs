//! `bench queue`: what leases, order by key, failures and unfinished records cost.

use std::hint::black_box;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};
use highwater_client::{
    Client, Commit, Consumer, DescribeQueueRequest, NewQueue, NewTopic, Offset, PartitionId,
    ProducerRecord, Start,
};
use highwater_protocol::queue_settings::{UNFINISHED_MAX, header};
use highwater_protocol::random::Random;
use highwater_rig::{Cleanup, Cluster};
use serde::Serialize;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout};

use crate::args::parse_bytes;
use crate::clients::{connect, local_runtime};
use crate::figure::{Figure, Sample, figures_text};
use crate::median::median_by;
use crate::one_at_a_time::ComparisonArgs;
use crate::own_brokers::process;
use crate::payload::Payload;
use crate::pipelines::rate;

const TOPIC: &str = "jobs";
const VALUE_BYTES: usize = 100;
const KEYS: usize = 10_000;
/// Records of a lease, and between two commits.
const LEASED: u32 = 500;
/// One of so many records always fails.
const FAILING_EVERY: u64 = 100;
const WORKERS: u32 = 64;
const JOB_TIME: Duration = Duration::from_millis(10);
/// Most partitions of `memory`, so that they fit into the coordinator's budget.
const FULL_PARTITIONS: u32 = 10;
const MEMORY_GOAL_BYTES: f64 = 64.0;
/// Longest time by which a measurement may exceed its duration.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Options of `bench queue`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("duration", |duration| duration.default_value("2s")))]
pub(crate) struct QueueArgs {
    /// What to measure
    #[arg(default_values = ["leases", "lone", "order", "failures", "workers", "memory"])]
    parts: Vec<Part>,
    /// Records of the topic; a measurement ends early when all are done
    #[arg(long, default_value_t = 2_000_000, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1000..))]
    records: u32,
    /// Largest batch of the producer that fills the topic
    #[arg(long, default_value = "1MiB", value_name = "BYTES", value_parser = parse_bytes)]
    batch: u64,
    #[command(flatten)]
    comparison: ComparisonArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Part {
    /// Leases of 500 records; compared with a consumer that commits every 500
    Leases,
    /// One record from produce to accepted; compared with produce, fetch and commit
    Lone,
    /// `order=key` with 10,000 keys; compared with no order
    Order,
    /// 1% of the records always fail; compared with no failures
    Failures,
    /// 64 workers with jobs of 10 ms in one partition; compared with 64 times one worker
    Workers,
    /// The broker's memory for each unfinished record
    Memory,
}

/// One JSON object of `bench queue`.
#[derive(Debug, Serialize)]
pub(crate) struct QueueReport {
    records: u32,
    batch_bytes: u64,
    runs: u32,
    figures: Vec<Figure>,
}

/// Measures each run of each part with a new broker.
pub(crate) fn measure_queue(args: &QueueArgs, cleanup: &Cleanup) -> Result<QueueReport> {
    let measure = |part: &Part| {
        let with = |broker: &mut Cluster| local_runtime()?.block_on(run(args, *part, broker));
        let runs = (0..args.comparison.repeat).map(|_| args.comparison.with_broker(cleanup, with));
        Figure::of(&runs.collect::<Result<Vec<_>>>()?, |run| *run)
    };
    Ok(QueueReport {
        records: args.records,
        batch_bytes: args.batch,
        runs: args.comparison.repeat,
        figures: args.parts.iter().map(measure).collect::<Result<_>>()?,
    })
}

async fn run(args: &QueueArgs, part: Part, broker: &mut Cluster) -> Result<Sample> {
    let mut bench = Bench {
        client: connect(broker.seeds()).await?,
        broker,
        duration: args.comparison.duration,
        records: args.records.into(),
        names: 0,
    };
    match part {
        Part::Lone => {}
        Part::Memory => bench.fill_delayed(args.records).await?,
        _ => bench.fill(args.batch.try_into()?).await?,
    }
    let limit = bench
        .duration
        .saturating_mul(2)
        .saturating_add(WAIT_TIMEOUT);
    let sample = timeout(limit, bench.sample(part)).await;
    sample.with_context(|| format!("{part:?}: records are still missing after {limit:?}"))?
}

struct Bench<'a> {
    broker: &'a mut Cluster,
    client: Client,
    duration: Duration,
    /// Records of [`TOPIC`].
    records: u64,
    /// Every measurement has a new queue or group.
    names: u32,
}

impl Bench<'_> {
    async fn sample(&mut self, part: Part) -> Result<Sample> {
        Ok(match part {
            Part::Leases => (
                "leases of 500, records/s",
                self.lease("none", false).await?,
                "a commit every 500",
                self.consume().await?,
            ),
            Part::Lone => (
                "produce to accepted, p50 µs",
                self.lone_job().await?,
                "produce, fetch, commit",
                self.lone_record().await?,
            ),
            Part::Order => (
                "order by key, records/s",
                self.lease("key", false).await?,
                "no order",
                self.lease("none", false).await?,
            ),
            Part::Failures => (
                "1% fail, accepted records/s",
                self.lease("none", true).await?,
                "no failures",
                self.lease("none", false).await?,
            ),
            Part::Workers => (
                "64 workers, jobs/s",
                self.work(WORKERS).await?,
                "64 times one worker",
                self.work(1).await? * f64::from(WORKERS),
            ),
            Part::Memory => (
                "unfinished record, bytes",
                self.memory().await?,
                "the goal",
                MEMORY_GOAL_BYTES,
            ),
        })
    }

    fn name(&mut self) -> String {
        self.names += 1;
        format!("highwater-bench-{}", self.names)
    }

    async fn topic(&self, name: &str, partitions: u32) -> Result<()> {
        let topic = NewTopic::new(name).partitions(partitions);
        self.client.admin().create_topic(topic).await?;
        Ok(())
    }

    async fn queue(&mut self, topic: &str, settings: &[(&str, &str)]) -> Result<String> {
        let name = self.name();
        let mut queue = NewQueue::new(&name).topic(topic);
        for (key, value) in settings {
            queue = queue.config(*key, *value);
        }
        self.client.admin().create_queue(queue).await?;
        Ok(name)
    }

    async fn consumer(&mut self, topic: &str) -> Result<Consumer> {
        let group = self.name();
        let consumer = self.client.consumer(group).topics([topic]);
        let consumer = consumer.start(Start::Beginning).commit(Commit::Manual);
        Ok(consumer.build().await?)
    }

    /// One partition. Keys are drawn at random, so some records have to wait for their predecessor.
    async fn fill(&self, batch_bytes: usize) -> Result<()> {
        self.topic(TOPIC, 1).await?;
        let keys: Vec<_> = (0..KEYS).map(|key| format!("key-{key:04}")).collect();
        let (mut payload, mut random) = (Payload::new(VALUE_BYTES), Random::new(1));
        let values = payload.next_many(self.records.try_into()?);
        let records = values.map(|value| (keys[random.bits() as usize % KEYS].as_bytes(), value));
        let producer = self.client.producer().batch_bytes(batch_bytes).build();
        producer.enqueue_many(TOPIC, None, records).await?.await?;
        Ok(())
    }

    /// Records that are due in a week. No two share a key or a time, which would shorten the stored state.
    async fn fill_delayed(&mut self, records: u32) -> Result<()> {
        let records = records.min(FULL_PARTITIONS * UNFINISHED_MAX);
        self.records = records.into();
        self.topic(TOPIC, records.div_ceil(UNFINISHED_MAX)).await?;
        let due = UNIX_EPOCH.elapsed()?.as_millis() + 7 * 24 * 3_600_000;
        let records = (0..records).map(|number| {
            ProducerRecord::new(TOPIC, "x")
                .key(number.to_string())
                .header(header::NOT_BEFORE, (due + u128::from(number)).to_string())
                .partition(PartitionId::new(number / UNFINISHED_MAX))
        });
        for sent in self.client.producer().build().send_all(records).await {
            sent?;
        }
        Ok(())
    }

    /// Accepted records per second of a worker that awaits the settlement of each lease, from its first one on.
    async fn lease(&mut self, order: &str, some_fail: bool) -> Result<f64> {
        let queue = self.queue(TOPIC, &[("order", order)]).await?;
        let mut jobs = self
            .client
            .queue(&queue)
            .prefetch(LEASED as usize)
            .build()
            .await?;
        let wanted = self.records - u64::from(some_fail) * self.records.div_ceil(FAILING_EVERY);
        let (mut began, mut accepted) = (None, 0);
        let elapsed = loop {
            let mut leased = jobs.next_many(LEASED as usize).await?;
            let began = began.get_or_insert_with(Instant::now);
            let failing = leased.extract_if(.., |job| {
                black_box(job.record());
                some_fail && job.offset().get().is_multiple_of(FAILING_EVERY)
            });
            let failing: Vec<_> = failing.map(|job| job.fail("it always fails")).collect();
            accepted += leased.len() as u64;
            jobs.accept_all(leased).await?;
            for failed in failing {
                failed.await?;
            }
            if accepted >= wanted || began.elapsed() >= self.duration {
                break began.elapsed();
            }
        };
        jobs.close().await;
        self.client.admin().delete_queue(&queue).await?;
        Ok(rate(accepted, elapsed))
    }

    /// Records per second of a consumer that awaits each commit, from its first batch on.
    async fn consume(&mut self) -> Result<f64> {
        let mut consumer = self.consumer(TOPIC).await?;
        let mut began = None;
        loop {
            let batch = consumer
                .next_batch()
                .await?
                .context("the consumer was closed")?;
            let began = began.get_or_insert_with(Instant::now);
            for record in &batch {
                let read = black_box(record?).offset.get() + 1;
                if read.is_multiple_of(LEASED.into()) || read == self.records {
                    consumer.commit(&batch.up_to(Offset::new(read))).await?;
                    let elapsed = began.elapsed();
                    if read == self.records || elapsed >= self.duration {
                        consumer.close(WAIT_TIMEOUT).await?;
                        return Ok(rate(read, elapsed));
                    }
                }
            }
        }
    }

    async fn lone_job(&mut self) -> Result<f64> {
        let topic = self.name();
        self.topic(&topic, 1).await?;
        let queue = self.queue(&topic, &[]).await?;
        let mut jobs = self.client.queue(&queue).build().await?;
        let latency = self.lone(&topic, async || {
            let job = jobs.next().await?.context("the worker was closed")?;
            Ok(job.accept().await?)
        });
        let latency = latency.await?;
        jobs.close().await;
        Ok(latency)
    }

    async fn lone_record(&mut self) -> Result<f64> {
        let topic = self.name();
        self.topic(&topic, 1).await?;
        let mut consumer = self.consumer(&topic).await?;
        let latency = self.lone(&topic, async || {
            let batch = consumer
                .next_batch()
                .await?
                .context("the consumer was closed")?;
            Ok(consumer.commit(&batch).await?)
        });
        let latency = latency.await?;
        consumer.close(WAIT_TIMEOUT).await?;
        Ok(latency)
    }

    /// The median time from sending a record until `finish` is done with it, in µs.
    async fn lone(&self, topic: &str, mut finish: impl AsyncFnMut() -> Result<()>) -> Result<f64> {
        let producer = connect(self.broker.seeds()).await?.producer().build();
        let mut payload = Payload::new(VALUE_BYTES);
        let mut one = async || {
            let (record, sent) = (ProducerRecord::new(topic, payload.next()), Instant::now());
            tokio::try_join!(async { anyhow::Ok(producer.send(record).await?) }, finish())?;
            anyhow::Ok(sent.elapsed())
        };
        // The first record also waits for the assignment.
        one().await?;
        let (began, mut times) = (Instant::now(), vec![one().await?]);
        while began.elapsed() < self.duration {
            times.push(one().await?);
        }
        median_by(&times, |time| time.as_secs_f64() * 1e6)
    }

    /// Jobs per second of workers that each have a client, and handle one job at a time.
    async fn work(&mut self, workers: u32) -> Result<f64> {
        let (queue, duration) = (self.queue(TOPIC, &[]).await?, self.duration);
        let needed = (duration.as_millis() / JOB_TIME.as_millis() + 100) * u128::from(workers);
        ensure!(
            needed <= self.records.into(),
            "the workers would run out of jobs: raise --records to {needed}, or lower --duration"
        );
        let mut joined = Vec::new();
        for _ in 0..workers {
            let client = connect(self.broker.seeds()).await?;
            let mut jobs = client.queue(&queue).build().await?;
            joined.push((jobs.next().await?, jobs));
        }
        let (began, mut working) = (Instant::now(), JoinSet::new());
        for (mut next, mut jobs) in joined {
            working.spawn(async move {
                let mut accepted = 0;
                while accepted == 0 || began.elapsed() < duration {
                    // Tokio's timers round up to a millisecond, by more for one worker than for many.
                    spawn_blocking(|| std::thread::sleep(JOB_TIME)).await?;
                    next.context("the worker was closed")?.accept().await?;
                    accepted += 1;
                    next = jobs.next().await?;
                }
                anyhow::Ok((rate(accepted, began.elapsed()), jobs))
            });
        }
        let mut total = 0.0;
        for worker in working.join_all().await {
            let (per_s, jobs) = worker?;
            total += per_s;
            jobs.close().await;
        }
        self.client.admin().delete_queue(&queue).await?;
        Ok(total)
    }

    /// The growth of the broker's anonymous memory for each unfinished record, as leader and coordinator together.
    async fn memory(&mut self) -> Result<f64> {
        let queue = self
            .queue(TOPIC, &[("order", "key"), ("delay", "header")])
            .await?;
        // A new process has no freed memory to hide the growth.
        self.broker.stop_all()?;
        self.broker.restart(0)?;
        let client = connect(self.broker.seeds()).await?;
        let unfinished = async || {
            let request = DescribeQueueRequest {
                queue: queue.clone(),
                pages_of: Vec::new(),
                with_handled: false,
            };
            let partitions = client.admin().queue_state(request).await?.partitions;
            anyhow::Ok(
                partitions
                    .iter()
                    .map(|one| one.next.get() - one.first_unfinished.get())
                    .sum::<u64>(),
            )
        };
        // This waits until the coordinator is loaded.
        unfinished().await?;
        let before = process(self.broker)?.anonymous_bytes()?;
        let mut jobs = client.queue(&queue).build().await?;
        while unfinished().await? < self.records {
            if let Ok(job) = timeout(Duration::from_millis(100), jobs.next()).await {
                job?;
                bail!("a record was delivered before its time");
            }
        }
        let used = process(self.broker)?
            .anonymous_bytes()?
            .saturating_sub(before);
        jobs.close().await;
        Ok(used as f64 / self.records as f64)
    }
}

/// The report as a table.
pub(crate) fn queue_text(report: &QueueReport) -> String {
    figures_text(&report.figures, report.runs)
}
