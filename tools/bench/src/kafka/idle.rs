//! `bench kafka --idle`: what a consumer of many partitions without records costs the broker, with and without a fetch
//! session.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use highwater_client::NewTopic;
use highwater_kafka::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use highwater_rig::Cleanup;
use highwater_terminal::output::{Table, count};
use serde::Serialize;

use super::client::{self, Connection, KAFKA_VERSION};
use super::{KafkaArgs, TOPIC, with_listener};
use crate::clients::{connect, local_runtime};
use crate::cpu::ThreadTimes;
use crate::median::median_by;
use crate::own_brokers::process;

/// The default of `fetch.max.wait.ms`.
const WAIT_MS: i32 = 500;
/// Time for the broker to begin leading the new partitions.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// One JSON object of `bench kafka --idle`: the broker's CPU time, in ms per second. Every figure is the median of the runs.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct IdleReport {
    runs: u32,
    partitions: u32,
    no_consumer_cpu_ms_per_s: f64,
    without_session_cpu_ms_per_s: f64,
    with_session_cpu_ms_per_s: f64,
}

/// A consumer at the end of all partitions.
struct Consumer {
    connection: Connection,
    next: FetchRequest,
}

impl Consumer {
    /// Connects, and fetches until all partitions are served.
    fn start(address: SocketAddr, partitions: u32, has_session: bool) -> Result<Self> {
        let partitions = (0..i32::try_from(partitions)?).map(|partition| FetchPartition {
            partition,
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        });
        let mut consumer = Self {
            connection: client::open(address)?,
            next: FetchRequest {
                min_bytes: 1,
                session_epoch: if has_session { 0 } else { -1 },
                topics: vec![FetchTopic {
                    topic: TOPIC.to_owned(),
                    partitions: partitions.collect(),
                    ..FetchTopic::default()
                }],
                ..FetchRequest::default()
            },
        };
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let session_id = loop {
            let response = consumer.ask()?;
            let code = first_error(&response);
            if code == 0 {
                break response.session_id;
            }
            ensure!(Instant::now() < deadline, "Kafka's error code {code}");
            std::thread::sleep(Duration::from_millis(100));
        };
        consumer.next.max_wait_ms = WAIT_MS;
        if has_session {
            let remedy = "use fewer partitions, or a larger network.in.flight.bytes.max";
            ensure!(
                session_id != 0,
                "the broker has no capacity for the fetch session: {remedy}"
            );
            consumer.next.session_id = session_id;
            consumer.next.topics.clear();
        }
        Ok(consumer)
    }

    fn ask(&mut self) -> Result<FetchResponse> {
        self.connection.send(&self.next, KAFKA_VERSION, TOPIC)?;
        Ok(self.connection.receive::<FetchRequest>(KAFKA_VERSION)?)
    }

    fn poll(&mut self) -> Result<()> {
        if self.next.session_id != 0 {
            self.next.session_epoch += 1;
        }
        let code = first_error(&self.ask()?);
        ensure!(code == 0, "Kafka's error code {code}");
        Ok(())
    }

    /// Polls once, and then for `duration`. Returns the broker's CPU time of the latter, and ends the session.
    fn measure(mut self, pid: u32, duration: Duration) -> Result<f64> {
        self.poll()?;
        let cpu = cpu_ms_per_s(pid, duration, || self.poll())?;
        (self.next.session_epoch, self.next.max_wait_ms) = (-1, 0);
        self.ask()?;
        Ok(cpu)
    }
}

/// The error of the response or of one of its partitions; 0 if there is none.
fn first_error(response: &FetchResponse) -> i16 {
    let topics = response.responses.iter();
    let partitions = topics.flat_map(|topic| &topic.partitions);
    let mut codes = partitions.map(|partition| partition.error_code);
    codes.find(|code| *code != 0).unwrap_or(response.error_code)
}

/// The CPU time of a process while `step` is repeated for `duration`.
fn cpu_ms_per_s(pid: u32, duration: Duration, mut step: impl FnMut() -> Result<()>) -> Result<f64> {
    let times = || ThreadTimes::of(pid).context("reading the broker's CPU time from /proc");
    let (before, began) = (times()?, Instant::now());
    while began.elapsed() < duration {
        step()?;
    }
    Ok(times()?.since(&before).as_secs_f64() * 1000.0 / began.elapsed().as_secs_f64())
}

/// Measures the broker alone, and with each kind of consumer, in turn.
pub(crate) fn measure_idle(
    args: &KafkaArgs,
    partitions: u32,
    cleanup: &Cleanup,
) -> Result<IdleReport> {
    let (comparison, kafka) = with_listener(args)?;
    let duration = comparison.duration;
    let runs: Vec<[f64; 3]> = comparison.with_broker(cleanup, |broker| {
        let pid = process(broker)?.pid();
        let runtime = local_runtime()?;
        let client = runtime.block_on(connect(broker.seeds()))?;
        let topic = NewTopic::new(TOPIC).partitions(partitions);
        runtime.block_on(client.admin().create_topic(topic))?;
        let consume =
            |has_session| Consumer::start(kafka, partitions, has_session)?.measure(pid, duration);
        let rest = || {
            std::thread::sleep(duration);
            anyhow::Ok(())
        };
        let runs = (0..comparison.repeat).map(|_| {
            let (without, with) = (consume(false)?, consume(true)?);
            anyhow::Ok([cpu_ms_per_s(pid, duration, rest)?, without, with])
        });
        runs.collect()
    })?;
    Ok(IdleReport {
        runs: comparison.repeat,
        partitions,
        no_consumer_cpu_ms_per_s: median_by(&runs, |run| run[0])?,
        without_session_cpu_ms_per_s: median_by(&runs, |run| run[1])?,
        with_session_cpu_ms_per_s: median_by(&runs, |run| run[2])?,
    })
}

/// The comparison.
pub(crate) fn idle_text(report: &IdleReport) -> String {
    let alone = report.no_consumer_cpu_ms_per_s;
    let loads = [
        ("none", alone),
        ("without a session", report.without_session_cpu_ms_per_s),
        ("with a session", report.with_session_cpu_ms_per_s),
    ];
    let rows = Table::of(&loads)
        .text("CONSUMER", |load| load.0.to_owned())
        .figure("BROKER", 2, |load| load.1)
        .figure("ADDED", 2, |load| load.1 - alone);
    format!(
        "{rows}\nCPU time in ms per second. {} without records; a fetch waits {WAIT_MS} ms. Median of {}.\n",
        count(report.partitions.into(), "partition"),
        count(report.runs.into(), "run"),
    )
}
