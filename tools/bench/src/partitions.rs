//! `bench partitions`: a cluster with very many partitions starts, idles, loses leaders, and deletes them all.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use highwater_client::{NewTopic, NodeId, PartitionId, Producer, ProducerRecord};
use highwater_rig::Cleanup;
use serde::Serialize;

use crate::cluster::{Cluster, ClusterArgs};
use crate::cpu::{cpu_time, resident_anonymous};

const TOPIC: &str = "highwater-bench";
/// Background work after the last record, such as checkpoints, is complete within this time and so much for each partition.
const SETTLE: Duration = Duration::from_secs(5);
const SETTLE_PER_PARTITION: Duration = Duration::from_millis(3);

/// Options of `bench partitions`.
#[derive(Debug, Clone, Args)]
pub(crate) struct PartitionsArgs {
    /// Number of partitions of the topic, with three replicas each
    #[arg(long, default_value_t = 3000, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) partitions: u32,
    /// Duration of the measurement of the idle cluster
    #[arg(long, default_value = "20s", value_name = "TIME", value_parser = highwater_config::units::parse_duration)]
    pub(crate) idle: Duration,
    /// Number of topics with one partition that are created at the end, one after the other
    #[arg(long, default_value_t = 0, value_name = "N",
          value_parser = clap::value_parser!(u32).range(..=10_000))]
    pub(crate) topics: u32,
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
}

/// A broker of the idle cluster.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct IdleBroker {
    pub(crate) node_id: u32,
    pub(crate) is_controller: bool,
    pub(crate) cpu_s: f64,
    /// Resident memory besides mapped files.
    pub(crate) memory_bytes: u64,
}

/// Results of killing a broker: seconds since the kill, and since the restart.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct LossReport {
    pub(crate) was_controller: bool,
    /// Every partition had a new leader.
    pub(crate) led_s: f64,
    /// Every partition had acknowledged a record with acks=all.
    pub(crate) writable_s: f64,
    /// The broker was ready again.
    pub(crate) served_s: f64,
    /// All replicas were in sync again.
    pub(crate) whole_s: f64,
}

/// One JSON object of `bench partitions`.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct PartitionsReport {
    pub(crate) partitions: u32,
    pub(crate) settings: Vec<String>,
    /// Time until the topic was created, and until all its replicas were in sync.
    pub(crate) created_s: f64,
    pub(crate) whole_s: f64,
    /// Time until each partition had accepted its first record, for which it creates its first
    /// segment.
    pub(crate) filled_s: f64,
    pub(crate) idle_s: f64,
    pub(crate) idle: Vec<IdleBroker>,
    pub(crate) losses: Vec<LossReport>,
    /// Time from the kill of a broker that is started again at once until it was ready, and until
    /// every partition had then acknowledged a record.
    pub(crate) revived_s: f64,
    pub(crate) rewritten_s: f64,
    /// Time that a broker took to shut down in order, and then to be ready again.
    pub(crate) stopped_s: f64,
    pub(crate) opened_s: f64,
    /// Time until the topic was deleted, and until no broker had its files.
    pub(crate) deleted_s: f64,
    pub(crate) removed_s: f64,
    /// Number of topics with one partition, and the time in which they were created.
    pub(crate) topics: u32,
    pub(crate) topics_s: f64,
}

/// Starts the cluster, measures it idle, kills a leader and then the controller.
pub(crate) fn measure_partitions(
    args: &PartitionsArgs,
    cleanup: &Cleanup,
) -> Result<PartitionsReport> {
    let mut report = PartitionsReport {
        partitions: args.partitions,
        settings: args.cluster.settings.clone(),
        idle_s: args.idle.as_secs_f64(),
        topics: args.topics,
        ..PartitionsReport::default()
    };
    let mut cluster = Cluster::start(&args.cluster, cleanup)?;
    (report.created_s, report.whole_s) = cluster.create(TOPIC, args.partitions)?;
    let producer = cluster.producer();
    // Replicas of an empty log are in sync without replication.
    let began = Instant::now();
    send_to_all(&cluster, &producer, args.partitions)?;
    report.filled_s = began.elapsed().as_secs_f64();
    thread::sleep(SETTLE + SETTLE_PER_PARTITION * args.partitions);
    report.idle = watch_idle(&cluster, args.idle)?;
    for is_controller in [false, true] {
        let loss = lose(&mut cluster, &producer, args.partitions, is_controller)?;
        report.losses.push(loss);
    }
    kill_and_restart(&mut cluster, &producer, &mut report)?;
    stop_and_restart(&mut cluster, &mut report)?;
    let sent = u64::from(args.partitions) * (2 + report.losses.len() as u64);
    let found = cluster.records(TOPIC)?;
    ensure!(
        found == sent,
        "{sent} records were acknowledged, and the topic has {found}"
    );
    drop(producer);
    (report.deleted_s, report.removed_s) = cluster.delete(TOPIC)?;
    report.topics_s = create_topics(&cluster, args.topics)?.as_secs_f64();
    cluster.close()?;
    Ok(report)
}

/// Sends a record to every partition and waits until all are acknowledged.
fn send_to_all(cluster: &Cluster, producer: &Producer, partitions: u32) -> Result<()> {
    let records = (0..partitions)
        .map(|partition| ProducerRecord::new(TOPIC, "x").partition(PartitionId::new(partition)));
    let sent = cluster.runtime.block_on(producer.send_all(records));
    let outcome = sent.into_iter().try_for_each(|sent| sent.map(drop));
    outcome.context("sending to every partition")
}

fn watch_idle(cluster: &Cluster, time: Duration) -> Result<Vec<IdleBroker>> {
    let controller = cluster.controller()?;
    let used = |node: NodeId| -> Result<Duration> {
        let process = cluster.process(node).context("the broker runs")?;
        cpu_time(process).context("reading the CPU time of a broker")
    };
    let before = cluster.nodes().map(used).collect::<Result<Vec<_>>>()?;
    thread::sleep(time);
    let after = cluster.nodes().map(used).collect::<Result<Vec<_>>>()?;
    let figures = cluster.nodes().zip(before.iter().zip(after));
    let brokers = figures.map(|(node, (before, after))| IdleBroker {
        node_id: node.get(),
        is_controller: node == controller,
        cpu_s: after.saturating_sub(*before).as_secs_f64(),
        memory_bytes: cluster
            .process(node)
            .and_then(resident_anonymous)
            .unwrap_or_default(),
    });
    Ok(brokers.collect())
}

fn lose(
    cluster: &mut Cluster,
    producer: &Producer,
    partitions: u32,
    is_controller: bool,
) -> Result<LossReport> {
    let victim = cluster.node(is_controller)?;
    let began = Instant::now();
    cluster.kill(victim)?;
    cluster.until(TOPIC, "others lead", |topic| {
        let mut partitions = topic.partitions.iter();
        partitions.all(|partition| partition.leader.is_some_and(|leader| leader != victim))
    })?;
    let led = began.elapsed();
    send_to_all(cluster, producer, partitions)?;
    let writable = began.elapsed();
    let restarted = Instant::now();
    cluster.restart(victim)?;
    let served = restarted.elapsed();
    cluster.until_whole(TOPIC)?;
    Ok(LossReport {
        was_controller: is_controller,
        led_s: led.as_secs_f64(),
        writable_s: writable.as_secs_f64(),
        served_s: served.as_secs_f64(),
        whole_s: restarted.elapsed().as_secs_f64(),
    })
}

/// The broker that leads the most partitions, among those that are not the controller.
fn busiest(cluster: &Cluster) -> Result<NodeId> {
    let controller = cluster.controller()?;
    let topic = cluster.until_whole(TOPIC)?;
    let led = |node: &NodeId| {
        let partitions = topic.partitions.iter();
        partitions.filter(|one| one.leader == Some(*node)).count()
    };
    let others = cluster.nodes().filter(|node| *node != controller);
    others
        .max_by_key(led)
        .context("there are brokers besides the controller")
}

/// Does what a supervisor does when a broker dies. Notes the times until the broker was ready,
/// and until every partition had then acknowledged a record.
fn kill_and_restart(
    cluster: &mut Cluster,
    producer: &Producer,
    report: &mut PartitionsReport,
) -> Result<()> {
    let victim = busiest(cluster)?;
    let began = Instant::now();
    cluster.kill(victim)?;
    cluster.restart(victim)?;
    report.revived_s = began.elapsed().as_secs_f64();
    send_to_all(cluster, producer, report.partitions)?;
    report.rewritten_s = began.elapsed().as_secs_f64();
    Ok(())
}

/// Notes the times that a broker took to shut down, and to be ready again.
fn stop_and_restart(cluster: &mut Cluster, report: &mut PartitionsReport) -> Result<()> {
    let node = busiest(cluster)?;
    let began = Instant::now();
    cluster.stop_one(node)?;
    report.stopped_s = began.elapsed().as_secs_f64();
    let began = Instant::now();
    cluster.restart(node)?;
    report.opened_s = began.elapsed().as_secs_f64();
    cluster.until_whole(TOPIC)?;
    Ok(())
}

fn create_topics(cluster: &Cluster, count: u32) -> Result<Duration> {
    let began = Instant::now();
    for number in 0..count {
        let topic = NewTopic::new(format!("{TOPIC}-{number}")).partitions(1);
        let created = cluster.admin.create_topic(topic.replicas(3));
        cluster.runtime.block_on(created)?;
    }
    Ok(began.elapsed())
}
